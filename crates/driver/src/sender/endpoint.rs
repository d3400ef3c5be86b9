//! Send endpoints. Each has the sockets of one channel, the destinations, and the publications on
//! this channel.
//!
//! Input: datagrams from receivers. Output: datagrams of the publications to every destination, and
//! events for the conductor.

mod feedback;

use std::net::SocketAddr;

use memory::counters::{Counter, CounterReader};
use memory::log::elastic::Sleep;
use runtime::network::{Outgoing, Socket};
use runtime::{Nanos, Now};
use wire::counters::SystemCounter;
use wire::frame;
use wire::uri::TimestampOffset;

use super::destinations::{DESTINATION_TIMEOUT, Destination, Destinations};
use super::publication::{DatagramSender, SenderPublication};
use super::refusals::Refusals;
use crate::messages::{ConductorEvent, DestinationKey, EndpointId};
use crate::poll_limit::datagrams_per_poll;
use crate::queue::Outbox;
use crate::receiver::loss_generator::LossGenerators;
use crate::system::SystemCounters;
use crate::time_stamps::TimeStamps;
use feedback::DatagramHandler;

/// Number of datagrams in one batch. A poll reads a limited number of batches, so that reading does
/// not delay the sending of data. The limit grows with the number of publications: see
/// `datagrams_per_poll`.
const RECEIVE_BATCH: usize = 64;

/// Maximum number of destinations in one call of [`Socket::send`]. It sets the length of arrays on
/// the stack.
const DESTINATIONS_PER_CALL: usize = 8;

/// The socket that sends, and the destinations to which it sends.
struct SendTransport {
    socket: Box<dyn Socket>,
    destinations: Destinations,
    system: SystemCounters,
    /// The error that the next [`SendEndpoint::on_timer`] reports.
    error: Option<String>,
    /// `None` if the channel has no `channel-snd-ts-offset`.
    time_stamps: Option<Box<TimeStamps>>,
}

impl SendTransport {
    /// Sends to one destination: `to`, or the peer of a connected socket if `to` is `None`. Returns
    /// the number of accepted datagrams. After an error, keeps the error for the conductor and
    /// returns `None`.
    fn send_to(&mut self, to: Option<SocketAddr>, datagrams: &[&[u8]]) -> Option<usize> {
        match self.socket.send(&[Outgoing { to, datagrams }]) {
            Ok(accepted) => {
                let sent = &datagrams[..accepted.min(datagrams.len())];
                let bytes: usize = sent.iter().map(|datagram| datagram.len()).sum();
                self.system.add(SystemCounter::BytesSent, i64::try_from(bytes).unwrap_or(0));
                Some(accepted)
            }
            Err(error) => {
                let to = to.or(match self.destinations {
                    Destinations::Connected { address } => address,
                    _ => None,
                });
                self.error.get_or_insert_with(|| send_error(to, &error));
                None
            }
        }
    }
}

impl SendTransport {
    /// Sends to at most [`DESTINATIONS_PER_CALL`] destinations. First sends everything in one call,
    /// which stops at the first datagram that the socket does not accept. Then sends the rest to
    /// each destination that did not get all datagrams. Returns the number of datagrams that every
    /// destination got; destinations with an error do not count.
    fn send_to_all(&mut self, addresses: &[Option<SocketAddr>], datagrams: &[&[u8]]) -> usize {
        let empty = Outgoing { to: None, datagrams: &[] };
        let mut batch = [empty; DESTINATIONS_PER_CALL];
        for (outgoing, &to) in batch.iter_mut().zip(addresses) {
            *outgoing = Outgoing { to, datagrams };
        }
        // For a single destination, and after an error, the loop below sends everything.
        let mut sent = match addresses {
            [_] => 0,
            _ => self.socket.send(&batch[..addresses.len()]).unwrap_or(0),
        };
        self.count_bytes_to_all(sent, datagrams);
        let mut accepted_min = datagrams.len();
        for &to in addresses {
            // `sent` counts the datagrams to this destination and to those after it.
            let done = sent.min(datagrams.len());
            sent -= done;
            if done < datagrams.len()
                && let Some(more) = self.send_to(to, &datagrams[done..])
            {
                accepted_min = accepted_min.min(done + more);
            }
        }
        accepted_min
    }

    /// Counts the bytes of `sent` datagrams. Each destination gets all of `datagrams` before the
    /// next destination gets its first one. `sent` is the total for all destinations, so it may
    /// exceed `datagrams.len()`.
    fn count_bytes_to_all(&self, sent: usize, datagrams: &[&[u8]]) {
        if sent == 0 {
            return;
        }
        let length = |part: &[&[u8]]| part.iter().map(|datagram| datagram.len()).sum::<usize>();
        let (rounds, rest) = (sent / datagrams.len(), sent % datagrams.len());
        let bytes = rounds * length(datagrams) + length(&datagrams[..rest]);
        self.system.add(SystemCounter::BytesSent, i64::try_from(bytes).unwrap_or(0));
    }
}

impl DatagramSender for SendTransport {
    fn send(&mut self, datagrams: &[&[u8]]) -> usize {
        // Moves `time_stamps` out during the call, because `send_unchanged` borrows all of `self`.
        let Some(mut time_stamps) = self.time_stamps.take() else {
            return self.send_unchanged(datagrams);
        };
        let accepted = time_stamps.stamp(datagrams, |stamped| self.send_unchanged(stamped));
        self.time_stamps = Some(time_stamps);
        accepted
    }
}

impl SendTransport {
    /// Sends the datagrams without adding time stamps. For a multi-destination channel, returns the
    /// number of datagrams that every destination got. Destinations with an error do not count, so
    /// that they do not hold up the others. For other channels, an error means that no datagram was
    /// accepted. Without any destination, the datagrams are dropped and count as accepted.
    fn send_unchanged(&mut self, datagrams: &[&[u8]]) -> usize {
        match &self.destinations {
            Destinations::Connected { .. } => self.send_to(None, datagrams).unwrap_or(0),
            &Destinations::Requester { address: Some(address) } => {
                self.send_to(Some(address), datagrams).unwrap_or(0)
            }
            Destinations::Requester { address: None } => datagrams.len(),
            Destinations::Manual(_) | Destinations::Dynamic(_) => {
                let mut addresses = [None; DESTINATIONS_PER_CALL];
                let (mut first, mut accepted) = (0, datagrams.len());
                while let Some(remaining) =
                    self.destinations.list().and_then(|list| list.get(first..))
                    && !remaining.is_empty()
                {
                    let batch = &remaining[..remaining.len().min(DESTINATIONS_PER_CALL)];
                    first += batch.len();
                    // Leaves out destinations whose host names are unknown.
                    let resolved = batch.iter().filter_map(|destination| destination.address);
                    let count = resolved.clone().count();
                    for (slot, address) in addresses.iter_mut().zip(resolved) {
                        *slot = Some(address);
                    }
                    if count > 0 {
                        accepted = accepted.min(self.send_to_all(&addresses[..count], datagrams));
                    }
                }
                accepted
            }
        }
    }
}

fn send_error(to: Option<SocketAddr>, error: &std::io::Error) -> String {
    match to {
        Some(to) => format!("cannot send to {to}: {error}"),
        None => format!("cannot send: {error}"),
    }
}

/// See [`SendEndpoint::add_publication`].
const RECONNECT_SILENCE: Nanos = Nanos::from_millis(500);

/// A send endpoint, which the sender agent owns.
pub(crate) struct SendEndpoint {
    pub(crate) id: EndpointId,
    transport: SendTransport,
    /// The socket that receives status messages and NAKs of a multicast channel. Other channels
    /// receive them on the socket that sends the data.
    control: Option<Box<dyn Socket>>,
    pub(crate) publications: Vec<SenderPublication>,
    /// Number of destinations, for tools. Only channels with several destinations have this
    /// counter.
    destination_counter: Option<Counter>,
    /// The channel's `endpoint=` if its host is a name, whose address may change.
    name: Option<String>,
    /// When the last valid status message arrived, or `name` was last resolved. If neither has
    /// happened, when the first publication was added.
    last_status: Option<Nanos>,
    /// The value of [`Socket::refused_segments`] at the last call of `on_timer`: how often the
    /// local kernel has refused a send with UDP segmentation offload. The system counter
    /// `ShortSends` includes these refusals.
    refused_segments: u64,
    /// Datagrams that the receiver's host has refused.
    refusals: Refusals,
    /// Index of the publication that sends first in the next pass. It may exceed the number of
    /// publications, and is then used modulo that number.
    next_publication: usize,
    /// Datagrams of the current poll; empty between polls. The vector is a field only so that its
    /// allocation is reused.
    inbox: Vec<CopiedDatagram>,
    system: SystemCounters,
}

impl SendEndpoint {
    /// `sockets` holds the socket that sends, and the socket for [`SendEndpoint::control`].
    pub(crate) fn new(
        id: EndpointId,
        sockets: (Box<dyn Socket>, Option<Box<dyn Socket>>),
        destinations: Destinations,
        destination_counter: Option<Counter>,
        name: Option<String>,
        system: SystemCounters,
    ) -> Self {
        let transport = SendTransport {
            socket: sockets.0,
            destinations,
            system: system.clone(),
            error: None,
            time_stamps: None,
        };
        Self {
            id,
            transport,
            control: sockets.1,
            publications: Vec::new(),
            destination_counter,
            name,
            last_status: None,
            refused_segments: 0,
            refusals: Refusals::default(),
            next_publication: 0,
            inbox: Vec::new(),
            system,
        }
    }

    /// Writes the time of sending into each message, at this offset.
    pub(crate) fn with_time_stamps(mut self, offset: Option<TimestampOffset>) -> Self {
        self.transport.time_stamps = TimeStamps::new(offset, None);
        self
    }

    /// Returns a publication and the transport for its datagrams. On a response channel, sets the
    /// transport's destination to the requester of this publication.
    fn output(&mut self, index: usize) -> (&mut SenderPublication, &mut SendTransport) {
        let publication = &mut self.publications[index];
        if let Destinations::Requester { address } = &mut self.transport.destinations {
            *address = publication.requester;
        }
        if publication.audience.is_some() {
            self.transport.socket.restrict(publication.audience.as_ref());
        }
        (publication, &mut self.transport)
    }

    /// Lets every publication send, starting with a different one in each pass. `setups_left` is
    /// the number of setups that publications without a receiver may still send in this pass. Once
    /// it is zero, these publications wait, and the next pass starts with the first of them.
    /// Returns the number of data bytes sent.
    pub(crate) fn send(&mut self, setups_left: &mut u32, time: Now) -> usize {
        if let Some(time_stamps) = &mut self.transport.time_stamps {
            time_stamps.set_time(time.epoch);
        }
        let now = time.mono;
        let count = self.publications.len();
        let (mut sent, mut first_skipped) = (0, None);
        let first = self.next_publication.checked_rem(count).unwrap_or(0);
        for index in (first..count).chain(0..first) {
            if self.publications[index].is_idle(now) {
                continue;
            }
            if self.publications[index].has_only_setup_to_send(now) {
                let Some(left) = setups_left.checked_sub(1) else {
                    first_skipped.get_or_insert(index);
                    continue;
                };
                *setups_left = left;
            }
            let (publication, transport) = self.output(index);
            sent += publication.send(transport, now);
        }
        self.next_publication =
            first_skipped.unwrap_or_else(|| self.next_publication.wrapping_add(1));
        sent
    }

    /// Called when the driver ends: see [`SenderPublication::announce_end`].
    pub(crate) fn announce_ends(&mut self, now: Nanos) {
        for index in 0..self.publications.len() {
            let (publication, transport) = self.output(index);
            publication.announce_end(transport, now);
        }
    }

    /// Handles datagrams from receivers, except those that `loss` drops. Returns how many were
    /// handled.
    ///
    /// Copies the datagrams first: the answer to a NAK is sent at once, and the socket cannot send
    /// while it passes on received datagrams.
    pub(crate) fn poll(
        &mut self,
        mut loss: Option<&mut LossGenerators>,
        events: &mut Outbox<ConductorEvent>,
        now: Nanos,
    ) -> usize {
        let mut inbox = std::mem::take(&mut self.inbox);
        let socket = self.control.as_mut().unwrap_or(&mut self.transport.socket);
        let system = &self.system;
        let limit = datagrams_per_poll(RECEIVE_BATCH, self.publications.len());
        let received = socket.receive_identified(limit, &mut |datagram, sender| {
            if loss.as_mut().is_some_and(|loss| loss.should_drop(datagram.bytes)) {
                return Ok(());
            }
            feedback::check_sender(&self.publications, datagram.bytes, sender)?;
            match CopiedDatagram::new(datagram.source, datagram.bytes) {
                Some(copy) => inbox.push(copy),
                None => system.increment(SystemCounter::InvalidPackets),
            }
            Ok(())
        });
        if let Err(error) = received {
            events.offer(ConductorEvent::Error(format!("cannot receive status messages: {error}")));
        }
        let count = inbox.len();
        let mut handler = DatagramHandler { endpoint: self, events, now };
        for datagram in inbox.drain(..) {
            handler.on_datagram(datagram.source, &datagram.bytes[..datagram.length]);
        }
        self.inbox = inbox;
        count + usize::from(self.report_refusals())
    }

    /// If the receiver's host refuses datagrams, counts that for each publication that has a
    /// receiver. Returns whether there was something to report.
    fn report_refusals(&mut self) -> bool {
        let Destinations::Connected { address: Some(_) } = self.transport.destinations else {
            return false;
        };
        if !self.refusals.on_count(self.transport.socket.refused_datagrams()) {
            return false;
        }
        let shared = self.publications.iter().map(|publication| &publication.shared);
        shared.filter(|it| it.has_receivers()).for_each(|it| it.log.count_refusal());
        true
    }

    /// Removes dynamic destinations whose receivers have been silent for [`DESTINATION_TIMEOUT`].
    /// For other silent receivers, requests a new lookup of their host names if `checks_names` is
    /// set. Also reports send errors to the conductor.
    pub(crate) fn on_timer(
        &mut self,
        checks_names: bool,
        events: &mut Outbox<ConductorEvent>,
        now: Nanos,
    ) {
        if self.transport.destinations.on_timer(now) {
            self.update_destination_counter();
        }
        if let Some(error) = self.transport.error.take() {
            self.system.increment(SystemCounter::ShortSends);
            events.offer(ConductorEvent::Error(error));
        }
        let refused = self.transport.socket.refused_segments();
        if refused > self.refused_segments {
            let more = i64::try_from(refused - self.refused_segments).unwrap_or(i64::MAX);
            self.system.add(SystemCounter::ShortSends, more);
            self.refused_segments = refused;
        }
        if !checks_names {
            return;
        }
        let is_silent = |last: Nanos| now - last > DESTINATION_TIMEOUT;
        let endpoint = self.id;
        let last_status = *self.last_status.get_or_insert(now);
        if let (Some(name), true) = (&self.name, is_silent(last_status)) {
            events.offer(ConductorEvent::Reresolve { endpoint, name: name.clone() });
        }
        for destination in self.transport.destinations.list().unwrap_or_default() {
            let is_due = destination.address.is_none() || is_silent(destination.last_activity);
            if let (Some(name), true) = (&destination.name, is_due) {
                events.offer(ConductorEvent::Reresolve { endpoint, name: name.clone() });
            }
        }
    }

    /// Whether [`SendEndpoint::on_timer`] has to be called at a regular interval, and not only at
    /// [`SendEndpoint::next_deadline`]: to report an error, or to look up the host name of a silent
    /// receiver again.
    pub(crate) fn has_timers(&self) -> bool {
        let destinations = self.transport.destinations.list().unwrap_or_default();
        self.transport.error.is_some()
            || self.name.is_some()
            || destinations.iter().any(|destination| destination.name.is_some())
    }

    /// When a publication has to act without new input, or a dynamic destination times out.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let publications = self.publications.iter().map(SenderPublication::next_deadline);
        publications.fold(self.transport.destinations.next_deadline(), Nanos::min)
    }

    /// Whether the endpoint has one publication, which needs only a rare heartbeat.
    pub(crate) fn is_silent(&self, now: Nanos) -> bool {
        matches!(&self.publications[..], [publication] if publication.is_silent(now))
    }

    /// See [`SenderPublication::fall_asleep`]. On success, the socket is dormant.
    pub(crate) fn fall_asleep(&mut self, now: Nanos) -> Option<(Sleep, CounterReader)> {
        let [publication] = &self.publications[..] else { return None };
        publication.fall_asleep(now).filter(|_| self.transport.socket.set_dormant(true))
    }

    pub(crate) fn wake(&mut self) {
        self.transport.socket.set_dormant(false);
    }

    /// A connected socket keeps its source address when the host gets another one. So a socket
    /// whose receiver is silent is connected again, or the new publication would fail too.
    pub(crate) fn add_publication(&mut self, publication: SenderPublication, now: Nanos) {
        if let Destinations::Connected { address: Some(address) } = self.transport.destinations
            && !address.ip().is_multicast()
            && now - *self.last_status.get_or_insert(now) >= RECONNECT_SILENCE
            && let Err(error) = self.transport.socket.connect(address)
        {
            self.transport.error = Some(format!("cannot connect to {address}: {error}"));
        }
        self.publications.push(publication);
    }

    pub(crate) fn add_destination(&mut self, destination: Destination, now: Nanos) {
        self.transport.destinations.add(destination, now);
        self.publications.iter_mut().for_each(SenderPublication::on_destination_added);
        self.update_destination_counter();
    }

    pub(crate) fn remove_destination(&mut self, key: &DestinationKey) {
        self.transport.destinations.remove(|destination| destination.has_key(key));
        self.update_destination_counter();
    }

    /// The host name `name`, with its port, now resolves to `address`.
    pub(crate) fn on_resolved(&mut self, name: &str, address: SocketAddr, now: Nanos) {
        let mut has_changed = self.transport.destinations.on_resolved(name, address, now);
        if self.name.as_deref() == Some(name) {
            // Receivers at this address get time to answer before the next lookup.
            self.last_status = Some(now);
            match &mut self.transport.destinations {
                Destinations::Connected { address: connected } => {
                    has_changed |= connected.replace(address) != Some(address);
                    if let Err(error) = self.transport.socket.connect(address) {
                        self.transport.error =
                            Some(format!("cannot connect to {address}: {error}"));
                    }
                }
                Destinations::Requester { .. }
                | Destinations::Manual(_)
                | Destinations::Dynamic(_) => {}
            }
        }
        if has_changed {
            self.system.increment(SystemCounter::ResolutionChanges);
        }
    }

    /// Stores the number of destinations in their counter.
    fn update_destination_counter(&mut self) {
        if let (Some(counter), Some(list)) =
            (&mut self.destination_counter, self.transport.destinations.list())
        {
            counter.set_release(i64::try_from(list.len()).unwrap_or(i64::MAX));
        }
    }
}

/// Longest frame that a receiver sends: an error frame with the longest text.
const FRAME_LENGTH_MAX: usize = frame::ERROR_HEADER_LENGTH + frame::ERROR_TEXT_LENGTH_MAX;

/// A copy of a received datagram.
struct CopiedDatagram {
    source: SocketAddr,
    length: usize,
    bytes: [u8; FRAME_LENGTH_MAX],
}

impl CopiedDatagram {
    /// Returns `None` if the datagram is longer than any frame that a receiver sends.
    fn new(source: SocketAddr, datagram: &[u8]) -> Option<Self> {
        let mut bytes = [0; FRAME_LENGTH_MAX];
        bytes.get_mut(..datagram.len())?.copy_from_slice(datagram);
        Some(Self { source, length: datagram.len(), bytes })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use wire::frame::{ErrorFrame, StatusMessage};

    use memory::buffer::AtomicBuffer;
    use memory::counters::CountersManager;
    use memory::log::LogBuffer;
    use memory::region::Region;
    use runtime::network::SocketOptions;
    use wire::counters::{CounterTypeId, METADATA_LENGTH, VALUE_LENGTH};
    use wire::log::{LogDescription, file_length};
    use wire::position::{SessionId, StreamId, TermId};

    use super::*;
    use crate::config::FlowConfig;
    use crate::queue::{Inbox, queue};
    use crate::sender::flow::FlowControl;
    use crate::sender::publication::{SenderCounters, SenderSettings};
    use crate::sender::retransmit::Retransmits;
    use crate::shared::{PublicationShared, StreamShape};

    const TERM_LENGTH: i32 = 65_536;
    const MTU: i32 = 1408;

    /// A publication with the session id 0 and the stream id 0.
    fn publication(system: &SystemCounters) -> SenderPublication {
        let buffer = |length| AtomicBuffer::new(Region::heap(length));
        let mut manager =
            CountersManager::new(buffer(4 * METADATA_LENGTH), buffer(4 * VALUE_LENGTH), 0);
        let mut counter = || manager.allocate(CounterTypeId(1), b"", "counter", 0).unwrap();
        let counters = SenderCounters {
            position: counter(),
            limit: counter(),
            back_pressure: counter(),
            naks: counter(),
            receivers: None,
        };
        let description = LogDescription {
            mtu_length: MTU,
            term_length: TERM_LENGTH,
            page_size: 4096,
            ..LogDescription::default()
        };
        let region = Region::heap(usize::try_from(file_length(TERM_LENGTH, 4096)).unwrap());
        let log = LogBuffer::create(region, &description, TermId(0), 0).unwrap();
        let shape = StreamShape {
            session: SessionId(0),
            stream: StreamId(0),
            initial_term_id: TermId(0),
            term_length: TERM_LENGTH,
            mtu: MTU,
        };
        let position = counters.position.reader();
        let must_update_all = Arc::new(AtomicBool::new(false));
        let shared = PublicationShared::new(1, shape, log, position, false, must_update_all);
        let settings = SenderSettings {
            may_be_quiet: false,
            may_sleep: false,
            has_setup_backoff: false,
            signals_end: true,
            is_group: false,
            is_unicast: true,
            wants_response_setup: false,
            notifies_when_connected: false,
            ttl: 0,
            connection_timeout: Nanos::from_secs(5),
            batch: 1,
        };
        let flow = FlowControl::unicast(&FlowConfig::default());
        let control = (flow, Retransmits::new(1, false, Nanos(0), Nanos(0)));
        SenderPublication::new(Arc::new(shared), counters, settings, control, system.clone())
    }

    /// An endpoint with one publication.
    fn endpoint(system: &SystemCounters) -> SendEndpoint {
        let mut world = sim::World::new(1);
        let local = SocketAddr::from(([10, 0, 0, 1], 20_000));
        let host = world.add_host("host", &[local.ip()]);
        let process = world.spawn(host, |_| Vec::new());
        let socket = world.ports(process).network.bind(&SocketOptions::at(local)).unwrap();
        let destinations = Destinations::Connected { address: None };
        let id = EndpointId(1);
        let mut endpoint =
            SendEndpoint::new(id, (socket, None), destinations, None, None, system.clone());
        endpoint.publications.push(publication(system));
        endpoint
    }

    /// Takes all events, and returns how many of them report an error of a receiver.
    fn take_reports(
        events: &mut Outbox<ConductorEvent>,
        inbox: &mut Inbox<ConductorEvent>,
    ) -> usize {
        let mut count = 0;
        loop {
            events.flush();
            let Some(event) = inbox.try_recv() else { return count };
            count += usize::from(matches!(event, ConductorEvent::PublicationError(_)));
        }
    }

    #[test]
    fn an_error_frame_dropped_at_a_full_queue_is_reported_when_it_arrives_again() {
        let system = SystemCounters::new(AtomicBuffer::new(Region::heap(1 << 16)));
        let mut endpoint = endpoint(&system);
        let (mut events, mut inbox) = queue(SystemCounter::ConductorProxyFails, &system);
        // Fills the queue to the conductor. The first call of `take_reports` empties it again.
        while events.offer(ConductorEvent::Error(String::new())) {}
        let (status, status_length) =
            StatusMessage { receiver_id: 5, ..StatusMessage::default() }.to_bytes();
        let mut error = [0; FRAME_LENGTH_MAX];
        let frame = ErrorFrame { receiver_id: 5, text: b"no", ..ErrorFrame::default() };
        let error_length = frame.encode(&mut error).unwrap();
        let source = SocketAddr::from(([10, 0, 0, 2], 20_000));
        let mut handler =
            DatagramHandler { endpoint: &mut endpoint, events: &mut events, now: Nanos(0) };
        handler.on_datagram(source, &status[..status_length]);
        handler.on_datagram(source, &error[..error_length]);
        assert_eq!(take_reports(handler.events, &mut inbox), 0);
        handler.on_datagram(source, &error[..error_length]);
        assert_eq!(take_reports(handler.events, &mut inbox), 1);
    }

    #[test]
    fn the_error_of_a_failed_send_names_the_address() {
        let error = std::io::Error::other("no route");
        let to = "10.0.0.1:4000".parse().ok();
        assert_eq!(send_error(to, &error), "cannot send to 10.0.0.1:4000: no route");
        assert_eq!(send_error(None, &error), "cannot send: no route");
    }
}
