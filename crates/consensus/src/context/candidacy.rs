//! The votes that a candidate needs: as a rule, a majority in every membership that may be in
//! force.
//!
//! A membership is a list of seats. A seat is a member together with its incarnation, a random id
//! of its cluster directory. A member that starts with an empty directory, as after the loss of a
//! disk, gets a new incarnation: it then has a "new directory". A candidate proposes a membership.
//! If the candidate becomes leader, its membership is settled (it replaces all older ones) once an
//! entry of its term is committed. [`crate::membership`] explains the rules, and when fewer votes
//! are enough.

use alloc::vec::Vec;

use wire::time::Nanos;

use crate::context::Context;
use crate::context::members::{Member, Replacement};
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::Persist;
use crate::interface::election_state::ElectionState;
use crate::membership::{Incarnation, Introduction, KnownMemberships, Membership, Seat};

/// Why no leader can be elected, as far as this member knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This member knows no membership: it has no log, or one from a backup. Some members have not
    /// sent a message yet, and they may have a log.
    NewCluster {
        /// The members that have not sent a message yet.
        unheard: Vec<MemberId>,
    },
    /// Too few members have reported their logs. Some committed messages may exist only in the logs
    /// of the missing members.
    Majority {
        /// All members of the membership that lacks reports.
        members: Vec<MemberId>,
        /// Those of them that have not reported, or have a new directory.
        missing: Vec<MemberId>,
    },
}

/// The directory of this member, and the memberships that it knows.
#[derive(Clone, Debug)]
pub(crate) struct Electorate {
    /// Identifies the directory of this member.
    pub(crate) incarnation: Incarnation,
    /// The memberships that may be in force, as stored by this member.
    pub(crate) known: KnownMemberships,
    /// The membership that this member proposes as a candidate, or leads.
    pub(crate) membership: Option<Membership>,
    /// The membership with which the leader that this member follows has announced its term.
    pub(crate) followed: Option<Membership>,
}

impl Context {
    /// The introduction that this member adds to some of its messages. It has this member's
    /// incarnation, and the memberships that it knows.
    pub(crate) fn introduction(&self) -> Introduction {
        Introduction {
            incarnation: self.electorate.incarnation,
            candidate: self.votes.candidate(),
            membership: self.electorate.membership.clone(),
            known: self.electorate.known.clone(),
            members: self.config.members.clone(),
        }
    }

    /// Stores the introduction that a member sent.
    pub(crate) fn introduce(&mut self, from: MemberId, introduction: &Introduction) {
        let is_guest = !self.members.contains(from);
        let Some(member) = self.members.get_mut(from) else { return };
        let before = member.introduction.as_ref().map(|before| before.incarnation);
        if before != Some(introduction.incarnation) {
            // The member may have a new directory, which lacks what the earlier one acknowledged.
            member.acknowledged = None;
            member.ready_position = None;
            member.acknowledged_at = None;
            member.newcomer_at = None;
            // No proposal names the directory of a guest, so its vote is that of the latest one.
            member.vote = member.vote.filter(|_| !is_guest);
        }
        let new = introduction.incarnation;
        self.reminders.on_term(Seat { member: from, incarnation: new }, introduction.candidate);
        let seated = self.electorate.known.constraints().find_map(|it| it.incarnation_of(from));
        member.replacement =
            seated.filter(|it| !it.may_be(new)).map(|old| Replacement { old, new });
        if member.introduction.as_ref() != Some(introduction) {
            member.introduction = Some(introduction.clone());
        }
    }

    /// The memberships that constrain an election, as far as this member knows. A candidate needs a
    /// majority in each: the newest settled one, and those proposed after it, unless they [have
    /// ended](Self::has_ended). A new cluster has no settled membership: the candidate then needs a
    /// majority in every proposed one.
    pub(crate) fn constraints(&self) -> Vec<&Membership> {
        let introductions = self.members.with_guests().filter_map(|it| it.introduction.as_ref());
        let reported = introductions.map(|introduction| &introduction.known);
        let all: Vec<&KnownMemberships> =
            core::iter::once(&self.electorate.known).chain(reported).collect();
        let settled = all.iter().filter_map(|known| known.settled.as_ref());
        let settled = settled.max_by_key(|settled| settled.since);
        let is_binding = |proposal: &&Membership| {
            settled
                .is_none_or(|settled| proposal.since > settled.since && !self.has_ended(proposal))
        };
        let proposed = all.iter().flat_map(|known| &known.proposed).filter(is_binding);
        settled.into_iter().chain(proposed).collect()
    }

    /// Whether nothing was committed under a proposed membership, and nothing ever will be.
    ///
    /// Only the proposer knows that. A leader records the first entry of its term before it commits
    /// any (L5). So if the proposer's recording has no entries of the proposal's term, the proposer
    /// has committed none. It then drops the proposal when it next stores memberships. The other
    /// members learn of this from its next introduction, which does not list the proposal any more.
    fn has_ended(&self, proposed: &Membership) -> bool {
        let Some(proposer) = proposed.by else { return false };
        let incarnation = proposed.incarnation_of(proposer);
        if proposer != self.id() {
            let introduction =
                self.members.get(proposer).and_then(|member| member.introduction.as_ref());
            // An introduction from before the proposal does not list the proposal either, so the
            // terms are compared too.
            return introduction.is_some_and(|latest| {
                Some(latest.incarnation) == incarnation
                    && latest.candidate >= proposed.since
                    && !latest.known.proposed.contains(proposed)
            });
        }
        let is_current = || {
            let current = self.electorate.membership.as_ref();
            current.is_some_and(|current| current.since == proposed.since)
        };
        let has_entries = || {
            let record =
                self.log.terms.records().iter().find(|record| record.term == proposed.since);
            let end = self.log.terms.end_of(proposed.since).unwrap_or(self.log.recorded);
            record.is_some_and(|record| record.base < end)
        };
        // If this member had another directory when it made the proposal, or has lost a part of its
        // log, it may have committed entries that are not in its recording any more. If the
        // proposal is its current membership, it may still commit entries under it.
        incarnation == Some(self.electorate.incarnation)
            && proposed.since <= self.votes.candidate()
            && self.loss.is_none()
            && !is_current()
            && !has_entries()
    }

    /// Stores a membership for which this member votes or is candidate, together with all others
    /// that may be in force. Returns false, and stores nothing, if there are too many, or if the
    /// election [is futile](Self::is_futile).
    pub(crate) fn record_proposal(&mut self, membership: &Membership) -> bool {
        self.record_constraints(membership, Some(membership))
    }

    /// Drops an ended proposal of this member for which the members that have reported are too few.
    /// The others wait for it while this member lists it, so no further vote might come to drop it.
    pub(crate) fn drop_hindering_proposal(&mut self) {
        let proposals = self.electorate.known.proposed.iter();
        let mut ended =
            proposals.filter(|it| it.by == Some(self.id()) && self.has_ended(it)).peekable();
        if ended.peek().is_none() {
            return;
        }
        let present = self.membership_in(self.votes.candidate());
        let reported = self.voting_seats(&present, |member| member.reported_log.is_some());
        if present.has_majority(&reported)
            && ended.any(|it| !it.allows(&reported) && !self.constraints().contains(&it))
        {
            self.record_constraints(&present, None);
        }
    }

    fn record_constraints(&mut self, membership: &Membership, added: Option<&Membership>) -> bool {
        let constraints = self.constraints().into_iter().cloned();
        // Only a settled membership has no proposer.
        let (settled, proposed) = constraints.partition::<Vec<_>, _>(|known| known.by.is_none());
        let mut known =
            KnownMemberships { settled: settled.into_iter().next(), proposed: Vec::new() };
        let is_possible = !known.settled.as_ref().is_some_and(|it| self.is_futile(membership, it))
            && proposed.iter().chain(added).all(|next| known.propose(next));
        if is_possible {
            self.persist_known(known);
        }
        is_possible
    }

    /// Whether another member reports a settled membership that not even the votes of all members
    /// of `proposal` satisfy. That happens after a restore, if a member still runs on its old
    /// directory. The others have to wait for it. But if they stored its membership, they would
    /// wait for their own old directories for ever.
    fn is_futile(&self, proposal: &Membership, settled: &Membership) -> bool {
        !self.electorate.known.covers(settled) && !settled.allows(&proposal.seats)
    }

    /// Whether this candidate has stored all memberships that may be in force. If not, it must not
    /// become leader: it has learned of a membership only from a vote, so its vote requests did not
    /// contain that membership. The other voters may not have stored it either, and a later
    /// candidate could not learn of it from them.
    pub(crate) fn has_shared_all_memberships(&self) -> bool {
        self.constraints().iter().all(|constraint| self.electorate.known.covers(constraint))
    }

    /// Keeps the membership of a leader that has just announced its term. By the time of the first
    /// commit, its latest introduction may be that of a delayed message, or of its next election.
    pub(crate) fn keep_membership_of(&mut self, leader: MemberId) {
        let introduction = self.members.get(leader).and_then(|leader| leader.introduction.as_ref());
        self.electorate.followed = if introduction == Some(&Introduction::SILENT) {
            // The leader runs Aeron, which sends no introductions.
            Some(Membership::unreported(&self.config.members))
        } else {
            introduction.and_then(|latest| latest.membership.clone())
        };
    }

    /// Settles the membership of the leader, because an entry of the leader's term was committed.
    /// Older memberships are then not in force any more.
    pub(crate) fn settle_membership(&mut self, leader: MemberId) {
        let membership = if leader == self.id() {
            self.electorate.membership.clone()
        } else {
            self.electorate.followed.clone()
        };
        let Some(membership) = membership else { return };
        let mut known = self.electorate.known.clone();
        known.settle(self.leadership.term, &membership);
        // A restart brings back the stored memberships. If all of these have the same members and
        // directories as the settled one, no write is needed.
        if self.electorate.known.has_only_same_seats(&membership) {
            self.electorate.known = known;
        } else {
            self.persist_known(known);
        }
        self.follow_voters();
    }

    fn persist_known(&mut self, known: KnownMemberships) {
        if known != self.electorate.known {
            self.electorate.known.clone_from(&known);
            self.out.persist(Persist::Memberships(known));
        }
    }

    /// The membership that this member would propose in `term`: its voters, with the directories
    /// that it knows.
    pub(crate) fn membership_in(&self, term: LeadershipTermId) -> Membership {
        let mut constraints = self.constraints();
        // A leader that admits a member before its first entry ends its own proposal. If it forgot
        // the directories in there, two new members could displace each other in turn.
        let led = self.electorate.known.proposed.iter().find(|it| {
            (it.by, it.since) == (Some(self.id()), self.log.terms.last())
                && constraints.iter().all(|other| other.since < it.since)
        });
        constraints.extend(led);
        let incarnation = |member: &Member| {
            if member.id == self.id() {
                return self.electorate.incarnation;
            }
            let reported =
                member.introduction.as_ref().map(|introduction| introduction.incarnation);
            let stored = constraints.iter().rev().find_map(|known| known.incarnation_of(member.id));
            let stored = stored.map(|seated| member.directory_after(seated));
            reported.or(stored).unwrap_or(Incarnation::UNKNOWN)
        };
        let members = self.members.iter().map(|member| (member.id, incarnation(member)));
        Membership::new(term, Some(self.id()), members)
    }

    /// The term in which this member would be candidate; `None` if the id would overflow.
    ///
    /// It is above each proposal with other seats, because a settlement ends only earlier ones. A
    /// later one would go on counting a replaced directory as lost.
    pub(crate) fn next_candidate_term(&mut self) -> Option<LeadershipTermId> {
        let used = self.last_used_term();
        let own = self.membership_in(used);
        let proposals = self.constraints().into_iter().filter(|it| it.by.is_some());
        let others = proposals.filter(|it| it.seats != own.seats);
        let highest = others.map(|it| it.since).fold(used, Ord::max);
        if self.is_plausible(highest) { highest.next() } else { used.next() }
    }

    /// Whether this member would win an election in which it proposes `membership`, with its own
    /// vote and those of the members for which `would_vote` returns true.
    pub(crate) fn is_electable(
        &self,
        membership: &Membership,
        would_vote: impl Fn(&Member) -> bool,
    ) -> bool {
        let (votes, constraints) = (self.voting_seats(membership, would_vote), self.constraints());
        // If no membership is known, either the cluster is new, or its log exists only on members
        // that have not reported yet. So every member must have reported its directory, unless an
        // operator has declared the cluster as new.
        (!constraints.is_empty() || self.config.is_new_cluster || membership.is_complete())
            // A wanted list shows that there is a log, even if the list names only this member.
            && (!constraints.is_empty() || self.wanted.is_none())
            && membership.has_majority(&votes)
            && (constraints.iter().all(|constraint| constraint.allows(&votes))
                || !self.config.rules.majority_of_known_memberships)
    }

    /// The seats in `membership` of this member, and of the members for which `is_voter` is true.
    /// Omits a member whose directory is not the one in the membership. Adds the guests for which
    /// `is_voter` is true, because earlier memberships may have seats for them.
    fn voting_seats(
        &self,
        membership: &Membership,
        is_voter: impl Fn(&Member) -> bool,
    ) -> Vec<Seat> {
        let voting_seat = |&seat: &Seat| {
            let member = self.members.get(seat.member)?;
            if member.id == self.id() {
                return Some(seat);
            }
            let reported =
                member.introduction.as_ref().map_or(seat.incarnation, |latest| latest.incarnation);
            let has_same_directory = reported.may_be(seat.incarnation);
            (is_voter(member) && has_same_directory)
                .then_some(Seat { incarnation: reported, ..seat })
        };
        let guest_seat = |guest: &Member| {
            let incarnation = guest.introduction.as_ref()?.incarnation;
            is_voter(guest).then_some(Seat { member: guest.id, incarnation })
        };
        let guests = self.members.guests().filter_map(guest_seat);
        membership.seats.iter().filter_map(voting_seat).chain(guests).collect()
    }

    /// Whether the membership of a leader or candidate includes this member with its present
    /// directory. Also true if the leader runs Aeron, which sends no introductions.
    pub(crate) fn is_in_membership_of(&self, leader: MemberId) -> bool {
        let introduction = self.members.get(leader).and_then(|leader| leader.introduction.as_ref());
        // If the introduction of a member that runs Coracle has no membership, the member is
        // neither candidate nor leader any more.
        introduction.is_none_or(|introduction| match &introduction.membership {
            Some(membership) => membership
                .incarnation_of(self.id())
                .is_some_and(|expected| expected.may_be(self.electorate.incarnation)),
            None => *introduction == Introduction::SILENT,
        })
    }

    /// As the leader: whether a member has another directory than the one in the membership.
    pub(crate) fn is_newcomer(&self, member: MemberId) -> bool {
        let expected =
            self.electorate.membership.as_ref().and_then(|own| own.incarnation_of(member));
        let introduction = self.members.get(member).and_then(|member| member.introduction.as_ref());
        introduction.is_some_and(|latest| {
            expected.is_some_and(|expected| !expected.may_be(latest.incarnation))
        })
    }

    /// Whether the next election can count on this member's directory. Until then, the loss of a
    /// further directory may leave no majority of the earlier membership.
    pub(crate) fn is_admitted(&self) -> bool {
        let seat =
            self.electorate.known.settled.as_ref().and_then(|it| it.incarnation_of(self.id()));
        let term = self.log.terms.records().last();
        self.out.is_consensus_persisted()
            && self.is_voter()
            && (seat.is_some_and(|it| it.may_be(self.electorate.incarnation))
                || term.is_some_and(|it| it.base < self.log.committed()))
    }

    /// As the leader: whether a member with a new directory waits to take part, and an election
    /// with that member would succeed at once.
    pub(crate) fn can_admit_newcomer(&self) -> bool {
        let (now, timeout) = (self.mono(), self.wait(Wait::Heartbeat));
        let is_recent = |at: Option<Nanos>| at.is_some_and(|at| at + timeout > now);
        let is_new =
            |member: &Member| is_recent(member.newcomer_at) && !is_recent(member.acknowledged_at);
        self.members.iter().any(is_new)
            && self.is_electable(&self.membership_in(self.leadership.term), |member| {
                is_recent(member.acknowledged_at) || is_new(member)
            })
    }

    /// Why no leader can be elected, for the error log. `None` while an election may succeed.
    pub(crate) fn obstacle(&self, state: ElectionState) -> Option<Obstacle> {
        let takes_part = self.is_voter() && self.is_wanted(self.id());
        if state != ElectionState::Canvass || !takes_part {
            return None;
        }
        let membership = self.membership_in(self.votes.candidate());
        let reported = self.voting_seats(&membership, |member| member.reported_log.is_some());
        let constraints = self.constraints();
        if let Some(constraint) =
            constraints.iter().find(|constraint| !constraint.allows(&reported))
        {
            let members = constraint.seats.iter().map(|seat| seat.member).collect();
            let has_reported = |seat: &Seat| {
                let is_same = |other: &Seat| other.incarnation.may_be(seat.incarnation);
                reported.iter().any(|other| other.member == seat.member && is_same(other))
            };
            // A member whose directory the membership does not name has acknowledged nothing.
            let is_missing =
                |seat: &&Seat| seat.incarnation != Incarnation::UNKNOWN && !has_reported(seat);
            let missing = constraint.seats.iter().filter(is_missing);
            return Some(Obstacle::Majority {
                members,
                missing: missing.map(|seat| seat.member).collect(),
            });
        }
        // Without a known membership, every member must report, unless the operator has declared
        // the cluster new.
        let needs_all = constraints.is_empty() && !self.config.is_new_cluster;
        let unheard =
            membership.seats.iter().filter(|seat| seat.incarnation == Incarnation::UNKNOWN);
        let unheard: Vec<MemberId> = unheard.map(|seat| seat.member).collect();
        (needs_all && !unheard.is_empty()).then_some(Obstacle::NewCluster { unheard })
    }
}
