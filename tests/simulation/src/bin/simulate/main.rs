//! Runs a simulation test for a range of seeds. `cargo xtask check simulate` starts this program.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

mod report;
mod scenarios;
mod sweep;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};
use coracle_simulation::{cluster, transport};

use report::Expectation;
use sweep::{PassedSeed, Sweep};

/// Runs a simulation test for a range of seeds.
#[derive(Parser)]
#[command(name = "simulate", bin_name = "cargo xtask check simulate")]
struct Arguments {
    #[command(subcommand)]
    test: SimulationTest,
}

/// The simulation test to run.
#[derive(Subcommand)]
enum SimulationTest {
    /// Drivers and clients: subscribers get exactly what was published, streams recover after
    /// faults, and all resources are released.
    Transport {
        #[command(flatten)]
        seeds: Seeds,
        /// Inject this bug, and pass only if the test finds it.
        #[arg(long, value_enum, value_name = "BUG")]
        inject: Option<TransportBug>,
    },
    /// Clusters and clients: no acknowledged message is lost, and none is executed twice.
    Cluster(Box<ClusterTest>),
}

#[derive(Args)]
struct ClusterTest {
    #[command(flatten)]
    seeds: Seeds,
    /// Print the events before each failure.
    #[arg(long)]
    story: bool,
    /// Print the scenario of this failing seed, reduced to the faults and settings that cause the
    /// failure.
    #[arg(long, value_name = "SEED")]
    minimise: Option<u64>,
    /// Minimise the scenario of each failing seed, and write it into this directory.
    #[arg(long, value_name = "DIRECTORY")]
    keep: Option<PathBuf>,
    /// Print the settings and faults of this seed.
    #[arg(long, value_name = "SEED")]
    show: Option<u64>,
    /// Run the scenario in this file. With --count, run its settings and faults with each seed.
    #[arg(long, value_name = "FILE", value_parser = scenarios::read)]
    scenario: Option<scenarios::ScenarioFile>,
    /// Inject this bug, and pass only if the test finds it. xtask/bugs.md lists the
    /// bugs.
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    inject: Option<cluster::InjectedBug>,
    /// Report only violations of this invariant, such as I-9.
    #[arg(long, value_name = "INVARIANT")]
    only: Option<String>,
    /// Schedule a user event (such as replace-disk) or a lasting fault (such as hung-sync) of this
    /// kind in every seed. May be repeated. docs/internals/faults.md lists the kinds.
    #[arg(long, value_name = "KIND", value_parser = parse_kind)]
    with: Vec<cluster::FaultKind>,
    /// Leave out the faults and user events before the lasting faults.
    #[arg(long)]
    only_lasting: bool,
    /// Leave out the lasting faults, and end the others after this many seconds.
    #[arg(long, value_name = "SECONDS", conflicts_with = "only_lasting")]
    short: Option<u16>,
    /// Let a follower take frequent snapshots, and all members purge after each.
    #[arg(long)]
    purges: bool,
    /// Let the service emit events, and a client consume them, in every seed.
    #[arg(long)]
    feeds: bool,
    /// Let an operator add and remove members all the time, under faults that lose no disk.
    #[arg(long)]
    resizes: bool,
}

/// Parses a value of `--with`. Only user events and lasting faults have a separate schedule for
/// each kind, so other faults cannot be requested.
fn parse_kind(name: &str) -> Result<cluster::FaultKind, String> {
    let kinds = cluster::FaultKind::ALL.iter().copied().filter(|it| it.can_be_requested());
    kinds.clone().find(|it| it.name() == name).ok_or_else(|| {
        let names: Vec<_> = kinds.map(cluster::FaultKind::name).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// The range of seeds, what to print for each seed, and when to stop.
#[derive(Args)]
struct Seeds {
    /// Number of seeds.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// The first seed, 1 by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Print a hash of all events of each seed, to compare two runs.
    #[arg(long)]
    trace: bool,
    /// Start no further seed after a failure. A late seed then counts as one.
    #[arg(long)]
    until_failure: bool,
}

impl Seeds {
    /// The range of seeds for `test`. `options` has the command-line options that are needed to
    /// reproduce the failure of a seed.
    fn sweep(&self, test: &str, options: &str) -> Sweep {
        Sweep {
            first: self.seed.unwrap_or(1),
            count: self.count,
            stops_at_failure: self.until_failure,
            fails_if_late: self.until_failure,
            only_invariant: None,
            options: format!("{test}{options}"),
        }
    }
}

/// A bug that the simulation test of drivers and clients must find.
#[derive(Clone, Copy, ValueEnum)]
enum TransportBug {
    /// No NAK is sent, so lost data is never retransmitted.
    NakNeverSent,
}

/// Parses a value of `--inject` for the simulation test of clusters.
fn parse_bug(name: &str) -> Result<cluster::InjectedBug, String> {
    let bugs = cluster::InjectedBug::ALL.iter().copied();
    let bugs = bugs.filter(|bug| *bug != cluster::InjectedBug::None);
    bugs.clone().find(|bug| bug.name() == name).ok_or_else(|| {
        let names: Vec<_> = bugs.map(cluster::InjectedBug::name).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// The command-line option that injects this bug; empty without a bug.
fn inject_option(bug: Option<impl ValueEnum>) -> String {
    let value = bug.and_then(|bug| bug.to_possible_value());
    value.map_or_else(String::new, |value| format!(" --inject {}", value.get_name()))
}

fn main() -> ExitCode {
    match Arguments::parse().test {
        SimulationTest::Transport { seeds, inject } => run_transport(&seeds, inject),
        SimulationTest::Cluster(test) => run_cluster(&test),
    }
}

fn run_transport(seeds: &Seeds, inject: Option<TransportBug>) -> ExitCode {
    // The pattern of this closure's parameter always matches, because there is only one such bug.
    let bug = |TransportBug::NakNeverSent| transport::InjectedBug::NakNeverSent;
    let injected = inject.map_or(transport::InjectedBug::None, bug);
    let sweep = seeds.sweep("transport", &inject_option(inject));
    let results = sweep::run(&sweep, |seed| {
        let outcome = transport::run(seed, injected)
            .map_err(|it| format!("seed {seed}: {}: {}", it.check, it.description))?;
        let (trace, totals) = (outcome.trace_hash, outcome.totals.rows());
        Ok(PassedSeed { trace, totals, measured_times: Vec::new() })
    });
    let expectation =
        if inject.is_some() { Expectation::Failure } else { Expectation::NoFailure(&[]) };
    report::print(results, seeds.trace, expectation)
}

/// Like [`cluster::TOTALS_PER_SEED_MIN`], for `--resizes`.
const RESIZES_MIN: [(&str, u64); 2] = [("changes of members", 3), ("messages acknowledged", 200)];

fn run_cluster(test: &ClusterTest) -> ExitCode {
    let injected = test.inject.unwrap_or_default();
    if let Some(seed) = test.show {
        print!("{}", test.draw(seed));
        return ExitCode::SUCCESS;
    }
    if let Some(seed) = test.minimise {
        let scenario = test.draw(seed);
        return scenarios::print_minimised(&scenario, injected);
    }
    if let Some(file) = test.scenario.as_ref().filter(|_| test.seeds.count == 1) {
        let seed = test.seeds.seed.unwrap_or(file.scenario.seed);
        return scenarios::run_one(&test.draw(seed), injected, test.story);
    }
    let mut results = sweep::run(&test.sweep(), |seed| {
        let scenario = test.draw(seed);
        let outcome = cluster::run_scenario(&scenario, injected)
            .map_err(|failure| scenarios::describe_failure(&failure, test.story))?;
        let (trace, totals, measured_times) =
            (outcome.trace_hash, outcome.rows(), outcome.measured_times());
        Ok(PassedSeed { trace, totals, measured_times })
    });
    if let Some(directory) = &test.keep {
        for &seed in &results.failed_seeds {
            scenarios::keep_minimised(&test.draw(seed), injected, directory);
        }
    }
    let expectation = match test.inject {
        Some(_) => Expectation::Failure,
        None if test.resizes => {
            // These seeds leave many kinds of faults out.
            results.totals.retain(|(name, count)| *count > 0 || *name == RESIZES_MIN[0].0);
            Expectation::NoFailure(&RESIZES_MIN)
        }
        None => Expectation::NoFailure(&cluster::TOTALS_PER_SEED_MIN),
    };
    report::print(results, test.seeds.trace, expectation)
}

impl ClusterTest {
    fn draw(&self, seed: u64) -> cluster::Scenario {
        let mut scenario = match &self.scenario {
            Some(file) => file.scenario.clone(),
            None => cluster::Scenario::draw_with(seed, &self.with),
        };
        scenario.seed = seed;
        scenario.only_invariant.clone_from(&self.only);
        let scenario = if self.purges { scenario.with_purges() } else { scenario };
        let scenario = if self.feeds { scenario.with_feed() } else { scenario };
        let scenario = if self.resizes { scenario.with_resizes() } else { scenario };
        let scenario = self.short.iter().fold(scenario, |it, time| it.shortened(*time, &self.with));
        if self.only_lasting { scenario.with_only_lasting_faults() } else { scenario }
    }

    fn sweep(&self) -> Sweep {
        let with: String =
            self.with.iter().map(|kind| format!(" --with {}", kind.name())).collect();
        let only_lasting = if self.only_lasting { " --only-lasting" } else { "" };
        let purges = if self.purges { " --purges" } else { "" };
        let feeds = if self.feeds { " --feeds" } else { "" };
        let inject = self.inject.map_or_else(String::new, |it| format!(" --inject {}", it.name()));
        let only = self.only.as_ref().map_or_else(String::new, |id| format!(" --only {id}"));
        let file = self.scenario.as_ref().map(|it| format!(" --scenario {}", it.path));
        let options =
            file.unwrap_or_default() + &inject + &only + &with + only_lasting + purges + feeds;
        let options = options + if self.resizes { " --resizes" } else { "" };
        let options = options + &self.short.map(|it| format!(" --short {it}")).unwrap_or_default();
        let sweep = self.seeds.sweep("cluster", &options);
        let fails_if_late = sweep.fails_if_late || self.inject.is_some();
        Sweep { only_invariant: self.only.clone(), fails_if_late, ..sweep }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_test(options: &str) -> ClusterTest {
        let words = format!("simulate cluster {options}");
        match Arguments::try_parse_from(words.split_whitespace()).unwrap().test {
            SimulationTest::Cluster(test) => *test,
            SimulationTest::Transport { .. } => panic!("expected the cluster test"),
        }
    }

    #[test]
    fn the_command_to_repeat_a_seed_has_the_options_that_change_the_scenario() {
        let kind = cluster::FaultKind::USER_EVENTS[0].name();
        let test = cluster_test(&format!("--count 9 --with {kind} --inject vote-not-saved"));
        let command = test.sweep().repeat_command(7);
        let options = format!("--inject vote-not-saved --with {kind} --seed 7 --count 1");
        assert_eq!(command, format!("cargo xtask check simulate cluster {options}"));
    }

    #[test]
    fn only_user_events_and_lasting_faults_can_be_requested() {
        let error = |kind| {
            let words = ["simulate", "cluster", "--with", kind];
            Arguments::try_parse_from(words).err().map(|it| it.to_string())
        };
        for kind in cluster::FaultKind::ALL {
            assert_eq!(error(kind.name()).is_none(), kind.can_be_requested(), "{}", kind.name());
        }
        let text = error("power-cut").unwrap();
        assert!(text.contains("expected one of replace-disk, message-lengths, "), "{text}");
    }
}
