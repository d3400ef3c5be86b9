//! Address translation of the strictest kind: each pair of a local port and a remote address gets a
//! public port of its own, and only datagrams from that address pass there.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The first public port. No socket of a test has such a port.
const FIRST_PORT: u16 = 61_000;

#[derive(Default)]
pub(super) struct Nat {
    public_ports: BTreeMap<(u16, SocketAddr), u16>,
    local_ports: BTreeMap<(u16, SocketAddr), u16>,
}

impl Nat {
    /// The source that other hosts see.
    pub(super) fn outbound(&mut self, mut source: SocketAddr, to: SocketAddr) -> SocketAddr {
        let count = self.public_ports.len() % usize::from(u16::MAX - FIRST_PORT);
        let next = FIRST_PORT + u16::try_from(count).unwrap_or(0);
        let public = *self.public_ports.entry((source.port(), to)).or_insert(next);
        self.local_ports.insert((public, to), source.port());
        source.set_port(public);
        source
    }

    /// The socket's own address; `None` if the datagram is dropped.
    pub(super) fn inbound(&self, from: SocketAddr, mut to: SocketAddr) -> Option<SocketAddr> {
        to.set_port(*self.local_ports.get(&(to.port(), from))?);
        Some(to)
    }
}
