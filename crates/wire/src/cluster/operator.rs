//! The requests of an operator on another host (docs/operating/remote.md). They go to the consensus
//! endpoint of a member that has a key, on a stream of their own.

use crate::message::messages;
use crate::open_enum::open_enum;
use crate::position::StreamId;

/// The stream of requests, and of responses.
pub const STREAM: StreamId = StreamId(1_400_000_000);

open_enum! {
    /// What an operator asks for.
    pub enum Command {
        /// Done if the member leads.
        FindLeader = 0,
        /// The member's status, as JSON.
        Describe = 1,
        /// A snapshot by all members.
        Snapshot = 2,
        /// A snapshot by one follower.
        FollowerSnapshot = 3,
        /// Stops taking the messages of clients.
        Suspend = 4,
        /// Takes them again.
        Resume = 5,
        /// Ends the cluster after a snapshot.
        Shutdown = 6,
        /// Ends the cluster without a snapshot.
        Abort = 7,
        /// Hands the leadership to `member_id`, or with -1 to any follower.
        TransferLeadership = 8,
        /// Shows the rules of a typed service. If `member_id` is positive, switches to those first.
        Rules = 9,
        /// Puts the newest format in force.
        Activate = 101,
        /// Accepts the state of a quorum that has no witness.
        Confirm = 102,
        /// Shows the members.
        Members = 110,
        /// Adds the member `member_id`.
        AddMember = 111,
        /// Removes the member `member_id`.
        RemoveMember = 112,
    }
}

open_enum! {
    /// The result of a request.
    pub enum Outcome {
        /// It was executed.
        Done = 0,
        /// It was not begun, and may be sent to the leader.
        NotLeader = 1,
        /// It was not begun, because the state of the cluster does not allow it.
        Refused = 2,
        /// It was begun.
        Failed = 3,
        /// It was begun, and may still take effect.
        InDoubt = 4,
    }
}

messages! {
    /// Messages between an operator and a member.
    pub enum Operation<'a>: schema 111 version 17 {
        /// Each request gets one response.
        OperatorRequest = 1600 { request_id: i64, command: Command, member_id: i32 }
            [response_channel]
        /// `leader_member_id` is -1 if the member knows no leader.
        OperatorResponse = 1601 { request_id: i64, outcome: Outcome, leader_member_id: i32 } [text]
    }
}
