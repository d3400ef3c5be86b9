//! Changes of the member list while the cluster runs (docs/internals/safety.md).
//!
//! The leader appends the *wanted* members to the log. That entry changes no quorum. Once each new
//! member has caught up, the leader steps down in order, and its successor proposes the wanted
//! members. The rules of [`crate::membership`] make that election safe, like any other: it needs a
//! majority of the old members and one of the new ones.
//!
//! The *voters* are the members that this one counts for its quorums. A *guest* exchanges messages
//! with them, but counts for none of their quorums: it catches up before it joins, or its vote is
//! still needed for an earlier membership. Until a list is wanted, the voters are the configured
//! members, and there are no guests.

use core::fmt;

use crate::id::MemberId;

/// The largest number of members that a change may lead to.
pub const MEMBERS_MAX: usize = 15;

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member.
    Add(MemberId),
    /// Removes a member.
    Remove(MemberId),
}

/// Why the members are not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// This member is not the leader, or has lost its leadership meanwhile.
    NotLeader,
    /// The addition or removal of this member is not complete.
    UnderWay(MemberId),
    /// Too few of the present members or of the wanted ones are sound. This one is not.
    NoSoundMajority(MemberId),
    /// The cluster is suspended, takes a snapshot, or shuts down.
    NotActive,
    /// A leader is appointed, or the configured endpoints are of no use to other hosts.
    StaticList,
    /// This member runs Aeron, or a version of Coracle that cannot change members.
    OtherVersion(MemberId),
    /// The new member does not run, or does not reach the leader.
    NotHeard(MemberId),
    /// The new member has an endpoint of this member.
    EndpointTaken(MemberId),
    /// The only member cannot be removed.
    LastMember,
    /// The cluster has [`MEMBERS_MAX`] members.
    TooMany,
    /// This new member is not on loopback, and the present ones have no keys and no `encryption`.
    BeyondLoopback(MemberId),
}

impl ChangeError {
    /// The number of the error, and the member that it names. The numbers appear in a counter, so
    /// they never change.
    #[must_use]
    pub const fn to_parts(self) -> (i64, Option<MemberId>) {
        match self {
            Self::NotLeader => (1, None),
            Self::UnderWay(member) => (2, Some(member)),
            Self::NoSoundMajority(member) => (3, Some(member)),
            Self::NotActive => (4, None),
            Self::StaticList => (5, None),
            Self::OtherVersion(member) => (6, Some(member)),
            Self::NotHeard(member) => (7, Some(member)),
            Self::EndpointTaken(member) => (8, Some(member)),
            Self::LastMember => (9, None),
            Self::TooMany => (10, None),
            Self::BeyondLoopback(member) => (11, Some(member)),
        }
    }

    /// The error with this number; `None` if there is none.
    #[must_use]
    pub fn from_parts(code: i64, member: MemberId) -> Option<Self> {
        let all = [
            Self::NotLeader,
            Self::UnderWay(member),
            Self::NoSoundMajority(member),
            Self::NotActive,
            Self::StaticList,
            Self::OtherVersion(member),
            Self::NotHeard(member),
            Self::EndpointTaken(member),
            Self::LastMember,
            Self::TooMany,
            Self::BeyondLoopback(member),
        ];
        all.into_iter().find(|error| error.to_parts().0 == code)
    }

    /// Whether the same request may succeed a little later, without an operator's help.
    #[must_use]
    pub const fn may_pass(self) -> bool {
        matches!(self.to_parts().0, 1..=4 | 6 | 7)
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NotLeader => out.write_str("this member is not the leader"),
            Self::UnderWay(MemberId(id)) => write!(
                out,
                "members change one at a time, and the change of member {id} is not complete"
            ),
            Self::NoSoundMajority(MemberId(id)) => write!(
                out,
                "a change needs a sound majority of the members before it and after it, and \
                 member {id} is not sound: repair or remove that one first"
            ),
            Self::NotActive => {
                out.write_str("the cluster is suspended, takes a snapshot, or shuts down")
            }
            Self::StaticList => out.write_str(
                "this cluster keeps its configured members, because it has an appointed leader, \
                 a log channel that is not UDP, or an endpoint such as 0.0.0.0",
            ),
            Self::OtherVersion(MemberId(id)) => write!(
                out,
                "member {id} runs Aeron or an earlier version of Coracle, and needs a static list"
            ),
            Self::NotHeard(MemberId(id)) => write!(
                out,
                "the leader does not hear member {id}: start it first, with the cluster's keys, \
                 and with a list that has its own endpoints and those of the present members"
            ),
            Self::EndpointTaken(MemberId(id)) => {
                write!(out, "the new member has an endpoint of member {id}")
            }
            Self::LastMember => out.write_str("the only member cannot be removed"),
            Self::TooMany => write!(out, "a cluster has at most {MEMBERS_MAX} members"),
            Self::BeyondLoopback(MemberId(id)) => write!(
                out,
                "the new member {id} is not on loopback, and this cluster has no keys: make them \
                 with `coracle keys init` and `coracle keys issue`, or restart the members with \
                 encryption = \"off\""
            ),
        }
    }
}

impl core::error::Error for ChangeError {}
