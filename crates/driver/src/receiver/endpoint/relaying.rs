//! The part of a receive endpoint in the [relay](crate::relay): it greets, answers greetings, and
//! lends its sockets to publications.

use std::net::SocketAddr;
use std::sync::Arc;

use runtime::Nanos;
use runtime::identity::{Audience, Identity};
use runtime::network::{Datagram, Outgoing};
use wire::counters::SystemCounter;
use wire::frame::Frame;
use wire::sealed::{Cause, Header};

use super::{ReceiveEndpoint, TransportFeedback};
use crate::receiver::image::Feedback as _;
use crate::relay::greeter::{Greeter, cookie_frame, decode_greeting};
use crate::relay::{Relay, Route};

pub(crate) struct Relaying {
    relay: Arc<Relay>,
    pub(crate) greeter: Greeter,
    /// The greetings of this poll, each with its transport and its source.
    arrived: Vec<((i64, i64), i64, SocketAddr)>,
    /// Likewise the indexes of the datagrams that this driver cannot open, because it has no keys.
    pub(super) sealed: Vec<(u32, i64, SocketAddr)>,
}

impl Relaying {
    pub(super) fn new(relay: Arc<Relay>) -> Self {
        Self { relay, greeter: Greeter::default(), arrived: Vec::new(), sealed: Vec::new() }
    }

    /// Handles a frame that is meant for a sender.
    #[cold]
    pub(super) fn on_frame(
        &mut self,
        frame: &Frame<'_>,
        (received, sender): (&Datagram<'_>, Option<&Identity>),
        transport: i64,
    ) {
        if let Frame::StatusMessage(message) = frame
            && let Some(greeting) = decode_greeting(message)
        {
            self.arrived.push((greeting, transport, received.source));
        } else {
            self.relay.on_feedback(received.source, received.bytes, sender);
        }
    }
}

impl ReceiveEndpoint {
    /// Answers the greetings that have arrived, and sends those that are due.
    #[inline]
    pub(super) fn send_greetings(&mut self, now: Nanos) {
        if !self.relaying.arrived.is_empty() || !self.relaying.sealed.is_empty() {
            self.answer_greetings(now);
        }
        if self.relaying.greeter.next_deadline() <= now {
            self.greet(now);
        }
    }

    #[cold]
    fn answer_greetings(&mut self, now: Nanos) {
        let Relaying { relay, arrived, sealed, .. } = &mut self.relaying;
        let mut feedback =
            TransportFeedback { transports: &mut self.transports, system: &self.system };
        for (index, id, remote) in sealed.drain(..) {
            feedback.send(id, remote, &Header::refusal(index, Cause::NoKey, 0).to_bytes());
        }
        for (greeting, id, remote) in arrived.drain(..) {
            let transport = feedback.transports.iter().find(|it| it.registration_id == id);
            let Some(local) = transport.map(|it| it.socket.local_address()) else { continue };
            if let Some(cookie) = relay.on_greeting(greeting, Route { local, remote }, now) {
                feedback.send(id, remote, &cookie_frame(greeting.0, cookie).to_bytes());
            }
        }
    }

    #[cold]
    fn greet(&mut self, now: Nanos) {
        let greeter = &mut self.relaying.greeter;
        let mut sources = self.images.iter().filter_map(|(_, image)| image.source());
        let is_reached_directly = sources.any(|source| !greeter.is_greeted(source));
        let mut socket = self.transports.first_mut().map(|transport| &mut transport.socket);
        greeter.send(is_reached_directly, now, |to, frame| {
            // A socket on loopback, for example, cannot reach every member. That is no short send.
            let _sent = socket
                .as_mut()
                .map(|it| it.send(&[Outgoing { to: Some(to), datagrams: &[frame] }]));
        });
    }

    /// Sends datagrams of a publication. Returns false if the route begins at another endpoint.
    pub(crate) fn relay(
        &mut self,
        route: Route,
        audience: Option<&Audience>,
        datagrams: &[&[u8]],
    ) -> bool {
        let mut sockets = self.transports.iter_mut().map(|transport| &mut transport.socket);
        let Some(socket) = sockets.find(|it| it.local_address() == route.local) else {
            return false;
        };
        socket.restrict(audience);
        // What the socket does not accept counts as lost: the receiver asks for it again.
        let accepted = socket.send(&[Outgoing { to: Some(route.remote), datagrams }]);
        socket.restrict(None);
        if accepted.unwrap_or(0) < datagrams.len() {
            self.system.increment(SystemCounter::ShortSends);
        }
        true
    }
}
