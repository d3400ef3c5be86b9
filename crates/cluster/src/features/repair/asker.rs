//! [`Asker`]: works on one hole at a time. It asks one member after the other for the hole's first
//! piece, and passes the piece to the archive, which says what is wanted next.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use archive_client::{PieceOrigin, PieceOutcome, Request};
use consensus::repair::may_take;
use consensus::{LeadershipTermId, MemberId, RecordingId, SnapshotEntry};
use runtime::sources::{Next, Pace, Sources};
use runtime::{Nanos, Now};
use wire::cluster::repair::{Piece, PieceRequest};
use wire::message::Message as _;
use wire::position::Position;

use super::failures::{Answers, Failures, Subject};
use super::survey::{Range, Survey};
use super::{OF_LOG, Parts, cut};
use crate::log::seed;

/// A request is dropped while its stream is not connected, so it is repeated soon.
const PACE: Pace =
    Pace { repeat: Nanos::from_millis(50), silence_max: Nanos::from_millis(500), ..Pace::DEFAULT };

/// The work on one hole.
struct Attempt {
    subject: Subject,
    /// The part of the hole that is left, and how many bytes of its first frame the archive has.
    rest: (Range, usize),
    /// The request for the first piece of that part.
    request: Option<PieceRequest>,
    /// The other members. The one that has last answered is first.
    members: Vec<MemberId>,
    answers: Answers,
    /// The archive writes the piece of this member, or one that this member has made itself.
    writing: Option<(Option<MemberId>, Request<PieceOutcome>)>,
}

pub(super) struct Asker {
    sources: Sources<MemberId>,
    last_answers: BTreeMap<MemberId, Nanos>,
    attempt: Option<Attempt>,
    pub(super) failures: Failures,
    pub(super) closed_count: i64,
    pub(super) last_progress: Nanos,
}

impl Asker {
    pub(super) fn new() -> Self {
        Self {
            sources: Sources::new(PACE),
            last_answers: BTreeMap::new(),
            attempt: None,
            failures: Failures::default(),
            closed_count: 0,
            last_progress: Nanos(i64::MIN),
        }
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.attempt.is_some()
    }

    pub(super) fn last_answer_of(&self, member: MemberId) -> Option<Nanos> {
        self.last_answers.get(&member).copied()
    }

    pub(super) fn on_piece(&mut self, parts: &mut Parts<'_>, piece: &Piece<'_>, now: Now) {
        let sender = MemberId(piece.member_id);
        self.last_answers.insert(sender, now.mono);
        let Some(attempt) = self.attempt.as_mut().filter(|it| it.is_answered_by(piece)) else {
            return;
        };
        attempt.answers.on_snapshot(Position(piece.newest_snapshot_position));
        if piece.bytes.is_empty() {
            return attempt.exclude(&mut self.sources, sender, !piece.is_starting);
        }
        let (((position, _), offset), id) = (attempt.rest, attempt.subject.recording_id());
        let claim = parts.core.and_then(|core| core.status().piece_claim(position));
        let end = may_take(LeadershipTermId(piece.leadership_term_id), claim);
        let (bytes, origin) = match (attempt.subject, attempt.request.zip(end)) {
            (Subject::Snapshot(_), _) => (piece.bytes, PieceOrigin::OtherStream),
            (_, Some((request, end))) => (cut(piece.bytes, &request, end), PieceOrigin::SameStream),
            (_, None) => return attempt.exclude(&mut self.sources, sender, false),
        };
        let write =
            archive_client::write_piece(parts.archive, id.0, position, offset, bytes, origin);
        attempt.writing = Some((Some(sender), write));
        self.sources.on_data(sender, now.mono);
    }

    /// Returns the amount of work done.
    pub(super) fn step(
        &mut self,
        parts: &mut Parts<'_>,
        survey: &mut Survey,
        is_urgent: bool,
        now: Now,
    ) -> usize {
        self.failures.retain(|id, end| {
            survey.get(id).is_some_and(|damage| damage.holes.iter().any(|hole| hole.1 == end))
        });
        if self.attempt.is_none() {
            let next = self.choose(parts, survey, now.mono);
            self.attempt = next.map(|(subject, hole)| self.begin(parts, subject, (hole, 0)));
        }
        let Some(mut attempt) = self.attempt.take() else { return 0 };
        let ((_, end), _) = attempt.rest;
        let mut done = 0;
        if let Some((sender, write)) = attempt.writing
            && let Some(outcome) = parts.archive.take(write)
        {
            done = 1;
            match outcome {
                Ok(PieceOutcome::Closed) => {
                    (self.closed_count, self.last_progress) = (self.closed_count + 1, now.mono);
                    survey.on_closed(attempt.subject.recording_id(), end);
                    return done;
                }
                Ok(PieceOutcome::Next { position, offset }) => {
                    self.last_progress = now.mono;
                    attempt = self.begin(parts, attempt.subject, ((position, end), offset));
                }
                result => {
                    attempt.writing = None;
                    sender.inspect(|&id| attempt.exclude(&mut self.sources, id, result.is_ok()));
                    attempt.answers.error = result.err().map(|error| error.to_string());
                }
            }
        }
        if attempt.ask(&mut self.sources, parts, now) {
            self.attempt = Some(attempt);
        } else {
            let Attempt { subject, rest: (hole, _), answers, .. } = attempt;
            self.failures.add((subject, hole), answers, is_urgent, now.mono);
            self.failures.report(parts);
        }
        done
    }

    /// The hole that has waited longest. Among new ones, the later parts of the log come first,
    /// because the member may need them, then the newer snapshots.
    fn choose(&self, parts: &Parts<'_>, survey: &Survey, now: Nanos) -> Option<(Subject, Range)> {
        let listed = survey.iter().filter(|(_, damage)| damage.is_listed);
        let holes = listed.filter_map(|(id, damage)| {
            let subject = subject_of(parts, id)?;
            Some(damage.holes.iter().map(move |&hole| (subject, hole)))
        });
        let retry_at = |&(subject, hole): &(Subject, Range)| self.failures.retry_at(subject, hole);
        let position = |(subject, hole): &(Subject, Range)| match subject {
            Subject::Log(_) => hole.1,
            Subject::Snapshot(entry) => entry.position,
        };
        let due = holes.flatten().filter(|it| retry_at(it) <= now);
        due.min_by_key(|it| (retry_at(it), Reverse(position(it))))
    }

    fn begin(&mut self, parts: &mut Parts<'_>, subject: Subject, rest: (Range, usize)) -> Attempt {
        let (((position, _), offset), cluster_id) = (rest, parts.settings.cluster_id);
        let request = |term: LeadershipTermId, snapshot_position, service_id| PieceRequest {
            position: position.0,
            leadership_term_id: term.0,
            snapshot_position,
            service_id,
            offset: i32::try_from(offset).unwrap_or(i32::MAX),
            member_id: parts.settings.own.id.0,
            cluster_id,
        };
        let (request, seed) = match subject {
            Subject::Snapshot(SnapshotEntry { term, position, service_id, .. }) => {
                (Some(request(term, position.0, service_id)), None)
            }
            Subject::Log(_) => {
                let claim = parts.core.and_then(|core| core.status().piece_claim(position));
                let seed = parts.log.and_then(|log| seed::frame_at(log, position, cluster_id));
                (claim.map(|claim| request(claim.term, OF_LOG, -1)), seed)
            }
        };
        let writing = seed.map(|frame| {
            let (id, origin) = (subject.recording_id().0, PieceOrigin::SameStream);
            (None, archive_client::write_piece(parts.archive, id, position, 0, &frame, origin))
        });
        // The members may have changed since the start.
        let listed = parts.settings.members.iter().map(|it| it.id);
        let mut members: Vec<_> = listed.filter(|&id| id != parts.settings.own.id).collect();
        members.sort_by_key(|&id| Reverse((self.last_answer_of(id), id)));
        self.sources.begin_round();
        Attempt { subject, rest, request, answers: Answers::new(&members), members, writing }
    }
}

/// What a recording holds; `None` if it cannot be repaired now.
fn subject_of(parts: &Parts<'_>, id: RecordingId) -> Option<Subject> {
    match parts.recording_log.valid_snapshot(id) {
        Some(entry) => Some(Subject::Snapshot(entry)),
        None => parts.core.map(|_| Subject::Log(id)),
    }
}

impl Attempt {
    fn is_answered_by(&self, piece: &Piece<'_>) -> bool {
        let of_piece = (piece.position, piece.offset, piece.leadership_term_id);
        let is_same = |request: &PieceRequest| {
            (request.position, request.offset, request.leadership_term_id) == of_piece
                && request.snapshot_position == piece.snapshot_position
                && request.service_id == piece.service_id
        };
        // A member that has timed out still counts, but none that has answered before.
        self.writing.is_none()
            && self.request.as_ref().is_some_and(is_same)
            && self.answers.is_open(MemberId(piece.member_id))
    }

    /// Stops asking a member for this piece. `is_lacking` means that it has none that fits.
    fn exclude(&mut self, sources: &mut Sources<MemberId>, member: MemberId, is_lacking: bool) {
        sources.end_turn(member);
        if is_lacking {
            self.answers.on_lacking(member);
        }
    }

    /// Sends the request if that is due. Returns false once no member is left to ask.
    fn ask(&self, sources: &mut Sources<MemberId>, parts: &mut Parts<'_>, now: Now) -> bool {
        if self.writing.is_some() {
            return true;
        }
        let Some(request) = self.request else { return false };
        let next = sources.poll(&self.members, now.mono);
        if let Next::Ask(member) = next {
            parts.peers.send_claim(now.mono);
            parts.peers.send_to(member, |buffer| request.encode(buffer));
        }
        next != Next::Exhausted
    }
}
