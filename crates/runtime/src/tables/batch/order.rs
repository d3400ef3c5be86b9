//! Sorts the entries of a [`Batch`]: in runs for ranges, and all at once for a flush.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use smallvec::SmallVec;

use super::{Batch, Entry, SAVED, decode};
use crate::tables::Bytes;

/// Once ranges are read, at most this many entries wait to be sorted.
const TAIL_MAX: u32 = if cfg!(test) { 16 } else { 1 << 13 };
/// A run is merged into the one before it, unless that is this many times as long.
const RUN_RATIO: usize = if cfg!(test) { 4 } else { 128 };
/// Up to this ratio, to sort both runs anew is quicker: that reads the entries in their order.
const SORT_RATIO: usize = if cfg!(test) { 2 } else { 8 };
/// For each run that a range searches, so many entries may be merged.
const CREDIT_OF_RUN: usize = if cfg!(test) { 4 } else { 64 };
/// One range merges at most this many entries. Longer runs stay apart.
const CREDIT_MAX: usize = if cfg!(test) { 64 } else { 1 << 18 };
/// A run has a copy of one key in so many.
const FENCE_STEP: usize = 16;

/// So many sorted entries are read together, because each misses the cache.
const READ_AHEAD: usize = 64;
/// The first sort looks at so many bytes of a key.
const HEAD_LENGTH: usize = if cfg!(test) { 16 } else { 48 };

#[derive(Clone, Default)]
struct Run {
    /// Those of consecutive entries, in the order of their keys and then of their arrival.
    numbers: Vec<u32>,
    /// The last key of each [`FENCE_STEP`] entries. To read one in the batch takes three misses of
    /// the cache, one after the other.
    fences: Vec<Bytes>,
}

/// A part of a key, and the number of its entry.
type Word = (u64, u32);

#[derive(Clone, Default)]
pub(super) struct Runs {
    /// The oldest first.
    all: Vec<Arc<Run>>,
    /// They have the entries below this number.
    end: u32,
    /// How many entries may be merged now.
    credit: usize,
    /// Whether a range has been read, so that more are likely.
    pub(super) is_eager: bool,
}

/// The last entry of each key, in order.
pub struct Sorted<'a> {
    bytes: &'a [u8],
    starts: Vec<u64>,
    /// How many of them have no value.
    pub removals: u64,
    /// The length of the longest key.
    pub longest_key: usize,
}

/// What a range has yet to read of one run. The greatest is read next.
struct Cursor<'a> {
    /// The last entry of the next key.
    entry: Entry<'a>,
    number: u32,
    run: Arc<Run>,
    /// The places of the keys after that one.
    rest: Range<usize>,
    is_back: bool,
}

impl Run {
    /// The numbers have to follow the present ones.
    fn extend(&mut self, batch: &Batch, numbers: Vec<u32>) {
        match self.numbers.is_empty() {
            true => self.numbers = numbers,
            false => self.numbers.extend(numbers),
        }
        let steps = &self.numbers.as_chunks::<FENCE_STEP>().0[self.fences.len()..];
        self.fences.extend(steps.iter().map(|[.., last]| Bytes::from(batch.key(*last))));
    }

    fn of(batch: &Batch, numbers: Vec<u32>) -> Arc<Self> {
        let mut run = Self::default();
        run.extend(batch, numbers);
        Arc::new(run)
    }

    /// For how many of the first entries the condition holds.
    fn seek(&self, batch: &Batch, holds: impl Fn(&[u8]) -> bool) -> usize {
        let start = FENCE_STEP * self.fences.partition_point(|it| holds(it));
        let numbers = &self.numbers[start..self.numbers.len().min(start + FENCE_STEP)];
        // In a loop of its own, the cache misses overlap.
        let mut keys = [&[][..]; FENCE_STEP];
        keys.iter_mut().zip(numbers).for_each(|(key, number)| *key = batch.key(*number));
        start + keys[..numbers.len()].partition_point(|it| holds(it))
    }

    fn merged(&self, batch: &Batch, newer: &Self) -> Arc<Self> {
        let mut both = Vec::with_capacity(self.numbers.len() + newer.numbers.len());
        let mut start = 0;
        for (number, key) in newer.numbers.iter().map(|it| (*it, batch.key(*it))) {
            let end = self.seek(batch, |it| it <= key);
            both.extend(&self.numbers[std::mem::replace(&mut start, end)..end]);
            both.push(number);
        }
        both.extend(&self.numbers[start..]);
        Self::of(batch, both)
    }
}

impl Runs {
    #[inline]
    pub(super) const fn is_due(&self, count: u32) -> bool {
        self.is_eager && count - self.end >= TAIL_MAX
    }

    pub(super) fn truncate(&mut self, batch: &Batch) {
        let count = batch.slots.len() as u32;
        while self.end > count
            && let Some(run) = self.all.pop()
        {
            self.end -= run.numbers.len() as u32;
            if self.end < count {
                let kept = run.numbers.iter().copied().filter(|it| *it < count);
                self.all.push(Run::of(batch, kept.collect()));
                self.end = count;
            }
        }
    }

    pub(super) fn add_tail(&mut self, batch: &Batch) {
        let end = batch.slots.len() as u32;
        let tail = batch.sort(std::mem::replace(&mut self.end, end)..end);
        let Some(first) = tail.first().map(|it| batch.key(*it)) else { return };
        let precedes = |run: &Run| run.numbers.last().is_some_and(|it| batch.key(*it) <= first);
        match self.all.last_mut().filter(|it| precedes(it)) {
            Some(run) => Arc::make_mut(run).extend(batch, tail),
            None => self.all.push(Run::of(batch, tail)),
        }
    }

    /// Keeps the runs few. Ranges spend on that a multiple of what their searches cost, so a batch
    /// that is rarely read has few merges.
    fn merge(&mut self, batch: &Batch) {
        self.credit = CREDIT_MAX.min(self.credit + CREDIT_OF_RUN * self.all.len());
        let cost = |[older, newer]: &[Arc<Run>; 2]| {
            let [older, newer] = [older, newer].map(|it| it.numbers.len());
            (older <= RUN_RATIO * newer).then(|| newer + older.min(SORT_RATIO * newer))
        };
        // The cheapest first, so that no entry is merged often.
        while let Some((cost, index)) =
            self.all.array_windows().zip(0..).filter_map(|(it, at)| Some((cost(it)?, at))).min()
            && cost <= self.credit
        {
            self.credit -= cost;
            let (newer, older) = (self.all.remove(index + 1), &self.all[index]);
            let start = self.all[..index].iter().map(|it| it.numbers.len() as u32).sum::<u32>();
            self.all[index] = match older.numbers.len() + newer.numbers.len() {
                length if length == cost => {
                    Run::of(batch, batch.sort(start..start + length as u32))
                }
                _ => older.merged(batch, &newer),
            };
        }
    }
}

impl Batch {
    /// Takes no lock, so the thread of a flush does not hold up that of the service.
    #[must_use]
    pub fn sorted(&self) -> Sorted<'_> {
        let mut starts = Vec::with_capacity(self.slots.len());
        // In the order of arrival, that misses no cache.
        let (mut removals, longest_key) = self.arrivals().fold((0, 0), |(count, length), it| {
            (count + u64::from(it.1.is_none()), it.0.len().max(length))
        });
        self.sort_into(0..self.slots.len() as u32, |equal| {
            let Some((last, earlier)) = equal.split_last() else { return };
            removals -= earlier.iter().filter(|it| self.entry(it.1).1.is_none()).count() as u64;
            starts.push(u64::from(last.1));
        });
        // In a loop of its own, the cache misses overlap.
        starts.iter_mut().for_each(|it| *it = self.slots[*it as usize] & !SAVED);
        Sorted { bytes: &self.bytes, starts, removals, longest_key }
    }

    /// The last entry of each key in a range, from its start or from its end.
    pub fn range<'a>(
        &'a self,
        range: Range<&[u8]>,
        is_back: bool,
    ) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        runs.is_eager = true;
        runs.add_tail(self);
        runs.merge(self);
        let [near, far] = if is_back { [range.end, range.start] } else { [range.start, range.end] };
        let cursors = runs.all.iter().filter_map(|run| {
            let at = run.seek(self, |it| it < near);
            let (run, rest) =
                (Arc::clone(run), if is_back { 0..at } else { at..run.numbers.len() });
            let mut cursor = Cursor { entry: (&[], None), number: 0, run, rest, is_back };
            cursor.advance(self).map(|()| cursor)
        });
        let (mut cursors, far): (BinaryHeap<_>, _) = (cursors.collect(), Bytes::from(far));
        std::iter::from_fn(move || {
            let entry = Some(cursors.peek()?.entry).filter(|it| (*it.0 < *far) != is_back)?;
            while let Some(mut first) = cursors.peek_mut().filter(|it| it.entry.0 == entry.0) {
                if first.advance(self).is_none() {
                    PeekMut::pop(first);
                }
            }
            Some(entry)
        })
    }

    pub(super) fn update_runs(&mut self, update: fn(&mut Runs, &Self)) {
        let mut runs = std::mem::take(self.runs_mut());
        update(&mut runs, self);
        *self.runs_mut() = runs;
    }

    #[inline]
    fn key(&self, number: u32) -> &[u8] {
        self.entry(number).0
    }

    /// For how many entries at one end of a run the condition holds. Mostly these are few.
    fn count_while(&self, run: &[u32], is_back: bool, holds: impl Fn(&[u8]) -> bool) -> usize {
        let holds = |it: &u32| holds(self.key(*it));
        let at = |count: usize| &run[if is_back { run.len() - count } else { count - 1 }];
        let mut limit = 1;
        while limit <= run.len() && holds(at(limit)) {
            limit *= 2;
        }
        let (least, most) = (limit / 2, run.len().min(limit - 1));
        match is_back {
            true => {
                most - run[run.len() - most..run.len() - least].partition_point(|it| !holds(it))
            }
            false => least + run[least..most].partition_point(holds),
        }
    }

    fn sort(&self, numbers: Range<u32>) -> Vec<u32> {
        let mut sorted = Vec::with_capacity(numbers.len());
        self.sort_into(numbers, |equal| sorted.extend(equal.iter().map(|it| it.1)));
        sorted
    }

    /// Passes on the entries of one key after the other. A comparison of two keys would miss the
    /// cache twice. So this sorts by the first twelve bytes in which any keys differ. Numbers have
    /// many equal bytes, so for most keys of an index these decide.
    fn sort_into(&self, numbers: Range<u32>, mut on_key: impl FnMut(&[Word])) {
        let Some(first) = numbers.clone().next().map(|it| head_of(self.key(it))) else { return };
        let mut differences = [0; HEAD_LENGTH];
        for head in numbers.clone().map(|it| head_of(self.key(it))) {
            (0..HEAD_LENGTH).for_each(|at| differences[at] |= head[at] ^ first[at]);
        }
        let places: Vec<_> = (0..HEAD_LENGTH).filter(|at| differences[*at] != 0).take(12).collect();
        let word = |key: &[u8]| {
            places.iter().fold(0, |word, at| word << 8 | u128::from(*key.get(*at).unwrap_or(&0)))
        };
        let word = |number: u32| word(self.key(number)) << 32 | u128::from(number);
        let (mut words, mut group) = (Vec::from_iter(numbers.map(word)), Vec::new());
        words.sort_unstable();
        for equal in words.chunk_by(|one, other| one >> 32 == other >> 32) {
            group.clear();
            group.extend(equal.iter().map(|it| (0, *it as u32)));
            if group.len() == 1 { on_key(&group) } else { self.sort_group(&mut group, &mut on_key) }
        }
    }

    /// Sorts by eight bytes, and then each group of equal ones by the next.
    fn sort_group(&self, words: &mut [Word], on_key: &mut dyn FnMut(&[Word])) {
        // The groups still to come, the last first. Their keys begin with `depth` equal bytes.
        let mut groups = SmallVec::<_, 8>::from_iter([(0..words.len(), 0, false)]);
        while let Some((span, depth, is_sorted)) = groups.pop() {
            let group = &mut words[span.clone()];
            if is_sorted {
                let count = group.iter().take_while(|it| it.0 == group[0].0).count();
                let middle = span.start + count;
                groups.extend((middle < span.end).then_some((middle..span.end, depth, true)));
                // The lowest byte of a word is the length of the rest of its key, up to 8.
                match count > 1 && group[0].0 as u8 == 8 {
                    true => groups.push((span.start..middle, depth + 7, false)),
                    false => on_key(&group[..count]),
                }
                continue;
            }
            let first = &self.key(group[0].1)[depth..];
            let common = group[1..].iter().fold(first.len(), |length, it| {
                common_length(&first[..length], &self.key(it.1)[depth..])
            });
            group.iter_mut().for_each(|it| it.0 = word_of(&self.key(it.1)[depth + common..]));
            group.sort_unstable_by_key(|it| u128::from(it.0) << 32 | u128::from(it.1));
            groups.push((span, depth + common, true));
        }
    }
}

impl<'a> Sorted<'a> {
    /// How many entries it has.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.starts.len() as u64
    }

    /// The entries.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'a>> {
        self.starts.chunks(READ_AHEAD).flat_map(|starts| {
            // An entry may end in the next line of the cache.
            let byte = |at: u64| self.bytes.get(at as usize).copied().unwrap_or(0);
            std::hint::black_box(starts.iter().fold(0, |sum, it| sum ^ byte(*it) ^ byte(it + 40)));
            starts.iter().map(|it| decode(&self.bytes[*it as usize..]))
        })
    }

    /// One key in `step`.
    pub fn sample(&self, step: usize) -> impl Iterator<Item = &'a [u8]> {
        self.starts.iter().step_by(step).map(|it| decode(&self.bytes[*it as usize..]).0)
    }
}

impl<'a> Cursor<'a> {
    fn advance(&mut self, batch: &'a Batch) -> Option<()> {
        let rest = &self.run.numbers[self.rest.clone()];
        let key = batch.key(*if self.is_back { rest.last() } else { rest.first() }?);
        let count = match batch.keys {
            Some(_) => 1,
            None => batch.count_while(rest, self.is_back, |it| it == key),
        };
        if self.is_back {
            (self.number, self.rest.end) = (rest[rest.len() - 1], self.rest.end - count);
        } else {
            (self.number, self.rest.start) = (rest[count - 1], self.rest.start + count);
        }
        self.entry = batch.entry(self.number);
        Some(())
    }
}

impl Ord for Cursor<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.entry.0.cmp(other.entry.0);
        if self.is_back { order } else { order.reverse() }.then(self.number.cmp(&other.number))
    }
}

impl PartialOrd for Cursor<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Cursor<'_> {}

/// The first bytes of a key, filled up with zeros.
#[inline]
fn head_of(key: &[u8]) -> [u8; HEAD_LENGTH] {
    let (mut head, length) = ([0; HEAD_LENGTH], key.len().min(HEAD_LENGTH));
    head[..length].copy_from_slice(&key[..length]);
    head
}

/// The first seven bytes, filled up with zeros, and the length up to 8.
#[inline]
fn word_of(bytes: &[u8]) -> u64 {
    let short = || bytes.iter().rev().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56);
    let word = bytes.first_chunk().map_or_else(short, |it| u64::from_be_bytes(*it));
    word & !0xFF | bytes.len().min(8) as u64
}

#[inline]
fn common_length(one: &[u8], other: &[u8]) -> usize {
    match other.starts_with(one) {
        true => one.len(),
        false => one.iter().zip(other).take_while(|(one, other)| one == other).count(),
    }
}
