//! The counters of snapshots and purges. Aeron has none of them. The key of each is the cluster id.

use client::CounterTypeId;

/// Value of [`SnapshotCounter::FollowerToggle`] while this member is not the leader, or its
/// election is not complete.
pub const TOGGLE_INACTIVE: i64 = 0;
/// Value of the toggle while the leader is ready for a request.
pub const TOGGLE_NEUTRAL: i64 = 1;
/// The value with which an operator replaces [`TOGGLE_NEUTRAL`] to request a snapshot. It stays
/// until [`SnapshotCounter::FollowerResult`] has the result.
pub const TOGGLE_REQUESTED: i64 = 2;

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
    /// An operator sets this toggle on the leader to make a follower take a snapshot: see
    /// [`TOGGLE_REQUESTED`].
    FollowerToggle = 915,
    /// The result of the last request that was made with `FollowerToggle`: the position of the
    /// snapshot if a quorum has the snapshot, otherwise -1. On a new leader, the value is 0 until
    /// the first request has a result.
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
    /// 0 on a member that does not lead, 1 neutral, 2 an operator requests a follower's snapshot.
    FOLLOWER_TOGGLE = SnapshotCounter::FollowerToggle as i32, "Cluster follower snapshot toggle";
    /// The result of that request: the position of the snapshot if a quorum has it, else -1.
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
