//! The time of the log: the wall-clock time of a quorum, which never goes back
//! (docs/internals/time.md). [`agreement`] finds that time, and the core sets the clock by it.
//!
//! The wall clock of a leader may be behind the log. Either the clock was set back, or that of the
//! previous leader was ahead. Log time then advances with the monotonic clock, a little slower than
//! real time: timers of services still fire, and the wall clock catches up. The leader computes log
//! time for the events that it appends. All members, and the services, take the time from these
//! events.

pub(crate) mod agreement;

use wire::cluster::clock::log_span;
use wire::time::{Nanos, Now};

use crate::interface::config::TimeUnit;
use crate::interface::event::ClockNotice;

/// A step of the wall clock, or its lag behind the log, is reported only if it is at least this
/// many nanoseconds. A clock that is only slewed does not step by that much between two ticks.
const REPORTED_MIN: i64 = 1_000_000_000;

/// Compares the clocks of this host, and returns the time for new events of the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogClock {
    /// How far the agreed time is ahead of the monotonic clock, in nanoseconds. `None` if the agent
    /// compares no clocks: the wall clock then counts.
    pub(crate) offset: Option<i64>,
    /// The log time and the monotonic time from which slower log time is computed. Set while the
    /// wall clock is behind the log.
    pub(crate) slowdown_start: Option<(i64, Nanos)>,
    /// How far the wall clock was ahead of the monotonic one at the last comparison, in
    /// nanoseconds.
    wall_offset: Option<i64>,
    is_behind_reported: bool,
    notice: Option<ClockNotice>,
}

impl LogClock {
    /// The time for the next event of a log whose last event has the time `last`.
    #[inline]
    pub(crate) fn time(&self, now: Now, unit: TimeUnit, last: i64) -> i64 {
        let wall = self.wall(now, unit).max(last);
        self.slow_time(now, unit).map_or(wall, |slow| slow.max(wall))
    }

    #[inline]
    fn wall(&self, now: Now, unit: TimeUnit) -> i64 {
        unit.from_nanos(self.offset.map_or(now.epoch.0, |it| now.mono.0.saturating_add(it)))
    }

    fn slow_time(&self, now: Now, unit: TimeUnit) -> Option<i64> {
        let (time, since) = self.slowdown_start?;
        let elapsed = (now.mono - since).0;
        Some(time.saturating_add(unit.from_nanos(log_span(elapsed, true))))
    }

    /// Compares the wall clock with the monotonic clock and with `last`, the time of the last event
    /// in the log. Called at each tick. Only a leader (`leads`) reports that its wall clock is
    /// behind the log.
    pub(crate) fn compare(&mut self, now: Now, unit: TimeUnit, last: i64, leads: bool) {
        let wall_offset = wall_offset(now);
        let step = wall_offset
            .saturating_sub(self.wall_offset.replace(wall_offset).unwrap_or(wall_offset));
        if step.saturating_abs() >= REPORTED_MIN {
            self.notice = Some(ClockNotice::Step(Nanos(step)));
        }
        let behind = self.update_pace(now, unit, last);
        if leads && !self.is_behind_reported && behind >= REPORTED_MIN && self.notice.is_none() {
            self.is_behind_reported = true;
            self.notice = Some(ClockNotice::Behind(Nanos(behind)));
        }
    }

    /// Begins or ends the slowdown. Returns the nanoseconds by which the clock is behind the log.
    #[inline]
    pub(crate) fn update_pace(&mut self, now: Now, unit: TimeUnit, last: i64) -> i64 {
        let behind = self.time(now, unit, last).saturating_sub(self.wall(now, unit));
        if behind <= 0 {
            self.slowdown_start = None;
            self.is_behind_reported = false;
            return 0;
        }
        // Begins the slowdown. Begins it again if another leader has appended an event with a later
        // time than the slow time of this member.
        if self.slow_time(now, unit).is_none_or(|slow| slow < last) {
            self.slowdown_start = Some((last, now.mono));
        }
        behind.saturating_mul(unit.in_nanos())
    }

    pub(crate) fn take_notice(&mut self) -> Option<ClockNotice> {
        self.notice.take()
    }
}

/// How far the wall clock is ahead of the monotonic one, in nanoseconds.
pub(crate) const fn wall_offset(now: Now) -> i64 {
    now.epoch.0.saturating_sub(now.mono.0)
}

#[cfg(test)]
mod tests {
    use wire::time::EpochNanos;

    use super::*;

    const UNIT: TimeUnit = TimeUnit::Millis;
    const DAY_MS: i64 = 86_400_000;

    /// Monotonic and wall-clock time in milliseconds.
    fn at(mono: i64, wall: i64) -> Now {
        Now { mono: Nanos::from_millis(mono), epoch: EpochNanos(wall * 1_000_000) }
    }

    /// Appends an event at each of these times, as a leader. Returns the last time in the log.
    fn lead(clock: &mut LogClock, last: i64, passes: impl Iterator<Item = Now>) -> i64 {
        passes.fold(last, |last, now| {
            clock.compare(now, UNIT, last, true);
            let time = clock.time(now, UNIT, last);
            assert!(time >= last, "log time went back from {last} to {time}");
            time
        })
    }

    #[test]
    fn log_time_is_wall_clock_time_and_each_step_is_reported() {
        let mut clock = LogClock::default();
        assert_eq!(lead(&mut clock, 0, (0..100).map(|ms| at(ms, 5_000 + ms))), 5_099);
        assert_eq!(clock.take_notice(), None);
        assert_eq!(lead(&mut clock, 5_099, [at(100, 9_100)].into_iter()), 9_100);
        let step = ClockNotice::Step(Nanos::from_secs(4));
        assert_eq!((clock.take_notice(), clock.take_notice()), (Some(step), None));
    }

    #[test]
    fn log_time_advances_slower_while_the_wall_clock_is_behind() {
        for step in [1, 7, 1_000] {
            let mut clock = LogClock::default();
            let passes = (0..=8_000).step_by(step).map(|ms| at(ms, ms));
            let last = lead(&mut clock, DAY_MS, passes);
            let elapsed = 8_000 / step as i64 * step as i64;
            assert_eq!(last, DAY_MS + elapsed * 7 / 8, "a pass each {step} ms");
            let behind = ClockNotice::Behind(Nanos::from_millis(DAY_MS));
            assert_eq!((clock.take_notice(), clock.take_notice()), (Some(behind), None));
        }
    }

    #[test]
    fn log_time_is_wall_clock_time_again_once_the_wall_clock_has_caught_up() {
        let mut clock = LogClock::default();
        // The wall clock is one second behind the log, and catches up within eight seconds.
        let last = lead(&mut clock, 1_000, (0..=7_990).map(|ms| at(ms, ms)));
        assert_eq!(last, 7_991);
        let last = lead(&mut clock, last, (7_991..=9_000).map(|ms| at(ms, ms)));
        assert_eq!((last, clock.slowdown_start), (9_000, None));
    }

    #[test]
    fn log_time_continues_from_the_last_event_of_an_earlier_leader() {
        let mut clock = LogClock::default();
        clock.compare(at(0, 0), UNIT, 500, false);
        clock.compare(at(100, 100), UNIT, DAY_MS, false);
        // 800 ms later, log time has advanced by seven eighths of that.
        assert_eq!(clock.time(at(900, 900), UNIT, DAY_MS), DAY_MS + 700);
        assert_eq!(clock.take_notice(), None);
    }
}
