//! Several lasting faults in a row (docs/internals/faults.md). A *sick* member runs, but one of its
//! parts makes no progress. Each fault is observed for longer than its bound, and then repaired.
//!
//! Besides the invariants of [`check`](super::check), these must hold:
//!
//! - I-36: while a sound majority runs, each message is answered. If that takes longer than the
//!   bound, the run goes on, and ends as [`LATE`].
//! - I-37: a fault causes at most three needless elections.
//! - I-39: a member whose state differs answers nothing.
//! - No member blames a service that is sound.

use std::collections::VecDeque;

use consensus::{
    Consensus, Control, ElectionState, MemberId, ModuleState, ProgressRule, Rules, Timeouts,
};
use wire::cluster::progress::{MemberCondition, StallCause};

use super::node::{Costs, Delays, Dropped, Node};
use super::{STEP_NS, World, steps};

const FAULTS_IN_A_ROW: usize = 3;
const FOREVER: u64 = steps(3_600_000);
/// The bound of I-36 is twice the limit of the work that waits, and 3 s.
const WAIT_MAX: u64 = steps(2 * 1_200 + 3_000);
const SERVICE_WAIT_MAX: u64 = steps(2 * 5_200 + 3_000);
/// The syncs in a row that an election adds to the bound.
const ELECTION_SYNCS: u64 = 40;
/// A message that has waited this much longer than the bound counts as never answered.
const LATENESS_MAX: u64 = steps(60_000);
const NEEDLESS_ELECTIONS_MAX: usize = 3;
/// The verdict on a run that has violated nothing but the bound of I-36 begins with this.
pub const LATE: &str = "I-36: late";
const RECOVERY_MAX: u64 = steps(30_000);
/// A client without an answer asks all members who leads, at this interval.
const CLIENT_PATIENCE: u64 = steps(700);
/// The time between duty cycles while there is a leader, and while there is none.
const STRIDES: (u64, u64) = (steps(40), steps(10));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    HungDisk,
    SlowDisk,
    HungService,
    SlowService,
    Starved,
    NoMemory,
    NoIngress,
    IngressGap,
    OtherState,
    CutLinks,
    Drop(Dropped),
    /// The leader has the longest log, and reaches only one member.
    OneNeighbour,
    /// The leader is cut off after followers have long failed to join it.
    LateFollowers,
    AllDisksSlow,
    LongStep,
    /// No fault: all members, or one follower, write a snapshot for longer than any timeout.
    LongSnapshot,
    /// No fault: a follower starts, and replays its log for longer than any timeout.
    LongReplay,
}

impl Fault {
    /// These may also hit a second member.
    const SIMPLE: [Self; 14] = [
        Self::HungDisk,
        Self::SlowDisk,
        Self::HungService,
        Self::SlowService,
        Self::Starved,
        Self::NoMemory,
        Self::NoIngress,
        Self::IngressGap,
        Self::OtherState,
        Self::CutLinks,
        Self::Drop(Dropped::LogPort),
        Self::Drop(Dropped::ArchivePort),
        Self::Drop(Dropped::ConsensusPort),
        Self::Drop(Dropped::LongDatagrams),
    ];
    pub const WITHOUT_SICK_MEMBER: [Self; 4] =
        [Self::AllDisksSlow, Self::LongStep, Self::LongSnapshot, Self::LongReplay];

    pub fn all() -> Vec<Self> {
        let prepared = [Self::OneNeighbour, Self::LateFollowers];
        [&Self::SIMPLE[..], &prepared, &Self::WITHOUT_SICK_MEMBER].concat()
    }
}

/// All clients together. They repeat their unanswered messages to each new leader.
#[derive(Debug, Default)]
struct Clients {
    interval: u64,
    window: usize,
    last_submission: u64,
    last_contact: u64,
    /// When each unanswered message was submitted.
    unanswered: VecDeque<u64>,
    /// The leader with its term, and where the first of these messages end in its log.
    leader: Option<(usize, i64)>,
    appended: VecDeque<usize>,
}

/// What the cluster has to achieve under the present fault.
#[derive(Debug, Default)]
struct Expectation {
    sick: Vec<usize>,
    wait_max: Option<u64>,
    /// Since when a sound majority has run without a further fault.
    since: u64,
    /// The elections since the last fault or crash.
    elections: usize,
    /// What each of them adds to `wait_max`.
    election_time: u64,
    false_causes: &'static [StallCause],
}

/// What one fault has cost.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    pub fault: Fault,
    /// The longest wait of a message while a sound majority ran.
    pub wait_ms: i64,
    pub elections: usize,
}

pub struct Run {
    world: World,
    clients: Clients,
    expected: Expectation,
    /// The mean time between snapshots.
    snapshot_interval: u64,
    are_snapshots_by_all: bool,
    next_snapshot: u64,
    /// Whether no message has been appended since the last request for a snapshot.
    is_snapshot_last: bool,
    snapshot_began: Option<u64>,
    history: Vec<String>,
    /// The verdict on the first message that was late.
    lateness: Option<Verdict>,
    /// The highest term that a member has won.
    won_term: i64,
    pub outages: Vec<Outage>,
}

type Verdict = Result<(), String>;

impl Run {
    pub fn new(seed: u64, switched_off: Option<ProgressRule>) -> Self {
        let members = if seed % 4 == 3 { 5 } else { 3 };
        let mut world = World::new(seed, members, Rules::default());
        world.skipped_progress_rule = switched_off;
        for index in 0..members {
            world.nodes[index].config.timeouts = Timeouts::fast();
            world.start(index);
        }
        let dice = &mut world.dice;
        world.without_reports = dice.one_in(5).then(|| dice.below(members as u64) as usize);
        let (window, snapshot) = (dice.pick(&[24, 100_000]), steps(dice.pick(&[0, 50, 300])));
        world.costs = Costs { window, snapshot, long_step: None };
        let (interval, window) = (steps(dice.pick(&[40, 120, 400])), dice.pick(&[1, 8, 16, 48]));
        Self {
            clients: Clients { interval, window, ..Clients::default() },
            expected: Expectation::default(),
            snapshot_interval: dice.pick(&[steps(2_000), steps(8_000), FOREVER]),
            are_snapshots_by_all: dice.one_in(2),
            next_snapshot: 0,
            is_snapshot_last: false,
            snapshot_began: None,
            history: Vec::new(),
            lateness: None,
            won_term: -1,
            outages: Vec::new(),
            world,
        }
    }

    /// Runs the faults that the seed draws.
    pub fn run(&mut self) -> Verdict {
        let faults = Fault::all();
        let drawn = [(); FAULTS_IN_A_ROW].map(|()| self.world.dice.pick(&faults));
        self.run_faults(&drawn)
    }

    pub fn run_faults(&mut self, faults: &[Fault]) -> Verdict {
        self.recover()?;
        for &fault in faults {
            self.outages.push(Outage { fault, wait_ms: 0, elections: 0 });
            self.begin(fault)?;
            self.observe()?;
            self.recover()?;
        }
        self.lateness.take().unwrap_or(Ok(()))
    }

    /// Ends the leader while all syncs take `sync_ms`. An election may take 30 syncs.
    pub fn elect_on_slow_disks(&mut self, sync_ms: u64) -> Verdict {
        self.recover()?;
        let (leader, sync, began) = (self.world.leader().unwrap(), steps(sync_ms), self.world.step);
        self.world.nodes.iter_mut().for_each(|node| node.delays.sync = sync);
        self.world.crash(leader);
        while self.world.leader().is_none() {
            if self.world.step > began + 30 * sync {
                return self.fail("no leader");
            }
            self.step()?;
        }
        Ok(())
    }

    fn note(&mut self, event: String) {
        self.history.push(format!("{}: {event}", self.world.step));
        (self.expected.since, self.expected.elections) = (self.world.step, 0);
    }

    fn fail(&self, violation: &str) -> Verdict {
        let World { step, costs, without_reports, .. } = &self.world;
        let Clients { interval, window, .. } = self.clients;
        Err(format!(
            "{violation} in step {step}, after {:?}; {costs:?}, without reports \
             {without_reports:?}, up to {window} messages, one in {interval} steps",
            self.history
        ))
    }

    fn begin(&mut self, fault: Fault) -> Verdict {
        let (leader, members) = (self.world.leader().unwrap(), self.world.nodes.len());
        let follower = (leader + 1 + self.world.dice.below(members as u64 - 1) as usize) % members;
        if !Fault::SIMPLE.contains(&fault) {
            self.finish_work()?;
            self.note(format!("{fault:?} under {leader}"));
            return match fault {
                Fault::OneNeighbour | Fault::LateFollowers => self.isolate(fault, leader, follower),
                _ => self.slow_down(fault, leader, follower),
            };
        }
        let member = if self.world.dice.one_in(4) { follower } else { leader };
        if !self.are_snapshots_by_all
            && self.world.without_reports.is_none()
            && self.world.dice.one_in(4)
        {
            self.finish_work()?;
            self.note(format!("a long snapshot on {follower}"));
            (self.world.nodes[follower].delays.snapshot, self.next_snapshot) =
                (steps(12_000), u64::MAX);
            self.request_snapshot(leader, follower);
            self.run_for(steps(1_000))?;
        }
        self.sicken(fault, member);
        if self.world.dice.one_in(3) {
            let pause = self.world.dice.below(steps(4_000));
            self.run_for(pause)?;
            let other = self.world.dice.below(members as u64) as usize;
            // docs/concepts/guarantees.md excepts two sick members beside one without reports.
            if members == 5 && self.world.dice.one_in(2) && self.world.without_reports.is_none() {
                let fault = self.world.dice.pick(&Fault::SIMPLE);
                self.sicken(fault, self.world.leader().unwrap_or(other));
            } else {
                self.note(format!("crash of {other}"));
                self.world.crash(other);
            }
        }
        Ok(())
    }

    /// Lets all members complete what is under way, which would become slow on only some of them.
    fn finish_work(&mut self) -> Verdict {
        let next_snapshot = std::mem::replace(&mut self.next_snapshot, u64::MAX);
        let window = std::mem::take(&mut self.clients.window);
        self.run_for(steps(1_000))?;
        (self.next_snapshot, self.clients.window) = (next_snapshot, window);
        Ok(())
    }

    /// Spares a member without reports, which never gives way, and one that is sick already.
    fn sicken(&mut self, fault: Fault, member: usize) {
        if self.world.without_reports == Some(member) || self.expected.sick.contains(&member) {
            return;
        }
        let leads = self.world.leader() == Some(member);
        let World { dice, nodes, step, .. } = &mut self.world;
        let (delays, mut links) = (&mut nodes[member].delays, Vec::new());
        match fault {
            Fault::HungDisk => delays.sync = FOREVER,
            Fault::SlowDisk => delays.sync = steps(dice.pick(&[100, 500, 1_000, 3_000])),
            Fault::HungService => delays.message = FOREVER,
            Fault::SlowService => delays.message = steps(dice.pick(&[100, 300, 500, 2_000])),
            Fault::Starved => delays.cycle = steps(dice.pick(&[100, 300])),
            Fault::NoMemory => delays.is_out_of_memory = true,
            Fault::NoIngress => delays.is_unreached_by_clients = true,
            Fault::IngressGap => delays.ingress_gap_since = Some(*step),
            Fault::OtherState => delays.state_differs = true,
            _ => links = self.break_links(fault, member),
        }
        let Delays { sync, message, cycle, .. } = self.world.nodes[member].delays;
        let delay = sync + message + cycle;
        // In a snapshot by all members, a disk that hangs looks like a service that does.
        let is_patient = delay > 0 && (fault != Fault::HungDisk || self.are_snapshots_by_all);
        let wait_max = if is_patient { SERVICE_WAIT_MAX } else { WAIT_MAX };
        self.expected.wait_max = self.expected.wait_max.max(Some(wait_max));
        self.expected.sick.push(member);
        let role = if leads { "leader" } else { "follower" };
        self.note(format!("{fault:?} on {role} {member} ({delay} steps, {links:?})"));
    }

    fn break_links(&mut self, fault: Fault, member: usize) -> Vec<(usize, usize)> {
        let World { dice, cut, dropped, .. } = &mut self.world;
        let members = cut.len();
        let hit = if dice.one_in(2) { u64::MAX } else { 1 + dice.below((1 << (members - 1)) - 1) };
        let (outgoing, incoming) = dice.pick(&[(true, false), (false, true), (true, true)]);
        let mut links = Vec::new();
        for offset in (1..members).filter(|offset| hit >> (offset - 1) & 1 == 1) {
            let other = (member + offset) % members;
            links.extend(outgoing.then_some((member, other)));
            links.extend(incoming.then_some((other, member)));
        }
        for &(from, to) in &links {
            match fault {
                Fault::Drop(part) => dropped[from][to] = Some(part),
                _ => cut[from][to] = true,
            }
        }
        links
    }

    fn isolate(&mut self, fault: Fault, leader: usize, follower: usize) -> Verdict {
        let members = self.world.nodes.len();
        if self.world.without_reports == Some(leader) {
            return Ok(());
        }
        if fault == Fault::LateFollowers {
            for offset in 1..=members / 2 {
                self.world.dropped[leader][(leader + offset) % members] =
                    Some(Dropped::LongDatagrams);
            }
            self.run_for(steps(10_000))?;
        } else {
            self.world.dropped[leader].fill(Some(Dropped::LogPort));
            for dropped in [None, Some(Dropped::LogPort)] {
                self.world.dropped[leader][follower] = dropped;
                self.run_for(steps(280))?;
            }
            self.world.cut.iter_mut().for_each(|row| row.fill(true));
            self.run_for(steps(1_200))?;
        }
        self.world.heal();
        for other in (0..members).filter(|&it| it != follower || fault == Fault::LateFollowers) {
            (self.world.cut[leader][other], self.world.cut[other][leader]) = (true, true);
        }
        (self.expected.sick, self.expected.wait_max) = (vec![leader], Some(WAIT_MAX));
        self.note(format!("{leader} is cut off"));
        Ok(())
    }

    /// Begins something slow for which no member is to blame.
    fn slow_down(&mut self, fault: Fault, leader: usize, follower: usize) -> Verdict {
        let (world, time) = (&mut self.world, steps(8_000));
        let delay = match fault {
            Fault::AllDisksSlow => {
                let sync = steps(world.dice.pick(&[300, 700, 1_500, 3_000]));
                world.nodes.iter_mut().for_each(|node| node.delays.sync = sync);
                self.note(format!("syncs take {sync} steps"));
                self.expected.election_time = ELECTION_SYNCS * sync;
                // A full window, a new segment and a snapshot each take several syncs in a row.
                20 * sync
            }
            Fault::LongStep => {
                world.costs.long_step = Some((world.check.committed.len() + 1, time));
                time
            }
            Fault::LongSnapshot => {
                self.expected.false_causes = &[StallCause::Service, StallCause::SlowService];
                let pause = if self.are_snapshots_by_all { time } else { 0 };
                self.expected.wait_max = Some(pause + WAIT_MAX);
                self.next_snapshot = u64::MAX;
                self.world.nodes.iter_mut().for_each(|node| node.delays.snapshot = time);
                self.world.nodes[follower].delays.message = steps(15);
                self.request_snapshot(leader, follower);
                self.run_for(time + steps(1_000))?;
                pause
            }
            _ => {
                (self.expected.false_causes, self.next_snapshot) =
                    (&[StallCause::Service], u64::MAX);
                world.crash(follower);
                let node = &mut world.nodes[follower];
                node.disk.snapshot = None;
                node.delays.message = (2 * time / node.disk.log.len() as u64).min(steps(1_000));
                (self.expected.sick, self.expected.wait_max) = (vec![follower], Some(WAIT_MAX));
                self.run_for(time)?;
                0
            }
        };
        self.expected.wait_max = Some(delay + WAIT_MAX);
        Ok(())
    }

    /// Runs for longer than the bound of I-36.
    fn observe(&mut self) -> Verdict {
        let Some(wait_max) = self.expected.wait_max else { return Ok(()) };
        let span = wait_max + self.clients.interval + steps(500);
        // A wait that began later gets its whole time too.
        while self.world.step <= self.expected.since + span
            || self.clients.unanswered.front().is_some_and(|&at| at <= self.expected.since + span)
        {
            self.step()?;
        }
        Ok(())
    }

    fn await_sound_members(&mut self, end: u64) -> Verdict {
        let target = self.world.check.committed.len() + 1;
        loop {
            let is_sound =
                |core: &Consensus| core.status().health().condition == MemberCondition::Sound;
            let is_done = self.world.nodes.iter().all(|node| {
                node.executed() >= target
                    && !node.lags()
                    && node.core.as_deref().is_some_and(is_sound)
            });
            if is_done && self.world.leader().is_some() {
                return Ok(());
            } else if self.world.step > end {
                return self.fail("I-20: not converged");
            }
            self.step()?;
        }
    }

    fn recover(&mut self) -> Verdict {
        self.expected = Expectation::default();
        self.world.heal();
        self.world.costs.long_step = None;
        self.world.nodes.iter_mut().for_each(|node| node.delays = Delays::default());
        self.next_snapshot = self.world.step + self.world.dice.below(self.snapshot_interval);
        let end = self.world.step + RECOVERY_MAX;
        self.await_sound_members(end)?;
        let pause = steps(500) + self.world.dice.below(steps(500));
        self.run_for(pause)?;
        self.await_sound_members(end)
    }

    fn run_for(&mut self, span: u64) -> Verdict {
        let end = self.world.step + span;
        while self.world.step < end {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Verdict {
        let is_joining = |core: &Consensus| core.status().election_state != ElectionState::Closed;
        let is_busy = self.clients.leader.is_none()
            || self.world.nodes.iter().any(|node| {
                let Some(core) = node.core.as_deref() else { return false };
                core.status().transfer().needs_service_position
                    || is_joining(core) && !self.expected.sick.contains(&node.index)
            });
        self.world.step += if is_busy { STRIDES.1 } else { STRIDES.0 };
        self.world.step_nodes(World::step_delayed_node);
        self.step_clients();
        self.measure()?;
        self.pause_after_snapshot();
        if let Some((leader, _)) = self.clients.leader
            && self.next_snapshot <= self.world.step
            && !self.is_snapshot_last
        {
            self.request_snapshot(leader, (leader + 1) % self.world.nodes.len());
            let pause = steps(100) + self.world.dice.below(2 * self.snapshot_interval);
            (self.next_snapshot, self.is_snapshot_last) = (self.world.step + pause, true);
        }
        self.violation().map_or(Ok(()), |violation| self.fail(&violation))
    }

    /// As the module does, serves the clients for as long as the last snapshot took.
    fn pause_after_snapshot(&mut self) {
        let leader = self.clients.leader.and_then(|(it, _)| self.world.nodes[it].core.as_ref());
        if leader.is_some_and(|core| core.status().module_state == ModuleState::Snapshot) {
            let (now, began) =
                (self.world.step, *self.snapshot_began.get_or_insert(self.world.step));
            self.next_snapshot = self.next_snapshot.max(now + (now - began).min(steps(20_000)));
        } else {
            self.snapshot_began = None;
        }
    }

    fn request_snapshot(&mut self, leader: usize, follower: usize) {
        let now = self.world.now();
        if self.are_snapshots_by_all {
            self.world.control(leader, Control::Snapshot);
        } else if let Some(core) = &mut self.world.nodes[leader].core {
            core.handle(now, consensus::Input::FollowerSnapshotRequest(MemberId(follower as i32)));
        }
    }

    fn step_clients(&mut self) {
        let Self { world, clients, .. } = self;
        let (step, leader) = (world.step, world.leader().map(|it| (it, world.nodes[it].term())));
        if std::mem::replace(&mut clients.leader, leader) != leader {
            clients.appended.clear();
        }
        if clients.last_submission + clients.interval <= step
            && clients.unanswered.len() < clients.window
        {
            clients.unanswered.push_back(step);
            clients.last_submission = step;
        }
        if clients.last_contact + CLIENT_PATIENCE <= step {
            (0..world.nodes.len()).for_each(|index| world.contact(index));
            clients.last_contact = step;
        }
        let Some((leader, _)) = leader else { return };
        while clients.appended.len() < clients.unanswered.len()
            && let Some(end) = world.offer(leader)
        {
            clients.appended.push_back(end);
            self.is_snapshot_last = false;
        }
        while clients.appended.front().is_some_and(|&end| end <= world.nodes[leader].executed()) {
            clients.appended.pop_front();
            clients.unanswered.pop_front();
            clients.last_contact = step;
            if world.nodes[leader].delays.state_differs {
                world.check.fail(format!("I-39: member {leader} answers with another state"));
            }
        }
    }

    /// Adds to the present outage, and checks I-36 and I-37.
    fn measure(&mut self) -> Verdict {
        let Self { world, clients, expected, outages, won_term, .. } = self;
        let running = world.nodes.iter().filter(|it| it.core.is_some());
        let term = running.map(Node::term).fold(*won_term, i64::max);
        let is_elected = std::mem::replace(won_term, term) < term;
        let (Some(wait_max), Some(outage)) = (expected.wait_max, outages.last_mut()) else {
            return Ok(());
        };
        let is_sound = |it: &&Node| it.core.is_some() && !expected.sick.contains(&it.index);
        if world.nodes.iter().filter(is_sound).count() <= world.nodes.len() / 2 {
            expected.since = world.step;
        }
        let wait = clients.unanswered.front().map_or(0, |&at| world.step - at.max(expected.since));
        outage.wait_ms = outage.wait_ms.max(wait as i64 * STEP_NS / 1_000_000);
        outage.elections += usize::from(is_elected);
        expected.elections += usize::from(is_elected);
        let begun = expected.elections + usize::from(clients.leader.is_none());
        let bound = wait_max + begun as u64 * expected.election_time;
        if expected.elections > expected.sick.len() + NEEDLESS_ELECTIONS_MAX {
            return self.fail("I-37: more than three needless elections");
        } else if wait > bound + LATENESS_MAX {
            return self.fail("I-36: no answer");
        } else if wait > bound && self.lateness.is_none() {
            self.lateness = Some(self.fail(LATE));
        }
        Ok(())
    }

    fn violation(&mut self) -> Option<String> {
        let Self { world, expected, .. } = self;
        let cores = || world.nodes.iter().filter_map(|it| Some((it.index, it.core.as_ref()?)));
        for cause in expected.false_causes {
            if let Some((index, _)) =
                cores().find(|(_, core)| core.status().health().stall == *cause)
            {
                return Some(format!("false alarm: member {index} reports {cause:?}"));
            }
        }
        world.check.violation.take()
    }
}
