//! Reads from the driver's counters how much of the log has arrived, and whether shared memory is
//! short.

use client::{CounterReader, CounterTypeId, Handle, Image};
use runtime::Nanos;
use wire::position::Position;

use crate::transport::room::shortage_counter;

/// Interval of searches for the counter of the shortage, which exists only after the first one.
const SEARCH_INTERVAL: Nanos = Nanos::from_millis(250);

#[derive(Default)]
pub(crate) struct DriverFacts {
    /// The registration id of an image, and the counter of its receiver's position.
    receiver: Option<(i64, Option<CounterReader>)>,
    shortage: Option<CounterReader>,
    next_search: Nanos,
}

impl DriverFacts {
    /// Up to where the driver has received `image` without a gap.
    pub(crate) fn received_position(&mut self, handle: &Handle, image: &Image) -> Option<Position> {
        let (all, id) = (handle.counters(), image.correlation_id().0);
        if self.receiver.as_ref().is_none_or(|(known, _)| *known != id) {
            let counter = all.find(CounterTypeId::RECEIVER_POSITION, id);
            self.receiver = Some((id, counter.and_then(|counter| all.reader(counter).ok())));
        }
        let counter = self.receiver.as_ref()?.1.as_ref()?;
        let position = Position(counter.get());
        all.is_registered(counter.id(), id).then_some(position)
    }

    /// Always false with Aeron's driver.
    pub(crate) fn is_out_of_memory(&mut self, handle: &Handle, now: Nanos) -> bool {
        if self.shortage.is_none() && self.next_search <= now {
            self.next_search = now + SEARCH_INTERVAL;
            self.shortage = shortage_counter(handle);
        }
        self.shortage.as_ref().is_some_and(|counter| counter.get() != 0)
    }
}
