//! Decides when a snapshot is due, and which members take it. Runs on the leader. Does no I/O.
//!
//! ```text
//! Idle --> Choosing --> Taking --> Copying --> Idle
//!   |        |   ^________| the follower has failed
//!   |        v no follower can take it
//!   +----> ByAll --> Idle
//! ```

use consensus::storage::covered_by_quorum;
use consensus::{MemberId, SnapshotResult};
use runtime::Nanos;
use wire::position::Position;

use super::config::{SnapshotBy, SnapshotConfig};
use super::status::Status;

/// How long the leader waits for a follower that can take the snapshot.
const CHOICE_TIMEOUT: Nanos = Nanos::from_secs(3);
/// The chosen follower must first read the log up to the request for the snapshot. The leader stops
/// waiting for the follower if the follower's position does not advance for this long.
const READING_TIMEOUT: Nanos = Nanos::from_secs(10);
/// How long the chosen follower may take to write its snapshot. At the default rate, that is enough
/// for about 112 GiB.
const WRITING_TIMEOUT: Nanos = Nanos::from_secs(30 * 60);
/// The leader waits until a quorum has a follower's snapshot. If no member is copying during this
/// time, the leader stops waiting, and the snapshot counts as failed.
const COPY_TIMEOUT: Nanos = Nanos::from_secs(10);
/// Shortest time from a failed snapshot to the next automatic one.
const FAILURE_PAUSE: Nanos = Nanos::from_secs(5);
/// Shortest time from an election to an automatic snapshot by all members. A snapshot is often due
/// after an outage, and clients that have waited through it must not wait for the snapshot too.
const ELECTION_PAUSE: Nanos = Nanos::from_secs(2);

/// After this time the reports of the members show what a snapshot has changed.
const WANTED_PAUSE: Nanos = Nanos::from_millis(500);

/// A snapshot writes the tables in memory, and a start loads them. So for each so many bytes of
/// them, a replay may take a millisecond before a snapshot is worth its cost.
const BYTES_PER_REPLAY_MS: i64 = 25_000;

/// Whether a replay since the last snapshot would take longer than `limit`, unless that is 0.
pub(super) fn is_replay_long(busy_ms: i64, memory_bytes: i64, limit: Nanos) -> bool {
    limit > Nanos(0) && busy_ms > limit.as_millis().max(memory_bytes / BYTES_PER_REPLAY_MS)
}

/// What the leader knows now.
pub(super) struct LeaderState<'a> {
    pub(super) now: Nanos,
    /// The present cluster time, since 1970.
    pub(super) log_time: Nanos,
    /// The cluster time of the newest snapshot that any member has.
    pub(super) snapshot_time: Option<Nanos>,
    pub(super) own: &'a Status,
    /// The recent statuses of the followers that have completed the election of this term.
    pub(super) followers: &'a [&'a Status],
    pub(super) member_count: usize,
    pub(super) quorum: usize,
    /// Whether the leader accepts requests: it is neither executing a request nor suspended.
    pub(super) accepts_requests: bool,
    /// Whether an operator waits for a snapshot by a follower.
    pub(super) is_requested: bool,
    /// Whether a replay would take too long, or a member needs the room that older snapshots keep.
    pub(super) is_wanted: bool,
    /// Log position just after the last snapshot request to a follower; `None` until that request
    /// is in the log.
    pub(super) request_position: Option<Position>,
    /// The result of the last snapshot that all members took.
    pub(super) result_by_all: Option<&'a SnapshotResult>,
}

/// What the leader has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    AskAll,
    /// Like `AskAll`, although a follower should have taken the snapshot.
    FallBackToAll,
    AskFollower(MemberId),
    /// The leader no longer waits for this follower, which makes no progress.
    FollowerTimedOut(MemberId),
    /// The attempt has ended. Contains the position of the snapshot if a quorum has the snapshot.
    Finished(Option<Position>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Choosing {
        deadline: Nanos,
    },
    /// The follower has been at the position `applied` since the time `since`.
    Taking {
        follower: MemberId,
        applied: Position,
        since: Nanos,
    },
    Copying {
        position: Position,
        deadline: Nanos,
    },
    /// The log ended at `after` when the snapshot was requested.
    ByAll {
        after: Position,
    },
}

/// The state of a leader's automatic snapshots. It is reset at each election.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    phase: Phase,
    /// The followers that have failed to take the present snapshot.
    failed: Vec<MemberId>,
    /// The follower that took the last snapshot. It is preferred, because it has already switched
    /// from the live log to a replay of its recording, as a follower must for such a snapshot.
    last_follower: Option<MemberId>,
    /// Where the log ended when the last snapshot was due.
    due_position: Position,
    /// Cluster time from which the interval counts, unless a snapshot is newer.
    interval_start: Option<Nanos>,
    paused_until: Nanos,
    /// When the last attempt has ended.
    ended_at: Nanos,
    /// When this leader's first step was.
    began_at: Option<Nanos>,
    /// Whether the present or last attempt was begun for an operator.
    pub(super) is_for_operator: bool,
}

impl Schedule {
    /// The position of the snapshot that the present attempt has requested, once that is known.
    pub(super) fn requested_position(&self, state: &LeaderState<'_>) -> Option<Position> {
        match self.phase {
            Phase::Taking { .. } => state.request_position,
            Phase::ByAll { after } => {
                state.result_by_all.map(|result| result.position).filter(|&it| it > after)
            }
            _ => None,
        }
    }

    pub(super) fn step(
        &mut self,
        config: &SnapshotConfig,
        state: &LeaderState<'_>,
    ) -> Option<Decision> {
        match self.phase {
            Phase::Idle => self.begin_if_due(config, state),
            Phase::Choosing { deadline } => self.choose(deadline, state),
            Phase::Taking { follower, applied, since } => {
                self.watch_follower(follower, (applied, since), state)
            }
            Phase::Copying { position, deadline } => self.watch_copies(position, deadline, state),
            Phase::ByAll { after } => {
                let result = state.result_by_all.filter(|result| result.position > after)?;
                Some(self.end(result.is_taken.then_some(result.position), state))
            }
        }
    }

    fn begin_if_due(
        &mut self,
        config: &SnapshotConfig,
        state: &LeaderState<'_>,
    ) -> Option<Decision> {
        let first_start = state.snapshot_time.unwrap_or(state.log_time);
        let start = *self.interval_start.get_or_insert(first_start);
        let age = state
            .log_time
            .0
            .saturating_sub(state.snapshot_time.map_or(start, |it| it.max(start)).0);
        let newest =
            state.members().map(Status::snapshot_position).fold(self.due_position, Ord::max);
        let growth = u64::try_from(state.own.applied.0.saturating_sub(newest.0)).unwrap_or(0);
        let Nanos(interval) = config.interval.0;
        let is_old = interval > 0 && age >= interval && growth > 0;
        let is_long = config.log_length > 0 && growth >= config.log_length;
        let is_too_early = state.now < *self.began_at.get_or_insert(state.now) + ELECTION_PAUSE
            && config.by == SnapshotBy::All;
        let is_wanted = state.is_wanted && state.now >= self.ended_at + WANTED_PAUSE;
        let is_due =
            (is_old || is_long || is_wanted) && state.now >= self.paused_until && !is_too_early;
        if !state.accepts_requests || !(is_due || state.is_requested) {
            return None;
        }
        self.due_position = state.own.applied;
        self.failed.clear();
        self.is_for_operator = state.is_requested;
        if state.is_requested || config.by == SnapshotBy::Follower {
            self.phase = Phase::Choosing { deadline: state.now + CHOICE_TIMEOUT };
            return None;
        }
        self.phase = Phase::ByAll { after: state.own.applied };
        Some(Decision::AskAll)
    }

    fn choose(&mut self, deadline: Nanos, state: &LeaderState<'_>) -> Option<Decision> {
        if !state.accepts_requests {
            self.phase = Phase::Choosing { deadline: state.now + CHOICE_TIMEOUT };
            return None;
        }
        let capable = state.followers.iter().filter(|it| it.can_take_snapshot).map(|it| it.member);
        let untried = capable.filter(|member| !self.failed.contains(member));
        if let Some(member) = untried.max_by_key(|&it| (Some(it) == self.last_follower, it)) {
            self.phase =
                Phase::Taking { follower: member, applied: Position(-1), since: state.now };
            return Some(Decision::AskFollower(member));
        }
        let have_all_failed = self.failed.len() + 1 >= state.member_count;
        if !have_all_failed && state.now < deadline {
            return None;
        }
        self.phase = Phase::ByAll { after: state.own.applied };
        Some(Decision::FallBackToAll)
    }

    fn watch_follower(
        &mut self,
        follower: MemberId,
        (applied, since): (Position, Nanos),
        state: &LeaderState<'_>,
    ) -> Option<Decision> {
        let position = state.request_position?;
        match state.followers.iter().find(|status| status.member == follower) {
            Some(status) if status.snapshot_position() >= position => {
                self.last_follower = Some(follower);
                self.phase = Phase::Copying { position, deadline: state.now + COPY_TIMEOUT };
            }
            Some(status) if status.applied < position || status.is_taking_snapshot => {
                let timeout =
                    if status.is_taking_snapshot { WRITING_TIMEOUT } else { READING_TIMEOUT };
                if status.applied != applied {
                    self.phase =
                        Phase::Taking { follower, applied: status.applied, since: state.now };
                } else if state.now >= since + timeout {
                    self.on_follower_failed(follower, state);
                    return Some(Decision::FollowerTimedOut(follower));
                }
            }
            // The follower has passed the request without a snapshot, or is in an election, or no
            // longer sends its status.
            _ => self.on_follower_failed(follower, state),
        }
        None
    }

    /// Makes the next steps choose another follower.
    pub(super) fn on_follower_failed(&mut self, follower: MemberId, state: &LeaderState<'_>) {
        self.failed.push(follower);
        self.phase = Phase::Choosing { deadline: state.now + CHOICE_TIMEOUT };
    }

    fn watch_copies(
        &mut self,
        position: Position,
        deadline: Nanos,
        state: &LeaderState<'_>,
    ) -> Option<Decision> {
        let newest = || state.members().map(Status::snapshot_position);
        if covered_by_quorum(newest(), state.quorum) >= position {
            return Some(self.end(Some(position), state));
        }
        if newest().all(|newest| newest < position) {
            // No member reports the snapshot any more: the follower that took it has failed before
            // another member had a copy.
            self.on_follower_failed(self.last_follower?, state);
        } else if state.members().any(|status| status.is_copying) {
            self.phase = Phase::Copying { position, deadline: state.now + COPY_TIMEOUT };
        } else if state.now >= deadline {
            return Some(self.end(None, state));
        }
        None
    }

    /// Ends the snapshot. The next interval counts from this end, so that the cluster has time to
    /// serve clients even if each snapshot takes longer than the interval.
    fn end(&mut self, taken: Option<Position>, state: &LeaderState<'_>) -> Decision {
        (self.phase, self.interval_start) = (Phase::Idle, Some(state.log_time));
        self.ended_at = state.now;
        match taken {
            Some(position) => self.due_position = position,
            None => self.paused_until = state.now + FAILURE_PAUSE,
        }
        Decision::Finished(taken)
    }
}

impl LeaderState<'_> {
    fn members(&self) -> impl Iterator<Item = &Status> {
        self.followers.iter().copied().chain([self.own])
    }
}

#[cfg(test)]
mod tests {
    use super::super::status::tests::status;
    use super::*;

    /// A leader, member 0, whose log ends at 1000. Its requests for snapshots, which are log
    /// entries, end at that position too.
    struct Leader {
        schedule: Schedule,
        config: SnapshotConfig,
        own: Status,
        member_count: usize,
    }

    impl Leader {
        fn new(options: &[(&str, &str)]) -> Self {
            let mut config = SnapshotConfig::default();
            for (name, text) in options {
                config.set(&format!("coracle.cluster.snapshot.{name}"), text).unwrap();
            }
            Self { schedule: Schedule::default(), config, own: status(0, 0), member_count: 3 }
        }

        /// The first decision of a few steps at this time.
        fn decide(&mut self, seconds: i64, followers: &[&Status]) -> Option<Decision> {
            let state = LeaderState {
                now: Nanos::from_secs(seconds),
                log_time: Nanos::from_secs(seconds),
                snapshot_time: None,
                own: &self.own,
                followers,
                member_count: self.member_count,
                quorum: self.member_count / 2 + 1,
                accepts_requests: true,
                is_requested: false,
                is_wanted: false,
                request_position: Some(Position(1_000)),
                result_by_all: None,
            };
            (0..3).find_map(|_| self.schedule.step(&self.config, &state))
        }
    }

    const BY_FOLLOWER: &[(&str, &str)] = &[("log.length", "1000"), ("by", "follower")];

    #[test]
    fn a_snapshot_is_due_after_the_interval_only_if_the_log_has_grown() {
        let mut leader = Leader::new(&[("interval", "1m")]);
        assert_eq!([leader.decide(0, &[]), leader.decide(59, &[])], [None, None]);
        assert_eq!(leader.decide(60, &[&status(1, 1_000)]), None);
        assert_eq!(leader.decide(60, &[&status(1, 968)]), Some(Decision::AskAll));
        assert_eq!(Leader::new(&[]).decide(1_000_000, &[]), None);
    }

    #[test]
    fn a_new_leader_serves_its_clients_before_a_snapshot_stops_them() {
        let mut leader = Leader::new(&[("log.length", "1000")]);
        assert_eq!(
            [7, 8, 9].map(|at| leader.decide(at, &[])),
            [None, None, Some(Decision::AskAll)]
        );
    }

    #[test]
    fn a_snapshot_of_a_follower_succeeds_once_a_quorum_has_it() {
        let mut leader = Leader::new(BY_FOLLOWER);
        assert_eq!(leader.decide(0, &[&status(1, 0)]), Some(Decision::AskFollower(MemberId(1))));
        assert_eq!(
            leader.decide(90, &[&Status { is_taking_snapshot: true, ..status(1, 0) }]),
            None
        );
        assert_eq!(leader.decide(91, &[&status(1, 1_000)]), None);
        leader.own = status(0, 1_000);
        let taken = Decision::Finished(Some(Position(1_000)));
        assert_eq!(leader.decide(92, &[&status(1, 1_000)]), Some(taken));
    }

    #[test]
    fn the_leader_asks_another_follower_if_one_hangs_before_or_during_its_snapshot() {
        let reading = Status { applied: Position(968), ..status(2, 0) };
        for (hung, timeout) in
            [(reading, 10), (Status { is_taking_snapshot: true, ..status(2, 0) }, 1_800)]
        {
            let (mut leader, followers) = (Leader::new(BY_FOLLOWER), [&status(1, 0), &hung]);
            assert_eq!(leader.decide(0, &followers), Some(Decision::AskFollower(MemberId(2))));
            assert_eq!([0, timeout - 1].map(|at| leader.decide(at, &followers)), [None, None]);
            assert_eq!(
                leader.decide(timeout, &followers),
                Some(Decision::FollowerTimedOut(MemberId(2)))
            );
            assert_eq!(
                leader.decide(timeout, &followers),
                Some(Decision::AskFollower(MemberId(1)))
            );
        }
    }

    #[test]
    fn a_replay_may_take_longer_only_with_large_tables_in_memory() {
        let limit = Nanos::from_secs(10);
        assert!(is_replay_long(10_001, 0, limit) && !is_replay_long(10_000, 0, limit));
        assert!(is_replay_long(41_000, 1_000_000_000, limit));
        assert!(!is_replay_long(39_000, 1_000_000_000, limit));
        assert!(!is_replay_long(i64::MAX, 0, Nanos(0)));
    }

    #[test]
    fn all_members_take_the_snapshot_after_each_follower_has_failed() {
        let (mut leader, one, two) = (Leader::new(BY_FOLLOWER), status(1, 0), status(2, 0));
        assert_eq!(leader.decide(0, &[&one, &two]), Some(Decision::AskFollower(MemberId(2))));
        assert_eq!(leader.decide(0, &[&one]), Some(Decision::AskFollower(MemberId(1))));
        assert_eq!(leader.decide(0, &[&one, &two]), Some(Decision::FallBackToAll));
    }

    #[test]
    fn the_leader_waits_for_a_capable_follower_unless_it_is_the_only_member() {
        let (mut leader, incapable) =
            (Leader::new(BY_FOLLOWER), Status { can_take_snapshot: false, ..status(1, 0) });
        assert_eq!(leader.decide(0, &[&incapable]), None);
        assert_eq!(leader.decide(3, &[&incapable]), Some(Decision::FallBackToAll));
        let mut single = Leader { member_count: 1, ..Leader::new(BY_FOLLOWER) };
        assert_eq!(single.decide(0, &[]), Some(Decision::FallBackToAll));
    }
}
