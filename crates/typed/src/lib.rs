//! Layer 6 of ARCHITECTURE.md: services that consist only of their types and rules.
//!
//! Programs use this crate as `coracle::typed`. A user writes a [`Service`], and [`Typed`] makes a
//! `ClusteredService` of it. docs/internals/typed.md has the formats.

#![forbid(unsafe_code)]

mod codec;
mod context;
mod json;
mod runner;
mod secret;
mod service;
mod state;
mod testing;
#[cfg(test)]
mod tests;
mod unknown_fields;
mod versions;

// The derived code names `::coracle::typed`.
#[cfg(test)]
extern crate self as coracle;
#[cfg(test)]
use crate as typed;

pub use codec::{Codec, Refusal};
pub use context::{Context, QueryContext};
pub use runner::Typed;
pub use service::{Events, OnTimer, Options, Reports, Service};
pub use state::State;
pub use state::data::Data;
pub use state::digits::Digits;
pub use state::disk::{DiskIndexes, DiskKey, DiskLookup, DiskTable, KeyWriter};
pub use state::indexed::{Conflict, Index, IndexedTable, Indexes, Lookup, Page};
pub use state::table::{HashRows, HashTable, Table};
pub use state::timers::Timers;
pub use testing::TestService;
#[doc(hidden)]
pub use testing::events_for;
pub use versions::Previous;
#[doc(hidden)]
pub use {
    codec::{DESCRIBE_TYPES, EXPLAIN_COMMAND, EXPLAIN_QUERY, decode, encode_request},
    state::disk::{AnyDiskTable, DiskIndex, Scrutiny},
    state::indexed::{Entries, Has, Upkeep},
    state::json_rows::JsonRows,
    state::messages::decode_data,
    state::table::AnyTable,
    state::{Field, Part, Stored, Unfit, derived, timers::AnyTimers},
};
