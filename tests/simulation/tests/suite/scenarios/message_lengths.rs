//! Scenarios with messages of different lengths up to the limit, which the term length of the log
//! sets.

use runtime::Nanos;

use super::script::Script;

/// With these lengths, messages may be eight times as long as the receiver window.
const SHORT_WINDOW: &str = "term-lengths 1048576 2097152\nreceiver-window 16384";
/// Maximum length of a message in bytes: an eighth of a term of the log, minus the header of a
/// session message.
const LIMIT: usize = (128 << 10) - 32;
/// Length in bytes of the longest message that fits into one datagram of 1,408 bytes. The datagram
/// also has the headers of the frame and of the session message, 32 bytes each.
const FRAME: usize = 1408 - 32 - 32;

#[test]
fn messages_longer_than_the_receiver_window_are_answered() {
    let mut fixture = Script::new(40, 3, SHORT_WINDOW);
    let mut client = fixture.connect();
    let window = 16 << 10;
    let lengths = [0, 1, FRAME, FRAME + 1, window - 64, window, window + 1, 2 * window, LIMIT];
    for (number, length) in (1..).zip(lengths) {
        assert_eq!(fixture.ask(&mut client, &vec![7; length]), number, "{length} bytes");
    }
}

/// The leader dies while a client sends messages that are longer than the receiver window.
#[test]
fn a_leader_that_dies_in_the_middle_of_a_message_is_replaced() {
    for seed in (50..56).step_by(2) {
        let mut fixture = Script::new(seed, 3, SHORT_WINDOW);
        let mut client = fixture.connect();
        let long = vec![7; LIMIT];
        let mut last = fixture.ask(&mut client, b"first");
        for round in 0..3 {
            let leader = fixture.leader();
            for _ in 0..(20 + 9 * (seed - 50) + round) {
                let now = fixture.now();
                let _ = client.do_work(now).unwrap();
                while client.offer(&long).is_ok() {}
                client.poll(10, now, |_| {});
                fixture.run_for(Nanos::from_micros(53)).unwrap();
            }
            fixture.kill(leader);
            fixture.run_client(&mut client, 1_500);
            let count = fixture.ask(&mut client, b"short");
            assert!(count > last, "seed {seed}: {count} after {last}");
            fixture.start(leader);
            fixture.run_client(&mut client, 3_000);
            assert!(
                fixture.is_in_service(leader),
                "seed {seed}: member {leader} is not in service"
            );
            last = fixture.ask(&mut client, &long);
            assert_eq!(last, count + 1, "seed {seed}");
        }
    }
}

/// Only the terms of the log may limit the length. The default channel from a service to its module
/// has terms of 128 KiB, which allow only messages of 16 KiB. For a longer message, the
/// service's container replaces its publication by one with longer terms.
#[test]
fn a_service_message_up_to_the_limit_is_accepted_and_one_above_it_is_refused() {
    let mut fixture = Script::new(60, 3, SHORT_WINDOW);
    let mut client = fixture.connect();
    let mut count = 0;
    for (length, is_accepted) in [(17_000, true), (LIMIT, true), (LIMIT + 1, false), (0, true)] {
        count += 1;
        assert_eq!(fixture.ask(&mut client, format!("offer {length}").as_bytes()), count);
        fixture.run_client(&mut client, 200);
        count += u64::from(is_accepted);
    }
    assert_eq!(fixture.ask(&mut client, b"then"), count + 1);
    drop(client);
    (0..3).for_each(|id| fixture.restart(id));
    let mut client = fixture.connect();
    assert_eq!(fixture.ask(&mut client, b"again"), count + 2);
}

/// Each round isolates the leader while messages of services are in flight: perhaps only a part of
/// a message is committed. The isolated member may become leader again later. No message may be
/// lost or executed twice.
#[test]
fn service_messages_are_executed_once_when_leaders_lose_their_quorum() {
    for seed in (70..78).step_by(2) {
        let mut fixture = Script::new(seed, 3, SHORT_WINDOW);
        let mut client = fixture.connect();
        for round in 0..4 {
            for _ in 0..5 {
                fixture.ask(&mut client, format!("offer {LIMIT}").as_bytes());
            }
            let leader = fixture.leader();
            fixture.run_for(Nanos::from_micros(90 * (i64::try_from(seed).unwrap() - 69))).unwrap();
            fixture.partition(&[leader]);
            fixture.run_client(&mut client, 2_000);
            fixture.heal_links();
            fixture.run_client(&mut client, 3_000);
            let count = fixture.ask(&mut client, b"then");
            // Each round has five client messages, five messages of the service, and this one.
            assert_eq!(count, 11 * (round + 1), "seed {seed}, round {round}");
        }
    }
}
