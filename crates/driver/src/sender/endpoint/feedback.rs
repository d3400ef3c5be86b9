//! Handles the frames that receivers send to a send endpoint.

use std::net::SocketAddr;

use runtime::Nanos;
use runtime::identity::Identity;
use wire::counters::SystemCounter;
use wire::frame::{self, ErrorFrame, Frame, Nak, RoundTrip, StatusMessage, flags};

use super::SendEndpoint;
use crate::encryption::missing_key;
use crate::messages::{ConductorEvent, ReceivedError};
use crate::queue::Outbox;
use crate::sender::destinations::Destinations;
use crate::sender::publication::{DatagramSender as _, SenderPublication};

/// Term length, in bytes, for checking a frame whose publication is unknown. It is the longest that
/// Aeron allows, so that no valid frame fails the check.
const TERM_LENGTH_UNKNOWN: i32 = 1 << 30;

/// Handles the datagrams that one poll has received.
pub(super) struct DatagramHandler<'a> {
    pub(super) endpoint: &'a mut SendEndpoint,
    pub(super) events: &'a mut Outbox<ConductorEvent>,
    pub(super) now: Nanos,
}

impl DatagramHandler<'_> {
    pub(super) fn on_datagram(&mut self, source: SocketAddr, bytes: &[u8]) {
        // Each `on_*` function returns whether the frame is valid.
        let is_valid = match frame::decode(bytes) {
            Ok(Frame::StatusMessage(message)) => self.on_status_message(&message, source),
            Ok(Frame::Nak(nak)) => self.on_nak(&nak),
            Ok(Frame::RoundTrip(round_trip)) => self.on_round_trip(&round_trip),
            Ok(Frame::Error(error)) => self.on_error(&error, source),
            Ok(Frame::ResponseSetup(setup)) => {
                let publication_index =
                    self.find_publication(setup.session_id.0, setup.stream_id.0);
                if let Some(index) = publication_index {
                    let publication = &self.endpoint.publications[index];
                    self.events.offer(ConductorEvent::ResponseSetup {
                        registration_id: publication.registration_id(),
                        session: setup.response_session_id,
                    });
                }
                true
            }
            // These are valid, but not for senders.
            Ok(Frame::Data(_) | Frame::Setup(_) | Frame::Resolution(_)) => true,
            Ok(Frame::Unknown(_)) => {
                // Other sockets get datagrams from any number of hosts.
                let destinations = &self.endpoint.transport.destinations;
                let host =
                    matches!(destinations, Destinations::Connected { .. }).then(|| source.ip());
                missing_key(bytes, host).map(|text| self.events.offer(ConductorEvent::Error(text)));
                true
            }
            Err(_) => false,
        };
        if !is_valid {
            self.endpoint.system.increment(SystemCounter::InvalidPackets);
        }
    }

    fn find_publication(&self, session: i32, stream: i32) -> Option<usize> {
        self.endpoint
            .publications
            .iter()
            .position(|publication| publication.matches(session, stream))
    }

    fn on_status_message(&mut self, message: &StatusMessage, source: SocketAddr) -> bool {
        let publication_index = self.find_publication(message.session_id.0, message.stream_id.0);
        let term_length = publication_index.map_or(TERM_LENGTH_UNKNOWN, |index| {
            self.endpoint.publications[index].shared.shape.term_length
        });
        if message.check(term_length).is_err() {
            return false;
        }
        self.endpoint.system.increment(SystemCounter::StatusMessagesReceived);
        // A receiver that requests a setup does not know the stream yet, so its position is not
        // checked.
        let asks_for_setup = message.flags & flags::SEND_SETUP != 0;
        if let (Some(index), false) = (publication_index, asks_for_setup)
            && !self.endpoint.publications[index].is_plausible(message)
        {
            self.endpoint.system.increment(SystemCounter::StatusMessagesRejected);
            return true;
        }
        let destinations = &mut self.endpoint.transport.destinations;
        if destinations.on_status_message(message.receiver_id, source, self.now) {
            self.endpoint.update_destination_counter();
        }
        self.endpoint.last_status = Some(self.now);
        self.endpoint.refusals.on_status_message();
        let Some(index) = publication_index else { return true };
        let publication = &mut self.endpoint.publications[index];
        publication.requester = Some(source);
        if asks_for_setup {
            publication.on_setup_elicited(message, self.now);
            return true;
        }
        let outcome = publication.on_status_message(message, self.now);
        let registration_id = publication.registration_id();
        if outcome.is_newly_connected {
            self.events.push(ConductorEvent::ResponseConnected { registration_id });
        }
        if outcome.has_acknowledged_step {
            self.events.push(ConductorEvent::Acknowledged(registration_id));
        }
        true
    }

    fn on_nak(&mut self, nak: &Nak) -> bool {
        let Some(index) = self.find_publication(nak.session_id.0, nak.stream_id.0) else {
            return nak.check(TERM_LENGTH_UNKNOWN).is_ok();
        };
        if nak.check(self.endpoint.publications[index].shared.shape.term_length).is_err() {
            return false;
        }
        self.endpoint.system.increment(SystemCounter::NaksReceived);
        let (publication, transport) = self.endpoint.output(index);
        publication.on_nak(nak, transport, self.now);
        true
    }

    /// Answers a receiver that measures the round-trip time. The flag `REPLY` marks its request;
    /// the answer has no flags.
    fn on_round_trip(&mut self, request: &RoundTrip) -> bool {
        if request.flags & flags::REPLY != 0
            && let Some(index) = self.find_publication(request.session_id.0, request.stream_id.0)
        {
            let reply = RoundTrip { flags: 0, reception_delta_ns: 0, ..*request };
            let (_, transport) = self.endpoint.output(index);
            let _accepted = transport.send(&[&reply.to_bytes()]);
        }
        true
    }

    fn on_error(&mut self, error: &ErrorFrame<'_>, source: SocketAddr) -> bool {
        self.endpoint.system.increment(SystemCounter::ErrorFramesReceived);
        let Some(index) = self.find_publication(error.session_id.0, error.stream_id.0) else {
            return true;
        };
        // If the conductor cannot take the report now, the receiver stays connected. It sends its
        // error again, and the error is reported then.
        if self.events.is_full() {
            return true;
        }
        let destination =
            self.endpoint.transport.destinations.registration_of(error.receiver_id, source);
        let publication = &mut self.endpoint.publications[index];
        // Only errors of connected receivers are reported. An error disconnects its receiver, so a
        // repeated error is not reported again.
        if publication.on_error(error.receiver_id) {
            self.events.push(ConductorEvent::PublicationError(Box::new(ReceivedError {
                registration_id: publication.registration_id(),
                destination,
                session: error.session_id,
                stream: error.stream_id,
                receiver_id: error.receiver_id,
                group_tag: error.group_tag.unwrap_or(-1),
                source,
                code: error.code,
                text: String::from_utf8_lossy(error.text).into_owned(),
            })));
        }
        true
    }
}

/// Checks that a frame comes from the audience of its publication, or of any publication if it
/// names none. The error is the id of the stream.
#[inline]
pub(super) fn check_sender(
    publications: &[SenderPublication],
    frame: &[u8],
    sender: Option<&Identity>,
) -> Result<(), i32> {
    if publications.first().is_none_or(|it| it.audience.is_none()) {
        return Ok(());
    }
    // All frames of receivers begin with these fields.
    let field = |at: usize| Some(i32::from_le_bytes(*frame.get(at..)?.first_chunk()?));
    let (session, stream) = (field(8).unwrap_or(0), field(12).unwrap_or(0));
    let includes = |it: &SenderPublication| it.audience.iter().all(|it| it.includes(sender));
    let named = publications.iter().find(|it| it.matches(session, stream));
    named.map_or_else(|| publications.iter().any(includes), includes).then_some(()).ok_or(stream)
}
