//! Ports that stay reserved for this driver while none of its channels uses them.
//!
//! The kernel may give any free port of its ephemeral range to a socket that asks for port 0. But a
//! cluster member that closes its ingress for an election needs the same port afterwards. In the
//! meantime a placeholder holds the port. A placeholder is a socket that is connected to itself, so
//! the kernel refuses datagrams of other senders as if the port were closed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use runtime::Nanos;
use runtime::network::{Socket, SocketOptions};

use super::Conductor;
use super::sockets::BoundAddress;

/// Largest number of datagrams taken from a placeholder in one timer pass.
const BATCH: usize = 64;
/// How long a command waits for a reserved port that is taken, and how often it tries.
const WAIT_MAX: Nanos = Nanos::from_secs(2);
const RETRY_INTERVAL: Nanos = Nanos::from_millis(5);

/// A reserved port.
pub(crate) struct ReservedPort {
    address: SocketAddr,
    placeholder: Option<Box<dyn Socket>>,
    /// Since when channels have found the port taken from outside.
    taken_since: Option<Nanos>,
}

impl ReservedPort {
    pub(super) const fn new(address: SocketAddr) -> Self {
        Self { address, placeholder: None, taken_since: None }
    }

    fn conflicts_with(&self, options: &SocketOptions) -> bool {
        BoundAddress { address: self.address, is_multicast: false }.conflicts_with(options)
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
        for port in self.reserved_ports.iter_mut().filter(|it| it.conflicts_with(options)) {
            port.placeholder = None;
        }
    }

    /// Returns whether the command will try again to bind a port that is taken from outside.
    ///
    /// If this process starts a program, the child has a copy of each socket until its `exec`. That
    /// copy keeps the port of a socket that the driver closes meanwhile. A port that stays taken is
    /// waited for only once, because later commands wait too.
    pub(super) fn await_reserved_port(&mut self, options: &SocketOptions, now: Nanos) -> bool {
        let port = self.reserved_ports.iter_mut().find(|it| it.conflicts_with(options));
        let waits = port.is_some_and(|it| now < *it.taken_since.get_or_insert(now) + WAIT_MAX);
        self.port_retry_at = waits.then_some(now + RETRY_INTERVAL);
        waits
    }

    pub(super) fn on_port_bound(&mut self, options: &SocketOptions) {
        for port in self.reserved_ports.iter_mut().filter(|it| it.conflicts_with(options)) {
            port.taken_since = None;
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
