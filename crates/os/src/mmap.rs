//! Memory-mapped files.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};
use memory::region::Region;
use runtime::files::{Backing, Mapping};

/// Maps a whole file. No process may shorten the file later: accesses beyond its new end would end
/// this process with SIGBUS.
pub(crate) fn map(file: &File) -> io::Result<Mapping> {
    check_not_empty(file)?;
    mapping(MmapRaw::map_raw(file)?)
}

/// Maps a whole file that is open for reading only. The mapping shows what other processes write to
/// the file. A store to the mapping changes a private copy of the page, never the file.
pub(crate) fn map_read_only(file: &File) -> io::Result<Mapping> {
    check_not_empty(file)?;
    // SAFETY: the bytes are accessed only through the pointers of the region, with atomics or
    // copies, so other processes may change the file at the same time.
    mapping(MmapRaw::from(unsafe { MmapOptions::new().map_copy(file) }?))
}

fn check_not_empty(file: &File) -> io::Result<()> {
    if file.metadata()?.len() == 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "an empty file cannot be mapped"));
    }
    Ok(())
}

fn mapping(mapped: MmapRaw) -> io::Result<Mapping> {
    let mapped = Arc::new(mapped);
    let Some(base) = NonNull::new(mapped.as_mut_ptr()) else {
        return Err(io::Error::other("the system mapped a file at address zero"));
    };
    // SAFETY: the two conditions of `from_owner` hold.
    // 1. The pages are readable, writable and page-aligned. They stay mapped while the region holds
    //    its clone of `mapped`.
    // 2. `MmapRaw` returns only pointers, never references. Only the region and the `MappedFile`
    //    below own `mapped`.
    let region = unsafe { Region::from_owner(base, mapped.len(), Box::new(Arc::clone(&mapped))) };
    Ok(Mapping::new(region, Arc::new(MappedFile(mapped))))
}

struct MappedFile(Arc<MmapRaw>);

impl Backing for MappedFile {
    fn sync(&self, range: Range<usize>) -> io::Result<()> {
        if range.start > range.end || range.end > self.0.len() {
            let text = "the range to sync is not within the mapped file";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.0.flush_range(range.start, range.end - range.start)
    }
}
