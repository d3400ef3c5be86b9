//! Passes each input to the parts of the core that it concerns.

use wire::cluster::retention::follower_snapshot_flags;
use wire::time::Now;

use crate::context::{Context, Halt};
use crate::election::{self, Election};
use crate::id::{ClusterSessionId, CorrelationId, LeadershipTermId, MemberId};
use crate::interface::action::ClientAction;
use crate::interface::close_reason::CloseReason;
use crate::interface::election_state::ElectionState;
use crate::interface::input::{
    ArchiveInput, ClientInput, Control, Ingress, Input, PositionUpdate, ServiceInput,
};
use crate::machine::Consensus;
use crate::state::control::ModuleState;
use crate::state::session::Connect;

/// Maximum number of transitions of the election after one input. Correct code needs fewer: the
/// limit only ends a loop that a bug in a phase would cause.
const ADVANCES_MAX: usize = 16;

impl Consensus {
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
            Input::Observation(observation) => self.on_observation(observation, now),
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
            Input::Control(control) if self.leads() => _ = self.ctx.control.request(control),
            _ => {}
        }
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

    /// Has no effect unless this member leads, and the flags of a request can name the follower.
    fn request_follower_snapshot(&mut self, follower: MemberId) {
        let flags = follower_snapshot_flags(follower.0).filter(|_| self.leads());
        let request = &mut self.ctx.control.follower_snapshot;
        (request.flags_to_append, request.appended) = (flags, None);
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
            ServiceInput::DropSession { session } => {
                if self.election.leads() {
                    ctx.state.sessions.close(session, CloseReason::ServiceAction);
                }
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
}
