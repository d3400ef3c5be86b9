//! Counters: each has one writer, any number of readers, and a record with a label for tools.
//!
//! Layout: [`mod@wire::counters`]. The driver allocates and frees counters ([`CountersManager`]).
//! The owner of a counter writes its value ([`Counter`]); any other thread or process reads it
//! ([`CounterReader`], [`CountersReader`]).
//!
//! By default, an id is reused one second after its counter was freed. Code that keeps a counter id
//! has to check the counter's registration id at each use, because the counter id may belong to
//! another counter by then.

use thiserror::Error;
use wire::counters::{CounterId, KEY_LENGTH_MAX, LABEL_LENGTH_MAX};

mod counter;
mod manager;
mod reader;

pub use counter::{Counter, CounterReader};
pub use manager::CountersManager;
pub use reader::{CounterRecord, CountersReader};

/// Why a counter cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CounterError {
    /// Each record is in use, or was freed too recently to be reused.
    #[error("all {capacity} counters are in use, or were freed too recently to be reused")]
    Full {
        /// Number of records.
        capacity: usize,
    },
    /// The key does not fit into a record.
    #[error("key of {length} bytes is longer than {KEY_LENGTH_MAX}")]
    KeyTooLong {
        /// Length in bytes.
        length: usize,
    },
    /// The label does not fit into a record.
    #[error("label of {length} bytes is longer than {LABEL_LENGTH_MAX}")]
    LabelTooLong {
        /// Length in bytes.
        length: usize,
    },
    /// The id is out of range, or its record is not in use.
    #[error("counter {} is not allocated", .0.0)]
    NotAllocated(CounterId),
    /// The record is in use for another registration.
    #[error("counter {} has registration id {found} instead of {expected}", id.0)]
    Registration {
        /// The counter.
        id: CounterId,
        /// The registration id that the caller expected.
        expected: i64,
        /// The registration id in the record.
        found: i64,
    },
}

#[cfg(all(test, not(loom)))]
mod tests {
    use wire::counters::{
        CounterTypeId, LABEL_LENGTH_OFFSET, METADATA_LENGTH, VALUE_LENGTH, state,
    };

    use super::*;
    use crate::buffer::AtomicBuffer;
    use crate::region::Region;

    const TYPE: CounterTypeId = CounterTypeId(1001);

    fn manager(capacity: usize) -> CountersManager {
        let metadata = AtomicBuffer::new(Region::heap(capacity * METADATA_LENGTH));
        let values = AtomicBuffer::new(Region::heap(capacity * VALUE_LENGTH));
        CountersManager::new(metadata, values, 1_000)
    }

    #[test]
    fn readers_see_the_value_and_record_of_a_counter() {
        let mut counters = manager(4);
        let mut counter = counters.allocate(TYPE, b"key", "label", 0).unwrap();
        counter.identify(7, 8, 9);
        // Both functions return the previous value.
        assert_eq!((counter.increment(), counter.add(4)), (0, 1));
        let record = counters.reader().record(counter.id()).unwrap();
        assert_eq!((record.value, record.state, record.type_id), (5, state::ALLOCATED, TYPE));
        assert_eq!((record.registration_id, record.owner_id, record.reference_id), (7, 8, 9));
        assert_eq!((&record.key[..4], record.label.as_str()), (&b"key\0"[..], "label"));
        assert_eq!(record.free_for_reuse_deadline_ms, i64::MAX);
        assert_eq!(counter.reader().get(), 5);
    }

    #[test]
    fn a_freed_id_is_used_again_after_the_delay_and_not_before() {
        let mut counters = manager(3);
        let first = counters.allocate(TYPE, b"old", "first", 0).unwrap().id();
        let second = counters.allocate(TYPE, b"", "second", 0).unwrap().id();
        // Freed at 10 ms, so the id can be reused from 1,010 ms on.
        assert!(counters.free(first, 10));
        assert!(!counters.free(first, 10));
        let third = counters.allocate(TYPE, b"", "third", 1009).unwrap().id();
        assert_eq!((first, second, third), (CounterId(0), CounterId(1), CounterId(2)));
        let full = counters.allocate(TYPE, b"", "", 1009).unwrap_err();
        assert_eq!(full, CounterError::Full { capacity: 3 });
        let reused = counters.allocate(TYPE, b"k", "again", 1010).unwrap();
        assert_eq!(reused.id(), first);
        let record = counters.reader().record(first).unwrap();
        assert_eq!((&record.key[..3], record.label.as_str()), (&b"k\0\0"[..], "again"));
    }

    #[test]
    fn reused_records_begin_with_zeros() {
        let mut counters = manager(1);
        let mut counter = counters.allocate(TYPE, b"", "", 0).unwrap();
        counter.identify(1, 2, 3);
        counter.set_release(4);
        counters.free(counter.id(), 0);
        let reused = counters.allocate(TYPE, b"", "", 1000).unwrap();
        let record = counters.reader().record(reused.id()).unwrap();
        let ids = (record.registration_id, record.owner_id, record.reference_id);
        assert_eq!((record.value, ids), (0, (0, 0, 0)));
    }

    #[test]
    fn a_writer_is_created_only_for_the_matching_registration() {
        let mut counters = manager(2);
        let mut counter = counters.allocate(TYPE, b"", "", 0).unwrap();
        counter.identify(77, 1, 0);
        let (id, reader) = (counter.id(), counters.reader().clone());
        assert!(reader.writer(id, 77).is_ok());
        let mismatch = CounterError::Registration { id, expected: 78, found: 77 };
        assert_eq!(reader.writer(id, 78).unwrap_err(), mismatch);
        for bad in [CounterId(1), CounterId(2), CounterId(-1), CounterId(i32::MIN)] {
            assert_eq!(reader.writer(bad, 77).unwrap_err(), CounterError::NotAllocated(bad));
        }
        counters.free(id, 0);
        assert_eq!(reader.writer(id, 77).unwrap_err(), CounterError::NotAllocated(id));
    }

    #[test]
    fn listing_skips_freed_records_and_ends_at_the_first_unused_one() {
        let mut counters = manager(8);
        let ids: Vec<_> = (0..4)
            .map(|at| {
                let mut counter = counters.allocate(TYPE, b"", "", 0).unwrap();
                counter.identify(100 + at, -1, 0);
                counter.id()
            })
            .collect();
        counters.free(ids[1], 0);
        let listed: Vec<_> = counters.reader().records().map(|record| record.id).collect();
        assert_eq!(listed, [ids[0], ids[2], ids[3]]);
        assert_eq!(counters.reader().find(TYPE, 103), Some(ids[3]));
        assert_eq!(counters.reader().find(TYPE, 101), None);
    }

    #[test]
    fn labels_change_in_place_and_are_truncated_to_the_maximum_length() {
        let mut counters = manager(1);
        let mut counter = counters.allocate(TYPE, b"", "client-heartbeat: id=5", 0).unwrap();
        counter.identify(5, 5, 0);
        let (id, reader) = (counter.id(), counters.reader());
        reader.append_label(id, 5, " name=x").unwrap();
        assert_eq!(reader.record(id).unwrap().label, "client-heartbeat: id=5 name=x");
        reader.append_label(id, 5, &"y".repeat(500)).unwrap();
        assert_eq!(reader.record(id).unwrap().label.len(), LABEL_LENGTH_MAX);
        reader.set_label(id, "short").unwrap();
        assert_eq!(reader.record(id).unwrap().label, "short");
        assert!(reader.append_label(id, 6, "").is_err());
    }

    #[test]
    fn keys_and_labels_that_do_not_fit_are_refused() {
        let mut counters = manager(1);
        let key = counters.allocate(TYPE, &[0; 113], "", 0).unwrap_err();
        assert_eq!(key, CounterError::KeyTooLong { length: 113 });
        let label = counters.allocate(TYPE, b"", &"x".repeat(381), 0).unwrap_err();
        assert_eq!(label, CounterError::LabelTooLong { length: 381 });
        assert!(counters.allocate(TYPE, &[1; 112], &"x".repeat(380), 0).is_ok());
    }

    #[test]
    fn invalid_label_lengths_are_not_trusted() {
        let mut counters = manager(1);
        let id = counters.allocate(TYPE, b"", "label", 0).unwrap().id();
        for length in [-1, i32::MIN, i32::MAX, 381] {
            counters.reader().metadata.store_i32(LABEL_LENGTH_OFFSET, length);
            assert!(counters.reader().record(id).unwrap().label.len() <= LABEL_LENGTH_MAX);
        }
    }
}
