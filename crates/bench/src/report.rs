//! Formats the results of a benchmark as a table: a row for each run, then medians and ratios.

use std::fmt::Write as _;

use super::cpu::{USAGE_HEADER, Usage};

/// Which values of a column are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Better {
    /// Higher values.
    More,
    /// Lower values.
    Less,
}

/// A column of the table. Each run has one value in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    /// Name and unit.
    pub(crate) name: &'static str,
    pub(crate) better: Better,
}

/// Result of one run, with Coracle or with its rival.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Run {
    /// One value for each column.
    pub(crate) values: Vec<f64>,
    /// Load on the machine during the run.
    pub(crate) usage: Usage,
}

/// One run of Coracle and one of its rival. A run is `None` if its side is not measured.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pair {
    pub(crate) coracle: Option<Run>,
    pub(crate) encrypted: Option<Run>,
    pub(crate) rival: Option<Run>,
}

impl Pair {
    /// How many times better Coracle is than its rival, for each column; `None` if a run is
    /// missing. A ratio above 1 means that Coracle is better, also where lower values are better.
    fn ratios(&self, columns: &[Column]) -> Option<Vec<f64>> {
        let (coracle, rival) = (self.coracle.as_ref()?, self.rival.as_ref()?);
        let both = coracle.values.iter().zip(&rival.values);
        let ratio = |(column, (coracle, rival)): (&Column, (&f64, &f64))| match column.better {
            Better::More => coracle / rival,
            Better::Less => rival / coracle,
        };
        Some(columns.iter().zip(both).map(ratio).collect())
    }

    /// Whether there was little other load in all runs: see [`Usage::is_quiet`].
    fn is_quiet(&self) -> bool {
        [&self.coracle, &self.encrypted, &self.rival]
            .into_iter()
            .flatten()
            .all(|run| run.usage.is_quiet())
    }
}

/// The header line: the names of the columns.
pub(crate) fn header(columns: &[Column]) -> String {
    let mut text = format!("{:<18}", "pair");
    for column in columns {
        // Writing to a string cannot fail.
        let _ = write!(text, "{:>12}", column.name);
    }
    text + USAGE_HEADER + "\n"
}

/// The rows of the pair with this number. Each row ends with the text that `note` returns for it.
pub(crate) fn pair_rows(
    number: usize,
    pair: &Pair,
    rival: &str,
    note: impl Fn(&Run) -> &'static str,
) -> String {
    let mut text = String::new();
    for (name, run) in
        [("Coracle", &pair.coracle), ("encrypted", &pair.encrypted), (rival, &pair.rival)]
    {
        let Some(run) = run else { continue };
        let Run { values, usage } = run;
        append_row(&mut text, &format!("{number:>3} {name}"), values);
        let _ = writeln!(text, "{usage}{}", note(run));
    }
    text
}

/// Medians and ratios of all pairs. A pair is noisy if other load disturbed one of its runs, and
/// quiet otherwise. If there are pairs of both kinds, a second section covers only the quiet ones.
pub(crate) fn summary(pairs: &[Pair], rival: &str, columns: &[Column]) -> String {
    let quiet: Vec<Pair> = pairs.iter().filter(|pair| pair.is_quiet()).cloned().collect();
    let mut text = format!("median of all pairs ({})\n", pairs.len());
    append_medians(&mut text, pairs, rival, columns);
    if quiet.is_empty() {
        text += "no pair was quiet: other load used more than 0.20 cores in each\n";
    } else if quiet.len() < pairs.len() {
        let _ = writeln!(text, "median of the quiet pairs ({})", quiet.len());
        append_medians(&mut text, &quiet, rival, columns);
    }
    text
}

/// Appends the median values of both sides, and the median, lowest and highest ratio.
fn append_medians(text: &mut String, pairs: &[Pair], rival_name: &str, columns: &[Column]) {
    let coracle_runs = pairs.iter().filter_map(|pair| pair.coracle.as_ref());
    let coracle: Vec<&[f64]> = coracle_runs.map(|run| run.values.as_slice()).collect();
    let rival_runs = pairs.iter().filter_map(|pair| pair.rival.as_ref());
    let rival: Vec<&[f64]> = rival_runs.map(|run| run.values.as_slice()).collect();
    let ratios: Vec<Vec<f64>> = pairs.iter().filter_map(|pair| pair.ratios(columns)).collect();
    let ratios: Vec<&[f64]> = ratios.iter().map(Vec::as_slice).collect();
    let mut line = |name: &str, runs: &[&[f64]], statistic: fn(&[f64]) -> f64| {
        if !runs.is_empty() {
            let count = columns.len();
            append_row(
                text,
                name,
                &(0..count).map(|at| statistic(&column(runs, at))).collect::<Vec<_>>(),
            );
            text.push('\n');
        }
    };
    line("    Coracle", &coracle, median);
    line(&format!("    {rival_name}"), &rival, median);
    line("    ratio", &ratios, median);
    line("    lowest ratio", &ratios, |sorted| sorted.first().copied().unwrap_or(f64::NAN));
    line("    highest ratio", &ratios, |sorted| sorted.last().copied().unwrap_or(f64::NAN));
    let both = pairs.iter().filter_map(|pair| pair.encrypted.as_ref().zip(pair.coracle.as_ref()));
    let divide = |(it, clear): (&Run, &Run)| {
        it.values.iter().zip(&clear.values).map(|(it, clear)| it / clear).collect()
    };
    let quotients: Vec<Vec<f64>> = both.clone().map(divide).collect();
    line("    encrypted", &both.map(|(it, _)| &it.values[..]).collect::<Vec<_>>(), median);
    line("    of clear text", &quotients.iter().map(Vec::as_slice).collect::<Vec<_>>(), median);
}

/// The median of each column over these runs; `None` if there are none.
pub(crate) fn median_values(runs: &[&Run]) -> Option<Vec<f64>> {
    let runs: Vec<&[f64]> = runs.iter().map(|run| run.values.as_slice()).collect();
    let columns = runs.first()?.len();
    Some((0..columns).map(|at| median(&column(&runs, at))).collect())
}

/// The median, lowest and highest ratio in the first column; `None` without a rival.
pub(crate) fn first_ratios(pairs: &[Pair], columns: &[Column]) -> Option<[f64; 3]> {
    let ratios: Vec<Vec<f64>> = pairs.iter().filter_map(|pair| pair.ratios(columns)).collect();
    let sorted = column(&ratios.iter().map(Vec::as_slice).collect::<Vec<_>>(), 0);
    Some([median(&sorted), *sorted.first()?, *sorted.last()?])
}

/// The values of all runs in the column with index `at`, in ascending order.
fn column(runs: &[&[f64]], at: usize) -> Vec<f64> {
    let mut values: Vec<f64> = runs.iter().filter_map(|run| run.get(at).copied()).collect();
    values.sort_by(f64::total_cmp);
    values
}

/// Median of sorted values; NaN if there are none.
fn median(sorted: &[f64]) -> f64 {
    let value_at = |at: usize| sorted.get(at).copied().unwrap_or(f64::NAN);
    let half = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        value_at(half)
    } else {
        f64::midpoint(value_at(half.wrapping_sub(1)), value_at(half))
    }
}

/// Appends the name of a row, and its value for each column. The caller ends the line.
pub(crate) fn append_row(text: &mut String, name: &str, values: &[f64]) {
    let _ = write!(text, "{name:<18}");
    for value in values {
        // A ratio is not finite if its divisor is 0.
        let _ = match value.is_finite() {
            true => write!(text, "{value:>12.2}"),
            false => write!(text, "{:>12}", "-"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[
        Column { name: "M msgs/s", better: Better::More },
        Column { name: "p50 us", better: Better::Less },
    ];

    fn run(rate: f64, time: f64, others: f64) -> Run {
        Run { values: vec![rate, time], usage: Usage { own: 1.5, others, ..Usage::default() } }
    }

    fn pair_of_runs(coracle: (f64, f64), rival: (f64, f64), others: f64) -> Pair {
        let (coracle, rival) = (run(coracle.0, coracle.1, 0.0), run(rival.0, rival.1, others));
        Pair { encrypted: None, coracle: Some(coracle), rival: Some(rival) }
    }

    #[test]
    fn a_ratio_above_one_means_that_coracle_is_better() {
        let pair = pair_of_runs((30.0, 2.0), (20.0, 8.0), 0.0);
        assert_eq!(pair.ratios(COLUMNS), Some(vec![1.5, 4.0]));
        assert_eq!(Pair { rival: None, ..pair }.ratios(COLUMNS), None);
    }

    #[test]
    fn the_median_of_an_even_count_is_the_mean_of_the_middle_two() {
        assert!((median(&[1.0, 2.0, 9.0]) - 2.0).abs() < f64::EPSILON);
        assert!((median(&[1.0, 2.0, 4.0, 9.0]) - 3.0).abs() < f64::EPSILON);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn a_pair_is_printed_as_two_rows_with_the_load_of_other_processes() {
        let note = |run: &Run| if run.values[0] < 25.0 { " !" } else { "" };
        let text = pair_rows(2, &pair_of_runs((30.0, 2.0), (20.0, 8.0), 0.5), "Aeron", note);
        assert_eq!(
            header(COLUMNS) + &text,
            "pair                  M msgs/s      p50 us   cores: own  others  stolen  \
             busiest threads\n\
             \x20 2 Coracle              30.00        2.00         1.50    0.00    0.00\n\
             \x20 2 Aeron                20.00        8.00         1.50    0.50    0.00  noisy !\n"
        );
    }

    #[test]
    fn a_summary_lists_quiet_pairs_separately() {
        let noisy = pair_of_runs((10.0, 1.0), (20.0, 1.0), 0.5);
        let pairs = [pair_of_runs((30.0, 2.0), (20.0, 8.0), 0.0), noisy.clone(), noisy.clone()];
        let text = summary(&pairs, "Aeron", COLUMNS);
        // The values of both columns, the last column first.
        let values = |line: &str| -> Vec<String> {
            line.split_ascii_whitespace().rev().take(2).map(str::to_string).collect()
        };
        // After each title: Coracle, Aeron, ratio, lowest ratio, highest ratio.
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "median of all pairs (3)");
        assert_eq!(values(lines[1]), ["1.00", "10.00"]);
        assert_eq!(values(lines[3]), ["1.00", "0.50"]);
        assert_eq!(values(lines[5]), ["4.00", "1.50"]);
        assert_eq!(lines[6], "median of the quiet pairs (1)");
        assert_eq!(values(lines[9]), ["4.00", "1.50"]);
        assert!(summary(&[noisy], "Aeron", COLUMNS).ends_with("0.20 cores in each\n"));
        let alone = Pair { encrypted: None, coracle: Some(run(1.0, 2.0, 0.0)), rival: None };
        assert_eq!(summary(&[alone], "Aeron", COLUMNS).lines().count(), 2);
    }

    #[test]
    fn a_side_that_is_not_measured_has_no_rows_and_no_ratio() {
        let pair_of_aeron =
            Pair { encrypted: None, coracle: None, ..pair_of_runs((1.0, 1.0), (20.0, 8.0), 0.0) };
        assert_eq!(pair_of_aeron.ratios(COLUMNS), None);
        assert_eq!(pair_rows(1, &pair_of_aeron, "Aeron", |_| "").lines().count(), 1);
        let text = summary(&[pair_of_aeron], "Aeron", COLUMNS);
        assert!(text.lines().count() == 2 && text.contains("Aeron"), "{text}");
    }

    #[test]
    fn medians_of_runs_are_taken_for_each_column() {
        let runs = [run(3.0, 10.0, 0.0), run(1.0, 30.0, 0.0), run(2.0, 20.0, 0.0)];
        let runs: Vec<&Run> = runs.iter().collect();
        assert_eq!(median_values(&runs), Some(vec![2.0, 20.0]));
        assert_eq!(median_values(&[]), None);
    }
}
