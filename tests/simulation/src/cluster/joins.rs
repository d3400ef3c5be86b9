//! Observes members that join from a snapshot of another member (docs/operating/join.md).

use std::path::Path;
use std::sync::Mutex;

use cluster::ConsensusModule;
use runtime::Nanos;
use sim::journal::Journal;
use wire::cluster::snapshot_join::{JoinPhase, PHASE_TYPE, SOURCE_TYPE};
use wire::counters::CounterTypeId;

use super::fixture::Fixture;
use super::node::DRIVER_DIRECTORY;
use super::oracle::Oracle;
use crate::{counters, lock};

/// Counts the joins of one process, whose consensus module may start several times.
#[derive(Default)]
pub(super) struct JoinCounter {
    is_running: bool,
    /// How often the module has started.
    pub(super) starts: u64,
}

impl JoinCounter {
    /// Called after each pass of the member's module.
    pub(super) fn observe(
        &mut self,
        module: &ConsensusModule,
        member: usize,
        oracle: &Mutex<Oracle>,
    ) {
        let was_running = std::mem::replace(&mut self.is_running, module.core().is_some());
        if self.is_running && !was_running && module.has_joined_from_snapshot() {
            let mut oracle = lock(oracle);
            oracle.totals.joins += 1;
            oracle.totals.running_joins += u64::from(self.starts > 0);
            oracle.log(format_args!("member {member} has joined from a snapshot"));
        }
        self.starts += u64::from(self.is_running && !was_running);
    }
}

impl Fixture {
    /// The phase of a member's join; `None` if its module has not begun one.
    #[must_use]
    pub fn join_phase(&self, member: usize) -> Option<JoinPhase> {
        self.counter(member, PHASE_TYPE).and_then(JoinPhase::from_value)
    }

    /// The member from which `member` copies a snapshot, or has copied one.
    #[must_use]
    pub fn join_source(&self, member: usize) -> Option<usize> {
        self.counter(member, SOURCE_TYPE)?.try_into().ok()
    }

    /// Makes the snapshots of the main service longer, so that copying one takes several steps.
    pub fn lengthen_snapshots(&mut self) {
        lock(&self.simulation.oracle).contents.long_snapshots_until = Nanos::MAX;
    }

    /// Adds this many records of 4,000 bytes to each snapshot. Call this before the first one.
    pub fn pad_snapshots(&mut self, records: u8) {
        lock(&self.simulation.oracle).contents.padding_records = records;
    }

    /// Makes the main services take `millis` for each record that they write or load.
    pub fn slow_down_snapshots(&mut self, millis: i64) {
        lock(&self.simulation.oracle).service_times.per_record = Nanos::from_millis(millis);
    }

    /// Sets whether the main services implement `abandon_snapshot`.
    pub fn set_abandon_snapshot(&mut self, is_implemented: bool) {
        lock(&self.simulation.oracle).script.abandons_snapshots = is_implemented;
    }

    /// How many records of snapshots the main services of a member have written or loaded.
    #[must_use]
    pub fn snapshot_records(&self, member: usize) -> u64 {
        let oracle = lock(&self.simulation.oracle);
        oracle.service_times.record_counts.get(&member).copied().unwrap_or(0)
    }

    /// Records all changes to a member's files. Only files created after this call are covered.
    pub fn watch_files(&mut self, member: usize) -> Journal {
        let host = self.host(member);
        self.simulation.world.watch(host, Path::new("/"))
    }

    /// The value of the first counter of a type in the driver of a member.
    #[must_use]
    pub fn counter(&self, member: usize, type_id: CounterTypeId) -> Option<i64> {
        let ports = self.simulation.world.ports(self.simulation.members[member].observer);
        counters::read(&ports, DRIVER_DIRECTORY, type_id)
    }
}
