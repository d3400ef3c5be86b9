//! One member of the cluster: the real consensus core, and a simulated disk, archive and agent.

use std::collections::BTreeSet;

use consensus::{
    Config, Consensus, Incarnation, Input, KnownMemberships, LeadershipTermId, Loss, MemberId,
    RecordingId, Recovery, TermRecord, Timeouts,
};
use wire::position::Position;
use wire::time::{EpochNanos, Nanos, Now};

use crate::lists::Lists;
use crate::message::Message;
use crate::repair::{Repair, RepairEvent};
use crate::run::Run;
use crate::setup::Setup;
use crate::storage::StorageEvent;

/// Length of a log entry, in bytes. Log positions in Aeron are multiples of 32.
pub const ENTRY: i64 = 32;
/// Time that passes for a member when its timeouts expire, in nanoseconds: twice [`TIMEOUT`].
pub(crate) const EXPIRY_NS: i64 = 1 << 42;
/// Length of all timeouts of the core, about 37 minutes. After failed elections, the core lengthens
/// any timeout that is below 10 s. The timeouts of the model are longer than that, so they never
/// change.
pub const TIMEOUT: Nanos = Nanos(1 << 41);
/// The wall-clock time of all members. It never changes, because timeouts use the monotonic clock.
pub(crate) const EPOCH: EpochNanos = EpochNanos(1_000_000_000);

/// A log entry. It has no content. Its term and leader distinguish it from all other entries that
/// any member can have at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The leadership term in which it was appended.
    pub term: i8,
    /// The leader that appended it.
    pub leader: u8,
}

/// The part of a member's state that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The TERM entries of `recording.log`: leadership terms, and the log positions at which they
    /// begin.
    pub terms: Vec<TermRecord>,
    /// The candidate term in `node-state.dat`; -1 if there is none. This member votes only in later
    /// terms.
    pub candidate_term: i64,
    /// The recorded entries of the log.
    pub log: Vec<Entry>,
    /// The indices of the entries that cannot be read: see [`crate::repair`].
    pub damaged: BTreeSet<usize>,
    /// The entries before this index are purged: see [`crate::storage`].
    pub log_start: usize,
    /// Leadership term id and log position of the newest snapshot.
    pub snapshot: Option<(i64, i64)>,
    /// The part of the recording that was lost and is not recovered yet.
    pub loss: Option<Loss>,
    /// How often the disk was replaced.
    pub replacements: u32,
    /// The stored memberships that may be in force: see docs/internals/safety.md. `None` stands
    /// for the initial membership: all configured members, each with its original disk.
    pub memberships: Option<KnownMemberships>,
    /// The list that the member has stored, and those that it has yet to learn.
    pub lists: Lists,
}

impl Disk {
    /// The state from which the core starts.
    pub(crate) fn recovery(&self) -> Recovery {
        Recovery {
            terms: self.terms.clone(),
            candidate_term: LeadershipTermId(self.candidate_term),
            recorded: position_of(self.log.len()),
            recording_id: RecordingId(0),
            // The cluster time of the snapshot is 0.
            snapshot: self.snapshot.map(|(term, to)| (LeadershipTermId(term), Position(to), 0)),
            loss: self.loss,
            incarnation: Incarnation(Incarnation::FIRST.0 + i64::from(self.replacements)),
            known: self.memberships.clone(),
        }
    }
}

/// The log publication of a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// Aeron session id. Each leadership term has its own.
    pub session: i32,
    /// Log index of the first entry of this publication.
    pub base: usize,
    /// The entries that the leader has appended to this publication.
    pub entries: Vec<Entry>,
}

impl Publication {
    /// The entry at this log index. `None` if this publication does not have it.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<Entry> {
        self.entries.get(index.checked_sub(self.base)?).copied()
    }

    /// Log index after the last entry.
    #[must_use]
    pub fn end(&self) -> usize {
        self.base + self.entries.len()
    }
}

/// A follower's subscription to the log of its leader, with the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Member id of the leader.
    pub leader: usize,
    /// Aeron session id of the leader's publication.
    pub session: i32,
    /// The subscription has the catch-up destination, to which the leader replays its recording.
    pub is_replayed: bool,
    /// The subscription has the destination of the live log.
    pub is_live: bool,
    /// The image exists, so data may arrive.
    pub is_joined: bool,
    /// The follower's archive records the image.
    pub is_recorded: bool,
}

/// A replication in progress: the member's archive copies entries from a leader's recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Member id of the leader.
    pub from: usize,
    /// The replication ends when the member has copied all entries before this log index.
    pub stop: usize,
    /// Leadership term of the copying member when it requested the replication.
    pub term: i64,
}

/// State of the agent that performs the core's requests. It is lost in a crash.
#[derive(Clone, Debug, Default)]
pub struct Agent {
    /// The member's own log publication, if it is a leader.
    pub publication: Option<Publication>,
    /// The member's archive records this publication.
    pub is_publication_recorded: bool,
    /// The log index up to which the archive has written the publication without a sync; 0 if it
    /// has synced all that it has written.
    pub written: usize,
    /// Followers to which this leader replays its recording. The model fills this set only if
    /// [`Setup::has_late_stop_catchup`] is true.
    pub replays: BTreeSet<usize>,
    /// The subscription to another leader's log.
    pub image: Option<Image>,
    /// The running replication.
    pub replication: Option<Replication>,
    /// Messages that this member sent only once in its present election state. Each may still
    /// arrive as long as the member stays in this state.
    pub phase_messages: Vec<Message>,
}

/// One event at a member.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // Only one event exists at a time.
pub enum Event {
    /// A message arrives.
    Deliver(Message),
    /// All timeouts of the member expire.
    Expire,
    /// The member crashes and restarts.
    Restart,
    /// The member crashes, and restarts with an empty disk. The member does not notice that it has
    /// lost its data.
    LoseDisk,
    /// The member crashes, and restarts with an empty disk that has a new [`Incarnation`]. So the
    /// other members learn that the disk was replaced.
    ReplaceDisk,
    /// An operator runs `keep-log` on the member, and starts it again.
    KeepLog,
    /// The member restarts with the member list of a larger cluster.
    Grow,
    /// The member learns the next list that the log wants.
    LearnList,
    /// The member is to propose the wanted members in its next election.
    ProposeList,
    /// The archive finds that the log recording is corrupt from this log index on.
    Corrupt(usize),
    /// The member starts from a copy of its directory that has this many entries.
    OlderCopy(usize),
    /// A snapshot at the commit position becomes durable.
    Snapshot,
    /// A purge, or a snapshot of another member.
    Storage(StorageEvent),
    /// Damage of an entry, or a step of its repair.
    Repair(RepairEvent),
    /// The member, as leader, appends a client's message.
    Append,
    /// The member, as leader, records the next entry of its own publication.
    RecordOwn,
    /// The member, as leader, writes all of its own publication, but does not sync it yet.
    WriteOwn,
    /// The member records the next entry of another member's log.
    RecordRemote(Entry),
    /// The image of the live log becomes available.
    Join,
    /// The image of the log closes. True if the leader closed its publication in an orderly
    /// shutdown.
    Close(bool),
}

/// A result of an event at one member.
#[derive(Clone, Debug)]
pub struct Step {
    /// The member after the event.
    pub node: Node,
    /// The messages that the member sent during the event.
    pub sends: Vec<Message>,
    /// Description of the violation in this step, if there is one.
    pub violation: Option<String>,
}

/// All results of an event: first that of the complete event, then one for each crash before or
/// after a write to the disk. Empty if the event cannot happen, or leads out of the bounds of the
/// search.
pub type Steps = Vec<Step>;

/// A member.
#[derive(Clone, Debug)]
pub struct Node {
    /// Member id.
    pub id: usize,
    /// The real core.
    pub core: Consensus,
    /// State that survives a crash.
    pub disk: Disk,
    /// State that is lost in a crash.
    pub agent: Agent,
    /// What the member knows of its damage.
    pub repair: Repair,
    /// Time of the member's monotonic clock, in nanoseconds.
    pub(crate) now: i64,
    /// The configured member list names only this member.
    pub is_alone: bool,
}

/// Position at which the log entry with this index begins.
pub(crate) fn position_of(index: usize) -> Position {
    Position(index as i64 * ENTRY)
}

/// Index of the log entry that begins at this position.
pub(crate) fn index_of(position: Position) -> usize {
    usize::try_from(position.0 / ENTRY).unwrap_or(0)
}

fn config(setup: &Setup, id: usize, is_alone: bool) -> Config {
    let all = 0..setup.members as i32;
    let members = all.filter(|&other| !is_alone || other == id as i32).map(MemberId).collect();
    let mut config = Config::new(MemberId(id as i32), members);
    // The model has no services.
    config.service_count = 0;
    config.is_log_synced = setup.awaits_reminders;
    config.rules = setup.rules;
    config.timeouts = timeouts(setup.has_even_time);
    config
}

/// The timeouts of the core, and the intervals of its periodic messages.
///
/// In a search the intervals are 1 ns, so periodic messages are due at every step. The liveness
/// check sets `has_even_time`, and advances the clocks by 1/64 of a timeout in each step. With
/// `has_even_time`, each interval is as long as one such step.
fn timeouts(has_even_time: bool) -> Timeouts {
    let interval = if has_even_time { Nanos(TIMEOUT.0 / 64) } else { Nanos(1) };
    Timeouts {
        leader_heartbeat_timeout: TIMEOUT,
        leader_heartbeat_interval: interval,
        startup_canvass_timeout: TIMEOUT,
        election_timeout: TIMEOUT,
        election_status_interval: interval,
        session_timeout: TIMEOUT,
        termination_timeout: TIMEOUT,
    }
}

impl Node {
    /// A member that starts with this disk. The core has not handled an input yet.
    #[must_use]
    pub fn start(setup: &Setup, id: usize, is_alone: bool, mut disk: Disk) -> Self {
        disk.terms.sort_by_key(|record| record.term);
        let recovery = disk.recovery();
        // Any start time will do, because the core only compares times.
        let now = TIMEOUT.0 * 4;
        // Each member has its own seed, so that random waits differ.
        let seed = id as u64 * 1_000 + 7;
        let time = Now { mono: Nanos(now), epoch: EPOCH };
        let mut core = Consensus::new(config(setup, id, is_alone), &recovery, seed, time);
        if let Some(rule) = setup.switched_off {
            core.switch_off(rule);
        }
        if let Some(rule) = setup.skipped_repair_rule {
            core.switch_off_for_repair(rule);
        }
        let (agent, repair) = Default::default();
        let mut node = Self { id, core, disk, agent, repair, now, is_alone };
        node.pass_in_list();
        node
    }

    /// Tells the core which members the stored list wants.
    pub(crate) fn pass_in_list(&mut self) {
        if let Some(members) = self.disk.lists.wanted() {
            let wanted = Input::WantedMembers { members: &members, is_in_force: false };
            self.core.handle(self.time(), wanted);
        }
    }

    /// A member with an empty disk, at its first start.
    #[must_use]
    pub fn with_empty_disk(setup: &Setup, id: usize) -> Self {
        // A growing cluster begins with member 0 alone, and without a settled (committed)
        // membership.
        let memberships = setup.has_growth.then(KnownMemberships::default);
        let memberships = memberships.or_else(|| setup.lists.first_memberships(id));
        let is_alone = setup.has_growth && id == 0;
        Self::start_and_tick(
            setup,
            id,
            is_alone,
            Disk { candidate_term: -1, memberships, lists: setup.lists, ..Disk::default() },
        )
    }

    /// A member that starts with this disk. The core has handled its first tick.
    pub(crate) fn start_and_tick(setup: &Setup, id: usize, is_alone: bool, disk: Disk) -> Self {
        let node = Self::start(setup, id, is_alone, disk);
        let mut run = Run::new(setup, node);
        run.handle_and_tick(&Input::Tick);
        run.node
    }

    pub(crate) fn time(&self) -> Now {
        Now { mono: Nanos(self.now), epoch: EPOCH }
    }

    /// The log as this member reads it: its recording. For a leader, also the entries that it has
    /// appended but not recorded yet.
    #[must_use]
    pub fn readable_log(&self) -> Vec<Entry> {
        let mut log = self.disk.log.clone();
        if let Some(publication) = &self.agent.publication {
            let recorded_count = log.len().saturating_sub(publication.base);
            log.extend(publication.entries.iter().skip(recorded_count));
        }
        log
    }

    /// Number of entries that this member knows to be committed.
    #[must_use]
    pub fn commit_position(&self) -> usize {
        index_of(self.core.status().commit_position)
    }

    /// Whether this member won the election of its term. It may still be waiting for its followers,
    /// and not accept messages from clients yet.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.core.status().role == consensus::Role::Leader
    }

    /// The messages of this member that may arrive as long as its state does not change: those that
    /// it repeats, and those that it sent once in its present election state.
    #[must_use]
    pub fn deliverable_messages(&self, setup: &Setup) -> Vec<Message> {
        let mut run = Run::new(setup, self.clone());
        // After 1 ns, all messages that the member repeats are due: see `timeouts`.
        run.node.now += 1;
        let now = run.node.time();
        run.node.core.handle(now, Input::Tick);
        run.drain_peers();
        let mut messages = run.sends;
        messages.extend(self.agent.phase_messages.iter().cloned());
        messages
    }

    /// Advances the clock of this member. Returns the messages that the member sends at the new
    /// time.
    pub fn advance_time(&mut self, setup: &Setup, nanos: i64) -> Vec<Message> {
        let mut run = Run::new(setup, self.clone());
        run.node.now += nanos;
        run.handle_and_tick(&Input::Tick);
        run.keep_phase_messages();
        *self = run.node;
        run.sends
    }

    /// Handles an event. Returns no step if the event cannot happen, or leads out of the bounds of
    /// the search.
    #[must_use]
    pub fn handle(&self, setup: &Setup, event: &Event) -> Steps {
        if let Event::Storage(event) = event {
            return self.handle_storage_event(setup, *event);
        }
        let mut run = Run::new(setup, self.clone());
        if !run.handle(event) {
            return Vec::new();
        }
        run.finish(&self.disk)
    }

    /// Whether the terms of this member are within the bounds of the search.
    pub(crate) fn is_within_bounds(&self, setup: &Setup) -> bool {
        self.core.status().candidate_term.0 < setup.terms
            && self.core.status().leadership_term_id.0 < setup.terms
            && self.disk.candidate_term < setup.terms
    }
}
