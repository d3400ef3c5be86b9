//! [`Node`]: a whole node of a cluster, on threads of its own.

pub(crate) mod standby;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::OperatorDesk;
use cluster::authentication::Authenticator;
use cluster::cluster_backup::check_restore_is_complete;
use cluster::transfer::CloseHandle;
use cluster_service::ClusteredService;
use consensus::Consensus;
use node::{Config, Idle, LaunchError, NodeAgents, Relief, Threads};
use os::thread::AgentThread;
use runtime::active_clock::{ActiveClock, ActiveClockAgent};
use runtime::idle::IdleStrategy;
use runtime::{Agent, Halt, Nanos, Ports};

use crate::monitor::{EventFormat, Monitor, MonitorOptions, Observer, Place};
use crate::options::node_configuration::NodeConfiguration;
use crate::options::node_configuration::promotion::Change;
use crate::options::node_configuration::run_options::RunOptions;
use crate::options::node_options::MEMBERS;
use crate::options::own_name::with_reachable_names;
use crate::options::program_arguments::{ProgramArguments, USAGE, print_options};
use crate::run::driver_threads::{DriverStartError, ThreadLayout};
use crate::run::relief_thread::ReliefThreads;
use crate::run::service_program::ServiceProgram;
use crate::run::service_thread::{LastWords, ServiceThread};

/// Interval at which [`Node::wait_unless`] checks whether the node has ended or must stop.
const POLL_INTERVAL: Nanos = Nanos::from_millis(100);

/// Interval at which a closing node checks whether its consensus module is ready to shut down.
const CLOSE_INTERVAL: Nanos = Nanos::from_millis(1);
/// Longest time for which a closing node waits for its consensus module, whose thread may be
/// blocked.
const CLOSE_TIMEOUT: Nanos = Nanos(Consensus::CLOSING_TIMEOUT.0 + Nanos::from_secs(1).0);
/// Time from the request to end until a node or a service container no longer waits for a blocked
/// thread. Supervisors commonly send SIGKILL 10 s after SIGTERM.
pub(crate) const END_TIMEOUT: Nanos = Nanos::from_secs(9);
/// Each thread gets at least this time to end, also after [`END_TIMEOUT`].
const THREAD_END_TIME_MIN: Nanos = Nanos::from_millis(200);

/// Why a node could not be started.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The system provides no random numbers, no sockets or no thread; a secret file cannot be
    /// read; the path to a member drops long datagrams; a standby cannot start; or the promotion of
    /// a standby is refused.
    #[error("node cannot start: {0}")]
    System(#[from] io::Error),
    /// See [`LaunchError`].
    #[error(transparent)]
    Launch(#[from] LaunchError),
    /// The driver's options contain an unknown threading mode, or a CPU that cannot be used.
    #[error(transparent)]
    Driver(#[from] DriverStartError),
}

/// The part of the node that a thread runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodePart {
    /// The whole node, or only its consensus module and services. This part ends by itself when
    /// the cluster is shut down. If another part ends by itself, that is an error.
    Cluster,
    Archive,
    Driver,
}

/// A running node: driver, archive, consensus module and services.
///
/// It ends when the cluster is shut down, when a part fails, or when it is closed or dropped.
pub struct Node {
    directory: PathBuf,
    /// In the order in which they are stopped.
    threads: Vec<(NodePart, AgentThread)>,
    relief: ReliefThreads,
    /// Prepares the consensus module for the shutdown. `None` for a standby, which is not a member
    /// and so can end at any time.
    close_handle: Option<CloseHandle>,
    pub(crate) monitor: Option<Monitor>,
    /// The promotion or replacement that this node was started for.
    pub(crate) change: Option<Change>,
    /// Drains when it is dropped.
    pub(crate) gateway: Option<Box<dyn Send + Sync>>,
}

impl Node {
    /// Starts a node. The options in `config.cluster_access` say which clients may use the cluster:
    /// by default every client may send messages.
    ///
    /// # Errors
    /// See [`NodeStartError`].
    pub fn launch(
        mut config: Config,
        services: Vec<Box<dyn ClusteredService>>,
    ) -> Result<Self, NodeStartError> {
        // The authenticator needs the secrets, so they are read here. `launch_with` calls
        // `read_secrets` again, but each file is read only once.
        config.read_secrets(&os::read_only::read)?;
        let authenticator = config.cluster_access.authenticator();
        Self::launch_on(config, services, authenticator, &os::ports(None)?)
    }

    /// Like [`Node::launch`], with the caller's network, files and background jobs. `authenticator`
    /// checks the clients of the cluster, so `config.cluster_access` has no effect on them.
    ///
    /// # Errors
    /// As [`Node::launch`].
    pub fn launch_on(
        mut config: Config,
        services: Vec<Box<dyn ClusteredService>>,
        authenticator: Box<dyn Authenticator>,
        ports: &Ports,
    ) -> Result<Self, NodeStartError> {
        let desk = add_desk(&mut config);
        let observer = Observer::new(Place::of_node(&config));
        let mut node =
            Self::launch_with(config, services, authenticator, ports, &RunOptions::default())?;
        // This monitor has a thread only if the program subscribes to `tracing`, or has a key.
        let options = MonitorOptions { event_format: EventFormat::None, ..Default::default() };
        node.monitor = Some(Monitor::start_with(&observer, &options, desk)?);
        Ok(node)
    }

    /// Like [`Node::launch_on`]. The idle strategies in `run` override `config.idle`.
    pub(crate) fn launch_with(
        mut config: Config,
        services: Vec<Box<dyn ClusteredService>>,
        authenticator: Box<dyn Authenticator>,
        ports: &Ports,
        run: &RunOptions,
    ) -> Result<Self, NodeStartError> {
        config.read_secrets(&os::read_only::read)?;
        config.choose_encryption(None, ports).map_err(LaunchError::from)?;
        check_restore_is_complete(&*ports.files, &config.cluster.member.directory)?;
        if !node::encryption::has_run_in(&*ports.files, &config.cluster.member.directory) {
            crate::path_mtu::check_first_start(&config)?;
        }
        config.services.iter().try_for_each(crate::backup::move_to_feed_directory)?;
        os::process::raise_open_file_limit();
        config.choose_cores(os::thread::cores());
        let (threads, idle) = (config.threads, config.idle);
        let directory = config.driver.directory.path.clone();
        let layout = ThreadLayout::new(&config.driver)?;
        // Private by default: the driver's log buffers contain the log and clients' credentials.
        let follows_umask = config.driver.directory.follows_umask.unwrap_or(false);
        os::permissions::follow_umask(&directory, follows_umask);
        // A pause of the whole process advances the clock of the node's agents by at most
        // `step_max`. That is well below the heartbeat timeout, so this node starts no election.
        let step_max = Nanos(config.cluster.timeouts.leader_heartbeat_timeout.0 / 4);
        let (ports, now) = (&with_reachable_names(ports, &config, ""), os::clock::now());
        let clock = Arc::new(ActiveClock::new(step_max, now));
        let last_words = LastWords(config.services.first().map(|it| it.directory.clone()));
        let agents = node::launch(config, services, authenticator, ports, now)?;
        let close_handle = Some(agents.module.close_handle());
        let (relief, agents) = plan_threads(agents, (threads, idle, run), &layout);
        // The argument of `Idle::strategy` is whether the thread has sockets.
        let (strategy, network) = (idle.strategy(true), &ports.network);
        let relief = (relief, last_words);
        let relief = ReliefThreads::spawn(relief, &clock, strategy, network)?;
        let mut node = Self {
            directory,
            threads: Vec::new(),
            relief,
            close_handle,
            monitor: None,
            change: None,
            gateway: None,
        };
        for (part, agent, strategy) in agents {
            let agent =
                if part == NodePart::Cluster { Box::new(ServiceThread(agent)) } else { agent };
            let agent = Box::new(ActiveClockAgent::new(agent, Arc::clone(&clock)));
            let thread = AgentThread::spawn(agent, strategy, Arc::clone(network))?;
            node.threads.push((part, thread));
        }
        Ok(node)
    }

    /// Directory of the node's driver, by which clients on this host find it.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Address of the node's HTTP server, if the option `coracle.monitor.address` is set.
    #[must_use]
    pub fn monitor_address(&self) -> Option<std::net::SocketAddr> {
        self.monitor.as_ref()?.address()
    }

    /// Whether all threads of the node run. If a part has failed, [`Node::close`] returns the
    /// cause.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.threads.iter().all(|(_, thread)| !thread.is_finished())
    }

    /// Blocks until the cluster is shut down.
    ///
    /// # Errors
    /// A part of the node failed. The error has the cause.
    pub fn wait(self) -> Result<(), Halt> {
        self.wait_unless(&AtomicBool::new(false))
    }

    /// Blocks until the cluster is shut down or `stop` is set, then closes the node.
    ///
    /// # Errors
    /// A part of the node failed. The error has the cause.
    pub fn wait_unless(self, stop: &AtomicBool) -> Result<(), Halt> {
        // Acquire: pairs with the store of the thread or signal handler that sets `stop`.
        while !stop.load(Ordering::Acquire) && self.is_running() {
            os::thread::sleep(POLL_INTERVAL);
        }
        self.close()
    }

    /// Closes the services, the consensus module, the archive and the driver, in this order. The
    /// other members continue without this node.
    ///
    /// Before it closes these parts, the node hands over its leadership if it is the leader. In any
    /// role, it also waits until the other members form a quorum without it. These steps usually
    /// take up to 300 ms, and at most 8 s: see docs/operating/upgrade.md.
    ///
    /// If a service has not returned from a call 9 s after the start of this method, the node
    /// closes its other parts, and leaves the thread of that service running.
    ///
    /// # Errors
    /// The cause, if the node had failed before, or if a thread has not ended. It is also an error
    /// if the node was started for a promotion or a replacement, and has not completed it.
    pub fn close(mut self) -> Result<(), Halt> {
        self.end()?;
        self.change.as_ref().map_or(Ok(()), Change::check_is_done).map_err(Halt::Failed)
    }

    /// Blocks until the cluster can continue without this node. Returns earlier if further waiting
    /// would not help.
    fn prepare_to_close(&self) {
        let Some(close_handle) = &self.close_handle else { return };
        close_handle.prepare();
        let deadline = os::clock::now().mono + CLOSE_TIMEOUT;
        while !self.threads.is_empty()
            && self.is_running()
            && !close_handle.is_prepared()
            && os::clock::now().mono < deadline
        {
            os::thread::sleep(CLOSE_INTERVAL);
        }
    }

    fn end(&mut self) -> Result<(), Halt> {
        self.gateway = None;
        let deadline = os::clock::now_mono() + END_TIMEOUT;
        self.prepare_to_close();
        let mut result = Ok(());
        for (part, thread) in self.threads.drain(..) {
            let has_ended_by_itself = thread.is_finished();
            thread.stop();
            let halt = thread.join_until(deadline.max(os::clock::now_mono() + THREAD_END_TIME_MIN));
            if halt.is_none() {
                self.relief.end();
            }
            // When a part fails, the parts that depend on it fail too. They come earlier in this
            // loop, so the last failure is the cause.
            match (part, halt.unwrap_or_else(blocked_at_end)) {
                (_, Halt::Terminated) if part == NodePart::Cluster || !has_ended_by_itself => {}
                (NodePart::Cluster, failed) => result = Err(failed),
                (_, halt) => {
                    let name = if part == NodePart::Archive { "archive" } else { "driver" };
                    let text = match halt {
                        Halt::Terminated => format!("{name} ended before the node"),
                        Halt::Failed(cause) => format!("{name}: {cause}"),
                        other => format!("{name}: {other}"),
                    };
                    result = Err(Halt::Failed(text));
                }
            }
        }
        result
    }
}

/// Connects the consensus module of a node with a key to its monitor.
pub(crate) fn add_desk(config: &mut Config) -> Option<OperatorDesk> {
    config.driver.encryption.key_file.as_ref()?;
    Some(config.cluster.operator_desk.insert(OperatorDesk::default()).clone())
}

/// The result for a thread that has not ended within [`END_TIMEOUT`].
pub(crate) fn blocked_at_end() -> Halt {
    Halt::Failed(format!(
        "still blocked {} s after the request to end, in a call of a service or on a disk: ending \
         without this thread",
        END_TIMEOUT.as_millis() / 1000
    ))
}

/// A thread that will be started: its part of the node, its agent, and its idle strategy.
type PlannedThread = (NodePart, Box<dyn Agent>, IdleStrategy);

/// Returns the reliefs of the node, and the threads to start, in the order in which they are
/// stopped later. `layout` is that of the driver.
fn plan_threads(
    agents: NodeAgents,
    (threads, idle, run): (Threads, Idle, &RunOptions),
    layout: &ThreadLayout,
) -> (Vec<Relief>, Vec<PlannedThread>) {
    if threads != Threads::Dedicated {
        let node = agents.together();
        // The node sends its messages during each duty cycle. If it yields afterwards, the
        // processes that wait for these messages can run on the same core before the next cycle.
        let strategy =
            run.cluster_idle.unwrap_or_else(|| idle.strategy(true)).yielding_after_work();
        let relief = node.reliefs();
        let node = layout.on_conductor_cpu(Box::new(node));
        return (relief, vec![(NodePart::Cluster, node, strategy)]);
    }
    let parts = agents.apart();
    let relief = parts.cluster.reliefs();
    let without_sockets = idle.strategy(false);
    let mut planned: Vec<PlannedThread> = vec![
        (NodePart::Cluster, Box::new(parts.cluster), run.cluster_idle.unwrap_or(without_sockets)),
        (NodePart::Archive, Box::new(parts.archive), run.archive_idle.unwrap_or(without_sockets)),
    ];
    for (agent, configured) in layout.distribute(parts.driver) {
        // If the node has the default `Idle::Wait`, the idle strategies in the driver's own options
        // apply.
        let strategy = if idle == Idle::Wait { configured } else { idle.strategy(true) };
        planned.push((NodePart::Driver, agent, strategy));
    }
    (relief, planned)
}

/// The `main` function of a program that runs one service:
/// `PROGRAM [FILE.toml] [FILE.properties ...] [NAME=VALUE ...]`, and the flags of `coracle node`.
///
/// docs/reference/configuration.md describes the TOML file, and docs/reference/options.md the other
/// arguments and the environment. The program runs until the cluster is shut down, or a signal asks
/// the program to end ([`os::signal::termination`]). It writes warnings, events and errors to
/// standard error. `--help` lists all flags. To make `--version` print the version of your program,
/// use [`ServiceProgram`].
///
/// `coracle replay` can run the service of such a program over a log: see docs/services/replay.md.
pub fn run_service(service: impl FnOnce() -> Box<dyn ClusteredService>) -> ExitCode {
    run_services(|| [service()])
}

/// Like [`run_service`], for a program that runs several services on one node. The closure returns
/// the services in the order of their ids. The key `services` in the TOML file can give them names.
pub fn run_services<const COUNT: usize>(
    services: impl FnOnce() -> [Box<dyn ClusteredService>; COUNT],
) -> ExitCode {
    ServiceProgram::of_process().run(services)
}

/// The work of [`ServiceProgram::run`].
pub(crate) fn run_node<const COUNT: usize>(
    program: &ServiceProgram,
    services: impl FnOnce() -> [Box<dyn ClusteredService>; COUNT],
) -> Result<(), Box<dyn std::error::Error>> {
    if crate::replay::is_requested() {
        return crate::replay::serve(services().into());
    }
    let arguments = ProgramArguments::of_process(&program.name)?;
    if arguments.is_list_only {
        return print_options(&NodeConfiguration::options());
    }
    let (file, flags) = (arguments.file.as_deref(), arguments.keys.clone());
    let mut merged = NodeConfiguration::merge(file, flags, &arguments.sources)?;
    if std::env::args_os().len() <= 1 && merged.given.last(MEMBERS).is_none() {
        return Err(USAGE.into());
    }
    // The node takes its number of services from the list of names. So if no names are configured,
    // each service gets an empty name.
    if merged.options.service.is_none() {
        merged.options.services.get_or_insert_with(|| vec![String::new(); COUNT]);
    }
    let mut node = NodeConfiguration::from_merged(merged)?;
    crate::monitor::console::set_format(node.event_format());
    let configuration = node.text_for(program.is_typed);
    arguments.report(node.given(), &configuration);
    if arguments.is_print_only {
        return Ok(());
    }
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&node.config.events)?;
    let role = node.role_text();
    let (format, file) = (node.event_format(), node.config.events.file.clone());
    program.log_run(&role, (format, file.as_deref()), || {
        Ok(node.launch_unless(services().into(), &stop)?.wait_unless(&stop)?)
    })
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
