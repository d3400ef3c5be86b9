//! The errors and the status of a connection.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_client::reports::ReportError;

use super::PendingAnswer;

/// Why a connection could not be opened, or a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The message of each variant explains its fields.
pub enum ConnectionError {
    /// The list of members or an option is invalid. The text names the value and the rule.
    #[error("{0}")]
    InvalidArgument(String),
    /// The name of no member could be resolved.
    #[error("no member has an address: {failures}")]
    Unresolved { failures: String },
    /// No session was opened within the connect timeout.
    #[error("cannot connect to the cluster within {waited:?}: {cause}")]
    ConnectTimeout { waited: Duration, cause: String },
    /// The cluster requires a secret, and the client has none or a different one.
    #[error(
        "the cluster refused the credentials ({detail}): set the option secret or secret_file to \
         the secret of the members"
    )]
    Rejected { detail: String },
    /// A session was opened, but the service does not use `Deduplication`, which handles the
    /// numbers that the client puts on its messages.
    #[error(
        "the service does not use numbered messages ({evidence}): add Deduplication to the \
         service, or connect with the option numbered set to false"
    )]
    ServiceNotNumbered { evidence: &'static str },
    /// The service has refused a message, because this connection does not number its messages.
    #[error(
        "the service accepts only numbered messages, and has not executed those of this client: \
         connect with the option numbered set to true"
    )]
    ServiceNeedsNumbers,
    /// The connection cannot receive the reports of its
    /// [recipient](super::ConnectOptions::recipient). Except after [`ReportError::Unhandled`], it
    /// has ended.
    #[error(transparent)]
    Reports(ReportError),
    /// A consumer cannot continue from its place.
    #[error(transparent)]
    Feed(#[from] cluster_client::FeedError),
    /// `request` was called on a connection without numbered messages.
    #[error(
        "without numbered messages, no answer can be matched to a request: use send and receive"
    )]
    RequestWithoutNumbers,
    /// The message was not sent. Both lengths are in bytes.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    MessageTooLong { length: usize, max: usize },
    /// The service has executed the message. Both lengths are in bytes.
    #[error(
        "the message was executed, but its answer of {length} bytes exceeds the limit of {max}"
    )]
    AnswerTooLong { length: usize, max: usize },
    /// The message was not sent, so it is safe to send it again.
    #[error(
        "message not sent within {waited:?}: too many earlier messages lack answers, or too many \
         answers wait for receive ({status})"
    )]
    SendTimeout { waited: Duration, status: ConnectionStatus },
    /// The connection keeps sending the message until it is answered or the connection is closed.
    /// Do not repeat the request, but wait on with [`ConnectionError::take_pending`].
    #[error("no answer within {waited:?}, but the message may still be executed ({status})")]
    AnswerTimeout { waited: Duration, status: ConnectionStatus, pending: LateAnswer },
    /// The service has dropped its record of this client, usually to make room for other clients.
    /// The connection continues as a new client.
    #[error("the service has forgotten this client: the message may or may not have been executed")]
    Forgotten,
    /// The service has ended this connection: see
    /// [`disconnect_after`](super::ConnectOptions::disconnect_after).
    #[error(
        "the service has ended this connection, because it was silent for too long, and executes \
         no further message of it: connect again"
    )]
    Disconnected,
    /// The service does not implement `query` on any member that the client reaches.
    #[error("the service answers no queries: it has to implement ClusteredService::query")]
    QueriesUnsupported,
    /// The service returned an error for the query, or its answer was too long.
    #[error("the query was refused: {reason}")]
    QueryRefused { reason: String },
    /// `cause` has the state of each member.
    #[error("no member answered the query within {waited:?}: {cause}")]
    QueryTimeout { waited: Duration, cause: String },
    /// The connection was closed, or the caller waited again for an answer that it had already
    /// received.
    #[error("the connection is closed")]
    Closed,
    /// The connection cannot continue, for example because its media driver cannot start.
    #[error("{0}")]
    Failed(String),
}

impl ConnectionError {
    /// After an `AnswerTimeout` of a request: the future answer of the same execution. It can be
    /// taken once, from this error or a clone of it.
    #[must_use]
    pub fn take_pending(&self) -> Option<PendingAnswer> {
        let Self::AnswerTimeout { pending, .. } = self else { return None };
        pending.0.as_ref()?.lock().ok()?.take()
    }
}

/// Holds the answer for [`ConnectionError::take_pending`]. Comparisons of errors ignore it.
#[derive(Clone, Debug, Default)]
pub struct LateAnswer(Option<Arc<Mutex<Option<PendingAnswer>>>>);

impl From<PendingAnswer> for LateAnswer {
    fn from(pending: PendingAnswer) -> Self {
        Self(Some(Arc::new(Mutex::new(Some(pending)))))
    }
}

impl PartialEq for LateAnswer {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LateAnswer {}

/// Whether a connection can reach the leader at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub enum ConnectionStatus {
    /// A session is open, and the leader is connected.
    Connected { session_id: i64, leader_member_id: i32 },
    /// The connection waits for a leader or for a new session, and keeps unsent messages.
    Reconnecting { cause: String },
    /// The connection was closed, or has failed.
    Closed,
    /// The connection has no session, because of [`read_only`](super::ConnectOptions::read_only).
    ReadOnly,
}

impl fmt::Display for ConnectionStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected { session_id, leader_member_id } => {
                write!(formatter, "session {session_id}, leader {leader_member_id}")
            }
            Self::Reconnecting { cause } => write!(formatter, "reconnecting: {cause}"),
            Self::Closed => formatter.write_str("closed"),
            Self::ReadOnly => formatter.write_str("read-only"),
        }
    }
}
