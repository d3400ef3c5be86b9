//! Destinations of publications and subscriptions, added and removed by client commands.

use std::ops::ControlFlow;

use runtime::Now;

use super::Conductor;
use super::commands::{Progress, unknown_host};
use super::send_endpoints::name_to_reresolve;
use super::sockets::BoundAddress;
use super::subscriptions::{LocalDestination, Origin};
use crate::channel::udp::ResolveError;
use crate::channel::{Channel, ControlMode};
use crate::messages::{DestinationKey, EndpointId, ReceiverCommand, SenderCommand};
use crate::refusal::Refusal;
use crate::sender::destinations::{Destination, Target};

/// Parameters that are allowed for a channel but not for a single destination.
const CHANNEL_ONLY_PARAMETERS: [&str; 5] =
    ["mtu", "rcv-wnd", "so-sndbuf", "so-rcvbuf", "response-correlation-id"];

fn check_destination(channel: &Channel<'_>) -> Result<(), Refusal> {
    match CHANNEL_ONLY_PARAMETERS.into_iter().find(|key| channel.has(key)) {
        Some(key) => Err(Refusal::channel(format!("a destination cannot have {key}"))),
        None => Ok(()),
    }
}

/// Checks a destination that is added to a publication. Its endpoint is checked later.
fn check_send_destination(channel: &Channel<'_>) -> Result<(), Refusal> {
    if channel.is_spy() {
        return Err(Refusal::channel("spies are invalid as destinations of a publication"));
    }
    if channel.is_ipc() {
        return Err(Refusal::channel("a destination of a publication must be udp"));
    }
    if channel.is_response() {
        return Err(Refusal::channel("a destination cannot have control-mode=response"));
    }
    check_destination(channel)
}

impl Conductor {
    /// The endpoint of a publication whose destinations are added by command.
    fn manual_send_endpoint(&self, registration_id: i64) -> Result<EndpointId, Refusal> {
        let unknown = || Refusal::unknown_publication(registration_id);
        let link = self.publication_links.get(&registration_id).ok_or_else(unknown)?;
        let record = self.publications.get(&link.publication).ok_or_else(unknown)?;
        let not_manual = || Refusal::channel("the publication needs control-mode=manual");
        let endpoint = record.network().ok_or_else(not_manual)?.endpoint;
        let endpoint_record = self.send_endpoints.get(&endpoint).ok_or_else(unknown)?;
        if endpoint_record.udp.control_mode() != ControlMode::Manual {
            return Err(not_manual());
        }
        Ok(endpoint)
    }

    /// Resolves the endpoint of a destination of a publication. As in Aeron, other parameters of
    /// the destination have no effect.
    ///
    /// Returns `Break` if the command has to wait for the lookup of the host name. As in Aeron's C
    /// driver, a failed lookup is no error. After a failed or slow lookup the destination has no
    /// address yet, and the sender requests further lookups until one succeeds.
    fn resolve_send_destination(
        &mut self,
        channel: &Channel<'_>,
    ) -> Result<ControlFlow<Progress, Target>, Refusal> {
        let without_port = || Refusal::channel("a destination needs an endpoint with a port");
        let endpoint = channel.endpoint().ok_or_else(without_port)?.to_string();
        if endpoint.rsplit_once(':').is_some_and(|(_, port)| port.parse() == Ok(0_u16)) {
            return Err(without_port());
        }
        let may_defer = false;
        let target = match self.with_resolver(|resolver| resolver.address(&endpoint)) {
            Ok(address) => Target {
                address: Some(address),
                name: name_to_reresolve(Some(&endpoint), Some(address)),
            },
            Err(ResolveError::Refused(refusal)) => return Err(refusal),
            Err(ResolveError::UnknownName(host)) => {
                match self.look_up_for_command(&host, may_defer) {
                    Some(progress) => return Ok(ControlFlow::Break(progress)),
                    // Brackets enclose an IPv6 address, not a name, so no lookup can succeed.
                    None if endpoint.starts_with('[') => return Err(unknown_host(&host)),
                    None => Target { address: None, name: Some(endpoint) },
                }
            }
        };
        Ok(ControlFlow::Continue(target))
    }

    pub(super) fn add_destination(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        text: &str,
    ) -> Result<Progress, Refusal> {
        let endpoint = self.manual_send_endpoint(registration_id)?;
        let channel = Channel::parse(text)?;
        check_send_destination(&channel)?;
        let target = match self.resolve_send_destination(&channel)? {
            ControlFlow::Continue(target) => target,
            ControlFlow::Break(progress) => return Ok(progress),
        };
        let unresolved = target.name.clone().filter(|_| target.address.is_none());
        let destination = Destination::manual(correlation_id, target);
        self.to_sender.push(SenderCommand::AddDestination(endpoint, destination));
        if let Some(name) = unresolved {
            // Takes the result of a slow lookup as soon as it arrives.
            self.await_address(endpoint, name);
        }
        self.proxy.succeed(correlation_id);
        Ok(Progress::Done)
    }

    pub(super) fn remove_destination(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        text: &str,
    ) -> Result<Progress, Refusal> {
        let endpoint = self.manual_send_endpoint(registration_id)?;
        let key = match self.resolve_send_destination(&Channel::parse(text)?)? {
            ControlFlow::Continue(target) => DestinationKey::Target(target),
            ControlFlow::Break(progress) => return Ok(progress),
        };
        self.to_sender.push(SenderCommand::RemoveDestination { endpoint, key });
        self.proxy.succeed(correlation_id);
        Ok(Progress::Done)
    }

    pub(super) fn remove_destination_by_id(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        destination: i64,
    ) -> Result<(), Refusal> {
        let endpoint = self.manual_send_endpoint(registration_id)?;
        let key = DestinationKey::Registration(destination);
        self.to_sender.push(SenderCommand::RemoveDestination { endpoint, key });
        self.proxy.succeed(correlation_id);
        Ok(())
    }

    /// The endpoint of a subscription whose destinations are added by command.
    fn manual_receive_endpoint(&self, registration_id: i64) -> Result<EndpointId, Refusal> {
        let unknown = || Refusal::unknown_subscription(registration_id);
        let record = self.subscriptions.get(&registration_id).ok_or_else(unknown)?;
        let not_manual = || Refusal::channel("the subscription needs control-mode=manual");
        let Origin::Network(endpoint) = record.origin else { return Err(not_manual()) };
        let endpoint_record = self.receive_endpoints.get(&endpoint).ok_or_else(unknown)?;
        if endpoint_record.udp.control_mode() != ControlMode::Manual {
            return Err(not_manual());
        }
        Ok(endpoint)
    }

    pub(super) fn add_receive_destination(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        text: &str,
        now: Now,
    ) -> Result<Progress, Refusal> {
        let endpoint = self.manual_receive_endpoint(registration_id)?;
        let channel = Channel::parse(text)?;
        if channel.is_ipc() || channel.is_spy() {
            return self.add_local_destination(correlation_id, registration_id, &channel, now);
        }
        check_destination(&channel)?;
        let mut udp = match self.resolve(&channel, None) {
            Ok(udp) => udp,
            Err(error) => return self.wait_for_host_lookup(error),
        };
        // The socket must be able to hold a receiver window, so it gets the buffer lengths of the
        // subscription. The channel of a destination cannot set buffer lengths. The subscription
        // also decides whether the socket records when datagrams arrive.
        if let Some(endpoint_record) = self.receive_endpoints.get(&endpoint) {
            udp.parameters.media_time_stamp = endpoint_record.udp.parameters.media_time_stamp;
            udp.parameters.send_buffer_length = endpoint_record.udp.parameters.send_buffer_length;
            udp.parameters.receive_buffer_length =
                endpoint_record.udp.parameters.receive_buffer_length;
        }
        // The correlation id of the command becomes the registration id of the destination, which
        // is also the key of its socket.
        let transport = self.bind_transport(&udp, correlation_id, now)?;
        let address = transport.socket.local_address();
        let bound = BoundAddress { address, is_multicast: udp.is_multicast() };
        self.add_local_address(endpoint, correlation_id, bound, correlation_id)?;
        if let Some(record) = self.subscriptions.get_mut(&registration_id) {
            record.udp_destinations.push((correlation_id, udp));
        }
        self.to_receiver.push(ReceiverCommand::AddTransport(endpoint, Box::new(transport)));
        self.proxy.succeed(correlation_id);
        Ok(Progress::Done)
    }

    fn add_local_destination(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        channel: &Channel<'_>,
        now: Now,
    ) -> Result<Progress, Refusal> {
        let (common, parameters) = (channel.common()?, channel.subscription()?);
        let origin = if channel.is_ipc() {
            Origin::Ipc
        } else {
            match self.resolve(channel, common.channel_tag) {
                Ok(udp) => Origin::Spy(Box::new(udp)),
                Err(error) => return self.wait_for_host_lookup(error),
            }
        };
        let destination = LocalDestination {
            channel: channel.text().to_string(),
            origin,
            session: self.session_choice(&common)?,
            tether: parameters.tether,
            rejoin: parameters.rejoin,
        };
        if let Some(record) = self.subscriptions.get_mut(&registration_id) {
            record.local_destinations.push(destination);
        }
        self.proxy.succeed(correlation_id);
        self.join_publications(registration_id, now);
        Ok(Progress::Done)
    }

    /// Returns the index of the subscription's UDP destination whose URI is `text`. If there is
    /// none, looks for a destination with the same addresses, as Aeron does.
    fn find_udp_destination(
        &self,
        registration_id: i64,
        text: &str,
    ) -> Result<Option<usize>, ResolveError> {
        let Some(record) = self.subscriptions.get(&registration_id) else { return Ok(None) };
        let destinations = &record.udp_destinations;
        let by_text = destinations.iter().position(|(_, udp)| udp.text == text);
        let channel = Channel::parse(text)?;
        if by_text.is_some() || channel.is_ipc() || channel.is_spy() {
            return Ok(by_text);
        }
        let canonical = self.resolve(&channel, None)?.canonical;
        Ok(destinations
            .iter()
            .position(|(_, udp)| canonical.is_some() && udp.canonical == canonical))
    }

    pub(super) fn remove_receive_destination(
        &mut self,
        correlation_id: i64,
        registration_id: i64,
        text: &str,
    ) -> Result<Progress, Refusal> {
        let endpoint = self.manual_receive_endpoint(registration_id)?;
        let index = match self.find_udp_destination(registration_id, text) {
            Ok(index) => index,
            Err(error) => return self.wait_for_host_lookup(error),
        };
        let unknown = || Refusal::unknown_subscription(registration_id);
        let record = self.subscriptions.get_mut(&registration_id).ok_or_else(unknown)?;
        if let Some(index) = index {
            let (id, _) = record.udp_destinations.remove(index);
            self.mark_transport_closing(endpoint, id);
            self.to_receiver
                .push(ReceiverCommand::RemoveTransport { endpoint, registration_id: id });
            self.proxy.succeed(correlation_id);
            return Ok(Progress::Done);
        }
        let channel = Channel::parse(text)?;
        match record.local_destinations.iter().position(|destination| destination.channel == text) {
            Some(index) => drop(record.local_destinations.remove(index)),
            None if channel.is_ipc() || channel.is_spy() => {
                return Err(Refusal::channel(format!("unknown destination: {text}")));
            }
            // As in Aeron, it is no error to remove a UDP destination that does not exist.
            None => {}
        }
        self.proxy.succeed(correlation_id);
        self.leave_unmatched_publications(registration_id);
        Ok(Progress::Done)
    }

    /// Removes a subscription from those publications of this driver that it no longer matches.
    /// Called when a destination of the subscription was removed.
    fn leave_unmatched_publications(&mut self, subscription: i64) {
        let Some(record) = self.subscriptions.get(&subscription) else { return };
        let mut removed = Vec::new();
        for (id, publication) in &mut self.publications {
            if !record.matches(publication)
                && let Some(subscriber) = publication.subscribers.remove(subscription)
            {
                removed.push((*id, subscriber.position.id()));
            }
        }
        for (publication, counter) in removed {
            self.send_unavailable(publication, subscription);
            self.proxy.free(counter);
        }
    }
}
