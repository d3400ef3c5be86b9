//! The interface of `buffer` and `region` for loom, a model checker that tries the possible orders
//! of atomic accesses.
//!
//! Loom has its own atomics, which cannot be placed over raw bytes. So a region is a table of
//! 8-byte cells. The first load or store of a cell creates it. `copy_out` reads zeros where no cell
//! exists, as in a new region. Stores of less than 8 bytes are read-modify-writes of their cell.
//! Before a model starts its threads, it calls [`Region::touch`] for the memory that they share.
//! Otherwise loom reports an error if one thread creates a cell and another one uses it.
//!
//! Each model runs twice. In the first run, loads and stores are plain, so threads may see stale
//! values. But loom remembers only the last load of a cell. Suppose that thread A loads a cell, and
//! thread B then loads the cell and stores to it. Loom now remembers only the load by thread B. So
//! it does not try the order in which the store comes before the load by thread A. The second run
//! uses [`Region::interleaved`] memory: every access is a read-modify-write, and loom tries both
//! orders of any two accesses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use loom::sync::atomic::{AtomicU64, Ordering, fence};

/// Memory whose accesses the model checker observes.
pub struct Region {
    cells: Mutex<BTreeMap<usize, Arc<AtomicU64>>>,
    length: usize,
    /// Whether every load and store is a read-modify-write.
    is_interleaved: bool,
}

impl Region {
    /// `length` zero bytes.
    #[must_use]
    pub fn heap(length: usize) -> Arc<Self> {
        Arc::new(Self { cells: Mutex::default(), length, is_interleaved: false })
    }

    /// `length` zero bytes whose loads and stores are all read-modify-writes.
    #[must_use]
    pub fn interleaved(length: usize) -> Arc<Self> {
        Arc::new(Self { cells: Mutex::default(), length, is_interleaved: true })
    }

    /// Length in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// Creates the cells of a range of bytes.
    pub fn touch(&self, range: std::ops::Range<usize>) {
        range.step_by(8).for_each(|offset| drop(self.cell(offset)));
    }

    fn cell(&self, offset: usize) -> Arc<AtomicU64> {
        let mut cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(cells.entry(offset / 8).or_insert_with(|| Arc::new(AtomicU64::new(0))))
    }

    fn store_cell(&self, cell: &AtomicU64, value: u64, order: Ordering) {
        match self.is_interleaved {
            true => drop(cell.swap(value, order)),
            false => cell.store(value, order),
        }
    }

    fn has_cell(&self, offset: usize) -> bool {
        let cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        cells.contains_key(&(offset / 8))
    }

    /// The existing cells of a range, which begins and ends at a multiple of 8.
    fn existing_cells(&self, offset: usize, length: usize) -> Vec<Arc<AtomicU64>> {
        let cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        cells.range(offset / 8..(offset + length) / 8).map(|(_, cell)| Arc::clone(cell)).collect()
    }
}

/// A range of a [`Region`]; see `buffer::AtomicBuffer` of ordinary builds.
#[derive(Clone)]
pub struct AtomicBuffer {
    offset: usize,
    length: usize,
    region: Arc<Region>,
}

impl std::fmt::Debug for AtomicBuffer {
    fn fmt(&self, target: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(target, "AtomicBuffer({} bytes)", self.length)
    }
}

#[allow(missing_docs)] // The same methods as in ordinary builds.
impl AtomicBuffer {
    #[must_use]
    pub fn new(region: Arc<Region>) -> Self {
        Self { offset: 0, length: region.length, region }
    }

    #[must_use]
    pub fn slice(&self, offset: usize, length: usize) -> Self {
        assert!(offset % 8 == 0);
        Self {
            offset: self.region_offset(offset, length),
            length,
            region: Arc::clone(&self.region),
        }
    }

    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    #[must_use]
    pub fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// Converts an offset in this buffer to an offset in the region. Panics if the buffer does not
    /// contain `length` bytes at `offset`.
    fn region_offset(&self, offset: usize, length: usize) -> usize {
        assert!(
            length <= self.length && offset <= self.length - length,
            "{length} bytes at {offset} are not inside a buffer of {}",
            self.length
        );
        self.offset + offset
    }

    /// Like `region_offset`, for an aligned word of `length` bytes.
    fn word_offset(&self, offset: usize, length: usize) -> usize {
        let at = self.region_offset(offset, length);
        assert!(at % length == 0, "misaligned");
        at
    }

    fn load(&self, offset: usize, length: usize, order: Ordering) -> u64 {
        let at = self.word_offset(offset, length);
        let cell = self.region.cell(at);
        let value =
            if self.region.is_interleaved { cell.fetch_or(0, order) } else { cell.load(order) };
        (value >> (8 * (at % 8))) & mask(length)
    }

    fn store(&self, offset: usize, length: usize, value: u64, order: Ordering) {
        let at = self.word_offset(offset, length);
        let cell = self.region.cell(at);
        if length == 8 {
            return self.region.store_cell(&cell, value, order);
        }
        let shift = 8 * (at % 8);
        let keep = !(mask(length) << shift);
        let update = |old: u64| Some((old & keep) | ((value & mask(length)) << shift));
        cell.fetch_update(order, Ordering::Relaxed, update).expect("`update` never returns `None`");
    }

    #[must_use]
    pub fn load_i32(&self, offset: usize) -> i32 {
        self.load(offset, 4, Ordering::Relaxed) as i32
    }

    #[must_use]
    pub fn load_i32_acquire(&self, offset: usize) -> i32 {
        self.load(offset, 4, Ordering::Acquire) as i32
    }

    pub fn store_i32(&self, offset: usize, value: i32) {
        self.store(offset, 4, u64::from(value as u32), Ordering::Relaxed);
    }

    pub fn store_i32_release(&self, offset: usize, value: i32) {
        self.store(offset, 4, u64::from(value as u32), Ordering::Release);
    }

    pub fn fetch_add_i32(&self, offset: usize, delta: i32) -> i32 {
        loop {
            let old = self.load_i32_acquire(offset);
            if self.compare_exchange_i32(offset, old, old.wrapping_add(delta)) {
                return old;
            }
        }
    }

    pub fn compare_exchange_i32(&self, offset: usize, current: i32, new: i32) -> bool {
        let at = self.word_offset(offset, 4);
        let shift = 8 * (at % 8);
        let update = |old: u64| {
            let is_current = (old >> shift) as i32 == current;
            let kept = old & !(mask(4) << shift);
            is_current.then_some(kept | (u64::from(new as u32) << shift))
        };
        self.region.cell(at).fetch_update(Ordering::AcqRel, Ordering::Acquire, update).is_ok()
    }

    #[must_use]
    pub fn load_i64(&self, offset: usize) -> i64 {
        self.load(offset, 8, Ordering::Relaxed) as i64
    }

    #[must_use]
    pub fn load_i64_acquire(&self, offset: usize) -> i64 {
        self.load(offset, 8, Ordering::Acquire) as i64
    }

    pub fn store_i64(&self, offset: usize, value: i64) {
        self.store(offset, 8, value as u64, Ordering::Relaxed);
    }

    pub fn store_i64_release(&self, offset: usize, value: i64) {
        self.store(offset, 8, value as u64, Ordering::Release);
    }

    pub fn fetch_add_i64(&self, offset: usize, delta: i64) -> i64 {
        let at = self.word_offset(offset, 8);
        self.region.cell(at).fetch_add(delta as u64, Ordering::AcqRel) as i64
    }

    pub fn compare_exchange_i64(&self, offset: usize, current: i64, new: i64) -> bool {
        let at = self.word_offset(offset, 8);
        self.region
            .cell(at)
            .compare_exchange(current as u64, new as u64, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    #[must_use]
    pub fn load_u8_acquire(&self, offset: usize) -> u8 {
        self.load(offset, 1, Ordering::Acquire) as u8
    }

    pub fn store_u8(&self, offset: usize, value: u8) {
        self.store(offset, 1, u64::from(value), Ordering::Relaxed);
    }

    pub fn store_u8_release(&self, offset: usize, value: u8) {
        self.store(offset, 1, u64::from(value), Ordering::Release);
    }

    pub fn store_header_first(&self, offset: usize, words: [i64; 4]) {
        self.store_i64_release(offset, words[0]);
        fence(Ordering::Release);
        for (index, word) in words.iter().enumerate().skip(1) {
            self.store_i64(offset + 8 * index, *word);
        }
    }

    pub fn store_header_last(&self, offset: usize, words: [i64; 4]) {
        for index in [3, 2, 1] {
            self.store_i64(offset + 8 * index, words[index]);
        }
        self.store_i64_release(offset, words[0]);
    }

    pub fn store_frame(&self, offset: usize, words: [i64; 4], payload: &[u8], length: i32) {
        self.store_header_first(offset, words);
        self.copy_in(offset + 32, payload);
        self.store_i32_release(offset, length);
    }

    pub fn store_unreachable_frame(&self, offset: usize, words: [i64; 4], payload: &[u8]) {
        for (index, word) in words.iter().enumerate() {
            self.store_i64(offset + 8 * index, *word);
        }
        self.copy_in(offset + 32, payload);
    }

    pub(crate) fn prefetch(&self, _offset: usize) {}

    #[must_use]
    pub fn load_halves_acquire(&self, offset: usize) -> (i32, i32) {
        let first = self.load_i32_acquire(offset);
        (first, self.load_i32(offset + 4))
    }

    pub fn copy_in(&self, offset: usize, source: &[u8]) {
        // Panics if the buffer does not contain the whole range.
        self.region_offset(offset, source.len());
        let (mut at, mut rest) = (offset, source);
        while !rest.is_empty() {
            let length = if at % 8 == 0 && rest.len() >= 8 { 8 } else { 1 };
            let mut word = [0; 8];
            word[..length].copy_from_slice(&rest[..length]);
            // Creates no cell just to store zeros: a log's metadata is mostly zeros.
            if word == [0; 8] && !self.region.has_cell(self.offset + at) {
                (at, rest) = (at + length, &rest[length..]);
                continue;
            }
            self.store(at, length, u64::from_le_bytes(word), Ordering::Relaxed);
            (at, rest) = (at + length, &rest[length..]);
        }
    }

    pub fn copy_out(&self, offset: usize, target: &mut [u8]) {
        self.region_offset(offset, target.len());
        let mut at = 0;
        while at < target.len() {
            let length = if (offset + at) % 8 == 0 && target.len() - at >= 8 { 8 } else { 1 };
            let has_cell = self.region.has_cell(self.offset + offset + at);
            let word = match has_cell {
                true => self.load(offset + at, length, Ordering::Relaxed),
                false => 0,
            };
            let word = word.to_le_bytes();
            target[at..at + length].copy_from_slice(&word[..length]);
            at += length;
        }
    }

    pub fn zero(&self, offset: usize, length: usize) {
        let at = self.region_offset(offset, length);
        assert!(at % 8 == 0 && length % 8 == 0, "the model zeroes whole cells");
        for cell in self.region.existing_cells(at, length) {
            self.region.store_cell(&cell, 0, Ordering::Relaxed);
        }
    }

    /// # Safety
    /// Always safe to call in loom builds, because it copies the bytes.
    pub(crate) unsafe fn borrow_published(&self, offset: usize, length: usize) -> Bytes<'_> {
        let mut bytes = vec![0; length];
        self.copy_out(offset, &mut bytes);
        bytes.into()
    }

    /// # Safety
    /// Always safe to call in loom builds, because `write` gets a copy.
    pub(crate) unsafe fn with_unpublished_mut<R>(
        &self,
        offset: usize,
        length: usize,
        write: impl FnOnce(&mut [u8]) -> R,
    ) -> R {
        let mut bytes = vec![0; length];
        let result = write(&mut bytes);
        self.copy_in(offset, &bytes);
        result
    }
}

/// Bytes of a published range.
pub(crate) type Bytes<'a> = std::borrow::Cow<'a, [u8]>;

/// The lowest `length` bytes of a word.
const fn mask(length: usize) -> u64 {
    if length == 8 { u64::MAX } else { (1 << (8 * length)) - 1 }
}

/// Orders all earlier loads of this thread before all its later loads and stores.
pub(crate) fn acquire_fence() {
    fence(Ordering::Acquire);
}

/// Orders all earlier loads and stores of this thread before all its later stores.
pub(crate) fn release_fence() {
    fence(Ordering::Release);
}
