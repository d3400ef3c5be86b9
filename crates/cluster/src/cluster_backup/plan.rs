//! Decides what a backup has to copy. Does no I/O.

use consensus::{RecordingId, SnapshotEntry, TermRecord};
use wire::position::Position;

use super::pruning::MODULE_SERVICE_ID;
use crate::snapshots::remote::{Snapshot, Source, SourceError};

impl Source {
    pub(super) fn is_leader(&self) -> bool {
        self.leader == self.member.id
    }

    /// The consensus endpoint of the leader, if that is another member.
    pub(super) fn other_leader_endpoint(&self) -> Option<String> {
        let leader = self.members.iter().find(|it| it.id == self.leader && !self.is_leader());
        leader.map(|leader| leader.consensus.clone())
    }

    /// Whether a backup that copies from `current` may continue with this member. Another follower
    /// or an earlier leader would be no better.
    pub(super) fn may_follow(&self, current: &Self) -> bool {
        self.last_term.term >= current.last_term.term
            && (self.is_leader() || self.member.id == current.member.id)
    }

    /// Whether a replay from `earlier` is one from this member too. Each election ends it.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let key = |it: &Self| (it.member.id, it.log, it.last_term, it.commit_position);
        key(self) == key(earlier)
    }

    /// The error if the copy has other entries where the last term of the member begins.
    pub(super) const fn different_term(&self) -> SourceError {
        let TermRecord { term, base } = self.last_term;
        SourceError::DifferentTerm { member: self.member.id.0, term: term.0, base: base.0 }
    }

    /// Checks that the log of the member continues the copied one, whose leadership terms are
    /// `copied`.
    pub(super) fn check(&self, copied: &[TermRecord]) -> Result<(), SourceError> {
        let theirs = self.last_term;
        let newest = copied.iter().map(|record| record.term).max();
        if let Some(ours) = newest.filter(|&term| term > theirs.term) {
            let member = self.member.id.0;
            return Err(SourceError::Behind { member, theirs: theirs.term.0, ours: ours.0 });
        }
        match copied.iter().find(|record| record.term == theirs.term) {
            Some(ours) if ours.base != theirs.base => Err(SourceError::DifferentLog {
                term: theirs.term.0,
                ours: ours.base.0,
                theirs: theirs.base.0,
            }),
            _ => Ok(()),
        }
    }

    /// The recordings of the member's snapshot that the backup lacks. `copied` are the snapshots
    /// that the backup has.
    pub(super) fn missing_snapshots(&self, copied: &[SnapshotEntry]) -> Vec<Snapshot> {
        let key = |it: &SnapshotEntry| (it.term, it.position, it.service_id);
        let is_missing = |it: &&Snapshot| copied.iter().all(|known| key(known) != key(&it.entry));
        self.snapshots.iter().filter(is_missing).copied().collect()
    }

    /// The position of the member's newest snapshot.
    pub(super) fn snapshot_position(&self) -> Option<Position> {
        self.snapshots.iter().map(|it| it.entry.position).max()
    }

    /// Whether a copy of the log that ends at `end` has the beginning of the last term, and reaches
    /// the newest snapshot. A member cannot start from a snapshot that lies beyond the end of its
    /// log.
    pub(super) fn is_covered_by(&self, end: Position) -> bool {
        // `None` is less than any `Some`.
        Some(end) >= self.snapshot_position() && end > self.last_term.base
    }
}

/// The leadership terms that recording.log lacks, in ascending order. `known` are the terms that it
/// has. `found` are the terms that begin in the new part of the copied log, and `end` is the end of
/// that log. `snapshots` are those of the member.
///
/// The terms of the snapshots are included too. If the cluster has deleted the older part of the
/// log, the log may begin in the middle of a snapshot's term. Then only the snapshot shows where
/// that term begins.
pub(super) fn new_terms(
    known: &[TermRecord],
    found: &[TermRecord],
    snapshots: &[Snapshot],
    end: Position,
) -> Vec<TermRecord> {
    let begun = snapshots.iter().filter(|it| it.term_base < end);
    let snapshot_terms = begun.map(|it| TermRecord { term: it.entry.term, base: it.term_base });
    let mut terms: Vec<TermRecord> = Vec::new();
    for record in found.iter().copied().chain(snapshot_terms) {
        if known.iter().chain(&terms).all(|it| it.term != record.term) {
            terms.push(record);
        }
    }
    terms.sort_by_key(|record| record.term);
    terms
}

/// The recordings of the snapshots that have a hole, and that the copy can do without: it has an
/// intact snapshot from which its log, which begins at `log_start`, continues.
pub(super) fn dispensable_snapshots(
    entries: &[SnapshotEntry],
    has_hole: impl Fn(RecordingId) -> bool,
    log_start: Position,
) -> Vec<RecordingId> {
    let is_damaged = |entry: &&SnapshotEntry| {
        entries.iter().any(|it| it.position == entry.position && has_hole(it.recording_id))
    };
    let has_intact = entries.iter().any(|it| {
        it.service_id == MODULE_SERVICE_ID && it.position >= log_start && !is_damaged(&it)
    });
    entries.iter().filter(|it| has_intact && is_damaged(it)).map(|it| it.recording_id).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use consensus::LeadershipTermId;
    use wire::cluster::backup::{BackupResponse, Snapshot as Row};

    use super::*;

    const MEMBERS: &[u8] = b"0,a:1,a:2,a:3,a:0,a:5|1,b:1,b:2,b:3,b:0,b:5";

    fn record(term: i64, base: i64) -> TermRecord {
        TermRecord { term: LeadershipTermId(term), base: Position(base) }
    }

    fn row(log_position: i64, service_id: i32) -> Row {
        Row {
            recording_id: 9,
            leadership_term_id: 2,
            term_base_log_position: 64,
            log_position,
            timestamp: 5,
            service_id,
        }
    }

    pub(in super::super) fn source(member_id: i32, rows: &[Row]) -> Result<Source, SourceError> {
        Source::new(&BackupResponse {
            correlation_id: 7,
            log_recording_id: 3,
            log_leadership_term_id: 2,
            log_term_base_log_position: 64,
            last_leadership_term_id: 2,
            last_term_base_log_position: 64,
            commit_position_counter_id: 44,
            leader_member_id: 0,
            member_id: Some(member_id),
            snapshots: rows.into(),
            cluster_members: MEMBERS,
        })
    }

    #[test]
    fn a_reply_names_the_archive_of_its_member() {
        let source = source(1, &[]).unwrap();
        assert_eq!((source.member.archive.as_str(), source.log), ("b:5", RecordingId(3)));
        assert!(matches!(self::source(4, &[]), Err(SourceError::NotInMemberList(_))));
    }

    #[test]
    fn a_log_that_does_not_continue_the_copied_one_is_refused() {
        let source = source(1, &[]).unwrap();
        assert_eq!(source.check(&[]), Ok(()));
        assert_eq!(source.check(&[record(0, 0), record(2, 64)]), Ok(()));
        let behind = SourceError::Behind { member: 1, theirs: 2, ours: 3 };
        assert_eq!(source.check(&[record(3, 640)]), Err(behind));
        let other = SourceError::DifferentLog { term: 2, ours: 96, theirs: 64 };
        assert_eq!(source.check(&[record(0, 0), record(2, 96)]), Err(other));
    }

    #[test]
    fn only_missing_snapshots_are_copied() {
        let source = source(1, &[row(640, 0), row(640, -1)]).unwrap();
        assert_eq!(source.missing_snapshots(&[]), source.snapshots);
        let copied: Vec<_> = source.snapshots.iter().map(|it| it.entry).collect();
        assert!(source.missing_snapshots(&copied).is_empty());
        let older = SnapshotEntry { position: Position(320), ..copied[0] };
        assert_eq!(source.missing_snapshots(&[older]), source.snapshots);
    }

    #[test]
    fn a_damaged_snapshot_is_given_up_only_for_an_intact_one_that_the_log_continues() {
        let rows = [row(320, 0), row(320, -1), row(640, 0), row(640, -1)];
        let entries = source(1, &rows).unwrap().snapshots.into_iter().zip(0..);
        let entries: Vec<_> = entries
            .map(|(it, id)| SnapshotEntry { recording_id: RecordingId(id), ..it.entry })
            .collect();
        let given_up = |holes: &[i64], start| {
            dispensable_snapshots(&entries, |id| holes.contains(&id.0), Position(start))
        };
        assert_eq!(given_up(&[2], 320), [RecordingId(2), RecordingId(3)]);
        assert_eq!([given_up(&[2], 352), given_up(&[1, 2], 0), given_up(&[], 0)], [[]; 3]);
    }

    #[test]
    fn a_term_comes_from_the_log_or_else_from_the_snapshot() {
        let snapshots = source(1, &[row(640, 0), row(640, -1)]).unwrap().snapshots;
        let found = [record(4, 900), record(3, 700)];
        let expected = [record(2, 64), record(3, 700), record(4, 900)];
        let end = Position(960);
        assert_eq!(new_terms(&[], &found, &snapshots, end), expected);
        assert_eq!(new_terms(&expected[..2], &found, &snapshots, end), expected[2..]);
        // The copy has not reached the term of the snapshot yet.
        let first = [record(0, 0)];
        assert_eq!(new_terms(&[], &first, &snapshots, Position(64)), first);
    }

    #[test]
    fn a_copy_is_long_enough_once_it_has_the_last_term_and_reaches_the_snapshot() {
        let without_snapshot = source(1, &[]).unwrap();
        assert!(!without_snapshot.is_covered_by(Position(64)));
        assert!(without_snapshot.is_covered_by(Position(96)));
        let source = source(1, &[row(640, 0), row(640, -1)]).unwrap();
        assert!(!source.is_covered_by(Position(608)));
        assert!(source.is_covered_by(Position(640)));
    }
}
