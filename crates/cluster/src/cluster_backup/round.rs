//! The work of a backup after each reply of its source: copies the missing snapshots and the log,
//! records them in `recording.log`, and reports the copy as complete once all of that is durable.

use consensus::{LeadershipTermId, SnapshotEntry, TermRecord};
use runtime::{Nanos, Now};
use wire::counters::table::backup as rows;
use wire::position::{Position, StreamId};

use super::gauges::State;
use super::log_copy::CopiedLog;
use super::plan::new_terms;
use super::pruning::{self, Scope};
use super::running::{Phase, Running};
use super::service_feed::ServiceFeed;
use super::term_scan::TermScan;
use crate::snapshots::remote::{BackupError, SnapshotCopies};

/// How often the leadership terms in an incomplete copy of the log are written to recording.log.
/// The cluster may be lost before the copy is complete. A member that then starts from the copy
/// needs to know where each of these terms begins.
const SCAN_INTERVAL: Nanos = Nanos::from_secs(10);

/// How far the copy of the log has advanced, and when it last did so.
pub(super) struct Progress {
    position: Option<Position>,
    advanced_at: Nanos,
    /// When to record the terms in the copied log, even if the copy is not complete.
    next_scan: Nanos,
}

/// A complete copy whose entries in `recording.log` may not be durable yet.
pub(super) struct Completion {
    end: Position,
    /// Position of the snapshot that this round has copied.
    snapshot: Option<Position>,
    /// What may be deleted afterwards.
    pruning: Option<Scope>,
}

impl Progress {
    fn new(now: Now) -> Self {
        Self { position: None, advanced_at: now.mono, next_scan: now.mono + SCAN_INTERVAL }
    }

    pub(super) const fn advanced_at(&self) -> Nanos {
        self.advanced_at
    }

    /// Fails if the copy, which ends at `end`, has been due to advance for `timeout`.
    fn check(
        &mut self,
        end: Option<Position>,
        must_advance: bool,
        timeout: Nanos,
        now: Now,
    ) -> Result<(), BackupError> {
        if !must_advance || end > self.position {
            (self.position, self.advanced_at) = (end, now.mono);
        }
        if now.mono > self.advanced_at + timeout { Err(BackupError::Stalled) } else { Ok(()) }
    }
}

impl Running {
    pub(super) fn begin_copy(&mut self, now: Now) {
        self.phase = Phase::Copy(Progress::new(now));
        self.set_state(State::Copy);
    }

    /// Whether `copied` is a new recording, which is to replace the one that recording.log names.
    fn replaces_log(&self, copied: CopiedLog) -> bool {
        self.recording_log.recording_id().is_some_and(|id| id != copied.recording_id)
    }

    /// Advances the copies of snapshots. Begins to read the copied log once the copies are
    /// complete, and every [`SCAN_INTERVAL`] before that.
    pub(super) fn copy(&mut self, copied: Option<CopiedLog>, now: Now) -> Result<(), BackupError> {
        let replaces_log = copied.is_some_and(|copied| self.replaces_log(copied));
        let Self { connection, archive, client, phase, config, pruning, .. } = self;
        let (Some(connection), Phase::Copy(progress)) = (connection, phase) else { return Ok(()) };
        // Snapshots wait until the log of the source is accepted. They also wait for the deletions,
        // which would include a copy that recording.log does not name yet.
        let Some(copied) = copied.filter(|_| pruning.is_idle()) else {
            return progress.check(None, copied.is_none(), config.progress_timeout, now);
        };
        let are_snapshots_copied =
            connection.snapshots.poll(archive, &connection.addresses, &client.handle())?;
        let is_complete = connection.is_complete(copied.end);
        // The progress timeout applies only to the copy of the log. While snapshots are copied, the
        // archive ends a replication that makes no progress.
        let must_advance = are_snapshots_copied && !is_complete;
        progress.check(Some(copied.end), must_advance, config.progress_timeout, now)?;
        // recording.log names the old log until the new one is complete.
        if !is_complete && (now.mono < progress.next_scan || replaces_log) {
            return Ok(());
        }
        progress.next_scan = now.mono + SCAN_INTERVAL;
        // The copy may have terms after the last one in recording.log. So the first scan begins
        // where that last term begins.
        let last_base = self.recording_log.terms().iter().map(|record| record.base).max();
        let scanned_position = self.scanned_position.or(last_base).filter(|_| !replaces_log);
        let start = scanned_position.unwrap_or(copied.start).max(copied.start);
        if start < copied.end {
            let range = (start, copied.end);
            let scan = TermScan::begin(&mut self.archive, copied.recording_id, range, now);
            self.phase = Phase::Scan(Box::new(scan));
        } else if is_complete {
            self.update_recording_log(&[], copied.end, now)?;
        }
        Ok(())
    }

    /// Records the terms that were found in the log up to `end`. If the copies are complete, also
    /// records the snapshots. Otherwise continues the copies.
    pub(super) fn update_recording_log(
        &mut self,
        found_terms: &[TermRecord],
        end: Position,
        now: Now,
    ) -> Result<(), BackupError> {
        self.set_state(State::UpdateRecordingLog);
        let connection = self.connection.as_ref().ok_or(BackupError::LogEnded)?;
        let log = connection.log.copied(&self.client.handle())?.ok_or(BackupError::LogEnded)?;
        let stored = self.members.update(&connection.source.members);
        self.check_member_list(stored, now);
        self.recording_log_sync.on_change();
        let replaces_log = self.replaces_log(log);
        if replaces_log {
            self.remove_old_log_entries(log)?;
        }
        let connection = self.connection.as_mut().ok_or(BackupError::LogEnded)?;
        let terms =
            new_terms(&self.recording_log.terms(), found_terms, &connection.source.snapshots, end);
        for &TermRecord { term, base } in &terms {
            // With `gap_from` equal to `term`, no entries are written for empty leadership terms
            // before this one. They are not needed: a term without an entry begins where the next
            // one does.
            let (gap_from, timestamp) = (term, now.epoch_millis());
            self.recording_log.append_term(log.recording_id, term, base, gap_from, timestamp)?;
        }
        self.scanned_position = Some(end);
        if !connection.is_complete(end) {
            self.begin_copy(now);
            return Ok(());
        }
        // From here on recording.log names the copies, so an error must not delete them.
        let snapshots =
            std::mem::replace(&mut connection.snapshots, SnapshotCopies::new(Vec::new()));
        let entries: Vec<SnapshotEntry> = snapshots.copied().iter().map(|it| it.entry).collect();
        if let Some(first) = snapshots.copied().first() {
            self.recording_log.append_snapshot(first.term_base, &entries)?;
            self.gauges.add(rows::SNAPSHOTS, 1);
        }
        let snapshot = entries.first().map(|entry| entry.position);
        let pruning = self.invalidate_old_snapshots(replaces_log)?;
        self.phase = Phase::Sync(Completion { end, snapshot, pruning });
        Ok(())
    }

    /// Removes all entries from recording.log, because `copied` replaces the log that they
    /// describe. The next sync makes the removal and the new entries durable together, so a crash
    /// leaves one of the two logs usable.
    fn remove_old_log_entries(&mut self, copied: CopiedLog) -> Result<(), BackupError> {
        let snapshots = self.connection.as_ref().map_or(&[][..], |it| it.snapshots.copied());
        let position = snapshots.first().map_or(Position(0), |it| it.entry.position);
        if position < copied.start {
            return Err(BackupError::SnapshotOutdated(position.0));
        }
        self.recording_log.drop_terms(LeadershipTermId::NONE)?;
        for entry in self.recording_log.snapshots() {
            self.recording_log.invalidate(entry.recording_id)?;
        }
        (self.report)(&format!("a new copy of the log begins at {}", copied.start.0));
        Ok(())
    }

    /// Marks the snapshots that the backup need not keep as invalid. Returns what may be deleted
    /// once that is durable; `None` while services load a snapshot.
    fn invalidate_old_snapshots(
        &mut self,
        has_replaced_log: bool,
    ) -> Result<Option<Scope>, BackupError> {
        if self.feed.as_ref().is_some_and(ServiceFeed::is_loading) {
            return Ok(None);
        }
        let keep = usize::try_from(self.config.keep_snapshots).unwrap_or(0);
        let mut log_start = Position(0);
        if keep > 0 {
            log_start = pruning::invalidate_old_snapshots(&mut self.recording_log, keep)?;
        }
        let needed = self.feed.as_ref().and_then(ServiceFeed::position);
        Ok(Some(Scope {
            log_stream: StreamId(self.config.log_stream_id),
            deletes_snapshots: keep > 0 || has_replaced_log,
            log_start: log_start.min(needed.unwrap_or(log_start)),
        }))
    }

    /// Once the small files are durable, reports the complete copy and begins the deletions.
    pub(super) fn complete_once_durable(&mut self, now: Now) {
        let (Phase::Sync(completion), Some(connection)) = (&self.phase, &mut self.connection)
        else {
            return;
        };
        if !self.recording_log_sync.is_durable()
            || !self.identity.is_durable()
            || self.members.is_syncing()
        {
            return;
        }
        let (end, is_from_leader) = (completion.end.0, connection.source.is_leader());
        // Scripts wait for lines that begin with "copied the". A follower may lack committed
        // entries, so a copy from a follower has another text.
        let text = match completion.snapshot {
            _ if !is_from_leader => format!(
                "caught up with member {} at {end}, but that follower may lag behind the leader",
                connection.source.member.id.0
            ),
            Some(position) => {
                format!("copied the snapshot at {}, and the log to {end}", position.0)
            }
            None => format!("copied the log to {end}"),
        };
        if let Some(time) = connection.end.take_reached(completion.end) {
            self.gauges.set(rows::COMPLETE_TIME, time.0 / 1_000_000);
        }
        if !std::mem::replace(&mut connection.was_complete, true) || completion.snapshot.is_some() {
            (self.report)(&text);
        }
        if let Some(scope) = completion.pruning {
            self.pruning.begin(&mut self.archive, scope);
        }
        let next_query = now.mono + self.attempts.on_success(is_from_leader, self.config.interval);
        self.phase = Phase::Follow(Progress::new(now), next_query);
        self.set_state(State::BackingUp);
    }

    /// Checks that the copy of the log advances while the source has more.
    pub(super) fn follow(
        &mut self,
        copied: Option<CopiedLog>,
        now: Now,
    ) -> Result<(), BackupError> {
        let (Phase::Follow(progress, _), Some(connection)) = (&mut self.phase, &self.connection)
        else {
            return Ok(());
        };
        let end = copied.map(|copied| copied.end);
        progress.check(end, connection.end.newest() > end, self.config.progress_timeout, now)
    }
}
