//! Runs the service of another program over a recorded log: the two sides of `coracle replay`
//! (docs/services/replay.md).
//!
//! ```text
//! coracle replay: reads the recordings -> Worker ==socket==> PROGRAM --replay-worker: serve
//! ```
//!
//! [`run_service`](crate::run_service) calls [`serve`] if the program's only argument is
//! [`WORKER_FLAG`]. Requests and replies both use the socket, which is the program's standard
//! input. So the service can write to standard output without disturbing the protocol.

pub mod protocol;
mod server;

pub use cluster_service::replay::ReplayStart;
pub use protocol::{Batch, EventText, RulesState, StateText};
pub use server::{serve, serve_only};

/// The argument with which `coracle replay` starts a program.
pub const WORKER_FLAG: &str = "--replay-worker";

/// Whether `coracle replay` has started this process. A program with its own `main` function then
/// calls [`serve`] instead of starting a node.
#[must_use]
pub fn is_requested() -> bool {
    std::env::args_os().skip(1).eq([WORKER_FLAG])
}

/// The variables with which a program gets the folder of its tables on disk, and one for new files.
pub const TABLE_FOLDERS: [&str; 2] = ["CORACLE_REPLAY_TABLES", "CORACLE_REPLAY_SCRATCH"];
