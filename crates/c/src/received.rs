//! [`CReceived`]: the struct `coracle_received` of the C header file.

use std::{mem, ptr};

use connection::Received;

// Values of the field `kind`, as in the header file.
const ANSWER: i32 = 1;
const MESSAGE: i32 = 2;
const NEW_LEADER: i32 = 3;
const NEW_SESSION: i32 = 4;
const UNANSWERED: i32 = 5;
const DROPPED: i32 = 6;
const REPORT: i32 = 7;
const REPORTS_LOST: i32 = 8;
const TOO_LONG_ANSWER: i32 = 9;

/// A [`Received`] for C. It has the fields of all variants, and `kind` identifies the variant.
#[repr(C)]
pub struct CReceived {
    kind: i32,
    leader_member_id: i32,
    number: u64,
    timestamp: i64,
    session_id: i64,
    count: u64,
    /// Null, or a leaked `Box<[u8]>` of `length` + 1 bytes.
    payload: *mut u8,
    length: usize,
}

impl CReceived {
    pub(crate) const EMPTY: Self = Self {
        kind: 0,
        leader_member_id: 0,
        number: 0,
        timestamp: 0,
        session_id: 0,
        count: 0,
        payload: ptr::null_mut(),
        length: 0,
    };

    /// # Safety
    /// `payload` and `length` are as this module has set them, and the payload was not freed.
    pub(crate) unsafe fn free(&mut self) {
        let Self { payload, length, .. } = mem::replace(self, Self::EMPTY);
        if !payload.is_null() {
            // SAFETY: `with_payload` has leaked a box with this address and length.
            drop(unsafe { Box::from_raw(ptr::slice_from_raw_parts_mut(payload, length + 1)) });
        }
    }

    pub(crate) fn answer(payload: &[u8]) -> Self {
        Received::Answer { number: 0, payload }.into()
    }

    /// Appends a zero byte, so that C can print a payload of text.
    fn with_payload(bytes: &[u8]) -> Self {
        let (length, bytes) = (bytes.len(), [bytes, &[0]].concat());
        Self { payload: Box::into_raw(bytes.into_boxed_slice()).cast(), length, ..Self::EMPTY }
    }
}

impl From<Received<&[u8]>> for CReceived {
    fn from(received: Received<&[u8]>) -> Self {
        let empty = Self::EMPTY;
        match received {
            Received::Answer { number, payload } => {
                Self { kind: ANSWER, number, ..Self::with_payload(payload) }
            }
            Received::Message { timestamp, payload } => {
                Self { kind: MESSAGE, timestamp, ..Self::with_payload(payload) }
            }
            Received::NewLeader { leader_member_id } => {
                Self { kind: NEW_LEADER, leader_member_id, ..empty }
            }
            Received::NewSession { session_id } => Self { kind: NEW_SESSION, session_id, ..empty },
            Received::Unanswered { number } => Self { kind: UNANSWERED, number, ..empty },
            Received::AnswerTooLong { number, length, .. } => {
                Self { kind: TOO_LONG_ANSWER, number, count: length as u64, ..empty }
            }
            Received::Dropped { count } => Self { kind: DROPPED, count, ..empty },
            Received::Report { number, payload } => {
                Self { kind: REPORT, number, ..Self::with_payload(payload) }
            }
            Received::ReportsLost { count, last } => {
                Self { kind: REPORTS_LOST, count, number: last, ..empty }
            }
            _ => empty,
        }
    }
}
