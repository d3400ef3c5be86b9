//! Fragments, which a poll passes to its handler, and the actions that a handler returns.

use wire::position::{Position, SessionId, StreamId, TermId};

/// A frame of a stream, or a message reassembled from several frames.
///
/// The bytes are valid only until the handler returns: copy those that are needed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fragment<'a> {
    pub(crate) payload: &'a [u8],
    pub(crate) header: Header,
}

/// The header of a [`Fragment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The position after the frame and its padding to a multiple of 32 bytes; for a reassembled
    /// message, after the last frame.
    pub position: Position,
    /// `0x80`: first frame of a message; `0x40`: last frame; `0xC0`: whole message.
    pub flags: u8,
    /// Length of header and payload in bytes. A reassembled message has one header and the whole
    /// payload.
    pub frame_length: i32,
    /// Offset of the frame in its term; for a reassembled message, of the first frame.
    pub term_offset: i32,
    /// Term of the frame; for a reassembled message, of the first frame.
    pub term_id: TermId,
    /// Session id of the publication.
    pub session_id: SessionId,
    /// Stream id of the publication.
    pub stream_id: StreamId,
    /// Value set by the publisher; for a reassembled message, that of the first frame.
    pub reserved_value: i64,
}

/// Flag of the first frame of a message.
pub(crate) const BEGIN: u8 = 0x80;
/// Flag of the last frame of a message.
pub(crate) const END: u8 = 0x40;
/// Flags of a frame that contains a whole message.
pub(crate) const UNFRAGMENTED: u8 = BEGIN | END;

impl<'a> Fragment<'a> {
    /// Creates a fragment, for tests of handlers.
    #[must_use]
    pub const fn new(payload: &'a [u8], header: Header) -> Self {
        Self { payload, header }
    }

    /// The payload without the header.
    #[must_use]
    pub const fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// The header of the frame.
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// The position after the frame: see [`Header::position`].
    #[must_use]
    pub const fn position(&self) -> Position {
        self.header.position
    }

    /// Session id of the publication.
    #[must_use]
    pub const fn session_id(&self) -> SessionId {
        self.header.session_id
    }

    /// Stream id of the publication.
    #[must_use]
    pub const fn stream_id(&self) -> StreamId {
        self.header.stream_id
    }

    /// Value set by the publisher.
    #[must_use]
    pub const fn reserved_value(&self) -> i64 {
        self.header.reserved_value
    }

    /// Whether this is a complete message, not one of several frames.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.header.flags & UNFRAGMENTED == UNFRAGMENTED
    }
}

/// How the controlled poll of an image continues after a fragment, and which position it stores in
/// the subscriber position counter. This counter shows the driver what the subscriber has consumed.
/// If an action ends the poll of one image, the subscription still polls the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Action {
    /// Continue. The position after this fragment is stored when the poll ends, or earlier.
    #[default]
    Continue,
    /// Store the position after this fragment now, and continue.
    Commit,
    /// End the poll after this fragment, and store the position after it.
    Break,
    /// End the poll, and store the position before this fragment: the next poll delivers the
    /// fragment again.
    Abort,
}
