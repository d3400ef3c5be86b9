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

pub mod authentication;
pub mod catalog;
mod catalog_sync;
mod channel;
pub mod checksum;
mod conductor;
pub mod config;
mod control;
mod counters;
pub mod directory;
mod events;
mod frame;
mod header_checksums;
mod history;
mod inventory;
mod launch;
mod listing;
pub mod mark_file;
mod pace;
mod page_cache;
mod payload;
mod recorder;
pub mod recovery;
mod replayer;
pub mod segment;
#[cfg(test)]
mod testing;
pub mod tools;
mod unwritten;
pub mod writer;
mod zeros_ahead;

pub use authentication::{AllowAll, Authenticator, SharedSecret, Verdict};
pub use config::Config;
pub use launch::{Archive, LaunchError, launch};
pub use replayer::reader::read_all;
