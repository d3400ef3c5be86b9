//! Builds the program of a check, runs it, and reads its result.
//!
//! A program prints `result: ` with its figures, and `repeat: ` with a command after each failure.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use crate::check::{NOT_RUN, Outcome, Verdict, find_repeat_command};

/// The program of a check.
pub(crate) struct Program {
    pub(crate) package: &'static str,
    pub(crate) name: &'static str,
    /// The build profile. The profile `simulation` also detects integer overflow.
    pub(crate) profile: &'static str,
}

pub(crate) const MODEL: Program =
    Program { package: "coracle-model", name: "coracle-model", profile: "release" };
pub(crate) const CHAOS: Program =
    Program { package: "coracle-chaos", name: "coracle-chaos", profile: "release" };
pub(crate) const INTEROP: Program =
    Program { package: "coracle-interop", name: "coracle-interop", profile: "release" };

/// The program printed no result: it only printed its help or a scenario (`simulate --show`), or it
/// refused an option.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NoResult {
    pub(crate) exit_code: u8,
}

/// Exit code of a program that refused its options.
const USAGE: i32 = 2;

/// Runs the program of a check with these options.
pub(crate) fn run(program: &Program, options: &[String]) -> Result<Outcome, NoResult> {
    let mut output = Output::default();
    match run_lines(program, options, |line| output.read(line)) {
        Ok(code) => output.outcome(code),
        Err(cause) => Ok(Outcome::failed(cause)),
    }
}

/// The result of a program, as read from its output.
#[derive(Default)]
struct Output {
    result: Option<String>,
    /// The command that repeats the first failure.
    repeat: Option<String>,
}

impl Output {
    /// Reads a line. Returns the text to print for it, if any.
    fn read(&mut self, line: &str) -> Option<String> {
        if let Some(result) = line.strip_prefix("result: ") {
            self.result = Some(result.to_string());
            return None;
        }
        let Some(command) = find_repeat_command(line) else { return Some(line.to_string()) };
        let shown = format!("  repeat: {command}");
        self.repeat.get_or_insert(command);
        Some(shown)
    }

    /// Returns the outcome of the program. `code` is its exit code; `None` if a signal ended it.
    fn outcome(self, code: Option<i32>) -> Result<Outcome, NoResult> {
        let verdict = match code {
            Some(0) => Verdict::Passed,
            Some(code) if code == i32::from(NOT_RUN) => Verdict::NotRun,
            _ => Verdict::Failed,
        };
        let text = match (self.result, code) {
            (Some(result), _) => result,
            // The program printed its help or a scenario.
            (None, Some(0)) => return Err(NoResult { exit_code: 0 }),
            // The program refused an option.
            (None, Some(USAGE)) => return Err(NoResult { exit_code: 2 }),
            (None, Some(code)) => format!("the program ended with exit code {code}"),
            (None, None) => "a signal ended the program".to_string(),
        };
        Ok(Outcome { verdict, text, repeat: self.repeat })
    }
}

/// Builds a program, and returns its path. `cargo run` takes only one package, and so would build
/// the libraries once more with other features.
fn build(program: &Program) -> Result<String, String> {
    let Program { package, name, profile } = *program;
    let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--quiet", "--message-format", "json-render-diagnostics"]);
    build.args(["--profile", profile, "--package", package]).stderr(Stdio::inherit());
    if [CHAOS.package, INTEROP.package].contains(&package) {
        // These programs start `coracle`, which they expect in the directory of their own binary.
        build.args(["--package", "coracle-cli"]);
    } else {
        build.args(["--bin", name]);
    }
    let output = build.output().map_err(|error| format!("cargo: {error}"))?;
    let path = String::from_utf8_lossy(&output.stdout).lines().find_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().filter(|_| message["target"]["name"] == name).map(Into::into)
    });
    path.filter(|_| output.status.success()).ok_or_else(|| format!("{package} does not build"))
}

/// Builds and runs a program, and passes each line of its output to `read`, which returns the text
/// to print for it. Returns the exit code, or `None` if a signal ended the program.
pub(crate) fn run_lines(
    program: &Program,
    options: &[String],
    mut read: impl FnMut(&str) -> Option<String>,
) -> Result<Option<i32>, String> {
    let name = program.name;
    let mut command = Command::new(build(program)?);
    command.args(options).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("{name}: {error}"))?;
    for line in child.stdout.take().into_iter().flat_map(|it| BufReader::new(it).split(b'\n')) {
        let line = line.map_err(|error| format!("output of {name}: {error}"))?;
        if let Some(shown) = read(&String::from_utf8_lossy(&line)) {
            println!("{shown}");
        }
    }
    child.wait().map(|status| status.code()).map_err(|error| format!("{name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(lines: &[&str], code: Option<i32>) -> Result<Outcome, NoResult> {
        let mut output = Output::default();
        lines.iter().for_each(|line| drop(output.read(line)));
        output.outcome(code)
    }

    #[test]
    fn the_result_and_the_first_command_to_repeat_a_failure_are_read_from_the_output() {
        let lines = ["seed 7: lost", "  repeat: cargo xtask a", "  repeat: cargo xtask b"];
        let lines = [&lines[..], &["result: 2 failed"]].concat();
        let (text, repeat) = ("2 failed".to_string(), Some("cargo xtask a".to_string()));
        let expected = Outcome { verdict: Verdict::Failed, text, repeat };
        assert_eq!(outcome(&lines, Some(1)), Ok(expected));
    }

    #[test]
    fn a_program_that_cannot_run_here_has_neither_passed_nor_failed() {
        // 77 is `NOT_RUN`.
        let outcome = outcome(&["result: nft is missing"], Some(77)).unwrap();
        assert_eq!((outcome.verdict, &*outcome.text), (Verdict::NotRun, "nft is missing"));
    }

    #[test]
    fn help_and_refused_options_are_no_result_but_a_crash_is_a_failure() {
        assert_eq!(outcome(&["Usage: simulate"], Some(0)), Err(NoResult { exit_code: 0 }));
        assert_eq!(outcome(&[], Some(2)), Err(NoResult { exit_code: 2 }));
        assert_eq!(outcome(&[], Some(101)).unwrap().verdict, Verdict::Failed);
        assert_eq!(outcome(&[], None).unwrap().verdict, Verdict::Failed);
    }
}
