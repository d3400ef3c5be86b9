//! Reads, checks and changes recordings for command-line tools.
//!
//! [`FrameReader`] and [`verify`] change no files, and also work while the archive runs. Before a
//! tool changes files, it must hold the lock of the directory
//! ([`LOCK_FILE_NAME`](crate::directory::LOCK_FILE_NAME)), and no archive of Aeron may run there.

mod repair;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use runtime::files::{Files, SyncKind, write_all_at};
use runtime::wal::WalFile;

use crate::files::catalog::{Catalog, CatalogError, FILE_NAME, Recording};
use crate::files::recovery::{self, End, Recovered, RecoveryError};
use crate::files::segment::{self, Segment};
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header, SESSION_ID_OFFSET, is_intact};
use crate::frames::header_checksums::{self, ChecksumReader, ChecksumWriter};
use crate::recorder::writer::Store;
use crate::replayer::reader::{Part, Reader};

pub use archive_client::{PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome};
pub use repair::holes;
pub use repair::{Repair, end_with_holes, read_piece};

/// Number of bytes to read at once. For a recording with a larger MTU, one MTU is read at once.
const READ_LENGTH: i64 = 1 << 20;

/// Why a recording cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct ReadError {
    /// Position at which the recording is corrupt. `None` if it cannot be read for another reason.
    pub corrupt_at: Option<i64>,
    /// What is wrong, in a clause.
    pub cause: String,
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self { corrupt_at: None, cause: error.to_string() }
    }
}

impl From<RecoveryError> for ReadError {
    fn from(error: RecoveryError) -> Self {
        let Some(corruption) = error.corruption() else {
            return Self { corrupt_at: None, cause: error.to_string() };
        };
        let (position, end) = (corruption.position, corruption.end);
        let cause = format!("frames are missing or corrupt at {position}, before the end at {end}");
        Self { corrupt_at: Some(position), cause }
    }
}

/// Reads a recording frame by frame.
pub struct FrameReader<'a> {
    store: &'a Store,
    reader: Reader,
    /// Position of the next frame.
    position: i64,
    end: i64,
    /// The part of the reader's buffer whose frames were not returned yet.
    unread: Range<usize>,
}

impl<'a> FrameReader<'a> {
    /// Reads the frames in `range`, which must begin at a frame. With `checks_payload`, frames with
    /// a wrong checksum are errors.
    #[must_use]
    pub fn new(
        store: &'a Store,
        recording: &Recording,
        range: Range<i64>,
        checks_payload: bool,
    ) -> Self {
        // The reader recognises both algorithms, and tries this one first.
        let checksum = checks_payload.then_some(Checksum::Crc32c);
        let reader = Reader::new(recording.clone(), checksum);
        Self { store, reader, position: range.start, end: range.end, unread: 0..0 }
    }

    /// The position and the stored bytes of the next frame; `None` at the end. Only the header of
    /// a padding frame is stored.
    ///
    /// # Errors
    /// The next frame is corrupt, or cannot be read.
    pub fn next_frame(&mut self) -> Result<Option<(i64, &[u8])>, ReadError> {
        if self.unread.is_empty() {
            if self.position >= self.end {
                return Ok(None);
            }
            self.read_block()?;
        }
        let at = self.unread.start;
        let Some(header) = Header::read(&self.reader.buffer[at..]) else { return Ok(None) };
        let (position, length) = (self.position, header.stored_length());
        self.unread.start += length;
        self.position += header.aligned_length();
        Ok(Some((position, &self.reader.buffer[at..at + length])))
    }

    fn read_block(&mut self) -> Result<(), ReadError> {
        let recording = &self.reader.recording;
        let term_length = i64::from(recording.term_buffer_length);
        let term_remaining = term_length - (self.position & (term_length - 1));
        let length = READ_LENGTH.max(i64::from(recording.mtu_length));
        let length = length.min(term_remaining).min(self.end - self.position);
        let length = usize::try_from(length).unwrap_or(0);
        let part = self.reader.next(self.store, self.position, length, self.end);
        let part = part.map_err(|refusal| {
            // Callers of this module name the recording themselves.
            let prefix = format!("recording {}: ", self.reader.recording.id);
            let cause = refusal.message.strip_prefix(&prefix).unwrap_or(&refusal.message);
            ReadError { corrupt_at: refusal.corrupt_at, cause: cause.to_string() }
        })?;
        self.unread = match part {
            Part::Block(length) => 0..length,
            Part::Padding(_) => 0..HEADER_LENGTH,
        };
        Ok(())
    }
}

/// Which part of a recording [`verify`] reads, and which checksum it requires.
#[derive(Clone, Copy, Debug, Default)]
pub struct VerifyOptions {
    /// Reads all segments, not only the last one.
    pub all_segments: bool,
    /// Every data frame must have this checksum. By default, frames without a checksum are valid.
    pub checksum: Option<Checksum>,
}

/// Checks the files of a recording: no segment may be missing or too short, and frames must have
/// valid headers and checksums. Returns the range of positions that was read.
///
/// The caller must first check the recording's catalog entry, because this function relies on the
/// positions and lengths in that entry.
///
/// # Errors
/// The recording is corrupt, or cannot be read.
pub fn verify(
    store: &Store,
    recording: &Recording,
    options: VerifyOptions,
) -> Result<Range<i64>, ReadError> {
    let (start, layout) = (recording.start_position, recording.layout());
    let end = end(store, recording)?;
    let mut base = layout.base(start);
    while start < end && base < end {
        let needed = (end - base).min(layout.segment_length).cast_unsigned();
        let name = segment::file_name(recording.id, base);
        let length = store.files.entry(&store.directory.join(&name))?.map(|entry| entry.length);
        if length.is_none_or(|length| length < needed) {
            let length =
                length.map_or_else(|| "missing".into(), |it| format!("only {it} bytes long"));
            let cause = format!("{name} is {length}, and {needed} bytes are needed");
            return Err(ReadError { corrupt_at: Some(base.max(start)), cause });
        }
        base += layout.segment_length;
    }
    // An empty segment may follow the last frame.
    let last = if start < end { layout.base(end - 1).max(start) } else { start };
    let range = if options.all_segments { start..end } else { last..end };
    let mut reader = FrameReader::new(store, recording, range.clone(), true);
    while let Some((position, frame)) = reader.next_frame()? {
        if let Some(checksum) = options.checksum
            && let Some(header) = Header::read(frame)
            && !is_intact(frame, &header, checksum)
        {
            let cause = format!("the frame at {position} has no {} checksum", checksum.name());
            return Err(ReadError { corrupt_at: None, cause });
        }
    }
    Ok(range)
}

/// The position at which a recording ends. If it has no stop position, because it is still active
/// or its archive was killed, searches for the last frame.
///
/// # Errors
/// The recording is corrupt, or cannot be read.
pub fn end(store: &Store, recording: &Recording) -> Result<i64, ReadError> {
    if !recording.is_active() {
        return Ok(recording.stop_position);
    }
    let mut buffer = vec![0; READ_LENGTH as usize];
    let (files, directory) = (&*store.files, &store.directory);
    // Only searches for the end: `recover` changes no files.
    let found = recovery::recover(files, directory, recording, None, &mut buffer)?;
    Ok(found.stop_position)
}

/// Stores a checksum in each data frame of `range`, as an archive with a record checksum does.
/// Returns how many frames were changed. They are synced when this returns.
///
/// The recording must have a stop position. `range` must begin at a frame, and contain all frames
/// of each segment that it touches. If it covered only a part of a segment, the other frames of
/// that segment would lose their header checksums.
///
/// Every frame of a segment is checked before the segment is changed. Otherwise a corrupt frame
/// would get a matching checksum.
///
/// # Errors
/// A frame is corrupt, or files cannot be read or changed. Earlier segments may already have
/// checksums.
pub fn add_checksums(
    store: &Store,
    recording: &Recording,
    range: Range<i64>,
    checksum: Checksum,
) -> Result<u64, ReadError> {
    let layout = recording.layout();
    let (mut from, mut changed) = (range.start, 0);
    while from < range.end {
        let end = (layout.base(from) + layout.segment_length).min(range.end);
        let mut reader = FrameReader::new(store, recording, from..end, true);
        while reader.next_frame()?.is_some() {}
        changed += add_to_segment(store, recording, from..end, checksum)?;
        from = end;
    }
    Ok(changed)
}

fn add_to_segment(
    store: &Store,
    recording: &Recording,
    range: Range<i64>,
    checksum: Checksum,
) -> Result<u64, ReadError> {
    let (files, directory, id) = (&*store.files, &*store.directory, recording.id);
    let base = recording.layout().base(range.start);
    // The checksum of a frame is stored in the session id field of its header, as in Aeron. The
    // header checksums cover this field, so they are discarded first, durably, and then written
    // again. After a crash in between, the headers have no checksums.
    let mut header_checksums = None;
    if ChecksumReader::open(files, directory, id, base)?.is_some() {
        // Opened at the position `base`, the writer removes all checksums of the segment.
        let writer = ChecksumWriter::open(files, directory, id, base, base, Some(base))?;
        writer.file().sync(SyncKind::All)?;
        header_checksums = Some(writer);
    }
    let file = files.open(&directory.join(segment::file_name(id, base)))?;
    let mut reader = FrameReader::new(store, recording, range.clone(), false);
    let (mut changed, mut stored) = (0, Vec::new());
    while let Some((position, frame)) = reader.next_frame()? {
        let offset = (position - base).cast_unsigned();
        stored.clear();
        stored.extend_from_slice(frame);
        if Header::read(frame).is_some_and(|header| !is_intact(frame, &header, checksum)) {
            let value = checksum.compute(&frame[HEADER_LENGTH..]).to_le_bytes();
            write_all_at(&*file, &value, offset + SESSION_ID_OFFSET as u64)?;
            stored[SESSION_ID_OFFSET..SESSION_ID_OFFSET + 4].copy_from_slice(&value);
            changed += 1;
        }
        if let Some(writer) = &mut header_checksums {
            writer.append(&stored, offset)?;
        }
    }
    file.sync(SyncKind::All)?;
    if let Some(writer) = header_checksums {
        writer.on_synced(range.end)?;
        writer.file().sync(SyncKind::All)?;
    }
    Ok(changed)
}

/// Opens the catalog of a stopped archive for changes. Uses the write-ahead log if there is one.
/// Enlarges a catalog file that is shorter than `capacity` bytes. `checksum` is the algorithm for
/// new and changed entries. Also returns messages about repairs.
///
/// # Errors
/// See [`CatalogError`].
pub fn open_catalog(
    files: &Arc<dyn Files>,
    directory: &Path,
    capacity: u64,
    checksum: Option<Checksum>,
) -> Result<(Catalog, Vec<String>), CatalogError> {
    if WalFile::has_log(&**files, &directory.join(FILE_NAME))? {
        return Catalog::open_with_wal(files, directory, capacity, checksum);
    }
    Ok((Catalog::open(files, directory, capacity, checksum)?, Vec::new()))
}

/// Removes the frames of a recording from `position` on, where a frame must begin or the last one
/// end. The change is durable when this returns. The caller then stores the stop position in the
/// catalog.
///
/// # Errors
/// Files cannot be changed. Some may already be changed.
pub fn truncate_segments(
    files: &dyn Files,
    directory: &Path,
    recording: &Recording,
    position: i64,
) -> Result<(), RecoveryError> {
    let (id, base) = (recording.id, recording.layout().base(position));
    let io_error = |source| RecoveryError::Io { recording_id: id, source };
    // Outdated header checksums are not truncated, and would still name a later position as synced.
    if ChecksumReader::open(files, directory, id, base).map_err(io_error)?.is_none() {
        header_checksums::remove(files, directory, id, base).map_err(io_error)?;
    }
    let segments = segment::list(files, directory, id).map_err(io_error)?;
    let later = segments.iter().rev().filter(|it| !it.is_deleted && it.base > base);
    let end = if base == position { End::Full } else { End::Empty };
    let beyond = later.map(|segment| segment.base).collect();
    Recovered { stop_position: position, end, beyond }.apply(files, directory, recording).map(drop)
}

/// The segments outside of a recording: those that a client has detached but not deleted, and those
/// that a crash has left. Such segments are called orphans. A segment that begins exactly at the
/// stop position is not an orphan: the archive creates it when the previous segment is full, and
/// may extend the recording there.
#[must_use]
pub fn orphans(recording: &Recording, segments: &[Segment]) -> Vec<Segment> {
    let layout = recording.layout();
    let lowest = layout.base(recording.start_position);
    let highest =
        if recording.is_active() { i64::MAX } else { layout.base(recording.stop_position) };
    segments.iter().filter(|it| it.base < lowest || highest < it.base).copied().collect()
}

/// Base positions of the missing segments of a stopped recording.
///
/// A missing segment may still exist with the id of another recording, and look like an orphan of
/// that recording. This happens if the archive was killed while it moved segments from one
/// recording to the other. The next start of the archive moves them back.
#[must_use]
pub fn missing_segments(recording: &Recording, segments: &[Segment]) -> Vec<i64> {
    let (layout, stop) = (recording.layout(), recording.stop_position);
    let existing = segments.iter().filter(|it| !it.is_deleted).map(|it| it.base);
    let existing: BTreeSet<i64> = existing.collect();
    let (mut base, mut missing) = (layout.base(recording.start_position), Vec::new());
    while recording.start_position < stop && base < stop {
        if !existing.contains(&base) {
            missing.push(base);
        }
        base += layout.segment_length;
    }
    missing
}

/// Deletes segments of a recording with their header checksums. The deletion is durable when this
/// returns.
///
/// # Errors
/// Files cannot be deleted. Some may already be deleted.
pub fn delete_segments(
    files: &dyn Files,
    directory: &Path,
    recording_id: i64,
    segments: &[Segment],
) -> io::Result<()> {
    for Segment { base, is_deleted, .. } in segments {
        if *is_deleted {
            files.remove(&directory.join(segment::deleted_name(recording_id, *base)))?;
        } else {
            files.remove(&directory.join(segment::file_name(recording_id, *base)))?;
            header_checksums::remove(files, directory, recording_id, *base)?;
        }
    }
    if segments.is_empty() { Ok(()) } else { files.sync_directory(directory) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::frame::test_frame;
    use crate::recorder::writer::Writer;
    use crate::testing::{DIRECTORY, Disk};

    /// Length of each frame: 32 bytes of header and 992 of payload. 64 frames fill a segment.
    const FRAME_LENGTH: i64 = 1024;

    fn recording(stop_position: i64) -> Recording {
        Recording {
            stop_position,
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            session_id: 5,
            stream_id: 10,
            ..Recording::default()
        }
    }

    fn store(disk: &Disk, checksum: Option<Checksum>) -> Store {
        let directory = Arc::from(Path::new(DIRECTORY));
        Store { files: disk.files(), directory, checksum, is_synced: true, has_sums: true }
    }

    /// Records 70 frames in two segments.
    fn record(disk: &Disk, checksum: Option<Checksum>) -> Recording {
        let mut background = disk.background();
        let mut end = 0;
        for frame_count in [64, 6] {
            let mut writer = Writer::open(&store(disk, checksum), &recording(-1), end).unwrap();
            for number in 0..frame_count {
                let location = recording(-1).frame_location(writer.position());
                let frame = test_frame(location, 5, &[number + 1; 992]);
                writer.write(&frame, FRAME_LENGTH, &mut *background).unwrap();
            }
            end = writer.position();
        }
        recording(end)
    }

    fn check(disk: &Disk, recording: &Recording, options: VerifyOptions) -> Result<i64, ReadError> {
        let range = verify(&store(disk, None), recording, options)?;
        assert_eq!(range.end, 70 * FRAME_LENGTH);
        Ok(range.start)
    }

    #[test]
    fn verify_reads_only_the_last_segment_unless_all_segments_are_requested() {
        let disk = Disk::new();
        let recording = record(&disk, Some(Checksum::Crc32c));
        let all = VerifyOptions { all_segments: true, ..VerifyOptions::default() };
        assert_eq!(check(&disk, &recording, all).unwrap(), 0);
        // Byte 2,100 of the first segment is in the payload of the third frame.
        disk.write("0-0.rec", 2_100, &[0xff]);
        assert_eq!(check(&disk, &recording, VerifyOptions::default()).unwrap(), 65_536);
        let error = check(&disk, &recording, all).unwrap_err();
        assert_eq!(error.corrupt_at, Some(2 * FRAME_LENGTH), "{error}");
        disk.set_length("0-0.rec", 4_096);
        let error = check(&disk, &recording, VerifyOptions::default()).unwrap_err().to_string();
        assert_eq!(error, "0-0.rec is only 4096 bytes long, and 65536 bytes are needed");
    }

    #[test]
    fn checksums_are_added_only_to_segments_without_corrupt_frames() {
        let disk = Disk::new();
        let recording = record(&disk, None);
        let checksum = Some(Checksum::Crc32);
        let all = VerifyOptions { all_segments: true, checksum };
        assert!(check(&disk, &recording, all).is_err(), "no frame has a checksum");
        let add = |range| add_checksums(&store(&disk, None), &recording, range, Checksum::Crc32);
        assert_eq!(add(65_536..recording.stop_position).unwrap(), 6);
        let last = VerifyOptions { all_segments: false, checksum };
        assert_eq!(check(&disk, &recording, last).unwrap(), 65_536);
        assert_eq!(add(0..recording.stop_position).unwrap(), 64);
        assert_eq!(check(&disk, &recording, all).unwrap(), 0);
        disk.write("0-0.rec", 2_100, &[0xff]);
        let before = disk.read("0-0.rec");
        assert!(add(0..recording.stop_position).is_err());
        assert!(disk.read("0-0.rec") == before);
    }

    #[test]
    fn only_segments_outside_of_the_recording_are_orphans() {
        let disk = Disk::new();
        // The recording fills segments 1 and 2. Segment 3 begins at its stop position.
        let mut recording = recording(3 * 65_536);
        recording.start_position = 65_536;
        for base in 0..6 {
            disk.write(&segment::file_name(0, base * 65_536), 0, &[0]);
        }
        let (files, directory) = (disk.files(), Path::new(DIRECTORY));
        let segments = || segment::list(&*files, directory, 0).unwrap();
        let found = orphans(&recording, &segments());
        let bases: Vec<i64> = found.iter().map(|segment| segment.base / 65_536).collect();
        assert_eq!(bases, [0, 4, 5]);
        delete_segments(&*files, directory, 0, &found).unwrap();
        assert_eq!(segments().len(), 3);
        assert!(missing_segments(&recording, &segments()).is_empty());
        assert_eq!(missing_segments(&recording, &segments()[1..]), [65_536]);
        recording.stop_position = -1;
        assert!(orphans(&recording, &segments()).is_empty());
    }
}
