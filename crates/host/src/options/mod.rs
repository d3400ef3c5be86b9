//! Reads options from files, flags and the environment, and warns of doubtful ones.

pub(crate) mod backup_configuration;
pub(crate) mod directory_warning;
pub mod flags;
#[cfg_attr(not(feature = "gateway"), allow(unreachable_pub))]
pub(crate) mod gateway_options;
pub(crate) mod keys;
pub(crate) mod node_configuration;
pub(crate) mod node_options;
pub(crate) mod own_name;
pub(crate) mod port_warning;
pub(crate) mod program_arguments;
pub mod properties;
pub(crate) mod snapshots;
