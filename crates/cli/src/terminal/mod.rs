//! Output for the terminal.

pub(crate) mod connection_flags;
pub(crate) mod output;
pub(crate) mod table;
