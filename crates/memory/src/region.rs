//! Regions: memory from the heap, or from a file that another crate has mapped.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::any::Any;
use std::ptr::NonNull;
use std::sync::Arc;

/// Length of a page in bytes. Heap regions begin at a page boundary, as mapped files do.
const PAGE_LENGTH: usize = 4096;
/// Alignment in bytes that every allocation has anyway, so that requesting it causes no extra work.
const ALLOCATOR_ALIGNMENT: usize = 8;

/// A block of memory that other threads and other processes may write at any time.
///
/// A region hands out no references to its bytes: access goes through
/// [`AtomicBuffer`](crate::buffer::AtomicBuffer). The memory is released with the last `Arc` of the
/// region.
pub struct Region {
    base: NonNull<u8>,
    length: usize,
    /// Releases the memory when it is dropped.
    _owner: Box<dyn Any + Send + Sync>,
}

// SAFETY: the pointer is only ever used through atomic operations and the checked copies of
// `AtomicBuffer`, whose documentation argues why they are sound from any thread.
unsafe impl Send for Region {}
// SAFETY: as above.
unsafe impl Sync for Region {}

impl Region {
    /// Allocates `length` zero bytes on the heap, aligned to a page. A page takes up no memory
    /// before its first use.
    ///
    /// # Panics
    /// When `length` is zero or exceeds the address space.
    #[must_use]
    pub fn heap(length: usize) -> Arc<Self> {
        assert!(length > 0, "a region needs at least one byte");
        // For alignments above `ALLOCATOR_ALIGNMENT`, the allocator writes the zeros itself, and
        // every page takes up memory at once. So this function requests only that alignment, adds
        // one page to the length, and aligns the base itself.
        let layout = length
            .checked_add(PAGE_LENGTH)
            .and_then(|length| Layout::from_size_align(length, ALLOCATOR_ALIGNMENT).ok())
            .unwrap_or_else(|| panic!("a region of {length} bytes is too long"));
        // SAFETY: the layout's size is above zero.
        let block = unsafe { alloc_zeroed(layout) };
        let Some(block) = NonNull::new(block) else { handle_alloc_error(layout) };
        let skipped = block.align_offset(PAGE_LENGTH);
        assert!(skipped <= PAGE_LENGTH, "cannot align the allocation to a page");
        // SAFETY: at most a page is skipped, and the block is a page longer than the region.
        let base = unsafe { block.add(skipped) };
        let owner = Box::new(HeapBlock { block, layout });
        Arc::new(Self { base, length, _owner: owner })
    }

    /// Uses memory that `owner` keeps valid, such as a mapped file.
    ///
    /// # Safety
    /// 1. `base` is valid for reads and writes of `length` bytes and aligned to 8 until `owner` is
    ///    dropped.
    /// 2. No code in this process holds a Rust reference to these bytes.
    pub unsafe fn from_owner(
        base: NonNull<u8>,
        length: usize,
        owner: Box<dyn Any + Send + Sync>,
    ) -> Arc<Self> {
        Arc::new(Self { base, length, _owner: owner })
    }

    /// Length in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// Address of the first byte.
    #[must_use]
    pub fn base(&self) -> NonNull<u8> {
        self.base
    }
}

/// A block on the heap, which is freed when this value is dropped.
struct HeapBlock {
    block: NonNull<u8>,
    layout: Layout,
}

// SAFETY: this value only frees the block, once, on the thread that drops it.
unsafe impl Send for HeapBlock {}
// SAFETY: the type has no methods that take a shared reference.
unsafe impl Sync for HeapBlock {}

impl Drop for HeapBlock {
    fn drop(&mut self) {
        // SAFETY: `block` came from `alloc_zeroed` with the same layout and is freed only here.
        unsafe { dealloc(self.block.as_ptr(), self.layout) };
    }
}
