//! Open requests, and the results, signals and failures that the caller has not taken yet.

use std::collections::{BTreeMap, VecDeque};

use client::CorrelationId;
use runtime::{Nanos, Now};
use wire::archive::repair::RepairResponse;
use wire::archive::response::{
    ArchiveErrorCode, ControlResponse, ControlResponseCode, RecordingDescriptor,
    RecordingSignalEvent, RecordingSubscriptionDescriptor, Response,
};

use crate::answer::{Answer, Recording, RecordingSubscription};
use crate::error::{ArchiveError, RequestError};
use crate::outbox::Outbox;
use crate::repair;

/// Maximum length of each of the three queues: results, signals and failures. A full queue drops
/// its oldest entry.
const QUEUE_LENGTH_MAX: usize = 1024;

/// The expected kind of response.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    /// A single response, whose field `relevant_id` is the answer.
    Value,
    /// A listing of recordings: those `received` so far, and at most `remaining` more.
    Recordings { remaining: usize, received: Vec<Recording> },
    /// A listing of subscriptions: those `received` so far, and at most `remaining` more.
    Subscriptions { remaining: usize, received: Vec<RecordingSubscription> },
    /// Whether the object of the request exists: 1 if the archive accepts the request, 0 if the
    /// archive refuses it with this code. Any other refusal is an error.
    Existence(ArchiveErrorCode),
    /// A [`RepairResponse`].
    Repair,
}

impl Expected {
    pub(crate) const fn recordings(count: usize) -> Self {
        Self::Recordings { remaining: count, received: Vec::new() }
    }

    pub(crate) const fn subscriptions(count: usize) -> Self {
        Self::Subscriptions { remaining: count, received: Vec::new() }
    }

    /// The answer, if it is known without a request: a listing of zero entries is empty. Such a
    /// request must not be sent, because some archives do not respond to it.
    const fn immediate_answer(&self) -> Option<Answer> {
        match self {
            Self::Recordings { remaining: 0, .. } => Some(Answer::Recordings(Vec::new())),
            Self::Subscriptions { remaining: 0, .. } => Some(Answer::Subscriptions(Vec::new())),
            _ => None,
        }
    }
}

struct OpenRequest {
    /// Name of the request, for error messages.
    request: &'static str,
    /// Time at which the request fails. In a listing, the timeout starts again with each entry.
    deadline: Nanos,
    expected: Expected,
}

/// Receives the messages of the archive and assigns responses to open requests.
pub(crate) struct Inbox {
    control_session_id: i64,
    timeout: Nanos,
    open: BTreeMap<CorrelationId, OpenRequest>,
    results: VecDeque<(CorrelationId, Result<Answer, RequestError>)>,
    signals: VecDeque<RecordingSignalEvent>,
    /// Errors that belong to no open request, such as that of a replay that failed after its start.
    /// The error of an open request is in `results`.
    failures: VecDeque<(CorrelationId, ArchiveError)>,
}

impl Inbox {
    pub(crate) fn new(control_session_id: i64, timeout: Nanos) -> Self {
        Self {
            control_session_id,
            timeout,
            open: BTreeMap::new(),
            results: VecDeque::new(),
            signals: VecDeque::new(),
            failures: VecDeque::new(),
        }
    }

    pub(crate) const fn control_session_id(&self) -> i64 {
        self.control_session_id
    }

    /// Registers a request. Returns whether the caller has to send it: a listing of zero entries is
    /// not sent.
    pub(crate) fn register(
        &mut self,
        id: CorrelationId,
        request: &'static str,
        expected: Expected,
        now: Now,
    ) -> bool {
        if let Some(answer) = expected.immediate_answer() {
            self.store_result(id, Ok(answer));
            return false;
        }
        let deadline = now.mono + self.timeout;
        self.open.insert(id, OpenRequest { request, deadline, expected });
        true
    }

    /// Fails a request that is never sent.
    pub(crate) fn fail(&mut self, id: CorrelationId, error: RequestError) {
        self.open.remove(&id);
        self.store_result(id, Err(error));
    }

    pub(crate) fn take(&mut self, id: CorrelationId) -> Option<Result<Answer, RequestError>> {
        let at = self.results.iter().position(|(completed, _)| *completed == id)?;
        self.results.remove(at).map(|(_, answer)| answer)
    }

    /// Whether the request is still waiting for its result.
    pub(crate) fn is_open(&self, id: CorrelationId) -> bool {
        self.open.contains_key(&id)
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn next_signal(&mut self) -> Option<RecordingSignalEvent> {
        self.signals.pop_front()
    }

    /// The next signal with this correlation id. Signals with other ids stay.
    pub(crate) fn next_signal_of(&mut self, id: CorrelationId) -> Option<RecordingSignalEvent> {
        let at = self.signals.iter().position(|signal| signal.correlation_id == id.0)?;
        self.signals.remove(at)
    }

    /// The next failure with this correlation id. Failures with other ids stay.
    pub(crate) fn next_failure_of(&mut self, id: CorrelationId) -> Option<ArchiveError> {
        let at = self.failures.iter().position(|(failed, _)| *failed == id)?;
        self.failures.remove(at).map(|(_, error)| error)
    }

    pub(crate) fn next_failure(&mut self) -> Option<(CorrelationId, ArchiveError)> {
        self.failures.pop_front()
    }

    /// When the first open request times out.
    pub(crate) fn next_deadline(&self) -> Nanos {
        self.open.values().map(|open| open.deadline).min().unwrap_or(Nanos::MAX)
    }

    /// Fails requests that have waited for too long; returns how many.
    pub(crate) fn fail_overdue(&mut self, now: Now, outbox: &mut Outbox) -> usize {
        let mut count = 0;
        while let Some(id) = self.first_overdue(now)
            && let Some(open) = self.open.remove(&id)
        {
            let (request, waited) = (open.request, self.timeout);
            let was_sent = !outbox.remove(id);
            self.store_result(id, Err(RequestError::Timeout { request, waited, was_sent }));
            count += 1;
        }
        count
    }

    fn first_overdue(&self, now: Now) -> Option<CorrelationId> {
        self.open.iter().find(|(_, open)| open.deadline <= now.mono).map(|(id, _)| *id)
    }

    /// Fails every open request.
    pub(crate) fn disconnect(&mut self) {
        for (id, open) in std::mem::take(&mut self.open) {
            self.store_result(id, Err(RequestError::Disconnected { request: open.request }));
        }
    }

    fn store_result(&mut self, id: CorrelationId, answer: Result<Answer, RequestError>) {
        push_bounded(&mut self.results, (id, answer));
    }

    /// Handles one message of the archive. Returns false if the message is malformed, has an
    /// unknown type, is a ping, or is meant for another client.
    pub(crate) fn on_message(&mut self, bytes: &[u8], now: Now) -> bool {
        let Ok(Some(message)) = Response::decode(bytes) else { return self.on_repair(bytes) };
        let session_id = self.control_session_id;
        match message {
            Response::ControlResponse(response) if response.control_session_id == session_id => {
                self.on_response(&response);
            }
            Response::RecordingDescriptor(descriptor)
                if descriptor.control_session_id == session_id =>
            {
                self.on_recording(&descriptor, now);
            }
            Response::RecordingSubscriptionDescriptor(descriptor)
                if descriptor.control_session_id == session_id =>
            {
                self.on_subscription(&descriptor, now);
            }
            Response::RecordingSignalEvent(signal) if signal.control_session_id == session_id => {
                push_bounded(&mut self.signals, signal);
            }
            _ => return false,
        }
        true
    }

    /// Like [`Inbox::on_message`], for a message that Aeron's protocol does not have.
    fn on_repair(&mut self, bytes: &[u8]) -> bool {
        let Ok(Some(message)) = RepairResponse::decode(bytes) else { return false };
        let Some((session_id, id, answer)) = repair::convert(&message) else { return false };
        let is_expected =
            self.open.get(&id).is_some_and(|open| matches!(open.expected, Expected::Repair));
        if session_id != self.control_session_id || !is_expected {
            return false;
        }
        self.open.remove(&id);
        self.store_result(id, Ok(answer));
        true
    }

    fn on_response(&mut self, response: &ControlResponse<'_>) {
        let id = CorrelationId(response.correlation_id);
        let Some(open) = self.open.remove(&id) else {
            // No request with this id is open. An error usually means that a replay, recording or
            // replication has failed after its start. It may also answer a request that has timed
            // out. Responses without an error are ignored.
            if response.code == ControlResponseCode::Error {
                push_bounded(&mut self.failures, (id, archive_error(response)));
            }
            return;
        };
        let answer = convert_response(&open, response);
        self.store_result(id, answer);
    }

    fn on_recording(&mut self, descriptor: &RecordingDescriptor<'_>, now: Now) {
        let id = CorrelationId(descriptor.correlation_id);
        let deadline = now.mono + self.timeout;
        let Some(open) = self.open.get_mut(&id) else { return };
        let Expected::Recordings { remaining, received } = &mut open.expected else { return };
        open.deadline = deadline;
        received.push(Recording::from(descriptor));
        *remaining = remaining.saturating_sub(1);
        if *remaining == 0 {
            let list = std::mem::take(received);
            self.open.remove(&id);
            self.store_result(id, Ok(Answer::Recordings(list)));
        }
    }

    fn on_subscription(&mut self, descriptor: &RecordingSubscriptionDescriptor<'_>, now: Now) {
        let id = CorrelationId(descriptor.correlation_id);
        let deadline = now.mono + self.timeout;
        let Some(open) = self.open.get_mut(&id) else { return };
        let Expected::Subscriptions { remaining, received } = &mut open.expected else { return };
        open.deadline = deadline;
        received.push(RecordingSubscription::from(descriptor));
        *remaining = remaining.saturating_sub(1);
        if *remaining == 0 {
            let list = std::mem::take(received);
            self.open.remove(&id);
            self.store_result(id, Ok(Answer::Subscriptions(list)));
        }
    }
}

/// Converts a response to the answer that the request expects.
fn convert_response(
    open: &OpenRequest,
    response: &ControlResponse<'_>,
) -> Result<Answer, RequestError> {
    use ControlResponseCode as Code;
    let request = open.request;
    match (response.code, &open.expected) {
        (Code::Ok, Expected::Value) => Ok(Answer::Value(response.relevant_id)),
        (Code::Ok, Expected::Existence(_)) => Ok(Answer::Value(1)),
        (Code::Error, Expected::Existence(code))
            if response.relevant_id == i64::from(code.code()) =>
        {
            Ok(Answer::Value(0))
        }
        (Code::Error, _) => Err(RequestError::Refused { request, cause: archive_error(response) }),
        // These codes end a listing that has fewer entries than requested.
        (Code::RecordingUnknown, Expected::Recordings { received, .. }) => {
            Ok(Answer::Recordings(received.clone()))
        }
        (Code::SubscriptionUnknown, Expected::Subscriptions { received, .. }) => {
            Ok(Answer::Subscriptions(received.clone()))
        }
        (Code::RecordingUnknown, _) => {
            Err(RequestError::RecordingUnknown { request, id: response.relevant_id })
        }
        (code, _) => Err(RequestError::Unexpected { request, code: code.code() }),
    }
}

/// The error in a response. The field `relevant_id` of such a response is the error code.
pub(crate) fn archive_error(response: &ControlResponse<'_>) -> ArchiveError {
    // A `relevant_id` that does not fit into an `i32` becomes `i32::MIN`, a code that no archive
    // uses.
    let code = i32::try_from(response.relevant_id).unwrap_or(i32::MIN);
    let message = String::from_utf8_lossy(response.error_message).into_owned();
    ArchiveError { code: ArchiveErrorCode::from_code(code), message }
}

/// Appends a value, and drops the oldest one if the queue is full.
fn push_bounded<T>(queue: &mut VecDeque<T>, value: T) {
    if queue.len() == QUEUE_LENGTH_MAX {
        queue.pop_front();
    }
    queue.push_back(value);
}
