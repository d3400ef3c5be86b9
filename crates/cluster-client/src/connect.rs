//! Opens a session with the cluster.
//!
//! ```text
//! add the egress subscription and the ingress publications
//!   --> a publication is connected --> SessionConnectRequest --> answer
//! answer: OK                             --> Session
//!         REDIRECT                       --> connect to the leader, request again
//!         none for a while               --> request at another member too
//!         Challenge                      --> ChallengeResponse, wait for the next answer
//!         ERROR, AUTHENTICATION_REJECTED --> SessionError
//! ```
//! Any member may be sick, even the leader, so the client never waits for one alone. It has at most
//! one open request at each member, because a second one would open a second session there.

use std::net::SocketAddr;

use client::{
    Action, AddError, CorrelationId, ErrorCode, FragmentAssembler, Handle, Pending, Subscription,
};
use runtime::{Nanos, Now, Work};
use wire::bytes::SemanticVersion;
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::ingress::{ChallengeResponse, SessionConnectRequest};
use wire::message::Message;
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::credentials::Credentials;
use crate::egress::{Answer, decode_answer, poll_images};
use crate::endpoints::{AnnouncedEndpoints, parse_endpoints};
use crate::error::SessionError;
use crate::greeting::{response_channel, with_greeting};
use crate::ingress::{Ingress, Route, describe_routes};
use crate::session::{Session, SessionOpened};

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 10;
/// Time until the next attempt if the driver could not open the egress port, or if a redirect did
/// not contain the endpoint of the leader.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(20);
/// The client asks another member if it has no answer from the leader after this time.
pub const ASK_INTERVAL: Nanos = Nanos::from_millis(300);
/// A protocol version that every leader refuses. A request with it finds the leader, and opens no
/// session.
const INQUIRY_VERSION: SemanticVersion = SemanticVersion::new(255, 0, 0);

/// Maximum length of the client's name in characters; the rest is cut off. Aeron's client refuses a
/// longer name. The leader puts the name into the label of the session's counter, and labels have
/// at most 380 bytes.
const NAME_LENGTH_MAX: usize = 100;

/// State of the caller that each pass needs.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    pub(crate) handle: &'a Handle,
    pub(crate) credentials: &'a mut dyn Credentials,
    pub(crate) announced: &'a AnnouncedEndpoints,
}

/// A session that is being opened.
pub(crate) struct Connect {
    started: Nanos,
    ingress: Ingress,
    /// The ingress publications: one for each known member, or a single one to the leader.
    routes: Vec<Route>,
    egress: Egress,
    egress_channel: String,
    assembler: FragmentAssembler,
    /// Whether the client only wants to learn who leads: see [`Connect::inquiry`].
    is_inquiry: bool,
    requests: Vec<SentRequest>,
    /// The route to the leader, and its term, from a redirect until the request is sent there.
    leader: Option<(usize, i64)>,
    /// When the next member in turn is asked, and the route at which the search for it begins.
    next_request_at: Nanos,
    next_route: usize,
    /// When members that are not connected are tried at their announced endpoints too.
    widens_at: Nanos,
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
    /// The term in which that member leads, if a redirect has named it.
    leadership_term_id: Option<i64>,
    /// The id that the cluster's next answer will have.
    correlation_id: i64,
    /// The encoded response to a challenge, until it is sent.
    response: Option<Vec<u8>>,
}

/// Result of a pass.
pub(crate) enum Progress {
    Connecting(Box<Connect>, Work),
    Open(Box<Session>),
    Refused(Refusal),
}

/// The answer of a leader that opens no session.
pub(crate) struct Refusal {
    pub(crate) leadership_term_id: i64,
    /// The ingress endpoint at which the request has reached the leader.
    pub(crate) endpoint: String,
    pub(crate) detail: String,
}

impl Connect {
    pub(crate) fn new(config: &Config, handle: &Handle, now: Now) -> Result<Self, SessionError> {
        let config = &with_greeting(config, handle);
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
            is_inquiry: false,
            requests: Vec::new(),
            leader: None,
            next_request_at: now.mono,
            next_route: 0,
            widens_at: now.mono + ASK_INTERVAL,
        })
    }

    /// Like [`Connect::new`], with requests that the leader refuses. Asks first the member that the
    /// client knows as the leader of a term.
    pub(crate) fn inquiry(
        config: &Config,
        handle: &Handle,
        leader: Option<(i32, i64)>,
        now: Now,
    ) -> Result<Self, SessionError> {
        let connect = Self::new(config, handle, now)?;
        let route_to = |id| connect.routes.iter().position(|route| route.member_id == id);
        let leader = leader.and_then(|(id, term)| Some((route_to(id)?, term)));
        let next_request_at = now.mono + leader.map_or(Nanos(0), |_| ASK_INTERVAL);
        Ok(Self { is_inquiry: true, leader, next_request_at, ..connect })
    }

    pub(crate) fn poll(
        mut self: Box<Self>,
        context: &mut Context<'_>,
        now: Now,
    ) -> Result<Progress, SessionError> {
        let mut done = self.poll_egress(context, now)?;
        if now.mono >= self.widens_at {
            self.widens_at = Nanos::MAX;
            if self.routes.iter_mut().any(|route| route.connected_publication().is_none()) {
                let members = context.announced.members();
                self.ingress.add_missing_routes(context.handle, &members, &mut self.routes);
                done += 1;
            }
        }
        for route in &mut self.routes {
            done += usize::from(route.poll(&self.ingress, context.handle, now));
        }
        done += self.request_session(context, now);
        done += self.answer_challenge();
        if let Some((image, request, answer)) = self.poll_answers() {
            return self.on_answer(image, request, answer, context, now);
        }
        let deadline = self.started + context.config.message_timeout;
        if now.mono >= deadline {
            return Err(self.timeout_error(context.config, now));
        }
        let due = self
            .routes
            .iter()
            .map(Route::next_deadline)
            .fold(deadline.min(self.widens_at), Nanos::min);
        let due = match self.egress {
            Egress::RetryAt(at) => due.min(at),
            Egress::Pending(_) | Egress::Open(_) => due,
        };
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

    /// The route on which a request is due: that to the leader, or else that to the next connected
    /// member without an open request.
    fn choose_route(&mut self, now: Now) -> Option<usize> {
        let Self { routes, requests, leader, next_request_at, next_route, .. } = self;
        // A request counts as lost once its route is disconnected.
        let count = requests.len();
        requests.retain(|request| routes[request.route].connected_publication().is_some());
        if requests.len() < count {
            *next_request_at = now.mono;
        }
        let length = routes.len();
        let turns = if now.mono >= *next_request_at { length } else { 0 };
        let in_turn = (0..turns).map(|step| (*next_route + step) % length);
        leader.map(|(route, _)| route).into_iter().chain(in_turn).find(|&route| {
            routes[route].connected_publication().is_some()
                && requests.iter().all(|request| request.route != route)
        })
    }

    /// Sends a request for a session if one is due. Returns the number of requests sent.
    fn request_session(&mut self, context: &mut Context<'_>, now: Now) -> usize {
        let Some(route) = self.choose_route(now) else { return 0 };
        let Egress::Open(egress) = &self.egress else { return 0 };
        let Some(publication) = self.routes[route].connected_publication() else { return 0 };
        let Some(response_channel) = egress.resolved_channel().map(response_channel) else {
            return 0;
        };
        let correlation_id = context.handle.next_correlation_id().0;
        let client_info = client_info(&context.config.name);
        let request = SessionConnectRequest {
            correlation_id,
            response_stream_id: context.config.egress_stream_id,
            version: if self.is_inquiry { INQUIRY_VERSION } else { CLIENT_PROTOCOL_VERSION },
            response_channel: response_channel.as_bytes(),
            encoded_credentials: &context.credentials.encoded(),
            client_info: client_info.as_bytes(),
        };
        self.next_route = route + 1;
        if publication.offer(&encode(&request)).is_err() {
            return 0;
        }
        let leadership_term_id = self.leader.take_if(|it| it.0 == route).map(|(_, term)| term);
        self.requests.push(SentRequest {
            route,
            leadership_term_id,
            correlation_id,
            response: None,
        });
        self.next_request_at = now.mono + ASK_INTERVAL;
        1
    }

    /// Sends the responses to challenges that wait to be sent. Returns their number.
    fn answer_challenge(&mut self) -> usize {
        let mut count = 0;
        for SentRequest { route, response, .. } in &mut self.requests {
            let Some(publication) = self.routes[*route].connected_publication() else { continue };
            count += usize::from(response.take_if(|it| publication.offer(it).is_ok()).is_some());
        }
        count
    }

    /// Reads messages until one is the answer to a request. Returns the correlation id of the
    /// egress image that contained it, the request, and the answer.
    fn poll_answers(&mut self) -> Option<(CorrelationId, SentRequest, Answer)> {
        let Egress::Open(egress) = &mut self.egress else { return None };
        let mut received = None;
        poll_images(egress, &mut self.assembler, FRAGMENT_LIMIT, |image, message| {
            if received.is_some() {
                // `Break` ended only the poll of the image with the answer. `Abort` leaves the
                // messages of the other images unread.
                return Action::Abort;
            }
            received = self.requests.iter().enumerate().find_map(|(index, request)| {
                Some((image, index, decode_answer(message, request.correlation_id)?))
            });
            if received.is_some() { Action::Break } else { Action::Continue }
        });
        received.map(|(image, index, answer)| (image, self.requests.swap_remove(index), answer))
    }

    fn on_answer(
        mut self: Box<Self>,
        image: CorrelationId,
        request: SentRequest,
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
                log_identity,
                is_attachable,
                allows_batches,
                member_count,
            } => {
                member_count.into_iter().for_each(|count| context.announced.note_count(count));
                let opened = SessionOpened {
                    session_id,
                    leadership_term_id,
                    leader_member_id,
                    leader_heartbeat_timeout: leader_heartbeat_timeout_ns.map(Nanos),
                    longest_message,
                    log_identity,
                    is_attachable,
                    allows_batches,
                    image,
                };
                return Ok((*self).open(opened, request.route, context, now));
            }
            Answer::Redirect { leadership_term_id, leader_member_id, endpoints } => {
                context.announced.learn(endpoints.as_bytes());
                self.redirect((leader_member_id, leadership_term_id), &endpoints, context, now);
            }
            Answer::Refused { leadership_term_id, detail } => {
                let endpoint = self.routes[request.route].endpoint.clone();
                return Ok(Progress::Refused(Refusal { leadership_term_id, endpoint, detail }));
            }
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
                let response = Some(response);
                self.requests.push(SentRequest { correlation_id, response, ..request });
            }
        }
        Ok(Progress::Connecting(self, Work::done(1)))
    }

    /// Connects to the leader that the redirect names, unless a request is open there. If the
    /// redirect does not contain the endpoint of the leader, asks the next member after
    /// [`RETRY_INTERVAL`].
    fn redirect(
        &mut self,
        (leader, term): (i32, i64),
        endpoints: &str,
        context: &Context<'_>,
        now: Now,
    ) {
        let added =
            self.ingress.add_route_to(context.handle, (leader, endpoints), &mut self.routes);
        let Ok(route) = added else {
            self.next_request_at = now.mono + RETRY_INTERVAL;
            return;
        };
        self.next_request_at = now.mono + ASK_INTERVAL;
        // The client may know the leader under another name or address than the cluster does, and
        // may be unable to resolve the cluster's name for it.
        self.next_route = self
            .routes
            .iter()
            .position(|it| it.member_id == leader)
            .filter(|it| *it != route)
            .unwrap_or(self.next_route);
        let is_at_leader = |request: &SentRequest| {
            request.route == route || self.routes[request.route].member_id == leader
        };
        // An election has dropped a request of an earlier term, and an inquiry is safe to repeat.
        self.requests.retain_mut(|request| {
            !is_at_leader(request)
                || !self.is_inquiry && *request.leadership_term_id.get_or_insert(term) >= term
        });
        self.leader = (!self.requests.iter().any(is_at_leader)).then_some((route, term));
    }

    /// Creates the session that the leader has opened, and closes the routes to other members.
    fn open(
        mut self,
        opened: SessionOpened,
        route: usize,
        context: &Context<'_>,
        now: Now,
    ) -> Progress {
        let publication = self.routes.swap_remove(route).into_publication();
        let Egress::Open(egress) = self.egress else {
            unreachable!("the egress subscription is open");
        };
        let session =
            Session::new(opened, context, self.ingress, publication, *egress, self.assembler, now);
        Progress::Open(Box::new(session))
    }

    fn timeout_error(&self, config: &Config, now: Now) -> SessionError {
        let step = match (&self.egress, self.requests.first()) {
            (Egress::Pending(_) | Egress::RetryAt(_), _) => "waiting for the egress subscription",
            (Egress::Open(_), None) => "waiting for a member to be connected",
            (Egress::Open(_), Some(_)) if is_egress_unreachable(config) => {
                "waiting for the answer to the request. The egress endpoint is a loopback address, \
                 which members on other hosts cannot reach: set an address of this host in \
                 aeron.cluster.egress.channel"
            }
            (Egress::Open(_), Some(_)) => {
                "waiting for the answer to the request. Through NAT or a firewall, answers arrive \
                 only if the client and the members have the driver of a recent Coracle"
            }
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
