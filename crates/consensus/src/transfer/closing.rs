//! Prepares the orderly shutdown of a member, so that the cluster continues without a pause.
//!
//! A leader first hands over its leadership. Then the member that shuts down, whether it led or
//! followed, keeps running as a follower until the other members are a quorum without it. It does
//! not wait for members that are down.

use wire::time::{Nanos, Now};

use super::survey::Survey;
use super::{SEARCH_TIMEOUT, Transfers};
use crate::context::Context;
use crate::election::Election;
use crate::id::LeadershipTermId;

/// Minimum time for which a member keeps running after its hand-over. If its last answers to
/// clients were lost, its driver can retransmit them during this time. A client notices such a loss
/// at the driver's next heartbeat, which follows within 100 ms.
const LINGER: Nanos = Nanos::from_millis(250);
/// Longest time of the whole preparation: the search for a successor, and 2 s for the later steps.
pub(crate) const CLOSING_TIMEOUT: Nanos = Nanos(SEARCH_TIMEOUT.0 + Nanos::from_secs(2).0);

#[derive(Clone, Copy, Debug)]
pub(super) struct Closing {
    began: Nanos,
    /// The last term in which this member tried to hand over. It tries once in each term.
    attempted_in: Option<LeadershipTermId>,
    pub(super) is_done: bool,
}

impl Transfers {
    /// Begins to prepare an orderly shutdown of this member. Further calls have no effect.
    pub(crate) fn prepare_to_close(&mut self, now: Now) {
        if !self.is_active() {
            self.survey = Survey::new(now.mono);
        }
        let closing = Closing { began: now.mono, attempted_in: None, is_done: false };
        self.closing.get_or_insert(closing);
    }

    pub(super) fn advance_closing(&mut self, ctx: &Context, election: &Election) {
        let Some(mut closing) = self.closing.filter(|closing| !closing.is_done) else {
            return;
        };
        let (now, term) = (ctx.mono(), ctx.leadership.term);
        let search_end = closing.began + SEARCH_TIMEOUT;
        if election.leads() && !self.is_under_way() && closing.attempted_in != Some(term) {
            closing.attempted_in = Some(term);
            self.begin_attempt(ctx, None, search_end);
        }
        let is_waiting = self.is_under_way()
            || self.last_hand_over.is_some_and(|(_, at)| now < at + LINGER)
            || now < search_end && self.is_needed_for_quorum(ctx, election);
        closing.is_done = !is_waiting || closing.began + CLOSING_TIMEOUT <= now;
        self.closing = Some(closing);
    }

    /// Whether this member should keep running: the other members that have caught up are not a
    /// quorum yet, but may soon be one. False for a leader that could not hand over, because its
    /// shutdown interrupts the cluster in any case.
    fn is_needed_for_quorum(&self, ctx: &Context, election: &Election) -> bool {
        let survey = &self.survey;
        !election.leads()
            && ctx.is_voter()
            && !ctx.is_retired()
            && ctx.control.termination.is_none()
            && survey.may_others_form_quorum(ctx)
            && survey.caught_up_count(ctx) < ctx.config.quorum()
    }
}
