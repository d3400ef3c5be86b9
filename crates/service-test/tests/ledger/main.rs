//! Tests the test kit with services such as users write: each bug must be found and explained, and
//! each correct service must pass. With `--nocapture` the tests print the reports of
//! docs/bytes/testing.md.

// The variants with bugs use clocks, threads and hash maps, which services must not use.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]
#![allow(clippy::print_stdout)]

mod keys;
mod service;

use coracle_service_test::{Failure, FailureKind, Fault, Simulation};
use node::EchoService;
use order_book::OrderBookService;
use order_book::book::Side;
use order_book::command::{COMMAND_LENGTH_MAX, Command};
use service::{Accounts, Ledger, Variant};

fn ledger(variant: Variant) -> Simulation<Ledger> {
    Simulation::new(move || Ledger::new(variant))
        .exactly_once()
        .messages(service::next_message)
        .message_count(40)
        .seeds(2)
}

fn with_model(variant: Variant) -> Simulation<Ledger> {
    ledger(variant).model((Accounts::new(), 0), service::execute)
}

/// Expects a failure of this kind whose report has all these texts.
#[track_caller]
fn assert_finds(simulation: Simulation<Ledger>, kind: FailureKind, texts: &[&str]) -> Failure {
    let failure = simulation.check().unwrap_err();
    println!("{failure}\n");
    assert_eq!(failure.kind(), kind);
    let report = failure.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    texts.iter().for_each(|text| assert!(report.contains(text), "{text} is missing"));
    failure
}

#[test]
fn a_correct_ledger_passes_under_all_faults() {
    let summary = with_model(Variant::Correct).message_count(100).seeds(4).run();
    assert_eq!(summary.answers_compared, 100 * summary.seeds);
    assert!(summary.messages > summary.answers_compared, "no message was repeated");
    assert!(summary.elections > summary.seeds && summary.starts_from_snapshots > 0);
    assert!(!summary.has_unstable_snapshots);
}

#[test]
fn a_correct_ledger_passes_under_each_fault() {
    // Only a typed service has connections. The tests of `exchange` have that fault.
    for &fault in Fault::ALL.iter().filter(|it| **it != Fault::Disconnect) {
        let summary = with_model(Variant::Correct).faults(&[fault]).repeat(2, "1-100").unwrap();
        assert!(summary.faults > 0 && summary.answers_compared == 40, "{fault}");
        let elects = [Fault::KillLeader, Fault::RestartLeader, Fault::PowerCut];
        assert!(!elects.contains(&fault) || summary.elections == 3, "{fault}");
    }
}

#[test]
fn correct_services_with_unusual_habits_pass() {
    use Variant::{ClaimsAnswers, ClosesSessions, MemberIdInSnapshot, OnlyLeaderSends};
    for variant in [MemberIdInSnapshot, OnlyLeaderSends, ClaimsAnswers, ClosesSessions] {
        assert!(!with_model(variant).run().has_unstable_snapshots);
    }
    with_model(Variant::ClosesSlowSessions).run();
    assert!(with_model(Variant::TimersAndServiceMessages).run().timers > 0);
}

#[test]
fn a_hash_map_in_a_snapshot_is_no_failure() {
    assert!(with_model(Variant::HashMapInSnapshot).run().has_unstable_snapshots);
    let with_state = ledger(Variant::HashMapInSnapshot).state(|ledger| ledger.accounts.clone());
    assert!(!with_state.run().has_unstable_snapshots);
}

#[test]
fn the_order_book_passes() {
    let mut id = 0;
    let orders = Simulation::new(OrderBookService::default).messages(move |random| {
        id += 1;
        let side = if random.chance(0.5) { Side::Buy } else { Side::Sell };
        let [price, amount] = [0; 2].map(|_| 1 + random.below(10).cast_signed());
        let command = match random.below(4) {
            0 => Command::Cancel { id: random.below(id) },
            _ => Command::Place { id, side, price, amount },
        };
        command.encode(&mut [0; COMMAND_LENGTH_MAX]).to_vec()
    });
    assert!(!orders.exactly_once().seeds(2).run().has_unstable_snapshots);
}

#[test]
fn the_echo_service_passes_with_plain_clients_and_long_messages() {
    let summary = Simulation::new(EchoService::default)
        .messages(|random| vec![b'x'; 1 + random.below(5_000) as usize])
        .model((), |(), request| request.payload.to_vec())
        .seeds(2)
        .run();
    assert!(summary.answers_compared > 50 * summary.seeds);
}

#[test]
fn a_seed_gives_the_same_run_every_time() {
    let run = || ledger(Variant::Correct).repeat(5, "1-100").unwrap();
    assert_eq!(run(), run());
}

#[test]
fn iteration_over_a_hash_map_is_found() {
    let texts = ["not deterministic", "\"list\"", "HashMap"];
    assert_finds(ledger(Variant::HashOrder), FailureKind::Nondeterministic, &texts);
}

#[test]
fn the_wall_clock_is_found() {
    assert_finds(ledger(Variant::WallClock), FailureKind::Nondeterministic, &["Cluster::time"]);
}

#[test]
fn random_numbers_are_found() {
    let texts = ["random numbers", "receipt"];
    assert_finds(ledger(Variant::RandomNumbers), FailureKind::Nondeterministic, &texts);
}

#[test]
fn threads_are_found() {
    assert_finds(ledger(Variant::Threads), FailureKind::Nondeterministic, &["threads"]);
}

#[test]
fn a_field_that_is_missing_in_the_snapshot_is_found_minimised_and_repeated() {
    let ledger = || ledger(Variant::ReceiptsNotInSnapshot);
    let texts = ["does not restore the whole state", "receipt 2", "receipt 1", "CORACLE_SEED=1"];
    let failure = assert_finds(ledger(), FailureKind::Snapshot, &texts);
    assert_eq!(failure.to_string().matches("  client ").count(), 2);
    let (seed, steps) = failure.seed_and_steps().unwrap();
    assert_eq!(ledger().repeat(seed, steps).unwrap_err().to_string(), failure.to_string());
}

#[test]
fn deduplication_that_is_missing_in_the_snapshot_is_found() {
    let texts = ["started from a snapshot opens epoch 1", "Deduplication::records"];
    assert_finds(ledger(Variant::DeduplicationNotInSnapshot), FailureKind::Snapshot, &texts);
}

#[test]
fn a_snapshot_that_changes_the_state_is_found() {
    let ledger = ledger(Variant::SnapshotEmptiesState);
    assert_finds(ledger, FailureKind::Snapshot, &["taking a snapshot changes the service"]);
}

#[test]
fn a_snapshot_without_end_is_found() {
    assert_finds(ledger(Variant::EndlessSnapshot), FailureKind::Snapshot, &["Step::Done"]);
}

#[test]
fn an_answer_that_is_sent_twice_is_found() {
    assert_finds(ledger(Variant::AnswersTwice), FailureKind::WrongAnswer, &["an answer twice"]);
}

#[test]
fn a_reply_that_is_never_sent_is_found() {
    let ledger = ledger(Variant::NeverAnswers).message_count(1).seeds(1);
    assert_finds(ledger, FailureKind::WrongAnswer, &["never answered", "Admission::Reply"]);
}

#[test]
fn a_request_that_is_executed_twice_is_found() {
    let texts = ["executed twice", "Admission::Execute"];
    assert_finds(ledger(Variant::ExecutesRepetitions), FailureKind::ExecutedTwice, &texts);
}

#[test]
fn state_that_depends_on_the_role_is_found() {
    let texts = ["the leader has", "a follower has"];
    assert_finds(ledger(Variant::CountsOnLeader), FailureKind::DependsOnMember, &texts);
}

#[test]
fn state_that_depends_on_the_result_of_send_is_found() {
    assert_finds(ledger(Variant::UndoesIfSendFails), FailureKind::DependsOnSend, &["sends fail"]);
}

#[test]
fn background_work_that_changes_the_state_is_found() {
    let ledger = ledger(Variant::InterestInBackground).state(|ledger| ledger.accounts.clone());
    assert_finds(ledger, FailureKind::BackgroundWork, &["on_timer"]);
}

#[test]
fn a_timer_that_is_set_in_on_start_is_found() {
    let texts = ["sets timer 1", "even without messages"];
    assert_finds(ledger(Variant::TimerInOnStart), FailureKind::ForbiddenRequest, &texts);
}

#[test]
fn a_wrong_rule_is_found_by_the_model_and_by_an_invariant() {
    let texts = ["balance -", "the model expects \"refused\""];
    assert_finds(with_model(Variant::Overdraws), FailureKind::WrongAnswer, &texts);
    let ledger = ledger(Variant::Overdraws).invariant(|ledger| {
        assert!(ledger.accounts.values().all(|balance| *balance >= 0), "{:?}", ledger.accounts);
    });
    assert_finds(ledger, FailureKind::Invariant, &["withdraw"]);
}

#[test]
fn a_panic_is_reported_with_its_place_and_its_message() {
    let texts = ["ledger/service.rs:", "the account exists", "withdraw"];
    assert_finds(ledger(Variant::Panics), FailureKind::ServiceFailed, &texts);
}

#[test]
fn an_invalid_test_gets_an_error_that_names_the_value() {
    let correct = || ledger(Variant::Correct);
    for (simulation, text) in [
        (Simulation::new(Ledger::default), "call Simulation::messages"),
        (correct().clients(0), "0 clients: expected 1 to 26"),
        (correct().seeds(0), "0 seeds"),
        (correct().term_length(70_000), "term length 70000"),
        (correct().property("no.such.option", "1"), "no.such.option"),
        (correct().messages(|_| vec![0; 40_000]), "Simulation::term_length"),
        (correct().messages(|_| -> String { panic!("empty") }), "generator of messages panicked"),
    ] {
        assert_finds(simulation, FailureKind::Setup, &[text]);
    }
}
