//! The counters of snapshots and purges. Aeron has none of them. The key of each is the cluster id.

use client::CounterTypeId;

/// A counter that exists while the consensus module runs. Counts begin at 0 at each start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotCounter {
    /// The position at which this member's recording of the log begins.
    LogStart = 910,
    /// How often this member has removed segments from the start of its log.
    Purges = 911,
    /// Number of old snapshots that this member has removed.
    Removed = 912,
    /// Number of snapshots that this member has taken alone as a follower, while the other members
    /// continued to serve clients.
    TakenAlone = 913,
    /// Number of snapshots that this member has copied from another one.
    Copied = 914,
    /// On the leader: the position of the last snapshot that was requested of a follower, and that
    /// a quorum has. 0 before the first.
    FollowerResult = 916,
    /// How many snapshots this member keeps because its log asks for purges; 0 if that does not.
    /// Exists only if the service is typed, the archive syncs, and no option decides.
    LoggedKeep = 917,
}

wire::counters! {
    pub(crate) const COUNTERS;
    /// Start of the log.
    LOG_START = SnapshotCounter::LogStart as i32, "Cluster log start position"
        => "member_log_start_position_bytes";
    /// How often segments were removed from the start of the log.
    PURGES = SnapshotCounter::Purges as i32, "Cluster log purge count";
    /// Old snapshots removed.
    REMOVED = SnapshotCounter::Removed as i32, "Cluster removed snapshot count"
        => "member_removed_snapshots_total";
    /// Snapshots that only this member took, as a follower.
    TAKEN_ALONE = SnapshotCounter::TakenAlone as i32, "Cluster follower snapshot count"
        => "member_follower_snapshots_total";
    /// Snapshots copied from other members.
    COPIED = SnapshotCounter::Copied as i32, "Cluster copied snapshot count"
        => "member_copied_snapshots_total";
    /// On the leader: the position of the last snapshot that was requested of a follower, or 0.
    FOLLOWER_RESULT = SnapshotCounter::FollowerResult as i32, "Cluster follower snapshot result";
    /// Without `keep_snapshots`, with a typed service and syncs: how many snapshots the member
    /// keeps because its log asks for purges, or 0.
    LOGGED_KEEP = SnapshotCounter::LoggedKeep as i32, "Cluster kept snapshots by the log";
}

impl SnapshotCounter {
    /// Type id of the counter.
    #[must_use]
    pub const fn type_id(self) -> CounterTypeId {
        CounterTypeId(self as i32)
    }
}
