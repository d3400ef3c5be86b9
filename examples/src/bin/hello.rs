//! The service of the README: it greets each message, exactly once. `hello_client` is its client.
//!
//! ```text
//! cargo run -p coracle-examples --bin hello -- examples/node.toml
//! cargo run -p coracle-examples --bin hello_client -- 127.0.0.1:20002
//! ```

use std::process::ExitCode;

use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, SnapshotWriter, Step,
};

#[derive(Default)]
struct Hello(Deduplication);

impl ClusteredService for Hello {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let answer = match self.0.admit_numbered(cluster, message) {
            Admission::Execute { header, payload } => {
                self.0.answer(header, &[b"hello, ", payload].concat())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        // A client that does not get the answer sends its message again.
        let _ = session.map(|session| cluster.send(session, answer));
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        self.0.records().for_each(|record| writer.write(&record));
        Step::Done
    }

    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, record: &[u8]) {
        if let Err(error) = self.0.restore(record) {
            cluster.fail(error.to_string());
        }
    }
}

fn main() -> ExitCode {
    coracle::run_service(|| Box::<Hello>::default())
}
