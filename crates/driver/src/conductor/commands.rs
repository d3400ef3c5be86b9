//! Executes client commands one at a time, in order.
//!
//! A command waits while a background job resolves a host name or creates a log file for it. It
//! also waits while the driver closes a socket on the port that the command needs. Later commands
//! wait in the ring, but not for a slow lookup: see `name_wait`.
//!
//! Once the log file exists, the command continues. Once the lookup has ended or the socket is
//! closed, the command runs again from the beginning, because it has changed nothing so far.

use memory::ring::ReadAction;
use runtime::Now;
use runtime::background::{Outcome, Ticket};
use runtime::point::{Point, should_inject};
use wire::control::{Command, ControlError, ErrorCode, Event, Request};
use wire::counters::SystemCounter;

use super::add_publication::{AddPublication, PublicationPlan};
use super::counters::CounterRequest;
use super::name_wait::AwaitedName;
use super::subscriptions::AddSubscription;
use super::{Conductor, event_log};
use crate::channel::udp::ResolveError;
use crate::refusal::Refusal;

/// Whether a command is complete or has to wait.
pub(crate) enum Progress {
    Done,
    /// Later commands wait too.
    Waiting(WaitReason),
    /// The command waits for a slow lookup, and later commands do not.
    Deferred(AwaitedName),
    /// The command runs again at once, because one more of its names is in `resolved_hosts`.
    Repeat,
}

/// What a command waits for.
pub(crate) enum WaitReason {
    /// The resolution of this host name.
    Name(AwaitedName),
    /// A port whose socket is about to close.
    Socket,
    /// The creation of the log of a publication.
    Publication(Ticket, Box<PublicationPlan>),
}

/// The command that is being executed. `body` is kept between commands to reuse its memory.
#[derive(Default)]
pub(crate) struct CurrentCommand {
    pub(super) type_id: i32,
    pub(super) body: Vec<u8>,
    pub(super) wait_reason: Option<WaitReason>,
}

/// Adds the channel of a request to the text of its refusal, unless the text ends with it.
fn with_channel(refusal: Refusal, request: &Request<'_>) -> Refusal {
    let (Request::AddPublication { channel, .. }
    | Request::AddExclusivePublication { channel, .. }
    | Request::AddSubscription { channel, .. }
    | Request::AddDestination { channel, .. }
    | Request::RemoveDestination { channel, .. }
    | Request::AddReceiveDestination { channel, .. }
    | Request::RemoveReceiveDestination { channel, .. }) = request
    else {
        return refusal;
    };
    if refusal.text.ends_with(channel) {
        return refusal;
    }
    Refusal::new(refusal.code, format!("{}, in {channel}", refusal.text))
}

pub(super) fn unknown_host(name: &str) -> Refusal {
    Refusal::new(ErrorCode::UNKNOWN_HOST, format!("cannot resolve {name}"))
}

impl Conductor {
    /// Executes the next command in the ring. Does nothing while an earlier command waits, or while
    /// the queue to the sender or to the receiver is full. Returns the number of commands read, 0
    /// or 1. If the ring is corrupt, drops all its commands and returns 1.
    pub(super) fn poll_commands(&mut self, now: Now) -> usize {
        if self.current_command.wait_reason.is_some()
            || self.to_sender.is_full()
            || self.to_receiver.is_full()
        {
            return 0;
        }
        // Simulation tests skip some polls here to inject a fault.
        if should_inject(Point::CommandsLeft) {
            return 0;
        }
        if self.resume_deferred_command() {
            self.run_command(now);
            return 1;
        }
        let command = &mut self.current_command;
        let read = self.commands.read(1, |type_id, body| {
            command.type_id = type_id;
            command.body.clear();
            command.body.extend_from_slice(body);
            ReadAction::Continue
        });
        match read {
            Ok(0) => 0,
            Ok(count) => {
                self.log_command();
                self.run_command(now);
                count
            }
            Err(error) => {
                self.proxy.error(&format!("cannot read the commands of clients: {error}"));
                1
            }
        }
    }

    /// Logs a command once, on arrival. `run_command` cannot do that, because it runs several times
    /// for a command that waits.
    fn log_command(&self) {
        let CurrentCommand { type_id, body, .. } = &self.current_command;
        self.proxy.event_log.log_all(|| {
            let command = Command::decode(*type_id, body).ok()?;
            event_log::command(&command)
        });
    }

    pub(super) fn run_command(&mut self, now: Now) {
        let body = std::mem::take(&mut self.current_command.body);
        let wait_reason = match Command::decode(self.current_command.type_id, &body) {
            Ok(command) => match self.execute(&command, now) {
                Ok(Progress::Done) => None,
                Ok(Progress::Waiting(reason)) => Some(reason),
                Ok(Progress::Deferred(awaited)) => {
                    self.defer(&command, &body, awaited);
                    None
                }
                Ok(Progress::Repeat) => {
                    self.current_command.body = body;
                    return self.run_command(now);
                }
                // Only `Conductor::bind` returns this error code. It means that a socket on the
                // port that the command needs is about to close.
                Err(refusal) if refusal.code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE => {
                    Some(WaitReason::Socket)
                }
                Err(refusal) => {
                    // The driver holds each unused port of `coracle.reserved.ports` with a
                    // placeholder socket. The refused command may have used such a port and
                    // released it, so the placeholder is bound again.
                    self.hold_reserved_ports();
                    let refusal = with_channel(refusal, &command.request);
                    self.proxy.refuse(command.correlation_id.0, &refusal);
                    None
                }
            },
            Err(error) => {
                // The correlation id cannot be trusted, so the answer carries 0, as in Aeron's Java
                // driver.
                let code = match error {
                    ControlError::UnknownType(_) => ErrorCode::UNKNOWN_COMMAND,
                    ControlError::Malformed { .. } => ErrorCode::MALFORMED_COMMAND,
                };
                self.proxy.refuse(0, &Refusal::new(code, error.to_string()));
                None
            }
        };
        if wait_reason.is_none() {
            // The addresses were resolved only for this command.
            self.resolved_hosts.clear();
        }
        self.current_command.wait_reason = wait_reason;
        self.current_command.body = body;
    }

    fn execute(&mut self, command: &Command<'_>, now: Now) -> Result<Progress, Refusal> {
        let (client_id, correlation_id) = (command.client_id.0, command.correlation_id.0);
        if let Some(awaited) = self.deferred_commands.prerequisite(&command.request) {
            return Ok(Progress::Deferred(awaited));
        }
        match command.request {
            Request::AddPublication { stream_id: stream, channel } => {
                let is_exclusive = false;
                let add =
                    AddPublication { client_id, correlation_id, stream, channel, is_exclusive };
                return self.add_publication(add, now);
            }
            Request::AddExclusivePublication { stream_id: stream, channel } => {
                let is_exclusive = true;
                let add =
                    AddPublication { client_id, correlation_id, stream, channel, is_exclusive };
                return self.add_publication(add, now);
            }
            Request::AddSubscription { stream_id: stream, channel } => {
                let add = AddSubscription { client_id, correlation_id, stream, channel };
                return self.add_subscription(add, now);
            }
            Request::AddDestination { registration_id, channel } => {
                return self.add_destination(correlation_id, registration_id.0, channel);
            }
            Request::AddReceiveDestination { registration_id, channel } => {
                return self.add_receive_destination(
                    correlation_id,
                    registration_id.0,
                    channel,
                    now,
                );
            }
            Request::RemoveDestination { registration_id, channel } => {
                return self.remove_destination(correlation_id, registration_id.0, channel);
            }
            Request::RemoveReceiveDestination { registration_id, channel } => {
                return self.remove_receive_destination(correlation_id, registration_id.0, channel);
            }
            Request::RemovePublication { registration_id, revoke } => {
                self.remove_publication(correlation_id, registration_id.0, revoke, now)?;
            }
            Request::RemoveSubscription { registration_id } => {
                self.remove_subscription(correlation_id, registration_id.0)?;
            }
            Request::RemoveDestinationById { registration_id, destination } => {
                self.remove_destination_by_id(correlation_id, registration_id.0, destination.0)?;
            }
            _ => self.execute_simple(command, now)?,
        }
        Ok(Progress::Done)
    }

    fn execute_simple(&mut self, command: &Command<'_>, now: Now) -> Result<(), Refusal> {
        let (client_id, correlation_id) = (command.client_id.0, command.correlation_id.0);
        match command.request {
            Request::AddCounter { type_id, key, label } => {
                self.add_counter(CounterRequest { client_id, correlation_id, type_id, key, label })
            }
            Request::AddStaticCounter { registration_id, type_id, key, label } => {
                let request = CounterRequest { client_id, correlation_id, type_id, key, label };
                self.add_static_counter(request, registration_id.0)
            }
            Request::RemoveCounter { registration_id } => {
                self.remove_counter(correlation_id, registration_id.0)
            }
            Request::ClientKeepalive => {
                self.on_keepalive(client_id);
                Ok(())
            }
            Request::ClientClose => {
                self.on_client_close(client_id, now);
                Ok(())
            }
            Request::TerminateDriver { token } => {
                if self.config.agents.termination.permits(token) {
                    self.is_terminated = true;
                } else {
                    self.proxy.error("a client's request to terminate the driver was denied");
                }
                Ok(())
            }
            Request::RejectImage { image, reason, .. } => {
                self.reject_image(correlation_id, image.0, reason, now)
            }
            Request::NextAvailableSessionId { stream_id } => {
                let publications = &self.publications;
                let is_used = |session: i32| {
                    publications.values().any(|record| {
                        record.shape.stream == stream_id && record.shape.session.0 == session
                    })
                };
                let session_id = wire::position::SessionId(self.sessions.next(is_used));
                let correlation_id = command.correlation_id;
                self.proxy.send(&Event::NextAvailableSessionId { correlation_id, session_id });
                Ok(())
            }
            // All other requests are handled by `execute`.
            _ => Ok(()),
        }
    }

    fn remove_publication(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        revoke: bool,
        now: Now,
    ) -> Result<(), Refusal> {
        if !self.publication_links.contains_key(&registration_id) {
            return Err(Refusal::unknown_publication(registration_id));
        }
        self.unlink_publication(registration_id, revoke, now);
        self.proxy.succeed(correlation_id);
        Ok(())
    }

    /// Starts to resolve an unknown host name, and makes the command wait for the address. Returns
    /// an error if the channel is invalid, or if the lookup has failed already.
    pub(super) fn wait_for_host_lookup(
        &mut self,
        error: ResolveError,
    ) -> Result<Progress, Refusal> {
        match error {
            ResolveError::Refused(refusal) => Err(refusal),
            ResolveError::UnknownName(name) => {
                let may_defer = true;
                self.look_up_for_command(&name, may_defer).ok_or_else(|| unknown_host(&name))
            }
        }
    }

    /// Handles the outcome of a background job if the current command waited for this job. Returns
    /// the outcome otherwise.
    pub(super) fn on_command_outcome(
        &mut self,
        ticket: Ticket,
        outcome: Outcome,
        now: Now,
    ) -> Option<Outcome> {
        match self.current_command.wait_reason.take() {
            Some(WaitReason::Publication(awaited, plan)) if awaited == ticket => {
                let correlation_id = plan.registration_id();
                if let Err(refusal) = self.on_publication_log(*plan, outcome, now) {
                    self.proxy.refuse(correlation_id, &refusal);
                }
                self.resolved_hosts.clear();
                None
            }
            other => {
                self.current_command.wait_reason = other;
                Some(outcome)
            }
        }
    }

    /// A socket was closed, or may have been. The current command may need its port.
    pub(super) fn on_socket_closed(&mut self, now: Now) {
        if matches!(self.current_command.wait_reason, Some(WaitReason::Socket)) {
            self.current_command.wait_reason = None;
            self.run_command(now);
        }
        // If the closed socket used a reserved port, binds a placeholder socket to keep that port.
        self.hold_reserved_ports();
    }

    /// Skips a command that a client began to write to the ring, but did not complete within the
    /// client liveness timeout. The client has probably died, and its command holds up all later
    /// ones.
    pub(super) fn unblock_stuck_command(&mut self, now: Now) {
        let position = self.commands.consumer_position();
        let has_more = self.commands.producer_position() > position;
        let unread = self.next_command.filter(|&(at, _)| at == position);
        match unread.filter(|_| has_more && self.current_command.wait_reason.is_none()) {
            // The timeout begins anew if the conductor has read a command since the last check, if
            // the ring is empty, or if the current command waits.
            None => self.next_command = Some((position, now.mono)),
            Some((_, since)) => {
                let has_timed_out = now.mono - since > self.config.timeouts.client_liveness;
                if has_timed_out && self.commands.unblock() {
                    self.proxy.system.increment(SystemCounter::UnblockedCommands);
                }
            }
        }
    }
}
