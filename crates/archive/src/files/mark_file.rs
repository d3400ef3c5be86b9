//! `archive-mark.dat`: from this file, tools and other archives see whether an archive is running.
//!
//! docs/internals/archive-files.md, "Mark file" describes the layout.
//!
//! Two things prevent a second archive from using the directory. First, an archive of Coracle holds
//! a file lock, which the operating system releases when the process ends. Aeron's archive does not
//! know this lock. Second, both kinds of archive check the activity time in the mark file: an
//! archive counts as running while its activity time is less than 10 s old.

use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use memory::mark_file::TakeOverError;
use runtime::directory_owner::{self, EarlierMark, MarkKind, OwnMark};
use runtime::files::{Files, Mapping};
use wire::archive::STORAGE_VERSION;
use wire::archive::mark::{
    ACTIVITY_TIMESTAMP_OFFSET, ARCHIVE_ID_OFFSET, ERROR_LOG_OFFSET, LINK_FILE_NAME, MARK_FILE_NAME,
    MarkFileHeader, VERSION_OFFSET,
};
use wire::bytes::{Padding, SemanticVersion};
use wire::message::Message;
use wire::time::{Nanos, Now};

use crate::config::Config;

/// How often the activity time is renewed.
pub const HEARTBEAT_INTERVAL: Nanos = directory_owner::HEARTBEAT_INTERVAL;

pub(crate) const KIND: MarkKind = MarkKind::ARCHIVE;

/// Why a mark file cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum MarkFileError {
    /// Another archive is running in the directory.
    #[error("an archive is active in {}: last heartbeat {age_ms} ms ago", directory.display())]
    Active {
        /// The directory.
        directory: PathBuf,
        /// Age of the activity time in milliseconds.
        age_ms: i64,
    },
    /// The file was made by software of another major version.
    #[error("mark file has version {0}, expected 3.x")]
    Version(SemanticVersion),
    /// The channels and the driver's directory do not fit into the header.
    #[error("channels and directories are too long for the mark file")]
    TooLong,
    /// The file cannot be read or created.
    #[error("mark file: {0}")]
    Io(#[from] io::Error),
}

/// The mark file of a running archive.
pub struct MarkFile(OwnMark);

/// What the mark file of a directory shows about its archive, for tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Version of the storage format; [`SemanticVersion::NONE`] while the file is being created.
    pub version: SemanticVersion,
    /// The last activity time, in milliseconds since 1970; -1 after an orderly end. An archive that
    /// takes over the file sets a time that lies in the future.
    pub timestamp_ms: i64,
}

impl MarkFile {
    /// Creates the mark file of a directory. An earlier mark file is taken over and replaced,
    /// unless its archive is still running.
    ///
    /// `is_owner_dead` is called with the process id and the start time in the old mark file. If it
    /// returns true, the file is taken over even if its activity time is less than 10 s old.
    ///
    /// A crash during creation leaves a file without a version, which the next start replaces.
    ///
    /// # Errors
    /// See [`MarkFileError`].
    pub fn create(
        files: &dyn Files,
        directory: &Path,
        header: &MarkFileHeader<'_>,
        is_owner_dead: impl FnOnce(i64, i64) -> bool,
        now: Now,
    ) -> Result<Self, MarkFileError> {
        let path = directory.join(MARK_FILE_NAME);
        if let Some(old) = EarlierMark::read(files, &path, &KIND)? {
            take_over(files, &old, directory, is_owner_dead, now)?;
        }
        let mark = OwnMark::create(files, &path, (&KIND, header), header.error_buffer_length, now)?;
        mark.map(Self).ok_or(MarkFileError::TooLong)
    }

    /// Renews the activity time if a second has passed. Returns when to call this again.
    pub fn beat(&mut self, now: Now) -> Nanos {
        self.0.beat(now)
    }

    /// Writes the archive's id into the file. The id may be unknown when the file is created: by
    /// default it is the id of the archive's own Aeron client, which has not connected to the
    /// driver at that time.
    pub(crate) fn set_archive_id(&mut self, archive_id: i64) {
        // Only tools read the id, so a failed write is ignored.
        let _ = self.0.writer().set_i64(ARCHIVE_ID_OFFSET, archive_id);
    }

    /// The error log in memory, for readers in this process. Unlike the log in the file, it also
    /// contains errors that could not be written to the disk.
    #[must_use]
    pub fn error_log(&self) -> AtomicBuffer {
        self.0.writer().error_log()
    }

    /// Adds an error to the log in the file, or increments its count.
    pub fn record_error(&mut self, now: Now, text: &str) {
        self.0.record_error(now, text);
    }

    /// Records an orderly end, so that the next archive need not wait.
    pub fn terminate(&mut self) {
        self.0.terminate();
    }
}

/// The header of the mark file of an archive with this configuration.
#[must_use]
pub fn header<'a>(
    config: &'a Config,
    aeron_directory: &'a str,
    process_id: i64,
    now: Now,
) -> MarkFileHeader<'a> {
    let control = &config.control;
    MarkFileHeader {
        version: STORAGE_VERSION.0,
        gap: Padding,
        activity_timestamp: now.epoch_millis(),
        start_timestamp: now.epoch_millis(),
        pid: process_id,
        control_stream_id: control.stream_id,
        local_control_stream_id: control.local_stream_id,
        events_stream_id: config.events.stream_id,
        header_length: ERROR_LOG_OFFSET as i32,
        error_buffer_length: config.storage.error_buffer_length,
        second_gap: Padding,
        archive_id: control.archive_id,
        reserved: Padding,
        control_channel: control.channel.as_bytes(),
        local_control_channel: control.local_channel.as_bytes(),
        events_channel: config.events.channel.as_bytes(),
        aeron_directory: aeron_directory.as_bytes(),
    }
}

/// Writes the link file, which contains the path of the mark file's directory. If the mark file is
/// in the archive's directory, removes the link file instead.
///
/// # Errors
/// The files cannot be changed.
pub fn link(files: &dyn Files, directory: &Path, mark_directory: &Path) -> io::Result<()> {
    directory_owner::write_link(files, &directory.join(LINK_FILE_NAME), mark_directory)
}

/// Reads the mark file in a directory; `None` if it is missing or too short.
///
/// # Errors
/// The file cannot be read.
pub fn activity(files: &dyn Files, directory: &Path) -> io::Result<Option<Activity>> {
    let Some(mapping) = map(files, &directory.join(MARK_FILE_NAME))? else { return Ok(None) };
    let buffer = AtomicBuffer::new(mapping.region().clone());
    let mut beginning = [0; 32];
    buffer.copy_out(0, &mut beginning);
    let shift = wire::mark::shift(&beginning);
    Ok(Some(Activity {
        version: SemanticVersion(buffer.load_i32_acquire(VERSION_OFFSET - shift)),
        timestamp_ms: buffer.load_i64_acquire(ACTIVITY_TIMESTAMP_OFFSET - shift),
    }))
}

/// Maps a mark file; `None` if it is missing or too short.
fn map(files: &dyn Files, path: &Path) -> io::Result<Option<Mapping>> {
    match files.entry(path)? {
        Some(entry) if entry.length >= ERROR_LOG_OFFSET as u64 => {}
        _ => return Ok(None),
    }
    files.map(path).map(Some)
}

/// Takes over the mark file of a dead archive.
fn take_over(
    files: &dyn Files,
    old: &EarlierMark,
    directory: &Path,
    is_owner_dead: impl FnOnce(i64, i64) -> bool,
    now: Now,
) -> Result<(), MarkFileError> {
    if old.version().major() != STORAGE_VERSION.major() {
        return Err(MarkFileError::Version(old.version()));
    }
    let is_dead = MarkFileHeader::decode(old.header())
        .is_ok_and(|header| is_owner_dead(header.pid, header.start_timestamp));
    old.take_over(files, is_dead, now)?.map_err(|cause| match cause {
        TakeOverError::Active { timestamp_ms, now_ms } => {
            let age_ms = now_ms.saturating_sub(timestamp_ms).max(0);
            MarkFileError::Active { directory: directory.to_path_buf(), age_ms }
        }
        TakeOverError::Lost => {
            let path = directory.join(MARK_FILE_NAME);
            io::Error::other(format!("{}: {cause}", path.display())).into()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{DIRECTORY, Disk};
    use wire::time::EpochNanos;

    fn at(millis: i64) -> Now {
        Now { mono: Nanos::from_millis(millis), epoch: EpochNanos(millis * 1_000_000) }
    }

    fn create(disk: &Disk, now: Now, is_owner_dead: bool) -> Result<MarkFile, MarkFileError> {
        let config = Config::default();
        let header = header(&config, "/dev/shm/aeron", 4_711, now);
        MarkFile::create(&*disk.files(), Path::new(DIRECTORY), &header, |_, _| is_owner_dead, now)
    }

    /// The expected values are from a mark file of Aeron's archive.
    #[test]
    fn the_layout_is_that_of_aeron() {
        let disk = Disk::new();
        let mut mark = create(&disk, at(1_000_000), false).unwrap();
        mark.set_archive_id(77);
        let bytes = disk.read(MARK_FILE_NAME);
        assert_eq!(bytes.len(), 1_056_768);
        let words: Vec<i32> = bytes[..80]
            .chunks(4)
            .map(|word| i32::from_le_bytes(word.try_into().unwrap()))
            .collect();
        // The SBE message header, and version 3.1.0 of the storage format.
        assert_eq!(words[..3], [0x00c8_0080, 0x0002_0064, 0x0003_0100]);
        assert_eq!(words[4..6], [1_000_000, 0], "activity time");
        assert_eq!(words[8], 4_711, "process id");
        // These words are three stream ids, the lengths of the header and of the error log, a gap,
        // and the archive id.
        assert_eq!(words[10..18], [10, 10, 30, 8_192, 1_048_576, 0, 77, 0]);
        assert_eq!(bytes[136..140], [0, 0, 0, 0], "an empty control channel");
        assert_eq!(bytes[140..144], [25, 0, 0, 0], "length of the local control channel");
        assert_eq!(&bytes[144..169], b"aeron:ipc?term-length=64k");
    }

    #[test]
    fn a_second_archive_is_refused_until_the_last_heartbeat_is_10_s_old() {
        let disk = Disk::new();
        let mut mark = create(&disk, at(1_000_000), false).unwrap();
        assert_eq!(mark.beat(at(1_000_500)), Nanos::from_millis(1_001_000));
        mark.beat(at(1_001_000));
        let refused = create(&disk, at(1_010_999), false);
        assert!(matches!(refused, Err(MarkFileError::Active { age_ms: 9_999, .. })));
        create(&disk, at(1_011_000), false).unwrap();
    }

    #[test]
    fn an_archive_starts_at_once_if_the_previous_one_has_ended_or_is_known_to_be_dead() {
        let disk = Disk::new();
        create(&disk, at(1_000_000), false).unwrap().terminate();
        create(&disk, at(1_000_001), false).unwrap();
        create(&disk, at(1_000_002), true).unwrap();
    }

    #[test]
    fn an_incomplete_take_over_blocks_later_starts_for_at_most_70_s() {
        let disk = Disk::new();
        drop(create(&disk, at(1_000_000), false).unwrap());
        let path = Path::new(DIRECTORY).join(MARK_FILE_NAME);
        let old = EarlierMark::read(&*disk.files(), &path, &KIND).unwrap().unwrap();
        old.take_over(&*disk.files(), false, at(1_010_000)).unwrap().unwrap();
        let taken_over = EarlierMark::read(&*disk.files(), &path, &KIND).unwrap().unwrap();
        // During a take-over, the process id in the old file is -1.
        assert_eq!(MarkFileHeader::decode(taken_over.header()).unwrap().pid, -1);
        // The take-over has written an activity time 60 s in the future, which expires 10 s after
        // that.
        assert!(create(&disk, at(1_079_999), false).is_err());
        create(&disk, at(1_080_000), false).unwrap();
    }

    #[test]
    fn a_start_is_refused_while_an_aeron_archive_takes_over_the_mark_file() {
        let disk = Disk::new();
        drop(create(&disk, at(1_000_000), false).unwrap());
        // Aeron's archive writes this activity time while it takes over the mark file.
        let offset = ACTIVITY_TIMESTAMP_OFFSET as u64;
        disk.write(MARK_FILE_NAME, offset, &i64::MAX.to_le_bytes());
        let error = create(&disk, at(2_000_000), false).err().unwrap().to_string();
        assert!(error.contains(MARK_FILE_NAME) && error.contains("delete"), "{error}");
        create(&disk, at(2_000_000), true).unwrap();
    }

    #[test]
    fn an_incomplete_file_is_replaced() {
        for length in [0, 100, 8_192, 16_384] {
            let disk = Disk::new();
            disk.write(MARK_FILE_NAME, 0, &vec![0; length]);
            create(&disk, at(1), false).unwrap();
            let read_back = activity(&*disk.files(), Path::new(DIRECTORY)).unwrap().unwrap();
            assert_eq!(read_back, Activity { version: STORAGE_VERSION, timestamp_ms: 1 });
        }
    }

    #[test]
    fn another_major_version_is_refused() {
        let disk = Disk::new();
        drop(create(&disk, at(1), false).unwrap());
        disk.write(MARK_FILE_NAME, VERSION_OFFSET as u64, &(2_i32 << 16).to_le_bytes());
        assert!(matches!(create(&disk, at(1), true), Err(MarkFileError::Version(_))));
    }
}
