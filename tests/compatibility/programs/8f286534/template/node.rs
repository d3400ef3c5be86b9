//! Runs one member of the cluster: `node member0.toml`.

use std::process::ExitCode;

use service::Ledger;

fn main() -> ExitCode {
    coracle::run_service(|| Box::<Ledger>::default())
}
