//! Layer 8 of ARCHITECTURE.md: tests a cluster of three real nodes while faults are injected into
//! processes, network links, disks, shared memory and clocks. Clients check every answer.
//!
//! The faults and the options are described in docs/chaos.md.
//!
//! ```text
//!   this process: clients and faults              10.x.y.254
//!        |
//!      bridge ----------+----------------+
//!        |              |                |
//!   coracle node 0   node 1           node 2    10.x.y.1 to 10.x.y.3, each in a namespace
//! ```
//!
//! This program needs root, `ip` and `nft`. Without them it prints what is missing and exits with
//! code 77.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

mod echoes;
mod faults;
mod load;
mod machine;
mod network;
mod nodes;
mod operator;
mod orders;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use coracle::runtime::Nanos;

use network::{Network, Unavailable};
use nodes::Service;
use world::World;

/// Exit code if this machine cannot run the test, which has then neither passed nor failed.
const CANNOT_RUN: u8 = 77;

/// Injects faults into a real cluster under load, and checks that no message is lost or executed
/// twice.
#[derive(Parser)]
#[command(name = "chaos", bin_name = "cargo xtask check chaos")]
struct Arguments {
    /// Length of the run in minutes. The nodes run an order book in the first half, and an echo
    /// service in the second.
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// Length of the run in seconds; overrides --minutes.
    #[arg(long)]
    seconds: Option<u32>,
    /// Seed of the random faults. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// The `coracle` program. Default: the one in the directory of this program.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Keep the nodes' output and their directories on disk after the run.
    #[arg(long)]
    keep: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    for service in [Service::OrderBook, Service::Echo] {
        let network = match Network::create() {
            Ok(network) => network,
            Err(Unavailable(cause)) => {
                println!("result: {cause}");
                return ExitCode::from(CANNOT_RUN);
            }
        };
        match run(&arguments, network, service) {
            Ok(text) => println!("{text}"),
            Err(cause) => {
                println!("{}: {cause}", service.name());
                // The last line of the output is a summary, so it has only the cause's first line.
                let cause = cause.lines().next().unwrap_or_default();
                println!("result: {}: {cause}", service.name());
                return ExitCode::FAILURE;
            }
        }
    }
    println!("result: {} s, no message was lost or executed twice", arguments.seconds());
    ExitCode::SUCCESS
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

/// Tests one service; returns the report.
fn run(arguments: &Arguments, network: Network, service: Service) -> Result<String, String> {
    let program = match &arguments.program {
        Some(program) => program.clone(),
        None => std::env::current_exe().map_err(|it| it.to_string())?.with_file_name("coracle"),
    };
    // Each of the two services gets half of the time.
    let seconds = arguments.seconds().div_ceil(2);
    let ports = coracle::os::ports(None).map_err(|error| error.to_string())?;
    let seed = arguments.seed.unwrap_or(ports.seed);
    let (name, network_description) = (service.name(), network.describe());
    println!("chaos: {name}, seed {seed}, {seconds} s of faults, {network_description}");
    let mut world = World::start(network, (program, service), &ports, arguments.keep)?;
    let outcome = faults::inject(&mut world, seed, Nanos::from_secs(i64::from(seconds)));
    let outcome = outcome.and_then(|totals| Ok((totals, world.drain_and_verify()?)));
    match outcome {
        Ok((totals, end)) => {
            world.close()?;
            Ok(format!("{totals}\n{end}"))
        }
        Err(cause) => {
            println!("  repeat: {}", arguments.repeat_command(seed));
            Err(format!("{cause}{}", world.describe_members()))
        }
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
