//! Appending by any number of publishers at the same time. Each claims space by adding to the tail
//! counter of the active term.

use wire::frame::{FrameType, flags};
use wire::log as layout;
use wire::position::{Position, TermId, align_frame};

use super::frame::{self, HEADER_LENGTH, Stream};
use super::{LogBuffer, term_index_of};
use crate::buffer::AtomicBuffer;

/// Why nothing was appended. After [`AppendError::MaxPositionExceeded`] and
/// [`AppendError::TooLong`] another attempt fails as well; after the others it may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// There is no subscriber.
    #[error("not connected")]
    NotConnected,
    /// A subscriber has not consumed enough yet.
    #[error("back pressured")]
    BackPressured,
    /// The log is rotating to its next term: try again at once.
    #[error("the log is rotating to its next term")]
    AdminAction,
    /// The stream has reached the largest position that its term length allows.
    #[error("the stream has reached its last position")]
    MaxPositionExceeded,
    /// The message is too long for this log.
    #[error("a message of {length} bytes exceeds the limit of {longest}")]
    TooLong {
        /// Length in bytes.
        length: usize,
        /// The longest possible message, in bytes.
        longest: i32,
    },
}

/// Computes the reserved value of a frame. The arguments are the frame's offset in its term, and
/// its length with the header, both in bytes.
pub trait Reserved: FnMut(i32, i32) -> i64 {}
impl<F: FnMut(i32, i32) -> i64> Reserved for F {}

/// Fetches the cache lines of a later short frame. The atomic addition of each append waits for the
/// stores of the last one, so without this each frame waits for memory.
#[inline(always)]
fn prefetch_ahead(term: &AtomicBuffer, offset: i32) {
    for distance in [768, 832, 896, 960] {
        term.prefetch(offset.cast_unsigned() as usize + distance);
    }
}

impl LogBuffer {
    /// Appends a message that is in several parts; returns the position after it.
    ///
    /// Fails if the log has reached the position `limit`. The message itself may extend past
    /// `limit`. Any number of threads may call this at the same time.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline(always)]
    pub fn append(
        &self,
        limit: Position,
        parts: &[&[u8]],
        mut reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        let Some(length) = self.single_frame_length(parts) else {
            return self.append_fragmented(limit, parts, reserved);
        };
        let frame_length = length + HEADER_LENGTH;
        let framed_length = align_frame(frame_length);
        let (term, term_id, offset) = self.claim_range(limit, length, framed_length)?;
        let mut header =
            self.stream().header(FrameType::DATA, flags::UNFRAGMENTED, term_id, offset);
        header.reserved_value = reserved(offset, frame_length);
        prefetch_ahead(term, offset);
        frame::write_parts(term, header, parts, frame_length);
        Ok(self.position_of(term_id, offset + framed_length))
    }

    /// Appends a message that is in one piece, like [`LogBuffer::append`] with one part.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline]
    pub fn append_one(
        &self,
        limit: Position,
        message: &[u8],
        reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        self.append(limit, &[message], reserved)
    }

    /// Appends a message that may need several frames.
    #[cold]
    #[inline(never)]
    pub(super) fn append_fragmented(
        &self,
        limit: Position,
        parts: &[&[u8]],
        reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        let length = self.checked_length(parts)?;
        let framed_length = self.framed_length(length);
        let (term, term_id, offset) = self.claim_range(limit, length, framed_length)?;
        self.write_message(term, term_id, offset, length, parts, reserved);
        Ok(self.position_of(term_id, offset + framed_length))
    }

    /// The length of a message, if it fits into a single frame.
    #[inline(always)]
    pub(super) fn single_frame_length(&self, parts: &[&[u8]]) -> Option<i32> {
        let length = parts.iter().fold(0_usize, |sum, part| sum.saturating_add(part.len()));
        i32::try_from(length).ok().filter(|length| *length <= self.payload_length_max())
    }

    /// Claims space for a message of at most [`LogBuffer::payload_length_max`] bytes, which the
    /// caller writes in place.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn claim(&self, limit: Position, length: usize) -> Result<Claim<'_>, AppendError> {
        let longest = self.payload_length_max();
        let length = i32::try_from(length)
            .ok()
            .filter(|&length| length <= longest)
            .ok_or(AppendError::TooLong { length, longest })?;
        let framed_length = align_frame(length + HEADER_LENGTH);
        let (term, term_id, offset) = self.claim_range(limit, length, framed_length)?;
        Ok(self.begin_claim(term, term_id, offset, length))
    }

    /// Writes the header of a claimed frame, which readers do not see yet.
    pub(super) fn begin_claim<'a>(
        &'a self,
        term: &'a AtomicBuffer,
        term_id: TermId,
        offset: i32,
        length: i32,
    ) -> Claim<'a> {
        let header = self.stream().header(FrameType::DATA, flags::UNFRAGMENTED, term_id, offset);
        let length = length + HEADER_LENGTH;
        frame::begin(term, header, length);
        let position = self.position_of(term_id, offset + align_frame(length));
        Claim { term, offset, length, position, is_open: true }
    }

    /// Claims space by adding `framed_length` to the tail counter. `length` is the length of the
    /// message alone, and `framed_length` also includes headers and alignment. Returns the term
    /// buffer, the term id, and the offset of the claimed space in the term.
    #[inline(always)]
    pub(super) fn claim_range(
        &self,
        limit: Position,
        length: i32,
        framed_length: i32,
    ) -> Result<(&AtomicBuffer, TermId, i32), AppendError> {
        let count = self.active_term_count();
        let tail = self.tail(count);
        // The log has rotated since this thread read the count: the buffer belongs to a later term
        // now.
        if count != tail.term_id().terms_since(self.initial_term_id()) {
            return Err(AppendError::AdminAction);
        }
        let position = self.position_of(tail.term_id(), tail.offset(self.term_length()));
        if position >= limit {
            return Err(self.error_at_limit(position, length));
        }
        let index = term_index_of(count);
        let old_tail = self
            .metadata
            .fetch_add_i64(layout::tail_counter_offset(index), i64::from(framed_length));
        let old_tail = layout::RawTail(old_tail);
        // The log may have rotated since this thread read the count, so the term id comes from the
        // tail to which the length was added. Each tail counter always belongs to the same buffer.
        let term_id = old_tail.term_id();
        let offset = old_tail.claimed();
        if offset + i64::from(framed_length) > i64::from(self.term_length()) {
            return Err(self.on_end_of_term(term_id, offset, framed_length));
        }
        #[allow(clippy::cast_possible_truncation)] // Below the term length, as just checked.
        Ok((&self.terms[index], term_id, offset as i32))
    }

    /// The reason for refusing a message of `length` bytes once the log has reached the publisher
    /// limit. `position` is the end of the log.
    #[cold]
    pub(super) fn error_at_limit(&self, position: Position, length: i32) -> AppendError {
        let end = position.0 + i64::from(align_frame(length + HEADER_LENGTH));
        if end >= Position::limit(self.term_length()).0 {
            AppendError::MaxPositionExceeded
        } else if self.is_connected() {
            AppendError::BackPressured
        } else {
            AppendError::NotConnected
        }
    }

    /// Handles a claim of `framed_length` bytes at `offset` that does not fit into the term. If the
    /// claim begins inside the term, this publisher owns the rest of the term and pads it. Any
    /// publisher may rotate the log. Returns the error for the caller.
    #[cold]
    fn on_end_of_term(&self, term_id: TermId, offset: i64, framed_length: i32) -> AppendError {
        let count = term_id.terms_since(self.initial_term_id());
        if offset < i64::from(self.term_length()) {
            #[allow(clippy::cast_possible_truncation)] // Below the term length.
            self.pad_to_end(&self.terms[term_index_of(count)], term_id, offset as i32);
        }
        let begin = self.position_of(term_id, 0).0;
        if begin + offset + i64::from(framed_length) >= Position::limit(self.term_length()).0 {
            return AppendError::MaxPositionExceeded;
        }
        self.rotate(count, term_id);
        AppendError::AdminAction
    }

    /// Fills the term from `offset` to its end with one padding frame.
    pub(super) fn pad_to_end(&self, term: &AtomicBuffer, term_id: TermId, offset: i32) {
        let length = self.term_length() - offset;
        let header = self.stream().header(FrameType::PADDING, flags::UNFRAGMENTED, term_id, offset);
        frame::begin(term, header, length);
        frame::publish(term, offset, length);
    }

    #[inline]
    pub(super) fn stream(&self) -> Stream {
        let description = self.description();
        Stream { session_id: description.session_id, stream_id: description.stream_id }
    }

    /// The sum of the lengths of all parts, if a message may be that long.
    #[inline]
    pub(super) fn checked_length(&self, parts: &[&[u8]]) -> Result<i32, AppendError> {
        // As in Aeron's clients, a message that fits into a single frame may exceed an eighth of
        // the term.
        let longest = self.message_length_max().max(self.payload_length_max());
        let length = parts.iter().fold(0_usize, |sum, part| sum.saturating_add(part.len()));
        i32::try_from(length)
            .ok()
            .filter(|&length| length <= longest)
            .ok_or(AppendError::TooLong { length, longest })
    }

    /// Length of a message in the log, with headers and alignment, after fragmentation if needed.
    #[inline]
    #[must_use]
    pub fn framed_length(&self, length: i32) -> i32 {
        let longest = self.payload_length_max();
        if length <= longest {
            return align_frame(length + HEADER_LENGTH);
        }
        let rest = length % longest;
        let last = if rest > 0 { align_frame(rest + HEADER_LENGTH) } else { 0 };
        length / longest * (longest + HEADER_LENGTH) + last
    }

    /// Writes a message into claimed space, one frame after the other. Each frame becomes visible
    /// when it is complete.
    #[inline]
    pub(super) fn write_message(
        &self,
        term: &AtomicBuffer,
        term_id: TermId,
        offset: i32,
        length: i32,
        parts: &[&[u8]],
        mut reserved: impl Reserved,
    ) {
        let longest = self.payload_length_max();
        let stream = self.stream();
        let mut gather = Gather { parts, copied: 0 };
        let (mut at, mut rest, mut flags) = (offset, length, flags::BEGIN);
        loop {
            let payload = rest.min(longest);
            rest -= payload;
            if rest == 0 {
                flags |= flags::END;
            }
            let frame_length = payload + HEADER_LENGTH;
            let mut header = stream.header(FrameType::DATA, flags, term_id, at);
            header.reserved_value = reserved(at, frame_length);
            frame::begin(term, header, frame_length);
            gather.copy(term, at + HEADER_LENGTH, payload);
            frame::publish(term, at, frame_length);
            if rest == 0 {
                return;
            }
            at += align_frame(frame_length);
            flags = 0;
        }
    }
}

/// Copies the parts of a message one after the other, across frames.
struct Gather<'a> {
    /// The parts that have not been copied completely.
    parts: &'a [&'a [u8]],
    /// Number of bytes of the first part that have been copied.
    copied: usize,
}

impl Gather<'_> {
    #[inline]
    #[allow(clippy::cast_sign_loss)] // Offsets and lengths in a term are not negative.
    fn copy(&mut self, term: &AtomicBuffer, offset: i32, length: i32) {
        let (mut at, mut room) = (offset as usize, length as usize);
        while let Some((first, others)) = self.parts.split_first() {
            let piece = &first[self.copied..];
            if piece.len() > room {
                term.copy_in(at, &piece[..room]);
                self.copied += room;
                return;
            }
            term.copy_in(at, piece);
            at += piece.len();
            room -= piece.len();
            (self.parts, self.copied) = (others, 0);
        }
    }
}

/// Claimed space, not yet visible to readers. Commit it soon, because readers wait for it.
///
/// Dropping a claim without a commit aborts it: readers skip the space.
#[derive(Debug)]
pub struct Claim<'a> {
    term: &'a AtomicBuffer,
    offset: i32,
    /// Length of header and payload.
    length: i32,
    /// The position after the frame.
    position: Position,
    is_open: bool,
}

impl Claim<'_> {
    /// Length of the payload in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        usize::try_from(self.length - HEADER_LENGTH).unwrap_or(0)
    }

    /// The position after this message.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Writes into the payload.
    ///
    /// # Panics
    /// When the bytes do not fit after `offset`.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        let length = self.length();
        assert!(
            offset <= length && bytes.len() <= length - offset,
            "{} bytes at {offset} do not fit a claim of {length}",
            bytes.len()
        );
        self.term.copy_in(self.field_offset(wire::frame::DATA_HEADER_LENGTH) + offset, bytes);
    }

    /// Sets the flags of the frame.
    pub fn set_flags(&mut self, flags: u8) {
        self.term.store_u8(self.field_offset(wire::frame::FLAGS_OFFSET), flags);
    }

    /// Sets the reserved value of the frame.
    pub fn set_reserved_value(&mut self, value: i64) {
        self.term.store_i64(self.field_offset(wire::frame::RESERVED_VALUE_OFFSET), value);
    }

    /// Makes the message visible; returns the position after it.
    pub fn commit(mut self) -> Position {
        self.is_open = false;
        frame::publish(self.term, self.offset, self.length);
        self.position
    }

    /// Aborts the claim: readers skip the space.
    pub fn abort(self) {
        drop(self);
    }

    #[allow(clippy::cast_sign_loss)] // Offsets in a term are not negative.
    fn field_offset(&self, field: usize) -> usize {
        self.offset as usize + field
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.is_open {
            let [low, high] = FrameType::PADDING.0.to_le_bytes();
            self.term.store_u8(self.field_offset(wire::frame::TYPE_OFFSET), low);
            self.term.store_u8(self.field_offset(wire::frame::TYPE_OFFSET) + 1, high);
            frame::publish(self.term, self.offset, self.length);
        }
    }
}
