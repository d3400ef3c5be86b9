//! [`Prefetch`]: looks for many rows at once, so that the waits for memory and disk overlap.

use runtime::tables::{Bytes, KEY_LENGTH_MAX};
use smallvec::SmallVec;

use super::DiskMap;

/// More would hardly overlap better.
const ROWS_MAX: usize = 48;

/// Rows that will be read soon. It changes only how long that takes.
#[derive(Default)]
pub struct Prefetch<'a>(SmallVec<(&'a DiskMap, Bytes), ROWS_MAX>);

impl<'a> Prefetch<'a> {
    /// Notes a row.
    #[inline]
    pub fn add(&mut self, map: &'a DiskMap, key: Bytes) {
        if self.0.len() == ROWS_MAX {
            self.run();
        }
        if key.len() <= KEY_LENGTH_MAX {
            self.0.push((map, key));
        }
    }

    /// Looks for the rows that are noted.
    pub fn run(&mut self) {
        while let Some(&(map, _)) = self.0.first() {
            let own = self.0.iter().filter(|it| std::ptr::eq(it.0, map));
            let keys: SmallVec<&[u8], ROWS_MAX> = own.map(|it| &*it.1).collect();
            map.batches().for_each(|batch| batch.prefetch(&keys));
            map.base.iter().filter_map(|it| it.version()).for_each(|it| it.prefetch(&keys));
            drop(keys);
            self.0.retain(|it| !std::ptr::eq(it.0, map));
        }
    }
}
