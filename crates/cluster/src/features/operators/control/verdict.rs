//! What has become of a request.

use consensus::{ChangeError, TransferError};
use runtime::Nanos;
use wire::cluster::operator::Outcome;

use super::Refusal;

/// What has become of a request.
pub type Verdict = Result<Done, Failure>;

/// The request is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Done {
    /// What to tell the operator.
    pub text: String,
    /// The position of a snapshot, the id of a new leader, or the rules in force. Otherwise 0.
    pub number: i64,
}

/// Except for [`Self::Unknown`], the request is not done, and will not be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Failure {
    #[error("this member does not lead")]
    NotLeader,
    #[error("the leader is busy with another request: try again later")]
    Busy,
    #[error("the cluster is suspended: resume it first")]
    Suspended,
    #[error("the cluster is not suspended")]
    NotSuspended,
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Refused(&'static str),
    #[error("{0}")]
    Failed(String),
    #[error("leadership is not transferred: {0}")]
    NotTransferred(TransferError),
    #[error("{0}")]
    Declined(Refusal),
    #[error("the members are not changed: {0}")]
    NotChanged(ChangeError),
    #[error("the outcome is unknown: {0}")]
    Unknown(Doubt),
}

/// Why nobody can tell whether a request takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Doubt {
    #[error("an election has begun, and the request may still take effect; {CHECK}")]
    Election,
    #[error("the member has ended, and the request may still take effect; {CHECK}")]
    Ended,
    #[error(
        "the request is not done after {} s, but the leader may still execute it; {CHECK}",
        .0.as_millis() / 1000
    )]
    Timeout(Nanos),
    #[error("another request has replaced the result, and this one may be done; {CHECK}")]
    Overtaken,
    #[error("the leader has stepped down, and its successor may still be elected; {CHECK}")]
    NoNewLeader,
    #[error(
        "the leader has ended, but no quorum has confirmed its end, so the other members may \
         still run; {CHECK}"
    )]
    EndedAlone,
    #[error(
        "the cluster has ended, but a quorum may lack the snapshot: start the members with the \
         same version of the services"
    )]
    SnapshotUnconfirmed,
}

const CHECK: &str = "check the cluster's state before you repeat it";

impl Failure {
    /// Its class, as an operator on another host gets it.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotLeader => Outcome::NotLeader,
            Self::Busy
            | Self::Suspended
            | Self::NotSuspended
            | Self::Unsupported(_)
            | Self::Refused(_) => Outcome::Refused,
            Self::NotChanged(error) if error.may_pass() => Outcome::Refused,
            Self::Failed(_) | Self::NotTransferred(_) | Self::Declined(_) | Self::NotChanged(_) => {
                Outcome::Failed
            }
            Self::Unknown(_) => Outcome::InDoubt,
        }
    }
}
