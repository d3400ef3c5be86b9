//! `check interop`: runs the interoperability tests with Aeron, and reads their results.

use std::path::Path;

use crate::check::{NOT_RUN, Outcome, Verdict};
use crate::programs::{INTEROP, run_lines};

/// Runs the tests whose names contain one of `names`, or all. `long` includes tests that take
/// minutes; `table` writes the table in tests/interop/README.md; `jar` is a later release of Aeron.
pub(crate) fn run(long: bool, table: bool, jar: Option<&Path>, names: &[String]) -> Outcome {
    let flags = [(long, "--long"), (table, "--table")];
    let flags = flags.iter().filter(|flag| flag.0).map(|flag| flag.1.to_string());
    let mut options: Vec<String> = names.iter().cloned().chain(flags).collect();
    if let Some(jar) = jar {
        options.extend(["--jar".to_string(), jar.display().to_string()]);
    }
    let mut results = Results::default();
    let code = run_lines(&INTEROP, &options, |line| {
        results.read(line);
        Some(line.to_string())
    });
    match code {
        Ok(code) => results.outcome(code == Some(0) || code == Some(NOT_RUN.into())),
        Err(cause) => Outcome::failed(cause),
    }
}

/// The results, as read from the output of the tests.
#[derive(Default)]
struct Results {
    /// Names of the tests that failed.
    failed: Vec<String>,
    /// The line with the numbers of tests that passed, failed and were skipped.
    figures: Option<String>,
    /// Why no test could run, or why the table was not written.
    cause: Option<String>,
}

impl Results {
    /// Reads one line of the output. The tests in this file have an example of each relevant line.
    fn read(&mut self, line: &str) {
        if let Some((name, result)) =
            line.strip_prefix("test ").and_then(|it| it.split_once(" ... "))
        {
            if result.starts_with("FAILED") {
                self.failed.push(name.to_string());
            }
        } else if let Some(cause) = line.strip_prefix("interop: ") {
            self.cause = Some(cause.to_string());
        } else if line.contains(" passed, ") {
            self.figures = Some(line.to_string());
        }
    }

    /// The outcome of a run. `has_succeeded` is whether the program ended with exit code 0, which
    /// it also does if it skipped all tests.
    fn outcome(self, has_succeeded: bool) -> Outcome {
        let has_passed = self.figures.as_ref().is_some_and(|it| !it.starts_with("0 passed"));
        let verdict = match (has_succeeded, has_passed) {
            (false, _) => Verdict::Failed,
            (true, true) => Verdict::Passed,
            (true, false) => Verdict::NotRun,
        };
        let text = match (self.cause, self.figures) {
            (Some(cause), _) => cause,
            (None, Some(figures)) => figures,
            (None, None) => "the tests ended without a result".to_string(),
        };
        let repeat = (!self.failed.is_empty())
            .then(|| format!("cargo xtask check interop {}", self.failed.join(" ")));
        Outcome { verdict, text, repeat }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(lines: &[&str], has_succeeded: bool) -> Outcome {
        let mut results = Results::default();
        lines.iter().for_each(|line| results.read(line));
        results.outcome(has_succeeded)
    }

    #[test]
    fn a_failure_names_the_tests_to_repeat() {
        let lines = ["test a ... ok in 1.0 s: x", "test b ... FAILED in 2.0 s: y"];
        let result =
            outcome(&[&lines[..], &["1 passed, 1 failed, 0 skipped in 3.0 s"]].concat(), false);
        assert_eq!(
            (result.verdict, &*result.text),
            (Verdict::Failed, "1 passed, 1 failed, 0 skipped in 3.0 s")
        );
        assert_eq!(result.repeat.as_deref(), Some("cargo xtask check interop b"));
    }

    #[test]
    fn tests_that_were_skipped_have_not_passed() {
        let lines =
            ["interop: skipped, nothing was tested: no Java", "0 passed, 0 failed, 9 skipped"];
        let result = outcome(&lines, true);
        assert_eq!(result.verdict, Verdict::NotRun);
        assert!(result.text.ends_with("no Java"), "{}", result.text);
    }
}
