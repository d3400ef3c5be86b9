//! [`Lookahead`]: fetches the rows that the next commands will read.

use std::hash::Hasher;

use cluster_service::disk::Prefetch;
use smallvec::SmallVec;

/// More would hardly overlap better.
const HASHES_MAX: usize = 64;

/// The rows that [`Service::look_ahead`](crate::Service::look_ahead) has named. Pass it to the
/// method `prefetch` of a [`HashTable`](crate::HashTable) or a [`DiskTable`](crate::DiskTable).
pub struct Lookahead<'a> {
    hashed: SmallVec<(&'a dyn Touch, u64), HASHES_MAX>,
    pub(super) disk: Prefetch<'a>,
    /// Set by the default of that method.
    pub(crate) is_unused: bool,
}

/// A table that can bring the row with a hash into the processor's cache.
pub(super) trait Touch {
    fn touch(&self, hash: u64);
}

/// Reads a little of a key of any type. Safe Rust has no instruction to prefetch.
#[derive(Default)]
pub(super) struct FirstBytes(u8);

impl<'a> Lookahead<'a> {
    #[inline]
    pub(crate) fn new() -> Self {
        Self { hashed: SmallVec::new(), disk: Prefetch::default(), is_unused: false }
    }

    #[inline]
    pub(super) fn add_hashed(&mut self, table: &'a dyn Touch, hash: u64) {
        if self.hashed.len() == HASHES_MAX {
            self.touch_hashed();
        }
        self.hashed.push((table, hash));
    }

    /// Fetches the rows that are named.
    #[inline]
    pub(crate) fn run(&mut self) {
        if !self.is_unused {
            self.touch_hashed();
            self.disk.run();
        }
    }

    /// The processor waits for several rows at once only in a loop as short as this.
    fn touch_hashed(&mut self) {
        self.hashed.iter().for_each(|(table, hash)| table.touch(*hash));
        self.hashed.clear();
    }
}

impl Hasher for FirstBytes {
    fn finish(&self) -> u64 {
        self.0.into()
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 ^= bytes.first().unwrap_or(&0);
    }
}
