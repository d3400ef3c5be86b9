//! Finds the end of a recording that was still active when the archive ended.
//!
//! Reads the last segments from frame to frame, because the lengths of the files show neither where
//! the frames end nor whether some are lost. Every frame header has to match its position. This
//! search changes no files. Afterwards [`Recovered::apply`] removes what follows the end, and the
//! caller updates the catalog.
//!
//! What may be missing depends on how the last run ended. If the archive was killed, and the host
//! has not restarted, no written data is lost. A block that was only partly written is not found,
//! because [the writer](crate::writer) writes the length of its first frame last. So all frames
//! that are found are complete.
//!
//! After a power cut a frame is torn if it lies above the stored synced position, and one of its
//! sectors was never written. A frame without a checksum is torn if it is the last frame, contains
//! a page of zeros, and is not known to be synced. The recording ends before a torn frame.
//!
//! After a failed sync, reads may return frames from the page cache that are not on the disk. So if
//! syncs are enabled, the archive syncs the segments again and drops their cached pages before the
//! search.
//!
//! These are the states that a crash can leave, and where the recording then ends. A spare is the
//! next segment while it is being prepared under another name (see [`segment::spare_name`]). A gap
//! is a range whose frames were written, but have not reached the disk.
//!
//! | crash | state | end of the recording |
//! |---|---|---|
//! | before the first segment is created | no file | its start position |
//! | while a segment is prepared | an incomplete spare, which is removed | not affected |
//! | before the spare is renamed | the highest segment is full | the end of that segment |
//! | before the first write to a segment | it is empty | its base, or the start position |
//! | kill while writing a block | complete frames | the last frame |
//! | power cut while writing a block | complete frames, then a torn one | the last complete frame |
//! | power cut, blocks not synced | gaps in one or more segments | the first gap |
//! | power cut, full segment not synced | a gap, then an empty segment | the gap |
//! | during this recovery | one of the states above | the same as without this crash |
//!
//! Every other invalid frame belongs to a hole. The recording keeps its holes and all that follows
//! them.

use std::io;
use std::ops::Range;
use std::path::Path;

use runtime::files::{
    File, Files, SyncKind, read_exact_at, sync_and_drop_cache, sync_or_write_again,
};

use crate::files::catalog::Recording;
use crate::files::segment::{self, Segment};
use crate::frames::checksum::Checksum;
use crate::frames::frame::HEADER_LENGTH;
use crate::frames::header_checksums::{self, ChecksumWriter};
use crate::frames::inspector::Inspector;
use crate::frames::payload::PayloadStatus;
use crate::holes::{self, Extent, Ranges};
use scan::Scanner;

/// Number of bytes of full segments that are checked for gaps if no `.rec.sum` file shows what was
/// synced. It is meant to exceed the amount of dirty data in a host's page cache.
const GAP_SEARCH_LENGTH: i64 = 256 << 20;

/// Why the end of a recording cannot be found.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A segment below the last one does not exist.
    #[error("recording {recording_id}: segment at {base} is missing")]
    MissingSegment {
        /// The recording.
        recording_id: i64,
        /// Base position of the missing segment.
        base: i64,
        /// Position up to which the recording was written, at least.
        end: i64,
    },
    /// Frames are missing or damaged in a way that no crash can cause.
    #[error(
        "recording {recording_id} is corrupt at {position}, although it was written up to \
         {synced} (see docs/operating/repair.md)"
    )]
    Rotten {
        /// The recording.
        recording_id: i64,
        /// Position at which the valid frames end.
        position: i64,
        /// Position up to which the recording was written, at least.
        synced: i64,
        /// End position of the last frame that exists after the corrupt part; `position` if there
        /// is none.
        end: i64,
    },
    /// Files cannot be read or changed.
    #[error("recording {recording_id}: {source}")]
    Io {
        /// The recording.
        recording_id: i64,
        /// The cause.
        source: io::Error,
    },
}

/// The part of a recording that is corrupt or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The recording.
    pub recording_id: i64,
    /// Position of the first lost frame.
    pub position: i64,
    /// Position up to which the recording was written before the loss, at least.
    pub end: i64,
}

impl RecoveryError {
    /// The lost part; `None` if only an I/O error prevented the recovery.
    #[must_use]
    pub fn corruption(&self) -> Option<Corruption> {
        match *self {
            Self::MissingSegment { recording_id, base: position, end } => {
                Some(Corruption { recording_id, position, end })
            }
            Self::Rotten { recording_id, position, synced, end } => {
                Some(Corruption { recording_id, position, end: end.max(synced) })
            }
            Self::Io { .. } => None,
        }
    }
}

/// Why the valid frames of a segment end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The segment is full.
    Full,
    /// No frame follows: the next length is not positive.
    Empty,
    /// The next bytes are not the header of a frame of this recording at this position.
    Unsound,
    /// The next frame is incomplete, or may be.
    Torn,
}

/// The end of a recording, and the segments to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The position after the last complete frame.
    pub stop_position: i64,
    /// Why the valid frames end there.
    pub end: End,
    /// Base positions of the segments to remove, highest first.
    pub beyond: Vec<i64>,
}

/// The holes in the last part of a recording.
pub(crate) struct Found {
    pub(crate) holes: Ranges,
    /// The position from which the recording was searched up to its end.
    pub(crate) searched_from: i64,
    pub(crate) extent: Extent,
}

/// Finds the end of `recording`, whose last frames a power cut may have torn. `checksum` is the
/// algorithm to try first. The length of `buffer` determines how many bytes are read at a time.
///
/// # Errors
/// See [`RecoveryError`]. A hole in the part that is read is an error too.
#[allow(clippy::ptr_arg)] // Programs rely on this signature.
pub fn recover(
    files: &dyn Files,
    directory: &Path,
    recording: &Recording,
    checksum: Option<Checksum>,
    buffer: &mut Vec<u8>,
) -> Result<Recovered, RecoveryError> {
    let recording_id = recording.id;
    let io_error = |source| RecoveryError::Io { recording_id, source };
    let segments = segment::list(files, directory, recording_id).map_err(io_error)?;
    let inspector = Inspector::new(files, directory, recording, checksum, buffer.len());
    let (recovered, found) =
        find_end(files, directory, inspector, &segments, EndedBy::PowerCut).map_err(io_error)?;
    let Some(Range { start: position, .. }) = found.holes.first() else { return Ok(recovered) };
    let (base, end) = (recording.layout().base(position), recovered.stop_position);
    if segments.iter().any(|it| it.base == base && !it.is_deleted) {
        return Err(RecoveryError::Rotten { recording_id, position, synced: end, end });
    }
    Err(RecoveryError::MissingSegment { recording_id, base, end })
}

/// The kind of crash that may have ended the previous run of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndedBy {
    /// The process was killed or has failed, but the host has not restarted: no written data is
    /// lost.
    Kill,
    /// The host may have restarted: data that was not synced may be missing.
    PowerCut,
}

/// Syncs the last segments of a recording and drops their cached pages, so that the next reads
/// return what is on the disk.
///
/// Returns how to check the frames. Usually this is `ended_by`. But if an earlier sync had failed,
/// the disk may lack written bytes even after a kill. If bytes are missing on the disk, returns
/// [`EndedBy::PowerCut`], because frames may be torn as after a power cut.
///
/// # Errors
/// A segment cannot be synced, so the end of the recording cannot be found.
pub(crate) fn drop_cache(
    files: &dyn Files,
    directory: &Path,
    recording: &Recording,
    segments: &[Segment],
    mut ended_by: EndedBy,
    buffer: &mut [u8],
) -> Result<EndedBy, RecoveryError> {
    let recording_id = recording.id;
    let io_error = |source| RecoveryError::Io { recording_id, source };
    let mut checked_length = 0;
    for segment in segments.iter().rev().filter(|it| !it.is_deleted) {
        if checked_length >= GAP_SEARCH_LENGTH {
            break;
        }
        let name = segment::file_name(recording_id, segment.base);
        let sync_error = |error: io::Error| {
            let text = format!("cannot sync {name}, so its end is unknown: {error}");
            io_error(io::Error::new(error.kind(), text))
        };
        let checksums_path = header_checksums::path(directory, recording_id, segment.base);
        if files.entry(&checksums_path).map_err(io_error)?.is_some() {
            let file = files.open(&checksums_path).map_err(io_error)?;
            sync_and_drop_cache(&*file).map_err(sync_error)?;
        }
        let synced =
            header_checksums::synced_position(files, directory, recording_id, segment.base)
                .map_err(io_error)?;
        let synced = synced.unwrap_or(segment.base);
        let file = files.open(&directory.join(&name)).map_err(io_error)?;
        // After a kill, reads the bytes after the synced part twice: first through the page cache,
        // then from the disk. If the two checksums differ, the disk lacks written bytes.
        let from = (synced - segment.base).max(0).cast_unsigned();
        let mut checksum = || match ended_by {
            EndedBy::Kill => checksum_from(&*file, from, buffer).map(Some),
            EndedBy::PowerCut => Ok(None),
        };
        let cached = checksum().map_err(io_error)?;
        sync_and_drop_cache(&*file).map_err(sync_error)?;
        if cached != checksum().map_err(io_error)? {
            ended_by = EndedBy::PowerCut;
        }
        // A part of this segment is known to be synced, so all lower segments are synced too.
        if synced > segment.base {
            break;
        }
        checked_length += recording.layout().segment_length;
    }
    Ok(ended_by)
}

/// The CRC-32C of a file from an offset to its end. Skips parts that cannot be read.
fn checksum_from(file: &dyn File, from: u64, buffer: &mut [u8]) -> io::Result<u32> {
    let (mut checksum, length, step) = (0, file.length()?, buffer.len().max(1));
    for offset in (from..length).step_by(step) {
        let count = buffer.len().min(usize::try_from(length - offset).unwrap_or(usize::MAX));
        if (0..2).any(|_| read_exact_at(file, &mut buffer[..count], offset).is_ok()) {
            checksum = crc32c::crc32c_append(checksum, &buffer[..count]);
        }
    }
    Ok(checksum)
}

/// Finds the end of the recording of `inspector`, and the holes in the part that has to be read for
/// that. `segments` are all segments of the recording, lowest first.
pub(crate) fn find_end(
    files: &dyn Files,
    directory: &Path,
    mut inspector: Inspector<'_>,
    segments: &[Segment],
    ended_by: EndedBy,
) -> io::Result<(Recovered, Found)> {
    let recording = inspector.recording;
    let (layout, start) = (recording.layout(), recording.start_position);
    let (lowest, length) = (layout.base(start), layout.segment_length);
    let existing = segments.iter().filter(|it| !it.is_deleted).map(|it| it.base);
    let existing: Vec<i64> = existing.filter(|it| *it >= lowest && layout.is_base(*it)).collect();
    let highest = highest_base(&mut inspector, existing.last().copied().unwrap_or(lowest))?;
    // If a part of a segment is known to be synced, all lower segments are synced too. Otherwise
    // lower segments are read: at least one, and more until `GAP_SEARCH_LENGTH` bytes are read.
    let (mut base, mut synced, mut has_synced_positions) = (highest, start, false);
    loop {
        let stored = inspector.segment(base)?.synced();
        has_synced_positions |= stored.is_some();
        if let Some(stored) = stored.filter(|stored| *stored > base) {
            synced = stored.min(base + length);
            break;
        }
        if base == lowest || base < highest && highest + length - base >= GAP_SEARCH_LENGTH {
            break;
        }
        base -= length;
    }
    let limit = highest + length;
    let mut scanner = Scanner { inspector, ended_by, synced, has_synced_positions, limit };
    let mut scan = scanner.scan(base.max(start))?;
    // Without a frame in this segment, the recording may end in a lower one.
    while scan.position == base && base > lowest {
        base -= length;
        scan = scanner.scan(base.max(start))?;
    }
    // Unlike `synced`, this position is known even if the header checksums are outdated.
    if let Some(last) = scan.suspect
        && header_checksums::synced_position(files, directory, recording.id, layout.base(last))?
            < Some(scan.position)
    {
        (scan.position, scan.end) = (last, End::Torn);
    }
    let (stop_position, last_base) = (scan.position, layout.base(scan.position));
    let is_full = stop_position == last_base && start < last_base && !existing.contains(&last_base);
    let end = if is_full { End::Full } else { scan.end };
    let beyond = existing.iter().rev().copied().filter(|it| *it > last_base).collect();
    let extent = Extent { end: stop_position, is_open: scan.is_end_open };
    let found = Found { holes: scan.holes, searched_from: base.max(start), extent };
    Ok((Recovered { stop_position, end, beyond }, found))
}

/// The base position of the highest segment that was written. Header checksums show segments that
/// are missing above `existing`, unless other software has written the recording since.
fn highest_base(inspector: &mut Inspector<'_>, existing: i64) -> io::Result<i64> {
    let mut highest = existing;
    if !inspector.segment(existing)?.are_checksums_outdated {
        loop {
            let next = inspector.segment_end(highest);
            if inspector.segment(next)?.synced() <= Some(next) {
                break;
            }
            highest = next;
        }
    }
    Ok(highest)
}

/// Finds the holes in the last segment of a recording with an open end. If its last frame was
/// repaired, the end of that frame is the end of the recording.
pub(crate) fn check_open_end(inspector: &mut Inspector<'_>) -> io::Result<Found> {
    let Recording { start_position, stop_position: stop, .. } = *inspector.recording;
    let searched_from = inspector.recording.layout().base(stop - 1).max(start_position);
    let mut holes = Ranges::default();
    let end = holes::search(inspector, &mut holes, searched_from..stop, i64::MAX)?;
    let extent = Extent { end, is_open: holes.has_any_beyond(stop - 1) };
    Ok(Found { holes, searched_from, extent })
}

impl Recovered {
    /// Removes the segments beyond the end of the recording, and zeroes the rest of its last
    /// segment. Otherwise old bytes could be taken for frames once the recording is extended. If
    /// the last segment is full, creates the next one. Returns whether any old bytes were removed.
    ///
    /// A crash after any step leaves a state whose recovery has the same result.
    ///
    /// # Errors
    /// Files cannot be changed.
    pub fn apply(
        &self,
        files: &dyn Files,
        directory: &Path,
        recording: &Recording,
    ) -> Result<bool, RecoveryError> {
        let io_error = |source| RecoveryError::Io { recording_id: recording.id, source };
        for base in &self.beyond {
            files
                .remove(&directory.join(segment::file_name(recording.id, *base)))
                .and_then(|()| header_checksums::remove(files, directory, recording.id, *base))
                .map_err(io_error)?;
        }
        if !self.beyond.is_empty() {
            files.sync_directory(directory).map_err(io_error)?;
        }
        let layout = recording.layout();
        let base = layout.base(self.stop_position);
        let length = layout.segment_length.cast_unsigned();
        let path = directory.join(segment::file_name(recording.id, base));
        let Some(entry) = files.entry(&path).map_err(io_error)? else {
            if self.end == End::Full {
                create_empty(files, directory, &path, length).map_err(io_error)?;
            }
            return Ok(!self.beyond.is_empty());
        };
        let offset = layout.offset(self.stop_position);
        // The header checksums are truncated before their segment. Once the segment has changed,
        // they may seem outdated, and `truncate` would skip them.
        header_checksums::truncate(files, directory, recording.id, base, self.stop_position, None)
            .map_err(io_error)?;
        // Zeros in place of lost bytes would hide the hole, if its frames have no checksums.
        let changed =
            entry.length >= offset && zero_tail(files, &path, offset, length).map_err(io_error)?;
        Ok(changed || !self.beyond.is_empty())
    }
}

/// Syncs the segments with these base positions, and their header checksums. The archive must do
/// this before it acknowledges what the previous run has written: later syncs do not cover full
/// segments.
///
/// # Errors
/// Files cannot be synced.
pub(crate) fn make_durable(
    files: &dyn Files,
    directory: &Path,
    recording_id: i64,
    bases: impl Iterator<Item = i64>,
) -> Result<(), RecoveryError> {
    let io_error = |source| RecoveryError::Io { recording_id, source };
    for base in bases {
        let path = directory.join(segment::file_name(recording_id, base));
        let file = files.open(&path).map_err(io_error)?;
        sync_or_write_again(&*file).map_err(io_error)?;
        // The header checksums are synced too, because they distinguish corrupt frames from torn
        // ones.
        let path = header_checksums::path(directory, recording_id, base);
        if files.entry(&path).map_err(io_error)?.is_some() {
            files.open(&path).and_then(|it| sync_or_write_again(&*it)).map_err(io_error)?;
        }
    }
    files.sync_directory(directory).map_err(io_error)
}

/// Creates an empty segment of `length` zeros. Aeron's tools expect one after a full segment, and
/// otherwise report the recording as invalid.
///
/// # Errors
/// The file cannot be created or synced.
pub(crate) fn create_empty(
    files: &dyn Files,
    directory: &Path,
    path: &Path,
    length: u64,
) -> io::Result<()> {
    let file = files.create(path)?;
    file.set_length(length)?;
    file.sync(SyncKind::All)?;
    files.sync_directory(directory)
}

/// Zeroes a segment from `offset` up to `length`, and gives it this length. Returns whether any
/// bytes were zeroed or cut off.
///
/// A crash meanwhile leaves a file that ends at `offset`, or in which only some of the bytes are
/// zeroed.
///
/// # Errors
/// The file cannot be read, changed or synced.
pub(crate) fn zero_tail(
    files: &dyn Files,
    path: &Path,
    offset: u64,
    length: u64,
) -> io::Result<bool> {
    let file = files.open(path)?;
    let old_length = file.length()?;
    let mut chunk = vec![0; 64 * 1024];
    let mut at = offset;
    while at < old_length.min(length) {
        let count = (old_length.min(length) - at).min(chunk.len() as u64) as usize;
        let is_unreadable = read_exact_at(&*file, &mut chunk[..count], at).is_err();
        if is_unreadable || chunk[..count].iter().any(|&byte| byte != 0) {
            file.set_length(offset)?;
            file.set_length(length)?;
            file.sync(SyncKind::All)?;
            return Ok(true);
        }
        at += count as u64;
    }
    if old_length != length {
        file.set_length(length)?;
        file.sync(SyncKind::All)?;
    }
    Ok(old_length > length)
}

/// Removes segments that were being prepared when the archive ended. Returns how many.
///
/// # Errors
/// The directory cannot be listed or changed.
pub(crate) fn remove_spares(files: &dyn Files, directory: &Path) -> io::Result<usize> {
    let mut count = 0;
    for entry in files.list(directory)? {
        if let Some(segment::Name::Spare(..)) = segment::parse_name(&entry.name) {
            files.remove(&directory.join(&entry.name))?;
            count += 1;
        }
    }
    Ok(count)
}

/// Writes and syncs the header checksums that a power cut has taken from the intact frames which
/// the search has passed. Without its checksum, a header of a snapshot could never be repaired.
pub(crate) fn restore_header_checksums(
    files: &dyn Files,
    directory: &Path,
    mut inspector: Inspector<'_>,
    found: &Found,
) -> io::Result<()> {
    let (id, layout) = (inspector.recording.id, inspector.recording.layout());
    let mut position = found.searched_from;
    while position < found.extent.end {
        let (base, end) = (layout.base(position), inspector.segment_end(position));
        let has_file = inspector.segment(position)?.checksums().is_some();
        let mut writer = None;
        while has_file && position < end.min(found.extent.end) {
            if let Some(hole) = found.holes.containing(position) {
                position = hole.end;
                continue;
            }
            let Some((header, status)) = inspector.judge(position)? else { break };
            if status == PayloadStatus::Intact && !inspector.has_checksum(position)? {
                let writer = match &mut writer {
                    Some(writer) => writer,
                    none => none.insert(ChecksumWriter::reopen(files, directory, id, base, base)?),
                };
                writer
                    .append(inspector.bytes(position, HEADER_LENGTH)?, layout.offset(position))?;
            }
            position += header.aligned_length();
        }
        writer.map_or(Ok(()), |writer| writer.file().sync(SyncKind::All))?;
        position = position.max(end);
    }
    Ok(())
}

mod scan;
#[cfg(test)]
mod tests;
