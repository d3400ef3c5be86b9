//! Measures how long a cluster has no leader after faults have ended.
//!
//! This time counts only while more than half of the members run and have recovered: each has read
//! its log and its snapshot, has started its services, and has every committed entry. Members with
//! new disks and new members must copy these entries first. A member that replays its log has not
//! recovered yet: it takes all snapshots in that log again, which lasts as long as its disk needs.
//!
//! A fault can make a member terminate later, even after all faults have ended. If that leaves no
//! majority, the time without a leader is counted from 0 again once a majority has recovered.

use consensus::ElectionState;
use runtime::Nanos;

use super::node::{CoreView, leader_timeout};

/// The members without which no election can succeed. After a change of the list of members, a
/// candidate also needs a majority of the list with which the last leader was elected.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecoveryQuorum {
    of_all: usize,
    /// The term of the last leader, and its voters as a set of bits.
    last_election: Option<(i64, u32)>,
}

impl RecoveryQuorum {
    pub(super) const fn new(of_all: usize) -> Self {
        Self { of_all, last_election: None }
    }

    pub(super) fn observe(&mut self, view: &CoreView) {
        let has_won = ElectionState::LeaderLogReplication..=ElectionState::LeaderReady;
        if view.is_leading || has_won.contains(&view.election) {
            self.last_election = self.last_election.max(Some((view.term, view.voters)));
        }
    }

    /// `recovered` has an item for each member.
    fn is_reached(self, recovered: impl Iterator<Item = bool>) -> bool {
        let recovered: u32 = (0..).zip(recovered).map(|(member, it)| u32::from(it) << member).sum();
        let is_majority = |voters: u32| (recovered & voters).count_ones() > voters.count_ones() / 2;
        recovered.count_ones() as usize >= self.of_all
            && self.last_election.is_none_or(|(_, voters)| is_majority(voters))
    }
}

/// Times since faults ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecoveryTimes {
    /// When the last fault ends. The pause of a member can end later than all other faults.
    faults_end: Nanos,
    /// Since when there has been no leader; `None` while there is one. Until faults have ended and
    /// enough members have recovered, each update sets this field to the present time, so that the
    /// time before does not count.
    leaderless_since: Option<Nanos>,
    /// Time from the end of faults until more than half of the members had recovered.
    pub(super) recovery_time: Option<Nanos>,
    /// The longest time without a leader so far.
    pub(super) longest_leaderless: Nanos,
    /// Whether a release has ended a member after the other faults.
    has_late_fault: bool,
}

impl RecoveryTimes {
    pub(super) const fn new(faults_end: Nanos) -> Self {
        Self {
            faults_end,
            leaderless_since: Some(faults_end),
            recovery_time: None,
            longest_leaderless: Nanos(0),
            has_late_fault: false,
        }
    }

    /// Called at a fault after the others have ended. The time without a leader counts from here.
    pub(super) fn on_fault(&mut self, now: Nanos) {
        self.leaderless_since = self.leaderless_since.map(|_| now);
        self.has_late_fault = true;
    }

    /// `usual_max` allows one heartbeat timeout until an election. For a member that is down, the
    /// others wait two if they have just started, or if pauses have lengthened their timeouts.
    pub(super) fn is_overdue(&self, usual_max: Nanos) -> bool {
        let further = if self.has_late_fault { leader_timeout() } else { Nanos(0) };
        self.longest_leaderless > usual_max + further
    }

    /// Updates the times from the present state of all members. `committed` is the end of the
    /// committed log.
    pub(super) fn update(
        &mut self,
        views: impl Iterator<Item = CoreView> + Clone,
        quorum: RecoveryQuorum,
        committed: i64,
        now: Nanos,
    ) {
        let has_recovered = |view: &CoreView| {
            use ElectionState::{FollowerReplay, LeaderReplay};
            let is_replaying = matches!(view.election, FollowerReplay | LeaderReplay);
            view.is_recovered && view.append >= committed && !view.has_needed_hole && !is_replaying
        };
        let recovered = views.clone().map(|view| has_recovered(&view));
        if now < self.faults_end || !quorum.is_reached(recovered) {
            self.leaderless_since = Some(now);
            return;
        }
        self.recovery_time.get_or_insert(now - self.faults_end);
        if Self::has_leader_with_quorum(views, quorum.of_all) {
            self.leaderless_since = None;
            return;
        }
        let since = *self.leaderless_since.get_or_insert(now);
        self.longest_leaderless = self.longest_leaderless.max(now - since);
    }

    /// Whether a leader has completed its election and more than half of the members, itself
    /// included, are in its term. An old leader that has not noticed the loss of its followers does
    /// not count.
    fn has_leader_with_quorum(
        views: impl Iterator<Item = CoreView> + Clone,
        quorum: usize,
    ) -> bool {
        // In the states from `LeaderLogReplication` on, a member has a leader or is the leader.
        let is_in_term = |view: &CoreView, term| {
            view.term == term && view.election >= ElectionState::LeaderLogReplication
        };
        let mut leaders = views.clone().filter(|view| view.is_leading);
        leaders.any(|leader| {
            views.clone().filter(|view| is_in_term(view, leader.term)).count() >= quorum
        })
    }
}
