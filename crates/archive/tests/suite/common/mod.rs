//! Fixture for tests of the archive: media drivers, archives and clients on simulated hosts.

// Each test file uses only some of these items, and test helpers may panic.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used)]

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use archive_client::{
    ArchiveClient, ConnectError, Credentials, FromAnswer, NoCredentials, RecordingSignal,
    RecordingSignalEvent, ReplayLength, ReplayParameters, Request, RequestError, SourceLocation,
};
use client::{Client, CounterTypeId, ExclusivePublication, FragmentAssembler, OfferError};
use coracle_archive::{AllowAll, Authenticator, Config};
use fixtures::simulated::{
    archive_config, client_config, connect_in_new_process, start_archive, start_driver,
};
use runtime::{Nanos, Ports};
use sim::{HostId, ProcessId, World, WorldOptions};
use wire::position::{Position, StreamId};

pub const STREAM: StreamId = StreamId(1_001);
pub const IPC: &str = "aeron:ipc?term-length=64k";
/// The archive directory on each host.
pub const DIRECTORY: &str = "/archive";

/// A host with a driver, an archive, and a client that is connected to both.
pub struct Site {
    pub host: HostId,
    pub driver: ProcessId,
    pub archive: ProcessId,
    pub client: Client,
    /// The client's session with an archive, usually with the archive on the same host.
    pub requester: Option<ArchiveClient>,
    /// All signals that `requester` has received, until the test clears them.
    pub signals: Vec<RecordingSignalEvent>,
    /// Failures of recordings, replays and replications after their start.
    pub failures: Vec<String>,
    /// The ports of the client's process.
    pub ports: Ports,
    /// The driver's directory.
    aeron: PathBuf,
    /// The archive's options.
    config: Config,
}

/// The simulated hosts.
pub struct Fixture {
    pub world: World,
    pub sites: Vec<Site>,
    /// Number of drivers started so far. Each gets a directory with its number.
    starts: usize,
}

impl Fixture {
    /// Starts `count` sites and connects each client to the archive on its host. `tune` changes the
    /// options of the archives.
    pub fn new(seed: u64, count: u8, tune: impl Fn(&mut Config)) -> Self {
        let world = World::with_options(seed, WorldOptions::drawn(seed));
        let mut fixture = Self { world, sites: Vec::new(), starts: 0 };
        for number in 1..=count {
            let address = IpAddr::from([10, 0, 0, number]);
            let host = fixture.world.add_host(&format!("host{number}"), &[address]);
            let mut config = archive_config(address);
            tune(&mut config);
            let site = fixture.start(host, config, Box::new(AllowAll));
            fixture.sites.push(site);
        }
        for site in 0..count.into() {
            fixture.connect(site);
        }
        fixture
    }

    /// Starts driver, archive and client on a host, in a new driver directory. The client is
    /// connected only to the driver.
    fn start(
        &mut self,
        host: HostId,
        config: Config,
        authenticator: Box<dyn Authenticator>,
    ) -> Site {
        self.starts += 1;
        let aeron = PathBuf::from(format!("/dev/shm/aeron-{}", self.starts));
        let driver = self.spawn_driver(host, &aeron);
        let (world, aeron_config) = (&mut self.world, client_config(&aeron));
        let archive =
            start_archive(world, host, config.clone(), aeron_config.clone(), authenticator);
        let (process, client) = connect_in_new_process(world, host, aeron_config);
        let ports = world.ports(process);
        let (signals, failures) = (Vec::new(), Vec::new());
        Site {
            host,
            driver,
            archive,
            client,
            requester: None,
            signals,
            failures,
            ports,
            aeron,
            config,
        }
    }

    fn spawn_driver(&mut self, host: HostId, aeron: &Path) -> ProcessId {
        let mut config = driver::Config::small(aeron);
        // While another site starts, this site's client is not polled. The longer buffer has room
        // for the driver's messages in this time. Its trailer takes 128 bytes.
        config.buffers.to_clients_length = (256 << 10) + 128;
        start_driver(&mut self.world, host, config)
    }

    /// Kills the archive, and starts another one with the same directory and driver.
    pub fn restart_archive(&mut self, site: usize) {
        self.world.kill(self.sites[site].archive);
        self.sites[site].requester = None;
        let (host, aeron_config) = (self.sites[site].host, client_config(&self.sites[site].aeron));
        let config = self.sites[site].config.clone();
        // The driver removes the counters of the killed archive after the client liveness timeout,
        // which is 10 s. Until then, tests could read them instead of the new archive's counters.
        self.run(Nanos::from_secs(15));
        self.sites[site].archive =
            start_archive(&mut self.world, host, config, aeron_config, Box::new(AllowAll));
        self.connect(site);
    }

    /// Starts everything on a host again, after its power was cut.
    pub fn restart_host(&mut self, site: usize) {
        let old = &self.sites[site];
        let (host, config) = (old.host, old.config.clone());
        let new = self.start(host, config, Box::new(AllowAll));
        self.sites[site] = new;
        self.connect(site);
    }

    /// Starts everything on a host again with other options. Its processes must have ended before.
    pub fn restart_with(&mut self, site: usize, tune: impl Fn(&mut Config)) {
        let mut config = self.sites[site].config.clone();
        tune(&mut config);
        let new = self.start(self.sites[site].host, config, Box::new(AllowAll));
        self.sites[site] = new;
        self.connect(site);
    }

    /// Stops archive and driver, and starts new ones. The new archive uses `authenticator`, and no
    /// client is connected to it yet.
    pub fn replace_archive(&mut self, site: usize, authenticator: Box<dyn Authenticator>) {
        self.world.stop(self.sites[site].archive);
        self.world.stop(self.sites[site].driver);
        self.sites[site].requester = None;
        let (host, config) = (self.sites[site].host, self.sites[site].config.clone());
        self.sites[site] = self.start(host, config, authenticator);
    }

    /// Connects the site's client to its archive.
    pub fn connect(&mut self, site: usize) {
        let requester = self.try_connect(site, Box::new(NoCredentials)).unwrap();
        self.sites[site].requester = Some(requester);
    }

    /// Connects the site's client to the archive with the control channel `control`, which may be
    /// on another site. The archive responds on the channel `response`.
    pub fn connect_over(&mut self, site: usize, control: &str, response: &str) {
        let config = archive_client::Config {
            control_channel: control.to_string(),
            response_channel: response.to_string(),
            ..Default::default()
        };
        let requester = self.try_connect_with(site, config, Box::new(NoCredentials)).unwrap();
        self.sites[site].requester = Some(requester);
    }

    /// Like `connect`, but with credentials, which the archive may refuse. Returns the session
    /// instead of storing it in the site.
    pub fn try_connect(
        &mut self,
        site: usize,
        credentials: Box<dyn Credentials>,
    ) -> Result<ArchiveClient, ConnectError> {
        self.try_connect_with(site, archive_client::Config::default(), credentials)
    }

    fn try_connect_with(
        &mut self,
        site: usize,
        config: archive_client::Config,
        credentials: Box<dyn Credentials>,
    ) -> Result<ArchiveClient, ConnectError> {
        let client_site = &self.sites[site];
        let now = self.world.now(client_site.host);
        let mut connecting =
            ArchiveClient::connect(config, credentials, &client_site.client.handle(), now).unwrap();
        loop {
            self.step();
            let now = self.world.now(self.sites[site].host);
            if let Some(requester) = connecting.poll(now)? {
                return Ok(requester);
            }
        }
    }

    /// Advances the simulated time by 100 us and polls all clients.
    pub fn step(&mut self) {
        self.world.run_for(Nanos::from_micros(100));
        for site in &mut self.sites {
            let now = self.world.now(site.host);
            let _ = site.client.do_work(now).unwrap();
            if let Some(requester) = &mut site.requester {
                let _ = requester.poll(now);
                while let Some(signal) = requester.next_signal() {
                    site.signals.push(signal);
                }
                while let Some((_, failure)) = requester.next_failure() {
                    site.failures.push(failure.to_string());
                }
            }
            self.world.wake(site.host);
        }
    }

    pub fn run(&mut self, span: Nanos) {
        let end = self.world.elapsed() + span;
        while self.world.elapsed() < end {
            self.step();
        }
    }

    /// Runs until `condition` holds. Panics after 30 s of simulated time; `event` describes the
    /// condition in the message.
    pub fn until(&mut self, event: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let end = self.world.elapsed() + Nanos::from_secs(30);
        while !condition(self) {
            assert!(self.world.elapsed() < end, "timed out: {event} (seed {})", self.world.seed());
            self.step();
        }
    }

    pub fn requester(&mut self, site: usize) -> &mut ArchiveClient {
        self.sites[site].requester.as_mut().unwrap()
    }

    /// Sends a request to an archive and waits for the response.
    pub fn request<T: FromAnswer>(
        &mut self,
        site: usize,
        request: impl FnOnce(&mut ArchiveClient) -> Request<T>,
    ) -> Result<T, RequestError> {
        let request = request(self.requester(site));
        // 100 s of simulated time.
        for _ in 0..1_000_000 {
            self.step();
            if let Some(answer) = self.requester(site).take(request) {
                return answer;
            }
        }
        panic!("the archive did not answer");
    }

    /// Adds an exclusive publication.
    pub fn publication(&mut self, site: usize, channel: &str) -> ExclusivePublication {
        let mut pending = self.sites[site].client.add_exclusive_publication(channel, STREAM);
        // 10 s of simulated time.
        for _ in 0..100_000 {
            self.step();
            if let Some(publication) = pending.poll().unwrap() {
                return publication;
            }
        }
        panic!("the publication was not added");
    }

    /// Publishes on `channel` and starts to record it; returns the publication and the recording's
    /// id.
    pub fn record(&mut self, site: usize, channel: &str) -> (ExclusivePublication, i64) {
        let publication = self.publication(site, channel);
        self.request(site, |it| it.start_recording(channel, STREAM, SourceLocation::Local, false))
            .unwrap();
        self.until("recording begins", |fixture| {
            publication.is_connected() && fixture.has_signal(site, RecordingSignal::Start)
        });
        let mut signals = self.sites[site].signals.iter().rev();
        let start = signals.find(|it| it.signal == RecordingSignal::Start).unwrap();
        (publication, start.recording_id)
    }

    pub fn has_signal(&self, site: usize, signal: RecordingSignal) -> bool {
        self.sites[site].signals.iter().any(|it| it.signal == signal)
    }

    /// Names of the files in a directory.
    pub fn file_names(&self, site: usize, directory: &str) -> Vec<String> {
        let listed = self.sites[site].ports.files.list(Path::new(directory)).unwrap();
        listed.into_iter().map(|entry| entry.name).collect()
    }

    /// Publishes the messages with these numbers: see [`message`].
    pub fn publish(
        &mut self,
        publication: &mut ExclusivePublication,
        numbers: std::ops::Range<u32>,
    ) {
        for number in numbers {
            let message = message(number);
            loop {
                match publication.offer(&message) {
                    Ok(_) => break,
                    Err(OfferError::BackPressured | OfferError::AdminAction) => self.step(),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// The position counter of an active recording; `None` if the recording is not active.
    pub fn recorded(&self, site: usize, recording_id: i64) -> Option<i64> {
        let counters = self.sites[site].client.counters();
        let mut records = counters.records();
        let record = records.find(|record| {
            // 100 is the type of these counters. Their keys begin with the recording id.
            record.type_id == CounterTypeId(100) && record.key[..8] == recording_id.to_le_bytes()
        });
        record.map(|record| record.value)
    }

    pub fn await_recorded(&mut self, site: usize, recording_id: i64, position: Position) {
        self.until("all is recorded", |fixture| {
            fixture.recorded(site, recording_id) == Some(position.0)
        });
    }

    /// Like [`Self::replay_messages`], for messages made by [`message`]. Checks every byte of them,
    /// and returns their numbers.
    pub fn replay(&mut self, site: usize, recording_id: i64, from: Option<Position>) -> Vec<u32> {
        self.replay_messages(site, recording_id, from).iter().map(|it| number(it)).collect()
    }

    /// Replays a stopped recording from a position on, by default from its start, to its end.
    /// Returns its messages.
    pub fn replay_messages(
        &mut self,
        site: usize,
        recording_id: i64,
        from: Option<Position>,
    ) -> Vec<Vec<u8>> {
        let parameters = ReplayParameters {
            position: from,
            length: ReplayLength::Follow,
            ..ReplayParameters::default()
        };
        self.replay_with(site, recording_id, &parameters)
    }

    /// The messages of a replay that ends by itself.
    pub fn replay_with(
        &mut self,
        site: usize,
        recording_id: i64,
        parameters: &ReplayParameters,
    ) -> Vec<Vec<u8>> {
        let stream_id = StreamId(7_777);
        let replay = self
            .request(site, |it| it.replay(recording_id, "aeron:ipc", stream_id, parameters))
            .unwrap();
        let channel = format!("aeron:ipc?session-id={}", replay.session_id().0);
        let mut pending = self.sites[site].client.add_subscription(&channel, stream_id);
        let mut assembler = FragmentAssembler::new();
        let (mut subscription, mut messages, mut was_connected) = (None, Vec::new(), false);
        self.until("the replay ends", |_| {
            if subscription.is_none() {
                subscription = pending.poll().unwrap();
            }
            let Some(active) = &mut subscription else { return false };
            active.poll(20, |fragment| {
                assembler.on_fragment(fragment, |whole| messages.push(whole.payload().to_vec()));
            });
            let has_ended = active.images().next().is_some_and(|image| image.is_end_of_stream());
            was_connected |= active.image_count() > 0;
            was_connected && (active.image_count() == 0 || has_ended)
        });
        messages
    }

    pub fn stop_position(&mut self, site: usize, recording_id: i64) -> Option<Position> {
        self.request(site, |it| it.stop_position(recording_id)).unwrap()
    }
}

/// A message of 4 to 3003 bytes, whose length and bytes are derived from its number.
pub fn message(number: u32) -> Vec<u8> {
    // Multiplying by this constant (Knuth's hash) gives consecutive numbers unrelated lengths.
    let length = 4 + (number.wrapping_mul(2_654_435_761) >> 20) as usize % 3_000;
    let mut bytes = vec![number as u8; length];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// The number of a message that [`message`] has made. Panics if any of its bytes is wrong.
pub fn number(bytes: &[u8]) -> u32 {
    let number = u32::from_le_bytes(bytes[..4].try_into().unwrap());
    assert_eq!(bytes, message(number), "message {number} is corrupt");
    number
}
