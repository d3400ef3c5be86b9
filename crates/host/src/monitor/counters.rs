//! [`Counters`]: a copy of the counters of a driver. docs/reference/counters.md describes types and
//! keys.

use memory::counters::{CounterRecord, CountersReader};
use wire::counters::{CounterTypeId, StreamKey, SystemCounter};

use crate::inspect::directory::DriverDirectory;

/// The counters that were in use at one moment.
#[derive(Default)]
pub(super) struct Counters(pub(super) Vec<CounterRecord>);

impl Counters {
    pub(super) fn read(
        driver: &DriverDirectory,
        is_wanted: impl Fn(CounterTypeId) -> bool,
    ) -> Self {
        Self::copy(driver.counters(), is_wanted)
    }

    pub(super) fn copy(all: &CountersReader, is_wanted: impl Fn(CounterTypeId) -> bool) -> Self {
        let ids = all.ids().filter(|&id| all.type_id(id).is_some_and(&is_wanted));
        Self(ids.filter_map(|id| all.record(id)).collect())
    }

    pub(super) fn of_type(&self, type_id: CounterTypeId) -> impl Iterator<Item = &CounterRecord> {
        self.0.iter().filter(move |record| record.type_id == type_id)
    }

    /// The newest counter of this type whose key begins with `key`. There may be an older one,
    /// because the counters of a killed process stay until its client has timed out.
    pub(super) fn newest(&self, type_id: CounterTypeId, key: &[u8]) -> Option<&CounterRecord> {
        let records = self.of_type(type_id).filter(|record| record.key.starts_with(key));
        records.max_by_key(|record| record.registration_id)
    }

    /// The value of [`Counters::newest`].
    pub(super) fn value(&self, type_id: CounterTypeId, key: &[u8]) -> Option<i64> {
        self.newest(type_id, key).map(|record| record.value)
    }

    /// `None` if the driver is too old to have this counter.
    pub(super) fn system(&self, counter: SystemCounter) -> Option<i64> {
        let mut records = self.of_type(CounterTypeId::SYSTEM);
        records.find(|record| record.id.0 == counter as i32).map(|record| record.value)
    }

    /// The counters of this type, each with its decoded key. The keys of this type must have the
    /// layout of a `StreamKey`.
    pub(super) fn of_streams(
        &self,
        type_id: CounterTypeId,
    ) -> impl Iterator<Item = (StreamKey<'static>, &CounterRecord)> {
        self.of_type(type_id).filter_map(|record| {
            // The ids are the first 16 bytes. The next 4 bytes, the length of the channel, stay 0,
            // so that no channel is decoded. Decoding it could fail, because the channel in the key
            // may be cut off in the middle of a UTF-8 character.
            let mut ids = [0; 20];
            ids[..16].copy_from_slice(&record.key[..16]);
            let StreamKey { registration_id, session_id, stream_id, .. } = StreamKey::decode(&ids)?;
            Some((StreamKey { registration_id, session_id, stream_id, channel: "" }, record))
        })
    }
}

/// The `i32` at this offset in the key of a counter.
pub(super) fn key_i32(record: &CounterRecord, offset: usize) -> i32 {
    i32::from_le_bytes(std::array::from_fn(|index| record.key[offset + index]))
}

/// The `i64` at this offset in the key of a counter.
pub(super) fn key_i64(record: &CounterRecord, offset: usize) -> i64 {
    i64::from_le_bytes(std::array::from_fn(|index| record.key[offset + index]))
}

/// A counter for tests.
#[cfg(test)]
pub(super) fn test_record(type_id: i32, key: &[u8], label: &str, value: i64) -> CounterRecord {
    CounterRecord {
        id: wire::counters::CounterId(0),
        state: wire::counters::state::ALLOCATED,
        type_id: CounterTypeId(type_id),
        free_for_reuse_deadline_ms: i64::MAX,
        key: std::array::from_fn(|index| key.get(index).copied().unwrap_or(0)),
        label: label.to_string(),
        value,
        registration_id: 0,
        owner_id: 0,
        reference_id: 0,
    }
}
