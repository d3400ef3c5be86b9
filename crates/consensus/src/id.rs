//! Types of the ids in this crate, so that they cannot be confused. On the wire they are integers.

/// Id of a cluster member: unique in the member list, and the same on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub i32);

/// A leadership term. The first is 0; [`LeadershipTermId::NONE`] precedes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeadershipTermId(pub i64);

impl LeadershipTermId {
    /// Before the first term: an empty log, or "no such term" in a message.
    pub const NONE: Self = Self(-1);

    /// The following term, or `None` after the highest number.
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(id) => Some(Self(id)),
            None => None,
        }
    }

    /// The term before this one, not below [`Self::NONE`].
    #[must_use]
    pub const fn previous(self) -> Self {
        if self.0 <= 0 { Self::NONE } else { Self(self.0 - 1) }
    }
}

/// Id of a client session: 1 and up.
///
/// Negative ids have three other uses. In the log and in snapshots they identify messages that
/// services offer to the cluster. In [`Consensus::drain_clients`](crate::Consensus::drain_clients)
/// they identify clients that get no session, for example because they are redirected. In the crate
/// `cluster` they identify sessions of backups and standbys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterSessionId(pub i64);

/// Identifies a request or a timer. The sender of the request, or the service that owns the timer,
/// chooses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CorrelationId(pub i64);

/// A clustered service of this member: 0 to 9.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceId(pub i32);

/// A recording in an archive: 0 and up, or -1 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordingId(pub i64);
