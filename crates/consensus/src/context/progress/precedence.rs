//! Which members stand first in an election, and whose vote against a candidate counts.

use wire::cluster::progress::{HAS_SERVED, Rank};
use wire::position::Position;
use wire::time::Nanos;

use super::lateness::Work;
use super::reports::has_flag;
use super::{Phase, ProgressRule, Step};
use crate::context::Context;
use crate::context::members::Member;
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};

/// A fault of a link or a disk often shows only while a member leads. So after a member has given
/// way, the others stand first for this long.
const RECOVERY_TIME: Nanos = Nanos::from_secs(60);
/// Ballots of other members prolong the time for which a member stands aside to at most this many
/// times its length.
const ASIDE_TIMEOUTS_MAX: i64 = 4;

/// A time in which this member has no leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaderless {
    since: Nanos,
    /// When the last ballot began, or `since`. It is recognised by the rise of `candidate_term`.
    last_ballot_at: Nanos,
    candidate_term: LeadershipTermId,
}

impl Context {
    pub(crate) fn update_rank(&mut self, phase: &Phase) {
        let (now, candidate_term) = (self.mono(), self.votes.candidate());
        let progress = &mut self.progress;
        if let Some(gave_way) = &mut progress.gave_way {
            gave_way.is_back |= phase.is_in_service;
        }
        progress.leaderless = match progress.leaderless {
            _ if phase.step != Step::Leaderless => None,
            Some(last) if last.candidate_term == candidate_term => Some(last),
            last => {
                let since = last.map_or(now, |last| last.since);
                Some(Leaderless { since, last_ballot_at: now, candidate_term })
            }
        };
        self.progress.rank = self.own_rank();
    }

    fn own_rank(&self) -> Rank {
        let progress = &self.progress;
        // After a start, the services have to replay the log. If all members have just started,
        // none is preferred for that, so that the longest log wins.
        let position = progress.measures.service_position.0;
        // So they have after a snapshot that an election has cancelled.
        let has_backlog = progress.measures.catch_up_time.0 > 0 && self.leadership.leader.is_none();
        let has_to_replay = (self.history.is_node_start || has_backlog)
            && self.reports().any(|it| has_flag(it, HAS_SERVED) && it.service_position > position);
        let is_overdue = Work::ALL.into_iter().any(|it| self.age_of(it) >= self.limit_of(it));
        match progress.gave_way {
            // With the last rank, no member waits for this one (R3).
            _ if self.stands_back() || progress.observation.state_differs => Rank::StateDiffers,
            last if is_overdue || last.is_some_and(|it| !it.is_back) => Rank::Stalled,
            _ if has_to_replay || !self.keeps_up() || !self.is_wanted(self.id()) => Rank::Behind,
            Some(last) if self.mono() < last.at + RECOVERY_TIME => Rank::Recovered,
            _ if self.clocks.is_wrong() => Rank::Recovered,
            _ => Rank::Fit,
        }
    }

    /// Whether another member reports that it has been in service since its start.
    pub(crate) fn has_peer_served(&self) -> bool {
        self.reports().any(|it| has_flag(it, HAS_SERVED))
    }

    /// The rank that a member has recently reported. A member without reports counts as fit.
    pub(crate) fn rank_of(&self, member: MemberId) -> Rank {
        self.report_of(member).map_or(Rank::Fit, |report| report.rank)
    }

    /// Whether a member lets this one stand first, so that this one need not wait for its vote.
    pub(crate) fn outranks(&self, member: MemberId) -> bool {
        self.rank_of(member) > self.progress.rank && self.progress.follows(ProgressRule::StandAside)
    }

    /// Whether the canvass after the start has waited for a member already, so that the ballot need
    /// not wait again. Like all rules of progress, this applies only if the agent observes it.
    pub(crate) fn is_absent_since_start(&self, member: MemberId) -> bool {
        let is_unheard = |it: &Member| it.last_report_at.is_none() && it.vote.is_none();
        self.progress.observed_at.is_some()
            && self.history.is_node_start
            && self.peers().any(|it| it.id == member && is_unheard(it))
    }

    fn is_outranked_by(&self, member: MemberId) -> bool {
        self.rank_of(member) < self.progress.rank && self.progress.follows(ProgressRule::StandAside)
    }

    /// Whether this member does not become candidate now, because one with a better rank is
    /// heard. This member does not predict whether that one can win, so the wait has a limit.
    pub(crate) fn stands_aside(&self) -> bool {
        if self.progress.rank == Rank::Fit || self.is_successor() {
            return false;
        }
        let timeout = self.wait(Wait::StandAside);
        let is_over =
            self.progress.leaderless.is_some_and(|Leaderless { since, last_ballot_at, .. }| {
                (last_ballot_at + timeout).min(since + Nanos(timeout.0 * ASIDE_TIMEOUTS_MAX))
                    <= self.mono()
            });
        let is_heard = |it: &&Member| self.report_of(it.id).is_some() || self.is_silent(it);
        // A member with an older log gets no vote from this one, so it needs a quorum of others.
        let has_others = self.peers().filter(is_heard).count() >= self.config.quorum()
            || self.reports().any(|it| self.hears_able_quorum(it));
        let goes_first = |it: &Member| {
            self.is_outranked_by(it.id)
                && (has_others || it.reported_log.is_none_or(|log| log >= self.own_log()))
        };
        !is_over
            && self.config.appointed_leader.is_none()
            && self.peers().filter(is_heard).any(goes_first)
    }

    /// The highest term in which this member, or a running one that would vote for it, has no vote
    /// left. A candidate begins above it, or it would lose one ballot for each that it has missed.
    pub(crate) fn last_used_term(&mut self) -> LeadershipTermId {
        let (own, log) = (self.votes.candidate(), self.own_log());
        let is_voter =
            |it: &&Member| self.report_of(it.id).is_some() && self.members.would_vote(it, log);
        let introductions = self.peers().filter(is_voter).filter_map(|it| it.introduction.as_ref());
        let highest = introductions.map(|it| it.candidate).fold(own, Ord::max);
        if self.is_plausible(highest) { highest } else { own }
    }

    /// Whether a member with the newer log `log` may defeat a quorum of votes in `term`.
    ///
    /// It may do so once, in the first term after its log. That gives it the chance to win itself,
    /// so that its entries are not truncated. If it does not reach a quorum, further vetoes would
    /// leave the cluster without a leader.
    pub(crate) fn may_veto(
        &self,
        log: (LeadershipTermId, Position),
        term: LeadershipTermId,
    ) -> bool {
        term.0 <= log.0.0.saturating_add(1) || !self.progress.follows(ProgressRule::LimitVeto)
    }

    /// Whether this member, whose log is newer than that of `candidate`, votes against it. If not,
    /// it does not answer: a candidate of Aeron would heed every vote against it.
    pub(crate) fn vetoes(&self, candidate: MemberId, term: LeadershipTermId) -> bool {
        self.may_veto(self.own_log(), term) && !self.is_outranked_by(candidate)
    }
}
