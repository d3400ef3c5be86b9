//! Connects to an archive and opens a control session.
//!
//! ```text
//! SessionId -> Subscription -> Publication -> Connect -> Exchange: session -> Exchange: archive id
//!                                                         ^  challenge  |
//!                                                         '-------------'
//! ```
//! No session id is requested if a channel has one, or if the response channel has
//! `control-mode=response`. No archive id is requested from archives with a control protocol below
//! 1.11. One deadline covers all phases.

use client::{
    AddError, ClientError, CorrelationId, ErrorCode, ExclusivePublication, FragmentAssembler,
    Handle, OfferError, Pending, Subscription,
};
use runtime::{Nanos, Now};
use wire::archive::CONTROL_PROTOCOL_VERSION;
use wire::archive::CONTROL_PROTOCOL_VERSION_WITH_ARCHIVE_ID;
use wire::archive::request::{ArchiveIdRequest, AuthConnectRequest, ChallengeResponse};
use wire::archive::response::{ControlResponse, ControlResponseCode, Response};
use wire::message::Message;
use wire::position::{SessionId, StreamId};
use wire::uri::ChannelUri;

use crate::archive_client::{ArchiveClient, Session};
use crate::config::Config;
use crate::credentials::Credentials;
use crate::error::ConnectError;
use crate::inbox::archive_error;

/// Maximum number of fragments per poll.
const FRAGMENT_LIMIT: usize = 10;
/// Maximum length of the client name in characters; the rest is cut off. The name appears in the
/// label of a counter of the archive, and labels have at most 380 bytes.
const NAME_LENGTH_MAX: usize = 100;
/// If the driver has no space for the publication's log buffer, the client requests the publication
/// again after this time. The driver logs an error for each attempt.
const NO_SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// A client that is connecting to its archive.
#[must_use]
pub struct Connecting {
    config: Config,
    handle: Handle,
    credentials: Box<dyn Credentials>,
    started: Nanos,
    control_channel: ChannelUri,
    response_channel: ChannelUri,
    phase: Phase,
    assembler: FragmentAssembler,
    /// The response that [`Connecting::poll_response`] has found, until the exchange handles it.
    received: Option<DecodedResponse>,
}

enum Phase {
    SessionId(Pending<SessionId>),
    Subscription(Pending<Subscription>),
    Publication(Subscription, Pending<ExclusivePublication>),
    /// The driver has no space for the log of the publication. The publication is requested again
    /// at this time.
    NoSpace(Subscription, Nanos),
    /// Waits until the publication is connected and the response port is known, then encodes the
    /// connect request.
    Connect(Subscription, ExclusivePublication),
    /// Sends a message, then waits for its response.
    Exchange(Exchange),
    Ended,
}

/// A request on the control stream, and the response that the client waits for.
struct Exchange {
    subscription: Subscription,
    publication: ExclusivePublication,
    correlation_id: CorrelationId,
    /// The message, until it is sent.
    message: Option<Vec<u8>>,
    awaited: AwaitedResponse,
}

/// The response that the client waits for. `Session` is the response to the connect request, or to
/// the client's answer to a challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AwaitedResponse {
    Session,
    ArchiveId { control_session_id: i64 },
}

/// A decoded response. In the response to an [`ArchiveIdRequest`], `relevant_id` is the archive id.
enum DecodedResponse {
    Ok { control_session_id: i64, relevant_id: i64, supports_archive_id: bool },
    Challenge { control_session_id: i64, challenge: Vec<u8> },
    Failed(ConnectError),
}

impl Connecting {
    pub(crate) fn new(
        config: Config,
        credentials: Box<dyn Credentials>,
        handle: &Handle,
        now: Now,
    ) -> Result<Self, ConnectError> {
        let mut control = parse(&config.control_channel)?;
        let mut response = parse(&config.response_channel)?;
        add_defaults(&config, &mut control);
        add_defaults(&config, &mut response);
        let stream_id = StreamId(config.control_stream_id);
        // The client must receive only its own responses. With `control-mode=response`, the
        // parameter `response-correlation-id` ensures this. In other modes, a session id does. If
        // neither channel is configured with a session id, the driver assigns one for both.
        let needs_no_session_id =
            has_response_mode(&response) || control.has("session-id") || response.has("session-id");
        let phase = if needs_no_session_id {
            let subscription = add_subscription(&config, &response, handle);
            Phase::Subscription(subscription)
        } else {
            Phase::SessionId(handle.next_session_id(stream_id))
        };
        Ok(Self {
            config,
            handle: handle.clone(),
            credentials,
            started: now.mono,
            control_channel: control,
            response_channel: response,
            phase,
            assembler: FragmentAssembler::new(),
            received: None,
        })
    }

    /// When the attempt times out. Until then, call [`Connecting::poll`] after each poll of the
    /// client of the driver.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.started + self.config.message_timeout
    }

    /// Advances the attempt as far as possible without blocking. Returns the archive client once it
    /// has a session. Must not be called again after that.
    ///
    /// The caller must also poll the client of the driver, which receives the driver's responses.
    ///
    /// # Errors
    /// See [`ConnectError`]. The attempt has ended, and must not be polled again.
    pub fn poll(&mut self, now: Now) -> Result<Option<ArchiveClient>, ConnectError> {
        loop {
            let phase = std::mem::replace(&mut self.phase, Phase::Ended);
            match self.advance(phase, now)? {
                Step::Wait(phase) => {
                    let waiting_for = phase.timeout_reason();
                    self.phase = phase;
                    return self.check_deadline(now, waiting_for);
                }
                Step::Next(phase) => self.phase = phase,
                Step::Done(client) => return Ok(Some(*client)),
            }
        }
    }

    /// Fails the attempt if it has timed out, or if the client of the driver has ended.
    fn check_deadline(
        &mut self,
        now: Now,
        waiting_for: &'static str,
    ) -> Result<Option<ArchiveClient>, ConnectError> {
        if self.handle.is_closed() {
            self.phase = Phase::Ended;
            return Err(self.control_error(AddError::Client(ClientError::Closed)));
        }
        let waited = now.mono - self.started;
        if now.mono < self.deadline() {
            return Ok(None);
        }
        self.phase = Phase::Ended;
        let (channel, stream_id) =
            (channel_for_errors(&self.control_channel), self.config.control_stream_id);
        Err(ConnectError::Timeout { channel, stream_id, waiting_for, waited })
    }

    fn advance(&mut self, phase: Phase, now: Now) -> Result<Step, ConnectError> {
        match phase {
            Phase::SessionId(pending) => self.on_session_id(pending),
            Phase::Subscription(pending) => self.on_subscription(pending),
            Phase::Publication(subscription, pending) => {
                self.on_publication(subscription, pending, now)
            }
            Phase::NoSpace(subscription, retry_at) if now.mono < retry_at => {
                Ok(Step::Wait(Phase::NoSpace(subscription, retry_at)))
            }
            Phase::NoSpace(subscription, _) => {
                Ok(Step::Next(Phase::Publication(subscription, self.add_publication())))
            }
            Phase::Connect(subscription, publication) => {
                Ok(self.connect(subscription, publication))
            }
            Phase::Exchange(exchange) => self.exchange(exchange, now),
            Phase::Ended => Err(ConnectError::Disconnected {
                channel: channel_for_errors(&self.control_channel),
            }),
        }
    }

    fn on_session_id(&mut self, mut pending: Pending<SessionId>) -> Result<Step, ConnectError> {
        let Some(session_id) = pending.poll().map_err(|error| self.control_error(error))? else {
            return Ok(Step::Wait(Phase::SessionId(pending)));
        };
        self.control_channel.set("session-id", session_id.0);
        self.response_channel.set("session-id", session_id.0);
        let pending = add_subscription(&self.config, &self.response_channel, &self.handle);
        Ok(Step::Next(Phase::Subscription(pending)))
    }

    fn on_subscription(
        &mut self,
        mut pending: Pending<Subscription>,
    ) -> Result<Step, ConnectError> {
        let subscription = match pending.poll() {
            Ok(Some(subscription)) => subscription,
            Ok(None) => return Ok(Step::Wait(Phase::Subscription(pending))),
            Err(error) if is_temporary(&error) => {
                let retry = add_subscription(&self.config, &self.response_channel, &self.handle);
                return Ok(Step::Wait(Phase::Subscription(retry)));
            }
            Err(cause) => {
                let channel = channel_for_errors(&self.response_channel);
                return Err(ConnectError::Driver { channel, cause });
            }
        };
        if has_response_mode(&self.response_channel) {
            let id = subscription.registration_id();
            self.control_channel.set("response-correlation-id", id.0);
        }
        let pending = self.add_publication();
        Ok(Step::Next(Phase::Publication(subscription, pending)))
    }

    fn add_publication(&self) -> Pending<ExclusivePublication> {
        let stream_id = StreamId(self.config.control_stream_id);
        self.handle.add_exclusive_publication(&self.control_channel.to_string(), stream_id)
    }

    fn on_publication(
        &mut self,
        subscription: Subscription,
        mut pending: Pending<ExclusivePublication>,
        now: Now,
    ) -> Result<Step, ConnectError> {
        match pending.poll() {
            Ok(Some(publication)) => Ok(Step::Next(Phase::Connect(subscription, publication))),
            Ok(None) => Ok(Step::Wait(Phase::Publication(subscription, pending))),
            Err(error) if is_temporary(&error) => {
                Ok(Step::Wait(Phase::Publication(subscription, self.add_publication())))
            }
            Err(error) if error.is_no_space() => {
                Ok(Step::Wait(Phase::NoSpace(subscription, now.mono + NO_SPACE_RETRY_INTERVAL)))
            }
            Err(error) => Err(self.control_error(error)),
        }
    }

    fn connect(&mut self, subscription: Subscription, publication: ExclusivePublication) -> Step {
        if !publication.is_connected() {
            return Step::Wait(Phase::Connect(subscription, publication));
        }
        let Some(channel) = subscription.resolved_channel() else {
            return Step::Wait(Phase::Connect(subscription, publication));
        };
        let correlation_id = self.handle.next_correlation_id();
        let credentials = self.credentials.credentials();
        let credentials = self.credentials_or_secret(credentials);
        let info = client_info(&self.config.client_name);
        let message = encode(&AuthConnectRequest {
            correlation_id: correlation_id.0,
            response_stream_id: self.config.response_stream_id,
            version: CONTROL_PROTOCOL_VERSION,
            response_channel: channel.as_bytes(),
            encoded_credentials: &credentials,
            client_info: info.as_bytes(),
        });
        Step::Next(Phase::Exchange(Exchange {
            subscription,
            publication,
            correlation_id,
            message: Some(message),
            awaited: AwaitedResponse::Session,
        }))
    }

    /// Returns `credentials`, or the configured secret if `credentials` is empty.
    fn credentials_or_secret(&self, credentials: Vec<u8>) -> Vec<u8> {
        if credentials.is_empty() { self.config.secret.bytes().to_vec() } else { credentials }
    }

    fn exchange(&mut self, mut exchange: Exchange, now: Now) -> Result<Step, ConnectError> {
        if let Some(message) = exchange.message.take() {
            match exchange.publication.offer(&message) {
                Ok(_) => {}
                Err(OfferError::AdminAction) => {
                    exchange.message = Some(message);
                    return Ok(Step::Next(Phase::Exchange(exchange)));
                }
                // After a short disconnection, the stream may connect again before the deadline.
                Err(OfferError::BackPressured | OfferError::NotConnected) => {
                    exchange.message = Some(message);
                    return Ok(Step::Wait(Phase::Exchange(exchange)));
                }
                Err(OfferError::MessageTooLong { length, max }) => {
                    let what = "request with credentials";
                    return Err(self.control_error(AddError::TooLong { what, length, max }));
                }
                Err(_) => {
                    return Err(ConnectError::Disconnected {
                        channel: channel_for_errors(&self.control_channel),
                    });
                }
            }
        }
        self.poll_response(&mut exchange);
        match self.received.take() {
            None => Ok(Step::Wait(Phase::Exchange(exchange))),
            Some(response) => self.on_response(response, exchange, now),
        }
    }

    /// Polls the response stream. Stores the first response to the exchange in `received`.
    fn poll_response(&mut self, exchange: &mut Exchange) {
        let (assembler, received) = (&mut self.assembler, &mut self.received);
        let (id, control) = (exchange.correlation_id, &self.control_channel);
        exchange.subscription.controlled_poll(FRAGMENT_LIMIT, |fragment| {
            assembler.on_fragment_controlled(fragment, |message| {
                *received = decode_response(message.payload(), id, control);
                if received.is_some() { client::Action::Break } else { client::Action::Continue }
            })
        });
    }

    fn on_response(
        &mut self,
        response: DecodedResponse,
        exchange: Exchange,
        now: Now,
    ) -> Result<Step, ConnectError> {
        match (response, exchange.awaited) {
            (DecodedResponse::Failed(error), _) => Err(error),
            (DecodedResponse::Challenge { control_session_id, challenge }, _) => {
                let credentials = self.credentials.answer(&challenge);
                let credentials = self.credentials_or_secret(credentials);
                let correlation_id = self.handle.next_correlation_id();
                let message = encode(&ChallengeResponse {
                    control_session_id,
                    correlation_id: correlation_id.0,
                    encoded_credentials: &credentials,
                });
                Ok(next_exchange(exchange, correlation_id, message, AwaitedResponse::Session))
            }
            (
                DecodedResponse::Ok { control_session_id, supports_archive_id, .. },
                AwaitedResponse::Session,
            ) => {
                if !supports_archive_id {
                    return Ok(self.finish(exchange, control_session_id, None, now));
                }
                let correlation_id = self.handle.next_correlation_id();
                let correlation = correlation_id.0;
                let message =
                    encode(&ArchiveIdRequest { control_session_id, correlation_id: correlation });
                let awaited = AwaitedResponse::ArchiveId { control_session_id };
                Ok(next_exchange(exchange, correlation_id, message, awaited))
            }
            (
                DecodedResponse::Ok { relevant_id, .. },
                AwaitedResponse::ArchiveId { control_session_id },
            ) => Ok(self.finish(exchange, control_session_id, Some(relevant_id), now)),
        }
    }

    fn finish(
        &mut self,
        exchange: Exchange,
        control_session_id: i64,
        archive_id: Option<i64>,
        now: Now,
    ) -> Step {
        let Exchange { subscription, publication, .. } = exchange;
        let assembler = std::mem::take(&mut self.assembler);
        let session =
            Session { subscription, publication, assembler, control_session_id, archive_id };
        let timeout = self.config.message_timeout;
        Step::Done(Box::new(ArchiveClient::new(self.handle.clone(), session, timeout, now)))
    }

    fn control_error(&self, cause: AddError) -> ConnectError {
        ConnectError::Driver { channel: channel_for_errors(&self.control_channel), cause }
    }
}

enum Step {
    /// Nothing more can be done in this pass.
    Wait(Phase),
    /// The next phase can begin at once.
    Next(Phase),
    Done(Box<ArchiveClient>),
}

impl Phase {
    /// The event that has not happened yet, as a clause for the message of a timeout.
    fn timeout_reason(&self) -> &'static str {
        match self {
            Self::SessionId(_) => "the driver assigned no session id",
            Self::Subscription(_) => "the driver added no response subscription",
            Self::Publication(..) => "the driver added no control publication",
            Self::NoSpace(..) => "the driver had no storage space for the control publication",
            Self::Connect(_, publication) if publication.is_connected() => {
                "the port of the response channel was not resolved"
            }
            Self::Connect(..) => "no archive subscribed to the control stream",
            Self::Exchange(exchange) => match (exchange.message.is_some(), exchange.awaited) {
                (true, _) => "a request could not be sent",
                (false, AwaitedResponse::Session) => "the request to connect was not answered",
                (false, AwaitedResponse::ArchiveId { .. }) => "the archive did not report its id",
            },
            Self::Ended => "the attempt had ended",
        }
    }
}

fn next_exchange(
    exchange: Exchange,
    correlation_id: CorrelationId,
    message: Vec<u8>,
    awaited: AwaitedResponse,
) -> Step {
    let message = Some(message);
    Step::Next(Phase::Exchange(Exchange { correlation_id, message, awaited, ..exchange }))
}

/// Decodes a message; `None` if it is not the response to the request with this id.
fn decode_response(
    bytes: &[u8],
    id: CorrelationId,
    control: &ChannelUri,
) -> Option<DecodedResponse> {
    match Response::decode(bytes).ok()?? {
        Response::ControlResponse(response) if response.correlation_id == id.0 => {
            Some(decode_control_response(&response, control))
        }
        Response::Challenge(challenge) if challenge.correlation_id == id.0 => {
            Some(DecodedResponse::Challenge {
                control_session_id: challenge.control_session_id,
                challenge: challenge.encoded_challenge.to_vec(),
            })
        }
        _ => None,
    }
}

fn decode_control_response(
    response: &ControlResponse<'_>,
    control: &ChannelUri,
) -> DecodedResponse {
    let channel = channel_for_errors(control);
    if response.code == ControlResponseCode::Ok {
        return DecodedResponse::Ok {
            control_session_id: response.control_session_id,
            relevant_id: response.relevant_id,
            supports_archive_id: response.version.0 >= CONTROL_PROTOCOL_VERSION_WITH_ARCHIVE_ID.0,
        };
    }
    let cause = archive_error(response);
    // `cause.code` comes from `relevant_id`. An archive with a different major version puts the
    // control session id into that field, so in this case only the message is reported.
    if response.version.major() != CONTROL_PROTOCOL_VERSION.major() {
        return DecodedResponse::Failed(ConnectError::Version { channel, message: cause.message });
    }
    DecodedResponse::Failed(ConnectError::Refused { channel, cause })
}

/// The channel for error messages, without the ids that differ in each attempt. Repeated errors
/// then have the same text, and an error log counts them in one entry.
fn channel_for_errors(channel: &ChannelUri) -> String {
    channel.clone().without("session-id").without("response-correlation-id").to_string()
}

fn parse(channel: &str) -> Result<ChannelUri, ConnectError> {
    ChannelUri::parse(channel).map_err(|error| ConnectError::Channel {
        channel: channel.to_string(),
        cause: error.to_string(),
    })
}

/// Adds the configured term length, sparseness and MTU, unless the channel has them.
fn add_defaults(config: &Config, channel: &mut ChannelUri) {
    if !channel.has("term-length") {
        channel.set("term-length", config.term_length);
    }
    if !channel.has("sparse") {
        channel.set("sparse", config.is_term_sparse);
    }
    if let Some(mtu) = config.mtu_length.filter(|_| !channel.has("mtu")) {
        channel.set("mtu", mtu);
    }
}

fn has_response_mode(channel: &ChannelUri) -> bool {
    channel.value("control-mode") == Some("response")
}

/// Whether the driver refused a stream only because a socket on the same address is still being
/// closed. The caller then requests the stream again.
pub(crate) fn is_temporary(error: &AddError) -> bool {
    matches!(error, AddError::Refused { code, .. }
        if *code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE)
}

fn add_subscription(
    config: &Config,
    channel: &ChannelUri,
    handle: &Handle,
) -> Pending<Subscription> {
    handle.add_subscription(&channel.to_string(), StreamId(config.response_stream_id))
}

/// Describes this client in the format of Aeron's clients. They put a Git commit id after
/// `commit=`; this client puts `coracle` there.
fn client_info(name: &str) -> String {
    let name: String = name.chars().filter(char::is_ascii).take(NAME_LENGTH_MAX).collect();
    format!("name={name} version={} commit=coracle", env!("CARGO_PKG_VERSION"))
}

/// Encodes a message. If a field is longer than 1 GiB, the content is incomplete. The length is
/// still that of the whole message, so that the message is refused as too long.
pub(crate) fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = vec![0; message.encoded_length()];
    if let Ok(length) = message.encode(&mut bytes) {
        bytes.truncate(length);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use wire::archive::request::StopRecordingRequest;
    use wire::bytes::VARIABLE_LENGTH_MAX;

    use super::*;

    #[test]
    fn encoding_an_oversized_field_returns_the_full_length() {
        let channel = vec![0; VARIABLE_LENGTH_MAX + 1];
        let (control_session_id, correlation_id, stream_id) = (1, 2, 3);
        let channel = channel.as_slice();
        let request =
            StopRecordingRequest { control_session_id, correlation_id, stream_id, channel };
        assert!(encode(&request).len() > VARIABLE_LENGTH_MAX);
    }

    #[test]
    fn each_refused_attempt_has_the_same_error_text() {
        let refusal = |session_id: i32| {
            let control = ChannelUri::parse("aeron:udp?endpoint=localhost:8010").unwrap();
            let control = control.with("session-id", session_id);
            let response = ControlResponse {
                control_session_id: session_id.into(),
                correlation_id: session_id.into(),
                relevant_id: 10,
                code: ControlResponseCode::Error,
                version: CONTROL_PROTOCOL_VERSION,
                error_message: b"authentication rejected",
            };
            match decode_control_response(&response, &control) {
                DecodedResponse::Failed(error) => error.to_string(),
                _ => panic!("the response is an error"),
            }
        };
        assert_eq!(refusal(1), refusal(2));
        assert!(refusal(1).contains("localhost:8010"));
    }
}
