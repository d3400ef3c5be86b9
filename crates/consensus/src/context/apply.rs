//! Applies the log to the consensus module's own state, and runs snapshots and terminations at
//! their log positions. The module reads the log in a replay, in a catch-up, and as a follower
//! after its election.

use wire::position::Position;

use crate::context::leadership::Role;
use crate::context::{Context, Halt};
use crate::id::{LeadershipTermId, RecordingId};
use crate::interface::action::{ArchiveAction, Persist, ServiceAction};
use crate::interface::config::TimeUnit;
use crate::interface::input::LogEvent;
use crate::interface::message::{PeerMessage, TerminationAck, TerminationPosition};
use crate::state::control::{ModuleState, PendingSnapshot, ServicePart, Termination, Toggle};
use crate::state::service::Barrier;
use crate::state::session::Session;

/// Codes of the `ClusterAction` event.
pub(crate) const SUSPEND: i32 = 0;
pub(crate) const RESUME: i32 = 1;
pub(crate) const SNAPSHOT: i32 = 2;
/// Flag of a cluster action that is not meant for all members. If only this flag is set, the action
/// is for standby nodes. Together with other flags, it addresses one follower.
pub(crate) const STANDBY_FLAG: i32 = 1;

impl Context {
    /// Advances the log position to `position`, which may lie within a message. Also commits the
    /// log up to there, because this member reads only what a quorum has recorded.
    pub(crate) fn consumed(&mut self, position: Position) {
        self.log.position = self.log.position.max(position);
        self.commit(self.log.position);
    }

    /// Applies an event of the log.
    #[inline]
    pub(crate) fn on_log_event(&mut self, position: Position, event: &LogEvent<'_>) {
        let LogEvent::SessionMessage { session, timestamp, .. } = *event else {
            return self.on_other_event(position, event);
        };
        self.log.on_time(timestamp);
        // A negative id marks a message that a service sent, not a client.
        if session.0 < 0 {
            self.state.services.on_log_message(session);
        } else {
            let now = self.mono();
            self.state.sessions.touch(session, now);
        }
        self.consumed(position);
    }

    fn on_other_event(&mut self, position: Position, event: &LogEvent<'_>) {
        match *event {
            LogEvent::SessionMessage { .. } => {}
            LogEvent::Timer { correlation_id, timestamp, .. } => {
                self.log.on_time(timestamp);
                self.state.timers.on_event(correlation_id, position, timestamp);
            }
            LogEvent::SessionOpen {
                correlation_id,
                session,
                timestamp,
                response_stream_id,
                response_channel,
                principal,
                ..
            } => {
                self.log.on_time(timestamp);
                let (stream, now) = (response_stream_id, self.mono());
                let opened =
                    Session::from_log(correlation_id, stream, response_channel, position, now);
                self.state.sessions.on_open_event(session, opened.with_principal(principal));
            }
            LogEvent::SessionClose { session, timestamp, .. } => {
                self.log.on_time(timestamp);
                self.state.sessions.on_close_event(session);
            }
            LogEvent::ClusterAction { leadership_term_id, timestamp, action, flags, .. } => {
                self.log.on_time(timestamp);
                self.on_log_action(position, leadership_term_id, action, flags);
            }
            LogEvent::NewLeadershipTerm {
                leadership_term_id,
                timestamp,
                term_base_log_position,
                time_unit,
                ..
            } => {
                self.log.on_time(timestamp);
                if TimeUnit::from_code(time_unit) != Some(self.config.time_unit) {
                    self.halt(Halt::TimeUnit);
                    return;
                }
                // Records the term if it is missing in recording.log. That can happen in a
                // directory that Aeron used before. Coracle's followers record a term before they
                // read its log (rule F3 in docs/internals/election.md).
                if leadership_term_id > self.log.terms.last()
                    && !self.record_term(leadership_term_id, term_base_log_position)
                {
                    return;
                }
            }
        }
        self.consumed(position);
    }

    fn on_log_action(
        &mut self,
        position: Position,
        term: LeadershipTermId,
        action: i32,
        flags: i32,
    ) {
        match action {
            SUSPEND => self.control.state = ModuleState::Suspended,
            RESUME => self.control.state = ModuleState::Active,
            SNAPSHOT if flags & STANDBY_FLAG == 0 => {
                self.control.state = ModuleState::Snapshot;
                self.begin_snapshot(position, term);
            }
            SNAPSHOT => self.on_flagged_snapshot(position, term, flags),
            _ => {}
        }
    }

    /// Begins a snapshot at `position`, where the `ClusterAction` event ends. The services write
    /// their parts first, then the module. Without services, only the module writes.
    pub(crate) fn begin_snapshot(&mut self, position: Position, term: LeadershipTermId) {
        self.control.snapshot = Some(PendingSnapshot {
            position,
            term,
            timestamp: self.log.time,
            services: None,
            is_module_writing: false,
            service_part: ServicePart::Recorded,
        });
        self.state.services.expect(Barrier::Snapshot, position);
        self.complete_barriers();
    }

    /// Stores the recording ids of the services' snapshots. An id of -1 means that a service
    /// failed, which ends the snapshot.
    pub(crate) fn on_services_snapshot(&mut self, recording_ids: &[i64]) {
        if recording_ids.contains(&-1) {
            self.end_snapshot();
        } else if let Some(snapshot) = &mut self.control.snapshot {
            snapshot.services = Some(recording_ids.iter().map(|&id| RecordingId(id)).collect());
        }
    }

    /// Ends the snapshot, because the module's part is recorded or has failed. The entries in
    /// recording.log are written only if the parts of the module and of all services are recorded.
    pub(crate) fn on_snapshot_taken(&mut self, recording_id: Option<RecordingId>) {
        let Some(snapshot) = &mut self.control.snapshot else { return };
        if !snapshot.is_module_writing {
            return;
        }
        match (snapshot.service_part, recording_id) {
            (ServicePart::Unfinished(_), Some(_)) => {
                snapshot.service_part = ServicePart::Unfinished(recording_id);
                return self.leave_snapshot_in_background();
            }
            (ServicePart::Failed, Some(module)) => {
                self.control.reports.discarded.push(module);
                return self.end_snapshot();
            }
            _ => {}
        }
        if let (Some(module), Some(services)) = (recording_id, snapshot.services.take()) {
            let term_base = self.log.terms.base_of(snapshot.term).unwrap_or(Position(0));
            self.out.persist(Persist::Snapshot {
                term: snapshot.term,
                term_base,
                position: snapshot.position,
                timestamp: snapshot.timestamp,
                module,
                services,
            });
            self.counters.snapshots += 1;
            self.control.follower_snapshot.on_recorded();
        }
        self.end_snapshot();
    }

    fn end_snapshot(&mut self) {
        self.control.snapshot = None;
        if self.control.state == ModuleState::Snapshot {
            self.control.state = ModuleState::Active;
        }
        if self.control.toggle == Toggle::Snapshot {
            self.control.toggle = Toggle::Neutral;
        }
        // The leader reads no messages of clients during a snapshot, so this time must not count
        // towards the timeouts of their sessions.
        let now = self.mono();
        self.state.sessions.on_pause_ended(now);
    }

    /// As the leader: terminates all members once they have applied the log up to `position`.
    pub(crate) fn begin_termination(&mut self, position: Position) {
        self.control.termination = Some(Termination::new(position, self.leadership.term));
        self.send_all(&PeerMessage::TerminationPosition(TerminationPosition {
            leadership_term_id: self.leadership.term,
            log_position: position,
        }));
    }

    /// Takes the next step of a snapshot, and of a termination, if one is due.
    pub(crate) fn advance_control(&mut self) {
        if let Some(snapshot) = &mut self.control.snapshot
            && snapshot.services.is_some()
            && !snapshot.is_module_writing
            && self.log.committed() >= snapshot.position
        {
            snapshot.is_module_writing = true;
            let (position, term) = (snapshot.position, snapshot.term);
            self.out.archive(ArchiveAction::TakeSnapshot { position, term });
        }
        self.control.drop_obsolete_termination(&self.log.terms);
        let Some(termination) = self.control.termination else { return };
        let now = self.mono();
        // Only the leader that requested the termination waits for the other members.
        let leads =
            self.leadership.role == Role::Leader && self.leadership.term == termination.term;
        if leads {
            self.keep_ended_members_active();
        }
        // The result of a snapshot is known only once its record is durable.
        let is_syncing = self.control.snapshot.is_none() && self.control.reports.is_own_under_way();
        let is_done = termination.services_done && !is_syncing;
        match termination.deadline {
            // The services have not been asked to terminate yet.
            None => {
                let is_due = self.control.is_running()
                    && self.log.position >= termination.position
                    && self.log.committed() >= termination.position
                    // The end of the term is stored then, and must not lie beyond the recording.
                    && (self.log.recorded >= termination.position || self.loss.is_some());
                if is_due {
                    self.terminate_services(termination.position);
                }
            }
            Some(deadline) if leads => {
                if is_done && self.have_followers_ended() || deadline <= now {
                    self.end_termination(termination);
                }
            }
            Some(deadline) if is_done || deadline <= now => {
                if termination.services_done
                    && self.leadership.term == termination.term
                    && let Some(leader) = self.leadership.leader
                {
                    self.report_last_snapshot(leader, termination.position);
                    let message = TerminationAck {
                        leadership_term_id: termination.term,
                        log_position: termination.position,
                        member_id: self.id(),
                    };
                    self.send(leader, PeerMessage::TerminationAck(message));
                }
                self.end_termination(termination);
            }
            Some(_) => {}
        }
    }

    /// A follower that has acknowledged the termination sends nothing more. The leader must not
    /// take that for a failure: it would step down during a long snapshot of its own, or count the
    /// follower's snapshot as missing.
    fn keep_ended_members_active(&mut self) {
        for &id in &self.config.members {
            if let Some(member) = self.members.get_mut(id).filter(|it| it.terminated) {
                member.last_report_at = Some(self.now.mono);
            }
        }
    }

    fn terminate_services(&mut self, position: Position) {
        self.control.state = ModuleState::Terminating;
        let deadline = self.mono() + self.config.timeouts.termination_timeout;
        if let Some(termination) = &mut self.control.termination {
            termination.deadline = Some(deadline);
        }
        self.out.service(ServiceAction::Terminate { position, ack_required: true });
        self.state.services.expect(Barrier::Termination, position);
        self.complete_barriers();
    }

    fn have_followers_ended(&self) -> bool {
        self.members.iter().all(|member| member.id == self.id() || member.terminated)
    }

    fn end_termination(&mut self, termination: Termination) {
        // The last term is -1 if no term is recorded.
        if self.log.terms.last().0 >= 0 {
            let (term, end) = (self.log.terms.last(), termination.position);
            self.out.persist(Persist::EndTerm { term, end });
        }
        self.halt(Halt::Terminated);
    }
}
