//! The flags with which a command reaches a cluster over the network.

use std::path::{Path, PathBuf};

use connection::remote::{Description, RemoteCluster};
use host::monitor::Status;
use runtime::Nanos;

use crate::Failure;

/// How long a member may take to send its status.
const STATUS_TIMEOUT: Nanos = Nanos::from_secs(2);

#[derive(clap::Args)]
pub(crate) struct RemoteFlags {
    /// An operator's key. PLACE then lists the members, from any host: HOST0,HOST1,HOST2, or their
    /// consensus endpoints HOST:PORT.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// With --key-file: the `base_port` of the members [default: 9000].
    #[arg(long, value_name = "PORT", requires = "key_file")]
    base_port: Option<u16>,
}

impl RemoteFlags {
    /// `None` if the command is for this host.
    pub(crate) fn connect(
        &self,
        place: impl AsRef<Path>,
    ) -> Result<Option<RemoteCluster>, Failure> {
        let Some(key_file) = &self.key_file else { return Ok(None) };
        let base_port = self.base_port.unwrap_or(wire::cluster::BASE_PORT);
        Ok(Some(RemoteCluster::connect(&place.as_ref().to_string_lossy(), base_port, key_file)?))
    }
}

/// For each member its status, or why there is none.
pub(crate) fn statuses(cluster: &mut RemoteCluster) -> Result<Vec<Description<Status>>, Failure> {
    let all = cluster.describe(STATUS_TIMEOUT)?;
    if let Some(refusals) = cluster.refusals().filter(|_| all.iter().all(|it| it.status.is_err())) {
        return Err(refusals.into());
    }
    let parse = |text: String| serde_json::from_str(&text).map_err(|error| error.to_string());
    let parsed = all.into_iter().map(|Description { endpoint, is_named, status }| Description {
        endpoint,
        is_named,
        status: status.and_then(parse),
    });
    Ok(parsed.collect())
}
