//! [`Tail`]: the part of a feed that is replicated state.

use std::collections::VecDeque;

use runtime::snapshot_files::Chunk;
use wire::cluster::feed::{FeedTail, HEADER_LENGTH, Mark};

/// A chunk ends with its hour at the latest, so that old events of a quiet feed can be deleted.
const HOUR_MS: i64 = 3_600_000;
/// A record of a snapshot has this many bytes of events, and so fits into the shortest terms.
const PIECE_LENGTH: usize = 4096;

/// The newest events. A snapshot has the open chunk, so a member that starts from that of another
/// member writes the same files from there on.
pub(crate) struct Tail {
    pub(crate) open: Chunk,
    /// Complete chunks, until the keeper takes them.
    pub(crate) sealed: VecDeque<Chunk>,
    pub(crate) chunk_length: usize,
    /// Events after this number wait for a fingerprint. They are neither served nor stored.
    pub(crate) released: i64,
    /// Whether the state waits for a fingerprint. It may then lack events that a quorum has.
    pub(crate) is_in_doubt: bool,
    /// The stored length of what this process has emitted.
    pub(crate) pushed_bytes: usize,
}

impl Default for Tail {
    fn default() -> Self {
        let (open, sealed, is_in_doubt, pushed_bytes) = Default::default();
        Self { open, sealed, chunk_length: 1 << 20, released: i64::MAX, is_in_doubt, pushed_bytes }
    }
}

impl Tail {
    pub(crate) fn push(&mut self, time: i64, event: &[u8]) {
        let (length, last) = (self.open.bytes.len(), self.open.last);
        if length >= self.chunk_length || length > 0 && time / HOUR_MS != last.time / HOUR_MS {
            let mut next = Chunk::after(last);
            next.bytes.reserve(length + length / 8);
            self.sealed.push_back(std::mem::replace(&mut self.open, next));
        }
        self.open.push(time, event);
        self.pushed_bytes = self.pushed_bytes.wrapping_add(HEADER_LENGTH + event.len());
    }

    #[inline]
    pub(crate) const fn newest(&self) -> i64 {
        self.open.last.number
    }

    /// The newest event that consumers may see.
    pub(crate) fn newest_released(&self) -> i64 {
        self.newest().min(self.released)
    }

    /// How many of the complete chunks the keeper may take.
    pub(crate) fn released_chunk_count(&self) -> usize {
        self.sealed.partition_point(|it| it.last.number <= self.released)
    }

    /// The chunk after those.
    pub(crate) fn current(&self) -> &Chunk {
        self.sealed.get(self.released_chunk_count()).unwrap_or(&self.open)
    }

    /// The oldest chunk here that has an event after this one, or else the open one.
    pub(crate) fn chunk_after(&self, number: i64) -> &Chunk {
        self.sealed.iter().find(|it| it.last.number > number).unwrap_or(&self.open)
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &[u8]> {
        self.sealed.iter().chain([&self.open]).flat_map(Chunk::events)
    }

    /// None before the first event. After it, the open chunk is never empty.
    pub(crate) fn records(&self) -> impl Iterator<Item = FeedTail<'_>> {
        let Mark { number, checksum, time } = self.open.before;
        let pieces = self.open.bytes.chunks(PIECE_LENGTH);
        pieces.map(move |bytes| FeedTail { number, time, checksum, bytes })
    }

    pub(crate) fn restore(&mut self, FeedTail { number, time, checksum, bytes }: FeedTail<'_>) {
        if self.open.bytes.is_empty() {
            self.open = Chunk::after(Mark { number, checksum, time });
        }
        self.open.extend(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_tail_ends_its_chunks_at_the_same_events() {
        let (mut original, mut restored) = (Tail::default(), Tail::default());
        (0..150).for_each(|it| original.push(0, &[it; 10_000]));
        original.records().for_each(|record| restored.restore(record));
        assert!(restored.open.is_whole());
        original.push(HOUR_MS, b"");
        restored.push(HOUR_MS, b"");
        assert_eq!(original.sealed[1].bytes, restored.sealed[0].bytes);
        assert_eq!((restored.newest(), restored.open.last), (151, original.open.last));
    }

    #[test]
    fn events_that_are_not_released_are_in_no_page_and_no_file() {
        let mut tail = Tail { chunk_length: 40, released: 3, ..Tail::default() };
        (0..7).for_each(|_| tail.push(0, b"four"));
        assert_eq!((tail.released_chunk_count(), tail.current().before.number), (1, 2));
        let pages = [2, 3, 6].map(|after| tail.current().page((after, tail.newest_released()), 99));
        assert_eq!(pages.map(|it| (it.0.number, it.1.len())), [(2, 20), (3, 0), (3, 0)]);
    }

    #[test]
    fn a_page_has_whole_events_and_at_least_one() {
        let mut tail = Tail::default();
        (0..5).for_each(|_| tail.push(0, b"four"));
        let pages = [(0, 1), (1, 59), (3, 99), (5, 99)].map(|it| tail.open.page((it.0, 5), it.1));
        assert_eq!(pages.map(|it| (it.0.number, it.1.len())), [(0, 20), (1, 40), (3, 40), (5, 0)]);
    }
}
