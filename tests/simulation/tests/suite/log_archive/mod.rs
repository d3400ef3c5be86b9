//! Tests each action of `LogArchive`, the part of the consensus module that does the I/O for the
//! log. Drivers and archives are the production code, in a simulated world.
//!
//! There is no consensus core: the tests perform the actions that it would request
//! (`ArchiveAction`), and check the inputs that it would get (`ArchiveInput`).

#![allow(clippy::unwrap_used)]

mod fixture;

use cluster::log_archive::{LogFault, RequestToCore};
use cluster::module_state::Provenance;
use cluster::snapshot_archive::SnapshotLoadError;
use consensus::{ArchiveAction, ArchiveInput, MemberId, RecordingId};
use fixture::Fixture;
use runtime::Nanos;
use wire::position::Position;

const START: Position = Position(0);

#[test]
fn a_leader_leaves_its_recorded_log_and_continues_it() {
    let mut fixture = Fixture::new(1, 1);
    assert_eq!(fixture.leave(0), START);
    fixture.lead(0, START);
    let (source, stream) = fixture.nodes[0].log.log_source().unwrap();
    assert!(source.starts_with("aeron-spy:aeron:udp?"), "{source}");
    assert_eq!(stream, 100);
    let end = fixture.append(0, 100);
    assert_eq!(fixture.leave(0), end);
    fixture.lead(0, end);
    let later = fixture.append(0, 50);
    assert!(later > end);
    assert_eq!(fixture.leave(0), later);
}

#[test]
fn a_recording_is_truncated_and_continued() {
    let mut fixture = Fixture::new(2, 1);
    fixture.lead(0, START);
    let kept = fixture.append(0, 70);
    fixture.append(0, 130);
    fixture.leave(0);
    fixture.perform(0, ArchiveAction::Truncate { position: kept });
    assert_eq!(fixture.next_input(0), ArchiveInput::Truncated { position: kept });
    fixture.lead(0, kept);
    let end = fixture.append(0, 10);
    assert_eq!(fixture.leave(0), end);
}

#[test]
fn the_death_of_the_archive_is_reported_once() {
    let mut fixture = Fixture::new(3, 1);
    fixture.lead(0, START);
    fixture.append(0, 3);
    fixture.kill_archive(0);
    assert_eq!(fixture.next_input(0), ArchiveInput::Lost);
    fixture.run_millis(2_000);
    assert_eq!(fixture.nodes[0].inputs, []);
}

#[test]
fn the_recorded_log_is_replayed_to_module_and_services() {
    let mut fixture = Fixture::new(4, 1);
    fixture.lead(0, START);
    let end = fixture.append(0, 200);
    fixture.leave(0);
    fixture.perform(0, ArchiveAction::StartReplay { from: START, to: end });
    let input = fixture.next_input(0);
    let ArchiveInput::ImageJoined { session_id, position } = input else { panic!("{input:?}") };
    assert_eq!(position, START);
    // 103 is the stream id of replays.
    let source = (format!("aeron:ipc?session-id={session_id}"), 103);
    assert_eq!(fixture.nodes[0].log.log_source(), Some(source));
    fixture.read_to(0, end);
    fixture.perform(0, ArchiveAction::StopReplay);
    assert_eq!(fixture.nodes[0].log.log_source(), None);
    fixture.lead(0, end);
    // A message of 1,000 bytes and two headers of 32 bytes, aligned to 32 bytes.
    assert_eq!(fixture.append(0, 1), Position(end.0 + 1_088));
}

/// Replays `count` messages to the module and the services. The module reads `read` of them, then
/// performs `action`. Only then do the services begin to read: they must get `read` messages too.
fn check_services_after(seed: u64, count: usize, read: usize, action: ArchiveAction) {
    let mut fixture = Fixture::new(seed, 1);
    fixture.lead(0, START);
    let middle = fixture.append(0, read);
    let end = if count > read { fixture.append(0, count - read) } else { middle };
    fixture.leave(0);
    fixture.perform(0, ArchiveAction::StartReplay { from: START, to: end });
    assert!(matches!(fixture.next_input(0), ArchiveInput::ImageJoined { .. }));
    let mut services = fixture.join_services(0);
    assert!(fixture.until(|_| {
        services.update();
        services.image_count() == 1
    }));
    fixture.read_to(0, middle);
    fixture.perform(0, action);
    fixture.run_millis(500);
    let mut received = 0;
    assert!(fixture.until(|_| {
        received += services.poll(1, |_| {});
        received == read
    }));
}

#[test]
fn services_can_read_a_replay_after_the_module_has_read_all_of_it() {
    check_services_after(27, 20, 20, ArchiveAction::StopReplay);
}

#[test]
fn after_the_module_leaves_a_replay_services_can_read_what_the_module_has_read() {
    check_services_after(28, 200, 10, ArchiveAction::LeaveLog);
}

#[test]
fn a_follower_records_the_live_log_and_gets_its_end_of_stream() {
    let mut fixture = Fixture::new(5, 2);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let end = fixture.append_while_read(0, 200, &[1]);
    assert!(fixture.until(|fixture| fixture.nodes[1].recorded == Some(end)));
    assert_eq!(fixture.leave(0), end);
    assert_eq!(fixture.next_input(1), ArchiveInput::ImageClosed { is_end_of_stream: true });
    assert_eq!(fixture.leave(1), end);
}

#[test]
fn a_follower_gets_the_end_of_stream_even_if_it_has_not_read_the_whole_log() {
    let mut fixture = Fixture::new(6, 2);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let limit = fixture.append(0, 20);
    let end = fixture.append(0, 20);
    fixture.read_to(1, limit);
    fixture.leave(0);
    assert_eq!(fixture.next_input(1), ArchiveInput::ImageClosed { is_end_of_stream: true });
    assert_eq!(fixture.leave(1), end);
}

#[test]
fn the_image_of_a_dead_leader_closes_without_end_of_stream() {
    let mut fixture = Fixture::new(7, 2);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let end = fixture.append(0, 20);
    fixture.read_to(1, end);
    let (leader, follower) = (fixture.nodes[0].host, fixture.nodes[1].host);
    fixture.world.cut(leader, follower);
    let input = fixture.next_input(1);
    // The input depends on whether the archive or the module notices the loss of the leader first.
    assert!(
        matches!(input, ArchiveInput::RecordingStopped { position } if position == end)
            || input == ArchiveInput::ImageClosed { is_end_of_stream: false },
        "{input:?}"
    );
    assert_eq!(fixture.leave(1), end);
}

#[test]
fn a_follower_that_was_away_catches_up_and_joins_the_live_log() {
    let mut fixture = Fixture::new(8, 3);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    fixture.follow(2, session_id, START);
    let left_at = fixture.append_while_read(0, 50, &[1, 2]);
    assert!(fixture.until(|fixture| fixture.nodes[2].recorded == Some(left_at)));
    assert_eq!(fixture.leave(2), left_at);
    let later = fixture.append_while_read(0, 50, &[1]);
    fixture.catch_up(2, session_id, left_at);
    fixture.read_to(2, later);
    fixture.perform(2, ArchiveAction::AddLiveDestination);
    let end = fixture.append_while_read(0, 50, &[1]);
    fixture.read_to(2, end);
    assert!(fixture.until(|fixture| fixture.nodes[2].recorded == Some(end)));
    fixture.perform(0, ArchiveAction::StopCatchup { member: MemberId(2) });
    fixture.perform(2, ArchiveAction::RemoveCatchupDestination);
    let live_end = fixture.append_while_read(0, 200, &[1, 2]);
    assert!(fixture.until(|fixture| fixture.nodes[2].recorded == Some(live_end)));
    fixture.leave(0);
    assert_eq!(fixture.next_input(2), ArchiveInput::ImageClosed { is_end_of_stream: true });
    assert_eq!(fixture.leave(2), live_end);
}

#[test]
fn a_follower_copies_what_it_lacks_from_the_leader_s_archive() {
    let mut fixture = Fixture::new(9, 3);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let first = fixture.append(0, 30);
    let second = fixture.append_while_read(0, 100, &[1]);
    let leader_recording_id = fixture.nodes[0].log.recording_id().unwrap();
    for stop in [first, second] {
        let from_member = MemberId(0);
        fixture.perform(2, ArchiveAction::Replicate { from_member, leader_recording_id, stop });
        assert_eq!(fixture.next_input(2), ArchiveInput::Replicated { position: stop });
        assert!(fixture.nodes[2].recorded.is_none_or(|position| position <= stop));
    }
    assert_eq!(fixture.leave(2), second);
    fixture.follow(2, session_id, second);
    let end = fixture.append_while_read(0, 10, &[1]);
    fixture.read_to(2, end);
    assert!(fixture.until(|fixture| fixture.nodes[2].recorded == Some(end)));
}

#[test]
fn the_replication_of_an_unknown_recording_fails() {
    let mut fixture = Fixture::new(10, 2);
    let from_member = MemberId(0);
    let (leader_recording_id, stop) = (RecordingId(77), Position(1_024));
    fixture.perform(1, ArchiveAction::Replicate { from_member, leader_recording_id, stop });
    assert!(fixture.until(|fixture| !fixture.nodes[1].inputs.is_empty()));
    assert_eq!(fixture.nodes[1].inputs, [ArchiveInput::Failed]);
    assert_eq!(fixture.leave(1), START);
}

/// Member 2 begins one action after the other, and leaves the log soon after each. How soon differs
/// from round to round. The recording must keep everything that the first action has copied.
#[test]
fn a_log_can_be_left_at_any_time_during_any_action() {
    for (seed, millis) in (0..40).enumerate() {
        let mut fixture = Fixture::new(100 + seed as u64, 3);
        let session_id = fixture.lead(0, START);
        fixture.follow(1, session_id, START);
        let first = fixture.append(0, 30);
        let leader_recording_id = fixture.nodes[0].log.recording_id().unwrap();
        let (from_member, stop) = (MemberId(0), first);
        fixture.perform(2, ArchiveAction::Replicate { from_member, leader_recording_id, stop });
        if millis % 2 == 0 {
            fixture.run_millis(millis / 2);
        } else {
            fixture.pause_modules(2, millis / 2);
        }
        let copied = fixture.leave(2);
        assert!(copied <= first, "{copied:?}");
        fixture.perform(
            2,
            ArchiveAction::OpenLog { leader: from_member, session_id, is_catchup: true },
        );
        fixture.run_millis(millis);
        assert_eq!(fixture.leave(2), copied);
        fixture.perform(2, ArchiveAction::CreatePublication { position: copied });
        fixture.run_millis(millis / 4);
        if fixture.nodes[2].log.publisher().is_some() {
            fixture.perform(2, ArchiveAction::RecordPublication);
            fixture.run_millis(millis / 4);
        }
        assert_eq!(fixture.leave(2), copied);
        fixture.lead(2, copied);
        if copied > START {
            fixture.perform(2, ArchiveAction::LeaveLog);
            fixture.run_millis(1_000);
            fixture.nodes[2].inputs.clear();
            fixture.perform(2, ArchiveAction::StartReplay { from: START, to: copied });
            fixture.run_millis(millis / 4);
        }
        assert_eq!(fixture.leave(2), copied);
        assert_eq!(fixture.log_count(2), 1);
    }
}

#[test]
fn a_first_recording_is_continued_if_the_module_leaves_before_its_id_is_reported() {
    let mut fixture = Fixture::new(24, 1);
    fixture.perform(0, ArchiveAction::CreatePublication { position: START });
    assert!(matches!(fixture.next_input(0), ArchiveInput::PublicationReady { .. }));
    fixture.perform(0, ArchiveAction::RecordPublication);
    fixture.pause_modules(0, 50);
    fixture.perform(0, ArchiveAction::LeaveLog);
    assert_eq!(fixture.next_input(0), ArchiveInput::LogLeft { recorded: START });
    fixture.lead(0, START);
    assert_eq!(fixture.log_count(0), 1);
}

/// Starts three members, of which members 0 and 1 have a log. Also returns the action that copies
/// this log to member 2, and the end of the log.
fn cluster_before_replication(seed: u64) -> (Fixture, ArchiveAction, Position) {
    let mut fixture = Fixture::new(seed, 3);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let stop = fixture.append(0, 20);
    let leader_recording_id = fixture.nodes[0].log.recording_id().unwrap();
    let copy = ArchiveAction::Replicate { from_member: MemberId(0), leader_recording_id, stop };
    (fixture, copy, stop)
}

#[test]
fn events_of_the_archive_are_not_lost_while_the_module_is_paused() {
    let (mut fixture, copy, stop) = cluster_before_replication(25);
    fixture.perform(2, copy);
    fixture.pause_modules(2, 1_000);
    assert_eq!(fixture.next_input(2), ArchiveInput::Replicated { position: stop });
    fixture.perform(2, ArchiveAction::Truncate { position: START });
    fixture.pause_modules(2, 100);
    assert_eq!(fixture.next_input(2), ArchiveInput::Truncated { position: START });
    fixture.perform(2, copy);
    fixture.pause_modules(2, 1_000);
    assert_eq!(fixture.leave(2), stop);
    let unknown = RecordingId(77);
    let copy = ArchiveAction::Replicate {
        from_member: MemberId(0),
        leader_recording_id: unknown,
        stop: Position(stop.0 + 1_024),
    };
    fixture.perform(2, copy);
    fixture.pause_modules(2, 1_000);
    fixture.run_millis(10);
    assert_eq!(fixture.nodes[2].inputs, [ArchiveInput::Failed]);
    assert_eq!(fixture.leave(2), stop);
}

/// When a replication has ended, the module lists the recording to learn where the recording ends.
/// To leave the log, the module needs the same answer. But the archive refuses a second listing in
/// a session while the first one is active, so the module must wait for the first answer.
#[test]
fn a_log_can_be_left_while_the_result_of_a_replication_is_requested() {
    for passes in 0..4 {
        let (mut fixture, copy, stop) = cluster_before_replication(26);
        fixture.perform(2, copy);
        fixture.pause_modules(2, 1_000);
        (0..passes).for_each(|_| fixture.poll());
        fixture.perform(2, ArchiveAction::LeaveLog);
        (0..4).for_each(|_| fixture.poll());
        assert_eq!(fixture.next_input(2), ArchiveInput::LogLeft { recorded: stop });
    }
}

#[test]
fn a_log_is_continued_after_a_restart_of_the_archive() {
    let mut fixture = Fixture::new(26, 1);
    fixture.lead(0, START);
    let end = fixture.append(0, 5);
    let recording = fixture.restart_archive(0).unwrap();
    assert_eq!(recording.stop_position, Some(end));
    fixture.lead(0, end);
    let later = fixture.append(0, 5);
    assert_eq!(fixture.leave(0), later);
}

#[test]
fn a_failing_disk_is_reported_as_a_lost_archive() {
    let mut fixture = Fixture::new(11, 1);
    fixture.lead(0, START);
    fixture.append(0, 3);
    fixture.fail_disk(0);
    fixture.offer(0, 10);
    assert_eq!(fixture.next_input(0), ArchiveInput::Lost);
}

#[test]
fn a_module_s_snapshot_is_recorded_and_loaded() {
    let mut fixture = Fixture::new(12, 1);
    fixture.lead(0, START);
    fixture.append(0, 3);
    let (messages, provenance) = fixture::snapshot();
    let position = provenance.position;
    fixture.perform(0, ArchiveAction::TakeSnapshot { position, term: provenance.term });
    let now = fixture.now(0);
    let log = &mut fixture.nodes[0].log;
    assert_eq!(
        log.next_request_to_core(),
        Some(RequestToCore::Snapshot { position, term: provenance.term })
    );
    assert_eq!(log.next_request_to_core(), None);
    log.begin_snapshot(messages.clone(), now);
    // An election begins while the snapshot is recorded.
    fixture.perform(0, ArchiveAction::LeaveLog);
    let inputs = [fixture.next_input(0), fixture.next_input(0)];
    let recording_id = inputs.iter().find_map(|input| match input {
        ArchiveInput::SnapshotTaken { recording_id } => Some(recording_id.unwrap()),
        _ => None,
    });
    let recording_id = recording_id.unwrap();
    assert_eq!(fixture.load(0, recording_id, provenance), Ok(messages));
    // A snapshot is not loaded if it belongs to another position than expected.
    let another = Provenance { position: Position(position.0 + 32), ..provenance };
    assert!(matches!(fixture.load(0, recording_id, another), Err(SnapshotLoadError::Content(_))));
    let unknown = RecordingId(99);
    assert!(matches!(fixture.load(0, unknown, provenance), Err(SnapshotLoadError::Fault { .. })));
}

#[test]
fn a_failed_snapshot_does_not_affect_the_log() {
    let mut fixture = Fixture::new(13, 1);
    fixture.lead(0, START);
    let now = fixture.now(0);
    // The message is longer than the channel allows.
    fixture.nodes[0].log.begin_snapshot(vec![vec![0; 1 << 20]], now);
    assert_eq!(fixture.next_input(0), ArchiveInput::SnapshotTaken { recording_id: None });
    fixture.append(0, 3);
}

#[test]
fn a_snapshot_without_its_end_is_not_loaded() {
    let mut fixture = Fixture::new(14, 1);
    let (mut messages, provenance) = fixture::snapshot();
    // The last message is the end marker.
    messages.pop();
    let now = fixture.now(0);
    fixture.nodes[0].log.begin_snapshot(messages, now);
    let input = fixture.next_input(0);
    let ArchiveInput::SnapshotTaken { recording_id: Some(id) } = input else { panic!("{input:?}") };
    assert_eq!(fixture.load(0, id, provenance), Err(SnapshotLoadError::Truncated(id)));
}

#[test]
fn a_recording_that_another_client_stops_is_reported_with_its_end() {
    let mut fixture = Fixture::new(15, 1);
    fixture.lead(0, START);
    let end = fixture.append(0, 5);
    let id = fixture.nodes[0].log.recording_id().unwrap();
    let mut archive = fixture.open_archive_session(0);
    archive.stop_recording_by_identity(id.0);
    let _ = archive.poll(fixture.now(0)).unwrap();
    assert_eq!(fixture.next_input(0), ArchiveInput::RecordingStopped { position: end });
    fixture.run_millis(100);
    assert_eq!(fixture.nodes[0].inputs, []);
    assert_eq!(fixture.leave(0), end);
}

#[test]
fn a_publication_that_does_not_continue_the_recording_fails() {
    let mut fixture = Fixture::new(16, 1);
    fixture.lead(0, START);
    let end = fixture.append(0, 5);
    fixture.leave(0);
    fixture.perform(0, ArchiveAction::CreatePublication { position: Position(end.0 + 32) });
    assert!(matches!(fixture.next_input(0), ArchiveInput::PublicationReady { .. }));
    fixture.perform(0, ArchiveAction::RecordPublication);
    assert!(fixture.until(|fixture| !fixture.nodes[0].inputs.is_empty()));
    assert_eq!(fixture.nodes[0].inputs, [ArchiveInput::Failed]);
    assert!(matches!(fixture.nodes[0].log.next_fault(), Some(LogFault::Archive(_))));
    assert_eq!(fixture.leave(0), end);
    fixture.lead(0, end);
}

#[test]
fn a_disk_without_space_is_reported_as_a_lost_archive() {
    let mut fixture = Fixture::new(17, 1);
    // The archive starts no recording if at most 128 MiB are free.
    fixture.world.disk_faults(fixture.nodes[0].host).set_space(64 << 20);
    fixture.perform(0, ArchiveAction::CreatePublication { position: START });
    assert!(matches!(fixture.next_input(0), ArchiveInput::PublicationReady { .. }));
    fixture.perform(0, ArchiveAction::RecordPublication);
    assert_eq!(fixture.next_input(0), ArchiveInput::Lost);
}

#[test]
fn a_log_to_which_services_are_still_subscribed_can_be_joined_again_at_once() {
    let mut fixture = Fixture::new(18, 2);
    let session_id = fixture.lead(0, START);
    let mut position = START;
    let mut services = Vec::new();
    for _ in 0..3 {
        fixture.follow(1, session_id, position);
        services.push(fixture.join_services(1));
        position = fixture.append_while_read(0, 5, &[1]);
        assert!(fixture.until(|fixture| fixture.nodes[1].recorded == Some(position)));
        assert_eq!(fixture.leave(1), position);
    }
}

#[test]
fn a_member_whose_host_name_does_not_resolve_does_not_block_the_leader() {
    let mut fixture = Fixture::with_host_names(19, 2, &[1]);
    let session_id = fixture.lead(0, START);
    fixture.run_millis(3_000);
    fixture.resolve_host_name(1);
    fixture.follow(1, session_id, START);
    let end = fixture.append_while_read(0, 5, &[1]);
    assert!(fixture.until(|fixture| fixture.nodes[1].recorded == Some(end)));
}

#[test]
fn a_long_replication_reports_its_progress_and_can_be_left() {
    let mut fixture = Fixture::new(20, 3);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    let stop = fixture.append_while_read(0, 1_000, &[1]);
    let latency = Nanos::from_millis(20);
    let delay = sim::Delay::Uniform { min: latency, max: latency };
    fixture.world.set_links(sim::LinkFaults { delay, ..sim::LinkFaults::default() });
    let leader_recording_id = fixture.nodes[0].log.recording_id().unwrap();
    let copy = ArchiveAction::Replicate { from_member: MemberId(0), leader_recording_id, stop };
    fixture.perform(2, copy);
    assert!(fixture.until(|fixture| fixture.nodes[2].recorded.is_some()));
    // The replication has begun, but not ended.
    let copied = fixture.nodes[2].recorded.unwrap();
    let left_at = fixture.leave(2);
    assert!(copied <= left_at && left_at < stop, "{left_at:?} of {stop:?}");
    fixture.perform(2, copy);
    assert_eq!(fixture.next_input(2), ArchiveInput::Replicated { position: stop });
}

#[test]
fn a_replay_to_an_invalid_endpoint_does_not_affect_the_leader() {
    let mut fixture = Fixture::new(21, 2);
    let session_id = fixture.lead(0, START);
    fixture.follow(1, session_id, START);
    fixture.append_while_read(0, 5, &[1]);
    let member = MemberId(1);
    for endpoint in ["nowhere", "10.0.0.99:4", ""] {
        fixture.perform(0, ArchiveAction::StartCatchup { member, from: START });
        fixture.nodes[0].log.give_catchup_endpoint(member, endpoint);
        fixture.run_millis(1_000);
        fixture.perform(0, ArchiveAction::StopCatchup { member });
    }
    fixture.run_millis(6_000);
    assert_eq!(fixture.nodes[0].inputs, []);
    let end = fixture.append_while_read(0, 5, &[1]);
    assert_eq!(fixture.leave(0), end);
}

#[test]
fn a_restarted_member_continues_the_recording_of_its_archive() {
    let mut fixture = Fixture::new(22, 1);
    fixture.lead(0, START);
    let end = fixture.append(0, 100);
    fixture.leave(0);
    let recording = fixture.restart_module(0).unwrap();
    assert_eq!(recording.stop_position, Some(end));
    fixture.lead(0, end);
    let later = fixture.append(0, 10);
    assert_eq!(fixture.leave(0), later);
}

#[test]
fn a_log_can_begin_at_the_position_of_a_snapshot() {
    let mut fixture = Fixture::new(23, 1);
    let position = Position(3 * 65_536 + 96);
    fixture.lead(0, position);
    let end = fixture.append(0, 1);
    assert_eq!(fixture.leave(0), end);
}
