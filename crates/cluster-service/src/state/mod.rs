//! Parts that a service can put into its replicated state.

pub mod deduplication;
pub mod outbox;
pub(crate) mod timers;
