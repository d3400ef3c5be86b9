//! Whether a running member may add a snapshot that it has copied from another member to its own.

use wire::position::Position;

use super::{StorageRule, StorageRules};
use crate::snapshot::recovery::SnapshotSet;

/// A complete copy, and the member that has made it.
#[derive(Clone, Copy, Debug)]
pub struct CopiedSnapshot<'a> {
    /// The snapshot at the source when the copy began.
    pub original: &'a SnapshotSet,
    /// The newest snapshot of the source now, if it still reports one.
    pub newest_at_source: Option<&'a SnapshotSet>,
    /// The position of the member's own newest snapshot; 0 without one.
    pub own_snapshot: Position,
    /// Where the member's log begins.
    pub log_start: Position,
    /// The member's commit position.
    pub committed: Position,
}

impl CopiedSnapshot<'_> {
    /// A member starts from its newest snapshot and continues with its own log. Only in the
    /// committed part is that log known to be the one from which the snapshot was made.
    #[must_use]
    pub fn is_usable(&self, rules: StorageRules) -> bool {
        let position = self.original.position;
        // If the source has other recordings for this position now, it has lost its files since the
        // copy began. The recordings that were copied may then hold other data.
        let is_replaced = self
            .newest_at_source
            .is_some_and(|set| set.position <= position && set != self.original);
        let is_in_log = (self.log_start..=self.committed).contains(&position)
            || !rules.has(StorageRule::CopyWithinLog);
        !is_replaced && is_in_log && position > self.own_snapshot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{LeadershipTermId, RecordingId};

    fn set(position: i64, recording: i64) -> SnapshotSet {
        SnapshotSet {
            term: LeadershipTermId(0),
            position: Position(position),
            timestamp: 0,
            module: RecordingId(recording),
            services: alloc::vec::Vec::new(),
        }
    }

    /// The member's log is committed from 64 to 128.
    fn is_usable(original: &SnapshotSet, at_source: Option<&SnapshotSet>, own: i64) -> bool {
        let copy = CopiedSnapshot {
            original,
            newest_at_source: at_source,
            own_snapshot: Position(own),
            log_start: Position(64),
            committed: Position(128),
        };
        copy.is_usable(StorageRules::default())
    }

    #[test]
    fn a_copy_must_lie_in_the_committed_log_and_be_newer_than_the_own_snapshot() {
        let usable = [32, 64, 128, 160].map(|position| is_usable(&set(position, 1), None, 0));
        assert_eq!(usable, [false, true, true, false]);
        assert!(!is_usable(&set(96, 1), None, 96));
    }

    #[test]
    fn a_copy_from_a_source_that_has_lost_its_files_since_is_not_used() {
        let sources = [set(96, 1), set(128, 2), set(96, 2), set(64, 1)];
        let usable = sources.map(|source| is_usable(&set(96, 1), Some(&source), 0));
        assert_eq!(usable, [true, true, false, false]);
    }
}
