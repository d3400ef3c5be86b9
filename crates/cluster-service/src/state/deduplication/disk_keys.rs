//! [`DiskKeys`]: the answers to idempotency keys, in maps on disk.
//!
//! Each map has the keys of a period, and is dropped whole when the last of them has expired. So an
//! expiry neither reads nor writes anything.
//!
//! ```text
//! 0 | name  -->  time | hash of the request | answer
//! ```

use std::collections::VecDeque;

use crate::disk::{DiskMap, Store, Visit};
use crate::hash::StateHasher;
use crate::snapshot::split_words;

/// The time for which keys are kept has this many periods. A look-up asks the map of each, and the
/// disk needs room for one more.
const PERIODS: i64 = 3;

/// A part of a [`Deduplication`](super::Deduplication) that its records do not have.
#[derive(Clone, Debug, Default)]
pub struct DiskKeys {
    /// The times of the first and the last key of each map. The oldest is first.
    pub periods: VecDeque<([i64; 2], DiskMap)>,
    /// Whether new keys come here, and not into memory.
    pub takes_new_keys: bool,
    expired: Vec<DiskMap>,
    row: Vec<u8>,
}

impl DiskKeys {
    /// The hash of the request with this name, and its answer, unless they are older than `since`.
    pub(super) fn find(&mut self, name: &[u8], since: i64) -> Option<(i64, Vec<u8>)> {
        self.begin_row(name);
        let value = self.periods.iter().rev().find_map(|(_, map)| map.get(&self.row))?;
        let ([time, request], answer) = split_words(&value)?;
        (time >= since).then(|| (request, answer.to_vec()))
    }

    /// The name must be new or expired. In both cases the map of the present period lacks it.
    pub(super) fn insert(&mut self, name: &[u8], words: [i64; 2], answer: &[u8], kept_ms: i64) {
        let [time, _] = words;
        let is_present = |first: i64| (0..=kept_ms / PERIODS).contains(&time.saturating_sub(first));
        if !self.periods.back().is_some_and(|([first, _], _)| is_present(*first)) {
            self.periods.push_back(([time; 2], DiskMap::new(true)));
        }
        self.begin_row(name);
        self.row.extend_from_slice(words.map(i64::to_le_bytes).as_flattened());
        self.row.extend_from_slice(answer);
        let (key, value) = self.row.split_at(1 + name.len());
        if let Some(([_, last], map)) = self.periods.back_mut() {
            *last = time.max(*last);
            map.replace(key, None, Some(value));
        }
    }

    fn begin_row(&mut self, name: &[u8]) {
        self.row.clear();
        self.row.push(0);
        self.row.extend_from_slice(name);
    }

    #[inline]
    pub(super) fn expire(&mut self, since: i64) {
        while self.periods.front().is_some_and(|([_, last], _)| *last < since) {
            self.expired.extend(self.periods.pop_front().map(|(_, map)| map));
        }
    }

    /// Frees the memory of past periods. Call it after each message.
    #[inline]
    pub fn tidy(&mut self, store: Option<&Store>) {
        let Some(store) = store else { return self.expired.clear() };
        while let Some(map) = self.expired.pop() {
            store.retire(map);
        }
        if let Some((_, past)) = self.periods.iter_mut().nth_back(1)
            && store.is_worth_a_file(past)
        {
            store.seal(past);
        }
    }

    /// Passes each map on.
    #[inline]
    pub fn for_each(&mut self, visit: &mut Visit<'_>) {
        self.periods.iter_mut().for_each(|(_, map)| visit(map));
    }

    /// 0 without keys.
    pub(super) fn hash(&self) -> u64 {
        let hashes = self.periods.iter().map(|([first, last], map)| {
            StateHasher::new().word(*first).word(*last).hash(map.hash()).finish()
        });
        hashes.fold(0, u64::wrapping_add)
    }
}
