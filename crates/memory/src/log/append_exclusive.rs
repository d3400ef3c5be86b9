//! Appending by a single publisher. The publisher keeps the tail in its own fields, and also stores
//! it in the log for the driver.

use wire::frame::{DataHeader, FrameType, flags};
use wire::log::{self as layout, RawTail};
use wire::position::{FRAME_ALIGNMENT, Position, TermId, align_frame};

use super::append::{AppendError, Claim, Reserved};
use super::frame::{self, HEADER_LENGTH};
use super::{LogBuffer, term_index_of};
use crate::buffer::AtomicBuffer;

/// The single writer of a log. The driver ensures that there is at most one.
#[derive(Debug)]
pub struct ExclusiveAppender {
    log: LogBuffer,
    term_id: TermId,
    /// Index of the buffer that holds the term.
    index: usize,
    /// The buffer with that index. Kept here, so that an append need not look it up.
    term: AtomicBuffer,
    /// Offset of the next frame; the term length if the term is full.
    offset: i32,
    /// Position at which the term begins.
    term_begin: i64,
}

/// Why a block of frames was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The reason does not concern the block's content: see [`AppendError`].
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The block is empty, its length is not a multiple of the frame alignment, or it exceeds the
    /// end of the term.
    #[error(
        "a block of {length} bytes: expected a multiple of {FRAME_ALIGNMENT}, and at most the \
         {room} bytes left in the term"
    )]
    Length {
        /// Length of the block in bytes.
        length: usize,
        /// Free bytes in the term.
        room: i32,
    },
    /// The block belongs elsewhere: its first frame is for another stream, or for another position
    /// than the tail of the log. Also returned if that frame is not a valid data frame.
    #[error("a block for term {term_id:?} offset {term_offset} does not continue the log")]
    Elsewhere {
        /// The term of its first frame.
        term_id: TermId,
        /// The offset of its first frame.
        term_offset: i32,
    },
}

impl ExclusiveAppender {
    /// Continues at the log's tail.
    #[must_use]
    pub fn new(log: LogBuffer) -> Self {
        let tail = log.tail(log.active_term_count());
        let (term_id, offset) = (tail.term_id(), tail.offset(log.term_length()));
        let term_begin = log.position_of(term_id, 0).0;
        let index = term_index_of(term_id.terms_since(log.initial_term_id()));
        let term = log.terms[index].clone();
        Self { log, term_id, index, term, offset, term_begin }
    }

    /// The log that this appender writes.
    #[must_use]
    pub fn log(&self) -> &LogBuffer {
        &self.log
    }

    /// The position after everything appended so far.
    #[inline]
    #[must_use]
    pub fn position(&self) -> Position {
        Position(self.term_begin + i64::from(self.offset))
    }

    /// The current term.
    #[must_use]
    pub fn term_id(&self) -> TermId {
        self.term_id
    }

    /// Offset of the next frame in its term.
    #[must_use]
    pub fn term_offset(&self) -> i32 {
        self.offset
    }

    /// Appends a message that is in several parts; returns the position after it.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline(always)]
    pub fn append(
        &mut self,
        limit: Position,
        parts: &[&[u8]],
        mut reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        let Some(length) = self.log.single_frame_length(parts) else {
            return self.append_fragmented(limit, parts, reserved);
        };
        let header = self.begin_frame(limit, length, &mut reserved)?;
        frame::write_parts(&self.term, header, parts, length + HEADER_LENGTH);
        Ok(self.position())
    }

    /// Appends a message that is in one piece, like [`ExclusiveAppender::append`] with one part.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline(always)]
    pub fn append_one(
        &mut self,
        limit: Position,
        message: &[u8],
        mut reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        let Some(length) = self.log.single_frame_length(&[message]) else {
            return self.append_one_fragmented(limit, message, reserved);
        };
        let header = self.begin_frame(limit, length, &mut reserved)?;
        frame::write(&self.term, header, message, length + HEADER_LENGTH);
        Ok(self.position())
    }

    /// Claims space for a frame with `length` bytes of payload, and returns its header.
    #[inline(always)]
    fn begin_frame(
        &mut self,
        limit: Position,
        length: i32,
        reserved: &mut impl Reserved,
    ) -> Result<DataHeader, AppendError> {
        let frame_length = length + HEADER_LENGTH;
        let offset = self.claim_range(limit, length, align_frame(frame_length))?;
        let (kind, flags) = (FrameType::DATA, flags::UNFRAGMENTED);
        let header = self.log.stream().header(kind, flags, self.term_id, offset);
        Ok(DataHeader { reserved_value: reserved(offset, frame_length), ..header })
    }

    /// The slow path of `append_one`. It is a separate function, so that the fast path does not
    /// build the slice of parts.
    #[cold]
    #[inline(never)]
    fn append_one_fragmented(
        &mut self,
        limit: Position,
        message: &[u8],
        reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        self.append_fragmented(limit, &[message], reserved)
    }

    /// Appends a message that may need several frames.
    #[cold]
    #[inline(never)]
    fn append_fragmented(
        &mut self,
        limit: Position,
        parts: &[&[u8]],
        reserved: impl Reserved,
    ) -> Result<Position, AppendError> {
        let length = self.log.checked_length(parts)?;
        let framed_length = self.log.framed_length(length);
        let offset = self.claim_range(limit, length, framed_length)?;
        self.log.write_message(&self.term, self.term_id, offset, length, parts, reserved);
        Ok(self.position())
    }

    /// Appends as many of the messages as possible, from the first one on, and returns how many.
    /// See [`LogBuffer::append_batch`] for where a batch ends, and for when this method panics.
    ///
    /// # Errors
    /// Nothing was appended: see [`AppendError`].
    #[inline]
    pub fn append_batch<M: AsRef<[u8]>>(
        &mut self,
        limit: Position,
        messages: &[M],
        reserved: impl Reserved,
    ) -> Result<usize, AppendError> {
        self.append_prefixed_batch(limit, &[], messages, reserved)
    }

    /// Like [`ExclusiveAppender::append_batch`], but puts `prefix` before each message.
    ///
    /// # Errors
    /// Nothing was appended: see [`AppendError`].
    #[inline]
    pub fn append_prefixed_batch<const N: usize, M: AsRef<[u8]>>(
        &mut self,
        limit: Position,
        prefix: &[u8; N],
        messages: &[M],
        reserved: impl Reserved,
    ) -> Result<usize, AppendError> {
        let Some((first, others)) = messages.split_first() else { return Ok(0) };
        let first = first.as_ref();
        let Some(batch) = self.log.select_batch(self.position(), limit, prefix, first, others)
        else {
            // The first message needs several frames, so it is appended alone.
            return self.append_fragmented(limit, &[prefix, first], reserved).map(|_| 1);
        };
        let offset = self.claim_range(limit, batch.first_length, batch.framed_length)?;
        self.log.write_batch(&self.term, self.term_id, offset, &batch, reserved)
    }

    /// Claims space for a message of at most one frame, which the caller writes in place.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn claim(&mut self, limit: Position, length: usize) -> Result<Claim<'_>, AppendError> {
        let longest = self.log.payload_length_max();
        let length = i32::try_from(length)
            .ok()
            .filter(|&length| length <= longest)
            .ok_or(AppendError::TooLong { length, longest })?;
        let offset = self.claim_range(limit, length, align_frame(length + HEADER_LENGTH))?;
        Ok(self.log.begin_claim(&self.term, self.term_id, offset, length))
    }

    /// Appends one padding frame, which readers skip: a header and `length` bytes.
    ///
    /// # Errors
    /// See [`AppendError`]. A padding may have at most as many bytes as the longest message takes
    /// up in the log.
    pub fn append_padding(
        &mut self,
        limit: Position,
        length: usize,
    ) -> Result<Position, AppendError> {
        let longest = self.log.framed_length(self.log.message_length_max());
        let length = i32::try_from(length)
            .ok()
            .filter(|&length| length <= longest)
            .ok_or(AppendError::TooLong { length, longest })?;
        let offset = self.claim_range(limit, length, align_frame(length + HEADER_LENGTH))?;
        let (kind, flags) = (FrameType::PADDING, flags::UNFRAGMENTED);
        let header = self.log.stream().header(kind, flags, self.term_id, offset);
        let term = &self.term;
        frame::begin(term, header, length + HEADER_LENGTH);
        frame::publish(term, offset, length + HEADER_LENGTH);
        Ok(self.position())
    }

    /// Appends consecutive whole frames unchanged, for example from a recording. The first frame
    /// must have the session, the stream, the term and the offset of the next frame in this log.
    /// The last one must end within the term.
    ///
    /// # Errors
    /// See [`BlockError`].
    pub fn append_block(&mut self, limit: Position, block: &[u8]) -> Result<Position, BlockError> {
        self.append_extended_block(limit, block, 0, |_| 0)
    }

    /// Like [`ExclusiveAppender::append_block`], but also lets the caller write more frames
    /// directly into the log. Readers see these frames together with the block.
    ///
    /// `extend` gets the space after the block: `space_length` bytes, or fewer at the end of the
    /// term. It returns the length of the whole frames that it has put at the start of the space.
    /// The rest of the space is zeroed again.
    ///
    /// # Errors
    /// See [`BlockError`]. `extend` is not called then.
    ///
    /// # Panics
    /// When `extend` returns a length that exceeds the space, or is not a multiple of 32.
    pub fn append_extended_block(
        &mut self,
        limit: Position,
        block: &[u8],
        space_length: usize,
        extend: impl FnOnce(&mut [u8]) -> usize,
    ) -> Result<Position, BlockError> {
        if self.offset >= self.log.term_length() {
            if self.position() >= Position::limit(self.log.term_length()) {
                return Err(AppendError::MaxPositionExceeded.into());
            }
            self.rotate();
        }
        if self.position() >= limit {
            let length = i32::try_from(block.len()).unwrap_or(0);
            return Err(self.log.error_at_limit(self.position(), length).into());
        }
        let room = self.log.term_length() - self.offset;
        let block_length = i32::try_from(block.len())
            .ok()
            .filter(|length| (1..=room).contains(length) && length % FRAME_ALIGNMENT == 0)
            .ok_or(BlockError::Length { length: block.len(), room })?;
        let header =
            DataHeader::read(block).ok_or(BlockError::Length { length: block.len(), room })?;
        let stream = self.log.stream();
        let continues_log = header.frame_type == FrameType::DATA
            && header.frame_length >= HEADER_LENGTH
            && header.term_offset == self.offset
            && header.term_id == self.term_id
            && header.session_id == stream.session_id
            && header.stream_id == stream.stream_id;
        if !continues_log {
            let (term_id, term_offset) = (header.term_id, header.term_offset);
            return Err(BlockError::Elsewhere { term_id, term_offset });
        }
        let at = usize::try_from(self.offset).unwrap_or(0);
        let end =
            self.offset + block_length + self.extend_at(at + block.len(), space_length, extend);
        self.store_tail(end);
        let (_, rest) = block.split_at(wire::frame::DATA_HEADER_LENGTH);
        self.term.copy_in(at + wire::frame::DATA_HEADER_LENGTH, rest);
        self.term.store_header_last(at, frame::header_words(&header));
        self.offset = end;
        Ok(self.position())
    }

    /// Calls `extend` as described at [`ExclusiveAppender::append_extended_block`], and returns its
    /// result. `at` is the offset after the block, which is not published yet.
    fn extend_at(
        &self,
        at: usize,
        space_length: usize,
        extend: impl FnOnce(&mut [u8]) -> usize,
    ) -> i32 {
        let extend_and_erase = |space: &mut [u8]| {
            let length = extend(space);
            space[length..].fill(0);
            length
        };
        let space_length = space_length.min(self.term.length() - at);
        // SAFETY: this is the only publisher, and the block before the space is not published.
        let length = unsafe { self.term.with_unpublished_mut(at, space_length, extend_and_erase) };
        let length = i32::try_from(length).expect("the length is at most that of a term");
        assert!(length % FRAME_ALIGNMENT == 0, "{length} bytes are not whole frames");
        length
    }

    /// Claims `framed_length` bytes in the term, for a message of `length` bytes. Returns the
    /// offset of the claimed space. If the term has no room, returns an error, and rotates to the
    /// next term unless this is the last one.
    #[inline(always)]
    fn claim_range(
        &mut self,
        limit: Position,
        length: i32,
        framed_length: i32,
    ) -> Result<i32, AppendError> {
        if self.position() >= limit {
            return Err(self.log.error_at_limit(self.position(), length));
        }
        let offset = self.offset;
        if framed_length > self.log.term_length() - offset {
            return Err(self.on_end_of_term(framed_length));
        }
        // The tail is stored before the frame is written: if this publisher dies in between, the
        // driver knows which space to fill with padding.
        self.store_tail(offset + framed_length);
        self.offset = offset + framed_length;
        Ok(offset)
    }

    #[cold]
    fn on_end_of_term(&mut self, framed_length: i32) -> AppendError {
        // The stored offset may exceed the term length, as in a log with several publishers.
        // Readers of the tail cap it at the term length.
        self.store_tail(self.offset.saturating_add(framed_length));
        if self.offset < self.log.term_length() {
            self.log.pad_to_end(&self.term, self.term_id, self.offset);
            self.offset = self.log.term_length();
        }
        let end = self.term_begin + i64::from(self.log.term_length());
        if end >= Position::limit(self.log.term_length()).0 {
            return AppendError::MaxPositionExceeded;
        }
        self.rotate();
        AppendError::AdminAction
    }

    fn rotate(&mut self) {
        let count = self.active_term_count().wrapping_add(1);
        self.term_id = self.term_id.wrapping_add(1);
        self.index = term_index_of(count);
        self.term = self.log.terms[self.index].clone();
        self.term_begin += i64::from(self.log.term_length());
        self.offset = 0;
        self.store_tail(0);
        // Release: the new tail is visible before the count that points to it.
        self.log.metadata.store_i32_release(layout::ACTIVE_TERM_COUNT_OFFSET, count);
    }

    #[inline]
    fn store_tail(&self, offset: i32) {
        let at = layout::tail_counter_offset(self.index);
        let tail = RawTail::new(self.term_id, offset);
        self.log.metadata.store_i64_release(at, tail.0);
    }

    fn active_term_count(&self) -> i32 {
        self.term_id.terms_since(self.log.initial_term_id())
    }
}
