//! `coracle bench figures`: measures the main cases in one run, and writes their page and chart.

mod bars;
mod page;

use std::fs;
use std::path::Path;

use runtime::Nanos;

use crate::pairs::{self, BenchConfig, Case, Sides};
use crate::report::{self, Column, Pair, Run};
use crate::shape::ClusterShape;
use crate::transfers::{self, Rival};
use crate::{Failure, Settings, cluster, ipc};

const PAGE: &str = "figures.md";
const CHART: &str = "figures.svg";
/// An echo has no state that grows, so a longer run would only fill the disk.
const ECHO_TIME_MAX: Nanos = Nanos::from_secs(3);

/// A table of cases with the same columns, in which Aeron is the rival.
struct Section {
    heading: &'static str,
    about: &'static str,
    sync_level: u32,
    titles: &'static [&'static str],
}

const SECTIONS: [Section; 4] = [
    Section {
        heading: "Throughput of an echo",
        about: "Three members sync each message. Coracle has its defaults, which include \
                exactly-once, and Aeron is tuned.\nThe last figure is the disk alone, with 1 MiB \
                in each sync.",
        sync_level: 1,
        titles: &["defaults, 1,000 tasks, 100 B", "defaults, 4,000 tasks, 100 B"],
    },
    Section {
        heading: "Round trip of an echo",
        about: "The same with one message at a time. The last figure is the time of a sync alone.",
        sync_level: 1,
        titles: &["defaults, one request at a time, 100 B"],
    },
    Section {
        heading: "An echo at a fixed rate",
        about: "The same without waiting for answers. Each time begins when the message was due.",
        sync_level: 1,
        titles: &["defaults, 100,000 a second, 100 B"],
    },
    Section {
        heading: "Shared memory",
        about: "One publisher offers single messages to one subscriber on its host.",
        sync_level: 0,
        titles: &["ipc throughput, 32 B"],
    },
];

struct Table {
    heading: &'static str,
    about: String,
    columns: &'static [Column],
    rows: Vec<Row>,
}

/// The runs of one system in one case.
struct Row {
    case: &'static str,
    system: &'static str,
    medians: Vec<f64>,
    /// For a rival: the median, lowest and highest ratio of the first column.
    ratios: Option<[f64; 3]>,
    noisy_runs: usize,
}

impl Table {
    /// Adds a case. Coracle's runs are the same in the pairs of each rival.
    fn add(&mut self, case: &'static str, rivals: &[(&'static str, Vec<Pair>)]) {
        let row = |system, runs: Vec<&Run>, ratios| {
            let noisy_runs = runs.iter().filter(|it| !it.usage.is_quiet()).count();
            Some(Row { case, system, medians: report::median_values(&runs)?, ratios, noisy_runs })
        };
        let pairs = rivals.iter().take(1).flat_map(|it| &it.1);
        self.rows.extend(row("Coracle", pairs.flat_map(|it| &it.coracle).collect(), None));
        for (name, pairs) in rivals {
            let ratios = report::first_ratios(pairs, self.columns);
            self.rows.extend(row(name, pairs.iter().flat_map(|it| &it.rival).collect(), ratios));
        }
    }
}

impl Section {
    fn shape(&self) -> ClusterShape {
        ClusterShape { sync_level: self.sync_level, ..ClusterShape::default() }
    }

    fn cases(&self) -> impl Iterator<Item = (&'static Case, Sides)> {
        let defaults = cluster::defaults::CASES.iter().map(|(case, sides)| (case, *sides));
        let others = cluster::cases(None, &self.shape()).iter().chain(&ipc::CASES);
        let all = defaults.chain(others.map(|it| (it, Sides::BOTH)));
        all.filter(|(case, _)| self.titles.contains(&case.title))
    }
}

/// Measures, and writes the files after each case, so that a stopped run leaves its figures.
///
/// # Errors
/// A process fails, or the files cannot be written.
pub(crate) fn run(
    mut config: BenchConfig,
    settings: &Settings,
    (accounts, rivals): (u32, &[Rival]),
    directory: &Path,
) -> Result<(), Failure> {
    let in_directory = |error| format!("{}: {error}", directory.display());
    fs::create_dir_all(directory).map_err(in_directory)?;
    let head = page::head(settings, accounts, rivals)?;
    let write = |tables: &[Table]| {
        if let Some(ledger) = tables.first().filter(|it| !it.rows.is_empty()) {
            fs::write(directory.join(CHART), bars::draw("Transfers a second", &ledger.rows))?;
        }
        fs::write(directory.join(PAGE), page::text(&head, tables))
    };
    let about = format!(
        "![Transfers a second]({CHART})\n\nA [ledger](benchmarks.md#measure-a-ledger) with {} \
         accounts on three synced replicas.\nEach keeps every transfer on disk, under its id and \
         under both accounts.",
        page::number(f64::from(accounts))
    );
    let columns = transfers::COLUMNS;
    let mut tables = vec![Table { heading: "Transfers", about, columns, rows: Vec::new() }];
    // Single calls have rates that would vanish in the chart, and the echo shows their time.
    for load in
        transfers::LOADS.iter().filter(|it| it.tasks > 1 && it.title.contains(&settings.only))
    {
        tables[0].add(load.title, &transfers::run(&config, load, accounts, rivals)?);
        write(&tables).map_err(in_directory)?;
    }
    // Aeron cannot encrypt.
    (config.keys, config.duration) = (None, config.duration.min(ECHO_TIME_MAX));
    for section @ Section { heading, about, .. } in &SECTIONS {
        config.shape = section.shape();
        let index = tables.len();
        tables.push(Table { heading, about: about.to_string(), columns, rows: Vec::new() });
        for (case, sides) in section.cases().filter(|it| it.0.title.contains(&settings.only)) {
            tables[index].columns = case.columns;
            tables[index].add(case.title, &[("Aeron", pairs::run(case, &config, sides)?)]);
            write(&tables).map_err(in_directory)?;
        }
    }
    if tables.iter().all(|it| it.rows.is_empty()) {
        return Err(format!("--only {:?}: no title contains this text", settings.only).into());
    }
    (config.print)(format_args!("wrote {}\n", directory.join(PAGE).display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::Usage;

    #[test]
    fn each_title_names_one_case_and_a_section_has_one_set_of_columns() {
        for section in &SECTIONS {
            let cases: Vec<_> = section.cases().map(|it| it.0).collect();
            assert_eq!(cases.iter().map(|it| it.title).collect::<Vec<_>>(), section.titles);
            assert!(cases.iter().all(|it| it.columns == cases[0].columns), "{}", section.heading);
        }
    }

    #[test]
    fn a_table_has_medians_and_the_spread_of_each_rival() {
        let run = |rate, others| {
            Some(Run { values: vec![rate, 1.5], usage: Usage { others, ..Usage::default() } })
        };
        let pair = |(own, rival)| Pair { coracle: run(own, 0.0), encrypted: None, rival };
        let rival = [(9e3, run(3e3, 0.0)), (8e3, run(4e3, 1.0)), (12e3, run(2e3, 0.0))];
        let columns = &transfers::COLUMNS[..2];
        let mut table = Table { heading: "H", about: "About.".into(), columns, rows: Vec::new() };
        table.add("a", &[("Rival", rival.map(pair).into())]);
        table.add("b", &[("", vec![pair((50.0, None))])]);
        let expected = "Head\n\n## H\n\nAbout.\n\n\
            | case | system | transfers/s | p50 ms | ratio | noisy runs |\n\
            |---|---|---:|---:|---:|---:|\n\
            | a | Coracle | 9,000 | 1.50 |  | 0 |\n\
            |  | Rival | 3,000 | 1.50 | 3.00 (2.00, 6.00) | 1 |\n\
            | b | Coracle | 50.0 | 1.50 |  | 0 |\n";
        assert_eq!(page::text("Head\n", &[table]), expected);
    }
}
