//! The integration tests of this crate, in one program.

mod cluster;
mod cluster_client;
mod exchange;
mod flips;
mod images;
mod imports;
mod log_archive;
mod releases;
mod scenarios;
mod service_container;
mod transport;
mod wide_window;
