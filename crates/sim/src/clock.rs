//! The clocks of one host, computed from world time: the virtual time since the world began.

use runtime::{EpochNanos, Nanos, Now};

/// The monotonic clock and the wall clock of a host. Both may drift or stand still for a while. The
/// monotonic clock never goes back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// World time at which the clocks show `mono` and `epoch`. If it is in the future, both clocks
    /// stand still until then.
    base: Nanos,
    mono: Nanos,
    /// Nanoseconds since 1970.
    epoch: i64,
    /// How much faster than world time the clocks run, in parts per million.
    drift_ppm: i64,
}

const MILLION: i128 = 1_000_000;

impl Clock {
    /// Clocks that show `mono` and `epoch` at world time 0.
    pub(crate) fn new(mono: Nanos, epoch: i64) -> Self {
        Self { base: Nanos(0), mono, epoch, drift_ppm: 0 }
    }

    /// The times that the clocks show at a world time.
    pub(crate) fn now(&self, world: Nanos) -> Now {
        let elapsed = i128::from((world - self.base).0.max(0));
        let elapsed = elapsed + elapsed * i128::from(self.drift_ppm) / MILLION;
        let elapsed = Nanos(i64::try_from(elapsed).unwrap_or(i64::MAX));
        Now { mono: self.mono + elapsed, epoch: EpochNanos(self.epoch.saturating_add(elapsed.0)) }
    }

    /// The world time at which the monotonic clock reaches `mono`. If the clock reached `mono`
    /// before `base`, the result is not exact, but it lies before `base` too.
    pub(crate) fn world_time_at(&self, mono: Nanos) -> Nanos {
        let span = (mono - self.mono).0;
        if span <= 0 || self.drift_ppm == 0 {
            return self.base + Nanos(span);
        }
        let rate = MILLION + i128::from(self.drift_ppm);
        // Rounded up: one nanosecond earlier, the clock has not reached `mono` yet.
        let world = (i128::from(span) * MILLION + rate - 1) / rate;
        self.base + Nanos(i64::try_from(world).unwrap_or(i64::MAX))
    }

    /// Sets the wall clock forward by `span`, or back if `span` is negative.
    pub(crate) fn shift_wall(&mut self, span: Nanos) {
        self.epoch = self.epoch.saturating_add(span.0);
    }

    /// From now on both clocks run faster than world time by `drift_ppm` parts per million, or
    /// slower if `drift_ppm` is negative.
    pub(crate) fn set_drift(&mut self, world: Nanos, drift_ppm: i32) {
        self.rebase(world);
        self.drift_ppm = i64::from(drift_ppm);
    }

    /// Stops both clocks for `span`.
    pub(crate) fn freeze(&mut self, world: Nanos, span: Nanos) {
        self.rebase(world);
        self.base = self.base.max(world + span);
    }

    /// The world time until which the clocks stand still. If the clocks are running, this time has
    /// already been reached.
    pub(crate) fn frozen_until(&self) -> Nanos {
        self.base
    }

    /// Makes `world` the new `base`, without a change of what the clocks show. Frozen clocks keep
    /// their `base`, the world time at which they start to run again.
    fn rebase(&mut self, world: Nanos) {
        let Now { mono, epoch } = self.now(world);
        (self.base, self.mono, self.epoch) = (self.base.max(world), mono, epoch.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn a_drifting_clock_reaches_a_deadline_at_the_computed_world_time() {
        let mut clock = Clock::new(Nanos(500), 0);
        assert_eq!(clock.world_time_at(Nanos(700)), Nanos(200));
        clock.set_drift(Nanos(100), 500);
        for mono in [700, SECOND, 17 * SECOND + 3] {
            let world = clock.world_time_at(Nanos(mono));
            assert!(clock.now(world).mono.0 >= mono);
            assert!(clock.now(world - Nanos(1)).mono.0 < mono);
        }
        assert_eq!(clock.now(Nanos(100 + 1_000_000)).mono, Nanos(600 + 1_000_500));
    }

    #[test]
    fn a_frozen_clock_continues_from_the_time_at_which_it_stopped() {
        let mut clock = Clock::new(Nanos(5), 7);
        // Both clocks stand still from world time 10 to 110.
        clock.freeze(Nanos(10), Nanos(100));
        assert_eq!(clock.now(Nanos(60)).mono, Nanos(15));
        clock.set_drift(Nanos(70), -100);
        clock.shift_wall(Nanos(-3));
        let now = clock.now(Nanos(111));
        assert_eq!((now.mono, now.epoch), (Nanos(16), EpochNanos(15)));
    }
}
