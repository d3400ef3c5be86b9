//! Control sessions: the connections on which clients send requests and receive responses.
//!
//! `session` contains the state of one client's connection, `outbox` the queue of messages to this
//! client, and `refusal` the reason for an error response.

pub mod authentication;
pub(crate) mod listing;
pub(crate) mod outbox;
pub(crate) mod refusal;
pub(crate) mod session;
