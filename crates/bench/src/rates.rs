//! `coracle bench cluster --rates`: latencies while a client sends at fixed rates.
//!
//! A latency begins when the message was due, not when the client could send it. So the result
//! includes the time that messages wait while the cluster is busy (no coordinated omission).

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::path::Path;

use super::chart::{self, Line, Point};
use super::pairs::{self, BenchConfig, Sides};
use super::report::{self, Better, Column, Pair, Run};
use super::{cluster, latency};
use crate::Failure;

const TOPOLOGY: &str = "\
    members (driver, archive on disk, consensus module, echo service) and a client, each in its \
    own process; the client shares one thread with its driver; threads of Aeron yield, those of \
    Coracle wait on their sockets; MTU 8 KiB, no syncs by default, terms of 4 MiB for log, ingress \
    and egress, windows and socket buffers of 2 MiB; the slowest follower sets the pace of the \
    log; latencies begin when a message was due; at most 1 MiB and 4,096 messages are in flight, \
    and others wait in the client";

/// The achieved rate, then the columns of [`latency::values`].
pub(crate) const COLUMNS: &[Column] = &[
    Column { name: "msgs/s", better: Better::More },
    latency::COLUMNS[0],
    latency::COLUMNS[1],
    latency::COLUMNS[2],
    latency::COLUMNS[3],
    latency::COLUMNS[4],
];
/// The columns in the chart: index in [`COLUMNS`], name, and whether the line is dashed.
const CHART_COLUMNS: [(usize, &str, bool); 2] = [(1, "p50", false), (3, "p99", true)];

/// The highest rate that a user can give, in messages per second.
const RATE_MAX: u32 = 100_000_000;
/// A side (Coracle or Aeron) is stable at a rate if it achieves at least this fraction of the rate.
/// The tolerance is for a short delay at the end of a run.
const STABLE_MIN: f64 = 0.98;

/// Message lengths that a user can give, in bytes. A message contains the time when it was due,
/// which takes 8 bytes. The upper limit is well below the longest message that term buffers of
/// 4 MiB allow.
const LENGTHS: std::ops::RangeInclusive<u32> = 8..=65_536;

/// Parses a number of messages per second, which may end with `k` (thousand) or `M` (million).
pub(crate) fn parse(text: &str) -> Result<u32, String> {
    let (digits, factor) = if let Some(digits) = text.strip_suffix(['k', 'K']) {
        (digits, 1_000)
    } else if let Some(digits) = text.strip_suffix(['m', 'M']) {
        (digits, 1_000_000)
    } else {
        (text, 1)
    };
    let rate = digits.parse::<u32>().ok().and_then(|number| number.checked_mul(factor));
    rate.filter(|rate| (1..=RATE_MAX).contains(rate)).ok_or_else(|| {
        "expected messages per second from 1 to 100M, such as 500, 10k or 1M".to_string()
    })
}

/// Checks the user's options before the measurements, which take minutes.
///
/// # Errors
/// The message length is not supported, or the file of the chart cannot be written.
pub(crate) fn check(length: Option<u32>, svg: Option<&Path>) -> Result<(), Failure> {
    if let Some(length) = length.filter(|length| !LENGTHS.contains(length)) {
        return Err(format!("--length {length}: expected 8 to 65536 bytes with --rates").into());
    }
    if let Some(path) = svg {
        // Keeps the content of an existing file until there is a new result.
        let file = OpenOptions::new().append(true).create(true).open(path);
        file.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// The medians of one side at one rate.
#[derive(Clone, Debug, PartialEq)]
struct RateResult {
    side: &'static str,
    /// Messages per second that were due.
    rate: u32,
    /// One value for each of [`COLUMNS`].
    values: Vec<f64>,
}

impl RateResult {
    fn is_stable(&self) -> bool {
        is_stable(self.rate, &self.values)
    }
}

/// Measures the rates from the lowest to the highest. A side that is not stable at a rate is not
/// measured at higher ones. Prints the results, and draws them if `svg` is the path of a file.
///
/// # Errors
/// A process of Coracle or Aeron fails, or the file cannot be written.
pub(crate) fn run(config: &BenchConfig, rates: &[u32], svg: Option<&Path>) -> Result<(), Failure> {
    let title = format!("cluster latency at fixed rates{}", config.title_suffix);
    (config.print)(format_args!("{title}\n{TOPOLOGY}\n\n"))?;
    let mut rates = rates.to_vec();
    rates.sort_unstable();
    rates.dedup();
    let mut sides = Sides { coracle: true, aeron: config.aeron.is_some() };
    let mut results = Vec::new();
    for rate in rates {
        if !sides.coracle && !sides.aeron {
            (config.print)(format_args!(
                "{rate} messages/s: skipped, a lower rate was not achieved\n"
            ))?;
            continue;
        }
        (config.print)(format_args!("{rate} messages/s\n"))?;
        let note = |run: &Run| if is_stable(rate, &run.values) { "" } else { "  not stable" };
        let measure = |runner: &mut pairs::Runner<'_>| cluster::at_rate(runner, rate);
        let pairs = pairs::run_pairs(config, sides, COLUMNS, measure, note)?;
        let rate_results = medians(rate, &pairs);
        sides = stable_sides(sides, &rate_results);
        results.extend(rate_results);
        if let Some(path) = svg {
            std::fs::write(path, chart::draw(&title, &lines(&results)))
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    (config.print)(format_args!("{}", table(&results)))
}

/// Whether a run or a median with these values has achieved the rate.
fn is_stable(rate: u32, values: &[f64]) -> bool {
    values.first().is_some_and(|achieved| *achieved >= STABLE_MIN * f64::from(rate))
}

fn medians(rate: u32, pairs: &[Pair]) -> Vec<RateResult> {
    let coracle: Vec<&Run> = pairs.iter().filter_map(|pair| pair.coracle.as_ref()).collect();
    let aeron: Vec<&Run> = pairs.iter().filter_map(|pair| pair.rival.as_ref()).collect();
    let result = |(side, runs): (&'static str, Vec<&Run>)| {
        report::median_values(&runs).map(|values| RateResult { side, rate, values })
    };
    [("Coracle", coracle), ("Aeron", aeron)].into_iter().filter_map(result).collect()
}

/// The sides to measure at the next rate: those that were measured and stable at this one.
fn stable_sides(sides: Sides, results: &[RateResult]) -> Sides {
    let is_unstable =
        |side: &str| results.iter().any(|result| result.side == side && !result.is_stable());
    Sides {
        coracle: sides.coracle && !is_unstable("Coracle"),
        aeron: sides.aeron && !is_unstable("Aeron"),
    }
}

/// One row for each rate and side.
fn table(results: &[RateResult]) -> String {
    let mut text = format!("medians\n{:<18}", "rate");
    for column in COLUMNS {
        // Writing to a string cannot fail.
        let _ = write!(text, "{:>12}", column.name);
    }
    text.push('\n');
    for result in results {
        let name = format!("{:>9} {}", result.rate, result.side);
        report::append_row(&mut text, &name, &result.values);
        text += if result.is_stable() { "\n" } else { "  not stable\n" };
    }
    text
}

/// The lines of the chart: one for each side and each of [`CHART_COLUMNS`].
fn lines(results: &[RateResult]) -> Vec<Line> {
    let mut lines = Vec::new();
    for (side, color) in [("Coracle", "#0072b2"), ("Aeron", "#d55e00")] {
        for (column, name, is_dashed) in CHART_COLUMNS {
            let side_results = results.iter().filter(|result| result.side == side);
            let point = |result: &RateResult| Point {
                rate: result.rate,
                micros: result.values.get(column).copied().unwrap_or(f64::NAN),
                is_stable: result.is_stable(),
            };
            let points: Vec<Point> = side_results.map(point).collect();
            if !points.is_empty() {
                lines.push(Line { name: format!("{side} {name}"), color, is_dashed, points });
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(side: &'static str, rate: u32, achieved: f64) -> RateResult {
        RateResult { side, rate, values: vec![achieved, 20.0, 30.0, 40.0, 50.0, 60.0] }
    }

    #[test]
    fn rates_may_end_with_k_or_m() {
        let rates = ["500", "10k", "100K", "1M", "2m", "100M"].map(|text| parse(text).unwrap());
        assert_eq!(rates, [500, 10_000, 100_000, 1_000_000, 2_000_000, 100_000_000]);
        for invalid in ["", "k", "0", "0k", "-1", "1.5M", "10 k", "1kk", "101M", "5000M", "1G"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn messages_have_room_for_the_time_when_they_were_due() {
        let accepted = [None, Some(7), Some(8), Some(65_536), Some(65_537)]
            .map(|length| check(length, None).is_ok());
        assert_eq!(accepted, [true, false, true, true, false]);
    }

    #[test]
    fn a_side_that_does_not_achieve_a_rate_is_skipped_at_higher_rates() {
        let results = [result("Coracle", 1000, 985.0), result("Aeron", 1000, 970.0)];
        let next = stable_sides(Sides::BOTH, &results);
        assert_eq!(next, Sides { coracle: true, aeron: false });
        // A side that was left out has no result, and stays out.
        assert_eq!(stable_sides(next, &results[..1]), next);
    }

    #[test]
    fn the_table_marks_rates_that_a_side_did_not_achieve() {
        let text = table(&[result("Coracle", 1000, 1000.0), result("Aeron", 1000, 500.0)]);
        let lines: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(lines.len(), 2);
        assert!(lines[0].starts_with("     1000 Coracle") && lines[0].ends_with("60.00"));
        assert!(lines[1].contains(" 500.00 ") && lines[1].ends_with("60.00  not stable"));
    }

    #[test]
    fn the_chart_has_two_lines_for_each_side_that_was_measured() {
        let results = [result("Coracle", 1000, 1000.0), result("Coracle", 2000, 1000.0)];
        let lines = lines(&results);
        let names: Vec<&str> = lines.iter().map(|line| line.name.as_str()).collect();
        assert_eq!(names, ["Coracle p50", "Coracle p99"]);
        let points = &lines[1].points;
        assert_eq!(points.iter().map(|point| point.rate).collect::<Vec<_>>(), [1000, 2000]);
        assert_eq!(points.iter().map(|point| point.is_stable).collect::<Vec<_>>(), [true, false]);
        assert!((points[0].micros - 40.0).abs() < f64::EPSILON);
    }
}
