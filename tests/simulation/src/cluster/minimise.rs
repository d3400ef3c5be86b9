//! Minimises a failing scenario: removes everything that is not needed for the same failure.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::plan::RECEIVER_WINDOWS;
use super::scenario::Scenario;
use super::{Failure, InjectedBug, run_scenario};

/// A minimised scenario.
#[derive(Clone, Debug)]
pub struct MinimisedScenario {
    /// The smallest scenario that was found to fail.
    pub scenario: Scenario,
    /// The violated invariant, as in [`Failure::description`], or "panicked".
    pub description: String,
    /// How many scenarios were run in the search.
    pub runs: usize,
}

impl fmt::Display for MinimisedScenario {
    /// Writes a scenario file that begins with the failure as a comment.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failure = self.description.lines().next().unwrap_or_default();
        write!(f, "# {failure} ({} runs)\n{}", self.runs, self.scenario)
    }
}

/// State of the search for a smaller scenario.
struct Search {
    bug: InjectedBug,
    /// The smallest failing scenario so far.
    best: Scenario,
    /// The failure of `best`.
    description: String,
    runs: usize,
    runs_max: usize,
}

/// Removes from a scenario everything that is not needed for its failure, within a limited number
/// of runs. `None` if the scenario does not fail.
#[must_use]
pub fn minimise(
    scenario: &Scenario,
    bug: InjectedBug,
    runs_max: usize,
) -> Option<MinimisedScenario> {
    let (description, at) = find_failure(scenario, bug)?;
    let mut search = Search { bug, best: scenario.clone(), description, runs: 1, runs_max };
    search.drop_later_faults(at);
    search.bisect();
    loop {
        let before = search.best.clone();
        search.drop_kinds();
        search.drop_settings();
        search.drop_events();
        if search.best == before || search.runs >= runs_max {
            break;
        }
    }
    let Search { best, description, runs, .. } = search;
    Some(MinimisedScenario { scenario: best, description, runs })
}

/// Runs a scenario. Returns its failure and the time of the failure in milliseconds; `None` if the
/// scenario passes. The time of a panic is unknown, so the time at which faults end is returned
/// instead.
fn find_failure(scenario: &Scenario, bug: InjectedBug) -> Option<(String, u64)> {
    match catch_unwind(AssertUnwindSafe(|| run_scenario(scenario, bug))) {
        Ok(Ok(_)) => None,
        Ok(Err(Failure { description, at, .. })) => {
            Some((description, at.as_millis().unsigned_abs()))
        }
        Err(_) => Some(("panicked".to_owned(), scenario.end)),
    }
}

/// The kind of a failure: the first characters of its text that are not digits. If the text begins
/// with the id of an invariant, such as I-6, the kind begins with the whole id. For the ids see
/// docs/internals/invariants.md, "Invariants".
///
/// A smaller scenario must have a failure of the same kind. The numbers in its text, such as
/// positions and member ids, may differ.
fn failure_kind(description: &str) -> String {
    match description.split_once(':') {
        Some((rule, rest)) if rule.starts_with("I-") => {
            let words: String = rest.chars().filter(|it| !it.is_ascii_digit()).take(12).collect();
            format!("{rule}{words}")
        }
        _ => description.chars().filter(|it| !it.is_ascii_digit()).take(24).collect(),
    }
}

impl Search {
    /// Applies a change, and keeps it if the scenario still fails in the same way. Returns whether
    /// the change was kept. Returns `false` without a run if the change has no effect, or if the
    /// maximum number of runs is reached.
    fn try_change(&mut self, change: impl FnOnce(&mut Scenario)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        if candidate == self.best || self.runs >= self.runs_max {
            return false;
        }
        self.runs += 1;
        match find_failure(&candidate, self.bug) {
            Some((description, _))
                if failure_kind(&description) == failure_kind(&self.description) =>
            {
                (self.best, self.description) = (candidate, description);
                true
            }
            _ => false,
        }
    }

    /// Removes the faults after the failure, which occurred at `at` milliseconds.
    fn drop_later_faults(&mut self, at: u64) {
        self.try_change(|it| {
            it.fault_events.retain(|event| event.at <= at);
            it.end = it.end.min(at + 1);
        });
    }

    /// Removes faults from the end of the list, as many as bisection finds to be unnecessary.
    fn bisect(&mut self) {
        let (mut low, mut high) = (0, self.best.fault_events.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            let still_fails = self.try_change(|it| {
                it.end = it.fault_events.get(middle).map_or(it.end, |event| event.at);
                it.fault_events.truncate(middle);
            });
            if still_fails {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
    }

    /// Removes all faults of one kind, for each kind.
    fn drop_kinds(&mut self) {
        for event in self.best.lasting_events.clone() {
            self.try_change(|it| it.lasting_events.retain(|other| *other != event));
        }
        let mut kinds: Vec<_> = self.best.fault_events.iter().map(|event| event.kind).collect();
        kinds.sort();
        kinds.dedup();
        for kind in kinds {
            self.try_change(|it| it.fault_events.retain(|event| event.kind != kind));
        }
    }

    /// Tries the simplest value of most settings, such as no failpoints, 3 members and one client.
    fn drop_settings(&mut self) {
        self.try_change(|it| it.plan.failpoints.clear());
        for index in (0..self.best.plan.failpoints.len()).rev() {
            self.try_change(|it| {
                it.plan.failpoints.remove(index);
            });
        }
        self.try_change(|it| it.plan.kills_voters = false);
        self.try_change(|it| it.plan.has_names = false);
        self.try_change(|it| it.plan.has_secret = false);
        self.try_change(|it| it.plan.has_queries = false);
        self.try_change(|it| it.plan.has_feed = false);
        self.try_change(|it| it.plan.keeps_few_keys = false);
        self.try_change(|it| it.plan.has_idempotency_keys = false);
        self.try_change(|it| it.plan.has_reports = false);
        self.try_change(|it| it.plan.has_batches = false);
        self.try_change(|it| it.plan.has_nat = false);
        self.try_change(|it| it.plan.has_state_hashes = false);
        self.try_change(|it| it.plan.has_shop = false);
        self.try_change(|it| it.plan.backup = None);
        self.try_change(|it| it.plan.earlier.count = 0);
        self.try_change(|it| it.plan.tears_blocks = false);
        self.try_change(|it| it.plan.checksums = false);
        self.try_change(|it| it.plan.snapshot_interval_ms = 0);
        self.try_change(|it| it.plan.listed_member_count = None);
        self.try_change(|it| it.plan.receiver_window = RECEIVER_WINDOWS[0]);
        self.try_change(|it| it.plan.client_hosts = 1);
        self.try_change(|it| it.plan.clients = 1);
        self.try_change(|it| it.plan.members = 3);
        self.try_change(|it| it.plan.rate = 8);
    }

    /// Removes faults in chunks: halves, quarters and so on, then single ones.
    fn drop_events(&mut self) {
        let mut length = self.best.fault_events.len().div_ceil(2);
        while length > 0 {
            let mut begin = 0;
            while begin < self.best.fault_events.len() {
                let end = (begin + length).min(self.best.fault_events.len());
                if !self.try_change(|it| drop(it.fault_events.drain(begin..end))) {
                    begin = end;
                }
            }
            length = if length == 1 { 0 } else { length.div_ceil(2) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minimised_scenario_can_be_read_although_its_failure_has_several_lines() {
        let (scenario, description) = (Scenario::draw(5), "I-36: no answer\n  member 0".into());
        let minimised = MinimisedScenario { scenario, description, runs: 9 };
        assert_eq!(minimised.to_string().parse(), Ok(minimised.scenario));
    }

    #[test]
    fn failures_that_differ_only_in_numbers_are_of_one_kind() {
        let failure = "I-6: member 1 commits 5, recorded up to 3";
        assert_eq!(
            failure_kind(failure),
            failure_kind("I-6: member 2 commits 77, recorded up to 4")
        );
        assert_ne!(failure_kind(failure), failure_kind("I-20: 3 members lead"));
        assert_eq!(
            failure_kind("member 1: node: failed: x"),
            failure_kind("member 4: node: failed: x")
        );
    }
}
