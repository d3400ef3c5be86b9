//! Messages by which a typed service knows the connections of its callers
//! (docs/internals/connections.md).
//!
//! ```text
//! heartbeat: the header of a request in an epoch that never exists | epoch | timeout in ms
//! end:       the header of an answer in that epoch, with the ended epoch in place of the number
//! socket:    mark: 8 bytes | number u64 | 0, or a timeout in ms, or all bits u32 | envelope
//! ```
//!
//! Any other service refuses a heartbeat, and clients ignore that refusal.

use core::ops::RangeInclusive;

use super::{
    AnswerHeader, AnswerStatus, MARKED_HEADER_LENGTH, Marked, OPEN_ACKNOWLEDGED, RequestHeader,
    split_words,
};

/// For how many milliseconds a client may choose to be silent.
pub const TIMEOUTS_MS: RangeInclusive<u32> = 1_000..=3_600_000;
/// A client shows so many times within its timeout that it runs.
pub const HEARTBEATS_PER_TIMEOUT: u32 = 4;

const EPOCH: i64 = i64::MAX - 2;
const ENDED: AnswerStatus = AnswerStatus::Other(6);
const SOCKET_MARK: &[u8; 8] = b"\x03\xc7socket";

/// A client's process runs, and its connection shall end once it is silent for this long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Heartbeat {
    pub client: i64,
    pub epoch: i64,
    pub timeout_ms: u32,
}

impl Heartbeat {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 56] {
        let Self { client, epoch, timeout_ms } = *self;
        let header = RequestHeader { client, number: i64::MAX, acknowledged: OPEN_ACKNOWLEDGED };
        let mut bytes = [0; 56];
        bytes[..40].copy_from_slice(&Marked { epoch: EPOCH, header }.encode());
        bytes[40..48].copy_from_slice(&epoch.to_le_bytes());
        bytes[48..52].copy_from_slice(&timeout_ms.to_le_bytes());
        bytes
    }

    /// `None` if this header and payload are those of another message.
    #[inline]
    #[must_use]
    pub fn from_request(request: &Marked<RequestHeader>, payload: &[u8]) -> Option<Self> {
        let ([epoch, timeout], _) = split_words(payload).filter(|_| request.epoch == EPOCH)?;
        Some(Self { client: request.header.client, epoch, timeout_ms: timeout.try_into().ok()? })
    }
}

/// The service tells a client that the connection of this epoch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Ended {
    pub client: i64,
    pub epoch: i64,
}

impl Ended {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; MARKED_HEADER_LENGTH] {
        let header = AnswerHeader { client: self.client, number: self.epoch, status: ENDED };
        Marked { epoch: EPOCH, header }.encode()
    }

    /// `None` for other messages.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let (Marked { epoch, header }, _) = Marked::<AnswerHeader>::decode(message)?;
        let ended = Self { client: header.client, epoch: header.number };
        ((epoch, header.status) == (EPOCH, ENDED)).then_some(ended)
    }
}

/// Precedes the envelope of a gateway's request, from format 9 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socket {
    /// The gateway's number for a WebSocket; 0 for a request by HTTP.
    pub number: u64,
    /// What the request is.
    pub event: SocketEvent,
}

/// What has happened on a [`Socket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketEvent {
    /// The payload is a command.
    Command,
    /// As a [`Heartbeat`] with this timeout.
    Heartbeat(u32),
    /// The gateway uses this number no more.
    Closed,
}

impl Socket {
    /// The prefix as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 20] {
        let word = match self.event {
            SocketEvent::Command => 0,
            SocketEvent::Heartbeat(timeout_ms) => timeout_ms,
            SocketEvent::Closed => u32::MAX,
        };
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(SOCKET_MARK);
        bytes[8..16].copy_from_slice(&self.number.to_le_bytes());
        bytes[16..].copy_from_slice(&word.to_le_bytes());
        bytes
    }

    /// The prefix of a request's payload, if it has one, and the rest.
    #[inline]
    #[must_use]
    pub fn split(payload: &[u8]) -> (Option<Self>, &[u8]) {
        let decode = || {
            let (number, rest) = payload.strip_prefix(SOCKET_MARK)?.split_first_chunk()?;
            let (word, rest) = rest.split_first_chunk()?;
            let event = match u32::from_le_bytes(*word) {
                0 => SocketEvent::Command,
                u32::MAX => SocketEvent::Closed,
                timeout_ms => SocketEvent::Heartbeat(timeout_ms),
            };
            Some((Some(Self { number: u64::from_le_bytes(*number), event }), rest))
        };
        decode().unwrap_or((None, payload))
    }
}

/// The epoch of a request whose mark has been checked.
#[inline]
#[must_use]
pub fn epoch_of(request: &[u8]) -> i64 {
    split_words(request).map_or(0, |([_, _, _, _, epoch], _)| epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_survive_their_encoding_and_no_part_is_taken_for_one() {
        let heartbeat = Heartbeat { client: -7, epoch: 3, timeout_ms: 1_500 };
        let decode = |bytes: &[u8]| {
            let (request, payload) = Marked::<RequestHeader>::decode(bytes)?;
            Heartbeat::from_request(&request, payload)
        };
        assert_eq!(decode(&heartbeat.encode()), Some(heartbeat));
        assert!((0..56).all(|length| decode(&heartbeat.encode()[..length]).is_none()));
        let ended = Ended { client: -7, epoch: 3 };
        assert_eq!(Ended::decode(&ended.encode()), Some(ended));
        for event in [SocketEvent::Command, SocketEvent::Heartbeat(1_000), SocketEvent::Closed] {
            let socket = Socket { number: 9, event };
            assert_eq!(Socket::split(&socket.encode()), (Some(socket), &[][..]));
            assert!((0..20).all(|length| Socket::split(&socket.encode()[..length]).0.is_none()));
        }
    }
}
