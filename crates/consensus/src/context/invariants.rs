//! The invariants that the core asserts, also in release builds (docs/internals/invariants.md).
//!
//! Each follows from this crate's code alone. What a wrong message or a damaged disk can bring
//! about is refused, or is a [`Halt`](super::Halt). They are checked when an input changes the
//! election state, when the log is closed and at each observation of progress, and so cost nothing
//! for each message.

use wire::position::Position;

use super::Context;
use crate::election::Election;
use crate::election::leadership::Role;
use crate::interface::id::LeadershipTermId;

/// The values that never fall, at the last check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checked {
    committed: Position,
    candidate: LeadershipTermId,
    promised: LeadershipTermId,
}

impl Context {
    #[inline(never)]
    pub(crate) fn assert_invariants(&mut self, election: &Election) {
        self.assert_log_and_votes();
        let (role, leader, own) = (self.leadership.role, self.leadership.leader, self.id());
        let fits = match election {
            Election::Leader(_) => role == Role::Leader && leader == Some(own),
            Election::Follower(_) => role == Role::Follower && leader.is_some_and(|it| it != own),
            Election::CandidateBallot(_) => role == Role::Candidate,
            Election::Halted => true,
            _ => role != Role::Leader,
        };
        assert!(fits, "{role:?} with the leader {leader:?} in {:?}", election.state());
        if role == Role::Leader && self.halt.is_none() && self.config.rules.l1_record_term_on_entry
        {
            let term = self.leadership.term;
            assert!(term <= self.log.terms.last(), "the leader has no record of {term:?}");
        }
    }

    pub(super) fn assert_log_and_votes(&mut self) {
        let (committed, term) = (self.log.committed(), self.leadership.term);
        let (candidate, promised) = (self.votes.candidate(), self.votes.promised());
        let now = Checked { committed, candidate, promised };
        let last = self.checked.replace(now).unwrap_or(now);
        assert!(
            last.committed <= committed && last.candidate <= candidate && last.promised <= promised,
            "the commit position or a term has fallen from {last:?} to {now:?}"
        );
        assert!(term.max(promised) <= candidate, "the candidate term lags in {term:?}: {now:?}");
        // A disk may lose what was committed earlier, but that shows only once the log is closed.
        if last.committed < committed && self.config.rules.commit_within_recorded {
            let end = self.log.recorded.max(self.log.written).min(self.log.position);
            assert!(committed <= end, "{committed:?} is committed, {end:?} written and applied");
        }
        if let [.., older, newer] = self.log.terms.records() {
            let is_in_order = older.term < newer.term && older.base <= newer.base;
            assert!(is_in_order, "{newer:?} cannot follow {older:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::time::{EpochNanos, Nanos, Now};

    use super::*;
    use crate::election::votes::Votes;
    use crate::{Config, MemberId, Recovery};

    fn check_after(change: fn(&mut Context)) {
        let config = Config::new(MemberId(0), [0, 1, 2].map(MemberId).to_vec());
        let recovery = Recovery { candidate_term: LeadershipTermId(3), ..Recovery::empty() };
        let now = Now { mono: Nanos(0), epoch: EpochNanos(0) };
        let mut ctx = Context::start(config, &recovery, 1, now);
        ctx.assert_invariants(&Election::Init);
        change(&mut ctx);
        ctx.assert_invariants(&Election::Init);
    }

    #[test]
    #[should_panic(expected = "has fallen")]
    fn a_forgotten_vote_panics() {
        check_after(|ctx| ctx.votes = Votes::new(LeadershipTermId(2), LeadershipTermId(2)));
    }

    #[test]
    #[should_panic(expected = "is committed")]
    fn a_commit_beyond_the_recording_panics() {
        check_after(|ctx| ctx.consumed(Position(32)));
    }

    #[test]
    #[should_panic(expected = "Leader with the leader")]
    fn a_leader_outside_its_phase_panics() {
        check_after(|ctx| ctx.leadership.lead(MemberId(0), LeadershipTermId(3)));
    }
}
