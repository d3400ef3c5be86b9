//! [`EchoService`]: sends each message back to the client, to try out a cluster.
//!
//! Clients may number their messages, so that the service counts each of them once: see
//! docs/concepts/exactly-once.md. The header of a numbered message exists in two versions. The
//! current version has a *mark* and an *epoch*, and the *first version* has neither. The mark is a
//! checksum that distinguishes the header from other bytes. The epoch identifies the process of the
//! client. Each process requests its epoch first, with the message `OpenEpoch`.

use cluster_service::cluster::GaugeId;
use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, Query, QueryError,
    SnapshotWriter, Step,
};
use wire::numbered::{AnswerHeader, AnswerStatus, Marked, OpenEpoch, RequestHeader};

/// Type id of the counter in which the service shows how many messages it has sent back. Aeron
/// reserves the ids below 1000.
pub const GAUGE_TYPE: i32 = 1_200;
/// Label of the counter with the type [`GAUGE_TYPE`].
pub const GAUGE: &str = "echo: messages";

/// Sends each message back to the client. Counts a message with a mark only once, even if it is
/// repeated.
#[derive(Default)]
pub struct EchoService {
    messages: i64,
    deduplication: Deduplication,
    gauge: Option<GaugeId>,
    /// Whether the first record of the snapshot, the message count, was restored.
    is_restored: bool,
}

impl EchoService {
    /// How many messages the service has sent back. Repetitions of a message with a mark do not
    /// count. A repetition of a numbered message without a mark counts only if the answer to that
    /// message is no longer stored.
    #[must_use]
    pub const fn messages(&self) -> i64 {
        self.messages
    }

    fn restore(&mut self, message: &[u8]) -> Result<(), String> {
        if self.is_restored {
            return self.deduplication.restore(message).map_err(|error| error.to_string());
        }
        let count = message.try_into().map_err(|_| "its first record is not the message count")?;
        self.messages = i64::from_le_bytes(count);
        self.is_restored = true;
        Ok(())
    }
}

impl ClusteredService for EchoService {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if let Err(cause) = self.restore(message) {
            cluster.fail(format!("the snapshot of the echo service is damaged: {cause}"));
        }
    }

    fn accepts_batches(&self) -> bool {
        true
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        Some(Box::new(Self::default()))
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        let gauge = cluster.add_gauge(GAUGE_TYPE, GAUGE);
        cluster.set_gauge(gauge, self.messages);
        self.gauge = Some(gauge);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        // Without a session, the message comes from a service and not from a client.
        let Some(session) = session else { return };
        // Results of `send` are ignored: a client without an answer may send its message again.
        let Self { deduplication, messages, gauge, .. } = self;
        let mut count = |cluster: &mut Cluster<'_>| {
            *messages += 1;
            gauge.iter().for_each(|&gauge| cluster.set_gauge(gauge, *messages));
        };
        let is_marked = || {
            Marked::<RequestHeader>::decode(message).is_some()
                || OpenEpoch::decode(message).is_some()
        };
        match deduplication.admit_in(cluster, message) {
            Admission::Execute { header, payload } => {
                count(cluster);
                let _ = cluster.send(session, deduplication.answer(header, payload));
            }
            Admission::Reply(answer) if is_marked() || is_answer_to(answer, message) => {
                let _ = cluster.send(session, answer);
            }
            // The client has already acknowledged the answer to this message.
            Admission::Ignore if is_marked() => {}
            // The message has no number, or it is a numbered message of the first version without a
            // stored answer. The service counts the message and sends it back.
            Admission::Reply(_) | Admission::Ignore => {
                count(cluster);
                // A client of the first version becomes known when it sends message number 1. So a
                // message from an unknown client probably looks numbered only by chance, and is
                // sent back unchanged.
                let is_known = |client| deduplication.is_known(client);
                match RequestHeader::decode_unmarked(message)
                    .filter(|(header, _)| is_known(header.client))
                {
                    Some((header, payload)) => {
                        let _ = cluster.send(session, &unmarked_answer(header, payload));
                    }
                    None => drop(cluster.send(session, message)),
                }
            }
        }
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        answer.extend(query.message());
        Ok(())
    }

    fn take_snapshot(
        &mut self,
        _cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        // A snapshot may take several calls. Each call continues after the last record written.
        let last = writer.last().map(<[u8]>::to_vec).unwrap_or_else(|| {
            let count = self.messages.to_le_bytes();
            writer.write(&count);
            count.to_vec()
        });
        // The first record is the count, and the deduplication records follow. If `last` is the
        // count, `records_after` returns all deduplication records.
        for record in self.deduplication.records_after(&last) {
            if writer.is_full() {
                return Step::More;
            }
            writer.write(&record);
        }
        Step::Done
    }
}

/// The answer to a message that looks like a numbered message of the first version.
///
/// Such messages have no mark, so a message without a number may look like one by chance. Then the
/// client expects it back unchanged. The answer differs from the message only in the third field of
/// the header: in place of `acknowledged`, it has the status `Executed`, which is encoded as 0. So
/// the message comes back unchanged if `acknowledged` is 0.
fn unmarked_answer(header: RequestHeader, payload: &[u8]) -> Vec<u8> {
    let RequestHeader { client, number, .. } = header;
    let answer = AnswerHeader { client, number, status: AnswerStatus::Executed };
    [&answer.encode()[..], payload].concat()
}

/// Whether a stored answer belongs to this message, whose header is of the first version. A message
/// that only looks numbered may have the client and number of an earlier one, but another payload.
fn is_answer_to(answer: &[u8], message: &[u8]) -> bool {
    let unmarked = RequestHeader::decode_unmarked(message);
    unmarked.is_some_and(|(header, payload)| answer == unmarked_answer(header, payload))
}

#[cfg(test)]
mod tests {
    use cluster_service::testing::TestCluster;
    use runtime::random::Rng;
    use wire::numbered::EpochOpened;

    use super::*;

    #[test]
    fn messages_are_echoed_and_a_repeated_numbered_message_is_counted_once() {
        let mut cluster = TestCluster::new(EchoService::default());
        cluster.open(1);
        cluster.message(1, b"plain");
        assert_eq!(cluster.sent.last().unwrap().1, b"plain");
        let header = RequestHeader { client: 9, number: 1, acknowledged: 0 }.encode();
        let message = [&header[..], b"numbered"].concat();
        cluster.message(1, &message);
        cluster.message(1, &message);
        assert_eq!(cluster.sent.len(), 3);
        assert_eq!(cluster.sent[1], cluster.sent[2]);
        assert_eq!(cluster.gauge(GAUGE), Some(2));
    }

    /// Some of the random messages look like numbered messages of the first version.
    #[test]
    fn messages_that_are_not_numbered_are_echoed_unchanged() {
        let mut cluster = TestCluster::new(EchoService::default());
        cluster.open(1);
        let mut rng = Rng::new(1, "echo");
        for round in 0..20_000 {
            let length = usize::try_from(rng.below(64)).unwrap();
            let mut message: Vec<u8> = match rng.below(4) {
                0 => (0..length).map(|_| rng.next_i64().to_le_bytes()[0]).collect(),
                1 => (0..length).map(|_| b'a' + rng.next_i64().to_le_bytes()[0] % 26).collect(),
                2 => {
                    let number = 1 + rng.below(5_000).cast_signed();
                    let acknowledged = number - 1 - rng.below(number.unsigned_abs()).cast_signed();
                    let client = rng.next_i64();
                    RequestHeader { client, number, acknowledged }.encode().to_vec()
                }
                // Looks like messages of one client, with changing numbers and without
                // acknowledgements.
                _ => [7, rng.below(9), 0].into_iter().flat_map(u64::to_le_bytes).collect(),
            };
            message.extend_from_slice(&b"and some more"[..length % 13]);
            cluster.message(1, &message);
            assert_eq!(cluster.sent.last().unwrap().1, message, "{round}");
            assert_eq!(cluster.sent.len(), round + 1);
        }
    }

    #[test]
    fn numbered_messages_with_the_first_header_version_are_answered() {
        let mut cluster = TestCluster::new(EchoService::default());
        cluster.open(1);
        // Each of the last four messages acknowledges all numbers below its own.
        let numbers = [1, 2, 2, 1, 5, 3, 4, 6, 7, 5];
        for (index, number) in numbers.into_iter().enumerate() {
            let acknowledged = if index > 5 { number - 1 } else { 0 };
            let header = RequestHeader { client: 9, number, acknowledged }.encode();
            cluster.message(1, &[&header[..], b"numbered"].concat());
            let answer = AnswerHeader { client: 9, number, status: AnswerStatus::Executed };
            let (_, sent) = cluster.sent.last().unwrap();
            assert_eq!(*sent, [&answer.encode()[..], b"numbered"].concat(), "{number}");
        }
    }

    #[test]
    fn a_repeated_message_is_answered_until_its_answer_is_acknowledged() {
        let mut cluster = TestCluster::new(EchoService::default());
        cluster.open(1);
        cluster.message(1, &OpenEpoch { client: 9, current: 0 }.encode());
        let opened = EpochOpened::decode(&cluster.sent[0].1).unwrap();
        let message = |number, acknowledged| {
            let header = RequestHeader { client: 9, number, acknowledged };
            [&Marked { epoch: opened.epoch, header }.encode()[..], b"numbered"].concat()
        };
        for message in [message(1, 0), message(1, 0), message(2, 1), message(1, 0)] {
            cluster.message(1, &message);
        }
        // The service has sent the epoch, two equal answers to message 1, and the answer to message
        // 2. Message 2 has acknowledged the answer to message 1, so the last repetition gets none.
        assert_eq!(cluster.sent.len(), 4);
        assert_eq!(cluster.sent[1], cluster.sent[2]);
        assert_eq!(cluster.gauge(GAUGE), Some(2));
    }

    #[test]
    fn a_service_restored_from_a_snapshot_still_detects_duplicates() {
        let mut cluster = TestCluster::new(EchoService::default());
        cluster.open(1);
        for number in 1..=3 {
            let header = RequestHeader { client: 9, number, acknowledged: 0 }.encode();
            cluster.message(1, &[&header[..], b"numbered"].concat());
        }
        let snapshot = cluster.snapshot();
        let position = cluster.position();
        let mut restored = TestCluster::restore(EchoService::default(), &snapshot, position);
        assert_eq!(restored.gauge(GAUGE), Some(3));
        assert_eq!(restored.snapshot(), snapshot);
        let header = RequestHeader { client: 9, number: 3, acknowledged: 0 }.encode();
        restored.open(2);
        restored.message(2, &[&header[..], b"numbered"].concat());
        assert_eq!((restored.gauge(GAUGE), restored.sent.len()), (Some(3), 1));
    }
}
