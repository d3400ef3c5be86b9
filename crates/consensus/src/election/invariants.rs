//! The invariants of the phase of the election: see [`crate::context::invariants`].

use crate::context::Context;
use crate::context::leadership::Role;
use crate::election::Election;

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
}

#[cfg(test)]
mod tests {
    use wire::time::{EpochNanos, Nanos, Now};

    use super::*;
    use wire::position::Position;

    use crate::context::votes::Votes;
    use crate::id::LeadershipTermId;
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
