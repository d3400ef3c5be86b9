//! Sockets that pass many datagrams per system call. Several datagrams of equal length are passed
//! as one segmented message (UDP GSO and GRO).
//!
//! When sending, consecutive datagrams of equal length for one destination become one message. The
//! last datagram may be shorter. The kernel or the network card cuts the message into datagrams
//! again (UDP_SEGMENT, Linux 4.18). When receiving, the kernel may join datagrams of one source in
//! the same way (UDP_GRO, Linux 5.0); this module splits them again. So a *message* is what the
//! kernel gets or returns: one datagram or several.
//!
//! The kernel may refuse a segmented message: some cards do not compute checksums, and each segment
//! must fit the link, whose MTU may change. The socket then sends single datagrams for a minute.
//!
//! C libraries declare the lengths in the structures for these calls with different types, hence
//! `as _`. The kernel reads each length as a machine word. Where musl declares a shorter field, the
//! zero padding after it fills the word.

mod segmentation;

use std::io;
use std::mem;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::AsRawFd as _;
use std::ptr;
use std::sync::Arc;

use memory::aligned::AlignedBytes;
use runtime::network::{BufferLengths, Datagram, Outgoing, Socket};
use socket2::SockAddr;

use self::segmentation::Segmentation;
use crate::readiness::Watch;
use crate::udp::{ScratchPools, SocketErrorKind, change_peer, classify_error, set_option};
use crate::udp_control::{ControlMessage, TimestampControls};
use crate::udp_plain::{DATAGRAM_LENGTH_MAX, SocketInfo};

/// Maximum number of messages received by one call.
const RECEIVE_BATCH: usize = 8;
/// Maximum number of long messages received by one call. The number is small, so that the messages
/// are still in the processor's cache when they are handled.
const RECEIVE_BATCH_LONG: usize = 2;
/// A message of at least this length in bytes is long: the kernel joined it from many datagrams.
const LONG_MESSAGE_LENGTH: usize = 16 << 10;
/// Maximum number of messages sent by one call.
const SEND_BATCH: usize = 64;
/// Maximum total number of `iovec`s in the messages of one call. This limit only saves memory: the
/// kernel would accept that many `iovec`s in each message.
const IOVECS_MAX: usize = 1_024;
/// Maximum number of datagrams in one segmented message. Every kernel that has UDP_SEGMENT
/// accepts this number.
const SEGMENTS_MAX: usize = 64;
/// Maximum length of a segmented message, in bytes. It is below the limits of IPv4 and IPv6.
const MESSAGE_LENGTH_MAX: usize = 65_000;

/// A socket that receives and sends batches.
pub(crate) struct BatchSocket {
    socket: socket2::Socket,
    info: SocketInfo,
    segmentation: Segmentation,
    refused_datagrams: u64,
    /// Number of messages to request in the next call. It is 1 after a quiet period, because a
    /// datagram then mostly comes alone.
    batch: usize,
    /// Whether messages may be left in the socket. True in two cases:
    ///
    /// - The last call requested several messages and got all of them. A call that requested only
    ///   one message does not count, because that message usually arrives alone.
    /// - An error other than [`SocketErrorKind::RetryLater`] ended the read after some messages.
    has_more: bool,
    /// Whether the kernel returns the time at which it received each message.
    has_timestamps: bool,
    pool: Arc<ScratchPools>,
    watch: Option<Watch>,
}

impl BatchSocket {
    /// Takes a socket that is configured and bound. Enables segmented messages if `segmented` is
    /// set and the kernel supports them.
    pub(crate) fn new(
        socket: socket2::Socket,
        info: SocketInfo,
        segmented: bool,
        pool: Arc<ScratchPools>,
    ) -> Self {
        let try_set = |option, value| {
            segmented && set_option(&socket, libc::IPPROTO_UDP, option, value).is_ok()
        };
        // Length 0 changes nothing, but shows whether the kernel has the option. Each message has
        // its own segment length.
        let is_available = try_set(libc::UDP_SEGMENT, 0);
        let segmentation = Segmentation { is_available, paused_until: None, refused: 0 };
        // Without this option datagrams arrive one by one, which works as well.
        let _ = try_set(libc::UDP_GRO, 1);
        Self {
            socket,
            info,
            segmentation,
            refused_datagrams: 0,
            batch: 1,
            has_more: false,
            has_timestamps: false,
            pool,
            watch: None,
        }
    }

    /// The same socket. From now on, `watch` decides when to read it.
    pub(crate) fn watched_by(mut self, watch: Watch) -> Self {
        self.watch = Some(watch);
        self
    }

    fn receive_into(
        &mut self,
        scratch: &mut ReceiveScratch,
        limit: usize,
        on: &mut dyn FnMut(Datagram<'_>),
    ) -> io::Result<usize> {
        scratch.has_timestamps = self.has_timestamps;
        let mut count = 0;
        while count < limit {
            let requested = (limit - count).min(self.batch);
            match scratch.receive(&self.socket, requested) {
                Ok(messages) => {
                    for index in 0..messages {
                        count += scratch.deliver(index, on);
                    }
                    self.batch = scratch.next_batch(messages, requested);
                    self.has_more = messages == requested && requested > 1;
                    if !self.has_more {
                        break;
                    }
                }
                Err(error) => match classify_error(&error) {
                    SocketErrorKind::RetryLater => {
                        self.has_more = false;
                        break;
                    }
                    SocketErrorKind::Refused => self.refused_datagrams += 1,
                    SocketErrorKind::RetryNow | SocketErrorKind::Unreachable => {}
                    // Returns what was received. If the error persists, the next call returns it.
                    _ if count > 0 => {
                        self.has_more = true;
                        break;
                    }
                    SocketErrorKind::InvalidMessage | SocketErrorKind::Fatal => return Err(error),
                },
            }
        }
        Ok(count)
    }

    fn send_from(
        &mut self,
        scratch: &mut SendScratch,
        batch: &[Outgoing<'_>],
    ) -> io::Result<usize> {
        // Includes datagrams that were skipped because their destination is unreachable.
        let mut accepted = 0;
        // Whether the kernel has accepted any datagram.
        let mut sent = false;
        let mut unreachable = None;
        let mut has_retried = false;
        let mut segmented = self.segmentation.is_on();
        loop {
            let first_count = scratch.fill(batch, accepted, segmented);
            if first_count == 0 {
                // The whole batch is done. An unreachable destination is an error only if nothing
                // was sent.
                return unreachable.filter(|_| !sent).map_or(Ok(accepted), Err);
            }
            let error = match scratch.send(&self.socket) {
                Ok(datagrams) => {
                    accepted += datagrams;
                    (sent, has_retried) = (true, false);
                    continue;
                }
                Err(error) => error,
            };
            // The kernel returns an error only if it has sent none of the messages. So the error is
            // about the first message.
            let class = classify_error(&error);
            self.refused_datagrams += u64::from(class == SocketErrorKind::Refused);
            match class {
                SocketErrorKind::RetryNow => {}
                // The kernel reports an ICMP error for an earlier datagram once, instead of sending
                // this one: try again. A second failure ends the batch.
                SocketErrorKind::Refused if !has_retried => has_retried = true,
                SocketErrorKind::RetryLater | SocketErrorKind::Refused => return Ok(accepted),
                SocketErrorKind::Unreachable => {
                    accepted += first_count;
                    unreachable = unreachable.or(Some(error));
                }
                SocketErrorKind::InvalidMessage if first_count > 1 => {
                    self.segmentation.on_refused();
                    segmented = false;
                }
                _ if accepted > 0 => return Ok(accepted),
                SocketErrorKind::InvalidMessage | SocketErrorKind::Fatal => return Err(error),
            }
        }
    }
}

impl Drop for BatchSocket {
    fn drop(&mut self) {
        if let Some(watch) = &self.watch {
            watch.unregister(self.socket.as_raw_fd());
        }
    }
}

impl Socket for BatchSocket {
    fn local_address(&self) -> SocketAddr {
        self.info.local
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.info.lengths
    }

    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        if self.watch.as_mut().is_some_and(|watch| !watch.should_read()) {
            self.batch = 1;
            return Ok(0);
        }
        self.has_more = false;
        let mut scratch = self.pool.receive.take();
        let result = self.receive_into(&mut scratch, limit, on);
        self.pool.receive.put(scratch);
        if let Some(watch) = &mut self.watch {
            // After an error, datagrams may be left in the socket.
            watch.on_read(result.is_err() || self.has_more);
        }
        result
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let mut scratch = self.pool.send.take();
        let result = self.send_from(&mut scratch, batch);
        self.pool.send.put(scratch);
        result
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        change_peer(&self.socket, &mut self.info, peer)
    }

    fn record_receive_times(&mut self) -> io::Result<()> {
        set_option(&self.socket, libc::SOL_SOCKET, libc::SO_TIMESTAMPNS, 1)?;
        self.has_timestamps = true;
        Ok(())
    }

    fn refused_datagrams(&self) -> u64 {
        self.refused_datagrams
    }

    fn set_type_of_service(&mut self, value: u8) -> io::Result<()> {
        if self.info.local.is_ipv6() {
            set_option(&self.socket, libc::IPPROTO_IPV6, libc::IPV6_TCLASS, value.into())
        } else {
            set_option(&self.socket, libc::IPPROTO_IP, libc::IP_TOS, value.into())
        }
    }

    fn grow_receive_buffer(&mut self, length: usize) -> usize {
        // Linux shortens the request to its limit, and reports twice the usable length.
        let usable = || self.socket.recv_buffer_size().map_or(0, |it| it / 2);
        if usable() < length {
            let _ = self.socket.set_recv_buffer_size(length);
        }
        usable()
    }

    fn set_dormant(&mut self, is_dormant: bool) -> bool {
        let socket = self.socket.as_raw_fd();
        self.watch.iter_mut().for_each(|watch| watch.set_dormant(socket, is_dormant));
        true
    }

    fn refused_segments(&self) -> u64 {
        self.segmentation.refused
    }
}

/// All-zero bytes of a structure of the C library.
fn zeroed<T: Zeroable>() -> T {
    // SAFETY: types with this trait consist of integers and raw pointers, which may be zero.
    unsafe { mem::zeroed() }
}

/// Types for which all-zero bytes are a valid value.
trait Zeroable: Copy {}
impl Zeroable for libc::mmsghdr {}
impl Zeroable for libc::sockaddr_storage {}
impl Zeroable for ControlMessage<libc::c_int> {}
impl Zeroable for ControlMessage<u16> {}

/// Memory for the arguments of a system call that receives.
pub(crate) struct ReceiveScratch {
    bytes: AlignedBytes,
    sources: Box<[libc::sockaddr_storage; RECEIVE_BATCH]>,
    controls: Box<[ControlMessage<libc::c_int>; RECEIVE_BATCH]>,
    /// Used instead of `controls` if `has_timestamps` is set.
    timestamp_controls: Box<[TimestampControls; RECEIVE_BATCH]>,
    /// Whether the socket of the current call records when datagrams arrive.
    has_timestamps: bool,
    iovecs: Box<[libc::iovec; RECEIVE_BATCH]>,
    messages: Box<[libc::mmsghdr; RECEIVE_BATCH]>,
}

// SAFETY: its pointers point into its own boxes and are set again before each call.
unsafe impl Send for ReceiveScratch {}

impl Default for ReceiveScratch {
    fn default() -> Self {
        let empty = libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 };
        Self {
            bytes: AlignedBytes::zeroed(RECEIVE_BATCH * DATAGRAM_LENGTH_MAX),
            sources: Box::new([zeroed(); RECEIVE_BATCH]),
            controls: Box::new([zeroed(); RECEIVE_BATCH]),
            timestamp_controls: Box::new([TimestampControls::EMPTY; RECEIVE_BATCH]),
            has_timestamps: false,
            iovecs: Box::new([empty; RECEIVE_BATCH]),
            messages: Box::new([zeroed(); RECEIVE_BATCH]),
        }
    }
}

impl ReceiveScratch {
    /// Receives at most the requested number of messages, and returns how many.
    fn receive(&mut self, socket: &socket2::Socket, requested: usize) -> io::Result<usize> {
        let requested = requested.min(RECEIVE_BATCH);
        let buffers = self.bytes.as_chunks_mut::<DATAGRAM_LENGTH_MAX>().0.iter_mut();
        for (index, buffer) in buffers.take(requested).enumerate() {
            self.iovecs[index] =
                libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
            // Removes the segment length of an earlier message. The kernel writes a new one only if
            // it joins datagrams.
            self.controls[index].header.cmsg_len = 0;
            let message = &mut self.messages[index].msg_hdr;
            message.msg_name = (&raw mut self.sources[index]).cast();
            message.msg_namelen = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            message.msg_iov = &raw mut self.iovecs[index];
            message.msg_iovlen = 1;
            message.msg_control = (&raw mut self.controls[index]).cast();
            message.msg_controllen = size_of::<ControlMessage<libc::c_int>>() as _;
            if self.has_timestamps {
                self.timestamp_controls[index] = TimestampControls::EMPTY;
                message.msg_control = (&raw mut self.timestamp_controls[index]).cast();
                message.msg_controllen = size_of::<TimestampControls>() as _;
            }
            message.msg_flags = 0;
        }
        if requested == 1 {
            let message = &mut self.messages[0];
            let (socket, header) = (socket.as_raw_fd(), &raw mut message.msg_hdr);
            // SAFETY: the message points to memory of this scratch, valid for writes of the lengths
            // given; `self` is borrowed until the call ends. The system call is made directly,
            // because the C library's wrapper spends time on making the thread cancellable.
            let length = unsafe { libc::syscall(libc::SYS_recvmsg, socket, header, 0) };
            let length = libc::c_uint::try_from(length).map_err(|_| io::Error::last_os_error())?;
            message.msg_len = length;
            return Ok(1);
        }
        let (messages, count) = (self.messages.as_mut_ptr(), requested as libc::c_uint);
        // SAFETY: each of the first `count` messages points to memory of its own inside of this
        // scratch, valid for writes of the lengths given; `self` is borrowed until the call ends.
        let received = crate::check(unsafe {
            libc::recvmmsg(socket.as_raw_fd(), messages, count, 0, ptr::null_mut())
        })?;
        Ok(usize::try_from(received).unwrap_or_default())
    }

    /// Passes the datagrams of a received message to `on`; returns how many.
    fn deliver(&self, index: usize, on: &mut dyn FnMut(Datagram<'_>)) -> usize {
        let message = &self.messages[index];
        let begin = index * DATAGRAM_LENGTH_MAX;
        let length = usize::try_from(message.msg_len).unwrap_or_default().min(DATAGRAM_LENGTH_MAX);
        let bytes = &self.bytes[begin..begin + length];
        let Some(source) = address_of(&self.sources[index]) else { return 0 };
        let (segment, received) = if self.has_timestamps {
            self.timestamp_controls[index].values()
        } else {
            (self.controls[index].segment_length(), None)
        };
        let segment = segment.unwrap_or(length);
        if segment >= length {
            on(Datagram { source, bytes, received });
            return 1;
        }
        let segments = bytes.chunks(segment);
        let count = segments.len();
        for bytes in segments {
            on(Datagram { source, bytes, received });
        }
        count
    }

    /// Number of messages to request in the next call. The arguments describe the last call. If
    /// only one of several requested messages arrived, the next one probably comes alone too.
    fn next_batch(&self, messages: usize, requested: usize) -> usize {
        let last = messages.checked_sub(1).and_then(|last| self.messages.get(last));
        match last {
            Some(last) if last.msg_len as usize >= LONG_MESSAGE_LENGTH => RECEIVE_BATCH_LONG,
            Some(_) if messages == requested || messages > 1 => RECEIVE_BATCH,
            _ => 1,
        }
    }
}

/// The address that the kernel wrote.
fn address_of(storage: &libc::sockaddr_storage) -> Option<SocketAddr> {
    match i32::from(storage.ss_family) {
        libc::AF_INET => {
            // SAFETY: the storage is long enough and aligned for every kind of address, and all of
            // its bytes are initialised.
            let address = unsafe { (&raw const *storage).cast::<libc::sockaddr_in>().read() };
            let ip = Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr));
            Some((ip, u16::from_be(address.sin_port)).into())
        }
        libc::AF_INET6 => {
            // SAFETY: as above.
            let address = unsafe { (&raw const *storage).cast::<libc::sockaddr_in6>().read() };
            let ip = Ipv6Addr::from(address.sin6_addr.s6_addr);
            let port = u16::from_be(address.sin6_port);
            Some(SocketAddrV6::new(ip, port, 0, address.sin6_scope_id).into())
        }
        _ => None,
    }
}

/// Memory for the arguments of a system call that sends.
pub(crate) struct SendScratch {
    destinations: Vec<SockAddr>,
    iovecs: Vec<libc::iovec>,
    runs: Vec<Run>,
    controls: Box<[ControlMessage<u16>; SEND_BATCH]>,
    messages: Box<[libc::mmsghdr; SEND_BATCH]>,
}

/// Consecutive datagrams that are sent as one message.
struct Run {
    /// Index in `destinations`; `None` on a connected socket.
    destination: Option<usize>,
    /// Index of the run's first entry in `SendScratch::iovecs`.
    first_iovec: usize,
    /// Number of `iovec`s. Datagrams that are adjacent in memory share one.
    iovec_count: usize,
    /// Number of datagrams.
    count: usize,
    /// Length in bytes of each datagram except the last, which may be shorter.
    length: usize,
}

// SAFETY: its pointers point into its own boxes and vectors, or to datagrams that are borrowed
// until the current call ends. They are set again before each call.
unsafe impl Send for SendScratch {}

impl Default for SendScratch {
    fn default() -> Self {
        Self {
            destinations: Vec::with_capacity(SEND_BATCH),
            iovecs: Vec::with_capacity(IOVECS_MAX),
            runs: Vec::with_capacity(SEND_BATCH),
            controls: Box::new([zeroed(); SEND_BATCH]),
            messages: Box::new([zeroed(); SEND_BATCH]),
        }
    }
}

impl SendScratch {
    /// Prepares messages for the datagrams of a batch after the first `skip`, as many as one call
    /// accepts. Returns the number of datagrams in the first message, or 0 if no datagram is left.
    ///
    /// The messages point into `batch`, so they must be sent before the borrow ends.
    fn fill(&mut self, batch: &[Outgoing<'_>], mut skip: usize, segmented: bool) -> usize {
        self.destinations.clear();
        self.iovecs.clear();
        self.runs.clear();
        for outgoing in batch {
            let skipped = skip.min(outgoing.datagrams.len());
            skip -= skipped;
            if !self.fill_one(outgoing.to, &outgoing.datagrams[skipped..], segmented) {
                break;
            }
        }
        self.runs.first().map_or(0, |run| run.count)
    }

    /// Prepares datagrams for one destination; returns whether there is room for more.
    fn fill_one(
        &mut self,
        to: Option<SocketAddr>,
        mut datagrams: &[&[u8]],
        segmented: bool,
    ) -> bool {
        let mut destination = None;
        while let Some(first) = datagrams.first() {
            let count = if segmented { run_length(datagrams) } else { 1 };
            if self.runs.len() == SEND_BATCH || self.iovecs.len() + count > IOVECS_MAX {
                return false;
            }
            if let (Some(to), None) = (to, destination) {
                destination = Some(self.destinations.len());
                self.destinations.push(to.into());
            }
            let first_iovec = self.iovecs.len();
            let (run, rest) = datagrams.split_at(count);
            for bytes in run {
                self.add_iovec(first_iovec, bytes);
            }
            let iovec_count = self.iovecs.len() - first_iovec;
            let length = first.len();
            self.runs.push(Run { destination, first_iovec, iovec_count, count, length });
            datagrams = rest;
        }
        true
    }

    /// Adds bytes to the run that begins at `first_iovec`.
    fn add_iovec(&mut self, first_iovec: usize, bytes: &[u8]) {
        let (iov_base, iov_len) = (bytes.as_ptr().cast_mut().cast::<libc::c_void>(), bytes.len());
        if let Some(last) = self.iovecs[first_iovec..].last_mut()
            && last.iov_base.addr() + last.iov_len == iov_base.addr()
        {
            last.iov_len += iov_len;
            return;
        }
        self.iovecs.push(libc::iovec { iov_base, iov_len });
    }

    /// Sends the prepared messages; returns the number of accepted datagrams, at least one.
    fn send(&mut self, socket: &socket2::Socket) -> io::Result<usize> {
        for (index, run) in self.runs.iter().enumerate() {
            let message = &mut self.messages[index].msg_hdr;
            (message.msg_name, message.msg_namelen) = match run.destination {
                Some(destination_index) => {
                    let destination = &self.destinations[destination_index];
                    (destination.as_ptr().cast_mut().cast(), destination.len())
                }
                None => (ptr::null_mut(), 0),
            };
            message.msg_iov = self.iovecs[run.first_iovec..].as_mut_ptr();
            message.msg_iovlen = run.iovec_count as _;
            (message.msg_control, message.msg_controllen) = (ptr::null_mut(), 0);
            if run.count > 1 {
                let control = &mut self.controls[index];
                control.header.cmsg_len = ControlMessage::<u16>::LENGTH as _;
                control.header.cmsg_level = libc::IPPROTO_UDP;
                control.header.cmsg_type = libc::UDP_SEGMENT;
                control.value = u16::try_from(run.length).unwrap_or(u16::MAX);
                message.msg_control = (&raw mut *control).cast();
                message.msg_controllen = size_of::<ControlMessage<u16>>() as _;
            }
        }
        if let [run] = &*self.runs {
            let message = &raw const self.messages[0].msg_hdr;
            // SAFETY: as for `sendmmsg` below, but with one message. The system call is made
            // directly because that costs less.
            let sent = unsafe { libc::syscall(libc::SYS_sendmsg, socket.as_raw_fd(), message, 0) };
            return if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(run.count) };
        }
        let (messages, count) = (self.messages.as_mut_ptr(), self.runs.len() as libc::c_uint);
        // SAFETY: the first `count` messages were just set: names and controls belong to this
        // scratch, the `iovec`s point to datagrams of the batch that `fill` borrowed and its caller
        // still borrows. The kernel only reads through them. The system call is made directly,
        // because the `sendmmsg` of musl makes a system call for each message.
        let sent =
            unsafe { libc::syscall(libc::SYS_sendmmsg, socket.as_raw_fd(), messages, count, 0) };
        let sent = usize::try_from(sent).map_err(|_| io::Error::last_os_error())?;
        Ok(self.runs.iter().take(sent).map(|run| run.count).sum())
    }
}

/// Number of datagrams, from the first on, that can be sent as one segmented message.
fn run_length(datagrams: &[&[u8]]) -> usize {
    let Some((first, rest)) = datagrams.split_first() else { return 0 };
    let mut total = first.len();
    let mut count = 1;
    if first.is_empty() {
        return count;
    }
    for next in rest.iter().take(SEGMENTS_MAX - 1) {
        total += next.len();
        if next.is_empty() || next.len() > first.len() || total > MESSAGE_LENGTH_MAX {
            break;
        }
        count += 1;
        if next.len() < first.len() {
            break;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;
    use crate::udp::{Calls, OsNetwork};
    use runtime::network::{Network as _, SocketOptions};
    use socket2::{Domain, Protocol, Type};

    /// A socket at a free port on loopback.
    fn bound_socket() -> socket2::Socket {
        let socket = socket2::Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP)).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        socket
    }

    fn batch_socket(socket: socket2::Socket) -> BatchSocket {
        let info = SocketInfo::of(&socket).unwrap();
        BatchSocket::new(socket, info, true, Arc::default())
    }

    /// Sends ten datagrams to a new socket, and checks that all of them arrive.
    fn send_run(sender: &mut BatchSocket) {
        let at = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut receiver = OsNetwork::new().unwrap().bind(&SocketOptions::at(at)).unwrap();
        let sent: Vec<Vec<u8>> = (1..=10_u8).map(|number| vec![number; 1_408]).collect();
        let datagrams: Vec<&[u8]> = sent.iter().map(Vec::as_slice).collect();
        let to = Some(receiver.local_address());
        let batch = [Outgoing { to, datagrams: &datagrams }];
        assert_eq!(sender.send(&batch).unwrap(), sent.len());
        let mut received = Vec::new();
        let mut on_datagram = |datagram: Datagram<'_>| received.push(datagram.bytes.to_vec());
        while receiver.receive(100, &mut on_datagram).unwrap() > 0 {}
        assert_eq!(received, sent);
    }

    #[test]
    fn the_type_of_service_reaches_the_kernel() {
        let mut socket = batch_socket(bound_socket());
        socket.set_type_of_service(0x28).unwrap();
        assert_eq!(socket.socket.tos_v4().unwrap(), 0x28);
    }

    #[test]
    fn a_run_is_sent_as_one_segmented_message() {
        let mut sender = batch_socket(bound_socket());
        assert!(sender.segmentation.is_on(), "this kernel cannot segment");
        send_run(&mut sender);
        assert!(sender.segmentation.is_on());
        let bytes = [0; 8];
        let mut scratch = SendScratch::default();
        let batch = [Outgoing { to: None, datagrams: &[&bytes, &bytes, &bytes[..4]] }];
        // `fill` stores the messages in `runs`, and returns the number of datagrams in the first.
        assert_eq!(scratch.fill(&batch, 0, true), 3);
        assert_eq!(scratch.runs.len(), 1);
        assert_eq!(scratch.fill(&batch, 1, false), 1);
        assert_eq!(scratch.runs.len(), 2);
        assert_eq!(scratch.fill(&batch, 3, true), 0);
    }

    /// The test switches off the socket's checksums, so that the kernel refuses segmented messages.
    #[test]
    fn segmentation_is_paused_after_the_kernel_refuses_a_segmented_message() {
        let socket = bound_socket();
        set_option(&socket, libc::SOL_SOCKET, libc::SO_NO_CHECK, 1).unwrap();
        let mut sender = batch_socket(socket);
        assert!(sender.segmentation.is_on());
        for _ in 0..2 {
            send_run(&mut sender);
            assert!(!sender.segmentation.is_on());
            assert_eq!(sender.refused_segments(), 1);
        }
        set_option(&sender.socket, libc::SOL_SOCKET, libc::SO_NO_CHECK, 0).unwrap();
        sender.segmentation.paused_until = Some(std::time::Instant::now());
        send_run(&mut sender);
        assert!(sender.segmentation.is_on());
        assert_eq!(sender.refused_segments(), 1);
    }

    #[test]
    fn refused_datagrams_of_a_connected_socket_are_counted() {
        let at = SocketAddr::from(([127, 0, 0, 1], 0));
        let network = OsNetwork::new().unwrap();
        let closed = network.bind(&SocketOptions::at(at)).unwrap().local_address();
        let options = SocketOptions { connect: Some(closed), ..SocketOptions::at(at) };
        let mut socket = network.bind(&options).unwrap();
        // The kernel reports a refusal at a later call.
        let is_refused = (0..10_000).any(|_| {
            socket.send(&[Outgoing { to: None, datagrams: &[b"ping"] }]).unwrap();
            socket.refused_datagrams() > 0
        });
        assert!(is_refused);
    }

    /// The datagrams have equal lengths. With [`Calls::Segmented`], the kernel joins them.
    #[test]
    fn datagrams_have_the_time_at_which_the_kernel_received_them() {
        let at = SocketOptions::at(SocketAddr::from(([127, 0, 0, 1], 0)));
        for calls in [Calls::Segmented, Calls::Batched] {
            let network = OsNetwork::with_calls(calls).unwrap();
            let mut sender = network.bind(&at).unwrap();
            let mut receiver = network.bind(&at).unwrap();
            receiver.record_receive_times().unwrap();
            let before = now().epoch;
            let sent: Vec<Vec<u8>> = (0..20).map(|number| vec![number; 100]).collect();
            let datagrams: Vec<&[u8]> = sent.iter().map(Vec::as_slice).collect();
            let batch = [Outgoing { to: Some(receiver.local_address()), datagrams: &datagrams }];
            assert_eq!(sender.send(&batch).unwrap(), sent.len());
            let mut received = Vec::new();
            while received.len() < sent.len() {
                let mut on_datagram = |datagram: Datagram<'_>| {
                    assert!((before..=now().epoch).contains(&datagram.received.unwrap()));
                    received.push(datagram.bytes.to_vec());
                };
                let _ = receiver.receive(30, &mut on_datagram).unwrap();
            }
            assert_eq!(received, sent, "{calls:?}");
        }
        let mut plain = OsNetwork::with_calls(Calls::Plain).unwrap().bind(&at).unwrap();
        let error = plain.record_receive_times().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }

    #[test]
    fn datagrams_of_a_run_have_equal_lengths_except_for_a_shorter_last_one() {
        let run_length_of = |lengths: &[usize]| {
            let bytes = vec![0; 70_000];
            let datagrams: Vec<&[u8]> = lengths.iter().map(|length| &bytes[..*length]).collect();
            run_length(&datagrams)
        };
        assert_eq!(run_length_of(&[]), 0);
        assert_eq!(run_length_of(&[8]), 1);
        assert_eq!(run_length_of(&[8, 8, 8]), 3);
        assert_eq!(run_length_of(&[8, 8, 4, 8]), 3);
        assert_eq!(run_length_of(&[8, 9]), 1);
        assert_eq!(run_length_of(&[8, 0]), 1);
        assert_eq!(run_length_of(&[0, 0]), 1);
        assert_eq!(run_length_of(&[8; 100]), SEGMENTS_MAX);
        assert_eq!(run_length_of(&[1_408; 100]), MESSAGE_LENGTH_MAX / 1_408);
        assert_eq!(run_length_of(&[65_000, 100]), 1);
    }
}
