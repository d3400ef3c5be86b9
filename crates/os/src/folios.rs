//! Finds out whether the kernel caches long writes in large folios: groups of pages that it
//! allocates as one.

use std::fs;
use std::path::Path;

use crate::file_system::{self, EXT4, XFS};

/// Pairs of a file system and a kernel version (major, minor). Since that version, writes to the
/// file system get large folios.
const FIRST_VERSIONS: [(u64, (u32, u32)); 2] = [(EXT4, (6, 16)), (XFS, (6, 6))];

/// Whether long writes to files in this directory get large folios. False if that is unknown.
pub(crate) fn has_large_folios(directory: &Path) -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    file_system::type_at(directory).is_ok_and(|kind| is_supported(kind, &release))
}

/// `release` is the release of the kernel, such as `6.18.44-generic`.
fn is_supported(file_system_type: u64, release: &str) -> bool {
    let parts = release.split(|character: char| !character.is_ascii_digit());
    let mut numbers = parts.map_while(|part| part.parse::<u32>().ok());
    let (Some(major), Some(minor)) = (numbers.next(), numbers.next()) else { return false };
    FIRST_VERSIONS.iter().any(|(kind, first)| *kind == file_system_type && (major, minor) >= *first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file_system::TMPFS;

    #[test]
    fn large_folios_need_a_file_system_and_a_kernel_that_support_them() {
        assert!(is_supported(EXT4, "6.18.44-generic\n") && !is_supported(EXT4, "6.8.0-31"));
        assert!(is_supported(XFS, "6.8.0-31") && !is_supported(XFS, "5.15.0"));
        assert!(is_supported(EXT4, "7.0.0-rc1") && !is_supported(TMPFS, "7.0.0"));
        assert!(!is_supported(EXT4, ""));
    }
}
