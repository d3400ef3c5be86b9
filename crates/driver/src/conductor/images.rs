//! Images in the conductor: created for a setup, joined by subscriptions, and released.
//!
//! ```text
//!   setup -> (log is created) -> Active -> Draining -> Linger -> (freed)
//! ```
//! The receiver starts to drain an image when its stream has ended, or at the conductor's request
//! once no subscriber is left. If the sender falls silent, the receiver drops the image instead.
//! The conductor makes the later transitions, usually in its timer passes.

mod rejoin;

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use memory::log::LogBuffer;
use runtime::background::{Outcome, Ticket};
use runtime::identity::{Identity, source_identity};
use runtime::{Nanos, Now};
use wire::control::{AvailableImage, CorrelationId, ErrorCode, Event};
use wire::counters::{CounterId, SystemCounter};
use wire::frame::{Setup, flags};
use wire::position::{Position, SessionId, StreamId};

use super::Conductor;
use super::elastic::ElasticLog;
use super::image_plan::ImagePlan;
use super::logs::{LogDirectory, LogFile, Storage};
use super::space::{self, ReservedSpace};
use super::subscribers::Subscribers;
use super::untethered::UntetheredAction;
use crate::messages::{EndpointId, ImageChange, ReceiverCommand};
use crate::refusal::Refusal;
use crate::shared::{ImageShared, ImageState};

/// An image drains for at least this number of status message timeouts. In this time it sends
/// several status messages with the end-of-stream flag, because some of them may be lost.
const DRAIN_STATUS_TIMEOUTS: i64 = 5;

/// The phases that the conductor decides. `Active` includes the time in which the image drains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Active,
    Linger { since: Nanos },
}

/// An image in the conductor.
pub(crate) struct ImageRecord {
    pub(crate) shared: Arc<ImageShared>,
    pub(crate) endpoint: EndpointId,
    pub(crate) subscribers: Subscribers,
    pub(crate) source_identity: String,
    /// Whether its publisher has requested the session id of a response publication.
    pub(crate) requests_response: bool,
    pub(crate) file: LogFile,
    pub(crate) space: ReservedSpace,
    pub(crate) elastic: Option<Box<ElasticLog>>,
    counters: Vec<CounterId>,
    /// Whether a subscription allows a new image of the same session after this one (`rejoin`).
    rejoins: bool,
    phase: Phase,
    /// Whether the image has lost its last subscriber, so that the receiver drains it.
    is_unwanted: bool,
    /// Whether the receiver has released the image.
    is_released: bool,
}

impl ImageRecord {
    fn stream(&self) -> StreamId {
        self.shared.shape.stream
    }

    fn session(&self) -> SessionId {
        self.shared.shape.session
    }

    /// Position where a new subscriber starts: that of the slowest attached subscriber. If none of
    /// the subscribers is attached, it is the end of the data received without gaps. `None` if the
    /// image accepts no new subscribers.
    fn join_position(&self) -> Option<i64> {
        let rebuilt = self.shared.rebuild_position.get();
        let slowest = self.subscribers.bounds(rebuilt).map_or(rebuilt, |(slowest, _)| slowest);
        let is_open = match self.shared.state().0 {
            ImageState::Active => true,
            // A new subscriber gets the data that the slowest one has not consumed yet.
            ImageState::Draining => slowest < rebuilt,
            ImageState::Gone => false,
        };
        let is_wanted = !self.is_unwanted && !self.subscribers.is_empty();
        let is_joinable = is_open && self.phase == Phase::Active && is_wanted;
        is_joinable.then_some(rebuilt.min(slowest))
    }

    /// Updates the position up to which the receiver may store data, and returns the next range of
    /// the log file for which disk space is to be reserved.
    pub(crate) fn update_space(&mut self, is_space_scarce: bool) -> Option<Range<u64>> {
        let rebuilt = self.shared.rebuild_position.get();
        let limit = if is_space_scarce { self.space.limit(rebuilt) } else { i64::MAX };
        self.shared.set_space_limit(limit);
        self.space.begin_reservation(rebuilt, is_space_scarce)
    }

    /// Releases the pages of an elastic log that the receiver and all subscribers have passed.
    pub(crate) fn release_pages(&mut self) {
        let Some(elastic) = &mut self.elastic else { return };
        let acknowledged = self.shared.acknowledged.get();
        if let Some((slowest, _)) = self.subscribers.bounds(acknowledged) {
            elastic.release(slowest, self.subscribers.has_had_untethered());
        }
    }

    /// An untethered subscriber at or below this position is too far behind: three quarters of the
    /// window or more behind the furthest subscriber.
    fn untethered_limit(&self) -> i64 {
        let window = self.shared.window();
        let rebuilt = self.shared.rebuild_position.get();
        let furthest = self.subscribers.bounds(rebuilt).map_or(0, |(_, furthest)| furthest);
        furthest - window + window / 4
    }

    /// Whether an image that began to drain at `since` can be released: either it is revoked, or
    /// all its data was consumed and the receiver has reported the end of stream for long enough.
    fn is_drained(&self, since: Nanos, status_timeout: Nanos, now: Nanos) -> bool {
        self.shared.is_revoked()
            || self.is_consumed() && now - since > Nanos(DRAIN_STATUS_TIMEOUTS * status_timeout.0)
    }

    fn is_consumed(&self) -> bool {
        let rebuilt = self.shared.rebuild_position.get();
        self.subscribers.bounds(rebuilt).is_none_or(|(slowest, _)| slowest >= rebuilt)
    }
}

impl Conductor {
    /// Handles a setup that the receiver got for a stream that a subscription wants: starts to
    /// create the log of the image.
    pub(super) fn on_setup(
        &mut self,
        (endpoint, transport): (EndpointId, i64),
        (source, control): (SocketAddr, Option<SocketAddr>),
        (setup, sender): (Setup, Option<Identity>),
    ) {
        let (stream, session) = (setup.stream_id, setup.session_id);
        let wanting =
            self.subscriptions.values().filter(|it| it.wants(endpoint, (stream, session)));
        if wanting.map(|it| it.admits(sender.as_ref(), self.keys.as_ref())).max() == Some(false) {
            self.to_receiver.push(ReceiverCommand::Deny { endpoint, transport, source, stream });
            return self.to_receiver.push(ReceiverCommand::RefuseSetup {
                endpoint,
                stream,
                session,
            });
        }
        let planned = self.check_setup(endpoint, &setup).and_then(|storage| {
            let correlation_id = self.correlation_ids.next_correlation_id();
            let path = self.logs.path(LogDirectory::Images, correlation_id);
            // If space is scarce, the receiver drops data beyond the reserved part, and the sender
            // has to send this data again. To avoid that, the conductor reserves a larger part.
            let is_scarce = self.logs.is_space_scarce;
            let reserved = if is_scarce { space::RESERVED_AHEAD } else { space::RESERVED_AT_START };
            let plan = ImagePlan {
                endpoint,
                transport,
                control,
                source,
                setup,
                sender,
                correlation_id,
                path,
                reserved,
                storage,
            };
            let reserved_part = (plan.join_position(), reserved);
            let (ticket, warning) =
                self.logs.create(&plan.path, setup.term_length, storage, reserved_part)?;
            if let Some(warning) = warning {
                self.proxy.error(&warning);
            }
            Ok((ticket, plan))
        });
        match planned {
            Ok((ticket, plan)) => {
                self.pending_images.insert(ticket, plan);
            }
            Err(refusal) => {
                if !refusal.text.is_empty() {
                    self.proxy.error(&refusal.text);
                }
                self.to_receiver.push(ReceiverCommand::RefuseSetup { endpoint, stream, session });
            }
        }
    }

    /// Checks a setup. Returns how the log is to be stored. The error has no text, and is not
    /// logged, if the subscription was removed meanwhile.
    fn check_setup(&self, endpoint: EndpointId, setup: &Setup) -> Result<Storage, Refusal> {
        if setup.active_term_id.terms_since(setup.initial_term_id) < 0 {
            return Err(Refusal::generic(format!(
                "setup frame of session {} has an active term id before its initial term id",
                setup.session_id.0
            )));
        }
        let key = (setup.stream_id, setup.session_id);
        let subscription = self
            .subscriptions
            .values()
            .find(|record| record.wants(endpoint, key))
            .ok_or_else(|| Refusal::generic(""))?;
        let window = subscription.parameters.window.unwrap_or(self.config.terms.receiver_window);
        let window = window.min(setup.term_length / 2);
        if setup.mtu > window {
            return Err(Refusal::generic(format!(
                "session {}: mtuLength={} > initialWindowLength={window}, at most half a term",
                setup.session_id.0, setup.mtu
            )));
        }
        Ok(Storage::choose(
            subscription.is_sparse,
            subscription.is_elastic && self.elastic.are_possible(),
        ))
    }

    /// Handles the outcome of a background job if an image waited for this job.
    pub(super) fn on_image_outcome(&mut self, ticket: Ticket, outcome: Outcome, now: Now) {
        let Some(plan) = self.pending_images.remove(&ticket) else { return };
        let (endpoint, setup) = (plan.endpoint, plan.setup);
        let finished = self
            .logs
            .on_created(plan.path.clone(), setup.term_length, outcome)
            .and_then(|file| self.finish_image(&plan, file, now));
        if let Err(refusal) = finished {
            if !refusal.text.is_empty() {
                self.proxy.error(&refusal.text);
            }
            let (stream, session) = (setup.stream_id, setup.session_id);
            self.to_receiver.push(ReceiverCommand::RefuseSetup { endpoint, stream, session });
        }
    }

    /// Completes an image whose log was created, and adds its subscribers.
    fn finish_image(&mut self, plan: &ImagePlan, file: LogFile, now: Now) -> Result<(), Refusal> {
        let shape = plan.shape();
        let subscription_ids: Vec<i64> = self
            .subscriptions
            .iter()
            .filter(|(_, record)| record.wants(plan.endpoint, (shape.stream, shape.session)))
            .filter(|(_, record)| record.admits(plan.sender.as_ref(), self.keys.as_ref()))
            .map(|(id, _)| *id)
            .collect();
        let mut counter_ids = Vec::new();
        let mut subscribers = Subscribers::default();
        let parts = if subscription_ids.is_empty() {
            // The subscription was removed meanwhile. This is no error, so the refusal has no text.
            Err(Refusal::generic(""))
        } else {
            self.make_image(plan, &subscription_ids, &file, &mut counter_ids, now)
        };
        let (mut image, shared, elastic) = match parts {
            Ok(parts) => parts,
            Err(refusal) => {
                counter_ids.into_iter().for_each(|id| self.proxy.free(id));
                self.logs.remove(file);
                return Err(refusal);
            }
        };
        let start = plan.join_position();
        for subscription in &subscription_ids {
            match self.allocate_subscriber(
                *subscription,
                plan.correlation_id,
                &shape,
                start,
                now.mono,
            ) {
                Ok(subscriber) => {
                    let position = subscriber.position.clone();
                    let subscription = subscriber.subscription;
                    let is_tethered = subscriber.untethered.is_none();
                    let change = ImageChange::AddSubscriber { subscription, position, is_tethered };
                    image.on_change(change, now.mono);
                    subscribers.add(subscriber);
                }
                Err(refusal) => self.proxy.error(&refusal.text),
            }
        }
        let rejoins = subscription_ids
            .iter()
            .any(|id| self.subscriptions.get(id).is_some_and(|record| record.rejoins));
        self.schedule.images.extend(elastic.is_none().then_some(plan.correlation_id));
        let record = ImageRecord {
            space: plan.space(),
            elastic,
            shared,
            endpoint: plan.endpoint,
            subscribers,
            source_identity: source_identity(plan.source, plan.sender.as_ref()),
            requests_response: plan.setup.flags & flags::SEND_RESPONSE_SETUP != 0,
            file,
            counters: counter_ids,
            rejoins,
            phase: Phase::Active,
            is_unwanted: false,
            is_released: false,
        };
        self.images.insert(plan.correlation_id, record);
        self.hold_receive_endpoint_for_image(plan.endpoint);
        self.to_receiver.push(ReceiverCommand::AddImage(plan.endpoint, Box::new(image)));
        for subscription in subscription_ids {
            self.send_available_image(plan.correlation_id, subscription);
        }
        Ok(())
    }

    fn send_available_image(&mut self, image: i64, subscription: i64) {
        let Some(record) = self.images.get(&image) else { return };
        let Some(subscriber) = record.subscribers.get(subscription) else { return };
        let log_file = record.file.name();
        self.proxy.send(&Event::AvailableImage(AvailableImage {
            image: CorrelationId(image),
            session_id: record.session(),
            stream_id: record.stream(),
            subscription: CorrelationId(subscription),
            subscriber_position_id: subscriber.position.id(),
            log_file: &log_file,
            source_identity: &record.source_identity,
        }));
    }

    /// Adds a subscription to all images that match its endpoint, stream and session.
    pub(super) fn join_images(&mut self, subscription: i64, now: Nanos) {
        let Some(record) = self.subscriptions.get(&subscription) else { return };
        let mut joinable = Vec::new();
        let mut stale = Vec::new();
        for (id, image) in &self.images {
            if !record.wants(image.endpoint, (image.stream(), image.session()))
                || !record.admits(
                    Identity::of_source(&image.source_identity).as_ref(),
                    self.keys.as_ref(),
                )
            {
                continue;
            }
            match image.join_position() {
                Some(start) => joinable.push((*id, image.shared.shape, start, image.endpoint)),
                None if image.is_unwanted => stale.push((*id, image.endpoint)),
                None => {}
            }
        }
        for (correlation_id, endpoint) in stale {
            // The image lost its last subscriber, but the stream is wanted again: releasing the
            // image lets a new one replace it at once.
            let change = ImageChange::Release;
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
            self.linger_image(correlation_id, now);
        }
        for (image, shape, start, endpoint) in joinable {
            match self.allocate_subscriber(subscription, image, &shape, start, now) {
                Err(refusal) => self.proxy.error(&refusal.text),
                Ok(subscriber) => {
                    let position = subscriber.position.clone();
                    let is_tethered = subscriber.untethered.is_none();
                    if let Some(record) = self.images.get_mut(&image) {
                        record.subscribers.add(subscriber);
                    }
                    let change = ImageChange::AddSubscriber { subscription, position, is_tethered };
                    let correlation_id = image;
                    self.to_receiver.push(ReceiverCommand::Image {
                        endpoint,
                        correlation_id,
                        change,
                    });
                    self.send_available_image(image, subscription);
                }
            }
        }
    }

    /// Drains the images that have lost their last subscriber, so that their senders are notified.
    pub(super) fn drain_unwanted_images(&mut self) {
        let mut unwanted = Vec::new();
        for (id, image) in &mut self.images {
            let is_open = image.phase == Phase::Active && !image.is_unwanted;
            if is_open && image.subscribers.is_empty() {
                image.is_unwanted = true;
                unwanted.push((image.endpoint, *id));
            }
        }
        for (endpoint, correlation_id) in unwanted {
            let change = ImageChange::Drain;
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
        }
    }

    /// Advances the life cycle of all images in a timer pass.
    pub(super) fn check_images(&mut self, now: Nanos) {
        self.drain_unwanted_images();
        let status_timeout = self.config.timeouts.status_message;
        let liveness = self.config.timeouts.image_liveness;
        let (mut drained, mut to_free) = (Vec::new(), Vec::new());
        for (id, image) in &self.images {
            match image.phase {
                Phase::Active => {
                    let (state, since) = image.shared.state();
                    let is_drained =
                        state != ImageState::Active && image.is_drained(since, status_timeout, now);
                    if is_drained {
                        drained.push((*id, image.endpoint));
                    }
                }
                Phase::Linger { since } => {
                    let has_linger_ended = image.subscribers.is_empty() || since + liveness <= now;
                    if has_linger_ended && image.is_released {
                        to_free.push(*id);
                    }
                }
            }
        }
        for (correlation_id, endpoint) in drained {
            let change = ImageChange::Release;
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
            self.linger_image(correlation_id, now);
        }
        for id in to_free {
            self.free_image(id);
        }
        self.check_untethered_images(now);
    }

    /// Releases the images of an endpoint before they have drained, because the endpoint is being
    /// closed.
    pub(super) fn linger_images_of(&mut self, endpoint: EndpointId, now: Nanos) {
        let is_at_endpoint =
            |image: &ImageRecord| image.endpoint == endpoint && image.phase == Phase::Active;
        let image_ids: Vec<i64> = self
            .images
            .iter()
            .filter(|(_, image)| is_at_endpoint(image))
            .map(|(id, _)| *id)
            .collect();
        for correlation_id in image_ids {
            // The receiver may have dropped the image already, but it confirms the release only in
            // answer to a command.
            let change = ImageChange::Release;
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
            self.linger_image(correlation_id, now);
        }
    }

    /// Called when an image is released. Notifies the subscribers that the image is unavailable.
    /// The log stays for a while, because clients may still be reading it.
    fn linger_image(&mut self, id: i64, now: Nanos) {
        let Some(image) = self.images.get_mut(&id) else { return };
        image.phase = Phase::Linger { since: now };
        let (endpoint, stream, session) = (image.endpoint, image.stream(), image.session());
        let (rejoins, is_unwanted) = (image.rejoins, image.is_unwanted);
        let subscription_ids: Vec<i64> = image
            .subscribers
            .iter()
            .filter(|subscriber| subscriber.is_attached())
            .map(|subscriber| subscriber.subscription)
            .collect();
        for subscription in subscription_ids {
            self.send_unavailable(id, subscription);
        }
        // After a sender fell silent, the receiver ignores the session until it gets the command
        // `EndCoolDown`. With `rejoin=false`, the command is sent only if all subscribers had left
        // the image.
        if rejoins || is_unwanted {
            self.to_receiver.push(ReceiverCommand::EndCoolDown { endpoint, stream, session });
        }
    }

    /// The receiver has released an image.
    pub(super) fn on_image_released(&mut self, correlation_id: i64) {
        if let Some(image) = self.images.get_mut(&correlation_id) {
            image.is_released = true;
        }
    }

    fn free_image(&mut self, id: i64) {
        let Some(mut image) = self.images.remove(&id) else { return };
        for subscriber in image.subscribers.take_all() {
            self.proxy.free(subscriber.position.id());
        }
        for counter in &image.counters {
            self.proxy.free(*counter);
        }
        self.schedule.images.remove(&id);
        let ImageRecord { shared, elastic, file, endpoint, .. } = image;
        drop((shared, elastic));
        self.logs.remove(file);
        self.release_receive_endpoint(endpoint);
    }

    fn check_untethered_images(&mut self, now: Nanos) {
        let mut changes = Vec::new();
        for (id, image) in &mut self.images {
            if image.phase != Phase::Active {
                continue;
            }
            let limit = image.untethered_limit();
            image.subscribers.on_timer(limit, now, |subscription, change| {
                changes.push((*id, subscription, change));
            });
        }
        for (id, subscription, change) in changes {
            self.change_subscriber(id, subscription, change);
        }
    }

    fn change_subscriber(&mut self, id: i64, subscription: i64, change: UntetheredAction) {
        let Some(image) = self.images.get_mut(&id) else { return };
        let (endpoint, correlation_id) = (image.endpoint, id);
        let Some(subscriber) = image.subscribers.get(subscription) else { return };
        let position = subscriber.position.clone();
        let change = match change {
            UntetheredAction::None => return,
            UntetheredAction::Unavailable => return self.send_unavailable(id, subscription),
            UntetheredAction::Rest => ImageChange::RemoveSubscriber { subscription },
            UntetheredAction::Drop => {
                image.subscribers.remove(subscription);
                self.proxy.free(position.id());
                ImageChange::RemoveSubscriber { subscription }
            }
            UntetheredAction::Rejoin => {
                let rebuilt = image.shared.rebuild_position.get();
                if let Ok(mut counter) = self.proxy.counters.writer(position.id()) {
                    // First moves the subscriber to the end, because its old position would
                    // otherwise be the slowest.
                    counter.set_release(rebuilt);
                    let slowest =
                        image.subscribers.bounds(rebuilt).map_or(rebuilt, |bounds| bounds.0);
                    counter.set_release(rebuilt.min(slowest));
                }
                self.send_available_image(id, subscription);
                ImageChange::AddSubscriber { subscription, position, is_tethered: false }
            }
        };
        self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
    }

    /// A subscriber rejects an image. The publisher is notified. An IPC publication also loses its
    /// subscribers for the image liveness timeout.
    ///
    /// `correlation_id` is that of the request, and `id` that of the image or IPC publication.
    pub(super) fn reject_image(
        &mut self,
        correlation_id: i64,
        id: i64,
        reason: &str,
        now: Now,
    ) -> Result<(), Refusal> {
        if reason.len() > wire::control::REASON_LENGTH_MAX {
            let text = "reason for rejecting an image is longer than 1023 bytes";
            return Err(Refusal::generic(text));
        }
        if let Some(image) = self.images.get(&id) {
            let endpoint = image.endpoint;
            let change = ImageChange::Reject { reason: reason.to_string() };
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id: id, change });
        } else if let Some(record) = self.publications.get(&id).filter(|record| record.is_ipc()) {
            let stream = record.shape.stream.0;
            self.proxy.error(&format!("a subscriber has rejected IPC stream {stream}: {reason}"));
            let until = now.mono + self.config.timeouts.image_liveness;
            self.report_local_error(id, ErrorCode::IMAGE_REJECTED, reason);
            self.reject_publication(id, until);
        } else {
            return Err(Refusal::generic(format!("unknown image: {id}")));
        }
        self.proxy.system.increment(SystemCounter::ImagesRejected);
        self.proxy.succeed(correlation_id);
        Ok(())
    }

    /// Initialises the log buffer of an image in `file`, with the metadata in `description`.
    pub(super) fn make_image_log(
        &self,
        plan: &ImagePlan,
        file: &LogFile,
        description: &wire::log::LogDescription,
    ) -> Result<LogBuffer, Refusal> {
        let region = Arc::clone(file.mapping.region());
        let log = LogBuffer::create_image(region, description)
            .map_err(|error| Refusal::generic(error.to_string()))?;
        debug_assert_eq!(log.term_id_at(Position(plan.join_position())), plan.setup.active_term_id);
        Ok(log)
    }
}
