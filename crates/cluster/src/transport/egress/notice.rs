//! Notifies clients of a transfer of leadership.

use consensus::{ClientNotice, ClusterSessionId, LeadershipTermId, Outcome};
use wire::cluster::egress::NewLeaderEvent;
use wire::message::Message;

use super::{Egress, SEND_ATTEMPTS, SessionPublication, outcome};
use crate::options::config::Settings;
use crate::options::members;

impl Egress {
    /// Sends a notice. Returns `BackPressured` while the client is not connected or its stream is
    /// full. The notice must not be dropped then, because a paused client would wait for it
    /// forever.
    pub(crate) fn send_notice(
        &mut self,
        session: ClusterSessionId,
        notice: &ClientNotice,
        settings: &Settings,
    ) -> Outcome {
        let publication = match self.publications.get(&session) {
            None | Some(SessionPublication::Unreachable) => return Outcome::Done,
            Some(SessionPublication::Requested(..) | SessionPublication::Created(_)) => {
                return Outcome::BackPressured;
            }
            Some(SessionPublication::Connected(publication)) => publication,
        };
        let (own, buffer) = (&settings.own, &mut self.buffer);
        let is_encoded = match *notice {
            ClientNotice::Transfer(message) => encode(&message, buffer),
            // Makes the client stop sending, by announcing this member's consensus endpoint as the
            // leader's ingress endpoint. Nothing subscribes to ingress there, so the client's new
            // publication never connects. Unlike an arbitrary port, the consensus endpoint is known
            // to belong to this member.
            ClientNotice::Divert(term) => {
                encode_new_leader(session, term, &own.consensus, settings, buffer)
            }
            ClientNotice::Recall(term) => {
                encode_new_leader(session, term, &own.ingress, settings, buffer)
            }
        };
        if !is_encoded {
            return Outcome::Done;
        }
        let mut attempts = (0..SEND_ATTEMPTS).map(|_| outcome(publication.offer(buffer)));
        attempts.find_map(|sent| sent).unwrap_or(Outcome::BackPressured)
    }
}

/// Encodes an event that names this member as the leader, with `endpoint` as its ingress endpoint.
fn encode_new_leader(
    session: ClusterSessionId,
    term: LeadershipTermId,
    endpoint: &str,
    settings: &Settings,
    buffer: &mut Vec<u8>,
) -> bool {
    let mut all = settings.members.clone();
    for member in all.iter_mut().filter(|member| member.id == settings.own.id) {
        endpoint.clone_into(&mut member.ingress);
    }
    let endpoints = members::ingress_endpoints(&all);
    let event = NewLeaderEvent {
        leadership_term_id: term.0,
        cluster_session_id: session.0,
        leader_member_id: settings.own.id.0,
        ingress_endpoints: endpoints.as_bytes(),
    };
    encode(&event, buffer)
}

/// Returns false if a field is too long.
fn encode<'a>(message: &impl Message<'a>, buffer: &mut Vec<u8>) -> bool {
    buffer.resize(message.encoded_length(), 0);
    message.encode(buffer).is_ok()
}
