//! The inputs that have no counterpart in Aeron's protocol. They are apart from
//! [`Input`](crate::Input), because programs may match that type exhaustively.

use alloc::string::String;

use wire::cluster::clock::ClockReport;
use wire::cluster::fingerprint::{Failed, StateVote};
use wire::cluster::progress::ProgressReport;
use wire::cluster::query::MemberRead;
use wire::cluster::transfer::{MemberTransfer, TransferAck};
use wire::position::Position;
use wire::time::Now;

use crate::fingerprints::FormatOptions;
use crate::{
    ClusterSessionId, Consensus, Introduction, LogIdentity, MemberId, Observation, RecordingId,
};

/// One event that the agent reports with [`Consensus::handle_extension`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Extension<'a> {
    /// Precedes each message that [may have an introduction](crate::PeerMessage::is_introducing).
    /// If the message has none, pass in [`Introduction::SILENT`].
    Introduction(MemberId, &'a Introduction),
    /// A member whose messages were passed in has turned out to have another history.
    MemberExcluded(MemberId),
    /// The identity of the log is established. The leader announces it to new sessions.
    LogIdentity(LogIdentity),
    /// The id of the log's recording. Precedes the inputs that report positions of that recording.
    RecordingId(RecordingId),
    /// The rest of a message was read up to here, but not its beginning, which this member had
    /// appended as the leader.
    RestOfMessage(Position),
    /// Replaces [`Config::ingress_endpoints`](crate::Config), after a machine was replaced.
    IngressEndpoints(&'a str),
    /// Precedes a client's request for a session.
    SessionTerms {
        /// Maximum length of a message, in bytes.
        longest_message: usize,
        /// Why the streams of another session do not fit.
        lack_of_room: Option<String>,
        /// Whether the services of all members know the message that names a client's session.
        allows_attachments: bool,
        /// Whether they all accept batches of numbered messages.
        allows_batches: bool,
    },
    /// Why new sessions are refused from now on; `None` accepts them again.
    SessionRefusal(Option<String>),
    /// The log has refused a message of this session, for this reason. The session stays open.
    MessageRefused(ClusterSessionId, &'a str),
    /// Whether a transfer [diverts](crate::ClientNotice::Divert) clients that ignore its notices.
    DivertsClients(bool),
    /// An operator asks the leader to hand over: to this member, or to any that has caught up.
    TransferRequest(Option<MemberId>),
    /// This member is to end in order: see [`Status::may_close`](crate::Status::may_close).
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
}

impl Consensus {
    /// Handles one input of an extension.
    #[inline(always)] // Each caller passes one variant, so only its arm remains.
    pub fn handle_extension(&mut self, now: Now, input: Extension<'_>) {
        match input {
            Extension::Introduction(from, introduction) => self.introduce(from, introduction),
            Extension::MemberExcluded(member) => self.forget_member(member),
            Extension::LogIdentity(identity) => self.set_log_identity(identity),
            Extension::RecordingId(id) => self.set_recording_id(id),
            Extension::RestOfMessage(position) => self.read_rest(position, now),
            Extension::IngressEndpoints(endpoints) => self.set_ingress_endpoints(endpoints),
            Extension::SessionTerms {
                longest_message,
                lack_of_room,
                allows_attachments,
                allows_batches,
            } => {
                self.set_longest_message(longest_message);
                self.set_admission(|_| lack_of_room, allows_attachments);
                self.allow_batches(allows_batches);
            }
            Extension::SessionRefusal(reason) => self.refuse_sessions(reason),
            Extension::MessageRefused(session, reason) => self.refuse_message(session, reason),
            Extension::DivertsClients(diverts) => self.set_diverting_clients(diverts),
            Extension::TransferRequest(to) => self.transfer_leadership(to, now),
            Extension::CloseRequest => self.prepare_to_close(now),
            Extension::Transfer(message) => self.on_transfer_message(&message, now),
            Extension::TransferAck(ack) => self.on_transfer_ack(&ack),
            Extension::ServicePosition(position) => self.set_service_position(position),
            Extension::Padded(end) => self.on_padded(end),
            Extension::Written(position) => self.on_written(position),
            Extension::Observation(observation) => self.observe_progress(observation, now),
            Extension::Progress(report) => self.on_progress_report(&report, now),
            Extension::Read(message) => self.on_read_message(&message, now.mono),
            Extension::QueriesEnded => self.reads.cancel_tickets(),
            Extension::Failed(failed) => self.ctx.fingerprints.on_own_failure(failed),
            Extension::StateVote(vote) => {
                let member = MemberId(vote.member_id);
                if member == self.ctx.id() || self.ctx.members.contains(member) {
                    self.ctx.fingerprints.on_vote(vote, now.mono);
                }
            }
            Extension::WitnessWaived => self.ctx.fingerprints.waive_witness(),
            Extension::FormatOptions(options) => self.ctx.fingerprints.set_options(options),
            Extension::OlderCopy => self.ctx.fingerprints.on_older_copy(now.mono),
            Extension::Clock(report) => self.on_clock_report(&report, now),
            Extension::WantedMembers { members, is_in_force } => {
                self.want_members(members, is_in_force);
            }
        }
    }
}
