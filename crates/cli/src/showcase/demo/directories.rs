//! Directories of the demo: one for the nodes' archives, logs and output, and one for the files of
//! all drivers. The first is on disk. The second is in shared memory, or also on disk if too little
//! shared memory is free.

use std::io;
use std::path::{Path, PathBuf};

use os::files::OsFiles;
use runtime::files::Files as _;

use crate::terminal::output;

/// Directory whose files Linux keeps in shared memory.
const SHARED_MEMORY: &str = "/dev/shm";
/// Bytes of shared memory that the drivers of three nodes and of the client may need.
const SHARED_MEMORY_MIN: u64 = 256 << 20;

/// The directories of a demo. Dropping this removes them, unless `keep` is set.
pub(crate) struct DemoDirectories {
    disk: PathBuf,
    memory: PathBuf,
    keep: bool,
    note: Option<String>,
}

impl DemoDirectories {
    /// Creates both directories. Their names contain `purpose` and the id of this process.
    pub(crate) fn create(purpose: &str, keep: bool) -> io::Result<Self> {
        let name = format!("coracle-{purpose}-{}", std::process::id());
        let disk = std::env::temp_dir().join(&name);
        let free_bytes = OsFiles.usable_space(Path::new(SHARED_MEMORY)).unwrap_or(0);
        let (memory, note) = memory_directory(&name, &disk, free_bytes);
        let directories = Self { disk, memory, keep, note };
        for directory in [&directories.disk, &directories.memory] {
            // An earlier process with the same id may not have removed this directory.
            OsFiles.remove_tree(directory)?;
            OsFiles.create_directory(directory)?;
        }
        Ok(directories)
    }

    /// Why the drivers' files are on disk; `None` if they are in shared memory.
    pub(crate) fn note(&self) -> Option<&str> {
        self.note.as_deref()
    }

    /// Directory of a member's archive and cluster files.
    pub(crate) fn member(&self, id: usize) -> PathBuf {
        self.disk.join(format!("member-{id}"))
    }

    /// File for a node's output.
    pub(crate) fn output(&self, id: usize) -> PathBuf {
        self.disk.join(format!("member-{id}.txt"))
    }

    /// Directory of the driver called `name`.
    pub(crate) fn driver(&self, name: &str) -> PathBuf {
        self.memory.join(format!("driver-{name}"))
    }
}

/// Returns the directory for the drivers' files. If this directory is on disk, also returns the
/// reason.
fn memory_directory(name: &str, disk: &Path, free_bytes: u64) -> (PathBuf, Option<String>) {
    if free_bytes >= SHARED_MEMORY_MIN {
        return (Path::new(SHARED_MEMORY).join(name), None);
    }
    let note = format!(
        "{SHARED_MEMORY} has only {} MiB free, {} are needed: the drivers' files are in {}",
        free_bytes >> 20,
        SHARED_MEMORY_MIN >> 20,
        disk.display()
    );
    (disk.join("memory"), Some(note))
}

impl Drop for DemoDirectories {
    fn drop(&mut self) {
        if self.keep {
            output::report(format_args!(
                "kept the directories {} and {}",
                self.disk.display(),
                self.memory.display()
            ));
            return;
        }
        for directory in [&self.memory, &self.disk] {
            if let Err(error) = OsFiles.remove_tree(directory) {
                output::report_error(format_args!(
                    "cannot remove {}: {error}",
                    directory.display()
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_enough_shared_memory_all_files_are_on_disk_and_a_note_says_why() {
        let disk = Path::new("/tmp/d");
        assert_eq!(memory_directory("d", disk, 1 << 30), (PathBuf::from("/dev/shm/d"), None));
        let (memory, note) = memory_directory("d", disk, 64 << 20);
        assert_eq!(memory, disk.join("memory"));
        let expected =
            "/dev/shm has only 64 MiB free, 256 are needed: the drivers' files are in /tmp/d";
        assert_eq!(note.unwrap(), expected);
    }

    #[test]
    fn dropping_the_directories_removes_them() {
        let directories = DemoDirectories::create("directories", false).unwrap();
        let (disk, memory) = (directories.disk.clone(), directories.memory.clone());
        std::fs::write(directories.output(1), "output").unwrap();
        assert!(directories.output(1).exists() && memory.exists());
        drop(directories);
        assert!(!disk.exists() && !memory.exists());
    }
}
