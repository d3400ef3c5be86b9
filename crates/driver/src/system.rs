//! The driver's system counters, which several agents update.

use memory::buffer::AtomicBuffer;
use runtime::Now;
use runtime::duty_cycle::StallTracker;
use wire::counters::{SystemCounter, VALUE_LENGTH, VALUE_OFFSET};

/// The values of the system counters. Their ids, 0 to 45, are the numbers of the variants of
/// [`SystemCounter`].
#[derive(Clone)]
pub(crate) struct SystemCounters {
    values: AtomicBuffer,
}

impl SystemCounters {
    /// `values` has the values of all counters of the driver. The system counters come first.
    pub(crate) fn new(values: AtomicBuffer) -> Self {
        Self { values }
    }

    fn offset(counter: SystemCounter) -> usize {
        counter as usize * VALUE_LENGTH + VALUE_OFFSET
    }

    pub(crate) fn increment(&self, counter: SystemCounter) {
        self.add(counter, 1);
    }

    pub(crate) fn add(&self, counter: SystemCounter, delta: i64) {
        self.values.fetch_add_i64(Self::offset(counter), delta);
    }

    /// Stores a value. Only for counters that a single agent writes, because the old value is lost.
    pub(crate) fn set(&self, counter: SystemCounter, value: i64) {
        self.values.store_i64_release(Self::offset(counter), value);
    }
}

/// Called by an agent at the start of each pass. A cycle is the time between two such calls.
/// Updates two counters of the agent: the time of its longest cycle in nanoseconds, and the number
/// of cycles that exceeded the threshold of `tracker`.
///
/// `was_idle`: the last pass found no work. The thread may have slept since then, so the time since
/// that pass does not count as a cycle.
pub(crate) fn record_cycle_time(
    tracker: &mut StallTracker,
    system: &SystemCounters,
    (longest, exceeded): (SystemCounter, SystemCounter),
    was_idle: bool,
    now: Now,
) {
    if was_idle {
        tracker.resume();
    }
    let stall = tracker.on_pass(now);
    if let Some(cycle) = stall.new_longest {
        system.set(longest, cycle.0);
    }
    if stall.exceeded {
        system.increment(exceeded);
    }
}
