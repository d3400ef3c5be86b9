//! Asks a leader to have one follower take a snapshot, and waits for the result.

use cluster::control::{Doubt, Failure, Request};
use cluster::retention::counters::SnapshotCounter;
use runtime::Nanos;
use wire::position::Position;

use super::{ClusterControl, ControlError};

/// Why [`ClusterControl::snapshot_by_follower`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FollowerSnapshotError {
    /// The member cannot be reached, does not lead, or is busy.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The member runs Aeron, or an earlier version of Coracle.
    #[error(
        "this member cannot ask a follower for a snapshot: it runs Aeron or an earlier Coracle"
    )]
    Unsupported,
    /// An election has begun, or the member has ended. The snapshot may still be taken.
    #[error(
        "the outcome is unknown: an election has begun or the member has ended; repeat the \
         request on the leader's host"
    )]
    Deposed,
    /// The snapshot was not stored by a quorum of members.
    #[error("the snapshot failed: `coracle errors` prints the causes on each member's host")]
    Failed,
    /// There was no result in this time.
    #[error(
        "the outcome is unknown: no quorum has the snapshot after {} ms, but it is still under way",
        .0.as_millis()
    )]
    Timeout(Nanos),
}

impl ClusterControl {
    /// Value of a counter of snapshots and purges; `None` if the member does not have it.
    #[must_use]
    pub fn snapshot_counter(&self, counter: SnapshotCounter) -> Option<i64> {
        self.record_of_type(counter.type_id()).map(|record| record.value)
    }

    /// Asks this member, which must be the leader, for a snapshot that one follower takes while the
    /// other members keep serving clients. If no follower is able to take it, all members take it:
    /// see docs/operating/snapshots.md. Blocks until a quorum has the snapshot, and returns its
    /// position in the log.
    ///
    /// # Errors
    /// See [`FollowerSnapshotError`].
    pub fn snapshot_by_follower(&self, timeout: Nanos) -> Result<Position, FollowerSnapshotError> {
        match self.judge(Request::FollowerSnapshot, timeout)? {
            Ok(done) => Ok(Position(done.number)),
            Err(Failure::Unsupported(_)) => Err(FollowerSnapshotError::Unsupported),
            Err(Failure::Unknown(Doubt::Timeout(_))) => {
                Err(FollowerSnapshotError::Timeout(timeout))
            }
            Err(Failure::Unknown(_)) => Err(FollowerSnapshotError::Deposed),
            Err(other) => {
                Err(self.refusal(&other).map_or(FollowerSnapshotError::Failed, Into::into))
            }
        }
    }
}
