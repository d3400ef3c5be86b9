//! When the leader has to wait for a marker or a [fingerprint](crate::fingerprints).

use crate::context::Context;
use crate::fingerprints::Intent;
use crate::id::MemberId;
use crate::interface::input::Control;
use crate::state::control::ModuleState;

impl Context {
    pub(crate) fn intent(&self) -> Intent {
        let wants_follower_snapshot = self.control.follower_snapshot.flags_to_append.is_some();
        match self.control.request {
            Some(Control::Shutdown) => Intent::Shutdown,
            Some(Control::Snapshot) => Intent::Snapshot,
            None if wants_follower_snapshot && self.control.state == ModuleState::Active => {
                Intent::Snapshot
            }
            _ => Intent::Serve,
        }
    }

    /// Whether the leader appends nothing but markers and fingerprints.
    pub(crate) fn awaits_fingerprint(&self) -> bool {
        self.fingerprints.is_active()
            && !self.fingerprints.allows(self.intent(), self.log.published, self.mono())
    }

    /// Whether the messages of clients wait, because the state has to stand still for a moment.
    #[inline]
    pub(crate) const fn holds_ingress_for_marker(&self) -> bool {
        self.fingerprints.lacks_first_marker()
            || self.control.follower_snapshot.flags_to_append.is_some()
                && self.fingerprints.is_active()
    }

    pub(crate) fn member_without_format(&self) -> Option<MemberId> {
        let mut ids = self.members.iter().map(|it| it.id);
        ids.find(|id| !self.fingerprints.knows_format(*id, self.mono()))
    }
}
