//! [`Schedule`]: when the messages of a client with a fixed rate are due.

use runtime::Nanos;

const SECOND_NS: i64 = 1_000_000_000;

/// The due times of messages at a fixed rate.
///
/// They depend only on the start, the rate and the number of the message. So rounding errors do not
/// add up, and a client that could not send for a while still gets the original due times.
pub(super) struct Schedule {
    start: Nanos,
    end: Nanos,
    /// Messages per second.
    rate: u32,
    /// Number of messages that were sent.
    sent: i64,
    /// When the next message is due.
    due: Nanos,
}

impl Schedule {
    /// A schedule whose first message is due at `start`, and the last one before `start + span`.
    /// `rate` is in messages per second, and at least 1.
    pub(super) const fn new(start: Nanos, span: Nanos, rate: u32) -> Self {
        let end = Nanos(start.0.saturating_add(span.0));
        Self { start, end, rate, sent: 0, due: start }
    }

    /// When the next message is due; `None` if all were sent.
    pub(super) fn next_due(&self) -> Option<Nanos> {
        (self.due < self.end).then_some(self.due)
    }

    /// Continues with the next message, after one was sent.
    pub(super) fn advance(&mut self) {
        self.sent += 1;
        let rate = i64::from(self.rate);
        // Whole seconds are computed separately, because `sent * SECOND_NS` would overflow in a
        // long run.
        let in_second = self.sent % rate * SECOND_NS / rate;
        self.due = self.start + Nanos::from_secs(self.sent / rate) + Nanos(in_second);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Nanos = Nanos(77);

    /// The due times of the messages that are due by `now`, relative to the start.
    fn send_until(schedule: &mut Schedule, now: Nanos) -> Vec<i64> {
        let mut sent = Vec::new();
        while let Some(due) = schedule.next_due().filter(|due| *due <= now) {
            sent.push((due - START).0);
            schedule.advance();
        }
        sent
    }

    #[test]
    fn due_times_do_not_drift_if_the_interval_has_a_fraction_of_a_nanosecond() {
        let mut schedule = Schedule::new(START, Nanos::from_secs(1001), 3);
        let sent = send_until(&mut schedule, START + Nanos::from_secs(1000));
        assert_eq!(sent[..4], [0, 333_333_333, 666_666_666, SECOND_NS]);
        assert_eq!((sent.len(), sent[3000]), (3001, 1000 * SECOND_NS));
    }

    #[test]
    fn after_a_pause_the_missed_messages_keep_their_due_times() {
        let mut schedule = Schedule::new(START, Nanos::from_secs(1), 1000);
        assert_eq!(send_until(&mut schedule, START), [0]);
        let missed = send_until(&mut schedule, START + Nanos::from_micros(3500));
        assert_eq!(missed, [1_000_000, 2_000_000, 3_000_000]);
        assert_eq!(schedule.next_due(), Some(START + Nanos::from_millis(4)));
    }

    #[test]
    fn the_number_of_messages_is_the_rate_times_the_span() {
        for rate in [1, 7, 1000] {
            let mut schedule = Schedule::new(START, Nanos::from_secs(2), rate);
            assert_eq!(send_until(&mut schedule, Nanos::MAX).len(), 2 * rate as usize);
            assert_eq!(schedule.next_due(), None);
        }
    }
}
