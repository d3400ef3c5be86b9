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

mod archive;
mod config;
mod container;
pub mod disk;
mod feed;
pub mod fingerprints;
mod hash;
mod host;
mod interface;
mod link;
mod panics;
pub mod snapshot;
mod state;
mod tables;
mod tools;

pub use interface::cluster::library;
pub use interface::{cluster, managed, query, requests, service};
pub use state::{deduplication, outbox};
pub use tools::{replay, testing, trace};

pub use cluster::{Cluster, EventTooLong, SendError};
pub use cluster_client::FeedPlace;
pub use config::Config;
pub use container::Container;
pub use container::mark::MarkFileError;
pub use container::service_client::ServiceClient;
pub use deduplication::{Admission, Deduplication, DeduplicationLimits};
pub use hash::StateHasher;
pub use interface::message_claim::MessageClaim;
pub use interface::query::{Query, QueryError};
pub use interface::timeline::Timeline;
pub use interface::trace::Payload;
pub use outbox::{Outbox, OutboxError, OutboxLimits};
pub use service::{ClusterSessionId, ClusteredService, LeadershipTerm, TimerId};
pub use snapshot::{SnapshotWriter, Step};
pub use state::timers::Timers;
pub use wire::cluster::{CloseReason, Role, TimeUnit};
