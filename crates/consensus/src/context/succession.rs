//! The election after a leader has named its successor.
//!
//! The rules of the election stay the same; only waits change. The successor does not wait for its
//! timeouts. It becomes candidate as soon as a quorum has sent canvass positions, and wins as soon
//! as a quorum has voted. The other members wait longer before they become candidates.

use wire::time::Nanos;

use crate::context::Context;
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};

/// The member that the leader of `term` has named when it stepped down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Succession {
    successor: MemberId,
    term: LeadershipTermId,
    /// From this time on the ordinary waits apply, because the successor may have failed.
    expires_at: Nanos,
    /// Whether the successor proposes the wanted members. Only the successor itself knows that.
    pub(crate) changes_members: bool,
}

impl Context {
    /// Prefers `successor` as the next candidate, for two election timeouts.
    pub(crate) fn expect_successor(
        &mut self,
        successor: MemberId,
        term: LeadershipTermId,
        changes_members: bool,
    ) {
        let timeout = self.wait(Wait::UnanimousVotes);
        let expires_at = self.mono() + timeout + timeout;
        self.leadership.succession =
            Some(Succession { successor, term, expires_at, changes_members });
    }

    /// The member that should become candidate first. `None` if no leader has named a successor
    /// recently, or if this member already knows the leader of a later term.
    pub(crate) fn successor(&self) -> Option<MemberId> {
        let succession = self.leadership.succession?;
        let is_valid =
            succession.term >= self.leadership.term && self.mono() < succession.expires_at;
        is_valid.then_some(succession.successor)
    }

    /// Whether the last leader has named this member as its successor.
    pub(crate) fn is_successor(&self) -> bool {
        self.successor() == Some(self.id())
    }

    /// Called when `sender` has sent its canvass position. If `sender` is the successor, replies at
    /// once with this member's canvass position. The successor has missed earlier canvass positions
    /// if they arrived while it still followed the old leader.
    pub(crate) fn answer_successor(&mut self, sender: MemberId) {
        if self.successor() == Some(sender) {
            let message = self.canvass_position();
            self.send(sender, message);
        }
    }

    /// Whether the last leader has named another member as its successor.
    pub(crate) fn awaits_successor(&self) -> bool {
        self.successor().is_some_and(|successor| successor != self.id())
    }
}
