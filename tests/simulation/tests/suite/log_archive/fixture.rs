//! Simulated members. Each has a host with a driver, an archive, and the [`LogArchive`] of a
//! consensus module. There is no consensus core: the tests perform its actions, and read the inputs
//! that the core would get. In this test, "module" means the `LogArchive`.

use std::net::IpAddr;

use archive_client::{ArchiveClient, NoCredentials, Recording};
use client::{Client, Subscription};
use cluster::config::{APP_VERSION, Config, Settings};
use cluster::log_archive::{LogArchive, RequestToCore};
use cluster::module_state::{self, Provenance};
use cluster::snapshot_archive::{SnapshotLoad, SnapshotLoadError};
use consensus::{
    ArchiveAction, ArchiveInput, ClusterSessionId, Consensus, CorrelationId, Input,
    LeadershipTermId, MemberId, Outcome, RecordingId, SessionHeader, SnapshotItem, TimeUnit,
};
use fixtures::simulated::{
    archive_config, client_config, connect_in_new_process, start_archive, start_driver,
};
use runtime::{Nanos, Now};
use sim::{HostId, ProcessId, World};
use wire::position::{Position, StreamId};

const DIRECTORY: &str = "/dev/shm/driver";

/// A member.
pub(crate) struct Node {
    pub(crate) host: HostId,
    pub(crate) archive: ProcessId,
    pub(crate) client: Client,
    pub(crate) log: LogArchive,
    pub(crate) settings: Settings,
    pub(crate) config: Config,
    /// Inputs for the consensus core that the test has not taken yet. Recorded positions are in
    /// `recorded` instead.
    pub(crate) inputs: Vec<ArchiveInput>,
    /// Position up to which the log is recorded, as the module last reported it. `None` if there
    /// was no report since the last [`Fixture::leave`].
    pub(crate) recorded: Option<Position>,
}

pub(crate) struct Fixture {
    pub(crate) world: World,
    pub(crate) nodes: Vec<Node>,
}

impl Fixture {
    /// Starts `count` members, without a log.
    pub(crate) fn new(seed: u64, count: u8) -> Self {
        Self::with_host_names(seed, count, &[])
    }

    /// Like [`Fixture::new`], but for each member in `host_names_of`, the log endpoint has a host
    /// name that does not resolve to an address yet.
    pub(crate) fn with_host_names(seed: u64, count: u8, host_names_of: &[u8]) -> Self {
        let mut world = World::new(seed);
        let member = |id| member_entry(id, host_names_of.contains(&id));
        let members: Vec<String> = (0..count).map(member).collect();
        let members = members.join("|");
        let nodes = (0..count).map(|id| start_node(&mut world, id, &members)).collect();
        Self { world, nodes }
    }

    /// Lets the host name of a member resolve to its address.
    pub(crate) fn resolve_host_name(&mut self, id: u8) {
        self.world.set_name(&format!("member-{id}"), &[address(id)]);
    }

    pub(crate) fn now(&self, node: usize) -> Now {
        self.world.now(self.nodes[node].host)
    }

    /// Runs everything for one millisecond.
    pub(crate) fn step(&mut self) {
        self.poll();
        self.world.run_for(Nanos::from_millis(1));
    }

    /// Runs one pass of each module. The virtual time does not advance.
    pub(crate) fn poll(&mut self) {
        for node in &mut self.nodes {
            let now = self.world.now(node.host);
            let _ = node.client.do_work(now).unwrap();
            let (inputs, recorded) = (&mut node.inputs, &mut node.recorded);
            let _ = node.log.poll(now, |input| match input {
                Input::Archive(input) => inputs.push(input),
                Input::Recorded(position) => *recorded = Some(position),
                other => panic!("unexpected input {other:?}"),
            });
            self.world.wake(node.host);
        }
    }

    /// Runs one pass of each module, then pauses all modules, but not their clients of the driver.
    /// This takes `millis` milliseconds in all. The core of `node` must get no input from the pass.
    pub(crate) fn pause_modules(&mut self, node: usize, millis: usize) {
        for index in 0..millis {
            if index == 0 {
                self.step();
                continue;
            }
            for Node { host, client, .. } in &mut self.nodes {
                let _ = client.do_work(self.world.now(*host)).unwrap();
                self.world.wake(*host);
            }
            self.world.run_for(Nanos::from_millis(1));
        }
        assert!(self.nodes[node].inputs.is_empty());
    }

    /// Runs until the condition is true, at most 15 s; returns whether it is.
    pub(crate) fn until(&mut self, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        for _ in 0..15_000 {
            if condition(self) {
                return true;
            }
            self.step();
        }
        false
    }

    pub(crate) fn run_millis(&mut self, count: usize) {
        (0..count).for_each(|_| self.step());
    }

    /// Begins an action, which must not meet back pressure.
    pub(crate) fn perform(&mut self, node: usize, action: ArchiveAction) {
        let now = self.now(node);
        assert_eq!(self.nodes[node].log.perform(&action, now), Ok(Outcome::Done), "{action:?}");
    }

    /// Waits for the next input for a member's consensus core, and takes it. Panics if the input
    /// reports a failed action.
    pub(crate) fn next_input(&mut self, node: usize) -> ArchiveInput {
        let has_input = self.until(|fixture| !fixture.nodes[node].inputs.is_empty());
        let node = &mut self.nodes[node];
        let fault = node.log.next_fault();
        assert!(has_input, "no input: {fault:?}");
        assert!(node.inputs[0] != ArchiveInput::Failed, "the action failed: {fault:?}");
        node.inputs.remove(0)
    }

    /// Lets a member lead: creates the log's publication, which continues at `position`, and
    /// records it. Returns the session id of the publication.
    pub(crate) fn lead(&mut self, node: usize, position: Position) -> i32 {
        self.perform(node, ArchiveAction::CreatePublication { position });
        let ArchiveInput::PublicationReady { session_id } = self.next_input(node) else {
            panic!("no publication");
        };
        self.perform(node, ArchiveAction::RecordPublication);
        let input = self.next_input(node);
        let ArchiveInput::RecordingStarted { recording_id, position: began } = input else {
            panic!("{input:?} instead of a recording");
        };
        assert_eq!(began, position);
        assert_eq!(self.nodes[node].log.recording_id(), Some(recording_id));
        session_id
    }

    /// Lets a member follow member 0: joins the live log at `position`, and records it.
    pub(crate) fn follow(&mut self, node: usize, session_id: i32, position: Position) {
        let leader = MemberId(0);
        self.perform(node, ArchiveAction::OpenLog { leader, session_id, is_catchup: false });
        self.expect_join_and_record(node, session_id, position);
    }

    fn expect_join_and_record(&mut self, node: usize, session_id: i32, position: Position) {
        let joined = ArchiveInput::ImageJoined { session_id, position };
        assert_eq!(self.next_input(node), joined);
        self.perform(node, ArchiveAction::RecordImage);
        let input = self.next_input(node);
        let ArchiveInput::RecordingStarted { recording_id, position: began } = input else {
            panic!("{input:?} instead of a recording");
        };
        assert_eq!(began, position);
        assert_eq!(self.nodes[node].log.recording_id(), Some(recording_id));
    }

    /// Lets a member catch up: member 0 replays its log from the position `from`, and the member
    /// that catches up records the replay.
    pub(crate) fn catch_up(&mut self, node: usize, session_id: i32, from: Position) {
        let (leader, member) = (MemberId(0), self.nodes[node].settings.own.id);
        self.perform(node, ArchiveAction::OpenLog { leader, session_id, is_catchup: true });
        assert_eq!(self.next_input(node), ArchiveInput::CatchupReady);
        let endpoint = self.nodes[node].log.catchup_endpoint().unwrap().to_string();
        assert!(!endpoint.ends_with(":0"), "{endpoint} does not have the port that was chosen");
        self.perform(0, ArchiveAction::StartCatchup { member, from });
        let log = &mut self.nodes[0].log;
        assert_eq!(log.next_request_to_core(), Some(RequestToCore::CatchupEndpoint(member)));
        log.give_catchup_endpoint(member, &endpoint);
        self.expect_join_and_record(node, session_id, from);
    }

    /// Appends `count` messages of 1,000 bytes, and waits until they are recorded. Returns the
    /// position after the last one.
    pub(crate) fn append(&mut self, node: usize, count: usize) -> Position {
        let end = self.offer(node, count);
        assert!(
            self.until(|fixture| fixture.nodes[node].recorded == Some(end)),
            "{end:?} is not recorded"
        );
        end
    }

    /// Like [`Fixture::append`], but the followers in `readers` read each message before the next
    /// one is sent. Without readers, flow control stops a publication of many messages.
    pub(crate) fn append_while_read(
        &mut self,
        node: usize,
        count: usize,
        readers: &[usize],
    ) -> Position {
        let mut end = Position(0);
        for _ in 0..count {
            end = self.offer(node, 1);
            readers.iter().for_each(|&follower| self.read_to(follower, end));
        }
        assert!(
            self.until(|fixture| fixture.nodes[node].recorded == Some(end)),
            "{end:?} is not recorded"
        );
        end
    }

    /// Appends `count` messages of 1,000 bytes. Returns the position after the last one.
    pub(crate) fn offer(&mut self, node: usize, count: usize) -> Position {
        let mut end = Position(0);
        for index in 0..count {
            let message = vec![u8::try_from(index % 251).unwrap(); 1_000];
            let header = SessionHeader {
                leadership_term_id: LeadershipTermId(0),
                session: ClusterSessionId(1),
                timestamp: 0,
            };
            assert!(self.until(|fixture| {
                let publisher = fixture.nodes[node].log.publisher().unwrap();
                match publisher.append_message(header, &message).unwrap() {
                    Outcome::Appended(position) => end = position,
                    _ => return false,
                }
                true
            }));
        }
        end
    }

    /// Leaves the log: closes its streams, and stops its recording. Returns the position at which
    /// the recording ends. After that the core must get no further input.
    pub(crate) fn leave(&mut self, node: usize) -> Position {
        self.perform(node, ArchiveAction::LeaveLog);
        self.nodes[node].inputs.clear();
        let input = self.next_input(node);
        let ArchiveInput::LogLeft { recorded } = input else { panic!("{input:?}, not LogLeft") };
        self.nodes[node].recorded = None;
        self.run_millis(500);
        assert_eq!((self.nodes[node].recorded, &self.nodes[node].inputs[..]), (None, &[][..]));
        recorded
    }

    /// Lets the module read the log up to the position `end`.
    pub(crate) fn read_to(&mut self, node: usize, end: Position) {
        let is_read = self.until(|fixture| {
            let Some((image, _)) = fixture.nodes[node].log.reader() else { return false };
            image.bounded_poll(end, 100, |_| {});
            image.position() >= end
        });
        assert!(is_read, "the image ends before {end:?}");
    }

    /// Lets all further writes to the disk of a member fail.
    pub(crate) fn fail_disk(&mut self, node: usize) {
        self.world.disk_faults(self.nodes[node].host).fail_writes(u32::MAX);
    }

    pub(crate) fn kill_archive(&mut self, node: usize) {
        self.world.kill(self.nodes[node].archive);
    }

    /// Opens a session with the archive of a member, besides that of the module.
    pub(crate) fn open_archive_session(&mut self, node: usize) -> ArchiveClient {
        let Node { host, client, .. } = &mut self.nodes[node];
        connect_archive(&mut self.world, *host, client)
    }

    /// Number of recordings of the log in a member's archive. The log has the stream id 100.
    pub(crate) fn log_count(&mut self, node: usize) -> usize {
        let mut archive = self.open_archive_session(node);
        let request = archive.list_recordings_for_uri(0, 100, "", StreamId(100));
        let mut recordings = None;
        assert!(self.until(|fixture| {
            let _ = archive.poll(fixture.now(node)).unwrap();
            recordings = archive.take(request);
            recordings.is_some()
        }));
        recordings.unwrap().unwrap().len()
    }

    /// Kills and restarts the archive of a member, then does the same as
    /// [`Fixture::restart_module`].
    pub(crate) fn restart_archive(&mut self, node: usize) -> Option<Recording> {
        self.kill_archive(node);
        let id = u8::try_from(node).unwrap();
        let host = self.nodes[node].host;
        self.world.run_for(Nanos::from_millis(1));
        self.nodes[node].archive = start_small_archive(&mut self.world, host, address(id));
        self.restart_module(node)
    }

    /// Replaces the module of a member by a new one, which has a new session with the archive.
    /// Returns the recording of the log, from which the new module continues. Does nothing and
    /// returns `None` if the old module has no recording.
    pub(crate) fn restart_module(&mut self, node: usize) -> Option<Recording> {
        let mut archive = self.open_archive_session(node);
        let id = self.nodes[node].log.recording_id()?;
        let request = archive.list_recording(id.0);
        let mut recording = None;
        assert!(self.until(|fixture| {
            let _ = archive.poll(fixture.now(node)).unwrap();
            recording = archive.take(request);
            recording.is_some()
        }));
        let recording = recording.unwrap().unwrap();
        let Node { client, settings, config, log, .. } = &mut self.nodes[node];
        *log = LogArchive::new(archive, client, settings, config, recording.clone());
        recording
    }

    /// Subscribes to the log, as services do.
    pub(crate) fn join_services(&mut self, node: usize) -> Subscription {
        let Node { log, client, .. } = &self.nodes[node];
        let (channel, stream_id) = log.log_source().unwrap();
        let mut pending = client.add_subscription(&channel, StreamId(stream_id));
        let mut joined = None;
        assert!(self.until(|_| {
            joined = pending.poll().unwrap();
            joined.is_some()
        }));
        joined.unwrap()
    }

    /// Loads a snapshot into a new core, and then takes a snapshot of this core. Returns the
    /// messages of the new snapshot, so that the test can compare them with the recorded ones.
    pub(crate) fn load(
        &mut self,
        node: usize,
        recording_id: RecordingId,
        expected: Provenance,
    ) -> Result<Vec<Vec<u8>>, SnapshotLoadError> {
        let now = self.now(node);
        let Node { host, client, settings, config, .. } = &mut self.nodes[node];
        let mut archive = connect_archive(&mut self.world, *host, client);
        let mut core = new_core();
        let mut load = SnapshotLoad::begin(
            &mut archive,
            client,
            settings,
            config,
            recording_id,
            expected,
            now,
        );
        for _ in 0..15_000 {
            let now = self.now(node);
            if load.poll(&mut archive, now, |item| core.restore(item))? {
                return Ok(module_state::messages(&core, expected).unwrap());
            }
            self.step();
        }
        panic!("the snapshot was not loaded in time");
    }
}

/// The core of a cluster of one member, without any state.
fn new_core() -> Consensus {
    let config = consensus::Config::new(MemberId(0), vec![MemberId(0)]);
    Consensus::new(config, &consensus::Recovery::empty(), 1, Now::default())
}

/// The messages of a snapshot, and its position and term. Together the messages are longer than a
/// term of the channel on which they are recorded.
pub(crate) fn snapshot() -> (Vec<Vec<u8>>, Provenance) {
    let mut core = new_core();
    let module = SnapshotItem::Module {
        next_session_id: 300,
        next_service_session_id: 0,
        log_service_session_id: 0,
        pending_message_capacity: 0,
    };
    assert!(core.restore(module));
    for id in 1..300 {
        assert!(core.restore(SnapshotItem::Session {
            session: ClusterSessionId(id),
            correlation_id: CorrelationId(id + 7),
            opened_log_position: Position(32 * id),
            close_reason: None,
            response_stream_id: 102,
            response_channel: &format!(
                "aeron:udp?endpoint=10.0.0.9:{id}|alias={}",
                "x".repeat(400)
            ),
        }));
    }
    let provenance = Provenance {
        position: Position(64_000),
        term: LeadershipTermId(3),
        time_unit: TimeUnit::Millis,
        app_version: APP_VERSION,
    };
    (module_state::messages(&core, provenance).unwrap(), provenance)
}

fn address(id: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, id + 1])
}

/// The entry of a member in the list of members: its id, and its endpoints for ingress, consensus,
/// log, catch-up and archive.
fn member_entry(id: u8, has_host_name: bool) -> String {
    let host = address(id);
    let log = if has_host_name { format!("member-{id}") } else { host.to_string() };
    format!("{id},{host}:2000,{host}:3000,{log}:4000,{host}:0,{host}:8010")
}

fn start_node(world: &mut World, id: u8, members: &str) -> Node {
    let host = world.add_host(&format!("host-{id}"), &[address(id)]);
    start_driver(world, host, driver::Config::small(DIRECTORY));
    let (_, mut client) = connect_in_new_process(world, host, client_config(DIRECTORY));
    let archive = start_small_archive(world, host, address(id));
    let mut config = Config::fast();
    config.member.member_id = i32::from(id);
    config.member.members = members.to_string();
    config.channels.ingress_channel = "aeron:udp".to_string();
    config.channels.log_channel = "aeron:udp?term-length=64k".to_string();
    config.channels.replication_channel = format!("aeron:udp?endpoint={}:0", address(id));
    let settings = config.check().unwrap();
    let session = connect_archive(world, host, &mut client);
    let log = LogArchive::new(session, &client, &settings, &config, None);
    let (inputs, recorded) = (Vec::new(), None);
    Node { host, archive, client, log, settings, config, inputs, recorded }
}

fn connect_archive(world: &mut World, host: HostId, client: &mut Client) -> ArchiveClient {
    let config = archive_client::Config::default();
    let credentials = Box::new(NoCredentials);
    let mut connecting =
        ArchiveClient::connect(config, credentials, client, world.now(host)).unwrap();
    for _ in 0..2_000 {
        let _ = client.do_work(world.now(host)).unwrap();
        if let Some(archive) = connecting.poll(world.now(host)).unwrap() {
            return archive;
        }
        world.wake(host);
        world.run_for(Nanos::from_millis(1));
    }
    panic!("no archive");
}

fn start_small_archive(world: &mut World, host: HostId, address: IpAddr) -> ProcessId {
    let (config, allow) = (archive_config(address), Box::new(archive::AllowAll));
    start_archive(world, host, config, client_config(DIRECTORY), allow)
}
