//! Scenarios with a plain session, which sees the exact count of executed messages: restarts,
//! snapshots, the death of a leader, and a corrupt log.

use std::path::Path;

use cluster::counters::Gauge;
use memory::buffer::AtomicBuffer;
use memory::error_log::read_errors;
use runtime::Nanos;
use runtime::files::Files;
use wire::counters::CounterTypeId;

use super::script::Script;

/// The first segment of the log.
const LOG: &str = "/archive/0-0.rec";
/// Counter of a client's session on the leader. Its value is the id of the session.
const SESSION: CounterTypeId = CounterTypeId(241);

/// The messages in the error log of an archive.
fn archive_errors(files: &dyn Files) -> String {
    let mapping = files.map(Path::new("/archive/archive-mark.dat")).unwrap();
    let mark_file = AtomicBuffer::new(mapping.region().clone());
    let errors = mark_file.slice(8_192, mark_file.length() - 8_192);
    read_errors(&errors).map(|error| error.text + "\n").collect()
}

#[test]
fn a_single_member_serves_and_restarts_from_its_log() {
    let mut fixture = Script::new(1, 1, "");
    let mut client = fixture.connect();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    drop(client);
    fixture.restart(0);
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"again"), 21);
}

#[test]
fn three_members_elect_a_leader_serve_and_restart_from_their_logs() {
    let mut fixture = Script::new(2, 3, "");
    let mut client = fixture.connect();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    drop(client);
    for id in 0..3 {
        fixture.restart(id);
    }
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"again"), 21);
}

#[test]
fn a_leader_that_died_is_replaced_and_follows_after_its_restart() {
    let mut fixture = Script::new(3, 3, "");
    let mut client = fixture.connect();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    let session = client.session_id();
    let leader = fixture.leader();
    assert_eq!(fixture.counter(leader, SESSION), session, "the session has no counter");
    for round in 0..3 {
        let leader = fixture.leader();
        fixture.kill(leader);
        assert_eq!(fixture.ask(&mut client, b"after"), 21 + 2 * round);
        assert_eq!(client.session_id(), session);
        fixture.start(leader);
        fixture.run(3_000);
        assert!(fixture.is_in_service(leader), "member {leader} is not in service");
        assert_eq!(fixture.ask(&mut client, b"again"), 22 + 2 * round);
    }
}

#[test]
fn a_member_with_a_corrupt_log_reports_it_and_recovers_the_log_from_the_others() {
    let mut fixture = Script::new(9, 3, "");
    let mut client = fixture.connect();
    for number in 1..=40 {
        assert_eq!(fixture.ask(&mut client, &[7; 900]), number);
    }
    let id = (fixture.leader() + 1) % 3;
    fixture.kill(id);
    assert!(fixture.flip_bit(id, LOG, 20_000));
    let host = fixture.host(id);
    let files = fixture.files(host);
    fixture.start(id);
    fixture.run(5_000);
    assert!(fixture.is_in_service(id), "member {id} is not in service");
    // The flipped bit is at 20,000, and its frame begins between 19,000 and 20,000. The texts are
    // compared up to the first digit of that position.
    let errors = archive_errors(&*files);
    assert!(errors.contains("recording 0 is corrupt at 1"), "{errors:?}");
    let errors = fixture.errors(id);
    assert!(errors.contains("the log recording is corrupt at 1"), "{errors:?}");
    // This file exists as long as a part of the log is lost.
    assert!(files.entry(Path::new("/cluster/log-loss.dat")).unwrap().is_none());
    // Without this other member, the cluster needs the recovered one.
    let other = (0..3).find(|it| *it != id && *it != fixture.leader()).unwrap();
    fixture.kill(other);
    drop(client);
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, &[7; 900]), 41);
}

#[test]
fn a_single_member_with_a_corrupt_log_waits_and_keeps_the_rest() {
    let mut fixture = Script::new(9, 1, "");
    let mut client = fixture.connect();
    for number in 1..=40 {
        assert_eq!(fixture.ask(&mut client, &[7; 900]), number);
    }
    let end = fixture.members()[0].append;
    fixture.kill(0);
    assert!(fixture.flip_bit(0, LOG, 20_000));
    fixture.start(0);
    fixture.until("the report", |it| it.errors(0).contains("no member has that piece"));
    assert_eq!((fixture.current_leader(), fixture.members()[0].append), (None, end));
}

#[test]
fn members_restart_from_a_snapshot_and_the_log_after_it() {
    let mut fixture = Script::new(4, 3, "");
    let mut client = fixture.connect();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    fixture.snapshot();
    fixture.run(3_000);
    for id in 0..3 {
        assert_eq!(fixture.gauge(id, Gauge::SnapshotCount), Some(1), "snapshots of member {id}");
    }
    assert_eq!(fixture.ask(&mut client, b"after"), 21);
    drop(client);
    for id in 0..3 {
        fixture.restart(id);
    }
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"again"), 22);
}

/// Votes and requests for votes are sent only once they are on disk. Here that takes 300 ms or
/// more, but the configured time of a ballot is 150 ms. So ballots must get longer after each
/// failed election. Otherwise no member could become leader.
#[test]
fn disks_slower_than_a_ballot_delay_an_election_but_let_it_end() {
    let mut fixture = Script::new(4, 3, "");
    fixture.world().set_background_delay(Nanos::from_millis(300), Nanos::from_millis(500));
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"slowly"), 1);
}

/// A leader dies while a client sends long messages, each time after another number of steps. So
/// logs and commit positions may end in the middle of a message. Members replay such a log in the
/// next election, which must still end.
#[test]
fn leaders_that_die_in_the_middle_of_long_messages_are_replaced() {
    for seed in (10..18).step_by(2) {
        let mut fixture = Script::new(seed, 3, "");
        let mut client = fixture.connect();
        let long = vec![7; 6_000];
        let mut last = 0;
        for round in 0..3 {
            let leader = fixture.leader();
            for _ in 0..(40 + 7 * seed + round) {
                let now = fixture.now();
                let _ = client.do_work(now).unwrap();
                while client.offer(&long).is_ok() {}
                client.poll(10, now, |_| {});
                fixture.run_for(Nanos::from_micros(37)).unwrap();
            }
            fixture.kill(leader);
            fixture.run_client(&mut client, 1_500);
            let count = fixture.ask(&mut client, b"short");
            assert!(count > last, "seed {seed}: {count} after {last}");
            fixture.start(leader);
            fixture.run_client(&mut client, 3_000);
            last = fixture.ask(&mut client, b"short");
            assert_eq!(last, count + 1, "seed {seed}");
        }
    }
}

#[test]
fn a_session_that_is_left_over_from_an_election_does_not_keep_a_new_client_out() {
    let mut fixture = Script::new(1, 3, "option aeron.cluster.max.sessions 1");
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"hello"), 1);
    fixture.run(500);
    let leader = fixture.leader();
    fixture.kill(leader);
    drop(client);
    fixture.restart_client_driver(64 << 10).unwrap();
    let killed_at = fixture.elapsed();
    let mut client = fixture.connect();
    let waited = fixture.elapsed() - killed_at;
    // The session timeout is 5 s.
    assert!(waited < Nanos::from_secs(3), "{waited:?}");
    assert_eq!(fixture.ask(&mut client, b"again"), 2);
}
