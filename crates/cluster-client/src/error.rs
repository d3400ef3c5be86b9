//! Errors of sessions and offers.

use client::{AddError, ClientError};
use runtime::Nanos;

/// Why a session could not be opened, or has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// No session was opened within the message timeout.
    #[error("no session within {} ms: {step}; tried {tried}", waited.as_millis())]
    ConnectTimeout {
        /// Time since the client began to connect.
        waited: Nanos,
        /// What the client was waiting for.
        step: &'static str,
        /// The endpoints that were tried last, with their states.
        tried: String,
    },
    /// The cluster refused to open a session.
    #[error("cluster refused the session: {detail}")]
    Refused {
        /// The cluster's reason.
        detail: String,
    },
    /// The cluster refused the credentials.
    #[error("cluster refused the credentials: {detail}")]
    AuthenticationRejected {
        /// The cluster's reason.
        detail: String,
    },
    /// The configured ingress endpoints, or those that the cluster sent, are invalid.
    #[error("ingress endpoints {text}: {cause}")]
    Endpoints {
        /// The list of endpoints.
        text: String,
        /// Why the list is invalid.
        cause: String,
    },
    /// A configured channel cannot be used.
    #[error("channel {channel}: {cause}")]
    Channel {
        /// The channel as configured.
        channel: String,
        /// Why it cannot be used.
        cause: String,
    },
    /// The egress subscription could not be added.
    #[error("egress subscription: {0}")]
    Egress(AddError),
    /// The connection to the leader was lost, and no new leader has announced itself in time. The
    /// option `new_leader_timeout` sets the time limit.
    #[error("no new leader within {} ms", waited.as_millis())]
    NewLeaderTimeout {
        /// Time since the connection was lost.
        waited: Nanos,
    },
    /// A new leader announced itself, but the client could not connect to it within the message
    /// timeout.
    #[error("new leader not reached within {} ms; tried {tried}", waited.as_millis())]
    NewLeaderUnreachable {
        /// Time since the leader's announcement.
        waited: Nanos,
        /// The leader's endpoint, with the state of the connection.
        tried: String,
    },
    /// The cluster closed the session. A [`KeptSession`](crate::KeptSession) also returns this
    /// error if it has sent no keep-alive for so long that the cluster may have closed the session.
    #[error("cluster closed the session: {detail}")]
    ClosedByCluster {
        /// The reason. The text `election` means that the session was opened shortly before a
        /// leader change, and the new leader does not know the session.
        detail: String,
    },
    /// The ingress publication has reached its maximum position.
    #[error("ingress publication has reached its maximum position")]
    PositionsUsedUp,
    /// The client of the media driver has ended.
    #[error("driver's client: {0}")]
    Client(ClientError),
    /// The caller closed the session.
    #[error("session was closed")]
    Closed,
}

/// Why a message was not sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferError {
    /// The session is not open yet.
    #[error("session is not open yet")]
    NotConnected,
    /// The connection to the leader was lost. The session continues with the next leader. Messages
    /// that were offered shortly before may be lost.
    #[error("waiting for a new leader")]
    AwaitingLeader,
    /// The leader does not read fast enough: offer the message again later.
    #[error("back-pressured")]
    BackPressured,
    /// The message is too long to be sent.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    MessageTooLong {
        /// Length of the message in bytes, session header included.
        length: usize,
        /// The longest possible message in bytes, session header included.
        max: usize,
    },
    /// More parts than [`PARTS_MAX`](crate::ClusterClient::PARTS_MAX).
    #[error("message has too many parts: {0}")]
    TooManyParts(usize),
    /// The session is closed.
    #[error("session is closed")]
    Closed,
}
