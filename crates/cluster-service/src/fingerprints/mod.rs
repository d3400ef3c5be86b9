//! Compares the state of a service with what the log has recorded, and decides which of its output
//! may leave (docs/internals/fingerprints.md).

pub(crate) mod build;
mod gate;
pub(crate) mod receipt;

pub use gate::{Difference, Gate, State};
