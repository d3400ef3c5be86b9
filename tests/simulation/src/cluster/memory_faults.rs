//! Injects faults on the shared memory of members, where the files of their drivers are.

use std::path::Path;

use runtime::Nanos;
use runtime::random::Rng;

use super::Failure;
use super::faults::draw_duration;
use super::node::DRIVER_DIRECTORY;
use super::plan::FaultKind;
use super::simulation::SimulationRun;

/// How long a member may continue without its files in shared memory. Its driver checks once a
/// second whether they exist.
const EXIT_DELAY_MAX: Nanos = Nanos::from_millis(2_500);

/// Faults of the shared memory of a member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemoryFaults {
    /// Time until which other files fill the shared memory.
    full_until: Option<Nanos>,
    /// When the files of the present process were removed; `None` if they were not.
    removed_at: Option<Nanos>,
}

impl SimulationRun {
    /// Fills the shared memory of a member's host except for at most 400 KiB. New streams must wait
    /// for space, but no process may end.
    pub(super) fn fill_memory(&mut self, member: usize, rng: &mut Rng) {
        let now = self.world.elapsed();
        let faults = self.world.memory_faults(self.members[member].host);
        faults.set_space(faults.used() + rng.below(400 << 10));
        self.members[member].memory_faults.full_until = Some(now + draw_duration(rng, 200, 3_200));
        self.count_fault(FaultKind::FullMemory);
    }

    /// Removes the files of a member in shared memory. No client can connect to its driver any
    /// more, so the member must end. Does nothing if the member is down or paused, or if an earlier
    /// fault already allows it to end.
    pub(super) fn remove_memory(&mut self, member: usize) {
        let now = self.world.elapsed();
        let state = &mut self.members[member];
        if state.id.is_none() || state.fault_since_start.is_some() || state.paused_until > now {
            return;
        }
        state.fault_since_start = Some(FaultKind::RemoveMemory);
        state.memory_faults.removed_at = Some(now);
        let ports = self.world.ports(state.observer);
        // An error means that there was nothing to remove.
        let _ = ports.files.remove_tree(Path::new(DRIVER_DIRECTORY));
        self.count_fault(FaultKind::RemoveMemory);
    }

    /// Makes the whole shared memory of a member's host available again. Files that were removed
    /// stay removed.
    pub(super) fn end_memory_faults(&mut self, member: usize) {
        self.members[member].memory_faults.full_until = None;
        self.world.memory_faults(self.members[member].host).repair();
    }

    /// Checks that nobody has stored to a page of an elastic log without reserving it (I-42).
    pub(super) fn check_pages(&self) -> Result<(), Failure> {
        let is_careless = |host: &_| self.world.memory_faults(*host).unreserved_pages() > 0;
        self.world.hosts().find(is_careless).map_or(Ok(()), |host| {
            Err(self.failure(format!("I-42: host {} has used a page that it lacks", host.0)))
        })
    }

    /// Checks that the member does not continue without its files in shared memory: see invariant
    /// I-28 in docs/internals/invariants.md, "Invariants". Skips this check in runs that corrupt
    /// datagrams (`Plan::is_hostile`). Also skips it while the disk has a fault, because a stalled
    /// disk delays the end of the member.
    ///
    /// Also makes the shared memory available again once the time `full_until` is reached.
    pub(super) fn check_memory(&mut self, member: usize) -> Result<(), Failure> {
        let now = self.world.elapsed();
        let state = &self.members[member];
        let MemoryFaults { full_until, removed_at } = state.memory_faults;
        let is_late = removed_at.is_some_and(|at| state.running_time(at, now) > EXIT_DELAY_MAX);
        if is_late && state.disk_fault.is_none() && !self.plan.is_hostile {
            let violation = format!("I-28: member {member} still runs without shared memory");
            return Err(self.failure(violation));
        }
        if full_until.is_some_and(|until| until <= now) {
            self.end_memory_faults(member);
        }
        Ok(())
    }
}
