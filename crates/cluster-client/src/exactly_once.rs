//! [`ExactlyOnce`]: sends messages that are executed once, even if the leader fails or the session
//! is lost. Each message has a number. Each process of a client sends in a separate epoch, so that
//! the service can distinguish messages of the current process from those of earlier ones.
//! docs/concepts/exactly-once.md explains numbers and epochs.

use std::collections::VecDeque;

use runtime::{Nanos, Now, Work};
use wire::numbered::{MARKED_HEADER_LENGTH, NOT_NUMBERED};

use crate::client::ClusterClient;
use crate::egress::EgressEvent;
use crate::error::SessionError;
use crate::numbered::{Answer, Earlier, Numbered, SubmitError, TooLongAnswer, WindowFull};
use crate::session_loop::{LimitLowered, Messages, SessionLoop};

/// Options of [`ExactlyOnce`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExactlyOnceOptions {
    /// Permanent name of this client, the same in all its sessions and processes. No two clients
    /// may have the same name: choose it at random, and store it if a restarted process is to use
    /// it again.
    pub client: i64,
    /// How many messages may wait for answers. Not more than `DeduplicationLimits::window` of the
    /// service.
    pub window: usize,
    /// Time until a message without an answer is sent again, counted from when the answers have
    /// stopped. It doubles twice while repetitions bring no answer.
    pub resend_after: Nanos,
    /// Time between the loss of a session and the request for a new one.
    pub reconnect_after: Nanos,
}

impl ExactlyOnceOptions {
    /// Defaults: a window of 64 messages, 1 s until a message is sent again, and 100 ms until a new
    /// session is requested.
    #[must_use]
    pub const fn new(client: i64) -> Self {
        Self {
            client,
            window: 64,
            resend_after: Nanos::from_secs(1),
            reconnect_after: Nanos::from_millis(100),
        }
    }
}

/// Why a message was discarded, or why no more messages can be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExactlyOnceError {
    /// The session failed, and a new one would fail with the same error.
    #[error(transparent)]
    Session(SessionError),
    /// A message is too long. Usually only this message is discarded: see
    /// [`ExactlyOnce::last_discarded`].
    ///
    /// If the message was accepted earlier, and the cluster now has a lower limit, no more messages
    /// are sent, and every pass returns this error. `length` and `max` then include the headers.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    MessageTooLong {
        /// Length of the payload in bytes.
        length: usize,
        /// The longest payload that can be sent, in bytes.
        max: usize,
    },
    /// The service accepts no more messages of this process. One cause is that the service has
    /// forgotten the client: then messages without answers may or may not have been executed. The
    /// other cause is a second process with the client's name: see [`ExactlyOnce::is_superseded`].
    #[error(
        "the service expects number {expected} and rejects the messages of this process: either \
         the service has forgotten the client, or another process uses the client's name"
    )]
    Forgotten {
        /// The number that the service would execute next.
        expected: i64,
    },
}

/// An event from the cluster: see [`ExactlyOnce::poll_events`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExactlyOnceEvent<'a> {
    /// The first answer to a message.
    Answer {
        /// The number that [`ExactlyOnce::submit`] returned.
        number: i64,
        /// The service's answer without its header.
        payload: &'a [u8],
    },
    /// Any other message of a service. It is sent once, so it is lost if the session is lost.
    Message {
        /// Cluster time of the event that the service was handling when it sent the message. By
        /// default it is in milliseconds since 1970.
        timestamp: i64,
        /// The message.
        payload: &'a [u8],
    },
    /// Another member leads, or the same one in a new leadership term. Messages that services sent
    /// around that time may be lost.
    NewLeader {
        /// The new leadership term.
        leadership_term_id: i64,
        /// The new leader.
        leader_member_id: i32,
    },
}

/// Sends messages that are executed exactly once. If its session is lost, it opens a new one.
///
/// The service must use `Deduplication`, of the crate `cluster-service`.
pub struct ExactlyOnce {
    sessions: SessionLoop,
    outgoing: Outgoing,
    window: usize,
    /// How many messages [`ExactlyOnce::submit`] did not add to the window because they were too
    /// long.
    submitted_too_long: i64,
    /// See [`ExactlyOnce::last_discarded`].
    last_discarded: Option<i64>,
    last_error: Option<SessionError>,
    sessions_lost: u64,
    refused_as_unnumbered: u64,
    /// Why no more messages are sent; `None` while messages can still be sent.
    terminal_error: Option<ExactlyOnceError>,
}

impl ExactlyOnce {
    /// Sends messages over the session of `cluster`. If the session is lost, opens a new one with
    /// the same `cluster`.
    #[must_use]
    pub fn new(cluster: ClusterClient, options: ExactlyOnceOptions) -> Self {
        let ExactlyOnceOptions { client, window, resend_after, reconnect_after } = options;
        Self {
            sessions: SessionLoop::new(cluster, reconnect_after),
            outgoing: Outgoing {
                numbered: Numbered::new(client, window, resend_after),
                payload_length_max: None,
                discarded: VecDeque::new(),
            },
            window,
            submitted_too_long: 0,
            last_discarded: None,
            last_error: None,
            sessions_lost: 0,
            refused_as_unnumbered: 0,
            terminal_error: None,
        }
    }

    /// Adds a message, which is sent when a session is open. Returns its number. The answer will
    /// have the same number.
    ///
    /// A message that is too long is accepted but never sent: one call of [`ExactlyOnce::do_work`]
    /// returns an error for it, see [`ExactlyOnce::last_discarded`]. If the length limit is known
    /// already, this method returns a negative number for such a message, whereas
    /// [`ExactlyOnce::try_submit`] returns an error.
    ///
    /// # Errors
    /// The window is full.
    pub fn submit(&mut self, payload: &[u8]) -> Result<i64, WindowFull> {
        let error = match self.try_submit(payload) {
            Ok(number) => return Ok(number),
            Err(SubmitError::WindowFull(full)) => return Err(full),
            Err(SubmitError::MessageTooLong { length, max }) => {
                ExactlyOnceError::MessageTooLong { length, max }
            }
        };
        let waiting = self.outgoing.numbered.waiting() + self.outgoing.discarded.len();
        if waiting >= self.window {
            return Err(WindowFull(waiting));
        }
        // The service counts only messages that are sent, so this message must not use up one of
        // the positive numbers.
        self.submitted_too_long += 1;
        self.outgoing.discarded.push_back((-self.submitted_too_long, error));
        Ok(-self.submitted_too_long)
    }

    /// Like [`ExactlyOnce::submit`], but refuses a message that is too long to be sent.
    ///
    /// # Errors
    /// See [`SubmitError`]. The length limit is known once the first session is open. Before that,
    /// a message that is too long is accepted, and discarded later.
    pub fn try_submit(&mut self, payload: &[u8]) -> Result<i64, SubmitError> {
        match self.longest_message() {
            Some(max) if payload.len() > max => {
                Err(SubmitError::MessageTooLong { length: payload.len(), max })
            }
            _ => Ok(self.outgoing.numbered.submit(payload)?),
        }
    }

    /// The longest message that can be sent, in bytes; `None` until the first session is open.
    #[must_use]
    pub fn longest_message(&self) -> Option<usize> {
        longest_payload(&self.sessions.cluster).or(self.outgoing.payload_length_max)
    }

    /// One pass: keeps a session open and sends messages that are due.
    ///
    /// # Errors
    /// - No more messages can be sent: see [`ExactlyOnceError`]. Every further pass returns an
    ///   error too. If the client of the media driver has ended, continue with
    ///   [`ExactlyOnce::replace_cluster`].
    /// - A message is too long. The error is returned once, and the next pass continues with the
    ///   other messages: see [`ExactlyOnce::last_discarded`].
    ///
    /// A lost session that can be replaced causes no error here: see [`ExactlyOnce::last_error`].
    pub fn do_work(&mut self, now: Now) -> Result<Work, ExactlyOnceError> {
        if let Some(error) = self.terminal_error.clone() {
            return Err(self.pop_discarded().unwrap_or(error));
        }
        let work = self.sessions.keep_open(now, |error| {
            self.sessions_lost += 1;
            self.last_error = Some(error);
        });
        let work = work.or_else(|error| self.end(ExactlyOnceError::Session(error)))?;
        let sent = self.sessions.send(&mut self.outgoing, now);
        let sent = sent.or_else(|LimitLowered { length, max }| {
            self.end(ExactlyOnceError::MessageTooLong { length, max })
        })?;
        self.pop_discarded().map_or_else(|| Ok(work.and(sent)), Err)
    }

    /// Returns the error for the next message that was discarded and is not reported yet.
    fn pop_discarded(&mut self) -> Option<ExactlyOnceError> {
        let (number, error) = self.outgoing.discarded.pop_front()?;
        self.last_discarded = Some(number);
        Some(error)
    }

    fn end<T>(&mut self, error: ExactlyOnceError) -> Result<T, ExactlyOnceError> {
        self.terminal_error = Some(error.clone());
        Err(error)
    }

    /// Calls `on_answer` with the number of each message and its first answer. Returns the number
    /// of fragments read. Drops other messages of services: see [`ExactlyOnce::poll_events`].
    ///
    /// # Errors
    /// The service accepts no more messages of this process, or [`ExactlyOnce::do_work`] has
    /// returned a permanent error.
    pub fn poll(
        &mut self,
        limit: usize,
        now: Now,
        mut on_answer: impl FnMut(i64, &[u8]),
    ) -> Result<usize, ExactlyOnceError> {
        self.poll_events(limit, now, |event| {
            if let ExactlyOnceEvent::Answer { number, payload } = event {
                on_answer(number, payload);
            }
        })
    }

    /// Calls `on_event` with the first answer to each message, and with all other events. Returns
    /// the number of fragments read.
    ///
    /// # Errors
    /// As [`ExactlyOnce::poll`].
    pub fn poll_events(
        &mut self,
        limit: usize,
        now: Now,
        mut on_event: impl FnMut(ExactlyOnceEvent<'_>),
    ) -> Result<usize, ExactlyOnceError> {
        if let Some(error) = &self.terminal_error {
            return Err(error.clone());
        }
        let numbered = &mut self.outgoing.numbered;
        let mut forgotten = None;
        let done = self.sessions.cluster.poll(limit, now, |event| match event {
            EgressEvent::Message { timestamp, payload } => match numbered.on_message(payload) {
                Answer::Executed { number, payload } => {
                    on_event(ExactlyOnceEvent::Answer { number, payload });
                }
                Answer::Foreign => {
                    self.refused_as_unnumbered += u64::from(payload == NOT_NUMBERED);
                    on_event(ExactlyOnceEvent::Message { timestamp, payload });
                }
                Answer::Forgotten { expected } => forgotten = Some(expected),
                Answer::Nothing => {}
            },
            EgressEvent::NewLeader { leadership_term_id, leader_member_id } => {
                on_event(ExactlyOnceEvent::NewLeader { leadership_term_id, leader_member_id });
            }
            EgressEvent::AdminResponse { .. } => {}
        });
        match forgotten {
            Some(expected) => self.end(ExactlyOnceError::Forgotten { expected }),
            None => Ok(done),
        }
    }

    /// Call this after each poll: see [`Numbered::take_too_long_answer`].
    pub fn take_too_long_answer(&mut self) -> Option<TooLongAnswer> {
        self.outgoing.numbered.take_too_long_answer()
    }

    /// Continues with another session, and sends all messages without answers again. This is
    /// necessary after a restart of the media driver, because the driver's clients end with the
    /// driver. Returns the old session.
    ///
    /// The term buffers of the new driver may be too short for a message that was accepted before.
    /// [`ExactlyOnce::do_work`] then sets `term-length` in the ingress channel of `cluster`, and
    /// opens the session again.
    ///
    /// After [`ExactlyOnceError::Forgotten`] this does not help: create a new [`ExactlyOnce`].
    pub fn replace_cluster(&mut self, cluster: ClusterClient) -> ClusterClient {
        use ExactlyOnceError::{MessageTooLong, Session};
        // A message that was too long may fit if the new cluster has a higher limit.
        let is_repairable =
            |error: &ExactlyOnceError| matches!(error, Session(_) | MessageTooLong { .. });
        if self.terminal_error.as_ref().is_some_and(is_repairable) {
            self.terminal_error = None;
        }
        self.sessions.replace_cluster(cluster)
    }

    /// The epoch in which this process sends: see [`Numbered::epoch`].
    #[must_use]
    pub const fn epoch(&self) -> Option<i64> {
        self.outgoing.numbered.epoch()
    }

    /// Which messages of an earlier process with the client's name were executed: see
    /// [`Numbered::earlier`].
    #[must_use]
    pub const fn earlier(&self) -> Option<Earlier> {
        self.outgoing.numbered.earlier()
    }

    /// Whether the service has reported that a later process uses the client's name: see
    /// [`Numbered::is_superseded`].
    #[must_use]
    pub const fn is_superseded(&self) -> bool {
        self.outgoing.numbered.is_superseded()
    }

    /// The number of the last message that [`ExactlyOnce::do_work`] reported as too long and
    /// discarded. It was never sent, so it will not be executed.
    #[must_use]
    pub const fn last_discarded(&self) -> Option<i64> {
        self.last_discarded
    }

    /// The messages without an answer, by number.
    pub fn unanswered(&self) -> impl Iterator<Item = (i64, &[u8])> {
        self.outgoing.numbered.unanswered()
    }

    /// How many messages are in the window: the oldest message without an answer and all later
    /// ones.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.outgoing.numbered.waiting()
    }

    /// How many messages were sent to the current leader and still wait for an answer.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.outgoing.numbered.in_flight()
    }

    /// How many sessions were lost or could not be opened so far.
    #[must_use]
    pub const fn sessions_lost(&self) -> u64 {
        self.sessions_lost
    }

    /// Why a session was last lost or could not be opened; `None` if this has never happened.
    #[must_use]
    pub const fn last_error(&self) -> Option<&SessionError> {
        self.last_error.as_ref()
    }

    /// The current session.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterClient {
        &self.sessions.cluster
    }

    /// The current session, for messages without numbers, such as those of a
    /// [`ReportReceiver`](crate::reports::ReportReceiver). Do not poll it: answers would be lost.
    pub const fn cluster_mut(&mut self) -> &mut ClusterClient {
        &mut self.sessions.cluster
    }

    /// How many messages of this client the service has refused because they have no number.
    /// [`ExactlyOnce::poll_events`] passes on each refusal as a message with the service's text.
    #[must_use]
    pub const fn refused_as_unnumbered(&self) -> u64 {
        self.refused_as_unnumbered
    }

    /// Returns the current session, so that the caller can close it or continue to use it.
    #[must_use]
    pub fn into_cluster(self) -> ClusterClient {
        self.sessions.cluster
    }
}

struct Outgoing {
    numbered: Numbered,
    /// The longest payload in bytes that could be sent in the last session.
    payload_length_max: Option<usize>,
    /// Messages that were discarded as too long and not reported yet: their numbers and errors.
    discarded: VecDeque<(i64, ExactlyOnceError)>,
}

impl Messages for Outgoing {
    /// Discards messages that are too long and were submitted before the length limit was known.
    ///
    /// Discards nothing once [`ExactlyOnce::epoch`] is positive, because the application may have
    /// stored that epoch and the numbers of its messages. After a restart, the application compares
    /// these numbers with the service's count. The service does not count a message that was
    /// discarded, so the comparison would be wrong for all later messages.
    fn on_new_leader(&mut self, cluster: &ClusterClient, is_new_session: bool) {
        Messages::on_new_leader(&mut self.numbered, cluster, is_new_session);
        self.payload_length_max = longest_payload(cluster);
        let Some(max) = self.payload_length_max else { return };
        if self.numbered.epoch().is_some_and(|epoch| epoch > 0) {
            return;
        }
        while let Some((number, length)) = self.numbered.discard_longer_than(max) {
            self.discarded.push_back((number, ExactlyOnceError::MessageTooLong { length, max }));
        }
    }

    fn send_due(&mut self, now: Nanos, offer: impl FnMut(&[u8]) -> bool) -> Work {
        self.numbered.send_due(now, offer)
    }
}

/// The longest payload of a numbered message, in bytes: the limit of the session minus the header
/// of numbered messages. `None` while no leader is connected.
fn longest_payload(cluster: &ClusterClient) -> Option<usize> {
    Some(cluster.longest_message()?.saturating_sub(MARKED_HEADER_LENGTH))
}
