//! Messages between the consensus module of a member and its services
//! (docs/internals/cluster-protocol.md). Tools use some of them to request the list of members.

use crate::cluster::Role;
use crate::cluster::ingress::SessionMessageHeader;
use crate::message::{message, messages};
use crate::position::Position;

/// The [`relevant_id`](ServiceAck::relevant_id) of a service that has given up joining a log.
/// Modules of Aeron do not read the value.
pub const LOG_NOT_JOINED: i64 = -3;

// The docs of the two macros in `message.rs` explain the notation of these declarations.

message! {
    /// One member, as the answering member knows it.
    ClusterMember {
        /// Last reported term of the member's log; -1 if unknown.
        leadership_term_id: i64,
        /// Last reported end of the member's log; -1 if unknown.
        log_position: i64,
        /// Time of the member's last report, by the clock of
        /// [`ClusterMembersExtendedResponse::current_time_ns`]; -1 if there was none.
        time_of_last_append_ns: i64,
        member_id: i32,
    } [
        ingress_endpoint,
        consensus_endpoint,
        log_endpoint,
        catchup_endpoint,
        archive_endpoint,
    ]
}

messages! {
    /// Messages of a service or a tool to the module (stream 105).
    pub enum ToModule: schema 111 version 17 {
        /// Close the session of a client.
        CloseSession = 30 { cluster_session_id: i64 }
        /// Set a timer, or change the deadline of one that is set.
        ScheduleTimer = 31 {
            correlation_id: i64,
            /// Cluster time, in the unit of the cluster ([`TimeUnit`](super::TimeUnit)).
            deadline: i64,
        }
        /// Cancel a timer.
        CancelTimer = 32 { correlation_id: i64 }
        /// A service has started, joined the log, taken a snapshot or terminated at this position.
        /// Also the answer to [`RequestServiceAck`].
        ServiceAck = 33 {
            log_position: i64,
            timestamp: i64,
            /// Number of earlier acknowledgements of the service since it started.
            ack_id: i64,
            /// The value depends on what the service acknowledges:
            ///
            /// - Its start: the id of the service's client at the media driver.
            /// - A snapshot: the id of the snapshot's recording.
            /// - Joining the log: `ACCEPTS_SNAPSHOT_COMMANDS` if the service supports snapshot
            ///   commands, otherwise -1. `LOG_NOT_JOINED` if the service has found no image.
            /// - Anything else, including a failed start or a failed snapshot: -1.
            relevant_id: i64,
            service_id: i32,
        }
        /// Get the list of members.
        ClusterMembersQuery = 34 {
            correlation_id: i64,
            /// Selects the answer: [`ClusterMembersExtendedResponse`] instead of
            /// [`ClusterMembersResponse`].
            extended: bool = false,
        }
        /// Not in use: the module ignores it.
        RemoveMember = 35 { member_id: i32, is_passive: bool }
    } also { SessionMessageHeader as SessionMessageHeader }
}

messages! {
    /// Messages of the module to its services and to tools (stream 104).
    pub enum ToService<'a>: schema 111 version 17 {
        /// Read the log from this channel, stream and session.
        JoinLog = 40 {
            /// Position at which the service joins the log. It must be equal to the position up to
            /// which the service has executed the log.
            log_position: i64,
            /// Position at which the log ends; `i64::MAX` for the live log.
            max_log_position: i64,
            member_id: i32,
            log_session_id: i32,
            log_stream_id: i32,
            /// If true, services do not connect to the clients of open sessions. It is true while
            /// the services replay the log. It is also true if this member won the first election
            /// after its start, because the member then closes all open sessions.
            is_startup: bool,
            /// The new role of the member.
            role: Role,
            /// Whether the node is a standby. Always false in Coracle.
            is_standby: bool = false,
        } [log_channel]
        /// List of members without their state.
        ClusterMembersResponse = 41 {
            correlation_id: i64,
            leader_member_id: i32,
        } [active_members, passive_followers]
        /// Terminate at this position; 0 means at once.
        ServiceTerminationPosition = 42 {
            log_position: i64,
            /// Whether the module waits for a [`ServiceAck`]. Aeron 1.51 does not send this field,
            /// and always waits.
            ack_required: bool = true,
        }
        /// List of members with their last known state.
        ClusterMembersExtendedResponse = 43 {
            correlation_id: i64,
            current_time_ns: i64,
            leader_member_id: i32,
            member_id: i32,
        } (active_members: ClusterMember<'a>, passive_members: ClusterMember<'a>)
        /// Send a [`ServiceAck`] when the service has executed the log up to this position.
        RequestServiceAck = 108 { log_position: i64 }
    }
}

/// Encodes the log position of a service. The service writes the result into the reserved value of
/// the frames that it sends to the module. From this position, the module knows whether a timer was
/// requested before or after an event in the log (docs/internals/cluster-protocol.md, "Timers").
///
/// The value is the position plus one, so that it differs from the 0 that services of Aeron write.
/// Modules of Aeron do not read the value.
#[must_use]
pub const fn reserved_value_of(position: Position) -> i64 {
    position.0.saturating_add(1)
}

/// Decodes the log position of a service from a reserved value; `None` if a service of Aeron wrote
/// it.
#[must_use]
pub const fn position_of(reserved_value: i64) -> Option<Position> {
    if reserved_value > 0 { Some(Position(reserved_value - 1)) } else { None }
}
