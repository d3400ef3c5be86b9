//! The query session of a client with one member.
//!
//! ```text
//! Connecting --the member accepts the client--> Open
//!     ^_______an answer is late, or the member has disconnected_______|
//! ```

use client::{Handle, OfferError};
use runtime::{Nanos, Now, Work};
use wire::cluster::query::load::NOTICE_INTERVAL;
use wire::cluster::query::{
    QueryChallengeResponse, QueryConnect, QuerySessionEvent, SessionStatus,
};
use wire::position::{SessionId, StreamId};

use super::location::Location;
use crate::connect::encode;
use crate::credentials::Credentials;
use crate::endpoints::MemberEndpoint;
use crate::ingress::{Ingress, Route};

/// Interval at which a session is requested until the member responds.
const CONNECT_INTERVAL: Nanos = Nanos::from_millis(100);
/// Interval of checks whether the publication to a member is connected.
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);
/// After a refusal the client waits this long before it requests a session again. After a failed
/// query, the client prefers other members for the same time.
const FAILURE_BACKOFF: Nanos = Nanos::from_secs(1);
/// That time doubles, up to this limit, whenever the member fails again at its next chance.
const FAILURE_BACKOFF_MAX: Nanos = Nanos::from_secs(8);
/// The client replaces its publication if no session opens within this time. The member may have
/// lost the image of the old publication, and would never rejoin it.
const PUBLICATION_TIMEOUT: Nanos = Nanos::from_secs(3);
/// Replaces that time once the cluster has announced another endpoint for the member.
const MOVE_TIMEOUT: Nanos = Nanos::from_millis(500);
/// A member whose query has run for this long counts as failed, so that even the leader is asked.
const BUSY_TIME_MAX: Nanos = Nanos::from_secs(30);
/// For how long a query under which a member was lost is refused, unless the member returns.
const SUSPICION_TIME: Nanos = Nanos::from_secs(60);

/// What a request for a session needs.
pub(super) struct ConnectContext<'a> {
    pub(super) ingress: &'a Ingress,
    pub(super) handle: &'a Handle,
    pub(super) response_channel: &'a str,
    pub(super) response_stream_id: StreamId,
}

pub(super) struct Member {
    session_id: i64,
    route: Route,
    pub(super) location: Location,
    /// Whether it was removed from the cluster. It may run on, but cannot answer.
    has_left: bool,
    state: State,
    /// Whether the member leads, according to its last message.
    pub(super) is_leader: bool,
    /// The member's last response to a request for a session; `None` before the first one.
    last_status: Option<SessionStatus>,
    /// Why a query last failed at this member; `None` after an answer.
    last_failure: Option<String>,
    /// Until when the client prefers other members, and the length of the next such pause.
    backoff: (Nanos, Nanos),
    /// When its service has last answered, or has been reported busy.
    pub(super) active_at: Nanos,
    /// The stream of its answers.
    pub(super) image: Option<SessionId>,
    /// Until when its service is known to run a slow query.
    busy_until: Nanos,
    /// How often it has confirmed a session that was in doubt, as after its restart.
    pub(super) openings: u64,
    /// The query under which it was lost, and until when that counts.
    suspect: Option<(Vec<u8>, Nanos)>,
}

enum State {
    Connecting { next_request_at: Nanos, replace_publication_at: Nanos },
    Open,
}

impl State {
    fn connecting(from: Nanos) -> Self {
        Self::Connecting {
            next_request_at: from,
            replace_publication_at: from + PUBLICATION_TIMEOUT,
        }
    }
}

impl Member {
    pub(super) fn new(session_id: i64, route: Route, now: Nanos) -> Self {
        let state = State::connecting(now);
        let listed =
            MemberEndpoint { member_id: route.member_id, endpoint: route.endpoint.clone() };
        Self {
            session_id,
            location: Location::new(listed),
            has_left: false,
            route,
            state,
            is_leader: false,
            last_status: None,
            last_failure: None,
            backoff: (now, FAILURE_BACKOFF),
            active_at: Nanos(i64::MIN),
            busy_until: Nanos(i64::MIN),
            image: None,
            openings: 0,
            suspect: None,
        }
    }

    pub(super) const fn id(&self) -> i32 {
        self.route.member_id
    }

    pub(super) const fn session_id(&self) -> i64 {
        self.session_id
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.last_status == Some(SessionStatus::Rejected)
    }

    pub(super) fn has_failed_recently(&self, now: Nanos) -> bool {
        self.has_left || self.last_failure.is_some() && now < self.backoff.0
    }

    /// Whether it has never responded.
    pub(super) const fn is_unheard(&self) -> bool {
        self.last_status.is_none()
    }

    pub(super) fn is_busy(&self, now: Nanos) -> bool {
        now < self.busy_until
    }

    /// Its service has run one query for this long; 0 if that has ended.
    pub(super) fn on_slow_query(&mut self, duration: Nanos, now: Nanos) {
        let span = if duration.0 > 0 { Nanos(4 * NOTICE_INTERVAL.0) } else { Nanos(0) };
        (self.active_at, self.busy_until) = (now, now + span);
        if duration >= BUSY_TIME_MAX {
            self.on_failure("one query has kept its service busy for long".to_string(), now);
        }
    }

    pub(super) fn on_lost_under(&mut self, query: &[u8], now: Nanos) {
        self.on_answer_timeout(now);
        self.suspect = Some((query.to_vec(), now + SUSPICION_TIME));
    }

    /// Whether this query may have ended the member, which has answered nothing since.
    pub(super) fn suspects(&self, query: &[u8], now: Nanos) -> bool {
        self.suspect.as_ref().is_some_and(|(it, until)| now < *until && it == query)
    }

    /// The member has said who it is.
    pub(super) fn identify(&mut self, member: MemberEndpoint) {
        self.location.identify(&self.route.endpoint, member);
    }

    /// If the member is announced at a new endpoint, goes there unless the present one confirms the
    /// session soon.
    pub(super) fn follow(&mut self, announced: &[MemberEndpoint], now: Nanos) {
        self.has_left = self.location.is_absent_from(announced);
        if self.location.follow(announced) {
            self.state = State::Connecting {
                next_request_at: now,
                replace_publication_at: now + MOVE_TIMEOUT,
            };
        }
    }

    /// Requests a session unless one is open.
    pub(super) fn connect(
        &mut self,
        context: &ConnectContext<'_>,
        credentials: &mut dyn Credentials,
        now: Now,
    ) -> Work {
        if self.is_open() && self.route.connected_publication().is_none() {
            self.state = State::connecting(now.mono);
        }
        let State::Connecting { next_request_at, replace_publication_at } = &mut self.state else {
            return Work::NONE;
        };
        if now.mono >= *replace_publication_at {
            *replace_publication_at = now.mono + PUBLICATION_TIMEOUT;
            let endpoint = self.location.after(&self.route.endpoint).to_string();
            let member = MemberEndpoint { member_id: self.route.member_id, endpoint };
            let member = Some(&member).filter(|it| !it.endpoint.is_empty());
            self.route = context.ingress.route(context.handle, member);
        }
        let mut done = usize::from(self.route.poll(context.ingress, context.handle, now));
        if now.mono >= *next_request_at
            && let Some(publication) = self.route.connected_publication()
        {
            let request = QueryConnect {
                session_id: self.session_id,
                response_stream_id: context.response_stream_id.0,
                response_channel: context.response_channel.as_bytes(),
                encoded_credentials: &credentials.encoded(),
            };
            if publication.offer(&encode(&request)).is_ok() {
                *next_request_at = now.mono + CONNECT_INTERVAL;
                done += 1;
            }
        }
        Work::done(done).due(now.mono + POLL_INTERVAL)
    }

    pub(super) fn on_event(
        &mut self,
        event: &QuerySessionEvent<'_>,
        credentials: &mut dyn Credentials,
        now: Nanos,
    ) {
        match event.status {
            SessionStatus::Challenge => {
                let encoded_credentials = &credentials.on_challenge(event.detail);
                let session_id = self.session_id;
                // If the response is lost, the member ends the session, and a new one is requested.
                self.offer(&encode(&QueryChallengeResponse { session_id, encoded_credentials }));
                return;
            }
            SessionStatus::Open => {
                self.openings += u64::from(!self.is_open());
                self.state = State::Open;
            }
            _ => self.state = State::connecting(now + FAILURE_BACKOFF),
        }
        self.last_status = Some(event.status);
    }

    pub(super) fn on_success(&mut self, now: Nanos) {
        (self.active_at, self.suspect) = (now, None);
        (self.last_failure, self.backoff) = (None, (Nanos(i64::MIN), FAILURE_BACKOFF));
    }

    pub(super) fn on_failure(&mut self, reason: String, now: Nanos) {
        self.last_failure = Some(reason);
        let (until, span) = self.backoff;
        if now >= until {
            self.backoff = (now + span, (span + span).min(FAILURE_BACKOFF_MAX));
        }
    }

    /// Called when an answer is late. The member may have lost the session in a restart, so it gets
    /// no more queries until it has confirmed the session.
    pub(super) fn on_answer_timeout(&mut self, now: Nanos) {
        if self.is_open() {
            self.state = State::connecting(now);
            let earlier = self.last_failure.take();
            self.on_failure(earlier.unwrap_or_else(|| "no answer in time".to_string()), now);
        }
    }

    /// Returns whether the message was sent.
    pub(super) fn offer(&mut self, message: &[u8]) -> bool {
        self.route.connected_publication().is_some_and(|publication| {
            match publication.offer(message) {
                Err(OfferError::AdminAction) => publication.offer(message).is_ok(),
                offered => offered.is_ok(),
            }
        })
    }

    pub(super) fn describe(&self) -> String {
        let state = match (self.last_status, &self.last_failure) {
            (None, _) => "has not responded (Aeron and earlier versions of Coracle never do)",
            (Some(SessionStatus::Open), None) if self.is_busy(self.active_at) => {
                "runs a slow query"
            }
            (Some(SessionStatus::Open), None) => "has accepted the client",
            (Some(SessionStatus::Open), Some(reason)) => reason,
            (Some(SessionStatus::Full), _) => {
                "too many clients for its shared memory, or for aeron.cluster.max.sessions"
            }
            (Some(_), _) => "refused the credentials",
        };
        format!("{}: {state}", self.route.describe())
    }
}
