//! The protocols that write `recording.log` (leadership terms and snapshots), `node-state.dat`
//! (votes), and the mark files of cluster and archive. The module [`crash_images`](super) explains
//! protocols.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use cluster::config::Config;
use cluster::directory::{Directory, DirectoryError};
use cluster::mark_file::{MarkFile, MarkFileError};
use cluster::persist::Persister;
use consensus::{
    LeadershipTermId, Outcome as Persisted, Persist, RecordingId, SnapshotSet, TermRecord,
    newest_snapshot,
};
use runtime::files::{FileLock, SyncKind, read_exact_at, write_all_at};
use runtime::random::Rng;
use runtime::wal::WalFile;
use runtime::{Nanos, Now, Ports};
use sim::World;
use wire::cluster::mark::{ERROR_LOG_OFFSET, MARK_FILE_NAME, MarkFileHeader};
use wire::cluster::node_state;
use wire::message::Message;
use wire::position::Position;

use super::{CheckFailure, Outcome, RecordedRun, fixture, later, model};

/// The cluster directory.
const DIRECTORY: &str = "/node/cluster";
/// The recording of the log.
const LOG: RecordingId = RecordingId(3);
/// Number of services of the member.
const SERVICES: usize = 2;

/// What a member reads from its cluster directory at a start.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RecoveredState {
    terms: Vec<TermRecord>,
    /// The newest complete snapshot.
    snapshot: Option<SnapshotSet>,
    candidate_term: LeadershipTermId,
}

/// Opens the cluster directory. With an odd seed there are no write-ahead logs (option `wal`).
///
/// The first attempt fails if the last heartbeat of the old process is younger than 10 s. In that
/// case this function adds 11 s to `now`, tries again, and returns the directory together with
/// [`Outcome::Refused`].
fn open(seed: u64, ports: &Ports, now: Now) -> Result<(Directory, Outcome), String> {
    let mut config = Config::default();
    config.member.directory = PathBuf::from(DIRECTORY);
    config.member.wal = seed.is_multiple_of(2);
    config.member.error_buffer_length = 4 << 10;
    // The stream id 10 and the name of the authenticator are only written into the mark file.
    let open =
        |now| Directory::open(ports, &config, Path::new("/dev/shm/aeron"), 10, "accept all", now);
    match open(now) {
        Ok(directory) => Ok((directory, Outcome::Recovered)),
        Err(DirectoryError::Mark(MarkFileError::Active { .. })) => {
            let directory = open(later(now, Nanos::from_secs(11)));
            let directory = directory.map_err(|error| error.to_string())?;
            Ok((
                directory,
                Outcome::Refused("the heartbeat in its mark file has not expired".to_string()),
            ))
        }
        Err(error) => Err(error.to_string()),
    }
}

fn read_state(directory: &Directory) -> RecoveredState {
    RecoveredState {
        terms: directory.recording_log.terms(),
        snapshot: newest_snapshot(&directory.recording_log.snapshots(), SERVICES),
        candidate_term: directory.node_state.candidate_term(),
    }
}

/// Writes records. After each record, saves the state that a restarted member would recover.
struct Run {
    seed: u64,
    world: World,
    host: sim::HostId,
    journal: sim::Journal,
    persister: Persister,
    /// Mark file and lock of the directory, which the process holds as long as it runs.
    _mark_file_and_lock: (MarkFile, Box<dyn FileLock>),
    /// The state before the first record, then the state after each record.
    states: Vec<RecoveredState>,
    /// Number of marks in the journal: two for each record.
    marks: usize,
}

impl Run {
    fn new(seed: u64) -> Result<Self, CheckFailure> {
        let mut world = World::new(seed);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        let journal = world.watch(host, Path::new("/node"));
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let (directory, _) = open(seed, &ports, world.now(host)).map_err(CheckFailure::in_run)?;
        let states = vec![read_state(&directory)];
        let (persister, mark_file, lock) = directory.into_parts(&ports);
        let _mark_file_and_lock = (mark_file, lock);
        Ok(Self { seed, world, host, journal, persister, _mark_file_and_lock, states, marks: 0 })
    }

    /// Writes a record durably, with a mark in the journal before and after it.
    fn perform(&mut self, record: &Persist) -> Result<(), CheckFailure> {
        self.set_mark();
        for _ in 0..100_000 {
            let now = self.world.now(self.host);
            let performed = self.persister.perform(now, record, LOG, now.epoch_millis());
            if performed.map_err(CheckFailure::in_run)? == Persisted::Done {
                let mut next = self.states[self.states.len() - 1].clone();
                next.terms = self.persister.recording_log().terms();
                let snapshots = self.persister.recording_log().snapshots();
                next.snapshot = newest_snapshot(&snapshots, SERVICES);
                if let Persist::CandidateTerm { term, .. } = record {
                    next.candidate_term = *term;
                }
                self.states.push(next);
                self.set_mark();
                return Ok(());
            }
            self.world.run_for(Nanos::from_micros(100));
        }
        Err(CheckFailure::in_run("a record was not written within 10 s"))
    }

    /// Sets the next mark in the journal. Marks are odd while a record is being written.
    fn set_mark(&mut self) {
        self.marks += 1;
        self.journal.mark(self.marks);
    }

    fn into_recorded_run(self) -> RecordedRun {
        let Self { seed, world, host, journal, states, .. } = self;
        let check = move |ports: &Ports, now, mark: usize| {
            let (directory, outcome) = open(seed, ports, now)?;
            // With an odd mark the process ended while it wrote a record. With an even mark
            // `before` and `after` are the same state.
            let (before, after) = (&states[mark / 2], &states[mark.div_ceil(2)]);
            check_state(&read_state(&directory), before, after)?;
            // A torn record must stay invalid when another record is appended after it.
            check_next_record(seed, directory, ports, now, before, after)?;
            Ok(outcome)
        };
        RecordedRun { events: journal.events(), check: Box::new(check), end: world.now(host) }
    }
}

/// Checks the recovered state. Each part of it must be as before the record that was being written,
/// or as after this record.
fn check_state(
    recovered: &RecoveredState,
    before: &RecoveredState,
    after: &RecoveredState,
) -> Result<(), String> {
    let details =
        || format!("\n    found {recovered:?}\n    before {before:?}\n    after {after:?}");
    if recovered.candidate_term != before.candidate_term
        && recovered.candidate_term != after.candidate_term
    {
        return Err(format!("wrong candidate term{}", details()));
    }
    if recovered.snapshot != before.snapshot && recovered.snapshot != after.snapshot {
        return Err(format!("wrong snapshot{}", details()));
    }
    for term in &recovered.terms {
        if !before.terms.contains(term) && !after.terms.contains(term) {
            return Err(format!("term {term:?} was never recorded{}", details()));
        }
    }
    let kept = before.terms.iter().filter(|term| after.terms.contains(term));
    for term in kept {
        if !recovered.terms.contains(term) {
            return Err(format!("term {term:?} is lost{}", details()));
        }
    }
    Ok(())
}

/// Records a further snapshot in the recovered directory, opens the directory once more, and checks
/// that nothing but this snapshot was added.
fn check_next_record(
    seed: u64,
    mut directory: Directory,
    ports: &Ports,
    now: Now,
    before: &RecoveredState,
    after: &RecoveredState,
) -> Result<(), String> {
    // These values exceed every term and position of the run, so that this is the newest snapshot.
    let (term, position) = (LeadershipTermId(900), Position(1 << 40));
    // One entry for each service, and one for the consensus module (-1).
    let entries = [0, 1, -1].map(|service_id| consensus::SnapshotEntry {
        recording_id: RecordingId(700 + i64::from(service_id)),
        term,
        position,
        timestamp: 5,
        service_id,
    });
    let log = &mut directory.recording_log;
    log.append_snapshot(Position(0), &entries).map_err(|error| error.to_string())?;
    log.settle().map_err(|error| error.to_string())?;
    drop(directory);
    let (directory, _) = open(seed, ports, now)?;
    let mut recovered = read_state(&directory);
    let has_new_snapshot = recovered.snapshot.as_ref().is_some_and(|it| it.position == position);
    if !has_new_snapshot {
        return Err(format!("the snapshot recorded after recovery is missing: {recovered:?}"));
    }
    let older = directory.recording_log.snapshots();
    let older: Vec<_> = older.into_iter().filter(|it| it.position != position).collect();
    recovered.snapshot = newest_snapshot(&older, SERVICES);
    check_state(&recovered, before, after).map_err(|cause| format!("after another record: {cause}"))
}

/// The protocol "recording log". In random order it adds terms (some after a gap of terms without a
/// leader), writes the ends of terms, removes terms, and adds snapshots.
pub(super) fn recording_log(seed: u64) -> Result<RecordedRun, CheckFailure> {
    let mut run = Run::new(seed)?;
    let mut rng = Rng::new(seed, "records");
    let (mut term, mut position, mut snapshots) = (-1, 0, 0);
    for _ in 0..24 {
        position += 32 * (1 + rng.below(1_000).cast_signed());
        let record = match rng.below(8) {
            0..=3 => {
                let gap_from = term + 1;
                term = gap_from + rng.below(5).cast_signed();
                Persist::Term {
                    term: LeadershipTermId(term),
                    base: Position(position),
                    gap_from: LeadershipTermId(gap_from),
                }
            }
            4 if term > 0 => {
                term -= 1 + rng.below(2).cast_signed().min(term);
                Persist::DropTerms { from: LeadershipTermId(term + 1) }
            }
            5 if term >= 0 => {
                Persist::EndTerm { term: LeadershipTermId(term), end: Position(position) }
            }
            _ => {
                snapshots += 10;
                Persist::Snapshot {
                    term: LeadershipTermId(term.max(0)),
                    term_base: Position(0),
                    position: Position(position),
                    timestamp: 1_000 + snapshots,
                    module: RecordingId(snapshots),
                    services: vec![RecordingId(snapshots + 1), RecordingId(snapshots + 2)],
                }
            }
        };
        run.perform(&record)?;
    }
    Ok(run.into_recorded_run())
}

/// The protocol "node state": a sequence of votes.
pub(super) fn node_state(seed: u64) -> Result<RecordedRun, CheckFailure> {
    let mut run = Run::new(seed)?;
    for vote in 0..12 {
        let term = LeadershipTermId(vote * 3);
        run.perform(&Persist::CandidateTerm { term, log_position: Position(vote * 640) })?;
    }
    Ok(run.into_recorded_run())
}

/// The candidate term in the mark file of an old release of Aeron, which has no `node-state.dat`.
const OLD_VOTE: i64 = 9;

fn archive_config(seed: u64) -> archive::Config {
    let mut config = fixture::config(seed.is_multiple_of(2));
    config.storage.error_buffer_length = 4 << 10;
    config.storage.directory = PathBuf::from("/node/archive");
    config
}

/// The protocol "mark files": five processes take over the directories of a node, one after the
/// other. After the first process, the cluster directory is changed to the format of an old release
/// of Aeron, with the vote in the mark file. The third and the fifth process end in an orderly way;
/// the others are killed.
pub(super) fn mark_files(seed: u64) -> Result<RecordedRun, CheckFailure> {
    let mut world = World::new(seed);
    let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
    let journal = world.watch(host, Path::new("/node"));
    for process_number in 0..5 {
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let now = world.now(host);
        let (mut archive, _) =
            model::open(&ports, &archive_config(seed), now).map_err(CheckFailure::in_run)?;
        let (mut directory, _) = open(seed, &ports, now).map_err(CheckFailure::in_run)?;
        for _ in 0..3 {
            world.run_for(Nanos::from_millis(1_100));
            let now = world.now(host);
            archive.mark_file.beat(now);
            directory.mark_file.beat(now);
            // Adds the heartbeats to the journal, which does not see stores to mapped files.
            journal.capture();
        }
        if process_number == 0 {
            drop(directory);
            convert_to_old_format(&ports).map_err(CheckFailure::in_run)?;
            journal.mark(1);
        } else if process_number % 2 == 0 {
            archive.mark_file.terminate();
            directory.mark_file.terminate();
            journal.capture();
        }
        world.kill(process);
    }
    let check = move |ports: &Ports, now, mark: usize| {
        let (_, outcome) = model::open(ports, &archive_config(seed), now)?;
        let (directory, cluster_outcome) = open(seed, ports, now)?;
        let vote = directory.node_state.candidate_term().0;
        // Mark 1 was set once the old vote was in the mark file.
        if vote != OLD_VOTE && mark > 0 {
            return Err(format!("the candidate term is {vote}, expected {OLD_VOTE}"));
        }
        Ok(outcome.max(cluster_outcome))
    };
    Ok(RecordedRun { events: journal.events(), check: Box::new(check), end: world.now(host) })
}

/// Changes the cluster directory to what an old release of Aeron would have left: the vote is in
/// the mark file, and there is no `node-state.dat`.
fn convert_to_old_format(ports: &Ports) -> std::io::Result<()> {
    let directory = Path::new(DIRECTORY);
    let mark = ports.files.open(&directory.join(MARK_FILE_NAME))?;
    let mut bytes = vec![0; ERROR_LOG_OFFSET];
    read_exact_at(&*mark, &mut bytes, 0)?;
    let mut new_header = vec![0; ERROR_LOG_OFFSET];
    let header = MarkFileHeader::decode(&bytes).map_err(std::io::Error::other)?;
    let header = MarkFileHeader { candidate_term_id: OLD_VOTE, ..header };
    header.encode(&mut new_header).map_err(std::io::Error::other)?;
    write_all_at(&*mark, &new_header, 0)?;
    mark.sync(SyncKind::All)?;
    let node_state = directory.join(node_state::FILE_NAME);
    WalFile::remove_log(&*ports.files, &node_state)?;
    ports.files.sync_directory(directory)?;
    ports.files.remove(&node_state)?;
    ports.files.sync_directory(directory)
}
