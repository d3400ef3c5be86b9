//! [`Crowding`]: tells a thread when yielding costs more than it gains.
//!
//! A thread that yields gets its core back after all other threads that wait for it. A thread that
//! sleeps gets it as soon as its work arrives. So among hundreds of busy threads, a member that
//! yields would run a few times a second, and lose its leadership.

use wire::time::Nanos;

/// A yield that takes this long has waited for whole time slices of other threads.
const LONG_YIELD: Nanos = Nanos::from_millis(2);
/// The cores count as crowded for this many times the length of a long yield. So a thread spends
/// about 3 % of its time on finding out whether they still are.
const MEMORY_FACTOR: i64 = 32;
/// A yield also takes long if the process is stopped meanwhile.
const MEMORY_MAX: Nanos = Nanos::from_secs(10);

/// What the yields of one thread have shown.
#[derive(Clone, Debug, Default)]
pub struct Crowding {
    until: Option<Nanos>,
}

impl Crowding {
    /// Called after each yield.
    pub fn on_yield(&mut self, began: Nanos, ended: Nanos) {
        let length = ended - began;
        if length >= LONG_YIELD {
            let memory = Nanos(length.0.saturating_mul(MEMORY_FACTOR));
            self.until = Some(ended + memory.min(MEMORY_MAX));
        }
    }

    /// Whether the thread should sleep instead of yielding.
    #[must_use]
    pub fn is_crowded(&self, now: Nanos) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds of a minute that a thread spends in yields of this length, if it yields after
    /// each millisecond of work unless the cores are crowded.
    fn time_in_yields(length: Nanos) -> i64 {
        let (mut crowding, mut now, mut total) = (Crowding::default(), Nanos(0), Nanos(0));
        while now < Nanos::from_secs(60) {
            if !crowding.is_crowded(now) {
                crowding.on_yield(now, now + length);
                (now, total) = (now + length, total + length);
            }
            now = now + Nanos::from_millis(1);
        }
        total.as_millis()
    }

    #[test]
    fn long_yields_take_little_of_the_time_of_a_thread_and_short_ones_go_on() {
        for length in [LONG_YIELD, Nanos::from_millis(30), Nanos::from_millis(300)] {
            assert!((1_500..2_200).contains(&time_in_yields(length)), "{length:?}");
        }
        assert_eq!(time_in_yields(Nanos::from_micros(250)), 12_000);
    }

    #[test]
    fn a_stopped_process_soon_yields_again() {
        let (mut crowding, hour) = (Crowding::default(), Nanos::from_secs(3_600));
        crowding.on_yield(Nanos(0), hour);
        assert!(crowding.is_crowded(hour) && !crowding.is_crowded(hour + MEMORY_MAX));
    }
}
