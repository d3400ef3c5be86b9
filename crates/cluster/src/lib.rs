//! Layer 5 of ARCHITECTURE.md: the consensus module of a cluster member.
//!
//! The core ([`consensus`]) makes the decisions. This crate does the I/O for the core: it reads and
//! writes the member's files, and exchanges messages with other members, clients, services and the
//! archive. Driver, archive and service containers can be those of Coracle or of Aeron, because
//! this crate uses them only through Aeron's protocols.
//!
//! The crate also contains [`cluster_backup`], which is not a part of a member: it keeps a copy of
//! the log and of the snapshots of a cluster.

#![forbid(unsafe_code)]

pub mod authentication;
pub mod backups;
pub mod channels;
pub mod cluster_backup;
pub mod config;
mod corruption;
pub mod counters;
pub mod directory;
pub mod egress;
pub mod halt;
pub mod identity;
pub mod ingress;
mod injected_bugs;
mod launch;
pub mod log_archive;
pub mod log_follower;
pub mod log_publisher;
pub mod loss;
pub mod mark_file;
pub mod members;
pub mod membership;
mod module;
pub mod node_state;
pub mod peers;
pub mod persist;
mod progress;
mod queries;
pub mod recording_log;
mod replacement;
pub mod retention;
mod room;
pub mod services;
pub mod session_counters;
mod slot_file;
#[doc(hidden)]
pub mod small_files;
pub mod snapshot;
pub mod snapshot_archive;
mod snapshot_join;
mod state_comparison;
pub mod statistics;
pub mod storage;
#[cfg(test)]
mod testing;
pub mod transfer;

pub use launch::{ConsensusModule, LaunchError, launch};
#[doc(hidden)]
pub use replacement::has_replaced;
