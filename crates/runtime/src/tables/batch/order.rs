//! Sorts the entries of a [`Batch`]: in runs for ranges, and all at once for a flush.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use smallvec::SmallVec;

use super::{Batch, Entry, SAVED, decode};

/// Once ranges are read, at most this many entries wait to be sorted.
const TAIL_MAX: u32 = if cfg!(test) { 16 } else { 1 << 13 };
/// One range merges about this many entries. Longer runs stay apart.
const MERGED_MAX: usize = if cfg!(test) { 256 } else { 1 << 17 };

/// So many sorted entries are read together, because each misses the cache.
const READ_AHEAD: usize = 32;

/// The numbers of consecutive entries, in the order of their keys and then of their arrival.
type Run = Arc<Vec<u32>>;

/// A part of a key, and the number of its entry.
type Word = (u64, u32);

#[derive(Clone, Default)]
pub(super) struct Runs {
    /// The oldest first.
    all: Vec<Run>,
    /// They have the entries below this number.
    end: u32,
    /// Whether a range has been read, so that more are likely.
    pub(super) is_eager: bool,
}

/// The last entry of each key, in order.
pub struct Sorted<'a> {
    bytes: &'a [u8],
    starts: Vec<u64>,
}

/// What a range has yet to read of one run. The greatest is read next.
struct Cursor<'a> {
    /// The last entry of the next key.
    entry: Entry<'a>,
    number: u32,
    run: Run,
    /// The places of the keys after that one.
    rest: Range<usize>,
    is_back: bool,
}

impl Runs {
    #[inline]
    pub(super) const fn is_due(&self, count: u32) -> bool {
        self.is_eager && count - self.end >= TAIL_MAX
    }

    pub(super) fn truncate(&mut self, count: u32) {
        while self.end > count
            && let Some(mut run) = self.all.pop()
        {
            self.end -= run.len() as u32;
            if self.end < count {
                Arc::make_mut(&mut run).retain(|it| *it < count);
                self.all.push(run);
                self.end = count;
            }
        }
    }

    fn add_tail(&mut self, batch: &Batch) {
        let end = batch.slots.len() as u32;
        let tail = batch.sort(std::mem::replace(&mut self.end, end)..end);
        let Some(&first) = tail.first() else { return };
        let precedes = |run: &Run| run.last().is_some_and(|it| batch.key(*it) <= batch.key(first));
        match self.all.last_mut().filter(|it| precedes(it)) {
            Some(run) => Arc::make_mut(run).extend(tail),
            None => self.all.push(Arc::new(tail)),
        }
    }

    /// Keeps the runs few. So ranges pay for the merges, and a batch that is only written has none.
    fn merge(&mut self, batch: &Batch) {
        let mut budget = MERGED_MAX;
        loop {
            let is_due =
                |(older, newer): (usize, usize)| older <= 2 * newer && older + newer <= budget;
            let pairs = self.all.windows(2).map(|it| (it[0].len(), it[1].len()));
            let Some(index) = pairs.enumerate().rfind(|it| is_due(it.1)).map(|it| it.0) else {
                return;
            };
            let mut both = [&self.all[index][..], &self.all[index + 1]].concat();
            // This sort finds the two runs, and keeps equal keys in their order.
            both.sort_by_key(|it| batch.key(*it));
            budget -= both.len();
            self.all.splice(index..index + 2, [Arc::new(both)]);
        }
    }
}

impl Batch {
    /// Takes no lock, so the thread of a flush does not hold up that of the service.
    #[must_use]
    pub fn sorted(&self) -> Sorted<'_> {
        let mut starts = Vec::with_capacity(self.slots.len());
        self.sort_into(0..self.slots.len() as u32, &mut |equal| {
            starts.extend(equal.last().map(|it| u64::from(it.1)))
        });
        // In a loop of its own, the cache misses overlap.
        starts.iter_mut().for_each(|it| *it = self.slots[*it as usize] & !SAVED);
        Sorted { bytes: &self.bytes, starts }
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
        let cursors = runs.all.iter().filter_map(|run| {
            let start = run.partition_point(|it| self.key(*it) < range.start);
            let end = start + self.count_while(&run[start..], false, |key| key < range.end);
            let (run, rest) = (Arc::clone(run), start..end);
            let mut cursor = Cursor { entry: (&[], None), number: 0, run, rest, is_back };
            cursor.advance(self).map(|()| cursor)
        });
        let mut cursors: BinaryHeap<_> = cursors.collect();
        std::iter::from_fn(move || {
            let entry = cursors.peek()?.entry;
            while let Some(mut first) = cursors.peek_mut().filter(|it| it.entry.0 == entry.0) {
                if first.advance(self).is_none() {
                    PeekMut::pop(first);
                }
            }
            Some(entry)
        })
    }

    #[cold]
    pub(super) fn sort_tail(&mut self) {
        let mut runs = std::mem::take(self.runs_mut());
        runs.add_tail(self);
        *self.runs_mut() = runs;
    }

    #[inline]
    fn key(&self, number: u32) -> &[u8] {
        self.entry(number).0
    }

    /// For how many entries at one end of a run the condition holds. Mostly these are few or all.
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
        self.sort_into(numbers, &mut |equal| sorted.extend(equal.iter().map(|it| it.1)));
        sorted
    }

    /// Passes on the entries of one key after the other. A comparison of two keys would miss the
    /// cache twice. So this sorts by eight bytes, and then each group of equal ones by the next.
    fn sort_into(&self, numbers: Range<u32>, on_key: &mut dyn FnMut(&[Word])) {
        let mut words: Vec<_> = numbers.map(|it| (0, it)).collect();
        // The groups still to come, the last first. Their keys begin with `depth` equal bytes.
        let mut groups = Vec::from_iter((!words.is_empty()).then_some((0..words.len(), 0, false)));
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
    /// The entries.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'a>> {
        self.starts.chunks(READ_AHEAD).flat_map(|starts| {
            let entries = starts.iter().map(|it| decode(&self.bytes[*it as usize..]));
            entries.collect::<SmallVec<_, READ_AHEAD>>()
        })
    }
}

impl<'a> Cursor<'a> {
    fn advance(&mut self, batch: &'a Batch) -> Option<()> {
        let rest = &self.run[self.rest.clone()];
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
