//! Messages with and without epochs, and snapshots of the resulting states. Clients with the first
//! version of the message format have no epochs: see `wire::numbered`.

use super::*;
use wire::numbered::{HEADER_LENGTH, MARKED_HEADER_LENGTH};

/// A message of the first version. The client has received the answers up to `acknowledged`.
fn request(client: i64, number: i64, acknowledged: i64) -> Vec<u8> {
    [&RequestHeader { client, number, acknowledged }.encode()[..], b"do"].concat()
}

/// A message with an epoch.
fn epoch_request(epoch: i64, client: i64, number: i64, acknowledged: i64) -> Vec<u8> {
    let header = RequestHeader { client, number, acknowledged };
    [&Marked { epoch, header }.encode()[..], b"do"].concat()
}

/// Requests an epoch for a client whose last epoch was `current`; 0 if it had none.
fn open_epoch(deduplication: &mut Deduplication, client: i64, current: i64) -> EpochOpened {
    match deduplication.admit(&OpenEpoch { client, current }.encode()) {
        Admission::Reply(reply) => EpochOpened::decode(reply).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Passes a message to `deduplication`, and stores an answer if the message is to be executed.
/// Returns whether it was executed.
fn execute(deduplication: &mut Deduplication, message: &[u8]) -> bool {
    let header = match deduplication.admit(message) {
        Admission::Execute { header, payload } => {
            assert_eq!(payload, b"do");
            header
        }
        Admission::Reply(_) | Admission::Ignore => return false,
    };
    deduplication.answer(header, &header.number.to_le_bytes());
    true
}

/// Number and status in the reply to a message that is not executed; `None` without a reply.
fn reply(deduplication: &mut Deduplication, message: &[u8]) -> Option<(i64, AnswerStatus)> {
    match deduplication.admit(message) {
        Admission::Reply(reply) => {
            AnswerHeader::decode(reply).map(|(header, _)| (header.number, header.status))
        }
        Admission::Execute { .. } | Admission::Ignore => None,
    }
}

fn with_small_limits() -> Deduplication {
    Deduplication::with_unmarked(DeduplicationLimits { window: 2, clients: 2 })
}

/// A new state that is restored from the records of another one.
fn restored(deduplication: &Deduplication) -> Deduplication {
    let mut restored = with_small_limits();
    deduplication.records().for_each(|record| restored.restore(&record).unwrap());
    restored
}

#[test]
fn a_repeated_message_is_answered_again_but_not_executed() {
    let mut deduplication = with_small_limits();
    assert_eq!(open_epoch(&mut deduplication, 5, 0).epoch, 1);
    let in_epoch_1 = |client, number, acknowledged| epoch_request(1, client, number, acknowledged);
    for request in [request as fn(i64, i64, i64) -> Vec<u8>, in_epoch_1] {
        assert!(execute(&mut deduplication, &request(5, 1, 0)));
        let repeated_answer = reply(&mut deduplication, &request(5, 1, 0));
        assert_eq!(repeated_answer, Some((1, AnswerStatus::Executed)));
        assert!(execute(&mut deduplication, &request(5, 2, 0)));
        let repeated_answer = reply(&mut deduplication, &request(5, 1, 0));
        assert_eq!(repeated_answer, Some((1, AnswerStatus::Executed)));
    }
}

#[test]
fn a_message_out_of_order_is_refused_and_the_reply_names_the_expected_number() {
    let mut deduplication = with_small_limits();
    let refused = reply(&mut deduplication, &request(5, 3, 0));
    assert_eq!(refused, Some((1, AnswerStatus::Expected)));
    assert!(execute(&mut deduplication, &request(5, 1, 0)));
    let refused = reply(&mut deduplication, &request(5, 3, 0));
    assert_eq!(refused, Some((2, AnswerStatus::Expected)));
    let first = open_epoch(&mut deduplication, 5, 0).first;
    assert_eq!(first, 2, "the epoch continues after the message that had no epoch");
    let refused = reply(&mut deduplication, &epoch_request(1, 5, 3, 1));
    assert_eq!(refused, Some((2, AnswerStatus::Expected)));
}

#[test]
fn a_full_window_executes_nothing_until_answers_are_acknowledged() {
    let mut deduplication = with_small_limits();
    assert!(execute(&mut deduplication, &request(5, 1, 0)));
    assert!(execute(&mut deduplication, &request(5, 2, 0)));
    assert!(!execute(&mut deduplication, &request(5, 3, 0)));
    assert!(execute(&mut deduplication, &request(5, 3, 1)));
    assert_eq!(deduplication.admit(&request(5, 1, 0)), Admission::Ignore);
}

#[test]
fn the_least_recent_client_is_forgotten_when_the_limit_is_exceeded() {
    let mut deduplication = with_small_limits();
    assert!(execute(&mut deduplication, &request(5, 1, 0)));
    assert!(execute(&mut deduplication, &request(6, 1, 0)));
    assert!(execute(&mut deduplication, &request(5, 2, 1)));
    assert!(execute(&mut deduplication, &request(7, 1, 0)));
    assert_eq!(deduplication.clients(), 2);
    let refused = reply(&mut deduplication, &request(6, 2, 1));
    assert_eq!(refused, Some((1, AnswerStatus::Forgotten)));
    for client in 5..8 {
        let epoch = open_epoch(&mut deduplication, client, 0).epoch;
        // The numbers of client 5 continue with 3, after its two messages of the first version.
        // Message 3 of the other clients is refused: client 6 was forgotten and begins with 1, and
        // client 7 continues with 2.
        assert!(execute(&mut deduplication, &epoch_request(epoch, client, 3, 2)) || client > 5);
    }
    assert_eq!(deduplication.clients(), 4, "two of the first version, and two with epochs");
    // Among the clients with epochs, client 7 has taken the place of client 5.
    let refused = reply(&mut deduplication, &epoch_request(1, 5, 4, 3));
    assert_eq!(refused, Some((1, AnswerStatus::Forgotten)));
}

#[test]
fn an_epoch_is_opened_only_if_the_request_names_the_clients_current_epoch() {
    let mut deduplication = with_small_limits();
    let first = EpochOpened { client: 5, current: 0, epoch: 1, first: 1, earlier: 0, executed: 0 };
    assert_eq!(open_epoch(&mut deduplication, 5, 0), first);
    let refused = EpochOpened { first: 0, ..first };
    assert_eq!(open_epoch(&mut deduplication, 5, 0), refused, "a repeated request");
    assert!(execute(&mut deduplication, &epoch_request(1, 5, 1, 0)));
    let hash = deduplication.state_hash();
    assert_eq!(open_epoch(&mut deduplication, 5, 0), refused, "a late request");
    assert_eq!(deduplication.state_hash(), hash);
    let second = EpochOpened { current: 1, epoch: 2, first: 2, earlier: 1, executed: 1, ..first };
    assert_eq!(open_epoch(&mut deduplication, 5, 1), second);
}

#[test]
fn a_process_that_is_superseded_learns_what_was_executed() {
    let mut deduplication = with_small_limits();
    open_epoch(&mut deduplication, 5, 0);
    assert!(execute(&mut deduplication, &epoch_request(1, 5, 1, 0)));
    assert!(execute(&mut deduplication, &epoch_request(1, 5, 2, 1)));
    open_epoch(&mut deduplication, 5, 1);
    // No message is sent in epoch 2, because the answer to the request for that epoch was lost. So
    // the process requests another one.
    let third = open_epoch(&mut deduplication, 5, 2);
    assert_eq!((third.first, third.earlier, third.executed), (3, 1, 2));
    assert!(execute(&mut deduplication, &epoch_request(3, 5, 3, 2)));
    let answered = reply(&mut deduplication, &epoch_request(1, 5, 2, 1));
    assert_eq!(answered, Some((2, AnswerStatus::Executed)));
    assert_eq!(deduplication.admit(&epoch_request(1, 5, 1, 0)), Admission::Ignore);
    let superseded = Some((3, AnswerStatus::Superseded));
    assert_eq!(reply(&mut deduplication, &epoch_request(1, 5, 3, 1)), superseded);
    assert_eq!(reply(&mut deduplication, &epoch_request(2, 5, 3, 2)), superseded);
    open_epoch(&mut deduplication, 5, 3);
    // The current epoch is 4 now. Of the older epochs, the service remembers only the last one in
    // which a message was executed: epoch 3. So it has forgotten epoch 1, and refuses its messages.
    // The 4 in the reply is not the epoch, but the number of the next message to execute.
    let unknown = reply(&mut deduplication, &epoch_request(1, 5, 3, 1));
    assert_eq!(unknown, Some((4, AnswerStatus::Forgotten)));
}

/// A state with every kind of record. Client 5 has messages without epochs, and messages in two
/// epochs. The other two clients, -6 and `i64::MAX`, test unusual client ids.
fn with_all_kinds_of_records() -> Deduplication {
    let mut deduplication = with_small_limits();
    assert!(execute(&mut deduplication, &request(5, 1, 0)));
    assert!(execute(&mut deduplication, &request(5, 2, 0)));
    assert!(execute(&mut deduplication, &request(-6, 1, 0)));
    open_epoch(&mut deduplication, 5, 0);
    assert!(execute(&mut deduplication, &epoch_request(1, 5, 3, 2)));
    assert!(execute(&mut deduplication, &epoch_request(1, 5, 4, 2)));
    open_epoch(&mut deduplication, 5, 1);
    assert!(execute(&mut deduplication, &epoch_request(2, 5, 5, 4)));
    open_epoch(&mut deduplication, i64::MAX, 0);
    deduplication
}

#[test]
fn a_restored_state_has_the_same_answers_and_hash() {
    let mut deduplication = with_all_kinds_of_records();
    let mut restored = restored(&deduplication);
    assert_eq!(restored.state_hash(), deduplication.state_hash());
    for message in [request(-6, 2, 1), epoch_request(2, 5, 6, 5)] {
        assert!(execute(&mut restored, &message));
        assert_ne!(restored.state_hash(), deduplication.state_hash());
        assert!(execute(&mut deduplication, &message));
        assert_eq!(restored.state_hash(), deduplication.state_hash());
    }
    assert_eq!(open_epoch(&mut restored, -6, 0), open_epoch(&mut deduplication, -6, 0));
    assert_eq!(restored.state_hash(), deduplication.state_hash());
    for message in [request(5, 2, 0), epoch_request(1, 5, 4, 2)] {
        let repeated_answer = reply(&mut restored, &message);
        assert!(
            matches!(repeated_answer, Some((2 | 4, AnswerStatus::Executed))),
            "{repeated_answer:?}"
        );
    }
}

#[test]
fn the_hash_does_not_depend_on_when_the_service_has_asked_for_it() {
    let (mut with_hash, mut without_hash) = (with_small_limits(), with_small_limits());
    for (deduplication, asks) in [(&mut with_hash, true), (&mut without_hash, false)] {
        open_epoch(deduplication, 5, 0);
        for message in
            [epoch_request(1, 5, 1, 0), epoch_request(1, 5, 2, 0), epoch_request(1, 5, 3, 1)]
        {
            let before = asks.then(|| deduplication.state_hash());
            assert!(execute(deduplication, &message));
            assert!(before.is_none_or(|hash| hash != deduplication.state_hash()));
        }
        open_epoch(deduplication, 5, 1);
        // Client 8 takes the place of client 6.
        for client in 6..9 {
            assert!(execute(deduplication, &request(client, 1, 0)));
        }
    }
    assert_eq!(without_hash.state_hash(), with_hash.state_hash());
}

#[test]
fn a_refused_message_does_not_change_the_state() {
    let mut deduplication = with_all_kinds_of_records();
    let mut restored = restored(&deduplication);
    assert_eq!(reply(&mut deduplication, &request(9, 3, 0)), Some((1, AnswerStatus::Expected)));
    assert!(execute(&mut deduplication, &request(-6, 2, 1)));
    assert!(execute(&mut restored, &request(-6, 2, 1)));
    assert_eq!(restored.state_hash(), deduplication.state_hash());
}

#[test]
fn records_after_returns_the_records_that_follow() {
    let deduplication = with_all_kinds_of_records();
    let records: Vec<_> = deduplication.records().collect();
    // The first record contains the last epoch. Then each client has one record, plus one for each
    // answer. The order is: clients -6 and 5 without epochs, then 5 and i64::MAX with epochs.
    assert_eq!(records.len(), 1 + 2 + 3 + 4 + 1);
    for (index, record) in records.iter().enumerate() {
        assert!(deduplication.records_after(record).eq(records[index + 1..].iter().cloned()));
    }
    assert!(deduplication.records_after(b"").eq(records));
}

/// The first version wrote a record of kind 0 for the client, then one of kind 1 for each answer.
/// See `records.rs` for their fields.
#[test]
fn records_of_the_first_version_are_restored() {
    let words = |words: &[i64]| words.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<u8>>();
    let mut deduplication = with_small_limits();
    // Client 5, whose next message has the number 3. The 9 is an arbitrary `last_admission`.
    deduplication.restore(&[&[0][..], &words(&[5, 3, 9])].concat()).unwrap();
    // An answer for client 5. The answer begins with its header: client 5, number 2, status 0.
    deduplication.restore(&[&[1][..], &words(&[5, 5, 2, 0]), b"done"].concat()).unwrap();
    let repeated_answer = [&words(&[5, 2, 0])[..], b"done"].concat();
    assert_eq!(deduplication.admit(&request(5, 2, 0)), Admission::Reply(&repeated_answer));
    assert!(execute(&mut deduplication, &request(5, 3, 2)));
}

#[test]
fn truncated_misplaced_and_duplicate_records_are_refused() {
    let records: Vec<_> = with_all_kinds_of_records().records().collect();
    for (index, record) in records.iter().enumerate() {
        let mut restored = with_small_limits();
        records[..index].iter().for_each(|record| restored.restore(record).unwrap());
        // The first byte is the kind of the record. Kinds 1 and 4 are answers: after the kind and
        // the client (9 bytes) comes the header of the answer, then content of any length.
        let length_min = match record[0] {
            1 => 9 + HEADER_LENGTH,
            4 => 9 + MARKED_HEADER_LENGTH,
            _ => record.len(),
        };
        for length in 0..length_min {
            let refused = Err(RestoreError::Malformed(length));
            assert_eq!(restored.restore(&record[..length]), refused, "{index}: {length}");
        }
        restored.restore(record).unwrap();
    }
    let mut restored = with_small_limits();
    // The first record, and the records of clients of the first version (kind 0), can be restored
    // alone. Every other record needs an earlier one.
    let out_of_place = records[1..].iter().filter(|record| record[0] != 0);
    out_of_place.for_each(|record| assert!(restored.restore(record).is_err(), "{record:?}"));
    records.iter().for_each(|record| restored.restore(record).unwrap());
    let answers = records.iter().filter(|record| matches!(record[0], 1 | 4));
    answers.for_each(|record| assert!(restored.restore(record).is_err(), "a duplicate answer"));
}

#[test]
fn answers_with_wrong_numbers_or_clients_are_refused() {
    let words = |words: &[i64]| words.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<u8>>();
    let answer = |client, number| [&[1][..], &words(&[5, client, number, 0])].concat();
    let mut deduplication = with_small_limits();
    // Client 5 of the first version, whose next message has the number 4.
    deduplication.restore(&[&[0][..], &words(&[5, 4, 9])].concat()).unwrap();
    let hash = deduplication.state_hash();
    for (client, number) in [(5, 0), (5, 4), (6, 2)] {
        assert!(deduplication.restore(&answer(client, number)).is_err(), "{client}: {number}");
    }
    assert_eq!(deduplication.state_hash(), hash);
    deduplication.restore(&answer(5, 2)).unwrap();
    assert!(deduplication.restore(&answer(5, 1)).is_err(), "swapped answers");
    deduplication.restore(&answer(5, 3)).unwrap();
}

#[test]
fn messages_of_other_formats_are_ignored() {
    assert_eq!(with_small_limits().admit(b"short"), Admission::Ignore);
    let mut marked_only = Deduplication::marked_only(DeduplicationLimits::default());
    assert_eq!(marked_only.admit(&request(5, 1, 0)), Admission::Ignore);
    let epoch = open_epoch(&mut marked_only, 5, 0).epoch;
    assert!(execute(&mut marked_only, &epoch_request(epoch, 5, 1, 0)));
}

#[test]
fn only_the_default_window_widens_and_only_in_format_9() {
    use wire::numbered::window::{of_answer, question};

    use crate::interface::cluster::library::with_past;
    use crate::tools::test_handle::TestHandle;

    for (window, format, told, executed) in
        [(4_096, 8, None, 4_096), (4_096, 9, Some(16_384), 16_384), (64, 9, Some(64), 64)]
    {
        let mut handle = TestHandle::default();
        let cluster = with_past(handle.cluster_at(0), None, format);
        let mut state = Deduplication::marked_only(DeduplicationLimits { window, clients: 2 });
        state.admit(&OpenEpoch { client: 7, current: 0 }.encode());
        let hash = state.state_hash();
        let Admission::Reply(reply) = state.admit_in(&cluster, &question(7)) else { panic!() };
        assert_eq!((of_answer(reply), state.state_hash()), (told, hash));
        let is_executed = |number: &i64| {
            let header = RequestHeader { client: 7, number: *number, acknowledged: 0 };
            let message = Marked { epoch: 1, header }.encode();
            matches!(state.admit_in(&cluster, &message), Admission::Execute { .. })
                && !state.answer(header, b"").is_empty()
        };
        assert_eq!((1..20_000).take_while(is_executed).count(), executed);
    }
}
