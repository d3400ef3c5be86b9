//! A stalled leader gives way if the other members could do better.

use wire::cluster::progress::{ABLE, ProgressReport, Rank, StallCause};
use wire::time::Nanos;

use super::ProgressRule;
use super::lag::Others;
use super::reports::has_flag;
use crate::Consensus;
use crate::context::Context;
use crate::election::leader::Leader;
use crate::election::{self, Election};
use crate::id::LeadershipTermId;
use crate::member::Member;
use crate::waits::Wait;

/// Clients can cause a lack of shared memory and failed ingress on every leader in turn. So a
/// member gives way for these causes only once in this time.
const CLIENT_CAUSE_INTERVAL: Nanos = Nanos::from_secs(30);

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

impl Consensus {
    pub(super) fn give_way_if_stalled(&mut self) {
        let (Election::Leader(leader), ctx) = (&self.election, &mut self.ctx) else { return };
        let Some(cause) = ctx.reason_to_give_way(leader) else { return };
        let (term, at) = (ctx.leadership.term, ctx.mono());
        ctx.progress.gave_way = Some(GaveWay { term, cause, at, is_back: false });
        ctx.progress.give_way_count += 1;
        let before = self.election.state();
        self.election = election::restart(ctx);
        ctx.waits.on_transition(before, self.election.state());
    }
}

impl Context {
    fn reason_to_give_way(&self, leader: &Leader) -> Option<StallCause> {
        let (progress, measures) = (&self.progress, &self.progress.measures);
        if self.control.termination.is_some() {
            return None;
        }
        if progress.state_differs() {
            // This member has won because no other log was long enough. Once a quorum has its log,
            // another member can win.
            return leader.has_replicated_base().then_some(StallCause::StateDiffers);
        }
        let (timeout, service_timeout) = (self.wait(Wait::Stall), self.wait(Wait::ServiceStall));
        let is_hung = measures.service_standstill.duration >= service_timeout;
        let service = if is_hung { StallCause::Service } else { StallCause::SlowService };
        let is_rare = |cause| {
            let last = progress.gave_way.filter(|last| last.cause == cause);
            last.is_none_or(|last| last.at + CLIENT_CAUSE_INTERVAL <= self.mono())
        };
        let (memory, ingress) = (StallCause::SharedMemory, StallCause::Ingress);
        // A service that lags on all members holds up the log too.
        let is_unreplicated =
            measures.replication.duration >= self.wait(Wait::Replication) && self.keeps_up();
        let reasons = [
            (
                StallCause::Recording,
                ProgressRule::GiveWayForRecording,
                measures.disk_deficit.0 >= timeout,
            ),
            (
                service,
                ProgressRule::GiveWayForService,
                measures.service_deficit.0 >= service_timeout,
            ),
            (
                memory,
                ProgressRule::GiveWayForSharedMemory,
                measures.memory.duration >= timeout && is_rare(memory),
            ),
            (StallCause::Replication, ProgressRule::GiveWayForReplication, is_unreplicated),
            (
                ingress,
                ProgressRule::GiveWayForIngress,
                measures.ingress.failure_duration(timeout) >= timeout && is_rare(ingress),
            ),
        ];
        let holds = |&(cause, rule, is_stalled): &(StallCause, ProgressRule, bool)| {
            is_stalled && progress.follows(rule) && self.could_others_lead(cause)
        };
        reasons.into_iter().find(holds).map(|(cause, ..)| cause)
    }

    /// Whether a member keeps up with the work at which this one fails for `cause`. `None` if that
    /// is not known.
    fn does_keep_up(&self, member: &Member, cause: StallCause) -> Option<bool> {
        if let Some(report) = self.report_of(member.id) {
            return Some(has_flag(report, ABLE));
        }
        match cause {
            _ if !self.is_silent(member) => None,
            StallCause::Recording => Some(member.acknowledged > Some(self.log.recorded)),
            // Nothing shows whether the service of a silent member takes as long as this one.
            StallCause::Service | StallCause::SlowService => None,
            _ => Some(true),
        }
    }

    /// How the other members fare with the work at which this one fails for `cause`.
    pub(super) fn others(&self, cause: StallCause) -> Others {
        match self.peers().filter_map(|member| self.does_keep_up(member, cause)).max() {
            Some(true) => Others::KeepUp,
            Some(false) => Others::Lag,
            None => Others::Unknown,
        }
    }

    /// The number of other members that run, and of which no lag is known.
    fn able_count(&self, cause: StallCause) -> usize {
        let is_able = |member: &&Member| {
            self.does_keep_up(member, cause).unwrap_or_else(|| self.is_silent(member))
        };
        self.peers().filter(is_able).count()
    }

    /// Whether enough followers for a quorum would record the log if it reached them.
    pub(super) fn could_followers_record(&self) -> bool {
        let quorum = self.config.quorum();
        self.able_count(StallCause::Replication) + 1 >= quorum
    }

    /// Whether the others are a quorum of able members without this one, and one of them could
    /// lead. This member may not hear all of them, so it also believes what each of them hears.
    fn could_others_lead(&self, cause: StallCause) -> bool {
        let quorum = self.config.quorum();
        let hears_quorum = self.able_count(cause) >= quorum;
        let could_lead = |member: &Member| {
            let is_fit = |report: &ProgressReport| {
                report.rank < Rank::Stalled
                    && (hears_quorum || usize::try_from(report.able_count).unwrap_or(0) >= quorum)
            };
            self.does_keep_up(member, cause) == Some(true)
                && self.report_of(member.id).map_or(hears_quorum, is_fit)
        };
        self.config.appointed_leader.is_none() && self.peers().any(could_lead)
    }
}
