//! Checks whether the payload of a recorded frame is intact, if the frame has a checksum.
//!
//! If the option `aeron.archive.record.checksum` is set, the archive stores the checksum of the
//! payload in the session id field of each frame. Otherwise the field keeps the session id. Neither
//! the frame nor the catalog shows which value the field contains. One recording may have both
//! kinds of frames, because the option may change when the archive restarts.
//!
//! So if the checksum does not match, the frame is either damaged or was recorded without a
//! checksum. The archive looks for signs of the second case, such as a known session id in the
//! field. If it finds none, it treats the frame as damaged.

use std::io;
use std::ops::Range;

use runtime::files::{File, read_exact_at};

use crate::files::catalog::Recording;
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header, SESSION_ID_OFFSET, is_intact};

/// Size in bytes of the unit in which a disk writes.
pub(crate) const SECTOR: u64 = 512;
/// Size in bytes of the unit in which a file system writes to the disk.
pub(crate) const PAGE: u64 = 4096;

/// What the session id field of a frame shows about the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadStatus {
    /// The field contains the checksum of the payload.
    Intact,
    /// The field contains a session id of the recording, so the payload cannot be checked.
    NoChecksum,
    /// The field contains neither the checksum nor a known session id. Either the payload is
    /// damaged, or the session id is not known.
    Unknown,
}

/// Checks the payloads of one recording.
pub(crate) struct PayloadCheck {
    /// The algorithm of the last valid checksum, which is tried first.
    checksum: Checksum,
    /// Known session ids of the recording. The id that matched most recently comes first.
    session_ids: Vec<i32>,
    /// Whether the recording was extended. If so, session ids of earlier images may be unknown,
    /// because Aeron's archive does not store them.
    is_extended: bool,
}

impl PayloadCheck {
    /// A check for frames of `recording`. `checksum` is the algorithm to try first.
    pub(crate) fn new(recording: &Recording, checksum: Option<Checksum>) -> Self {
        Self {
            checksum: checksum.unwrap_or(Checksum::Crc32c),
            session_ids: vec![recording.session_id],
            // Both ids are 0 until a request extends the recording.
            is_extended: recording.control_session_id != 0 || recording.correlation_id != 0,
        }
    }

    /// Adds session ids of earlier images of the recording.
    pub(crate) fn add_session_ids(&mut self, session_ids: &[i32]) {
        self.session_ids.extend_from_slice(session_ids);
    }

    pub(crate) fn session_ids(&self) -> &[i32] {
        &self.session_ids
    }

    /// Whether this is a known session id of the recording.
    pub(crate) fn has_session_id(&self, session_id: i32) -> bool {
        self.session_ids.contains(&session_id)
    }

    /// Whether an unknown session id may still belong to the segment that begins at `base`. If not,
    /// a frame with neither a checksum nor a known session id is damaged.
    pub(crate) fn may_have_unknown_session_ids(
        &mut self,
        segment: &dyn File,
        recording: &Recording,
        base: i64,
    ) -> bool {
        self.is_extended || self.is_migrated(segment, recording, base) == Some(true)
    }

    /// Whether Aeron has moved the segment here from another recording, of which the catalog keeps
    /// no trace: its first two frames have the same field, which is neither one's checksum.
    fn is_migrated(
        &mut self,
        segment: &dyn File,
        recording: &Recording,
        base: i64,
    ) -> Option<bool> {
        let mut window = FileWindow::new(segment, segment.length().ok()?, Vec::new());
        let mut at = base.max(recording.start_position);
        let mut next_session_id = || {
            let offset = (at - base).cast_unsigned();
            let header = Header::read(window.bytes(offset, HEADER_LENGTH).ok()??)?;
            let (term, mtu) = (recording.term_buffer_length, recording.mtu_length);
            header.is_valid_at(recording.frame_location(at), term, mtu).then_some(())?;
            at += header.aligned_length();
            let status = self.check(window.bytes(offset, header.stored_length()).ok()??, &header);
            (status != PayloadStatus::Intact).then_some(header.session_id)
        };
        let (first, second) = (next_session_id()?, next_session_id()?);
        Some(first == second && first != recording.session_id)
    }

    /// Checks a complete frame.
    pub(crate) fn check(&mut self, frame: &[u8], header: &Header) -> PayloadStatus {
        // A frame without a checksum usually has the same session id as the one before.
        if self.session_ids.first() == Some(&header.session_id) {
            return PayloadStatus::NoChecksum;
        }
        if is_intact(frame, header, self.checksum) {
            return PayloadStatus::Intact;
        }
        if let Some(at) = self.session_ids.iter().position(|it| *it == header.session_id) {
            self.session_ids.swap(0, at);
            return PayloadStatus::NoChecksum;
        }
        let other_algorithm = self.checksum.other();
        if is_intact(frame, header, other_algorithm) {
            self.checksum = other_algorithm;
            return PayloadStatus::Intact;
        }
        PayloadStatus::Unknown
    }
}

/// Whether a sector or page of a frame contains only zeros. There are two possible causes: a power
/// cut came before this sector or page was written, or the payload contains these zeros.
///
/// `unit` is [`SECTOR`] or [`PAGE`], `offset` the start of the frame in its file. Skips the unit in
/// which the frame begins, because it contains the header, which is not zero. Also skips the
/// padding after the payload, which is always zero.
pub(crate) fn has_zero_unit(frame: &[u8], header: &Header, offset: u64, unit: u64) -> bool {
    let length = usize::try_from(header.frame_length).unwrap_or(0).min(frame.len());
    let first = usize::try_from(unit - offset % unit).unwrap_or(usize::MAX);
    let rest = frame[..length].get(first..).unwrap_or(&[]);
    let mut parts = rest.chunks(usize::try_from(unit).unwrap_or(usize::MAX));
    parts.any(|part| part.iter().all(|&byte| byte == 0))
}

/// The offset in a complete frame of the byte in which one changed bit would explain that the
/// payload does not match its checksum.
pub(crate) fn flipped_byte(frame: &[u8], header: &Header) -> Option<usize> {
    let payload = frame.get(HEADER_LENGTH..header.stored_length())?;
    [Checksum::Crc32c, Checksum::Crc32].into_iter().find_map(|checksum| {
        let difference = (checksum.compute(payload) ^ header.session_id).cast_unsigned();
        if difference.is_power_of_two() {
            return Some(SESSION_ID_OFFSET);
        }
        // A CRC is linear: the effect of a bit depends only on its distance from the end.
        let mut effect = 1_u32;
        let distance = (0..8 * payload.len()).find(|_| {
            effect = (effect >> 1) ^ ((effect & 1) * checksum.polynomial());
            effect == difference
        })?;
        Some(HEADER_LENGTH + payload.len() - 1 - distance / 8)
    })
}

/// The aligned length with which the frame at the start of `bytes` would have a payload that
/// matches its checksum, whatever length its header names.
pub(crate) fn matching_length(bytes: &[u8]) -> Option<usize> {
    let stored = Header::read(bytes)?.session_id.cast_unsigned();
    let (mut crc32c, mut crc32) = (0, crc32fast::Hasher::new());
    let index = bytes[HEADER_LENGTH..].as_chunks::<HEADER_LENGTH>().0.iter().position(|part| {
        crc32c = crc32c::crc32c_append(crc32c, part);
        crc32.update(part);
        crc32c == stored || crc32.clone().finalize() == stored
    })?;
    Some((index + 2) * HEADER_LENGTH)
}

/// A part of a segment file in memory.
pub(crate) struct FileWindow<'a> {
    file: &'a dyn File,
    /// Length of the file in bytes.
    length: u64,
    buffer: Vec<u8>,
    /// The range of the file that is in the buffer.
    buffered: Range<u64>,
}

impl<'a> FileWindow<'a> {
    /// Each read takes as much from the file as fits into `buffer`. The buffer grows if a caller
    /// requests more bytes.
    pub(crate) const fn new(file: &'a dyn File, length: u64, buffer: Vec<u8>) -> Self {
        Self { file, length, buffer, buffered: 0..0 }
    }

    /// `count` bytes at the offset `at`; `None` if the file is too short.
    pub(crate) fn bytes(&mut self, at: u64, count: usize) -> io::Result<Option<&[u8]>> {
        let end = at + count as u64;
        if at < self.buffered.start || self.buffered.end < end {
            let available = self.length.saturating_sub(at);
            if available < count as u64 {
                return Ok(None);
            }
            let length = available.min(self.buffer.len().max(count) as u64);
            self.buffer.resize(self.buffer.len().max(count), 0);
            self.buffered = 0..0;
            read_exact_at(self.file, &mut self.buffer[..length as usize], at)?;
            self.buffered = at..at + length;
        }
        let from = (at - self.buffered.start) as usize;
        Ok(Some(&self.buffer[from..from + count]))
    }
}

/// Whether the data frame at `position`, which has neither a valid checksum nor a known session id,
/// was probably recorded without a checksum.
///
/// Returns true if the data frame before it or after it has no valid checksum either. Also returns
/// true if the segment has no other data frame up to `end`. The segment begins at `base`.
pub(crate) fn probably_has_no_checksum(
    window: &mut FileWindow<'_>,
    recording: &Recording,
    (base, position, end): (i64, i64, i64),
    check: &mut PayloadCheck,
) -> io::Result<bool> {
    // Only the header of a frame shows where the next frame begins. So the frame before `position`
    // can only be found from the start of the segment.
    let mut at = base.max(recording.start_position);
    let end = end.min(base + recording.layout().segment_length);
    let (mut before, mut after) = (None, None);
    while at < end && after.is_none() {
        let offset = (at - base).cast_unsigned();
        let Some(header) = window.bytes(offset, HEADER_LENGTH)?.and_then(Header::read) else {
            break;
        };
        let (term, mtu) = (recording.term_buffer_length, recording.mtu_length);
        if !header.is_valid_at(recording.frame_location(at), term, mtu) {
            break;
        }
        let next = at + header.aligned_length();
        if !header.is_padding() && at < position {
            before = Some((offset, header));
        } else if !header.is_padding() && at > position {
            after = Some((offset, header));
        }
        at = next;
    }
    let mut has_no_neighbour = true;
    for (offset, header) in [before, after].into_iter().flatten() {
        if let Some(frame) = window.bytes(offset, header.stored_length())? {
            if check.check(frame, &header) != PayloadStatus::Intact {
                return Ok(true);
            }
            has_no_neighbour = false;
        }
    }
    Ok(has_no_neighbour)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::frame::{store_checksums, test_frame};
    use crate::testing::{DIRECTORY, Disk};
    use std::path::Path;

    fn recording(correlation_id: i64) -> Recording {
        Recording {
            correlation_id,
            session_id: 5,
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            stream_id: 10,
            ..Recording::default()
        }
    }

    /// A frame of 128 bytes: a header of 32 and a payload of 96.
    fn frame(position: i64, session_id: i32, checksum: Option<Checksum>) -> Vec<u8> {
        let mut frame = test_frame(recording(0).frame_location(position), session_id, &[1; 96]);
        if let Some(checksum) = checksum {
            store_checksums(&mut frame, checksum);
        }
        frame
    }

    #[test]
    fn both_checksums_and_all_known_session_ids_are_recognised() {
        let check_frame = |check: &mut PayloadCheck, frame: &[u8]| {
            check.check(frame, &Header::read(frame).unwrap())
        };
        for preferred in [None, Some(Checksum::Crc32), Some(Checksum::Crc32c)] {
            let mut check = PayloadCheck::new(&recording(0), preferred);
            check.add_session_ids(&[6]);
            for kind in [Checksum::Crc32, Checksum::Crc32c] {
                let mut with_checksum = frame(0, 5, Some(kind));
                assert_eq!(check_frame(&mut check, &with_checksum), PayloadStatus::Intact);
                // Damages the payload.
                with_checksum[40] ^= 1;
                assert_eq!(check_frame(&mut check, &with_checksum), PayloadStatus::Unknown);
            }
            for (session_id, expected) in [
                (5, PayloadStatus::NoChecksum),
                (6, PayloadStatus::NoChecksum),
                (7, PayloadStatus::Unknown),
            ] {
                assert_eq!(check_frame(&mut check, &frame(0, session_id, None)), expected);
            }
        }
    }

    #[test]
    fn a_frame_probably_has_no_checksum_if_a_neighbour_has_none() {
        let checksum = Some(Checksum::Crc32c);
        for (kinds, expected) in [
            ([checksum, None, checksum], false),
            ([None, None, checksum], true),
            ([checksum, None, None], true),
        ] {
            let disk = Disk::new();
            let mut position = 0;
            for (number, kind) in kinds.into_iter().enumerate() {
                let frame = frame(position, 100 + number as i32, kind);
                disk.write("0-0.rec", position as u64, &frame);
                position += frame.len() as i64;
            }
            let file = disk.files().open(&Path::new(DIRECTORY).join("0-0.rec")).unwrap();
            let mut window = FileWindow::new(&*file, file.length().unwrap(), vec![0; 200]);
            // Checks the second of the three frames, which begins at 128.
            let (recording, positions) = (recording(1), (0, 128, position));
            let mut check = PayloadCheck::new(&recording, None);
            let has_no_checksum =
                probably_has_no_checksum(&mut window, &recording, positions, &mut check).unwrap();
            assert_eq!(has_no_checksum, expected, "{kinds:?}");
        }
    }

    #[test]
    fn a_segment_that_aeron_has_migrated_may_have_unknown_session_ids() {
        for (session_id, checksum, expected) in
            [(100, None, true), (5, None, false), (100, Some(Checksum::Crc32), false)]
        {
            let disk = Disk::new();
            disk.write("0-0.rec", 0, &[0, 128].map(|at| frame(at, session_id, checksum)).concat());
            let file = disk.files().open(&Path::new(DIRECTORY).join("0-0.rec")).unwrap();
            let mut check = PayloadCheck::new(&recording(0), None);
            assert_eq!(check.may_have_unknown_session_ids(&*file, &recording(0), 0), expected);
        }
    }

    #[test]
    fn the_search_for_zeros_skips_the_sector_or_page_in_which_the_frame_begins() {
        let frame = test_frame(recording(0).frame_location(0), 5, &[0; 1_000]);
        let header = Header::read(&frame).unwrap();
        assert!(has_zero_unit(&frame, &header, 0, SECTOR));
        assert!(!has_zero_unit(&frame, &header, 0, PAGE), "the whole frame is in the first page");
        // The frame begins 96 bytes before the end of a page, and continues in the next one.
        assert!(has_zero_unit(&frame, &header, PAGE - 96, PAGE));
    }
}
