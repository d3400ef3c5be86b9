//! Replaces this member's log and snapshots by a snapshot that was fetched.
//!
//! One atomic change of recording.log switches from the old state to the new one. The writes before
//! it keep the old state valid. Votes, incarnation and memberships stay as they are.
//!
//! The log is committed up to the snapshot's position. There are three cases:
//!
//! - That position lies beyond the end of the old log. The member gives up the old log: the
//!   snapshot covers everything that the member has acknowledged and that can still be committed.
//! - The old log continues from the snapshot. The member keeps that log, and only adds the
//!   snapshot.
//! - Otherwise the member records a loss before it gives up the old log. It then does not vote
//!   until it has recovered the lost part of the log (rules H1 to H4 in docs/election.md).

use std::io;
use std::path::Path;

use archive_client::Recording;
use consensus::{LeadershipTermId, SnapshotEntry, TermTable};
use runtime::Now;
use runtime::files::{Entry, Files, SyncKind};
use wire::archive::catalog;
use wire::cluster::snapshot_join::JoinPhase;
use wire::position::Position;

use super::journal::{FetchedSnapshot, Journal, JournalFile};
use super::progress::Progress;
use crate::config::{Config, Settings};
use crate::directory::Directory;

/// The end of the usable part of this member's log; 0 if it has no log. `None` if the member
/// cannot start from its log, because it has no snapshot from which that log continues.
pub(crate) fn usable_log_end(
    directory: &Directory,
    log: Option<&Recording>,
    settings: &Settings,
) -> Option<Position> {
    let Some(log) = log else { return Some(Position(0)) };
    let (_, set) = directory.recovery(settings.consensus.service_count, None);
    let end = log.stop_position.unwrap_or(log.start_position);
    let cut = directory.loss.and_then(|loss| loss.cut).unwrap_or(end);
    (set.map_or(Position(0), |set| set.position) >= log.start_position).then_some(end.min(cut))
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
    let usable_end = usable_log_end(directory, log, settings);
    let is_installed = directory.recording_id() == Some(fetched.log);
    if is_installed || usable_end >= Some(position) {
        return Ok(false);
    }
    let Some(bytes) = stored_length(&fetched, all, position) else { return Ok(false) };
    journal.replaced.extend(directory.recording_log.recording_ids());
    file.store(journal)?;
    if let Some(storage) = &config.archive_storage {
        sync_copies(file.files(), &storage.path, &fetched)?;
    }
    if let Some(term_base) = log.and_then(|log| base_in_own_log(directory, log, term, position)) {
        directory.recording_log.append_snapshot(term_base, &fetched.snapshots)?;
        directory.recording_log.settle()?;
    } else {
        prepare_new_log(directory, log, (term, position), now)?;
        let older_terms = fetched.terms.len().saturating_sub(1);
        let skipped = if config.joins_without_older_terms { older_terms } else { 0 };
        let (terms, time) = (&fetched.terms[skipped..], now.epoch_millis());
        directory.recording_log.begin_at_snapshot(fetched.log, terms, &fetched.snapshots, time)?;
    }
    (progress.phase, progress.source) = (JoinPhase::Installing, fetched.source);
    (progress.position, progress.bytes_copied, progress.bytes_total) = (position, bytes, bytes);
    Ok(true)
}

/// Where `term` begins, if this member's log is intact and continues from the snapshot at
/// `position` in that term.
fn base_in_own_log(
    directory: &Directory,
    log: &Recording,
    term: LeadershipTermId,
    position: Position,
) -> Option<Position> {
    let end = log.stop_position.filter(|_| directory.loss.is_none_or(|it| it.cut.is_none()))?;
    let (terms, _) = TermTable::load(&directory.recording_log.terms(), end, true).ok()?;
    let (base, term_end) = (terms.base_of(term)?, terms.end_of(term).unwrap_or(end));
    (log.start_position <= position && base < position && position <= term_end).then_some(base)
}

/// Stores what must be on disk before the old log is given up for the snapshot at `position`.
fn prepare_new_log(
    directory: &mut Directory,
    old_log: Option<&Recording>,
    (term, position): (LeadershipTermId, Position),
    now: Now,
) -> io::Result<()> {
    // Giving up the old log may lose acknowledged entries after `position`. The loss is recorded
    // even if that log ends exactly at `position`: a later leadership term may begin there, and the
    // member may have acknowledged the start of that term, which counts as an entry.
    if let Some(end) = old_log.and_then(|log| log.stop_position).filter(|&end| end >= position) {
        directory.record_loss(position, end)?;
    }
    // A pending truncation of the old log must not be applied to the new log. If the member crashes
    // before the switch, the archive reports any corrupt part of the old log again.
    directory.clear_pending_truncation()?;
    // A member stores a term before it follows the leader of that term (rule P1).
    if directory.node_state.candidate_term() < term {
        directory.node_state.store(term, position, now.epoch_millis())?;
        directory.node_state.settle()?;
    }
    Ok(())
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
