//! A backup that is connected to its driver and its archive.
//!
//! ```text
//! Query -> Connect -> Copy -> Scan -> Wait -> Query
//!   during a long copy:          Scan -> Copy
//!   if already connected:        Query -> Copy
//!   after an error in any phase: Reset -> Query
//! ```
//! The copy of the log begins in `Copy`, and continues until an error.

use archive_client::{ArchiveClient, Connecting, NoCredentials};
use client::{Client, FragmentAssembler, Subscription};
use consensus::{LeadershipTermId, SnapshotEntry, TermRecord};
use runtime::event_log::codes::cluster::CLUSTER_BACKUP_STATE_CHANGE;
use runtime::event_log::{EventLog, constant_name};
use runtime::files::FileLock;
use runtime::{Halt, Nanos, Now, Work};
use wire::position::{Position, StreamId};

use super::gauges::{Gauge, Gauges, State};
use super::log_copy::{CopiedLog, LogCopy};
use super::member_list::MemberList;
use super::plan::{Source, new_terms};
use super::pruning::{self, Pruning, Scope};
use super::query::Query;
use super::service_feed::ServiceFeed;
use super::snapshots::SnapshotCopies;
use super::source_archive::SourceArchive;
use super::term_scan::TermScan;
use super::{BackupError, Config, Report};
use crate::log_archive::environment::{Cleanup, POLL_INTERVAL};
use crate::recording_log::RecordingLog;

/// How often the leadership terms in an incomplete copy of the log are written to recording.log.
/// The cluster may be lost before the copy is complete. A member that then starts from the copy
/// needs to know where each of these terms begins.
const SCAN_INTERVAL: Nanos = Nanos::from_secs(10);
/// How often the backup checks whether another process has asked it to end.
const STOP_CHECK_INTERVAL: Nanos = Nanos::from_millis(250);

/// State of the backup after its start.
pub(super) struct Running {
    pub(super) config: Config,
    /// Options of the client of the backup's archive.
    pub(super) archive_config: archive_client::Config,
    pub(super) client: Client,
    pub(super) archive: ArchiveClient,
    pub(super) replies: Subscription,
    pub(super) assembler: FragmentAssembler,
    pub(super) recording_log: RecordingLog,
    pub(super) gauges: Gauges,
    pub(super) report: Report,
    pub(super) events: EventLog,
    pub(super) _lock: Box<dyn FileLock>,
    pub(super) phase: Phase,
    /// The member from which the backup copies.
    pub(super) connection: Option<SourceConnection>,
    /// Deletes copies of snapshots that an error has left incomplete.
    pub(super) cleanup: Cleanup,
    /// Index of the member that is asked next.
    pub(super) next_member: usize,
    /// Position up to which the copied log was scanned for leadership terms; `None` before the
    /// first scan.
    pub(super) scanned_position: Option<Position>,
    pub(super) members: MemberList,
    /// `None` unless this is a standby: a backup that also runs services.
    pub(super) feed: Option<ServiceFeed>,
    pub(super) pruning: Pruning,
    pub(super) attempts: Attempts,
    pub(super) next_stop_check: Nanos,
}

/// How the attempts to copy have ended.
#[derive(Default)]
pub(super) struct Attempts {
    /// Whether a copy has been completed since the backup started.
    has_succeeded: bool,
    /// Number of attempts that have failed since the last complete copy.
    failure_count: usize,
    /// Whether one of these attempts has failed because the member had deleted the part of the log
    /// that the copy needs next.
    found_log_purged: bool,
}

pub(super) enum Phase {
    /// Asks a member where its recordings are.
    Query(Box<Query>),
    /// Connects to the archive of that member.
    Connect(Box<(Source, SourceArchive, Connecting)>),
    /// Copies snapshots, and the log at least up to them.
    Copy(Progress),
    /// Reads the copied log, and then updates recording.log.
    Scan(Box<TermScan>),
    /// Waits until this time, and then sends the next query.
    Wait(Nanos),
    /// After an error, waits until this time, and then sends the next query.
    Reset(Nanos),
}

/// How far the copy of the log has advanced, and when it last did so.
pub(super) struct Progress {
    position: Option<Position>,
    advanced_at: Nanos,
    /// When to record the terms in the copied log, even if the copy is not complete.
    next_scan: Nanos,
}

/// The member from which the backup copies (the source), and the copies of its recordings.
pub(super) struct SourceConnection {
    source: Source,
    addresses: SourceArchive,
    archive: ArchiveClient,
    log: LogCopy,
    snapshots: SnapshotCopies,
    /// Whether a complete copy of the log has been reported to the operator.
    is_reported: bool,
}

impl SourceConnection {
    /// Whether a member could start from the copies. `end` is the end of the copied log: it must
    /// reach the newest snapshot and the last term of the source.
    fn is_complete(&self, end: Position) -> bool {
        self.snapshots.is_complete() && self.source.is_covered_by(end)
    }
}

impl Running {
    pub(super) fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        self.events.begin_pass(now);
        let work = self.client.do_work(now).map_err(|error| Halt::Failed(error.to_string()))?;
        let polled = self.archive.poll(now);
        let polled = polled
            .map_err(|error| Halt::Failed(format!("the archive of the backup is gone: {error}")))?;
        self.cleanup.poll(&mut self.archive, now);
        self.gauges.poll();
        self.pruning.poll(&mut self.archive, &self.recording_log);
        if now.mono >= self.next_stop_check {
            self.next_stop_check = now.mono + STOP_CHECK_INTERVAL;
            if self.members.is_stop_requested() {
                (self.report)("stopping: another process is promoting this backup to a member");
                return Err(Halt::Terminated);
            }
        }
        match self.step(now) {
            Ok(()) => {}
            Err(error @ BackupError::RecordingLog(_)) => {
                return Err(Halt::Failed(error.to_string()));
            }
            Err(error) => {
                (self.report)(&error.to_string());
                self.attempts.failure_count += 1;
                self.attempts.found_log_purged |= matches!(error, BackupError::Purged { .. });
                self.reset(now);
            }
        }
        // Each fragment that the scan has read counts as work, so that the thread does not sleep
        // while a long log is scanned.
        let read = if let Phase::Scan(scan) = &self.phase { scan.work_count() } else { 0 };
        let fed = self.feed_services(now)?;
        Ok(work.and(polled).and(Work::done(read + fed)).due(now.mono + POLL_INTERVAL))
    }

    /// Passes the copied log to the services, if this is a standby (a backup that runs services).
    /// The services start once the standby has the cluster's newest snapshot. If no member answers,
    /// they start from the snapshot and log that were copied earlier.
    fn feed_services(&mut self, now: Now) -> Result<usize, Halt> {
        let Attempts { has_succeeded, failure_count, found_log_purged } = self.attempts;
        let may_start = has_succeeded
            || failure_count > 0 && !found_log_purged && failure_count >= self.member_count();
        let Some(feed) = &mut self.feed else { return Ok(0) };
        let clients = (&mut self.archive, &self.client.handle());
        let fed = feed.poll(clients, &self.recording_log, may_start, now);
        fed.map_err(|error| Halt::Failed(error.to_string()))
    }

    fn member_count(&self) -> usize {
        self.members.endpoints(self.config.endpoints()).len()
    }

    /// Whether `copied` is a new recording, which is to replace the one that recording.log names.
    fn replaces_log(&self, copied: CopiedLog) -> bool {
        self.recording_log.recording_id().is_some_and(|id| id != copied.recording_id)
    }

    /// Advances the copies and the current phase.
    fn step(&mut self, now: Now) -> Result<(), BackupError> {
        let copied = self.poll_copies(now)?;
        let handle = self.client.handle();
        match &mut self.phase {
            Phase::Wait(until) | Phase::Reset(until) if now.mono < *until => Ok(()),
            Phase::Wait(_) | Phase::Reset(_) => self.begin_query(now),
            Phase::Query(query) => {
                let credentials = self.archive_config.secret.bytes();
                let (replies, assembler) = (&mut self.replies, &mut self.assembler);
                match query.poll(replies, assembler, credentials, &handle, now)? {
                    Some(source) => self.on_source(source, now),
                    None => Ok(()),
                }
            }
            Phase::Connect(connecting) => match connecting.2.poll(now)? {
                Some(archive) => self.on_connected(archive, now),
                None => Ok(()),
            },
            Phase::Copy(_) => self.copy(copied, now),
            Phase::Scan(scan) => match scan.poll(&mut self.archive, &handle, now)? {
                Some(found_terms) => {
                    let end = scan.end();
                    self.update_recording_log(&found_terms, end, now)
                }
                None => Ok(()),
            },
        }
    }

    fn set_state(&mut self, state: State) {
        self.gauges.set(Gauge::State, state as i64);
        self.events.log(CLUSTER_BACKUP_STATE_CHANGE, || constant_name(state));
    }

    /// Asks the member with the index `next_member`: the same one as the last time, or another one
    /// after an error.
    fn begin_query(&mut self, now: Now) -> Result<(), BackupError> {
        let endpoints = self.members.endpoints(self.config.endpoints());
        let endpoint = endpoints.get(self.next_member % endpoints.len().max(1));
        let endpoint = endpoint.ok_or(BackupError::NoMembers)?;
        let credentials = self.archive_config.secret.bytes();
        let query = Query::begin(endpoint, &self.config, credentials, &self.client.handle(), now)?;
        self.phase = Phase::Query(Box::new(query));
        self.set_state(State::Query);
        Ok(())
    }

    /// Called with the reply to the query, which names the member and the recordings to copy. If
    /// the backup already copies a log, the reply must name the same member and the same recording
    /// of the log. The copy then continues.
    fn on_source(&mut self, source: Source, now: Now) -> Result<(), BackupError> {
        source.check(&self.recording_log.terms())?;
        if let Err(error) = self.members.update(&source.members) {
            (self.report)(&format!("cannot write {}: {error}", super::MEMBERS_FILE_NAME));
        }
        let missing = source.missing_snapshots(&self.recording_log.snapshots());
        if let Some(connection) = &mut self.connection {
            let is_same = |it: &Source| (it.member.id, it.log) == (source.member.id, source.log);
            if !is_same(&connection.source) {
                return Err(BackupError::SourceChanged);
            }
            connection.source = source;
            connection.snapshots = SnapshotCopies::new(missing);
            self.begin_copy(now);
            return Ok(());
        }
        let (host, stream_id) = (self.config.host(), StreamId(self.config.archive_stream_id));
        let secret = &self.archive_config.secret;
        let addresses = SourceArchive::new(&source.member, host, stream_id, secret);
        let config = addresses.client_config(&self.archive_config);
        let (credentials, handle) = (Box::new(NoCredentials), self.client.handle());
        let connecting = ArchiveClient::connect(config, credentials, &handle, now)?;
        self.phase = Phase::Connect(Box::new((source, addresses, connecting)));
        Ok(())
    }

    /// Called when the client of the source's archive is connected.
    fn on_connected(&mut self, archive: ArchiveClient, now: Now) -> Result<(), BackupError> {
        let phase = std::mem::replace(&mut self.phase, Phase::Wait(now.mono));
        let Phase::Connect(connecting) = phase else { return Ok(()) };
        let (source, addresses, _) = *connecting;
        (self.report)(&format!("copying from member {}", source.member.id.0));
        let missing = source.missing_snapshots(&self.recording_log.snapshots());
        // The member may have deleted the part of the log that the copy needs next. Only a standby,
        // or a backup that deletes old snapshots, may then start a new copy of the log. It asks all
        // members first, because one of them may still have that part.
        let may_start_new_copy = (self.feed.is_some() || self.config.keep_snapshots > 0)
            && self.attempts.failure_count + 1 >= self.member_count();
        let log = LogCopy::new(&mut self.archive, &self.config, may_start_new_copy);
        let snapshots = SnapshotCopies::new(missing);
        let is_reported = false;
        self.connection =
            Some(SourceConnection { source, addresses, archive, log, snapshots, is_reported });
        self.begin_copy(now);
        Ok(())
    }

    fn begin_copy(&mut self, now: Now) {
        let next_scan = now.mono + SCAN_INTERVAL;
        self.phase = Phase::Copy(Progress { position: None, advanced_at: now.mono, next_scan });
        self.set_state(State::Copy);
    }

    /// Receives the messages of both archives, and advances the copy of the log. Returns the copy
    /// if it is active.
    fn poll_copies(&mut self, now: Now) -> Result<Option<CopiedLog>, BackupError> {
        let Self { connection, archive, config, client, gauges, .. } = self;
        let Some(SourceConnection { source, archive: remote, log, snapshots, .. }) = connection
        else {
            // Discards signals and failures of copies that were given up.
            while archive.next_signal().is_some() || archive.next_failure().is_some() {}
            return Ok(None);
        };
        let _ = remote.poll(now)?;
        if let Some((_, error)) = remote.next_failure() {
            return Err(error.into());
        }
        snapshots.poll_replication_id(archive)?;
        while let Some(signal) = archive.next_signal() {
            log.on_signal(&signal);
            snapshots.on_signal(&signal);
        }
        if let Some((_, error)) = archive.next_failure() {
            return Err(error.into());
        }
        let handle = client.handle();
        log.poll((archive, remote), source, config, &handle, now)?;
        let copied = log.copied(&handle)?;
        if let Some(copied) = copied {
            gauges.set(Gauge::LogPosition, copied.end.0);
        }
        Ok(copied)
    }

    /// Advances the copies of snapshots. Begins to read the copied log once the copies are
    /// complete, and every [`SCAN_INTERVAL`] before that.
    fn copy(&mut self, copied: Option<CopiedLog>, now: Now) -> Result<(), BackupError> {
        let replaces_log = copied.is_some_and(|copied| self.replaces_log(copied));
        let Self { connection, archive, client, phase, config, .. } = self;
        let (Some(connection), Phase::Copy(progress)) = (connection, phase) else { return Ok(()) };
        let handle = client.handle();
        let are_snapshots_copied =
            connection.snapshots.poll(archive, &connection.addresses, &handle)?;
        let end = copied.map(|copied| copied.end);
        // The progress timeout applies only to the copy of the log. While snapshots are copied, the
        // archive ends a replication that makes no progress.
        if !are_snapshots_copied || end > progress.position {
            (progress.position, progress.advanced_at) = (end, now.mono);
        }
        let is_complete = end.is_some_and(|end| connection.is_complete(end));
        if !is_complete && now.mono >= progress.advanced_at + config.progress_timeout {
            return Err(BackupError::Stalled);
        }
        // recording.log names the old log until the new one is complete.
        let is_due = is_complete || now.mono >= progress.next_scan && !replaces_log;
        let Some(copied) = copied.filter(|_| is_due) else { return Ok(()) };
        progress.next_scan = now.mono + SCAN_INTERVAL;
        // The copy may have terms after the last one in recording.log. So the first scan begins
        // where that last term begins.
        let last_base = self.recording_log.terms().iter().map(|record| record.base).max();
        let scanned_position = self.scanned_position.or(last_base).filter(|_| !replaces_log);
        let start = scanned_position.unwrap_or(copied.start).max(copied.start);
        if start >= copied.end {
            return if is_complete {
                self.update_recording_log(&[], copied.end, now)
            } else {
                Ok(())
            };
        }
        let range = (start, copied.end);
        let scan = TermScan::begin(&mut self.archive, copied.recording_id, range, now);
        self.phase = Phase::Scan(Box::new(scan));
        Ok(())
    }

    /// Records the terms that were found in the log up to `end`. If the copies are complete, also
    /// records the snapshots. Otherwise continues the copies. Blocks until the records are durable.
    fn update_recording_log(
        &mut self,
        found_terms: &[TermRecord],
        end: Position,
        now: Now,
    ) -> Result<(), BackupError> {
        self.set_state(State::UpdateRecordingLog);
        let connection = self.connection.as_ref().ok_or(BackupError::LogEnded)?;
        let log = connection.log.copied(&self.client.handle())?.ok_or(BackupError::LogEnded)?;
        let replaces_log = self.replaces_log(log);
        if replaces_log {
            self.remove_old_log_entries(log)?;
        }
        let connection = self.connection.as_mut().ok_or(BackupError::LogEnded)?;
        let terms =
            new_terms(&self.recording_log.terms(), found_terms, &connection.source.snapshots, end);
        for &TermRecord { term, base } in &terms {
            // With `gap_from` equal to `term`, no entries are written for empty leadership terms
            // before this one. They are not needed: a term without an entry begins where the next
            // one does.
            let (gap_from, timestamp) = (term, now.epoch_millis());
            self.recording_log.append_term(log.recording_id, term, base, gap_from, timestamp)?;
        }
        if !connection.is_complete(end) {
            self.recording_log.settle()?;
            self.scanned_position = Some(end);
            self.begin_copy(now);
            return Ok(());
        }
        let snapshots = connection.snapshots.copied();
        let entries: Vec<SnapshotEntry> = snapshots.iter().map(|it| it.entry).collect();
        if let Some(first) = snapshots.first() {
            self.recording_log.append_snapshot(first.term_base, &entries)?;
            let count = self.gauges.get(Gauge::Snapshots) + 1;
            self.gauges.set(Gauge::Snapshots, count);
            let position = first.entry.position.0;
            (self.report)(&format!("copied the snapshot at {position}, and the log to {}", end.0));
        } else if !connection.is_reported {
            (self.report)(&format!("copied the log to {}", end.0));
        }
        connection.is_reported = true;
        self.recording_log.settle()?;
        // From here on recording.log names the copies, so a reset must not delete them.
        connection.snapshots = SnapshotCopies::new(Vec::new());
        self.scanned_position = Some(end);
        self.phase = Phase::Wait(now.mono + self.config.interval);
        self.set_state(State::BackingUp);
        self.attempts = Attempts { has_succeeded: true, ..Attempts::default() };
        self.prune(replaces_log)
    }

    /// Removes all entries from recording.log, because `copied` replaces the log that they
    /// describe. The caller's next sync makes the removal and the new entries durable together, so
    /// a crash leaves one of the two logs usable.
    fn remove_old_log_entries(&mut self, copied: CopiedLog) -> Result<(), BackupError> {
        let snapshots = self.connection.as_ref().map_or(&[][..], |it| it.snapshots.copied());
        let position = snapshots.first().map_or(Position(0), |it| it.entry.position);
        if position < copied.start {
            return Err(BackupError::SnapshotOutdated(position.0));
        }
        self.recording_log.drop_terms(LeadershipTermId::NONE)?;
        for entry in self.recording_log.snapshots() {
            self.recording_log.invalidate(entry.recording_id)?;
        }
        (self.report)(&format!("a new copy of the log begins at {}", copied.start.0));
        Ok(())
    }

    /// Begins to delete old snapshots, and the log before the oldest snapshot that stays. Called
    /// when the copies are complete.
    fn prune(&mut self, has_replaced_log: bool) -> Result<(), BackupError> {
        if self.feed.as_ref().is_some_and(ServiceFeed::is_loading) {
            return Ok(());
        }
        let keep = usize::try_from(self.config.keep_snapshots).unwrap_or(0);
        let mut log_start = Position(0);
        if keep > 0 {
            log_start = pruning::invalidate_old_snapshots(&mut self.recording_log, keep)?;
            self.recording_log.settle()?;
        }
        let needed = self.feed.as_ref().and_then(ServiceFeed::position);
        let scope = Scope {
            log_stream: StreamId(self.config.log_stream_id),
            deletes_snapshots: keep > 0 || has_replaced_log,
            log_start: log_start.min(needed.unwrap_or(log_start)),
        };
        self.pruning.begin(&mut self.archive, scope);
        Ok(())
    }

    /// Gives up all copies after an error, and asks the next member later.
    fn reset(&mut self, now: Now) {
        if let Some(mut connection) = self.connection.take() {
            for id in connection.snapshots.recordings() {
                self.cleanup.delete(&mut self.archive, id, now);
            }
            connection.log.stop(&mut self.archive, &self.config);
            connection.archive.close();
        }
        self.assembler.clear();
        self.next_member = self.next_member.wrapping_add(1);
        self.phase = Phase::Reset(now.mono + self.config.cool_down);
        self.set_state(State::Reset);
    }

    pub(super) fn close(&mut self) {
        if let Some(connection) = &mut self.connection {
            connection.archive.close();
        }
        self.archive.close();
        self.client.close();
    }
}
