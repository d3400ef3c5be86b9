//! The resources of one member that can fail: disk, shared memory and clock.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use os::files::OsFiles;
use runtime::files::Files as _;

use crate::network::run;

/// Paths of libfaketime, which changes the wall clock that a process sees.
const LIBFAKETIME_PATHS: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
];

/// Name of the file that fills the disk or the shared memory.
const FILL_FILE: &str = "ballast";
/// Sizes of the file systems, in bytes.
const DISK_SIZE: u64 = 6 << 30;
const MEMORY_SIZE: u64 = 1 << 30;
/// Free space that is left when a file system is shrunk, in bytes. The kernel refuses a size below
/// the used space, which may grow meanwhile.
const SHRINK_MARGIN: u64 = 4 << 20;

/// The resources of one member. Dropping a `Machine` removes its file systems. If `keep` is set,
/// the files of its disk are copied first.
pub(crate) struct Machine {
    /// Directory of the member's durable files.
    pub(crate) disk: PathBuf,
    /// Directory in shared memory that contains the directories of the member's drivers.
    pub(crate) memory: PathBuf,
    /// The file from which libfaketime reads the offset of the clock.
    clock_file: PathBuf,
    can_set_clock: bool,
    /// The directories on which a file system is mounted.
    mounted: Vec<PathBuf>,
    keep: bool,
}

impl Machine {
    /// Creates the directories, and mounts a file system of limited size on each.
    ///
    /// # Errors
    /// The file systems or the file with the clock offset cannot be created.
    pub(crate) fn create(disk: PathBuf, memory: PathBuf, keep: bool) -> Result<Self, String> {
        let clock_file = disk.with_extension("clock");
        fs::write(&clock_file, "+0").map_err(|error| error.to_string())?;
        let can_set_clock = find_libfaketime().is_some();
        let mut machine = Self { disk, memory, clock_file, can_set_clock, mounted: vec![], keep };
        for (directory, size) in machine.file_systems() {
            fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
            let (size, path) = (format!("size={size}"), directory.to_string_lossy());
            run(&["mount", "-t", "tmpfs", "-o", &size, "chaos", &path])?;
            machine.mounted.push(directory);
        }
        Ok(machine)
    }

    fn file_systems(&self) -> [(PathBuf, u64); 2] {
        [(self.disk.clone(), DISK_SIZE), (self.memory.clone(), MEMORY_SIZE)]
    }

    /// Whether the wall clock can be set, because libfaketime is installed.
    pub(crate) const fn can_set_clock(&self) -> bool {
        self.can_set_clock
    }

    /// Gives the process of `command` the wall clock of this member, if that clock can be set.
    pub(crate) fn use_clock(&self, command: &mut Command) {
        if let Some(library) = find_libfaketime() {
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", &self.clock_file);
            command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
    }

    /// Sets the offset in seconds of the member's wall clock from the clock of the host. The
    /// member's processes read it again each second.
    ///
    /// # Errors
    /// The file with the offset cannot be written.
    pub(crate) fn set_clock(&self, seconds: i64) -> Result<(), String> {
        fs::write(&self.clock_file, format!("{seconds:+}")).map_err(|error| error.to_string())
    }

    /// Fills the disk.
    ///
    /// # Errors
    /// The file system cannot be shrunk or written.
    pub(crate) fn fill_disk(&self) -> Result<(), String> {
        fill(&self.disk, DISK_SIZE)
    }

    /// Fills the shared memory. Further calls take the space that the member has freed since.
    ///
    /// # Errors
    /// The file system cannot be shrunk or written.
    pub(crate) fn fill_memory(&self) -> Result<(), String> {
        fill(&self.memory, MEMORY_SIZE)
    }

    /// Removes the member's files from shared memory, as systemd does when a user logs out.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub(crate) fn remove_memory_files(&self) -> Result<(), String> {
        let entries = fs::read_dir(&self.memory).map_err(|error| error.to_string())?;
        for entry in entries.flatten() {
            if entry.file_name() != FILL_FILE {
                fs::remove_dir_all(entry.path()).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// Frees the space on disk and in shared memory that was filled.
    ///
    /// # Errors
    /// A file system cannot get its size back.
    pub(crate) fn free_space(&self) -> Result<(), String> {
        for (directory, size) in self.file_systems() {
            // The file exists only in a directory that was filled.
            let was_filled = fs::remove_file(directory.join(FILL_FILE)).is_ok();
            if was_filled && self.mounted.contains(&directory) {
                resize(&directory, size)?;
            }
        }
        Ok(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.free_space();
        if self.keep {
            // The mounts end with this process.
            let copy = self.disk.with_extension("files");
            let (disk, copy) = (self.disk.to_string_lossy(), copy.to_string_lossy());
            let _ = run(&["cp", "--archive", "--sparse=always", &disk, &copy]);
        }
        for directory in &self.mounted {
            let _ = run(&["umount", "--lazy", &directory.to_string_lossy()]);
        }
        for (directory, _) in self.file_systems() {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

/// Leaves no free space on the file system at `directory`, which has `size` bytes unless it was
/// filled before. Shrinks it first, because writing gigabytes would take seconds on a busy host.
fn fill(directory: &Path, size: u64) -> Result<(), String> {
    let path = directory.join(FILL_FILE);
    if !path.exists() {
        let shrink = || {
            let free = OsFiles.usable_space(directory).map_err(|error| error.to_string())?;
            resize(directory, size.saturating_sub(free) + SHRINK_MARGIN)
        };
        (0..10).fold(shrink(), |result, _| result.or_else(|_| shrink()))?;
    }
    let file = fs::File::options().create(true).append(true).open(path);
    let mut file = file.map_err(|error| error.to_string())?;
    loop {
        match file.write_all(&[0; 1 << 14]) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
    }
}

fn resize(directory: &Path, size: u64) -> Result<(), String> {
    run(&["mount", "-o", &format!("remount,size={size}"), &directory.to_string_lossy()])
}

/// Removes the two files that libfaketime leaves in shared memory if its process is killed.
pub(crate) fn remove_clock_files(process_id: u32) {
    for name in ["faketime_shm", "sem.faketime_sem"] {
        let _ = fs::remove_file(format!("/dev/shm/{name}_{process_id}"));
    }
}

fn find_libfaketime() -> Option<&'static str> {
    LIBFAKETIME_PATHS.into_iter().find(|path| Path::new(path).exists())
}

#[cfg(test)]
impl Machine {
    /// A machine with its directories in `base`. The directories are neither created nor mounted.
    pub(crate) fn without_mounts(base: &Path, keep: bool) -> Self {
        Self {
            disk: base.join("disk"),
            memory: base.join("memory"),
            clock_file: base.join("clock"),
            can_set_clock: false,
            mounted: Vec::new(),
            keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_kept_is_copied_without_the_fill_file() {
        let base = std::env::temp_dir().join(format!("coracle-kept-{}", std::process::id()));
        fs::create_dir_all(base.join("disk")).unwrap();
        for name in [FILL_FILE, "file"] {
            fs::write(base.join("disk").join(name), "").unwrap();
        }
        drop(Machine::without_mounts(&base, true));
        assert!(base.join("disk.files/file").exists());
        assert!(!base.join("disk.files").join(FILL_FILE).exists());
        fs::remove_dir_all(base).unwrap();
    }
}
