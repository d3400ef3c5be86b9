//! Creation and configuration of UDP sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
#[cfg(target_os = "linux")]
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex, PoisonError};

use runtime::Nanos;
use runtime::network::{BufferLengths, Interface, Network, Socket, SocketOptions};
use socket2::{Domain, Protocol, Type};

#[cfg(target_os = "linux")]
use crate::check;
use crate::interfaces;
#[cfg(target_os = "linux")]
use crate::readiness::Readiness;
#[cfg(target_os = "linux")]
use crate::udp_linux::{BatchSocket, ReceiveScratch, SendScratch};
use crate::udp_plain::{PlainSocket, SocketInfo};

/// The sockets of this host.
pub struct OsNetwork {
    calls: Calls,
    readiness: Arc<Readiness>,
    pool: Arc<ScratchPools>,
}

/// Which system calls a socket uses for its datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    /// Many datagrams per call. Consecutive datagrams of equal length form one segmented message
    /// (UDP GSO and GRO), if the system supports that. If the kernel refuses a segmented message,
    /// the socket sends single datagrams for a minute.
    Segmented,
    /// Many datagrams per call, each as a separate message.
    Batched,
    /// One datagram per call.
    Plain,
}

impl OsNetwork {
    /// Sockets that use as few system calls per datagram as possible on this system.
    ///
    /// # Errors
    /// The system provides no way to wait on sockets.
    pub fn new() -> io::Result<Self> {
        Self::with_calls(Calls::Segmented)
    }

    /// Sockets that use the given system calls, or simpler ones if the system lacks them.
    ///
    /// # Errors
    /// The system provides no way to wait on sockets.
    pub fn with_calls(calls: Calls) -> io::Result<Self> {
        Ok(Self { calls, readiness: Arc::new(Readiness::new()?), pool: Arc::default() })
    }

    /// What becomes readable whenever [`Network::wait`] would end. Call it in a task.
    ///
    /// # Errors
    /// The process has no descriptor left, or the system is not Linux.
    #[cfg(feature = "tokio")]
    pub fn watch_in_task(&self) -> io::Result<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>> {
        let (descriptor, interest) = (self.readiness.share()?, tokio::io::Interest::READABLE);
        // SAFETY: the descriptor is owned, so it stays open and the same.
        Ok(unsafe { tokio::io::unix::AsyncFd::register_with_interest(descriptor, interest) }?)
    }
}

impl Network for OsNetwork {
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>> {
        let socket = create_socket(options)?;
        // A `PlainSocket` does not need the `Watch`, which is then dropped. But `epoll` still
        // reports the socket until it is closed, so datagrams for the socket end a wait.
        #[cfg(target_os = "linux")]
        let watch = self.readiness.watch(socket.as_raw_fd())?;
        let info = SocketInfo::of(&socket)?;
        match self.calls {
            #[cfg(target_os = "linux")]
            Calls::Segmented | Calls::Batched => {
                let segmented = self.calls == Calls::Segmented;
                let pool = Arc::clone(&self.pool);
                Ok(Box::new(BatchSocket::new(socket, info, segmented, pool).watched_by(watch)))
            }
            _ => Ok(Box::new(PlainSocket::new(socket.into(), info, Arc::clone(&self.pool)))),
        }
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        interfaces::interfaces()
    }

    fn scope_id(&self, interface: &str) -> u32 {
        interfaces::index_of_name(interface)
    }

    fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
    }

    fn default_buffer_lengths(&self) -> io::Result<BufferLengths> {
        let socket = socket2::Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        // Unlike `buffer_lengths`, this function does not halve the lengths. Linux reports twice
        // the length of a buffer only if the length was set.
        Ok(BufferLengths { send: socket.send_buffer_size()?, receive: socket.recv_buffer_size()? })
    }

    fn wait(&self, span: Nanos) {
        self.readiness.wait(span);
    }

    fn has_news(&self) -> bool {
        self.readiness.has_news()
    }

    fn wake(&self) {
        self.readiness.wake();
    }
}

/// Creates a socket from its options. As in Aeron, a socket receives multicast only for groups that
/// it has joined. Datagrams that are too long for a link are fragmented.
fn create_socket(options: &SocketOptions) -> io::Result<socket2::Socket> {
    let domain = Domain::for_address(options.local);
    let socket = socket2::Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if options.local.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    if options.reuse_address {
        socket.set_reuse_address(true)?;
    }
    allow_fragments(&socket, options.local.is_ipv6())?;
    if options.receive_buffer_length > 0 {
        socket.set_recv_buffer_size(options.receive_buffer_length)?;
    }
    if options.send_buffer_length > 0 {
        socket.set_send_buffer_size(options.send_buffer_length)?;
    }
    // Switches `IP_MULTICAST_ALL` off, and ignores a failure: Linux before 4.20 lacks this option
    // for IPv6, and emulators of Linux lack it for IPv4 too. After a failure, the socket receives
    // datagrams for every group that any socket of the host has joined.
    #[cfg(target_os = "linux")]
    let _ = if options.local.is_ipv4() {
        socket.set_multicast_all_v4(false)
    } else {
        socket.set_multicast_all_v6(false)
    };
    socket.bind(&options.local.into())?;
    configure_multicast(&socket, options)?;
    if let Some(peer) = options.connect {
        socket.connect(&peer.into())?;
    }
    Ok(socket)
}

fn configure_multicast(socket: &socket2::Socket, options: &SocketOptions) -> io::Result<()> {
    let mismatch = || {
        let text = "local address, interface and multicast group must all be IPv4 or all IPv6";
        io::Error::new(io::ErrorKind::InvalidInput, text)
    };
    let ttl = options.ttl.map(u32::from);
    match options.local {
        SocketAddr::V4(_) => {
            let interface = match options.interface {
                Some(IpAddr::V4(interface)) => Some(interface),
                None => None,
                Some(IpAddr::V6(_)) => return Err(mismatch()),
            };
            if let Some(interface) = interface {
                socket.set_multicast_if_v4(&interface)?;
            }
            if let Some(ttl) = ttl {
                socket.set_multicast_ttl_v4(ttl)?;
            }
            match options.group {
                None => Ok(()),
                Some(IpAddr::V4(group)) => {
                    socket.join_multicast_v4(&group, &interface.unwrap_or(Ipv4Addr::UNSPECIFIED))
                }
                Some(IpAddr::V6(_)) => Err(mismatch()),
            }
        }
        SocketAddr::V6(_) => {
            let index = match options.interface {
                Some(IpAddr::V6(interface)) => interfaces::index_of(interface)?,
                None => 0,
                Some(IpAddr::V4(_)) => return Err(mismatch()),
            };
            if index != 0 {
                socket.set_multicast_if_v6(index)?;
            }
            if let Some(ttl) = ttl {
                socket.set_multicast_hops_v6(ttl)?;
            }
            match options.group {
                None => Ok(()),
                Some(IpAddr::V6(group)) => socket.join_multicast_v6(&group, index),
                Some(IpAddr::V4(_)) => Err(mismatch()),
            }
        }
    }
}

/// Connects a socket to another peer, and keeps its port if the port is still free.
///
/// The kernel chooses the local address by the route to the first peer. It keeps this address when
/// the socket is connected again without being disconnected. Datagrams to a peer in another network
/// would then have a source address to which that peer has no route. If the first peer was on
/// loopback, the call would even fail. So this function disconnects the socket first. If the kernel
/// refuses the new peer, the socket is connected to the old one again.
pub(crate) fn change_peer(
    socket: &socket2::Socket,
    info: &mut SocketInfo,
    peer: SocketAddr,
) -> io::Result<()> {
    let old_peer = socket.peer_addr().ok();
    if old_peer.is_some() {
        disconnect(socket, info.local)?;
    }
    let result = socket.connect(&peer.into());
    if let (Err(_), Some(old_peer)) = (&result, old_peer) {
        // If the old peer cannot be reached either, the caller gets the first error.
        let _ = socket.connect(&old_peer);
    }
    if let Some(local) = socket.local_addr()?.as_socket() {
        info.local = local;
    }
    result
}

/// Disconnects a socket. Linux then releases the port if it chose the port itself, so this function
/// binds the socket to the same port again. If another process has taken the port in between, the
/// next `connect` chooses a new one.
#[cfg(target_os = "linux")]
fn disconnect(socket: &socket2::Socket, local: SocketAddr) -> io::Result<()> {
    let unspecified =
        libc::sockaddr { sa_family: libc::AF_UNSPEC as libc::sa_family_t, sa_data: [0; 14] };
    let length = size_of::<libc::sockaddr>() as libc::socklen_t;
    // SAFETY: the descriptor is open, the address is valid for reads of `length` bytes.
    check(unsafe { libc::connect(socket.as_raw_fd(), &raw const unspecified, length) })?;
    let Some(mut address) = socket.local_addr()?.as_socket() else { return Ok(()) };
    if address.port() == 0 {
        if !address.ip().is_unspecified() {
            // `local` also has the scope of an IPv6 address, which the kernel no longer reports.
            address = local;
        }
        address.set_port(local.port());
        let _ = socket.bind(&address.into());
    }
    Ok(())
}

/// Does nothing: on macOS and BSD, `connect` itself disconnects a connected UDP socket first.
#[cfg(not(target_os = "linux"))]
fn disconnect(_socket: &socket2::Socket, _local: SocketAddr) -> io::Result<()> {
    Ok(())
}

/// Allows the kernel and routers to fragment datagrams that are longer than a link can carry.
#[cfg(target_os = "linux")]
fn allow_fragments(socket: &socket2::Socket, is_v6: bool) -> io::Result<()> {
    if is_v6 {
        set_option(socket, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_DONT)
    } else {
        set_option(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT)
    }
}

#[cfg(not(target_os = "linux"))]
fn allow_fragments(_socket: &socket2::Socket, _is_v6: bool) -> io::Result<()> {
    Ok(())
}

/// Sets an option whose value is a number.
#[cfg(target_os = "linux")]
pub(crate) fn set_option(
    socket: &socket2::Socket,
    level: libc::c_int,
    name: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    let value: *const libc::c_int = &raw const value;
    // SAFETY: the descriptor is open, the pointer is valid for reads of `length` bytes.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value.cast(), length) };
    check(result).map(|_| ())
}

/// The lengths of a socket's buffers, as they were set. Linux reports twice the length that was
/// set, so this function halves it. For a buffer whose length was not set, the result on Linux is
/// only half the real length: see [`Network::default_buffer_lengths`].
pub(crate) fn buffer_lengths(socket: &socket2::Socket) -> io::Result<BufferLengths> {
    let divisor = if cfg!(target_os = "linux") { 2 } else { 1 };
    Ok(BufferLengths {
        send: socket.send_buffer_size()? / divisor,
        receive: socket.recv_buffer_size()? / divisor,
    })
}

/// Memory for the arguments of system calls, shared by the sockets of a network. The pools have one
/// object for each concurrent call, not for each socket.
#[derive(Default)]
pub(crate) struct ScratchPools {
    #[cfg(target_os = "linux")]
    pub(crate) receive: ObjectPool<ReceiveScratch>,
    #[cfg(target_os = "linux")]
    pub(crate) send: ObjectPool<SendScratch>,
    pub(crate) plain: ObjectPool<crate::udp_plain::DatagramBuffer>,
}

/// A pool of reusable objects.
pub(crate) struct ObjectPool<T>(Mutex<Vec<T>>);

impl<T> Default for ObjectPool<T> {
    fn default() -> Self {
        Self(Mutex::new(Vec::new()))
    }
}

impl<T: Default> ObjectPool<T> {
    /// Takes an object from the pool, or creates one.
    pub(crate) fn take(&self) -> T {
        let object = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        object.unwrap_or_default()
    }

    pub(crate) fn put(&self, object: T) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(object);
    }
}

/// Classes of errors of the system calls that send and receive. Each is handled differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketErrorKind {
    /// No datagram to receive, or no buffer space: try later.
    RetryLater,
    /// Try again at once.
    RetryNow,
    /// The kernel reports an ICMP error for an earlier datagram. The present one was not handled.
    Refused,
    /// This datagram cannot reach its destination; datagrams to other destinations may.
    Unreachable,
    /// The kernel does not accept the datagram in this form, for example as a segmented message.
    InvalidMessage,
    /// Anything else.
    Fatal,
}

/// Two errors have a special meaning for UDP on Linux. `EPERM`: a firewall rule has dropped the
/// datagram. `EIO`: the network device cannot compute the checksums of a segmented message.
pub(crate) fn classify_error(error: &io::Error) -> SocketErrorKind {
    match error.raw_os_error() {
        Some(libc::EAGAIN | libc::ENOBUFS | libc::ENOMEM) => SocketErrorKind::RetryLater,
        Some(libc::EINTR) => SocketErrorKind::RetryNow,
        Some(libc::ECONNREFUSED | libc::ECONNRESET) => SocketErrorKind::Refused,
        Some(
            libc::ENETUNREACH | libc::EHOSTUNREACH | libc::ENETDOWN | libc::EHOSTDOWN | libc::EPERM,
        ) => SocketErrorKind::Unreachable,
        Some(libc::EIO | libc::EINVAL | libc::EMSGSIZE | libc::EOPNOTSUPP | libc::ENOPROTOOPT) => {
            SocketErrorKind::InvalidMessage
        }
        _ => SocketErrorKind::Fatal,
    }
}

/// On systems other than Linux, sleeps for at most a millisecond instead of waiting for sockets.
/// The Linux version in `readiness.rs` uses `epoll`, which most other systems lack.
#[cfg(not(target_os = "linux"))]
struct Readiness;

#[cfg(not(target_os = "linux"))]
impl Readiness {
    fn new() -> io::Result<Self> {
        Ok(Self)
    }

    fn wait(&self, span: Nanos) {
        crate::thread::sleep(span.min(Nanos::from_millis(1)));
    }

    fn has_news(&self) -> bool {
        true
    }

    fn wake(&self) {}

    #[cfg(feature = "tokio")]
    fn share(&self) -> io::Result<std::os::fd::OwnedFd> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
