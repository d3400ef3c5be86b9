//! `check known-bugs`: injects known bugs one at a time; the simulation tests must find each of
//! them.
//!
//! `xtask/bugs.toml` lists the bugs as changes of the source text. All of them are applied to a
//! copy of the tree, each behind a switch, so that one build is enough and the tree itself stays
//! unchanged. The text that a change replaces must occur exactly once in its file: if it does not,
//! update the list. Other bugs need no change, because `simulate --inject` switches them on.

mod copy;
mod list;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::check::{Outcome, Verdict};
use crate::tidy::root;
use list::{Bug, SimulationTest};

/// Why the bugs could not be tested.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BugsError {
    #[error("{path}: {source}")]
    Io { path: String, source: std::io::Error },
    #[error("xtask/bugs.toml: {0}")]
    List(String),
    #[error("{bug}: expected this text once in {file}, found it {count} times: {find}")]
    Occurrences { bug: String, file: String, find: String, count: usize },
    #[error("{0} failed")]
    Program(&'static str),
    #[error("{bug}: the simulation test failed without naming a seed: {text}")]
    NoSeed { bug: String, text: String },
}

/// The result for one bug.
struct TestResult {
    /// Number of seeds until the test failed, and the reported failure; `None` if the test passed.
    failure: Option<(u64, String)>,
}

/// Tests all bugs, or those whose names contain one of `names`.
pub(crate) fn run(names: &[String]) -> Outcome {
    let (count, missed) = match find_missed(names) {
        Ok(result) => result,
        Err(error) => return Outcome::failed(error.to_string()),
    };
    if count == 0 {
        return Outcome::failed("no known bug has this name");
    }
    let text = format!("{count} bugs, {} missed", missed.len());
    if missed.is_empty() {
        return Outcome { verdict: Verdict::Passed, text, repeat: None };
    }
    let repeat = Some(format!("cargo xtask check known-bugs {}", missed.join(" ")));
    Outcome { verdict: Verdict::Failed, text, repeat }
}

/// Returns the number of tested bugs, and the names of those that were not found.
fn find_missed(names: &[String]) -> Result<(usize, Vec<String>), BugsError> {
    let (tree, bugs) = inject()?;
    build(&tree)?;
    let is_selected = |bug: &&Bug| names.is_empty() || names.iter().any(|it| bug.name.contains(it));
    let (mut missed, mut count) = (Vec::new(), 0);
    for (number, bug) in (1..).zip(&bugs).filter(|(_, bug)| is_selected(bug)) {
        let result = run_test(&tree, bug, number)?;
        count += 1;
        match result.failure {
            Some((seeds, failure)) => println!("{:<40} {seeds:>5} seeds  {failure}", bug.name),
            None => {
                missed.push(bug.name.clone());
                println!("{:<40} MISSED in {} seeds ({})", bug.name, bug.seeds, bug.description);
            }
        }
    }
    Ok((count, missed))
}

/// The simulation test of the consensus core.
const CORE: [&str; 5] = ["--package", "coracle-consensus", "--all-features", "--test", "suite"];
/// The build profile of all simulation tests, which also detects integer overflow.
const PROFILE: [&str; 3] = ["--quiet", "--profile", "simulation"];

/// A cargo command that runs in the copy of the tree.
fn cargo(tree: &Path, arguments: &[&str]) -> Command {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_string());
    let mut command = Command::new(cargo);
    command.args(arguments).current_dir(tree);
    command.env("CARGO_TARGET_DIR", tree.with_file_name("build"));
    command
}

fn build(tree: &Path) -> Result<(), BugsError> {
    let simulation_tests =
        ["build", "--package", "coracle-simulation", "--bin", "simulate", "--bin", "crash"];
    let core = [&["test", "--no-run"][..], &CORE].concat();
    for arguments in [&simulation_tests[..], &core] {
        let status = cargo(tree, arguments).args(PROFILE).status();
        if !status.is_ok_and(|status| status.success()) {
            return Err(BugsError::Program("the build of the copy with the known bugs"));
        }
    }
    Ok(())
}

/// The name of a test in `crates/consensus/tests/suite/cluster.rs`.
const fn core_test(test: SimulationTest) -> &'static str {
    match test {
        SimulationTest::CorruptLogs => "three_members_with_corrupt_logs_keep_the_invariants",
        SimulationTest::Disks => "three_members_with_replaced_disks_keep_the_invariants",
        _ => "three_members_keep_the_invariants_under_faults",
    }
}

/// Runs the simulation test of a bug until a seed fails, or until all seeds have passed. `number`
/// is the position of the bug in the list, from 1: the test runs with this bug switched on.
fn run_test(tree: &Path, bug: &Bug, number: u32) -> Result<TestResult, BugsError> {
    let count = bug.seeds.to_string();
    let programs = tree.with_file_name("build").join("simulation");
    let mut command = match bug.test {
        SimulationTest::CrashImages => {
            let mut command = Command::new(programs.join("crash"));
            command.args(["--count", &count]);
            command
        }
        SimulationTest::Cluster | SimulationTest::Transport => {
            let mut command = Command::new(programs.join("simulate"));
            command
                .args([bug.test.name(), "--until-failure", "--count", &count])
                .args(&bug.options);
            if let (SimulationTest::Cluster, Some(id)) = (bug.test, &bug.invariant) {
                command.args(["--only", id]);
            }
            command
        }
        SimulationTest::Core | SimulationTest::CorruptLogs | SimulationTest::Disks => {
            let mut command = cargo(tree, &["test"]);
            command.args(CORE).args(PROFILE).arg(core_test(bug.test));
            command.env("CONSENSUS_SEEDS", &count);
            command
        }
    };
    let output = command.current_dir(tree).env("INJECTED_BUG", number.to_string()).output();
    let output = output.map_err(|_| BugsError::Program("the start of a simulation test"))?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    // With `--inject`, the program succeeds if a seed fails.
    if output.status.success() != bug.edits.is_empty() {
        return Ok(TestResult { failure: None });
    }
    let failure = find_failure(&text, bug.test.first_seed());
    // The other tests cannot leave out checks, so their first failure has to be the right one.
    let required = bug.invariant.as_ref().filter(|_| bug.test != SimulationTest::Cluster);
    // A sweep without a failing seed also fails if its options leave out a kind of fault.
    if required.is_some_and(|id| !names_invariant(&text, id)) || text.contains("seeds, 0 failed") {
        return Ok(TestResult { failure: None });
    }
    let last_line = || text.lines().last().unwrap_or_default().to_string();
    failure.map_or_else(
        || Err(BugsError::NoSeed { bug: bug.name.clone(), text: last_line() }),
        |failure| Ok(TestResult { failure: Some(failure) }),
    )
}

/// The transport test follows the id with its meaning in brackets.
fn names_invariant(text: &str, id: &str) -> bool {
    [":", " ("].iter().any(|end| text.contains(&format!("{id}{end}")))
}

/// Finds the first failure in the output of a simulation test. Returns the number of seeds up to
/// the one that failed, and the reported failure.
fn find_failure(text: &str, first: u64) -> Option<(u64, String)> {
    text.lines().find_map(|line| {
        let (_, rest) = line.split_once("seed ")?;
        // `crash` prints `FAULT extend (seed 3), failure`, the other tests `seed 3: failure`.
        let end = if line.starts_with("FAULT ") { "), " } else { ": " };
        let (seed, failure) = rest.split_once(end)?;
        let seed: u64 = seed.parse().ok()?;
        Some((seed + 1 - first, failure.chars().take(120).collect()))
    })
}

/// Checks only that each bug still applies to the code, and compiles.
pub(crate) fn compile() -> Outcome {
    let check = || {
        let (tree, bugs) = inject()?;
        let mut check =
            cargo(&tree, &["check", "--quiet", "--package", "coracle-simulation", "--bins"]);
        let compiles = check.args(CORE).status().is_ok_and(|status| status.success());
        compiles.then_some(bugs.len()).ok_or(BugsError::Program("the check of the copy"))
    };
    match check() {
        Ok(count) => {
            let text = format!("{count} bugs apply and compile; none was run");
            Outcome { verdict: Verdict::Passed, text, repeat: None }
        }
        Err(error) => Outcome::failed(error.to_string()),
    }
}

/// Makes the copy of the tree that has all bugs.
fn inject() -> Result<(PathBuf, Vec<Bug>), BugsError> {
    let root = root();
    let bugs = list::load(&root.join("xtask/bugs.toml"))?;
    let tree = root.join("target/bugs/tree");
    copy::update_copy(&root, &tree, &bugs)?;
    Ok((tree, bugs))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_first_failing_seed_is_read_from_the_output_of_a_simulation_test() {
        // I-1 and I-5 are invariants: see docs/internals/invariants.md, "Invariants".
        let text = "noise\nseed 7: after 20 ms: I-5: lost\n  repeat: cargo xtask check\n";
        assert_eq!(find_failure(text, 1), Some((7, "after 20 ms: I-5: lost".to_string())));
        let core = "thread 'x' panicked at y:\n3 members, seed 0: I-1: two\n";
        assert_eq!(find_failure(core, 0), Some((1, "I-1: two".to_string())));
        let image = "FAULT extend (seed 3), killed after event 2 of 9: a write: lost\n    repeat";
        let expected = "killed after event 2 of 9: a write: lost";
        assert_eq!(find_failure(image, 1), Some((3, expected.to_string())));
        let run = "FAULT live write (seed 5), the run itself: no space";
        assert_eq!(find_failure(run, 1), Some((5, "the run itself: no space".to_string())));
        assert_eq!(find_failure("no failure", 1), None);
    }

    #[test]
    fn an_invariant_is_recognised_with_and_without_its_meaning() {
        for text in ["seed 2: I-16: lost", "seed 2: I-16 (exact delivery): lost"] {
            assert!(names_invariant(text, "I-16") && !names_invariant(text, "I-1"), "{text}");
        }
    }

    #[test]
    fn the_text_of_every_known_bug_occurs_once_in_its_file() {
        let bugs = list::load(&root().join("xtask/bugs.toml")).unwrap();
        assert!(bugs.len() >= 24, "{} bugs", bugs.len());
        copy::changed_files(&root(), &bugs).unwrap();
    }

    #[test]
    fn each_invariant_has_a_known_bug() {
        let bugs = list::load(&root().join("xtask/bugs.toml")).unwrap();
        let page = std::fs::read_to_string(root().join("docs/internals/invariants.md")).unwrap();
        let rows = page.lines().filter(|line| line.starts_with("| I-"));
        let listed: BTreeSet<_> = rows.filter_map(|row| row.split_whitespace().nth(1)).collect();
        assert_eq!(listed, bugs.iter().filter_map(|bug| bug.invariant.as_deref()).collect());
    }

    #[test]
    fn the_tests_of_the_consensus_core_exist() {
        let path = root().join("crates/consensus/tests/suite/cluster.rs");
        let text = std::fs::read_to_string(path).unwrap();
        for test in [SimulationTest::Core, SimulationTest::CorruptLogs, SimulationTest::Disks] {
            assert!(text.contains(&format!("fn {}()", core_test(test))), "{}", core_test(test));
        }
    }
}
