use wire::frame::{DataHeader, FrameType, flags};
use wire::position::{SessionId, StreamId};

use super::append::AppendError;
use super::append_exclusive::{BlockError, ExclusiveAppender};
use super::gap::Gap;
use super::read::{Progress, ReadAction};
use super::scan::Scan;
use super::unblock::Unblocked;
use super::*;

mod append;
mod batch;
mod driver;
mod exclusive;
mod read;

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

fn filler_byte(length: usize) -> u8 {
    u8::try_from(length % 251).unwrap()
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
