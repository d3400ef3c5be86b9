//! Tests that each message is executed once, with `Numbered` in the client and `Deduplication` in
//! the service, but without a cluster. docs/concepts/exactly-once.md describes both, and the two
//! versions of the message format.

#![allow(clippy::unwrap_used)]

mod first_version;
mod network;

use cluster_client::numbered::{Answer, Numbered};
use coracle_cluster_service::{Admission, Deduplication};
use first_version::OldClient;
use network::World;
use runtime::Nanos;

#[test]
fn each_message_is_executed_once_despite_restarts_losses_and_repeats() {
    let (mut executed, mut refused) = (0, 0);
    for seed in 0..400 {
        // The service remembers 64 clients, and there are only 3 names.
        let mut world = World::new(seed, 64);
        (0..2_000).for_each(|_| world.step(3));
        world.settle();
        world.check();
        executed += world.executed();
        refused += world.refused();
    }
    assert!(executed > 10_000 && refused > 400, "{executed} executed, {refused} refused");
}

#[test]
fn a_service_that_forgets_clients_executes_nothing_twice() {
    let mut refused = 0;
    for seed in 0..200 {
        // The service remembers 2 clients, but there are 5 names.
        let mut world = World::new(seed, 2);
        (0..2_000).for_each(|_| world.step(5));
        world.settle();
        world.check();
        refused += world.refused();
    }
    assert!(refused > 200, "{refused} refused");
}

/// Passes a message to the service, and returns the answer, which is empty if the service ignores
/// the message. If the service executes the message, its payload is added to `executed`.
fn serve(service: &mut Deduplication, message: &[u8], executed: &mut Vec<Vec<u8>>) -> Vec<u8> {
    match service.admit(message) {
        Admission::Execute { header, payload } => {
            executed.push(payload.to_vec());
            service.answer(header, payload).to_vec()
        }
        Admission::Reply(answer) => answer.to_vec(),
        Admission::Ignore => Vec::new(),
    }
}

/// Passes each message that the client sends to `serve`, and the service's answers to the client.
/// Returns each `Answer` as text, except `Answer::Nothing`.
fn exchange(client: &mut Numbered, mut serve: impl FnMut(&[u8]) -> Vec<u8>) -> Vec<String> {
    let mut answers = Vec::new();
    // Enough round trips to open an epoch, which takes up to two, and to send the messages.
    for now in 0..5 {
        let mut sent = Vec::new();
        client.poll_send(Nanos(now), |message| {
            sent.push(serve(message));
            true
        });
        for answer in sent {
            match client.on_message(&answer) {
                Answer::Nothing => {}
                answer => answers.push(format!("{answer:?}")),
            }
        }
    }
    answers
}

#[test]
fn clients_of_both_versions_may_have_the_same_name() {
    let (mut service, mut executed) = (Deduplication::default(), Vec::new());
    let (mut old, mut new) = (OldClient::new(77), Numbered::new(77, 4, Nanos(100)));
    for number in 1..=20 {
        old.messages.push(format!("old {number}").into_bytes());
        let request = old.request().unwrap();
        let answer = serve(&mut service, &request, &mut executed);
        // A repeated message gets the same answer.
        assert_eq!(serve(&mut service, &request, &mut executed), answer);
        assert_eq!(old.on_message(&answer), Some(&old.messages[number - 1].clone()[..]));
        new.submit(format!("new {number}").as_bytes()).unwrap();
        let answers = exchange(&mut new, |message| serve(&mut service, message, &mut executed));
        assert_eq!(answers.len(), 1, "{answers:?}");
    }
    let expected = (1..=20).flat_map(|number| [format!("old {number}"), format!("new {number}")]);
    assert!(executed.into_iter().eq(expected.map(String::into_bytes)));
}
