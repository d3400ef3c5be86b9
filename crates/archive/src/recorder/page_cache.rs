//! Limits how much of each recording stays in the page cache.
//!
//! Without this limit, the kernel caches everything recorded until memory is short. It then writes
//! many pages to the disk at once, and blocks recorders while too many pages are dirty. Recorders
//! also need new pages all the time, which is slow if a hypervisor first has to provide the memory.
//!
//! So the archive asks the kernel to write all but the last `coracle.archive.cached.length` bytes
//! of a recording to the disk, at least 4 MiB at a time. After another 64 MiB of the recording, the
//! archive asks the kernel to drop the written pages.
//!
//! While writes to new pages are slow, the archive keeps much less data cached: see [`CacheLimit`].
//!
//! The kernel may ignore these requests: neither the content of files nor their durability depends
//! on them.

use std::path::Path;

use runtime::background::PathRange;
use wire::time::Nanos;

use crate::files::segment::{self, Layout};

/// Minimum number of bytes to write to the disk at a time, so that requests are rare.
const WRITE_BACK_LENGTH_MIN: i64 = 4 << 20;
/// Ranges end at a multiple of this many bytes from the start of their segment. The kernel groups
/// pages into folios, which begin at multiples of their length, and it drops a folio only if the
/// range contains all of its pages. A folio is at most as long as the longest write, which is 1 MiB
/// by default.
const ALIGNMENT: u64 = 1 << 20;
/// Pages are dropped once the recording has grown by this many bytes after the request to write
/// them. This delay gives the disk time to write the pages. A page that is still dirty after the
/// delay stays cached.
const DROP_DISTANCE: i64 = 64 << 20;

/// Minimum length in bytes of a write whose speed is measured. Shorter writes are left out, because
/// most of their time is that of the system call.
const MEASURED_WRITE_MIN: usize = 16 << 10;
/// The speed of writes is averaged over this many bytes.
const SAMPLE_LENGTH: i64 = 16 << 20;
/// A sample is slow if it takes longer than this, which is about one nanosecond per byte. Writes
/// reach 3 to 6 GB/s if the kernel has free pages, and 0.4 GB/s if a hypervisor has to provide
/// them.
const SLOW_SAMPLE: Nanos = Nanos::from_millis(16);
/// Writes count as slow after this many slow samples in a row. A single slow sample may only show
/// that the thread was interrupted.
const SLOW_SAMPLES_MIN: u32 = 2;
/// The "short limit": how many bytes of each recording stay cached after slow writes. Pages are
/// dropped with a delay, so the cache exceeds any limit by [`DROP_DISTANCE`] bytes.
const SHORT_LIMIT: i64 = 4 << 20;
/// After the last slow writes, the short limit applies until this many more bytes are written.
const SHORT_LIMIT_SPAN: i64 = 16 << 30;

/// Uses the speed of writes to decide how many bytes of each recording stay cached.
///
/// A growing cache needs pages that the kernel has not used recently. Some hypervisors take such
/// pages away from the guest. Providing such a page again takes ten times as long as writing to it.
/// With a short limit, the recordings use the same few pages again and again.
pub(crate) struct CacheLimit {
    /// `coracle.archive.cached.length`.
    configured: i64,
    /// Length and duration of the writes in the current sample.
    sample: (i64, Nanos),
    /// Number of slow samples since the last fast one.
    slow_samples: u32,
    /// The short limit applies for this many more bytes.
    short_limit_remaining: i64,
}

impl CacheLimit {
    pub(crate) const fn new(configured: i64) -> Self {
        Self { configured, sample: (0, Nanos(0)), slow_samples: 0, short_limit_remaining: 0 }
    }

    /// Number of bytes at the end of each recording that stay cached. `None` if only the kernel
    /// manages the cache.
    pub(crate) fn length(&self) -> Option<i64> {
        let limit = if self.short_limit_remaining > 0 { SHORT_LIMIT } else { i64::MAX };
        (self.configured > 0).then_some(self.configured.min(limit))
    }

    /// Called after `length` bytes were written in the time `duration`.
    pub(crate) fn on_write(&mut self, length: usize, duration: Nanos) {
        self.short_limit_remaining = (self.short_limit_remaining - length as i64).max(0);
        if length < MEASURED_WRITE_MIN {
            return;
        }
        let (bytes, time) = (self.sample.0 + length as i64, self.sample.1 + duration);
        self.sample = (bytes, time);
        if bytes >= SAMPLE_LENGTH {
            self.sample = (0, Nanos(0));
            self.slow_samples = if time > SLOW_SAMPLE { self.slow_samples + 1 } else { 0 };
            if self.slow_samples >= SLOW_SAMPLES_MIN {
                self.short_limit_remaining = SHORT_LIMIT_SPAN;
            }
        }
    }
}

/// Requests to the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PageAdvice {
    /// Ranges to write to the disk.
    pub(crate) to_write: Vec<PathRange>,
    /// Ranges whose pages to drop.
    pub(crate) to_drop: Vec<PathRange>,
}

/// For one recording, tracks which pages the kernel was asked to write and to drop.
pub(crate) struct PageCacheTracker {
    recording_id: i64,
    layout: Layout,
    /// The kernel was asked to write the pages up to this position to the disk.
    write_requested: i64,
    /// The kernel was asked to drop the pages up to this position.
    drop_requested: i64,
}

impl PageCacheTracker {
    /// Begins at the position from which the recording continues.
    pub(crate) const fn new(recording_id: i64, layout: Layout, position: i64) -> Self {
        Self { recording_id, layout, write_requested: position, drop_requested: position }
    }

    /// Adds the pages to write and to drop when the recording has reached `position`. Its last
    /// `cached_length` bytes stay cached. Adds nothing for less than [`WRITE_BACK_LENGTH_MIN`] new
    /// bytes.
    pub(crate) fn advise(
        &mut self,
        position: i64,
        cached_length: i64,
        directory: &Path,
        advice: &mut PageAdvice,
    ) {
        let end = position.saturating_sub(cached_length);
        if end.saturating_sub(self.write_requested) < WRITE_BACK_LENGTH_MIN {
            return;
        }
        let end = end - (self.layout.offset(end) % ALIGNMENT).cast_signed();
        self.add_range(self.write_requested, end, directory, &mut advice.to_write);
        // The pages that were just added to `to_write` are still dirty. So none of them is dropped
        // yet, even if their range is longer than `DROP_DISTANCE`.
        let end = std::mem::replace(&mut self.write_requested, end).min(end - DROP_DISTANCE);
        if end > self.drop_requested {
            self.add_range(self.drop_requested, end, directory, &mut advice.to_drop);
            self.drop_requested = end;
        }
    }

    /// Adds the range between two positions to `parts`, as one part for each segment file.
    fn add_range(&self, from: i64, to: i64, directory: &Path, parts: &mut Vec<PathRange>) {
        let mut begin = from;
        while begin < to {
            let base = self.layout.base(begin);
            let end = to.min(base + self.layout.segment_length);
            let path = directory.join(segment::file_name(self.recording_id, base));
            let range = (begin - base).cast_unsigned()..(end - base).cast_unsigned();
            parts.push(PathRange { path, range });
            begin = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const MIB: i64 = 1 << 20;

    /// Reports writes of 1 MiB, each of which took `micros` microseconds.
    fn write(limit: &mut CacheLimit, count: usize, micros: i64) {
        (0..count).for_each(|_| limit.on_write(1 << 20, Nanos::from_micros(micros)));
    }

    #[test]
    fn slow_writes_lower_the_cache_limit_for_the_next_16_gib() {
        let mut limit = CacheLimit::new(2_048 * MIB);
        write(&mut limit, 16, 2_500);
        write(&mut limit, 160, 300);
        write(&mut limit, 16, 2_500);
        assert_eq!(limit.length(), Some(2_048 * MIB));
        write(&mut limit, 16, 2_500);
        assert_eq!(limit.length(), Some(4 * MIB));
        write(&mut limit, 16_383, 300);
        assert_eq!(limit.length(), Some(4 * MIB));
        write(&mut limit, 1, 300);
        assert_eq!(limit.length(), Some(2_048 * MIB));
    }

    #[test]
    fn short_writes_do_not_count_as_slow() {
        let mut limit = CacheLimit::new(2_048 * MIB);
        (0..1 << 20).for_each(|_| limit.on_write(128, Nanos::from_micros(2)));
        assert_eq!(limit.length(), Some(2_048 * MIB));
    }

    #[test]
    fn slow_writes_do_not_change_a_limit_that_is_disabled_or_already_lower() {
        for (configured, expected) in [(0, None), (MIB, Some(MIB))] {
            let mut limit = CacheLimit::new(configured);
            write(&mut limit, 32, 2_500);
            assert_eq!(limit.length(), expected);
        }
    }

    /// Base position of a segment and a range in it, both in MiB.
    type Part = (i64, Range<u64>);

    /// Tracks a recording with segments of 32 MiB. `position` is where it continues, in MiB.
    fn tracker(position: i64) -> PageCacheTracker {
        PageCacheTracker::new(7, Layout::new(0, 1 << 20, 32 << 20), position * MIB)
    }

    /// The ranges to write and those to drop when the recording has reached `position`, in MiB, and
    /// its last 8 MiB stay cached.
    fn advice(tracker: &mut PageCacheTracker, position: i64) -> [Vec<Part>; 2] {
        let mut advice = PageAdvice::default();
        tracker.advise(position * MIB, 8 * MIB, Path::new("/archive"), &mut advice);
        let part = |it: &PathRange| {
            let name = it.path.to_str().and_then(|it| it.strip_prefix("/archive/7-"));
            let base: i64 = name.and_then(|it| it.strip_suffix(".rec")).unwrap().parse().unwrap();
            (base / MIB, it.range.start / MIB as u64..it.range.end / MIB as u64)
        };
        [advice.to_write, advice.to_drop].map(|parts| parts.iter().map(part).collect())
    }

    #[test]
    fn pages_are_written_back_only_outside_the_cached_length_and_at_least_4_mib_at_a_time() {
        let mut tracker = tracker(1);
        assert_eq!(advice(&mut tracker, 9), [vec![], vec![]]);
        assert_eq!(advice(&mut tracker, 12), [vec![], vec![]], "less than 4 MiB");
        assert_eq!(advice(&mut tracker, 13), [vec![(0, 1..5)], vec![]]);
        assert_eq!(advice(&mut tracker, 16), [vec![], vec![]]);
        assert_eq!(advice(&mut tracker, 44), [vec![(0, 5..32), (32, 0..4)], vec![]]);
    }

    #[test]
    fn ranges_do_not_end_within_a_folio() {
        let (mut tracker, mut advice) = (tracker(0), PageAdvice::default());
        tracker.advise(14 * MIB - 32, 8 * MIB, Path::new("/archive"), &mut advice);
        assert_eq!(advice.to_write[0].range, 0..5 << 20);
        tracker.advise(18 * MIB + 32, 8 * MIB, Path::new("/archive"), &mut advice);
        assert_eq!(advice.to_write[1].range, 5 << 20..10 << 20);
    }

    #[test]
    fn one_request_never_both_writes_and_drops_a_page() {
        let mut tracker = tracker(0);
        assert_eq!(advice(&mut tracker, 104)[1], []);
        assert_eq!(advice(&mut tracker, 108)[1], [(0, 0..32), (32, 0..4)]);
    }

    #[test]
    fn pages_are_dropped_some_time_after_they_were_written() {
        let mut tracker = tracker(0);
        assert_eq!(advice(&mut tracker, 72), [vec![(0, 0..32), (32, 0..32)], vec![]]);
        assert_eq!(advice(&mut tracker, 82), [vec![(64, 0..10)], vec![(0, 0..10)]]);
        let [to_write, to_drop] = advice(&mut tracker, 112);
        assert_eq!(to_write, [(64, 10..32), (96, 0..8)]);
        assert_eq!(to_drop, [(0, 10..32), (32, 0..8)]);
    }
}
