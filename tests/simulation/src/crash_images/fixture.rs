//! A simulated host with a driver, an archive whose files are journalled, and an archive client.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use archive_client::{
    ArchiveClient, FromAnswer, NoCredentials, RecordingSignal, RecordingSignalEvent, Request,
    RequestError, SourceLocation,
};
use client::{Client, CounterTypeId, ExclusivePublication, OfferError};
use runtime::{Nanos, Ports};
use sim::{HostId, Journal, World};
use wire::position::{Position, StreamId};

use super::CheckFailure;

/// The archive's directory.
pub(super) const DIRECTORY: &str = "/archive";
/// The stream that is recorded.
pub(super) const STREAM: StreamId = StreamId(1_001);
/// The channel of that stream.
pub(super) const IPC: &str = "aeron:ipc?term-length=64k";
/// Length of a segment file, in bytes.
pub(super) const SEGMENT_LENGTH: i64 = 64 << 10;

/// The driver's directory.
const DRIVER_DIRECTORY: &str = "/dev/shm/aeron";

/// Longest virtual time that [`Fixture::wait_for`] waits.
const WAIT_TIME_MAX: Nanos = Nanos::from_secs(60);

/// The simulated host, and clients of its driver and archive. `Fact` is the type of the facts that
/// become known during a run, such as acknowledged requests.
pub(super) struct Fixture<Fact> {
    pub(super) world: World,
    pub(super) host: HostId,
    ports: Ports,
    client: Client,
    archive: Option<ArchiveClient>,
    signals: Vec<RecordingSignalEvent>,
    pub(super) journal: Journal,
    pub(super) facts: Vec<Fact>,
    /// Number of the next message.
    next_number: u32,
}

/// Archive options of every run. Data is synced before it is acknowledged.
pub(super) fn config(has_checksums: bool) -> archive::Config {
    let mut config = archive::Config::default();
    config.storage.switch_off_protection();
    config.storage.directory = PathBuf::from(DIRECTORY);
    config.storage.segment_file_length = SEGMENT_LENGTH as i32;
    config.storage.file_io_max_length = 64 << 10;
    config.storage.catalog_capacity = 4 << 10;
    config.storage.file_sync_level = archive::config::SyncLevel::Data;
    config.storage.catalog_file_sync_level = archive::config::SyncLevel::Data;
    config.storage.record_checksum = has_checksums.then_some(archive::checksum::Checksum::Crc32c);
    config.storage.wal = Some(has_checksums);
    config.control.channel = "aeron:udp?endpoint=10.0.0.1:8010".to_string();
    config.access.encryption = Some(driver::config::Encryption::Off);
    config
}

impl<Fact> Fixture<Fact> {
    pub(super) fn new(seed: u64, config: &archive::Config) -> Result<Self, CheckFailure> {
        let mut world = World::new(seed);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        let journal = world.watch(host, Path::new(DIRECTORY));
        let mut driver = driver::Config::at(DRIVER_DIRECTORY);
        driver.buffers.counters_values_length = 256 << 10;
        driver.terms.term_length = 64 << 10;
        driver.terms.ipc_term_length = 64 << 10;
        let now = world.now(host);
        let mut launch_error = None;
        world.spawn(host, |ports| match driver::launch(driver, ports, now) {
            Ok(agents) => vec![agents.conductor, agents.sender, agents.receiver],
            Err(error) => {
                launch_error = Some(error.to_string());
                Vec::new()
            }
        });
        let aeron =
            client::Config { directory: PathBuf::from(DRIVER_DIRECTORY), ..Default::default() };
        world.spawn(host, |ports| {
            let authenticator = Box::new(archive::AllowAll);
            match archive::launch(config.clone(), aeron.clone(), authenticator, ports, now) {
                Ok(archive) => vec![Box::new(archive)],
                Err(error) => {
                    launch_error = Some(error.to_string());
                    Vec::new()
                }
            }
        });
        if let Some(error) = launch_error {
            return Err(CheckFailure::in_run(error));
        }
        // The process of the clients. It has no agents, because `step` runs the clients.
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let mut connecting = Client::connect(aeron, &ports, now);
        let client = loop {
            world.run_for(Nanos::from_millis(1));
            let polled = connecting.poll(world.now(host)).map_err(CheckFailure::in_run)?;
            if let Some(client) = polled {
                break client;
            }
        };
        let mut fixture = Self {
            world,
            host,
            ports,
            client,
            archive: None,
            signals: Vec::new(),
            journal,
            facts: Vec::new(),
            next_number: 0,
        };
        fixture.connect()?;
        Ok(fixture)
    }

    fn connect(&mut self) -> Result<(), CheckFailure> {
        let (config, now) = (archive_client::Config::default(), self.world.now(self.host));
        let handle = self.client.handle();
        let connecting = ArchiveClient::connect(config, Box::new(NoCredentials), &handle, now);
        let mut connecting = connecting.map_err(CheckFailure::in_run)?;
        self.wait_for("an archive", |fixture| {
            let now = fixture.world.now(fixture.host);
            fixture.archive = connecting.poll(now).map_err(CheckFailure::in_run)?;
            Ok(fixture.archive.is_some())
        })
    }

    /// Adds a fact, and sets a mark in the journal to record when the fact became known.
    pub(super) fn record_fact(&mut self, fact: Fact) {
        self.facts.push(fact);
        self.journal.mark(self.facts.len());
    }

    fn step(&mut self) -> Result<(), CheckFailure> {
        self.world.run_for(Nanos::from_micros(50));
        let now = self.world.now(self.host);
        let _ = self.client.do_work(now).map_err(CheckFailure::in_run)?;
        if let Some(archive) = &mut self.archive {
            let _ = archive.poll(now).map_err(CheckFailure::in_run)?;
            while let Some(signal) = archive.next_signal() {
                self.signals.push(signal);
            }
            if let Some((_, failure)) = archive.next_failure() {
                return Err(CheckFailure::in_run(failure));
            }
        }
        // Lets the driver and the archive notice what the client has written to shared memory.
        self.world.wake(self.host);
        Ok(())
    }

    pub(super) fn wait_for(
        &mut self,
        awaited: &str,
        mut condition: impl FnMut(&mut Self) -> Result<bool, CheckFailure>,
    ) -> Result<(), CheckFailure> {
        let end = self.world.elapsed() + WAIT_TIME_MAX;
        while !condition(self)? {
            if self.world.elapsed() >= end {
                return Err(CheckFailure::in_run(format!("timed out waiting for {awaited}")));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Sends a request and waits for its answer.
    pub(super) fn request<T: FromAnswer>(
        &mut self,
        request: impl FnOnce(&mut ArchiveClient) -> Request<T>,
    ) -> Result<T, CheckFailure> {
        let archive = self.archive.as_mut().ok_or_else(|| CheckFailure::in_run("no archive"))?;
        let request = request(archive);
        let mut answer: Option<Result<T, RequestError>> = None;
        self.wait_for("an answer", |fixture| {
            answer = fixture.archive.as_mut().and_then(|archive| archive.take(request));
            Ok(answer.is_some())
        })?;
        answer.ok_or_else(|| CheckFailure::in_run("no answer"))?.map_err(CheckFailure::in_run)
    }

    /// Waits for a signal of this kind, and drops the signals before it.
    pub(super) fn await_signal(
        &mut self,
        kind: RecordingSignal,
    ) -> Result<RecordingSignalEvent, CheckFailure> {
        let mut event = None;
        self.wait_for("a signal", |fixture| {
            let at = fixture.signals.iter().position(|signal| signal.signal == kind);
            event = at.and_then(|at| fixture.signals.drain(..=at).next_back());
            Ok(event.is_some())
        })?;
        event.ok_or_else(|| CheckFailure::in_run("no signal"))
    }

    pub(super) fn publication(
        &mut self,
        channel: &str,
        stream: StreamId,
    ) -> Result<ExclusivePublication, CheckFailure> {
        let mut pending = self.client.add_exclusive_publication(channel, stream);
        let mut publication = None;
        self.wait_for("a publication", |_| {
            publication = pending.poll().map_err(CheckFailure::in_run)?;
            Ok(publication.is_some())
        })?;
        publication.ok_or_else(|| CheckFailure::in_run("no publication"))
    }

    /// Adds a publication and starts to record it. Returns it with the id of the recording.
    pub(super) fn record(
        &mut self,
        channel: &str,
        stream: StreamId,
    ) -> Result<(ExclusivePublication, i64), CheckFailure> {
        let publication = self.publication(channel, stream)?;
        let local = SourceLocation::Local;
        self.request(|it| it.start_recording(channel, stream, local, false))?;
        let id = self.await_signal(RecordingSignal::Start)?.recording_id;
        Ok((publication, id))
    }

    /// Publishes `count` messages whose lengths depend on their numbers. Returns the new position.
    pub(super) fn publish(
        &mut self,
        publication: &mut ExclusivePublication,
        count: u32,
    ) -> Result<Position, CheckFailure> {
        for _ in 0..count {
            let number = self.next_number;
            self.next_number += 1;
            // A hash of the number gives a length from 4 to 3,003 bytes.
            let length = 4 + (number.wrapping_mul(2_654_435_761) >> 20) as usize % 3_000;
            // `| 1` keeps the fill byte from being 0, because lost data is read as zeros.
            let mut message = vec![number as u8 | 1; length];
            message[..4].copy_from_slice(&number.to_le_bytes());
            self.wait_for("space in the publication", |_| match publication.offer(&message) {
                Ok(_) => Ok(true),
                Err(OfferError::BackPressured | OfferError::AdminAction) => Ok(false),
                Err(error) => Err(CheckFailure::in_run(error)),
            })?;
        }
        Ok(publication.position())
    }

    /// The position of an active recording, from its counter.
    pub(super) fn recorded(&self, recording_id: i64) -> Option<i64> {
        let mut records = self.client.counters().records();
        // The key of the counter begins with the id of the recording.
        let is_for_recording = |key: &[u8]| key[..8] == recording_id.to_le_bytes();
        let position_type = CounterTypeId(100);
        let counter = records.find(|it| it.type_id == position_type && is_for_recording(&it.key));
        counter.map(|record| record.value)
    }

    pub(super) fn await_recorded(
        &mut self,
        id: i64,
        position: Position,
    ) -> Result<(), CheckFailure> {
        self.wait_for("the recording", |fixture| Ok(fixture.recorded(id) == Some(position.0)))
    }

    /// Closes a publication and returns the stop position of its recording.
    pub(super) fn end_publication(
        &mut self,
        publication: ExclusivePublication,
    ) -> Result<i64, CheckFailure> {
        drop(publication);
        Ok(self.await_signal(RecordingSignal::Stop)?.position)
    }

    pub(super) fn ports(&self) -> &Ports {
        &self.ports
    }
}
