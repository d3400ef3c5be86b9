//! The work of a backup after each reply of its source: copies the missing snapshots and the log,
//! records them in `recording.log`, and waits until all of that is durable.

use consensus::{LeadershipTermId, SnapshotEntry, TermRecord};
use runtime::{Nanos, Now};
use wire::counters::table::backup as rows;
use wire::position::Position;

use super::files::FileState;
use super::gauges::State;
use super::log_copy::CopiedLog;
use super::plan::{dispensable_snapshots, new_terms};
use super::running::{Phase, Running};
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
        (self.phase, self.completion.scope) = (Phase::Copy(Progress::new(now)), None);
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
        let is_scan_due = now.mono >= progress.next_scan;
        self.want_files();
        let is_complete = is_complete && !self.holds_snapshot(copied);
        let Self { connection: Some(connection), phase: Phase::Copy(progress), damage, .. } = self
        else {
            return Ok(());
        };
        // A term may begin in a hole, so a scan waits while the hole may still be closed.
        let awaits_repair = damage.has_hole(copied.recording_id)
            && !(damage.beyond_repair == Some(copied.recording_id)
                && connection.repair.knows_holes());
        // recording.log names the old log until the new one is complete.
        if awaits_repair || !is_complete && (!is_scan_due || replaces_log) {
            return Ok(());
        }
        progress.next_scan = now.mono + SCAN_INTERVAL;
        // The copy may have terms after the last one in recording.log. So the first scan begins
        // where that last term begins.
        let last_base = self.recording_log.terms().iter().map(|record| record.base).max();
        let scanned_position = self.scanned_position.or(last_base).filter(|_| !replaces_log);
        let start = scanned_position.unwrap_or(copied.start).max(copied.start);
        let range = connection.repair.readable_part((start, copied.end));
        if range.0 < range.1 {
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
        let holds_snapshot = self.holds_snapshot(log);
        if self.replaces_log(log) {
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
        if !connection.is_complete(end) || holds_snapshot {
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
        let has_hole = |id| self.damage.has_hole(id);
        for id in dispensable_snapshots(&self.recording_log.snapshots(), has_hole, log.start) {
            self.recording_log.invalidate(id)?;
        }
        let snapshot = entries.first().map(|entry| entry.position);
        (self.completion.snapshot, self.phase) =
            (snapshot.or(self.completion.snapshot), Phase::Sync);
        self.want_files();
        Ok(())
    }

    /// Removes the entries from recording.log that describe the log which `copied` replaces. Only
    /// the source's snapshot stays. The next sync makes the removal and the new entries durable
    /// together, so a crash leaves one of the two logs usable.
    fn remove_old_log_entries(&mut self, copied: CopiedLog) -> Result<(), BackupError> {
        let snapshot = self.connection.as_ref().and_then(|it| it.source.snapshot_position());
        let position = snapshot.unwrap_or_default();
        if position < copied.start {
            return Err(BackupError::SnapshotOutdated(position.0));
        }
        self.recording_log.drop_terms(LeadershipTermId::NONE)?;
        for entry in self.recording_log.snapshots() {
            if Some(entry.position) != snapshot {
                self.recording_log.invalidate(entry.recording_id)?;
            }
        }
        self.completion.has_replaced_log = true;
        (self.report)(&format!("a new copy of the log begins at {}", copied.start.0));
        Ok(())
    }

    /// Once the small files are durable, follows the log until the next round.
    pub(super) fn end_round_once_durable(&mut self, now: Now) {
        let Some(connection) = &mut self.connection else { return };
        if !self.recording_log_sync.is_durable()
            || !self.identity.is_durable()
            || self.members.is_syncing()
        {
            return;
        }
        (connection.has_caught_up, self.completion.is_due) = (true, true);
        self.completion.is_pruning_due = true;
        let is_from_leader = connection.source.is_leader();
        let next_query = now.mono + self.attempts.on_success(is_from_leader, self.config.interval);
        self.phase = Phase::Follow(Progress::new(now), next_query);
        self.set_state(State::BackingUp);
    }

    /// Lets the copy of the files aim at the newest snapshot, even if it is not recorded yet.
    pub(super) fn want_files(&mut self) {
        let mut entries = self.damage.intact(self.recording_log.snapshots());
        let copies = self.connection.as_ref().map(|it| &it.snapshots).filter(|it| it.is_complete());
        entries.extend(copies.iter().flat_map(|it| it.copied()).map(|it| it.entry));
        self.files.want(&entries);
    }

    /// Whether recording.log is not to name a new snapshot yet, because its files are on their way.
    /// A member that starts from the copy meanwhile emits their events again. A copy from which no
    /// member could start does not wait, and neither does one whose files have stopped coming.
    fn holds_snapshot(&self, log: CopiedLog) -> bool {
        let intact = || self.damage.intact(self.recording_log.snapshots());
        self.files.state() == FileState::Copying
            && self.has_unrecorded_snapshot()
            && !self.replaces_log(log)
            && self.feed.as_ref().is_none_or(|feed| feed.position().is_some())
            && (log.start == Position(0) || intact().iter().any(|it| it.position >= log.start))
    }

    pub(super) fn has_unrecorded_snapshot(&self) -> bool {
        self.connection.as_ref().is_some_and(|it| !it.snapshots.copied().is_empty())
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
        progress.check(end, connection.end.newest() > end, self.config.progress_timeout, now)?;
        end.map_or(Ok(()), |end| self.complete(end, now))
    }
}
