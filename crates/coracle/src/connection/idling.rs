//! Decides what the thread of a connection does between its passes. A host may have thousands of
//! connections, so a thread yields instead of sleeping only while that makes answers faster.

use runtime::idle::{Idle, IdleAction, IdleStrategy};
use runtime::{Nanos, Work};

/// With an embedded driver the thread may sleep long, because datagrams and callers wake it.
const EMBEDDED: IdleStrategy = IdleStrategy::Wait { yields: 50, span_max: Nanos::from_millis(10) };
/// Replaces [`EMBEDDED`] while callers want nothing, or while the cores are crowded.
const RESTING: IdleStrategy = IdleStrategy::Wait { yields: 1, span_max: Nanos::from_secs(1) };
/// For this long the thread counts as busy, or the cores as crowded, after the last sign of it.
const MEMORY: Nanos = Nanos::from_millis(100);
/// A yield that takes this long shows that many threads wait for the core.
const CROWDED_YIELD: Nanos = Nanos::from_millis(1);

pub(super) struct Idling {
    embedded: Idle,
    resting: Idle,
    external: Idle,
    busy_until: Nanos,
    crowded_until: Nanos,
    /// When the last pass began, if a yield has followed it.
    yielded_at: Option<Nanos>,
}

impl Idling {
    pub(super) const fn new() -> Self {
        Self {
            embedded: Idle::new(EMBEDDED),
            resting: Idle::new(RESTING),
            external: Idle::new(IdleStrategy::WAIT),
            busy_until: Nanos(i64::MIN),
            crowded_until: Nanos(i64::MIN),
            yielded_at: None,
        }
    }

    /// Called in each pass in which a caller waits for something.
    pub(super) fn on_busy(&mut self, now: Nanos) {
        self.busy_until = now + MEMORY;
    }

    /// What follows the pass that began at `now`.
    pub(super) fn after(&mut self, work: Work, is_embedded: bool, now: Nanos) -> IdleAction {
        if self.yielded_at.is_some_and(|at| now - at >= CROWDED_YIELD) {
            self.crowded_until = now + MEMORY;
        }
        let idle = if !is_embedded {
            &mut self.external
        } else if (self.crowded_until..self.busy_until).contains(&now) {
            &mut self.embedded
        } else {
            &mut self.resting
        };
        let action = idle.after(work.done, (work.next_deadline - now).max(Nanos(0)));
        self.yielded_at = (action == IdleAction::Yield).then_some(now);
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the thread yields after a pass with work, if each yield takes `yield_span`.
    fn yields(idling: &mut Idling, mut now: Nanos, yield_span: Nanos) -> usize {
        let _ = idling.after(Work::done(1), true, now);
        let mut count = 0;
        while idling.after(Work::NONE, true, now) == IdleAction::Yield {
            (now, count) = (now + yield_span, count + 1);
        }
        count
    }

    #[test]
    fn the_thread_yields_often_only_while_callers_wait_and_cores_are_free() {
        let (mut idling, short) = (Idling::new(), Nanos::from_micros(1));
        assert_eq!(yields(&mut idling, Nanos(0), short), 1);
        idling.on_busy(Nanos(0));
        assert_eq!(yields(&mut idling, Nanos(0), short), 8);
        assert_eq!(yields(&mut idling, Nanos(0), CROWDED_YIELD), 1);
        idling.on_busy(MEMORY);
        assert_eq!(yields(&mut idling, MEMORY, short), 1);
        assert_eq!(yields(&mut idling, MEMORY + CROWDED_YIELD, short), 7 + 8, "7 were left");
    }
}
