//! Starts a member from an older copy of its directories, at a time when the cluster depends on
//! what the copy lacks.

use archive::config::SyncLevel;
use runtime::Nanos;
use runtime::random::Rng;
use sim::{LinkFaults, World};

use super::faults::draw_duration;
use super::simulation::SimulationRun;
use super::{Failure, FaultKind};

/// How long the restored member may take to reach its election.
const START_TIME_MAX: Nanos = Nanos::from_secs(3);
/// Longer than the time after which each member knows what the others have synced.
const REPORT_TIME: Nanos = Nanos::from_millis(250);

impl SimulationRun {
    /// Begins the fault that is due, if all members are ready, sync, and have the present program.
    pub(super) fn start_due_copy(&mut self) -> Result<(), Failure> {
        let is_possible = self.due_copy.is_some()
            && self.plan.sync != SyncLevel::None
            && self.plan.listed_member_count() == self.members.len()
            && !self.plan.resizes
            && self.earlier_members.is_empty()
            && self.releases.is_idle()
            && self.members.iter().all(|it| it.options.is_none())
            && (0..self.members.len()).all(|it| self.may_operator_replace(it));
        let Some(leader) = self.checker.leader().filter(|_| is_possible) else { return Ok(()) };
        let Some((member, mut rng)) = self.due_copy.take() else { return Ok(()) };
        self.start_from_older_copy(member, leader, &mut rng)
    }

    /// Lets the smallest quorum commit entries, and takes them from one of its members. The others
    /// of that quorum run until that member has started, and are then often killed. The members
    /// that lack the entries are a quorum too, and must not elect a leader.
    ///
    /// No other fault begins meanwhile, because only a reachable member can tell what is missing.
    fn start_from_older_copy(
        &mut self,
        member: usize,
        leader: usize,
        rng: &mut Rng,
    ) -> Result<(), Failure> {
        let all = 0..self.members.len();
        let mut behind: Vec<_> = all.clone().filter(|&it| it != member && it != leader).collect();
        rng.shuffle(&mut behind);
        behind.truncate(all.len() - self.plan.quorum());
        let quorum: Vec<_> = all.filter(|it| !behind.contains(it)).collect();
        self.links = LinkFaults::default();
        self.heal_links();
        let (copy, before) = (self.files_of(member), self.checker.views()[member]);
        for &other in &behind {
            self.end_member(other, 0, rng, World::kill);
            self.members[other].start_at = Nanos::MAX;
        }
        self.run(draw_duration(rng, 100, 1_000))?;
        let has_more = self.checker.views()[member].commit > before.append + 256;
        self.run(REPORT_TIME)?;
        behind.iter().for_each(|&other| self.members[other].start_at = Nanos(0));
        if !has_more || !self.are_undisturbed(&quorum, before.term) {
            self.due_copy = rng.chance(0.5).then(|| (member, rng.clone()));
            return Ok(());
        }
        self.end_member(member, 0, rng, World::kill);
        self.restore_files(member, &copy);
        self.reopen_disk(member);
        self.count_fault(FaultKind::OlderCopy);
        let end = self.world.elapsed() + START_TIME_MAX;
        while !self.checker.views()[member].has_lost_entries && self.world.elapsed() < end {
            self.run(Nanos::from_millis(1))?;
        }
        if rng.chance(0.7) {
            for other in quorum.into_iter().filter(|&it| it != member) {
                self.end_member(other, 6_000, rng, World::kill);
            }
        }
        // The member stores its loss before a further fault can end it.
        self.run(REPORT_TIME)
    }

    /// Whether these members serve in this term, and no earlier fault can still hinder them.
    fn are_undisturbed(&self, members: &[usize], term: i64) -> bool {
        let (views, now) = (self.checker.views(), self.world.elapsed());
        members.iter().all(|&it| {
            let state = &self.members[it];
            views[it].term == term
                && views[it].is_election_closed()
                && state.running_time(state.started_at, now) > REPORT_TIME
                && state.disk_fault.is_none()
                && state.fault_since_start.is_none()
        })
    }
}
