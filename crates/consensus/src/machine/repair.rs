//! Applies the reports of the agent about [holes](crate::repair) and their repair.

use wire::position::Position;
use wire::time::Now;

use crate::context::Context;
use crate::election::{self, Election, canvass, loss};
use crate::id::{LeadershipTermId, MemberId};
use crate::machine::Consensus;
use crate::repair::{Hole, PieceClaim, RepairRule};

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
