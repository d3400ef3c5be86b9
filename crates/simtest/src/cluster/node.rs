//! A member of the cluster: driver, archive, consensus module and services in one process.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use archive::checksum::Checksum;
use cluster::ConsensusModule;
use cluster::authentication::AcceptAll;
use cluster_service::{ClusteredService, Container};
use consensus::{Counters, ElectionState, ModuleState, Rules};
use memory::buffer::AtomicBuffer;
use memory::error_log::read_errors;
use runtime::active_clock::{ActiveClock, ActiveClockAgent};
use runtime::agent::Together;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use wire::cluster::mark::{ERROR_LOG_OFFSET, MARK_FILE_NAME};

use super::joins::JoinCounter;
use super::oracle::Oracle;
use super::plan::Plan;
use super::second_service::SecondService;
use super::service::HashChainService;
use crate::lock;

/// Directory of every driver on its host.
pub(super) const DRIVER_DIRECTORY: &str = "/dev/shm/driver";
/// Directory of every archive.
pub(super) const ARCHIVE_DIRECTORY: &str = "/archive";
/// Directory of the consensus module and the services.
pub(super) const CLUSTER_DIRECTORY: &str = "/cluster";
/// Term buffer length of the log and of all other streams, in bytes.
pub(super) const TERM_LENGTH: i32 = 64 << 10;
/// Length of a segment file, in bytes.
pub(super) const SEGMENT_LENGTH: i32 = 128 << 10;

/// State of a member's consensus core (crate `consensus`) after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CoreView {
    pub(super) is_leading: bool,
    /// Whether the member has read its log and its snapshot, and its services have started.
    pub(super) is_recovered: bool,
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
    pub(super) counters: Counters,
}

impl Default for CoreView {
    /// The state while the consensus module has no core yet.
    fn default() -> Self {
        Self {
            is_leading: false,
            is_recovered: false,
            election: ElectionState::Init,
            term: -1,
            commit: 0,
            append: 0,
            has_lost_entries: false,
            counters: Counters::default(),
        }
    }
}

impl CoreView {
    /// Whether no election is under way: the member leads, follows, or has halted.
    pub(super) fn is_election_closed(&self) -> bool {
        self.election == ElectionState::Closed
    }
}

/// The consensus module. After each of its passes the state of its core is copied for the test.
struct ObservedModule {
    module: ConsensusModule,
    view: Arc<Mutex<CoreView>>,
    member: usize,
    oracle: Arc<Mutex<Oracle>>,
    joins: JoinCounter,
}

impl Agent for ObservedModule {
    fn name(&self) -> &str {
        self.module.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.module.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.module.do_work(now);
        self.joins.observe(&self.module, self.member, &self.oracle);
        if let Some(core) = self.module.core() {
            if core.transfer_count() > 0 {
                lock(&self.oracle).observe_transfers(self.member, core);
            }
            *lock(&self.view) = CoreView {
                is_leading: core.is_leading(),
                is_recovered: core.module_state() != ModuleState::Init,
                election: core.election_state(),
                term: core.leadership_term_id().0,
                commit: core.commit_position().0,
                append: core.append_position().0,
                has_lost_entries: core.loss().is_some(),
                counters: core.counters(),
            };
        }
        work
    }

    fn on_close(&mut self, now: Now) {
        self.module.on_close(now);
    }
}

/// Launches a member and returns its agents, in the order of [`MemberAgent`](super::MemberAgent).
/// They run in one process.
///
/// The consensus module copies its state into `view` after each pass. The services report to
/// `oracle`. An injected bug switches off one of the `rules`.
///
/// # Errors
/// Which part of the member refused to start, and why.
pub(super) fn launch(
    plan: &Plan,
    member: usize,
    rules: Rules,
    (view, oracle): (Arc<Mutex<CoreView>>, Arc<Mutex<Oracle>>),
    ports: &Ports,
    now: Now,
) -> Result<Vec<Box<dyn Agent>>, String> {
    let driver = driver::launch(driver_config(plan), ports, now);
    let driver = driver.map_err(|error| format!("driver: {error}"))?;
    let allow = Box::new(archive::AllowAll);
    let archive = archive::launch(archive_config(plan, member), client_config(), allow, ports, now);
    let archive = archive.map_err(|error| format!("archive: {error}"))?;
    let mut config = module_config(plan, member);
    config.rules = rules;
    let archive_client = archive_client::Config {
        control_channel: "aeron:ipc".to_string(),
        response_channel: "aeron:ipc".to_string(),
        ..archive_client::Config::default()
    };
    let module =
        cluster::launch(config, client_config(), archive_client, Box::new(AcceptAll), ports, now);
    let module = module.map_err(|error| format!("module: {error}"))?;
    lock(&oracle).transfers.on_started(member, module.close_handle());
    let mut agents: Vec<Box<dyn Agent>> = vec![
        Box::new(driver.together()),
        Box::new(archive),
        Box::new(ObservedModule {
            module,
            view,
            member,
            oracle: Arc::clone(&oracle),
            joins: JoinCounter::default(),
        }),
    ];
    for id in 0..plan.services {
        let service: Box<dyn ClusteredService> = match id {
            0 => Box::new(HashChainService::new(member, Arc::clone(&oracle))),
            _ => Box::new(SecondService::new(member, Arc::clone(&oracle))),
        };
        let container = Container::launch(service_config(id), client_config(), service, ports, now);
        agents.push(Box::new(container.map_err(|error| format!("container {id}: {error}"))?));
    }
    // All agents share this clock, as the threads of a real node do. During a pause of the whole
    // process the clock advances by at most a quarter of the leader heartbeat timeout. So the pause
    // alone does not make a follower leave its leader.
    let clock = Arc::new(ActiveClock::new(Nanos(leader_timeout().0 / 4), now));
    let with_clock =
        |agent| -> Box<dyn Agent> { Box::new(ActiveClockAgent::new(agent, Arc::clone(&clock))) };
    Ok(agents.into_iter().map(with_clock).collect())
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
        let mut driver_config = driver_config(plan);
        let mut client_config = client_config();
        let mut archive_config = archive_config(plan, member);
        if self != Self::Node {
            driver_config.directory.path = PathBuf::from(driver_directory);
            client_config.directory = PathBuf::from(driver_directory);
        }
        if self == Self::Module {
            archive_config.storage.directory = PathBuf::from(archive_directory);
        }
        let driver = match driver::launch(driver_config, ports, now) {
            Ok(driver) => driver,
            Err(error) => return Some(error.to_string()),
        };
        let allow = Box::new(archive::AllowAll);
        let archive = archive::launch(archive_config, client_config.clone(), allow, ports, now);
        let archive = match archive {
            Ok(archive) => archive,
            Err(error) => return Some(error.to_string()),
        };
        let config = module_config(plan, member);
        let archive_client = archive_client::Config::default();
        let module =
            cluster::launch(config, client_config, archive_client, Box::new(AcceptAll), ports, now);
        drop((driver, archive));
        module.err().map(|error| error.to_string())
    }
}

/// Combines the agents of a member into one agent, which steps them in order, as on one thread.
pub(super) fn combine_agents(agents: Vec<Box<dyn Agent>>) -> Vec<Box<dyn Agent>> {
    vec![Box::new(Together::new("node", agents))]
}

/// Options of every driver: small buffers, a short term length, the receiver window of the plan,
/// and a short linger of closed publications.
pub(super) fn driver_config(plan: &Plan) -> driver::Config {
    let mut config = driver::Config::small(DRIVER_DIRECTORY);
    config.buffers.counters_values_length = 128 << 10;
    config.terms.term_length = TERM_LENGTH;
    config.terms.ipc_term_length = TERM_LENGTH;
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

fn archive_config(plan: &Plan, member: usize) -> archive::Config {
    let mut config = archive::Config::default();
    config.storage.directory = PathBuf::from(ARCHIVE_DIRECTORY);
    config.storage.segment_file_length = SEGMENT_LENGTH;
    config.storage.file_io_max_length = 64 << 10;
    config.storage.catalog_capacity = 64 << 10;
    config.storage.low_storage_space_threshold = 1 << 20;
    config.storage.file_sync_level = plan.sync;
    config.storage.catalog_file_sync_level = plan.sync;
    if plan.checksums {
        config.storage.record_checksum = Some(Checksum::Crc32c);
        config.storage.replay_checksum = Some(Checksum::Crc32c);
        // `guards` is the former name of the option `wal`.
        config.storage.guards = plan.has_wal();
    }
    config.control.channel = format!("aeron:udp?endpoint={}", plan.endpoint(member, 4));
    let address = Plan::address(member);
    config.control.replication_channel = format!("aeron:udp?endpoint={address}:0");
    config
}

/// How long a follower waits for a heartbeat of the leader before it starts an election.
pub(super) fn leader_timeout() -> Nanos {
    cluster::config::Config::fast().timeouts.leader_heartbeat_timeout
}

fn module_config(plan: &Plan, member: usize) -> cluster::config::Config {
    let mut config = cluster::config::Config::fast();
    config.member.member_id = i32::try_from(member).unwrap_or_default();
    config.member.members = plan.members_text();
    config.member.directory = PathBuf::from(CLUSTER_DIRECTORY);
    config.member.guards = plan.has_wal();
    config.member.joins_from_snapshot = plan.joins;
    config.joins_without_older_terms = plan.joins_without_older_terms;
    config.channels.ingress_channel = "aeron:udp".to_string();
    config.channels.log_channel = plan.log_channel(member).to_string();
    config.member.service_count = i32::try_from(plan.services).unwrap_or(1);
    let address = Plan::address(member);
    config.channels.replication_channel = format!("aeron:udp?endpoint={address}:0");
    config.limits.max_sessions = 64;
    config.snapshots = plan.snapshots.clone();
    config.timeouts.session_timeout = Nanos::from_secs(5);
    config
}

/// The error log of a member's consensus module, a line for each error.
pub(super) fn errors(ports: &Ports) -> String {
    let path = Path::new(CLUSTER_DIRECTORY).join(MARK_FILE_NAME);
    let Ok(mapping) = ports.files.map(&path) else { return String::new() };
    let buffer = AtomicBuffer::new(mapping.region().clone());
    let errors = buffer.slice(ERROR_LOG_OFFSET, buffer.length() - ERROR_LOG_OFFSET);
    read_errors(&errors).map(|error| error.text + "\n").collect()
}

fn service_config(id: usize) -> cluster_service::Config {
    cluster_service::Config {
        service_id: i32::try_from(id).unwrap_or_default(),
        directory: PathBuf::from(CLUSTER_DIRECTORY),
        error_buffer_length: 64 << 10,
        ..cluster_service::Config::default()
    }
}
