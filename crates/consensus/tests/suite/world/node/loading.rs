//! Services that take long to load their snapshots, so that their members elect without them.

use consensus::{Input, MemberId, ModuleState};
use wire::cluster::progress::{HAS_SERVED, ProgressReport};

use super::World;

impl World {
    /// Tells each member that the others run, and have no leader.
    pub fn send_plain_reports(&mut self) {
        let now = self.now();
        let running: Vec<_> =
            (0..self.nodes.len()).filter(|it| self.nodes[*it].core.is_some()).collect();
        for (&to, &from) in running.iter().flat_map(|to| running.iter().map(move |from| (to, from)))
        {
            let report = ProgressReport {
                leader_member_id: -1,
                ..crate::progress::report(MemberId(from as i32))
            };
            let core = self.nodes[to].core.iter_mut().filter(|_| to != from);
            core.for_each(|it| it.handle(now, Input::Progress(report)));
        }
    }

    /// Delays the start of the service of a node that has just started.
    pub fn delay_load(&mut self, index: usize) {
        if self.load_steps_max > 0 && self.dice.one_in(2) {
            self.nodes[index].agent.acks[0].0 = self.step + self.dice.below(self.load_steps_max);
        }
    }

    /// Makes a member that loads believe that the others wait for it. That need not be true.
    pub(super) fn step_load(&mut self, index: usize) {
        let (now, other) = (self.now(), MemberId(((index + 1) % self.nodes.len()) as i32));
        let node = &mut self.nodes[index];
        let Some(core) = node.core.as_mut().filter(|_| self.load_steps_max > 0) else { return };
        let is_loading = core.status().module_state == ModuleState::Init;
        core.handle(now, Input::SnapshotOverdue(is_loading));
        if is_loading {
            let report = crate::progress::report(other);
            let report = ProgressReport { flags: HAS_SERVED, leader_member_id: -1, ..report };
            core.handle(now, Input::Progress(report));
            self.check.totals.steps_recording_only += u64::from(core.status().skips_live_log);
        }
    }
}
