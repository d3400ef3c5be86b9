//! Which members stand first in an election, and whose vote against a candidate counts.

use alloc::vec::Vec;

use wire::cluster::progress::{ABLE, HAS_SERVED, ProgressReport, Rank, StallCause};
use wire::position::Position;
use wire::time::Nanos;

use super::reports::has_flag;
use super::{ProgressRule, is_in_service};
use crate::context::Context;
use crate::context::members::Member;
use crate::context::waits::Wait;
use crate::election::Election;
use crate::id::{LeadershipTermId, MemberId};
use crate::membership::{Membership, Seat};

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
    pub(super) fn update_rank(&mut self, election: &Election) {
        let (now, candidate_term) = (self.mono(), self.votes.candidate());
        let progress = &mut self.progress;
        if let Some(gave_way) = &mut progress.gave_way {
            gave_way.is_back |= is_in_service(election);
        }
        progress.leaderless = match (election, progress.leaderless) {
            (Election::Starting | Election::Init, _) => None,
            (Election::Leader(_) | Election::Follower(_), _) => None,
            (_, Some(last)) if last.candidate_term == candidate_term => Some(last),
            (_, last) => {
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
        // The others may still hear this member, and must not wait for it to win.
        let once_heard = self.members.others().filter(|id| progress.received.contains_key(id));
        let is_deaf = self.reports().next().is_none() && once_heard.count() >= self.config.quorum();
        // The log has reached others, so the fault is probably in the link of this member.
        let is_left_out = progress.stall.0 == StallCause::Reception
            && progress.measures.last_left_out.is_some_and(|at| self.mono() < at + RECOVERY_TIME);
        match (progress.stall.0, progress.gave_way) {
            // With the last rank, no member waits for this one (R3).
            _ if self.stands_back() => Rank::StateDiffers,
            (StallCause::StateDiffers, _) => Rank::StateDiffers,
            (_, Some(last)) if !last.is_back => Rank::Stalled,
            // All followers lack the log if the fault is in the link of the leader.
            (StallCause::None | StallCause::Reception, last) => match last {
                _ if has_to_replay || !self.keeps_up() => Rank::Behind,
                _ if !self.is_wanted(self.id()) => Rank::Behind,
                Some(last) if self.mono() < last.at + RECOVERY_TIME => Rank::Recovered,
                _ if self.clocks.is_wrong() || progress.exclusion.transfers > 0 => Rank::Recovered,
                _ if is_deaf || is_left_out => Rank::Recovered,
                _ => Rank::Fit,
            },
            _ => Rank::Stalled,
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

    /// Whether this member does not become candidate now, because one with a better rank could win.
    /// That ends after a while: the other member may fail for a reason that this one does not see.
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
        !is_over
            && self.config.appointed_leader.is_none()
            && self.peers().any(|member| self.is_outranked_by(member.id) && self.could_win(member))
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

    /// Whether a quorum may vote for another member, by the logs that have been reported so far.
    fn could_win(&self, candidate: &Member) -> bool {
        let is_heard = |member: &Member| {
            member.reported_log.is_some()
                || self.report_of(member.id).is_some()
                || self.is_silent(member)
        };
        let Some(log) = candidate.reported_log else { return is_heard(candidate) };
        // A member that hears no able one besides this member does not hear an able candidate.
        let is_able = self.report_of(candidate.id).is_some_and(|it| has_flag(it, ABLE));
        let is_deaf = |it: &ProgressReport| {
            is_able
                && it.member_id != candidate.id.0
                && it.able_count <= i32::from(has_flag(it, ABLE))
        };
        // A vote has to be durable.
        let may_vote = |member: &&Member| {
            self.report_of(member.id)
                .is_none_or(|it| it.stall != StallCause::Recording && !is_deaf(it))
                && member.reported_log.map_or_else(|| is_heard(member), |it| it <= log)
        };
        let votes = self.peers().filter(may_vote).count() + usize::from(self.own_log() <= log);
        let heard = self.peers().filter(|member| is_heard(member)).count();
        let heard_by_candidate = self.report_of(candidate.id).map_or(0, |it| it.able_count);
        let unheard = usize::try_from(heard_by_candidate).unwrap_or(0).saturating_sub(heard);
        // The vote that a seat may give: none from a newer log, and with its present directory.
        let vote = |&seat: &Seat| {
            if seat.member == self.id() {
                let incarnation = self.electorate.incarnation;
                return (self.own_log() <= log).then_some(Seat { incarnation, ..seat });
            }
            let member = self.members.get(seat.member);
            let introduction = member.and_then(|it| it.introduction.as_ref());
            let incarnation = introduction.map_or(seat.incarnation, |it| it.incarnation);
            (member.and_then(|it| it.reported_log) <= Some(log))
                .then_some(Seat { incarnation, ..seat })
        };
        // After a change of the member list or of a disk, the old membership has to agree too.
        let allows = |known: &&Membership| {
            known.allows(&known.seats.iter().filter_map(vote).collect::<Vec<_>>())
        };
        votes + unheard >= self.config.quorum() && self.constraints().iter().all(allows)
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
