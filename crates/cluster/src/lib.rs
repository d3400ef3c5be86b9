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
mod features;
mod files;
mod log;
mod member;
mod options;
mod snapshots;
#[cfg(test)]
mod testing;
mod transport;

pub use features::operators::{OperatorDesk, control};
pub use features::replacement::has_replaced;
pub use features::{
    FEATURE_COUNTERS, clocks, disk_space, fingerprints, identity, repair, retention, rules,
    statistics, transfer,
};
pub use files::member_list::present_members;
pub use files::{
    directory, loss, mark_file, membership, node_state, persist, recording_log, small_files,
};
pub use log::{archive as log_archive, follower as log_follower, publisher as log_publisher};
pub use member::counters;
pub use member::launch::{ConsensusModule, LaunchError, launch};
pub use options::{config, members};
pub use snapshots::{module_state, recording as snapshot_archive};
pub use transport::{authentication, peers};
