//! Decides when a copy is complete, and begins to delete what it no longer needs.
//!
//! A copy is complete if a round has recorded all that the source had, and the copy is *whole*: no
//! recording that `recording.log` names has a hole, and the files of its newest snapshot are there.

use std::io;

use runtime::Now;
use wire::counters::table::backup as rows;
use wire::position::{Position, StreamId};

use super::Keep;
use super::damage::RepairResult;
use super::files::FileState;
use super::log_copy::CopiedLog;
use super::pruning::{self, Scope};
use super::running::{Phase, Running};
use super::service_feed::ServiceFeed;
use crate::snapshots::remote::BackupError;

/// What is left to do after a round.
#[derive(Default)]
pub(super) struct Completion {
    /// Whether the round is still to be reported.
    pub(super) is_due: bool,
    /// Position of a snapshot that was copied, and not reported yet.
    pub(super) snapshot: Option<Position>,
    /// Whether a snapshot was found damaged after this round had chosen what to copy.
    pub(super) is_round_due: bool,
    pub(super) is_pruning_due: bool,
    /// Whether a new copy of the log has replaced another since the last deletions.
    pub(super) has_replaced_log: bool,
    /// What may be deleted once `recording.log` is durable.
    pub(super) scope: Option<Scope>,
}

impl Running {
    /// The number of recordings with holes that `recording.log` names.
    fn damaged_count(&self) -> usize {
        let log = &self.recording_log;
        let is_named = |id: &_| log.recording_id() == Some(*id) || log.has_snapshot(*id);
        self.damage.recordings().filter(is_named).count()
    }

    pub(super) fn is_whole(&self) -> bool {
        self.damaged_count() == 0 && !self.lacks_files
    }

    /// Reports new damage, and begins a round if a snapshot has to be copied again.
    pub(super) fn poll_damage(&mut self, now: Now) {
        for (id, position) in self.damage.poll((&self.archive, &self.client.handle()), now) {
            let is_snapshot = self.recording_log.has_snapshot(id);
            let what = if is_snapshot { "a snapshot" } else { "the log" };
            let (id, position) = (id.0, position.0);
            let text = format!("the copy of {what} is damaged at {position} of recording {id}");
            self.record_error(&text, now);
            self.completion.is_round_due |= is_snapshot;
            if matches!(self.phase, Phase::Scan(_)) {
                self.begin_copy(now);
            }
        }
        if let Phase::Follow(_, next_query) = &mut self.phase
            && std::mem::take(&mut self.completion.is_round_due)
        {
            *next_query = now.mono;
        }
        // Nothing is deleted then, and the next round reads the snapshot again.
        if let Some(text) = self.damage.read_error.take() {
            self.completion.is_pruning_due = false;
            self.record_error(&text, now);
        }
        let count = i64::try_from(self.damaged_count()).unwrap_or(i64::MAX);
        self.gauges.set(rows::DAMAGED_RECORDINGS, count);
    }

    /// Closes holes of the copied log. Fails if another member or a new copy has to be tried.
    pub(super) fn repair_log(&mut self, log: CopiedLog, now: Now) -> Result<(), BackupError> {
        let may_start_new_copy = self.deletes_log();
        let Self { connection: Some(connection), archive, damage, attempts, .. } = self else {
            return Ok(());
        };
        let (id, member) = (log.recording_id, connection.source.member.id);
        let (clients, logs) = ((archive, &mut connection.archive), (id, connection.source.log));
        let position = match connection.repair.poll(clients, logs, damage.has_hole(id), now)? {
            None => return Ok(()),
            Some(RepairResult::Closed) => {
                (damage.lacking_members, damage.beyond_repair) = (Vec::new(), None);
                (self.report)(&format!("repaired the copy of the log from member {}", member.0));
                return Ok(());
            }
            Some(RepairResult::Lacking(position)) => position.0,
        };
        if !damage.lacking_members.contains(&member) {
            damage.lacking_members.push(member);
        } else if attempts.has_tried_all() {
            damage.beyond_repair = Some(id);
        }
        if may_start_new_copy || damage.beyond_repair != Some(id) {
            return Err(BackupError::PieceLacking { member: member.0, position });
        }
        let error = BackupError::BeyondRepair(position);
        if self.single_copy.is_some() {
            return Err(error);
        }
        self.record_error(&error.to_string(), now);
        Ok(())
    }

    /// Whether a new copy may replace the whole log: that of a standby, or of a backup that keeps
    /// only a number of snapshots.
    pub(super) const fn deletes_log(&self) -> bool {
        self.feed.is_some() || self.config.keep.is_none()
    }

    /// Called in each pass of the phase `Follow`. `end` is the end of the copied log.
    pub(super) fn complete(&mut self, end: Position, now: Now) -> Result<(), BackupError> {
        // Older snapshots and the log after them may be all that still leads to some events.
        let may_prune = self.damaged_count() == 0
            && matches!(self.files.state(), FileState::Whole | FileState::Unsupported);
        // The snapshot that services load must stay, even if a newer one has been copied.
        let is_loading = self.feed.as_ref().is_some_and(ServiceFeed::is_loading);
        if may_prune && !is_loading && self.completion.is_pruning_due {
            let entries = self.recording_log.snapshots();
            let base = pruning::oldest_kept(&entries, &self.config, now.epoch_millis());
            // The oldest snapshot that stays replaces all that is deleted, so it is read first.
            if base == Position(0) || self.damage.is_read_back(&entries, base) {
                self.completion.is_pruning_due = false;
                self.completion.scope = Some(self.invalidate_snapshots_before(base)?);
                self.recording_log_sync.on_change();
            }
        }
        if !self.recording_log_sync.is_durable() {
            return Ok(());
        }
        if let Some(scope) = self.completion.scope.take() {
            self.completion.has_replaced_log = false;
            self.files.keep_from(&self.recording_log.snapshots(), scope.oldest_snapshot);
            self.pruning.begin(&mut self.archive, scope);
        }
        if self.completion.is_due && self.is_whole() {
            self.report_completion(end);
        }
        Ok(())
    }

    /// Marks the snapshots that the backup need not keep as invalid. Returns what may be deleted
    /// once that is durable.
    fn invalidate_snapshots_before(&mut self, oldest_snapshot: Position) -> io::Result<Scope> {
        let entries = self.recording_log.snapshots();
        for entry in entries.iter().filter(|entry| entry.position < oldest_snapshot) {
            self.recording_log.invalidate(entry.recording_id)?;
        }
        let has_limit = self.config.keep != Some(Keep::All);
        let needed = self.feed.as_ref().and_then(ServiceFeed::position);
        Ok(Scope {
            log_stream: StreamId(self.config.log_stream_id),
            deletes_logs: self.deletes_log(),
            deletes_snapshots: has_limit || self.completion.has_replaced_log,
            damaged: self.damage.recordings().collect(),
            oldest_snapshot,
            log_start: oldest_snapshot.min(needed.unwrap_or(oldest_snapshot)),
        })
    }

    fn report_completion(&mut self, end: Position) {
        let Some(connection) = &mut self.connection else { return };
        self.completion.is_due = false;
        let snapshot = self.completion.snapshot.take();
        // Scripts wait for lines that begin with "copied the". A follower may lack committed
        // entries, so a copy from a follower has another text.
        let text = match snapshot {
            _ if !connection.source.is_leader() => format!(
                "caught up with member {} at {}, but that follower may lag behind the leader",
                connection.source.member.id.0, end.0
            ),
            Some(position) => {
                format!("copied the snapshot at {}, and the log to {}", position.0, end.0)
            }
            None => format!("copied the log to {}", end.0),
        };
        if let Some(time) = connection.end.take_reached(end) {
            self.gauges.set(rows::COMPLETE_TIME, time.0 / 1_000_000);
        }
        if !std::mem::replace(&mut connection.was_complete, true) || snapshot.is_some() {
            (self.report)(&text);
        }
    }
}
