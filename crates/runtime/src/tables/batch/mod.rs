//! [`Batch`]: the changes of a tree that are in no file yet.
//!
//! A change appends to one array. The entries are sorted only when a range or a flush needs that.

mod order;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, PoisonError};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Place;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use order::Runs;
pub use order::Sorted;

/// Each entry begins with the length of its key, u16, and that of its value, i32: -1 for none.
const HEADER_LENGTH: usize = 6;
/// The memory of an entry's slot and of its place in a run.
const SLOT_BYTES: usize = 12;
/// The same of its place in the hash table.
const HASH_BYTES: usize = 12;
/// Set in a slot whose value at the checkpoint is in the journal.
const SAVED: u64 = 1 << 63;
/// Less garbage is not worth a copy, and a smaller array grows by this much.
const SPARE_BYTES: usize = 32 << 10;

/// So many entries with rising keys get their places in the hash table together.
const RISEN_MAX: u32 = if cfg!(test) { 4 } else { 64 };
/// One entry in so many is compared with an earlier one, which is rarely in the cache.
const FALLEN_STEP: u32 = 13;

/// A key with its new value, or with `None` if it is removed.
pub type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// Entries in the order of their arrival. Their numbers count from 0.
pub struct Batch {
    bytes: Vec<u8>,
    /// How many of these bytes belong to no entry.
    garbage: usize,
    /// Where each entry begins.
    slots: Vec<u64>,
    /// With this, a key has one entry, which changes in place. Without it, the last one counts.
    keys: Option<Keys>,
    fallen_bytes: usize,
    runs: Mutex<Runs>,
    journal: Journal,
}

#[derive(Clone)]
struct Keys {
    /// Callers choose keys, so they must not know which ones collide. No result depends on it.
    seed: u64,
    /// The hash and the number of each entry.
    table: HashTable<(u32, u32)>,
    /// So many entries are in the table. Each later one has a higher key than all before it.
    count: u32,
    /// The entry with the highest key. Keys that rise need only be compared with that.
    highest: Option<u32>,
}

#[derive(Default)]
struct Journal {
    /// At the checkpoint.
    count: usize,
    fallen_bytes: usize,
    highest: Option<u32>,
    /// The entries of that time which have changed, each with where its copy begins in `bytes`.
    saved: Vec<(u32, usize)>,
    bytes: Vec<u8>,
}

impl Batch {
    /// Without `has_look_ups`, [`Self::get`] is as slow as a range, and an insert is faster.
    #[must_use]
    pub fn new(has_look_ups: bool) -> Self {
        let keys = || Keys {
            seed: RandomState::new().hash_one(0),
            table: HashTable::new(),
            count: 0,
            highest: None,
        };
        let (bytes, garbage, slots, fallen_bytes, runs, journal) = Default::default();
        Self { bytes, garbage, slots, keys: has_look_ups.then(keys), fallen_bytes, runs, journal }
    }

    /// Leaves an empty batch that expects the same use.
    #[must_use]
    pub fn take(&mut self) -> Self {
        let mut next = Self::new(self.keys.is_some());
        next.runs_mut().is_eager = self.runs_mut().is_eager;
        if let Some(keys) = &mut next.keys {
            keys.table = HashTable::with_capacity(self.slots.len() / 2);
        }
        self.journal = Journal::default();
        std::mem::replace(self, next)
    }

    /// Whether it has no entry.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// About its memory. Only the inserts that were not rolled back decide that.
    #[inline]
    #[must_use]
    pub const fn size(&self) -> usize {
        let entry_bytes = SLOT_BYTES + if self.keys.is_some() { HASH_BYTES } else { 0 };
        self.bytes.len() - self.garbage + self.slots.len() * entry_bytes
    }

    /// About the size of the entries whose key was below that of a much earlier one. It is next to
    /// nothing for keys that rise, also if they overtake each other, and half for random ones.
    #[must_use]
    pub const fn fallen_bytes(&self) -> usize {
        self.fallen_bytes
    }

    /// `None` if the key has no entry.
    #[inline]
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let Some(Keys { seed, table, count, highest }) = &self.keys else {
            return self.range(key..&[key, &[0]].concat(), false).next().map(|it| it.1);
        };
        let (risen, at) = (&self.slots[*count as usize..], |it: &u64| {
            decode(&self.bytes[(it & !SAVED) as usize..])
        });
        if key > self.entry((*highest)?).0 {
            return None;
        } else if risen.first().is_some_and(|it| key >= at(it).0) {
            return Some(at(&risen[risen.binary_search_by_key(&key, |it| at(it).0).ok()?]).1);
        }
        let hash = hash_of(key, *seed);
        let is_it = |it: &(u32, u32)| it.0 == hash && self.entry(it.1).0 == key;
        Some(self.entry(table.find(widen(hash), is_it)?.1).1)
    }

    /// Brings the places of these keys into the processor's cache, so that the misses overlap.
    pub fn prefetch(&self, keys: &[&[u8]]) {
        let Some(Keys { seed, table, highest: Some(highest), .. }) = &self.keys else { return };
        let highest = self.entry(*highest).0;
        let is_near = |key: &&&[u8]| table.iter_hash(widen(hash_of(key, *seed))).next().is_some();
        std::hint::black_box(keys.iter().filter(|it| **it <= highest).filter(is_near).count());
    }

    /// Returns whether that has added an entry.
    #[inline]
    pub fn insert(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        let Self { bytes, slots, keys, .. } = self;
        let number = slots.len() as u32;
        if let Some(keys) = keys
            && keys.needs_place(key, bytes, slots)
        {
            let Keys { seed, table, count, .. } = keys;
            let hash = hash_of(key, *seed);
            let is_it = |it: &(u32, u32)| it.0 == hash && read(bytes, slots, it.1).0 == key;
            match table.entry(widen(hash), is_it, |it| widen(it.0)) {
                Place::Vacant(place) => {
                    place.insert((hash, number));
                    *count += 1;
                }
                Place::Occupied(place) => {
                    let number = place.get().1;
                    self.change(number, (key, value));
                    return false;
                }
            }
        }
        if number % FALLEN_STEP == FALLEN_STEP - 1 && key < self.entry(number / 2).0 {
            self.fallen_bytes += FALLEN_STEP as usize * (SLOT_BYTES + stored_length((key, value)));
        }
        self.slots.push(append(&mut self.bytes, (key, value)));
        if self.runs_mut().is_due(number + 1) {
            self.update_runs(Runs::add_tail);
        }
        true
    }

    /// The entries in the order of their arrival.
    pub fn arrivals(&self) -> impl ExactSizeIterator<Item = Entry<'_>> {
        (0..self.slots.len() as u32).map(|it| self.entry(it))
    }

    /// Makes the present entries those to which [`Self::roll_back`] returns.
    #[inline]
    pub fn checkpoint(&mut self) {
        let Journal { count, fallen_bytes, highest, saved, bytes } = &mut self.journal;
        *highest = self.keys.as_ref().and_then(|it| it.highest);
        (*count, *fallen_bytes) = (self.slots.len(), self.fallen_bytes);
        if !saved.is_empty() {
            saved.drain(..).for_each(|(number, _)| self.slots[number as usize] &= !SAVED);
            bytes.clear();
            saved.shrink_to(SPARE_BYTES);
            bytes.shrink_to(SPARE_BYTES);
        }
    }

    /// Passes the key of each entry that it changes to `on_key`.
    pub fn roll_back(&mut self, mut on_key: impl FnMut(&[u8])) {
        let Journal { count, fallen_bytes, highest, saved, bytes } =
            std::mem::take(&mut self.journal);
        for number in (count as u32..self.slots.len() as u32).rev() {
            let entry = read(&self.bytes, &self.slots, number);
            on_key(entry.0);
            if let Some(Keys { seed, table, .. }) = &mut self.keys
                && let Ok(it) =
                    table.find_entry(widen(hash_of(entry.0, *seed)), |it| it.1 == number)
            {
                it.remove();
            }
            self.release(number);
        }
        self.slots.truncate(count);
        self.keys
            .iter_mut()
            .for_each(|it| (it.count, it.highest) = (it.count.min(count as u32), highest));
        self.update_runs(Runs::truncate);
        for (number, start) in saved {
            let entry = decode(&bytes[start..]);
            on_key(entry.0);
            self.slots[number as usize] &= !SAVED;
            self.change(number, entry);
        }
        self.fallen_bytes = fallen_bytes;
        self.collect_garbage();
    }

    #[inline]
    fn entry(&self, number: u32) -> Entry<'_> {
        read(&self.bytes, &self.slots, number)
    }

    #[inline]
    fn runs_mut(&mut self) -> &mut Runs {
        self.runs.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&mut self, number: u32, new: Entry<'_>) {
        let (slot, length) = (self.slots[number as usize], stored_length(self.entry(number)));
        let (start, mut flag) = ((slot & !SAVED) as usize, slot & SAVED);
        if flag == 0 && (number as usize) < self.journal.count {
            self.journal.saved.push((number, self.journal.bytes.len()));
            self.journal.bytes.extend_from_slice(&self.bytes[start..][..length]);
            flag = SAVED;
        }
        if let Some(freed) = length.checked_sub(stored_length(new)) {
            let (place, value) = (&mut self.bytes[start..], new.1.unwrap_or_default());
            place[..HEADER_LENGTH].copy_from_slice(&header(new));
            place[HEADER_LENGTH + new.0.len()..][..value.len()].copy_from_slice(value);
            self.garbage += freed;
            self.slots[number as usize] = start as u64 | flag;
        } else {
            self.release(number);
            self.slots[number as usize] = append(&mut self.bytes, new) | flag;
        }
        self.collect_garbage();
    }

    /// Gives up the bytes of an entry.
    fn release(&mut self, number: u32) {
        let start = (self.slots[number as usize] & !SAVED) as usize;
        match stored_length(self.entry(number)) {
            length if start + length == self.bytes.len() => self.bytes.truncate(start),
            length => self.garbage += length,
        }
    }

    #[inline]
    fn collect_garbage(&mut self) {
        if self.garbage > SPARE_BYTES + self.bytes.len() / 3 {
            let mut bytes = Vec::with_capacity(self.bytes.len() - self.garbage);
            for slot in &mut self.slots {
                let entry = decode(&self.bytes[(*slot & !SAVED) as usize..]);
                *slot = append(&mut bytes, entry) | *slot & SAVED;
            }
            (self.bytes, self.garbage) = (bytes, 0);
        }
    }
}

impl Keys {
    /// Precedes an insert. False if the key is the highest, and can wait for its place.
    #[inline]
    fn needs_place(&mut self, key: &[u8], bytes: &[u8], slots: &[u64]) -> bool {
        let end = slots.len() as u32;
        let is_highest = self.highest.is_none_or(|it| key > read(bytes, slots, it).0);
        if !is_highest || end - self.count >= RISEN_MAX {
            // In a loop of its own, the cache misses overlap.
            for number in std::mem::replace(&mut self.count, end)..end {
                let hash = hash_of(read(bytes, slots, number).0, self.seed);
                self.table.insert_unique(widen(hash), (hash, number), |it| widen(it.0));
            }
        }
        if is_highest {
            self.highest = Some(end);
        }
        !is_highest
    }
}

/// A clone has no checkpoint.
impl Clone for Batch {
    fn clone(&self) -> Self {
        Self {
            bytes: self.bytes.clone(),
            slots: self.slots.iter().map(|it| it & !SAVED).collect(),
            keys: self.keys.clone(),
            runs: Mutex::new(self.runs.lock().unwrap_or_else(PoisonError::into_inner).clone()),
            journal: Journal::default(),
            ..*self
        }
    }
}

#[inline]
fn hash_of(key: &[u8], seed: u64) -> u32 {
    xxh3_64_with_seed(key, seed) as u32
}

/// The table uses the lowest and the highest bits.
#[inline]
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[inline]
fn read<'a>(bytes: &'a [u8], slots: &[u64], number: u32) -> Entry<'a> {
    decode(&bytes[(slots[number as usize] & !SAVED) as usize..])
}

#[inline]
fn decode(bytes: &[u8]) -> Entry<'_> {
    let (header, rest) = bytes.split_at(HEADER_LENGTH);
    let (key, rest) = rest.split_at(u16::from_le_bytes([header[0], header[1]]).into());
    let length = i32::from_le_bytes([header[2], header[3], header[4], header[5]]);
    (key, usize::try_from(length).ok().map(|length| &rest[..length]))
}

#[inline]
fn header((key, value): Entry<'_>) -> [u8; HEADER_LENGTH] {
    let [a, b] = (key.len() as u16).to_le_bytes();
    let [c, d, e, f] = value.map_or(-1, |it| it.len() as i32).to_le_bytes();
    [a, b, c, d, e, f]
}

/// Returns where the entry begins.
#[inline]
fn append(bytes: &mut Vec<u8>, entry: Entry<'_>) -> u64 {
    let (start, length) = (bytes.len(), stored_length(entry));
    // Limits such as `ulimit -d` also count memory that is only reserved.
    if bytes.capacity() - start < length {
        bytes.reserve_exact(length + start.min(SPARE_BYTES).max(start / 4));
    }
    bytes.extend_from_slice(&header(entry));
    bytes.extend_from_slice(entry.0);
    bytes.extend_from_slice(entry.1.unwrap_or_default());
    start as u64
}

#[inline]
fn stored_length((key, value): Entry<'_>) -> usize {
    HEADER_LENGTH + key.len() + value.map_or(0, <[u8]>::len)
}
