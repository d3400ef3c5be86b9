//! Checks that the frames of an image come from the key that has set it up.

use std::net::SocketAddr;

use runtime::identity::{Identity, Role};
use runtime::network::Datagram;
use wire::frame::{self, Frame};
use wire::sealed::{Header, Kind};

use super::{DatagramHandler, ReceiveEndpoint};
use crate::encryption::missing_key;
use crate::messages::ConductorEvent;

impl DatagramHandler<'_> {
    /// Handles a datagram of a socket that encrypts. The error is the stream that `sender` may not
    /// write to.
    #[inline]
    pub(super) fn on_identified(
        &mut self,
        received: &Datagram<'_>,
        sender: Option<&Identity>,
    ) -> Result<(), i32> {
        if let Some(data) = frame::decode_data(received.bytes) {
            self.check_sender((data.header.stream_id.0, data.header.session_id.0), sender)?;
            self.on_data(&data, received);
            return Ok(());
        }
        let (stream, session) = match frame::decode(received.bytes) {
            Ok(Frame::Setup(setup)) => {
                self.check_sender((setup.stream_id.0, setup.session_id.0), sender)?;
                self.on_setup(&setup, received.source, sender);
                return Ok(());
            }
            Ok(frame @ (Frame::StatusMessage(_) | Frame::Nak(_) | Frame::Error(_))) => {
                self.relaying.on_frame(&frame, (received, sender), self.transport);
                return Ok(());
            }
            Ok(Frame::Data(it)) => (it.header.stream_id, it.header.session_id),
            Ok(Frame::RoundTrip(it)) => (it.stream_id, it.session_id),
            _ => Default::default(),
        };
        self.check_sender((stream.0, session.0), sender).map(|()| self.on_datagram(received))
    }

    /// A member may continue any stream, as its archive does with a replay.
    #[inline]
    fn check_sender(&mut self, key: (i32, i32), sender: Option<&Identity>) -> Result<(), i32> {
        let is_allowed = sender.is_some_and(|it| it.role() == Role::Member)
            || self.images.get_mut(key).is_none_or(|image| image.sender.as_ref() == sender);
        is_allowed.then_some(()).ok_or(key.0)
    }

    /// Handles a frame of an unknown type in a driver without keys.
    #[cold]
    pub(super) fn on_unknown(&mut self, received: &Datagram<'_>) {
        if let Some(Header { kind: Kind::Hello | Kind::Sealed, index, .. }) =
            Header::decode(received.bytes)
        {
            self.relaying.sealed.push((index, self.transport, received.source));
        }
        if let Some(text) = missing_key(received.bytes, None) {
            self.events.offer(ConductorEvent::Error(text));
        }
    }
}

impl ReceiveEndpoint {
    /// No subscription accepts the stream from this sender.
    pub(crate) fn deny(&mut self, transport: i64, source: SocketAddr, stream: i32) {
        let transports = self.transports.iter_mut().filter(|it| it.registration_id == transport);
        transports.for_each(|it| it.socket.deny(source, stream));
    }
}
