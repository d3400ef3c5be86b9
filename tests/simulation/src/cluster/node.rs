//! A member of the cluster: the product's node, as `node::launch` assembles it from the settings of
//! the profile `safe`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use archive::checksum::Checksum;
use cluster::{ConsensusModule, cluster_backup};
use cluster_service::{ClusteredService, Container};
use consensus::{Counters, ElectionState, ModuleState};
use memory::buffer::AtomicBuffer;
use memory::error_log::read_errors;
use node::{Config, EchoService, Members, NodeAgents, Settings, Threads};
use runtime::active_clock::{ActiveClock, ActiveClockAgent};
use runtime::{Agent, Nanos, Now, Ports};
use sim::HostId;
use wire::cluster::mark::{ERROR_LOG_OFFSET, MARK_FILE_NAME};
use wire::cluster::progress::StallCause;

use super::backup::BackupKind;
use super::joins::JoinCounter;
use super::node_thread::NodeThread;
use super::oracle::Oracle;
use super::plan::{BASE_PORT, Plan, Port};
use super::second_service::SecondService;
use super::service::HashChainService;
use super::shop::ShopService;
use super::stray_service::StrayService;
use crate::lock;

/// Directory of every driver on its host.
pub(super) const DRIVER_DIRECTORY: &str = "/dev/shm/driver";
/// Directory of every archive.
pub(super) const ARCHIVE_DIRECTORY: &str = "/archive";
/// Directory of the consensus module and the services.
pub(super) const CLUSTER_DIRECTORY: &str = "/cluster";
/// The usual term length of all streams, in bytes. It is short, so that a run fills many terms.
pub(super) const TERM_LENGTH: i32 = 64 << 10;
/// The usual length of a segment file, in bytes.
pub(super) const SEGMENT_LENGTH: i32 = 128 << 10;

/// State of a member's consensus core (crate `consensus`) after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)] // Independent facts.
pub(super) struct CoreView {
    pub(super) is_leading: bool,
    /// Whether the member has read its log and its snapshot, and its services have started.
    pub(super) is_recovered: bool,
    pub(super) is_in_snapshot: bool,
    pub(super) is_suspended: bool,
    pub(super) has_halted: bool,
    pub(super) election: ElectionState,
    /// Id of the leadership term in which the member follows or leads, or did so last; -1 if there
    /// was none.
    pub(super) term: i64,
    /// Commit position.
    pub(super) commit: i64,
    /// Append position: the end of the log that the member has recorded.
    pub(super) append: i64,
    /// Whether the member lost a part of its log and has not recovered that part.
    pub(super) has_lost_entries: bool,
    /// Whether the member waits for the repair of frames that it needs.
    pub(super) has_needed_hole: bool,
    /// Whether the member knows that its state differs from that of a majority.
    pub(super) state_differs: bool,
    /// How often the module has started in this process.
    pub(super) starts: u64,
    /// Whether the module has installed a snapshot in its last start.
    pub(super) has_joined: bool,
    /// The members that it counts for its quorums, as a set of bits.
    pub(super) voters: u32,
    pub(super) counters: Counters,
}

impl Default for CoreView {
    /// The state while the consensus module has no core yet.
    fn default() -> Self {
        Self {
            is_leading: false,
            is_recovered: false,
            is_in_snapshot: false,
            is_suspended: false,
            has_halted: false,
            election: ElectionState::Init,
            term: -1,
            commit: 0,
            append: 0,
            has_lost_entries: false,
            has_needed_hole: false,
            state_differs: false,
            starts: 0,
            has_joined: false,
            voters: 0,
            counters: Counters::default(),
        }
    }
}

impl CoreView {
    /// The history of a run has a line for each change of these values.
    pub(super) const fn summary(&self) -> (ElectionState, i64, &'static str) {
        let leader = if self.is_in_snapshot { ", leader in a snapshot" } else { ", leader" };
        (self.election, self.term, if self.is_leading { leader } else { "" })
    }

    /// Whether no election is under way: the member leads, follows, or has halted.
    pub(super) fn is_election_closed(&self) -> bool {
        self.election == ElectionState::Closed
    }
}

/// Returns the function that copies the state of a member's core into `view` after each pass.
fn observer(
    member: usize,
    view: Arc<Mutex<CoreView>>,
    oracle: Arc<Mutex<Oracle>>,
) -> impl FnMut(&ConsensusModule) + Send {
    let mut joins = JoinCounter::default();
    move |module| {
        joins.observe(module, member, &oracle);
        let Some(core) = module.core() else { return };
        if core.status().counters.transfers > 0 {
            lock(&oracle).observe_transfers(member, core);
        }
        // Only a member that copies the log, or has not closed it yet, has terms beyond its end.
        let state = core.status().election_state;
        let may_be_ahead =
            matches!(state, ElectionState::Init | ElectionState::FollowerLogReplication);
        let base = core.status().terms.records().last().map_or(0, |record| record.base.0);
        if base > core.status().append_position.0 && !may_be_ahead && core.status().halted.is_none()
        {
            let violation = format!("I-17: member {member} is in {state:?} with a term at {base}");
            lock(&oracle).fail(violation);
        }
        *lock(&view) = CoreView {
            is_leading: core.status().is_leading,
            is_recovered: core.status().module_state != ModuleState::Init,
            is_in_snapshot: core.status().module_state == ModuleState::Snapshot,
            is_suspended: core.status().module_state == ModuleState::Suspended,
            has_halted: core.status().halted.is_some(),
            election: core.status().election_state,
            term: core.status().leadership_term_id.0,
            commit: core.status().commit_position.0,
            append: core.status().append_position.0,
            has_lost_entries: core.status().loss.is_some(),
            has_needed_hole: core.status().repair().needed_hole.is_some(),
            state_differs: core.status().health().stall == StallCause::StateDiffers,
            starts: joins.starts,
            has_joined: module.has_joined_from_snapshot(),
            voters: core.status().voters.iter().map(|id| 1 << id.0).sum(),
            counters: core.status().counters,
        };
    }
}

/// Launches a member, and returns an agent for each of its threads: those of driver and archive if
/// they have their own, the node's thread, and that of the second service if there is one. The
/// second service runs beside the node, as a service in another process does.
///
/// The consensus module copies its state into `view` after each pass. The services report to
/// `oracle`.
///
/// # Errors
/// Which part of the member refused to start, and why.
pub(super) fn launch(
    plan: &Plan,
    member: usize,
    threads: Threads,
    (view, oracle): (Arc<Mutex<CoreView>>, Arc<Mutex<Oracle>>),
    ports: &Ports,
    now: Now,
) -> Result<Vec<Box<dyn Agent>>, String> {
    let mut config = node_config(plan, member, ports)?;
    config.threads = threads;
    config.choose_cores(if threads == Threads::Auto { 16 } else { 1 });
    // During a pause of the whole process, the clock of a node advances by at most this time.
    let step_max = Nanos(config.cluster.timeouts.leader_heartbeat_timeout.0 / 4);
    let beside_node: Vec<_> = config.services.drain(1..plan.services).collect();
    let client = config.client.clone();
    let service = Box::new(HashChainService::new(member, Arc::clone(&oracle)));
    let mut services = vec![service as _];
    services.extend(ShopService::installed(member, &oracle));
    if plan.has_service_process {
        services.remove(0);
        config.services.remove(0);
    }
    let mut parts = launch_node(config, services, ports, now)?;
    lock(&oracle).transfers.on_started(member, parts.module.close_handle());
    parts.observe_module(observer(member, view, Arc::clone(&oracle)));
    let mut agents: Vec<Box<dyn Agent>> = Vec::new();
    let node = if threads != Threads::Dedicated {
        parts.together()
    } else {
        let apart = parts.apart();
        agents.extend([Box::new(apart.driver.together()) as _, Box::new(apart.archive) as _]);
        apart.cluster
    };
    agents.push(Box::new(NodeThread::new(node, member, Arc::clone(&oracle))));
    for options in beside_node {
        let service = Box::new(SecondService::new(member, Arc::clone(&oracle)));
        let container = Container::launch(options, client.clone(), service, ports, now);
        agents.push(Box::new(container.map_err(|error| format!("second service: {error}"))?));
    }
    let clock = Arc::new(ActiveClock::new(step_max, now));
    let with_clock =
        |agent| -> Box<dyn Agent> { Box::new(ActiveClockAgent::new(agent, Arc::clone(&clock))) };
    Ok(agents.into_iter().map(with_clock).collect())
}

/// Launches the main service of a member in a process of its own.
pub(super) fn launch_service(
    plan: &Plan,
    member: usize,
    oracle: Arc<Mutex<Oracle>>,
    ports: &Ports,
    now: Now,
) -> Result<Box<dyn Agent>, String> {
    let mut config = node_config(plan, member, ports)?;
    let service = Box::new(HashChainService::new(member, oracle));
    let container =
        Container::launch(config.services.remove(0), config.client, service, ports, now);
    Ok(Box::new(container.map_err(|error| error.to_string())?))
}

/// Launches a node that reports nothing to the test.
pub(super) fn launch_outsider(
    plan: &Plan,
    member: usize,
    ports: &Ports,
    now: Now,
) -> Result<Box<dyn Agent>, String> {
    let services = vec![Box::new(EchoService::default()) as _];
    Ok(Box::new(launch_node(node_config(plan, member, ports)?, services, ports, now)?.together()))
}

/// Launches a node whose services accept the snapshots of any history.
pub(super) fn launch_stray(
    plan: &Plan,
    member: usize,
    ports: &Ports,
    now: Now,
) -> Result<Box<dyn Agent>, String> {
    let stray = |id| Box::new(StrayService::new(id == 0 && plan.has_state_hashes)) as _;
    let mut services: Vec<_> = (0..plan.services).map(stray).collect();
    services.extend(plan.has_shop.then(ShopService::stray));
    let config = node_config(plan, member, ports)?;
    Ok(Box::new(launch_node(config, services, ports, now)?.together()))
}

/// Launches the backup or standby of the plan on this host.
pub(super) fn launch_backup(
    plan: &Plan,
    host: HostId,
    oracle: Arc<Mutex<Oracle>>,
    ports: &Ports,
    now: Now,
) -> Result<Box<dyn Agent>, String> {
    let mut config = config_for(plan, 0, vec![Plan::address(host.0).to_string()], false)?;
    config.driver.encryption = plan.encryption("backup", ports.seed);
    // The backup is configured with the first machines, and has to learn of those that replace
    // them or are added.
    let endpoint = |it| format!("{}:{}", Plan::address(it), Port::Consensus.of(it));
    let count = if plan.resizes { plan.listed_member_count() } else { plan.members };
    let endpoints: Vec<_> = (0..count).map(endpoint).collect();
    let (endpoints, interval) = (endpoints.join(","), Nanos::from_secs(1));
    let service = Box::new(HashChainService::new(plan.members, Arc::clone(&oracle)));
    let mut services = vec![service as _];
    let is_standby = plan.backup == Some(BackupKind::Standby);
    services.extend(is_standby.then(|| ShopService::installed(plan.members, &oracle)).flatten());
    let report = Box::new(move |text: &str| lock(&oracle).log(format_args!("backup: {text}")));
    if is_standby {
        let source = (endpoints.as_str(), interval);
        let standby = node::standby::launch(config, source, services, report, ports, now);
        return Ok(Box::new(standby.map_err(|error| error.to_string())?));
    }
    let period = match plan.has_backup_period {
        true => cluster_backup::Keep::For(Nanos::from_secs(5)),
        false => cluster_backup::Keep::All,
    };
    let options = cluster_backup::Config {
        consensus_endpoints: endpoints,
        interval,
        cool_down: Nanos::from_millis(500),
        // Only the program moves a copy aside that a purge has overtaken.
        keep: (config.cluster.snapshots.keep == 0).then_some(period),
        ..node::backup::agent_options(&config).map_err(|error| error.to_string())?
    };
    let run = node::backup::Run::Continuous;
    let backup = node::backup::launch(config, options, run, report, ports, now);
    Ok(Box::new(backup.map_err(|error| error.to_string())?))
}

fn launch_node(
    config: Config,
    services: Vec<Box<dyn ClusteredService>>,
    ports: &Ports,
    now: Now,
) -> Result<NodeAgents, String> {
    let authenticator = config.cluster_access.authenticator();
    node::launch(config, services, authenticator, ports, now).map_err(|it| it.to_string())
}

/// A second process on the directories of a running member. It must be refused. Each variant names
/// the directories of the member that the second process tries to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecondProcess {
    /// All directories.
    Node,
    /// The directories of archive and consensus module. The process has a driver of its own.
    Archive,
    /// The directory of the consensus module. The process has a driver and an archive of its own.
    Module,
}

/// Directory of the second process's own driver, and of its own archive.
const SECOND_PROCESS_DIRECTORIES: [&str; 2] = ["/dev/shm/intruder", "/intruder"];

impl SecondProcess {
    pub(super) const ALL: [Self; 3] = [Self::Node, Self::Archive, Self::Module];

    /// Tries to start the second process. Returns why it was refused; `None` if it started.
    pub(super) fn attempt_start(
        self,
        plan: &Plan,
        member: usize,
        ports: &Ports,
        now: Now,
    ) -> Option<String> {
        let [driver_directory, archive_directory] = SECOND_PROCESS_DIRECTORIES;
        let mut config = node_config(plan, member, ports).ok()?;
        config.services.truncate(1);
        if self != Self::Node {
            config.set("aeron.dir", driver_directory).ok()?;
        }
        if self == Self::Module {
            config.set("aeron.archive.dir", archive_directory).ok()?;
        }
        launch_node(config, vec![Box::new(EchoService::default())], ports, now).err()
    }
}

/// Options of the drivers of clients: small buffers, a short term length, the receiver window of
/// the plan, and a short linger of closed publications.
pub(super) fn driver_config(plan: &Plan) -> driver::Config {
    let mut config = driver::Config::small(DRIVER_DIRECTORY);
    // A follower that takes ten snapshots a second needs more than 1,024 counters.
    config.buffers.counters_values_length = 512 << 10;
    config.terms.term_length = plan.term_length;
    config.terms.ipc_term_length = plan.term_length;
    config.terms.receiver_window = plan.receiver_window;
    config.timeouts.publication_linger = Nanos::from_millis(500);
    config
}

/// Configuration of a client of the host's driver.
pub(super) fn client_config() -> client::Config {
    client::Config {
        directory: PathBuf::from(DRIVER_DIRECTORY),
        resource_linger: Nanos::from_millis(500),
        ..client::Config::default()
    }
}

/// How long a follower waits for a heartbeat of the leader before it starts an election.
pub(super) fn leader_timeout() -> Nanos {
    cluster::config::Config::fast().timeouts.leader_heartbeat_timeout
}

fn node_config(plan: &Plan, member: usize, ports: &Ports) -> Result<Config, String> {
    let listed =
        Some(plan.listed_member_count()).filter(|&listed| member < listed || !plan.resizes);
    let hosts = (0..listed.unwrap_or(plan.members)).map(|it| plan.host_name(it)).collect();
    let mut config = config_for(plan, member, hosts, plan.machines.contains_key(&member))?;
    config.driver.encryption = plan.encryption(&format!("member-{member}"), ports.seed);
    Ok(config)
}

/// The options of a member on one of these hosts: those of the profile `safe`, with small buffers
/// and files, and with the settings of the plan. `replaces` is the flag `--replace`.
fn config_for(
    plan: &Plan,
    member: usize,
    hosts: Vec<String>,
    replaces: bool,
) -> Result<Config, String> {
    let members = Members::Hosts { hosts, base_port: BASE_PORT };
    let mut properties = vec![("aeron.archive.low.storage.space.threshold", "1m")];
    properties.extend(replaces.then_some(("coracle.cluster.replace", "true")));
    if plan.has_secret {
        let files = ["coracle.archive.secret.file", "coracle.cluster.secret.file"];
        properties.extend(files.map(|name| (name, "/secret")));
    }
    let settings = Settings {
        aeron_directory: Some(DRIVER_DIRECTORY.into()),
        term_length: Some(plan.term_length),
        services: vec![String::new(); plan.services + usize::from(plan.has_shop)],
        properties: properties.into_iter().map(|(name, text)| (name.into(), text.into())).collect(),
        ..Settings::new("/", i32::try_from(member).unwrap_or_default(), members)
    };
    let mut config = settings.config().map_err(|error| error.to_string())?;
    let secret_file = [plan.secret(), b"\n"].concat();
    config.read_secrets(&|_, _| Ok(secret_file.clone())).map_err(|error| error.to_string())?;
    let small = driver_config(plan);
    config.driver.buffers = small.buffers;
    config.driver.terms.receiver_window = small.terms.receiver_window;
    config.driver.timeouts.publication_linger = small.timeouts.publication_linger;
    config.client.resource_linger = client_config().resource_linger;
    config.services.iter_mut().for_each(|service| service.error_buffer_length = 64 << 10);
    let storage = &mut config.archive.storage;
    (storage.file_io_max_length, storage.catalog_capacity) = (64 << 10, 64 << 10);
    storage.segment_file_length = 2 * plan.log_term_length;
    (storage.file_sync_level, storage.catalog_file_sync_level) = (plan.sync, plan.sync);
    storage.record_checksum = plan.checksums.then_some(Checksum::Crc32c);
    storage.replay_checksum = storage.record_checksum;
    storage.wal = Some(plan.has_wal());
    let module = &mut config.cluster;
    module.member.error_buffer_length = 64 << 10;
    module.member.wal = plan.has_wal();
    module.member.joins_from_snapshot = plan.joins;
    module.channels.log_channel = plan.log_channel(member);
    module.limits.max_sessions = 64;
    module.channels.has_elastic_clients = true;
    module.snapshots = plan.snapshots.clone();
    if !plan.joins {
        // A member that a purge of a new typed cluster has passed could not come back.
        module.snapshots.default_keep = 0;
    }
    module.timeouts.session_timeout = Nanos::from_secs(5);
    for (property, text) in &plan.properties {
        config.set(property, text).map_err(|error| error.to_string())?;
    }
    Ok(config)
}

/// The error log of a member's consensus module, a line for each error.
pub(super) fn errors(ports: &Ports) -> String {
    let path = Path::new(CLUSTER_DIRECTORY).join(MARK_FILE_NAME);
    let Ok(mapping) = ports.files.map(&path) else { return String::new() };
    let buffer = AtomicBuffer::new(mapping.region().clone());
    let errors = buffer.slice(ERROR_LOG_OFFSET, buffer.length() - ERROR_LOG_OFFSET);
    read_errors(&errors).map(|error| error.text + "\n").collect()
}
