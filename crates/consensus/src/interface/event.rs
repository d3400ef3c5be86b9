//! What the core tells the agent once, without waiting for an answer.

use crate::interface::id::{MemberId, RecordingId};
use crate::log::clock::ClockNotice;
use crate::snapshot::report::SnapshotResult;
use crate::transfer::TransferError;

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
