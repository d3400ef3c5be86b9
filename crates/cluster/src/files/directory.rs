//! The cluster directory: locks it for one process, and reads the state from which a member starts.
//!
//! Opening and changing the directory blocks on file access. Once the module runs, a [`Persister`]
//! changes the files without blocking. If the process crashes while it opens the directory, the
//! next start repeats the same steps.

use std::io;
use std::path::{Path, PathBuf};

use consensus::{
    DirectoryAction, DirectoryFacts, Incarnation, KnownMemberships, LeadershipTermId, Loss,
    Membership, NewDiskCause, RecordingId, Recovery, SnapshotSet, newest_snapshot,
};
use runtime::directory_owner::{DirectoryOwner, OwnerFiles};
use runtime::files::FileLock;
use runtime::point::is_bug_injected;
use runtime::wal::WalFile;
use runtime::{Now, Ports};
use wire::cluster::mark::MARK_FILE_NAME;
use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;
use wire::position::Position;

use crate::files::identity;
use crate::files::loss::LossFile;
use crate::files::mark_file::{self, HeaderContext, MarkFile, MarkFileError};
use crate::files::membership::{MembershipFile, MembershipRecord};
use crate::files::node_state::{NodeState, NodeStateError};
use crate::files::persist::Persister;
use crate::files::recording_log::{self, RecordingLog, RecordingLogError};
use crate::options::config::Config;
use crate::options::members;

/// The file that the owner of the directory keeps locked.
pub const LOCK_FILE_NAME: &str = "coracle.lock";

/// Why a directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process of Coracle has locked the directory.
    #[error("{} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// See [`MarkFileError`].
    #[error(transparent)]
    Mark(#[from] MarkFileError),
    /// See [`RecordingLogError`].
    #[error(transparent)]
    RecordingLog(#[from] RecordingLogError),
    /// See [`NodeStateError`].
    #[error(transparent)]
    NodeState(#[from] NodeStateError),
    /// The member has taken part in elections, but the file with its votes is missing.
    #[error(
        "{}: node-state.dat is missing, so the terms in which this member has voted are unknown: \
         put the file back, or start with an empty directory while the others have a leader",
        .0.display()
    )]
    VoteLost(PathBuf),
    /// Files cannot be read or changed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The directory, or its mark file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl DirectoryError {
    /// Converts an error of the mark file at `path`.
    fn from_mark_error(path: &Path, error: MarkFileError) -> Self {
        match error {
            MarkFileError::Io(source) => Self::Io { path: path.to_path_buf(), source },
            other => other.into(),
        }
    }
}

/// An open cluster directory.
pub struct Directory {
    /// Leadership terms and snapshots.
    pub recording_log: RecordingLog,
    /// The highest term in which the member voted, was a candidate or followed a leader.
    pub node_state: NodeState,
    /// Shows that the module is running.
    pub mark_file: MarkFile,
    /// The part of the log that was lost and is not recovered yet, if there is one.
    pub loss: Option<Loss>,
    /// What the start has found or repaired, for the error log.
    pub findings: Vec<String>,
    /// Keeps other processes out of the directory. Dropping the lock releases the directory.
    pub lock: Box<dyn FileLock>,
    path: PathBuf,
    loss_file: LossFile,
    membership: MembershipRecord,
}

/// The recording of the log, as the member's archive describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRecording {
    /// Id of the recording.
    pub id: RecordingId,
    /// Position at which it ends.
    pub end: Position,
}

impl Directory {
    /// Locks the directory, and reads or creates its files.
    ///
    /// `archive_stream_id` is the control stream of the archive, and `authenticator` is the name of
    /// the authenticator. Both are needed only for the header of the mark file.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn open(
        ports: &Ports,
        config: &Config,
        aeron_directory: &Path,
        archive_stream_id: i32,
        authenticator: &str,
        now: Now,
    ) -> Result<Self, DirectoryError> {
        let path = config.member.directory.as_path();
        let failed = |source| DirectoryError::Io { path: path.to_path_buf(), source };
        let files = &*ports.files;
        let mark_directory = config.member.mark_file_directory.as_deref().unwrap_or(path);
        let owner = lock(ports, config, now)?;
        let services = config.member.services_directory.as_deref().unwrap_or(path);
        let context = HeaderContext {
            aeron_directory: &aeron_directory.to_string_lossy(),
            archive_stream_id,
            authenticator,
            services_directory: &services.to_string_lossy(),
            process_id: ports.process_id,
        };
        // An earlier process may have crashed before it synced its changes. Sync them now, so that
        // all later reads return only what is on disk.
        for name in [recording_log::FILE_NAME, NODE_STATE_FILE] {
            WalFile::sync_and_drop_cache(files, &path.join(name)).map_err(failed)?;
        }
        let loss_file = LossFile::new(&ports.files, path);
        loss_file.slots.settle().map_err(failed)?;
        MembershipFile::new(&ports.files, path).slots.settle().map_err(failed)?;
        identity::complete_keep_log(&ports.files, path).map_err(failed)?;
        let was_in_use = mark_file::check_member(files, mark_directory, config)?;
        let header = mark_file::header(config, context, now);
        let is_dead = |process, start_ms| owner.is_dead(&mark_file::KIND, process, start_ms, now);
        let mark_file_vote =
            LeadershipTermId(mark_file::take_over(files, mark_directory, is_dead, now)?);
        let OpenFiles { recording_log, mut node_state, membership, findings } =
            open_files(ports, config, (was_in_use, mark_file_vote), now)?;
        // Old releases of Aeron stored the vote in the mark file, which is replaced below. If
        // node-state.dat has no vote yet, the vote in the mark file is copied there. If
        // node-state.dat has a vote, the one in the mark file is ignored, because the mark file may
        // be corrupt.
        if node_state.candidate_term() == LeadershipTermId::NONE
            && mark_file_vote > LeadershipTermId::NONE
        {
            node_state.store(mark_file_vote, Position(0), now.epoch_millis()).map_err(failed)?;
            node_state.settle().map_err(failed)?;
        }
        let mark_file = MarkFile::create(files, mark_directory, &header, mark_file_vote.0, now);
        let mark_file = mark_file
            .map_err(|error| DirectoryError::from_mark_error(&owner.mark_path(), error))?;
        let lock = owner.finish().map_err(failed)?;
        let path = path.to_path_buf();
        let terms = recording_log.terms().into_iter().map(|it| it.term);
        let newest_term = terms.fold(node_state.candidate_term(), LeadershipTermId::max);
        let loss = loss_file.read(newest_term).map_err(failed)?;
        Ok(Self {
            recording_log,
            node_state,
            mark_file,
            loss,
            findings,
            lock,
            path,
            loss_file,
            membership,
        })
    }

    /// Records that the log, which ended at `end`, is corrupt from `position` on. The record is on
    /// disk when this returns (rule H3 in docs/internals/election.md). Blocks on file access.
    ///
    /// # Errors
    /// The record cannot be stored. The caller must then not truncate the log.
    pub fn record_loss(&mut self, position: Position, end: Position) -> io::Result<()> {
        let terms = self.recording_log.terms().into_iter().map(|it| it.term);
        let term = terms.max().unwrap_or(LeadershipTermId::NONE);
        let loss = Loss { cut: Some(position), term, acknowledged: end };
        let loss = self.loss.map_or(loss, |known| known.and(loss));
        self.loss_file.store(&loss)?;
        self.loss = Some(loss);
        Ok(())
    }

    /// Removes the pending truncation from the loss file. The file still records that a part of the
    /// log is lost and has to be recovered. Blocks on file access.
    pub(crate) fn clear_pending_truncation(&mut self) -> io::Result<()> {
        let Some(loss) = self.loss.as_mut().filter(|loss| loss.cut.is_some()) else {
            return Ok(());
        };
        loss.cut = None;
        self.loss_file.store(loss)
    }

    /// Marks a snapshot as invalid; returns whether it was valid. The change is on disk when this
    /// returns. Blocks on file access.
    ///
    /// # Errors
    /// An I/O error.
    pub fn invalidate(&mut self, recording_id: RecordingId) -> io::Result<bool> {
        let was_valid = self.recording_log.invalidate(recording_id)?;
        self.recording_log.settle()?;
        Ok(was_valid)
    }

    /// The recording of the log according to recording.log. The archive may not have it.
    #[must_use]
    pub fn recording_id(&self) -> Option<RecordingId> {
        self.recording_log.recording_id()
    }

    /// The state from which the core (crate `consensus`) starts, and the snapshots that the core
    /// and the services load. `log` is the recording of the log; `None` if there is none.
    ///
    /// The newest snapshots are returned even if they lie beyond the end of the recording: see
    /// [`newest_snapshot`].
    #[must_use]
    pub fn recovery(
        &self,
        service_count: usize,
        log: Option<LogRecording>,
    ) -> (Recovery, Option<SnapshotSet>) {
        let set = newest_snapshot(&self.recording_log.snapshots(), service_count);
        let recovery = Recovery {
            terms: self.recording_log.terms(),
            candidate_term: self.node_state.candidate_term(),
            recorded: log.map_or(Position(0), |log| log.end),
            recording_id: log.map_or(RecordingId(-1), |log| log.id),
            snapshot: set.as_ref().map(|set| (set.term, set.position, set.timestamp)),
            loss: self.loss,
            incarnation: self.membership.incarnation,
            known: Some(self.membership.known.clone()),
        };
        (recovery, set)
    }

    /// Moves `recording.log` and `node-state.dat` into a [`Persister`]. Returns the persister, the
    /// mark file and the lock.
    #[must_use]
    pub fn into_parts(self, ports: &Ports) -> (Persister, MarkFile, Box<dyn FileLock>) {
        let persister = Persister::new(self.recording_log, self.node_state, self.path, ports);
        (persister, self.mark_file, self.lock)
    }
}

/// Locks the directory.
fn lock<'a>(
    ports: &'a Ports,
    config: &'a Config,
    now: Now,
) -> Result<DirectoryOwner<'a>, DirectoryError> {
    let directory = config.member.directory.as_path();
    let paths = OwnerFiles {
        directory,
        mark_directory: config.member.mark_file_directory.as_deref().unwrap_or(directory),
        lock: LOCK_FILE_NAME,
        mark: MARK_FILE_NAME,
        link: mark_file::LINK_FILE_NAME,
    };
    DirectoryOwner::lock(ports, paths, now)
        .map_err(|source| DirectoryError::Io { path: directory.to_path_buf(), source })?
        .ok_or_else(|| DirectoryError::Locked(directory.to_path_buf()))
}

struct OpenFiles {
    recording_log: RecordingLog,
    node_state: NodeState,
    membership: MembershipRecord,
    findings: Vec<String>,
}

/// Opens the files that exist, and performs the actions that [`DirectoryFacts::actions`] derives
/// from them. `was_member` and `mark_file_vote` come from the old mark file.
fn open_files(
    ports: &Ports,
    config: &Config,
    (was_member, mark_file_vote): (bool, LeadershipTermId),
    now: Now,
) -> Result<OpenFiles, DirectoryError> {
    let (path, has_wal) = (config.member.directory.as_path(), config.member.wal);
    let failed = |source| DirectoryError::Io { path: path.to_path_buf(), source };
    let exists = |name| ports.files.entry(&path.join(name)).map(|it| it.is_some()).map_err(failed);
    let open_log = || RecordingLog::open(&ports.files, path, has_wal);
    let open_state = || NodeState::open(&ports.files, path, has_wal);
    // If `recording.log` is missing but its write-ahead log exists, opening it fails. The member
    // keeps its incarnation, so that an operator can put the file back.
    let log_path = path.join(recording_log::FILE_NAME);
    let has_log = exists(recording_log::FILE_NAME)?
        || has_wal && WalFile::has_log(&*ports.files, &log_path).map_err(failed)?;
    let log = has_log.then(open_log).transpose()?;
    // Without a log, the incarnation is renewed even if the votes cannot be read.
    let state = (has_log && exists(NODE_STATE_FILE)?).then(open_state).transpose()?;
    let mut file = MembershipFile::new(&ports.files, path);
    let stored = file.read().map_err(failed)?;
    let has_voted = state.as_ref().map(|it| it.0.candidate_term() > LeadershipTermId::NONE);
    let facts = DirectoryFacts {
        has_terms: log.as_ref().map(|(log, _)| !log.terms().is_empty()),
        has_voted: if mark_file_vote > LeadershipTermId::NONE { Some(true) } else { has_voted },
        is_membership_valid: file.exists().map_err(failed)?.then_some(stored.is_some()),
        was_member,
    };
    let actions = facts.actions().ok_or_else(|| DirectoryError::VoteLost(path.to_path_buf()))?;
    let (mut membership, mut findings) = (stored, Vec::new());
    for action in actions {
        let record = match action {
            DirectoryAction::MarkAsCopy => {
                identity::mark_as_copy(&ports.files, path).map_err(failed)?;
                continue;
            }
            DirectoryAction::RenewIncarnation(_) if is_bug_injected("new-disk-unnoticed") => {
                first_membership_record(config)
            }
            DirectoryAction::RenewIncarnation(cause) => {
                findings.extend(describe_new_disk(cause));
                new_membership_record(ports, now)
            }
            DirectoryAction::AssumeFirstIncarnation => first_membership_record(config),
            // The files are created below.
            _ => break,
        };
        file.create(membership.insert(record)).map_err(failed)?;
    }
    let (mut recording_log, repairs) = log.map_or_else(open_log, Ok)?;
    findings.extend(repairs);
    // Removes an incomplete entry, which a crash may have left at the end of the file.
    findings.extend(recording_log.cut().map_err(failed)?);
    let (node_state, repairs) = state.map_or_else(open_state, Ok)?;
    findings.extend(repairs);
    let membership = membership.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?;
    Ok(OpenFiles { recording_log, node_state, membership, findings })
}

/// A text for the error log, if the directory was in use and has lost a file.
fn describe_new_disk(cause: NewDiskCause) -> Option<String> {
    let damage = match cause {
        NewDiskCause::LogMissing => "recording.log was missing",
        NewDiskCause::MembershipCorrupt => "membership.dat was corrupt",
        _ => return None,
    };
    Some(format!("{damage}: this member joins the cluster as one with a new disk"))
}

/// The record for a directory of Aeron, or of a release of Coracle without `membership.dat`.
fn first_membership_record(config: &Config) -> MembershipRecord {
    let members = members::parse(&config.member.members).unwrap_or_default();
    let ids: Vec<_> = members.iter().map(|member| member.id).collect();
    let known = KnownMemberships { settled: Some(Membership::first(&ids)), proposed: Vec::new() };
    MembershipRecord { incarnation: Incarnation::FIRST, known }
}

/// Creates the membership record for a directory that is empty, or that is treated like a new disk.
///
/// The new incarnation must differ from all earlier incarnations of this member, but those may be
/// unknown. So the new one is a random number, combined with the clock in case two processes draw
/// the same number. The result is above [`Incarnation::FIRST`], which is reserved for directories
/// that were written by Aeron, or by a release of Coracle without `membership.dat`.
fn new_membership_record(ports: &Ports, now: Now) -> MembershipRecord {
    let random = ports.rng("incarnation").next_u64() ^ now.epoch.0.cast_unsigned();
    let number = (random >> 1).cast_signed().max(Incarnation::FIRST.0 + 1);
    MembershipRecord { incarnation: Incarnation(number), known: KnownMemberships::default() }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use consensus::SnapshotEntry;
    use runtime::EpochNanos;
    use runtime::files::{read_exact_at, write_all_at};
    use sim::World;
    use wire::cluster::mark::{ERROR_LOG_OFFSET, MARK_FILE_NAME, MarkFileHeader};
    use wire::message::Message;

    use super::*;

    fn ports() -> (World, Ports) {
        let mut world = World::new(3);
        let host = world.add_host("node", &[IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))]);
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        (world, ports)
    }

    fn open(ports: &Ports, config: &Config) -> Result<Directory, DirectoryError> {
        Directory::open(ports, config, Path::new("/aeron"), 10, "accept all", Now::default())
    }

    fn config() -> Config {
        let mut config = Config::default();
        config.member.directory = PathBuf::from("/cluster");
        config.member.wal = false;
        config
    }

    #[test]
    fn a_directory_is_locked_until_its_process_ends() {
        let (_world, ports) = ports();
        let first = open(&ports, &config()).unwrap();
        assert!(matches!(open(&ports, &config()), Err(DirectoryError::Locked(_))));
        // After a crash, the lock is free, and the heartbeat in the mark file is still new.
        let Directory { lock, mark_file, .. } = first;
        std::mem::forget(mark_file);
        drop(lock);
        assert!(open(&ports, &config()).is_ok());
    }

    /// Each start takes over the mark file of the previous start, and then fails.
    #[test]
    fn every_failed_start_names_the_cause_and_does_not_delay_the_next_one() {
        let (mut world, first) = ports();
        let host = world.hosts().next().unwrap();
        let mut config = config();
        // With a write-ahead log, a missing node-state.dat is noticed even before the first term.
        config.member.wal = true;
        drop(open(&first, &config).unwrap());
        let (path, moved) = (config.member.directory.join(NODE_STATE_FILE), Path::new("/moved"));
        first.files.rename(&path, moved).unwrap();
        for second in 1..=6 {
            let process = world.spawn(host, |_| Vec::new());
            let now = Now { epoch: EpochNanos(second * 1_000_000_000), ..Now::default() };
            let result =
                Directory::open(&world.ports(process), &config, Path::new("/a"), 10, "", now);
            let error = result.err().unwrap().to_string();
            assert!(error.contains("node-state.dat is missing"), "start {second}: {error}");
        }
        first.files.rename(moved, &path).unwrap();
        assert!(open(&first, &config).is_ok());
    }

    #[test]
    fn a_new_member_starts_without_terms_votes_and_snapshots() {
        let (_world, ports) = ports();
        let directory = open(&ports, &config()).unwrap();
        assert_eq!(directory.recording_id(), None);
        let (recovery, set) = directory.recovery(1, None);
        assert!(recovery.incarnation > Incarnation::FIRST && set.is_none());
        let known = Some(KnownMemberships::default());
        assert_eq!(
            recovery,
            Recovery { known, incarnation: recovery.incarnation, ..Recovery::empty() }
        );
    }

    #[test]
    fn a_restarted_member_starts_from_the_stored_terms_vote_and_snapshot() {
        let (_world, ports) = ports();
        let (recording_id, term) = (RecordingId(4), LeadershipTermId(1));
        let entry = |service_id, recording_id| SnapshotEntry {
            recording_id: RecordingId(recording_id),
            term,
            position: Position(640),
            timestamp: 9,
            service_id,
        };
        let mut first = open(&ports, &config()).unwrap();
        let log = &mut first.recording_log;
        log.append_term(recording_id, term, Position(64), term, 8).unwrap();
        log.append_snapshot(Position(64), &[entry(0, 5), entry(-1, 6)]).unwrap();
        first.node_state.store(LeadershipTermId(3), Position(640), 1).unwrap();
        drop(first);
        let second = open(&ports, &config()).unwrap();
        assert_eq!(second.recording_id(), Some(recording_id));
        let log = LogRecording { id: recording_id, end: Position(960) };
        let (recovery, set) = second.recovery(1, Some(log));
        assert_eq!(recovery.terms.len(), 1);
        assert_eq!(recovery.candidate_term, LeadershipTermId(3));
        assert_eq!((recovery.recorded, recovery.recording_id), (Position(960), recording_id));
        assert_eq!(recovery.snapshot, Some((term, Position(640), 9)));
        let set = set.unwrap();
        assert_eq!((set.module, set.services), (RecordingId(6), vec![RecordingId(5)]));
        assert_eq!(second.recovery(2, Some(log)).1, None, "the second service has no snapshot");
    }

    #[test]
    fn a_directory_without_recording_log_gets_a_new_incarnation() {
        let (_world, ports) = ports();
        let first = open(&ports, &config()).unwrap().membership.incarnation;
        assert_eq!(open(&ports, &config()).unwrap().membership.incarnation, first);
        for name in [recording_log::FILE_NAME, "recording.log.sum"] {
            // The second file exists only with a write-ahead log.
            let _ = ports.files.remove(&Path::new("/cluster").join(name));
        }
        let now = Now { epoch: EpochNanos(1_000), ..Now::default() };
        let second =
            Directory::open(&ports, &config(), Path::new("/aeron"), 10, "accept all", now).unwrap();
        assert_ne!(second.membership.incarnation, first);
        assert_eq!(second.membership.known, KnownMemberships::default());
        assert!(second.findings.iter().any(|text| text.contains("recording.log was missing")));
        let incarnation = second.membership.incarnation;
        drop(second);
        assert_eq!(open(&ports, &config()).unwrap().membership.incarnation, incarnation);
    }

    #[test]
    fn a_start_that_fails_does_not_hide_that_recording_log_was_missing() {
        let (_world, ports) = ports();
        let first = open(&ports, &config()).unwrap().membership.incarnation;
        let path = Path::new("/cluster").join(recording_log::FILE_NAME);
        ports.files.remove(&path).unwrap();
        let state = ports.files.open(&Path::new("/cluster").join(NODE_STATE_FILE)).unwrap();
        let mut bytes = vec![0; usize::try_from(state.length().unwrap()).unwrap()];
        read_exact_at(&*state, &mut bytes, 0).unwrap();
        write_all_at(&*state, &vec![0xff; bytes.len()], 0).unwrap();
        let now = Now { epoch: EpochNanos(1_000), ..Now::default() };
        let start = || Directory::open(&ports, &config(), Path::new("/a"), 10, "accept all", now);
        assert!(start().is_err(), "started with a corrupt node-state.dat");
        // The failed start has created `recording.log` again.
        assert!(ports.files.entry(&path).unwrap().is_some());
        write_all_at(&*state, &bytes, 0).unwrap();
        assert_ne!(start().unwrap().membership.incarnation, first);
    }

    #[test]
    fn the_vote_in_an_old_mark_file_is_kept_if_node_state_is_missing() {
        let (_world, ports) = ports();
        drop(open(&ports, &config()).unwrap());
        let path = Path::new("/cluster");
        let mark = ports.files.open(&path.join(MARK_FILE_NAME)).unwrap();
        let mut bytes = vec![0; ERROR_LOG_OFFSET];
        read_exact_at(&*mark, &mut bytes, 0).unwrap();
        let header_with_vote = {
            let header = MarkFileHeader::decode(&bytes).unwrap();
            let mut encoded = vec![0; ERROR_LOG_OFFSET];
            MarkFileHeader { candidate_term_id: 9, ..header }.encode(&mut encoded).unwrap();
            encoded
        };
        write_all_at(&*mark, &header_with_vote, 0).unwrap();
        ports.files.remove(&path.join(NODE_STATE_FILE)).unwrap();
        let directory = open(&ports, &config()).unwrap();
        assert_eq!(directory.node_state.candidate_term(), LeadershipTermId(9));
    }

    #[test]
    fn a_directory_copied_from_a_backup_counts_as_new_but_an_aeron_directory_does_not() {
        let recovery_of = |has_vote: bool| {
            let ((_world, ports), path) = (ports(), Path::new("/cluster"));
            ports.files.create_directory(path).unwrap();
            let (mut log, _) = RecordingLog::open(&ports.files, path, false).unwrap();
            let term = LeadershipTermId(0);
            log.append_term(RecordingId(0), term, Position(0), term, 8).unwrap();
            if has_vote {
                let (mut state, _) = NodeState::open(&ports.files, path, false).unwrap();
                state.store(term, Position(0), 1).unwrap();
            }
            open(&ports, &config()).unwrap().recovery(1, None).0
        };
        let backup = recovery_of(false);
        assert!(backup.incarnation > Incarnation::FIRST && backup.terms.len() == 1);
        assert_eq!(backup.known, Some(KnownMemberships::default()));
        assert_eq!(recovery_of(true).incarnation, Incarnation::FIRST);
    }

    #[test]
    fn a_directory_with_terms_but_without_votes_does_not_keep_its_incarnation() {
        let ((_world, ports), path) = (ports(), Path::new("/cluster"));
        let mut directory = open(&ports, &config()).unwrap();
        let (before, term) = (directory.recovery(1, None).0.incarnation, LeadershipTermId(0));
        directory.recording_log.append_term(RecordingId(0), term, Position(0), term, 8).unwrap();
        drop(directory);
        for name in [NODE_STATE_FILE, MARK_FILE_NAME] {
            ports.files.remove(&path.join(name)).unwrap();
        }
        // The simulated random numbers repeat, so only the time makes the incarnations differ.
        let later = Now { epoch: EpochNanos(1_000), ..Now::default() };
        let directory = Directory::open(&ports, &config(), Path::new("/aeron"), 10, "", later);
        assert_ne!(directory.unwrap().recovery(1, None).0.incarnation, before);
    }
}
