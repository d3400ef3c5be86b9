//! Errors while a consensus module starts. `launch` returns a [`LaunchError`] to its caller. A
//! `StartError` occurs later, in the agent that `launch` has returned, and ends this agent.

use std::io;

use archive_client::{ArchiveError, RequestError};
use client::{AddError, ClientError, ConnectError};
use runtime::Halt;

use crate::files::directory::DirectoryError;
use crate::options::config::ConfigError;
use crate::snapshots::recording::SnapshotLoadError;

/// Why a module cannot be launched.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// See [`ConfigError`].
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// See [`DirectoryError`].
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The file `machines.dat` or `log-identity.dat` cannot be read, the archive belongs to another
    /// log, or `coracle.cluster.replace` is set and the other members cannot send to one of this
    /// machine's endpoints. Errors of other files are reported as [`LaunchError::Directory`].
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why the start of a launched module fails.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("cannot connect to the driver: {0}")]
    Connect(#[from] ConnectError),
    #[error("the driver client has ended: {0}")]
    Client(#[from] ClientError),
    #[error("cannot add a stream or counter: {0}")]
    Add(#[from] AddError),
    #[error("another module of cluster {0} is running on this driver")]
    Duplicate(i32),
    #[error("{0}")]
    NotReplaced(String),
    #[error("cannot connect to the archive: {0}")]
    Archive(#[from] archive_client::ConnectError),
    #[error("archive: {0}")]
    Request(#[from] RequestError),
    #[error("archive: {0}")]
    Disconnected(#[from] archive_client::Disconnected),
    #[error("archive: {0}")]
    Refused(#[from] ArchiveError),
    #[error(
        "the archive has no recording {0}, which recording.log names as the log: see the archive's \
         error log and docs/operating/repair.md"
    )]
    NoRecording(i64),
    #[error("cannot start from a snapshot: {0}")]
    Snapshot(#[from] SnapshotLoadError),
    #[error("no snapshot can be used, and the log has nothing before position {0}")]
    NoSnapshot(i64),
    #[error(
        "this member has fetched a snapshot from another member, but a service has not ended \
         within {0} s: start the node and its services again"
    )]
    ServicesStillRunning(i64),
    #[error("cluster directory: {0}")]
    Io(#[from] io::Error),
}

impl From<StartError> for Halt {
    fn from(error: StartError) -> Self {
        Self::Failed(error.to_string())
    }
}
