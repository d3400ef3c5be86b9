//! The columns and rows of the results, as `coracle bench cluster` prints them.
//!
//! A pair is one run of Coracle and one run of a rival, directly after each other.

use std::fmt::Write as _;
use std::time::Duration;

use crate::cpu::{USAGE_HEADER, Usage};

/// Columns for round trips.
pub(crate) const LATENCIES: &[&str] = &["p50 us", "p90 us", "p99 us", "p99.9 us", "max us"];
/// Columns for throughput. In the first one higher values are better, in all others lower ones.
pub(crate) const THROUGHPUT: &[&str] = &[RATE, "p50 us", "p99 us", "node MiB"];
const RATE: &str = "K msgs/s";

/// The value at this quantile of sorted latencies, in microseconds.
pub(crate) fn quantile(sorted: &[u64], quantile: f64) -> f64 {
    let rank = (sorted.len() as f64 * quantile).ceil() as usize;
    let value = sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default();
    value as f64 / 1000.0
}

/// The values for the columns [`LATENCIES`].
pub(crate) fn latencies(sorted: &[u64]) -> Vec<f64> {
    [0.5, 0.9, 0.99, 0.999, 1.0].map(|it| quantile(sorted, it)).to_vec()
}

/// The values for the columns [`THROUGHPUT`].
pub(crate) fn throughput(sorted: &[u64], span: Duration, node_mib: f64) -> Vec<f64> {
    let thousands = sorted.len() as f64 / 1000.0 / span.as_secs_f64();
    vec![thousands, quantile(sorted, 0.5), quantile(sorted, 0.99), node_mib]
}

/// The header line.
pub(crate) fn head(columns: &[&str]) -> String {
    let columns: String = columns.iter().map(|column| format!("{column:>12}")).collect();
    format!("{:<18}{columns}{USAGE_HEADER}\n", "pair")
}

/// A row without the end of its line.
fn row(name: &str, values: &[f64]) -> String {
    let mut text = format!("{name:<18}");
    for value in values {
        // Writing to a string cannot fail.
        let _ = write!(text, "{value:>12.2}");
    }
    text
}

/// The row of a run of a rival, with the load on the machine.
pub(crate) fn run(rival: &str, pair: usize, values: &[f64], usage: Usage) -> String {
    let row = row(&format!("{pair:>3} {rival}"), values);
    format!("{row}{usage}\n")
}

/// Reads the values from a line that `coracle bench cluster` has printed; `None` if the line is not
/// the row of its first run. There is only one, because the caller requests a single pair.
pub(crate) fn coracle_values(line: &str, columns: &[&str]) -> Option<Vec<f64>> {
    let values = line.trim_start().strip_prefix("1 Coracle ")?;
    let values = values.split_ascii_whitespace().take(columns.len());
    let values: Vec<f64> = values.map(str::parse).collect::<Result<_, _>>().ok()?;
    (values.len() == columns.len()).then_some(values)
}

/// The medians of the runs of Coracle, of the runs of a rival, and of the ratios of each pair. A
/// ratio above 1 means that Coracle is better. Each run has one value for each column. `coracle` is
/// empty if Coracle was not measured.
pub(crate) fn summary(
    columns: &[&str],
    coracle: &[Vec<f64>],
    (name, rival): (&str, &[Vec<f64>]),
) -> String {
    let ratio = |(column, (coracle, rival)): (&&str, (&f64, &f64))| match *column {
        RATE => coracle / rival,
        _ => rival / coracle,
    };
    let ratios = coracle
        .iter()
        .zip(rival)
        .map(|(coracle, rival)| columns.iter().zip(coracle.iter().zip(rival)).map(ratio).collect());
    let ratios: Vec<Vec<f64>> = ratios.collect();
    let mut text = format!("median of all pairs ({})\n", rival.len());
    for (name, runs) in [("Coracle", coracle), (name, rival), ("ratio", &ratios[..])] {
        if !runs.is_empty() {
            let medians: Vec<f64> = (0..columns.len()).map(|at| median(runs, at)).collect();
            text += &row(&format!("    {name}"), &medians);
            text.push('\n');
        }
    }
    text
}

/// The median of a column.
fn median(runs: &[Vec<f64>], column: usize) -> f64 {
    let mut values: Vec<f64> = runs.iter().map(|values| values[column]).collect();
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    if values.len() % 2 == 1 { values[half] } else { f64::midpoint(values[half - 1], values[half]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_values_that_have_occurred() {
        let sorted: Vec<u64> = (1..=1000).map(|micros| micros * 1000).collect();
        assert_eq!(latencies(&sorted), [500.0, 900.0, 990.0, 999.0, 1000.0]);
        let rate = throughput(&sorted, Duration::from_millis(500), 3.0);
        assert_eq!(rate, [2.0, 500.0, 990.0, 3.0]);
        assert_eq!(quantile(&[], 0.5), 0.0);
    }

    #[test]
    fn the_row_of_coracle_is_found_in_the_output_of_its_benchmark() {
        let row = "  1 Coracle              953.00       10.50       20.00        2.80   \
                   1.90    0.02    0.00  noisy";
        assert_eq!(coracle_values(row, THROUGHPUT), Some(vec![953.0, 10.5, 20.0, 2.8]));
        assert_eq!(coracle_values("    Coracle     953.00", THROUGHPUT), None);
        assert_eq!(coracle_values("  1 Coracle     953.00", THROUGHPUT), None);
    }

    #[test]
    fn a_ratio_above_one_means_that_coracle_is_better() {
        let coracle = [vec![200.0, 10.0, 1.0, 1.0], vec![300.0, 10.0, 1.0, 1.0]];
        let rival = [vec![100.0, 30.0, 1.0, 1.0], vec![100.0, 10.0, 1.0, 1.0]];
        let text = summary(THROUGHPUT, &coracle, ("etcd", &rival));
        let ratios: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(ratios, ["ratio", "2.50", "2.00", "1.00", "1.00"]);
        assert_eq!(summary(THROUGHPUT, &[], ("etcd", &rival)).lines().count(), 2);
    }
}
