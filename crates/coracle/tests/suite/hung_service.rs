//! What monitors show of a node whose service hangs, and how such a node ends.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle::monitor::{ClusterState, Observer, Place, ServiceState, Status};
use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{ClusterSession, Node};
use node::{Members, Settings, Threads};
use runtime::Nanos;

/// Does not return from a message while its flag is set.
struct Hanging(Arc<AtomicBool>);

impl ClusteredService for Hanging {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(&mut self, _: &mut Cluster<'_>, _: Option<ClusterSessionId>, _: &[u8]) {
        while self.0.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

struct Member {
    node: Node,
    observer: Observer,
    hangs: Arc<AtomicBool>,
}

impl Member {
    #[track_caller]
    fn wait_for(&mut self, condition: impl Fn(&Status) -> bool) -> Status {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let status = self.observer.status(os::clock::now());
            if condition(&status) {
                return status;
            }
            assert!(Instant::now() < deadline, "{status:#?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

struct Fixture {
    members: Vec<Member>,
    session: ClusterSession,
    directory: PathBuf,
}

impl Fixture {
    /// Starts a cluster on free ports from `port_min` on, and opens a session.
    fn start(count: u16, port_min: u16, threads: Threads) -> Self {
        let name = format!("coracle-hung-service-{port_min}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
        let are_free = |base: &u16| (0..count * 5).all(|it| is_free(base + it / 5 * 100 + it % 5));
        let base_port = (port_min..32_000).step_by(10).find(are_free).unwrap();
        let start = |id: u16| {
            let members =
                Members::Hosts { hosts: vec!["127.0.0.1".into(); count.into()], base_port };
            let settings = Settings::new(directory.join(id.to_string()), id.into(), members);
            let mut config = Settings { term_length: Some(64 << 10), ..settings }.config().unwrap();
            config.threads = threads;
            config.set("coracle.cores", "16").unwrap();
            let (observer, hangs) = (Observer::new(Place::of_node(&config)), Arc::default());
            let node = Node::launch(config, vec![Box::new(Hanging(Arc::clone(&hangs)))]).unwrap();
            Member { node, observer, hangs }
        };
        let mut members: Vec<Member> = (0..count).map(start).collect();
        members.iter_mut().for_each(|member| drop(member.wait_for(is_sound)));
        let endpoints = (0..count).map(|id| format!("{id}=127.0.0.1:{}", base_port + 100 * id + 2));
        let config = cluster_client::Config {
            ingress_endpoints: endpoints.collect::<Vec<_>>().join(","),
            egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
            message_timeout: Nanos::from_secs(30),
            ..Default::default()
        };
        let aeron =
            client::Config { directory: members[0].node.directory().into(), ..Default::default() };
        let session = ClusterSession::connect(config, aeron).unwrap();
        Self { members, session, directory }
    }

    fn hang(&mut self, index: usize) {
        self.members[index].hangs.store(true, Ordering::Relaxed);
        self.session.send(b"hang").unwrap();
    }

    fn finish(self) {
        self.members.iter().for_each(|member| member.hangs.store(false, Ordering::Relaxed));
        self.session.close();
        drop(self.members);
        std::fs::remove_dir_all(self.directory).unwrap();
    }
}

fn is_sound(status: &Status) -> bool {
    status.is_ready && status.summary.as_ref().is_some_and(|it| it.state == ClusterState::Sound)
}

#[test]
fn the_only_member_is_not_ready_while_its_service_hangs() {
    let mut cluster = Fixture::start(1, 21_000, Threads::Shared);
    cluster.hang(0);
    let status = cluster.members[0].wait_for(|status| !status.is_ready);
    assert!(status.is_healthy && status.stalls[0].cause == "service", "{status:#?}");
    assert_eq!(status.consensus().unwrap().services[0].state, ServiceState::Stalled);
    assert_eq!(status.summary.unwrap().state, ClusterState::NoAnswers);
    cluster.members[0].hangs.store(false, Ordering::Relaxed);
    cluster.members[0].wait_for(is_sound);
    cluster.finish();
}

#[test]
fn all_members_name_the_one_whose_service_hangs() {
    let mut cluster = Fixture::start(3, 21_100, Threads::Shared);
    let status = cluster.members[0].wait_for(is_sound);
    let leader = status.consensus().unwrap().leader_member_id.unwrap();
    cluster.hang(leader.try_into().unwrap());
    for (id, member) in (0..).zip(&mut cluster.members) {
        let status = member.wait_for(|status| {
            status.summary.as_ref().is_some_and(|it| it.text == "2 of 3 members sound")
                && status.is_ready == (id != leader)
                && !status.stalls.is_empty()
        });
        assert_eq!(
            (status.stalls[0].member_id, &*status.stalls[0].cause),
            (Some(leader), "service")
        );
    }
    cluster.finish();
}

fn assert_closes_although_its_service_hangs(mut cluster: Fixture) {
    cluster.hang(0);
    let Member { node, mut observer, hangs } = {
        let mut member = cluster.members.remove(0);
        member.wait_for(|status| !status.is_ready);
        member
    };
    let start = Instant::now();
    let error = node.close().unwrap_err().to_string();
    assert!(
        start.elapsed() < Duration::from_secs(12) && error.contains("still blocked"),
        "{error}"
    );
    assert!(!observer.status(os::clock::now()).driver.is_running);
    hangs.store(false, Ordering::Relaxed);
    cluster.finish();
}

#[test]
fn a_node_closes_its_other_parts_if_its_service_hangs() {
    assert_closes_although_its_service_hangs(Fixture::start(1, 21_500, Threads::Shared));
}

#[test]
fn a_node_with_a_thread_for_each_stage_closes_them_if_its_service_hangs() {
    assert_closes_although_its_service_hangs(Fixture::start(1, 21_700, Threads::Auto));
}

#[test]
fn a_node_with_dedicated_threads_closes_them_if_its_service_hangs() {
    assert_closes_although_its_service_hangs(Fixture::start(1, 21_600, Threads::Dedicated));
}
