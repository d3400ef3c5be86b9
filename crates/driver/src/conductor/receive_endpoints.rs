//! Receive endpoints: sockets for subscriptions. Subscriptions on the same channel share an
//! endpoint.

use std::collections::BTreeMap;

use runtime::network::SocketOptions;
use runtime::{Nanos, Now};
use wire::counters::{
    ChannelKey, CounterId, CounterTypeId, Label, LocalAddressKey, RECEIVE_LOCAL_ADDRESS,
    channel_status,
};
use wire::position::{SessionId, StreamId};

use super::Conductor;
use super::proxy::CounterOwnership;
use super::send_endpoints::name_to_reresolve;
use super::sockets::{BoundAddress, check_buffer_lengths};
use super::subscriptions::{Origin, SubscriptionRecord};
use crate::channel::ControlMode;
use crate::channel::udp::UdpChannel;
use crate::messages::{EndpointId, ReceiverCommand};
use crate::receiver::endpoint::{EndpointSettings, ReceiveEndpoint, Transport};
use crate::refusal::Refusal;

/// Key of the socket that belongs to the endpoint itself, not to a destination.
pub(super) const OWN_TRANSPORT: i64 = -1;

/// A socket of an endpoint.
struct LocalSocket {
    /// Counter that publishes the bound address to clients and tools.
    counter: CounterId,
    bound: BoundAddress,
    is_closing: bool,
}

/// A receive endpoint in the conductor.
pub(crate) struct ReceiveEndpointRecord {
    pub(crate) udp: UdpChannel,
    /// Number of subscriptions and images that use the endpoint.
    references: usize,
    status: CounterId,
    /// Keyed by the registration id of the destination, or `OWN_TRANSPORT`.
    sockets: BTreeMap<i64, LocalSocket>,
    /// Number of subscriptions to each stream. Subscriptions to a single session are counted
    /// separately, with the id of this session.
    interests: BTreeMap<(StreamId, Option<SessionId>), usize>,
    receiver_id: i64,
    group_tag: Option<i64>,
    is_closing: bool,
}

impl ReceiveEndpointRecord {
    /// Checks which sockets of this endpoint prevent a socket with these options from being bound.
    /// Returns `None` if no socket conflicts. Otherwise returns whether all conflicting sockets are
    /// being closed.
    pub(super) fn is_conflict_closing(&self, options: &SocketOptions) -> Option<bool> {
        let mut conflicting =
            self.sockets.values().filter(|socket| socket.bound.conflicts_with(options)).peekable();
        conflicting.peek()?;
        Some(self.is_closing || conflicting.all(|socket| socket.is_closing))
    }
}

impl Conductor {
    /// Finds the endpoint that a subscription can share. An endpoint that has no subscriptions any
    /// more, only draining images, is shared only if its options equal those of the new channel.
    /// Otherwise the subscription gets a new endpoint.
    fn find_receive_endpoint(
        &self,
        udp: &UdpChannel,
        group_tag: Option<i64>,
    ) -> Result<Option<EndpointId>, Refusal> {
        // An endpoint without subscriptions may already have a replacement, so the newest endpoints
        // are checked first.
        for (id, record) in self.receive_endpoints.iter().rev().filter(|(_, r)| !r.is_closing) {
            let has_same_tag = udp.tag.is_some() && udp.tag == record.udp.tag;
            if !has_same_tag && !udp.can_share_socket_with(&record.udp) {
                continue;
            }
            let has_other_addresses = has_same_tag && !udp.has_addresses_of(&record.udp);
            let has_same_options = udp.has_options_of(&record.udp)
                && group_tag == record.group_tag
                && !has_other_addresses;
            if !has_same_options && !self.has_subscription(*id) {
                continue;
            }
            if has_other_addresses {
                return Err(udp.tag_mismatch(&record.udp));
            }
            udp.check_control_mode(&record.udp)?;
            return Ok(Some(*id));
        }
        Ok(None)
    }

    /// Whether an endpoint has a subscription.
    pub(super) fn has_subscription(&self, id: EndpointId) -> bool {
        let is_at_endpoint = |record: &SubscriptionRecord| match record.origin {
            Origin::Network(endpoint) => endpoint == id,
            _ => false,
        };
        self.subscriptions.values().any(is_at_endpoint)
    }

    /// Returns the endpoint for a subscription, and opens it if necessary. The subscription holds a
    /// reference to it, which [`Conductor::release_receive_endpoint`] removes.
    pub(super) fn hold_receive_endpoint(
        &mut self,
        udp: &UdpChannel,
        subscription: &SubscriptionRecord,
        registration_id: i64,
        now: Now,
    ) -> Result<EndpointId, Refusal> {
        if let Some(keys) = &self.keys {
            keys.audience_of(subscription.parameters.audience.as_ref())?;
        }
        if udp.control.is_some_and(|address| address.port() == 0) {
            return Err(Refusal::generic(
                "control has port 0: a subscription needs the control port of the publication",
            ));
        }
        let group_tag = subscription.parameters.group_tag.or(self.config.subscriptions.group_tag);
        let shared_endpoint = self.find_receive_endpoint(udp, group_tag)?;
        let id = match shared_endpoint {
            Some(id) => {
                self.check_shared_receive(id, udp, subscription)?;
                id
            }
            None if udp.is_tag_only() => {
                return Err(Refusal::channel("channel tag is unknown"));
            }
            None => {
                self.check_window(udp, subscription)?;
                self.open_receive_endpoint(udp, group_tag, registration_id, now)?
            }
        };
        if let Some(record) = self.receive_endpoints.get_mut(&id) {
            record.references += 1;
        }
        Ok(id)
    }

    /// Checks that the receive buffer of an endpoint can hold the whole receiver window of a
    /// subscription. `udp` is the channel of the endpoint.
    fn check_window(
        &self,
        udp: &UdpChannel,
        subscription: &SubscriptionRecord,
    ) -> Result<(), Refusal> {
        let window = subscription.parameters.window.unwrap_or(self.config.terms.receiver_window);
        let config = &self.config.sockets;
        let requested =
            udp.parameters.receive_buffer_length.unwrap_or(config.receive_buffer_length);
        // 0 requests the system default. If that is unknown, every window is accepted.
        let default = || self.network.default_buffer_lengths().map_or(usize::MAX, |l| l.receive);
        let length = if requested == 0 { default() } else { requested };
        if usize::try_from(window).is_ok_and(|window| window > length) {
            return Err(Refusal::generic(format!(
                "receiver window {window} exceeds the receive buffer of {length} bytes"
            )));
        }
        Ok(())
    }

    /// Checks that a subscription can share an endpoint. Its window must fit into the receive
    /// buffer. If its channel sets buffer lengths, they must be those of the endpoint. The offsets
    /// of time stamps must be those of the endpoint too, unless the channel has only a tag.
    /// Subscriptions to one stream must also agree on the options that concern its images.
    fn check_shared_receive(
        &self,
        id: EndpointId,
        udp: &UdpChannel,
        subscription: &SubscriptionRecord,
    ) -> Result<(), Refusal> {
        if let Some(record) = self.receive_endpoints.get(&id) {
            self.check_window(&record.udp, subscription)?;
            check_buffer_lengths(udp, &record.udp, &self.config.sockets)?;
            let (requested, existing) = (&udp.parameters, &record.udp.parameters);
            let differing = if requested.media_time_stamp != existing.media_time_stamp {
                Some("media-rcv-ts-offset")
            } else if requested.receive_time_stamp != existing.receive_time_stamp {
                Some("channel-rcv-ts-offset")
            } else {
                None
            };
            if let Some(option) = differing.filter(|_| !udp.is_tag_only()) {
                return Err(Refusal::channel(format!(
                    "option conflicts with existing subscription: {option} differs from that of {}",
                    record.udp.text
                )));
            }
        }
        let default = self.config.subscriptions.reliable;
        let reliable = |record: &SubscriptionRecord| record.parameters.reliable.unwrap_or(default);
        let others = self.subscriptions.values().filter(|other| {
            matches!(other.origin, Origin::Network(endpoint) if endpoint == id)
                && other.stream == subscription.stream
                && (other.session.is_none()
                    || subscription.session.is_none()
                    || other.session == subscription.session)
        });
        for other in others {
            // As in Aeron, a subscription to one session may have other options than a subscription
            // to all sessions. But `reliable` must be the same, because the two subscriptions share
            // an image, and an unreliable image would lose data for both.
            let has_same_session = other.session == subscription.session;
            let (option, value) = if reliable(other) != reliable(subscription) {
                ("reliable", reliable(subscription))
            } else if has_same_session && other.rejoins != subscription.rejoins {
                ("rejoin", subscription.rejoins)
            } else if has_same_session && other.is_response != subscription.is_response {
                ("isResponse", subscription.is_response)
            } else {
                continue;
            };
            return Err(Refusal::channel(format!(
                "option conflicts with existing subscription: {option}={value} \
                 existingChannel={} channel={}",
                other.channel, subscription.channel
            )));
        }
        Ok(())
    }

    fn open_receive_endpoint(
        &mut self,
        udp: &UdpChannel,
        group_tag: Option<i64>,
        registration_id: i64,
        now: Now,
    ) -> Result<EndpointId, Refusal> {
        let is_manual = udp.control_mode() == ControlMode::Manual;
        let transport =
            if is_manual { None } else { Some(self.bind_transport(udp, OWN_TRANSPORT, now)?) };
        let local = transport.as_ref().map(|transport| transport.socket.local_address());
        let ownership = CounterOwnership { registration_id, owner: 0, reference: 0 };
        let type_id = CounterTypeId::RECEIVE_CHANNEL_STATUS;
        let address = local.map(|local| local.to_string()).unwrap_or_default();
        let status = self.proxy.allocate(
            type_id,
            ChannelKey { channel: &udp.text }.encode().as_bytes(),
            Label::of_channel(type_id, &udp.text, &address).as_str(),
            ownership,
            channel_status::ACTIVE,
        )?;
        let id = self.next_endpoint_id();
        self.next_receiver_id = self.next_receiver_id.wrapping_add(1);
        // Skips the id 0, because an RTT measurement frame uses that id to address any receiver.
        if self.next_receiver_id == 0 {
            self.next_receiver_id = 1;
        }
        let settings = EndpointSettings {
            id,
            receiver_id: self.next_receiver_id,
            group_tag,
            session_limit: self.config.sockets.stream_session_limit,
            // A batch of 0 datagrams would read nothing.
            batch: self.config.sockets.receive_batch.max(1),
        };
        let record = ReceiveEndpointRecord {
            udp: udp.clone(),
            references: 0,
            status: status.id(),
            sockets: BTreeMap::new(),
            interests: BTreeMap::new(),
            receiver_id: settings.receiver_id,
            group_tag,
            is_closing: false,
        };
        self.receive_endpoints.insert(id, record);
        if let Some(address) = local {
            let bound = BoundAddress { address, is_multicast: udp.is_multicast() };
            let added = self.add_local_address(id, OWN_TRANSPORT, bound, registration_id);
            if let Err(refusal) = added {
                // The receiver never gets this endpoint, so no later subscription may share it.
                self.on_receive_endpoint_closed(id);
                return Err(refusal);
            }
        }
        let transports = transport.into_iter().collect();
        let (relay, system) = (self.relay.clone(), self.proxy.system.clone());
        let endpoint = ReceiveEndpoint::new(settings, transports, relay, system)
            .with_time_stamps(udp.parameters.receive_time_stamp, udp.parameters.media_time_stamp);
        self.to_receiver.push(ReceiverCommand::AddEndpoint(Box::new(endpoint)));
        Ok(id)
    }

    /// Binds a socket that receives the data of a channel.
    pub(super) fn bind_transport(
        &mut self,
        udp: &UdpChannel,
        registration_id: i64,
        now: Now,
    ) -> Result<Transport, Refusal> {
        let mut local = udp.endpoint.unwrap_or(udp.local);
        if !udp.is_multicast() {
            let port = self.receiver_ports.choose(local.port());
            let option = "aeron.receiver.wildcard.port.range";
            let port = port.ok_or_else(|| self.receiver_ports.exhausted(option))?;
            local.set_port(port);
        }
        let options = self.data_socket_options(udp, local);
        let mut socket = self.bind(&options, now)?;
        self.mark_datagrams(&mut *socket, udp);
        if udp.parameters.media_time_stamp.is_some()
            && let Err(error) = socket.record_receive_times()
        {
            drop(socket);
            // If the port is in `coracle.reserved.ports`, binds a placeholder socket to it again,
            // so that no other process takes it.
            self.hold_reserved_ports();
            return Err(Refusal::channel(format!(
                "media-rcv-ts-offset: the host does not record when datagrams arrive ({error}): \
                 use channel-rcv-ts-offset"
            )));
        }
        let control = udp.multicast_control().or(udp.control);
        Ok(Transport {
            registration_id,
            socket,
            control,
            // Whether the receiver requests setups from the control address.
            requests_setups: !udp.is_multicast() && udp.control.is_some(),
            control_name: name_to_reresolve(udp.parameters.control.as_ref(), udp.control),
            last_activity: now.mono,
            ttl: i32::from(udp.parameters.ttl.unwrap_or(self.config.sockets.multicast_ttl)),
        })
    }

    /// Records where a socket is bound, and publishes this address in a counter. `transport` is the
    /// key of the socket: the registration id of its destination, or `OWN_TRANSPORT`.
    /// `registration_id` identifies the subscription or destination that opened the socket, and is
    /// stored with the counter.
    pub(super) fn add_local_address(
        &mut self,
        id: EndpointId,
        transport: i64,
        bound: BoundAddress,
        registration_id: i64,
    ) -> Result<(), Refusal> {
        let status = self.receive_status_id(id);
        let address = bound.address.to_string();
        let key = LocalAddressKey { channel_status_id: status.0, address: &address }.encode();
        let counter = self.proxy.allocate(
            CounterTypeId::LOCAL_ADDRESS,
            key.as_bytes(),
            Label::of_local_address(RECEIVE_LOCAL_ADDRESS, status.0, &address).as_str(),
            CounterOwnership { registration_id, owner: 0, reference: 0 },
            channel_status::ACTIVE,
        )?;
        if let Some(record) = self.receive_endpoints.get_mut(&id) {
            let socket = LocalSocket { counter: counter.id(), bound, is_closing: false };
            record.sockets.insert(transport, socket);
        }
        self.receiver_ports.take(bound.address.port());
        Ok(())
    }

    /// Marks the socket of a destination as being closed by the receiver.
    pub(super) fn mark_transport_closing(&mut self, id: EndpointId, transport: i64) {
        let record = self.receive_endpoints.get_mut(&id);
        if let Some(socket) = record.and_then(|record| record.sockets.get_mut(&transport)) {
            socket.is_closing = true;
        }
    }

    /// Removes the socket of a destination, which the receiver has closed.
    pub(super) fn remove_local_address(&mut self, id: EndpointId, transport: i64) {
        let record = self.receive_endpoints.get_mut(&id);
        let Some(socket) = record.and_then(|record| record.sockets.remove(&transport)) else {
            return;
        };
        self.proxy.free(socket.counter);
        self.receiver_ports.release(socket.bound.address.port());
    }

    pub(super) fn receive_status_id(&self, id: EndpointId) -> CounterId {
        self.receive_endpoints.get(&id).map_or(CounterId::NONE, |record| record.status)
    }

    /// The receiver id and the group tag in the status messages of an endpoint.
    pub(super) fn receiver_identity(&self, id: EndpointId) -> (i64, Option<i64>) {
        let record = self.receive_endpoints.get(&id);
        record.map_or((0, None), |record| (record.receiver_id, record.group_tag))
    }

    pub(super) fn is_multicast_endpoint(&self, id: EndpointId) -> bool {
        self.receive_endpoints.get(&id).is_some_and(|record| record.udp.is_multicast())
    }

    /// Counts a new subscription to a stream of an endpoint, or to a single session of the stream.
    /// The first one makes the receiver accept the stream or session.
    pub(super) fn add_interest(
        &mut self,
        endpoint: EndpointId,
        stream: StreamId,
        session: Option<SessionId>,
    ) {
        let Some(record) = self.receive_endpoints.get_mut(&endpoint) else { return };
        let count = record.interests.entry((stream, session)).or_default();
        *count += 1;
        if *count == 1 {
            self.to_receiver.push(ReceiverCommand::AddInterest { endpoint, stream, session });
        }
    }

    /// Counts the removal of a subscription to a stream of an endpoint, or to a single session of
    /// the stream. When the last of these subscriptions is removed, the receiver stops accepting
    /// their data, except for data that another subscription of the endpoint needs.
    pub(super) fn remove_interest(
        &mut self,
        endpoint: EndpointId,
        stream: StreamId,
        session: Option<SessionId>,
    ) {
        let Some(record) = self.receive_endpoints.get_mut(&endpoint) else { return };
        let Some(count) = record.interests.get_mut(&(stream, session)) else { return };
        *count -= 1;
        if *count == 0 {
            record.interests.remove(&(stream, session));
            self.to_receiver.push(ReceiverCommand::RemoveInterest { endpoint, stream, session });
        }
    }

    pub(super) fn hold_receive_endpoint_for_image(&mut self, id: EndpointId) {
        if let Some(record) = self.receive_endpoints.get_mut(&id) {
            record.references += 1;
        }
    }

    /// Removes the reference of a subscription or an image. Closes the endpoint if no reference is
    /// left.
    pub(super) fn release_receive_endpoint(&mut self, id: EndpointId) {
        let Some(record) = self.receive_endpoints.get_mut(&id) else { return };
        record.references = record.references.saturating_sub(1);
        if record.references == 0 {
            self.close_receive_endpoint(id);
        }
    }

    /// Closes an endpoint that has no subscriptions, without waiting until its images have drained.
    pub(super) fn close_unused_receive_endpoint(&mut self, id: EndpointId, now: Nanos) {
        self.linger_images_of(id, now);
        self.close_receive_endpoint(id);
    }

    fn close_receive_endpoint(&mut self, id: EndpointId) {
        let Some(record) = self.receive_endpoints.get_mut(&id) else { return };
        if std::mem::replace(&mut record.is_closing, true) {
            return;
        }
        let status = record.status;
        if let Ok(mut counter) = self.proxy.counters.writer(status) {
            counter.set_release(channel_status::CLOSING);
        }
        self.to_receiver.push(ReceiverCommand::RemoveEndpoint(id));
    }

    /// The receiver has closed an endpoint's sockets.
    pub(super) fn on_receive_endpoint_closed(&mut self, id: EndpointId) {
        let Some(record) = self.receive_endpoints.remove(&id) else { return };
        self.proxy.free(record.status);
        for socket in record.sockets.into_values() {
            self.proxy.free(socket.counter);
            self.receiver_ports.release(socket.bound.address.port());
        }
    }
}
