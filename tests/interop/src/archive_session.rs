//! Coracle's archive with its driver, and sessions of Coracle's archive client.

use std::path::Path;
use std::sync::atomic::{AtomicI32, Ordering};

use archive::checksum::Checksum;
use archive::{AllowAll, Authenticator};
use archive_client::{
    self, ArchiveClient, Credentials, FromAnswer, NoCredentials, Recording, RecordingSignal,
    ReplayParameters, Request, RequestError,
};
use coracle::prelude::*;
use os::thread::AgentThread;
use runtime::Halt;
use runtime::idle::IdleStrategy;

use crate::content::Content;
use crate::coracle_side::{self, Deadline, Publisher, STREAM, Verifier};

/// The stream of the first replay.
const REPLAY_STREAM: StreamId = StreamId(7_777);

/// Coracle's driver and archive, each on its own thread.
pub(crate) struct Node {
    driver: Driver,
    archive: AgentThread,
}

impl Node {
    /// Starts driver and archive. The archive accepts control sessions over IPC and on the channel
    /// `control`.
    ///
    /// # Errors
    /// The driver or the archive cannot be started.
    pub(crate) fn start(
        driver_directory: &Path,
        archive: &Path,
        control: &str,
    ) -> Result<Self, String> {
        Self::start_with_authenticator(driver_directory, archive, control, Box::new(AllowAll))
    }

    /// Like [`Node::start`], with an authenticator.
    ///
    /// # Errors
    /// The driver or the archive cannot be started.
    pub(crate) fn start_with_authenticator(
        driver_directory: &Path,
        archive: &Path,
        control: &str,
        authenticator: Box<dyn Authenticator>,
    ) -> Result<Self, String> {
        // The checksum of Aeron's archive in these tests.
        let mut config = archive::Config::default();
        config.storage.record_checksum = Some(Checksum::Crc32);
        Self::start_with(driver_directory, archive, control, config, authenticator)
    }

    /// Like [`Node::start_with_authenticator`], with further options in `config`.
    ///
    /// # Errors
    /// The driver or the archive cannot be started.
    pub(crate) fn start_with(
        driver_directory: &Path,
        archive: &Path,
        control: &str,
        mut config: archive::Config,
        authenticator: Box<dyn Authenticator>,
    ) -> Result<Self, String> {
        let loss = 0.0;
        let driver = coracle_side::start_driver(driver_directory, loss)?;
        config.storage.directory = archive.to_path_buf();
        config.storage.segment_file_length = 1 << 20;
        config.control.channel = control.to_string();
        config.control.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
        // 8 is the seed of the archive's random numbers.
        let ports = os::ports(Some(8)).map_err(|error| error.to_string())?;
        let client_config =
            client::Config { directory: driver_directory.to_path_buf(), ..Default::default() };
        let archive =
            archive::launch(config, client_config, authenticator, &ports, os::clock::now())
                .map_err(|error| error.to_string())?;
        let archive = AgentThread::spawn(Box::new(archive), IdleStrategy::BACKOFF, ports.network)
            .map_err(|error| error.to_string())?;
        Ok(Self { driver, archive })
    }

    pub(crate) fn directory(&self) -> &Path {
        self.driver.directory()
    }

    /// Closes the archive, then the driver.
    ///
    /// # Errors
    /// The driver or the archive has failed.
    pub(crate) fn close(self) -> Result<(), String> {
        self.archive.stop();
        if let Halt::Failed(reason) = self.archive.join() {
            return Err(format!("Coracle's archive: {reason}"));
        }
        self.driver.close().map_err(|error| error.to_string())
    }
}

/// A control session of Coracle's client with an archive.
pub(crate) struct Session {
    /// The control session.
    pub(crate) archive: ArchiveClient,
    /// The client for publications and subscriptions.
    pub(crate) client: Client,
    /// Received signals that no call has waited for yet, each with its recording id.
    signals: Vec<(RecordingSignal, i64)>,
}

impl Session {
    /// Connects to an archive through the driver in this directory.
    ///
    /// # Errors
    /// The connection failed.
    pub(crate) fn connect(driver_directory: &Path, control: &str) -> Result<Self, String> {
        Self::connect_as(driver_directory, control, Box::new(NoCredentials))
    }

    /// Like [`Session::connect`], with credentials.
    ///
    /// # Errors
    /// The connection failed, or the archive rejected the credentials.
    pub(crate) fn connect_as(
        driver_directory: &Path,
        control: &str,
        credentials: Box<dyn Credentials>,
    ) -> Result<Self, String> {
        let client = coracle_side::connect(driver_directory)?;
        let response_channel = match control {
            "aeron:ipc" => control.to_string(),
            _ => "aeron:udp?endpoint=127.0.0.1:0".to_string(),
        };
        let config = archive_client::Config {
            control_channel: control.to_string(),
            response_channel,
            ..Default::default()
        };
        let now = os::clock::now();
        let connecting = ArchiveClient::connect(config, credentials, &client, now);
        let mut connecting = connecting.map_err(|error| error.to_string())?;
        let deadline = Deadline::new();
        loop {
            let polled = connecting.poll(os::clock::now()).map_err(|error| error.to_string())?;
            if let Some(archive) = polled {
                return Ok(Self { archive, client, signals: Vec::new() });
            }
            deadline.pause("a connection to the archive")?;
        }
    }

    /// Runs one pass of the archive client.
    ///
    /// # Errors
    /// The session with the archive has failed.
    pub(crate) fn poll(&mut self) -> Result<(), String> {
        let polled = self.archive.poll(os::clock::now());
        while let Some(event) = self.archive.next_signal() {
            self.signals.push((event.signal, event.recording_id));
        }
        polled.map(drop).map_err(|error| error.to_string())
    }

    /// Waits for a response. The inner result is the response, which may be an error of the
    /// archive.
    ///
    /// # Errors
    /// The deadline has passed without a response, or the session with the archive has failed.
    pub(crate) fn wait_for_response<T: FromAnswer>(
        &mut self,
        request: Request<T>,
    ) -> Result<Result<T, RequestError>, String> {
        let deadline = Deadline::new();
        loop {
            self.poll()?;
            if let Some(answer) = self.archive.take(request) {
                return Ok(answer);
            }
            deadline.pause("an answer of the archive")?;
        }
    }

    /// Waits for a successful response.
    ///
    /// # Errors
    /// The archive returned an error, the deadline has passed, or the session has failed.
    pub(crate) fn wait<T: FromAnswer>(&mut self, request: Request<T>) -> Result<T, String> {
        self.wait_for_response(request)?.map_err(|error| error.to_string())
    }

    /// Waits for a signal about this recording, or about any recording if `recording` is `None`.
    /// Returns the recording id of the signal.
    ///
    /// # Errors
    /// The deadline has passed, the session has failed, or the archive reported that a recording,
    /// replay or replication failed.
    pub(crate) fn wait_for_signal(
        &mut self,
        expected: RecordingSignal,
        recording: Option<i64>,
    ) -> Result<i64, String> {
        let deadline = Deadline::new();
        loop {
            self.poll()?;
            let is_expected = |&(signal, id): &(RecordingSignal, i64)| {
                signal == expected && recording.is_none_or(|recording| recording == id)
            };
            if let Some(at) = self.signals.iter().position(is_expected) {
                return Ok(self.signals.remove(at).1);
            }
            if let Some((_, failure)) = self.archive.next_failure() {
                return Err(failure.to_string());
            }
            deadline.pause(&format!(
                "the signal {expected:?} of {recording:?}; others: {:?}",
                self.signals
            ))?;
        }
    }

    /// Publishes messages and records them; returns the recording, which has stopped.
    ///
    /// # Errors
    /// The archive returned an error, or the deadline has passed.
    pub(crate) fn record(
        &mut self,
        channel: &str,
        (content, count): (Content, u64),
    ) -> Result<Recording, String> {
        let (local, auto_stop) = (archive_client::SourceLocation::Local, false);
        let request = self.archive.start_recording(channel, STREAM, local, auto_stop);
        let subscription = self.wait(request)?;
        let Self { archive, client, .. } = self;
        let exclusive = true;
        let mut publisher = Publisher::add(client, channel, exclusive)?;
        publisher.offer_all(content, count, || {
            // Keeps the session with the archive open while the publication is full.
            archive.poll(os::clock::now()).map(drop).map_err(|error| error.to_string())
        })?;
        let listed = self.list()?;
        let recording = listed.last().ok_or("the archive has no recording")?.id;
        let deadline = Deadline::new();
        loop {
            let request = self.archive.recording_position(recording);
            let recorded = self.wait(request)?;
            if recorded == Some(publisher.position()) {
                break;
            }
            deadline.pause(&format!("the recording of all messages: it is at {recorded:?}"))?;
        }
        let request = self.archive.stop_recording_subscription(subscription);
        self.wait(request)?;
        loop {
            let request = self.archive.list_recording(recording);
            let described = self.wait(request)?.ok_or("the archive no longer has the recording")?;
            if described.stop_position.is_some() {
                return Ok(described);
            }
            deadline.pause("the recording to stop")?;
        }
    }

    /// Lists all recordings of the archive.
    ///
    /// # Errors
    /// The archive did not respond.
    pub(crate) fn list(&mut self) -> Result<Vec<Recording>, String> {
        let request = self.archive.list_recordings(0, 1000);
        self.wait(request)
    }

    /// Replays a recording over `channel`, and checks each byte.
    ///
    /// # Errors
    /// The archive returned an error, or the replayed messages are not `content`.
    pub(crate) fn replay(
        &mut self,
        recording: i64,
        channel: &str,
        (content, count): (Content, u64),
    ) -> Result<(), String> {
        let parameters = ReplayParameters::default();
        let stream = unused_replay_stream();
        let mut verifier = Verifier::add_on(&self.client, channel, stream, content)?;
        let request = self.archive.replay(recording, channel, stream, &parameters);
        self.wait(request)?;
        verifier.expect(count)
    }

    /// Replays a whole recording over IPC. Checks that its messages are those of `content`,
    /// beginning with number `first`. Returns the number of the last message plus 1.
    ///
    /// # Errors
    /// The archive returned an error, or the replayed messages are not `content`.
    pub(crate) fn verify(
        &mut self,
        recording: i64,
        (content, first): (Content, u64),
    ) -> Result<u64, String> {
        const CHANNEL: &str = "aeron:ipc";
        let request = self.archive.stop_position(recording);
        let stop = self.wait(request)?;
        let stream = unused_replay_stream();
        let verifier = Verifier::add_on(&self.client, CHANNEL, stream, content)?;
        let mut verifier = verifier.expecting_from(first);
        let parameters = ReplayParameters::default();
        let request = self.archive.replay(recording, CHANNEL, stream, &parameters);
        self.wait(request)?;
        let deadline = Deadline::new();
        while verifier.position() != stop {
            self.poll()?;
            if verifier.poll()? == 0 {
                deadline.pause(&format!(
                    "the end of the replay: it is at {:?} of {stop:?}",
                    verifier.position()
                ))?;
            }
        }
        Ok(verifier.next_number())
    }
}

/// A stream id for one replay. With the id of an earlier replay, a new subscription could receive
/// the last messages of that replay, whose publication may not have ended yet.
fn unused_replay_stream() -> StreamId {
    static COUNT: AtomicI32 = AtomicI32::new(0);
    StreamId(REPLAY_STREAM.0 + COUNT.fetch_add(1, Ordering::Relaxed))
}
