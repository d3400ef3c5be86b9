//! Layer 8 of ARCHITECTURE.md: measures a cluster of openraft, ultima_cluster or etcd, and one of
//! Coracle for comparison.
//!
//! The measurements have the same messages, columns and options as `coracle bench cluster`. They
//! are described in docs/reference/benchmarks.md, "Measure beside other rivals". Each member is a
//! process, as with Coracle. This process is the client.

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)] // A benchmark reads the clock and starts threads.

// The load on the machine is measured as in `coracle bench`.
#[path = "../../../crates/bench/src/cpu.rs"]
#[allow(dead_code)] // Only that command has rivals which start further processes.
mod cpu;
mod etcd;
mod load;
mod openraft;
mod processes;
mod report;
mod ultima;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use cpu::Sample;
use load::Load;
use processes::{Members, measure_coracle};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Measure a cluster of a rival, and one of Coracle for comparison.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    role: Option<Role>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(clap::Subcommand)]
enum Role {
    /// A member of openraft; started by this program itself.
    #[command(hide = true)]
    OpenraftMember(openraft::member::Options),
    /// A member of ultima_cluster; started by this program itself.
    #[command(hide = true)]
    UltimaMember(ultima::Options),
}

#[derive(clap::Args)]
struct Settings {
    /// What to measure. ultima_cluster and etcd need --sync.
    #[arg(long, value_enum, default_value_t = Rival::Openraft)]
    rival: Rival,
    /// The program of etcd.
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// Measure Coracle too, with this program, as built by `cargo build --release`.
    #[arg(long, value_name = "PROGRAM")]
    coracle: Option<PathBuf>,
    /// How many times each side is measured.
    #[arg(long, default_value_t = 5)]
    pairs: usize,
    /// Length in seconds of a measurement.
    #[arg(long, default_value_t = 3)]
    seconds: u16,
    /// Seconds of warm-up before each measurement.
    #[arg(long, default_value_t = 4)]
    warm_up: u16,
    /// Run only the measurements whose title contains this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Directory for the logs.
    #[arg(long, value_name = "DIRECTORY", default_value_os_t = std::env::temp_dir())]
    disk: PathBuf,
    /// Sync the log before a member confirms a message, on both sides.
    #[arg(long)]
    sync: bool,
    /// Number of threads of each member of openraft. A member of Coracle has one.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=256))]
    threads: usize,
    /// What a member of openraft does without work.
    #[arg(long, value_enum, default_value_t = Idle::Wait)]
    idle: Idle,
    /// Messages in flight in the throughput measurements of the rival: 4,096 of 100 B, 2,048 of
    /// 1 KiB if this is not given.
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=65_536))]
    in_flight: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Rival {
    Openraft,
    Ultima,
    Etcd,
}

impl Rival {
    const fn name(self) -> &'static str {
        match self {
            Self::Openraft => "openraft",
            Self::Ultima => "ultima_cluster",
            Self::Etcd => "etcd",
        }
    }
}

/// What the threads of a member do without work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Idle {
    /// Sleep until a socket or a timer is ready, as tokio does by default.
    Wait,
    /// Check the sockets again and again, and yield the core in between.
    Yield,
}

impl Idle {
    /// The value of the option.
    const fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Yield => "yield",
        }
    }
}

/// A measurement. Titles and lengths are those of `coracle bench cluster`.
struct Case {
    title: &'static str,
    /// Length of a message in bytes.
    length: u32,
    /// Number of messages in flight; 1 for round trips.
    in_flight: usize,
}

const CASES: [Case; 4] = [
    Case { title: "cluster round trip, 100 B", length: 100, in_flight: 1 },
    Case { title: "cluster round trip, 1 KiB", length: 1024, in_flight: 1 },
    Case { title: "cluster throughput, 100 B", length: 100, in_flight: 4096 },
    Case { title: "cluster throughput, 1 KiB", length: 1024, in_flight: 2048 },
];

impl Case {
    const fn columns(&self) -> &'static [&'static str] {
        if self.in_flight == 1 { report::LATENCIES } else { report::THROUGHPUT }
    }
}

fn main() -> ExitCode {
    let Arguments { role, settings } = Arguments::parse();
    let result = match role {
        Some(Role::OpenraftMember(options)) => openraft::member::run(&options),
        Some(Role::UltimaMember(options)) => ultima::run_member(&options),
        None => measure(&settings),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}

/// Measures both sides in pairs. The first side alternates, as in `coracle bench`.
fn measure(settings: &Settings) -> Result<(), Failure> {
    let name = settings.rival.name();
    if settings.rival != Rival::Openraft && !settings.sync {
        return Err(format!("{name} always syncs: give --sync").into());
    }
    for case in CASES.iter().filter(|case| case.title.contains(&settings.only)) {
        let sync = if settings.sync { ", with syncs" } else { "" };
        println!("{}, 3 members{sync}", case.title);
        print!("{}", report::head(case.columns()));
        let (mut coracle, mut rival) = (Vec::new(), Vec::new());
        for pair in 1..=settings.pairs.max(1) {
            for is_coracle in [pair % 2 == 1, pair % 2 == 0] {
                if !is_coracle {
                    rival.push(measure_rival(case, settings, pair)?);
                } else if let Some(program) = &settings.coracle {
                    coracle.push(measure_coracle(program, case, settings, pair)?);
                }
            }
        }
        println!("{}", report::summary(case.columns(), &coracle, (name, &rival)));
    }
    Ok(())
}

/// Starts a cluster of the rival and measures it. Prints the row of this run, and returns its
/// values.
fn measure_rival(case: &Case, settings: &Settings, pair: usize) -> Result<Vec<f64>, Failure> {
    let mut members = Members::new(settings)?;
    let is_round_trip = case.in_flight == 1;
    let in_flight = settings.in_flight.filter(|_| !is_round_trip).unwrap_or(case.in_flight);
    let connection = match settings.rival {
        Rival::Openraft => openraft::start(&mut members, settings, case.length),
        Rival::Ultima => ultima::start(&mut members, case.length, in_flight),
        Rival::Etcd => etcd::start(&mut members, settings, case.length),
    };
    let mut load = Load::new(connection?, in_flight);
    let sample = || Sample::take(members.ids().chain([std::process::id()]));
    // Includes the warm-up, because a sample between the two runs would delay messages in flight.
    let before = sample()?;
    load.run(Duration::from_secs(settings.warm_up.into()))?;
    let (span, mut latencies) = load.run(Duration::from_secs(settings.seconds.max(1).into()))?;
    let usage = sample()?.since(&before);
    let node_mib = members.largest_mib()?;
    latencies.sort_unstable();
    let values = if is_round_trip {
        report::latencies(&latencies)
    } else {
        report::throughput(&latencies, span, node_mib)
    };
    print!("{}", report::run(settings.rival.name(), pair, &values, usage));
    Ok(values)
}
