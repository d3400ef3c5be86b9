//! Asks the leader for the base position of each leadership term, up to the term of a snapshot.
//!
//! A member that joins from the snapshot needs a record (id and base position) for each of these
//! terms, although its log begins only at the snapshot. If the member becomes the leader, its
//! followers compare their term records with the member's records (rule F1 in
//! docs/internals/election.md). If the member lacked the record of an old term, a follower would
//! truncate its log at that term.

use consensus::{
    CanvassPosition, LeadershipTermId, MemberId, NewLeadershipTerm, PeerMessage, SnapshotSet,
    TermRecord,
};
use runtime::{Nanos, Now};
use wire::position::Position;

use super::{Guide, JoinContext, JoinError};

/// A question that has no answer is repeated after this time.
pub(super) const QUESTION_INTERVAL: Nanos = Nanos::from_millis(20);
/// How long the leader may take to answer a question.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(2);

/// Asks `member` which term follows `log_term` in its log. Only a leader answers. The question is a
/// `CanvassPosition` with the log position -1, so that the receiver does not mistake it for a
/// report of the sender's log position.
pub(super) fn ask_for_next_term(
    context: &mut JoinContext<'_>,
    member: MemberId,
    log_term: LeadershipTermId,
) {
    let question = PeerMessage::CanvassPosition(CanvassPosition {
        log_leadership_term_id: log_term,
        log_position: Position(-1),
        leadership_term_id: log_term,
        follower_member_id: context.settings.own.id,
    });
    // Encoding cannot fail, because the message has no field that could be too long.
    let _ = context.peers.send_introduced(member, &question, Some(context.introduction));
}

/// Collects the term records of one leader, from the first term to that of a snapshot.
pub(super) struct TermCollector {
    /// The leader, and its term. `None` if the records are those of this member's log.
    leader: Option<(MemberId, LeadershipTermId)>,
    /// Term and position of the snapshot.
    snapshot: (LeadershipTermId, Position),
    records: Vec<TermRecord>,
    /// Where the last term of `records` ends in the leader's log.
    end: Position,
    next_question: Nanos,
    deadline: Nanos,
}

impl TermCollector {
    pub(super) fn new(guide: &Guide, set: &SnapshotSet, now: Now) -> Self {
        let (leader, records, end) = match guide {
            Guide::Leader(it) => {
                (Some((it.leader_member_id, it.leadership_term_id)), Vec::new(), Position(0))
            }
            Guide::OwnLog(log, terms) => {
                let (mut records, later): (Vec<_>, Vec<_>) =
                    terms.iter().copied().partition(|record| record.term <= set.term);
                records.sort_by_key(|record| record.term);
                let end = later.iter().map(|record| record.base).chain(log.stop_position).min();
                (None, records, end.unwrap_or_default())
            }
        };
        let (next_question, deadline) = (now.mono, now.mono + ANSWER_TIMEOUT);
        Self { leader, snapshot: (set.term, set.position), records, end, next_question, deadline }
    }

    fn last(&self) -> LeadershipTermId {
        self.records.last().map_or(LeadershipTermId::NONE, |record| record.term)
    }

    /// Whether there is nothing more to ask: the records have reached the term of the snapshot, or
    /// that of the leader.
    fn is_over(&self) -> bool {
        self.leader.is_none_or(|(_, term)| self.last() >= self.snapshot.0.min(term))
    }

    /// Stores an answer. Ignores messages of other leaders, answers to earlier questions, and terms
    /// that contradict the records so far.
    pub(super) fn on_answer(&mut self, answer: &NewLeadershipTerm, now: Now) {
        let is_expected = Some((answer.leader_member_id, answer.leadership_term_id)) == self.leader
            && answer.log_leadership_term_id == self.last()
            && !self.is_over();
        let next = answer.next_leadership_term_id.zip(answer.next_term_base_log_position);
        let Some((term, base)) = next.filter(|_| is_expected) else { return };
        let base_min = self.records.last().map_or(Position(0), |record| record.base);
        if term <= self.last() || base < base_min {
            return;
        }
        self.records.push(TermRecord { term, base });
        self.end = answer.next_log_position.unwrap_or(answer.log_position);
        (self.next_question, self.deadline) = (now.mono, now.mono + ANSWER_TIMEOUT);
    }

    /// Returns the records once they are complete.
    pub(super) fn poll(
        &mut self,
        context: &mut JoinContext<'_>,
        now: Now,
    ) -> Result<Option<Vec<TermRecord>>, JoinError> {
        let Some((leader, _)) = self.leader.filter(|_| !self.is_over()) else {
            return self.finish().map(Some);
        };
        if now.mono >= self.deadline {
            return Err(JoinError::NoTerms);
        }
        if now.mono >= self.next_question {
            self.next_question = now.mono + QUESTION_INTERVAL;
            ask_for_next_term(context, leader, self.last());
        }
        Ok(None)
    }

    /// Checks that the leader's log has the entry at which the snapshot was taken. That entry is
    /// committed, so every later leader has the same terms before it.
    fn finish(&mut self) -> Result<Vec<TermRecord>, JoinError> {
        let (term, position) = self.snapshot;
        let has_entry = |last: &TermRecord| last.term == term && last.base < position;
        if self.records.last().is_some_and(has_entry) && position <= self.end {
            Ok(std::mem::take(&mut self.records))
        } else {
            Err(JoinError::SnapshotNotInLog { term, position })
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus::RecordingId;

    use super::*;

    /// The answer of the leader of term 9 to a question about the term after `asked`.
    fn answer(asked: i64, (term, base, end): (i64, i64, i64)) -> NewLeadershipTerm {
        NewLeadershipTerm {
            log_leadership_term_id: LeadershipTermId(asked),
            next_leadership_term_id: Some(LeadershipTermId(term)),
            next_term_base_log_position: Some(Position(base)),
            next_log_position: Some(Position(end)),
            leadership_term_id: LeadershipTermId(9),
            term_base_log_position: Position(900),
            log_position: Position(1_000),
            leader_recording_id: RecordingId(0),
            timestamp: 0,
            leader_member_id: MemberId(1),
            log_session_id: 0,
            is_startup: false,
            commit_position: None,
        }
    }

    /// The terms that these answers yield for a snapshot at position 640 in term 3.
    fn terms_after(answers: &[NewLeadershipTerm]) -> Option<Vec<(i64, i64)>> {
        let (term, position, module) = (LeadershipTermId(3), Position(640), RecordingId(1));
        let set = SnapshotSet { term, position, timestamp: 0, module, services: Vec::new() };
        let mut collector =
            TermCollector::new(&Guide::Leader(answer(-1, (0, 0, 0))), &set, Now::default());
        answers.iter().for_each(|answer| collector.on_answer(answer, Now::default()));
        assert!(collector.is_over());
        let records = collector.finish().ok()?;
        Some(records.iter().map(|record| (record.term.0, record.base.0)).collect())
    }

    #[test]
    fn repeated_answers_and_those_of_other_leaders_are_ignored() {
        let (first, second) = (answer(-1, (0, 0, 64)), answer(0, (3, 64, 900)));
        let of_other_leader =
            NewLeadershipTerm { leader_member_id: MemberId(2), ..answer(0, (2, 32, 900)) };
        let answers = [first, first, of_other_leader, second, answer(3, (9, 900, 1_000))];
        assert_eq!(terms_after(&answers), Some(vec![(0, 0), (3, 64)]));
    }

    #[test]
    fn a_leader_whose_log_lacks_the_entry_of_the_snapshot_is_refused() {
        let first = answer(-1, (0, 0, 64));
        assert_eq!(terms_after(&[first, answer(0, (4, 64, 900))]), None, "no term 3");
        assert_eq!(terms_after(&[first, answer(0, (3, 64, 608))]), None, "term 3 ends earlier");
        assert_eq!(terms_after(&[first, answer(0, (3, 640, 900))]), None, "term 3 begins later");
    }
}
