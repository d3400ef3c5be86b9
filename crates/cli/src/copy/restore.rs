//! Makes the directory of a member from a copy.
//!
//! | step | after a crash in it |
//! |---|---|
//! | check the copy and the target | nothing is changed |
//! | create the file `restore.incomplete` | the target is empty, or has that file |
//! | copy the files, cut the log, and check the result | no node starts there; the next restore begins again |
//! | rename that file to `restored.txt` | as before, or the restore is done, and the same one changes nothing |

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::catalog::{Catalog, CatalogReader, Recording};
use archive::segment::{self, Name};
use archive::tools;
use cluster::cluster_backup::{KEEP_FILE_NAME, RESTORING_FILE_NAME, STOP_FILE_NAME};
use cluster::directory::LOCK_FILE_NAME;
use consensus::RecordingId;
use host::backup::RESTORED_FILE_NAME;
use os::files::OsFiles;
use runtime::files::{Files, create_durable_directory, lock_with_retries};
use runtime::snapshot_files::put_back_some;
use wire::archive::catalog::RecordingState;
use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;

use super::{Contents, CopyError, Directories, Limit, Scope, examine, io_error, tables};

/// The result of a restore.
#[derive(Clone, Debug)]
pub(crate) struct Restored {
    /// What was taken from the copy. Snapshots with damage were left out.
    pub(crate) contents: Contents,
    /// False if the same restore had been completed before.
    pub(crate) is_changed: bool,
}

/// Fills the empty directories `target` with the part of `copy` up to `limit`. The backup must not
/// run. `files` reads the copy, and need not allow writes. The result is durable when this returns.
///
/// # Errors
/// See [`CopyError`]. No node starts in `target` until the same call has succeeded, unless the
/// error came before the first change.
pub(crate) fn restore(
    files: &Arc<dyn Files>,
    copy: &Directories,
    target: &Directories,
    limit: Limit,
) -> Result<Restored, CopyError> {
    check_is_stopped_copy(&copy.cluster)?;
    let contents = examine(files, copy, Scope::All(limit))?.with_feed(files, copy)?;
    if let Some(damage) = &contents.log_damage {
        let end = contents.end;
        let text = format!("{damage}. The log is intact up to {end}: restore to that position");
        return Err(CopyError::Unusable(text));
    }
    let origin = fs::canonicalize(&copy.cluster).map_err(io_error(&copy.cluster))?;
    let log = contents.identity.map(|identity| format!(" of {identity}")).unwrap_or_default();
    let record = format!("restored from {} to {}{log}\n", origin.display(), contents.end);
    let copies = files_to_copy(copy, target, &contents)?;
    // Checked before the lock too, so that a refusal creates no files.
    if state_of(target, &record)? == TargetState::Empty {
        let tables = contents.tables.iter().map(|(_, file)| file.length);
        let length: u64 = copies.iter().map(|it| it.length).chain(tables).sum();
        match &target.feed {
            None => check_space(&target.archive, length + contents.feed.bytes)?,
            Some(feed) => check_space(&target.archive, length)
                .and_then(|()| check_space(feed, contents.feed.bytes))?,
        }
    }
    for directory in [&target.cluster, &target.archive] {
        create_durable_directory(&OsFiles, directory).map_err(io_error(directory))?;
    }
    let lock = lock_with_retries(&OsFiles, &target.cluster.join(LOCK_FILE_NAME));
    let _lock = lock.map_err(io_error(&target.cluster))?.ok_or_else(|| in_use(&target.cluster))?;
    let is_changed = state_of(target, &record)? != TargetState::Restored;
    let marker = target.cluster.join(RESTORING_FILE_NAME);
    if is_changed {
        begin(target, &marker, &record).map_err(io_error(&target.cluster))?;
        copies.iter().try_for_each(|it| it.copy().map_err(io_error(&it.to)))?;
        for (&service_id, spans) in &contents.feed.spans {
            let (from, to) = (copy.feed_of(service_id), target.feed_of(service_id));
            put_back_some(&OsFiles, &from, &to, |it| spans.contains(&it)).map_err(io_error(&to))?;
        }
        contents
            .tables
            .iter()
            .try_for_each(|it| tables::put_back((copy, target), *it).map(drop))?;
        cut_archive(&target.archive, &contents).map_err(io_error(&target.archive))?;
        cut_recording_log(&target.cluster, &contents).map_err(io_error(&target.cluster))?;
        check_result(files, target, &contents)?;
        OsFiles.sync_directory(&target.archive).map_err(io_error(&target.archive))?;
        OsFiles.sync_directory(&target.cluster).map_err(io_error(&target.cluster))?;
        let done = target.cluster.join(RESTORED_FILE_NAME);
        OsFiles.rename(&marker, &done).map_err(io_error(&marker))?;
    }
    OsFiles.sync_directory(&target.cluster).map_err(io_error(&target.cluster))?;
    Ok(Restored { contents, is_changed })
}

/// Checks that [`restore`] may fill `target`, and keeps nodes from starting there until it has. For
/// a caller that first has to fetch the copy.
///
/// # Errors
/// See [`CopyError`].
#[cfg(feature = "s3")]
pub(crate) fn reserve(target: &Directories) -> Result<(), CopyError> {
    // Only `restore` can tell whether a completed restore is the same one.
    let record = fs::read_to_string(target.cluster.join(RESTORED_FILE_NAME)).unwrap_or_default();
    if state_of(target, &record)? != TargetState::Empty {
        return Ok(());
    }
    for directory in [&target.cluster, &target.archive] {
        create_durable_directory(&OsFiles, directory).map_err(io_error(directory))?;
    }
    let lock = lock_with_retries(&OsFiles, &target.cluster.join(LOCK_FILE_NAME));
    let _lock = lock.map_err(io_error(&target.cluster))?.ok_or_else(|| in_use(&target.cluster))?;
    if state_of(target, &record)? == TargetState::Empty {
        let marker = target.cluster.join(RESTORING_FILE_NAME);
        begin(target, &marker, "").map_err(io_error(&target.cluster))?;
    }
    Ok(())
}

pub(super) fn in_use(directory: &Path) -> CopyError {
    CopyError::Refused(format!("{} is in use: stop its process first", directory.display()))
}

fn check_is_stopped_copy(cluster: &Path) -> Result<(), CopyError> {
    let lock = cluster.join(LOCK_FILE_NAME);
    if fs::File::open(&lock).is_ok() && !os::read_only::is_unlocked(&lock) {
        return Err(in_use(cluster));
    }
    if cluster.join(NODE_STATE_FILE).exists() {
        return Err(CopyError::Refused(format!(
            "{} is the directory of a member, whose log may have entries that were never \
             committed: make a copy with `coracle backup --once`",
            cluster.display()
        )));
    }
    let checked = cluster::cluster_backup::check_restore_is_complete(&OsFiles, cluster);
    checked.map_err(|error| CopyError::Refused(error.to_string()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TargetState {
    Empty,
    /// Has only what an interrupted restore has left.
    Interrupted,
    /// Has the result of the restore that `record` describes.
    Restored,
}

fn state_of(target: &Directories, record: &str) -> Result<TargetState, CopyError> {
    let has = |name: &str| target.cluster.join(name).exists();
    let done = fs::read_to_string(target.cluster.join(RESTORED_FILE_NAME));
    // A member or a backup that has run there may have entries that exist nowhere else.
    if !has(NODE_STATE_FILE) && !has(wire::cluster::mark::MARK_FILE_NAME) {
        if has(RESTORING_FILE_NAME) {
            return Ok(TargetState::Interrupted);
        } else if done.is_ok_and(|text| text == record) {
            return Ok(TargetState::Restored);
        }
    }
    for directory in [&target.cluster, &target.archive] {
        if let Some(name) = own_names(directory).map_err(io_error(directory))?.first() {
            return Err(CopyError::Refused(format!(
                "{} is not empty (it has {name}), and a restore overwrites nothing: move it away, \
                 or restore into another directory",
                directory.display()
            )));
        }
    }
    Ok(TargetState::Empty)
}

/// The names in a directory, without locks and without what a new file system has.
pub(super) fn own_names(directory: &Path) -> io::Result<Vec<String>> {
    if !directory.try_exists()? {
        return Ok(Vec::new());
    }
    let names = OsFiles.list(directory)?.into_iter().map(|entry| entry.name);
    Ok(names.filter(|name| !name.ends_with(".lock") && name != "lost+found").collect())
}

fn check_space(directory: &Path, needed: u64) -> Result<(), CopyError> {
    // The directory may not exist yet.
    match directory.ancestors().find_map(|path| OsFiles.usable_space(path).ok()) {
        Some(free) if free < needed => Err(CopyError::Refused(format!(
            "{} has {free} bytes free, and the restore needs {needed}",
            directory.display()
        ))),
        _ => Ok(()),
    }
}

/// Marks the target as incomplete, and removes the files of an interrupted restore.
fn begin(target: &Directories, marker: &Path, record: &str) -> io::Result<()> {
    fs::write(marker, record)?;
    fs::File::open(marker)?.sync_all()?;
    OsFiles.sync_directory(&target.cluster)?;
    for directory in [&target.cluster, &target.archive] {
        for name in own_names(directory)?.iter().filter(|name| *name != RESTORING_FILE_NAME) {
            let is_own = ["feed-", "tables-"].iter().any(|it| name.starts_with(it));
            match directory.join(name) {
                folder if is_own && folder.is_dir() => fs::remove_dir_all(folder)?,
                file => OsFiles.remove(&file)?,
            }
        }
    }
    Ok(())
}

struct FileCopy {
    from: PathBuf,
    to: PathBuf,
    length: u64,
}

impl FileCopy {
    /// Keeps the modification time, by which write-ahead logs and header checksums recognise
    /// changes by other software. Does not keep the permissions, because a copy may be read-only.
    fn copy(&self) -> io::Result<()> {
        let mut from = fs::File::open(&self.from)?;
        drop(OsFiles.create(&self.to)?);
        let mut to = fs::OpenOptions::new().write(true).open(&self.to)?;
        io::copy(&mut from, &mut to)?;
        to.set_modified(from.metadata()?.modified()?)?;
        to.sync_all()
    }
}

fn files_to_copy(
    copy: &Directories,
    target: &Directories,
    contents: &Contents,
) -> Result<Vec<FileCopy>, CopyError> {
    let mut copies = Vec::new();
    for (from, to) in [(&copy.archive, &target.archive), (&copy.cluster, &target.cluster)] {
        for name in own_names(from).map_err(io_error(from))? {
            let (from, to) = (from.join(&name), to.join(&name));
            let metadata = from.metadata().map_err(io_error(&from))?;
            if metadata.is_file() && is_needed(&name, contents) {
                copies.push(FileCopy { from, to, length: metadata.len() });
            }
        }
    }
    Ok(copies)
}

/// Whether a member needs this file of the copy. Files that describe the backup's process are left
/// out.
fn is_needed(name: &str, contents: &Contents) -> bool {
    match segment::parse_name(name.strip_suffix(".sum").unwrap_or(name)) {
        Some(Name::Segment(id, base)) if id == contents.log.id => base <= contents.end.position,
        Some(Name::Segment(id, _)) => contents.snapshot_recordings.contains(&RecordingId(id)),
        Some(_) => false,
        None => is_state_file(name),
    }
}

/// Whether a file other than a segment describes the copy, and not the process of the backup.
pub(super) fn is_state_file(name: &str) -> bool {
    let is_of_process = name.contains("-mark") || name.starts_with("backup-upload.");
    !is_of_process && ![KEEP_FILE_NAME, STOP_FILE_NAME, RESTORED_FILE_NAME].contains(&name)
}

/// Ends the log at the point of the restore, and removes the recordings that were not copied.
fn cut_archive(archive: &Path, contents: &Contents) -> io::Result<()> {
    let mut catalog = open_catalog(archive, &contents.log)?;
    let mut unused: Vec<i64> = catalog.iter_from(0).map(|recording| recording.id).collect();
    unused.retain(|&id| {
        id != contents.log.id && !contents.snapshot_recordings.contains(&RecordingId(id))
    });
    for id in unused {
        catalog.remove(id, RecordingState::Deleted).map_err(io::Error::other)?;
    }
    cut_log((archive, catalog), &contents.log, contents.end.position)
}

/// Changed entries get the kind of checksum that the entry of `log` has.
pub(super) fn open_catalog(archive: &Path, log: &Recording) -> io::Result<Catalog> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let entries = CatalogReader::open(&OsFiles, archive).map_err(io::Error::other)?;
    let mut entries = entries.filter_map(Result::ok);
    let checksum = entries.find(|it| it.recording.id == log.id).and_then(|it| it.checksum());
    Ok(tools::open_catalog(&files, archive, 0, checksum).map_err(io::Error::other)?.0)
}

pub(super) fn cut_log(
    (archive, mut catalog): (&Path, Catalog),
    log: &Recording,
    position: i64,
) -> io::Result<()> {
    tools::truncate_segments(&OsFiles, archive, log, position).map_err(io::Error::other)?;
    let now_ms = os::clock::now().epoch_millis();
    let stop = |log: &mut Recording| (log.stop_position, log.stop_timestamp) = (position, now_ms);
    catalog.update(log.id, stop).map_err(io::Error::other)?;
    catalog.settle()
}

/// Makes `recording.log` list exactly the terms and snapshots of the restored log.
fn cut_recording_log(cluster: &Path, contents: &Contents) -> io::Result<()> {
    let mut log = contents.record_terms(cluster)?;
    let later = log.terms().into_iter().filter(|it| it.base.0 >= contents.end.position);
    if let Some(first) = later.map(|record| record.term).min() {
        log.drop_terms(first)?;
    }
    for entry in log.snapshots() {
        if !contents.snapshot_recordings.contains(&entry.recording_id) {
            log.invalidate(entry.recording_id)?;
        }
    }
    log.settle()
}

fn check_result(
    files: &Arc<dyn Files>,
    target: &Directories,
    expected: &Contents,
) -> Result<(), CopyError> {
    let found = super::verify(files, target)?;
    let has_files = |(service_id, spans): (&i32, &BTreeSet<_>)| {
        spans.is_empty() || found.feed.spans.get(service_id).is_some_and(|it| spans.is_subset(it))
    };
    let is_intact = found.log_damage.is_none()
        && found.snapshot_damage.is_empty()
        && found.covered_damage.len() <= expected.covered_damage.len()
        && expected.feed.spans.iter().all(has_files);
    if is_intact && (found.end, &found.snapshots) == (expected.end, &expected.snapshots) {
        return Ok(());
    }
    Err(CopyError::Unusable(format!(
        "the files in {} differ from the copy, which may have changed: repeat the restore",
        target.archive.display()
    )))
}
