//! The steps that damage entries of a log and repair them. [`consensus::repair`] decides each, as
//! in the product. R1 to R6 are rules of docs/internals/election.md.
//!
//! A [`Disk`] keeps a damaged entry in `log`, where it stands for the original. Nobody can read it.
//! A term has one leader, so the content of an entry at a given index is its term.
//!
//! Pieces that are under way are not a part of the state. Instead their two ends are checked apart:
//! a source gives only entries of the term that the piece names, however long it reads
//! ([`Reading`]), and any such piece may arrive at any time (`Piece::of_term`).

use std::collections::BTreeSet;

use consensus::repair::{Hole, PieceClaim, may_give, may_take};
use consensus::{ArchiveInput, Input, LeadershipTermId, PeerMessage};
use wire::position::Position;

use crate::member::Ghost;
use crate::node::{Disk, Entry, Node, index_of, position_of};
use crate::run::Run;
use crate::setup::{PieceCheck, Setup};
use crate::world::{EventKey, State, World};

/// Maximum number of entries in a piece.
const PIECE_ENTRIES_MAX: usize = 4;

/// Consecutive entries that a member sends for a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Piece {
    /// Log index of the first entry.
    from: u8,
    /// The term for which the piece was requested.
    term: i8,
    /// The term of each entry.
    entries: [Option<i8>; PIECE_ENTRIES_MAX],
}

impl Piece {
    /// A piece of `count` entries, as a source with entries of `term` from the index `from` on has
    /// given it at some time.
    fn of_term(from: usize, term: i8, count: usize) -> Self {
        let entries = std::array::from_fn(|at| (at < count).then_some(term));
        Self { from: from as u8, term, entries }
    }
}

/// A step of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RepairEvent {
    /// The entry with this index is damaged. The member does not know that yet.
    Damage(u8),
    /// The archive finds the damage of the entry with this index.
    Notice(u8),
    /// The member restarts, and knows all its damage before the first tick.
    CheckedRestart,
    /// The member begins to read a piece from this index on.
    BeginRead(u8),
    /// A piece arrives.
    Take(Piece),
    /// The agent gives up the needed hole, as under a leader that answers no requests.
    GiveUp,
}

/// The read of a piece, which may end at any later time.
#[derive(Clone, Debug)]
pub struct Reading {
    from: usize,
    before: PieceClaim,
    /// The lowest index from `from` on that has had an entry of another term during the read.
    first_foreign: Option<usize>,
}

/// What a member knows of its damage. It is lost in a crash.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    /// The damaged entries that the archive has found.
    pub noticed: BTreeSet<usize>,
    reading: Option<Reading>,
}

impl Disk {
    /// The entry at this index, if it can be read.
    pub(crate) fn intact_entry(&self, index: usize) -> Option<Entry> {
        let is_readable = index >= self.log_start && !self.damaged.contains(&index);
        self.log.get(index).copied().filter(|_| is_readable)
    }
}

impl Node {
    /// Passes the words of the damage, and of what the member knows of it, to `word`.
    pub(crate) fn digest_damage(&self, word: &mut dyn FnMut(i64)) {
        for set in [&self.disk.damaged, &self.repair.noticed] {
            word(set.iter().map(|&index| 1 << index).sum());
        }
        if let Some(Reading { from, before, first_foreign }) = &self.repair.reading {
            // Without a claim the entry is gone, which only a truncation does.
            let now = self.core.status().piece_claim(position_of(*from));
            let is_cut = now.is_none_or(|now| now.cuts != before.cuts);
            let foreign = first_foreign.map_or(-1, |index| index as i64);
            [*from as i64, before.term.0, before.end.0, foreign, i64::from(is_cut)]
                .into_iter()
                .for_each(word);
        }
    }

    /// The log term and the position that this member reports in a canvass (R4).
    pub(crate) fn reported_log(&self) -> (LeadershipTermId, Position) {
        let end = self.core.status().append_position;
        (
            self.core.status().terms.last(),
            self.core.status().repair().needed_hole.map_or(end, |hole| hole.from),
        )
    }

    /// Tells the core of the holes that the archive has found.
    pub(crate) fn report_holes(&mut self) {
        let mut holes: Vec<Hole> = Vec::new();
        for &index in &self.repair.noticed {
            let (from, to) = (position_of(index), position_of(index + 1));
            match holes.last_mut().filter(|last| last.to == from) {
                Some(last) => last.to = to,
                None => holes.push(Hole::new(from, to)),
            }
        }
        let now = self.time();
        self.core.handle(now, Input::Holes(&holes));
    }

    /// The replay of the member's own log ends at a damaged entry. The core learns the cause only
    /// after it has begun to close the log.
    pub(crate) fn end_replay_at(&mut self, index: usize) {
        let (now, closed) = (self.time(), ArchiveInput::ImageClosed { is_end_of_stream: true });
        self.core.handle(now, Input::Archive(closed));
        self.repair.noticed.insert(index);
        self.report_holes();
    }

    /// The pieces that `source` gives at once for the holes of this member.
    pub(crate) fn pieces_from<'a>(&'a self, source: &'a Self) -> impl Iterator<Item = Piece> + 'a {
        self.repair.noticed.iter().filter_map(|&from| {
            let term = self.core.status().piece_claim(position_of(from))?.term;
            let claim = source.core.status().piece_claim(position_of(from));
            let end = index_of(may_give(term, claim, claim)?);
            let mut read = (from..end).map_while(|index| source.disk.intact_entry(index)).fuse();
            let entries = std::array::from_fn(|_| read.next().map(|entry| entry.term));
            entries[0].map(|_| Piece { from: from as u8, term: term.0 as i8, entries })
        })
    }

    /// Describes a read that may end now, and give an entry of another term.
    pub(crate) fn wrong_read(&self, setup: &Setup) -> Option<String> {
        let Reading { from, before, first_foreign } = self.repair.reading.as_ref()?;
        let rechecks = setup.skipped_check != Some(PieceCheck::AfterRead);
        let after = if rechecks {
            self.core.status().piece_claim(position_of(*from))
        } else {
            Some(*before)
        };
        let end = index_of(may_give(before.term, Some(*before), after)?);
        let (index, term) = (first_foreign.filter(|&index| index < end)?, before.term.0);
        Some(format!("R5: gives entry {index} as one of term {term}, but it is of another term"))
    }

    /// Describes a needed hole with which this member leads (R3).
    pub(crate) fn wrong_leadership(&self) -> Option<String> {
        let index =
            index_of(self.core.status().repair().needed_hole.filter(|_| self.leads())?.from);
        Some(format!("R3: leads although it cannot read entry {index}"))
    }

    /// Describes a message with which this member acknowledges a needed hole (R4).
    pub(crate) fn wrong_acknowledgement(&self, message: &PeerMessage) -> Option<String> {
        let position = match message {
            PeerMessage::AppendPosition(m) => m.log_position,
            PeerMessage::CanvassPosition(m) => m.log_position,
            _ => return None,
        };
        let index = index_of(
            self.core.status().repair().needed_hole.filter(|hole| hole.from < position)?.from,
        );
        Some(format!("R4: acknowledges entry {index}, which it knows to be damaged"))
    }

    /// Called after the log has changed.
    pub(crate) fn on_log_changed(&mut self) {
        let disk = &mut self.disk;
        disk.damaged.retain(|index| (disk.log_start..disk.log.len()).contains(index));
        self.repair.noticed.retain(|index| disk.damaged.contains(index));
        if let Some(Reading { from, before, first_foreign }) = &mut self.repair.reading {
            let is_foreign = |&index: &usize| i64::from(disk.log[index].term) != before.term.0;
            let found = (*from..disk.log.len()).find(is_foreign);
            *first_foreign = first_foreign.iter().copied().chain(found).min();
        }
    }
}

impl Run<'_> {
    /// Handles an event. Returns false if it cannot happen.
    pub(crate) fn handle_repair_event(&mut self, setup: &Setup, event: RepairEvent) -> bool {
        let node = &mut self.node;
        match event {
            RepairEvent::Damage(index) => return node.disk.damaged.insert(index.into()),
            RepairEvent::Notice(index) => {
                node.repair.noticed.insert(index.into());
                node.report_holes();
            }
            RepairEvent::CheckedRestart => {
                *node = Node::start(setup, node.id, node.is_alone, node.disk.clone());
                node.repair.noticed.clone_from(&node.disk.damaged);
                node.report_holes();
            }
            RepairEvent::BeginRead(from) => {
                let from = usize::from(from);
                let Some(before) = node.core.status().piece_claim(position_of(from)) else {
                    return false;
                };
                node.repair.reading = Some(Reading { from, before, first_foreign: None });
                node.on_log_changed();
                return true;
            }
            RepairEvent::Take(piece) => {
                if !self.take(setup, piece) {
                    return false;
                }
            }
            RepairEvent::GiveUp => {
                let now = node.time();
                node.core.handle(now, Input::GiveUpHole);
            }
        }
        self.handle_and_tick(&Input::Tick);
        true
    }

    /// Writes a piece into the holes. Returns false if nothing was written.
    fn take(&mut self, setup: &Setup, piece: Piece) -> bool {
        let from = usize::from(piece.from);
        let claim = self.node.core.status().piece_claim(position_of(from));
        let Some(end) = may_take(LeadershipTermId(piece.term.into()), claim) else { return false };
        let cuts = setup.skipped_check != Some(PieceCheck::OwnEnd);
        let entries = (from..).zip(piece.entries.into_iter().flatten());
        let mut is_written = false;
        for (index, term) in entries.filter(|&(index, _)| position_of(index) < end || !cuts) {
            if self.node.repair.noticed.remove(&index) {
                self.node.disk.damaged.remove(&index);
                is_written = true;
                let original = self.node.disk.log[index].term;
                if term != original {
                    self.violation = Some(format!(
                        "R5: repairs entry {index} of term {original} with one of term {term}"
                    ));
                }
            }
        }
        self.node.report_holes();
        is_written
    }
}

impl World {
    /// The events of this module that are possible at a member.
    pub(crate) fn repair_events(&self, state: &State, member: usize) -> Vec<EventKey> {
        let (setup, own) = (&self.setup, &self.member(state, member).node);
        let nodes = (0..setup.members).map(|other| &self.member(state, other).node);
        let indices = (own.disk.log_start..own.disk.log.len()).map(|index| index as u8);
        let mut events = Vec::new();
        if self.ghost(state).damages < setup.damages {
            events.extend(indices.clone().map(RepairEvent::Damage));
        }
        if setup.has_slow_pieces && nodes.clone().all(|node| node.repair.reading.is_none()) {
            events.extend(indices.map(RepairEvent::BeginRead));
        }
        if !own.disk.damaged.is_empty() {
            let unnoticed = own.disk.damaged.difference(&own.repair.noticed);
            events.extend(unnoticed.map(|&index| RepairEvent::Notice(index as u8)));
            events.extend(setup.has_crashes.then_some(RepairEvent::CheckedRestart));
            events.extend(setup.has_give_ups.then_some(RepairEvent::GiveUp));
            events.extend(nodes.flat_map(|source| own.pieces_from(source)).map(RepairEvent::Take));
        }
        for &from in own.repair.noticed.iter().filter(|_| setup.has_slow_pieces) {
            for count in 1..=(setup.entries - from).min(PIECE_ENTRIES_MAX) {
                let pieces = (0..setup.terms as i8).map(|term| Piece::of_term(from, term, count));
                events.extend(pieces.map(RepairEvent::Take));
            }
        }
        events.into_iter().map(EventKey::Repair).collect()
    }

    /// Checks that a step of `member` deletes no committed entry that was intact on its disk (R1).
    /// A member that gives up a hole may, but some log must still have the entry (R6).
    pub(crate) fn check_deletion(
        &self,
        (before, after): (&State, &State),
        member: usize,
        key: EventKey,
    ) -> Option<String> {
        let disk = |state, member| &self.member(state, member).node.disk;
        let ghost = self.ghost(before);
        if ghost.damages == 0 {
            return None;
        }
        let is_kept = |index: usize, entry| {
            let has_entry = |other| disk(after, other).log.get(index) == Some(entry);
            let gives_up = key == EventKey::Repair(RepairEvent::GiveUp);
            has_entry(member) || gives_up && (0..self.setup.members).any(has_entry)
        };
        let is_deleted = |&(index, entry): &(usize, _)| {
            disk(before, member).intact_entry(index).as_ref() == Some(entry)
                && !is_kept(index, entry)
        };
        let (index, _) = ghost.committed.iter().enumerate().find(is_deleted)?;
        Some(format!("deletes committed entry {index}, which was intact"))
    }
}

/// Whether the cluster has to serve again in spite of its damage, without the member `faulty`: each
/// entry that may be committed is intact on one of the others.
///
/// An entry may be committed if a quorum may have it, unless a newer log lacks it. The sound
/// members cannot know more than that. A member with a loss may have had any entry.
pub(crate) fn is_repairable(
    setup: &Setup,
    nodes: &[&Node],
    ghost: &Ghost,
    faulty: Option<usize>,
) -> bool {
    let sound = || nodes.iter().filter(|node| Some(node.id) != faulty);
    let log_of = |node: &Node| (node.core.status().terms.last(), node.disk.log.len());
    let is_gone = |node: &Node, index: usize| {
        let entry = Some(&node.disk.log[index]);
        let lacking =
            || sound().filter(|it| it.disk.loss.is_none() && it.disk.log.get(index) != entry);
        let may_be_committed = nodes.len() - lacking().count() >= setup.quorum()
            && lacking().all(|other| log_of(other) <= log_of(node));
        (may_be_committed || ghost.committed.get(index) == entry)
            && !sound().any(|other| other.disk.intact_entry(index).as_ref() == entry)
    };
    !sound().any(|node| node.disk.damaged.iter().any(|&index| is_gone(node, index)))
}
