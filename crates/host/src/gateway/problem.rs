//! [`Problem`]: a refusal with its status, as RFC 9457 describes it.

use cluster_service::query::is_failure;

use cluster_client::FeedError;
use connection::ConnectionError;

pub(super) struct Problem {
    pub(super) status: u16,
    pub(super) detail: String,
    /// After how many seconds a repetition may succeed.
    pub(super) retry_after: Option<u64>,
}

impl Problem {
    pub(super) fn new(status: u16, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
            retry_after: matches!(status, 429 | 503).then_some(1),
        }
    }

    /// For a command whose answer has found no room for this reason.
    pub(super) fn of_dropped_answer(Self { detail, .. }: Self) -> Self {
        Self::new(502, format!("executed, but the answer was dropped: {detail}"))
    }

    /// One line.
    pub(super) fn json(&self) -> String {
        serde_json::json!({ "status": self.status, "detail": self.detail }).to_string() + "\n"
    }
}

impl From<ConnectionError> for Problem {
    fn from(error: ConnectionError) -> Self {
        let status = match &error {
            ConnectionError::QueryRefused { reason } if is_failure(reason) => 500,
            ConnectionError::QueryRefused { .. } => 400,
            ConnectionError::MessageTooLong { .. } => 413,
            ConnectionError::AnswerTooLong { .. } => 500,
            ConnectionError::QueriesUnsupported => 501,
            ConnectionError::Disconnected => 503,
            _ => 502,
        };
        Self::new(status, error.to_string())
    }
}

impl From<FeedError> for Problem {
    fn from(error: FeedError) -> Self {
        let status = match error {
            FeedError::InvalidPlace(_) => 400,
            FeedError::OtherHistory { .. } => 409,
            FeedError::TooLate { .. } => 410,
            FeedError::CopyLost => 503,
            _ => 502,
        };
        Self::new(status, error.to_string())
    }
}
