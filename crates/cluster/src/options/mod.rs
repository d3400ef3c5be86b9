//! The options of a member, and the endpoints and channels that follow from them.

pub mod channels;
pub mod config;
mod config_error;
pub mod members;
