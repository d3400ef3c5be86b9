//! The shared state of an elastic log, which has memory only for the data in flight.
//!
//! ```text
//!        released            position     reserved                  ceiling
//!   ........|====================|-----------|..........................|
//!   no pages   data in flight       zeros       writers may reserve this
//! ```
//! Writers reserve pages before they store to them. The driver releases the pages that all readers
//! have passed, and only then raises the ceiling, so that no writer reaches them in its next round
//! through the file while they are being released.
//!
//! A reader may also stop polling a silent log. The next writer then wakes it.

use std::ops::Range;

use wire::counters::CounterId;
use wire::log::elastic as layout;

use super::LogBuffer;
use crate::buffer::AtomicBuffer;
use crate::counters::CounterReader;

/// Reserved and released positions are multiples of this length.
pub const PAGE_LENGTH: i64 = 4_096;
/// The bits of the reserved position that count how often the ceiling was lowered.
const GENERATION_MASK: i64 = PAGE_LENGTH - 1;
/// The bit beside the length of the running appends that says that a reader sleeps.
const ASLEEP: i64 = 1 << 62;

/// The start of the page that contains a position.
#[must_use]
pub const fn page_start(position: i64) -> i64 {
    position & !(PAGE_LENGTH - 1)
}

/// The shared state of an elastic log. Clones share it.
#[derive(Clone, Debug)]
pub struct Elastic {
    metadata: AtomicBuffer,
    /// Length of the three terms in bytes.
    capacity: i64,
    /// What a ring of this log adds to the bell.
    ring: i64,
}

/// The sleep of one reader.
#[derive(Debug)]
pub struct Sleep {
    metadata: AtomicBuffer,
    wakes: i32,
    ring: i64,
}

impl Sleep {
    /// Whether a writer has come since [`Elastic::fall_asleep`].
    #[inline]
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.metadata.load_i32_acquire(layout::WAKE_COUNT_OFFSET) != self.wakes
    }
}

/// Listens to a bell: a counter to which each ring adds 1, and a tag of the log in the upper half.
/// So a reader with many logs need not look at each.
pub struct Listener {
    bell: CounterReader,
    heard: Option<i64>,
}

/// One ring of a bell or several.
#[derive(Debug)]
pub struct Rings {
    /// What the rings have added to the bell; `None` if any log may have rung.
    sum: Option<i64>,
    /// What the sleeps that were found to be over have added.
    found: i64,
}

impl Rings {
    /// Whether the sleep is over. Reads no shared memory if a single other log has rung, or once
    /// all rings are accounted for. Idle clients ring in turn, so ask for the oldest sleep first.
    #[inline]
    pub fn wake(&mut self, sleep: &Sleep) -> bool {
        let is_another = |sum: i64| sum as i32 == 1 && sum != sleep.ring;
        if self.sum.is_some_and(|sum| sum == self.found || is_another(sum)) || !sleep.is_over() {
            return false;
        }
        self.found = self.found.wrapping_add(sleep.ring);
        true
    }
}

impl Listener {
    /// The first call of [`Listener::listen`] reports that any log may have rung.
    #[must_use]
    pub const fn new(bell: CounterReader) -> Self {
        Self { bell, heard: None }
    }

    /// The rings since the last call; `None` if there were none.
    #[inline]
    pub fn listen(&mut self) -> Option<Rings> {
        let value = self.bell.get();
        let before = self.heard.replace(value);
        (before != Some(value))
            .then(|| Rings { sum: before.map(|it| value.wrapping_sub(it)), found: 0 })
    }
}

/// Session ids are consecutive, so they are mixed: otherwise two sets of logs would often have the
/// same sum.
const fn ring_amount(session_id: i32) -> i64 {
    let mixed = (session_id as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) & !0xFFFF_FFFF | 1).cast_signed()
}

impl LogBuffer {
    /// Makes a new log elastic, before anyone else has opened it. The stream begins at `start`, and
    /// has no pages yet. Called by the driver only.
    #[must_use]
    pub fn make_elastic(&self, start: i64, keep_free: i64, bell: CounterId) -> Elastic {
        let elastic = self.elastic_state();
        self.metadata.store_i64(layout::RESERVED_OFFSET, page_start(start));
        self.metadata.store_i64(layout::KEEP_FREE_OFFSET, keep_free);
        self.metadata.store_i32(layout::BELL_OFFSET, bell.0);
        elastic.set_released(page_start(start));
        self.metadata.store_i32_release(layout::IS_ELASTIC_OFFSET, 1);
        elastic
    }

    /// `None` unless the driver has made the log elastic.
    #[must_use]
    pub fn elastic(&self) -> Option<Elastic> {
        let is_elastic = self.metadata.load_i32_acquire(layout::IS_ELASTIC_OFFSET) == 1;
        is_elastic.then(|| self.elastic_state())
    }

    fn elastic_state(&self) -> Elastic {
        Elastic {
            metadata: self.metadata.clone(),
            capacity: 3 * i64::from(self.term_length()),
            ring: ring_amount(self.description().session_id.0),
        }
    }
}

impl Elastic {
    /// Writers may store below this position.
    #[inline]
    #[must_use]
    pub fn reserved(&self) -> i64 {
        // Acquire: pairs with the exchange in `extend`, and so with `set_released`.
        page_start(self.metadata.load_i64_acquire(layout::RESERVED_OFFSET))
    }

    /// Nobody needs the log below this position.
    #[must_use]
    pub fn released(&self) -> i64 {
        self.metadata.load_i64_acquire(layout::RELEASED_OFFSET)
    }

    /// How many bytes a writer with much data in flight has to leave free in the file system.
    #[must_use]
    pub fn keep_free(&self) -> i64 {
        self.metadata.load_i64(layout::KEEP_FREE_OFFSET)
    }

    /// The counter with which a writer wakes a reader.
    #[must_use]
    pub fn bell(&self) -> CounterId {
        CounterId(self.metadata.load_i32(layout::BELL_OFFSET))
    }

    /// Rings the [bell](Elastic::bell) for this log.
    pub fn ring(&self, bell: &CounterReader) {
        bell.add_shared(self.ring);
    }

    /// Makes sure that the positions in `needed` have pages. If they do not, calls `reserve` with
    /// the missing ones and up to `ahead` more bytes. Returns false if that fails, or if `needed`
    /// ends above the ceiling.
    pub fn extend(
        &self,
        needed: Range<i64>,
        ahead: i64,
        mut reserve: impl FnMut(Range<i64>) -> bool,
    ) -> bool {
        loop {
            let word = self.metadata.load_i64_acquire(layout::RESERVED_OFFSET);
            if needed.end <= page_start(word) {
                return true;
            }
            // Acquire: pairs with `set_released`. Loaded after `word`, so that the exchange below
            // fails if `trim` lowers the ceiling later.
            let ceiling = self.metadata.load_i64_acquire(layout::CEILING_OFFSET);
            let end = page_start(needed.end.saturating_add(ahead + PAGE_LENGTH - 1).min(ceiling));
            // The stream is beyond the reserved position if the driver has reserved for it.
            if end < needed.end || !reserve(page_start(word.max(needed.start))..end) {
                return false;
            }
            let extended = end | word & GENERATION_MASK;
            if self.metadata.compare_exchange_i64(layout::RESERVED_OFFSET, word, extended) {
                return true;
            }
        }
    }

    /// Lets writers reuse the file below `position`. Called by the driver only, after it has
    /// released or zeroed that part.
    pub fn set_released(&self, position: i64) {
        self.metadata.store_i64_release(layout::RELEASED_OFFSET, position);
        self.metadata.store_i64_release(layout::CEILING_OFFSET, position + self.capacity);
    }

    /// Calls `release` with the positions in `ahead` that no writer has reserved, and keeps the
    /// writers from reserving them meanwhile. Returns whether those were all of `ahead`. Called by
    /// the driver only, for pages that are left from the last round through the file.
    pub fn trim(&self, ahead: Range<i64>, release: impl FnOnce(Range<i64>)) -> bool {
        let ceiling = self.metadata.load_i64(layout::CEILING_OFFSET);
        self.metadata.store_i64_release(layout::CEILING_OFFSET, ahead.start.min(ceiling));
        let word = self.update(layout::RESERVED_OFFSET, |word| {
            page_start(word) | word.wrapping_add(1) & GENERATION_MASK
        });
        let start = ahead.start.max(page_start(word));
        if start < ahead.end {
            release(start..ahead.end);
        }
        self.metadata.store_i64_release(layout::CEILING_OFFSET, ceiling);
        start == ahead.start
    }

    /// Announces an append of at most `length` bytes. Returns the length of all running appends,
    /// for which the caller needs pages, because any of them may claim its space first. Calls
    /// `wake` if a reader sleeps.
    #[inline]
    pub fn begin_append(&self, length: i64, wake: impl FnOnce()) -> i64 {
        let before = self.metadata.fetch_add_i64(layout::APPENDING_OFFSET, length);
        if before & ASLEEP != 0 {
            self.update(layout::APPENDING_OFFSET, |word| word & !ASLEEP);
            self.metadata.fetch_add_i32(layout::WAKE_COUNT_OFFSET, 1);
            wake();
        }
        (before & !ASLEEP).saturating_add(length)
    }

    /// Called once the append has claimed its space, or has failed.
    #[inline]
    pub fn end_append(&self, length: i64) {
        self.metadata.fetch_add_i64(layout::APPENDING_OFFSET, -length);
    }

    /// Asks the next writer for a wake-up. Returns `None` if an append is running. Otherwise the
    /// reader sees all earlier appends, and may sleep unless it finds one of them.
    #[must_use]
    pub fn fall_asleep(&self) -> Option<Sleep> {
        let wakes = self.metadata.load_i32_acquire(layout::WAKE_COUNT_OFFSET);
        let sleep = Sleep { metadata: self.metadata.clone(), wakes, ring: self.ring };
        let appending = self.update(layout::APPENDING_OFFSET, |word| word | ASLEEP) & !ASLEEP;
        (appending == 0).then_some(sleep)
    }

    /// Tells the driver that the file system had no pages even for little data.
    pub fn report_starvation(&self) {
        self.metadata.store_i32_release(layout::IS_STARVED_OFFSET, 1);
    }

    /// Whether a writer has called [`Elastic::report_starvation`] since the last call.
    #[must_use]
    pub fn take_starvation(&self) -> bool {
        self.metadata.compare_exchange_i32(layout::IS_STARVED_OFFSET, 1, 0)
    }

    /// Changes a word atomically, and returns its earlier value.
    fn update(&self, offset: usize, change: impl Fn(i64) -> i64) -> i64 {
        loop {
            let word = self.metadata.load_i64(offset);
            if self.metadata.compare_exchange_i64(offset, word, change(word)) {
                return word;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::log::{LogDescription, file_length};
    use wire::position::TermId;

    use super::*;
    use crate::region::Region;

    const TERM: i64 = 65_536;

    fn elastic() -> Elastic {
        let description = LogDescription {
            mtu_length: 1408,
            term_length: 65_536,
            page_size: 4096,
            ..LogDescription::default()
        };
        let region = Region::heap(usize::try_from(file_length(65_536, 4096)).unwrap());
        let log = LogBuffer::create(region, &description, TermId(0), 0).unwrap();
        assert!(log.elastic().is_none());
        let _ = log.make_elastic(96, 0, CounterId(7));
        log.elastic().unwrap()
    }

    fn extend(elastic: &Elastic, needed: Range<i64>) -> Option<Vec<Range<i64>>> {
        let mut ranges = Vec::new();
        let is_extended = elastic.extend(needed, PAGE_LENGTH, |range| {
            ranges.push(range);
            true
        });
        is_extended.then_some(ranges)
    }

    #[test]
    fn each_page_is_reserved_once_and_only_below_the_ceiling() {
        let elastic = elastic();
        assert_eq!(extend(&elastic, 96..200).unwrap().first(), Some(&(0..8_192)));
        assert_eq!(extend(&elastic, 200..8_192), Some(vec![]));
        assert_eq!(extend(&elastic, 8_192..3 * TERM + 1), None);
        assert_eq!(extend(&elastic, 8_192..3 * TERM).unwrap().first(), Some(&(8_192..3 * TERM)));
        elastic.set_released(TERM);
        assert!(!elastic.extend(3 * TERM..3 * TERM + 1, 0, |_| false));
        assert_eq!(elastic.reserved(), 3 * TERM);
        assert!(extend(&elastic, 3 * TERM..4 * TERM).is_some());
    }

    #[test]
    fn a_trim_leaves_reserved_pages_and_excludes_writers() {
        let elastic = elastic();
        extend(&elastic, 96..200).unwrap();
        let is_whole = elastic.trim(0..TERM, |range| {
            assert_eq!(range, 8_192..TERM);
            assert_eq!(extend(&elastic, 200..8_193), None);
        });
        assert!(!is_whole && extend(&elastic, 200..8_193).is_some());
    }

    #[test]
    fn pages_that_a_trim_releases_during_their_reservation_are_reserved_again() {
        let (elastic, mut calls) = (elastic(), 0);
        assert!(elastic.extend(96..200, 0, |_| {
            calls += 1;
            calls > 1 || elastic.trim(0..TERM, drop)
        }));
        assert_eq!(calls, 2);
    }

    #[test]
    fn no_ring_is_missed_because_another_writer_has_not_rung_yet() {
        let sleeps = [1, 2, 3, 4].map(|session_id| {
            let elastic = Elastic { ring: ring_amount(session_id), ..elastic() };
            let sleep = elastic.fall_asleep().unwrap();
            elastic.begin_append(64, || {});
            sleep
        });
        let woken = |rung: &[i32]| {
            let sum = rung.iter().fold(0_i64, |sum, &id| sum.wrapping_add(ring_amount(id)));
            let mut rings = Rings { sum: Some(sum), found: 0 };
            sleeps.each_ref().map(|sleep| rings.wake(sleep))
        };
        assert_eq!(woken(&[3]), [false, false, true, false]);
        assert_eq!(woken(&[1, 2]), [true, true, false, false]);
        assert_eq!(woken(&[2, 4]), [true; 4]);
    }

    #[test]
    fn a_reader_sleeps_only_without_appends_and_is_woken_once() {
        let (elastic, mut wakes) = (elastic(), 0);
        assert_eq!(elastic.begin_append(64, || wakes += 1), 64);
        assert!(elastic.fall_asleep().is_none());
        elastic.end_append(64);
        let sleep = elastic.fall_asleep().unwrap();
        assert!(!sleep.is_over());
        assert_eq!(elastic.begin_append(64, || wakes += 1), 64);
        assert_eq!(elastic.begin_append(32, || wakes += 1), 96);
        assert_eq!((wakes, sleep.is_over()), (1, true));
    }
}
