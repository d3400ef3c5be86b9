//! How a member that does not run installs a snapshot of another member.
//!
//! The log is committed up to the snapshot's position. There are three cases:
//!
//! - That position lies beyond the end of the old log. The member gives up the old log: the
//!   snapshot covers everything that the member has acknowledged and that can still be committed.
//! - The old log continues from the snapshot. The member keeps that log, and only adds the
//!   snapshot.
//! - Otherwise the member records a loss before it gives up the old log. It then does not vote
//!   until it has recovered the lost part of the log (rules H1 to H4 in
//!   docs/internals/election.md).
//!
//! The last step switches from the old state to the new one. The steps before it keep the old state
//! valid. Votes, incarnation and memberships stay as they are.

use alloc::vec;
use alloc::vec::Vec;

use wire::position::Position;

use super::{StorageRule, StorageRules};
use crate::id::LeadershipTermId;
use crate::log::term::TermTable;
use crate::snapshot::recovery::Recovery;

/// What a member has stored.
#[derive(Clone, Copy, Debug)]
pub struct StoredLog<'a> {
    /// Its terms, vote, newest snapshot and loss.
    pub directory: &'a Recovery,
    /// Where its recording of the log begins and ends; `None` if it has none.
    pub recording: Option<(Position, Position)>,
}

/// A durable write of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallStep {
    /// Record that the log, which ends at `end`, is lost from `position` on.
    RecordLoss {
        /// The position of the snapshot.
        position: Position,
        /// The end of the old log.
        end: Position,
    },
    /// Forget the pending truncation, which must not be applied to the new log. After a crash, the
    /// archive reports any corrupt part of the old log again.
    ClearTruncation,
    /// Store this candidate term.
    RaiseCandidateTerm(LeadershipTermId),
    /// Add the snapshot to the old log, in which its term begins at this position.
    AddSnapshot(Position),
    /// In one atomic write, replace terms, snapshots and log by the snapshot, the terms up to it,
    /// and an empty log that begins there.
    ReplaceLog,
}

impl StoredLog<'_> {
    /// The end of the usable part of the log; 0 if there is no log. `None` if the member cannot
    /// start, because it has no snapshot from which its log continues.
    #[must_use]
    pub fn usable_end(&self) -> Option<Position> {
        let Some((start, end)) = self.recording else { return Some(Position(0)) };
        let snapshot = self.directory.snapshot.map_or(Position(0), |(_, position, _)| position);
        (snapshot >= start).then_some(end.min(self.truncation().unwrap_or(end)))
    }

    /// The writes that install the snapshot at `position` in `term`; none if the member's own log
    /// reaches that far.
    #[must_use]
    pub fn install(
        &self,
        (term, position): (LeadershipTermId, Position),
        rules: StorageRules,
    ) -> Vec<InstallStep> {
        if self.usable_end() >= Some(position) {
            return Vec::new();
        }
        self.steps((term, position), rules)
    }

    /// Like [`Self::install`], for a member whose service cannot execute its log. That member is in
    /// the state of one without a usable snapshot, however far its log reaches. There are no writes
    /// if it has this snapshot or a newer one.
    #[must_use]
    pub fn install_over_unusable(
        &self,
        (term, position): (LeadershipTermId, Position),
        rules: StorageRules,
    ) -> Vec<InstallStep> {
        if self.directory.snapshot.is_some_and(|(_, own, _)| own >= position) {
            return Vec::new();
        }
        self.steps((term, position), rules)
    }

    fn steps(
        &self,
        (term, position): (LeadershipTermId, Position),
        rules: StorageRules,
    ) -> Vec<InstallStep> {
        if let Some(base) = self.base_of_continued_term(term, position) {
            return vec![InstallStep::AddSnapshot(base)];
        }
        let mut steps = Vec::new();
        // The loss is recorded even if the old log ends exactly at `position`: a later leadership
        // term may begin there, and the member may have acknowledged the start of that term, which
        // counts as an entry.
        let end = self.recording.map(|(_, end)| end).filter(|&end| end >= position);
        if let Some(end) = end.filter(|_| rules.has(StorageRule::LossBeforeInstall)) {
            steps.push(InstallStep::RecordLoss { position, end });
        }
        if !steps.is_empty() || self.truncation().is_some() {
            steps.push(InstallStep::ClearTruncation);
        }
        // A member stores a term before it follows the leader of that term (rule P1).
        if self.directory.candidate_term < term && rules.has(StorageRule::TermBeforeInstall) {
            steps.push(InstallStep::RaiseCandidateTerm(term));
        }
        steps.push(InstallStep::ReplaceLog);
        steps
    }

    fn truncation(&self) -> Option<Position> {
        self.directory.loss?.cut
    }

    /// Where `term` begins, if the log is intact and continues from `position` in that term.
    fn base_of_continued_term(
        &self,
        term: LeadershipTermId,
        position: Position,
    ) -> Option<Position> {
        let (start, end) = self.recording.filter(|_| self.truncation().is_none())?;
        let (terms, _) = TermTable::load(&self.directory.terms, end, true).ok()?;
        let (base, term_end) = (terms.base_of(term)?, terms.end_of(term).unwrap_or(end));
        (start <= position && base < position && position <= term_end).then_some(base)
    }
}

#[cfg(test)]
mod tests {
    use super::InstallStep::{
        AddSnapshot, ClearTruncation, RaiseCandidateTerm, RecordLoss, ReplaceLog,
    };
    use super::*;
    use crate::log::Loss;
    use crate::log::term::TermRecord;

    /// Terms 0 and 2, which begin at 0 and 64, without a snapshot.
    fn directory() -> Recovery {
        let record =
            |(term, base)| TermRecord { term: LeadershipTermId(term), base: Position(base) };
        let terms = [(0, 0), (2, 64)].map(record).to_vec();
        Recovery { terms, candidate_term: LeadershipTermId(2), ..Recovery::empty() }
    }

    /// The log ends at 128.
    fn steps(directory: &Recovery, start: i64, (term, position): (i64, i64)) -> Vec<InstallStep> {
        let log = StoredLog { directory, recording: Some((Position(start), Position(128))) };
        log.install((LeadershipTermId(term), Position(position)), StorageRules::default())
    }

    #[test]
    fn a_snapshot_within_a_usable_log_is_not_installed() {
        assert_eq!(steps(&directory(), 0, (2, 128)), []);
    }

    #[test]
    fn a_snapshot_beyond_the_log_replaces_it_after_its_term_is_stored() {
        assert_eq!(steps(&directory(), 0, (2, 160)), [ReplaceLog]);
        let expected = [RaiseCandidateTerm(LeadershipTermId(3)), ReplaceLog];
        assert_eq!(steps(&directory(), 0, (3, 160)), expected);
    }

    #[test]
    fn a_purged_log_without_a_snapshot_is_kept_if_it_continues_from_the_new_one() {
        assert_eq!(steps(&directory(), 32, (2, 96)), [AddSnapshot(Position(64))]);
    }

    #[test]
    fn a_log_that_the_service_cannot_execute_is_kept_or_its_loss_is_recorded() {
        let own = Some((LeadershipTermId(0), Position(32), 0));
        let directory = Recovery { snapshot: own, ..directory() };
        let log =
            StoredLog { directory: &directory, recording: Some((Position(0), Position(128))) };
        let steps = |term, at| {
            log.install_over_unusable((LeadershipTermId(term), Position(at)), Default::default())
        };
        assert_eq!(steps(0, 32), []);
        assert_eq!(steps(2, 96), [AddSnapshot(Position(64))]);
        assert_eq!(steps(2, 160), [ReplaceLog]);
        let loss = RecordLoss { position: Position(96), end: Position(128) };
        assert_eq!(steps(1, 96), [loss, ClearTruncation, ReplaceLog]);
    }

    #[test]
    fn a_loss_is_recorded_before_acknowledged_entries_are_given_up() {
        let loss = |position| RecordLoss { position: Position(position), end: Position(128) };
        assert_eq!(steps(&directory(), 96, (0, 32)), [loss(32), ClearTruncation, ReplaceLog]);
        let (term, acknowledged) = (LeadershipTermId(2), Position(128));
        let corrupt = Some(Loss { cut: Some(Position(64)), term, acknowledged });
        let directory = Recovery { loss: corrupt, ..directory() };
        assert_eq!(steps(&directory, 0, (2, 128)), [loss(128), ClearTruncation, ReplaceLog]);
        assert_eq!(steps(&directory, 0, (2, 160)), [ClearTruncation, ReplaceLog]);
    }
}
