//! Serves queries: reads that do not go through the log (docs/services/queries.md).
//!
//! ```text
//! client --ingress--> queue --read position--> service --answer--> module --> client
//! ```
//! The core gives each query a read position: a log position that covers everything committed
//! before the query arrived. The service's container waits until the service has reached that
//! position. Streams and counters are created when a client needs them.

mod running;
mod services;
mod sessions;
pub(crate) mod standby;

use client::{AddError, ExclusivePublication, Handle, OfferError, Resource};
use consensus::{Consensus, Input};
use runtime::identity::Identity;
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::feed::{FeedSources, encoded};
use wire::cluster::query::{
    AnswerStatus, FromQueryClient, LeadershipConfirmation, LeadershipProbe, MemberRead,
    QueryDetails, QueryRequest, ReadPositionRequest, ReadPositionResponse, ServiceAnswer,
    TERM_LENGTH,
};

use crate::features::{Feature, Member, Route, Rows};
use crate::members::ClusterMember;
use crate::options::config::{ChannelsConfig, Settings};
use crate::transport::room::{Room, shortage_counter};
use services::QueryServices;
use sessions::QuerySessions;

/// Interval of passes (duty cycles) while something waits for the driver, a client or a service.
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
/// Why a member answers no queries. The client then asks another one.
const STATE_DIFFERS: &str = "the state of this member differs from that of a majority";

wire::counters! {
    const COUNTERS;
    /// Queries that this member has answered. The counters of queries exist from the first client
    /// on.
    ANSWERED = 950, "Cluster queries answered" => "member_answered_queries_total";
    /// Queries that the service refused, or does not support.
    REFUSED = 951, "Cluster queries refused";
    /// Queries that this member could not answer in time, or whose client was too slow.
    UNAVAILABLE = 952, "Cluster queries unavailable";
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Event {
    #[error("{0}")]
    InvalidRequest(&'static str),
    #[error("refused a query client: its credentials were rejected")]
    ClientRefused,
    #[error("cannot open the response channel of a query client")]
    ClientUnreachable,
    #[error("cannot receive the queries of consumers: {0}")]
    NoIngress(AddError),
    #[error("cannot pass queries to a service: {0}")]
    NoQueryStream(AddError),
    #[error("cannot receive answers to queries: {0}")]
    NoAnswerStream(AddError),
    #[error("invalid query answer: {0}")]
    InvalidAnswer(wire::bytes::DecodeError),
}

/// Serves the queries of this member's clients, and helps other members to determine the read
/// positions for theirs.
pub(crate) struct Queries {
    sessions: QuerySessions,
    services: QueryServices,
    /// In the order of [`COUNTERS`].
    counts: [i64; 3],
    /// Whether the state of this member differs from that of a majority.
    state_differs: bool,
}

impl Feature for Queries {
    const MESSAGES: &[Route] = &[
        Route::of::<ReadPositionRequest>("member_id"),
        Route::of::<ReadPositionResponse>("member_id"),
        Route::of::<LeadershipProbe>("member_id"),
        Route::of::<LeadershipConfirmation>("member_id"),
    ];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        let Ok(Some(message)) = MemberRead::decode(bytes) else { return };
        member.core.handle(now, Input::Read(message));
    }

    fn on_full_pass(&mut self, member: &mut Member, _: Now) -> Result<Work, Halt> {
        if std::mem::take(&mut member.services.wants_feed_sources) {
            let Settings { own, members, .. } = &member.settings;
            let others = members.iter().filter(|it| it.id != own.id);
            member.services.pass_on(&feed_sources(&own.catchup, others, &member.config.channels));
        }
        Ok(Work::NONE)
    }

    #[inline]
    fn before_tick(&mut self, member: &mut Member, is_full_pass: bool, now: Now) -> Work {
        let is_idle =
            self.sessions.is_empty() && self.services.is_empty() && !member.core.status().has_reads;
        if is_idle { Work::NONE } else { self.serve(member, is_full_pass, now) }
    }
}

impl Queries {
    pub(super) fn new(member: &Member) -> Self {
        let Member { handle, settings, config, clients, .. } = member;
        Self::with(handle, settings, &config.channels, clients.room.clone())
    }

    fn with(
        handle: &Handle,
        settings: &Settings,
        channels: &ChannelsConfig,
        room: Option<Room>,
    ) -> Self {
        Self {
            sessions: QuerySessions::new(handle, settings, channels, room),
            services: QueryServices::new(handle, settings, channels),
            counts: [0; 3],
            state_differs: false,
        }
    }

    /// Whether a message names the session of another key.
    pub(crate) fn is_of_another(
        &self,
        message: &FromQueryClient<'_>,
        key: Option<&Identity>,
    ) -> bool {
        let session_id = match message {
            FromQueryClient::QueryConnect(it) => it.session_id,
            FromQueryClient::QueryChallengeResponse(it) => it.session_id,
            FromQueryClient::QueryRequest(it) => it.session_id,
        };
        self.sessions.is_of_another(session_id, key)
    }

    /// Handles a message from the ingress stream. A standby has no core.
    pub(crate) fn on_client_message(
        &mut self,
        core: Option<&mut Consensus>,
        message: &FromQueryClient<'_>,
        key: Option<&Identity>,
        now: Now,
    ) -> Result<(), Event> {
        match message {
            FromQueryClient::QueryConnect(connect) => {
                // A client asks again for its session when it has given up waiting for answers.
                self.services.abandon(connect.session_id);
                return self.sessions.connect(connect, key, now).map_err(Event::InvalidRequest);
            }
            FromQueryClient::QueryChallengeResponse(response) => {
                self.sessions.on_challenge_response(response);
            }
            FromQueryClient::QueryRequest(request) => self.on_query(core, request, now),
        }
        Ok(())
    }

    /// Queues a query for its service. If the query's session is not open, the query is dropped,
    /// and the client has to open the session again.
    fn on_query(&mut self, core: Option<&mut Consensus>, request: &QueryRequest<'_>, now: Now) {
        let Some((principal, is_operator)) = self.sessions.on_query(request.session_id, now.mono)
        else {
            return;
        };
        let time = core.as_ref().map_or(0, |it| it.status().log_time(now));
        let client = (principal, QueryDetails { time, is_operator });
        let queued = match self.state_differs {
            true => Err((AnswerStatus::Unavailable, STATE_DIFFERS)),
            false => self.services.enqueue(request, client, core.map(Consensus::admit_query), now),
        };
        if let Err((status, reason)) = queued {
            let answer = failure_answer(request.session_id, request.query_id, status, reason);
            count(&mut self.counts, self.sessions.answer(&answer));
        }
    }

    fn serve(&mut self, member: &mut Member, is_full_pass: bool, now: Now) -> Work {
        let Member { handle, core, peers, clients, counters, errors, facts, settings, .. } = member;
        let Self { sessions, services, counts, state_differs } = self;
        *state_differs = facts.is_outvoted;
        if services.is_empty() {
            core.handle(now, Input::QueriesEnded);
        }
        let mut messages = 0;
        let due = core.drain_read_messages(now, |to, message| {
            peers.send_to(to, |buffer| message.encode(buffer));
            messages += 1;
        });
        let are_running = services::are_running(core.status().module_state);
        let position = |ticket| core.status().read_position(ticket);
        sessions.set_leading(core.status().is_leading);
        let on_answer = |answer: &ServiceAnswer<'_>| {
            let (status, reason) = (AnswerStatus::Unavailable, STATE_DIFFERS);
            let refusal = failure_answer(answer.session_id, answer.query_id, status, reason);
            count(counts, sessions.answer(if *state_differs { &refusal } else { answer }));
        };
        let mut work = Work::done(messages).due(due);
        work = work.and(services.do_work((&position, are_running), now, errors, on_answer));
        // Without memory, a service cannot say that a query has ended, and clients would blame it.
        if !services.running.notices.is_empty() && lacks_memory(handle) {
            services.running.end_all();
        }
        services.running.notices.drain(..).for_each(|notice| sessions.notify(notice));
        if is_full_pass && !sessions.is_empty() {
            sessions.announce_members(settings);
            work = work.and(sessions.do_work(&mut *clients.authenticator, now, errors));
            COUNTERS.iter().zip(*counts).for_each(|(row, count)| counters.set(row, count));
        }
        work
    }
}

const fn count(counts: &mut [i64; 3], status: AnswerStatus) {
    match status {
        AnswerStatus::Answered => counts[0] += 1,
        AnswerStatus::Refused | AnswerStatus::Unsupported => counts[1] += 1,
        _ => counts[2] += 1,
    }
}

/// The term length of the streams of answers. It allows answers as long as those to messages.
fn answer_term_length(settings: &Settings) -> i32 {
    settings.consensus.log_term_length.max(settings.egress_term_length).max(TERM_LENGTH)
}

/// The answer of the module to a query that no service has seen.
const fn failure_answer(
    session_id: i64,
    query_id: i64,
    status: AnswerStatus,
    reason: &str,
) -> ServiceAnswer<'_> {
    ServiceAnswer { session_id, query_id, log_position: -1, status, payload: reason.as_bytes() }
}

/// Returns whether the message was sent.
fn offer(publication: &mut ExclusivePublication, message: &[u8]) -> bool {
    match publication.offer(message) {
        Err(OfferError::AdminAction) => publication.offer(message).is_ok(),
        offered => offered.is_ok(),
    }
}

/// Tells containers from where to copy the events that they lack.
pub(crate) fn feed_sources<'a>(
    own: &str,
    others: impl Iterator<Item = &'a ClusterMember>,
    channels: &ChannelsConfig,
) -> Vec<u8> {
    let list = others.map(|it| format!("{}={}", it.id.0, it.ingress)).collect::<Vec<_>>().join(",");
    let (stream_id, own_endpoint) = (channels.ingress_stream_id, own.as_bytes());
    encoded(&FeedSources { stream_id, own_endpoint, endpoints: list.as_bytes() })
}

/// Searches the driver's counters, so this is not for each pass.
fn lacks_memory(handle: &Handle) -> bool {
    shortage_counter(handle).is_some_and(|counter| counter.get() != 0)
}
