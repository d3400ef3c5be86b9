//! Why a connection or a request did not succeed.

use client::AddError;
use runtime::Nanos;
use wire::archive::response::ArchiveErrorCode;

/// The error response of an archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("archive error {}: {message}", code.code())]
pub struct ArchiveError {
    /// The error code.
    pub code: ArchiveErrorCode,
    /// Explanation for users. Do not compare it: it may change.
    pub message: String,
}

/// Why a [`Connecting`](crate::Connecting) has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The message timeout has passed.
    #[error("archive at {channel} stream {stream_id}: {waiting_for} within {} ms",
        waited.as_millis())]
    Timeout {
        /// The control channel.
        channel: String,
        /// The control stream.
        stream_id: i32,
        /// The event that did not happen, as a clause such as "the driver assigned no session id".
        waiting_for: &'static str,
        /// Total time waited.
        waited: Nanos,
    },
    /// A channel is not valid.
    #[error("channel {channel} is not valid: {cause}")]
    Channel {
        /// The channel as configured.
        channel: String,
        /// Why the channel is not valid.
        cause: String,
    },
    /// A request to the driver failed, the driver's client ended, or the credentials are too long
    /// for a request to the archive.
    #[error("connection to the archive over {channel}: {cause}")]
    Driver {
        /// The response channel if the response subscription could not be added, otherwise the
        /// control channel.
        channel: String,
        /// The error of the driver or its client.
        cause: AddError,
    },
    /// The archive refused the session.
    #[error("archive at {channel} refused: {cause}")]
    Refused {
        /// The control channel.
        channel: String,
        /// The archive's error response.
        cause: ArchiveError,
    },
    /// The archive has another major version of the protocol.
    #[error("archive at {channel} has an incompatible protocol version: {message}")]
    Version {
        /// The control channel.
        channel: String,
        /// The archive's message.
        message: String,
    },
    /// The control stream was closed while connecting. Also returned if
    /// [`Connecting`](crate::Connecting) is polled again after it has succeeded or failed.
    #[error("the connection to the archive at {channel} is closed")]
    Disconnected {
        /// The control channel.
        channel: String,
    },
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The archive refused the request.
    #[error("{request}: {cause}")]
    Refused {
        /// Name of the request.
        request: &'static str,
        /// The archive's error response.
        cause: ArchiveError,
    },
    /// The archive has no such recording.
    #[error("{request}: there is no recording {id}")]
    RecordingUnknown {
        /// Name of the request.
        request: &'static str,
        /// Id of the recording.
        id: i64,
    },
    /// The archive did not respond in time. If the request was sent, the archive may have carried
    /// it out.
    #[error("{request}: no answer within {} ms ({})", waited.as_millis(),
        if *was_sent { "the request was sent" } else { "the request could not be sent" })]
    Timeout {
        /// Name of the request.
        request: &'static str,
        /// Time since the request was made, or since the last entry of a listing arrived.
        waited: Nanos,
        /// Whether the request was sent.
        was_sent: bool,
    },
    /// The request is longer than a message on the control stream may be.
    #[error("{request}: {length} bytes exceed the limit of {max}")]
    TooLong {
        /// Name of the request.
        request: &'static str,
        /// Length of the request in bytes.
        length: usize,
        /// Maximum length in bytes.
        max: usize,
    },
    /// The response has a code that the archive never sends for this request.
    /// [`ArchiveClient::take`](crate::ArchiveClient::take) may also return this error, with code 0,
    /// if it is called with a request of another archive client.
    #[error("{request}: unexpected response code {code}")]
    Unexpected {
        /// Name of the request.
        request: &'static str,
        /// Code of the response.
        code: i32,
    },
    /// The connection to the archive ended before the response. The archive may have carried out
    /// the request or not.
    #[error("{request}: the connection to the archive was closed")]
    Disconnected {
        /// Name of the request.
        request: &'static str,
    },
}

/// Why the connection to the archive has ended. A new [`Connecting`](crate::Connecting) is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Disconnected {
    /// The archive does not receive requests any more.
    #[error("the archive no longer receives requests")]
    Requests,
    /// The archive does not send responses any more.
    #[error("the archive no longer sends responses")]
    Responses,
    /// The client was closed by its owner.
    #[error("the archive client is closed")]
    Closed,
}
