//! Messages between members: templates 50 to 57, 75 and 76 of Aeron's schema, see
//! docs/internals/cluster-protocol.md.
//!
//! The fields are those on the wire, in the id types of this crate. The agent (the code that does
//! the I/O for this crate) adds the protocol version, the application version and the catch-up
//! endpoint.

use alloc::string::String;

use wire::position::Position;

use crate::id::{LeadershipTermId, MemberId, RecordingId};

/// A message of the consensus stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The types have the docs.
pub enum PeerMessage {
    CanvassPosition(CanvassPosition),
    RequestVote(RequestVote),
    Vote(Vote),
    NewLeadershipTerm(NewLeadershipTerm),
    AppendPosition(AppendPosition),
    CommitPosition(CommitPosition),
    CatchupPosition(CatchupPosition),
    StopCatchup(StopCatchup),
    TerminationPosition(TerminationPosition),
    TerminationAck(TerminationAck),
    SnapshotPosition(SnapshotPosition),
}

/// Template 50: a member reports the end of its log. The member sends this report during an
/// election, and as an answer to a leader of an older term (rule V3 in docs/internals/election.md).
///
/// The message also serves as a probe, which does not describe the sender's log. There are two
/// kinds of probe:
///
/// - The member asks a leader where a term begins, to compare the leader's
///   [`TermTable`](crate::TermTable) with its own (F1). The probe names the preceding term.
/// - The member has voted in a term above the leader's, and so must not follow that leader. The
///   probe names a term above the leader's, which makes the leader step down (V2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CanvassPosition {
    /// Term of the sender's last term record. In a probe, the term that the probe names.
    pub log_leadership_term_id: LeadershipTermId,
    /// Append position of the sender; 0 in a probe.
    pub log_position: Position,
    /// Current term of the sender.
    pub leadership_term_id: LeadershipTermId,
    /// The sender.
    pub follower_member_id: MemberId,
}

/// Template 51: a candidate asks for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestVote {
    /// Term of the candidate's last term record.
    pub log_leadership_term_id: LeadershipTermId,
    /// The candidate's append position.
    pub log_position: Position,
    /// The term in which the candidate wants to lead.
    pub candidate_term_id: LeadershipTermId,
    /// The sender.
    pub candidate_member_id: MemberId,
}

/// Template 52: the answer to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The term of the request.
    pub candidate_term_id: LeadershipTermId,
    /// Term of the voter's last term record.
    pub log_leadership_term_id: LeadershipTermId,
    /// The voter's append position.
    pub log_position: Position,
    /// The candidate of the request.
    pub candidate_member_id: MemberId,
    /// The voter.
    pub follower_member_id: MemberId,
    /// True if the voter accepts the candidate, false if it refuses.
    pub vote: bool,
}

/// Template 53: a leader announces its term.
///
/// The three `next` fields describe the term that follows the receiver's last term in the leader's
/// log. An absent value is `None` here, and -1 on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewLeadershipTerm {
    /// The receiver's last term, as far as the leader knows.
    pub log_leadership_term_id: LeadershipTermId,
    /// The term that follows `log_leadership_term_id` in the leader's term table.
    pub next_leadership_term_id: Option<LeadershipTermId>,
    /// Log position at which that next term begins.
    pub next_term_base_log_position: Option<Position>,
    /// Log position at which that next term ends; `None` while the term is open.
    pub next_log_position: Option<Position>,
    /// The term in which the sender leads.
    pub leadership_term_id: LeadershipTermId,
    /// Log position at which the sender's term begins.
    pub term_base_log_position: Position,
    /// The end of the leader's log.
    pub log_position: Position,
    /// Recording of the log in the leader's archive; -1 before it is known.
    pub leader_recording_id: RecordingId,
    /// Cluster time of the message.
    pub timestamp: i64,
    /// The sender.
    pub leader_member_id: MemberId,
    /// Session id of the publication on which the leader sends the log.
    pub log_session_id: i32,
    /// Whether the leader won the first successful election since the start of its node.
    pub is_startup: bool,
    /// The commit position, as in [`CommitPosition`]; `None` from a leader with an older schema,
    /// which does not send it here.
    pub commit_position: Option<Position>,
}

/// Template 54: how far a follower has recorded the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendPosition {
    /// The term of the leader that the sender follows.
    pub leadership_term_id: LeadershipTermId,
    /// The end of the sender's recording.
    pub log_position: Position,
    /// The sender.
    pub follower_member_id: MemberId,
    /// Flag bit 0: the follower is catching up.
    pub is_catchup: bool,
}

/// Template 55: a leader's commit position, which is also its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitPosition {
    /// The leader's term.
    pub leadership_term_id: LeadershipTermId,
    /// The commit position. During an election it may be lower than in an earlier message.
    pub log_position: Position,
    /// The sender.
    pub leader_member_id: MemberId,
}

/// Template 56: a follower asks for a replay of the log.
///
/// This crate leaves the endpoint empty: the agent fills in the resolved one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatchupPosition {
    /// The term of the leader whose log the follower joins.
    pub leadership_term_id: LeadershipTermId,
    /// Where the replay begins.
    pub log_position: Position,
    /// The sender.
    pub follower_member_id: MemberId,
    /// Resolved `host:port` to replay to.
    pub catchup_endpoint: String,
}

/// Template 57: the leader has ended its replay, because the follower has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopCatchup {
    /// The leader's term.
    pub leadership_term_id: LeadershipTermId,
    /// The receiver.
    pub follower_member_id: MemberId,
}

/// Template 75: the leader asks a member to terminate once it has applied the log up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminationPosition {
    /// The leader's term.
    pub leadership_term_id: LeadershipTermId,
    /// The log position at which to terminate.
    pub log_position: Position,
}

/// Template 76: a follower has terminated its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminationAck {
    /// The term in which termination was requested.
    pub leadership_term_id: LeadershipTermId,
    /// The position at which the services terminated.
    pub log_position: Position,
    /// The sender.
    pub member_id: MemberId,
}

impl PeerMessage {
    /// Whether the sender adds an [`Introduction`](crate::Introduction) to this message. The
    /// introduction contains the id of the sender's cluster directory, and the memberships (sets of
    /// voting members) that the sender knows. Only messages of elections have an introduction.
    #[must_use]
    pub const fn is_introducing(&self) -> bool {
        matches!(
            self,
            Self::CanvassPosition(_)
                | Self::RequestVote(_)
                | Self::Vote(_)
                | Self::NewLeadershipTerm(_)
        )
    }
}

/// State of a snapshot on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotState {
    /// The services or the module are writing it.
    UnderWay,
    /// All parts are recorded. After a restart this member begins with this snapshot.
    Recorded,
    /// A part failed. After a restart this member begins with an older snapshot.
    Failed,
}

/// The state of a snapshot on a follower. On the wire this is an append position (template 54) with
/// additional flag bits. A leader that does not know these bits reads only the append position,
/// which is correct: the follower has recorded the log up to the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The follower's term.
    pub leadership_term_id: LeadershipTermId,
    /// Position of the snapshot.
    pub log_position: Position,
    /// The sender.
    pub follower_member_id: MemberId,
    /// State of the snapshot on the follower.
    pub state: SnapshotState,
}
