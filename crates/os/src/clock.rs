//! The clocks of the host. A thread that runs an agent reads them once per pass of its duty cycle.

use std::mem::MaybeUninit;

use runtime::{EpochNanos, Nanos, Now};

/// The monotonic clock and the time of day.
#[must_use]
pub fn now() -> Now {
    Now { mono: Nanos(read(libc::CLOCK_MONOTONIC)), epoch: EpochNanos(read(libc::CLOCK_REALTIME)) }
}

/// Reads only the monotonic clock. This costs half as much as reading both clocks.
#[must_use]
pub fn now_mono() -> Nanos {
    Nanos(read(libc::CLOCK_MONOTONIC))
}

/// Reads both clocks at little more than the cost of one, for a thread that reads them in every
/// pass. Most passes read only the monotonic clock, and compute the time of day from it. The
/// difference between the clocks is measured once per millisecond.
#[derive(Debug, Default)]
pub struct PassClock {
    /// How far the time of day is ahead of the monotonic clock, in nanoseconds.
    epoch_offset: i64,
    /// Monotonic time of the next measurement.
    next_measurement: Nanos,
}

impl PassClock {
    /// Time between two measurements of the difference.
    const INTERVAL: Nanos = Nanos::from_millis(1);
    /// If reading the clocks takes this long, the thread was interrupted in between, and the
    /// measured difference is wrong.
    const READING_TIME_MAX: Nanos = Nanos::from_micros(5);

    /// The time of both clocks. A jump of the time of day is noticed up to a millisecond late.
    #[must_use]
    pub fn now(&mut self) -> Now {
        let mono = now_mono();
        if mono >= self.next_measurement {
            let epoch = EpochNanos(read(libc::CLOCK_REALTIME));
            self.update_offset(mono, epoch, now_mono());
            return Now { mono, epoch };
        }
        Now { mono, epoch: EpochNanos(mono.0 + self.epoch_offset) }
    }

    /// Stores the difference between the clocks. `epoch` was read between the monotonic times
    /// `before` and `after`. If these two are too far apart, nothing is stored, and the next pass
    /// measures again.
    fn update_offset(&mut self, before: Nanos, epoch: EpochNanos, after: Nanos) {
        if after - before < Self::READING_TIME_MAX {
            self.epoch_offset = epoch.0 - before.0;
            self.next_measurement = before + Self::INTERVAL;
        }
    }
}

fn read(clock: libc::clockid_t) -> i64 {
    let mut time = MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: the pointer is valid for a write of a timespec.
    let result = unsafe { libc::clock_gettime(clock, time.as_mut_ptr()) };
    assert_eq!(result, 0, "clock {clock} cannot be read");
    // SAFETY: the timespec is valid, whether it is still zeroed or was written by the call.
    let time = unsafe { time.assume_init() };
    #[allow(clippy::useless_conversion)] // Both are 64 bits wide here, but not on every target.
    let (seconds, nanos) = (i64::from(time.tv_sec), i64::from(time.tv_nsec));
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_never_goes_back_and_the_wall_clock_is_after_2023() {
        let (first, second) = (now(), now());
        assert!(first.mono <= second.mono && second.mono <= now_mono());
        assert!(first.epoch_millis() > 1_700_000_000_000);
    }

    #[test]
    fn a_pass_clock_updates_its_epoch_offset_only_when_a_measurement_is_due() {
        let mut clock = PassClock::default();
        let (before, first) = (now(), clock.now());
        let second = clock.now();
        assert!(before.mono <= first.mono && first.mono <= second.mono);
        assert!(second.mono <= now_mono());
        clock.epoch_offset = 0;
        clock.next_measurement = Nanos::MAX;
        let now = clock.now();
        assert_eq!(now.epoch.0, now.mono.0, "the offset must not change before it is due");
        clock.next_measurement = Nanos(0);
        assert!(clock.now().epoch_millis() > 1_700_000_000_000);
    }

    #[test]
    fn a_difference_that_was_measured_during_an_interruption_is_ignored() {
        let mut clock = PassClock::default();
        // Reading the clocks takes 5 us, which is too long. The second time it takes 1 ns less.
        clock.update_offset(Nanos(100), EpochNanos(5_000_000), Nanos(5_100));
        assert_eq!((clock.epoch_offset, clock.next_measurement), (0, Nanos(0)));
        clock.update_offset(Nanos(100), EpochNanos(5_000_000), Nanos(5_099));
        assert_eq!(
            (clock.epoch_offset, clock.next_measurement),
            (4_999_900, Nanos(100) + PassClock::INTERVAL)
        );
    }
}
