//! A simulated host with a driver, a container with an echo service, and the scripted consensus
//! module.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use client::{Client, Pending, Publication, Subscription};
use cluster_client::{ClusterClient, EgressEvent, NoCredentials};
use cluster_service::cluster::GaugeId;
use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Container, Deduplication,
    DeduplicationLimits, SnapshotWriter, Step, TimerId,
};
use fixtures::simulated::{archive_config, client_config, connect, start_archive, start_driver};
use memory::buffer::AtomicBuffer;
use memory::error_log::{ErrorRecord, read_errors};
use runtime::{Halt, Nanos, Now};
use sim::{HostId, ProcessId, World};
use wire::cluster::Role;
use wire::cluster::mark::ERROR_LOG_OFFSET;
use wire::cluster::query::{answer_stream, query_stream};

use super::module::{Module, PendingResources};

const DIRECTORY: &str = "/dev/shm/driver";

/// Echoes each message, and counts messages and timers in gauges. Executes each message of an
/// `ExactlyOnce` client only once.
struct Echo {
    deduplication: Deduplication,
    /// The gauges that show `counts`; `None` until the service has started.
    gauges: Option<[GaugeId; 2]>,
    /// Number of messages, and number of timers that fired.
    counts: [i64; 2],
    /// Number of messages that were written to the present snapshot. Like many services, this one
    /// uses the number as a cursor, and is not notified when a snapshot begins. So after a failed
    /// snapshot the container must call it until it has written everything.
    written: usize,
    /// Number of messages that were read from the snapshot at the start.
    restored: usize,
    defect: Arc<Mutex<Defect>>,
}

/// A defect of the service in snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    None,
    /// Panics in the middle of a snapshot.
    Panic,
    /// Fails in the middle of a snapshot.
    Fail,
    /// Refuses the first message of the snapshot from which it starts, and panics if it gets a
    /// second one.
    Refuse,
}

/// Number of messages in a snapshot: two counts, then fillers.
const SNAPSHOT_MESSAGES: usize = 40;

/// The filler message at this index of a snapshot. It takes several fragments, and all fillers
/// together are longer than a term of the channel on which the snapshot is recorded.
fn filler(index: usize) -> Vec<u8> {
    vec![u8::try_from(index).unwrap(); 5_000 + index]
}

impl Echo {
    fn new(defect: Arc<Mutex<Defect>>) -> Self {
        let deduplication =
            Deduplication::with_unmarked(DeduplicationLimits { window: 64, clients: 16 });
        Self { deduplication, gauges: None, counts: [0; 2], written: 0, restored: 0, defect }
    }

    fn has_defect(&self, defect: Defect) -> bool {
        *self.defect.lock().unwrap() == defect
    }

    fn count(&mut self, cluster: &mut Cluster<'_>, index: usize) {
        self.counts[index] += 1;
        let gauges = self.gauges.as_ref().unwrap();
        cluster.set_gauge(gauges[index], self.counts[index]);
    }
}

impl ClusteredService for Echo {
    /// Reads the two counts, then the fillers, which must be complete and in order.
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if self.has_defect(Defect::Refuse) {
            assert_eq!(self.restored, 0, "a message came after the failure");
            cluster.fail("too old");
        }
        match message.len() {
            8 => {
                let count = i64::from_le_bytes(message.try_into().unwrap());
                self.counts[self.restored] = count;
            }
            _ if message == filler(self.restored) => {}
            _ => cluster.fail(format!("message {} is damaged", self.restored)),
        }
        self.restored += 1;
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.gauges =
            Some([cluster.add_gauge(1_000, "echoes"), cluster.add_gauge(1_001, "timers")]);
        for (gauge, count) in self.gauges.into_iter().flatten().zip(self.counts) {
            cluster.set_gauge(gauge, count);
        }
        if self.restored != 0 && self.restored != SNAPSHOT_MESSAGES {
            cluster.fail(format!("the snapshot had only {} messages", self.restored));
        }
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.count(cluster, 0);
        let session = session.unwrap();
        if message == b"timer" {
            cluster.schedule_timer(TimerId(7), 1_000);
        }
        match self.deduplication.admit(message) {
            Admission::Execute { header, payload } => {
                let answer = [b"echo ", payload].concat();
                let answer = self.deduplication.answer(header, &answer);
                let _ = cluster.send(session, answer);
            }
            Admission::Reply(answer) => drop(cluster.send(session, answer)),
            Admission::Ignore => drop(cluster.send_parts(session, &[b"echo ", message])),
        }
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        assert_eq!(timer, TimerId(7));
        self.count(cluster, 1);
    }

    /// Writes one message per call, so that a snapshot takes many calls.
    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        if self.written == SNAPSHOT_MESSAGES / 2 {
            assert!(!self.has_defect(Defect::Panic), "a panic in a snapshot");
            if self.has_defect(Defect::Fail) {
                cluster.fail("a failure in a snapshot");
            }
        }
        match self.counts.get(self.written) {
            Some(count) => writer.write(&count.to_le_bytes()),
            None => writer.write(&filler(self.written)),
        }
        self.written = (self.written + 1) % SNAPSHOT_MESSAGES;
        if self.written > 0 { Step::More } else { Step::Done }
    }
}

pub(crate) struct Fixture {
    world: World,
    host: HostId,
    container: ProcessId,
    /// The process of the module and of clients.
    client_process: ProcessId,
    /// The module's client of the driver.
    client: Client,
    pub(crate) module: Module,
    defect: Arc<Mutex<Defect>>,
}

impl Fixture {
    /// Starts a container, waits for the acknowledgement of its start, and lets it join a log as
    /// leader or follower.
    pub(crate) fn with_log(seed: u64, role: Role) -> Self {
        let mut fixture = Self::new(seed);
        assert!(fixture.until(|fixture| fixture.module.acks.len() == 1));
        assert!(fixture.module.acks[0].relevant_id >= 0);
        fixture.join(role);
        assert!(fixture.until(|fixture| fixture.module.acks.len() == 2));
        assert_eq!((fixture.module.acks[1].ack_id, fixture.module.acks[1].log_position), (1, 0));
        fixture
    }

    fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        start_driver(&mut world, host, driver::Config::small(DIRECTORY));
        let client_process = world.spawn(host, |_| Vec::new());
        let mut client = connect(&mut world, client_process, client_config(DIRECTORY));
        let resources = PendingResources::new(&client);
        for _ in 0..50 {
            step(&mut world, host, &mut client);
        }
        let module = resources.into_module(&client);
        let defect = Arc::new(Mutex::new(Defect::None));
        let container = start_container(&mut world, host, &defect);
        Self { world, host, container, client_process, client, module, defect }
    }

    pub(crate) fn now(&self) -> Now {
        self.world.now(self.host)
    }

    pub(crate) fn step(&mut self) {
        step(&mut self.world, self.host, &mut self.client);
        self.module.do_work();
    }

    /// Runs until the condition is true, at most 5 s; returns whether it is.
    pub(crate) fn until(&mut self, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        for _ in 0..5_000 {
            self.step();
            if condition(self) {
                return true;
            }
        }
        false
    }

    fn wait_for<T>(&mut self, mut pending: Pending<T>) -> T {
        let mut resource = None;
        assert!(self.until(|_| {
            resource = pending.poll().unwrap();
            resource.is_some()
        }));
        resource.unwrap()
    }

    /// The module's streams for queries and for their answers.
    pub(crate) fn open_query_streams(&mut self) -> (Publication, Subscription) {
        let id = self.module.stream_to_service().0;
        let queries = self.client.add_publication("aeron:ipc?term-length=64k", query_stream(id, 0));
        let answers = self.client.add_subscription("aeron:ipc", answer_stream(id));
        let (queries, answers) = (self.wait_for(queries), self.wait_for(answers));
        assert!(self.until(|_| queries.is_connected()));
        (queries, answers)
    }

    /// Starts an archive on the same driver.
    pub(crate) fn start_archive(&mut self) {
        let config = archive_config(self.world.address(self.host));
        let (aeron, allow) = (client_config(DIRECTORY), Box::new(archive::AllowAll));
        start_archive(&mut self.world, self.host, config, aeron, allow);
        for _ in 0..100 {
            self.step();
        }
    }

    /// Kills the container, and starts another one from the service's snapshot in this recording,
    /// which was taken at this log position.
    pub(crate) fn restart_container(&mut self, recording_id: i64, position: i64) {
        self.world.kill(self.container);
        self.module.end_log();
        let (commit, recovery) = self.module.add_recovery_counters(recording_id, position);
        let (commit, recovery) = (self.wait_for(commit), self.wait_for(recovery));
        self.module.set_recovery_counters(commit, recovery);
        self.container = start_container(&mut self.world, self.host, &self.defect);
    }

    /// Closes the module's stream to the service and opens another one, as a new module does.
    pub(crate) fn renew_stream_to_service(&mut self) {
        // While the old publication is open, the driver would give out the same stream again.
        let placeholder = self.wait_for(self.module.add_publication(wire::position::StreamId(999)));
        let stream = self.module.replace_publication(placeholder);
        let publication = self.wait_for(self.module.add_publication(stream));
        self.module.replace_publication(publication);
    }

    /// Lets the container do nothing more. Its subscriptions stay for the driver's timeout.
    pub(crate) fn freeze_container(&mut self) {
        self.world.pause(self.container, Nanos::from_secs(60));
    }

    /// Pauses the container for longer than the driver's client liveness timeout of 10 s, so that
    /// its client of the driver ends. Returns once the container has halted.
    pub(crate) fn pause_container(&mut self) {
        self.world.pause(self.container, Nanos::from_secs(11));
        for _ in 0..11_000 {
            self.step();
        }
        assert!(self.until(|fixture| !fixture.halts().is_empty()));
    }

    pub(crate) fn set_defect(&self, defect: Defect) {
        *self.defect.lock().unwrap() = defect;
    }

    /// Number of used bytes on the disk.
    pub(crate) fn used_disk_space(&mut self) -> u64 {
        self.world.disk_faults(self.host).used()
    }

    /// Sets the size of the disk in bytes.
    pub(crate) fn set_disk_length(&mut self, length: u64) {
        self.world.disk_faults(self.host).set_space(length);
    }

    /// Takes a snapshot. Returns its recording id, or -1 if it failed, and its log position.
    pub(crate) fn take_snapshot(&mut self) -> (i64, i64) {
        let position = self.module.request_snapshot();
        let before = self.module.acks.len();
        assert!(self.until(|fixture| fixture.module.acks.len() > before));
        let ack = self.module.acks[before];
        assert_eq!(ack.log_position, position);
        (ack.relevant_id, position)
    }

    /// Restarts the container from a snapshot; returns whether the service loaded all of it.
    pub(crate) fn starts_from(&mut self, (recording_id, position): (i64, i64)) -> bool {
        self.restart_container(recording_id, position);
        assert!(self.until(|fixture| fixture.module.acks.len() == 1));
        self.module.acks[0].relevant_id >= 0
    }

    /// Lets a restarted container read the log from `position` on, as in a replay, with a request
    /// for a snapshot as the first entry. Returns the same as [`Self::take_snapshot`].
    pub(crate) fn repeat_snapshot_request(&mut self, position: i64) -> (i64, i64) {
        self.module.leave_log(position);
        self.join(Role::Follower);
        assert!(self.until(|fixture| fixture.module.acks.len() == 2));
        self.take_snapshot()
    }

    /// Creates a log that begins where the last one ended, and asks the container to join it.
    pub(crate) fn join(&mut self, role: Role) {
        let pending = self.module.add_log();
        let log = self.wait_for(pending);
        self.module.request_join(log, role);
    }

    /// Creates a client and waits until it has a session.
    pub(crate) fn connect_client(&mut self) -> ClusterClient {
        let transport = connect(&mut self.world, self.client_process, client_config(DIRECTORY));
        let config = cluster_client::Config {
            ingress_channel: "aeron:ipc".to_string(),
            egress_channel: "aeron:ipc".to_string(),
            ..cluster_client::Config::default()
        };
        let credentials = Box::new(NoCredentials);
        let mut client = ClusterClient::connect(config, credentials, transport, self.now());
        assert!(self.until(|fixture| {
            let _ = client.do_work(fixture.now()).unwrap();
            client.is_connected()
        }));
        client
    }

    /// Waits for the next message of the service to this client.
    pub(crate) fn next_answer(&mut self, client: &mut ClusterClient) -> Vec<u8> {
        let mut answer = None;
        assert!(self.until(|fixture| {
            let _ = client.do_work(fixture.now()).unwrap();
            client.poll(10, fixture.now(), |event| {
                if let EgressEvent::Message { payload, .. } = event {
                    answer = Some(payload.to_vec());
                }
            });
            answer.is_some()
        }));
        answer.unwrap()
    }

    pub(crate) fn gauge(&self, label: &str) -> Option<i64> {
        let gauges = self.client.counters().records().filter(|record| record.label == label);
        // The driver keeps the gauge of a killed container for a while, so there may be two. The
        // newer one has the higher registration id.
        gauges.max_by_key(|record| record.registration_id).map(|record| record.value)
    }

    /// The errors in the container's mark file.
    pub(crate) fn errors(&self) -> Vec<ErrorRecord> {
        let files = self.world.ports(self.client_process).files;
        let mapping = files.map(Path::new("/cluster/cluster-mark-service-0.dat")).unwrap();
        let file = AtomicBuffer::new(Arc::clone(mapping.region()));
        let log = file.slice(ERROR_LOG_OFFSET, file.length() - ERROR_LOG_OFFSET);
        read_errors(&log).collect()
    }

    pub(crate) fn halts(&self) -> Vec<(String, Halt)> {
        self.world.halts(self.container)
    }
}

fn start_container(world: &mut World, host: HostId, defect: &Arc<Mutex<Defect>>) -> ProcessId {
    let now = world.now(host);
    world.spawn(host, |ports| {
        let config = cluster_service::Config {
            directory: PathBuf::from("/cluster"),
            archive_timeout: Nanos::from_millis(500),
            ..cluster_service::Config::default()
        };
        let service = Box::new(Echo::new(Arc::clone(defect)));
        let container =
            Container::launch(config, client_config(DIRECTORY), service, ports, now).unwrap();
        vec![Box::new(container)]
    })
}

fn step(world: &mut World, host: HostId, client: &mut Client) {
    let _ = client.do_work(world.now(host)).unwrap();
    world.wake(host);
    world.run_for(Nanos::from_millis(1));
}
