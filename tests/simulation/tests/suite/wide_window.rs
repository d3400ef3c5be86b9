//! A connection fills the wide window of a service on bytes, which has no format until then.

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cluster::authentication::AcceptAll;
use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, SnapshotWriter, Step,
};
use connection::agent::{ConnectionAgent, Failure, Host};
use connection::{ConnectOptions, ConnectionStatus, Received};
use node::{Members, Settings};
use runtime::{Agent as _, Nanos, Now, Ports};
use sim::{HostId, ProcessId, World};
use wire::numbered::window::{NARROW_WINDOW, WIDE_WINDOW};

const DRIVER: &str = "/dev/shm/aeron";

/// How many messages a member has executed, and the most answers that it has had to store.
type Counts = Arc<Mutex<(u64, usize)>>;

/// Answers with the number of executed messages.
struct Counter(Deduplication, Counts);

impl ClusteredService for Counter {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let answer = match self.0.admit_numbered(cluster, message) {
            Admission::Execute { header, .. } => {
                let (count, widest) = &mut *self.1.lock().unwrap();
                *count += 1;
                *widest = (*widest).max((header.number - header.acknowledged) as usize);
                self.0.answer(header, &count.to_le_bytes())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session.unwrap(), answer);
    }

    fn accepts_batches(&self) -> bool {
        true
    }

    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        panic!("members start from their logs")
    }
}

/// The client uses the driver of the first member.
struct FirstHost;

impl Host for FirstHost {
    fn find_driver(&mut self, _: &Ports, _: Now) -> Result<PathBuf, Failure> {
        Ok(DRIVER.into())
    }

    fn local_endpoint(&self) -> Result<String, String> {
        Ok("10.0.0.1:0".into())
    }
}

fn start(world: &mut World, host: HostId, id: u8) -> (ProcessId, Counts) {
    let hosts = (1..=3).map(|it| format!("10.0.0.{it}")).collect();
    let mut settings =
        Settings::new("/node", id.into(), Members::Hosts { hosts, base_port: 9_000 });
    (settings.aeron_directory, settings.term_length) = (Some(DRIVER.into()), Some(1 << 20));
    let (mut config, now, counts) =
        (settings.config().unwrap(), world.now(host), Counts::default());
    config.driver.encryption.mode = Some(driver::config::Encryption::Off);
    let services = vec![Box::new(Counter(Deduplication::default(), counts.clone())) as _];
    let launch = |ports: &Ports| node::launch(config, services, Box::new(AcceptAll), ports, now);
    (world.spawn(host, |ports| vec![Box::new(launch(ports).unwrap().together())]), counts)
}

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn each_message_of_a_wide_window_is_executed_once_through_kills_of_the_leader() {
    const COUNT: u64 = 150_000;
    let mut world = World::new(1);
    let hosts =
        [1, 2, 3].map(|it| world.add_host(&format!("m{it}"), &[IpAddr::from([10, 0, 0, it])]));
    let mut members = [0, 1, 2].map(|id| start(&mut world, hosts[usize::from(id)], id));
    world.run_for(Nanos::from_secs(5));
    let process = world.spawn(hosts[0], |_| Vec::new());
    let options = ConnectOptions::new().window(WIDE_WINDOW).connect_timeout(Duration::MAX);
    let (list, ports, now) =
        ("10.0.0.1,10.0.0.2,10.0.0.3", world.ports(process), world.now(hosts[0]));
    let (mut agent, cluster) =
        ConnectionAgent::connect(list, options, FirstHost, &ports, now).unwrap();
    let (mut sent, mut answered, mut kills, mut down) = (0, 0, vec![120_000, 90_000], None);
    while members.iter().any(|it| it.1.lock().unwrap().0 != COUNT) || answered < COUNT {
        assert!(world.elapsed() < Nanos::from_secs(120), "{answered} answers, {cluster:?}");
        while agent.is_open()
            && down.is_none()
            && sent < COUNT
            && poll_once(cluster.send_async(b"")).is_ready()
        {
            sent += 1;
        }
        let _ = agent.do_work(world.now(hosts[0])).unwrap();
        while let Poll::Ready(received) = poll_once(cluster.receive_async()) {
            if let Received::Answer { number, payload } = received.unwrap() {
                assert_eq!(payload, number.to_le_bytes());
                answered += 1;
            }
        }
        if let ConnectionStatus::Connected { leader_member_id, .. } = cluster.status()
            && down.is_none()
            && kills.pop_if(|at| answered >= *at).is_some()
        {
            world.kill(members[leader_member_id as usize].0);
            down = Some((leader_member_id as usize, world.elapsed() + Nanos::from_secs(12)));
        } else if let Some((id, _)) = down.take_if(|it| it.1 <= world.elapsed()) {
            members[id] = start(&mut world, hosts[id], id as u8);
        }
        world.wake(hosts[0]);
        world.run_for(Nanos::from_millis(1));
    }
    let widest = members.map(|it| it.1.lock().unwrap().1);
    assert!(widest[0] > NARROW_WINDOW && widest == [widest[0]; 3], "{widest:?}");
}
