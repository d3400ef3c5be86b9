//! Damaged entries, and their repair with pieces of other members: rules R1 to R5 of
//! docs/internals/election.md. A damaged entry stays in [`Disk::log`](super::Disk::log), where it
//! stands for the original.

use consensus::Input;
use consensus::LeadershipTermId;
use consensus::repair::{Hole, PieceClaim, may_give, may_take};
use wire::position::Position;

use crate::world::{Entry, World};

/// Maximum number of entries in a piece.
const PIECE_ENTRIES_MAX: usize = 8;

/// The way of one piece, from the request to its arrival. Each stage takes a random time.
pub struct Fetch {
    asker: usize,
    source: usize,
    /// Index of the first entry.
    from: usize,
    term: LeadershipTermId,
    stage: Stage,
}

enum Stage {
    Requested,
    Reading(Option<PieceClaim>),
    Read(Option<PieceClaim>, Vec<Entry>),
    Sent(Vec<Entry>),
}

fn position(index: usize) -> Position {
    Position(index as i64 * 32)
}

impl World {
    /// Damages up to three entries of a random member, often near the end of its log. Spares an
    /// entry if other disks have it, but none of them intact.
    pub fn damage_log(&mut self) {
        let index = self.dice.below(self.nodes.len() as u64) as usize;
        let length = self.nodes[index].disk.log.len();
        let reach = if self.dice.one_in(2) { 10 } else { length as u64 };
        let from = length.saturating_sub(1 + self.dice.below(reach) as usize);
        for at in from..length.min(from + 1 + self.dice.below(3) as usize) {
            let entry = self.nodes[index].disk.log.get(at);
            let others = self.nodes.iter().filter(|node| node.index != index);
            let mut copies = others.filter(|node| node.disk.log.get(at) == entry).peekable();
            if copies.peek().is_none() || copies.any(|node| !node.disk.damaged.contains(&at)) {
                self.nodes[index].disk.damaged.insert(at);
            }
        }
    }

    /// Tells the core of all damaged entries.
    pub fn report_holes(&mut self, index: usize) {
        let (now, node) = (self.now(), &mut self.nodes[index]);
        let hole = |&at: &usize| Hole::new(position(at), position(at + 1));
        let holes: Vec<Hole> = node.disk.damaged.iter().map(hole).collect();
        if let Some(core) = &mut node.core {
            core.handle(now, Input::Holes(&holes));
        }
    }

    /// Now and then, a member finds its damage, and asks a random member for a piece.
    pub(super) fn find_holes(&mut self, asker: usize) {
        let count = self.nodes[asker].disk.damaged.len() as u64;
        if count == 0 || !self.dice.one_in(20) {
            return;
        }
        if self.needs_backup() {
            self.nodes[asker].disk.damaged.clear();
            return self.report_holes(asker);
        }
        self.report_holes(asker);
        let damaged = &self.nodes[asker].disk.damaged;
        let from = *damaged.iter().nth(self.dice.below(count) as usize).unwrap();
        let source = self.dice.below(self.nodes.len() as u64) as usize;
        if let Some(PieceClaim { term, .. }) = self.claim(asker, from) {
            self.fetches.push(Fetch { asker, source, from, term, stage: Stage::Requested });
        }
    }

    /// Whether the faults have left a case for `coracle backup repair`. An entry that is gone
    /// everywhere is dropped only if a quorum of voters lacks it, and a loss may take a vote away.
    fn needs_backup(&self) -> bool {
        let disks = || self.nodes.iter().map(|node| &node.disk);
        let able = disks().filter(|disk| {
            let has_copy = |&at: &usize| disks().any(|it| it.intact_entry(at) == disk.log.get(at));
            disk.loss.is_none() && disk.damaged.iter().all(has_copy)
        });
        self.faults.damage_one_in == 0
            && disks().any(|it| it.loss.is_some())
            && able.count() <= self.nodes.len() / 2
    }

    /// Takes some of the pieces under way to their next stage.
    pub fn step_fetches(&mut self) {
        for fetch in std::mem::take(&mut self.fetches) {
            let next = if self.dice.one_in(4) { self.advance_fetch(fetch) } else { Some(fetch) };
            self.fetches.extend(next);
        }
    }

    /// Forgets the reads of a member that has crashed.
    pub fn end_reads(&mut self, source: usize) {
        self.fetches.retain(|it| it.source != source || matches!(it.stage, Stage::Sent(_)));
    }

    fn claim(&self, index: usize, at: usize) -> Option<PieceClaim> {
        self.nodes[index].core.as_ref()?.status().piece_claim(position(at))
    }

    fn advance_fetch(&mut self, fetch: Fetch) -> Option<Fetch> {
        let Fetch { asker, source, from, term, stage } = fetch;
        let stage = match stage {
            Stage::Requested if self.cut[asker][source] => return None,
            Stage::Requested => Stage::Reading(self.claim(source, from)),
            Stage::Reading(before) => {
                let read = (from..).map_while(|at| self.nodes[source].disk.intact_entry(at));
                Stage::Read(before, read.take(PIECE_ENTRIES_MAX).cloned().collect())
            }
            Stage::Read(before, mut entries) => {
                let end = may_give(term, before, self.claim(source, from))?;
                entries.truncate(end.0 as usize / 32 - from);
                Stage::Sent(entries)
            }
            Stage::Sent(_) if self.cut[source][asker] => return None,
            Stage::Sent(entries) => {
                let end = may_take(term, self.claim(asker, from))?;
                let entries = (from..).zip(entries).filter(|(at, _)| position(*at) < end);
                entries.for_each(|(at, entry)| self.fill(asker, at, &entry));
                self.report_holes(asker);
                return None;
            }
        };
        Some(Fetch { asker, source, from, term, stage })
    }

    /// Writes an entry if it is damaged, and checks that it equals the original.
    fn fill(&mut self, index: usize, at: usize, entry: &Entry) {
        let disk = &mut self.nodes[index].disk;
        if disk.damaged.remove(&at) {
            self.check.totals.repaired += 1;
            if disk.log[at] != *entry {
                self.check.fail(format!("R5: {index} repairs {:?} with {entry:?}", disk.log[at]));
            }
        }
    }

    /// In a run with damage, checks that a truncation deletes no committed entry.
    pub(super) fn check_truncation(&mut self, index: usize, position: Position) {
        let (disk, at) = (&self.nodes[index].disk, position.0 as usize / 32);
        let is_committed =
            disk.log.get(at).is_some_and(|it| self.check.committed.get(at) == Some(it));
        if is_committed && self.damage_one_in > 0 {
            self.check.fail(format!("R1: {index} deletes committed entry {at}"));
        }
    }
}
