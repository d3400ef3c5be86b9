//! A coarse step combines several events, and ends once all members are at rest. A *row* is a
//! cluster state, the *ghost* is the cluster's history, and a *late* message is a delayed one.
//!
//! A leader is at rest once it has recorded all its entries. A follower is at rest once it and its
//! leader have received each other's messages. A member in a canvass is at rest once its timeouts
//! have expired, unless it is comparing its leadership terms with those of a leader.
//!
//! A ballot is one step, and so is the exchange of messages between a leader and a member that has
//! no leader. Besides faults, the other steps are: data arrives, a leader appends an entry, a
//! member leaves its leader, a message of another leader arrives. A crash at each disk write of a
//! step is explored too. docs/model-check.md explains why no state is missed.

use consensus::{CommitPosition, ElectionState, MemberId, PeerMessage};
use wire::position::Position;

use crate::message::{Body, Message};
use crate::node::ENTRY;
use crate::world::{EventKey, Label, Row, Successors, UNUSED, World};

/// Maximum number of messages that a member without a leader sends in an exchange with a leader.
const QUESTIONS_MAX: usize = 32;
/// Maximum number of messages that arrive because of one message, including that one.
const ANSWERS_MAX: usize = 16;
/// Maximum number of rounds until all members are at rest. More are a violation.
const ROUNDS_MAX: usize = 32;

struct Outcome {
    /// The cluster state after the event.
    row: Row,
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
    /// Finds all states that follow from `row` in one coarse step.
    pub(crate) fn expand_coarsely(&mut self, row: &Row, found: &mut Successors) {
        for member in 0..self.setup.members {
            if self.election_state(row, member) == ElectionState::Canvass {
                self.become_candidate(found, row, member, true);
                if self.setup.has_introductions() {
                    self.become_candidate(found, row, member, false);
                }
                self.force_election(found, row, member);
                for leader in 0..self.setup.members {
                    if self.member(row, leader).leads {
                        self.meet_leader(found, row, member, leader);
                    }
                }
                // Trying `Restart` only in a canvass misses no state: a member can first enter a
                // canvass without changing its disk, and only the disk survives a restart.
                if self.setup.has_crashes {
                    self.expand_coarse_event(found, row, member, EventKey::Restart);
                }
            } else {
                self.expand_coarse_event(found, row, member, EventKey::Expire);
                self.expand_coarse_event(found, row, member, EventKey::Append);
                if let Some(key) = self.next_log_event(row, member) {
                    self.expand_coarse_event(found, row, member, key);
                }
                self.receive_from_other_leaders(found, row, member);
                if self.setup.has_closes && self.member(row, member).node.agent.image.is_some() {
                    // `Close(true)`: the leader closed its publication in an orderly shutdown.
                    self.expand_coarse_event(found, row, member, EventKey::Close(false));
                    self.expand_coarse_event(found, row, member, EventKey::Close(true));
                }
                if self.setup.has_lower_commits {
                    self.receive_lower_commits(found, row, member);
                }
            }
            if self.setup.has_snapshots {
                self.expand_coarse_event(found, row, member, EventKey::Snapshot);
            }
            if self.ghost(row).lost_disks < self.setup.lost_disks {
                self.expand_coarse_event(found, row, member, EventKey::LoseDisk);
            }
            if self.may_replace_disk(row, member) {
                self.expand_coarse_event(found, row, member, EventKey::ReplaceDisk);
            }
            if self.member(row, member).node.is_alone {
                self.expand_coarse_event(found, row, member, EventKey::Grow);
            }
            for key in self.corruption_events(row, member) {
                self.expand_coarse_event(found, row, member, key);
            }
        }
        for place in self.late_places() {
            let message = row[place];
            if message != UNUSED {
                let to = self.message(message).to;
                // The message arrives, with and without a duplicate that stays in flight.
                let mut without = *row;
                without[place] = UNUSED;
                self.expand_coarse_event(found, row, to, EventKey::Deliver(message));
                self.expand_coarse_event(found, &without, to, EventKey::Deliver(message));
            }
        }
    }

    /// Adds the states in which a member receives a message of a leader that it does not follow.
    fn receive_from_other_leaders(&mut self, found: &mut Successors, row: &Row, member: usize) {
        for other in 0..self.setup.members {
            let is_own = other == member || self.leader_of(row, member) == Some(other);
            if self.member(row, other).leads && !is_own {
                for id in self.messages_between(row, other, member) {
                    self.expand_coarse_event(found, row, member, EventKey::Deliver(id));
                }
            }
        }
    }

    /// Adds the states in which a follower receives a commit position below the end of the leader's
    /// log. An Aeron leader that waits for a quorum may announce less than is committed, because it
    /// also counts members whose logs end in an older term and lack committed entries.
    fn receive_lower_commits(&mut self, found: &mut Successors, row: &Row, member: usize) {
        let Some(leader) = self.leader_of(row, member) else { return };
        if self.election_state(row, leader) != ElectionState::LeaderLogReplication {
            return;
        }
        let core = &self.member(row, leader).node.core;
        let (term, end) = (core.leadership_term_id(), core.append_position().0);
        for at in 1..end / ENTRY {
            let body = Body::Peer(PeerMessage::CommitPosition(CommitPosition {
                leadership_term_id: term,
                log_position: Position(at * ENTRY),
                leader_member_id: MemberId(leader as i32),
            }));
            let id = self.intern_message(Message { to: member, body, introduction: None });
            self.expand_coarse_event(found, row, member, EventKey::Deliver(id));
        }
    }

    fn election_state(&self, row: &Row, member: usize) -> ElectionState {
        self.member(row, member).node.core.election_state()
    }

    /// The results of an event at one member: first that of the complete event, then one for each
    /// crash during the event.
    fn outcomes(&mut self, row: &Row, member: usize, key: EventKey) -> Vec<Outcome> {
        let (begin, end) = self.effects(row[member], key);
        let mut outcomes = Vec::with_capacity((end - begin) as usize);
        for index in begin..end {
            let (to, crash_point) = self.effect(index);
            let sent_once = self.sent_once(index).to_vec();
            let mut next = *row;
            next[member] = to;
            let violation = self.apply(row, &mut next, member, index, key);
            let label = Label { member: member as u8, key, crash_point };
            outcomes.push(Outcome { row: next, sent_once, label, violation });
        }
        outcomes
    }

    /// Adds an event, and the messages that its member may have sent, to the path.
    fn extend_path(&self, found: &mut Successors, before: &Row, outcome: &Outcome) {
        found.path.push(outcome.label);
        if self.setup.late_messages > 0 {
            let member = self.member(before, usize::from(outcome.label.member));
            found.sent_messages.extend(member.deliverable.iter().chain(&outcome.sent_once));
        }
    }

    /// Handles an event at one member, brings all members to rest, and adds the resulting states.
    fn expand_coarse_event(
        &mut self,
        found: &mut Successors,
        row: &Row,
        member: usize,
        key: EventKey,
    ) {
        found.event_number += 1;
        for outcome in self.outcomes(row, member, key) {
            // A lost disk can cause a violation although the row stays the same: report it too.
            if outcome.row != *row || matches!(key, EventKey::LoseDisk | EventKey::ReplaceDisk) {
                self.expand_outcome(found, row, &outcome);
            }
        }
    }

    /// Adds the states that follow from one result of an event, then restores the path.
    fn expand_outcome(&mut self, found: &mut Successors, before: &Row, outcome: &Outcome) {
        let mark = found.mark();
        self.extend_path(found, before, outcome);
        match &outcome.violation {
            Some(text) => self.add_successor(found, &outcome.row, Some(text.clone())),
            None => self.come_to_rest(found, &outcome.row),
        }
        found.rewind(mark);
    }

    /// Continues the step with an event that always follows. Returns the state after the event, and
    /// the messages that were sent only once; `None` after a violation. Also adds the states after
    /// a crash during the event.
    fn advance(
        &mut self,
        found: &mut Successors,
        row: &Row,
        member: usize,
        key: EventKey,
    ) -> Option<(Row, Vec<u32>)> {
        let mut outcomes = self.outcomes(row, member, key).into_iter();
        let Some(first) = outcomes.next() else { return Some((*row, Vec::new())) };
        for crashed in outcomes {
            self.expand_outcome(found, row, &crashed);
        }
        if first.violation.is_some() {
            self.expand_outcome(found, row, &first);
            return None;
        }
        if first.row != *row || !first.sent_once.is_empty() {
            self.extend_path(found, row, &first);
        }
        Some((first.row, first.sent_once))
    }

    /// Brings all members to rest, then adds the state.
    fn come_to_rest(&mut self, found: &mut Successors, row: &Row) {
        let mark = found.mark();
        let mut row = *row;
        for _ in 0..ROUNDS_MAX {
            let before = row;
            for member in 0..self.setup.members {
                let Some(next) = self.bring_to_rest(found, &row, member) else {
                    found.rewind(mark);
                    return;
                };
                row = next;
            }
            if row == before {
                self.add_with_late_messages(found, &row);
                found.rewind(mark);
                return;
            }
        }
        self.add_successor(found, &row, Some("the members exchange messages without end".into()));
        found.rewind(mark);
    }

    /// Adds the state, and for each message of the path a copy with this message still in flight.
    fn add_with_late_messages(&mut self, found: &mut Successors, row: &Row) {
        self.add_successor(found, row, None);
        if self.setup.late_messages == 0 {
            return;
        }
        let mut messages = found.sent_messages.clone();
        messages.sort_unstable();
        messages.dedup();
        for id in messages {
            let is_deliverable =
                (0..self.setup.members).any(|m| self.member(row, m).deliverable.contains(&id));
            let is_vote = matches!(&self.message(id).body, Body::Peer(PeerMessage::Vote(_)));
            // Deliverable messages may arrive in this state anyway. A late vote has no effect:
            // votes count only in their ballot, which is one step.
            if !is_deliverable
                && !is_vote
                && let Some(next) = self.with_late(row, id)
            {
                self.add_successor(found, &next, None);
            }
        }
    }

    /// Brings a member to rest, as far as the other members allow. `None` if there was a violation.
    fn bring_to_rest(&mut self, found: &mut Successors, row: &Row, member: usize) -> Option<Row> {
        let state = self.election_state(row, member);
        if matches!(state, ElectionState::FollowerBallot | ElectionState::Canvass) {
            return self.expire_timeouts(found, row, member);
        }
        let own = self.member(row, member);
        if own.leads {
            return Some(self.advance(found, row, member, EventKey::RecordOwn)?.0);
        }
        if own.node.core.halted().is_some() {
            return Some(*row);
        }
        match self.leader_of(row, member) {
            Some(leader) => self.exchange(found, row, member, leader),
            None => Some(self.advance(found, row, member, EventKey::Expire)?.0),
        }
    }

    /// The leader that `member` follows, unless that leader has left the term.
    fn leader_of(&self, row: &Row, member: usize) -> Option<usize> {
        let core = &self.member(row, member).node.core;
        let leader = usize::try_from(core.leader()?.0).ok()?;
        let other = self.member(row, leader);
        let is_same = other.node.core.leadership_term_id() == core.leadership_term_id();
        (other.leads && is_same).then_some(leader)
    }

    /// Delivers the messages between a leader and a follower, and lets the follower join the live
    /// log if it has caught up. `None` if there was a violation.
    fn exchange(
        &mut self,
        found: &mut Successors,
        row: &Row,
        follower: usize,
        leader: usize,
    ) -> Option<Row> {
        let mut row = *row;
        for (from, to) in [(leader, follower), (follower, leader)] {
            for id in self.messages_between(&row, from, to) {
                // An earlier message may have changed which messages the sender sends.
                if self.member(&row, from).deliverable.contains(&id) {
                    row = self.deliver_with_answers(found, &row, from, id)?;
                }
            }
        }
        if self.next_log_event(&row, follower) == Some(EventKey::Join) {
            row = self.advance(found, &row, follower, EventKey::Join)?.0;
        }
        Some(row)
    }

    /// Messages from `from` to `to` that may arrive in this state.
    fn messages_between(&self, row: &Row, from: usize, to: usize) -> Vec<u32> {
        let deliverable = &self.member(row, from).deliverable;
        deliverable.iter().copied().filter(|&id| self.message(id).to == to).collect()
    }

    /// Delivers a message, then the answers between sender and receiver; `None` after a violation.
    fn deliver_with_answers(
        &mut self,
        found: &mut Successors,
        row: &Row,
        from: usize,
        id: u32,
    ) -> Option<Row> {
        let mut row = *row;
        let mut in_flight = std::collections::VecDeque::from([(from, id)]);
        for _ in 0..ANSWERS_MAX {
            let Some((from, id)) = in_flight.pop_front() else { break };
            let to = self.message(id).to;
            let (next, sent_once) = self.advance(found, &row, to, EventKey::Deliver(id))?;
            row = next;
            let to_sender = sent_once.into_iter().filter(|&id| self.message(id).to == from);
            in_flight.extend(to_sender.map(|id| (to, id)));
        }
        Some(row)
    }

    /// Lets the timeouts of a member expire until that changes nothing, but at most four times,
    /// because the states could repeat without end. `None` if there was a violation.
    fn expire_timeouts(&mut self, found: &mut Successors, row: &Row, member: usize) -> Option<Row> {
        let mut row = *row;
        for _ in 0..4 {
            let (next, _) = self.advance(found, &row, member, EventKey::Expire)?;
            if next == row {
                break;
            }
            row = next;
        }
        Some(row)
    }

    /// Adds the states after an exchange between a leader and a member that has no leader: position
    /// report, answer, and the messages of a term comparison. The exchange ends when the member
    /// follows the leader, truncates its log or records a term. Until then the comparison changes
    /// nothing, so no state is added for its parts, except one in which the first answer is lost.
    fn meet_leader(&mut self, found: &mut Successors, row: &Row, member: usize, leader: usize) {
        let mark = found.mark();
        found.event_number += 1;
        self.try_to_meet_leader(found, row, member, leader);
        found.rewind(mark);
    }

    /// Does the work of `meet_leader`. Returns `None` after a violation or a missing answer.
    fn try_to_meet_leader(
        &mut self,
        found: &mut Successors,
        row: &Row,
        member: usize,
        leader: usize,
    ) -> Option<()> {
        let (mut row, mut last) = (*row, None);
        for _ in 0..QUESTIONS_MAX {
            let Some(question) = self.question(&row, member, leader) else { break };
            if last == Some(question) {
                // The last answer has changed nothing, so the exchange is over.
                break;
            }
            let (next, sent_once) =
                self.advance(found, &row, leader, EventKey::Deliver(question))?;
            if last.is_none() && next != row {
                // The report arrives, but the answer is lost.
                self.come_to_rest(found, &next);
            }
            last = Some(question);
            let disk = self.member(&row, member).node.disk.clone();
            row = next;
            let answer = self.answer(&row, member, leader, &sent_once)?;
            row = self.advance(found, &row, member, EventKey::Deliver(answer))?.0;
            let own = &self.member(&row, member).node;
            if own.core.election_state() != ElectionState::Canvass || own.disk != disk {
                break;
            }
        }
        let own = &self.member(&row, member).node;
        let is_over = match own.core.election_state() {
            ElectionState::Canvass => !self.is_comparing(&row, member),
            // It became candidate (V2 in docs/election.md). `become_candidate` adds the ballot.
            ElectionState::CandidateBallot | ElectionState::Nominate => false,
            _ => true,
        };
        if is_over {
            self.come_to_rest(found, &row);
        }
        Some(())
    }

    /// Whether the member compares its terms with a leader's. It then sends canvass positions other
    /// than the end of its log.
    fn is_comparing(&self, row: &Row, member: usize) -> bool {
        let own = self.member(row, member);
        let report = (own.node.core.terms().last(), own.node.core.append_position());
        own.deliverable.iter().any(|&id| match &self.message(id).body {
            Body::Peer(PeerMessage::CanvassPosition(m)) => {
                report != (m.log_leadership_term_id, m.log_position)
            }
            _ => false,
        })
    }

    /// The message that a member without a leader sends to `leader`: a question of its term
    /// comparison, or else its position report.
    fn question(&self, row: &Row, member: usize, leader: usize) -> Option<u32> {
        let own = &self.member(row, member).node;
        let report = (own.core.terms().last(), own.core.append_position());
        let messages = self.messages_between(row, member, leader).into_iter();
        let canvass = messages.filter_map(|id| match &self.message(id).body {
            Body::Peer(PeerMessage::CanvassPosition(m)) => {
                Some((report == (m.log_leadership_term_id, m.log_position), id))
            }
            _ => None,
        });
        // `false` is less than `true`: a question comes before the position report.
        canvass.min().map(|(_, id)| id)
    }

    /// The leader's answer to a question: its `NewLeadershipTerm` for this member.
    fn answer(&self, row: &Row, member: usize, leader: usize, sent_once: &[u32]) -> Option<u32> {
        let deliverable = &self.member(row, leader).deliverable;
        sent_once.iter().chain(deliverable).copied().find(|&id| {
            let message = self.message(id);
            let is_term = matches!(&message.body, Body::Peer(PeerMessage::NewLeadershipTerm(_)));
            message.to == member && is_term
        })
    }

    /// Adds the states after a ballot of `candidate`. A member can become candidate in any canvass,
    /// because the others' first position reports, for empty logs, may arrive late. If
    /// `with_introductions` is set, a report also names its sender's disk and known memberships.
    fn become_candidate(
        &mut self,
        found: &mut Successors,
        row: &Row,
        candidate: usize,
        with_introductions: bool,
    ) {
        let mark = found.mark();
        found.event_number += 1;
        let mut row = *row;
        let messages = self.startup_messages(&row, candidate, with_introductions);
        for key in messages.into_iter().map(EventKey::Deliver).chain([EventKey::Expire]) {
            if self.election_state(&row, candidate) != ElectionState::Canvass {
                break;
            }
            // The first outcome is the one without a crash. A crash that leaves the new candidate
            // term on disk equals a restart after a ballot without votes.
            let Some(first) = self.outcomes(&row, candidate, key).into_iter().next() else { break };
            self.extend_path(found, &row, &first);
            row = first.row;
        }
        if self.election_state(&row, candidate) == ElectionState::CandidateBallot {
            self.ballot(found, &row, candidate, 0);
        }
        found.rewind(mark);
    }

    /// Adds the states in which a vote request of `member` arrives. A member in a canvass requests
    /// votes only to force an election (V2 in docs/election.md).
    fn force_election(&mut self, found: &mut Successors, row: &Row, member: usize) {
        for voter in 0..self.setup.members {
            if let Some(request) = self.vote_request(row, member, voter) {
                self.expand_coarse_event(found, row, voter, EventKey::Deliver(request));
            }
        }
    }

    /// Continues a ballot with the members from `voter` on. Each receives the vote request or not,
    /// and its vote arrives or not. Then the ballot ends.
    fn ballot(&mut self, found: &mut Successors, row: &Row, candidate: usize, voter: usize) {
        if self.election_state(row, candidate) != ElectionState::CandidateBallot {
            self.come_to_rest(found, row);
            return;
        }
        if voter >= self.setup.members {
            for outcome in self.outcomes(row, candidate, EventKey::Expire) {
                self.expand_outcome(found, row, &outcome);
            }
            return;
        }
        self.ballot(found, row, candidate, voter + 1);
        if let Some(request) = self.vote_request(row, candidate, voter) {
            self.deliver_vote_request(found, row, (candidate, voter, request), true);
        }
    }

    /// The vote request of a candidate to a voter.
    fn vote_request(&self, row: &Row, candidate: usize, voter: usize) -> Option<u32> {
        self.messages_between(row, candidate, voter)
            .into_iter()
            .find(|&id| matches!(&self.message(id).body, Body::Peer(PeerMessage::RequestVote(_))))
    }

    /// Delivers a vote request, then continues the ballot. At the first request (`is_first`), a
    /// follower or leader only stops following or leading. It may vote at a second request.
    fn deliver_vote_request(
        &mut self,
        found: &mut Successors,
        row: &Row,
        ballot: (usize, usize, u32),
        is_first: bool,
    ) {
        let (candidate, voter, request) = ballot;
        for outcome in self.outcomes(row, voter, EventKey::Deliver(request)) {
            if outcome.row == *row && outcome.sent_once.is_empty() {
                continue;
            }
            if outcome.violation.is_some() {
                self.expand_outcome(found, row, &outcome);
                continue;
            }
            let mark = found.mark();
            let leaves = is_first && self.election_state(row, voter) != ElectionState::Canvass;
            self.extend_path(found, row, &outcome);
            let vote = self.vote(&outcome.row, voter, candidate, &outcome.sent_once);
            if let Some(next) = self.expire_timeouts(found, &outcome.row, voter) {
                self.ballot(found, &next, candidate, voter + 1);
                match vote {
                    Some(vote) => {
                        for counted in self.outcomes(&next, candidate, EventKey::Deliver(vote)) {
                            self.count_vote(found, &next, &counted, (candidate, voter));
                        }
                    }
                    None if leaves => self.deliver_vote_request(found, &next, ballot, false),
                    None => {}
                }
            }
            found.rewind(mark);
        }
    }

    /// Continues a ballot after a vote has arrived.
    fn count_vote(
        &mut self,
        found: &mut Successors,
        before: &Row,
        outcome: &Outcome,
        (candidate, voter): (usize, usize),
    ) {
        if outcome.violation.is_some() || outcome.label.crash_point > 0 {
            self.expand_outcome(found, before, outcome);
            return;
        }
        let mark = found.mark();
        self.extend_path(found, before, outcome);
        self.ballot(found, &outcome.row, candidate, voter + 1);
        found.rewind(mark);
    }

    /// The vote for the candidate, from a voter that has just received the request.
    fn vote(&self, row: &Row, voter: usize, candidate: usize, sent_once: &[u32]) -> Option<u32> {
        let deliverable = &self.member(row, voter).deliverable;
        deliverable.iter().chain(sent_once).copied().find(|&id| {
            let message = self.message(id);
            let is_vote = matches!(&message.body, Body::Peer(PeerMessage::Vote(vote)) if vote.vote);
            message.to == candidate && is_vote
        })
    }
}
