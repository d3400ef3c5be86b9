//! [`ConnectionId`]: the connection of a caller.

use std::fmt;

use derive::{Data, DiskKey};
use serde::{Deserialize, Serialize};

/// A client's process across all its sessions, or one WebSocket. No two connections of a cluster
/// have the same id.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Data, DiskKey,
)]
pub struct ConnectionId(pub(crate) i64, pub(crate) u64);

impl fmt::Display for ConnectionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.0, self.1)
    }
}
