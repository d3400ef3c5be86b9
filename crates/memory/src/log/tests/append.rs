//! Appends and claims by several writers.

use super::*;

#[test]
fn a_message_is_read_back_with_its_header_and_position() {
    let log = log();
    let parts: [&[u8]; 3] = [b"one ", b"", b"message"];
    // The frame has 32 + 11 bytes, and takes 64, because frames are aligned to 32 bytes.
    let position =
        log.append(NO_LIMIT, &parts, |offset, length| i64::from(offset + length)).unwrap();
    assert_eq!(position, Position(64));
    let mut fragments = Vec::new();
    let progress = log.read(Position(0), NO_LIMIT, 10, |header, payload, position| {
        fragments.push((*header, payload.to_vec(), position));
    });
    let header = DataHeader {
        frame_length: 43,
        version: 0,
        flags: flags::UNFRAGMENTED,
        frame_type: FrameType::DATA,
        term_offset: 0,
        session_id: SessionId(3),
        stream_id: StreamId(4),
        term_id: INITIAL_TERM_ID,
        reserved_value: 43,
    };
    assert_eq!(fragments, [(header, b"one message".to_vec(), Position(64))]);
    assert_eq!(progress, Progress { position: Position(64), fragments: 1 });
}

#[test]
fn a_long_message_in_several_parts_is_fragmented_at_the_mtu() {
    let log = log();
    let message: Vec<u8> = (0..3_000_u32).map(|at| (at % 251) as u8).collect();
    let parts: [&[u8]; 3] = [&message[..1_000], &message[1_000..2_900], &message[2_900..]];
    let position = log.append(NO_LIMIT, &parts, no_reserved_value).unwrap();
    let mut reassembled = Vec::new();
    let mut all_flags = Vec::new();
    log.read(Position(0), NO_LIMIT, 10, |header, payload, _| {
        reassembled.extend_from_slice(payload);
        all_flags.push((header.flags, header.frame_length));
    });
    assert_eq!(reassembled, message);
    assert_eq!(all_flags, [(flags::BEGIN, MTU), (0, MTU), (flags::END, 3_000 - 2 * 1_376 + 32)]);
    assert_eq!(position.0, i64::from(log.framed_length(3_000)));
}

/// The lengths include the longest payload of one frame (1,376 bytes), the longest message (8,192
/// bytes), and lengths above both.
#[test]
fn append_one_writes_the_same_frames_as_append() {
    let bytes = vec![5; 60_000];
    let reserved = |offset: i32, length: i32| i64::from(offset) << 32 | i64::from(length);
    let (expected_log, concurrent_log, exclusive_log) = (log(), log(), log());
    let mut exclusive = ExclusiveAppender::new(exclusive_log.clone());
    for length in [0, 1, 32, 1_024, 1_376, 1_377, 4_000, 8_192, 8_000, 60_000] {
        for _ in 0..8 {
            let message = &bytes[..length];
            let expected = expected_log.append(NO_LIMIT, &[message], reserved);
            assert_eq!(concurrent_log.append_one(NO_LIMIT, message, reserved), expected);
            assert_eq!(exclusive.append_one(NO_LIMIT, message, reserved), expected);
        }
    }
    assert_eq!(expected_log.active_term_count(), 2);
    for term in 0..3 {
        let bytes_of = |log: &LogBuffer| {
            let mut bytes = vec![0; TERM_LENGTH as usize];
            log.terms[term].copy_out(0, &mut bytes);
            bytes
        };
        assert_eq!(bytes_of(&concurrent_log), bytes_of(&expected_log));
        assert_eq!(bytes_of(&exclusive_log), bytes_of(&expected_log));
    }
}

#[test]
fn a_message_may_fill_the_term_exactly_and_the_next_append_rotates_the_log() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 64);
    assert_eq!(append(&log, 32), Ok(i64::from(TERM_LENGTH)));
    assert_eq!(append(&log, 32), Err(AppendError::AdminAction));
    assert_eq!(log.active_term_count(), 1);
    assert_eq!(append(&log, 32), Ok(i64::from(TERM_LENGTH) + 64));
}

#[test]
fn the_rest_of_a_term_is_padded_even_if_only_a_header_fits() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 32);
    assert_eq!(append(&log, 1), Err(AppendError::AdminAction));
    assert_eq!(read_all(&log, i64::from(TERM_LENGTH) - 32), (vec![], i64::from(TERM_LENGTH)));
}

#[test]
fn only_the_first_claim_that_exceeds_a_term_writes_the_padding() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 32);
    let tail = layout::tail_counter_offset(0);
    // Another publisher has claimed more than the rest of the term, and has not padded it yet.
    log.metadata.fetch_add_i64(tail, 64);
    assert_eq!(append(&log, 100), Err(AppendError::AdminAction));
    let (term, offset) = log.term_at(Position(i64::from(TERM_LENGTH) - 32));
    assert_eq!(frame::length_at(term, offset), 0, "the other publisher has to pad this space");
    assert_eq!(append(&log, 8), Ok(i64::from(TERM_LENGTH) + 64));
}

#[test]
fn the_limit_is_compared_with_the_position_before_the_message() {
    let log = log();
    log.set_connected(true);
    let limit = Position(32);
    assert!(log.append(limit, &[&[0; 500]], no_reserved_value).is_ok());
    assert_eq!(log.append(limit, &[&[0; 1]], no_reserved_value), Err(AppendError::BackPressured));
    log.set_connected(false);
    assert_eq!(log.append(limit, &[&[0; 1]], no_reserved_value), Err(AppendError::NotConnected));
}

#[test]
fn a_message_over_an_eighth_of_the_term_is_refused() {
    let longest = TERM_LENGTH / 8;
    let error = AppendError::TooLong { length: 8_193, longest };
    assert_eq!(append(&log(), 8_193), Err(error));
    assert!(append(&log(), 8_192).is_ok());
    let error = AppendError::TooLong { length: 1_377, longest: 1_376 };
    assert_eq!(log().claim(NO_LIMIT, 1_377).err(), Some(error));
}

#[test]
fn the_last_term_is_padded_to_its_end_and_never_passed() {
    let last = INITIAL_TERM_ID.wrapping_add(i32::MAX);
    let log = log_at(last, TERM_LENGTH - 64);
    assert_eq!(append(&log, 100), Err(AppendError::MaxPositionExceeded));
    assert_eq!(append(&log, 100), Err(AppendError::MaxPositionExceeded));
    assert_eq!(log.active_term_count(), i32::MAX);
    let end = Position::limit(TERM_LENGTH);
    assert_eq!(read_all(&log, end.0 - 64), (vec![], end.0));
    let mut exclusive = ExclusiveAppender::new(log_at(last, TERM_LENGTH - 64));
    let refused = exclusive.append(NO_LIMIT, &[&[0; 100]], no_reserved_value);
    assert_eq!(refused, Err(AppendError::MaxPositionExceeded));
    assert_eq!(read_all(exclusive.log(), end.0 - 64), (vec![], end.0));
}

#[test]
fn a_claim_is_invisible_until_committed_and_skipped_when_dropped() {
    let log = log();
    let mut claim = log.claim(NO_LIMIT, 8).unwrap();
    claim.write(0, b"claimed!");
    claim.set_reserved_value(9);
    assert_eq!(read_all(&log, 0), (vec![], 0));
    assert_eq!(claim.commit(), Position(64));
    drop(log.claim(NO_LIMIT, 8).unwrap());
    assert!(append(&log, 1).is_ok());
    assert_eq!(read_all(&log, 0), (vec![(0xC0, 8), (0xC0, 1)], 192));
}

#[test]
#[should_panic(expected = "do not fit a claim of 8")]
fn a_claim_cannot_be_overrun() {
    log().claim(NO_LIMIT, 8).unwrap().write(1, &[0; 8]);
}

#[test]
fn concurrent_appends_are_neither_lost_nor_duplicated() {
    const MESSAGES_PER_WRITER: u64 = 40_000;
    let log = log();
    let consumed = std::sync::atomic::AtomicI64::new(0);
    std::thread::scope(|scope| {
        for writer in 0..3_u64 {
            let (log, consumed) = (&log, &consumed);
            scope.spawn(move || {
                for number in 0..MESSAGES_PER_WRITER {
                    let message = [writer.to_le_bytes(), number.to_le_bytes()].concat();
                    let limit = || consumed.load(std::sync::atomic::Ordering::Acquire);
                    let window = i64::from(TERM_LENGTH / 2);
                    while log
                        .append(Position(limit() + window), &[&message], no_reserved_value)
                        .is_err()
                    {
                        std::thread::yield_now();
                    }
                }
            });
        }
        let (mut position, mut cleaned) = (Position(0), Position(0));
        let mut next = [0_u64; 3];
        while next.iter().sum::<u64>() < 3 * MESSAGES_PER_WRITER {
            position = log
                .read(position, NO_LIMIT, 64, |_, payload, _| {
                    let word =
                        |at: usize| u64::from_le_bytes(payload[at..at + 8].try_into().unwrap());
                    let writer = usize::try_from(word(0)).unwrap();
                    assert_eq!(word(8), next[writer], "message number of writer {writer}");
                    next[writer] += 1;
                })
                .position;
            cleaned = log.clean(cleaned, position, usize::MAX);
            consumed.store(cleaned.0, std::sync::atomic::Ordering::Release);
        }
    });
}
