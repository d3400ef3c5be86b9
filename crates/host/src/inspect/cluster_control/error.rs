//! [`RequestError`]: why a request to a member is not done.

use std::path::PathBuf;

use cluster::control::Failure;
use consensus::TransferError;
use wire::cluster::Role;

use super::{ClusterControl, DirectoryError, role_name};

/// Why a method of [`ClusterControl`] failed. Except after [`Self::Unknown`], the request is not
/// done, and will not be.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The directory of the member's driver cannot be opened.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The driver of the member has ended.
    #[error("{}: the driver is not running", .0.display())]
    Dead(PathBuf),
    /// No consensus module of this cluster runs on the driver.
    #[error("no consensus module of cluster {0} runs on this driver")]
    NoMember(i32),
    /// Only the leader of a cluster accepts requests. The member has this role.
    #[error(
        "this member is not an active leader: its role is {}; repeat the request on the leader's \
         host",
        .0.map_or_else(|| "unknown".to_string(), role_name)
    )]
    NotLeader(Option<Role>),
    /// The leader is executing another request.
    #[error("{}", Failure::Busy)]
    Busy,
    /// A suspended cluster accepts only the request to resume.
    #[error("{}", Failure::Suspended)]
    Suspended,
    /// Only a suspended cluster accepts the request to resume.
    #[error("{}", Failure::NotSuspended)]
    NotSuspended,
    /// The member lacks this request, for example because it runs Aeron.
    #[error("{0}")]
    Unsupported(&'static str),
    /// The leader has refused or abandoned a transfer of leadership.
    #[error("{}", Failure::NotTransferred(*.0))]
    NotTransferred(TransferError),
    /// The request has failed for this reason.
    #[error("{0}")]
    Failed(String),
    /// The request may have taken effect, or may still do so, as after an election or a timeout.
    #[error("{0}")]
    Unknown(String),
}

/// The error for a verdict on a request to this member.
#[must_use]
pub fn error_of(control: &ClusterControl, failure: Failure) -> RequestError {
    match failure {
        Failure::NotLeader => RequestError::NotLeader(control.role()),
        Failure::Busy => RequestError::Busy,
        Failure::Suspended => RequestError::Suspended,
        Failure::NotSuspended => RequestError::NotSuspended,
        Failure::Unsupported(text) => RequestError::Unsupported(text),
        Failure::NotTransferred(error) => RequestError::NotTransferred(error),
        Failure::Unknown(_) => RequestError::Unknown(failure.to_string()),
        _ => RequestError::Failed(failure.to_string()),
    }
}
