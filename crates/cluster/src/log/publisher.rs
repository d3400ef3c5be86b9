//! Appends messages of clients, and events of the core (crate `consensus`), to the log while this
//! member leads.

use client::{ExclusivePublication, OfferError};
use consensus::{LogAction, Outcome, SessionHeader};
use wire::bytes::{EncodeError, SemanticVersion};
use wire::cluster::fingerprint::FingerprintMessage;
use wire::cluster::ingress::{SESSION_HEADER_LENGTH, SessionMessageHeader, payload_length_max};
use wire::cluster::log::{
    ClusterAction, ClusterActionRequest, Log, NewLeadershipTermEvent, SessionCloseEvent,
    SessionOpenEvent, TimerEvent,
};
use wire::cluster::{CloseReason, TimeUnit};
use wire::frame::DATA_HEADER_LENGTH;
use wire::message::Message;
use wire::position::{Position, align_frame};

/// Why a message cannot be appended to the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// A field of the message is too long.
    #[error("a message for the log cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    /// The publication is closed or at its last position, or the message is too long for it.
    #[error("cannot append to the log: {0}")]
    Offer(#[from] OfferError),
}

impl AppendError {
    /// Whether the error concerns only this message, so that other messages can still be appended.
    #[must_use]
    pub(crate) const fn affects_only_this_message(&self) -> bool {
        matches!(self, Self::Encode(_) | Self::Offer(OfferError::MessageTooLong { .. }))
    }
}

/// The publication of the log while this member leads.
pub struct LogPublisher {
    publication: ExclusivePublication,
    buffer: Vec<u8>,
}

impl LogPublisher {
    /// Takes over the publication of a new leadership term.
    #[must_use]
    pub(crate) const fn new(publication: ExclusivePublication) -> Self {
        Self { publication, buffer: Vec::new() }
    }

    /// The publication itself, for its destinations, session id and term length.
    #[must_use]
    pub const fn publication(&self) -> &ExclusivePublication {
        &self.publication
    }

    /// Maximum length in bytes of a client's or service's message in the log.
    #[must_use]
    pub(crate) fn longest_message(&self) -> usize {
        payload_length_max(self.publication.term_length())
    }

    /// Appends one action of [`consensus::Consensus::drain_log`].
    ///
    /// # Errors
    /// See [`AppendError`]: after any error this member cannot continue as the leader.
    pub fn append(&mut self, action: &LogAction<'_>) -> Result<Outcome, AppendError> {
        let before = self.publication.position();
        let payload = encode(action, before, &mut self.buffer)?;
        outcome(self.publication.offer_vectored(&[&self.buffer, payload]))
    }

    /// Appends an entry of a feature. Fails like [`Self::append`].
    pub(crate) fn append_entry<'a>(
        &mut self,
        entry: &impl Message<'a>,
    ) -> Result<Outcome, AppendError> {
        self.buffer.resize(entry.encoded_length(), 0);
        entry.encode(&mut self.buffer)?;
        outcome(self.publication.offer(&self.buffer))
    }

    /// Appends a client's message with the header that the core returned for it.
    ///
    /// # Errors
    /// See [`AppendError`]: this member cannot continue as the leader, unless
    /// `AppendError::affects_only_this_message` is true.
    #[inline(always)]
    pub fn append_message(
        &mut self,
        header: SessionHeader,
        payload: &[u8],
    ) -> Result<Outcome, AppendError> {
        let header = session_header(header);
        outcome(self.publication.offer_vectored(&[&header, payload]))
    }
}

/// The outcome of an offer. A log without a connected follower counts as back pressured: it cannot
/// grow until one connects.
#[inline(always)]
fn outcome(offered: Result<Position, OfferError>) -> Result<Outcome, AppendError> {
    match offered {
        Ok(position) => Ok(Outcome::Appended(position)),
        Err(OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected) => {
            Ok(Outcome::BackPressured)
        }
        Err(error) => Err(error.into()),
    }
}

/// Encodes the header that precedes a session message in the log.
#[inline]
#[must_use]
pub(crate) fn session_header(header: SessionHeader) -> [u8; SESSION_HEADER_LENGTH] {
    let SessionHeader { leadership_term_id, session, timestamp } = header;
    let message = SessionMessageHeader {
        leadership_term_id: leadership_term_id.0,
        cluster_session_id: session.0,
        timestamp,
    };
    message.to_bytes()
}

/// Encodes an action into `buffer`, which is cleared first. Returns the payload of a service
/// message, which the caller appends after the buffer in the same message; empty for other actions.
///
/// `before` is the current position of the log. Some events contain the position at which they end:
/// it is computed from `before`. If an event does not fit into the current term buffer, this
/// position is wrong. That does no harm: the offer then fails, and the event is encoded again for
/// the next offer.
///
/// # Errors
/// A field is too long.
pub(crate) fn encode<'a>(
    action: &LogAction<'a>,
    before: Position,
    buffer: &mut Vec<u8>,
) -> Result<&'a [u8], EncodeError> {
    let mut message = match to_wire(action) {
        Entry::Event(event) => event,
        Entry::Fingerprint(message) => {
            buffer.resize(message.encoded_length(), 0);
            return message.encode(buffer).map(|_| &[][..]);
        }
    };
    let length = message.encoded_length();
    let after = position_after(before, length);
    match &mut message {
        Log::ClusterActionRequest(request) => request.log_position = after.0,
        Log::NewLeadershipTermEvent(event) => event.log_position = after.0,
        _ => {}
    }
    buffer.clear();
    buffer.resize(length, 0);
    message.encode(buffer)?;
    Ok(match *action {
        LogAction::ServiceMessage { payload, .. } => payload,
        _ => &[],
    })
}

/// Position of the log after a message of `length` bytes that fits in one frame.
fn position_after(before: Position, length: usize) -> Position {
    // `align_frame` adds up to 31 bytes, which must not overflow.
    let framed = i32::try_from(DATA_HEADER_LENGTH + length).unwrap_or(i32::MAX - 31);
    Position(before.0 + i64::from(align_frame(framed)))
}

/// An entry of the log in Aeron's schema, or in that of fingerprints.
enum Entry<'a> {
    Event(Log<'a>),
    Fingerprint(&'a FingerprintMessage),
}

/// Converts an action to its message. If the message has the field `log_position`, this function
/// sets the field to 0. The caller replaces the 0 by the position at which the message ends.
fn to_wire<'a>(action: &LogAction<'a>) -> Entry<'a> {
    Entry::Event(match *action {
        LogAction::Fingerprint(message) => return Entry::Fingerprint(message),
        LogAction::NewLeadershipTerm {
            leadership_term_id,
            timestamp,
            term_base_log_position,
            leader_member_id,
            log_session_id,
            time_unit,
            app_version,
        } => Log::NewLeadershipTermEvent(NewLeadershipTermEvent {
            leadership_term_id: leadership_term_id.0,
            log_position: 0,
            timestamp,
            term_base_log_position: term_base_log_position.0,
            leader_member_id: leader_member_id.0,
            log_session_id,
            time_unit: TimeUnit::from_code(time_unit),
            app_version: SemanticVersion(app_version),
        }),
        LogAction::SessionOpen {
            leadership_term_id,
            correlation_id,
            session,
            timestamp,
            response_stream_id,
            response_channel,
            principal,
        } => Log::SessionOpenEvent(SessionOpenEvent {
            leadership_term_id: leadership_term_id.0,
            correlation_id: correlation_id.0,
            cluster_session_id: session.0,
            timestamp,
            response_stream_id,
            response_channel: response_channel.as_bytes(),
            encoded_principal: principal,
        }),
        LogAction::SessionClose { leadership_term_id, session, timestamp, reason } => {
            Log::SessionCloseEvent(SessionCloseEvent {
                leadership_term_id: leadership_term_id.0,
                cluster_session_id: session.0,
                timestamp,
                close_reason: CloseReason::from_code(reason),
            })
        }
        LogAction::Timer { leadership_term_id, correlation_id, timestamp } => {
            Log::TimerEvent(TimerEvent {
                leadership_term_id: leadership_term_id.0,
                correlation_id: correlation_id.0,
                timestamp,
            })
        }
        LogAction::ClusterAction { leadership_term_id, timestamp, action, flags } => {
            Log::ClusterActionRequest(ClusterActionRequest {
                leadership_term_id: leadership_term_id.0,
                log_position: 0,
                timestamp,
                action: ClusterAction::from_code(action),
                flags,
            })
        }
        LogAction::ServiceMessage { leadership_term_id, session, timestamp, .. } => {
            Log::SessionMessageHeader(SessionMessageHeader {
                leadership_term_id: leadership_term_id.0,
                cluster_session_id: session.0,
                timestamp,
            })
        }
    })
}

#[cfg(test)]
mod tests {
    use consensus::{ClusterSessionId, LeadershipTermId, LogEvent, MemberId};

    use super::*;
    use crate::log::follower::decode;

    const TERM: LeadershipTermId = LeadershipTermId(3);
    const VERSION: SemanticVersion = SemanticVersion::new(0, 0, 1);

    #[test]
    fn the_first_message_of_a_term_contains_the_position_after_its_frame() {
        let action = LogAction::NewLeadershipTerm {
            leadership_term_id: TERM,
            timestamp: 9,
            term_base_log_position: Position(640),
            leader_member_id: MemberId(2),
            log_session_id: -7,
            time_unit: 2,
            app_version: VERSION.0,
        };
        let mut buffer = vec![1; 3];
        assert_eq!(encode(&action, Position(640), &mut buffer), Ok(&[][..]));
        assert_eq!(buffer.len(), 8 + 48);
        let event = LogEvent::NewLeadershipTerm {
            leadership_term_id: TERM,
            // 32 bytes of frame header and 56 of the message, rounded up to a multiple of 32.
            log_position: Position(640 + 96),
            timestamp: 9,
            term_base_log_position: Position(640),
            time_unit: Some(2),
        };
        assert_eq!(decode(&buffer, VERSION), Ok(Some(event)));
    }

    #[test]
    fn a_cluster_action_contains_the_position_after_its_frame() {
        let action = LogAction::ClusterAction {
            leadership_term_id: TERM,
            timestamp: 9,
            action: 2,
            flags: 1,
        };
        let mut buffer = Vec::new();
        encode(&action, Position(32), &mut buffer).unwrap();
        let event = LogEvent::ClusterAction {
            leadership_term_id: TERM,
            // 32 bytes of frame header and 40 of the message, rounded up to a multiple of 32.
            log_position: Position(32 + 96),
            timestamp: 9,
            action: 2,
            flags: 1,
        };
        assert_eq!(decode(&buffer, VERSION), Ok(Some(event)));
    }

    #[test]
    fn encoding_a_service_message_writes_its_header_and_returns_its_payload() {
        let (session, payload) = (ClusterSessionId(-5), &[1, 2, 3][..]);
        let action =
            LogAction::ServiceMessage { leadership_term_id: TERM, session, timestamp: 9, payload };
        let mut buffer = Vec::new();
        assert_eq!(encode(&action, Position(0), &mut buffer), Ok(payload));
        let header = SessionHeader { leadership_term_id: TERM, session, timestamp: 9 };
        assert_eq!(session_header(header)[..], buffer[..]);
    }

    #[test]
    fn an_append_waits_for_a_follower_and_fails_if_the_log_is_closed() {
        assert_eq!(outcome(Ok(Position(64))), Ok(Outcome::Appended(Position(64))));
        assert_eq!(outcome(Err(OfferError::NotConnected)), Ok(Outcome::BackPressured));
        let closed = AppendError::Offer(OfferError::Closed);
        assert_eq!(outcome(Err(OfferError::Closed)), Err(closed));
    }
}
