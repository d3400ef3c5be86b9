//! Hashes that are computed when the service asks for them, and kept until their data changes.
//!
//! A service asks about once a second. Most answers are acknowledged sooner, and are never hashed.

use std::sync::atomic::{AtomicU64, Ordering};

/// The hash of the data beside it, or 0 if that is not known. It is no part of the state, so all
/// values are equal. Relaxed ordering suffices, because threads that share the data store the same
/// value.
#[derive(Debug, Default)]
pub(super) struct CachedHash(AtomicU64);

impl CachedHash {
    pub(super) fn get_or_compute(&self, compute: impl FnOnce() -> u64) -> u64 {
        let mut hash = self.0.load(Ordering::Relaxed);
        if hash == 0 {
            hash = compute();
            self.0.store(hash, Ordering::Relaxed);
        }
        hash
    }

    /// Called when the data changes.
    pub(super) fn clear(&mut self) {
        *self.0.get_mut() = 0;
    }
}

impl Clone for CachedHash {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.0.load(Ordering::Relaxed)))
    }
}

impl Eq for CachedHash {}

impl PartialEq for CachedHash {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The FNV-1a hash: equal on all members, and in all releases of Coracle.
pub(super) fn hash_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
