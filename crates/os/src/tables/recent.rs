//! Remembers which keys were flushed lately, so that the look-up of a new key skips most files.
//!
//! The library has a filter for each file, and asking one takes several cache misses. The Bloom
//! filters here are for all trees together, take one miss each, and are only in memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use lsm_tree::SeqNo;

/// When the newest filter is full, it replaces the oldest.
const FILTERS_MAX: usize = 4;
/// With these, a full filter mistakes about one key in 300.
const KEYS_PER_LINE: usize = 40;

/// The hand-over of a version orders the writes and reads.
struct Filter(Box<[Line]>);

/// A key has one bit in each word of one cache line.
#[derive(Default)]
#[repr(align(64))]
struct Line([AtomicU64; 8]);

/// The filters of an engine.
pub(super) struct RecentKeys {
    filters: VecDeque<Arc<Filter>>,
    line_count: usize,
    /// How many more keys the newest takes.
    room: usize,
}

/// Which filters have the keys of one version of a tree.
#[derive(Clone)]
pub(super) struct Coverage {
    /// They have the keys of all batches from this one on.
    first_batch: SeqNo,
    /// Each has keys only of these batches.
    filters: Vec<(Weak<Filter>, Range<SeqNo>)>,
}

/// The batches that may have a key: all before `first_batch`, and some later ones.
pub(super) struct Candidates {
    first_batch: SeqNo,
    later: Option<Range<SeqNo>>,
}

impl Filter {
    fn bits(&self, hash: u64) -> impl Iterator<Item = (&AtomicU64, u64)> {
        let place = u128::from(hash) * self.0.len() as u128;
        // The low half of the product says nothing about the line.
        let words = self.0[(place >> 64) as usize].0.iter().zip(0..);
        words.map(move |(word, number)| (word, 1 << (place as u64 >> (58 - 6 * number) & 63)))
    }

    fn may_have(&self, hash: u64) -> bool {
        self.bits(hash).fold(0, |lacking, (word, bit)| lacking | bit & !word.load(Relaxed)) == 0
    }
}

impl RecentKeys {
    /// Takes the memory only as keys come.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            filters: VecDeque::new(),
            line_count: (bytes / FILTERS_MAX / size_of::<Line>()).max(1),
            room: 0,
        }
    }

    /// How many keys it can hold.
    pub(super) const fn capacity(&self) -> usize {
        FILTERS_MAX * self.line_count * KEYS_PER_LINE
    }

    /// Adds keys of these batches, whose end never falls for one coverage.
    pub(super) fn add(&mut self, coverage: &mut Coverage, mut hashes: &[u64], of: Range<SeqNo>) {
        while !hashes.is_empty() {
            if self.room == 0 {
                self.filters.truncate(FILTERS_MAX - 1);
                let lines = (0..self.line_count).map(|_| Line::default());
                self.filters.push_front(Arc::new(Filter(lines.collect())));
                self.room = self.line_count * KEYS_PER_LINE;
            }
            let (taken, rest) = hashes.split_at(self.room.min(hashes.len()));
            for hash in taken {
                let bits = self.filters[0].bits(*hash);
                bits.for_each(|(word, bit)| word.store(word.load(Relaxed) | bit, Relaxed));
            }
            coverage.extend(Arc::downgrade(&self.filters[0]), of.clone());
            (hashes, self.room) = (rest, self.room - taken.len());
        }
    }
}

impl Coverage {
    /// The caller has to add the keys of all batches from this one on.
    pub(super) const fn new(first_batch: SeqNo) -> Self {
        Self { first_batch, filters: Vec::new() }
    }

    pub(super) fn candidates(&self, hash: u64) -> Candidates {
        // An upgrade waits for all earlier reads. So these come afterwards, and overlap.
        let alive = self.alive();
        let may_have = |it: &Option<Arc<Filter>>| it.as_ref().is_none_or(|it| it.may_have(hash));
        let candidates = self.filters.iter().zip(&alive).filter(|(_, it)| may_have(it));
        let later = candidates.map(|((_, batches), _)| batches.clone()).reduce(hull);
        Candidates { first_batch: self.first_batch, later }
    }

    /// Brings the lines of these keys into the processor's cache. In this loop, the misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let alive = self.alive();
        for hash in hashes {
            let first_words = alive.iter().flatten().filter_map(|it| it.bits(hash).next());
            std::hint::black_box(first_words.fold(0, |sum, (word, _)| sum ^ word.load(Relaxed)));
        }
    }

    #[inline]
    fn alive(&self) -> [Option<Arc<Filter>>; FILTERS_MAX] {
        std::array::from_fn(|it| self.filters.get(it)?.0.upgrade())
    }

    fn extend(&mut self, filter: Weak<Filter>, batches: Range<SeqNo>) {
        let earlier = self.filters.pop_if(|(last, _)| last.ptr_eq(&filter));
        if self.filters.len() == FILTERS_MAX {
            self.first_batch = self.first_batch.max(self.filters.remove(0).1.end);
        }
        self.filters.push((filter, earlier.into_iter().map(|it| it.1).fold(batches, hull)));
    }
}

impl Candidates {
    pub(super) const fn is_empty(&self) -> bool {
        self.first_batch == 0 && self.later.is_none()
    }

    /// From which batch on a file with no batch after `last` does not have the key.
    pub(super) fn end(&self, last: SeqNo) -> SeqNo {
        let later = self.later.as_ref().filter(|it| it.start <= last);
        later.map_or(0, |it| it.end).max(self.first_batch)
    }
}

fn hull(one: Range<SeqNo>, other: Range<SeqNo>) -> Range<SeqNo> {
    one.start.min(other.start)..one.end.max(other.end)
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[test]
    fn no_key_is_denied_when_filters_are_replaced_and_new_keys_skip_recent_batches() {
        let (mut rng, mut recent) = (Rng::new(1, "recent"), RecentKeys::new(8 << 10));
        let mut hashes = |count| (0..count).map(|_| rng.below(u64::MAX)).collect::<Vec<_>>();
        let (mut coverage, mut of_other_tree) = (Coverage::new(0), Coverage::new(0));
        let mut versions = Vec::new();
        for batch in 0..100 {
            let keys = hashes(if batch == 40 { 2 * recent.capacity() } else { 100 });
            recent.add(&mut coverage, &keys, batch..batch + 1);
            recent.add(&mut of_other_tree, &hashes(100), batch..batch + 1);
            versions.push((batch, keys, coverage.clone()));
            for (batch, keys, then) in &versions {
                let end = |key| [&coverage, then].map(|it| it.candidates(key).end(*batch));
                assert!(keys.iter().all(|key| end(*key).iter().all(|end| end > batch)));
            }
        }
        let is_mistaken = |key: &u64, last| coverage.candidates(*key).end(last) > 85;
        assert!(hashes(1_000).iter().filter(|it| is_mistaken(it, 99)).count() < 25);
        assert!(versions[99].1.iter().filter(|it| is_mistaken(it, 85)).count() < 5);
    }
}
