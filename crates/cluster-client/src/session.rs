//! An open session, which continues when the leader changes.
//!
//! ```text
//! Connected       --ingress or egress disconnected-----> AwaitLeader
//! Connected       --a later leader answers an inquiry---> AwaitLeader
//! Connected       --TransferNotice PAUSE---------------> Paused
//! Paused          --TransferNotice RESUME--------------> Connected
//! Paused          --ingress or egress disconnected-----> AwaitLeader
//! AwaitConnection --ingress connected, keep-alive sent-> Connected
//! AwaitConnection --egress disconnected----------------> AwaitLeader
//! any but Ended   --NewLeaderEvent---------------------> AwaitConnection
//! any but Ended   --SessionEvent CLOSED----------------> Ended
//! ```
//!
//! The session also ends if the endpoints in a `NewLeaderEvent` are invalid, or if the ingress
//! stream has reached its highest possible position. If no leader is connected in time,
//! [`Session::do_work`] returns an error, and the caller drops the session.

mod delivery;
mod inquiry;
mod keep_alive;
pub(crate) mod patience;
mod pause;

use client::{
    Action, CorrelationId, ExclusivePublication, FragmentAssembler, Handle, Subscription,
};
use runtime::{Nanos, Now, Work};
use wire::cluster::ingress::{
    AdminRequest, AdminRequestType, SESSION_HEADER_LENGTH, SessionCloseRequest,
    SessionMessageHeader,
};
use wire::cluster::transfer::TransferNotice;

use crate::connect::{Context, encode};
use crate::egress::{EgressEvent, SessionUpdate, decode_update, lossy_text, poll_images};
use crate::endpoints::AnnouncedEndpoints;
use crate::error::{OfferError, SessionError};
use crate::ingress::{Ingress, Route};
use crate::ingress_claim::IngressClaim;
use inquiry::Inquiry;
use keep_alive::encode_keep_alive;

/// Assumed leader heartbeat timeout if the cluster does not report its own: Aeron's default.
const LEADER_HEARTBEAT_TIMEOUT: Nanos = Nanos::from_secs(10);
/// Once a leader has answered an inquiry, a session without a leader waits only this long for the
/// `NewLeaderEvent`. A leader that knows the session sends that event as soon as it is elected.
const ANNOUNCEMENT_TIMEOUT: Nanos = Nanos::from_millis(1_500);
/// How many times [`Session::close`] offers the request to close the session. If all attempts fail,
/// the cluster closes the session after its session timeout.
const CLOSE_ATTEMPTS: usize = 3;

/// Maximum number of messages that one call of `offer_batch` publishes. `offer_batch` first checks
/// the length of each message, so this limit also bounds the time for these checks.
const BATCH_MAX: usize = 1_024;

/// Maximum number of parts in which a caller can pass a message to [`Session::offer`]. The limit
/// lets an offer collect header and parts without an allocation.
pub(crate) const PARTS_MAX: usize = 7;

/// An encoded [`SessionMessageHeader`].
type Header = [u8; SESSION_HEADER_LENGTH];

/// The cluster's answer that opened the session.
pub(crate) struct SessionOpened {
    pub(crate) session_id: i64,
    pub(crate) leadership_term_id: i64,
    pub(crate) leader_member_id: i32,
    pub(crate) leader_heartbeat_timeout: Option<Nanos>,
    /// The longest payload in bytes that the cluster accepts, if the leader reported it.
    pub(crate) longest_message: Option<usize>,
    pub(crate) log_identity: Option<crate::LogIdentity>,
    pub(crate) is_attachable: bool,
    pub(crate) allows_batches: bool,
    /// The egress image on which the answer arrived: that of the leader.
    pub(crate) image: CorrelationId,
}

/// An open session.
pub(crate) struct Session {
    id: i64,
    leadership_term_id: i64,
    leader_member_id: i32,
    /// Encoded header with the session id and the leadership term. It precedes the payload of each
    /// message.
    header: Header,
    ingress: Ingress,
    announced: AnnouncedEndpoints,
    egress: Subscription,
    /// The egress image of the current leader. If it ends, the session waits for a new leader. The
    /// end of any other image, such as that of an earlier leader, has no effect.
    image: CorrelationId,
    assembler: FragmentAssembler,
    state: State,
    keep_alive_interval: Nanos,
    next_keep_alive: Nanos,
    message_timeout: Nanos,
    new_leader_timeout: Nanos,
    /// The longest payload in bytes that the cluster accepts; `usize::MAX` if the leader that
    /// opened the session did not report it. The limit stays the same when the leader changes,
    /// because it depends only on the length of the log's term buffers.
    longest_message: usize,
    pub(crate) log_identity: Option<crate::LogIdentity>,
    pub(crate) is_attachable: bool,
    pub(crate) allows_batches: bool,
    /// Id of the leader's last notice about a leadership transfer, until the client has
    /// acknowledged the notice.
    unsent_ack: Option<i64>,
    /// Whether the last notice requested a pause. Such a notice may arrive before the ingress is
    /// connected.
    is_pause_requested: bool,
    /// `None` if the leader that opened the session runs Aeron, which logs inquiries as errors.
    inquiry: Option<Box<Inquiry>>,
    /// Whether a message was offered since the last pass.
    has_offered: bool,
    /// Whether that was also after the last received message.
    expects_message: bool,
    /// When a poll last found nothing to read.
    drained_at: Nanos,
}

enum State {
    Connected(Box<ExclusivePublication>),
    /// The leader hands over its leadership. Offers fail with back pressure.
    Paused(Box<ExclusivePublication>),
    /// The leader is disconnected. The next call of [`Session::do_work`] changes this state to
    /// `AwaitLeader`, and so starts the timeout. [`Session::offer`] cannot do that, because it does
    /// not know the time.
    Disconnected,
    AwaitLeader {
        since: Nanos,
        /// When a leader first answered an inquiry.
        answered_at: Option<Nanos>,
    },
    AwaitConnection {
        since: Nanos,
        route: Box<Route>,
    },
    Ended(SessionError),
}

/// A received event that changes the session. It is handled after the poll, because the poll
/// borrows the session's assembler.
enum DeferredEvent {
    NewLeader { leadership_term_id: i64, leader_member_id: i32, endpoints: String },
    Closed { detail: String },
    Transfer(TransferNotice),
}

impl Session {
    pub(crate) fn new(
        opened: SessionOpened,
        &Context { config, announced, .. }: &Context<'_>,
        ingress: Ingress,
        publication: Option<ExclusivePublication>,
        egress: Subscription,
        assembler: FragmentAssembler,
        now: Now,
    ) -> Self {
        // Ignores a reported timeout of 0, with which the session would not wait for a new leader
        // at all.
        let reported = opened.leader_heartbeat_timeout.filter(|timeout| timeout.0 > 0);
        let heartbeat_timeout = reported.unwrap_or(LEADER_HEARTBEAT_TIMEOUT);
        let state = match publication {
            Some(publication) => State::Connected(Box::new(publication)),
            None => State::Disconnected,
        };
        let (id, leadership_term_id) = (opened.session_id, opened.leadership_term_id);
        Self {
            id,
            leadership_term_id,
            leader_member_id: opened.leader_member_id,
            header: session_header(id, leadership_term_id),
            ingress,
            announced: announced.clone(),
            egress,
            image: opened.image,
            assembler,
            state,
            keep_alive_interval: config.keep_alive_interval,
            next_keep_alive: now.mono + config.keep_alive_interval,
            message_timeout: config.message_timeout,
            new_leader_timeout: config
                .new_leader_timeout
                .unwrap_or(heartbeat_timeout + heartbeat_timeout),
            longest_message: opened.longest_message.unwrap_or(usize::MAX),
            log_identity: opened.log_identity,
            is_attachable: opened.is_attachable,
            allows_batches: opened.allows_batches,
            unsent_ack: None,
            is_pause_requested: false,
            inquiry: opened.longest_message.map(|_| Box::new(Inquiry::new(config, announced))),
            has_offered: false,
            expects_message: false,
            drained_at: now.mono,
        }
    }

    pub(crate) const fn id(&self) -> i64 {
        self.id
    }

    pub(crate) const fn leadership_term_id(&self) -> i64 {
        self.leadership_term_id
    }

    pub(crate) const fn leader_member_id(&self) -> i32 {
        self.leader_member_id
    }

    /// Whether a leader is connected, as far as the client knows.
    pub(crate) const fn is_connected(&self) -> bool {
        matches!(self.state, State::Connected(_) | State::Paused(_))
    }

    /// The longest payload of a message, in bytes; `None` while no leader is connected.
    pub(crate) fn longest_message(&self) -> Option<usize> {
        let (State::Connected(publication) | State::Paused(publication)) = &self.state else {
            return None;
        };
        let publication_limit =
            publication.message_length_max().saturating_sub(SESSION_HEADER_LENGTH);
        Some(publication_limit.min(self.longest_message))
    }

    /// Whether the cluster accepts a message of `length` bytes, session header included. The
    /// ingress publication may have a lower limit.
    pub(crate) const fn is_accepted_by_cluster(&self, length: usize) -> bool {
        length.saturating_sub(SESSION_HEADER_LENGTH) <= self.longest_message
    }

    pub(crate) fn do_work(&mut self, handle: &Handle, now: Now) -> Result<Work, SessionError> {
        self.egress.update();
        let has_image = self.egress.images().any(|image| image.correlation_id() == self.image);
        match &mut self.state {
            State::Connected(publication) | State::Paused(publication)
                if has_image && publication.is_connected() =>
            {
                let done = self.acknowledge_notice() + self.keep_alive(now);
                let expects_message = std::mem::take(&mut self.expects_message);
                Ok(self
                    .inquire(handle, expects_message, now)
                    .and(Work::done(done))
                    .due(self.next_keep_alive))
            }
            State::Connected(_) | State::Paused(_) | State::Disconnected => {
                Ok(self.await_leader(now))
            }
            State::AwaitConnection { .. } if !has_image => Ok(self.await_leader(now)),
            State::AwaitConnection { .. } => {
                let work = self.connect_to_leader(handle, now)?;
                Ok(work.and(self.inquire(handle, !self.is_connected(), now)))
            }
            &mut State::AwaitLeader { since, answered_at } => {
                let deadline = since + self.new_leader_timeout;
                let announced_by = answered_at.map_or(Nanos::MAX, |at| at + ANNOUNCEMENT_TIMEOUT);
                // Until a poll has found nothing, the announcement may wait behind other messages.
                if now.mono >= deadline || self.drained_at >= announced_by {
                    return Err(SessionError::NewLeaderTimeout { waited: now.mono - since });
                }
                let due =
                    if now.mono < announced_by { deadline.min(announced_by) } else { deadline };
                Ok(self.inquire(handle, answered_at.is_none(), now).due(due))
            }
            State::Ended(error) => Err(error.clone()),
        }
    }

    /// Closes the publication to the lost leader, and waits until the next leader announces itself.
    fn await_leader(&mut self, now: Now) -> Work {
        self.state = State::AwaitLeader { since: now.mono, answered_at: None };
        self.inquiry.iter_mut().for_each(|inquiry| inquiry.reset());
        Work::done(1).due(now.mono + self.new_leader_timeout)
    }

    /// Connects to the new leader. The first message is a keep-alive: from it the leader learns
    /// which ingress image belongs to this session.
    fn connect_to_leader(&mut self, handle: &Handle, now: Now) -> Result<Work, SessionError> {
        let State::AwaitConnection { since, route } = &mut self.state else {
            return Ok(Work::NONE);
        };
        let since = *since;
        let mut done = usize::from(route.poll(&self.ingress, handle, now));
        let keep_alive = encode_keep_alive(self.leadership_term_id, self.id);
        let is_keep_alive_sent =
            route.connected_publication().is_some_and(|it| it.offer(&keep_alive).is_ok());
        let deadline = since + self.message_timeout;
        if is_keep_alive_sent {
            done += 1;
            let previous = std::mem::replace(&mut self.state, State::Disconnected);
            if let State::AwaitConnection { route, .. } = previous
                && let Some(publication) = route.into_publication()
            {
                let state = if self.is_pause_requested { State::Paused } else { State::Connected };
                self.state = state(Box::new(publication));
            }
            self.inquiry.iter_mut().for_each(|inquiry| inquiry.on_message(now));
            self.next_keep_alive = now.mono + self.keep_alive_interval;
            return Ok(Work::done(done).due(self.next_keep_alive));
        }
        if now.mono >= deadline {
            let (waited, tried) = (now.mono - since, route.describe());
            return Err(SessionError::NewLeaderUnreachable { waited, tried });
        }
        Ok(Work::done(done).due(deadline.min(route.next_deadline())))
    }

    /// Offers the session's header and the parts as one message. The lengths in
    /// [`OfferError::MessageTooLong`] include the header.
    pub(crate) fn offer(&mut self, parts: &[&[u8]]) -> Result<(), OfferError> {
        let mut all: [&[u8]; PARTS_MAX + 1] = [&[]; PARTS_MAX + 1];
        let Some(slots) = all.get_mut(1..=parts.len()) else {
            return Err(OfferError::TooManyParts(parts.len()));
        };
        self.check_length(parts.iter().map(|part| part.len()).sum())?;
        slots.copy_from_slice(parts);
        let header = self.header;
        all[0] = &header;
        self.publish(|publication, _| publication.offer_vectored(&all[..=parts.len()]).map(drop))
    }

    /// Like [`Session::offer`] with one part, but faster.
    pub(crate) fn offer_one(&mut self, payload: &[u8]) -> Result<(), OfferError> {
        self.check_length(payload.len())?;
        self.publish(|publication, header| publication.offer_vectored(&[header, payload]).map(drop))
    }

    /// Offers the payloads in order, each as a message. Returns how many were published.
    pub(crate) fn offer_batch<M: AsRef<[u8]>>(
        &mut self,
        payloads: &[M],
    ) -> Result<usize, OfferError> {
        let Some(first) = payloads.first() else { return Ok(0) };
        self.check_length(first.as_ref().len())?;
        let payloads = &payloads[..payloads.len().min(BATCH_MAX)];
        let is_too_long = |payload: &M| payload.as_ref().len() > self.longest_message;
        let accepted = &payloads[..payloads.iter().position(is_too_long).unwrap_or(payloads.len())];
        self.publish(|publication, header| publication.offer_prefixed_batch(header, accepted))
    }

    /// Fails if the cluster does not accept a payload of `length` bytes.
    #[inline]
    const fn check_length(&self, length: usize) -> Result<(), OfferError> {
        if length <= self.longest_message {
            return Ok(());
        }
        let max = self.longest_message + SESSION_HEADER_LENGTH;
        Err(OfferError::MessageTooLong {
            length: length.saturating_add(SESSION_HEADER_LENGTH),
            max,
        })
    }

    /// Calls `offer` with the ingress publication and the session's header.
    #[inline(always)]
    fn publish<T>(
        &mut self,
        mut offer: impl FnMut(&mut ExclusivePublication, &Header) -> Result<T, client::OfferError>,
    ) -> Result<T, OfferError> {
        let publication = match &mut self.state {
            State::Connected(publication) => publication,
            State::Paused(_) => return Err(OfferError::BackPressured),
            State::Ended(_) => return Err(OfferError::Closed),
            State::Disconnected | State::AwaitLeader { .. } | State::AwaitConnection { .. } => {
                return Err(OfferError::AwaitingLeader);
            }
        };
        (self.has_offered, self.expects_message) = (true, true);
        let mut has_retried = false;
        loop {
            match offer(publication, &self.header) {
                Ok(result) => return Ok(result),
                // The publication has moved to its next term buffer, and now accepts the message.
                Err(client::OfferError::AdminAction) if !has_retried => has_retried = true,
                Err(error) => return Err(self.on_offer_error(&error)),
            }
        }
    }

    /// Claims space for a message. If the publication cannot be used any more, a later call of
    /// [`Session::do_work`] changes the session's state.
    pub(crate) fn try_claim(&mut self, length: usize) -> Result<IngressClaim<'_>, OfferError> {
        self.check_length(length)?;
        let publication = match &mut self.state {
            State::Connected(publication) => publication,
            State::Paused(_) => return Err(OfferError::BackPressured),
            State::Ended(_) => return Err(OfferError::Closed),
            State::Disconnected | State::AwaitLeader { .. } | State::AwaitConnection { .. } => {
                return Err(OfferError::AwaitingLeader);
            }
        };
        (self.has_offered, self.expects_message) = (true, true);
        let claim = publication.try_claim(SESSION_HEADER_LENGTH.saturating_add(length));
        // `on_offer_error` cannot be called here, because the returned claim borrows the session.
        let claim = claim.map_err(|error| match error {
            client::OfferError::AdminAction | client::OfferError::BackPressured => {
                OfferError::BackPressured
            }
            client::OfferError::NotConnected | client::OfferError::Closed => {
                OfferError::AwaitingLeader
            }
            client::OfferError::MaxPositionExceeded { .. }
            | client::OfferError::WrongBlock { .. } => OfferError::Closed,
            client::OfferError::MessageTooLong { length, max } => {
                OfferError::MessageTooLong { length, max }
            }
        })?;
        Ok(IngressClaim::new(claim, &self.header))
    }

    /// Asks for a snapshot of the cluster.
    pub(crate) fn request_snapshot(&mut self, correlation_id: i64) -> Result<(), OfferError> {
        let request = encode(&AdminRequest {
            leadership_term_id: self.leadership_term_id,
            cluster_session_id: self.id,
            correlation_id,
            request_type: AdminRequestType::Snapshot,
            payload: &[],
        });
        let publication = match &mut self.state {
            State::Connected(publication) => publication,
            State::Paused(_) => return Err(OfferError::BackPressured),
            State::Ended(_) => return Err(OfferError::Closed),
            State::Disconnected | State::AwaitLeader { .. } | State::AwaitConnection { .. } => {
                return Err(OfferError::AwaitingLeader);
            }
        };
        match publication.offer(&request) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.on_offer_error(&error)),
        }
    }

    /// Converts an error of the ingress publication. If the publication cannot be used any more,
    /// also changes the session's state.
    fn on_offer_error(&mut self, error: &client::OfferError) -> OfferError {
        match *error {
            client::OfferError::AdminAction | client::OfferError::BackPressured => {
                OfferError::BackPressured
            }
            client::OfferError::NotConnected | client::OfferError::Closed => {
                self.state = State::Disconnected;
                OfferError::AwaitingLeader
            }
            // `WrongBlock` cannot occur, because a session offers no blocks of frames.
            client::OfferError::MaxPositionExceeded { .. }
            | client::OfferError::WrongBlock { .. } => {
                self.state = State::Ended(SessionError::PositionsUsedUp);
                OfferError::Closed
            }
            client::OfferError::MessageTooLong { length, max } => {
                OfferError::MessageTooLong { length, max }
            }
        }
    }

    /// Passes received events to `on_event`; returns the number of fragments read. Ends after an
    /// event that changes the session's state, even if more fragments have arrived.
    pub(crate) fn poll(
        &mut self,
        handle: &Handle,
        limit: usize,
        now: Now,
        mut on_event: impl FnMut(EgressEvent<'_>) -> Action,
    ) -> usize {
        if matches!(self.state, State::Ended(_)) {
            return 0;
        }
        let (id, term, mut deferred) = (self.id, self.leadership_term_id, None);
        // Whether `on_event` has returned `Abort` or `Break`. That stops the poll of only one
        // image: `poll_images` continues with the images of other leaders. From those images, this
        // call handles only a `NewLeaderEvent`, a `TransferNotice` or the end of the session. Other
        // events wait for the next call.
        let mut has_handler_stopped = false;
        let done = poll_images(&mut self.egress, &mut self.assembler, limit, |image, message| {
            if deferred.is_some() {
                return Action::Abort;
            }
            let mut action = Action::Continue;
            match decode_update(message, id, term) {
                SessionUpdate::Event(_) if has_handler_stopped => action = Action::Abort,
                SessionUpdate::Event(event) => {
                    action = on_event(event);
                    has_handler_stopped = matches!(action, Action::Abort | Action::Break);
                }
                SessionUpdate::Ignored => {}
                SessionUpdate::MembersMoved { endpoints } => _ = self.announced.learn(endpoints),
                SessionUpdate::Transfer(notice) => {
                    deferred = Some((image, DeferredEvent::Transfer(notice)));
                }
                SessionUpdate::NewLeader { leadership_term_id, leader_member_id, endpoints } => {
                    on_event(EgressEvent::NewLeader { leadership_term_id, leader_member_id });
                    let endpoints = lossy_text(endpoints);
                    let leader = DeferredEvent::NewLeader {
                        leadership_term_id,
                        leader_member_id,
                        endpoints,
                    };
                    deferred = Some((image, leader));
                }
                SessionUpdate::Closed { detail } => {
                    deferred = Some((image, DeferredEvent::Closed { detail: lossy_text(detail) }));
                }
            }
            if deferred.is_some() { Action::Break } else { action }
        });
        match &mut self.inquiry {
            _ if done == 0 => self.drained_at = now.mono,
            Some(inquiry) => {
                inquiry.on_message(now);
                self.expects_message = false;
            }
            None => {}
        }
        match deferred {
            None => {}
            Some((_, DeferredEvent::Closed { detail })) => {
                self.state = State::Ended(SessionError::ClosedByCluster { detail });
            }
            Some((_, DeferredEvent::Transfer(notice))) => self.on_transfer_notice(&notice),
            Some((image, leader)) => self.follow_leader(handle, image, leader, now),
        }
        done
    }

    /// Begins to connect to the leader that has announced itself on the egress image `image`.
    fn follow_leader(
        &mut self,
        handle: &Handle,
        image: CorrelationId,
        leader: DeferredEvent,
        now: Now,
    ) {
        let DeferredEvent::NewLeader { leadership_term_id, leader_member_id, endpoints } = leader
        else {
            return;
        };
        // Within its term, a leader names a wrong endpoint on purpose to make a client pause.
        if leadership_term_id > self.leadership_term_id {
            self.announced.learn(endpoints.as_bytes());
        }
        self.leadership_term_id = leadership_term_id;
        self.leader_member_id = leader_member_id;
        self.header = session_header(self.id, leadership_term_id);
        self.image = image;
        self.assembler.clear();
        self.inquiry.iter_mut().for_each(|inquiry| inquiry.greeted = None);
        (self.unsent_ack, self.is_pause_requested) = (None, false);
        let route = self.ingress.route_to(handle, leader_member_id, &endpoints);
        self.state = match route {
            Ok(route) => State::AwaitConnection { since: now.mono, route: Box::new(route) },
            Err(error) => State::Ended(error),
        };
    }

    /// Asks the leader, if one is connected, to close the session.
    pub(crate) fn close(mut self) {
        let (State::Connected(publication) | State::Paused(publication)) = &mut self.state else {
            return;
        };
        let request = encode(&SessionCloseRequest {
            leadership_term_id: self.leadership_term_id,
            cluster_session_id: self.id,
        });
        let _ = (0..CLOSE_ATTEMPTS).any(|_| publication.offer(&request).is_ok());
    }
}

fn session_header(id: i64, leadership_term_id: i64) -> Header {
    let header = SessionMessageHeader { leadership_term_id, cluster_session_id: id, timestamp: 0 };
    header.to_bytes()
}
