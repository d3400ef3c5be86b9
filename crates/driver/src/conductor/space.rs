//! Reserves disk space for a sparse log in the background, ahead of the stream.
//!
//! On a full file system, a store to an unreserved part of a mapped file ends the process with
//! SIGBUS. A load from a part that was never written does the same. With terms of 16 MiB, reserving
//! whole logs would cost 48 MiB for each publication, and most of that space is rarely used. So
//! each part of a log is reserved shortly before publishers or the receiver reach it.
//!
//! With plenty of free space, nothing waits for the reservation, and only active streams reserve
//! space. When space is scarce, the publisher limit and the receiver stay within the reserved part.
//! So the lack of space acts as back pressure, and the stream continues when there is space again.

use std::ops::Range;
use std::path::Path;

use runtime::background::Job;
use runtime::files::Mapping;
use wire::frame::DATA_HEADER_LENGTH;

/// Number of bytes that are reserved ahead of the stream. The background job that reserves them
/// also touches their pages, because the first access to a page takes microseconds, and publishers
/// would have to wait for it.
pub(crate) const RESERVED_AHEAD: i64 = 1 << 20;
/// Number of bytes that are reserved when a log is created. Subscribers and the sender read the
/// length of the first frame before it is written, and a load needs disk space too. If space is
/// scarce, the log of a new image gets [`RESERVED_AHEAD`] bytes instead.
pub(crate) const RESERVED_AT_START: i64 = 2 * PAGE_LENGTH;
/// Smallest range for which a job is started, in bytes. With smaller ranges, each stream
/// would cause more jobs.
const RESERVATION_LENGTH_MIN: i64 = 256 << 10;
/// Space is scarce if fewer bytes than this are free. Free space is checked only once a second and
/// for each new log. This threshold is high enough that other processes are unlikely to fill the
/// file system between two checks.
pub(crate) const SCARCE_SPACE_THRESHOLD: u64 = 2 << 30;

/// The part of a log that has disk space, as positions of its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReservedSpace {
    /// Where the log begins.
    start: i64,
    /// End of the reserved part.
    reserved: i64,
    /// Position three terms after the start. The stream has then used the whole file, so all of it
    /// is reserved.
    end: i64,
    term_length: i64,
    /// How far beyond their limit publishers or the receiver may store, in bytes.
    margin: i64,
    /// End of the part that is being reserved.
    pending: Option<i64>,
    /// Whether the last attempt failed. There is no new attempt until [`Self::retry`] is called.
    has_failed: bool,
    /// Whether the lack of space was reported since the last successful reservation.
    is_reported: bool,
}

impl ReservedSpace {
    /// For a log that begins at `start` and whose first `reserved` bytes have space. A log that is
    /// not sparse is reserved as a whole.
    pub(crate) fn new(
        (start, reserved): (i64, i64),
        term_length: i32,
        is_sparse: bool,
        margin: i64,
    ) -> Self {
        let term_length = i64::from(term_length);
        let end = start + 3 * term_length;
        let reserved = if is_sparse { (start + reserved).min(end) } else { end };
        Self {
            start,
            reserved,
            end,
            term_length,
            margin,
            pending: None,
            has_failed: false,
            is_reported: false,
        }
    }

    /// For an elastic log, which is never reserved as a whole: its pages below `released` are gone.
    pub(crate) fn follow_releases(&mut self, released: i64) {
        (self.reserved, self.end) = (self.reserved.max(released), i64::MAX);
    }

    /// Highest position that a stream now at `position` may reach while space is scarce; `i64::MAX`
    /// if the whole file is reserved.
    pub(crate) fn limit(&self, position: i64) -> i64 {
        if self.reserved >= self.end || position >= self.end {
            return i64::MAX;
        }
        position.max(self.reserved - self.margin)
    }

    /// Has `reserve` get space at once for the first messages of a publisher at `position`.
    pub(crate) fn reserve_now(&mut self, position: i64, reserve: impl FnOnce(Range<i64>) -> bool) {
        let end = position + self.margin + RESERVATION_LENGTH_MIN.min(self.term_length / 4);
        if reserve(position..end) {
            self.reserved = self.reserved.max(end);
        }
    }

    /// Returns the next range of the file to reserve for a stream that is at `position`. The caller
    /// must start a job for this range, and report the outcome. Returns `None` if nothing is due,
    /// while a job is running, and after a failure until `retry` is called.
    pub(crate) fn begin_reservation(
        &mut self,
        position: i64,
        waits_for_space: bool,
    ) -> Option<Range<u64>> {
        if self.reserved >= self.end || self.pending.is_some() || self.has_failed {
            return None;
        }
        // A short log is reserved as a whole once it is used, so that its stream continues when
        // others have filled the file system: the members of a cluster need such streams to choose
        // another leader. For the other logs with terms of at most `RESERVED_AHEAD` bytes, the jobs
        // would cost more than they save, unless the stream waits for space.
        let is_short = 3 * self.term_length <= RESERVED_AHEAD;
        let is_worthwhile = is_short || self.term_length > RESERVED_AHEAD;
        let is_due = waits_for_space || position > self.start && is_worthwhile;
        if !is_due {
            return None;
        }
        let margin = if waits_for_space { self.margin } else { 0 };
        // The pages of an elastic log must not be reserved a whole round ahead.
        let ahead = if self.end == i64::MAX { self.term_length / 2 } else { i64::MAX };
        let ahead = ahead.min(RESERVED_AHEAD);
        let target = position.saturating_add(ahead + margin).min(self.end);
        let length_min = RESERVATION_LENGTH_MIN.min(ahead / 2);
        if target < self.reserved.saturating_add(length_min).min(self.end) {
            return None;
        }
        let file_length = 3 * self.term_length;
        let offset = self.reserved % file_length;
        let length = (target - self.reserved).min(file_length - offset);
        self.pending = Some(self.reserved + length);
        Some(offset.unsigned_abs()..(offset + length).unsigned_abs())
    }

    /// Records whether the last range was reserved. Returns whether to report a failure: only the
    /// first one since the last success is reported.
    pub(crate) fn on_outcome(&mut self, is_reserved: bool) -> bool {
        match self.pending.take() {
            Some(end) if is_reserved => {
                self.reserved = end;
                self.is_reported = false;
                false
            }
            _ => {
                self.has_failed = true;
                !std::mem::replace(&mut self.is_reported, true)
            }
        }
    }

    /// Whether a job is running. When the job ends, the next range may be due.
    pub(crate) const fn is_reserving(&self) -> bool {
        self.pending.is_some()
    }

    /// Allows the next attempt after a failure.
    pub(crate) fn retry(&mut self) {
        self.has_failed = false;
    }
}

/// How far beyond its limit a publisher may store, in bytes: one message with the headers of its
/// fragments, and the length of the next frame, which readers load.
pub(crate) fn publisher_margin(term_length: i32, mtu: i32) -> i64 {
    // Each fragment has a header, and less padding than the length of a header. An MTU without room
    // for a payload counts as one byte of payload, so that the division is valid.
    let header = DATA_HEADER_LENGTH as i64;
    let message = i64::from(wire::log::message_length_max(term_length));
    let fragments = message / (i64::from(mtu) - header).max(1) + 1;
    message + fragments * 2 * header + PAGE_LENGTH
}

/// Size of a page in bytes: stores and loads need whole pages.
const PAGE_LENGTH: i64 = 4_096;

/// The job that reserves a range of the file. With plenty of space, the job only touches the pages:
/// the file system then reserves their disk blocks itself. If the job reserved the blocks first,
/// the 99.9th percentile of round-trip times would double where threads share cores.
pub(crate) fn job(path: &Path, mapping: &Mapping, range: Range<u64>, is_space_scarce: bool) -> Job {
    let mapping = mapping.clone();
    if is_space_scarce {
        return Job::Reserve { path: path.to_path_buf(), mapping, range };
    }
    let to_usize = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
    Job::Touch { mapping, offset: to_usize(range.start), length: to_usize(range.end - range.start) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: i32 = 4 << 20;

    #[test]
    fn reservation_begins_when_the_stream_advances_and_covers_each_byte_once() {
        let start = i64::from(TERM) + 96;
        let mut space = ReservedSpace::new((start, 0), TERM, true, 0);
        assert_eq!(space.begin_reservation(start, false), None);
        let mut counts = vec![0_u8; 3 * (4 << 20)];
        let mut position = start;
        for _ in 0..10_000 {
            position += 10_000;
            while let Some(range) = space.begin_reservation(position, false) {
                let range = usize::try_from(range.start).unwrap()..range.end.try_into().unwrap();
                counts[range].iter_mut().for_each(|count| *count += 1);
                assert!(!space.on_outcome(true));
            }
            assert!(
                space.reserved
                    >= (position + RESERVED_AHEAD - RESERVATION_LENGTH_MIN).min(space.end)
            );
        }
        assert!(counts.iter().all(|count| *count == 1));
        assert_eq!(space.limit(position), i64::MAX);
    }

    #[test]
    fn a_stream_that_waits_for_space_stops_at_the_margin_before_the_reserved_end() {
        let mut space = ReservedSpace::new((0, 0), TERM, true, 1 << 19);
        assert_eq!(space.limit(0), 0);
        let range = space.begin_reservation(0, true).unwrap();
        assert_eq!(range, 0..(1 << 20) + (1 << 19));
        assert_eq!(space.begin_reservation(0, true), None, "only one job may run at a time");
        assert!(!space.on_outcome(true));
        assert_eq!(space.limit(0), 1 << 20);
        assert!(space.begin_reservation(1 << 20, true).is_some());
        assert!(space.on_outcome(false));
        assert_eq!(space.limit(1 << 20), 1 << 20);
        assert_eq!(
            space.begin_reservation(1 << 20, true),
            None,
            "no job may start before the retry"
        );
        space.retry();
        assert!(space.begin_reservation(1 << 20, true).is_some());
        assert!(!space.on_outcome(false), "only the first failure is reported");
    }

    #[test]
    fn a_short_log_is_reserved_as_a_whole_once_it_is_used() {
        let mut short = ReservedSpace::new((0, 0), 65_536, true, 0);
        assert_eq!(short.begin_reservation(0, false), None);
        assert_eq!(short.begin_reservation(64, false), Some(0..3 << 16));
    }

    #[test]
    fn a_log_of_medium_length_is_reserved_only_for_a_waiting_stream() {
        let mut medium = ReservedSpace::new((0, 0), 1 << 20, true, 0);
        assert_eq!(medium.begin_reservation(1 << 16, false), None);
        assert_eq!(medium.begin_reservation(1 << 16, true), Some(0..17 << 16));
    }

    #[test]
    fn a_log_that_is_not_sparse_needs_no_reservation() {
        let mut space = ReservedSpace::new((0, 0), TERM, false, 0);
        assert_eq!(space.begin_reservation(1 << 20, true), None);
        assert_eq!(space.limit(0), i64::MAX);
    }
}
