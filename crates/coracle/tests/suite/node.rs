//! A whole node on threads, as a program uses it.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};

use cluster::authentication::AcceptAll;
use cluster::counters::Gauge;
use consensus::Toggle;
use coracle::cluster_control::ClusterControl;
use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{ClusterSession, Node, NodeStartError, ServiceContainer, Wait};
use node::{EchoService, Members, Relief, Settings, Threads};
use runtime::invoker::Invoker;
use runtime::{Halt, Nanos, Now};
use tracing::span;
use wire::position::StreamId;
use wire::time::EpochNanos;

fn settings(directory: &Path, threads: Threads, base_port: u16) -> Settings {
    let members = Members::Hosts { hosts: vec!["127.0.0.1".to_string()], base_port };
    let term_length = Some(64 << 10);
    Settings { threads, term_length, ..Settings::new(directory, 0, members) }
}

fn launch(settings: &Settings) -> Result<Node, NodeStartError> {
    Node::launch(settings.config().unwrap(), vec![Box::new(EchoService::default())])
}

fn directory(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("coracle-node-{}-{name}", std::process::id()))
}

/// Finds five consecutive free ports from `start` on, and returns the first. The node uses the
/// other four. Ports from 32,000 on are not tried, because Linux gives most of them to sockets that
/// ask for any free port.
fn free_ports(start: u16) -> u16 {
    let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
    (start..32_000).step_by(10).find(|base| (0..5).all(|offset| is_free(base + offset))).unwrap()
}

/// Opens the [`ClusterControl`] of the node, and waits until the node is leader: only a leader in
/// service sets its control toggle to neutral.
fn control_of(node: &Node) -> ClusterControl {
    let control = ClusterControl::open(node.directory(), 0).unwrap();
    for _ in 0..3_000 {
        if control.value(Gauge::ControlToggle) == Some(Toggle::Neutral as i64) {
            return control;
        }
        assert!(node.is_running());
        os::thread::sleep(Nanos::from_millis(10));
    }
    panic!("the node does not become leader");
}

/// Opens a session with the cluster, through the driver of the node.
fn connect(node: &Node, base_port: u16) -> ClusterSession {
    let config = cluster_client::Config {
        ingress_endpoints: format!("0=127.0.0.1:{}", base_port + 2),
        egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
        ..cluster_client::Config::default()
    };
    let directory = node.directory().to_path_buf();
    let aeron = client::Config { directory, ..client::Config::default() };
    ClusterSession::connect(config, aeron).unwrap()
}

#[test]
fn a_node_ends_when_its_cluster_is_shut_down_and_starts_again() {
    for (threads, start) in [(Threads::Shared, 30_000), (Threads::Dedicated, 30_500)] {
        let base_port = free_ports(start);
        let directory = directory(&format!("{threads:?}"));
        let settings = settings(&directory, threads, base_port);
        let node = launch(&settings).unwrap();
        assert!(launch(&settings).is_err(), "the directory is in use");
        control_of(&node).ask(Toggle::Shutdown, os::clock::now()).unwrap();
        node.wait().unwrap();
        let node = launch(&settings).unwrap();
        let control = control_of(&node);
        // The first term was 0, and the restart has begun the next one.
        assert_eq!(control.value(Gauge::LeadershipTermId), Some(1));
        node.close().unwrap();
        assert!(!control.is_alive(os::clock::now()));
        std::fs::remove_dir_all(&directory).unwrap();
    }
}

#[test]
fn a_node_shares_only_the_files_of_its_driver_and_only_on_request() {
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    for option in ["", "true"] {
        let directory = directory(&format!("umask-{option}"));
        let mut config =
            settings(&directory, Threads::Shared, free_ports(27_000)).config().unwrap();
        config.driver.set("coracle.dir.follows.umask", option).unwrap();
        let node = Node::launch(config, vec![Box::new(EchoService::default())]).unwrap();
        let by_umask = directory.join("by-umask");
        std::fs::write(&by_umask, "").unwrap();
        let expected = if option == "true" { mode(&by_umask) } else { 0o600 };
        assert_eq!(mode(&node.directory().join("cnc.dat")), expected);
        for private in ["archive/archive.catalog", "cluster/cluster-mark.dat"] {
            assert_eq!(mode(&directory.join(private)), 0o600, "{private}");
        }
        node.close().unwrap();
        std::fs::remove_dir_all(&directory).unwrap();
    }
}

#[test]
fn a_node_does_not_count_its_own_parts_as_clients() {
    let directory = directory("clients");
    let config = settings(&directory, Threads::Shared, free_ports(28_000)).config().unwrap();
    let aeron = client::Config {
        directory: config.driver.directory.path.clone(),
        ..client::Config::default()
    };
    let (ports, now) = (os::ports(None).unwrap(), os::clock::now());
    let services: Vec<Box<dyn ClusteredService>> = vec![Box::new(EchoService::default())];
    let agents = node::launch(config, services, Box::new(AcceptAll), &ports, now).unwrap();
    let mut node = Invoker::new(Box::new(agents.together()));
    let mut step_until = |condition: &dyn Fn(&Invoker) -> bool| {
        let end = os::clock::now().mono + Nanos::from_secs(30);
        while !condition(&node) {
            let _ = node.step(os::clock::now());
            assert_eq!(node.halted(), None);
            assert!(os::clock::now().mono < end, "{:?} clients", node.clients());
        }
        node.clients()
    };
    let control = ClusterControl::open(&aeron.directory, 0).unwrap();
    let neutral = Some(Toggle::Neutral as i64);
    let leads = |_: &Invoker| control.value(Gauge::ControlToggle) == neutral;
    assert_eq!(step_until(&leads), Some(0), "the parts of the node must not count as clients");
    let (close_sender, close_receiver) = mpsc::channel::<()>();
    let other = std::thread::spawn(move || {
        let client = coracle::Client::connect(aeron).unwrap();
        let publication = client.add_publication("aeron:ipc", StreamId(1)).wait().unwrap();
        let _ = close_receiver.recv();
        drop(publication);
    });
    step_until(&|node| node.clients() == Some(1));
    drop(close_sender);
    step_until(&|node| node.clients() == Some(0));
    other.join().unwrap();
    node.close(os::clock::now());
    std::fs::remove_dir_all(&directory).unwrap();
}

/// The clock of the operating system, ahead by a number of nanoseconds that the test increases.
#[derive(Clone, Default)]
struct ShiftedClock(Arc<AtomicI64>);

impl ShiftedClock {
    fn now(&self) -> Now {
        let (now, ahead) = (os::clock::now(), self.0.load(Ordering::Relaxed));
        Now { mono: Nanos(now.mono.0 + ahead), epoch: EpochNanos(now.epoch.0 + ahead) }
    }
}

/// Writes its snapshot in one call, during which 20 s pass on the clock. In that time the service
/// steps the other parts of the node, as the relief thread of a [`Node`] does.
struct SlowSnapshot {
    clock: ShiftedClock,
    relief: Arc<OnceLock<Relief>>,
}

impl ClusteredService for SlowSnapshot {
    fn on_snapshot(&mut self, _cluster: &mut Cluster<'_>, _message: &[u8]) {}

    fn on_session_message(
        &mut self,
        _cluster: &mut Cluster<'_>,
        _session: Option<ClusterSessionId>,
        _message: &[u8],
    ) {
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        let relief = self.relief.get().unwrap();
        let passes = relief.passes().unwrap();
        for _ in 0..200 {
            self.clock.0.fetch_add(Nanos::from_millis(100).0, Ordering::Relaxed);
            let _ = relief.step(passes, self.clock.now()).unwrap();
        }
        writer.write(b"state");
        Step::Done
    }
}

#[test]
fn a_snapshot_that_takes_longer_than_the_client_liveness_timeout_is_completed() {
    let directory = directory("slow-snapshot");
    let config = settings(&directory, Threads::Shared, free_ports(27_500)).config().unwrap();
    let driver_directory = config.driver.directory.path.clone();
    let (clock, relief) = (ShiftedClock::default(), Arc::new(OnceLock::new()));
    let service = SlowSnapshot { clock: clock.clone(), relief: Arc::clone(&relief) };
    let services: Vec<Box<dyn ClusteredService>> = vec![Box::new(service)];
    let ports = os::ports(None).unwrap();
    let agents = node::launch(config, services, Box::new(AcceptAll), &ports, clock.now()).unwrap();
    let node = agents.together();
    assert!(relief.set(node.reliefs().remove(0)).is_ok());
    let mut node = Invoker::new(Box::new(node));
    let control = ClusterControl::open(&driver_directory, 0).unwrap();
    let mut step_until = |gauge: Gauge, value: i64| {
        let end = os::clock::now().mono + Nanos::from_secs(30);
        while control.value(gauge) != Some(value) {
            let _ = node.step(clock.now());
            assert_eq!(node.halted(), None);
            assert!(os::clock::now().mono < end, "{:?}", control.value(gauge));
        }
    };
    step_until(Gauge::ControlToggle, Toggle::Neutral as i64);
    control.ask(Toggle::Snapshot, clock.now()).unwrap();
    step_until(Gauge::SnapshotCount, 1);
    node.close(clock.now());
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn a_service_beside_the_node_restarts_while_the_node_runs() {
    let base_port = free_ports(28_500);
    let directory = directory("beside");
    let settings = settings(&directory, Threads::Shared, base_port);
    let without_services = Settings { services: Vec::new(), ..settings.clone() };
    let node = Node::launch(without_services.config().unwrap(), Vec::new()).unwrap();
    let config = settings.config().unwrap();
    for term in 0..2 {
        let (service, aeron) = (config.services[0].clone(), config.client.clone());
        let service = ServiceContainer::launch(service, aeron, Box::new(EchoService::default()));
        let service = service.unwrap();
        // The end of the first service has ended the first term.
        let control = ClusterControl::open(node.directory(), 0).unwrap();
        for _ in 0..3_000 {
            if control.value(Gauge::LeadershipTermId) == Some(term) {
                break;
            }
            os::thread::sleep(Nanos::from_millis(10));
        }
        assert_eq!(control_of(&node).value(Gauge::LeadershipTermId), Some(term));
        let mut session = connect(&node, base_port);
        session.send(b"hello").unwrap();
        let answer = session.receive(Nanos::from_secs(5)).unwrap();
        assert_eq!(answer.as_deref(), Some(&b"hello"[..]));
        session.close();
        service.close().unwrap();
    }
    node.close().unwrap();
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn a_part_that_fails_ends_the_node_and_is_named() {
    let directory = directory("failing");
    let mut settings = settings(&directory, Threads::Dedicated, free_ports(31_000));
    let channel = "aeron:udp?endpoint=no.such.host.invalid:9";
    settings.properties.push(("aeron.archive.control.channel".to_string(), channel.to_string()));
    settings.properties.push(("coracle.encryption.mode".to_string(), "off".to_string()));
    let node = launch(&settings).unwrap();
    let Err(Halt::Failed(cause)) = node.wait() else { panic!("the node must fail") };
    assert!(cause.starts_with("archive: "), "{cause}");
    std::fs::remove_dir_all(&directory).unwrap();
}

/// Reports each message to the test, and blocks until the test permits the answer.
struct BusyService {
    busy_sender: mpsc::Sender<()>,
    permit_receiver: Mutex<mpsc::Receiver<()>>,
}

impl ClusteredService for BusyService {
    fn on_snapshot(&mut self, _cluster: &mut Cluster<'_>, _message: &[u8]) {}

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.busy_sender.send(()).unwrap();
        self.permit_receiver.lock().unwrap().recv().unwrap();
        cluster.send(session.unwrap(), message).unwrap();
    }
}

#[test]
fn a_node_accepts_sessions_while_its_service_is_busy() {
    for (threads, start) in [(Threads::Shared, 29_000), (Threads::Dedicated, 29_500)] {
        let base_port = free_ports(start);
        let directory = directory(&format!("busy-{threads:?}"));
        let (busy_sender, busy_receiver) = mpsc::channel();
        let (permit_sender, permit_receiver) = mpsc::channel();
        let service = BusyService { busy_sender, permit_receiver: Mutex::new(permit_receiver) };
        let config = settings(&directory, threads, base_port).config().unwrap();
        let node = Node::launch(config, vec![Box::new(service)]).unwrap();
        let _control = control_of(&node);
        let mut session = connect(&node, base_port);
        session.send(b"long").unwrap();
        busy_receiver.recv().unwrap();
        // The service blocks the thread that steps the consensus module, and with `Shared` also the
        // driver. Another thread of the node now steps them, so a second client can connect.
        connect(&node, base_port).close();
        permit_sender.send(()).unwrap();
        let answer = session.receive(Nanos::from_secs(5)).unwrap();
        assert_eq!(answer.as_deref(), Some(&b"long"[..]));
        session.close();
        node.close().unwrap();
        std::fs::remove_dir_all(&directory).unwrap();
    }
}

/// Sends the target and the fields of each event as a line.
struct Lines(mpsc::Sender<String>);

impl tracing::Subscriber for Lines {
    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = event.metadata().target().to_string();
        event.record(&mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            line += &format!(" {field}={value:?}");
        });
        let _ = self.0.send(line);
    }
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn the_events_of_an_embedded_node_reach_tracing() {
    let ((sender, lines), directory) = (mpsc::channel(), directory("tracing"));
    let settings = settings(&directory, Threads::Shared, free_ports(22_900));
    let node = tracing::subscriber::with_default(Lines(sender), || launch(&settings)).unwrap();
    let next = || lines.recv_timeout(std::time::Duration::from_secs(30)).ok();
    let line = std::iter::from_fn(next).find(|line| line.contains(" leader_member_id=0")).unwrap();
    assert!(line.starts_with("coracle message=") && line.contains(" event=\""), "{line}");
    node.close().unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}
