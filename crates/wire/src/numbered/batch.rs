//! Several numbered messages of a client in one, which becomes one entry of the log.
//!
//! ```text
//! 0      8        16       24             32      40       42
//! | mark | client | number | acknowledged | epoch | length | payload ... | length | payload ...
//! ```
//!
//! The header is that of the first message, with another mark. Each further message has the next
//! number. A length has two bytes.

use super::{
    MARKED_HEADER_LENGTH, Marked, OPEN_ACKNOWLEDGED, RequestHeader, encode_with_mark, split_marked,
};

/// The leader puts this part into the detail of the event that opens a session, if the services of
/// all members accept batches.
pub const BATCH_DETAIL: &str = "batch=1";

/// Longest batch in bytes: with its headers it fills one frame of the default MTU.
pub const BATCH_LENGTH_MAX: usize = 1_344;

/// Seed for the mark of a batch: a random number.
const BATCH_SEED: u64 = 0x6b3a_d95c_17e8_40f2;

/// The header of a batch whose first message has this header.
#[must_use]
pub fn encode_header(first: &Marked<RequestHeader>) -> [u8; MARKED_HEADER_LENGTH] {
    let RequestHeader { client, number, acknowledged } = first.header;
    encode_with_mark(BATCH_SEED, [client, number, acknowledged, first.epoch])
}

/// The messages of a batch that were not taken yet, each as header and payload.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    next: Marked<RequestHeader>,
    rest: &'a [u8],
    count: usize,
}

impl<'a> Batch<'a> {
    /// `None` unless this is a whole batch of at least one message with possible numbers.
    #[must_use]
    pub fn decode(message: &'a [u8]) -> Option<Self> {
        let ([client, number, acknowledged, epoch], rest) = split_marked(BATCH_SEED, message)?;
        let (mut unread, mut count) = (rest, 0);
        while !unread.is_empty() {
            (_, unread) = split_payload(unread)?;
            count += 1;
        }
        let is_valid = count > 0
            && epoch >= 1
            && (0..number).contains(&acknowledged)
            && number < OPEN_ACKNOWLEDGED - i64::try_from(count).ok()?;
        let next = Marked { epoch, header: RequestHeader { client, number, acknowledged } };
        is_valid.then_some(Self { next, rest, count })
    }
}

impl<'a> Iterator for Batch<'a> {
    type Item = (Marked<RequestHeader>, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (payload, rest) = split_payload(self.rest)?;
        let header = self.next;
        self.next.header.number += 1;
        (self.rest, self.count) = (rest, self.count - 1);
        Some((header, payload))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Batch<'_> {}

#[inline]
pub(super) fn split_payload(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_le_bytes(*length).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(number: i64) -> Marked<RequestHeader> {
        Marked { epoch: 3, header: RequestHeader { client: -7, number, acknowledged: 1 } }
    }

    fn batch(number: i64) -> [u8; 46] {
        let mut bytes = [0; 46];
        bytes[..40].copy_from_slice(&encode_header(&header(number)));
        bytes[40..].copy_from_slice(b"\x02\0ab\0\0");
        bytes
    }

    #[test]
    fn the_messages_of_a_batch_have_consecutive_numbers() {
        let bytes = batch(5);
        let messages = Batch::decode(&bytes).unwrap();
        assert_eq!(messages.len(), 2);
        assert!(messages.eq([(header(5), &b"ab"[..]), (header(6), b"")]));
        assert_eq!(Marked::<RequestHeader>::decode(&bytes), None);
    }

    #[test]
    fn a_batch_that_is_empty_cut_or_has_impossible_numbers_is_no_batch() {
        for length in (0..44).chain([45]) {
            assert!(Batch::decode(&batch(5)[..length]).is_none(), "{length} bytes");
        }
        for number in [i64::MIN, 0, 1, i64::MAX - 2, i64::MAX] {
            assert!(Batch::decode(&batch(number)).is_none(), "number {number}");
        }
        assert!(Batch::decode(&header(5).encode()).is_none());
    }
}
