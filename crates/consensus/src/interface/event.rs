//! What the core tells the agent once, without waiting for an answer.

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use crate::id::{MemberId, RecordingId};
use crate::interface::transfer_error::TransferError;

/// A result of [`Consensus::poll_event`](crate::Consensus::poll_event).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This recording belongs to no snapshot, because another part of the snapshot has failed. The
    /// agent deletes it.
    RecordingDiscarded(RecordingId),
    /// The leader has decided whether a snapshot counts as taken.
    SnapshotEnded(SnapshotResult),
    /// The newest problem of this host's wall clock.
    Clock(ClockNotice),
    /// A transfer of leadership has ended: the new leader, or why there is none.
    Transferred(Result<MemberId, TransferError>),
}

/// A problem of the wall clock that is reported to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockNotice {
    /// The wall clock was set forward by this much, or back if negative.
    Step(Nanos),
    /// The wall clock of the leader is behind the time of the log by this much.
    Behind(Nanos),
}

/// Result of a snapshot in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotResult {
    /// Position of the snapshot.
    pub position: Position,
    /// Whether a quorum of members has recorded it.
    pub is_taken: bool,
    /// Members on which the snapshot failed, and members that are gone. A member that is still
    /// recording when the leader stops waiting is not among them.
    pub missing: Vec<MemberId>,
}
