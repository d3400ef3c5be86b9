//! Explores every order of commands, markers, votes, restarts with another build and changes of the
//! leader, within bounds. It runs the real `Recorder` and `Gate` over one committed log: the other
//! searches of this crate show that members agree on that (docs/internals/fingerprints.md).

#![allow(clippy::print_stdout)]

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use cluster_service::fingerprints::{Gate, State};
use consensus::MemberId;
use consensus::fingerprints::{Entry, FingerprintRule, Intent, Recorder};
use wire::cluster::fingerprint::{Receipt, StateVote};
use wire::position::Position;
use wire::time::Nanos;

/// The build with which the cluster begins. The other one executes each command differently.
const FIRST: i64 = 1;
const CARELESS: i64 = 2;
/// No vote expires, so that those of members which have ended count too.
const NOW: Nanos = Nanos(0);

/// How many more steps of each kind may be taken.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    commands: u8,
    markers: u8,
    restarts: u8,
    terms: u8,
}

#[derive(Clone, Copy, Debug)]
enum Logged {
    Term,
    Command,
    Own(Entry),
}

#[derive(Clone, Debug)]
struct Member {
    gate: Gate,
    executed: usize,
    hash: i64,
    /// The position and the hash after each command: what a caller can see.
    outputs: Vec<(Position, i64)>,
    /// Computes other states than its build should.
    is_faulty: bool,
    has_ended: bool,
    receipt: Option<Receipt>,
}

impl Member {
    fn start(build: i64, receipt: Option<Receipt>) -> Self {
        let mut gate = Gate::new(build, receipt);
        gate.on_start(None, State { hash: Some(0), ..State::default() });
        let receipt = receipt.filter(|it| it.build != build);
        let (executed, hash, outputs, is_faulty, has_ended) = Default::default();
        Self { gate, executed, hash, outputs, is_faulty, has_ended, receipt }
    }

    fn state(&self) -> State {
        State { hash: Some(self.hash), ..State::default() }
    }

    fn execute(&mut self, entry: Logged) {
        self.executed += 1;
        let (position, state) = (Position(self.executed as i64), self.state());
        let last_event = self.gate.last_event();
        if self.gate.receipt().is_some_and(|it| it.log_position <= last_event.0) {
            self.gate.check_receipt(last_event, state.hash);
        }
        match entry {
            Logged::Term => self.gate.on_new_term(position),
            Logged::Command => {
                self.gate.before_entry();
                self.gate.on_command(position);
                self.hash = 4 * self.hash + if self.is_faulty { 3 } else { self.gate.build() };
                self.outputs.push((position, self.hash));
            }
            Logged::Own(Entry::Marker(marker)) => {
                self.has_ended = self.gate.on_marker(&marker, position, state).is_err();
            }
            Logged::Own(Entry::Fingerprint(it)) => {
                self.has_ended = self.gate.on_fingerprint(&it).is_err();
            }
            Logged::Own(Entry::Format) => {}
        }
    }
}

#[derive(Clone, Debug)]
struct World {
    log: Vec<Logged>,
    members: [Member; 3],
    leader: Option<(usize, Recorder)>,
    /// What callers have seen after each command.
    seen: Vec<i64>,
    bounds: Bounds,
    rule_off: Option<FingerprintRule>,
    violation: Option<&'static str>,
}

impl World {
    /// An active cluster whose members answer at once.
    fn new(bounds: Bounds, rule_off: Option<FingerprintRule>) -> Self {
        let members = [(); 3].map(|()| Member::start(FIRST, None));
        let (log, leader, seen, violation) = Default::default();
        let mut world = Self { log, members, leader, seen, bounds, rule_off, violation };
        world.elect(0);
        world.leader.iter_mut().for_each(|it| it.1.activate());
        for _ in 0..2 {
            assert!(world.append_own());
            (0..3).for_each(|id| world.catch_up(id));
        }
        assert!(world.members.iter().all(|it| it.gate.is_active() && it.gate.is_open()));
        Self { bounds, ..world }
    }

    fn end(&self) -> Position {
        Position(self.log.len() as i64)
    }

    fn elect(&mut self, id: usize) {
        let mut recorder = Recorder::new(MemberId(id as i32), 3, 1);
        self.rule_off.into_iter().for_each(|rule| recorder.switch_off(rule));
        self.leader = Some((id, recorder));
        self.catch_up(id);
        self.leader.iter_mut().for_each(|it| it.1.begin_term(NOW));
        self.log.extend(self.leader.iter().map(|_| Logged::Term));
    }

    /// Executes the whole log, shows callers what may leave after each entry, and votes.
    fn catch_up(&mut self, id: usize) {
        let has_faulty = self.members.iter().any(|it| it.is_faulty);
        let member = &mut self.members[id];
        while let Some(&entry) = self.log.get(member.executed).filter(|_| !member.has_ended) {
            member.execute(entry);
            let released = member.outputs.iter().filter(|it| member.gate.releases(it.0));
            for (index, &(_, hash)) in released.enumerate().filter(|_| !member.has_ended) {
                self.seen.extend((index == self.seen.len()).then_some(hash));
                if self.seen[index] != hash && !has_faulty {
                    self.violation = Some("a caller has seen two pasts");
                }
            }
        }
        if member.has_ended {
            if has_faulty && !member.is_faulty {
                self.violation = Some("one wrong member has ended a right one");
            }
            self.leader.take_if(|it| it.0 == id);
        } else if let Some((_, recorder)) = &mut self.leader {
            let vote = member.gate.vote(Position(member.executed as i64));
            recorder.on_vote(StateVote { member_id: id as i32, ..vote }, NOW);
        }
    }

    /// With the intent of a snapshot, a marker is due without a pause.
    fn append_own(&mut self) -> bool {
        let end = self.end();
        let Some((_, recorder)) = &mut self.leader else { return false };
        let Some(entry) = recorder.next_entry(Intent::Snapshot, end, NOW) else { return false };
        if matches!(entry, Entry::Marker(_)) && !spend(&mut self.bounds.markers) {
            return false;
        }
        recorder.on_appended(&entry, Position(end.0 + 1), NOW);
        self.log.push(Logged::Own(entry));
        true
    }

    fn append_command(&mut self) -> bool {
        let may = self.leader.as_ref().is_some_and(|it| !it.1.lacks_first_marker());
        self.log.push(Logged::Command);
        may && spend(&mut self.bounds.commands)
    }

    fn restart(&mut self, id: usize, build: i64, is_orderly: bool) -> bool {
        let member = &self.members[id];
        let is_leaving = is_orderly && !member.has_ended && member.executed > 0;
        let receipt = (is_leaving && member.gate.needs_receipts()).then(|| Receipt {
            log_position: member.gate.last_event().0,
            hash: member.hash,
            build: member.gate.build(),
            is_running: false,
        });
        self.members[id] = Member::start(build, receipt.or(member.receipt));
        self.leader.take_if(|it| it.0 == id);
        spend(&mut self.bounds.restarts)
    }

    fn successors(&self, mut add: impl FnMut(Self)) {
        let mut step = |change: &dyn Fn(&mut Self) -> bool| {
            let mut next = self.clone();
            if change(&mut next) {
                add(next);
            }
        };
        step(&Self::append_command);
        step(&Self::append_own);
        for id in 0..3 {
            if self.bounds.restarts > 0 {
                for (build, is_orderly) in [(FIRST, false), (CARELESS, false), (CARELESS, true)] {
                    step(&|it| it.restart(id, build, is_orderly));
                }
            }
            if !self.members[id].has_ended {
                step(&|it| {
                    it.catch_up(id);
                    true
                });
            }
            if !self.members[id].has_ended && self.leader.is_none() && self.bounds.terms > 0 {
                step(&|it| {
                    it.elect(id);
                    spend(&mut it.bounds.terms)
                });
            }
        }
    }
}

fn spend(count: &mut u8) -> bool {
    count.checked_sub(1).map(|rest| *count = rest).is_some()
}

/// Returns the number of states, or what one of them violates.
fn search(first: World) -> Result<usize, &'static str> {
    let (hasher, mut known, mut open) = (RandomState::new(), BTreeSet::new(), vec![first]);
    while let Some(world) = open.pop() {
        if let Some(violation) = world.violation {
            return Err(violation);
        }
        world.successors(|next| {
            let is_new = known.insert(hasher.hash_one(format!("{next:?}")));
            open.extend(is_new.then_some(next));
        });
    }
    Ok(known.len())
}

fn with_releases(bounds: Bounds, rule_off: Option<FingerprintRule>) -> Result<usize, &'static str> {
    let result = search(World::new(bounds, rule_off));
    println!("{bounds:?}: {result:?}");
    result
}

const SHORT: Bounds = Bounds { commands: 1, markers: 2, restarts: 2, terms: 1 };

#[test]
fn no_order_of_careless_releases_shows_a_caller_two_pasts() {
    assert!(with_releases(SHORT, None).is_ok());
    assert!(with_releases(Bounds { markers: 1, restarts: 3, ..SHORT }, None).is_ok());
    let unwitnessed = with_releases(SHORT, Some(FingerprintRule::Witness));
    assert_eq!(unwitnessed, Err("a caller has seen two pasts"));
}

#[test]
fn one_faulty_member_ends_no_other_also_as_the_leader() {
    let run = |faulty: usize, rule_off| {
        let bounds = Bounds { commands: 2, markers: 3, restarts: 0, terms: 1 };
        let mut world = World::new(bounds, rule_off);
        world.members[faulty].is_faulty = true;
        search(world)
    };
    assert!(run(0, None).is_ok() && run(1, None).is_ok());
    let of_leader = run(0, Some(FingerprintRule::Quorum));
    assert_eq!(of_leader, Err("one wrong member has ended a right one"));
}
