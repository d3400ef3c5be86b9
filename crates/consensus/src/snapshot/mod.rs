//! Follows the snapshots that are under way, and chooses the one from which a member starts.

pub(crate) mod follower;
pub(crate) mod recovery;
pub(crate) mod report;
