//! Replaces this member's log and snapshots by a snapshot that was fetched.
//!
//! One atomic change of recording.log switches from the old state to the new one. The writes before
//! it keep the old state valid. Votes, incarnation and memberships stay as they are.
//!
//! The snapshot's position is committed. If it lies beyond the end of the old log, the snapshot
//! covers everything that the member has acknowledged and that can still be committed. Otherwise
//! the member records a loss first, and so does not vote until it has that part of the log again
//! (rules H1 to H4 in docs/election.md).

use std::io;

use archive_client::Recording;
use consensus::SnapshotEntry;
use runtime::Now;
use wire::cluster::snapshot_join::JoinPhase;
use wire::position::Position;

use super::journal::{Fetched, Journal, JournalFile};
use super::progress::Progress;
use crate::config::{Config, Settings};
use crate::directory::Directory;

/// Where the part of this member's log ends that the member can use; 0 if it has no log. `None` if
/// the member cannot start from its log, because it has no snapshot from which that log continues.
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
    let end = log.and_then(|log| log.stop_position).filter(|&end| end > position);
    if let Some(end) = end {
        directory.record_loss(position, end)?;
    }
    // The corrupt part of the old log is not to be cut from the new one. If the member crashes
    // before the switch, the archive reports that part again.
    directory.forget_cut()?;
    // A member stores a term before it follows the leader of that term (rule P1).
    if directory.node_state.candidate_term() < term {
        directory.node_state.store(term, position, now.epoch_millis())?;
        directory.node_state.settle()?;
    }
    let older_terms = fetched.terms.len().saturating_sub(1);
    let skipped = if config.joins_without_older_terms { older_terms } else { 0 };
    let (terms, time) = (&fetched.terms[skipped..], now.epoch_millis());
    directory.recording_log.begin_at_snapshot(fetched.log, terms, &fetched.snapshots, time)?;
    (progress.phase, progress.source) = (JoinPhase::Installing, fetched.source);
    (progress.position, progress.bytes_copied, progress.bytes_total) = (position, bytes, bytes);
    Ok(true)
}

/// The length of the snapshot in bytes; `None` if the archive lacks one of the new recordings. An
/// archive that does not sync its files can lose them in a power cut.
fn stored_length(fetched: &Fetched, all: &[Recording], position: Position) -> Option<i64> {
    let find = |id: i64| all.iter().find(|recording| recording.id == id);
    find(fetched.log.0).filter(|log| log.stop_position == Some(position))?;
    let length = |entry: &SnapshotEntry| {
        let recording = find(entry.recording_id.0)?;
        Some(recording.stop_position?.0 - recording.start_position.0)
    };
    fetched.snapshots.iter().map(length).sum()
}
