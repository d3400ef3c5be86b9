//! Tests a service container and a cluster client with a scripted consensus module. They use the
//! production driver, in a simulated world.
//!
//! The scripted module follows the protocol description in docs/internals/cluster-protocol.md. Its
//! code is independent of the container and the client, except for the crates `wire` and `client`.
//!
//! The container acknowledges its start, each log that it joins, each snapshot and its end. The
//! module stores the acknowledgements in `acks`.

#![allow(clippy::unwrap_used)]

mod fixture;
mod module;

use client::Action;
use cluster_client::{EgressEvent, ExactlyOnce, ExactlyOnceOptions};
use fixture::{Defect, Fixture};
use runtime::Halt;
use wire::cluster::Role;
use wire::cluster::query::ServiceQuery;
use wire::cluster::query::load::QueryBegun;
use wire::message::Message as _;

#[test]
fn a_client_is_answered_by_the_service_of_the_leader() {
    let mut fixture = Fixture::with_log(1, Role::Leader);
    let mut client = fixture.connect_client();
    client.offer_parts(&[b"hel", b"lo"]).unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn a_client_claims_space_for_a_message_and_leaves_the_answer_for_a_later_poll() {
    let mut fixture = Fixture::with_log(21, Role::Leader);
    let mut client = fixture.connect_client();
    let mut claim = client.try_claim(5).unwrap();
    claim.write(0, b"hello");
    claim.commit();
    let mut deliveries = 0;
    assert!(fixture.until(|fixture| {
        let _ = client.do_work(fixture.now()).unwrap();
        client.controlled_poll(10, fixture.now(), |_| {
            deliveries += 1;
            Action::Abort
        });
        deliveries == 2
    }));
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn a_message_that_the_service_reads_together_with_its_new_session_is_answered() {
    let mut fixture = Fixture::with_log(13, Role::Leader);
    fixture.module.commits_at_once = false;
    let mut client = fixture.connect_client();
    client.offer(b"hello").unwrap();
    assert!(!fixture.until(|fixture| fixture.gauge("echoes") == Some(1)));
    fixture.module.commits_at_once = true;
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn the_service_of_a_follower_reads_the_log_and_sends_nothing() {
    let mut fixture = Fixture::with_log(2, Role::Follower);
    let mut client = fixture.connect_client();
    client.offer(b"hello").unwrap();
    assert!(fixture.until(|fixture| fixture.gauge("echoes") == Some(1)));
    assert!(!fixture.until(|fixture| {
        let _ = client.do_work(fixture.now()).unwrap();
        client.poll(10, fixture.now(), |_| {}) > 0
    }));
}

#[test]
fn a_new_container_skips_a_join_that_the_one_before_it_left_unread() {
    let mut fixture = Fixture::with_log(22, Role::Follower);
    fixture.start_archive();
    let snapshot = fixture.take_snapshot();
    fixture.freeze_container();
    // The next log begins after the snapshot, so a service that starts from it cannot join.
    fixture.module.fire_timer(1);
    fixture.join(Role::Follower);
    assert!(fixture.starts_from(snapshot));
    assert!(!fixture.until(|fixture| !fixture.halts().is_empty()));
}

#[test]
fn a_new_container_skips_a_join_of_an_earlier_module_behind_many_other_messages() {
    let mut fixture = Fixture::with_log(22, Role::Follower);
    fixture.start_archive();
    let snapshot = fixture.take_snapshot();
    fixture.freeze_container();
    fixture.module.fire_timer(1);
    (0..50).for_each(|_| fixture.module.list_members());
    fixture.join(Role::Follower);
    fixture.renew_stream_to_service();
    assert!(fixture.starts_from(snapshot));
    assert!(!fixture.until(|fixture| !fixture.halts().is_empty()));
}

#[test]
fn nothing_is_read_beyond_the_commit_position() {
    let mut fixture = Fixture::with_log(3, Role::Leader);
    let mut client = fixture.connect_client();
    fixture.module.commits_at_once = false;
    client.offer(b"hello").unwrap();
    assert!(!fixture.until(|fixture| fixture.gauge("echoes") == Some(1)));
    fixture.module.commits_at_once = true;
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn a_timer_request_reaches_the_module_and_the_timer_fires_in_the_service() {
    let mut fixture = Fixture::with_log(4, Role::Leader);
    let mut client = fixture.connect_client();
    client.offer(b"timer").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo timer");
    assert!(fixture.until(|fixture| fixture.module.timers == [(7, 1_000)]));
    fixture.module.fire_timer(7);
    assert!(fixture.until(|fixture| fixture.gauge("timers") == Some(1)));
}

#[test]
fn a_snapshot_without_an_archive_is_acknowledged_as_failed() {
    let mut fixture = Fixture::with_log(5, Role::Leader);
    let position = fixture.module.request_snapshot();
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    let ack = fixture.module.acks[2];
    assert_eq!((ack.log_position, ack.ack_id, ack.relevant_id), (position, 2, -1));
    let mut client = fixture.connect_client();
    client.offer(b"hello").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn a_container_joins_the_next_log_where_the_last_one_ended() {
    let mut fixture = Fixture::with_log(6, Role::Leader);
    let mut client = fixture.connect_client();
    client.offer(b"hello").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
    fixture.module.end_log();
    fixture.join(Role::Leader);
    let position = fixture.module.log_position();
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    assert_eq!((fixture.module.acks[2].log_position, fixture.module.acks[2].ack_id), (position, 2));
    client.offer(b"again").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo again");
}

#[test]
fn a_container_soon_gives_up_a_log_that_has_ended_before_it_could_join() {
    let mut fixture = Fixture::with_log(23, Role::Follower);
    fixture.module.end_log();
    fixture.join(Role::Follower);
    fixture.module.end_log();
    let began = fixture.now().mono;
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    assert_eq!(fixture.module.acks[2].relevant_id, wire::cluster::service::LOG_NOT_JOINED);
    assert!((fixture.now().mono - began).as_millis() < 1_500);
}

/// The first log ends in the middle of a long message. The container also leaves the second log in
/// the middle of this message, and the third log starts where the second one did.
#[test]
fn a_fragment_that_is_read_again_from_the_next_log_counts_once() {
    let mut fixture = Fixture::with_log(14, Role::Leader);
    let mut client = fixture.connect_client();
    let payload: Vec<u8> = (0..3_000_u32).map(|it| it.to_le_bytes()[0]).collect();
    let message = fixture.module.session_message(1, &payload);
    let parts: Vec<&[u8]> = message.chunks(1_024).collect();
    // The flags 0x80 begin a message, and 0x40 end it.
    fixture.module.append_part(parts[0], 0x80);
    fixture.module.end_log();
    fixture.join(Role::Leader);
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    let position = fixture.module.log_position();
    fixture.module.append_part(parts[1], 0);
    (0..50).for_each(|_| fixture.step());
    fixture.module.leave_log(position);
    fixture.join(Role::Leader);
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 4));
    assert_eq!(fixture.module.acks[3].log_position, position);
    fixture.module.append_part(parts[1], 0);
    fixture.module.append_part(parts[2], 0x40);
    assert_eq!(fixture.next_answer(&mut client), [b"echo ", &payload[..]].concat());
}

#[test]
fn a_container_terminates_when_the_module_requests_it() {
    let mut fixture = Fixture::with_log(7, Role::Leader);
    fixture.module.request_termination();
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    assert!(fixture.until(|fixture| !fixture.halts().is_empty()));
    assert_eq!(fixture.halts(), [("clustered-service-0-0".to_string(), Halt::Terminated)]);
}

#[test]
fn a_client_follows_a_new_leader_and_keeps_its_session() {
    let mut fixture = Fixture::with_log(8, Role::Leader);
    let mut client = fixture.connect_client();
    let session = client.session_id();
    fixture.module.keep_alives.clear();
    fixture.module.announce_leader(9);
    let mut new_leaders = 0;
    assert!(fixture.until(|fixture| {
        let _ = client.do_work(fixture.now()).unwrap();
        client.poll(10, fixture.now(), |event| {
            new_leaders += usize::from(matches!(event, EgressEvent::NewLeader { .. }));
        });
        new_leaders == 1 && client.is_connected()
    }));
    assert!(fixture.until(|fixture| !fixture.module.keep_alives.is_empty()));
    assert_eq!(fixture.module.keep_alives, [9]);
    assert_eq!((client.session_id(), client.leadership_term_id()), (session, Some(9)));
    client.offer(b"hello").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
}

#[test]
fn a_client_keeps_an_idle_session_alive() {
    let mut fixture = Fixture::with_log(9, Role::Leader);
    let mut client = fixture.connect_client();
    fixture.module.keep_alives.clear();
    assert!(fixture.until(|fixture| {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.module.keep_alives.len() == 3
    }));
}

#[test]
fn numbered_messages_survive_the_loss_of_the_session() {
    let mut fixture = Fixture::with_log(10, Role::Leader);
    let client = fixture.connect_client();
    let mut client = ExactlyOnce::new(client, ExactlyOnceOptions::new(77));
    fixture.module.drops_messages = true;
    client.submit(b"one").unwrap();
    client.submit(b"two").unwrap();
    let mut answers = Vec::new();
    for _ in 0..50 {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.step();
    }
    fixture.module.drops_messages = false;
    fixture.module.close_session(1);
    assert!(fixture.until(|fixture| {
        let _ = client.do_work(fixture.now()).unwrap();
        client
            .poll(10, fixture.now(), |number, answer| answers.push((number, answer.to_vec())))
            .unwrap();
        answers.len() == 2
    }));
    assert_eq!(answers, [(1, b"echo one".to_vec()), (2, b"echo two".to_vec())]);
    assert_eq!((client.sessions_lost(), client.cluster().session_id()), (1, Some(2)));
}

#[test]
fn service_and_sessions_are_restored_from_a_snapshot() {
    let mut fixture = Fixture::with_log(11, Role::Leader);
    fixture.start_archive();
    let mut client = fixture.connect_client();
    client.offer(b"hello").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo hello");
    let position = fixture.module.request_snapshot();
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 3));
    let ack = fixture.module.acks[2];
    assert_eq!((ack.log_position, ack.ack_id), (position, 2));
    assert!(ack.relevant_id >= 0, "no snapshot was recorded");
    fixture.restart_container(ack.relevant_id, position);
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 1));
    let started = fixture.module.acks[0];
    assert_eq!((started.log_position, started.ack_id), (position, 0));
    assert!(started.relevant_id >= 0, "the service did not start");
    assert!(fixture.until(|fixture| fixture.gauge("echoes") == Some(1)));
    fixture.join(Role::Leader);
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 2));
    client.offer(b"again").unwrap();
    assert_eq!(fixture.next_answer(&mut client), b"echo again");
    assert!(fixture.until(|fixture| fixture.gauge("echoes") == Some(2)));
}

#[test]
fn a_service_does_not_start_if_its_snapshot_is_missing() {
    let mut fixture = Fixture::with_log(12, Role::Leader);
    fixture.start_archive();
    fixture.restart_container(99, 0);
    assert!(fixture.until(|fixture| fixture.module.acks.len() == 1));
    assert_eq!(fixture.module.acks[0].relevant_id, -1);
    assert!(fixture.until(|fixture| !fixture.halts().is_empty()));
    assert!(matches!(&fixture.halts()[0].1, Halt::Failed(cause) if cause.contains("snapshot")));
    let errors = fixture.errors();
    let counts: Vec<_> = errors.iter().map(|error| (error.text.as_str(), error.count)).collect();
    assert!(matches!(counts[..], [(text, 1)] if text.contains("snapshot")), "{counts:?}");
}

#[test]
fn a_snapshot_is_complete_after_earlier_ones_failed_on_a_full_disk() {
    let mut fixture = Fixture::with_log(15, Role::Leader);
    fixture.start_archive();
    let used = fixture.used_disk_space();
    for space in [1 << 10, 40 << 10, 150 << 10] {
        fixture.set_disk_length(used + space);
        assert_eq!(fixture.take_snapshot().0, -1, "a snapshot fits into {space} bytes");
        assert!(fixture.used_disk_space() < used + 1_000, "the partial recording was not removed");
    }
    fixture.set_disk_length(u64::MAX);
    let snapshot = fixture.take_snapshot();
    assert!(snapshot.0 >= 0 && fixture.starts_from(snapshot));
}

#[test]
fn a_service_that_panics_in_its_snapshot_starts_again_and_skips_that_snapshot() {
    let mut fixture = Fixture::with_log(16, Role::Leader);
    fixture.start_archive();
    let first = fixture.take_snapshot();
    fixture.set_defect(Defect::Panic);
    let failed = fixture.take_snapshot();
    assert!(failed.0 == -1 && fixture.until(|fixture| fixture.module.is_reload_wanted));
    assert!(fixture.errors().iter().any(|error| error.text.contains("state is doubtful")));
    assert!(fixture.starts_from(first));
    fixture.set_defect(Defect::None);
    assert_eq!(fixture.repeat_snapshot_request(first.1), failed);
    assert!(fixture.take_snapshot().0 >= 0, "no further snapshot succeeds");
}

/// After a restart the service reads the log again, with the request for the snapshot during which
/// it failed. The container must report this snapshot as failed without calling the service, or the
/// service would fail at each restart.
#[test]
fn a_restarted_service_does_not_repeat_the_snapshot_that_ended_it() {
    let mut fixture = Fixture::with_log(17, Role::Leader);
    fixture.start_archive();
    let first = fixture.take_snapshot();
    fixture.set_defect(Defect::Fail);
    let failed_position = fixture.module.request_snapshot();
    assert!(fixture.until(|fixture| !fixture.halts().is_empty()));
    for _ in 0..2 {
        assert!(fixture.starts_from(first));
        assert_eq!(fixture.repeat_snapshot_request(first.1), (-1, failed_position));
    }
    fixture.set_defect(Defect::None);
    assert!(fixture.take_snapshot().0 >= 0, "no further snapshot succeeds");
}

/// A call of the service that takes too long has the same effect as the pause in this test.
#[test]
fn a_restarted_service_does_not_repeat_the_snapshot_in_which_its_driver_client_ended() {
    let mut fixture = Fixture::with_log(19, Role::Leader);
    fixture.start_archive();
    let first = fixture.take_snapshot();
    let used = fixture.used_disk_space();
    let interrupted_position = fixture.module.request_snapshot();
    assert!(fixture.until(|fixture| fixture.used_disk_space() > used + 10_000));
    fixture.pause_container();
    assert!(matches!(&fixture.halts()[0].1, Halt::Failed(_)));
    assert!(fixture.starts_from(first));
    assert_eq!(fixture.repeat_snapshot_request(first.1), (-1, interrupted_position));
    assert!(fixture.take_snapshot().0 >= 0, "no further snapshot succeeds");
}

#[test]
fn a_service_that_refuses_a_snapshot_message_gets_no_further_ones() {
    let mut fixture = Fixture::with_log(18, Role::Leader);
    fixture.start_archive();
    let snapshot = fixture.take_snapshot();
    fixture.set_defect(Defect::Refuse);
    assert!(!fixture.starts_from(snapshot));
    assert!(fixture.until(|fixture| !fixture.halts().is_empty()));
    assert!(matches!(&fixture.halts()[0].1, Halt::Failed(cause) if cause.contains("too old")));
}

/// Each round fills the window of the answers, and ends it at another place among the messages.
#[test]
fn no_query_counts_as_running_while_answers_meet_back_pressure() {
    let mut fixture = Fixture::with_log(1, Role::Leader);
    let (queries, mut answers) = fixture.open_query_streams();
    let (encoded_principal, payload) = (&[][..], &[][..]);
    for round in 0..16 {
        for number in 0..300 {
            let (session_id, query_id, read_position) = (round, number, 0);
            let query =
                ServiceQuery { session_id, query_id, read_position, encoded_principal, payload };
            // A query without a time gets no notice.
            let time = if number < round { 0 } else { fixture.now().epoch.0 };
            let query = module::encode(&query);
            assert!(fixture.until(|_| queries.offer_with_reserved(&[&query], |_, _| time).is_ok()));
        }
        let (mut is_running, mut notices) = (false, 0);
        answers.poll(usize::MAX, |it| {
            is_running = QueryBegun::decode(it.payload()).is_ok_and(|it| it.epoch_ns != 0);
            notices += usize::from(is_running);
        });
        assert!(!is_running && (100..290).contains(&notices), "round {round}: {notices} notices");
        for _ in 0..100 {
            fixture.step();
            answers.poll(usize::MAX, |_| ());
        }
    }
}
