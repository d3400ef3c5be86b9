//! Reads how many handlers of a typed service have failed, and says when that is an event.

use wire::counters::table::service::{FAILED_HANDLERS, FAILED_TIMERS};

use super::counters::{Counters, key_i32};
use super::status::Status;

const REPORT_INTERVAL_MS: i64 = 10_000;

/// The failed handlers, and the timers that wait to be set again.
pub(super) fn read(counters: &Counters, cluster_id: Option<i32>) -> [i64; 2] {
    [FAILED_HANDLERS, FAILED_TIMERS].map(|row| {
        let all = counters.of_type(row.type_id);
        all.filter(|it| cluster_id.is_none_or(|id| id == key_i32(it, 0))).map(|it| it.value).sum()
    })
}

#[derive(Default)]
pub(super) struct FailureReporter {
    reported: i64,
    report_ms: Option<i64>,
}

impl FailureReporter {
    /// The text of the event that is due.
    pub(super) fn on_status(&mut self, status: &Status) -> Option<String> {
        let Status { failed_handler_count: total, failed_timer_count: timers, .. } = *status;
        self.reported = self.reported.min(total);
        let is_early = |ms: i64| (status.time_ms - ms).abs() < REPORT_INTERVAL_MS;
        if total == self.reported || self.report_ms.is_some_and(is_early) {
            return None;
        }
        self.report_ms = Some(status.time_ms);
        let count = total - std::mem::replace(&mut self.reported, total);
        Some(format!(
            "handlers that panicked and were undone: {count}; failed timers: {timers}; \
             `coracle errors` has the causes"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_summed_up_every_ten_seconds() {
        let mut reporter = FailureReporter::default();
        let texts = [(0, 0), (1, 1), (2, 5), (10_001, 8), (30_000, 8)].map(|(time_ms, count)| {
            reporter.on_status(&Status {
                time_ms,
                failed_handler_count: count,
                ..Status::default()
            })
        });
        assert_eq!(texts.each_ref().map(Option::is_some), [false, true, false, true, false]);
        assert!(texts[3].as_ref().unwrap().contains("undone: 7;"));
    }
}
