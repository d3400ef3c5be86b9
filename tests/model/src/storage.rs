//! The steps that change a member's log or snapshots other than by appending: purge, installation
//! of a snapshot, and use of a copied one. [`consensus::storage`] decides each, as in the product.
//!
//! A [`Disk`] keeps its purged entries in `log`, where they stand for the content of its snapshot.
//! Only the entries from `log_start` on can be copied by others.

use consensus::storage::{
    CopiedSnapshot, InstallStep, LeaderLog, Purge, Replication, ReplicationVerdict, StoredLog,
};
use consensus::{ElectionState, LeadershipTermId, Loss, RecordingId, SnapshotSet, TermRecord};
use wire::position::Position;

use crate::node::{Disk, Entry, Node, Step, Steps, index_of, position_of};
use crate::setup::Setup;
use crate::world::{EventKey, State, World};

/// Maximum number of entries that a snapshot of another member covers.
pub const SNAPSHOT_ENTRIES_MAX: usize = 4;

/// A snapshot of another member: the committed entries that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Snapshot([Option<Entry>; SNAPSHOT_ENTRIES_MAX]);

impl Snapshot {
    fn of(entries: &[Entry]) -> Self {
        Self(std::array::from_fn(|index| entries.get(index).copied()))
    }

    fn entries(&self) -> Vec<Entry> {
        self.0.iter().flatten().copied().collect()
    }

    fn term(&self) -> LeadershipTermId {
        LeadershipTermId(self.entries().last().map_or(-1, |entry| i64::from(entry.term)))
    }

    fn position(&self) -> Position {
        position_of(self.entries().len())
    }

    /// The terms that have entries. A leader names only these to a member that joins.
    fn terms(&self) -> Vec<TermRecord> {
        let record = |(index, entry): (usize, Entry)| TermRecord {
            term: LeadershipTermId(i64::from(entry.term)),
            base: position_of(index),
        };
        let mut records: Vec<_> = self.entries().into_iter().enumerate().map(record).collect();
        records.dedup_by_key(|record| record.term);
        records
    }
}

/// What a member finds when it starts, before it installs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Damage {
    /// Nothing is corrupt.
    None,
    /// Its snapshot is corrupt.
    Snapshot,
    /// Its log is corrupt from this index on.
    Log(u8),
}

/// A step of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StorageEvent {
    /// The member removes the entries before this index.
    Purge(u8),
    /// The member restarts, and installs a snapshot.
    Install(Snapshot, Damage),
    /// The running member has copied a snapshot.
    Copy(Snapshot),
    /// The member has copied into its empty recording, from a log that begins at this index.
    CopyAfterGap(u8),
}

impl Disk {
    fn snapshot_position(&self) -> Position {
        Position(self.snapshot.map_or(0, |(_, position)| position))
    }

    /// Describes entries that the member has neither in its log nor in its snapshot.
    pub(crate) fn gap(&self) -> Option<String> {
        let covered = index_of(self.snapshot_position());
        (covered < self.log_start).then(|| {
            format!("its log begins at {}, but its snapshot has {covered} entries", self.log_start)
        })
    }

    fn record_loss(&mut self, position: Position, end: Position) {
        let term = self.terms.last().map_or(LeadershipTermId::NONE, |record| record.term);
        let loss = Loss { cut: Some(position), term, acknowledged: end };
        self.loss = Some(self.loss.map_or(loss, |known| known.and(loss)));
    }

    fn suffer(&mut self, damage: Damage) {
        match damage {
            Damage::None => {}
            Damage::Snapshot => self.snapshot = None,
            Damage::Log(from) => {
                self.record_loss(position_of(from.into()), position_of(self.log.len()));
            }
        }
    }

    fn install_steps(&self, setup: &Setup, snapshot: Snapshot) -> Vec<InstallStep> {
        let range = (position_of(self.log_start), position_of(self.log.len()));
        let recording = (!self.terms.is_empty()).then_some(range);
        let stored = StoredLog { directory: &self.recovery(), recording };
        stored.install((snapshot.term(), snapshot.position()), setup.storage_rules)
    }

    fn write(&mut self, step: InstallStep, snapshot: Snapshot) {
        let newest = Some((snapshot.term().0, snapshot.position().0));
        match step {
            InstallStep::RecordLoss { position, end } => self.record_loss(position, end),
            InstallStep::ClearTruncation => self.loss.iter_mut().for_each(|loss| loss.cut = None),
            InstallStep::RaiseCandidateTerm(term) => self.candidate_term = term.0,
            InstallStep::AddSnapshot(_) => self.snapshot = newest,
            InstallStep::ReplaceLog => {
                (self.log, self.terms) = (snapshot.entries(), snapshot.terms());
                (self.snapshot, self.log_start) = (newest, self.log.len());
            }
        }
    }

    /// The disk after the whole installation, and then those after a crash behind each earlier
    /// write. At the next start the member finds its damage again. If it cannot start, it installs
    /// the snapshot once more; while it is down, it has no effect on the others.
    fn installed(mut self, setup: &Setup, snapshot: Snapshot, damage: Damage) -> Vec<Self> {
        self.suffer(damage);
        let mut disks = Vec::new();
        for step in self.install_steps(setup, snapshot) {
            self.write(step, snapshot);
            disks.push(self.clone());
        }
        let complete = disks.pop();
        for disk in &mut disks {
            disk.suffer(damage);
            if disk.gap().is_some() {
                let steps = disk.install_steps(setup, snapshot);
                steps.into_iter().for_each(|step| disk.write(step, snapshot));
            }
        }
        complete.into_iter().chain(disks.into_iter().filter(|_| setup.has_crashes)).collect()
    }
}

impl Node {
    /// The results of an event: see [`Steps`].
    pub(crate) fn handle_storage_event(&self, setup: &Setup, event: StorageEvent) -> Steps {
        let step = |node| Step { node, sends: Vec::new(), violation: None };
        let mut node = self.clone();
        match event {
            StorageEvent::Purge(start) | StorageEvent::CopyAfterGap(start) => {
                node.disk.log_start = start.into();
            }
            StorageEvent::Copy(snapshot) if self.may_use(setup, snapshot) => {
                node.disk.snapshot = Some((snapshot.term().0, snapshot.position().0));
            }
            StorageEvent::Copy(_) => return Vec::new(),
            StorageEvent::Install(snapshot, damage) => {
                let start = |disk| Self::start_and_tick(setup, self.id, self.is_alone, disk);
                let disks = node.disk.installed(setup, snapshot, damage);
                return disks.into_iter().map(start).map(step).collect();
            }
        }
        vec![step(node)]
    }

    fn may_use(&self, setup: &Setup, snapshot: Snapshot) -> bool {
        let original = SnapshotSet {
            term: snapshot.term(),
            position: snapshot.position(),
            timestamp: 0,
            module: RecordingId(1),
            services: Vec::new(),
        };
        let copied = CopiedSnapshot {
            original: &original,
            newest_at_source: None,
            own_snapshot: self.disk.snapshot_position(),
            log_start: position_of(self.disk.log_start),
            committed: self.core.status().commit_position,
        };
        self.is_in_service() && copied.is_usable(setup.storage_rules)
    }

    fn is_in_service(&self) -> bool {
        self.core.status().election_state == ElectionState::Closed
            && self.core.status().loss.is_none()
    }

    /// The installation that this member needs, because `source` has purged its next entry.
    pub(crate) fn needed_install(&self, source: &Self) -> Option<StorageEvent> {
        let (start, end) = (position_of(source.disk.log_start), position_of(self.disk.log.len()));
        let covered = source.disk.log.get(..index_of(source.disk.snapshot_position()))?;
        (LeaderLog::judge(start, Some(end)) == LeaderLog::Purged)
            .then(|| StorageEvent::Install(Snapshot::of(covered), Damage::None))
    }
}

impl World {
    /// The events of this module, and those of a fork or a repair, that are possible at a member.
    pub(crate) fn storage_events(&self, state: &State, member: usize) -> Vec<EventKey> {
        let mut events = Vec::new();
        if self.setup.has_installs {
            events.extend(self.installs(state, member));
        }
        if self.setup.has_purges {
            events.extend(self.purge(state, member));
            events.extend(self.copy_after_gap(state, member));
            let others = (0..self.setup.members).map(|it| &self.member(state, it).node.disk);
            let covered = others.filter_map(|it| it.log.get(..index_of(it.snapshot_position())));
            events.extend(covered.map(|entries| StorageEvent::Copy(Snapshot::of(entries))));
        }
        let events = events.into_iter().map(EventKey::Storage);
        events
            .chain(self.fork_event(state, member))
            .chain(self.repair_events(state, member))
            .collect()
    }

    /// A member installs a snapshot at any later start, whatever has happened since it fetched the
    /// snapshot. So each committed position is tried, without regard to who has purged what.
    fn installs(&self, state: &State, member: usize) -> Vec<StorageEvent> {
        let (ghost, disk) = (self.ghost(state), &self.member(state, member).node.disk);
        let mut damages = vec![Damage::None];
        if ghost.corruptions < self.setup.corruptions {
            damages.extend((disk.log_start..disk.log.len()).map(|from| Damage::Log(from as u8)));
            damages.extend((disk.log_start > 0).then_some(Damage::Snapshot));
        }
        let snapshots =
            (1..=ghost.committed.len()).map(|end| Snapshot::of(&ghost.committed[..end]));
        snapshots
            .flat_map(|it| damages.iter().map(move |&damage| StorageEvent::Install(it, damage)))
            .collect()
    }

    fn purge(&self, state: &State, member: usize) -> Option<StorageEvent> {
        let own = &self.member(state, member).node;
        let term = own.core.status().leadership_term_id;
        let others = (0..self.setup.members).map(|other| &self.member(state, other).node);
        let other_snapshots: Vec<_> = others
            .filter(|it| it.id != member && it.is_in_service())
            .filter(|it| it.core.status().leadership_term_id == term)
            .map(|it| it.disk.snapshot_position())
            .collect();
        let purge = Purge {
            own_snapshots: &[own.disk.snapshot_position()],
            keep: 1,
            other_snapshots: &other_snapshots,
            quorum: self.setup.quorum(),
            committed: own.core.status().commit_position,
        };
        let start = index_of(purge.limits(self.setup.storage_rules).log);
        (own.is_in_service() && start > own.disk.log_start)
            .then_some(StorageEvent::Purge(start as u8))
    }

    /// The member has not checked the leader's log; a check would show that it needs a snapshot.
    fn copy_after_gap(&self, state: &State, member: usize) -> Option<StorageEvent> {
        let own = &self.member(state, member).node;
        let start = self.member(state, own.agent.replication?.from).node.disk.log_start;
        let is_empty = own.disk.log.len() == own.disk.log_start;
        let (applied, leader_log) = (own.core.status().log_position, LeaderLog::Unchecked);
        let facts = Replication { recording_start: None, is_empty, applied, leader_log };
        let copies = facts.decide(self.setup.storage_rules) == ReplicationVerdict::Copy;
        (copies && is_empty && start > own.disk.log.len())
            .then_some(StorageEvent::CopyAfterGap(start as u8))
    }

    /// Checks that the state before a purge would survive the loss of a minority of the snapshots.
    pub(crate) fn check_purge(&self, state: &State, key: EventKey) -> Option<String> {
        let EventKey::Storage(StorageEvent::Purge(start)) = key else { return None };
        let disks = (0..self.setup.members).map(|member| &self.member(state, member).node.disk);
        let count = disks.filter(|it| it.snapshot_position() >= position_of(start.into())).count();
        (count < self.setup.quorum())
            .then(|| format!("purges {start} entries, which {count} snapshots cover"))
    }
}
