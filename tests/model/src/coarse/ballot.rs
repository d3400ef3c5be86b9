//! A whole ballot as one coarse step.

use consensus::{ElectionState, PeerMessage};

use super::Outcome;
use crate::message::Body;
use crate::world::{EventKey, State, Successors, World};

impl World {
    /// Adds the states after a ballot of `candidate`. A member can become candidate in any canvass,
    /// because old position reports, in which the other members have empty logs, may arrive late.
    /// With `with_introductions`, a report also names its sender's disk and known memberships.
    pub(super) fn become_candidate(
        &mut self,
        out: &mut Successors,
        state: &State,
        candidate: usize,
        with_introductions: bool,
    ) {
        let mark = out.mark();
        out.event_number += 1;
        let mut state = *state;
        let messages = self.startup_messages(&state, candidate, with_introductions);
        for key in messages.into_iter().map(EventKey::Deliver).chain([EventKey::Expire]) {
            if self.election_state(&state, candidate) != ElectionState::Canvass {
                break;
            }
            // The first outcome is the one without a crash. A crash that leaves the new candidate
            // term on disk equals a restart after a ballot without votes.
            let outcomes = self.outcomes(&state, candidate, key);
            let Some(first) = outcomes.into_iter().next() else { break };
            self.extend_path(out, &state, &first);
            state = first.state;
        }
        if self.election_state(&state, candidate) == ElectionState::CandidateBallot {
            self.ballot(out, &state, candidate, 0);
        } else if self.member(&state, candidate).leads {
            // Its own vote was enough.
            self.stabilise_all(out, &state);
        }
        out.rewind(mark);
    }

    /// Adds the states in which a vote request of `member` arrives. A member in a canvass requests
    /// votes only to force an election (V2 in docs/internals/election.md).
    pub(super) fn force_election(&mut self, out: &mut Successors, state: &State, member: usize) {
        for voter in 0..self.setup.members {
            if let Some(request) = self.vote_request(state, member, voter) {
                self.expand_coarse_event(out, state, voter, EventKey::Deliver(request));
            }
        }
    }

    /// Continues a ballot with the members from `voter` on. Each receives the vote request or not,
    /// and its vote arrives or not. Then the ballot ends.
    fn ballot(&mut self, out: &mut Successors, state: &State, candidate: usize, voter: usize) {
        if self.election_state(state, candidate) != ElectionState::CandidateBallot {
            return self.stabilise_all(out, state);
        }
        if voter >= self.setup.members {
            for outcome in self.outcomes(state, candidate, EventKey::Expire) {
                self.expand_outcome(out, state, &outcome);
            }
            return;
        }
        self.ballot(out, state, candidate, voter + 1);
        if let Some(request) = self.vote_request(state, candidate, voter) {
            self.deliver_vote_request(out, state, (candidate, voter, request), true);
            self.vote_despite_loss(out, state, (candidate, voter, request));
        }
    }

    /// A member with a loss may vote once all others have reported (H1). The worst reports are old
    /// ones, in which the others have empty logs.
    fn vote_despite_loss(
        &mut self,
        out: &mut Successors,
        state: &State,
        ballot: (usize, usize, u32),
    ) {
        let voter = ballot.1;
        if self.member(state, voter).node.core.status().loss.is_none()
            || self.election_state(state, voter) != ElectionState::Canvass
        {
            return;
        }
        let (mark, mut state) = (out.mark(), *state);
        for id in self.startup_messages(&state, voter, false) {
            let outcomes = self.outcomes(&state, voter, EventKey::Deliver(id));
            let Some(first) = outcomes.into_iter().next() else { break };
            self.extend_path(out, &state, &first);
            state = first.state;
        }
        self.deliver_vote_request(out, &state, ballot, true);
        out.rewind(mark);
    }

    fn vote_request(&self, state: &State, candidate: usize, voter: usize) -> Option<u32> {
        self.messages_between(state, candidate, voter)
            .into_iter()
            .find(|&id| matches!(&self.message(id).body, Body::Peer(PeerMessage::RequestVote(_))))
    }

    /// Delivers a vote request, then continues the ballot. A follower or leader gives up its role
    /// at the first request (`is_first`), but does not vote yet. It may vote at a second request.
    fn deliver_vote_request(
        &mut self,
        out: &mut Successors,
        state: &State,
        ballot: (usize, usize, u32),
        is_first: bool,
    ) {
        let (candidate, voter, request) = ballot;
        for outcome in self.outcomes(state, voter, EventKey::Deliver(request)) {
            if outcome.state == *state && outcome.sent_once.is_empty() {
                continue;
            }
            if outcome.violation.is_some() {
                self.expand_outcome(out, state, &outcome);
                continue;
            }
            let mark = out.mark();
            let leaves = is_first && self.election_state(state, voter) != ElectionState::Canvass;
            self.extend_path(out, state, &outcome);
            let vote = self.vote(&outcome.state, voter, candidate, &outcome.sent_once);
            if let Some(next) = self.expire_all(out, &outcome.state, voter) {
                self.ballot(out, &next, candidate, voter + 1);
                match vote {
                    Some(vote) => {
                        for counted in self.outcomes(&next, candidate, EventKey::Deliver(vote)) {
                            self.count_vote(out, &next, &counted, (candidate, voter));
                        }
                    }
                    None if leaves => self.deliver_vote_request(out, &next, ballot, false),
                    None => {}
                }
            }
            out.rewind(mark);
        }
    }

    /// Continues a ballot after a vote has arrived.
    fn count_vote(
        &mut self,
        out: &mut Successors,
        before: &State,
        outcome: &Outcome,
        (candidate, voter): (usize, usize),
    ) {
        if outcome.violation.is_some() || outcome.label.crash_point > 0 {
            return self.expand_outcome(out, before, outcome);
        }
        let mark = out.mark();
        self.extend_path(out, before, outcome);
        self.ballot(out, &outcome.state, candidate, voter + 1);
        out.rewind(mark);
    }

    /// The vote for the candidate, from a voter that has just received the request.
    fn vote(&self, state: &State, voter: usize, candidate: usize, sent: &[u32]) -> Option<u32> {
        let deliverable = &self.member(state, voter).deliverable;
        deliverable.iter().chain(sent).copied().find(|&id| {
            let message = self.message(id);
            let is_vote = matches!(&message.body, Body::Peer(PeerMessage::Vote(vote)) if vote.vote);
            message.to == candidate && is_vote
        })
    }
}
