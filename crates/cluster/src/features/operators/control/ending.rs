//! Judges a shutdown or an abort. The end of the leader does not show that it was done: the leader
//! also ends if it is killed, if it is cut off from the others, and after a snapshot that has
//! failed.

use consensus::{ModuleState, Toggle};

use super::super::{ALL_END, ENDING, QUORUM_ENDS};
use super::{
    Counters, DROPPED, Doubt, Execution, Request, Verdict, done, failed, gauge, toggle_is, unknown,
};
use crate::counters::Gauge;

fn is_terminating(counters: &dyn Counters) -> bool {
    gauge(counters, Gauge::ModuleState) >= Some(ModuleState::Quitting as i64)
}

impl Execution {
    /// Whether the same request is under way already, as after an interrupted command. This one
    /// then waits for the same result.
    pub(super) fn join_ending(&mut self, counters: &dyn Counters) -> bool {
        let is_under_way = matches!(self.request, Request::Shutdown | Request::Abort)
            && self.request.toggle().is_some_and(|it| toggle_is(counters, it));
        if is_under_way {
            // Its snapshot may be committed, and may be complete.
            self.committed -= 1;
            self.snapshots -= i64::from(is_terminating(counters) && self.snapshots > 0);
        }
        is_under_way
    }

    pub(super) fn judge_ending(&self, counters: &dyn Counters) -> Option<Verdict> {
        let is_running = counters.is_running();
        let is_dropped = toggle_is(counters, Toggle::Neutral);
        let (ending, is_terminating) = (counters.get(ENDING.type_id), is_terminating(counters));
        if is_running {
            // A leader whose snapshot takes longest loses its followers before it ends.
            let is_decided = is_terminating || ending >= Some(QUORUM_ENDS);
            return match self.has_seen_election(counters) {
                true if !is_decided => unknown(Doubt::Election),
                false if is_dropped => failed(DROPPED),
                _ => None,
            };
        }
        let subject = match ending {
            _ if !is_terminating => return unknown(Doubt::Ended),
            Some(QUORUM_ENDS..) => "the cluster",
            Some(_) => return unknown(Doubt::EndedAlone),
            // Aeron does not tell who has confirmed the end.
            None => "the member",
        };
        if self.request == Request::Abort {
            return done(format!("{subject} has ended"), 0);
        }
        let has_own = gauge(counters, Gauge::SnapshotCount) > Some(self.snapshots);
        let result = gauge(counters, Gauge::SnapshotResult);
        match result.filter(|it| it.saturating_abs() > self.committed) {
            Some(position @ 1..) if has_own => {
                done(format!("{subject} has ended after a snapshot at {position}"), position)
            }
            // Followers of Aeron end without a report on their snapshots.
            None if has_own && ending.is_none_or(|it| it == ALL_END) => {
                done(format!("{subject} has ended after a snapshot"), 0)
            }
            None if has_own => unknown(Doubt::SnapshotUnconfirmed),
            _ => failed(
                "the cluster has ended, but its snapshot has failed. At their next start the \
                 members execute the log again, so start them with the same version of the \
                 services",
            ),
        }
    }
}
