//! The duty cycle of a node in runs with [lasting faults](crate::world::lasting). Disk, links and
//! service take time, flow control holds up the log, and the core observes and reports progress.
//! All times are numbers of steps.

use std::collections::VecDeque;

use consensus::{
    Admit, ArchiveInput, ClusterSessionId, CorrelationId, Ingress, Input, Observation, Outcome,
    ServiceAction, ServiceId, ServiceInput,
};
use wire::cluster::progress::ABLE;
use wire::cluster::retention::ACCEPTS_SNAPSHOT_COMMANDS;
use wire::cluster::transfer::MemberTransfer;
use wire::position::Position;
use wire::time::Nanos;

use super::{Node, entry_of};
use crate::world::{Entry, Event, STEP_NS, World, steps};

/// The module finds the position of a service this long after the service has joined a log.
const POSITION_SEARCH: u64 = steps(100);
const SEGMENT_ENTRIES: usize = 128;

/// What holds up a node. It outlasts restarts. The default is a sound node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    pub sync: u64,
    /// For each message that the service executes.
    pub message: u64,
    /// Is added to [`Costs::snapshot`].
    pub snapshot: u64,
    /// Between two duty cycles.
    pub cycle: u64,
    pub is_out_of_memory: bool,
    pub is_unreached_by_clients: bool,
    /// Since when long messages of clients are lost.
    pub ingress_gap_since: Option<u64>,
    pub state_differs: bool,
}

/// What a link drops, unless it is cut altogether.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// The live log, but no catch-up.
    LogPort,
    /// Copies of older terms.
    ArchivePort,
    ConsensusPort,
    /// All entries, though images join.
    LongDatagrams,
}

/// What is the same on all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// How many entries a stream may be ahead of its slowest reader.
    pub window: usize,
    /// For the service's part of a snapshot, without its syncs.
    pub snapshot: u64,
    /// The index of an entry, and the time that it takes.
    pub long_step: Option<(usize, u64)>,
}

/// The entries on their way to the disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorder {
    unsynced: Vec<Entry>,
    /// When the present sync began, and how many entries it covers.
    sync: Option<(u64, usize)>,
    /// As the leader: up to where the fastest follower has received the live log.
    sent: usize,
}

/// The state of a process that outlasts elections.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    last_cycle: u64,
    /// Whether the last report lacked the flag `ABLE`.
    lags: bool,
    /// When the sync of the present record began.
    pub(super) record_since: Option<u64>,
    inbox: Vec<Input<'static>>,
    /// Messages about transfers that are not sent yet.
    pub(super) transfers: Vec<(consensus::MemberId, MemberTransfer)>,
    /// Each with the index at which the service performs it.
    tasks: VecDeque<(usize, Task)>,
    /// When the service began its present entry or task.
    busy_since: Option<u64>,
    /// When the service joined the log that it reads.
    joined_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    Join,
    Snapshot,
    SnapshotAlone,
    CancelledSnapshot,
}

fn position(index: usize) -> Position {
    Position(index as i64 * 32)
}

impl Node {
    fn received(&self) -> usize {
        self.disk.log.len() + self.agent.recorder.unsynced.len()
    }

    pub fn lags(&self) -> bool {
        self.process.lags
    }

    pub fn executed(&self) -> usize {
        self.service.position
    }
}

impl World {
    pub fn step_delayed_node(&mut self, index: usize) {
        let (now, node) = (self.now(), &mut self.nodes[index]);
        if self.step < node.process.last_cycle + node.delays.cycle {
            return;
        }
        node.process.last_cycle = self.step;
        let core = node.core.as_mut().unwrap();
        node.process.inbox.drain(..).for_each(|input| core.handle(now, input));
        self.deliver(index);
        self.complete_after_syncs(index);
        self.receive_entries(index);
        self.sync_entries(index);
        self.read_log(index);
        self.command_service(index);
        self.run_service(index);
        self.feed(index, Input::Tick);
        self.exchange_extensions(index);
        self.drain_peers(index);
        self.send_transfer_messages(index);
        self.drain_archive(index);
        self.drain_clients(index);
        self.append_events(index);
        self.check_invariants(index);
    }

    fn complete_after_syncs(&mut self, index: usize) {
        let (step, Node { agent, delays, .. }) = (self.step, &mut self.nodes[index]);
        let syncs = |input: &ArchiveInput| match input {
            ArchiveInput::SnapshotTaken { .. } => 3,
            ArchiveInput::LogLeft { .. }
            | ArchiveInput::RecordingStarted { .. }
            | ArchiveInput::Truncated { .. } => 1,
            _ => 0,
        };
        let due =
            agent.completions.extract_if(.., |(at, it)| *at + syncs(it) * delays.sync <= step);
        let result = |(_, input)| match input {
            ArchiveInput::PublicationReady { .. } | ArchiveInput::ImageJoined { .. }
                if delays.is_out_of_memory =>
            {
                ArchiveInput::Failed
            }
            _ => input,
        };
        for input in due.map(result).collect::<Vec<_>>() {
            self.feed(index, Input::Archive(input));
        }
    }

    /// Whether a stream works in spite of these drops. It needs the way back for its flow control.
    fn carries(&self, from: usize, to: usize, drops: &[Dropped]) -> bool {
        !self.cut[from][to]
            && !self.cut[to][from]
            && self.nodes[from].core.is_some()
            && self.dropped[from][to].is_none_or(|it| !drops.contains(&it))
    }

    /// Up to where flow control lets the log advance on this node.
    fn window_end(&self, index: usize) -> usize {
        let node = &self.nodes[index];
        let skips = node.core.as_ref().unwrap().status().skips_live_log;
        self.costs.window + if skips { node.disk.log.len() } else { node.service.position }
    }

    fn receive_entries(&mut self, index: usize) {
        let agent = &self.nodes[index].agent;
        let (source, end) = match (agent.replication, &agent.image) {
            _ if agent.is_recording_own => (index, usize::MAX),
            (Some((from, stop)), _) => {
                if !self.carries(from, index, &[Dropped::ArchivePort, Dropped::LongDatagrams]) {
                    return;
                }
                if self.nodes[index].disk.log.len() >= stop {
                    self.replicate(index, 0);
                }
                (from, stop)
            }
            (_, Some(_)) => self.image_end(index),
            _ => return,
        };
        for at in self.nodes[index].received()..end {
            let Some(entry) = self.nodes[source].entry(at, &self.streams) else { return };
            self.nodes[index].agent.recorder.unsynced.push(entry);
        }
    }

    /// Lets the image join or close. Returns its leader, and up to where entries can arrive.
    fn image_end(&mut self, index: usize) -> (usize, usize) {
        let image = self.nodes[index].agent.image.clone().unwrap();
        let stream = &self.streams[&image.session];
        let (leader, is_closed) = (stream.leader, stream.is_closed);
        let is_live = image.is_live && self.carries(leader, index, &[Dropped::LogPort]);
        if is_live && (is_closed || !image.is_joined) {
            self.record_image(index, 0);
        }
        if is_closed
            || !image.is_recorded
            || !self.carries(leader, index, &[Dropped::LongDatagrams])
        {
            return (leader, 0);
        }
        let (end, received) = (self.window_end(index), self.nodes[index].received());
        let Node { agent, disk, .. } = &mut self.nodes[leader];
        if is_live {
            agent.recorder.sent = agent.recorder.sent.max(received);
            return (leader, end);
        }
        (leader, if image.is_catchup { end.min(disk.log.len()) } else { 0 })
    }

    fn sync_entries(&mut self, index: usize) {
        let Node { agent, disk, delays, .. } = &mut self.nodes[index];
        let Recorder { unsynced, sync, .. } = &mut agent.recorder;
        if unsynced.is_empty() {
            return;
        }
        let (since, count) = *sync.get_or_insert((self.step, unsynced.len()));
        let begins_segment = disk.log.len() % SEGMENT_ENTRIES + count >= SEGMENT_ENTRIES;
        let syncs = if begins_segment { 3 } else { 1 };
        if since + syncs * delays.sync <= self.step {
            disk.log.extend(unsynced.drain(..count));
            *sync = (!unsynced.is_empty()).then_some((self.step, unsynced.len()));
            let recorded = position(disk.log.len());
            self.feed(index, Input::Recorded(recorded));
        }
    }

    fn command_service(&mut self, index: usize) {
        let Node { core, process: Process { tasks, .. }, .. } = &mut self.nodes[index];
        let core = core.as_mut().unwrap();
        core.drain_services(|action| {
            if let ServiceAction::JoinLog { from, .. } = action {
                tasks.push_back((from.0 as usize / 32, Task::Join));
            } else if let ServiceAction::TakeSnapshot(at) = action {
                tasks.push_back((at.0 as usize / 32, Task::SnapshotAlone));
            } else if let ServiceAction::CancelSnapshot(_) = action
                && let Some((_, task @ Task::SnapshotAlone)) = tasks.back_mut()
            {
                *task = Task::CancelledSnapshot;
            }
            Outcome::Done
        });
    }

    fn run_service(&mut self, index: usize) {
        if let Some((.., relevant_id)) = self.nodes[index].agent.acks.pop() {
            self.acknowledge(index, relevant_id);
        }
        let mut since = self.nodes[index].process.busy_since.take().unwrap_or(self.step);
        while let Some((task, time)) = self.next_work(index) {
            let Node { process, service, disk, .. } = &mut self.nodes[index];
            if self.step < since + time {
                process.busy_since = Some(since);
                return;
            }
            since += time;
            let Some(task) = task else {
                service.position += 1;
                if disk.log[service.position - 1].event == (Event::Action { action: 2, flags: 0 }) {
                    process.tasks.push_front((service.position, Task::Snapshot));
                }
                continue;
            };
            process.tasks.pop_front();
            let relevant_id;
            (process.joined_at, relevant_id) = match task {
                Task::Join => (Some(self.step), ACCEPTS_SNAPSHOT_COMMANDS),
                Task::Snapshot => (process.joined_at, 77),
                Task::SnapshotAlone => (None, 77),
                Task::CancelledSnapshot => (None, -1),
            };
            self.acknowledge(index, relevant_id);
        }
    }

    /// The next task of the service, or `None` for the next entry, and the time that it takes.
    fn next_work(&self, index: usize) -> Option<(Option<Task>, u64)> {
        let Node { process, service, disk, delays, core, .. } = &self.nodes[index];
        let at = service.position;
        if let Some(&(_, task)) = process.tasks.front().filter(|(due, _)| *due <= at) {
            let writes = matches!(task, Task::Snapshot | Task::SnapshotAlone);
            return Some((
                Some(task),
                u64::from(writes) * (self.costs.snapshot + delays.snapshot + 3 * delays.sync),
            ));
        }
        process
            .joined_at
            .filter(|_| position(at) < core.as_ref().unwrap().status().commit_position)?;
        let time = match (self.costs.long_step, &disk.log[at].event) {
            (Some((entry, time)), _) if entry == at => time,
            (_, Event::Message { .. }) => delays.message,
            _ => 0,
        };
        Some((None, time))
    }

    fn acknowledge(&mut self, index: usize, relevant_id: i64) {
        let service = &mut self.nodes[index].service;
        let (ack_id, log_position) = (service.ack_id, position(service.position));
        service.ack_id += 1;
        let ack = ServiceInput::Ack { service: ServiceId(0), ack_id, log_position, relevant_id };
        self.feed(index, Input::Service(ack));
    }

    fn observe(&self, index: usize) -> Observation {
        let node = &self.nodes[index];
        let mut it = Observation::default();
        let is_found = node.process.joined_at.is_some_and(|at| at + POSITION_SEARCH <= self.step);
        it.service_position = is_found.then(|| position(node.service.position));
        it.received_position = node.agent.image.as_ref().map(|_| position(node.received()));
        it.is_out_of_memory = node.delays.is_out_of_memory;
        it.state_differs = node.delays.state_differs;
        if node.core.as_ref().unwrap().status().is_leading {
            let gap = node.delays.ingress_gap_since.map_or(0, |since| self.step - since);
            it.ingress_gap = Nanos(gap as i64 * STEP_NS);
            it.is_log_blocked = self.room(index) == 0;
        }
        it
    }

    fn send_transfer_messages(&mut self, index: usize) {
        for (to, message) in std::mem::take(&mut self.nodes[index].process.transfers) {
            let to = to.0 as usize;
            let is_silent = self.without_reports.is_some_and(|it| it == index || it == to);
            if self.carries_messages(index, to) && !is_silent {
                self.nodes[to].process.inbox.push(Input::Transfer(message));
            }
        }
    }

    /// Passes in an observation, and sends reports of progress.
    fn exchange_extensions(&mut self, index: usize) {
        if self.without_reports == Some(index) {
            return;
        }
        let (now, observation) = (self.now(), self.observe(index));
        let mut core = self.nodes[index].core.take().unwrap();
        core.handle(now, Input::ServicePosition(position(self.nodes[index].service.position)));
        core.handle(now, Input::Observation(&observation));
        let mut send = |to: i32, input| {
            let to = to as usize;
            if self.carries_messages(index, to) && self.without_reports != Some(to) {
                self.nodes[to].process.inbox.push(input);
            }
        };
        let mut lags = None;
        core.drain_progress_reports(|to, report| {
            lags = Some(report.flags & ABLE == 0);
            send(to.0, Input::Progress(report));
        });
        self.nodes[index].process.lags = lags.unwrap_or(self.nodes[index].process.lags);
        self.nodes[index].core = Some(core);
    }

    /// How many entries the node's own stream takes now.
    fn room(&self, index: usize) -> usize {
        let agent = &self.nodes[index].agent;
        let Some(stream) = agent.stream.map(|id| &self.streams[&id]) else { return 0 };
        let sendable = agent.recorder.sent.max(stream.base) + self.costs.window;
        self.window_end(index).min(sendable).saturating_sub(stream.base + stream.entries.len())
    }

    /// Returns the new number of entries in the log.
    fn append(&mut self, index: usize, entry: Entry) -> usize {
        let stream = self.streams.get_mut(&self.nodes[index].agent.stream.unwrap()).unwrap();
        stream.entries.push(entry);
        self.next_number += 1;
        stream.base + stream.entries.len()
    }

    fn append_events(&mut self, index: usize) {
        let (now, mut room) = (self.now(), self.room(index));
        let mut core = self.nodes[index].core.take().unwrap();
        core.drain_log(now, |action| {
            let Some(rest) = room.checked_sub(1) else { return Outcome::BackPressured };
            room = rest;
            Outcome::Appended(position(self.append(index, entry_of(action, self.next_number))))
        });
        self.nodes[index].core = Some(core);
    }

    /// Offers a client's message to a leader. Returns the number of entries up to its end.
    pub fn offer(&mut self, index: usize) -> Option<usize> {
        let (now, Node { core, session, delays, .. }) = (self.now(), &self.nodes[index]);
        let is_lost = delays.is_unreached_by_clients
            || delays.is_out_of_memory
            || delays.ingress_gap_since.is_some();
        let (core, session) =
            (core.as_ref()?, session.filter(|_| !is_lost && self.room(index) > 0)?);
        let (id, term) = (ClusterSessionId(session), core.status().leadership_term_id);
        let Admit::Append(header) = core.admit(id, term, now) else { return None };
        let (number, event) = (self.next_number, Event::Message { session });
        let end = self.append(index, Entry { number, term: term.0, time: header.timestamp, event });
        self.core(index)?.appended(id, position(end), now);
        Some(end)
    }

    /// The client keeps its session on this member alive, or asks the member for one.
    pub fn contact(&mut self, index: usize) {
        let node = &self.nodes[index];
        let ingress = match node.session.map(ClusterSessionId) {
            _ if node.delays.is_unreached_by_clients => return,
            Some(session) => {
                Ingress::KeepAlive { leadership_term_id: super::term(node.term()), session }
            }
            None => Ingress::Connect {
                correlation_id: CorrelationId(self.step as i64),
                response_stream_id: 102,
                version: 768,
                response_channel: "aeron:udp?endpoint=client:1",
                credentials: b"",
            },
        };
        self.feed(index, Input::Ingress(ingress));
    }
}
