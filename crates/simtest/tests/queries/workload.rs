//! A writer and readers whose results are checked for linearizability, and the faults that are
//! injected while they run.
//!
//! The state is a counter that only grows. So a history is linearizable exactly if each operation
//! sees at least the highest value that any operation had returned before it began, and at most the
//! number of writes that had begun before it ended.

use std::collections::BTreeMap;

use cluster::transfer::{CONTROL_TYPE, encode_request};
use cluster_client::{ExactlyOnce, ExactlyOnceEvent, QueryClient, QueryFailure};
use runtime::Nanos;
use runtime::random::Rng;

use crate::fixture::{Fixture, Setup};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// The followers notice at once that they cannot reach the leader, and elect another one. The
    /// old leader's clock is slow, so it continues to lead, and clients still reach it.
    DeposeLeader,
    /// The leader's host freezes together with its clocks, so the leader later continues as if no
    /// time had passed.
    FreezeLeader,
    KillLeader,
    TransferLeadership,
    IsolateFollower,
    KillFollower,
    SlowFollower,
    ReplaceDisk,
}

pub(crate) const FAULTS: [Fault; 8] = [
    Fault::DeposeLeader,
    Fault::FreezeLeader,
    Fault::KillLeader,
    Fault::TransferLeadership,
    Fault::IsolateFollower,
    Fault::KillFollower,
    Fault::SlowFollower,
    Fault::ReplaceDisk,
];

pub(crate) struct Reader {
    client: QueryClient,
    /// For each query without a result, the lowest value that it may return.
    pub(crate) lower_bounds: BTreeMap<i64, u64>,
    /// The number of answers, by member id.
    pub(crate) answers: BTreeMap<i32, usize>,
    pub(crate) failures: usize,
}

pub(crate) struct Workload {
    pub(crate) fixture: Fixture,
    writer: ExactlyOnce,
    /// Reader `n` asks only member `n`. One more reader, the last, asks all members.
    pub(crate) readers: Vec<Reader>,
    rng: Rng,
    writes_begun: u64,
    /// The highest value that an operation has returned.
    pub(crate) highest: u64,
    pub(crate) violations: Vec<String>,
}

impl Workload {
    pub(crate) fn new(seed: u64, setup: Setup) -> Self {
        let all: Vec<usize> = (0..setup.size).collect();
        let mut fixture = Fixture::new(seed, setup);
        let writer = fixture.writer();
        let reader = |members| Reader {
            client: fixture.reader(members, ""),
            lower_bounds: BTreeMap::new(),
            answers: BTreeMap::new(),
            failures: 0,
        };
        let readers = all.chunks(1).chain([&all[..]]).map(reader).collect();
        let (rng, violations) = (Rng::new(seed, "workload"), Vec::new());
        let mut workload =
            Self { fixture, writer, readers, rng, writes_begun: 0, highest: 0, violations };
        workload.recover();
        workload
    }

    pub(crate) fn leader(&self) -> usize {
        self.writer.cluster().leader_member_id().unwrap().try_into().unwrap()
    }

    pub(crate) fn run(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.step());
    }

    fn step(&mut self) {
        let now = self.fixture.step();
        let Self { writer, readers, rng, writes_begun, highest, violations, .. } = self;
        let value_of = |payload: &[u8]| u64::from_le_bytes(payload.try_into().unwrap());
        // Messages of several lengths put fragments and padding into the log.
        if rng.chance(0.2) && writer.submit(&vec![0; rng.below(3_000) as usize]).is_ok() {
            *writes_begun += 1;
        }
        let _ = writer.do_work(now).unwrap();
        let on_event = |event: ExactlyOnceEvent<'_>| {
            if let ExactlyOnceEvent::Answer { payload, .. } = event {
                *highest = value_of(payload).max(*highest);
            }
        };
        writer.poll_events(100, now, on_event).unwrap();
        for Reader { client, lower_bounds, answers, failures } in readers {
            if rng.chance(0.3) && client.waiting() < 200 {
                lower_bounds.insert(client.submit(b"", now).unwrap(), *highest);
            }
            let polled = client.poll(now, |id, result| match (lower_bounds.remove(&id), result) {
                (Some(lowest), Ok(answer)) => {
                    let (value, member) = (value_of(answer.payload), answer.member_id);
                    if !(lowest..=*writes_begun).contains(&value) {
                        let allowed = format!("{lowest} to {writes_begun}");
                        violations.push(format!("member {member} read {value}, not {allowed}"));
                    }
                    *highest = value.max(*highest);
                    *answers.entry(member).or_default() += 1;
                }
                (Some(_), Err(QueryFailure::Timeout { .. })) => *failures += 1,
                other => panic!("unexpected result {other:?}"),
            });
            let _ = polled.unwrap();
        }
    }

    /// Runs until every member answers queries again, and writes are answered.
    fn recover(&mut self) {
        let count = |reader: &Reader| reader.answers.values().sum::<usize>();
        for _ in 0..100 {
            let (before, highest) =
                (self.readers.iter().map(count).collect::<Vec<_>>(), self.highest);
            self.run(200);
            let are_reading =
                self.readers.iter().zip(before).all(|(it, before)| count(it) > before);
            if are_reading && self.highest > highest && self.writer.cluster().is_connected() {
                return;
            }
        }
        let states: Vec<_> = self.readers.iter().map(|it| it.client.describe_members()).collect();
        panic!("seed {}: no recovery within 20 s: {states:#?}", self.fixture.world.seed());
    }

    /// Injects a fault, ends it after a while, and waits until the cluster has recovered.
    pub(crate) fn inject(&mut self, fault: Fault) {
        let (size, leader) = (self.fixture.members.len(), self.leader());
        let follower = (leader + 1 + self.rng.below(size as u64 - 1) as usize) % size;
        let hosts: Vec<_> = self.fixture.members.iter().map(|member| member.host).collect();
        let others =
            |id: usize| hosts.iter().copied().filter(|host| *host != hosts[id]).collect::<Vec<_>>();
        let millis = 300 + self.rng.below(900);
        let Fixture { world, members, .. } = &mut self.fixture;
        let mut killed = None;
        match fault {
            Fault::DeposeLeader => others(leader).into_iter().for_each(|other| {
                world.refuse(other, hosts[leader]);
                world.refuse(hosts[leader], other);
                world.set_clock_drift(hosts[leader], -750_000);
            }),
            Fault::FreezeLeader => world.freeze(hosts[leader], Nanos::from_millis(millis as i64)),
            Fault::TransferLeadership => self.transfer_leadership(leader),
            Fault::IsolateFollower => others(follower).into_iter().for_each(|other| {
                world.cut(other, hosts[follower]);
                world.cut(hosts[follower], other);
            }),
            Fault::SlowFollower => world.stall_disk(hosts[follower], Nanos::from_millis(300)),
            Fault::KillLeader => killed = Some(leader),
            Fault::KillFollower => killed = Some(follower),
            Fault::ReplaceDisk => {
                members[follower].disk += 1;
                killed = Some(follower);
            }
        }
        killed.inspect(|&id| self.fixture.world.kill(self.fixture.members[id].process));
        self.run(millis);
        self.fixture.world.restore_links();
        self.fixture.world.set_clock_drift(hosts[leader], 0);
        killed.inspect(|&id| self.fixture.restart(id));
        self.recover();
    }

    fn transfer_leadership(&mut self, leader: usize) {
        let observer = self.fixture.observer(leader);
        let counters = observer.counters();
        let record = counters.records().find(|record| record.type_id == CONTROL_TYPE).unwrap();
        let request = encode_request(None).unwrap();
        assert!(counters.writer_unchecked(record.id).unwrap().replace(record.value, request));
    }
}
