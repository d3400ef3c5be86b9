//! A heartbeat timeout that grows with the pauses between heartbeats.
//!
//! A timeout that suits a quiet machine is too short where other programs use the processors or the
//! disk. There, the next heartbeat of a live member may come late. The timeout is therefore a
//! multiple of the longest recent pause, within limits.

use wire::time::Nanos;

/// Time is divided into periods of this length. The timeout depends on the longest pause in the
/// current period and in the one before, so a pause affects the timeout for one to two periods.
const PERIOD: Nanos = Nanos::from_secs(30);
/// The timeout grows to this multiple of the longest pause, because the next pause may be longer
/// than all before it.
const FACTOR: i64 = 3;
/// A timeout does not grow beyond this, nor beyond twice its configured length. A configured
/// timeout above this is long enough for any machine, and does not grow.
const GROWN_TIMEOUT_MAX: Nanos = Nanos::from_secs(5);

/// The longest pause between heartbeats in the current period, and that in the period before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatPauses {
    /// The configured timeout.
    timeout: Nanos,
    period_start: Nanos,
    longest: Nanos,
    previous_longest: Nanos,
}

impl HeartbeatPauses {
    pub(crate) const fn new(timeout: Nanos) -> Self {
        Self { timeout, period_start: Nanos(0), longest: Nanos(0), previous_longest: Nanos(0) }
    }

    /// Records that a heartbeat arrived `pause` after the one before it. A pause of more than twice
    /// the configured timeout is ignored: the sender was disconnected, not slow.
    pub(crate) fn on_heartbeat(&mut self, pause: Nanos, now: Nanos) {
        if pause.0 > self.timeout.0.saturating_mul(2) {
            return;
        }
        if self.period_start + PERIOD <= now {
            let is_recent = self.period_start + Nanos(2 * PERIOD.0) > now;
            self.previous_longest = if is_recent { self.longest } else { Nanos(0) };
            (self.period_start, self.longest) = (now, Nanos(0));
        }
        self.longest = self.longest.max(pause);
    }

    /// The longest pause of both periods.
    pub(crate) fn longest(&self) -> Nanos {
        self.longest.max(self.previous_longest)
    }

    /// The heartbeat timeout at present.
    pub(crate) fn heartbeat_timeout(&self) -> Nanos {
        let required = Nanos(self.longest().0.saturating_mul(FACTOR));
        let limit = Nanos(self.timeout.0.saturating_mul(2).min(GROWN_TIMEOUT_MAX.0));
        self.timeout.max(required.min(limit))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const TIMEOUT: Nanos = Nanos::from_millis(400);

    /// The timeout in milliseconds after these pauses. Each pause is given as `(time at its end in
    /// seconds, length in milliseconds)`.
    fn timeout_after(pauses: &[(i64, i64)], timeout: Nanos) -> i64 {
        let mut heartbeats = HeartbeatPauses::new(timeout);
        for &(at, pause) in pauses {
            heartbeats.on_heartbeat(Nanos::from_millis(pause), Nanos::from_secs(at));
        }
        heartbeats.heartbeat_timeout().as_millis()
    }

    #[test]
    fn the_timeout_grows_only_after_a_pause_of_more_than_a_third_of_its_length() {
        assert_eq!(timeout_after(&[], TIMEOUT), 400);
        assert_eq!(timeout_after(&[(1, 50), (2, 130)], TIMEOUT), 400);
        assert_eq!(timeout_after(&[(1, 50), (2, 200)], TIMEOUT), 600);
    }

    #[test]
    fn a_timeout_at_most_doubles_and_does_not_grow_beyond_five_seconds() {
        assert_eq!(timeout_after(&[(1, 390)], TIMEOUT), 800);
        assert_eq!(timeout_after(&[(1, 900)], TIMEOUT), 400, "long pauses do not count");
        assert_eq!(timeout_after(&[(1, 2_900)], Nanos::from_secs(3)), 5_000);
        assert_eq!(timeout_after(&[(1, 9_000)], Nanos::from_secs(10)), 10_000);
    }

    #[test]
    fn a_pause_is_forgotten_within_a_minute() {
        let mut pauses = vec![(1, 200)];
        pauses.extend((2..31).map(|at| (at, 50)));
        assert_eq!(timeout_after(&pauses, TIMEOUT), 600);
        pauses.extend((31..62).map(|at| (at, 50)));
        assert_eq!(timeout_after(&pauses, TIMEOUT), 400);
        assert_eq!(timeout_after(&[(1, 200), (100, 50)], TIMEOUT), 400);
    }
}
