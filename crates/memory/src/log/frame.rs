//! Frames in a term: functions that pack a header into words, and that write and read frames.

use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FRAME_LENGTH_OFFSET, FrameType, TYPE_OFFSET};
use wire::position::{SessionId, StreamId, TermId, align_frame};

use crate::buffer::AtomicBuffer;

/// Length of a data header in bytes, as an `i32` like the lengths of frames.
#[allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap)] // 32.
pub(crate) const HEADER_LENGTH: i32 = DATA_HEADER_LENGTH as i32;

/// The fields that all frames of a stream share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream {
    pub(crate) session_id: SessionId,
    pub(crate) stream_id: StreamId,
}

/// The header of a frame as four little-endian words.
#[inline]
pub(crate) fn header_words(header: &DataHeader) -> [i64; 4] {
    let (low, high) =
        (|word: i32| i64::from(word.cast_unsigned()), |word: i32| i64::from(word) << 32);
    let version_word = i64::from(header.version)
        | i64::from(header.flags) << 8
        | i64::from(header.frame_type.0) << 16;
    [
        low(header.frame_length) | version_word << 32,
        low(header.term_offset) | high(header.session_id.0),
        low(header.stream_id.0) | high(header.term_id.0),
        header.reserved_value,
    ]
}

impl Stream {
    /// A header for a frame at the offset `at`. Its length and its reserved value are 0.
    #[inline]
    pub(crate) fn header(
        self,
        frame_type: FrameType,
        flags: u8,
        term_id: TermId,
        at: i32,
    ) -> DataHeader {
        DataHeader {
            frame_length: 0,
            version: 0,
            flags,
            frame_type,
            term_offset: at,
            session_id: self.session_id,
            stream_id: self.stream_id,
            term_id,
            reserved_value: 0,
        }
    }
}

/// Starts a frame: its negative length is visible before all other bytes, so that the driver knows
/// how long an unfinished frame was going to be.
#[inline]
#[allow(clippy::cast_sign_loss)] // Offsets in a term are not negative.
pub(crate) fn begin(term: &AtomicBuffer, mut header: DataHeader, length: i32) {
    header.frame_length = -length;
    term.store_header_first(header.term_offset as usize, header_words(&header));
}

/// Publishes a frame. The publisher does not write to it afterwards.
#[inline]
#[allow(clippy::cast_sign_loss)] // As above.
pub(crate) fn publish(term: &AtomicBuffer, offset: i32, length: i32) {
    // Release: pairs with the acquire load of the length by readers.
    term.store_i32_release(offset as usize + FRAME_LENGTH_OFFSET, length);
}

/// Writes and publishes a frame whose payload is in one piece.
#[inline(always)]
#[allow(clippy::cast_sign_loss)] // As above.
pub(crate) fn write(term: &AtomicBuffer, mut header: DataHeader, payload: &[u8], length: i32) {
    header.frame_length = -length;
    term.store_frame(header.term_offset as usize, header_words(&header), payload, length);
}

/// Writes and publishes a frame whose payload is in several parts.
#[inline(always)]
#[allow(clippy::cast_sign_loss)] // As above.
pub(crate) fn write_parts(term: &AtomicBuffer, header: DataHeader, parts: &[&[u8]], length: i32) {
    begin(term, header, length);
    let mut at = header.term_offset as usize + DATA_HEADER_LENGTH;
    for part in parts {
        term.copy_in(at, part);
        at += part.len();
    }
    publish(term, header.term_offset, length);
}

/// The length of the frame at an offset: positive once it is published.
#[inline]
pub(crate) fn length_at(term: &AtomicBuffer, offset: usize) -> i32 {
    // Acquire: pairs with the release store by `publish`.
    term.load_i32_acquire(offset + FRAME_LENGTH_OFFSET)
}

/// A published frame that a reader has found in a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PublishedFrame {
    /// Length of header and payload.
    pub(crate) length: i32,
    /// Bytes that the frame takes up in the term: `length`, rounded up to the alignment of frames.
    /// The frame never exceeds the end of the term.
    pub(crate) aligned_length: usize,
    pub(crate) is_padding: bool,
}

/// The published frame at an offset; `None` if there is none, or if its length is impossible. A
/// returned frame lies within the term and has at least a header, even if another process has
/// corrupted the log.
#[inline]
#[allow(clippy::cast_sign_loss)] // A negative aligned length is refused: see below.
pub(crate) fn published_at(term: &AtomicBuffer, offset: usize) -> Option<PublishedFrame> {
    // Acquire: as in `length_at`. `version_word` is used only if the frame is published.
    let (length, version_word) = term.load_halves_acquire(offset + FRAME_LENGTH_OFFSET);
    if length < HEADER_LENGTH {
        return None;
    }
    // Aligning a length close to `i32::MAX` gives a negative result. As a `usize`, that result is
    // larger than any term, so the check below refuses it.
    let aligned = align_frame(length) as usize;
    let room = term.length() - offset;
    if aligned > room {
        return None;
    }
    let frame_type = version_word >> TYPE_SHIFT;
    Some(PublishedFrame {
        length,
        aligned_length: aligned,
        is_padding: frame_type == i32::from(FrameType::PADDING.0),
    })
}

/// A later header is prefetched only if the current frame takes up at least this many bytes. If
/// frames are shorter, the processor prefetches the next headers by itself.
const PREFETCH_LENGTH_MIN: usize = 256;
/// How many frames ahead to prefetch for callers that process each frame.
const FRAMES_AHEAD: usize = 4;
/// How many frames ahead to prefetch for callers that read only headers, and so reach the next
/// frame sooner.
const HEADERS_AHEAD: usize = 16;

/// Like [`published_at`], for callers that process the frames in order. If the frame is long,
/// prefetches a later header, assuming that the next frames have the same length.
#[inline]
pub(crate) fn published_with_prefetch(
    term: &AtomicBuffer,
    offset: usize,
) -> Option<PublishedFrame> {
    published_with_prefetch_ahead(term, offset, FRAMES_AHEAD)
}

/// Like [`published_at`], for callers that read only headers: prefetches farther ahead.
#[inline]
pub(crate) fn published_with_far_prefetch(
    term: &AtomicBuffer,
    offset: usize,
) -> Option<PublishedFrame> {
    published_with_prefetch_ahead(term, offset, HEADERS_AHEAD)
}

#[inline]
fn published_with_prefetch_ahead(
    term: &AtomicBuffer,
    offset: usize,
    ahead: usize,
) -> Option<PublishedFrame> {
    let frame = published_at(term, offset)?;
    if frame.aligned_length >= PREFETCH_LENGTH_MIN {
        term.prefetch(offset + ahead * frame.aligned_length);
    }
    Some(frame)
}

/// The 4-byte word after the length has version, flags and type. Shifted to the right by this
/// number of bits, it is the type.
const TYPE_SHIFT: u32 = 8 * (TYPE_OFFSET as u32 - 4);
