//! A wrapper that adds faults to any [`Network`], simulated or real.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use runtime::network::{
    BufferLengths, Datagram, Interface, Network, Outgoing, Socket, SocketOptions,
};
use runtime::random::Rng;
use runtime::{EpochNanos, Nanos};

/// The faults that [`Lossy`] adds to arriving datagrams. Probabilities are from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LossyOptions {
    /// Probability that a datagram is lost.
    pub loss: f64,
    /// Probability that a datagram is delivered twice.
    pub duplicate: f64,
    /// Probability that a datagram is held back. It is delivered at the end of the next call of
    /// `receive`, after the datagrams that arrived later.
    pub reorder: f64,
}

/// How often each fault occurred, on all sockets of a [`Lossy`] network together.
#[derive(Debug, Default)]
pub struct LossyTotals {
    lost: AtomicU64,
    duplicated: AtomicU64,
    reordered: AtomicU64,
}

impl LossyTotals {
    /// Datagrams lost.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Datagrams delivered twice.
    #[must_use]
    pub fn duplicated(&self) -> u64 {
        self.duplicated.load(Ordering::Relaxed)
    }

    /// Datagrams held back.
    #[must_use]
    pub fn reordered(&self) -> u64 {
        self.reordered.load(Ordering::Relaxed)
    }
}

/// A network whose sockets lose, duplicate and reorder arriving datagrams.
///
/// Datagrams that a socket sends are not affected: wrap the networks of both sides for faults in
/// both directions.
pub struct Lossy<N> {
    inner: N,
    options: LossyOptions,
    totals: Arc<LossyTotals>,
    seed: u64,
    sockets: AtomicU64,
}

impl<N: Network> Lossy<N> {
    /// Adds the faults of `options` to the network `inner`. The random choices of a socket depend
    /// on `seed` and on the number of sockets that were bound before it.
    pub fn new(inner: N, options: LossyOptions, seed: u64) -> Self {
        Self { inner, options, totals: Arc::default(), seed, sockets: AtomicU64::new(0) }
    }

    /// The counts of all faults. They continue to grow after this call.
    pub fn totals(&self) -> Arc<LossyTotals> {
        Arc::clone(&self.totals)
    }
}

/// `has_news` keeps its default, which always returns true. It cannot ask the inner network,
/// because that network does not know about the datagrams that a socket has held back.
impl<N: Network> Network for Lossy<N> {
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>> {
        let number = self.sockets.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(LossySocket {
            inner: self.inner.bind(options)?,
            options: self.options,
            totals: Arc::clone(&self.totals),
            rng: Rng::new(self.seed.wrapping_add(number), "lossy socket"),
            held: VecDeque::new(),
        }))
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        self.inner.interfaces()
    }

    fn scope_id(&self, interface: &str) -> u32 {
        self.inner.scope_id(interface)
    }

    fn default_buffer_lengths(&self) -> io::Result<BufferLengths> {
        self.inner.default_buffer_lengths()
    }

    fn wait(&self, span: Nanos) {
        self.inner.wait(span);
    }

    fn wake(&self) {
        self.inner.wake();
    }
}

struct LossySocket {
    inner: Box<dyn Socket>,
    options: LossyOptions,
    totals: Arc<LossyTotals>,
    rng: Rng,
    /// Source, payload and time of arrival of the datagrams that are held back.
    held: VecDeque<(SocketAddr, Vec<u8>, Option<EpochNanos>)>,
}

impl Socket for LossySocket {
    fn local_address(&self) -> SocketAddr {
        self.inner.local_address()
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.inner.buffer_lengths()
    }

    /// May deliver up to three times `limit` datagrams: each arriving datagram twice, and all that
    /// were held back in the call before.
    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        let Self { inner, options, totals, rng, held } = self;
        let mut count = 0;
        let overdue = held.len();
        inner.receive(limit, &mut |datagram| {
            if rng.chance(options.loss) {
                totals.lost.fetch_add(1, Ordering::Relaxed);
                return;
            }
            if rng.chance(options.reorder) {
                totals.reordered.fetch_add(1, Ordering::Relaxed);
                held.push_back((datagram.source, datagram.bytes.to_vec(), datagram.received));
                return;
            }
            on(datagram);
            count += 1;
            if rng.chance(options.duplicate) {
                totals.duplicated.fetch_add(1, Ordering::Relaxed);
                on(datagram);
                count += 1;
            }
        })?;
        // All datagrams of this call have overtaken those that were held back before it.
        for (source, bytes, received) in held.drain(..overdue) {
            on(Datagram { source, bytes: &bytes, received });
            count += 1;
        }
        Ok(count)
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        self.inner.send(batch)
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        self.inner.connect(peer)
    }

    fn record_receive_times(&mut self) -> io::Result<()> {
        self.inner.record_receive_times()
    }

    fn refused_datagrams(&self) -> u64 {
        self.inner.refused_datagrams()
    }

    fn set_type_of_service(&mut self, value: u8) -> io::Result<()> {
        self.inner.set_type_of_service(value)
    }

    fn grow_receive_buffer(&mut self, length: usize) -> usize {
        self.inner.grow_receive_buffer(length)
    }

    fn set_dormant(&mut self, is_dormant: bool) -> bool {
        self.inner.set_dormant(is_dormant)
    }

    fn refused_segments(&self) -> u64 {
        self.inner.refused_segments()
    }
}
