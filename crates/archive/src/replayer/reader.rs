//! Reads a recording and checks every frame. Replays and tools use this reader. It ends at a hole.
//!
//! As in Aeron, the checksum of a frame's payload is stored in the session id field of the frame.
//! Frames that were recorded without checksums have their session id there (`payload.rs`).

use std::io;
use std::sync::Arc;

use memory::aligned::AlignedBytes;
use runtime::files::{File, read_exact_at};

use crate::control::refusal::Refusal;
use crate::counters::IoTotals;
use crate::files::catalog::Recording;
use crate::files::history;
use crate::files::segment;
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::frames::header_checksums::ChecksumReader;
use crate::frames::payload::{
    FileWindow, PayloadCheck, PayloadStatus, flipped_byte, probably_has_no_checksum,
};
use crate::recorder::writer::Store;

/// The next part of a recording.
pub(crate) enum Part {
    /// Complete data frames, with this total length in bytes. They are at the start of the read
    /// buffer.
    Block(usize),
    /// A padding frame of this length in bytes, header included.
    Padding(i64),
}

/// A segment that is being read.
struct OpenSegment {
    base: i64,
    file: Arc<dyn File>,
    checksums: Option<ChecksumReader>,
}

/// Length in bytes of each read when `is_damaged` checks whether the neighbours of a suspect frame
/// have checksums.
const WINDOW_LENGTH: usize = 64 << 10;

/// Reads one recording.
pub(crate) struct Reader {
    pub(crate) recording: Recording,
    /// `None` without a replay checksum: then only the fields of frame headers are checked.
    payload_check: Option<PayloadCheck>,
    /// Whether `payload_check` has the session ids from `archive.history`, which are read only when
    /// they are needed.
    has_read_history: bool,
    open: Option<OpenSegment>,
    pub(crate) buffer: AlignedBytes,
    /// Bytes read since the owner last took this value, and the time that the reads took.
    pub(crate) read: IoTotals,
}

impl Reader {
    pub(crate) fn new(recording: Recording, checksum: Option<Checksum>) -> Self {
        let payload_check = checksum.map(|checksum| PayloadCheck::new(&recording, Some(checksum)));
        let (open, buffer, read) = (None, AlignedBytes::default(), IoTotals::default());
        Self { recording, payload_check, has_read_history: false, open, buffer, read }
    }

    /// Reads the header at `position`. The caller checks whether a frame begins there.
    pub(crate) fn header(&mut self, store: &Store, position: i64) -> Result<Header, Refusal> {
        let mut bytes = vec![0; HEADER_LENGTH];
        self.read_bytes(store, position, &mut bytes)?;
        if !self.header_matches(position, &bytes) {
            // Reads again: perhaps only the read was wrong, not the stored data.
            self.open = None;
            self.read_bytes(store, position, &mut bytes)?;
            if !self.header_matches(position, &bytes) {
                return Err(self.corrupt(position, "frame header does not match its checksum"));
            }
        }
        Header::read(&bytes).ok_or_else(|| self.corrupt(position, "no frame header"))
    }

    /// Whether the header at `position` matches its header checksum; true if none is known.
    fn header_matches(&self, position: i64, frame: &[u8]) -> bool {
        let checksums = self.open.as_ref().and_then(|open| open.checksums.as_ref());
        checksums.is_none_or(|checksums| checksums.matches(position, frame))
    }

    /// Reads from `position` on: either one padding frame, or complete data frames of at most
    /// `length` bytes in total. `length` must not extend beyond the term or the recorded data. Only
    /// frames that begin before `end` are returned. The last of them may extend beyond `end`.
    ///
    /// If the bytes look corrupt, reads the first frame again: perhaps only the read was wrong, or
    /// only later bytes cannot be read.
    pub(crate) fn next(
        &mut self,
        store: &Store,
        position: i64,
        length: usize,
        end: i64,
    ) -> Result<Part, Refusal> {
        match self.try_next(store, position, length, end) {
            Err(refusal) if refusal.corrupt_at.is_some() => {
                self.open = None;
                let frame_length = self.header(store, position)?.stored_length();
                self.try_next(store, position, frame_length.max(HEADER_LENGTH).min(length), end)
            }
            result => result,
        }
    }

    fn try_next(
        &mut self,
        store: &Store,
        position: i64,
        length: usize,
        end: i64,
    ) -> Result<Part, Refusal> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.reset(length.max(HEADER_LENGTH));
        let result = self.read_into(store, position, &mut buffer[..length], end);
        self.buffer = buffer;
        result
    }

    /// Like [`Reader::next`], but reads into `target`, and only once.
    pub(crate) fn read_into(
        &mut self,
        store: &Store,
        position: i64,
        target: &mut [u8],
        end: i64,
    ) -> Result<Part, Refusal> {
        self.read_bytes(store, position, target)?;
        let mut at = 0;
        while position + (at as i64) < end {
            let Some(header) = Header::read(&target[at..]) else { break };
            match self.check_frame(store, &header, &target[at..], position + at as i64, end) {
                // The frames before a damaged one are returned first.
                Err(_) if at > 0 => break,
                checked => checked?,
            }
            if header.is_padding() {
                if at == 0 {
                    return Ok(Part::Padding(header.aligned_length()));
                }
                break;
            }
            let frame_end = at + header.stored_length();
            if frame_end > target.len() {
                break;
            }
            at = frame_end;
        }
        if at == 0 {
            return Err(self.corrupt(position, "frame exceeds the recorded data"));
        }
        Ok(Part::Block(at))
    }

    /// Checks the frame at `position`. `frame` has the bytes that were read from there on. If they
    /// end within the frame, the payload is not checked.
    fn check_frame(
        &mut self,
        store: &Store,
        header: &Header,
        frame: &[u8],
        position: i64,
        end: i64,
    ) -> Result<(), Refusal> {
        let recording = &self.recording;
        let (term, mtu) = (recording.term_buffer_length, recording.mtu_length);
        if !header.is_valid_at(recording.frame_location(position), term, mtu) {
            return Err(self.corrupt(position, "invalid frame header"));
        }
        if self.payload_check.is_none() {
            return Ok(());
        }
        if !self.header_matches(position, frame) {
            return Err(self.corrupt(position, "frame header does not match its checksum"));
        }
        let Some(check) = &mut self.payload_check else { return Ok(()) };
        if header.stored_length() <= frame.len()
            && check.check(frame, header) == PayloadStatus::Unknown
            && self.is_damaged(store, header, frame, position, end)?
        {
            return Err(self.corrupt(position, "payload does not match its checksum"));
        }
        Ok(())
    }

    /// Called for a frame whose session id field contains neither the checksum of the payload nor a
    /// session id known so far. Returns whether the frame counts as damaged. If not, it was
    /// probably recorded without a checksum.
    fn is_damaged(
        &mut self,
        store: &Store,
        header: &Header,
        frame: &[u8],
        position: i64,
        end: i64,
    ) -> Result<bool, Refusal> {
        let (recording, base) = (&self.recording, self.recording.layout().base(position));
        let (Some(check), Some(open)) = (&mut self.payload_check, &self.open) else {
            return Ok(false);
        };
        if !std::mem::replace(&mut self.has_read_history, true) {
            let session_ids =
                history::read_session_ids(&*store.files, &store.directory, recording.id)?;
            check.add_session_ids(&session_ids);
        }
        if check.has_session_id(header.session_id) {
            return Ok(false);
        }
        // A frame with a header checksum was recorded by Coracle, which stores the session ids of
        // all images. The frame's session id field contains none of these ids, so it must be a
        // payload checksum that does not match.
        let has_checksum =
            open.checksums.as_ref().is_some_and(|checksums| checksums.has_checksum(position));
        if has_checksum
            || !check.may_have_unknown_session_ids(&*open.file, recording, base)
            || flipped_byte(frame, header).is_some()
        {
            return Ok(true);
        }
        let length = open.file.length()?;
        let mut window = FileWindow::new(&*open.file, length, vec![0; WINDOW_LENGTH]);
        let positions = (base, position, end);
        if !probably_has_no_checksum(&mut window, recording, positions, check)? {
            return Ok(true);
        }
        check.add_session_ids(&[header.session_id]);
        Ok(false)
    }

    fn corrupt(&self, position: i64, cause: &str) -> Refusal {
        let text = format!("recording {}: {cause} at {position}", self.recording.id);
        Refusal::corrupt(position, text)
    }

    /// Fills `target` with the recorded bytes from `position` on. First opens the segment if
    /// necessary.
    fn read_bytes(
        &mut self,
        store: &Store,
        position: i64,
        target: &mut [u8],
    ) -> Result<(), Refusal> {
        let (layout, id) = (self.recording.layout(), self.recording.id);
        let base = layout.base(position);
        let describe = |error: &io::Error| {
            format!("recording {id}: segment at {base} cannot be read: {error}")
        };
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => Refusal::corrupt(position, describe(&error)),
            _ => Refusal::generic(describe(&error)),
        };
        if self.open.as_ref().is_none_or(|open| open.base != base) {
            let path = store.directory.join(segment::file_name(id, base));
            let file = store.files.open(&path).map_err(failed)?;
            let mut checksums = None;
            if self.payload_check.is_some() {
                checksums = ChecksumReader::open(&*store.files, &store.directory, id, base)
                    .map_err(failed)?;
            }
            self.open = Some(OpenSegment { base, file, checksums });
        }
        let Some(open) = &mut self.open else { return Ok(()) };
        let begin = store.files.io_time();
        let result = read_exact_at(&*open.file, target, layout.offset(position));
        self.read.add(target.len(), begin, store.files.io_time());
        if let Some(checksums) = &mut open.checksums {
            checksums.load(position, target.len()).map_err(failed)?;
        }
        result.map_err(|error| Refusal::corrupt(position, describe(&error)))
    }
}

/// The bytes of all data frames of a stopped recording, checked as in a replay. Padding is left
/// out.
///
/// # Errors
/// The error message with which a replay would fail.
pub fn read_all(
    store: &Store,
    recording: &Recording,
    checksum: Option<Checksum>,
) -> Result<Vec<u8>, String> {
    let mut reader = Reader::new(recording.clone(), checksum);
    let (mut position, stop) = (recording.start_position, recording.stop_position);
    let term_length = i64::from(recording.term_buffer_length);
    let mut all = Vec::new();
    while position < stop {
        let term_remaining = term_length - (position & (term_length - 1));
        let length = usize::try_from(term_remaining.min(stop - position)).unwrap_or(0);
        let next = reader.next(store, position, length, stop).map_err(|it| it.message)?;
        match next {
            Part::Block(length) => {
                all.extend_from_slice(&reader.buffer[..length]);
                position += length as i64;
            }
            Part::Padding(length) => position += length,
        }
    }
    Ok(all)
}
