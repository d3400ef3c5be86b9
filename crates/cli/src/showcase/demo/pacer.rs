//! Determines when each order of the demo has to be sent.

use runtime::Nanos;

/// Spreads requests evenly over time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacer {
    total: u64,
    rate: u64,
    started: Option<Nanos>,
}

impl Pacer {
    /// Schedules `total` requests, `rate` per second. The schedule begins with [`Pacer::start`].
    pub(crate) const fn new(total: u64, rate: u64) -> Self {
        Self { total, rate, started: None }
    }

    pub(crate) const fn total(&self) -> u64 {
        self.total
    }

    /// Time from the start until the last request is due.
    pub(crate) const fn span(&self) -> Nanos {
        self.offset_of(self.total)
    }

    /// Starts the schedule at `now`. The first request is due after 1 s / `rate`, the last one
    /// after [`Pacer::span`].
    pub(crate) fn start(&mut self, now: Nanos) {
        self.started = Some(now);
    }

    /// Number of requests that are due between the start and `now`; 0 before the start.
    pub(crate) fn due(&self, now: Nanos) -> u64 {
        let Some(started) = self.started else { return 0 };
        let elapsed = u128::from((now - started).0.max(0).cast_unsigned());
        let due = elapsed * u128::from(self.rate) / 1_000_000_000;
        u64::try_from(due).unwrap_or(u64::MAX).min(self.total)
    }

    /// When the request with this index is due. The first request has index 0. Call this only after
    /// [`Pacer::start`].
    pub(crate) fn due_at(&self, index: u64) -> Nanos {
        self.started.unwrap_or(Nanos(0)) + self.offset_of(index + 1)
    }

    /// Time from the start until `count` requests are due.
    #[allow(clippy::cast_possible_truncation)] // An `i64` holds the nanoseconds of 292 years.
    const fn offset_of(&self, count: u64) -> Nanos {
        Nanos((count as u128 * 1_000_000_000 / self.rate as u128) as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_become_due_at_the_rate_after_the_start() {
        let mut pacer = Pacer::new(10, 4);
        assert_eq!((pacer.due(Nanos::from_secs(9)), pacer.span()), (0, Nanos::from_millis(2_500)));
        pacer.start(Nanos::from_secs(1));
        let due = |millis| pacer.due(Nanos::from_millis(millis));
        assert_eq!([due(900), due(1_249), due(1_250), due(1_500), due(60_000)], [0, 0, 1, 2, 10]);
        assert_eq!(pacer.due_at(0), Nanos::from_millis(1_250));
    }
}
