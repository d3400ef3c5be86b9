//! The error of a copy from another member.

use std::io;

use archive_client::{ArchiveError, RequestError};
use client::{AddError, OfferError};
use consensus::RecordingId;
use wire::bytes::{DecodeError, EncodeError};
use wire::uri::UriError;

use super::source::SourceError;
use crate::files::identity::SourceRefusal;
use crate::log::archive::LogFault;

/// Why a copy was given up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    #[error("no member that replies is the leader")]
    NoLeader,
    #[error("no reply from the member at {0}")]
    NoReply(String),
    #[error("the member at {endpoint} refused the query: {detail}")]
    Refused { endpoint: String, detail: String },
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Identity(#[from] SourceRefusal),
    #[error("invalid channel: {0}")]
    Channel(#[from] UriError),
    #[error("invalid reply of a member: {0}")]
    Undecodable(#[from] DecodeError),
    #[error("the query cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    #[error("cannot send to a member: {0}")]
    Offer(#[from] OfferError),
    #[error("cannot add a stream: {0}")]
    Driver(#[from] AddError),
    #[error("cannot connect to the archive of a member: {0}")]
    Connect(#[from] archive_client::ConnectError),
    #[error("archive of a member: {0}")]
    Disconnected(#[from] archive_client::Disconnected),
    #[error("archive: {0}")]
    Request(#[from] RequestError),
    #[error("archive: {0}")]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Log(#[from] LogFault),
    #[error(
        "member {member} has deleted its log before {start}, and the copy ends at {end}: asking \
         the other members. If none has that part, a backup that keeps everything needs an empty \
         directory, and other copies begin again at a snapshot"
    )]
    Purged { member: i32, start: i64, end: i64 },
    #[error("the member has deleted the log after its snapshot at {0}: asking for a newer one")]
    SnapshotOutdated(i64),
    #[error(
        "the copy of the log has a hole at {position}, and member {member} cannot give that part: \
         asking the other members"
    )]
    PieceLacking { member: i32, position: i64 },
    #[error(
        "the copy of the log has a hole at {0}, and no member can give that part: keep this copy, \
         and start a backup with an empty directory"
    )]
    BeyondRepair(i64),
    #[error(
        "the log of member {member} has a hole at {position}, which the copy has yet to pass: \
         asking the other members"
    )]
    SourceHole { member: i32, position: i64 },
    #[error("the member has ended the replay of its log")]
    LogEnded,
    #[error("the copy makes no progress")]
    Stalled,
    #[error("recording {} of a snapshot was not copied completely", .0.0)]
    IncompleteSnapshot(RecordingId),
    /// A change of `recording.log` failed, and may or may not be in the file. Later changes could
    /// contradict the file, so the backup ends instead of trying again.
    #[error("recording.log: {0}")]
    RecordingLog(#[from] io::Error),
}
