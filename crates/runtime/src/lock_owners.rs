//! The processes that owned the lock of a directory, recorded in the lock file.
//!
//! The operating system releases the lock when its owner ends or crashes. So a new owner knows that
//! the earlier owners on its own host are dead. It need not wait until their mark files are *old*:
//! a mark file is old 10 s after its last heartbeat.
//!
//! An earlier owner on another host may still be alive, because some network file systems grant the
//! same lock once on each host. The lock file therefore also lists the boot id of each owner. An
//! owner with another boot id counts as dead only if its mark file is old or does not change.
//!
//! The file contains the same line twice, each with a checksum, so that one corrupt line does no
//! harm.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use wire::time::{Nanos, Now};

use crate::files::{File, FileLock, Files, SyncKind, read_exact_at, write_all_at};

/// Maximum number of bytes that are read from a lock file. Its two lines are always shorter.
const LENGTH_MAX: u64 = 512;

/// Aeron's limit in milliseconds: a mark file is old if its timestamp is at least this old. Its
/// process then counts as dead.
const LIVENESS_TIMEOUT_MS: i64 = 10_000;

/// In a mark file, this process id stands for the owner of the lock. A new owner writes this id
/// into the old mark file, and then replaces that file. If the new owner crashes in between, the
/// next owner finds this id in the file, where it stands for the crashed process.
pub(crate) const LOCK_HOLDER: i64 = -1;

/// How long to watch a mark file for a change. A living process writes the timestamp once a
/// second.
const WATCH_DURATION: Nanos = Nanos::from_secs(3);
/// Time between two reads of the timestamp.
const WATCH_INTERVAL: Nanos = Nanos::from_millis(250);

/// A process that owned a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LockOwner {
    process_id: i64,
    start_ms: i64,
    /// Boot id of the host when the process ran. `None` if the host has no boot id, or if an
    /// earlier version of Coracle wrote the lock file.
    boot: Option<u64>,
}

impl LockOwner {
    /// Whether a mark file with this process id and start time belongs to this process. That is the
    /// case if both values match, or if one matches and the other looks corrupt. The process id
    /// alone is not enough, because ids are reused, and each container has a process 1.
    fn matches(&self, process_id: i64, start_ms: i64) -> bool {
        // A value in the mark file counts as corrupt if it is impossible, or differs from the
        // recorded one in a single bit.
        let is_corrupt = |from_mark: i64, recorded: i64| {
            from_mark <= 0 || (from_mark ^ recorded).count_ones() == 1
        };
        match (process_id == self.process_id, start_ms == self.start_ms) {
            (true, true) => true,
            (true, false) => is_corrupt(start_ms, self.start_ms),
            (false, true) => is_corrupt(process_id, self.process_id),
            (false, false) => false,
        }
    }
}

/// A mark file: which process it names, and where it has its timestamp.
#[derive(Clone, Copy, Debug)]
pub struct Mark<'a> {
    /// The mark file.
    pub path: &'a Path,
    /// Offset in bytes of the activity timestamp, an `i64` in milliseconds since 1970.
    pub timestamp_offset: usize,
    /// The process that created the file.
    pub process_id: i64,
    /// When that process started, in milliseconds since 1970.
    pub start_ms: i64,
}

/// The last processes that owned a lock, newest first, at most three. The newest one is not enough:
/// if it crashed before it changed the mark file, that file still names an earlier owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockOwners(Vec<LockOwner>);

impl LockOwners {
    /// Returns the earlier owners from the lock file at `path`, and records `process_id` as the new
    /// owner. The caller must hold `lock`.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn replace(
        files: &dyn Files,
        lock: &dyn FileLock,
        path: &Path,
        process_id: i64,
        now: Now,
    ) -> io::Result<Self> {
        let Some(file) = lock.file() else {
            let owners = Self::read(files, path)?;
            owners.add_owner(files, path, process_id, now)?;
            return Ok(owners);
        };
        let owners = Self::read_from(file)?;
        owners.add_owner_in(files, file, path, process_id, now)?;
        Ok(owners)
    }

    /// Reads the owners from a lock file. Corrupt lines are ignored.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(files: &dyn Files, lock: &Path) -> io::Result<Self> {
        Self::read_from(&*files.open(lock)?)
    }

    fn read_from(file: &dyn File) -> io::Result<Self> {
        let length = file.length()?.min(LENGTH_MAX);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        read_exact_at(file, &mut bytes, 0)?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(Self(text.lines().find_map(decode).unwrap_or_default()))
    }

    /// Writes a new owner, which started at `now`, and the two newest earlier owners to the lock
    /// file. Syncs the file, so that the next process finds this owner in it even after a power
    /// cut.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add_owner(
        &self,
        files: &dyn Files,
        lock: &Path,
        process_id: i64,
        now: Now,
    ) -> io::Result<()> {
        self.add_owner_in(files, &*files.open(lock)?, lock, process_id, now)
    }

    fn add_owner_in(
        &self,
        files: &dyn Files,
        file: &dyn File,
        path: &Path,
        process_id: i64,
        now: Now,
    ) -> io::Result<()> {
        let owner = LockOwner { process_id, start_ms: now.epoch_millis(), boot: files.boot_id() };
        let line = encode([&owner].into_iter().chain(self.0.iter().take(2)));
        // `line` ends with a newline, so there is an empty line between the two copies. The copies
        // stay separate even if one newline is corrupt.
        let text = format!("{line}\n{line}");
        file.set_length(text.len() as u64)?;
        write_all_at(file, text.as_bytes(), 0)?;
        file.sync(SyncKind::All)?;
        path.parent().map_or(Ok(()), |directory| files.sync_directory(directory))
    }

    /// Whether the process that created a mark file is one of these owners, and dead. The caller
    /// must hold the lock.
    ///
    /// If the process ran in another boot or on another host, or if its boot id is unknown, it may
    /// be alive although it is one of these owners. It then counts as dead only if its mark file is
    /// old, or does not change while this function watches it for 3 s. A simulation cannot watch
    /// the file, and counts the process as dead. If the mark file cannot be read, the process
    /// counts as alive.
    #[must_use]
    pub fn is_creator_dead(&self, files: &dyn Files, mark: Mark<'_>, now: Now) -> bool {
        let is_creator = |owner: &&LockOwner| {
            mark.process_id == LOCK_HOLDER || owner.matches(mark.process_id, mark.start_ms)
        };
        let Some(owner) = self.0.iter().find(is_creator) else { return false };
        let is_same_boot = owner.boot.is_some() && owner.boot == files.boot_id();
        is_same_boot || is_stale(files, mark, now).unwrap_or(false)
    }

    /// Whether a mark file with this process id and start time belongs to one of these owners.
    #[must_use]
    pub fn includes(&self, process_id: i64, start_ms: i64) -> bool {
        self.0.iter().any(|owner| owner.matches(process_id, start_ms))
    }
}

/// Whether the timestamp of a mark file is old, or does not change while this function watches it.
/// Returns true if the file cannot be watched, as in a simulation.
fn is_stale(files: &dyn Files, mark: Mark<'_>, now: Now) -> io::Result<bool> {
    let first = timestamp_ms(files, mark)?;
    if now.epoch_millis().saturating_sub(first) >= LIVENESS_TIMEOUT_MS {
        return Ok(true);
    }
    let mut watched = Nanos(0);
    while watched < WATCH_DURATION && files.pause(WATCH_INTERVAL) {
        if timestamp_ms(files, mark)? != first {
            return Ok(false);
        }
        watched = watched + WATCH_INTERVAL;
    }
    Ok(true)
}

fn timestamp_ms(files: &dyn Files, mark: Mark<'_>) -> io::Result<i64> {
    let mut bytes = [0; 8];
    // The file is opened again for each read, so that a network file system asks its server.
    read_exact_at(&*files.open(mark.path)?, &mut bytes, mark.timestamp_offset as u64)?;
    Ok(i64::from_le_bytes(bytes))
}

/// Encodes the owners as one line: the process id and start time of each, the boot id of each, and
/// a checksum. Earlier versions ignore the boot ids.
fn encode<'a>(owners: impl Iterator<Item = &'a LockOwner> + Clone) -> String {
    let mut line = String::new();
    for LockOwner { process_id, start_ms, .. } in owners.clone() {
        let _ = write!(line, "{process_id} {start_ms} ");
    }
    for LockOwner { boot, .. } in owners {
        let _ = match boot {
            Some(boot) => write!(line, "boot:{boot:x} "),
            None => write!(line, "boot:? "),
        };
    }
    let checksum = crc32c::crc32c(line.as_bytes());
    let _ = writeln!(line, "{checksum:08x}");
    line
}

/// Decodes a line that [`encode`] wrote; `None` if the checksum is wrong.
fn decode(line: &str) -> Option<Vec<LockOwner>> {
    let (text, checksum) = line.split_at_checked(line.rfind(' ')? + 1)?;
    if u32::from_str_radix(checksum, 16).ok()? != crc32c::crc32c(text.as_bytes()) {
        return None;
    }
    let words: Vec<i64> = text.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let boots = text.split_whitespace().filter_map(|word| word.strip_prefix("boot:"));
    let boots = boots.map(|boot| u64::from_str_radix(boot, 16).ok()).chain(std::iter::repeat(None));
    let owner = |(&[process_id, start_ms], boot): (&[i64; 2], Option<u64>)| LockOwner {
        process_id,
        start_ms,
        boot,
    };
    Some(words.as_chunks().0.iter().zip(boots).map(owner).collect())
}
