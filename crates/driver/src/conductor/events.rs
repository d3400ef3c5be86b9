//! Handles the events that sender and receiver report.

use std::net::{Ipv4Addr, SocketAddr};

use runtime::{Nanos, Now};
use wire::control::{CorrelationId, ErrorCode, Event, PublicationError};

use super::host_names::LookupResult;
use super::{BATCH, Conductor};
use crate::messages::{ConductorEvent, EndpointId, ReceivedError, ReceiverCommand, SenderCommand};

/// A pending lookup of an endpoint's host name. The name is resolved again because the host may
/// have a new address.
pub(crate) struct Reresolution {
    endpoint: EndpointId,
    /// `host:port`.
    name: String,
    /// The name that is looked up.
    host: String,
    port: u16,
}

impl Conductor {
    /// Returns the number of events, and of those after which more requests are likely.
    pub(super) fn poll_inbox(&mut self, now: Now) -> (usize, usize) {
        let (mut count, mut requests) = (0, 0);
        while count < BATCH {
            let Some(event) = self.inbox.try_recv() else { break };
            requests += usize::from(!matches!(event, ConductorEvent::Acknowledged(_)));
            self.on_event(event, now);
            count += 1;
        }
        (count, requests)
    }

    fn on_event(&mut self, event: ConductorEvent, now: Now) {
        match event {
            ConductorEvent::Setup { endpoint, transport, control, source, setup, sender } => {
                self.on_setup((endpoint, transport), (source, control), (setup, sender));
            }
            ConductorEvent::PublicationReleased { registration_id } => {
                self.free_publication(registration_id);
            }
            ConductorEvent::ImageReleased { correlation_id } => {
                self.on_image_released(correlation_id);
            }
            ConductorEvent::SenderReturned { endpoint, stream, session } => {
                self.on_sender_returned(endpoint, (stream, session), now.mono);
            }
            ConductorEvent::SendEndpointClosed(id) => {
                self.on_send_endpoint_closed(id);
                self.on_socket_closed(now);
            }
            ConductorEvent::ReceiveEndpointClosed(id) => {
                self.on_receive_endpoint_closed(id);
                self.on_socket_closed(now);
            }
            ConductorEvent::TransportClosed { endpoint, registration_id } => {
                self.remove_local_address(endpoint, registration_id);
                self.on_socket_closed(now);
            }
            ConductorEvent::PublicationError(error) => self.on_publication_error(&error),
            ConductorEvent::ResponseSetup { registration_id, session } => {
                self.on_response_setup(registration_id, session, now);
            }
            ConductorEvent::ResponseConnected { registration_id } => {
                self.on_response_connected(registration_id);
            }
            ConductorEvent::Reresolve { endpoint, name } => {
                if self.config.timeouts.reresolution_check != Nanos(0) {
                    self.await_address(endpoint, name);
                }
            }
            ConductorEvent::Acknowledged(id) => self.on_acknowledged(id, now.mono),
            ConductorEvent::Error(text) => self.proxy.error(&text),
        }
    }

    fn on_publication_error(&mut self, error: &ReceivedError) {
        // Logs the error only if a receiver has rejected its image. The text omits session id and
        // port, so that repeated rejections share one entry in the error log.
        if error.code == ErrorCode::IMAGE_REJECTED.0 {
            let (host, stream) = (error.source.ip(), error.stream.0);
            let text = format!("a receiver at {host} has rejected stream {stream}: {}", error.text);
            self.proxy.error(&text);
        }
        self.proxy.send(&Event::PublicationError(PublicationError {
            registration_id: CorrelationId(error.registration_id),
            destination: CorrelationId(error.destination),
            session_id: error.session,
            stream_id: error.stream,
            receiver_id: error.receiver_id,
            group_tag: error.group_tag,
            source: error.source.into(),
            code: ErrorCode(error.code),
            text: &error.text,
        }));
    }

    /// Reports an error of a publication to the clients. The error did not arrive from the network.
    pub(super) fn report_local_error(&mut self, publication: i64, code: ErrorCode, text: &str) {
        let Some(record) = self.publications.get(&publication) else { return };
        // No receiver or destination is involved: -1 and the address 0.0.0.0 stand for none.
        self.proxy.send(&Event::PublicationError(PublicationError {
            registration_id: CorrelationId(publication),
            destination: CorrelationId(-1),
            session_id: record.shape.session,
            stream_id: record.shape.stream,
            receiver_id: -1,
            group_tag: -1,
            source: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(),
            code,
            text,
        }));
    }

    /// Looks up a name of the form `host:port` for an endpoint. Does nothing if the endpoint waits
    /// for that name already.
    pub(super) fn await_address(&mut self, endpoint: EndpointId, name: String) {
        if self.reresolutions.iter().any(|it| it.endpoint == endpoint && it.name == name) {
            return;
        }
        let Some((host, port)) = name.rsplit_once(':') else { return };
        let Ok(port) = port.parse() else { return };
        // Names that other drivers have announced need no DNS request.
        if let Some(ip) = self.driver_names().and_then(|names| names.lookup(host)) {
            return self.on_new_address(endpoint, name, SocketAddr::new(ip, port));
        }
        // `None` if a client has set the name's counter to -1, to simulate an unknown host: see
        // docs/clients/channels.md, "Host names in tests".
        let Some(host) = self.host_names.host_of(host) else {
            return self.report_failed_lookup(
                endpoint,
                &name,
                "unknown host (simulated by a client)",
            );
        };
        // If too many lookups are running, the endpoint asks again later.
        if self.host_names.look_up(&host).is_some() {
            self.reresolutions.push(Reresolution { endpoint, name, host, port });
        }
    }

    /// Passes the result of a lookup to the endpoints that wait for it. If the lookup has failed,
    /// reports the error, and the endpoints keep their old address.
    pub(super) fn on_reresolved(&mut self, host: &str, result: &LookupResult) {
        let waiting: Vec<_> = self.reresolutions.extract_if(.., |it| it.host == host).collect();
        for Reresolution { endpoint, name, port, .. } in waiting {
            match result {
                Ok(ip) => self.on_new_address(endpoint, name, SocketAddr::new(*ip, port)),
                Err(error) => self.report_failed_lookup(endpoint, &name, error),
            }
        }
    }

    /// Passes the address of a host name on to the sender or the receiver.
    fn on_new_address(&mut self, endpoint: EndpointId, name: String, address: SocketAddr) {
        if let Some(record) = self.send_endpoints.get_mut(&endpoint) {
            // The endpoint record changes only if the name is that of the endpoint, not of one of
            // its destinations.
            if record.udp.parameters.endpoint.as_ref() == Some(&name) {
                record.udp.endpoint = Some(address);
            }
            self.to_sender.push(SenderCommand::Resolved { endpoint, name, address });
        } else {
            self.to_receiver.push(ReceiverCommand::Resolved { endpoint, name, address });
        }
    }
}
