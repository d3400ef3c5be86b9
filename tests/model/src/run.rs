//! Handles one event at a member, and at once performs all actions that the consensus core requests
//! from its agent. The agent is the code that does the I/O for the core.
//!
//! The next event waits for three things: the requested records are on disk, the core has handled
//! the archive's immediate answers, and the core has read the log as far as it may. Only a crash
//! can come earlier: the member may crash before and after each write to its disk. So the state of
//! the disk is stored at each of these points.
//!
//! Ids such as P1 or H4 are rules of docs/internals/election.md.

use consensus::{
    ArchiveAction, ArchiveInput, ClusterSessionId, ElectionState, Input, KnownMemberships,
    LeadershipTermId, LogEvent, Outcome, PeerAction, PeerMessage, Persist, RecordingId, TermRecord,
};
use wire::position::Position;
use wire::time::{Nanos, Now};

use crate::message::{Body, Message};
use crate::node::{
    Agent, Disk, EPOCH, EXPIRY_NS, Entry, Event, Image, Node, Publication, Replication, Step,
    Steps, index_of, position_of,
};
use crate::setup::Setup;

/// Maximum number of ticks after an input. Usually fewer are enough: the ticks end once one of them
/// does not change the election state. The limit is for states that change in a cycle without end.
const TICKS_MAX: usize = 8;

/// A member that handles an event, and what it has done so far.
pub(crate) struct Run<'a> {
    setup: &'a Setup,
    pub(crate) node: Node,
    /// All messages sent so far.
    pub(crate) sends: Vec<Message>,
    /// Points at which a crash is possible. Each point has the state of the disk, and the number of
    /// messages that were sent up to that point.
    crash_points: Vec<(Disk, usize)>,
    /// The candidate term on disk before the event.
    candidate_before: i64,
    /// Description of the last violation, if there is one.
    pub(crate) violation: Option<String>,
}

impl<'a> Run<'a> {
    pub(crate) fn new(setup: &'a Setup, node: Node) -> Self {
        let candidate_before = node.disk.candidate_term;
        Self {
            setup,
            node,
            sends: Vec::new(),
            crash_points: Vec::new(),
            candidate_before,
            violation: None,
        }
    }

    /// Handles an event. Returns false if the event cannot happen in the present state.
    pub(crate) fn handle(&mut self, event: &Event) -> bool {
        match event {
            Event::Deliver(Message { body: Body::Peer(message), introduction, .. }) => {
                self.deliver(message, introduction.as_ref());
            }
            Event::Deliver(Message { body: Body::Replay { session, from }, .. }) => {
                return self.join_replay(*session, *from);
            }
            Event::Expire => {
                self.node.now += EXPIRY_NS;
                self.handle_and_tick(&Input::Tick);
            }
            Event::Restart => self.restart(self.node.is_alone, self.node.disk.clone()),
            Event::KeepLog => self.restart(false, self.node.disk.clone().kept(self.node.id)),
            // `false`: the member list no longer names only this member.
            Event::Grow => self.restart(false, self.node.disk.clone()),
            Event::LearnList => {
                let Some(next) = self.node.disk.lists.next() else { return false };
                self.node.disk.lists = next;
                self.node.pass_in_list();
                self.handle_and_tick(&Input::Tick);
            }
            Event::ProposeList => {
                self.node.core.handle(self.node.time(), Input::ProposeWantedMembers);
                self.handle_and_tick(&Input::Tick);
            }
            Event::ReplaceDisk => {
                // The new disk stores no membership. `None` would be wrong here, because it stands
                // for the initial membership: all configured members with their original disks.
                let memberships = Some(KnownMemberships::default());
                let replacements = self.node.disk.replacements + 1;
                // The other members pass the list on.
                let empty =
                    Disk { candidate_term: -1, lists: self.node.disk.lists, ..Disk::default() };
                self.restart(self.node.is_alone, Disk { replacements, memberships, ..empty });
            }
            Event::OlderCopy(length) => self.node = self.node.copy_of(self.setup, *length),
            Event::LoseDisk => self.node = Node::with_empty_disk(self.setup, self.node.id),
            Event::Corrupt(from) if self.node.disk.intact_entry(*from).is_none() => return false,
            Event::Corrupt(from) => {
                self.handle_archive_input(ArchiveInput::Rotten { position: position_of(*from) });
            }
            // The core takes no part in these.
            Event::Storage(_) => return false,
            Event::Repair(event) => {
                if !self.handle_repair_event(self.setup, *event) {
                    return false;
                }
            }
            Event::Snapshot => return self.take_snapshot(),
            Event::Append => return self.append_message(),
            Event::RecordOwn => return self.record_own_entry(),
            Event::WriteOwn => return self.write_own_entries(),
            Event::RecordRemote(entry) => self.record_entry(*entry),
            Event::Join => {
                let Some(image) = &mut self.node.agent.image else { return false };
                image.is_joined = true;
                let session_id = image.session;
                let position = self.node.core.status().log_position;
                self.handle_archive_input(ArchiveInput::ImageJoined { session_id, position });
            }
            Event::Close(is_end_of_stream) => {
                self.node.agent.image = None;
                let is_end_of_stream = *is_end_of_stream;
                self.handle_archive_input(ArchiveInput::ImageClosed { is_end_of_stream });
            }
        }
        // Ends a nomination at once, because a nomination is only a wait. During this wait,
        // messages have the same effect as in a canvass.
        if !self.setup.has_even_time
            && self.node.core.status().election_state == ElectionState::Nominate
        {
            self.node.now += EXPIRY_NS;
            self.handle_and_tick(&Input::Tick);
        }
        true
    }

    /// An introduction identifies the sender's disk and lists the memberships that the sender knows
    /// (docs/internals/safety.md).
    fn deliver(&mut self, message: &PeerMessage, introduction: Option<&consensus::Introduction>) {
        if let Some((from, introduction)) = Message::introduced_sender(message).zip(introduction) {
            self.node.core.handle(self.node.time(), Input::Introduction(from, introduction));
        }
        self.handle_and_tick(&Input::Peer(message.clone()));
    }

    fn restart(&mut self, is_alone: bool, disk: Disk) {
        self.node = Node::start_and_tick(self.setup, self.node.id, is_alone, disk);
    }

    /// The leader's replay arrives. Returns false if this member does not wait for that replay.
    fn join_replay(&mut self, session: i32, from: i64) -> bool {
        let Some(image) = &mut self.node.agent.image else { return false };
        if image.session != session || !image.is_replayed || image.is_joined {
            return false;
        }
        image.is_joined = true;
        let position = Position(from);
        self.handle_archive_input(ArchiveInput::ImageJoined { session_id: session, position });
        true
    }

    /// Stores a snapshot at the commit position. Returns false if nothing is committed, or a
    /// snapshot at that position or a later one exists.
    fn take_snapshot(&mut self) -> bool {
        let node = &mut self.node;
        let commit_position = node.core.status().commit_position;
        let Some(last_committed) = index_of(commit_position).checked_sub(1) else { return false };
        // The request for a snapshot is an entry that a leader has to record itself (L5).
        let Some(entry) = node.disk.log.get(last_committed) else { return false };
        if node.disk.snapshot.is_some_and(|(_, position)| position >= commit_position.0) {
            return false;
        }
        node.disk.snapshot = Some((i64::from(entry.term), commit_position.0));
        true
    }

    /// Appends a client's message. Returns false if this member is not a leader whose election is
    /// complete, or if the log has the maximum number of entries.
    fn append_message(&mut self) -> bool {
        let (leader, term) =
            (self.node.id as u8, self.node.core.status().leadership_term_id.0 as i8);
        let entries = self.setup.entries;
        let Some(publication) = &mut self.node.agent.publication else { return false };
        if publication.end() >= entries || !self.node.core.status().is_leading {
            return false;
        }
        publication.entries.push(Entry { term, leader });
        let position = position_of(publication.end());
        self.handle_and_tick(&Input::Appended(position));
        true
    }

    /// Records the next entry of the member's own publication. Returns false if there is no such
    /// entry, or the archive does not record the publication.
    fn record_own_entry(&mut self) -> bool {
        let node = &mut self.node;
        let Some(publication) =
            node.agent.publication.as_ref().filter(|_| node.agent.is_publication_recorded)
        else {
            return false;
        };
        let Some(entry) = publication.entry(node.disk.log.len()) else { return false };
        self.record_entry(entry);
        true
    }

    /// Writes the member's own publication without a sync. Returns false if that adds nothing.
    fn write_own_entries(&mut self) -> bool {
        let Node { agent, disk, core, .. } = &mut self.node;
        let end = agent.publication.as_ref().map_or(0, Publication::end);
        if !core.status().is_leading || end <= disk.log.len().max(agent.written) {
            return false;
        }
        agent.written = end;
        let now = self.node.time();
        self.node.core.handle(now, Input::Written(position_of(end)));
        self.handle_and_tick(&Input::Tick);
        true
    }

    /// Syncs what the archive has written, as it does before a recording stops.
    fn sync_written(&mut self) {
        let log = self.node.readable_log();
        while self.node.agent.written > 0 {
            self.add_crash_point();
            self.sync_entry(log[self.node.disk.log.len()]);
        }
    }

    fn sync_entry(&mut self, entry: Entry) {
        self.node.disk.log.push(entry);
        if self.node.agent.written <= self.node.disk.log.len() {
            self.node.agent.written = 0;
        }
        self.node.on_log_changed();
        self.add_crash_point();
    }

    /// Adds an entry to the recording.
    fn record_entry(&mut self, entry: Entry) {
        self.sync_entry(entry);
        let end = self.node.disk.log.len();
        self.handle_and_tick(&Input::Recorded(position_of(end)));
        if self.node.agent.replication.is_some_and(|replication| replication.stop <= end) {
            self.node.agent.replication = None;
            self.handle_archive_input(ArchiveInput::Replicated { position: position_of(end) });
        }
    }

    fn handle_archive_input(&mut self, input: ArchiveInput) {
        self.handle_and_tick(&Input::Archive(input));
    }

    /// Passes an input to the core, then ticks until the election state stays the same.
    pub(crate) fn handle_and_tick(&mut self, input: &Input<'_>) {
        self.handle_input(input);
        for _ in 0..TICKS_MAX {
            let state = self.node.core.status().election_state;
            self.handle_input(&Input::Tick);
            if self.node.core.status().election_state == state {
                break;
            }
        }
    }

    /// Passes an input to the core, then performs all actions that it requests.
    fn handle_input(&mut self, input: &Input<'_>) {
        let before = self.node.core.status().election_state;
        self.node.now += 1;
        let now = self.node.time();
        self.node.core.handle(now, input.clone());
        self.expire_candidate_timeouts(before);
        let mut is_busy = true;
        while is_busy && self.node.core.status().halted.is_none() {
            is_busy = self.drain_peers()
                | self.drain_archive()
                | self.drain_log()
                | self.read_next_entry();
        }
        // The loop ends early if the core halts. Records and messages may then still be queued.
        self.drain_peers();
    }

    /// If the member has just become candidate, advances its clock past all timeouts that began
    /// before the ballot.
    ///
    /// Some members wait before they become candidate, and some do not. This depends on member ids,
    /// reports and earlier failures, and the digest of a member does not contain all of these.
    /// With the advanced clock, a candidate that has waited and one that has not behave alike.
    fn expire_candidate_timeouts(&mut self, before: ElectionState) {
        let ballot = ElectionState::CandidateBallot;
        let is_new_candidate = before != ballot && self.node.core.status().election_state == ballot;
        // The clock is advanced only if the rule `vote_saved` is on. With this rule, the timeout of
        // the ballot begins later, once the candidate term is on disk. Without the rule, the
        // timeout has already begun, so an advanced clock would end the ballot at once.
        if is_new_candidate && self.setup.rules.vote_saved && !self.setup.has_even_time {
            self.node.now += EXPIRY_NS;
        }
    }

    /// Adds a point at which the member may crash.
    fn add_crash_point(&mut self) {
        self.crash_points.push((self.node.disk.clone(), self.sends.len()));
    }

    /// Writes the records and sends the messages that the core requests. Returns false if the core
    /// requests none.
    pub(crate) fn drain_peers(&mut self) -> bool {
        let mut actions = Vec::new();
        self.node.core.drain_peers(|action| {
            actions.push(action.clone());
            Outcome::Done
        });
        let is_busy = !actions.is_empty();
        for action in actions {
            match action {
                PeerAction::Persist(record) => self.persist(&record),
                // The model has no transfers.
                PeerAction::Transfer { .. } => {}
                PeerAction::Send { to, message } => {
                    self.check_vote(&message);
                    if let Some(text) = self.node.wrong_acknowledgement(&message) {
                        self.violation = Some(text);
                    }
                    let is_introducing = self.setup.has_introductions()
                        && Message::introduced_sender(&message).is_some();
                    let introduction =
                        is_introducing.then(|| self.node.core.status().introduction());
                    let body = Body::Peer(message);
                    self.sends.push(Message { to: to.0 as usize, body, introduction });
                }
            }
        }
        is_busy
    }

    /// Checks that a vote is on disk before it is sent (rule P1). Also checks that its term is
    /// higher than the candidate term before the event, so that this member cannot vote twice in a
    /// term (invariant I-12 in docs/internals/model-check.md). A request for votes counts as the
    /// candidate's vote for itself.
    fn check_vote(&mut self, message: &PeerMessage) {
        let term = match message {
            PeerMessage::RequestVote(m) => m.candidate_term_id.0,
            PeerMessage::Vote(m) if m.vote => m.candidate_term_id.0,
            _ => return,
        };
        let (id, on_disk) = (self.node.id, self.node.disk.candidate_term);
        if on_disk < term {
            self.violation = Some(format!(
                "P1: member {id} votes in term {term}, but the candidate term on disk is {on_disk}"
            ));
        } else if term <= self.candidate_before {
            self.violation = Some(format!("I-12: member {id} votes in term {term} again"));
        }
    }

    /// Writes a record to the disk. The member may crash before and after the write.
    fn persist(&mut self, record: &Persist) {
        self.add_crash_point();
        let terms = &mut self.node.disk.terms;
        match *record {
            Persist::CandidateTerm { term, .. } => self.node.disk.candidate_term = term.0,
            Persist::Term { term, base, gap_from } => {
                terms.push(TermRecord { term, base });
                // The record of the new term is written first. The records of skipped terms, which
                // have lower ids and no entries, are written after it (P2).
                for gap in gap_from.0..term.0 {
                    self.add_crash_point();
                    let term = LeadershipTermId(gap);
                    self.node.disk.terms.push(TermRecord { term, base });
                }
                self.node.disk.terms.sort_by_key(|record| record.term);
            }
            Persist::DropTerms { from } => {
                while self.node.disk.terms.last().is_some_and(|last| last.term >= from) {
                    self.node.disk.terms.pop();
                    self.add_crash_point();
                }
            }
            Persist::Loss(loss) => self.node.disk.loss = Some(loss),
            Persist::Regained => self.node.disk.loss = None,
            Persist::Memberships(ref memberships) => {
                self.node.disk.memberships = Some(memberships.clone())
            }
            Persist::EndTerm { .. } | Persist::Snapshot { .. } => {}
        }
        self.add_crash_point();
    }

    /// Performs all actions that the core requests from the archive. Returns false if there are
    /// none.
    fn drain_archive(&mut self) -> bool {
        let mut actions = Vec::new();
        self.node.core.drain_archive(|action| {
            actions.push(*action);
            Outcome::Done
        });
        let is_busy = !actions.is_empty();
        for action in actions {
            if let Some(answer) = self.perform(action) {
                self.handle_archive_input(answer);
            }
        }
        is_busy
    }

    /// Performs an action for the archive or the log. Returns the answer to the core, if the action
    /// completes at once and has an answer.
    ///
    /// The session id of a publication is its term + 1, so each term has its own. The replay of
    /// the member's own recording has the session id -5, which no publication has.
    fn perform(&mut self, action: ArchiveAction) -> Option<ArchiveInput> {
        let recorded = position_of(self.node.disk.log.len());
        let recording_id = RecordingId(0);
        let term = self.node.core.status().leadership_term_id.0;
        let agent = &mut self.node.agent;
        match action {
            ArchiveAction::LeaveLog => {
                self.sync_written();
                self.node.agent = Agent::default();
                let recorded = position_of(self.node.disk.log.len());
                return Some(ArchiveInput::LogLeft { recorded });
            }
            ArchiveAction::CreatePublication { position } => {
                let session = term as i32 + 1;
                let base = index_of(position);
                agent.publication = Some(Publication { session, base, entries: Vec::new() });
                return Some(ArchiveInput::PublicationReady { session_id: session });
            }
            ArchiveAction::RecordPublication => {
                agent.is_publication_recorded = true;
                return Some(ArchiveInput::RecordingStarted { recording_id, position: recorded });
            }
            ArchiveAction::StartReplay { from, .. } => {
                return Some(ArchiveInput::ImageJoined { session_id: -5, position: from });
            }
            ArchiveAction::Replicate { from_member, stop, .. } => {
                if recorded >= stop {
                    return Some(ArchiveInput::Replicated { position: recorded });
                }
                let (from, stop) = (from_member.0 as usize, index_of(stop));
                agent.replication = Some(Replication { from, stop, term });
            }
            ArchiveAction::Truncate { position } => {
                self.add_crash_point();
                self.node.disk.log.truncate(index_of(position));
                self.node.on_log_changed();
                self.add_crash_point();
                return Some(ArchiveInput::Truncated { position });
            }
            ArchiveAction::OpenLog { leader, session_id, is_catchup } => {
                agent.image = Some(Image {
                    leader: leader.0 as usize,
                    session: session_id,
                    is_replayed: is_catchup,
                    is_live: !is_catchup,
                    is_joined: false,
                    is_recorded: false,
                });
                return is_catchup.then_some(ArchiveInput::CatchupReady);
            }
            ArchiveAction::RecordImage => {
                agent.image.as_mut()?.is_recorded = true;
                return Some(ArchiveInput::RecordingStarted { recording_id, position: recorded });
            }
            ArchiveAction::AddLiveDestination => agent.image.as_mut()?.is_live = true,
            ArchiveAction::RemoveCatchupDestination => agent.image.as_mut()?.is_replayed = false,
            ArchiveAction::StartCatchup { member, from } => {
                if self.setup.has_late_stop_catchup() {
                    agent.replays.insert(member.0 as usize);
                }
                let session = agent.publication.as_ref()?.session;
                let body = Body::Replay { session, from: from.0 };
                let to = member.0 as usize;
                self.sends.push(Message { to, body, introduction: None });
            }
            ArchiveAction::StopCatchup { member } => {
                agent.replays.remove(&(member.0 as usize));
            }
            ArchiveAction::StopReplay | ArchiveAction::TakeSnapshot { .. } => {}
        }
        None
    }

    /// Appends the `NewLeadershipTerm` event as soon as the core requests it, if the log has room.
    /// Returns false if nothing was appended.
    fn drain_log(&mut self) -> bool {
        let node = &mut self.node;
        let term = node.core.status().leadership_term_id.0 as i8;
        let now = Now { mono: Nanos(node.now), epoch: EPOCH };
        let (entries, leader) = (self.setup.entries, node.id as u8);
        let Some(publication) = &mut node.agent.publication else { return false };
        let appended = node.core.drain_log(now, |_| {
            if publication.end() >= entries {
                return Outcome::BackPressured;
            }
            publication.entries.push(Entry { term, leader });
            Outcome::Appended(position_of(publication.end()))
        });
        appended > 0
    }

    /// Passes the next entry of the log to the core. Returns false if there is none, or if the core
    /// may not read it yet. The first entry of a term is its `NewLeadershipTerm` event.
    fn read_next_entry(&mut self) -> bool {
        let from = self.node.core.status().log_position;
        let next = index_of(from);
        if self.node.core.status().log_limit() <= from {
            return false;
        }
        let Some(&entry) = self.node.disk.log.get(next) else { return false };
        // Only a replay reads from the disk: the live log and a catch-up come from the leader.
        if self.node.disk.damaged.contains(&next) && self.node.core.status().log_end.is_some() {
            self.node.end_replay_at(next);
            return true;
        }
        let position = position_of(next + 1);
        let leadership_term_id = LeadershipTermId(i64::from(entry.term));
        let before = next.checked_sub(1).and_then(|last| self.node.disk.log.get(last));
        let event = if before.is_none_or(|before| before.term < entry.term) {
            LogEvent::NewLeadershipTerm {
                leadership_term_id,
                log_position: position,
                timestamp: EPOCH.as_millis(),
                term_base_log_position: from,
                time_unit: Some(0),
            }
        } else {
            let session = ClusterSessionId(1);
            LogEvent::SessionMessage { leadership_term_id, session, timestamp: EPOCH.as_millis() }
        };
        self.node.now += 1;
        let now = self.node.time();
        self.node.core.handle(now, Input::Log { position, event });
        true
    }

    /// Stores the messages that were sent only once, and that may arrive as long as the election
    /// state stays the same. Repeated messages are not stored: the core sends them at each tick.
    pub(crate) fn keep_phase_messages(&mut self) {
        let state = self.node.core.status().election_state;
        let is_no_candidate = self.node.core.status().loss.is_some()
            || self.node.core.status().repair().needed_hole.is_some();
        let may_still_arrive = |message: &&Message| {
            let Body::Peer(message) = &message.body else { return false };
            match message {
                // A member with a loss or a hole must not become candidate (H1, R3). But it sends
                // requests for votes in a canvass, to force an election (V2).
                PeerMessage::RequestVote(_) => {
                    state == ElectionState::CandidateBallot
                        || state == ElectionState::Canvass && is_no_candidate
                }
                PeerMessage::Vote(m) => m.vote && state == ElectionState::FollowerBallot,
                PeerMessage::CatchupPosition(_) => state == ElectionState::FollowerCatchupAwait,
                _ => false,
            }
        };
        let mut phase_messages: Vec<Message> =
            self.sends.iter().filter(may_still_arrive).cloned().collect();
        if phase_messages.is_empty() {
            phase_messages =
                self.node.agent.phase_messages.iter().filter(may_still_arrive).cloned().collect();
        }
        // A message of an earlier term belongs to an earlier ballot.
        let newest = phase_messages.iter().map(Message::term).max();
        phase_messages.retain(|message| Some(message.term()) == newest);
        self.node.agent.phase_messages = phase_messages;
    }

    /// Returns the results of the event: first the member after the complete event, then the member
    /// after a restart from each crash point. `before` is the disk before the event.
    ///
    /// Crash points with the same disk and the same number of sent messages count as one. Two kinds
    /// are left out: points with the old disk and no sent message, and points with the final disk.
    /// They add nothing, because [`Event::Restart`] before or after this event has the same result.
    ///
    /// Returns nothing if the event leads out of the bounds of the search.
    pub(crate) fn finish(mut self, before: &Disk) -> Steps {
        self.keep_phase_messages();
        let Run { setup, node, sends, crash_points, violation, .. } = self;
        if !node.is_within_bounds(setup) {
            return Vec::new();
        }
        let mut steps: Steps = Vec::new();
        let mut distinct_points: Vec<(Disk, usize)> = vec![(before.clone(), 0)];
        for point in crash_points {
            let is_new = point.0 != node.disk && !distinct_points.contains(&point);
            if setup.has_crashes && is_new {
                distinct_points.push(point);
            }
        }
        let (id, is_alone) = (node.id, node.is_alone);
        steps.push(Step { node, sends: sends.clone(), violation });
        for (disk, sent_count) in distinct_points.into_iter().skip(1) {
            let node = Node::start_and_tick(setup, id, is_alone, disk);
            let sends = sends.iter().take(sent_count).cloned().collect();
            steps.push(Step { node, sends, violation: None });
        }
        steps
    }
}
