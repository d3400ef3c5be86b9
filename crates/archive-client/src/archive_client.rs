//! [`ArchiveClient`]: a session with an archive.

use client::{CorrelationId, ExclusivePublication, FragmentAssembler, Handle, Subscription};
use runtime::{Nanos, Now, Work};
use wire::archive::request::CloseSessionRequest;
use wire::archive::response::RecordingSignalEvent;
use wire::position::StreamId;

use crate::answer::{AnswerValue, FromAnswer, Request};
use crate::config::Config;
use crate::connect::{Connecting, encode};
use crate::credentials::Credentials;
use crate::error::{ArchiveError, ConnectError, Disconnected, RequestError};
use crate::inbox::{Expected, Inbox};
use crate::outbox::Outbox;

/// Maximum number of fragments per poll.
const FRAGMENT_LIMIT: usize = 10;

/// A session with an archive. It is owned by one agent, which polls it. No method blocks.
///
/// Requests may be made at any time, and any number may wait for an answer. The owner has to poll
/// regularly: the archive ends the session after unread responses have blocked the response stream
/// for 5 s (the archive's option `aeron.archive.connect.timeout`). Dropping the client closes its
/// streams, and the archive then ends the session. [`ArchiveClient::close`] also sends a close
/// request.
pub struct ArchiveClient {
    handle: Handle,
    subscription: Subscription,
    publication: ExclusivePublication,
    assembler: FragmentAssembler,
    archive_id: Option<i64>,
    outbox: Outbox,
    inbox: Inbox,
    /// Time of the last poll. The timeout of a new request starts at this time.
    now: Now,
    ended: Option<Disconnected>,
}

/// The session that [`Connecting`] has opened, for a new client.
pub(crate) struct Session {
    pub(crate) subscription: Subscription,
    pub(crate) publication: ExclusivePublication,
    pub(crate) assembler: FragmentAssembler,
    pub(crate) control_session_id: i64,
    pub(crate) archive_id: Option<i64>,
}

impl ArchiveClient {
    /// Begins to connect to an archive. `handle` belongs to a client of the driver. The caller must
    /// keep polling that client.
    ///
    /// # Errors
    /// A channel is not valid.
    pub fn connect(
        config: Config,
        credentials: Box<dyn Credentials>,
        handle: &Handle,
        now: Now,
    ) -> Result<Connecting, ConnectError> {
        Connecting::new(config, credentials, handle, now)
    }

    pub(crate) fn new(handle: Handle, session: Session, timeout: Nanos, now: Now) -> Self {
        let mut client = Self {
            handle,
            subscription: session.subscription,
            publication: session.publication,
            assembler: session.assembler,
            archive_id: session.archive_id,
            outbox: Outbox::default(),
            inbox: Inbox::new(session.control_session_id, timeout),
            now,
            ended: None,
        };
        // The archive repeats its response to the connect request until another request arrives.
        // Usually this client has already sent an `ArchiveIdRequest`. Older archives do not support
        // that request, so they need this keep-alive.
        client.keep_alive();
        client
    }

    /// One pass: sends requests, receives responses and signals, and fails overdue requests.
    ///
    /// # Errors
    /// The connection to the archive has ended: see [`Disconnected`]. All open and later requests
    /// fail with [`RequestError::Disconnected`].
    pub fn poll(&mut self, now: Now) -> Result<Work, Disconnected> {
        self.now = now;
        if let Some(ended) = self.ended {
            return Err(ended);
        }
        let mut done = self.receive();
        done += match self.outbox.send(&mut self.publication) {
            Ok(count) => count,
            Err(ended) => return Err(self.end(ended)),
        };
        if !self.subscription.is_connected() {
            return Err(self.end(Disconnected::Responses));
        }
        done += self.inbox.fail_overdue(now, &mut self.outbox);
        Ok(Work::done(done).due(self.inbox.next_deadline()))
    }

    fn receive(&mut self) -> usize {
        let Self { subscription, assembler, inbox, now, .. } = self;
        let mut count = 0;
        subscription.poll(FRAGMENT_LIMIT, |fragment| {
            assembler.on_fragment(fragment, |message| {
                count += usize::from(inbox.on_message(message.payload(), *now));
            });
        });
        count
    }

    fn end(&mut self, ended: Disconnected) -> Disconnected {
        self.ended = Some(ended);
        self.outbox.clear();
        self.inbox.disconnect();
        ended
    }

    /// The result of a request; `None` while the request is open. Each result can be taken once:
    /// after that, this returns `None` again. Only the last 1024 results are kept.
    pub fn take<T: FromAnswer>(&mut self, request: Request<T>) -> Option<Result<T, RequestError>> {
        let answer = self.inbox.take(request.id())?;
        // The type can differ only if the request belongs to another archive client, and has the
        // same id as a request of this one.
        let unexpected = RequestError::Unexpected { request: "request of another type", code: 0 };
        Some(answer.and_then(|answer| T::from_answer(AnswerValue(answer)).ok_or(unexpected)))
    }

    /// Like [`ArchiveClient::take`], but fails if the request has no result and is not open either.
    /// Such a request belongs to an earlier session. `name` is the request's name in the error
    /// message.
    pub(crate) fn take_or_fail<T: FromAnswer>(
        &mut self,
        request: Request<T>,
        name: &'static str,
    ) -> Result<Option<T>, RequestError> {
        match self.take(request) {
            None if !self.is_open(request) => Err(RequestError::Disconnected { request: name }),
            answer => answer.transpose(),
        }
    }

    /// Whether a request is still waiting for its result.
    #[must_use]
    pub fn is_open<T>(&self, request: Request<T>) -> bool {
        self.inbox.is_open(request.id())
    }

    /// How many requests are open.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.inbox.open_count()
    }

    /// The next signal about a change that a request of this session has caused. Each signal is
    /// returned once. Only the last 1024 signals are kept.
    ///
    /// A signal carries the correlation id of the request. The signal for the end of a recording
    /// carries the id of the request that started or extended the recording. All signals of a
    /// replication carry the replication's id.
    pub fn next_signal(&mut self) -> Option<RecordingSignalEvent> {
        self.inbox.next_signal()
    }

    /// The next failure of a replay, recording or replication that had started successfully. Also
    /// returns refusals that arrive after the timeout of their request. Only the last 1024 failures
    /// are kept.
    ///
    /// The returned id is the correlation id of the request, or the id of the replication.
    pub fn next_failure(&mut self) -> Option<(CorrelationId, ArchiveError)> {
        self.inbox.next_failure()
    }

    /// Like [`next_signal`](Self::next_signal), but only for this correlation id. Signals with
    /// other ids stay for other callers.
    pub fn next_signal_of(&mut self, id: CorrelationId) -> Option<RecordingSignalEvent> {
        self.inbox.next_signal_of(id)
    }

    /// Like [`next_failure`](Self::next_failure), but only for this correlation id. Failures with
    /// other ids stay for other callers.
    pub fn next_failure_of(&mut self, id: CorrelationId) -> Option<ArchiveError> {
        self.inbox.next_failure_of(id)
    }

    /// Why the session has ended, if it has.
    #[must_use]
    pub const fn disconnected(&self) -> Option<Disconnected> {
        self.ended
    }

    /// The archive's id; none if the archive is too old to report it.
    #[must_use]
    pub const fn archive_id(&self) -> Option<i64> {
        self.archive_id
    }

    /// The id of this session at the archive.
    #[must_use]
    pub const fn control_session_id(&self) -> i64 {
        self.inbox.control_session_id()
    }

    /// Ends the session: tries once to send a close request, and fails every open request.
    pub fn close(&mut self) {
        if self.ended.is_some() {
            return;
        }
        let control_session_id = self.control_session_id();
        let close_request = encode(&CloseSessionRequest { control_session_id });
        // The result does not matter: the archive also ends the session when the streams close.
        let _ = self.publication.offer(&close_request);
        self.end(Disconnected::Closed);
    }

    pub(crate) const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Channel and stream on which this client sends its requests.
    pub(crate) fn control_stream(&self) -> (&str, StreamId) {
        (self.publication.channel(), self.publication.stream_id())
    }

    pub(crate) fn next_id(&self) -> CorrelationId {
        self.handle.next_correlation_id()
    }

    /// Queues a request that the archive will answer. If the request cannot be sent, its result is
    /// an error at once. `request` is the name for error messages.
    pub(crate) fn ask<T>(
        &mut self,
        id: CorrelationId,
        request: &'static str,
        expected: Expected,
        bytes: Vec<u8>,
    ) -> Request<T> {
        let (length, max) = (bytes.len(), self.publication.message_length_max());
        if self.ended.is_some() {
            self.inbox.fail(id, RequestError::Disconnected { request });
        } else if length > max {
            self.inbox.fail(id, RequestError::TooLong { request, length, max });
        } else if self.inbox.register(id, request, expected, self.now) {
            // `register` returns false only for a listing of zero entries, whose result is known
            // without a request.
            self.outbox.push(id, bytes);
        }
        Request::new(id)
    }

    /// Registers a request that the caller sends on another publication. If the session has ended,
    /// the result of the request is an error at once.
    pub(crate) fn expect_answer<T>(
        &mut self,
        id: CorrelationId,
        request: &'static str,
    ) -> Request<T> {
        if self.ended.is_some() {
            self.inbox.fail(id, RequestError::Disconnected { request });
        } else {
            self.inbox.register(id, request, Expected::Value, self.now);
        }
        Request::new(id)
    }

    /// Queues a message that has no response.
    pub(crate) fn queue_message(&mut self, bytes: Vec<u8>) {
        if self.ended.is_none() {
            // No request has the id -1, so no timeout removes this message.
            self.outbox.push(CorrelationId(-1), bytes);
        }
    }
}
