//! The requests of a service that wait to be sent to the consensus module.

use wire::cluster::ingress::{SessionMessageHeader, payload_length_max};
use wire::cluster::service::{CancelTimer, CloseSession, ScheduleTimer};
use wire::cluster::state_hash::StateHash;
use wire::message::Message;
use wire::position::Position;

/// Longest message in bytes if the log has the largest term length: 16 MiB minus a header.
pub(crate) const PAYLOAD_LENGTH_MAX: usize = payload_length_max(i32::MAX);

/// A service offered a message that is too long for the log. All members refuse the message with
/// the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a service message of {length} bytes exceeds the cluster's limit of {longest}")]
pub struct MessageTooLong {
    /// Length of the message in bytes.
    pub length: usize,
    /// Longest message that the log allows, in bytes: see
    /// [`Cluster::longest_message`](crate::Cluster::longest_message).
    pub longest: usize,
}

/// The encoded requests of a service, oldest first.
///
/// A service may make any number of requests while it handles an event of the log. The container
/// reads the next event only once all of them are sent.
#[derive(Debug)]
pub struct Requests {
    /// See [`Requests::longest_message`].
    longest: usize,
    /// See [`Requests::take_refused`].
    refused: Option<MessageTooLong>,
    bytes: Vec<u8>,
    /// For each request: where it ends in `bytes`, and the log position at which it was made.
    ends: Vec<(usize, Position)>,
    /// How many requests of `ends` were sent.
    sent: usize,
    /// How many were ever made in which the members have to agree.
    common_count: u64,
}

/// The end of the requests at some time.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    count: usize,
    bytes: usize,
    common_count: u64,
}

impl Default for Requests {
    fn default() -> Self {
        let longest = PAYLOAD_LENGTH_MAX;
        Self {
            longest,
            refused: None,
            bytes: Vec::new(),
            ends: Vec::new(),
            sent: 0,
            common_count: 0,
        }
    }
}

impl Requests {
    /// Sets the length in bytes up to which [`Cluster::offer`](crate::Cluster::offer) accepts a
    /// message. The initial value is 16 MiB minus a header.
    pub const fn set_longest_message(&mut self, longest: usize) {
        self.longest = longest;
    }

    /// The longest message that a service may offer to the cluster, in bytes.
    #[must_use]
    pub const fn longest_message(&self) -> usize {
        self.longest
    }

    /// Whether all requests have been sent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sent == self.ends.len()
    }

    /// Passes the requests to `send`, oldest first, each with the log position at which the service
    /// made it. If `send` returns false, that request and all later ones stay for the next call.
    /// Returns how many were sent.
    pub fn drain(&mut self, mut send: impl FnMut(&[u8], Position) -> bool) -> usize {
        let sent_before = self.sent;
        while self.sent < self.ends.len() {
            let begin = self.sent.checked_sub(1).map_or(0, |index| self.ends[index].0);
            let (end, position) = self.ends[self.sent];
            if !send(&self.bytes[begin..end], position) {
                return self.sent - sent_before;
            }
            self.sent += 1;
        }
        let sent_count = self.sent - sent_before;
        self.bytes.clear();
        self.ends.clear();
        self.sent = 0;
        sent_count
    }

    pub(crate) const fn record_refusal(&mut self, error: MessageTooLong) {
        self.refused = Some(error);
    }

    /// Removes and returns the error of the last message that was too long for
    /// [`Cluster::offer`](crate::Cluster::offer), for the error log.
    pub(crate) const fn take_refused(&mut self) -> Option<MessageTooLong> {
        self.refused.take()
    }

    pub(crate) fn schedule_timer(&mut self, correlation_id: i64, deadline: i64, at: Position) {
        self.push(&ScheduleTimer { correlation_id, deadline }, at);
    }

    pub(crate) fn cancel_timer(&mut self, correlation_id: i64, at: Position) {
        self.push(&CancelTimer { correlation_id }, at);
    }

    pub(crate) fn close_session(&mut self, cluster_session_id: i64, at: Position) {
        self.push(&CloseSession { cluster_session_id }, at);
    }

    pub(crate) fn drop_session(&mut self, cluster_session_id: i64, at: Position) {
        self.close_session(!cluster_session_id, at);
        self.common_count -= 1;
    }

    pub(crate) const fn mark(&self) -> Mark {
        Mark { count: self.ends.len(), bytes: self.bytes.len(), common_count: self.common_count }
    }

    /// Takes back the requests since `mark`, if the members have to agree in one of them.
    pub(crate) fn refuse_common_since(&mut self, mark: Mark) -> bool {
        let has_common = self.common_count != mark.common_count;
        if has_common {
            self.ends.truncate(mark.count);
            self.bytes.truncate(mark.bytes);
        }
        has_common
    }

    pub(crate) fn report_state_hash(&mut self, hash: &StateHash) {
        self.push(hash, Position(hash.log_position));
    }

    /// Adds a message that this service sends through the log to all services.
    pub(crate) fn offer(
        &mut self,
        (term, service_id): (i64, i32),
        parts: &[&[u8]],
        at: Position,
    ) -> Result<(), MessageTooLong> {
        let (length, longest) = (parts.iter().map(|part| part.len()).sum(), self.longest);
        if length > longest {
            return Err(MessageTooLong { length, longest });
        }
        // As in Aeron, the id of the service takes the place of a session id, and the leader sets
        // the time stamp when it appends the message to the log.
        let cluster_session_id = i64::from(service_id);
        let leadership_term_id = term;
        let header = SessionMessageHeader { leadership_term_id, cluster_session_id, timestamp: 0 };
        self.encode(&header);
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.ends.push((self.bytes.len(), at));
        Ok(())
    }

    pub(crate) fn push<'m>(&mut self, message: &impl Message<'m>, at: Position) {
        self.encode(message);
        self.ends.push((self.bytes.len(), at));
    }

    fn encode<'m>(&mut self, message: &impl Message<'m>) {
        let begin = self.bytes.len();
        self.common_count += 1;
        self.bytes.resize(begin + message.encoded_length(), 0);
        let result = message.encode(&mut self.bytes[begin..]);
        assert!(result.is_ok(), "cannot encode a message of known length: {result:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_and_the_error_log_learn_of_a_message_that_is_too_long() {
        let mut handle = crate::tools::test_handle::TestHandle::default();
        handle.requests.set_longest_message(8);
        let error = MessageTooLong { length: 9, longest: 8 };
        assert_eq!(handle.cluster_at(0).offer(&[7; 9]), Err(error));
        assert_eq!(handle.requests.take_refused(), Some(error));
        assert!(handle.requests.is_empty());
    }

    #[test]
    fn a_message_longer_than_the_limit_is_refused() {
        let mut requests = Requests::default();
        requests.set_longest_message(8);
        assert_eq!(requests.offer((1, 0), &[&[7; 3], &[7; 5]], Position(64)), Ok(()));
        let error = MessageTooLong { length: 9, longest: 8 };
        assert_eq!(requests.offer((1, 0), &[&[7; 4], &[7; 5]], Position(64)), Err(error));
        let mut messages = Vec::new();
        requests.drain(|message, _| {
            messages.push(SessionMessageHeader::payload(message).to_vec());
            true
        });
        assert_eq!(messages, [[7; 8]]);
    }
}
