//! Reads the log from a replay, a catch-up or the live stream, up to the limit that the core (crate
//! `consensus`) sets.

mod run;

use client::{Action, Fragment, Image, ImageAssembler};
use consensus::{ClusterSessionId, Consensus, CorrelationId, Input, LeadershipTermId, LogEvent};
use runtime::Now;
use wire::bytes::{DecodeError, SemanticVersion};
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::log::Log;
use wire::cluster::member_list::MemberListEntry;
use wire::message::Message as _;
use wire::position::Position;

use run::MessageRun;

/// Flag in the last frame of a message.
const END_FLAG: u8 = 0x40;

/// Why the log cannot be read any further. The member must stop, because it cannot skip a message
/// that the other members apply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A message that cannot be decoded.
    #[error("cannot decode the log message that ends at {}: {cause}", position.0)]
    Undecodable {
        /// Position after the message.
        position: Position,
        /// The decoder's error.
        cause: DecodeError,
    },
    /// A response channel that is not valid UTF-8.
    #[error("a response channel in the log is not valid UTF-8")]
    Channel,
    /// The leader of a term runs an incompatible version of the application.
    #[error(
        "the log has application version {theirs}, this member {ours}: the major versions must be \
         equal"
    )]
    AppVersion {
        /// Version of the leader.
        theirs: SemanticVersion,
        /// Version configured here.
        ours: SemanticVersion,
    },
}

/// Consumes the events of the log. Implemented for the core (crate `consensus`) by [`TimedCore`],
/// and by tests.
pub(crate) trait LogConsumer {
    /// How far the log may be read now. An event can lower the limit.
    fn limit(&self) -> Position;
    /// How far the log was read.
    fn position(&self) -> Position;
    /// Handles an event of the log ([`Input::Log`]), or only a new position ([`Input::Consumed`]).
    /// The second case occurs if the log was read up to a point at which no event ends. If one
    /// client has several consecutive messages in the log, [`LogFollower`] may skip all but the
    /// last one.
    fn take(&mut self, input: Input<'_>);
    /// Handles the end of a message whose beginning was not read. The message ends at `position`.
    /// This happens if this member appended the message as the leader, and lost its leadership when
    /// only a part of the message was committed. A leader does not read what it appends, so the
    /// member starts to read at the end of the committed part.
    fn take_rest(&mut self, position: Position) {
        self.take(Input::Consumed(position));
    }
}

/// The core together with the time of this pass, which the core needs with each event.
pub(crate) struct TimedCore<'a> {
    /// The core.
    pub core: &'a mut Consensus,
    /// Time of this pass.
    pub now: Now,
}

impl LogConsumer for TimedCore<'_> {
    fn limit(&self) -> Position {
        self.core.status().log_limit()
    }

    fn position(&self) -> Position {
        self.core.status().log_position
    }

    fn take(&mut self, input: Input<'_>) {
        self.core.handle(self.now, input);
    }

    fn take_rest(&mut self, position: Position) {
        self.core.handle(self.now, Input::RestOfMessage(position));
    }
}

/// Reads the log, image by image.
///
/// A message may begin in one image and end in the next. For example, this member may have recorded
/// only a part of the message when the leader stops. Then the replay of the recording ends within
/// the message, and the log of the next leader has the rest.
///
/// The position of the core advances with each fragment, not only at the end of a message.
/// Otherwise a long message would stall the log. If a message is longer than the receiver window,
/// the rest of it arrives only after all readers of the image have advanced within the message.
/// Services are such readers, and read no further than the core.
pub struct LogFollower {
    app_version: SemanticVersion,
    assembler: ImageAssembler,
    /// The image that was read last, and the position up to which it was read.
    last_read: Option<(client::CorrelationId, Position)>,
    /// The last entry with a list of members, until it is taken.
    pub(crate) member_list: Option<Vec<u8>>,
}

impl LogFollower {
    /// Creates a reader. `app_version` is the configured version of the application: a log of
    /// another major version is refused.
    #[must_use]
    pub(crate) const fn new(app_version: SemanticVersion) -> Self {
        Self { app_version, assembler: ImageAssembler::new(), last_read: None, member_list: None }
    }

    /// Reads at most `fragment_limit` fragments, up to the consumer's limit. Returns their number.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub(crate) fn poll(
        &mut self,
        image: &mut Image,
        fragment_limit: usize,
        consumer: &mut impl LogConsumer,
    ) -> Result<usize, ReadError> {
        self.on_image(image.correlation_id(), image.position());
        let mut result = Ok(());
        let limit = consumer.limit();
        let mut run = MessageRun::default();
        let count = image.bounded_controlled_poll(limit, fragment_limit, |fragment| {
            if run.extend(&fragment) || run.restart(&fragment, consumer) {
                return Action::Continue;
            }
            let read = self.on_fragment(fragment, consumer);
            read.unwrap_or_else(|error| {
                result = Err(error);
                Action::Abort
            })
        });
        run.end(consumer);
        self.last_read = Some((image.correlation_id(), image.position()));
        on_consumed(image.position(), consumer);
        result.map(|()| count)
    }

    /// Called before `image` is read from `position` on. Keeps an incomplete message if the same
    /// image was read last, or if the previous image was read exactly up to `position`. Otherwise
    /// discards the incomplete message.
    fn on_image(&mut self, image: client::CorrelationId, position: Position) {
        if let Some((last, end)) = self.last_read
            && last != image
            && end != position
        {
            self.assembler.reset();
        }
    }

    /// Handles one fragment. If the fragment ends beyond the limit, a later poll handles it. This
    /// happens if an earlier event of the current poll has lowered the limit.
    #[inline(never)]
    fn on_fragment(
        &mut self,
        fragment: Fragment<'_>,
        consumer: &mut impl LogConsumer,
    ) -> Result<Action, ReadError> {
        let end = fragment.position();
        if end > consumer.limit() {
            return Ok(Action::Abort);
        }
        let is_last = fragment.header().flags & END_FLAG != 0;
        let (mut result, mut is_whole) = (Ok(()), false);
        let app_version = self.app_version;
        let action = self.assembler.on_fragment_controlled(fragment, |message| {
            is_whole = true;
            let position = message.position();
            match decode(message.payload(), app_version) {
                Ok(Some(event)) => consumer.take(Input::Log { position, event }),
                Ok(None) => {
                    if MemberListEntry::decode(message.payload()).is_ok() {
                        self.member_list = Some(message.payload().to_vec());
                    }
                    consumer.take(Input::Consumed(position));
                }
                Err(error) => {
                    result = Err(error.with_position(position));
                    return Action::Abort;
                }
            }
            Action::Continue
        });
        // The assembler drops the end of a message whose beginning it has not received.
        if is_last && !is_whole {
            consumer.take_rest(end);
        }
        result.map(|()| action)
    }
}

/// Reports that the log was read up to `position`, unless the consumer knows that already. This is
/// needed if a poll ends within a message or after padding, because no event ends there.
fn on_consumed(position: Position, consumer: &mut impl LogConsumer) {
    if position > consumer.position() && position <= consumer.limit() {
        consumer.take(Input::Consumed(position));
    }
}

impl ReadError {
    fn with_position(self, position: Position) -> Self {
        match self {
            Self::Undecodable { cause, .. } => Self::Undecodable { position, cause },
            other => other,
        }
    }
}

/// Decodes a message of the log; `None` if the core needs no message of this type. `ours` is the
/// configured version of the application.
///
/// # Errors
/// See [`ReadError`]. The position in [`ReadError::Undecodable`] is 0: the caller has to set it.
#[inline]
pub(crate) fn decode(
    message: &[u8],
    ours: SemanticVersion,
) -> Result<Option<LogEvent<'_>>, ReadError> {
    match SessionMessageHeader::split(message) {
        Some((header, _)) => Ok(Some(session_message(header))),
        None => decode_other(message, ours),
    }
}

const fn session_message<'a>(header: SessionMessageHeader) -> LogEvent<'a> {
    LogEvent::SessionMessage {
        leadership_term_id: LeadershipTermId(header.leadership_term_id),
        session: ClusterSessionId(header.cluster_session_id),
        timestamp: header.timestamp,
    }
}

fn decode_other(message: &[u8], ours: SemanticVersion) -> Result<Option<LogEvent<'_>>, ReadError> {
    let undecodable = |cause| ReadError::Undecodable { position: Position(0), cause };
    let Some(message) = Log::decode(message).map_err(undecodable)? else { return Ok(None) };
    Ok(Some(match message {
        Log::SessionMessageHeader(m) => session_message(m),
        Log::TimerEvent(m) => LogEvent::Timer {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            correlation_id: CorrelationId(m.correlation_id),
            timestamp: m.timestamp,
        },
        Log::SessionOpenEvent(m) => LogEvent::SessionOpen {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            correlation_id: CorrelationId(m.correlation_id),
            session: ClusterSessionId(m.cluster_session_id),
            timestamp: m.timestamp,
            response_stream_id: m.response_stream_id,
            response_channel: std::str::from_utf8(m.response_channel)
                .map_err(|_| ReadError::Channel)?,
            principal: m.encoded_principal,
        },
        Log::SessionCloseEvent(m) => LogEvent::SessionClose {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            session: ClusterSessionId(m.cluster_session_id),
            timestamp: m.timestamp,
            reason: m.close_reason.code(),
        },
        Log::ClusterActionRequest(m) => LogEvent::ClusterAction {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            log_position: Position(m.log_position),
            timestamp: m.timestamp,
            action: m.action.code(),
            flags: m.flags,
        },
        Log::NewLeadershipTermEvent(m) => {
            if !is_compatible(m.app_version, ours) {
                return Err(ReadError::AppVersion { theirs: m.app_version, ours });
            }
            // The null value of SBE, `i32::MIN`, means that the message has no time unit.
            let time_unit = m.time_unit.code();
            LogEvent::NewLeadershipTerm {
                leadership_term_id: LeadershipTermId(m.leadership_term_id),
                log_position: Position(m.log_position),
                timestamp: m.timestamp,
                term_base_log_position: Position(m.term_base_log_position),
                time_unit: (time_unit != i32::MIN).then_some(time_unit),
            }
        }
        Log::MembershipChangeEvent(_) => return Ok(None),
    }))
}

/// Whether two versions of the application may run one log: their major versions must be equal. A
/// missing version counts as 0.
#[must_use]
pub(crate) const fn is_compatible(theirs: SemanticVersion, ours: SemanticVersion) -> bool {
    theirs.major() == ours.major()
}

#[cfg(test)]
mod tests;
