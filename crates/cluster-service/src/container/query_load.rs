//! [`QueryLoad`]: decides which queries a service still runs (docs/internals/queries.md).

use std::collections::VecDeque;

use runtime::Nanos;
use wire::cluster::query::load::QUEUE_TIME_MAX;

/// Its client has asked again or given up by then, whatever has delayed a query.
const AGE_MAX: Nanos = Nanos::from_secs(10);
/// The copies of quicker queries are not worth the search.
const REMEMBERED_DURATION_MIN: Nanos = Nanos::from_millis(1);
const REMEMBERED_MAX: usize = 256;

/// The ids of a session and of its query.
pub(super) type QueryId = (i64, i64);

/// All times are since 1970, because the module may run in another process.
#[derive(Default)]
pub(super) struct QueryLoad {
    /// For how long queries have run while others waited, and when the last one has ended.
    busy_time: Nanos,
    busy_until: Nanos,
    /// The last slow queries, and when each was answered.
    answered: VecDeque<(QueryId, Nanos)>,
}

impl QueryLoad {
    /// Whether to run a query that the module has passed on at `sent`. A query that has only waited
    /// for the log stays, since it would wait as long at its next attempt.
    #[inline]
    pub(super) fn admits(&self, id: QueryId, sent: Nanos, now: Nanos) -> bool {
        let mut answered_since = self.answered.iter().rev().take_while(|it| it.1 > sent);
        self.busy_time.min(self.busy_until - sent) < QUEUE_TIME_MAX
            && now - sent < AGE_MAX
            && answered_since.all(|it| it.0 != id)
    }

    #[inline]
    pub(super) fn on_answered(&mut self, id: QueryId, duration: Nanos, now: Nanos) {
        // Time that has gone to the log pays off that of queries.
        let pause = (now - duration - self.busy_until).max(Nanos(0));
        self.busy_time = (self.busy_time - Nanos(pause.0 / 4)).max(Nanos(0)) + duration;
        self.busy_until = now;
        if duration >= REMEMBERED_DURATION_MIN {
            self.answered.drain(..self.answered.len() / REMEMBERED_MAX);
            self.answered.push_back((id, now));
        }
    }

    /// No query waits that has arrived while another one ran.
    #[inline]
    pub(super) const fn on_idle(&mut self) {
        self.busy_time = Nanos(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: i64) -> Nanos {
        Nanos::from_millis(count)
    }

    #[test]
    fn a_query_may_wait_long_for_the_log_but_not_for_other_queries() {
        let mut load = QueryLoad::default();
        assert!(load.admits((1, 1), ms(0), ms(3_000)) && !load.admits((1, 1), ms(0), AGE_MAX));
        load.on_answered((1, 1), ms(500), ms(3_500));
        assert!(!load.admits((1, 2), ms(3_100), ms(3_500)));
        assert!(load.admits((1, 3), ms(3_400), ms(3_500)));
    }

    #[test]
    fn a_copy_runs_only_if_it_was_sent_after_the_answer() {
        let mut load = QueryLoad::default();
        load.on_answered((1, 1), ms(50), ms(100));
        assert!(!load.admits((1, 1), ms(90), ms(100)) && load.admits((1, 1), ms(110), ms(110)));
    }
}
