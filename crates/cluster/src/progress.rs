//! Reads the facts by which the core judges this member's progress, and publishes its judgement
//! (docs/progress.md).

pub(crate) mod counters;
pub(crate) mod driver;
pub(crate) mod service_positions;
