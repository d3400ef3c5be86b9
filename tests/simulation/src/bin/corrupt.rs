//! Damages the files of a node, one at a time, and checks how the node starts on them. `cargo xtask
//! check corrupt` starts this program.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

use std::process::ExitCode;

use clap::Parser;
use coracle_simulation::damaged_files::{
    self, DAMAGES_PER_SEED, DamageSelection, FILE_KINDS, Outcome, Totals,
};

/// Damages the files of a node and checks how the node starts on them.
#[derive(Parser)]
#[command(name = "corrupt", bin_name = "cargo xtask check corrupt")]
struct Arguments {
    /// Number of files to damage, one at a time.
    #[arg(long, default_value_t = 50_000)]
    count: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Each seed has numbered cases of damage. Run only the case with this number, for the first
    /// seed. The report of a failure contains this number.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..DAMAGES_PER_SEED))]
    number: Option<u64>,
}

fn main() -> ExitCode {
    let Arguments { count, seed, number } = Arguments::parse();
    let totals = damaged_files::run(DamageSelection { count, first: seed, number });
    print_totals(&totals);
    let missing = describe_missing(&totals, number);
    let (count, failures) = (totals.count(), totals.failures.len());
    println!(
        "result: {count} damaged files, {failures} failures{}",
        missing.as_deref().unwrap_or("")
    );
    let has_passed = totals.failures.is_empty() && missing.is_none();
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Describes a gap in the run: the case that `--number` selected damaged no file, or a full run
/// left out one kind of file. `None` if there is no gap.
fn describe_missing(totals: &Totals, number: Option<u64>) -> Option<String> {
    if let Some(number) = number {
        let has_run = totals.count() > 0 || !totals.failures.is_empty();
        return (!has_run).then(|| format!(", case {number} damaged no file"));
    }
    let missing = FILE_KINDS.iter().find(|it| totals.count_of(**it) == 0);
    missing.map(|it| format!(", no file of this kind was damaged: {it}"))
}

fn print_totals(totals: &Totals) {
    println!("{:<14} {:<12} outcomes", "file", "damage");
    let mut rows: Vec<_> =
        totals.rows.keys().map(|(file_kind, damage, _)| (*file_kind, *damage)).collect();
    rows.dedup();
    for (file_kind, damage) in rows {
        // Begins at the first entry for this kind of file and damage, because `NoEffect` sorts
        // before all other outcomes.
        let outcomes = totals.rows.range((file_kind, damage, Outcome::NoEffect)..);
        let outcomes = outcomes.take_while(|((row_file_kind, row_damage, _), _)| {
            (*row_file_kind, *row_damage) == (file_kind, damage)
        });
        let outcomes: Vec<String> =
            outcomes.map(|((.., outcome), count)| format!("{count} {}", label(*outcome))).collect();
        println!("{:<14} {damage:<12} {}", file_kind.to_string(), outcomes.join(", "));
    }
    for failure in &totals.failures {
        println!("FAULT {failure}");
    }
}

const fn label(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NoEffect => "without effect",
        Outcome::Repaired => "repaired",
        Outcome::Reported => "reported",
        Outcome::RefusedAtReplay => "refused at replay",
        Outcome::Refused => "refused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_number_that_damages_no_file_is_an_error() {
        let is_accepted = |number: u64| {
            Arguments::try_parse_from(["corrupt", "--number", &number.to_string()]).is_ok()
        };
        assert!(is_accepted(0) && is_accepted(DAMAGES_PER_SEED - 1));
        assert!(!is_accepted(DAMAGES_PER_SEED));
        assert!(describe_missing(&Totals::default(), Some(3)).is_some());
    }
}
