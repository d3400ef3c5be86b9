//! [`OpenQuery`]: a query without a result, and when it is repeated or given up.

use runtime::Nanos;
use wire::cluster::query::load::FATAL;

use super::member::Member;
use super::{QueryFailure, QueryOptions, describe};

/// A member that runs a query is lost after this much silence. A query that it has not begun is
/// repeated this long after its deadline at the latest, because answers can be dropped.
pub(super) const PATIENCE: Nanos = Nanos::from_secs(2);

pub(super) struct OpenQuery {
    pub(super) payload: Vec<u8>,
    pub(super) submitted_at: Nanos,
    pub(super) attempts: u32,
    pub(super) state: Attempt,
    /// Indexes of the members whose service answers no queries.
    pub(super) unsupported_by: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    Unsent,
    Sent {
        member: usize,
        deadline: Nanos,
    },
    /// The member has said that its service runs the query. No other member gets it then.
    Running {
        member: usize,
        deadline: Nanos,
        openings: u64,
    },
    /// The member could not answer. The next check queues the query again.
    Failed,
}

impl OpenQuery {
    /// Ends the attempt if it is overdue.
    pub(super) fn check_attempt(&mut self, members: &mut [Member], timeout: Nanos, now: Nanos) {
        let goes_on = match self.state {
            Attempt::Unsent | Attempt::Failed => false,
            Attempt::Sent { member, deadline } if now < deadline => members[member].is_open(),
            // It waits behind a slow query, after which the member drops it.
            Attempt::Sent { member, .. } if members[member].is_busy(now) => {
                self.attempts = self.attempts.saturating_sub(1);
                false
            }
            Attempt::Sent { member, deadline } => {
                let member = &mut members[member];
                if now >= (member.active_at + timeout).min(deadline + PATIENCE) {
                    member.on_answer_timeout(now);
                }
                member.is_open()
            }
            Attempt::Running { member, deadline, openings } => {
                let member = &mut members[member];
                let is_gone = member.openings != openings || now >= member.active_at + PATIENCE;
                let is_lost = now >= deadline && is_gone;
                if is_lost {
                    member.on_lost_under(&self.payload, now);
                }
                !is_lost
            }
        };
        if !goes_on {
            self.state = Attempt::Unsent;
        }
    }

    pub(super) fn is_suspected(&self, members: &[Member], now: Nanos) -> bool {
        members.iter().any(|member| member.suspects(&self.payload, now))
    }

    /// Why the query cannot succeed; `None` if it still may.
    pub(super) fn failure(
        &self,
        members: &[Member],
        options: &QueryOptions,
        now: Nanos,
    ) -> Option<QueryFailure> {
        if self.state == Attempt::Unsent && self.is_suspected(members, now) {
            return Some(QueryFailure::Refused { reason: FATAL.to_string() });
        }
        let waited = now - self.submitted_at;
        let may_answer = |(index, member): (usize, &Member)| {
            let may_open_soon = waited < options.attempt_timeout && !member.is_rejected();
            (member.is_open() || may_open_soon) && !self.unsupported_by.contains(&index)
        };
        if !members.iter().enumerate().any(may_answer) {
            if !self.unsupported_by.is_empty() {
                return Some(QueryFailure::Unsupported);
            }
            if members.iter().any(Member::is_rejected) {
                return Some(QueryFailure::AuthenticationRejected);
            }
        }
        let timeout =
            || QueryFailure::Timeout { waited: options.timeout, members: describe(members) };
        (waited >= options.timeout).then(timeout)
    }
}
