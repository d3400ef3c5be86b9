//! Appending many messages with one update of the tail. Readers see a whole batch at once.
//!
//! While a batch is written, its first frame has a negative length that covers the whole batch. The
//! frame's real length is stored last. Until then readers stop before the first frame, so the other
//! frames can be written with their final lengths at once. If the publisher dies meanwhile, the
//! driver turns the batch into padding.

use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, flags};
use wire::position::{Position, TermId, align_frame};

use super::LogBuffer;
use super::append::{AppendError, Reserved};
use super::frame::{self, HEADER_LENGTH};
use crate::buffer::AtomicBuffer;

/// Messages that are appended together, each in a frame of its own.
pub(super) struct Batch<'a, const N: usize, M> {
    /// Bytes that the payload of each frame begins with, before its message.
    prefix: &'a [u8; N],
    first: &'a [u8],
    others: &'a [M],
    /// Length of the first message in bytes, with the prefix.
    pub(super) first_length: i32,
    /// Length of all frames in bytes, with headers and alignment.
    pub(super) framed_length: i32,
}

impl LogBuffer {
    /// Appends as many of the messages as possible, from the first one on. Returns how many were
    /// appended: at least one, unless `messages` is empty. Readers see them all at once. Any number
    /// of threads may call this at the same time.
    ///
    /// The first message may extend past the position `limit`, as with [`LogBuffer::append`].
    /// Further messages are included while they fit before `limit` and into the term, and while all
    /// frames together have at most [`LogBuffer::message_length_max`] bytes. A message that needs
    /// several frames is appended alone.
    ///
    /// # Errors
    /// Nothing was appended: see [`AppendError`].
    ///
    /// # Panics
    /// May panic if `as_ref` returns slices of different lengths for the same message. Readers then
    /// stop before the batch until the driver unblocks the log.
    #[inline]
    pub fn append_batch<M: AsRef<[u8]>>(
        &self,
        limit: Position,
        messages: &[M],
        reserved: impl Reserved,
    ) -> Result<usize, AppendError> {
        let Some((first, others)) = messages.split_first() else { return Ok(0) };
        let first = first.as_ref();
        let Some(batch) = self.select_batch(self.producer_position(), limit, &[], first, others)
        else {
            return self.append_fragmented(limit, &[first], reserved).map(|_| 1);
        };
        let (term, term_id, offset) =
            self.claim_range(limit, batch.first_length, batch.framed_length)?;
        self.write_batch(term, term_id, offset, &batch, reserved)
    }

    /// Selects the messages that can be appended together at `position`; `None` if the first one
    /// needs several frames. The other rules are described at [`LogBuffer::append_batch`].
    #[inline]
    pub(super) fn select_batch<'a, const N: usize, M: AsRef<[u8]>>(
        &self,
        position: Position,
        limit: Position,
        prefix: &'a [u8; N],
        first: &'a [u8],
        others: &'a [M],
    ) -> Option<Batch<'a, N, M>> {
        let first_length = self.single_frame_length(&[prefix, first])?;
        let in_term = self.term_length() - position.term_offset(self.term_length());
        // If another publisher claims space first, the batch begins after `position`, and may end
        // beyond `limit`. The driver leaves room beyond `limit` for only one message of maximum
        // length, so a batch must not be longer than that.
        let room = i64::from(in_term.min(self.message_length_max()));
        let room = i32::try_from(room.min(limit.0.saturating_sub(position.0))).unwrap_or(0);
        let mut framed_length = align_frame(first_length + HEADER_LENGTH);
        let mut count = 0;
        for message in others {
            let Some(length) = self.single_frame_length(&[prefix, message.as_ref()]) else { break };
            let end = framed_length + align_frame(length + HEADER_LENGTH);
            if end > room {
                break;
            }
            (framed_length, count) = (end, count + 1);
        }
        Some(Batch { prefix, first, others: &others[..count], first_length, framed_length })
    }

    /// Writes a batch into claimed space, and returns its number of messages.
    ///
    /// # Errors
    /// `AdminAction` if this thread was suspended for so long that the driver has turned the batch
    /// into padding. Readers have seen none of the messages, so the caller can append them again.
    #[inline]
    #[allow(clippy::cast_sign_loss)] // Offsets in a term are not negative.
    #[allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap)] // See `select_batch`.
    pub(super) fn write_batch<const N: usize, M: AsRef<[u8]>>(
        &self,
        term: &AtomicBuffer,
        term_id: TermId,
        offset: i32,
        batch: &Batch<'_, N, M>,
        mut reserved: impl Reserved,
    ) -> Result<usize, AppendError> {
        let (stream, end) = (self.stream(), offset + batch.framed_length);
        let mut header = |at: i32, frame_length: i32| DataHeader {
            frame_length,
            reserved_value: reserved(at, frame_length),
            ..stream.header(FrameType::DATA, flags::UNFRAGMENTED, term_id, at)
        };
        let first_length = batch.first_length + HEADER_LENGTH;
        frame::begin(term, header(offset, first_length), batch.framed_length);
        term.copy_in(offset as usize + DATA_HEADER_LENGTH, batch.prefix);
        term.copy_in(offset as usize + DATA_HEADER_LENGTH + N, batch.first);
        let mut at = offset + align_frame(first_length);
        for message in batch.others {
            let payload = message.as_ref();
            let frame_length = (N + payload.len()) as i32 + HEADER_LENGTH;
            let next = at + align_frame(frame_length);
            // The space after the batch may belong to another publisher.
            assert!(next <= end, "a message became longer while it was appended");
            let words = frame::header_words(&header(at, frame_length));
            if N == 0 {
                term.store_unreachable_frame(at as usize, words, payload);
            } else {
                term.store_unreachable_frame(at as usize, words, batch.prefix);
                term.copy_in(at as usize + DATA_HEADER_LENGTH + N, payload);
            }
            at = next;
        }
        assert!(at == end, "a message became shorter while it was appended");
        if frame::length_at(term, offset as usize) != -batch.framed_length {
            return Err(AppendError::AdminAction);
        }
        frame::publish(term, offset, first_length);
        Ok(1 + batch.others.len())
    }
}
