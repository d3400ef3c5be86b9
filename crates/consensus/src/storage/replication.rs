//! Whether a follower may copy the leader's log, which the leader may have purged in part.
//!
//! A copy continues a recording at its end, and fails if the leader no longer has that position.
//! But a copy into an empty recording begins wherever the leader's log begins. The member would
//! then acknowledge, and might lead with, a log whose beginning it has neither as entries nor as a
//! snapshot.

use wire::position::Position;

use super::{StorageRule, StorageRules};

/// What a member knows of the beginning of the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderLog {
    /// The member has not asked, or the answer is old.
    Unchecked,
    /// It has all that the member lacks.
    Sufficient,
    /// The member needs a snapshot.
    Purged,
}

impl LeaderLog {
    /// Judges a log that begins at `start`. `own_end` is
    /// [`StoredLog::usable_end`](super::StoredLog::usable_end).
    #[must_use]
    pub fn judge(start: Position, own_end: Option<Position>) -> Self {
        if own_end >= Some(start) { Self::Sufficient } else { Self::Purged }
    }
}

/// A member that is behind its leader.
#[derive(Clone, Copy, Debug)]
pub struct Replication {
    /// Where its recording begins; `None` if it has none, or the recording is active.
    pub recording_start: Option<Position>,
    /// Whether it has no recording, or one without any frame.
    pub is_empty: bool,
    /// Up to where it has applied the log, or loaded a snapshot.
    pub applied: Position,
    /// What it knows of the leader's log.
    pub leader_log: LeaderLog,
}

/// What such a member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationVerdict {
    /// It may copy the log.
    Copy,
    /// It waits for the check of the leader's log, or for a snapshot.
    Wait,
    /// It starts again, and then installs a snapshot: the leader has purged its log between the
    /// check and the copy.
    Restart,
}

impl Replication {
    /// What the member does.
    #[must_use]
    pub fn decide(&self, rules: StorageRules) -> ReplicationVerdict {
        let avoids_gaps = rules.has(StorageRule::NoGap);
        match self.leader_log {
            _ if !avoids_gaps => ReplicationVerdict::Copy,
            _ if self.recording_start > Some(self.applied) => ReplicationVerdict::Restart,
            LeaderLog::Purged => ReplicationVerdict::Wait,
            LeaderLog::Unchecked if self.is_empty => ReplicationVerdict::Wait,
            LeaderLog::Unchecked | LeaderLog::Sufficient => ReplicationVerdict::Copy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderLog::{Purged, Sufficient, Unchecked};
    use super::ReplicationVerdict::{Copy, Restart, Wait};
    use super::*;

    fn decide(start: Option<i64>, leader_log: LeaderLog) -> ReplicationVerdict {
        let (recording_start, is_empty) = (start.map(Position), start.is_none());
        Replication { recording_start, is_empty, applied: Position(64), leader_log }
            .decide(StorageRules::default())
    }

    #[test]
    fn only_a_copy_into_an_empty_recording_waits_for_the_check() {
        let knowledge = [Unchecked, Sufficient, Purged];
        assert_eq!(knowledge.map(|it| decide(None, it)), [Wait, Copy, Wait]);
        assert_eq!(knowledge.map(|it| decide(Some(64), it)), [Copy, Copy, Wait]);
    }

    #[test]
    fn a_member_whose_recording_begins_after_a_gap_restarts() {
        assert_eq!(decide(Some(96), Sufficient), Restart);
    }

    #[test]
    fn a_member_that_cannot_start_needs_a_snapshot_whatever_the_leader_has() {
        let judge = |end: Option<i64>| LeaderLog::judge(Position(64), end.map(Position));
        assert_eq!([Some(64), Some(32), None].map(judge), [Sufficient, Purged, Purged]);
    }
}
