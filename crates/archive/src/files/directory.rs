//! Opens the archive's directory: locks it against other processes, and repairs its files.
//!
//! The archive repairs the files of earlier runs only when it starts. Every step can be repeated:
//! after a crash the next start runs the same steps again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::directory_owner::{DirectoryOwner, OwnerFiles};
use runtime::files::{FileLock, Files, read_exact_at, sync_or_write_again, write_all_at};
use runtime::ports::Ports;
use runtime::wal::WalFile;
use wire::archive::mark::{LINK_FILE_NAME, MARK_FILE_NAME};
use wire::time::{EpochNanos, Nanos, Now};

use crate::config::{Config, StorageConfig};
use crate::files::catalog::{Catalog, CatalogError, FILE_NAME, NULL_VALUE, Recording};
use crate::files::history::{self, History, HistoryRecords, RunInfo};
use crate::files::inventory;
use crate::files::kept::{self, Cut};
use crate::files::mark_file::{self, MarkFile, MarkFileError};
use crate::files::recovery::{
    Corruption, End, EndedBy, Found, Recovered, RecoveryError, check_open_end, drop_cache,
    find_end, make_durable, remove_spares, restore_header_checksums,
};
use crate::files::segment::{self, Segment};
use crate::files::unwritten::UnwrittenRecordings;
use crate::frames::header_checksums;
use crate::frames::inspector::Inspector;
use crate::recorder::writer::Store;

/// The process that holds the lock of this file owns the directory.
pub const LOCK_FILE_NAME: &str = "coracle.lock";

/// Why a directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another Coracle process uses the directory.
    #[error("{} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// See [`MarkFileError`].
    #[error(transparent)]
    Mark(#[from] MarkFileError),
    /// See [`CatalogError`].
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// Files cannot be read or changed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The archive's directory, or its mark file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl DirectoryError {
    /// The error for a problem with the mark file at `path`.
    fn for_mark_file(path: &Path, error: MarkFileError) -> Self {
        match error {
            MarkFileError::Io(source) => Self::Io { path: path.to_path_buf(), source },
            other => other.into(),
        }
    }
}

/// The opened directory of an archive.
pub struct Directory {
    /// Access to the segment files.
    pub store: Store,
    /// The catalog. Every recording has a stop position, unless it is marked
    /// invalid. [`Catalog::retired`] returns such recordings.
    pub catalog: Catalog,
    /// Shows other processes that the archive is running.
    pub mark_file: MarkFile,
    /// Messages for the error log, about damage, repairs, and options that differ from the last
    /// start.
    pub findings: Vec<String>,
    /// The first hole of each recording in which the start has found one.
    pub rotten: Vec<Corruption>,
    /// What the start has found out about single recordings.
    pub(crate) survey: Survey,
    /// New recordings that have no files yet.
    pub(crate) unwritten: UnwrittenRecordings,
    /// The file `archive.history`: options of the last start, and session ids of earlier images.
    pub(crate) history: History,
    pub(crate) lock: Box<dyn FileLock>,
}

/// What the start has found out about single recordings.
#[derive(Default)]
pub(crate) struct Survey {
    /// The recordings with holes, by id.
    pub(crate) damaged: BTreeMap<i64, Found>,
    /// Recording id and first position of segments that are missing or short.
    pub(crate) incomplete: Vec<(i64, i64)>,
    /// The recordings whose files may have old frames beyond their stop positions.
    pub(crate) unchecked_tails: BTreeSet<i64>,
    /// The truncations whose bytes are kept.
    pub(crate) cuts: Vec<Cut>,
}

impl Directory {
    /// Locks the directory, creates missing files, and ends recordings that were still active when
    /// the archive stopped. With `aeron.archive.dir.delete.on.start`, deletes all recordings.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn open(
        ports: &Ports,
        config: &Config,
        aeron_directory: &Path,
        now: Now,
    ) -> Result<Self, DirectoryError> {
        let storage = &config.storage;
        let path = storage.directory.as_path();
        let io_error = |source| DirectoryError::Io { path: path.to_path_buf(), source };
        let files = &*ports.files;
        let locked = become_owner(ports, config, aeron_directory, now)?;
        let io_time = || files.io_time();
        let mut heartbeat = Heartbeat::new(locked.mark_file, &io_time, now);
        if storage.delete_on_start {
            delete_recordings(files, path).map_err(io_error)?;
        }
        let mut records = HistoryRecords::read(files, path).map_err(io_error)?;
        if let (Some(run), Some(start_ms)) = (records.last_run, locked.foreign_start_ms)
            && !run.has_made_mark(start_ms)
        {
            accept_changes_of_aeron(files, path).map_err(io_error)?;
        }
        // After a failed sync, the page cache may contain changes that the disk does not have. The
        // catalog is therefore read from the disk.
        if storage.catalog_file_sync_level.kind().is_some() {
            WalFile::sync_and_drop_cache(files, &path.join(FILE_NAME)).map_err(io_error)?;
        }
        let (mut catalog, mut findings) = open_catalog(&ports.files, storage)?;
        remove_spares(files, path).map_err(io_error)?;
        remove_segments(files, path, &catalog.deleted_ids()?).map_err(io_error)?;
        let cuts = complete_cuts(files, path, &catalog).map_err(io_error)?;
        let run = RunInfo::current(files, storage, now);
        findings.extend(records.last_run.and_then(|earlier| run.describe_changes(earlier)));
        let ended_by =
            if run.is_same_boot(records.last_run) { EndedBy::Kill } else { EndedBy::PowerCut };
        let segments = segment::list_all(files, path).map_err(io_error)?;
        let last_with_files = segments.last_key_value().map(|(id, _)| *id);
        let earlier = EarlierRecordings { files, directory: path, segments, ended_by };
        let mut survey =
            earlier.end_active(config, &mut catalog, &mut findings, &mut heartbeat, now)?;
        findings.extend(inventory::check(files, path, &mut catalog)?);
        remove_orphans(files, path, &catalog).map_err(io_error)?;
        survey.incomplete = inventory::incomplete(files, path, &catalog).map_err(io_error)?;
        survey.cuts = cuts;
        if !run.are_recordings_durable(records.last_run, locked.earlier_start_ms) {
            sync_segments(files, path, &mut heartbeat).map_err(io_error)?;
            catalog.settle().map_err(io_error)?;
        }
        if catalog.take_unsynced() {
            catalog.settle().map_err(io_error)?;
        }
        // If the next start finds its own boot id in this record, it does not search for frames
        // that a power cut has torn. So the record is written only after all repairs.
        records.last_run = Some(run);
        records.session_ids.retain(|(id, _)| catalog.contains(*id));
        let is_synced = storage.catalog_file_sync_level.kind().is_some();
        let history = records.store(files, path, is_synced).map_err(io_error)?;
        let store = Store {
            files: ports.files.clone(),
            directory: Arc::from(path),
            checksum: storage.record_checksum,
            is_synced: storage.file_sync_level.kind().is_some(),
            has_sums: storage.has_wal(),
        };
        let unwritten = UnwrittenRecordings::new(last_with_files);
        Ok(Self {
            store,
            catalog,
            unwritten,
            mark_file: heartbeat.mark_file,
            findings,
            rotten: survey.first_holes(),
            survey,
            history,
            lock: locked.lock,
        })
    }
}

impl Survey {
    fn first_holes(&self) -> Vec<Corruption> {
        let first_holes = self.damaged.iter().filter_map(|(id, found)| {
            let position = found.holes.first()?.start;
            Some(Corruption { recording_id: *id, position, end: found.extent.end })
        });
        first_holes.collect()
    }
}

/// Lets the changes count that an archive of Aeron has made since the last run. It does not update
/// the `.sum` files, so its changes could be taken for damage.
fn accept_changes_of_aeron(files: &dyn Files, directory: &Path) -> io::Result<()> {
    // Aeron writes the catalog through a mapping, which on tmpfs leaves the time of modification as
    // it was. The write-ahead log would then undo the changes.
    let path = directory.join(FILE_NAME);
    if files.entry(&path)?.is_some_and(|it| it.length > 0) {
        let (catalog, mut byte) = (files.open(&path)?, [0]);
        read_exact_at(&*catalog, &mut byte, 0)?;
        write_all_at(&*catalog, &byte, 0)?;
    }
    for (id, segments) in segment::list_all(files, directory)? {
        for Segment { base, .. } in segments.into_iter().filter(|it| !it.is_deleted) {
            header_checksums::remove_if_older(files, directory, id, base)?;
        }
    }
    files.sync_directory(directory)
}

/// Keeps the bytes of truncations that a crash may have interrupted. Returns all kept truncations.
fn complete_cuts(files: &dyn Files, directory: &Path, catalog: &Catalog) -> io::Result<Vec<Cut>> {
    let cuts = Cut::list(files, directory)?;
    for cut in &cuts {
        let recording = catalog.get(cut.recording_id);
        if let Some(recording) = recording.filter(|it| it.stop_position == cut.from) {
            cut.keep(files, directory, recording)?;
        }
    }
    Ok(cuts)
}

/// Removes header checksums without a segment, unless a recording lacks that segment: they then
/// prove the pieces that restore it.
fn remove_orphans(files: &dyn Files, directory: &Path, catalog: &Catalog) -> io::Result<()> {
    for (id, base) in header_checksums::orphans(files, directory)? {
        let is_needed = catalog.get(id).is_some_and(|it| {
            it.layout().base(it.start_position) <= base
                && base.max(it.start_position) < it.stop_position
        });
        if !is_needed {
            header_checksums::remove(files, directory, id, base)?;
        }
    }
    Ok(())
}

/// Opens the catalog, with or without its write-ahead log. Also returns messages about repairs.
fn open_catalog(
    files: &Arc<dyn Files>,
    storage: &StorageConfig,
) -> Result<(Catalog, Vec<String>), DirectoryError> {
    let path = storage.directory.as_path();
    let capacity = storage.catalog_capacity.cast_unsigned();
    let checksum = storage.record_checksum;
    if storage.has_wal() {
        return Ok(Catalog::open_with_wal(files, path, capacity, checksum)?);
    }
    let findings = WalFile::restore_and_remove_log(files, &path.join(FILE_NAME))
        .map_err(|source| DirectoryError::Io { path: path.to_path_buf(), source })?;
    Ok((Catalog::open(files, path, capacity, checksum)?, findings))
}

/// Writes heartbeats into the mark file while the archive repairs files. The archive's duty cycle,
/// which writes them later, begins only when the start is complete. Without these heartbeats,
/// Aeron's archive would consider the directory abandoned after 10 s.
struct Heartbeat<'a> {
    mark_file: MarkFile,
    /// A monotonic clock: [`Files::io_time`].
    clock: &'a dyn Fn() -> Nanos,
    /// The time at which the archive began to start, and the value of `clock` at that time.
    begin: (Now, Nanos),
}

impl<'a> Heartbeat<'a> {
    fn new(mark_file: MarkFile, clock: &'a dyn Fn() -> Nanos, now: Now) -> Self {
        Self { mark_file, clock, begin: (now, clock()) }
    }

    /// Writes a heartbeat if a second has passed since the last one.
    fn beat(&mut self) {
        let (begin, clock_begin) = self.begin;
        let elapsed = (self.clock)() - clock_begin;
        let epoch = EpochNanos(begin.epoch.0.saturating_add(elapsed.0));
        self.mark_file.beat(Now { mono: begin.mono + elapsed, epoch });
    }
}

/// A locked directory with the mark file of this archive.
struct LockedDirectory {
    mark_file: MarkFile,
    lock: Box<dyn FileLock>,
    /// The start time in the old mark file, in milliseconds since 1970; `None` if that file was
    /// missing or incomplete.
    earlier_start_ms: Option<i64>,
    /// The same time, if no earlier owner of the lock has made that file.
    foreign_start_ms: Option<i64>,
}

/// Locks the directory, and replaces the mark file of an earlier archive.
fn become_owner(
    ports: &Ports,
    config: &Config,
    aeron_directory: &Path,
    now: Now,
) -> Result<LockedDirectory, DirectoryError> {
    let directory = config.storage.directory.as_path();
    let io_error = |source| DirectoryError::Io { path: directory.to_path_buf(), source };
    let mark_directory = config.storage.mark_file_directory.as_deref().unwrap_or(directory);
    let (lock, mark, link) = (LOCK_FILE_NAME, MARK_FILE_NAME, LINK_FILE_NAME);
    let paths = OwnerFiles { directory, mark_directory, lock, mark, link };
    let owner = DirectoryOwner::lock(ports, paths, now).map_err(io_error)?;
    let owner = owner.ok_or_else(|| DirectoryError::Locked(directory.to_path_buf()))?;
    let aeron_directory = aeron_directory.to_string_lossy();
    let header = mark_file::header(config, &aeron_directory, ports.process_id, now);
    let (mut earlier_start_ms, mut foreign_start_ms) = (None, None);
    let is_dead = |process, start_ms| {
        let is_dead = owner.is_dead(&mark_file::KIND, process, start_ms, now);
        (earlier_start_ms, foreign_start_ms) = (Some(start_ms), (!is_dead).then_some(start_ms));
        is_dead
    };
    let mark_file = MarkFile::create(&*ports.files, mark_directory, &header, is_dead, now)
        .map_err(|error| DirectoryError::for_mark_file(&owner.mark_path(), error))?;
    let lock = owner.finish().map_err(io_error)?;
    Ok(LockedDirectory { mark_file, lock, earlier_start_ms, foreign_start_ms })
}

/// The recordings in the directory when the archive starts.
struct EarlierRecordings<'a> {
    files: &'a dyn Files,
    directory: &'a Path,
    segments: BTreeMap<i64, Vec<Segment>>,
    ended_by: EndedBy,
}

impl EarlierRecordings<'_> {
    /// Ends every recording that was still active, and checks the open ends of others. Adds a
    /// message for each corrupt or truncated recording to `findings`.
    fn end_active(
        &self,
        config: &Config,
        catalog: &mut Catalog,
        findings: &mut Vec<String>,
        heartbeat: &mut Heartbeat<'_>,
        now: Now,
    ) -> Result<Survey, DirectoryError> {
        let io_error = |source| DirectoryError::Io { path: self.directory.to_path_buf(), source };
        // Earlier versions marked an active recording as invalid if they found a hole in it.
        let retired: Vec<_> = catalog.retired().filter(|it| it.is_active()).cloned().collect();
        let mut revived = BTreeMap::new();
        for recording in retired {
            // How that run ended is unknown. A power cut explains more, so it is tried first.
            for ended_by in [EndedBy::PowerCut, EndedBy::Kill] {
                let (_, found) = self.find_end(&recording, config, ended_by).map_err(io_error)?;
                heartbeat.beat();
                if found.holes.first().is_some() {
                    catalog.revive(recording.id, |_| {})?;
                    revived.insert(recording.id, ended_by);
                    break;
                }
            }
        }
        let unchecked_tails = catalog.iter_from(0).map(|it| it.id).collect();
        let mut survey = Survey { unchecked_tails, ..Survey::default() };
        let unfinished = catalog.iter_from(0).filter(|it| it.is_active() || it.has_open_end());
        for recording in unfinished.cloned().collect::<Vec<_>>() {
            let id = recording.id;
            let found = if recording.is_active() {
                let ended_by = revived.get(&id).copied().unwrap_or(self.ended_by);
                let (Recovered { stop_position: stop, end, .. }, found) = self
                    .end_recording(&recording, config, ended_by, heartbeat)
                    .map_err(io_error)?;
                if matches!(end, End::Unsound | End::Torn) {
                    findings.push(format!("recording {id}: truncated at {stop} ({end:?})"));
                }
                if !found.extent.is_open {
                    survey.unchecked_tails.remove(&id);
                }
                found
            } else {
                check_open_end(&mut self.inspector(&recording, config)).map_err(io_error)?
            };
            let end = found.extent.end;
            catalog.update(id, |it| {
                it.stop_position = end;
                it.stop_timestamp =
                    if found.extent.is_open { NULL_VALUE } else { now.epoch_millis() };
            })?;
            if let Some(Range { start, .. }) = found.holes.first() {
                findings.push(format!("recording {id} is corrupt at {start} (it ends at {end})"));
                survey.damaged.insert(id, found);
            }
        }
        Ok(survey)
    }

    /// Finds the end of a recording, and removes everything after that end from the files.
    fn end_recording(
        &self,
        recording: &Recording,
        config: &Config,
        mut ended_by: EndedBy,
        heartbeat: &mut Heartbeat<'_>,
    ) -> io::Result<(Recovered, Found)> {
        let Self { files, directory, .. } = *self;
        let io_error = |error| match error {
            RecoveryError::Io { source, .. } => source,
            other => io::Error::other(other),
        };
        let is_synced = config.storage.file_sync_level.kind().is_some();
        let segments = self.segments(recording);
        // If an earlier sync has failed, frames may be torn as after a power cut.
        if is_synced {
            let mut buffer = vec![0; read_length(config)];
            ended_by = drop_cache(files, directory, recording, segments, ended_by, &mut buffer)
                .map_err(io_error)?;
        }
        heartbeat.beat();
        let (recovered, found) = self.find_end(recording, config, ended_by)?;
        heartbeat.beat();
        // The bytes after an open end may belong to its last frame.
        if !found.extent.is_open {
            recovered.apply(files, directory, recording).map_err(io_error)?;
        }
        if is_synced {
            let existing = segments.iter().filter(|it| !it.is_deleted).map(|it| it.base);
            let kept = existing.filter(|base| !recovered.beyond.contains(base));
            // Writes heartbeats between the syncs, because a recording may have thousands of
            // segments.
            make_durable(files, directory, recording.id, kept.inspect(|_| heartbeat.beat()))
                .map_err(io_error)?;
            if ended_by == EndedBy::PowerCut {
                let inspector = self.inspector(recording, config);
                restore_header_checksums(files, directory, inspector, &found)?;
            }
        }
        Ok((recovered, found))
    }

    fn find_end(
        &self,
        recording: &Recording,
        config: &Config,
        ended_by: EndedBy,
    ) -> io::Result<(Recovered, Found)> {
        let inspector = self.inspector(recording, config);
        find_end(self.files, self.directory, inspector, self.segments(recording), ended_by)
    }

    fn inspector<'a>(&'a self, recording: &'a Recording, config: &Config) -> Inspector<'a> {
        let checksum = config.storage.record_checksum;
        Inspector::new(self.files, self.directory, recording, checksum, read_length(config))
    }

    fn segments(&self, recording: &Recording) -> &[Segment] {
        self.segments.get(&recording.id).map_or(&[], Vec::as_slice)
    }
}

fn read_length(config: &Config) -> usize {
    usize::try_from(config.storage.file_io_max_length).unwrap_or(0)
}

/// Makes all segments durable, because an earlier run may not have synced them. This run must not
/// acknowledge positions as durable while a power cut could still remove earlier bytes.
fn sync_segments(
    files: &dyn Files,
    directory: &Path,
    heartbeat: &mut Heartbeat<'_>,
) -> io::Result<()> {
    for entry in files.list(directory)? {
        if let Some(segment::Name::Segment(..)) = segment::parse_name(&entry.name) {
            sync_or_write_again(&*files.open(&directory.join(&entry.name))?)?;
            heartbeat.beat();
        }
    }
    files.sync_directory(directory)
}

/// Removes the segments of these recordings, whose deletion a crash may have interrupted.
fn remove_segments(files: &dyn Files, directory: &Path, ids: &BTreeSet<i64>) -> io::Result<()> {
    for entry in files.list(directory)? {
        let name = segment::parse_name(&entry.name);
        if matches!(name, Some(segment::Name::Segment(id, _)) if ids.contains(&id)) {
            files.remove(&directory.join(&entry.name))?;
        }
    }
    Ok(())
}

/// Deletes the catalog, the segments and the history, but not the lock file and the mark file.
fn delete_recordings(files: &dyn Files, directory: &Path) -> io::Result<()> {
    WalFile::remove_log(files, &directory.join(FILE_NAME))?;
    files.remove_tree(&directory.join(kept::FOLDER_NAME))?;
    for entry in files.list(directory)? {
        let name = entry.name.strip_suffix(".sum").unwrap_or(&entry.name);
        let is_segment = segment::parse_name(name).is_some();
        if is_segment || [FILE_NAME, history::FILE_NAME].contains(&entry.name.as_str()) {
            files.remove(&directory.join(&entry.name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SyncLevel;
    use crate::frames::frame::test_frame;
    use crate::testing::{DIRECTORY, Disk};
    use std::cell::Cell;

    fn config() -> Config {
        let mut config = Config::default();
        config.storage.switch_off_protection();
        config.storage.directory = PathBuf::from(DIRECTORY);
        config
    }

    fn open(disk: &Disk) -> Result<Directory, DirectoryError> {
        Directory::open(disk.ports(), &config(), Path::new("/shm"), disk.now())
    }

    fn recording() -> Recording {
        Recording {
            stop_timestamp: NULL_VALUE,
            stop_position: NULL_VALUE,
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            stream_id: 10,
            ..Recording::default()
        }
    }

    #[test]
    fn a_directory_is_locked_until_its_process_dies() {
        let mut disk = Disk::new();
        let first = open(&disk).unwrap();
        assert!(matches!(open(&disk), Err(DirectoryError::Locked(_))));
        disk.kill();
        open(&disk).unwrap();
        drop(first);
    }

    #[test]
    fn an_active_recording_is_stopped_after_its_last_frame() {
        let disk = Disk::new();
        let mut directory = open(&disk).unwrap();
        let id = directory.catalog.add(recording()).unwrap();
        drop(directory);
        disk.write("0-0.rec", 0, &test_frame(recording().frame_location(0), 9, b"payload"));
        disk.write("0-65536.rec.next", 0, &[]);
        let directory = open(&disk).unwrap();
        let stopped = directory.catalog.get(id).unwrap();
        assert_eq!(stopped.stop_position, 64);
        assert_eq!(stopped.stop_timestamp, disk.now().epoch_millis());
        assert!(!disk.names().contains(&"0-65536.rec.next".to_string()));
    }

    #[test]
    fn unsynced_frames_that_a_restart_has_recovered_survive_a_power_cut() {
        for seed in 0..8 {
            let mut disk = Disk::with_seed(seed);
            let mut config = config();
            config.storage.file_sync_level = SyncLevel::Data;
            config.storage.catalog_file_sync_level = SyncLevel::Data;
            let open =
                |disk: &Disk| Directory::open(disk.ports(), &config, Path::new("/shm"), disk.now());
            let mut directory = open(&disk).unwrap();
            directory.catalog.add(recording()).unwrap();
            drop(directory);
            // A full segment that was never synced, and the empty segment after it.
            let frame = |at| test_frame(recording().frame_location(at), 9, &[7; 992]);
            let frames: Vec<u8> = (0..64).flat_map(|index| frame(index * 1_024)).collect();
            disk.write("0-0.rec", 0, &frames);
            disk.write("0-65536.rec", 0, &[]);
            disk.set_length("0-65536.rec", 65_536);
            disk.kill();
            assert_eq!(open(&disk).unwrap().catalog.get(0).unwrap().stop_position, 65_536);
            disk.cut_power();
            let directory = open(&disk).unwrap();
            assert_eq!(directory.catalog.get(0).unwrap().stop_position, 65_536);
            assert!(disk.read("0-0.rec") == frames, "seed {seed}");
        }
    }

    #[test]
    fn a_recording_that_lacks_segments_stays_valid_with_a_hole() {
        let disk = Disk::new();
        let mut directory = open(&disk).unwrap();
        for _ in 0..2 {
            directory.catalog.add(recording()).unwrap();
        }
        drop(directory);
        disk.write("0-131072.rec", 0, &[0; 65_536]);
        let directory = open(&disk).unwrap();
        assert_eq!(directory.findings[0], "recording 0 is corrupt at 0 (it ends at 131072)");
        assert_eq!(directory.catalog.get(0).unwrap().stop_position, 131_072);
        assert_eq!(directory.catalog.get(1).unwrap().stop_position, 0);
    }

    #[test]
    fn a_start_reports_a_hole_and_erases_nothing() {
        let disk = Disk::new();
        let mut directory = open(&disk).unwrap();
        directory.catalog.add(recording()).unwrap();
        drop(directory);
        let frame = |at| test_frame(recording().frame_location(at), 0, &[7; 32]);
        disk.write("0-0.rec", 0, &[frame(0), frame(64), frame(128)].concat());
        // The term offset in the header of the second frame.
        disk.write("0-0.rec", 64 + 8, &[0xff]);
        let corruption = Corruption { recording_id: 0, position: 64, end: 192 };
        let before = disk.read("0-0.rec");
        let directory = open(&disk).unwrap();
        assert_eq!(directory.rotten, [corruption]);
        assert_eq!(directory.catalog.get(0).unwrap().stop_position, 192);
        assert!(disk.read("0-0.rec").starts_with(&before));
    }

    #[test]
    fn segments_that_another_archive_has_written_are_synced_at_the_next_start() {
        for seed in 0..8 {
            let mut disk = Disk::with_seed(seed);
            let mut config = config();
            config.storage.file_sync_level = SyncLevel::Data;
            config.storage.catalog_file_sync_level = SyncLevel::Data;
            let open =
                |disk: &Disk| Directory::open(disk.ports(), &config, Path::new("/shm"), disk.now());
            drop(open(&disk).unwrap());
            disk.run();
            // Now Aeron's archive uses the directory. It replaces the mark file, and writes a
            // segment without a sync.
            let (files, directory, now) = (disk.files(), Path::new(DIRECTORY), disk.now());
            let header = mark_file::header(&config, "/shm", 4_711, now);
            let mark_file = MarkFile::create(&*files, directory, &header, |_, _| true, now);
            mark_file.unwrap().terminate();
            disk.write("0-0.rec", 0, &[7; 65_536]);
            drop(open(&disk).unwrap());
            disk.cut_power();
            assert!(disk.read("0-0.rec") == [7; 65_536], "seed {seed}");
        }
    }

    #[test]
    fn the_mark_file_gets_heartbeats_while_files_are_repaired() {
        let disk = Disk::new();
        let mark_file = open(&disk).unwrap().mark_file;
        for name in ["0-0.rec", "0-65536.rec", "0-131072.rec"] {
            disk.write(name, 0, &[1]);
        }
        // 5 s pass from one call to the next.
        let seconds = Cell::new(0);
        let clock = || Nanos::from_secs(seconds.replace(seconds.get() + 5));
        let mut heartbeat = Heartbeat::new(mark_file, &clock, disk.now());
        sync_segments(&*disk.files(), Path::new(DIRECTORY), &mut heartbeat).unwrap();
        let activity = mark_file::activity(&*disk.files(), Path::new(DIRECTORY)).unwrap().unwrap();
        assert_eq!(activity.timestamp_ms, disk.now().epoch_millis() + 15_000);
    }
}
