//! Runs and minimises scenarios. A scenario lists the settings and faults of one simulated run. To
//! minimise a failing scenario means to remove what its failure does not need.

use std::path::Path;
use std::process::ExitCode;

use coracle_simulation::cluster::{self, Failure, InjectedBug, Scenario};

/// The failure as text. With `story`, the events before it come first.
pub(crate) fn describe_failure(failure: &Failure, story: bool) -> String {
    let story = if story { &failure.history[..] } else { &[] };
    let lines: String = story.iter().map(|line| format!("{line}\n")).collect();
    let (seed, millis) = (failure.seed, failure.at.as_millis());
    format!("{lines}seed {seed}: after {millis} ms: {}", failure.description)
}

#[derive(Clone)]
pub(crate) struct ScenarioFile {
    pub(crate) path: String,
    pub(crate) scenario: Scenario,
}

pub(crate) fn read(path: &str) -> Result<ScenarioFile, String> {
    #[allow(clippy::disallowed_methods)] // The path comes from the command line.
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let scenario = text.parse::<Scenario>().map_err(|error| error.to_string())?;
    Ok(ScenarioFile { path: path.to_string(), scenario })
}

/// Runs a scenario. If a bug is injected, the program succeeds only if the scenario fails.
pub(crate) fn run_one(scenario: &Scenario, bug: InjectedBug, story: bool) -> ExitCode {
    let outcome = cluster::run_scenario(scenario, bug);
    let (has_passed, suffix) = check_outcome(outcome.is_err(), bug);
    match outcome {
        Ok(outcome) => println!("result: no violation, trace {:016x}{suffix}", outcome.trace_hash),
        Err(failure) => {
            println!("{}", describe_failure(&failure, story));
            println!("result: the scenario fails{suffix}");
        }
    }
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Whether the check has passed, and the text to append to the printed result line.
const fn check_outcome(has_failed: bool, bug: InjectedBug) -> (bool, &'static str) {
    match (bug, has_failed) {
        (InjectedBug::None, _) => (!has_failed, ""),
        (_, true) => (true, ", the injected bug was found"),
        (_, false) => (false, ", the injected bug was missed"),
    }
}

/// Maximum number of runs to minimise a scenario.
const RUNS_MAX: usize = 600;

/// Minimises a scenario and prints it. The output can be saved as a scenario file.
pub(crate) fn print_minimised(scenario: &Scenario, bug: InjectedBug) -> ExitCode {
    match cluster::minimise(scenario, bug, RUNS_MAX) {
        Some(minimal) => {
            print!("{minimal}");
            ExitCode::SUCCESS
        }
        None => {
            println!("result: seed {} does not fail", scenario.seed);
            ExitCode::FAILURE
        }
    }
}

/// Minimises the scenario of a failing seed, and writes it into a directory. The tests run all
/// scenarios in `tests/simulation/failures`.
pub(crate) fn keep_minimised(scenario: &Scenario, bug: InjectedBug, directory: &Path) {
    let Some(minimal) = cluster::minimise(scenario, bug, RUNS_MAX) else { return };
    let path = directory.join(format!("seed-{}.txt", scenario.seed));
    match std::fs::write(&path, minimal.to_string()) {
        Ok(()) => println!("kept {}", path.display()),
        Err(error) => print!("cannot write {}: {error}\n{minimal}", path.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_must_fail_with_an_injected_bug_and_pass_without() {
        assert_eq!(check_outcome(false, InjectedBug::None), (true, ""));
        assert_eq!(check_outcome(true, InjectedBug::None), (false, ""));
        assert!(check_outcome(true, InjectedBug::VoteNotSaved).0);
        assert!(!check_outcome(false, InjectedBug::VoteNotSaved).0);
    }
}
