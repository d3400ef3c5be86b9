//! Passes observations and reports to [`progress`](crate::context::progress), and begins the
//! elections that follow from them.

use wire::cluster::progress::{GAVE_WAY, ProgressReport};
use wire::time::Now;

use super::Consensus;
use super::status::Status;
use crate::context::progress::{Health, PeerProgress, ProgressRule};
use crate::election::{self, Election, older_copy};
use crate::id::MemberId;
use crate::interface::observation::Observation;

impl Consensus {
    pub(super) fn on_observation(&mut self, observation: &Observation, now: Now) {
        let ctx = &mut self.ctx;
        ctx.now = now;
        if ctx.halt.is_some() {
            return;
        }
        ctx.assert_invariants(&self.election);
        let mut phase = self.election.phase(ctx);
        ctx.observe(observation, &phase);
        ctx.remember_synced_entries(&self.election);
        if ctx.gives_way(&phase) {
            let before = self.election.state();
            self.election = election::restart(ctx);
            ctx.waits.on_transition(before, self.election.state());
            phase = self.election.phase(ctx);
        }
        ctx.update_rank(&phase);
        ctx.prepare_report(&phase);
    }

    pub(super) fn on_progress_report(&mut self, report: &ProgressReport, now: Now) {
        let (ctx, from) = (&mut self.ctx, MemberId(report.member_id));
        ctx.now = now;
        if !ctx.members.is_peer(from) {
            ctx.counters.refused += 1;
            return;
        }
        ctx.on_report(report);
        let election = core::mem::replace(&mut self.election, Election::Halted);
        self.election = older_copy::on_reminder(election, ctx, report);
        if report.flags & GAVE_WAY == 0 {
            return;
        }
        // This spares the followers the heartbeat timeout.
        let has_leader_left = report.leadership_term_id == ctx.leadership.term.0
            && ctx.leadership.leader == Some(from)
            && matches!(self.election, Election::Follower(_));
        if has_leader_left && ctx.control.termination.is_none() && ctx.halt.is_none() {
            self.election = election::restart(ctx);
        }
        // And this spares its voters the timeout of the ballot.
        if report.leadership_term_id == ctx.votes.candidate().0
            && matches!(self.election, Election::FollowerBallot(_))
        {
            self.election = election::leave_ballot(ctx);
        }
    }

    /// Calls `send` for each other member, if a report is due. Returns the number of calls. The
    /// agent sets the cluster id, and may drop a report.
    ///
    /// Unlike other messages, reports do not wait for durable records: they promise nothing, and
    /// the others must learn it if this member's disk hangs.
    pub fn drain_progress_reports(&mut self, send: impl FnMut(MemberId, ProgressReport)) -> usize {
        self.ctx.drain_reports(send)
    }

    /// Switches a rule off, for tests.
    pub fn switch_off(&mut self, rule: ProgressRule) {
        self.ctx.progress.switch_off(rule);
    }
}

impl Status<'_> {
    /// What this member knows of its own progress, and of that of the cluster.
    #[must_use]
    pub fn health(self) -> Health {
        self.core.ctx.health(&self.core.election.phase(&self.core.ctx))
    }

    /// What this member knows of the progress of each other member, also of one that joins or
    /// leaves.
    pub fn peers_progress(self) -> impl Iterator<Item = PeerProgress> {
        self.core.ctx.peers_progress()
    }
}
