//! A snapshot that only one follower takes, while the other members serve
//! (docs/operating/snapshots.md).
//!
//! The leader appends a snapshot request whose flags name the follower. All other members ignore
//! the request, and so do all services. If the follower has completed the election and is active
//! when it reads the request, it commands its services to take a snapshot at that position. The
//! follower is then said to take the snapshot *alone*.
//!
//! ```text
//! Live --request--> Writing --> Opening --> Joining --> Replaying --request--> Writing ...
//! ```
//!
//! Flow control of the live log waits for its slowest reader. So module and services stop reading
//! the live log at the request, and only the archive continues: the follower records and
//! acknowledges the log as before. After the snapshot, module and services read the log from a
//! replay of that growing recording. At the next election the follower returns to the stage `Live`.
//!
//! A member whose services load a snapshot, or finish a cancelled one, cannot read the log either.
//! So that the others need not wait, it follows a leader in the stage `RecordingOnly`. When its
//! services are ready, it begins its election anew (docs/internals/election.md).

use alloc::collections::VecDeque;

use wire::cluster::retention::ACCEPTS_SNAPSHOT_COMMANDS;
use wire::position::Position;

use crate::id::LeadershipTermId;
use crate::interface::action::{Outcome, ServiceAction};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Module and services read the log as on every other member.
    #[default]
    Live,
    /// The services, and then the module, write their parts of the snapshot.
    Writing {
        is_cancelled: bool,
    },
    /// Waits for the image of the replay.
    Opening,
    /// Waits until all services have joined the replay.
    Joining,
    Replaying,
    /// Only the archive reads the leader's log, once it has joined that log.
    RecordingOnly {
        is_joined: bool,
    },
}

/// The leader's request, and the progress of the follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct FollowerSnapshot {
    /// As the leader: the flags of a request that is not appended yet.
    pub(crate) flags_to_append: Option<i32>,
    /// As the leader: where the last request ends in the log, once it is appended.
    pub(crate) appended: Option<Position>,
    /// Set if the current input is a snapshot request for this member: the log position at which
    /// the request ends, and the request's term.
    pub(crate) received: Option<(Position, LeadershipTermId)>,
    /// Whether all services accepted snapshot commands when they last joined a log.
    pub(crate) services_accept: bool,
    pub(crate) stage: Stage,
    pub(crate) commands: VecDeque<ServiceAction>,
    /// Number of snapshots that this member has recorded alone since its start.
    pub(crate) count: u64,
    /// Whether an election has cancelled a snapshot that has not ended yet.
    pub(crate) is_abandoned: bool,
    /// See [`crate::Input::SnapshotOverdue`].
    pub(crate) is_overdue: bool,
}

impl FollowerSnapshot {
    /// Whether the module has to wait before it reads more of the log.
    #[inline]
    pub(crate) const fn blocks_reading(&self) -> bool {
        !matches!(self.stage, Stage::Live | Stage::Replaying)
    }

    /// Whether this member has begun a snapshot alone since the last election.
    pub(crate) const fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::Live)
    }

    #[inline]
    pub(crate) const fn skips_live_log(&self) -> bool {
        !matches!(self.stage, Stage::Live | Stage::RecordingOnly { is_joined: false })
    }

    /// Passes the queued commands to `perform` in order, until one is back pressured.
    pub(crate) fn drain_commands(
        &mut self,
        mut perform: impl FnMut(&ServiceAction) -> Outcome,
    ) -> usize {
        let done = self.commands.iter().take_while(|it| perform(it) != Outcome::BackPressured);
        let done = done.count();
        self.commands.drain(..done);
        done
    }

    /// Whether this member is writing a snapshot alone.
    pub(crate) const fn is_writing(&self) -> bool {
        matches!(self.stage, Stage::Writing { .. })
    }

    pub(crate) const fn is_recording_only(&self) -> bool {
        matches!(self.stage, Stage::RecordingOnly { .. })
    }

    pub(crate) const fn record_only(&mut self, is_joined: bool) {
        self.stage = Stage::RecordingOnly { is_joined };
    }

    /// Called when the services have acknowledged that they have joined the log. `relevant_ids` has
    /// the field `relevant_id` of each acknowledgement.
    pub(crate) fn on_joined(&mut self, relevant_ids: &[i64]) {
        self.services_accept = relevant_ids.iter().all(|&id| id == ACCEPTS_SNAPSHOT_COMMANDS);
    }

    /// Called when all parts of a snapshot are recorded, whether or not it was taken alone.
    pub(crate) fn on_recorded(&mut self) {
        self.count += u64::from(self.is_writing());
    }

    /// Cancels the snapshot at `position`, if it is being written.
    pub(crate) fn cancel(&mut self, position: Position) {
        if self.stage == (Stage::Writing { is_cancelled: false }) {
            self.stage = Stage::Writing { is_cancelled: true };
            self.commands.push_back(ServiceAction::CancelSnapshot(position));
        }
    }

    /// Called when this member closes the log, which it has read up to `position`. Cancels the
    /// snapshot: this member may be elected next, and could not serve until the snapshot has ended.
    pub(crate) fn on_log_left(&mut self, position: Position) {
        self.cancel(position);
        self.is_abandoned |= self.is_writing();
        (self.stage, self.flags_to_append, self.appended) = (Stage::Live, None, None);
    }
}
