//! The counters of a backup or a standby.

crate::counters! {
    pub const COUNTERS;
    /// 0 asks a member, 1 copies snapshots, 4 updates `recording.log`, 5 copies the log, 6 waits
    /// after an error.
    STATE = 208, "ClusterBackup State" => "backup_state";
    /// End of the copied log.
    LOG_POSITION = 209, "ClusterBackup live log position" => "backup_position_bytes";
    /// Snapshots copied.
    SNAPSHOTS = 240, "ClusterBackup snapshots retrieved" => "backup_snapshots_total";
    /// Errors, including repeated ones. The texts are in `cluster-mark.dat`.
    ERRORS = 211, "ClusterBackup Errors" => "backup_errors_total";
    /// When the source last had no more log than the copy has now, in ms since 1970; 0 before the
    /// first complete copy.
    COMPLETE_TIME = 990, "ClusterBackup complete as of ms";
    /// End of the source's log.
    SOURCE_POSITION = 991, "ClusterBackup source log position";
    /// The member from which the backup copies; -1 while there is none.
    SOURCE_MEMBER = 992, "ClusterBackup source member id";
    /// Length of the files of the feed in the copy.
    FEED_BYTES = 993, "ClusterBackup feed bytes" => "backup_feed_bytes";
    /// Events in the files of the newest snapshot that the copy has yet to get.
    FEED_MISSING = 994, "ClusterBackup feed missing events" => "backup_feed_missing_events";
    /// Events of those files that neither the copy nor any member has.
    FEED_LOST = 995, "ClusterBackup feed lost events" => "backup_feed_lost_events";
    /// Recordings of the copy that have a hole.
    DAMAGED_RECORDINGS = 996, "ClusterBackup damaged recordings" => "backup_damaged_recordings";
}
