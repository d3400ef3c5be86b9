//! An operator who adds and removes members while the cluster runs, and the check that each
//! election has the majority of the last voters (I-60 in docs/internals/invariants.md).
//!
//! All machines run all the time. Those outside the first list are configured with all members.

use std::collections::BTreeMap;

use cluster::control::{Execution, Part, Request};
use consensus::{MemberChange, MemberId};
use runtime::Nanos;
use runtime::random::Rng;

use super::Failure;
use super::earlier_members::EarlierMembers;
use super::faults::draw_duration;
use super::node::CoreView;
use super::plan::{FaultKind, draw_index};
use super::scenario::Scenario;
use super::simulation::SimulationRun;
use super::votes::Votes;

/// Longest time after the end of faults until all machines are voters.
const GROWTH_TIME_MAX: Nanos = Nanos::from_secs(90);

/// The faults after which each member still has what it has acknowledged. The test decides about
/// the others by the number of members, which is not fixed here.
const fn is_compatible(kind: FaultKind) -> bool {
    use FaultKind as F;
    matches!(
        kind,
        F::HealLinks | F::LossAndDelay | F::LateDatagrams | F::TruncateDatagrams | F::LimitMtu
    ) || matches!(kind, F::Cut | F::Partition | F::Chain | F::Ring | F::Bridge | F::Clog | F::Flap)
        || matches!(kind, F::Kill | F::Stop | F::Sigterm | F::Outage | F::PowerCut | F::Suspend)
        || matches!(kind, F::Pause | F::Freeze | F::PauseAgent | F::SlowDisk | F::StalledDisk)
        || matches!(kind, F::FullDisk | F::FailedSync | F::FailedWrite | F::TransferLeadership)
        || matches!(kind, F::KillClient | F::RestartClient | F::PauseClient | F::RestartBackup)
        || matches!(kind, F::ClogInTurn | F::Burst | F::MessageLengths | F::ChangeKeys)
}

impl Scenario {
    /// This scenario with an operator who changes the members all the time.
    #[must_use]
    pub fn with_resizes(mut self) -> Self {
        let (plan, mut rng) = (&mut self.plan, Rng::new(self.seed, "first members"));
        plan.listed_member_count = Some(1 + draw_index(&mut rng, plan.members));
        (plan.resizes, plan.is_hostile, plan.earlier) = (true, false, EarlierMembers::default());
        self.fault_events.retain(|event| is_compatible(event.kind));
        self
    }
}

/// The voters of each leader that has committed an entry of its term, as a set of bits.
#[derive(Default)]
pub(super) struct SettledVoters(BTreeMap<i64, u32>);

impl SettledVoters {
    /// Returns whether the voters have changed.
    pub(super) fn observe(&mut self, last: &CoreView, view: &CoreView) -> bool {
        let has_committed = last.is_leading
            && view.is_leading
            && last.term == view.term
            && last.commit < view.commit;
        has_committed
            && self.0.insert(view.term, view.voters).is_none()
            && self.before(view.term).is_some_and(|voters| voters != view.voters)
    }

    fn before(&self, term: i64) -> Option<u32> {
        self.0.range(..term).next_back().map(|(_, &voters)| voters)
    }

    /// Describes a new leader that lacks the votes of a majority of the last voters.
    pub(super) fn check(&self, leader: usize, term: i64, votes: &Votes) -> Option<String> {
        let voters = self.before(term)?;
        let votes = (votes.voters_for(leader, term) | 1 << leader) & voters;
        (votes.count_ones() <= voters.count_ones() / 2).then(|| {
            format!(
                "I-60: member {leader} leads term {term} with the votes {votes:05b} of the last \
                 voters {voters:05b}"
            )
        })
    }
}

impl SimulationRun {
    /// Asks the leader to add or remove a random member, often itself. It may refuse.
    pub(super) fn resize_if_due(&mut self) {
        let now = self.world.elapsed();
        let is_due = self.plan.resizes && now >= self.next_resize;
        let Some(leader) = self.checker.leader().filter(|_| is_due) else { return };
        let rng = &mut self.world.rng(&format!("resize at {}", now.0));
        let longest = if rng.chance(0.3) { 100 } else { 2_500 };
        self.next_resize = now + draw_duration(rng, 10, longest);
        let member = if rng.chance(0.15) { leader } else { draw_index(rng, self.members.len()) };
        // The opposite request takes back a change that is under way, or changes nothing.
        let is_voter = self.checker.views()[leader].voters >> member & 1 == 1;
        self.request_change(leader, member, is_voter == rng.chance(0.15));
    }

    fn request_change(&mut self, leader: usize, member: usize, adds: bool) {
        let id = MemberId(i32::try_from(member).unwrap_or_default());
        let change = if adds { MemberChange::Add(id) } else { MemberChange::Remove(id) };
        if let Some(mut counters) = self.counters_of(leader)
            && Execution::begin(Request::ChangeMembers(change), &mut counters).is_ok()
        {
            self.log(format_args!("{change:?} on member {leader}"));
            self.world.wake(self.members[leader].host);
        }
    }

    /// Once the faults have ended: adds members until all are voters, and none is about to leave.
    pub(super) fn add_all_members(&mut self) -> Result<(), Failure> {
        if !std::mem::take(&mut self.plan.resizes) {
            return Ok(());
        }
        // Members that restart from here on are configured with all hosts.
        self.set_member_list(None);
        let (count, end) = (self.members.len(), self.world.elapsed() + GROWTH_TIME_MAX);
        let mut rounds_at_rest = 0;
        for member in (0..count).cycle() {
            let (views, leader) = (self.checker.views(), self.checker.leader());
            let is_complete =
                |it: &CoreView| it.voters == (1 << count) - 1 && it.is_election_closed();
            rounds_at_rest = if views.iter().all(is_complete) { rounds_at_rest + 1 } else { 0 };
            // An earlier request waits for up to 3 s.
            if rounds_at_rest >= 40 {
                break;
            }
            if self.world.elapsed() >= end {
                let voters: Vec<_> = views.iter().map(|it| format!("{:05b}", it.voters)).collect();
                return Err(self.failure(format!("I-61: the members count the voters {voters:?}")));
            }
            leader.into_iter().for_each(|leader| self.request_change(leader, member, true));
            self.run(Nanos::from_millis(100))?;
        }
        for member in 0..count {
            let listed = self.counters_of(member).and_then(|mut counters| {
                Execution::begin(Request::Members, &mut counters).err()?.ok()
            });
            let table = listed.map(|it| it.text).unwrap_or_default();
            if Part::read_table(&table).iter().filter(|it| it.1 != Part::Unknown).count() != count {
                return Err(self.failure(format!("I-61: member {member} lists\n{table}")));
            }
        }
        self.log("all members are voters");
        // Lasting faults may replace disks.
        self.checker.end_resizes();
        Ok(())
    }
}
