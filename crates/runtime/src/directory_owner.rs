//! Ensures that only one process at a time uses a directory.
//!
//! A process of Coracle holds the lock of a lock file. The operating system releases the lock when
//! that process ends. Processes of Aeron do not know this lock. They use the heartbeat in the mark
//! file: a process counts as alive while its last heartbeat is less than ten seconds old. Therefore
//! a new owner takes the lock, checks the old mark file, and then replaces it by a new one:
//!
//! ```text
//! DirectoryOwner::lock -> EarlierMark::take_over -> OwnMark::create -> DirectoryOwner::finish
//! ```
//!
//! The callers are the archive, the consensus module and the service container. They fill in the
//! header of their mark file, and turn the results into their own errors.

use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use memory::mark_file::{MarkFile, TakeOverError};
use wire::bytes::SemanticVersion;
use wire::message::{Message, MessageHeader};
use wire::time::{Nanos, Now};

use crate::files::{FileLock, Files, create_durable_directory, lock_with_retries, write_all_at};
use crate::lock_owners::{LOCK_HOLDER, LockOwners, Mark};
use crate::mark_file::{Layout, MarkFileWriter, check_writable};
use crate::ports::Ports;

/// How often an owner writes its heartbeat.
pub const HEARTBEAT_INTERVAL: Nanos = Nanos::from_secs(1);
/// A process counts as alive while its heartbeat is younger than this, in milliseconds.
const LIVENESS_TIMEOUT_MS: i64 = 10_000;
/// Distance in bytes from the offset of the timestamp to that of the process id, in all kinds of
/// mark files.
const PROCESS_ID_AFTER_TIMESTAMP: usize = 16;
/// A liveness timeout with which every heartbeat counts as expired, in milliseconds.
const EXPIRED_TIMEOUT_MS: i64 = i64::MIN;

/// A kind of mark file: how to recognize it, and where its fields are.
#[derive(Clone, Copy, Debug)]
pub struct MarkKind {
    /// SBE schema id in the header.
    pub schema_id: u16,
    /// SBE template id in the header.
    pub template_id: u16,
    /// Offsets of the fields.
    pub layout: Layout,
}

/// The [`MarkKind`] that a module of `wire` describes.
macro_rules! kind_of {
    ($part:ident) => {{
        use wire::$part::mark::{self, MarkFileHeader};
        MarkKind {
            schema_id: MarkFileHeader::SCHEMA_ID,
            template_id: MarkFileHeader::TEMPLATE_ID,
            layout: Layout {
                version: mark::VERSION_OFFSET,
                timestamp: mark::ACTIVITY_TIMESTAMP_OFFSET,
                error_log: mark::ERROR_LOG_OFFSET,
            },
        }
    }};
}

impl MarkKind {
    /// The mark file of an archive.
    pub const ARCHIVE: Self = kind_of!(archive);
    /// The mark file of a consensus module, a backup or a service.
    pub const CLUSTER: Self = kind_of!(cluster);
}

/// The files by which a process owns a directory.
#[derive(Clone, Debug)]
pub struct OwnerFiles<'a> {
    /// The owned directory. It contains the lock file and the link file.
    pub directory: &'a Path,
    /// Directory of the mark file. It may be the owned directory.
    pub mark_directory: &'a Path,
    /// Name of the lock file.
    pub lock: &'a str,
    /// Name of the mark file.
    pub mark: &'a str,
    /// Name of the link file, which contains the path of the mark file's directory.
    pub link: &'a str,
}

/// The process that holds the lock of a directory.
pub struct DirectoryOwner<'a> {
    files: &'a dyn Files,
    paths: OwnerFiles<'a>,
    lock: Box<dyn FileLock>,
    /// The processes that held the lock before.
    earlier_owners: LockOwners,
}

impl<'a> DirectoryOwner<'a> {
    /// Creates the directories, takes the lock, and records this process in the lock file. Returns
    /// `None` if another process holds the lock.
    ///
    /// # Errors
    /// Files cannot be read or written.
    pub fn lock(ports: &'a Ports, paths: OwnerFiles<'a>, now: Now) -> io::Result<Option<Self>> {
        let files = &*ports.files;
        create_durable_directory(files, paths.directory)?;
        let lock_path = paths.directory.join(paths.lock);
        let Some(lock) = lock_with_retries(files, &lock_path)? else { return Ok(None) };
        create_durable_directory(files, paths.mark_directory)?;
        let earlier_owners = LockOwners::replace(files, &*lock, &lock_path, ports.process_id, now)?;
        Ok(Some(Self { files, paths, lock, earlier_owners }))
    }

    /// Path of the mark file.
    #[must_use]
    pub fn mark_path(&self) -> PathBuf {
        self.paths.mark_directory.join(self.paths.mark)
    }

    /// Whether the process in the old mark file has held the lock before, and is dead. The caller
    /// then need not wait until the heartbeat of that process expires. `process_id` and `start_ms`
    /// are those in the mark file. May block for 3 s, to watch the heartbeat.
    #[must_use]
    pub fn is_dead(&self, kind: &MarkKind, process_id: i64, start_ms: i64, now: Now) -> bool {
        let path = &self.mark_path();
        let timestamp_offset = kind.layout.timestamp;
        let mark = Mark { path, timestamp_offset, process_id, start_ms };
        self.earlier_owners.is_creator_dead(self.files, mark, now)
    }

    /// Completes the change of owner, once the new mark file exists. Returns the lock: the
    /// directory belongs to this process until the lock is dropped.
    ///
    /// # Errors
    /// Files cannot be changed.
    pub fn finish(self) -> io::Result<Box<dyn FileLock>> {
        let OwnerFiles { directory, mark_directory, link, .. } = self.paths;
        write_link(self.files, &directory.join(link), mark_directory)?;
        // Without this sync, a power cut could bring back the mark file of an earlier process. If
        // the lock file no longer names that process, the next owner would have to wait until the
        // heartbeat in that mark file expires.
        self.files.sync_directory(mark_directory)?;
        Ok(self.lock)
    }
}

/// Writes the link file `link`, which contains the path of the mark file's directory. If `link`
/// itself lies in that directory, no link file is needed, and this function only removes an old
/// link file.
///
/// # Errors
/// The files cannot be changed.
pub fn write_link(files: &dyn Files, link: &Path, mark_directory: &Path) -> io::Result<()> {
    if files.entry(link)?.is_some() {
        files.remove(link)?;
    }
    if link.parent() != Some(mark_directory) {
        let file = files.create(link)?;
        write_all_at(&*file, mark_directory.to_string_lossy().as_bytes(), 0)?;
    }
    Ok(())
}

/// The complete mark file of an earlier owner.
pub struct EarlierMark {
    path: PathBuf,
    /// Access to version and heartbeat in the file.
    activity: MarkFile,
    process_id_offset: usize,
    /// The bytes before the error log, as they were when the file was read.
    header: Vec<u8>,
}

impl EarlierMark {
    /// Reads a mark file. Returns `None` if the file does not exist, is of another kind, or is
    /// incomplete because of a crash during its creation.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(files: &dyn Files, path: &Path, kind: &MarkKind) -> io::Result<Option<Self>> {
        let Layout { version, timestamp, error_log } = kind.layout;
        if files.entry(path)?.is_none_or(|entry| entry.length < error_log as u64) {
            return Ok(None);
        }
        let buffer = AtomicBuffer::new(files.map(path)?.region().clone());
        let mut header = vec![0; error_log];
        buffer.copy_out(0, &mut header);
        let shift = wire::mark::shift(&header);
        let header = wire::mark::with_header(header, kind.schema_id, kind.template_id);
        let (version, timestamp) = (version.saturating_sub(shift), timestamp.saturating_sub(shift));
        let is_of_kind = MessageHeader::decode(&header).is_ok_and(|sbe| {
            (sbe.schema_id, sbe.template_id) == (kind.schema_id, kind.template_id)
        });
        let activity = MarkFile::new(buffer, version, timestamp);
        let is_complete = is_of_kind && activity.version() != 0;
        let path = path.to_path_buf();
        Ok(is_complete.then_some(Self {
            path,
            activity,
            process_id_offset: timestamp + PROCESS_ID_AFTER_TIMESTAMP,
            header,
        }))
    }

    /// The version in the file; negative after a failed start.
    #[must_use]
    pub fn version(&self) -> SemanticVersion {
        SemanticVersion(self.activity.version())
    }

    /// The bytes before the error log, with a message header even if the file has none.
    #[must_use]
    pub fn header(&self) -> &[u8] {
        &self.header
    }

    /// Replaces the heartbeat of the earlier owner by one of this process, so that no process of
    /// Aeron takes over the directory at the same time. Fails if the earlier owner is alive. If
    /// `is_dead` is set, the earlier owner is known to be dead ([`DirectoryOwner::is_dead`]), and
    /// its heartbeat need not expire. The caller must hold the lock.
    ///
    /// The timestamp of a process of Aeron does not expire while that process starts, because the
    /// start may take long. If the process crashes during the start, the mark file has to be
    /// deleted by hand, as with Aeron itself.
    ///
    /// # Errors
    /// The outer error means that the file cannot be read or written. The inner error means that
    /// another process uses the directory.
    pub fn take_over(
        &self,
        files: &dyn Files,
        is_dead: bool,
        now: Now,
    ) -> io::Result<Result<(), TakeOverError>> {
        // On a full disk, a store to the mapped file could end this process with SIGBUS.
        check_writable(files, &self.path)?;
        let timeout_ms = if is_dead { EXPIRED_TIMEOUT_MS } else { LIVENESS_TIMEOUT_MS };
        let result = self.activity.take_over_briefly(now.epoch_millis(), timeout_ms);
        if result.is_ok() {
            // Replaces the process id by a special value that means "the holder of the lock". If
            // this process then fails to start, the next process need not wait until the heartbeat
            // expires.
            self.activity.buffer().store_i64(self.process_id_offset, LOCK_HOLDER);
        }
        Ok(result)
    }
}

/// The mark file of this process.
pub struct OwnMark {
    writer: MarkFileWriter,
    next_heartbeat: Nanos,
}

impl OwnMark {
    /// Encodes a header with its version, and [replaces](Self::replace) the mark file. Returns
    /// `None`, and changes nothing, if the header is too long.
    ///
    /// # Errors
    /// The files cannot be changed.
    pub fn create<'a>(
        files: &dyn Files,
        path: &Path,
        (kind, header): (&MarkKind, &impl Message<'a>),
        error_log_length: i32,
        now: Now,
    ) -> io::Result<Option<Self>> {
        let mut bytes = vec![0; kind.layout.error_log];
        let Ok(length) = header.encode(&mut bytes) else { return Ok(None) };
        let version = bytes[kind.layout.version..].first_chunk_mut().map(std::mem::take);
        let content = (&bytes[..length], version.map_or(0, i32::from_le_bytes));
        let error_log_length = usize::try_from(error_log_length).unwrap_or(0);
        Self::replace(files, path, content, kind.layout, error_log_length, now).map(Some)
    }

    /// Creates the mark file, and removes an earlier one, which must have been taken over.
    ///
    /// The version in `header` must be 0, because `version` is written last. If this process
    /// crashes before it writes `version`, the next owner finds an incomplete file and replaces it.
    ///
    /// # Errors
    /// The files cannot be changed.
    pub fn replace(
        files: &dyn Files,
        path: &Path,
        (header, version): (&[u8], i32),
        layout: Layout,
        error_log_length: usize,
        now: Now,
    ) -> io::Result<Self> {
        if files.entry(path)?.is_some() {
            files.remove(path)?;
        }
        let writer = MarkFileWriter::create(files, path, header, layout, error_log_length)?;
        writer.set_version(version)?;
        Ok(Self { writer, next_heartbeat: now.mono + HEARTBEAT_INTERVAL })
    }

    /// Writes a heartbeat once a second. Returns when to call this again.
    pub fn beat(&mut self, now: Now) -> Nanos {
        if now.mono >= self.next_heartbeat {
            self.writer.beat(now.epoch_millis());
            self.next_heartbeat = now.mono + HEARTBEAT_INTERVAL;
        }
        self.next_heartbeat
    }

    /// Access to the fields of the file.
    #[must_use]
    pub const fn writer(&self) -> &MarkFileWriter {
        &self.writer
    }

    /// Adds an error to the error log, or increments its count if the log has it already.
    pub fn record_error(&mut self, now: Now, text: &str) {
        self.writer.record_error(now.epoch_millis(), text);
    }

    /// Records an orderly end, so that the next owner need not wait until the heartbeat expires.
    pub fn terminate(&mut self) {
        self.writer.terminate();
    }
}
