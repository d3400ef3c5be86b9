//! The service of Coracle's members in these tests. `java/EchoService.java` does the same for
//! Aeron's members. Each of the two can load snapshots of the other.

use std::collections::BTreeMap;

use cluster_service::cluster::GaugeId;
use cluster_service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};

use crate::content::{Checker, Content, mix};

/// Type id of the gauge with the number of messages that the service has executed.
pub(crate) const EXECUTED: i32 = 1_200;
/// Type id of the gauge with the number of messages that had been executed when the loaded snapshot
/// was taken; 0 without a snapshot.
pub(crate) const RESTORED: i32 = 1_201;
/// Type id of the gauge with a hash of all executed messages.
pub(crate) const HASH: i32 = 1_202;
/// Type id of the gauge with the number of repeated messages since the service started.
pub(crate) const REPEATED: i32 = 1_203;

/// Further messages of a snapshot. The first message of the snapshot contains the whole state, so
/// these messages only make the snapshot longer. They have up to three frames each.
const BALLAST: Content = Content { seed: 31, minimum: 8, maximum: 4_000 };
/// Number of [`BALLAST`] messages in a snapshot.
const BALLAST_COUNT: u64 = 32;

#[derive(Clone, Copy)]
struct Gauges {
    executed: GaugeId,
    hash: GaugeId,
    repeated: GaugeId,
}

/// Sends each message back. Messages are numbered per session, and each is executed once and in
/// order. A repeated message is only sent back, and a message after a missing one is ignored.
#[derive(Default)]
pub(crate) struct Echo {
    executed: i64,
    hash: u64,
    repeated: i64,
    /// Number of the next expected message, by session id.
    next: BTreeMap<i64, u64>,
    /// Checks the [`BALLAST`] messages of the loaded snapshot; `None` without a snapshot.
    restored: Option<Checker>,
    gauges: Option<Gauges>,
}

impl Echo {
    /// Counts a message and adds it to the hash.
    fn execute(&mut self, session: i64, number: u64, message: &[u8]) {
        let add = |sum: u64, byte: &u8| sum.wrapping_mul(31).wrapping_add(u64::from(*byte));
        let sum = message.iter().fold(0, add);
        let so_far = mix(self.hash ^ mix(session.cast_unsigned()) ^ number);
        self.hash = mix(so_far ^ sum);
        self.executed += 1;
        self.next.insert(session, number + 1);
    }

    fn update_gauges(&self, cluster: &mut Cluster<'_>) {
        if let Some(gauges) = self.gauges {
            cluster.set_gauge(gauges.hash, self.hash.cast_signed());
            cluster.set_gauge(gauges.repeated, self.repeated);
            cluster.set_gauge(gauges.executed, self.executed);
        }
    }

    /// Restores the state from the first message of a snapshot: the number of executed messages,
    /// the hash, and for each session its id and next message number. Returns `None` if a part
    /// of the message is missing.
    fn restore(&mut self, message: &[u8]) -> Option<()> {
        let (words, rest) = message.as_chunks::<8>();
        let [executed, hash, sessions @ ..] = words else { return None };
        self.executed = i64::from_le_bytes(*executed);
        self.hash = u64::from_le_bytes(*hash);
        for pair in sessions.chunks(2) {
            let [session, next] = pair else { return None };
            self.next.insert(i64::from_le_bytes(*session), u64::from_le_bytes(*next));
        }
        rest.is_empty().then_some(())
    }
}

impl ClusteredService for Echo {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if let Some(checker) = &mut self.restored {
            if let Err(cause) = checker.check(message) {
                cluster.fail(cause);
            }
            return;
        }
        self.restored = Some(Checker::new(BALLAST));
        if self.restore(message).is_none() {
            cluster.fail("the first message of the snapshot is not the state of this service");
        }
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        if let Some(checker) = &self.restored
            && checker.next_number != BALLAST_COUNT
        {
            cluster.fail(format!(
                "the snapshot has {} further messages, expected {BALLAST_COUNT}",
                checker.next_number
            ));
        }
        let restored = cluster.add_gauge(RESTORED, "interop: restored");
        cluster.set_gauge(restored, self.executed);
        self.gauges = Some(Gauges {
            hash: cluster.add_gauge(HASH, "interop: hash"),
            repeated: cluster.add_gauge(REPEATED, "interop: repeated"),
            executed: cluster.add_gauge(EXECUTED, "interop: executed"),
        });
        self.update_gauges(cluster);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else { return };
        let Some((number, _)) = message.split_first_chunk::<8>() else { return };
        let number = u64::from_le_bytes(*number);
        let expected = self.next.get(&session.0).copied().unwrap_or(0);
        if number > expected {
            return;
        }
        if number < expected {
            self.repeated += 1;
        } else {
            self.execute(session.0, number, message);
        }
        // If the echo cannot be sent at once, the client sends the message again.
        let _ = cluster.send(session, message);
        self.update_gauges(cluster);
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: cluster_service::CloseReason,
    ) {
        let _ = (cluster, reason);
        self.next.remove(&session.0);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        let mut message = Vec::new();
        message.extend_from_slice(&self.executed.to_le_bytes());
        message.extend_from_slice(&self.hash.to_le_bytes());
        for (session, next) in &self.next {
            message.extend_from_slice(&session.to_le_bytes());
            message.extend_from_slice(&next.to_le_bytes());
        }
        writer.write(&message);
        for index in 0..BALLAST_COUNT {
            BALLAST.write(index, &mut message);
            writer.write(&message);
        }
        Step::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_service_has_the_state_of_the_snapshot() {
        let mut echo = Echo::default();
        echo.execute(3, 0, b"12345678");
        let mut message = [echo.executed.to_le_bytes(), echo.hash.to_le_bytes()].concat();
        message.extend([3_i64.to_le_bytes(), 1_i64.to_le_bytes()].concat());
        let mut other = Echo::default();
        assert_eq!(other.restore(&message), Some(()));
        assert_eq!((other.executed, other.hash), (echo.executed, echo.hash));
        assert_eq!(other.next, echo.next);
        assert_eq!(Echo::default().restore(&message[..12]), None);
    }
}
