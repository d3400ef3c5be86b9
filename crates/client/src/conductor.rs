//! The duty cycle of a client: sends requests, receives answers, checks the driver's heartbeat and
//! updates the heartbeat of the client.
//!
//! Input: the requests sent by handles, and the driver's broadcast. Output: commands to the driver,
//! answers to pending requests, images for subscriptions, and events for the client's owner.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};

use memory::broadcast::Receiver as BroadcastReceiver;
use runtime::liveness::LivenessTracker;
use runtime::{Nanos, Now, Ports, Work};
use wire::cnc::PackedVersion;
use wire::control::{Command, CorrelationId, NO_REGISTRATION, Request as DriverRequest};
use wire::counters::SystemCounter;
use wire::position::SessionId;

use crate::config::Config;
use crate::error::{AddError, ClientError};
use crate::events::Events;
use crate::handle::{EncodedCommand, ExpectedAnswer, Handle, Request, Resource, TrackedCommand};
use crate::heartbeat::Heartbeat;
use crate::logs::Logs;
use crate::registry::Registry;

/// Maximum number of requests taken from the inbox in one pass.
const REQUESTS_PER_PASS: usize = 64;
/// Maximum number of driver messages handled in one pass.
const MESSAGES_PER_PASS: usize = 64;
/// First version of the control protocol in which a client can request an unused session id.
const SESSION_IDS_SINCE: PackedVersion = PackedVersion::new(1, 0, 0);

/// The conductor of one client.
pub(crate) struct Conductor {
    config: Config,
    inbox: Receiver<Request>,
    /// Commands that are not written to the driver's ring buffer yet, the oldest first.
    unsent: VecDeque<EncodedCommand>,
    /// Reads the driver's broadcast.
    receiver: BroadcastReceiver,
    registry: Registry,
    heartbeat: Heartbeat,
    /// Liveness of the driver.
    driver: LivenessTracker,
    random: runtime::random::Rng,
    last_pass: Nanos,
    /// When to check the heartbeats next.
    next_check: Nanos,
    /// Why the client has ended; `None` while it runs.
    ended: Option<ClientError>,
}

impl Conductor {
    pub(crate) fn new(
        config: Config,
        ports: &Ports,
        handle: Handle,
        receiver: BroadcastReceiver,
        inbox: Receiver<Request>,
        now: Now,
    ) -> Self {
        let logs = Logs::new(ports.files.clone(), ports.background(), config.resource_linger);
        Self {
            heartbeat: Heartbeat::new(handle.client_id(), &config.name),
            driver: LivenessTracker::new(),
            registry: Registry::new(handle, logs, config.driver_timeout),
            inbox,
            unsent: VecDeque::new(),
            receiver,
            random: ports.rng("client session ids"),
            last_pass: now.mono,
            next_check: now.mono,
            ended: None,
            config,
        }
    }

    pub(crate) const fn handle(&self) -> &Handle {
        self.registry.handle()
    }

    pub(crate) const fn events(&mut self) -> &mut Events {
        self.registry.events()
    }

    pub(crate) fn do_work(&mut self, now: Now) -> Result<Work, ClientError> {
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }
        self.pass(now).inspect_err(|error| self.end(error.clone()))
    }

    fn pass(&mut self, now: Now) -> Result<Work, ClientError> {
        self.check_service_interval(now)?;
        let mut done = self.take_requests(now);
        done += self.send();
        done += self.receive()?;
        // An answer may name a resource whose request has timed out, or which the client cannot
        // open. The command that removes such a resource is sent in the same pass.
        done += self.registry.drain_removals(&mut self.unsent);
        done += self.send();
        done += self.registry.time_out(now);
        if now.mono >= self.next_check {
            done += self.check_heartbeats(now)?;
            self.next_check = now.mono + self.config.keep_alive_interval;
        }
        let deadline = self.next_check.min(self.registry.next_deadline());
        Ok(Work::done(done).due(deadline))
    }

    /// Ends the client. Notifies the driver, if there is room in the driver's ring buffer.
    pub(crate) fn close(&mut self) {
        if self.ended.is_some() {
            return;
        }
        self.send();
        let close_command = self.command(NO_REGISTRATION, DriverRequest::ClientClose);
        self.handle().shared().cnc.offer(&close_command);
        self.end(ClientError::Closed);
    }

    fn end(&mut self, error: ClientError) {
        // Release: pairs with the acquire in `Handle::is_closed`.
        self.handle().shared().is_closed.store(true, Ordering::Release);
        self.registry.end(&error);
        close_inbox(&mut self.inbox, &error);
        self.unsent.clear();
        self.ended = Some(error);
    }

    /// Ends the client if the driver may have removed the client's resources since the last pass.
    fn check_service_interval(&mut self, now: Now) -> Result<(), ClientError> {
        let elapsed = now.mono - self.last_pass;
        let limit = self.handle().shared().cnc.client_liveness_timeout();
        self.last_pass = now.mono;
        if elapsed > limit {
            return Err(ClientError::ServiceInterval { elapsed, limit });
        }
        Ok(())
    }

    fn take_requests(&mut self, now: Now) -> usize {
        let mut count = 0;
        while count < REQUESTS_PER_PASS
            && let Ok(request) = self.inbox.try_recv()
        {
            count += 1;
            match request {
                Request::Send(tracked) => self.queue_command(tracked, now),
                Request::Remove { registration_id, resource, revoke } => {
                    self.remove(registration_id, resource, revoke);
                }
            }
        }
        count
    }

    fn queue_command(&mut self, tracked: TrackedCommand, now: Now) {
        if let ExpectedAnswer::SessionId { reply, .. } = &tracked.expected
            && !self.driver_assigns_session_ids()
        {
            // Chooses a random id, which is unlikely to be in use. Aeron's clients do the same.
            let session_id = SessionId(self.random.next_i32());
            // Fails if the caller has dropped its `Pending`.
            drop(reply.send(Ok(session_id)));
            return;
        }
        self.registry.before_command(&tracked.message);
        self.unsent.push_back(tracked.message);
        self.registry.expect(tracked.id, tracked.expected, now);
    }

    fn driver_assigns_session_ids(&self) -> bool {
        let id = wire::counters::CounterId(SystemCounter::ControlProtocolVersion.id());
        let version = self.handle().shared().cnc.counter_value(id).unwrap_or(0);
        version >= i64::from(SESSION_IDS_SINCE.0)
    }

    /// Closes a resource and asks the driver to remove it. With `revoke`, which is for publications
    /// only, the driver also revokes the stream.
    fn remove(&mut self, id: CorrelationId, resource: Resource, revoke: bool) {
        if !self.registry.resources().remove(id, resource) {
            return;
        }
        let message = self.encode_removal(id, resource, revoke);
        self.unsent.push_back(message);
    }

    fn encode_removal(
        &self,
        id: CorrelationId,
        resource: Resource,
        revoke: bool,
    ) -> EncodedCommand {
        self.command(self.handle().next_correlation_id(), removal(id, resource, revoke))
    }

    fn command(&self, id: CorrelationId, request: DriverRequest<'_>) -> EncodedCommand {
        let client_id = self.handle().client_id();
        EncodedCommand::new(&Command { client_id, correlation_id: id, request })
    }

    /// Sends queued commands until the ring buffer is full. Returns how many were sent.
    fn send(&mut self) -> usize {
        let mut count = 0;
        while let Some(message) = self.unsent.front() {
            if !self.registry.handle().shared().cnc.offer(message) {
                break;
            }
            self.unsent.pop_front();
            count += 1;
        }
        count
    }

    fn receive(&mut self) -> Result<usize, ClientError> {
        let mut count = 0;
        while count < MESSAGES_PER_PASS {
            let message = self.receiver.receive().map_err(|_| ClientError::UnableToKeepUp)?;
            let Some((type_id, body)) = message else { break };
            self.registry.on_message(type_id, body)?;
            count += 1;
        }
        Ok(count)
    }

    /// Checks the driver's heartbeat and updates the heartbeat of the client. Also tries again to
    /// add images whose logs could not be opened before, and unmaps unused logs. Returns the number
    /// of images that need no further attempt, plus the number of unmapped logs.
    fn check_heartbeats(&mut self, now: Now) -> Result<usize, ClientError> {
        let cnc = &self.registry.handle().shared().cnc;
        let heartbeat_ms = cnc.driver_heartbeat_ms();
        if heartbeat_ms == wire::ring::to_driver::HEARTBEAT_CLOSED {
            return Err(ClientError::DriverShutDown);
        }
        let age = self.driver.age(heartbeat_ms, now.mono);
        if age > self.config.driver_timeout {
            return Err(ClientError::DriverTimeout { age_ms: age.as_millis() });
        }
        self.heartbeat.beat(cnc, now)?;
        Ok(self.registry.retry_images() + self.registry.release_logs(now))
    }
}

impl Drop for Conductor {
    /// Closes the client's resources without notifying the driver.
    fn drop(&mut self) {
        if self.ended.is_none() {
            self.end(ClientError::Closed);
        }
    }
}

/// Fails the requests in the inbox, and closes the inbox.
///
/// A handle checks that the client is open before it sends a request. The client may end between
/// the check and the send. The request may then arrive after this function has emptied the inbox.
/// That request is dropped, and the caller's [`Pending`](crate::Pending) returns an error.
fn close_inbox(inbox: &mut Receiver<Request>, error: &ClientError) {
    while let Ok(request) = inbox.try_recv() {
        if let Request::Send(tracked) = request {
            tracked.expected.fail(AddError::Client(error.clone()));
        }
    }
    *inbox = channel().1;
}

/// The command that removes a resource.
pub(crate) const fn removal(
    registration_id: CorrelationId,
    resource: Resource,
    revoke: bool,
) -> DriverRequest<'static> {
    match resource {
        Resource::Publication => DriverRequest::RemovePublication { registration_id, revoke },
        Resource::Subscription => DriverRequest::RemoveSubscription { registration_id },
        Resource::Counter => DriverRequest::RemoveCounter { registration_id },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pending::Pending;

    fn request(id: i64) -> (Request, Pending<()>) {
        let id = CorrelationId(id);
        let (reply, pending) = Pending::new(id);
        let message = EncodedCommand { type_id: 0, body: Vec::new() };
        let expected = ExpectedAnswer::Success { request: String::new(), reply };
        (Request::Send(TrackedCommand { id, message, expected }), pending)
    }

    #[test]
    fn a_request_fails_if_it_is_sent_while_the_client_ends() {
        let (sender, mut inbox) = channel();
        let (request_before, mut answer_before) = request(1);
        let (request_after, mut answer_after) = request(2);
        sender.send(request_before).unwrap();
        close_inbox(&mut inbox, &ClientError::UnableToKeepUp);
        let _ = sender.send(request_after);
        let ended = AddError::Client(ClientError::UnableToKeepUp);
        assert_eq!(answer_before.poll(), Err(ended));
        assert_eq!(answer_after.poll(), Err(AddError::Client(ClientError::Closed)));
    }
}
