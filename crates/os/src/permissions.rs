//! The permissions of new files and directories.
//!
//! By default only the user of this process has access, because files contain clients' messages.
//! In the directories that are passed to [`follow_umask`], the umask of the process decides.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Mode of a file that only its owner can access.
pub(crate) const PRIVATE_FILE_MODE: u32 = 0o600;

static UMASK_DIRECTORIES: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Sets whether the umask alone limits the permissions of `directory` and of everything in it.
/// This applies to what this process creates from now on: existing files keep their permissions.
pub fn follow_umask(directory: &Path, follows: bool) {
    let mut directories = umask_directories();
    if follows {
        directories.insert(directory.to_path_buf());
    } else {
        directories.remove(directory);
    }
}

/// Mode with which a file is created at this path. The kernel removes the bits of the umask.
pub(crate) fn file_mode(path: &Path) -> u32 {
    if follows_umask(path) { 0o666 } else { PRIVATE_FILE_MODE }
}

/// Mode with which a directory is created at this path. Missing parents get the same mode.
pub(crate) fn directory_mode(path: &Path) -> u32 {
    if follows_umask(path) { 0o777 } else { 0o700 }
}

fn follows_umask(path: &Path) -> bool {
    let directories = umask_directories();
    path.ancestors().any(|ancestor| directories.contains(ancestor))
}

fn umask_directories() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    UMASK_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_in_the_given_directory_follow_the_umask() {
        let modes = |path: &str| (file_mode(Path::new(path)), directory_mode(Path::new(path)));
        follow_umask(Path::new("/node/driver/"), true);
        assert_eq!(modes("/node/driver"), (0o666, 0o777));
        assert_eq!(modes("/node/driver/images/1.logbuffer"), (0o666, 0o777));
        for other in ["/node", "/node/archive/0-0.rec", "/node/driver-error.log"] {
            assert_eq!(modes(other), (0o600, 0o700), "{other}");
        }
        follow_umask(Path::new("/node/driver"), false);
        assert_eq!(modes("/node/driver/cnc.dat"), (0o600, 0o700));
    }
}
