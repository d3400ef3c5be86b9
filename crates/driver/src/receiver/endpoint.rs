//! A receiver's sockets for one channel, with the subscribed streams and their images.
//!
//! Input: datagrams of senders. Output: data for images; status messages and NAKs to the senders;
//! events for the conductor.

mod relaying;
mod senders;

use std::net::SocketAddr;
use std::sync::Arc;

use memory::loss_report::LossReport;
use runtime::identity::Identity;
use runtime::network::{Datagram, Outgoing, Socket};
use runtime::point::{Point, should_inject};
use runtime::{Nanos, Now};
use wire::counters::SystemCounter;
use wire::frame::{self, DataDatagram, Frame, RoundTrip, Setup, StatusMessage, flags};
use wire::uri::TimestampOffset;

use super::connections::Origin;
use super::dispatcher::{DispatchAction, Dispatcher};
use super::image::{Feedback, ReceiverImage};
use super::images::Images;
use super::loss_generator::LossGenerators;
use crate::messages::{ConductorEvent, EndpointId, ImageChange};
use crate::poll_limit::datagrams_per_poll;
use crate::queue::Outbox;
use crate::relay::Relay;
use crate::shared::ImageState;
use crate::system::SystemCounters;
use crate::time_stamps::TimeStamps;
use relaying::Relaying;

/// A socket that clients share gets this many bytes of receive buffer for each, up to the maximum.
const CLIENT_BUFFER_SHARE: usize = 64 << 10;
const CLIENT_BUFFER_MAX: usize = 8 << 20;
/// Interval at which setups are requested from a `control=` address.
const SETUP_REQUEST_INTERVAL: Nanos = Nanos::from_secs(1);
/// After this time without a datagram, the host name in `control=` is resolved again.
const CONTROL_TIMEOUT: Nanos = Nanos::from_secs(5);

/// One socket of an endpoint.
pub(crate) struct Transport {
    /// The registration id of the destination, or -1 for the endpoint's own socket.
    pub(crate) registration_id: i64,
    pub(crate) socket: Box<dyn Socket>,
    /// Where status messages and NAKs are sent. `None` for a unicast channel without `control=`:
    /// they are then sent to the source of the data.
    pub(crate) control: Option<SocketAddr>,
    /// Whether setups are requested from `control` periodically: for unicast channels with
    /// `control=`.
    pub(crate) requests_setups: bool,
    /// `host:port` of the control address if its host is a name.
    pub(crate) control_name: Option<String>,
    /// When the last datagram arrived, or the last lookup of `control_name` was requested.
    pub(crate) last_activity: Nanos,
    /// Time to live of this receiver's multicast datagrams; 0 for the system default. A system
    /// counter counts setups with a higher TTL, because the answers may not reach their senders.
    pub(crate) ttl: i32,
}

/// Constants of an endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndpointSettings {
    pub(crate) id: EndpointId,
    pub(crate) receiver_id: i64,
    pub(crate) group_tag: Option<i64>,
    /// Largest number of images per stream.
    pub(crate) session_limit: i32,
    /// Largest number of datagrams taken from a socket in one pass. The limit is raised for an
    /// endpoint with many images (see `datagrams_per_poll`).
    pub(crate) batch: usize,
}

/// A request for a setup, to be sent once the sockets have been read.
struct SetupRequest {
    transport: i64,
    to: SocketAddr,
    stream: i32,
    session: i32,
}

/// An endpoint in the receiver.
pub(crate) struct ReceiveEndpoint {
    settings: EndpointSettings,
    transports: Vec<Transport>,
    dispatcher: Dispatcher,
    images: Images,
    setup_requests: Vec<SetupRequest>,
    /// When setups were last requested periodically; `None` if a request is due now.
    last_setup_request: Option<Nanos>,
    /// `None` if the channel has neither `channel-rcv-ts-offset` nor `media-rcv-ts-offset`.
    time_stamps: Option<Box<TimeStamps>>,
    pub(crate) relaying: Relaying,
    /// Whether the driver encrypts.
    pub(crate) is_sealed: bool,
    system: SystemCounters,
}

/// Sends feedback through the transports.
struct TransportFeedback<'a> {
    transports: &'a mut [Transport],
    system: &'a SystemCounters,
}

impl Feedback for TransportFeedback<'_> {
    fn send(&mut self, transport_id: i64, to: SocketAddr, frame: &[u8]) {
        let transport =
            self.transports.iter_mut().find(|transport| transport.registration_id == transport_id);
        let Some(transport) = transport else { return };
        match transport.socket.send(&[Outgoing { to: Some(to), datagrams: &[frame] }]) {
            Ok(1..) => {
                let bytes = i64::try_from(frame.len()).unwrap_or(0);
                self.system.add(SystemCounter::BytesSent, bytes);
            }
            // A frame that is not sent counts as lost. The image sends its feedback again.
            Ok(0) | Err(_) => self.system.increment(SystemCounter::ShortSends),
        }
    }

    fn make_room(&mut self, length: usize) -> usize {
        self.transports
            .iter_mut()
            .map(|it| it.socket.grow_receive_buffer(length))
            .min()
            .unwrap_or(0)
    }
}

impl ReceiveEndpoint {
    pub(crate) fn new(
        settings: EndpointSettings,
        transports: Vec<Transport>,
        relay: Arc<Relay>,
        system: SystemCounters,
    ) -> Self {
        Self {
            settings,
            transports,
            dispatcher: Dispatcher::new(settings.session_limit),
            images: Images::default(),
            setup_requests: Vec::new(),
            last_setup_request: None,
            time_stamps: None,
            is_sealed: false,
            relaying: Relaying::new(relay),
            system,
        }
    }

    /// Makes the endpoint write receive timestamps into each message: at `offset` the time when the
    /// receiver agent read it, and at `media_offset` the time when it arrived at the host. For the
    /// second timestamp, the sockets must record when datagrams arrive.
    pub(crate) fn with_time_stamps(
        mut self,
        offset: Option<TimestampOffset>,
        media_offset: Option<TimestampOffset>,
    ) -> Self {
        self.time_stamps = TimeStamps::new(offset, media_offset);
        self
    }

    pub(crate) fn id(&self) -> EndpointId {
        self.settings.id
    }

    pub(crate) fn add_interest(&mut self, stream: i32, session: Option<i32>) {
        self.dispatcher.add_interest(stream, session);
        self.last_setup_request = None;
    }

    pub(crate) fn remove_interest(&mut self, stream: i32, session: Option<i32>) {
        self.dispatcher.remove_interest(stream, session);
    }

    pub(crate) fn add_transport(&mut self, transport: Transport) {
        self.transports.push(transport);
        self.last_setup_request = None;
        for (_, image) in self.images.iter_mut() {
            image.connections().set_transport_count(self.transports.len());
        }
    }

    pub(crate) fn remove_transport(&mut self, registration_id: i64) {
        self.transports.retain(|transport| transport.registration_id != registration_id);
        for (_, image) in self.images.iter_mut() {
            image.connections().remove(registration_id);
            image.connections().set_transport_count(self.transports.len());
        }
    }

    pub(crate) fn add_image(&mut self, mut image: ReceiverImage) {
        image.connections().set_transport_count(self.transports.len());
        let shape = image.shared.shape;
        self.dispatcher.set_active(shape.stream.0, shape.session.0);
        if image.is_client_stream() {
            let length = ((self.images.len() + 1) * CLIENT_BUFFER_SHARE).min(CLIENT_BUFFER_MAX);
            self.transports.iter_mut().for_each(|it| _ = it.socket.grow_receive_buffer(length));
        }
        self.images.insert(image);
    }

    pub(crate) fn refuse_setup(&mut self, stream: i32, session: i32) {
        self.dispatcher.refuse(stream, session);
    }

    pub(crate) fn end_cool_down(&mut self, stream: i32, session: i32) {
        self.dispatcher.end_cool_down(stream, session);
    }

    /// Changes one image. `Release` is confirmed to the conductor with `ImageReleased`, even if the
    /// image is gone already.
    pub(crate) fn on_image_change(
        &mut self,
        correlation_id: i64,
        change: ImageChange,
        events: &mut Outbox<ConductorEvent>,
        now: Nanos,
    ) {
        let image_key = self
            .images
            .iter()
            .find(|(_, image)| image.shared.correlation_id == correlation_id)
            .map(|(key, _)| key);
        if matches!(change, ImageChange::Release) {
            if let Some((stream, session)) = image_key {
                if let Some(mut image) = self.images.remove((stream, session)) {
                    let mut feedback = TransportFeedback {
                        transports: &mut self.transports,
                        system: &self.system,
                    };
                    image.send_last_status(&mut feedback, now);
                }
                self.dispatcher.remove(stream, session);
            }
            events.push(ConductorEvent::ImageReleased { correlation_id });
        } else if let Some(image) = image_key.and_then(|key| self.images.get_mut(key)) {
            image.on_change(change, now);
        }
    }

    /// Requests a setup of one session from each control address.
    pub(crate) fn elicit_setup(&mut self, stream: i32, session: i32) {
        for transport in &self.transports {
            if let Some(to) = transport.control {
                let transport = transport.registration_id;
                self.setup_requests.push(SetupRequest { transport, to, stream, session });
            }
        }
        self.send_setup_requests();
    }

    /// Stores the address of a host name that was looked up again. If the address is new, requests
    /// setups from it in the next pass.
    pub(crate) fn on_resolved(&mut self, name: &str, address: SocketAddr) {
        let mut has_changed = false;
        for transport in &mut self.transports {
            if transport.control_name.as_deref() == Some(name) {
                has_changed |= transport.control.replace(address) != Some(address);
            }
        }
        if has_changed {
            self.system.increment(SystemCounter::ResolutionChanges);
            self.last_setup_request = None;
        }
    }

    /// Reads every socket, and requests missing setups. Returns the number of datagrams received,
    /// including those that `loss` drops. Dropped datagrams have no other effect.
    pub(crate) fn poll(
        &mut self,
        mut loss: Option<&mut LossGenerators>,
        events: &mut Outbox<ConductorEvent>,
        time: Now,
    ) -> usize {
        if let Some(time_stamps) = &mut self.time_stamps {
            time_stamps.set_time(time.epoch);
        }
        let (now, mut count) = (time.mono, 0);
        let limit = datagrams_per_poll(self.settings.batch, self.images.len());
        for transport in &mut self.transports {
            let mut bytes = 0;
            let mut handler = DatagramHandler {
                settings: &self.settings,
                dispatcher: &mut self.dispatcher,
                images: &mut self.images,
                setup_requests: &mut self.setup_requests,
                relaying: &mut self.relaying,
                transport: transport.registration_id,
                control: transport.control,
                ttl: transport.ttl,
                time_stamps: self.time_stamps.as_deref_mut(),
                system: &self.system,
                events,
                now,
            };
            // Simulation tests skip some polls here to inject a fault.
            if should_inject(Point::ReceiveLeft) {
                continue;
            }
            let mut on_datagram = |datagram: Datagram<'_>| {
                bytes += datagram.bytes.len();
                handler.on_datagram(&datagram);
            };
            let socket = &mut transport.socket;
            // Matching here, once per poll, saves a check per datagram if no artificial loss is
            // configured.
            let received = match &mut loss {
                loss if self.is_sealed => {
                    socket.receive_identified(limit, &mut |datagram, sender| {
                        bytes += datagram.bytes.len();
                        let is_lost =
                            loss.as_mut().is_some_and(|it| it.should_drop(datagram.bytes));
                        if is_lost { Ok(()) } else { handler.on_identified(datagram, sender) }
                    })
                }
                None => socket.receive(limit, &mut on_datagram),
                Some(loss) => socket.receive(limit, &mut |datagram| {
                    if !loss.should_drop(datagram.bytes) {
                        on_datagram(datagram);
                    }
                }),
            };
            match received {
                Ok(received) => count += received,
                Err(error) => {
                    events.offer(ConductorEvent::Error(format!("cannot receive data: {error}")));
                }
            }
            if bytes > 0 {
                let bytes = i64::try_from(bytes).unwrap_or(0);
                self.system.add(SystemCounter::BytesReceived, bytes);
                transport.last_activity = now;
            } else if transport.requests_setups && now - transport.last_activity > CONTROL_TIMEOUT {
                transport.last_activity = now;
                if let Some(name) = transport.control_name.clone() {
                    let endpoint = self.settings.id;
                    events.offer(ConductorEvent::Reresolve { endpoint, name });
                }
            }
        }
        self.send_setup_requests();
        self.send_greetings(now);
        count
    }

    /// Sends status messages and NAKs, and checks timeouts. Returns 0 if no image had
    /// anything to do.
    pub(crate) fn work(
        &mut self,
        report: &mut LossReport,
        events: &mut Outbox<ConductorEvent>,
        time: Now,
    ) -> usize {
        let now = time.mono;
        let mut done = 0;
        let mut timed_out = None;
        let mut feedback =
            TransportFeedback { transports: &mut self.transports, system: &self.system };
        self.images.for_each_busy(now, |image| {
            done += image.work(&mut feedback, report, time);
            if image.has_acknowledged_step() {
                events.push(ConductorEvent::Acknowledged(image.shared.correlation_id));
            }
            if image.state() == ImageState::Gone {
                timed_out = Some(image.key());
            }
        });
        // Removes one image per pass. If there are more, the next passes remove them.
        if let Some((stream, session)) = timed_out {
            let has_ended =
                self.images.remove((stream, session)).is_none_or(|image| image.is_end_of_stream());
            if has_ended {
                self.dispatcher.remove(stream, session);
            } else {
                self.dispatcher.set_cool_down(stream, session);
            }
        }
        self.dispatcher.on_timer(now);
        self.request_setups_periodically(now);
        done
    }

    /// Runs a last pass of the remaining images, and then closes the sockets. The pass sends the
    /// status messages that are due. For a draining image, the message notifies the sender that
    /// this receiver leaves.
    pub(crate) fn close(
        mut self,
        report: &mut LossReport,
        events: &mut Outbox<ConductorEvent>,
        time: Now,
    ) {
        let mut feedback =
            TransportFeedback { transports: &mut self.transports, system: &self.system };
        for (_, image) in self.images.iter_mut() {
            image.work(&mut feedback, report, time);
            let correlation_id = image.shared.correlation_id;
            events.push(ConductorEvent::ImageReleased { correlation_id });
        }
    }

    fn request_setups_periodically(&mut self, now: Nanos) {
        let is_due =
            self.last_setup_request.is_none_or(|last| last + SETUP_REQUEST_INTERVAL <= now);
        if !is_due || !self.requests_setups() {
            return;
        }
        self.last_setup_request = Some(now);
        for transport in &self.transports {
            if let (Some(to), true) = (transport.control, transport.requests_setups) {
                let transport = transport.registration_id;
                // Stream and session are not known yet. The sender adds this receiver to its
                // dynamic destinations, so that the receiver gets setups or data.
                self.setup_requests.push(SetupRequest { transport, to, stream: 0, session: 0 });
            }
        }
        self.send_setup_requests();
    }

    /// Whether setups are requested periodically.
    fn requests_setups(&self) -> bool {
        self.dispatcher.has_interest()
            && self.transports.iter().any(|transport| transport.requests_setups)
    }

    fn send_setup_requests(&mut self) {
        let mut feedback =
            TransportFeedback { transports: &mut self.transports, system: &self.system };
        for request in self.setup_requests.drain(..) {
            let message = StatusMessage {
                flags: flags::SEND_SETUP,
                session_id: wire::position::SessionId(request.session),
                stream_id: wire::position::StreamId(request.stream),
                receiver_id: self.settings.receiver_id,
                group_tag: self.settings.group_tag,
                ..StatusMessage::default()
            };
            let (frame, length) = message.to_bytes();
            feedback.send(request.transport, request.to, &frame[..length]);
            self.system.increment(SystemCounter::StatusMessagesSent);
        }
    }

    pub(crate) fn next_deadline(&self) -> Nanos {
        let deadline = self.images.next_deadline().min(self.dispatcher.next_deadline());
        let deadline = deadline.min(self.relaying.greeter.next_deadline());
        if !self.requests_setups() {
            return deadline;
        }
        deadline.min(self.last_setup_request.map_or(Nanos(0), |last| last + SETUP_REQUEST_INTERVAL))
    }
}

/// Handles the datagrams of one socket.
struct DatagramHandler<'a> {
    settings: &'a EndpointSettings,
    dispatcher: &'a mut Dispatcher,
    images: &'a mut Images,
    setup_requests: &'a mut Vec<SetupRequest>,
    relaying: &'a mut Relaying,
    transport: i64,
    control: Option<SocketAddr>,
    ttl: i32,
    time_stamps: Option<&'a mut TimeStamps>,
    system: &'a SystemCounters,
    events: &'a mut Outbox<ConductorEvent>,
    now: Nanos,
}

impl DatagramHandler<'_> {
    /// `received` is passed by reference, because copying its source address would be slow. The
    /// address was written in several small stores just before this call, and the processor cannot
    /// forward these to the wider loads of a copy. The loads would wait until all earlier stores
    /// are completed, including those of the previous datagram's data.
    fn on_datagram(&mut self, received: &Datagram<'_>) {
        let source = &received.source;
        // Most datagrams are data, and `decode_data` is faster than `decode`.
        if let Some(datagram) = frame::decode_data(received.bytes) {
            self.on_data(&datagram, received);
            return;
        }
        match frame::decode(received.bytes) {
            Ok(Frame::Data(datagram)) => self.on_data(&datagram, received),
            Ok(Frame::Setup(setup)) => self.on_setup(&setup, *source, None),
            Ok(Frame::RoundTrip(round_trip)) => self.on_round_trip(&round_trip, *source),
            Ok(frame @ (Frame::StatusMessage(_) | Frame::Nak(_) | Frame::Error(_))) => {
                self.relaying.on_frame(&frame, (received, None), self.transport);
            }
            // Not for receivers. Frames for senders may arrive here through a multicast group.
            Ok(Frame::ResponseSetup(_) | Frame::Resolution(_)) => {}
            Ok(Frame::Unknown(_)) => self.on_unknown(received),
            Err(_) => self.system.increment(SystemCounter::InvalidPackets),
        }
    }

    /// `datagram` was decoded from `received`.
    fn on_data(&mut self, datagram: &DataDatagram<'_>, received: &Datagram<'_>) {
        let source = &received.source;
        let (stream, session) = (datagram.header.stream_id.0, datagram.header.session_id.0);
        // If there is an image, the dispatcher would return `PassToImage`, so this saves the call.
        if let Some(image) = self.images.get_mut((stream, session)) {
            let control = self.control.as_ref();
            let origin = Origin { transport: self.transport, source, control };
            let now = self.now;
            let Some(time_stamps) = &mut self.time_stamps else {
                image.on_data(datagram, origin, now);
                return;
            };
            time_stamps.set_arrival(received.received);
            time_stamps.stamp(&[datagram.bytes], |stamped| {
                let stamped = DataDatagram { header: datagram.header, bytes: stamped[0] };
                image.on_data(&stamped, origin, now);
            });
            return;
        }
        let is_end = datagram.is_heartbeat() && datagram.header.has(flags::EOS);
        match self.dispatcher.on_data(stream, session, is_end, self.now) {
            DispatchAction::ElicitSetup => self.setup_requests.push(SetupRequest {
                transport: self.transport,
                to: self.control.unwrap_or(*source),
                stream,
                session,
            }),
            DispatchAction::ReportReturn => self.report_return(stream, session),
            DispatchAction::PassToImage | DispatchAction::CreateImage | DispatchAction::Ignore => {}
        }
    }

    fn on_setup(&mut self, setup: &Setup, source: SocketAddr, sender: Option<&Identity>) {
        let (stream, session) = (setup.stream_id.0, setup.session_id.0);
        match self.dispatcher.on_setup(stream, session) {
            Ok(DispatchAction::PassToImage) => {
                if let Some(image) = self.images.get_mut((stream, session)) {
                    image.connections().add(self.transport, source, self.control, self.now);
                }
            }
            Ok(DispatchAction::CreateImage) => self.request_image(setup, source, sender),
            Ok(DispatchAction::ReportReturn) => self.report_return(stream, session),
            Ok(DispatchAction::ElicitSetup | DispatchAction::Ignore) => {}
            Err(count) => {
                let text = format!("stream {stream} has reached the session limit of {count}");
                self.events.offer(ConductorEvent::Error(text));
            }
        }
    }

    /// If the report is dropped, the conductor's timer ends the cool-down.
    fn report_return(&mut self, stream: i32, session: i32) {
        let endpoint = self.settings.id;
        self.events.offer(ConductorEvent::SenderReturned { endpoint, stream, session });
    }

    fn request_image(&mut self, setup: &Setup, source: SocketAddr, sender: Option<&Identity>) {
        if self.ttl != 0 && setup.ttl > self.ttl {
            self.system.increment(SystemCounter::PossibleTtlAsymmetry);
        }
        let is_queued = self.events.offer(ConductorEvent::Setup {
            endpoint: self.settings.id,
            transport: self.transport,
            control: self.control,
            source,
            setup: *setup,
            sender: sender.cloned(),
        });
        if !is_queued {
            // The conductor's queue is full. The dispatcher forgets this request, so that the next
            // setup requests the image again.
            self.dispatcher.refuse(setup.stream_id.0, setup.session_id.0);
        }
    }

    fn on_round_trip(&mut self, frame: &RoundTrip, source: SocketAddr) {
        let key = (frame.stream_id.0, frame.session_id.0);
        let Some(image) = self.images.get_mut(key) else {
            return self.relaying.greeter.on_cookie(frame, source);
        };
        // The flag `REPLY` asks for a reply, so it marks requests.
        if frame.flags & flags::REPLY == 0 {
            image.on_round_trip_reply(frame, self.now);
        } else {
            image.on_round_trip_request(frame, (self.transport, self.control.unwrap_or(source)));
        }
    }
}
