//! Deletes what a backup does not need any more: snapshots beyond
//! [`Config::keep_snapshots`](super::Config::keep_snapshots), the log before the oldest snapshot
//! that stays, and a log that a newer copy has replaced.
//!
//! The backup first updates `recording.log`. Then a round of deletions removes the recordings that
//! this file no longer lists as valid. If a crash interrupts the round, the next round finds the
//! remaining recordings in the same way.

use std::io;

use archive_client::{ArchiveClient, Recording, Request};
use consensus::{RecordingId, SnapshotEntry};
use wire::archive::segment::segment_base_position;
use wire::position::{Position, StreamId};

use crate::files::recording_log::RecordingLog;

/// Maximum number of recordings that one round looks at.
const RECORDINGS_MAX: usize = 256;
/// Service id of the consensus module's part of a snapshot. A snapshot counts as complete if
/// `recording.log` has this part.
pub(super) const MODULE_SERVICE_ID: i32 = -1;

/// One round of deletions. Errors of the archive are ignored: the next round tries again.
#[derive(Default)]
pub(super) struct Pruning {
    listing: Option<(Request<Vec<Recording>>, Scope)>,
    deletions: Vec<Request<i64>>,
}

/// What one round may delete.
pub(super) struct Scope {
    pub(super) log_stream: StreamId,
    /// Whether to delete the copies of the log that a newer one has replaced.
    pub(super) deletes_logs: bool,
    /// Whether to delete the recordings of snapshots that `recording.log` does not list as valid.
    pub(super) deletes_snapshots: bool,
    /// Recordings with holes. Those of snapshots that are no longer listed are deleted in any case.
    pub(super) damaged: Vec<RecordingId>,
    /// Position of the oldest snapshot that stays; 0 if all do.
    pub(super) oldest_snapshot: Position,
    /// The log from this position on must be kept.
    pub(super) log_start: Position,
}

impl Pruning {
    /// Begins a round. Call this only while no snapshot is being copied: `recording.log` does not
    /// name such a copy yet, so the round could delete it.
    pub(super) fn begin(&mut self, archive: &mut ArchiveClient, scope: Scope) {
        self.listing.get_or_insert_with(|| (archive.list_recordings(0, RECORDINGS_MAX), scope));
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.listing.is_none() && self.deletions.is_empty()
    }

    /// Call this only while all changes of `recording_log` are durable.
    pub(super) fn poll(&mut self, archive: &mut ArchiveClient, recording_log: &RecordingLog) {
        self.deletions.retain(|request| archive.take(*request).is_none());
        let Some(answer) = self.listing.as_ref().and_then(|it| archive.take(it.0)) else { return };
        let Some((_, scope)) = self.listing.take() else { return };
        let Some(log) = recording_log.recording_id() else { return };
        for recording in answer.unwrap_or_default() {
            let id = RecordingId(recording.id);
            let is_obsolete = match recording.stream_id == scope.log_stream {
                true => scope.deletes_logs && id < log,
                false if recording_log.has_snapshot(id) => false,
                false => scope.deletes_snapshots || scope.damaged.contains(&id),
            };
            if is_obsolete && recording.stop_position.is_some() {
                self.deletions.push(archive.purge_recording(id.0));
            } else if id == log
                && let Some(start) = start_after_purge(&recording, scope.log_start)
            {
                self.deletions.push(archive.purge_segments(id.0, start));
            }
        }
    }
}

/// Marks all snapshots but the newest `keep` as invalid; `keep` must be at least 1. Returns the
/// position of the oldest one that stays, or 0 if there are fewer than `keep` snapshots. The caller
/// syncs the file.
pub(super) fn invalidate_old_snapshots(
    log: &mut RecordingLog,
    keep: usize,
) -> io::Result<Position> {
    let entries = log.snapshots();
    let oldest = oldest_kept(&entries, keep);
    for entry in entries.iter().filter(|entry| entry.position < oldest) {
        log.invalidate(entry.recording_id)?;
    }
    Ok(oldest)
}

/// 0 if there are fewer than `keep` snapshots.
pub(super) fn oldest_kept(entries: &[SnapshotEntry], keep: usize) -> Position {
    let complete = entries.iter().filter(|entry| entry.service_id == MODULE_SERVICE_ID);
    let mut positions: Vec<Position> = complete.map(|entry| entry.position).collect();
    positions.sort_unstable();
    positions.into_iter().nth_back(keep - 1).unwrap_or(Position(0))
}

/// The beginning of the segment that contains `position`; `None` if the recording has no earlier
/// segment.
fn start_after_purge(recording: &Recording, position: Position) -> Option<Position> {
    let &Recording { start_position: start, term_length, segment_length, .. } = recording;
    let position = position.max(start).0;
    Some(Position(segment_base_position(start.0, position, term_length, segment_length)))
        .filter(|&base| base > start)
}
