//! `check`: runs one of the long checks, and reports its result in one line.

use std::process::ExitCode;
use std::time::Instant;

use clap::{Args, Subcommand};

use crate::programs::Program;
use crate::{bugs, instructions, interop, programs};

/// Exit code of a check that cannot run on this machine: it has neither passed nor failed.
pub(crate) const NOT_RUN: u8 = 77;

/// The checks.
#[derive(Subcommand)]
pub(crate) enum Check {
    /// Simulate drivers or clusters under faults: `cluster --count 500 --seed 1`.
    #[command(disable_help_flag = true)]
    Simulate(Options),
    /// Check that nodes recover from the files that a kill or a power cut leaves.
    #[command(disable_help_flag = true)]
    Crash(Options),
    /// Damage files of a node, and check how the node starts with them.
    #[command(disable_help_flag = true)]
    Corrupt(Options),
    /// Check the consensus core against every order of events, within bounds.
    #[command(disable_help_flag = true)]
    Model(Options),
    /// Run clusters of real nodes in network namespaces under faults. Needs root.
    #[command(disable_help_flag = true)]
    Chaos(Options),
    /// Run the interoperability tests with Aeron. They need Java.
    Interop {
        /// Also run tests that take minutes.
        #[arg(long)]
        long: bool,
        /// Run all tests, and write the number of passed tests into the table in
        /// tests/interop/README.md.
        #[arg(long)]
        table: bool,
        /// Use this jar of Aeron 1.51 or later, and also run the tests that need such a release.
        #[arg(long)]
        jar: Option<std::path::PathBuf>,
        /// Run only tests whose names contain one of these.
        names: Vec<String>,
    },
    /// Count the instructions per message of each path, and compare them with the stored figures.
    /// Needs valgrind.
    Instructions {
        /// Store the counted figures in xtask/instructions.toml.
        #[arg(long)]
        store: bool,
        /// Count only paths whose names contain one of these.
        names: Vec<String>,
    },
    /// Inject known bugs into a copy of the tree. The simulation tests must find each of them.
    KnownBugs {
        /// Check only that each bug still applies to the code, and compiles.
        #[arg(long, conflicts_with = "names")]
        compile: bool,
        /// Only bugs whose names contain one of these.
        names: Vec<String>,
    },
}

/// Options that the program of the check reads.
#[derive(Args)]
pub(crate) struct Options {
    /// Options of the check: `--help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<String>,
}

/// Whether a check passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    Failed,
    /// The check cannot run on this machine.
    NotRun,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    /// Figures of the check, the cause of its failure, or the reason why it cannot run.
    pub(crate) text: String,
    /// The command that repeats the first failure; `None` if that is the command that started the
    /// check.
    pub(crate) repeat: Option<String>,
}

impl Outcome {
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self { verdict: Verdict::Failed, text: text.into(), repeat: None }
    }

    /// The last line that a check prints. `command` is the command that started the check.
    fn report(&self, name: &str, seconds: u64, command: &str) -> String {
        let text = &self.text;
        let repeat = self.repeat.as_deref().unwrap_or(command);
        match self.verdict {
            Verdict::Passed => format!("check {name}: passed in {seconds} s: {text}"),
            Verdict::Failed => {
                format!("check {name}: FAILED after {seconds} s: {text}; repeat: {repeat}")
            }
            Verdict::NotRun => format!("check {name}: not run: {text}"),
        }
    }
}

/// Runs a check and prints its result. `command` is the command that started the check.
pub(crate) fn run(check: &Check, command: &str) -> ExitCode {
    #[allow(clippy::disallowed_methods)] // Wall time of the check, for the report.
    let began = Instant::now();
    let simulation = |name| Program { package: "coracle-simulation", name, profile: "simulation" };
    let (name, outcome) = match check {
        Check::Simulate(it) => ("simulate", programs::run(&simulation("simulate"), &it.options)),
        Check::Crash(it) => ("crash", programs::run(&simulation("crash"), &it.options)),
        Check::Corrupt(it) => ("corrupt", programs::run(&simulation("corrupt"), &it.options)),
        Check::Model(it) => ("model", programs::run(&programs::MODEL, &it.options)),
        Check::Chaos(it) => ("chaos", programs::run(&programs::CHAOS, &it.options)),
        Check::Interop { long, table, jar, names } => {
            ("interop", Ok(interop::run(*long, *table, jar.as_deref(), names)))
        }
        Check::Instructions { store, names } => {
            ("instructions", Ok(instructions::run(*store, names)))
        }
        Check::KnownBugs { compile: true, .. } => ("known-bugs", Ok(bugs::compile())),
        Check::KnownBugs { names, .. } => ("known-bugs", Ok(bugs::run(names))),
    };
    match outcome {
        Ok(outcome) => {
            println!("{}", outcome.report(name, began.elapsed().as_secs(), command));
            match outcome.verdict {
                Verdict::Passed => ExitCode::SUCCESS,
                Verdict::Failed => ExitCode::FAILURE,
                Verdict::NotRun => ExitCode::from(NOT_RUN),
            }
        }
        Err(programs::NoResult { exit_code }) => ExitCode::from(exit_code),
    }
}

/// The command line for these words. `cargo xtask` replaces the first one, the program's path.
pub(crate) fn command_line(words: &[String]) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./=,:@%+".contains(it);
    let quoted = words.iter().skip(1).map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            format!(" {word}")
        } else {
            format!(" '{}'", word.replace('\'', r"'\''"))
        }
    });
    format!("cargo xtask{}", quoted.collect::<String>())
}

/// Returns the command if this line of output says how to repeat a failure.
pub(crate) fn find_repeat_command(line: &str) -> Option<String> {
    line.trim_start().strip_prefix("repeat: ").map(str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_the_figures_or_the_command_that_repeats_the_failure() {
        let report = |verdict, repeat: Option<&str>| {
            let repeat = repeat.map(str::to_string);
            Outcome { verdict, text: "9 runs".into(), repeat }.report("crash", 41, "cargo xtask x")
        };
        assert_eq!(report(Verdict::Passed, None), "check crash: passed in 41 s: 9 runs");
        let failed = "check crash: FAILED after 41 s: 9 runs; repeat: cargo xtask ";
        assert_eq!(report(Verdict::Failed, None), format!("{failed}x"));
        assert_eq!(report(Verdict::Failed, Some("cargo xtask y")), format!("{failed}y"));
        assert_eq!(report(Verdict::NotRun, None), "check crash: not run: 9 runs");
    }

    #[test]
    fn the_command_to_repeat_a_failure_is_found() {
        let command = "cargo xtask check crash --protocol 'live write' --seed 3 --event 4";
        assert_eq!(find_repeat_command(&format!("  repeat: {command}")).as_deref(), Some(command));
        assert_eq!(find_repeat_command("seed 3: failed"), None);
    }

    #[test]
    fn words_with_spaces_are_quoted_in_a_command() {
        let words = ["xtask", "check", "crash", "--protocol", "live write", "it's"];
        let command = command_line(&words.map(str::to_string));
        assert_eq!(command, r"cargo xtask check crash --protocol 'live write' 'it'\''s'");
    }
}
