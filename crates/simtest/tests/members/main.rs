//! Tests clusters of one and three whole members in a simulated world: they answer clients, take
//! snapshots, and recover after restarts, the death of a leader and corruption of a log.

#![allow(clippy::unwrap_used)]

mod fixture;
mod messages;

use std::path::Path;

use runtime::Nanos;

use fixture::{Fixture, error_log};

#[test]
fn a_single_member_serves_and_restarts_from_its_log() {
    let mut fixture = Fixture::new(1, 1);
    let mut client = fixture.connected_client();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    drop(client);
    fixture.restart(0);
    let mut client = fixture.connected_client();
    assert_eq!(fixture.ask(&mut client, b"again"), 21);
}

#[test]
fn three_members_elect_a_leader_serve_and_restart_from_their_logs() {
    let mut fixture = Fixture::new(2, 3);
    let mut client = fixture.connected_client();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    drop(client);
    for id in 0..3 {
        fixture.restart(id);
    }
    let mut client = fixture.connected_client();
    assert_eq!(fixture.ask(&mut client, b"again"), 21);
}

#[test]
fn a_leader_that_died_is_replaced_and_follows_after_its_restart() {
    let mut fixture = Fixture::new(3, 3);
    let mut client = fixture.connected_client();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    let session = client.session_id();
    let leader = fixture.leader();
    assert_eq!(fixture.counter(leader, 241), session, "the session has no counter");
    for round in 0..3 {
        let leader = fixture.leader();
        let (host, process) = fixture.nodes[leader];
        fixture.world.kill(process);
        assert_eq!(fixture.ask(&mut client, b"after"), 21 + 2 * round);
        assert_eq!(client.session_id(), session);
        fixture.nodes[leader].1 = fixture.start(leader, host);
        (0..3_000).for_each(|_| fixture.step());
        assert_eq!(fixture.counter(leader, 207), Some(17), "member {leader} is not in service");
        assert_eq!(fixture.ask(&mut client, b"again"), 22 + 2 * round);
    }
}

#[test]
fn a_member_with_a_corrupt_log_reports_it_and_recovers_the_log_from_the_others() {
    let mut fixture = Fixture::new(9, 3);
    let mut client = fixture.connected_client();
    for number in 1..=40 {
        assert_eq!(fixture.ask(&mut client, &[7; 900]), number);
    }
    let id = (fixture.leader() + 1) % 3;
    let (host, process) = fixture.nodes[id];
    fixture.world.kill(process);
    let files = fixture.corrupt_log(id, 20_000);
    fixture.nodes[id].1 = fixture.start(id, host);
    (0..5_000).for_each(|_| fixture.step());
    assert_eq!(fixture.counter(id, 207), Some(17), "member {id} is not in service");
    // The flipped bit is at 20,000, and its frame begins between 19,000 and 20,000. The texts are
    // compared up to the first digit of that position.
    let errors = error_log(&*files, "/archive/archive-mark.dat", 8_192);
    assert!(errors.contains("recording 0 is corrupt at 1"), "{errors:?}");
    let errors = error_log(&*files, "/cluster/cluster-mark.dat", 8_192);
    assert!(errors.contains("the log recording is corrupt at 1"), "{errors:?}");
    // This file exists as long as a part of the log is lost.
    assert!(files.entry(Path::new("/cluster/log-loss.dat")).unwrap().is_none());
    // Without this other member, the cluster needs the recovered one.
    let other = (0..3).find(|it| *it != id && *it != fixture.leader()).unwrap();
    let (_, process) = fixture.nodes[other];
    fixture.world.kill(process);
    drop(client);
    let mut client = fixture.connected_client();
    assert_eq!(fixture.ask(&mut client, &[7; 900]), 41);
}

#[test]
fn a_single_member_with_a_corrupt_log_does_not_start() {
    let mut fixture = Fixture::new(9, 1);
    let mut client = fixture.connected_client();
    for number in 1..=40 {
        assert_eq!(fixture.ask(&mut client, &[7; 900]), number);
    }
    let (host, process) = fixture.nodes[0];
    fixture.world.kill(process);
    drop(fixture.corrupt_log(0, 20_000));
    let process = fixture.start(0, host);
    fixture.world.run_for(Nanos::from_secs(5));
    let halts = format!("{:?}", fixture.world.halts(process));
    assert!(halts.contains("there is no quorum"), "{halts}");
}

#[test]
fn members_restart_from_a_snapshot_and_the_log_after_it() {
    let mut fixture = Fixture::new(4, 3);
    let mut client = fixture.connected_client();
    for number in 1..=20 {
        assert_eq!(fixture.ask(&mut client, b"hello"), number);
    }
    let leader = fixture.leader();
    fixture.set_control_toggle(leader, 4);
    (0..3_000).for_each(|_| fixture.step());
    for id in 0..3 {
        assert_eq!(fixture.counter(id, 205), Some(1), "snapshots of member {id}");
    }
    assert_eq!(fixture.ask(&mut client, b"after"), 21);
    drop(client);
    for id in 0..3 {
        fixture.restart(id);
    }
    let mut client = fixture.connected_client();
    assert_eq!(fixture.ask(&mut client, b"again"), 22);
}

/// Votes and requests for votes are sent only once they are on disk. Here that takes 300 ms or
/// more, but the configured time of a ballot is 150 ms. So ballots must get longer after each
/// failed election. Otherwise no member could become leader.
#[test]
fn disks_slower_than_a_ballot_delay_an_election_but_let_it_end() {
    let mut fixture = Fixture::new(4, 3);
    fixture.world.set_background_delay(Nanos::from_millis(300), Nanos::from_millis(500));
    let mut client = fixture.connected_client();
    assert_eq!(fixture.ask(&mut client, b"slowly"), 1);
}

/// A leader dies while a client sends long messages, each time after another number of steps. So
/// logs and commit positions may end in the middle of a message. Members replay such a log in the
/// next election, which must still end.
#[test]
fn leaders_that_die_in_the_middle_of_long_messages_are_replaced() {
    for seed in 10..18 {
        let mut fixture = Fixture::new(seed, 3);
        let mut client = fixture.connected_client();
        let long = vec![7; 6_000];
        let mut last = 0;
        for round in 0..3 {
            let leader = fixture.leader();
            for _ in 0..(40 + 7 * seed + round) {
                let now = fixture.world.now(fixture.client_host);
                let _ = client.do_work(now).unwrap();
                while client.offer(&long).is_ok() {}
                client.poll(10, now, |_| {});
                fixture.world.wake(fixture.client_host);
                fixture.world.run_for(Nanos::from_micros(37));
            }
            let (host, process) = fixture.nodes[leader];
            fixture.world.kill(process);
            fixture.run_client(&mut client, 1_500);
            let count = fixture.ask(&mut client, b"short");
            assert!(count > last, "seed {seed}: {count} after {last}");
            fixture.nodes[leader].1 = fixture.start(leader, host);
            fixture.run_client(&mut client, 3_000);
            last = fixture.ask(&mut client, b"short");
            assert_eq!(last, count + 1, "seed {seed}");
        }
    }
}
