//! Invariants that must hold after every step. docs/internals/invariants.md explains I-1 to I-20,
//! and docs/internals/election.md the rules P1 and L3. A log entry has 32 bytes.

use std::collections::BTreeMap;

use consensus::{Counters, Incarnation};
use wire::position::Position;

use super::node::Disk;
use super::{Entry, Event};

/// Event counts of a run. Tests use them to check that faults occurred.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub crashes: u64,
    /// Network faults.
    pub cuts: u64,
    pub elections: u64,
    pub truncations: u64,
    /// Terms that were copied from the leader's archive.
    pub replications: u64,
    pub catchups: u64,
    pub snapshots: u64,
    /// Leaders that a member refused because of its vote in a higher term (V1).
    pub promises_kept: u64,
    /// Starts of members from a snapshot.
    pub snapshot_restarts: u64,
    /// Committed log entries.
    pub committed: u64,
    /// Crashes between two writes or messages of one step, or in the middle of a write.
    pub torn: u64,
    /// Times a member found that a part of its log was lost.
    pub losses: u64,
    /// Times a member recovered a lost part of its log.
    pub regains: u64,
    /// Replaced disks.
    pub replaced: u64,
    /// Damaged entries that were repaired.
    pub repaired: u64,
    /// Steps in which a member recorded the log while its service loaded a snapshot.
    pub steps_recording_only: u64,
}

impl Totals {
    pub fn add(&mut self, counters: &Counters) {
        self.elections += counters.elections;
        self.truncations += counters.truncations;
        self.replications += counters.replications;
        self.catchups += counters.catchups;
        self.snapshots += counters.snapshots;
        self.promises_kept += counters.promises_kept;
        self.losses += counters.losses;
        self.regains += counters.regains;
    }

    pub fn merge(&mut self, other: &Self) {
        self.crashes += other.crashes;
        self.cuts += other.cuts;
        self.elections += other.elections;
        self.truncations += other.truncations;
        self.replications += other.replications;
        self.catchups += other.catchups;
        self.snapshots += other.snapshots;
        self.promises_kept += other.promises_kept;
        self.snapshot_restarts += other.snapshot_restarts;
        self.committed += other.committed;
        self.torn += other.torn;
        self.losses += other.losses;
        self.regains += other.regains;
        self.replaced += other.replaced;
        self.repaired += other.repaired;
        self.steps_recording_only += other.steps_recording_only;
    }
}

#[derive(Debug)]
pub struct Check {
    /// All entries that any node has ever committed, by position.
    pub committed: Vec<Entry>,
    /// For each entry of `committed`, the term in which the entry was first committed. Leaders of
    /// later terms must have the entry.
    committed_in: Vec<i64>,
    /// The leader of each term.
    leaders: BTreeMap<i64, usize>,
    /// The candidate that each member voted for in each term. A member with a replaced disk counts
    /// as another one.
    votes: BTreeMap<((usize, Incarnation), i64), i32>,
    /// The commit position of each member.
    commits: Vec<i64>,
    /// The content of the snapshots, by log position.
    snapshots: BTreeMap<i64, Vec<String>>,
    /// How often each timer fired in the log.
    timers: BTreeMap<i64, usize>,
    /// Session id of the last service message in the log. These ids count up from `i64::MIN + 1`.
    service_messages: i64,
    /// Whether committed entries must be on more than half of all disks. Off when the member list
    /// changes.
    pub counts_disks: bool,
    pub totals: Totals,
    pub violation: Option<String>,
}

impl Check {
    pub fn new(members: usize) -> Self {
        Self {
            committed: Vec::new(),
            committed_in: Vec::new(),
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            commits: vec![0; members],
            snapshots: BTreeMap::new(),
            timers: BTreeMap::new(),
            service_messages: i64::MIN,
            counts_disks: true,
            totals: Totals::default(),
            violation: None,
        }
    }

    /// Reports a violation. Only the first one is kept.
    pub fn fail(&mut self, text: String) {
        self.violation.get_or_insert(text);
    }

    /// Called when a member has restarted. It has then forgotten its commit position.
    pub fn restarted(&mut self, index: usize) {
        self.commits[index] = 0;
    }

    /// Checks a vote: a member votes for one candidate per term, also over restarts (I-12), and
    /// only after the term is on disk (P1). `on_disk` is the candidate term on the member's disk.
    pub fn voted(
        &mut self,
        (index, incarnation): (usize, Incarnation),
        term: i64,
        candidate: i32,
        on_disk: i64,
    ) {
        let known = *self.votes.entry(((index, incarnation), term)).or_insert(candidate);
        if known != candidate {
            self.fail(format!("I-12: member {index} voted for {known} and {candidate} in {term}"));
        }
        if on_disk < term {
            self.fail(format!("P1: member {index} voted in {term} with {on_disk} on disk"));
        }
    }

    /// Checks a leader: it is the only one of its term (I-1), and has all entries that were
    /// committed in earlier terms (I-4). `log` is the log as the leader reads it.
    pub fn leads(&mut self, index: usize, term: i64, log: &[Entry]) {
        let before = self.leaders.insert(term, index);
        if before.is_some_and(|before| before != index) {
            self.fail(format!("I-1: members {before:?} and {index} both lead {term}"));
        }
        if before.is_none() {
            let lacks = (0..self.committed.len()).find(|&at| {
                self.committed_in[at] < term && log.get(at) != Some(&self.committed[at])
            });
            if let Some(at) = lacks {
                self.fail(format!("I-4: leader {index} of {term} lacks committed entry {at}"));
            }
        }
    }

    /// Checks an active leader: the record of its term is on more than half of the disks (L3).
    /// `bases` has the base of the term on each disk.
    pub fn serves(&mut self, index: usize, term: i64, bases: &[Option<Position>]) {
        let copies = bases.iter().filter(|base| **base == bases[index]).count();
        let is_on_few = copies * 2 <= bases.len() && self.counts_disks;
        if bases[index].is_none() || is_on_few {
            self.fail(format!("L3: {index} serves in term {term}, which is on {copies} disks"));
        }
    }

    /// Checks the new commit position `commit` of a member that leads or follows in `term`: I-3,
    /// I-5 and I-6. `log` is the log as that member reads it, `disks` has the disks of all
    /// members.
    pub fn commits(
        &mut self,
        (index, term): (usize, i64),
        commit: i64,
        log: &[Entry],
        disks: &[&Disk],
    ) {
        // After a loss the commit position may be beyond the end of the log.
        let (recorded, is_lossy) = (disks[index].log.len(), disks[index].loss.is_some());
        if commit < self.commits[index] {
            self.fail(format!("I-6: commit position of {index} fell to {commit}"));
        }
        if commit as usize > recorded * 32 && !is_lossy {
            self.fail(format!("I-6: {index} commits {commit} with {recorded} entries recorded"));
        }
        let from = self.commits[index] as usize / 32;
        self.commits[index] = commit;
        for at in from..commit as usize / 32 {
            if is_lossy && at >= log.len() {
                return;
            }
            let Some(entry) = log.get(at) else {
                self.fail(format!("I-6: member {index} commits {at}, which it does not have"));
                return;
            };
            if let Some(known) = self.committed.get(at) {
                if known != entry {
                    self.fail(format!("I-3: {index} commits {entry:?} at {at}, not {known:?}"));
                }
                continue;
            }
            let copies = disks.iter().filter(|disk| disk.held(at, entry)).count();
            if copies * 2 <= disks.len() && self.counts_disks {
                self.fail(format!("I-5: {index} commits {at}, which is on {copies} disks"));
            }
            self.check_entry(entry);
            self.committed.push(entry.clone());
            self.committed_in.push(term);
            self.totals.committed += 1;
        }
    }

    /// Checks a newly committed entry: timers and service messages occur once in the log, service
    /// messages in order, and timestamps do not decrease.
    fn check_entry(&mut self, entry: &Entry) {
        if self.committed.last().is_some_and(|last| last.time > entry.time) {
            self.fail(format!("I-6: the log time falls at {entry:?}"));
        }
        match entry.event {
            Event::Timer { id } => {
                let count = self.timers.entry(id).or_insert(0);
                *count += 1;
                if *count > 1 {
                    self.fail(format!("timer {id} fired twice"));
                }
            }
            Event::Message { session } if session < 0 => {
                if session != self.service_messages + 1 {
                    self.fail(format!("service message {session} out of order"));
                }
                self.service_messages = session;
            }
            _ => {}
        }
    }

    /// Checks that snapshots at equal positions are equal (I-15).
    pub fn snapshot(&mut self, position: i64, items: Vec<String>) {
        let known = self.snapshots.entry(position).or_insert_with(|| items.clone());
        if *known != items {
            let text = format!("I-15: snapshots at {position} differ: {known:#?} {items:#?}");
            self.fail(text);
        }
    }
}
