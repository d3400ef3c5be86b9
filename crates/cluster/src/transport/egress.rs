//! Sends the messages of the consensus module to clients. Services send their messages directly, on
//! the same streams.

pub(crate) mod codec;
mod notice;

use std::collections::BTreeMap;

use client::{Handle, OfferError, Pending, Publication};
use consensus::{ClientAction, ClientInput, ClusterSessionId, EventCode, Outcome};
use wire::bytes::EncodeError;
use wire::cluster::query::{MembersMoved, encode_into};
use wire::position::{Position, StreamId};

use codec::Announcement;

/// Maximum number of times that one call of [`Egress::send`] offers a message.
const SEND_ATTEMPTS: usize = 3;

/// The publication of a session.
enum SessionPublication {
    /// The driver is creating the publication.
    Requested(Pending<Publication>, Box<(String, StreamId)>),
    /// The publication exists, but the client is not connected yet.
    Created(Publication),
    /// The client has been connected. It may have disconnected since.
    Connected(Publication),
    /// The publication could not be added.
    Unreachable,
}

/// The publications to clients, one for each session. The leader's services add publications with
/// the same channel and stream id, so that the driver creates only one stream for module and
/// services.
pub(crate) struct Egress {
    handle: Handle,
    announcement: Announcement,
    publications: BTreeMap<ClusterSessionId, SessionPublication>,
    /// False if no publication is `Requested` or `Created`, so that passes need not search for one.
    has_connecting: bool,
    buffer: Vec<u8>,
}

impl Egress {
    /// Creates an egress without sessions. `announcement` has the member's id, the ingress
    /// endpoints and the heartbeat timeout, which some messages to clients contain.
    #[must_use]
    pub(crate) const fn new(handle: Handle, announcement: Announcement) -> Self {
        let publications = BTreeMap::new();
        Self { handle, announcement, publications, has_connecting: false, buffer: Vec::new() }
    }

    /// Sets the endpoints that later messages name: `id=host:port,...`. Also tells the clients,
    /// which may need them to find the next leader. One whose stream is full misses that.
    pub(crate) fn set_ingress_endpoints(&mut self, endpoints: &str) {
        endpoints.clone_into(&mut self.announcement.ingress_endpoints);
        for (session, state) in &self.publications {
            let SessionPublication::Connected(publication) = state else { continue };
            let (cluster_session_id, ingress_endpoints) = (session.0, endpoints.as_bytes());
            encode_into(&MembersMoved { cluster_session_id, ingress_endpoints }, &mut self.buffer);
            let _ = (0..SEND_ATTEMPTS).find_map(|_| outcome(publication.offer(&self.buffer)));
        }
    }

    /// Performs [`ClientAction::Connect`]: requests the publication of a session.
    pub(crate) fn connect(&mut self, session: ClusterSessionId, channel: &str, stream_id: i32) {
        let pending = self.handle.add_publication(channel, StreamId(stream_id));
        let request = Box::new((channel.to_string(), StreamId(stream_id)));
        self.publications.insert(session, SessionPublication::Requested(pending, request));
        self.has_connecting = true;
    }

    /// Performs [`ClientAction::Disconnect`]: closes the publication of a session.
    pub(crate) fn disconnect(&mut self, session: ClusterSessionId) {
        self.publications.remove(&session);
    }

    /// Reports a client as connected or unreachable, once for each requested publication.
    pub(crate) fn advance(&mut self, mut on_input: impl FnMut(ClientInput)) {
        if !std::mem::take(&mut self.has_connecting) {
            return;
        }
        for (&session, state) in &mut self.publications {
            if let SessionPublication::Requested(pending, request) = state {
                match pending.poll() {
                    Ok(None) => {}
                    Ok(Some(publication)) => *state = SessionPublication::Created(publication),
                    // Aeron's driver is still closing an endpoint that the channel needs. The
                    // core's timeouts end these attempts.
                    Err(error) if error.is_temporary() => {
                        *pending = self.handle.add_publication(&request.0, request.1);
                    }
                    Err(_) => {
                        *state = SessionPublication::Unreachable;
                        on_input(ClientInput::Unreachable(session));
                    }
                }
            }
            if matches!(state, SessionPublication::Created(it) if it.is_connected()) {
                let created = std::mem::replace(state, SessionPublication::Unreachable);
                if let SessionPublication::Created(publication) = created {
                    *state = SessionPublication::Connected(publication);
                    on_input(ClientInput::Connected(session));
                }
            }
            self.has_connecting |=
                matches!(state, SessionPublication::Requested(..) | SessionPublication::Created(_));
        }
    }

    /// Sends the message of an action. Returns `BackPressured` if the core (crate `consensus`) has
    /// to repeat the action later, and `Done` if the message was sent or dropped.
    ///
    /// # Errors
    /// A field is too long to be encoded: the message can never be sent.
    pub(crate) fn send(
        &mut self,
        session: ClusterSessionId,
        action: &ClientAction,
    ) -> Result<Outcome, EncodeError> {
        let publication = match self.publications.get(&session) {
            None | Some(SessionPublication::Unreachable) => return Ok(Outcome::Done),
            // Even a message that refuses the session waits until the client is connected. The core
            // disconnects the client after a timeout.
            Some(SessionPublication::Requested(..) | SessionPublication::Created(_)) => {
                return Ok(Outcome::BackPressured);
            }
            Some(SessionPublication::Connected(publication)) => publication,
        };
        if !codec::encode(session, action, &self.announcement, &mut self.buffer)? {
            // The action has no message.
            return Ok(Outcome::Done);
        }
        for _ in 0..SEND_ATTEMPTS {
            if let Some(outcome) = outcome(publication.offer(&self.buffer)) {
                return Ok(outcome);
            }
        }
        Ok(outcome_if_not_sent(action, publication.is_connected()))
    }
}

/// The outcome of an offer; `None` if another offer of the same message may succeed. After a
/// permanent error the message is dropped, and the outcome is `Done`.
const fn outcome(offered: Result<Position, OfferError>) -> Option<Outcome> {
    match offered {
        Err(OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected) => None,
        Ok(_) | Err(_) => Some(Outcome::Done),
    }
}

/// The outcome for an action whose message cannot be sent now: `BackPressured` if the core is to
/// repeat the action, `Done` if the message is dropped.
///
/// While the client is connected, every action is repeated, because its message can usually be sent
/// soon. For example, a new publication is connected a little before it accepts its first message.
/// After the client has disconnected, two kinds of messages are dropped: notices that the session
/// is over, and answers to administrative requests. The other actions, which the `match` names, are
/// repeated until the client is connected again.
const fn outcome_if_not_sent(action: &ClientAction, is_connected: bool) -> Outcome {
    match action {
        _ if is_connected => Outcome::BackPressured,
        ClientAction::Event {
            code: EventCode::Ok | EventCode::Redirect | EventCode::Error,
            ..
        }
        | ClientAction::NewLeader { .. }
        | ClientAction::Challenge { .. } => Outcome::BackPressured,
        _ => Outcome::Done,
    }
}

#[cfg(test)]
mod tests {
    use consensus::{CorrelationId, LeadershipTermId, MemberId};

    use super::*;

    fn event(code: EventCode) -> ClientAction {
        ClientAction::Event {
            correlation_id: CorrelationId(1),
            leadership_term_id: LeadershipTermId(1),
            leader_member_id: MemberId(1),
            code,
            detail: String::new(),
        }
    }

    #[test]
    fn events_that_close_a_session_are_dropped_if_the_client_is_not_connected() {
        for code in [EventCode::Ok, EventCode::Redirect, EventCode::Error] {
            assert_eq!(outcome_if_not_sent(&event(code), false), Outcome::BackPressured);
        }
        for code in [EventCode::Closed, EventCode::AuthenticationRejected] {
            assert_eq!(outcome_if_not_sent(&event(code), false), Outcome::Done);
            assert_eq!(outcome_if_not_sent(&event(code), true), Outcome::BackPressured);
        }
        let leadership_term_id = LeadershipTermId(1);
        let new_leader = ClientAction::NewLeader { leadership_term_id };
        assert_eq!(outcome_if_not_sent(&new_leader, false), Outcome::BackPressured);
    }

    #[test]
    fn a_message_is_dropped_if_the_publication_is_closed() {
        assert_eq!(outcome(Ok(Position(32))), Some(Outcome::Done));
        assert_eq!(outcome(Err(OfferError::Closed)), Some(Outcome::Done));
        assert_eq!(outcome(Err(OfferError::BackPressured)), None);
        assert_eq!(outcome(Err(OfferError::NotConnected)), None);
    }
}
