//! Selects the files with which a part of a running copy restores, and makes a copy of them again.
//!
//! An [`Image`] has the log from a snapshot on, the snapshots in that part, and their files. All of
//! it was read and found intact. `recording.log` and the catalog are taken as they are, and name
//! more than that. [`assemble`] removes the rest from them. This module knows no store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use archive::catalog::Recording;
use archive::{segment, tools};
use cluster::identity;
use cluster::recording_log::RecordingLog;
use consensus::{LogIdentity, RecordingId};
use host::backup::snapshots::{self, CheckedSnapshot};
use host::backup::tables::TableCheck;
use host::backup::{feed, find_log, log_scan, read_catalog, read_recording_log};
use os::files::OsFiles;
use runtime::files::Files;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::archive::catalog::RecordingState;
use wire::cluster::TimeUnit;
use wire::cluster::files::{Span, feed_folder, tables_folder};

pub(crate) use super::restore::reserve;
use super::restore::{cut_log, is_state_file, open_catalog, own_names};
use super::{CopyError, Directories, Holdings, Limit, Point, Scope, io_error};

/// The backup changes its files while they are read, so a problem counts only if it stays.
const ATTEMPTS_MAX: usize = 3;
/// A file of header checksums begins with the synced position, which changes. A stopped recording
/// needs none. See docs/internals/archive-files.md, "Header checksums", also for the next two.
const SUMS_OFFSET: u64 = 16;
const SEGMENT_BYTES_PER_SUM_BYTE: u64 = 8;
const SUMS_OUTDATED_AFTER: Duration = Duration::from_secs(10);

/// Files that restore each point from `start` to `end`.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub(crate) struct Image {
    /// See [`Reader::history`].
    pub(crate) history: String,
    /// The history from which this one has branched.
    pub(crate) parent: Option<String>,
    pub(crate) start: Point,
    pub(crate) end: Point,
    /// The argument of [`assemble`].
    pub(crate) description: Value,
    pub(crate) parts: Vec<Part>,
    /// Why the image ends before the end of the copy.
    pub(crate) damage: Option<String>,
}

/// A file of an image. `path` is relative to the directory of a backup.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub(crate) enum Part {
    /// A small file, with its content.
    Bytes { path: String, bytes: Vec<u8> },
    /// A file of `length` bytes that has `range` of `source`, and zeros elsewhere. These bytes
    /// never change. The range of a file of the log may grow, and `log_key` names it in every copy.
    File { path: String, source: PathBuf, length: u64, range: Range<u64>, log_key: Option<String> },
}

/// The part of the catalog that an image has.
#[derive(Serialize, Deserialize)]
struct Description {
    log_start: i64,
    log_end: i64,
    snapshot_recordings: Vec<i64>,
}

/// Makes images of one copy, and remembers what it has found intact.
pub(crate) struct Reader {
    files: Arc<dyn Files>,
    copy: Directories,
    tables: TableCheck,
    /// The intact snapshots, by their recordings.
    snapshots: BTreeMap<Vec<RecordingId>, CheckedSnapshot>,
    /// The recordings of the snapshots whose feed is whole, and the files of that feed.
    feed: (BTreeSet<RecordingId>, BTreeMap<i32, BTreeSet<Span>>),
    log: Option<IntactLog>,
}

#[derive(Clone, Copy)]
struct IntactLog {
    recording_id: i64,
    start: i64,
    end: Point,
    unit: Option<TimeUnit>,
}

impl Reader {
    /// `files` need not allow writes.
    #[must_use]
    pub(crate) fn new(files: Arc<dyn Files>, copy: Directories) -> Self {
        let (tables, snapshots) = (TableCheck::new(&copy.cluster), BTreeMap::new());
        Self { files, copy, tables, snapshots, feed: Default::default(), log: None }
    }

    /// The id of the log. Without one, a name that only this copy has.
    ///
    /// # Errors
    /// [`CopyError::Unusable`] while the copy has no log.
    pub(crate) fn history(&self) -> Result<String, CopyError> {
        let own = Holdings::read(&self.files, &self.copy)?;
        Ok(history(self.identity()?, &own.log))
    }

    /// An image up to the end of the copy. It starts at the newest snapshot up to `position`, or
    /// else as early as the copy allows.
    ///
    /// # Errors
    /// See [`CopyError`].
    pub(crate) fn image_from(&mut self, position: Option<i64>) -> Result<Image, CopyError> {
        let mut result = self.read(position);
        for _ in 1..ATTEMPTS_MAX {
            if result.as_ref().is_ok_and(|image| image.damage.is_none()) {
                break;
            }
            result = self.read(position);
        }
        result
    }

    fn identity(&self) -> Result<Option<LogIdentity>, CopyError> {
        identity::read(&self.files, &self.copy.cluster).map_err(io_error(&self.copy.cluster))
    }

    fn read(&mut self, position: Option<i64>) -> Result<Image, CopyError> {
        let small_files = self.small_files()?;
        let (mut own, identity) = (Holdings::read(&self.files, &self.copy)?, self.identity()?);
        if self.small_files()? != small_files {
            return Err(CopyError::Refused("the copy has changed while it was read".to_string()));
        }
        if own.log.is_active() {
            // With a stop time, later readers do not search for the end again.
            let end = tools::end_with_holes(&own.store, &own.log).map_err(own.unreadable())?;
            (own.log.stop_position, own.log.stop_timestamp) = (end, own.log.start_timestamp);
        }
        let (start, mut snapshots) = self.select(&own, position)?;
        let log_start = own.log.layout().base(start.position).max(own.log.start_position);
        let (end, damage) = self.scan(&own, log_start, snapshots.iter().find_map(|it| it.unit));
        if end.position < start.position || end.position == 0 {
            let cause = damage.unwrap_or_else(|| format!("the log ends at {end}"));
            return Err(CopyError::Unusable(format!("the copy would not restore: {cause}")));
        }
        let end = Point { time: end.time.or(start.time), ..end };
        snapshots.retain(|it| it.point.position <= end.position);
        let mut parts: Vec<Part> =
            small_files.into_iter().map(|(path, bytes)| Part::Bytes { path, bytes }).collect();
        parts.extend(self.segments(&own.log, log_start..end.position, true)?);
        let ids: Vec<RecordingId> = snapshots.iter().flat_map(|it| it.recordings.clone()).collect();
        for recording in ids.iter().filter_map(|id| own.recording(*id)) {
            let end = tools::end(&own.store, recording).map_err(own.unreadable())?;
            parts.extend(self.segments(recording, recording.start_position..end, false)?);
        }
        let tables: BTreeSet<_> = snapshots.iter().flat_map(|it| &it.tables).collect();
        for (service_id, file) in tables {
            let name = format!("{}/{}", tables_folder(*service_id), file.name());
            parts.push(whole(&name, self.copy.cluster.join(&name), file.length));
        }
        parts.extend(self.feed_parts(&own.with_snapshots(&ids))?);
        let snapshot_recordings = ids.iter().map(|id| id.0).collect();
        let description = Description { log_start, log_end: end.position, snapshot_recordings };
        let parent = identity.and_then(|it| it.fork?.parent).map(|id| id.to_string());
        let (history, description) = (history(identity, &own.log), json!(description));
        Ok(Image { history, parent, start, end, description, parts, damage })
    }

    /// Write-ahead logs are left out: the first start creates new ones.
    fn small_files(&self) -> Result<Vec<(String, Vec<u8>)>, CopyError> {
        let mut found = Vec::new();
        for (folder, directory) in
            [("archive", &self.copy.archive), ("cluster", &self.copy.cluster)]
        {
            for name in own_names(directory).map_err(io_error(directory))? {
                let is_passing = [".sum", ".new"].iter().any(|it| name.ends_with(it));
                let is_small = segment::parse_name(&name).is_none() && is_state_file(&name);
                let path = directory.join(&name);
                if is_small && !is_passing && path.is_file() {
                    let bytes = fs::read(&path).map_err(io_error(&path))?;
                    found.push((format!("{folder}/{name}"), bytes));
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// The start of the image, and its snapshots with the oldest first. Leaves out the newest
    /// snapshot while the backup is still copying its feed: the log gives these events again.
    fn select(
        &mut self,
        own: &Holdings,
        position: Option<i64>,
    ) -> Result<(Point, Vec<CheckedSnapshot>), CopyError> {
        let is_early = |it: &CheckedSnapshot| Some(it.point.position) <= position;
        let is_whole_log =
            own.log.start_position == 0 && own.snapshots.iter().all(|it| it.position.0 > 0);
        let mut found = self.intact_snapshots(own, own.log.stop_position, position);
        let mut lack = self.check_feed(own, &found)?;
        if let Some(newest) = found.last().filter(|_| lack.is_some()) {
            found = self.intact_snapshots(own, newest.point.position - 1, position);
            if is_whole_log || !found.is_empty() {
                lack = self.check_feed(own, &found)?;
            }
        }
        let start = match (found.first(), lack) {
            (_, Some(text)) => return Err(CopyError::Unusable(text)),
            (Some(oldest), _) if is_early(oldest) || !is_whole_log => oldest.point,
            _ if is_whole_log => Point::default(),
            _ => {
                let text = "the copy has no intact snapshot from which its log continues";
                return Err(CopyError::Unusable(text.to_string()));
            }
        };
        Ok((start, found))
    }

    /// The intact snapshots up to `last`, from the newest one up to `first` on.
    fn intact_snapshots(
        &mut self,
        own: &Holdings,
        last: i64,
        first: Option<i64>,
    ) -> Vec<CheckedSnapshot> {
        self.snapshots.retain(|ids, _| ids.iter().all(|id| own.recording(*id).is_some()));
        let named = self.snapshots.values().flat_map(|it| it.tables.iter().copied());
        self.tables.forget_all_but(&named.collect());
        let log_start = own.log.start_position;
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in own.snapshots.iter().filter(|it| (log_start..=last).contains(&it.position.0)) {
            groups.entry((entry.position.0, entry.term)).or_default().push(*entry);
        }
        let mut found = Vec::new();
        for ((position, _), entries) in groups.into_iter().rev() {
            let ids: Vec<RecordingId> = entries.iter().map(|it| it.recording_id).collect();
            let checked = self.snapshots.get(&ids).cloned().or_else(|| {
                let (place, scope) = ((&own.store, &mut self.tables), Scope::All(Limit::End));
                snapshots::check(place, &own.recordings, &entries, log_start, scope).pop()
            });
            let Some(checked) = checked.filter(|it| it.damage.is_none()) else { continue };
            self.snapshots.insert(ids, checked.clone());
            found.push(checked);
            if Some(position) <= first {
                break;
            }
        }
        found.reverse();
        found
    }

    /// Returns what the feed of these snapshots lacks. Reads the feed once for each new snapshot.
    fn check_feed(
        &mut self,
        own: &Holdings,
        snapshots: &[CheckedSnapshot],
    ) -> Result<Option<String>, CopyError> {
        let ids: Vec<RecordingId> = snapshots.iter().flat_map(|it| it.recordings.clone()).collect();
        if ids.iter().all(|id| self.feed.0.contains(id)) {
            return Ok(None);
        }
        let found = feed::check(&own.with_snapshots(&ids), &self.copy)?;
        if found.damage.is_empty() {
            self.feed = (ids.into_iter().collect(), found.spans);
        }
        Ok(found.damage.into_iter().next())
    }

    /// Reads the log from `start` on, except the part that was read before. Returns the end of the
    /// intact log, and the damage there.
    fn scan(
        &mut self,
        own: &Holdings,
        start: i64,
        unit: Option<TimeUnit>,
    ) -> (Point, Option<String>) {
        let is_usable = |it: &IntactLog| {
            it.recording_id == own.log.id
                && (it.start..=it.end.position).contains(&start)
                && it.end.position <= own.log.stop_position
        };
        let end = Point { position: start, time: None };
        let fresh = IntactLog { recording_id: own.log.id, start, end, unit };
        let known = self.log.filter(is_usable).unwrap_or(fresh);
        let scan = log_scan::scan(&own.store, &own.log, known.end, known.unit.or(unit), Limit::End);
        self.log = Some(IntactLog { end: scan.end, unit: scan.unit, ..known });
        (scan.end, scan.damage)
    }

    /// The segments with these positions of a recording, and their header checksums.
    fn segments(
        &self,
        recording: &Recording,
        positions: Range<i64>,
        is_log: bool,
    ) -> Result<Vec<Part>, CopyError> {
        let (layout, mut parts) = (recording.layout(), Vec::new());
        let step = usize::try_from(layout.segment_length).unwrap_or(usize::MAX);
        for base in
            (layout.base(positions.start)..positions.end.max(positions.start + 1)).step_by(step)
        {
            let name = segment::file_name(recording.id, base);
            let used = (positions.end - base).min(layout.segment_length).cast_unsigned();
            let part = |suffix: &str, length, range| Part::File {
                path: format!("archive/{name}{suffix}"),
                source: self.copy.archive.join(format!("{name}{suffix}")),
                length,
                range,
                log_key: is_log.then(|| format!("log {base}{suffix}")),
            };
            let segment = self.copy.archive.join(&name);
            let sums = self.copy.archive.join(format!("{name}.sum"));
            // A log that begins at its snapshot may have no frame, and no segment yet.
            if positions.is_empty() && !segment.exists() {
                continue;
            }
            parts.push(part("", layout.segment_length.cast_unsigned(), 0..used));
            if let Some(length) = length_of_sums(&segment, &sums).map_err(io_error(&segment))? {
                let length =
                    length.clamp(SUMS_OFFSET, SUMS_OFFSET + used / SEGMENT_BYTES_PER_SUM_BYTE);
                parts.push(part(".sum", length, SUMS_OFFSET..length));
            }
        }
        Ok(parts)
    }

    /// The files of events that the snapshots of `own` name, and the notes about missing events.
    fn feed_parts(&self, own: &Holdings) -> Result<Vec<Part>, CopyError> {
        let mut parts = Vec::new();
        for (&service_id, spans) in &self.feed.1 {
            let Some(first) = feed::lists(own, service_id).map(|it| it.start().number).min() else {
                continue;
            };
            let folder = self.copy.feed_of(service_id);
            let mut entries = self.files.list(&folder).map_err(io_error(&folder))?;
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            for entry in entries {
                let note = [".lost", ".expired"].iter().find_map(|it| entry.name.strip_suffix(it));
                let Some(span) = Span::parse(note.unwrap_or(&entry.name).as_bytes()) else {
                    continue;
                };
                if span.last.number > first && (note.is_some() || spans.contains(&span)) {
                    let name = format!("{}/{}", feed_folder(service_id), entry.name);
                    parts.push(whole(&name, folder.join(&entry.name), entry.length));
                }
            }
        }
        Ok(parts)
    }
}

fn history(identity: Option<LogIdentity>, log: &Recording) -> String {
    let unnamed = || format!("unnamed-{}-{:08x}", log.start_timestamp, log.initial_term_id);
    identity.map_or_else(unnamed, |it| it.id.to_string())
}

/// A file below the cluster directory.
fn whole(name: &str, source: PathBuf, length: u64) -> Part {
    Part::File { path: format!("cluster/{name}"), source, length, range: 0..length, log_key: None }
}

/// `None` if a segment has no header checksums, or only outdated ones.
fn length_of_sums(segment: &Path, sums: &Path) -> io::Result<Option<u64>> {
    let written = fs::metadata(segment)?.modified()?;
    match fs::metadata(sums) {
        Ok(found) => {
            Ok((found.modified()? + SUMS_OUTDATED_AFTER >= written).then_some(found.len()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Makes a stopped copy of the parts of an image, which the caller has written into `directory`.
///
/// # Errors
/// See [`CopyError`].
pub(crate) fn assemble(directory: &Path, description: &Value) -> Result<Directories, CopyError> {
    let invalid = |error| CopyError::Unusable(format!("invalid description of a backup: {error}"));
    let description = Description::deserialize(description).map_err(invalid)?;
    let (copy, files) = (Directories::within(directory), Arc::new(OsFiles) as Arc<dyn Files>);
    let recordings = read_catalog(&OsFiles, &copy.archive)?;
    let log = find_log(&read_recording_log(&files, &copy.cluster)?, &recordings, &copy)?;
    cut_archive(&copy.archive, log, &description).map_err(io_error(&copy.archive))?;
    cut_recording_log(&files, &copy.cluster, &description).map_err(io_error(&copy.cluster))?;
    Ok(copy)
}

fn cut_archive(archive: &Path, mut log: Recording, description: &Description) -> io::Result<()> {
    // Header checksums count only if they are not older than their segment.
    for name in own_names(archive)?.iter().filter(|name| name.ends_with(".rec.sum")) {
        let segment = fs::metadata(archive.join(name.trim_end_matches(".sum")))?;
        fs::File::open(archive.join(name))?.set_modified(segment.modified()?)?;
    }
    let mut catalog = open_catalog(archive, &log)?;
    let mut unused: Vec<i64> = catalog.iter_from(0).map(|recording| recording.id).collect();
    unused.retain(|id| *id != log.id && !description.snapshot_recordings.contains(id));
    for id in unused {
        catalog.remove(id, RecordingState::Deleted).map_err(io::Error::other)?;
    }
    log.start_position = description.log_start;
    catalog
        .update(log.id, |it| it.start_position = log.start_position)
        .map_err(io::Error::other)?;
    cut_log((archive, catalog), &log, description.log_end)
}

fn cut_recording_log(
    files: &Arc<dyn Files>,
    cluster: &Path,
    description: &Description,
) -> io::Result<()> {
    let (mut log, _) = RecordingLog::open(files, cluster, false).map_err(io::Error::other)?;
    for entry in log.snapshots() {
        if !description.snapshot_recordings.contains(&entry.recording_id.0) {
            log.invalidate(entry.recording_id)?;
        }
    }
    log.settle()
}
