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
//! After a power cut a frame may be torn. A frame with a checksum is removed if the checksum is
//! wrong. A frame without a checksum is removed if it is the last frame, contains a page of zeros,
//! and is not known to be synced.
//!
//! After a failed sync, reads may return frames from the page cache that are not on the disk. So if
//! syncs are enabled, the archive syncs the segments again and drops their cached pages before the
//! search.
//!
//! These are the states that a crash can leave, and where the recording then ends. A spare is the
//! next segment while it is being prepared under another name (see [`segment::spare_name`]). A hole
//! is a range whose frames were written, but are lost.
//!
//! | crash | state | end of the recording |
//! |---|---|---|
//! | before the first segment is created | no file | its start position |
//! | while a segment is prepared | an incomplete spare, which is removed | not affected |
//! | before the spare is renamed | the highest segment is full | the end of that segment |
//! | before the first write to a segment | it is empty | its base, or the start position |
//! | kill while writing a block | complete frames | the last frame |
//! | power cut while writing a block | complete frames, then a torn one | the last complete frame |
//! | power cut, blocks not synced | holes in one or more segments | the first hole |
//! | power cut, full segment not synced | a hole, then an empty segment | the hole |
//! | during this recovery | one of the states above | the same as without this crash |
//!
//! Three kinds of damage do not count as the result of a crash: a missing segment below the last
//! one, an invalid frame that is known to be synced, and, after a kill, an invalid frame header
//! before valid frames. The recording is then corrupt, and the archive marks it as invalid in the
//! catalog.

use std::io;
use std::path::Path;

use runtime::files::{
    File, Files, SyncKind, read_exact_at, sync_and_drop_cache, sync_or_write_again,
};

use crate::files::catalog::Recording;
use crate::files::history;
use crate::files::segment::{self, Segment};
use crate::frames::checksum::Checksum;
use crate::frames::header_checksums::{self, ChecksumReader};
use crate::frames::payload::{FileWindow, PayloadCheck};
use scan::{Scan, Scanner};

/// Number of bytes of full segments that are checked for holes if no `.rec.sum` file shows what was
/// synced. It is meant to exceed the amount of dirty data in a host's page cache.
const HOLE_SEARCH_LENGTH: i64 = 256 << 20;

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
    /// Synced frames are missing or damaged, or valid frames follow an invalid one after a kill. No
    /// crash can cause this.
    #[error(
        "recording {recording_id} is corrupt at {position}, although it was written up to \
         {synced}: it is marked invalid until it is truncated there (other repairs: \
         docs/operating/repair.md)"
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

#[deprecated(note = "renamed to Corruption")]
#[doc(hidden)]
pub type Rot = Corruption;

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

    #[deprecated(note = "renamed to corruption")]
    #[doc(hidden)]
    #[must_use]
    pub fn rot(&self) -> Option<Corruption> {
        self.corruption()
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

/// Finds the end of `recording`, whose last frames a power cut may have torn. `checksum` is the
/// algorithm to try first. `buffer` is scratch memory. Its length determines how many bytes are
/// read at a time.
///
/// # Errors
/// See [`RecoveryError`].
pub fn recover(
    files: &dyn Files,
    directory: &Path,
    recording: &Recording,
    checksum: Option<Checksum>,
    buffer: &mut Vec<u8>,
) -> Result<Recovered, RecoveryError> {
    let recording_id = recording.id;
    let segments = segment::list(files, directory, recording_id)
        .map_err(|source| RecoveryError::Io { recording_id, source })?;
    recover_after(files, directory, recording, &segments, checksum, EndedBy::PowerCut, buffer)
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
        if checked_length >= HOLE_SEARCH_LENGTH {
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

/// The CRC-32C of a file from an offset to its end.
fn checksum_from(file: &dyn File, mut offset: u64, buffer: &mut [u8]) -> io::Result<u32> {
    let mut checksum = 0;
    loop {
        let count = file.read_at(buffer, offset)?;
        if count == 0 {
            return Ok(checksum);
        }
        checksum = crc32c::crc32c_append(checksum, &buffer[..count]);
        offset += count as u64;
    }
}

/// Like [`recover`], if it is known how the previous run ended. `segments` are all segments of the
/// recording, lowest first.
pub(crate) fn recover_after(
    files: &dyn Files,
    directory: &Path,
    recording: &Recording,
    segments: &[Segment],
    checksum: Option<Checksum>,
    ended_by: EndedBy,
    buffer: &mut Vec<u8>,
) -> Result<Recovered, RecoveryError> {
    let recording_id = recording.id;
    let io_error = |source| RecoveryError::Io { recording_id, source };
    let mut check = PayloadCheck::new(recording, checksum);
    let session_ids = history::read_session_ids(files, directory, recording_id);
    check.add_session_ids(&session_ids.map_err(io_error)?);
    let layout = recording.layout();
    let lowest = layout.base(recording.start_position);
    let is_in_recording =
        |it: &&Segment| !it.is_deleted && it.base >= lowest && layout.is_base(it.base);
    let mut segments: Vec<Segment> = segments.iter().filter(is_in_recording).copied().collect();
    let mut recovered: Option<Recovered> = None;
    // `above` has the bases of the segments checked so far, highest first. `end_above` is the `End`
    // of the lowest of these segments. `checked_length` is the number of bytes checked.
    let (mut above, mut end_above, mut checked_length) = (Vec::new(), End::Empty, 0);
    // The search goes from the highest segment down. The recording ends after the last frame of the
    // highest segment that has frames. But if a lower segment has a hole, the recording ends there.
    while let Some(segment) = segments.pop() {
        let from = recording.start_position.max(segment.base);
        let path = directory.join(segment::file_name(recording_id, segment.base));
        let file = files.open(&path).map_err(io_error)?;
        let checksums = ChecksumReader::open(files, directory, recording_id, segment.base);
        let checksums = checksums.map_err(io_error)?;
        // Unlike `scanner.synced()` below, this position is known even if the header checksums are
        // outdated.
        let stored_synced_position =
            header_checksums::synced_position(files, directory, recording_id, segment.base)
                .map_err(io_error)?;
        let window = FileWindow::new(&*file, segment.length, std::mem::take(buffer));
        let mut scanner =
            Scanner::new(recording, segment, window, checksums, stored_synced_position, ended_by);
        let scan = scanner.scan_with_retry(from, &mut check).map_err(io_error)?;
        // The end of the frames in the higher segments. If those have no frames, this is the base
        // of the current segment.
        let end_of_higher_frames =
            recovered.as_ref().map_or(segment.base, |result| result.stop_position);
        let (synced, position) = (scanner.synced(), scan.position);
        // A kill never leaves valid frames after an invalid header: if there are any, the header is
        // corrupt.
        let may_be_corrupt = ended_by == EndedBy::Kill && scan.end == End::Unsound;
        if position < synced || may_be_corrupt {
            let later_end = scanner.end_of_later_frames(position, &mut check).map_err(io_error)?;
            if position < synced.max(later_end) {
                *buffer = scanner.into_buffer();
                // The recording was written at least up to this position.
                let synced = if position < synced { synced } else { later_end };
                let end = end_of_higher_frames.max(later_end);
                return Err(RecoveryError::Rotten { recording_id, position, synced, end });
            }
        }
        *buffer = scanner.into_buffer();
        let Scan { position, end } = scan;
        if recovered.is_none() && (position > from || segment.base == lowest) {
            let mut beyond = above.clone();
            // If this segment is full, the recording ends at the base of the next segment. If the
            // next segment exists, it is taken off the list of segments to remove: `apply` only
            // zeroes it. The result then reports the `End` of that segment, not `End::Full`.
            let is_kept = end == End::Full && beyond.pop().is_some();
            let end = if is_kept { end_above } else { end };
            recovered = Some(Recovered { stop_position: position, end, beyond });
        } else if recovered.is_some() && end != End::Full {
            // This segment has a hole: the recording ends here, and all later segments are removed.
            recovered = Some(Recovered { stop_position: position, end, beyond: above.clone() });
        }
        checked_length += layout.segment_length;
        // If a part of this segment is known to be synced, all lower segments are synced too, and
        // have no holes. Otherwise lower segments are checked too: at least one, and more until
        // `HOLE_SEARCH_LENGTH` bytes are checked.
        let is_search_complete =
            synced > segment.base || (!above.is_empty() && checked_length >= HOLE_SEARCH_LENGTH);
        if let Some(result) = recovered.take_if(|_| segment.base == lowest || is_search_complete) {
            return Ok(result);
        }
        let below = segment.base - layout.segment_length;
        if segments.last().map(|it| it.base) != Some(below) {
            let end = recovered.map_or(segment.base, |result| result.stop_position);
            return Err(RecoveryError::MissingSegment { recording_id, base: below, end });
        }
        above.push(segment.base);
        end_above = end;
    }
    // The recording has no segment.
    Ok(Recovered { stop_position: recording.start_position, end: End::Empty, beyond: above })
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
        if files.entry(&path).map_err(io_error)?.is_none() {
            if self.end == End::Full {
                create_empty(files, directory, &path, length).map_err(io_error)?;
            }
            return Ok(!self.beyond.is_empty());
        }
        let offset = layout.offset(self.stop_position);
        // The header checksums are truncated before their segment. Once the segment has changed,
        // they may seem outdated, and `truncate` would skip them.
        header_checksums::truncate(files, directory, recording.id, base, self.stop_position, None)
            .map_err(io_error)?;
        let changed = zero_tail(files, &path, offset, length).map_err(io_error)?;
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
        read_exact_at(&*file, &mut chunk[..count], at)?;
        if chunk[..count].iter().any(|&byte| byte != 0) {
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
pub fn remove_spares(files: &dyn Files, directory: &Path) -> io::Result<usize> {
    let mut count = 0;
    for entry in files.list(directory)? {
        if let Some(segment::Name::Spare(..)) = segment::parse_name(&entry.name) {
            files.remove(&directory.join(&entry.name))?;
            count += 1;
        }
    }
    Ok(count)
}

mod scan;
#[cfg(test)]
mod tests;
