//! [`StallTracker`]: detects cycles of an agent that take too long.
//!
//! A cycle lasts from the start of one pass to the start of the next. It also includes the passes
//! of other agents on the same thread.

use wire::time::{Nanos, Now};

/// Measures the cycles of one agent.
#[derive(Clone, Debug)]
pub struct StallTracker {
    threshold: Nanos,
    /// Start of the present cycle; `None` before the first pass and after [`StallTracker::resume`].
    cycle_start: Option<Nanos>,
    longest: Nanos,
}

/// What [`StallTracker::on_pass`] found about the cycle that has just ended. If no cycle has ended,
/// both fields have their default values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stall {
    /// Length of the cycle, if it is the longest so far.
    pub new_longest: Option<Nanos>,
    /// Whether the cycle took longer than the threshold.
    pub exceeded: bool,
}

impl StallTracker {
    /// Creates a tracker that reports cycles longer than `threshold`.
    #[must_use]
    pub const fn new(threshold: Nanos) -> Self {
        Self { threshold, cycle_start: None, longest: Nanos(0) }
    }

    /// Ends the present cycle, if there is one, and begins the next. Call this at the start of each
    /// pass.
    pub fn on_pass(&mut self, now: Now) -> Stall {
        let Some(start) = self.cycle_start.replace(now.mono) else { return Stall::default() };
        let cycle = now.mono - start;
        let new_longest = (cycle > self.longest).then_some(cycle);
        self.longest = self.longest.max(cycle);
        Stall { new_longest, exceeded: cycle > self.threshold }
    }

    /// Drops the present cycle; the next one begins with the next pass. Call this after a pass
    /// without work: the thread may then sleep, which is not a stall.
    pub fn resume(&mut self) {
        self.cycle_start = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cycles_over_the_threshold_are_stalls_and_idle_time_is_not_counted() {
        let mut tracker = StallTracker::new(Nanos(10));
        let at = |time| Now { mono: Nanos(time), ..Now::default() };
        assert_eq!(tracker.on_pass(at(0)), Stall::default());
        assert_eq!(tracker.on_pass(at(8)), Stall { new_longest: Some(Nanos(8)), exceeded: false });
        assert_eq!(tracker.on_pass(at(19)), Stall { new_longest: Some(Nanos(11)), exceeded: true });
        tracker.resume();
        assert_eq!(tracker.on_pass(at(1_000)), Stall::default());
    }
}
