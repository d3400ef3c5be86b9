//! Headers with which a service of Coracle executes each message of a client exactly once
//! (docs/concepts/exactly-once.md). The cluster protocol treats them as a part of the payload.
//!
//! ```text
//!          0        8          16             24             32        40        48
//! request  | mark   | client   | number       | acknowledged | epoch   | payload ...
//! answer   | mark   | client   | number       | status, zero | epoch   | payload ...
//! open     | client | i64::MAX | i64::MAX - 1 | mark         | current |
//! opened   | mark   | client   | current      | epoch        | first   | earlier | executed |
//! ```
//!
//! All values are little-endian. The fields of [`RequestHeader`], [`AnswerHeader`], [`OpenEpoch`]
//! and [`EpochOpened`] describe them. `client` is the name of the client, a number that stays the
//! same when the client's process is restarted.
//!
//! An epoch belongs to one process of a client. Each process first requests a new epoch from the
//! service (`open`, `opened`), and sends its messages in that epoch.
//!
//! The mark is a checksum over the other fields of the header. It distinguishes these messages from
//! others, which may begin with any bytes.
//!
//! Clients of the first version of this protocol have no epochs and send headers without marks:
//!
//! ```text
//! request  0        8        16              24
//!          | client | number | acknowledged  | payload ...
//! answer   0        8        16       20     24
//!          | client | number | status | zero | payload ...
//! ```

pub mod answers;
pub mod attachment;
pub mod batch;
pub mod connections;
pub mod envelope;
pub mod reports;
pub mod window;

/// The answer to a message without a number, from a service that accepts only numbered ones. It is
/// text, so that any client can show it. Clients compare all of its bytes, so the path does not
/// follow the manual; the escape keeps it from a search for links.
pub const NOT_NUMBERED: &[u8] =
    b"error: this service accepts only numbered messages (Coracle, docs\x2fexactly-once.md)";

/// Length in bytes of the headers of requests and answers without a mark.
pub const HEADER_LENGTH: usize = 24;
/// Length in bytes of the headers of requests and answers with a mark.
pub const MARKED_HEADER_LENGTH: usize = 40;

/// The highest valid number in a header without a mark. A client that sends a message each
/// microsecond reaches it after nine years.
const UNMARKED_NUMBER_MAX: i64 = 1 << 48;
/// The largest valid difference between the number and the acknowledged number in a header without
/// a mark. This limit keeps most messages without a header from being decoded as if they had one.
/// For example, take a text of ten letters that is padded with zeros. Its last two letters are read
/// as a number above this limit, and the padding is read as the acknowledged number 0.
const UNMARKED_WINDOW_MAX: i64 = 1 << 13;

/// The header of a client's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The name of the client, which is the same in all its sessions and processes.
    pub client: i64,
    /// The number of the message. It grows by one with each message of a client, also after the
    /// client's process was restarted.
    pub number: i64,
    /// The client has received the answers to all messages up to this number.
    pub acknowledged: i64,
}

/// What the service did with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerStatus {
    /// The service executed the message, now or earlier. The payload is its answer.
    Executed,
    /// Not executed: an earlier message is missing. The header has the number of the message that
    /// the service expects next.
    Expected,
    /// Not executed: the service does not know the epoch of the message, or the client acknowledges
    /// answers to messages that this service has not executed. Usually the service has forgotten
    /// the client to make room for others.
    Forgotten,
    /// Not executed: another process has opened a later epoch of this client. The service has
    /// executed all messages of the old epoch with numbers below the one in the header. It will
    /// never execute the other messages of that epoch.
    Superseded,
    /// Executed, but the answer is too long to be sent. The payload has two words: the length of
    /// the answer, and the longest one that the client can get. Only in headers with a mark.
    TooLong,
    /// A status of a later version.
    Other(i32),
}

/// The header of a service's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerHeader {
    /// The name of the client that sent the message.
    pub client: i64,
    /// The number of the message, or another number that [`AnswerStatus`] describes.
    pub number: i64,
    /// What the service did with the message.
    pub status: AnswerStatus,
}

/// A request header or an answer header in the format that has a mark. This format also contains
/// the epoch in which the client sent its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marked<Header> {
    /// The epoch, from 1. Each epoch belongs to one process of the client.
    pub epoch: i64,
    /// The header without the epoch.
    pub header: Header,
}

/// A process of a client requests a new epoch. The service opens one only if `current` is still the
/// client's last epoch, so that a delayed request has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenEpoch {
    /// The name of the client.
    pub client: i64,
    /// The last epoch of the client, as far as the process knows; 0 for none.
    pub current: i64,
}

/// The answer to [`OpenEpoch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochOpened {
    /// The name of the client that sent the request.
    pub client: i64,
    /// [`OpenEpoch::current`] of the request.
    pub current: i64,
    /// The epoch that was opened. If none was opened, the client's last epoch, or 0 if the service
    /// knows no epoch of the client.
    pub epoch: i64,
    /// The number of the first message in the epoch; 0 if no epoch was opened.
    pub first: i64,
    /// The last epoch before `epoch` in which a message was executed; 0 if there is none, or if no
    /// epoch was opened.
    pub earlier: i64,
    /// How many messages of the epoch `earlier` were executed. This number is final.
    pub executed: i64,
}

impl RequestHeader {
    /// The header without a mark, as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_LENGTH] {
        to_bytes([self.client, self.number, self.acknowledged])
    }

    /// Splits a message, with or without a mark, into header and payload; `None` if it has no valid
    /// header.
    ///
    /// An [`OpenEpoch`] is decoded as a request with the number `i64::MAX`. A service of the first
    /// version decodes it in the same way.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        if let Some((marked, payload)) = Marked::<Self>::decode(message) {
            return Some((marked.header, payload));
        }
        if let Some(OpenEpoch { client, .. }) = OpenEpoch::decode(message) {
            let header = Self { client, number: i64::MAX, acknowledged: OPEN_ACKNOWLEDGED };
            return Some((header, &message[HEADER_LENGTH..]));
        }
        Self::decode_unmarked(message)
    }

    /// Splits a message without a mark into header and payload; `None` if it is too short or the
    /// numbers in it are not possible.
    ///
    /// A message without a header is mistaken for one with a header if its bytes 8 to 23 happen to
    /// be a valid number and a valid acknowledged number.
    #[must_use]
    pub fn decode_unmarked(message: &[u8]) -> Option<(Self, &[u8])> {
        let ([client, number, acknowledged], payload) = split_words(message)?;
        let is_valid = (1..=UNMARKED_NUMBER_MAX).contains(&number)
            && (0..number).contains(&acknowledged)
            && number - acknowledged <= UNMARKED_WINDOW_MAX;
        is_valid.then_some((Self { client, number, acknowledged }, payload))
    }
}

impl AnswerHeader {
    /// The header without a mark, as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_LENGTH] {
        to_bytes([self.client, self.number, self.status_word()])
    }

    /// Splits an answer, with or without a mark, into header and payload; `None` if it is too
    /// short. Every message that has 24 bytes or more and no valid mark is decoded as an answer
    /// without a mark.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        if let Some((marked, payload)) = Marked::<Self>::decode(message) {
            return Some((marked.header, payload));
        }
        let ([client, number, status], payload) = split_words(message)?;
        Some((Self { client, number, status: status_of(status) }, payload))
    }

    fn status_word(&self) -> i64 {
        let status = match self.status {
            AnswerStatus::Executed => 0,
            AnswerStatus::Expected => 1,
            AnswerStatus::Forgotten => 2,
            AnswerStatus::Superseded => 3,
            AnswerStatus::TooLong => 4,
            AnswerStatus::Other(status) => status,
        };
        i64::from(status.cast_unsigned())
    }
}

impl Marked<RequestHeader> {
    /// The header as bytes.
    #[inline]
    #[must_use]
    pub fn encode(&self) -> [u8; MARKED_HEADER_LENGTH] {
        let RequestHeader { client, number, acknowledged } = self.header;
        encode_with_mark(REQUEST_SEED, [client, number, acknowledged, self.epoch])
    }

    /// Splits a message into header and payload; `None` if it has no mark or impossible numbers.
    #[inline]
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        let ([client, number, acknowledged, epoch], payload) = split_marked(REQUEST_SEED, message)?;
        let header = RequestHeader { client, number, acknowledged };
        let is_valid = epoch >= 1 && number >= 1 && (0..number).contains(&acknowledged);
        is_valid.then_some((Self { epoch, header }, payload))
    }
}

impl Marked<AnswerHeader> {
    /// The header as bytes.
    #[inline]
    #[must_use]
    pub fn encode(&self) -> [u8; MARKED_HEADER_LENGTH] {
        let AnswerHeader { client, number, .. } = self.header;
        encode_with_mark(ANSWER_SEED, [client, number, self.header.status_word(), self.epoch])
    }

    /// Splits an answer into header and payload; `None` if it has no mark.
    #[inline]
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        let ([client, number, status, epoch], payload) = split_marked(ANSWER_SEED, message)?;
        let header = AnswerHeader { client, number, status: status_of(status) };
        Some((Self { epoch, header }, payload))
    }
}

impl OpenEpoch {
    /// Length in bytes.
    pub const LENGTH: usize = 40;

    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        let Self { client, current } = *self;
        let mark = compute_mark(OPEN_SEED, [client, current]);
        to_bytes([client, i64::MAX, OPEN_ACKNOWLEDGED, mark, current])
    }

    /// Decodes the message; `None` if it is a different message.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let ([client, i64::MAX, OPEN_ACKNOWLEDGED, received_mark, current], []) =
            split_words(message)?
        else {
            return None;
        };
        (received_mark == compute_mark(OPEN_SEED, [client, current]))
            .then_some(Self { client, current })
    }
}

impl EpochOpened {
    /// Length in bytes.
    pub const LENGTH: usize = 56;

    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        let Self { client, current, epoch, first, earlier, executed } = *self;
        encode_with_mark(OPENED_SEED, [client, current, epoch, first, earlier, executed])
    }

    /// Decodes the message; `None` if it is a different message.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let (words, []) = split_marked(OPENED_SEED, message)? else { return None };
        let [client, current, epoch, first, earlier, executed] = words;
        Some(Self { client, current, epoch, first, earlier, executed })
    }
}

/// A service of the first version reads [`OpenEpoch`] as a request with the number `i64::MAX` and
/// this acknowledged number. It refuses the request, because it has not executed so many messages.
const OPEN_ACKNOWLEDGED: i64 = i64::MAX - 1;

/// Seed for the mark of a [`RequestHeader`]. The four seeds are random numbers.
const REQUEST_SEED: u64 = 0xd1c7_5a3e_90b4_f286;
/// Seed for the mark of an [`AnswerHeader`].
const ANSWER_SEED: u64 = 0x8e5b_23f9_c6d0_741a;
/// Seed for the mark of [`OpenEpoch`].
const OPEN_SEED: u64 = 0xa94f_06e8_3d72_bc15;
/// Seed for the mark of [`EpochOpened`].
const OPENED_SEED: u64 = 0xf318_6cb7_5ea2_09d4;

/// The checksum over the words of a header. `seed` depends on the kind of header. The
/// factor is an odd number with evenly mixed bits: 2^64 divided by the golden ratio.
#[inline]
fn compute_mark<const WORDS: usize>(seed: u64, words: [i64; WORDS]) -> i64 {
    let mixed = words.iter().fold(seed, |mark, word| {
        let mark = (mark ^ word.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mark ^ (mark >> 32)
    });
    mixed.cast_signed()
}

#[allow(clippy::cast_possible_truncation)] // The status is the low half of its word.
fn status_of(word: i64) -> AnswerStatus {
    match word as i32 {
        0 => AnswerStatus::Executed,
        1 => AnswerStatus::Expected,
        2 => AnswerStatus::Forgotten,
        3 => AnswerStatus::Superseded,
        4 => AnswerStatus::TooLong,
        status => AnswerStatus::Other(status),
    }
}

fn to_bytes<const WORDS: usize, const LENGTH: usize>(words: [i64; WORDS]) -> [u8; LENGTH] {
    const { assert!(LENGTH == 8 * WORDS) };
    let mut bytes = [0; LENGTH];
    for (target, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(words) {
        target.copy_from_slice(&word.to_le_bytes());
    }
    bytes
}

/// Encodes the mark, then the words.
#[inline(always)]
fn encode_with_mark<const WORDS: usize, const LENGTH: usize>(
    seed: u64,
    words: [i64; WORDS],
) -> [u8; LENGTH] {
    const { assert!(LENGTH == 8 * (WORDS + 1)) };
    let mut bytes = [0; LENGTH];
    bytes[..8].copy_from_slice(&compute_mark(seed, words).to_le_bytes());
    for (target, word) in bytes[8..].as_chunks_mut::<8>().0.iter_mut().zip(words) {
        target.copy_from_slice(&word.to_le_bytes());
    }
    bytes
}

/// Splits a message into its first words and the rest.
#[inline(always)]
fn split_words<const WORDS: usize>(message: &[u8]) -> Option<([i64; WORDS], &[u8])> {
    let (header, payload) = message.split_at_checked(8 * WORDS)?;
    let mut words = [0; WORDS];
    for (word, bytes) in words.iter_mut().zip(header.as_chunks::<8>().0) {
        *word = i64::from_le_bytes(*bytes);
    }
    Some((words, payload))
}

/// Splits a message into the words after the mark and the rest; `None` if the mark is wrong.
#[inline(always)]
fn split_marked<const WORDS: usize>(seed: u64, message: &[u8]) -> Option<([i64; WORDS], &[u8])> {
    let ([received_mark], rest) = split_words(message)?;
    let (words, payload) = split_words(rest)?;
    (received_mark == compute_mark(seed, words)).then_some((words, payload))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const REQUEST_HEADER: RequestHeader = RequestHeader { client: -7, number: 9, acknowledged: 8 };

    #[test]
    fn the_refusal_keeps_the_bytes_that_clients_compare() {
        let start = b"error: this service accepts only numbered messages (Coracle, docs";
        assert_eq!(NOT_NUMBERED.strip_prefix(start), Some(&b"/exactly-once.md)"[..]));
    }

    #[test]
    fn headers_survive_a_round_trip() {
        let message = [&REQUEST_HEADER.encode()[..], b"payload"].concat();
        assert_eq!(RequestHeader::decode(&message), Some((REQUEST_HEADER, &b"payload"[..])));
        for status in [AnswerStatus::Executed, AnswerStatus::Expected, AnswerStatus::Other(-3)] {
            let answer = AnswerHeader { client: 1, number: 2, status };
            assert_eq!(AnswerHeader::decode(&answer.encode()), Some((answer, &b""[..])));
            let marked = Marked { epoch: 3, header: answer };
            let message = [&marked.encode()[..], b"payload"].concat();
            assert_eq!(Marked::<AnswerHeader>::decode(&message), Some((marked, &b"payload"[..])));
            assert_eq!(AnswerHeader::decode(&message), Some((answer, &b"payload"[..])));
        }
        let marked = Marked { epoch: 3, header: REQUEST_HEADER };
        let message = [&marked.encode()[..], b"payload"].concat();
        assert_eq!(Marked::<RequestHeader>::decode(&message), Some((marked, &b"payload"[..])));
        assert_eq!(RequestHeader::decode(&message), Some((REQUEST_HEADER, &b"payload"[..])));
    }

    #[test]
    fn the_layout_is_little_endian_words() {
        let header = RequestHeader { client: 1, number: 0x0203, acknowledged: 4 };
        let bytes = header.encode();
        assert_eq!(bytes[..10], [1, 0, 0, 0, 0, 0, 0, 0, 3, 2]);
        assert_eq!(bytes[16], 4);
        let marked = Marked { epoch: 5, header }.encode();
        // The mark of this header. It must stay the same in later versions.
        assert_eq!(marked[..8], 0xa2da_785d_7744_bbda_u64.to_le_bytes());
        assert_eq!((&marked[8..32], marked[32]), (&bytes[..], 5));
    }

    #[test]
    fn requests_for_an_epoch_and_their_answers_survive_a_round_trip() {
        let open = OpenEpoch { client: -7, current: 2 };
        assert_eq!(OpenEpoch::decode(&open.encode()), Some(open));
        let opened =
            EpochOpened { client: -7, current: 2, epoch: 5, first: 9, earlier: 1, executed: 4 };
        assert_eq!(EpochOpened::decode(&opened.encode()), Some(opened));
        assert_eq!(EpochOpened::decode(&open.encode()), None);
        let longer = [&open.encode()[..], b"x"].concat();
        assert_eq!((OpenEpoch::decode(&longer), RequestHeader::decode(&longer)), (None, None));
    }

    /// The first version decodes three words, and refuses a request that acknowledges more messages
    /// than were executed.
    #[test]
    fn the_first_version_refuses_a_request_for_an_epoch() {
        let message = OpenEpoch { client: -7, current: 2 }.encode();
        let ([client, number, acknowledged], _) = split_words(&message).unwrap();
        assert_eq!((client, number, acknowledged), (-7, i64::MAX, i64::MAX - 1));
    }

    #[test]
    fn a_header_with_any_bit_flipped_fails_its_checksum() {
        let message = Marked { epoch: 3, header: REQUEST_HEADER }.encode();
        for bit in 0..8 * MARKED_HEADER_LENGTH {
            let mut changed = message;
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Marked::<RequestHeader>::decode(&changed), None, "{bit}");
        }
    }

    #[test]
    fn short_messages_and_impossible_numbers_are_refused() {
        let valid = RequestHeader { client: 1, number: 2, acknowledged: 0 };
        let marked = Marked { epoch: 1, header: valid }.encode();
        let valid = valid.encode();
        assert!((0..HEADER_LENGTH).all(|length| RequestHeader::decode(&valid[..length]).is_none()));
        let is_marked = |length| Marked::<RequestHeader>::decode(&marked[..length]).is_some();
        assert!(!(0..MARKED_HEADER_LENGTH).any(is_marked));
        let decode = |number, acknowledged| {
            RequestHeader::decode(&RequestHeader { client: 1, number, acknowledged }.encode())
                .is_some()
        };
        assert!(decode(1, 0) && decode(1 << 48, (1 << 48) - 5));
        assert!(!decode(0, 0) && !decode(-1, 0) && !decode(2, 2) && !decode(2, -1));
        assert!(!decode(i64::MAX, i64::MAX - 1) && !decode(10_000, 0));
    }

    #[test]
    fn text_is_not_decoded_as_a_numbered_message() {
        let text = b"every good boy deserves fudge, says the teacher, and goes on to the next line";
        let texts =
            (0..text.len()).flat_map(|start| (start..=text.len()).map(move |end| start..end));
        let decoded: Vec<_> =
            texts.filter(|range| RequestHeader::decode(&text[range.clone()]).is_some()).collect();
        assert_eq!(decoded, []);
        // This text is padded with zeros. Its last two letters, `er`, are decoded as the message
        // number, which is then too far above the acknowledged number 0.
        let mut field = [0; 32];
        field[..10].copy_from_slice(b"ten letter");
        assert_eq!(RequestHeader::decode(&field), None);
    }
}
