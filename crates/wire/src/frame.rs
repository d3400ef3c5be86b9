//! Frames of the UDP protocol: data, padding, setup, status message, NAK, round trip, error and
//! response setup (docs/internals/udp.md). The data header is also the header of frames in log
//! buffers.
//!
//! [`decode`] returns a [`Frame`] or an error for any datagram, but does not know the term length
//! of the stream. Callers that know the term length then call `check` on data, status messages and
//! NAKs.
//!
//! ```text
//! every frame   0 frame length i32 | 4 version u8 | 5 flags u8 | 6 type u16
//! data, padding 8 term offset | 12 session | 16 stream | 20 term id | 24 reserved i64 | 32 payload
//! setup         8 term offset | 12 session | 16 stream | 20 initial term id | 24 active term id
//!               28 term length | 32 mtu | 36 ttl
//! nak           8 session | 12 stream | 16 term id | 20 term offset | 24 length
//! status        8 session | 12 stream | 16 term id | 20 term offset | 24 window
//!               28 receiver id i64 | 36 group tag i64 (optional)
//! error         8 session | 12 stream | 16 receiver id i64 | 24 group tag i64 | 32 code
//!               36 length | 40 text
//! round trip    8 session | 12 stream | 16 echo i64 | 24 reception delta i64 | 32 receiver id i64
//! response setup
//!               8 session | 12 stream | 16 response session
//! ```
//!
//! Fields without a type are `i32`.

mod control;
mod data;

pub use control::{ErrorFrame, Nak, ResponseSetup, RoundTrip, Setup, StatusMessage};
pub use data::{DataDatagram, DataHeader};

use crate::le::{i32_at, put, u16_at};
use crate::position::FRAME_ALIGNMENT;
use thiserror::Error;

/// Offset of the frame length (`i32`). In a log buffer, 0 means that there is no frame yet. A
/// negative length means that the publisher has not committed the frame.
pub const FRAME_LENGTH_OFFSET: usize = 0;
/// Offset of the version (`u8`).
pub const VERSION_OFFSET: usize = 4;
/// Offset of the flags (`u8`).
pub const FLAGS_OFFSET: usize = 5;
/// Offset of the type (`u16`).
pub const TYPE_OFFSET: usize = 6;
/// Offset of the term offset (`i32`) of data and setup frames.
pub const TERM_OFFSET_OFFSET: usize = 8;
/// Offset of the session id (`i32`) of data and setup frames.
pub const SESSION_ID_OFFSET: usize = 12;
/// Offset of the stream id (`i32`) of data and setup frames.
pub const STREAM_ID_OFFSET: usize = 16;
/// Offset of the term id (`i32`) of data frames.
pub const TERM_ID_OFFSET: usize = 20;
/// Offset of the reserved value (`i64`) of data frames.
pub const RESERVED_VALUE_OFFSET: usize = 24;

/// Length of the header that all frames have in common.
pub const BASE_HEADER_LENGTH: usize = 8;
/// Length of the header of data and padding frames.
pub const DATA_HEADER_LENGTH: usize = 32;
/// Length of a setup frame.
pub(crate) const SETUP_LENGTH: usize = 40;
/// Length of a NAK.
pub(crate) const NAK_LENGTH: usize = 28;
/// Length of a status message without group tag.
pub(crate) const STATUS_MESSAGE_LENGTH: usize = 36;
/// Length of a status message with group tag.
pub(crate) const STATUS_MESSAGE_TAGGED_LENGTH: usize = 44;
/// Length of a round-trip frame.
pub(crate) const ROUND_TRIP_LENGTH: usize = 40;
/// Length of an error frame before its text.
pub const ERROR_HEADER_LENGTH: usize = 40;
/// Length of a response setup frame.
pub(crate) const RESPONSE_SETUP_LENGTH: usize = 20;
/// Longest text of an error frame, in bytes.
pub const ERROR_TEXT_LENGTH_MAX: usize = 1023;
/// Largest MTU: the longest UDP payload that is a multiple of the frame alignment.
pub(crate) const MTU_LENGTH_MAX: i32 = 65_504;
/// The version that all frames carry.
pub const VERSION: u8 = 0;

/// Flags of frames; their meaning depends on the type.
pub mod flags {
    /// Data: first fragment of a message.
    pub const BEGIN: u8 = 0x80;
    /// Data: last fragment of a message.
    pub const END: u8 = 0x40;
    /// Data: the only fragment of a message.
    pub const UNFRAGMENTED: u8 = BEGIN | END;
    /// Heartbeat: the stream has ended at this position.
    pub const EOS: u8 = 0x20;
    /// Heartbeat: the publication was revoked.
    pub const REVOKED: u8 = 0x10;
    /// Setup: the sender needs a [`ResponseSetup`](super::ResponseSetup) from the receiver.
    pub const SEND_RESPONSE_SETUP: u8 = 0x80;
    /// Setup: the stream may have several receivers.
    pub const GROUP: u8 = 0x40;
    /// Status message: requests a setup frame.
    pub const SEND_SETUP: u8 = 0x80;
    /// Status message: the receiver leaves, because it has received the whole stream, the
    /// publication was revoked, or no subscriber is left.
    pub const END_OF_STREAM: u8 = 0x40;
    /// Setup and status message: while the stream is idle, the other side may send only a frame
    /// every 1.5 s. Only between Coracle's drivers, for clients that have asked for it.
    pub const QUIET: u8 = 0x01;
    /// Round trip: requests a reply.
    pub const REPLY: u8 = 0x80;
    /// Error: the frame has a group tag.
    pub(crate) const HAS_GROUP_TAG: u8 = 0x08;
}

/// The type of a frame; unknown values are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrameType(pub u16);

impl FrameType {
    /// Fills a range without data, such as the rest of a term or an aborted claim.
    pub const PADDING: Self = Self(0x00);
    /// Data, or a heartbeat if the frame length is 0.
    pub const DATA: Self = Self(0x01);
    /// A receiver requests a missing range of a term again.
    pub const NAK: Self = Self(0x02);
    /// A receiver's position and window.
    pub const STATUS_MESSAGE: Self = Self(0x03);
    /// A receiver rejects the stream of a publication.
    pub const ERROR: Self = Self(0x04);
    /// A sender describes its stream.
    pub const SETUP: Self = Self(0x05);
    /// Measures the round-trip time.
    pub(crate) const ROUND_TRIP: Self = Self(0x06);
    /// Name resolution.
    pub(crate) const RESOLUTION: Self = Self(0x07);
    /// A responder sends the session id of its response publication.
    pub(crate) const RESPONSE_SETUP: Self = Self(0x0B);
    /// Reserved for extensions.
    pub const EXTENSION: Self = Self(0xFFFF);
}

/// Why a datagram is invalid. The driver drops it and counts it:
/// [`SystemCounter::InvalidPackets`](crate::counters::SystemCounter::InvalidPackets).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Invalid {
    /// The datagram is shorter than frames of its type.
    #[error("datagram has {length} bytes, but its frame needs {needed}")]
    Short {
        /// Length of the datagram in bytes.
        length: usize,
        /// Bytes that the frame needs.
        needed: usize,
    },
    /// The version is not [`VERSION`].
    #[error("frame has version {0}, expected 0")]
    Version(u8),
    /// The frame length is negative, is 0 although the frame is not a heartbeat, or exceeds the
    /// datagram or the term.
    #[error("frame has an invalid length of {0}")]
    FrameLength(i32),
    /// The length of a data datagram is not a multiple of the frame alignment.
    #[error("data datagram has a length of {0}, expected a multiple of 32")]
    Unaligned(usize),
    /// A frame within a data datagram is neither data nor padding.
    #[error("frame of type {} in a data datagram, expected data or padding", .0.0)]
    NotData(FrameType),
    /// The term offset is outside of the term or not aligned, or the frame does not begin where the
    /// previous frame of the datagram ended.
    #[error("frame has an invalid term offset of {0}")]
    TermOffset(i32),
    /// The term length is not a power of two from 64 KiB to 1 GiB.
    #[error("setup has term length {0}, expected a power of two from 64k to 1g")]
    TermLength(i32),
    /// The MTU is out of range, or not a multiple of the frame alignment.
    #[error("setup has mtu {0}, expected a multiple of 32 from 64 to 65504")]
    Mtu(i32),
    /// The active term is before the initial term.
    #[error("setup has an active term id of {0}, which is before its initial term id")]
    ActiveTerm(i32),
    /// The length of a NAK is negative, or its range extends beyond the term.
    #[error("nak has an invalid length of {0}")]
    GapLength(i32),
    /// The receiver window is negative or longer than half a term.
    #[error("status message has a window of {0}, expected 0 to half a term")]
    Window(i32),
    /// The text length of an error frame is negative, or exceeds the datagram or
    /// [`ERROR_TEXT_LENGTH_MAX`].
    #[error("error frame has an invalid text length of {0}")]
    TextLength(i32),
    /// A name resolution entry is truncated, or has an unknown kind of address or too long a name.
    #[error("name resolution entry at offset {0} is malformed")]
    ResolutionEntry(usize),
}

/// A decoded datagram. The type of its first frame determines the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Frames of a stream, or a heartbeat.
    Data(DataDatagram<'a>),
    /// See [`Setup`].
    Setup(Setup),
    /// See [`StatusMessage`].
    StatusMessage(StatusMessage),
    /// See [`Nak`].
    Nak(Nak),
    /// See [`RoundTrip`].
    RoundTrip(RoundTrip),
    /// See [`ErrorFrame`].
    Error(ErrorFrame<'a>),
    /// See [`ResponseSetup`].
    ResponseSetup(ResponseSetup),
    /// A name resolution frame without its header: see [`resolution`](crate::resolution).
    Resolution(&'a [u8]),
    /// An unknown type. Receivers ignore such datagrams and do not count them as invalid.
    Unknown(FrameType),
}

/// Decodes one datagram.
///
/// # Errors
/// The reason why the datagram is invalid.
pub fn decode(datagram: &[u8]) -> Result<Frame<'_>, Invalid> {
    let base = read_fields(datagram, BASE_HEADER_LENGTH, BaseHeader::decode_fields)?;
    if base.version != VERSION {
        return Err(Invalid::Version(base.version));
    }
    if base.frame_length < 0 {
        return Err(Invalid::FrameLength(base.frame_length));
    }
    base.check_control_length(datagram)?;
    Ok(match base.frame_type {
        FrameType::DATA | FrameType::PADDING => Frame::Data(DataDatagram::decode(datagram)?),
        FrameType::SETUP => {
            let setup = read_fields(datagram, SETUP_LENGTH, Setup::decode_fields)?;
            setup.check()?;
            Frame::Setup(setup)
        }
        FrameType::STATUS_MESSAGE => {
            let decode_fields = |bytes| StatusMessage::decode_fields(bytes, base.frame_length);
            Frame::StatusMessage(read_fields(datagram, STATUS_MESSAGE_LENGTH, decode_fields)?)
        }
        FrameType::NAK => Frame::Nak(read_fields(datagram, NAK_LENGTH, Nak::decode_fields)?),
        FrameType::ROUND_TRIP => {
            Frame::RoundTrip(read_fields(datagram, ROUND_TRIP_LENGTH, RoundTrip::decode_fields)?)
        }
        FrameType::ERROR => Frame::Error(ErrorFrame::decode(datagram)?),
        FrameType::RESPONSE_SETUP => Frame::ResponseSetup(read_fields(
            datagram,
            RESPONSE_SETUP_LENGTH,
            ResponseSetup::decode_fields,
        )?),
        FrameType::RESOLUTION => Frame::Resolution(&datagram[BASE_HEADER_LENGTH..]),
        other => Frame::Unknown(other),
    })
}

/// A fast version of [`decode`] for data, the most frequent datagrams. Returns `None` if the
/// datagram has another type or is invalid: pass such a datagram to [`decode`].
#[inline]
#[must_use]
pub fn decode_data(datagram: &[u8]) -> Option<DataDatagram<'_>> {
    let header = DataHeader::read(datagram)?;
    // Frames are aligned to 32 bytes, which is also the length of this header.
    let is_data = matches!(header.frame_type, FrameType::DATA | FrameType::PADDING)
        && header.version == VERSION
        && header.frame_length >= 0
        && datagram.len().is_multiple_of(DATA_HEADER_LENGTH);
    is_data.then_some(DataDatagram { header, bytes: datagram })
}

/// Decodes a datagram with `decode_fields`, which returns `None` if the datagram is too short. The
/// error then says that the frame needs `needed` bytes.
fn read_fields<'a, T>(
    datagram: &'a [u8],
    needed: usize,
    decode_fields: impl FnOnce(&'a [u8]) -> Option<T>,
) -> Result<T, Invalid> {
    let length = datagram.len();
    decode_fields(datagram).ok_or(Invalid::Short { length, needed })
}

/// The header that all frames have in common.
#[derive(Clone, Copy)]
struct BaseHeader {
    frame_length: i32,
    version: u8,
    frame_type: FrameType,
}

impl BaseHeader {
    fn decode_fields(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            frame_length: i32_at(bytes, FRAME_LENGTH_OFFSET)?,
            version: *bytes.get(VERSION_OFFSET)?,
            frame_type: FrameType(u16_at(bytes, TYPE_OFFSET)?),
        })
    }

    /// Checks that a control frame is not longer than its datagram. Other types are not checked
    /// here. [`DataDatagram::check`] checks data and padding. Resolution frames are checked entry
    /// by entry, and unknown frames are ignored.
    fn check_control_length(&self, datagram: &[u8]) -> Result<(), Invalid> {
        let is_control = matches!(
            self.frame_type,
            FrameType::SETUP
                | FrameType::STATUS_MESSAGE
                | FrameType::NAK
                | FrameType::ROUND_TRIP
                | FrameType::ERROR
                | FrameType::RESPONSE_SETUP
        );
        let fits = usize::try_from(self.frame_length).is_ok_and(|frame| frame <= datagram.len());
        if is_control && !fits {
            return Err(Invalid::FrameLength(self.frame_length));
        }
        Ok(())
    }
}

/// Writes the header that all frames have in common.
pub(crate) fn put_base_header(
    bytes: &mut [u8],
    frame_length: usize,
    flags: u8,
    frame_type: FrameType,
) {
    let frame_length = i32::try_from(frame_length).unwrap_or(i32::MAX);
    put(bytes, FRAME_LENGTH_OFFSET, frame_length.to_le_bytes());
    put(bytes, VERSION_OFFSET, [VERSION, flags]);
    put(bytes, TYPE_OFFSET, frame_type.0.to_le_bytes());
}

/// Checks that `offset` is a multiple of the frame alignment and lies in the term.
const fn check_offset(offset: i32, term_length: i32) -> Result<(), Invalid> {
    if offset < 0 || term_length <= offset || offset % FRAME_ALIGNMENT != 0 {
        return Err(Invalid::TermOffset(offset));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
