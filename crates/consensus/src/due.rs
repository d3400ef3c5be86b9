//! The time at which the state machine (`Consensus`) needs the next tick (`Input::Tick`).

use wire::time::Nanos;

use crate::Consensus;
use crate::election::Election;

impl Consensus {
    /// When to pass in the next tick. At that time a leader sends a heartbeat or a new commit
    /// position, and a follower reports its position or begins an election because the leader is
    /// silent.
    ///
    /// Returns `None` while this member has not completed its election. During that time, the
    /// caller must pass in ticks at short intervals.
    #[must_use]
    pub fn tick_due(&self) -> Option<Nanos> {
        self.election.tick_due(&self.ctx)
    }

    /// The time from which a tick makes the leader send a new commit position to the followers;
    /// `Nanos::MAX` if the newest one was sent, or if this member does not lead.
    /// [`Consensus::tick_due`] takes this into account.
    #[must_use]
    pub fn commit_due(&self) -> Nanos {
        match &self.election {
            Election::Leader(leader) => leader.commit_due(&self.ctx),
            _ => Nanos::MAX,
        }
    }
}
