//! How the service of a node ends: when the node is closed, and when the service panics.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{ClusterSession, Node};
use node::{Members, Settings};
use runtime::Nanos;
use wire::cluster::mark::{MARK_FILE_NAME, MarkFileHeader};
use wire::message::Message as _;

/// Panics at every message, and counts the calls of `on_terminate`.
struct Panicking(Arc<AtomicUsize>);

impl ClusteredService for Panicking {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(&mut self, _: &mut Cluster<'_>, _: Option<ClusterSessionId>, _: &[u8]) {
        panic!("no such order");
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    fn on_terminate(&mut self, _: &mut Cluster<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// A node with that service, and a session with it.
struct Fixture {
    directory: PathBuf,
    terminations: Arc<AtomicUsize>,
    session: ClusterSession,
    node: Node,
}

impl Fixture {
    /// The node uses free ports from `port_min` on.
    fn start(port_min: u16) -> Self {
        let name = format!("coracle-service-endings-{port_min}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
        let mut ports = (port_min..32_000).step_by(10);
        let base_port = ports.find(|base| (1..5).all(|offset| is_free(base + offset))).unwrap();
        let members = Members::Hosts { hosts: vec!["127.0.0.1".to_string()], base_port };
        let settings =
            Settings { term_length: Some(64 << 10), ..Settings::new(&directory, 0, members) };
        let terminations = Arc::new(AtomicUsize::new(0));
        let service = Box::new(Panicking(Arc::clone(&terminations)));
        let node = Node::launch(settings.config().unwrap(), vec![service]).unwrap();
        let config = cluster_client::Config {
            ingress_endpoints: format!("0=127.0.0.1:{}", base_port + 2),
            egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
            message_timeout: Nanos::from_secs(30),
            ..cluster_client::Config::default()
        };
        let aeron = client::Config { directory: node.directory().into(), ..Default::default() };
        let session = ClusterSession::connect(config, aeron).unwrap();
        Self { directory, terminations, session, node }
    }
}

#[test]
fn a_service_is_informed_once_when_its_node_is_closed() {
    let Fixture { directory, terminations, session, node } = Fixture::start(24_000);
    session.close();
    node.close().unwrap();
    assert_eq!(terminations.load(Ordering::Relaxed), 1);
    std::fs::remove_dir_all(directory).unwrap();
}

#[test]
fn a_panic_of_the_service_ends_the_node_in_order_and_names_the_message() {
    let Fixture { directory, terminations, mut session, node } = Fixture::start(24_500);
    session.send(b"sell").unwrap();
    let cause = node.wait().unwrap_err().to_string();
    let expected = "panicked in on_session_message (4 bytes from session 1) at log position";
    assert!(cause.contains(expected) && cause.ends_with("no such order"), "{cause}");
    assert_eq!(terminations.load(Ordering::Relaxed), 0);
    // A consensus module that ends in order sets its heartbeat to -1.
    let mark = std::fs::read(directory.join("cluster").join(MARK_FILE_NAME)).unwrap();
    assert_eq!(MarkFileHeader::decode(&mark).unwrap().activity_timestamp, -1);
    std::fs::remove_dir_all(directory).unwrap();
}
