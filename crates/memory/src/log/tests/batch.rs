//! Tests of appending batches. Most messages have 32 bytes, and take up 64 with their frame header.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;

/// Appends all messages, with as many calls of `append` as it takes.
fn append_all(
    messages: &[Vec<u8>],
    mut append: impl FnMut(&[Vec<u8>]) -> Result<usize, AppendError>,
) {
    let mut count = 0;
    while count < messages.len() {
        match append(&messages[count..]) {
            Ok(appended) => count += appended,
            Err(error) => assert_eq!(error, AppendError::AdminAction),
        }
    }
}

/// The messages take up more than a term. Some of them need two frames.
#[test]
fn a_batch_writes_the_same_frames_as_single_messages() {
    let lengths = (0..100).map(|at| at * 41 % 2_000);
    let messages: Vec<Vec<u8>> = lengths.map(|length| vec![filler_byte(length); length]).collect();
    let reserved = |offset: i32, length: i32| i64::from(offset) << 32 | i64::from(length);
    let (expected_log, concurrent_log, exclusive_log) = (log(), log(), log());
    for message in &messages {
        while expected_log.append_one(NO_LIMIT, message, reserved).is_err() {}
    }
    append_all(&messages, |rest| concurrent_log.append_batch(NO_LIMIT, rest, reserved));
    let mut exclusive = ExclusiveAppender::new(exclusive_log.clone());
    append_all(&messages, |rest| exclusive.append_batch(NO_LIMIT, rest, reserved));
    assert_eq!(expected_log.active_term_count(), 1);
    for log in [concurrent_log, exclusive_log] {
        assert_eq!(log.producer_position(), expected_log.producer_position());
        for (term, expected_term) in log.terms.iter().zip(&expected_log.terms) {
            let bytes = [term, expected_term].map(|term| {
                let mut bytes = vec![0; TERM_LENGTH as usize];
                term.copy_out(0, &mut bytes);
                bytes
            });
            assert!(bytes[0] == bytes[1]);
        }
    }
}

#[test]
fn a_batch_does_not_cross_the_end_of_a_term() {
    // The term has space for two more messages, but not for three.
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 160);
    let append = || log.append_batch(NO_LIMIT, &[[7_u8; 32]; 3], no_reserved_value);
    assert_eq!(append(), Ok(2));
    assert_eq!(append(), Err(AppendError::AdminAction));
    assert_eq!(append(), Ok(3));
    let end = i64::from(TERM_LENGTH);
    assert_eq!(read_all(&log, end - 160), (vec![(0xC0, 32); 2], end));
    assert_eq!(read_all(&log, end), (vec![(0xC0, 32); 3], end + 192));
}

#[test]
fn a_batch_ends_before_the_limit_but_has_at_least_one_message() {
    let log = log();
    log.set_connected(true);
    let append = || log.append_batch(Position(150), &[[7_u8; 32]; 3], no_reserved_value);
    // The second message ends at 128, the third would end at 192.
    assert_eq!(append(), Ok(2));
    // The next batch begins at 128. Only the first message of a batch may end after the limit.
    assert_eq!(append(), Ok(1));
    assert_eq!(append(), Err(AppendError::BackPressured));
    assert_eq!(log.append_batch::<&[u8]>(Position(150), &[], no_reserved_value), Ok(0));
}

#[test]
fn a_batch_takes_up_at_most_an_eighth_of_a_term() {
    let appended = log().append_batch(NO_LIMIT, &[[7_u8; 32]; 200], no_reserved_value);
    assert_eq!(appended, Ok(TERM_LENGTH as usize / 8 / 64));
}

/// A test message that runs a callback just before it is read for the second time. `append_batch`
/// reads the first message of a batch once, and each further message twice: its length before the
/// batch claims space, and its bytes afterwards.
struct Message<'a> {
    was_read: Cell<bool>,
    /// Called before the second read.
    on_second_read: &'a dyn Fn(),
}

impl AsRef<[u8]> for Message<'_> {
    fn as_ref(&self) -> &[u8] {
        if self.was_read.replace(true) {
            (self.on_second_read)();
        }
        &[7; 32]
    }
}

fn append_two(log: &LogBuffer, on_second_read: &dyn Fn()) -> Result<usize, AppendError> {
    let message = || Message { was_read: Cell::new(false), on_second_read };
    log.append_batch(NO_LIMIT, &[message(), message()], no_reserved_value)
}

#[test]
fn an_unfinished_batch_is_turned_into_padding() {
    let log = log();
    let die: &dyn Fn() = &|| panic!("the publisher dies");
    assert!(catch_unwind(AssertUnwindSafe(|| append_two(&log, die))).is_err());
    // Readers do not reach this message, because the 128 bytes before it are unfinished.
    append(&log, 1).unwrap();
    assert_eq!(read_all(&log, 0), (vec![], 0));
    assert_eq!(log.unblock(Position(0)), Unblocked::Padded);
    assert_eq!(read_all(&log, 0), (vec![(0xC0, 1)], 192));
}

#[test]
fn a_publisher_that_continues_after_its_batch_was_unblocked_has_to_append_again() {
    let log = log();
    let unblock = || assert_eq!(log.unblock(Position(0)), Unblocked::Padded);
    assert_eq!(append_two(&log, &unblock), Err(AppendError::AdminAction));
    // The first batch has become 128 bytes of padding.
    assert_eq!(append_two(&log, &|| ()), Ok(2));
    assert_eq!(read_all(&log, 0), (vec![(0xC0, 32); 2], 256));
}

#[test]
#[should_panic(expected = "became longer")]
fn a_message_that_becomes_longer_is_refused() {
    const BYTES: &[u8] = &[7; 64];
    /// Each read returns 32 bytes more than the read before.
    struct Growing(Cell<usize>);
    impl AsRef<[u8]> for Growing {
        fn as_ref(&self) -> &[u8] {
            self.0.set(self.0.get() + 32);
            BYTES.get(..self.0.get()).unwrap()
        }
    }
    let message = || Growing(Cell::new(0));
    let _ = log().append_batch(NO_LIMIT, &[message(), message()], no_reserved_value);
}

/// With the prefix, the third message needs two frames.
#[test]
fn each_message_of_a_prefixed_batch_begins_with_the_prefix() {
    let messages = [0, 100, 1_373, 1_372, 5].map(|length| vec![filler_byte(length); length]);
    let (expected_log, log) = (log(), log());
    for message in &messages {
        expected_log.append(NO_LIMIT, &[b"head", message], no_reserved_value).unwrap();
    }
    let mut appender = ExclusiveAppender::new(log.clone());
    append_all(&messages, |rest| {
        appender.append_prefixed_batch(NO_LIMIT, b"head", rest, no_reserved_value)
    });
    let [bytes, expected] = [log, expected_log].map(|log| {
        let mut bytes = vec![0; 4_096];
        log.terms[0].copy_out(0, &mut bytes);
        bytes
    });
    assert!(bytes == expected);
}
