//! Three real nodes of a service on bytes, under careless releases and one with a pause.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use cluster::counters::Gauge;
use cluster::fingerprints::{FORMAT, HOLDS};
use consensus::Toggle;
use coracle::cluster_control::ClusterControl;
use coracle::connection::DriverChoice;
use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, SnapshotWriter, Step,
};
use coracle::{ClusterConnection, ConnectOptions, Node};
use node::{Members, Settings};
use wire::cluster::Role;

const REFUSAL: &str = "is not what the cluster has acknowledged";

/// The name of a build, the highest amount that it adds, and what it adds to its hash.
type Release = (&'static str, u8, u64);

const FIRST: Release = ("first", 8, 0);
const STRICTER: Release = ("stricter", 4, 0);
const OTHER_HASH: Release = ("other hash", 4, 1);
/// Claims to be the first.
const FAULTY: Release = ("first", 6, 0);

struct Sum {
    release: Release,
    sum: u8,
    answers: Deduplication,
}

impl ClusteredService for Sum {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        self.sum = message[0];
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let answer = match self.answers.admit(message) {
            Admission::Execute { header, payload } => {
                self.sum += if payload[0] <= self.release.1 { payload[0] } else { 0 };
                self.answers.answer(header, &[self.sum])
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session.unwrap(), answer);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(&[self.sum]);
        Step::Done
    }

    fn state_hash(&self) -> Option<u64> {
        Some(u64::from(self.sum) + self.release.2)
    }

    fn build_name(&self) -> Option<&str> {
        Some(self.release.0)
    }
}

struct Nodes {
    directory: PathBuf,
    base_port: u16,
    nodes: [Option<Node>; 3],
}

#[track_caller]
pub(crate) fn until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(10));
    }
}

impl Nodes {
    fn new(base_port: u16) -> Self {
        let name = format!("coracle-releases-{base_port}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let mut this = Self { directory, base_port, nodes: Default::default() };
        this.start(&[0, 1, 2], FIRST);
        until(|| (0..3).all(|id| this.control(id).value_of_type(FORMAT.type_id) == Some(9)));
        this
    }

    fn start(&mut self, ids: &[usize], release: Release) {
        ids.iter().for_each(|&id| self.nodes[id] = None);
        for &id in ids {
            let hosts =
                Members::Hosts { hosts: vec!["127.0.0.1".into(); 3], base_port: self.base_port };
            let mut settings =
                Settings::new(self.directory.join(format!("node{id}")), id as i32, hosts);
            settings.term_length = Some(64 << 10);
            settings.aeron_directory = Some(self.directory.join(format!("aeron{id}")));
            let service = Box::new(Sum { release, sum: 0, answers: Deduplication::default() });
            self.nodes[id] = Some(Node::launch(settings.config().unwrap(), vec![service]).unwrap());
        }
    }

    fn control(&self, id: usize) -> ClusterControl {
        ClusterControl::open(self.nodes[id].as_ref().unwrap().directory(), 0).unwrap()
    }

    fn leader(&self) -> usize {
        let mut leader = None;
        let leads = |id: &usize| self.control(*id).role() == Some(Role::Leader);
        until(|| (0..3).find(leads).map(|id| leader = Some(id)).is_some());
        leader.unwrap()
    }

    fn add(&self, amount: u8) -> u8 {
        let options = ConnectOptions::new().base_port(self.base_port);
        let options = options.connect_timeout(Duration::from_secs(60));
        let options = options.driver(DriverChoice::EmbeddedIn(self.directory.clone()));
        let cluster = ClusterConnection::connect_with("127.0.0.1,127.0.0.1,127.0.0.1", options);
        cluster.unwrap().request(&[amount]).unwrap()[0]
    }

    /// Waits until the node has ended, and returns why.
    #[track_caller]
    fn end_of(&mut self, id: usize) -> String {
        let node = self.nodes[id].take().unwrap();
        until(|| !node.is_running());
        format!("{:?}", node.wait())
    }

    /// Until a quorum has ended.
    fn assert_refused(&mut self) {
        let has_ended = |node: &Option<Node>| !node.as_ref().unwrap().is_running();
        until(|| self.nodes.iter().filter(|it| has_ended(it)).count() >= 2);
        let id = self.nodes.iter().position(has_ended).unwrap();
        assert!(self.end_of(id).contains(REFUSAL));
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.nodes = Default::default();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

#[test]
fn a_release_that_changes_the_past_ends_and_the_earlier_one_finds_everything() {
    let mut nodes = Nodes::new(25_340);
    assert_eq!(nodes.add(6), 6);
    nodes.start(&[1], STRICTER);
    assert!(nodes.end_of(1).contains(REFUSAL));
    assert_eq!(nodes.add(2), 8);
    nodes.start(&[0, 1, 2], STRICTER);
    nodes.assert_refused();
    nodes.start(&[0, 1, 2], FIRST);
    assert_eq!(nodes.add(0), 8);
}

#[test]
fn while_builds_differ_a_caller_gets_only_the_answer_of_the_majority() {
    let mut nodes = Nodes::new(25_350);
    let leader = nodes.leader();
    for id in (0..3).filter(|id| *id != leader) {
        nodes.start(&[id], STRICTER);
        nodes.add(1);
        until(|| nodes.control(id).value_of_type(HOLDS.type_id) == Some(1));
    }
    until(|| nodes.control(leader).value_of_type(HOLDS.type_id) == Some(1));
    assert_eq!((nodes.add(1), nodes.add(6)), (3, 3));
    assert!(nodes.end_of(leader).contains(REFUSAL));
}

#[test]
fn one_wrong_member_of_the_same_build_ends_alone() {
    let mut nodes = Nodes::new(25_360);
    let follower = (nodes.leader() + 1) % 3;
    nodes.start(&[follower], FAULTY);
    assert_eq!(nodes.add(7), 7);
    assert!(nodes.end_of(follower).contains(REFUSAL));
    assert_eq!(nodes.add(1), 8);
}

#[test]
fn another_hash_begins_only_after_a_shutdown() {
    let mut nodes = Nodes::new(25_370);
    assert_eq!(nodes.add(6), 6);
    let ask = |nodes: &Nodes, request| {
        until(|| nodes.control(nodes.leader()).ask(request, os::clock::now()).is_ok());
    };
    ask(&nodes, Toggle::Snapshot);
    let count = Gauge::SnapshotCount;
    until(|| (0..3).all(|id| nodes.control(id).value(count) == Some(1)));
    nodes.start(&[0, 1, 2], OTHER_HASH);
    nodes.assert_refused();
    nodes.start(&[0, 1, 2], FIRST);
    assert_eq!(nodes.add(1), 7);
    until(|| (0..3).all(|id| nodes.control(id).value_of_type(HOLDS.type_id) == Some(0)));
    ask(&nodes, Toggle::Shutdown);
    (0..3).for_each(|id| assert!(!nodes.end_of(id).contains("Failed")));
    nodes.start(&[0, 1, 2], OTHER_HASH);
    assert_eq!((nodes.add(6), nodes.add(1)), (7, 8));
}
