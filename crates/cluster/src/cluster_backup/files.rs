//! Keeps the files that the snapshots of the copy name: the feed and the tables of each service.
//!
//! A backup has a [`Keeper`] for each service. In a standby each container has its own, and writes
//! the later files itself. The standby then only passes its requests on, and watches its counters.

use std::collections::BTreeMap;

use client::Handle;
use consensus::{RecordingId, SnapshotEntry, SourceIdentity};
use runtime::point::is_bug_injected;
use runtime::snapshot_files::{Keeper, Retention, Shelf, Wanted};
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::cluster::backup::HeartbeatResponse;
use wire::cluster::files::{
    FileKind, FileList, FilePiece, FileRequest, feed_folder, tables_folder,
};
use wire::counters::table::{CounterRow, backup as rows, service};
use wire::message::Message as _;
use wire::position::Position;

use super::Config;
use super::file_lists::FileLists;
use super::file_requests::{FileRequests, PIECE_STREAM, response_channel};
use super::running::Running;
use super::tables::TableFiles;
use crate::members::ClusterMember;
use crate::snapshots::remote::Source;

/// How often the counters of a standby's containers are read.
const COUNTER_INTERVAL: Nanos = Nanos::from_millis(50);
/// A keeper reads its files in pieces that suit this rate, in bytes per second.
const READ_RATE: i64 = 32 << 20;

/// Whether the copy has the files of the wanted snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileState {
    /// All are there and durable, except for those that no member has.
    Whole,
    Copying,
    /// Nothing has come for the progress timeout.
    Stuck,
    /// The members cannot give files.
    Unsupported,
}

pub(super) struct SnapshotFiles {
    ports: Ports,
    is_standby: bool,
    /// The services that have a part in the wanted snapshot, by their ids.
    services: BTreeMap<i32, ServiceFiles>,
    /// The parts of the wanted snapshot.
    pub(super) wanted: Vec<SnapshotEntry>,
    lists: FileLists,
    requests: FileRequests,
    /// Whether a member has shown that it cannot give files, and whether one has given a piece.
    has_old_member: bool,
    has_piece: bool,
    /// The progress at its last change, and the time of that. `None` while the files are whole.
    advanced: Option<(Progress, Nanos)>,
    is_stuck: bool,
    next_reading: Nanos,
}

struct ServiceFiles {
    /// The service's part of the newest snapshot, and of the oldest one that is kept.
    newest: RecordingId,
    oldest: Option<RecordingId>,
    /// `None` in a standby, and until a snapshot names a file.
    keeper: Option<Box<Keeper>>,
    tables: Option<Box<TableFiles>>,
    /// With tables: the parts of all snapshots in recording.log.
    kept: Vec<RecordingId>,
    /// The keeper's id of its last request, and the id with which that was sent. Those of several
    /// keepers may be equal.
    asked: Option<(i64, i64)>,
    /// The part that `progress` refers to.
    examined: Option<RecordingId>,
    progress: Progress,
}

/// How far the files of one service, or of all, have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    is_whole: bool,
    bytes: i64,
    missing_events: i64,
    lost_events: i64,
    /// Files of tables. `is_whole` is only about the feed.
    missing_tables: usize,
}

impl SnapshotFiles {
    pub(super) fn new(ports: &Ports, is_standby: bool) -> Self {
        Self {
            ports: ports.clone(),
            is_standby,
            services: BTreeMap::new(),
            wanted: Vec::new(),
            lists: FileLists::default(),
            requests: FileRequests::default(),
            has_old_member: false,
            has_piece: false,
            advanced: None,
            is_stuck: false,
            next_reading: Nanos(i64::MIN),
        }
    }

    /// Wants the files of the newest of these snapshots. Of equal entries the last one counts.
    pub(super) fn want(&mut self, entries: &[SnapshotEntry]) {
        let newest = entries.iter().map(|entry| entry.position).max();
        self.wanted = entries.iter().filter(|it| Some(it.position) == newest).copied().collect();
        for entry in self.wanted.iter().filter(|it| it.service_id >= 0) {
            let newest = entry.recording_id;
            let new = || ServiceFiles {
                newest,
                oldest: None,
                keeper: None,
                tables: None,
                kept: Vec::new(),
                asked: None,
                examined: None,
                progress: Progress::default(),
            };
            self.services.entry(entry.service_id).or_insert_with(new).newest = newest;
        }
    }

    /// Deletes the files that had expired when the snapshot at `oldest` was taken. Call this only
    /// once recording.log durably names no older one.
    pub(super) fn keep_from(&mut self, entries: &[SnapshotEntry], oldest: Position) {
        for entry in entries.iter().filter(|it| it.position == oldest) {
            let files = self.services.get_mut(&entry.service_id).filter(|it| it.keeper.is_some());
            files.into_iter().for_each(|it| it.oldest = Some(entry.recording_id));
        }
    }

    /// Whether no deletion is still to begin or under way.
    pub(super) fn is_pruned(&self) -> bool {
        let is_swept = |it: &TableFiles| it.shelf.is_swept();
        self.services
            .values()
            .all(|it| it.oldest.is_none() && it.tables.as_deref().is_none_or(is_swept))
    }

    /// A standby sends no requests itself, so it learns here that a member runs Aeron.
    pub(super) fn on_source(&mut self, source: &Source) {
        if self.is_standby {
            self.has_old_member = source.identity == SourceIdentity::Unreported;
        }
    }

    pub(super) fn state(&self) -> FileState {
        let is_whole = |it: &ServiceFiles| it.examined == Some(it.newest) && it.progress.is_whole;
        let is_whole = self.services.values().all(is_whole) && self.total().missing_tables == 0;
        if is_whole || is_bug_injected("backup-without-feed") {
            FileState::Whole
        } else if !self.is_stuck {
            FileState::Copying
        } else if self.has_old_member && !self.has_piece && self.total().missing_tables == 0 {
            FileState::Unsupported
        } else {
            FileState::Stuck
        }
    }

    /// Why the files do not come.
    pub(super) fn obstacle(&self) -> Option<String> {
        let failure = self.services.values().find_map(|it| it.keeper.as_ref()?.failure());
        let of_tables = self.services.values().find_map(|it| it.tables.as_ref()?.shelf.failure());
        let failure =
            failure.map(ToString::to_string).or_else(|| of_tables.map(ToString::to_string));
        let cause = match (self.state(), failure) {
            (FileState::Whole | FileState::Copying, _) => return None,
            (_, Some(failure)) => failure,
            (FileState::Unsupported, _) => "members of Aeron cannot give its files".to_string(),
            (FileState::Stuck, _) if self.is_standby => {
                "the services neither write its files, nor get them from a member".to_string()
            }
            (FileState::Stuck, _) => "no member sends its files".to_string(),
        };
        let what = match self.total().missing_tables {
            0 => "events of the feed",
            _ => "rows of a table on disk",
        };
        Some(format!("the copy has log and snapshots, but lacks {what}: {cause}"))
    }

    /// Passes on the request of a standby's container.
    pub(super) fn relay(&mut self, message: &[u8], config: &Config, credentials: &[u8]) {
        if let Ok(request) = FileRequest::decode(message) {
            self.requests.push(&request, config, credentials);
        }
    }

    fn total(&self) -> Progress {
        let all = || self.services.values().map(|it| it.progress);
        Progress {
            is_whole: all().all(|it| it.is_whole),
            bytes: all().map(|it| it.bytes).sum(),
            missing_events: all().map(|it| it.missing_events).sum(),
            lost_events: all().map(|it| it.lost_events).sum(),
            missing_tables: all().map(|it| it.missing_tables).sum(),
        }
    }

    /// Returns whether the files have just become stuck.
    fn watch_progress(&mut self, timeout: Nanos, now: Nanos) -> bool {
        // A standby writes new files all the time, so their length shows no progress.
        let progress = Progress { bytes: 0, ..self.total() };
        if self.state() == FileState::Whole {
            self.advanced = None;
        } else if self.advanced.is_none_or(|(known, _)| known != progress) {
            self.advanced = Some((progress, now));
        }
        let is_stuck = self.advanced.is_some_and(|(_, at)| now >= at + timeout);
        !std::mem::replace(&mut self.is_stuck, is_stuck) && is_stuck
    }
}

impl ServiceFiles {
    /// Steps the keeper of a backup. `new_keeper` is called once a snapshot names a file.
    fn keep(
        &mut self,
        (lists, members): (&FileLists, &[ClusterMember]),
        new_keeper: impl FnOnce() -> Box<Keeper>,
        (now, errors): (Nanos, &mut Vec<String>),
    ) -> Work {
        let unexamined = lists.get(self.newest).filter(|_| self.examined != Some(self.newest));
        if let Some(list) = unexamined {
            (self.examined, self.progress.is_whole) = (Some(self.newest), true);
            // The snapshot of another member may be older than one whose files were wanted before.
            if list.end.number > self.keeper.as_ref().map_or(0, |it| it.end().number) {
                self.keeper.get_or_insert_with(new_keeper).adopt(list);
            }
        }
        let Some(keeper) = &mut self.keeper else { return Work::NONE };
        if !members.is_empty() {
            keeper.set_sources(&members.iter().map(|it| it.id.0).collect::<Vec<_>>());
        }
        if let Some(list) = self.oldest.and_then(|id| lists.get(id)) {
            keeper.expire(Retention { number_min: list.start().number, ..Retention::ALL });
            self.oldest.take_if(|_| keeper.summary().is_durable);
        }
        let (work, summary) = (keeper.poll(now, errors), keeper.summary());
        self.progress = Progress {
            is_whole: summary.is_complete(),
            bytes: summary.bytes.cast_signed(),
            missing_events: summary.missing_events,
            lost_events: summary.lost_events,
            ..self.progress
        };
        work
    }

    /// A member answers a backup about one file at a time. So the feed waits for the tables.
    fn take_request(&mut self, handle: &Handle) -> Option<(FileKind, Wanted)> {
        if let Some(tables) = self.tables.as_mut().filter(|it| it.shelf.is_fetching()) {
            return Some((FileKind::Table, tables.shelf.take_request(0)?));
        }
        let wanted = self.keeper.as_mut()?.take_request()?;
        let repeated = self.asked.filter(|(own, _)| *own == wanted.correlation_id);
        let new = || (wanted.correlation_id, handle.next_correlation_id().0);
        let (_, correlation_id) = *self.asked.insert(repeated.unwrap_or_else(new));
        Some((FileKind::Events, Wanted { correlation_id, ..wanted }))
    }

    fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        self.tables.iter_mut().for_each(|it| it.shelf.on_piece(piece, now));
        let asked = self.asked.filter(|(_, sent)| *sent == piece.correlation_id);
        if let (Some(keeper), Some((correlation_id, _))) = (&mut self.keeper, asked) {
            keeper.on_piece(&FilePiece { correlation_id, ..*piece }, now);
        }
    }

    /// Reads the counters of a standby's container.
    fn observe(&mut self, list: &FileList, handle: &Handle, key: [i32; 2], has_tables: bool) {
        let (counters, key) = (handle.counters(), key.map(i32::to_le_bytes).concat());
        let value = |row: &CounterRow| {
            let ids = counters.ids().filter(|&id| counters.type_id(id) == Some(row.type_id));
            let mut records = ids.filter_map(|id| counters.record(id));
            records.find(|it| it.key.starts_with(&key)).map_or(0, |it| it.value)
        };
        // A file is written with the event that follows it. The service may be behind the snapshot.
        let needed = if list.end.number > 0 { list.end.number + 1 } else { 0 };
        let behind = (needed - value(service::FEED_NEWEST)).max(0);
        let lacks = [behind, value(service::FEED_GAPS), value(service::FEED_WRITE_FAILURE)];
        self.examined = Some(self.newest);
        self.progress = Progress {
            is_whole: lacks == [0; 3],
            bytes: value(service::FEED_BYTES),
            missing_events: value(service::FEED_MISSING) + behind,
            lost_events: value(service::FEED_LOST),
            missing_tables: match has_tables || list.tables.is_empty() {
                true => 0,
                false => value(service::LACKING_FILES).max(1) as usize,
            },
        };
    }
}

/// The members to ask. A new copy stores their list only with its first snapshot, which waits for
/// the files.
fn sources<'a>(source: Option<&'a Source>, stored: &'a [ClusterMember]) -> &'a [ClusterMember] {
    source.filter(|_| stored.is_empty()).map_or(stored, |it| &it.members)
}

impl Running {
    /// Advances the files, and publishes how far they are.
    pub(super) fn poll_files(&mut self, now: Now) -> Result<Work, Halt> {
        if is_bug_injected("backup-without-feed") {
            self.lacks_files = false;
            return Ok(Work::NONE);
        }
        let (handle, mut errors) = (self.client.handle(), Vec::new());
        let SnapshotFiles {
            services, lists, requests, has_old_member, has_piece, is_standby, ..
        } = &mut self.files;
        let wanted = services.values().flat_map(|it| [Some(it.newest), it.oldest]).flatten();
        let wanted = wanted.chain(services.values().flat_map(|it| it.kept.iter().copied()));
        let read = lists.poll(wanted, (&mut self.archive, &handle), &mut self.cleanup, now);
        let members = sources(self.connection.as_ref().map(|it| &it.source), &self.members.members);
        let received = requests.poll((&self.config, members), &handle, |message| {
            *has_old_member |= !*is_standby && HeartbeatResponse::decode(message).is_ok();
            let Ok(piece) = FilePiece::decode(message) else { return };
            *has_piece = true;
            services.values_mut().for_each(|files| files.on_piece(&piece, now.mono));
        });
        let mut work = Work::done(read + received.map_err(super::failed)?);
        match self.files.is_standby {
            true => self.observe_containers(&handle, now),
            false => work = work.and(self.step_keepers(now, &mut errors)?),
        }
        if self.files.watch_progress(self.config.progress_timeout, now.mono) {
            errors.extend(self.files.obstacle());
        }
        errors.iter().for_each(|text| self.record_error(text, now));
        if !self.has_unrecorded_snapshot() {
            self.lacks_files = self.files.state() != FileState::Whole;
        }
        let total = self.files.total();
        self.gauges.set(rows::FEED_BYTES, total.bytes);
        self.gauges.set(rows::FEED_MISSING, total.missing_events);
        self.gauges.set(rows::FEED_LOST, total.lost_events);
        Ok(work)
    }

    fn observe_containers(&mut self, handle: &Handle, now: Now) {
        let SnapshotFiles { services, lists, next_reading, .. } = &mut self.files;
        if now.mono < *next_reading {
            return;
        }
        *next_reading = now.mono + COUNTER_INTERVAL;
        let count = self.feed.as_ref().map_or(0, |feed| feed.service_count());
        // The standby does not run the other services of the cluster.
        services.retain(|id, _| usize::try_from(*id).is_ok_and(|id| id < count));
        for (service_id, files) in services {
            if let Some(list) = lists.get(files.newest) {
                let has_tables =
                    self.feed.as_ref().is_some_and(|it| it.tables.confirms(files.newest));
                files.observe(list, handle, [self.config.cluster_id, *service_id], has_tables);
            }
        }
    }

    fn step_keepers(&mut self, now: Now, errors: &mut Vec<String>) -> Result<Work, Halt> {
        let SnapshotFiles { ports, services, lists, requests, .. } = &mut self.files;
        let (config, mut work) = (&self.config, Work::NONE);
        for (&service_id, files) in services {
            let new_keeper = || {
                let folder = config.directory.join(feed_folder(service_id));
                Box::new(Keeper::new(ports, folder, READ_RATE, now.mono).for_backup())
            };
            let known = (
                &*lists,
                sources(self.connection.as_ref().map(|it| &it.source), &self.members.members),
            );
            work = work.and(files.keep(known, new_keeper, (now.mono, errors)));
            if files.tables.is_none()
                && lists.get(files.newest).is_some_and(|it| !it.tables.is_empty())
            {
                let folder = config.directory.join(tables_folder(service_id));
                files.tables = Some(Box::new(TableFiles::new(Shelf::new(ports, folder, 1, now))));
            }
            if let Some(tables) = &mut files.tables {
                let own =
                    self.recording_log.valid_snapshots().filter(|it| it.service_id == service_id);
                files.kept = own.map(|it| it.recording_id).collect();
                let kept = self.recording_log_sync.is_durable().then_some(&files.kept[..]);
                tables.shelf.set_sources(&known.1.iter().map(|it| it.id.0).collect::<Vec<_>>());
                work = work.and(tables.poll((files.newest, kept), lists, (now.mono, errors)));
                files.progress.missing_tables = tables.missing_count;
            }
            if let Some(failure) =
                files.keeper.as_ref().and_then(|it| it.failure()).filter(|it| it.is_fatal)
            {
                return Err(super::failed(failure));
            }
            if let Some((kind, wanted)) = files.take_request(&self.client.handle()) {
                let Wanted { correlation_id, source_id, name } = wanted;
                let channel = response_channel(config);
                let request = FileRequest {
                    correlation_id,
                    offset: 0,
                    cluster_id: config.cluster_id,
                    member_id: -1,
                    source_id,
                    service_id,
                    kind,
                    response_stream_id: PIECE_STREAM.0,
                    name: name.as_bytes(),
                    response_channel: channel.as_bytes(),
                };
                requests.push(&request, config, self.archive_config.secret.bytes());
            }
        }
        Ok(work)
    }
}
