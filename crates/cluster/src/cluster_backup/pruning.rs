//! Deletes what a backup does not need any more: snapshots beyond [`Config::keep`] and
//! [`Config::keep_snapshots`], the log before the oldest snapshot that stays, and a log that a
//! newer copy has replaced.
//!
//! The backup first updates `recording.log`. Then a round of deletions removes the recordings that
//! this file no longer lists as valid. If a crash interrupts the round, the next round finds the
//! remaining recordings in the same way.

use archive_client::{ArchiveClient, Recording, Request};
use consensus::{RecordingId, SnapshotEntry};
use wire::archive::segment::segment_base_position;
use wire::position::{Position, StreamId};

use super::{Config, Keep};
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

/// The position of the oldest snapshot that stays; 0 if the whole log does. With a count and a
/// period, that is the older of their two snapshots.
pub(super) fn oldest_kept(entries: &[SnapshotEntry], config: &Config, now_ms: i64) -> Position {
    let complete = entries.iter().filter(|entry| entry.service_id == MODULE_SERVICE_ID);
    let mut snapshots: Vec<_> = complete.map(|it| (it.position, millis(it.timestamp))).collect();
    snapshots.sort_unstable();
    let skipped = config.keep_snapshots.checked_sub(1);
    let by_count = skipped.map(|count| snapshots.iter().nth_back(count as usize));
    let by_age = config.keep.map(|keep| {
        let Keep::For(period) = keep else { return None };
        // The earlier of two clocks, so that one that runs ahead deletes nothing.
        let start_ms = now_ms.min(snapshots.last()?.1).saturating_sub(period.as_millis());
        // The points at the start of the period need the last snapshot before it.
        snapshots.iter().take_while(|(_, time_ms)| *time_ms <= start_ms).last()
    });
    let oldest = by_count.into_iter().chain(by_age).min().flatten();
    oldest.map_or(Position(0), |(position, _)| *position)
}

/// Members do not name the unit of their time stamps. For dates from 1974 to 5000, its size shows
/// whether one is in milliseconds, microseconds or nanoseconds.
const fn millis(timestamp: i64) -> i64 {
    match timestamp {
        100_000_000_000_000_000.. => timestamp / 1_000_000,
        100_000_000_000_000.. => timestamp / 1_000,
        _ => timestamp,
    }
}

/// The beginning of the segment that contains `position`; `None` if the recording has no earlier
/// segment.
fn start_after_purge(recording: &Recording, position: Position) -> Option<Position> {
    let &Recording { start_position: start, term_length, segment_length, .. } = recording;
    let position = position.max(start).0;
    Some(Position(segment_base_position(start.0, position, term_length, segment_length)))
        .filter(|&base| base > start)
}

#[cfg(test)]
mod tests {
    use consensus::LeadershipTermId;
    use runtime::config::Setting;

    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const START_MS: i64 = 20_000 * DAY_MS;

    /// The snapshots of the days 1 to 10 have the day as position, and `per_ms` ticks in each ms.
    fn oldest(keep: &str, keep_snapshots: u32, today: i64, per_ms: i64) -> i64 {
        let entry = |day| SnapshotEntry {
            recording_id: RecordingId(day),
            term: LeadershipTermId(0),
            position: Position(day),
            timestamp: (START_MS + day * DAY_MS) * per_ms,
            service_id: MODULE_SERVICE_ID,
        };
        let (entries, keep): (Vec<_>, _) = ((1..=10).map(entry).collect(), Setting::parse(keep));
        let config = Config { keep: keep.unwrap(), keep_snapshots, ..Config::default() };
        oldest_kept(&entries, &config, START_MS + today * DAY_MS).0
    }

    #[test]
    fn a_period_keeps_the_last_snapshot_before_it_in_each_unit_of_time() {
        for per_ms in [1, 1_000, 1_000_000] {
            let kept = ["7d", "180h", "1s", "10d", "all"].map(|it| oldest(it, 0, 10, per_ms));
            assert_eq!(kept, [3, 2, 9, 0, 0]);
        }
    }

    #[test]
    fn a_clock_that_runs_ahead_deletes_no_more() {
        assert_eq!([oldest("7d", 0, 9_000, 1), oldest("7d", 0, 8, 1)], [3, 1]);
    }

    #[test]
    fn a_count_and_a_period_keep_what_either_needs() {
        let options = [("", 2), ("", 11), ("7d", 2), ("7d", 9), ("all", 2)];
        assert_eq!(options.map(|(keep, count)| oldest(keep, count, 10, 1)), [9, 0, 3, 2, 0]);
    }
}
