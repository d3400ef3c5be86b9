//! A backup that is connected to its driver and its archive: finds a source, connects to it, and
//! handles errors. `round.rs` has the phases from `Copy` to `Follow`.
//!
//! ```text
//! Disconnected -> Connect -> Copy -> Scan -> Sync -> Follow
//!   during a long copy:              Scan -> Copy
//!   with each later reply:         Follow -> Copy
//!   after an error, or for another source: any phase -> Disconnected
//! ```
//! The copy of the log begins in `Copy`, and continues until `Disconnected`. A [`Search`] runs
//! beside the phases, so that a source that has died without a word does not hold up the backup.

use archive_client::{ArchiveClient, Connecting, NoCredentials, Recording, Request};
use client::{Client, FragmentAssembler, Subscription};
use consensus::{SourceIdentity, TermRecord};
use runtime::event_log::codes::cluster::CLUSTER_BACKUP_STATE_CHANGE;
use runtime::event_log::{EventLog, constant_name};
use runtime::{Halt, Nanos, Now, Work};
use wire::counters::table::backup as rows;
use wire::position::{Position, SessionId, StreamId};

use super::attempts::Attempts;
use super::completion::Completion;
use super::connection::SourceConnection;
use super::damage::{Damage, LogRepair};
use super::files::{FileState, SnapshotFiles};
use super::gauges::State;
use super::log_copy::{CopiedLog, KnownTerms, LogCopy, Restart};
use super::member_list::MemberList;
use super::ownership::Ownership;
use super::pruning::Pruning;
use super::recording_log_sync::RecordingLogSync;
use super::round::Progress;
use super::search::{Search, SearchContext};
use super::service_feed::ServiceFeed;
use super::source_end::SourceEnd;
use super::term_scan::TermScan;
use super::{Config, MEMBERS_FILE_NAME, Report};
use crate::features::queries::standby::StandbyQueries;
use crate::files::identity::{self, CopyIdentity};
use crate::files::recording_log::RecordingLog;
use crate::log::archive::environment::{Cleanup, POLL_INTERVAL};
use crate::member::Errors;
use crate::member::counter_set::CounterSet;
use crate::snapshots::remote::{BackupError, SnapshotCopies, Source, SourceArchive};

/// How often the backup checks whether another process has asked it to end.
const STOP_CHECK_INTERVAL: Nanos = Nanos::from_millis(250);
/// If the source owes an answer or entries for this time, the backup looks for a new leader. It
/// keeps the source until it has found one, so a slow network costs only queries.
const SILENCE_TIMEOUT: Nanos = Nanos::from_millis(400);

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
    pub(super) recording_log_sync: RecordingLogSync,
    pub(super) identity: CopyIdentity,
    /// The request for the copies of the log that earlier runs have left, until it is answered.
    pub(super) earlier_copies: Option<Request<Vec<Recording>>>,
    /// Whether the directory may have a part of a log, even if recording.log names none yet.
    pub(super) has_log: bool,
    pub(super) gauges: CounterSet,
    pub(super) report: Report,
    pub(super) events: EventLog,
    pub(super) ownership: Ownership,
    pub(super) phase: Phase,
    pub(super) search: Option<Search>,
    /// No search begins before this time. The phase `Follow` has a later time of its own for the
    /// search for new snapshots.
    pub(super) next_search: Nanos,
    /// The member from which the backup copies.
    pub(super) connection: Option<SourceConnection>,
    /// See [`KnownTerms::session`].
    pub(super) known_session: Option<(TermRecord, SessionId)>,
    /// Deletes copies of snapshots that an error has left incomplete.
    pub(super) cleanup: Cleanup,
    /// Position up to which the copied log was scanned for leadership terms; `None` before the
    /// first scan.
    pub(super) scanned_position: Option<Position>,
    pub(super) members: MemberList,
    /// `None` unless this is a standby: a backup that also runs services.
    pub(super) feed: Option<ServiceFeed>,
    /// `None` unless consumers may read from this standby.
    pub(super) queries: Option<StandbyQueries>,
    pub(super) files: SnapshotFiles,
    /// Whether files of the newest snapshot in recording.log may be missing.
    pub(super) lacks_files: bool,
    pub(super) damage: Damage,
    pub(super) completion: Completion,
    pub(super) pruning: Pruning,
    pub(super) attempts: Attempts,
    /// `None` unless the backup ends after one complete copy.
    pub(super) single_copy: Option<SingleCopy>,
    pub(super) next_stop_check: Nanos,
}

pub(super) enum Phase {
    /// Has no source.
    Disconnected,
    Connect(Box<SourceConnecting>),
    /// Copies snapshots, and the log up to where it ended at the query.
    Copy(Progress),
    /// Reads the copied log, and then updates recording.log.
    Scan(Box<TermScan>),
    /// Waits until the changes of the small files are durable.
    Sync,
    /// Copies the log as it grows. Asks for new snapshots at this time.
    Follow(Progress, Nanos),
}

/// Connects to the archive of the source.
pub(super) struct SourceConnecting {
    endpoint: String,
    source: Source,
    addresses: SourceArchive,
    archive: ArchiveSession,
    began_at: Nanos,
}

enum ArchiveSession {
    Connecting(Box<Connecting>),
    /// Since its reply, the member may have been started on the directory of another cluster. Its
    /// archive does not show that, so the member is asked once more.
    Unconfirmed(Box<ArchiveClient>),
}

/// When a backup that makes only one copy gives up.
pub(super) struct SingleCopy {
    timeout: Nanos,
    deadline: Nanos,
    last_error: Option<String>,
}

impl SingleCopy {
    pub(super) fn new(timeout: Nanos, now: Now) -> Self {
        Self { timeout, deadline: now.mono + timeout, last_error: None }
    }
}

impl Running {
    pub(super) fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let result = self.run_pass(now);
        match &result {
            Ok(_) | Err(Halt::Terminated) => {}
            Err(Halt::Failed(cause)) => self.ownership.mark_file.record_error(now, cause),
            Err(halt) => self.ownership.mark_file.record_error(now, &halt.to_string()),
        }
        result
    }

    fn run_pass(&mut self, now: Now) -> Result<Work, Halt> {
        self.events.begin_pass(now);
        self.ownership.mark_file.beat(now);
        let work = self.client.do_work(now).map_err(|error| Halt::Failed(error.to_string()))?;
        let polled = self.archive.poll(now);
        let polled = polled
            .map_err(|error| Halt::Failed(format!("the archive of the backup is gone: {error}")))?;
        self.cleanup.poll(&mut self.archive, now);
        self.gauges.publish();
        if self.recording_log_sync.is_durable() {
            self.pruning.poll(&mut self.archive, &self.recording_log);
        }
        if now.mono >= self.next_stop_check {
            self.next_stop_check = now.mono + STOP_CHECK_INTERVAL;
            if self.members.is_stop_requested() {
                let text = "stopping: another process is promoting this backup to a member";
                if self.single_copy.is_some() {
                    return Err(Halt::Failed(text.to_string()));
                }
                (self.report)(text);
                return Err(Halt::Terminated);
            }
        }
        let stored = self.members.poll();
        self.check_member_list(stored, now);
        let clients = (&mut self.archive, &self.client.handle());
        let work = work.and(Work::done(self.damage.probe(clients, &mut self.cleanup, now)));
        self.poll_damage(now);
        let work = work.and(self.poll_files(now)?);
        if let Err(error) = self.step(now) {
            self.on_error(&error, now)?;
        }
        let synced = self.recording_log_sync.poll(&mut self.recording_log);
        synced.map_err(|error| Halt::Failed(BackupError::RecordingLog(error).to_string()))?;
        let stored = self.identity.poll();
        stored.map_err(|error| Halt::Failed(format!("{}: {error}", identity::FILE_NAME)))?;
        self.check_single_copy(now)?;
        // Each fragment that the scan has read counts as work, so that the thread does not sleep
        // while a long log is scanned.
        let read = if let Phase::Scan(scan) = &self.phase { scan.work_count() } else { 0 };
        let fed = self.feed_services(now)?;
        let mut errors = Errors::default();
        let served = self.queries.as_mut().map_or(Ok(Work::NONE), |it| it.poll(now, &mut errors));
        let work = work.and(served.map_err(super::failed)?);
        errors.0.iter().for_each(|text| self.ownership.mark_file.record_error(now, text));
        Ok(work.and(polled).and(Work::done(read + fed)).due(now.mono + POLL_INTERVAL))
    }

    /// Passes the copied log to the services, if this is a standby (a backup that runs services).
    fn feed_services(&mut self, now: Now) -> Result<usize, Halt> {
        let Some(feed) = &mut self.feed else { return Ok(0) };
        feed.name_sources(&self.config.catchup_endpoint, &self.members.members);
        if self.recording_log_sync.is_durable() {
            feed.announce_snapshots(&self.recording_log, &self.files.wanted);
        }
        let clients = (&mut self.archive, &self.client.handle());
        let copy = (&self.recording_log, &self.damage);
        let fed = feed.poll(clients, copy, self.attempts.may_start_services(), now);
        let credentials = self.archive_config.secret.bytes();
        feed.drain_file_requests().for_each(|it| self.files.relay(&it, &self.config, credentials));
        fed.map_err(|error| Halt::Failed(error.to_string()))
    }

    /// Advances the copies, the search and the current phase.
    fn step(&mut self, now: Now) -> Result<(), BackupError> {
        if let Some(request) = self.earlier_copies {
            let Some(answer) = self.archive.take(request) else { return Ok(()) };
            self.earlier_copies = None;
            self.has_log = self.recording_log.recording_id().is_some()
                || !answer.is_ok_and(|copies| copies.is_empty());
        }
        if !self.damage.is_known() {
            return Ok(());
        }
        let copied = self.poll_copies(now)?;
        copied.map(|log| self.repair_log(log, now)).transpose()?;
        if let Some((endpoint, source)) = self.poll_search(now)? {
            return self.on_source(endpoint, source, now);
        }
        match &mut self.phase {
            Phase::Disconnected => Ok(()),
            // A part of a log must not be on the disk without its identity.
            Phase::Connect(_) if !self.identity.is_durable() => Ok(()),
            Phase::Connect(connecting) => {
                match &mut connecting.archive {
                    ArchiveSession::Connecting(archive) => {
                        let Some(archive) = archive.poll(now)? else { return Ok(()) };
                        connecting.archive = ArchiveSession::Unconfirmed(Box::new(archive));
                        (self.search, self.next_search) = (None, now.mono);
                    }
                    ArchiveSession::Unconfirmed(archive) => _ = archive.poll(now)?,
                }
                Ok(())
            }
            Phase::Copy(_) => self.copy(copied, now),
            Phase::Scan(scan) => match scan.poll(&mut self.archive, &self.client.handle(), now)? {
                Some(found_terms) => {
                    let end = scan.end();
                    self.update_recording_log(&found_terms, end, now)
                }
                None => Ok(()),
            },
            Phase::Sync => {
                self.end_round_once_durable(now);
                Ok(())
            }
            Phase::Follow(..) => self.follow(copied, now),
        }
    }

    pub(super) fn set_state(&mut self, state: State) {
        self.gauges.set(rows::STATE, state as i64);
        self.events.log(CLUSTER_BACKUP_STATE_CHANGE, || constant_name(state));
    }

    /// Whether the source has owed an answer or entries for too long.
    fn is_source_silent(&self, now: Now) -> bool {
        let waiting_since = match &self.phase {
            Phase::Connect(connecting) => Some(connecting.began_at),
            Phase::Follow(progress, _) => Some(progress.advanced_at()),
            _ => None,
        };
        let unanswered_since = self.connection.as_ref().and_then(|it| it.end.unanswered_since());
        waiting_since.into_iter().chain(unanswered_since).any(|at| now.mono >= at + SILENCE_TIMEOUT)
    }

    /// Begins a search if one is due, and advances it.
    fn poll_search(&mut self, now: Now) -> Result<Option<(String, Source)>, BackupError> {
        let is_silent = self.is_source_silent(now);
        let is_due = match self.phase {
            Phase::Disconnected => true,
            Phase::Connect(ref it) => {
                is_silent || matches!(it.archive, ArchiveSession::Unconfirmed(_))
            }
            Phase::Follow(_, next_query) => {
                is_silent || now.mono >= next_query || self.feed.iter().any(|it| it.has_new_rules)
            }
            _ => is_silent,
        };
        let begins = self.search.is_none() && is_due && now.mono >= self.next_search;
        if begins && matches!(self.phase, Phase::Disconnected) {
            self.set_state(State::Query);
        }
        if let Some(feed) = self.feed.as_mut().filter(|_| begins) {
            feed.has_new_rules = false;
        }
        if !begins && self.search.is_none() {
            // Discards late replies, which would hold up those to the next search.
            self.replies.poll(1, |_| {});
            return Ok(None);
        }
        let context = SearchContext {
            config: &self.config,
            credentials: self.archive_config.secret.bytes(),
            handle: &self.client.handle(),
            attempts: &self.attempts,
            rules: self.feed.as_ref().and_then(|it| it.newest_rules),
            current: match &self.phase {
                Phase::Connect(connecting) => Some(&connecting.source),
                _ => self.connection.as_ref().map(|connection| &connection.source),
            },
        };
        let search = self.search.get_or_insert_with(|| {
            let endpoints = self.members.endpoints(self.config.endpoints());
            let endpoints = endpoints.into_iter().map(str::to_string).collect();
            let first = match &self.phase {
                Phase::Connect(connecting) => Some(&connecting.endpoint),
                _ => self.connection.as_ref().map(|connection| &connection.endpoint),
            };
            Search::begin(first.filter(|_| !is_silent).cloned(), endpoints, &context, now)
        });
        let found = search.poll((&mut self.replies, &mut self.assembler), &context, now)?;
        if found.is_some() {
            self.search = None;
            // A source that replies to queries may still be silent otherwise.
            self.next_search = if is_silent { now.mono + SILENCE_TIMEOUT } else { now.mono };
        }
        Ok(found)
    }

    /// Called with the member that a search has chosen, and the recordings to copy.
    fn on_source(&mut self, endpoint: String, source: Source, now: Now) -> Result<(), BackupError> {
        self.attempts.on_source(&source);
        self.identity.admit(source.identity, self.has_log)?;
        source.check(&self.recording_log.terms())?;
        // The members may change during a long round. The first list waits for the end of a round,
        // because its file marks the directory as a copy.
        if !self.members.members.is_empty() {
            let stored = self.members.update(&source.members);
            self.check_member_list(stored, now);
        }
        if let Phase::Connect(connecting) = &self.phase
            && source.continues(&connecting.source)
            && source.identity == connecting.source.identity
        {
            if matches!(connecting.archive, ArchiveSession::Unconfirmed(_)) {
                self.on_connected(now);
            }
            return Ok(());
        }
        if let Some(connection) = self.connection.as_mut().filter(|it| source.continues(&it.source))
        {
            if matches!(self.phase, Phase::Follow(_, next_query) if now.mono >= next_query) {
                let intact = self.damage.intact(self.recording_log.snapshots());
                let missing = source.missing_snapshots(&intact);
                (connection.source, connection.snapshots) = (source, SnapshotCopies::new(missing));
                connection.end.on_query(now);
                self.begin_copy(now);
            }
            return Ok(());
        }
        self.disconnect(now);
        let (host, stream_id) = (self.config.host(), StreamId(self.config.archive_stream_id));
        let secret = &self.archive_config.secret;
        let addresses = SourceArchive::new(&source.member, host, stream_id, secret);
        let config = addresses.client_config(&self.archive_config);
        let (credentials, handle) = (Box::new(NoCredentials), self.client.handle());
        let archive = ArchiveClient::connect(config, credentials, &handle, now)?;
        let archive = ArchiveSession::Connecting(Box::new(archive));
        let connecting =
            SourceConnecting { endpoint, source, addresses, archive, began_at: now.mono };
        self.phase = Phase::Connect(Box::new(connecting));
        self.set_state(State::Query);
        Ok(())
    }

    /// Called when the client of the source's archive is connected, and the source is confirmed.
    fn on_connected(&mut self, now: Now) {
        let phase = std::mem::replace(&mut self.phase, Phase::Disconnected);
        let Phase::Connect(connecting) = phase else { return };
        let SourceConnecting { endpoint, source, addresses, archive, .. } = *connecting;
        let ArchiveSession::Unconfirmed(mut archive) = archive else { return };
        (self.report)(&format!("copying from member {}", source.member.id.0));
        self.gauges.set(rows::SOURCE_MEMBER, source.member.id.0.into());
        self.has_log = true;
        let copied_snapshots = self.recording_log.snapshots();
        // The member may have deleted the part of the log that the copy needs next. Only a standby,
        // or a backup that deletes old snapshots, may then start a new copy of the log. It tries
        // all members first, because one of them may still have that part.
        let (has_tried_all, deletes_log) = (self.attempts.has_tried_all(), self.deletes_log());
        let restart = Restart {
            after_purge: deletes_log && has_tried_all,
            // Otherwise a log with a hole on all members could never have a new backup.
            after_hole: deletes_log || copied_snapshots.is_empty(),
            damaged: self.damage.beyond_repair.filter(|_| deletes_log),
        };
        let has_identity = matches!(source.identity, SourceIdentity::Known(_));
        let holes = (has_tried_all && has_identity)
            .then(|| archive_client::list_holes(&mut archive, source.log.0));
        self.files.on_source(&source);
        let log_id = self.recording_log.recording_id();
        let newest_term = self.recording_log.terms().into_iter().max_by_key(|it| it.term);
        let known = KnownTerms {
            newest: log_id.zip(newest_term),
            has_snapshot: !copied_snapshots.is_empty(),
            session: self.known_session,
            is_unreadable: has_identity && log_id.is_some_and(|id| self.damage.has_hole(id)),
        };
        let missing = source.missing_snapshots(&self.damage.intact(copied_snapshots));
        self.connection = Some(SourceConnection {
            log: LogCopy::new(holes, restart, known, now),
            snapshots: SnapshotCopies::new(missing),
            end: SourceEnd::default(),
            repair: LogRepair::default(),
            copied: None,
            has_caught_up: false,
            was_complete: false,
            endpoint,
            source,
            addresses,
            archive: *archive,
        });
        self.begin_copy(now);
    }

    /// Advances the copy of the log, and publishes how far it is. Returns the copy if it is active.
    fn poll_copies(&mut self, now: Now) -> Result<Option<CopiedLog>, BackupError> {
        let is_whole = self.is_whole();
        let Self { connection, archive, config, client, gauges, .. } = self;
        let Some(connection) = connection else {
            // Discards signals and failures of copies that were given up.
            while archive.next_signal().is_some() || archive.next_failure().is_some() {}
            return Ok(None);
        };
        let Some(copied) = connection.poll(archive, config, &client.handle(), now)? else {
            return Ok(None);
        };
        gauges.set(rows::LOG_POSITION, copied.end.0);
        if let Some(end) = connection.end.newest() {
            gauges.set(rows::SOURCE_POSITION, end.0);
        }
        // Before the first complete copy, recording.log may lack the snapshot or the term.
        if connection.was_complete
            && is_whole
            && let Some(time) = connection.end.take_reached(copied.end)
        {
            gauges.set(rows::COMPLETE_TIME, time.0 / 1_000_000);
        }
        Ok(Some(copied))
    }

    /// Reports an error in storing the list of members. The copy is usable without the list.
    pub(super) fn check_member_list(&mut self, result: std::io::Result<()>, now: Now) {
        if let Err(error) = result {
            self.record_error(&format!("cannot write {MEMBERS_FILE_NAME}: {error}"), now);
        }
    }

    pub(super) fn record_error(&mut self, text: &str, now: Now) {
        self.single_copy.iter_mut().for_each(|it| it.last_error = Some(text.to_string()));
        (self.report)(text);
        self.ownership.mark_file.record_error(now, text);
        self.gauges.add(rows::ERRORS, 1);
    }

    /// Gives up the source, and sets the time of the next search.
    fn on_error(&mut self, error: &BackupError, now: Now) -> Result<(), Halt> {
        let text = error.to_string();
        let copied = self.connection.as_ref().and_then(|it| it.copied);
        if matches!(error, BackupError::LogEnded | BackupError::Stalled | BackupError::Archive(_))
            && copied.is_some_and(|(first, last)| first < last)
        {
            self.attempts.on_progress();
        }
        if matches!(error, BackupError::Purged { .. })
            && self.attempts.has_tried_all()
            && self.config.keeps_period()
            && self.feed.is_none()
        {
            return Err(Halt::Overtaken);
        }
        let is_hopeless = self.single_copy.is_some() && self.attempts.is_hopeless(error);
        if is_hopeless || matches!(error, BackupError::RecordingLog(_)) {
            return Err(Halt::Failed(text));
        }
        let has_caught_up = self.connection.as_ref().is_some_and(|it| it.has_caught_up);
        self.next_search = now.mono;
        if has_caught_up && matches!(error, BackupError::LogEnded) {
            (self.report)(&format!("{text}: looking for the leader"));
            self.attempts.on_end_of_log();
        } else {
            self.record_error(&text, now);
            self.next_search = now.mono + self.attempts.on_error(error, self.config.cool_down);
        }
        self.search = None;
        self.assembler.clear();
        self.disconnect(now);
        self.set_state(State::Reset);
        Ok(())
    }

    /// Gives up the source, and the copies of snapshots that recording.log does not name.
    fn disconnect(&mut self, now: Now) {
        if let Some(mut connection) = self.connection.take() {
            connection.snapshots.stop(&mut self.archive);
            for id in connection.snapshots.recordings() {
                self.cleanup.delete(&mut self.archive, id, now);
            }
            self.known_session = connection.log.known_session();
            connection.log.stop(&mut self.archive, &self.config);
            connection.archive.close();
        }
        if let Phase::Connect(connecting) = &mut self.phase
            && let ArchiveSession::Unconfirmed(archive) = &mut connecting.archive
        {
            archive.close();
        }
        self.gauges.set(rows::SOURCE_MEMBER, -1);
        (self.phase, self.completion.scope) = (Phase::Disconnected, None);
        self.want_files();
    }

    /// Ends a backup that makes only one copy, once it has succeeded or its time is over.
    fn check_single_copy(&mut self, now: Now) -> Result<(), Halt> {
        let is_complete = !self.completion.is_due && self.is_whole();
        let Some(single) = &mut self.single_copy else { return Ok(()) };
        let is_from_leader = self.connection.as_ref().is_some_and(|it| it.source.is_leader());
        match self.phase {
            Phase::Follow(..) if is_from_leader => {
                let is_pruned = self.pruning.is_idle() && self.completion.scope.is_none();
                let has_begun_all = self.files.is_pruned() && !self.completion.is_pruning_due;
                let is_pruned = is_pruned && (has_begun_all || !is_complete);
                match (self.files.state(), self.files.obstacle()) {
                    _ if !is_pruned => return Ok(()),
                    _ if is_complete => return Err(Halt::Terminated),
                    (_, Some(cause)) => return Err(Halt::Failed(cause)),
                    (FileState::Copying, _) => single.deadline = now.mono + single.timeout,
                    _ => {}
                }
            }
            Phase::Disconnected if !self.damage.is_known() => {
                single.deadline = now.mono + single.timeout;
            }
            // These phases have time limits of their own. A follower could prolong them for ever.
            Phase::Copy(_) | Phase::Scan(_) if is_from_leader || !self.attempts.has_succeeded() => {
                single.deadline = now.mono + single.timeout;
            }
            _ => {}
        }
        if now.mono < single.deadline {
            return Ok(());
        }
        let cause = single.last_error.as_deref().unwrap_or("the leader has not replied");
        let seconds = single.timeout.as_millis() / 1_000;
        Err(Halt::Failed(format!("no complete copy after {seconds} s without progress: {cause}")))
    }

    pub(super) fn close(&mut self) {
        if let Err(error) = self.recording_log_sync.finish(&mut self.recording_log) {
            (self.report)(&BackupError::RecordingLog(error).to_string());
        }
        if let Some(connection) = &mut self.connection {
            connection.archive.close();
        }
        self.archive.close();
        self.client.close();
    }
}
