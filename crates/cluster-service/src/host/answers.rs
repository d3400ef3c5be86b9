//! [`Answers`]: joins the answers to the messages of a batch, so that they leave as one message.

use wire::numbered::batch::BATCH_LENGTH_MAX;
use wire::numbered::{AnswerHeader, AnswerStatus, Marked, answers};

use crate::interface::service::ClusterSessionId;

#[derive(Default)]
pub(super) struct Answers {
    /// Set while a batch of this session is executed, if its client reads joined answers.
    pub(super) session: Option<ClusterSessionId>,
    /// The header of an answer that could follow; `None` while there is none.
    next: Option<Marked<AnswerHeader>>,
    bytes: Vec<u8>,
}

impl Answers {
    /// False if the message is no short answer, or cannot follow the earlier ones.
    #[inline]
    pub(super) fn add(&mut self, parts: &[&[u8]]) -> bool {
        let [message] = parts else { return false };
        let Some((mut marked, payload)) = Marked::<AnswerHeader>::decode(message) else {
            return false;
        };
        if self.next.is_none() {
            self.bytes.clear();
            self.bytes.extend_from_slice(&answers::encode_header(&marked));
        }
        let fits = marked.header.status == AnswerStatus::Executed
            && self.next.is_none_or(|next| next == marked)
            && self.bytes.len() + size_of::<u16>() + payload.len() <= BATCH_LENGTH_MAX;
        if fits {
            self.bytes.extend_from_slice(&(payload.len() as u16).to_le_bytes());
            self.bytes.extend_from_slice(payload);
            marked.header.number = marked.header.number.wrapping_add(1);
            self.next = Some(marked);
        }
        fits
    }

    /// The message with the answers since the last call, if there are any.
    #[inline]
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        self.next.take().map(|_| std::mem::take(&mut self.bytes))
    }

    /// Returns the memory of that message.
    pub(super) fn reuse(&mut self, bytes: Vec<u8>) {
        self.bytes = bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(number: i64, status: AnswerStatus, length: usize) -> Vec<u8> {
        let header = Marked { epoch: 3, header: AnswerHeader { client: 7, number, status } };
        [&header.encode()[..], &vec![number as u8; length]].concat()
    }

    #[test]
    fn only_short_answers_to_consecutive_messages_are_joined() {
        let mut joined = Answers::default();
        let done = |number, length| answer(number, AnswerStatus::Executed, length);
        assert!(!joined.add(&[&done(4, BATCH_LENGTH_MAX)]) && joined.take().is_none());
        assert!(joined.add(&[&done(5, 1)]) && joined.add(&[&done(6, 2)]));
        assert!(!joined.add(&[&done(7, 1), b"second part"]));
        for other in [done(8, 1), done(7, 1_320), answer(7, AnswerStatus::Expected, 0), vec![7; 50]]
        {
            assert!(!joined.add(&[&other]));
        }
        let message = joined.take().unwrap();
        let read = answers::decode(&message).unwrap().map(|(it, bytes)| (it.header.number, bytes));
        assert!(read.eq([(5, &[5][..]), (6, &[6, 6])]));
        assert!(joined.take().is_none() && joined.add(&[&done(8, 1)]));
    }
}
