//! [`Image`]: the stream of one publisher, as received by a subscription.

use std::sync::Arc;

use memory::counters::{Counter, CounterReader};
use memory::log::LogBuffer;
use memory::log::elastic::Sleep;
use memory::log::read::{Progress, ReadAction};
use runtime::identity::Identity;
use runtime::point::{Point, should_inject};
use wire::control::CorrelationId;
use wire::counters::CounterId;
use wire::frame::DataHeader;
use wire::log::{LogDescription, LogKind};
use wire::position::{Position, SessionId, StreamId, TermId};

use crate::fragment::{Action, Fragment, Header};
use crate::handle::Handle;
use crate::pending::Pending;
use crate::state::ClosedFlag;
use crate::untethered::{self, CopyResult};

/// Longest block in bytes when a simulation test injects the fault [`Point::BlockShort`]: see
/// [`should_inject`].
const SHORT_BLOCK_LENGTH: usize = 2_048;

/// The stream of one publisher. An image belongs to a [`Subscription`](crate::Subscription), unless
/// [`take_image`](crate::Subscription::take_image) has removed the image from there.
///
/// If a handler panics, the next poll delivers the same fragment again, and may also repeat earlier
/// fragments of the failed poll.
pub struct Image {
    setup: ImageSetup,
    position: Position,
    join_position: Position,
    /// Copy of the current fragment: see [`ReadMode`].
    copy: Vec<u8>,
    is_overtaken: bool,
    outlasts_revocation: bool,
}

/// The fields of an image that the conductor provides.
pub(crate) struct ImageSetup {
    pub(crate) log: Arc<LogBuffer>,
    /// The counter from which the driver reads how far the subscription has consumed the stream.
    pub(crate) position: Counter,
    pub(crate) correlation_id: CorrelationId,
    pub(crate) subscription: CorrelationId,
    pub(crate) session_id: SessionId,
    pub(crate) stream_id: StreamId,
    pub(crate) source_identity: String,
    pub(crate) sender: Option<Identity>,
    pub(crate) read_mode: ReadMode,
    pub(crate) closed: ClosedFlag,
    pub(crate) handle: Handle,
}

/// How polls read the log. That depends on whether the subscription is tethered: the publisher
/// waits for a tethered subscription, and may overwrite data that an untethered one is reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// The subscription is tethered: fragments and blocks are read in place, without a copy.
    InPlace,
    /// The subscription is untethered: each fragment is copied, and block polls return nothing.
    Copied,
    /// The subscription is probably untethered, but its channel does not say so: see
    /// [`ReadMode::choose`]. Fragments are copied. Blocks are still read in place, because an
    /// archive needs block polls to record the stream.
    CopiedExceptBlocks,
}

impl ReadMode {
    /// Decides by the `tether` parameter of the subscription's channel.
    ///
    /// Without that parameter, the driver's configuration applies, which the client cannot read.
    /// The client then decides by the log:
    ///
    /// - The log of a network image has a flag `tether`. Coracle's driver sets the flag to the
    ///   configured value. Aeron's drivers set it to the value of the endpoint's first
    ///   subscription, and this subscription may have another value.
    /// - In the log of a local publication, no driver sets `tether`, so the client cannot use that
    ///   flag. Instead, Coracle's driver sets the log's flag `rejoin` if subscriptions are
    ///   untethered by default. Aeron's drivers never set `rejoin` in such a log. Without `rejoin`,
    ///   the client assumes Aeron's default, which is tethered.
    ///
    /// So an untethered subscription should always have `tether=false` in its channel.
    pub(crate) fn choose(tether: Option<bool>, log: &LogDescription) -> Self {
        match tether {
            Some(true) => Self::InPlace,
            Some(false) => Self::Copied,
            None => {
                let is_untethered = if log.kind == LogKind::IMAGE {
                    !log.switches.tether
                } else {
                    log.switches.rejoin
                };
                if is_untethered { Self::CopiedExceptBlocks } else { Self::InPlace }
            }
        }
    }
}

/// A block of complete frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block<'a> {
    /// Either data frames with their headers, or a single padding frame.
    pub bytes: &'a [u8],
    /// Position of the first frame.
    pub position: Position,
    /// Session id of the publication.
    pub session_id: SessionId,
    /// The term that contains the frames.
    pub term_id: TermId,
}

impl Image {
    pub(crate) fn new(setup: ImageSetup) -> Self {
        // `max`: a corrupt counter must not lead to a negative offset in the log.
        let position = Position(setup.position.get().max(0));
        let (copy, is_overtaken, outlasts_revocation) = (Vec::new(), false, false);
        Self { setup, position, join_position: position, copy, is_overtaken, outlasts_revocation }
    }

    /// The counter that changes when data arrives for a sleeping image. Only elastic images from
    /// the network have one: the bell of a local publication wakes the driver's sender.
    pub(crate) fn bell(&self) -> Option<CounterReader> {
        let elastic = self.setup.log.elastic().filter(|_| self.may_sleep())?;
        self.setup.handle.shared().cnc.counter_reader(elastic.bell())
    }

    /// Asks the driver to ring the [bell](Image::bell) for the next data. `None` if the image has
    /// to be polled further.
    pub(crate) fn fall_asleep(&self) -> Option<Sleep> {
        let elastic = self.setup.log.elastic().filter(|_| self.may_sleep())?;
        elastic.fall_asleep().filter(|_| !self.setup.log.watch(self.position).has_frame())
    }

    fn may_sleep(&self) -> bool {
        let is_tethered = self.setup.read_mode == ReadMode::InPlace;
        is_tethered && self.setup.log.description().kind == LogKind::IMAGE
    }

    /// Passes at most `limit` fragments to the handler. Returns how many. A poll may end at the end
    /// of a term, even if more fragments are available.
    ///
    /// The image's position moves past a fragment only after the handler has returned.
    #[inline]
    pub fn poll(&mut self, limit: usize, on_fragment: impl FnMut(Fragment<'_>)) -> usize {
        self.bounded_poll(Position(i64::MAX), limit, on_fragment)
    }

    /// Like [`Image::poll`], but only for fragments that begin before `bound`.
    #[inline]
    pub fn bounded_poll(
        &mut self,
        bound: Position,
        limit: usize,
        mut on_fragment: impl FnMut(Fragment<'_>),
    ) -> usize {
        // `should_inject` is true only while a simulation test injects this fault.
        if self.is_closed() || should_inject(Point::PollNothing) {
            return 0;
        }
        let limit = if should_inject(Point::PollOne) { limit.min(1) } else { limit };
        if self.setup.read_mode != ReadMode::InPlace {
            return self.copied_poll(bound, limit, |fragment| {
                on_fragment(fragment);
                Action::Continue
            });
        }
        let progress =
            self.setup.log.read(self.position, bound, limit, |header, payload, position| {
                on_fragment(fragment(header, payload, position));
            });
        self.advance(progress)
    }

    /// Passes at most `limit` fragments to the handler, which returns how to continue; see
    /// [`Action`].
    #[inline]
    pub fn controlled_poll(
        &mut self,
        limit: usize,
        on_fragment: impl FnMut(Fragment<'_>) -> Action,
    ) -> usize {
        self.bounded_controlled_poll(Position(i64::MAX), limit, on_fragment)
    }

    /// Like [`Image::controlled_poll`], but only for fragments that begin before `bound`.
    #[inline]
    pub fn bounded_controlled_poll(
        &mut self,
        bound: Position,
        limit: usize,
        mut on_fragment: impl FnMut(Fragment<'_>) -> Action,
    ) -> usize {
        let may_read = match self.is_closed() {
            true => self.outlasts_revocation && self.is_revoked() && !self.is_overtaken,
            false => !should_inject(Point::PollNothing),
        };
        if !may_read {
            return 0;
        }
        let limit = if should_inject(Point::PollOne) { limit.min(1) } else { limit };
        if self.setup.read_mode != ReadMode::InPlace {
            return self.copied_poll(bound, limit, on_fragment);
        }
        let ImageSetup { log, position: counter, closed, .. } = &mut self.setup;
        let progress = log.read_controlled(
            self.position,
            bound,
            limit,
            |header, payload, position| match on_fragment(fragment(header, payload, position)) {
                Action::Continue => ReadAction::Continue,
                Action::Commit => ReadAction::Commit,
                Action::Break => ReadAction::Break,
                Action::Abort => ReadAction::Abort,
            },
            // Called after each fragment for which the handler returned `Commit`.
            |position| {
                if !closed.is_set() {
                    counter.set_release(position.0);
                }
            },
        );
        self.advance(progress)
    }

    /// Passes the available complete frames to the handler in one block of at most `length_max`
    /// bytes. Returns the length of the block. A padding frame is always a separate block, which
    /// may be longer than `length_max`.
    ///
    /// Returns 0 if the channel has `tether=false`, because the publisher could overwrite the block
    /// while the handler reads it.
    pub fn block_poll(&mut self, length_max: usize, on_block: impl FnOnce(Block<'_>)) -> usize {
        let Ok(length) = try_block_poll::<std::convert::Infallible>(self, length_max, |block| {
            on_block(block);
            Ok(())
        });
        length
    }

    /// Like a controlled poll, but passes copies of the fragments to the handler: see [`ReadMode`].
    /// Closes the image if the publisher has overwritten unread data.
    #[cold]
    #[inline(never)]
    fn copied_poll(
        &mut self,
        bound: Position,
        limit: usize,
        mut on_fragment: impl FnMut(Fragment<'_>) -> Action,
    ) -> usize {
        let mut count = 0;
        while count < limit && self.position < bound {
            let (header, length, after) =
                match untethered::copy_frame(&self.setup.log, self.position, &mut self.copy) {
                    CopyResult::Nothing => break,
                    CopyResult::Padding { after } => {
                        self.store(after);
                        continue;
                    }
                    CopyResult::Overtaken => {
                        self.is_overtaken = true;
                        self.setup.closed.set();
                        break;
                    }
                    CopyResult::Frame { header, length, after } => (header, length, after),
                };
            let action = on_fragment(fragment(&header, &self.copy[..length], after));
            if action == Action::Abort {
                break;
            }
            self.store(after);
            count += 1;
            if action == Action::Break {
                break;
            }
        }
        count
    }

    #[inline]
    fn advance(&mut self, progress: Progress) -> usize {
        if progress.position > self.position {
            self.store(progress.position);
        }
        progress.fragments
    }

    /// Advances the position. Does not write the position counter of a closed image, because the
    /// driver may have reused the counter.
    #[inline]
    fn store(&mut self, position: Position) {
        self.position = position;
        if !self.setup.closed.is_set() {
            self.setup.position.set_release(position.0);
        }
    }

    /// The position up to which the image has been consumed.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// The position at which the subscription joined the stream.
    #[must_use]
    pub const fn join_position(&self) -> Position {
        self.join_position
    }

    /// Whether the image is closed, so that polls return nothing.
    #[inline]
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.setup.closed.is_set()
    }

    /// Whether the stream has ended, and the subscription has consumed all of it.
    #[must_use]
    pub fn is_end_of_stream(&self) -> bool {
        self.position >= self.end_of_stream_position()
    }

    /// The position at which the stream ends; `i64::MAX` until that is known.
    #[must_use]
    pub fn end_of_stream_position(&self) -> Position {
        self.setup.log.end_of_stream_position()
    }

    /// Whether the publisher revoked the stream.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.setup.log.is_revoked()
    }

    /// Whether the image closed because the publisher overwrote data that was not read yet. This
    /// happens only to untethered subscriptions.
    #[must_use]
    pub const fn is_overtaken(&self) -> bool {
        self.is_overtaken
    }

    /// Number of the subscription's sockets on which the stream currently arrives; 0 for IPC and
    /// spies.
    #[must_use]
    pub fn active_transport_count(&self) -> i32 {
        self.setup.log.active_transport_count()
    }

    /// Session id of the publication.
    #[must_use]
    pub const fn session_id(&self) -> SessionId {
        self.setup.session_id
    }

    /// Stream id of the publication.
    #[must_use]
    pub const fn stream_id(&self) -> StreamId {
        self.setup.stream_id
    }

    /// The id of this image. A subscription that rejoins a stream may get the same id again.
    #[must_use]
    pub const fn correlation_id(&self) -> CorrelationId {
        self.setup.correlation_id
    }

    /// The registration id of the subscription that received the image.
    #[must_use]
    pub const fn subscription_registration_id(&self) -> CorrelationId {
        self.setup.subscription
    }

    /// Address of the publisher as `ip:port`, or `aeron:ipc`.
    #[must_use]
    pub fn source_identity(&self) -> &str {
        &self.setup.source_identity
    }

    /// The key of the publisher's driver; `None` unless the stream is encrypted with keys.
    #[must_use]
    pub const fn sender(&self) -> Option<&Identity> {
        self.setup.sender.as_ref()
    }

    /// The counter that holds the position of this image.
    #[must_use]
    pub fn subscriber_position_id(&self) -> CounterId {
        self.setup.position.id()
    }

    /// Length of a term in bytes.
    #[must_use]
    pub fn term_length(&self) -> i32 {
        self.setup.log.term_length()
    }

    /// The first term of the stream.
    #[must_use]
    pub fn initial_term_id(&self) -> TermId {
        self.setup.log.initial_term_id()
    }

    /// Longest datagram of the stream, in bytes.
    #[must_use]
    pub fn mtu_length(&self) -> i32 {
        self.setup.log.description().mtu_length
    }

    /// Rejects the image at its current position: see [`Handle::reject_image`].
    pub fn reject(&self, reason: &str) -> Pending<()> {
        self.setup.handle.reject_image(self.setup.correlation_id, self.position, reason)
    }
}

/// Lets controlled polls read what has arrived of a revoked stream, also once the image is
/// closed. That data stays intact: nobody appends to such a log, so no driver cleans it.
pub const fn outlast_revocation(image: &mut Image) {
    image.outlasts_revocation = true;
}

/// Like [`Image::block_poll`], but the position stays before a block whose handler fails.
pub fn try_block_poll<E>(
    image: &mut Image,
    length_max: usize,
    on_block: impl FnOnce(Block<'_>) -> Result<(), E>,
) -> Result<usize, E> {
    if image.is_closed() || image.setup.read_mode == ReadMode::Copied {
        return Ok(0);
    }
    let length_max = if should_inject(Point::BlockShort) {
        length_max.min(SHORT_BLOCK_LENGTH)
    } else {
        length_max
    };
    let ImageSetup { log, session_id, .. } = &image.setup;
    let (position, session_id) = (image.position, *session_id);
    let term_id = log.term_id_at(position);
    let mut result = Ok(());
    let length = log.read_block(position, length_max, |bytes| {
        result = on_block(Block { bytes, position, session_id, term_id });
    });
    result?;
    // The conversion cannot fail, because a block is not longer than a term. The length is
    // passed in the field `fragments`, because `advance` returns that field.
    let after = position.0 + i64::try_from(length).unwrap_or(0);
    Ok(image.advance(Progress { position: Position(after), fragments: length }))
}

#[inline]
fn fragment<'a>(header: &DataHeader, payload: &'a [u8], position: Position) -> Fragment<'a> {
    Fragment {
        payload,
        header: Header {
            position,
            flags: header.flags,
            frame_length: header.frame_length,
            term_offset: header.term_offset,
            term_id: header.term_id,
            session_id: header.session_id,
            stream_id: header.stream_id,
            reserved_value: header.reserved_value,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_tether_parameter_the_flags_of_the_log_select_the_read_mode() {
        let mut log = LogDescription { kind: LogKind::IMAGE, ..LogDescription::default() };
        assert_eq!(ReadMode::choose(None, &log), ReadMode::CopiedExceptBlocks);
        assert_eq!(ReadMode::choose(Some(true), &log), ReadMode::InPlace);
        assert_eq!(ReadMode::choose(Some(false), &log), ReadMode::Copied);
        log.switches.tether = true;
        assert_eq!(ReadMode::choose(None, &log), ReadMode::InPlace);
        let mut publication =
            LogDescription { kind: LogKind::EXCLUSIVE_PUBLICATION, ..LogDescription::default() };
        assert_eq!(ReadMode::choose(None, &publication), ReadMode::InPlace);
        publication.switches.rejoin = true;
        assert_eq!(ReadMode::choose(None, &publication), ReadMode::CopiedExceptBlocks);
        assert_eq!(ReadMode::choose(Some(true), &publication), ReadMode::InPlace);
    }
}
