//! Tests of client sessions.

use super::*;

const CLUSTER: ClusterInfo<'_> = ClusterInfo {
    term: LeadershipTermId(3),
    leader: Some(MemberId(0)),
    ingress_endpoints: "0=a:1,1=b:1",
};
const NOW: Nanos = Nanos(1_000);
const TIMEOUT: Nanos = Nanos(10_000);

/// A connect request of a client with this protocol version. 768 is 0.3.0, which is accepted.
/// `1 << 16` is 1.0.0, which is refused.
fn request(version: i32) -> Connect<'static> {
    Connect {
        correlation_id: CorrelationId(77),
        response_stream_id: 102,
        version,
        response_channel: "aeron:udp?endpoint=c:1",
        credentials: b"secret",
    }
}

fn drained(sessions: &mut Sessions) -> Vec<(i64, ClientAction)> {
    let mut all = Vec::new();
    sessions.drain(|id, action| {
        all.push((id.0, action.clone()));
        Outcome::Done
    });
    all
}

fn codes(sessions: &mut Sessions) -> Vec<EventCode> {
    drained(sessions)
        .into_iter()
        .filter_map(|(_, action)| match action {
            ClientAction::Event { code, .. } => Some(code),
            _ => None,
        })
        .collect()
}

fn open(sessions: &mut Sessions, position: i64) -> ClusterSessionId {
    let id = sessions.connect(&request(768), CLUSTER, NOW).unwrap();
    sessions.on_verdict(id, Verdict::Accepted { principal: b"p" }, CLUSTER, NOW);
    assert_eq!(sessions.next_to_append().unwrap().0, id);
    sessions.appended(id, Position(position), CLUSTER, NOW);
    id
}

#[test]
fn pauses_extend_the_timeout_of_a_session_only_by_their_length() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 64);
    // Each round has a pause of 3,000, and 2,000 in which the leader would have heard the client.
    let closed_in = (1..20).find(|&round| {
        sessions.expire(NOW + Nanos(5_000 * round - 3_000));
        sessions.on_pause_ended(NOW + Nanos(5_000 * round));
        !sessions.is_open(id)
    });
    assert_eq!(closed_in, Some(5));
}

#[test]
fn a_session_opens_when_its_event_is_appended() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 64);
    assert_eq!(id, ClusterSessionId(1));
    assert!(sessions.is_open(id));
    assert_eq!(codes(&mut sessions), [EventCode::Ok]);
    assert_eq!(sessions.next_committed_id, 1, "an uncommitted open does not count");
    sessions.on_commit(Position(64));
    assert_eq!(sessions.next_committed_id, 2);
}

#[test]
fn refused_clients_get_one_answer_and_use_up_an_id() {
    let mut sessions = Sessions::new(1, TIMEOUT);
    assert_eq!(sessions.connect(&request(1 << 16), CLUSTER, NOW), None);
    assert_eq!(codes(&mut sessions), [EventCode::Error]);
    assert_eq!(open(&mut sessions, 64), ClusterSessionId(2));
    drained(&mut sessions);
    assert_eq!(sessions.connect(&request(768), CLUSTER, NOW), None);
    assert_eq!(codes(&mut sessions), [EventCode::Error]);
    sessions.redirect(&request(768), CLUSTER, NOW);
    let all = drained(&mut sessions);
    // Clients that never get a session are numbered from -2 downwards.
    assert!(all.iter().all(|&(id, _)| id < -1), "a redirected client gets no session id");
    assert!(matches!(&all[1].1, ClientAction::Event { code: EventCode::Redirect, detail, .. }
            if detail == CLUSTER.ingress_endpoints));
}

#[test]
fn a_challenge_is_answered_before_the_session_opens() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = sessions.connect(&request(768), CLUSTER, NOW).unwrap();
    sessions.on_verdict(id, Verdict::Challenge { challenge: b"?" }, CLUSTER, NOW);
    assert!(sessions.next_to_append().is_none());
    sessions.on_challenge_response(id, CorrelationId(78), b"!", NOW);
    let all = drained(&mut sessions);
    let last =
        ClientAction::Authenticate { credentials: b"!".to_vec(), is_challenge_response: true };
    assert_eq!(all.last(), Some(&(id.0, last)));
    sessions.on_verdict(id, Verdict::Rejected, CLUSTER, NOW);
    assert_eq!(codes(&mut sessions), [EventCode::AuthenticationRejected]);
    assert!(sessions.session(id).is_none());
}

#[test]
fn a_timeout_closes_an_open_session_and_removes_a_pending_one() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 64);
    let pending = sessions.connect(&request(768), CLUSTER, NOW).unwrap();
    drained(&mut sessions);
    sessions.expire(NOW + TIMEOUT);
    assert!(sessions.session(pending).is_none());
    assert_eq!(sessions.session(id).unwrap().stage, Stage::Closing(CloseReason::Timeout));
    sessions.appended(id, Position(96), CLUSTER, NOW);
    assert_eq!(codes(&mut sessions), [EventCode::Closed]);
}

#[test]
fn uncommitted_session_events_are_undone_when_leadership_is_lost() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let kept = open(&mut sessions, 64);
    let closed = open(&mut sessions, 96);
    sessions.on_commit(Position(96));
    let lost = open(&mut sessions, 128);
    sessions.close(closed, CloseReason::ClientAction);
    sessions.appended(closed, Position(160), CLUSTER, NOW);
    drained(&mut sessions);
    sessions.roll_back(Position(96), CLUSTER, NOW);
    assert!(sessions.is_open(kept));
    assert!(sessions.session(lost).is_none());
    let stage = sessions.session(closed).unwrap().stage;
    assert_eq!(stage, Stage::Closing(CloseReason::ClientAction));
    assert_eq!(codes(&mut sessions), [EventCode::Closed], "for the client of `lost`");
    assert_eq!(sessions.connect(&request(768), CLUSTER, NOW), Some(lost), "its id is used again");
}

#[test]
fn a_new_leader_notifies_clients_and_sends_an_ok_that_is_still_missing() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = ClusterSessionId(5);
    let session = Session::from_log(CorrelationId(9), 102, "aeron:ipc", Position(64), NOW);
    sessions.on_open_event(id, session);
    sessions.begin_leadership(false, CLUSTER, NOW);
    let all = drained(&mut sessions);
    assert!(matches!(all[0].1, ClientAction::Connect { .. }));
    assert!(matches!(all[1].1, ClientAction::Event { code: EventCode::Ok, .. }));
    assert!(matches!(all[2].1, ClientAction::NewLeader { .. }));
    // The next time, the client gets no second `Ok`.
    sessions.begin_leadership(false, CLUSTER, NOW);
    assert_eq!(drained(&mut sessions).len(), 2);
    // In the first election since the start of its node, a leader closes the session instead.
    sessions.begin_leadership(true, CLUSTER, NOW);
    assert!(matches!(sessions.next_to_append(), Some((found, _)) if found == id));
}

/// A client that was gone when this member began to lead never takes its events. Its queue must be
/// dropped nevertheless.
#[test]
fn a_closed_session_is_dropped_even_if_its_client_never_takes_its_events() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = ClusterSessionId(5);
    let session = Session::from_log(CorrelationId(9), 102, "aeron:ipc", Position(64), NOW);
    sessions.on_open_event(id, session);
    sessions.begin_leadership(false, CLUSTER, NOW);
    let drain_without_events = |sessions: &mut Sessions| {
        let mut performed = Vec::new();
        sessions.drain(|_, action| match action {
            ClientAction::Connect { .. } | ClientAction::Disconnect => {
                performed.push(action.clone());
                Outcome::Done
            }
            _ => Outcome::BackPressured,
        });
        performed
    };
    assert_eq!(drain_without_events(&mut sessions).len(), 1);
    let late = NOW + TIMEOUT;
    sessions.expire(late);
    sessions.appended(id, Position(128), CLUSTER, late);
    assert_eq!(drain_without_events(&mut sessions), [], "the client may still connect");
    sessions.expire_leaving(late + TIMEOUT);
    assert_eq!(drain_without_events(&mut sessions), [ClientAction::Disconnect]);
    assert!(sessions.leaving.is_empty() && sessions.queues.is_empty());
}

#[test]
fn a_client_gets_the_message_limit_and_an_error_for_a_longer_message() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    sessions.longest_message = Some(8_160);
    let id = open(&mut sessions, 64);
    let actions = drained(&mut sessions);
    assert!(
        matches!(&actions.last().unwrap().1, ClientAction::Event { code: EventCode::Ok, detail, .. }
            if detail.starts_with("longest-message=8160,members="))
    );
    // More errors than the client's queue can hold do not disconnect the client.
    for _ in 0..1_000 {
        sessions.refuse(id, CLUSTER, "too long");
    }
    let answers = codes(&mut sessions);
    assert!(!answers.is_empty() && answers.iter().all(|code| *code == EventCode::Error));
    assert!(sessions.is_open(id));
}

/// A leader loses its leadership while only a part of an open event is committed: the event ends at
/// 4096, and the commit position is 1408.
#[test]
fn a_session_opens_again_once_the_rest_of_its_event_is_read() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 4_096);
    sessions.on_commit(Position(1_408));
    sessions.roll_back(Position(1_408), CLUSTER, NOW);
    assert!(!sessions.is_open(id));
    sessions.on_remaining_fragments(Position(2_048), NOW);
    assert!(!sessions.is_open(id), "the end of another message");
    sessions.on_remaining_fragments(Position(4_096), NOW);
    assert!(sessions.is_open(id));
    assert_eq!(sessions.session(id).unwrap().principal, b"p");
}

/// `on_remaining_fragments` is called for the remaining fragments of an event that was only partly
/// committed. A member that begins to lead has read its whole log, so no fragments of an earlier
/// event can follow. Fragments that later end at the same position belong to another event.
#[test]
fn remaining_fragments_do_not_reopen_a_session_from_an_earlier_leadership() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 4_096);
    sessions.roll_back(Position(1_408), CLUSTER, NOW);
    sessions.begin_leadership(false, CLUSTER, NOW);
    sessions.roll_back(Position(1_408), CLUSTER, NOW);
    sessions.on_remaining_fragments(Position(4_096), NOW);
    assert!(sessions.session(id).is_none());
}

/// Two sessions time out, but this member loses its leadership before their close events are
/// committed. When the member leads again, the sessions must be open, because their clients may
/// have been active under another leader in the meantime.
#[test]
fn a_timeout_that_was_not_committed_does_not_close_the_session_in_a_later_leadership() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let [appended, waiting] = [64, 96].map(|position| open(&mut sessions, position));
    sessions.on_commit(Position(96));
    let lost_at = NOW + TIMEOUT;
    sessions.expire(lost_at);
    sessions.appended(appended, Position(160), CLUSTER, lost_at);
    sessions.roll_back(Position(96), CLUSTER, lost_at);
    let won_at = lost_at + TIMEOUT;
    sessions.begin_leadership(false, CLUSTER, won_at);
    sessions.expire(won_at);
    assert!(sessions.is_open(appended) && sessions.is_open(waiting));
    sessions.expire(won_at + TIMEOUT);
    assert!(!sessions.is_open(appended) && !sessions.is_open(waiting), "still silent");
}

#[test]
fn a_session_that_a_service_closed_stays_closing_in_a_later_leadership() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 64);
    sessions.on_commit(Position(64));
    sessions.expire(NOW + TIMEOUT);
    sessions.close_by_service(id, true);
    sessions.roll_back(Position(64), CLUSTER, NOW);
    sessions.begin_leadership(false, CLUSTER, NOW);
    let stage = sessions.session(id).unwrap().stage;
    assert_eq!(stage, Stage::Closing(CloseReason::ServiceAction));
}

#[test]
fn a_reelected_leader_sends_an_ok_event_that_was_still_queued_before_the_election() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    open(&mut sessions, 64);
    sessions.on_commit(Position(64));
    sessions.roll_back(Position(64), CLUSTER, NOW);
    sessions.begin_leadership(false, CLUSTER, NOW);
    assert_eq!(codes(&mut sessions), [EventCode::Ok]);
}

/// The first client never takes its last event, so the member plans to disconnect that client at a
/// deadline. When the member leads again, it must cancel the deadline, because the next client gets
/// the same session id.
#[test]
fn the_deadline_of_a_client_does_not_disconnect_the_next_client_with_its_id() {
    let mut sessions = Sessions::new(10, TIMEOUT);
    let id = open(&mut sessions, 64);
    sessions.roll_back(Position(0), CLUSTER, NOW);
    sessions.begin_leadership(false, CLUSTER, NOW);
    assert_eq!(open(&mut sessions, 96), id, "the id is used again");
    sessions.expire_leaving(NOW + TIMEOUT);
    assert_eq!(codes(&mut sessions), [EventCode::Ok]);
}

#[test]
fn a_session_whose_client_a_new_leader_cannot_reach_makes_room_for_a_new_one() {
    let mut sessions = Sessions::new(3, TIMEOUT);
    let [reached, missing, heard] = [64, 128, 192].map(|position| open(&mut sessions, position));
    sessions.on_commit(Position(192));
    sessions.roll_back(Position(192), CLUSTER, NOW);
    sessions.begin_leadership(false, CLUSTER, NOW);
    let deadline = NOW + Nanos(800);
    sessions.expect_clients_by(deadline);
    sessions.on_connected(reached, NOW);
    sessions.touch(heard, NOW);
    // The end of a snapshot is no sign of a client.
    sessions.on_pause_ended(NOW);
    assert_eq!(sessions.connect(&request(768), CLUSTER, deadline - Nanos(1)), None);
    let new = sessions.connect(&request(768), CLUSTER, deadline).unwrap();
    assert_eq!(sessions.connect(&request(768), CLUSTER, deadline), None);
    sessions.on_verdict(new, Verdict::Accepted { principal: b"p" }, CLUSTER, deadline);
    assert_eq!(sessions.next_to_append().unwrap().0, missing);
    assert!(sessions.is_open(reached) && sessions.is_open(heard));
}
