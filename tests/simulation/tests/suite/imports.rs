//! The typed exchange takes the place of another service, under faults.

#![allow(clippy::unwrap_used)]

use std::task::Poll;
use std::time::Duration;

use cluster::counters::Gauge;
use cluster_service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use connection::agent::ConnectionAgent;
use connection::{ClusterConnection, ConnectOptions, ConnectionStatus, Received};
use consensus::Toggle;
use coracle::typed::Typed;
use exchange::Exchange;
use runtime::{Agent as _, Nanos};
use sim::{HostId, LinkFaults, World};

use crate::exchange::{ClientHost, DRIVER, add_hosts, poll_once, seeds, start_member};

/// Stands in for the exchange in Java. It keeps each order in the form of that one's snapshot.
#[derive(Default)]
struct Earlier(Vec<Vec<u8>>);

impl ClusteredService for Earlier {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        order: &[u8],
    ) {
        let (session, number) = (session.unwrap(), self.0.len() as i64);
        self.0.push([&session.0.to_le_bytes(), &number.to_le_bytes(), order].concat());
        let _ = cluster.send(session, b"rests");
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        self.0.iter().for_each(|it| writer.write(it));
        Step::Done
    }

    fn on_snapshot(&mut self, _: &mut Cluster<'_>, record: &[u8]) {
        self.0.push(record.to_vec());
    }
}

/// A world with one client of plain messages.
struct Trader {
    world: World,
    hosts: [HostId; 4],
    agent: ConnectionAgent<ClientHost>,
    connection: ClusterConnection,
}

impl Trader {
    fn run_for(&mut self, millis: u64) {
        for _ in 0..millis / 2 {
            let _ = self.agent.do_work(self.world.now(self.hosts[3])).unwrap();
            self.world.wake(self.hosts[3]);
            self.world.run_for(Nanos::from_millis(2));
        }
    }

    /// Sends an order in SBE, of the kind 0 to buy or 2 to cancel. Returns the answer.
    fn send(&mut self, kind: u8, id: i64) -> Vec<u8> {
        let numbers = [id, 100, 5].map(i64::to_le_bytes);
        let order = [&[31, 0, 1, 0, 7, 0, 0, 0], numbers.as_flattened(), &[0; 6], &[kind]].concat();
        self.connection.try_send(&order).unwrap().unwrap();
        for _ in 0..2_000 {
            self.run_for(10);
            while let Poll::Ready(received) = poll_once(self.connection.receive_async()) {
                if let Received::Message { payload, .. } = received.unwrap() {
                    return payload;
                }
            }
        }
        panic!("seed {}: no answer", self.world.seed());
    }

    fn leader(&self) -> usize {
        let status = self.connection.status();
        let ConnectionStatus::Connected { leader_member_id, .. } = status else {
            panic!("{status}")
        };
        leader_member_id as usize
    }

    fn request(&mut self, toggle: Toggle) {
        let observer = self.world.spawn_observer(self.hosts[self.leader()]);
        let counters =
            coracle_simulation::counters::open(&self.world.ports(observer), DRIVER).unwrap();
        let is_toggle = |id: &_| counters.type_id(*id) == Some(Gauge::ControlToggle.type_id());
        let id = counters.ids().find(is_toggle).unwrap();
        counters.writer_unchecked(id).unwrap().set_release(toggle as i64);
        self.world.kill(observer);
        self.run_for(1_000);
    }
}

#[test]
fn an_import_survives_a_kill_and_reaches_a_member_that_has_missed_the_shutdown() {
    for seed in seeds().chain([0]) {
        let mut world = World::new(seed);
        let (hosts, mut rng) = (add_hosts(&mut world), world.rng("move"));
        let mut members = [0, 1, 2].map(|id| start_member::<Earlier>(&mut world, hosts[id], id));
        let options = ConnectOptions::new().numbered(false).connect_timeout(Duration::MAX);
        let process = world.spawn(hosts[3], |_| Vec::new());
        let (ports, now) = (world.ports(process), world.now(hosts[3]));
        let (list, options) = ("10.0.0.1,10.0.0.2,10.0.0.3", options.term_length(1 << 20));
        let (agent, connection) =
            ConnectionAgent::connect(list, options, ClientHost, &ports, now).unwrap();
        let mut trader = Trader { world, hosts, agent, connection };
        trader.run_for(5_000);
        // An empty book leaves a snapshot without records.
        let imported_count = if seed % 5 == 0 { 0 } else { 6 };
        for id in 0..imported_count {
            match id {
                2 => trader.request(Toggle::Snapshot),
                4 if seed % 2 == 0 => trader.world.kill(members[(trader.leader() + 1) % 3]),
                _ => {}
            }
            assert_eq!(trader.send(0, id), b"rests");
        }
        trader.request(Toggle::Shutdown);

        members.iter().for_each(|it| trader.world.kill(*it));
        trader.world.set_links(LinkFaults { loss: 0.02, reorder: 0.02, ..Default::default() });
        let victim = (seed % 2 == 1).then(|| rng.below(3) as usize);
        for id in (0..3).chain(victim) {
            trader.world.kill(members[id]);
            members[id] = start_member::<Typed<Exchange>>(&mut trader.world, hosts[id], id);
            trader.run_for(rng.below(600));
        }
        trader.run_for(8_000);
        assert!(members.iter().all(|it| trader.world.is_running(*it)), "seed {seed}");

        (imported_count..6).for_each(|id| drop(trader.send(0, id)));

        // The orders stay with their session, whichever members elect the leader.
        for id in 0..6 {
            assert_eq!(trader.send(2, id)[8..16], 5_i64.to_le_bytes(), "seed {seed}");
            if let Some(member) = members.get_mut(id as usize) {
                trader.world.kill(*member);
                trader.run_for(3_000);
                *member = start_member::<Typed<Exchange>>(
                    &mut trader.world,
                    hosts[id as usize],
                    id as usize,
                );
                trader.run_for(3_000);
            }
        }
    }
}
