//! The clients that send queries to this member: their authentication, and the publications for
//! their answers. A session ends when its publication is no longer connected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use client::{ExclusivePublication, Handle};
use consensus::{ClusterSessionId, Verdict};
use runtime::identity::{Identity, Role};
use runtime::{Nanos, Now, Work};
use wire::cluster::query::load::SlowQuery;
use wire::cluster::query::{
    AnswerStatus, QueryChallengeResponse, QueryConnect, QueryResponse, QuerySessionEvent,
    ServiceAnswer, SessionStatus, TERM_LENGTH, encode_into,
};
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use super::{Event, POLL_INTERVAL, Resource, answer_term_length, offer};
use crate::member::Errors;
use crate::options::channels;
use crate::options::config::{ChannelsConfig, Settings};
use crate::options::members::ingress_endpoints;
use crate::transport::authentication::{self, Authenticator};
use crate::transport::room::Room;

/// Time limit for connecting to a client and authenticating it.
const OPENING_TIMEOUT: Nanos = Nanos::from_secs(5);
/// When the session limit is reached, new clients get a refusal. At most this many refusals are
/// pending at a time. Further clients get no response.
const REFUSALS_MAX: usize = 16;
/// While this many bytes wait for a slow client, further answers to it are dropped. The client then
/// repeats its queries.
const BACKLOG_BYTES_MAX: usize = 8 << 20;
/// The id by which the authenticator knows the first query session. Later sessions get higher ids.
/// These ids are far above those of other clients. Negative ids cannot be used, because an
/// authenticator treats them as ids of backups.
const FIRST_AUTHENTICATOR_ID: i64 = 1 << 62;
/// How often the open sessions are checked for clients that are gone.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(100);
/// A client hears of a slow query if it has asked at most this long before that began.
const INTEREST: Nanos = Nanos::from_secs(1);

pub(super) struct QuerySessions {
    handle: Handle,
    /// `aeron.cluster.egress.channel`.
    egress_template: Option<ChannelUri>,
    is_ipc_allowed: bool,
    sessions_max: usize,
    /// `None` unless the streams of clients are elastic.
    room: Option<Room>,
    term_length: i32,
    is_leading: bool,
    /// The ingress endpoints and the same with this member first. A standby has none.
    endpoints: (String, String),
    next_authenticator_id: i64,
    /// By the id that the client chose.
    sessions: BTreeMap<i64, Session>,
    /// The sessions that the next pass visits: those that are not open, or have something to send.
    busy: BTreeSet<i64>,
    /// When a pass next visits all sessions.
    next_check: Nanos,
    buffer: Vec<u8>,
}

struct Session {
    authenticator_id: ClusterSessionId,
    key: Option<Identity>,
    phase: Phase,
    /// The session ends at this time unless it is open.
    deadline: Nanos,
    asked_at: Nanos,
    publication: Resource<ExclusivePublication>,
    /// Messages that wait because of back pressure, and the sum of their lengths.
    backlog: VecDeque<Vec<u8>>,
    backlog_bytes: usize,
}

enum Phase {
    New {
        credentials: Vec<u8>,
    },
    OverLimit,
    /// The authenticator has not decided yet.
    Undecided,
    Challenged,
    Responded {
        credentials: Vec<u8>,
    },
    /// If `is_event_due`, the next pass sends the client the event `Open` again.
    Open {
        principal: Vec<u8>,
        is_event_due: bool,
    },
    /// The session ends once the refusal is sent.
    Refused,
}

impl QuerySessions {
    pub(super) fn new(
        handle: &Handle,
        settings: &Settings,
        config: &ChannelsConfig,
        room: Option<Room>,
    ) -> Self {
        Self {
            handle: handle.clone(),
            egress_template: settings.egress.clone(),
            is_ipc_allowed: config.ingress_ipc_allowed,
            sessions_max: settings.consensus.sessions_max,
            room,
            term_length: answer_term_length(settings),
            is_leading: false,
            endpoints: Default::default(),
            next_authenticator_id: FIRST_AUTHENTICATOR_ID,
            sessions: BTreeMap::new(),
            busy: BTreeSet::new(),
            next_check: Nanos(0),
            buffer: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Clients learn whether this member leads, so that they can prefer followers.
    pub(super) fn set_leading(&mut self, is_leading: bool) {
        if !std::mem::replace(&mut self.is_leading, is_leading) && is_leading {
            self.repeat_events();
        }
    }

    /// Tells all clients the endpoints of the members if these have changed.
    pub(super) fn announce_members(&mut self, settings: &Settings) {
        let all = &settings.consensus.ingress_endpoints;
        if self.endpoints.0 == *all {
            return;
        }
        let mut members = settings.members.clone();
        members.sort_by_key(|member| member.id != settings.own.id);
        self.endpoints = (all.clone(), ingress_endpoints(&members));
        self.repeat_events();
    }

    fn repeat_events(&mut self) {
        for (id, session) in &mut self.sessions {
            if let Phase::Open { is_event_due, .. } = &mut session.phase {
                *is_event_due = true;
                self.busy.insert(*id);
            }
        }
    }

    pub(super) fn is_of_another(&self, session_id: i64, key: Option<&Identity>) -> bool {
        self.sessions.get(&session_id).is_some_and(|session| session.key.as_ref() != key)
    }

    /// Notes a query, and returns its principal and whether its key is an operator's; `None`
    /// unless the session is open.
    pub(super) fn on_query(&mut self, session_id: i64, now: Nanos) -> Option<(&[u8], bool)> {
        let session = self.sessions.get_mut(&session_id)?;
        let Phase::Open { principal, .. } = &session.phase else { return None };
        session.asked_at = now;
        Some((principal, session.key.as_ref().is_some_and(|it| it.role() == Role::Operator)))
    }

    /// Tells of a query that began at `since`.
    pub(super) fn notify(&mut self, (notice, since): (SlowQuery, Nanos)) {
        for (&session_id, session) in &mut self.sessions {
            let is_sender = session_id == notice.session_id;
            if is_sender || session.asked_at >= since - INTEREST {
                let query_id = if is_sender { notice.query_id } else { 0 };
                encode_into(&SlowQuery { session_id, query_id, ..notice }, &mut self.buffer);
                session.send(&self.buffer);
                self.busy.extend((!session.backlog.is_empty()).then_some(session_id));
            }
        }
    }

    /// Handles a client's request for a session. A repeated request changes neither the channel nor
    /// the principal of its session.
    pub(super) fn connect(
        &mut self,
        request: &QueryConnect<'_>,
        key: Option<&Identity>,
        now: Now,
    ) -> Result<(), &'static str> {
        if let Some(session) = self.sessions.get_mut(&request.session_id) {
            if let Phase::Open { is_event_due, .. } = &mut session.phase {
                *is_event_due = true;
                self.busy.insert(request.session_id);
            }
            return Ok(());
        }
        let is_counted = |it: &&Session| !matches!(it.phase, Phase::OverLimit | Phase::Refused);
        let count = self.sessions.values().filter(is_counted).count();
        if self.sessions.len() - count >= REFUSALS_MAX {
            return Ok(());
        }
        let channel = self.response_channel(request.response_channel);
        let channel = channel.and_then(|it| channels::confine(&it, key));
        let channel = channel.ok_or("invalid response channel from a query client")?;
        let stream_id = StreamId(request.response_stream_id);
        let pending = self.handle.add_exclusive_publication(&channel, stream_id);
        let has_room = self.room.as_ref().is_none_or(|room| room.refusal(count).is_none());
        let phase = if count < self.sessions_max && has_room {
            Phase::New { credentials: request.encoded_credentials.to_vec() }
        } else {
            Phase::OverLimit
        };
        let session = Session {
            authenticator_id: ClusterSessionId(self.next_authenticator_id),
            key: key.cloned(),
            phase,
            deadline: now.mono + OPENING_TIMEOUT,
            asked_at: Nanos(i64::MIN),
            publication: Resource::Requested(pending),
            backlog: VecDeque::new(),
            backlog_bytes: 0,
        };
        self.next_authenticator_id += 1;
        self.sessions.insert(request.session_id, session);
        self.busy.insert(request.session_id);
        Ok(())
    }

    fn response_channel(&self, requested: &[u8]) -> Option<String> {
        let (requested, template) =
            (str::from_utf8(requested).ok()?, self.egress_template.as_ref());
        let refined = channels::refine_response_channel(requested, template, self.is_ipc_allowed);
        let uri = ChannelUri::parse(&refined.ok()?).ok()?;
        let length = uri.term_length().ok()?.map_or(self.term_length, |it| it.max(TERM_LENGTH));
        let channel = uri.with(key::TERM_LENGTH, length).to_string();
        Some(channels::with_elasticity(&channel, self.room.is_some()))
    }

    pub(super) fn on_challenge_response(&mut self, response: &QueryChallengeResponse<'_>) {
        if let Some(session) = self.sessions.get_mut(&response.session_id)
            && matches!(session.phase, Phase::Challenged)
        {
            session.phase = Phase::Responded { credentials: response.encoded_credentials.to_vec() };
        }
    }

    /// Sends an answer to its client. Returns the answer's status, or `Unavailable` if the answer
    /// was dropped.
    pub(super) fn answer(&mut self, answer: &ServiceAnswer<'_>) -> AnswerStatus {
        let &ServiceAnswer { session_id, query_id, log_position, status, payload } = answer;
        let is_open = |session: &&mut Session| matches!(session.phase, Phase::Open { .. });
        let Some(session) = self.sessions.get_mut(&session_id).filter(is_open) else {
            return AnswerStatus::Unavailable;
        };
        let is_leader = self.is_leading;
        let response =
            QueryResponse { session_id, query_id, log_position, status, is_leader, payload };
        encode_into(&response, &mut self.buffer);
        let mut status = status;
        if let Resource::Created(publication) = &session.publication
            && let Some(excess @ 1..) =
                self.buffer.len().checked_sub(publication.message_length_max())
        {
            let (length, max) = (payload.len(), payload.len().saturating_sub(excess));
            let reason = format!("answer of {length} bytes exceeds the limit of {max}");
            status = AnswerStatus::Refused;
            encode_into(
                &QueryResponse { status, payload: reason.as_bytes(), ..response },
                &mut self.buffer,
            );
        }
        let is_sent = session.send(&self.buffer);
        if !session.backlog.is_empty() {
            self.busy.insert(session_id);
        }
        if is_sent { status } else { AnswerStatus::Unavailable }
    }

    /// Authenticates new clients, sends the backlogs, and removes sessions that have ended.
    pub(super) fn do_work(
        &mut self,
        authenticator: &mut dyn Authenticator,
        now: Now,
        errors: &mut Errors,
    ) -> Work {
        let Self { sessions, busy, next_check, buffer, is_leading, endpoints, .. } = self;
        let mut work = Work::NONE;
        // Returns whether the session goes on.
        let mut visit = |session_id, session: &mut Session| {
            let is_connected = match session.publication.poll() {
                Ok(publication) => publication.is_some_and(|it| it.is_connected()),
                Err(_) => {
                    errors.report(Event::ClientUnreachable);
                    return false;
                }
            };
            if is_connected && let Some((status, detail)) = session.advance(authenticator, now) {
                if status == SessionStatus::Rejected {
                    errors.report(Event::ClientRefused);
                }
                let (is_leader, is_open) = (*is_leading, status == SessionStatus::Open);
                let detail = if is_open { endpoints.1.as_bytes() } else { &detail };
                encode_into(&QuerySessionEvent { session_id, status, is_leader, detail }, buffer);
                session.send(buffer);
                work = work.and(Work::done(1));
            }
            work = work.and(Work::done(session.flush()));
            let is_open = matches!(session.phase, Phase::Open { .. });
            if !is_open || !session.backlog.is_empty() {
                work = work.due(now.mono + POLL_INTERVAL);
            }
            let is_refused = matches!(session.phase, Phase::Refused) && session.backlog.is_empty();
            if is_open { is_connected } else { now.mono < session.deadline && !is_refused }
        };
        if now.mono >= *next_check {
            *next_check = now.mono + CHECK_INTERVAL;
            sessions.retain(|id, session| busy.contains(id) || visit(*id, session));
        }
        busy.retain(|id| {
            let Some(session) = sessions.get_mut(id) else { return false };
            if visit(*id, session) {
                return !matches!(session.phase, Phase::Open { .. }) || !session.backlog.is_empty();
            }
            sessions.remove(id);
            false
        });
        work
    }
}

impl Session {
    /// Continues the authentication. Returns the event that is due for the client.
    fn advance(
        &mut self,
        authenticator: &mut dyn Authenticator,
        now: Now,
    ) -> Option<(SessionStatus, Vec<u8>)> {
        let id = self.authenticator_id;
        let verdict = match &mut self.phase {
            Phase::New { credentials } => {
                authentication::begin(authenticator, (id, self.key.as_ref()), credentials, now)
            }
            Phase::Responded { credentials } => {
                authenticator.on_challenge_response(id, credentials, now)
            }
            Phase::Undecided => authenticator.poll(id, now),
            Phase::OverLimit => {
                self.phase = Phase::Refused;
                return Some((SessionStatus::Full, Vec::new()));
            }
            Phase::Open { is_event_due, .. } => {
                return std::mem::take(is_event_due).then(|| (SessionStatus::Open, Vec::new()));
            }
            Phase::Challenged | Phase::Refused => return None,
        };
        let (phase, event) = match verdict.for_core() {
            None => (Phase::Undecided, None),
            Some(Verdict::Challenge { challenge }) => {
                (Phase::Challenged, Some((SessionStatus::Challenge, challenge.to_vec())))
            }
            Some(Verdict::Rejected) => {
                (Phase::Refused, Some((SessionStatus::Rejected, Vec::new())))
            }
            Some(Verdict::Accepted { principal }) => {
                let phase = Phase::Open { principal: principal.to_vec(), is_event_due: false };
                (phase, Some((SessionStatus::Open, Vec::new())))
            }
        };
        self.phase = phase;
        event
    }

    /// Sends a message now or later. Returns false if it is dropped.
    fn send(&mut self, message: &[u8]) -> bool {
        let Resource::Created(publication) = &mut self.publication else { return false };
        if self.backlog.is_empty() && offer(publication, message) {
            return true;
        }
        if self.backlog_bytes >= BACKLOG_BYTES_MAX
            || message.len() > publication.message_length_max()
        {
            return false;
        }
        self.backlog_bytes += message.len();
        self.backlog.push_back(message.to_vec());
        true
    }

    /// Returns the number of messages that were sent.
    fn flush(&mut self) -> usize {
        let Resource::Created(publication) = &mut self.publication else { return 0 };
        let before = self.backlog.len();
        while let Some(message) = self.backlog.front()
            && offer(publication, message)
        {
            self.backlog_bytes -= message.len();
            self.backlog.pop_front();
        }
        before - self.backlog.len()
    }
}
