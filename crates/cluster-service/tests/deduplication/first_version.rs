//! A client with the first version of the message format, whose messages old logs have. They have
//! neither epochs nor marks.

use wire::numbered::{AnswerHeader, AnswerStatus, HEADER_LENGTH, RequestHeader};

/// A client that repeats its oldest unanswered message.
pub(crate) struct OldClient {
    /// The client's permanent name.
    pub(crate) client: i64,
    /// Number of the last message that was answered; 0 if there is none.
    answered: i64,
    /// The payloads of all messages. The first one has the number 1.
    pub(crate) messages: Vec<Vec<u8>>,
}

impl OldClient {
    pub(crate) fn new(client: i64) -> Self {
        Self { client, answered: 0, messages: Vec::new() }
    }

    /// The oldest message without an answer, with its header; `None` if all are answered.
    pub(crate) fn request(&self) -> Option<Vec<u8>> {
        let payload = self.messages.get(usize::try_from(self.answered).unwrap())?;
        let (number, acknowledged) = (self.answered + 1, self.answered);
        let header = RequestHeader { client: self.client, number, acknowledged };
        Some([&header.encode()[..], payload].concat())
    }

    /// Returns the payload if `message` is the answer to the oldest unanswered message.
    pub(crate) fn on_message<'a>(&mut self, message: &'a [u8]) -> Option<&'a [u8]> {
        let (words, payload) = message.split_first_chunk::<HEADER_LENGTH>()?;
        let expected = AnswerHeader {
            client: self.client,
            number: self.answered + 1,
            status: AnswerStatus::Executed,
        };
        (*words == expected.encode()).then(|| {
            self.answered += 1;
            payload
        })
    }
}
