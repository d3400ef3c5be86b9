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
/// Like the first, but panics at each command.
const PANICKING: i64 = 3;
/// No vote expires, so that those of members which have ended count too.
const NOW: Nanos = Nanos(0);

/// How many more steps of each kind may be taken.
#[derive(Clone, Copy, Debug, Hash)]
struct Bounds {
    commands: u8,
    markers: u8,
    restarts: u8,
    terms: u8,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Logged {
    Term,
    Command,
    Own(Entry),
}

#[derive(Clone, Debug, Hash)]
struct Member {
    gate: Gate,
    executed: usize,
    hash: i64,
    /// The position and the hash after each command: what a caller can see.
    outputs: Vec<(Position, i64)>,
    /// Computes other states than its build should.
    is_faulty: bool,
    /// Panics at each command, whatever its build is.
    panics: bool,
    /// The failures that it has found in the log too late, and has started again for.
    missed: Vec<i64>,
    has_ended: bool,
    receipt: Option<Receipt>,
}

impl Member {
    fn start(build: i64, receipt: Option<Receipt>) -> Self {
        let mut gate = Gate::new(build, receipt);
        gate.on_start(None, State { hash: Some(0), ..State::default() });
        let receipt = receipt.filter(|it| it.build != build);
        let (executed, hash, outputs, is_faulty, missed, has_ended) = Default::default();
        let panics = build == PANICKING;
        Self { gate, executed, hash, outputs, is_faulty, panics, missed, has_ended, receipt }
    }

    fn state(&self) -> State {
        State { hash: Some(self.hash), ..State::default() }
    }

    fn execute(&mut self, entry: Logged) {
        self.executed += 1;
        let (position, state) = (Position(self.executed as i64), self.state());
        let reached = self.gate.receipt_position();
        if self.gate.receipt().is_some_and(|it| it.log_position <= reached.0) {
            self.gate.check_receipt(reached, state.hash);
        }
        match entry {
            Logged::Term => self.gate.on_new_term(position),
            Logged::Command => {
                self.gate.before_entry();
                self.gate.on_command(position);
                let result = if self.panics || self.missed.contains(&position.0) {
                    self.gate.on_failure(position.0, 0);
                    PANICKING
                } else if self.is_faulty {
                    4
                } else {
                    self.gate.build()
                };
                self.hash = 5 * self.hash + result;
                self.outputs.push((position, self.hash));
            }
            Logged::Own(Entry::Marker(marker)) => {
                self.has_ended = self.gate.on_marker(&marker, position, state).is_err();
            }
            Logged::Own(Entry::Fingerprint(it)) => {
                self.has_ended = self.gate.on_fingerprint(&it).is_err();
            }
            Logged::Own(Entry::Failed(it))
                if self.gate.on_failed_entry(&it, position).is_some() =>
            {
                let missed = self.missed.iter().copied().chain(it.positions()).collect();
                *self = Self { missed, ..Self::start(self.gate.build(), self.receipt) };
            }
            Logged::Own(Entry::Format | Entry::Failed(_)) => {}
        }
    }
}

#[derive(Clone, Debug, Hash)]
struct World {
    log: Vec<Logged>,
    members: [Member; 3],
    leader: Option<(usize, Recorder)>,
    /// What callers have seen after each command.
    seen: Vec<i64>,
    /// The first build, and the one that is released.
    builds: [i64; 2],
    bounds: Bounds,
    rule_off: Option<FingerprintRule>,
    violation: Option<&'static str>,
}

impl World {
    /// An active cluster whose members answer at once.
    fn new(bounds: Bounds, rule_off: Option<FingerprintRule>) -> Self {
        Self::of_build(FIRST, bounds, rule_off)
    }

    fn of_build(build: i64, bounds: Bounds, rule_off: Option<FingerprintRule>) -> Self {
        let members = [(); 3].map(|()| Member::start(build, None));
        let builds = [build, if build == FIRST { CARELESS } else { FIRST }];
        let (log, leader, seen, violation) = Default::default();
        let mut world = Self { log, members, leader, seen, builds, bounds, rule_off, violation };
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
        let has_panics = self.builds[0] == PANICKING || self.members.iter().any(|it| it.panics);
        let member = &mut self.members[id];
        while let Some(&entry) = self.log.get(member.executed).filter(|_| !member.has_ended) {
            member.execute(entry);
            // A reload restarts the module too.
            self.leader.take_if(|it| it.0 == id && member.executed == 0);
            if let (Logged::Own(Entry::Marker(_)), Some((leader, recorder))) =
                (entry, &mut self.leader)
            {
                let own = member.gate.failures(0).filter(|_| *leader == id);
                own.for_each(|it| recorder.on_own_failure(it));
            }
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
            } else if has_panics && !member.panics {
                self.violation = Some("a program that does not panic has ended");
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
            log_position: member.gate.receipt_position().0,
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
                let [first, later] = self.builds;
                for (build, is_orderly) in [(first, false), (later, false), (later, true)] {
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
            let is_new = known.insert(hasher.hash_one(&next));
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

const SHORT: Bounds = Bounds { commands: 1, markers: 2, restarts: 1, terms: 1 };
const LONG: Bounds = Bounds { restarts: 2, ..SHORT };

#[test]
fn no_order_of_careless_releases_shows_a_caller_two_pasts() {
    assert!(with_releases(SHORT, None).is_ok());
    assert!(with_releases(Bounds { markers: 1, ..LONG }, None).is_ok());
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

#[test]
fn a_repaired_build_follows_each_failure_that_a_caller_may_have_seen() {
    assert_eq!(search(World::of_build(PANICKING, SHORT, None)).err(), None);
}

#[test]
#[ignore = "slow: `.ci/slow model-fingerprints` runs it"]
fn with_more_restarts_each_property_holds_only_with_its_rule() {
    assert!(with_releases(LONG, None).is_ok());
    assert!(with_releases(Bounds { markers: 1, restarts: 3, ..LONG }, None).is_ok());
    let unwitnessed = with_releases(LONG, Some(FingerprintRule::Witness));
    assert_eq!(unwitnessed, Err("a caller has seen two pasts"));
    let run = |rule_off| search(World::of_build(PANICKING, LONG, rule_off));
    println!("{LONG:?}: {} states", run(None).unwrap());
    let unlisted = run(Some(FingerprintRule::Failures));
    assert_eq!(unlisted, Err("a program that does not panic has ended"));
}

#[test]
fn no_caller_sees_the_panic_of_one_member_also_of_the_leader() {
    for id in 0..2 {
        let mut world = World::new(Bounds { commands: 2, markers: 3, restarts: 0, terms: 1 }, None);
        world.members[id].panics = true;
        assert_eq!(search(world).err(), None);
    }
}
