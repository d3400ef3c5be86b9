//! [`DiskMap`]: a buffer of changes above the batches and files that have the earlier ones.

use std::collections::VecDeque;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex, PoisonError};

use runtime::tables::{Batch, Bytes, KEY_LENGTH_MAX};
use wire::position::Position;

use super::flush::Flush;
use super::gaps::Gaps;
use super::{Store, meter};
use crate::hash::StateHasher;

/// A sorted map of bytes. Each key begins with the byte 0, so that it is not empty and that each
/// range has an end. A clone shares all rows but those in the buffer.
///
/// If the disk fails, a read unwinds, and the [`Store`] counts as damaged.
pub struct DiskMap {
    pub(super) buffer: Batch,
    /// The oldest first, each with the version that includes it.
    pub(super) sealed: VecDeque<(Arc<Batch>, Arc<Flush>)>,
    /// The written version before them.
    pub(super) base: Option<Arc<Flush>>,
    pub(super) sums: Sums,
    pub(super) has_filters: bool,
    pub(super) gaps: Mutex<Gaps>,
    checkpoint: Option<Sums>,
    watch: Option<Box<Watch>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sums {
    pub(super) hash: u64,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    /// The bytes of the rows outside of the buffer that it replaces or removes.
    pub(super) hidden_bytes: u64,
}

/// The rows of a map that have changed since [`DiskMap::watch`].
pub struct Watch {
    /// As it was given.
    pub id: usize,
    /// Each with the value that it had then.
    pub earlier: Batch,
}

// What clones share is immutable or behind locks.
impl UnwindSafe for DiskMap {}
impl RefUnwindSafe for DiskMap {}

impl DiskMap {
    /// Without filters it is meant only for ranges.
    #[must_use]
    pub fn new(has_filters: bool) -> Self {
        let (sealed, base, sums, gaps, checkpoint, watch) = Default::default();
        let buffer = Batch::new(has_filters);
        Self { buffer, sealed, base, sums, has_filters, gaps, checkpoint, watch }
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

    /// As it was created.
    #[must_use]
    pub const fn has_filters(&self) -> bool {
        self.has_filters
    }

    /// Whether any rows have left the buffer.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.newest().is_some()
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.batches().find_map(|it| it.get(key)) {
            return value.map(Bytes::from);
        }
        let base = self.base.as_ref().filter(|_| key.len() <= KEY_LENGTH_MAX)?;
        let mut attempts = 0;
        loop {
            match base.version()?.get(key) {
                Ok(value) => return value,
                Err(error) => base.prepare_retry(&error, &mut attempts),
            }
        }
    }

    /// Sets or removes a row. The caller knows its `old` value, often without a read.
    pub fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        assert!(key.first() == Some(&0) && key.len() <= KEY_LENGTH_MAX, "invalid key");
        if old == new {
            return;
        }
        let Sums { hash, rows, bytes, hidden_bytes } = &mut self.sums;
        for (value, sign) in old.map(|it| (it, u64::MAX)).into_iter().chain(new.map(|it| (it, 1))) {
            *hash = hash.wrapping_add(sign.wrapping_mul(Self::hash_of_row(key, value)));
            *rows = rows.wrapping_add(sign);
            *bytes = bytes.wrapping_add(sign.wrapping_mul((key.len() + value.len()) as u64));
        }
        meter::add_entry(key.len() + new.map_or(0, <[u8]>::len));
        let is_added = self.buffer.insert(key, new);
        match old {
            Some(old) if is_added => *hidden_bytes += (key.len() + old.len()) as u64,
            Some(_) => {}
            None => self.gaps.get_mut().unwrap_or_else(PoisonError::into_inner).split_at(key),
        }
        if let Some(watch) = self.watch.as_mut().filter(|it| it.earlier.get(key).is_none()) {
            watch.earlier.insert(key, old);
        }
        if self.checkpoint.is_none() {
            Store::spill(self);
        }
    }

    /// Makes the present content the one to which [`Self::roll_back`] returns. A seal ends that.
    #[inline]
    pub fn checkpoint(&mut self) {
        self.buffer.checkpoint();
        self.checkpoint = Some(self.sums);
    }

    /// False if there is no checkpoint.
    pub fn roll_back(&mut self) -> bool {
        let Some(sums) = self.checkpoint.take() else { return false };
        let gaps = self.gaps.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.buffer.roll_back(|key| gaps.split_at(key));
        self.sums = sums;
        true
    }

    /// Begins a watch with this id, or none, and returns the one that has run so far. No undo may
    /// lead to before a change that this returns. A clone is not watched.
    pub fn watch(&mut self, id: Option<usize>) -> Option<Watch> {
        let next = id.map(|id| Box::new(Watch { id, earlier: Batch::new(true) }));
        std::mem::replace(&mut self.watch, next).map(|it| *it)
    }

    /// The buffer and the sealed batches, the newest first.
    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        [&self.buffer].into_iter().chain(self.sealed.iter().rev().map(|(batch, _)| &**batch))
    }

    /// The memory of its buffer.
    #[must_use]
    pub const fn buffered(&self) -> usize {
        self.buffer.size()
    }

    /// The memory of the batches that it keeps although they are in files.
    pub(crate) fn held_bytes(&self) -> usize {
        let written = self.sealed.iter().filter(|(_, it)| it.version().is_some());
        written.map(|(batch, _)| batch.size()).sum()
    }

    /// The version that has all but the buffer.
    pub(crate) fn newest(&self) -> Option<&Arc<Flush>> {
        self.sealed.back().map(|(_, flush)| flush).or(self.base.as_ref())
    }

    /// The last version that is written.
    pub(crate) fn written(&self) -> Option<&Arc<dyn runtime::tables::Version>> {
        self.sealed.iter().rev().map(|it| &it.1).chain(&self.base).find_map(|it| it.version())
    }

    /// Returns the buffer. The caller has to [add](Self::add_batch) it.
    pub(super) fn take_buffer(&mut self) -> Batch {
        (self.sums.hidden_bytes, self.checkpoint) = (0, None);
        self.buffer.take()
    }

    /// Puts a batch below the buffer.
    pub(super) fn add_batch(&mut self, store: &Store, batch: Arc<Batch>) -> Arc<Flush> {
        let flush = store.plan(self.newest().cloned(), &batch, self.has_filters);
        self.sealed.push_back((batch, Arc::clone(&flush)));
        flush
    }

    /// Leaves the buffer of a map without files as a snapshot restores it.
    pub(super) fn repack(&mut self) {
        let old = self.take_buffer();
        for (key, value) in old.sorted().iter().filter(|it| it.1.is_some()) {
            self.buffer.insert(key, value);
        }
    }

    /// Gives up the batches that are in files by now, unless they follow the version at `held`.
    pub fn settle(&mut self, store: &Store, held: Option<Position>) {
        while self.base.as_ref().is_none_or(|it| held.is_none() || it.pinned_at() != held)
            && self.sealed.front().is_some_and(|it| it.1.version().is_some())
            && let Some((batch, flush)) = self.sealed.pop_front()
        {
            store.retire((batch, self.base.replace(flush)));
        }
    }

    /// The version below its batches.
    pub(crate) const fn base(&self) -> Option<&Arc<Flush>> {
        self.base.as_ref()
    }

    /// Replaces that by one with the same rows, and flushes the batches again.
    pub(crate) fn rebase(&mut self, store: &Store, base: Arc<Flush>) {
        let sealed = std::mem::take(&mut self.sealed);
        store.retire(self.base.replace(base));
        for (batch, flush) in sealed {
            self.add_batch(store, batch).inherit_pin(&flush);
            store.retire(flush);
        }
    }
}

impl Clone for DiskMap {
    fn clone(&self) -> Self {
        meter::add_clone();
        let (buffer, sealed, base) = (self.buffer.clone(), self.sealed.clone(), self.base.clone());
        let (gaps, checkpoint, watch) = Default::default();
        Self { buffer, sealed, base, gaps, checkpoint, watch, ..*self }
    }
}

impl fmt::Debug for DiskMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sums.fmt(formatter)
    }
}
