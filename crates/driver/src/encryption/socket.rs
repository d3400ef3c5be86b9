//! [`SealedSocket`]: a socket that seals what it sends, and passes on only what it has opened.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use runtime::Nanos;
use runtime::identity::Audience;
use runtime::network::{BufferLengths, Datagram, OnIdentified, Outgoing, Socket};
use security::{Links, Path};
use wire::counters::table::encryption::UNPROTECTED;
use wire::sealed::{OVERHEAD, has_type};

use super::Shared;
use crate::sender::batch::BATCH_MAX;

/// Maximum number of destinations in one system call.
const DESTINATIONS_MAX: usize = 8;

thread_local! {
    /// The cipher works in place, and must not change a log buffer. The sockets of a thread share
    /// the room for this copy, so it stays in the cache, and an idle client costs none.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

pub(crate) struct SealedSocket {
    inner: Box<dyn Socket>,
    /// The peer of a connected socket.
    peer: Option<SocketAddr>,
    links: Links,
    audience: Option<Audience>,
    tick: u64,
    shared: Arc<Shared>,
}

impl SealedSocket {
    pub(super) fn new(
        inner: Box<dyn Socket>,
        peer: Option<SocketAddr>,
        shared: &Arc<Shared>,
    ) -> Self {
        let (tick, state) = (shared.tick.load(Relaxed), shared.state());
        let links = Links::new(Arc::clone(&state.keys), shared.policy.clone(), state.now_s);
        Self { inner, peer, links, audience: None, tick, shared: Arc::clone(shared) }
    }

    #[inline]
    fn begin(&mut self) -> Nanos {
        let tick = self.shared.tick.load(Relaxed);
        if std::mem::replace(&mut self.tick, tick) != tick {
            self.on_tick();
        }
        self.shared.now()
    }

    #[cold]
    fn on_tick(&mut self) {
        let state = self.shared.state();
        let (keys, now_s) = (Arc::clone(&state.keys), state.now_s);
        drop(state);
        let expiry_s = self.links.on_timer(keys, now_s, self.shared.now());
        let first_s = &mut self.shared.state().expiries_s[0];
        *first_s = expiry_s.min(*first_s);
    }

    /// Sends the messages of handshakes. One that the socket does not take counts as lost.
    #[inline]
    fn flush(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        if self.links.has_output() {
            let send = |to, datagram: &[u8]| {
                let to = self.peer.is_none().then_some(to);
                result = self.inner.send(&[Outgoing { to, datagrams: &[datagram] }]).map(drop);
            };
            self.shared.on_revocations(&self.links.take_revocations());
            let unprotected = self.links.drain(send, |event| self.shared.on_event(event));
            self.shared.value(UNPROTECTED).fetch_add(unprotected.cast_signed(), Relaxed);
        }
        result
    }

    /// Sends to the first destinations, as far as one system call takes them. Returns their number,
    /// and that of the accepted datagrams.
    fn send_some(
        &mut self,
        batch: &[Outgoing<'_>],
        sealed: &mut Vec<u8>,
        now: Nanos,
    ) -> io::Result<(usize, usize)> {
        let (mut taken, mut count) = (0, 0);
        sealed.clear();
        for Outgoing { to, datagrams } in batch.iter().take(DESTINATIONS_MAX) {
            count += datagrams.len();
            if taken > 0 && count > BATCH_MAX {
                break;
            }
            let to = to.or(self.peer).ok_or(io::ErrorKind::NotConnected)?;
            let first = datagrams.first().copied().unwrap_or_default();
            match self.links.path(to, first, self.audience.as_ref(), now) {
                Path::Sealed(sealer) => datagrams.iter().for_each(|it| sealer.seal(it, sealed)),
                _ if taken > 0 => break,
                Path::Clear => return Ok((1, self.inner.send(&batch[..1])?)),
                Path::Closed => return self.flush().map(|()| (1, count)),
            }
            runtime::point::before_sealing(datagrams);
            taken += 1;
        }
        let mut slices: [&[u8]; BATCH_MAX] = [&[]; BATCH_MAX];
        let mut rest = &sealed[..];
        for (slice, clear) in
            slices.iter_mut().zip(batch[..taken].iter().flat_map(|it| it.datagrams))
        {
            (*slice, rest) = rest.split_at(clear.len() + OVERHEAD);
        }
        let mut outgoing = [Outgoing { to: None, datagrams: &[] }; DESTINATIONS_MAX];
        let mut rest = &slices[..];
        for (it, clear) in outgoing.iter_mut().zip(&batch[..taken]) {
            it.to = clear.to;
            (it.datagrams, rest) = rest.split_at(clear.datagrams.len().min(BATCH_MAX));
        }
        Ok((taken, self.inner.send(&outgoing[..taken])?))
    }
}

impl Socket for SealedSocket {
    fn send(&mut self, mut batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let (now, mut scratch, mut total) = (self.begin(), SCRATCH.take(), 0);
        let result = loop {
            let (taken, accepted) = match self.send_some(batch, &mut scratch, now) {
                Ok(sent) => sent,
                Err(error) => break if total == 0 { Err(error) } else { Ok(total) },
            };
            let offered = batch[..taken].iter().map(|it| it.datagrams.len()).sum();
            (total, batch) = (total + accepted, &batch[taken..]);
            if batch.is_empty() || accepted < offered {
                break Ok(total);
            }
        };
        SCRATCH.set(scratch);
        let _sent = self.flush();
        result
    }

    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        let audience = self.audience.clone();
        self.receive_identified(limit, &mut |datagram, sender| {
            audience.as_ref().is_none_or(|it| it.includes(sender)).then(|| on(*datagram)).ok_or(0)
        })
    }

    fn receive_identified(&mut self, limit: usize, on: OnIdentified<'_>) -> io::Result<usize> {
        let now = self.begin();
        let mut scratch = None;
        let count = self.inner.receive(limit, &mut |datagram| {
            let (scratch, mut denied) = (scratch.get_or_insert_with(|| SCRATCH.take()), None);
            // A connected socket may know its peer by another form of the address.
            let source = self.peer.as_ref().unwrap_or(&datagram.source);
            self.links.on_datagram((source, datagram.bytes), scratch, now, |it| {
                let opened = Datagram { source: it.source, bytes: it.bytes, ..datagram };
                denied = on(&opened, it.sender).err().map(|stream| (it.source, stream));
            });
            match denied {
                Some((peer, stream)) if has_type(datagram.bytes) => self.links.deny(peer, stream),
                Some((peer, _)) => self.links.challenge(peer),
                None => {}
            }
        });
        scratch.into_iter().for_each(|it| SCRATCH.set(it));
        let _sent = self.flush();
        count
    }

    fn restrict(&mut self, audience: Option<&Audience>) {
        if self.audience.as_ref() != audience {
            self.audience = audience.cloned();
        }
    }

    fn deny(&mut self, peer: SocketAddr, stream_id: i32) {
        self.links.deny(peer, stream_id);
        let _sent = self.flush();
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        self.inner.connect(peer).map(|()| self.peer = Some(peer))
    }

    fn local_address(&self) -> SocketAddr {
        self.inner.local_address()
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.inner.buffer_lengths()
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
