//! Layer 7 of ARCHITECTURE.md: runs drivers, archives, nodes and services on the operating system.
//!
//! The programs of users and the program `coracle` share this code: it reads their options, starts
//! their threads, serves HTTP, and reads the counters and files of other processes. The crate
//! `coracle` lists the items that users may rely on.

#![forbid(unsafe_code)]

pub mod backup;
mod blocking;
#[cfg(feature = "gateway")]
pub mod gateway;
mod inspect;
pub mod monitor;
mod options;
pub mod path_mtu;
#[cfg(test)]
mod reference;
pub mod replay;
mod run;

pub use blocking::archive_session::{ArchiveSession, ArchiveSessionError};
pub use blocking::cluster_session::{ClusterSession, ClusterSessionError};
pub use blocking::wait::Wait;
pub use inspect::cluster_control;
pub use options::backup_configuration::{BackupConfiguration, BackupFlags};
pub use options::node_configuration::{NodeConfiguration, exposed_secret};
pub use options::node_options::{NodeOptions, NodeOptionsError};
pub use options::own_name::own_name_warning;
pub use options::port_warning::port_warning;
pub use options::snapshots::growth_warning;
pub use options::{flags, properties};
pub use run::archive_thread::{Archive, ArchiveStartError, ArchiveThreadOptions};
pub use run::client_thread::{Client, ClientStartError};
pub use run::driver_threads::{Driver, DriverStartError};
pub use run::node_threads::{Node, NodeStartError, run_service, run_services};
pub use run::service_container::{ServiceContainer, ServiceStartError, run_service_container};
pub use run::service_program::{ServiceProgram, run_typed_service};
