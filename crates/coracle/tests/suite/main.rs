//! The integration tests of this crate, in one program.

mod archive_session;
mod cluster_control;
mod connection;
mod hung_service;
mod node;
mod plain_messages;
mod queries;
mod releases;
mod service_endings;
mod several_services;
mod state_hash;
mod transport;
mod typed_client;
mod typed_snapshots;
