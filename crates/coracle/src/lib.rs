//! Runs your service on several servers, so that it continues when one of them fails. All of them
//! execute the same log of messages, which Raft replicates. Compatible with Aeron 1.47.
//!
//! # A service and its client
//!
//! This program is a member of a cluster. Start it on three hosts, each with a
//! [configuration file](NodeOptions) that has `directory`, `member_id` and `hosts`:
//!
//! ```no_run
//! use coracle::typed::{Client, ClientError, Context, QueryContext, Service, State, Table};
//!
//! #[derive(Default, State)]
//! pub struct Visits(Table<String, u64>);
//!
//! impl Service for Visits {
//!     type Command = String;
//!     type Query = String;
//!     type Answer = u64;
//!
//!     fn execute(&mut self, _: &mut Context<'_, Self>, name: String) -> u64 {
//!         self.0.update_or_default(name, |visits| { *visits += 1; *visits })
//!     }
//!
//!     fn query(&self, _: &QueryContext<'_>, name: String) -> u64 {
//!         self.0.get(&name).copied().unwrap_or(0)
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     coracle::typed::run::<Visits>()
//! }
//!
//! // A client finds the leader, and the next one after a failure. Each command is executed once.
//! fn visit() -> Result<u64, ClientError> {
//!     Client::<Visits>::connect("host1,host2,host3")?.execute(&"world".into())
//! }
//! ```
//!
//! # What you need
//!
//! | to | use |
//! |---|---|
//! | write a service and its client | [`typed`] |
//! | handle the bytes yourself | [`service::ClusteredService`], and the rest of [`service`] |
//! | test it on a simulated cluster under faults | the module `testkit` |
//! | run it | [`run_service`], [`run_services`] or [`ServiceProgram`] as `main`; [`run_service_container`] beside a node in another process |
//! | embed a node in a larger program | [`NodeConfiguration`], [`Node`], [`ServiceContainer`]. Its events go to `tracing` |
//! | send requests and queries, blocking or async | [`ClusterConnection`], [`ConnectOptions`]; [`ClusterSession`] for a plain session as in Aeron |
//! | watch and control a member | [`monitor`], [`cluster_control`], [`backup`] |
//! | publish and subscribe without a cluster | [`Driver`], [`Client`], [`prelude`] |
//! | record and replay streams | [`Archive`], [`ArchiveSession`] |
//!
//! The crates below this one are re-exported by their names without the prefix `coracle-`. They
//! have the options of each part, such as [`driver::Config`], and run agents on your own threads.
//!
//! # Cargo features
//!
//! | feature | adds |
//! |---|---|
//! | `gateway`, the default | the module `gateway`: HTTP, WebSocket and TLS |
//! | `node`, the default | nothing: services and nodes are always there |
//! | `testkit` | the module `testkit`, for `[dev-dependencies]` |
//!
//! A program that is only a client can depend on `coracle-connection` instead, which is
//! [`connection`] alone.

// Layer 7 of ARCHITECTURE.md: the library that programs import.

#![forbid(unsafe_code)]

pub mod backup;
mod blocking;
#[cfg(feature = "gateway")]
pub mod gateway;
mod inspect;
pub mod monitor;
mod options;
#[doc(hidden)]
pub mod path_mtu;
#[cfg(test)]
mod reference;
#[doc(hidden)]
pub mod replay;
mod run;
pub mod typed;

pub use blocking::cluster_session::{ClusterSession, ClusterSessionError};
pub use blocking::wait::Wait;
#[doc(inline)]
pub use cluster_client::{FeedError, FeedEvent, FeedPlace, TableCopy};
#[doc(inline)]
pub use connection;
#[doc(inline)]
pub use connection::{ClusterConnection, ConnectOptions, ConnectionError, ReportCursor};
#[doc(inline)]
pub use driver::config::Encryption;
pub use run::client_thread::{Client, ClientStartError};
pub use run::driver_threads::{Driver, DriverStartError};
#[cfg(feature = "testkit")]
#[doc(inline)]
pub use service_test as testkit;
pub use {
    blocking::archive_session::{ArchiveSession, ArchiveSessionError},
    inspect::cluster_control,
    options::node_configuration::NodeConfiguration,
    options::node_options::{NodeOptions, NodeOptionsError},
    options::properties,
    run::archive_thread::{Archive, ArchiveStartError, ArchiveThreadOptions},
    run::node_threads::{Node, NodeStartError, run_service, run_services},
    run::service_container::{ServiceContainer, ServiceStartError, run_service_container},
    run::service_program::ServiceProgram,
};

// The lower layers, and what only the program `coracle` needs.
#[doc(hidden)]
pub use {archive, archive_client, cluster, cluster_service, consensus, node};
#[doc(hidden)]
pub use {client, cluster_client, driver, inspect::directory, memory, os, runtime, security, wire};

#[allow(deprecated)] // For programs that use the earlier name.
#[doc(hidden)]
pub use options::{
    backup_configuration::{BackupConfiguration, BackupFlags},
    directory_warning::{directory_warning, unused_options_warning},
    flags, keys,
    node_configuration::exposed_secret,
    node_options,
    own_name::own_name_warning,
    port_warning::port_warning,
    snapshots::growth_warning,
};

/// Everything that is needed to write a service.
pub mod service {
    pub use cluster_service::cluster::GaugeId;
    pub use cluster_service::snapshot::{InvalidRecord, encode_words, split_words};
    pub use cluster_service::{
        Admission, CloseReason, Cluster, ClusterSessionId, ClusteredService, Deduplication,
        DeduplicationLimits, EventTooLong, LeadershipTerm, MessageClaim, Outbox, OutboxError,
        OutboxLimits, Payload, Query, QueryError, Role, SendError, SnapshotWriter, StateHasher,
        Step, TimerId, Timers,
    };
    pub use runtime::{Nanos, Now, Work};
}

/// What most programs need, such as this one, which publishes and subscribes:
///
/// ```no_run
/// use coracle::prelude::*;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let driver = Driver::launch(coracle::driver::Config::default())?;
/// let client = Client::connect(coracle::client::Config::default())?;
/// let mut subscription = client.add_subscription("aeron:ipc", StreamId(10)).wait()?;
/// let publication = client.add_publication("aeron:ipc", StreamId(10)).wait()?;
/// match publication.offer(b"hello") {
///     Ok(position) => println!("the stream is at {}", position.0),
///     Err(OfferError::BackPressured | OfferError::AdminAction) => println!("offer again"),
///     Err(error) => return Err(error.into()),
/// }
/// subscription.poll(10, |fragment| println!("{:?}", fragment.payload()));
/// client.close();
/// driver.close()?;
/// # Ok(())
/// # }
/// ```
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::service::ClusteredService;
    #[doc(no_inline)]
    pub use crate::{Client, ClusterConnection, Driver, Wait};
    pub use client::{
        Action, AddError, ClientEvent, ExclusivePublication, Fragment, FragmentAssembler, Image,
        ImageEvent, OfferError, Pending, Publication, Subscription,
    };
    pub use wire::position::{Position, SessionId, StreamId};
}
