//! The datagrams of drivers that encrypt (docs/internals/encryption.md). Aeron ignores them.
//!
//! ```text
//! every one  0 index u32 | 4 version u8 | 5 kind u8 | 6 type u16 | 8 value u64
//! sealed     value: counter            | 16 encrypted datagram | tag 16
//! hello      value: 1 if required      | 16 Noise message 1 | 64 four codes | 128 cookie | zeros
//! reply      value: responder's index  | 16 Noise message 2 | code 16
//! finish                               | 16 Noise message 3 | code 16
//! cookie     value: the cookie
//! refusal    value: cause u8, three zeros, stream id i32
//! revoked    only inside a sealed one  | 16 public keys of 32 bytes each
//! ```
//! Each side chooses an index for a session. A hello has the index of its sender, a cookie and a
//! refusal repeat that of the datagram they answer, and the others have that of their receiver.

#![allow(missing_docs)] // The table above explains the names.

use core::ops::Range;

use crate::frame::{FrameType, VERSION};

pub const FRAME_TYPE: FrameType = FrameType(0xC0AC);
pub const HEADER_LENGTH: usize = 16;
/// Length of an authentication tag, and of the code that shows which keys a handshake uses.
pub const TAG_LENGTH: usize = 16;
/// By how many bytes sealing lengthens a datagram.
pub const OVERHEAD: usize = HEADER_LENGTH + TAG_LENGTH;
/// A hello is longer than its reply, so that a forged source address gains nothing.
pub const HELLO_LENGTH: usize = 272;
pub const HELLO_CODES: Range<usize> = 64..128;
pub const HELLO_COOKIE: Range<usize> = 128..136;
/// Flag of a setup or a heartbeat in clear text: the sender prefers a handshake, so a receiver that
/// can encrypt ignores the frame.
pub const PREFERS_SEALED: u8 = 0x02;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    Sealed,
    Hello,
    Reply,
    Finish,
    Cookie,
    Refusal,
    Revoked,
}

/// Why a datagram, a key or a stream is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    ClearText,
    NoKey,
    ForeignKey,
    Expired,
    Revoked,
    Role,
    UnknownSession,
    Damaged,
    Repeated,
    Overload,
}

impl Cause {
    /// In the order of their codes.
    pub const ALL: &[Self] = &[
        Self::ClearText,
        Self::NoKey,
        Self::ForeignKey,
        Self::Expired,
        Self::Revoked,
        Self::Role,
        Self::UnknownSession,
        Self::Damaged,
        Self::Repeated,
        Self::Overload,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: Kind,
    pub index: u32,
    pub value: u64,
}

/// Whether a datagram has [`FRAME_TYPE`], valid or not.
#[inline]
#[must_use]
pub fn has_type(datagram: &[u8]) -> bool {
    datagram.get(6..8) == Some(&FRAME_TYPE.0.to_le_bytes())
}

impl Header {
    #[inline]
    #[must_use]
    pub fn decode(datagram: &[u8]) -> Option<Self> {
        use Kind::{Cookie, Finish, Hello, Refusal, Reply, Revoked, Sealed};
        let bytes = datagram.first_chunk::<HEADER_LENGTH>()?;
        let kinds = [Sealed, Hello, Reply, Finish, Cookie, Refusal, Revoked];
        let kind = *kinds.get(usize::from(bytes[5]))?;
        let index = u32::from_le_bytes(*bytes.first_chunk()?);
        let value = u64::from_le_bytes(*bytes.last_chunk()?);
        (has_type(bytes) && bytes[4] == VERSION).then_some(Self { kind, index, value })
    }

    #[inline]
    #[must_use]
    pub fn to_bytes(self) -> [u8; HEADER_LENGTH] {
        let mut bytes = [0; HEADER_LENGTH];
        bytes[..4].copy_from_slice(&self.index.to_le_bytes());
        bytes[5] = self.kind as u8;
        bytes[6..8].copy_from_slice(&FRAME_TYPE.0.to_le_bytes());
        bytes[8..].copy_from_slice(&self.value.to_le_bytes());
        bytes
    }

    #[must_use]
    pub const fn refusal(index: u32, cause: Cause, stream_id: i32) -> Self {
        let value = (stream_id.cast_unsigned() as u64) << 32 | cause as u64;
        Self { kind: Kind::Refusal, index, value }
    }

    /// The cause and the stream id of a refusal.
    #[must_use]
    pub fn cause(self) -> Option<(Cause, i32)> {
        let cause = *Cause::ALL.get(usize::from(self.value as u8))?;
        (self.kind == Kind::Refusal).then_some((cause, (self.value >> 32) as i32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_documented_bytes() {
        let bytes = Header::refusal(7, Cause::Role, -2).to_bytes();
        assert_eq!(bytes, [7, 0, 0, 0, 0, 5, 0xAC, 0xC0, 5, 0, 0, 0, 254, 255, 255, 255]);
        assert_eq!(Header::decode(&bytes).unwrap().cause(), Some((Cause::Role, -2)));
        assert!((0..16).all(|length| Header::decode(&bytes[..length]).is_none()));
        assert_eq!(crate::frame::decode(&bytes), Ok(crate::frame::Frame::Unknown(FRAME_TYPE)));
    }
}
