//! Services that consist only of their types and rules, and their clients. The
//! [front page](crate) has an example, and docs/services/typed.md is the manual.
//!
//! State is made of [`Table`]s, [`Timers`] and [`Data`]:
//!
//! ```
//! # use coracle::typed::{Data, State, Table};
//! #[derive(serde::Serialize, serde::Deserialize, Data)]
//! struct User(std::collections::BTreeSet<String>);
//!
//! #[derive(Default, State)]
//! struct Users(Table<u64, User>);
//! ```
//!
//! A type whose order depends on chance does not compile, at any depth:
//!
//! ```compile_fail,E0277
//! #[derive(serde::Serialize, serde::Deserialize, coracle::typed::Data)]
//! struct User(std::collections::HashSet<String>);
//! ```
//! ```compile_fail,E0277
//! #[derive(Default, coracle::typed::State)]
//! struct Users(std::collections::HashMap<u64, String>);
//! ```
//!
//! Nor does a variant that serde could never read:
//!
//! ```compile_fail,E0080
//! #[derive(serde::Serialize, serde::Deserialize, coracle::typed::Data)]
//! struct OrderId(u64);
//!
//! #[derive(serde::Serialize, serde::Deserialize, coracle::typed::Data)]
//! #[serde(tag = "op")]
//! enum Command { Cancel(OrderId) }
//! ```

mod client;
mod messages;
mod subscription;

use std::process::ExitCode;

pub use client::{Client, ClientError, Pending};
pub use cluster_service::{EventTooLong, OutboxError};
pub use derive::{Data, DiskKey, State};
pub use messages::Messages;
pub use subscription::Subscription;
pub use typed::{
    Codec, Conflict, ConnectionId, Context, Data, Digits, Disconnect, DisconnectCause, Disconnects,
    DiskIndexes, DiskKey, DiskLookup, DiskTable, EventCodec, Events, HashRows, HashTable, Import,
    Index, IndexedTable, Indexes, KeyWriter, Lookahead, Lookup, OnDisconnect, OnTimer, Options,
    Page, PlainCodec, PlainEvents, PlainMessages, Previous, QueryAnswerOf, QueryContext, QueryOf,
    Question, Refusal, Reports, Rows, Service, State, Table, TestService, Timers, Timestamp, Topic,
    Typed, WithAnswer,
};
#[doc(hidden)]
pub use typed::{Field, Part, derived};

/// The `main` function of a member that runs `S`. It takes the arguments of
/// [`run_service`](crate::run_service).
pub fn run<S: Service>() -> ExitCode {
    host::run_typed_service(|| Box::<Typed<S>>::default())
}
