//! Three real nodes compare the state hashes of their two services, in a log without fingerprints.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::path::Path;
use std::time::{Duration, Instant};

use connection::directory::DriverDirectory;
use coracle::cluster_control::ClusterControl;
use coracle::connection::DriverChoice;
use coracle::monitor::Place;
use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{ClusterConnection, ConnectOptions, Node};
use node::{EchoService, Members, Settings};
use runtime::Nanos;
use wire::cluster::Role;

const BASE_PORT: u16 = 25_040;
const SNAPSHOTS_TAKEN_ALONE: i32 = 913;
const SNAPSHOTS_COPIED: i32 = 914;
const MISMATCHES: i32 = 940;
const COMPARISONS: i32 = 941;

/// Counts messages. Member 2 counts a message twice if it ends with "diverge".
struct Counter(u64);

impl ClusteredService for Counter {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        _: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.0 += 1 + u64::from(message.ends_with(b"diverge") && cluster.member_id() == 2);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    /// Without a hash at its start, a new cluster does not activate the newest format.
    fn state_hash(&self) -> Option<u64> {
        (self.0 > 0).then_some(self.0)
    }
}

fn launch(directory: &Path, id: i32) -> (Node, Place) {
    let members = Members::Hosts { hosts: vec!["127.0.0.1".into(); 3], base_port: BASE_PORT };
    let mut settings = Settings::new(directory.join(format!("node{id}")), id, members);
    settings.term_length = Some(64 << 10);
    settings.aeron_directory = Some(directory.join(format!("aeron{id}")));
    settings.services = vec!["echo".into(), "counter".into()];
    let config = settings.config().unwrap();
    let place = Place::of_node(&config);
    (
        Node::launch(config, vec![Box::<EchoService>::default(), Box::new(Counter(0))]).unwrap(),
        place,
    )
}

fn counter(node: &Node, type_id: i32) -> i64 {
    let driver = DriverDirectory::open(node.directory()).unwrap();
    let record = driver.counters().records().find(|record| record.type_id.0 == type_id);
    record.map_or(0, |record| record.value)
}

fn differences(place: &Place) -> Vec<String> {
    let texts = place.errors().unwrap().into_iter().map(|(_, error)| error.text);
    texts.filter(|text| text.contains("the state of service 1 differs")).collect()
}

/// Requests a snapshot by a follower. Without the difference, member 2 would be the first choice.
fn assert_member_2_shares_no_snapshot(members: &[(Node, Place); 3]) {
    let controls =
        members.iter().map(|(node, _)| ClusterControl::open(node.directory(), 0).unwrap());
    let mut leaders = controls.filter(|control| control.role() == Some(Role::Leader));
    leaders.next().unwrap().snapshot_by_follower(Nanos::from_secs(60)).unwrap();
    let (node, _) = &members[2];
    assert_eq!([SNAPSHOTS_TAKEN_ALONE, SNAPSHOTS_COPIED].map(|it| counter(node, it)), [0, 0]);
}

#[test]
fn a_member_that_differs_is_named_and_counted_by_all_members_and_shares_no_snapshot() {
    let directory = std::env::temp_dir().join(format!("coracle-hash-{}", std::process::id()));
    std::fs::create_dir_all(&directory).unwrap();
    let members = [0, 1, 2].map(|id| launch(&directory, id));
    let options =
        ConnectOptions::new().base_port(BASE_PORT).connect_timeout(Duration::from_secs(60));
    let options = options.driver(DriverChoice::EmbeddedIn(directory.clone()));
    let cluster =
        ClusterConnection::connect_with("127.0.0.1,127.0.0.1,127.0.0.1", options).unwrap();
    let send_until = |is_reached: &dyn Fn(usize, &(Node, Place)) -> bool| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !members.iter().enumerate().all(|(id, member)| is_reached(id, member)) {
            assert!(Instant::now() < deadline, "the members do not compare their hashes");
            cluster.request(b"count").unwrap();
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    send_until(&|_, (node, _)| counter(node, COMPARISONS) >= 4);
    assert!(members.iter().all(|(node, _)| counter(node, MISMATCHES) == 0));

    cluster.request(b"diverge").unwrap();
    send_until(&|id, (node, _)| counter(node, MISMATCHES) >= if id == 2 { 4 } else { 2 });
    let errors = members.each_ref().map(|(_, place)| differences(place));
    println!("{errors:#?}");
    assert_eq!(errors.each_ref().map(Vec::len), [1, 1, 2]);
    assert!(
        errors[0][0].contains("member 0 has the hash") && errors[0][0].contains("member 2 has")
    );

    assert_member_2_shares_no_snapshot(&members);
    drop((cluster, members));
    std::fs::remove_dir_all(directory).unwrap();
}
