//! Why a transfer of leadership failed.

use core::fmt;

/// Why a transfer of leadership failed. The numbers appear in a counter, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferError {
    /// This member is not the leader, or its election is not complete yet.
    NotLeader = 1,
    /// The cluster has only one member.
    OnlyMember = 2,
    /// `aeron.cluster.appointed.leader.id` allows no other leader.
    AppointedLeader = 3,
    /// The requested successor is not in the list of members.
    UnknownMember = 4,
    /// The cluster is suspended.
    Suspended = 5,
    /// The cluster is shutting down.
    Terminating = 6,
    /// A snapshot did not end in time.
    SnapshotUnderWay = 7,
    /// No possible successor answers readiness queries.
    NoAnswer = 8,
    /// The leader is shutting down, and too few other members are running to form a quorum.
    NoQuorum = 9,
    /// No possible successor caught up in time, or too few other followers did.
    Behind = 10,
    /// The end of the log was not committed and applied in time.
    NotDrained = 11,
    /// An election began for another reason.
    LeadershipLost = 12,
    /// The leader has stepped down, and did not follow a new leader in time.
    NoNewLeader = 13,
    /// The leader has stepped down. Then the election was won by the same leader again, or by a
    /// member other than the requested successor.
    OtherLeader = 14,
}

impl TransferError {
    /// The error with this number; `None` if there is none.
    #[must_use]
    pub fn from_code(code: i64) -> Option<Self> {
        let all = [
            Self::NotLeader,
            Self::OnlyMember,
            Self::AppointedLeader,
            Self::UnknownMember,
            Self::Suspended,
            Self::Terminating,
            Self::SnapshotUnderWay,
            Self::NoAnswer,
            Self::NoQuorum,
            Self::Behind,
            Self::NotDrained,
            Self::LeadershipLost,
            Self::NoNewLeader,
            Self::OtherLeader,
        ];
        all.into_iter().find(|&error| error as i64 == code)
    }
}

impl fmt::Display for TransferError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NotLeader => {
                "this member is not the leader, or its election is not complete: repeat the \
                 request on the leader's host"
            }
            Self::OnlyMember => "the cluster has only one member",
            Self::AppointedLeader => "aeron.cluster.appointed.leader.id allows no other leader",
            Self::UnknownMember => "the requested successor is not in the list of members",
            Self::Suspended => "the cluster is suspended: resume it first",
            Self::Terminating => "the cluster is shutting down",
            Self::SnapshotUnderWay => "a snapshot is still under way after 5 s: try again later",
            Self::NoAnswer => {
                "no successor answers: a successor must be running a version of Coracle that \
                 supports transfers (Aeron does not support them)"
            }
            Self::NoQuorum => "too few other members are running to form a quorum",
            Self::Behind => {
                "the successor, or a quorum of members, has not caught up within 5 s: try again \
                 later"
            }
            Self::NotDrained => {
                "leader and successor have not applied the whole log within 500 ms, so the leader \
                 continues: try again under less load"
            }
            Self::LeadershipLost => "an election began before the leader could hand over",
            Self::NoNewLeader => "the leader has stepped down, but found no new leader within 5 s",
            Self::OtherLeader => "the leader has stepped down, but its successor lost the election",
        })
    }
}

impl core::error::Error for TransferError {}
