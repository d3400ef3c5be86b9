//! The control session of one client, from its connect request to its end.
//!
//! ```text
//! Adding -> Connecting -> Connected -> Authenticated -> Active -> Ended
//! ```
//!
//! Three more phases are not part of this sequence:
//!
//! - `NoSpace`: the driver has no storage space for the response publication. The session returns
//!   to `Adding` soon, to try again.
//! - `Challenged`: a connected client has to answer a challenge before it is authenticated.
//! - `Rejected`: the authenticator refuses the client. The session repeats an error response until
//!   the deadline.
//!
//! Any phase can lead to `Ended`, for example because the client closes the session or disconnects,
//! or because the deadline passes.
//!
//! Input: the client's requests, passed on by the conductor. Output: the messages in the
//! [`Outbox`], sent over the response publication. The deadline first limits the time to connect
//! and authenticate, and later the time for which sends may fail.

use client::{AddError, Counter, ErrorCode, ExclusivePublication, Handle, OfferError, Pending};
use runtime::identity::Identity;
use runtime::point::{Point, should_inject};
use wire::archive::CONTROL_PROTOCOL_VERSION;
use wire::archive::response::{ArchiveErrorCode, Challenge, ControlResponseCode, Ping};
use wire::bytes::SemanticVersion;
use wire::control::CorrelationId;
use wire::position::StreamId;
use wire::time::{Nanos, Now};

use crate::control::authentication::{Authenticator, Verdict};
use crate::control::listing::Listing;
use crate::control::outbox::{Outbox, encode, response};
use crate::control::refusal::Refusal;

/// Interval at which the response to a connect request is repeated, because the client may miss
/// one.
const RESEND_INTERVAL: Nanos = Nanos::from_millis(200);
/// Interval at which the response publication is requested again while the driver has no storage
/// space.
const NO_SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(100);
/// Maximum number of queued messages sent to one client in one cycle.
const SEND_LIMIT: usize = 16;

/// The content of a client's connect request.
pub(crate) struct ConnectRequest {
    pub(crate) session_id: i64,
    pub(crate) image: CorrelationId,
    pub(crate) correlation_id: i64,
    pub(crate) version: SemanticVersion,
    pub(crate) credentials: Vec<u8>,
    pub(crate) key: Option<Identity>,
    pub(crate) channel: String,
    pub(crate) stream_id: i32,
}

enum Phase {
    Adding(Pending<ExclusivePublication>),
    /// The driver has no storage space for the response publication. The session requests the
    /// publication again until the deadline.
    NoSpace,
    Connecting,
    Connected {
        /// Whether the authenticator has received the credentials.
        is_submitted: bool,
    },
    Challenged {
        /// The challenge to send; `None` once it is sent.
        challenge: Option<Vec<u8>>,
    },
    /// The client is accepted. The response is repeated until the client sends a request.
    Authenticated,
    Active,
    Rejected,
    Ended,
}

/// What the conductor provides to a session for one cycle.
pub(crate) struct SessionContext<'a> {
    pub(crate) client: &'a Handle,
    pub(crate) authenticator: &'a mut dyn Authenticator,
    /// Number of the last completed sync of the catalog.
    pub(crate) completed_sync: u64,
    pub(crate) connect_timeout: Nanos,
    pub(crate) ping_interval: Nanos,
    pub(crate) now: Now,
}

enum SendResult {
    Sent,
    BackPressured,
    Closed,
}

pub(crate) struct Session {
    connect: ConnectRequest,
    phase: Phase,
    publication: Option<ExclusivePublication>,
    counter_pending: Option<Pending<Counter>>,
    counter: Option<Counter>,
    pub(crate) outbox: Outbox,
    pub(crate) principal: Vec<u8>,
    pub(crate) listing: Option<Listing>,
    /// Time at which the session is aborted. `None` once the client is authenticated, as long as
    /// sends succeed.
    deadline: Option<Nanos>,
    /// When to repeat the action of the current phase: asking the driver, polling the
    /// authenticator, or sending the response to the connect request.
    next_attempt: Nanos,
    next_ping: Nanos,
    /// Whether the authenticator has refused the client. Stays true when the phase `Rejected` ends.
    is_rejected: bool,
    /// Why the session was aborted; `None` if it was not. The conductor rejects the image of the
    /// client's requests with this reason.
    abort_reason: Option<&'static str>,
}

impl Session {
    pub(crate) fn new(
        connect: ConnectRequest,
        counter: Pending<Counter>,
        client: &Handle,
        now: Now,
        (timeout, ping_interval): (Nanos, Nanos),
    ) -> Self {
        let stream_id = StreamId(connect.stream_id);
        let pending = client.add_exclusive_publication(&connect.channel, stream_id);
        Self {
            connect,
            phase: Phase::Adding(pending),
            publication: None,
            counter_pending: Some(counter),
            counter: None,
            outbox: Outbox::default(),
            principal: Vec::new(),
            listing: None,
            deadline: Some(now.mono + timeout),
            next_attempt: now.mono,
            // Clients that know no ping complain of one that comes while they connect.
            next_ping: now.mono + ping_interval,
            is_rejected: false,
            abort_reason: None,
        }
    }

    pub(crate) const fn id(&self) -> i64 {
        self.connect.session_id
    }

    /// The image on which the client's requests arrive.
    pub(crate) const fn image(&self) -> CorrelationId {
        self.connect.image
    }

    /// The credentials that the client has sent last.
    pub(crate) fn credentials(&self) -> &[u8] {
        &self.connect.credentials
    }

    pub(crate) const fn is_rejected(&self) -> bool {
        self.is_rejected
    }

    pub(crate) const fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    pub(crate) const fn abort_reason(&self) -> Option<&'static str> {
        self.abort_reason
    }

    /// Called for each request. The first request shows that the client has received the response
    /// to its connect request. Returns whether the client may make requests.
    pub(crate) fn activate(&mut self) -> bool {
        if matches!(self.phase, Phase::Authenticated) {
            self.phase = Phase::Active;
        }
        matches!(self.phase, Phase::Active)
    }

    /// Ends the session without an error.
    pub(crate) fn close(&mut self) {
        self.phase = Phase::Ended;
    }

    /// Ends the session with an error. The conductor then rejects the client's request image.
    fn abort(&mut self, reason: &'static str) {
        self.abort_reason = Some(reason);
        self.phase = Phase::Ended;
    }

    pub(crate) fn on_challenge_response(
        &mut self,
        correlation_id: i64,
        answer: &[u8],
        authenticator: &mut dyn Authenticator,
        now: Now,
    ) {
        if !matches!(self.phase, Phase::Challenged { .. }) {
            return;
        }
        // The next response answers this message instead of the connect request.
        self.connect.correlation_id = correlation_id;
        self.connect.credentials = answer.to_vec();
        let verdict = authenticator.on_challenge_response(self.id(), answer, now);
        self.on_verdict(verdict, now);
    }

    /// Revokes the response publication: responses that the client has not read are lost.
    pub(crate) fn revoke(self) {
        if let Some(publication) = self.publication {
            publication.revoke();
        }
    }

    /// Time by which `do_work` has to be called again.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let deadline = self.deadline.unwrap_or(Nanos::MAX);
        match self.phase {
            Phase::NoSpace
            | Phase::Connected { .. }
            | Phase::Challenged { .. }
            | Phase::Authenticated
            | Phase::Rejected => deadline.min(self.next_attempt),
            Phase::Active => deadline.min(self.next_ping),
            _ => deadline,
        }
    }

    /// Runs one cycle. Returns the amount of work done.
    pub(crate) fn do_work(&mut self, context: &mut SessionContext<'_>) -> usize {
        self.poll_counter();
        let now = context.now;
        let mut done = match &mut self.phase {
            Phase::Adding(_) => self.await_publication(context),
            Phase::NoSpace => self.retry_publication(context),
            Phase::Connecting => self.await_connection(now),
            Phase::Connected { .. } => self.authenticate(context),
            Phase::Challenged { .. } => self.challenge(context),
            Phase::Authenticated => {
                self.send_connect_response(now, ControlResponseCode::Ok, self.id(), "")
            }
            Phase::Rejected => {
                let code = ArchiveErrorCode::AuthenticationRejected.code().into();
                self.send_connect_response(
                    now,
                    ControlResponseCode::Error,
                    code,
                    "authentication rejected",
                )
            }
            Phase::Active => self.send_queued(context),
            Phase::Ended => 0,
        };
        if matches!(self.phase, Phase::Authenticated | Phase::Active) && !self.is_connected() {
            self.close();
            done += 1;
        }
        if !self.has_ended() && self.deadline.is_some_and(|deadline| now.mono >= deadline) {
            self.abort("control session timed out");
            done += 1;
        }
        if self.outbox.has_overflowed() {
            self.abort("the client does not read its responses");
        }
        done
    }

    fn poll_counter(&mut self) {
        let Some(pending) = &mut self.counter_pending else { return };
        match pending.poll() {
            Ok(None) => {}
            Ok(Some(mut counter)) => {
                counter.set(self.connect.session_id);
                self.counter = Some(counter);
                self.counter_pending = None;
            }
            // The counter is for information only: the session continues without it.
            Err(_) => self.counter_pending = None,
        }
    }

    fn await_publication(&mut self, context: &SessionContext<'_>) -> usize {
        let Phase::Adding(pending) = &mut self.phase else { return 0 };
        match pending.poll() {
            Ok(None) => 0,
            Ok(Some(publication)) => {
                self.publication = Some(publication);
                self.deadline = Some(context.now.mono + context.connect_timeout);
                self.phase = Phase::Connecting;
                1
            }
            Err(AddError::Refused { code, .. })
                if code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE =>
            {
                // Aeron's driver refuses a channel for a moment while it closes an earlier endpoint
                // on the same port.
                let stream_id = StreamId(self.connect.stream_id);
                *pending =
                    context.client.add_exclusive_publication(&self.connect.channel, stream_id);
                1
            }
            Err(AddError::Refused { code, .. }) if code == ErrorCode::STORAGE_SPACE => {
                self.phase = Phase::NoSpace;
                self.next_attempt = context.now.mono + NO_SPACE_RETRY_INTERVAL;
                1
            }
            Err(_) => {
                self.abort("response channel is not valid");
                1
            }
        }
    }

    fn retry_publication(&mut self, context: &SessionContext<'_>) -> usize {
        if context.now.mono < self.next_attempt {
            return 0;
        }
        let stream_id = StreamId(self.connect.stream_id);
        let pending = context.client.add_exclusive_publication(&self.connect.channel, stream_id);
        self.phase = Phase::Adding(pending);
        1
    }

    fn is_connected(&self) -> bool {
        self.publication.as_ref().is_some_and(ExclusivePublication::is_connected)
    }

    fn await_connection(&mut self, now: Now) -> usize {
        if !self.is_connected() {
            return 0;
        }
        self.phase = Phase::Connected { is_submitted: false };
        self.next_attempt = now.mono;
        1
    }

    fn authenticate(&mut self, context: &mut SessionContext<'_>) -> usize {
        let now = context.now;
        if self.connect.version.major() != CONTROL_PROTOCOL_VERSION.major() {
            // The phase stays the same, so that the response is repeated until the deadline.
            let text = "client and archive have different major versions of the control protocol";
            return self.send_connect_response(now, ControlResponseCode::Error, self.id(), text);
        }
        let Phase::Connected { is_submitted } = &mut self.phase else { return 0 };
        let is_first = !std::mem::replace(is_submitted, true);
        let id = self.connect.session_id;
        let verdict = if is_first && let Some(key) = self.key() {
            context.authenticator.on_connect_with_key(id, key, &self.connect.credentials, now)
        } else if is_first {
            context.authenticator.on_connect(id, &self.connect.credentials, now)
        } else {
            context.authenticator.poll(id, now)
        };
        // Sets a wake-up time, so that even an idle archive keeps polling the authenticator while
        // the verdict is pending.
        self.next_attempt = now.mono + RESEND_INTERVAL;
        let is_decided = verdict != Verdict::Pending;
        self.on_verdict(verdict, now);
        usize::from(is_decided)
    }

    pub(crate) const fn key(&self) -> Option<&Identity> {
        self.connect.key.as_ref()
    }

    fn on_verdict(&mut self, verdict: Verdict, now: Now) {
        match verdict {
            Verdict::Pending => return,
            Verdict::Accepted { principal } => {
                self.principal = principal;
                self.deadline = None;
                self.phase = Phase::Authenticated;
            }
            Verdict::Challenged { challenge } => {
                // Each client gets only one challenge.
                if !matches!(self.phase, Phase::Challenged { .. }) {
                    self.phase = Phase::Challenged { challenge: Some(challenge) };
                }
            }
            Verdict::Rejected => {
                self.is_rejected = true;
                self.phase = Phase::Rejected;
            }
        }
        self.next_attempt = now.mono;
    }

    fn challenge(&mut self, context: &mut SessionContext<'_>) -> usize {
        let (control_session_id, correlation_id) = (self.id(), self.connect.correlation_id);
        let Phase::Challenged { challenge } = &mut self.phase else { return 0 };
        if let Some(encoded_challenge) = challenge.take() {
            let bytes = encode(&Challenge {
                control_session_id,
                correlation_id,
                version: CONTROL_PROTOCOL_VERSION,
                encoded_challenge: &encoded_challenge,
            });
            if matches!(self.send(&bytes), SendResult::BackPressured) {
                self.phase = Phase::Challenged { challenge: Some(encoded_challenge) };
            }
            return 1;
        }
        let verdict = context.authenticator.poll(control_session_id, context.now);
        self.next_attempt = context.now.mono + RESEND_INTERVAL;
        let is_decided = verdict != Verdict::Pending;
        self.on_verdict(verdict, context.now);
        usize::from(is_decided)
    }

    /// Sends the response to the connect request, if [`RESEND_INTERVAL`] has passed since the last
    /// one.
    fn send_connect_response(
        &mut self,
        now: Now,
        code: ControlResponseCode,
        relevant_id: i64,
        text: &str,
    ) -> usize {
        if now.mono < self.next_attempt {
            return 0;
        }
        self.next_attempt = now.mono + RESEND_INTERVAL;
        let bytes = response(self.id(), self.connect.correlation_id, relevant_id, code, text);
        self.send(&bytes);
        1
    }

    fn send_queued(&mut self, context: &SessionContext<'_>) -> usize {
        let mut done = 0;
        // `should_inject` injects a fault in simulation tests, and otherwise returns false.
        while done < SEND_LIMIT && !should_inject(Point::AnswersLeft) {
            let Some(bytes) = self.outbox.front(context.completed_sync) else { break };
            let result = match &mut self.publication {
                Some(publication) => send(publication, bytes),
                None => SendResult::Closed,
            };
            if !matches!(result, SendResult::BackPressured) {
                self.outbox.pop();
                done += 1;
            }
            self.on_send_result(&result, context.now, context.connect_timeout);
            if !matches!(result, SendResult::Sent) {
                return done;
            }
        }
        if context.now.mono >= self.next_ping {
            self.next_ping = context.now.mono + context.ping_interval;
            let result = self.send(&encode(&Ping { control_session_id: self.id() }));
            self.on_send_result(&result, context.now, context.connect_timeout);
            done += 1;
        }
        done
    }

    /// Sends one message of a listing, bypassing the outbox; returns whether it was sent.
    pub(crate) fn send_listing_message(
        &mut self,
        bytes: &[u8],
        context: &SessionContext<'_>,
    ) -> bool {
        let result = self.send(bytes);
        self.on_send_result(&result, context.now, context.connect_timeout);
        matches!(result, SendResult::Sent)
    }

    /// Whether a listing may send its messages. It has to wait until the outbox is empty.
    pub(crate) fn may_send_listing(&self) -> bool {
        matches!(self.phase, Phase::Active) && self.outbox.is_empty()
    }

    /// Sets the deadline at the first failed send, and removes it at the next successful one.
    fn on_send_result(&mut self, result: &SendResult, now: Now, timeout: Nanos) {
        match result {
            SendResult::Sent => self.deadline = None,
            SendResult::BackPressured => {
                self.deadline.get_or_insert(now.mono + timeout);
            }
            SendResult::Closed => self.close(),
        }
    }

    fn send(&mut self, bytes: &[u8]) -> SendResult {
        self.publication.as_mut().map_or(SendResult::Closed, |publication| send(publication, bytes))
    }

    /// Queues an error response.
    pub(crate) fn refuse(&mut self, correlation_id: i64, refusal: &Refusal) {
        let id = self.id();
        self.outbox.push_error(id, correlation_id, refusal);
    }

    /// Queues a success response, to be sent once the catalog sync with the number `barrier` has
    /// completed. With 0 the response does not wait for a sync.
    pub(crate) fn confirm(&mut self, correlation_id: i64, relevant_id: i64, barrier: u64) {
        let id = self.id();
        self.outbox.push_ok(id, correlation_id, relevant_id, barrier);
    }
}

fn send(publication: &mut ExclusivePublication, bytes: &[u8]) -> SendResult {
    match publication.offer(bytes) {
        Ok(_) => SendResult::Sent,
        Err(OfferError::BackPressured | OfferError::AdminAction) => SendResult::BackPressured,
        // The message is too long for the publication's terms. It is dropped, because it could not
        // be sent later either.
        Err(OfferError::MessageTooLong { .. }) => SendResult::Sent,
        Err(_) => SendResult::Closed,
    }
}
