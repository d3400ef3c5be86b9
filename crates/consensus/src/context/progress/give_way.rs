//! The rule: a leader gives way once its work has waited for its limit while another member was
//! ahead, if a quorum is able without it. The rule does not ask which member is at fault.

use wire::cluster::progress::{ABLE, IN_SERVICE, ProgressReport, Rank, StallCause};
use wire::time::Nanos;

use super::lateness::{Lateness, Work};
use super::reports::has_flag;
use super::{Phase, ProgressRule, Step};
use crate::context::Context;
use crate::context::members::Member;
use crate::context::waits::Wait;
use crate::id::LeadershipTermId;

/// The last time that this member gave way.
#[derive(Clone, Copy, Debug)]
pub(super) struct GaveWay {
    /// The term that it led.
    pub(super) term: LeadershipTermId,
    pub(super) cause: StallCause,
    pub(super) at: Nanos,
    /// Whether it has completed an election since.
    pub(super) is_back: bool,
}

impl Context {
    /// Whether this member leads and has to give way now. If so, it notes that it does.
    pub(crate) fn gives_way(&mut self, phase: &Phase) -> bool {
        let Step::Leader { has_replicated_base, .. } = phase.step else { return false };
        let (term, at) = (self.leadership.term, self.mono());
        let cause = if self.control.termination.is_some() {
            return false;
        } else if self.progress.state_differs() && has_replicated_base {
            StallCause::StateDiffers
        } else if let Some(work) = self.late_work(has_replicated_base) {
            self.progress.brake.on_gave_way(term.0, work);
            self.cause_of(work)
        } else {
            return false;
        };
        // The next report tells the brakes of the other members which work has waited.
        self.progress.stall.0 = cause;
        self.progress.gave_way = Some(GaveWay { term, cause, at, is_back: false });
        self.progress.give_way_count += 1;
        self.progress.lateness[Work::Commit as usize] = Lateness::default();
        true
    }

    /// Called when a leader cannot create or record its log in its election. That counts as giving
    /// way. Otherwise its voters would wait for it, and it would win again.
    pub(crate) fn on_log_failure(&mut self) {
        let is_out_of_memory = self.progress.observation.is_out_of_memory;
        let cause = if is_out_of_memory { StallCause::SharedMemory } else { StallCause::Recording };
        let (term, at) = (self.leadership.term, self.mono());
        self.progress.gave_way = Some(GaveWay { term, cause, at, is_back: false });
    }

    /// Updates the lateness of each kind of work, and releases the brake after relief.
    pub(super) fn measure_lateness(&mut self, phase: &Phase) {
        let (usual, span) = (self.wait(Wait::UsualLag), self.progress.span);
        for work in Work::ALL {
            let (age, limit) = (self.age_of(work), self.braked_limit(work));
            let is_behind = age >= usual && self.peers().any(|it| self.is_ahead(it, work));
            let lateness = &mut self.progress.lateness[work as usize];
            lateness.observe(age, usual, is_behind, span);
            lateness.cap(limit.unwrap_or_default());
        }
        let is_prompt = |it: &ProgressReport| {
            has_flag(it, IN_SERVICE)
                && has_flag(it, ABLE)
                && it.stall == StallCause::None
                && it.commit_wait_ns < usual.0
        };
        let report = match phase.step {
            Step::Leader { .. } => self.progress.sent.as_ref().map(|(report, _)| report),
            _ => self.leader_report(),
        };
        let is_served = report.map_or(phase.is_in_service, is_prompt);
        self.progress.relief.observe(is_served.then_some(self.leadership.term.0), span);
        if self.progress.relief.duration >= self.wait(Wait::ServiceStall) {
            self.progress.brake.on_relief();
        }
    }

    fn braked_limit(&self, work: Work) -> Option<Nanos> {
        let is_joining = work == Work::Commit
            && self.log.terms.records().last().is_none_or(|it| self.log.committed() <= it.base);
        let joins = if is_joining { self.wait(Wait::JoinSyncs) } else { Nanos(0) };
        self.progress.brake.apply(work, self.limit_of(work)).map(|limit| limit + joins)
    }

    /// The work for which this leader has to give way now.
    fn late_work(&self, has_replicated_base: bool) -> Option<Work> {
        // A member wins in spite of its stall if no other log is long enough. If it gave way at
        // once, that would stay so.
        let copy_time = self.progress.measures.first_replication.duration;
        let is_copying = !has_replicated_base && copy_time < self.wait(Wait::Stall);
        let is_late = |&work: &Work| {
            if !self.progress.follows(ProgressRule::StayAmongEquals) {
                return self.age_of(work) >= self.limit_of(work);
            }
            let lateness = &self.progress.lateness[work as usize];
            self.braked_limit(work).is_some_and(|limit| lateness.has_reached(limit))
                && self.peers().any(|it| self.is_ahead(it, work) && self.could_lead(it))
        };
        let may_go = !is_copying
            && self.config.appointed_leader.is_none()
            && self.progress.follows(ProgressRule::GiveWay);
        Work::ALL.into_iter().filter(|_| may_go).find(is_late)
    }

    /// Whether a member is able, and does not still have this member's `work` before it.
    fn is_ahead(&self, member: &Member, work: Work) -> bool {
        let (recorded, measures) = (self.log.recorded, &self.progress.measures);
        let is_beyond = match (work, self.report_of(member.id)) {
            (Work::Disk, Some(it)) if self.awaits_sync() => it.log_position > recorded.0,
            (Work::Disk, None) => member.acknowledged > Some(recorded),
            // The others have no part in a snapshot that this member writes alone.
            (Work::Service, _) if self.is_behind_by_own_snapshot() => false,
            (Work::Service, report) => report.is_some_and(|it| {
                it.rank < Rank::Behind && it.service_position >= measures.service_position.0
            }),
            _ => true,
        };
        is_beyond && self.is_peer_able(member)
    }

    fn is_behind_by_own_snapshot(&self) -> bool {
        self.control.follower_snapshot.has_begun() && self.progress.measures.catch_up_time.0 > 0
    }

    /// A member without reports counts as able while it is heard.
    fn is_peer_able(&self, member: &Member) -> bool {
        self.report_of(member.id).map_or_else(|| self.is_silent(member), |it| has_flag(it, ABLE))
    }

    fn able_peer_count(&self) -> usize {
        self.peers().filter(|it| self.is_peer_able(it)).count()
    }

    /// Whether a member reports that it hears a quorum of able members without this one.
    pub(super) fn hears_able_quorum(&self, report: &ProgressReport) -> bool {
        usize::try_from(report.able_count).is_ok_and(|it| it >= self.config.quorum())
    }

    /// Whether enough followers for a quorum would record the log if it reached them. This member
    /// may not hear all of them.
    pub(super) fn could_followers_record(&self) -> bool {
        self.able_peer_count() + 1 >= self.config.quorum()
            || self.reports().any(|it| self.hears_able_quorum(it))
    }

    /// Whether a member is not stalled, and a quorum is able without this one.
    fn could_lead(&self, member: &Member) -> bool {
        self.rank_of(member.id) < Rank::Stalled
            && (self.able_peer_count() >= self.config.quorum()
                || self.report_of(member.id).is_some_and(|it| self.hears_able_quorum(it)))
    }
}
