//! [`Inbox`]: stores what has arrived until the caller of `receive` takes it.

use std::collections::VecDeque;

use super::calls::Payload;

/// Approximate limit for the bytes of answers in the inbox. The same limit applies separately to
/// all other messages.
const LENGTH_MAX: usize = 16 << 20;

/// What [`ClusterConnection::receive`](super::ClusterConnection::receive) returns. `P` is the type
/// of its bytes, which [`receive_with`](super::ClusterConnection::receive_with) only lends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)] // The comment of each variant explains its fields.
pub enum Received<P = Vec<u8>> {
    /// The answer to the message for which `send` returned `number`. It is returned once.
    Answer { number: u64, payload: P },
    /// Any other message of the service. `timestamp` is the cluster's time when the service sent
    /// it, by default in milliseconds since 1970.
    Message { timestamp: i64, payload: P },
    /// The next report: a numbered message that the service's `Outbox` keeps until the connection's
    /// [recipient](super::ConnectOptions::recipient) acknowledges it. By default the next `receive`
    /// or `close` of the same thread or task does. The connection never drops a report.
    Report { number: u64, payload: P },
    /// The service has discarded the next `count` reports, which end with the number `last`.
    ReportsLost { count: u64, last: u64 },
    /// An election has taken place. Messages without a number may have been lost, both to and from
    /// the service. Reports, numbered messages and their answers are not lost.
    NewLeader { leader_member_id: i32 },
    /// The session was lost, and the connection has opened a new one with the id `session_id`.
    /// Messages may have been lost, as with `NewLeader`. If the service keeps state for each
    /// session, such as the topics that the client wants, the caller has to repeat the requests
    /// that created this state.
    NewSession { session_id: i64 },
    /// The message with this number gets no answer, because the service has forgotten the client.
    /// It may or may not have been executed.
    Unanswered { number: u64 },
    /// The message with this number was executed, but its answer has `length` bytes, and at most
    /// `max` can be sent.
    AnswerTooLong { number: u64, length: usize, max: usize },
    /// At this point in the sequence, `count` messages and events were dropped, because 16 MiB of
    /// earlier ones were still waiting for `receive`. Answers are never dropped.
    Dropped { count: u64 },
}

impl<P> Received<P> {
    #[inline]
    pub(crate) fn map<'a, Q>(&'a mut self, convert: impl FnOnce(&'a mut P) -> Q) -> Received<Q> {
        match *self {
            Self::Answer { number, ref mut payload } => {
                Received::Answer { number, payload: convert(payload) }
            }
            Self::Message { timestamp, ref mut payload } => {
                Received::Message { timestamp, payload: convert(payload) }
            }
            Self::Report { number, ref mut payload } => {
                Received::Report { number, payload: convert(payload) }
            }
            Self::ReportsLost { count, last } => Received::ReportsLost { count, last },
            Self::NewLeader { leader_member_id } => Received::NewLeader { leader_member_id },
            Self::NewSession { session_id } => Received::NewSession { session_id },
            Self::Unanswered { number } => Received::Unanswered { number },
            Self::AnswerTooLong { number, length, max } => {
                Received::AnswerTooLong { number, length, max }
            }
            Self::Dropped { count } => Received::Dropped { count },
        }
    }
}

impl Received<Payload> {
    const fn is_result_of_send(&self) -> bool {
        matches!(self, Self::Answer { .. } | Self::Unanswered { .. } | Self::AnswerTooLong { .. })
    }

    /// Results of `send` and reports are never dropped. Reports cannot fill the memory, because the
    /// service sends only a limited number of unacknowledged ones.
    const fn may_be_dropped(&self) -> bool {
        !self.is_result_of_send() && !matches!(self, Self::Report { .. } | Self::ReportsLost { .. })
    }

    /// The memory that this takes in the inbox, in bytes.
    fn stored_length(&self) -> usize {
        match self {
            Self::Answer { payload, .. }
            | Self::Message { payload, .. }
            | Self::Report { payload, .. } => {
                size_of::<Self>() + if payload.spilled() { payload.len() } else { 0 }
            }
            _ => size_of::<Self>(),
        }
    }
}

/// The connection never stops reading, because answers to requests arrive on the same stream as
/// everything else. So the inbox limits itself: it drops messages, and makes `send` wait.
#[derive(Default)]
pub(crate) struct Inbox {
    queue: VecDeque<Received<Payload>>,
    answer_bytes: usize,
    other_bytes: usize,
}

impl Inbox {
    pub(crate) fn push(&mut self, mut received: Received<Payload>) {
        if received.may_be_dropped() && self.other_bytes >= LENGTH_MAX {
            if let Some(Received::Dropped { count }) = self.queue.back_mut() {
                *count += 1;
                return;
            }
            received = Received::Dropped { count: 1 };
        }
        *self.bytes_of_kind(&received) += received.stored_length();
        self.queue.push_back(received);
    }

    pub(crate) fn pop(&mut self) -> Option<Received<Payload>> {
        let received = self.queue.pop_front()?;
        *self.bytes_of_kind(&received) -= received.stored_length();
        Some(received)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) const fn has_room_for_answers(&self) -> bool {
        self.answer_bytes < LENGTH_MAX
    }

    const fn bytes_of_kind(&mut self, received: &Received<Payload>) -> &mut usize {
        if received.is_result_of_send() { &mut self.answer_bytes } else { &mut self.other_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_inbox_counts_dropped_messages_and_keeps_answers() {
        let mut inbox = Inbox::default();
        for _ in 0..4 {
            inbox.push(Received::Message { timestamp: 0, payload: vec![0; LENGTH_MAX].into() });
        }
        assert!(inbox.has_room_for_answers());
        inbox.push(Received::Answer { number: 1, payload: vec![0; LENGTH_MAX].into() });
        assert!(!inbox.has_room_for_answers());
        assert!(matches!(inbox.pop(), Some(Received::Message { .. })));
        assert_eq!(inbox.pop(), Some(Received::Dropped { count: 3 }));
        assert!(matches!(inbox.pop(), Some(Received::Answer { number: 1, .. })));
        assert_eq!((inbox.answer_bytes, inbox.other_bytes), (0, 0));
    }
}
