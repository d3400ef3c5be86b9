//! [`streams`]: groups the position counters of a driver by publication and image.

use std::collections::BTreeMap;

use serde::Serialize;
use wire::counters::CounterTypeId;

use super::counters::Counters;
use crate::inspect::directory::DriverDirectory;

/// How the messages of a stream pass through a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StreamKind {
    /// A publication in shared memory.
    Ipc,
    /// A publication that the driver sends over UDP.
    Sent,
    /// An image that the driver receives over UDP.
    Received,
}

impl StreamKind {
    /// The name in JSON objects and in the labels of metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ipc => "ipc",
            Self::Sent => "sent",
            Self::Received => "received",
        }
    }
}

/// A publication or an image, with its positions in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[allow(missing_docs)] // Fields without a comment have their usual meaning in Aeron.
pub struct Stream {
    pub kind: StreamKind,
    pub stream_id: i32,
    pub session_id: i32,
    pub registration_id: i64,
    pub channel: String,
    /// The highest position that was published or received.
    pub position: i64,
    /// Position up to which the publisher may write; `None` for an image.
    pub publisher_limit: Option<i64>,
    /// Position up to which the driver has sent; only for [`StreamKind::Sent`].
    pub sender_position: Option<i64>,
    /// Position up to which the driver has received without gaps; only for an image.
    pub receiver_position: Option<i64>,
    /// The subscribers on this driver, including spies.
    pub subscribers: Vec<Subscriber>,
    /// How far the slowest reader is behind `position`. Readers are the sender and the subscribers.
    pub backlog_bytes: i64,
}

/// A subscription that reads a [`Stream`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Subscriber {
    /// Id of the driver's client that has the subscription.
    pub client_id: i64,
    /// Position up to which the subscriber has read.
    pub position: i64,
}

/// The publications and images of a driver, ordered by stream id.
#[must_use]
pub fn streams(driver: &DriverDirectory) -> Vec<Stream> {
    streams_of(&Counters(driver.counters().records().collect()))
}

pub(super) fn streams_of(counters: &Counters) -> Vec<Stream> {
    let by_registration = |type_id| -> BTreeMap<i64, i64> {
        counters.of_streams(type_id).map(|(key, it)| (key.registration_id, it.value)).collect()
    };
    let limits = by_registration(CounterTypeId::PUBLISHER_LIMIT);
    let sent = by_registration(CounterTypeId::SENDER_POSITION);
    let received = by_registration(CounterTypeId::RECEIVER_POSITION);
    let mut subscribers: BTreeMap<i64, Vec<Subscriber>> = BTreeMap::new();
    for record in counters.of_type(CounterTypeId::SUBSCRIBER_POSITION) {
        // The reference id is the registration id of the publication or image.
        let subscriber = Subscriber { client_id: record.owner_id, position: record.value };
        subscribers.entry(record.reference_id).or_default().push(subscriber);
    }
    let publications = counters.of_streams(CounterTypeId::PUBLISHER_POSITION);
    let images = counters.of_streams(CounterTypeId::RECEIVER_HWM);
    let streams = publications.chain(images).map(|(key, record)| {
        let id = key.registration_id;
        let sender_position = sent.get(&id).copied();
        let subscribers = subscribers.remove(&id).unwrap_or_default();
        let readers = || subscribers.iter().map(|it| it.position).chain(sender_position);
        // The driver updates a publisher's position only from time to time, so the sender and the
        // subscribers can be ahead of that counter.
        let position = readers().fold(record.value, i64::max);
        Stream {
            kind: match (record.type_id, sender_position) {
                (CounterTypeId::RECEIVER_HWM, _) => StreamKind::Received,
                (_, Some(_)) => StreamKind::Sent,
                (_, None) => StreamKind::Ipc,
            },
            stream_id: key.stream_id.0,
            session_id: key.session_id.0,
            registration_id: id,
            channel: channel_in(&record.label).to_string(),
            position,
            publisher_limit: limits.get(&id).copied(),
            sender_position,
            receiver_position: received.get(&id).copied(),
            backlog_bytes: position.saturating_sub(readers().min().unwrap_or(position)),
            subscribers,
        }
    });
    let mut streams: Vec<Stream> = streams.collect();
    streams.sort_by_key(|stream| (stream.stream_id, stream.registration_id));
    streams
}

/// The channel in a label of the form `name: registrationId sessionId streamId channel`.
fn channel_in(label: &str) -> &str {
    label.split_once(": ").and_then(|(_, rest)| rest.splitn(4, ' ').nth(3)).unwrap_or_default()
}

#[cfg(test)]
pub(super) mod tests {
    use memory::counters::CounterRecord;

    use super::super::counters::test_record;
    use super::*;

    /// A counter of the publication or image with this registration id. Its stream has the same id.
    pub(in crate::monitor) fn record(type_id: CounterTypeId, id: i32, value: i64) -> CounterRecord {
        let key = [&i64::from(id).to_le_bytes()[..], &[0; 4], &id.to_le_bytes()].concat();
        let label = format!("name (exclusive): {id} 0 {id} aeron:udp?alias=a b");
        CounterRecord { reference_id: id.into(), ..test_record(type_id.0, &key, &label, value) }
    }

    #[test]
    fn the_backlog_is_that_of_the_slowest_reader() {
        let streams = streams_of(&Counters(vec![
            record(CounterTypeId::PUBLISHER_POSITION, 1, 1000),
            record(CounterTypeId::SENDER_POSITION, 1, 900),
            record(CounterTypeId::RECEIVER_HWM, 2, 500),
            record(CounterTypeId::SUBSCRIBER_POSITION, 2, 500),
            record(CounterTypeId::SUBSCRIBER_POSITION, 2, 200),
            record(CounterTypeId::PUBLISHER_POSITION, 3, 64),
            record(CounterTypeId::SUBSCRIBER_POSITION, 3, 128),
        ]));
        let found: Vec<_> =
            streams.iter().map(|it| (it.kind.name(), it.position, it.backlog_bytes)).collect();
        assert_eq!(found, [("sent", 1000, 100), ("received", 500, 300), ("ipc", 128, 0)]);
        assert_eq!(streams[0].channel, "aeron:udp?alias=a b");
    }
}
