//! Handles the messages of the driver.
//!
//! The driver broadcasts each message to all clients. A client ignores an answer whose correlation
//! id is not that of one of its own requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::mpsc;

use runtime::identity::Identity;
use runtime::{Nanos, Now};
use wire::control::{
    AvailableImage, Command, CorrelationId, ErrorCode, Event, PublicationError, PublicationReady,
    Request,
};
use wire::counters::CounterId;
use wire::log::LogKind;
use wire::uri::ChannelUri;

use crate::conductor::removal;
use crate::counter::Counter;
use crate::error::{AddError, ClientError};
use crate::events::{ClientEvent, Events};
use crate::exclusive_publication::ExclusivePublication;
use crate::handle::{EncodedCommand, ExpectedAnswer, Handle, Resource};
use crate::image::{Image, ImageSetup, ReadMode};
use crate::logs::Logs;
use crate::publication::{Publication, PublicationSetup};
use crate::resources::{
    AnnouncedImage, CounterRecord, PublicationRecord, Resources, SubscriptionRecord,
};
use crate::state::{ChangeFlag, ClosedFlag};
use crate::subscription::{Subscription, SubscriptionSetup};

/// Maximum number of timed-out requests whose late answers are still handled.
const ABANDONED_MAX: usize = 256;

/// Pending requests, resources in use, and events for the client's owner.
pub(crate) struct Registry {
    handle: Handle,
    logs: Logs,
    timeout: Nanos,
    pending: BTreeMap<CorrelationId, PendingRequest>,
    /// Requests that timed out. If the driver still adds a resource for one of them, the client
    /// removes that resource.
    abandoned: BTreeSet<CorrelationId>,
    resources: Resources,
    /// Resources that the driver added after their request had timed out, or that cannot be used.
    /// The driver has to remove them.
    removals: Vec<(CorrelationId, Resource)>,
    events: Events,
}

struct PendingRequest {
    deadline: Nanos,
    expected: ExpectedAnswer,
}

impl Registry {
    pub(crate) fn new(handle: Handle, logs: Logs, timeout: Nanos) -> Self {
        Self {
            handle,
            logs,
            timeout,
            pending: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            resources: Resources::default(),
            removals: Vec::new(),
            events: Events::new(),
        }
    }

    pub(crate) const fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(crate) const fn events(&mut self) -> &mut Events {
        &mut self.events
    }

    pub(crate) const fn resources(&mut self) -> &mut Resources {
        &mut self.resources
    }

    /// Registers a request that waits for its answer.
    pub(crate) fn expect(&mut self, id: CorrelationId, expected: ExpectedAnswer, now: Now) {
        let deadline = now.mono + self.timeout;
        self.pending.insert(id, PendingRequest { deadline, expected });
    }

    /// When the next pending request times out; [`Nanos::MAX`] if there is none.
    pub(crate) fn next_deadline(&self) -> Nanos {
        self.pending.values().map(|request| request.deadline).min().unwrap_or(Nanos::MAX)
    }

    /// Fails the requests that have waited for too long. Returns how many.
    pub(crate) fn time_out(&mut self, now: Now) -> usize {
        let mut count = 0;
        while self.next_deadline() <= now.mono
            && let Some(id) = self.overdue(now)
            && let Some(PendingRequest { expected, .. }) = self.pending.remove(&id)
        {
            if expected.resource().is_some() {
                if self.abandoned.len() == ABANDONED_MAX {
                    self.abandoned.pop_first();
                }
                self.abandoned.insert(id);
            }
            let request = expected.describe();
            expected.fail(AddError::Timeout { request, waited: self.timeout });
            count += 1;
        }
        count
    }

    /// The id of a pending request whose deadline has passed.
    fn overdue(&self, now: Now) -> Option<CorrelationId> {
        self.pending.iter().find(|(_, it)| it.deadline <= now.mono).map(|(id, _)| *id)
    }

    /// Appends to `unsent` a command for each resource in `removals`. Returns how many.
    pub(crate) fn drain_removals(&mut self, unsent: &mut VecDeque<EncodedCommand>) -> usize {
        let count = self.removals.len();
        let revoke = false;
        for (id, resource) in self.removals.drain(..) {
            let command = Command {
                client_id: self.handle.client_id(),
                correlation_id: self.handle.next_correlation_id(),
                request: removal(id, resource, revoke),
            };
            unsent.push_back(EncodedCommand::new(&command));
        }
        count
    }

    /// Unmaps logs that are no longer in use. Returns how many.
    pub(crate) fn release_logs(&mut self, now: Now) -> usize {
        self.logs.release_unused(now)
    }

    /// Closes all resources and fails all pending requests.
    pub(crate) fn end(&mut self, error: &ClientError) {
        self.resources.close_all();
        for request in std::mem::take(&mut self.pending).into_values() {
            request.expected.fail(AddError::Client(error.clone()));
        }
        self.abandoned.clear();
        self.removals.clear();
    }

    /// Handles one message of the driver. Skips malformed messages and those of unknown types.
    ///
    /// # Errors
    /// The driver has removed this client.
    pub(crate) fn on_message(&mut self, type_id: i32, body: &[u8]) -> Result<(), ClientError> {
        let Ok(event) = Event::decode(type_id, body) else { return Ok(()) };
        match event {
            Event::Error { offending, code, text } => self.on_error(offending, code, text),
            Event::AvailableImage(image) => self.on_available_image(&image),
            Event::UnavailableImage { image, subscription, .. } => {
                self.on_unavailable_image(image, subscription);
            }
            Event::PublicationReady(ready) | Event::ExclusivePublicationReady(ready) => {
                self.on_publication_ready(&ready);
            }
            Event::SubscriptionReady { correlation_id, channel_status_id } => {
                self.on_subscription_ready(correlation_id, channel_status_id);
            }
            Event::OperationSucceeded { correlation_id } => self.on_success(correlation_id),
            Event::CounterReady { correlation_id, counter_id } => {
                self.on_counter_ready(correlation_id, counter_id);
                let registration_id = correlation_id;
                self.events.push(ClientEvent::CounterAvailable { registration_id, counter_id });
            }
            Event::StaticCounter { correlation_id, counter_id } => {
                self.on_counter_ready(correlation_id, counter_id);
            }
            Event::UnavailableCounter { registration_id, counter_id } => {
                self.resources.close_freed_counter(registration_id, counter_id);
                self.events.push(ClientEvent::CounterUnavailable { registration_id, counter_id });
            }
            Event::ClientTimedOut { client_id } if client_id == self.handle.client_id() => {
                return Err(ClientError::ClientTimeout { client_id });
            }
            Event::ClientTimedOut { .. } => {}
            Event::PublicationError(error) => self.on_publication_error(&error),
            Event::NextAvailableSessionId { correlation_id, session_id } => {
                if let Some(ExpectedAnswer::SessionId { reply, .. }) = self.take(correlation_id) {
                    drop(reply.send(Ok(session_id)));
                }
            }
        }
        Ok(())
    }

    /// Called before a command is sent. If the command adds a destination with `tether=false`,
    /// notes that in the subscription's record. A publisher may then overwrite a log while the
    /// subscriber reads it, so later images may have to copy their fragments.
    pub(crate) fn before_command(&mut self, message: &EncodedCommand) {
        let request = Command::decode(message.type_id, &message.body).map(|it| it.request);
        if let Ok(Request::AddReceiveDestination { registration_id, channel }) = request
            && tether_parameter(channel) == Some(false)
            && let Some(record) = self.resources.subscription(registration_id)
        {
            record.has_untethered_destination = true;
        }
    }

    fn take(&mut self, id: CorrelationId) -> Option<ExpectedAnswer> {
        self.pending.remove(&id).map(|request| request.expected)
    }

    /// Called when the driver has answered the request `id`. If the request had timed out,
    /// schedules the removal of the new resource and returns true.
    fn discard_if_abandoned(&mut self, id: CorrelationId, resource: Resource) -> bool {
        let abandoned = self.abandoned.remove(&id);
        if abandoned {
            self.removals.push((id, resource));
        }
        abandoned
    }

    fn on_error(&mut self, offending: CorrelationId, code: ErrorCode, text: &str) {
        // With this code, `offending` is the id of the channel's status counter, not of a request.
        if code == ErrorCode::CHANNEL_ENDPOINT_ERROR {
            let Ok(id) = i32::try_from(offending.0) else { return };
            let channel_status_id = CounterId(id);
            if self.resources.has_channel(channel_status_id) {
                let message = text.to_string();
                self.events.push(ClientEvent::ChannelError { channel_status_id, message });
            }
            return;
        }
        self.abandoned.remove(&offending);
        if let Some(expected) = self.take(offending) {
            expected.fail(AddError::Refused { code, message: text.to_string() });
        }
    }

    fn on_success(&mut self, id: CorrelationId) {
        if let Some(ExpectedAnswer::Success { reply, .. }) = self.take(id) {
            drop(reply.send(Ok(())));
        }
    }

    fn on_publication_ready(&mut self, ready: &PublicationReady<'_>) {
        let id = ready.correlation_id;
        if self.discard_if_abandoned(id, Resource::Publication) {
            return;
        }
        match self.take(id) {
            Some(ExpectedAnswer::Publication { channel, reply, .. }) => {
                let publication = self.publication_setup(ready, channel).map(Publication::new);
                drop(reply.send(publication));
            }
            Some(ExpectedAnswer::ExclusivePublication { channel, reply, .. }) => {
                let publication =
                    self.publication_setup(ready, channel).map(ExclusivePublication::new);
                drop(reply.send(publication));
            }
            Some(other) => self.fail_mismatched(id, other),
            None => {}
        }
    }

    /// Fails a request that was answered with a message for another kind of request. No correct
    /// driver sends such an answer.
    fn fail_mismatched(&mut self, id: CorrelationId, expected: ExpectedAnswer) {
        let message = format!("request {} was answered with the wrong type of message", id.0);
        expected.fail(AddError::Refused { code: ErrorCode::GENERIC, message });
    }

    fn publication_setup(
        &mut self,
        ready: &PublicationReady<'_>,
        channel: String,
    ) -> Result<PublicationSetup, AddError> {
        let id = ready.correlation_id;
        let log_and_limit = self.logs.open(ready.log_file).and_then(|log| {
            let limit_id = ready.publisher_limit_id;
            let cnc = &self.handle.shared().cnc;
            let limit = cnc.counter_reader(limit_id).ok_or(AddError::Counter { id: limit_id })?;
            Ok((log, limit, self.logs.elastic_pages(ready.log_file, cnc)?))
        });
        let (log, limit, elastic) = match log_and_limit {
            Ok(opened) => opened,
            Err(error) => {
                self.removals.push((id, Resource::Publication));
                return Err(error);
            }
        };
        let closed = ClosedFlag::default();
        let record = PublicationRecord {
            closed: closed.clone(),
            original_registration_id: ready.registration_id,
            channel_status_id: ready.channel_status_id,
        };
        self.resources.add_publication(id, record);
        Ok(PublicationSetup {
            log,
            limit,
            elastic,
            channel,
            stream_id: ready.stream_id,
            session_id: ready.session_id,
            registration_id: id,
            original_registration_id: ready.registration_id,
            channel_status_id: ready.channel_status_id,
            closed,
            handle: self.handle.clone(),
        })
    }

    fn on_subscription_ready(&mut self, id: CorrelationId, channel_status_id: CounterId) {
        if self.discard_if_abandoned(id, Resource::Subscription) {
            return;
        }
        let (channel, stream_id, reply) = match self.take(id) {
            Some(ExpectedAnswer::Subscription { channel, stream_id, reply }) => {
                (channel, stream_id, reply)
            }
            Some(other) => return self.fail_mismatched(id, other),
            None => return,
        };
        let (sender, inbox) = mpsc::channel();
        let (closed, changes) = (ClosedFlag::default(), ChangeFlag::default());
        let record = SubscriptionRecord {
            closed: closed.clone(),
            channel_status_id,
            tether: tether_parameter(&channel),
            has_untethered_destination: false,
            changes: changes.clone(),
            inbox: sender,
            images: BTreeMap::new(),
            delayed: BTreeMap::new(),
        };
        self.resources.add_subscription(id, record);
        let handle = self.handle.clone();
        let registration_id = id;
        let subscription = Subscription::new(SubscriptionSetup {
            handle,
            registration_id,
            channel,
            stream_id,
            channel_status_id,
            closed,
            changes,
            inbox,
        });
        drop(reply.send(Ok(subscription)));
    }

    fn on_available_image(&mut self, image: &AvailableImage<'_>) {
        let image = AnnouncedImage::from(image);
        if let Err(error) = self.add_image(&image) {
            let Some(record) = self.resources.subscription(image.subscription) else { return };
            let channel_status_id = record.channel_status_id;
            let (id, session) = (image.subscription.0, image.session_id.0);
            let message = format!(
                "subscription {id} cannot read session {session} yet: {error}. A tethered \
                 subscription holds back the publisher until it can read the session or is closed"
            );
            self.events.push(ClientEvent::ChannelError { channel_status_id, message });
            record.delayed.insert(image.id, image);
        }
    }

    /// Tries again to add the images whose logs could not be opened before. Returns the number of
    /// images that need no further attempt.
    pub(crate) fn retry_images(&mut self) -> usize {
        let mut count = 0;
        for image in self.resources.take_delayed_images() {
            if self.add_image(&image).is_ok() {
                count += 1;
            } else if let Some(record) = self.resources.subscription(image.subscription) {
                record.delayed.insert(image.id, image);
            }
        }
        count
    }

    /// Passes an image to its subscription. Does nothing if the subscription or the image is gone.
    ///
    /// # Errors
    /// The image's log cannot be opened now, for example because the process has too many open
    /// files. The publisher waits for a tethered subscription, which therefore loses no data. The
    /// wait ends when a later attempt opens the log, or when the owner closes the subscription. The
    /// client does not reject the image to end the wait, because a rejected image ends for all of
    /// its subscribers.
    fn add_image(&mut self, image: &AnnouncedImage) -> Result<(), AddError> {
        let Some(record) = self.resources.subscription(image.subscription) else { return Ok(()) };
        let log = match self.logs.open(&image.log_file) {
            Ok(log) => log,
            Err(error) if self.logs.exists(&image.log_file) => return Err(error),
            // The driver has closed the image and deleted its log. The event for that follows.
            Err(_) => return Ok(()),
        };
        let cnc = &self.handle.shared().cnc;
        let Some(position) = cnc.counter_writer(image.position_id) else { return Ok(()) };
        let closed = ClosedFlag::of_image(record.changes.clone());
        let may_be_overwritten =
            record.has_untethered_destination && log.description().kind != LogKind::IMAGE;
        let read_mode = match ReadMode::choose(record.tether, log.description()) {
            ReadMode::InPlace if may_be_overwritten => ReadMode::CopiedExceptBlocks,
            read_mode => read_mode,
        };
        let setup = ImageSetup {
            read_mode,
            log,
            position,
            correlation_id: image.id,
            subscription: image.subscription,
            session_id: image.session_id,
            stream_id: image.stream_id,
            source_identity: image.source_identity.clone(),
            sender: Identity::of_source(&image.source_identity),
            closed: closed.clone(),
            handle: self.handle.clone(),
        };
        // An image that is announced again replaces the old one.
        if let Some(stale) = record.images.insert(image.id, closed) {
            stale.set();
        }
        // Fails if the subscription was dropped. The request to remove the subscription is then
        // already on its way to the conductor.
        let _ = record.inbox.send(Image::new(setup));
        record.changes.set();
        Ok(())
    }

    fn on_unavailable_image(&mut self, image: CorrelationId, subscription: CorrelationId) {
        let Some(record) = self.resources.subscription(subscription) else { return };
        record.delayed.remove(&image);
        if let Some(closed) = record.images.remove(&image) {
            closed.set();
        }
    }

    fn on_counter_ready(&mut self, id: CorrelationId, counter_id: CounterId) {
        if self.discard_if_abandoned(id, Resource::Counter) {
            return;
        }
        let (is_static, registration_id, reply) = match self.take(id) {
            Some(ExpectedAnswer::Counter { reply, .. }) => (false, id, reply),
            Some(ExpectedAnswer::StaticCounter { registration_id, reply, .. }) => {
                (true, registration_id, reply)
            }
            Some(other) => return self.fail_mismatched(id, other),
            None => return,
        };
        let Some(writer) = self.handle.shared().cnc.counter_writer(counter_id) else {
            // Static counters stay: they belong to no client.
            if !is_static {
                self.removals.push((id, Resource::Counter));
            }
            drop(reply.send(Err(AddError::Counter { id: counter_id })));
            return;
        };
        let closed = ClosedFlag::default();
        let record = CounterRecord { is_static, closed: closed.clone(), counter_id };
        self.resources.add_counter(registration_id, record);
        let handle = self.handle.clone();
        drop(reply.send(Ok(Counter::new(writer, registration_id, is_static, closed, handle))));
    }

    fn on_publication_error(&mut self, error: &PublicationError<'_>) {
        if !self.resources.has_log(error.registration_id) {
            return;
        }
        self.events.push(ClientEvent::PublicationError {
            registration_id: error.registration_id,
            // -1 means that there is no destination, or no group tag.
            destination: none_if_equal(error.destination, CorrelationId(-1)),
            session_id: error.session_id,
            stream_id: error.stream_id,
            receiver_id: error.receiver_id,
            group_tag: none_if_equal(error.group_tag, -1),
            source: error.source.socket_address(),
            code: error.code,
            message: error.text.to_string(),
        });
    }
}

fn none_if_equal<T: PartialEq>(value: T, none: T) -> Option<T> {
    if value == none { None } else { Some(value) }
}

/// The parameter `tether` of a channel: whether a slow subscription holds back its publishers.
/// `None` if the channel does not have the parameter. The driver's configuration then applies.
fn tether_parameter(channel: &str) -> Option<bool> {
    ChannelUri::parse(channel).ok().and_then(|uri| uri.bool("tether").ok().flatten())
}

#[cfg(test)]
mod tests {
    use fixtures::client_fixture::SimulatedHost;
    use fixtures::fake_driver::FakeDriver;
    use wire::control::ClientId;
    use wire::counters::CounterTypeId;

    use super::*;
    use crate::cnc::{Cnc, CncState};
    use crate::pending::Pending;

    #[test]
    fn a_counter_that_cannot_be_opened_is_removed_unless_it_is_static() {
        let host = SimulatedHost::new();
        let directory = SimulatedHost::directory();
        let _driver = FakeDriver::launch(&host.ports, &directory, host.now);
        let mapping = host.ports.files.map(&directory.join(wire::cnc::FILE_NAME)).unwrap();
        let Ok(CncState::Ready(cnc)) = Cnc::open(mapping) else { panic!("cnc.dat is not ready") };
        let handle = Handle::new(*cnc, ClientId(1), 0, mpsc::channel().0);
        let logs = Logs::new(host.ports.files.clone(), host.ports.background(), Nanos(0));
        let mut registry = Registry::new(handle, logs, Nanos::from_secs(1));
        let (id, static_id) = (CorrelationId(5), CorrelationId(6));
        let (type_id, registration_id) = (CounterTypeId(1000), CorrelationId(7));
        let (reply, answer) = Pending::new(id);
        registry.expect(id, ExpectedAnswer::Counter { type_id, reply }, host.now);
        let (reply, static_answer) = Pending::new(static_id);
        let expected = ExpectedAnswer::StaticCounter { type_id, registration_id, reply };
        registry.expect(static_id, expected, host.now);
        // The driver has allocated no counter with this id.
        let counter_id = CounterId(900);
        registry.on_counter_ready(id, counter_id);
        registry.on_counter_ready(static_id, counter_id);
        for mut answer in [answer, static_answer] {
            assert_eq!(answer.poll().err(), Some(AddError::Counter { id: counter_id }));
        }
        assert_eq!(registry.removals, [(id, Resource::Counter)]);
    }
}
