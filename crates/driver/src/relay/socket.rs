//! The socket of a publication with `reply-to`: it sends directly if that works, and otherwise
//! through the [`Relay`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use runtime::identity::Audience;
use runtime::network::{BufferLengths, Datagram, OnIdentified, Outgoing, Socket};

use super::{Relay, Route};

/// If a greeting comes from the receiver's own address, this many setups go only directly. A
/// firewall may still be in the way, so later ones take both paths.
const DIRECT_SETUPS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    /// The receiver has not answered yet. Holds the number of setups sent.
    Unknown(u32),
    Direct,
    Relayed,
}

pub(crate) struct ReplySocket {
    direct: Box<dyn Socket>,
    /// The address that the receiver has named; `None` if this host has no route to it.
    peer: Option<SocketAddr>,
    path: Path,
    /// The number of the receiver's greeting.
    number: i64,
    /// The id of the send endpoint.
    id: u64,
    /// The address whose feedback the relay keeps for this socket.
    remote: Option<SocketAddr>,
    relay: Arc<Relay>,
    audience: Option<Audience>,
}

impl ReplySocket {
    /// `direct` is not connected yet.
    pub(crate) fn new(
        (mut direct, peer): (Box<dyn Socket>, SocketAddr),
        (number, id): (i64, u64),
        relay: Arc<Relay>,
    ) -> Self {
        let peer = direct.connect(peer).ok().map(|()| peer);
        Self {
            direct,
            peer,
            path: Path::Unknown(0),
            number,
            id,
            remote: None,
            relay,
            audience: None,
        }
    }

    fn route(&self) -> Option<Route> {
        self.relay.state().routes.get(&self.number).map(|(route, _)| *route)
    }

    /// Without a route, the datagrams count as lost.
    fn send_relayed(&mut self, batch: &[Outgoing<'_>]) -> usize {
        let datagrams = batch.first().map_or(&[][..], |outgoing| outgoing.datagrams);
        let mut state = self.relay.state();
        let Some(&(route, _)) = state.routes.get(&self.number) else { return datagrams.len() };
        if self.remote != Some(route.remote) {
            if let Some(earlier) = self.remote.replace(route.remote) {
                state.feedback.remove(&(earlier, self.id));
            }
            state.feedback.insert((route.remote, self.id), Vec::new());
        }
        self.relay.send(&mut state, (route, self.audience.as_ref()), datagrams)
    }

    fn send_setup(&mut self, count: u32, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        self.path = Path::Unknown(count.saturating_add(1));
        // Behind NAT, the named address may belong to someone else in this host's network.
        let is_translated = self.route().is_some_and(|route| Some(route.remote) != self.peer);
        if is_translated || self.peer.is_none() {
            return Ok(self.send_relayed(batch));
        }
        if count >= DIRECT_SETUPS {
            self.send_relayed(batch);
        }
        self.direct.send(batch)
    }
}

impl Socket for ReplySocket {
    fn local_address(&self) -> SocketAddr {
        self.direct.local_address()
    }

    fn buffer_lengths(&self) -> BufferLengths {
        self.direct.buffer_lengths()
    }

    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        self.receive_identified(limit, &mut |datagram, _| {
            on(*datagram);
            Ok(())
        })
    }

    fn restrict(&mut self, audience: Option<&Audience>) {
        if self.audience.as_ref() != audience {
            self.audience = audience.cloned();
            self.direct.restrict(audience);
        }
    }

    fn receive_identified(&mut self, limit: usize, on: OnIdentified<'_>) -> io::Result<usize> {
        // A socket without a peer is read too, because unread datagrams would end every wait.
        let count = self.direct.receive_identified(limit, &mut |datagram, sender| {
            if self.peer.is_some() {
                on(datagram, sender)?;
                self.path = Path::Direct;
            }
            Ok(())
        })?;
        let Some(source) = self.remote.filter(|_| self.path != Path::Direct) else {
            return Ok(count);
        };
        let waiting = self.relay.state().feedback.get_mut(&(source, self.id)).map(std::mem::take);
        let frames = waiting.unwrap_or_default();
        for (bytes, sender) in &frames {
            if on(&Datagram { source, bytes, received: None }, sender.as_ref()).is_ok() {
                self.path = Path::Relayed;
            }
        }
        Ok(count + frames.len())
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        match self.path {
            Path::Direct => self.direct.send(batch),
            Path::Relayed => Ok(self.send_relayed(batch)),
            Path::Unknown(count) => self.send_setup(count, batch),
        }
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        self.peer = self.direct.connect(peer).ok().map(|()| peer);
        Ok(())
    }

    fn refused_datagrams(&self) -> u64 {
        if self.path == Path::Direct { self.direct.refused_datagrams() } else { 0 }
    }

    fn set_type_of_service(&mut self, value: u8) -> io::Result<()> {
        self.direct.set_type_of_service(value)
    }

    fn set_dormant(&mut self, is_dormant: bool) -> bool {
        self.direct.set_dormant(is_dormant)
    }

    fn refused_segments(&self) -> u64 {
        self.direct.refused_segments()
    }
}

impl Drop for ReplySocket {
    fn drop(&mut self) {
        if let Some(remote) = self.remote {
            self.relay.state().feedback.remove(&(remote, self.id));
        }
    }
}
