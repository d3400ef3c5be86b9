//! The list of members that the log wants (docs/operating/membership.md). Aeron and earlier
//! versions of Coracle skip these messages.
//!
//! The field `list` has one line for each member: `wanted` or `former`, the `log_position` of the
//! list that has added the member (0 for a configured one), and its entry as in
//! `aeron.cluster.members`. Spaces separate the three.

use crate::message::messages;

messages! {
    /// Messages about the list of members.
    #[non_exhaustive]
    pub enum MemberListMessage<'a>: schema 111 version 17 {
        /// An entry of the log.
        MemberListEntry = 2100 {
            /// The list does not apply to a fork of this log.
            log_id: i64,
            /// Where the leader's log ended before this entry. The highest one applies.
            log_position: i64,
        } [list]
        /// From each member that knows a list to the others, and from a machine that waits to be
        /// added. `list` is empty if the sender knows none.
        MemberListNotice = 2101 {
            log_id: i64,
            log_position: i64,
            member_id: i32,
            cluster_id: i32,
            /// No election needs a former member any more.
            is_in_force: bool,
        } [
            list,
            /// Id and endpoints of the sender, as in `aeron.cluster.members`.
            sender
        ]
        /// The content of `members.dat`.
        StoredMemberList = 2102 {
            log_id: i64,
            log_position: i64,
            is_in_force: bool,
        } [
            list,
            /// `aeron.cluster.members` at the time, to recognise what an operator changes in it.
            configured
        ]
    }
}
