//! The service of these tests: a counter.

use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, Query, QueryError,
    SnapshotWriter, Step,
};

/// Each numbered message adds 1, and is answered with the new value. An empty query reads the
/// value. Other queries select special cases.
#[derive(Default)]
pub(crate) struct Counter {
    value: u64,
    deduplication: Deduplication,
    pub(crate) is_without_queries: bool,
}

impl ClusteredService for Counter {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, _: &[u8]) {
        cluster.fail("no snapshot is taken here");
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let answer = match self.deduplication.admit(message) {
            Admission::Execute { header, .. } => {
                self.value += 1;
                self.deduplication.answer(header, &self.value.to_le_bytes())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session.unwrap(), answer);
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        match query.message() {
            _ if self.is_without_queries => return Err(QueryError::Unsupported),
            b"" => answer.extend(self.value.to_le_bytes()),
            b"principal" => answer.extend(query.principal()),
            b"too much" => answer.resize(1 << 20, 0),
            b"refuse" => return Err(QueryError::Refused("no such account".to_string())),
            b"panic" => panic!("a bug in the service"),
            other => answer.extend(other),
        }
        Ok(())
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}
