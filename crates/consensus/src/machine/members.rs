//! Plans and appends [changes of the member list](crate::membership::change).

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::{Nanos, Now};

use crate::context::Context;
use crate::context::voters::{Wanted, ids_of};
use crate::context::waits::Wait;
use crate::election::{self, Election};
use crate::fingerprints::Intent;
use crate::id::MemberId;
use crate::interface::action::Outcome;
use crate::machine::Consensus;
use crate::machine::status::Status;
use crate::membership::Incarnation;
use crate::membership::change::{ChangeError, MEMBERS_MAX, MemberChange};
use crate::state::control::ModuleState;

impl Context {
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
