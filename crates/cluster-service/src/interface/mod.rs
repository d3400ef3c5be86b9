//! What a service implements, and what it is given in each call.

pub mod cluster;
mod handler_mark;
pub mod managed;
pub(crate) mod message_claim;
pub mod query;
pub mod requests;
pub mod service;
pub(crate) mod tail;
pub(crate) mod timeline;
pub(crate) mod trace;
