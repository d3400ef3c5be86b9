//! `check instructions`: counts the instructions per message of several code paths, such as the
//! offer of an IPC publication. Compares them with the figures in `xtask/instructions.toml`.
//!
//! Unlike times, these figures do not depend on other load on the machine. Callgrind counts them
//! while it runs the example `instructions` of this package.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use toml::{Table, Value};

use crate::check::{Outcome, Verdict};
use crate::tidy::root;

/// The code paths that the example can run. `xtask/instructions.toml` describes them.
const PATHS: [&str; 12] = [
    "ipc-offer",
    "ipc-offer-batch",
    "ipc-poll",
    "udp-send",
    "udp-receive",
    "archive-record",
    "archive-sync",
    "archive-sync-calls",
    "consensus-commit",
    "numbered-request",
    "typed-command",
    "typed-batch",
];
/// A name with this ending counts the system calls of a path instead of its instructions.
const CALLS: &str = "-calls";

/// The file with the stored figures.
const FILE: &str = "xtask/instructions.toml";
/// The line before the figures, which are at the end of the file.
const TABLE: &str = "[instructions]\n";
/// The beginning of the line that describes where the figures were counted.
const ENVIRONMENT: &str = "environment = ";
/// The command that stores the figures, for messages.
const STORE: &str = "`cargo xtask check instructions --store`";

/// The check fails if a path takes more instructions than the stored figure times this factor.
const HIGHEST: f64 = 1.03;
/// The check asks for a lower figure if a path takes fewer instructions than the stored figure
/// times this factor. Smaller differences may come from rounding.
const LOWEST: f64 = 0.99;

/// Instructions per message, by path.
type Figures = BTreeMap<String, f64>;

/// How a counted figure compares with the stored one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    Higher,
    Lower,
    /// No figure is stored.
    New,
}

/// Counts the instructions of each path whose name contains one of `names`, or of all paths if
/// `names` is empty. `store` writes the figures into the file instead of comparing them.
pub(crate) fn run(store: bool, names: &[String]) -> Outcome {
    let valgrind = Command::new("valgrind").arg("--version").stdout(Stdio::null()).status();
    if !valgrind.is_ok_and(|status| status.success()) {
        let text = "valgrind cannot be run: install it".to_string();
        return Outcome { verdict: Verdict::NotRun, text, repeat: None };
    }
    check(store, names).unwrap_or_else(Outcome::failed)
}

fn check(store: bool, names: &[String]) -> Result<Outcome, String> {
    let file = root().join(FILE);
    let text = std::fs::read_to_string(&file).map_err(|error| format!("{FILE}: {error}"))?;
    let mut stored = parse(&text)?;
    let (environment, stored_environment) = (environment()?, environment_of(&text)?);
    if !store && stored_environment != environment {
        let text =
            format!("this is {environment}, the stored figures are for {stored_environment}");
        return Ok(Outcome { verdict: Verdict::NotRun, text, repeat: None });
    }
    let is_selected = |path: &&str| names.is_empty() || names.iter().any(|it| path.contains(it));
    let paths: Vec<&str> = PATHS.into_iter().filter(is_selected).collect();
    if paths.is_empty() {
        return Err(format!("no path has this name: expected one of {}", PATHS.join(", ")));
    }
    let program = build()?;
    let mut counted = Figures::new();
    for path in paths {
        let figure = count(&program, path)?;
        let before = stored.get(path).map(|before| format!(", stored: {before:.1}"));
        println!("{path:<20}{figure:>10.1}{}", before.unwrap_or_default());
        counted.insert(path.to_string(), figure);
    }
    if !store {
        return Ok(outcome(&stored, &counted));
    }
    let text_of_result = format!("{} figures are stored in {FILE}", counted.len());
    if stored_environment != environment {
        stored.clear();
    }
    stored.extend(counted);
    std::fs::write(&file, with_figures(&text, &environment, &stored))
        .map_err(|error| format!("{FILE}: {error}"))?;
    Ok(Outcome { verdict: Verdict::Passed, text: text_of_result, repeat: None })
}

/// The programs and the processor on which the figures depend.
fn environment() -> Result<String, String> {
    let version = |program: &str| {
        let output = Command::new(program).arg("--version").output();
        let output = output.map_err(|error| format!("{program}: {error}"))?;
        Ok::<String, String>(String::from_utf8_lossy(&output.stdout).trim().to_string())
    };
    #[cfg(target_arch = "x86_64")]
    let has_avx2 = std::arch::is_x86_feature_detected!("avx2");
    #[cfg(not(target_arch = "x86_64"))]
    let has_avx2 = false;
    let processor = if has_avx2 { "with AVX2" } else { "without AVX2" };
    Ok(format!(
        "{}, {}, {} {processor}",
        version("rustc")?,
        version("valgrind")?,
        std::env::consts::ARCH
    ))
}

/// The environment in which the stored figures were counted; empty if there are none yet.
fn environment_of(text: &str) -> Result<String, String> {
    let table: Table = toml::from_str(text).map_err(|error| format!("{FILE}: {error}"))?;
    let environment = table.get("environment").and_then(Value::as_str);
    Ok(environment.unwrap_or_default().to_string())
}

/// Builds the example, and returns the path of its program.
fn build() -> Result<PathBuf, String> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_string());
    let mut build = Command::new(cargo);
    build.args(["build", "--quiet", "--release", "--package", "xtask"]);
    build.args(["--example", "instructions"]);
    if !build.status().is_ok_and(|status| status.success()) {
        return Err("the example `instructions` does not build".to_string());
    }
    // This program is `debug/xtask` in the target directory.
    let own = std::env::current_exe().map_err(|error| format!("path of this program: {error}"))?;
    let target = own.ancestors().nth(2).ok_or("this program is not in a target directory")?;
    Ok(target.join("release/examples/instructions"))
}

/// Runs a path, and returns its instructions per message.
fn count(program: &Path, path: &str) -> Result<f64, String> {
    let profile = format!("coracle-callgrind-{}", std::process::id());
    let profile = std::env::temp_dir().join(profile);
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind", "--collect-systime=yes"]);
    // Counts only within the function `measured` of the example.
    command.args(["--collect-atstart=no", "--toggle-collect=*measured*"]);
    command.arg(format!("--callgrind-out-file={}", profile.display()));
    let (name, event) = path.strip_suffix(CALLS).map_or((path, "Ir"), |name| (name, "sysCount"));
    let output = command.arg(program).arg(name).stderr(Stdio::inherit()).output();
    let counts = std::fs::read_to_string(&profile).unwrap_or_default();
    // There is no file if valgrind has failed.
    let _ = std::fs::remove_file(&profile);
    let output = output.map_err(|error| format!("valgrind: {error}"))?;
    if !output.status.success() {
        return Err(format!("{path}: the example `instructions` has failed"));
    }
    per_message(&counts, event, &String::from_utf8_lossy(&output.stdout))
        .ok_or_else(|| format!("{path}: callgrind has counted no {event}"))
}

/// Divides the total of an event in the file of callgrind by the messages that the program has
/// printed.
fn per_message(counts: &str, event: &str, output: &str) -> Option<f64> {
    let words =
        |name| Some(counts.lines().find_map(|it| it.strip_prefix(name))?.split_whitespace());
    let (_, total) = words("events:")?.zip(words("totals:")?).find(|(name, _)| *name == event)?;
    let messages = output.lines().find_map(|line| line.strip_prefix("messages "))?;
    let (total, messages): (u64, u64) = (total.parse().ok()?, messages.trim().parse().ok()?);
    (total > 0 && messages > 0).then(|| total as f64 / messages as f64)
}

/// Reads the stored figures.
fn parse(text: &str) -> Result<Figures, String> {
    let table: Table = toml::from_str(text).map_err(|error| format!("{FILE}: {error}"))?;
    let figures = table.get("instructions").and_then(Value::as_table);
    let figure = |(path, value): (&String, &Value)| {
        let number = value.as_float().or_else(|| value.as_integer().map(|number| number as f64));
        match number.filter(|number| *number > 0.0) {
            Some(number) if PATHS.contains(&path.as_str()) => Ok((path.clone(), number)),
            Some(_) => Err(format!("{FILE}: {path}: expected one of {}", PATHS.join(", "))),
            None => Err(format!("{FILE}: {path} = {value}: expected a positive number")),
        }
    };
    figures.into_iter().flat_map(Table::iter).map(figure).collect()
}

/// The text of the file with these figures. Keeps the comments before them.
fn with_figures(text: &str, environment: &str, figures: &Figures) -> String {
    let head = text.split_once(TABLE).map_or(text, |(head, _)| head);
    let comments = head.lines().filter(|line| !line.starts_with(ENVIRONMENT));
    let comments: String = comments.map(|line| format!("{line}\n")).collect();
    let head = format!("{}\n\n{ENVIRONMENT}{environment:?}\n\n", comments.trim_end());
    let lines = figures.iter().map(|(path, figure)| format!("{path} = {figure:.1}\n"));
    format!("{head}{TABLE}{}", lines.collect::<String>())
}

fn compare(stored: Option<f64>, counted: f64) -> Comparison {
    match stored {
        None => Comparison::New,
        Some(stored) if counted > stored * HIGHEST => Comparison::Higher,
        Some(stored) if counted < stored * LOWEST => Comparison::Lower,
        Some(_) => Comparison::Equal,
    }
}

/// The result of the check. It fails if any figure is higher than the stored one.
fn outcome(stored: &Figures, counted: &Figures) -> Outcome {
    let paths = |expected: Comparison| -> Vec<&str> {
        let comparison = |path: &String, figure: f64| compare(stored.get(path).copied(), figure);
        let matching = counted.iter().filter(|(path, it)| comparison(path, **it) == expected);
        matching.map(|(path, _)| path.as_str()).collect()
    };
    let (higher, lower, new) =
        (paths(Comparison::Higher), paths(Comparison::Lower), paths(Comparison::New));
    if !higher.is_empty() {
        let text = format!(
            "{} take over 3 % more instructions than stored; if this is intended: {STORE}",
            higher.join(", ")
        );
        let repeat = Some(format!("cargo xtask check instructions {}", higher.join(" ")));
        return Outcome { verdict: Verdict::Failed, text, repeat };
    }
    let (verdict, text) = if !new.is_empty() {
        let text = format!("{} have no stored figures to compare with: {STORE}", new.join(", "));
        (Verdict::NotRun, text)
    } else if !lower.is_empty() {
        let text = format!("{} take fewer instructions: lower their figures", lower.join(", "));
        (Verdict::Passed, format!("{text} with {STORE}"))
    } else {
        (Verdict::Passed, format!("{} paths", counted.len()))
    };
    Outcome { verdict, text, repeat: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(figures: &[(&str, f64)]) -> Figures {
        figures.iter().map(|(path, figure)| ((*path).to_string(), *figure)).collect()
    }

    #[test]
    fn the_total_of_an_event_is_divided_by_messages() {
        let counts = "events: Ir sysCount sysTime\nsummary: 900 8\ntotals: 1000 8\n";
        assert_eq!(per_message(counts, "Ir", "messages 8\n"), Some(125.0));
        assert_eq!(per_message(counts, "sysCount", "messages 8\n"), Some(1.0));
        assert_eq!(per_message(counts, "Ir", "messages 0\n"), None);
        assert_eq!(per_message("events: Ir\ntotals: 0\n", "Ir", "messages 8\n"), None);
        assert_eq!(per_message("", "Ir", "messages 8\n"), None);
    }

    #[test]
    fn stored_figures_are_read_back_and_comments_are_kept() {
        let text = "# A comment.\n\n[instructions]\nipc-poll = 7\n";
        assert_eq!(parse(text), Ok(figures(&[("ipc-poll", 7.0)])));
        let changed = figures(&[("ipc-offer", 116.04), ("ipc-poll", 6.5)]);
        let text = with_figures(text, "rustc 2", &changed);
        let figures = "[instructions]\nipc-offer = 116.0\nipc-poll = 6.5\n";
        assert_eq!(text, format!("# A comment.\n\nenvironment = \"rustc 2\"\n\n{figures}"));
        assert_eq!(environment_of(&text).unwrap(), "rustc 2");
        assert_eq!(with_figures(&text, "rustc 2", &changed), text);
        assert_eq!(parse(&text).unwrap().len(), 2);
        assert!(parse("[instructions]\nipc-pole = 7").unwrap_err().contains("ipc-pole: expected"));
        assert!(parse("[instructions]\nipc-poll = 'x'").unwrap_err().contains("positive number"));
    }

    #[test]
    fn the_file_of_the_repository_is_valid() {
        let text = std::fs::read_to_string(root().join(FILE)).unwrap();
        assert!(parse(&text).is_ok() && text.contains(TABLE));
        // A comment in the file describes each path.
        assert!(PATHS.iter().all(|path| text.contains(&format!("\n# {path} "))));
    }

    #[test]
    fn only_a_figure_that_is_more_than_three_percent_higher_fails() {
        assert_eq!(compare(Some(100.0), 102.9), Comparison::Equal);
        assert_eq!(compare(Some(100.0), 103.1), Comparison::Higher);
        assert_eq!(compare(Some(100.0), 98.0), Comparison::Lower);
        assert_eq!(compare(None, 1.0), Comparison::New);
        let stored = figures(&[("ipc-offer", 100.0), ("ipc-poll", 50.0)]);
        let result = outcome(&stored, &figures(&[("ipc-offer", 110.0), ("ipc-poll", 40.0)]));
        assert_eq!(result.verdict, Verdict::Failed);
        assert_eq!(result.repeat.as_deref(), Some("cargo xtask check instructions ipc-offer"));
        let result = outcome(&stored, &figures(&[("ipc-offer", 100.0), ("ipc-poll", 40.0)]));
        assert_eq!(result.verdict, Verdict::Passed);
        assert!(result.text.starts_with("ipc-poll take fewer"), "{}", result.text);
    }

    #[test]
    fn without_stored_figures_the_check_says_how_to_store_them() {
        let result = outcome(&Figures::new(), &figures(&[("ipc-offer", 100.0)]));
        assert_eq!(result.verdict, Verdict::NotRun);
        assert!(result.text.ends_with("--store`"), "{}", result.text);
    }
}
