use wire::frame::{DataHeader, FrameType, flags};
use wire::position::{SessionId, StreamId};

use super::append::AppendError;
use super::append_exclusive::{BlockError, ExclusiveAppender};
use super::gap::Gap;
use super::read::{Progress, ReadAction};
use super::scan::Scan;
use super::unblock::Unblocked;
use super::*;

mod batch;

const TERM_LENGTH: i32 = 65_536;
const MTU: i32 = 1_408;
const INITIAL_TERM_ID: TermId = TermId(7);
const NO_LIMIT: Position = Position(i64::MAX);

/// An empty log whose first frame will be at `offset` in the term `term_id`.
fn log_at(term_id: TermId, offset: i32) -> LogBuffer {
    let description = LogDescription {
        initial_term_id: INITIAL_TERM_ID,
        session_id: SessionId(3),
        stream_id: StreamId(4),
        mtu_length: MTU,
        term_length: TERM_LENGTH,
        page_size: 4096,
        ..LogDescription::default()
    };
    let length = usize::try_from(layout::file_length(TERM_LENGTH, 4096)).unwrap();
    LogBuffer::create(Region::heap(length), &description, term_id, offset).unwrap()
}

fn log() -> LogBuffer {
    log_at(INITIAL_TERM_ID, 0)
}

fn no_reserved_value(_offset: i32, _length: i32) -> i64 {
    0
}

/// Appends a message of `length` bytes. Returns the position after it.
fn append(log: &LogBuffer, length: usize) -> Result<i64, AppendError> {
    log.append(NO_LIMIT, &[&vec![1; length]], no_reserved_value).map(|position| position.0)
}

/// Reads published fragments from the position `from` on, at most to the end of the term. Returns
/// flags (0xC0: not fragmented) and payload length of each fragment, and the position reached.
fn read_all(log: &LogBuffer, from: i64) -> (Vec<(u8, usize)>, i64) {
    let mut fragments = Vec::new();
    let end = log.read(Position(from), NO_LIMIT, usize::MAX, |header, payload, _| {
        fragments.push((header.flags, payload.len()));
    });
    (fragments, end.position.0)
}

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
fn a_read_stops_at_the_position_bound_the_fragment_limit_or_the_end_of_the_term() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 128);
    assert!(append(&log, 1).is_ok() && append(&log, 1).is_ok());
    assert_eq!(append(&log, 1), Err(AppendError::AdminAction));
    assert!(append(&log, 1).is_ok());
    let begin = Position(i64::from(TERM_LENGTH) - 128);
    let read = |bound: i64, limit| log.read(begin, Position(bound), limit, |_, _, _| ());
    let end = |offset: i64, fragments| Progress { position: Position(begin.0 + offset), fragments };
    assert_eq!(read(i64::MAX, 9), end(128, 2));
    assert_eq!(read(i64::MAX, 1), end(64, 1));
    assert_eq!(read(begin.0, 9), end(0, 0));
    assert_eq!(read(begin.0 + 1, 9), end(64, 1));
    assert_eq!(read(begin.0 - 1, 9), end(0, 0));
}

#[test]
fn a_controlled_read_can_stop_before_or_after_a_fragment_and_commit_its_position() {
    let log = log();
    for _ in 0..4 {
        append(&log, 1).unwrap();
    }
    let run = |actions: [ReadAction; 3]| {
        let (mut committed, mut remaining_actions) = (Vec::new(), actions.into_iter());
        let progress = log.read_controlled(
            Position(0),
            NO_LIMIT,
            3,
            |_, _, _| remaining_actions.next().unwrap(),
            |position| committed.push(position.0),
        );
        (progress.position.0, progress.fragments, committed)
    };
    use ReadAction::{Abort, Break, Commit, Continue};
    assert_eq!(run([Continue, Abort, Continue]), (64, 1, vec![]));
    assert_eq!(run([Continue, Break, Continue]), (128, 2, vec![]));
    assert_eq!(run([Continue, Commit, Continue]), (192, 3, vec![128]));
}

#[test]
fn a_block_consists_of_whole_data_frames_or_of_one_padding_frame() {
    // Two frames of 160 bytes, and 192 bytes of padding to the end of the term.
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 512);
    assert!(append(&log, 100).is_ok() && append(&log, 100).is_ok());
    assert_eq!(append(&log, 400), Err(AppendError::AdminAction));
    let begin = i64::from(TERM_LENGTH) - 512;
    let block = |offset: i64, limit| {
        let mut block_length = 0;
        let length =
            log.read_block(Position(begin + offset), limit, |bytes| block_length = bytes.len());
        assert_eq!(block_length, length);
        length
    };
    assert_eq!(block(0, 159), 0);
    assert_eq!(block(0, 160), 160);
    assert_eq!(block(0, 4_096), 320);
    // Padding is returned as a whole, even if it is longer than the limit.
    assert_eq!(block(320, 32), 192);
    assert_eq!(block(512, 4_096), 0);
}

#[test]
fn a_scan_takes_whole_frames_and_only_the_header_of_padding() {
    // Two frames of 160 bytes, and 192 bytes of padding to the end of the term: a header of 32
    // bytes and a body of 160.
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 512);
    assert!(append(&log, 100).is_ok() && append(&log, 100).is_ok());
    assert_eq!(append(&log, 400), Err(AppendError::AdminAction));
    let scan = |limit| log.scan(Position(i64::from(TERM_LENGTH) - 512), limit);
    let expected = |available, padding, blocked| Scan { available, padding, blocked };
    assert_eq!(scan(159), expected(0, 0, 160));
    assert_eq!(scan(319), expected(160, 0, 0));
    assert_eq!(scan(351), expected(320, 0, 0));
    assert_eq!(scan(352), expected(352, 160, 0));
    assert_eq!(scan(352).advance(), 512);
}

#[test]
fn consecutive_scans_end_at_the_first_padding() {
    let log = log();
    assert!(append(&log, 100).is_ok() && append(&log, 100).is_ok());
    // An aborted claim becomes padding, of which a scan takes only the 32 bytes of the header.
    log.claim(NO_LIMIT, 200).unwrap().abort();
    append(&log, 100).unwrap();
    let mut frames = log.begin_scan(Position(0));
    let lengths = [(); 4].map(|()| frames.scan_next(160).available);
    assert_eq!(lengths, [160, 160, 32, 0]);
    assert_eq!(frames.with_bytes(<[u8]>::len), 352);
}

#[test]
fn bytes_outside_of_published_frames_are_passed_as_a_copy() {
    let log = log();
    append(&log, 32).unwrap();
    // The frame ends at 64. Publishers may change the bytes after it at any time.
    let is_zero = log.with_scanned(Position(0), 128, |bytes| {
        log.terms[0].store_i32_release(96, 7);
        bytes[64..] == [0; 64]
    });
    assert!(is_zero, "the closure must get a copy, which later writes to the log do not change");
}

#[test]
fn a_scan_continues_after_an_aborted_empty_claim() {
    let log = log();
    append(&log, 1).unwrap();
    log.claim(NO_LIMIT, 0).unwrap().abort();
    append(&log, 1).unwrap();
    // Two frames of 64 bytes, and between them padding of 32 bytes, which is only a header.
    assert_eq!(log.scan(Position(0), 1_408), Scan { available: 160, padding: 0, blocked: 0 });
}

#[test]
fn exclusive_and_concurrent_appends_write_the_same_bytes() {
    let (concurrent, exclusive) = (log(), log());
    let mut appender = ExclusiveAppender::new(exclusive.clone());
    for length in (0..200).map(|at| at * 41 % 7_000) {
        let message = vec![filler_byte(length); length];
        let mut expected = concurrent.append(NO_LIMIT, &[&message], no_reserved_value);
        let mut result = appender.append(NO_LIMIT, &[&message], no_reserved_value);
        assert_eq!(result, expected);
        if expected == Err(AppendError::AdminAction) {
            expected = concurrent.append(NO_LIMIT, &[&message], no_reserved_value);
            result = appender.append(NO_LIMIT, &[&message], no_reserved_value);
            assert_eq!(result, expected);
        }
        assert_eq!(exclusive.producer_position(), concurrent.producer_position());
    }
    for index in 0..3 {
        let mut bytes = [vec![0; 65_536], vec![0; 65_536]];
        concurrent.terms[index].copy_out(0, &mut bytes[0]);
        exclusive.terms[index].copy_out(0, &mut bytes[1]);
        assert!(bytes[0] == bytes[1], "term {index} differs");
    }
}

#[test]
fn a_block_that_does_not_begin_with_a_data_frame_is_refused() {
    let source = log();
    append(&source, 32).unwrap();
    let mut block = Vec::new();
    source.read_block(Position(0), 4_096, |bytes| block.extend_from_slice(bytes));
    let mut target = ExclusiveAppender::new(log());
    let refusal = Err(BlockError::Elsewhere { term_id: INITIAL_TERM_ID, term_offset: 0 });
    for length in [0, -64, 31, i32::MIN] {
        let mut corrupt = block.clone();
        corrupt[..4].copy_from_slice(&length.to_le_bytes());
        assert_eq!(target.append_block(NO_LIMIT, &corrupt), refusal, "{length}");
    }
    let mut padding = block.clone();
    // Byte 6 is the frame type, and type 0 is padding.
    padding[6] = 0;
    assert_eq!(target.append_block(NO_LIMIT, &padding), refusal);
    assert_eq!(target.append_block(NO_LIMIT, &block), Ok(Position(64)));
}

#[test]
fn an_extended_block_is_published_atomically_and_its_incomplete_frame_is_erased() {
    let (source, target) = (log(), log());
    (0..4).for_each(|_| assert!(append(&source, 32).is_ok()));
    let mut frames = Vec::new();
    source.read_block(Position(0), 4_096, |bytes| frames.extend_from_slice(bytes));
    let mut appender = ExclusiveAppender::new(target.clone());
    let appended = appender.append_extended_block(NO_LIMIT, &frames[..64], 160, |space| {
        space.copy_from_slice(&frames[64..224]);
        assert_eq!(read_all(&target, 0), (vec![], 0));
        128
    });
    assert_eq!((appended, target.producer_position()), (Ok(Position(192)), Position(192)));
    assert_eq!(read_all(&target, 0), (vec![(0xC0, 32); 3], 192));
    assert_eq!([192, 200, 208, 216].map(|offset| target.terms[0].load_i64(offset)), [0; 4]);
}

#[test]
fn messages_of_every_length_are_copied_exactly_from_one_or_several_parts() {
    let bytes: Vec<u8> = (0..=255).cycle().take(300).collect();
    for length in 0..=bytes.len() {
        let (message, log) = (&bytes[..length], log());
        let (first, second) = message.split_at(length / 3);
        let mut exclusive = ExclusiveAppender::new(log.clone());
        exclusive.append_one(NO_LIMIT, message, no_reserved_value).unwrap();
        exclusive.append(NO_LIMIT, &[first, &[], second], no_reserved_value).unwrap();
        log.append(NO_LIMIT, &[first, second], no_reserved_value).unwrap();
        let read = log.read(Position(0), NO_LIMIT, 9, |_, payload, _| assert_eq!(payload, message));
        assert_eq!(read.fragments, 3);
    }
}

#[test]
fn a_block_is_refused_at_the_end_of_the_last_term() {
    let last = INITIAL_TERM_ID.wrapping_add(i32::MAX);
    let mut target = ExclusiveAppender::new(log_at(last, TERM_LENGTH));
    let error = target.append_block(NO_LIMIT, &[0; 32]);
    assert_eq!(error, Err(BlockError::Append(AppendError::MaxPositionExceeded)));
    assert_eq!(target.position(), Position::limit(TERM_LENGTH));
}

#[test]
fn a_message_in_a_single_frame_may_exceed_an_eighth_of_the_term() {
    let mut description = *log().description();
    description.mtu_length = 16_384;
    let length = usize::try_from(layout::file_length(TERM_LENGTH, 4096)).unwrap();
    let log = LogBuffer::create(Region::heap(length), &description, INITIAL_TERM_ID, 0).unwrap();
    assert_eq!(append(&log, 16_352), Ok(16_384));
    let error = AppendError::TooLong { length: 16_353, longest: 16_352 };
    assert_eq!(append(&log, 16_353), Err(error));
}

fn filler_byte(length: usize) -> u8 {
    u8::try_from(length % 251).unwrap()
}

#[test]
fn a_block_must_begin_at_the_tail_and_is_appended_unchanged() {
    let source = log();
    append(&source, 100).unwrap();
    append(&source, 50).unwrap();
    let mut block = Vec::new();
    source.read_block(Position(0), 4_096, |bytes| block.extend_from_slice(bytes));
    let mut target = ExclusiveAppender::new(log());
    // The first frame takes 160 bytes, and the second one 96.
    let misplaced = target.append_block(NO_LIMIT, &block[160..]);
    assert_eq!(
        misplaced,
        Err(BlockError::Elsewhere { term_id: INITIAL_TERM_ID, term_offset: 160 })
    );
    let room = TERM_LENGTH;
    assert_eq!(
        target.append_block(NO_LIMIT, &block[..33]),
        Err(BlockError::Length { length: 33, room })
    );
    assert_eq!(target.append_block(NO_LIMIT, &block), Ok(Position(256)));
    assert_eq!(read_all(target.log(), 0), (vec![(0xC0, 100), (0xC0, 50)], 256));
    let padded = target.append_padding(NO_LIMIT, 64).unwrap();
    assert_eq!(read_all(target.log(), 256), (vec![], padded.0));
}

#[test]
fn received_frames_are_inserted_once_and_gaps_are_found_and_filled() {
    let source = log();
    for _ in 0..4 {
        append(&source, 100).unwrap();
    }
    let frame = |index: i64| {
        let mut bytes = Vec::new();
        source.read_block(Position(index * 160), 160, |frame| bytes.extend_from_slice(frame));
        bytes
    };
    let image = log();
    let high_water_mark = Position(640);
    assert!(image.insert(Position(0), &frame(0)));
    assert!(!image.insert(Position(0), &frame(0)));
    assert!(image.insert(Position(480), &frame(3)));
    let gap = Gap { term_id: INITIAL_TERM_ID, term_offset: 160, length: 320 };
    assert_eq!(image.scan_gap(Position(0), high_water_mark), (Position(160), Some(gap)));
    assert!(image.insert(Position(320), &frame(2)));
    assert!(!image.fill_gap(gap), "a part of the gap is filled already");
    let gap = Gap { length: 160, ..gap };
    assert_eq!(image.scan_gap(Position(160), high_water_mark), (Position(160), Some(gap)));
    assert!(image.fill_gap(gap));
    assert_eq!(image.scan_gap(Position(160), high_water_mark), (high_water_mark, None));
    assert_eq!(read_all(&image, 0), (vec![(0xC0, 100); 3], 640));
}

#[test]
fn a_received_padding_header_covers_the_whole_padding() {
    let source = log_at(INITIAL_TERM_ID, TERM_LENGTH - 256);
    append(&source, 10).unwrap();
    assert_eq!(append(&source, 400), Err(AppendError::AdminAction));
    let begin = Position(i64::from(TERM_LENGTH) - 256);
    let scan = source.scan(begin, 1_408);
    // A frame of 64 bytes, and the header of the padding, whose other 160 bytes are not sent.
    assert_eq!(scan, Scan { available: 96, padding: 160, blocked: 0 });
    let image = log();
    assert!(source.with_scanned(begin, scan.available, |bytes| image.insert(begin, bytes)));
    assert_eq!(read_all(&image, begin.0), (vec![(0xC0, 10)], i64::from(TERM_LENGTH)));
}

#[test]
fn cleaning_stops_at_the_end_of_a_term_and_at_its_limit() {
    // 128 bytes of padding to the end of the term, and a frame of 160 bytes in the next term.
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 128);
    assert!(append(&log, 100).is_err() && append(&log, 100).is_ok());
    let begin = Position(i64::from(TERM_LENGTH) - 128);
    assert_eq!(log.clean(begin, Position(begin.0 + 288), 64), Position(begin.0 + 64));
    let end = log.clean(Position(begin.0 + 64), Position(begin.0 + 288), usize::MAX);
    assert_eq!(end, Position(i64::from(TERM_LENGTH)));
    assert_eq!(log.clean(end, begin, usize::MAX), end);
    let (term, offset) = log.term_at(begin);
    let mut bytes = [1; 128];
    term.copy_out(offset, &mut bytes);
    assert_eq!(bytes, [0; 128]);
    assert_eq!(read_all(&log, end.0).0, [(0xC0, 100)]);
}

#[test]
fn cleaning_zeroes_the_whole_range_and_nothing_else() {
    let log = log();
    let (term, _) = log.term_at(Position(0));
    for length in [8, 16, 32, 40, 4_096, 4_104, 4_136, 10_000] {
        for is_consumed in [false, true] {
            term.copy_in(0, &[1; 12_000]);
            let (begin, end) = (Position(64), Position(64 + length));
            let cleaned = match is_consumed {
                true => log.clean_consumed(begin, end),
                false => log.clean(begin, end, usize::MAX),
            };
            assert_eq!(cleaned, end);
            let mut bytes = [0; 12_000];
            term.copy_out(0, &mut bytes);
            let range = 64..end.0 as usize;
            assert!(bytes.iter().enumerate().all(|(at, &byte)| (byte == 0) == range.contains(&at)));
        }
    }
}

#[test]
fn an_unfinished_frame_is_turned_into_padding() {
    let log = log();
    std::mem::forget(log.claim(NO_LIMIT, 100).unwrap());
    append(&log, 1).unwrap();
    assert_eq!(read_all(&log, 0), (vec![], 0));
    assert_eq!(log.unblock(Position(0)), Unblocked::Padded);
    assert_eq!(read_all(&log, 0), (vec![(0xC0, 1)], 224));
    assert_eq!(log.unblock(Position(224)), Unblocked::No);
}

#[test]
fn an_unfinished_frame_shorter_than_a_header_is_turned_into_padding() {
    for length in [-1, -20, -31] {
        let log = log();
        // A publisher claims 32 bytes, writes an invalid length and dies.
        log.metadata.fetch_add_i64(layout::tail_counter_offset(0), 32);
        log.terms[0].store_i32_release(0, length);
        append(&log, 1).unwrap();
        assert_eq!(log.unblock(Position(0)), Unblocked::Padded);
        assert_eq!(read_all(&log, 0), (vec![(0xC0, 1)], 96), "{length}");
    }
}

#[test]
fn a_hole_before_a_frame_is_turned_into_padding() {
    let log = log();
    // A publisher claims 96 bytes and dies.
    log.metadata.fetch_add_i64(layout::tail_counter_offset(0), 96);
    append(&log, 1).unwrap();
    assert_eq!(log.unblock(Position(0)), Unblocked::Padded);
    assert_eq!(read_all(&log, 0), (vec![(0xC0, 1)], 160));
}

#[test]
fn unblocking_a_hole_at_the_end_of_a_term_rotates_the_log() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 96);
    // A publisher claims more than the rest of the term and dies.
    log.metadata.fetch_add_i64(layout::tail_counter_offset(0), 4_096);
    let blocked = Position(i64::from(TERM_LENGTH) - 96);
    assert_eq!(log.unblock(blocked), Unblocked::Rotated);
    assert_eq!(read_all(&log, blocked.0), (vec![], i64::from(TERM_LENGTH)));
    assert_eq!(append(&log, 1), Ok(i64::from(TERM_LENGTH) + 64));
}

#[test]
fn unblocking_completes_an_interrupted_rotation() {
    let log = log_at(INITIAL_TERM_ID, TERM_LENGTH - 64);
    assert!(append(&log, 32).is_ok());
    // A publisher that rotates the log stores the tail of the next term and dies.
    let next = RawTail::new(INITIAL_TERM_ID.wrapping_add(1), 0);
    log.metadata.store_i64_release(layout::tail_counter_offset(1), next.0);
    assert_eq!(log.unblock(Position(i64::from(TERM_LENGTH))), Unblocked::Rotated);
    assert_eq!(log.active_term_count(), 1);
}

#[test]
fn invalid_frame_lengths_end_a_read_without_a_panic() {
    for length in [1, 31, TERM_LENGTH + 32, i32::MAX, i32::MIN] {
        let log = log();
        log.terms[0].store_i32_release(0, length);
        assert_eq!(read_all(&log, 0), (vec![], 0), "{length}");
        assert_eq!(log.scan(Position(0), 1_408), Scan::default());
        assert_eq!(log.read_block(Position(0), 1_408, |_| ()), 0);
        let _ = (log.unblock(Position(0)), log.scan_gap(Position(0), Position(64)));
    }
}

#[test]
fn a_log_is_opened_only_if_its_length_matches_its_metadata() {
    let log = log();
    assert_eq!(
        LogBuffer::open(Arc::clone(log.metadata.region())).unwrap().term_length(),
        TERM_LENGTH
    );
    log.metadata.store_i32(layout::TERM_LENGTH_OFFSET, TERM_LENGTH * 2);
    let refused = LogBuffer::open(Arc::clone(log.metadata.region()));
    assert!(matches!(refused, Err(LogError::FileLength { .. })));
    assert!(matches!(LogBuffer::open(Region::heap(64)), Err(LogError::Short { length: 64 })));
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
