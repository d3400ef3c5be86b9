//! Errors of clients, requests and offers.

use std::path::PathBuf;

use runtime::Nanos;
use wire::control::{ClientId, ErrorCode};
use wire::counters::CounterId;
use wire::position::Position;

/// Why a client could not connect to a driver: see [`Connecting::poll`](crate::Connecting::poll).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// No running driver was found within the driver timeout.
    #[error("no driver at {} within {} ms: {state}", directory.display(), waited.as_millis())]
    Timeout {
        /// The driver's directory.
        directory: PathBuf,
        /// How long the client waited.
        waited: Nanos,
        /// What the last attempt found.
        state: DriverState,
    },
    /// The driver's `cnc.dat` has an incompatible version or is corrupt.
    #[error("driver at {} cannot be used: {cause}", directory.display())]
    Incompatible {
        /// The driver's directory.
        directory: PathBuf,
        /// What is wrong with `cnc.dat`.
        cause: String,
    },
    /// The client's keep-alive interval is not shorter than the driver's client liveness timeout.
    /// The driver would therefore remove the client between two heartbeats.
    #[error("keep-alive interval of {} ms is not below the driver's client timeout of {} ms",
        interval.as_millis(), liveness.as_millis())]
    KeepAliveInterval {
        /// The interval configured for the client.
        interval: Nanos,
        /// The driver's client liveness timeout.
        liveness: Nanos,
    },
}

/// What a client found instead of a running driver.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverState {
    /// There is no `cnc.dat`.
    #[error("there is no cnc.dat")]
    Absent,
    /// `cnc.dat` exists but is not complete.
    #[error("cnc.dat is not ready")]
    NotReady,
    /// The driver's last heartbeat is older than the driver timeout.
    #[error("the driver's last heartbeat is {age_ms} ms old")]
    Stale {
        /// Age of the heartbeat in milliseconds.
        age_ms: i64,
    },
    /// The driver was shut down.
    #[error("the driver was shut down")]
    ShutDown,
    /// The file cannot be mapped.
    #[error("cnc.dat cannot be mapped: {0}")]
    Unreadable(String),
}

/// Why a client has ended. All its resources are closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The driver has not updated its heartbeat within the driver timeout.
    #[error("no heartbeat from the driver for {age_ms} ms")]
    DriverTimeout {
        /// Age of the last heartbeat in milliseconds.
        age_ms: i64,
    },
    /// The driver was shut down.
    #[error("driver was shut down")]
    DriverShutDown,
    /// The driver has removed this client, because the client's last heartbeat was older than the
    /// client liveness timeout.
    #[error("driver timed out this client ({})", client_id.0)]
    ClientTimeout {
        /// This client's id.
        client_id: ClientId,
    },
    /// The time between two calls of [`Client::do_work`](crate::Client::do_work) exceeded the
    /// driver's client liveness timeout.
    #[error("client did not run for {} ms, the driver's client timeout is {} ms",
        elapsed.as_millis(), limit.as_millis())]
    ServiceInterval {
        /// Time since the last call.
        elapsed: Nanos,
        /// The driver's client liveness timeout.
        limit: Nanos,
    },
    /// The driver has overwritten messages that the client had not read yet, or a message has an
    /// invalid length.
    #[error("client was unable to keep up with the driver's messages")]
    UnableToKeepUp,
    /// The client was closed by its owner. Requests made after a client has ended also get this
    /// error, whatever the cause of the end.
    #[error("client is closed")]
    Closed,
}

/// Why a request to the driver failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddError {
    /// The driver refused the request.
    #[error("driver refused: {code}: {message}")]
    Refused {
        /// Aeron's error code.
        code: ErrorCode,
        /// The driver's explanation.
        message: String,
    },
    /// The driver did not answer within the driver timeout.
    #[error("no answer from the driver within {} ms to: {request}", waited.as_millis())]
    Timeout {
        /// Description of the request.
        request: String,
        /// How long the client waited.
        waited: Nanos,
    },
    /// The request cannot be sent, because a part is too long: a channel, the key or label of a
    /// counter, or the reason for rejecting an image.
    #[error("{what} of {length} bytes exceeds the limit of {max}")]
    TooLong {
        /// Name of the part that is too long.
        what: &'static str,
        /// Its length in bytes.
        length: usize,
        /// The longest allowed length in bytes.
        max: usize,
    },
    /// The log file could not be mapped or is invalid.
    #[error("log {path} cannot be used: {cause}")]
    Log {
        /// Path of the log file.
        path: String,
        /// The error.
        cause: String,
    },
    /// The driver's answer names a counter that does not exist.
    #[error("the driver's answer names counter {}, which does not exist", id.0)]
    Counter {
        /// The id in the driver's answer.
        id: CounterId,
    },
    /// The client ended before the answer arrived.
    #[error("client ended: {0}")]
    Client(ClientError),
}

impl AddError {
    /// Whether the driver asks for the same request again soon, for example because it is still
    /// closing an endpoint.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        matches!(self, Self::Refused { code: ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE, .. })
    }

    /// Whether the driver has no storage space for the log of a stream, or for a counter. The same
    /// request may succeed later.
    #[must_use]
    pub const fn is_no_space(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code.0 == ErrorCode::STORAGE_SPACE.0)
    }
}

/// Why an offer failed. After `Closed` and `MaxPositionExceeded`, add a new publication. After
/// `MessageTooLong`, shorter messages can still be offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferError {
    /// The log rotated to its next term: offer again at once.
    #[error("log rotated, offer again")]
    AdminAction,
    /// The publication has reached the publisher limit, because subscribers or the network are
    /// slower: offer again later.
    #[error("back-pressured")]
    BackPressured,
    /// The publication is closed.
    #[error("publication is closed")]
    Closed,
    /// The stream has reached its highest possible position.
    #[error("publication has reached its maximum position {}", position.0)]
    MaxPositionExceeded {
        /// The highest possible position.
        position: Position,
    },
    /// The message is too long for this publication.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    MessageTooLong {
        /// Length of the message in bytes.
        length: usize,
        /// Longest allowed message in bytes.
        max: usize,
    },
    /// There is no subscriber.
    #[error("no subscriber is connected")]
    NotConnected,
    /// The block does not continue this stream. It must consist of whole frames, begin with a data
    /// frame at the current position, and end in the same term.
    #[error("block must hold whole frames of this stream, start at {} and end in the same term",
        position.0)]
    WrongBlock {
        /// The current position of the log.
        position: Position,
    },
}
