//! Client sessions: connect, authenticate, open, time out, close.

mod from_log;
mod leader_change;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use wire::cluster::identity::LogIdentity;
use wire::numbered::attachment::ATTACH_DETAIL;
use wire::numbered::batch::BATCH_DETAIL;
use wire::position::Position;
use wire::time::Nanos;

use crate::id::{ClusterSessionId, CorrelationId, LeadershipTermId, MemberId};
use crate::interface::action::{ClientAction, EventCode, Outcome};
use crate::interface::close_reason::CloseReason;
use crate::interface::input::{PRINCIPAL_BYTES_MAX, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The authenticator has not decided yet.
    Pending,
    /// A challenge was sent; the client has to answer.
    Challenged,
    /// The open event of the session is to be appended.
    Authenticated,
    Open,
    /// The close event of the session is to be appended.
    Closing(CloseReason),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) correlation_id: CorrelationId,
    pub(crate) response_stream_id: i32,
    pub(crate) response_channel: String,
    pub(crate) principal: Vec<u8>,
    /// Where the open event ends in the log; 0 before it is appended.
    pub(crate) opened: Position,
    pub(crate) stage: Stage,
    /// A service closed the session. The services of all members do so at the same log position.
    pub(crate) is_closed_by_service: bool,
    last_activity: Nanos,
    /// This member has taken over the session as a new leader, and has neither reached its client
    /// nor heard from it since.
    is_missing: bool,
    /// Whether this node has sent the OK event to the client. Also true for a session from a
    /// snapshot. If false for an open session, this node sends the event when it becomes leader.
    is_ok_sent: bool,
}

/// The fields of a connect request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connect<'a> {
    pub(crate) correlation_id: CorrelationId,
    pub(crate) response_stream_id: i32,
    pub(crate) version: i32,
    pub(crate) response_channel: &'a str,
    pub(crate) credentials: &'a [u8],
}

/// Information about the cluster, which this member includes in its events to clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterInfo<'a> {
    pub(crate) term: LeadershipTermId,
    pub(crate) leader: Option<MemberId>,
    pub(crate) ingress_endpoints: &'a str,
}

impl ClusterInfo<'_> {
    fn event(&self, correlation_id: CorrelationId, code: EventCode, detail: &str) -> ClientAction {
        ClientAction::Event {
            correlation_id,
            leadership_term_id: self.term,
            leader_member_id: self.leader.unwrap_or(MemberId(-1)),
            code,
            detail: detail.to_string(),
        }
    }
}

/// The `detail` field of the OK event for a new session is this text, followed by the maximum
/// message length. Leaders of Aeron leave the detail empty, and clients of Aeron do not read it.
const MESSAGE_LIMIT_PREFIX: &str = "longest-message=";
/// Maximum number of actions that wait for one client. If there are more, the client is
/// disconnected.
const CLIENT_QUEUE_MAX: usize = 32;
/// Maximum number of clients that wait for their last event before they are disconnected. At this
/// limit, further clients that would be redirected or refused get no answer.
const LEAVING_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    sessions: BTreeMap<ClusterSessionId, Session>,
    /// The actions that wait for each client, oldest first.
    queues: BTreeMap<ClusterSessionId, VecDeque<ClientAction>>,
    /// Clients to disconnect once their last event is sent, each with a deadline for that event.
    leaving: BTreeMap<ClusterSessionId, Nanos>,
    /// The next id for a client that never gets a session. Only this member uses these ids, which
    /// run from -2 downwards.
    next_local_id: i64,
    /// The id for the next client that connects while this member leads.
    next_id: i64,
    /// The id after the highest one whose open event is committed.
    pub(crate) next_committed_id: i64,
    /// For each uncommitted open event: where it ends, and the id of its session plus 1.
    uncommitted_ids: VecDeque<(Position, i64)>,
    /// For each uncommitted close event: where it ends, and the session that it closed.
    uncommitted_closed: VecDeque<(Position, ClusterSessionId, Session)>,
    /// The first session whose open event was not committed when leadership was lost. If a part of
    /// the event was committed, the log of the next leader may continue with the rest.
    first_uncommitted: Option<(ClusterSessionId, Session)>,
    /// Maximum message length in bytes, sent to clients in the OK event for a new session.
    pub(crate) longest_message: Option<usize>,
    /// The leader names it in the event that opens a session.
    pub(crate) log_identity: Option<LogIdentity>,
    /// The reason for refusing new sessions, if they are refused.
    pub(crate) refusal: Option<String>,
    /// Why there is no room for another session, although the limit may not be reached.
    pub(crate) lack_of_room: Option<String>,
    /// Whether the OK event tells clients that they may name their session to the services.
    pub(crate) allows_attachments: bool,
    pub(crate) allows_batches: bool,
    /// Maximum number of sessions.
    max: usize,
    /// How long a client may be silent, and how long it may take to accept its last event.
    timeout: Nanos,
    /// When the timeouts were last checked.
    checked_at: Nanos,
    /// No session times out before this time. Together with the next field, it keeps a pass from
    /// looking at each session.
    next_expiry: Nanos,
    /// False if no open or close event is to be appended.
    may_have_waiting: bool,
    /// From this time on, a session whose client is missing yields its place to a new one.
    missing_deadline: Nanos,
    pub(crate) timed_out: u64,
    /// Number of clients that were refused because of `max`.
    pub(crate) over_limit: u64,
}

impl Sessions {
    pub(crate) fn new(max: usize, timeout: Nanos) -> Self {
        Self {
            sessions: BTreeMap::new(),
            queues: BTreeMap::new(),
            leaving: BTreeMap::new(),
            next_local_id: -2,
            next_id: 1,
            next_committed_id: 1,
            uncommitted_ids: VecDeque::new(),
            uncommitted_closed: VecDeque::new(),
            first_uncommitted: None,
            longest_message: None,
            log_identity: None,
            refusal: None,
            lack_of_room: None,
            allows_attachments: false,
            allows_batches: false,
            max,
            timeout,
            checked_at: Nanos(0),
            next_expiry: Nanos(i64::MIN),
            may_have_waiting: false,
            missing_deadline: Nanos::MAX,
            timed_out: 0,
            over_limit: 0,
        }
    }

    fn push(&mut self, id: ClusterSessionId, action: ClientAction) {
        let queue = self.queues.entry(id).or_default();
        if queue.len() >= CLIENT_QUEUE_MAX {
            queue.clear();
            queue.push_back(ClientAction::Disconnect);
        } else {
            queue.push_back(action);
        }
    }

    /// Drops everything queued for a client, and disconnects it.
    fn disconnect(&mut self, id: ClusterSessionId) {
        self.queues.insert(id, VecDeque::from([ClientAction::Disconnect]));
        self.leaving.remove(&id);
    }

    /// Calls `perform` for the actions of each client, in order. Returns the number of completed
    /// actions.
    pub(crate) fn drain(
        &mut self,
        mut perform: impl FnMut(ClusterSessionId, &ClientAction) -> Outcome,
    ) -> usize {
        let mut count = 0;
        for (&id, queue) in &mut self.queues {
            while let Some(action) = queue.front() {
                if perform(id, action) == Outcome::BackPressured {
                    break;
                }
                if *action == ClientAction::Disconnect {
                    self.leaving.remove(&id);
                }
                queue.pop_front();
                count += 1;
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        count
    }

    pub(crate) fn session(&self, id: ClusterSessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    pub(crate) fn newest(&self) -> Option<ClusterSessionId> {
        self.sessions.last_key_value().map(|(&id, _)| id)
    }

    pub(crate) fn is_open(&self, id: ClusterSessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.stage == Stage::Open)
    }

    /// Sends one event to a client that does not get a session, and disconnects it.
    fn answer_and_disconnect(&mut self, request: &Connect<'_>, answer: ClientAction, now: Nanos) {
        if self.leaving.len() >= LEAVING_MAX {
            return;
        }
        let id = ClusterSessionId(self.next_local_id);
        self.next_local_id =
            if self.next_local_id == i64::MIN { -2 } else { self.next_local_id - 1 };
        self.push(id, ClientAction::connect(request.response_stream_id, request.response_channel));
        self.push(id, answer);
        self.push(id, ClientAction::Disconnect);
        self.leaving.insert(id, now + self.timeout);
    }

    /// As a follower, or during an election: sends the client the ingress endpoints of all members.
    pub(crate) fn redirect(&mut self, request: &Connect<'_>, info: ClusterInfo<'_>, now: Nanos) {
        let detail = info.ingress_endpoints;
        let answer = info.event(request.correlation_id, EventCode::Redirect, detail);
        self.answer_and_disconnect(request, answer, now);
    }

    /// As the leader: accepts a new client and returns its session id, or refuses the client and
    /// returns `None`.
    pub(crate) fn connect(
        &mut self,
        request: &Connect<'_>,
        info: ClusterInfo<'_>,
        now: Nanos,
    ) -> Option<ClusterSessionId> {
        let id = ClusterSessionId(self.next_id);
        self.next_id += 1;
        let refusal = if request.version >> 16 != 0 {
            let version = request.version;
            let (major, minor, patch) = (version >> 16 & 0xFF, version >> 8 & 0xFF, version & 0xFF);
            Some(alloc::format!("invalid client version {major}.{minor}.{patch}, cluster is 0.3.0"))
        } else if let Some(refusal) = &self.refusal {
            Some(refusal.clone())
        } else if let Some(text) = self.limit_refusal().filter(|_| !self.close_missing(now)) {
            self.over_limit += 1;
            Some(text)
        } else {
            None
        };
        if let Some(text) = refusal {
            let answer = info.event(request.correlation_id, EventCode::Error, &text);
            self.answer_and_disconnect(request, answer, now);
            return None;
        }
        let session = Session {
            correlation_id: request.correlation_id,
            response_stream_id: request.response_stream_id,
            response_channel: request.response_channel.to_string(),
            principal: Vec::new(),
            opened: Position(0),
            stage: Stage::Pending,
            is_closed_by_service: false,
            last_activity: now,
            is_missing: false,
            is_ok_sent: false,
        };
        self.sessions.insert(id, session);
        self.push(id, ClientAction::connect(request.response_stream_id, request.response_channel));
        let credentials = request.credentials.to_vec();
        self.push(id, ClientAction::Authenticate { credentials, is_challenge_response: false });
        Some(id)
    }

    fn limit_refusal(&self) -> Option<String> {
        let (max, property) = (self.max, "aeron.cluster.max.sessions");
        let text =
            || alloc::format!("concurrent session limit of {max} is reached, see {property}");
        (self.sessions.len() >= max).then(text).or_else(|| self.lack_of_room.clone())
    }

    /// Number of sessions, open and pending.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn on_connected(&mut self, id: ClusterSessionId, now: Nanos) {
        self.touch(id, now);
    }

    /// Called when the egress publication to a client cannot be added: drops the client. An open or
    /// closing session remains, because only a close event in the log ends it.
    pub(crate) fn on_unreachable(&mut self, id: ClusterSessionId) {
        if self.sessions.get(&id).is_none_or(|session| is_pending(session.stage)) {
            self.sessions.remove(&id);
            self.disconnect(id);
        }
    }

    pub(crate) fn on_verdict(
        &mut self,
        id: ClusterSessionId,
        verdict: Verdict<'_>,
        info: ClusterInfo<'_>,
        now: Nanos,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if session.stage != Stage::Pending {
            return;
        }
        let correlation_id = session.correlation_id;
        match verdict {
            Verdict::Accepted { principal } if principal.len() <= PRINCIPAL_BYTES_MAX => {
                session.principal = principal.to_vec();
                (session.stage, self.may_have_waiting) = (Stage::Authenticated, true);
            }
            Verdict::Challenge { challenge } => {
                session.stage = Stage::Challenged;
                let challenge = challenge.to_vec();
                self.push(id, ClientAction::Challenge { correlation_id, challenge });
            }
            Verdict::Accepted { .. } | Verdict::Rejected => {
                self.sessions.remove(&id);
                let detail = "session failed authentication";
                self.push(
                    id,
                    info.event(correlation_id, EventCode::AuthenticationRejected, detail),
                );
                self.push(id, ClientAction::Disconnect);
                self.leaving.insert(id, now + self.timeout);
            }
        }
    }

    pub(crate) fn on_challenge_response(
        &mut self,
        id: ClusterSessionId,
        correlation_id: CorrelationId,
        credentials: &[u8],
        now: Nanos,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if session.stage == Stage::Challenged {
            session.stage = Stage::Pending;
            session.correlation_id = correlation_id;
            session.last_activity = now;
            let credentials = credentials.to_vec();
            self.push(id, ClientAction::Authenticate { credentials, is_challenge_response: true });
        }
    }

    pub(crate) fn touch(&mut self, id: ClusterSessionId, now: Nanos) {
        if let Some(session) = self.sessions.get_mut(&id) {
            (session.last_activity, session.is_missing) = (now, false);
        }
    }

    /// Extends all timeouts by a pause that the clients did not cause: the time since the last
    /// [`Self::expire`]. If they began anew, frequent snapshots would keep dead sessions for ever.
    pub(crate) fn on_pause_ended(&mut self, now: Nanos) {
        let pause = now - core::mem::replace(&mut self.checked_at, now);
        for session in self.sessions.values_mut() {
            session.last_activity = now.min(session.last_activity + pause);
        }
    }

    /// Marks an open session for closing. Returns false if the session is not open.
    pub(crate) fn close(&mut self, id: ClusterSessionId, reason: CloseReason) -> bool {
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        if session.stage != Stage::Open {
            return false;
        }
        (session.stage, self.may_have_waiting) = (Stage::Closing(reason), true);
        true
    }

    /// Called on every member when a service closes a session. Marks the session as closed by a
    /// service. The leader also appends a close event later.
    pub(crate) fn close_by_service(&mut self, id: ClusterSessionId, leads: bool) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.is_closed_by_service = true;
            if leads {
                self.close(id, CloseReason::ServiceAction);
            }
        }
    }

    /// Sends the client of an open session the reason why a message was refused. Sends nothing if
    /// half of the client's queue is in use, because a full queue disconnects the client.
    pub(crate) fn refuse(&mut self, id: ClusterSessionId, info: ClusterInfo<'_>, reason: &str) {
        let waiting = self.queues.get(&id).map_or(0, VecDeque::len);
        if self.is_open(id) && waiting < CLIENT_QUEUE_MAX / 2 {
            self.push(id, info.event(CorrelationId(-1), EventCode::Error, reason));
        }
    }

    pub(crate) fn reply(&mut self, id: ClusterSessionId, action: ClientAction) {
        self.push(id, action);
    }

    /// Disconnects clients whose last event could not be sent before its deadline.
    pub(crate) fn expire_leaving(&mut self, now: Nanos) {
        while let Some((&id, _)) = self.leaving.iter().find(|&(_, &deadline)| deadline <= now) {
            self.disconnect(id);
        }
    }

    /// As the leader: closes sessions that were silent for too long.
    pub(crate) fn expire(&mut self, now: Nanos) {
        self.checked_at = now;
        if now < self.next_expiry {
            debug_assert!(self.sessions.values().all(|it| it.last_activity + self.timeout > now));
            return;
        }
        self.next_expiry = now + self.timeout;
        let mut expired = Vec::new();
        for (&id, session) in &mut self.sessions {
            let deadline = session.last_activity + self.timeout;
            self.next_expiry = self.next_expiry.min(deadline);
            if deadline > now {
                continue;
            }
            match session.stage {
                Stage::Open => {
                    session.stage = Stage::Closing(CloseReason::Timeout);
                    self.may_have_waiting = true;
                    self.timed_out += 1;
                }
                Stage::Pending | Stage::Challenged | Stage::Authenticated => expired.push(id),
                Stage::Closing(_) => {}
            }
        }
        for id in expired {
            self.sessions.remove(&id);
            self.disconnect(id);
        }
    }

    /// The first session whose open or close event is to be appended.
    pub(crate) fn next_to_append(&mut self) -> Option<(ClusterSessionId, &Session)> {
        let is_waiting =
            |session: &Session| matches!(session.stage, Stage::Authenticated | Stage::Closing(_));
        if !self.may_have_waiting {
            debug_assert!(!self.sessions.values().any(is_waiting));
            return None;
        }
        let found = self.sessions.iter().find(|(_, session)| is_waiting(session));
        self.may_have_waiting = found.is_some();
        found.map(|(&id, session)| (id, session))
    }

    /// Called when sessions were added or changed in a way that the next pass has to find out.
    const fn look_at_all(&mut self) {
        (self.next_expiry, self.may_have_waiting) = (Nanos(i64::MIN), true);
    }

    /// The leader appended the event for the session that [`Self::next_to_append`] returned.
    pub(crate) fn appended(
        &mut self,
        id: ClusterSessionId,
        position: Position,
        info: ClusterInfo<'_>,
        now: Nanos,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.last_activity = now;
        match session.stage {
            Stage::Authenticated => {
                session.stage = Stage::Open;
                session.opened = position;
                session.is_ok_sent = true;
                let correlation_id = session.correlation_id;
                self.uncommitted_ids.push_back((position, id.0 + 1));
                let members = info.ingress_endpoints.split(',').count();
                let limit = self
                    .longest_message
                    .map(|bytes| alloc::format!("{MESSAGE_LIMIT_PREFIX}{bytes},members={members}"));
                let log = self.log_identity.map(|identity| identity.to_detail());
                let attach = self.allows_attachments.then(|| ATTACH_DETAIL.to_string());
                let batch = self.allows_batches.then(|| BATCH_DETAIL.to_string());
                let parts = [limit, log, attach, batch].into_iter().flatten();
                let detail = parts.collect::<Vec<_>>().join(",");
                self.push(id, info.event(correlation_id, EventCode::Ok, &detail));
            }
            Stage::Closing(reason) => {
                if let Some(session) = self.sessions.remove(&id) {
                    self.uncommitted_closed.push_back((position, id, session));
                }
                if reason != CloseReason::ClientAction {
                    let none = CorrelationId(-1);
                    self.push(id, info.event(none, EventCode::Closed, reason.name()));
                }
                self.push(id, ClientAction::Disconnect);
                // If the client is gone, its last event cannot be sent. The client is then
                // disconnected at this deadline.
                self.leaving.insert(id, now + self.timeout);
            }
            _ => {}
        }
    }

    /// Adds a session, because its open event was read in the log, or it is in the snapshot.
    pub(crate) fn on_open_event(&mut self, id: ClusterSessionId, session: Session) {
        self.next_committed_id = self.next_committed_id.max(id.0.saturating_add(1));
        self.sessions.insert(id, session);
        self.look_at_all();
    }

    /// Opens the session in `first_uncommitted` again, if its open event ends at `position`.
    ///
    /// Called when this member has read the end of a message in the log, but not its beginning: see
    /// [`crate::Consensus::read_rest`]. The member had appended the message as the leader, and lost
    /// its leadership when only the beginning was committed. A leader does not read what it
    /// appends, so the member resumed reading in the middle of the message.
    pub(crate) fn on_remaining_fragments(&mut self, position: Position, now: Nanos) {
        if let Some((id, session)) =
            self.first_uncommitted.take_if(|(_, session)| session.opened == position)
        {
            let (stream, channel) = (session.response_stream_id, &session.response_channel);
            let reopened =
                Session::from_log(session.correlation_id, stream, channel, position, now);
            self.on_open_event(id, reopened.with_principal(&session.principal));
        }
    }

    /// Removes a session, because its close event was read in the log.
    pub(crate) fn on_close_event(&mut self, id: ClusterSessionId) {
        self.sessions.remove(&id);
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        while let Some(&(at, next)) = self.uncommitted_ids.front()
            && at <= position
        {
            self.next_committed_id = self.next_committed_id.max(next);
            self.uncommitted_ids.pop_front();
        }
        while self.uncommitted_closed.front().is_some_and(|&(at, ..)| at <= position) {
            self.uncommitted_closed.pop_front();
        }
    }

    /// Open and closing sessions by id, as a snapshot contains them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ClusterSessionId, &Session)> {
        let is_in_snapshot =
            |session: &Session| matches!(session.stage, Stage::Open | Stage::Closing(_));
        self.sessions
            .iter()
            .filter(move |(_, s)| is_in_snapshot(s))
            .map(|(&id, session)| (id, session))
    }

    pub(crate) fn restore_next_id(&mut self, next: i64) {
        self.next_committed_id = next;
        self.next_id = next;
    }
}

/// Whether the log has no open event of the session yet.
const fn is_pending(stage: Stage) -> bool {
    matches!(stage, Stage::Pending | Stage::Challenged | Stage::Authenticated)
}

#[cfg(test)]
mod tests;
