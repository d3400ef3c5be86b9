//! The integration tests of this crate, in one program.

mod common;
mod counters_and_events;
mod faults;
mod holes;
mod merging;
mod options;
mod recording;
mod replication;
mod retention;
mod segments;
mod shared_secret;
