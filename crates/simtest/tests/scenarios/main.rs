//! Hand-written scenarios on the simulated cluster: see docs/simulation.md, "Named scenarios".
//!
//! The fixture checks all invariants of the simulation test after each step. `Fixture::finish` ends
//! all faults, and checks that the cluster recovers. Settings have the format of scenario files,
//! which the same page describes. All times are virtual, in milliseconds.

#![allow(clippy::unwrap_used)]

mod corruption;
mod elections;
mod failed_sync;
mod joins;
mod log;
mod records;
mod retention;
mod service_faults;
mod services;
mod snapshots;

type TestResult = Result<(), coracle_simtest::cluster::Failure>;
