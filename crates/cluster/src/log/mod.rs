//! Appends to the log, records it and reads it.

pub mod archive;
pub mod follower;
pub mod publisher;
pub(crate) mod seed;
