//! [`ConnectionId`]: the connection of a caller.

use std::fmt;

use cluster_service::ClusterSessionId;
use derive::{Data, DiskKey};
use serde::{Deserialize, Serialize};

/// A client's process across all its sessions, one WebSocket, or one session of plain messages. No
/// two connections of a cluster have the same id.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Data, DiskKey,
)]
pub struct ConnectionId(pub(crate) i64, pub(crate) u64);

impl ConnectionId {
    /// The connection of a session that sends plain messages. An [import](crate::Service::IMPORT)
    /// needs it for what Aeron calls `ClientSession.id()`.
    #[must_use]
    pub const fn of_plain(session: ClusterSessionId) -> Self {
        // The epochs of numbered clients count from 1.
        Self(0, session.0.cast_unsigned())
    }

    #[inline]
    pub(crate) const fn plain_session(self) -> Option<ClusterSessionId> {
        if self.0 == 0 { Some(ClusterSessionId(self.1.cast_signed())) } else { None }
    }
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.0, self.1)
    }
}
