//! The reports that members send each other about their progress.
//!
//! Members of Aeron and of earlier versions of Coracle send none. They are called *silent* here: of
//! them, this member knows only the messages of the election and of the replication.

use wire::cluster::progress::{
    ABLE, AWAITS_REPORTS, GAVE_WAY, HAS_SERVED, IN_SERVICE, INCOMPLETE, MemberCondition,
    ProgressReport, StallCause,
};
use wire::time::Nanos;

use super::lateness::Work;
use super::{Phase, Step};
use crate::context::Context;
use crate::context::leadership::Role;
use crate::context::members::Member;
use crate::context::waits::{Wait, is_heartbeat_due};
use crate::id::MemberId;

/// The last report of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    report: ProgressReport,
    at: Nanos,
}

/// What this member knows of the progress of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerProgress {
    /// The other member.
    pub member: MemberId,
    /// Whether it is sound, and why not.
    pub condition: MemberCondition,
    /// The leader that it has recently reported to follow; its own id if it leads.
    pub leader: Option<MemberId>,
    /// Whether it has recently reported that its election is complete.
    pub is_in_service: bool,
    /// When its last report arrived.
    pub reported_at: Option<Nanos>,
}

pub(super) const fn has_flag(report: &ProgressReport, flag: i32) -> bool {
    report.flags & flag != 0
}

impl Context {
    /// Keeps the report of another member.
    pub(crate) fn on_report(&mut self, report: &ProgressReport) {
        let (from, at) = (MemberId(report.member_id), self.mono());
        let last = self.progress.received.insert(from, Received { report: *report, at });
        self.progress.is_report_due |= has_flag(report, AWAITS_REPORTS);
        if last.is_some_and(|last| last.report.redirect_count < report.redirect_count) {
            let timeout = self.wait(Wait::IngressStall);
            self.progress.measures.ingress.on_redirect(timeout);
        }
        if let Some(work) = Work::of(report.stall).filter(|_| has_flag(report, GAVE_WAY)) {
            self.progress.brake.on_gave_way(report.leadership_term_id, work);
        }
    }

    pub(crate) fn drain_reports(
        &mut self,
        mut send: impl FnMut(MemberId, ProgressReport),
    ) -> usize {
        let is_due = core::mem::take(&mut self.progress.is_report_due);
        let Some((report, _)) = self.progress.sent.filter(|_| is_due && !self.is_retired()) else {
            return 0;
        };
        for to in self.members.receivers() {
            let counted = self.report_of(to).filter(|_| self.members.contains(to));
            let is_able = counted.is_some_and(|it| has_flag(it, ABLE));
            let able_count = report.able_count - i32::from(is_able);
            send(to, self.reminders.add_to(ProgressReport { able_count, ..report }, to));
        }
        self.members.receivers().count()
    }

    pub(crate) fn peers_progress(&self) -> impl Iterator<Item = PeerProgress> {
        self.members.with_guests().filter(|member| member.id != self.id()).map(|member| {
            let report = self.report_of(member.id);
            let leader = report.map(|report| MemberId(report.leader_member_id));
            PeerProgress {
                member: member.id,
                condition: self.condition_of(member),
                leader: leader.filter(|leader| leader.0 >= 0),
                is_in_service: report.is_some_and(|report| has_flag(report, IN_SERVICE)),
                reported_at: self.progress.received.get(&member.id).map(|last| last.at),
            }
        })
    }

    /// All members but this one.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.id != self.id())
    }

    fn is_recent(&self, at: Nanos) -> bool {
        at + self.wait(Wait::ReportSilence) > self.mono()
    }

    /// The last report of a member, if it is recent.
    pub(crate) fn report_of(&self, member: MemberId) -> Option<&ProgressReport> {
        let last = self.progress.received.get(&member)?;
        self.is_recent(last.at).then_some(&last.report)
    }

    /// The recent reports of all other members.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &ProgressReport> {
        self.members.others().filter_map(|member| self.report_of(member))
    }

    /// Whether a member has recently sent a message of the election or the replication, but no
    /// report. Its last report must be older than the other message by far: when a member dies,
    /// both kinds stop at slightly different times.
    pub(super) fn is_silent(&self, member: &Member) -> bool {
        let reported = self.progress.received.get(&member.id);
        member.last_report_at.is_some_and(|at| {
            self.is_recent(at)
                && reported.is_none_or(|last| last.at + self.wait(Wait::ReportSilence) < at)
        })
    }

    /// The report of the leader that this member follows, or tries to follow.
    pub(super) fn leader_report(&self) -> Option<&ProgressReport> {
        let leads = |report: &&ProgressReport| {
            report.leader_member_id == report.member_id
                && report.leadership_term_id == self.leadership.term.0
        };
        self.reports().find(leads)
    }

    /// Whether a member reports that it leads a term that this one may follow (V1). An election
    /// that is forced on an older leader would depose that one too.
    pub(crate) fn hears_acceptable_leader(&self) -> bool {
        let promised = self.votes.promised().0;
        self.reports()
            .any(|it| it.leader_member_id == it.member_id && it.leadership_term_id >= promised)
    }

    /// Whether the followed leader reports that enough members for a quorum are sound.
    pub(crate) fn has_leader_sound_quorum(&self) -> bool {
        let count = self.leader_report().and_then(|it| usize::try_from(it.sound_count).ok());
        count.is_some_and(|count| count >= self.config.quorum())
    }

    pub(crate) fn condition_of(&self, member: &Member) -> MemberCondition {
        let Some(report) = self.report_of(member.id) else {
            let has_acknowledged = member.acknowledged_at.is_some_and(|at| self.is_recent(at));
            let leads = self.leadership.role == Role::Leader;
            let is_leader = self.leadership.leader == Some(member.id);
            return match self.is_silent(member) {
                true if leads && has_acknowledged && member.catchup.is_none() => {
                    MemberCondition::Sound
                }
                _ if is_leader && self.is_recent(self.leadership.last_update) => {
                    MemberCondition::Sound
                }
                true => MemberCondition::Electing,
                false if self.leadership.leader.is_none() || leads => MemberCondition::Unheard,
                false if self.progress.received.contains_key(&member.id) => {
                    MemberCondition::Unheard
                }
                false => MemberCondition::Unknown,
            };
        };
        condition(report.stall, has_flag(report, IN_SERVICE), has_flag(report, INCOMPLETE))
    }

    pub(crate) fn own_condition(&self, phase: &Phase) -> MemberCondition {
        let is_incomplete = self.progress.observation.is_incomplete;
        condition(self.progress.stall.0, phase.is_in_service && self.is_admitted(), is_incomplete)
    }

    pub(super) fn sound_count(&self, phase: &Phase) -> usize {
        let others = self.peers().map(|member| self.condition_of(member));
        let all = others.chain([self.own_condition(phase)]);
        all.filter(|&condition| condition == MemberCondition::Sound).count()
    }

    /// Makes a report due, if the interval is over or if the others need to know of a change.
    pub(crate) fn prepare_report(&mut self, phase: &Phase) {
        let (progress, term) = (&self.progress, self.leadership.term);
        let is_able = self.is_able(phase) && progress.measures.slow_disk_until <= self.mono();
        let awaits_reports = phase.step == Step::Starting && self.awaits_reminders();
        let flags = [
            (IN_SERVICE, phase.is_in_service),
            (ABLE, is_able),
            (INCOMPLETE, progress.observation.is_incomplete),
            (GAVE_WAY, progress.gave_way.is_some_and(|last| last.term == term)),
            (HAS_SERVED, !self.history.is_node_start),
            (AWAITS_REPORTS, awaits_reports),
        ];
        let able_count = self.reports().filter(|it| has_flag(it, ABLE)).count();
        let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let report = ProgressReport {
            leadership_term_id: term.0,
            log_position: self.log.recorded.0,
            service_position: progress.measures.service_position.0,
            commit_wait_ns: progress.measures.commit.duration.0,
            redirect_count: progress.redirect_count,
            member_id: self.id().0,
            cluster_id: -1,
            leader_member_id: self.leadership.leader.map_or(-1, |leader| leader.0),
            stall: progress.stall.0,
            rank: progress.rank,
            flags: flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum(),
            able_count: count(able_count + usize::from(is_able)),
            sound_count: count(self.sound_count(phase)),
            receiver_incarnation: 0,
            receiver_candidate_term_id: -1,
            receiver_log_term_id: -1,
            receiver_log_position: 0,
        };
        let state = |it: &ProgressReport| (it.leader_member_id, it.stall, it.rank, it.flags);
        let unchanged_since = progress.sent.filter(|(sent, _)| state(sent) == state(&report));
        let interval =
            self.wait(if awaits_reports { Wait::CanvassInterval } else { Wait::ReportInterval });
        if is_heartbeat_due(unchanged_since.map(|(_, at)| at), interval, self.mono()) {
            (self.progress.sent, self.progress.is_report_due) = (Some((report, self.mono())), true);
        }
    }
}

const fn condition(stall: StallCause, is_in_service: bool, is_incomplete: bool) -> MemberCondition {
    match stall {
        StallCause::None if is_in_service && is_incomplete => MemberCondition::Incomplete,
        StallCause::None if is_in_service => MemberCondition::Sound,
        StallCause::None => MemberCondition::Electing,
        cause => MemberCondition::Stalled(cause),
    }
}
