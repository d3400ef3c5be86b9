//! Changes of the member list while the cluster runs (docs/internals/safety.md).
//!
//! The leader appends the *wanted* members to the log. That entry changes no quorum. Once each new
//! member has caught up, the leader steps down in order, and its successor proposes the wanted
//! members. The rules of [`crate::membership`] make that election safe, like any other: it needs a
//! majority of the old members and one of the new ones.
//!
//! The *voters* are the members that this one counts for its quorums. A *guest* exchanges messages
//! with them, but counts for none of their quorums: it catches up before it joins, or its vote is
//! still needed for an earlier membership. Until a list is wanted, the voters are the configured
//! members, and there are no guests.

use alloc::vec::Vec;
use core::fmt;

use wire::cluster::progress::MemberCondition;
use wire::position::Position;
use wire::time::{Nanos, Now};

use super::{Incarnation, Membership};
use crate::context::Context;
use crate::context::waits::Wait;
use crate::election::{self, Election};
use crate::fingerprints::Intent;
use crate::interface::action::Outcome;
use crate::interface::id::MemberId;
use crate::state::control::ModuleState;
use crate::{Consensus, Status};

/// The largest number of members that a change may lead to.
pub const MEMBERS_MAX: usize = 15;

/// The members that the log wants.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    /// Sorted by id.
    pub(crate) members: Vec<MemberId>,
    /// Whether a leader has found that no earlier membership is needed any more.
    pub(crate) is_in_force: bool,
}

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member.
    Add(MemberId),
    /// Removes a member.
    Remove(MemberId),
}

/// Why the members are not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// This member is not the leader, or has lost its leadership meanwhile.
    NotLeader,
    /// The addition or removal of this member is not complete.
    UnderWay(MemberId),
    /// Too few of the present members or of the wanted ones are sound. This one is not.
    NoSoundMajority(MemberId),
    /// The cluster is suspended, takes a snapshot, or shuts down.
    NotActive,
    /// A leader is appointed, or the configured endpoints are of no use to other hosts.
    StaticList,
    /// This member runs Aeron, or a version of Coracle that cannot change members.
    OtherVersion(MemberId),
    /// The new member does not run, or does not reach the leader.
    NotHeard(MemberId),
    /// The new member has an endpoint of this member.
    EndpointTaken(MemberId),
    /// The only member cannot be removed.
    LastMember,
    /// The cluster has [`MEMBERS_MAX`] members.
    TooMany,
    /// This new member is not on loopback, and the present ones have no keys and no `encryption`.
    BeyondLoopback(MemberId),
}

impl ChangeError {
    /// The number of the error, and the member that it names. The numbers appear in a counter, so
    /// they never change.
    #[must_use]
    pub const fn to_parts(self) -> (i64, Option<MemberId>) {
        match self {
            Self::NotLeader => (1, None),
            Self::UnderWay(member) => (2, Some(member)),
            Self::NoSoundMajority(member) => (3, Some(member)),
            Self::NotActive => (4, None),
            Self::StaticList => (5, None),
            Self::OtherVersion(member) => (6, Some(member)),
            Self::NotHeard(member) => (7, Some(member)),
            Self::EndpointTaken(member) => (8, Some(member)),
            Self::LastMember => (9, None),
            Self::TooMany => (10, None),
            Self::BeyondLoopback(member) => (11, Some(member)),
        }
    }

    /// The error with this number; `None` if there is none.
    #[must_use]
    pub fn from_parts(code: i64, member: MemberId) -> Option<Self> {
        let all = [
            Self::NotLeader,
            Self::UnderWay(member),
            Self::NoSoundMajority(member),
            Self::NotActive,
            Self::StaticList,
            Self::OtherVersion(member),
            Self::NotHeard(member),
            Self::EndpointTaken(member),
            Self::LastMember,
            Self::TooMany,
            Self::BeyondLoopback(member),
        ];
        all.into_iter().find(|error| error.to_parts().0 == code)
    }

    /// Whether the same request may succeed a little later, without an operator's help.
    #[must_use]
    pub const fn may_pass(self) -> bool {
        matches!(self.to_parts().0, 1..=4 | 6 | 7)
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NotLeader => out.write_str("this member is not the leader"),
            Self::UnderWay(MemberId(id)) => write!(
                out,
                "members change one at a time, and the change of member {id} is not complete"
            ),
            Self::NoSoundMajority(MemberId(id)) => write!(
                out,
                "a change needs a sound majority of the members before it and after it, and \
                 member {id} is not sound: repair or remove that one first"
            ),
            Self::NotActive => {
                out.write_str("the cluster is suspended, takes a snapshot, or shuts down")
            }
            Self::StaticList => out.write_str(
                "this cluster keeps its configured members, because it has an appointed leader, \
                 a log channel that is not UDP, or an endpoint such as 0.0.0.0",
            ),
            Self::OtherVersion(MemberId(id)) => write!(
                out,
                "member {id} runs Aeron or an earlier version of Coracle, and needs a static list"
            ),
            Self::NotHeard(MemberId(id)) => write!(
                out,
                "the leader does not hear member {id}: start it first, with the cluster's keys, \
                 and with a list that has its own endpoints and those of the present members"
            ),
            Self::EndpointTaken(MemberId(id)) => {
                write!(out, "the new member has an endpoint of member {id}")
            }
            Self::LastMember => out.write_str("the only member cannot be removed"),
            Self::TooMany => write!(out, "a cluster has at most {MEMBERS_MAX} members"),
            Self::BeyondLoopback(MemberId(id)) => write!(
                out,
                "the new member {id} is not on loopback, and this cluster has no keys: make them \
                 with `coracle keys init` and `coracle keys issue`, or restart the members with \
                 encryption = \"off\""
            ),
        }
    }
}

impl core::error::Error for ChangeError {}

fn ids_of(membership: &Membership) -> Vec<MemberId> {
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

    fn arrange(&mut self, voters: &[MemberId], mut guests: Vec<MemberId>) {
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

    /// As the leader: whether a member has the log and keeps up with it.
    pub(crate) fn is_sound(&self, id: MemberId, election: &Election) -> bool {
        let condition = match self.members.get(id) {
            Some(_) if id == self.id() => self.own_condition(election),
            Some(member) => self.condition_of(member),
            None => MemberCondition::Unknown,
        };
        condition == MemberCondition::Sound
    }

    /// Fails unless a majority of `members` is sound. `joiner` counts as sound, because it gets no
    /// vote before it is.
    fn check_majority(
        &self,
        members: &[MemberId],
        joiner: Option<MemberId>,
        election: &Election,
    ) -> Result<(), ChangeError> {
        let is_unsound = |id: &&MemberId| Some(**id) != joiner && !self.is_sound(**id, election);
        let mut unsound = members.iter().filter(is_unsound);
        match (members.len() - unsound.clone().count() > members.len() / 2, unsound.next()) {
            (false, Some(&member)) => Err(ChangeError::NoSoundMajority(member)),
            _ => Ok(()),
        }
    }
}

impl Consensus {
    /// Sets the members that the log wants. From the first call on, the configured list has no
    /// effect.
    pub(crate) fn want_members(&mut self, members: &[MemberId], is_in_force: bool) {
        let mut members = members.to_vec();
        members.sort_unstable();
        members.dedup();
        if members.is_empty() {
            self.ctx.counters.refused += 1;
            return;
        }
        self.ctx.wanted = Some(Wanted { members, is_in_force });
        match self.election {
            Election::Leader(_) | Election::Follower(_) => self.ctx.follow_voters(),
            // The voters of a ballot are those of its proposal.
            Election::CandidateBallot(_) | Election::FollowerBallot(_) => {
                let guests = self.ctx.members.with_guests().map(|member| member.id).collect();
                self.ctx.arrange(&self.ctx.config.members.clone(), guests);
            }
            _ => self.ctx.choose_voters(),
        }
    }

    pub(crate) fn propose_wanted_members(&mut self, now: Now) {
        self.ctx.now = now;
        self.ctx.expect_successor(self.ctx.id(), self.ctx.leadership.term, true);
        if matches!(self.election, Election::Leader(_)) {
            self.election = election::restart(&mut self.ctx);
        }
    }

    /// As the leader: calls `append` for the entry with a new list, unless the log takes no such
    /// entry now. Returns the end of the entry.
    pub fn append_member_list(
        &mut self,
        now: Now,
        append: impl FnOnce() -> Outcome,
    ) -> Option<Position> {
        let may_append = self.leads() && !self.transfers.blocks_events();
        let ctx = &mut self.ctx;
        ctx.now = now;
        let may_append = may_append
            && ctx.control.state == ModuleState::Active
            && ctx.control.termination.is_none()
            && ctx.intent() == Intent::Serve
            && !ctx.fingerprints.lacks_first_marker()
            && ctx.out.is_consensus_persisted();
        let Some(Outcome::Appended(position)) = may_append.then(append) else { return None };
        // The entry has no time stamp, so it leaves the log's time as it is.
        ctx.log.on_append(position, ctx.log.time);
        Some(position)
    }
}

impl Status<'_> {
    /// As the leader: the members that the log should want after `change`, in the order of their
    /// ids. `None` if it wants them already.
    ///
    /// # Errors
    ///
    /// If the change has to wait, or cannot be made.
    pub fn plan_change(self, change: MemberChange) -> Result<Option<Vec<MemberId>>, ChangeError> {
        let (ctx, election) = (&self.core.ctx, &self.core.election);
        let led = ctx.electorate.membership.as_ref().filter(|_| self.core.leads());
        let led = led.ok_or(ChangeError::NotLeader)?;
        let voters = ids_of(led);
        let before = ctx.wanted.as_ref().map_or(&voters, |wanted| &wanted.members);
        let (mut after, joiner) = (before.clone(), change.joiner());
        after.retain(|&id| MemberChange::Remove(id) != change && Some(id) != joiner);
        after.extend(joiner);
        after.sort_unstable();
        let is_changing = |id: &&MemberId| voters.contains(id) != before.contains(id);
        let aeron = led.seats.iter().find(|seat| seat.incarnation == Incarnation::UNREPORTED);
        if after == *before {
            return Ok(None);
        } else if ctx.config.appointed_leader.is_some() {
            return Err(ChangeError::StaticList);
        } else if let Some(seat) = aeron {
            return Err(ChangeError::OtherVersion(seat.member));
        } else if after.len() > MEMBERS_MAX.max(before.len()) {
            return Err(ChangeError::TooMany);
        } else if ctx.control.state != ModuleState::Active || ctx.control.termination.is_some() {
            return Err(ChangeError::NotActive);
        } else if after == voters {
            // This takes back a change that is not complete, as for a member that never catches up.
            return Ok(Some(after));
        } else if let Some(&member) = before.iter().chain(&voters).find(is_changing) {
            return Err(ChangeError::UnderWay(member));
        } else if after.is_empty() {
            return Err(ChangeError::LastMember);
        }
        ctx.check_majority(&voters, None, election)?;
        ctx.check_majority(&after, joiner, election)?;
        Ok(Some(after))
    }

    /// As the leader: whether the wanted members are the voters, and a majority of them has had the
    /// time to settle that. No election then needs a member that was removed.
    #[must_use]
    pub fn are_wanted_members_in_force(self) -> bool {
        let (ctx, election) = (&self.core.ctx, &self.core.election);
        let Election::Leader(leader) = election else { return false };
        let Some(settled_at) = leader.settled_at else { return false };
        let interval = ctx.wait(Wait::HeartbeatInterval);
        let has_settled = |id: &MemberId| {
            let acknowledged_at = ctx.members.get(*id).and_then(|it| it.acknowledged_at);
            acknowledged_at > Some(settled_at + Nanos(2 * interval.0))
                && ctx.is_sound(*id, election)
        };
        !ctx.is_change_pending()
            && ctx.out.is_persisted()
            && 1 + ctx.members.others().filter(has_settled).count() >= ctx.config.quorum()
    }
}

impl MemberChange {
    const fn joiner(self) -> Option<MemberId> {
        match self {
            Self::Add(member) => Some(member),
            Self::Remove(_) => None,
        }
    }
}
