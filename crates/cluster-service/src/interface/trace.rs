//! What a service describes and what it does, as values for tools.

use wire::cluster::rules::Signal;

use super::service::{ClusterSessionId, TimerId};

/// Bytes in a format of the service: see [`describe`](crate::ClusteredService::describe).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Payload<'a> {
    /// A message of a client, without the header that `ExactlyOnce` adds.
    Request(&'a [u8]),
    /// A message to a client, without the header that `Deduplication` adds.
    Answer(&'a [u8]),
    /// A message that a service has offered to the cluster.
    ServiceMessage(&'a [u8]),
    /// A message of the service's snapshot.
    SnapshotRecord(&'a [u8]),
    /// A query.
    Query(&'a [u8]),
    /// An event of the feed.
    FeedEvent(&'a [u8]),
}

/// Something that a service has done through its [`Cluster`](crate::Cluster).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)] // The methods of `Cluster` explain the variants.
pub enum Output {
    Send(ClusterSessionId, Vec<u8>),
    ScheduleTimer(TimerId, i64),
    CancelTimer(TimerId),
    /// A typed service asks for this entry of the log.
    Propose(Signal),
    CloseSession(ClusterSessionId),
    Offer(Vec<u8>),
    Fail(String),
    Emit(Vec<u8>),
}
