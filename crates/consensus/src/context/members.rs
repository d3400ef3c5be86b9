//! What this member knows of each member: last reported log position, vote, and time of its last
//! message.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use crate::id::{LeadershipTermId, MemberId};
use crate::interface::message::CatchupPosition;
use crate::membership::{Incarnation, Introduction, Membership};

/// The last reports that the local member has received from one member. Fields described with "as
/// the leader" are used only while the local member leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    /// Term and end of its log, as reported in its last canvass position or vote; `None` before the
    /// first one.
    pub(crate) reported_log: Option<(LeadershipTermId, Position)>,
    /// Its last vote: the candidate term of the ballot, and whether it voted for the local member.
    pub(crate) vote: Option<(LeadershipTermId, bool)>,
    /// As the leader: the reported position that counts towards the quorum. A position counts only
    /// if the member has recorded the leader's term (rule L2 in docs/internals/election.md).
    pub(crate) acknowledged: Option<Position>,
    /// As the leader: the same position, for the check whether a quorum is ready (L3). The two
    /// differ only in tests that switch off L2 or L3.
    pub(crate) ready_position: Option<Position>,
    /// When its last canvass position, vote or append position arrived. Also set to the current
    /// time when the local member becomes leader.
    pub(crate) last_report_at: Option<Nanos>,
    /// As the leader: when the member last acknowledged the log.
    pub(crate) acknowledged_at: Option<Nanos>,
    /// As the leader: when the member last sent a canvass position as a newcomer. A newcomer is a
    /// member whose cluster directory was replaced, so that its incarnation differs from the one in
    /// the membership. It counts for no quorum before the next election.
    pub(crate) newcomer_at: Option<Nanos>,
    /// The last introduction that it sent: the incarnation of its cluster directory, and the
    /// memberships that it knows.
    pub(crate) introduction: Option<Introduction>,
    /// Set if its last introduction had another directory than the one known of it. This outlives
    /// the introduction, because the election that admits the member does not wait for its report.
    pub(crate) replacement: Option<Replacement>,
    /// As the leader: the member's catch-up request, while the log is being replayed to that
    /// member.
    pub(crate) catchup: Option<CatchupPosition>,
    /// As the leader that terminates the cluster: the member has acknowledged the termination.
    pub(crate) terminated: bool,
}

/// A member has reported the directory `new`, while its seat named `old`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replacement {
    pub(crate) old: Incarnation,
    pub(crate) new: Incarnation,
}

impl Member {
    const fn new(id: MemberId) -> Self {
        Self {
            id,
            reported_log: None,
            vote: None,
            acknowledged: None,
            ready_position: None,
            last_report_at: None,
            acknowledged_at: None,
            newcomer_at: None,
            introduction: None,
            replacement: None,
            catchup: None,
            terminated: false,
        }
    }

    /// The directory that has replaced `seated`, as far as the member has reported; else `seated`.
    pub(crate) fn directory_after(&self, seated: Incarnation) -> Incarnation {
        self.replacement.filter(|it| it.old == seated).map_or(seated, |it| it.new)
    }

    /// The membership that the member proposes as a candidate, or with which it leads. `None` if it
    /// does neither, or if it sends no memberships, like members of Aeron.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.introduction.as_ref()?.membership.as_ref()
    }
}

/// The voters, in the order of the configuration, and the guests (see
/// [`crate::membership::change`]). Methods that count or list members leave the guests out, unless
/// they say otherwise.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    own: MemberId,
    members: Vec<Member>,
    guests: Vec<Member>,
    /// False once the log wants a list. The members then differ in their voters on purpose.
    is_static: bool,
    /// Room for [`Self::quorum_position`], which a leader calls for each batch of messages.
    positions: Vec<Position>,
}

impl Members {
    pub(crate) fn new(own: MemberId, ids: &[MemberId]) -> Self {
        let members = ids.iter().copied().map(Member::new).collect();
        Self { own, members, guests: Vec::new(), is_static: true, positions: Vec::new() }
    }

    /// Sets the voters and the guests, and keeps their reports. `guests` may repeat ids, also those
    /// of voters. Returns whether anything has changed.
    pub(crate) fn arrange(&mut self, voters: &[MemberId], guests: &[MemberId]) -> bool {
        self.is_static = false;
        let is_same = self.members.iter().map(|member| &member.id).eq(voters)
            && self.guests.iter().all(|guest| guests.contains(&guest.id))
            && guests.iter().all(|&id| self.get(id).is_some());
        if is_same {
            return false;
        }
        let mut known: BTreeMap<_, _> =
            self.members.drain(..).chain(self.guests.drain(..)).map(|it| (it.id, it)).collect();
        let mut take = |&id| known.remove(&id).unwrap_or_else(|| Member::new(id));
        self.members.extend(voters.iter().map(&mut take));
        let guests: BTreeSet<_> = guests.iter().filter(|id| !voters.contains(id)).collect();
        self.guests.extend(guests.into_iter().map(take));
        true
    }

    pub(crate) fn guests(&self) -> impl Iterator<Item = &Member> {
        self.guests.iter()
    }

    pub(crate) fn with_guests(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.guests)
    }

    fn with_guests_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.iter_mut().chain(&mut self.guests)
    }

    /// All voters and guests but this one.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = MemberId> + use<'_> {
        self.with_guests().map(|member| member.id).filter(|&id| id != self.own)
    }

    /// Whether `id` is that of another voter or guest.
    pub(crate) fn is_peer(&self, id: MemberId) -> bool {
        id != self.own && self.get(id).is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    /// A voter or a guest.
    pub(crate) fn get_mut(&mut self, id: MemberId) -> Option<&mut Member> {
        self.with_guests_mut().find(|member| member.id == id)
    }

    /// A voter or a guest.
    pub(crate) fn get(&self, id: MemberId) -> Option<&Member> {
        self.with_guests().find(|member| member.id == id)
    }

    pub(crate) fn contains(&self, id: MemberId) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    /// All members but this one, in order.
    pub(crate) fn others(&self) -> impl Iterator<Item = MemberId> + use<'_> {
        self.members.iter().map(|member| member.id).filter(|&id| id != self.own)
    }

    /// Forgets the reports of all members. Called when a canvass begins.
    pub(crate) fn forget_reports(&mut self) {
        for member in self.with_guests_mut() {
            member.reported_log = None;
            member.vote = None;
            member.introduction = None;
        }
    }

    /// Resets the reports that count for a leader. Each member counts as active at first, so that
    /// it has time to report.
    pub(crate) fn begin_leadership(&mut self, now: Nanos) {
        for member in self.with_guests_mut() {
            member.acknowledged = None;
            member.ready_position = None;
            member.last_report_at = Some(now);
            member.acknowledged_at = None;
            member.newcomer_at = None;
            member.catchup = None;
            member.terminated = false;
        }
    }

    pub(crate) fn forget_votes(&mut self) {
        for member in self.with_guests_mut() {
            member.vote = None;
        }
    }

    pub(crate) fn on_log_report(
        &mut self,
        id: MemberId,
        log: (LeadershipTermId, Position),
        now: Nanos,
    ) {
        if let Some(member) = self.get_mut(id) {
            member.reported_log = Some(log);
            member.last_report_at = Some(now);
        }
    }

    fn is_active(&self, member: &Member, now: Nanos, timeout: Nanos) -> bool {
        member.id == self.own || member.last_report_at.is_some_and(|at| at + timeout > now)
    }

    /// Whether a quorum of members, this one included, sent a report within `timeout`.
    pub(crate) fn has_active_quorum(&self, now: Nanos, timeout: Nanos, quorum: usize) -> bool {
        self.members.iter().filter(|member| self.is_active(member, now, timeout)).count() >= quorum
    }

    /// The highest position that a quorum of active members has recorded; 0 without such a quorum.
    /// `own` is the recorded position of this member, or `None` if it does not count yet.
    pub(crate) fn quorum_position(
        &mut self,
        own: Option<Position>,
        now: Nanos,
        timeout: Nanos,
        quorum: usize,
    ) -> Position {
        self.positions.clear();
        for member in &self.members {
            let position = if member.id == self.own { own } else { member.acknowledged };
            if let Some(position) = position.filter(|_| self.is_active(member, now, timeout)) {
                self.positions.push(position);
            }
        }
        self.positions.sort_unstable_by(|left, right| right.cmp(left));
        self.positions.get(quorum - 1).copied().unwrap_or(Position(0))
    }

    /// Whether a quorum of active members, this one included, has the log up to `base` (L3).
    pub(crate) fn has_ready_quorum(
        &self,
        base: Position,
        now: Nanos,
        timeout: Nanos,
        quorum: usize,
    ) -> bool {
        let is_ready = |member: &&Member| {
            member.id == self.own
                || self.is_active(member, now, timeout)
                    && member.ready_position.is_some_and(|position| position >= base)
        };
        self.members.iter().filter(is_ready).count() >= quorum
    }

    /// Whether the last report of `member` shows that it would vote for this member, whose log is
    /// `own`. False if `member` is configured with a different member list.
    pub(crate) fn would_vote(&self, member: &Member, own: (LeadershipTermId, Position)) -> bool {
        self.has_no_newer_log(member, own) && !self.has_other_member_list(member.id)
    }

    /// Whether the log that `member` last reported is not newer than `own`.
    fn has_no_newer_log(&self, member: &Member, own: (LeadershipTermId, Position)) -> bool {
        member.id == self.own || member.reported_log.is_some_and(|log| log <= own)
    }

    /// Whether a member is configured with another member list than this member. False for a member
    /// that sends no introduction.
    pub(crate) fn has_other_member_list(&self, id: MemberId) -> bool {
        let introduction = self.get(id).and_then(|member| member.introduction.as_ref());
        let listed = introduction.map(|introduction| &introduction.members);
        listed.filter(|_| self.is_static).is_some_and(|listed| {
            // `Introduction::SILENT` stands for a missing introduction. Its member list is empty.
            let is_same = listed.len() == self.len() && listed.iter().all(|&id| self.contains(id));
            !listed.is_empty() && !is_same
        })
    }

    /// Whether a quorum, and every member that is awaited, has reported a log that is not newer
    /// than `own`.
    ///
    /// If so, this member need not wait for the end of the canvass. A member with a different
    /// member list counts here too. Such a member will not vote for this member, however long the
    /// canvass lasts. The caller checks separately that enough members would vote for this member.
    pub(crate) fn is_unanimous_candidate(
        &self,
        own: (LeadershipTermId, Position),
        is_awaited: impl Fn(MemberId) -> bool,
        quorum: usize,
    ) -> bool {
        self.holds_for_awaited(is_awaited, quorum, |member| self.has_no_newer_log(member, own))
    }

    /// Whether a quorum would vote for a candidate with the log `own`.
    pub(crate) fn is_quorum_candidate(
        &self,
        own: (LeadershipTermId, Position),
        quorum: usize,
    ) -> bool {
        self.members.iter().filter(|member| self.would_vote(member, own)).count() >= quorum
    }

    /// Whether this member, with the log `own`, comes first among the possible candidates: no
    /// rival has reported a newer log, and none with a lower id has reported an equal one.
    pub(crate) fn is_first_candidate(
        &self,
        own: (LeadershipTermId, Position),
        is_rival: impl Fn(MemberId) -> bool,
    ) -> bool {
        let is_before = |member: &Member| {
            member.reported_log.is_some_and(|log| log > own || log == own && member.id < self.own)
        };
        !self.members.iter().any(|member| is_before(member) && is_rival(member.id))
    }

    /// Whether a quorum, and every member that is awaited, voted for this one in `term`.
    pub(crate) fn is_unanimous_leader(
        &self,
        term: LeadershipTermId,
        is_awaited: impl Fn(MemberId) -> bool,
        quorum: usize,
    ) -> bool {
        self.holds_for_awaited(is_awaited, quorum, |member| member.vote == Some((term, true)))
    }

    /// Whether a quorum voted for this member in `term`, and no member with a newer log than `own`
    /// against it.
    pub(crate) fn is_quorum_leader(
        &self,
        term: LeadershipTermId,
        own: (LeadershipTermId, Position),
        quorum: usize,
    ) -> bool {
        let voters = |vote| self.members.iter().filter(move |m| m.vote == Some((term, vote)));
        voters(false).all(|member| self.has_no_newer_log(member, own))
            && voters(true).count() >= quorum
    }

    /// Whether this member cannot win the ballot any more. `term` is its present candidate term.
    ///
    /// One cause is a vote against this member. The other is a request for votes in a higher term:
    /// `term` is then that higher term, in which this member has not voted for itself.
    pub(crate) fn is_ballot_lost(&self, term: LeadershipTermId) -> bool {
        let is_candidate =
            |member: &Member| member.id == self.own && member.vote == Some((term, true));
        !self.members.iter().any(is_candidate)
            || self.members.iter().any(|member| member.vote == Some((term, false)))
    }

    /// Whether the members that have reported their logs may still give this one a quorum of votes.
    pub(crate) fn may_get_quorum(&self, term: LeadershipTermId, quorum: usize) -> bool {
        let may_vote = |it: &&Member| it.reported_log.is_some() && it.vote != Some((term, false));
        self.get(self.own).is_some_and(|own| own.vote == Some((term, true)))
            && self.members.iter().filter(may_vote).count() >= quorum
    }

    /// Whether `holds` is true for a quorum, and for every member that is awaited.
    fn holds_for_awaited(
        &self,
        is_awaited: impl Fn(MemberId) -> bool,
        quorum: usize,
        holds: impl Fn(&Member) -> bool,
    ) -> bool {
        self.members.iter().all(|member| holds(member) || !is_awaited(member.id))
            && self.members.iter().filter(|member| holds(member)).count() >= quorum
    }

    /// Forgets the log, the vote and the memberships of a member that has another history.
    pub(crate) fn forget_reports_of(&mut self, id: MemberId) {
        if let Some(member) = self.get_mut(id) {
            (member.reported_log, member.vote, member.introduction) = (None, None, None);
            member.replacement = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Nanos = Nanos(100);

    fn three_members() -> Members {
        Members::new(MemberId(0), &[MemberId(0), MemberId(1), MemberId(2)])
    }

    fn log(term: i64, position: i64) -> (LeadershipTermId, Position) {
        (LeadershipTermId(term), Position(position))
    }

    #[test]
    fn the_quorum_position_is_the_highest_that_a_quorum_of_active_members_has_recorded() {
        let mut members = three_members();
        let own = Some(Position(96));
        let quorum =
            |members: &mut Members, now| members.quorum_position(own, Nanos(now), TIMEOUT, 2);
        assert_eq!(quorum(&mut members, 0), Position(0));
        members.begin_leadership(Nanos(0));
        members.get_mut(MemberId(1)).unwrap().acknowledged = Some(Position(64));
        assert_eq!(quorum(&mut members, 10), Position(64));
        members.get_mut(MemberId(2)).unwrap().acknowledged = Some(Position(128));
        assert_eq!(quorum(&mut members, 10), Position(96));
        assert_eq!(quorum(&mut members, 100), Position(0), "members that are silent do not count");
    }

    #[test]
    fn a_candidate_needs_members_whose_log_is_not_newer() {
        let mut members = three_members();
        assert!(!members.is_quorum_candidate(log(1, 64), 2));
        members.on_log_report(MemberId(1), log(0, 960), Nanos(0));
        assert!(members.is_quorum_candidate(log(1, 64), 2));
        assert!(!members.is_unanimous_candidate(log(1, 64), |_| true, 2));
        assert!(members.is_unanimous_candidate(log(1, 64), |id| id != MemberId(2), 2));
        members.on_log_report(MemberId(2), log(1, 96), Nanos(0));
        assert!(!members.is_unanimous_candidate(log(1, 64), |_| true, 2));
    }

    #[test]
    fn a_candidate_does_not_wait_for_the_vote_of_a_member_with_another_list() {
        let (mut members, own) = (three_members(), log(1, 64));
        for id in [MemberId(1), MemberId(2)] {
            members.on_log_report(id, own, Nanos(0));
        }
        let listed = Vec::from([MemberId(1), MemberId(2)]);
        let introduction = Introduction { members: listed, ..Introduction::SILENT };
        members.get_mut(MemberId(2)).unwrap().introduction = Some(introduction);
        assert!(members.is_unanimous_candidate(own, |_| true, 2));
        assert!(members.is_quorum_candidate(own, 2) && !members.is_quorum_candidate(own, 3));
    }

    #[test]
    fn the_first_candidate_has_the_newest_log_and_the_lowest_id() {
        let mut members = Members::new(MemberId(1), &[MemberId(0), MemberId(1), MemberId(2)]);
        members.on_log_report(MemberId(1), log(1, 64), Nanos(0));
        assert!(members.is_first_candidate(log(1, 64), |_| true), "no other member has reported");
        members.on_log_report(MemberId(2), log(1, 64), Nanos(0));
        assert!(members.is_first_candidate(log(1, 64), |_| true));
        members.on_log_report(MemberId(0), log(0, 96), Nanos(0));
        assert!(members.is_first_candidate(log(1, 64), |_| true));
        members.on_log_report(MemberId(0), log(1, 64), Nanos(0));
        assert!(!members.is_first_candidate(log(1, 64), |_| true));
        members.on_log_report(MemberId(0), log(1, 32), Nanos(0));
        members.on_log_report(MemberId(2), log(1, 96), Nanos(0));
        assert!(!members.is_first_candidate(log(1, 64), |_| true));
        assert!(members.is_first_candidate(log(1, 64), |id| id != MemberId(2)));
    }

    #[test]
    fn only_the_vote_of_a_newer_log_against_the_candidate_prevents_a_win_by_quorum() {
        let mut members = three_members();
        let (term, own) = (LeadershipTermId(4), log(3, 64));
        members.get_mut(MemberId(0)).unwrap().vote = Some((term, true));
        members.get_mut(MemberId(1)).unwrap().vote = Some((term, true));
        assert!(members.is_quorum_leader(term, own, 2));
        assert!(!members.is_unanimous_leader(term, |_| true, 2));
        assert!(
            !members.is_ballot_lost(term) && members.is_ballot_lost(LeadershipTermId(term.0 + 1))
        );
        members.get_mut(MemberId(2)).unwrap().vote = Some((term, false));
        members.on_log_report(MemberId(2), own, Nanos(0));
        assert!(members.is_quorum_leader(term, own, 2));
        members.on_log_report(MemberId(2), log(3, 96), Nanos(0));
        assert!(!members.is_quorum_leader(term, own, 2) && members.is_ballot_lost(term));
    }
}
