//! Decides what the thread of a connection does between its passes. A host may have thousands of
//! connections, so a thread yields instead of sleeping only while that makes answers faster.

use runtime::crowding::Crowding;
use runtime::idle::{Idle, IdleAction, IdleStrategy};
use runtime::{Nanos, Work};

/// With an embedded driver the thread may sleep long, because datagrams and callers wake it.
const EMBEDDED: IdleStrategy = IdleStrategy::Wait { yields: 50, span_max: Nanos::from_millis(10) };
/// Replaces [`EMBEDDED`] while no messages move, or while the cores are crowded.
const RESTING: IdleStrategy = IdleStrategy::Wait { yields: 1, span_max: Nanos::from_secs(1) };
/// For this long the thread counts as busy after the last sign of it.
const MEMORY: Nanos = Nanos::from_millis(100);

pub(crate) struct Idling {
    embedded: Idle,
    resting: Idle,
    external: Idle,
    busy_until: Nanos,
    crowding: Crowding,
    /// When the last pass began, if a yield has followed it.
    yielded_at: Option<Nanos>,
}

impl Idling {
    pub(crate) fn new() -> Self {
        Self {
            embedded: Idle::new(EMBEDDED),
            resting: Idle::new(RESTING),
            external: Idle::new(IdleStrategy::WAIT),
            busy_until: Nanos(i64::MIN),
            crowding: Crowding::default(),
            yielded_at: None,
        }
    }

    /// Called in each pass in which a message or an answer has moved.
    pub(crate) fn on_busy(&mut self, now: Nanos) {
        self.busy_until = now + MEMORY;
    }

    /// What follows the pass that began at `now`.
    pub(crate) fn after(&mut self, work: Work, is_embedded: bool, now: Nanos) -> IdleAction {
        if let Some(began) = self.yielded_at {
            self.crowding.on_yield(began, now);
        }
        let is_eager = now < self.busy_until && !self.crowding.is_crowded(now);
        let idle = match (is_embedded, is_eager) {
            (false, _) => &mut self.external,
            (true, true) => &mut self.embedded,
            (true, false) => &mut self.resting,
        };
        let action = match idle.after(work.done, (work.next_deadline - now).max(Nanos(0))) {
            // One more pass finds what the last one has left for the driver.
            IdleAction::Yield if !is_eager => {
                idle.skip_yields();
                IdleAction::Continue
            }
            action => action,
        };
        self.yielded_at = (action == IdleAction::Yield).then_some(now);
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the thread yields after a pass with work, if each yield takes `yield_span`.
    fn yields(idling: &mut Idling, is_embedded: bool, mut now: Nanos, yield_span: Nanos) -> usize {
        let _ = idling.after(Work::done(1), is_embedded, now);
        let mut count = 0;
        while idling.after(Work::NONE, is_embedded, now) == IdleAction::Yield {
            (now, count) = (now + yield_span, count + 1);
        }
        count
    }

    #[test]
    fn the_thread_yields_only_while_messages_move_and_cores_are_free() {
        for is_embedded in [true, false] {
            let (idling, short) = (&mut Idling::new(), Nanos::from_micros(1));
            assert_eq!(yields(idling, is_embedded, Nanos(0), short), 0);
            idling.on_busy(Nanos(0));
            assert_eq!(yields(idling, is_embedded, Nanos(0), short), 8);
            assert_eq!(yields(idling, is_embedded, Nanos(0), Nanos::from_millis(10)), 1);
            idling.on_busy(MEMORY);
            assert_eq!(yields(idling, is_embedded, MEMORY, short), 0);
            let later = Nanos::from_secs(1);
            idling.on_busy(later);
            assert!(yields(idling, is_embedded, later, short) >= 8);
        }
    }
}
