//! Reads of fragments and blocks, and scans for the sender.

use super::*;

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
