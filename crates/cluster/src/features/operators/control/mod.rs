//! Makes an operator's request through the counters of a member, and judges from them what has
//! become of it (docs/operating/control.md). Does no I/O.
//!
//! A program on the member's host and the member itself, for an operator on another host, run the
//! same [`Execution`]. A request is [`Done`] only once it is committed. Whatever may still take
//! effect is [`Failure::Unknown`].

mod ending;
mod mailbox;
mod refusal;
mod request;
#[cfg(test)]
mod tests;
mod verdict;

use consensus::{ChangeError, MemberChange, ModuleState, Toggle, TransferError};
use wire::cluster::rules::FORMAT;
use wire::counters::CounterTypeId;
use wire::counters::table::CounterRow;

pub use crate::features::members::overview::Part;
pub use mailbox::{REQUEST, RESULT, Reply, last_reply};
pub use refusal::Refusal;
pub use request::Request;
pub use verdict::{Done, Doubt, Failure, Verdict};

use super::SUSPENSIONS;
use crate::counters::Gauge;
use crate::features::retention::counters::FOLLOWER_RESULT;
use crate::features::{fingerprints, members, rules};
use mailbox::Ticket;
pub(crate) use mailbox::{COUNTERS as MAILBOX_COUNTERS, Requests};

const NOT_TYPED: &str = "this member runs no typed service, or is still starting";
const DROPPED: &str = "the leader has dropped the request: repeat it";

/// The counters of a member, which may run Aeron. They keep their last values when it ends.
pub trait Counters {
    /// The value; `None` if the member has no such counter.
    fn get(&self, type_id: CounterTypeId) -> Option<i64>;
    /// For each counter of a type, the number that follows the cluster id in its key, and its
    /// value.
    fn values(&self, type_id: CounterTypeId) -> Vec<(i32, i64)>;
    /// Writes a request, if the counter still has the value `old`. Returns whether it has.
    fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool;
    /// Whether the consensus module that has these counters still runs.
    fn is_running(&self) -> bool;
    /// The consensus endpoint of a member, for a table.
    fn endpoint_of(&self, _member_id: i32) -> Option<String> {
        None
    }
}

/// A request that is under way, with the values of the counters at its beginning.
#[derive(Clone, Copy, Debug)]
pub struct Execution {
    request: Request,
    /// Whether this snapshot only shows that the shutdown after it will get one.
    is_trial: bool,
    elections: Option<i64>,
    committed: i64,
    snapshots: i64,
    suspensions: Option<i64>,
    /// `None` for a request of the control toggle.
    ticket: Option<Ticket>,
}

fn gauge(counters: &dyn Counters, gauge: Gauge) -> Option<i64> {
    counters.get(gauge.type_id())
}

fn has(counters: &dyn Counters, row: &CounterRow) -> bool {
    counters.get(row.type_id).is_some()
}

fn toggle_is(counters: &dyn Counters, toggle: Toggle) -> bool {
    gauge(counters, Gauge::ControlToggle) == Some(toggle as i64)
}

fn done(text: impl Into<String>, number: i64) -> Option<Verdict> {
    Some(Ok(Done { text: text.into(), number }))
}

fn failed(text: impl ToString) -> Option<Verdict> {
    Some(Err(Failure::Failed(text.to_string())))
}

const fn unknown(doubt: Doubt) -> Option<Verdict> {
    Some(Err(Failure::Unknown(doubt)))
}

impl Execution {
    /// Makes the request.
    ///
    /// # Errors
    /// The verdict on a request that needs no execution, or gets none.
    pub fn begin(request: Request, counters: &mut dyn Counters) -> Result<Self, Verdict> {
        if let Some(verdict) = answer_at_once(request, counters) {
            return Err(verdict);
        }
        // The members end even if their snapshots fail, so one that is likely to fail is tried.
        let is_trial = request == Request::Shutdown
            && gauge(counters, Gauge::SnapshotResult).is_some_and(|it| it < 0)
            && !toggle_is(counters, Toggle::Shutdown);
        let request = match request {
            Request::Shutdown if is_trial => Request::Snapshot,
            // A member of an earlier build gets the toggle, and so all members take the snapshot.
            Request::Snapshot if has(counters, rules::RULES) && has(counters, REQUEST) => {
                Request::FollowerSnapshot
            }
            other => other,
        };
        let mut this = Self {
            request,
            is_trial,
            elections: gauge(counters, Gauge::ElectionCount),
            committed: gauge(counters, Gauge::CommitPosition).unwrap_or(0),
            snapshots: gauge(counters, Gauge::SnapshotCount).unwrap_or(0),
            suspensions: counters.get(SUSPENSIONS.type_id),
            ticket: None,
        };
        if !this.join_ending(counters) {
            this.write(counters).map_err(Err)?;
        }
        Ok(this)
    }

    fn write(&mut self, counters: &mut dyn Counters) -> Result<(), Failure> {
        let toggle = gauge(counters, Gauge::ControlToggle).unwrap_or(0);
        if toggle == Toggle::Inactive as i64 {
            return Err(Failure::NotLeader);
        }
        let Some(wanted) = self.request.toggle() else {
            if self.request == Request::FollowerSnapshot && toggle == Toggle::Suspend as i64 {
                return Err(self.suspension_as_obstacle());
            }
            self.ticket = Some(Ticket::submit(self.request, counters)?);
            return Ok(());
        };
        let is_resume = self.request == Request::Resume;
        let expected = if is_resume { Toggle::Suspend } else { Toggle::Neutral } as i64;
        // The commit of an earlier request must not count for this one.
        let is_settled = self.suspensions.is_none_or(|it| (it % 2 == 1) == is_resume);
        let type_id = Gauge::ControlToggle.type_id();
        if toggle == expected && is_settled && counters.replace(type_id, expected, wanted as i64) {
            return Ok(());
        }
        Err(match toggle {
            _ if !is_settled && toggle == expected => Failure::Busy,
            it if it == Toggle::Neutral as i64 && is_resume => Failure::NotSuspended,
            it if it == Toggle::Suspend as i64 && !is_resume => self.suspension_as_obstacle(),
            _ => Failure::Busy,
        })
    }

    fn suspension_as_obstacle(&self) -> Failure {
        if self.suspensions.is_none_or(|it| it % 2 == 1) {
            Failure::Suspended
        } else {
            Failure::Busy
        }
    }

    /// `None` while the request is under way.
    pub fn poll(&mut self, counters: &mut dyn Counters) -> Option<Verdict> {
        let verdict = self.judge(counters)?;
        if !self.is_trial {
            return Some(verdict);
        }
        match verdict {
            Ok(_) => Self::begin(Request::Shutdown, counters).map(|next| *self = next).err(),
            Err(cause) => failed(format_args!(
                "the cluster was not shut down, because a snapshot beforehand failed: {cause}"
            )),
        }
    }

    /// The member changes its counters meanwhile. So a result is read first, and then whether an
    /// election or the member's end casts doubt on it.
    fn judge(&mut self, counters: &mut dyn Counters) -> Option<Verdict> {
        let verdict = match self.request {
            Request::Shutdown | Request::Abort => return self.judge_ending(counters),
            Request::Suspend | Request::Resume => self.judge_suspension(counters),
            Request::Snapshot => self.judge_snapshot(counters),
            _ => self.ticket?.poll(counters).and_then(|reply| self.judge_reply(reply, counters)),
        };
        let is_deposed = toggle_is(counters, Toggle::Inactive) || self.has_seen_election(counters);
        match verdict {
            _ if !counters.is_running() => unknown(Doubt::Ended),
            // These lead to an election, and the member reports their result after it too.
            _ if matches!(self.request, Request::Transfer(_) | Request::ChangeMembers(_)) => {
                verdict
            }
            // Aeron shows nothing that outlasts an election.
            Some(Ok(_)) if self.suspensions.is_some() => verdict,
            _ if is_deposed => unknown(Doubt::Election),
            _ => verdict,
        }
    }

    fn has_seen_election(&self, counters: &dyn Counters) -> bool {
        gauge(counters, Gauge::ElectionCount) != self.elections
    }

    fn judge_suspension(&self, counters: &dyn Counters) -> Option<Verdict> {
        let (state, text, untouched) = match self.request {
            Request::Suspend => (ModuleState::Suspended, "suspended", Toggle::Neutral),
            _ => (ModuleState::Active, "active", Toggle::Suspend),
        };
        let is_dropped = toggle_is(counters, untouched);
        let is_committed = match self.suspensions {
            Some(_) => counters.get(SUSPENSIONS.type_id) > self.suspensions,
            // Aeron does not tell where the action is in the log.
            None => {
                gauge(counters, Gauge::ModuleState) == Some(state as i64)
                    && gauge(counters, Gauge::CommitPosition) > Some(self.committed)
            }
        };
        match (is_committed, is_dropped) {
            (true, _) => done(format!("the cluster is {text}"), 0),
            (false, true) => failed(DROPPED),
            (false, false) => None,
        }
    }

    fn judge_snapshot(&self, counters: &dyn Counters) -> Option<Verdict> {
        let is_active = gauge(counters, Gauge::ModuleState) == Some(ModuleState::Active as i64);
        if !is_active || !toggle_is(counters, Toggle::Neutral) {
            return None;
        }
        match gauge(counters, Gauge::SnapshotResult) {
            // The leader does not know yet whether a quorum has it.
            Some(result) if result.saturating_abs() <= self.committed => None,
            Some(position @ 1..) => done(format!("snapshot at {position} taken"), position),
            // A leader of Aeron only counts its own snapshots.
            None if gauge(counters, Gauge::SnapshotCount) > Some(self.snapshots) => {
                done("snapshot taken", 0)
            }
            _ => Some(Err(Failure::Declined(Refusal::NoSnapshot))),
        }
    }

    fn judge_follower_snapshot(&mut self, counters: &mut dyn Counters) -> Option<Verdict> {
        let position = counters.get(FOLLOWER_RESULT.type_id)?;
        // It was begun for an earlier request. If the counter is busy, the next poll asks again.
        if position <= self.committed {
            self.ticket = Ticket::submit(self.request, counters).ok().or(self.ticket);
            return None;
        }
        let taken_by = match gauge(counters, Gauge::SnapshotResult) == Some(position) {
            true => "all members, because no follower could take it alone",
            false => "a follower, and copied to a quorum",
        };
        done(format!("snapshot at {position} taken by {taken_by}"), position)
    }

    fn judge_reply(&mut self, reply: Reply, counters: &mut dyn Counters) -> Option<Verdict> {
        match (reply, self.request) {
            (Err(Failure::NotTransferred(TransferError::NoNewLeader)), _) => {
                unknown(Doubt::NoNewLeader)
            }
            // The member has led when the request was made.
            (Err(Failure::NotChanged(ChangeError::NotLeader)), _)
            | (Err(Failure::Declined(Refusal::NotLeader)), _) => unknown(Doubt::Election),
            (Err(failure), _) => Some(Err(failure)),
            (Ok(id), Request::Transfer(_)) => {
                done(format!("member {id} leads the cluster"), id.into())
            }
            (Ok(_), Request::ChangeMembers(MemberChange::Add(id))) => {
                done(format!("member {} votes once it has caught up", id.0), 0)
            }
            (Ok(_), Request::ChangeMembers(MemberChange::Remove(id))) => {
                done(format!("member {} leaves", id.0), 0)
            }
            (Ok(_), Request::FollowerSnapshot) => self.judge_follower_snapshot(counters),
            (Ok(_), Request::Activate) => done(format!("format {FORMAT} is in force"), 0),
            (Ok(_), Request::Confirm) => done("the state is confirmed, and the cluster answers", 0),
            (Ok(_), Request::Switch(_)) => rules_overview(counters),
            (Ok(_), Request::CancelSwitch) => done("no switch is under way", 0),
            (Ok(_), _) => limits_overview(counters),
        }
    }
}

/// Any member answers these requests.
fn answer_at_once(request: Request, counters: &dyn Counters) -> Option<Verdict> {
    let unsupported = |text| Some(Err(Failure::Unsupported(text)));
    match request {
        Request::Rules
        | Request::Switch(_)
        | Request::CancelSwitch
        | Request::Limits
        | Request::SetLimit(_)
            if !has(counters, rules::RULES) =>
        {
            unsupported(NOT_TYPED)
        }
        Request::Limits | Request::SetLimit(_) if !has(counters, rules::LIMITS) => {
            unsupported(NOT_TYPED)
        }
        Request::Activate | Request::Confirm if !has(counters, fingerprints::FORMAT) => {
            unsupported("this member has no service with a state hash, or is still starting")
        }
        Request::Rules => rules_overview(counters),
        // The service has executed that switch, and no switch goes back.
        Request::Switch(number) if counters.get(rules::RULES.type_id) == Some(number.into()) => {
            rules_overview(counters)
        }
        Request::Limits => limits_overview(counters),
        Request::Members => members::overview::table(counters).map_or_else(
            || unsupported("this member runs Aeron, or is still starting"),
            |table| done(table, 0),
        ),
        Request::Transfer(Some(id))
        | Request::ChangeMembers(MemberChange::Add(id) | MemberChange::Remove(id))
            if id.0 < 0 =>
        {
            unsupported("a member id is not negative")
        }
        _ => None,
    }
}

fn rules_overview(counters: &dyn Counters) -> Option<Verdict> {
    let number = counters.get(rules::RULES.type_id).unwrap_or(0);
    let standbys = counters.get(rules::STANDBY_RULES.type_id).unwrap_or(0);
    let [newest, prepared] =
        [rules::NEWEST, rules::PREPARATION].map(|it| counters.values(it.type_id));
    done(rules::overview(number, newest, standbys, prepared), number)
}

fn limits_overview(counters: &dyn Counters) -> Option<Verdict> {
    let [values, constants] =
        [rules::LIMITS, rules::CONSTANTS].map(|it| counters.values(it.type_id));
    done(rules::limits_overview(values, constants), 0)
}
