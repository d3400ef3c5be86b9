//! A service with state, a timer and snapshots. It counts messages and answers each one with the
//! count. It also sends the count to all clients once per second.
//!
//! ```text
//! cargo run -p coracle-examples --bin counter -- examples/node.toml
//! cargo run -p coracle-examples --bin client -- 0=127.0.0.1:20002 one two three
//! cargo run -- snapshot examples/node.toml
//! ```

use std::collections::BTreeSet;
use std::process::ExitCode;

use coracle::service::{
    CloseReason, Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step, TimerId,
};

/// The only timer. It is scheduled while sessions are open.
const TICK: TimerId = TimerId(1);
/// Interval of the timer in units of [`Cluster::time`]. By default these are milliseconds.
const INTERVAL: i64 = 1_000;

/// The state of the service. It must be equal on all members, so it depends only on the log: the
/// service uses no clock, no random numbers and no files.
#[derive(Default)]
struct Counter {
    messages: u64,
    sessions: BTreeSet<ClusterSessionId>,
}

impl Counter {
    fn send_count(&self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        let text = format!("{} messages at {}", self.messages, cluster.time());
        // Sending fails if the client has disconnected or reads too slowly. The client then does
        // not get this count. The state must not depend on this error, which occurs only on the
        // leader.
        let _ = cluster.send(session, text.as_bytes());
    }
}

impl ClusteredService for Counter {
    /// The first message of a snapshot holds the count. Each further one holds a session id.
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        match (message.split_first(), message.len()) {
            (Some((b'c', count)), 9) => self.messages = number(count),
            (Some((b's', id)), 9) => {
                self.sessions.insert(ClusterSessionId(number(id).cast_signed()));
            }
            _ => cluster.fail("the snapshot is not that of a counter"),
        }
    }

    fn on_session_open(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        if self.sessions.is_empty() {
            cluster.schedule_timer(TICK, cluster.time() + INTERVAL);
        }
        self.sessions.insert(session);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        _message: &[u8],
    ) {
        self.messages += 1;
        if let Some(session) = session {
            self.send_count(cluster, session);
        }
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        _reason: CloseReason,
    ) {
        self.sessions.remove(&session);
        if self.sessions.is_empty() {
            cluster.cancel_timer(TICK);
        }
    }

    /// Sends the count, and schedules the timer again. The snapshot of this service does not
    /// contain the timer, because the consensus module saves all timers in its own snapshot.
    fn on_timer(&mut self, cluster: &mut Cluster<'_>, _timer: TimerId) {
        for &session in &self.sessions {
            self.send_count(cluster, session);
        }
        if !self.sessions.is_empty() {
            cluster.schedule_timer(TICK, cluster.time() + INTERVAL);
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(&message(b'c', self.messages));
        for session in &self.sessions {
            writer.write(&message(b's', session.0.cast_unsigned()));
        }
        Step::Done
    }
}

/// A message of a snapshot: its kind, then the value as a little-endian number.
fn message(kind: u8, value: u64) -> [u8; 9] {
    let mut bytes = [kind; 9];
    bytes[1..].copy_from_slice(&value.to_le_bytes());
    bytes
}

/// Reads a little-endian number.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte))
}

fn main() -> ExitCode {
    coracle::run_service(|| Box::<Counter>::default())
}
