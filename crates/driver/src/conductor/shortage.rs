//! Shows clients in a counter whether the driver lacks space for its logs. A member of a cluster
//! learns from it that another member would be the better leader.

use memory::counters::Counter;
use runtime::Nanos;
use wire::counters::CounterTypeId;

use super::proxy::{ClientProxy, CounterOwnership};

/// A shortage is shown for this time after its last sign. Reservations are repeated more often, and
/// so are the setups of a sender whose image was refused.
const DURATION: Nanos = Nanos::from_secs(2);

/// The signs of a shortage, and its counter.
#[derive(Default)]
pub(crate) struct SpaceShortage {
    /// For a refused log and for a failed reservation: whether one has occurred in this pass, and
    /// until when the counter shows the last one.
    signs: [(bool, Option<Nanos>); 2],
    /// Allocated at the first shortage, so that a driver with enough space has only the counters
    /// that Aeron's driver has.
    counter: Option<Counter>,
}

impl SpaceShortage {
    pub(super) const fn on_refused_log(&mut self) {
        self.signs[0].0 = true;
    }

    pub(super) const fn on_failed_reservation(&mut self) {
        self.signs[1].0 = true;
    }

    /// Called in each full pass.
    pub(super) fn publish(&mut self, proxy: &mut ClientProxy, now: Nanos) {
        let (mut value, mut has_new_sign) = (0, false);
        for (level, (has_occurred, until)) in (1..).zip(&mut self.signs) {
            if std::mem::take(has_occurred) {
                (*until, has_new_sign) = (Some(now + DURATION), true);
            }
            if until.is_some_and(|until| now < until) {
                value = level;
            }
        }
        if has_new_sign && self.counter.is_none() {
            let ownership = CounterOwnership { registration_id: 0, owner: 0, reference: 0 };
            let (type_id, label) = (CounterTypeId::SPACE_SHORTAGE, "Driver space shortage");
            // After a failure, the next sign of the shortage causes another attempt.
            self.counter = proxy.allocate(type_id, &[], label, ownership, value).ok();
        }
        if let Some(counter) = self.counter.as_mut().filter(|counter| counter.get() != value) {
            counter.set_release(value);
        }
    }
}
