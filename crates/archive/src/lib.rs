//! Layer 4 of ARCHITECTURE.md: records, replays and replicates streams.
//!
//! An archive is an agent with its own client of the driver. It handles the requests of control
//! sessions, records streams in segment files, and replays them on request. It uses Aeron's
//! protocol and file formats, and does not interpret the recorded streams.
//!
//! [`launch()`] opens the directory and returns the [`Archive`], whose duty cycle the caller runs.
//! Inside, the conductor handles requests, the recorder writes segment files, and the replayer
//! reads them. The conductor calls the other two, which report back through events.

#![forbid(unsafe_code)]

mod conductor;
pub mod config;
mod control;
mod counters;
mod files;
mod frames;
mod holes;
mod launch;
mod recorder;
mod replayer;
#[cfg(test)]
mod testing;
pub mod tools;

pub use config::Config;
pub use control::authentication::{self, AllowAll, Authenticator, SharedSecret, Verdict};
pub use files::{catalog, directory, mark_file, recovery, segment};
pub use frames::checksum;
pub use launch::{Archive, LaunchError, launch};
pub use recorder::writer;
pub use replayer::reader::read_all;
