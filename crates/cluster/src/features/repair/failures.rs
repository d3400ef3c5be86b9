//! [`Failures`]: the holes for which no member has given a piece. Decides when to ask again, and
//! tells the operator which piece is missing.

use std::collections::BTreeMap;

use consensus::{MemberId, RecordingId, SnapshotEntry};
use runtime::Nanos;
use wire::position::Position;

use super::Parts;
use super::survey::Range;

const RETRY_INTERVAL: Nanos = Nanos::from_secs(2);
/// Replaces `RETRY_INTERVAL` while the member cannot serve.
const URGENT_RETRY_INTERVAL: Nanos = Nanos::from_millis(100);
/// A hole is reported after this time. Until then, a member may start, or a leader may cut it off.
const REPORT_DELAY: Nanos = Nanos::from_secs(3);
/// A hole that has lasted for this time is worth the copy of a snapshot.
const SNAPSHOT_DELAY: Nanos = Nanos::from_secs(1);

/// What has a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Log(RecordingId),
    Snapshot(SnapshotEntry),
}

impl Subject {
    pub(super) const fn recording_id(self) -> RecordingId {
        match self {
            Self::Log(id) => id,
            Self::Snapshot(entry) => entry.recording_id,
        }
    }
}

/// What the other members have said about a piece.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Answers {
    /// The members that have not said that they lack it.
    open: Vec<MemberId>,
    newest_snapshot: Position,
    /// Why this member's archive could not write a piece.
    pub(super) error: Option<String>,
}

impl Answers {
    pub(super) fn new(members: &[MemberId]) -> Self {
        let mut open = members.to_vec();
        open.sort_unstable();
        Self { open, ..Self::default() }
    }

    pub(super) fn is_open(&self, member: MemberId) -> bool {
        self.open.contains(&member)
    }

    pub(super) fn on_lacking(&mut self, member: MemberId) {
        self.open.retain(|&id| id != member);
    }

    pub(super) fn on_snapshot(&mut self, position: Position) {
        self.newest_snapshot = self.newest_snapshot.max(position);
    }
}

struct Failure {
    subject: Subject,
    start: Position,
    answers: Answers,
    since: Nanos,
    retry_at: Nanos,
    /// Whether the hole counted as lost when it was last reported.
    reported: Option<bool>,
    has_lasted: bool,
}

impl Failure {
    const fn is_lost(&self) -> bool {
        self.has_lasted && self.answers.open.is_empty()
    }

    /// `own_snapshot` is the position of this member's newest intact snapshot.
    fn describe(&self, end: Position, own_snapshot: Position) -> String {
        let (start, id) = (self.start.0, self.subject.recording_id().0);
        let (what, is_covered) = match self.subject {
            Subject::Log(_) => ("the log".to_string(), end <= own_snapshot),
            Subject::Snapshot(SnapshotEntry { position, .. }) => {
                (format!("the snapshot at {}", position.0), position <= own_snapshot)
            }
        };
        let open: Vec<_> = self.answers.open.iter().map(|id| id.0.to_string()).collect();
        let cause = match &self.answers.error {
            Some(error) => format!("the archive cannot write the piece: {error}"),
            None if open.is_empty() => "no member has that piece".to_string(),
            None => format!("members {} may have that piece, but do not answer", open.join(", ")),
        };
        let effect = match is_covered {
            true => "A snapshot covers it, so the state is whole",
            false => "Nothing was deleted, and a backup may have it",
        };
        format!(
            "{what} has a hole from {start} to {} in recording {id}, and {cause}. {effect}: see \
             docs/operating/repair.md",
            end.0
        )
    }
}

#[derive(Default)]
pub(super) struct Failures {
    /// By the recording and the end of the hole, which stays while the hole shrinks.
    holes: BTreeMap<(RecordingId, Position), Failure>,
}

impl Failures {
    pub(super) fn add(
        &mut self,
        (subject, (start, end)): (Subject, Range),
        answers: Answers,
        is_urgent: bool,
        now: Nanos,
    ) {
        let key = (subject.recording_id(), end);
        let earlier = self.holes.get(&key).filter(|failure| failure.start == start);
        let (since, reported) = earlier.map_or((now, None), |it| (it.since, it.reported));
        let retry_at = now + if is_urgent { URGENT_RETRY_INTERVAL } else { RETRY_INTERVAL };
        let has_lasted = now >= since + REPORT_DELAY;
        let failure = Failure { subject, start, answers, since, retry_at, reported, has_lasted };
        self.holes.insert(key, failure);
    }

    /// Forgets the holes for whose recording and end `exists` returns false.
    pub(super) fn retain(&mut self, exists: impl Fn(RecordingId, Position) -> bool) {
        self.holes.retain(|&(id, end), _| exists(id, end));
    }

    pub(super) fn retry_at(&self, subject: Subject, (_, end): Range) -> Nanos {
        self.holes.get(&(subject.recording_id(), end)).map_or(Nanos(i64::MIN), |it| it.retry_at)
    }

    pub(super) fn lost_count(&self) -> usize {
        self.holes.values().filter(|failure| failure.is_lost()).count()
    }

    /// The ends of the lasting holes of the log, each with the newest snapshot of the others.
    pub(super) fn in_log(&self, now: Nanos) -> impl Iterator<Item = (Position, Position)> {
        let is_lasting = move |it: &Failure| now >= it.since + SNAPSHOT_DELAY;
        let holes = self.holes.iter().filter(move |(_, it)| is_lasting(it));
        let holes = holes.filter(|(_, it)| matches!(it.subject, Subject::Log(_)));
        holes.map(|(&(_, end), it)| (end, it.answers.newest_snapshot))
    }

    /// Reports each hole that lasts, and again when it turns out to be lost.
    pub(super) fn report(&mut self, parts: &mut Parts<'_>) {
        let own_snapshot = parts.newest_snapshot();
        parts.errors.extend(self.take_reports(own_snapshot));
    }

    fn take_reports(&mut self, own_snapshot: Position) -> impl Iterator<Item = String> {
        self.holes.iter_mut().filter_map(move |(&(_, end), failure)| {
            let state = failure.has_lasted.then_some(failure.is_lost());
            let is_news = state > failure.reported;
            failure.reported = failure.reported.max(state);
            is_news.then(|| failure.describe(end, own_snapshot))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLE: (Subject, Range) = (Subject::Log(RecordingId(0)), (Position(96), Position(160)));

    /// Fails at this time with members 1 and 2, of which `lacking` say that they lack the piece.
    fn fail(failures: &mut Failures, lacking: &[i32], seconds: i64) -> Vec<String> {
        let mut answers = Answers::new(&[MemberId(2), MemberId(1)]);
        lacking.iter().for_each(|&id| answers.on_lacking(MemberId(id)));
        failures.add(HOLE, answers, false, Nanos::from_secs(seconds));
        failures.take_reports(Position(0)).collect()
    }

    #[test]
    fn a_hole_is_lost_only_if_it_lasts_and_all_members_lack_the_piece() {
        let mut failures = Failures::default();
        assert!(fail(&mut failures, &[1, 2], 0).is_empty());
        assert_eq!(failures.lost_count(), 0);
        let waiting = fail(&mut failures, &[1], 3);
        assert!(waiting[0].contains("members 2 may have that piece"), "{waiting:?}");
        assert!(fail(&mut failures, &[1], 5).is_empty());
        assert_eq!(failures.lost_count(), 0);
        let lost = fail(&mut failures, &[1, 2], 7);
        let expected = "the log has a hole from 96 to 160 in recording 0, and no member has";
        assert!(lost[0].starts_with(expected), "{lost:?}");
        assert!(fail(&mut failures, &[1, 2], 9).is_empty());
        assert_eq!(failures.lost_count(), 1);
        failures.retain(|_, _| false);
        assert_eq!(failures.lost_count(), 0);
    }

    #[test]
    fn a_hole_that_has_shrunk_counts_as_new() {
        let mut failures = Failures::default();
        fail(&mut failures, &[1, 2], 0);
        let (shrunk, now) = ((HOLE.0, (Position(128), Position(160))), Nanos::from_secs(4));
        failures.add(shrunk, Answers::default(), true, now);
        assert_eq!((failures.lost_count(), failures.in_log(now).count()), (0, 0));
        assert_eq!(failures.retry_at(HOLE.0, HOLE.1), now + URGENT_RETRY_INTERVAL);
    }
}
