//! Memory-mapped files.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};
use memory::region::Region;
use runtime::files::{Backing, Mapping};

use crate::heap;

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
    heap::on_mapped();
    Ok(Mapping::new(region, Arc::new(MappedFile(mapped))))
}

struct MappedFile(Arc<MmapRaw>);

impl Drop for MappedFile {
    fn drop(&mut self) {
        heap::on_unmapped();
    }
}

impl Backing for MappedFile {
    fn sync(&self, range: Range<usize>) -> io::Result<()> {
        if range.start > range.end || range.end > self.0.len() {
            let text = "the range to sync is not within the mapped file";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.0.flush_range(range.start, range.end - range.start)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, range: Range<u64>) -> io::Result<()> {
        let start = range.start - range.start % page_length();
        // Where a store would end the process with SIGBUS, this fails with `EFAULT`.
        self.advise(start..range.end, libc::MADV_POPULATE_WRITE).map_err(|error| {
            // Linux before 5.14 does not know this advice.
            let is_unknown = error.raw_os_error() == Some(libc::EINVAL);
            if is_unknown { io::ErrorKind::Unsupported.into() } else { error }
        })
    }

    #[cfg(target_os = "linux")]
    fn release(&self, range: Range<u64>) -> io::Result<()> {
        // The kernel would round the end up, and zero more than the range.
        if !range.end.is_multiple_of(page_length()) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.advise(range, libc::MADV_REMOVE)
    }
}

#[cfg(target_os = "linux")]
impl MappedFile {
    fn advise(&self, range: Range<u64>, advice: libc::c_int) -> io::Result<()> {
        let [start, end] = [range.start, range.end].map(|it| it.try_into().unwrap_or(usize::MAX));
        if start > end || end > self.0.len() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let address = self.0.as_mut_ptr().wrapping_add(start);
        // SAFETY: the range lies within the mapping. Its bytes are accessed only through the
        // pointers of the region, so they may change at any time.
        let result = unsafe { libc::madvise(address.cast(), end - start, advice) };
        crate::check(result).map(drop)
    }
}

#[cfg(target_os = "linux")]
fn page_length() -> u64 {
    // SAFETY: the call accesses no memory of this process.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4_096)
}
