//! Layer 3 of ARCHITECTURE.md: the decisions of a cluster member, without I/O.
//!
//! [`Consensus`], the core, is a state machine that takes inputs and returns actions. It has no
//! clock and no threads, and its random numbers come from a seed, so equal inputs cause equal
//! actions. It uses the protocol of Aeron Cluster. The comments refer to rules such as P1 and H4:
//! docs/internals/election.md lists them.
//!
//! # The contract of the agent
//!
//! The agent is the code that does the I/O for the core: the consensus module in the crate
//! `cluster`.
//!
//! **Duty cycle.** Pass in everything that happened ([`Consensus::handle`]), then one
//! [`Input::Tick`]. Then drain the queues: first [`Consensus::drain_peers`], because it has the
//! records that must be durable before the other queues continue, then
//! [`Consensus::drain_archive`], [`Consensus::drain_services`], [`Consensus::drain_clients`] and
//! [`Consensus::drain_log`]. Then publish role, states, term and commit position of
//! [`Consensus::status`] as counters. Call [`Consensus::poll_event`] every few milliseconds. The
//! monotonic time that you pass in must never decrease; the wall clock may jump in either
//! direction.
//!
//! **Durability.** Answer `BackPressured` to a [`Persist`] action while the agent writes it, and
//! `Done` once it is durable. Later actions of all queues wait for that. Only the record of a
//! snapshot holds up neither heartbeats, nor clients, nor the log.
//!
//! **Start.** Call [`Consensus::new`] with the state in the directory, and [`Consensus::restore`]
//! for each item of the newest snapshot. Each service acknowledges its start with ack id 0, at the
//! position of the snapshot (0 without one); a relevant id of -1 means that the service failed to
//! start. Once all services have started, the module is ACTIVE and the first election begins.
//!
//! **Completion.** Answer `Appended` to a [`LogAction`] once the entry is in the log, and `Done` to
//! a [`Persist`] action once it is durable. Answer `Done` to all other actions as soon as they have
//! begun. These inputs report the results:
//!
//! | action | answered by |
//! |---|---|
//! | [`ArchiveAction::LeaveLog`] | [`ArchiveInput::LogLeft`] |
//! | `CreatePublication` | `PublicationReady` |
//! | `RecordPublication`, `RecordImage` | `RecordingStarted`, then `Input::Recorded` repeatedly |
//! | `StartReplay` | `ImageJoined` |
//! | `OpenLog` live | `ImageJoined` |
//! | `OpenLog` with catch-up | `CatchupReady`; after the leader's replay began, `ImageJoined` |
//! | `Replicate` | `Input::Recorded` repeatedly, then `Replicated` |
//! | `Truncate` | `Truncated` |
//! | any of the above, if it fails | `Failed`; `Lost` if `LeaveLog` fails, or storage is gone |
//! | `TakeSnapshot` | `SnapshotTaken`: also during an election, and also if the snapshot failed |
//! | [`ServiceAction::JoinLog`] | one [`ServiceInput::Ack`] of every service, at `from` |
//! | [`ServiceAction::Terminate`] | the same, at `position` |
//! | [`ClientAction::Connect`] | [`ClientInput::Connected`] or `Unreachable` |
//! | [`ClientAction::Authenticate`] | [`Input::Authenticated`], at any later time |
//!
//! After `LogLeft`, do not pass in `Recorded` for the old log. Do not pass in the results of
//! actions that came before `LeaveLog` either, except for `SnapshotTaken`.
//!
//! Each service numbers its acknowledgements: 0 is for its start. A service must acknowledge every
//! `JoinLog`, even if the log was closed (`LeaveLog`) before the service had an image of it. The
//! core sends the next `JoinLog` only after that.
//!
//! **Reading the log** (replay, catch-up, live): read only up to [`Status::log_limit`], and ask
//! for the limit again after each event. Pass in each event as [`Input::Log`], and all else that is
//! read, such as padding, as [`Input::Consumed`]. Services read up to
//! [`Status::commit_position`]. If the image closes, report [`ArchiveInput::ImageClosed`] once
//! everything within the limit is read.
//!
//! **Ingress**: ask [`Consensus::admit`] about each session message. On `Append`, append header and
//! payload in one offer, and call [`Consensus::appended`] at once. On `Wait`, do not poll ingress
//! now. Pass in all other ingress messages as [`Input::Ingress`]. Append nothing else to the log
//! except the entries that [`Consensus::drain_log`] requests.
//!
//! **Recording**: pass in the id of the log's recording as [`Input::RecordingId`] before
//! the inputs that report positions of that recording.
//!
//! **Peers**: pass in every decoded message of the consensus stream, with three exceptions:
//! messages of other clusters, those of `excluded_members`, and new terms of a leader with an
//! incompatible application version. Some messages carry an [`Introduction`], which identifies the
//! sender's directory: pass that in first, as [`Input::Introduction`].
//!
//! **Progress**: pass in the reports of other members as [`Input::Progress`]. At
//! least once in each heartbeat interval pass in [`Input::Observation`], then call
//! [`Consensus::drain_progress_reports`]. Without these calls a stalled leader keeps its role.
//!
//! **Transfers**: pass in [`Input::TransferRequest`], the messages of members and clients, and
//! the position of the services while [`Status::transfer`] needs it.
//!
//! **Fingerprints**: pass in the votes of this member's services and of other members as
//! [`Input::StateVote`]. The log of an agent that passes in no votes gets no fingerprints.
//!
//! **Holes**: pass in the damaged ranges of the log's recording as [`Input::Holes`], and fetch them
//! from other members as the module [`repair`] allows. An agent that cannot repair passes in
//! [`ArchiveInput::Rotten`] instead, and the member truncates its log.
//!
//! **Clocks**: pass in the reports of other members as [`Input::Clock`]. Every few milliseconds
//! call [`Consensus::poll_clock_report`], and then [`Consensus::announce_time`]. An agent that
//! calls neither gives the log the time of its own wall clock.
//!
//! **Member lists**: pass in the newest list of the log as [`Input::WantedMembers`], also right
//! after the start. Store it before you answer the next [`Persist`] action. An agent that passes in
//! no list keeps the configured members.
//!
//! **Reads**: call [`Consensus::admit_query`] for each query, pass in [`Input::Read`], and call
//! [`Consensus::drain_read_messages`] while [`Status::has_reads`]. A service may answer once it has
//! reached [`Status::read_position`].

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod context;
mod election;
pub mod fingerprints;
mod interface;
mod log;
mod membership;
mod progress;
mod read_index;
pub mod repair;
mod snapshot;
mod state;
pub mod storage;
mod transfer;

pub use context::digest::Rename;
pub use context::{Counters, Halt};
pub use election::ElectionState;
pub use election::candidacy::Obstacle;
pub use election::leadership::Role;
pub use interface::action::{
    ArchiveAction, ClientAction, ClientNotice, EventCode, LogAction, Outcome, PeerAction, Persist,
    ServiceAction,
};
pub use interface::close_reason::CloseReason;
pub use interface::config::{Config, Rules, TimeUnit, Timeouts};
pub use interface::event::Event;
pub use interface::id::{
    ClusterSessionId, CorrelationId, LeadershipTermId, MemberId, RecordingId, ServiceId,
};
pub use interface::input::{
    ArchiveInput, ClientInput, Control, Ingress, Input, LogEvent, PRINCIPAL_BYTES_MAX,
    ServiceInput, Verdict,
};
pub use interface::message::{
    AppendPosition, CanvassPosition, CatchupPosition, CommitPosition, NewLeadershipTerm,
    PeerMessage, RequestVote, StopCatchup, TerminationAck, TerminationPosition, Vote,
};
pub use interface::status::{
    ControlStatus, MemberStatus, RepairStatus, SessionStatus, SnapshotStatus, Status,
    TransferStatus,
};
pub use log::clock::ClockNotice;
pub use log::clock::agreement::ClockVerdict;
pub use log::loss::Loss;
pub use log::term::{Incoherent, TermRecord, TermTable};
pub use log::{Admit, SessionHeader};
pub use membership::change::{ChangeError, MEMBERS_MAX, MemberChange};
pub use membership::identity::{
    IdentityRole, IdentityState, LogClaim, SourceIdentity, excluded_members, next_identity,
};
pub use membership::new_disk::{DirectoryAction, DirectoryFacts, NewDiskCause};
pub use membership::{Incarnation, Introduction, KnownMemberships, Membership, PROPOSED_MAX, Seat};
pub use progress::{Health, Observation, PeerProgress, ProgressRule};
pub use read_index::ReadTicket;
pub use snapshot::SnapshotItem;
pub use snapshot::recovery::{Recovery, SnapshotEntry, SnapshotSet, newest_snapshot};
pub use snapshot::report::{SnapshotPosition, SnapshotResult, SnapshotState};
pub use state::control::{ModuleState, Toggle};
pub use transfer::TransferError;
pub use wire::cluster::identity::{Fork, ForkCause, LogId, LogIdentity};

use wire::cluster::query::MemberRead;
use wire::time::{Nanos, Now};

use context::Context;
use election::Election;
use interface::input::PositionUpdate;
use read_index::ReadIndex;
use state::service::Barrier;
use state::session::Connect;
use transfer::Transfers;

/// Maximum number of transitions of the election after one input. Correct code needs fewer: the
/// limit only ends a loop that a bug in a phase would cause.
const ADVANCES_MAX: usize = 16;

/// The consensus state machine of one member.
#[derive(Clone, Debug)]
pub struct Consensus {
    ctx: Context,
    election: Election,
    is_log_back_pressured: bool,
    transfers: Transfers,
    reads: ReadIndex,
    /// The reply to a message about reads, until it is drained.
    reply: Option<(MemberId, MemberRead)>,
    /// Whether a service of this member has a state hash, so that the log gets fingerprints.
    has_state_hash: bool,
    /// When the next marker is due, as the last drain of the log has found.
    marker_due: Nanos,
}

impl Consensus {
    /// Longest time from [`crate::Input::CloseRequest`] until this member may close.
    pub const CLOSING_TIMEOUT: Nanos = transfer::CLOSING_TIMEOUT;

    /// Starts a member with the state in its directory. `seed` determines its random delays.
    ///
    /// The first election begins once all services have acknowledged their start.
    #[must_use]
    pub fn new(mut config: Config, recovery: &Recovery, seed: u64, now: Now) -> Self {
        config.rules = config.rules.in_force();
        let mut ctx = Context::start(config, recovery, seed, now);
        let position = ctx.log.position;
        ctx.state.services.expect(Barrier::Start, position);
        ctx.complete_barriers();
        ctx.expect_recorded(position);
        // The time is mixed in, because the seed repeats after a restart within a process.
        let reads = ReadIndex::new(seed.cast_signed() ^ now.epoch.0);
        Self {
            ctx,
            election: Election::Starting,
            is_log_back_pressured: false,
            transfers: Transfers::default(),
            reads,
            reply: None,
            has_state_hash: false,
            marker_due: Nanos::MAX,
        }
    }

    /// Restores one item of the module's snapshot. Pass in all items in order, before any input.
    /// Returns false if the item contradicts those before it, or this member's configuration: then
    /// the snapshot must not be used.
    pub fn restore(&mut self, item: SnapshotItem<'_>) -> bool {
        self.ctx.state.restore(item, self.ctx.now.mono)
    }

    /// Passes the items of the module's snapshot to `write`, in order. The agent writes them
    /// between the markers BEGIN and END when it performs [`ArchiveAction::TakeSnapshot`].
    pub fn snapshot(&self, write: impl FnMut(SnapshotItem<'_>)) {
        self.ctx.state.snapshot(write);
    }

    /// Handles one input.
    #[inline(always)] // Most callers pass one variant, so only its arm remains.
    pub fn handle(&mut self, now: Now, input: Input<'_>) {
        // These come with each message or each duty cycle.
        match input {
            Input::Tick
            | Input::Peer(_)
            | Input::Log { .. }
            | Input::Consumed(_)
            | Input::Recorded(_)
            | Input::Appended(_) => self.step(now, &input),
            Input::RecordingId(id) => self.ctx.log.recording_id = id,
            Input::Written(position) => self.on_written(position),
            _ => self.dispatch(now, &input),
        }
    }

    /// Passes an input to the part of the core that handles it.
    fn dispatch(&mut self, now: Now, input: &Input<'_>) {
        let (ctx, transfers) = (&mut self.ctx, &mut self.transfers);
        match *input {
            Input::Introduction(from, introduction) => ctx.introduce(from, introduction),
            Input::MemberExcluded(member) => ctx.members.forget_reports_of(member),
            Input::LogIdentity(identity) => ctx.state.sessions.log_identity = Some(identity),
            Input::RestOfMessage(position) => self.read_rest(position, now),
            Input::IngressEndpoints(endpoints) => ctx.config.ingress_endpoints = endpoints.into(),
            Input::SessionTerms {
                longest_message,
                lack_of_room,
                allows_attachments,
                allows_batches,
            } => {
                let sessions = &mut ctx.state.sessions;
                sessions.longest_message = Some(longest_message);
                sessions.lack_of_room = lack_of_room.map(Into::into);
                sessions.allows_attachments = allows_attachments;
                sessions.allows_batches = allows_batches;
            }
            Input::SessionRefusal(reason) => ctx.state.sessions.refusal = reason.map(Into::into),
            Input::MessageRefused(session, reason) => {
                let info = ctx.leadership.cluster_info(&ctx.config);
                ctx.state.sessions.refuse(session, info, reason);
            }
            Input::DivertsClients(diverts) => transfers.clients.is_diverting = diverts,
            Input::TransferRequest(to) => self.transfer_leadership(to, now),
            Input::CloseRequest => transfers.prepare_to_close(now),
            Input::Transfer(ref message) => {
                ctx.now = now;
                transfers.on_message(ctx, &mut self.election, message);
            }
            Input::TransferAck(ref ack) => transfers.clients.on_ack(ack, ctx.leadership.term),
            Input::ServicePosition(position) => transfers.service_position = position,
            Input::Padded(end) => self.on_padded(end),
            Input::Observation(observation) => self.observe_progress(observation, now),
            Input::Progress(ref report) => self.on_progress_report(report, now),
            Input::Read(ref message) => self.on_read_message(message, now.mono),
            Input::QueriesEnded => self.reads.cancel_tickets(),
            Input::Failed(failed) => ctx.fingerprints.on_own_failure(failed),
            Input::StateVote(vote) => self.on_state_vote(vote, now),
            Input::WitnessWaived => ctx.fingerprints.waive_witness(),
            Input::FormatOptions(options) => ctx.fingerprints.set_options(options),
            Input::OlderCopy => ctx.fingerprints.on_older_copy(now.mono),
            Input::Clock(ref report) => self.on_clock_report(report, now),
            Input::WantedMembers { members, is_in_force } => {
                self.want_members(members, is_in_force);
            }
            Input::ProposeWantedMembers => self.propose_wanted_members(now),
            Input::Holes(holes) => self.set_holes(now, holes),
            Input::RepairedEnd(end) => self.on_repaired_end(now, end),
            Input::GiveUpHole => self.give_up_hole(now),
            Input::FollowerSnapshotRequest(follower) => self.request_follower_snapshot(follower),
            Input::SnapshotProgress { position, is_recorded } => {
                ctx.on_snapshot_progress(position, is_recorded);
            }
            Input::SnapshotOverdue(is_overdue) => {
                ctx.control.follower_snapshot.is_overdue = is_overdue;
            }
            _ => self.step(now, input),
        }
    }

    /// Handles an input of Aeron's protocol, on which the phase of the election may act.
    #[inline]
    fn step(&mut self, now: Now, input: &Input<'_>) {
        self.ctx.now = now;
        let before = self.election.state();
        let update = if before == ElectionState::Closed {
            input.position_update()
        } else {
            PositionUpdate::None
        };
        // Once the election is closed, its state machine does not need inputs that only advance the
        // log, so these inputs bypass it. Under load there is one such input for each message of a
        // client.
        if update == PositionUpdate::OfLog {
            self.on_log(input);
        } else {
            self.handle_with_election(input, before, update);
        }
    }

    fn handle_with_election(
        &mut self,
        input: &Input<'_>,
        before: ElectionState,
        update: PositionUpdate,
    ) {
        self.observe(input);
        // `Halted` is only a placeholder while the election handles the input.
        let election = core::mem::replace(&mut self.election, Election::Halted);
        self.election = election.handle(&mut self.ctx, input);
        self.ctx.waits.on_transition(before, self.election.state());
        // The election acts on the new position at the next tick.
        if update == PositionUpdate::OfRecordings && self.election.state() == before {
            return;
        }
        for _ in 0..ADVANCES_MAX {
            let before = self.election.state();
            let election = core::mem::replace(&mut self.election, Election::Halted);
            self.election = election.advance(&mut self.ctx);
            self.ctx.waits.on_transition(before, self.election.state());
            self.ctx.advance_control();
            if self.election.state() == before {
                break;
            }
        }
        let after = self.election.state();
        if after != before {
            self.ctx.assert_invariants(&self.election);
        }
        let is_election_complete = after == ElectionState::Closed;
        self.ctx.advance_follower_snapshot(input, self.election.follows());
        self.ctx.advance_snapshot_reports(input, is_election_complete);
        if matches!(input, Input::Tick) {
            self.transfers.advance(&mut self.ctx, &mut self.election);
            self.ctx.state.sessions.expire_leaving(self.ctx.now.mono);
            let leads = self.leads();
            let Context { config, log, now, .. } = &mut self.ctx;
            log.clock.compare(*now, config.time_unit, log.time, leads);
        }
    }

    /// Handles an input, except for its effect on the phase of the election.
    fn observe(&mut self, input: &Input<'_>) {
        match *input {
            Input::Ingress(ref ingress) => self.on_ingress(ingress),
            Input::Client(client) => self.on_client(client),
            Input::Authenticated(session, verdict) => {
                let info = self.ctx.leadership.cluster_info(&self.ctx.config);
                self.ctx.state.sessions.on_verdict(session, verdict, info, self.ctx.now.mono);
            }
            Input::Service(ref service) => self.on_service(service),
            Input::Log { .. } | Input::Consumed(_) | Input::Appended(_) => self.on_log(input),
            Input::Recorded(position) => {
                if matches!(self.election, Election::Leader(_) | Election::Follower(_)) {
                    self.ctx.log.recorded = self.ctx.log.recorded.max(position);
                }
            }
            Input::Archive(ArchiveInput::Lost) => self.ctx.halt(Halt::Storage),
            Input::Archive(ArchiveInput::SnapshotTaken { recording_id }) => {
                self.ctx.on_snapshot_taken(recording_id);
            }
            Input::Control(control) => {
                if self.leads() {
                    self.ctx.control.request(control);
                }
            }
            _ => {}
        }
    }

    /// Whether this member is the leader, and its election is complete.
    #[inline]
    fn leads(&self) -> bool {
        self.election.leads()
    }

    fn transfer_leadership(&mut self, to: Option<MemberId>, now: Now) {
        self.ctx.now = now;
        self.transfers.request(&self.ctx, &self.election, to);
    }

    fn on_ingress(&mut self, ingress: &Ingress<'_>) {
        let now = self.ctx.now.mono;
        let is_current = |term: LeadershipTermId| self.leads() && term == self.ctx.leadership.term;
        match *ingress {
            Ingress::Connect {
                correlation_id,
                response_stream_id,
                version,
                response_channel,
                credentials,
            } => {
                let request = Connect {
                    correlation_id,
                    response_stream_id,
                    version,
                    response_channel,
                    credentials,
                };
                let leads = self.leads();
                let info = self.ctx.leadership.cluster_info(&self.ctx.config);
                if leads {
                    self.ctx.state.sessions.connect(&request, info, now);
                } else {
                    self.ctx.state.sessions.redirect(&request, info, now);
                }
            }
            Ingress::Close { leadership_term_id, session } => {
                if is_current(leadership_term_id) {
                    self.ctx.state.sessions.close(session, CloseReason::ClientAction);
                }
            }
            Ingress::KeepAlive { leadership_term_id, session } => {
                if is_current(leadership_term_id) {
                    self.ctx.progress.has_heard_client = true;
                    self.ctx.state.sessions.touch(session, now);
                }
            }
            Ingress::ChallengeResponse { correlation_id, session, credentials } => {
                if self.leads() {
                    let sessions = &mut self.ctx.state.sessions;
                    sessions.on_challenge_response(session, correlation_id, credentials, now);
                }
            }
            Ingress::Admin {
                leadership_term_id,
                session,
                correlation_id,
                request_type,
                is_authorised,
            } => {
                if is_current(leadership_term_id) && self.ctx.state.sessions.is_open(session) {
                    self.on_admin(session, correlation_id, request_type, is_authorised);
                }
            }
        }
    }

    fn on_admin(
        &mut self,
        session: ClusterSessionId,
        correlation_id: CorrelationId,
        request_type: i32,
        is_authorised: bool,
    ) {
        // Request type 0 is SNAPSHOT. `ClientAction::AdminResponse` has the response codes.
        let (response_code, message) = if !is_authorised {
            (2, "unauthorised access")
        } else if request_type != 0 {
            (1, "unknown request type")
        } else if self.ctx.control.request(Control::Snapshot) {
            (0, "")
        } else {
            (1, "snapshot refused: the cluster is suspended, or busy with another action")
        };
        let message = message.into();
        let answer =
            ClientAction::AdminResponse { correlation_id, request_type, response_code, message };
        self.ctx.state.sessions.reply(session, answer);
    }

    fn on_client(&mut self, client: ClientInput) {
        let now = self.ctx.now.mono;
        match client {
            ClientInput::Connected(session) => {
                self.ctx.progress.has_heard_client = true;
                self.ctx.progress.redirect_count += i64::from(!self.leads());
                self.ctx.state.sessions.on_connected(session, now);
            }
            ClientInput::Unreachable(session) => self.ctx.state.sessions.on_unreachable(session),
            ClientInput::IngressLost(session) => {
                if self.leads() && self.ctx.control.state == ModuleState::Active {
                    self.ctx.state.sessions.close(session, CloseReason::Timeout);
                }
            }
        }
    }

    fn on_service(&mut self, service: &ServiceInput<'_>) {
        let ctx = &mut self.ctx;
        match *service {
            ServiceInput::Offered { service, payload } => {
                let refused = ctx
                    .state
                    .services
                    .pending_of(service)
                    .is_some_and(|p| p.offer(payload).is_err());
                if refused {
                    ctx.halt(Halt::TooManyPending);
                }
            }
            ServiceInput::CloseSession { session } => {
                ctx.state.sessions.close_by_service(session, self.election.leads());
            }
            ServiceInput::ScheduleTimer { correlation_id, deadline, asked_at } => {
                ctx.state.timers.schedule(correlation_id, deadline, asked_at);
            }
            ServiceInput::CancelTimer { correlation_id } => ctx.state.timers.cancel(correlation_id),
            ServiceInput::Ack { service, ack_id, log_position, relevant_id } => {
                if ctx.state.services.on_ack(service, ack_id, log_position, relevant_id).is_err() {
                    ctx.halt(Halt::UnexpectedAck);
                }
                ctx.complete_barriers();
                if ctx.state.services.take_missed_log() && ctx.halt.is_none() {
                    self.election = election::restart(ctx);
                }
            }
            ServiceInput::Died { .. } => {
                if ctx.control.state != ModuleState::Terminating {
                    ctx.halt(Halt::ServiceFailed);
                }
            }
        }
    }

    /// Decides whether to append a session message whose header names this `session` and `term`.
    #[must_use]
    pub fn admit(&self, session: ClusterSessionId, term: LeadershipTermId, now: Now) -> Admit {
        let ctx = &self.ctx;
        if !self.leads() || term != ctx.leadership.term {
            return Admit::Drop;
        }
        let is_control_pending = ctx.control.termination.is_some() || ctx.control.request.is_some();
        if self.is_log_back_pressured
            || is_control_pending
            || self.transfers.blocks_ingress()
            || ctx.holds_ingress_for_marker()
            || ctx.control.state != ModuleState::Active
        {
            return Admit::Wait;
        }
        if !ctx.state.sessions.is_open(session) {
            return Admit::Drop;
        }
        let timestamp = ctx.log_time_at(now);
        Admit::Append(SessionHeader { leadership_term_id: ctx.leadership.term, session, timestamp })
    }

    /// Calls `perform` with each queued peer action, in order. Such an action either makes a record
    /// durable or sends a message to a member. Returns the number of completed actions, as the
    /// other `drain_*` methods do.
    pub fn drain_peers(&mut self, mut perform: impl FnMut(&PeerAction) -> Outcome) -> usize {
        self.ctx.out.drain_peers(&mut perform) + self.transfers.drain_messages(perform)
    }

    /// Calls `perform` with each queued archive action. These actions also control the log's
    /// publication, image and replays.
    pub fn drain_archive(&mut self, perform: impl FnMut(&ArchiveAction) -> Outcome) -> usize {
        self.ctx.out.drain_archive(perform)
    }

    /// Calls `perform` with each queued service action. Each action applies to all services.
    pub fn drain_services(&mut self, mut perform: impl FnMut(&ServiceAction) -> Outcome) -> usize {
        self.ctx.out.drain_services(&mut perform)
            + self.ctx.control.follower_snapshot.drain_commands(perform)
    }

    /// Calls `perform` with each queued client action. A slow client delays only its own actions.
    ///
    /// A client has a negative id if it is redirected, or if it is refused before its
    /// authentication. That id is used only inside this member: the message to the client has -1
    /// instead.
    pub fn drain_clients(
        &mut self,
        mut perform: impl FnMut(ClusterSessionId, &ClientAction) -> Outcome,
    ) -> usize {
        let is_persisted = self.ctx.out.is_consensus_persisted();
        let count = if is_persisted { self.ctx.state.sessions.drain(&mut perform) } else { 0 };
        count + self.transfers.drain_notices(&self.ctx, &self.election, perform)
    }

    /// As the leader: calls `perform` for the log entries that are due, a limited number per call.
    /// `perform` appends the entry to the log, and returns [`Outcome::Appended`] or
    /// [`Outcome::BackPressured`].
    pub fn drain_log(
        &mut self,
        now: Now,
        mut perform: impl FnMut(&LogAction<'_>) -> Outcome,
    ) -> usize {
        self.ctx.now = now;
        let mut count = self.drain_events(&mut perform);
        if self.has_state_hash {
            let (appended, due) = self.drain_fingerprints(now, perform);
            (count, self.marker_due) = (count + appended, due);
        }
        count
    }

    /// Returns the next event that the agent has to report or to act on. Each is returned once.
    pub fn poll_event(&mut self) -> Option<Event> {
        let reports = &mut self.ctx.control.reports;
        (reports.discarded.pop().map(Event::RecordingDiscarded))
            .or_else(|| reports.take_new_result().map(Event::SnapshotEnded))
            .or_else(|| self.ctx.log.clock.take_notice().map(Event::Clock))
            .or_else(|| self.transfers.result.take().map(Event::Transferred))
    }

    fn drain_events(&mut self, perform: &mut impl FnMut(&LogAction<'_>) -> Outcome) -> usize {
        let Election::Leader(leader) = &mut self.election else { return 0 };
        if !self.ctx.out.is_consensus_persisted() {
            return 0;
        }
        if self.transfers.blocks_events() {
            // No entry waits for the log now, so back pressure must not hold back the ingress.
            self.is_log_back_pressured = false;
            return 0;
        }
        let (count, result) = log::publish::drain(leader, &mut self.ctx, perform);
        self.is_log_back_pressured = result.is_err();
        count
    }
}
