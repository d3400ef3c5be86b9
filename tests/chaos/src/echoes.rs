//! The messages that a client sends to the echo service, which must return them byte for byte.

use std::collections::VecDeque;

use runtime::random::Rng;

/// The unanswered messages of one client of an echo service.
pub(crate) struct EchoWorkload {
    rng: Rng,
    /// The message that was created last.
    message: Vec<u8>,
    /// The oldest unanswered message and all later ones. Each entry has the seed for [`content`],
    /// the length of the message, and whether the answer has arrived.
    waiting: VecDeque<(u64, usize, bool)>,
    /// Number of the first message in `waiting`. The first message of a client has number 1.
    first_number: i64,
}

impl EchoWorkload {
    /// The workload of client number `client`, counted from 0.
    pub(crate) fn new(client: u64, seed: u64) -> Self {
        Self {
            rng: Rng::new(seed.wrapping_add(client), "echoes"),
            message: Vec::new(),
            waiting: VecDeque::new(),
            first_number: 1,
        }
    }

    /// Number of messages from the oldest unanswered one to the latest; 0 if all are answered.
    pub(crate) fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Creates a message of 0 to `limit` bytes. All orders of magnitude are equally frequent:
    /// lengths of 2 to 3 bytes, for example, are as frequent as those of 64 to 128 KiB.
    pub(crate) fn next_message(&mut self, limit: usize) -> &[u8] {
        // Draws the number of bits that the length has, and then a length with that many bits.
        let bits_max = u64::from(usize::BITS - limit.leading_zeros());
        let length = match self.rng.below(bits_max + 1) {
            0 => 0,
            bits => {
                let (low, high) = (1_usize << (bits - 1), limit.min((1 << bits) - 1));
                let length_count = u64::try_from(high - low + 1).unwrap_or(1);
                low + usize::try_from(self.rng.below(length_count)).unwrap_or(0)
            }
        };
        let content_seed = self.rng.next_u64();
        self.waiting.push_back((content_seed, length, false));
        self.message.clear();
        self.message.extend(content(content_seed).take(length));
        &self.message
    }

    /// Checks an answer: it must equal the message, and be the first answer to it.
    pub(crate) fn check_answer(&mut self, number: i64, payload: &[u8]) -> Result<(), String> {
        let index = usize::try_from(number - self.first_number).ok();
        let waiting = index.and_then(|index| self.waiting.get_mut(index));
        let Some((content_seed, length, answered)) = waiting.filter(|(_, _, answered)| !answered)
        else {
            return Err(format!(
                "answer to message {number}, which was answered before or never sent"
            ));
        };
        if payload.len() != *length {
            return Err(format!(
                "message {number}: the answer has {} bytes, expected {length}",
                payload.len()
            ));
        }
        if let Some(offset) =
            payload.iter().copied().zip(content(*content_seed)).position(|(a, b)| a != b)
        {
            return Err(format!(
                "message {number}: byte {offset} of {length} differs in the answer"
            ));
        }
        *answered = true;
        while self.waiting.front().is_some_and(|(_, _, answered)| *answered) {
            self.waiting.pop_front();
            self.first_number += 1;
        }
        Ok(())
    }
}

/// Returns an endless sequence of pseudo-random bytes, always the same for the same seed
/// `content_seed`.
fn content(content_seed: u64) -> impl Iterator<Item = u8> {
    let mut state = content_seed;
    std::iter::repeat_with(move || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()
    })
    .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_range_from_zero_to_the_limit_and_short_ones_are_common() {
        let mut echoes = EchoWorkload::new(0, 1);
        let limit = 1_000;
        let lengths: Vec<usize> = (0..100_000).map(|_| echoes.next_message(limit).len()).collect();
        let missing = (0..=limit).find(|length| !lengths.contains(length));
        assert_eq!((missing, lengths.iter().max()), (None, Some(&limit)));
        // Lengths below 32 have 0 to 5 bits, and the limit has 10 bits. So about 6 in 11 lengths
        // are below 32.
        assert!(lengths.iter().filter(|length| **length < 32).count() > 40_000);
    }

    #[test]
    fn an_answer_is_accepted_only_once_and_only_if_it_equals_the_message() {
        let mut echoes = EchoWorkload::new(0, 1);
        let messages: Vec<Vec<u8>> = (0..50).map(|_| echoes.next_message(500).to_vec()).collect();
        for (number, message) in (1..).zip(&messages) {
            let mut wrong = message.clone();
            wrong.push(0);
            assert!(echoes.check_answer(number, &wrong).is_err());
            if let Some(last) = wrong.get_mut(message.len().wrapping_sub(1)) {
                *last ^= 1;
                assert!(echoes.check_answer(number, &wrong[..message.len()]).is_err());
            }
            assert_eq!(echoes.check_answer(number, message), Ok(()));
            assert!(echoes.check_answer(number, message).is_err());
        }
        assert_eq!(echoes.unanswered(), 0);
    }
}
