//! Reads the state of another process from its files and counters.

pub mod cluster_control;

pub(crate) use connection::directory;
