//! A member whose state differs from that of the others (I-39 in docs/internals/invariants.md).
//!
//! The fault changes only the hash that the member's service returns. Members cannot tell that from
//! a state that differs, and the oracle can still compare all events. The member ends at the next
//! fingerprint. Until the newest format is activated there is none, and the member only keeps back.

use cluster::control::Request;
use cluster::fingerprints::FORMAT;
use runtime::{Nanos, Ports};
use wire::counters::CounterTypeId;

use super::node::DRIVER_DIRECTORY;
use super::oracle::Oracle;
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::{counters, lock};

/// Time after which a running member has to know that its state differs from that of a majority
/// in service. Members compare a hash once a second.
const DETECTION_TIME_MAX: Nanos = Nanos::from_secs(5);
const MISMATCH_COUNT: CounterTypeId = CounterTypeId(940);
const COMPARISON_COUNT: CounterTypeId = CounterTypeId(941);

impl SimulationRun {
    /// Checks that no member leads once it knows, or has to know, that its state differs. Such a
    /// member is also barred from answering queries: the clients check that. With fingerprints it
    /// has to end, so it applies no later event.
    pub(super) fn check_differing_states(&self, majority_since: Option<Nanos>) -> Option<String> {
        let (now, views) = (self.world.elapsed(), self.checker.views());
        let mut oracle = lock(&self.oracle);
        let mut barred = oracle.service_faults.other_states.clone();
        barred.retain(|&member| {
            let since = majority_since.map(|since| since.max(self.members[member].started_at));
            views[member].state_differs || since.is_some_and(|at| now > at + DETECTION_TIME_MAX)
        });
        // A member has one slice of the run to act on what it knows.
        let was_barred = |member: &&usize| oracle.queries.barred_members.contains(member);
        let leader = barred.iter().filter(was_barred).find(|&&it| views[it].is_leading).copied();
        let is_overdue = majority_since.is_some_and(|since| now > since + DETECTION_TIME_MAX);
        // A member ends at a fingerprint, and the first one comes some time after the activation.
        let since = &mut oracle.service_faults.activated_since;
        let has_fingerprints =
            self.is_activated() && now > *since.get_or_insert(now) + DETECTION_TIME_MAX;
        let is_due = is_overdue && !barred.is_empty() && has_fingerprints;
        let count = oracle.event_count();
        let last = &mut oracle.service_faults.last_event_of_other_states;
        *last = last.or_else(|| is_due.then_some(count));
        let last = last.unwrap_or(u64::MAX);
        let survivor = barred.iter().find(|&&member| oracle.members[member].count > last).copied();
        oracle.queries.barred_members = barred;
        let leads = leader.map(|member| (member, "leads"));
        let (member, fault) = leads.or_else(|| survivor.map(|member| (member, "does not end")))?;
        Some(format!("I-39: member {member} {fault} although its state differs"))
    }

    /// Whether the leader's log has fingerprints.
    pub(super) fn is_activated(&self) -> bool {
        let format = self.checker.leader().and_then(|it| self.read_counter(it, FORMAT.type_id));
        format == Some(wire::cluster::rules::FORMAT.into())
    }

    /// Asks the leader for the newest format, as `coracle activate` does.
    pub(super) fn activate(&mut self) {
        if !self.is_activated() && self.ask_leader(Request::Activate) {
            self.count_fault(FaultKind::Activate);
        }
    }
}

impl Oracle {
    /// Counts the comparisons of a member that ends, and checks that none has failed without cause.
    pub(super) fn add_state_comparisons(&mut self, member: usize, ports: &Ports) {
        let read = |type_id| counters::read(ports, DRIVER_DIRECTORY, type_id).unwrap_or(0);
        self.totals.state_comparisons += read(COMPARISON_COUNT).cast_unsigned();
        if read(MISMATCH_COUNT) > 0 && !self.service_faults.had_other_state {
            self.fail(format!("I-19: member {member} counts state hashes that differ"));
        }
    }
}
