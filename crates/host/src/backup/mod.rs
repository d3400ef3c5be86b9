//! Checks the copy that a backup or a standby has made, before a promotion and for the commands of
//! `coracle backup`: see docs/operating/restore.md. The functions here block.

pub mod feed;
mod holdings;
pub mod log_scan;
pub mod snapshots;
pub mod tables;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::catalog::{CatalogReader, Recording};
use archive::writer::Store;
use cluster::identity;
use cluster::recording_log::{self, RecordingLog};
use consensus::{LogIdentity, RecordingId, TermRecord};
use os::files::OsFiles;
use runtime::EpochNanos;
use runtime::files::Files;
use runtime::utc::utc;
use wire::archive::catalog::RecordingState;
use wire::cluster::files::feed_folder;

use feed::FeedFiles;
pub(crate) use feed::move_to_feed_directory;
pub use holdings::Holdings;
use snapshots::CheckedSnapshot;

/// The file in the cluster directory that names the copy and the point of a complete restore.
pub const RESTORED_FILE_NAME: &str = "restored.txt";

/// The directories of a copy, or of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directories {
    /// The directory with `recording.log`.
    pub cluster: PathBuf,
    /// The directory of the archive.
    pub archive: PathBuf,
    /// The directory with the folders `feed-N`, if that is not `cluster`.
    pub feed: Option<PathBuf>,
}

impl Directories {
    /// Directories at any two paths.
    #[must_use]
    pub const fn new(cluster: PathBuf, archive: PathBuf) -> Self {
        Self { cluster, archive, feed: None }
    }

    /// The directories within that of a node or a backup.
    #[must_use]
    pub fn within(directory: &Path) -> Self {
        Self::new(directory.join("cluster"), directory.join("archive"))
    }

    /// The directories of a node or a backup with this configuration.
    #[must_use]
    pub fn of_node(config: &node::Config) -> Self {
        Self {
            cluster: config.cluster.member.directory.clone(),
            archive: config.archive.storage.directory.clone(),
            feed: config.services.first().and_then(|service| service.feed_directory.clone()),
        }
    }

    /// The folder with the events of a service.
    #[must_use]
    pub fn feed_of(&self, service_id: i32) -> PathBuf {
        self.feed.as_ref().unwrap_or(&self.cluster).join(feed_folder(service_id))
    }
}

/// The last entry of the log that a restore keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The last entry of the copy.
    End,
    /// The last entry that ends at or before this position.
    Position(i64),
    /// The last entry with this time stamp or an earlier one.
    Time(EpochNanos),
}

/// A place in the log between two entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// The log position in bytes.
    pub position: i64,
    /// Time stamp of the entry before `position`; `None` at the beginning of the log.
    pub time: Option<EpochNanos>,
}

impl std::fmt::Display for Point {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "position {}", self.position)?;
        self.time.map_or(Ok(()), |time| write!(f, " ({})", utc(time.as_millis())))
    }
}

/// What a copy can restore.
#[derive(Clone, Debug)]
pub struct Contents {
    /// `None` if the members have reported no identity of their log.
    pub identity: Option<LogIdentity>,
    /// The earliest point to which the copy can be restored.
    pub start: Point,
    /// The latest one.
    pub end: Point,
    /// The intact snapshots up to `end`, the oldest first.
    pub snapshots: Vec<Point>,
    /// Why the log cannot be read beyond `end`, although it is longer.
    pub log_damage: Option<String>,
    /// A text for each snapshot that is corrupt or missing.
    pub snapshot_damage: Vec<String>,
    /// The files of tables that the intact snapshots name.
    pub tables: tables::TableFiles,
    /// A text for each hole in the log before one of `snapshots`. Only the points from there up to
    /// that snapshot cannot be restored.
    pub covered_damage: Vec<String>,
    /// The files of the feed that `snapshots` name.
    pub feed: FeedFiles,
    /// The damaged recordings, each with a position from which a replay comes to the damage.
    pub damaged_places: Vec<(i64, i64)>,
    /// The terms that begin before `end`, and that `recording.log` lacks.
    pub unrecorded_terms: Vec<TermRecord>,
    /// The recordings of `snapshots`.
    pub snapshot_recordings: Vec<RecordingId>,
    /// The recording of the log.
    pub log: Recording,
}

/// Why a copy cannot be checked or restored.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// No member could start from the copy, or not at the requested point.
    #[error("{0}")]
    Unusable(String),
    /// A directory is in use, or has files that a restore would overwrite.
    #[error("{0}")]
    Refused(String),
    /// Files cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// Reads all snapshots, the files of their feeds and the whole log of a copy, and checks their
/// checksums. `files` need not allow writes. The backup may be running.
///
/// # Errors
/// See [`CopyError`]. Damage that leaves a part of the copy usable is in the result instead.
pub fn verify(files: &Arc<dyn Files>, copy: &Directories) -> Result<Contents, CopyError> {
    examine(files, copy, Scope::All(Limit::End))?.with_feed(files, copy)
}

/// Which part of a copy is read.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Scope {
    /// Everything up to the limit.
    All(Limit),
    /// What a member with this number of services reads at its start.
    Start { service_count: usize },
}

/// Leaves [`Contents::feed`] empty.
pub fn examine(
    files: &Arc<dyn Files>,
    copy: &Directories,
    scope: Scope,
) -> Result<Contents, CopyError> {
    let recording_log = read_recording_log(files, &copy.cluster)?;
    let recordings = read_catalog(&**files, &copy.archive)?;
    let log = find_log(&recording_log, &recordings, copy)?;
    let identity = identity::read(files, &copy.cluster).map_err(io_error(&copy.cluster))?;
    identity::check_archive(files, &copy.cluster, &copy.archive)
        .map_err(|error| CopyError::Unusable(error.to_string()))?;
    let store = store(files, &copy.archive);
    let mut checked = snapshots::check(
        (&store, &mut tables::TableCheck::new(&copy.cluster)),
        &recordings,
        &recording_log.snapshots(),
        log.start_position,
        scope,
    );
    let (from, limit) = match scope {
        Scope::All(limit) => (None, limit),
        Scope::Start { .. } => (checked.iter().rfind(|it| it.damage.is_none()), Limit::End),
    };
    let from = from.map_or(Point { position: log.start_position, time: None }, |it| it.point);
    let unit = checked.iter().find_map(|snapshot| snapshot.unit);
    let intact: Vec<_> =
        checked.iter().filter(|it| it.damage.is_none()).map(|it| it.point).collect();
    let scan = log_scan::scan_across_holes(&store, &log, (from, &intact), unit, limit);
    let (end, damage) = (scan.end, scan.damage.as_deref());
    let is_cut = limit != Limit::End || damage.is_some();
    for snapshot in checked.iter_mut().filter(|it| !is_cut && it.point.position > end.position) {
        snapshot.damage.get_or_insert_with(|| format!("the log ends before it, at {end}"));
    }
    let start = earliest_start(&checked, log.start_position, scope)?;
    check_limit(limit, scan.has_reached_limit, (start, end), damage)?;
    let holes = scan.covered.iter().map(|it| it.0).chain(damage.map(|_| end.position));
    let mut damaged_places: Vec<_> = holes.map(|position| (log.id, position)).collect();
    damaged_places.extend(checked.iter().flat_map(|it| it.damaged_places(&recordings)));
    // A damaged snapshot beyond a hole is named too: intact, it would have covered the hole.
    let is_named = |it: &CheckedSnapshot| limit == Limit::End && it.damage.is_some();
    checked.retain(|it| !is_cut || it.point.position <= end.position || is_named(it));
    let (intact, damaged): (Vec<_>, Vec<_>) = checked.iter().partition(|it| it.damage.is_none());
    let recorded = recording_log.terms();
    let is_unrecorded = |found: &TermRecord| recorded.iter().all(|it| it.term != found.term);
    Ok(Contents {
        identity,
        start,
        end,
        snapshots: intact.iter().map(|snapshot| snapshot.point).collect(),
        snapshot_damage: damaged.iter().filter_map(|snapshot| snapshot.damage_text()).collect(),
        covered_damage: scan.covered.into_iter().map(|(_, text)| text).collect(),
        feed: FeedFiles::default(),
        tables: intact.iter().flat_map(|it| it.tables.iter().copied()).collect(),
        damaged_places,
        unrecorded_terms: scan.terms.into_iter().filter(is_unrecorded).collect(),
        snapshot_recordings: intact.iter().flat_map(|it| it.recordings.clone()).collect(),
        log_damage: scan.damage,
        log,
    })
}

/// The earliest point from which a member can execute the log.
fn earliest_start(
    snapshots: &[CheckedSnapshot],
    log_start: i64,
    scope: Scope,
) -> Result<Point, CopyError> {
    // An operator can begin a log with a snapshot at position 0. The log alone is then not enough.
    if log_start == 0 && snapshots.iter().all(|snapshot| snapshot.point.position > 0) {
        return Ok(Point::default());
    }
    let oldest = snapshots.iter().find(|snapshot| snapshot.damage.is_none());
    oldest.map(|snapshot| snapshot.point).ok_or_else(|| {
        let services = match scope {
            Scope::All(_) => String::new(),
            Scope::Start { service_count } => format!(" of {service_count} services"),
        };
        let damage = snapshots.iter().filter_map(CheckedSnapshot::damage_text);
        let damage: String = damage.map(|text| format!("; {text}")).collect();
        CopyError::Unusable(format!(
            "the copied log begins at {log_start}, and the copy has no intact snapshot{services} \
             from which that log continues{damage}"
        ))
    })
}

/// Checks that a member can start at `end`, and that `end` is what `limit` asks for.
fn check_limit(
    limit: Limit,
    has_reached_limit: bool,
    (start, end): (Point, Point),
    damage: Option<&str>,
) -> Result<(), CopyError> {
    let requested = match limit {
        Limit::End => "the end of the intact log".to_string(),
        Limit::Position(position) => format!("position {position}"),
        Limit::Time(time) => format!("time {}", utc(time.as_millis())),
    };
    let damage = damage.map(|text| format!(": {text}")).unwrap_or_default();
    let text = if limit != Limit::End && !has_reached_limit {
        format!("{requested} is beyond the copy, which ends at {end}{damage}")
    } else if end.position < start.position {
        format!("{requested} is before {start}, the earliest that the copy can restore{damage}")
    } else if end.position == 0 {
        format!("{requested} is before the first entry of the log{damage}")
    } else {
        return Ok(());
    };
    Err(CopyError::Unusable(text))
}

impl Contents {
    /// Reads the files of the feed too.
    pub fn with_feed(
        mut self,
        files: &Arc<dyn Files>,
        copy: &Directories,
    ) -> Result<Self, CopyError> {
        let mut holdings = Holdings::read(files, copy)?;
        holdings.snapshots.retain(|it| self.snapshot_recordings.contains(&it.recording_id));
        self.feed = feed::check(&holdings, copy)?;
        Ok(self)
    }

    /// Opens the `recording.log` in `cluster`, and adds the terms that it lacks. A backup that was
    /// stopped soon after an election has not recorded the new term. The caller must hold the lock
    /// of the directory, and sync the file.
    pub fn record_terms(&self, cluster: &Path) -> io::Result<RecordingLog> {
        let (files, has_wal): (Arc<dyn Files>, _) = (Arc::new(OsFiles), true);
        let (mut log, _) =
            RecordingLog::open(&files, cluster, has_wal).map_err(io::Error::other)?;
        log.cut()?;
        let (id, timestamp) = (RecordingId(self.log.id), os::clock::now().epoch_millis());
        for &TermRecord { term, base } in &self.unrecorded_terms {
            log.append_term(id, term, base, term, timestamp)?;
        }
        Ok(log)
    }

    pub(crate) const fn lacks_terms(&self) -> bool {
        !self.unrecorded_terms.is_empty()
    }
}

/// The recording of the log.
pub fn find_log(
    recording_log: &RecordingLog,
    recordings: &[Recording],
    place: &Directories,
) -> Result<Recording, CopyError> {
    let id = recording_log.recording_id().ok_or_else(|| no_log(&place.cluster))?.0;
    recordings.iter().find(|recording| recording.id == id).cloned().ok_or_else(|| {
        let archive = place.archive.display();
        CopyError::Unusable(format!("recording {id} of the log is missing in {archive}"))
    })
}

fn no_log(cluster: &Path) -> CopyError {
    CopyError::Unusable(format!("{} has no copy of a log: check the directory", cluster.display()))
}

/// Adds a path to an error.
pub fn io_error(path: &Path) -> impl FnOnce(io::Error) -> CopyError {
    move |source| CopyError::Io { path: path.to_path_buf(), source }
}

/// Reads `recording.log` without changing it.
pub fn read_recording_log(
    files: &Arc<dyn Files>,
    cluster: &Path,
) -> Result<RecordingLog, CopyError> {
    let path = cluster.join(recording_log::FILE_NAME);
    files.entry(&path).map_err(io_error(&path))?.ok_or_else(|| no_log(cluster))?;
    RecordingLog::read(files, cluster).map_err(|error| match error {
        recording_log::RecordingLogError::Io(source) => io_error(&path)(source),
        invalid => CopyError::Unusable(invalid.to_string()),
    })
}

/// The recordings that the archive would use.
/// The valid recordings of an archive.
pub fn read_catalog(files: &dyn Files, archive: &Path) -> Result<Vec<Recording>, CopyError> {
    let unusable = |error| CopyError::Unusable(format!("{}: {error}", archive.display()));
    let mut recordings = Vec::new();
    for entry in CatalogReader::open(files, archive).map_err(unusable)? {
        let entry = entry.map_err(unusable)?;
        if entry.state == RecordingState::Valid && entry.is_sound() {
            recordings.push(entry.recording);
        }
    }
    Ok(recordings)
}

fn store(files: &Arc<dyn Files>, archive: &Path) -> Store {
    let (files, directory) = (Arc::clone(files), Arc::from(archive));
    Store { files, directory, checksum: None, is_synced: true, has_sums: false }
}
