//! The smallest service: it sends each message back to the client, and has no state.
//!
//! ```text
//! cargo run -p coracle-examples --bin echo -- examples/node.toml
//! cargo run -p coracle-examples --bin client -- 0=127.0.0.1:20002 hello
//! ```

use std::process::ExitCode;

use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};

struct Echo;

impl ClusteredService for Echo {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, _message: &[u8]) {
        cluster.fail("this snapshot has state, but the echo service has none");
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        if let Some(session) = session {
            // Sending fails if the client has disconnected or reads too slowly. The client then
            // gets no answer. The state must not depend on this error, which occurs only on the
            // leader: followers send nothing.
            let _ = cluster.send(session, message);
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

fn main() -> ExitCode {
    coracle::run_service(|| Box::new(Echo))
}
