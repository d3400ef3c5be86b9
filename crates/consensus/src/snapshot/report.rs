//! Reports of members about a requested snapshot. From these the leader decides whether the
//! snapshot counts as taken.
//!
//! Each member records the snapshot by itself, so one may lack it while the others have it. The
//! snapshot counts as taken once a quorum has recorded all parts of it, those of the services and
//! of the consensus module: then a quorum can start from it. Members that never report a snapshot,
//! such as members that run Aeron, count as if they had recorded it.
//!
//! ```text
//! follower: under way --> recorded | failed     repeated to the leader at heartbeat intervals
//! leader:   requested --> each member has reported, or is gone --> taken | failed
//! ```
//!
//! Once the result is certain and the leader's own snapshot has ended, the leader waits at most 5 s
//! for the remaining members.

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use crate::id::{LeadershipTermId, MemberId, RecordingId};
use crate::interface::event::SnapshotResult;
use crate::interface::message::SnapshotState;

/// How many times a follower sends its result to the leader, because messages may be lost. With
/// Aeron's default heartbeat interval of 200 ms this takes 5 s.
const REPEATS: u32 = 25;
/// How long the leader waits for a member that has never reported a snapshot. After that the member
/// counts as one that sends no reports.
pub(crate) const FIRST_REPORT_TIMEOUT: Nanos = Nanos::from_secs(2);
/// How long the leader waits for the remaining members once the result is certain and its own
/// snapshot has ended. Their reports then only decide whether the result lists them as missing.
const REMAINDER_TIMEOUT: Nanos = Nanos::from_secs(5);

/// Tracks this member's state of the newest snapshot in the log. The leader also tracks the states
/// that the other members report.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotReports {
    pub(crate) own: Option<OwnSnapshot>,
    pub(crate) tally: Option<Tally>,
    pub(crate) result: Option<SnapshotResult>,
    is_result_reported: bool,
    /// Members that have reported any snapshot.
    reporting: Vec<MemberId>,
    /// Recordings of services that belong to a failed snapshot.
    pub(crate) discarded: Vec<RecordingId>,
}

#[derive(Clone, Debug)]
pub(crate) struct OwnSnapshot {
    pub(crate) position: Position,
    pub(crate) state: SnapshotState,
    /// The recordings of the services' parts, once all are complete.
    services: Vec<RecordingId>,
    /// Number of snapshots recorded here when this one began.
    count: u64,
    /// Number of reports of this state that were sent to the leader `sent_to`.
    sent: u32,
    sent_at: Nanos,
    sent_to: Option<(MemberId, LeadershipTermId)>,
}

/// As the leader: the members' reports about a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    position: Position,
    began: Nanos,
    /// Since when the result is certain and this member's own snapshot has ended.
    certain_since: Option<Nanos>,
    reports: Vec<(MemberId, SnapshotState)>,
}

impl SnapshotReports {
    /// Whether this member's newest snapshot has neither failed nor become durable.
    pub(crate) fn is_own_under_way(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.state == SnapshotState::UnderWay)
    }

    /// Returns each result only once.
    pub(crate) fn take_new_result(&mut self) -> Option<SnapshotResult> {
        let is_new = !core::mem::replace(&mut self.is_result_reported, true);
        self.result.as_ref().filter(|_| is_new).cloned()
    }

    /// Updates the state of this member's snapshot.
    ///
    /// `pending` is the snapshot under way, if there is one: its position, and the recordings of
    /// the services' parts once all are complete. `count` is the number of snapshots that this
    /// member has recorded since its start. `is_durable` means that all records that this member
    /// has asked to persist, such as the snapshot's entries in the recording log, are on disk.
    pub(crate) fn update_own(
        &mut self,
        pending: Option<(Position, &[RecordingId])>,
        count: u64,
        is_durable: bool,
    ) {
        if let Some((position, services)) = pending {
            if self.own.as_ref().is_none_or(|own| own.position != position) {
                self.own = Some(OwnSnapshot {
                    position,
                    state: SnapshotState::UnderWay,
                    services: Vec::new(),
                    count,
                    sent: 0,
                    sent_at: Nanos(0),
                    sent_to: None,
                });
            }
            if let Some(own) = self.own.as_mut().filter(|own| own.services.len() < services.len()) {
                own.services = services.to_vec();
            }
            return;
        }
        if let Some(own) = &mut self.own
            && own.state == SnapshotState::UnderWay
        {
            if count == own.count {
                own.state = SnapshotState::Failed;
                self.discarded.append(&mut own.services);
            } else if is_durable {
                own.state = SnapshotState::Recorded;
            } else {
                return;
            }
            own.sent = 0;
        }
    }

    /// Returns the report to send to the leader now, if one is due, and counts it as sent. `to` is
    /// the leader with its term.
    pub(crate) fn take_due_report(
        &mut self,
        to: (MemberId, LeadershipTermId),
        interval: Nanos,
        now: Nanos,
    ) -> Option<(Position, SnapshotState)> {
        let own = self.own.as_mut()?;
        if own.sent_to != Some(to) {
            (own.sent, own.sent_to) = (0, Some(to));
        }
        let is_due = own.sent == 0 || own.sent_at + interval <= now;
        let is_finished = own.state != SnapshotState::UnderWay && own.sent >= REPEATS;
        if !is_due || is_finished {
            return None;
        }
        (own.sent, own.sent_at) = (own.sent.saturating_add(1), now);
        Some((own.position, own.state))
    }

    pub(crate) fn on_report(&mut self, member: MemberId, position: Position, state: SnapshotState) {
        if !self.reporting.contains(&member) {
            self.reporting.push(member);
        }
        if let Some(tally) = self.tally.as_mut().filter(|tally| tally.position == position) {
            tally.reports.retain(|(id, _)| *id != member);
            tally.reports.push((member, state));
        }
    }

    /// As the leader: counts the reports, and stores the result once it is known. `members` yields
    /// the id of each member with a flag. The flag is true if the member is active: the leader has
    /// recently received a message from it.
    pub(crate) fn decide(
        &mut self,
        own_id: MemberId,
        members: impl Iterator<Item = (MemberId, bool)>,
        quorum: usize,
        now: Nanos,
    ) {
        let Some(own) = &self.own else { return };
        let is_done = self.result.as_ref().is_some_and(|result| result.position == own.position);
        if self.tally.as_ref().is_none_or(|tally| tally.position != own.position) {
            // The leader does not decide about a snapshot whose result it knows. Nor does it decide
            // about one that had ended on this member before it became leader.
            if is_done || own.state != SnapshotState::UnderWay {
                return;
            }
            let (position, reports) = (own.position, Vec::new());
            self.tally = Some(Tally { position, began: now, certain_since: None, reports });
        }
        let Some(tally) = &mut self.tally else { return };
        let (mut recorded, mut waiting, mut missing) = (0, 0, Vec::new());
        for (id, is_active) in members {
            let reported = tally.reports.iter().find(|(from, _)| *from == id);
            let state =
                if id == own_id { Some(own.state) } else { reported.map(|report| report.1) };
            let is_late = tally.began + FIRST_REPORT_TIMEOUT <= now;
            match state {
                Some(SnapshotState::Recorded) => recorded += 1,
                Some(SnapshotState::Failed) => missing.push(id),
                Some(SnapshotState::UnderWay) if is_active || id == own_id => waiting += 1,
                None if is_active && is_late && !self.reporting.contains(&id) => recorded += 1,
                None if is_active => waiting += 1,
                Some(SnapshotState::UnderWay) | None => missing.push(id),
            }
        }
        let is_certain = recorded >= quorum || recorded + waiting < quorum;
        // The leader always waits for the end of its own snapshot.
        if is_certain && own.state != SnapshotState::UnderWay {
            tally.certain_since.get_or_insert(now);
        }
        let is_over = tally.certain_since.is_some_and(|since| since + REMAINDER_TIMEOUT <= now);
        if waiting == 0 || is_over {
            let (position, is_taken) = (own.position, recorded >= quorum);
            self.result = Some(SnapshotResult { position, is_taken, missing });
            self.is_result_reported = false;
            self.tally = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Position = Position(640);
    const OWN: MemberId = MemberId(0);

    fn after(millis: i64) -> Nanos {
        Nanos::from_millis(millis)
    }

    /// The reports on a leader that has begun a snapshot. The cluster has three members.
    fn leader_reports() -> SnapshotReports {
        let mut reports = SnapshotReports::default();
        reports.update_own(Some((AT, &[RecordingId(7)])), 4, true);
        decide(&mut reports, [true; 3], 0);
        reports
    }

    fn decide(reports: &mut SnapshotReports, active: [bool; 3], millis: i64) {
        let members = (0..).map(MemberId).zip(active);
        reports.decide(OWN, members, 2, after(millis));
    }

    fn result(reports: &SnapshotReports) -> Option<(bool, Vec<i32>)> {
        let result = reports.result.as_ref()?;
        assert_eq!(result.position, AT);
        Some((result.is_taken, result.missing.iter().map(|id| id.0).collect()))
    }

    #[test]
    fn a_snapshot_is_taken_once_a_quorum_has_recorded_it_and_the_result_names_the_others() {
        let mut reports = leader_reports();
        reports.on_report(MemberId(1), AT, SnapshotState::UnderWay);
        reports.on_report(MemberId(2), AT, SnapshotState::Failed);
        reports.update_own(None, 5, true);
        decide(&mut reports, [true; 3], 3_000);
        assert_eq!(result(&reports), None, "only the leader has it");
        reports.on_report(MemberId(1), AT, SnapshotState::Recorded);
        decide(&mut reports, [true; 3], 3_001);
        assert_eq!(result(&reports), Some((true, alloc::vec![2])));
    }

    #[test]
    fn a_snapshot_that_only_the_leader_has_fails() {
        let mut reports = leader_reports();
        reports.update_own(None, 5, true);
        reports.on_report(MemberId(1), AT, SnapshotState::Failed);
        decide(&mut reports, [true, true, false], 10);
        assert_eq!(result(&reports), Some((false, alloc::vec![1, 2])));
    }

    #[test]
    fn a_snapshot_counts_even_if_the_leader_lacks_it() {
        let mut reports = leader_reports();
        reports.update_own(None, 4, true);
        assert_eq!(reports.discarded, [RecordingId(7)], "the module's part failed");
        reports.on_report(MemberId(1), AT, SnapshotState::Recorded);
        reports.on_report(MemberId(2), AT, SnapshotState::Recorded);
        decide(&mut reports, [true; 3], 10);
        assert_eq!(result(&reports), Some((true, alloc::vec![0])));
    }

    #[test]
    fn members_that_never_reported_count_as_recorded_and_the_others_are_waited_for() {
        let mut reports = leader_reports();
        reports.update_own(None, 5, true);
        // A report about an earlier snapshot: it shows that member 1 sends such reports.
        reports.on_report(MemberId(1), Position(64), SnapshotState::Recorded);
        decide(&mut reports, [true; 3], 1_000);
        assert_eq!(result(&reports), None);
        decide(&mut reports, [true; 3], 2_000);
        assert_eq!(result(&reports), None, "member 1 may still be recording this snapshot");
        decide(&mut reports, [true; 3], 7_000);
        assert_eq!(result(&reports), Some((true, Vec::new())));
    }

    #[test]
    fn a_snapshot_is_reported_as_recorded_only_once_its_record_is_durable() {
        let mut reports = leader_reports();
        reports.update_own(None, 5, false);
        let to = (MemberId(1), LeadershipTermId(3));
        let due = |reports: &mut SnapshotReports, millis| {
            reports.take_due_report(to, after(200), after(millis))
        };
        assert_eq!(due(&mut reports, 1), Some((AT, SnapshotState::UnderWay)));
        reports.update_own(None, 5, true);
        assert_eq!(due(&mut reports, 2), Some((AT, SnapshotState::Recorded)));
        assert_eq!(due(&mut reports, 3), None);
        let repeats = (1..60).filter(|n| due(&mut reports, n * 200 + 2).is_some()).count();
        assert_eq!(repeats, REPEATS as usize - 1);
        let next =
            reports.take_due_report((MemberId(2), LeadershipTermId(4)), after(200), after(99_999));
        assert_eq!(next, Some((AT, SnapshotState::Recorded)), "repeated for the next leader");
    }
}
