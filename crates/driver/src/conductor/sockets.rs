//! Binds sockets, even on ports where this driver is still closing an older socket.
//!
//! Sender and receiver close the sockets of an endpoint some time after the conductor has released
//! the endpoint. A command that needs the port in the meantime is not refused: it runs again once
//! the socket is closed.
//!
//! An endpoint without clients may still have images that drain or publications that linger. If
//! another channel needs the port of such an endpoint, the endpoint is closed at once, unless a
//! receiver or a spy still needs its data.

use std::io;
use std::net::SocketAddr;

use runtime::Now;
use runtime::network::{BufferLengths, Socket, SocketOptions};
use wire::control::ErrorCode;
use wire::log::SocketLengths;

use super::Conductor;
use crate::channel::udp::UdpChannel;
use crate::config::SocketConfig;
use crate::messages::EndpointId;
use crate::refusal::Refusal;

/// Where a socket of an endpoint is bound.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundAddress {
    pub(crate) address: SocketAddr,
    /// Multicast receivers share their port with each other.
    pub(crate) is_multicast: bool,
}

impl BoundAddress {
    /// Whether this socket prevents a socket with these options from being bound.
    pub(super) fn conflicts_with(&self, options: &SocketOptions) -> bool {
        let (bound, requested) = (self.address, options.local);
        let overlaps = bound.ip() == requested.ip()
            || bound.ip().is_unspecified()
            || requested.ip().is_unspecified();
        bound.port() == requested.port()
            && bound.is_ipv4() == requested.is_ipv4()
            && overlaps
            && !(self.is_multicast && options.reuse_address)
    }
}

/// What prevents a socket from being bound to an address that is in use.
enum PortConflict {
    /// A socket that does not belong to this driver.
    None,
    /// Sockets that this driver is closing.
    Closing,
    /// A channel of this driver that clients use, or whose data is still needed.
    Channel(String),
}

impl PortConflict {
    fn channel(udp: Option<&UdpChannel>) -> Self {
        udp.map_or(Self::None, |udp| Self::Channel(udp.text.clone()))
    }
}

/// A warning for each buffer of a socket that is shorter than requested. Linux shortens buffers to
/// its limits without an error, and datagrams may then be lost under load.
fn buffer_warnings(
    options: &SocketOptions,
    granted: BufferLengths,
) -> impl Iterator<Item = String> {
    let local = options.local;
    let buffers = [
        ("receive", options.receive_buffer_length, granted.receive, "net.core.rmem_max"),
        ("send", options.send_buffer_length, granted.send, "net.core.wmem_max"),
    ];
    let short = buffers.into_iter().filter(|(_, requested, granted, _)| granted < requested);
    short.map(move |(name, requested, granted, limit)| {
        format!(
            "the {name} buffer of {local} has {granted} bytes instead of {requested}: raise the \
             limit of the system, on Linux {limit}"
        )
    })
}

/// Checks that the channel `udp` can share the sockets of `existing`. Each buffer length that `udp`
/// requests must equal that of the sockets. If `existing` requests no lengths, its sockets have the
/// driver's default lengths.
pub(super) fn check_buffer_lengths(
    udp: &UdpChannel,
    existing: &UdpChannel,
    defaults: &SocketConfig,
) -> Result<(), Refusal> {
    let (given, in_use) = (&udp.parameters, &existing.parameters);
    let send = in_use.send_buffer_length.unwrap_or(defaults.send_buffer_length);
    let receive = in_use.receive_buffer_length.unwrap_or(defaults.receive_buffer_length);
    let lengths = [
        ("so-sndbuf", given.send_buffer_length, send),
        ("so-rcvbuf", given.receive_buffer_length, receive),
    ];
    for (key, requested, length) in lengths {
        let Some(requested) = requested.filter(|&requested| requested != length) else { continue };
        let expected = match length {
            0 => "the system default".to_string(),
            length => length.to_string(),
        };
        return Err(Refusal::channel(format!(
            "{key}={requested}: expected {expected}, as the socket is shared with {}",
            existing.text
        )));
    }
    Ok(())
}

impl Conductor {
    /// Buffer lengths of the sockets of a channel, for the metadata of its logs. The driver does
    /// not know the largest lengths that the system grants, so the fields for these maximums are 0.
    pub(super) fn socket_lengths(&self, udp: &UdpChannel) -> SocketLengths {
        let (given, config) = (&udp.parameters, &self.config.sockets);
        let system = self.network.default_buffer_lengths().ok();
        let field = |length: usize| i32::try_from(length).unwrap_or(i32::MAX);
        SocketLengths {
            sndbuf: field(given.send_buffer_length.unwrap_or(config.send_buffer_length)),
            rcvbuf: field(given.receive_buffer_length.unwrap_or(config.receive_buffer_length)),
            os_default_sndbuf: system.map_or(0, |lengths| field(lengths.send)),
            os_default_rcvbuf: system.map_or(0, |lengths| field(lengths.receive)),
            ..SocketLengths::default()
        }
    }

    /// Sets the type of service of a channel's new socket, unless it is the system's default.
    pub(super) fn mark_datagrams(&mut self, socket: &mut dyn Socket, udp: &UdpChannel) {
        let value = udp.parameters.type_of_service.unwrap_or(self.config.sockets.type_of_service);
        if value != 0
            && let Err(error) = socket.set_type_of_service(value)
        {
            self.proxy.error(&format!("cannot set the type of service {value}: {error}"));
        }
    }

    /// Binds a socket.
    ///
    /// Fails with `RESOURCE_TEMPORARILY_UNAVAILABLE` only while this driver is closing a socket on
    /// the same port, or waits for a reserved port. [`Conductor::on_socket_closed`] then runs the
    /// command again. So a command must not change anything before it calls this function.
    pub(super) fn bind(
        &mut self,
        options: &SocketOptions,
        now: Now,
    ) -> Result<Box<dyn Socket>, Refusal> {
        // A placeholder socket of this driver may hold the port: see `reserved_ports`.
        self.free_reserved_ports(options);
        let error = match self.network.bind(options) {
            Ok(socket) => {
                self.on_port_bound(options);
                for warning in buffer_warnings(options, socket.buffer_lengths()) {
                    self.proxy.error(&warning);
                }
                return match &self.keys {
                    Some(keys) => keys.seal(socket, options),
                    None => Ok(socket),
                };
            }
            Err(error) => error,
        };
        // Binds the placeholder again, if there was one.
        self.hold_reserved_ports();
        let text = format!("cannot bind {}: {error}", options.local);
        if error.kind() != io::ErrorKind::AddrInUse {
            return Err(Refusal::generic(text));
        }
        Err(match self.close_conflicting_endpoints(options, now) {
            PortConflict::None if self.await_reserved_port(options, now.mono) => {
                Refusal::new(ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE, text)
            }
            PortConflict::None => {
                Refusal::generic(format!("{text}, by a socket outside of this driver"))
            }
            PortConflict::Channel(channel) => Refusal::generic(format!("{text}, by {channel}")),
            PortConflict::Closing => {
                Refusal::new(ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE, text)
            }
        })
    }

    /// Closes endpoints that prevent a socket with these options from being bound, if no client
    /// uses them and their data is no longer needed. Returns the conflict that remains.
    fn close_conflicting_endpoints(&mut self, options: &SocketOptions, now: Now) -> PortConflict {
        let mut conflict = PortConflict::None;
        // Lists the endpoints with conflicting sockets. The flag is true if all conflicting sockets
        // of the endpoint are closing already.
        let receiving = self.receive_endpoints.iter();
        let receiving: Vec<(EndpointId, bool)> = receiving
            .filter_map(|(id, record)| Some((*id, record.is_conflict_closing(options)?)))
            .collect();
        for (id, is_closing) in receiving {
            if !is_closing {
                if self.has_subscription(id) {
                    let record = self.receive_endpoints.get(&id);
                    return PortConflict::channel(record.map(|record| &record.udp));
                }
                self.close_unused_receive_endpoint(id, now.mono);
            }
            conflict = PortConflict::Closing;
        }
        let sending = self.send_endpoints.iter();
        let sending: Vec<EndpointId> = sending
            .filter(|(_, record)| record.conflicts_with(options))
            .map(|(id, _)| *id)
            .collect();
        for id in sending {
            if !self.close_unused_send_endpoint(id) {
                return PortConflict::channel(
                    self.send_endpoints.get(&id).map(|record| &record.udp),
                );
            }
            conflict = PortConflict::Closing;
        }
        conflict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_that_is_shorter_than_requested_causes_a_warning() {
        let local = SocketAddr::from(([10, 0, 0, 1], 4000));
        let options = SocketOptions {
            receive_buffer_length: 2 << 20,
            send_buffer_length: 0,
            ..SocketOptions::at(local)
        };
        let warnings = |receive| -> Vec<String> {
            buffer_warnings(&options, BufferLengths { send: 1, receive }).collect()
        };
        assert_eq!(warnings(2 << 20), [""; 0]);
        let short = warnings(212_992);
        let expected = "the receive buffer of 10.0.0.1:4000 has 212992 bytes instead of 2097152: ";
        assert!(short.len() == 1 && short[0].starts_with(expected), "{short:?}");
    }
}
