//! Lasting faults: a part of a member is alive and makes no progress, and nothing repairs it.
//!
//! The member with such a fault is *sick*, the other members are *sound*. Only a minority is sick,
//! and no fault concerns a link between two sound members or between a sound member and a client.
//! [`liveness`](super::liveness) checks what the sound members must achieve meanwhile.

use std::collections::BTreeSet;

use runtime::Nanos;
use runtime::random::Rng;
use sim::{HostId, LinkFaults, World};

use super::fixture::Fixture;
use super::node::CoreView;
use super::oracle::Phase;
use super::plan::{FaultKind, Port, RECEIVER_WINDOWS, draw_index};
use super::scenario::{FaultEvent, Scenario};
use super::simulation::SimulationRun;
use super::{Failure, RECOVERY_TIME_MAX};
use crate::lock;

/// Longer than any run.
pub(super) const FOREVER: Nanos = Nanos::from_secs(3_600);
/// The time that the event of [`FaultKind::LongStep`] takes.
const LONG_STEP: Nanos = Nanos::from_secs(20);
/// When the other faults end in a run with lasting faults, in milliseconds. Such a run then costs
/// about as much as any other.
const PASSING_FAULTS_END_MS: u64 = 22_000;
/// A run has up to this many rounds of lasting faults, with a recovery between them.
const ROUNDS_MAX: u64 = 3;
/// The distance of two rounds in a schedule, in milliseconds.
const ROUND_MS: u64 = 10_000;
/// About how many messages of all clients may wait for their answers while faults last.
const BACKLOG_MAX: i64 = 64;
/// The same for long messages. Only five of them fit into the window of the short log of a run, and
/// no member sees how long the others wait in their clients. This also applies if each slow sync
/// takes only a receiver window of 4 KiB.
const LONG_BACKLOG_MAX: i64 = 16;
/// Longest datagram in bytes on a link that drops long ones. Heartbeats and votes are shorter.
const SHORT_MTU: usize = 1_200;
/// The numbers of the events begin here, above those of all other faults.
const FIRST_NUMBER: u64 = 1_000_000;
/// Events that occur while faults last. They cause elections and new sessions.
const DISTURBANCES: [FaultKind; 4] =
    [FaultKind::Kill, FaultKind::Sigterm, FaultKind::TransferLeadership, FaultKind::RestartClient];
/// Faults of the leader that begin with faults of other members, so they are always the first.
const PREPARED_FAULTS: [FaultKind; 2] = [FaultKind::OneNeighbour, FaultKind::LateFollowers];
/// In this time, the timeouts of a follower that cannot join the log grow to several seconds.
const FAILED_JOINS_TIME: Nanos = Nanos::from_secs(10);
/// Faults under which a member may begin a replay from another one, and never finish it.
const REPLAY_FAULTS: [FaultKind; 5] = [
    FaultKind::DropLong,
    FaultKind::DropPort,
    FaultKind::HungSync,
    FaultKind::HungService,
    FaultKind::NoMemory,
];

/// A lasting fault of a host. It has to be applied again whenever the test repairs the host.
#[derive(Clone, Copy, Debug)]
enum HostFault {
    SlowSyncs(Nanos),
    SlowDisk(Nanos),
    HungDisk,
    HungLookups,
    FullMemory,
}

/// The lasting faults that have begun.
#[derive(Debug, Default)]
pub(super) struct LastingFaults {
    pub(super) sick: BTreeSet<usize>,
    /// Whether the run lasts long enough to show that the sound members purge their logs.
    pub(super) awaits_purges: bool,
    host_faults: Vec<(usize, HostFault)>,
    /// Sender, receiver and destination port of the datagrams that are dropped.
    pub(super) blocked_ports: Vec<(HostId, HostId, u16)>,
}

impl LastingFaults {
    /// Whether a member has a fault because of which it may end, or refuse to start.
    pub(super) fn has_host_fault(&self, member: usize) -> bool {
        self.sick.contains(&member) && self.host_faults.iter().any(|(it, _)| *it == member)
    }
}

/// Adds lasting faults to half of the scenarios, or to each one if `requested` lists any.
pub(super) fn schedule(scenario: &mut Scenario, requested: &[FaultKind]) {
    let mut rng = Rng::new(scenario.seed, "lasting faults");
    let lasting = || FaultKind::LASTING.iter().copied();
    let mut kinds: Vec<_> = lasting().filter(|it| requested.contains(it)).collect();
    if !kinds.is_empty() {
        scenario.plan.is_hostile = false;
        scenario.fault_events.retain(|event| event.kind != FaultKind::CorruptDatagrams);
    } else if rng.chance(0.5) && !scenario.plan.is_hostile {
        kinds.extend(lasting());
    }
    if kinds.is_empty() {
        return;
    }
    let mut events = draw_round(&mut rng, kinds.clone(), scenario.plan.members);
    for round in 1..=rng.below(ROUNDS_MAX) {
        let next = draw_round(&mut rng, kinds.clone(), scenario.plan.members);
        events.push((round * ROUND_MS, FaultKind::HealLinks));
        events.extend(next.into_iter().map(|(at, kind)| (round * ROUND_MS + at, kind)));
    }
    if events.iter().any(|it| it.1 == FaultKind::OneNeighbour) {
        (scenario.plan.members, scenario.plan.listed_member_count) = (5, None);
    }
    scenario.plan.has_names |= events.iter().any(|it| it.1 == FaultKind::SilentNameServer);
    if events.iter().any(|it| it.1 == FaultKind::OtherState) {
        (scenario.plan.has_state_hashes, scenario.plan.has_queries) = (true, true);
    }
    let event = |(number, (at, kind))| FaultEvent { at, kind, number };
    scenario.lasting_events = (FIRST_NUMBER..).zip(events).map(event).collect();
    scenario.end = PASSING_FAULTS_END_MS;
    scenario.fault_events.retain(|event| event.at < PASSING_FAULTS_END_MS);
}

/// Draws lasting faults of these kinds, and the events that occur while they last.
fn draw_round(rng: &mut Rng, mut kinds: Vec<FaultKind>, members: usize) -> Vec<(u64, FaultKind)> {
    let first = pick(rng, &kinds);
    let mut events = vec![(1_000, first)];
    let concerns_all = |kind| matches!(kind, FaultKind::LongStep | FaultKind::AllSyncsSlow);
    if !concerns_all(first) {
        kinds.retain(|&kind| !concerns_all(kind) && !PREPARED_FAULTS.contains(&kind));
        if members == 5 && !kinds.is_empty() && rng.chance(0.4) {
            events.push((1_000 + rng.below(5_000), pick(rng, &kinds)));
        }
        for _ in 0..rng.below(3) {
            events.push((1_100 + rng.below(6_000), pick(rng, &DISTURBANCES)));
        }
    }
    events.sort_by_key(|&(at, _)| at);
    events
}

fn describe_time(span: Nanos) -> String {
    if span == FOREVER { "for ever".to_string() } else { format!("{} ms", span.as_millis()) }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[draw_index(rng, choices.len())]
}

impl SimulationRun {
    /// Runs the rounds of lasting faults. Each [`FaultKind::HealLinks`] ends one, and the times of
    /// the next one count from it.
    pub(super) fn inject_lasting_faults(&mut self) -> Result<(), Failure> {
        let events = self.scenario.lasting_events.clone();
        let ends_round = |event: &FaultEvent| event.kind == FaultKind::HealLinks;
        let starts =
            [0].into_iter().chain(events.iter().filter(|it| ends_round(it)).map(|it| it.at));
        for (round, start_ms) in events.split(ends_round).zip(starts) {
            self.run_round(round, start_ms)?;
            self.heal(RECOVERY_TIME_MAX)?;
        }
        Ok(())
    }

    /// Lets the clients of a recovered cluster send again, injects the lasting faults and their
    /// events, and runs until a stall would have been noticed.
    fn run_round(&mut self, events: &[FaultEvent], start_ms: u64) -> Result<(), Failure> {
        self.checker.recovery = None;
        let mut oracle = lock(&self.oracle);
        (oracle.phase, oracle.fresh_answers) = (Phase::Faults, 0);
        let may_hold_replay = |event: &FaultEvent| REPLAY_FAULTS.contains(&event.kind);
        // That wait is long, so only the first round has it.
        self.lasting.awaits_purges =
            self.plan.snapshots.keep > 0 && start_ms == 0 && events.iter().any(may_hold_replay);
        // The log has to grow by several segments, so that there is something to purge.
        oracle.clients.fixed_length = self.lasting.awaits_purges.then_some(6_000);
        // No bound holds for the wait in a queue that may have any length.
        let is_narrow = self.plan.receiver_window < RECEIVER_WINDOWS[0]
            && events.iter().any(|event| event.kind == FaultKind::AllSyncsSlow);
        let backlog =
            if self.lasting.awaits_purges || is_narrow { LONG_BACKLOG_MAX } else { BACKLOG_MAX };
        oracle.clients.backlog_max = Some((backlog / self.clients.len().max(4) as i64).max(1));
        drop(oracle);
        let began = self.world.elapsed();
        for &event in events {
            let at = began + Nanos::from_millis((event.at - start_ms).cast_signed());
            self.operate_until(|it| it.world.elapsed() >= at)?;
            self.inject(event)?;
        }
        self.await_verdict()
    }

    /// Runs the cluster with its snapshots and shutdowns until `is_done` returns true.
    pub(super) fn operate_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        while !is_done(self) {
            self.run(Nanos::from_millis(50))?;
            self.stop_closing_members(false);
            self.request_snapshot_if_due();
        }
        Ok(())
    }

    /// Begins a lasting fault on the leader or on a follower. Does nothing if the sound members
    /// would then be no majority.
    pub(super) fn draw_lasting_fault(
        &mut self,
        kind: FaultKind,
        rng: &mut Rng,
    ) -> Result<(), Failure> {
        let sound = self.sound_members();
        if sound.len() <= self.plan.quorum() {
            return Ok(());
        }
        let hits_leader = rng.chance(0.5) || PREPARED_FAULTS.contains(&kind);
        let leader = self.checker.leader().filter(|it| hits_leader && sound.contains(it));
        self.begin_lasting_fault(kind, leader.unwrap_or_else(|| pick(rng, &sound)), rng)
    }

    pub(super) fn sound_members(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|it| !self.lasting.sick.contains(it)).collect()
    }

    fn begin_lasting_fault(
        &mut self,
        kind: FaultKind,
        member: usize,
        rng: &mut Rng,
    ) -> Result<(), Failure> {
        self.count_fault(kind);
        let is_leader = self.checker.leader() == Some(member);
        let role = if is_leader { "leader" } else { "follower" };
        let mut millis = |choices: &[i64]| Nanos::from_millis(pick(rng, choices));
        let details = match kind {
            FaultKind::LongStep | FaultKind::AllSyncsSlow => {
                self.await_steady_leader()?;
                self.slow_all_members(kind, millis(&[300, 1_500, 3_000]));
                return Ok(());
            }
            FaultKind::HungSync => self.add_host_fault(member, HostFault::SlowSyncs(FOREVER)),
            FaultKind::HungDisk => self.add_host_fault(member, HostFault::HungDisk),
            FaultKind::SlowSync => self
                .add_host_fault(member, HostFault::SlowSyncs(millis(&[100, 1_000, 3_000, 6_000]))),
            FaultKind::SlowIo => {
                self.add_host_fault(member, HostFault::SlowDisk(millis(&[10, 100])))
            }
            FaultKind::SilentNameServer => self.silence_name_server(member, rng),
            FaultKind::NoMemory => self.add_host_fault(member, HostFault::FullMemory),
            FaultKind::HungService => self.slow_service(member, FOREVER),
            FaultKind::SlowService => self.slow_service(member, millis(&[100, 500, 2_000])),
            FaultKind::Starved => {
                let period = millis(&[100, 300]);
                lock(&self.oracle).service_times.slice_periods.insert(member, period);
                describe_time(period)
            }
            FaultKind::OtherState => {
                let faults = &mut lock(&self.oracle).service_faults;
                faults.had_other_state |= faults.other_states.insert(member);
                faults.last_event_of_other_states = None;
                "from its next hash on".to_string()
            }
            FaultKind::OneNeighbour => self.leave_one_neighbour(member, rng)?,
            FaultKind::LateFollowers => self.cut_off_after_failed_joins(member, rng)?,
            FaultKind::DropIngress => self.drop_ingress(member, rng),
            _ => self.break_links(kind, member, rng),
        };
        let description = format!("{} on {role} {member} ({details})", kind.name());
        self.log(&description);
        lock(&self.oracle).totals.sick_leaders += u64::from(is_leader);
        self.lasting.sick.insert(member);
        self.liveness.on_sick_member(kind, description);
        Ok(())
    }

    /// Otherwise the followers could have finished a snapshot, and only the leader would be slow.
    fn await_steady_leader(&mut self) -> Result<(), Failure> {
        let end = self.world.elapsed() + Nanos::from_secs(5);
        let is_busy =
            |it: &CoreView| !it.is_election_closed() || it.is_leading && it.is_in_snapshot;
        while self.world.elapsed() < end && self.checker.views().iter().any(is_busy) {
            self.run(Nanos::from_millis(10))?;
        }
        Ok(())
    }

    fn slow_all_members(&mut self, kind: FaultKind, sync_time: Nanos) {
        let (description, step, sync) = if kind == FaultKind::LongStep {
            let mut oracle = lock(&self.oracle);
            oracle.service_times.long_step = Some((oracle.event_count() + 1, LONG_STEP));
            (kind.name().to_string(), LONG_STEP, Nanos(0))
        } else {
            for member in 0..self.members.len() {
                self.add_host_fault(member, HostFault::SlowSyncs(sync_time));
            }
            (format!("{} ({} ms)", kind.name(), sync_time.as_millis()), Nanos(0), sync_time)
        };
        self.log(&description);
        self.expect_delay(description, step, sync);
    }

    /// If the sound members share the name server, they know all addresses, and have to elect a
    /// leader with them. A member that starts knows none, so it finds the name server answering.
    fn silence_name_server(&mut self, member: usize, rng: &mut Rng) -> String {
        let time = self.add_host_fault(member, HostFault::HungLookups);
        if rng.chance(0.3) {
            return time;
        }
        for (state, view) in self.members.iter().zip(self.checker.views()) {
            if view.is_election_closed() {
                self.world.slow_lookups(state.host, FOREVER);
            }
        }
        self.end_member(member, 3_000, rng, World::kill);
        format!("{time}, also on the members that run")
    }

    fn slow_service(&self, member: usize, span: Nanos) -> String {
        lock(&self.oracle).service_times.per_event.insert(member, span);
        describe_time(span)
    }

    fn add_host_fault(&mut self, member: usize, fault: HostFault) -> String {
        self.lasting.host_faults.push((member, fault));
        self.apply_host_faults(member);
        match fault {
            HostFault::SlowSyncs(span) | HostFault::SlowDisk(span) => describe_time(span),
            _ => describe_time(FOREVER),
        }
    }

    pub(super) fn apply_host_faults(&mut self, member: usize) {
        let host = self.members[member].host;
        for &(_, fault) in self.lasting.host_faults.iter().filter(|(it, _)| *it == member) {
            match fault {
                HostFault::SlowSyncs(span) => self.world.slow_syncs(host, span),
                HostFault::SlowDisk(span) => self.world.slow_disk(host, span),
                HostFault::HungDisk => self.world.stall_disk(host, FOREVER),
                HostFault::HungLookups => self.world.slow_lookups(host, FOREVER),
                HostFault::FullMemory => self.world.memory_faults(host).set_space(0),
            }
        }
    }

    /// Breaks links between a member and other members. Returns which ones.
    fn break_links(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) -> String {
        let mut others: Vec<_> = (0..self.members.len()).filter(|&it| it != member).collect();
        rng.shuffle(&mut others);
        if kind == FaultKind::PartialPartition || rng.chance(0.3) {
            others.truncate(1 + draw_index(rng, others.len().max(2) - 1));
        }
        let (outgoing, incoming) = match kind {
            FaultKind::PartialPartition => (true, true),
            FaultKind::OneWay => pick(rng, &[(true, false), (false, true)]),
            _ => pick(rng, &[(true, false), (false, true), (true, true)]),
        };
        let mut links = Vec::new();
        links.extend(others.iter().filter(|_| outgoing).map(|&other| (member, other)));
        links.extend(others.iter().filter(|_| incoming).map(|&other| (other, member)));
        let port = pick(rng, &[Port::Log, Port::Log, Port::Consensus, Port::Archive]);
        if kind == FaultKind::DropPort {
            self.block_port(&links, port);
            return format!("port {port:?} on {links:?}");
        }
        for &(from, to) in &links {
            let (from, to) = (self.members[from].host, self.members[to].host);
            if kind == FaultKind::DropLong {
                self.world.set_link(from, to, LinkFaults { mtu: SHORT_MTU, ..Default::default() });
            } else {
                self.world.cut(from, to);
            }
        }
        format!("{links:?}")
    }

    /// Drops what the first member of each pair sends to a port of the second.
    fn block_port(&mut self, links: &[(usize, usize)], port: Port) {
        let host = |member: usize| self.members[member].host;
        let routes = links.iter().map(|&(from, to)| (host(from), host(to), port.of(to)));
        self.lasting.blocked_ports.extend(routes);
        self.set_filter();
    }

    fn drop_ingress(&mut self, member: usize, rng: &mut Rng) -> String {
        let (to, is_by_length) = (self.members[member].host, rng.chance(0.5));
        for &from in &self.client_hosts {
            if is_by_length {
                self.world.set_link(from, to, LinkFaults { mtu: SHORT_MTU, ..Default::default() });
            } else {
                self.lasting.blocked_ports.push((from, to, Port::Ingress.of(member)));
            }
        }
        if is_by_length {
            // A leader stays while it gets the messages of most clients.
            lock(&self.oracle).clients.fixed_length.get_or_insert(SHORT_MTU + 100);
        }
        self.set_filter();
        if is_by_length { "long datagrams" } else { "all datagrams" }.to_string()
    }

    /// Lets the leader's log reach only one follower, and then none. After a short failure of the
    /// whole network, all links work again except those between the old leader and other hosts than
    /// that follower.
    fn leave_one_neighbour(&mut self, leader: usize, rng: &mut Rng) -> Result<String, Failure> {
        let mut links: Vec<_> =
            (0..self.members.len()).filter(|&it| it != leader).map(|it| (leader, it)).collect();
        rng.shuffle(&mut links);
        for links in [&links[1..], &links[..1]] {
            self.block_port(links, Port::Log);
            self.run(Nanos::from_millis(280))?;
        }
        let hosts: Vec<_> = self.world.hosts().collect();
        hosts.iter().for_each(|&host| self.world.partition(&[host]));
        self.run(Nanos::from_millis(1_200))?;
        self.world.restore_links();
        self.lasting.blocked_ports.clear();
        self.set_filter();
        let pair = [leader, links[0].1].map(|member| self.members[member].host);
        for other in hosts.into_iter().filter(|host| !pair.contains(host)) {
            self.world.cut(pair[0], other);
            self.world.cut(other, pair[0]);
        }
        Ok(format!("reaches only member {}", links[0].1))
    }

    /// Keeps the log from as many followers as the leader can do without. Then repairs their links,
    /// and cuts the leader off from all hosts, so that the others need a vote of those followers.
    fn cut_off_after_failed_joins(
        &mut self,
        leader: usize,
        rng: &mut Rng,
    ) -> Result<String, Failure> {
        let mut late: Vec<_> = (0..self.members.len()).filter(|&it| it != leader).collect();
        rng.shuffle(&mut late);
        late.truncate(self.members.len() - self.plan.quorum());
        let from = self.members[leader].host;
        for &member in &late {
            let faults = LinkFaults { mtu: SHORT_MTU, ..Default::default() };
            self.world.set_link(from, self.members[member].host, faults);
        }
        self.operate_for(FAILED_JOINS_TIME)?;
        self.world.set_links(LinkFaults::default());
        self.world.partition(&[from]);
        Ok(format!("members {late:?} were late"))
    }

    /// Forgets all lasting faults, so that the next repair of links and hosts ends them. This
    /// happens only after the verdict, to compare the sick members with the sound ones.
    pub(super) fn end_lasting_faults(&mut self) {
        // An operator corrects the service, and starts the member again.
        let other_states = std::mem::take(&mut lock(&self.oracle).service_faults.other_states);
        for member in other_states {
            self.end_member(member, 0, &mut self.world.rng("corrected"), World::kill);
        }
        let mut oracle = lock(&self.oracle);
        oracle.queries.barred_members.clear();
        for &member in &self.lasting.sick {
            oracle.service_times.release(member);
            // Timeouts of the member may have expired while it was blocked.
            if self.lasting.has_host_fault(member) {
                self.members[member].fault_since_start.get_or_insert(FaultKind::StalledDisk);
            }
        }
        oracle.service_times.per_event.clear();
        oracle.service_times.slice_periods.clear();
        oracle.service_times.long_step = None;
        self.lasting = LastingFaults::default();
        self.liveness.end();
    }
}

impl Fixture {
    /// Begins a fault of [`FaultKind::LASTING`] on a member. From now until [`Fixture::finish`],
    /// the invariants of lasting faults are checked too.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn begin_lasting_fault(&mut self, member: usize, kind: FaultKind) -> Result<(), Failure> {
        self.simulation.begin_lasting_fault(kind, member, &mut self.rng)
    }

    /// Runs until a stall that the lasting faults cause would have been noticed.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn await_verdict(&mut self) -> Result<(), Failure> {
        self.simulation.await_verdict()?;
        self.simulation.check_lateness()
    }
}
