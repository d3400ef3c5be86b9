//! The simulated network: the sockets of all hosts, and the datagrams between them.
//!
//! The network delivers datagrams by address and port, as the kernel does. When a datagram is sent,
//! the test's filter, if there is one, first decides whether to pass, drop, duplicate or delay it.
//! Then the faults of the link are applied. The loopback addresses of a host have no faults, unless
//! a test sets them for the link from the host to itself.
//!
//! If no socket is bound to the destination port, the host refuses the datagram. A sending socket
//! that is connected to this destination is then notified, as with ICMP.

mod addresses;
mod host;
mod nat;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use runtime::Nanos;
use runtime::network::SocketOptions;
use runtime::random::Rng;
use rustc_hash::FxHashMap;

use crate::current::OwningAgent;
use crate::links::{Link, LinkFaults, NetworkTotals, SentDatagram, Verdict, corrupt, truncate};
use crate::trace::Trace;
use crate::world::{HostId, ProcessId};
use host::{EPHEMERAL_PORTS, HostNetwork};

/// Default length of socket buffers on Linux, in bytes.
pub(crate) const DEFAULT_BUFFER_LENGTH: usize = 212_992;
/// The largest payload of a UDP datagram over IPv4.
const DATAGRAM_LENGTH_MAX: usize = 65_507;
/// Bytes of a receive buffer that each datagram takes in addition to its payload. Linux also counts
/// such an overhead.
const DATAGRAM_OVERHEAD: usize = 256;

type Filter = Box<dyn FnMut(&SentDatagram<'_>) -> Verdict + Send>;

struct BoundSocket {
    /// The agent that reads the socket.
    owner: OwningAgent,
    local: SocketAddr,
    peer: Option<SocketAddr>,
    /// Whether the socket was connected from an address that its host has lost since.
    is_stranded: bool,
    group: Option<IpAddr>,
    reuse_address: bool,
    /// Datagrams that were not read yet, as indices of `packets`.
    inbox: VecDeque<usize>,
    /// Number of datagrams in `inbox`. It is shared with [`SimSocket`](crate::socket::SimSocket),
    /// which can then poll without a lock.
    inbox_count: Arc<AtomicUsize>,
    /// How many datagrams to the peer were refused. Shared like `inbox_count`.
    refused: Arc<AtomicU64>,
    /// Bytes of the receive buffer that the datagrams in `inbox` take.
    inbox_length: usize,
    /// Length of the receive buffer in bytes.
    receive_length: usize,
}

impl BoundSocket {
    /// How closely this socket matches a datagram; `None` if it does not match. The socket with the
    /// highest score gets the datagram.
    fn match_score(&self, source: SocketAddr, destination: SocketAddr) -> Option<u8> {
        let ip = self.local.ip();
        if ip.is_ipv4() != destination.is_ipv4()
            || self.peer.is_some_and(|peer| peer != source)
            || !(ip == destination.ip() || ip.is_unspecified())
        {
            return None;
        }
        Some(u8::from(self.peer.is_some()) * 2 + u8::from(!ip.is_unspecified()))
    }
}

/// A datagram in flight or in an inbox, or a free buffer.
#[derive(Default)]
struct Packet {
    source: Option<SocketAddr>,
    destination: Option<SocketAddr>,
    /// Index of the receiving host.
    host: usize,
    /// World time at which the datagram reached the receiving host.
    arrival: Nanos,
    bytes: Vec<u8>,
    is_sealed: bool,
}

/// The state of the whole network.
pub(crate) struct NetworkCore {
    now: Nanos,
    rng: Rng,
    hosts: Vec<HostNetwork>,
    names: BTreeMap<String, Vec<IpAddr>>,
    /// The host that owns each address.
    host_by_address: FxHashMap<IpAddr, HostId>,
    /// The links, by the index of the sending host, then by that of the receiving host.
    links: Vec<Vec<Link>>,
    /// The sockets by id; `None` for closed ones. Ids are not reused, so a closed socket cannot be
    /// mistaken for a new one.
    sockets: Vec<Option<BoundSocket>>,
    /// By multicast group and port: the ids of the sockets in the group, in the order of joining.
    groups: BTreeMap<(IpAddr, u16), Vec<usize>>,
    /// Datagrams in flight. Each has its time of arrival, its `sequence` number and its index in
    /// `packets`.
    in_flight: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    /// Number of datagrams put into `in_flight` so far. Of datagrams that arrive at the same time,
    /// the one sent first is delivered first.
    sequence: u64,
    packets: Vec<Packet>,
    /// Indices of `packets` whose buffers can be reused.
    free_packets: Vec<usize>,
    /// The agents that the next call of `deliver` wakes. An agent is added when one of its sockets
    /// receives a datagram or a notice of refusal.
    agents_to_wake: Vec<OwningAgent>,
    filter: Option<Filter>,
    totals: NetworkTotals,
    /// Hash of all deliveries, to check that two runs with the same seed are equal.
    trace: Trace,
}

impl NetworkCore {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            now: Nanos(0),
            rng,
            hosts: Vec::new(),
            names: BTreeMap::new(),
            host_by_address: FxHashMap::default(),
            links: Vec::new(),
            sockets: Vec::new(),
            groups: BTreeMap::new(),
            in_flight: BinaryHeap::new(),
            sequence: 0,
            packets: Vec::new(),
            free_packets: Vec::new(),
            agents_to_wake: Vec::new(),
            filter: None,
            totals: NetworkTotals::default(),
            trace: Trace::default(),
        }
    }

    pub(crate) fn add_host(&mut self, name: &str, addresses: &[IpAddr], faults: LinkFaults) {
        let id = self.hosts.len();
        for address in addresses {
            let usable =
                !address.is_loopback() && !address.is_multicast() && !address.is_unspecified();
            assert!(usable, "{address} cannot be the address of a host");
            let owner = self.host_by_address.insert(*address, HostId(id));
            assert!(owner.is_none(), "{address} belongs to another host");
        }
        self.names.insert(name.to_owned(), addresses.to_vec());
        self.hosts.push(HostNetwork {
            addresses: addresses.to_vec(),
            ports: FxHashMap::default(),
            next_ephemeral: *EPHEMERAL_PORTS.start(),
            has_power: true,
            nat: None,
        });
        for row in &mut self.links {
            row.push(Link::new(faults));
        }
        let link_to = |to| Link::new(if to == id { LinkFaults::default() } else { faults });
        self.links.push((0..=id).map(link_to).collect());
    }

    pub(crate) fn set_power(&mut self, host: HostId, has_power: bool) {
        self.hosts[host.0].has_power = has_power;
    }

    pub(crate) fn hide_behind_nat(&mut self, host: HostId) {
        self.hosts[host.0].nat.get_or_insert_default();
    }

    pub(crate) fn link_mut(&mut self, from: HostId, to: HostId) -> &mut Link {
        &mut self.links[from.0][to.0]
    }

    /// Calls `on` for every link between two different hosts.
    pub(crate) fn for_each_link(&mut self, mut on: impl FnMut(HostId, HostId, &mut Link)) {
        for (from, row) in self.links.iter_mut().enumerate() {
            for (to, link) in row.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                on(HostId(from), HostId(to), link);
            }
        }
    }

    pub(crate) fn set_filter(&mut self, filter: Option<Filter>) {
        self.filter = filter;
    }

    pub(crate) fn totals(&self) -> NetworkTotals {
        self.totals
    }

    pub(crate) fn trace_value(&self) -> u64 {
        self.trace.value()
    }

    pub(crate) fn set_now(&mut self, now: Nanos) {
        self.now = now;
    }

    /// When the next datagram arrives; [`Nanos::MAX`] if none is in flight.
    pub(crate) fn next_due(&self) -> Nanos {
        self.in_flight.peek().map_or(Nanos::MAX, |Reverse((due, _, _))| *due)
    }

    /// Puts each datagram that is due into the buffer of its socket. Then calls `on` with each
    /// agent to wake: see `agents_to_wake`.
    pub(crate) fn deliver(&mut self, now: Nanos, on: impl FnMut(OwningAgent)) {
        while self.next_due() <= now {
            let Some(Reverse((due, _, index))) = self.in_flight.pop() else { return };
            self.trace.mix_time(due);
            match &self.packets[index].bytes[..] {
                // Keys are random even here. Nothing else depends on them.
                sealed if self.packets[index].is_sealed => self.trace.mix(sealed.len() as u64),
                bytes => self.trace.mix_bytes(bytes),
            }
            self.packets[index].arrival = due;
            self.arrive(index);
        }
        self.agents_to_wake.drain(..).for_each(on);
    }

    fn arrive(&mut self, index: usize) {
        let packet = &self.packets[index];
        let (Some(source), Some(destination)) = (packet.source, packet.destination) else {
            return;
        };
        let host = packet.host;
        if destination.ip().is_multicast() {
            return self.arrive_at_group(index, source, destination, host);
        }
        let bound = self.hosts[host].ports.get(&destination.port());
        let best = bound.into_iter().flatten().filter_map(|&id| {
            let socket = self.sockets[id].as_ref()?;
            Some((socket.match_score(source, destination)?, id))
        });
        // Of sockets with equal scores, the one that was bound last gets the datagram.
        match best.max() {
            Some((_, id)) => self.enqueue(id, index),
            None => {
                self.totals.unreachable += 1;
                self.free_packets.push(index);
                if self.hosts[host].has_power {
                    self.refuse(source, destination, host);
                }
            }
        }
    }

    /// Called when `host` refuses a datagram. Notifies the sending socket, but only if that socket
    /// is connected to the destination. The notification takes no time, and is lost if the link
    /// back to the sender is interrupted.
    fn refuse(&mut self, source: SocketAddr, destination: SocketAddr, host: usize) {
        let sender = if source.ip().is_loopback() {
            host
        } else {
            let Some(owner) = self.host_by_address.get(&source.ip()) else { return };
            owner.0
        };
        if !self.links[host][sender].is_open(self.now) {
            return;
        }
        for &id in self.hosts[sender].ports.get(&source.port()).into_iter().flatten() {
            let socket = self.sockets[id].as_ref();
            if let Some(socket) = socket.filter(|socket| socket.peer == Some(destination)) {
                socket.refused.fetch_add(1, Ordering::Relaxed);
                self.agents_to_wake.push(socket.owner);
            }
        }
    }

    /// Delivers a copy of a multicast datagram to each member of the group on a host.
    fn arrive_at_group(
        &mut self,
        index: usize,
        source: SocketAddr,
        destination: SocketAddr,
        host: usize,
    ) {
        let key = (destination.ip(), destination.port());
        let members = self.groups.get(&key).cloned().unwrap_or_default();
        for id in members {
            let Some(socket) = self.sockets[id].as_ref() else { continue };
            if socket.owner.host.0 != host || socket.peer.is_some_and(|peer| peer != source) {
                continue;
            }
            let copy = self.allocate_packet(source, destination, host);
            let mut bytes = mem::take(&mut self.packets[copy].bytes);
            bytes.extend_from_slice(&self.packets[index].bytes);
            self.packets[copy].bytes = bytes;
            self.packets[copy].arrival = self.packets[index].arrival;
            self.enqueue(id, copy);
        }
        self.free_packets.push(index);
    }

    /// Puts a datagram into the receive buffer of a socket, or drops it if the buffer is full.
    fn enqueue(&mut self, id: usize, index: usize) {
        let length = self.packets[index].bytes.len() + DATAGRAM_OVERHEAD;
        match &mut self.sockets[id] {
            Some(socket) if socket.inbox_length + length <= socket.receive_length => {
                socket.inbox_length += length;
                socket.inbox.push_back(index);
                socket.inbox_count.store(socket.inbox.len(), Ordering::Relaxed);
                self.agents_to_wake.push(socket.owner);
                self.totals.delivered += 1;
                self.trace.mix(id as u64);
            }
            _ => {
                self.totals.overflowed += 1;
                self.free_packets.push(index);
            }
        }
    }

    /// Returns the index of a free packet, with an empty buffer.
    fn allocate_packet(
        &mut self,
        source: SocketAddr,
        destination: SocketAddr,
        host: usize,
    ) -> usize {
        let index = self.free_packets.pop().unwrap_or_else(|| {
            self.packets.push(Packet::default());
            self.packets.len() - 1
        });
        let packet = &mut self.packets[index];
        (packet.source, packet.destination) = (Some(source), Some(destination));
        packet.host = host;
        packet.bytes.clear();
        index
    }

    pub(crate) fn bind(
        &mut self,
        owner: OwningAgent,
        options: &SocketOptions,
    ) -> io::Result<NewSocket> {
        let host = owner.host;
        let mut local = options.local;
        let network = &mut self.hosts[host.0];
        let ip = local.ip();
        if !(ip.is_unspecified() || ip.is_multicast() || network.owns(ip)) {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        if local.port() == 0 {
            let port = network.free_port().ok_or(io::ErrorKind::AddrInUse)?;
            local.set_port(port);
        }
        let others = network.ports.entry(local.port()).or_default();
        let is_in_use = others.iter().filter_map(|&id| self.sockets[id].as_ref()).any(|other| {
            let (other_ip, new_ip) = (other.local.ip(), local.ip());
            let overlap = other_ip == new_ip
                || other_ip.is_ipv4() == new_ip.is_ipv4()
                    && (other_ip.is_unspecified() || new_ip.is_unspecified());
            overlap && !(other.reuse_address && options.reuse_address)
        });
        if is_in_use {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let id = self.sockets.len();
        let (inbox_count, refused) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicU64::new(0)));
        others.push(id);
        if let Some(group) = options.group {
            self.groups.entry((group, local.port())).or_default().push(id);
        }
        self.sockets.push(Some(BoundSocket {
            owner,
            local,
            peer: options.connect,
            is_stranded: false,
            group: options.group,
            reuse_address: options.reuse_address,
            inbox: VecDeque::new(),
            inbox_count: Arc::clone(&inbox_count),
            refused: Arc::clone(&refused),
            inbox_length: 0,
            receive_length: buffer_length(options.receive_buffer_length),
        }));
        Ok(NewSocket { id, local, inbox_count, refused })
    }

    pub(crate) fn close(&mut self, id: usize) {
        let Some(socket) = self.sockets[id].take() else { return };
        let port = socket.local.port();
        if let Some(bound) = self.hosts[socket.owner.host.0].ports.get_mut(&port) {
            bound.retain(|other| *other != id);
        }
        if let Some(members) = socket.group.and_then(|group| self.groups.get_mut(&(group, port))) {
            members.retain(|other| *other != id);
        }
        self.free_packets.extend(socket.inbox);
    }

    pub(crate) fn close_all(&mut self, process: ProcessId) {
        for id in 0..self.sockets.len() {
            if self.sockets[id].as_ref().is_some_and(|socket| socket.owner.process == process) {
                self.close(id);
            }
        }
    }

    pub(crate) fn connect(&mut self, id: usize, peer: SocketAddr) {
        if let Some(socket) = &mut self.sockets[id] {
            (socket.peer, socket.is_stranded) = (Some(peer), false);
        }
    }

    pub(crate) fn addresses(&self, host: HostId) -> &[IpAddr] {
        &self.hosts[host.0].addresses
    }

    /// Takes back the buffer of a datagram that was read, for use by a later datagram.
    pub(crate) fn recycle(&mut self, index: usize, bytes: Vec<u8>) {
        self.packets[index].bytes = bytes;
        self.free_packets.push(index);
    }

    /// Takes the next datagram of a socket; `None` if there is none. `done` is the datagram that
    /// the caller has finished reading, if any: its buffer is reused.
    pub(crate) fn receive(
        &mut self,
        id: usize,
        done: Option<(usize, Vec<u8>)>,
    ) -> Option<ReceivedDatagram> {
        if let Some((index, bytes)) = done {
            self.recycle(index, bytes);
        }
        let socket = self.sockets[id].as_mut()?;
        let index = socket.inbox.pop_front()?;
        socket.inbox_count.store(socket.inbox.len(), Ordering::Relaxed);
        let packet = &mut self.packets[index];
        let (bytes, arrival) = (mem::take(&mut packet.bytes), packet.arrival);
        socket.inbox_length -= bytes.len() + DATAGRAM_OVERHEAD;
        Some(ReceivedDatagram { index, source: packet.source?, arrival, bytes })
    }

    pub(crate) fn send(
        &mut self,
        id: usize,
        to: Option<SocketAddr>,
        bytes: &[u8],
    ) -> io::Result<()> {
        // The socket is closed if its process has ended. Datagrams that the destructors of the
        // process send are dropped.
        let Some(socket) = &self.sockets[id] else { return Ok(()) };
        let Some(destination) = to.or(socket.peer) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        if bytes.len() > DATAGRAM_LENGTH_MAX || destination.port() == 0 {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let (host, local) = (socket.owner.host, socket.local);
        if local.is_ipv4() != destination.is_ipv4() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut source = local;
        if local.ip().is_unspecified() || local.ip().is_multicast() {
            source.set_ip(self.hosts[host.0].source_towards(destination.ip()));
        }
        if socket.is_stranded || !self.hosts[host.0].owns(source.ip()) {
            return Err(io::ErrorKind::NetworkUnreachable.into());
        }
        let ip = destination.ip();
        if ip.is_multicast() {
            self.send_to_group(host, source, destination, bytes);
        } else if ip.is_loopback() || ip.is_unspecified() {
            self.send_to_host(host, host, source, destination, bytes);
        } else if let Some(&owner) = self.host_by_address.get(&ip) {
            self.send_to_host(host, owner, source, destination, bytes);
        } else {
            self.totals.sent += 1;
            self.totals.unreachable += 1;
        }
        Ok(())
    }

    fn send_to_group(
        &mut self,
        from: HostId,
        source: SocketAddr,
        destination: SocketAddr,
        bytes: &[u8],
    ) {
        for host in (0..self.hosts.len()).map(HostId) {
            let members = self.groups.get(&(destination.ip(), destination.port()));
            let socket = |id: &usize| self.sockets[*id].as_ref();
            let is_member = |id: &usize| socket(id).is_some_and(|it| it.owner.host == host);
            if members.is_some_and(|members| members.iter().any(is_member)) {
                self.send_to_host(from, host, source, destination, bytes);
            }
        }
    }

    fn send_to_host(
        &mut self,
        from: HostId,
        to: HostId,
        mut source: SocketAddr,
        mut destination: SocketAddr,
        bytes: &[u8],
    ) {
        self.totals.sent += 1;
        if let Some(nat) = self.hosts[from.0].nat.as_mut().filter(|_| from != to) {
            source = nat.outbound(source, destination);
        }
        if let Some(nat) = self.hosts[to.0].nat.as_ref().filter(|_| from != to) {
            let Some(local) = nat.inbound(source, destination) else { return self.totals.cut += 1 };
            destination = local;
        }
        let verdict = self.filter.as_mut().map_or(Verdict::Pass, |filter| {
            filter(&SentDatagram { from, to, source, destination, bytes })
        });
        let link = &mut self.links[from.0][to.0];
        if link.is_refusing {
            self.totals.cut += 1;
            return self.refuse(source, destination, to.0);
        }
        let sent = (self.now, bytes.len());
        let delivery = link.plan_delivery(sent, verdict, &mut self.rng, &mut self.totals);
        for due in delivery.copies.into_iter().flatten() {
            let index = self.allocate_packet(source, destination, to.0);
            let packet = &mut self.packets[index];
            packet.bytes.extend_from_slice(bytes);
            packet.is_sealed = wire::sealed::has_type(bytes);
            if delivery.corrupt {
                corrupt(&mut packet.bytes, &mut self.rng);
            }
            if delivery.truncate {
                truncate(&mut packet.bytes, &mut self.rng);
            }
            self.sequence += 1;
            self.in_flight.push(Reverse((due, self.sequence, index)));
        }
    }
}

/// The length of a socket buffer in bytes. A request of 0 gets the default.
pub(crate) fn buffer_length(requested: usize) -> usize {
    if requested == 0 { DEFAULT_BUFFER_LENGTH } else { requested }
}

/// A socket that was bound.
pub(crate) struct NewSocket {
    pub(crate) id: usize,
    pub(crate) local: SocketAddr,
    /// Number of datagrams in its buffer.
    pub(crate) inbox_count: Arc<AtomicUsize>,
    /// How many datagrams to its peer were refused.
    pub(crate) refused: Arc<AtomicU64>,
}

/// A datagram that a process reads. `index` names its packet, to which [`NetworkCore::recycle`]
/// returns the buffer.
pub(crate) struct ReceivedDatagram {
    pub(crate) index: usize,
    pub(crate) source: SocketAddr,
    /// World time at which the datagram reached the host.
    pub(crate) arrival: Nanos,
    pub(crate) bytes: Vec<u8>,
}
