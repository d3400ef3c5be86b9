//! Scenarios of clients that number their messages. Each message is executed once, even if a client
//! process dies and another one starts with the same name. The new process learns which messages of
//! the old one were executed.
//!
//! The service opens an epoch for each process of a client. All messages of the process belong to
//! this epoch: see docs/concepts/exactly-once.md.

mod clients;

use std::collections::BTreeMap;

use clients::Fixture;
use cluster_client::{ExactlyOnceError, SubmitError};
use runtime::random::Rng;

#[test]
fn clients_that_are_killed_and_restarted_lose_and_duplicate_no_message() {
    for seed in 1..=2 {
        let mut fixture = Fixture::new(seed);
        let mut rng = Rng::new(seed, "exactly once");
        let mut processes: Vec<_> = (0..3).map(|name| fixture.start(name)).collect();
        let mut messages_of_killed = Vec::new();
        for millis in 0..20_000 {
            fixture.step(&mut processes).unwrap();
            for process in &mut processes {
                if rng.chance(0.02) {
                    fixture.submit(process);
                }
            }
            if rng.chance(0.001) {
                let name = rng.below(3);
                let next = fixture.start(name.cast_signed());
                let index = usize::try_from(name).unwrap();
                messages_of_killed
                    .push(fixture.kill(std::mem::replace(&mut processes[index], next)));
            }
            if millis % 6_000 == 5_000 {
                fixture.script.restart(usize::try_from(rng.below(3)).unwrap());
            }
        }
        fixture.finish(&mut processes);
        let executed = fixture.executed();
        assert!(executed.values().all(|&times| times == 1), "seed {seed}");
        let alive = processes.into_iter().map(|process| process.messages);
        for (message, is_answered) in
            alive.chain(messages_of_killed).flat_map(BTreeMap::into_values)
        {
            assert!(!is_answered || executed.contains_key(&message), "seed {seed}: not executed");
        }
        assert!(executed.len() > 500, "seed {seed}: {}", executed.len());
    }
}

/// The first process is killed while five of its messages are in flight. The second process must
/// learn exactly which of them were executed.
#[test]
fn a_restarted_client_learns_which_earlier_messages_were_executed() {
    let mut fixture = Fixture::new(11);
    let mut first = [fixture.start(77)];
    while first[0].client.epoch().is_none() {
        fixture.step(&mut first).unwrap();
    }
    let epoch = first[0].client.epoch().unwrap();
    (0..5).for_each(|_| fixture.submit(&mut first[0]));
    fixture.finish(&mut first);
    (0..5).for_each(|_| fixture.submit(&mut first[0]));
    fixture.step(&mut first).unwrap();
    let [first] = first;
    let messages = fixture.kill(first);
    let mut second = [fixture.start(77)];
    while second[0].client.epoch().is_none() {
        fixture.step(&mut second).unwrap();
    }
    let earlier = second[0].client.earlier().unwrap();
    assert_eq!(earlier.epoch, epoch);
    fixture.submit(&mut second[0]);
    fixture.finish(&mut second);
    let executed = fixture.executed();
    for (number, (message, _)) in messages {
        assert_eq!(executed.contains_key(&message), number <= earlier.executed, "{number}");
    }
}

#[test]
fn the_first_of_two_processes_with_one_name_gets_an_error() {
    let mut fixture = Fixture::new(12);
    let mut both = vec![fixture.start(77)];
    fixture.submit(&mut both[0]);
    fixture.finish(&mut both);
    both.push(fixture.start(77));
    fixture.submit(&mut both[1]);
    fixture.finish(&mut both);
    fixture.submit(&mut both[0]);
    let error = (0..10_000).find_map(|_| fixture.step(&mut both).err());
    // The first message of this process was executed, and its second one never will be.
    assert_eq!(error, Some(ExactlyOnceError::Forgotten { expected: 2 }));
    assert!(both[0].client.is_superseded());
    assert_eq!(fixture.executed().len(), 2);
}

/// The process does not call its client for 30 s. Meanwhile its session and its client of the
/// driver time out.
#[test]
fn a_pause_longer_than_the_session_timeout_loses_no_message() {
    let mut fixture = Fixture::new(13);
    let mut processes = [fixture.start(77)];
    fixture.submit(&mut processes[0]);
    fixture.finish(&mut processes);
    (0..30_000).for_each(|_| fixture.step(&mut []).unwrap());
    fixture.submit(&mut processes[0]);
    let error = (0..10_000).find_map(|_| fixture.step(&mut processes).err());
    assert!(matches!(error, Some(ExactlyOnceError::Session(_))), "{error:?}");
    fixture.reconnect(&mut processes[0]);
    fixture.finish(&mut processes);
    assert!(processes[0].messages.values().all(|(_, is_answered)| *is_answered));
    assert_eq!(fixture.executed().len(), 2);
    // The service sends `a report` for each message, in addition to the answer. It never repeats a
    // report, so the second one may be lost.
    assert!(processes[0].reports >= 1);
}

#[test]
fn a_restart_of_the_driver_loses_no_message() {
    let mut fixture = Fixture::new(14);
    let mut processes = [fixture.start(77)];
    (0..10).for_each(|_| fixture.submit(&mut processes[0]));
    for _ in 0..3 {
        (0..20).for_each(|_| fixture.step(&mut processes).unwrap());
        (0..10).for_each(|_| fixture.submit(&mut processes[0]));
        fixture.restart_driver();
        let error = (0..60_000).find_map(|_| fixture.step(&mut processes).err());
        assert!(matches!(error, Some(ExactlyOnceError::Session(_))), "{error:?}");
        fixture.reconnect(&mut processes[0]);
    }
    fixture.finish(&mut processes);
    let executed = fixture.executed();
    assert_eq!(executed.len(), processes[0].messages.len());
    assert!(executed.values().all(|&times| times == 1));
}

/// The message waits for its answer while the driver restarts with shorter terms, whose limit for
/// messages is lower.
#[test]
fn a_message_too_long_for_the_terms_of_a_new_driver_is_executed() {
    let mut fixture = Fixture::new(17);
    fixture.script.restart_client_driver(256 << 10).unwrap();
    let mut processes = [fixture.start(77)];
    fixture.submit(&mut processes[0]);
    fixture.finish(&mut processes);
    let long = vec![7; 20_000];
    let number = processes[0].client.submit(&long).unwrap();
    processes[0].messages.insert(number, (long, false));
    fixture.submit(&mut processes[0]);
    fixture.script.restart_client_driver(64 << 10).unwrap();
    let error = (0..60_000).find_map(|_| fixture.step(&mut processes).err());
    assert!(matches!(error, Some(ExactlyOnceError::Session(_))), "{error:?}");
    fixture.reconnect(&mut processes[0]);
    fixture.finish(&mut processes);
    let executed = fixture.executed();
    assert!(executed.len() == 3 && executed.values().all(|&times| times == 1));
}

/// A program may store the numbers of its messages. After a crash the next process compares them
/// with the number of messages that the service has executed. The service never receives a message
/// that is too long, so such a message gets a negative number and uses up none of the others.
#[test]
fn a_message_that_is_too_long_uses_up_no_number_once_the_limit_is_known() {
    let mut fixture = Fixture::new(16);
    let mut first = [fixture.start(77)];
    while first[0].client.epoch().is_none() {
        fixture.step(&mut first).unwrap();
    }
    let epoch = first[0].client.epoch().unwrap();
    assert_eq!(first[0].client.submit(&vec![7; 1 << 20]), Ok(-1));
    fixture.submit(&mut first[0]);
    let error = fixture.step(&mut first).unwrap_err();
    assert!(matches!(error, ExactlyOnceError::MessageTooLong { .. }), "{error}");
    assert_eq!(first[0].client.last_discarded(), Some(-1));
    fixture.finish(&mut first);
    let [first] = first;
    assert!(fixture.kill(first).into_keys().eq([1]));
    let mut second = [fixture.start(77)];
    while second[0].client.epoch().is_none() {
        fixture.step(&mut second).unwrap();
    }
    let earlier = second[0].client.earlier().unwrap();
    assert_eq!((earlier.epoch, earlier.executed), (epoch, 1));
}

#[test]
fn a_message_that_is_too_long_is_refused_and_the_others_are_answered() {
    let mut fixture = Fixture::new(15);
    let mut processes = [fixture.start(77)];
    // The client learns the limit when its session opens. Until then it accepts any length.
    let long = vec![7; 1 << 20];
    fixture.submit(&mut processes[0]);
    assert_eq!(processes[0].client.submit(&long), Ok(2));
    fixture.submit(&mut processes[0]);
    let error = (0..10_000).find_map(|_| fixture.step(&mut processes).err()).unwrap();
    let max = processes[0].client.longest_message().unwrap();
    assert_eq!(error, ExactlyOnceError::MessageTooLong { length: 1 << 20, max });
    assert_eq!(processes[0].client.last_discarded(), Some(2));
    let refused = processes[0].client.try_submit(&long);
    assert_eq!(refused, Err(SubmitError::MessageTooLong { length: 1 << 20, max }));
    fixture.submit(&mut processes[0]);
    let number = processes[0].client.submit(&long[..max]).unwrap();
    processes[0].messages.insert(number, (long[..max].to_vec(), false));
    fixture.finish(&mut processes);
    assert!(processes[0].messages.values().all(|(_, is_answered)| *is_answered));
    assert_eq!(fixture.executed().len(), 4);
}
