//! [`AlignedBytes`]: a private buffer for fast copies from and to logs, files and sockets.

use std::ops::{Deref, DerefMut};

/// Length of a cache line in bytes.
const ALIGNMENT: usize = 64;

/// A byte buffer that begins at a cache line boundary.
///
/// A large `Vec<u8>` usually begins 16 bytes after a cache line boundary, while frames begin at
/// multiples of 32 bytes. The kernel and the C library use the instruction `rep movsb` for long
/// copies. On AMD processors, this instruction is several times slower if source and destination
/// differ in alignment like this.
#[derive(Debug, Default)]
pub struct AlignedBytes {
    storage: Vec<u8>,
    /// Index in `storage` of the first byte.
    begin: usize,
    length: usize,
}

impl AlignedBytes {
    /// A buffer of `length` zeros.
    #[must_use]
    pub fn zeroed(length: usize) -> Self {
        let storage = vec![0; length + ALIGNMENT];
        let begin = storage.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        Self { storage, begin, length }
    }

    /// Sets the length. The caller has to fill the buffer again, because a buffer that grows loses
    /// its content. Growing at least doubles the capacity, so that allocations are rare.
    pub fn reset(&mut self, length: usize) {
        let capacity = self.storage.len().saturating_sub(ALIGNMENT);
        if length > capacity {
            *self = Self::zeroed(length.max(2 * capacity));
        }
        self.length = length;
    }
}

impl Deref for AlignedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.storage[self.begin..self.begin + self.length]
    }
}

impl DerefMut for AlignedBytes {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.storage[self.begin..self.begin + self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_begin_at_a_cache_line_after_each_change_of_length() {
        let mut bytes = AlignedBytes::default();
        assert!(bytes.is_empty());
        for length in [1, 100, 1 << 20, 0, 33, (1 << 20) + 1] {
            bytes.reset(length);
            bytes.fill(7);
            assert_eq!((bytes.len(), bytes.as_ptr().addr() % ALIGNMENT), (length, 0));
        }
    }
}
