//! Locks the directories of a stopped member, and cuts its log at a hole for `coracle keep-log`.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use archive::catalog::Recording;
use archive::tools;
use cluster::recording_log::RecordingLog;
use consensus::newest_snapshot;
use os::files::OsFiles;
use runtime::files::{FileLock, Files};

use super::restore::{cut_log, in_use, open_catalog};
use super::{CopyError, Directories, Holdings, io_error};

/// The position of the newest snapshot that has all its parts, and no hole.
fn newest_intact_snapshot(own: &Holdings) -> Option<i64> {
    let mut entries = own.snapshots.clone();
    let last_service = entries.iter().map(|entry| entry.service_id).max()?;
    let service_count = usize::try_from(last_service + 1).unwrap_or(0).max(1);
    loop {
        let position = newest_snapshot(&entries, service_count)?.position;
        let mut parts = entries.iter().filter(|entry| entry.position == position);
        let is_intact =
            |recording| tools::holes(&own.store, recording).is_ok_and(|it| it.is_empty());
        if parts.all(|part| own.recording(part.recording_id).is_some_and(is_intact)) {
            return Some(position.0).filter(|&position| position >= own.log.start_position);
        }
        entries.retain(|entry| entry.position < position);
    }
}

/// Keeps the consensus module and the archive of a member from starting.
pub(super) fn lock(member: &Directories) -> Result<Vec<Box<dyn FileLock>>, CopyError> {
    let lock = |(directory, name): (&std::path::PathBuf, &str)| {
        let lock = OsFiles.lock(&directory.join(name)).map_err(io_error(directory))?;
        lock.ok_or_else(|| in_use(directory))
    };
    let cluster = (&member.cluster, cluster::directory::LOCK_FILE_NAME);
    [cluster, (&member.archive, archive::directory::LOCK_FILE_NAME)].into_iter().map(lock).collect()
}

/// The first hole in the log of a member that no intact snapshot covers.
#[derive(Clone, Debug)]
pub(crate) struct NeededHole {
    /// Begins at the snapshot if the hole itself begins before that.
    pub(crate) range: Range<i64>,
    /// Where the log ends.
    pub(crate) log_end: i64,
    /// False if the log does not begin at position 0, and no snapshot is intact. No cut helps then.
    pub(crate) has_start: bool,
    log: Recording,
}

/// Reads the whole log of a stopped member. Changes nothing.
///
/// # Errors
/// See [`CopyError`].
pub(crate) fn needed_hole(member: &Directories) -> Result<Option<NeededHole>, CopyError> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let own = Holdings::read(&files, member)?;
    let holes = tools::holes(&own.store, &own.log).map_err(own.unreadable())?;
    if holes.is_empty() {
        return Ok(None);
    }
    let log_end = tools::end_with_holes(&own.store, &own.log).map_err(own.unreadable())?;
    let snapshot = newest_intact_snapshot(&own);
    let (from, has_start) =
        (snapshot.unwrap_or(0), snapshot.is_some() || own.log.start_position == 0);
    let hole = holes.into_iter().find(|hole| hole.end > from);
    let range = hole.map(|hole| hole.start.max(from)..hole.end);
    Ok(range.map(|range| NeededHole { range, log_end, has_start, log: own.log }))
}

impl NeededHole {
    /// Ends the log where the hole begins, and gives up the later terms and snapshots. The caller
    /// holds the lock of the cluster directory, and has stored that a part of the log is lost.
    ///
    /// # Errors
    /// See [`CopyError`]. The same call completes the cut.
    pub(crate) fn cut(&self, member: &Directories) -> Result<(), CopyError> {
        let lock = OsFiles.lock(&member.archive.join(archive::directory::LOCK_FILE_NAME));
        let _lock =
            lock.map_err(io_error(&member.archive))?.ok_or_else(|| in_use(&member.archive))?;
        // The hole stays until the last step, so that a second run finds it.
        self.cut_recording_log(member).map_err(io_error(&member.cluster))?;
        let catalog =
            open_catalog(&member.archive, &self.log).map_err(io_error(&member.archive))?;
        cut_log((&member.archive, catalog), &self.log, self.range.start)
            .map_err(io_error(&member.archive))
    }

    fn cut_recording_log(&self, member: &Directories) -> io::Result<()> {
        let (files, has_wal): (Arc<dyn Files>, _) = (Arc::new(OsFiles), true);
        let (mut log, _) =
            RecordingLog::open(&files, &member.cluster, has_wal).map_err(io::Error::other)?;
        log.cut()?;
        let later = log.terms().into_iter().filter(|it| it.base.0 > self.range.start);
        if let Some(first) = later.map(|record| record.term).min() {
            log.drop_terms(first)?;
        }
        for entry in log.snapshots().iter().filter(|it| it.position.0 > self.range.start) {
            log.invalidate(entry.recording_id)?;
        }
        log.settle()
    }
}
