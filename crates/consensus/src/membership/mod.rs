//! Memberships: the sets of members that elect leaders and commit entries, with the cluster
//! directory of each member. docs/internals/safety.md explains this.
//!
//! A member whose directory was replaced by an empty one, as after the loss of a disk, knows
//! neither what it acknowledged nor how it voted. So it counts as another member with the same id.
//! Each directory therefore has an [`Incarnation`], and a [`Membership`] is a list of members with
//! their incarnations. The membership changes when a disk is replaced, and when a member joins or
//! leaves. These rules make such changes safe:
//!
//! - **Proposal.** A candidate proposes the members of its own configuration, or those that
//!   [`change`] chooses, with the incarnations that it knows. It needs the votes of a majority of
//!   this membership, and of every other membership that may be in force: the settled one, and
//!   those proposed since ([`KnownMemberships::constraints`]).
//! - **Storage.** The candidate and each voter first store the proposed membership. They also store
//!   every other membership that, to their knowledge, may be in force. Two successive elections
//!   both need a majority of the settled membership, so they share a voter. From this voter the
//!   later candidate learns of the memberships of the earlier election. If the candidate learns of
//!   a membership only from a vote, its other voters may not have stored that membership, and a
//!   later candidate could not learn of it from them. In that case the candidate begins a new
//!   election.
//! - **Settlement.** A leader's membership is settled once an entry of its term is committed. From
//!   then on a majority of its members has everything that was committed before, and older
//!   memberships are forgotten.
//! - **End of a proposal.** A proposed membership is no longer in force once its proposer reports
//!   that nothing was committed under it, and that nothing ever will be. In a new cluster all
//!   proposals stay in force until the first membership is settled, because only they show which
//!   directories took part.
//! - **Merging.** If there are too many proposals, those with the same members and directories are
//!   merged into one, which stays in force until a membership of its term or a later one is settled
//!   ([`KnownMemberships::merge_proposals`]).
//!
//! A member whose directory was replaced does not count towards a majority of an earlier
//! membership. If the members that still have their directories are too few for that majority, they
//! may still decide: see [`Membership::allows`].

pub(crate) mod change;
pub(crate) mod identity;
pub(crate) mod new_disk;

use alloc::vec::Vec;

use crate::id::{LeadershipTermId, MemberId};

/// Maximum number of proposed memberships that are not settled. If there are this many, proposals
/// with the same members and directories are merged before another one is added. If there is still
/// no room for a candidate's proposal, the member does not vote.
pub const PROPOSED_MAX: usize = 64;

/// A random number that identifies a member's directory, from its first use on. If the disk is
/// replaced, the new directory gets a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub i64);

impl Incarnation {
    /// The directory of a member that has not sent a message yet. It takes part in no majority.
    pub const UNKNOWN: Self = Self(0);
    /// A directory that was in use before incarnations were stored.
    pub const FIRST: Self = Self(1);
    /// The directory of a member that does not report its incarnation (it sends no `Introduction`),
    /// such as a member that runs Aeron. It may be any directory that the member has had.
    pub const UNREPORTED: Self = Self(-1);
    /// Whether both may be the same directory.
    pub(crate) fn may_be(self, other: Self) -> bool {
        let is_unreported = self == Self::UNREPORTED || other == Self::UNREPORTED;
        self == other || is_unreported && self != Self::UNKNOWN && other != Self::UNKNOWN
    }
}

/// A member together with its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seat {
    /// The member.
    pub member: MemberId,
    /// Its directory.
    pub incarnation: Incarnation,
}

impl Seat {
    /// Whether the member voted with this directory.
    fn is_among(&self, votes: &[Self]) -> bool {
        let is_this_seat =
            |vote: &Self| vote.member == self.member && vote.incarnation.may_be(self.incarnation);
        votes.iter().any(is_this_seat)
    }
}

/// Members that elect leaders and commit together, by majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Membership {
    /// For a proposed membership, this is the term of the proposal. For a settled membership, this
    /// is a term in which an entry was committed under it, or [`LeadershipTermId::NONE`].
    pub since: LeadershipTermId,
    /// The candidate that proposed the membership; `None` once the membership is settled. A merged
    /// proposal has a placeholder id here, which belongs to none of its members.
    pub by: Option<MemberId>,
    /// The members, sorted by id.
    pub seats: Vec<Seat>,
}

/// The memberships that may be in force, as far as one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KnownMemberships {
    /// The newest membership under which an entry was committed; `None` in a new cluster.
    pub settled: Option<Membership>,
    /// The memberships that candidates have proposed in later terms, oldest first.
    pub proposed: Vec<Membership>,
}

/// The state that a member adds to its canvass positions, vote requests, votes and new terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The sender's directory.
    pub incarnation: Incarnation,
    /// The highest term in which the sender voted, was candidate or followed a leader.
    pub candidate: LeadershipTermId,
    /// If the sender is a candidate or the leader, the membership that it has proposed.
    pub membership: Option<Membership>,
    /// All memberships that may be in force, as far as the sender knows.
    pub known: KnownMemberships,
    /// The members in the sender's configuration. Empty in `Introduction::SILENT`.
    pub members: Vec<MemberId>,
}

impl Introduction {
    /// For a member that sends no introduction, such as a member that runs Aeron.
    pub const SILENT: Self = Self {
        incarnation: Incarnation::UNREPORTED,
        candidate: LeadershipTermId::NONE,
        membership: None,
        known: KnownMemberships { settled: None, proposed: Vec::new() },
        members: Vec::new(),
    };
}

impl Membership {
    /// A settled membership of these members, with directories that were in use before incarnations
    /// were stored.
    #[must_use]
    pub fn first(members: &[MemberId]) -> Self {
        let seats = members.iter().map(|&id| (id, Incarnation::FIRST));
        Self::new(LeadershipTermId::NONE, None, seats)
    }

    /// The membership of a leader that sends no introduction, such as a member that runs Aeron.
    /// `members` are those of this member's configuration.
    pub(crate) fn unreported(members: &[MemberId]) -> Self {
        let seats = members.iter().map(|&id| (id, Incarnation::UNREPORTED));
        Self::new(LeadershipTermId::NONE, None, seats)
    }

    pub(crate) fn new(
        since: LeadershipTermId,
        by: Option<MemberId>,
        members: impl Iterator<Item = (MemberId, Incarnation)>,
    ) -> Self {
        let mut seats: Vec<Seat> =
            members.map(|(member, incarnation)| Seat { member, incarnation }).collect();
        seats.sort_unstable();
        Self { since, by, seats }
    }

    /// The number of members that is a majority: more than half.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.seats.len() / 2 + 1
    }

    /// The directory with which a member takes part.
    #[must_use]
    pub fn incarnation_of(&self, member: MemberId) -> Option<Incarnation> {
        self.seats.iter().find(|seat| seat.member == member).map(|seat| seat.incarnation)
    }

    /// Whether it consists of exactly these members.
    #[must_use]
    pub fn is_of(&self, members: &[MemberId]) -> bool {
        self.seats.len() == members.len()
            && members.iter().all(|&member| self.incarnation_of(member).is_some())
    }

    /// Whether `votes` are more than half of its members.
    #[must_use]
    pub(crate) fn has_majority(&self, votes: &[Seat]) -> bool {
        self.seats.iter().filter(|seat| seat.is_among(votes)).count() >= self.quorum()
    }

    /// Whether these votes are enough to elect a leader, as far as this membership is concerned.
    /// The voters must have everything that was committed under the membership, and its other
    /// members must be unable to commit more without the voters.
    ///
    /// The votes of a majority are enough. Without a majority, two conditions must hold: every
    /// member whose incarnation is not [`Incarnation::UNKNOWN`] has voted, and the members whose
    /// directory was replaced are fewer than a majority.
    #[must_use]
    pub(crate) fn allows(&self, votes: &[Seat]) -> bool {
        let is_missing =
            |seat: &&Seat| seat.incarnation != Incarnation::UNKNOWN && !seat.is_among(votes);
        let is_replaced = |seat: &Seat| votes.iter().any(|vote| vote.member == seat.member);
        self.has_majority(votes)
            || self.seats.iter().filter(is_missing).count() < self.quorum()
                && self.seats.iter().filter(is_missing).all(is_replaced)
    }

    /// Whether the directory of each member is known.
    pub(crate) fn is_complete(&self) -> bool {
        self.seats.iter().all(|seat| seat.incarnation != Incarnation::UNKNOWN)
    }

    /// Whether both have the same members and directories.
    fn has_same_seats(&self, other: &Self) -> bool {
        self.seats == other.seats
    }

    /// The id that stands in for the proposer of a merged proposal. No member has this id, so no
    /// member can end the proposal. `None` if both ids that are tried here belong to members.
    ///
    /// Messages and files distinguish proposals by term and proposer, so merged proposals of one
    /// term need different ids. Therefore the id is derived from the proposer of this membership.
    fn placeholder_proposer(&self) -> Option<MemberId> {
        let by = self.by?;
        // If this proposal was merged before, `by` is such an id already, and stays the same.
        let ids = [by, MemberId(by.0 ^ i32::MAX)];
        ids.into_iter().find(|&id| self.incarnation_of(id).is_none())
    }
}

impl KnownMemberships {
    /// The memberships of a member that continues alone with its log after a majority of the
    /// members was lost.
    #[must_use]
    pub fn alone(member: MemberId, incarnation: Incarnation) -> Self {
        let seats = core::iter::once((member, incarnation));
        let settled = Some(Membership::new(LeadershipTermId::NONE, None, seats));
        Self { settled, proposed: Vec::new() }
    }

    /// The memberships that may be in force: the settled one, and later proposals. Each of them has
    /// to allow the votes of a candidate ([`Membership::allows`]).
    pub(crate) fn constraints(&self) -> impl Iterator<Item = &Membership> {
        self.settled.iter().chain(&self.proposed)
    }

    /// The latest term in which `member` proposed one of these memberships.
    pub(crate) fn newest_proposal_of(&self, member: MemberId) -> Option<LeadershipTermId> {
        let own = self.proposed.iter().filter(|proposal| proposal.by == Some(member));
        own.map(|proposal| proposal.since).max()
    }

    /// Whether these memberships include one with the members and directories of `constraint`, from
    /// the same term or a later one.
    pub(crate) fn covers(&self, constraint: &Membership) -> bool {
        self.constraints()
            .any(|known| known.has_same_seats(constraint) && known.since >= constraint.since)
    }

    /// Whether the file that stores these memberships can stay as it is when `membership` is
    /// settled. That is so if the file has a settled membership, and all memberships in it have the
    /// members and directories of `membership`. After a restart, a candidate then needs the same
    /// votes as if the file had been written again.
    ///
    /// To keep the file small, this function also requires that the number of proposals is below
    /// [`PROPOSED_MAX`] / 8.
    pub(crate) fn has_only_same_seats(&self, membership: &Membership) -> bool {
        self.settled.is_some()
            && self.proposed.len() < PROPOSED_MAX / 8
            && self.constraints().all(|known| known.has_same_seats(membership))
    }

    /// Adds a proposed membership. Returns false if there are [`PROPOSED_MAX`] others already, of
    /// which no two have the same members and directories.
    pub(crate) fn propose(&mut self, membership: &Membership) -> bool {
        if self.proposed.contains(membership) {
            return true;
        }
        if self.proposed.len() >= PROPOSED_MAX {
            self.merge_proposals();
        }
        if self.proposed.len() >= PROPOSED_MAX {
            return false;
        }
        self.insert(membership);
        true
    }

    /// Merges the proposals with the same members and directories into the newest of them.
    ///
    /// This is safe, because the merged proposal requires the same votes from candidates, and for
    /// at least as long. The required votes depend only on the members and directories of a
    /// proposal, which stay the same. These votes are required until a membership of the proposal's
    /// term or a later one is settled, or the proposer ends the proposal. The merged proposal has
    /// the latest of the terms, and no member can end it, because none is its proposer.
    fn merge_proposals(&mut self) {
        let mut merged: Vec<Membership> = Vec::new();
        for proposal in core::mem::take(&mut self.proposed).into_iter().rev() {
            let newer = merged.iter_mut().find(|newer| newer.has_same_seats(&proposal));
            if let Some(newer) = newer
                && let Some(by) = newer.placeholder_proposer()
            {
                newer.by = Some(by);
            } else {
                merged.push(proposal);
            }
        }
        merged.reverse();
        self.proposed = merged;
    }

    /// Settles `membership`, because an entry of `term` was committed under it.
    pub(crate) fn settle(&mut self, term: LeadershipTermId, membership: &Membership) {
        self.replace(Membership { since: term, by: None, seats: membership.seats.clone() });
    }

    fn insert(&mut self, membership: &Membership) {
        let at = self.proposed.partition_point(|known| known.since <= membership.since);
        self.proposed.insert(at, membership.clone());
    }

    fn replace(&mut self, settled: Membership) {
        self.proposed.retain(|proposed| proposed.since > settled.since);
        self.settled = Some(settled);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    /// Each pair is the id of a member and the incarnation of its directory.
    fn seats(seats: &[(i32, i64)]) -> Vec<Seat> {
        let seat = |&(member, incarnation): &(i32, i64)| Seat {
            member: MemberId(member),
            incarnation: Incarnation(incarnation),
        };
        seats.iter().map(seat).collect()
    }

    fn membership(since: i64, of: &[(i32, i64)]) -> Membership {
        Membership { since: LeadershipTermId(since), by: Some(MemberId(0)), seats: seats(of) }
    }

    #[test]
    fn a_replaced_directory_does_not_count_towards_a_majority_of_three() {
        let three = membership(0, &[(0, 5), (1, 6), (2, 7)]);
        assert!(three.allows(&seats(&[(0, 5), (1, 6)])));
        assert!(three.allows(&seats(&[(0, 5), (1, 6), (2, 8)])));
        assert!(!three.allows(&seats(&[(0, 5), (2, 8)])), "member 1 may lead or have more entries");
        assert!(!three.allows(&seats(&[(0, 5), (1, 9), (2, 8)])), "two members lost their logs");
    }

    #[test]
    fn members_that_join_a_single_member_need_its_vote() {
        let alone = membership(0, &[(0, 5)]);
        assert!(alone.allows(&seats(&[(0, 5), (1, 8)])));
        assert!(!alone.allows(&seats(&[(1, 8), (2, 9)])));
    }

    #[test]
    fn two_members_with_one_replaced_directory_need_both_votes() {
        let two = membership(0, &[(0, 5), (1, 6)]);
        assert!(two.allows(&seats(&[(0, 5), (1, 8)])));
        assert!(!two.allows(&seats(&[(0, 5)])), "member 1 may have committed more");
    }

    #[test]
    fn two_of_four_members_are_enough_only_if_both_others_vote_with_new_directories() {
        let four = membership(0, &[(0, 5), (1, 6), (2, 7), (3, 8)]);
        assert!(!four.allows(&seats(&[(0, 5), (1, 6)])));
        assert!(!four.allows(&seats(&[(0, 5), (1, 6), (2, 9)])), "member 3 has not voted");
        assert!(four.allows(&seats(&[(0, 5), (1, 6), (2, 9), (3, 9)])));
    }

    #[test]
    fn a_member_that_never_took_part_is_not_waited_for() {
        let grown = membership(3, &[(0, 5), (1, 6), (2, Incarnation::UNKNOWN.0)]);
        assert!(grown.allows(&seats(&[(0, 5), (1, 9)])));
    }

    #[test]
    fn a_member_without_an_introduction_may_have_any_directory() {
        let (unreported, unknown) = (Incarnation::UNREPORTED.0, Incarnation::UNKNOWN.0);
        let three = membership(0, &[(0, 5), (1, 6), (2, 7)]);
        assert!(three.allows(&seats(&[(0, 5), (1, unreported)])));
        let all_unreported = membership(0, &[(0, unreported), (1, unreported), (2, unreported)]);
        assert!(all_unreported.allows(&seats(&[(1, 6), (2, 7)])));
        assert!(!all_unreported.allows(&seats(&[(1, 6)])));
        let grown = membership(0, &[(0, 5), (1, 6), (2, unknown)]);
        assert!(!grown.allows(&seats(&[(0, 5), (2, Incarnation::UNREPORTED.0)])));
    }

    fn since(known: &KnownMemberships) -> Vec<i64> {
        known.constraints().map(|known| known.since.0).collect()
    }

    #[test]
    fn a_proposal_stays_in_force_until_a_later_term_is_settled() {
        let (old, new) = (membership(0, &[(0, 5)]), membership(4, &[(0, 5), (1, 6)]));
        let mut known = KnownMemberships { settled: Some(old.clone()), proposed: vec![] };
        let again = membership(3, &[(0, 5)]);
        assert!(known.propose(&again) && known.propose(&new) && known.propose(&new));
        assert_eq!(since(&known), [0, 3, 4]);
        let covers = |since, seats: &[(i32, i64)]| known.covers(&membership(since, seats));
        assert!(covers(2, &[(0, 5)]) && !covers(5, &[(0, 5)]) && !covers(2, &[(1, 6)]));
        known.settle(LeadershipTermId(5), &new);
        assert_eq!(since(&known), [5], "earlier proposals are obsolete");
        known.settle(LeadershipTermId(6), &new);
        assert_eq!(since(&known), [6]);
    }

    #[test]
    fn the_number_of_proposals_is_limited() {
        let mut known = KnownMemberships::default();
        for number in 0..PROPOSED_MAX as i64 {
            assert!(known.propose(&membership(number, &[(0, number)])));
        }
        assert!(!known.propose(&membership(99, &[(0, 99)])));
        known.settle(LeadershipTermId(99), &membership(98, &[(0, 98)]));
        assert!(known.proposed.is_empty());
    }

    #[test]
    fn proposals_with_the_same_directories_are_merged_if_there_are_too_many() {
        let (mut known, newest) = (KnownMemberships::default(), 10 * PROPOSED_MAX as i64);
        assert!(known.propose(&membership(0, &[(0, 5), (1, 6)])));
        for since in 1..=newest {
            let proposal = membership(since, &[(0, 5), (1, 7)]);
            assert!(known.propose(&proposal) && known.proposed.contains(&proposal));
            assert!(known.proposed.len() <= PROPOSED_MAX);
        }
        // The first proposal has another directory of member 1, so it is not merged.
        assert_eq!(known.proposed[0], membership(0, &[(0, 5), (1, 6)]));
        assert!(since(&known).is_sorted());
        // Member 0 proposed all of them, but it cannot end the merged one.
        let merged = &known.proposed[1];
        assert_eq!(merged.seats, seats(&[(0, 5), (1, 7)]));
        assert_eq!(merged.incarnation_of(merged.by.unwrap()), None);
        known.settle(LeadershipTermId(newest), &membership(newest, &[(0, 5), (1, 7)]));
        assert!(known.proposed.is_empty());
    }
}
