//! State of the consensus module, requests of operators, and the termination of a member.

use alloc::collections::VecDeque;

use wire::position::Position;
use wire::time::Nanos;

use crate::id::{LeadershipTermId, RecordingId};
use crate::interface::input::Control as Request;
use crate::log::term::TermTable;
use crate::snapshot::follower::FollowerSnapshot;
use crate::snapshot::report::SnapshotReports;

/// State of the consensus module (counter type 200).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Aeron's names.
pub enum ModuleState {
    Init = 0,
    Active = 1,
    Suspended = 2,
    Snapshot = 3,
    Quitting = 4,
    Terminating = 5,
    Closed = 6,
}

/// Value of the control toggle (counter type 202), which the agent publishes. The agent is the code
/// that does the I/O for this crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Aeron's names.
pub enum Toggle {
    Inactive = 0,
    Neutral = 1,
    Suspend = 2,
    Resume = 3,
    Snapshot = 4,
    Shutdown = 5,
    Abort = 6,
    StandbySnapshot = 7,
}

/// A snapshot being taken at a position.
#[derive(Clone, Debug)]
pub(crate) struct PendingSnapshot {
    pub(crate) position: Position,
    pub(crate) term: LeadershipTermId,
    pub(crate) timestamp: i64,
    /// The services' recordings of the snapshot, once all services have acknowledged.
    pub(crate) services: Option<alloc::vec::Vec<RecordingId>>,
    /// Whether the agent was asked to write the module's own part of the snapshot.
    pub(crate) is_module_writing: bool,
    pub(crate) service_part: ServicePart,
}

/// The termination of this member at a log position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Termination {
    pub(crate) position: Position,
    /// The term in which it was requested.
    pub(crate) term: LeadershipTermId,
    /// Whether all services have terminated.
    pub(crate) services_done: bool,
    /// This member ends at this time, even if services or followers have not ended. `None` until
    /// the services are asked to terminate.
    pub(crate) deadline: Option<Nanos>,
}

impl Termination {
    pub(crate) const fn new(position: Position, term: LeadershipTermId) -> Self {
        Self { position, term, services_done: false, deadline: None }
    }

    /// Whether this termination can no longer be committed, because the next term begins before
    /// `self.position`. A termination with a deadline is already committed: the deadline is set
    /// when the services are asked to terminate, and they are asked only after the commit.
    fn is_obsolete(&self, terms: &TermTable) -> bool {
        self.deadline.is_none() && terms.end_of(self.term).is_some_and(|end| end < self.position)
    }
}

/// The module's state, the control toggle, and any snapshot or termination that is under way.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    pub(crate) state: ModuleState,
    pub(crate) toggle: Toggle,
    /// The accepted request of an operator, until it is carried out.
    pub(crate) request: Option<Request>,
    pub(crate) snapshot: Option<PendingSnapshot>,
    pub(crate) termination: Option<Termination>,
    pub(crate) reports: SnapshotReports,
    pub(crate) follower_snapshot: FollowerSnapshot,
    /// For each uncommitted action that changed the state: its end in the log, and the state
    /// before.
    uncommitted: VecDeque<(Position, ModuleState)>,
}

impl Control {
    pub(crate) fn new() -> Self {
        Self {
            state: ModuleState::Init,
            toggle: Toggle::Inactive,
            request: None,
            snapshot: None,
            termination: None,
            reports: SnapshotReports::default(),
            follower_snapshot: FollowerSnapshot::default(),
            uncommitted: VecDeque::new(),
        }
    }

    /// Accepts a request if no other one is under way and the state allows it: `Resume` while
    /// SUSPENDED, all others while ACTIVE. Returns whether it was accepted. Called only on a leader
    /// whose election is complete.
    ///
    /// The toggle keeps the value `Suspend` until a `Resume` is accepted. While SUSPENDED, this
    /// value does not mean that a request is under way.
    pub(crate) fn request(&mut self, request: Request) -> bool {
        let is_possible = match self.state {
            ModuleState::Active => {
                self.toggle == Toggle::Neutral && !matches!(request, Request::Resume)
            }
            ModuleState::Suspended => {
                matches!(self.toggle, Toggle::Neutral | Toggle::Suspend)
                    && matches!(request, Request::Resume)
            }
            _ => false,
        };
        if is_possible {
            self.toggle = match request {
                Request::Suspend => Toggle::Suspend,
                Request::Resume => Toggle::Resume,
                Request::Snapshot => Toggle::Snapshot,
                Request::Shutdown => Toggle::Shutdown,
                Request::Abort => Toggle::Abort,
                Request::StandbySnapshot => Toggle::StandbySnapshot,
            };
            self.request = Some(request);
        }
        is_possible
    }

    /// Changes the state because of an action that the leader appended, which ends at `position`.
    pub(crate) fn change(&mut self, position: Position, state: ModuleState) {
        self.uncommitted.push_back((position, self.state));
        self.state = state;
    }

    /// Called when the log is committed up to `position`. Actions up to there are not rolled back
    /// any more.
    pub(crate) fn on_commit(&mut self, position: Position) {
        while self.uncommitted.front().is_some_and(|&(at, _)| at <= position) {
            self.uncommitted.pop_front();
        }
    }

    /// The state without the actions that may still be rolled back.
    pub(crate) fn committed_state(&self) -> ModuleState {
        self.uncommitted.front().map_or(self.state, |&(_, state)| state)
    }

    /// Whether an election now would leave no request of an operator in doubt.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_running()
            && self.request.is_none()
            && self.termination.is_none()
            && self.uncommitted.is_empty()
    }

    /// Called when this member closes its log. If this member has appended uncommitted actions as
    /// the leader, restores the state before the oldest of them, and returns true.
    pub(crate) fn roll_back(&mut self) -> bool {
        self.request = None;
        self.toggle = Toggle::Inactive;
        let oldest = self.uncommitted.front().map(|&(_, state)| state);
        self.uncommitted.clear();
        if let Some(state) = oldest {
            self.state = state;
        }
        oldest.is_some()
    }

    /// Stores a termination that the leader of `term` requests. Replaces a termination of an older
    /// term, unless the services are already terminating.
    pub(crate) fn on_termination(&mut self, position: Position, term: LeadershipTermId) {
        let is_replaceable = |old: Termination| old.deadline.is_none() && old.term < term;
        if self.termination.is_none_or(is_replaceable) {
            self.termination = Some(Termination::new(position, term));
        }
    }

    /// Forgets a termination that is obsolete: see [`Termination::is_obsolete`].
    pub(crate) fn drop_obsolete_termination(&mut self, terms: &TermTable) {
        self.termination = self.termination.filter(|termination| !termination.is_obsolete(terms));
    }

    /// Whether this member may continue to read the log. True from the start of its services
    /// until it terminates, except during a snapshot.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, ModuleState::Active | ModuleState::Suspended)
    }
}

/// How far the service has come with the recording that it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServicePart {
    Recorded,
    Failed,
    /// Has the module's part, once that is recorded.
    Unfinished(Option<RecordingId>),
}

impl PendingSnapshot {
    /// Whether only the service's part is missing.
    pub(crate) const fn is_in_background(&self) -> bool {
        matches!(self.service_part, ServicePart::Unfinished(Some(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_resume_is_accepted_while_suspended() {
        let mut control = Control::new();
        assert!(!control.request(Request::Snapshot), "not before the start");
        control.state = ModuleState::Active;
        control.toggle = Toggle::Neutral;
        assert!(!control.request(Request::Resume));
        assert!(control.request(Request::Suspend));
        control.change(Position(64), ModuleState::Suspended);
        assert!(!control.request(Request::Snapshot));
        assert!(control.request(Request::Resume));
    }

    #[test]
    fn rolling_back_restores_the_state_before_the_oldest_uncommitted_action() {
        let mut control = Control::new();
        control.state = ModuleState::Active;
        control.change(Position(64), ModuleState::Suspended);
        control.change(Position(96), ModuleState::Active);
        control.change(Position(128), ModuleState::Snapshot);
        control.on_commit(Position(64));
        assert!(control.roll_back());
        assert_eq!(control.state, ModuleState::Suspended);
        assert!(!control.roll_back());
    }
}
