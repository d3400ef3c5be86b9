//! Errors of [`LogArchive`](super::LogArchive).

use archive_client::{ArchiveError, ArchiveErrorCode, Disconnected, RequestError};
use client::{AddError, OfferError};
use runtime::Nanos;

/// Why an operation on the archive, or on the log's streams, failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFault {
    /// A request to the archive failed.
    #[error("archive: {0}")]
    Request(#[from] RequestError),
    /// The archive reported that an operation failed after it had started.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The recording of the log failed while it was active, so the log is not recorded to its end.
    #[error("recording failed: {0}")]
    Recording(ArchiveError),
    /// A request to the driver failed.
    #[error("log streams: {0}")]
    Driver(#[from] AddError),
    /// The connection to the archive is closed.
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
    /// The publication of a snapshot failed.
    #[error("snapshot cannot be written: {0}")]
    Offer(#[from] OfferError),
    /// An event did not happen in time.
    #[error("{what} within {} ms", waited.as_millis())]
    Late {
        /// The missing event, as a clause: "recording did not begin".
        what: &'static str,
        /// Length of the timeout.
        waited: Nanos,
    },
    /// A recording ended while it was being started.
    #[error("the recording ended while it was being started")]
    Ended,
    /// A recording ended before all of the stream was recorded: the disk may be full.
    #[error("the recording ended before all of the stream was recorded: the disk may be full")]
    Cut,
    /// The module's snapshot could not be recorded.
    #[error("snapshot of the consensus module failed: {0}")]
    Snapshot(Box<Self>),
    /// The archive does not know the recording of the log.
    #[error("archive has no recording of the log")]
    NoRecording,
}

impl LogFault {
    /// Whether the archive or the driver is gone.
    #[must_use]
    pub(crate) const fn is_disconnection(&self) -> bool {
        matches!(
            self,
            Self::Disconnected(_)
                | Self::Driver(AddError::Client(_))
                | Self::Request(RequestError::Disconnected { .. })
        )
    }

    /// Whether the archive has a request, and has not answered it in time. It may wait for syncs.
    pub(super) const fn is_unanswered(&self) -> bool {
        matches!(self, Self::Request(RequestError::Timeout { was_sent: true, .. }))
    }

    /// Whether the archive or the driver is gone, the recording of the log failed, or the archive
    /// has too little disk space. The member then ends, because no election can repair that.
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        match self {
            Self::Disconnected(_)
            | Self::Recording(_)
            | Self::Driver(AddError::Client(_))
            | Self::Request(RequestError::Disconnected { .. }) => true,
            Self::Archive(cause) | Self::Request(RequestError::Refused { cause, .. }) => {
                matches!(cause.code, ArchiveErrorCode::StorageSpace)
            }
            Self::Request(_)
            | Self::Driver(_)
            | Self::Offer(_)
            | Self::Late { .. }
            | Self::Ended
            | Self::Cut
            | Self::Snapshot(_)
            | Self::NoRecording => false,
        }
    }
}

/// Why an action cannot be performed: a bug in the core or in this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogArchiveError {
    /// The log's publication is to be recorded, but does not exist.
    #[error("the log's publication is not open")]
    NoPublication,
    /// The action needs the subscription to the leader's log, but there is none. Such actions
    /// record the subscription's image, add a destination, or remove one.
    #[error("the log of the leader is not open")]
    NoLog,
    /// The recording is to be replayed or truncated, but does not exist.
    #[error("there is no recording of the log")]
    NoRecording,
    /// The log is to be replicated from a member that is not configured.
    #[error("there is no member {0}")]
    Stranger(i32),
}
