//! Launches a standby: a [`backup`] that also runs the cluster's services on its copy of the log.
//! docs/operating/standby.md describes its use.

use cluster::cluster_backup::{self, Report};
use cluster_service::{ClusteredService, Container, MarkFileError};
use runtime::{Agent, Nanos, Now, Ports};

use crate::backup::{self, BackupLaunchError};
use crate::config::Config;
use crate::node::Node;

/// The longest pause of a standby after errors. It is short, because the services lag behind until
/// the copying continues.
const COOL_DOWN: Nanos = Nanos::from_millis(500);

/// Why a standby could not be launched. The parts that were already launched are closed again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StandbyLaunchError {
    /// The number of services differs from the configured one. A standby must run all services of
    /// the cluster in its own process.
    #[error(
        "{given} services are given, but aeron.cluster.service.count={configured}: a standby runs \
         all services in its own process"
    )]
    #[allow(missing_docs)]
    Services { given: usize, configured: i32 },
    /// An entry of the members' endpoints is invalid.
    #[error("member endpoint '{0}': expected host:port, the consensus endpoint of a member")]
    Endpoint(String),
    /// The driver, the archive or the agent that copies the log and snapshots could not be
    /// launched.
    #[error(transparent)]
    Backup(#[from] BackupLaunchError),
    /// The container of a service could not be launched.
    #[error("service: {0}")]
    Container(#[from] MarkFileError),
    /// The options with which the standby would serve consumers are invalid.
    #[error("coracle.standby.feed: {0}")]
    Feed(cluster::config::ConfigError),
}

/// Launches a standby as one agent. `endpoints` are the consensus endpoints of the members:
/// `host:port,...`. Every `interval`, the standby asks a member for new snapshots.
///
/// `config` has the directories and endpoints of the standby, as if it were a member. `report`
/// receives messages for the operator. This function blocks while it reads and creates files.
///
/// # Errors
/// See [`StandbyLaunchError`].
pub fn launch(
    mut config: Config,
    (endpoints, interval): (&str, Nanos),
    services: Vec<Box<dyn ClusteredService>>,
    report: Report,
    ports: &Ports,
    now: Now,
) -> Result<Node, StandbyLaunchError> {
    let (given, configured) = (services.len(), config.cluster.member.service_count);
    if given != config.services.len() || usize::try_from(configured) != Ok(given) {
        return Err(StandbyLaunchError::Services { given, configured });
    }
    let has_port = |endpoint: &str| {
        endpoint.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    if let Some(invalid) = endpoints.split(',').map(str::trim).find(|endpoint| !has_port(endpoint))
    {
        return Err(StandbyLaunchError::Endpoint(invalid.to_string()));
    }
    let channels = &config.cluster.channels;
    let options = cluster_backup::Config {
        consensus_endpoints: endpoints.to_string(),
        consensus_stream_id: channels.consensus_stream_id,
        log_stream_id: channels.log_stream_id,
        interval,
        cool_down: COOL_DOWN,
        ..backup::agent_options(&config).map_err(BackupLaunchError::from)?
    };
    let (member, client) = (config.cluster.clone(), config.client.clone());
    let service_options = std::mem::take(&mut config.services);
    let authenticator = config.cluster_access.authenticator();
    let cores = config.cores_for_threads();
    let (driver, archive, copier) = backup::launch_parts(config, options, report, ports, now)?;
    let mut copier = copier.with_services(&member);
    let (mut containers, mut failure) = (Vec::new(), None);
    if member.channels.has_standby_feed {
        let result = copier.serve_feed(&member, authenticator, (ports, &client.directory));
        failure = result.err().map(StandbyLaunchError::Feed);
    }
    for (options, service) in service_options.into_iter().zip(services) {
        match Container::launch(options, client.clone(), service, ports, now) {
            Ok(container) => containers.push(container),
            Err(cause) => failure = Some(cause.into()),
        }
    }
    let mut standby = Node::standby(driver, archive, copier, (containers, cores));
    if let Some(cause) = failure {
        standby.on_close(now);
        return Err(cause);
    }
    Ok(standby)
}
