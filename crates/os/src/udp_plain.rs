//! Sockets that pass one datagram per system call: for systems whose calls cannot pass several, and
//! for comparison in tests.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use runtime::network::{BufferLengths, Datagram, Outgoing, Socket};
use socket2::SockRef;

use crate::udp::{ScratchPools, SocketErrorKind, buffer_lengths, change_peer, classify_error};

/// Length of a receive buffer in bytes. No UDP datagram is longer.
pub(crate) const DATAGRAM_LENGTH_MAX: usize = 1 << 16;

/// Local address and buffer lengths of a socket.
#[derive(Clone, Copy)]
pub(crate) struct SocketInfo {
    pub(crate) local: SocketAddr,
    pub(crate) lengths: BufferLengths,
}

impl SocketInfo {
    pub(crate) fn of(socket: &socket2::Socket) -> io::Result<Self> {
        let local = socket.local_addr()?.as_socket();
        let local = local.ok_or_else(|| io::Error::other("the socket has no IP address"))?;
        Ok(Self { local, lengths: buffer_lengths(socket)? })
    }
}

/// Space for one datagram.
pub(crate) struct DatagramBuffer(Box<[u8]>);

impl Default for DatagramBuffer {
    fn default() -> Self {
        Self(vec![0; DATAGRAM_LENGTH_MAX].into())
    }
}

/// A socket that sends and receives one datagram per system call.
pub(crate) struct PlainSocket {
    socket: UdpSocket,
    info: SocketInfo,
    refused_datagrams: u64,
    pool: Arc<ScratchPools>,
}

impl PlainSocket {
    pub(crate) fn new(socket: UdpSocket, info: SocketInfo, pool: Arc<ScratchPools>) -> Self {
        Self { socket, info, refused_datagrams: 0, pool }
    }

    fn receive_into(
        &mut self,
        buffer: &mut DatagramBuffer,
        limit: usize,
        on: &mut dyn FnMut(Datagram<'_>),
    ) -> io::Result<usize> {
        let mut count = 0;
        while count < limit {
            match self.socket.recv_from(&mut buffer.0) {
                Ok((length, source)) => {
                    on(Datagram { source, bytes: &buffer.0[..length], received: None });
                    count += 1;
                }
                Err(error) => match classify_error(&error) {
                    SocketErrorKind::RetryLater => break,
                    SocketErrorKind::Refused => self.refused_datagrams += 1,
                    SocketErrorKind::RetryNow | SocketErrorKind::Unreachable => {}
                    // Returns what was received. If the error persists, the next call returns it.
                    _ if count > 0 => break,
                    SocketErrorKind::InvalidMessage | SocketErrorKind::Fatal => return Err(error),
                },
            }
        }
        Ok(count)
    }

    fn send_one(&self, to: Option<SocketAddr>, bytes: &[u8]) -> io::Result<usize> {
        match to {
            Some(to) => self.socket.send_to(bytes, to),
            None => self.socket.send(bytes),
        }
    }
}

impl Socket for PlainSocket {
    fn local_address(&self) -> SocketAddr {
        self.info.local
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.info.lengths
    }

    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        let mut buffer = self.pool.plain.take();
        let result = self.receive_into(&mut buffer, limit, on);
        self.pool.plain.put(buffer);
        result
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let mut accepted = 0;
        let mut sent = false;
        let mut unreachable = None;
        for outgoing in batch {
            for bytes in outgoing.datagrams {
                let mut result = self.send_one(outgoing.to, bytes);
                // If an earlier datagram caused an ICMP error, the kernel returns that error and
                // does not send this datagram. It returns each error only once, so the send is
                // repeated. A second such error ends the batch.
                let is_retried =
                    |class| matches!(class, SocketErrorKind::RetryNow | SocketErrorKind::Refused);
                let class = result.as_ref().err().map(classify_error);
                self.refused_datagrams += u64::from(class == Some(SocketErrorKind::Refused));
                if class.is_some_and(is_retried) {
                    result = self.send_one(outgoing.to, bytes);
                }
                match result {
                    Ok(_) => sent = true,
                    Err(error) => match classify_error(&error) {
                        // Counts as accepted, so that the other destinations get their datagrams.
                        SocketErrorKind::Unreachable => unreachable = unreachable.or(Some(error)),
                        SocketErrorKind::RetryLater
                        | SocketErrorKind::RetryNow
                        | SocketErrorKind::Refused => {
                            return Ok(accepted);
                        }
                        _ if accepted > 0 => return Ok(accepted),
                        SocketErrorKind::InvalidMessage | SocketErrorKind::Fatal => {
                            return Err(error);
                        }
                    },
                }
                accepted += 1;
            }
        }
        match unreachable {
            Some(error) if !sent => Err(error),
            _ => Ok(accepted),
        }
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        change_peer(&SockRef::from(&self.socket), &mut self.info, peer)
    }

    fn refused_datagrams(&self) -> u64 {
        self.refused_datagrams
    }
}
