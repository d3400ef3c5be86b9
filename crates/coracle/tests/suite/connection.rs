//! `ClusterConnection` with real nodes, as a program uses it.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use archive_client::Secret;
use consensus::Toggle;
use coracle::cluster_control::ClusterControl;
use coracle::connection::{ConnectionStatus, DriverChoice, Received};
use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, DeduplicationLimits,
    Outbox, SnapshotWriter, Step,
};
use coracle::{ClusterConnection, ConnectOptions, ConnectionError, Driver, Node};
use node::{EchoService, Members, Settings};

const WAIT: Duration = Duration::from_secs(60);

/// Answers each numbered message with the count of executed messages, followed by the message.
/// Sends "news" after the answer to "subscribe". Closes the session instead of answering "close".
/// Its answer to "long" has 50,000 bytes more.
#[derive(Default)]
struct Counter {
    executed: u64,
    deduplication: Deduplication,
    /// How many bytes it has loaded from a snapshot.
    loaded: Arc<AtomicUsize>,
    accepts_batches: bool,
}

impl ClusteredService for Counter {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        self.loaded.fetch_add(message.len(), Ordering::Relaxed);
        match message.split_first().unwrap() {
            (b'e', executed) => self.executed = count_in(executed),
            (_, record) => self.deduplication.restore(record).unwrap(),
        }
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let session = session.unwrap();
        match self.deduplication.admit_in(cluster, message) {
            Admission::Execute { header, payload } => {
                self.executed += 1;
                let filler = vec![7; if payload == b"long" { 50_000 } else { 0 }];
                let answer = [&self.executed.to_le_bytes(), payload, &filler].concat();
                let answer = self.deduplication.answer(header, &answer);
                if payload == b"close" {
                    cluster.close_session(session);
                    return;
                }
                let _ = cluster.send(session, answer);
                if payload == b"subscribe" {
                    let _ = cluster.send(session, b"news");
                }
            }
            Admission::Reply(answer) => drop(cluster.send(session, answer)),
            Admission::Ignore => {}
        }
    }

    fn accepts_batches(&self) -> bool {
        self.accepts_batches
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.record(b'e', &self.executed.to_le_bytes());
        writer.section(b'd', |last| self.deduplication.records_after(last));
        writer.step()
    }
}

/// Sends each message back. Does not support numbered messages.
struct PlainEcho;

impl ClusteredService for PlainEcho {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let _ = cluster.send(session.unwrap(), message);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

/// The ports and the directory of a cluster of one member. Each test has its own `base_port`.
struct Fixture {
    directory: PathBuf,
    base_port: u16,
}

impl Fixture {
    fn new(start: u16) -> Self {
        let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
        let mut candidates = (start..32_000).step_by(10);
        let base_port = candidates.find(|base| (0..5).all(|next| is_free(base + next))).unwrap();
        let name = format!("coracle-connection-{}-{start}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(directory.join("clients")).unwrap();
        Self { directory, base_port }
    }

    fn launch(&self, service: impl ClusteredService + 'static) -> Node {
        self.launch_with_secret(service, "")
    }

    fn launch_with_secret(&self, service: impl ClusteredService + 'static, secret: &str) -> Node {
        self.launch_with(service, |config| config.cluster_access.secret = Secret::new(secret))
    }

    fn launch_with(
        &self,
        service: impl ClusteredService + 'static,
        adjust: impl FnOnce(&mut node::Config),
    ) -> Node {
        let members = Members::Hosts { hosts: vec!["127.0.0.1".into()], base_port: self.base_port };
        let mut settings = Settings::new(self.directory.join("node"), 0, members);
        settings.term_length = Some(64 << 10);
        settings.aeron_directory = Some(self.directory.join("aeron"));
        let mut config = settings.config().unwrap();
        adjust(&mut config);
        Node::launch(config, vec![Box::new(service)]).unwrap()
    }

    fn options(&self) -> ConnectOptions {
        let driver = DriverChoice::EmbeddedIn(self.directory.join("clients"));
        ConnectOptions::new().base_port(self.base_port).driver(driver).connect_timeout(WAIT)
    }

    fn embedded_drivers(&self) -> usize {
        std::fs::read_dir(self.directory.join("clients")).unwrap().count()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn connect(options: ConnectOptions) -> Result<ClusterConnection, ConnectionError> {
    ClusterConnection::connect_with("127.0.0.1", options)
}

fn answer(count: u64, message: &[u8]) -> Vec<u8> {
    [&count.to_le_bytes(), message].concat()
}

fn count_in(answer: &[u8]) -> u64 {
    u64::from_le_bytes(answer[..8].try_into().unwrap())
}

#[test]
fn answers_and_other_messages_arrive_and_no_file_is_left() {
    let fixture = Fixture::new(26_000);
    let _node = fixture.launch(Counter::default());
    let cluster = connect(fixture.options()).unwrap();
    assert_eq!(cluster.request(b""), Ok(answer(1, b"")));
    let number = cluster.send(b"subscribe").unwrap();
    let payload = answer(2, b"subscribe");
    assert_eq!(cluster.receive(WAIT), Ok(Some(Received::Answer { number, payload })));
    let news = cluster.receive(WAIT).unwrap();
    assert!(matches!(news, Some(Received::Message { payload, .. }) if payload == b"news"));
    assert_eq!(cluster.receive(Duration::ZERO), Ok(None));
    let too_long = ConnectionError::MessageTooLong { length: 8_121, max: 8_120 };
    assert_eq!(cluster.request(&[0; 8_121]), Err(too_long));
    assert_eq!(cluster.request(&[7; 8_000]), Ok(answer(3, &[7; 8_000])));
    assert_eq!(fixture.embedded_drivers(), 1);
    cluster.close().unwrap();
    assert_eq!(
        (cluster.send(b"late"), fixture.embedded_drivers()),
        (Err(ConnectionError::Closed), 0)
    );
}

#[test]
fn an_answer_that_is_too_long_is_an_error_for_its_caller_and_stops_no_snapshot() {
    let fixture = Fixture::new(26_180);
    let node = fixture.launch(Counter::default());
    let cluster = connect(fixture.options().window(1)).unwrap();
    let (length, max) = (50_012, 8_120);
    let number = cluster.send(b"long").unwrap();
    assert_eq!(cluster.receive(WAIT), Ok(Some(Received::AnswerTooLong { number, length, max })));
    assert_eq!(cluster.request(b"short"), Ok(answer(2, b"short")));
    assert_eq!(cluster.request(b"long"), Err(ConnectionError::AnswerTooLong { length, max }));

    // No later message has acknowledged this answer, so it is in the snapshot.
    let control = ClusterControl::open(node.directory(), 0).unwrap();
    control.ask(Toggle::Shutdown, os::clock::now()).unwrap();
    node.wait().unwrap();
    let loaded = Arc::new(AtomicUsize::new(0));
    let _node = fixture.launch(Counter { loaded: Arc::clone(&loaded), ..Counter::default() });
    assert_eq!(cluster.request(b"after"), Ok(answer(4, b"after")));
    assert!(loaded.load(Ordering::Relaxed) > length);
}

/// Makes this many requests as fast as the window allows, and checks their answers.
fn request_all(cluster: &ClusterConnection, numbers: std::ops::RangeInclusive<u64>) {
    let start = |number: u64| (number, cluster.start_request(&number.to_le_bytes()).unwrap());
    for (number, mut pending) in numbers.map(start).collect::<Vec<_>>() {
        assert_eq!(pending.wait(), Ok(answer(number, &number.to_le_bytes())));
    }
}

#[test]
fn the_default_window_works_with_a_service_that_stores_few_answers() {
    let fixture = Fixture::new(26_240);
    let deduplication = Deduplication::marked_only(DeduplicationLimits { window: 64, clients: 8 });
    let _node = fixture.launch(Counter { deduplication, ..Counter::default() });
    request_all(&connect(fixture.options()).unwrap(), 1..=5_000);
}

#[test]
fn batches_are_executed_in_order_and_again_when_the_log_is_replayed() {
    let fixture = Fixture::new(26_260);
    let service = || Counter { accepts_batches: true, ..Counter::default() };
    let node = fixture.launch(service());
    let cluster = connect(fixture.options()).unwrap();
    request_all(&cluster, 1..=5_000);
    drop(node);
    let _node = fixture.launch(service());
    request_all(&cluster, 5_001..=6_000);
}

#[test]
fn threads_that_are_often_alone_take_turns_with_the_connection_and_get_their_own_answers() {
    let fixture = Fixture::new(26_290);
    let _node = fixture.launch(EchoService::default());
    let cluster = connect(fixture.options()).unwrap();
    std::thread::scope(|scope| {
        for (thread, cluster) in (0..3_u8).zip(std::iter::repeat(&cluster)) {
            scope.spawn(move || {
                for round in 0..100_u8 {
                    let message = vec![thread, round];
                    let answer = match round % 4 {
                        0 => cluster.query(&message),
                        1 => cluster.start_request(&message).unwrap().wait(),
                        _ => cluster.request(&message),
                    };
                    assert_eq!(answer, Ok(message));
                    std::thread::sleep(Duration::from_micros(u64::from(round % 7) << (4 * thread)));
                }
            });
        }
    });
    cluster.close().unwrap();
    assert_eq!(fixture.embedded_drivers(), 0);
}

#[test]
fn closed_connections_leave_nothing_in_a_snapshot() {
    let fixture = Fixture::new(26_200);
    let snapshot_length = |connections: u64| {
        let node = fixture.launch(Counter::default());
        for _ in 0..connections {
            let cluster = connect(fixture.options()).unwrap();
            cluster.request(b"hello").unwrap();
            cluster.close().unwrap();
        }
        // This answer shows that the log has the farewells of the others.
        let last = connect(fixture.options()).unwrap();
        last.request(b"hello").unwrap();
        let control = ClusterControl::open(node.directory(), 0).unwrap();
        control.ask(Toggle::Shutdown, os::clock::now()).unwrap();
        node.wait().unwrap();
        let loaded = Arc::new(AtomicUsize::new(0));
        let _node = fixture.launch(Counter { loaded: Arc::clone(&loaded), ..Counter::default() });
        last.request(b"again").unwrap();
        last.close().unwrap();
        connect(fixture.options()).unwrap().close().unwrap();
        loaded.load(Ordering::Relaxed)
    };
    assert_eq!(snapshot_length(0), snapshot_length(20));
}

/// Takes its time for each message, and counts those that it has executed.
struct Slow(EchoService, Arc<AtomicUsize>);

impl ClusteredService for Slow {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        std::thread::sleep(Duration::from_millis(60));
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.on_session_message(cluster, session, message);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

#[test]
fn close_waits_until_the_service_has_the_farewell() {
    let (fixture, executed) = (Fixture::new(26_220), Arc::new(AtomicUsize::new(0)));
    let _node = fixture.launch(Slow(EchoService::default(), Arc::clone(&executed)));
    connect(fixture.options()).unwrap().close().unwrap();
    // The request for an epoch, the attachment and the farewell.
    assert!(executed.load(Ordering::Relaxed) >= 3);
}

#[test]
fn dropped_connections_free_their_sessions_at_once() {
    let fixture = Fixture::new(26_020);
    let _node = fixture.launch_with(Counter::default(), |it| it.cluster.limits.max_sessions = 10);
    // A refused connect request would use up a session id, so consecutive ids show that none was
    // refused.
    let session_ids = (0..12).map(|_| match connect(fixture.options()).unwrap().status() {
        ConnectionStatus::Connected { session_id, .. } => session_id,
        other => panic!("{other}"),
    });
    assert_eq!(session_ids.collect::<Vec<_>>(), (1..=12).collect::<Vec<_>>());
}

#[test]
fn a_request_survives_the_loss_of_its_session() {
    let fixture = Fixture::new(26_040);
    let _node = fixture.launch(Counter::default());
    let cluster = connect(fixture.options()).unwrap();
    assert_eq!(cluster.request(b"close"), Ok(answer(1, b"close")));
    assert_eq!(cluster.receive(WAIT), Ok(Some(Received::NewSession { session_id: 2 })));
    assert_eq!(cluster.request(b"next"), Ok(answer(2, b"next")));
}

#[test]
fn timeouts_tell_whether_a_message_will_be_executed_after_a_restart_of_the_cluster() {
    let fixture = Fixture::new(26_060);
    let node = fixture.launch(Counter::default());
    let cluster = connect(fixture.options().window(1).timeout(WAIT)).unwrap();
    node.close().unwrap();
    let impatient = cluster.with_timeout(Duration::from_millis(20));
    assert!(matches!(impatient.request(b"a"), Err(ConnectionError::AnswerTimeout { .. })));
    assert!(matches!(impatient.request(b"b"), Err(ConnectionError::SendTimeout { .. })));
    let _node = fixture.launch(Counter::default());
    assert_eq!(cluster.request(b"c"), Ok(answer(2, b"c")));
}

#[test]
fn a_connection_continues_after_its_external_driver_was_restarted() {
    let fixture = Fixture::new(26_080);
    let _node = fixture.launch(Counter::default());
    let directory = fixture.directory.join("external");
    let driver = Driver::launch(driver::Config::small(&directory)).unwrap();
    let options = fixture.options().driver(DriverChoice::External(directory.clone()));
    let cluster = connect(options.timeout(WAIT)).unwrap();
    assert_eq!(cluster.request(b"a"), Ok(answer(1, b"a")));
    driver.close().unwrap();
    let mut pending = cluster.start_request(b"b").unwrap();
    let _driver = Driver::launch(driver::Config::small(&directory)).unwrap();
    assert_eq!(pending.wait(), Ok(answer(2, b"b")));
}

#[test]
fn tokio_tasks_get_their_own_answers_while_others_are_cancelled() {
    let fixture = Fixture::new(26_100);
    let _node = fixture.launch(Counter::default());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
    let connecting = ClusterConnection::connect_async("127.0.0.1", fixture.options());
    let cluster = runtime.block_on(connecting).unwrap();
    let spawn = |index: u64| {
        let (cluster, message) = (cluster.clone(), index.to_le_bytes());
        let limit = if index % 2 == 1 { Duration::from_micros(index) } else { WAIT };
        runtime.spawn(async move {
            let answer = tokio::time::timeout(limit, cluster.request_async(&message)).await.ok()?;
            assert_eq!(answer.as_ref().unwrap()[8..], message);
            Some(count_in(&answer.unwrap()))
        })
    };
    let tasks: Vec<_> = (0..2_000).map(spawn).collect();
    let counts: Vec<_> = tasks.into_iter().map(|task| runtime.block_on(task).unwrap()).collect();
    assert!(counts.iter().step_by(2).all(Option::is_some) && counts.contains(&None));
    let distinct: std::collections::BTreeSet<_> = counts.iter().flatten().collect();
    assert_eq!(distinct.len(), counts.iter().flatten().count());
    assert!(count_in(&cluster.request(b"").unwrap()) <= 2_001);
    assert_eq!(cluster.receive(Duration::ZERO), Ok(None));
}

#[test]
fn a_service_without_numbers_is_named_and_can_be_used_without_them() {
    let fixture = Fixture::new(26_120);
    let _node = fixture.launch(PlainEcho);
    let error = connect(fixture.options()).unwrap_err();
    assert!(matches!(error, ConnectionError::ServiceNotNumbered { .. }), "{error}");
    let cluster = connect(fixture.options().numbered(false)).unwrap();
    assert_eq!(cluster.request(b"a"), Err(ConnectionError::RequestWithoutNumbers));
    cluster.send(b"b").unwrap();
    let echo = cluster.receive(WAIT).unwrap();
    assert!(matches!(echo, Some(Received::Message { payload, .. }) if payload == b"b"));
}

#[test]
fn only_the_right_secret_opens_a_session() {
    let fixture = Fixture::new(26_140);
    let _node = fixture.launch_with_secret(Counter::default(), "sesame");
    for options in [fixture.options(), fixture.options().secret("barley")] {
        assert!(matches!(connect(options), Err(ConnectionError::Rejected { .. })));
    }
    let file = fixture.directory.join("secret");
    let missing = connect(fixture.options().secret_file(&file)).unwrap_err();
    assert!(missing.to_string().starts_with("secret file "), "{missing}");
    std::fs::write(&file, "sesame\n").unwrap();
    assert_eq!(
        connect(fixture.options().secret_file(file)).unwrap().request(b""),
        Ok(answer(1, b""))
    );
}

#[test]
fn without_a_leader_the_error_names_the_endpoints_and_no_file_is_left() {
    let fixture = Fixture::new(26_160);
    let _silent_member = std::net::UdpSocket::bind(("127.0.0.1", fixture.base_port + 2)).unwrap();
    let error = connect(fixture.options().connect_timeout(Duration::from_millis(200))).unwrap_err();
    assert!(
        error.to_string().contains(&format!("0=127.0.0.1:{}", fixture.base_port + 2)),
        "{error}"
    );
    assert_eq!(fixture.embedded_drivers(), 0);
}

/// Sends each numbered message as a report to recipient 7, as many times as its first byte says.
/// Closes the sender's session after the message "\0close".
#[derive(Default)]
struct Reporter {
    deduplication: Deduplication,
    outbox: Outbox,
}

impl ClusteredService for Reporter {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let session = session.unwrap();
        if self.outbox.on_message(cluster, session, message) {
            return;
        }
        match self.deduplication.admit_numbered(cluster, message) {
            Admission::Execute { header, payload } => {
                (0..payload[0])
                    .for_each(|_| assert!(self.outbox.send(cluster, 7, payload).is_ok()));
                let _ = cluster.send(session, self.deduplication.answer(header, b""));
                if payload == b"\0close" {
                    cluster.close_session(session);
                }
            }
            Admission::Reply(answer) => drop(cluster.send(session, answer)),
            Admission::Ignore => {}
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

fn next_report(cluster: &ClusterConnection) -> Result<u64, ConnectionError> {
    loop {
        match cluster.receive(WAIT)? {
            Some(Received::Report { number, .. }) => return Ok(number),
            Some(Received::NewSession { .. } | Received::NewLeader { .. }) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn reports_arrive_once_despite_back_pressure_lost_sessions_and_new_processes() {
    let fixture = Fixture::new(28_700);
    let _node = fixture.launch(Reporter::default());
    let options = || fixture.options().term_length(64 << 10).recipient(7);
    let first = connect(options()).unwrap();
    // 200 reports of 200 bytes, four times: more than the client's stream and the window hold.
    (0..4).for_each(|_| assert!(first.request(&[200; 200]).is_ok()));
    (1..=100).for_each(|number| assert_eq!(next_report(&first), Ok(number)));
    first.request(b"\0close").unwrap();
    (101..=700).for_each(|number| assert_eq!(next_report(&first), Ok(number)));
    first.close().unwrap();
    let second = connect(options()).unwrap();
    assert_eq!(next_report(&second), Ok(701));
    let third = connect(options().reports_after(799)).unwrap();
    assert_eq!(next_report(&third), Ok(800));
    let error = std::iter::repeat_with(|| next_report(&second)).find_map(Result::err).unwrap();
    let text = "a client that connected later receives the reports of recipient 7";
    assert_eq!(error.to_string(), text);
}

#[test]
fn without_auto_acknowledgement_only_acknowledged_reports_are_gone() {
    let fixture = Fixture::new(28_710);
    let _node = fixture.launch(Reporter::default());
    let options = || fixture.options().recipient(7).auto_acknowledge(false);
    let first = connect(options()).unwrap();
    first.request(&[20; 20]).unwrap();
    (1..=10).for_each(|number| assert_eq!(next_report(&first), Ok(number)));
    assert!(matches!(first.acknowledge(11), Err(ConnectionError::InvalidArgument(_))));
    [6, 3].into_iter().for_each(|number| first.acknowledge(number).unwrap());
    first.close().unwrap();
    assert_eq!(first.acknowledge(7), Err(ConnectionError::Closed));
    assert_eq!(next_report(&connect(options()).unwrap()), Ok(7));
    assert_eq!(connect(options().reports_after(9)).unwrap().acknowledge(9), Ok(()));
}

#[test]
fn a_connection_without_numbers_learns_that_the_service_needs_them() {
    let fixture = Fixture::new(28_720);
    let _node = fixture.launch(Reporter::default());
    let cluster = connect(fixture.options().numbered(false)).unwrap();
    cluster.send(b"hello").unwrap();
    assert_eq!(cluster.receive(WAIT), Err(ConnectionError::ServiceNeedsNumbers));
}

#[test]
fn a_recipient_learns_that_the_service_has_no_outbox() {
    let fixture = Fixture::new(28_740);
    let _node = fixture.launch(EchoService::default());
    let result = connect(fixture.options().recipient(7)).and_then(|it| it.receive(WAIT));
    assert!(result.unwrap_err().to_string().starts_with("the service sends no reports"));
}
