//! Prints the results of all seeds, and decides whether the check has passed.

use std::process::ExitCode;

use crate::sweep::{Results, Totals};

/// A total counts how often one kind of event, such as a crash, occurred in all seeds together.
/// Totals are checked only with at least this many seeds. With fewer, rare faults may not occur at
/// all.
const SEEDS_TO_CHECK_TOTALS: u64 = 50;

/// The condition under which a check passes.
pub(crate) enum Expectation<'a> {
    /// A seed fails, because a bug was injected.
    Failure,
    /// No seed fails, and every total is above zero. Each pair in the list names a total and the
    /// average per seed that this total must reach.
    NoFailure(&'a [(&'a str, u64)]),
}

/// Prints all results, with the trace hash of each seed if `with_traces` is set. Returns success if
/// the results meet `expectation`.
pub(crate) fn print(results: Results, with_traces: bool, expectation: Expectation<'_>) -> ExitCode {
    if with_traces {
        for (seed, trace) in &results.traces {
            println!("seed {seed}: trace {trace:016x}");
        }
    }
    for (name, count) in &results.totals {
        println!("{count:>12}  {name}");
    }
    let (count, failed) = (results.count(), results.failed_seeds.len());
    let classes = results.describe_classes();
    for (name, mut measured_times) in results.measured_times {
        measured_times.sort_unstable();
        let (median, (worst, seed)) =
            (measured_times[measured_times.len() / 2].0, measured_times[measured_times.len() - 1]);
        println!("{worst:>9} ms  {name}: maximum (seed {seed}), median {median} ms");
    }
    let per_minute = count as f64 * 60.0 / results.elapsed.as_secs_f64();
    let mut summary =
        vec![format!("{count} seeds, {failed} failed, {classes}, {per_minute:.0} seeds a minute")];
    let has_passed = match expectation {
        Expectation::Failure => {
            let verdict = if failed == 0 { "missed" } else { "found" };
            summary.push(format!("the injected bug was {verdict}"));
            failed > 0
        }
        Expectation::NoFailure(totals_min) => {
            let low = low_totals(&results.totals, count, totals_min);
            summary.extend(low.iter().cloned());
            failed == 0 && low.is_empty()
        }
    };
    println!("result: {}", summary.join(", "));
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Describes the totals that are zero or below their minimum. Returns nothing if `seeds` is below
/// `SEEDS_TO_CHECK_TOTALS`. `totals_min` has the minimum average per seed for some totals.
fn low_totals(totals: &Totals, seeds: u64, totals_min: &[(&str, u64)]) -> Vec<String> {
    if seeds < SEEDS_TO_CHECK_TOTALS {
        return Vec::new();
    }
    let describe = |(name, count): &(&str, u64)| {
        let listed = totals_min.iter().find(|(known, _)| known == name).map(|it| it.1);
        let minimum = listed.unwrap_or(0);
        match *count {
            0 if listed == Some(0) => None,
            0 => Some(format!("never occurred: {name}")),
            count if count < minimum.saturating_mul(seeds) => {
                Some(format!("fewer than {minimum} per seed on average: {name}"))
            }
            _ => None,
        }
    };
    totals.iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_below_their_minimum_are_reported_unless_there_are_few_seeds() {
        let totals = vec![("crashes", 0), ("answers", 99), ("elections", 100), ("losses", 0)];
        let totals_min = [("answers", 2), ("elections", 2), ("losses", 0)];
        let low = low_totals(&totals, 50, &totals_min);
        let answers = "fewer than 2 per seed on average: answers";
        assert_eq!(low, ["never occurred: crashes", answers]);
        assert!(low_totals(&totals, 49, &totals_min).is_empty());
    }
}
