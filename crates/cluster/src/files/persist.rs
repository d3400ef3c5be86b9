//! Makes the records of the core (`consensus::Persist`) durable, one at a time, without blocking
//! the duty cycle.

use std::io;
use std::path::PathBuf;

use consensus::{Outcome, Persist, RecordingId, SnapshotEntry};
use runtime::background::{Background, Job, Outcome as JobOutcome, Ticket};
use runtime::files::SyncKind;
use runtime::wal::{PendingSync, WalFile};
use runtime::{Now, Ports};

use crate::files::loss::{self, LossFile};
use crate::files::membership::MembershipFile;
use crate::files::node_state::NodeState;
use crate::files::recording_log::{FILE_NAME, RecordingLog};
use crate::files::slot_file::SlotWriter;

/// Owns `recording.log`, `node-state.dat`, `log-loss.dat` and `membership.dat`. A record is durable
/// before the member sends any message that depends on it.
pub struct Persister {
    recording_log: RecordingLog,
    node_state: NodeState,
    loss: SlotWriter,
    membership: MembershipFile,
    membership_writer: SlotWriter,
    background: Box<dyn Background>,
    directory: PathBuf,
    state: State,
    /// False until the directory of a new `recording.log` is synced, together with the first
    /// record.
    is_directory_synced: bool,
    /// A message for the error log that the caller has not taken yet.
    finding: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    /// The write-ahead log of the file is being synced.
    SyncingWal(Ticket, RecordKind),
    /// The file itself is being synced.
    SyncingFile(Ticket, RecordKind),
    /// `log-loss.dat` or `membership.dat` is being changed, for the core.
    ChangingSlots,
    /// The record is durable, but no method has returned that to the caller yet.
    Durable(RecordKind),
}

/// Which file the current record changes, and whether the core has requested it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordKind {
    /// Whether the record changes `node-state.dat`.
    is_vote: bool,
    /// True if the core has not requested the record. Such a record writes the id of the log's
    /// recording, or changes entries of snapshots.
    is_internal: bool,
    /// Whether the record writes the id of the log's recording.
    writes_recording_id: bool,
}

impl RecordKind {
    const REQUESTED: Self = Self { is_vote: false, is_internal: false, writes_recording_id: false };
    const SNAPSHOTS: Self = Self { is_internal: true, ..Self::REQUESTED };
    const RECORDING_ID: Self = Self { writes_recording_id: true, ..Self::SNAPSHOTS };
}

/// A record could not be made durable. The node must end. If it continued, it could send its vote,
/// lose the record in a power cut, and vote again in the same term.
#[derive(Debug, thiserror::Error)]
#[error("a record of consensus could not be made durable: {0}")]
pub struct PersistError(#[from] io::Error);

impl Persister {
    /// Takes over the files of a cluster directory.
    #[must_use]
    pub fn new(
        recording_log: RecordingLog,
        node_state: NodeState,
        directory: PathBuf,
        ports: &Ports,
    ) -> Self {
        let (background, state) = (ports.background(), State::Idle);
        let is_directory_synced = !recording_log.is_new();
        let loss = SlotWriter::new(LossFile::new(&ports.files, &directory).slots, ports);
        let membership = MembershipFile::new(&ports.files, &directory);
        let membership_writer = SlotWriter::new(membership.slots.clone(), ports);
        let finding = None;
        Self {
            recording_log,
            node_state,
            loss,
            membership,
            membership_writer,
            background,
            directory,
            state,
            is_directory_synced,
            finding,
        }
    }

    /// Returns a message for the error log if `recording.log` has no entries for some terms because
    /// the leadership term jumped too far. Each message is returned once.
    pub(crate) fn take_finding(&mut self) -> Option<String> {
        self.finding.take()
    }

    /// The contents of `recording.log`.
    #[must_use]
    pub fn recording_log(&self) -> &RecordingLog {
        &self.recording_log
    }

    /// See [`RecordingLog::set_damaged`]. Writes nothing.
    pub(crate) fn set_damaged(&mut self, recording_ids: impl Iterator<Item = RecordingId>) {
        self.recording_log.set_damaged(recording_ids);
    }

    /// Makes the first record in the core's queue durable. Call it with the same record until it
    /// returns [`Outcome::Done`].
    ///
    /// `recording_id` is the recording of the log, or -1 if there is none yet. `timestamp` is the
    /// wall-clock time, in the configured unit.
    ///
    /// # Errors
    /// See [`PersistError`]. A failed sync is not repeated: a later success would not prove that
    /// the data is on disk.
    pub fn perform(
        &mut self,
        now: Now,
        record: &Persist,
        recording_id: RecordingId,
        timestamp: i64,
    ) -> Result<Outcome, PersistError> {
        if self.state == State::Idle {
            if self.change_slots(record)? {
                self.state = State::ChangingSlots;
            } else {
                let is_vote = matches!(record, Persist::CandidateTerm { .. });
                self.write(now, record, recording_id, timestamp)?;
                self.begin(RecordKind { is_vote, ..RecordKind::REQUESTED })?;
            }
        }
        self.poll()?;
        let State::Durable(kind) = self.state else { return Ok(Outcome::BackPressured) };
        // The durable record may be an internal one. Normally `bind` completes those, but a halted
        // module does not call `bind`. So the internal record is completed here, and the next call
        // of `perform` begins `record`.
        self.state = State::Idle;
        Ok(if kind.is_internal { Outcome::BackPressured } else { Outcome::Done })
    }

    /// Like [`Persister::perform`], for the record of a term that the sync of the next record makes
    /// durable: see `Consensus::batched_records`.
    pub(crate) fn perform_batched(
        &mut self,
        now: Now,
        record: &Persist,
        recording_id: RecordingId,
        timestamp: i64,
    ) -> Result<Outcome, PersistError> {
        if !self.is_idle() {
            return self.perform(now, record, recording_id, timestamp);
        }
        self.write(now, record, recording_id, timestamp)?;
        Ok(Outcome::Done)
    }

    /// Writes the id of the log's recording into the terms that were stored before the recording
    /// existed. Call it in each pass, because it writes nothing while another record is being made
    /// durable.
    ///
    /// Returns [`Outcome::Done`] once every term has the id durably, or if there is no recording
    /// yet. While it returns [`Outcome::BackPressured`], no position of the recording may be
    /// reported to the core: after a crash the member would not find the recording.
    ///
    /// # Errors
    /// See [`PersistError`].
    pub fn bind(&mut self, recording_id: Option<RecordingId>) -> Result<Outcome, PersistError> {
        if self.state == State::Idle {
            let Some(id) = recording_id.filter(|_| self.recording_log.is_unbound()) else {
                return Ok(Outcome::Done);
            };
            self.recording_log.bind(id)?;
            self.begin(RecordKind::RECORDING_ID)?;
        }
        self.poll()?;
        // The internal record that is durable may be one from `invalidate`. In that case the terms
        // may still lack the recording id, and the next call writes it.
        if matches!(self.state, State::Durable(RecordKind { is_internal: true, .. })) {
            self.state = State::Idle;
        }
        let writes_recording_id = match self.state {
            State::Idle | State::ChangingSlots => false,
            State::SyncingWal(_, it) | State::SyncingFile(_, it) | State::Durable(it) => {
                it.writes_recording_id
            }
        };
        // Once all terms have the id durably, the caller need not wait for other records.
        let must_wait =
            writes_recording_id || (recording_id.is_some() && self.recording_log.is_unbound());
        Ok(if must_wait { Outcome::BackPressured } else { Outcome::Done })
    }

    /// Marks the snapshot in a recording as invalid. Returns [`Outcome::Done`] once the change is
    /// written: later calls of [`Persister::bind`] make it durable. Returns
    /// [`Outcome::BackPressured`] while another record is being made durable.
    ///
    /// # Errors
    /// See [`PersistError`].
    pub fn invalidate(&mut self, recording_id: RecordingId) -> Result<Outcome, PersistError> {
        if self.state != State::Idle {
            return Ok(Outcome::BackPressured);
        }
        if self.recording_log.invalidate(recording_id)? {
            self.begin(RecordKind::SNAPSHOTS)?;
        }
        Ok(Outcome::Done)
    }

    /// Lets `edit` change the entries of snapshots, like [`Persister::invalidate`]. Returns
    /// [`Outcome::BackPressured`], without calling `edit`, while another record is being made
    /// durable.
    pub(crate) fn edit_snapshots(
        &mut self,
        edit: impl FnOnce(&mut RecordingLog) -> io::Result<()>,
    ) -> Result<Outcome, PersistError> {
        if !self.is_idle() {
            return Ok(Outcome::BackPressured);
        }
        edit(&mut self.recording_log)?;
        self.begin(RecordKind::SNAPSHOTS)?;
        Ok(Outcome::Done)
    }

    /// Whether all changes are durable.
    pub(crate) fn is_idle(&self) -> bool {
        self.state == State::Idle
    }

    /// Begins to change `log-loss.dat` or `membership.dat`. Returns false if the record is for
    /// another file.
    fn change_slots(&mut self, record: &Persist) -> io::Result<bool> {
        match record {
            Persist::Loss(loss) => self.loss.store(loss::encode(loss)),
            Persist::Regained => self.loss.remove()?,
            Persist::Memberships(known) => {
                self.membership_writer.store(self.membership.content_with(known)?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn file(&mut self, record: RecordKind) -> &mut WalFile {
        if record.is_vote { self.node_state.wal_file() } else { self.recording_log.wal_file() }
    }

    /// Begins to sync the written record: first the write-ahead log, if there is one, then the
    /// file.
    fn begin(&mut self, record: RecordKind) -> io::Result<()> {
        match self.file(record).log()? {
            Some(PendingSync { files, directories }) => {
                let job = Job::Sync { files, sync: SyncKind::All, directories };
                self.state = State::SyncingWal(self.background.submit(job), record);
            }
            None => self.sync(record),
        }
        Ok(())
    }

    fn sync(&mut self, record: RecordKind) {
        let directories =
            if self.is_directory_synced { vec![] } else { vec![self.directory.clone()] };
        let files = vec![self.file(record).file().clone()];
        let job = Job::Sync { files, sync: SyncKind::All, directories };
        self.state = State::SyncingFile(self.background.submit(job), record);
    }

    fn poll(&mut self) -> Result<(), PersistError> {
        if self.state == State::ChangingSlots
            && self.loss.poll()?
            && self.membership_writer.poll()?
        {
            self.state = State::Durable(RecordKind::REQUESTED);
        }
        let mut outcomes = Vec::new();
        self.background.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        for (ticket, outcome) in outcomes {
            match (self.state, outcome) {
                (State::SyncingWal(awaited, _) | State::SyncingFile(awaited, _), _)
                    if awaited != ticket => {}
                (State::SyncingWal(..) | State::SyncingFile(..), JobOutcome::Failed(error)) => {
                    return Err(error.into());
                }
                (State::SyncingWal(_, record), _) => {
                    self.file(record).apply()?;
                    self.sync(record);
                }
                (State::SyncingFile(_, record), _) => {
                    self.file(record).on_durable()?;
                    self.is_directory_synced = true;
                    self.state = State::Durable(record);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn write(
        &mut self,
        now: Now,
        record: &Persist,
        recording_id: RecordingId,
        timestamp: i64,
    ) -> io::Result<()> {
        let log = &mut self.recording_log;
        match *record {
            Persist::CandidateTerm { term, log_position } => {
                self.node_state.store(term, log_position, now.epoch_millis())?;
            }
            Persist::Term { term, base, gap_from } => {
                let left_out = log.append_term(recording_id, term, base, gap_from, timestamp)?;
                if left_out > 0 {
                    let (from, to) = (gap_from.0, term.0);
                    self.finding = Some(format!(
                        "{FILE_NAME}: the leadership term jumped to {to}: {left_out} of the terms \
                         from {from} on have no entry"
                    ));
                }
            }
            Persist::DropTerms { from } => log.drop_terms(from)?,
            Persist::EndTerm { term, end } => log.end_term(term, end)?,
            Persist::Snapshot { term, term_base, position, timestamp, module, ref services } => {
                let entry = |service_id, recording_id| SnapshotEntry {
                    recording_id,
                    term,
                    position,
                    timestamp,
                    service_id,
                };
                let services = (0..).zip(services).map(|(id, &recording)| entry(id, recording));
                let entries: Vec<_> = services.chain([entry(-1, module)]).collect();
                log.append_snapshot(term_base, &entries)?;
            }
            Persist::Loss(_) | Persist::Regained | Persist::Memberships(_) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::path::Path;

    use consensus::LeadershipTermId;
    use runtime::Nanos;
    use sim::{ProcessId, World};
    use wire::position::Position;

    use super::*;

    fn world() -> (World, ProcessId) {
        let mut world = World::new(3);
        let host = world.add_host("node", &[IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))]);
        let process = world.spawn(host, |_| Vec::new());
        (world, process)
    }

    fn persister(world: &World, process: ProcessId) -> Persister {
        let ports = world.ports(process);
        let path = Path::new("/cluster");
        ports.files.create_directory(path).unwrap();
        let (recording_log, _) = RecordingLog::open(&ports.files, path, false).unwrap();
        let (node_state, _) = NodeState::open(&ports.files, path, false).unwrap();
        Persister::new(recording_log, node_state, path.to_path_buf(), &ports)
    }

    #[test]
    fn a_record_is_done_only_after_its_sync() {
        let (mut world, process) = world();
        world.set_background_delay(Nanos::from_millis(2), Nanos::from_millis(2));
        let mut persister = persister(&world, process);
        let (term, log_position) = (LeadershipTermId(4), Position(64));
        let record = Persist::CandidateTerm { term, log_position };
        let perform = |persister: &mut Persister| {
            persister.perform(Now::default(), &record, RecordingId(0), 0).unwrap()
        };
        assert_eq!(perform(&mut persister), Outcome::BackPressured);
        world.run_for(Nanos::from_millis(1));
        assert_eq!(perform(&mut persister), Outcome::BackPressured);
        world.run_for(Nanos::from_millis(5));
        assert_eq!(perform(&mut persister), Outcome::Done);
        assert_eq!(perform(&mut persister), Outcome::BackPressured, "begins a new record");
    }

    #[test]
    fn bind_waits_until_the_recording_id_is_durable() {
        let (mut world, process) = world();
        world.set_background_delay(Nanos::from_millis(2), Nanos::from_millis(2));
        let mut persister = persister(&world, process);
        let (term, base) = (LeadershipTermId(0), Position(0));
        let record = Persist::Term { term, base, gap_from: term };
        let unknown = RecordingId(-1);
        while persister.perform(Now::default(), &record, unknown, 0).unwrap() != Outcome::Done {
            world.run_for(Nanos::from_millis(1));
        }
        assert_eq!(persister.bind(None).unwrap(), Outcome::Done, "no recording yet");
        assert_eq!(persister.recording_log().recording_id(), None);
        let id = RecordingId(7);
        assert_eq!(persister.bind(Some(id)).unwrap(), Outcome::BackPressured);
        let vote = Persist::CandidateTerm { term, log_position: base };
        let other = persister.perform(Now::default(), &vote, id, 0).unwrap();
        assert_eq!(other, Outcome::BackPressured, "only one record is written at a time");
        while persister.bind(Some(id)).unwrap() != Outcome::Done {
            world.run_for(Nanos::from_millis(1));
        }
        assert_eq!(persister.bind(Some(id)).unwrap(), Outcome::Done);
        drop(persister);
        let files = world.ports(process).files;
        let (reopened, _) = RecordingLog::open(&files, Path::new("/cluster"), false).unwrap();
        assert_eq!((reopened.recording_id(), reopened.is_unbound()), (Some(id), false));
    }

    #[test]
    fn bind_waits_for_the_recording_id_even_if_another_internal_record_is_durable() {
        let (mut world, process) = world();
        world.set_background_delay(Nanos::from_millis(2), Nanos::from_millis(2));
        let mut persister = persister(&world, process);
        let (term, base, module) = (LeadershipTermId(0), Position(0), RecordingId(3));
        let (position, timestamp, services) = (Position(64), 7, Vec::new());
        for record in [
            Persist::Term { term, base, gap_from: term },
            Persist::Snapshot { term, term_base: base, position, timestamp, module, services },
        ] {
            let perform = |persister: &mut Persister| {
                persister.perform(Now::default(), &record, RecordingId(-1), 0).unwrap()
            };
            while perform(&mut persister) != Outcome::Done {
                world.run_for(Nanos::from_millis(1));
            }
        }
        assert_eq!(persister.invalidate(module).unwrap(), Outcome::Done);
        let id = RecordingId(7);
        while persister.bind(Some(id)).unwrap() != Outcome::Done {
            world.run_for(Nanos::from_millis(1));
        }
        assert!(!persister.recording_log().is_unbound());
        assert_eq!(persister.recording_log().recording_id(), Some(id));
    }

    #[test]
    fn a_record_is_persisted_after_a_snapshot_edit_even_if_bind_is_not_called() {
        let (mut world, process) = world();
        let mut persister = persister(&world, process);
        assert_eq!(persister.edit_snapshots(|_| Ok(())).unwrap(), Outcome::Done);
        let (term, log_position) = (LeadershipTermId(4), Position(64));
        let record = Persist::CandidateTerm { term, log_position };
        let is_done = (0..100).any(|_| {
            world.run_for(Nanos::from_millis(1));
            persister.perform(Now::default(), &record, RecordingId(0), 0).unwrap() == Outcome::Done
        });
        assert!(is_done);
    }

    #[test]
    fn a_jump_of_the_leadership_term_is_reported_once() {
        let (mut world, process) = world();
        let mut persister = persister(&world, process);
        let (term, gap_from) = (LeadershipTermId(1 << 40), LeadershipTermId(0));
        let record = Persist::Term { term, base: Position(0), gap_from };
        let recording_id = RecordingId(0);
        while persister.perform(Now::default(), &record, recording_id, 0).unwrap() != Outcome::Done
        {
            world.run_for(Nanos::from_millis(1));
        }
        // `recording.log` gets entries for at most 4096 terms of a gap.
        let left_out = (1_u64 << 40) - 4_096;
        let finding = persister.take_finding().unwrap();
        assert!(finding.contains(&format!("{left_out} of the terms")), "{finding}");
        assert_eq!(persister.take_finding(), None);
    }

    #[test]
    fn a_whole_snapshot_is_written_with_the_module_last() {
        let (mut world, process) = world();
        let mut persister = persister(&world, process);
        let record = Persist::Snapshot {
            term: LeadershipTermId(1),
            term_base: Position(0),
            position: Position(640),
            timestamp: 7,
            module: RecordingId(10),
            services: vec![RecordingId(11), RecordingId(12)],
        };
        let recording_id = RecordingId(0);
        while persister.perform(Now::default(), &record, recording_id, 0).unwrap() != Outcome::Done
        {
            world.run_for(Nanos::from_millis(1));
        }
        let snapshots = persister.recording_log().snapshots();
        let newest = consensus::newest_snapshot(&snapshots, 2).unwrap();
        assert_eq!((newest.module, newest.services[1]), (RecordingId(10), RecordingId(12)));
        assert_eq!(snapshots.last().unwrap().service_id, -1);
    }
}
