//! [`ClusterConnection`]: a client of a cluster that needs only the names of the members.
//! docs/bytes/client.md is its manual. The crate `coracle` calls this one `connection`.
//!
//! A worker thread does all I/O, so the futures of this crate work with every async runtime.

// Layer 7 of ARCHITECTURE.md: the public API for programs that are only clients.

#![forbid(unsafe_code)]

#[doc(inline)]
pub use connection::{
    ClusterConnection, ConnectOptions, ConnectionError, ConnectionStatus, DriverChoice, Encryption,
    FeedError, FeedEvent, FeedPlace, FeedSubscription, InvalidCursor, LateAnswer, LogIdentity,
    PendingAnswer, PendingQuery, Received, ReportCursor, ReportError, SubscribeOptions, TableCopy,
};
