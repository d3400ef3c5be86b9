//! One simulated node: its disk, an agent that works in steps, one service, one client.
//!
//! A log entry has 32 bytes, so the entry with the index n begins at the position 32 n. Variables
//! such as `due` and `restart_at` are numbers of steps.
//!
//! docs/internals/invariants.md explains the invariants, such as I-6, and
//! docs/internals/election.md the rules, such as H3.

mod delays;
mod holes;
mod loading;

use std::collections::{BTreeMap, BTreeSet};

use consensus::{
    Admit, ArchiveAction, ArchiveInput, ClientAction, ClientInput, ClusterSessionId, Config,
    Consensus, Control, CorrelationId, Incarnation, Ingress, Input, Introduction, KnownMemberships,
    LeadershipTermId, LogAction, LogEvent, Loss, MemberId, Outcome, PeerAction, PeerMessage,
    Persist, RecordingId, Recovery, ServiceAction, ServiceId, ServiceInput, SnapshotItem,
    TermRecord, Verdict,
};
use wire::position::Position;
use wire::time::Now;

use super::{Entry, Event, Stream, World, term};
pub use delays::{Costs, Delays, Dropped};
pub use holes::Fetch;

pub type Message = PeerMessage;

/// A [`SnapshotItem`] that owns its bytes. Each variant has the fields of the original in the same
/// order, except the message capacity, which the core does not read.
#[derive(Clone, Debug)]
pub enum Item {
    Module(i64, i64, i64),
    Session(i64, i64, i64, Option<consensus::CloseReason>, i32, String),
    Timer(i64, i64),
    Pending(i64, i64, i32),
    Message(i64, Vec<u8>),
}

impl Item {
    fn of(item: SnapshotItem<'_>) -> Self {
        match item {
            SnapshotItem::Module {
                next_session_id,
                next_service_session_id,
                log_service_session_id,
                ..
            } => Self::Module(next_session_id, next_service_session_id, log_service_session_id),
            SnapshotItem::Session {
                session,
                correlation_id,
                opened_log_position,
                close_reason,
                response_stream_id,
                response_channel,
            } => Self::Session(
                session.0,
                correlation_id.0,
                opened_log_position.0,
                close_reason,
                response_stream_id,
                response_channel.into(),
            ),
            SnapshotItem::Timer { correlation_id, deadline } => {
                Self::Timer(correlation_id.0, deadline)
            }
            SnapshotItem::Pending {
                next_service_session_id,
                log_service_session_id,
                service,
                ..
            } => Self::Pending(next_service_session_id, log_service_session_id, service.0),
            SnapshotItem::Message { session, payload } => Self::Message(session.0, payload.into()),
        }
    }

    fn view(&self) -> SnapshotItem<'_> {
        match self {
            Self::Module(next, service, log) => SnapshotItem::Module {
                next_session_id: *next,
                next_service_session_id: *service,
                log_service_session_id: *log,
                pending_message_capacity: 0,
            },
            Self::Session(session, correlation, opened, reason, stream, channel) => {
                SnapshotItem::Session {
                    session: ClusterSessionId(*session),
                    correlation_id: CorrelationId(*correlation),
                    opened_log_position: Position(*opened),
                    close_reason: *reason,
                    response_stream_id: *stream,
                    response_channel: channel,
                }
            }
            Self::Timer(id, deadline) => {
                SnapshotItem::Timer { correlation_id: CorrelationId(*id), deadline: *deadline }
            }
            Self::Pending(next, log, service) => SnapshotItem::Pending {
                next_service_session_id: *next,
                log_service_session_id: *log,
                pending_message_capacity: 0,
                service: ServiceId(*service),
            },
            Self::Message(session, payload) => {
                SnapshotItem::Message { session: ClusterSessionId(*session), payload }
            }
        }
    }
}

/// What a member has stored durably.
#[derive(Clone, Debug)]
pub struct Disk {
    pub terms: Vec<TermRecord>,
    /// The highest term in which the member voted, was candidate or followed a leader; -1 if none.
    pub candidate: i64,
    pub log: Vec<Entry>,
    /// Term, position, time and items of the newest snapshot.
    pub snapshot: Option<(i64, i64, i64, Vec<Item>)>,
    /// Index of the first corrupt entry in `log`.
    pub corrupt_from: Option<usize>,
    /// Indices of the damaged entries, which members repair.
    pub damaged: BTreeSet<usize>,
    /// The part of the log that was lost and is not recovered yet.
    pub loss: Option<Loss>,
    pub incarnation: Incarnation,
    /// The memberships that may be in force; `None` if the disk comes from a version that did not
    /// store them.
    pub known: Option<KnownMemberships>,
    /// The disk that this one replaced, until the cluster has recovered from the replacement.
    pub former: Option<Box<Self>>,
}

impl Disk {
    /// The disk of a member that was never started.
    pub fn empty(incarnation: Incarnation) -> Self {
        Self {
            terms: Vec::new(),
            candidate: -1,
            log: Vec::new(),
            snapshot: None,
            corrupt_from: None,
            damaged: BTreeSet::new(),
            loss: None,
            incarnation,
            former: None,
            // The first disks have `None`, like those of a version that did not store memberships:
            // the configured members then count as the first membership.
            known: (incarnation != Incarnation::FIRST).then(KnownMemberships::default),
        }
    }

    pub fn is_corrupt(&self) -> bool {
        self.corrupt_from.is_some_and(|from| from < self.log.len())
    }

    /// The entry at this index, unless it is corrupt or damaged.
    fn intact_entry(&self, at: usize) -> Option<&Entry> {
        let is_intact =
            self.corrupt_from.is_none_or(|from| at < from) && !self.damaged.contains(&at);
        self.log.get(at).filter(|_| is_intact)
    }

    /// Whether the member had acknowledged the entry at this index before it lost a part of its
    /// log. False if it has lost nothing.
    pub fn has_lost(&self, at: usize, entry: &Entry) -> bool {
        self.loss
            .is_some_and(|loss| entry.term <= loss.term.0 && at as i64 * 32 < loss.acknowledged.0)
    }

    fn truncate(&mut self, position: Position) {
        self.log.truncate(position.0 as usize / 32);
        self.damaged.retain(|&at| at < self.log.len());
        self.corrupt_from = self.corrupt_from.filter(|_| self.is_corrupt());
    }

    /// Checks the whole log before the member starts, as the archive does. If the log is corrupt,
    /// stores the loss (H3).
    fn find_corruption(&mut self) {
        let Some(from) = self.corrupt_from.filter(|_| self.is_corrupt()) else { return };
        let loss = Loss {
            cut: Some(Position(from as i64 * 32)),
            term: self.terms.iter().map(|record| record.term).max().unwrap_or_else(|| term(-1)),
            acknowledged: Position(self.log.len() as i64 * 32),
        };
        self.loss = Some(self.loss.map_or(loss, |known| known.and(loss)));
    }

    /// Whether this disk or a disk that it replaced has the entry, or had it before a loss.
    pub fn held(&self, at: usize, entry: &Entry) -> bool {
        self.log.get(at) == Some(entry)
            || self.has_lost(at, entry)
            || self.former.as_ref().is_some_and(|former| former.held(at, entry))
    }

    fn is_in_membership(&self) -> bool {
        let settled = self.known.as_ref().and_then(|known| known.settled.as_ref());
        settled.is_some_and(|it| it.seats.iter().any(|seat| seat.incarnation == self.incarnation))
    }

    /// Forgets the replaced disk once three conditions hold: the settled membership
    /// (docs/internals/safety.md) includes this disk, this disk has at least `committed`
    /// entries, and its newest term is not older than that of the replaced disk.
    pub fn forget_former(&mut self, committed: usize) {
        let is_in_membership = self.is_in_membership();
        let newest = |disk: &Self| disk.terms.iter().map(|record| record.term).max();
        let has_terms = self.former.as_ref().is_none_or(|former| newest(self) >= newest(former));
        if is_in_membership && has_terms && self.log.len() >= committed {
            self.former = None;
        }
    }

    /// Where a term begins; a term without a record begins where the next one does. If this disk
    /// has no record of either, the replaced disk may have one.
    fn base_of(&self, term: LeadershipTermId) -> Option<Position> {
        let records = self.terms.iter().filter(|record| record.term >= term);
        let base = records.min_by_key(|record| record.term).map(|record| record.base);
        base.or_else(|| self.former.as_ref()?.base_of(term))
    }
}

/// A follower's image of the log of a leader.
#[derive(Clone, Debug)]
struct Image {
    /// Session id of the leader's stream.
    session: i32,
    /// Whether the image begins with a replay from the leader's disk.
    is_catchup: bool,
    /// Whether the image also receives the live stream of the leader.
    is_live: bool,
    /// Whether data can arrive.
    is_joined: bool,
    is_recorded: bool,
}

/// State that is lost when the process ends.
#[derive(Clone, Debug, Default)]
struct Agent {
    /// Session id of the log that the node publishes as the leader: its own stream.
    stream: Option<i32>,
    /// Whether the archive records the node's own stream.
    is_recording_own: bool,
    /// The image of the log that the node reads as a follower.
    image: Option<Image>,
    is_replaying: bool,
    /// Leader and stop position of the replication, as member index and entry index.
    replication: Option<(usize, usize)>,
    /// Completions of archive actions, each with the step at which it arrives.
    completions: Vec<(u64, ArchiveInput)>,
    /// Acknowledgements of the service: step at which each arrives, log position, relevant id.
    acks: Vec<(u64, i64, i64)>,
    /// Items of the last snapshot that the consensus module took.
    snapshot_items: Option<Vec<Item>>,
    recorder: delays::Recorder,
}

#[derive(Clone, Debug, Default)]
struct Service {
    /// Number of log entries that the service has read.
    position: usize,
    /// Id of the next acknowledgement.
    ack_id: i64,
    offered: u64,
}

pub struct Node {
    pub index: usize,
    pub config: Config,
    pub disk: Disk,
    /// `None` while the node is down.
    pub core: Option<Box<Consensus>>,
    agent: Agent,
    service: Service,
    pub delays: Delays,
    process: delays::Process,
    /// When a node that is down starts again; `u64::MAX` if it was removed from the cluster.
    pub restart_at: u64,
    /// The open session of the client that sends to this node.
    session: Option<i64>,
}

impl Node {
    pub fn new(index: usize, config: Config) -> Self {
        Self {
            index,
            config,
            disk: Disk::empty(Incarnation::FIRST),
            core: None,
            agent: Agent::default(),
            service: Service::default(),
            delays: Delays::default(),
            process: delays::Process::default(),
            restart_at: 0,
            session: None,
        }
    }

    pub fn term(&self) -> i64 {
        self.core.as_ref().map_or(-1, |core| core.status().leadership_term_id.0)
    }

    pub fn describe(&self) -> String {
        let Some(core) = &self.core else { return format!("{} is not running", self.index) };
        format!(
            "{} {:?} {:?} term {} log term {} append {} log {} commit {} leader {:?} disk {} \
             halt {:?} service {} image {:?} completions {:?} state {:?} obstacle {:?} \
             stall {:?}",
            self.index,
            core.status().election_state,
            core.status().role,
            core.status().leadership_term_id.0,
            core.status().terms.last().0,
            core.status().append_position.0,
            core.status().log_position.0,
            core.status().commit_position.0,
            core.status().leader,
            self.disk.log.len() * 32,
            core.status().halted,
            self.service.position * 32,
            self.agent.image,
            self.agent.completions,
            core.status().module_state,
            core.status().obstacle(),
            core.status().health().stall,
        )
    }

    /// Starts the node from its disk. In half of the starts the archive has checked the log before;
    /// otherwise it finds a corrupt entry while the node runs.
    pub fn start(&mut self, seed: u64, now: Now) {
        if seed.is_multiple_of(2) {
            self.disk.find_corruption();
        }
        let snapshot = self.disk.snapshot.clone();
        let recovery = Recovery {
            terms: self.disk.terms.clone(),
            candidate_term: term(self.disk.candidate),
            recorded: Position(self.disk.log.len() as i64 * 32),
            recording_id: RecordingId(0),
            snapshot: snapshot.as_ref().map(|(t, p, at, _)| (term(*t), Position(*p), *at)),
            loss: self.disk.loss,
            incarnation: self.disk.incarnation,
            known: self.disk.known.clone(),
        };
        let mut core = Consensus::new(self.config.clone(), &recovery, seed, now);
        self.agent = Agent::default();
        self.service = Service::default();
        self.process = delays::Process::default();
        self.session = None;
        let mut position = 0;
        if let Some((_, at, _, items)) = &snapshot {
            for item in items {
                assert!(core.restore(item.view()), "snapshot item {item:?}");
            }
            position = *at;
        }
        self.service.position = position as usize / 32;
        // The service acknowledges its start. A relevant id of -1 would mean that the start failed.
        self.agent.acks.push((0, position, 1));
        self.core = Some(Box::new(core));
    }

    pub fn crash(&mut self) {
        self.core = None;
        self.agent = Agent::default();
    }

    fn complete(&mut self, due: u64, input: ArchiveInput) {
        self.agent.completions.push((due, input));
    }

    /// An entry that this node can read: from its disk, or as the leader from its own stream.
    fn entry(&self, at: usize, streams: &BTreeMap<i32, Stream>) -> Option<Entry> {
        let unrecorded = || {
            let stream = streams.get(&self.agent.stream?)?;
            stream.entries.get(at.checked_sub(stream.base)?)
        };
        self.disk.log.get(at).or_else(unrecorded).cloned()
    }
}

impl World {
    fn core(&mut self, index: usize) -> Option<&mut Consensus> {
        self.nodes[index].core.as_deref_mut()
    }

    pub fn introduce(&mut self, index: usize, from: usize, introduction: &Introduction) {
        let now = self.now();
        if let Some(core) = self.core(index) {
            core.handle(now, Input::Introduction(MemberId(from as i32), introduction));
        }
    }

    pub fn receive(&mut self, index: usize, message: Message) {
        self.feed(index, Input::Peer(message));
    }

    pub fn control(&mut self, index: usize, control: Control) {
        let now = self.now();
        if let Some(core) = self.core(index) {
            core.handle(now, Input::Control(control));
        }
    }

    fn feed(&mut self, index: usize, input: Input<'_>) {
        let now = self.now();
        let Some(core) = self.core(index) else { return };
        let before = core.status().election_state;
        core.handle(now, input);
        let after = core.status().election_state;
        if before != after {
            self.transitions.insert((before, after));
        }
    }

    /// One duty cycle of the agent. It ends early if the node crashes.
    pub fn step_node(&mut self, index: usize) {
        self.step_load(index);
        self.feed_completions(index);
        self.find_corruption(index);
        self.find_holes(index);
        self.step_archive(index);
        self.read_log(index);
        self.step_service(index);
        self.feed(index, Input::Tick);
        if !self.drain_peers(index) {
            return;
        }
        self.drain_archive(index);
        self.drain_services(index);
        self.drain_clients(index);
        self.drain_log(index);
        if self.workload {
            self.step_client(index);
        }
        self.check_invariants(index);
    }

    fn feed_completions(&mut self, index: usize) {
        let step = self.step;
        let due: Vec<ArchiveInput> = {
            let completions = &mut self.nodes[index].agent.completions;
            let due = completions.iter().filter(|(at, _)| *at <= step).map(|&(_, input)| input);
            let due = due.collect();
            completions.retain(|(at, _)| *at > step);
            due
        };
        for input in due {
            self.feed(index, Input::Archive(input));
        }
    }

    /// Lets the archive of a running node find a corrupt entry after a random time.
    fn find_corruption(&mut self, index: usize) {
        let disk = &self.nodes[index].disk;
        let Some(from) = disk.corrupt_from.filter(|_| disk.is_corrupt()) else { return };
        if self.dice.one_in(30) {
            let position = Position(from as i64 * 32);
            self.feed(index, Input::Archive(ArchiveInput::Rotten { position }));
        }
    }

    fn step_archive(&mut self, index: usize) {
        let entries_max = self.dice.below(4) as usize;
        self.record_own(index, entries_max);
        self.record_image(index, entries_max);
        self.replicate(index, entries_max);
        let recorded = Position(self.nodes[index].disk.log.len() as i64 * 32);
        let is_recording = {
            let agent = &self.nodes[index].agent;
            agent.is_recording_own
                || agent.image.as_ref().is_some_and(|image| image.is_recorded)
                || agent.replication.is_some()
        };
        if is_recording {
            self.feed(index, Input::Recorded(recorded));
        }
    }

    /// Records up to `entries_max` further entries of the node's own stream.
    fn record_own(&mut self, index: usize, entries_max: usize) {
        let node = &mut self.nodes[index];
        if !node.agent.is_recording_own {
            return;
        }
        let Some(stream) = node.agent.stream.and_then(|session| self.streams.get(&session)) else {
            return;
        };
        let recorded_count = node.disk.log.len() - stream.base;
        node.disk.log.extend(stream.entries.iter().skip(recorded_count).take(entries_max).cloned());
    }

    /// Lets the image join or close, or records up to `entries_max` further entries of it.
    fn record_image(&mut self, index: usize, entries_max: usize) {
        let Some(image) = self.nodes[index].agent.image.clone() else { return };
        let Some(stream) = self.streams.get(&image.session) else { return };
        let (leader, is_end_of_stream) = (stream.leader, stream.is_end_of_stream);
        if self.cut[leader][index] {
            return;
        }
        if stream.is_closed {
            if image.is_joined && self.dice.one_in(10) {
                let due = self.step + 1;
                self.nodes[index].agent.image = None;
                let input = ArchiveInput::ImageClosed { is_end_of_stream };
                self.nodes[index].complete(due, input);
            }
            return;
        }
        if !image.is_joined {
            // An image with a replay joins when the leader starts the replay.
            if !image.is_catchup {
                let end = (stream.base + stream.entries.len()) as i64 * 32;
                let (due, session_id) = (self.step + 1, image.session);
                let position = Position(end);
                let node = &mut self.nodes[index];
                if let Some(image) = &mut node.agent.image {
                    image.is_joined = true;
                }
                node.complete(due, ArchiveInput::ImageJoined { session_id, position });
            }
            return;
        }
        if !image.is_recorded {
            return;
        }
        for _ in 0..entries_max {
            let at = self.nodes[index].disk.log.len();
            let from_stream =
                at.checked_sub(stream.base).and_then(|offset| stream.entries.get(offset));
            let from_disk = self.nodes[leader].disk.intact_entry(at);
            let entry = if image.is_live { from_stream.or(from_disk) } else { from_disk };
            let Some(entry) = entry.cloned() else { return };
            self.nodes[index].disk.log.push(entry);
        }
    }

    /// Copies further entries from another member's disk, until the stop position is reached.
    fn replicate(&mut self, index: usize, entries_max: usize) {
        let Some((leader, stop)) = self.nodes[index].agent.replication else { return };
        if self.cut[leader][index] || self.nodes[leader].core.is_none() {
            return;
        }
        for _ in 0..=entries_max {
            let at = self.nodes[index].disk.log.len();
            if at >= stop {
                let position = Position(at as i64 * 32);
                let due = self.step + 1;
                self.nodes[index].agent.replication = None;
                self.nodes[index].complete(due, ArchiveInput::Replicated { position });
                return;
            }
            let Some(entry) = self.nodes[leader].disk.intact_entry(at).cloned() else { return };
            self.nodes[index].disk.log.push(entry);
        }
    }

    /// Reads recorded entries and passes them to the core, at most 200 in a step. The core limits
    /// how far the log may be read, and each event may change this limit.
    fn read_log(&mut self, index: usize) {
        for _ in 0..200 {
            let Some(core) = &self.nodes[index].core else { return };
            let at = core.status().log_position.0 as usize / 32;
            if core.status().log_limit().0 as usize / 32 <= at {
                return;
            }
            if self.nodes[index].disk.corrupt_from.is_some_and(|from| from <= at) {
                return;
            }
            // Only a replay reads from the disk.
            if core.status().log_end.is_some() && self.nodes[index].disk.damaged.contains(&at) {
                let closed = ArchiveInput::ImageClosed { is_end_of_stream: true };
                return self.feed(index, Input::Archive(closed));
            }
            let Some(entry) = self.nodes[index].disk.log.get(at).cloned() else {
                self.check.fail(format!("the log limit of {index} is beyond its recording"));
                return;
            };
            let position = Position((at as i64 + 1) * 32);
            let (leadership_term_id, timestamp) = (term(entry.term), entry.time);
            let event = match entry.event {
                Event::Message { session } => LogEvent::SessionMessage {
                    leadership_term_id,
                    session: ClusterSessionId(session),
                    timestamp,
                },
                Event::Timer { id } => LogEvent::Timer {
                    leadership_term_id,
                    correlation_id: CorrelationId(id),
                    timestamp,
                },
                Event::Open { session, correlation } => LogEvent::SessionOpen {
                    leadership_term_id,
                    correlation_id: CorrelationId(correlation),
                    session: ClusterSessionId(session),
                    timestamp,
                    response_stream_id: 102,
                    response_channel: "aeron:udp?endpoint=client:1",
                    principal: b"p",
                },
                Event::Close { session, reason } => LogEvent::SessionClose {
                    leadership_term_id,
                    session: ClusterSessionId(session),
                    timestamp,
                    reason,
                },
                Event::Action { action, flags } => LogEvent::ClusterAction {
                    leadership_term_id,
                    log_position: position,
                    timestamp,
                    action,
                    flags,
                },
                Event::Term { base } => LogEvent::NewLeadershipTerm {
                    leadership_term_id,
                    log_position: position,
                    timestamp,
                    term_base_log_position: Position(base),
                    // Milliseconds.
                    time_unit: Some(0),
                },
            };
            self.feed(index, Input::Log { position, event });
        }
    }

    /// Steps the service: it reads the committed log, schedules timers, offers messages and sends
    /// acknowledgements.
    fn step_service(&mut self, index: usize) {
        let step = self.step;
        let acks: Vec<(u64, i64, i64)> = {
            let acks = &mut self.nodes[index].agent.acks;
            let due = acks.iter().filter(|(at, ..)| *at <= step).copied().collect();
            acks.retain(|(at, ..)| *at > step);
            due
        };
        for (_, position, relevant_id) in acks {
            let ack_id = self.nodes[index].service.ack_id;
            self.nodes[index].service.ack_id += 1;
            let log_position = Position(position);
            let service = ServiceId(0);
            let ack = ServiceInput::Ack { service, ack_id, log_position, relevant_id };
            self.feed(index, Input::Service(ack));
        }
        for _ in 0..self.dice.below(30) {
            let Some(core) = &self.nodes[index].core else { return };
            let at = self.nodes[index].service.position;
            if core.status().commit_position.0 as usize / 32 <= at {
                return;
            }
            let entry = self.nodes[index].entry(at, &self.streams);
            // After a loss the commit position may be beyond the end of the log.
            if self.nodes[index].disk.loss.is_some() && entry.is_none() {
                return;
            }
            let Some(entry) = entry else {
                self.check.fail(format!("I-6: service of {index} cannot read {at}"));
                return;
            };
            self.nodes[index].service.position += 1;
            self.apply_to_service(index, at, &entry);
        }
    }

    /// Lets the service react to an entry: it schedules a timer or offers a message for some of the
    /// clients' messages, and it acknowledges snapshots.
    fn apply_to_service(&mut self, index: usize, at: usize, entry: &Entry) {
        match entry.event {
            Event::Message { session } if session > 0 => {
                if entry.number.is_multiple_of(5) {
                    let correlation_id = CorrelationId(entry.number as i64);
                    let deadline = entry.time + 100;
                    let asked_at = None;
                    let timer = ServiceInput::ScheduleTimer { correlation_id, deadline, asked_at };
                    self.feed(index, Input::Service(timer));
                }
                if entry.number.is_multiple_of(7) {
                    let payload = &entry.number.to_le_bytes();
                    let offered = ServiceInput::Offered { service: ServiceId(0), payload };
                    self.feed(index, Input::Service(offered));
                }
            }
            // Action 2 is a snapshot, and flags 0 mean that all members take it. 77 stands for the
            // id of the recording with the service's part.
            Event::Action { action: 2, flags: 0 } => {
                let due = self.step + self.dice.below(6);
                self.nodes[index].agent.acks.push((due, (at as i64 + 1) * 32, 77));
            }
            _ => {}
        }
    }

    /// Performs the actions for peers. Returns false if the node has crashed.
    fn drain_peers(&mut self, index: usize) -> bool {
        // The node crashes after this number of actions, if there are more.
        let crash_after =
            if self.dice.one_in(self.faults.torn_one_in) { self.dice.below(4) } else { u64::MAX };
        let Some(mut core) = self.nodes[index].core.take() else { return false };
        let (mut count, mut sends, mut is_torn) = (0, Vec::new(), false);
        let (step, Node { disk, agent, delays, process, .. }) = (self.step, &mut self.nodes[index]);
        let items = agent.snapshot_items.as_deref().unwrap_or_default();
        let check = &mut self.check;
        let digest = &mut self.digest;
        core.drain_peers(|action| {
            if let PeerAction::Transfer { to, message } = action {
                process.transfers.push((*to, *message));
                return Outcome::Done;
            }
            digest.add(action);
            if count >= crash_after {
                is_torn = true;
                return Outcome::BackPressured;
            }
            count += 1;
            match action {
                PeerAction::Persist(record) => {
                    if step < *process.record_since.get_or_insert(step) + delays.sync {
                        return Outcome::BackPressured;
                    }
                    process.record_since = None;
                    is_torn |= persist(disk, record, items, count + 1 >= crash_after);
                    if is_torn {
                        return Outcome::BackPressured;
                    }
                }
                PeerAction::Send { to, message } => {
                    if let PeerMessage::Vote(vote) = message
                        && vote.vote
                    {
                        let candidate = vote.candidate_member_id.0;
                        let voter = (index, disk.incarnation);
                        check.voted(voter, vote.candidate_term_id.0, candidate, disk.candidate);
                    }
                    if let PeerMessage::RequestVote(m) = message {
                        let own = index as i32;
                        let voter = (index, disk.incarnation);
                        check.voted(voter, m.candidate_term_id.0, own, disk.candidate);
                    }
                    sends.push((to.0 as usize, message.clone()));
                }
                PeerAction::Transfer { .. } => {}
            }
            Outcome::Done
        });
        let is_introducing = sends.iter().any(|(_, message)| message.is_introducing());
        let introduction = is_introducing.then(|| core.status().introduction());
        self.nodes[index].core = Some(core);
        for (to, mut message) in sends {
            if let PeerMessage::CatchupPosition(m) = &mut message {
                m.catchup_endpoint = format!("node{index}:1");
            }
            let introduction = introduction.as_ref().filter(|_| message.is_introducing());
            self.send(index, to, introduction, &message);
        }
        if is_torn {
            self.check.totals.torn += 1;
            self.crash(index);
        }
        !is_torn
    }

    fn drain_archive(&mut self, index: usize) {
        let Some(mut core) = self.nodes[index].core.take() else { return };
        let mut actions = Vec::new();
        let digest = &mut self.digest;
        core.drain_archive(|action| {
            digest.add(action);
            actions.push(*action);
            Outcome::Done
        });
        self.nodes[index].core = Some(core);
        for action in actions {
            self.perform_archive(index, action);
        }
    }

    #[allow(clippy::too_many_lines)] // One match arm for each action.
    fn perform_archive(&mut self, index: usize, action: ArchiveAction) {
        let due = self.step + 1 + self.dice.below(5);
        let recorded = Position(self.nodes[index].disk.log.len() as i64 * 32);
        let recording_id = RecordingId(0);
        match action {
            // The agent drops everything that belongs to the log. Acknowledgements of the service
            // and the completion of a snapshot still arrive.
            ArchiveAction::LeaveLog => {
                let agent = &mut self.nodes[index].agent;
                if let Some(stream) = agent.stream.and_then(|id| self.streams.get_mut(&id)) {
                    (stream.is_closed, stream.is_end_of_stream) = (true, true);
                }
                let (acks, items) = (std::mem::take(&mut agent.acks), agent.snapshot_items.take());
                let snapshot_completions = agent
                    .completions
                    .iter()
                    .copied()
                    .filter(|(_, input)| matches!(input, ArchiveInput::SnapshotTaken { .. }));
                let completions = snapshot_completions.collect();
                *agent = Agent { acks, completions, snapshot_items: items, ..Agent::default() };
                self.nodes[index].session = None;
                self.nodes[index].complete(due, ArchiveInput::LogLeft { recorded });
            }
            ArchiveAction::CreatePublication { position } => {
                let session_id = self.next_session;
                self.next_session += 1;
                let base = position.0 as usize / 32;
                let stream = Stream {
                    leader: index,
                    base,
                    entries: Vec::new(),
                    is_closed: false,
                    is_end_of_stream: false,
                };
                self.streams.insert(session_id, stream);
                self.nodes[index].agent.stream = Some(session_id);
                self.nodes[index].complete(due, ArchiveInput::PublicationReady { session_id });
            }
            ArchiveAction::RecordPublication => {
                self.nodes[index].agent.is_recording_own = true;
                let input = ArchiveInput::RecordingStarted { recording_id, position: recorded };
                self.nodes[index].complete(due, input);
            }
            ArchiveAction::StartReplay { from, .. } => {
                self.nodes[index].agent.is_replaying = true;
                // Any session id will do, because the service reads the log without an image.
                let input = ArchiveInput::ImageJoined { session_id: -5, position: from };
                self.nodes[index].complete(due, input);
            }
            ArchiveAction::StopReplay => self.nodes[index].agent.is_replaying = false,
            ArchiveAction::Replicate { from_member, stop, .. } => {
                let stop = stop.0 as usize / 32;
                self.nodes[index].agent.replication = Some((from_member.0 as usize, stop));
            }
            ArchiveAction::Truncate { position } => {
                self.check_truncation(index, position);
                self.nodes[index].disk.truncate(position);
                self.nodes[index].complete(due, ArchiveInput::Truncated { position });
            }
            ArchiveAction::OpenLog { session_id, is_catchup, .. } => {
                self.nodes[index].agent.image = Some(Image {
                    session: session_id,
                    is_catchup,
                    is_live: !is_catchup,
                    is_joined: false,
                    is_recorded: false,
                });
                if is_catchup {
                    self.nodes[index].complete(due, ArchiveInput::CatchupReady);
                }
            }
            ArchiveAction::RecordImage => {
                let input = ArchiveInput::RecordingStarted { recording_id, position: recorded };
                self.nodes[index].complete(due, input);
                if let Some(image) = &mut self.nodes[index].agent.image {
                    image.is_recorded = true;
                }
            }
            ArchiveAction::AddLiveDestination => {
                if let Some(image) = &mut self.nodes[index].agent.image {
                    image.is_live = true;
                }
            }
            ArchiveAction::StartCatchup { member, from } => {
                self.start_catchup(index, member, from, due);
            }
            ArchiveAction::RemoveCatchupDestination => {
                if let Some(image) = &mut self.nodes[index].agent.image {
                    image.is_catchup = false;
                }
            }
            ArchiveAction::StopCatchup { .. } => {}
            ArchiveAction::TakeSnapshot { position, .. } => {
                let mut items = Vec::new();
                if let Some(core) = &self.nodes[index].core {
                    core.snapshot(|item| items.push(Item::of(item)));
                }
                let texts = items.iter().map(|item| format!("{item:?}")).collect();
                self.check.snapshot(position.0, texts);
                self.nodes[index].agent.snapshot_items = Some(items);
                // Any id will do, because a restart restores the items from the disk.
                let recording_id = Some(RecordingId(78));
                self.nodes[index].complete(due, ArchiveInput::SnapshotTaken { recording_id });
            }
        }
    }

    /// Starts the leader's replay to the follower `member`, whose image then joins.
    fn start_catchup(&mut self, index: usize, member: MemberId, from: Position, due: u64) {
        let stream = self.nodes[index].agent.stream;
        let follower = &mut self.nodes[member.0 as usize];
        let Some(image) = &mut follower.agent.image else { return };
        if Some(image.session) == stream && image.is_catchup && !image.is_joined {
            image.is_joined = true;
            let session_id = image.session;
            follower.complete(due, ArchiveInput::ImageJoined { session_id, position: from });
        }
    }

    fn drain_services(&mut self, index: usize) {
        let Some(mut core) = self.nodes[index].core.take() else { return };
        let mut actions = Vec::new();
        let digest = &mut self.digest;
        core.drain_services(|action| {
            digest.add(action);
            actions.push(*action);
            Outcome::Done
        });
        self.nodes[index].core = Some(core);
        for action in actions {
            if let ServiceAction::JoinLog { from, .. } = action {
                let due = self.step + 1 + self.dice.below(5);
                // The core ignores the relevant id of this acknowledgement.
                self.nodes[index].agent.acks.push((due, from.0, -1));
                self.nodes[index].agent.acks.sort_by_key(|(at, ..)| *at);
            }
        }
    }

    /// Performs the actions for clients, and follows which session is open. Every connection and
    /// every authentication succeeds.
    fn drain_clients(&mut self, index: usize) {
        let Some(mut core) = self.nodes[index].core.take() else { return };
        let now = self.now();
        let (mut connect, mut authenticate) = (Vec::new(), Vec::new());
        let session = &mut self.nodes[index].session;
        let digest = &mut self.digest;
        core.drain_clients(|id, action| {
            digest.add(&(id, action));
            match action {
                ClientAction::Connect { .. } => connect.push(id),
                ClientAction::Authenticate { .. } => authenticate.push(id),
                ClientAction::NewLeader { .. } => *session = Some(id.0),
                ClientAction::Event { code: consensus::EventCode::Ok, .. } => *session = Some(id.0),
                ClientAction::Disconnect if *session == Some(id.0) => *session = None,
                _ => {}
            }
            Outcome::Done
        });
        for id in connect {
            core.handle(now, Input::Client(ClientInput::Connected(id)));
        }
        for id in authenticate {
            core.handle(now, Input::Authenticated(id, Verdict::Accepted { principal: b"p" }));
        }
        self.nodes[index].core = Some(core);
    }

    /// Appends the core's log entries to the node's own stream. The publication accepts a random
    /// number of them in each step.
    fn drain_log(&mut self, index: usize) {
        if self.dice.one_in(5) {
            return;
        }
        let Some(mut core) = self.nodes[index].core.take() else { return };
        let now = self.now();
        let stream =
            self.nodes[index].agent.stream.and_then(|session| self.streams.get_mut(&session));
        if let Some(stream) = stream {
            let mut room = self.dice.below(6);
            let next_number = &mut self.next_number;
            let digest = &mut self.digest;
            core.drain_log(now, |action| {
                digest.add(action);
                if room == 0 {
                    return Outcome::BackPressured;
                }
                room -= 1;
                let entry = entry_of(action, *next_number);
                *next_number += 1;
                stream.entries.push(entry);
                Outcome::Appended(Position((stream.base + stream.entries.len()) as i64 * 32))
            });
        }
        self.nodes[index].core = Some(core);
    }

    /// A client of the current leader: connects, sends messages, disconnects.
    fn step_client(&mut self, index: usize) {
        let now = self.now();
        let Some(mut core) = self.nodes[index].core.take() else { return };
        let term = core.status().leadership_term_id;
        if core.status().is_leading {
            match self.nodes[index].session {
                None if self.dice.one_in(20) => {
                    let correlation_id = CorrelationId(self.next_correlation);
                    self.next_correlation += 1;
                    let connect = Ingress::Connect {
                        correlation_id,
                        response_stream_id: 102,
                        // Version 0.3.0.
                        version: 768,
                        response_channel: "aeron:udp?endpoint=client:1",
                        credentials: b"",
                    };
                    core.handle(now, Input::Ingress(connect));
                }
                Some(session) if self.dice.one_in(100) => {
                    let session = ClusterSessionId(session);
                    let close = Ingress::Close { leadership_term_id: term, session };
                    core.handle(now, Input::Ingress(close));
                    self.nodes[index].session = None;
                }
                Some(session) if self.dice.one_in(2) => {
                    let session = ClusterSessionId(session);
                    let admit = core.admit(session, term, now);
                    let own = self.nodes[index].agent.stream;
                    let stream = own.and_then(|session| self.streams.get_mut(&session));
                    if let (Admit::Append(header), Some(stream)) = (admit, stream) {
                        stream.entries.push(Entry {
                            number: self.next_number,
                            term: header.leadership_term_id.0,
                            time: header.timestamp,
                            event: Event::Message { session: session.0 },
                        });
                        self.next_number += 1;
                        let end = (stream.base + stream.entries.len()) as i64 * 32;
                        core.appended(session, Position(end), now);
                    }
                }
                _ => {}
            }
        }
        self.nodes[index].core = Some(core);
    }

    /// Checks the invariants after a step of a node.
    fn check_invariants(&mut self, index: usize) {
        let Some(core) = &self.nodes[index].core else { return };
        if let Some(halt) = core.status().halted {
            self.check.fail(format!("member {index} halted: {halt:?}"));
            return;
        }
        let disk = &self.nodes[index].disk;
        let is_sound =
            || core.status().health().condition == wire::cluster::progress::MemberCondition::Sound;
        if disk.former.is_some() && !disk.is_in_membership() && is_sound() {
            self.check.fail(format!("I-57: member {index} is sound before its new disk counts"));
        }
        let log = &disk.log;
        if core.status().role == consensus::Role::Leader {
            self.check.leads(index, core.status().leadership_term_id.0, log);
        }
        if core.status().is_leading {
            let term = core.status().leadership_term_id;
            let own = self.nodes[index].disk.base_of(term);
            // A member that may have lost the record of the term counts as if it had the record,
            // because it does not vote until it has recovered.
            let bases = self.nodes.iter().map(|node| {
                let is_lost = node.disk.loss.is_some_and(|loss| loss.term >= term);
                if is_lost { own } else { node.disk.base_of(term) }
            });
            self.check.serves(index, term.0, &bases.collect::<Vec<_>>());
        }
        let disks: Vec<&Disk> = self.nodes.iter().map(|node| &node.disk).collect();
        let member = (index, core.status().leadership_term_id.0);
        self.check.commits(member, core.status().commit_position.0, log, &disks);
    }
}

fn entry_of(action: &LogAction<'_>, number: u64) -> Entry {
    let entry = |term: LeadershipTermId, time, event| Entry { number, term: term.0, time, event };
    match *action {
        LogAction::NewLeadershipTerm {
            leadership_term_id,
            timestamp,
            term_base_log_position,
            ..
        } => {
            let base = term_base_log_position.0;
            entry(leadership_term_id, timestamp, Event::Term { base })
        }
        LogAction::SessionOpen {
            leadership_term_id, correlation_id, session, timestamp, ..
        } => {
            let event = Event::Open { session: session.0, correlation: correlation_id.0 };
            entry(leadership_term_id, timestamp, event)
        }
        LogAction::SessionClose { leadership_term_id, session, timestamp, reason } => {
            entry(leadership_term_id, timestamp, Event::Close { session: session.0, reason })
        }
        LogAction::Timer { leadership_term_id, correlation_id, timestamp } => {
            entry(leadership_term_id, timestamp, Event::Timer { id: correlation_id.0 })
        }
        LogAction::ClusterAction { leadership_term_id, timestamp, action, flags } => {
            entry(leadership_term_id, timestamp, Event::Action { action, flags })
        }
        LogAction::ServiceMessage { leadership_term_id, session, timestamp, .. } => {
            entry(leadership_term_id, timestamp, Event::Message { session: session.0 })
        }
        LogAction::Fingerprint(_) => unreachable!("no service votes"),
    }
}

/// Writes a record to the disk. If `is_torn` is set and the record has several terms, writes only
/// the newest term, which always comes first (P2). Returns true in this case: the node must then
/// crash.
fn persist(disk: &mut Disk, record: &Persist, items: &[Item], is_torn: bool) -> bool {
    match *record {
        Persist::CandidateTerm { term, .. } => disk.candidate = term.0,
        Persist::Term { term, base, gap_from } => {
            disk.terms.push(TermRecord { term, base });
            if is_torn && gap_from < term {
                return true;
            }
            for id in gap_from.0..term.0 {
                disk.terms.push(TermRecord { term: super::term(id), base });
            }
        }
        Persist::DropTerms { from } => disk.terms.retain(|record| record.term < from),
        Persist::EndTerm { .. } => {}
        Persist::Loss(loss) => disk.loss = Some(loss),
        Persist::Regained => disk.loss = None,
        Persist::Memberships(ref known) => disk.known = Some(known.clone()),
        Persist::Snapshot { term, position, timestamp, .. } => {
            disk.snapshot = Some((term.0, position.0, timestamp, items.to_vec()));
        }
    }
    false
}
