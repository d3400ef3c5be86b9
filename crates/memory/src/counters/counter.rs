//! [`Counter`] and [`CounterReader`]: the writer and a reader of one counter.

use wire::counters::{
    CounterId, OWNER_ID_OFFSET, REFERENCE_ID_OFFSET, REGISTRATION_ID_OFFSET, VALUE_OFFSET,
};

use crate::buffer::AtomicBuffer;

/// The writer of one counter's value. A counter has one writer at a time, except for toggles (see
/// [`Self::replace`]). So this type is not `Clone`, and changes of the value take `&mut`.
///
/// Dropping the writer does not free the counter: the driver does that.
#[derive(Debug)]
pub struct Counter {
    pub(super) record: AtomicBuffer,
    pub(super) id: CounterId,
}

impl Counter {
    /// Id of the counter.
    #[inline]
    #[must_use]
    pub fn id(&self) -> CounterId {
        self.id
    }

    /// The current value, loaded with relaxed ordering.
    #[inline]
    #[must_use]
    pub fn get(&self) -> i64 {
        // Relaxed: only toggles have another writer (see `replace`), and a toggle publishes no
        // other data.
        self.record.load_i64(VALUE_OFFSET)
    }

    /// Stores the value after everything that this thread did before.
    #[inline]
    pub fn set_release(&mut self, value: i64) {
        // Release: pairs with the acquire load in `CounterReader::get`.
        self.record.store_i64_release(VALUE_OFFSET, value);
    }

    /// Stores `new` if the value equals `current`, and returns whether `new` was stored. This is
    /// meant for toggles: counters through which a tool requests an action, such as a snapshot of a
    /// cluster. Two processes may write a toggle at the same time: an operator's tool sets the
    /// toggle, and the toggle's owner resets it.
    #[inline]
    pub fn replace(&mut self, current: i64, new: i64) -> bool {
        self.record.compare_exchange_i64(VALUE_OFFSET, current, new)
    }

    /// Adds to the value and returns the previous one.
    ///
    /// This needs no atomic fetch-and-add, because there is no other writer.
    #[inline]
    pub fn add(&mut self, delta: i64) -> i64 {
        let before = self.get();
        self.set_release(before.wrapping_add(delta));
        before
    }

    /// Adds one and returns the previous value.
    #[inline]
    pub fn increment(&mut self) -> i64 {
        self.add(1)
    }

    /// Stores the ids that [`CounterRecord`](super::CounterRecord) describes. The driver calls this
    /// after it has allocated the counter.
    pub fn identify(&mut self, registration_id: i64, owner_id: i64, reference_id: i64) {
        self.record.store_i64_release(REFERENCE_ID_OFFSET, reference_id);
        self.record.store_i64_release(OWNER_ID_OFFSET, owner_id);
        // Release, last: pairs with the acquire load of the registration id by readers.
        self.record.store_i64_release(REGISTRATION_ID_OFFSET, registration_id);
    }

    /// A reader of the same counter.
    #[must_use]
    pub fn reader(&self) -> CounterReader {
        CounterReader { record: self.record.clone(), id: self.id }
    }
}

/// Reads one counter.
#[derive(Clone, Debug)]
pub struct CounterReader {
    pub(super) record: AtomicBuffer,
    pub(super) id: CounterId,
}

impl CounterReader {
    /// Id of the counter.
    #[inline]
    #[must_use]
    pub fn id(&self) -> CounterId {
        self.id
    }

    /// The value. Everything that the writer did before setting it is visible afterwards.
    #[inline]
    #[must_use]
    pub fn get(&self) -> i64 {
        // Acquire: pairs with the release store in `Counter::set_release`.
        self.record.load_i64_acquire(VALUE_OFFSET)
    }

    /// Adds to a counter that has many writers: see [`crate::log::elastic::Listener`].
    pub(crate) fn add_shared(&self, amount: i64) {
        self.record.fetch_add_i64(VALUE_OFFSET, amount);
    }

    /// The current registration id. If the registration id has changed, the driver has reused the
    /// counter id for another counter.
    #[must_use]
    pub fn registration_id(&self) -> i64 {
        self.record.load_i64_acquire(REGISTRATION_ID_OFFSET)
    }
}
