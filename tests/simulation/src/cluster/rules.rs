//! Programs that get newer with each start, and an operator who switches their rules (I-46 in
//! docs/internals/invariants.md).

use cluster::control::{REQUEST, Request};
use std::collections::BTreeMap;

use cluster_service::managed::Managed;
use runtime::random::Rng;
use wire::cluster::rules::Signal;
use wire::counters::CounterTypeId;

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
    pub(super) fn next_program(&self, member: usize) -> Option<Program> {
        let newest = self.programs.get(member)?;
        Some(Program { rules: 1, newest: *newest, skipped: BTreeMap::new() })
    }

    pub(super) fn on_signal(&mut self, program: &mut Program, signal: Signal) {
        let Signal::Switch(rules) = signal else { return };
        program.rules = program.rules.max(rules);
        self.totals.switches += 1;
        if self.common_rules < rules {
            self.fail(format!("I-46: a switch to {rules}, but members have {:?}", self.programs));
        }
    }

    /// Called before a member starts with a list of `listed` members. As the manual says, an added
    /// member gets a program that has the rules of the others.
    pub(super) fn install_program(&mut self, member: usize, listed: usize) {
        let Some(newest) = self.programs.get_mut(member) else { return };
        *newest = self.common_rules.max(*newest + 1);
        let common = self.programs.iter().take(listed).min().copied().unwrap_or_default();
        self.common_rules = self.common_rules.max(common);
    }
}

impl SimulationRun {
    /// Asks the leader for the rules that all members have, or for the next ones.
    pub(super) fn request_switch(&mut self, rng: &mut Rng) {
        let common = lock(&self.oracle).common_rules;
        if common > 0 && self.request_rules(common + u32::from(rng.chance(0.5))) {
            self.count_fault(FaultKind::SwitchRules);
        }
    }

    /// Asks the leader for these rules. Returns whether it has taken the request.
    pub(super) fn request_rules(&self, rules: u32) -> bool {
        self.ask_leader(Request::Switch(rules.cast_signed()))
    }

    /// The value of a counter of a member's driver.
    pub(super) fn read_counter(&self, member: usize, type_id: CounterTypeId) -> Option<i64> {
        counters::read(&self.world.ports(self.members[member].observer), DRIVER_DIRECTORY, type_id)
    }

    /// Writes a request into the counter of the leader, as the commands of an operator do.
    /// Returns false if there is no leader, or if it has yet to take the last request.
    pub(super) fn ask_leader(&self, request: Request) -> bool {
        let Some(leader) = self.checker.leader() else { return false };
        let ports = self.world.ports(self.members[leader].observer);
        let Ok(counters) = counters::open(&ports, DRIVER_DIRECTORY) else { return false };
        let control = counters.records().find(|it| it.type_id == REQUEST.type_id);
        let control = control.and_then(|it| counters.writer_unchecked(it.id).ok());
        control.filter(|it| it.get() <= 0).map(|mut it| it.set_release(request.word())).is_some()
    }
}
