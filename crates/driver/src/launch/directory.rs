//! Takes over the driver's directory: checks that no other driver is using it, saves the error log
//! of the previous driver and removes its files.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use runtime::files::{FileLock, Files, lock_with_retries, read_exact_at, write_all_at};
use runtime::{Now, Ports};
use wire::cnc::{self, Header};
use wire::ring::to_driver::{CONSUMER_HEARTBEAT_OFFSET, HEARTBEAT_CLOSED, TRAILER_LENGTH};

use super::LaunchError;
use crate::config::Config;

/// While this is held, no other Coracle driver starts in the directory.
pub(super) type Lock = Box<dyn FileLock>;

/// The lock file. It holds two `i64`: the process id of its owner, and the start time in epoch
/// milliseconds.
pub const LOCK_FILE_NAME: &str = "coracle.lock";
const LOCK_LENGTH: usize = 16;
/// The directories for logs.
const LOG_DIRECTORIES: [&str; 2] = ["publications", "images"];
/// The names of the files that show an archive, a member and a feed end like this.
const DATA_NAMES: [&str; 3] = ["archive.catalog", "recording.log", ".events"];
/// So many levels of directories are searched for them. That finds the files of a node from two
/// levels above its directory.
const SEARCH_DEPTH: usize = 4;

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> LaunchError + '_ {
    move |error| LaunchError::Io { path: path.to_path_buf(), error }
}

/// Takes over the directory: locks it, removes its content except for the lock file, and creates
/// the directories for logs. Fails if another Coracle driver holds the lock. Also fails if an Aeron
/// driver is running in the directory, or if it has the data of an archive or a member, unless
/// `delete_on_start` is set.
pub(super) fn prepare(config: &Config, ports: &Ports, now: Now) -> Result<Lock, LaunchError> {
    let directory = &config.directory.path;
    let files = ports.files.as_ref();
    files.create_directory(directory).map_err(io_error(directory))?;
    let lock_path = directory.join(LOCK_FILE_NAME);
    let lock = lock_with_retries(files, &lock_path).map_err(io_error(&lock_path))?;
    let active = || LaunchError::Active(directory.clone());
    let Some(lock) = lock else { return Err(active()) };
    if !config.directory.delete_on_start && is_active(config, files, &lock_path, now) {
        return Err(active());
    }
    if !config.directory.delete_on_start
        && let Some(data) = find_data(directory, files, SEARCH_DEPTH)
    {
        return Err(io_error(directory)(io::Error::other(format!(
            "a driver deletes all in its directory, and this one has {}: give the driver a \
             directory of its own",
            data.display()
        ))));
    }
    save_error_log(directory, files, now);
    remove_all_but(directory, LOCK_FILE_NAME, files).map_err(io_error(directory))?;
    write_owner(&lock_path, files, ports.process_id, now).map_err(io_error(&lock_path))?;
    for name in LOG_DIRECTORIES {
        let path = directory.join(name);
        files.create_directory(&path).map_err(io_error(&path))?;
    }
    Ok(lock)
}

/// A file of an archive, a member or a feed, in or below the directory.
fn find_data(directory: &Path, files: &dyn Files, depth: usize) -> Option<PathBuf> {
    let below = depth.checked_sub(1)?;
    files.list(directory).ok()?.into_iter().find_map(|entry| {
        let path = directory.join(&entry.name);
        match entry.is_directory {
            true if LOG_DIRECTORIES.contains(&&*entry.name) => None,
            true => find_data(&path, files, below),
            false => DATA_NAMES.iter().any(|it| entry.name.ends_with(it)).then_some(path),
        }
    })
}

/// The content of the previous driver's `cnc.dat`.
struct PreviousDriver {
    header: Header,
    heartbeat_ms: i64,
    error_log: Vec<u8>,
}

fn read_previous_driver(directory: &Path, files: &dyn Files) -> Option<PreviousDriver> {
    let path = directory.join(cnc::FILE_NAME);
    files.entry(&path).ok().flatten()?;
    let mapping = files.map(&path).ok()?;
    let length = mapping.region().length();
    if length < cnc::HEADER_LENGTH {
        return None;
    }
    let cnc_buffer = AtomicBuffer::new(std::sync::Arc::clone(mapping.region()));
    if cnc_buffer.load_i32_acquire(cnc::VERSION_OFFSET) == 0 {
        return None;
    }
    let mut bytes = [0; cnc::HEADER_LENGTH];
    cnc_buffer.copy_out(0, &mut bytes);
    let header = Header::decode(&bytes).ok()?;
    let sections = header.sections(length).ok()?;
    let trailer_offset = sections.to_driver.offset + sections.to_driver.length - TRAILER_LENGTH;
    let heartbeat_offset = trailer_offset + CONSUMER_HEARTBEAT_OFFSET;
    if !heartbeat_offset.is_multiple_of(8) {
        return None;
    }
    let heartbeat_ms = cnc_buffer.load_i64_acquire(heartbeat_offset);
    let section = &sections.error_log;
    let range = section.offset as u64..(section.offset + section.length) as u64;
    // Reserves the space first. In shared memory (tmpfs), even a load from a hole of a mapped file
    // allocates space. If the file system is full, the load ends the process with SIGBUS.
    let error_log = files.reserve_range(&path, range).map_or_else(
        |_full| Vec::new(),
        |()| {
            let mut bytes = vec![0; section.length];
            cnc_buffer.copy_out(section.offset, &mut bytes);
            bytes
        },
    );
    Some(PreviousDriver { header, heartbeat_ms, error_log })
}

/// Whether the driver that created the files in the directory is still running. It can only be an
/// Aeron driver, because a running Coracle driver would hold the lock, which this process has just
/// taken.
fn is_active(config: &Config, files: &dyn Files, lock_path: &Path, now: Now) -> bool {
    let Some(previous) = read_previous_driver(&config.directory.path, files) else {
        // `cnc.dat` is missing or incomplete: perhaps an Aeron driver is starting. An Aeron driver
        // first deletes the whole directory, and the lock file with it. In that case `prepare` has
        // just created a new lock file, which names no owner yet. If the lock file names an owner,
        // a Coracle driver has died while it was starting.
        return read_owner(lock_path, files).is_none() && is_starting(config, files, now);
    };
    let owner = (previous.header.pid, previous.header.start_timestamp_ms);
    if read_owner(lock_path, files) == Some(owner) {
        // The files are from a Coracle driver. It has ended, because its lock was free.
        return false;
    }
    let age = now.epoch_millis().saturating_sub(previous.heartbeat_ms);
    previous.heartbeat_ms != HEARTBEAT_CLOSED && age <= config.timeouts.driver.as_millis()
}

/// Whether `cnc.dat` has no version yet, and is so new that its driver may still be initialising
/// it.
fn is_starting(config: &Config, files: &dyn Files, now: Now) -> bool {
    let path = config.directory.path.join(cnc::FILE_NAME);
    let Ok(Some(_)) = files.entry(&path) else { return false };
    let Ok(modified) = files.open(&path).and_then(|file| file.modified()) else { return false };
    let Ok(mapping) = files.map(&path) else { return false };
    let age = now.epoch_millis().saturating_sub(modified.as_millis());
    mapping.region().length() >= cnc::HEADER_LENGTH
        && AtomicBuffer::new(std::sync::Arc::clone(mapping.region()))
            .load_i32_acquire(cnc::VERSION_OFFSET)
            == 0
        && age <= config.timeouts.driver.as_millis()
}

fn read_owner(lock_path: &Path, files: &dyn Files) -> Option<(i64, i64)> {
    let file = files.open(lock_path).ok()?;
    let mut bytes = [0; LOCK_LENGTH];
    read_exact_at(file.as_ref(), &mut bytes, 0).ok()?;
    let (pid, start) = bytes.split_first_chunk::<8>()?;
    let start = start.first_chunk::<8>()?;
    Some((i64::from_le_bytes(*pid), i64::from_le_bytes(*start)))
}

fn write_owner(lock_path: &Path, files: &dyn Files, pid: i64, now: Now) -> io::Result<()> {
    let file = files.open(lock_path)?;
    let mut bytes = [0; LOCK_LENGTH];
    bytes[..8].copy_from_slice(&pid.to_le_bytes());
    bytes[8..].copy_from_slice(&now.epoch_millis().to_le_bytes());
    write_all_at(file.as_ref(), &bytes, 0)
}

fn remove_all_but(directory: &Path, kept: &str, files: &dyn Files) -> io::Result<()> {
    for entry in files.list(directory)? {
        let path = directory.join(&entry.name);
        if entry.name == kept {
            continue;
        }
        if entry.is_directory {
            files.remove_tree(&path)?;
        } else {
            files.remove(&path)?;
        }
    }
    Ok(())
}

/// Saves the error log of the previous driver as text, in a file beside the directory. If that
/// fails, the log is lost.
fn save_error_log(directory: &Path, files: &dyn Files, now: Now) {
    let Some(previous) = read_previous_driver(directory, files) else { return };
    let mut text = String::new();
    for record in wire::error_log::records(&previous.error_log) {
        let message = String::from_utf8_lossy(record.text);
        text.push_str(&format!(
            "{} observations from {} to {} for:\n{message}\n\n",
            record.observations,
            date(record.first_timestamp_ms),
            date(record.last_timestamp_ms),
        ));
    }
    if text.is_empty() {
        return;
    }
    let mut name = OsString::from(directory.as_os_str());
    name.push(format!("-{}-error.log", date(now.epoch_millis())));
    if let Ok(file) = files.create(&PathBuf::from(name)) {
        // The driver starts even if this fails.
        let _written = write_all_at(file.as_ref(), text.as_bytes(), 0);
    }
}

/// A time in UTC as `yyyy-MM-dd-HH-mm-ss-SSS+0000`.
fn date(epoch_ms: i64) -> String {
    let (days, ms) = (epoch_ms.div_euclid(86_400_000), epoch_ms.rem_euclid(86_400_000));
    // Days since 0000-03-01, in eras of 400 years (Howard Hinnant, civil_from_days).
    let shifted_days = days + 719_468;
    let (era, day_of_era) = (shifted_days.div_euclid(146_097), shifted_days.rem_euclid(146_097));
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    let (hours, minutes) = (ms / 3_600_000, ms / 60_000 % 60);
    let (seconds, millis) = (ms / 1_000 % 60, ms % 1_000);
    format!("{year:04}-{month:02}-{day:02}-{hours:02}-{minutes:02}-{seconds:02}-{millis:03}+0000")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_times_are_formatted_as_utc_dates() {
        assert_eq!(date(0), "1970-01-01-00-00-00-000+0000");
        assert_eq!(date(951_782_400_000), "2000-02-29-00-00-00-000+0000");
        assert_eq!(date(1_767_225_599_999), "2025-12-31-23-59-59-999+0000");
    }
}
