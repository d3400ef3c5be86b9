//! Hand-written scenarios on the simulated cluster: see README.md.
//!
//! The fixture checks all invariants of the simulation test after each step. `Fixture::finish` ends
//! all faults, and checks that the cluster recovers. Settings have the format of scenario files,
//! which the same page describes. All times are virtual, in milliseconds.

#![allow(clippy::unwrap_used)]

mod backup;
mod client_streams;
mod clocks;
mod connections;
mod corruption;
mod elections;
mod exactly_once;
mod failed_sync;
mod feed;
mod identity;
mod joining_nodes;
mod joins;
mod keys;
mod lasting_faults;
mod log;
mod low_disk;
mod members;
mod message_lengths;
mod older_copies;
mod queries;
mod records;
mod replacement;
mod retention;
mod rolling_restart;
mod script;
mod secret;
mod service_faults;
mod services;
mod sessions;
mod shutdown;
mod single_node;
mod slow_snapshots;
mod snapshots;
mod standby;
mod tables;

type TestResult = Result<(), coracle_simulation::cluster::Failure>;
