//! Reserves disk space for counters in `cnc.dat` as they are allocated.
//!
//! On a full file system, a store to an unreserved part of the mapped file ends the process with
//! SIGBUS. In `/dev/shm`, a load from such a part does the same.
//!
//! By default the file has 40 MiB for counters, of which most drivers use a hundredth. Reserving
//! all of it would slow down the start, and take memory that is never used.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use runtime::files::Files;
use wire::cnc::Sections;
use wire::counters::{METADATA_LENGTH, VALUE_LENGTH};

/// Number of counters for which space is reserved at a time: 320 KiB of metadata and values. With
/// fewer, the conductor would wait for the file system more often.
const COUNTERS_PER_RESERVATION: usize = 512;

/// Reserves disk space for the counters in `cnc.dat`, `COUNTERS_PER_RESERVATION` counters at a
/// time.
pub(crate) struct CounterSpace {
    files: Arc<dyn Files>,
    path: PathBuf,
    /// Offsets of the metadata and of the values in the file.
    offsets: (usize, usize),
    /// Number of counters for which the file has room.
    capacity: usize,
    /// Number of counters for which space is reserved.
    reserved: usize,
}

impl CounterSpace {
    pub(crate) fn new(files: Arc<dyn Files>, path: PathBuf, sections: &Sections) -> Self {
        let (metadata, values) = (sections.counters_metadata, sections.counters_values);
        let capacity = (metadata.length / METADATA_LENGTH).min(values.length / VALUE_LENGTH);
        let offsets = (metadata.offset, values.offset);
        Self { files, path, offsets, capacity, reserved: 0 }
    }

    /// Makes sure that there is space for `used` counters, for a new one, and for the record after
    /// the new one. Readers load that record too: they stop at the first one that was never used.
    ///
    /// # Errors
    /// `StorageFull` or any other error of the file system.
    pub(crate) fn reserve(&mut self, used: usize) -> io::Result<()> {
        while self.reserved < self.capacity && self.reserved < used + 2 {
            let next = (self.reserved + COUNTERS_PER_RESERVATION).min(self.capacity);
            for (offset, length) in
                [(self.offsets.0, METADATA_LENGTH), (self.offsets.1, VALUE_LENGTH)]
            {
                let offset_of = |counter: usize| (offset + counter * length) as u64;
                self.files.reserve_range(&self.path, offset_of(self.reserved)..offset_of(next))?;
            }
            self.reserved = next;
        }
        Ok(())
    }
}
