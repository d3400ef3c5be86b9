//! Layer 8 of ARCHITECTURE.md: tests clusters of real nodes while faults are injected into
//! processes, network links, disks, services, shared memory and clocks. Clients check every answer,
//! and how long it takes.
//!
//! The faults, the checks and the options are described in docs/internals/chaos.md.
//!
//! ```text
//!   this process: clients, faults, name server    10.200.0.254
//!        |
//!      bridge ----------+----------------+
//!        |              |                |
//!     node 0          node 1           node 2 ... 10.200.0.1 and up, each in a namespace
//! ```
//!
//! This program needs root, `ip`, `nft` and `unshare`. Without them it prints what is missing and
//! exits with code 77.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

mod echoes;
mod faults;
mod isolation;
mod lasting;
mod load;
mod machine;
mod member;
mod name_server;
mod network;
mod nodes;
mod operator;
mod orders;
mod rot;
mod security;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;

use clap::Parser;
use runtime::Nanos;

use network::Network;
use nodes::{Service, Setup};
use world::World;

/// Exit code if this machine cannot run the test, which has then neither passed nor failed.
const CANNOT_RUN: u8 = 77;

/// The clusters of a run with random faults, as their service and their number of members.
const CLUSTERS: [(Service, usize); 4] = [
    (Service::OrderBook, faults::MEMBERS),
    (Service::Echo, faults::MEMBERS),
    (Service::DelayedEcho, 3),
    (Service::DelayedEcho, 5),
];

/// Injects faults into real clusters under load. Checks that no message is lost or executed twice,
/// that a sound majority answers, and that health checks tell the truth.
#[derive(Parser)]
#[command(name = "chaos", bin_name = "cargo xtask check chaos")]
struct Arguments {
    /// Length of the run in minutes. The first half has short faults, the second lasting ones.
    #[arg(long, global = true, default_value_t = 10)]
    minutes: u32,
    /// Length of the run in seconds; overrides --minutes.
    #[arg(long, global = true)]
    seconds: Option<u32>,
    /// Seed of the random faults. Default: random.
    #[arg(long, global = true)]
    seed: Option<u64>,
    /// The `coracle` program for short faults. Default: the one in the directory of this program.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Keep the nodes' output and their directories on disk after the run.
    #[arg(long, global = true)]
    keep: bool,
    #[command(subcommand)]
    mode: Option<Mode>,
}

#[derive(clap::Subcommand)]
enum Mode {
    /// Inject each lasting fault several times, and print how long clients wait. This takes as long
    /// as its trials, whatever --minutes says.
    Measure(lasting::MeasureOptions),
    /// Inject no faults, and fail if the leader changes.
    Steady(lasting::SteadyOptions),
    /// Introduce and change keys under load, capture the wire, and try wrong keys and roles.
    Security,
    /// Change ten bits in the files of each member, and check that the members repair each other.
    Rot(rot::Options),
    /// Run one member. The other modes start this.
    #[command(hide = true)]
    Member { file: PathBuf },
}

fn main() -> ExitCode {
    if let Some(code) = rot::run_member() {
        return code;
    }
    let arguments = Arguments::parse();
    if let Some(Mode::Member { file }) = &arguments.mode {
        // A failure looks like one of `coracle node`: see `Nodes::check`.
        let result = member::run(file).inspect_err(|error| eprintln!("coracle: {error}"));
        return if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let network = match isolation::enter().and_then(|()| Network::create()) {
        Ok(network) => Rc::new(network),
        Err(cause) => {
            println!("result: {cause}");
            return ExitCode::from(CANNOT_RUN);
        }
    };
    match run(&arguments, network) {
        Ok(summary) => {
            println!("result: {summary}");
            ExitCode::SUCCESS
        }
        Err(cause) => {
            // The last line of the output is a summary, so it has only the cause's first line.
            println!("{cause}\nresult: {}", cause.lines().next().unwrap_or_default());
            ExitCode::FAILURE
        }
    }
}

impl Arguments {
    /// Length of the run.
    fn seconds(&self) -> u32 {
        self.seconds.unwrap_or_else(|| self.minutes.saturating_mul(60))
    }

    /// The command that runs the same faults again.
    fn repeat_command(&self, seed: u64) -> String {
        let length = match self.seconds {
            Some(seconds) => format!("--seconds {seconds}"),
            None => format!("--minutes {}", self.minutes),
        };
        format!("cargo xtask check chaos {length} --seed {seed}")
    }
}

/// Returns the summary of the run.
fn run(arguments: &Arguments, network: Rc<Network>) -> Result<String, String> {
    let program = match &arguments.program {
        Some(program) => program.clone(),
        None => std::env::current_exe().map_err(|it| it.to_string())?.with_file_name("coracle"),
    };
    let setup =
        Setup { program, service: Service::DelayedEcho, member_count: 3, keep: arguments.keep };
    let random_seed = os::ports(None).map_err(|error| error.to_string())?.seed;
    let seed = arguments.seed.unwrap_or(random_seed);
    match &arguments.mode {
        Some(Mode::Security) => security::run(&network, &setup.program),
        Some(Mode::Rot(options)) => rot::run(options, seed, arguments.keep),
        Some(Mode::Measure(options)) => lasting::measure(&network, &setup, seed, options),
        Some(Mode::Steady(options)) => {
            lasting::steady(network, &setup, Nanos::from_secs(arguments.seconds().into()), options)
        }
        _ => run_random_faults(&network, &setup, seed, arguments.seconds())
            .inspect_err(|_| println!("  repeat: {}", arguments.repeat_command(seed))),
    }
}

/// Tests each of [`CLUSTERS`] for an equal share of the time.
fn run_random_faults(
    network: &Rc<Network>,
    setup: &Setup,
    seed: u64,
    seconds: u32,
) -> Result<String, String> {
    let share = (seconds as usize).div_ceil(CLUSTERS.len());
    let duration = Nanos::from_secs(i64::try_from(share).unwrap_or(0));
    for (service, member_count) in CLUSTERS {
        let (setup, name) = (Setup { service, member_count, ..setup.clone() }, service.name());
        print!("chaos: {name}, {member_count} members, seed {seed}, {share} s of ");
        let report = if service == Service::DelayedEcho {
            println!("lasting faults");
            lasting::inject(Rc::clone(network), &setup, seed, duration)
        } else {
            println!("short faults, {}", network.describe());
            run_short_faults(Rc::clone(network), &setup, seed, duration)
        };
        println!("{}", report.map_err(|cause| format!("{name}: {cause}"))?);
    }
    Ok(format!(
        "{seconds} s, no message was lost or executed twice, and each sound majority answered"
    ))
}

/// Tests one cluster; returns the report.
fn run_short_faults(
    network: Rc<Network>,
    setup: &Setup,
    seed: u64,
    duration: Nanos,
) -> Result<String, String> {
    let mut world = World::start(network, setup)?;
    let outcome = faults::inject(&mut world, seed, duration);
    match outcome.and_then(|totals| Ok((totals, world.drain_and_verify(0)?))) {
        Ok((totals, end)) => {
            world.close()?;
            Ok(format!("{totals}\n{end}"))
        }
        Err(cause) => Err(format!("{cause}{}", world.describe_members())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_to_repeat_a_run_has_its_length_and_seed() {
        let command = |options: &str| {
            let command_line = format!("chaos {options}");
            Arguments::try_parse_from(command_line.split_whitespace()).unwrap().repeat_command(7)
        };
        assert_eq!(command("--minutes 3"), "cargo xtask check chaos --minutes 3 --seed 7");
        assert_eq!(command("--seconds 30"), "cargo xtask check chaos --seconds 30 --seed 7");
    }
}
