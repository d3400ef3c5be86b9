//! UDP sockets that send and receive batches.
//!
//! Two crates implement the traits: `os` with the sockets of the operating system, and `sim` in
//! memory. Wrappers that inject faults implement them too.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use wire::time::{EpochNanos, Nanos};

use crate::identity::{Audience, Identity};

/// Address, peer, multicast group and buffer lengths of a socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// The local address. With port 0 the host chooses a port.
    pub local: SocketAddr,
    /// If set, the socket sends only to this peer and receives only from it.
    pub connect: Option<SocketAddr>,
    /// A multicast group to join on `interface`.
    pub group: Option<IpAddr>,
    /// The interface for multicast traffic, by one of its addresses; `None` for the host's default.
    pub interface: Option<IpAddr>,
    /// Time to live of multicast datagrams; `None` for the host's default.
    pub ttl: Option<u8>,
    /// Requested length of the kernel's receive buffer in bytes; 0 for the default.
    pub receive_buffer_length: usize,
    /// Requested length of the kernel's send buffer in bytes; 0 for the default.
    pub send_buffer_length: usize,
    /// Whether other sockets on this host may bind the same address. Multicast receivers need this.
    pub reuse_address: bool,
}

impl SocketOptions {
    /// A plain unicast socket at `local`.
    #[must_use]
    pub const fn at(local: SocketAddr) -> Self {
        Self {
            local,
            connect: None,
            group: None,
            interface: None,
            ttl: None,
            receive_buffer_length: 0,
            send_buffer_length: 0,
            reuse_address: false,
        }
    }
}

/// Lengths of the kernel's buffers for a socket, in bytes that datagrams can use. Linux reports
/// twice these lengths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BufferLengths {
    /// Length of the send buffer, which holds datagrams until they are sent.
    pub send: usize,
    /// Length of the receive buffer, which holds datagrams until they are read.
    pub receive: usize,
}

/// A received datagram. Its bytes are valid until the handler returns.
#[derive(Clone, Copy, Debug)]
pub struct Datagram<'a> {
    /// The address from which the datagram claims to come. It can be forged.
    pub source: SocketAddr,
    /// The payload.
    pub bytes: &'a [u8],
    /// When the host received the datagram; `None` if the socket does not record this time: see
    /// [`Socket::record_receive_times`].
    pub received: Option<EpochNanos>,
}

/// Datagrams for one destination.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// The destination; `None` on a connected socket.
    pub to: Option<SocketAddr>,
    /// The datagrams, in order. The kernel may get consecutive datagrams of equal length as one
    /// message, which it splits again (UDP GSO).
    pub datagrams: &'a [&'a [u8]],
}

/// A network interface of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The interface's name on the host.
    pub name: String,
    /// One address of the interface. An interface with several is listed once for each.
    pub address: IpAddr,
    /// Length in bits of the network prefix of `address`.
    pub prefix_length: u8,
    /// Whether this is a loopback interface.
    pub is_loopback: bool,
    /// Whether the interface can carry multicast.
    pub is_multicast: bool,
}

/// Opens sockets and lists interfaces.
pub trait Network: Send + Sync {
    /// Opens a socket that never blocks.
    ///
    /// # Errors
    /// Any I/O error, such as an address in use or not available, or a missing permission.
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>>;

    /// Every address of every interface that is up, in a stable order.
    ///
    /// # Errors
    /// The host cannot list them.
    fn interfaces(&self) -> io::Result<Vec<Interface>>;

    /// The host's index of an interface, which is part of a link-local IPv6 address; 0 if there is
    /// no such interface.
    fn scope_id(&self, interface: &str) -> u32 {
        let _ = interface;
        0
    }

    /// The addresses of a host name; none if it is unknown. Blocks, so only a launch calls this.
    fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        let _ = host;
        Vec::new()
    }

    /// The buffer lengths of a socket whose options request no lengths.
    ///
    /// # Errors
    /// The host cannot determine them.
    fn default_buffer_lengths(&self) -> io::Result<BufferLengths>;

    /// Sleeps until a socket of this network is readable, or `span` has passed. May return early.
    ///
    /// Threads call this between the passes of their agents. Agents never call it.
    fn wait(&self, span: Nanos);

    /// Whether agents should run because a socket of this network may be readable, or because
    /// [`Network::wake`] was called since `has_news` last returned true. Networks that cannot
    /// detect this always return true.
    fn has_news(&self) -> bool {
        true
    }

    /// Ends the current [`Network::wait`], or the next one if no thread is waiting. Called when a
    /// background job has finished, so that its agent runs at once.
    fn wake(&self) {}
}

/// Wrappers that inject faults own the network that they wrap. This implementation lets them wrap
/// an `Arc`, such as the shared network of [`crate::Ports`].
impl<N: Network + ?Sized> Network for Arc<N> {
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>> {
        (**self).bind(options)
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        (**self).interfaces()
    }

    fn scope_id(&self, interface: &str) -> u32 {
        (**self).scope_id(interface)
    }

    fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        (**self).addresses_of(host)
    }

    fn default_buffer_lengths(&self) -> io::Result<BufferLengths> {
        (**self).default_buffer_lengths()
    }

    fn wait(&self, span: Nanos) {
        (**self).wait(span);
    }

    fn has_news(&self) -> bool {
        (**self).has_news()
    }

    fn wake(&self) {
        (**self).wake();
    }
}

/// See [`Socket::receive_identified`].
pub type OnIdentified<'a> = &'a mut dyn FnMut(&Datagram<'_>, Option<&Identity>) -> Result<(), i32>;

/// One bound UDP socket.
pub trait Socket: Send {
    /// The bound address, with the port that the host chose.
    fn local_address(&self) -> SocketAddr;

    /// The buffer lengths that the host granted.
    fn buffer_lengths(&self) -> BufferLengths;

    /// Passes received datagrams to `on` and returns their number. Does not wait.
    ///
    /// The number may exceed `limit`: the kernel may join datagrams of one source, and all joined
    /// datagrams are passed together.
    ///
    /// The number may also be below `limit` although the socket has more datagrams. Later calls
    /// return the remaining ones. There are two reasons:
    ///
    /// - After a quiet period, a call may read only one datagram.
    /// - Each pass checks only once which sockets are readable. Datagrams that arrive after this
    ///   check may have to wait for the next pass.
    ///
    /// # Errors
    /// A failure of the socket itself. ICMP errors from peers are not errors: see
    /// [`Socket::refused_datagrams`].
    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize>;

    /// Sends a batch in order and returns how many datagrams were accepted. If only some of the
    /// destinations are unreachable, their datagrams count as accepted.
    ///
    /// If fewer datagrams were accepted than the batch has, send the rest later: the host's buffer
    /// is full, or the next datagram failed.
    ///
    /// # Errors
    /// The socket failed before any datagram was accepted, or no destination of the batch is
    /// reachable.
    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize>;

    /// Replaces the only peer of a connected socket, for example when its host name resolves to a
    /// new address.
    ///
    /// # Errors
    /// The host rejects the address.
    fn connect(&mut self, peer: SocketAddr) -> io::Result<()>;

    /// From now on [`Datagram::received`] is set. Receiving then costs more. Datagrams that the
    /// kernel has joined have the same time.
    ///
    /// # Errors
    /// The host does not record these times ([`io::ErrorKind::Unsupported`]), or another I/O error.
    fn record_receive_times(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// How often the peer of a connected socket was found to have no socket at its port (ICMP port
    /// unreachable). The host of the peer may refuse several datagrams before this number grows.
    /// Always 0 for networks that cannot detect this.
    fn refused_datagrams(&self) -> u64 {
        0
    }

    /// Sets the type of service (IPv4) or the traffic class (IPv6) of the datagrams that are sent.
    ///
    /// # Errors
    /// The host refuses it, or the network has no such field ([`io::ErrorKind::Unsupported`]).
    fn set_type_of_service(&mut self, value: u8) -> io::Result<()> {
        let _ = value;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Enlarges the receive buffer to `length` bytes, as far as the host allows. Returns how many
    /// bytes of datagrams it then holds.
    fn grow_receive_buffer(&mut self, length: usize) -> usize {
        length.min(self.buffer_lengths().receive)
    }

    /// Sets whether the socket is dormant: its datagrams then end no [`Network::wait`] and are no
    /// news, so that they may stay unread for a while. Returns false if the socket cannot do that.
    fn set_dormant(&mut self, is_dormant: bool) -> bool {
        let _ = is_dormant;
        false
    }

    /// Like [`Socket::receive`], with the key of each sender if the socket encrypts. `on` returns
    /// the id of a stream that this sender may not use, to have it [denied](Socket::deny).
    fn receive_identified(&mut self, limit: usize, on: OnIdentified<'_>) -> io::Result<usize> {
        self.receive(limit, &mut |datagram| _ = on(&datagram, None))
    }

    /// From now on, a socket that encrypts sends only to this audience; with `None` to any peer.
    fn restrict(&mut self, audience: Option<&Audience>) {
        let _ = audience;
    }

    /// Reports on both sides that a peer may not use a stream.
    fn deny(&mut self, peer: SocketAddr, stream_id: i32) {
        let _ = (peer, stream_id);
    }

    /// How often the host refused to send several datagrams as one message (UDP GSO). They were
    /// then sent one by one.
    fn refused_segments(&self) -> u64 {
        0
    }
}
