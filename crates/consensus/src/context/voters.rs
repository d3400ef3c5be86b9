//! Chooses the voters and the guests while the members [change](crate::membership::change).

use alloc::vec::Vec;

use crate::context::Context;
use crate::id::MemberId;
use crate::membership::Membership;

/// The members that the log wants.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    /// Sorted by id.
    pub(crate) members: Vec<MemberId>,
    /// Whether a leader has found that no earlier membership is needed any more.
    pub(crate) is_in_force: bool,
}

pub(crate) fn ids_of(membership: &Membership) -> Vec<MemberId> {
    membership.seats.iter().map(|seat| seat.member).collect()
}

impl Context {
    /// Whether this member counts for the quorums of the membership that it follows or proposes.
    pub(crate) fn is_voter(&self) -> bool {
        self.members.contains(self.id())
    }

    /// Whether the log wants a member. True as long as the list is static.
    pub(crate) fn is_wanted(&self, member: MemberId) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| wanted.members.contains(&member))
    }

    /// Whether this member was removed, and no election needs it any more.
    pub(crate) fn is_retired(&self) -> bool {
        !self.is_wanted(self.id()) && self.wanted.as_ref().is_some_and(|it| it.is_in_force)
    }

    /// The wanted members that are no voters yet.
    pub(crate) fn joiners(&self) -> impl Iterator<Item = MemberId> + use<'_> {
        let wanted = self.wanted.iter().flat_map(|wanted| &wanted.members);
        wanted.copied().filter(|&id| !self.members.contains(id))
    }

    /// Whether the voters are other members than the wanted ones.
    pub(crate) fn is_change_pending(&self) -> bool {
        self.wanted.as_ref().is_some_and(|wanted| {
            wanted.members.len() != self.members.len() || self.joiners().next().is_some()
        })
    }

    /// Whether this member proposes the wanted members in the present election. After a crash the
    /// last membership is proposed again, because a new member may not have caught up.
    pub(crate) fn proposes_wanted(&self) -> bool {
        self.wanted.is_some()
            && self.is_wanted(self.id())
            && self.is_successor()
            && self.leadership.succession.is_some_and(|it| it.changes_members)
    }

    /// Whether a proposal would lack the directory of a new member, and so need another election.
    pub(crate) fn awaits_joiner(&self) -> bool {
        self.proposes_wanted() && !self.membership_in(self.votes.candidate()).is_complete()
    }

    /// In an election: takes the members that this one would propose as the voters.
    pub(crate) fn choose_voters(&mut self) {
        let Some(wanted) = &self.wanted else { return };
        let constraints = self.constraints();
        let with_own = constraints.iter().filter(|it| it.incarnation_of(self.id()).is_some());
        let last = with_own.max_by_key(|it| it.since).or_else(|| constraints.first());
        let voters = match last.filter(|_| !self.proposes_wanted()) {
            Some(last) => ids_of(last),
            None => wanted.members.clone(),
        };
        // No guest is dropped, because its introduction may be what has made it needless.
        let mut guests: Vec<_> = constraints.into_iter().flat_map(ids_of).collect();
        guests.extend(self.members.with_guests().map(|member| member.id));
        self.arrange(&voters, guests);
    }

    /// As the leader or a follower: takes the leader's members as the voters, and drops the guests
    /// that no election needs.
    pub(crate) fn follow_voters(&mut self) {
        let electorate = &self.electorate;
        let leads = self.leadership.leader == Some(self.id());
        let membership = if leads { &electorate.membership } else { &electorate.followed };
        let Some(membership) = membership.as_ref().filter(|_| self.wanted.is_some()) else {
            return;
        };
        let guests = electorate.known.constraints().flat_map(ids_of).collect();
        self.arrange(&ids_of(membership), guests);
    }

    pub(crate) fn arrange(&mut self, voters: &[MemberId], mut guests: Vec<MemberId>) {
        guests.extend(self.wanted.iter().flat_map(|wanted| &wanted.members));
        guests.push(self.id());
        if self.members.arrange(voters, &guests) {
            self.config.members = voters.to_vec();
            self.fingerprints.set_members(voters);
            self.progress.retain_members(|id| self.members.get(id).is_some());
        }
    }

    /// Whether this member may vote for a candidate that proposes these members. The rule is not
    /// needed for safety. It keeps a member with an outdated list from undoing a change.
    pub(crate) fn accepts_members_of(&self, proposal: &Membership) -> bool {
        let Some(wanted) = &self.wanted else { return proposal.is_of(&self.config.members) };
        let is_earlier = |it: &&Membership| *it != proposal && proposal.is_of(&ids_of(it));
        proposal.is_of(&wanted.members) || self.constraints().iter().any(is_earlier)
    }

    /// Whether the vote of this member counts for an earlier membership, although `proposal` lacks
    /// the member.
    pub(crate) fn votes_as_guest(&self, proposal: &Membership) -> bool {
        let has_seat = |it: &Membership| it.incarnation_of(self.id()).is_some();
        self.wanted.is_some() && !has_seat(proposal) && self.constraints().into_iter().any(has_seat)
    }

    /// Whether this member follows a leader whose membership lacks it, in order to catch up.
    pub(crate) fn joins_under(&self, leader: MemberId) -> bool {
        let membership = self.members.get(leader).and_then(|leader| leader.membership());
        self.wanted.is_some()
            && self.is_wanted(self.id())
            && membership.is_some_and(|it| it.incarnation_of(self.id()).is_none())
    }
}
