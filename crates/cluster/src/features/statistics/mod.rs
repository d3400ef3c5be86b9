//! Counters that show how well the leader serves its clients: the time until a message is
//! committed, and the sessions that were refused. Aeron has no such counters.

use client::CounterTypeId;
use runtime::{Halt, Nanos, Now, Work};
use wire::position::Position;

use crate::features::{Feature, Member, Rows};

/// Type of the counter with the sum of all measured commit latencies, in nanoseconds.
pub const COMMIT_LATENCY_SUM_TYPE: CounterTypeId = LATENCY_SUM.type_id;
/// Type of the counter with the number of measured commit latencies.
pub const COMMIT_LATENCY_COUNT_TYPE: CounterTypeId = LATENCY_COUNT.type_id;
/// Type of the counter with the longest commit latency of the last one to two seconds, in
/// nanoseconds.
pub const COMMIT_LATENCY_PEAK_TYPE: CounterTypeId = LATENCY_PEAK.type_id;
/// Type of the counter of sessions that were refused because of `aeron.cluster.max.sessions`.
pub const SESSIONS_OVER_LIMIT_TYPE: CounterTypeId = OVER_LIMIT.type_id;

wire::counters! {
    const COUNTERS;
    /// Sum of the measured times from append to commit.
    LATENCY_SUM = 930, "Cluster commit latency sum in ns" => "member_commit_latency_seconds_total";
    /// Messages whose time from append to commit was measured.
    LATENCY_COUNT = 931, "Cluster commit latency sample count"
        => "member_commit_latency_samples_total";
    /// Longest time from append to commit in the last one to two seconds.
    LATENCY_PEAK = 932, "Cluster commit latency peak in ns" => "member_commit_latency_peak_seconds";
    /// Clients refused because of the limit of sessions.
    OVER_LIMIT = 933, "Cluster sessions over limit count" => "member_sessions_over_limit_total";
}

const PEAK_PERIOD: Nanos = Nanos::from_secs(1);

#[derive(Default)]
pub(crate) struct Statistics {
    latency: CommitLatency,
}

impl Feature for Statistics {
    const COUNTERS: Rows = COUNTERS;

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { core, counters, .. } = member;
        counters.set(LATENCY_SUM, self.latency.sum.0);
        counters.set(LATENCY_COUNT, self.latency.count);
        counters.set(LATENCY_PEAK, self.latency.peak(now.mono).0);
        counters.set(OVER_LIMIT, core.status().counters.sessions_over_limit.cast_signed());
        Ok(Work::NONE)
    }

    fn after_actions(&mut self, member: &mut Member, now: Now) -> Work {
        let status = member.core.status();
        if status.is_leading {
            self.latency.on_positions(status.log_position, status.commit_position, now.mono);
        } else {
            self.latency.measured = None;
        }
        Work::NONE
    }
}

/// Measures the time from the append of a message to its commit. Only one message is measured at a
/// time, so that the cost does not grow with the load.
#[derive(Default)]
struct CommitLatency {
    /// The end of the log at the previous call.
    appended: Position,
    /// The end of the message that is being measured, and the time of its append.
    measured: Option<(Position, Nanos)>,
    sum: Nanos,
    count: i64,
    /// The longest latency of the current period, and of the period before it.
    peaks: [Nanos; 2],
    period_end: Nanos,
}

impl CommitLatency {
    fn on_positions(&mut self, appended: Position, committed: Position, now: Nanos) {
        if let Some((_, start)) = self.measured.take_if(|(end, _)| *end <= committed) {
            let latency = now - start;
            (self.sum, self.count) = (self.sum + latency, self.count + 1);
            self.peaks[0] = self.peaks[0].max(latency);
        }
        // Only a message of this pass can be measured: for an older one, the time of the append is
        // not known.
        if appended > self.appended.max(committed) {
            self.measured.get_or_insert((appended, now));
        }
        self.appended = appended;
    }

    fn peak(&mut self, now: Nanos) -> Nanos {
        if now >= self.period_end {
            (self.peaks, self.period_end) = ([Nanos(0), self.peaks[0]], now + PEAK_PERIOD);
        }
        self.peaks[0].max(self.peaks[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is the end of the log, the commit position and the time.
    fn after(steps: &[(i64, i64, i64)]) -> CommitLatency {
        let mut latency = CommitLatency::default();
        for &(appended, committed, now) in steps {
            latency.on_positions(Position(appended), Position(committed), Nanos(now));
        }
        latency
    }

    #[test]
    fn a_latency_ends_when_the_measured_message_is_committed() {
        let latency = after(&[(64, 0, 10), (128, 32, 20), (192, 64, 50), (192, 192, 57)]);
        assert_eq!((latency.count, latency.sum), (2, Nanos(40 + 7)));
    }

    #[test]
    fn a_message_that_was_appended_during_a_measurement_is_not_measured() {
        let latency = after(&[(64, 0, 10), (128, 0, 20), (128, 64, 50), (128, 128, 51)]);
        assert_eq!((latency.count, latency.sum), (1, Nanos(40)));
    }

    #[test]
    fn a_peak_is_shown_for_at_least_one_period_and_then_forgotten() {
        let mut latency = after(&[(64, 0, 10), (64, 64, 50)]);
        let peaks = [0, 999, 1_000].map(|ms| latency.peak(Nanos::from_millis(ms)).0);
        assert_eq!(peaks, [40, 40, 0]);
    }
}
