//! Holes in the recording of the log, and the pieces that fill them: rules R1 to R6 of
//! docs/internals/election.md.
//!
//! A hole is a range whose frames are damaged or missing. The log keeps its length and its term
//! records, so the member still knows which entries it has acknowledged, and may vote. The agent
//! fetches the missing bytes from other members. The core only decides what the member may do
//! meanwhile, and which bytes fit.

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Now;

use crate::context::Context;
use crate::election::{self, Election, canvass};
use crate::interface::action::{ArchiveAction, Persist};
use crate::interface::id::{LeadershipTermId, MemberId};
use crate::log::loss::{self, Loss};
use crate::log::term::TermRecord;
use crate::{Consensus, Rules};

/// No frame is longer than a datagram.
const FRAME_BYTES_MAX: i64 = 64 * 1024;

/// A range of the log's recording that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hole {
    /// Where the first damaged frame begins.
    pub from: Position,
    /// Where the next intact frame begins, or the recording ends.
    pub to: Position,
}

impl Hole {
    /// The hole from `from` up to, but without, `to`.
    #[must_use]
    pub const fn new(from: Position, to: Position) -> Self {
        Self { from, to }
    }
}

/// What a member's log has at a position: see [`crate::Status::piece_claim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceClaim {
    /// The leadership term of the entry at the position.
    pub term: LeadershipTermId,
    /// Where that term ends in the recorded log.
    pub end: Position,
    /// The number of truncations that the member has begun since its start.
    pub cuts: u64,
    /// Whether no other term follows in the log.
    is_last: bool,
}

/// Decides whether a source may send the bytes that it has read for an asker whose log has `term`
/// there (R5). `before` and `after` are its claims before it began to read and after it has read.
/// Returns the log position at which the source has to cut the piece.
#[must_use]
pub fn may_give(
    term: LeadershipTermId,
    before: Option<PieceClaim>,
    after: Option<PieceClaim>,
) -> Option<Position> {
    let (before, after) = (before?, after?);
    let is_same = before.term == term && after.term == term && before.cuts == after.cuts;
    is_same.then_some(before.end.min(after.end))
}

/// Decides whether an asker may write a piece of `term` (R5). `own` is its claim now. Returns the
/// log position at which the asker has to cut the piece, because the term may end earlier in its
/// log than in that of the source.
///
/// The last term has no such limit: the recording may end within the frame that the piece repairs.
#[must_use]
pub fn may_take(term: LeadershipTermId, own: Option<PieceClaim>) -> Option<Position> {
    let own = own.filter(|own| own.term == term)?;
    Some(if own.is_last { Position(i64::MAX) } else { own.end })
}

/// A rule for holes. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairRule {
    /// R1: nothing is truncated because of a hole.
    KeepLog,
    /// R2: a member votes with the whole end of its log.
    VoteWithWholeEnd,
    /// R3: a member with a needed hole is no candidate.
    StandBack,
    /// R4: it acknowledges nothing from the hole on.
    NoAcknowledgement,
    /// R5: a piece has the term that the asker's log has at its position.
    SameTerm,
    /// R6: a hole is given up only under an elected leader.
    GiveUpUnderLeader,
}

/// The holes of this member's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holes {
    /// Ascending, and none is empty.
    pub(crate) ranges: Vec<Hole>,
    cuts: u64,
    /// The end that the archive has found while the log was being closed.
    pub(crate) repaired_end: Option<Position>,
    /// A term record that was dropped at the start (P3), although it begins so close to the end of
    /// the log that it would be valid if the last frame were longer than it seems.
    doubtful_term: Option<TermRecord>,
    switched_off: Option<RepairRule>,
}

impl Holes {
    /// The state at the start, with the stored term records and the end of the recording.
    pub(crate) fn new(terms: &[TermRecord], recorded: Position) -> Self {
        let is_near =
            |it: &&TermRecord| (1..FRAME_BYTES_MAX).contains(&it.base.0.saturating_sub(recorded.0));
        let doubtful_term = terms.iter().filter(is_near).max_by_key(|it| it.term).copied();
        Self { doubtful_term, ..Self::default() }
    }

    pub(crate) fn follows(&self, rule: RepairRule) -> bool {
        !Rules::ARE_SWITCHABLE || self.switched_off != Some(rule)
    }

    /// Forgets what lay beyond `end`, where the recording was truncated.
    pub(crate) fn on_truncated(&mut self, end: Position) {
        self.ranges.retain_mut(|hole| {
            hole.to = hole.to.min(end);
            hole.from < hole.to
        });
    }
}

impl Consensus {
    pub(crate) fn set_holes(&mut self, now: Now, holes: &[Hole]) {
        let ctx = &mut self.ctx;
        ctx.now = now;
        let had_needed_hole = ctx.needed_hole().is_some();
        ctx.holes.ranges.clear();
        ctx.holes.ranges.extend(holes.iter().filter(|hole| hole.from < hole.to));
        ctx.holes.ranges.sort_unstable_by_key(|hole| hole.from);
        if !ctx.holes.follows(RepairRule::KeepLog) {
            if let Some(hole) = core::mem::take(&mut ctx.holes.ranges).first() {
                self.cut_at(hole.from);
            }
            return;
        }
        if matches!(self.election, Election::Starting) {
            ctx.cancel_cut_at_hole();
            ctx.record_doubtful_term();
        }
        let election = core::mem::replace(&mut self.election, Election::Halted);
        self.election = match (had_needed_hole, ctx.needed_hole().is_some()) {
            _ if ctx.halt.is_some() => election,
            (false, true) => on_needed_hole(election, ctx),
            (true, false) => on_repaired(election, ctx),
            _ => election,
        };
    }

    /// Has no effect while the log is open, or if entries that are committed here would lie beyond
    /// `end`.
    pub(crate) fn on_repaired_end(&mut self, now: Now, end: Position) {
        let ctx = &mut self.ctx;
        ctx.now = now;
        match &self.election {
            _ if end < ctx.log.protected_position().min(ctx.log.recorded) => {}
            Election::Init => ctx.holes.repaired_end = Some(end),
            Election::Follower(follower) if !follower.awaits_repair() => {}
            Election::Leader(_) | Election::Truncation(_) | Election::Halted => {}
            _ => {
                ctx.log.recorded = end;
                ctx.drop_terms_past_end();
            }
        }
    }

    pub(crate) fn piece_claim(&self, position: Position) -> Option<PieceClaim> {
        let (log, holes) = (&self.ctx.log, &self.ctx.holes);
        let is_unsettled = matches!(self.election, Election::Truncation(_) | Election::Halted);
        if is_unsettled || self.ctx.halt.is_some() || position >= log.recorded {
            return None;
        }
        let records = log.terms.records();
        let count = records.partition_point(|record| record.base <= position);
        let (mut term, mut next) = (records.get(count.checked_sub(1)?)?.term, records.get(count));
        if !holes.follows(RepairRule::SameTerm) {
            (term, next) = (LeadershipTermId(0), None);
        }
        let end = next.map_or(log.recorded, |next| next.base.min(log.recorded));
        Some(PieceClaim { term, end, cuts: holes.cuts, is_last: next.is_none() })
    }

    pub(crate) fn awaited_leader(&self) -> Option<MemberId> {
        let waits = matches!(&self.election, Election::Follower(it) if it.awaits_repair());
        self.ctx.leadership.leader.filter(|_| waits)
    }

    /// Does nothing without an awaited leader (R6).
    pub(crate) fn give_up_hole(&mut self, now: Now) {
        self.ctx.now = now;
        let may_give_up = self.awaited_leader().is_some()
            || !self.ctx.holes.follows(RepairRule::GiveUpUnderLeader);
        if let Some(hole) = self.ctx.needed_hole().filter(|_| may_give_up) {
            self.cut_at(hole.from);
        }
    }

    /// Switches a rule off, for tests.
    pub const fn switch_off_for_repair(&mut self, rule: RepairRule) {
        self.ctx.holes.switched_off = Some(rule);
    }

    fn cut_at(&mut self, position: Position) {
        let election = core::mem::replace(&mut self.election, Election::Halted);
        self.election = loss::on_corruption(election, &mut self.ctx, position);
    }
}

/// Ends what a member with a needed hole may not do (R3, R4).
fn on_needed_hole(election: Election, ctx: &mut Context) -> Election {
    match election {
        Election::Leader(_) | Election::Follower(_) => election::restart(ctx),
        Election::Nominate(_) | Election::CandidateBallot(_) => canvass::enter(ctx),
        other => other,
    }
}

/// Goes on after the last needed hole is gone. The elections that failed meanwhile do not show that
/// timeouts are too short.
fn on_repaired(election: Election, ctx: &mut Context) -> Election {
    ctx.waits.forget_failures();
    match election {
        Election::Follower(follower) if follower.awaits_repair() => canvass::enter(ctx),
        Election::Canvass(_) if ctx.members.len() == 1 => election::begin(ctx),
        other => other,
    }
}

impl Context {
    pub(crate) fn needed_hole(&self) -> Option<Hole> {
        let done = self.log.position.min(self.log.committed());
        self.holes.ranges.iter().find(|hole| hole.to > done).copied()
    }

    /// Whether a needed hole reaches the end of the log.
    pub(crate) fn is_end_damaged(&self) -> bool {
        self.needed_hole().is_some()
            && self.holes.ranges.last().is_some_and(|hole| hole.to >= self.log.recorded)
    }

    /// Whether this member is no candidate because of a hole, and hinders no other one (R3).
    /// The same holds while its services load their snapshot.
    pub(crate) fn stands_back(&self) -> bool {
        self.needed_hole().is_some() && self.holes.follows(RepairRule::StandBack)
            || self.control.state == crate::ModuleState::Init && self.counters.elections > 0
    }

    /// The hole from which on this member acknowledges nothing (R4).
    pub(crate) fn unacknowledged_hole(&self) -> Option<Hole> {
        self.needed_hole().filter(|_| self.holes.follows(RepairRule::NoAcknowledgement))
    }

    /// The log with which this member compares that of a candidate (R2).
    pub(crate) fn voting_log(&self) -> (LeadershipTermId, Position) {
        match self.needed_hole() {
            Some(hole) if !self.holes.follows(RepairRule::VoteWithWholeEnd) => {
                let record = self.log.terms.records().iter().rfind(|it| it.base <= hole.from);
                (record.map_or(LeadershipTermId::NONE, |it| it.term), hole.from)
            }
            _ => self.own_log(),
        }
    }

    /// Begins to truncate the recording. The log must be closed.
    pub(crate) fn truncate(&mut self, position: Position) {
        self.holes.cuts += 1;
        self.out.archive(ArchiveAction::Truncate { position });
    }

    /// Cancels a stored truncation at a hole, which an earlier run has decided but not carried out
    /// (R1). If the log still has all that the member had acknowledged, nothing is lost.
    fn cancel_cut_at_hole(&mut self) {
        let is_in_hole = |cut| self.holes.ranges.iter().any(|it| (it.from..it.to).contains(&cut));
        let Some(loss) = self.loss.filter(|loss| loss.cut.is_some_and(is_in_hole)) else { return };
        let is_whole = self.own_log() >= (loss.term, loss.acknowledged);
        self.loss = (!is_whole).then_some(Loss { cut: None, ..loss });
        self.counters.regains += u64::from(is_whole);
        self.out.persist(self.loss.map_or(Persist::Regained, Persist::Loss));
    }

    /// If a hole reaches the end of the log, that end may lie within the last frame. A term record
    /// that was dropped at the start may then have been valid, and acknowledged, so it counts as
    /// lost (H1). If all members form the quorum, the others have that record too.
    fn record_doubtful_term(&mut self) {
        let is_lost =
            self.is_end_damaged() && self.members.others().count() >= self.config.quorum();
        if let Some(TermRecord { term, base }) = self.holes.doubtful_term.take_if(|_| is_lost) {
            let loss = Loss { cut: None, term, acknowledged: base };
            let loss = self.loss.map_or(loss, |known| known.and(loss));
            self.loss = Some(loss);
            self.counters.losses += 1;
            self.out.persist(Persist::Loss(loss));
        }
    }
}
