//! Asks a leader to hand over its leadership, and waits for the result.

use cluster::control::{Doubt, Failure, Request};
use consensus::{MemberId, TransferError};
use runtime::Nanos;

use super::{ClusterControl, ControlError};

/// How long to wait for the result. A running member reports one within 11 s.
const TIMEOUT: Nanos = Nanos::from_secs(15);

/// Why [`ClusterControl::transfer_leadership`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferRequestError {
    /// The member cannot be reached.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The member runs Aeron, or an earlier version of Coracle.
    #[error(
        "this member cannot transfer leadership: it runs Aeron or an earlier version of Coracle"
    )]
    Unsupported,
    /// The member is still executing an earlier request for a transfer.
    #[error("another transfer of leadership is under way: try again later")]
    Busy,
    /// The member has refused or abandoned the transfer. After [`TransferError::NoNewLeader`] the
    /// successor may still be elected.
    #[error(transparent)]
    Failed(#[from] TransferError),
    /// The member has ended, or is blocked. The transfer may have taken place.
    #[error("the outcome is unknown: the member has ended, or was blocked for 15 s")]
    NoResult,
}

impl ClusterControl {
    /// Asks this member, which must be the leader, to hand over to the member `to`, or to any
    /// follower that has caught up. Blocks until this member follows the new leader and that leader
    /// accepts requests, and returns its id. If `to` names this member and it leads, nothing
    /// changes.
    ///
    /// docs/operating/transfer.md describes what clients see of a transfer.
    ///
    /// # Errors
    /// See [`TransferRequestError`].
    pub fn transfer_leadership(&self, to: Option<i32>) -> Result<i32, TransferRequestError> {
        match self.judge(Request::Transfer(to.map(MemberId)), TIMEOUT)? {
            Ok(done) => Ok(done.number as i32),
            Err(Failure::NotLeader) => Err(TransferError::NotLeader.into()),
            Err(Failure::NotTransferred(error)) => Err(error.into()),
            Err(Failure::Unknown(Doubt::NoNewLeader)) => Err(TransferError::NoNewLeader.into()),
            Err(Failure::Unsupported(_)) => Err(TransferRequestError::Unsupported),
            Err(Failure::Busy) => Err(TransferRequestError::Busy),
            Err(_) => Err(TransferRequestError::NoResult),
        }
    }
}
