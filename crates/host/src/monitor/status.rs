//! [`Status`]: the state of a driver, an archive and a member at one moment. Its JSON form is an
//! interface for scripts, so fields can be added, but not renamed.
//!
//! Positions are in bytes. The driver, the archive and the member are called "parts". Each count
//! begins at 0 when its part starts.

#![allow(missing_docs)] // Fields without a comment are explained in docs/reference/counters.md.

use serde::{Deserialize, Serialize};

use super::upload::UploadStatus;

/// The state of a driver, and of the archive and the member that use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// When the state was read, in milliseconds since 1970.
    pub time_ms: i64,
    /// Whether all parts run, and `needs_restart` is false.
    pub is_healthy: bool,
    /// Whether all parts run and are ready. A member is ready if it is the leader or follows one
    /// and is not stalled, it has all events that can be had, and its cluster commits and is not
    /// suspended. A backup is ready if its copy was complete a few seconds ago. A driver or an
    /// archive is ready as soon as it runs.
    pub is_ready: bool,
    /// Why `is_ready` is false; `None` if it is true.
    pub problem: Option<String>,
    /// Whether all parts run, but the member's disk or service has hung for so long that the member
    /// should be restarted.
    #[serde(default)]
    pub needs_restart: bool,
    /// The state of the cluster, as far as the member knows. `None` if the member or its leader
    /// reports no [`Progress`].
    pub summary: Option<Summary>,
    /// The stalls of this member, of the cluster and of other members, in this order.
    #[serde(default)]
    pub stalls: Vec<Stall>,
    pub driver: DriverStatus,
    pub archive: Option<ArchiveStatus>,
    pub member: Option<MemberStatus>,
    /// `None` unless the place is a backup or a standby.
    #[serde(default)]
    pub backup: Option<BackupStatus>,
    /// One for each service of a member or a standby that has events, or has not started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub feeds: Vec<FeedStatus>,
    /// The commands and timers that have panicked since the service has started.
    #[serde(default)]
    pub failed_handler_count: i64,
    /// The timers among them, and earlier ones, that wait to be set again.
    #[serde(default)]
    pub failed_timer_count: i64,
    /// The tables and sets of timers of a typed service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableStatus>,
    /// How much of its room for idempotency keys the fullest caller uses.
    #[serde(default)]
    pub key_fill_percent: u64,
    /// How much of its quota the fuller kind of tables uses.
    #[serde(default)]
    pub quota_fill_percent: u64,
    /// Set while the cluster refuses growth: `disk` or `memory`, whichever a member is short of.
    #[serde(default)]
    pub short_of: Option<String>,
    /// The length of the files of the tables and keys on disk.
    #[serde(default)]
    pub table_file_bytes: u64,
    /// How many such files of snapshots are missing or damaged.
    #[serde(default)]
    pub lacking_table_file_count: u64,
    /// The length of those.
    #[serde(default)]
    pub lacking_table_bytes: u64,
    /// Why these files cannot be written.
    #[serde(default)]
    pub table_write_failure: Option<String>,
    /// `None` if no process of a member or backup can be seen from here.
    #[serde(default)]
    pub memory: Option<MemoryStatus>,
}

impl Status {
    /// The state of the consensus module; `None` if no member runs.
    #[must_use]
    pub fn consensus(&self) -> Option<&ConsensusStatus> {
        self.member.as_ref()?.consensus.as_ref()
    }

    /// How many errors all parts together have recorded.
    #[must_use]
    pub fn error_count(&self) -> i64 {
        let archive = self.archive.iter().map(|archive| archive.error_count);
        let member = self.consensus().into_iter().flat_map(|consensus| {
            consensus.services.iter().map(|it| it.error_count).chain([consensus.error_count])
        });
        let backup = self.backup.iter().map(|backup| backup.error_count);
        archive.chain(member).chain(backup).fold(self.driver.error_count, i64::saturating_add)
    }
}

/// The size of a field of a typed service, as it was within the last second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableStatus {
    pub service_id: i32,
    pub name: String,
    pub row_count: u64,
    /// The numbers and texts in the rows. In memory they take more.
    pub bytes: u64,
}

/// The limit on memory that leaves the processes of a member the least room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemoryStatus {
    /// `host`, `cgroup`, `ulimit -d` or `ulimit -v`.
    pub limited_by: String,
    /// What counts against the limit, without cached files.
    pub used_bytes: u64,
    pub limit_bytes: u64,
}

impl MemoryStatus {
    pub(super) fn percent(&self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.limit_bytes.max(1)
    }
}

impl std::fmt::Display for MemoryStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (used, limit) = (self.used_bytes >> 20, self.limit_bytes >> 20);
        write!(f, "{used} of {limit} MiB ({} %), limited by {}", self.percent(), self.limited_by)
    }
}

/// The state of a cluster in one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    pub state: ClusterState,
    /// Such as `2 of 3 members sound`, or `no answers: ` and the reason.
    pub text: String,
}

/// Whether a cluster answers, and whether all its members help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClusterState {
    /// All members are sound.
    Sound,
    /// Some members are not sound, or events are lost.
    Degraded,
    /// Clients get no answers, as far as this member can tell.
    NoAnswers,
}

/// A member, or the whole cluster, that runs and makes no progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stall {
    /// `None` for the cluster, and for this member if its id is not known.
    pub member_id: Option<i32>,
    /// Whether this member is the stalled one.
    pub is_own: bool,
    /// The [name](wire::cluster::progress::StallCause::name) of the cause. It is `commit` for the
    /// cluster.
    pub cause: String,
    /// `None` for another member.
    pub duration_ms: Option<i64>,
    /// Names the cause, and what to do.
    pub text: String,
}

/// The state of a media driver. Its counts are 0 if it does not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DriverStatus {
    pub is_running: bool,
    pub directory: String,
    pub process_id: Option<i64>,
    pub start_time_ms: Option<i64>,
    /// Free space in the file system of the directory.
    pub free_bytes: Option<u64>,
    pub client_count: usize,
    pub sent_bytes: i64,
    pub received_bytes: i64,
    pub sent_nak_count: i64,
    pub retransmit_count: i64,
    pub error_count: i64,
    /// `None` if the driver encrypts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionStatus>,
}

/// How a driver protects its datagrams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EncryptionStatus {
    pub is_required: bool,
    /// As `ROLE:NAME`; `None` with only a secret.
    pub key: Option<String>,
    /// Time until the key expires.
    pub key_validity_s: Option<i64>,
    pub unprotected_datagram_count: i64,
}

/// The state of an archive. Its counts are 0 if it does not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ArchiveStatus {
    pub is_running: bool,
    /// `None` if the archive was found through the counters of its driver.
    pub directory: Option<String>,
    pub archive_id: Option<i64>,
    pub process_id: Option<i64>,
    /// Free space in the file system of the directory.
    pub free_bytes: Option<u64>,
    /// Number of active recordings.
    pub recording_count: i64,
    /// Number of active replays.
    pub replay_count: i64,
    pub corrupt_recording_count: usize,
    pub written_bytes: i64,
    /// Total time of all writes.
    pub write_time_ns: i64,
    pub error_count: i64,
}

/// The state of a backup or a standby. Only `state` and `position` are known of a backup of Aeron.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupStatus {
    pub is_running: bool,
    /// `searching` for a member, `copying`, `following` the log, `waiting` after an error, or
    /// `stopped`.
    pub state: String,
    /// The member from which the backup copies.
    pub source_member_id: Option<i64>,
    /// End of the copied log.
    pub position: Option<i64>,
    /// How far `position` is behind the end of the log that a member has last reported.
    pub lag_bytes: Option<i64>,
    /// Whether the copy has been complete since the backup started.
    pub is_complete: Option<bool>,
    /// The copy has all that its source had at this time, in milliseconds since 1970.
    pub complete_time_ms: Option<i64>,
    /// Time since `complete_time_ms`, or else since the start of the backup.
    pub age_ms: Option<i64>,
    pub error_count: i64,
    pub last_error: Option<String>,
    /// Length of the files of the feed in the copy.
    pub feed_bytes: Option<i64>,
    /// Events in the files of the newest snapshot that the copy has yet to get.
    pub feed_missing_events: Option<i64>,
    /// Events of those files that neither the copy nor any member has.
    pub feed_lost_events: Option<i64>,
    /// Recordings of the copy that have a hole.
    pub damaged_recordings: Option<i64>,
    /// `None` unless the backup runs, and keeps its copy in an object store too.
    pub upload: Option<UploadStatus>,
}

/// The state of a member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    pub is_running: bool,
    /// The cluster directory. `None` if the member was found through the counters of its driver.
    /// Then its member id, process id and start time are not known either.
    pub directory: Option<String>,
    pub cluster_id: i32,
    pub member_id: Option<i32>,
    pub process_id: Option<i64>,
    pub start_time_ms: Option<i64>,
    /// `None` if the member does not run. In JSON, its fields are fields of the member.
    #[serde(flatten)]
    pub consensus: Option<ConsensusStatus>,
}

/// The state of a running consensus module, and of its services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsensusStatus {
    /// `leader`, `follower` or `candidate`.
    pub role: String,
    /// Whether this member leads, and its election has ended.
    pub is_leader: bool,
    /// `None` during an election, and until this member has received a heartbeat of the leader.
    pub leader_member_id: Option<i32>,
    pub phase: Phase,
    pub module_state: String,
    pub election_state: String,
    /// The request of an operator that the leader executes; else `neutral` or `inactive`.
    #[serde(default)]
    pub control_toggle: String,
    /// The position of the snapshot from which this member has started, or 0 if it had none.
    pub recovery_position: Option<i64>,
    pub leadership_term_id: i64,
    pub commit_position: i64,
    /// Position up to which the archive has recorded the log; `None` while the log is not being
    /// recorded.
    pub recorded_position: Option<i64>,
    /// Log position of the newest snapshot; `None` if there is none, or if the cluster directory is
    /// not known.
    pub snapshot_position: Option<i64>,
    /// Log position of the last snapshot that this leader has requested, if no quorum has recorded
    /// that snapshot. Only members of Coracle report this.
    pub failed_snapshot_position: Option<i64>,
    /// Number of open client sessions. Only the leader counts them.
    pub session_count: usize,
    pub election_count: i64,
    pub snapshot_count: i64,
    pub timed_out_client_count: i64,
    /// Number of clients that were refused because of `aeron.cluster.max.sessions`. Only members of
    /// Coracle count them.
    #[serde(default)]
    pub session_over_limit_count: i64,
    /// `None` for a member of Aeron.
    pub commit_latency: Option<CommitLatency>,
    /// Position at which this member's log begins; `None` for a member of Aeron.
    pub log_start_position: Option<i64>,
    #[serde(default)]
    pub purge_count: i64,
    #[serde(default)]
    pub removed_snapshot_count: i64,
    /// Number of snapshots that this member has taken alone, as a follower.
    #[serde(default)]
    pub follower_snapshot_count: i64,
    /// Number of snapshots that this member has copied from the follower that took them.
    #[serde(default)]
    pub copied_snapshot_count: i64,
    /// How often this member has transferred its leadership to another one.
    #[serde(default)]
    pub transfer_count: i64,
    /// The format in force; `None` unless a service of this version has a state hash.
    #[serde(default)]
    pub format: Option<i64>,
    /// What a newer format waits for: the value of the counter 957, or 0.
    #[serde(default)]
    pub activation_wait: i64,
    /// For how many more seconds all members have to know that format.
    #[serde(default)]
    pub activation_delay_s: i64,
    /// How many snapshots this member keeps because its log asks for purges, or 0; `None` if the
    /// log does not decide that.
    #[serde(default)]
    pub logged_keep_snapshots: Option<i64>,
    /// Whether answers wait for fingerprints, as they do while the members run different builds.
    #[serde(default)]
    pub holds_output: bool,
    /// The value of the metric `member_fingerprint_wait`: 0 unless they wait for long.
    #[serde(default)]
    pub fingerprint_wait: i64,
    /// The value of the metric `member_clock_fault`: 0 unless the wall clocks disagree.
    #[serde(default)]
    pub clock_fault: i64,
    /// By how much the wall clock of this member is then ahead, or behind if negative.
    #[serde(default)]
    pub clock_error_ms: i64,
    /// Number of damaged ranges in this member's log and snapshots that are not repaired yet.
    #[serde(default)]
    pub hole_count: i64,
    /// Number of those that no other member can fill.
    #[serde(default)]
    pub lost_hole_count: i64,
    /// The last attempt to join the cluster from another member's snapshot; `None` if there was no
    /// attempt since the member started.
    pub join: Option<Join>,
    pub error_count: i64,
    pub services: Vec<ServiceStatus>,
    /// On the leader, the present members from which it has received messages. Empty elsewhere.
    pub followers: Vec<Follower>,
    /// `None` for a member of Aeron, or of an earlier version of Coracle.
    pub progress: Option<Progress>,
}

/// What a member knows about its own progress and that of the others: the counters of
/// [`wire::cluster::progress`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The version of Coracle that the member runs.
    pub version: Option<String>,
    /// The code of this member's [`StallCause`](wire::cluster::progress::StallCause); 0 for none.
    pub stall_code: i32,
    pub stall_ms: i64,
    /// Time for which the leader's commit position has stood still while messages wait.
    pub commit_wait_ms: i64,
    /// Time for which the slowest service has stood still although it has work.
    pub service_wait_ms: i64,
    /// Time for which the services have been behind while those of another member kept up.
    pub service_behind_others_ms: i64,
    /// Unlike [`ConsensusStatus::leader_member_id`], this is known before the election is complete.
    pub leader_member_id: Option<i32>,
    /// `None` if the leader does not report it.
    pub sound_member_count: Option<usize>,
    /// How often this member has given up its leadership because it was stalled.
    pub give_way_count: i64,
    /// The code of the cause for which it did so last.
    pub give_way_code: i32,
    /// All members, ordered by id. This one is included, unless `is_unlisted`.
    pub members: Vec<Peer>,
    /// Whether this member was removed from the cluster, or is not added yet.
    #[serde(default)]
    pub is_unlisted: bool,
}

impl Progress {
    pub(super) fn lists(&self, member_id: i32) -> bool {
        self.members.iter().any(|it| it.member_id == member_id)
    }
}

/// A member of the cluster, as this member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    pub member_id: i32,
    /// The host of its consensus endpoint.
    pub host: Option<String>,
    pub condition: Condition,
    /// As [`Progress::stall_code`].
    pub stall_code: i32,
}

/// See [`wire::cluster::progress::MemberCondition`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Condition {
    Sound,
    Stalled,
    Unheard,
    Electing,
    Incomplete,
    #[default]
    #[serde(other)]
    Unknown,
}

impl Condition {
    /// The name in JSON and in the output of commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sound => "sound",
            Self::Stalled => "stalled",
            Self::Unheard => "unheard",
            Self::Electing => "electing",
            Self::Incomplete => "incomplete",
            Self::Unknown => "unknown",
        }
    }
}

/// The progress of a member that joins from the snapshot of another member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Join {
    /// `idle`, `searching`, `copying`, `restarting`, `installing` or `installed`.
    pub phase: String,
    /// Log position of the snapshot.
    pub position: i64,
    /// The member that provides the snapshot; -1 until it is known.
    pub source_member_id: i64,
    pub copied_bytes: i64,
    pub total_bytes: i64,
}

/// The time from the append of a message to its commit. The member measures it while it leads, for
/// one message at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CommitLatency {
    pub sum_ns: i64,
    pub sample_count: i64,
    /// The longest latency of the last one to two seconds.
    pub peak_ns: i64,
}

/// What a member is doing. Summarizes the state of its election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// The member knows no leader: it canvasses or votes.
    #[default]
    Voting,
    /// The member executes the log that it has recorded earlier.
    Replay,
    /// The member copies the part of the leader's log that it lacks.
    CatchUp,
    /// A leader was elected, and the member connects to the log of the new leadership term.
    Joining,
    /// The member is active: its election is complete, and it leads or follows.
    InService,
}

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    pub service_id: i32,
    /// Position up to which the service has executed the log; `None` while it reads no log.
    pub position: Option<i64>,
    /// How far `position` is behind the commit position.
    pub lag_bytes: Option<i64>,
    pub error_count: i64,
    #[serde(default)]
    pub state: ServiceState,
    /// Time for which the service has stood still although it has work. The member measures only
    /// its slowest service, so this is 0 for the others. `None` without [`Progress`].
    pub wait_ms: Option<i64>,
}

/// The events that a member or a standby keeps for a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedStatus {
    pub service_id: i32,
    pub oldest_event: i64,
    pub newest_event: i64,
    /// Length of the files.
    pub bytes: i64,
    /// Runs of events that are not copied yet; 1 until the files are listed.
    pub gap_count: i64,
    /// The events in those runs. Other members may have them.
    pub missing_event_count: i64,
    /// Events that the retention would keep, and that no member has.
    pub lost_event_count: i64,
    /// Files that do not lead to the newest event, and are not served.
    pub foreign_file_count: i64,
    /// Why the files cannot be written.
    pub write_failure: Option<String>,
}

/// What a service is doing. Only a member with [`Progress`] finds a service behind or stalled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServiceState {
    /// The service reads no log: it starts, or its member is in an election.
    Waiting,
    /// The member takes a snapshot.
    Snapshot,
    /// The service advances, but is far behind the log.
    Behind,
    /// The service has work, and does not advance.
    Stalled,
    #[default]
    #[serde(other)]
    Running,
}

/// Another member, as the leader sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Follower {
    pub member_id: i32,
    /// The log position that the member has reported last.
    pub log_position: i64,
    /// How far `log_position` is behind the log that the leader has recorded.
    pub lag_bytes: i64,
    /// Time since the `Observer`, which produces each [`Status`], last saw a new message from this
    /// member. 0 in the first `Status` that an `Observer` produces.
    pub silence_ms: i64,
}
