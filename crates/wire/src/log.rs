//! Layout of a log buffer file, and the metadata at its end (docs/internals/log-buffer.md).
//!
//! ```text
//! 0        1 term           2 terms        3 terms            file length - 4096
//! | term 0 | term 1         | term 2       | filler to a page | metadata |
//! ```
//!
//! Offsets are relative to the metadata, which occupies the last 4096 bytes of the file. Fields
//! that change while the log is in use have only an offset here: the crate `memory` accesses them
//! as atomics. The driver writes the others once: see [`LogDescription`].

use crate::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, MTU_LENGTH_MAX, flags};
use crate::le::{bytes_at, i32_at, i64_at, put};
use crate::position::{SessionId, StreamId, TermId, is_term_length};
use thiserror::Error;

/// How many terms a log has.
pub const TERM_COUNT: usize = 3;
/// Length in bytes of the metadata at the end of the file.
pub const METADATA_LENGTH: usize = 4096;
/// Offset of the tail counters (`i64` each, one per term): see [`RawTail`].
pub(crate) const TAIL_COUNTERS_OFFSET: usize = 0;
/// Offset of the active term count (`i32`): the number of terms before the active one.
pub const ACTIVE_TERM_COUNT_OFFSET: usize = 24;
/// Offset of the position at which the stream ends (`i64`): `i64::MAX` until it is known.
pub const END_OF_STREAM_POSITION_OFFSET: usize = 128;
/// Offset of the connected flag (`i32`, 0 or 1). Only publications use it.
pub const IS_CONNECTED_OFFSET: usize = 136;
/// Offset of the number of sources from which the driver receives the stream (`i32`). Only images
/// use it.
pub const ACTIVE_TRANSPORT_COUNT_OFFSET: usize = 140;
/// Offset of the number of times that the receiver's host has begun to refuse the datagrams of a
/// publication (`i32`). Only Coracle's driver writes it; for Aeron these bytes are padding.
pub const REFUSAL_COUNT_OFFSET: usize = 252;
/// Offset of the registration id of the publication or the correlation id of the image (`i64`).
pub(crate) const CORRELATION_ID_OFFSET: usize = 256;
/// Offset of the initial term id (`i32`).
pub(crate) const INITIAL_TERM_ID_OFFSET: usize = 264;
/// Offset of the length of a frame header (`i32`), always 32.
pub(crate) const DEFAULT_HEADER_LENGTH_OFFSET: usize = 268;
/// Offset of the MTU (`i32`).
pub(crate) const MTU_LENGTH_OFFSET: usize = 272;
/// Offset of the term length (`i32`).
pub const TERM_LENGTH_OFFSET: usize = 276;
/// Offset of the page size of the file (`i32`).
pub(crate) const PAGE_SIZE_OFFSET: usize = 280;
/// Offset of the publication window (`i32`, bytes).
pub(crate) const PUBLICATION_WINDOW_LENGTH_OFFSET: usize = 284;
/// Offset of the receiver window (`i32`, bytes).
pub(crate) const RECEIVER_WINDOW_LENGTH_OFFSET: usize = 288;
/// Offset of the socket's send buffer length (`i32`).
pub(crate) const SOCKET_SNDBUF_LENGTH_OFFSET: usize = 292;
/// Offset of the system's default send buffer length (`i32`).
pub(crate) const OS_DEFAULT_SNDBUF_LENGTH_OFFSET: usize = 296;
/// Offset of the system's largest send buffer length (`i32`).
pub(crate) const OS_MAX_SNDBUF_LENGTH_OFFSET: usize = 300;
/// Offset of the socket's receive buffer length (`i32`).
pub(crate) const SOCKET_RCVBUF_LENGTH_OFFSET: usize = 304;
/// Offset of the system's default receive buffer length (`i32`).
pub(crate) const OS_DEFAULT_RCVBUF_LENGTH_OFFSET: usize = 308;
/// Offset of the system's largest receive buffer length (`i32`).
pub(crate) const OS_MAX_RCVBUF_LENGTH_OFFSET: usize = 312;
/// Offset of the number of ranges that may be retransmitted at a time (`i32`).
pub(crate) const MAX_RESEND_OFFSET: usize = 316;
/// Offset of the template for the headers of data frames (128 bytes, of which 32 are used).
pub(crate) const DEFAULT_FRAME_HEADER_OFFSET: usize = 320;
/// Offset of the entity tag (`i64`): see [`LogDescription::entity_tag`].
pub(crate) const ENTITY_TAG_OFFSET: usize = 448;
/// Offset of the response correlation id (`i64`): see [`LogDescription::response_correlation_id`].
pub(crate) const RESPONSE_CORRELATION_ID_OFFSET: usize = 456;
/// Offset of the linger timeout (`i64`, nanoseconds).
pub(crate) const LINGER_TIMEOUT_OFFSET: usize = 464;
/// Offset of the window limit timeout of untethered subscribers (`i64`, nanoseconds).
pub(crate) const UNTETHERED_WINDOW_LIMIT_TIMEOUT_OFFSET: usize = 472;
/// Offset of the resting timeout of untethered subscribers (`i64`, nanoseconds).
pub(crate) const UNTETHERED_RESTING_TIMEOUT_OFFSET: usize = 480;
/// Offset of the group flag (`u8`). [`LogSwitches`] describes this flag and the next seven.
pub(crate) const GROUP_OFFSET: usize = 488;
/// Offset of the revoked flag (`u8`), stored with release ordering while the log is in use.
pub const IS_PUBLICATION_REVOKED_OFFSET: usize = 496;
/// Offset of the kind of log (`u8`), see [`LogKind`].
pub(crate) const KIND_OFFSET: usize = 497;
/// Offset of the linger timeout of untethered subscribers (`i64`, nanoseconds). This offset is not
/// a multiple of 8, so the field cannot be accessed as an atomic.
pub(crate) const UNTETHERED_LINGER_TIMEOUT_OFFSET: usize = 500;

/// Offsets of the state of an elastic log. Only Coracle uses them; for Aeron these bytes are
/// padding. Writers change the first cache line, and the driver the second one.
pub mod elastic {
    /// The position up to which writers have reserved pages, and a generation (`i64`).
    pub const RESERVED_OFFSET: usize = 3840;
    /// The length of the running appends, and whether a reader sleeps (`i64`).
    pub const APPENDING_OFFSET: usize = 3848;
    /// Whether a writer has found no free pages (`i32`).
    pub const IS_STARVED_OFFSET: usize = 3856;
    /// How often a writer has woken the readers (`i32`).
    pub const WAKE_COUNT_OFFSET: usize = 3860;
    /// Whether the log is elastic (`i32`, 0 or 1).
    pub const IS_ELASTIC_OFFSET: usize = 3968;
    /// The id of the counter that wakes a sleeping reader (`i32`).
    pub const BELL_OFFSET: usize = 3972;
    /// The position below which nobody needs the log (`i64`).
    pub const RELEASED_OFFSET: usize = 3976;
    /// The position up to which writers may reserve pages (`i64`).
    pub const CEILING_OFFSET: usize = 3984;
    /// The bytes that a writer with much data in flight leaves free in the file system (`i64`).
    pub const KEEP_FREE_OFFSET: usize = 3992;
}

/// Smallest page size of a file, in bytes.
pub(crate) const PAGE_SIZE_MIN: i32 = 4096;
/// Largest page size of a file, in bytes.
pub(crate) const PAGE_SIZE_MAX: i32 = 1024 * 1024 * 1024;
/// Longest message in bytes, for any term length.
pub const MESSAGE_LENGTH_MAX: i32 = 16 * 1024 * 1024;

/// Offset of the tail counter of the term with this index (0, 1 or 2).
#[must_use]
pub const fn tail_counter_offset(term_index: usize) -> usize {
    TAIL_COUNTERS_OFFSET + 8 * term_index
}

/// The longest message in a log with terms of this length, in bytes: an eighth of a term, at most
/// [`MESSAGE_LENGTH_MAX`].
#[must_use]
pub const fn message_length_max(term_length: i32) -> i32 {
    let eighth = term_length / 8;
    if eighth < MESSAGE_LENGTH_MAX { eighth } else { MESSAGE_LENGTH_MAX }
}

/// The length of a log buffer file in bytes: terms and metadata, rounded up to a page.
#[must_use]
pub const fn file_length(term_length: i32, page_size: i32) -> u64 {
    let bytes = TERM_COUNT as u64 * term_length.unsigned_abs() as u64 + METADATA_LENGTH as u64;
    let page = page_size.unsigned_abs() as u64;
    // `next_multiple_of` panics for 0.
    bytes.next_multiple_of(if page == 0 { 1 } else { page })
}

/// The value of a tail counter: the id of the term, and how many of its bytes are claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RawTail(pub i64);

impl RawTail {
    /// Packs a term id into the upper 32 bits and an offset, at most a term length, into the lower.
    #[must_use]
    pub const fn new(term_id: TermId, offset: i32) -> Self {
        Self(((term_id.0 as i64) << 32) | (offset as i64 & 0xFFFF_FFFF))
    }

    /// The term to which the counter belongs.
    #[must_use]
    #[allow(clippy::cast_possible_truncation)] // The upper half is 32 bits.
    pub const fn term_id(self) -> TermId {
        TermId((self.0 >> 32) as i32)
    }

    /// Number of claimed bytes. It exceeds the term length after a claim that did not fit.
    #[must_use]
    pub const fn claimed(self) -> i64 {
        self.0 & 0xFFFF_FFFF
    }

    /// Number of claimed bytes, at most the term length.
    #[must_use]
    #[allow(clippy::cast_possible_truncation)] // Bounded by the term length.
    pub const fn offset(self, term_length: i32) -> i32 {
        let claimed = self.claimed();
        if claimed < term_length as i64 { claimed as i32 } else { term_length }
    }
}

/// The active term count and the tail counters of a new log. The stream began with the term
/// `initial`, and the log begins at `term_offset` in the term `term_id`.
///
/// The term `term_id` uses one of the three buffers. The next two terms will use the other two.
/// Until one of these terms begins, the tail counter of its buffer has that term's id minus 3, as
/// if the buffer had been used before. Publishers expect this id when they rotate the log to the
/// buffer.
#[must_use]
pub fn initial_tails(
    initial: TermId,
    term_id: TermId,
    term_offset: i32,
) -> (i32, [RawTail; TERM_COUNT]) {
    let count = term_id.terms_since(initial);
    let mut tails = [RawTail::default(); TERM_COUNT];
    for step in 0..3_i32 {
        let index = (i64::from(count) + i64::from(step)).rem_euclid(3);
        let tail = match step {
            0 => RawTail::new(term_id, term_offset),
            _ => RawTail::new(term_id.wrapping_add(step - 3), 0),
        };
        // `rem_euclid` returns 0, 1 or 2, so the conversion cannot fail.
        tails[usize::try_from(index).unwrap_or(0)] = tail;
    }
    (count, tails)
}

/// Whether a log belongs to a publication or an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogKind(pub u8);

impl LogKind {
    /// A publication that several threads may use.
    pub const CONCURRENT_PUBLICATION: Self = Self(0);
    /// A publication with a single writer.
    pub const EXCLUSIVE_PUBLICATION: Self = Self(1);
    /// A driver's copy of a remote publication.
    pub const IMAGE: Self = Self(2);
}

/// Buffer lengths of the socket of a log, in bytes. They are only informational, to help an
/// operator tune the sockets. Drivers of Coracle write 0 in `os_max_sndbuf` and `os_max_rcvbuf`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketLengths {
    /// Send buffer as configured.
    pub sndbuf: i32,
    /// Default of the system for send buffers.
    pub os_default_sndbuf: i32,
    /// Largest send buffer that the system grants.
    pub os_max_sndbuf: i32,
    /// Receive buffer as configured.
    pub rcvbuf: i32,
    /// Default of the system for receive buffers.
    pub os_default_rcvbuf: i32,
    /// Largest receive buffer that the system grants.
    pub os_max_rcvbuf: i32,
}

/// Flags of a log, encoded in one byte each. Drivers of Coracle set `tether` only in images, and
/// `signal_eos` and `spies_simulate_connection` only in publications.
///
/// In a publication, drivers of Coracle use `rejoin` for another purpose: it tells local clients
/// that subscriptions are untethered by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)] // One byte of the layout each.
pub struct LogSwitches {
    /// The stream may have several receivers.
    pub group: bool,
    /// The log of a response channel.
    pub is_response: bool,
    /// Subscriptions join the stream again after their image has ended.
    pub rejoin: bool,
    /// Receivers request lost data again.
    pub reliable: bool,
    /// The file is sparse.
    pub sparse: bool,
    /// The publication signals the end of the stream to its receivers.
    pub signal_eos: bool,
    /// The publication counts as connected when only spies subscribe to it.
    pub spies_simulate_connection: bool,
    /// Slow subscribers hold back the publisher.
    pub tether: bool,
}

/// Timeouts of a log, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTimeouts {
    /// How long the driver keeps a closed publication after all its data was consumed.
    pub linger_ns: i64,
    /// How long an untethered subscriber may be too far behind before its image is unavailable.
    pub untethered_window_limit_ns: i64,
    /// How long the position of an untethered subscriber still counts after its image became
    /// unavailable.
    pub untethered_linger_ns: i64,
    /// How long an untethered subscriber rests before it joins the stream again. During this time,
    /// its position does not count.
    pub untethered_resting_ns: i64,
}

/// The part of the metadata that the driver writes once, when it creates a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogDescription {
    /// Registration id of the publication or correlation id of the image, as in the file's name.
    pub correlation_id: i64,
    /// First term of the stream.
    pub initial_term_id: TermId,
    /// Session id of the publication.
    pub session_id: SessionId,
    /// Id of the stream.
    pub stream_id: StreamId,
    /// Longest datagram in bytes, frame headers included.
    pub mtu_length: i32,
    /// Length of each term, in bytes.
    pub term_length: i32,
    /// The length of the file is a multiple of this, in bytes.
    pub page_size: i32,
    /// How far a publisher may be ahead of its consumers, in bytes.
    pub publication_window_length: i32,
    /// How far a sender may be ahead of a receiver, in bytes.
    pub receiver_window_length: i32,
    /// How many ranges the sender retransmits at a time.
    pub max_resend: i32,
    /// Tag of the publication, from the parameter `tags` of its channel. -1 for none; 0 in images.
    pub entity_tag: i64,
    /// Links the publication to a response channel: the parameter `response-correlation-id` of its
    /// channel. -1 for none; 0 in images.
    pub response_correlation_id: i64,
    /// Lengths of the socket's buffers.
    pub sockets: SocketLengths,
    /// Timeouts of the publication and of untethered subscribers.
    pub timeouts: LogTimeouts,
    /// Flags, most of them from the channel.
    pub switches: LogSwitches,
    /// Whether the log belongs to a publication or an image.
    pub kind: LogKind,
}

/// Why a log buffer file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LogError {
    /// The file is shorter than the metadata.
    #[error("log buffer has {length} bytes, but its metadata needs 4096")]
    Short {
        /// Actual length in bytes.
        length: usize,
    },
    /// The term length is not a power of two from 64 KiB to 1 GiB.
    #[error("log buffer has term length {0}, expected a power of two from 64k to 1g")]
    TermLength(i32),
    /// The page size is not a power of two from 4 KiB to 1 GiB.
    #[error("log buffer has page size {0}, expected a power of two from 4k to 1g")]
    PageSize(i32),
    /// The MTU is out of range, or not a multiple of the frame alignment.
    #[error("log buffer has mtu {0}, expected a multiple of 32 from 64 to 65504")]
    Mtu(i32),
    /// The file does not have the length that its terms need.
    #[error(
        "log buffer file has {found} bytes, but its term length and page size require {needed}"
    )]
    FileLength {
        /// Actual length in bytes.
        found: u64,
        /// Expected length in bytes.
        needed: u64,
    },
}

impl LogDescription {
    /// The template for the headers of data frames in this log.
    #[must_use]
    pub(crate) const fn default_header(&self) -> DataHeader {
        DataHeader {
            frame_length: 0,
            version: 0,
            flags: flags::UNFRAGMENTED,
            frame_type: FrameType::DATA,
            term_offset: 0,
            session_id: self.session_id,
            stream_id: self.stream_id,
            term_id: self.initial_term_id,
            reserved_value: 0,
        }
    }

    /// The longest payload of one frame, in bytes.
    #[must_use]
    pub const fn payload_length_max(&self) -> i32 {
        self.mtu_length - DATA_HEADER_LENGTH_I32
    }

    /// Reads and checks the description in the metadata of a log.
    ///
    /// # Errors
    /// There are too few bytes, or a length is invalid.
    pub fn decode(metadata: &[u8]) -> Result<Self, LogError> {
        let short = LogError::Short { length: metadata.len() };
        let metadata: &[u8; METADATA_LENGTH] = metadata.first_chunk().ok_or(short)?;
        let description = Self::decode_fields(metadata).ok_or(short)?;
        description.check()?;
        Ok(description)
    }

    /// Checks that the file has the length in bytes that this log needs.
    ///
    /// # Errors
    /// [`LogError::FileLength`].
    pub const fn check_file_length(&self, found: u64) -> Result<(), LogError> {
        let needed = file_length(self.term_length, self.page_size);
        if found == needed {
            return Ok(());
        }
        Err(LogError::FileLength { found, needed })
    }

    const fn check(&self) -> Result<(), LogError> {
        if !is_term_length(self.term_length) {
            return Err(LogError::TermLength(self.term_length));
        }
        let page = self.page_size;
        if page < PAGE_SIZE_MIN || PAGE_SIZE_MAX < page || page.count_ones() != 1 {
            return Err(LogError::PageSize(page));
        }
        if self.mtu_length <= DATA_HEADER_LENGTH_I32
            || MTU_LENGTH_MAX < self.mtu_length
            || self.mtu_length % 32 != 0
        {
            return Err(LogError::Mtu(self.mtu_length));
        }
        Ok(())
    }

    fn decode_fields(metadata: &[u8]) -> Option<Self> {
        let header = metadata.get(DEFAULT_FRAME_HEADER_OFFSET..)?.first_chunk()?;
        let header = DataHeader::from_bytes(header);
        Some(Self {
            correlation_id: i64_at(metadata, CORRELATION_ID_OFFSET)?,
            initial_term_id: TermId(i32_at(metadata, INITIAL_TERM_ID_OFFSET)?),
            session_id: header.session_id,
            stream_id: header.stream_id,
            mtu_length: i32_at(metadata, MTU_LENGTH_OFFSET)?,
            term_length: i32_at(metadata, TERM_LENGTH_OFFSET)?,
            page_size: i32_at(metadata, PAGE_SIZE_OFFSET)?,
            publication_window_length: i32_at(metadata, PUBLICATION_WINDOW_LENGTH_OFFSET)?,
            receiver_window_length: i32_at(metadata, RECEIVER_WINDOW_LENGTH_OFFSET)?,
            max_resend: i32_at(metadata, MAX_RESEND_OFFSET)?,
            entity_tag: i64_at(metadata, ENTITY_TAG_OFFSET)?,
            response_correlation_id: i64_at(metadata, RESPONSE_CORRELATION_ID_OFFSET)?,
            sockets: SocketLengths::decode_fields(metadata)?,
            timeouts: LogTimeouts::decode_fields(metadata)?,
            switches: LogSwitches::decode_fields(metadata)?,
            kind: LogKind(*metadata.get(KIND_OFFSET)?),
        })
    }

    /// The metadata of a new log. The end-of-stream position is `i64::MAX`; all other fields that
    /// change while the log is in use are zero.
    ///
    /// The driver then stores the tail counters and the active term count: see [`initial_tails`].
    #[must_use]
    pub fn to_bytes(&self) -> [u8; METADATA_LENGTH] {
        let mut bytes = [0; METADATA_LENGTH];
        let mut put_i32 = |at, value: i32| put(&mut bytes, at, value.to_le_bytes());
        put_i32(INITIAL_TERM_ID_OFFSET, self.initial_term_id.0);
        put_i32(DEFAULT_HEADER_LENGTH_OFFSET, DATA_HEADER_LENGTH_I32);
        put_i32(MTU_LENGTH_OFFSET, self.mtu_length);
        put_i32(TERM_LENGTH_OFFSET, self.term_length);
        put_i32(PAGE_SIZE_OFFSET, self.page_size);
        put_i32(PUBLICATION_WINDOW_LENGTH_OFFSET, self.publication_window_length);
        put_i32(RECEIVER_WINDOW_LENGTH_OFFSET, self.receiver_window_length);
        put_i32(MAX_RESEND_OFFSET, self.max_resend);
        put_i32(SOCKET_SNDBUF_LENGTH_OFFSET, self.sockets.sndbuf);
        put_i32(OS_DEFAULT_SNDBUF_LENGTH_OFFSET, self.sockets.os_default_sndbuf);
        put_i32(OS_MAX_SNDBUF_LENGTH_OFFSET, self.sockets.os_max_sndbuf);
        put_i32(SOCKET_RCVBUF_LENGTH_OFFSET, self.sockets.rcvbuf);
        put_i32(OS_DEFAULT_RCVBUF_LENGTH_OFFSET, self.sockets.os_default_rcvbuf);
        put_i32(OS_MAX_RCVBUF_LENGTH_OFFSET, self.sockets.os_max_rcvbuf);
        let mut put_i64 = |at, value: i64| put(&mut bytes, at, value.to_le_bytes());
        put_i64(END_OF_STREAM_POSITION_OFFSET, i64::MAX);
        put_i64(CORRELATION_ID_OFFSET, self.correlation_id);
        put_i64(ENTITY_TAG_OFFSET, self.entity_tag);
        put_i64(RESPONSE_CORRELATION_ID_OFFSET, self.response_correlation_id);
        put_i64(LINGER_TIMEOUT_OFFSET, self.timeouts.linger_ns);
        let limit = self.timeouts.untethered_window_limit_ns;
        put_i64(UNTETHERED_WINDOW_LIMIT_TIMEOUT_OFFSET, limit);
        put_i64(UNTETHERED_LINGER_TIMEOUT_OFFSET, self.timeouts.untethered_linger_ns);
        put_i64(UNTETHERED_RESTING_TIMEOUT_OFFSET, self.timeouts.untethered_resting_ns);
        put(&mut bytes, DEFAULT_FRAME_HEADER_OFFSET, self.default_header().to_bytes());
        put(&mut bytes, GROUP_OFFSET, self.switches.to_bytes());
        put(&mut bytes, KIND_OFFSET, [self.kind.0]);
        bytes
    }
}

/// [`DATA_HEADER_LENGTH`] as an `i32`, the type of frame lengths.
#[allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap)] // The length is 32.
const DATA_HEADER_LENGTH_I32: i32 = DATA_HEADER_LENGTH as i32;

impl SocketLengths {
    fn decode_fields(metadata: &[u8]) -> Option<Self> {
        Some(Self {
            sndbuf: i32_at(metadata, SOCKET_SNDBUF_LENGTH_OFFSET)?,
            os_default_sndbuf: i32_at(metadata, OS_DEFAULT_SNDBUF_LENGTH_OFFSET)?,
            os_max_sndbuf: i32_at(metadata, OS_MAX_SNDBUF_LENGTH_OFFSET)?,
            rcvbuf: i32_at(metadata, SOCKET_RCVBUF_LENGTH_OFFSET)?,
            os_default_rcvbuf: i32_at(metadata, OS_DEFAULT_RCVBUF_LENGTH_OFFSET)?,
            os_max_rcvbuf: i32_at(metadata, OS_MAX_RCVBUF_LENGTH_OFFSET)?,
        })
    }
}

impl LogTimeouts {
    fn decode_fields(metadata: &[u8]) -> Option<Self> {
        Some(Self {
            linger_ns: i64_at(metadata, LINGER_TIMEOUT_OFFSET)?,
            untethered_window_limit_ns: i64_at(metadata, UNTETHERED_WINDOW_LIMIT_TIMEOUT_OFFSET)?,
            untethered_linger_ns: i64_at(metadata, UNTETHERED_LINGER_TIMEOUT_OFFSET)?,
            untethered_resting_ns: i64_at(metadata, UNTETHERED_RESTING_TIMEOUT_OFFSET)?,
        })
    }
}

impl LogSwitches {
    fn decode_fields(metadata: &[u8]) -> Option<Self> {
        let bytes: [u8; 8] = bytes_at(metadata, GROUP_OFFSET)?;
        let [group, is_response, rejoin, reliable, sparse, signal_eos, spies, tether] =
            bytes.map(|byte| byte != 0);
        Some(Self {
            group,
            is_response,
            rejoin,
            reliable,
            sparse,
            signal_eos,
            spies_simulate_connection: spies,
            tether,
        })
    }

    fn to_bytes(self) -> [u8; 8] {
        [
            self.group,
            self.is_response,
            self.rejoin,
            self.reliable,
            self.sparse,
            self.signal_eos,
            self.spies_simulate_connection,
            self.tether,
        ]
        .map(u8::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn description() -> LogDescription {
        LogDescription {
            correlation_id: 77,
            initial_term_id: TermId(-5),
            session_id: SessionId(11),
            stream_id: StreamId(1001),
            mtu_length: 1408,
            term_length: 65_536,
            page_size: 4096,
            publication_window_length: 32_768,
            receiver_window_length: 131_072,
            max_resend: 16,
            entity_tag: -1,
            response_correlation_id: -1,
            sockets: SocketLengths { sndbuf: 1, os_default_sndbuf: 2, ..Default::default() },
            timeouts: LogTimeouts { linger_ns: 5, untethered_linger_ns: -9, ..Default::default() },
            switches: LogSwitches { reliable: true, tether: true, ..Default::default() },
            kind: LogKind::EXCLUSIVE_PUBLICATION,
        }
    }

    #[test]
    fn a_description_survives_a_round_trip() {
        let bytes = description().to_bytes();
        assert_eq!(LogDescription::decode(&bytes), Ok(description()));
        assert_eq!(i64_at(&bytes, END_OF_STREAM_POSITION_OFFSET), Some(i64::MAX));
    }

    #[test]
    fn truncated_metadata_is_an_error() {
        let bytes = description().to_bytes();
        for length in 0..METADATA_LENGTH {
            let short = Err(LogError::Short { length });
            assert_eq!(LogDescription::decode(&bytes[..length]), short);
        }
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let decode = |change: fn(&mut LogDescription)| {
            let mut invalid = description();
            change(&mut invalid);
            LogDescription::decode(&invalid.to_bytes())
        };
        assert_eq!(decode(|log| log.term_length = 65_537), Err(LogError::TermLength(65_537)));
        assert_eq!(decode(|log| log.page_size = 2048), Err(LogError::PageSize(2048)));
        assert_eq!(decode(|log| log.mtu_length = 32), Err(LogError::Mtu(32)));
        assert_eq!(decode(|log| log.mtu_length = 65_536), Err(LogError::Mtu(65_536)));
    }

    #[test]
    fn the_file_length_covers_terms_and_metadata_and_is_rounded_up_to_a_page() {
        assert_eq!(file_length(65_536, 4096), 3 * 65_536 + 4096);
        assert_eq!(file_length(65_536, 2 * 1024 * 1024), 2 * 1024 * 1024);
        assert_eq!(file_length(1 << 30, 4096), (3 << 30) + 4096);
        assert!(description().check_file_length(3 * 65_536).is_err());
        assert_eq!(description().check_file_length(3 * 65_536 + 4096), Ok(()));
    }

    #[test]
    fn the_initial_tails_make_the_start_term_active() {
        let tails = |count, id, offset| {
            let (active, tails) = initial_tails(TermId(id), TermId(id).wrapping_add(count), offset);
            assert_eq!(active, count);
            tails.map(|tail| (tail.term_id().0, tail.claimed()))
        };
        assert_eq!(tails(0, 9, 0), [(9, 0), (7, 0), (8, 0)]);
        assert_eq!(tails(4, 9, 96), [(12, 0), (13, 96), (11, 0)]);
        assert_eq!(tails(0, i32::MIN, 0), [(i32::MIN, 0), (i32::MAX - 1, 0), (i32::MAX, 0)]);
    }

    #[test]
    fn a_tail_beyond_its_term_counts_as_the_end_of_the_term() {
        let tail = RawTail(RawTail::new(TermId(-1), 65_536).0 + 4096);
        assert_eq!((tail.term_id(), tail.offset(65_536)), (TermId(-1), 65_536));
        assert_eq!(tail.claimed(), 65_536 + 4096);
    }
}
