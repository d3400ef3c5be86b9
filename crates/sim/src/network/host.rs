//! The addresses and ports of one simulated host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rustc_hash::FxHashMap;

use super::nat::Nat;

/// Ports that sockets get if they are bound to port 0.
pub(super) const EPHEMERAL_PORTS: std::ops::RangeInclusive<u16> = 32_768..=60_999;

pub(super) struct HostNetwork {
    pub(super) addresses: Vec<IpAddr>,
    /// Sockets by port, in the order in which they were bound.
    pub(super) ports: FxHashMap<u16, Vec<usize>>,
    pub(super) next_ephemeral: u16,
    /// False from a power cut until a process starts. A host without power drops datagrams
    /// silently: their senders get no notice.
    pub(super) has_power: bool,
    /// `None` unless the host is behind NAT.
    pub(super) nat: Option<Nat>,
}

impl HostNetwork {
    pub(super) fn owns(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.addresses.contains(&address)
    }

    pub(super) fn free_port(&mut self) -> Option<u16> {
        EPHEMERAL_PORTS.into_iter().find_map(|_| {
            let port = self.next_ephemeral;
            self.next_ephemeral =
                if port >= *EPHEMERAL_PORTS.end() { *EPHEMERAL_PORTS.start() } else { port + 1 };
            self.ports.get(&port).is_none_or(Vec::is_empty).then_some(port)
        })
    }

    /// The source address of a datagram to `destination`, if its socket is not bound to a unicast
    /// address.
    pub(super) fn source_towards(&self, destination: IpAddr) -> IpAddr {
        let own = self.addresses.iter().find(|own| own.is_ipv4() == destination.is_ipv4());
        match (destination, own) {
            (destination, Some(own)) if !destination.is_loopback() => *own,
            (IpAddr::V4(_), _) => Ipv4Addr::LOCALHOST.into(),
            (IpAddr::V6(_), _) => Ipv6Addr::LOCALHOST.into(),
        }
    }
}
