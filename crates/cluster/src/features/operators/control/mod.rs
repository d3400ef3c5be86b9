//! Makes an operator's request through the counters of a member, and judges from them what has
//! become of it (docs/operating/control.md). Does no I/O.
//!
//! A program on the member's host and the member itself, for an operator on another host, run the
//! same [`Execution`]. A request is [`Done`] only once it is committed. Whatever may still take
//! effect is [`Failure::Unknown`].

mod ending;
mod request;
#[cfg(test)]
mod tests;
mod verdict;

use consensus::{ChangeError, MemberChange, ModuleState, Toggle, TransferError};
use wire::counters::CounterTypeId;
use wire::counters::table::CounterRow;

pub use crate::features::members::overview::Part;
pub use request::Request;
pub use verdict::{Done, Doubt, Failure, Verdict};

use super::SUSPENSIONS;
use crate::counters::Gauge;
use crate::features::fingerprints::{self, Refusal};
use crate::features::retention::counters::{
    FOLLOWER_RESULT, FOLLOWER_TOGGLE, TOGGLE_NEUTRAL, TOGGLE_REQUESTED,
};
use crate::features::rules::{self, LimitError, SwitchError};
use crate::features::{members, transfer};

const NOT_TYPED: &str = "this member runs no typed service, or is still starting";
const NO_SNAPSHOT: &str =
    "the snapshot failed: `coracle errors` prints the causes on each member's host";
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
}

fn gauge(counters: &dyn Counters, gauge: Gauge) -> Option<i64> {
    counters.get(gauge.type_id())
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
            Request::Snapshot if counters.get(rules::RULES.type_id).is_some() => {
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
        };
        if !this.join_ending(counters) {
            this.write(counters).map_err(Err)?;
        }
        Ok(this)
    }

    fn write(&self, counters: &mut dyn Counters) -> Result<(), Failure> {
        let toggle = gauge(counters, Gauge::ControlToggle).unwrap_or(0);
        if toggle == Toggle::Inactive as i64 {
            return Err(Failure::NotLeader);
        }
        let Some(wanted) = self.request.toggle() else {
            return self.write_to_feature(counters, toggle);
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

    fn write_to_feature(&self, counters: &mut dyn Counters, toggle: i64) -> Result<(), Failure> {
        let (row, value, lack) = feature_counter(self.request);
        let old = counters.get(row.type_id).ok_or(Failure::Unsupported(lack))?;
        let is_free = match self.request {
            Request::FollowerSnapshot if toggle == Toggle::Suspend as i64 => {
                return Err(self.suspension_as_obstacle());
            }
            // If the earlier request has too old a result, `poll` makes another one.
            Request::FollowerSnapshot if old == TOGGLE_REQUESTED => return Ok(()),
            Request::FollowerSnapshot if old != TOGGLE_NEUTRAL => return Err(Failure::NotLeader),
            Request::FollowerSnapshot => true,
            _ => old <= 0,
        };
        (is_free && counters.replace(row.type_id, old, value)).then_some(()).ok_or(Failure::Busy)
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
    fn judge(&self, counters: &mut dyn Counters) -> Option<Verdict> {
        let verdict = match self.request {
            Request::Shutdown | Request::Abort => return self.judge_ending(counters),
            Request::Suspend | Request::Resume => self.judge_suspension(counters),
            Request::Snapshot => self.judge_snapshot(counters),
            Request::FollowerSnapshot => self.judge_follower_snapshot(counters),
            _ => self.judge_by_feature(counters),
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
            // Aeron and earlier versions do not tell where the action is in the log.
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
            _ => failed(NO_SNAPSHOT),
        }
    }

    fn judge_follower_snapshot(&self, counters: &mut dyn Counters) -> Option<Verdict> {
        counters.get(FOLLOWER_TOGGLE.type_id).filter(|it| *it == TOGGLE_NEUTRAL)?;
        let position = match counters.get(FOLLOWER_RESULT.type_id)? {
            ..0 => return failed(NO_SNAPSHOT),
            0 => return unknown(Doubt::Election),
            position => position,
        };
        if position <= self.committed {
            counters.replace(FOLLOWER_TOGGLE.type_id, TOGGLE_NEUTRAL, TOGGLE_REQUESTED);
            return None;
        }
        let taken_by = match gauge(counters, Gauge::SnapshotResult) == Some(position) {
            true => "all members, because no follower could take it alone",
            false => "a follower, and copied to a quorum",
        };
        done(format!("snapshot at {position} taken by {taken_by}"), position)
    }

    /// These features replace the request by its result, once the services have executed it.
    fn judge_by_feature(&self, counters: &dyn Counters) -> Option<Verdict> {
        let (row, wanted, _) = feature_counter(self.request);
        let value = counters.get(row.type_id).filter(|it| *it != wanted)?;
        match self.request {
            _ if value > 0 => unknown(Doubt::Overtaken),
            Request::Transfer(_) => match transfer::decode_result(value)? {
                Ok(leader) => {
                    done(format!("member {} leads the cluster", leader.0), leader.0.into())
                }
                Err(TransferError::NoNewLeader) => unknown(Doubt::NoNewLeader),
                Err(error) => Some(Err(Failure::NotTransferred(error))),
            },
            Request::ChangeMembers(change) => match (members::decode_result(value)?, change) {
                (Ok(()), MemberChange::Add(id)) => {
                    done(format!("member {} votes once it has caught up", id.0), 0)
                }
                (Ok(()), MemberChange::Remove(id)) => done(format!("member {} leaves", id.0), 0),
                (Err(ChangeError::NotLeader), _) => unknown(Doubt::Election),
                (Err(error), _) => Some(Err(Failure::NotChanged(error))),
            },
            Request::Switch(_) => match SwitchError::result_of(value)? {
                Ok(()) => rules_overview(counters),
                Err(SwitchError::NotLeader) => unknown(Doubt::Election),
                Err(error) => Some(Err(Failure::NotSwitched(error))),
            },
            Request::Fingerprints(request) => match Refusal::result_of(value)? {
                Ok(()) => done(request.result(), 0),
                Err(Refusal::NotLeader) => unknown(Doubt::Election),
                Err(refusal) => failed(refusal),
            },
            _ => match LimitError::result_of(value)? {
                Ok(()) => limits_overview(counters),
                Err(LimitError::NotLeader) => unknown(Doubt::Election),
                Err(error) => failed(error),
            },
        }
    }
}

/// For a request that does not use the control toggle: its counter, its value there, and what the
/// lack of that counter means.
fn feature_counter(request: Request) -> (&'static CounterRow, i64, &'static str) {
    let earlier = "this member runs Aeron or an earlier Coracle, which lack this request";
    match request {
        Request::Transfer(to) => {
            (transfer::CONTROL, transfer::encode_request(to).unwrap_or(i64::MAX), earlier)
        }
        Request::ChangeMembers(change) => {
            (members::CONTROL, members::encode_request(change), earlier)
        }
        Request::Switch(number) => (rules::CONTROL, number.into(), NOT_TYPED),
        Request::SetLimit(packed) => (rules::LIMIT_CONTROL, packed, NOT_TYPED),
        Request::Fingerprints(request) => (
            fingerprints::CONTROL,
            request as i64,
            "this member has no service with a state hash, runs an earlier Coracle, or is starting",
        ),
        _ => (FOLLOWER_TOGGLE, TOGGLE_REQUESTED, earlier),
    }
}

/// Any member answers these requests.
fn answer_at_once(request: Request, counters: &dyn Counters) -> Option<Verdict> {
    let unsupported = |text| Some(Err(Failure::Unsupported(text)));
    match request {
        Request::Rules | Request::Switch(_) | Request::Limits | Request::SetLimit(_)
            if counters.get(rules::CONTROL.type_id).is_none() =>
        {
            unsupported(NOT_TYPED)
        }
        Request::Limits | Request::SetLimit(_) if counters.get(rules::LIMITS.type_id).is_none() => {
            unsupported("this member has no limits in its log: upgrade it")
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
        Request::ChangeMembers(change) if members::encode_request(change) <= 0 => {
            unsupported("a member id is not negative")
        }
        _ => None,
    }
}

fn rules_overview(counters: &dyn Counters) -> Option<Verdict> {
    let number = counters.get(rules::RULES.type_id).unwrap_or(0);
    let standbys = counters.get(rules::STANDBY_RULES.type_id).unwrap_or(0);
    done(rules::overview(number, counters.values(rules::NEWEST.type_id), standbys), number)
}

fn limits_overview(counters: &dyn Counters) -> Option<Verdict> {
    let [values, constants] =
        [rules::LIMITS, rules::CONSTANTS].map(|it| counters.values(it.type_id));
    done(rules::limits_overview(values, constants), 0)
}
