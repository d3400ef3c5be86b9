//! Opens a session with the cluster.
//!
//! ```text
//! add the egress subscription and the ingress publications
//!   --> a publication is connected --> SessionConnectRequest --> answer
//! answer: OK                             --> Session
//!         REDIRECT                       --> connect to the leader, request again
//!         Challenge                      --> ChallengeResponse, wait for the next answer
//!         ERROR, AUTHENTICATION_REJECTED --> SessionError
//! ```

use std::net::SocketAddr;

use client::{
    Action, AddError, CorrelationId, ErrorCode, FragmentAssembler, Handle, Pending, Subscription,
};
use runtime::{Nanos, Now, Work};
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::ingress::{ChallengeResponse, SessionConnectRequest};
use wire::message::Message;
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::credentials::Credentials;
use crate::egress::{Answer, decode_answer, poll_images};
use crate::endpoints::parse_endpoints;
use crate::error::SessionError;
use crate::ingress::{Ingress, Route, describe_routes};
use crate::session::{Session, SessionOpened};

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 10;
/// Time until the next attempt if the driver could not open the egress port, or if a redirect did
/// not contain the endpoint of the leader.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(20);
/// After a redirect, the publication to the leader must be connected within the message timeout
/// divided by this number. Otherwise the client asks all members again, because the leader may have
/// failed shortly before the redirect.
const LEADER_TIMEOUT_DIVISOR: i64 = 5;

/// Maximum length of the client's name in characters; the rest is cut off. Aeron's client refuses a
/// longer name. The leader puts the name into the label of the session's counter, and labels have
/// at most 380 bytes.
const NAME_LENGTH_MAX: usize = 100;

/// State of the caller that each pass needs.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    pub(crate) handle: &'a Handle,
    pub(crate) credentials: &'a mut dyn Credentials,
}

/// A session that is being opened.
pub(crate) struct Connect {
    started: Nanos,
    ingress: Ingress,
    /// The ingress publications: one for each member, or a single one to the leader.
    routes: Vec<Route>,
    egress: Egress,
    egress_channel: String,
    assembler: FragmentAssembler,
    sent_request: Option<SentRequest>,
    next_request_at: Nanos,
    /// After a redirect: when to ask all members again, if the leader is not connected by then.
    leader_deadline: Option<Nanos>,
}

/// State of the egress subscription.
enum Egress {
    Pending(Pending<Subscription>),
    RetryAt(Nanos),
    Open(Box<Subscription>),
}

/// A request for a session that was sent and is not answered yet.
struct SentRequest {
    /// Index of the route on which the request was sent.
    route: usize,
    /// The id that the cluster's next answer will have.
    correlation_id: i64,
    /// The encoded response to a challenge, until it is sent.
    response: Option<Vec<u8>>,
}

/// Result of a pass.
pub(crate) enum Progress {
    Connecting(Box<Connect>, Work),
    Open(Box<Session>),
}

impl Connect {
    pub(crate) fn new(config: &Config, handle: &Handle, now: Now) -> Result<Self, SessionError> {
        let ingress = Ingress::new(config)?;
        let egress_channel = egress_channel(config)?;
        let routes = ingress.routes(handle, &config.ingress_endpoints)?;
        let stream_id = StreamId(config.egress_stream_id);
        let egress = Egress::Pending(handle.add_subscription(&egress_channel, stream_id));
        Ok(Self {
            started: now.mono,
            ingress,
            routes,
            egress,
            egress_channel,
            assembler: FragmentAssembler::new(),
            sent_request: None,
            next_request_at: now.mono,
            leader_deadline: None,
        })
    }

    pub(crate) fn poll(
        mut self: Box<Self>,
        context: &mut Context<'_>,
        now: Now,
    ) -> Result<Progress, SessionError> {
        let mut done = self.poll_egress(context, now)?;
        for route in &mut self.routes {
            done += usize::from(route.poll(&self.ingress, context.handle, now));
        }
        self.check_leader_deadline(context, now)?;
        done += self.request_session(context, now);
        done += self.answer_challenge();
        if let Some((image, answer)) = self.poll_answers() {
            return self.on_answer(image, answer, context, now);
        }
        let deadline = self.started + context.config.message_timeout;
        if now.mono >= deadline {
            return Err(self.timeout_error(context.config, now));
        }
        let due = self.routes.iter().map(Route::next_deadline).fold(deadline, Nanos::min);
        let due = match self.egress {
            Egress::RetryAt(at) => due.min(at),
            Egress::Pending(_) | Egress::Open(_) => due,
        };
        let due = self.leader_deadline.map_or(due, |at| due.min(at));
        let due = if now.mono < self.next_request_at { due.min(self.next_request_at) } else { due };
        Ok(Progress::Connecting(self, Work::done(done).due(due)))
    }

    fn poll_egress(&mut self, context: &Context<'_>, now: Now) -> Result<usize, SessionError> {
        match &mut self.egress {
            Egress::Pending(pending) => match pending.poll() {
                Ok(None) => return Ok(0),
                Ok(Some(subscription)) => self.egress = Egress::Open(Box::new(subscription)),
                Err(AddError::Refused { code, .. })
                    if code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE =>
                {
                    self.egress = Egress::RetryAt(now.mono + RETRY_INTERVAL);
                }
                Err(error) => return Err(SessionError::Egress(error)),
            },
            Egress::RetryAt(at) if *at <= now.mono => {
                let stream_id = StreamId(context.config.egress_stream_id);
                let pending = context.handle.add_subscription(&self.egress_channel, stream_id);
                self.egress = Egress::Pending(pending);
            }
            Egress::RetryAt(_) | Egress::Open(_) => return Ok(0),
        }
        Ok(1)
    }

    /// Requests a session on the first route that is connected, unless a request waits for its
    /// answer. A request counts as lost once its route is disconnected. Returns the number of
    /// requests sent.
    fn request_session(&mut self, context: &mut Context<'_>, now: Now) -> usize {
        if let Some(request) = &self.sent_request
            && self.routes[request.route].connected_publication().is_none()
        {
            self.sent_request = None;
        }
        if self.sent_request.is_some() || now.mono < self.next_request_at {
            return 0;
        }
        let Egress::Open(egress) = &self.egress else { return 0 };
        let mut routes = self.routes.iter_mut().enumerate();
        let connected =
            routes.find_map(|(index, route)| Some((index, route.connected_publication()?)));
        let Some((route, publication)) = connected else { return 0 };
        let Some(response_channel) = egress.resolved_channel() else { return 0 };
        let correlation_id = context.handle.next_correlation_id().0;
        let client_info = client_info(&context.config.name);
        let request = SessionConnectRequest {
            correlation_id,
            response_stream_id: context.config.egress_stream_id,
            version: CLIENT_PROTOCOL_VERSION,
            response_channel: response_channel.as_bytes(),
            encoded_credentials: &context.credentials.encoded(),
            client_info: client_info.as_bytes(),
        };
        if publication.offer(&encode(&request)).is_err() {
            return 0;
        }
        self.sent_request = Some(SentRequest { route, correlation_id, response: None });
        // From now on only the message timeout applies. The cluster may be slow, and a second
        // request would open a second session.
        self.leader_deadline = None;
        1
    }

    /// After a redirect, asks all members again if the leader is not connected in time.
    fn check_leader_deadline(
        &mut self,
        context: &Context<'_>,
        now: Now,
    ) -> Result<(), SessionError> {
        if self.leader_deadline.is_some_and(|at| at <= now.mono) {
            self.leader_deadline = None;
            self.routes = self.ingress.routes(context.handle, &context.config.ingress_endpoints)?;
        }
        Ok(())
    }

    /// Sends the response to a challenge, if one waits to be sent. Returns the number of messages
    /// sent.
    fn answer_challenge(&mut self) -> usize {
        let Some(SentRequest { route, response, .. }) = &mut self.sent_request else { return 0 };
        let Some(message) = response else { return 0 };
        let Some(publication) = self.routes[*route].connected_publication() else { return 0 };
        if publication.offer(message).is_err() {
            return 0;
        }
        *response = None;
        1
    }

    /// Reads messages until one is the answer to the request. Returns the answer, and the
    /// correlation id of the egress image that contained it.
    fn poll_answers(&mut self) -> Option<(CorrelationId, Answer)> {
        let Egress::Open(egress) = &mut self.egress else { return None };
        let expected_id = self.sent_request.as_ref().map(|request| request.correlation_id);
        let mut received = None;
        poll_images(egress, &mut self.assembler, FRAGMENT_LIMIT, |image, message| {
            if received.is_some() {
                // `Break` ended only the poll of the image with the answer. `Abort` leaves the
                // messages of the other images unread.
                return Action::Abort;
            }
            received =
                expected_id.and_then(|id| decode_answer(message, id)).map(|answer| (image, answer));
            if received.is_some() { Action::Break } else { Action::Continue }
        });
        received
    }

    fn on_answer(
        mut self: Box<Self>,
        image: CorrelationId,
        answer: Answer,
        context: &mut Context<'_>,
        now: Now,
    ) -> Result<Progress, SessionError> {
        match answer {
            Answer::Opened {
                session_id,
                leadership_term_id,
                leader_member_id,
                leader_heartbeat_timeout_ns,
                longest_message,
            } => {
                let opened = SessionOpened {
                    session_id,
                    leadership_term_id,
                    leader_member_id,
                    leader_heartbeat_timeout: leader_heartbeat_timeout_ns.map(Nanos),
                    longest_message,
                    image,
                };
                return Ok((*self).open(opened, context.config, now));
            }
            Answer::Redirect { leader_member_id, endpoints } => {
                self.redirect(leader_member_id, &endpoints, context, now)?;
            }
            Answer::Refused { detail } => return Err(SessionError::Refused { detail }),
            Answer::AuthenticationRejected { detail } => {
                return Err(SessionError::AuthenticationRejected { detail });
            }
            Answer::Challenge { session_id, challenge } => {
                let correlation_id = context.handle.next_correlation_id().0;
                let response = encode(&ChallengeResponse {
                    correlation_id,
                    cluster_session_id: session_id,
                    encoded_credentials: &context.credentials.on_challenge(&challenge),
                });
                if let Some(request) = &mut self.sent_request {
                    request.correlation_id = correlation_id;
                    request.response = Some(response);
                }
            }
        }
        Ok(Progress::Connecting(self, Work::done(1)))
    }

    /// Connects to the leader that the redirect names. If the redirect does not contain the
    /// endpoint of the leader, asks all members again after [`RETRY_INTERVAL`].
    fn redirect(
        &mut self,
        leader: i32,
        endpoints: &str,
        context: &Context<'_>,
        now: Now,
    ) -> Result<(), SessionError> {
        self.sent_request = None;
        let leader_timeout = Nanos(context.config.message_timeout.0 / LEADER_TIMEOUT_DIVISOR);
        self.leader_deadline = Some(now.mono + leader_timeout);
        let existing = std::mem::take(&mut self.routes);
        self.routes = match self.ingress.route_to(context.handle, leader, endpoints, existing) {
            Ok(route) => vec![route],
            Err(_) => {
                self.next_request_at = now.mono + RETRY_INTERVAL;
                self.ingress.routes(context.handle, &context.config.ingress_endpoints)?
            }
        };
        Ok(())
    }

    /// Creates the session that the leader has opened, and closes the routes to other members.
    fn open(mut self, opened: SessionOpened, config: &Config, now: Now) -> Progress {
        // There always is a request here, because only its answer opens a session.
        let route = self.sent_request.as_ref().map_or(0, |request| request.route);
        let publication = self.routes.swap_remove(route).into_publication();
        let Egress::Open(egress) = self.egress else {
            unreachable!("the egress subscription is open");
        };
        let session =
            Session::new(opened, config, self.ingress, publication, *egress, self.assembler, now);
        Progress::Open(Box::new(session))
    }

    fn timeout_error(&self, config: &Config, now: Now) -> SessionError {
        let step = match (&self.egress, &self.sent_request) {
            (Egress::Pending(_) | Egress::RetryAt(_), _) => "waiting for the egress subscription",
            (Egress::Open(_), None) => "waiting for a member to be connected",
            (Egress::Open(_), Some(_)) if is_egress_unreachable(config) => {
                "waiting for the answer to the request. The egress endpoint is a loopback address, \
                 which members on other hosts cannot reach: set an address of this host in \
                 aeron.cluster.egress.channel"
            }
            (Egress::Open(_), Some(_)) => "waiting for the answer to the request",
        };
        let (waited, tried) = (now.mono - self.started, describe_routes(&self.routes));
        SessionError::ConnectTimeout { waited, step, tried }
    }
}

/// The configured egress channel with `rejoin=false`. Otherwise the driver could replace a lost
/// image by a new one that begins later in the stream, without the messages in between.
fn egress_channel(config: &Config) -> Result<String, SessionError> {
    let channel = &config.egress_channel;
    let uri = ChannelUri::parse(channel).map_err(|error| SessionError::Channel {
        channel: channel.clone(),
        cause: error.to_string(),
    })?;
    let uri = if uri.is_udp() { uri.with(key::REJOIN, false) } else { uri };
    Ok(uri.to_string())
}

/// Whether the egress endpoint is a loopback address, while the address of some member is not.
fn is_egress_unreachable(config: &Config) -> bool {
    let is_loopback = |endpoint: &str| {
        let address = endpoint.parse::<SocketAddr>();
        endpoint.starts_with("localhost:") || address.is_ok_and(|it| it.ip().is_loopback())
    };
    let egress = ChannelUri::parse(&config.egress_channel);
    let members = parse_endpoints(&config.ingress_endpoints).unwrap_or_default();
    egress.is_ok_and(|uri| uri.value(key::ENDPOINT).is_some_and(is_loopback))
        && members.iter().any(|member| !is_loopback(&member.endpoint))
}

/// Describes the client in Aeron's format, with `coracle` in place of a commit hash.
fn client_info(name: &str) -> String {
    let name: String = name.chars().filter(char::is_ascii).take(NAME_LENGTH_MAX).collect();
    format!("name={name} version={} commit=coracle", env!("CARGO_PKG_VERSION"))
}

/// Encodes a message into a new buffer. Use this only for rare messages, because it allocates.
pub(crate) fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = vec![0; message.encoded_length()];
    let result = message.encode(&mut bytes);
    assert!(result.is_ok(), "cannot encode a message of known length: {result:?}");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_client_name_is_cut_off() {
        let info = client_info(&"n".repeat(5_000));
        let expected = format!("name={} version=", "n".repeat(100));
        assert!(info.starts_with(&expected), "{info}");
    }

    #[test]
    fn the_default_egress_channel_is_unreachable_only_for_members_with_other_addresses() {
        let is_unreachable = |endpoints: &str, egress: Option<&str>| {
            let mut config = Config { ingress_endpoints: endpoints.into(), ..Config::default() };
            config.egress_channel = egress.map_or(config.egress_channel, str::to_string);
            is_egress_unreachable(&config)
        };
        assert!(is_unreachable("0=10.0.0.1:9002,1=orders:9102", None));
        assert!(!is_unreachable("0=127.0.0.1:9002,1=localhost:9102,2=[::1]:9202", None));
        assert!(!is_unreachable("0=10.0.0.1:9002", Some("aeron:udp?endpoint=10.0.0.9:0")));
    }
}
