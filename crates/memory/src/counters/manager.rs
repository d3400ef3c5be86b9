//! [`CountersManager`]: allocates and frees counters.

use std::collections::VecDeque;

use wire::counters::{
    CounterId, CounterTypeId, FREE_FOR_REUSE_DEADLINE_OFFSET, KEY_LENGTH_MAX, KEY_OFFSET, Key,
    LABEL_LENGTH_MAX, LABEL_LENGTH_OFFSET, LABEL_OFFSET, METADATA_LENGTH, NOT_FREE, STATE_OFFSET,
    TYPE_ID_OFFSET, state,
};

use super::{Counter, CounterError, CountersReader};
use crate::buffer::AtomicBuffer;

/// Allocates and frees counters. Only the driver's conductor has one.
#[derive(Debug)]
pub struct CountersManager {
    reader: CountersReader,
    /// Freed ids, each with the time from which it may be reused, in epoch milliseconds.
    free: VecDeque<(CounterId, i64)>,
    /// Number of records that have ever been in use. Their ids are below this number.
    used: usize,
    reuse_delay_ms: i64,
}

impl CountersManager {
    /// Manages the counters in two new buffers, which contain only zeros. A freed id is reused
    /// after `reuse_delay_ms`.
    #[must_use]
    pub fn new(metadata: AtomicBuffer, values: AtomicBuffer, reuse_delay_ms: i64) -> Self {
        let reader = CountersReader::new(metadata, values);
        Self { reader, free: VecDeque::new(), used: 0, reuse_delay_ms }
    }

    /// A reader of the same counters.
    #[must_use]
    pub fn reader(&self) -> &CountersReader {
        &self.reader
    }

    /// Number of records that have ever been in use; their ids are below this number.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used
    }

    /// Allocates a counter. Its value, registration id, owner id and reference id are 0. `now_ms`
    /// is in epoch milliseconds.
    ///
    /// # Errors
    /// The key or the label is too long, or no record is available: all are in use or were freed
    /// too recently. After an error, nothing has changed.
    pub fn allocate(
        &mut self,
        type_id: CounterTypeId,
        key: &[u8],
        label: &str,
        now_ms: i64,
    ) -> Result<Counter, CounterError> {
        if key.len() > KEY_LENGTH_MAX {
            return Err(CounterError::KeyTooLong { length: key.len() });
        }
        if label.len() > LABEL_LENGTH_MAX {
            return Err(CounterError::LabelTooLong { length: label.len() });
        }
        let id = self.next_id(now_ms)?;
        let index = id.0 as usize;
        let mut counter = Counter { record: self.reader.value_record(index), id };
        counter.set_release(0);
        counter.identify(0, 0, 0);
        let (metadata, at) = (&self.reader.metadata, index * METADATA_LENGTH);
        metadata.store_i32(at + TYPE_ID_OFFSET, type_id.0);
        metadata.store_i64(at + FREE_FOR_REUSE_DEADLINE_OFFSET, NOT_FREE);
        metadata.copy_in(at + KEY_OFFSET, key);
        metadata.copy_in(at + LABEL_OFFSET, label.as_bytes());
        metadata.store_i32_release(at + LABEL_LENGTH_OFFSET, label.len() as i32);
        // Release: pairs with the acquire load in `CountersReader::state_at`.
        metadata.store_i32_release(at + STATE_OFFSET, state::ALLOCATED);
        Ok(counter)
    }

    /// Like [`allocate`](Self::allocate), with a key that one of the key types in
    /// [`mod@wire::counters`] has encoded.
    ///
    /// # Errors
    /// As [`allocate`](Self::allocate).
    pub fn allocate_keyed(
        &mut self,
        type_id: CounterTypeId,
        key: &Key,
        label: &str,
        now_ms: i64,
    ) -> Result<Counter, CounterError> {
        self.allocate(type_id, key.as_bytes(), label, now_ms)
    }

    /// Replaces the label of a counter. Does nothing if the counter is not in use, or if the label
    /// is too long. As in Aeron, a reader may see a mix of both labels at that moment.
    pub fn set_label(&mut self, id: CounterId, label: &str) {
        let (Ok(index), ..=LABEL_LENGTH_MAX) = (self.reader.allocated_index(id), label.len())
        else {
            return;
        };
        let (metadata, at) = (&self.reader.metadata, index * METADATA_LENGTH);
        metadata.copy_in(at + LABEL_OFFSET, label.as_bytes());
        metadata.store_i32_release(at + LABEL_LENGTH_OFFSET, label.len() as i32);
    }

    /// Returns a freed id whose delay is over, or else a new one.
    fn next_id(&mut self, now_ms: i64) -> Result<CounterId, CounterError> {
        if let Some(at) = self.free.iter().position(|&(_, deadline)| deadline <= now_ms)
            && let Some((id, _)) = self.free.remove(at)
        {
            return Ok(id);
        }
        if self.used == self.reader.capacity {
            return Err(CounterError::Full { capacity: self.reader.capacity });
        }
        self.used += 1;
        Ok(CounterId((self.used - 1) as i32))
    }

    /// Frees a counter. Returns whether it was in use. Its id is reused after the delay.
    ///
    /// Drop the writer of the counter first, because it must not write after this call.
    pub fn free(&mut self, id: CounterId, now_ms: i64) -> bool {
        let Ok(index) = self.reader.allocated_index(id) else { return false };
        let (metadata, at) = (&self.reader.metadata, index * METADATA_LENGTH);
        let deadline = now_ms.saturating_add(self.reuse_delay_ms);
        // Release: pairs with the acquire load in `CountersReader::state_at`.
        metadata.store_i32_release(at + STATE_OFFSET, state::RECLAIMED);
        metadata.zero(at + KEY_OFFSET, KEY_LENGTH_MAX);
        metadata.store_i64_release(at + FREE_FOR_REUSE_DEADLINE_OFFSET, deadline);
        self.free.push_back((id, deadline));
        true
    }

    /// Creates a writer for an allocated counter. The driver uses this if it has not kept the
    /// writer of one of its own counters, or to set a value on behalf of a client.
    ///
    /// # Errors
    /// [`CounterError::NotAllocated`].
    pub fn writer(&mut self, id: CounterId) -> Result<Counter, CounterError> {
        self.reader.writer_unchecked(id)
    }
}
