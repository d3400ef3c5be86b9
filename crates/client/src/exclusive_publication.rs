//! [`ExclusivePublication`]: a stream with a single writer.

use memory::log::append::Claim;
use memory::log::append_exclusive::{BlockError, ExclusiveAppender};
use wire::control::CorrelationId;
use wire::counters::CounterId;
use wire::position::{Position, SessionId, StreamId, TermId};

use crate::elastic::{Room, batch_extent, message_extent, parts_extent};
use crate::error::OfferError;
use crate::handle::ChannelStatus;
use crate::pending::Pending;
use crate::publication::{PublicationSetup, common_publication_methods};
use crate::subscription::local_addresses;

/// Publishes on a stream as its only writer. Offers are faster than those of
/// [`Publication`](crate::Publication), and no other writer can advance the position.
///
/// The channel may contain a start position: `init-term-id`, `term-id` and `term-offset`. Dropping
/// the publication closes it, which ends the stream.
pub struct ExclusivePublication {
    setup: PublicationSetup,
    appender: ExclusiveAppender,
    revoke_on_close: bool,
}

impl ExclusivePublication {
    pub(crate) fn new(setup: PublicationSetup) -> Self {
        let appender = ExclusiveAppender::new((*setup.log).clone());
        Self { setup, appender, revoke_on_close: false }
    }

    /// Publishes a message. Returns the position after it.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline(always)]
    pub fn offer(&mut self, message: &[u8]) -> Result<Position, OfferError> {
        if self.setup.elastic.is_some() {
            return self.offer_elastic(message);
        }
        let appended = self.appender.append_one(self.setup.limit_if_open()?, message, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Not inlined, so that offers to other logs need not keep a reservation in their registers.
    #[inline(never)]
    fn offer_elastic(&mut self, message: &[u8]) -> Result<Position, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| message_extent(log, message.len()))?;
        let appended = self.appender.append_one(limit, message, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Publishes many short messages in less time than single offers take. Publishes them in order,
    /// and returns how many were published. For an example, and for the rules on where a batch
    /// ends, see [`Publication::offer_batch`](crate::Publication::offer_batch).
    ///
    /// # Errors
    /// No message was published: see [`OfferError`].
    ///
    /// # Panics
    /// May panic if `as_ref` returns slices of different lengths for the same message. The
    /// unfinished batch then blocks all later messages. Once this publication is closed, the driver
    /// skips the batch, and subscribers receive the later messages.
    #[inline]
    pub fn offer_batch<M: AsRef<[u8]>>(&mut self, messages: &[M]) -> Result<usize, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| batch_extent(log, 0, messages))?;
        let appended = self.appender.append_batch(limit, messages, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Like [`ExclusivePublication::offer_batch`], but puts `prefix` before each message, for
    /// example the header of a protocol.
    ///
    /// # Errors
    /// No message was published: see [`OfferError`].
    #[inline]
    pub fn offer_prefixed_batch<const N: usize, M: AsRef<[u8]>>(
        &mut self,
        prefix: &[u8; N],
        messages: &[M],
    ) -> Result<usize, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| batch_extent(log, N, messages))?;
        let appended = self.appender.append_prefixed_batch(limit, prefix, messages, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Publishes the parts as one message.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline(always)]
    pub fn offer_vectored(&mut self, parts: &[&[u8]]) -> Result<Position, OfferError> {
        self.offer_with_reserved(parts, |_, _| 0)
    }

    /// Publishes the parts as one message. `reserved` returns the reserved value for the header of
    /// each frame. Its arguments are the frame's offset in the term, and the frame's length in
    /// bytes, header included.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline(always)]
    pub fn offer_with_reserved(
        &mut self,
        parts: &[&[u8]],
        reserved: impl FnMut(i32, i32) -> i64,
    ) -> Result<Position, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| parts_extent(log, parts))?;
        let appended = self.appender.append(limit, parts, reserved);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Claims space for a message of `length` bytes, at most
    /// [`ExclusivePublication::payload_length_max`]. The caller writes the message into the claim
    /// and commits it. Dropping the claim without a commit aborts it: subscribers skip the space.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn try_claim(&mut self, length: usize) -> Result<Claim<'_>, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| message_extent(log, length))?;
        let setup = &self.setup;
        self.appender.claim(limit, length).map_err(|error| setup.offer_error(error))
    }

    /// Appends a padding frame, which subscribers skip, with `length` bytes after its header.
    /// Returns the position after the frame.
    ///
    /// # Errors
    /// See [`OfferError`].
    pub fn append_padding(&mut self, length: usize) -> Result<Position, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| message_extent(log, length))?;
        let appended = self.appender.append_padding(limit, length);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Appends complete frames unchanged, for example from a recording. Returns the position after
    /// them. The first frame must be a data frame with this publication's session id and stream id,
    /// and the current term id and offset. The block must not extend beyond the term.
    ///
    /// # Errors
    /// See [`OfferError`]; `WrongBlock` if the block breaks one of these rules.
    pub fn offer_block(&mut self, block: &[u8]) -> Result<Position, OfferError> {
        self.offer_extended_block(block, 0, |_| 0)
    }

    /// Like [`ExclusivePublication::offer_block`], but `extend` can put more frames after the block
    /// without a copy: see [`ExclusiveAppender::append_extended_block`].
    ///
    /// # Errors
    /// As for [`ExclusivePublication::offer_block`]. `extend` is not called then.
    pub fn offer_extended_block(
        &mut self,
        block: &[u8],
        space_length: usize,
        extend: impl FnOnce(&mut [u8]) -> usize,
    ) -> Result<Position, OfferError> {
        let (limit, _room) =
            self.setup.begin_offer(|_| block.len().saturating_add(space_length))?;
        let appended = self.appender.append_extended_block(limit, block, space_length, extend);
        appended.map_err(|error| match error {
            BlockError::Append(error) => self.setup.offer_error(error),
            BlockError::Length { .. } | BlockError::Elsewhere { .. } => {
                OfferError::WrongBlock { position: self.appender.position() }
            }
        })
    }

    /// The position up to which the stream has been published.
    #[must_use]
    pub fn position(&self) -> Position {
        self.appender.position()
    }

    /// The current term.
    #[must_use]
    pub fn term_id(&self) -> TermId {
        self.appender.term_id()
    }

    /// The offset of the next frame in the current term.
    #[must_use]
    pub fn term_offset(&self) -> i32 {
        self.appender.term_offset()
    }

    /// Closes the publication and revokes its stream: subscribers drop everything that they have
    /// not consumed.
    pub fn revoke(mut self) {
        self.revoke_on_close = true;
    }

    /// Makes the publication revoke its stream when it is closed or dropped.
    pub const fn revoke_on_close(&mut self) {
        self.revoke_on_close = true;
    }

    // Methods that `Publication` has too.
    common_publication_methods!();
}

/// Reserves memory for the next `length` bytes of the stream, if its log is elastic. Returns
/// false if there is none.
pub fn reserve_pages(publication: &mut ExclusivePublication, length: usize) -> bool {
    let Some(pages) = &publication.setup.elastic else { return true };
    !publication.is_closed()
        && Room::reserve(pages, &publication.setup.log, publication.position_limit(), length)
            .is_ok()
}

impl Drop for ExclusivePublication {
    fn drop(&mut self) {
        self.setup.close(self.revoke_on_close);
    }
}
