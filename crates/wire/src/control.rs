//! Commands of clients to the driver, and the driver's events to clients (docs/internals/ipc.md).
//!
//! The type id of a message is in the record header of the ring or broadcast buffer. The body
//! follows and ends with its last field, without padding. Aeron writes texts in ASCII. Coracle
//! reads and writes UTF-8, which includes ASCII.

mod body;
mod command;
mod event;

pub use command::{Command, Request};
pub use event::{AvailableImage, Event, PublicationError, PublicationReady, Source};

use core::fmt;
use thiserror::Error;

/// Longest channel that a driver accepts, in bytes.
pub const CHANNEL_LENGTH_MAX: usize = 4095;
/// Longest reason that a client may give when it rejects an image, in bytes.
pub const REASON_LENGTH_MAX: usize = 1023;
/// Encoded in place of a registration id if there is none.
pub const NO_REGISTRATION: CorrelationId = CorrelationId(-1);

/// Identifies a client of a driver. The client takes the id from the correlation counter of the
/// ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub i64);

/// Identifies a command. If the command adds a publication, subscription, counter or destination,
/// this is also the registration id of that resource, except for static counters, whose
/// registration id the client chooses. Images have such ids too: the driver takes them from the
/// counter that also provides the ids of commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CorrelationId(pub i64);

/// An error code of the driver; unknown values are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i32);

impl ErrorCode {
    /// Not in use: no driver sends this code.
    pub const UNUSED: Self = Self(0);
    /// The channel is invalid, or conflicts with a channel in use.
    pub const INVALID_CHANNEL: Self = Self(1);
    /// There is no subscription with this registration id.
    pub const UNKNOWN_SUBSCRIPTION: Self = Self(2);
    /// There is no publication with this registration id.
    pub const UNKNOWN_PUBLICATION: Self = Self(3);
    /// In an [`Event::Error`]: a socket failed, and the event has the id of the channel status
    /// counter instead of a correlation id. Only old drivers of Aeron send that. In a
    /// [`PublicationError`]: the host of the receiver refuses datagrams.
    pub const CHANNEL_ENDPOINT_ERROR: Self = Self(4);
    /// There is no counter with this registration id.
    pub const UNKNOWN_COUNTER: Self = Self(5);
    /// The type id of the command is unknown.
    pub const UNKNOWN_COMMAND: Self = Self(6);
    /// The body of the command cannot be decoded.
    pub const MALFORMED_COMMAND: Self = Self(7);
    /// The driver does not support this command.
    pub(crate) const NOT_SUPPORTED: Self = Self(8);
    /// A host name in the channel cannot be resolved.
    pub const UNKNOWN_HOST: Self = Self(9);
    /// The failure is temporary: send the command again.
    pub const RESOURCE_TEMPORARILY_UNAVAILABLE: Self = Self(10);
    /// Any other error. The text describes it.
    pub const GENERIC: Self = Self(11);
    /// There is not enough space for a log buffer.
    pub const STORAGE_SPACE: Self = Self(12);
    /// A subscriber rejected an image.
    pub const IMAGE_REJECTED: Self = Self(13);
    /// A publisher revoked its publication.
    pub(crate) const PUBLICATION_REVOKED: Self = Self(14);
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match *self {
            Self::INVALID_CHANNEL => "invalid channel",
            Self::UNKNOWN_SUBSCRIPTION => "unknown subscription",
            Self::UNKNOWN_PUBLICATION => "unknown publication",
            Self::CHANNEL_ENDPOINT_ERROR => "channel endpoint error",
            Self::UNKNOWN_COUNTER => "unknown counter",
            Self::UNKNOWN_COMMAND => "unknown command",
            Self::MALFORMED_COMMAND => "malformed command",
            Self::NOT_SUPPORTED => "not supported",
            Self::UNKNOWN_HOST => "unknown host",
            Self::RESOURCE_TEMPORARILY_UNAVAILABLE => "resource temporarily unavailable",
            Self::GENERIC => "generic error",
            Self::STORAGE_SPACE => "storage space",
            Self::IMAGE_REJECTED => "image rejected",
            Self::PUBLICATION_REVOKED => "publication revoked",
            Self(code) => return write!(formatter, "error code {code}"),
        };
        formatter.write_str(name)
    }
}

/// Why a message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ControlError {
    /// No message has this type id.
    #[error("unknown message type {0:#x}")]
    UnknownType(i32),
    /// The body ends before its fields do, a length in it is negative or too large, or a text is
    /// not valid UTF-8.
    #[error("message of type {type_id:#x} with {length} bytes is malformed")]
    Malformed {
        /// Type of the message.
        type_id: i32,
        /// Bytes in its body.
        length: usize,
    },
}

#[cfg(test)]
mod tests;
