//! A snapshot that a service goes on writing after it has acknowledged it, so that the only member
//! of a cluster keeps serving (docs/operating/snapshots.md).
//!
//! The module writes its own part as always, and then becomes active. The snapshot counts only once
//! the service's part is recorded too. An election before that gives it up.

use wire::position::Position;

use crate::context::Context;
use crate::state::control::{ModuleState, PendingSnapshot, ServicePart};

impl Context {
    /// Called when the module's part is recorded before that of the service. A shutdown waits.
    pub(crate) fn leave_snapshot_in_background(&mut self) {
        if self.control.state == ModuleState::Snapshot && self.control.termination.is_none() {
            self.control.state = ModuleState::Active;
            self.state.sessions.on_pause_ended(self.now.mono);
        }
    }

    pub(crate) fn give_up_background_snapshot(&mut self) {
        if let Some(PendingSnapshot {
            position, service_part: ServicePart::Unfinished(_), ..
        }) = self.control.snapshot
        {
            self.on_service_part(position, ServicePart::Failed);
        }
    }

    fn on_service_part(&mut self, position: Position, part: ServicePart) {
        let Some(snapshot) = self.control.snapshot.as_mut().filter(|it| it.position == position)
        else {
            return;
        };
        if let ServicePart::Unfinished(module @ Some(_)) =
            core::mem::replace(&mut snapshot.service_part, part)
        {
            self.on_snapshot_taken(module);
        }
    }

    pub(crate) fn on_snapshot_progress(&mut self, position: Position, is_recorded: Option<bool>) {
        let part = match is_recorded {
            None => ServicePart::Unfinished(None),
            Some(true) => ServicePart::Recorded,
            Some(false) => ServicePart::Failed,
        };
        self.on_service_part(position, part);
    }
}
