//! Layer 6 of ARCHITECTURE.md: services that consist only of their types and rules.
//!
//! Programs use this crate as `coracle::typed`. A user writes a [`Service`], and [`Typed`] makes a
//! `ClusteredService` of it. docs/internals/typed.md has the formats.

#![forbid(unsafe_code)]

mod codec;
mod context;
mod data;
pub mod derived;
mod runner;
mod service;
mod state;
mod testing;
#[cfg(test)]
mod tests;

// The derived code names `::coracle::typed`.
extern crate self as coracle;
use crate as typed;

pub use codec::messages::decode_data;
pub use codec::{
    Codec, DESCRIBE_TYPES, EXPLAIN_COMMAND, EXPLAIN_QUERY, Refusal, decode, encode_request,
};
pub use context::connection::ConnectionId;
pub use context::options::Options;
pub use context::timestamp::Timestamp;
pub use context::{
    Context, EventCodec, Events, OnTimer, QueryContext, Reports, decode_event, try_random_bytes,
};
pub use data::Data;
pub use data::digits::Digits;
pub use runner::{Typed, outbox_of, running};
pub use service::declared::has_disconnects;
pub use service::plain::{PlainCodec, PlainEvents, PlainMessages};
pub use service::question::{QueryAnswerOf, QueryOf, Question, WithAnswer};
pub use service::topic::Topic;
pub use service::versions::Previous;
pub use service::{Import, Service};
pub use state::connections::{Disconnect, DisconnectCause, Disconnects, OnDisconnect};
pub use state::disk::{DiskIndexes, DiskKey, DiskLookup, DiskTable, KeyWriter};
pub use state::indexed::{Conflict, Index, IndexedTable, Indexes, Lookup, Page};
pub use state::json_rows::{Rows, decode_row};
pub use state::lookahead::Lookahead;
pub use state::table::{HashRows, HashTable, Table};
pub use state::timers::Timers;
pub use state::{Field, Part, State};
pub use testing::{TestService, events_for};
// The bounds and signatures of the items above name these.
pub use {
    state::Stored,
    state::disk::{AnyDiskTable, DiskIndex, Scrutiny},
    state::indexed::{Entries, Has, Upkeep},
    state::json_rows::JsonRows,
    state::table::AnyTable,
    state::timers::AnyTimers,
};
