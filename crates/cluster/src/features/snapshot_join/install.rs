//! Replaces this member's log and snapshots by a snapshot that was fetched.
//!
//! [`StoredLog::install`] decides which writes that takes. The last one is an atomic change of
//! recording.log.

use std::io;
use std::path::Path;

use archive_client::Recording;
use consensus::storage::{InstallStep, StoredLog};
use consensus::{Recovery, SnapshotEntry};
use runtime::Now;
use runtime::files::{Entry, Files, SyncKind};
use wire::archive::catalog;
use wire::cluster::snapshot_join::JoinPhase;
use wire::position::Position;

use super::progress::Progress;
use crate::files::directory::Directory;
use crate::files::join_journal::{FetchedSnapshot, Journal, JournalFile};
use crate::member::injected_bugs::storage_rules;
use crate::options::config::{Config, Settings};

/// How many services need a part in the snapshot from which this member starts. An added one cannot
/// replay a purged log. Its container decides whether it may begin at the snapshot of the others.
pub(crate) fn services_to_load(
    directory: &Directory,
    log: Option<&Recording>,
    settings: &Settings,
) -> usize {
    let (stored, all) = (directory.recording_log.service_count(), settings.consensus.service_count);
    if stored > 0 && log.is_some_and(|it| it.start_position.0 > 0) { stored.min(all) } else { all }
}

/// The end of the usable part of this member's log; 0 if it has no log. `None` if the member
/// cannot start from its log, because it has no snapshot from which that log continues.
pub(crate) fn usable_log_end(
    directory: &Directory,
    log: Option<&Recording>,
    settings: &Settings,
) -> Option<Position> {
    let (directory, _) = directory.recovery(services_to_load(directory, log, settings), None);
    stored_log(&directory, log).usable_end()
}

fn stored_log<'a>(directory: &'a Recovery, log: Option<&Recording>) -> StoredLog<'a> {
    let range =
        |log: &Recording| (log.start_position, log.stop_position.unwrap_or(log.start_position));
    StoredLog { directory, recording: log.map(range) }
}

/// Installs the snapshot that `journal` describes, unless its copy is incomplete or the member has
/// no use for it any more. `all` are the recordings of the member's archive, and `log` is the
/// stopped recording of its log. Returns whether recording.log has changed. Blocks on file access.
pub(crate) fn install(
    (file, journal): (&JournalFile, &mut Journal),
    (all, log): (&[Recording], Option<&Recording>),
    (directory, config, settings): (&mut Directory, &Config, &Settings),
    progress: &mut Progress,
    now: Now,
) -> io::Result<bool> {
    let Some(fetched) = journal.fetched.clone() else { return Ok(false) };
    let Some(&SnapshotEntry { term, position, .. }) = fetched.snapshots.first() else {
        return Ok(false);
    };
    let (stored, _) = directory.recovery(services_to_load(directory, log, settings), None);
    let install =
        if fetched.is_log_unusable { StoredLog::install_over_unusable } else { StoredLog::install };
    let steps = install(&stored_log(&stored, log), (term, position), storage_rules());
    let is_installed = directory.recording_id() == Some(fetched.log);
    if is_installed || steps.is_empty() {
        return Ok(false);
    }
    let Some(bytes) = stored_length(&fetched, all, position) else { return Ok(false) };
    journal.replaced.extend(directory.recording_log.recording_ids());
    file.store(journal)?;
    if let Some(storage) = &config.archive_storage {
        sync_copies(file.files(), &storage.path, &fetched)?;
    }
    for step in steps {
        match step {
            InstallStep::RecordLoss { position, end } => directory.record_loss(position, end)?,
            InstallStep::ClearTruncation => directory.clear_pending_truncation()?,
            InstallStep::RaiseCandidateTerm(term) => {
                directory.node_state.store(term, position, now.epoch_millis())?;
                directory.node_state.settle()?;
            }
            InstallStep::AddSnapshot(term_base) => {
                directory.recording_log.append_snapshot(term_base, &fetched.snapshots)?;
                directory.recording_log.settle()?;
            }
            InstallStep::ReplaceLog => {
                let older_terms = fetched.terms.len().saturating_sub(1);
                let is_bug = runtime::point::is_bug_injected("join-without-older-terms");
                let skipped = if is_bug { older_terms } else { 0 };
                let (terms, time) = (&fetched.terms[skipped..], now.epoch_millis());
                let snapshots = &fetched.snapshots;
                directory.recording_log.begin_at_snapshot(fetched.log, terms, snapshots, time)?;
            }
        }
    }
    (progress.phase, progress.source) = (JoinPhase::Installing, fetched.source);
    (progress.position, progress.bytes_copied, progress.bytes_total) = (position, bytes, bytes);
    Ok(true)
}

/// Syncs the new recordings and the catalog in the archive's directory, because the archive may be
/// configured to sync nothing. After a power cut, recording.log must not name a missing log.
fn sync_copies(files: &dyn Files, archive: &Path, fetched: &FetchedSnapshot) -> io::Result<()> {
    let ids = fetched.snapshots.iter().map(|entry| entry.recording_id).chain([fetched.log]);
    let prefixes: Vec<String> = ids.map(|id| format!("{}-", id.0)).collect();
    for Entry { name, .. } in files.list(archive)? {
        let is_copy = name.ends_with(".rec") && prefixes.iter().any(|it| name.starts_with(it));
        if is_copy || name == catalog::FILE_NAME {
            files.open(&archive.join(name))?.sync(SyncKind::All)?;
        }
    }
    files.sync_directory(archive)
}

/// The length of the snapshot in bytes; `None` if the archive lacks one of the new recordings. An
/// archive that does not sync its files can lose them in a power cut.
fn stored_length(fetched: &FetchedSnapshot, all: &[Recording], position: Position) -> Option<i64> {
    let find = |id: i64| all.iter().find(|recording| recording.id == id);
    find(fetched.log.0).filter(|log| log.stop_position == Some(position))?;
    let length = |entry: &SnapshotEntry| {
        let recording = find(entry.recording_id.0)?;
        Some(recording.stop_position?.0 - recording.start_position.0)
    };
    fetched.snapshots.iter().map(length).sum()
}
