//! The type of a file system, as `statfs(2)` reports it.

use std::ffi::CString;
use std::fs;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::check;

pub(crate) const EXT4: u64 = 0xef53;
pub(crate) const XFS: u64 = 0x5846_5342;
pub(crate) const TMPFS: u64 = 0x0102_1994;

/// The type of the file system that contains this directory.
pub(crate) fn type_at(directory: &Path) -> io::Result<u64> {
    let path = CString::new(directory.as_os_str().as_bytes())?;
    // SAFETY: the path ends with a zero byte, and the other pointer is valid for a write.
    type_from(|statistics| unsafe { libc::statfs(path.as_ptr(), statistics) })
}

/// The type of the file system that contains this open file.
pub(crate) fn type_of(file: &fs::File) -> io::Result<u64> {
    // SAFETY: the descriptor is open, and the pointer is valid for a write.
    type_from(|statistics| unsafe { libc::fstatfs(file.as_raw_fd(), statistics) })
}

fn type_from(call: impl FnOnce(*mut libc::statfs) -> libc::c_int) -> io::Result<u64> {
    let mut statistics = MaybeUninit::<libc::statfs>::zeroed();
    check(call(statistics.as_mut_ptr()))?;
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
    fn a_file_and_its_directory_have_the_same_file_system_type() {
        let directory = std::env::temp_dir();
        let path = directory.join(format!("coracle-file-system-{}", std::process::id()));
        let file = fs::File::create_new(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(type_of(&file).unwrap(), type_at(&directory).unwrap());
        assert_eq!(type_at(Path::new("/proc")).unwrap(), 0x9fa0);
    }
}
