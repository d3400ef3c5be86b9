//! [`DiskMap`]: a buffer of changes above the batches and files that have the earlier ones.

use std::collections::VecDeque;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use runtime::tables::{Batch, Bytes, KEY_LENGTH_MAX};

use super::store::{Flush, Input, Store};
use crate::hash::StateHasher;

/// What an entry of a buffer takes besides its bytes.
const ENTRY_BYTES: usize = 32;
/// The room that a journal keeps after a large command, in entries.
const KEPT_CAPACITY: usize = 1 << 12;
/// So many new rows enter the buffer together.
const BACKLOG_MAX: usize = 64;

/// A sorted map of bytes. Each key begins with the byte 0, so that it is not empty and that each
/// range has an end. A clone shares all rows.
///
/// If the disk fails, a read unwinds, and the [`Store`] counts as damaged.
pub struct DiskMap {
    pub(super) buffer: Arc<Batch>,
    /// New rows that count as part of the buffer, but are not sorted into it yet. The rows of an
    /// index go to random places, which are loaded much faster together.
    pub(super) backlog: Vec<(Bytes, Bytes)>,
    /// Whether the buffer may have the entry of a removed key, which a new row would replace.
    has_removals: bool,
    /// The oldest first, each with the version that includes it.
    pub(super) sealed: VecDeque<(Arc<Batch>, Arc<Flush>)>,
    /// The written version before them.
    pub(super) base: Option<Arc<Flush>>,
    pub(super) sums: Sums,
    pub(super) has_filters: bool,
    journal: Option<Journal>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sums {
    pub(super) hash: u64,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    /// The memory of the buffer. It depends only on the buffer's content.
    pub(super) buffered: usize,
}

#[derive(Default)]
struct Journal {
    /// The entry of a key in the buffer before each change.
    entries: Vec<(Bytes, Option<Option<Bytes>>)>,
    sums: Sums,
}

// What clones share is immutable or behind locks.
impl UnwindSafe for DiskMap {}
impl RefUnwindSafe for DiskMap {}

impl DiskMap {
    /// Without filters it is meant only for ranges.
    #[must_use]
    pub fn new(has_filters: bool) -> Self {
        let (buffer, backlog, has_removals, sealed, base, sums, journal) = Default::default();
        Self { buffer, backlog, has_removals, sealed, base, sums, has_filters, journal }
    }

    /// What a row adds to [`Self::hash`].
    #[inline]
    #[must_use]
    pub fn hash_of_row(key: &[u8], value: &[u8]) -> u64 {
        StateHasher::new().bytes(key).bytes(value).finish()
    }

    /// The sum of the hashes of all rows.
    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.sums.hash
    }

    /// How many rows it has, and the length of their keys and values.
    #[must_use]
    pub const fn size(&self) -> (u64, u64) {
        (self.sums.rows, self.sums.bytes)
    }

    /// Whether any rows have left the buffer.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.newest().is_some()
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        if let Some((_, value)) = self.backlog.iter().find(|it| it.0[..] == *key) {
            return Some(value.clone());
        }
        if let Some(value) = self.batches().find_map(|it| it.get(key)) {
            return value.map(Bytes::from_slice);
        }
        let base = self.base.as_ref().filter(|_| key.len() <= KEY_LENGTH_MAX)?;
        base.version()?.get(key).unwrap_or_else(|error| base.fail(&error))
    }

    /// Sets or removes a row. The caller knows its `old` value, often without a read.
    pub fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        assert!(key.first() == Some(&0) && key.len() <= KEY_LENGTH_MAX, "invalid key");
        if old == new {
            return;
        }
        let Sums { hash, rows, bytes, .. } = &mut self.sums;
        for (value, sign) in old.map(|it| (it, u64::MAX)).into_iter().chain(new.map(|it| (it, 1))) {
            *hash = hash.wrapping_add(sign.wrapping_mul(Self::hash_of_row(key, value)));
            *rows = rows.wrapping_add(sign);
            *bytes = bytes.wrapping_add(sign.wrapping_mul((key.len() + value.len()) as u64));
        }
        let earlier = match (old, new) {
            (None, Some(value)) if !self.has_filters && !self.has_removals => {
                self.add_to_backlog(key, value);
                None
            }
            _ => self.set_entry(key, (new.is_some() || self.has_files()).then_some(new)),
        };
        match &mut self.journal {
            Some(journal) => journal.entries.push((Bytes::from_slice(key), earlier)),
            None => Store::spill(self),
        }
    }

    fn add_to_backlog(&mut self, key: &[u8], value: &[u8]) {
        self.sums.buffered += entry_size(key, Some(value));
        self.backlog.push((Bytes::from_slice(key), Bytes::from_slice(value)));
        if self.backlog.len() == BACKLOG_MAX {
            self.sort_in_backlog();
        }
    }

    /// Changes nothing that a read or the sums show, so members may do it at different times.
    pub(super) fn sort_in_backlog(&mut self) {
        if !self.backlog.is_empty() {
            let buffer = Arc::make_mut(&mut self.buffer);
            buffer.prefetch(self.backlog.iter().map(|(key, _)| &key[..]));
            buffer.extend(self.backlog.iter().map(|(key, value)| (&key[..], Some(&value[..]))));
            self.backlog.clear();
        }
    }

    /// Returns the earlier entry.
    pub(super) fn set_entry(
        &mut self,
        key: &[u8],
        entry: Option<Option<&[u8]>>,
    ) -> Option<Option<Bytes>> {
        self.sort_in_backlog();
        self.has_removals |= entry == Some(None);
        self.sums.buffered += entry.map_or(0, |it| entry_size(key, it));
        let buffer = Arc::make_mut(&mut self.buffer);
        let earlier = match entry {
            Some(value) => buffer.insert(key, value),
            None => buffer.remove(key),
        };
        self.sums.buffered -= earlier.as_ref().map_or(0, |it| entry_size(key, it.as_deref()));
        earlier
    }

    /// Makes the present content the one to which [`Self::roll_back`] returns. A seal ends that.
    #[inline]
    pub fn checkpoint(&mut self) {
        let journal = self.journal.get_or_insert_default();
        journal.entries.clear();
        journal.entries.shrink_to(KEPT_CAPACITY);
        journal.sums = self.sums;
    }

    /// False if there is no checkpoint.
    pub fn roll_back(&mut self) -> bool {
        let Some(Journal { entries, sums }) = self.journal.take() else { return false };
        for (key, entry) in entries.iter().rev() {
            self.set_entry(key, entry.as_ref().map(Option::as_deref));
        }
        self.sums = sums;
        true
    }

    /// The buffer and the sealed batches, the newest first.
    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        [&*self.buffer].into_iter().chain(self.sealed.iter().rev().map(|(batch, _)| &**batch))
    }

    pub(crate) const fn buffered(&self) -> usize {
        self.sums.buffered
    }

    /// The version that has all but the buffer.
    pub(crate) fn newest(&self) -> Option<&Arc<Flush>> {
        self.sealed.back().map(|(_, flush)| flush).or(self.base.as_ref())
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        let files =
            self.base.iter().flat_map(|it| it.version()).flat_map(|it| &it.manifest().files);
        files.map(|it| it.length).sum()
    }

    pub(super) fn seal(&mut self, new: impl FnOnce(Input) -> Arc<Flush>) -> Arc<Flush> {
        self.sort_in_backlog();
        let (batch, parent) = (std::mem::take(&mut self.buffer), self.newest().cloned());
        let flush = new(Input { parent, batch: Arc::clone(&batch), has_filters: self.has_filters });
        self.sealed.push_back((batch, Arc::clone(&flush)));
        (self.sums.buffered, self.has_removals, self.journal) = (0, false, None);
        flush
    }

    /// Gives up the batches that are in files by now.
    pub fn settle(&mut self, store: &Store) {
        let count = self.sealed.iter().take_while(|(_, it)| it.version().is_some()).count();
        for (batch, flush) in self.sealed.drain(..count) {
            store.retire((batch, self.base.replace(flush)));
        }
    }
}

fn entry_size(key: &[u8], value: Option<&[u8]>) -> usize {
    ENTRY_BYTES + key.len() + value.map_or(0, <[u8]>::len)
}

impl Clone for DiskMap {
    fn clone(&self) -> Self {
        let (buffer, sealed, base) = (self.buffer.clone(), self.sealed.clone(), self.base.clone());
        Self { buffer, backlog: self.backlog.clone(), sealed, base, journal: None, ..*self }
    }
}

impl fmt::Debug for DiskMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sums.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    /// A map with filters has no backlog.
    #[test]
    fn the_backlog_shows_in_no_read_sum_or_snapshot() {
        let (mut rng, mut maps) = (Rng::new(1, "backlog"), [false, true].map(DiskMap::new));
        let view = |map: &DiskMap| {
            let rows = map.range(DiskMap::everything());
            let records: Vec<_> = map.clone().into_records(true).skip(1).collect();
            let back: Vec<_> = map.range([0, 9][..].into()..[0, 99][..].into()).rev().collect();
            (rows.collect::<Vec<_>>(), back, records, format!("{map:?}"))
        };
        let mut longest = 0;
        for step in 0..4_000_u32 {
            let (key, dice) = ([0, rng.below(256) as u8, rng.below(256) as u8], rng.below(300));
            for map in &mut maps {
                match dice {
                    0 => _ = map.roll_back(),
                    1..5 => map.checkpoint(),
                    5 => _ = map.set_entry(&key, Some(None).filter(|_| step > 3_000)),
                    _ => map.replace(&key, map.get(&key).as_deref(), Some(&step.to_le_bytes())),
                }
            }
            longest = longest.max(maps[0].backlog.len());
            assert_eq!(maps[0].get(&key), maps[1].get(&key));
            assert!(step % 50 != 0 || view(&maps[0]) == view(&maps[1]), "step {step}");
        }
        assert_eq!(longest, BACKLOG_MAX - 1);
    }
}
