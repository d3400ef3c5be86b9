//! [`RunningQueries`]: which query each service runs, and what clients are told of the slow ones.

use runtime::{Nanos, Now};
use wire::cluster::query::load::{NOTICE_INTERVAL, QUEUE_TIME_MAX, QueryBegun, SlowQuery};

struct Running {
    query: QueryBegun,
    since: Nanos,
    /// When clients were last told of it.
    noticed_at: Option<Nanos>,
}

#[derive(Default)]
pub(super) struct RunningQueries {
    running: Vec<Running>,
    /// The notices to send, each with the time at which its query began.
    pub(super) notices: Vec<(SlowQuery, Nanos)>,
}

impl Running {
    const fn notice(&self, duration: Nanos) -> (SlowQuery, Nanos) {
        let QueryBegun { session_id, query_id, service_id, .. } = self.query;
        (SlowQuery { session_id, query_id, duration_ns: duration.0, service_id }, self.since)
    }
}

impl RunningQueries {
    /// The module may learn of a query late, because it shares its thread with the service.
    pub(super) fn on_begun(&mut self, query: QueryBegun, now: Now) {
        self.end(|it| it.service_id == query.service_id);
        if query.epoch_ns != 0 {
            let age = Nanos(now.epoch.0.saturating_sub(query.epoch_ns));
            let since = now.mono - age.clamp(Nanos(0), QUEUE_TIME_MAX);
            self.running.push(Running { query, since, noticed_at: None });
        }
    }

    pub(super) fn on_answer(&mut self, session_id: i64, query_id: i64) {
        self.end(|it| (it.session_id, it.query_id) == (session_id, query_id));
    }

    /// Forgets the queries. The only notices left are those of their ends.
    pub(super) fn end_all(&mut self) {
        self.notices.retain(|(notice, _)| notice.duration_ns == 0);
        let noticed = self.running.drain(..).filter(|it| it.noticed_at.is_some());
        self.notices.extend(noticed.map(|it| it.notice(Nanos(0))));
    }

    fn end(&mut self, is_it: impl Fn(&QueryBegun) -> bool) {
        if let Some(index) = self.running.iter().position(|it| is_it(&it.query)) {
            let ended = self.running.swap_remove(index);
            self.notices.extend(ended.noticed_at.map(|_| ended.notice(Nanos(0))));
        }
    }

    /// Whether a further query would only wait until it is dropped.
    pub(super) fn is_busy(&self, service_id: i32, now: Nanos) -> bool {
        let mut own = self.running.iter().filter(|it| it.query.service_id == service_id);
        own.any(|it| it.noticed_at.is_some() && now - it.since >= QUEUE_TIME_MAX)
    }

    /// Adds the notices that are due, and returns when the next one is.
    pub(super) fn poll(&mut self, now: Nanos) -> Nanos {
        let due = |it: &Running| it.noticed_at.unwrap_or(it.since) + NOTICE_INTERVAL;
        for running in self.running.iter_mut().filter(|it| due(it) <= now) {
            running.noticed_at = Some(now);
            self.notices.push(running.notice(now - running.since));
        }
        self.running.iter().map(due).min().unwrap_or(Nanos::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_hear_only_of_a_slow_query_and_then_of_its_end() {
        let (mut queries, ms) = (RunningQueries::default(), Nanos::from_millis);
        for (query_id, duration) in [(1, ms(49)), (2, ms(200))] {
            let query = QueryBegun { session_id: 7, query_id, epoch_ns: 1, service_id: 0 };
            queries.on_begun(query, Now::default());
            queries.poll(duration);
            assert_eq!(queries.is_busy(0, duration), query_id == 2);
            queries.on_answer(7, query_id);
        }
        let notices = queries.notices.iter().map(|it| (it.0.query_id, it.0.duration_ns));
        assert!(notices.eq([(2, ms(200).0), (2, 0)]) && !queries.is_busy(0, ms(300)));
    }
}
