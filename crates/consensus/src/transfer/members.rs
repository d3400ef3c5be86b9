//! The hand-over that puts the wanted members in force (see [`crate::membership::change`]).
//!
//! It has the steps of any transfer, so no message is lost. The leader is its own successor, unless
//! it is the member that leaves.

use wire::cluster::progress::Rank;
use wire::time::Nanos;

use super::{Attempt, SEARCH_TIMEOUT, Transfers};
use crate::context::Context;
use crate::election::Election;
use crate::id::MemberId;
use crate::interface::transfer_error::TransferError;

/// The time between two attempts. Each one that fails may have paused the clients.
const RETRY_PAUSE: Nanos = Nanos::from_secs(2);

impl Transfers {
    /// Returns the successor once the new members, and a majority of the old and of the wanted
    /// ones, have caught up.
    pub(super) fn find_changing_successor(
        &self,
        ctx: &Context,
        attempt: &Attempt,
    ) -> Result<Option<MemberId>, TransferError> {
        let wanted = ctx.wanted.as_ref().filter(|_| ctx.is_change_pending());
        let wanted =
            &wanted.filter(|_| self.closing.is_none()).ok_or(TransferError::Behind)?.members;
        let is_ready = |id: &MemberId| *id == ctx.id() || self.survey.is_ready(ctx, *id);
        let has_majority =
            |ids: &[MemberId]| ids.iter().filter(|id| is_ready(id)).count() > ids.len() / 2;
        let may_begin = has_majority(wanted)
            && has_majority(&ctx.config.members)
            && ctx.joiners().all(|id| is_ready(&id));
        let successor = if ctx.is_wanted(ctx.id()) {
            Some(ctx.id())
        } else {
            let able = |id: &MemberId| is_ready(id) && ctx.rank_of(*id) < Rank::Stalled;
            let staying = ctx.members.others().filter(|&id| ctx.is_wanted(id));
            staying.filter(able).min_by_key(|&id| ctx.rank_of(id))
        };
        match successor.filter(|_| may_begin) {
            None if attempt.deadline <= ctx.mono() => Err(TransferError::Behind),
            successor => Ok(successor),
        }
    }
}

impl Transfers {
    /// As the leader: begins the hand-over, if the log wants other members and these keep up.
    pub(super) fn begin_change_if_due(&mut self, ctx: &Context, election: &Election) {
        let now = ctx.mono();
        let is_due = ctx.is_change_pending()
            && matches!(election, Election::Leader(it) if it.settled_at.is_some())
            && election.leads()
            && !self.is_active()
            && self.change_ended_at.is_none_or(|at| at + RETRY_PAUSE <= now)
            && ctx.joiners().all(|id| ctx.is_sound(id, election));
        if is_due {
            self.begin_attempt(ctx, None, now + SEARCH_TIMEOUT);
            if let Some(attempt) = &mut self.attempt {
                attempt.changes_members = true;
            }
        }
    }

    /// Ends the hand-over of a change. The next one follows at once if this one has succeeded.
    pub(super) fn end_change(&mut self, ctx: &Context) {
        self.change_ended_at = ctx.is_change_pending().then(|| ctx.mono());
    }
}
