//! Programs that get newer with each start, and an operator who switches their rules (I-46 in
//! docs/internals/invariants.md).

use std::collections::BTreeMap;

use cluster_service::managed::Managed;
use runtime::random::Rng;

use super::node::DRIVER_DIRECTORY;
use super::oracle::Oracle;
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::{counters, lock};

/// What one start of a service reports. Its snapshots do not have the rules.
pub(super) struct Program {
    rules: u32,
    newest: u32,
    skipped: BTreeMap<i64, bool>,
}

impl Managed for Program {
    fn rules(&self) -> u32 {
        self.rules
    }

    fn newest_rules(&self) -> u32 {
        self.newest
    }

    fn skip(&mut self, position: i64) {
        panic!("I-46: nobody has skipped {position}");
    }

    fn skipped(&self) -> &BTreeMap<i64, bool> {
        &self.skipped
    }

    fn failed_at(&self) -> Option<i64> {
        None
    }
}

impl Oracle {
    /// `None` for a standby, and in a run without switches.
    pub(super) fn next_program(&mut self, member: usize) -> Option<Program> {
        let newest = self.programs.get_mut(member)?;
        *newest += 1;
        Some(Program { rules: 1, newest: *newest, skipped: BTreeMap::new() })
    }

    pub(super) fn on_switch(&mut self, program: Option<&mut Program>, rules: u32) {
        program.into_iter().for_each(|it| it.rules = it.rules.max(rules));
        self.totals.switches += 1;
        if self.programs.iter().any(|newest| *newest < rules) {
            self.fail(format!("I-46: a switch to {rules}, but members have {:?}", self.programs));
        }
    }
}

impl SimulationRun {
    /// Asks the leader for the rules that all members have, or for the next ones.
    pub(super) fn request_switch(&mut self, rng: &mut Rng) {
        let common = lock(&self.oracle).programs.iter().min().copied();
        let Some((leader, common)) = self.checker.leader().zip(common) else { return };
        let ports = self.world.ports(self.members[leader].observer);
        let Ok(counters) = counters::open(&ports, DRIVER_DIRECTORY) else { return };
        let control = counters.records().find(|it| it.type_id == cluster::rules::CONTROL.type_id);
        if let Some(mut control) = control.and_then(|it| counters.writer_unchecked(it.id).ok())
            && control.get() <= 0
        {
            control.set_release(i64::from(common) + i64::from(rng.chance(0.5)));
            self.count_fault(FaultKind::SwitchRules);
        }
    }
}
