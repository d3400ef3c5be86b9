//! Sorted maps of bytes that may be larger than memory (docs/internals/disk-tables.md). Tables on
//! disk, their indexes and idempotency keys consist of them.
//!
//! ```text
//! changes --> buffer --seal--> batches --flush and compact, in the background--> files
//! ```
//!
//! The log alone decides when a buffer is sealed, so all members write the same files.

pub(crate) mod flush;
mod gaps;
mod map;
pub mod meter;
pub(crate) mod pin;
mod prefetch;
mod range;
pub(crate) mod records;
mod store;

pub use map::{DiskMap, Watch};
pub use prefetch::Prefetch;
pub use range::Rows;
pub use records::StoredMap;
pub use runtime::tables::Bytes;
pub use store::{NoRoom, Store};

/// Is called for each map of a service, always in the same order.
pub type Visit<'a> = dyn FnMut(&mut DiskMap) + 'a;
