//! Runs a standby on a thread of its own, as a [`Node`]. A standby copies the log of a cluster and
//! runs the services over it, without being a member.

use std::io::{self, Write as _};
use std::sync::Arc;

use cluster_service::ClusteredService;
use node::Config;
use os::thread::AgentThread;
use runtime::Nanos;
use runtime::active_clock::{ActiveClock, ActiveClockAgent};

use super::{Node, NodePart, NodeStartError};
use crate::options::node_configuration::run_options::RunOptions;
use crate::options::own_name::with_reachable_names;
use crate::run::relief_thread::ReliefThreads;
use crate::run::service_thread::{LastWords, ServiceThread};

/// During a pause of the whole process, the clock of the agents advances by at most this time, even
/// if the pause is longer.
const CLOCK_STEP_MAX: Nanos = Nanos::from_secs(1);

impl Node {
    /// Starts a standby. `source` has the consensus endpoints of the members, and the interval at
    /// which the standby asks for new snapshots. The secrets in `config` must have been read.
    pub(crate) fn launch_standby(
        mut config: Config,
        source: (&str, Nanos),
        services: Vec<Box<dyn ClusteredService>>,
        run: &RunOptions,
    ) -> Result<Self, NodeStartError> {
        config.choose_cores(os::thread::cores());
        let directory = config.driver.directory.path.clone();
        let follows_umask = config.driver.directory.follows_umask.unwrap_or(false);
        os::permissions::follow_umask(&directory, follows_umask);
        // `true`: the thread has sockets, on which it may wait.
        let strategy = run.cluster_idle.unwrap_or_else(|| config.idle.strategy(true));
        let (ports, now) =
            (with_reachable_names(&os::ports(None)?, &config, source.0), os::clock::now());
        let last_words = LastWords(config.services.first().map(|it| it.directory.clone()));
        let standby =
            node::standby::launch(config, source, services, Box::new(report), &ports, now);
        let standby = standby.map_err(io::Error::other)?;
        let (clock, network) = (Arc::new(ActiveClock::new(CLOCK_STEP_MAX, now)), ports.network);
        let relief =
            ReliefThreads::spawn((standby.reliefs(), last_words), &clock, strategy, &network)?;
        let agent = Box::new(ServiceThread(Box::new(standby)));
        let agent = Box::new(ActiveClockAgent::new(agent, clock));
        let threads = vec![(NodePart::Cluster, AgentThread::spawn(agent, strategy, network)?)];
        Ok(Self {
            directory,
            threads,
            relief,
            close_handle: None,
            monitor: None,
            change: None,
            gateway: None,
        })
    }
}

/// Writes a line for the operator to standard error. If the write fails, the line is dropped.
pub(crate) fn report(text: &str) {
    let _ = writeln!(io::stderr(), "{}", crate::monitor::console::line("info", text));
}
