//! Parts that a service can put into its replicated state.

pub mod deduplication;
pub(crate) mod hash;
pub mod outbox;
pub(crate) mod timeline;
pub(crate) mod timers;
