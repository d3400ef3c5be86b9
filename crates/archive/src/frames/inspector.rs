//! Judges single frames of a recording that may be damaged anywhere.
//!
//! The recovery, the search for holes and the repair use this. Unlike a replay, an inspector always
//! verifies checksums, and goes on after missing files and sectors that cannot be read.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use runtime::files::{File, Files, read_exact_at};
use wire::frame::{FLAGS_OFFSET, VERSION, VERSION_OFFSET, flags};

use crate::files::catalog::Recording;
use crate::files::{history, segment};
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::frames::header_checksums::ChecksumReader;
use crate::frames::payload::{
    FileWindow, PAGE, PayloadCheck, PayloadStatus, flipped_byte, matching_length,
    probably_has_no_checksum,
};

/// Distance in bytes between two positions at which frames can begin.
pub(crate) const STEP: i64 = HEADER_LENGTH as i64;

/// Reads and judges the frames of one recording. Keeps a segment open and a part of it in memory,
/// so the owner makes a new inspector after the files have changed.
pub(crate) struct Inspector<'a> {
    files: &'a dyn Files,
    directory: &'a Path,
    pub(crate) recording: &'a Recording,
    check: PayloadCheck,
    has_read_history: bool,
    segment: Option<OpenSegment>,
    /// Number of bytes to read at once.
    read_length: usize,
    /// The bytes at the positions `buffered`. Bytes that are missing or unreadable are zeros.
    buffer: Vec<u8>,
    buffered: Range<i64>,
    /// The pages of the buffer that cannot be read.
    unreadable: Vec<Range<i64>>,
}

/// A segment, which may be missing.
pub(crate) struct OpenSegment {
    base: i64,
    file: Option<Arc<dyn File>>,
    /// The position at which the file ends.
    pub(crate) file_end: i64,
    checksums: Option<ChecksumReader>,
    /// Whether other software has written the segment after its header checksums.
    pub(crate) are_checksums_outdated: bool,
}

impl OpenSegment {
    pub(crate) const fn is_missing(&self) -> bool {
        self.file.is_none()
    }

    /// The header checksums, unless they are outdated.
    pub(crate) fn checksums(&self) -> Option<&ChecksumReader> {
        self.checksums.as_ref().filter(|_| !self.are_checksums_outdated)
    }

    /// The position up to which the segment is known to be synced.
    pub(crate) fn synced(&self) -> Option<i64> {
        self.checksums()?.synced
    }
}

impl<'a> Inspector<'a> {
    /// `checksum` is the algorithm to try first.
    pub(crate) fn new(
        files: &'a dyn Files,
        directory: &'a Path,
        recording: &'a Recording,
        checksum: Option<Checksum>,
        read_length: usize,
    ) -> Self {
        Self {
            files,
            directory,
            recording,
            check: PayloadCheck::new(recording, checksum),
            has_read_history: false,
            segment: None,
            read_length,
            buffer: Vec::new(),
            buffered: 0..0,
            unreadable: Vec::new(),
        }
    }

    /// The position after the segment that contains `position`.
    pub(crate) fn segment_end(&self, position: i64) -> i64 {
        let layout = self.recording.layout();
        layout.base(position) + layout.segment_length
    }

    /// The segment that contains `position`.
    pub(crate) fn segment(&mut self, position: i64) -> io::Result<&mut OpenSegment> {
        let (id, base) = (self.recording.id, self.recording.layout().base(position));
        if let Some(open) = self.segment.take_if(|open| open.base == base) {
            return Ok(self.segment.insert(open));
        }
        self.buffered = 0..0;
        let file = match self.files.open(&self.directory.join(segment::file_name(id, base))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let length = file.as_ref().map_or(Ok(0), |file| file.length())?;
        let file_end = base.saturating_add_unsigned(length).min(self.segment_end(base));
        let checksums = ChecksumReader::open_even_outdated(self.files, self.directory, id, base)?;
        // No archive leaves a short file, so its time of modification is that of the damage.
        let are_checksums_outdated = match (&checksums, &file) {
            (Some(checksums), Some(file)) if file_end == self.segment_end(base) => {
                checksums.is_outdated(&**file)?
            }
            _ => false,
        };
        let open = OpenSegment { base, file, file_end, checksums, are_checksums_outdated };
        Ok(self.segment.insert(open))
    }

    /// The `count` bytes at `position`, which lie in one segment. Bytes that are missing or
    /// unreadable are zeros.
    pub(crate) fn bytes(&mut self, position: i64, count: usize) -> io::Result<&[u8]> {
        if position < self.buffered.start || self.buffered.end < position + count as i64 {
            self.load(position, count)?;
        }
        Ok(&self.buffer[(position - self.buffered.start) as usize..][..count])
    }

    fn load(&mut self, position: i64, count: usize) -> io::Result<()> {
        let end = position + self.read_length.next_multiple_of(HEADER_LENGTH).max(count) as i64;
        let length = (end.min(self.segment_end(position)) - position) as usize;
        let open = self.segment(position)?;
        if let Some(checksums) = &mut open.checksums {
            checksums.load(position, length)?;
        }
        let (file, offset) = (open.file.clone(), (position - open.base).cast_unsigned());
        let present = usize::try_from(open.file_end - position).unwrap_or(0).min(length);
        self.buffer.resize(length, 0);
        self.buffer[present..].fill(0);
        self.unreadable.clear();
        self.buffered = position..position + length as i64;
        let Some(file) = file else { return Ok(()) };
        if read_exact_at(&*file, &mut self.buffer[..present], offset).is_ok() {
            return Ok(());
        }
        let mut at = 0;
        while at < present {
            let from = offset + at as u64;
            let next = present.min(at + (PAGE - from % PAGE) as usize);
            let page = &mut self.buffer[at..next];
            if read_exact_at(&*file, page, from).is_err() {
                page.fill(0);
                self.unreadable.push(position + at as i64..position + next as i64);
            }
            at = next;
        }
        Ok(())
    }

    /// Whether the disk returns an error for any of these bytes.
    pub(crate) fn is_unreadable(&mut self, position: i64, count: usize) -> io::Result<bool> {
        self.bytes(position, count)?;
        let end = position + count as i64;
        Ok(self.unreadable.iter().any(|page| page.start < end && position < page.end))
    }

    /// The bytes at `position` as a header, which may be invalid.
    pub(crate) fn header(&mut self, position: i64) -> io::Result<Header> {
        Header::read(self.bytes(position, HEADER_LENGTH)?)
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Whether a header belongs at `position`, and has a valid type and length.
    pub(crate) fn is_valid(&self, position: i64, header: &Header) -> bool {
        let Recording { term_buffer_length, mtu_length, .. } = *self.recording;
        header.is_valid_at(self.recording.frame_location(position), term_buffer_length, mtu_length)
    }

    /// Whether a header checksum that is not outdated is stored for `position`.
    pub(crate) fn has_checksum(&mut self, position: i64) -> io::Result<bool> {
        self.bytes(position, HEADER_LENGTH)?;
        let checksums = self.segment.as_ref().and_then(OpenSegment::checksums);
        Ok(checksums.is_some_and(|it| it.has_checksum(position)))
    }

    /// Whether a stored checksum, even an outdated one, proves that this header was at `position`.
    pub(crate) fn confirms(&mut self, position: i64, header: &[u8]) -> io::Result<bool> {
        self.bytes(position, HEADER_LENGTH)?;
        let checksums = self.segment.as_ref().and_then(|open| open.checksums.as_ref());
        Ok(checksums.is_some_and(|it| it.has_checksum(position) && it.matches(position, header)))
    }

    /// The check of payloads, with the session ids of all images of the recording.
    pub(crate) fn payload_check(&mut self) -> io::Result<&mut PayloadCheck> {
        if !self.has_read_history {
            let ids = history::read_session_ids(self.files, self.directory, self.recording.id)?;
            self.check.add_session_ids(&ids);
            self.has_read_history = true;
        }
        Ok(&mut self.check)
    }

    /// The header of the frame at `position` and the status of its payload; `None` if the frame is
    /// certainly damaged, or if none begins there. What looks damaged is read twice: perhaps only
    /// the read was wrong.
    pub(crate) fn judge(&mut self, position: i64) -> io::Result<Option<(Header, PayloadStatus)>> {
        match self.judge_once(position)? {
            None | Some((_, PayloadStatus::Unknown)) => {
                self.buffered = 0..0;
                // A short read, because the next frame may be damaged too.
                let read_length = std::mem::replace(&mut self.read_length, PAGE as usize);
                let verdict = self.judge_once(position);
                self.read_length = read_length;
                verdict
            }
            verdict => Ok(verdict),
        }
    }

    fn judge_once(&mut self, position: i64) -> io::Result<Option<(Header, PayloadStatus)>> {
        let header = self.header(position)?;
        if !self.is_valid(position, &header) {
            return Ok(None);
        }
        let length = header.stored_length();
        if self.is_unreadable(position, length)? {
            return Ok(None);
        }
        let Some(open) = &self.segment else { return Ok(None) };
        let frame = &self.buffer[(position - self.buffered.start) as usize..][..length];
        // The buffer may have been read again since `header` was taken from it.
        if Header::read(frame) != Some(header)
            || open.file_end < position + length as i64
            || open.checksums().is_some_and(|it| !it.matches(position, frame))
        {
            return Ok(None);
        }
        let has_checksum = open.checksums().is_some_and(|it| it.has_checksum(position));
        // Coracle stores the session ids of all frames that it records.
        let is_by_coracle =
            has_checksum || open.synced().is_some_and(|it| open.base < it && it <= position);
        let lacks_checksum = !has_checksum && open.checksums().is_some();
        let status = self.check.check(frame, &header);
        if header.is_padding() {
            // One changed bit turns the type of a data frame into that of padding.
            let is_data = !has_checksum
                && self.length_by_checksum(position)? == Some(header.aligned_length());
            return Ok((!is_data).then_some((header, PayloadStatus::Intact)));
        }
        if lacks_checksum && !self.is_plausible(position, &header)? {
            return Ok(None);
        }
        if status != PayloadStatus::Unknown {
            return Ok(Some((header, status)));
        }
        if self.payload_check()?.has_session_id(header.session_id) {
            return Ok(Some((header, PayloadStatus::NoChecksum)));
        }
        let Some(OpenSegment { base, file: Some(file), .. }) = &self.segment else {
            return Ok(None);
        };
        let is_damaged = is_by_coracle
            || !self.check.may_have_unknown_session_ids(&**file, self.recording, *base)
            || flipped_byte(self.bytes(position, length)?, &header).is_some()
            || self.length_by_checksum(position)?.is_some();
        Ok((!is_damaged).then_some((header, status)))
    }

    /// Whether a publication can have made the data frame at `position`. This finds most changes of
    /// a header whose checksum a power cut has taken.
    fn is_plausible(&mut self, position: i64, header: &Header) -> io::Result<bool> {
        let recording = self.recording;
        let frame = self.bytes(position, header.stored_length())?;
        let (frame_flags, mtu) = (frame[FLAGS_OFFSET], recording.mtu_length);
        let filling = frame.get(header.frame_length as usize..).unwrap_or(&[]);
        // All fragments of a message lie in one term, and all but the last have the full length.
        if frame[VERSION_OFFSET] != VERSION
            || frame_flags & !flags::UNFRAGMENTED != 0
            || frame_flags & flags::END == 0 && header.frame_length != mtu
            || filling.iter().any(|byte| *byte != 0)
        {
            return Ok(false);
        }
        if frame_flags & flags::BEGIN != 0 || position == recording.start_position {
            return Ok(true);
        }
        let Some(OpenSegment { base, file: Some(file), .. }) = &self.segment else {
            return Ok(false);
        };
        let (previous, mut bytes) = (position - i64::from(mtu), [0; HEADER_LENGTH]);
        Ok(header.term_offset >= mtu
            && read_exact_at(&**file, &mut bytes, (previous - base).cast_unsigned()).is_ok()
            && Header::read(&bytes).is_some_and(|it| it.frame_length == mtu)
            && bytes[FLAGS_OFFSET] & flags::END == 0)
    }

    /// The aligned length with which the frame at `position` would match its payload checksum.
    pub(crate) fn length_by_checksum(&mut self, position: i64) -> io::Result<Option<i64>> {
        let Recording { term_buffer_length, mtu_length, .. } = *self.recording;
        let room = term_buffer_length - self.recording.frame_location(position).term_offset;
        let count = usize::try_from(room.min(mtu_length)).unwrap_or(0).max(HEADER_LENGTH);
        Ok(matching_length(self.bytes(position, count)?).map(|length| length as i64))
    }

    /// The header of the frame at `position`, if a replay that verifies checksums accepts the
    /// frame. The recording ends at `end`.
    pub(crate) fn intact(&mut self, position: i64, end: i64) -> io::Result<Option<Header>> {
        let Some((header, status)) = self.judge(position)? else { return Ok(None) };
        if status == PayloadStatus::Unknown
            && let Some(OpenSegment { base, file: Some(file), file_end, .. }) = &self.segment
        {
            let length = (file_end - base).cast_unsigned();
            let mut window = FileWindow::new(&**file, length, vec![0; self.read_length]);
            let (recording, positions) = (self.recording, (*base, position, end));
            if !probably_has_no_checksum(&mut window, recording, positions, &mut self.check)
                .unwrap_or(false)
            {
                return Ok(None);
            }
            self.check.add_session_ids(&[header.session_id]);
        }
        Ok(Some(header))
    }

    /// The first position in `range` at which an intact frame begins. The recording ends at `end`.
    pub(crate) fn next_intact(&mut self, range: Range<i64>, end: i64) -> io::Result<Option<i64>> {
        let mut position = range.start;
        while position < range.end {
            let header = self.header(position)?;
            if header.frame_length > 0
                && self.is_valid(position, &header)
                && self.intact(position, end)?.is_some()
            {
                return Ok(Some(position));
            }
            position += STEP;
            // Skips quickly over the buffered places whose frame length is zero.
            if self.buffered.contains(&position) {
                let rest = &self.buffer[(position - self.buffered.start) as usize..];
                let places = rest.as_chunks::<HEADER_LENGTH>().0.iter();
                position += STEP * places.take_while(|it| it[..4] == [0; 4]).count() as i64;
            }
        }
        Ok(None)
    }
}
