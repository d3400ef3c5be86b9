//! The type of a file system, as `statfs(2)` reports it.

use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::check;

pub(crate) const EXT4: u64 = 0xef53;
pub(crate) const XFS: u64 = 0x5846_5342;
pub(crate) const TMPFS: u64 = 0x0102_1994;

/// The type of the file system that contains this directory.
pub(crate) fn type_at(directory: &Path) -> io::Result<u64> {
    let path = CString::new(directory.as_os_str().as_bytes())?;
    let mut statistics = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: the path ends with a zero byte, and the other pointer is valid for a write.
    check(unsafe { libc::statfs(path.as_ptr(), statistics.as_mut_ptr()) })?;
    // SAFETY: all fields are integers, so they are valid whether zeroed or written by the call.
    let statistics = unsafe { statistics.assume_init() };
    // The field has another type on some systems.
    #[allow(clippy::useless_conversion, clippy::unnecessary_fallible_conversions)]
    let kind = u64::try_from(statistics.f_type).unwrap_or(0);
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_is_the_magic_number_of_the_file_system() {
        assert_eq!(type_at(Path::new("/proc")).unwrap(), 0x9fa0);
    }
}
