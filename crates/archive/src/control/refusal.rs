//! The reason for refusing a request: a code for the client program, and a message for its user.

use wire::archive::response::ArchiveErrorCode;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: ArchiveErrorCode,
    pub(crate) message: String,
    /// Where the recording may be corrupt; `None` if the request fails for another reason.
    pub(crate) corrupt_at: Option<i64>,
}

impl Refusal {
    pub(crate) fn new(code: ArchiveErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), corrupt_at: None }
    }

    pub(crate) fn generic(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorCode::Generic, message)
    }

    /// A recording is corrupt at `position`: bytes are missing, or not those that were recorded.
    pub(crate) fn corrupt(position: i64, message: impl Into<String>) -> Self {
        Self { corrupt_at: Some(position), ..Self::generic(message) }
    }

    pub(crate) fn unknown_recording(recording_id: i64) -> Self {
        Self::new(ArchiveErrorCode::UnknownRecording, format!("unknown recording {recording_id}"))
    }

    pub(crate) fn invalid_position(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorCode::InvalidPosition, message)
    }
}

impl<E: std::error::Error> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self::generic(error.to_string())
    }
}
