//! What the agent passes to the core, and what it gets back.

pub(crate) mod action;
pub(crate) mod close_reason;
pub(crate) mod config;
pub(crate) mod election_state;
pub(crate) mod event;
pub(crate) mod input;
pub(crate) mod message;
pub(crate) mod observation;
pub(crate) mod transfer_error;
