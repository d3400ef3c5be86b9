//! The counters of a service and its container.

crate::counters! {
    pub const COUNTERS;
    /// Errors, including repeated ones. The texts are in `cluster-mark-service-N.dat`.
    ERRORS = 215, "Cluster Container Errors" => "service_errors_total";
    /// Longest duty cycle since the start.
    CYCLE_MAX = 218, "Cluster container max cycle time in ns" => "service_max_cycle_seconds";
    /// Duty cycles that took longer than their threshold.
    CYCLES_EXCEEDED = 219, "Cluster container work cycle time exceeded count"
        => "service_slow_cycles_total";
    /// Longest snapshot since the start.
    SNAPSHOT_MAX = 236, "Clustered service max snapshot duration in ns"
        => "service_max_snapshot_seconds";
    /// Snapshots that took longer than their threshold.
    SNAPSHOTS_EXCEEDED = 237, "Clustered service max snapshot duration exceeded count";
    /// Messages of `Cluster::send_to` that a session did not get.
    DROPPED_BROADCASTS = 942, "Service dropped broadcast count";
    /// Messages that the service refused because they have no number.
    UNNUMBERED_MESSAGES = 943, "Service unnumbered message count";
    /// Errors sent in place of too long answers.
    TOO_LONG_ANSWERS = 944, "Service too long answer count" => "service_too_long_answers_total";
    /// How much of `kept_bytes` the fullest recipient of reports uses.
    OUTBOX_FILL = 945, "Service outbox fill in percent" => "service_outbox_fill_percent";
    /// Commands that Coracle has refused in place of the service.
    REFUSALS = 876, "Service refused command count" => "service_refused_commands_total";
    /// Commands and timers of a typed service that have panicked here, and were undone.
    FAILED_HANDLERS = 946, "Service failed handler count" => "service_failed_handlers_total";
    /// Sessions of plain clients that this leader has closed, because a message did not reach them.
    CLOSED_SESSIONS = 849, "Service closed plain session count"
        => "service_closed_plain_sessions_total";
    /// Timers that have failed, and wait to be set again.
    FAILED_TIMERS = 947, "Service failed timers" => "service_failed_timers";
    /// Memory of the answers that a service keeps for keys.
    KEY_BYTES = 877, "Service bytes kept for keys" => "service_key_bytes";
    /// How much of its room for idempotency keys the fullest caller uses.
    KEY_FILL = 888, "Service key fill in percent" => "service_key_fill_percent";
    /// Rows of the table whose name follows in the label; -1 if the version in force lacks it.
    TABLE_ROWS = 948, "Table rows";
    /// Bytes of the numbers and texts in these rows.
    TABLE_BYTES = 949, "Table bytes";
    /// How much of its quota the fuller kind of tables uses.
    QUOTA_FILL = 890, "Service quota fill in percent" => "service_quota_fill_percent";
    /// Length of the files that the tables and keys on disk consist of now.
    DISK_BYTES = 891, "Service bytes on disk" => "service_disk_bytes";
    /// Length of the files of tables that the kept snapshots name. Most are among the former.
    SHELF_BYTES = 892, "Service snapshot file bytes" => "service_snapshot_file_bytes";
    /// Memory of the changed rows that wait for a flush or a compaction.
    DISK_BACKLOG = 893, "Service disk backlog bytes" => "service_disk_backlog_bytes";
    /// Files of tables that a snapshot names, and that are missing or damaged here.
    LACKING_FILES = 894, "Service lacking table files" => "service_lacking_table_files";
    /// Files of tables that were copied from other members.
    COPIED_FILES = 895, "Service copied table file count" => "service_copied_table_files_total";
    /// Why the files of tables cannot be written: 0 they can, 1 no space, 2 another error.
    TABLE_WRITE_FAILURE = 896, "Table write failure" => "service_table_write_failure";
    /// Length of those files that a snapshot names, and that are missing or damaged here.
    LACKING_BYTES = 897, "Service lacking table bytes" => "service_lacking_table_bytes";
    /// Why the cluster refuses growth: 0 it does not, 1 a disk is full, 2 a memory, 3 both.
    FULL = 898, "Service full" => "service_full";
    /// The number of the last event that the service has emitted.
    FEED_NEWEST = 880, "Feed newest event" => "service_feed_newest_event";
    /// The number of the first event that this member keeps.
    FEED_OLDEST = 881, "Feed oldest event" => "service_feed_oldest_event";
    /// Length of the files of the feed.
    FEED_BYTES = 882, "Feed bytes" => "service_feed_bytes";
    /// Runs of events that this member still has to copy from another; 1 until it has listed its
    /// files. The member is ready only at 0.
    FEED_GAPS = 883, "Feed gaps" => "service_feed_gaps";
    /// The events in those runs.
    FEED_MISSING = 884, "Feed missing events" => "service_feed_missing_events";
    /// Events that the retention would keep, and that no member has.
    FEED_LOST = 885, "Feed lost events" => "service_feed_lost_events";
    /// Files in the folder of the feed that do not lead to its newest event, and are not served.
    FEED_FOREIGN = 886, "Feed foreign files" => "service_feed_foreign_files";
    /// Why the files of the feed cannot be written: 0 they can, 1 no space, 2 another error.
    FEED_WRITE_FAILURE = 887, "Feed write failure" => "service_feed_write_failure";
}
