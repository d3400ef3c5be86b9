//! How far a member may remove its snapshots and its log.

use alloc::vec::Vec;

use wire::position::Position;

use super::{StorageRule, StorageRules};

/// What a member in service knows before a purge.
#[derive(Clone, Copy, Debug)]
pub struct Purge<'a> {
    /// The positions of its complete, durable snapshots, newest first.
    pub own_snapshots: &'a [Position],
    /// How many of them it keeps. With 0 it removes nothing.
    pub keep: usize,
    /// The position of the newest snapshot of each other member that is in service in this term.
    pub other_snapshots: &'a [Position],
    /// The quorum of the configured members.
    pub quorum: usize,
    /// Its commit position.
    pub committed: Position,
}

/// What a purge removes: first the snapshots, then the log. In the other order, a crash would leave
/// a snapshot that the member could fall back to, without the log that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgeLimits {
    /// The snapshots before this position.
    pub snapshots: Position,
    /// The log before this position.
    pub log: Position,
}

impl Purge<'_> {
    /// Nothing is removed while the member has fewer than `keep` snapshots: it can then still start
    /// if all of them are corrupt.
    #[must_use]
    pub fn limits(&self, rules: StorageRules) -> PurgeLimits {
        let oldest_kept = self.keep.checked_sub(1).and_then(|index| self.own_snapshots.get(index));
        let own = oldest_kept.copied().unwrap_or_default();
        let newest = self.other_snapshots.iter().chain(self.own_snapshots.first()).copied();
        let quorum = if rules.has(StorageRule::PurgeWithinQuorum) { self.quorum } else { 1 };
        let shared = covered_by_quorum(newest, quorum).min(self.committed);
        let snapshots = own.min(shared);
        let log = if rules.has(StorageRule::PurgeWithinOwnSnapshot) { snapshots } else { shared };
        PurgeLimits { snapshots, log }
    }
}

impl PurgeLimits {
    /// What may go now, if the member has just read its snapshot at `intact` without a fault. The
    /// older snapshots and the log are the only way to its state if that snapshot is damaged.
    #[must_use]
    pub fn before(self, intact: Position, rules: StorageRules) -> Self {
        let is_log_bound = rules.has(StorageRule::PurgeWithinOwnSnapshot);
        let log = if is_log_bound { self.log.min(intact) } else { self.log };
        Self { snapshots: self.snapshots.min(intact), log }
    }
}

/// The highest position such that a quorum of members has a snapshot at that position or later.
/// `newest` has the position of each member's newest snapshot. Unknown positions are left out.
pub fn covered_by_quorum(newest: impl Iterator<Item = Position>, quorum: usize) -> Position {
    let mut positions: Vec<Position> = newest.collect();
    positions.sort_unstable_by(|left, right| right.cmp(left));
    positions.get(quorum.saturating_sub(1)).copied().unwrap_or(Position(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(keep: usize, others: &[i64], committed: i64) -> i64 {
        let others: Vec<_> = others.iter().copied().map(Position).collect();
        let purge = Purge {
            own_snapshots: &[Position(96), Position(32)],
            keep,
            other_snapshots: &others,
            quorum: 2,
            committed: Position(committed),
        };
        let limits = purge.limits(StorageRules::default());
        assert_eq!(limits.log, limits.snapshots);
        limits.log.0
    }

    #[test]
    fn the_log_is_kept_from_the_oldest_kept_snapshot_on() {
        assert_eq!([0, 1, 2, 3].map(|keep| limit(keep, &[128], 128)), [0, 96, 32, 0]);
    }

    #[test]
    fn a_snapshot_counts_only_if_a_quorum_has_it_or_a_newer_one() {
        assert_eq!([&[][..], &[32], &[32, 64]].map(|others| limit(1, others, 128)), [0, 32, 64]);
    }

    #[test]
    fn nothing_beyond_a_snapshot_that_was_read_back_is_removed() {
        let at = |it| PurgeLimits { snapshots: Position(it), log: Position(it) };
        let proven = [0, 32, 128].map(|it| at(96).before(Position(it), StorageRules::default()));
        assert_eq!(proven, [0, 32, 96].map(at));
    }

    #[test]
    fn nothing_beyond_the_commit_position_is_removed() {
        assert_eq!(limit(1, &[128], 64), 64);
    }
}
