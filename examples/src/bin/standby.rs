//! A program that reads the state of its service on a standby (docs/operating/standby.md). The
//! service counts messages, and another thread prints the count whenever it has changed. The same
//! program runs as a member and as its standby:
//!
//! ```text
//! cargo run -p coracle-examples --bin standby -- examples/node.toml
//! cargo run -p coracle-examples --bin standby -- examples/standby.toml --standby 127.0.0.1:20003
//! cargo run -p coracle-examples --bin client -- 0=127.0.0.1:20002 one two three
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // A program may use threads, and print.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};

/// Only the service changes the count. The count publishes no other data, so all accesses are
/// relaxed. A larger state would be behind a lock that readers hold only briefly.
struct Tally(Arc<AtomicU64>);

impl ClusteredService for Tally {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        match message.try_into() {
            Ok(count) => self.0.store(u64::from_le_bytes(count), Ordering::Relaxed),
            Err(_) => cluster.fail("the snapshot is not a count"),
        }
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.0.fetch_add(1, Ordering::Relaxed);
        if let Some(session) = session {
            // Only the leader sends the answer. On followers and standbys this call does nothing.
            let _ = cluster.send(session, message);
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(&self.0.load(Ordering::Relaxed).to_le_bytes());
        Step::Done
    }
}

fn print_changes(count: &AtomicU64) {
    let mut printed = 0;
    loop {
        let present = count.load(Ordering::Relaxed);
        if present != printed {
            println!("{present} messages");
            printed = present;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn main() -> ExitCode {
    let count = Arc::new(AtomicU64::new(0));
    let shared = Arc::clone(&count);
    std::thread::spawn(move || print_changes(&shared));
    coracle::run_service(|| Box::new(Tally(count)))
}
