//! A client and a service that use the first version of the message format. Its messages have
//! neither epochs nor marks: see `wire::numbered`.

use std::collections::BTreeMap;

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

/// A service that executes each numbered message of a client once.
#[derive(Default)]
pub(crate) struct OldService {
    /// By name of the client: the next number to execute, and the answers to all numbers below it.
    clients: BTreeMap<i64, (i64, Vec<Vec<u8>>)>,
}

impl OldService {
    /// Receives a message and executes it if its number is the next one. Returns the answer; `None`
    /// if the message is invalid.
    pub(crate) fn on_message(
        &mut self,
        message: &[u8],
        execute: impl FnOnce(&[u8]),
    ) -> Option<Vec<u8>> {
        let (header, payload) = message.split_first_chunk::<HEADER_LENGTH>()?;
        let [client, number, acknowledged] =
            [0, 8, 16].map(|at| i64::from_le_bytes(header[at..at + 8].try_into().unwrap()));
        if number < 1 || !(0..number).contains(&acknowledged) {
            return None;
        }
        if number == 1 {
            self.clients.entry(client).or_insert((1, Vec::new()));
        }
        let next = self.clients.get(&client).map_or(1, |(next, _)| *next);
        let refusal =
            |status| Some(AnswerHeader { client, number: next, status }.encode().to_vec());
        if acknowledged >= next {
            return refusal(AnswerStatus::Forgotten);
        }
        if number > next || !self.clients.contains_key(&client) {
            return refusal(AnswerStatus::Expected);
        }
        let (next, answers) = self.clients.get_mut(&client)?;
        if number == *next {
            execute(payload);
            let header = AnswerHeader { client, number, status: AnswerStatus::Executed };
            answers.push([&header.encode()[..], payload].concat());
            *next += 1;
        }
        answers.get(usize::try_from(number).unwrap() - 1).cloned()
    }
}
