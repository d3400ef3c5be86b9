//! The options of a member, and the endpoints and channels that follow from them.

pub(crate) mod channels;
pub mod config;
mod config_error;
pub mod members;
