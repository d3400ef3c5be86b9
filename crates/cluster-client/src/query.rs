//! [`QueryClient`]: reads the state of a service without going through the log
//! (docs/services/queries.md).
//!
//! The client has a query session with each member, and sends queries to the followers in turn. A
//! query changes nothing, so the client repeats it at another member if its member is silent, or
//! busy with other queries. Every answer is linearizable, so the client uses the first one that
//! arrives. docs/internals/queries.md has the rules.

mod location;
mod member;
mod open;

use std::collections::{BTreeMap, VecDeque};

use client::{FragmentAssembler, ImageEvent, Pending, Subscription};
use runtime::{Nanos, Now, Work};
use wire::cluster::query::load::{BUSY, SlowQuery};
use wire::cluster::query::{
    AnswerStatus, PAYLOAD_LENGTH_MAX, QueryRequest, QueryResponse, SessionStatus, TERM_LENGTH,
    ToQueryClient, encode_into,
};
use wire::message::Message as _;
use wire::position::{Position, SessionId, StreamId};
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::credentials::Credentials;
use crate::endpoints::{AnnouncedEndpoints, MemberEndpoint};
use crate::error::SessionError;
use crate::greeting::{response_channel, with_greeting};
use crate::ingress::Ingress;
use crate::transport::Transport;
use member::{ConnectContext, Member};
use open::{Attempt, OpenQuery, attempt_timeout, is_renewal};

/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 256;
/// Interval at which the client checks for overdue answers, and repeats failed attempts.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(10);
/// Answers to queries use the egress stream id plus this offset, so that they can share an endpoint
/// with the egress of an ordinary cluster session.
const RESPONSE_STREAM_OFFSET: i32 = 1_000;

/// Options of a [`QueryClient`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryOptions {
    /// Must be random, and new for each client. Members identify the client by it.
    pub client_id: i64,
    /// The service that answers; 0 by default.
    pub service_id: i32,
    /// Maximum number of queries without a result; 4096 by default.
    pub window: usize,
    /// How long to wait for a silent member before another one is asked; 250 ms by default.
    pub attempt_timeout: Nanos,
    /// A query fails if it has no answer after this time; 10 s by default.
    pub timeout: Nanos,
}

impl QueryOptions {
    /// The default options. The caller must pass a random [`client_id`](Self::client_id).
    #[must_use]
    pub const fn new(client_id: i64) -> Self {
        let (attempt_timeout, timeout) = (Nanos::from_millis(250), Nanos::from_secs(10));
        Self { client_id, service_id: 0, window: 4_096, attempt_timeout, timeout }
    }
}

/// The service's answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryAnswer<'a> {
    /// The bytes that the service wrote.
    pub payload: &'a [u8],
    /// The log position up to which the service had executed the log when it answered.
    pub position: Position,
    /// The member that answered, by its id in the ingress endpoints; -1 without endpoints.
    pub member_id: i32,
}

/// Why a query has no answer. Queries change nothing, so it is always safe to repeat one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The message of each variant explains its fields.
pub enum QueryFailure {
    /// Both lengths are in bytes.
    #[error("query of {length} bytes exceeds the limit of {max}")]
    TooLong { length: usize, max: usize },
    #[error("{window} queries already wait for answers")]
    WindowFull { window: usize },
    /// Every member with an open session has reported that its service answers no queries.
    #[error("the service answers no queries: it has to implement ClusteredService::query")]
    Unsupported,
    #[error("the query was refused: {reason}")]
    Refused { reason: String },
    #[error("the cluster refused the credentials")]
    AuthenticationRejected,
    /// `members` is the text of [`QueryClient::describe_members`].
    #[error("no member answered the query within {} ms: {members}", waited.0 / 1_000_000)]
    Timeout { waited: Nanos, members: String },
}

/// Sends linearizable queries to any member of a cluster. Never blocks: the caller calls
/// [`QueryClient::poll`] in a loop.
pub struct QueryClient {
    options: QueryOptions,
    transport: Transport,
    credentials: Box<dyn Credentials>,
    ingress: Ingress,
    responses: ResponseSubscription,
    assembler: FragmentAssembler,
    router: Router,
}

enum ResponseSubscription {
    Requested(Pending<Subscription>),
    /// `channel` has the port that the system chose.
    Open {
        subscription: Box<Subscription>,
        channel: Option<String>,
    },
}

/// The queries without a result, and the members to which they are sent.
struct Router {
    members: Vec<Member>,
    announced: AnnouncedEndpoints,
    /// Whether the client has listed all members, and so also asks those that are added.
    asks_all: bool,
    /// Announced members that have no session yet.
    added: Vec<MemberEndpoint>,
    /// When a member last sent something, or else when the client began to connect.
    heard_at: Nanos,
    /// When the first member responded.
    first_heard_at: Option<Nanos>,
    service_id: i32,
    /// Index of the member that got the last query.
    last_member: usize,
    /// Index of the member that pushes pages. It gets the renewals, so that no other does too.
    pusher: Option<usize>,
    queries: BTreeMap<i64, OpenQuery>,
    /// Ids of the queries to send, in order.
    unsent: VecDeque<i64>,
    last_query_id: i64,
    next_check: Nanos,
    /// The longest wait of a query that no service has begun.
    longest_wait: Nanos,
    buffer: Vec<u8>,
}

impl QueryClient {
    /// Begins to connect to all members in `config.ingress_endpoints`. To read from certain members
    /// only, list only those. The client follows a member to a new machine if another listed member
    /// announces it. If it lists all members, it also asks those that are added later. Queries can
    /// be submitted at once.
    ///
    /// # Errors
    /// A channel or the list of endpoints is invalid.
    pub fn connect(
        config: &Config,
        options: QueryOptions,
        credentials: Box<dyn Credentials>,
        transport: impl Into<Transport>,
        now: Now,
    ) -> Result<Self, SessionError> {
        let transport = transport.into();
        let config = &with_greeting(config, transport.handle());
        let (handle, channel) = (transport.handle(), &config.ingress_channel);
        let invalid = |cause| SessionError::Channel { channel: channel.clone(), cause };
        let uri = ChannelUri::parse(channel).map_err(|error| invalid(error.to_string()))?;
        let ingress_channel = uri.with(key::TERM_LENGTH, TERM_LENGTH).to_string();
        let ingress = Ingress::new(&Config { ingress_channel, ..config.clone() })?;
        let routes = ingress.routes(handle, &config.ingress_endpoints)?;
        let members = (0..).zip(routes).map(|(index, route)| {
            Member::new(options.client_id.wrapping_add(index), route, now.mono)
        });
        let stream_id = StreamId(config.egress_stream_id.wrapping_add(RESPONSE_STREAM_OFFSET));
        let responses = ResponseSubscription::Requested(
            handle.add_subscription(&config.egress_channel, stream_id),
        );
        let router = Router {
            members: members.collect(),
            announced: AnnouncedEndpoints::default(),
            asks_all: false,
            added: Vec::new(),
            heard_at: now.mono,
            first_heard_at: None,
            service_id: options.service_id,
            last_member: 0,
            pusher: None,
            queries: BTreeMap::new(),
            unsent: VecDeque::new(),
            last_query_id: 0,
            next_check: now.mono,
            longest_wait: Nanos(0),
            buffer: Vec::new(),
        };
        let assembler = FragmentAssembler::new();
        Ok(Self { options, transport, credentials, ingress, responses, assembler, router })
    }

    /// Queues a query, and returns the id with which [`QueryClient::poll`] reports its result. If
    /// any client has received the answer to a message before this call, the query sees the effects
    /// of that message.
    ///
    /// # Errors
    /// The query is too long, or the window is full.
    pub fn submit(&mut self, query: &[u8], now: Now) -> Result<i64, QueryFailure> {
        let router = &mut self.router;
        if query.len() > PAYLOAD_LENGTH_MAX {
            return Err(QueryFailure::TooLong { length: query.len(), max: PAYLOAD_LENGTH_MAX });
        }
        if router.queries.len() >= self.options.window {
            return Err(QueryFailure::WindowFull { window: self.options.window });
        }
        router.last_query_id += 1;
        let query = OpenQuery {
            payload: query.to_vec(),
            is_renewal: is_renewal(query),
            submitted_at: now.mono,
            attempts: 0,
            state: Attempt::Unsent,
            unsupported_by: Vec::new(),
        };
        router.queries.insert(router.last_query_id, query);
        router.unsent.push_back(router.last_query_id);
        Ok(router.last_query_id)
    }

    /// Forgets a query, so that it gets no result.
    pub fn cancel(&mut self, id: i64) {
        self.router.queries.remove(&id);
    }

    /// The number of queries without a result.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.router.queries.len()
    }

    /// The endpoint and the state of each member, for error messages.
    #[must_use]
    pub fn describe_members(&self) -> String {
        describe(&self.router.members)
    }

    /// Closes the driver client, so that queries get no more results. Does nothing if the driver
    /// client is shared.
    pub fn close(&mut self) {
        if let Transport::Owned(client) = &mut self.transport {
            client.close();
        }
    }

    /// Sends queries, and passes the id and the result of each finished one to `on_result`. A
    /// negative id is that of a subscription, and its result a page that a member has pushed.
    ///
    /// # Errors
    /// The client of the driver has ended, or the egress channel cannot be opened. Create a new
    /// `QueryClient` then.
    pub fn poll(
        &mut self,
        now: Now,
        mut on_result: impl FnMut(i64, Result<QueryAnswer<'_>, QueryFailure>),
    ) -> Result<Work, SessionError> {
        let Self { options, transport, credentials, ingress, responses, assembler, router } = self;
        let mut work = transport.do_work(now).map_err(SessionError::Client)?;
        if let ResponseSubscription::Requested(pending) = responses
            && let Some(subscription) = pending.poll().map_err(SessionError::Egress)?
        {
            *responses =
                ResponseSubscription::Open { subscription: Box::new(subscription), channel: None };
        }
        if let ResponseSubscription::Open { subscription, channel } = responses {
            if channel.is_none() {
                *channel = subscription.resolved_channel().map(response_channel);
            }
            subscription.poll_image_events(|event| {
                if let ImageEvent::Unavailable(image) = event {
                    assembler.remove(image.session_id());
                }
            });
            work = work.and(Work::done(subscription.poll(FRAGMENT_LIMIT, |fragment| {
                let (image, mut is_part) = (fragment.session_id(), true);
                assembler.on_fragment(fragment, |message| {
                    let message = (image, message.payload());
                    router.on_message(message, &mut **credentials, now, &mut on_result);
                    is_part = false;
                });
                // A member whose long answer is on its way is not silent.
                let sender =
                    router.members.iter_mut().find(|it| is_part && it.image == Some(image));
                sender.into_iter().for_each(|it| it.active_at = now.mono);
            })));
            if let Some(response_channel) = channel {
                let (handle, response_stream_id) = (transport.handle(), subscription.stream_id());
                let context =
                    ConnectContext { ingress, handle, response_channel, response_stream_id };
                for member in &mut router.members {
                    work = work.and(member.connect(&context, &mut **credentials, now));
                }
            }
        }
        if now.mono >= router.next_check {
            if !router.members.iter().all(Member::is_open) {
                router.follow_members(now.mono);
            }
            router.check_queries(options, now.mono, &mut on_result);
        }
        while let Some(added) = router.added.pop() {
            let session_id = options.client_id.wrapping_add(router.members.len() as i64);
            let route = ingress.route(transport.handle(), Some(&added));
            router.members.push(Member::new(session_id, route, now.mono));
        }
        work = work.and(Work::done(router.send(options, now.mono)));
        Ok(if router.queries.is_empty() { work } else { work.due(router.next_check) })
    }
}

impl Router {
    /// Skips invalid messages, and those for an earlier client that had the same endpoint.
    fn on_message(
        &mut self,
        (image, message): (SessionId, &[u8]),
        credentials: &mut dyn Credentials,
        now: Now,
        on_result: &mut impl FnMut(i64, Result<QueryAnswer<'_>, QueryFailure>),
    ) {
        self.heard_at = now.mono;
        self.first_heard_at.get_or_insert(now.mono);
        let find = |id| self.members.iter().position(|member| member.session_id() == id);
        match ToQueryClient::decode(message) {
            Ok(Some(ToQueryClient::QuerySessionEvent(event))) => {
                let Some(index) = find(event.session_id) else { return };
                self.members[index].image = Some(image);
                self.members[index].on_event(&event, credentials, now.mono);
                self.set_role(index, event.is_leader);
                if event.status == SessionStatus::Open
                    && let Some(sender) = self.announced.learn(event.detail)
                {
                    self.members[index].identify(sender);
                    self.follow_members(now.mono);
                }
            }
            Ok(Some(ToQueryClient::QueryResponse(response))) => {
                let Some(index) = find(response.session_id) else { return };
                self.set_role(index, response.is_leader);
                if let Some(result) = self.on_response(index, &response, now.mono) {
                    self.queries.remove(&response.query_id);
                    on_result(response.query_id, result);
                }
            }
            Ok(None) | Err(_) => {
                let Ok(notice) = SlowQuery::decode(message) else { return };
                let index =
                    find(notice.session_id).filter(|_| notice.service_id == self.service_id);
                index.into_iter().for_each(|index| self.on_slow_query(index, notice, now.mono));
            }
        }
    }

    fn on_slow_query(&mut self, member: usize, notice: SlowQuery, now: Nanos) {
        if runtime::point::is_bug_injected("slow-query-repeated") {
            return;
        }
        self.members[member].on_slow_query(Nanos(notice.duration_ns), now);
        let (deadline, openings) = (now + open::PATIENCE, self.members[member].openings);
        if let Some(query) = self.queries.get_mut(&notice.query_id) {
            query.state = match notice.duration_ns {
                0 => Attempt::Sent { member, deadline },
                _ => Attempt::Running { member, deadline, openings },
            };
        }
    }

    fn follow_members(&mut self, now: Nanos) {
        let announced = self.announced.members();
        self.members.iter_mut().for_each(|member| member.follow(&announced, now));
        if announced.is_empty() {
            return;
        }
        // A list with the same length may have other names. If a listed member has left, the list
        // is older than the cluster's.
        let has_left = self.members.iter().any(|it| it.location.is_absent_from(&announced));
        let has_endpoints = self.members.iter().all(|it| it.id() >= 0);
        let is_complete = self.members.len() >= self.announced.first_count() || has_left;
        self.asks_all |= is_complete && has_endpoints;
        if self.asks_all {
            let is_new = |new: &&MemberEndpoint| !self.members.iter().any(|it| it.location.is(new));
            self.added = announced.iter().filter(is_new).cloned().collect();
        }
    }

    /// Stores the role that a member has reported. If it is the leader, marks all other members as
    /// followers. The old leader would not report its new role itself, because the client usually
    /// sends it no queries.
    fn set_role(&mut self, index: usize, is_leader: bool) {
        if is_leader {
            self.members.iter_mut().for_each(|member| member.is_leader = false);
        }
        self.members[index].is_leader = is_leader;
    }

    /// Returns the result of the query, or `None` if it is finished already or will be repeated.
    fn on_response<'a>(
        &mut self,
        index: usize,
        response: &QueryResponse<'a>,
        now: Nanos,
    ) -> Option<Result<QueryAnswer<'a>, QueryFailure>> {
        let (member, payload) = (&mut self.members[index], response.payload);
        let reason = || String::from_utf8_lossy(payload).into_owned();
        match response.status {
            AnswerStatus::Answered | AnswerStatus::Refused => member.on_success(now),
            _ if payload == BUSY.as_bytes() => member.active_at = now,
            _ => member.on_failure(reason(), now),
        }
        let (position, member_id) = (Position(response.log_position), member.id());
        let answer = QueryAnswer { payload, position, member_id };
        if response.query_id < 0 {
            return (response.status == AnswerStatus::Answered).then_some(Ok(answer));
        }
        let query = self.queries.get_mut(&response.query_id)?;
        match response.status {
            AnswerStatus::Answered => {
                self.pusher = if query.is_renewal { Some(index) } else { self.pusher };
                return Some(Ok(answer));
            }
            AnswerStatus::Refused => return Some(Err(QueryFailure::Refused { reason: reason() })),
            AnswerStatus::Unsupported if !query.unsupported_by.contains(&index) => {
                query.unsupported_by.push(index);
            }
            _ => {}
        }
        if matches!(query.state, Attempt::Sent { member, .. } if member == index) {
            query.state = Attempt::Failed;
            query.attempts = query.attempts.saturating_sub((payload == BUSY.as_bytes()).into());
        }
        None
    }

    /// Ends the queries that cannot succeed, and requeues those whose attempt has failed.
    fn check_queries(
        &mut self,
        options: &QueryOptions,
        now: Nanos,
        on_result: &mut impl FnMut(i64, Result<QueryAnswer<'_>, QueryFailure>),
    ) {
        let Self { members, queries, unsent, .. } = self;
        self.next_check = now + CHECK_INTERVAL;
        unsent.clear();
        queries.retain(|&id, query| {
            query.check_attempt(members, options.attempt_timeout, now);
            if let Some(failure) = query.failure(members, options, now) {
                on_result(id, Err(failure));
                return false;
            }
            unsent.extend((query.state == Attempt::Unsent).then_some(id));
            true
        });
        let oldest = queries.values().find(|it| !matches!(it.state, Attempt::Running { .. }));
        self.longest_wait = oldest.map_or(Nanos(0), |it| now - it.submitted_at);
    }

    /// Returns the number of queries sent.
    fn send(&mut self, options: &QueryOptions, now: Nanos) -> usize {
        let Self { members, last_member, pusher, queries, unsent, buffer, .. } = self;
        let mut count = 0;
        // The leader may just have been the first to respond.
        let spares_leader =
            self.first_heard_at.is_some_and(|at| now < at + options.attempt_timeout)
                && members.iter().any(Member::is_unheard);
        while let Some(&query_id) = unsent.front() {
            if let Some(query) = queries.get_mut(&query_id)
                && query.state == Attempt::Unsent
                && !query.is_suspected(members, now)
            {
                let round_robin =
                    (1..=members.len()).map(|step| (*last_member + step) % members.len());
                let chosen = round_robin
                    .filter(|&it| members[it].is_open() && !query.unsupported_by.contains(&it))
                    .min_by_key(|&it| {
                        let member = &members[it];
                        let is_other = query.is_renewal && *pusher != Some(it);
                        (
                            member.has_failed_recently(now),
                            member.is_leader,
                            is_other,
                            member.is_busy(now),
                        )
                    });
                let waits = |it: &Member| it.is_busy(now) || it.is_leader && spares_leader;
                let Some(index) = chosen.filter(|it| !waits(&members[*it])) else { break };
                *last_member = index;
                let (session_id, payload) = (members[index].session_id(), &query.payload[..]);
                let service_id = options.service_id;
                encode_into(&QueryRequest { session_id, query_id, service_id, payload }, buffer);
                if !members[index].offer(buffer) {
                    break;
                }
                let rounds = query.attempts / u32::try_from(members.len()).unwrap_or(u32::MAX);
                let deadline = now + attempt_timeout(options, rounds, self.longest_wait);
                query.state = Attempt::Sent { member: index, deadline };
                query.attempts = query.attempts.saturating_add(1);
                count += 1;
            }
            unsent.pop_front();
        }
        count
    }
}

fn describe(members: &[Member]) -> String {
    members.iter().map(Member::describe).collect::<Vec<_>>().join("; ")
}

/// Shares what this client learns of the members' endpoints. Call it before the first pass.
#[must_use]
pub fn queries_sharing_endpoints(
    mut client: QueryClient,
    announced: &AnnouncedEndpoints,
) -> QueryClient {
    client.router.announced = announced.clone();
    client
}

/// When a member last sent something, or else when the client began to connect.
#[must_use]
pub const fn heard_at(client: &QueryClient) -> Nanos {
    client.router.heard_at
}
