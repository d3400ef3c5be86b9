//! The log of distinct errors. Each error has one record, with the number of its occurrences and
//! the times of the first and the last one.
//!
//! Layout: [`wire::error_log`]. The writer first writes the text of a record, and then stores the
//! record's length with release ordering. A length of 0 ends the log.

use std::collections::BTreeMap;
use std::ops::Range;

use wire::error_log::{
    ALIGNMENT, FIRST_TIMESTAMP_OFFSET, LAST_TIMESTAMP_OFFSET, LENGTH_OFFSET,
    OBSERVATION_COUNT_OFFSET, TEXT_OFFSET,
};

use crate::buffer::AtomicBuffer;

/// The writer of an error log. Each log has only one writer.
#[derive(Debug)]
pub struct ErrorLog {
    buffer: AtomicBuffer,
    /// Offset of the record of each text.
    offsets: BTreeMap<Box<str>, usize>,
    /// Offset of the next new record.
    next: usize,
}

impl ErrorLog {
    /// Creates the writer of this log. It appends after the existing records.
    #[must_use]
    pub fn new(buffer: AtomicBuffer) -> Self {
        let mut offsets = BTreeMap::new();
        let mut next = 0;
        for (offset, length, record) in scan(&buffer) {
            offsets.insert(record.text.into_boxed_str(), offset);
            next = offset + length.next_multiple_of(ALIGNMENT);
        }
        Self { buffer, offsets, next }
    }

    /// Records an error. Returns false if the error is new and there is no room for it.
    ///
    /// Errors with the same text share one record, so the text should not contain values that vary,
    /// such as times or positions.
    pub fn record(&mut self, now_ms: i64, text: &str) -> bool {
        let Some(offset) = self.offsets.get(text).copied().or_else(|| self.append(now_ms, text))
        else {
            return false;
        };
        self.buffer.fetch_add_i32(offset + OBSERVATION_COUNT_OFFSET, 1);
        // Release: pairs with the acquire load by readers, which then also see the new count.
        self.buffer.store_i64_release(offset + LAST_TIMESTAMP_OFFSET, now_ms);
        true
    }

    /// The byte range that the record of this error occupies in the log; `None` if the error was
    /// never recorded.
    #[must_use]
    pub fn find(&self, text: &str) -> Option<Range<usize>> {
        self.offsets.get(text).map(|&offset| offset..offset + TEXT_OFFSET + text.len())
    }

    /// Length of the used part of the log in bytes.
    #[must_use]
    pub fn end(&self) -> usize {
        self.next.min(self.buffer.length())
    }

    /// Appends a record with a count of 0. Returns its offset, or `None` if there is no room.
    fn append(&mut self, now_ms: i64, text: &str) -> Option<usize> {
        let length = TEXT_OFFSET + text.len();
        let offset = self.next;
        let room = self.buffer.length() - offset.min(self.buffer.length());
        if length > room || i32::try_from(length).is_err() {
            return None;
        }
        self.buffer.copy_in(offset + TEXT_OFFSET, text.as_bytes());
        self.buffer.store_i64(offset + FIRST_TIMESTAMP_OFFSET, now_ms);
        // Release: pairs with the acquire load of the length by readers.
        self.buffer.store_i32_release(offset + LENGTH_OFFSET, length as i32);
        self.next = offset + length.next_multiple_of(ALIGNMENT);
        self.offsets.insert(text.into(), offset);
        Some(offset)
    }
}

/// A copy of the record of one error. `count` and `last_seen_ms` may be 0 for a moment after the
/// error occurred for the first time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorRecord {
    /// How often the error occurred.
    pub count: i32,
    /// When it first occurred (epoch milliseconds).
    pub first_seen_ms: i64,
    /// When it last occurred (epoch milliseconds).
    pub last_seen_ms: i64,
    /// The message; bytes that are not UTF-8 are replaced.
    pub text: String,
}

/// The errors in a log, in the order in which they were first seen.
pub fn read_errors(buffer: &AtomicBuffer) -> impl Iterator<Item = ErrorRecord> + '_ {
    scan(buffer).map(|(_, _, record)| record)
}

/// Each record with its offset and length; stops at the first impossible length.
fn scan(buffer: &AtomicBuffer) -> impl Iterator<Item = (usize, usize, ErrorRecord)> + '_ {
    let mut offset = 0;
    std::iter::from_fn(move || {
        if offset + TEXT_OFFSET > buffer.length() {
            return None;
        }
        // Acquire: pairs with the release store of the length by the writer.
        let length = usize::try_from(buffer.load_i32_acquire(offset + LENGTH_OFFSET)).ok()?;
        if length < TEXT_OFFSET || buffer.length() - offset < length {
            return None;
        }
        let mut text = vec![0; length - TEXT_OFFSET];
        buffer.copy_out(offset + TEXT_OFFSET, &mut text);
        let record = ErrorRecord {
            last_seen_ms: buffer.load_i64_acquire(offset + LAST_TIMESTAMP_OFFSET),
            count: buffer.load_i32(offset + OBSERVATION_COUNT_OFFSET),
            first_seen_ms: buffer.load_i64(offset + FIRST_TIMESTAMP_OFFSET),
            text: String::from_utf8_lossy(&text).into_owned(),
        };
        let item = (offset, length, record);
        offset += length.next_multiple_of(ALIGNMENT);
        Some(item)
    })
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use crate::region::Region;

    fn record(count: i32, first_seen_ms: i64, last_seen_ms: i64, text: &str) -> ErrorRecord {
        ErrorRecord { count, first_seen_ms, last_seen_ms, text: text.to_owned() }
    }

    #[test]
    fn repeated_errors_share_one_record_with_count_and_times() {
        let buffer = AtomicBuffer::new(Region::heap(4096));
        let mut log = ErrorLog::new(buffer.clone());
        assert!(log.record(10, "first") && log.record(20, "second") && log.record(30, "first"));
        let errors: Vec<_> = read_errors(&buffer).collect();
        assert_eq!(errors, [record(2, 10, 30, "first"), record(1, 20, 20, "second")]);
        // The first record has a length of 29 (24 bytes of header, 5 of text) and a count of 2.
        // The second record begins at 32, the next multiple of 8.
        assert_eq!((buffer.load_i32(0), buffer.load_i32(4)), (29, 2));
        assert_eq!(buffer.load_i32(32), 30);
    }

    #[test]
    fn a_new_writer_continues_an_existing_log() {
        let buffer = AtomicBuffer::new(Region::heap(4096));
        ErrorLog::new(buffer.clone()).record(1, "old");
        let mut log = ErrorLog::new(buffer.clone());
        log.record(2, "old");
        log.record(3, "new");
        let errors: Vec<_> = read_errors(&buffer).collect();
        assert_eq!(errors, [record(2, 1, 2, "old"), record(1, 3, 3, "new")]);
    }

    #[test]
    fn a_full_log_counts_known_errors_and_refuses_new_ones() {
        // Room for two records, each with 24 bytes before its text and 8 bytes of text.
        let buffer = AtomicBuffer::new(Region::heap(64));
        let mut log = ErrorLog::new(buffer.clone());
        assert!(log.record(1, "12345678"));
        assert!(log.record(1, "abcdefgh"));
        assert!(!log.record(1, "x"));
        assert!(log.record(1, "abcdefgh"));
        assert_eq!(read_errors(&buffer).count(), 2);
    }

    #[test]
    fn an_invalid_length_ends_the_log() {
        // A record has at least 24 bytes, and this log has 64.
        for length in [-1, 1, 23, 65, i32::MAX] {
            let buffer = AtomicBuffer::new(Region::heap(64));
            buffer.store_i32(0, length);
            assert_eq!(read_errors(&buffer).count(), 0);
        }
    }
}
