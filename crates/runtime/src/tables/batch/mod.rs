//! [`Batch`]: the changes of a tree that are in no file yet.
//!
//! A `BTreeMap` of single entries misses the cache at each level, and allocates for each row. Here
//! a leaf packs its entries, and is searched without reading most of them.

mod directory;

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use super::Bytes;
use directory::{Directory, Place};

/// A leaf is split when it has this many entries.
const ENTRIES_MAX: usize = 64;
/// With fewer, they go to the leaf before it.
const ENTRIES_MIN: usize = 16;
/// A new leaf gets at most this much memory for entries to come.
const SPARE_BYTES_MAX: usize = 4096;
/// Each entry begins with the length of its key, u16, and that of its value, i32: -1 for none.
const HEADER_LENGTH: usize = 6;

/// A key with its new value, or with `None` if it is removed.
type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// Entries in the order of their keys. A clone shares the leaves until they change.
#[derive(Clone)]
pub struct Batch {
    leaves: Directory<Arc<Leaf>>,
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
        let leaf = self.leaves.get(self.leaves.find(key));
        Some(leaf.entry(leaf.slots[leaf.search(key).ok()?]).1)
    }

    /// Returns the value of the earlier entry.
    pub fn insert(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<Option<Bytes>> {
        let place = self.leaves.find(key);
        // `make_mut` waits for all earlier reads and writes. So the memory that the insert needs is
        // read before it, where the cache misses overlap.
        let shared = self.leaves.get_mut(place);
        black_box(shared.bytes.last().copied());
        let found = shared.search(key);
        let leaf = Arc::make_mut(shared);
        let (index, earlier) = match found {
            Ok(index) => (index, Some(leaf.remove(index))),
            Err(index) => (index, None),
        };
        leaf.insert(index, (key, value));
        if leaf.slots.len() == ENTRIES_MAX {
            // Rising keys would never fill the lower half.
            let is_rising = index == ENTRIES_MAX - 1 && place == self.leaves.last();
            self.split(place, if is_rising { ENTRIES_MAX - 1 } else { ENTRIES_MAX / 2 });
        }
        earlier
    }

    /// Loads the memory that inserts of these keys need. Each insert would wait for two cache
    /// misses, one after the other. Here the misses of all keys overlap.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        const SLOTS_IN_LINE: usize = 64 / size_of::<Slot>();
        let leaves: SmallVec<[&Leaf; 64]> =
            keys.map(|key| &**self.leaves.get(self.leaves.find(key))).collect();
        leaves.iter().for_each(|leaf| _ = black_box((leaf.bytes.len(), leaf.slots.len())));
        for leaf in leaves {
            black_box(leaf.bytes.last().copied());
            leaf.slots.iter().step_by(SLOTS_IN_LINE).for_each(|it| _ = black_box(it.head));
        }
    }

    /// Forgets the entry of a key, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let place = self.leaves.find(key);
        let leaf = Arc::make_mut(self.leaves.get_mut(place));
        let earlier = leaf.remove(leaf.search(key).ok()?);
        if leaf.slots.len() < ENTRIES_MIN && !self.leaves.start(place).is_empty() {
            let sparse = self.leaves.remove(place);
            let before = self.leaves.get_mut(self.leaves.find(key));
            let prefix_length = before.prefix_length.min(sparse.prefix_length);
            *before = Arc::new(before.part(&before.slots, prefix_length, false));
            self.extend(sparse.entries(&sparse.slots));
        }
        Some(earlier)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        let leaves = self.leaves.between(self.leaves.find(&[]), self.leaves.last());
        leaves.flat_map(|leaf| leaf.entries(&leaf.slots))
    }

    /// The entries of a range, which must not end before it begins.
    pub fn range(&self, range: Range<Bytes>) -> impl DoubleEndedIterator<Item = Entry<'_>> {
        let [first, last] = [&range.start, &range.end].map(|it| self.leaves.find(it));
        self.leaves.between(first, last).flat_map(move |leaf| {
            let index = |key: &[u8]| leaf.slots.partition_point(|it| leaf.entry(*it).0 < key);
            leaf.entries(&leaf.slots[index(&range.start)..index(&range.end)])
        })
    }

    /// Leaves `count` entries in the leaf.
    fn split(&mut self, place: Place, count: usize) {
        let full = Arc::clone(self.leaves.get(place));
        let (lower, upper) = full.slots.split_at(count);
        let [below, above] = [lower[count - 1], upper[0]].map(|it| full.entry(it).0);
        let middle = &above[..=common_length(below, above)];
        let part = |slots, prefix| Arc::new(full.part(slots, prefix, count == ENTRIES_MAX / 2));
        let upper = part(upper, self.leaves.end(place).map_or(0, |it| common_length(middle, it)));
        *self.leaves.get_mut(place) = part(lower, common_length(self.leaves.start(place), middle));
        self.leaves.insert_after(place, middle, upper);
    }
}

impl Default for Batch {
    fn default() -> Self {
        Self { leaves: Directory::new(Arc::default()) }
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

    #[inline]
    fn head(&self, key: &[u8]) -> u32 {
        (first_word(&key[self.prefix_length..]) >> 32) as u32
    }

    /// Like `binary_search`, whose cache misses would come one after another.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let head = self.head(key);
        // Sums of this width are computed for several slots at once.
        let (below, above) = self.slots.iter().fold((0, 0), |(below, above), it| {
            (below + u32::from(it.head < head), above + u32::from(it.head > head))
        });
        let (start, end) = (below as usize, self.slots.len() - above as usize);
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
            *self = self.part(&self.slots, self.prefix_length, false);
        }
        value
    }

    /// A new leaf with some of the entries, and perhaps with memory for as many more.
    fn part(&self, slots: &[Slot], prefix_length: usize, will_grow: bool) -> Self {
        let length: usize = self.entries(slots).map(stored_length).sum();
        let bytes =
            Vec::with_capacity(length + usize::from(will_grow) * length.min(SPARE_BYTES_MAX));
        let mut part = Self { prefix_length, bytes, ..Self::default() };
        for &slot in slots {
            let entry = self.entry(slot);
            part.slots.push(Slot { head: part.head(entry.0), offset: part.bytes.len() as u32 });
            part.bytes
                .extend_from_slice(&self.bytes[slot.offset as usize..][..stored_length(entry)]);
        }
        part
    }
}

fn stored_length((key, value): Entry<'_>) -> usize {
    HEADER_LENGTH + key.len() + value.map_or(0, <[u8]>::len)
}

/// The first eight bytes, filled up with zeros. Lower bytes never give a higher word.
#[inline]
fn first_word(bytes: &[u8]) -> u64 {
    let short = || bytes.iter().rev().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56);
    bytes.first_chunk().map_or_else(short, |it| u64::from_be_bytes(*it))
}

fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
        let leaves = batch.leaves.between(batch.leaves.find(&[]), batch.leaves.last());
        let taken = leaves.map(|it| size_of::<Leaf>() + it.bytes.capacity());
        assert!(taken.sum::<usize>() < 3 * batch.iter().map(stored_length).sum::<usize>());
    }
}
