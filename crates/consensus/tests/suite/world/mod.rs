//! A simulation of whole clusters of cores: network, disks, archives, services and clients, all
//! driven by a seed.
//!
//! One step is 5 ms. The network loses, duplicates, delays and reorders messages, and links fail in
//! one direction or both. Nodes crash between any two writes and restart from their disks. A log
//! entry has 32 bytes and a unique number, so that the checks can compare logs.

#![allow(dead_code, unreachable_pub, clippy::print_stdout)] // Each test uses a part of it.

pub mod check;
pub mod lasting;
pub mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use check::Check;
use consensus::repair::RepairRule;
use consensus::{
    Config, Control, ElectionState, Incarnation, Introduction, LeadershipTermId, MemberId,
    ProgressRule, Rules, Timeouts,
};
use node::{Costs, Disk, Dropped, Fetch, Message, Node};
use wire::time::{EpochNanos, Nanos, Now};

/// Length of a step in nanoseconds.
pub const STEP_NS: i64 = 5_000_000;

pub const fn steps(millis: u64) -> u64 {
    millis * 1_000_000 / STEP_NS as u64
}

/// Random numbers, made by the algorithm SplitMix64. The seed determines the whole run.
#[derive(Clone, Debug)]
pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// A number from 0 to `bound - 1`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound.max(1)
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// True in one of `bound` calls on average, and never if `bound` is 0.
    pub fn one_in(&mut self, bound: u64) -> bool {
        bound > 0 && self.below(bound) == 0
    }
}

/// A hash over all actions of a simulation, in their order. It is 0 unless it is enabled.
#[derive(Clone, Debug, Default)]
pub struct Digest(Option<DefaultHasher>);

impl Digest {
    pub fn enable(&mut self) {
        self.0 = Some(DefaultHasher::new());
    }

    pub fn add(&mut self, action: &dyn Debug) {
        if let Some(hasher) = &mut self.0 {
            format!("{action:?}").hash(hasher);
        }
    }

    pub fn value(&self) -> u64 {
        self.0.as_ref().map_or(0, Hasher::finish)
    }
}

/// Content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Message { session: i64 },
    Timer { id: i64 },
    Open { session: i64, correlation: i64 },
    Close { session: i64, reason: i32 },
    Action { action: i32, flags: i32 },
    Term { base: i64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Unique in a simulation, so that entries with equal content differ.
    pub number: u64,
    pub term: i64,
    /// Time of the event in milliseconds.
    pub time: i64,
    pub event: Event,
}

/// The live log of one leader.
#[derive(Clone, Debug)]
pub struct Stream {
    pub leader: usize,
    /// Index that the first entry of this stream has in the log of the cluster.
    pub base: usize,
    pub entries: Vec<Entry>,
    pub is_closed: bool,
    /// Whether the leader itself closed the stream. False if the stream ended with a crash.
    pub is_end_of_stream: bool,
}

/// How often faults occur. A field `*_one_in` with the value n means that one of n steps or
/// messages has this fault on average. 0 means never.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// Lost messages.
    pub loss_one_in: u64,
    /// Duplicated messages.
    pub double_one_in: u64,
    /// Longest time that a message takes, in steps.
    pub delay_steps: u64,
    /// Crashes of nodes.
    pub crash_one_in: u64,
    /// Changes of the links between nodes.
    pub cut_one_in: u64,
    /// Crashes between two writes or messages of one step, or in the middle of a write.
    pub torn_one_in: u64,
    /// Corruption of a log recording.
    pub corrupt_one_in: u64,
    /// Damage of a few entries, which members repair.
    pub damage_one_in: u64,
    /// How often a member gets an empty disk.
    pub replace_one_in: u64,
    /// Whether a network fault changes all links at random, and crashed nodes restart soon.
    pub is_harsh: bool,
}

impl Faults {
    pub const NONE: Self = Self {
        loss_one_in: 0,
        double_one_in: 0,
        delay_steps: 1,
        crash_one_in: 0,
        cut_one_in: 0,
        torn_one_in: 0,
        corrupt_one_in: 0,
        damage_one_in: 0,
        replace_one_in: 0,
        is_harsh: false,
    };

    /// Random faults, which leave time to serve between elections.
    pub fn rolled(dice: &mut Dice) -> Self {
        Self {
            loss_one_in: [0, 50, 10, 4][dice.below(4) as usize],
            double_one_in: [0, 20][dice.below(2) as usize],
            delay_steps: [1, 4, 20][dice.below(3) as usize],
            crash_one_in: [400, 800, 3_000][dice.below(3) as usize],
            cut_one_in: [0, 100, 300][dice.below(3) as usize],
            torn_one_in: [0, 200, 40][dice.below(3) as usize],
            corrupt_one_in: 0,
            damage_one_in: 0,
            replace_one_in: 0,
            is_harsh: false,
        }
    }

    /// Constant elections: links fail independently, and nodes crash and restart often.
    pub fn harsh(dice: &mut Dice) -> Self {
        Self {
            loss_one_in: [0, 10][dice.below(2) as usize],
            double_one_in: 0,
            delay_steps: [1, 10, 40][dice.below(3) as usize],
            crash_one_in: [80, 200, 600][dice.below(3) as usize],
            cut_one_in: [20, 60, 150][dice.below(3) as usize],
            torn_one_in: [0, 60][dice.below(2) as usize],
            corrupt_one_in: 0,
            damage_one_in: 0,
            replace_one_in: 0,
            is_harsh: true,
        }
    }
}

/// A message in flight.
pub struct Flight {
    /// The step in which the message arrives.
    pub due: u64,
    pub from: usize,
    pub to: usize,
    /// Sent with messages that can introduce a member: its incarnation, and the memberships that it
    /// knows. docs/internals/safety.md explains both.
    pub introduction: Option<Introduction>,
    pub message: Message,
}

pub struct World {
    pub dice: Dice,
    /// Number of steps so far.
    pub step: u64,
    pub nodes: Vec<Node>,
    /// The logs of all leaders, by session id.
    pub streams: BTreeMap<i32, Stream>,
    pub flights: Vec<Flight>,
    /// `cut[from][to]`: whether messages from one node to another are lost.
    pub cut: Vec<Vec<bool>>,
    /// The same for a part of the traffic.
    pub dropped: Vec<Vec<Option<Dropped>>>,
    pub costs: Costs,
    /// A member that knows nothing of progress, like a member of Aeron.
    pub without_reports: Option<usize>,
    /// A rule of progress that no member follows after its next start.
    pub skipped_progress_rule: Option<ProgressRule>,
    pub faults: Faults,
    pub next_number: u64,
    pub next_session: i32,
    pub next_correlation: i64,
    pub next_incarnation: i64,
    pub check: Check,
    /// Whether clients send messages, and operators requests.
    pub workload: bool,
    /// [`run`] sets `faults.replace_one_in` to this value.
    pub replace_one_in: u64,
    /// [`run`] sets `faults.damage_one_in` to this value.
    pub damage_one_in: u64,
    /// Longest time that a service takes to start.
    pub load_steps_max: u64,
    /// The pieces under way.
    pub fetches: Vec<Fetch>,
    /// A rule for holes that no member follows after its next start.
    pub skipped_rule: Option<RepairRule>,
    /// Members that send no introductions, like members of Aeron.
    pub silent: Vec<usize>,
    /// All changes of election states that occurred.
    pub transitions: BTreeSet<(ElectionState, ElectionState)>,
    /// Whether to print every change of a node. On if the environment variable `CONSENSUS_TRACE` is
    /// set.
    pub trace: bool,
    pub digest: Digest,
}

impl World {
    /// Starts a cluster without faults, whose members have empty disks.
    pub fn new(seed: u64, members: usize, rules: Rules) -> Self {
        let ids: Vec<MemberId> = (0..members as i32).map(MemberId).collect();
        let nodes = ids
            .iter()
            .map(|&id| {
                let mut config = Config::new(id, ids.clone());
                config.timeouts = Timeouts::fast();
                config.timeouts.session_timeout = Nanos::from_secs(2);
                config.rules = rules;
                config.log_term_length = 64 * 1024;
                Node::new(id.0 as usize, config)
            })
            .collect();
        let mut world = Self {
            dice: Dice(seed),
            step: 0,
            nodes,
            streams: BTreeMap::new(),
            flights: Vec::new(),
            cut: vec![vec![false; members]; members],
            dropped: vec![vec![None; members]; members],
            costs: Costs::default(),
            without_reports: None,
            skipped_progress_rule: None,
            faults: Faults::NONE,
            next_number: 1,
            next_session: 1,
            next_correlation: 1,
            next_incarnation: Incarnation::FIRST.0,
            check: Check::new(members),
            workload: true,
            replace_one_in: 0,
            damage_one_in: 0,
            load_steps_max: 0,
            fetches: Vec::new(),
            skipped_rule: None,
            silent: Vec::new(),
            transitions: BTreeSet::new(),
            trace: std::env::var_os("CONSENSUS_TRACE").is_some(),
            digest: Digest::default(),
        };
        for index in 0..members {
            world.start(index);
        }
        world
    }

    pub fn now(&self) -> Now {
        let mono = Nanos(1_000_000_000 + self.step as i64 * STEP_NS);
        Now { mono, epoch: EpochNanos(1_700_000_000_000_000_000 + mono.0) }
    }

    pub fn start(&mut self, index: usize) {
        let (seed, now) = (self.dice.roll(), self.now());
        self.check.totals.snapshot_restarts += u64::from(self.nodes[index].disk.snapshot.is_some());
        self.nodes[index].start(seed, now);
        self.delay_load(index);
        if let (Some(core), Some(rule)) = (&mut self.nodes[index].core, self.skipped_rule) {
            core.switch_off_for_repair(rule);
        }
        if let (Some(core), Some(rule)) = (&mut self.nodes[index].core, self.skipped_progress_rule)
        {
            core.switch_off(rule);
        }
        if seed.is_multiple_of(2) {
            self.report_holes(index);
        }
        self.check.restarted(index);
    }

    /// Crashes a node. It restarts after a random time.
    pub fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(core) = &node.core {
            self.check.totals.add(&core.status().counters);
        }
        node.crash();
        let delay = if self.faults.is_harsh { 60 } else { 400 };
        node.restart_at = self.step + 20 + self.dice.below(delay);
        self.check.totals.crashes += 1;
        self.end_reads(index);
        for stream in self.streams.values_mut().filter(|stream| stream.leader == index) {
            stream.is_closed = true;
        }
    }

    fn carries_messages(&self, from: usize, to: usize) -> bool {
        !self.cut[from][to] && self.dropped[from][to] != Some(Dropped::ConsensusPort)
    }

    /// Puts a message into the network, which may lose, duplicate and delay it.
    pub fn send(
        &mut self,
        from: usize,
        to: usize,
        introduction: Option<&Introduction>,
        message: &Message,
    ) {
        if !self.carries_messages(from, to) || self.dice.one_in(self.faults.loss_one_in) {
            return;
        }
        let copies = if self.dice.one_in(self.faults.double_one_in) { 2 } else { 1 };
        let is_silent = introduction.is_some() && self.silent.contains(&from);
        let introduction = if is_silent { Some(&Introduction::SILENT) } else { introduction };
        for _ in 0..copies {
            let due = self.step + 1 + self.dice.below(self.faults.delay_steps);
            let (introduction, message) = (introduction.cloned(), message.clone());
            self.flights.push(Flight { due, from, to, introduction, message });
        }
    }

    /// One step of all nodes.
    pub fn run_step(&mut self) {
        self.step += 1;
        self.inject_faults();
        self.step_fetches();
        self.step_nodes(|world, index| {
            world.deliver(index);
            world.step_node(index);
        });
    }

    fn step_nodes(&mut self, duty_cycle: fn(&mut Self, usize)) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].core.is_none() {
                if self.nodes[index].restart_at <= self.step {
                    self.start(index);
                }
                continue;
            }
            let before = self.trace.then(|| self.nodes[index].describe());
            duty_cycle(self, index);
            let after = self.trace.then(|| self.nodes[index].describe());
            if before != after {
                println!("{} {}", self.step, after.unwrap_or_default());
            }
        }
    }

    /// Runs `count` steps. Stops early if an invariant is violated.
    pub fn run_steps(&mut self, count: u64) {
        for _ in 0..count {
            self.run_step();
            if self.check.violation.is_some() {
                return;
            }
        }
    }

    fn inject_faults(&mut self) {
        let members = self.nodes.len();
        if self.dice.one_in(self.faults.crash_one_in) {
            let index = self.dice.below(members as u64) as usize;
            if self.nodes[index].core.is_some() {
                self.crash(index);
            }
        }
        if self.dice.one_in(self.faults.corrupt_one_in) {
            self.corrupt_log();
        }
        if self.dice.one_in(self.faults.damage_one_in) {
            self.damage_log();
        }
        if self.dice.one_in(self.faults.replace_one_in) {
            let index = self.dice.below(members as u64) as usize;
            self.replace_disk(index);
        }
        if self.dice.one_in(self.faults.cut_one_in) {
            self.check.totals.cuts += 1;
            // Under harsh faults, each link in each direction fails with a probability of 1/3.
            if self.faults.is_harsh {
                for from in 0..members {
                    for to in 0..members {
                        self.cut[from][to] = self.dice.one_in(3);
                    }
                }
                return;
            }
            let (a, b) =
                (self.dice.below(members as u64) as usize, self.dice.below(members as u64));
            // Otherwise all links work again, or one fails in one direction, or one node loses all
            // its links.
            match self.dice.below(4) {
                0 => self.cut.iter_mut().for_each(|row| row.fill(false)),
                1 => self.cut[a][b as usize] = true,
                _ => {
                    for other in 0..members {
                        self.cut[a][other] = true;
                        self.cut[other][a] = true;
                    }
                }
            }
        } else if self.faults.cut_one_in > 0 && self.dice.one_in(200) {
            self.cut.iter_mut().for_each(|row| row.fill(false));
        }
        if self.workload && self.dice.one_in(300) {
            let control =
                [Control::Snapshot, Control::Suspend, Control::Resume][self.dice.below(3) as usize];
            for index in 0..members {
                self.control(index, control);
            }
        }
        if self.workload && self.dice.one_in(100) {
            for index in 0..members {
                self.control(index, Control::Resume);
            }
        }
    }

    /// Corrupts the recording of a random member. Does nothing unless the other members with an
    /// intact log are a quorum.
    fn corrupt_log(&mut self) {
        let index = self.dice.below(self.nodes.len() as u64) as usize;
        let is_intact = |node: &&Node| {
            node.index != index && node.disk.loss.is_none() && !node.disk.is_corrupt()
        };
        let (intact, entries) =
            (self.nodes.iter().filter(is_intact).count(), self.nodes[index].disk.log.len());
        if intact > self.nodes.len() / 2 && entries > 0 {
            let from = self.dice.below(entries as u64) as usize;
            let corrupt_from = &mut self.nodes[index].disk.corrupt_from;
            *corrupt_from = Some(corrupt_from.map_or(from, |known| known.min(from)));
        }
    }

    /// Replaces the disk of a member by an empty one.
    ///
    /// A cluster survives this only if a majority of its members keep their data. So this does
    /// nothing while too many other members have not yet recovered from a replaced disk.
    pub fn replace_disk(&mut self, index: usize) {
        let target = self.check.committed.len();
        for node in &mut self.nodes {
            node.disk.forget_former(target);
        }
        let replaced_max = (self.nodes.len() - 1) / 2;
        let replaced = |node: &&Node| node.index != index && node.disk.former.is_some();
        if self.nodes.iter().filter(replaced).count() >= replaced_max {
            return;
        }
        if self.nodes[index].core.is_some() {
            self.crash(index);
        }
        self.check.totals.replaced += 1;
        self.next_incarnation += 1;
        let incarnation = Incarnation(self.next_incarnation);
        let former = std::mem::replace(&mut self.nodes[index].disk, Disk::empty(incarnation));
        self.nodes[index].disk.former = Some(Box::new(former));
    }

    fn deliver(&mut self, index: usize) {
        let mut flights = std::mem::take(&mut self.flights);
        let step = self.step;
        let due: Vec<Flight> =
            flights.extract_if(.., |flight| flight.to == index && flight.due <= step).collect();
        self.flights = flights;
        for flight in due {
            if let Some(introduction) = &flight.introduction {
                self.introduce(index, flight.from, introduction);
            }
            self.receive(index, flight.message);
        }
    }

    /// The active leader, if there is one. Of several, the one with the highest term.
    pub fn leader(&self) -> Option<usize> {
        let leads =
            |node: &&Node| node.core.as_deref().is_some_and(|core| core.status().is_leading);
        self.nodes.iter().filter(leads).max_by_key(|node| node.term()).map(|node| node.index)
    }

    /// Ends all faults and starts all nodes whose `restart_at` is not `u64::MAX`, which stands for
    /// never.
    pub fn heal(&mut self) {
        self.faults = Faults::NONE;
        self.dropped.iter_mut().for_each(|row| row.fill(None));
        self.cut.iter_mut().for_each(|row| row.fill(false));
        for node in self.nodes.iter_mut().filter(|node| node.restart_at != u64::MAX) {
            node.restart_at = self.step;
        }
    }

    /// Restarts member `index` with this member list, or stops it if the list does not name it.
    pub fn reconfigure(&mut self, index: usize, members: &[usize]) {
        let ids: Vec<MemberId> = members.iter().map(|&id| MemberId(id as i32)).collect();
        if self.nodes[index].core.is_some() {
            self.crash(index);
        }
        self.nodes[index].restart_at =
            if members.contains(&index) { self.step + 1 } else { u64::MAX };
        self.nodes[index].config.members = ids;
        self.check.counts_disks = false;
    }

    /// Checks that all members commit new entries and end their elections within `steps` after the
    /// faults have ended (I-20 in docs/internals/invariants.md).
    pub fn must_converge(&mut self, steps: u64) {
        let until = self.step + steps;
        // In entries. Every member has to commit 20 new ones.
        let target = self.check.committed.len() + 20;
        while self.step < until && self.check.violation.is_none() {
            self.run_step();
            // Most runs converge without reports of progress. But only with them does a candidate
            // skip the terms in which two others keep voting for each other.
            if until - self.step < steps / 2 {
                self.send_plain_reports();
            }
            let runs = |node: &&Node| node.restart_at != u64::MAX;
            let is_done = self.nodes.iter().filter(runs).all(|node| {
                node.core.as_ref().is_some_and(|core| {
                    core.status().commit_position.0 >= target as i64 * 32
                        && core.status().election_state == ElectionState::Closed
                })
            });
            if is_done {
                return;
            }
        }
        if self.check.violation.is_none() {
            let states: Vec<String> = self.nodes.iter().map(Node::describe).collect();
            self.check.violation = Some(format!("I-20: not converged: {states:#?}"));
        }
    }
}

/// Runs a cluster with faults for `steps`, then without faults until it has converged. Returns the
/// violation, if there is one.
pub fn run_with_faults(
    seed: u64,
    members: usize,
    rules: Rules,
    steps: u64,
) -> (Check, Option<String>) {
    run(World::new(seed, members, rules), seed, 0, steps)
}

/// Like [`run_with_faults`], but recordings also become corrupt.
pub fn run_with_corruption(
    seed: u64,
    members: usize,
    rules: Rules,
    steps: u64,
) -> (Check, Option<String>) {
    run(World::new(seed, members, rules), seed, 100, steps)
}

/// Like [`run_with_faults`], but entries are also damaged, on all members at once.
pub fn run_with_damage(
    seed: u64,
    members: usize,
    skipped_rule: Option<RepairRule>,
    steps: u64,
) -> (Check, Option<String>) {
    let mut world = World::new(seed, members, Rules::default());
    (world.damage_one_in, world.skipped_rule) = (40, skipped_rule);
    (0..members).for_each(|index| world.start(index));
    run(world, seed, 0, steps)
}

/// Like [`run_with_faults`], but members also get empty disks.
pub fn run_with_replaced_disks(
    seed: u64,
    members: usize,
    rules: Rules,
    steps: u64,
) -> (Check, Option<String>) {
    let mut world = World::new(seed, members, rules);
    world.replace_one_in = 150;
    run(world, seed, 0, steps)
}

/// Like [`run_with_faults`], but services may take long to start. Of four pairs of seeds, one also
/// has damaged entries, one empty disks, and one corrupt recordings.
pub fn run_with_slow_loads(
    seed: u64,
    members: usize,
    rules: Rules,
    steps: u64,
) -> (Check, Option<String>) {
    let mut world = World::new(seed, members, rules);
    let (damage, replace, corrupt) =
        [(0, 0, 0), (40, 0, 0), (0, 150, 0), (0, 0, 100)][(seed / 2 % 4) as usize];
    (world.load_steps_max, world.damage_one_in, world.replace_one_in) = (1_000, damage, replace);
    run(world, seed, corrupt, steps)
}

/// Runs `world` as [`run_with_faults`] describes. Odd seeds have harsh faults.
fn run(mut world: World, seed: u64, corrupt_one_in: u64, steps: u64) -> (Check, Option<String>) {
    let is_harsh = seed % 2 == 1;
    world.faults =
        if is_harsh { Faults::harsh(&mut world.dice) } else { Faults::rolled(&mut world.dice) };
    world.faults.corrupt_one_in = corrupt_one_in;
    world.faults.replace_one_in = world.replace_one_in;
    world.faults.damage_one_in = world.damage_one_in;
    world.run_steps(steps);
    if world.check.violation.is_none() {
        world.heal();
        world.must_converge(4_000);
    }
    for node in &world.nodes {
        if let Some(core) = &node.core {
            world.check.totals.add(&core.status().counters);
        }
    }
    let violation = world.check.violation.take();
    (world.check, violation)
}

pub fn term(id: i64) -> LeadershipTermId {
    LeadershipTermId(id)
}
