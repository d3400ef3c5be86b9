//! Messages for queries: reads that do not go through the log (docs/services/queries.md). Only
//! Coracle sends them. Members that run Aeron or an earlier version of Coracle ignore these
//! messages.

use alloc::vec::Vec;

use crate::message::{Message, messages};
use crate::open_enum::open_enum;
use crate::position::StreamId;

/// Term buffer length in bytes of the streams on which clients send queries. Streams of answers
/// have at least this length.
pub const TERM_LENGTH: i32 = 1 << 20;
/// Maximum length of a query in bytes. Aeron limits a message to an eighth of the term
/// buffer length, here 128 KiB. Of these, 8 KiB are reserved for the header and the client's
/// principal.
pub const PAYLOAD_LENGTH_MAX: usize = 120 << 10;

/// The IPC stream on which a consensus module sends queries to one service. Its id depends on
/// `service_stream_id`, the stream of the module's commands to its services, so that clusters that
/// share a driver have different streams.
#[must_use]
pub const fn query_stream(service_stream_id: i32, service_id: i32) -> StreamId {
    let offset = service_stream_id.wrapping_mul(100).wrapping_add(service_id);
    StreamId(offset.wrapping_add(1_300_000_000))
}

/// The IPC stream on which all services send their answers to the module.
#[must_use]
pub const fn answer_stream(service_stream_id: i32) -> StreamId {
    query_stream(service_stream_id, 99)
}

open_enum! {
    /// A member's response to a [`QueryConnect`].
    pub enum SessionStatus {
        /// The member accepts queries of this session. `detail` is empty, or has the ingress
        /// endpoints of all members with that of the sender first.
        Open = 0,
        /// The client has to answer the challenge in `detail`.
        Challenge = 1,
        /// The authenticator refused the client.
        Rejected = 2,
        /// The member has too many query sessions.
        Full = 3,
    }
}

open_enum! {
    /// The result of a query. Except with `Answered`, the payload is a reason in UTF-8.
    pub enum AnswerStatus {
        /// The payload is the service's answer.
        Answered = 0,
        /// The service refused the query, and would do so on every member.
        Refused = 1,
        /// The service on this member answers no queries.
        Unsupported = 2,
        /// This member cannot answer now. Another member, or a later attempt, may succeed.
        Unavailable = 3,
    }
}

messages! {
    /// Messages between members, on the consensus stream. `member_id` is the sender, and
    /// `incarnation` is a random number that identifies the sender's cluster directory. It changes
    /// if the sender loses its disk.
    pub enum MemberRead: schema 111 version 17 {
        /// A follower in this leadership term asks the leader for a read position (Raft's read
        /// index). `run_id` is a random number that changes with each start of the follower.
        ReadPositionRequest = 1300 {
            run_id: i64,
            request_id: i64,
            leadership_term_id: i64,
            incarnation: i64,
            member_id: i32,
        }
        /// This is the leader's answer. Everything that was committed before the request was sent
        /// lies before `log_position`.
        ReadPositionResponse = 1301 {
            run_id: i64,
            request_id: i64,
            log_position: i64,
            member_id: i32,
        }
        /// The leader asks whether the receiver is still its follower.
        LeadershipProbe = 1302 { leadership_term_id: i64, round: i64, member_id: i32 }
        /// The sender followed the leader of this term when the probe of this round arrived.
        LeadershipConfirmation = 1303 {
            leadership_term_id: i64,
            round: i64,
            incarnation: i64,
            member_id: i32,
        }
    }
}

messages! {
    /// Messages of a client to any member, on the ingress stream.
    pub enum FromQueryClient<'a>: schema 111 version 17 {
        /// Opens a query session, or checks that it is still open. The client chooses the id at
        /// random. Query sessions are not in the log, so only the member that opened a session
        /// knows it.
        QueryConnect = 1304 {
            session_id: i64,
            response_stream_id: i32,
        } [response_channel, encoded_credentials]
        /// Answers [`SessionStatus::Challenge`].
        QueryChallengeResponse = 1305 { session_id: i64 } [encoded_credentials]
        /// A query for one of the services.
        QueryRequest = 1306 { session_id: i64, query_id: i64, service_id: i32 } [payload]
    }
}

messages! {
    /// Messages of a member to a client, on the response channel of the query session.
    pub enum ToQueryClient<'a>: schema 111 version 17 {
        /// Answers [`QueryConnect`] and [`QueryChallengeResponse`].
        QuerySessionEvent = 1307 {
            session_id: i64,
            status: SessionStatus,
            is_leader: bool,
        } [detail]
        /// Answers [`QueryRequest`]. The service had executed the log up to `log_position`.
        QueryResponse = 1308 {
            session_id: i64,
            query_id: i64,
            log_position: i64,
            status: AnswerStatus,
            is_leader: bool,
        } [payload]
    }
}

messages! {
    /// Messages between the module and its services, on [`query_stream`] and [`answer_stream`].
    pub enum ServiceRead<'a>: schema 111 version 17 {
        /// The service answers once it has executed the log up to the read position.
        ServiceQuery = 1309 {
            session_id: i64,
            query_id: i64,
            read_position: i64,
        } [encoded_principal, payload]
        /// The module passes this on as a [`QueryResponse`].
        ServiceAnswer = 1310 {
            session_id: i64,
            query_id: i64,
            log_position: i64,
            status: AnswerStatus,
        } [payload]
    }
}

messages! {
    /// A message of the leader to all sessions, on their egress streams.
    pub enum MembersNotice<'a>: schema 111 version 17 {
        /// A machine was replaced. Has the ingress endpoints of all members: `id=host:port,...`.
        MembersMoved = 1311 { cluster_session_id: i64 } [ingress_endpoints]
    }
}

messages! {
    /// Follows the bytes of a [`ServiceQuery`], where an earlier container ignores it.
    #[non_exhaustive]
    pub enum QuerySupplement: schema 111 version 17 {
        /// `time` is the time stamp that the log would give an event now, or 0 on a standby.
        /// `is_operator` says whether the client's key has that role.
        QueryDetails = 1314 { time: i64, is_operator: bool }
    }
}

/// What tells a busy member from a lost one (docs/internals/queries.md).
pub mod load {
    use crate::message::messages;
    use crate::time::Nanos;

    /// The reason with which a member returns a query that it has not begun, because of others.
    pub const BUSY: &str = "the service is busy with other queries";
    /// The reason with which a client gives up a query, so that it ends no further member.
    pub const FATAL: &str = "a member was lost while it ran this query, so no other one gets it";
    /// For how long a query may wait behind others.
    pub const QUEUE_TIME_MAX: Nanos = Nanos::from_millis(200);
    /// After this time a query counts as slow, and a [`SlowQuery`] is due at this interval.
    pub const NOTICE_INTERVAL: Nanos = Nanos::from_millis(50);

    messages! {
        /// Earlier clients skip these, and earlier consensus modules get none.
        #[non_exhaustive]
        pub enum QueryLoad: schema 111 version 17 {
            /// From a container, before it calls the service. The answer says that the call has
            /// returned. If the answer is held back, this message with the time 0 does.
            QueryBegun = 1312 { session_id: i64, query_id: i64, epoch_ns: i64, service_id: i32 }
            /// To the clients that have asked a service lately. `query_id` is 0 for all but the
            /// sender of the query, and `duration_ns` is 0 once the service has returned.
            SlowQuery = 1313 { session_id: i64, query_id: i64, duration_ns: i64, service_id: i32 }
        }
    }
}

/// Resizes `buffer` to the length of the message, and encodes the message into it.
///
/// # Panics
/// A variable field has 4 GiB or more.
pub fn encode_into<'a>(message: &impl Message<'a>, buffer: &mut Vec<u8>) {
    buffer.resize(message.encoded_length(), 0);
    let result = message.encode(buffer);
    assert!(result.is_ok(), "cannot encode a message of known length: {result:?}");
}
