//! A leader that serves, but does not reach an able member, transfers its leadership.
//!
//! Nothing shows which end of a link is at fault, so another leader has to try. No client waits
//! meanwhile, so there is time for a transfer, which loses no answer.

use core::cmp::Reverse;

use wire::cluster::progress::{ABLE, IN_SERVICE, ProgressReport, Rank, StallCause};
use wire::position::Position;
use wire::time::Nanos;

use super::ProgressRule;
use super::lag::Standstill;
use super::reports::has_flag;
use crate::context::Context;
use crate::context::waits::Wait;
use crate::id::MemberId;
use crate::machine::Consensus;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Exclusion {
    /// As the leader: the time in which a member was kept out, less the time in which none was.
    duration: Nanos,
    /// The successor of the last transfer that this leader has begun for that reason.
    tried: Option<MemberId>,
    /// The transfers that this member has made for that reason, since all members were sound.
    pub(super) transfers: u32,
    all_sound: Standstill,
    /// A commit position that is older than any report that counts; the next one, and its time.
    commits: (Position, Position, Nanos),
}

impl Consensus {
    pub(super) fn transfer_if_member_is_kept_out(&mut self) {
        let (ctx, span) = (&self.ctx, self.ctx.progress.span);
        let Exclusion { mut duration, mut tried, mut transfers, mut all_sound, mut commits } =
            ctx.progress.exclusion;
        if ctx.mono() >= commits.2 + ctx.wait(Wait::ReportSilence) {
            commits = (commits.1, ctx.log.committed(), ctx.mono());
        }
        let is_over =
            transfers > 0 && self.status().health().sound_members == Some(ctx.members.len());
        all_sound.observe(is_over.then_some(0), span);
        // A member that gets no log needs a stall timeout to find that out.
        if all_sound.duration.0 >= 2 * ctx.wait(Wait::Stall).0 {
            transfers = 0;
        }
        duration = match self.leads() && ctx.progress.follows(ProgressRule::TransferForKeptOut) {
            true if ctx.is_member_kept_out(|it| ctx.is_served(it)) => duration + span,
            true => Nanos(0).max(duration - span),
            false => Nanos(0),
        };
        if tried.is_some() && !self.leads() {
            (tried, transfers) = (None, transfers.saturating_add(1));
        }
        if duration >= ctx.wait(Wait::KeptOut { transfers })
            && ctx.is_member_kept_out(|it| ctx.is_served(it) || ctx.has_caught_up(it))
            && let Some(successor) = ctx.best_connected_follower()
        {
            (duration, tried) = (Nanos(0), Some(successor));
            self.transfer_leadership(Some(successor), self.ctx.now);
        }
        self.ctx.progress.exclusion = Exclusion { duration, tried, transfers, all_sound, commits };
    }
}

impl Context {
    /// Whether this leader transfers for members that it keeps out, and those would complete the
    /// quorum of its successor. They cannot catch up before the transfer.
    pub(crate) fn has_quorum_with_kept_out(&self) -> bool {
        self.progress.exclusion.tried.is_some() && self.could_followers_record()
    }

    fn is_served(&self, report: &ProgressReport) -> bool {
        report.leader_member_id == self.id().0 && report.stall != StallCause::Reception
    }

    /// A member reports `Reception` for a while after it has got the log. While the log grows,
    /// even the report of a member that follows it is behind.
    fn has_caught_up(&self, report: &ProgressReport) -> bool {
        let is_live = has_flag(report, IN_SERVICE);
        let due = if is_live { self.progress.exclusion.commits.0 } else { self.log.committed() };
        report.leader_member_id == self.id().0 && report.log_position >= due.0
    }

    fn best_connected_follower(&self) -> Option<MemberId> {
        let fit = self.reports().filter(|it| self.is_served(it) && it.rank < Rank::Behind);
        // A follower may be fit, and yet too slow for a transfer.
        let has_failed = |id| self.progress.exclusion.tried == Some(MemberId(id));
        fit.min_by_key(|it| (has_failed(it.member_id), Reverse(it.able_count), it.rank))
            .map(|it| MemberId(it.member_id))
    }

    /// Whether an able member has contact with another one, but does not get this leader's log.
    fn is_member_kept_out(&self, is_served: impl Fn(&ProgressReport) -> bool) -> bool {
        let heard = self.reports().filter(|it| has_flag(it, ABLE)).count();
        let shows_one = |it: &ProgressReport| {
            usize::try_from(it.able_count).is_ok_and(|count| count > heard)
                || has_flag(it, ABLE) && it.able_count > 1 && !is_served(it)
        };
        // A change of members keeps some out on purpose.
        let is_changing = |id| self.members.has_other_member_list(id) || self.is_newcomer(id);
        self.reports().any(shows_one) && !self.members.others().any(is_changing)
    }
}
