//! Remembers which keys were flushed lately, so that the look-up of a new key skips most files.
//!
//! The library has a filter for each file, and asking one takes several cache misses. The Bloom
//! filters here are for all trees together, take one miss each, and are only in memory.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use lsm_tree::SeqNo;

/// When the newest filter is full, it replaces the oldest.
const FILTERS_MAX: usize = 4;
/// With these, a full filter mistakes about one key in a hundred.
const KEYS_PER_WORD: usize = 5;
const BITS_PER_KEY: u32 = 5;

/// All bits of a key are in one word. The hand-over of a version orders their writes and reads.
struct Filter(Box<[AtomicU64]>);

/// The filters of an engine.
pub(super) struct RecentKeys {
    filters: VecDeque<Arc<Filter>>,
    word_count: usize,
    /// How many more keys the newest takes.
    room: usize,
}

/// Which filters have the keys of one version of a tree.
#[derive(Clone)]
pub(super) struct Coverage {
    /// They have the keys of all batches from this one on.
    first_batch: SeqNo,
    /// Each has keys only of batches below its number.
    filters: Vec<(Weak<Filter>, SeqNo)>,
}

impl Filter {
    fn place(&self, hash: u64) -> (&AtomicU64, u64) {
        let bits = (0..BITS_PER_KEY).fold(0, |bits, it| bits | 1 << (hash >> (6 * it) & 63));
        (&self.0[((u128::from(hash) * self.0.len() as u128) >> 64) as usize], bits)
    }

    fn may_have(&self, hash: u64) -> bool {
        let (word, bits) = self.place(hash);
        word.load(Relaxed) & bits == bits
    }
}

impl RecentKeys {
    /// Takes the memory only as keys come.
    pub(super) fn new(bytes: usize) -> Self {
        Self { filters: VecDeque::new(), word_count: (bytes / FILTERS_MAX / 8).max(1), room: 0 }
    }

    /// How many keys it can hold.
    pub(super) const fn capacity(&self) -> usize {
        FILTERS_MAX * self.word_count * KEYS_PER_WORD
    }

    /// Adds keys of batches below `end`, which never falls for one coverage.
    pub(super) fn add(&mut self, coverage: &mut Coverage, mut hashes: &[u64], end: SeqNo) {
        while !hashes.is_empty() {
            if self.room == 0 {
                self.filters.truncate(FILTERS_MAX - 1);
                let words = (0..self.word_count).map(|_| AtomicU64::new(0));
                self.filters.push_front(Arc::new(Filter(words.collect())));
                self.room = self.word_count * KEYS_PER_WORD;
            }
            let (taken, rest) = hashes.split_at(self.room.min(hashes.len()));
            for (word, bits) in taken.iter().map(|hash| self.filters[0].place(*hash)) {
                word.store(word.load(Relaxed) | bits, Relaxed);
            }
            coverage.extend(Arc::downgrade(&self.filters[0]), end);
            (hashes, self.room) = (rest, self.room - taken.len());
        }
    }
}

impl Coverage {
    /// The caller has to add the keys of all batches from this one on.
    pub(super) const fn new(first_batch: SeqNo) -> Self {
        Self { first_batch, filters: Vec::new() }
    }

    /// The key is in no batch from the returned one on.
    pub(super) fn absent_from(&self, hash: u64) -> SeqNo {
        // An upgrade waits for all earlier reads. So these come afterwards, and overlap.
        let alive: [_; FILTERS_MAX] = std::array::from_fn(|it| self.filters.get(it)?.0.upgrade());
        let may_have = |it: &Option<Arc<Filter>>| it.as_ref().is_none_or(|it| it.may_have(hash));
        let candidates = self.filters.iter().zip(&alive).filter(|(_, it)| may_have(it));
        candidates.map(|((_, end), _)| *end).fold(self.first_batch, Ord::max)
    }

    fn extend(&mut self, filter: Weak<Filter>, end: SeqNo) {
        self.filters.pop_if(|(last, _)| last.ptr_eq(&filter));
        if self.filters.len() == FILTERS_MAX {
            self.first_batch = self.first_batch.max(self.filters.remove(0).1);
        }
        self.filters.push((filter, end));
    }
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
            recent.add(&mut coverage, &keys, batch + 1);
            recent.add(&mut of_other_tree, &hashes(100), batch + 1);
            versions.push((batch, keys, coverage.clone()));
            for (batch, keys, then) in &versions {
                let end = |key| coverage.absent_from(key).min(then.absent_from(key));
                assert!(keys.iter().all(|key| end(*key) > *batch));
            }
        }
        let mistaken = hashes(1_000).into_iter().filter(|it| coverage.absent_from(*it) > 85);
        assert!(mistaken.count() < 60);
    }
}
