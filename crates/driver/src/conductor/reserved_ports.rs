//! Ports that stay reserved for this driver while none of its channels uses them.
//!
//! The kernel may give any free port of its ephemeral range to a socket that asks for port 0. But a
//! cluster member that closes its ingress for an election needs the same port afterwards. In the
//! meantime a placeholder holds the port. A placeholder is a socket that is connected to itself, so
//! the kernel refuses datagrams of other senders as if the port were closed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use runtime::network::{Socket, SocketOptions};

use super::Conductor;
use super::sockets::BoundAddress;

/// Largest number of datagrams taken from a placeholder in one timer pass.
const BATCH: usize = 64;

/// A reserved port.
pub(crate) struct ReservedPort {
    address: SocketAddr,
    placeholder: Option<Box<dyn Socket>>,
}

impl ReservedPort {
    pub(super) const fn new(address: SocketAddr) -> Self {
        Self { address, placeholder: None }
    }

    /// The socket options of the placeholder. A placeholder with a specific address is connected to
    /// that address. A placeholder with the wildcard address is connected to the loopback address.
    fn options(&self) -> SocketOptions {
        let ip = match self.address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let connect = Some(SocketAddr::new(ip, self.address.port()));
        SocketOptions { connect, ..SocketOptions::at(self.address) }
    }
}

impl Conductor {
    /// Binds placeholders to the reserved ports that are free. Errors are ignored here. If another
    /// process has taken a port, the next command that adds a channel with this port fails.
    pub(super) fn hold_reserved_ports(&mut self) {
        for port in self.reserved_ports.iter_mut().filter(|port| port.placeholder.is_none()) {
            port.placeholder = self.network.bind(&port.options()).ok();
        }
    }

    /// Closes the placeholders that conflict with a socket with these options.
    pub(super) fn free_reserved_ports(&mut self, options: &SocketOptions) {
        for port in &mut self.reserved_ports {
            if (BoundAddress { address: port.address, is_multicast: false }).conflicts_with(options)
            {
                port.placeholder = None;
            }
        }
    }

    /// Drops datagrams that arrived between binding a placeholder and connecting it, because unread
    /// datagrams would keep idle threads awake.
    pub(super) fn drain_reserved_ports(&mut self) {
        for placeholder in
            self.reserved_ports.iter_mut().filter_map(|port| port.placeholder.as_mut())
        {
            // A failure does not matter: the placeholder still holds the port.
            let _ = placeholder.receive(BATCH, &mut |_| {});
        }
    }
}
