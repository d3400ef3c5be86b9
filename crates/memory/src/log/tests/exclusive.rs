//! Appends of messages and blocks by a single writer.

use super::*;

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
