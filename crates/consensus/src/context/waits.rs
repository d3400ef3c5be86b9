//! A member's timeouts and intervals in elections, catch-ups and normal operation, in one table.

use wire::position::Position;
use wire::time::Nanos;

use crate::context::heartbeat_pauses::HeartbeatPauses;
use crate::context::random::Random;
use crate::id::LeadershipTermId;
use crate::interface::config::Timeouts;
use crate::interface::election_state::ElectionState;

/// A timeout doubles with each failed election, at most this many times.
const FAILURES_MAX: u32 = 5;
/// Timeouts do not grow beyond this. A longer configured timeout stays as it is.
const BACKOFF_MAX: Nanos = Nanos::from_secs(10);
/// Elections allow for votes that take up to this long to become durable.
const SLOW_SYNC_MAX: Nanos = Nanos::from_secs(15);

/// After this many failed copies of a leader's log, the pause between copies doubles with each
/// further failure.
const FAILURES_BEFORE_BACKOFF: u32 = 3;
/// The pause between copies does not grow beyond this. A longer configured interval stays as it is.
const COPY_PAUSE_MAX: Nanos = Nanos::from_secs(1);

/// A stall timeout is at most this much longer than the heartbeat timeout.
const STALL_MARGIN_MAX: Nanos = Nanos::from_secs(2);
/// Services may lag this much longer than the disk or the network, because programs pause more
/// often than these, and because a change of the leader costs the answers that are still due.
const SERVICE_MARGIN: Nanos = Nanos::from_secs(4);

/// A follower's position is compared with where the log ended at least this long ago.
const PACE_LAG: Nanos = Nanos::from_millis(50);
/// A follower that is further behind than this does not keep up. The limit is this high because a
/// sync on a slow disk can take that long.
const PACE_LAG_MAX: Nanos = Nanos::from_millis(500);

/// A wait or interval of a member: [`Waits::length`] has its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The first canvass after a start waits this long for all members.
    StartupCanvass,
    /// Time between canvass positions, and between requests for the base of a leader's term.
    CanvassInterval,
    /// A member in the canvass waits this long after the last message of a leader. After that, it
    /// may become candidate with the reports of a quorum.
    LeaderInCanvass,
    /// Pause after a failed copy of a leader's log. Every attempt fails if the leader has purged
    /// the missing part, or if the leader refuses this member's secret. So the pause grows after
    /// repeated failures: see [`FailedCopies`].
    CopyRetry,
    /// Time between elections that this member forces (rule V2 in docs/internals/election.md).
    ForcedElection,
    /// A candidate waits this long for the votes of all members; then those of a quorum are enough.
    UnanimousVotes,
    /// Longest time of a ballot. It grows with each failed election.
    Ballot,
    /// A member that sends no message for this long counts as failed. The wait is longer than the
    /// configured timeout if recent pauses between heartbeats were long ([`HeartbeatPauses`]). It
    /// also grows with each failed election. Otherwise no election would succeed on a machine with
    /// an overloaded disk or processor.
    Heartbeat,
    /// An attempt to join or copy the log fails after this long without progress. It grows like
    /// [`Wait::Heartbeat`], and also with attempts that fail under a leader that serves.
    Join,
    /// Time between messages of a leader, and of a follower, when nothing has changed.
    HeartbeatInterval,
    /// If the leader has sent no heartbeat for this long, a canvass position from it means that it
    /// no longer leads.
    CanvassingLeader,
    /// If the leader's host refuses messages to the leader (ICMP port unreachable), the leader
    /// counts as dead once it has been silent for this long. The wait is needed because its last
    /// messages may arrive a little later than the refusal.
    UnreachableLeader,
    /// Replaces [`Wait::UnreachableLeader`] if refused messages have already made this member begin
    /// an election in the leader's term, and the leader turned out to be still running. A firewall
    /// can refuse messages to a running leader. So this wait is longer than the heartbeat interval
    /// and than recent pauses between heartbeats.
    UnreachableRunningLeader,
    /// Time between requests for a catch-up, until the replay arrives. Leaders with an earlier
    /// version of Coracle start the replay again at each request. So this wait must be long enough
    /// for the replay to arrive.
    CatchupRequest,
    /// How long a recording may stay behind the leader's log without progress.
    StuckRecording,
    /// Minimum time between two commit positions that a leader sends after its election. Clients do
    /// not wait for these messages. If there are fewer of them, the services of followers read more
    /// of the log at once.
    CommitInterval,
    /// Replaces `CommitInterval` while queries on followers wait for the commit position.
    AwaitedCommitInterval,
    /// Time between reports of progress, when nothing has changed.
    ReportInterval,
    /// A report of progress counts for this long.
    ReportSilence,
    /// How long a member waits for the reports of the others after its start.
    Reminders,
    /// A member is stalled if its work has waited for this long.
    Stall,
    /// Replaces [`Wait::Stall`] for the work of services. Its margin covers a busy machine, so it
    /// does not grow.
    ServiceStall,
    /// Replaces [`Wait::Stall`] for clients that do not arrive. It grows less on a busy machine,
    /// because they have waited already before they ask a follower.
    IngressStall,
    /// Is added to the wait for a commit until a leader has committed an entry of its term. To copy
    /// and join the log, a follower makes many syncs in a row. Each may be short enough for the
    /// follower to count as able, and its disk may be as slow as this member's.
    JoinSyncs,
    /// How long a member lets others stand first. They may need a heartbeat timeout to find that
    /// there is no leader, and another one for their nomination.
    StandAside,
    /// A new leader has reached the running clients of the open sessions after this time.
    ClientsReached,
    /// A duty cycle of this length is slow. That of an idle member takes one heartbeat interval.
    SlowCycle,
    /// A member keeps up as long as its work waits less than this.
    UsualLag,
}

/// What the lengths of the waits depend on.
#[derive(Clone, Debug)]
pub(crate) struct Waits {
    timeouts: Timeouts,
    /// Failed elections since this member last completed one, or heard a leader that serves.
    failures: u32,
    /// Failed elections since this member last completed one.
    own_failures: u32,
    /// Whether the ballot that is ending was abandoned by its candidate.
    is_ballot_abandoned: bool,
    /// The pauses between messages from the leader, or from the followers.
    pub(crate) pauses: HeartbeatPauses,
    /// How long the sync of the candidate term took in the last ballot of this member.
    vote_sync_time: Nanos,
    /// What that sync took at least in the last two ballots, if that is more than a heartbeat
    /// timeout and the election goes on. The other members may be as slow, and are silent while
    /// they sync, so the waits for them grow by multiples of this.
    slow_sync: Nanos,
    random: Random,
}

impl Waits {
    pub(crate) const fn new(timeouts: Timeouts, seed: u64) -> Self {
        Self {
            timeouts,
            failures: 0,
            own_failures: 0,
            is_ballot_abandoned: false,
            pauses: HeartbeatPauses::new(timeouts.leader_heartbeat_timeout),
            vote_sync_time: Nanos(0),
            slow_sync: Nanos(0),
            random: Random::new(seed),
        }
    }

    /// How long a wait lasts at present.
    #[inline(always)] // Callers name a constant, so only one arm remains.
    pub(crate) fn length(&self, wait: Wait) -> Nanos {
        let timeouts = &self.timeouts;
        let times = |time: Nanos, factor| Nanos(time.0.saturating_mul(factor));
        let stall = |heartbeat| heartbeat + times(heartbeat, 2).min(STALL_MARGIN_MAX);
        match wait {
            Wait::StartupCanvass => timeouts.startup_canvass_timeout,
            Wait::CanvassInterval | Wait::CopyRetry => timeouts.election_status_interval,
            Wait::LeaderInCanvass => timeouts.leader_heartbeat_timeout,
            Wait::ForcedElection | Wait::UnanimousVotes => timeouts.election_timeout,
            Wait::Ballot => self.with_backoff(timeouts.election_timeout),
            Wait::Heartbeat => self.with_backoff(self.pauses.heartbeat_timeout()),
            Wait::Join => doubled(self.pauses.heartbeat_timeout(), self.own_failures)
                .max(times(self.slow_sync, 4)),
            Wait::HeartbeatInterval => timeouts.leader_heartbeat_interval,
            Wait::CatchupRequest => Nanos(self.length(Wait::Join).0 / 2),
            Wait::CanvassingLeader => times(timeouts.leader_heartbeat_interval, 2),
            Wait::UnreachableLeader => {
                Nanos::from_millis(20).min(self.length(Wait::UnreachableRunningLeader))
            }
            Wait::UnreachableRunningLeader => {
                let regular = times(timeouts.leader_heartbeat_interval, 3).0 / 2;
                let busy = times(self.pauses.longest(), 5).0 / 4;
                Nanos(regular.max(busy)).min(self.length(Wait::Heartbeat))
            }
            Wait::StuckRecording => times(self.length(Wait::Heartbeat), 5),
            Wait::CommitInterval => Nanos::from_millis(2),
            Wait::AwaitedCommitInterval => Nanos::from_micros(200),
            Wait::ReportInterval => times(timeouts.leader_heartbeat_interval, 2),
            Wait::Reminders => times(timeouts.leader_heartbeat_interval, 10),
            Wait::ReportSilence => {
                self.pauses.heartbeat_timeout() + self.length(Wait::ReportInterval)
            }
            Wait::Stall => stall(self.pauses.heartbeat_timeout()),
            Wait::ServiceStall => stall(timeouts.leader_heartbeat_timeout) + SERVICE_MARGIN,
            Wait::IngressStall => {
                let quiet = timeouts.leader_heartbeat_timeout;
                stall(quiet) + (self.pauses.heartbeat_timeout() - quiet)
            }
            Wait::JoinSyncs => times(self.vote_sync_time.min(Nanos::from_secs(3)), 20),
            Wait::StandAside => times(self.pauses.heartbeat_timeout(), 3),
            Wait::ClientsReached => times(self.pauses.heartbeat_timeout(), 2),
            Wait::SlowCycle => {
                let interval = timeouts.leader_heartbeat_interval;
                Nanos((interval.0 / 2 * 3).max(timeouts.leader_heartbeat_timeout.0 / 16 * 3))
            }
            Wait::UsualLag => Nanos(self.length(Wait::Stall).0 / 2),
        }
    }

    fn with_backoff(&self, timeout: Nanos) -> Nanos {
        doubled(timeout, self.failures).max(Nanos(self.slow_sync.0 * 3))
    }

    /// Called when the candidate term of a ballot is durable, which has taken `time`.
    pub(crate) fn on_vote_synced(&mut self, time: Nanos) {
        let usual = core::mem::replace(&mut self.vote_sync_time, time).min(time);
        let is_slow = usual > self.timeouts.leader_heartbeat_timeout;
        self.slow_sync = if is_slow { usual.min(SLOW_SYNC_MAX) } else { Nanos(0) };
    }

    pub(crate) const fn are_votes_slow(&self) -> bool {
        self.slow_sync.0 > 0
    }

    /// Called when a voter leaves a ballot that its candidate has abandoned. That counts as no
    /// failure, because a longer wait of the voter would not have helped.
    pub(crate) const fn on_ballot_abandoned(&mut self) {
        self.is_ballot_abandoned = true;
    }

    /// Counts the failed elections since this member last completed one. Called after each step of
    /// the election, with the states before and after the step.
    pub(crate) fn on_transition(&mut self, before: ElectionState, after: ElectionState) {
        use ElectionState as E;
        let is_abandoned = core::mem::take(&mut self.is_ballot_abandoned);
        let is_ballot = matches!(before, E::CandidateBallot | E::FollowerBallot) && !is_abandoned;
        let is_after_ballot = (E::LeaderLogReplication..E::Closed).contains(&before);
        if is_ballot && after == E::Canvass || is_after_ballot && after == E::Init {
            self.failures = (self.failures + 1).min(FAILURES_MAX);
            self.own_failures = (self.own_failures + 1).min(FAILURES_MAX);
        } else if after == E::Closed {
            self.forget_failures();
        }
    }

    /// Returns to the configured timeouts.
    pub(crate) const fn forget_failures(&mut self) {
        (self.failures, self.own_failures, self.slow_sync) = (0, 0, Nanos(0));
    }

    /// Called when a leader has committed an entry of its term. The cluster's election has then
    /// succeeded, even if this member fails to join. The next one may need its vote, and must not
    /// wait for timeouts that have grown in those attempts.
    pub(crate) const fn on_serving_leader(&mut self) {
        (self.failures, self.slow_sync) = (0, Nanos(0));
    }

    /// Replaces [`Self::nomination_delay`] while syncs are slow. Ranks then change with each sync,
    /// so that each member would think itself first. `place` counts the members with lower ids.
    pub(crate) fn delay_in_turn(&mut self, place: usize) -> Option<Nanos> {
        let sync @ 1.. = self.slow_sync.0 else { return None };
        Some(Nanos(2 * sync * place as i64 + self.random.below(sync / 4)))
    }

    /// Delay until this member becomes candidate. Two candidates at the same time would split the
    /// votes, so the members wait for different times.
    ///
    /// `is_first` is true for the appointed leader. If none is appointed, it is true for the member
    /// with the newest log, or with the lowest id if several members have that log. That member
    /// does not wait, except in two cases. After a failed election it waits for a random time, up
    /// to half a ballot, but stands last after the second and the fourth. Right after the start of
    /// the node it waits for up to two canvass intervals, because other members may not be able to
    /// receive its request yet. All other members wait longer, up to a whole ballot.
    pub(crate) fn nomination_delay(&mut self, is_first: bool, is_node_start: bool) -> Nanos {
        // The delays grow with failed elections, up to a limit: the heartbeat timeout, or four
        // times `vote_sync_time` if that is longer. A candidate requests votes only after it has
        // synced its term, so the delays of two members must differ by more than one sync.
        let delay_max = self.timeouts.leader_heartbeat_timeout.0.max(4 * self.vote_sync_time.0);
        let half = self.length(Wait::Ballot).0.min(delay_max) / 2;
        match (is_first, self.failures) {
            (true, 0) if is_node_start => Nanos(half.min(2 * self.length(Wait::CanvassInterval).0)),
            (true, 0) => Nanos(0),
            // This member may hear a quorum that does not hear it. If it always stood first, it
            // would take the votes that another member needs.
            (true, 2 | 4) => Nanos(2 * half - self.random.below(half / 16)),
            (true, _) => Nanos(self.random.below(half)),
            (false, _) => Nanos(half + self.random.below(half)),
        }
    }
}

/// `timeout`, doubled for each failure, within the limits of a backoff.
fn doubled(timeout: Nanos, failures: u32) -> Nanos {
    let longer = timeout.0.saturating_mul(1 << failures.min(FAILURES_MAX));
    Nanos(longer.min(timeout.max(BACKOFF_MAX).0))
}

/// Copies of one leader's log that have failed, without a complete copy since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedCopies {
    /// The leader's term.
    term: LeadershipTermId,
    count: u32,
    /// When the last of them failed.
    last: Nanos,
}

impl FailedCopies {
    /// Adds a failure to the earlier ones. Failures in another term do not count.
    pub(crate) fn add(earlier: Option<Self>, term: LeadershipTermId, now: Nanos) -> Self {
        let count = earlier.filter(|old| old.term == term).map_or(0, |old| old.count);
        Self { term, count: count.saturating_add(1), last: now }
    }

    /// Whether this member may copy the log of the leader of `term`. `pause` is the length of
    /// [`Wait::CopyRetry`].
    pub(crate) fn is_retry_due(&self, term: LeadershipTermId, pause: Nanos, now: Nanos) -> bool {
        let failures = if term == self.term { self.count } else { 0 };
        let doublings = failures.saturating_sub(FAILURES_BEFORE_BACKOFF).min(10);
        let longer = pause.0.saturating_mul(1 << doublings);
        self.last + Nanos(longer.min(pause.max(COPY_PAUSE_MAX).0)) <= now
    }
}

/// Detects the end of a catch-up under steady load. Under such load the follower never reaches the
/// end of the log, because new entries are appended while it syncs the earlier ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    /// An earlier end of the log, and when the log ended there.
    mark: Option<(Position, Nanos)>,
}

impl Pace {
    /// Whether a follower at `position` has reached the `end` that was passed to an earlier call.
    /// That call must be between [`PACE_LAG`] and [`PACE_LAG_MAX`] old. Call this function often.
    /// It returns true at most once per [`PACE_LAG`].
    pub(crate) fn has_kept_up(&mut self, position: Position, end: Position, now: Nanos) -> bool {
        let (marked_end, marked_at) = *self.mark.get_or_insert((end, now));
        let is_recent = now <= marked_at + PACE_LAG_MAX;
        if now < marked_at + PACE_LAG || (position < marked_end && is_recent) {
            return false;
        }
        self.mark = Some((end, now));
        is_recent
    }
}

/// Whether to send a heartbeat, if the last one was sent at `last`. True after three quarters of
/// `interval`. A member asks for a tick at the end of `interval`. If it wakes up in the last
/// quarter for another reason, it sends the heartbeat early and so saves that tick.
pub(crate) fn is_heartbeat_due(last: Option<Nanos>, interval: Nanos, now: Nanos) -> bool {
    is_due(last, Nanos(interval.0 / 4 * 3), now)
}

/// Whether something that is done once per `interval` is due. `last` is when it was last done,
/// `None` if never.
pub(crate) fn is_due(last: Option<Nanos>, interval: Nanos, now: Nanos) -> bool {
    last.is_none_or(|last| last + interval <= now)
}

/// The outages in milliseconds that a leader's disk or link, ingress and service cause.
fn outages(waits: &Waits) -> [i64; 3] {
    let ms = |wait| waits.length(wait).as_millis();
    // The report that the leader gave way, the canvass, a nomination, a ballot and the join.
    let election = ms(Wait::ReportInterval)
        + ms(Wait::LeaderInCanvass)
        + 2 * ms(Wait::Ballot)
        + 2 * ms(Wait::HeartbeatInterval);
    let stall = ms(Wait::Stall);
    // A lag just below the limit, and then half of the limit.
    let service = ms(Wait::ServiceStall) * 3 / 2;
    // The first redirect counts after a quarter of the limit.
    [stall, stall.max(ms(Wait::IngressStall) * 5 / 4), service].map(|wait| wait + election)
}

impl Timeouts {
    /// For tests: the members' part of each kind of outage on a quiet machine, in milliseconds. The
    /// kinds are a leader's disk or link, its ingress, and its service.
    #[must_use]
    pub fn outages(self) -> [i64; 3] {
        outages(&Waits::new(self, 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_of_an_outage_add_up_to_less_than_its_bound() {
        let mut waits = Waits::new(Timeouts::fast(), 1);
        let quiet = outages(&waits);
        waits.pauses.on_heartbeat(waits.length(Wait::Heartbeat), Nanos(0));
        for (outages, bounds) in [(quiet, [3, 3, 10]), (outages(&waits), [5, 5, 10])] {
            assert!(outages.iter().zip(bounds).all(|(&ms, s)| ms <= s * 1_000), "{outages:?}");
        }
    }

    #[test]
    fn a_follower_keeps_up_if_it_reaches_where_the_log_ended_50_to_500_ms_ago() {
        let mut pace = Pace::default();
        let mut has_kept_up = |position, end, ms| {
            pace.has_kept_up(Position(position), Position(end), Nanos::from_millis(ms))
        };
        assert!(!has_kept_up(0, 100, 0));
        assert!(!has_kept_up(100, 150, 49), "too early");
        assert!(has_kept_up(100, 200, 50));
        assert!(!has_kept_up(199, 250, 100), "behind");
        assert!(has_kept_up(200, 300, 550), "a slow disk");
        assert!(!has_kept_up(300, 900, 1_051), "the earlier end is too old");
    }

    #[test]
    fn the_pause_between_failing_copies_grows_to_a_second() {
        let (term, pause) = (LeadershipTermId(3), Nanos::from_millis(20));
        let mut copies = None;
        let pauses = [20, 20, 20, 40, 80, 160, 320, 640, 1000, 1000];
        for length in pauses.map(Nanos::from_millis) {
            let failed = FailedCopies::add(copies, term, Nanos(0));
            assert!(!failed.is_retry_due(term, pause, Nanos(length.0 - 1)));
            assert!(failed.is_retry_due(term, pause, length));
            assert!(failed.is_retry_due(LeadershipTermId(4), pause, pause), "another leader");
            copies = Some(failed);
        }
        let failed = FailedCopies::add(copies, LeadershipTermId(4), Nanos(0));
        assert!(failed.is_retry_due(LeadershipTermId(4), pause, pause));
    }
}
