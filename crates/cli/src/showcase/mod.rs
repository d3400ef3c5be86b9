//! Commands that demonstrate Coracle.

pub(crate) mod demo;
pub(crate) mod orders;
