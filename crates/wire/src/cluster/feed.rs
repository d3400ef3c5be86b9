//! The events of a service, as they are stored and read (docs/internals/feed.md).

use alloc::vec::Vec;

use crate::message::{Message, messages};
use crate::open_enum::open_enum;

/// Tells the queries that a container answers from those of its service.
pub const MAGIC: i64 = 0x6465_6566_9d3b_c1e7;
/// The longest event fits into the shortest limit of answers to queries.
pub const EVENT_LENGTH_MAX: usize = 100 << 10;
/// Before each event: its length u32, its checksum u32 and its time i64.
pub const HEADER_LENGTH: usize = 16;

/// The end of an event; by default the beginning of a feed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// Events count from 1.
    pub number: i64,
    /// The CRC-32 of time, length and payload of this event and all before it.
    pub checksum: i32,
    /// In milliseconds since 1970.
    pub time: i64,
}

impl Mark {
    /// Appends the next event to `bytes`, and moves to its end.
    pub fn append(&mut self, time: i64, event: &[u8], bytes: &mut Vec<u8>) {
        *self = self.after(time, event);
        bytes.extend_from_slice(&length_of(event));
        bytes.extend_from_slice(&self.checksum.to_le_bytes());
        bytes.extend_from_slice(&time.to_le_bytes());
        bytes.extend_from_slice(event);
    }

    /// Takes the next event from `bytes`, and moves to its end. `None` if it is incomplete or
    /// damaged, or does not follow this mark.
    pub fn take<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        let stored = Self::stored(self.number.checked_add(1)?, bytes)?;
        let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        let (event, rest) = bytes[HEADER_LENGTH..].split_at_checked(length)?;
        (self.after(stored.time, event) == stored).then(|| (*self, *bytes) = (stored, rest))?;
        Some(event)
    }

    /// The end of the event with which `bytes` begin, unchecked.
    #[must_use]
    pub fn stored(number: i64, bytes: &[u8]) -> Option<Self> {
        let (checksum, rest) = bytes.get(4..)?.split_first_chunk()?;
        let time = i64::from_le_bytes(*rest.first_chunk()?);
        Some(Self { number, checksum: i32::from_le_bytes(*checksum), time })
    }

    fn after(self, time: i64, event: &[u8]) -> Self {
        let mut crc = crc32fast::Hasher::new_with_initial(self.checksum.cast_unsigned());
        [&time.to_le_bytes()[..], &length_of(event), event].iter().for_each(|it| crc.update(it));
        Self { number: self.number + 1, checksum: crc.finalize().cast_signed(), time }
    }
}

fn length_of(event: &[u8]) -> [u8; 4] {
    u32::try_from(event.len()).unwrap_or(u32::MAX).to_le_bytes()
}

open_enum! {
    /// What a [`FeedRead`] asks for. Earlier builds have used the value 4.
    pub enum Start {
        /// The events after the number.
        Number = 0,
        /// The same, if that event has the checksum.
        Place = 1,
        /// All events that are kept.
        Oldest = 2,
        /// The events from now on.
        Newest = 3,
    }
}

open_enum! {
    /// What a [`FeedPage`] has.
    pub enum PageStatus {
        /// The events after its mark. It may be empty.
        Events = 0,
        /// Nothing: the next events that are kept follow its mark.
        Missing = 1,
        /// Nothing: this feed never had the event that the reader names.
        OtherHistory = 2,
        /// The events after its mark that the reader may see, because some are private.
        Selected = 3,
        /// Nothing: tells a gateway that asks for the newest place that its caller sees all events.
        SeesAll = 4,
    }
}

messages! {
    /// Only Coracle knows these messages.
    pub enum FeedMessage<'a>: schema 111 version 17 {
        /// The payload of a query.
        FeedRead = 1800 { magic: i64, number: i64, checksum: i32, start: Start, offset: i32 }
        /// Its answer.
        FeedPage = 1801 {
            number: i64,
            time: i64,
            newest: i64,
            checksum: i32,
            status: PageStatus,
        } [bytes]
        /// In a snapshot: a piece of the events after this mark, which are in no file yet.
        FeedTail = 1802 { number: i64, time: i64, checksum: i32 } [bytes]
        /// From a container, empty: asks for the ingress endpoints of the other members. From its
        /// consensus module: has these, joined by commas, and an endpoint of this machine.
        FeedSources = 1803 { stream_id: i32 } [own_endpoint, endpoints]
        /// The payload of a gateway's query, and of its answer.
        ServiceTraits = 1804 {
            magic: i64,
            is_typed: bool,
            accepts_callers: bool,
            is_gateway: bool,
            /// Whether requests may name a [`Socket`](crate::numbered::connections::Socket).
            knows_sockets: bool = false,
        }
    }
}

/// Encodes a message into a new buffer.
#[must_use]
pub fn encoded<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = Vec::new();
    super::query::encode_into(message, &mut bytes);
    bytes
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_truncated_or_misplaced_event_is_not_taken() {
        let (mut end, mut bytes) = (Mark::default(), Vec::new());
        end.append(7, b"paid", &mut bytes);
        assert_eq!(bytes, b"\x04\0\0\0\xfe\xc9\xc2\x49\x07\0\0\0\0\0\0\0paid");
        assert_eq!(Mark::default().take(&mut &bytes[..]), Some(&b"paid"[..]));
        assert_eq!(end.take(&mut &bytes[..]), None);
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 4;
            assert_eq!(Mark::default().take(&mut &changed[..]), None);
            assert_eq!(Mark::default().take(&mut &bytes[..index]), None);
        }
    }
}
