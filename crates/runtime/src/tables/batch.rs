//! [`Batch`]: the changes of a tree that are in no file yet.
//!
//! A `BTreeMap` of single entries misses the cache at each level, and allocates for each row. Here
//! it only finds the leaf. A leaf packs its entries, and is searched without reading most of them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use super::Bytes;

/// A leaf is split when it has this many entries.
const ENTRIES_MAX: usize = 64;
/// With fewer, they go to the leaf before it.
const ENTRIES_MIN: usize = 16;
/// Each entry begins with the length of its key, u16, and that of its value, i32: -1 for none.
const HEADER_LENGTH: usize = 6;

/// A key with its new value, or with `None` if it is removed.
type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// Entries in the order of their keys. A clone shares the leaves until they change.
#[derive(Clone, Default)]
pub struct Batch {
    /// By the lowest key that each may have. That of the first is empty.
    leaves: BTreeMap<Bytes, Arc<Leaf>>,
}

#[derive(Clone, Default)]
struct Leaf {
    /// All keys that belong here begin with this many equal bytes.
    prefix_length: usize,
    /// In the order of their keys.
    slots: SmallVec<[Slot; ENTRIES_MAX]>,
    /// The entries in the order of their arrival.
    bytes: Vec<u8>,
    /// How many of these bytes belong to no slot.
    unused: usize,
}

#[derive(Clone, Copy)]
struct Slot {
    /// The four bytes of the key after the prefix.
    head: u32,
    offset: u32,
}

impl Batch {
    /// `None` if the key has no entry.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let (_, leaf) = self.leaf(key)?;
        Some(leaf.entry(leaf.slots[leaf.search(key).ok()?]).1)
    }

    /// Returns the value of the earlier entry.
    pub fn insert(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<Option<Bytes>> {
        if self.leaves.is_empty() {
            self.leaves.insert(Bytes::new(), Arc::default());
        }
        let (start, leaf) = self.leaf_mut(key)?;
        let (index, earlier) = match leaf.search(key) {
            Ok(index) => (index, Some(leaf.remove(index))),
            Err(index) => (index, None),
        };
        leaf.insert(index, (key, value));
        if leaf.slots.len() == ENTRIES_MAX {
            let (start, full) = (start.clone(), std::mem::take(leaf));
            self.split(start, &full);
        }
        earlier
    }

    /// Forgets the entry of a key, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let (start, leaf) = self.leaf_mut(key)?;
        let earlier = leaf.remove(leaf.search(key).ok()?);
        if leaf.slots.len() < ENTRIES_MIN && !start.is_empty() {
            let (start, sparse) = (start.clone(), std::mem::take(leaf));
            self.leaves.remove(&start);
            if let Some((_, before)) = self.leaf_mut(key) {
                *before =
                    before.part(&before.slots, before.prefix_length.min(sparse.prefix_length));
            }
            self.extend(sparse.entries(&sparse.slots));
        }
        Some(earlier)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        self.leaves.values().flat_map(|leaf| leaf.entries(&leaf.slots))
    }

    /// The entries of a range, which must not end before it begins.
    pub fn range(&self, range: Range<Bytes>) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        let first = self.leaf(&range.start).map_or(&[][..], |(start, _)| start);
        let leaves = self.leaves.range::<[u8], _>((Included(first), Excluded(&range.end[..])));
        leaves.flat_map(move |(_, leaf)| {
            let index = |key: &[u8]| leaf.slots.partition_point(|it| leaf.entry(*it).0 < key);
            leaf.entries(&leaf.slots[index(&range.start)..index(&range.end)])
        })
    }

    fn leaf(&self, key: &[u8]) -> Option<(&Bytes, &Arc<Leaf>)> {
        // Rising keys need no search.
        let last = self.leaves.last_key_value().filter(|(start, _)| start[..] <= *key);
        last.or_else(|| self.leaves.range::<[u8], _>((Unbounded, Included(key))).next_back())
    }

    fn leaf_mut(&mut self, key: &[u8]) -> Option<(&Bytes, &mut Leaf)> {
        let end =
            if self.leaves.last_key_value()?.0[..] <= *key { Unbounded } else { Included(key) };
        let (start, leaf) = self.leaves.range_mut::<[u8], _>((Unbounded, end)).next_back()?;
        Some((start, Arc::make_mut(leaf)))
    }

    fn split(&mut self, start: Bytes, full: &Leaf) {
        let (lower, upper) = full.slots.split_at(ENTRIES_MAX / 2);
        let [below, above] = [lower[lower.len() - 1], upper[0]].map(|it| full.entry(it).0);
        let middle = &above[..=common_length(below, above)];
        let next = self.leaves.range::<[u8], _>((Excluded(middle), Unbounded)).next();
        let upper = full.part(upper, next.map_or(0, |(end, _)| common_length(middle, end)));
        let lower = full.part(lower, common_length(&start, middle));
        self.leaves.insert(start, Arc::new(lower));
        self.leaves.insert(Bytes::from_slice(middle), Arc::new(upper));
    }
}

impl<'a> Extend<Entry<'a>> for Batch {
    fn extend<I: IntoIterator<Item = Entry<'a>>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

impl Leaf {
    #[inline]
    fn entry(&self, slot: Slot) -> Entry<'_> {
        let (header, rest) = self.bytes[slot.offset as usize..].split_at(HEADER_LENGTH);
        let (key, rest) = rest.split_at(u16::from_le_bytes([header[0], header[1]]).into());
        let length = i32::from_le_bytes([header[2], header[3], header[4], header[5]]);
        (key, usize::try_from(length).ok().map(|length| &rest[..length]))
    }

    fn entries<'a>(&'a self, slots: &'a [Slot]) -> impl DoubleEndedIterator<Item = Entry<'a>> {
        slots.iter().map(|it| self.entry(*it))
    }

    fn head(&self, key: &[u8]) -> u32 {
        let byte = |index| key.get(self.prefix_length + index).copied().unwrap_or(0);
        u32::from_be_bytes(std::array::from_fn(byte))
    }

    /// Like `binary_search`, whose cache misses would come one after another.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let head = self.head(key);
        let start = self.slots.iter().filter(|it| it.head < head).count();
        let end = start + self.slots[start..].iter().take_while(|it| it.head == head).count();
        // In an index, a new entry is mostly the last of those that begin alike.
        if start == end || self.entry(self.slots[end - 1]).0 < key {
            return Err(end);
        }
        let found = self.slots[start..end].binary_search_by(|it| self.entry(*it).0.cmp(key));
        found.map(|it| start + it).map_err(|it| start + it)
    }

    fn insert(&mut self, index: usize, (key, value): Entry<'_>) {
        let offset = u32::try_from(self.bytes.len()).expect("the length of a row is limited");
        self.slots.insert(index, Slot { head: self.head(key), offset });
        self.bytes.reserve(stored_length((key, value)));
        self.bytes.extend_from_slice(&(key.len() as u16).to_le_bytes());
        self.bytes.extend_from_slice(&value.map_or(-1, |it| it.len() as i32).to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    fn remove(&mut self, index: usize) -> Option<Bytes> {
        let slot = self.slots.remove(index);
        let value = self.entry(slot).1.map(Bytes::from_slice);
        self.unused += stored_length(self.entry(slot));
        if self.unused > self.bytes.len() / 3 {
            *self = self.part(&self.slots, self.prefix_length);
        }
        value
    }

    /// A new leaf with some of the entries.
    fn part(&self, slots: &[Slot], prefix_length: usize) -> Self {
        let bytes = Vec::with_capacity(self.entries(slots).map(stored_length).sum());
        let mut part = Self { prefix_length, bytes, ..Self::default() };
        self.entries(slots).enumerate().for_each(|(index, entry)| part.insert(index, entry));
        part
    }
}

fn stored_length((key, value): Entry<'_>) -> usize {
    HEADER_LENGTH + key.len() + value.map_or(0, <[u8]>::len)
}

fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Rng;

    type Model = BTreeMap<Bytes, Option<Bytes>>;

    /// Few letters make keys that begin with each other, or differ only in zeros at the end.
    fn bytes(rng: &mut Rng) -> Bytes {
        let prefix = std::iter::repeat_n(1, 20 * rng.below(3) as usize);
        prefix.chain((0..rng.below(9)).map(|_| [0, 1, 255][rng.below(3) as usize])).collect()
    }

    fn borrowed<'a>((key, value): (&'a Bytes, &'a Option<Bytes>)) -> Entry<'a> {
        (key, value.as_deref())
    }

    #[test]
    fn it_equals_a_map_while_it_grows_and_shrinks_and_a_clone_stays_as_it_was() {
        let (mut rng, mut batch, mut model) =
            (Rng::new(1, "batch"), Batch::default(), Model::new());
        for round in 0..40 {
            let (clone, cloned) = (batch.clone(), model.clone());
            for _ in 0..3_000 {
                let (key, value) = (bytes(&mut rng), rng.chance(0.9).then(|| bytes(&mut rng)));
                assert_eq!(batch.get(&key), model.get(&key).map(Option::as_deref));
                if rng.chance(if round % 5 == 4 { 0.05 } else { 0.9 }) {
                    assert_eq!(batch.insert(&key, value.as_deref()), model.insert(key, value));
                } else {
                    let key = model.range(key.clone()..).next().map_or(key, |it| it.0.clone());
                    assert_eq!(batch.remove(&key), model.remove(&key));
                }
            }
            for _ in 0..50 {
                let (one, other) = (bytes(&mut rng), bytes(&mut rng));
                let range = one.clone().min(other.clone())..one.max(other);
                assert!(
                    batch.range(range.clone()).rev().eq(model.range(range).rev().map(borrowed))
                );
            }
            assert!(clone.iter().eq(cloned.iter().map(borrowed)));
        }
    }

    #[test]
    fn its_memory_follows_its_entries_and_not_their_history() {
        let mut batch = Batch::default();
        for number in 0..100_000_u64 {
            batch.insert(&[0], Some(&[7; 100]));
            batch.insert(&(number + 500).to_be_bytes(), Some(&[7; 100]));
            if number % 100 != 0 {
                batch.remove(&number.to_be_bytes());
            }
        }
        let taken = batch.leaves.values().map(|it| size_of::<Leaf>() + it.bytes.capacity());
        assert!(taken.sum::<usize>() < 3 * batch.iter().map(stored_length).sum::<usize>());
    }
}
