//! What a driver does with a log: inserts frames, fills gaps, cleans and unblocks.

use super::*;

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
