//! Implements the network traits of `runtime` for one simulated process.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use runtime::network::{
    BufferLengths, Datagram, Interface, Network, Outgoing, Socket, SocketOptions,
};
use runtime::{EpochNanos, Nanos};

use crate::current::{CurrentAgent, OwningAgent};
use crate::lock;
use crate::network::{DEFAULT_BUFFER_LENGTH, NetworkCore, NewSocket, buffer_length};
use crate::world::{EPOCH_START, HostId, ProcessId};

/// The network, as one process uses it.
pub(crate) struct SimNetwork {
    core: Arc<Mutex<NetworkCore>>,
    host: HostId,
    process: ProcessId,
    current: CurrentAgent,
}

impl SimNetwork {
    pub(crate) fn new(
        core: Arc<Mutex<NetworkCore>>,
        (host, process): (HostId, ProcessId),
        current: CurrentAgent,
    ) -> Self {
        Self { core, host, process, current }
    }
}

impl Network for SimNetwork {
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>> {
        let (host, process) = (self.host, self.process);
        let owner = OwningAgent { host, process, agent: self.current.get() };
        let NewSocket { id, local, inbox_count, refused } =
            lock(&self.core).bind(owner, options)?;
        let lengths = BufferLengths {
            send: buffer_length(options.send_buffer_length),
            receive: buffer_length(options.receive_buffer_length),
        };
        let core = Arc::clone(&self.core);
        Ok(Box::new(SimSocket {
            core,
            id,
            local,
            inbox_count,
            refused,
            lengths,
            records_receive_times: false,
        }))
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        let loopback = |address, prefix_length| Interface {
            name: "lo".to_owned(),
            address,
            prefix_length,
            is_loopback: true,
            is_multicast: true,
        };
        let mut list = vec![
            loopback(Ipv4Addr::LOCALHOST.into(), 8),
            loopback(Ipv6Addr::LOCALHOST.into(), 128),
        ];
        for address in lock(&self.core).addresses(self.host) {
            list.push(Interface {
                name: "eth0".to_owned(),
                address: *address,
                prefix_length: if address.is_ipv4() { 24 } else { 64 },
                is_loopback: false,
                is_multicast: true,
            });
        }
        Ok(list)
    }

    fn default_buffer_lengths(&self) -> io::Result<BufferLengths> {
        Ok(BufferLengths { send: DEFAULT_BUFFER_LENGTH, receive: DEFAULT_BUFFER_LENGTH })
    }

    /// Returns at once, because simulated time passes only between steps.
    fn wait(&self, _span: Nanos) {}
}

struct SimSocket {
    core: Arc<Mutex<NetworkCore>>,
    id: usize,
    local: SocketAddr,
    /// Number of datagrams that can be read.
    inbox_count: Arc<AtomicUsize>,
    /// How many datagrams to the peer were refused.
    refused: Arc<AtomicU64>,
    lengths: BufferLengths,
    /// Whether the socket reports the arrival time of each datagram.
    records_receive_times: bool,
}

impl Socket for SimSocket {
    fn local_address(&self) -> SocketAddr {
        self.local
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.lengths
    }

    /// Does not lock the network while `on` runs, because `on` may use it.
    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        if self.inbox_count.load(Ordering::Relaxed) == 0 {
            return Ok(0);
        }
        // The last datagram that `on` has handled. The network reuses that datagram's buffer.
        let mut handled = None;
        let mut count = 0;
        while count < limit {
            // The inner block releases the lock before `on` is called.
            let Some(datagram) = ({ lock(&self.core).receive(self.id, handled.take()) }) else {
                return Ok(count);
            };
            // The arrival time is based on the simulator's global time, not on the host's wall
            // clock, which tests can shift or make drift. The same is true of the modification
            // times of files.
            let arrival = EpochNanos(datagram.arrival.0.saturating_add(EPOCH_START));
            let received = self.records_receive_times.then_some(arrival);
            on(Datagram { source: datagram.source, bytes: &datagram.bytes, received });
            handled = Some((datagram.index, datagram.bytes));
            count += 1;
        }
        if let Some((index, bytes)) = handled {
            lock(&self.core).recycle(index, bytes);
        }
        Ok(count)
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let mut core = lock(&self.core);
        let mut count = 0;
        for outgoing in batch {
            for bytes in outgoing.datagrams {
                match core.send(self.id, outgoing.to, bytes) {
                    Ok(()) => count += 1,
                    Err(error) if count == 0 => return Err(error),
                    Err(_) => return Ok(count),
                }
            }
        }
        Ok(count)
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        if peer.is_ipv4() != self.local.is_ipv4() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        lock(&self.core).connect(self.id, peer);
        Ok(())
    }

    fn record_receive_times(&mut self) -> io::Result<()> {
        self.records_receive_times = true;
        Ok(())
    }

    /// An unread datagram wakes its agent only once, so nothing has to change.
    fn set_dormant(&mut self, _is_dormant: bool) -> bool {
        true
    }

    fn refused_datagrams(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        lock(&self.core).close(self.id);
    }
}
