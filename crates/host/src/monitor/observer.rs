//! [`Observer`]: repeatedly reads the [`Status`] of a `Place`, that is, of a driver and of the
//! archive and the member that use this driver.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::counters::Gauge;
use memory::counters::CountersReader;
use os::files::OsFiles;
use runtime::Now;
use runtime::files::Files as _;
use wire::cluster::progress;
use wire::counters::table::archive as rows;
use wire::counters::table::encryption;
use wire::counters::{CounterId, CounterTypeId, SystemCounter};

use super::backup;
use super::counters::{Counters, key_i64};
use super::health::{History, judge};
use super::marks::{LIVENESS_TIMEOUT_MS, MarkFile, last_error};
use super::member::{MemberCounters, snapshot_position};
use super::peers::Peers;
use super::place::Place;
use super::sizes::MemoryReader;
use super::status::EncryptionStatus;
use super::status::{ArchiveStatus, BackupStatus, DriverStatus, MemberStatus, Status};
use crate::inspect::directory::DriverDirectory;

// Types of an archive's counters. Their keys begin with the archive id.

/// Reads the state of a place. Keeps working when its driver, archive or member stop and start
/// again.
#[derive(Clone)]
pub struct Observer {
    /// The path from which the place is found; `None` if the place is fixed.
    path: Option<PathBuf>,
    place: Place,
    /// The driver's `cnc.dat` and its inode number. The file stays mapped between readings, because
    /// removing a mapping interrupts the other threads of the process.
    driver: Option<(Arc<DriverDirectory>, u64)>,
    peers: Peers,
    history: History,
    memory: MemoryReader,
    /// The counters of the last sample that [`Observer::member_state_values`] reads.
    state_counters: Vec<CounterId>,
}

/// Each client has counters of these types, and a [`Status`] needs none of them.
const UNUSED_STREAM_TYPES: &[CounterTypeId] = &[
    CounterTypeId::PUBLISHER_LIMIT,
    CounterTypeId::PUBLISHER_POSITION,
    CounterTypeId::SENDER_LIMIT,
    CounterTypeId::SENDER_BPE,
    CounterTypeId::SEND_CHANNEL_STATUS,
    CounterTypeId::LOCAL_ADDRESS,
    CounterTypeId::RECEIVER_HWM,
    CounterTypeId::NAKS_RECEIVED,
    CounterTypeId::NAKS_SENT,
];

/// A [`Status`], and the counters from which it was computed.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) status: Status,
    /// Empty if the driver does not run.
    pub(super) counters: Counters,
}

/// A search in each check would read the counters of all sessions ten times a second.
fn state_counters(counters: &Counters) -> Vec<CounterId> {
    let gauges =
        [Gauge::ModuleState, Gauge::ElectionState, Gauge::ElectionCount, Gauge::SnapshotCount];
    let others = [cluster::transfer::COUNT_TYPE, progress::STALL_CAUSE_TYPE];
    let types = [&gauges.map(Gauge::type_id)[..], &others].concat();
    counters.0.iter().filter(|it| types.contains(&it.type_id)).map(|it| it.id).collect()
}

impl Observer {
    /// Observes the directories of `place`.
    #[must_use]
    pub fn new(place: Place) -> Self {
        Self {
            path: None,
            place,
            driver: None,
            peers: Peers::default(),
            history: History::default(),
            memory: MemoryReader::default(),
            state_counters: Vec::new(),
        }
    }

    /// Observes the place that [`Place::find`] finds at `path`. The path need not exist yet, and
    /// the driver may use another directory after a restart. For `cluster_id`, see
    /// [`Place::cluster_id`].
    #[must_use]
    pub fn at_path(path: &Path, cluster_id: Option<i32>) -> Self {
        let place = Place { cluster_id, ..Place::default() };
        Self { path: Some(path.to_path_buf()), ..Self::new(place) }
    }

    /// The directories that the last call of [`Observer::status`] has read.
    #[must_use]
    pub const fn place(&self) -> &Place {
        &self.place
    }

    /// Reads the present state. If files cannot be read, the status is not healthy, and
    /// [`Status::problem`] has the reason.
    pub fn status(&mut self, now: Now) -> Status {
        self.sample_without(UNUSED_STREAM_TYPES, now).status
    }

    pub(super) fn sample(&mut self, now: Now) -> Sample {
        self.sample_without(&[], now)
    }

    fn sample_without(&mut self, skipped: &[CounterTypeId], now: Now) -> Sample {
        // Why the place is not healthy. The first entry is reported.
        let mut problems = Vec::new();
        problems.extend(self.update_place().err().map(|error| error.to_string()));
        let (driver, counters) = self.read_driver(skipped, now, &mut problems);
        let archive = self.read_archive(&counters, now, &mut problems);
        let member = self.read_member(&counters, now, &mut problems);
        let backup = member.is_none().then(|| self.read_backup(&counters, now, &mut problems));
        let backup = backup.flatten();
        if member.is_none() && backup.is_none() && self.is_node() {
            let text = "no member has started in this directory: for an archive alone, give the \
                        archive's own directory";
            problems.push(text.to_string());
        }
        let time_ms = now.epoch_millis();
        let mut status = Status { time_ms, driver, archive, member, backup, ..Status::default() };
        if status.consensus().is_some() || status.backup.is_some() {
            let cluster_id = status.member.as_ref().map(|it| it.cluster_id);
            status.feeds = super::feed::read(&counters, cluster_id);
            [status.failed_handler_count, status.failed_timer_count] =
                super::failures::read(&counters, cluster_id);
            super::sizes::read(&counters, cluster_id, &mut status);
            let directory = self.place.cluster_directory.as_deref();
            status.memory = directory.and_then(|it| self.memory.read(it, now));
            let consensus = status.member.as_ref().and_then(|it| it.consensus.as_ref());
            let waits = consensus
                .and_then(|it| it.progress.as_ref())
                .is_some_and(|it| it.service_wait_ms > 0);
            let services = directory.filter(|_| waits).and_then(|it| MarkFile::of_cluster(it).ok());
            self.history.is_migrating = services.is_some_and(|it| {
                cluster_service::managed::is_migrating(&OsFiles, &it.services_directory)
            });
        }
        judge(&mut status, problems.into_iter().next(), &self.history);
        self.state_counters = state_counters(&counters);
        Sample { status, counters }
    }

    /// The values of the counters that change at elections, snapshots, suspensions and stalls. This
    /// is much cheaper than [`Observer::status`], and makes no system call.
    pub(super) fn member_state_values(&self) -> Vec<i64> {
        let Some((driver, _)) = &self.driver else { return Vec::new() };
        let counters = driver.counters();
        self.state_counters.iter().filter_map(|&id| Some(counters.reader(id).ok()?.get())).collect()
    }

    /// Whether `path` is the directory of a node or a backup: both have the subdirectory `archive`.
    /// Checks for the archive and not for the cluster directory, which may have no mark file yet:
    /// at the first start, the archive writes its mark file before the consensus module does.
    fn is_node(&self) -> bool {
        let archive = self.path.as_ref().map(|path| path.join("archive"));
        archive.is_some() && archive == self.place.archive_directory
    }

    fn update_place(&mut self) -> io::Result<()> {
        match &self.path {
            None => {}
            // Until a cluster directory is found, the path may be a node that is still starting.
            Some(path) if self.place.cluster_directory.is_none() => {
                self.place = Place { cluster_id: self.place.cluster_id, ..Place::find(path)? };
            }
            Some(_) => self.place.update_aeron_directory()?,
        }
        Ok(())
    }

    /// Opens the driver's `cnc.dat`, unless the file that is open is still the current one.
    fn open_driver(&mut self) -> io::Result<Arc<DriverDirectory>> {
        let directory = &self.place.aeron_directory;
        let inode = directory.join(wire::cnc::FILE_NAME).metadata().map_or(0, |file| file.ino());
        let driver = match self.driver.take() {
            Some((driver, open_inode)) if open_inode == inode => driver,
            _ => {
                (self.peers, self.history) = Default::default();
                Arc::new(DriverDirectory::open(directory).map_err(io::Error::other)?)
            }
        };
        self.driver = Some((Arc::clone(&driver), inode));
        Ok(driver)
    }

    fn read_driver(
        &mut self,
        skipped: &[CounterTypeId],
        now: Now,
        problems: &mut Vec<String>,
    ) -> (DriverStatus, Counters) {
        let driver = self.open_driver();
        let directory = &self.place.aeron_directory;
        let stopped =
            DriverStatus { directory: directory.display().to_string(), ..DriverStatus::default() };
        // A driver of Coracle holds this lock as long as its process lives.
        let is_unlocked = || os::read_only::is_unlocked(&directory.join(driver::LOCK_FILE_NAME));
        let problem = match driver.as_ref().map(|it| (it, it.heartbeat_age_ms(now))) {
            Err(_) if directory.try_exists().is_ok_and(|exists| !exists) => {
                format!("the driver is not running: there is no {}", directory.display())
            }
            Err(error) => format!("the driver is not running, or cannot be read: {error}"),
            Ok((_, age)) if age.is_none() || is_unlocked() => "the driver is not running".into(),
            Ok((_, Some(age @ LIVENESS_TIMEOUT_MS..))) => {
                format!("the driver has written no heartbeat for {} s", age / 1000)
            }
            Ok((driver, _)) => {
                let counters = Counters::read(driver, |type_id| !skipped.contains(&type_id));
                let value = |counter| counters.system(counter).unwrap_or(0);
                let status = DriverStatus {
                    is_running: true,
                    process_id: Some(driver.header().pid),
                    start_time_ms: Some(driver.header().start_timestamp_ms),
                    free_bytes: OsFiles.usable_space(directory).ok(),
                    client_count: counters.of_type(CounterTypeId::CLIENT_HEARTBEAT).count(),
                    sent_bytes: value(SystemCounter::BytesSent),
                    received_bytes: value(SystemCounter::BytesReceived),
                    sent_nak_count: value(SystemCounter::NaksSent),
                    retransmit_count: value(SystemCounter::RetransmitsSent),
                    error_count: value(SystemCounter::Errors),
                    encryption: encryption_status(&counters),
                    ..stopped
                };
                return (status, counters);
            }
        };
        problems.push(problem);
        (stopped, Counters::default())
    }

    fn read_archive(
        &self,
        counters: &Counters,
        now: Now,
        problems: &mut Vec<String>,
    ) -> Option<ArchiveStatus> {
        let directory = self.place.archive_directory.as_deref();
        let mark = directory.map(MarkFile::of_archive).transpose();
        let mark = mark.inspect_err(|error| problems.push(error.to_string())).ok().flatten();
        let archive_id = match (&mark, directory) {
            (Some(mark), _) => Some(mark.archive_id),
            (_, Some(_)) => None,
            (_, None) => Some(key_i64(counters.newest(rows::CONTROL_SESSIONS.type_id, &[])?, 0)),
        };
        let key = archive_id.unwrap_or(-1).to_le_bytes();
        let is_running = counters.newest(rows::CONTROL_SESSIONS.type_id, &key).is_some()
            && mark.as_ref().is_none_or(|mark| mark.is_alive(now));
        if !is_running {
            problems.push("the archive is not running".to_string());
        }
        let value = |type_id| counters.value(type_id, &key).filter(|_| is_running).unwrap_or(0);
        let corrupt = counters.of_type(rows::CORRUPT_RECORDING.type_id);
        Some(ArchiveStatus {
            is_running,
            directory: directory.map(|path| path.display().to_string()),
            archive_id,
            process_id: mark.as_ref().map(|mark| mark.process_id),
            free_bytes: directory.and_then(|path| OsFiles.usable_space(path).ok()),
            recording_count: value(rows::RECORDING_SESSIONS.type_id),
            replay_count: value(rows::REPLAY_SESSIONS.type_id),
            corrupt_recording_count: corrupt.filter(|it| it.key.starts_with(&key)).count(),
            written_bytes: value(rows::WRITTEN_BYTES.type_id),
            write_time_ns: value(rows::WRITE_TIME.type_id),
            error_count: value(rows::ERRORS.type_id),
        })
    }

    fn read_backup(
        &self,
        counters: &Counters,
        now: Now,
        problems: &mut Vec<String>,
    ) -> Option<BackupStatus> {
        let mark = self.place.cluster_directory.as_deref().map(MarkFile::of_cluster);
        let mark = mark.and_then(Result::ok).filter(|mark| mark.is_backup);
        let status = backup::read(counters, mark.as_ref(), now)?;
        if !status.is_running {
            problems.insert(0, "the backup is not running".to_string());
        }
        Some(status)
    }

    fn read_member(
        &mut self,
        counters: &Counters,
        now: Now,
        problems: &mut Vec<String>,
    ) -> Option<MemberStatus> {
        let directory = self.place.cluster_directory.as_deref();
        let mark = directory.map(MarkFile::of_cluster).transpose();
        let mark = mark.inspect_err(|error| problems.push(error.to_string())).ok().flatten();
        let is_alive = mark.as_ref().map_or_else(|| directory.is_none(), |mark| mark.is_alive(now));
        let (cluster_id, member_id) = match &mark {
            Some(MarkFile { is_backup: false, cluster_id, member_id, .. }) => {
                (self.place.cluster_id.or(Some(*cluster_id)), Some(*member_id))
            }
            Some(_) => return None,
            None => (self.place.cluster_id, None),
        };
        let module = MemberCounters::find(counters, cluster_id).filter(|_| is_alive);
        let cluster_id = module.as_ref().map(MemberCounters::cluster_id).or(cluster_id);
        if cluster_id.is_none() && directory.is_none() {
            return None;
        }
        let consensus = module.map(|module| {
            self.peers.update(&self.place.aeron_directory, counters, module.client_id(), now);
            let mut consensus = module.status(member_id, &mut self.peers, now);
            consensus.snapshot_position = directory.and_then(snapshot_position);
            self.history.observe(module.client_id(), &consensus, now.mono);
            consensus
        });
        if consensus.is_none() {
            // A node whose disk hangs cannot end its other parts, and so cannot print the cause.
            let cause = mark.as_ref().filter(|_| problems.is_empty()).and_then(last_error);
            let cause = cause.map(|text| format!("; its last error: {text}")).unwrap_or_default();
            problems.push(format!("the consensus module is not running{cause}"));
        }
        Some(MemberStatus {
            is_running: consensus.is_some(),
            directory: directory.map(|path| path.display().to_string()),
            cluster_id: cluster_id.unwrap_or(0),
            member_id,
            process_id: mark.as_ref().map(|mark| mark.process_id),
            start_time_ms: mark.as_ref().map(|mark| mark.start_ms),
            consensus,
        })
    }
}

/// The verdict of `/ready` on a member whose parts all run, from its counters alone. Simulations
/// have these counters, but no files of the operating system.
#[must_use]
pub fn is_member_ready(counters: &CountersReader, member_id: i32, now: Now) -> bool {
    let counters = Counters::copy(counters, |type_id| !UNUSED_STREAM_TYPES.contains(&type_id));
    let Some(module) = MemberCounters::find(&counters, None) else { return false };
    let member = MemberStatus {
        is_running: true,
        directory: None,
        cluster_id: module.cluster_id(),
        member_id: Some(member_id),
        process_id: None,
        start_time_ms: None,
        consensus: Some(module.status(Some(member_id), &mut Peers::default(), now)),
    };
    let feeds = super::feed::read(&counters, Some(member.cluster_id));
    let mut status = Status { member: Some(member), feeds, ..Status::default() };
    judge(&mut status, None, &History::default());
    status.is_ready
}

fn encryption_status(counters: &Counters) -> Option<EncryptionStatus> {
    let key = counters.newest(encryption::KEY_VALIDITY.type_id, &[]);
    Some(EncryptionStatus {
        is_required: counters.value(encryption::MODE.type_id, &[])?
            == driver::config::Encryption::Require as i64,
        key: key.and_then(|it| it.label.rsplit(' ').next()).map(str::to_string),
        key_validity_s: key.map(|it| it.value / 1_000_000_000),
        unprotected_datagram_count: counters.value(encryption::UNPROTECTED.type_id, &[])?,
    })
}
