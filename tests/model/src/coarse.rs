//! A coarse step of the model check combines several events, and ends once all members are stable.
//!
//! A leader is stable once it has recorded all its entries. A follower is stable once it and its
//! leader have received each other's messages. A member in a canvass is stable once its timeouts
//! have expired, unless it is comparing its leadership terms with those of a leader.
//!
//! A ballot is one step, and so is the exchange of messages between a leader and a member that has
//! no leader. Besides faults, the other steps are: data arrives, a leader appends an entry, a
//! member leaves its leader, a message of another leader arrives. A crash at each disk write of a
//! step is explored too. docs/internals/model-check.md explains why no state is missed. The *ghost*
//! is the cluster's history. A *late* message arrives after its sender has changed state.

mod ballot;

use consensus::{CommitPosition, ElectionState, MemberId, PeerMessage};
use wire::position::Position;

use crate::message::{Body, Message};
use crate::node::ENTRY;
use crate::world::{EventKey, Label, State, Successors, UNUSED, World};

/// Maximum number of messages that a member without a leader sends in an exchange with a leader.
const REQUESTS_MAX: usize = 32;
/// Maximum number of messages that arrive because of one message, including that one.
const ANSWERS_MAX: usize = 16;
/// Maximum number of rounds until all members are stable. Needing more rounds is a violation.
const ROUNDS_MAX: usize = 32;

struct Outcome {
    /// The cluster state after the event.
    state: State,
    /// Messages that the member sent only once, at this event.
    sent_once: Vec<u32>,
    label: Label,
    violation: Option<String>,
}

/// Lengths of `Successors::path` and `Successors::sent_messages` before a branch of the search.
#[derive(Clone, Copy)]
struct Mark {
    path: usize,
    sent_messages: usize,
}

impl Successors {
    fn mark(&self) -> Mark {
        Mark { path: self.path.len(), sent_messages: self.sent_messages.len() }
    }

    fn rewind(&mut self, mark: Mark) {
        self.path.truncate(mark.path);
        self.sent_messages.truncate(mark.sent_messages);
    }
}

impl World {
    /// Finds all states that follow from `state` in one coarse step.
    pub(crate) fn expand_coarsely(&mut self, state: &State, out: &mut Successors) {
        for member in 0..self.setup.members {
            if self.election_state(state, member) == ElectionState::Canvass {
                self.become_candidate(out, state, member, true);
                if self.setup.has_introductions() {
                    self.become_candidate(out, state, member, false);
                }
                self.force_election(out, state, member);
                for leader in 0..self.setup.members {
                    if self.member(state, leader).leads {
                        self.ask_leader(out, state, member, leader);
                    }
                }
                // Trying `Restart` only in a canvass misses no state: a member can first enter a
                // canvass without changing its disk, and only the disk survives a restart.
                if self.setup.has_crashes {
                    self.expand_coarse_event(out, state, member, EventKey::Restart);
                }
            } else {
                self.expand_coarse_event(out, state, member, EventKey::Expire);
                self.expand_coarse_event(out, state, member, EventKey::Append);
                if let Some(key) = self.next_log_event(state, member) {
                    self.expand_coarse_event(out, state, member, key);
                }
                self.receive_from_other_leaders(out, state, member);
                let has_image = self.member(state, member).node.agent.image.is_some();
                if self.setup.has_image_closures && has_image {
                    // `Close(true)`: the leader closed its publication in an orderly shutdown.
                    self.expand_coarse_event(out, state, member, EventKey::Close(false));
                    self.expand_coarse_event(out, state, member, EventKey::Close(true));
                }
                if self.setup.has_lower_commits {
                    self.receive_lower_commits(out, state, member);
                }
            }
            if self.setup.has_lists() {
                self.change_members(out, state, member);
            }
            if self.setup.has_snapshots {
                self.expand_coarse_event(out, state, member, EventKey::Snapshot);
            }
            if self.ghost(state).lost_disks < self.setup.lost_disks {
                self.expand_coarse_event(out, state, member, EventKey::LoseDisk);
            }
            if self.may_replace_disk(state, member) {
                self.expand_coarse_event(out, state, member, EventKey::ReplaceDisk);
            }
            if self.member(state, member).node.is_alone {
                self.expand_coarse_event(out, state, member, EventKey::Grow);
            }
            for key in
                self.corruption_events(state, member).chain(self.storage_events(state, member))
            {
                self.expand_coarse_event(out, state, member, key);
            }
        }
        for slot in self.late_slots() {
            let message = state[slot];
            if message != UNUSED {
                let to = self.message(message).to;
                // The message arrives, with and without a duplicate that stays in flight.
                let mut without = *state;
                without[slot] = UNUSED;
                self.expand_coarse_event(out, state, to, EventKey::Deliver(message));
                self.expand_coarse_event(out, &without, to, EventKey::Deliver(message));
            }
        }
    }

    /// Adds the states in which a member learns the next list, or stands with the wanted members.
    fn change_members(&mut self, out: &mut Successors, state: &State, member: usize) {
        self.expand_coarse_event(out, state, member, EventKey::LearnList);
        let leads = self.member(state, member).leads;
        // A single member leads without a canvass.
        if leads && self.setup.has_crashes {
            self.expand_coarse_event(out, state, member, EventKey::Restart);
        }
        if !leads && self.election_state(state, member) != ElectionState::Canvass {
            return;
        }
        let mark = out.mark();
        if let Some((next, _)) = self.advance(out, state, member, EventKey::ProposeList) {
            self.become_candidate(out, &next, member, true);
            self.become_candidate(out, &next, member, false);
            self.stabilise_all(out, &next);
        }
        out.rewind(mark);
    }

    /// Adds the states in which a member receives a message of a leader that it does not follow.
    fn receive_from_other_leaders(&mut self, out: &mut Successors, state: &State, member: usize) {
        for other in 0..self.setup.members {
            let is_excluded = other == member || self.leader_of(state, member) == Some(other);
            if self.member(state, other).leads && !is_excluded {
                for id in self.messages_between(state, other, member) {
                    self.expand_coarse_event(out, state, member, EventKey::Deliver(id));
                }
            }
        }
    }

    /// Adds the states in which a follower receives a commit position below the end of the leader's
    /// log. An Aeron leader that waits for a quorum may announce less than is committed, because it
    /// also counts members whose logs end in an older term and lack committed entries.
    fn receive_lower_commits(&mut self, out: &mut Successors, state: &State, member: usize) {
        let Some(leader) = self.leader_of(state, member) else { return };
        if self.election_state(state, leader) != ElectionState::LeaderLogReplication {
            return;
        }
        let core = &self.member(state, leader).node.core;
        let (term, end) = (core.status().leadership_term_id, core.status().append_position.0);
        for at in 1..end / ENTRY {
            let body = Body::Peer(PeerMessage::CommitPosition(CommitPosition {
                leadership_term_id: term,
                log_position: Position(at * ENTRY),
                leader_member_id: MemberId(leader as i32),
            }));
            let id = self.intern_message(Message { to: member, body, introduction: None });
            self.expand_coarse_event(out, state, member, EventKey::Deliver(id));
        }
    }

    fn election_state(&self, state: &State, member: usize) -> ElectionState {
        self.member(state, member).node.core.status().election_state
    }

    /// The results of an event at one member: first that of the complete event, then one for each
    /// crash during the event.
    fn outcomes(&mut self, state: &State, member: usize, key: EventKey) -> Vec<Outcome> {
        let (begin, end) = self.effects_in(state, member, key);
        let mut outcomes = Vec::with_capacity((end - begin) as usize);
        for index in begin..end {
            let (to, crash_point) = self.effect(index);
            let sent_once = self.sent_once(index).to_vec();
            let mut next = *state;
            next[member] = to;
            let violation = self.apply(state, &mut next, member, index, key);
            let label = Label { member: member as u8, key, crash_point };
            outcomes.push(Outcome { state: next, sent_once, label, violation });
        }
        outcomes
    }

    /// Adds an event, and the messages that its member may have sent, to the path.
    fn extend_path(&self, out: &mut Successors, before: &State, outcome: &Outcome) {
        out.path.push(outcome.label);
        if self.setup.late_messages > 0 {
            let member = self.member(before, usize::from(outcome.label.member));
            out.sent_messages.extend(member.deliverable.iter().chain(&outcome.sent_once));
        }
    }

    /// Handles an event at one member, stabilises all members, and adds the resulting states.
    fn expand_coarse_event(
        &mut self,
        out: &mut Successors,
        state: &State,
        member: usize,
        key: EventKey,
    ) {
        out.event_number += 1;
        for outcome in self.outcomes(state, member, key) {
            // A lost disk can cause a violation even if the state stays the same.
            let is_disk_lost = matches!(key, EventKey::LoseDisk | EventKey::ReplaceDisk);
            if outcome.state != *state || is_disk_lost {
                self.expand_outcome(out, state, &outcome);
            }
        }
    }

    /// Adds the states that follow from one result of an event, then restores the path.
    fn expand_outcome(&mut self, out: &mut Successors, before: &State, outcome: &Outcome) {
        let mark = out.mark();
        self.extend_path(out, before, outcome);
        match &outcome.violation {
            Some(text) => self.add_successor(out, &outcome.state, Some(text.clone())),
            None => self.stabilise_all(out, &outcome.state),
        }
        out.rewind(mark);
    }

    /// Handles one event as a part of the current step. Returns the state after the event, and the
    /// messages that were sent only once; `None` after a violation. Also adds the states after a
    /// crash during the event.
    fn advance(
        &mut self,
        out: &mut Successors,
        state: &State,
        member: usize,
        key: EventKey,
    ) -> Option<(State, Vec<u32>)> {
        let mut outcomes = self.outcomes(state, member, key).into_iter();
        let Some(first) = outcomes.next() else { return Some((*state, Vec::new())) };
        for crashed in outcomes {
            self.expand_outcome(out, state, &crashed);
        }
        if first.violation.is_some() {
            self.expand_outcome(out, state, &first);
            return None;
        }
        if first.state != *state || !first.sent_once.is_empty() {
            self.extend_path(out, state, &first);
        }
        Some((first.state, first.sent_once))
    }

    /// Runs all members until they are stable, then adds the state.
    fn stabilise_all(&mut self, out: &mut Successors, state: &State) {
        let mark = out.mark();
        let mut state = *state;
        for _ in 0..ROUNDS_MAX {
            let before = state;
            for member in 0..self.setup.members {
                let Some(next) = self.stabilise(out, &state, member) else {
                    out.rewind(mark);
                    return;
                };
                state = next;
            }
            if state == before {
                self.add_with_late_messages(out, &state);
                out.rewind(mark);
                return;
            }
        }
        self.add_successor(out, &state, Some("the members exchange messages without end".into()));
        out.rewind(mark);
    }

    /// Adds the state, and copies of it. In each copy, one message of the path is still in flight.
    fn add_with_late_messages(&mut self, out: &mut Successors, state: &State) {
        self.add_successor(out, state, None);
        if self.setup.late_messages == 0 {
            return;
        }
        let mut messages = out.sent_messages.clone();
        messages.sort_unstable();
        messages.dedup();
        for id in messages {
            let is_deliverable =
                (0..self.setup.members).any(|m| self.member(state, m).deliverable.contains(&id));
            let is_vote = matches!(&self.message(id).body, Body::Peer(PeerMessage::Vote(_)));
            // Deliverable messages may arrive in this state anyway. A late vote has no effect:
            // votes count only in their ballot, which is one step.
            if !is_deliverable
                && !is_vote
                && let Some(next) = self.with_late(state, id)
            {
                self.add_successor(out, &next, None);
            }
        }
    }

    /// Runs a member until it is stable, or must wait for others. `None` if there was a violation.
    fn stabilise(&mut self, out: &mut Successors, state: &State, member: usize) -> Option<State> {
        let phase = self.election_state(state, member);
        if matches!(phase, ElectionState::FollowerBallot | ElectionState::Canvass) {
            return self.expire_all(out, state, member);
        }
        let own = self.member(state, member);
        if own.leads {
            return Some(self.advance(out, state, member, EventKey::RecordOwn)?.0);
        }
        if own.node.core.status().halted.is_some() {
            return Some(*state);
        }
        match self.leader_of(state, member) {
            Some(leader) => self.exchange(out, state, member, leader),
            None => Some(self.advance(out, state, member, EventKey::Expire)?.0),
        }
    }

    /// The leader that `member` follows, unless that leader has left the term.
    fn leader_of(&self, state: &State, member: usize) -> Option<usize> {
        let core = &self.member(state, member).node.core;
        let leader = usize::try_from(core.status().leader?.0).ok()?;
        let other = self.member(state, leader);
        let is_same =
            other.node.core.status().leadership_term_id == core.status().leadership_term_id;
        (other.leads && is_same).then_some(leader)
    }

    /// Delivers the messages between a leader and a follower, and lets the follower join the live
    /// log if it has caught up. `None` if there was a violation.
    fn exchange(
        &mut self,
        out: &mut Successors,
        state: &State,
        follower: usize,
        leader: usize,
    ) -> Option<State> {
        let mut state = *state;
        for (from, to) in [(leader, follower), (follower, leader)] {
            for id in self.messages_between(&state, from, to) {
                // An earlier message may have changed which messages the sender sends.
                if self.member(&state, from).deliverable.contains(&id) {
                    state = self.deliver_with_answers(out, &state, from, id)?;
                }
            }
        }
        if self.next_log_event(&state, follower) == Some(EventKey::Join) {
            state = self.advance(out, &state, follower, EventKey::Join)?.0;
        }
        Some(state)
    }

    /// Messages from `from` to `to` that may arrive in this state.
    fn messages_between(&self, state: &State, from: usize, to: usize) -> Vec<u32> {
        let deliverable = &self.member(state, from).deliverable;
        deliverable.iter().copied().filter(|&id| self.message(id).to == to).collect()
    }

    /// Delivers a message, then the answers between sender and receiver; `None` after a violation.
    fn deliver_with_answers(
        &mut self,
        out: &mut Successors,
        state: &State,
        from: usize,
        id: u32,
    ) -> Option<State> {
        let mut state = *state;
        let mut in_flight = std::collections::VecDeque::from([(from, id)]);
        for _ in 0..ANSWERS_MAX {
            let Some((from, id)) = in_flight.pop_front() else { break };
            let to = self.message(id).to;
            let (next, sent_once) = self.advance(out, &state, to, EventKey::Deliver(id))?;
            state = next;
            let to_sender = sent_once.into_iter().filter(|&id| self.message(id).to == from);
            in_flight.extend(to_sender.map(|id| (to, id)));
        }
        Some(state)
    }

    /// Lets the timeouts of a member expire until that changes nothing, but at most four times,
    /// because the states could repeat without end. `None` if there was a violation.
    fn expire_all(&mut self, out: &mut Successors, state: &State, member: usize) -> Option<State> {
        let mut state = *state;
        for _ in 0..4 {
            let (next, _) = self.advance(out, &state, member, EventKey::Expire)?;
            if next == state {
                break;
            }
            state = next;
        }
        Some(state)
    }

    /// Adds the states after an exchange between a leader and a member that has no leader: position
    /// report, answer, and the messages of a term comparison. The exchange ends when the member
    /// follows the leader, truncates its log or records a term. The comparison changes nothing
    /// until then, so only one intermediate state is added: the one with the first answer lost.
    fn ask_leader(&mut self, out: &mut Successors, state: &State, member: usize, leader: usize) {
        let mark = out.mark();
        out.event_number += 1;
        self.try_to_ask_leader(out, state, member, leader);
        out.rewind(mark);
    }

    /// Does the work of `ask_leader`. Returns `None` after a violation or a missing answer.
    fn try_to_ask_leader(
        &mut self,
        out: &mut Successors,
        state: &State,
        member: usize,
        leader: usize,
    ) -> Option<()> {
        let (mut state, mut last) = (*state, None);
        for _ in 0..REQUESTS_MAX {
            let Some(request) = self.next_request(&state, member, leader) else { break };
            if last == Some(request) {
                // The last answer has changed nothing, so the exchange is over.
                break;
            }
            let (next, sent_once) =
                self.advance(out, &state, leader, EventKey::Deliver(request))?;
            if last.is_none() && next != state {
                // The report arrives, but the answer is lost.
                self.stabilise_all(out, &next);
            }
            last = Some(request);
            let disk = self.member(&state, member).node.disk.clone();
            state = next;
            let answer = self.answer(&state, member, leader, &sent_once)?;
            state = self.advance(out, &state, member, EventKey::Deliver(answer))?.0;
            let own = &self.member(&state, member).node;
            if own.core.status().election_state != ElectionState::Canvass || own.disk != disk {
                break;
            }
        }
        let own = &self.member(&state, member).node;
        let is_over = match own.core.status().election_state {
            ElectionState::Canvass => !self.is_comparing(&state, member),
            // The member has refused this leader, and forces an election: see `become_candidate`.
            ElectionState::CandidateBallot | ElectionState::Nominate => false,
            _ => true,
        };
        if is_over {
            self.stabilise_all(out, &state);
        }
        Some(())
    }

    /// Whether the member compares its terms with a leader's. It then sends canvass positions other
    /// than the end of its log.
    fn is_comparing(&self, state: &State, member: usize) -> bool {
        let own = self.member(state, member);
        let report = own.node.reported_log();
        own.deliverable.iter().any(|&id| match &self.message(id).body {
            Body::Peer(PeerMessage::CanvassPosition(m)) => {
                report != (m.log_leadership_term_id, m.log_position)
            }
            _ => false,
        })
    }

    /// The message that a member without a leader sends to `leader`: a request that is part of a
    /// term comparison, if there is one, or else the member's position report.
    fn next_request(&self, state: &State, member: usize, leader: usize) -> Option<u32> {
        let own = &self.member(state, member).node;
        let report = own.reported_log();
        let messages = self.messages_between(state, member, leader).into_iter();
        let canvass = messages.filter_map(|id| match &self.message(id).body {
            Body::Peer(PeerMessage::CanvassPosition(m)) => {
                Some((report == (m.log_leadership_term_id, m.log_position), id))
            }
            _ => None,
        });
        // `false` is less than `true`, so a comparison request is preferred to the position report.
        canvass.min().map(|(_, id)| id)
    }

    /// The leader's answer to a request: its `NewLeadershipTerm` for this member.
    fn answer(&self, state: &State, member: usize, leader: usize, sent: &[u32]) -> Option<u32> {
        let deliverable = &self.member(state, leader).deliverable;
        sent.iter().chain(deliverable).copied().find(|&id| {
            let message = self.message(id);
            let is_term = matches!(&message.body, Body::Peer(PeerMessage::NewLeadershipTerm(_)));
            message.to == member && is_term
        })
    }
}
