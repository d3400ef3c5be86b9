//! Layer 5 of ARCHITECTURE.md: the interface of services, and the container that runs one.
//!
//! A service is a [`ClusteredService`]: a state machine whose only input is the log, so that its
//! state is equal on all members. Each of its methods receives a [`Cluster`], the handle to send
//! messages and set timers. [`testing::TestCluster`] runs a service without a cluster.
//!
//! A [`Container`] runs a service on a member. It reads the log up to the commit position, sends
//! the service's messages to clients if the member leads, and stores snapshots in the archive of
//! the node. The consensus module may be that of Coracle or Aeron. Container and module exchange
//! messages on two streams, and the container reads two counters of the module.

#![forbid(unsafe_code)]

mod active;
pub mod cluster;
mod config;
mod container;
mod counters;
pub mod deduplication;
mod event_log;
mod feed;
mod host;
mod link;
mod log_reader;
#[doc(hidden)]
pub mod managed;
mod mark;
mod message_claim;
pub mod outbox;
mod progress_limit;
mod query;
mod query_link;
pub mod replay;
pub mod requests;
pub mod service;
mod service_client;
mod session;
pub mod snapshot;
mod snapshot_archive;
mod snapshot_pieces;
mod snapshot_records;
mod snapshot_task;
mod state_hash;
#[cfg(test)]
mod test_handle;
pub mod testing;
mod timers;
pub mod trace;

pub use cluster::{Cluster, EventTooLong, SendError};
pub use config::Config;
pub use container::{Container, RESTART_NEEDED};
pub use deduplication::{Admission, Deduplication, DeduplicationLimits};
pub use mark::MarkFileError;
pub use message_claim::MessageClaim;
pub use outbox::{Outbox, OutboxError, OutboxLimits};
pub use query::{Query, QueryError};
pub use service::{ClusterSessionId, ClusteredService, LeadershipTerm, Step, TimerId};
pub use service_client::ServiceClient;
pub use snapshot::SnapshotWriter;
pub use state_hash::StateHasher;
pub use timers::Timers;
pub use trace::Payload;
pub use wire::cluster::{CloseReason, Role, TimeUnit};
