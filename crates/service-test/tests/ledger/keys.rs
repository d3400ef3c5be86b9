//! Idempotency keys age by running time, which the instances without a cluster must share.

use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, SnapshotWriter, Step,
};
use coracle_service_test::{Fault, Simulation};
use wire::numbered::envelope::Envelope;

#[derive(Default)]
struct Keyed(Deduplication);

impl ClusteredService for Keyed {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else { return };
        let answer = match self.0.admit_from(cluster, session, message) {
            Admission::Execute { header, payload } => self.0.answer(header, payload),
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session, answer);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        self.0.records().for_each(|record| writer.write(&record));
        Step::Done
    }

    fn on_snapshot(&mut self, _: &mut Cluster<'_>, record: &[u8]) {
        self.0.restore(record).unwrap();
    }

    fn accepts_callers(&self) -> bool {
        true
    }
}

#[test]
fn a_service_with_keys_passes_although_the_cluster_has_outages() {
    let simulation = Simulation::new(Keyed::default).exactly_once().messages(|rng| {
        let key = rng.below(1_000).to_le_bytes();
        Envelope { caller: b"", key: &key, payload: b"pay" }.encode().unwrap()
    });
    let summary = simulation.faults(&[Fault::PowerCut]).message_count(40).seeds(2).run();
    assert!(summary.elections > summary.seeds);
}
