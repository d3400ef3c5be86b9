//! How a service talks to clients that send plain messages (docs/services/plain-messages.md).

use super::Service;
use crate::codec::Refusal;
use crate::context::Context;
use crate::context::connection::ConnectionId;

/// The service's own encoding, such as SBE: for plain messages, and for the clients that ask for
/// it. It is part of the rules.
///
/// Each method that encodes appends to `target`. If it appends nothing, nothing is sent.
pub trait PlainCodec: Service {
    /// With `None`, the message is refused as [invalid](Refusal::Invalid).
    fn decode_command(message: &[u8]) -> Option<Self::Command>;

    /// `message` is that of the command, which may have an id that the client expects back.
    fn encode_answer(answer: &Self::Answer, message: &[u8], target: &mut Vec<u8>);

    /// `message` may be any bytes. It is empty if an operator has skipped it.
    fn encode_refusal(refusal: Refusal, message: &[u8], target: &mut Vec<u8>);
}

/// A service that sends events to sessions of plain messages: see [`Context::send`].
pub trait PlainEvents {
    /// What it sends.
    type PlainEvent;

    /// Appends the event to `target`.
    fn encode_event(event: &Self::PlainEvent, target: &mut Vec<u8>);
}

/// See [`Service::PLAIN_MESSAGES`].
pub struct PlainMessages<S: Service> {
    pub(super) decode_command: fn(&[u8]) -> Option<S::Command>,
    pub(super) encode_answer: fn(&S::Answer, &[u8], &mut Vec<u8>),
    pub(super) encode_refusal: fn(Refusal, &[u8], &mut Vec<u8>),
}

impl<S: PlainCodec> PlainMessages<S> {
    /// Uses the service's [`PlainCodec`].
    #[must_use]
    #[expect(clippy::new_without_default, reason = "only a constant has this type")]
    pub const fn new() -> Self {
        Self {
            decode_command: S::decode_command,
            encode_answer: S::encode_answer,
            encode_refusal: S::encode_refusal,
        }
    }
}

impl<S: PlainEvents> Context<'_, S> {
    /// Sends an event to a connection of plain messages once this handler has taken effect, and
    /// before its answer. The event is not kept, so a change of the leader may lose it. Other
    /// connections get nothing: they follow what the service [emits](Context::emit).
    pub fn send(&mut self, connection: ConnectionId, event: &S::PlainEvent) {
        if let Some(session) = connection.plain_session() {
            let sent = &mut self.scope.effects.sent;
            let start = sent.bytes.len();
            S::encode_event(event, &mut sent.bytes);
            sent.messages.push((session, start..sent.bytes.len()));
        }
    }
}
