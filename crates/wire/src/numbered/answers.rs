//! The answers to several messages of a [batch](super::batch) in one.
//!
//! ```text
//! 0      8        16       24      32       34
//! | mark | client | number | epoch | length | payload ... | length | payload ...
//! ```
//!
//! All these messages were executed. The first has this number, and each further one the next. A
//! length has two bytes.

use super::batch::split_payload;
use super::{AnswerHeader, AnswerStatus, Marked, encode_with_mark, split_marked};

/// A client that reads these has this parameter in its response channel.
pub const BATCHES_PARAMETER: &str = "batches";

/// Seed for their mark: a random number.
const ANSWERS_SEED: u64 = 0x2f84_c1b7_e963_5ad0;

/// The header of answers of which the first has this header.
#[inline]
#[must_use]
pub fn encode_header(first: &Marked<AnswerHeader>) -> [u8; 32] {
    encode_with_mark(ANSWERS_SEED, [first.header.client, first.header.number, first.epoch])
}

/// The header and the payload of each answer; `None` if this is another message. An answer that is
/// cut short ends them.
#[inline]
pub fn decode(message: &[u8]) -> Option<impl Iterator<Item = (Marked<AnswerHeader>, &[u8])>> {
    let ([client, first, epoch], mut rest) = split_marked(ANSWERS_SEED, message)?;
    Some((first..i64::MAX).map_while(move |number| {
        let payload;
        (payload, rest) = split_payload(rest)?;
        let header = AnswerHeader { client, number, status: AnswerStatus::Executed };
        Some((Marked { epoch, header }, payload))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(number: i64) -> Marked<AnswerHeader> {
        let header = AnswerHeader { client: -7, number, status: AnswerStatus::Executed };
        Marked { epoch: 3, header }
    }

    #[test]
    fn answers_have_consecutive_numbers_and_are_no_single_answer() {
        let bytes = [&encode_header(&header(5))[..], b"\x08\0abcdefgh\0\0\x02\0c"].concat();
        assert!(decode(&bytes).unwrap().eq([(header(5), &b"abcdefgh"[..]), (header(6), b"")]));
        assert_eq!(Marked::<AnswerHeader>::decode(&bytes), None);
        assert!(decode(&header(5).encode()).is_none());
    }
}
