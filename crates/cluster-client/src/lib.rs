//! Layer 5 of ARCHITECTURE.md: sessions with a cluster, and messages that are executed exactly
//! once.
//!
//! A [`ClusterClient`] keeps one session with a Coracle or Aeron cluster. It connects to the
//! leader, and to each new leader. A message that is in flight while the leader changes may be
//! lost, or may be executed although its answer is lost.
//!
//! [`ExactlyOnce`] gives each message a number, and resends the message until it is answered. If
//! the session is lost, `ExactlyOnce` opens a new one. A service that uses `Deduplication`, of the
//! crate `cluster-service`, then executes each message once.
//!
//! Neither type blocks: the caller calls `do_work` and `poll` in a loop. [`QueryClient`] reads the
//! state of a service from any member, without a message in the log.
//!
//! ```text
//! offer --> ingress publication --> consensus module of the leader
//! poll  <-- egress subscription <-- consensus module and services of the leader
//! ```

#![forbid(unsafe_code)]

mod client;
mod config;
mod connect;
mod credentials;
mod egress;
mod endpoints;
mod error;
mod exactly_once;
mod feed;
mod greeting;
mod ingress;
mod ingress_claim;
mod kept_session;
pub mod numbered;
pub mod operator;
mod query;
pub mod reports;
mod session;
pub mod session_loop;
mod subscriber;
mod table_copy;
mod transport;

pub use client::{ClusterClient, allows_batches, sharing_endpoints};
pub use config::Config;
pub use connect::ASK_INTERVAL;
pub use credentials::{Credentials, FixedCredentials, NoCredentials};
pub use egress::EgressEvent;
pub use endpoints::{AnnouncedEndpoints, EndpointsError};
pub use error::{OfferError, SessionError};
pub use exactly_once::{ExactlyOnce, ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions};
pub use feed::{FeedError, FeedEvent, FeedPlace, event_with, place_at, query_with_topics};
pub use ingress_claim::IngressClaim;
pub use kept_session::{KeptSession, SnapshotAnswer};
pub use numbered::SubmitError;
pub use query::{
    QueryAnswer, QueryClient, QueryFailure, QueryOptions, heard_at, queries_sharing_endpoints,
};
pub use session::patience::INGRESS_PATIENCE_MAX;
pub use subscriber::Subscriber;
pub use table_copy::TableCopy;
pub use transport::Transport;
pub use wire::cluster::egress::AdminResponseCode;
pub use wire::cluster::identity::LogIdentity;
