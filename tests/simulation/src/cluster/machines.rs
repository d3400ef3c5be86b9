//! Replaces the machine of a member: docs/operating/membership.md, "Replace a machine".

use runtime::random::Rng;
use sim::{HostId, World};

use super::plan::{FaultKind, Plan};
use super::simulation::SimulationRun;

/// Longest time in milliseconds until the new machine starts.
const START_TIME_MAX_MS: u64 = 2_000;

impl SimulationRun {
    /// Switches the machine of a member off for good, and starts the member on a new one with an
    /// empty disk. Does nothing if the cluster might not survive the loss of the disk, or if
    /// running clients would be left without the endpoints of a majority.
    pub(super) fn replace_machine(&mut self, member: usize, rng: &mut Rng) {
        let is_any_disk_unreliable =
            self.members.iter().any(|it| it.has_lost_disk || it.last_synced.is_some());
        let replaced = self.plan.machines.keys().filter(|&&it| it != member).count();
        if is_any_disk_unreliable
            || replaced + 1 >= self.plan.quorum()
            || self.plan.listed_member_count() < self.members.len()
            || self.checker.is_corrupt(member)
            || !self.may_operator_replace(member)
        {
            return;
        }
        self.end_member(member, START_TIME_MAX_MS, rng, World::kill);
        self.world.power_cut(self.members[member].host);
        let host = self.add_machine();
        self.move_member(member, host);
        self.count_fault(FaultKind::ReplaceMachine);
        if self.plan.has_queries && !self.plan.has_connections {
            // Nobody tells a reader of this member alone where it has moved.
            self.kill_client_at(0, rng);
        }
    }

    /// Adds a host with an empty disk.
    pub(super) fn add_machine(&mut self) -> HostId {
        let number = self.world.hosts().count();
        self.world.add_host(&format!("host{number}"), &[Plan::address(number)])
    }

    /// Makes a member that is down start on this host from now on, with the files that are there.
    pub(super) fn move_member(&mut self, member: usize, host: HostId) {
        let options = self.members.iter_mut().filter_map(|member| member.options.as_mut());
        for plan in std::iter::once(&mut self.plan).chain(options) {
            plan.machines.insert(member, host.0);
        }
        self.on_addresses_changed();
        let state = &mut self.members[member];
        (state.host, state.has_lost_disk, state.backup) = (host, true, None);
        self.on_files_lost(member);
        self.reopen_disk(member);
        self.log(format_args!("member {member} moves to host {}", host.0));
    }
}
