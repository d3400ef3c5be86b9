//! Reads files that this process must not change: files of another process, or files on a read-only
//! mount.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use runtime::files::Mapping;

use crate::{check, mmap};

/// Maps a whole existing file. The mapping shows what other processes write to the file. Stores to
/// the mapping never reach the file.
///
/// # Errors
/// `NotFound`, `InvalidData` for an empty file, or any other I/O error.
pub fn map(path: &Path) -> io::Result<Mapping> {
    mmap::map_read_only(&File::open(path)?)
}

/// The first `length_max` bytes of a file, or all bytes if the file is shorter.
///
/// # Errors
/// `NotFound`, or any other I/O error.
pub fn read(path: &Path, length_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(length_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether no process holds the lock of this file ([`Files::lock`](runtime::files::Files::lock)).
/// False if the file does not exist, or belongs to another user.
///
/// The check itself holds the lock for a moment. A process that calls `Files::lock` in that moment
/// gets `None`, and has to try again.
#[must_use]
pub fn is_unlocked(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    // Closing `file` releases the lock. With `LOCK_NB`, `flock` does not block.
    // SAFETY: the descriptor is open; the call accesses no memory of this process.
    let result = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_SH | libc::LOCK_NB) };
    check(result).is_ok()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::FileExt as _;

    use runtime::files::Files as _;

    use super::*;
    use crate::files::OsFiles;

    #[test]
    fn a_read_only_mapping_shows_writes_to_the_file_and_never_changes_it() {
        let path = std::env::temp_dir().join(format!("coracle-read-only-{}", std::process::id()));
        fs::write(&path, [1_u8; 64]).unwrap();
        let writer = File::options().write(true).open(&path).unwrap();
        let buffer = memory::buffer::AtomicBuffer::new(map(&path).unwrap().region().clone());
        assert_eq!(buffer.load_i32_acquire(0), 0x0101_0101);
        writer.write_all_at(&[2; 4], 0).unwrap();
        assert_eq!(buffer.load_i32_acquire(0), 0x0202_0202);
        buffer.store_i32_release(0, 3);
        assert_eq!(read(&path, 5).unwrap(), [2, 2, 2, 2, 1]);
        fs::remove_file(&path).unwrap();
        assert!(map(&path).is_err());
    }

    #[test]
    fn a_file_is_unlocked_if_it_exists_and_nobody_holds_its_lock() {
        let path = std::env::temp_dir().join(format!("coracle-unlocked-{}", std::process::id()));
        assert!(!is_unlocked(&path));
        let lock = OsFiles.lock(&path).unwrap().unwrap();
        assert!(!is_unlocked(&path));
        drop(lock);
        assert!(is_unlocked(&path) && is_unlocked(&path), "the check keeps no lock");
        fs::remove_file(&path).unwrap();
    }
}
