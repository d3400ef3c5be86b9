//! Names the work that is overdue, for operators. No name decides whether a leader gives way, or
//! which member stands first.

use wire::cluster::progress::{MemberCondition, StallCause};
use wire::time::Nanos;

use super::Phase;
use super::lateness::Work;
use crate::context::Context;
use crate::context::waits::Wait;
use crate::state::control::ModuleState;

/// The facts from which health checks, metrics and events follow. The counters of
/// [`wire::cluster::progress`] show them, and describe each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub struct Health {
    pub condition: MemberCondition,
    pub stall: StallCause,
    pub stall_duration: Nanos,
    pub stall_timeout: Nanos,
    pub commit_wait: Nanos,
    pub service_wait: Nanos,
    pub service_behind_others: Nanos,
    pub sound_members: Option<usize>,
    pub give_way_count: u64,
    pub give_way_cause: StallCause,
}

impl Context {
    pub(crate) fn health(&self, phase: &Phase) -> Health {
        let progress = &self.progress;
        let (stall, stall_duration) = progress.stall;
        let leader = self.leadership.leader.filter(|&leader| leader != self.id());
        let report = leader.and_then(|leader| self.report_of(leader));
        let sound_members = match leader {
            Some(_) => report.and_then(|report| usize::try_from(report.sound_count).ok()),
            None => Some(self.sound_count(phase)),
        };
        let own_commit_wait = progress.measures.commit.duration;
        Health {
            condition: self.own_condition(phase),
            stall,
            stall_duration,
            stall_timeout: self.wait(Wait::Stall),
            commit_wait: report.map_or(own_commit_wait, |it| Nanos(it.commit_wait_ns.max(0))),
            service_wait: progress.measures.service_standstill.duration,
            service_behind_others: self.service_behind_others(),
            sound_members,
            give_way_count: progress.give_way_count,
            give_way_cause: progress.gave_way.map_or(StallCause::None, |last| last.cause),
        }
    }

    fn service_behind_others(&self) -> Nanos {
        let total = self.progress.lateness[Work::Service as usize].total;
        let behind = total.min(self.age_of(Work::Service));
        if behind > self.wait(Wait::UsualLag) { behind } else { Nanos(0) }
    }

    pub(super) fn cause_of(&self, work: Work) -> StallCause {
        let standstill = self.progress.measures.service_standstill.duration;
        match (work, &self.control.snapshot) {
            (Work::Disk, _) => StallCause::Recording,
            // Once the services have written their parts, only the archive can hold it up.
            (Work::Service, Some(it)) if it.services.is_some() && !it.is_in_background() => {
                StallCause::Recording
            }
            (Work::Service, _) if standstill >= self.limit_of(work) => StallCause::Service,
            (Work::Service, _) => StallCause::SlowService,
            (Work::Memory, _) => StallCause::SharedMemory,
            (Work::Commit, _) => StallCause::Replication,
            (Work::Clients, _) => StallCause::Ingress,
        }
    }

    /// Whether the services have a reason to lag. A snapshot takes as long as the state is large,
    /// so only other members show what is long. A replay may take any time while it advances.
    fn may_services_lag(&self) -> bool {
        let (limit, measures) = (self.limit_of(Work::Service), &self.progress.measures);
        let is_alike = self.service_behind_others() < limit;
        if measures.service_standstill.duration >= limit {
            is_alike && self.control.state == ModuleState::Snapshot
        } else {
            is_alike && measures.catch_up_time.0 > 0 || self.history.is_node_start
        }
    }

    /// Why this member is stalled, and for how long.
    pub(super) fn find_stall(&self) -> (StallCause, Nanos) {
        let is_stall = |&work: &Work| {
            self.age_of(work) >= self.limit_of(work)
                && (work != Work::Service || !self.may_services_lag())
        };
        let (timeout, measures) = (self.wait(Wait::Stall), &self.progress.measures);
        // A follower that receives nothing but catch-ups stays stalled between them.
        let is_unreceived = measures.last_reception_stall.is_some_and(|(term, at)| {
            term == self.leadership.term && self.mono() < at + timeout + timeout
        });
        let (cause, duration) = match Work::ALL.into_iter().find(is_stall) {
            _ if self.progress.observation.state_differs => (StallCause::StateDiffers, Nanos(0)),
            Some(work) => (self.cause_of(work), self.age_of(work)),
            None if is_unreceived => (StallCause::Reception, measures.reception.duration),
            None => return (StallCause::None, Nanos(0)),
        };
        let (last_cause, last_duration) = self.progress.stall;
        let continued = last_duration + self.progress.span;
        (cause, if cause == last_cause { continued } else { duration })
    }
}
