//! The counters of a consensus module, without those of its features.

crate::counters! {
    pub const COUNTERS;
    /// 0 init, 1 active, 2 suspended, 3 snapshot, 4 quitting, 5 terminating, 6 closed.
    MODULE_STATE = 200, "Consensus Module state" => "member_state";
    /// 0 follower, 1 candidate, 2 leader.
    NODE_ROLE = 201, "Cluster node role" => "member_role";
    /// 0 inactive, 1 neutral. An operator's request to the leader: 2 suspend, 3 resume, 4 snapshot,
    /// 5 shutdown, 6 abort, 7 standby snapshot.
    CONTROL_TOGGLE = 202, "Cluster control toggle";
    /// End of the committed log.
    COMMIT_POSITION = 203, "Cluster commit-pos:" => "member_commit_position_bytes";
    /// The key names the snapshot from which services start. Exists until all have started.
    RECOVERY = 204, "Cluster recovery:";
    /// Snapshots.
    SNAPSHOT_COUNT = 205, "Cluster snapshot count" => "member_snapshots_total";
    /// State of the election; 17 if there is none.
    ELECTION_STATE = 207, "Cluster election state" => "member_election_state";
    /// Errors, including repeated ones. The texts are in `cluster-mark.dat`.
    ERRORS = 212, "Cluster Errors" => "member_errors_total";
    /// Client sessions that timed out.
    TIMED_OUT_CLIENTS = 213, "Cluster timed out client count" => "member_session_timeouts_total";
    /// Longest duty cycle since the start.
    MAX_CYCLE_TIME = 216, "Cluster max cycle time in ns" => "member_max_cycle_seconds";
    /// Duty cycles that took longer than their threshold.
    CYCLES_EXCEEDED = 217, "Cluster work cycle time exceeded count" => "member_slow_cycles_total";
    /// 1 neutral. An operator's request to this member: 3 marks the snapshots that the archive
    /// lacks as invalid in `recording.log`.
    NODE_CONTROL_TOGGLE = 233, "Node control toggle";
    /// Longest snapshot since the start.
    MAX_SNAPSHOT_DURATION = 234, "Total max snapshot duration in ns"
        => "member_max_snapshot_seconds";
    /// Snapshots that took longer than their threshold.
    SNAPSHOTS_EXCEEDED = 235, "Total max snapshot duration exceeded count";
    /// Elections.
    ELECTION_COUNT = 238, "Cluster election count" => "member_elections_total";
    /// Id of the leadership term.
    LEADERSHIP_TERM_ID = 239, "Cluster leadership term id" => "member_leadership_term";
    /// Id of a client session, on the leader. The label names the client.
    SESSION = 241, "cluster-session:";
    /// On the leader, the position of the newest snapshot if a quorum has recorded it, else the
    /// negative position; 0 if this leader has requested none.
    SNAPSHOT_RESULT = 1141, "Cluster snapshot result";
    /// Log position of the snapshot from which this member has started; 0 if it had none.
    START_POSITION = 899, "Cluster start position";
    /// Messages that were refused, because their sender may not speak for that member or session.
    UNAUTHORISED = 870, "Cluster unauthorised messages" => "member_unauthorised_messages_total";
}
