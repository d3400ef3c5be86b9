//! Tests of catch-up requests, with which a follower asks the leader to replay the missing part of
//! the log. A request may be lost, so the follower repeats it.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{Bench, ONE, at, canvass, new_leadership_term};
use consensus::{
    ArchiveAction, ArchiveInput, CatchupPosition, ElectionState, Input, LeadershipTermId,
    NewLeadershipTerm, PeerAction, PeerMessage, RecordingId, Recovery, ServiceId, ServiceInput,
};
use wire::position::Position;

/// Number of catch-up requests that the core has sent to member 1 since the last call.
fn requests(bench: &mut Bench) -> usize {
    let is_request = |action: &PeerAction| {
        matches!(action, PeerAction::Send { to: ONE, message: PeerMessage::CatchupPosition(_) })
    };
    bench.peers().iter().filter(|action| is_request(action)).count()
}

#[test]
fn a_follower_repeats_its_request_until_the_replay_arrives() {
    let mut bench = Bench::of_three(&[], 0, -1);
    let PeerMessage::NewLeadershipTerm(m) = new_leadership_term(&[(0, 0)], 0, -1) else { return };
    // The leader's log ends at 960, and that of the follower is empty.
    let log_position = Position(960);
    bench.receive(PeerMessage::NewLeadershipTerm(NewLeadershipTerm { log_position, ..m }));
    assert_eq!(bench.core.status().election_state, ElectionState::FollowerCatchupInit);
    assert_eq!(requests(&mut bench), 0, "requested before the endpoint of the replay is known");
    bench.on_archive(ArchiveInput::CatchupReady);
    assert_eq!(requests(&mut bench), 1);
    // The follower repeats the request after 5 s, half of the heartbeat timeout.
    bench.tick(4_999);
    assert_eq!(requests(&mut bench), 0);
    bench.tick(1);
    assert_eq!(requests(&mut bench), 1);
    // The replay arrives.
    bench.on_archive(ArchiveInput::ImageJoined { session_id: 11, position: Position(0) });
    bench.tick(1_000);
    assert_eq!(requests(&mut bench), 0);
}

#[test]
fn a_follower_reports_what_it_catches_up_only_once_its_services_have_joined() {
    let mut bench = Bench::with(3, &Recovery::empty(), |config| config.service_count = 1);
    let ack = |ack_id, log_position| ServiceInput::Ack {
        service: ServiceId(0),
        ack_id,
        log_position,
        relevant_id: 0,
    };
    bench.core.handle(at(0), Input::Service(ack(0, Position(0))));
    let PeerMessage::NewLeadershipTerm(m) = new_leadership_term(&[(0, 0)], 0, -1) else { return };
    let (position, log_position) = (Position(0), Position(960));
    bench.receive(PeerMessage::NewLeadershipTerm(NewLeadershipTerm { log_position, ..m }));
    bench.on_archive(ArchiveInput::CatchupReady);
    bench.on_archive(ArchiveInput::ImageJoined { session_id: 11, position });
    bench.on_archive(ArchiveInput::RecordingStarted { recording_id: RecordingId(0), position });
    bench.core.handle(at(bench.ms), Input::Recorded(log_position));
    let reported = |bench: &mut Bench| {
        (0..3).for_each(|_| bench.tick(200));
        bench.peers().iter().rev().find_map(|action| match action {
            PeerAction::Send { message: PeerMessage::AppendPosition(it), .. } => {
                Some(it.log_position)
            }
            _ => None,
        })
    };
    assert_eq!(reported(&mut bench), Some(position));
    bench.core.handle(at(bench.ms), Input::Service(ack(1, position)));
    assert_eq!(reported(&mut bench), Some(log_position));
}

#[test]
fn a_leader_replays_its_log_once_for_a_repeated_request() {
    let mut bench = Bench::of_three(&[], 0, -1);
    let led_term = bench.lead();
    bench.archive();
    let request = |from| {
        PeerMessage::CatchupPosition(CatchupPosition {
            leadership_term_id: LeadershipTermId(led_term.0),
            log_position: Position(from),
            follower_member_id: ONE,
            catchup_endpoint: "host:1".into(),
        })
    };
    let start = |from| ArchiveAction::StartCatchup { member: ONE, from: Position(from) };
    let stop = ArchiveAction::StopCatchup { member: ONE };
    bench.receive(request(0));
    assert_eq!(bench.archive(), [start(0)]);
    assert_eq!(bench.core.status().member(ONE).unwrap().catchup_endpoint, Some("host:1"));
    bench.receive(request(0));
    assert_eq!(bench.archive(), []);
    bench.receive(request(32));
    assert_eq!(bench.archive(), [stop, start(32)], "a request from another position");
    // This canvass position shows that the follower has begun a new election. It then needs a new
    // replay.
    bench.receive(canvass(ONE, led_term.0, 32));
    bench.receive(request(32));
    assert_eq!(bench.archive(), [stop, start(32)], "a request after another canvass");
}
