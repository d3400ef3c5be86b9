//! The configuration of a member: its id, the other members, timeouts and limits.

use alloc::vec::Vec;

use wire::time::Nanos;

use crate::id::MemberId;

/// The unit of timestamps in the log, which must be the same on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimeUnit {
    /// Milliseconds, Aeron's default.
    #[default]
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

impl TimeUnit {
    /// Converts wall-clock nanoseconds to this unit, rounded down.
    #[must_use]
    pub const fn from_nanos(self, nanos: i64) -> i64 {
        match self {
            Self::Millis => nanos.div_euclid(1_000_000),
            Self::Micros => nanos.div_euclid(1_000),
            Self::Nanos => nanos,
        }
    }

    /// Nanoseconds in one unit.
    #[must_use]
    pub const fn in_nanos(self) -> i64 {
        match self {
            Self::Millis => 1_000_000,
            Self::Micros => 1_000,
            Self::Nanos => 1,
        }
    }

    /// The code on the wire (`ClusterTimeUnit`).
    #[must_use]
    pub const fn code(self) -> i32 {
        match self {
            Self::Millis => 0,
            Self::Micros => 1,
            Self::Nanos => 2,
        }
    }

    /// The unit for a code on the wire. Without a code it is milliseconds, as in Aeron. `None` if
    /// the code is unknown.
    #[must_use]
    pub const fn from_code(code: Option<i32>) -> Option<Self> {
        match code {
            None | Some(0) => Some(Self::Millis),
            Some(1) => Some(Self::Micros),
            Some(2) => Some(Self::Nanos),
            Some(_) => None,
        }
    }
}

/// Timeouts and intervals of a member, measured with the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// A follower begins an election if it gets no message from the leader for this long. A leader
    /// begins one if it gets no messages from a quorum for this long.
    pub leader_heartbeat_timeout: Nanos,
    /// How often leader and followers send each other a message when nothing has changed.
    pub leader_heartbeat_interval: Nanos,
    /// How long the first canvass after the start waits for all members.
    pub startup_canvass_timeout: Nanos,
    /// How long a ballot waits for missing votes. The timeout also affects how long a member waits
    /// before it requests votes: docs/internals/election.md has a table.
    pub election_timeout: Nanos,
    /// How often positions are reported in a canvass.
    pub election_status_interval: Nanos,
    /// The leader closes a client session that is silent for this long.
    pub session_timeout: Nanos,
    /// How long a terminating member waits for its services. A leader also waits this long for its
    /// followers.
    pub termination_timeout: Nanos,
}

impl Timeouts {
    /// Aeron's defaults.
    #[must_use]
    pub const fn aeron_defaults() -> Self {
        Self {
            leader_heartbeat_timeout: Nanos::from_secs(10),
            leader_heartbeat_interval: Nanos::from_millis(200),
            startup_canvass_timeout: Nanos::from_secs(60),
            election_timeout: Nanos::from_secs(1),
            election_status_interval: Nanos::from_millis(100),
            session_timeout: Nanos::from_secs(10),
            termination_timeout: Nanos::from_secs(10),
        }
    }

    /// For members at one site: a new leader is elected in well under a second.
    #[must_use]
    pub const fn fast() -> Self {
        Self {
            leader_heartbeat_timeout: Nanos::from_millis(400),
            leader_heartbeat_interval: Nanos::from_millis(50),
            startup_canvass_timeout: Nanos::from_millis(800),
            election_timeout: Nanos::from_millis(150),
            election_status_interval: Nanos::from_millis(20),
            session_timeout: Nanos::from_secs(10),
            termination_timeout: Nanos::from_secs(10),
        }
    }

    /// The value that clients receive as `leaderHeartbeatTimeoutNs`. Aeron's clients wait twice
    /// this time for a new leader, then they close the session. The value is at least 5 s, so that
    /// a slow election does not close sessions.
    #[must_use]
    pub fn announced_to_clients(&self) -> Nanos {
        self.leader_heartbeat_timeout.max(Nanos::from_secs(5))
    }
}

/// The rules of consensus, with a switch for each. A test switches a rule off to show what fails
/// without it. Ids such as P1 or H4 are rules of docs/internals/election.md. For the rules about
/// memberships, see docs/internals/safety.md.
///
/// Only for tests: without the cargo feature `rule-switches`, all rules hold whatever the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)] // One switch for each rule.
pub struct Rules {
    /// P1: the candidate term is on disk before a vote is sent.
    pub p1_persist_before_vote: bool,
    /// P2: of several term records, the newest is written first.
    pub p2_term_first: bool,
    /// P3: at the start, term records beyond the end of the log are dropped.
    pub p3_drop_terms_past_end_at_load: bool,
    /// L1: a new leader syncs the record of its term before it leads.
    pub l1_record_term_on_entry: bool,
    /// L2: the leader counts only followers that have recorded its term.
    pub l2_count_own_term_only: bool,
    /// L3: the leader accepts messages only after a quorum has recorded its term.
    pub l3_readiness_of_recorded_term: bool,
    /// L4: a leader steps down if it receives a higher term, or gets no messages from a quorum.
    pub l4_step_down: bool,
    /// F1: a member compares its terms with the leader's before it follows.
    pub f1_compare_tables: bool,
    /// F2: the record of an older term is synced before the data of the term is copied.
    pub f2_term_before_data: bool,
    /// F3: a follower syncs the record of the leader's term before it acknowledges entries.
    pub f3_term_before_append_position: bool,
    /// F4: a follower accepts commit positions only from the leader that it follows.
    pub f4_commit_of_adopted_leader: bool,
    /// F5: committed messages are never truncated.
    pub f5_never_cut_committed: bool,
    /// F6: a leader whose term bases are inconsistent is not followed.
    pub f6_refuse_incoherent_terms: bool,
    /// V1: after a vote, a member follows no leader of a term below that of the vote.
    pub v1_promise: bool,
    /// V2: a member that refuses a leader (V1) forces an election, so that it does not stay without
    /// a leader.
    pub v2_way_out: bool,
    /// V3: a member with a newer log term answers an older leader, which then steps down.
    pub v3_answer_older_leader: bool,
    /// H1: a member that lost a part of its log does not vote until it has recovered that part.
    pub h1_silent_after_loss: bool,
    /// H2: the member has recovered when it has the lost part of the log again.
    pub h2_whole_before_regained: bool,
    /// H3: a record of the loss is on disk before the log is truncated.
    pub h3_loss_before_cut: bool,
    /// H4: after a loss, a member follows no leader of a term below the highest term in which it
    /// took part.
    pub h4_own_terms_bind: bool,
    /// A candidate needs a majority of each membership (set of voting members) that may be in
    /// force, not only of the one that it proposes.
    pub majority_of_known_memberships: bool,
    /// A member stores the membership that a candidate proposes before it votes for that candidate.
    pub store_proposed_membership: bool,
    /// The membership of a new leader replaces the earlier ones only when an entry of the leader's
    /// term is committed. Winning the election is not enough.
    pub settle_by_commit: bool,
    /// A leader counts itself only for what it has recorded, and commits only what it has written.
    pub commit_within_recorded: bool,
    /// The candidate term is stored, and binds this member after a restart.
    pub vote_saved: bool,
    /// A member purges only the log that the snapshots of a quorum cover.
    pub purge_within_quorum: bool,
    /// For a copied snapshot, recording.log contains the recording ids of this member's archive,
    /// not those of the source's archive.
    pub copy_has_own_recording_ids: bool,
    /// A leader hands over its leadership only when its whole log is committed and applied.
    pub drain_before_hand_over: bool,
    /// A leader grants a read position (the log position at which a query may be answered) only
    /// after a majority has confirmed that it still leads.
    pub confirm_leadership_for_reads: bool,
}

impl Rules {
    /// Whether this build can switch rules off.
    pub const ARE_SWITCHABLE: bool = cfg!(feature = "rule-switches");

    /// The rules that hold if these are configured.
    #[must_use]
    pub fn in_force(self) -> Self {
        if Self::ARE_SWITCHABLE { self } else { Self::default() }
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            p1_persist_before_vote: true,
            p2_term_first: true,
            p3_drop_terms_past_end_at_load: true,
            l1_record_term_on_entry: true,
            l2_count_own_term_only: true,
            l3_readiness_of_recorded_term: true,
            l4_step_down: true,
            f1_compare_tables: true,
            f2_term_before_data: true,
            f3_term_before_append_position: true,
            f4_commit_of_adopted_leader: true,
            f5_never_cut_committed: true,
            f6_refuse_incoherent_terms: true,
            v1_promise: true,
            v2_way_out: true,
            v3_answer_older_leader: true,
            h1_silent_after_loss: true,
            h2_whole_before_regained: true,
            h3_loss_before_cut: true,
            h4_own_terms_bind: true,
            majority_of_known_memberships: true,
            store_proposed_membership: true,
            settle_by_commit: true,
            commit_within_recorded: true,
            vote_saved: true,
            purge_within_quorum: true,
            copy_has_own_recording_ids: true,
            drain_before_hand_over: true,
            confirm_leadership_for_reads: true,
        }
    }
}

/// The configuration of a member, as far as consensus needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This member.
    pub member_id: MemberId,
    /// All members, this one included.
    pub members: Vec<MemberId>,
    /// If set, only the named member becomes candidate. While it is down there is no leader.
    pub appointed_leader: Option<MemberId>,
    /// Set by an operator if no member has a log yet. A majority of the members may then elect the
    /// first leader without waiting for the others.
    pub is_new_cluster: bool,
    /// Whether recorded entries are synced, so that no crash takes one away. Only then does the
    /// member compare its log with what the others know of it (H5).
    pub is_log_synced: bool,
    /// Number of services of this member: 0 to 10.
    pub service_count: usize,
    /// Maximum number of sessions, pending and open, that a leader accepts.
    pub sessions_max: usize,
    /// Maximum total length in bytes of the uncommitted messages that one service has offered. If
    /// the service offers more, this member stops.
    pub pending_message_bytes_max: usize,
    /// Timeouts and intervals.
    pub timeouts: Timeouts,
    /// Unit of timestamps in the log.
    pub time_unit: TimeUnit,
    /// Semantic version of the application, `major << 16 | minor << 8 | patch`.
    pub app_version: i32,
    /// `id=host:port,...` of all members' ingress endpoints, sent to clients in redirects.
    pub ingress_endpoints: alloc::string::String,
    /// Length of a term buffer of the log, in bytes. A follower that catches up joins the live log
    /// once it is behind by at most a quarter of this length or 32 MiB, whichever is less.
    pub log_term_length: i32,
    /// For tests only.
    pub rules: Rules,
}

impl Config {
    /// Aeron's defaults for `member_id` among `members`, with one service.
    #[must_use]
    pub fn new(member_id: MemberId, members: Vec<MemberId>) -> Self {
        Self {
            member_id,
            members,
            appointed_leader: None,
            is_new_cluster: false,
            is_log_synced: false,
            service_count: 1,
            sessions_max: 10,
            pending_message_bytes_max: 1 << 30,
            timeouts: Timeouts::aeron_defaults(),
            time_unit: TimeUnit::Millis,
            app_version: 1, // 0.0.1
            ingress_endpoints: alloc::string::String::new(),
            log_term_length: 64 * 1024 * 1024,
            rules: Rules::default(),
        }
    }

    /// Number of members that are a quorum: more than half.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// How far a follower that catches up may be behind when it joins the live log, in bytes. As in
    /// Aeron, a quarter of a term buffer or 32 MiB, whichever is less.
    pub(crate) fn live_add_window(&self) -> i64 {
        i64::from(self.log_term_length / 4).min(32 * 1024 * 1024)
    }
}

/// The options of a member that concern formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FormatOptions {
    /// For how long all members must have known the newest format before a leader activates it.
    pub delay: Nanos,
    /// No leader may activate a format by itself.
    pub is_held: bool,
    /// How many snapshots a new typed cluster keeps if this member begins it; 0 for no purges.
    pub keep_snapshots: u32,
}

impl Default for FormatOptions {
    fn default() -> Self {
        Self { delay: Nanos::from_secs(24 * 3600), is_held: false, keep_snapshots: 0 }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn switches_act_only_with_their_feature() {
        let mut config = Config::new(MemberId(0), vec![MemberId(0)]);
        config.rules.vote_saved = false;
        let now = wire::time::Now { mono: Nanos(0), epoch: wire::time::EpochNanos(0) };
        let core = crate::Consensus::new(config, &crate::Recovery::empty(), 1, now);
        assert_eq!(core.ctx.config.rules.vote_saved, !cfg!(feature = "rule-switches"));
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        let quorum = |count: i32| {
            Config::new(MemberId(0), (0..count).map(MemberId).collect::<Vec<_>>()).quorum()
        };
        assert_eq!(vec![1, 2, 2, 3, 3], (1..=5).map(quorum).collect::<Vec<_>>());
    }

    #[test]
    fn clients_receive_a_heartbeat_timeout_of_at_least_five_seconds() {
        assert_eq!(Timeouts::fast().announced_to_clients(), Nanos::from_secs(5));
        assert_eq!(Timeouts::aeron_defaults().announced_to_clients(), Nanos::from_secs(10));
    }
}
