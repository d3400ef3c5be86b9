//! [`Publication`]: a stream on which several threads may publish.

use std::sync::Arc;

use memory::counters::CounterReader;
use memory::log::LogBuffer;
use memory::log::append::{AppendError, Claim};
use runtime::elastic::ElasticPages;
use runtime::point::{Point, should_inject};
use wire::control::CorrelationId;
use wire::counters::CounterId;
use wire::position::{Position, SessionId, StreamId};

use crate::elastic::{Room, batch_extent, message_extent, parts_extent};
use crate::error::OfferError;
use crate::handle::{ChannelStatus, Handle, Resource};
use crate::pending::Pending;
use crate::state::ClosedFlag;
use crate::subscription::local_addresses;

/// Publishes on a stream. Any number of threads may offer at the same time: give them references to
/// the publication.
///
/// Dropping the publication closes it. The stream ends when the last publication with the same log
/// is closed.
pub struct Publication {
    setup: PublicationSetup,
}

/// The fields of a `Publication` or an `ExclusivePublication` that the conductor provides.
pub(crate) struct PublicationSetup {
    pub(crate) log: Arc<LogBuffer>,
    /// The publisher limit, which the driver updates.
    pub(crate) limit: CounterReader,
    pub(crate) elastic: Option<Box<ElasticPages>>,
    pub(crate) channel: String,
    pub(crate) stream_id: StreamId,
    pub(crate) session_id: SessionId,
    pub(crate) registration_id: CorrelationId,
    pub(crate) original_registration_id: CorrelationId,
    pub(crate) channel_status_id: CounterId,
    pub(crate) closed: ClosedFlag,
    pub(crate) handle: Handle,
}

impl PublicationSetup {
    /// Returns the publisher limit, or an error if the publication is closed. Simulation tests
    /// inject other errors here.
    #[inline]
    pub(crate) fn limit_if_open(&self) -> Result<Position, OfferError> {
        if self.closed.is_set() {
            return Err(OfferError::Closed);
        }
        if should_inject(Point::OfferBackPressure) {
            return Err(OfferError::BackPressured);
        }
        if should_inject(Point::OfferAdminAction) {
            return Err(OfferError::AdminAction);
        }
        Ok(Position(self.limit.get()))
    }

    /// Like [`PublicationSetup::limit_if_open`]. In an elastic log, also reserves the pages for an
    /// append that adds at most `extent` bytes.
    #[inline(always)]
    pub(crate) fn begin_offer(
        &self,
        extent: impl FnOnce(&LogBuffer) -> usize,
    ) -> Result<(Position, Option<Room<'_>>), OfferError> {
        let limit = self.limit_if_open()?;
        let Some(pages) = &self.elastic else { return Ok((limit, None)) };
        Ok((limit, Some(Room::reserve(pages, &self.log, limit, extent(&self.log))?)))
    }

    /// Converts an error of the log into one for the caller.
    #[cold]
    pub(crate) fn offer_error(&self, error: AppendError) -> OfferError {
        match error {
            AppendError::NotConnected => OfferError::NotConnected,
            AppendError::BackPressured => OfferError::BackPressured,
            AppendError::AdminAction => OfferError::AdminAction,
            AppendError::MaxPositionExceeded => {
                let position = Position::limit(self.log.term_length());
                OfferError::MaxPositionExceeded { position }
            }
            AppendError::TooLong { length, longest } => {
                OfferError::MessageTooLong { length, max: usize::try_from(longest).unwrap_or(0) }
            }
        }
    }

    /// Closes the publication and notifies the driver, unless the publication is closed already.
    /// With `revoke`, the driver also revokes the stream.
    pub(crate) fn close(&self, revoke: bool) {
        if self.closed.set() {
            self.handle.remove(self.registration_id, Resource::Publication, revoke);
        }
    }
}

/// Methods that `Publication` and `ExclusivePublication` have in common.
macro_rules! common_publication_methods {
    () => {
        /// Whether the publication was closed or its client has ended.
        #[must_use]
        pub fn is_closed(&self) -> bool {
            self.setup.closed.is_set()
        }

        /// Whether the publication is open and has a subscriber. An offer checks this too.
        #[must_use]
        pub fn is_connected(&self) -> bool {
            !self.is_closed() && self.setup.log.is_connected()
        }

        /// How often the receiver's host has begun to refuse datagrams, because no socket is bound
        /// to the port. The receiver's process has then probably ended. Always 0 with Aeron's
        /// driver.
        #[must_use]
        pub fn refusal_count(&self) -> i32 {
            self.setup.log.refusal_count()
        }

        /// The position up to which the driver currently allows publishing; the current position if
        /// the publication is closed.
        #[must_use]
        pub fn position_limit(&self) -> Position {
            self.setup.limit_if_open().unwrap_or_else(|_| self.position())
        }

        /// Number of bytes that may be offered before back pressure, including frame headers.
        #[must_use]
        pub fn available_window(&self) -> i64 {
            (self.position_limit().0 - self.position().0).max(0)
        }

        /// Length limit in bytes for messages that are split into several frames. With short term
        /// buffers and a large MTU, a message that fits into a single frame may exceed this limit.
        #[must_use]
        pub fn message_length_max(&self) -> usize {
            usize::try_from(self.setup.log.message_length_max()).unwrap_or(0)
        }

        /// Longest claim and longest unfragmented message, in bytes.
        #[must_use]
        pub fn payload_length_max(&self) -> usize {
            usize::try_from(self.setup.log.payload_length_max()).unwrap_or(0)
        }

        /// Length of a term in bytes.
        #[must_use]
        pub fn term_length(&self) -> i32 {
            self.setup.log.term_length()
        }

        /// The first term of the stream.
        #[must_use]
        pub fn initial_term_id(&self) -> wire::position::TermId {
            self.setup.log.initial_term_id()
        }

        /// The highest possible position of the stream.
        #[must_use]
        pub fn position_max(&self) -> Position {
            Position::limit(self.term_length())
        }

        /// The channel as given in the request.
        #[must_use]
        pub fn channel(&self) -> &str {
            &self.setup.channel
        }

        /// The stream id.
        #[must_use]
        pub const fn stream_id(&self) -> StreamId {
            self.setup.stream_id
        }

        /// The session id, which distinguishes publications on the same stream.
        #[must_use]
        pub const fn session_id(&self) -> SessionId {
            self.setup.session_id
        }

        /// The id of the request that added this publication.
        #[must_use]
        pub const fn registration_id(&self) -> CorrelationId {
            self.setup.registration_id
        }

        /// The id of the request that created the log. If the log is shared, that request may have
        /// added an earlier publication.
        #[must_use]
        pub const fn original_registration_id(&self) -> CorrelationId {
            self.setup.original_registration_id
        }

        /// The status counter of the channel; [`CounterId::NONE`] for IPC.
        #[must_use]
        pub const fn channel_status_id(&self) -> CounterId {
            self.setup.channel_status_id
        }

        /// The counter that holds the publisher limit.
        #[must_use]
        pub fn position_limit_id(&self) -> CounterId {
            self.setup.limit.id()
        }

        /// Status of the channel's socket.
        #[must_use]
        pub fn channel_status(&self) -> ChannelStatus {
            self.setup.handle.channel_status(self.setup.channel_status_id)
        }

        /// The addresses of the channel's sockets, as `ip:port`; empty until the sockets are open.
        /// Allocates.
        #[must_use]
        pub fn local_addresses(&self) -> Vec<String> {
            local_addresses(&self.setup.handle, self.setup.channel_status_id)
        }

        /// Adds a destination. The publication's own channel must have `control-mode=manual`.
        /// [`Pending::registration_id`] identifies the destination.
        pub fn add_destination(&self, channel: &str) -> Pending<()> {
            self.setup.handle.add_destination(self.setup.registration_id, channel)
        }

        /// Removes a destination by its channel.
        pub fn remove_destination(&self, channel: &str) -> Pending<()> {
            self.setup.handle.remove_destination(self.setup.registration_id, channel)
        }

        /// Removes a destination by the id of the request that added it.
        pub fn remove_destination_by_id(&self, destination: CorrelationId) -> Pending<()> {
            let id = self.setup.registration_id;
            self.setup.handle.remove_destination_by_id(id, destination)
        }

        /// Closes the publication, as dropping does.
        pub fn close(self) {
            drop(self);
        }
    };
}
pub(crate) use common_publication_methods;

impl Publication {
    pub(crate) const fn new(setup: PublicationSetup) -> Self {
        Self { setup }
    }

    /// Publishes a message. Returns the position after it.
    ///
    /// Never blocks: the caller decides what to do on back pressure.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn offer(&self, message: &[u8]) -> Result<Position, OfferError> {
        if self.setup.elastic.is_some() {
            return self.offer_elastic(message);
        }
        let appended = self.setup.log.append_one(self.setup.limit_if_open()?, message, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Not inlined, so that offers to other logs need not keep a reservation in their registers.
    #[inline(never)]
    fn offer_elastic(&self, message: &[u8]) -> Result<Position, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| message_extent(log, message.len()))?;
        let appended = self.setup.log.append_one(limit, message, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Publishes many short messages in less time than single offers take. Publishes them in order,
    /// and returns how many were published: at least one, unless `messages` is empty. The caller
    /// must offer the rest again.
    ///
    /// ```
    /// use coracle_client::{OfferError, Publication};
    ///
    /// fn publish_all(publication: &Publication, messages: &[Vec<u8>]) -> Result<(), OfferError> {
    ///     let mut rest = messages;
    ///     while !rest.is_empty() {
    ///         match publication.offer_batch(rest) {
    ///             Ok(count) => rest = &rest[count..],
    ///             Err(OfferError::AdminAction) => {}
    ///             Err(OfferError::BackPressured) => std::thread::yield_now(),
    ///             Err(error) => return Err(error),
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// Subscribers receive the messages one by one, as usual, but none before all are written. A
    /// batch ends at the publisher limit or at the end of a term, and its frames have at most
    /// [`Publication::message_length_max`] bytes in total. A message longer than
    /// [`Publication::payload_length_max`] is published alone.
    ///
    /// # Errors
    /// No message was published: see [`OfferError`].
    ///
    /// # Panics
    /// May panic if `as_ref` returns slices of different lengths for the same message.
    #[inline]
    pub fn offer_batch<M: AsRef<[u8]>>(&self, messages: &[M]) -> Result<usize, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| batch_extent(log, 0, messages))?;
        let appended = self.setup.log.append_batch(limit, messages, |_, _| 0);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Publishes the parts as one message.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline(always)]
    pub fn offer_vectored(&self, parts: &[&[u8]]) -> Result<Position, OfferError> {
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
        &self,
        parts: &[&[u8]],
        reserved: impl FnMut(i32, i32) -> i64,
    ) -> Result<Position, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| parts_extent(log, parts))?;
        let appended = self.setup.log.append(limit, parts, reserved);
        appended.map_err(|error| self.setup.offer_error(error))
    }

    /// Claims space for a message of `length` bytes, at most [`Publication::payload_length_max`].
    /// The caller writes the message into the claim and commits it. Until then, subscribers cannot
    /// read past the claim. Dropping the claim without a commit aborts it: subscribers skip the
    /// space.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn try_claim(&self, length: usize) -> Result<Claim<'_>, OfferError> {
        let (limit, _room) = self.setup.begin_offer(|log| message_extent(log, length))?;
        let claim = self.setup.log.claim(limit, length);
        claim.map_err(|error| self.setup.offer_error(error))
    }

    /// The position up to which the stream has been published, by all publications that share the
    /// log.
    #[must_use]
    pub fn position(&self) -> Position {
        self.setup.log.producer_position()
    }

    common_publication_methods!();
}

impl Drop for Publication {
    fn drop(&mut self) {
        self.setup.close(false);
    }
}
