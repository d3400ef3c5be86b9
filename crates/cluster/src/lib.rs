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

pub mod cluster_backup;
mod compat;
mod features;
mod files;
mod log;
mod member;
mod options;
mod snapshots;
#[cfg(test)]
mod testing;
mod transport;

#[doc(hidden)]
pub use features::{clocks, fingerprints, operators::control, repair, rules};
pub use features::{retention, statistics, transfer};
pub use files::member_list::present_members;
pub use member::counters;
pub use member::launch::{ConsensusModule, LaunchError, launch};
pub use options::{config, members};
pub use transport::authentication;

pub use compat::*;
