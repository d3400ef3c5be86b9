//! Send endpoints: sockets for publications. Publications on the same channel share an endpoint.

use std::net::SocketAddr;
use std::sync::Arc;

use memory::log::LogBuffer;
use runtime::Now;
use runtime::elastic::ElasticPages;
use runtime::network::{Socket, SocketOptions};
use wire::counters::{
    ChannelKey, CounterId, CounterTypeId, Label, LocalAddressKey, SEND_LOCAL_ADDRESS, StreamKey,
    channel_status,
};

use super::Conductor;
use super::add_publication::PublicationPlan;
use super::proxy::CounterOwnership;
use super::publications::{Media, NetworkPart};
use super::sockets::{BoundAddress, check_buffer_lengths};
use crate::channel::udp::{AddressResolver, ResolveError, UdpChannel};
use crate::channel::{Channel, ControlMode, PublicationParameters};
use crate::encryption::keeper::KeyKeeper;
use crate::messages::{EndpointId, SenderCommand};
use crate::refusal::Refusal;
use crate::sender::destinations::Destinations;
use crate::sender::endpoint::SendEndpoint;
use crate::sender::flow::FlowControl;
use crate::sender::publication::{SenderCounters, SenderPublication, SenderSettings};
use crate::sender::retransmit::Retransmits;
use crate::shared::{PublicationShared, QUIET_TIMEOUT_MIN};

/// A send endpoint in the conductor.
pub(crate) struct SendEndpointRecord {
    pub(crate) udp: UdpChannel,
    /// Number of publications that use the endpoint.
    references: usize,
    status: CounterId,
    counters: Vec<CounterId>,
    /// The port that this endpoint has taken from `Conductor::sender_ports`.
    control_port: Option<u16>,
    /// Addresses of the endpoint's sockets.
    bound: Vec<BoundAddress>,
    is_closing: bool,
}

impl SendEndpointRecord {
    /// Whether a socket of this endpoint prevents a socket with these options from being bound.
    pub(super) fn conflicts_with(&self, options: &SocketOptions) -> bool {
        self.bound.iter().any(|bound| bound.conflicts_with(options))
    }
}

/// The socket that sends, and the one that receives from a multicast group.
type SenderSockets = (Box<dyn Socket>, Option<Box<dyn Socket>>);

/// Returns the text `host:port` if the host is a name, whose address may change. Returns `None` for
/// an address, for `localhost`, and for a name that stands for all addresses of this host.
pub(super) fn name_to_reresolve(
    text: Option<&String>,
    address: Option<SocketAddr>,
) -> Option<String> {
    let (text, address) = (text?, address?);
    // `parse` rejects an IPv6 address that has an interface name. Such an address is recognised by
    // its opening bracket, which a host name never has.
    let has_fixed_address = text.parse::<SocketAddr>().is_ok()
        || text.starts_with('[')
        || text.starts_with("localhost:");
    (!has_fixed_address && !address.ip().is_unspecified()).then(|| text.clone())
}

impl Conductor {
    /// Resolves the addresses of a channel.
    pub(super) fn resolve(
        &self,
        channel: &Channel<'_>,
        tag: Option<i64>,
    ) -> Result<UdpChannel, ResolveError> {
        self.with_resolver(|resolver| UdpChannel::resolve(channel, tag, resolver))
    }

    /// Calls `resolve` with the interfaces of this host and the names that are known so far.
    pub(super) fn with_resolver<T>(
        &self,
        resolve: impl FnOnce(&AddressResolver<'_>) -> Result<T, ResolveError>,
    ) -> Result<T, ResolveError> {
        let interfaces = self
            .network
            .interfaces()
            .map_err(|error| Refusal::generic(format!("cannot list interfaces: {error}")))?;
        resolve(&AddressResolver {
            interfaces: &interfaces,
            scope_id: &|interface| self.network.scope_id(interface),
            names: &self.resolved_hosts,
            drivers: self.driver_names(),
        })
    }

    /// Finds the endpoint that a channel shares: one with the same tag, or with the same canonical
    /// form (see [`UdpChannel`]).
    pub(super) fn find_send_endpoint(
        &self,
        udp: &UdpChannel,
    ) -> Result<Option<EndpointId>, Refusal> {
        // An endpoint whose publications are all closed may already have a replacement, so the
        // newest endpoints are checked first.
        for (id, record) in self.send_endpoints.iter().rev().filter(|(_, r)| !r.is_closing) {
            let has_same_tag = udp.tag.is_some() && udp.tag == record.udp.tag;
            // As in Aeron, channels with different tags get separate endpoints, so that a later
            // channel can refer to each endpoint by its tag alone. The channels still share an
            // endpoint if both sockets would need the same local port.
            let has_other_tag = udp.tag.is_some() && record.udp.tag.is_some() && !has_same_tag;
            let needs_own_endpoint =
                has_other_tag && udp.control.is_none() && udp.local.port() == 0;
            let has_same_canonical_form = udp.canonical.is_some()
                && udp.canonical == record.udp.canonical
                && !needs_own_endpoint;
            let has_other_addresses = has_same_tag && !udp.has_addresses_of(&record.udp);
            if !has_same_tag && !has_same_canonical_form {
                continue;
            }
            let has_same_options = udp.has_options_of(&record.udp) && !has_other_addresses;
            if !has_same_options && !self.has_active_publication(*id) {
                // Clients have closed all publications of this endpoint. The new publication gets
                // an endpoint with its own options.
                continue;
            }
            if has_other_addresses {
                return Err(udp.tag_mismatch(&record.udp));
            }
            udp.check_control_mode(&record.udp)?;
            // A different `ttl` is allowed. `check_buffers` refuses different buffer lengths.
            return Ok(Some(*id));
        }
        Ok(None)
    }

    /// Checks whether a publication may be added on this channel. Returns the existing endpoint
    /// that the publication will share, if there is one.
    pub(super) fn check_send_channel(
        &self,
        udp: &UdpChannel,
        parameters: &PublicationParameters,
    ) -> Result<Option<EndpointId>, Refusal> {
        if let Some(keys) = &self.keys {
            keys.audience_of(parameters.audience.as_ref())?;
            KeyKeeper::check_mtu(parameters.mtu.unwrap_or(self.config.terms.mtu))?;
        }
        let shared_endpoint = self.find_send_endpoint(udp)?;
        let mode = udp.control_mode();
        if udp.is_tag_only() {
            return shared_endpoint
                .map(Some)
                .ok_or_else(|| Refusal::channel("channel tag is unknown"));
        }
        if udp.endpoint.is_some_and(|address| address.port() == 0) && !mode.is_multi_destination() {
            return Err(Refusal::generic(
                "endpoint has port 0: a publication needs the port of its subscribers",
            ));
        }
        if udp.endpoint.is_none() && mode == ControlMode::None {
            return Err(Refusal::generic("control without endpoint needs a control-mode"));
        }
        if mode == ControlMode::Response && parameters.response_correlation_id.is_none() {
            return Err(Refusal::generic(
                "control-mode=response was specified, but no response-correlation-id set",
            ));
        }
        let is_group = udp.is_multicast() || udp.is_multi_destination();
        if parameters.flow.is_some() && !is_group {
            return Err(Refusal::generic(
                "fc is only for multicast and multi-destination publications",
            ));
        }
        self.check_buffers(
            udp,
            shared_endpoint.and_then(|id| self.send_endpoints.get(&id)),
            parameters,
        )?;
        Ok(shared_endpoint)
    }

    fn check_buffers(
        &self,
        udp: &UdpChannel,
        shared_endpoint: Option<&SendEndpointRecord>,
        parameters: &PublicationParameters,
    ) -> Result<(), Refusal> {
        if let Some(record) = shared_endpoint {
            check_buffer_lengths(udp, &record.udp, &self.config.sockets)?;
            if udp.parameters.send_time_stamp != record.udp.parameters.send_time_stamp {
                return Err(Refusal::channel(format!(
                    "option conflicts with existing publication: channel-snd-ts-offset differs \
                     from that of {}",
                    record.udp.text
                )));
            }
        }
        // A shared socket has the buffer lengths of the channel that opened it.
        let given = &shared_endpoint.map_or(udp, |record| &record.udp).parameters;
        let requested = given.send_buffer_length.unwrap_or(self.config.sockets.send_buffer_length);
        let default = || self.network.default_buffer_lengths().map_or(usize::MAX, |l| l.send);
        let length = if requested == 0 { default() } else { requested };
        let mtu = parameters.mtu.unwrap_or(self.config.terms.mtu);
        if usize::try_from(mtu).is_ok_and(|mtu| mtu > length) {
            return Err(Refusal::generic(format!(
                "mtu {mtu} exceeds the send buffer of {length} bytes"
            )));
        }
        Ok(())
    }

    fn socket_options(&self, udp: &UdpChannel, local: SocketAddr) -> SocketOptions {
        let (given, config) = (&udp.parameters, &self.config.sockets);
        let ttl = given.ttl.unwrap_or(config.multicast_ttl);
        SocketOptions {
            interface: udp.interface,
            ttl: (udp.is_multicast() && ttl != 0).then_some(ttl),
            send_buffer_length: given.send_buffer_length.unwrap_or(config.send_buffer_length),
            receive_buffer_length: given
                .receive_buffer_length
                .unwrap_or(config.receive_buffer_length),
            ..SocketOptions::at(local)
        }
    }

    /// Options of a socket that receives data at the endpoint of a channel.
    pub(super) fn data_socket_options(&self, udp: &UdpChannel, local: SocketAddr) -> SocketOptions {
        let options = self.socket_options(udp, local);
        match udp.endpoint.filter(|_| udp.is_multicast()) {
            Some(group) => SocketOptions {
                local: SocketAddr::new(udp.wildcard(), group.port()),
                group: Some(group.ip()),
                reuse_address: true,
                ..options
            },
            None => options,
        }
    }

    /// Binds the sockets of an endpoint. A multicast channel has a second socket, which gets the
    /// status messages and NAKs of the receivers.
    fn bind_sender(&mut self, udp: &UdpChannel, now: Now) -> Result<SenderSockets, Refusal> {
        if let (Some(data), Some(control)) = (udp.endpoint, udp.multicast_control()) {
            let mut local = udp.local;
            local.set_port(0);
            let mut options = self.socket_options(udp, local);
            options.connect = Some(data);
            let sending = self.bind(&options, now)?;
            let receiving = SocketOptions {
                local: SocketAddr::new(udp.wildcard(), control.port()),
                connect: None,
                group: Some(control.ip()),
                reuse_address: true,
                ..options
            };
            let control = self.bind(&receiving, now)?;
            return Ok((sending, Some(control)));
        }
        let mut local = udp.control.unwrap_or(udp.local);
        if udp.control.is_some() {
            let port = self.sender_ports.choose(local.port());
            let option = "aeron.sender.wildcard.port.range";
            let port = port.ok_or_else(|| self.sender_ports.exhausted(option))?;
            local.set_port(port);
        }
        let has_one_destination = matches!(udp.control_mode(), ControlMode::None);
        let mut options = self.socket_options(udp, local);
        options.connect = udp.endpoint.filter(|_| has_one_destination);
        Ok((self.bind_replying(options, udp.parameters.reply_to, now)?, None))
    }

    /// Opens an endpoint for a publication that cannot share one.
    pub(super) fn open_send_endpoint(
        &mut self,
        udp: &UdpChannel,
        registration_id: i64,
        now: Now,
    ) -> Result<EndpointId, Refusal> {
        let (mut socket, control) = self.bind_sender(udp, now)?;
        self.mark_datagrams(&mut *socket, udp);
        let data_address = BoundAddress { address: socket.local_address(), is_multicast: false };
        let group = control.as_ref().map(|control| control.local_address());
        let group = group.map(|address| BoundAddress { address, is_multicast: true });
        // Where the status messages of receivers arrive. For multicast, that is the second socket.
        let reply_address = group.unwrap_or(data_address).address;
        let control_port = udp.control.is_some().then_some(data_address.address.port());
        let mut counters = Vec::new();
        let allocated =
            self.send_endpoint_counters(udp, registration_id, reply_address, &mut counters);
        let (status, destination_counter) = match allocated {
            Ok(allocated) => allocated,
            Err(refusal) => {
                for id in counters {
                    self.proxy.free(id);
                }
                return Err(refusal);
            }
        };
        let destinations = match udp.control_mode() {
            ControlMode::Manual => Destinations::Manual(Vec::new()),
            ControlMode::Dynamic => Destinations::Dynamic(Vec::new()),
            ControlMode::Response => Destinations::Requester { address: None },
            ControlMode::None => Destinations::Connected { address: udp.endpoint },
        };
        let id = self.next_endpoint_id();
        // The publications of a response channel send to the client that requested the responses.
        // They learn the client's address from status messages, so no name is resolved again.
        let name = name_to_reresolve(udp.parameters.endpoint.as_ref(), udp.endpoint)
            .filter(|_| udp.control_mode() != ControlMode::Response);
        let system = self.proxy.system.clone();
        let endpoint = SendEndpoint::new(
            id,
            (socket, control),
            destinations,
            destination_counter,
            name,
            system,
        )
        .with_time_stamps(udp.parameters.send_time_stamp);
        self.to_sender.push(SenderCommand::AddEndpoint(Box::new(endpoint)));
        if let Some(port) = control_port {
            self.sender_ports.take(port);
        }
        let record = SendEndpointRecord {
            udp: udp.clone(),
            references: 0,
            status,
            counters,
            control_port,
            bound: std::iter::once(data_address).chain(group).collect(),
            is_closing: false,
        };
        self.send_endpoints.insert(id, record);
        Ok(id)
    }

    /// Allocates the counters of an endpoint: its status, its local address and, for a publication
    /// with several destinations, their number. Returns the id of the status counter, and the
    /// counter for the number of destinations. Adds the ids of all new counters to `counter_ids`;
    /// if this function fails, the caller frees them.
    fn send_endpoint_counters(
        &mut self,
        udp: &UdpChannel,
        registration_id: i64,
        local: SocketAddr,
        counter_ids: &mut Vec<CounterId>,
    ) -> Result<(CounterId, Option<memory::counters::Counter>), Refusal> {
        let ownership = CounterOwnership { registration_id, owner: 0, reference: 0 };
        let address = local.to_string();
        let key = ChannelKey { channel: &udp.text }.encode();
        let type_id = CounterTypeId::SEND_CHANNEL_STATUS;
        let label = Label::of_channel(type_id, &udp.text, &address);
        let status = self.proxy.allocate(
            type_id,
            key.as_bytes(),
            label.as_str(),
            ownership,
            channel_status::ACTIVE,
        )?;
        counter_ids.push(status.id());
        let local_key =
            LocalAddressKey { channel_status_id: status.id().0, address: &address }.encode();
        let label = Label::of_local_address(SEND_LOCAL_ADDRESS, status.id().0, &address);
        let local = self.proxy.allocate(
            CounterTypeId::LOCAL_ADDRESS,
            local_key.as_bytes(),
            label.as_str(),
            ownership,
            channel_status::ACTIVE,
        )?;
        counter_ids.push(local.id());
        if !udp.is_multi_destination() {
            return Ok((status.id(), None));
        }
        let type_id = CounterTypeId::MDC_DESTINATIONS;
        let label = Label::of_channel(type_id, &udp.text, "");
        let count = self.proxy.allocate(type_id, key.as_bytes(), label.as_str(), ownership, 0)?;
        counter_ids.push(count.id());
        Ok((status.id(), Some(count)))
    }

    /// Creates what a network publication has in addition to an IPC publication: the sender's
    /// counters and the publication in the sender.
    pub(super) fn make_network_part(
        &mut self,
        plan: &PublicationPlan,
        (udp, endpoint): (&UdpChannel, EndpointId),
        (log, pages): (&LogBuffer, Option<ElasticPages>),
        key: &StreamKey<'_>,
        counter_ids: &mut Vec<CounterId>,
    ) -> Result<Media, Refusal> {
        let first_sender_counter = counter_ids.len();
        let flow = self.flow_control(udp, plan);
        let counters = self.sender_counters(plan, key, &flow, counter_ids)?;
        let shared = Arc::new(PublicationShared::new(
            plan.registration_id(),
            plan.shape(),
            log.clone(),
            counters.position.reader(),
            plan.settings().spies_simulate_connection,
            Arc::clone(&self.must_update_all),
        ));
        let settings = self.sender_settings(udp, plan);
        let parameters = &plan.settings().parameters;
        let slots = parameters.max_resend.unwrap_or(self.config.flow.max_resend);
        let retransmits = Retransmits::new(
            usize::try_from(slots).unwrap_or(1),
            settings.is_group,
            self.config.flow.retransmit_delay,
            self.config.flow.retransmit_linger,
        );
        let mut publication = SenderPublication::new(
            Arc::clone(&shared),
            counters,
            settings,
            (flow, retransmits),
            self.proxy.system.clone(),
        );
        // On a response channel, the publication sends to this address until the first status
        // message arrives.
        publication.requester = udp.endpoint;
        publication.pages = pages;
        let audience = self.keys.as_ref().map(|it| it.audience_of(parameters.audience.as_ref()));
        publication.audience = audience.transpose()?;
        // A channel that has only a tag takes the canonical form of its endpoint.
        let record = self.send_endpoints.get(&endpoint);
        let canonical = record.map_or(&udp.canonical, |record| &record.udp.canonical).clone();
        self.to_sender.push(SenderCommand::AddPublication(endpoint, Box::new(publication)));
        let sender_counters = counter_ids[first_sender_counter..].to_vec();
        let destination = udp.endpoint.filter(|_| !udp.is_multicast());
        let may_be_quiet = settings.may_be_quiet;
        let network =
            NetworkPart { endpoint, shared, sender_counters, canonical, destination, may_be_quiet };
        Ok(Media::Network(network))
    }

    fn flow_control(&self, udp: &UdpChannel, plan: &PublicationPlan) -> FlowControl {
        let spec = plan.settings().parameters.flow.unwrap_or_default();
        if udp.is_multicast() || udp.is_multi_destination() {
            FlowControl::group(&self.config.flow, &spec)
        } else {
            FlowControl::unicast(&self.config.flow)
        }
    }

    fn sender_settings(&self, udp: &UdpChannel, plan: &PublicationPlan) -> SenderSettings {
        let parameters = &plan.settings().parameters;
        let is_group = udp.is_multicast() || udp.is_multi_destination();
        let is_response = udp.control_mode() == ControlMode::Response;
        let ttl = udp.parameters.ttl.unwrap_or(self.config.sockets.multicast_ttl);
        let connection_timeout = self.config.timeouts.publication_connection;
        // These parameters show that the program at the other end of a reply is Coracle's client.
        let is_reply = udp.parameters.reply_to.is_some();
        let is_asked = !is_group && (is_reply || parameters.greet.is_some());
        SenderSettings {
            may_be_quiet: is_asked && connection_timeout >= QUIET_TIMEOUT_MIN,
            may_sleep: is_reply,
            has_setup_backoff: parameters.has_setup_backoff,
            signals_end: parameters.signals_end,
            is_group,
            is_unicast: !is_group,
            wants_response_setup: parameters.response_correlation_id.is_some() && !is_response,
            notifies_when_connected: is_response,
            ttl: if udp.is_multicast() { i32::from(ttl) } else { 0 },
            connection_timeout,
            // A batch of 0 datagrams would send nothing.
            batch: self.config.sockets.send_batch.max(1),
        }
    }

    fn sender_counters(
        &mut self,
        plan: &PublicationPlan,
        key: &StreamKey<'_>,
        flow: &FlowControl,
        counter_ids: &mut Vec<CounterId>,
    ) -> Result<SenderCounters, Refusal> {
        let start = plan.start_position();
        let ownership = CounterOwnership {
            registration_id: plan.registration_id(),
            owner: plan.client_id(),
            reference: 0,
        };
        let proxy = &mut self.proxy;
        let mut allocate = |type_id: CounterTypeId, value| {
            let name = type_id.name().unwrap_or_default();
            let counter = proxy.allocate_stream(type_id, name, key, ownership, value)?;
            counter_ids.push(counter.id());
            Ok::<_, Refusal>(counter)
        };
        Ok(SenderCounters {
            position: allocate(CounterTypeId::SENDER_POSITION, start)?,
            limit: allocate(CounterTypeId::SENDER_LIMIT, start)?,
            back_pressure: allocate(CounterTypeId::SENDER_BPE, 0)?,
            naks: allocate(CounterTypeId::NAKS_RECEIVED, 0)?,
            receivers: if flow.counts_receivers() {
                Some(allocate(CounterTypeId::FLOW_CONTROL_RECEIVERS, 0)?)
            } else {
                None
            },
        })
    }

    pub(super) fn send_status_id(&self, id: EndpointId) -> CounterId {
        self.send_endpoints.get(&id).map_or(CounterId::NONE, |record| record.status)
    }

    /// Adds the reference of a publication, which keeps the endpoint open.
    pub(super) fn hold_send_endpoint(&mut self, id: EndpointId) {
        if let Some(record) = self.send_endpoints.get_mut(&id) {
            record.references += 1;
        }
    }

    /// Removes the reference of a publication. Closes the endpoint if no reference is left.
    pub(super) fn release_send_endpoint(&mut self, id: EndpointId) {
        let Some(record) = self.send_endpoints.get_mut(&id) else { return };
        record.references = record.references.saturating_sub(1);
        if record.references > 0 || record.is_closing {
            return;
        }
        record.is_closing = true;
        let status = record.status;
        if let Ok(mut counter) = self.proxy.counters.writer(status) {
            counter.set_release(channel_status::CLOSING);
        }
        self.to_sender.push(SenderCommand::RemoveEndpoint(id));
    }

    /// Closes an endpoint whose port another channel needs, if its publications are closed and no
    /// receiver or subscriber needs their data. Returns whether the endpoint is being closed.
    pub(super) fn close_unused_send_endpoint(&mut self, id: EndpointId) -> bool {
        let is_closing = self.send_endpoints.get(&id).is_none_or(|record| record.is_closing);
        is_closing || self.release_closed_publications(id)
    }

    /// The sender has closed an endpoint's sockets.
    pub(super) fn on_send_endpoint_closed(&mut self, id: EndpointId) {
        let Some(record) = self.send_endpoints.remove(&id) else { return };
        for counter in record.counters {
            self.proxy.free(counter);
        }
        if let Some(port) = record.control_port {
            self.sender_ports.release(port);
        }
    }
}
