//! Runs one path of Coracle on one thread, so that `cargo xtask check instructions` can count its
//! instructions with callgrind.
//!
//! Callgrind counts only within [`measured`]. The path gets the same inputs at the same times in
//! every run, because this program sets the time itself. At the end it prints the number of
//! messages. To see where the instructions of a path are spent:
//!
//! ```text
//! cargo build --release --package xtask --example instructions
//! valgrind --tool=callgrind --collect-atstart=no '--toggle-collect=*measured*' \
//!     target/release/examples/instructions ipc-offer
//! callgrind_annotate --inclusive=yes callgrind.out.PID
//! ```

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.
#![allow(clippy::unwrap_used)] // The fixture of the consensus core may fail like tests.

// Leads a cluster without any I/O.
#[path = "../../../crates/consensus/tests/suite/bench/mod.rs"]
mod bench;
mod commit;
mod numbered;
mod record;
mod side;
mod transport;
mod typed;

use std::hint::black_box;

use runtime::point;

use record::Durability;
use transport::Part;

type Failure = Box<dyn std::error::Error>;

/// Runs the measured part of a path. No other function may have this word in its name.
#[inline(never)]
fn measured<T>(work: impl FnOnce() -> T) -> T {
    black_box(work())
}

/// Runs a part of a path. Callgrind counts it if `is_measured` is set.
fn run<T>(is_measured: bool, work: impl FnOnce() -> T) -> T {
    if is_measured { measured(work) } else { work() }
}

fn main() -> Result<(), Failure> {
    if point::ARE_BUILT_IN {
        return Err("this program contains fault-injection hooks: build only this package".into());
    }
    let path = std::env::args().nth(1).unwrap_or_default();
    let messages = match path.as_str() {
        "ipc-offer" => transport::ipc(Part::Offer),
        "ipc-offer-batch" => transport::ipc(Part::OfferBatch),
        "ipc-poll" => transport::ipc(Part::Poll),
        "udp-send" => transport::udp(Part::Send),
        "udp-receive" => transport::udp(Part::Receive),
        "archive-record" => record::record(Durability::Unsynced),
        "archive-sync" => record::record(Durability::Safe),
        "numbered-request" => numbered::requests(),
        "typed-command" => typed::transfers(1),
        "typed-batch" => typed::transfers(1_000),
        "consensus-commit" => commit::commit(),
        _ => Err(format!("{path}: unknown path").into()),
    }?;
    println!("messages {messages}");
    Ok(())
}
