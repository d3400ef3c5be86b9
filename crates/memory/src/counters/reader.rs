//! [`CountersReader`]: reads the counters and labels of a driver.

use wire::counters::{
    CounterId, CounterTypeId, FREE_FOR_REUSE_DEADLINE_OFFSET, KEY_LENGTH_MAX, KEY_OFFSET,
    LABEL_LENGTH_MAX, LABEL_LENGTH_OFFSET, LABEL_OFFSET, METADATA_LENGTH, OWNER_ID_OFFSET,
    REFERENCE_ID_OFFSET, REGISTRATION_ID_OFFSET, STATE_OFFSET, TYPE_ID_OFFSET, VALUE_LENGTH,
    VALUE_OFFSET, capacity, state,
};

use super::{Counter, CounterError, CounterReader};
use crate::buffer::AtomicBuffer;

/// A copy of the record of one counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterRecord {
    /// Id of the counter.
    pub id: CounterId,
    /// One of the constants in [`state`].
    pub state: i32,
    /// What the counter measures.
    pub type_id: CounterTypeId,
    /// When a freed record may be used again (epoch milliseconds); `i64::MAX` while it is in use.
    pub free_for_reuse_deadline_ms: i64,
    /// The key, followed by zeros.
    pub key: [u8; KEY_LENGTH_MAX],
    /// The label; bytes that are not UTF-8 are replaced.
    pub label: String,
    /// The value.
    pub value: i64,
    /// Registration id of the object that the counter belongs to, such as a publication.
    pub registration_id: i64,
    /// Id of the client that owns the counter; -1 or 0 if no client owns it.
    pub owner_id: i64,
    /// Another object that the counter belongs to, such as an image; 0 for none.
    pub reference_id: i64,
}

/// Reads all counters of a driver.
#[derive(Clone, Debug)]
pub struct CountersReader {
    pub(super) metadata: AtomicBuffer,
    values: AtomicBuffer,
    pub(super) capacity: usize,
}

impl CountersReader {
    /// Reads the counters in these two buffers. Bytes that do not make up a whole record are
    /// ignored.
    #[must_use]
    pub fn new(metadata: AtomicBuffer, values: AtomicBuffer) -> Self {
        let capacity = capacity(metadata.length(), values.length()).min(i32::MAX as usize);
        Self { metadata, values, capacity }
    }

    /// Maximum number of counters.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    fn index(&self, id: CounterId) -> Option<usize> {
        usize::try_from(id.0).ok().filter(|&index| index < self.capacity)
    }

    fn state_at(&self, index: usize) -> i32 {
        // Acquire: pairs with the release store of the state in `CountersManager::allocate`.
        self.metadata.load_i32_acquire(index * METADATA_LENGTH + STATE_OFFSET)
    }

    pub(super) fn value_record(&self, index: usize) -> AtomicBuffer {
        self.values.slice(index * VALUE_LENGTH, VALUE_LENGTH)
    }

    /// The state of a record; `UNUSED` if there is no such record.
    #[must_use]
    pub fn state(&self, id: CounterId) -> i32 {
        self.index(id).map_or(state::UNUSED, |index| self.state_at(index))
    }

    /// Whether a record is in use for this registration.
    #[must_use]
    pub fn is_registered(&self, id: CounterId, registration_id: i64) -> bool {
        self.registered_index(id, registration_id).is_ok()
    }

    /// The type of a counter, if it is in use.
    #[must_use]
    pub fn type_id(&self, id: CounterId) -> Option<CounterTypeId> {
        let index = self.allocated_index(id).ok()?;
        Some(CounterTypeId(self.metadata.load_i32(index * METADATA_LENGTH + TYPE_ID_OFFSET)))
    }

    /// Index of the record with this id, if it is in use.
    pub(super) fn allocated_index(&self, id: CounterId) -> Result<usize, CounterError> {
        let index = self.index(id).ok_or(CounterError::NotAllocated(id))?;
        if self.state_at(index) != state::ALLOCATED {
            return Err(CounterError::NotAllocated(id));
        }
        Ok(index)
    }

    /// Index of the record with this id, if it is in use for the registration `expected`.
    fn registered_index(&self, id: CounterId, expected: i64) -> Result<usize, CounterError> {
        let index = self.allocated_index(id)?;
        let at = index * VALUE_LENGTH + REGISTRATION_ID_OFFSET;
        let found = self.values.load_i64_acquire(at);
        if found != expected {
            return Err(CounterError::Registration { id, expected, found });
        }
        Ok(index)
    }

    /// A reader of any counter in use.
    ///
    /// # Errors
    /// [`CounterError::NotAllocated`].
    pub fn reader(&self, id: CounterId) -> Result<CounterReader, CounterError> {
        let index = self.allocated_index(id)?;
        Ok(CounterReader { record: self.value_record(index), id })
    }

    /// The writer of a counter that is in use for this registration.
    ///
    /// A toggle (a counter through which a tool requests an action) may have two writers: see
    /// [`Counter::replace`]. For any other counter, the caller must be the owner and must call this
    /// function only once. Two writers would overwrite each other's changes, and this function does
    /// not detect a second writer.
    ///
    /// # Errors
    /// Not in use, or in use for another registration.
    pub fn writer(&self, id: CounterId, registration_id: i64) -> Result<Counter, CounterError> {
        let index = self.registered_index(id, registration_id)?;
        Ok(Counter { record: self.value_record(index), id })
    }

    /// A writer of any counter in use, without a check of its registration id. The driver uses this
    /// function. Clients use it only for toggles, and for counters whose id they have just received
    /// from the driver.
    ///
    /// Unless the counter is a toggle (see [`Counter::replace`]), a client must own the counter and
    /// must call this function only once.
    ///
    /// # Errors
    /// [`CounterError::NotAllocated`].
    pub fn writer_unchecked(&self, id: CounterId) -> Result<Counter, CounterError> {
        let index = self.allocated_index(id)?;
        Ok(Counter { record: self.value_record(index), id })
    }

    /// Finds the counter with this type and registration id.
    #[must_use]
    pub fn find(&self, type_id: CounterTypeId, registration_id: i64) -> Option<CounterId> {
        self.ids().find(|&id| {
            self.type_id(id) == Some(type_id) && self.is_registered(id, registration_id)
        })
    }

    /// Ids in use, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = CounterId> + '_ {
        // Ids are first used in ascending order, so all records after an unused one are unused.
        (0..self.capacity)
            .map(|index| (index, self.state_at(index)))
            .take_while(|&(_, state)| state != state::UNUSED)
            .filter(|&(_, state)| state == state::ALLOCATED)
            .map(|(index, _)| CounterId(index as i32))
    }

    /// The records in use, by id.
    pub fn records(&self) -> impl Iterator<Item = CounterRecord> + '_ {
        self.ids().filter_map(|id| self.record(id))
    }

    /// A copy of a record in any state except unused. If the record is freed or reused at the same
    /// time, the copy may mix old and new fields.
    #[must_use]
    pub fn record(&self, id: CounterId) -> Option<CounterRecord> {
        let index = self.index(id)?;
        let state = self.state_at(index);
        if state == state::UNUSED {
            return None;
        }
        let at = index * METADATA_LENGTH;
        let mut key = [0; KEY_LENGTH_MAX];
        self.metadata.copy_out(at + KEY_OFFSET, &mut key);
        let values = index * VALUE_LENGTH;
        Some(CounterRecord {
            id,
            state,
            type_id: CounterTypeId(self.metadata.load_i32(at + TYPE_ID_OFFSET)),
            free_for_reuse_deadline_ms: self
                .metadata
                .load_i64_acquire(at + FREE_FOR_REUSE_DEADLINE_OFFSET),
            key,
            label: self.label_at(at),
            value: self.values.load_i64_acquire(values + VALUE_OFFSET),
            registration_id: self.values.load_i64_acquire(values + REGISTRATION_ID_OFFSET),
            owner_id: self.values.load_i64_acquire(values + OWNER_ID_OFFSET),
            reference_id: self.values.load_i64_acquire(values + REFERENCE_ID_OFFSET),
        })
    }

    /// The label of the metadata record at this offset.
    fn label_at(&self, at: usize) -> String {
        // Acquire: pairs with the release store of the length in `append_label` and `set_label`.
        let length = self.metadata.load_i32_acquire(at + LABEL_LENGTH_OFFSET);
        let mut text = [0; LABEL_LENGTH_MAX];
        let text = &mut text[..usize::try_from(length).unwrap_or(0).min(LABEL_LENGTH_MAX)];
        self.metadata.copy_out(at + LABEL_OFFSET, text);
        String::from_utf8_lossy(text).into_owned()
    }

    /// Appends a text to the label of a counter, in place. Cuts off what does not fit.
    ///
    /// Only the counter's owner calls this: a client adds its name to the label of its heartbeat
    /// counter.
    ///
    /// # Errors
    /// Not in use, or in use for another registration.
    pub fn append_label(
        &self,
        id: CounterId,
        registration_id: i64,
        text: &str,
    ) -> Result<(), CounterError> {
        let at = self.registered_index(id, registration_id)? * METADATA_LENGTH;
        let length = self.metadata.load_i32(at + LABEL_LENGTH_OFFSET);
        let length = usize::try_from(length).unwrap_or(0).min(LABEL_LENGTH_MAX);
        let text = &text.as_bytes()[..text.len().min(LABEL_LENGTH_MAX - length)];
        self.metadata.copy_in(at + LABEL_OFFSET + length, text);
        // Release: a reader that sees the new length also sees the new text.
        let length = (length + text.len()) as i32;
        self.metadata.store_i32_release(at + LABEL_LENGTH_OFFSET, length);
        Ok(())
    }

    /// Replaces the label of a counter in place. Readers may see old and new text mixed for a
    /// moment.
    ///
    /// # Errors
    /// Not in use, or too long.
    pub fn set_label(&self, id: CounterId, text: &str) -> Result<(), CounterError> {
        let at = self.allocated_index(id)? * METADATA_LENGTH;
        if text.len() > LABEL_LENGTH_MAX {
            return Err(CounterError::LabelTooLong { length: text.len() });
        }
        self.metadata.copy_in(at + LABEL_OFFSET, text.as_bytes());
        self.metadata.store_i32_release(at + LABEL_LENGTH_OFFSET, text.len() as i32);
        Ok(())
    }
}
