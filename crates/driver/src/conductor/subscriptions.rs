//! Subscriptions: which publications and images they match, and how they join them.

use runtime::identity::Identity;
use runtime::{Nanos, Now};
use wire::control::{AvailableImage, CorrelationId, Event};
use wire::counters::{CounterId, CounterTypeId, Label, StreamKey};
use wire::position::{Position, SessionId, StreamId};

use super::Conductor;
use super::commands::Progress;
use super::proxy::CounterOwnership;
use super::publications::{Media, PublicationRecord};
use super::subscribers::{Subscriber, Untethered};
use super::untethered::{UntetheredAction, UntetheredPhase, UntetheredTimeouts};
use crate::channel::udp::UdpChannel;
use crate::channel::{Channel, SubscriptionParameters, UntetheredParameters};
use crate::encryption::keeper::KeyKeeper;
use crate::messages::{EndpointId, ImageChange, ReceiverCommand};
use crate::refusal::Refusal;
use crate::shared::StreamShape;

/// The source identity of an image that is a publication of the same driver. The source identity of
/// an image from the network is the address of the sender.
pub(super) const LOCAL_SOURCE: &str = "aeron:ipc";

/// A command that adds a subscription. Its correlation id becomes the registration id.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddSubscription<'a> {
    pub(super) client_id: i64,
    pub(super) correlation_id: i64,
    pub(super) stream: StreamId,
    pub(super) channel: &'a str,
}

/// Where a subscription gets its images from.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    Ipc,
    /// Spies on network publications of this driver.
    Spy(Box<UdpChannel>),
    Network(EndpointId),
}

/// An IPC or spy destination of a subscription. If a parameter is `None`, the subscription's value
/// applies.
pub(crate) struct LocalDestination {
    pub(crate) channel: String,
    pub(crate) origin: Origin,
    pub(crate) session: Option<SessionId>,
    pub(crate) tether: Option<bool>,
    pub(crate) rejoin: Option<bool>,
}

/// A subscription in the conductor.
pub(crate) struct SubscriptionRecord {
    pub(crate) client_id: i64,
    pub(crate) stream: StreamId,
    pub(crate) channel: String,
    pub(crate) origin: Origin,
    /// The only session that the subscription receives. With `None`, an ordinary subscription
    /// receives all sessions. A response subscription has `None`, and receives nothing, until it
    /// knows the session of its responses.
    pub(crate) session: Option<SessionId>,
    pub(crate) parameters: SubscriptionParameters,
    pub(crate) untethered: UntetheredParameters,
    pub(crate) is_tethered: bool,
    pub(crate) rejoins: bool,
    pub(crate) is_sparse: bool,
    pub(crate) is_elastic: bool,
    /// Whether the subscription receives the responses of a response channel.
    pub(crate) is_response: bool,
    pub(crate) local_destinations: Vec<LocalDestination>,
    /// UDP destinations: id and channel.
    pub(crate) udp_destinations: Vec<(i64, UdpChannel)>,
}

impl SubscriptionRecord {
    /// Whether the subscription receives this session. A response subscription receives nothing
    /// before it knows the session of its responses.
    fn matches_session(&self, session: SessionId) -> bool {
        self.session.map_or(!self.is_response, |id| id == session)
    }

    /// Whether the subscription receives this publication of the same driver, by IPC or as a spy.
    pub(super) fn matches(&self, publication: &PublicationRecord) -> bool {
        let matches_channel = || {
            self.matches_session(publication.shape.session)
                && matches_origin(&self.origin, publication)
        };
        self.stream == publication.shape.stream
            && (matches_channel() || self.destination_of(publication).is_some())
    }

    /// The first local destination that matches this publication. Does not compare stream ids.
    fn destination_of(&self, publication: &PublicationRecord) -> Option<&LocalDestination> {
        let session = publication.shape.session;
        self.local_destinations.iter().find(|destination| {
            destination.session.map_or_else(|| self.matches_session(session), |id| id == session)
                && matches_origin(&destination.origin, publication)
        })
    }

    /// Whether the subscription accepts images from this key.
    pub(super) fn admits(&self, sender: Option<&Identity>, keys: Option<&KeyKeeper>) -> bool {
        let audience = keys.map(|keys| keys.audience_of(self.parameters.audience.as_ref()));
        audience.is_none_or(|audience| audience.is_ok_and(|it| it.includes(sender)))
    }

    /// Whether the subscription receives this stream and session at this endpoint.
    pub(crate) fn wants(&self, endpoint: EndpointId, key: (StreamId, SessionId)) -> bool {
        matches!(self.origin, Origin::Network(id) if id == endpoint)
            && self.stream == key.0
            && self.matches_session(key.1)
    }
}

fn matches_origin(origin: &Origin, publication: &PublicationRecord) -> bool {
    match (origin, &publication.media) {
        (Origin::Ipc, Media::Ipc) => true,
        (Origin::Spy(udp), Media::Network(network)) => {
            let is_tagged = udp.tag.is_some() && udp.tag == publication.settings.channel_tag;
            is_tagged || (udp.canonical.is_some() && udp.canonical == network.canonical)
        }
        _ => false,
    }
}

impl Conductor {
    pub(super) fn untethered_timeouts(&self, given: &UntetheredParameters) -> UntetheredTimeouts {
        let config = &self.config.untethered;
        let window_limit = given.window_limit.unwrap_or(config.window_limit);
        UntetheredTimeouts {
            window_limit,
            linger: given.linger.or(config.linger).unwrap_or(window_limit),
            resting: given.resting.unwrap_or(config.resting),
        }
    }

    pub(super) fn add_subscription(
        &mut self,
        command: AddSubscription<'_>,
        now: Now,
    ) -> Result<Progress, Refusal> {
        let channel = Channel::parse(command.channel)?;
        if channel.is_spy() && channel.is_ipc() {
            return Err(Refusal::channel(
                "aeron-spy is only for udp channels: subscribe to aeron:ipc instead",
            ));
        }
        let common = channel.common()?;
        let parameters = channel.subscription()?;
        let session = self.session_choice(&common)?;
        let mut record = SubscriptionRecord {
            client_id: command.client_id,
            stream: command.stream,
            channel: command.channel.to_string(),
            origin: Origin::Ipc,
            session,
            untethered: common.untethered,
            is_tethered: parameters.tether.unwrap_or(self.config.subscriptions.tether),
            rejoins: parameters.rejoin.unwrap_or(self.config.subscriptions.rejoin),
            is_sparse: common.sparse.unwrap_or(self.config.terms.sparse),
            is_elastic: common.is_elastic,
            is_response: !channel.is_spy() && channel.is_response(),
            parameters,
            local_destinations: Vec::new(),
            udp_destinations: Vec::new(),
        };
        let id = command.correlation_id;
        if channel.is_ipc() {
            self.register_client(command.client_id)?;
            self.insert_subscription(id, record, CounterId::NONE, now);
            return Ok(Progress::Done);
        }
        let udp = match self.resolve(&channel, common.channel_tag) {
            Ok(udp) => udp,
            Err(error) => return self.wait_for_host_lookup(error),
        };
        if channel.is_spy() {
            self.register_client(command.client_id)?;
            record.origin = Origin::Spy(Box::new(udp));
            self.insert_subscription(id, record, CounterId::NONE, now);
            return Ok(Progress::Done);
        }
        let endpoint = self.hold_receive_endpoint(&udp, &record, id, now)?;
        record.origin = Origin::Network(endpoint);
        if let Err(refusal) = self.register_client(command.client_id) {
            self.release_receive_endpoint(endpoint);
            return Err(refusal);
        }
        let status = self.receive_status_id(endpoint);
        // A response subscription without a session id receives nothing yet. It waits until the
        // responder sends the id of its session.
        if !(record.is_response && session.is_none()) {
            self.add_interest(endpoint, command.stream, session);
        }
        let greet = record.parameters.greet;
        self.insert_subscription(id, record, status, now);
        greet.into_iter().for_each(|number| self.greet(number, ..));
        self.join_images(id, now.mono);
        Ok(Progress::Done)
    }

    fn insert_subscription(
        &mut self,
        id: i64,
        record: SubscriptionRecord,
        channel_status_id: CounterId,
        now: Now,
    ) {
        self.subscriptions.insert(id, record);
        let correlation_id = CorrelationId(id);
        self.proxy.send(&Event::SubscriptionReady { correlation_id, channel_status_id });
        self.join_publications(id, now);
    }

    /// Adds a subscription to every publication of this driver that it matches.
    pub(super) fn join_publications(&mut self, id: i64, now: Now) {
        let Some(record) = self.subscriptions.get(&id) else { return };
        let publication_ids: Vec<i64> = self
            .publications
            .iter()
            .filter(|(_, publication)| publication.is_joinable() && record.matches(publication))
            .map(|(publication, _)| *publication)
            .collect();
        for publication in publication_ids {
            self.join_publication(id, publication, now);
        }
    }

    /// Adds every matching subscription to a publication, if subscribers may still join it.
    pub(super) fn join_subscribers(&mut self, publication: i64, now: Now) {
        let record = self.publications.get(&publication);
        let Some(record) = record.filter(|record| record.is_joinable()) else { return };
        let subscription_ids: Vec<i64> = self
            .subscriptions
            .iter()
            .filter(|(_, subscription)| subscription.matches(record))
            .map(|(id, _)| *id)
            .collect();
        for subscription in subscription_ids {
            self.join_publication(subscription, publication, now);
        }
    }

    fn join_publication(&mut self, subscription: i64, publication: i64, now: Now) {
        let Some(record) = self.publications.get(&publication) else { return };
        // No subscriber may join for some time after one has rejected the publication.
        if record.subscribers.has(subscription) || record.cool_down_until.is_some() {
            return;
        }
        let (shape, start) = (record.shape, record.join_position());
        match self.allocate_subscriber(subscription, publication, &shape, start, now.mono) {
            Err(refusal) => self.proxy.error(&refusal.text),
            Ok(subscriber) => {
                let counter = subscriber.position.id();
                if let Some(record) = self.publications.get_mut(&publication) {
                    record.add_subscriber(subscriber);
                    self.schedule.set_busy(publication);
                }
                self.send_available_publication(publication, subscription, counter);
            }
        }
    }

    /// Allocates the position counter of a subscriber that joins at the position `start`. `image`
    /// is the id of what the subscriber joins: an image from the network, or a publication of this
    /// driver.
    pub(super) fn allocate_subscriber(
        &mut self,
        subscription: i64,
        image: i64,
        shape: &StreamShape,
        start: i64,
        now: Nanos,
    ) -> Result<Subscriber, Refusal> {
        let Some(record) = self.subscriptions.get(&subscription) else {
            return Err(Refusal::unknown_subscription(subscription));
        };
        let key = StreamKey {
            registration_id: subscription,
            session_id: shape.session,
            stream_id: shape.stream,
            channel: &record.channel,
        };
        let label = Label::of_subscriber_position(&key, Position(start));
        let ownership = CounterOwnership {
            registration_id: subscription,
            owner: record.client_id,
            reference: image,
        };
        // A subscriber of a publication of this driver has the timeouts of the publication, as in
        // Aeron, unless the channel of the subscription sets an untethered timeout.
        let publication = self.publications.get(&image);
        let has_own_timeouts = record.untethered != UntetheredParameters::default();
        let timeouts = publication.filter(|_| !has_own_timeouts).map_or_else(
            || self.untethered_timeouts(&record.untethered),
            |publication| publication.settings.untethered,
        );
        let destination = publication.and_then(|publication| record.destination_of(publication));
        let is_tethered =
            destination.and_then(|destination| destination.tether).unwrap_or(record.is_tethered);
        let untethered = (!is_tethered).then_some(Untethered {
            phase: UntetheredPhase::Active { last_within_window: now },
            rejoins: destination
                .and_then(|destination| destination.rejoin)
                .unwrap_or(record.rejoins),
            timeouts,
        });
        let counter = self.proxy.allocate(
            CounterTypeId::SUBSCRIBER_POSITION,
            key.encode().as_bytes(),
            label.as_str(),
            ownership,
            start,
        )?;
        Ok(Subscriber { subscription, position: counter.reader(), untethered })
    }

    fn send_available_publication(&mut self, publication: i64, subscription: i64, id: CounterId) {
        let Some(record) = self.publications.get(&publication) else { return };
        let log_file = record.file.name();
        self.proxy.send(&Event::AvailableImage(AvailableImage {
            image: CorrelationId(publication),
            session_id: record.shape.session,
            stream_id: record.shape.stream,
            subscription: CorrelationId(subscription),
            subscriber_position_id: id,
            log_file: &log_file,
            source_identity: LOCAL_SOURCE,
        }));
    }

    /// Notifies the subscription's client that an image is unavailable.
    pub(super) fn send_unavailable(&mut self, image: i64, subscription: i64) {
        let Some(record) = self.subscriptions.get(&subscription) else { return };
        self.proxy.send(&Event::UnavailableImage {
            image: CorrelationId(image),
            subscription: CorrelationId(subscription),
            stream_id: record.stream,
            channel: &record.channel,
        });
    }

    pub(super) fn remove_subscription(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
    ) -> Result<(), Refusal> {
        if !self.subscriptions.contains_key(&registration_id) {
            return Err(Refusal::unknown_subscription(registration_id));
        }
        self.drop_subscription(registration_id);
        self.proxy.succeed(correlation_id);
        Ok(())
    }

    /// Removes a subscription. Its client is not notified that images are unavailable, because it
    /// closes them itself.
    pub(super) fn drop_subscription(&mut self, id: i64) {
        let Some(record) = self.subscriptions.remove(&id) else { return };
        for publication in self.publications.values_mut() {
            if let Some(subscriber) = publication.subscribers.remove(id) {
                self.proxy.free(subscriber.position.id());
            }
        }
        let mut left_images = Vec::new();
        for (correlation_id, image) in &mut self.images {
            if let Some(subscriber) = image.subscribers.remove(id) {
                left_images.push((image.endpoint, *correlation_id));
                self.proxy.free(subscriber.position.id());
            }
        }
        for (endpoint, correlation_id) in left_images {
            let change = ImageChange::RemoveSubscriber { subscription: id };
            self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
        }
        if let Origin::Network(endpoint) = record.origin {
            if !(record.is_response && record.session.is_none()) {
                self.remove_interest(endpoint, record.stream, record.session);
            }
            self.drain_unwanted_images();
            self.release_receive_endpoint(endpoint);
        }
    }

    /// Checks the untethered subscribers of this driver's publications in a timer pass.
    pub(super) fn check_untethered_publications(&mut self, now: Nanos) {
        let mut changes = Vec::new();
        for (id, record) in &mut self.publications {
            let limit = record.untethered_limit();
            record.subscribers.on_timer(limit, now, |subscription, change| {
                changes.push((*id, subscription, change));
            });
        }
        for (publication, subscription, change) in changes {
            match change {
                UntetheredAction::None | UntetheredAction::Rest => {}
                UntetheredAction::Unavailable => self.send_unavailable(publication, subscription),
                UntetheredAction::Drop => {
                    let Some(record) = self.publications.get_mut(&publication) else { continue };
                    if let Some(subscriber) = record.subscribers.remove(subscription) {
                        self.proxy.free(subscriber.position.id());
                    }
                }
                UntetheredAction::Rejoin => {
                    let Some(record) = self.publications.get(&publication) else { continue };
                    let subscriber = record.subscribers.get(subscription);
                    let Some(id) = subscriber.map(|subscriber| subscriber.position.id()) else {
                        continue;
                    };
                    if let Ok(mut counter) = self.proxy.counters.writer(id) {
                        // First moves the subscriber forward. Otherwise it could be the slowest
                        // subscriber, and its old position would become the join position.
                        counter.set_release(record.consumer_position());
                        counter.set_release(record.join_position());
                    }
                    self.send_available_publication(publication, subscription, id);
                }
            }
        }
    }
}
