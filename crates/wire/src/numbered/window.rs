//! Messages with which a client learns how many of its messages may wait for answers.
//!
//! The question is the header of a request in an epoch that never exists. A service refuses it
//! until format 9 is in force, and clients ignore the refusal. From then on, the answer has a
//! status of its own, and the window in place of the number.

use super::{
    AnswerHeader, AnswerStatus, MARKED_HEADER_LENGTH, Marked, OPEN_ACKNOWLEDGED, RequestHeader,
};

/// The default window of a service before format 9.
pub const NARROW_WINDOW: usize = 4_096;
/// The same from format 9 on.
pub const WIDE_WINDOW: usize = 16_384;
/// The epoch of the question.
pub const QUESTION_EPOCH: i64 = i64::MAX - 1;
const STATUS: AnswerStatus = AnswerStatus::Other(5);

/// The question of a client.
#[must_use]
pub fn question(client: i64) -> [u8; MARKED_HEADER_LENGTH] {
    let header = RequestHeader { client, number: i64::MAX, acknowledged: OPEN_ACKNOWLEDGED };
    Marked { epoch: QUESTION_EPOCH, header }.encode()
}

/// Whether this is such a question.
#[inline]
#[must_use]
pub fn is_question(message: &[u8]) -> bool {
    message.len() == MARKED_HEADER_LENGTH
        && Marked::<RequestHeader>::decode(message).is_some_and(|it| it.0.epoch == QUESTION_EPOCH)
}

/// The answer of a service.
#[must_use]
pub fn answer(client: i64, window: usize) -> [u8; MARKED_HEADER_LENGTH] {
    let header =
        AnswerHeader { client, number: window.try_into().unwrap_or(i64::MAX), status: STATUS };
    Marked { epoch: QUESTION_EPOCH, header }.encode()
}

/// The window in such an answer; `None` for a refusal, and for other messages.
#[must_use]
pub fn of_answer(message: &[u8]) -> Option<usize> {
    let (Marked { epoch, header }, _) = Marked::<AnswerHeader>::decode(message)?;
    header.number.try_into().ok().filter(|_| (epoch, header.status) == (QUESTION_EPOCH, STATUS))
}
