//! Decides what the demo does next. Does no I/O: takes the observed state and returns an action.
//! The stages are:
//!
//! ```text
//! Elect -> Stream -> RequestSnapshot -> Snapshot -> AfterSnapshot -> FillWindow -> FailOver
//!       -> Down -> CatchUp -> Drain -> Compare -> Done
//! ```

use runtime::Nanos;

use super::status::{Book, Status};

pub(crate) const MEMBERS: usize = 3;
/// How many orders must be in flight when the leader is killed.
pub(crate) const IN_FLIGHT_MIN: usize = 100;
/// Percentage of the orders after which a snapshot is requested.
const SNAPSHOT_AT_PERCENT: u64 = 25;
/// Percentage of the orders after which the leader is killed.
const KILL_AT_PERCENT: u64 = 45;
/// How long the killed member stays down after the new leader's first answer.
const DOWNTIME: Nanos = Nanos::from_secs(1);

/// The stages of the script, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waits for a leader, two followers and a client session. Then the client begins to send.
    Elect,
    /// Waits until [`SNAPSHOT_AT_PERCENT`] of the orders are sent.
    Stream,
    /// Waits until the leader accepts the request for a snapshot.
    RequestSnapshot,
    /// Waits until every member has taken the snapshot.
    Snapshot,
    /// Waits until [`KILL_AT_PERCENT`] of the orders are sent.
    AfterSnapshot,
    /// Waits until [`IN_FLIGHT_MIN`] orders are in flight. Then the leader is killed.
    FillWindow,
    /// Waits for the first answer of another leader.
    FailOver,
    /// Lets the other two members run alone for [`DOWNTIME`]. Then the killed member is restarted.
    Down,
    /// Waits until the restarted member has executed as many orders as the other members had
    /// executed before the restart.
    CatchUp,
    /// Waits for the answer to the last order.
    Drain,
    /// Waits until all members have executed what was sent.
    Compare,
    /// The script is over.
    Done,
}

/// What the caller has to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Start to send orders.
    Stream,
    /// Ask this leader for a snapshot.
    RequestSnapshot(usize),
    /// Send as many orders as the client allows in flight, even orders that are not due yet.
    SendAhead,
    /// Kill this member.
    Kill(usize),
    /// Start this member again.
    Restart(usize),
}

/// The observed state: the input of the script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation<'a> {
    pub(crate) now: Nanos,
    /// State of each member, by its id; `None` for those that are down or have no counters yet.
    pub(crate) members: &'a [Option<Status>; MEMBERS],
    /// Number of orders and cancels that the demo has to send.
    pub(crate) total: u64,
    /// How many of these requests were sent.
    pub(crate) sent: u64,
    /// How many requests were answered.
    pub(crate) acknowledged: u64,
    /// How many requests were sent in the open session and are not answered yet.
    pub(crate) in_flight: usize,
    /// The leader that the client's session is connected to; `None` without a connection.
    pub(crate) connected_to: Option<usize>,
    /// The member that sent the answers of this pass, if there were any.
    pub(crate) answered_by: Option<usize>,
    /// Whether the leader accepted the request for a snapshot.
    pub(crate) is_snapshot_requested: bool,
}

/// What has happened so far in the demo, for the report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Milestones {
    /// The leader that was killed, when, and how many orders were in flight then.
    pub(crate) kill: Option<Kill>,
    /// When another member became leader after the kill.
    pub(crate) elected_at: Option<Nanos>,
    /// The member that answered first after the kill, and when.
    pub(crate) failover: Option<(usize, Nanos)>,
    /// Log position of the snapshot from which the killed member recovered; 0 if it had none.
    /// `None` until the counters of the restarted member show this position.
    pub(crate) recovery_position: Option<i64>,
    /// How long the restarted member took to catch up.
    pub(crate) catch_up_time: Option<Nanos>,
    /// When the client began to send, and when the last answer arrived (`None` until then).
    pub(crate) streamed: Option<(Nanos, Option<Nanos>)>,
    /// The members' order books after the last order.
    pub(crate) books: Option<[Book; MEMBERS]>,
}

/// How the leader was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kill {
    pub(crate) member: usize,
    pub(crate) at: Nanos,
    pub(crate) in_flight: usize,
}

/// A stage has exceeded its time limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out after {} s while waiting for {awaited}", waited.as_millis() / 1_000)]
pub(crate) struct StageTimeout {
    pub(crate) waited: Nanos,
    pub(crate) awaited: &'static str,
}

/// The script and its progress.
pub(crate) struct Script {
    stage: Stage,
    /// When the current stage began.
    stage_started_at: Nanos,
    /// Planned time for sending all orders.
    span: Nanos,
    milestones: Milestones,
    /// How many orders and cancels the restarted member must have executed to have caught up.
    catch_up_target: u64,
}

impl Script {
    /// Begins with the election. `span` is the planned time for sending all orders, from which the
    /// time limits of some stages are calculated.
    pub(crate) fn new(span: Nanos, now: Nanos) -> Self {
        let (stage, milestones) = (Stage::Elect, Milestones::default());
        Self { stage, stage_started_at: now, span, milestones, catch_up_target: 0 }
    }

    pub(crate) const fn stage(&self) -> Stage {
        self.stage
    }

    pub(crate) const fn milestones(&self) -> &Milestones {
        &self.milestones
    }

    /// Takes the observed state and returns the next action, if there is one.
    ///
    /// # Errors
    /// The stage has exceeded its time limit.
    pub(crate) fn step(
        &mut self,
        observed: &Observation<'_>,
    ) -> Result<Option<Action>, StageTimeout> {
        self.record_milestones(observed);
        if let Some((stage, action)) = self.advance(observed) {
            if stage != self.stage {
                (self.stage, self.stage_started_at) = (stage, observed.now);
            }
            return Ok(action);
        }
        let (allowed, awaited) = self.time_limit();
        let waited = observed.now - self.stage_started_at;
        if waited > allowed { Err(StageTimeout { waited, awaited }) } else { Ok(None) }
    }

    /// Records milestones for the report.
    fn record_milestones(&mut self, observed: &Observation<'_>) {
        let all_answered =
            observed.sent == observed.total && observed.acknowledged == observed.total;
        if let Some((_, end @ None)) = &mut self.milestones.streamed
            && all_answered
        {
            *end = Some(observed.now);
        }
        if let (Stage::FailOver, None) = (self.stage, self.milestones.elected_at) {
            self.milestones.elected_at = leader(observed).map(|_| observed.now);
        }
        if let (Stage::CatchUp, Some(kill)) = (self.stage, self.milestones.kill)
            && let Some(position) =
                observed.members[kill.member].and_then(|status| status.recovery_position)
        {
            self.milestones.recovery_position = Some(position);
        }
    }

    /// Returns the next stage and its action if the current stage is complete.
    ///
    /// `RequestSnapshot` and `FillWindow` repeat an action until it succeeds or they time out. To
    /// repeat the action, this function returns the current stage as the next stage.
    fn advance(&mut self, observed: &Observation<'_>) -> Option<(Stage, Option<Action>)> {
        let has_sent = |percent| observed.sent * 100 >= observed.total * percent;
        match self.stage {
            Stage::Elect => {
                let leader = leader(observed)?;
                let active_count =
                    observed.members.iter().flatten().filter(|it| it.is_active()).count();
                if active_count < MEMBERS || observed.connected_to != Some(leader) {
                    return None;
                }
                self.milestones.streamed = Some((observed.now, None));
                Some((Stage::Stream, Some(Action::Stream)))
            }
            Stage::Stream => {
                has_sent(SNAPSHOT_AT_PERCENT).then_some((Stage::RequestSnapshot, None))
            }
            Stage::RequestSnapshot if observed.is_snapshot_requested => {
                Some((Stage::Snapshot, None))
            }
            Stage::RequestSnapshot => {
                let request = Action::RequestSnapshot(leader(observed)?);
                (!self.is_timed_out(observed)).then_some((Stage::RequestSnapshot, Some(request)))
            }
            Stage::Snapshot => {
                let has_snapshot =
                    |member: &Option<Status>| member.is_some_and(|it| it.snapshots > 0);
                observed.members.iter().all(has_snapshot).then_some((Stage::AfterSnapshot, None))
            }
            Stage::AfterSnapshot => {
                has_sent(KILL_AT_PERCENT).then_some((Stage::FillWindow, Some(Action::SendAhead)))
            }
            Stage::FillWindow => self.kill_leader(observed),
            Stage::FailOver => {
                let new_leader =
                    observed.answered_by.filter(|&member| Some(member) != self.killed())?;
                self.milestones.failover = Some((new_leader, observed.now));
                Some((Stage::Down, None))
            }
            Stage::Down => {
                let member =
                    self.killed().filter(|_| observed.now - self.stage_started_at >= DOWNTIME)?;
                self.catch_up_target = books(observed).map(|book| book.executed).max()?;
                Some((Stage::CatchUp, Some(Action::Restart(member))))
            }
            Stage::CatchUp => {
                let member = observed.members[self.killed()?].filter(Status::is_active)?;
                if member.book?.executed < self.catch_up_target {
                    return None;
                }
                self.milestones.catch_up_time = Some(observed.now - self.stage_started_at);
                Some((Stage::Drain, None))
            }
            Stage::Drain => self.milestones.streamed?.1.map(|_| (Stage::Compare, None)),
            Stage::Compare => self.compare(observed),
            Stage::Done => Some((Stage::Done, None)),
        }
    }

    fn killed(&self) -> Option<usize> {
        self.milestones.kill.map(|kill| kill.member)
    }

    /// Kills the leader if enough orders are in flight. Otherwise lets the client send more.
    fn kill_leader(&mut self, observed: &Observation<'_>) -> Option<(Stage, Option<Action>)> {
        let member = leader(observed)?;
        if observed.in_flight < IN_FLIGHT_MIN || observed.connected_to != Some(member) {
            return (!self.is_timed_out(observed))
                .then_some((Stage::FillWindow, Some(Action::SendAhead)));
        }
        self.milestones.kill =
            Some(Kill { member, at: observed.now, in_flight: observed.in_flight });
        Some((Stage::FailOver, Some(Action::Kill(member))))
    }

    fn compare(&mut self, observed: &Observation<'_>) -> Option<(Stage, Option<Action>)> {
        let current: Vec<_> = books(observed).filter(|it| it.executed >= observed.sent).collect();
        let current: [Book; MEMBERS] = current.try_into().ok()?;
        self.milestones.books = Some(current);
        Some((Stage::Done, None))
    }

    /// Whether the current stage has exceeded its time limit.
    fn is_timed_out(&self, observed: &Observation<'_>) -> bool {
        observed.now - self.stage_started_at > self.time_limit().0
    }

    /// How long to wait in this stage, and for what.
    fn time_limit(&self) -> (Nanos, &'static str) {
        // For stages that last until a part of the orders is sent or answered.
        let stream = self.span + Nanos::from_secs(20);
        match self.stage {
            Stage::Elect => (Nanos::from_secs(20), "a leader, two followers and a client session"),
            Stage::Stream => (stream, "a quarter of the orders to be sent"),
            Stage::RequestSnapshot => {
                (Nanos::from_secs(10), "the leader to accept the snapshot request")
            }
            Stage::Snapshot => (Nanos::from_secs(15), "a snapshot on every member"),
            Stage::AfterSnapshot => (stream, "45 % of the orders to be sent"),
            Stage::FillWindow => (Nanos::from_secs(10), "100 unanswered orders"),
            Stage::FailOver => (Nanos::from_secs(20), "an answer from a new leader"),
            Stage::Down => (Nanos::from_secs(10), "the counters of the other members"),
            Stage::CatchUp => (Nanos::from_secs(20), "the restarted member to catch up"),
            Stage::Drain => (stream, "the answer to the last order"),
            Stage::Compare => (Nanos::from_secs(10), "all members to execute the last order"),
            Stage::Done => (Nanos::MAX, "the end"),
        }
    }
}

fn books<'a>(observed: &'a Observation<'_>) -> impl Iterator<Item = Book> + 'a {
    observed.members.iter().flatten().filter_map(|status| status.book)
}

/// The member that leads; the one with the newest leadership term if several members report that
/// they lead.
fn leader(observed: &Observation<'_>) -> Option<usize> {
    let members = observed.members.iter().enumerate();
    let known_members = members.filter_map(|(id, status)| Some((id, (*status)?)));
    known_members.filter(|(_, it)| it.is_leading()).max_by_key(|(_, it)| it.term).map(|(id, _)| id)
}

#[cfg(test)]
mod tests;
