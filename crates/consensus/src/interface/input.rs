//! The inputs of the core, [`Consensus`](crate::Consensus). The agent, which does the I/O for the
//! core, passes one input to the core for each event.
//!
//! Payloads are borrowed: the core copies what it keeps. Template numbers are the ids of messages
//! in Aeron's schema: see docs/internals/cluster-protocol.md. Timestamps and deadlines are in units
//! of the cluster's time, which is [`Config::time_unit`](crate::Config::time_unit).

use wire::cluster::clock::ClockReport;
use wire::cluster::fingerprint::{Failed, StateVote};
use wire::cluster::identity::LogIdentity;
use wire::cluster::progress::ProgressReport;
use wire::cluster::query::MemberRead;
use wire::cluster::transfer::{MemberTransfer, TransferAck};
use wire::position::Position;

use crate::id::{
    ClusterSessionId, CorrelationId, LeadershipTermId, MemberId, RecordingId, ServiceId,
};
use crate::interface::config::FormatOptions;
use crate::interface::message::PeerMessage;
use crate::interface::observation::Observation;
use crate::membership::Introduction;
use crate::repair::Hole;

/// One event that the agent reports to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<'a> {
    /// Time has passed. The agent reports this after the other inputs of a duty cycle.
    Tick,
    /// A decoded message of the consensus stream. The core checks its fields.
    Peer(PeerMessage),
    /// The host of a member refuses messages to the member, because no socket is bound to the port
    /// of its consensus endpoint. The member's process has probably ended, but a firewall can cause
    /// this too. An agent that cannot detect refusals never passes this in.
    PortUnreachable(MemberId),
    /// A decoded message of an ingress stream, except session messages (see `Consensus::admit`).
    Ingress(Ingress<'a>),
    /// A client's egress publication or ingress image has changed.
    Client(ClientInput),
    /// The authenticator decided about a session; answers `ClientAction::Authenticate`.
    Authenticated(ClusterSessionId, Verdict<'a>),
    /// A message of a service, or the loss of a service.
    Service(ServiceInput<'a>),
    /// An event read from the log (replay, catch-up or live); `position` is just after it.
    ///
    /// The agent reads only up to `Status::log_limit`, and asks for the limit again after each
    /// event.
    Log {
        /// Position after the event.
        position: Position,
        /// The event.
        event: LogEvent<'a>,
    },
    /// The log was read up to here, but no event for the core ends here: padding at the end of a
    /// term buffer, a part of a message, or a message that the core does not need.
    Consumed(Position),
    /// How far this member's archive has stored the log, either by recording it or by replicating
    /// it from the leader's archive.
    Recorded(Position),
    /// On the leader: the agent appended a session message, and the log now ends at this position.
    /// `Consensus::appended` reports the same, and also counts as activity of the session.
    Appended(Position),
    /// The completion of an archive action, or an event of the archive or the log's image.
    Archive(ArchiveInput),
    /// An operator changed the control toggle.
    Control(Control),
    /// Precedes each message that [may have an introduction](crate::PeerMessage::is_introducing).
    /// If the message has none, pass in [`Introduction::SILENT`].
    Introduction(MemberId, &'a Introduction),
    /// A member whose messages were passed in has turned out to have another history.
    MemberExcluded(MemberId),
    /// The identity of the log is established. The leader announces it to new sessions.
    LogIdentity(LogIdentity),
    /// The id of the log's recording. Precedes the inputs that report positions of that recording.
    RecordingId(RecordingId),
    /// The rest of a message was read up to here, but not its beginning. This member had appended
    /// the message as the leader, and lost its leadership when only a part of it was committed.
    RestOfMessage(Position),
    /// Replaces [`Config::ingress_endpoints`](crate::Config), after a machine was replaced.
    IngressEndpoints(&'a str),
    /// Precedes a client's request for a session.
    SessionTerms {
        /// Maximum length of a message, in bytes.
        longest_message: usize,
        /// Why the streams of another session do not fit.
        lack_of_room: Option<&'a str>,
        /// Whether the services of all members know the message that names a client's session.
        allows_attachments: bool,
        /// Whether they all accept batches of numbered messages.
        allows_batches: bool,
    },
    /// Why new sessions are refused from now on; `None` accepts them again.
    SessionRefusal(Option<&'a str>),
    /// The log has refused a message of this session, for this reason. The session stays open.
    MessageRefused(ClusterSessionId, &'a str),
    /// Whether a transfer [diverts](crate::ClientNotice::Divert) clients that ignore its notices.
    DivertsClients(bool),
    /// An operator asks the leader to hand over: to this member, or to any that has caught up.
    /// [`Event::Transferred`](crate::Event) has the result.
    TransferRequest(Option<MemberId>),
    /// This member is to end in order: see [`TransferStatus`](crate::TransferStatus).
    CloseRequest,
    /// A message of another member about a transfer.
    Transfer(MemberTransfer),
    /// A client acknowledges a notice. Follows the earlier messages of that client.
    TransferAck(TransferAck),
    /// All services of this member have applied the log up to here.
    ServicePosition(Position),
    /// The leader's log ends here, with padding. An entry that does not fit into a term buffer
    /// leaves that behind, although it is not appended.
    Padded(Position),
    /// The leader's archive has written its log up to here, and will sync that before the recording
    /// stops. A quorum of followers can commit this part before that sync.
    Written(Position),
    /// How far services and driver are. A stalled leader may begin an election upon this.
    Observation(&'a Observation),
    /// The report of another member about its progress.
    Progress(ProgressReport),
    /// A message of another member about read positions.
    Read(MemberRead),
    /// No query waits for a read position any more.
    QueriesEnded,
    /// What a service of this member or of another one says about its state.
    StateVote(StateVote),
    /// Handlers that have panicked in a service of this member.
    Failed(Failed),
    /// An operator accepts the state of a quorum in which no build can vouch for the last answers.
    WitnessWaived,
    /// The options of this member that concern formats. Precedes the first vote.
    FormatOptions(FormatOptions),
    /// A backup or standby that lacks the newest format has asked this member.
    OlderCopy,
    /// The wall clock of another member.
    Clock(ClockReport),
    /// The members that the log wants. An election makes them the voters.
    WantedMembers {
        /// Their ids.
        members: &'a [MemberId],
        /// Whether a leader has found them
        /// [in force](crate::Status::are_wanted_members_in_force).
        is_in_force: bool,
    },
    /// For the model check: this member proposes the wanted members in its next election, as the
    /// successor of a leader does. A leader steps down for that.
    ProposeWantedMembers,
    /// Replaces the known holes of the log's recording, whenever they change. Holes that exist at
    /// the start precede the first tick.
    Holes(&'a [Hole]),
    /// The recording ends here, after a hole that reached its end was repaired. Precedes `Holes`.
    RepairedEnd(Position),
    /// The [awaited leader](crate::RepairStatus) answers no requests for pieces. The member records
    /// a loss and truncates its log at the needed hole, to copy the rest from that leader (R6).
    GiveUpHole,
    /// The leader asks this follower for a snapshot: see
    /// [`SnapshotStatus`](crate::SnapshotStatus).
    FollowerSnapshotRequest(MemberId),
    /// How far a service has come with its part of a snapshot.
    SnapshotProgress {
        /// Position of the snapshot.
        position: Position,
        /// `None` before the service acknowledges a part that it goes on writing.
        is_recorded: Option<bool>,
    },
    /// Whether the services have loaded or written a snapshot for so long that an election should
    /// not wait for them.
    SnapshotOverdue(bool),
}

/// Ingress messages that are not session messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Fields as in Aeron's schema.
pub enum Ingress<'a> {
    /// Template 3.
    Connect {
        correlation_id: CorrelationId,
        response_stream_id: i32,
        /// Protocol version of the client, `major << 16 | minor << 8 | patch`; 0 if absent.
        version: i32,
        /// The client's egress channel, with the parameters that the agent has added.
        response_channel: &'a str,
        credentials: &'a [u8],
    },
    /// Template 4.
    Close { leadership_term_id: LeadershipTermId, session: ClusterSessionId },
    /// Template 5.
    KeepAlive { leadership_term_id: LeadershipTermId, session: ClusterSessionId },
    /// Template 8.
    ChallengeResponse {
        correlation_id: CorrelationId,
        session: ClusterSessionId,
        credentials: &'a [u8],
    },
    /// Template 26. The agent has already asked the authorisation service.
    Admin {
        leadership_term_id: LeadershipTermId,
        session: ClusterSessionId,
        correlation_id: CorrelationId,
        /// `AdminRequestType`: 0 is SNAPSHOT.
        request_type: i32,
        is_authorised: bool,
    },
}

/// Changes of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientInput {
    /// The client's egress publication has a subscriber; answers `ClientAction::Connect`.
    Connected(ClusterSessionId),
    /// The client's egress publication cannot be added; answers `ClientAction::Connect`.
    Unreachable(ClusterSessionId),
    /// The ingress image linked to the session is gone.
    IngressLost(ClusterSessionId),
}

/// What the authenticator decided about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The session is opened with this principal (at most [`PRINCIPAL_BYTES_MAX`] bytes).
    Accepted {
        /// Opaque bytes from the authenticator.
        principal: &'a [u8],
    },
    /// The client has to answer a challenge first.
    Challenge {
        /// Opaque bytes from the authenticator.
        challenge: &'a [u8],
    },
    /// The session is refused.
    Rejected,
}

/// Maximum length of a principal, in bytes. A session with a longer one is refused.
pub const PRINCIPAL_BYTES_MAX: usize = 4096;

/// Messages of services, and the loss of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Fields as in Aeron's schema.
pub enum ServiceInput<'a> {
    /// Template 1 on the control stream: a message that a service offers to the cluster. The leader
    /// appends it to the log.
    Offered { service: ServiceId, payload: &'a [u8] },
    /// Template 30.
    CloseSession { session: ClusterSessionId },
    /// Template 30 with the complement of the id. Only the leader's service asks for this, so no
    /// snapshot may show it.
    DropSession { session: ClusterSessionId },
    /// Template 31. `asked_at` is the log position that the service had reached when it sent the
    /// request. Only Coracle's services include it.
    ScheduleTimer { correlation_id: CorrelationId, deadline: i64, asked_at: Option<Position> },
    /// Template 32.
    CancelTimer { correlation_id: CorrelationId },
    /// Template 33: the service has completed an action at this log position. After a snapshot,
    /// `relevant_id` is the recording id of the service's snapshot. After a snapshot or a start, a
    /// `relevant_id` of -1 means that the service failed.
    Ack { service: ServiceId, ack_id: i64, log_position: Position, relevant_id: i64 },
    /// The heartbeat counter of the service is gone, so its container has ended.
    Died { service: ServiceId },
}

/// Events of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Fields as in Aeron's schema.
pub enum LogEvent<'a> {
    /// Template 1: a message of a client (its session id is positive) or of a service (negative).
    SessionMessage {
        leadership_term_id: LeadershipTermId,
        session: ClusterSessionId,
        timestamp: i64,
    },
    /// Template 20.
    Timer { leadership_term_id: LeadershipTermId, correlation_id: CorrelationId, timestamp: i64 },
    /// Template 21.
    SessionOpen {
        leadership_term_id: LeadershipTermId,
        correlation_id: CorrelationId,
        session: ClusterSessionId,
        timestamp: i64,
        response_stream_id: i32,
        response_channel: &'a str,
        principal: &'a [u8],
    },
    /// Template 22.
    SessionClose {
        leadership_term_id: LeadershipTermId,
        session: ClusterSessionId,
        timestamp: i64,
        /// Code of a [`CloseReason`](crate::CloseReason).
        reason: i32,
    },
    /// Template 23.
    ClusterAction {
        leadership_term_id: LeadershipTermId,
        log_position: Position,
        timestamp: i64,
        /// `ClusterAction`: 0 SUSPEND, 1 RESUME, 2 SNAPSHOT.
        action: i32,
        /// The value 1 means that the action is only for standby nodes.
        flags: i32,
    },
    /// Template 24.
    NewLeadershipTerm {
        leadership_term_id: LeadershipTermId,
        log_position: Position,
        timestamp: i64,
        term_base_log_position: Position,
        /// A code of `ClusterTimeUnit`; `None` means MILLIS.
        time_unit: Option<i32>,
    },
}

/// Completions and events of the archive, and of the log's publication, image and replays. The
/// actions named here are variants of [`ArchiveAction`](crate::ArchiveAction).
///
/// After `LogLeft` no completion of an earlier action may arrive, except `SnapshotTaken`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveInput {
    /// Answers `LeaveLog`: everything that belongs to the log is closed, its recording too.
    LogLeft {
        /// Stop position of the log's recording; 0 without one.
        recorded: Position,
    },
    /// Answers `CreatePublication`.
    PublicationReady {
        /// Transport session of the live log.
        session_id: i32,
    },
    /// Answers `RecordPublication` and `RecordImage`: the recording's counter exists.
    RecordingStarted {
        /// The recording of the log.
        recording_id: RecordingId,
        /// Where it began, or where it continues an earlier recording.
        position: Position,
    },
    /// The recording of the log stopped without a request.
    RecordingStopped {
        /// Where it stopped.
        position: Position,
    },
    /// Answers `StartReplay` and `OpenLog`: the image exists, and nothing of it was read yet.
    ImageJoined {
        /// Transport session of the image.
        session_id: i32,
        /// Its join position.
        position: Position,
    },
    /// The image of the log is closed, and the agent has read it up to `Status::log_limit`.
    ImageClosed {
        /// Whether the leader closed its publication, as in an orderly shutdown.
        is_end_of_stream: bool,
    },
    /// Answers `OpenLog` with catch-up: the destination is added, and its endpoint is resolved.
    CatchupReady,
    /// Answers `Replicate`: the replication has ended.
    Replicated {
        /// The end of this member's recording. If it is below the requested stop position, a new
        /// election begins.
        position: Position,
    },
    /// Answers `Truncate`.
    Truncated {
        /// The new end of this member's recording.
        position: Position,
    },
    /// The recording of the log is corrupt: it cannot be read from this position on. The member
    /// truncates it there, and copies the rest from a leader (rules H1 to H4).
    Rotten {
        /// Where the first corrupt or missing frame begins.
        position: Position,
    },
    /// Answers `TakeSnapshot`, also if the snapshot failed.
    SnapshotTaken {
        /// Recording of the module's own snapshot. `None` if the snapshot failed: the member
        /// continues without it.
        recording_id: Option<RecordingId>,
    },
    /// An action on the log failed. A new election begins.
    Failed,
    /// Storage is full or failing, the archive or the driver is gone, or `LeaveLog` failed: this
    /// node must stop.
    Lost,
}

/// Requests of an operator (control toggle, counter type 202).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Read no ingress, and fire no timers.
    Suspend,
    /// Undo `Suspend`.
    Resume,
    /// Take a snapshot on every member.
    Snapshot,
    /// Take a snapshot, then stop every member.
    Shutdown,
    /// Stop every member, without a snapshot.
    Abort,
    /// Ask standby nodes to take a snapshot.
    StandbySnapshot,
}

/// Which position an input advances. Under load, each message causes inputs that only advance a
/// position, so the core does less work for them.
///
/// The variant determines how the election's state machine handles the input. That state machine
/// keeps running after the election is complete, to begin a new election when one is needed, for
/// example when the leader is silent. During an election, the core treats every input as
/// [`PositionUpdate::None`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PositionUpdate {
    /// The log was read or appended to. The state machine does not need this input.
    OfLog,
    /// A recording of any member grew, or the commit position rose. The state machine stores the
    /// new position, but checks only at the next tick whether it causes a transition.
    OfRecordings,
    /// Any other input. It may cause a transition of the state machine at once.
    None,
}

impl Input<'_> {
    pub(crate) fn position_update(&self) -> PositionUpdate {
        match self {
            Self::Appended(_)
            | Self::Consumed(_)
            | Self::Log { event: LogEvent::SessionMessage { .. }, .. } => PositionUpdate::OfLog,
            Self::Recorded(_)
            | Self::Peer(PeerMessage::AppendPosition(_) | PeerMessage::CommitPosition(_)) => {
                PositionUpdate::OfRecordings
            }
            _ => PositionUpdate::None,
        }
    }
}

/// Header of a session message in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionHeader {
    /// The leader's term.
    pub leadership_term_id: LeadershipTermId,
    /// The session.
    pub session: ClusterSessionId,
    /// Cluster time at which the message is appended, in units of `Config::time_unit`.
    pub timestamp: i64,
}

/// What to do with a session message of the ingress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admit {
    /// Append the message after this header, then call [`crate::Consensus::appended`].
    Append(SessionHeader),
    /// Drop the message without an answer, as Aeron does. Either the message has another term, or
    /// its session is not open, or this member does not lead.
    Drop,
    /// Leave the message in the ingress image: nothing may be appended now.
    Wait,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agent moves an input for each message of a client.
    #[test]
    fn no_input_is_larger_than_a_message_of_a_peer() {
        assert_eq!(size_of::<Input<'_>>(), size_of::<PeerMessage>());
    }
}
