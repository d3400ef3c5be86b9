//! Finds out on which consensus endpoints a process listens. This needs neither a leader nor the
//! cluster's secret.

use std::io;
use std::path::Path;

use client::{AddError, Publication};
use cluster::members::ClusterMember;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files as _;
use wire::position::StreamId;

use crate::{Client, Driver, Wait as _};

/// A member counts as lost if it does not answer within this time.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(3);
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);

/// Returns those of `members` that answer. Returns early once `is_decided` accepts them. Launches a
/// separate driver, because a standby may still be using its own.
pub(super) fn find_reachable<'a>(
    members: &'a [ClusterMember],
    config: &node::Config,
    is_decided: impl Fn(&[&ClusterMember]) -> bool,
) -> io::Result<Vec<&'a ClusterMember>> {
    let path = config.cluster.member.directory.join("probe-driver");
    // An interrupted command may have left the directory.
    let _ = OsFiles.remove_tree(&path);
    let driver = Driver::launch(driver::Config::small(&path)).map_err(io::Error::other)?;
    let stream_id = StreamId(config.cluster.channels.consensus_stream_id);
    let found = probe(members, stream_id, &path, is_decided);
    drop(driver);
    // The driver may have removed its directory itself.
    let _ = OsFiles.remove_tree(&path);
    found
}

fn probe<'a>(
    members: &'a [ClusterMember],
    stream_id: StreamId,
    driver: &Path,
    is_decided: impl Fn(&[&ClusterMember]) -> bool,
) -> io::Result<Vec<&'a ClusterMember>> {
    let options = client::Config { directory: driver.to_path_buf(), ..client::Config::default() };
    let client = Client::connect(options).map_err(io::Error::other)?;
    let add = |member: &ClusterMember| -> Result<Publication, AddError> {
        let channel = format!("aeron:udp?endpoint={}|term-length=64k", member.consensus);
        client.add_publication(&channel, stream_id).wait()
    };
    // A member whose name does not resolve any more counts as lost.
    let publications: Vec<_> = members.iter().filter_map(|it| Some((it, add(it).ok()?))).collect();
    let deadline = os::clock::now().mono + ANSWER_TIMEOUT;
    loop {
        let connected = publications.iter().filter(|(_, publication)| publication.is_connected());
        let found: Vec<_> = connected.map(|(member, _)| *member).collect();
        let is_over = found.len() == publications.len() || os::clock::now().mono >= deadline;
        if is_over || is_decided(&found) {
            return Ok(found);
        }
        os::thread::sleep(POLL_INTERVAL);
    }
}
