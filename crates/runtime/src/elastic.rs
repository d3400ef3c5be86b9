//! Reserves and releases the pages of an elastic log: see [`memory::log::elastic`].
//!
//! Both happen on the caller's thread. Elastic logs exist only in memory, where reserving pages
//! takes less time than the page faults that it replaces.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use memory::counters::CounterReader;
use memory::log::elastic::Elastic;

use crate::files::{Files, Mapping};

/// A log may always have pages for this many bytes. That covers the default receiver window. For
/// more, [`Elastic::keep_free`] bytes have to stay free, so that streams with much data in flight
/// cannot starve the others.
pub const SHARE: i64 = 256 << 10;
/// Pages are reserved this many bytes ahead of the stream, to save system calls.
const AHEAD_MAX: i64 = 32 << 10;

/// The parts of a log file that hold `length` bytes of the stream from `position` on. The second
/// part is empty unless the stream wraps around the end of the file.
#[must_use]
pub fn file_ranges(position: i64, length: i64, term_length: i32) -> [Range<u64>; 2] {
    let file_length = 3 * i64::from(term_length);
    let offset = position.rem_euclid(file_length);
    let end = offset + length.min(file_length);
    let range = |from: i64, to: i64| from.unsigned_abs()..to.max(from).unsigned_abs();
    [range(offset, end.min(file_length)), range(0, end - file_length)]
}

/// The pages of an elastic log.
#[derive(Clone)]
pub struct ElasticPages {
    /// The state that all users of the log share.
    pub state: Elastic,
    /// The counter that [`Elastic::bell`] names.
    pub bell: CounterReader,
    term_length: i32,
    files: Arc<dyn Files>,
    path: PathBuf,
    mapping: Mapping,
}

impl ElasticPages {
    /// `path` and `mapping` are those of the log's file.
    #[must_use]
    pub fn new(
        (state, term_length): (Elastic, i32),
        bell: CounterReader,
        files: Arc<dyn Files>,
        (path, mapping): (PathBuf, Mapping),
    ) -> Self {
        Self { state, bell, term_length, files, path, mapping }
    }

    /// Returns whether the caller may store at these positions. If not, it tries again later.
    #[inline]
    #[must_use]
    pub fn make_room(&self, needed: Range<i64>) -> bool {
        needed.end <= self.state.reserved() || self.extend(needed)
    }

    /// See [`Elastic::begin_append`].
    #[inline]
    #[must_use]
    pub fn begin_append(&self, length: i64) -> i64 {
        self.state.begin_append(length, || self.state.ring(&self.bell))
    }

    #[cold]
    fn extend(&self, needed: Range<i64>) -> bool {
        let in_flight = needed.end.saturating_sub(self.state.released());
        // A stream that has carried little gets no pages in advance: it is probably idle.
        let ahead =
            in_flight.min(needed.end / 2).min(AHEAD_MAX).min(i64::from(self.term_length / 8));
        self.state.extend(needed, ahead.max(0), |range| {
            if in_flight > SHARE {
                let wanted = self.state.keep_free().saturating_add(range.end - range.start);
                let usable = self.files.usable_space(&self.path);
                return usable.is_ok_and(|it| it >= wanted.unsigned_abs()) && self.reserve(range);
            }
            let is_reserved = self.reserve(range);
            if !is_reserved {
                self.state.report_starvation();
            }
            is_reserved
        })
    }

    fn reserve(&self, positions: Range<i64>) -> bool {
        self.parts(positions).all(|part| match self.mapping.reserve(part.clone()) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                self.files.reserve_range(&self.path, part).is_ok()
            }
            reserved => reserved.is_ok(),
        })
    }

    /// Gives the pages of these positions back, so that they read as zeros. Returns false if the
    /// host cannot do that.
    #[must_use]
    pub fn release(&self, positions: Range<i64>) -> bool {
        self.parts(positions).all(|part| self.mapping.release(part).is_ok())
    }

    fn parts(&self, positions: Range<i64>) -> impl Iterator<Item = Range<u64>> {
        let length = positions.end - positions.start;
        let parts = file_ranges(positions.start, length, self.term_length);
        parts.into_iter().filter(|part| !part.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_a_stream_may_wrap_around_the_file() {
        assert_eq!(file_ranges(65_536, 8_192, 65_536), [65_536..73_728, 0..0]);
        assert_eq!(file_ranges(3 * 65_536 - 4_096, 8_192, 65_536), [192_512..196_608, 0..4_096]);
    }
}
