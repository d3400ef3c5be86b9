//! The service of a process on the directory of another history. It reports nothing to the test.

use cluster_service::{Cluster, ClusterSessionId, ClusteredService, Outbox, SnapshotWriter, Step};

use super::service::{OUTBOX_RECORD, chain_hash_in};

/// Accepts any snapshot and any log. After a snapshot of the main service it has the state hash of
/// that service, because the container compares it.
#[derive(Default)]
pub(super) struct StrayService {
    has_state_hash: bool,
    /// From the first record of the snapshot.
    chain_hash: Option<u64>,
    outbox: Outbox,
}

impl StrayService {
    pub(super) fn new(has_state_hash: bool) -> Self {
        Self { has_state_hash, ..Self::default() }
    }
}

impl ClusteredService for StrayService {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, record: &[u8]) {
        self.chain_hash = self.chain_hash.or_else(|| chain_hash_in(record));
        if let Some(Err(error)) =
            record.strip_prefix(OUTBOX_RECORD).map(|it| self.outbox.restore(it))
        {
            cluster.fail(error.to_string());
        }
    }

    fn on_session_message(&mut self, _: &mut Cluster<'_>, _: Option<ClusterSessionId>, _: &[u8]) {}

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    fn state_hash(&self) -> Option<u64> {
        self.has_state_hash.then(|| self.chain_hash.unwrap_or(0) ^ self.outbox.state_hash())
    }
}
