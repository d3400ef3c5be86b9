//! The [holes](crate::repair) of this member's log, and what they keep the member from doing.

use alloc::vec::Vec;

use wire::position::Position;

use crate::context::Context;
use crate::id::LeadershipTermId;
use crate::interface::action::{ArchiveAction, Persist};
use crate::interface::config::Rules;
use crate::log::Loss;
use crate::log::term::TermRecord;
use crate::repair::{Hole, RepairRule};
use crate::state::control::ModuleState;

/// No frame is longer than a datagram.
const FRAME_BYTES_MAX: i64 = 64 * 1024;

/// The holes of this member's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holes {
    /// Ascending, and none is empty.
    pub(crate) ranges: Vec<Hole>,
    pub(crate) cuts: u64,
    /// The end that the archive has found while the log was being closed.
    pub(crate) repaired_end: Option<Position>,
    /// A term record that was dropped at the start (P3), although it begins so close to the end of
    /// the log that it would be valid if the last frame were longer than it seems.
    doubtful_term: Option<TermRecord>,
    pub(crate) switched_off: Option<RepairRule>,
}

impl Holes {
    /// The state at the start, with the stored term records and the end of the recording.
    pub(crate) fn new(terms: &[TermRecord], recorded: Position) -> Self {
        let is_near =
            |it: &&TermRecord| (1..FRAME_BYTES_MAX).contains(&it.base.0.saturating_sub(recorded.0));
        let doubtful_term = terms.iter().filter(is_near).max_by_key(|it| it.term).copied();
        Self { doubtful_term, ..Self::default() }
    }

    pub(crate) fn follows(&self, rule: RepairRule) -> bool {
        !Rules::ARE_SWITCHABLE || self.switched_off != Some(rule)
    }

    /// Forgets what lay beyond `end`, where the recording was truncated.
    pub(crate) fn on_truncated(&mut self, end: Position) {
        self.ranges.retain_mut(|hole| {
            hole.to = hole.to.min(end);
            hole.from < hole.to
        });
    }
}

impl Context {
    pub(crate) fn needed_hole(&self) -> Option<Hole> {
        let done = self.log.position.min(self.log.committed());
        self.holes.ranges.iter().find(|hole| hole.to > done).copied()
    }

    /// Whether a needed hole reaches the end of the log.
    pub(crate) fn is_end_damaged(&self) -> bool {
        self.needed_hole().is_some()
            && self.holes.ranges.last().is_some_and(|hole| hole.to >= self.log.recorded)
    }

    /// Whether this member is no candidate because of a hole, and hinders no other one (R3).
    /// The same holds while its services load their snapshot.
    pub(crate) fn stands_back(&self) -> bool {
        self.needed_hole().is_some() && self.holes.follows(RepairRule::StandBack)
            || self.control.state == ModuleState::Init && self.counters.elections > 0
    }

    /// The hole from which on this member acknowledges nothing (R4).
    pub(crate) fn unacknowledged_hole(&self) -> Option<Hole> {
        self.needed_hole().filter(|_| self.holes.follows(RepairRule::NoAcknowledgement))
    }

    /// The log with which this member compares that of a candidate (R2).
    pub(crate) fn voting_log(&self) -> (LeadershipTermId, Position) {
        match self.needed_hole() {
            Some(hole) if !self.holes.follows(RepairRule::VoteWithWholeEnd) => {
                let record = self.log.terms.records().iter().rfind(|it| it.base <= hole.from);
                (record.map_or(LeadershipTermId::NONE, |it| it.term), hole.from)
            }
            _ => self.own_log(),
        }
    }

    /// Begins to truncate the recording. The log must be closed.
    pub(crate) fn truncate(&mut self, position: Position) {
        self.holes.cuts += 1;
        self.out.archive(ArchiveAction::Truncate { position });
    }

    /// Cancels a stored truncation at a hole, which an earlier run has decided but not carried out
    /// (R1). If the log still has all that the member had acknowledged, nothing is lost.
    pub(crate) fn cancel_cut_at_hole(&mut self) {
        let is_in_hole = |cut| self.holes.ranges.iter().any(|it| (it.from..it.to).contains(&cut));
        let Some(loss) = self.loss.filter(|loss| loss.cut.is_some_and(is_in_hole)) else { return };
        let is_whole = self.own_log() >= (loss.term, loss.acknowledged);
        self.loss = (!is_whole).then_some(Loss { cut: None, ..loss });
        self.counters.regains += u64::from(is_whole);
        self.out.persist(self.loss.map_or(Persist::Regained, Persist::Loss));
    }

    /// If a hole reaches the end of the log, that end may lie within the last frame. A term record
    /// that was dropped at the start may then have been valid, and acknowledged, so it counts as
    /// lost (H1). If all members form the quorum, the others have that record too.
    pub(crate) fn record_doubtful_term(&mut self) {
        let is_lost =
            self.is_end_damaged() && self.members.others().count() >= self.config.quorum();
        if let Some(TermRecord { term, base }) = self.holes.doubtful_term.take_if(|_| is_lost) {
            let loss = Loss { cut: None, term, acknowledged: base };
            let loss = self.loss.map_or(loss, |known| known.and(loss));
            self.loss = Some(loss);
            self.counters.losses += 1;
            self.out.persist(Persist::Loss(loss));
        }
    }
}
