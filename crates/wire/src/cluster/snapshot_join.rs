//! The counters that show the progress of a member that joins its cluster from a snapshot of
//! another member (docs/operating/join.md). Aeron has no such counters.
//! Also the messages with which a service asks for such a join.
//!
//! The key of each counter is the cluster id, an `i32`. The counters exist from the beginning of
//! the first join until the consensus module ends.

use crate::counters::CounterTypeId;
use crate::message::messages;

/// Type of the counter whose value is a [`JoinPhase`].
pub const PHASE_TYPE: CounterTypeId = CounterTypeId(900);
/// Type of the counter for the bytes of the snapshot that have been copied.
pub const BYTES_COPIED_TYPE: CounterTypeId = CounterTypeId(901);
/// Type of the counter for the length of the snapshot in bytes; 0 until the length is known.
pub const BYTES_TOTAL_TYPE: CounterTypeId = CounterTypeId(902);
/// Type of the counter for the log position of the snapshot; 0 until the position is known.
pub const POSITION_TYPE: CounterTypeId = CounterTypeId(903);
/// Type of the counter for the id of the member that provides the snapshot; -1 until it is known.
pub const SOURCE_TYPE: CounterTypeId = CounterTypeId(904);

messages! {
    /// Between a consensus module and a service whose program lacks the rules that its log needs.
    /// Aeron and earlier versions of Coracle ignore them.
    #[non_exhaustive]
    pub enum LaterSnapshotMessage<'a>: schema 111 version 17 {
        /// From the service: it needs a snapshot after this position.
        SnapshotWanted = 1030 { log_position: i64, service_id: i32 }
        /// From the module: it asks the other members.
        SnapshotSought = 1031 { service_id: i32 }
        /// From the module: load this copy of another member's snapshot on trial.
        TrySnapshot = 1032 {
            recording_id: i64,
            leadership_term_id: i64,
            log_position: i64,
            timestamp: i64,
            service_id: i32,
        }
        /// From the service: the result of that trial. `cause` is empty if it has succeeded.
        SnapshotTried = 1033 { recording_id: i64, service_id: i32 } [cause]
        /// From the module: it has given up.
        SnapshotNotFound = 1034 { service_id: i32 } [cause]
    }
}

/// The step that a join has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinPhase {
    /// No join is under way: the last attempt has failed, or has become unnecessary.
    Idle = 0,
    /// The member asks the other members for a snapshot.
    Searching = 1,
    /// The member's archive copies the snapshot.
    Copying = 2,
    /// The snapshot is copied. The member waits until its services have ended, so that they can
    /// start again from the snapshot.
    Restarting = 3,
    /// The member replaces its log and its snapshots by the copied snapshot.
    Installing = 4,
    /// The snapshot is installed. The member gets the rest of the log as any follower does.
    Installed = 5,
}

impl JoinPhase {
    /// The phase with this counter value; `None` for a value of a later version.
    #[must_use]
    pub fn from_value(value: i64) -> Option<Self> {
        use JoinPhase::{Copying, Idle, Installed, Installing, Restarting, Searching};
        let all = [Idle, Searching, Copying, Restarting, Installing, Installed];
        all.into_iter().find(|&phase| phase as i64 == value)
    }

    /// The name of the phase, as tools show it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Searching => "searching",
            Self::Copying => "copying",
            Self::Restarting => "restarting",
            Self::Installing => "installing",
            Self::Installed => "installed",
        }
    }
}
