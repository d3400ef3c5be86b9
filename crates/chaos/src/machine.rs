//! The resources of one member that can fail: disk, shared memory and clock.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use coracle::os::files::OsFiles;
use coracle::runtime::files::Files as _;

use crate::network::run;

/// Paths of libfaketime, which changes the wall clock that a process sees.
const LIBFAKETIME_PATHS: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
];

/// Name of the file that fills the disk or the shared memory.
const FILL_FILE: &str = "ballast";

/// The resources of one member. Dropping a `Machine` frees the space that was filled, and removes
/// the directory in shared memory. It also removes the directory on disk, unless `keep` is set.
pub(crate) struct Machine {
    /// Directory of the member's durable files.
    pub(crate) disk: PathBuf,
    /// Directory in shared memory that contains the directories of the member's drivers.
    pub(crate) memory: PathBuf,
    /// The file from which libfaketime reads the offset of the clock.
    clock_file: PathBuf,
    can_set_clock: bool,
    /// The directories on which a file system of limited size is mounted: `disk`, `memory`, both or
    /// none. Only these directories can be filled without harm to the host.
    mounted: Vec<PathBuf>,
    /// Whether the disk stays mounted at the end, so that its files can be examined.
    keep: bool,
    /// Running `fallocate` processes. They run in the background, because filling gigabytes takes
    /// seconds on a busy host, and the clients have to be stepped in the meantime.
    fill_processes: Mutex<Vec<Child>>,
}

impl Machine {
    /// Creates the directories, and mounts a file system of limited size on each, if this host
    /// allows it.
    ///
    /// # Errors
    /// The directories or the file with the clock offset cannot be created.
    pub(crate) fn create(disk: PathBuf, memory: PathBuf, keep: bool) -> Result<Self, String> {
        let clock_file = disk.with_extension("clock");
        fs::write(&clock_file, "+0").map_err(|error| error.to_string())?;
        let can_set_clock = find_libfaketime().is_some();
        let fill_processes = Mutex::default();
        let mut machine = Self {
            disk,
            memory,
            clock_file,
            can_set_clock,
            mounted: Vec::new(),
            keep,
            fill_processes,
        };
        machine.mount(|directory, size| {
            let path = directory.to_string_lossy();
            run(&["mount", "-t", "tmpfs", "-o", size, "chaos", &path]).is_ok()
        })?;
        Ok(machine)
    }

    /// Creates the directories, and calls `mount` with each of them and its size. `mount` returns
    /// whether it has mounted a file system there.
    fn mount(&mut self, mount: impl Fn(&Path, &str) -> bool) -> Result<(), String> {
        for (directory, size) in [(&self.disk, "size=6g"), (&self.memory, "size=1g")] {
            fs::create_dir_all(directory).map_err(|error| error.to_string())?;
            if mount(directory, size) {
                self.mounted.push(directory.clone());
            }
        }
        Ok(())
    }

    /// Whether disk and shared memory have file systems of their own, which can be filled.
    pub(crate) const fn can_be_filled(&self) -> bool {
        self.mounted.len() == 2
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

    /// Starts to fill the disk, in the background.
    ///
    /// # Errors
    /// The free space cannot be determined, or `fallocate` cannot be started.
    pub(crate) fn fill_disk(&self) -> Result<(), String> {
        self.fill(&self.disk)
    }

    /// Starts to fill the shared memory, in the background.
    ///
    /// # Errors
    /// The free space cannot be determined, or `fallocate` cannot be started.
    pub(crate) fn fill_memory(&self) -> Result<(), String> {
        self.fill(&self.memory)
    }

    fn fill(&self, directory: &Path) -> Result<(), String> {
        let free_bytes = OsFiles.usable_space(directory).map_err(|error| error.to_string())?;
        let mut command = Command::new("fallocate");
        // `fallocate` fails if the member has used some of the space meanwhile. This is tolerated,
        // so the error message is discarded.
        command
            .args(["--length", &free_bytes.to_string()])
            .arg(directory.join(FILL_FILE))
            .stderr(Stdio::null());
        let process = command.spawn().map_err(|error| format!("fallocate: {error}"))?;
        self.fill_processes.lock().unwrap_or_else(PoisonError::into_inner).push(process);
        Ok(())
    }

    /// Removes the member's files from shared memory, as systemd does when a user logs out.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub(crate) fn remove_memory_files(&self) -> Result<(), String> {
        let entries = fs::read_dir(&self.memory).map_err(|error| error.to_string())?;
        for entry in entries.flatten() {
            fs::remove_dir_all(entry.path()).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Frees the space on disk and in shared memory that was filled.
    pub(crate) fn remove_fill_files(&self) {
        for mut process in
            self.fill_processes.lock().unwrap_or_else(PoisonError::into_inner).drain(..)
        {
            // The process has usually ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
        for directory in [&self.disk, &self.memory] {
            // The file exists only in a directory that was filled.
            let _ = fs::remove_file(directory.join(FILL_FILE));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.remove_fill_files();
        for directory in [&self.disk, &self.memory] {
            if self.keep && directory == &self.disk {
                continue;
            }
            if self.mounted.contains(directory) {
                let _ = run(&["umount", "--lazy", &directory.to_string_lossy()]);
            }
            let _ = fs::remove_dir_all(directory);
        }
    }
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
            fill_processes: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fill_file_is_removed_even_if_the_disk_is_kept() {
        let base = std::env::temp_dir().join(format!("coracle-kept-{}", std::process::id()));
        let disk = base.join("disk");
        fs::create_dir_all(&disk).unwrap();
        for name in [FILL_FILE, "file"] {
            fs::write(disk.join(name), "").unwrap();
        }
        drop(Machine::without_mounts(&base, true));
        assert!(disk.join("file").exists());
        assert!(!disk.join(FILL_FILE).exists());
        fs::remove_dir_all(base).unwrap();
    }

    #[test]
    fn a_file_system_is_unmounted_even_if_the_other_could_not_be_mounted() {
        let base = std::env::temp_dir().join(format!("coracle-machine-{}", std::process::id()));
        let disk = base.join("disk");
        let mut machine = Machine::without_mounts(&base, false);
        machine.mount(|directory, _| directory == disk).unwrap();
        assert!(!machine.can_be_filled());
        // `take` empties the list, so that the drop does not call `umount`: nothing was really
        // mounted.
        assert_eq!(std::mem::take(&mut machine.mounted), [disk]);
        drop(machine);
        let _ = fs::remove_dir_all(base);
    }
}
