//! Launches the parts of a node, combines them into agents, and closes them.
//!
//! ```text
//! launch: driver -> archive -> consensus module -> containers
//! close:  containers -> consensus module -> archive -> driver
//! ```
//!
//! When the cluster is shut down, the containers end first, then the consensus module. The node
//! then ends and reports [`Halt::Terminated`]. The module may end some time after the containers: a
//! leader first waits for members that do not answer, and then writes its last records. If any part
//! ends in another way, the node ends and reports an error.
//!
//! Services can also run in processes of their own. If a node has only such services and one of
//! them ends, the node keeps running and restarts its consensus module (`restarting_module.rs`).
//!
//! To step a part means to call its `Agent::do_work` once. The *vital* parts are driver, archive
//! and consensus module. Other members and clients depend on them, so they must not wait for a busy
//! service: see [`Relief`].

use std::sync::Arc;

use cluster::ConsensusModule;
use cluster::authentication::Authenticator;
use cluster_service::{ClusteredService, Container, MarkFileError, ServiceClient};
use driver::DriverAgents;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use crate::config::Config;
use crate::observed_module::{self, Observer};
use crate::relief::{Relief, SharedState};
use crate::restarting_module::{ModuleLauncher, RestartingModule, SharedAuthenticator};

/// Maximum number of passes of the driver after the other parts are closed. The driver sends their
/// last messages in these passes. The limit ends the passes if clients keep the driver busy.
const FINAL_PASSES_MAX: usize = 64;

/// How long the module may take to end after the termination timeout. A leader waits for other
/// members until that timeout expires. Then the module syncs its last records and closes its
/// client.
const MODULE_CLOSING_TIME: Nanos = Nanos::from_secs(5);

/// Why a node could not be launched. The parts that were already launched are closed again.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// The number of services differs from the configured one, or exceeds
    /// `aeron.cluster.service.count`.
    #[error("{given} services are given, {configured} are configured")]
    Services {
        /// Number of services that were passed.
        given: usize,
        /// Number of services in the options.
        configured: usize,
    },
    /// Other hosts could use the node in clear text.
    #[error(transparent)]
    Exposed(#[from] runtime::encryption::Exposed),
    /// The media driver could not be launched.
    #[error("driver: {0}")]
    Driver(#[from] driver::LaunchError),
    /// The archive could not be launched.
    #[error("archive: {0}")]
    Archive(#[from] archive::LaunchError),
    /// The consensus module could not be launched.
    #[error("consensus module: {0}")]
    Module(#[from] cluster::LaunchError),
    /// The container of a service could not be launched.
    #[error("service {service_id}: {cause}")]
    Container {
        /// Id of the service.
        service_id: i32,
        /// Error of the container's mark file.
        cause: MarkFileError,
    },
}

/// The agents of a node, for one thread or several.
pub struct NodeAgents {
    /// The agents of the media driver.
    pub driver: DriverAgents,
    /// The archive.
    pub archive: archive::Archive,
    /// The consensus module.
    pub module: ConsensusModule,
    /// The services of the node itself, each in its container. Further services run in processes of
    /// their own.
    pub containers: Vec<Container>,
    /// Starts the module again after a service in another process has ended.
    launcher: ModuleLauncher,
    /// How long a leader waits for other members when the cluster shuts down.
    termination_timeout: Nanos,
    observer: Option<Observer>,
}

/// The agents of a node for three threads or more.
pub struct Apart {
    /// Consensus module and containers. When this agent ends, the node ends.
    pub cluster: Node,
    /// The archive. Close it after `cluster`.
    pub archive: archive::Archive,
    /// The agents of the media driver. Close them last.
    pub driver: DriverAgents,
}

/// Launches the parts of a node. All except the driver have their own client of the driver.
///
/// Blocks while it reads and creates files, which takes longer if an earlier run has left many. It
/// may also wait for up to 3 s per part, to see whether an earlier process still writes heartbeats.
/// The agents do not block.
///
/// `services` run in this node, and have the lowest service ids. If `aeron.cluster.service.count`
/// exceeds their number, the consensus module waits for the remaining services. Their containers
/// connect to this node from processes of their own.
///
/// `authenticator` decides which clients may use the cluster. To apply the options in
/// [`Config::cluster_access`], pass `config.cluster_access.authenticator()`. The options of the
/// archive determine which clients may use the archive.
///
/// # Errors
/// See [`LaunchError`].
pub fn launch(
    mut config: Config,
    services: Vec<Box<dyn ClusteredService>>,
    authenticator: Box<dyn Authenticator>,
    ports: &Ports,
    now: Now,
) -> Result<NodeAgents, LaunchError> {
    let (given, configured) = (services.len(), config.services.len());
    let service_count = usize::try_from(config.cluster.member.service_count).unwrap_or(0);
    if given != configured || service_count < given {
        return Err(LaunchError::Services { given, configured: configured.min(service_count) });
    }
    config.choose_encryption(None, ports)?;
    crate::config::check_key(&config, true, ports, now)?;
    config.cluster.is_log_synced = config.is_synced();
    config.remember_encryption_in(&config.cluster.member.directory.clone(), &*ports.files)?;
    let termination_timeout = config.cluster.timeouts.termination_timeout;
    let client = |name: &str| client::Config { name: name.to_string(), ..config.client.clone() };
    let (archive_client, module_client) = (client("archive"), client("consensus module"));
    let mut driver = driver::launch(config.driver, ports, now)?;
    let mut archive = config.archive;
    // The module refuses new sessions if the free disk space is below the configured
    // `low_storage_space_threshold`. Below a quarter of this threshold, the module stops. As long
    // as the module runs, the archive must be able to start recordings, or the next election would
    // end the cluster. So the archive's threshold is a quarter of the module's.
    archive.storage.low_storage_space_threshold /= 4;
    let archive_authenticator = archive.access.authenticator();
    let archive = archive::launch(archive, archive_client, archive_authenticator, ports, now);
    let mut archive = archive.inspect_err(|_| close_driver(&mut driver, now))?;
    if config.cluster.snapshots.keep > 0 || config.cluster.follows_logged_keep() {
        archive.end_stalled_replays();
    }
    let launcher = ModuleLauncher {
        config: with_batches(config.cluster, &services),
        client: module_client,
        archive: config.archive_client,
        authenticator: SharedAuthenticator::new(authenticator),
        ports: ports.clone(),
    };
    let mut module = launcher.launch(now).inspect_err(|_| {
        archive.on_close(now);
        close_driver(&mut driver, now);
    })?;
    let mut containers = Vec::new();
    for (service_config, service) in config.services.into_iter().zip(services) {
        let service_id = service_config.service_id;
        let client = config.client.clone();
        match Container::launch(service_config, client, service, ports, now) {
            Ok(container) => containers.push(container),
            Err(cause) => {
                close_all(&mut containers, now);
                module.on_close(now);
                archive.on_close(now);
                close_driver(&mut driver, now);
                return Err(LaunchError::Container { service_id, cause });
            }
        }
    }
    let observer = None;
    Ok(NodeAgents { driver, archive, module, containers, launcher, termination_timeout, observer })
}

/// Lets the module tell the other members whether all services of this one accept batches.
fn with_batches(
    mut config: cluster::config::Config,
    services: &[Box<dyn ClusteredService>],
) -> cluster::config::Config {
    let are_all_here = usize::try_from(config.member.service_count) == Ok(services.len());
    let is_allowed = config.limits.accepts_batches.unwrap_or(are_all_here);
    config.limits.accepts_batches =
        Some(is_allowed && services.iter().all(|service| service.accepts_batches()));
    config
}

fn close_all(containers: &mut [Container], now: Now) {
    containers.iter_mut().rev().for_each(|container| container.on_close(now));
}

fn close_driver(driver: &mut DriverAgents, now: Now) {
    for agent in [&mut driver.conductor, &mut driver.receiver, &mut driver.sender] {
        agent.on_close(now);
    }
}

impl NodeAgents {
    /// Makes the node call `observer` after each pass of its consensus module. Simulation tests
    /// check their invariants with it.
    pub fn observe_module(&mut self, observer: impl FnMut(&ConsensusModule) + Send + 'static) {
        self.observer = Some(Box::new(observer));
    }

    /// The whole node as one agent: for few cores, and for simulations.
    #[must_use]
    pub fn together(self) -> Node {
        let DriverAgents { sender, receiver, conductor } = self.driver;
        // The sender must be the first part: see `Node::step_sender_again`.
        let driver = [sender, receiver, conductor].map(|agent| Part::new(PartKind::Driver, agent));
        let archive = Part::new(PartKind::Archive, Box::new(self.archive));
        let module = module_part(self.module, self.launcher, self.observer, &self.containers);
        let vital = driver.into_iter().chain([archive, module]).collect();
        let shared = SharedState::new(vital, clients(&self.containers));
        Node::new("node", shared, containers(self.containers), self.termination_timeout)
    }

    /// The node as several agents, for several threads. When one of them ends, the caller has to
    /// close the others.
    #[must_use]
    pub fn apart(self) -> Apart {
        let vital = vec![module_part(self.module, self.launcher, self.observer, &self.containers)];
        let shared = SharedState::new(vital, clients(&self.containers));
        let cluster =
            Node::new("cluster", shared, containers(self.containers), self.termination_timeout);
        Apart { cluster, archive: self.archive, driver: self.driver }
    }
}

/// The consensus module as a part of the node. If a service in another process ends, the module is
/// restarted, but only in a node without containers of its own. Such containers would end together
/// with the module.
fn module_part(
    module: ConsensusModule,
    launcher: ModuleLauncher,
    observer: Option<Observer>,
    containers: &[Container],
) -> Part {
    let agent = if containers.is_empty() {
        observed_module::agent(RestartingModule { module, launcher }, observer)
    } else {
        observed_module::agent(module, observer)
    };
    Part::new(PartKind::Module, agent)
}

/// The services' clients of the driver. [`Relief`] steps them while a service is busy, so that the
/// driver does not remove them.
fn clients(containers: &[Container]) -> Vec<ServiceClient> {
    containers.iter().map(Container::client).collect()
}

fn containers(containers: Vec<Container>) -> Vec<Part> {
    containers
        .into_iter()
        .map(|container| Part::new(PartKind::Container, Box::new(container)))
        .collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartKind {
    Driver,
    Archive,
    Module,
    /// In a standby, the agent that copies the cluster's log and snapshots. A standby has no
    /// consensus module.
    Standby,
    Container,
}

pub(crate) struct Part {
    kind: PartKind,
    pub(crate) agent: Box<dyn Agent>,
    pub(crate) is_closed: bool,
}

impl Part {
    fn new(kind: PartKind, agent: Box<dyn Agent>) -> Self {
        Self { kind, agent, is_closed: false }
    }

    fn close(&mut self, now: Now) {
        if !self.is_closed {
            self.agent.on_close(now);
            self.is_closed = true;
        }
    }

    fn display_name(&self) -> String {
        match self.kind {
            PartKind::Driver => "driver".to_string(),
            PartKind::Archive => "archive".to_string(),
            PartKind::Module => "consensus module".to_string(),
            PartKind::Standby => "standby".to_string(),
            PartKind::Container => format!("service {}", self.agent.name()),
        }
    }
}

/// A node as one agent, or only its consensus module and services.
///
/// It halts with [`Halt::Terminated`] if the cluster was shut down, and otherwise with
/// [`Halt::Failed`], which contains the name of the part that failed and the cause.
pub struct Node {
    name: &'static str,
    /// The vital parts, which this agent steps before the services: driver, archive and module, or
    /// only the module.
    shared: Arc<SharedState>,
    services: Vec<Part>,
    /// Number of clients of the driver, including those of the node's own parts. `None` before the
    /// first pass, and if this agent does not step the driver.
    clients: Option<usize>,
    /// How long the module may take to end after a container has ended.
    module_end_timeout: Nanos,
    /// The time by which the module has to end; [`Nanos::MAX`] until a container has ended.
    deadline: Nanos,
}

impl Node {
    fn new(
        name: &'static str,
        shared: SharedState,
        services: Vec<Part>,
        termination_timeout: Nanos,
    ) -> Self {
        let module_end_timeout = termination_timeout + MODULE_CLOSING_TIME;
        let (shared, clients, deadline) = (Arc::new(shared), None, Nanos::MAX);
        Self { name, shared, services, clients, module_end_timeout, deadline }
    }

    /// A [standby](crate::standby) as one agent.
    pub(crate) fn standby(
        driver: Box<dyn Agent>,
        archive: archive::Archive,
        copier: cluster::cluster_backup::ClusterBackup,
        services: Vec<Container>,
    ) -> Self {
        let vital = vec![
            Part::new(PartKind::Driver, driver),
            Part::new(PartKind::Archive, Box::new(archive)),
            Part::new(PartKind::Standby, Box::new(copier)),
        ];
        Self::new(
            "standby",
            SharedState::new(vital, clients(&services)),
            containers(services),
            Nanos(0),
        )
    }

    /// Returns a handle with which a second thread steps the vital parts while a service keeps the
    /// node's thread busy.
    #[must_use]
    pub fn relief(&self) -> Relief {
        Relief::new(&self.shared)
    }

    /// Called when a container has halted. If the cluster has terminated it, closes the container
    /// and gives the module some time to end too. Otherwise returns the error that ends the node.
    fn on_service_halt(&mut self, index: usize, halt: Halt, now: Now) -> Result<(), Halt> {
        let part = &mut self.services[index];
        if halt != Halt::Terminated {
            return Err(node_halt(part, halt));
        }
        part.agent.on_close(now);
        part.is_closed = true;
        self.deadline = self.deadline.min(now.mono + self.module_end_timeout);
        Ok(())
    }

    /// Steps the driver's sender again, so that the messages of this pass do not wait for the next
    /// pass.
    fn step_sender_again(&self, now: Now) -> Result<Work, Halt> {
        match self.shared.lock().parts.first_mut() {
            Some(sender) if sender.kind == PartKind::Driver && !sender.is_closed => {
                sender.agent.do_work(now).map_err(|halt| node_halt(sender, halt))
            }
            _ => Ok(Work::NONE),
        }
    }

    /// Fails if a container has ended and the module has not ended in time.
    fn check_deadline(&self, now: Now) -> Result<(), Halt> {
        let ended = self.services.iter().find(|part| part.is_closed);
        match ended {
            Some(part) if now.mono >= self.deadline => {
                let display_name = part.display_name();
                Err(Halt::Failed(format!(
                    "{display_name} ended, but the consensus module is still running"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// The [`Halt`] of the node after this part has halted.
fn node_halt(part: &Part, halt: Halt) -> Halt {
    match (part.kind, halt) {
        (PartKind::Module | PartKind::Standby, Halt::Terminated) => Halt::Terminated,
        (_, Halt::Terminated) => {
            Halt::Failed(format!("{} ended before the node", part.display_name()))
        }
        (_, Halt::Failed(cause)) => Halt::Failed(format!("{}: {cause}", part.display_name())),
        (_, halt @ (Halt::RestartNeeded | Halt::Overtaken)) => halt,
    }
}

impl Agent for Node {
    fn name(&self) -> &str {
        self.name
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        for part in &mut self.shared.lock().parts {
            let started = part.agent.on_start(now);
            started.map_err(|halt| node_halt(part, halt))?;
        }
        for index in 0..self.services.len() {
            let started = self.services[index].agent.on_start(now);
            started.or_else(|halt| self.on_service_halt(index, halt, now))?;
        }
        Ok(())
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let mut work = Work::NONE.due(self.deadline);
        let mut vital = self.shared.begin_pass();
        if let Some((index, halt)) = vital.halted.take() {
            return Err(node_halt(&vital.parts[index], halt));
        }
        for part in &mut vital.parts {
            let done = part.agent.do_work(now);
            work = work.and(done.map_err(|halt| node_halt(part, halt))?);
        }
        self.clients = vital.parts.iter().find_map(|part| part.agent.clients());
        drop(vital);
        for index in 0..self.services.len() {
            let part = &mut self.services[index];
            if part.is_closed {
                continue;
            }
            match part.agent.do_work(now) {
                Ok(done) => work = work.and(done),
                Err(halt) => self.on_service_halt(index, halt, now)?,
            }
        }
        if work.done > 0 {
            work = work.and(self.step_sender_again(now)?);
        }
        self.check_deadline(now)?;
        Ok(work.due(self.deadline))
    }

    /// Number of clients of the driver, without those of the archive, the consensus module and the
    /// containers.
    fn clients(&self) -> Option<usize> {
        Some(self.clients?.saturating_sub(2 + self.services.len()))
    }

    fn is_called(&self) -> bool {
        // Checks whether a client's request is waiting. Only the driver's conductor gets such
        // requests. It is the only part whose `clients` returns a number.
        let vital = self.shared.lock();
        let mut parts = vital.parts.iter().filter(|part| part.agent.clients().is_some());
        parts.any(|part| part.agent.is_called())
    }

    fn on_close(&mut self, now: Now) {
        self.services.iter_mut().rev().for_each(|part| part.close(now));
        // Begins a new pass, because `Relief` then stops stepping the parts.
        close_vital_parts(&mut self.shared.begin_pass().parts, now);
    }
}

/// Closes the consensus module, the archive and the driver, in this order.
pub(crate) fn close_vital_parts(parts: &mut [Part], now: Now) {
    let (mut driver, others): (Vec<_>, Vec<_>) =
        parts.iter_mut().partition(|part| part.kind == PartKind::Driver);
    others.into_iter().rev().for_each(|part| part.close(now));
    // The driver still has to send the last messages of the other parts.
    for _ in 0..FINAL_PASSES_MAX {
        let running = driver.iter_mut().filter(|part| !part.is_closed);
        let results = running.map(|part| part.agent.do_work(now));
        if results.fold(0, |done, work| done + work.map_or(0, |work| work.done)) == 0 {
            break;
        }
    }
    driver.into_iter().rev().for_each(|part| part.close(now));
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    type Log = Arc<Mutex<Vec<&'static str>>>;

    /// An agent that halts in its first pass if `halt` is set, and logs its name when it is closed.
    /// The agent with the name `busy` logs each pass, and always has work. The agent with the name
    /// `conductor` reports 4 clients of the driver.
    struct ScriptedAgent {
        name: &'static str,
        halt: Option<Halt>,
        log: Log,
    }

    impl Agent for ScriptedAgent {
        fn name(&self) -> &str {
            self.name
        }

        fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
            if self.name == "busy" {
                self.log.lock().unwrap().push("works");
                return Ok(Work::done(1));
            }
            self.halt.clone().map_or(Ok(Work::NONE), Err)
        }

        fn clients(&self) -> Option<usize> {
            (self.name == "conductor").then_some(4)
        }

        fn on_close(&mut self, _now: Now) {
            self.log.lock().unwrap().push(self.name);
        }
    }

    /// A node in which the part with the name `halting` halts in its first pass, with the result
    /// `halt`.
    fn node(halting: &str, halt: &Halt) -> (Node, Log) {
        let log = Log::default();
        let part = |kind, name| {
            let halt = (name == halting).then(|| halt.clone());
            Part::new(kind, Box::new(ScriptedAgent { name, halt, log: Arc::clone(&log) }))
        };
        let vital = vec![
            part(PartKind::Driver, "driver"),
            part(PartKind::Archive, "archive"),
            part(PartKind::Module, "module"),
        ];
        let services = vec![part(PartKind::Container, "one"), part(PartKind::Container, "two")];
        (Node::new("node", SharedState::new(vital, Vec::new()), services, Nanos(100)), log)
    }

    fn at(nanos: i64) -> Now {
        Now { mono: Nanos(nanos), ..Now::default() }
    }

    #[test]
    fn the_node_ends_with_its_module_and_closes_services_first() {
        let (mut node, log) = node("module", &Halt::Terminated);
        assert_eq!(node.do_work(at(0)), Err(Halt::Terminated));
        node.on_close(at(0));
        assert_eq!(*log.lock().unwrap(), ["two", "one", "module", "archive", "driver"]);
    }

    #[test]
    fn relief_steps_the_vital_parts_and_reports_their_end_to_the_node() {
        let failed = Halt::Failed("disk full".to_string());
        let (mut node, _) = node("archive", &failed);
        let relief = node.relief();
        assert_eq!(relief.passes(), Some(0));
        assert_eq!(relief.step(1, at(0)), None, "the node's thread has not begun this pass");
        assert_eq!(relief.step(0, at(0)), None, "the archive has halted");
        let expected = Halt::Failed("archive: disk full".to_string());
        assert_eq!(node.do_work(at(0)), Err(expected));
        node.on_close(at(0));
        assert_eq!(relief.step(2, at(0)), None, "the node is closed");
        drop(node);
        assert_eq!(relief.passes(), None);

        let (mut node, _) = self::node("none", &failed);
        let relief = node.relief();
        assert_eq!(relief.step(0, at(0)), Some(Work::NONE));
        assert_eq!(node.do_work(at(0)), Ok(Work::NONE));
        assert_eq!(relief.step(0, at(0)), None, "the node's thread has begun another pass");
        assert_eq!(relief.step(1, at(0)), Some(Work::NONE));
    }

    #[test]
    fn messages_of_a_pass_are_sent_in_the_same_pass() {
        let log = Log::default();
        let sender = ScriptedAgent { name: "busy", halt: None, log: Arc::clone(&log) };
        let vital = vec![Part::new(PartKind::Driver, Box::new(sender))];
        let shared = SharedState::new(vital, Vec::new());
        let mut node = Node::new("node", shared, Vec::new(), Nanos(100));
        assert_eq!(node.do_work(at(0)), Ok(Work::done(2)));
        assert_eq!(*log.lock().unwrap(), ["works", "works"]);
    }

    #[test]
    fn the_client_count_excludes_the_parts_of_the_node() {
        let clients = |names: &[&'static str], services| {
            let part = |&name| -> Box<dyn Agent> {
                Box::new(ScriptedAgent { name, halt: None, log: Log::default() })
            };
            let vital = names.iter().map(|name| Part::new(PartKind::Driver, part(name))).collect();
            let services = (0..services).map(|_| Part::new(PartKind::Container, part(&"service")));
            let shared = SharedState::new(vital, Vec::new());
            let mut node = Node::new("node", shared, services.collect(), Nanos(100));
            assert_eq!(node.do_work(at(0)), Ok(Work::NONE));
            node.clients()
        };
        // Of the 4 clients, one belongs to the archive, one to the module and one to each service.
        assert_eq!(clients(&["sender", "conductor"], 1), Some(1));
        assert_eq!(clients(&["sender", "conductor"], 2), Some(0));
        assert_eq!(
            clients(&["sender", "conductor"], 3),
            Some(0),
            "one service has not connected yet"
        );
        assert_eq!(clients(&["module"], 2), None, "this agent does not step the driver");
    }

    #[test]
    fn the_error_of_a_node_names_the_failed_part_and_the_cause() {
        let failed = Halt::Failed("disk full".to_string());
        for (name, expected) in [
            ("driver", "driver: disk full"),
            ("archive", "archive: disk full"),
            ("module", "consensus module: disk full"),
            ("two", "service two: disk full"),
        ] {
            let (mut node, _) = node(name, &failed);
            assert_eq!(node.do_work(at(0)), Err(Halt::Failed(expected.to_string())));
        }
        let (mut node, _) = node("archive", &Halt::Terminated);
        let expected = Halt::Failed("archive ended before the node".to_string());
        assert_eq!(node.do_work(at(0)), Err(expected));
    }

    #[test]
    fn after_a_service_has_terminated_the_module_has_to_end_in_time() {
        let (mut node, log) = node("one", &Halt::Terminated);
        let deadline = Nanos(100) + MODULE_CLOSING_TIME;
        assert_eq!(node.do_work(at(0)), Ok(Work::NONE.due(deadline)));
        assert_eq!(*log.lock().unwrap(), ["one"]);
        // If another member does not answer, a leader ends only after the termination timeout.
        assert_eq!(node.do_work(at(101)), Ok(Work::NONE.due(deadline)));
        assert_eq!(node.do_work(at(deadline.0 - 1)), Ok(Work::NONE.due(deadline)));
        let expected = "service one ended, but the consensus module is still running".to_string();
        assert_eq!(node.do_work(at(deadline.0)), Err(Halt::Failed(expected)));
        node.on_close(at(deadline.0));
        assert_eq!(*log.lock().unwrap(), ["one", "two", "module", "archive", "driver"]);
    }
}
