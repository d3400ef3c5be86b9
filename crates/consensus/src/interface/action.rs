//! The actions that the core ([`Consensus`](crate::Consensus)) requests from the agent, which does
//! the I/O, and the queues of these actions.
//!
//! There is one queue for all members, one for the archive, one for all services, and one for each
//! client. So a slow client, for example, does not delay the archive or another client.
//!
//! The actions of a queue are taken in order, up to the first that is back pressured. A persist
//! action that is not done holds back the later actions of all queues. So no other process sees an
//! effect of a record before the record is durable.
//!
//! Templates are the ids of messages in Aeron's schema: docs/internals/cluster-protocol.md lists
//! them.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use wire::cluster::fingerprint::FingerprintMessage;
use wire::cluster::transfer::{MemberTransfer, TransferNotice};
use wire::position::Position;

use crate::id::{ClusterSessionId, CorrelationId, LeadershipTermId, MemberId, RecordingId};
use crate::interface::message::PeerMessage;
use crate::log::Loss;
use crate::membership::KnownMemberships;

/// How the agent answers an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The agent has begun the action. For a persist action it means that the record is durable.
    Done,
    /// The entry was appended to the log, which now ends at this position. Only for log actions.
    Appended(Position),
    /// The action is not possible now, or a record is not durable yet: the next drain offers the
    /// action again.
    BackPressured,
}

/// A record to make durable, or a message to a member. Both kinds share one queue, so that they
/// keep their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAction {
    /// Make a record durable before any later action.
    Persist(Persist),
    /// Send the message. If the peer is not connected, drop it and answer `Done`.
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: PeerMessage,
    },
    /// Send a message about a transfer of leadership, or drop it. It does not wait for records, and
    /// is offered only once.
    Transfer {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: MemberTransfer,
    },
}

/// A record of recording.log, node-state.dat or another state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Persist {
    /// node-state.dat: the highest term in which this member voted, was candidate or followed a
    /// leader.
    CandidateTerm {
        /// The term.
        term: LeadershipTermId,
        /// Append position at that time.
        log_position: Position,
    },
    /// recording.log: write the TERM entry of `term` first, then those of the empty terms from
    /// `gap_from` to the one before `term` (rule P2 in docs/internals/election.md). All begin at
    /// `base`, where the previous term ends. Sync the file.
    Term {
        /// The new term.
        term: LeadershipTermId,
        /// Where the new term begins.
        base: Position,
        /// First term without an entry: equal to `term` if there is no gap.
        gap_from: LeadershipTermId,
    },
    /// recording.log: remove the TERM entries of `from` and all later terms, and clear the end of
    /// the last remaining one. Sync the file.
    DropTerms {
        /// The lowest term to remove.
        from: LeadershipTermId,
    },
    /// recording.log: write the end of `term`, at an orderly termination. Sync the file.
    EndTerm {
        /// The term.
        term: LeadershipTermId,
        /// Where the term ends.
        end: Position,
    },
    /// recording.log: write the SNAPSHOT entries of the services from the highest id to 0, then
    /// that of the module. Sync the file.
    Snapshot {
        /// Term of the snapshot.
        term: LeadershipTermId,
        /// Base of that term.
        term_base: Position,
        /// Position of the snapshot.
        position: Position,
        /// Time of the cluster at the snapshot, in the configured unit.
        timestamp: i64,
        /// The recording with the module's own snapshot.
        module: RecordingId,
        /// The recordings of the services, service 0 first.
        services: Vec<RecordingId>,
    },
    /// log-loss.dat: the part of the log that this member lost (rule H3 in
    /// docs/internals/election.md).
    Loss(Loss),
    /// membership.dat: the memberships (sets of voting members) that may be in force.
    Memberships(KnownMemberships),
    /// log-loss.dat: remove the file, because the lost part is recovered.
    Regained,
}

/// An action for the archive, or for the log's publication, image and replays. The answers named
/// here are variants of [`ArchiveInput`](crate::ArchiveInput).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveAction {
    /// Close publication, image, replay, replication and catch-ups of the log, and stop its
    /// recording. Answer: `LogLeft`. The agent may skip earlier actions that it has not begun,
    /// except `TakeSnapshot`.
    LeaveLog,
    /// Create the log's publication, which continues at `position`. Answer: `PublicationReady`.
    CreatePublication {
        /// Where the new term begins.
        position: Position,
    },
    /// Record the publication of this leader. Answer: `RecordingStarted`.
    RecordPublication,
    /// Replay the recording of this member to its module and services. Answer: `ImageJoined`.
    StartReplay {
        /// Position of the first byte to replay.
        from: Position,
        /// End of the recording.
        to: Position,
    },
    /// Close the replay. No answer.
    StopReplay,
    /// Copy the log from the leader's recording into this member's recording. Answers:
    /// `Input::Recorded` as it grows, then `Replicated`.
    Replicate {
        /// The leader.
        from_member: MemberId,
        /// The log's recording in the leader's archive.
        leader_recording_id: RecordingId,
        /// Where to stop.
        stop: Position,
    },
    /// Truncate the recording of this member. Answer: `Truncated`.
    Truncate {
        /// The new end.
        position: Position,
    },
    /// Subscribe to the leader's log. With a catch-up, the answers are `CatchupReady`, then
    /// `ImageJoined` once the leader replays. Without one, the answer is `ImageJoined`.
    OpenLog {
        /// The leader.
        leader: MemberId,
        /// Transport session of the live log.
        session_id: i32,
        /// Whether the leader first replays the part that is missing here.
        is_catchup: bool,
    },
    /// Record the image of the leader's log. Answer: `RecordingStarted`.
    RecordImage,
    /// Catch-up is near the end: add the live destination. No answer.
    AddLiveDestination,
    /// Catch-up is over: remove its destination. No answer.
    RemoveCatchupDestination,
    /// As the leader: replay the log to a follower that is behind, and continue with new entries.
    /// The endpoint is in `Status::catchup_endpoint`. No answer.
    StartCatchup {
        /// The follower.
        member: MemberId,
        /// Position of the first byte to replay.
        from: Position,
    },
    /// As the leader: stop the replay to a follower. No answer.
    StopCatchup {
        /// The follower.
        member: MemberId,
    },
    /// Write the module's snapshot (`Consensus::snapshot`) to a recording. Answer: `SnapshotTaken`.
    TakeSnapshot {
        /// Position of the snapshot.
        position: Position,
        /// Leadership term of the snapshot.
        term: LeadershipTermId,
    },
}

/// An entry that the leader appends to the log. Some entries contain their own position, which the
/// agent fills in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Fields as in Aeron's schema.
pub enum LogAction<'a> {
    /// Template 24. The agent sets `log_position` to the position after the entry.
    NewLeadershipTerm {
        leadership_term_id: LeadershipTermId,
        timestamp: i64,
        term_base_log_position: Position,
        leader_member_id: MemberId,
        log_session_id: i32,
        time_unit: i32,
        app_version: i32,
    },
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
        reason: i32,
    },
    /// Template 20.
    Timer { leadership_term_id: LeadershipTermId, correlation_id: CorrelationId, timestamp: i64 },
    /// Template 23. The agent sets `log_position` to the position after the entry.
    ClusterAction { leadership_term_id: LeadershipTermId, timestamp: i64, action: i32, flags: i32 },
    /// Template 1 with a negative session id, then the payload.
    ServiceMessage {
        leadership_term_id: LeadershipTermId,
        session: ClusterSessionId,
        timestamp: i64,
        payload: &'a [u8],
    },
    /// A marker, a fingerprint or a failed handler (docs/internals/fingerprints.md).
    Fingerprint(&'a FingerprintMessage),
}

/// An action for one client, or for the authenticator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAction {
    /// Add the egress publication. Answers: `Connected` or `Unreachable`.
    Connect {
        /// Egress stream.
        response_stream_id: i32,
        /// Egress channel.
        response_channel: String,
    },
    /// Ask the authenticator. Answer: `Input::Authenticated`.
    Authenticate {
        /// Credentials from the connect request, or from the response to a challenge.
        credentials: Vec<u8>,
        /// Whether the credentials answer a challenge.
        is_challenge_response: bool,
    },
    /// Template 7.
    Challenge {
        /// Correlation id of the connect request.
        correlation_id: CorrelationId,
        /// Opaque bytes from the authenticator.
        challenge: Vec<u8>,
    },
    /// Template 2. If the client has disconnected, drop events with the code `Closed` or
    /// `AuthenticationRejected` and answer `Done`: they only report that the session is over. All
    /// other events wait until the client is connected.
    Event {
        /// Correlation id of the connect request; -1 if the event does not answer one.
        correlation_id: CorrelationId,
        /// Current term.
        leadership_term_id: LeadershipTermId,
        /// The leader as far as this member knows; -1 if there is none.
        leader_member_id: MemberId,
        /// The kind of event.
        code: EventCode,
        /// Text for the client, such as the reason of an error.
        detail: String,
    },
    /// Template 6: this member is the new leader. The agent adds the configured ingress endpoints.
    NewLeader {
        /// The new term.
        leadership_term_id: LeadershipTermId,
    },
    /// Template 27.
    AdminResponse {
        /// Correlation id of the request.
        correlation_id: CorrelationId,
        /// Type of the request.
        request_type: i32,
        /// 0 OK, 1 ERROR, 2 UNAUTHORISED_ACCESS.
        response_code: i32,
        /// Error text.
        message: String,
    },
    /// Close the egress publication and forget the session.
    Disconnect,
    /// A message during a transfer of leadership. It does not wait for records.
    Notice(ClientNotice),
}

/// A message that the agent has to send to a client during a transfer of leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientNotice {
    /// A notice that only clients of Coracle read.
    Transfer(TransferNotice),
    /// A `NewLeaderEvent` of this term that names this member as the leader, but with an endpoint
    /// that accepts no ingress.
    Divert(LeadershipTermId),
    /// A `NewLeaderEvent` of this term that names this member as the leader, with its real ingress
    /// endpoint. It ends a diversion.
    Recall(LeadershipTermId),
}

impl ClientAction {
    pub(crate) fn connect(response_stream_id: i32, response_channel: &str) -> Self {
        Self::Connect { response_stream_id, response_channel: response_channel.into() }
    }
}

/// `EventCode` of a session event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Aeron's names.
pub enum EventCode {
    Ok = 0,
    Error = 1,
    Redirect = 2,
    AuthenticationRejected = 3,
    Closed = 4,
}

/// An action for all services, which share one publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceAction {
    /// Template 40. The agent fills in channel and stream. Every service acknowledges the position
    /// `from`.
    JoinLog {
        /// Where the image joins.
        from: Position,
        /// Where the replay ends; `None` for the live log.
        to: Option<Position>,
        /// Transport session of the image.
        session_id: i32,
        /// If true, services do not connect to the clients of open sessions: a leader closes these
        /// sessions in the first election after its start.
        is_startup: bool,
        /// Whether this member leads.
        is_leader: bool,
    },
    /// Template 42.
    Terminate {
        /// Services terminate once they have read the log up to this position.
        position: Position,
        /// Whether services acknowledge the termination.
        ack_required: bool,
    },
    /// On a follower that takes a snapshot alone: read the log up to this position, close it, and
    /// take the snapshot. Every service acknowledges the position.
    TakeSnapshot(Position),
    /// Abort the snapshot of `TakeSnapshot`, unless it is complete.
    CancelSnapshot(Position),
}

/// Maximum length of the queue for members. At this length, new messages are dropped. Records to
/// persist are never dropped. An input adds only a few actions, so the queue grows that long only
/// if the agent does not drain it.
const QUEUE_MAX: usize = 16 * 1024;

#[derive(Clone, Debug)]
struct Queued<T> {
    /// Number of persist actions that were queued before this action, since the start.
    persists_before: u64,
    action: T,
}

/// The queues for members, archive and services. The queue for members contains the persist
/// actions. The queues for clients are in `session.rs`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActionQueues {
    peers: VecDeque<PeerAction>,
    archive: VecDeque<Queued<ArchiveAction>>,
    services: VecDeque<Queued<ServiceAction>>,
    /// Number of persist actions that were queued since the start.
    persist_queued: u64,
    /// Number of these actions whose record is durable.
    persist_done: u64,
    /// The value of `persist_queued` after the last record that is not that of a snapshot.
    consensus_queued: u64,
    /// Numbers of term records that may become durable together with the record after them, because
    /// no action depends on them alone.
    batched: Range<u64>,
}

impl ActionQueues {
    pub(crate) fn send(&mut self, to: MemberId, message: PeerMessage) {
        if self.peers.len() >= QUEUE_MAX {
            return;
        }
        // Positions of the log do not depend on the record of a snapshot. They are also the
        // heartbeats, so a slow sync of that record would otherwise cause an election.
        let overtakes = !self.is_persisted()
            && self.is_consensus_persisted()
            && matches!(message, PeerMessage::AppendPosition(_) | PeerMessage::CommitPosition(_));
        let action = PeerAction::Send { to, message };
        if overtakes {
            let is_sent = |action: &&PeerAction| matches!(action, PeerAction::Send { .. });
            self.peers.insert(self.peers.iter().take_while(is_sent).count(), action);
        } else {
            self.peers.push_back(action);
        }
    }

    pub(crate) fn persist(&mut self, record: Persist) {
        self.persist_queued += 1;
        if !matches!(record, Persist::Snapshot { .. }) {
            self.consensus_queued = self.persist_queued;
        }
        self.peers.push_back(PeerAction::Persist(record));
    }

    /// The number that the next queued record gets.
    pub(crate) const fn next_record(&self) -> u64 {
        self.persist_queued
    }

    /// Lets the term records from number `first` on share one sync. No other action must have been
    /// queued since that record.
    pub(crate) fn batch_records_from(&mut self, first: u64) {
        self.batched = first..self.persist_queued.saturating_sub(1);
    }

    /// How many of the next records need no sync of their own.
    #[inline]
    pub(crate) fn batched_records(&self) -> u64 {
        let is_batched = self.batched.start <= self.persist_done;
        if is_batched { self.batched.end.saturating_sub(self.persist_done) } else { 0 }
    }

    /// Whether a message that waits to be sent needs an [`Introduction`](crate::Introduction). The
    /// introduction tells the receiver the random id of this member's cluster directory (its
    /// incarnation), and the memberships that this member knows.
    pub(crate) fn needs_introduction(&self) -> bool {
        let is_introducing = |action: &PeerAction| match action {
            PeerAction::Send { message, .. } => message.is_introducing(),
            _ => false,
        };
        self.peers.iter().any(is_introducing)
    }

    /// Whether every requested record is durable.
    #[inline]
    pub(crate) fn is_persisted(&self) -> bool {
        self.persist_done == self.persist_queued
    }

    /// Whether every requested record is durable, except perhaps those of snapshots. The log and
    /// the clients need not wait for these.
    pub(crate) fn is_consensus_persisted(&self) -> bool {
        self.persist_done >= self.consensus_queued
    }

    /// The number of the record that is being made durable.
    pub(crate) fn pending_record(&self) -> Option<u64> {
        (!self.is_persisted()).then_some(self.persist_done)
    }

    pub(crate) fn archive(&mut self, action: ArchiveAction) {
        self.archive.push_back(Queued { persists_before: self.persist_queued, action });
    }

    pub(crate) fn service(&mut self, action: ServiceAction) {
        self.services.push_back(Queued { persists_before: self.persist_queued, action });
    }

    /// Removes the queued actions that concern the log. Called when this member stops publishing or
    /// receiving the log, as at the start of an election. Returns true if a
    /// [`ServiceAction::JoinLog`] was among them: then the services never receive it.
    pub(crate) fn discard_log_actions(&mut self) -> bool {
        self.archive.retain(|queued| matches!(queued.action, ArchiveAction::TakeSnapshot { .. }));
        let before = self.services.len();
        self.services.retain(|queued| !matches!(queued.action, ServiceAction::JoinLog { .. }));
        self.services.len() < before
    }

    pub(crate) fn drain_peers(&mut self, mut perform: impl FnMut(&PeerAction) -> Outcome) -> usize {
        let mut count = 0;
        while let Some(action) = self.peers.front() {
            if perform(action) == Outcome::BackPressured {
                break;
            }
            if matches!(action, PeerAction::Persist(_)) {
                self.persist_done += 1;
            }
            self.peers.pop_front();
            count += 1;
        }
        count
    }

    pub(crate) fn drain_archive(
        &mut self,
        perform: impl FnMut(&ArchiveAction) -> Outcome,
    ) -> usize {
        drain(&mut self.archive, self.persist_done, perform)
    }

    pub(crate) fn drain_services(
        &mut self,
        perform: impl FnMut(&ServiceAction) -> Outcome,
    ) -> usize {
        drain(&mut self.services, self.persist_done, perform)
    }
}

fn drain<T>(
    queue: &mut VecDeque<Queued<T>>,
    persist_done: u64,
    mut perform: impl FnMut(&T) -> Outcome,
) -> usize {
    let mut count = 0;
    while let Some(queued) = queue.front() {
        if queued.persists_before > persist_done
            || perform(&queued.action) == Outcome::BackPressured
        {
            break;
        }
        queue.pop_front();
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_overtake_the_record_of_a_snapshot_but_no_other() {
        let (term, position, module) = (LeadershipTermId(0), Position(0), RecordingId(0));
        let (term_base, timestamp, services) = (position, 0, Vec::new());
        let snapshot = Persist::Snapshot { term, term_base, position, timestamp, module, services };
        let heartbeat = PeerMessage::CommitPosition(crate::CommitPosition {
            leadership_term_id: term,
            log_position: position,
            leader_member_id: MemberId(0),
        });
        let mut queues = ActionQueues::default();
        for (record, sent) in [(snapshot, 1), (Persist::Regained, 0)] {
            queues.persist(record);
            queues.send(MemberId(1), heartbeat.clone());
            let count = queues.drain_peers(|action| match action {
                PeerAction::Persist(_) => Outcome::BackPressured,
                _ => Outcome::Done,
            });
            assert_eq!(count, sent);
        }
    }

    #[test]
    fn later_actions_wait_until_a_record_is_durable() {
        let mut out = ActionQueues::default();
        out.archive(ArchiveAction::StopReplay);
        out.persist(Persist::DropTerms { from: LeadershipTermId(3) });
        out.archive(ArchiveAction::RecordImage);
        assert_eq!(out.drain_archive(|_| Outcome::Done), 1);
        assert_eq!(out.drain_peers(|_| Outcome::BackPressured), 0);
        assert_eq!(out.drain_archive(|_| Outcome::Done), 0);
        assert_eq!(out.drain_peers(|_| Outcome::Done), 1);
        assert_eq!(out.drain_archive(|_| Outcome::Done), 1);
    }
}
