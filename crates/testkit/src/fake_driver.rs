//! A driver for tests of clients. It has `cnc.dat`, responses and log buffers, but no network.

#![allow(missing_docs)] // The names of fields and methods are sufficient.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memory::broadcast::Transmitter;
use memory::buffer::AtomicBuffer;
use memory::counters::{Counter, CountersManager};
use memory::log::LogBuffer;
use memory::region::Region;
use memory::ring::{ReadAction, RingConsumer};
use runtime::files::{Files, Mapping};
use runtime::{Now, Ports};
use wire::cnc::{self, BufferLengths, Header, PackedVersion};
use wire::control::{
    AvailableImage, ClientId, Command, CorrelationId, ErrorCode, Event, PublicationReady, Request,
};
use wire::counters::{ClientHeartbeatKey, CounterId, CounterTypeId, SystemCounter};
use wire::log::LogDescription;
use wire::position::{Position, SessionId, StreamId, TermId};

use crate::client_fixture;

pub const TERM_LENGTH: i32 = 65_536;
pub const MTU: i32 = 1_408;
/// The client liveness timeout that the driver announces in `cnc.dat`.
pub const LIVENESS: runtime::Nanos = runtime::Nanos::from_secs(5);

pub struct FakeDriver {
    pub files: Arc<dyn Files>,
    pub directory: PathBuf,
    /// The commands of clients.
    pub ring: RingConsumer,
    /// The responses and events for clients.
    pub events: Transmitter,
    pub counters: CountersManager,
    /// The commands received, as text.
    pub commands: Vec<String>,
    /// Whether commands are read but not answered.
    pub is_mute: bool,
    /// The error with which the driver answers the next command; `None`: the command succeeds.
    pub refusal: Option<(ErrorCode, &'static str)>,
    /// The publications, by the correlation id of the command that created each of them.
    pub publications: BTreeMap<CorrelationId, FakePublication>,
    /// Stream and owner of each subscription, by the correlation id of its command.
    pub subscriptions: BTreeMap<CorrelationId, (StreamId, ClientId)>,
    /// The clients that have a heartbeat counter.
    clients: BTreeSet<ClientId>,
    allocated_counters: Vec<Counter>,
    /// The whole `cnc.dat`.
    buffer: AtomicBuffer,
}

pub struct FakePublication {
    pub log: LogBuffer,
    /// The mapped log file. Tests count the references to it.
    pub region: Arc<Region>,
    pub path: String,
    pub stream_id: StreamId,
    pub session_id: SessionId,
    /// The publisher limit: half a term, until the test changes it.
    pub limit: Counter,
    /// The position up to which old terms of the log are zeroed.
    cleaned: Position,
    is_exclusive: bool,
}

/// The header of a `cnc.dat` with these buffer lengths.
pub fn header(lengths: BufferLengths) -> Header {
    Header {
        lengths,
        client_liveness_timeout_ns: LIVENESS.0,
        start_timestamp_ms: 1,
        pid: 1,
        file_page_size: 4096,
    }
}

/// The lengths of the buffers in the `cnc.dat` of a fake driver, in bytes.
pub fn lengths() -> BufferLengths {
    BufferLengths {
        // These two buffers end with a trailer, of 768 and 128 bytes.
        to_driver: 65_536 + 768,
        to_clients: 65_536 + 128,
        counters_metadata: 512 * 1024,
        counters_values: 128 * 1024,
        error_log: 4096,
    }
}

/// Creates a `cnc.dat` whose version is still 0, as a driver does while it starts. Clients wait
/// until the version is set.
pub fn create_cnc(files: &dyn Files, directory: &Path) -> Mapping {
    files.create_directory(directory).unwrap();
    let sections = lengths().sections().unwrap();
    let length = u64::try_from(sections.end()).unwrap().next_multiple_of(4096);
    let mapping = files.create_mapped(&directory.join(cnc::FILE_NAME), length, false).unwrap();
    AtomicBuffer::new(mapping.region().clone()).copy_in(0, &header(lengths()).to_bytes());
    mapping
}

impl FakeDriver {
    /// A driver that is ready and has a fresh heartbeat.
    pub fn launch(ports: &Ports, directory: &Path, now: Now) -> Self {
        let mapping = create_cnc(&*ports.files, directory);
        let buffer = AtomicBuffer::new(mapping.region().clone());
        let sections = lengths().sections().unwrap();
        let part = |section: cnc::Section| buffer.slice(section.offset, section.length);
        let mut ring = RingConsumer::new(part(sections.to_driver)).unwrap();
        // Takes correlation id 0, so that no command gets it: answers to invalid commands carry 0.
        let _ = ring.producer().next_correlation_id();
        ring.set_heartbeat_ms(now.epoch_millis());
        let (metadata, values) = (part(sections.counters_metadata), part(sections.counters_values));
        let mut counters = CountersManager::new(metadata, values, 1000);
        let mut allocated_counters = Vec::new();
        for id in 0..=SystemCounter::ControlProtocolVersion.id() {
            allocated_counters
                .push(counters.allocate(CounterTypeId::SYSTEM, &[], "system", 0).unwrap());
            assert_eq!(allocated_counters.last().unwrap().id(), CounterId(id));
        }
        // The last of these counters contains the version of the control protocol.
        allocated_counters
            .last_mut()
            .unwrap()
            .set_release(i64::from(PackedVersion::new(1, 0, 0).0));
        buffer.store_i32_release(cnc::VERSION_OFFSET, cnc::VERSION.0);
        Self {
            files: ports.files.clone(),
            directory: directory.to_path_buf(),
            ring,
            events: Transmitter::new(part(sections.to_clients)).unwrap(),
            counters,
            commands: Vec::new(),
            is_mute: false,
            refusal: None,
            publications: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            clients: BTreeSet::new(),
            allocated_counters,
            buffer,
        }
    }

    /// Changes the version of `cnc.dat`.
    pub fn set_version(&self, version: PackedVersion) {
        self.buffer.store_i32_release(cnc::VERSION_OFFSET, version.0);
    }

    /// Changes the version of the control protocol, which clients read from a system counter.
    pub fn set_protocol_version(&mut self, version: PackedVersion) {
        let last = SystemCounter::ControlProtocolVersion.id();
        self.allocated_counters[usize::try_from(last).unwrap()].set_release(i64::from(version.0));
    }

    pub fn send(&mut self, event: &Event<'_>) {
        let mut body = vec![0; event.encoded_length()];
        event.encode(&mut body).unwrap();
        self.events.transmit(event.type_id(), &body).unwrap();
    }

    /// Updates the heartbeat and answers the commands received.
    pub fn step(&mut self, now: Now) {
        self.ring.set_heartbeat_ms(now.epoch_millis());
        let mut received = Vec::new();
        let on_command = |type_id: i32, body: &[u8]| {
            received.push((type_id, body.to_vec()));
            ReadAction::Continue
        };
        self.ring.read(100, on_command).unwrap();
        for (type_id, body) in received {
            let command = Command::decode(type_id, &body).unwrap();
            self.commands.push(format!("{:?}", command.request));
            if !self.is_mute {
                self.answer(&command);
            }
        }
    }

    fn answer(&mut self, command: &Command<'_>) {
        let id = command.correlation_id;
        if let Some((code, text)) = self.refusal.take() {
            return self.send(&Event::Error { offending: id, code, text });
        }
        match command.request {
            Request::AddPublication { stream_id, .. } => {
                self.add_heartbeat_counter(command.client_id);
                self.add_publication(id, stream_id, false);
            }
            Request::AddExclusivePublication { stream_id, .. } => {
                self.add_heartbeat_counter(command.client_id);
                self.add_publication(id, stream_id, true);
            }
            Request::AddSubscription { stream_id, .. } => {
                self.add_heartbeat_counter(command.client_id);
                self.add_subscription(id, stream_id, command.client_id);
            }
            Request::AddCounter { type_id, key, label } => {
                self.add_heartbeat_counter(command.client_id);
                let counter_id = self.add_counter(type_id, key, label, id.0, command.client_id.0);
                self.send(&Event::CounterReady { correlation_id: id, counter_id });
            }
            Request::AddStaticCounter { registration_id, type_id, key, label } => {
                let existing = self.counters.reader().find(type_id, registration_id.0);
                let counter_id = existing.unwrap_or_else(|| {
                    self.add_counter(type_id, key, label, registration_id.0, -1)
                });
                self.send(&Event::StaticCounter { correlation_id: id, counter_id });
            }
            Request::NextAvailableSessionId { .. } => {
                let session_id = SessionId(4711);
                self.send(&Event::NextAvailableSessionId { correlation_id: id, session_id });
            }
            Request::ClientKeepalive | Request::ClientClose => {}
            _ => self.send(&Event::OperationSucceeded { correlation_id: id }),
        }
    }

    /// `owner_id` is the id of a client; -1 for a counter that belongs to no client.
    pub fn add_counter(
        &mut self,
        type_id: CounterTypeId,
        key: &[u8],
        label: &str,
        registration_id: i64,
        owner_id: i64,
    ) -> CounterId {
        let mut counter = self.counters.allocate(type_id, key, label, 0).unwrap();
        counter.identify(registration_id, owner_id, 0);
        self.allocated_counters.push(counter);
        self.allocated_counters.last().unwrap().id()
    }

    /// Allocates the heartbeat counter of a new client.
    fn add_heartbeat_counter(&mut self, client_id: ClientId) {
        if self.clients.insert(client_id) {
            let key = ClientHeartbeatKey { client_id: client_id.0 }.encode();
            let kind = CounterTypeId::CLIENT_HEARTBEAT;
            let label = format!("client-heartbeat: id={}", client_id.0);
            self.add_counter(kind, key.as_bytes(), &label, client_id.0, client_id.0);
        }
    }

    /// The heartbeat counter of a client, if there is one.
    pub fn heartbeat_of(&self, client_id: ClientId) -> Option<CounterId> {
        self.counters.reader().find(CounterTypeId::CLIENT_HEARTBEAT, client_id.0)
    }

    /// Creates a log buffer. Also returns its file, mapped, and the path of the file.
    fn make_log(&mut self, id: CorrelationId, stream_id: StreamId) -> (LogBuffer, Mapping, String) {
        let directory = self.directory.join("publications");
        self.files.create_directory(&directory).unwrap();
        let path = directory.join(format!("{}.logbuffer", id.0));
        let length = wire::log::file_length(TERM_LENGTH, 4096);
        let mapping = self.files.create_mapped(&path, length, false).unwrap();
        let description = LogDescription {
            correlation_id: id.0,
            initial_term_id: TermId(7),
            session_id: SessionId(i32::try_from(id.0).unwrap()),
            stream_id,
            mtu_length: MTU,
            term_length: TERM_LENGTH,
            page_size: 4096,
            ..LogDescription::default()
        };
        let log = LogBuffer::create(mapping.region().clone(), &description, TermId(7), 0).unwrap();
        log.set_end_of_stream_position(Position(i64::MAX));
        (log, mapping, path.to_str().unwrap().to_string())
    }

    fn add_publication(&mut self, id: CorrelationId, stream_id: StreamId, is_exclusive: bool) {
        let shared = self
            .publications
            .iter()
            .find(|(_, publication)| {
                !is_exclusive && !publication.is_exclusive && publication.stream_id == stream_id
            })
            .map(|(original, _)| *original);
        let original = shared.unwrap_or_else(|| {
            self.make_publication(id, stream_id, is_exclusive);
            id
        });
        let publication = &self.publications[&original];
        let path = publication.path.clone();
        let ready = PublicationReady {
            correlation_id: id,
            registration_id: original,
            session_id: publication.session_id,
            stream_id,
            publisher_limit_id: publication.limit.id(),
            channel_status_id: CounterId::NONE,
            log_file: &path,
        };
        self.send(&match is_exclusive {
            true => Event::ExclusivePublicationReady(ready),
            false => Event::PublicationReady(ready),
        });
        if shared.is_none() {
            self.link_all(original);
        }
    }

    fn make_publication(&mut self, id: CorrelationId, stream_id: StreamId, is_exclusive: bool) {
        let (log, mapping, path) = self.make_log(id, stream_id);
        let kind = CounterTypeId::PUBLISHER_LIMIT;
        let mut limit = self.counters.allocate(kind, &[], "pub-lmt", 0).unwrap();
        limit.set_release(i64::from(TERM_LENGTH) / 2);
        let session_id = log.description().session_id;
        let region = mapping.region().clone();
        let publication = FakePublication {
            log,
            region,
            path,
            stream_id,
            session_id,
            limit,
            cleaned: Position(0),
            is_exclusive,
        };
        self.publications.insert(id, publication);
    }

    /// Links a new publication with all subscriptions to its stream.
    fn link_all(&mut self, publication: CorrelationId) {
        let stream_id = self.publications[&publication].stream_id;
        let subscriptions: Vec<_> =
            self.subscriptions.iter().map(|(id, subscription)| (*id, subscription.0)).collect();
        for (subscription, _) in subscriptions.into_iter().filter(|entry| entry.1 == stream_id) {
            self.link(publication, subscription);
        }
    }

    fn add_subscription(&mut self, id: CorrelationId, stream_id: StreamId, client_id: ClientId) {
        let channel_status_id = CounterId::NONE;
        self.send(&Event::SubscriptionReady { correlation_id: id, channel_status_id });
        self.subscriptions.insert(id, (stream_id, client_id));
        let publications: Vec<_> = self
            .publications
            .iter()
            .filter(|(_, publication)| publication.stream_id == stream_id)
            .map(|(id, _)| *id)
            .collect();
        for publication in publications {
            self.link(publication, id);
        }
    }

    /// Adds a subscription to a publication of this host, at the publication's current position,
    /// and reports the new image to the client.
    pub fn link(&mut self, publication: CorrelationId, subscription: CorrelationId) {
        let published = &self.publications[&publication];
        let kind = CounterTypeId::SUBSCRIBER_POSITION;
        let mut position = self.counters.allocate(kind, &[], "sub-pos", 0).unwrap();
        position.set_release(published.log.producer_position().0);
        position.identify(subscription.0, 0, publication.0);
        published.log.set_connected(true);
        let path = published.path.clone();
        let image = AvailableImage {
            image: publication,
            session_id: published.session_id,
            stream_id: published.stream_id,
            subscription,
            subscriber_position_id: position.id(),
            log_file: &path,
            source_identity: "aeron:ipc",
        };
        self.allocated_counters.push(position);
        self.send(&Event::AvailableImage(image));
    }

    /// Reports to the client that a subscription has lost the image of a publication. The event
    /// always names the channel and the stream id of [`client_fixture`].
    pub fn unlink(&mut self, publication: CorrelationId, subscription: CorrelationId) {
        self.send(&Event::UnavailableImage {
            image: publication,
            subscription,
            stream_id: client_fixture::STREAM,
            channel: client_fixture::CHANNEL,
        });
    }

    /// Zeroes the parts of the logs that are more than one term length behind the publishers, as a
    /// driver does before a term buffer is used again.
    pub fn clean(&mut self) {
        for publication in self.publications.values_mut() {
            let target = Position(publication.log.producer_position().0 - i64::from(TERM_LENGTH));
            publication.cleaned = publication.log.clean(publication.cleaned, target, usize::MAX);
        }
    }

    /// The value of a counter as the driver sees it.
    pub fn value(&self, id: CounterId) -> i64 {
        self.counters.reader().reader(id).unwrap().get()
    }
}
