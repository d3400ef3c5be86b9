//! [`Observation`]: what the agent adds to the measures of progress.

use wire::position::Position;
use wire::time::Nanos;

/// What the agent sees of this member, beyond the inputs of the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observation {
    /// Up to where all services have executed the log. `None` while a service reads no log.
    pub service_position: Option<Position>,
    /// Up to where this member has received the leader's log without a gap. `None` without an image
    /// of that log.
    pub received_position: Option<Position>,
    /// On the leader: for how long at least half of the active clients have had a gap in their
    /// ingress, which retransmissions do not fill.
    pub ingress_gap: Nanos,
    /// On the leader: whether flow control keeps any further entry out of the log.
    pub is_log_blocked: bool,
    /// Whether the driver lacks shared memory for its streams.
    pub is_out_of_memory: bool,
    /// Whether the state of a service differs from that on which a majority agrees.
    pub state_differs: bool,
    /// Whether this member copies a snapshot, to join from it.
    pub is_joining: bool,
    /// Whether a service lacks files that others may have, or cannot write its own. The member then
    /// is not sound, but takes part in all else.
    pub is_incomplete: bool,
}
