//! Why a persistent subscription fails, and why it begins again.

use client::AddError;
use wire::position::{Position, StreamId};

use crate::connect::is_temporary;
use crate::error::{ConnectError, RequestError};
use crate::response_replay::ResponseReplayError;

/// Why a [`PersistentSubscription`](crate::PersistentSubscription) cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PersistentSubscriptionError {
    /// The replay channel is not valid.
    #[error("replay channel {channel}: {cause}")]
    ReplayChannel {
        /// The channel as given.
        channel: String,
        /// Why it is not valid.
        cause: String,
    },
    /// A channel of the archive is not valid.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The archive has no such recording.
    #[error("there is no recording {0}")]
    RecordingUnknown(i64),
    /// The recording is that of another stream.
    #[error("recording {recording_id} has stream id {}, the live stream has {}", recorded.0,
        live.0)]
    StreamId {
        /// Id of the recording.
        recording_id: i64,
        /// Stream id of the recording.
        recorded: StreamId,
        /// Stream id of the live stream.
        live: StreamId,
    },
    /// The recording does not contain the position from which to replay.
    #[error("recording {recording_id} begins at {}, after position {}", start.0, position.0)]
    BeforeStart {
        /// Id of the recording.
        recording_id: i64,
        /// The position from which to replay.
        position: Position,
        /// Start position of the recording.
        start: Position,
    },
    /// The recording has stopped, and contains no data from `position` on. If the recording is
    /// extended later, create a new subscription that starts at `position`.
    #[error("recording {recording_id} has stopped at {}, position {} is not in it", stop.0,
        position.0)]
    Stopped {
        /// Id of the recording.
        recording_id: i64,
        /// The position from which to replay.
        position: Position,
        /// Stop position of the recording.
        stop: Position,
    },
    /// The archive has refused a request.
    #[error(transparent)]
    Archive(#[from] RequestError),
    /// The driver has refused a subscription, or the client of the driver has ended.
    #[error(transparent)]
    Driver(#[from] AddError),
}

/// Why a step has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StepError {
    /// The subscription starts again after a pause: it first requests the description of the
    /// recording. The text is the cause.
    Retry(String),
    /// The subscription has failed.
    Fatal(PersistentSubscriptionError),
}

impl From<PersistentSubscriptionError> for StepError {
    fn from(error: PersistentSubscriptionError) -> Self {
        Self::Fatal(error)
    }
}

impl From<RequestError> for StepError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Timeout { .. } | RequestError::Disconnected { .. } => {
                Self::Retry(error.to_string())
            }
            _ => Self::Fatal(error.into()),
        }
    }
}

impl From<AddError> for StepError {
    fn from(error: AddError) -> Self {
        let may_succeed_later = is_temporary(&error) || error.is_no_space();
        if may_succeed_later || matches!(error, AddError::Timeout { .. }) {
            return Self::Retry(error.to_string());
        }
        Self::Fatal(error.into())
    }
}

impl From<ResponseReplayError> for StepError {
    fn from(error: ResponseReplayError) -> Self {
        match error {
            ResponseReplayError::Request(error) => error.into(),
            ResponseReplayError::Driver(error) => error.into(),
        }
    }
}
