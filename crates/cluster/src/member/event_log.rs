//! Creates the code and the text of each event for the event log. The events are changes in the
//! core (crate `consensus`), actions that the module has performed for the core, and messages of
//! members and services.

use std::fmt::Debug;

use consensus::{
    ClientAction, CloseReason, ClusterSessionId, Consensus, Control, ElectionState,
    EventCode as SessionEvent, LeadershipTermId, LogAction, MemberId, Membership, ModuleState,
    PeerMessage, Persist, Role, ServiceInput,
};
use runtime::event_log::codes::cluster as codes;
use runtime::event_log::{EventCode, constant_name};
use wire::position::Position;

use super::Member;

/// An event, and its values as text.
type Event = (EventCode, String);

/// The part of the core's state whose changes are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoggedState {
    module: ModuleState,
    election: ElectionState,
    role: Role,
    term: LeadershipTermId,
    leader: Option<MemberId>,
}

/// Logs what has changed in the core since the last pass. In the first pass after the event log
/// was switched on, logs the present state.
pub(super) fn log_changes(member: &Member, logged: &mut Option<LoggedState>) {
    if !member.events.is_on() {
        *logged = None;
        return;
    }
    let present = LoggedState::of(&member.core);
    let before = logged.replace(present);
    if before != Some(present) {
        member.events.log_all(|| present.changes_since(before));
    }
}

impl LoggedState {
    fn of(core: &Consensus) -> Self {
        Self {
            module: core.status().module_state,
            election: core.status().election_state,
            role: core.status().role,
            term: core.status().leadership_term_id,
            leader: core.status().leader,
        }
    }

    /// The events for the values that differ. Without an earlier state, all values count as
    /// changed.
    fn changes_since(self, before: Option<Self>) -> Vec<Event> {
        let changes = [
            (codes::STATE_CHANGE, change(before.map(|it| it.module), self.module)),
            (codes::ELECTION_STATE_CHANGE, change(before.map(|it| it.election), self.election)),
            (codes::ROLE_CHANGE, change(before.map(|it| it.role), self.role)),
        ];
        let changes = changes.into_iter().filter_map(|(code, text)| Some((code, text?)));
        let leadership = |state: Self| (state.term, state.leader);
        let new_leader =
            self.leader.filter(|_| before.map(leadership) != Some((self.term, self.leader)));
        let new_term = new_leader.map(|leader| {
            (codes::NEW_LEADERSHIP_TERM, format!("term {}, leader {}", self.term.0, leader.0))
        });
        changes.chain(new_term).collect()
    }
}

/// `OLD -> NEW`, or only `NEW` if the old value is not known. `None` if the value is the same.
fn change<T: Copy + Debug + PartialEq>(before: Option<T>, present: T) -> Option<String> {
    match before {
        Some(before) if before == present => None,
        Some(before) => Some(format!("{} -> {}", constant_name(before), constant_name(present))),
        None => Some(constant_name(present)),
    }
}

/// The event of an entry that this leader has appended to the log.
pub(super) fn appended(action: &LogAction<'_>) -> Option<Event> {
    match action {
        LogAction::SessionOpen { session, response_stream_id, response_channel, .. } => {
            let text = format!(
                "session {}, responses on stream {response_stream_id} of {response_channel}",
                session.0
            );
            Some((codes::APPEND_SESSION_OPEN, text))
        }
        LogAction::SessionClose { session, reason, .. } => {
            let reason = CloseReason::from_code(*reason)
                .map_or_else(|| format!("reason {reason}"), constant_name);
            Some((codes::APPEND_SESSION_CLOSE, format!("session {}, {reason}", session.0)))
        }
        _ => None,
    }
}

/// The event of an action for a client.
pub(super) fn client_action(session: ClusterSessionId, action: &ClientAction) -> Option<Event> {
    // A negative id means that the client gets no session.
    let client = match session.0 {
        id if id < 0 => "a client without a session".to_string(),
        id => format!("session {id}"),
    };
    let text = match action {
        ClientAction::Connect { response_stream_id, response_channel } => {
            format!(
                "{client} connects, responses on stream {response_stream_id} of {response_channel}"
            )
        }
        ClientAction::Event { code, detail, leader_member_id, .. } => match code {
            SessionEvent::Ok => format!("{client} is open"),
            SessionEvent::Redirect => {
                format!("{client} is redirected to leader {}", leader_member_id.0)
            }
            SessionEvent::Error => format!("{client} is refused: {detail}"),
            SessionEvent::AuthenticationRejected => {
                format!("{client} is refused, authentication rejected: {detail}")
            }
            SessionEvent::Closed => format!("{client} is closed: {detail}"),
        },
        ClientAction::AdminResponse { request_type, response_code, message, .. } => format!(
            "{client} gets response {response_code} to administrative request {request_type}: \
             {message}"
        ),
        _ => return None,
    };
    Some((codes::CLUSTER_SESSION_STATE_CHANGE, text))
}

/// The event of a request that an operator has made with the control toggle.
pub(super) fn requested(request: Control) -> Event {
    (codes::STATE_CHANGE, format!("an operator requests {}", constant_name(request)))
}

/// The event of a snapshot that this member begins to take.
pub(super) fn snapshot_begun(position: Position) -> Event {
    (codes::STATE_CHANGE, format!("snapshot begins at position {}", position.0))
}

/// The event for a record that has just become durable in one of the member's state files.
pub(super) fn persisted(record: &Persist) -> Option<Event> {
    match record {
        Persist::Snapshot { position, module, services, .. } => {
            let ids: Vec<_> = services.iter().map(|id| id.0.to_string()).collect();
            let text = format!(
                "snapshot taken at position {}, in recordings {} (module) and {} (services)",
                position.0,
                module.0,
                ids.join(", ")
            );
            Some((codes::STATE_CHANGE, text))
        }
        Persist::DropTerms { from } => {
            let text = format!("terms from {} on are removed from recording.log", from.0);
            Some((codes::TRUNCATE_LOG_ENTRY, text))
        }
        Persist::Memberships(known) => {
            let memberships = known.settled.iter().chain(&known.proposed);
            let texts: Vec<_> = memberships.map(describe_membership).collect();
            Some((codes::STATE_CHANGE, format!("memberships: {}", texts.join("; "))))
        }
        _ => None,
    }
}

fn describe_membership(membership: &Membership) -> String {
    let ids: Vec<_> = membership.seats.iter().map(|seat| seat.member.0.to_string()).collect();
    let (ids, since) = (ids.join(", "), membership.since.0);
    match membership.by {
        Some(member) => format!("{ids}, proposed by member {} in term {since}", member.0),
        None => format!("{ids}, settled"),
    }
}

/// The event of a message from another member. There is none for the messages that a leader and its
/// followers exchange all the time, such as append positions and commit positions.
pub(super) fn received(message: &PeerMessage) -> Option<Event> {
    Some(match message {
        PeerMessage::CanvassPosition(m) => {
            let (member, end) = (m.follower_member_id.0, m.log_position.0);
            let text =
                format!("log of member {member}: term {}, end {end}", m.log_leadership_term_id.0);
            (codes::CANVASS_POSITION, text)
        }
        PeerMessage::RequestVote(m) => {
            let (member, term) = (m.candidate_member_id.0, m.candidate_term_id.0);
            let end = m.log_position.0;
            let text = format!(
                "candidate {member} in term {term}, its log: term {}, end {end}",
                m.log_leadership_term_id.0
            );
            (codes::REQUEST_VOTE, text)
        }
        PeerMessage::Vote(m) => {
            let (member, candidate) = (m.follower_member_id.0, m.candidate_member_id.0);
            let vote = if m.vote { "for" } else { "against" };
            let term = m.candidate_term_id.0;
            let text = format!("member {member} votes {vote} candidate {candidate} in term {term}");
            (codes::VOTE, text)
        }
        PeerMessage::CatchupPosition(m) => {
            let (member, position) = (m.follower_member_id.0, m.log_position.0);
            let endpoint = &m.catchup_endpoint;
            let text = format!("member {member} needs the log from {position} on, at {endpoint}");
            (codes::CATCHUP_POSITION, text)
        }
        PeerMessage::StopCatchup(m) => {
            (codes::STOP_CATCHUP, format!("member {} has caught up", m.follower_member_id.0))
        }
        PeerMessage::TerminationPosition(m) => {
            (codes::TERMINATION_POSITION, format!("terminate at position {}", m.log_position.0))
        }
        PeerMessage::TerminationAck(m) => {
            let text = format!("member {} terminated at {}", m.member_id.0, m.log_position.0);
            (codes::TERMINATION_ACK, text)
        }
        _ => return None,
    })
}

/// The event of a message from a service.
pub(super) fn service_input(input: &ServiceInput<'_>) -> Option<Event> {
    let text = match input {
        ServiceInput::Ack { service, ack_id, log_position, relevant_id } => format!(
            "service {}, acknowledgement {ack_id} at position {}, relevant id {relevant_id}",
            service.0, log_position.0
        ),
        ServiceInput::Died { service } => format!("service {} has ended", service.0),
        _ => return None,
    };
    Some((codes::SERVICE_ACK, text))
}

#[cfg(test)]
mod tests {
    use consensus::Vote;

    use super::*;

    const FOLLOWER: LoggedState = LoggedState {
        module: ModuleState::Active,
        election: ElectionState::FollowerReady,
        role: Role::Follower,
        term: LeadershipTermId(3),
        leader: Some(MemberId(1)),
    };

    fn names_and_values(events: Vec<Event>) -> Vec<(&'static str, String)> {
        events.into_iter().map(|(code, text)| (code.name(), text)).collect()
    }

    #[test]
    fn each_change_of_the_core_is_an_event() {
        let closed = LoggedState { election: ElectionState::Closed, ..FOLLOWER };
        let events = names_and_values(closed.changes_since(Some(FOLLOWER)));
        let expected = "FOLLOWER_READY -> CLOSED".to_string();
        assert_eq!(events, [("ELECTION_STATE_CHANGE", expected)]);
        let term = LeadershipTermId(4);
        let leader =
            LoggedState { role: Role::Leader, leader: Some(MemberId(0)), term, ..FOLLOWER };
        let events = names_and_values(leader.changes_since(Some(FOLLOWER)));
        let expected = [
            ("ROLE_CHANGE", "FOLLOWER -> LEADER".to_string()),
            ("NEW_LEADERSHIP_TERM", "term 4, leader 0".to_string()),
        ];
        assert_eq!(events, expected);
        let canvass = LoggedState { leader: None, ..FOLLOWER };
        assert!(canvass.changes_since(Some(FOLLOWER)).is_empty(), "a lost leader was logged");
    }

    #[test]
    fn the_present_state_is_logged_if_no_earlier_one_is_known() {
        let events = names_and_values(FOLLOWER.changes_since(None));
        let values: Vec<_> = events.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(values, ["ACTIVE", "FOLLOWER_READY", "FOLLOWER", "term 3, leader 1"]);
    }

    #[test]
    fn the_events_of_closed_and_refused_sessions_contain_the_reason() {
        let (session, leadership_term_id) = (ClusterSessionId(5), LeadershipTermId(3));
        let close =
            LogAction::SessionClose { leadership_term_id, session, timestamp: 0, reason: 2 };
        let expected = (codes::APPEND_SESSION_CLOSE, "session 5, TIMEOUT".to_string());
        assert_eq!(appended(&close), Some(expected));
        let refusal = ClientAction::Event {
            correlation_id: consensus::CorrelationId(1),
            leadership_term_id,
            leader_member_id: MemberId(1),
            code: SessionEvent::Error,
            detail: "concurrent session limit".to_string(),
        };
        let (code, text) = client_action(session, &refusal).unwrap();
        assert_eq!(code, codes::CLUSTER_SESSION_STATE_CHANGE);
        assert_eq!(text, "session 5 is refused: concurrent session limit");
    }

    #[test]
    fn credentials_are_never_logged() {
        let credentials = b"secret".to_vec();
        let action = ClientAction::Authenticate { credentials, is_challenge_response: false };
        assert_eq!(client_action(ClusterSessionId(5), &action), None);
    }

    #[test]
    fn a_vote_names_the_voter_the_candidate_and_the_term() {
        let vote = PeerMessage::Vote(Vote {
            candidate_term_id: LeadershipTermId(4),
            log_leadership_term_id: LeadershipTermId(3),
            log_position: Position(640),
            candidate_member_id: MemberId(0),
            follower_member_id: MemberId(2),
            vote: false,
        });
        let expected = "member 2 votes against candidate 0 in term 4".to_string();
        assert_eq!(received(&vote), Some((codes::VOTE, expected)));
    }
}
