//! How long a follower waits for a silent leader before it begins an election.
//!
//! Normally the follower waits for the heartbeat timeout. The wait is much shorter if the leader's
//! host refuses messages to the leader. A host refuses messages when no socket is bound to their
//! port, so the leader's process has probably ended.

use wire::time::Nanos;

use super::{Follower, Step};
use crate::context::Context;
use crate::context::waits::Wait;
use crate::id::LeadershipTermId;

impl Follower {
    /// Whether a canvass position of the leader means that the leader no longer leads.
    ///
    /// Members send canvass positions in elections, so the leader has probably begun one. But a
    /// leader that still leads also sends them, as its answer to leaders of older terms (rule V3 in
    /// docs/internals/election.md). If this member led an older term, such a message may arrive
    /// late, when this member already follows the sender. So the result is true only if the leader
    /// has also sent no heartbeats for a while. It is always false if the message's `log_term` is
    /// below the leader's term: the message was then sent before the leader won that term.
    pub(super) fn has_leader_left(&self, ctx: &Context, log_term: LeadershipTermId) -> bool {
        let timeout = ctx.wait(Wait::CanvassingLeader);
        log_term >= self.term && self.last_message_at + timeout <= ctx.mono()
    }

    /// Whether the leader's host refuses messages to the leader. A refusal counts only if it came
    /// after the leader's last message, or less than a heartbeat interval before that message: the
    /// leader's last message may have been on its way when the leader's process ended.
    pub(super) fn is_leader_unreachable(&self, ctx: &Context) -> bool {
        let interval = ctx.wait(Wait::HeartbeatInterval);
        self.unreachable_at.is_some_and(|at| at + interval > self.last_message_at)
    }

    /// The time at which this member begins an election if the leader stays silent. `Nanos::MAX`
    /// while this member is terminating, because it then elects no other leader.
    pub(super) fn leader_deadline(&self, ctx: &Context) -> Nanos {
        if self.is_terminating(ctx) {
            return Nanos::MAX;
        }
        let wait = match self.is_leader_unreachable(ctx) {
            false => Wait::Heartbeat,
            // An earlier refusal has already made this member begin an election in this term, but
            // the leader was still running.
            true if ctx.leadership.unreachable_term == Some(self.term) => {
                Wait::UnreachableRunningLeader
            }
            true => Wait::UnreachableLeader,
        };
        self.last_message_at + ctx.wait(wait)
    }

    /// When the next report of the append position is due, or when this member begins an election
    /// because the leader is silent, whichever is earlier. `None` until this member's election is
    /// complete.
    pub(crate) fn tick_due(&self, ctx: &Context) -> Option<Nanos> {
        let interval = ctx.wait(Wait::HeartbeatInterval);
        let report = self.last_report.map_or_else(|| ctx.mono(), |(_, last)| last + interval);
        let is_election_complete = matches!(self.step, Step::Following);
        is_election_complete.then(|| report.min(self.leader_deadline(ctx)))
    }
}
