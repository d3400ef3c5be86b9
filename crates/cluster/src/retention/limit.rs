//! Decides up to which position a member may remove snapshots and purge its log. Does no I/O.

use consensus::{SnapshotEntry, SnapshotSet, newest_snapshot};
use wire::position::Position;

/// The newest `count` complete snapshots among valid entries, newest first.
pub(crate) fn newest_snapshots(
    entries: &[SnapshotEntry],
    service_count: usize,
    count: usize,
) -> Vec<SnapshotSet> {
    let (mut entries, mut sets) = (entries.to_vec(), Vec::new());
    while sets.len() < count
        && let Some(set) = newest_snapshot(&entries, service_count)
    {
        entries.retain(|entry| entry.position < set.position);
        sets.push(set);
    }
    sets
}

/// The position of the oldest of the `keep` newest snapshots. `snapshots` has the newest first.
///
/// Returns 0 while there are fewer than `keep` snapshots. The member then keeps its whole log, and
/// can still start if all snapshots are corrupt. Also returns 0 if `keep` is 0.
pub(crate) fn oldest_kept(snapshots: &[SnapshotSet], keep: usize) -> Position {
    let oldest = keep.checked_sub(1).and_then(|index| snapshots.get(index));
    oldest.map_or(Position(0), |set| set.position)
}

/// The highest position such that a quorum of members has a snapshot at that position or later.
/// `newest` has the position of each member's newest snapshot. Unknown positions are left out.
pub(super) fn covered_by_quorum(newest: impl Iterator<Item = Position>, quorum: usize) -> Position {
    let mut positions: Vec<Position> = newest.collect();
    positions.sort_unstable_by(|left, right| right.cmp(left));
    positions.get(quorum.saturating_sub(1)).copied().unwrap_or(Position(0))
}

#[cfg(test)]
mod tests {
    use consensus::{LeadershipTermId, RecordingId};

    use super::*;

    /// Entries from pairs of position and service id.
    fn entries(parts: &[(i64, i32)]) -> Vec<SnapshotEntry> {
        let entry = |&(position, service_id)| SnapshotEntry {
            recording_id: RecordingId(position + i64::from(service_id)),
            term: LeadershipTermId(0),
            position: Position(position),
            timestamp: 0,
            service_id,
        };
        parts.iter().map(entry).collect()
    }

    #[test]
    fn only_complete_snapshots_count_in_any_order_of_entries() {
        let entries = entries(&[(96, 0), (96, -1), (32, 0), (32, -1), (64, -1), (128, 0)]);
        let kept = |keep| oldest_kept(&newest_snapshots(&entries, 1, keep), keep).0;
        assert_eq!([0, 1, 2, 3].map(kept), [0, 96, 32, 0]);
    }

    #[test]
    fn a_snapshot_counts_only_if_a_quorum_has_it_or_a_newer_one() {
        let covered = |all: &[i64]| covered_by_quorum(all.iter().map(|&it| Position(it)), 2).0;
        assert_eq!([covered(&[96]), covered(&[32, 96]), covered(&[96, 32, 64])], [0, 32, 64]);
    }
}
