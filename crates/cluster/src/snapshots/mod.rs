//! The snapshot of the consensus module's own state, and copies of snapshots of other members.

pub mod module_state;
pub mod recording;
pub(crate) mod remote;
