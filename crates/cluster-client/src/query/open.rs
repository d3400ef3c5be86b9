//! [`OpenQuery`]: a query without a result, and when it is repeated or given up.

use runtime::Nanos;
use wire::cluster::feed::{FeedRead, MAGIC};
use wire::cluster::query::load::FATAL;
use wire::cluster::topics::TopicsRead;
use wire::message::Message as _;

use super::member::Member;
use super::{QueryFailure, QueryOptions, describe};

/// A member that runs a query is lost after this much silence. A query that it has not begun is
/// repeated this long after its deadline at the latest, because answers can be dropped.
pub(super) const PATIENCE: Nanos = Nanos::from_secs(2);
/// The attempt timeout of a query doubles each time that it has had as many attempts as there are
/// members, at most this many times. So a sick member delays no query for long.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

/// How long a query waits for a silent member after this many rounds of the members.
///
/// The first timeout ends all attempts at that member. So the time also grows with the longest wait
/// of any query, or new queries would keep a slow cluster from answering the old ones.
pub(super) fn attempt_timeout(options: &QueryOptions, rounds: u32, longest_wait: Nanos) -> Nanos {
    let doubled = |times: u32| options.attempt_timeout.0.saturating_mul(1 << times);
    let own = doubled(rounds.min(TIMEOUT_DOUBLINGS_MAX));
    Nanos(own.max(longest_wait.0 / 3).min(doubled(TIMEOUT_DOUBLINGS_MAX)))
}

/// Whether a query keeps a subscription alive.
pub(super) fn is_renewal(query: &[u8]) -> bool {
    let read = FeedRead::decode(query).ok().filter(|it| it.magic == MAGIC);
    let details = read.and_then(|it| TopicsRead::decode(query.get(it.encoded_length()..)?).ok());
    details.is_some_and(|it| it.subscription_id > 0)
}

pub(super) struct OpenQuery {
    pub(super) payload: Vec<u8>,
    pub(super) is_renewal: bool,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_query_is_more_patient_while_an_old_one_waits() {
        let timeout = |(rounds, wait)| {
            attempt_timeout(&QueryOptions::new(1), rounds, Nanos::from_millis(wait)).as_millis()
        };
        assert_eq!([(0, 0), (1, 750), (9, 750)].map(timeout), [250, 500, 2_000]);
        assert_eq!([(0, 600), (0, 3_000), (0, 60_000)].map(timeout), [250, 1_000, 2_000]);
    }
}
