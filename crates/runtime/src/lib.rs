//! Layer 2 of ARCHITECTURE.md: agents, the code that runs them, and the traits for network, files
//! and background jobs.
//!
//! An [`Agent`] is a component that one thread runs in passes. Agents read no clock: each pass
//! receives the time as `now`. Random numbers come from a seeded [`random::Rng`]. Agents use the
//! operating system only through the traits in [`ports::Ports`], which the crates `os` and `sim`
//! implement.

#![forbid(unsafe_code)]

pub mod active_clock;
pub mod agent;
pub mod background;
pub mod config;
pub mod crowding;
pub mod directory_owner;
pub mod duty_cycle;
pub mod elastic;
pub mod encryption;
pub mod event_log;
pub mod files;
pub mod identity;
pub mod idle;
pub mod invoker;
pub mod liveness;
pub mod lock_owners;
pub mod mark_file;
pub mod multicast;
pub mod network;
pub mod point;
pub mod ports;
pub mod random;
pub mod secret;
pub mod snapshot_files;
pub mod sources;
pub mod tables;
pub mod text;
pub mod utc;
pub mod wal;

pub use agent::{Agent, Halt, Work};
pub use ports::Ports;
pub use wire::time::{EpochNanos, Nanos, Now};
