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

use std::sync::Arc;

use cluster::ConsensusModule;
use cluster::authentication::Authenticator;
use cluster_service::{ClusteredService, Container, MarkFileError, ServiceClient};
use driver::DriverAgents;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use crate::config::Config;
use crate::observed_module::{self, Observer};
use crate::pipeline::{Layout, POLL_INTERVAL};
use crate::relief::{Relief, SharedState};
use crate::restarting_module::{ModuleLauncher, RestartingModule, SharedAuthenticator};
use crate::stage::{self, Part, PartKind, Stage};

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
    /// Two typed services would share their timers, versions and limits.
    #[error(
        "services {0} and {1} are both typed, and a node has at most one such service: make the \
         second a part of the same state, or a consumer of the feed (docs/services/several.md)"
    )]
    SecondTyped(usize, usize),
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
    /// Those over which the node may spread.
    cores: usize,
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
    mut services: Vec<Box<dyn ClusteredService>>,
    authenticator: Box<dyn Authenticator>,
    ports: &Ports,
    now: Now,
) -> Result<NodeAgents, LaunchError> {
    let (given, configured) = (services.len(), config.services.len());
    let service_count = usize::try_from(config.cluster.member.service_count).unwrap_or(0);
    if given != configured || service_count < given {
        return Err(LaunchError::Services { given, configured: configured.min(service_count) });
    }
    check_one_is_typed(&mut services)?;
    config.choose_encryption(None, ports)?;
    crate::config::check_key(&config, true, ports, now)?;
    config.cluster.is_log_synced = config.is_synced();
    config.remember_encryption_in(&config.cluster.member.directory.clone(), &*ports.files)?;
    let termination_timeout = config.cluster.timeouts.termination_timeout;
    let cores = config.cores_for_threads();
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
    Ok(NodeAgents {
        driver,
        archive,
        module,
        containers,
        launcher,
        termination_timeout,
        cores,
        observer: None,
    })
}

fn check_one_is_typed(services: &mut [Box<dyn ClusteredService>]) -> Result<(), LaunchError> {
    let mut typed = services.iter_mut().enumerate().filter_map(|(id, service)| {
        service.as_managed().filter(|it| !it.type_name().is_empty()).map(|_| id)
    });
    typed
        .next()
        .zip(typed.next())
        .map_or(Ok(()), |(one, other)| Err(LaunchError::SecondTyped(one, other)))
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

    /// The whole node as one agent.
    #[must_use]
    pub fn together(self) -> Node {
        let DriverAgents { sender, receiver, conductor } = self.driver;
        // The sender must be the first part: see `Node::step_sender_again`.
        let driver = [sender, receiver, conductor].map(|agent| Part::new(PartKind::Driver, agent));
        let archive = Part::new(PartKind::Archive, Box::new(self.archive));
        let module = module_part(self.module, self.launcher, self.observer, &self.containers);
        let vital = driver.into_iter().chain([archive, module]).collect();
        Node::of_containers("node", vital, self.containers, (self.cores, self.termination_timeout))
    }

    /// The node as several agents, for several threads. When one of them ends, the caller has to
    /// close the others.
    #[must_use]
    pub fn apart(self) -> Apart {
        let vital = vec![module_part(self.module, self.launcher, self.observer, &self.containers)];
        let limits = (self.cores, self.termination_timeout);
        let cluster = Node::of_containers("cluster", vital, self.containers, limits);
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

/// A node as one agent, or only its consensus module and services.
///
/// It halts with [`Halt::Terminated`] if the cluster was shut down, and otherwise with
/// [`Halt::Failed`], which contains the name of the part that failed and the cause.
pub struct Node {
    name: &'static str,
    /// The stages that a [`Relief`] can take over.
    shared: Arc<SharedState>,
    own: Stage,
    service_count: usize,
    /// Number of clients of the driver, including those of the node's own parts. `None` unless the
    /// last pass has stepped the driver.
    clients: Option<usize>,
    /// Whether no relief had a stage in the last pass.
    has_all: bool,
    /// How long the module may take to end after a container has ended.
    module_end_timeout: Nanos,
    /// The first container that has ended, and the time by which the module has to end.
    ended: Option<(String, Nanos)>,
}

impl Node {
    fn new(
        name: &'static str,
        (vital, services): (Vec<Part>, Vec<Part>),
        clients: Vec<ServiceClient>,
        (cores, termination_timeout): (usize, Nanos),
    ) -> Self {
        let service_count = services.len();
        let Layout { own, others, may_spread } = Layout::new(vital, services, cores);
        let shared = Arc::new(SharedState::new(others, clients, may_spread));
        let module_end_timeout = termination_timeout + MODULE_CLOSING_TIME;
        Self {
            name,
            shared,
            own,
            service_count,
            clients: None,
            has_all: true,
            module_end_timeout,
            ended: None,
        }
    }

    fn of_containers(
        name: &'static str,
        vital: Vec<Part>,
        containers: Vec<Container>,
        limits: (usize, Nanos),
    ) -> Self {
        let clients = containers.iter().map(Container::client).collect();
        let services =
            containers.into_iter().map(|it| Part::new(PartKind::Container, Box::new(it)));
        Self::new(name, (vital, services.collect()), clients, limits)
    }

    /// A [standby](crate::standby) as one agent.
    pub(crate) fn standby(
        driver: Box<dyn Agent>,
        archive: archive::Archive,
        copier: cluster::cluster_backup::ClusterBackup,
        (services, cores): (Vec<Container>, usize),
    ) -> Self {
        let vital = vec![
            Part::new(PartKind::Driver, driver),
            Part::new(PartKind::Archive, Box::new(archive)),
            Part::new(PartKind::Standby, Box::new(copier)),
        ];
        Self::of_containers("standby", vital, services, (cores, Nanos(0)))
    }

    /// The handles with which further threads step the stages of this node. It also works without.
    #[must_use]
    pub fn reliefs(&self) -> Vec<Relief> {
        Relief::all(&self.shared)
    }

    /// Steps the driver's sender again, so that the messages of this pass do not wait for the next
    /// pass.
    fn step_sender_again(&self, is_spread: bool, now: Now) -> Result<Work, Halt> {
        let stage = self.shared.slots[0].claim(is_spread);
        let stage = stage.filter(|it| it.parts[0].kind == PartKind::Driver);
        stage.map_or(Ok(Work::NONE), |mut it| it.step(1, now))
    }

    /// Fails if a container has ended and the module has not ended in time.
    fn check_deadline(&self, work: Work, now: Now) -> Result<Work, Halt> {
        match &self.ended {
            Some((name, deadline)) if now.mono >= *deadline => Err(Halt::Failed(format!(
                "{name} ended, but the consensus module is still running"
            ))),
            Some((_, deadline)) => Ok(work.due(*deadline)),
            None => Ok(work),
        }
    }
}

impl Agent for Node {
    fn name(&self) -> &str {
        self.name
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.shared.slots.iter().try_for_each(|it| it.lock().start(now))?;
        self.own.start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let Self { shared, own, ended, module_end_timeout, .. } = self;
        shared.begin_pass();
        let (is_spread, mut work) = (shared.is_spread(now.mono), Work::NONE);
        let (mut clients, mut has_all) = (None, true);
        let mut step = |stage: Option<&mut Stage>| {
            let Some(stage) = stage else {
                has_all = false;
                return Ok(());
            };
            work = work.and(stage.step(usize::MAX, now)?);
            clients = clients.or_else(|| stage.parts.iter().find_map(|it| it.agent.clients()));
            if let Some(part) = stage.parts.iter().find(|it| it.is_closed) {
                ended.get_or_insert_with(|| (part.display_name(), now.mono + *module_end_timeout));
            }
            Ok::<_, Halt>(())
        };
        let (vital, services) =
            shared.slots.split_at(shared.slots.partition_point(|it| !it.has_services));
        vital.iter().try_for_each(|it| step(it.claim(is_spread).as_deref_mut())).map_err(
            |halt| {
                // The module fails if a service has, and only the service knows why.
                let cause = || services.iter().find_map(|it| it.lock().halted.clone());
                matches!(halt, Halt::Failed(_)).then(cause).flatten().unwrap_or(halt)
            },
        )?;
        step(Some(own))?;
        services.iter().try_for_each(|it| step(it.claim(is_spread).as_deref_mut()))?;
        (self.clients, self.has_all) = (clients, has_all);
        self.shared.on_pass(&mut self.own, work, now.mono);
        if work.done > 0 {
            work = work.and(self.step_sender_again(is_spread, now)?);
        }
        if !has_all {
            // A further service may be busy on its own thread while no other relief is at work.
            work = work.and(self.shared.step_clients(now)).due(now.mono + POLL_INTERVAL);
        }
        self.check_deadline(work, now)
    }

    /// Number of clients of the driver, without those of the archive, the consensus module and the
    /// containers.
    fn clients(&self) -> Option<usize> {
        Some(self.clients.filter(|_| self.has_all)?.saturating_sub(2 + self.service_count))
    }

    fn is_called(&self) -> bool {
        // Checks whether a client's request is waiting. Only the driver's conductor gets such
        // requests. It is the only part whose `clients` returns a number.
        let is_called = |it: &Part| it.agent.clients().is_some() && it.agent.is_called();
        let mut vital = self.shared.slots.iter().filter(|it| !it.has_services);
        vital.any(|slot| slot.claim(false).is_none_or(|it| it.parts.iter().any(is_called)))
    }

    fn reads_sockets(&self) -> bool {
        self.has_all
    }

    fn on_close(&mut self, now: Now) {
        for slot in self.shared.slots.iter().rev().filter(|it| it.has_services) {
            stage::close([&mut *slot.lock()].into_iter(), now);
        }
        stage::close([&mut self.own].into_iter(), now);
        self.shared.close_vital_parts(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stage::tests::{Log, part};

    /// A node with two services, in which the part with the name `halting` halts in its first pass.
    fn node_on(
        cores: usize,
        [driver, second]: [&'static str; 2],
        halting: &str,
        halt: &Halt,
    ) -> (Node, Log) {
        let log = Log::default();
        let part = |kind, name| part(kind, name, (name == halting).then(|| halt.clone()), &log);
        let vital = vec![
            part(PartKind::Driver, driver),
            part(PartKind::Archive, "archive"),
            part(PartKind::Module, "module"),
        ];
        let services = vec![part(PartKind::Container, "one"), part(PartKind::Container, second)];
        (Node::new("node", (vital, services), Vec::new(), (cores, Nanos(100))), log)
    }

    fn node(halting: &str, halt: &Halt) -> (Node, Log) {
        node_on(1, ["driver", "two"], halting, halt)
    }

    fn at(nanos: i64) -> Now {
        Now { mono: Nanos(nanos), ..Now::default() }
    }

    #[test]
    fn the_node_ends_with_its_module_and_closes_services_first() {
        for cores in [1, 16] {
            let (mut node, log) = node_on(cores, ["driver", "two"], "module", &Halt::Terminated);
            assert_eq!(node.do_work(at(0)), Err(Halt::Terminated));
            node.on_close(at(0));
            assert_eq!(*log.lock().unwrap(), ["two", "one", "module", "archive", "driver"]);
        }
    }

    #[test]
    fn relief_steps_the_vital_parts_and_reports_their_end_to_the_node() {
        let failed = Halt::Failed("disk full".to_string());
        let (mut node, _) = node("archive", &failed);
        let relief = node.reliefs().remove(0);
        assert_eq!(relief.passes(), Some(0));
        assert_eq!(relief.step(1, at(0)), None, "the node's thread has not begun this pass");
        assert_eq!(relief.step(0, at(0)), None, "the archive has halted");
        let expected = Halt::Failed("archive: disk full".to_string());
        assert_eq!(node.do_work(at(0)), Err(expected));
        node.on_close(at(0));
        assert_eq!(relief.step(1, at(0)), None, "the node is closed");
        drop(node);
        assert_eq!(relief.passes(), None);

        let (mut node, _) = self::node("none", &failed);
        let relief = node.reliefs().remove(0);
        assert_eq!(relief.step(0, at(0)), Some(Work::NONE));
        assert_eq!(node.do_work(at(0)), Ok(Work::NONE));
        assert_eq!(relief.step(0, at(0)), None, "the node's thread has begun another pass");
        assert_eq!(relief.step(1, at(0)), Some(Work::NONE));
    }

    #[test]
    fn a_loaded_node_leaves_its_stages_to_the_reliefs_only_if_it_has_the_cores() {
        let millis = |it: i64| at(it * 1_000_000);
        for (cores, spreads) in [(3, false), (16, true)] {
            let (mut node, log) = node_on(cores, ["busy", "two"], "none", &Halt::Terminated);
            let reliefs = node.reliefs();
            assert!((0..=50).all(|it| node.do_work(millis(it)).is_ok()));
            assert!(reliefs.iter().all(|it| it.step(0, millis(50)).is_some() == spreads));
            log.lock().unwrap().clear();
            let work = node.do_work(millis(51)).unwrap();
            assert_eq!([log.lock().unwrap().is_empty(), !node.reads_sockets()], [spreads; 2]);
            assert_eq!(work.next_deadline == millis(51).mono + POLL_INTERVAL, spreads);
            // No thread has been busy since.
            assert!(reliefs.iter().all(|it| it.step(0, millis(2_000)).is_none()));
            assert_eq!(node.do_work(millis(2_000)), Ok(Work::done(2)));
        }
    }

    #[test]
    fn a_panic_on_the_thread_of_a_relief_ends_the_node_and_closes_only_other_stages() {
        let (mut node, log) = node_on(16, ["driver", "broken"], "none", &Halt::Terminated);
        let relief = node.reliefs().pop().unwrap();
        assert!(relief.has_services() && relief.step(0, at(0)).is_none());
        assert_eq!(node.do_work(at(0)), Err(Halt::Failed("panicked: a broken invariant".into())));
        node.on_close(at(0));
        assert_eq!(*log.lock().unwrap(), ["one", "module", "archive", "driver"]);
    }

    #[test]
    fn a_service_that_has_failed_on_its_own_thread_is_the_cause_of_the_end() {
        let (mut node, _) =
            node_on(16, ["driver", "module"], "module", &Halt::Failed("lost".into()));
        assert_eq!(node.reliefs().pop().unwrap().step(0, at(0)), None);
        assert_eq!(node.do_work(at(0)), Err(Halt::Failed("service module: lost".into())));
    }

    #[test]
    fn messages_of_a_pass_are_sent_in_the_same_pass() {
        let (mut node, log) = node_on(1, ["busy", "two"], "none", &Halt::Terminated);
        assert_eq!(node.do_work(at(0)), Ok(Work::done(2)));
        assert_eq!(*log.lock().unwrap(), ["works", "works"]);
    }

    #[test]
    fn the_client_count_excludes_the_parts_of_the_node() {
        let clients = |names: &[&'static str], services| {
            let part = |kind, name| part(kind, name, None, &Log::default());
            let vital = names.iter().map(|name| part(PartKind::Driver, name)).collect();
            let services = (0..services).map(|_| part(PartKind::Container, "service")).collect();
            let mut node = Node::new("node", (vital, services), Vec::new(), (1, Nanos(100)));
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
