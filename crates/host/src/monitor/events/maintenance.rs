//! Finds the cluster events that exist in Coracle but not in Aeron: purges, snapshots taken by a
//! single follower, transfers of leadership, formats, and joins from a snapshot.

use cluster::clocks::ClockFault;
use cluster::fingerprints::awaited_text;
use wire::cluster::snapshot_join::JoinPhase;

use super::{Change, Level};
use crate::monitor::status::{ConsensusStatus, Join, Phase};

/// Interval in milliseconds between progress reports while a member copies a snapshot.
const PROGRESS_INTERVAL_MS: i64 = 5_000;
const FORMAT_DELAY_MS: i64 = 10_000;

/// Compares two statuses of the same run of a member.
pub(super) fn find_changes(
    previous: &ConsensusStatus,
    current: &ConsensusStatus,
    changes: &mut Vec<Change>,
) {
    let snapshot = current.snapshot_position.map(|it| format!(" at log position {it}"));
    let snapshot = snapshot.unwrap_or_default();
    if current.follower_snapshot_count > previous.follower_snapshot_count {
        changes.push((Level::Info, "FOLLOWER_SNAPSHOT", format!("taken by this member{snapshot}")));
    }
    if current.copied_snapshot_count > previous.copied_snapshot_count {
        changes.push((
            Level::Info,
            "SNAPSHOT_COPIED",
            format!("taken by another member{snapshot}"),
        ));
    }
    let removed = current.removed_snapshot_count - previous.removed_snapshot_count;
    if removed > 0 || current.purge_count > previous.purge_count {
        let start = current.log_start_position.unwrap_or(0);
        let mut text = format!("the log begins at position {start}");
        if removed > 0 {
            text += &format!("; old snapshots removed: {removed}");
        }
        changes.push((Level::Info, "PURGE", text));
    }
    if current.clock_fault != previous.clock_fault {
        changes.push(match ClockFault::from_code(current.clock_fault) {
            Some(fault) => (Level::Warning, "CLOCK", fault.to_string()),
            None => (Level::Info, "CLOCK", "no clock contradicts that of this host".to_string()),
        });
    }
    if current.transfer_count > previous.transfer_count {
        let text = format!(
            "this member handed over the leadership of term {}",
            previous.leadership_term_id
        );
        changes.push((Level::Info, "LEADERSHIP_TRANSFERRED", text));
    }
}

/// Reports what the log has decided, once that has lasted: a new cluster has the earlier format and
/// no purges for a moment, and so has a member that replays its log.
#[derive(Default)]
pub(super) struct FormatReporter {
    /// What a member in service has awaited last, and since when.
    seen: Option<(i64, i64)>,
    /// The newest format is the usual one, so it is reported only after an earlier one.
    reported: i64,
    has_reported_growth: bool,
}

impl FormatReporter {
    pub(super) fn on_status(&mut self, now: &ConsensusStatus, ms: i64, changes: &mut Vec<Change>) {
        let Some(format) = now.format.filter(|_| now.phase == Phase::InService) else { return };
        let wait = now.activation_wait;
        let seen = *self.seen.insert(self.seen.filter(|it| it.0 == wait).unwrap_or((wait, ms)));
        let has_lasted = ms - seen.1 >= FORMAT_DELAY_MS;
        if (has_lasted || wait == 0) && std::mem::replace(&mut self.reported, wait) != wait {
            let awaited = awaited_text(wait, now.activation_delay_s);
            let level = if awaited.is_some() { Level::Warning } else { Level::Info };
            let remark = awaited.map(|it| format!(": {it}")).unwrap_or_default();
            changes.push((level, "FORMAT", format!("format {format} is in force{remark}")));
        }
        let grows = has_lasted && now.logged_keep_snapshots == Some(0);
        if grows && !std::mem::replace(&mut self.has_reported_growth, true) {
            let text = "the log grows for ever, because the cluster has begun without purges: set \
                        keep_snapshots = 3 (docs/operating/snapshots.md)";
            changes.push((Level::Warning, "LOG_GROWS", text.to_string()));
        }
    }
}

/// Reports the steps by which a member joins from another member's snapshot. The reporter is kept
/// across runs of the member, because a join restarts the consensus module.
#[derive(Default)]
pub(super) struct JoinReporter {
    /// Time of the last report about the current join; `None` if no join is under way.
    report_ms: Option<i64>,
    /// The position of the last snapshot that was reported as installed.
    installed_position: i64,
}

impl JoinReporter {
    pub(super) fn on_join(&mut self, join: &Join, now_ms: i64, changes: &mut Vec<Change>) {
        let Join { position, source_member_id: source, copied_bytes, total_bytes, .. } = *join;
        if join.phase == JoinPhase::Installed.name() {
            self.report_ms = None;
            if std::mem::replace(&mut self.installed_position, position) != position {
                let text = format!("installed the snapshot at log position {position}");
                changes.push((Level::Info, "JOIN_ENDED", text));
            }
        } else if join.phase == JoinPhase::Copying.name() {
            if self.report_ms.is_some_and(|ms| (now_ms - ms).abs() < PROGRESS_INTERVAL_MS) {
                return;
            }
            let is_first = self.report_ms.replace(now_ms).is_none();
            let text = format!(
                "copying the snapshot at log position {position} from member {source}: \
                 {copied_bytes} of {total_bytes} bytes"
            );
            changes.push((
                Level::Info,
                if is_first { "JOIN_STARTED" } else { "JOIN_PROGRESS" },
                text,
            ));
        } else if join.phase == JoinPhase::Idle.name() {
            self.report_ms = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_is_reported_at_its_start_every_five_seconds_and_at_its_end() {
        let (mut reporter, mut changes) = (JoinReporter::default(), Vec::new());
        let steps = [("copying", 0), ("copying", 4_999), ("copying", 5_000), ("installing", 5_001)];
        for (phase, now_ms) in steps.into_iter().chain([("installed", 5_002); 2]) {
            let join = Join { phase: phase.into(), position: 64, ..Join::default() };
            reporter.on_join(&join, now_ms, &mut changes);
        }
        let names: Vec<_> = changes.iter().map(|(_, name, _)| *name).collect();
        assert_eq!(names, ["JOIN_STARTED", "JOIN_PROGRESS", "JOIN_ENDED"]);
    }

    #[test]
    fn an_earlier_format_is_reported_with_each_lasting_cause_and_so_is_its_end() {
        let (mut reporter, mut changes) = (FormatReporter::default(), Vec::new());
        let (time, hold, down) = (1, 2 << 8 | 2, 1 << 8 | 3);
        let steps =
            [(0, hold), (10, hold), (20, down), (21, time), (31, time), (41, time), (42, 0)];
        for (seconds, activation_wait) in steps {
            let status = ConsensusStatus {
                phase: Phase::InService,
                format: Some(if activation_wait == 0 { 9 } else { 8 }),
                activation_wait,
                activation_delay_s: 86_399,
                logged_keep_snapshots: Some(0),
                ..ConsensusStatus::default()
            };
            reporter.on_status(&status, seconds * 1_000, &mut changes);
        }
        let parts = ["on member 2", "grows for ever", "by itself in 24 h", "format 9 is in force"];
        assert_eq!(changes.len(), parts.len(), "{changes:?}");
        assert!(changes.iter().zip(parts).all(|(it, part)| it.2.contains(part)), "{changes:?}");
    }

    #[test]
    fn a_purge_names_the_start_of_the_log_and_the_removed_snapshots() {
        let previous = ConsensusStatus { removed_snapshot_count: 3, ..ConsensusStatus::default() };
        let (log_start_position, mut changes) = (Some(4096), Vec::new());
        let current =
            ConsensusStatus { removed_snapshot_count: 4, log_start_position, ..previous.clone() };
        find_changes(&previous, &current, &mut changes);
        find_changes(&current, &current, &mut changes);
        let text = "the log begins at position 4096; old snapshots removed: 1".to_string();
        assert_eq!(changes, [(Level::Info, "PURGE", text)]);
    }
}
