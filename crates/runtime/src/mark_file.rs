//! The mark file of this process, written with write calls instead of through a mapping.
//!
//! Aeron and its tools map the file and see the same bytes. This process does not map it, because a
//! copy-on-write file system needs a free block for each page that is changed. If there is none, a
//! store to a mapped page ends the process with SIGBUS, while a write returns an error.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memory::buffer::AtomicBuffer;
use memory::error_log::ErrorLog;
use memory::mark_file::TERMINATED_MS;
use memory::region::Region;

use crate::files::{File, Files, read_exact_at, write_all_at};

/// Length of a memory page in bytes. A mark file ends at the end of a page, so that the error log
/// uses the whole page.
const PAGE_LENGTH: usize = 4_096;
/// Length in bytes of the SBE message header at the start of the file, which never changes.
const SBE_HEADER_LENGTH: usize = 8;

/// Offsets in bytes of the fields in one kind of mark file.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Version, `i32`.
    pub version: usize,
    /// Time of the last heartbeat in milliseconds since 1970, `i64`.
    pub timestamp: usize,
    /// The error log, which extends to the end of the file.
    pub error_log: usize,
}

/// The mark file of this process.
pub struct MarkFileWriter {
    path: PathBuf,
    file: Arc<dyn File>,
    layout: Layout,
    errors: ErrorLog,
    /// The intended content of the error log in the file.
    error_bytes: AtomicBuffer,
    /// Whether a write failed, so that errors may be missing from the error log in the file.
    has_unwritten_errors: bool,
}

impl MarkFileWriter {
    /// Creates the file, which must not exist yet. `header` must have version 0: readers ignore all
    /// other fields until [`MarkFileWriter::set_version`].
    ///
    /// # Errors
    /// The file cannot be created or written. No file is left behind.
    pub fn create(
        files: &dyn Files,
        path: &Path,
        header: &[u8],
        layout: Layout,
        error_log_length: usize,
    ) -> io::Result<Self> {
        let length = (layout.error_log + error_log_length).next_multiple_of(PAGE_LENGTH);
        let file = files.create(path)?;
        let written = file.reserve(length as u64).and_then(|()| write_all_at(&*file, header, 0));
        if let Err(error) = written {
            // An error of the removal would hide why the file could not be created.
            let _ = files.remove(path);
            return Err(error);
        }
        let error_bytes = AtomicBuffer::new(Region::heap(length - layout.error_log));
        let errors = ErrorLog::new(error_bytes.clone());
        let path = path.to_path_buf();
        Ok(Self { path, file, layout, errors, error_bytes, has_unwritten_errors: false })
    }

    /// Writes the version, which makes the file valid for readers.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_version(&self, version: i32) -> io::Result<()> {
        self.set_i32(self.layout.version, version)
    }

    /// Writes a 4-byte number at `offset`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_i32(&self, offset: usize, value: i32) -> io::Result<()> {
        write_all_at(&*self.file, &value.to_le_bytes(), offset as u64)
    }

    /// Writes an 8-byte number at `offset`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_i64(&self, offset: usize, value: i64) -> io::Result<()> {
        write_all_at(&*self.file, &value.to_le_bytes(), offset as u64)
    }

    /// Writes `now_ms` as the time of a heartbeat, in milliseconds since 1970. If the write fails,
    /// the process continues. The failure is added to the error log in the file as soon as writes
    /// succeed again.
    pub fn beat(&mut self, now_ms: i64) {
        if let Err(error) = self.set_i64(self.layout.timestamp, now_ms) {
            self.record_error(now_ms, &format!("cannot write {}: {error}", self.path.display()));
            self.has_unwritten_errors = true;
        } else if self.has_unwritten_errors {
            self.has_unwritten_errors = self.write_errors(0, self.errors.end()).is_err();
        }
    }

    /// Records that this process ends in an orderly way.
    pub fn terminate(&mut self) {
        // If the write fails, other programs wait until the last heartbeat is too old.
        let _ = self.set_i64(self.layout.timestamp, TERMINATED_MS);
    }

    /// The error log with all errors, for readers in this process. If a write failed, the
    /// file may lack errors until a later heartbeat adds them.
    #[must_use]
    pub fn error_log(&self) -> AtomicBuffer {
        self.error_bytes.clone()
    }

    /// Adds an error to the error log, or increments its count if the log already has it.
    pub fn record_error(&mut self, now_ms: i64, text: &str) {
        self.errors.record(now_ms, text);
        // A full log has no room for a new error, so there may be no record to write.
        if let Some(range) = self.errors.find(text) {
            self.has_unwritten_errors |= self.write_errors(range.start, range.end).is_err();
        }
    }

    /// Writes the range `begin..end` of the error log to the file. A record must start at `begin`.
    /// The length of this record is written last, because readers stop at a record with length 0.
    fn write_errors(&self, begin: usize, end: usize) -> io::Result<()> {
        const LENGTH: usize = size_of::<i32>();
        let mut bytes = vec![0; end - begin];
        self.error_bytes.copy_out(begin, &mut bytes);
        let Some((length, rest)) = bytes.split_at_checked(LENGTH) else { return Ok(()) };
        let at = (self.layout.error_log + begin) as u64;
        write_all_at(&*self.file, rest, at + LENGTH as u64)?;
        write_all_at(&*self.file, length, at)
    }
}

/// Checks that the mark file of an earlier process can be changed: writes its first bytes again,
/// unchanged. Call this before you take the file over. Unlike `MarkFileWriter`, the takeover maps
/// the file and stores values in the mapping. On a full disk, such a store could end this process
/// with SIGBUS.
///
/// # Errors
/// The file cannot be read or written.
pub(crate) fn check_writable(files: &dyn Files, path: &Path) -> io::Result<()> {
    let file = files.open(path)?;
    let mut bytes = [0; SBE_HEADER_LENGTH];
    read_exact_at(&*file, &mut bytes, 0)?;
    write_all_at(&*file, &bytes, 0)
}
