//! [`AtomicBuffer`]: the only type that accesses raw memory.

use std::fmt;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU8, Ordering, fence};

use crate::region::Region;

#[cfg(not(all(target_endian = "little", target_pointer_width = "64")))]
compile_error!(
    "shared memory is little-endian, and a log buffer can be longer than 3 GiB: build for a 64-bit \
     little-endian target"
);

/// Length in bytes of the pieces into which long copies are cut. Copies out of a buffer are always
/// cut. Copies into a buffer are cut unless the distance between the source and target addresses is
/// a multiple of [`FAST_DISTANCE`].
///
/// From about 2 KiB up the C library may copy with a single x86 string instruction (`rep movsb`).
/// For some distances between source and target, this instruction copies at a twentieth of the
/// usual speed (measured on Zen 3).
const COPY_PIECE_LENGTH: usize = 1024;
/// If the distance between source and target is a multiple of this, `rep movsb` is the fastest way
/// to copy into a buffer, because it does not read the old content of the target.
const FAST_DISTANCE: usize = 32;

/// Length of the header of a frame in bytes: four words.
const HEADER_LENGTH: usize = 32;

/// A range of a [`Region`] that other threads and other processes read and write at any time.
///
/// Every public method checks its range and alignment with an assertion that stays in release
/// builds, so that the method is safe for every argument. A failed assertion is a bug in this
/// program, because lengths found in memory are checked before they are used.
///
/// Why the unsafe code below is sound:
/// 1. *In bounds*: `base` is valid for reads and writes of `length` bytes, and each access lies
///    within.
/// 2. *Alive*: the `Arc<Region>` keeps the memory for as long as this value exists.
/// 3. *Aligned*: `base` is 8-aligned and offsets of atomics are multiples of their size.
/// 4. *Restricted references*: only two methods borrow bytes; all others load, store or copy
///    them. `borrow_published` borrows the bytes of a published frame: an acquire load has
///    returned a positive length for the frame. The publisher limit, and the rules for cleaning
///    terms, ensure that these bytes are not written again before every reader that borrows them
///    has passed the frame. `with_unpublished_mut` lends bytes that only the log's single publisher
///    may access.
/// 5. *Racing copies*: words that pass between threads are atomics. Plain copies touch only bytes
///    that a protocol gave to one side (a claimed range, a published record). Where a copy may
///    still race (a lapped broadcast receiver, another process that breaks the protocol), its bytes
///    are discarded or decoded by functions that accept all byte values.
///
/// Rust defines neither races between atomics of different sizes nor racing plain copies. Both
/// occur here. Aeron's format leads to atomics of different sizes: the first 8 bytes of a frame are
/// written as one word, but readers load only the first 4, the frame length. For both kinds of
/// race, soundness depends on the behaviour of processors, and on compilers that do not change such
/// accesses.
#[derive(Clone)]
pub struct AtomicBuffer {
    base: NonNull<u8>,
    length: usize,
    region: Arc<Region>,
}

// SAFETY: conditions 1 to 5 hold on every thread, because no field is tied to a thread.
unsafe impl Send for AtomicBuffer {}
// SAFETY: as above; methods take `&self` and access memory by atomics or as condition 5 says.
unsafe impl Sync for AtomicBuffer {}

impl fmt::Debug for AtomicBuffer {
    fn fmt(&self, target: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(target, "AtomicBuffer({} of {} bytes)", self.length, self.region.length())
    }
}

impl AtomicBuffer {
    /// A buffer over a whole region.
    ///
    /// # Panics
    /// When the region is not 8-aligned.
    #[must_use]
    pub fn new(region: Arc<Region>) -> Self {
        let base = region.base();
        assert!(base.addr().get().is_multiple_of(8), "the region is not 8-aligned");
        Self { base, length: region.length(), region }
    }

    /// `length` bytes from `offset`, sharing the region. Not for hot paths: it increments a
    /// reference count.
    ///
    /// # Panics
    /// When the range is not inside this buffer, or `offset` is not a multiple of 8.
    #[must_use]
    pub fn slice(&self, offset: usize, length: usize) -> Self {
        assert!(offset.is_multiple_of(8), "slice at {offset} is not 8-aligned");
        let base = self.range(offset, length);
        Self { base, length, region: Arc::clone(&self.region) }
    }

    /// Length in bytes.
    #[inline]
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// The region that contains this buffer.
    #[must_use]
    pub fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// Condition 1: the address of `length` bytes at `offset`.
    #[inline(always)]
    fn range(&self, offset: usize, length: usize) -> NonNull<u8> {
        if length > self.length || offset > self.length - length {
            out_of_bounds(offset, length, self.length);
        }
        // SAFETY: condition 1, as just checked.
        unsafe { self.base.add(offset) }
    }

    /// Conditions 1 and 3: the address of a word of `N` bytes at `offset`.
    #[inline(always)]
    fn word<const N: usize>(&self, offset: usize) -> NonNull<u8> {
        let address = self.range(offset, N);
        if offset & (N - 1) != 0 {
            misaligned(offset, N);
        }
        address
    }

    #[inline(always)]
    fn i32_at(&self, offset: usize) -> &AtomicI32 {
        let address = self.word::<4>(offset);
        // SAFETY: conditions 1 to 3; any thread or process may share an atomic.
        unsafe { AtomicI32::from_ptr(address.as_ptr().cast()) }
    }

    #[inline(always)]
    fn i64_at(&self, offset: usize) -> &AtomicI64 {
        let address = self.word::<8>(offset);
        // SAFETY: conditions 1 to 3; any thread or process may share an atomic.
        unsafe { AtomicI64::from_ptr(address.as_ptr().cast()) }
    }

    #[inline(always)]
    fn u8_at(&self, offset: usize) -> &AtomicU8 {
        let address = self.word::<1>(offset);
        // SAFETY: conditions 1 to 3; any thread or process may share an atomic.
        unsafe { AtomicU8::from_ptr(address.as_ptr()) }
    }

    /// Loads an `i32` without ordering.
    #[inline]
    #[must_use]
    pub(crate) fn load_i32(&self, offset: usize) -> i32 {
        self.i32_at(offset).load(Ordering::Relaxed)
    }

    /// Loads an `i32`. Everything that the writing thread did before its release store is visible
    /// afterwards.
    #[inline]
    #[must_use]
    pub fn load_i32_acquire(&self, offset: usize) -> i32 {
        self.i32_at(offset).load(Ordering::Acquire)
    }

    /// Stores an `i32` without ordering.
    #[inline]
    pub fn store_i32(&self, offset: usize, value: i32) {
        self.i32_at(offset).store(value, Ordering::Relaxed);
    }

    /// Stores an `i32` after everything that this thread did before.
    #[inline]
    pub fn store_i32_release(&self, offset: usize, value: i32) {
        self.i32_at(offset).store(value, Ordering::Release);
    }

    /// Adds to an `i32` and returns the previous value.
    #[inline]
    pub fn fetch_add_i32(&self, offset: usize, delta: i32) -> i32 {
        self.i32_at(offset).fetch_add(delta, Ordering::AcqRel)
    }

    /// Stores `new` if the `i32` is `current`; returns whether it was.
    #[inline]
    pub(crate) fn compare_exchange_i32(&self, offset: usize, current: i32, new: i32) -> bool {
        self.i32_at(offset)
            .compare_exchange(current, new, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Loads an `i64` without ordering.
    #[inline]
    #[must_use]
    pub fn load_i64(&self, offset: usize) -> i64 {
        self.i64_at(offset).load(Ordering::Relaxed)
    }

    /// Loads an `i64`. Everything that the writing thread did before its release store is visible
    /// afterwards.
    #[inline]
    #[must_use]
    pub fn load_i64_acquire(&self, offset: usize) -> i64 {
        self.i64_at(offset).load(Ordering::Acquire)
    }

    /// Stores an `i64` without ordering.
    #[inline]
    pub fn store_i64(&self, offset: usize, value: i64) {
        self.i64_at(offset).store(value, Ordering::Relaxed);
    }

    /// Stores an `i64` after everything that this thread did before.
    #[inline]
    pub fn store_i64_release(&self, offset: usize, value: i64) {
        self.i64_at(offset).store(value, Ordering::Release);
    }

    /// Adds to an `i64` and returns the previous value.
    #[inline]
    pub fn fetch_add_i64(&self, offset: usize, delta: i64) -> i64 {
        self.i64_at(offset).fetch_add(delta, Ordering::AcqRel)
    }

    /// Stores `new` if the `i64` is `current`; returns whether it was.
    #[inline]
    pub(crate) fn compare_exchange_i64(&self, offset: usize, current: i64, new: i64) -> bool {
        self.i64_at(offset)
            .compare_exchange(current, new, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Loads a byte. Everything that the writing thread did before its release store is visible
    /// afterwards.
    #[inline]
    #[must_use]
    pub fn load_u8_acquire(&self, offset: usize) -> u8 {
        self.u8_at(offset).load(Ordering::Acquire)
    }

    /// Stores a byte without ordering.
    #[inline]
    pub(crate) fn store_u8(&self, offset: usize, value: u8) {
        self.u8_at(offset).store(value, Ordering::Relaxed);
    }

    /// Stores a byte after everything that this thread did before.
    #[inline]
    pub(crate) fn store_u8_release(&self, offset: usize, value: u8) {
        self.u8_at(offset).store(value, Ordering::Release);
    }

    /// Stores the four words of a frame header, for a frame whose payload is not written yet. The
    /// first word, which contains the frame length, is visible before the other three.
    #[inline]
    pub fn store_header_first(&self, offset: usize, words: [i64; 4]) {
        let address = self.range(offset, 32);
        if offset & 7 != 0 {
            misaligned(offset, 8);
        }
        // SAFETY: conditions 1 to 3: 32 aligned bytes are four atomics.
        let cells = unsafe { &*address.as_ptr().cast::<[AtomicI64; 4]>() };
        cells[0].store(words[0], Ordering::Release);
        // Release: a thread that sees one of the following stores, and then passes an acquire
        // fence, also sees the first one.
        fence(Ordering::Release);
        cells[1].store(words[1], Ordering::Relaxed);
        cells[2].store(words[2], Ordering::Relaxed);
        cells[3].store(words[3], Ordering::Relaxed);
    }

    /// Stores the four words of a frame header, for a frame whose other bytes are in place. The
    /// first word is stored last, with release ordering.
    #[inline]
    pub(crate) fn store_header_last(&self, offset: usize, words: [i64; 4]) {
        let address = self.range(offset, 32);
        if offset & 7 != 0 {
            misaligned(offset, 8);
        }
        // SAFETY: conditions 1 to 3: 32 aligned bytes are four atomics.
        let cells = unsafe { &*address.as_ptr().cast::<[AtomicI64; 4]>() };
        cells[3].store(words[3], Ordering::Relaxed);
        cells[2].store(words[2], Ordering::Relaxed);
        cells[1].store(words[1], Ordering::Relaxed);
        // Release: pairs with the acquire load of a frame length by readers.
        cells[0].store(words[0], Ordering::Release);
    }

    /// Writes a whole frame: first the header as in [`AtomicBuffer::store_header_first`], then the
    /// payload. The last store, with release ordering, replaces the first half of the first word by
    /// `length`, which makes the frame visible to readers.
    #[inline(always)]
    pub(crate) fn store_frame(&self, offset: usize, words: [i64; 4], payload: &[u8], length: i32) {
        let address = self.range(offset, HEADER_LENGTH + payload.len());
        if offset & 7 != 0 {
            misaligned(offset, 8);
        }
        // SAFETY: conditions 1 to 3: 32 aligned bytes are four atomics.
        let cells = unsafe { &*address.as_ptr().cast::<[AtomicI64; 4]>() };
        cells[0].store(words[0], Ordering::Release);
        // Release: as in `store_header_first`.
        fence(Ordering::Release);
        cells[1].store(words[1], Ordering::Relaxed);
        cells[2].store(words[2], Ordering::Relaxed);
        cells[3].store(words[3], Ordering::Relaxed);
        // SAFETY: condition 1: the payload lies in the range that was checked, after the header.
        let target = unsafe { address.add(HEADER_LENGTH) };
        // SAFETY: condition 1, as just argued.
        unsafe { copy_to(target, payload) };
        // SAFETY: conditions 1 to 3; any thread or process may share an atomic.
        let first = unsafe { AtomicI32::from_ptr(address.as_ptr().cast()) };
        // Release: pairs with the acquire load of a frame length by readers.
        first.store(length, Ordering::Release);
    }

    /// Writes a whole frame without ordering. Only for a frame that readers cannot reach yet,
    /// because an earlier frame is not published.
    #[inline(always)]
    pub(crate) fn store_unreachable_frame(&self, offset: usize, words: [i64; 4], payload: &[u8]) {
        let address = self.range(offset, HEADER_LENGTH + payload.len());
        if offset & 7 != 0 {
            misaligned(offset, 8);
        }
        // SAFETY: conditions 1 to 3: 32 aligned bytes are four atomics.
        let cells = unsafe { &*address.as_ptr().cast::<[AtomicI64; 4]>() };
        for (cell, word) in cells.iter().zip(words) {
            cell.store(word, Ordering::Relaxed);
        }
        // SAFETY: condition 1: the payload lies in the range that was checked, after the header.
        let target = unsafe { address.add(HEADER_LENGTH) };
        // SAFETY: condition 1, as just argued.
        unsafe { copy_to(target, payload) };
    }

    /// Prefetches the cache line at `offset`, which may lie outside of the buffer.
    #[inline]
    pub(crate) fn prefetch(&self, offset: usize) {
        #[cfg(target_arch = "x86_64")]
        {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            let address = self.base.as_ptr().wrapping_add(offset);
            // SAFETY: a hint: it touches no memory and cannot fault, whatever the address.
            unsafe { _mm_prefetch(address.cast_const().cast(), _MM_HINT_T0) };
        }
        #[cfg(not(target_arch = "x86_64"))]
        let _ = offset;
    }

    /// Loads the two halves of the 8-byte word at `offset`: the first one with acquire ordering,
    /// then the other.
    #[inline]
    #[must_use]
    pub(crate) fn load_halves_acquire(&self, offset: usize) -> (i32, i32) {
        let address = self.word::<8>(offset);
        // SAFETY: conditions 1 to 3: 8 aligned bytes are two atomics.
        let cells = unsafe { &*address.as_ptr().cast::<[AtomicI32; 2]>() };
        let first = cells[0].load(Ordering::Acquire);
        (first, cells[1].load(Ordering::Relaxed))
    }

    /// Copies `source` to `offset`, without ordering.
    #[inline(always)]
    pub fn copy_in(&self, offset: usize, source: &[u8]) {
        let target = self.range(offset, source.len());
        // SAFETY: condition 1 as checked by `range`.
        unsafe { copy_to(target, source) };
    }

    /// Fills `target` with the bytes at `offset`, without ordering.
    #[inline]
    pub fn copy_out(&self, offset: usize, target: &mut [u8]) {
        let mut source = self.range(offset, target.len());
        for piece in target.chunks_mut(COPY_PIECE_LENGTH) {
            let (bytes, length) = (piece.as_mut_ptr(), piece.len());
            // SAFETY: condition 1 as checked by `range`; condition 5 for races.
            unsafe { ptr::copy_nonoverlapping(source.as_ptr(), bytes, length) };
            // SAFETY: condition 1: the pieces add up to the length that was checked.
            source = unsafe { source.add(length) };
        }
    }

    /// Sets `length` bytes at `offset` to zero, without ordering.
    #[inline]
    pub fn zero(&self, offset: usize, length: usize) {
        let target = self.range(offset, length);
        // SAFETY: condition 1 as checked by `range`; condition 5 for races.
        unsafe { ptr::write_bytes(target.as_ptr(), 0, length) };
    }

    /// The bytes of a published range, in place.
    ///
    /// # Safety
    /// Condition 4: the range is part of frames for which an acquire load has returned a positive
    /// length. While the bytes are borrowed, the caller must not advance its position in the log
    /// past them, so that the driver does not reuse them.
    #[inline]
    pub(crate) unsafe fn borrow_published(&self, offset: usize, length: usize) -> Bytes<'_> {
        let address = self.range(offset, length);
        // SAFETY: conditions 1 and 2; condition 4 by the caller.
        unsafe { std::slice::from_raw_parts(address.as_ptr(), length) }
    }

    /// Lets `write` change a range in place.
    ///
    /// # Safety
    /// Condition 4: the caller is the only publisher of a log, and the range lies in the active
    /// term, after a frame that is not published yet. So tethered readers do not reach it. An
    /// untethered reader that the publisher has overtaken may still copy from the range. Condition
    /// 5 covers that race.
    pub(crate) unsafe fn with_unpublished_mut<R>(
        &self,
        offset: usize,
        length: usize,
        write: impl FnOnce(&mut [u8]) -> R,
    ) -> R {
        let address = self.range(offset, length);
        // SAFETY: conditions 1 and 2; condition 4 by the caller.
        write(unsafe { std::slice::from_raw_parts_mut(address.as_ptr(), length) })
    }
}

/// Copies `source` to `target`.
///
/// # Safety
/// Condition 1: at `target` an [`AtomicBuffer`] has at least as many bytes as `source`.
#[inline(always)]
unsafe fn copy_to(target: NonNull<u8>, source: &[u8]) {
    // Short messages are copied without a call of the C library, which would cost more than the
    // copy.
    match source.len() {
        // SAFETY: condition 1 by the caller.
        16..=32 => unsafe { copy_both_ends::<16>(target, source) },
        // SAFETY: as above.
        33..=64 => unsafe { copy_both_ends::<32>(target, source) },
        // SAFETY: as above.
        65..=128 => unsafe { copy_both_ends::<64>(target, source) },
        // SAFETY: condition 1 by the caller; condition 5 for races. `source` does not overlap the
        // target, because borrowed bytes are not written (condition 4).
        0..16 | 129..=COPY_PIECE_LENGTH => unsafe {
            ptr::copy_nonoverlapping(source.as_ptr(), target.as_ptr(), source.len());
        },
        // SAFETY: condition 1 by the caller.
        _ => unsafe { copy_long(target, source) },
    }
}

/// Copies the first and the last `N` bytes of `source`. They may overlap. Together they are all of
/// `source` if it has `N` to `2 * N` bytes.
///
/// # Safety
/// As for [`copy_to`].
#[inline(always)]
unsafe fn copy_both_ends<const N: usize>(target: NonNull<u8>, source: &[u8]) {
    let (Some(first), Some(last)) = (source.first_chunk::<N>(), source.last_chunk::<N>()) else {
        return;
    };
    // SAFETY: condition 1 by the caller, because `source` has at least `N` bytes; condition 5 for
    // races.
    unsafe { target.cast::<[u8; N]>().write(*first) };
    // SAFETY: as above.
    let target = unsafe { target.add(source.len() - N) };
    // SAFETY: as above.
    unsafe { target.cast::<[u8; N]>().write(*last) };
}

/// Copies more than [`COPY_PIECE_LENGTH`] bytes.
///
/// # Safety
/// As for [`copy_to`].
unsafe fn copy_long(mut target: NonNull<u8>, source: &[u8]) {
    let distance = target.addr().get().wrapping_sub(source.as_ptr().addr());
    let piece_length =
        if distance.is_multiple_of(FAST_DISTANCE) { source.len() } else { COPY_PIECE_LENGTH };
    for piece in source.chunks(piece_length) {
        // SAFETY: as in `copy_to`, for a part of the same range.
        unsafe { ptr::copy_nonoverlapping(piece.as_ptr(), target.as_ptr(), piece.len()) };
        // SAFETY: condition 1: the pieces add up to the length of the source.
        target = unsafe { target.add(piece.len()) };
    }
}

/// Bytes that are borrowed from the buffer. In `buffer_loom.rs`, which replaces this file under the
/// model checker loom, they are a copy.
pub(crate) type Bytes<'a> = &'a [u8];

/// Orders all earlier loads of this thread before all its later loads and stores.
#[inline]
pub(crate) fn acquire_fence() {
    fence(Ordering::Acquire);
}

/// Orders all earlier loads and stores of this thread before all its later stores.
#[inline]
pub(crate) fn release_fence() {
    fence(Ordering::Release);
}

#[cold]
#[inline(never)]
fn out_of_bounds(offset: usize, length: usize, available: usize) -> ! {
    panic!("{length} bytes at {offset} are not inside a buffer of {available}");
}

#[cold]
#[inline(never)]
fn misaligned(offset: usize, length: usize) -> ! {
    panic!("offset {offset} is not aligned for a word of {length} bytes");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(length: usize) -> AtomicBuffer {
        AtomicBuffer::new(Region::heap(length))
    }

    #[test]
    fn words_are_little_endian_bytes() {
        let buffer = buffer(64);
        buffer.store_i64_release(8, 0x0102_0304_0506_0708);
        let mut bytes = [0; 8];
        buffer.copy_out(8, &mut bytes);
        assert_eq!(bytes, [8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(buffer.load_i32_acquire(12), 0x0102_0304);
    }

    #[test]
    fn copies_are_complete_whether_or_not_they_are_cut_into_pieces() {
        let buffer = buffer(16 * 1024);
        for length in [0, 1, 1023, 1024, 1025, 2048, 5000, 9999] {
            let source: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            buffer.zero(0, buffer.length());
            buffer.copy_in(17, &source);
            let mut target = vec![0; length];
            buffer.copy_out(17, &mut target);
            assert_eq!(source, target);
            assert_eq!(buffer.load_u8_acquire(16), 0);
            assert_eq!(buffer.load_u8_acquire(17 + length), 0);
        }
    }

    #[test]
    fn a_slice_covers_only_its_range() {
        let whole = buffer(64);
        let part = whole.slice(16, 16);
        part.store_i32(12, 7);
        assert_eq!((whole.load_i32(28), part.length()), (7, 16));
    }

    #[test]
    #[should_panic(expected = "8 bytes at 64 are not inside a buffer of 64")]
    fn words_beyond_the_end_are_refused() {
        let _ = buffer(64).load_i64(64);
    }

    #[test]
    #[should_panic(expected = "not inside")]
    fn lengths_that_would_wrap_are_refused() {
        buffer(64).zero(8, usize::MAX);
    }

    #[test]
    #[should_panic(expected = "not aligned")]
    fn misaligned_words_are_refused() {
        let _ = buffer(64).load_i64(12);
    }

    #[test]
    fn headers_are_stored_as_four_words() {
        let buffer = buffer(64);
        buffer.store_header_first(32, [1, 2, 3, 4]);
        assert_eq!([32, 40, 48, 56].map(|at| buffer.load_i64(at)), [1, 2, 3, 4]);
        buffer.store_header_last(0, [5, 6, 7, 8]);
        assert_eq!([0, 8, 16, 24].map(|at| buffer.load_i64(at)), [5, 6, 7, 8]);
    }
}
