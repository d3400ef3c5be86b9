//! Runs drivers, archives, nodes and services on threads of their own.

pub(crate) mod archive_thread;
pub(crate) mod client_thread;
pub(crate) mod driver_threads;
pub(crate) mod node_threads;
pub(crate) mod relief_thread;
pub(crate) mod service_container;
pub(crate) mod service_program;
pub(crate) mod service_thread;
