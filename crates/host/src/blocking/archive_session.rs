//! [`ArchiveSession`]: a session with an archive, with methods that block.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use archive_client::{
    ArchiveClient, ArchiveError, Config, ConnectError, Credentials, FromAnswer, NoCredentials,
    Recording, RecordingMatch, RecordingSignal, RecordingSignalEvent, ReplayParameters,
    ReplaySession, ReplicationParameters, Request, RequestError, ResponseReplay,
    ResponseReplayError, SourceLocation,
};
use client::{AddError, CorrelationId, ExclusivePublication, Publication, Subscription};
use runtime::{Nanos, Work};
use wire::position::{Position, SessionId, StreamId};
use wire::uri::{ChannelUri, UriError, key};

use crate::run::client_thread::ExtraWork;
use crate::{Client, ClientStartError, Wait};

/// How long to sleep between two passes in which the awaited event has not happened.
const POLL_INTERVAL: Nanos = Nanos::from_micros(50);

/// Why an archive could not be reached, or has not carried out a request.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveSessionError {
    /// No driver was found, or the thread of its client could not be started.
    #[error(transparent)]
    Client(#[from] ClientStartError),
    /// The archive has not opened a session.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The archive has refused a request or has not answered in time, or the session has ended.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The driver has not added a publication or a subscription.
    #[error(transparent)]
    Driver(#[from] AddError),
    /// A channel is not valid.
    #[error("channel {channel} is not valid: {cause}")]
    Channel {
        /// The channel as given.
        channel: String,
        /// Why it is not valid.
        cause: UriError,
    },
    /// A replication has begun and then failed. The archive keeps what was copied.
    #[error("replication {id}: {cause}")]
    Replication {
        /// Id of the replication.
        id: i64,
        /// The archive's error response.
        cause: ArchiveError,
    },
    /// A replication did not end in time, and was stopped. The archive keeps what was copied.
    #[error("replication {id} did not end within {} ms", waited.as_millis())]
    ReplicationTimeout {
        /// Id of the replication.
        id: i64,
        /// How long the session has waited.
        waited: Nanos,
    },
}

impl From<ResponseReplayError> for ArchiveSessionError {
    fn from(error: ResponseReplayError) -> Self {
        match error {
            ResponseReplayError::Request(error) => error.into(),
            ResponseReplayError::Driver(error) => error.into(),
        }
    }
}

/// A session with an archive, with methods that block.
///
/// ```no_run
/// # use archive_client::{Config, ReplayParameters};
/// # use coracle_host::ArchiveSession;
/// # use wire::position::StreamId;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let archive = ArchiveSession::connect(Config::default(), client::Config::default())?;
/// let mut orders = archive.add_recorded_exclusive_publication("aeron:ipc", StreamId(10))?;
/// // An offer fails until the archive has joined the stream.
/// while orders.offer(b"buy").is_err() {}
///
/// for recording in archive.list_recordings(0, 100)? {
///     let parameters = ReplayParameters::default();
///     let mut replay = archive.replay(recording.id, "aeron:ipc", StreamId(11), &parameters)?;
///     while replay.poll(10, |fragment| println!("{:?}", fragment.payload())) == 0 {}
/// }
/// # Ok(())
/// # }
/// ```
///
/// Each request may take up to [`Config::message_timeout`], which is 10 s by default. A request
/// that has no method here is made with [`ArchiveSession::request`]. Several threads may share a
/// session, and wait for their requests at the same time.
///
/// The client of the media driver has a background thread, which keeps the session alive. If the
/// session ends, all requests fail with [`RequestError::Disconnected`]: connect again then.
pub struct ArchiveSession {
    archive: Arc<Mutex<ArchiveClient>>,
    message_timeout: Nanos,
    /// The client of the media driver. Its thread keeps the session alive.
    client: Client,
}

impl ArchiveSession {
    /// Opens a session through the driver in `aeron.directory`. The only credentials are the secret
    /// in `config`, if there is one.
    ///
    /// # Errors
    /// See [`ArchiveSessionError`].
    pub fn connect(config: Config, aeron: client::Config) -> Result<Self, ArchiveSessionError> {
        Self::connect_as(config, Box::new(NoCredentials), aeron)
    }

    /// Opens a session through the driver in `aeron.directory`.
    ///
    /// # Errors
    /// See [`ArchiveSessionError`].
    pub fn connect_as(
        config: Config,
        credentials: Box<dyn Credentials>,
        aeron: client::Config,
    ) -> Result<Self, ArchiveSessionError> {
        let (client, session_slot) = Client::connect_with(aeron, |_| {
            let session_slot = Arc::new(OnceLock::<Arc<Mutex<ArchiveClient>>>::new());
            let session = Arc::clone(&session_slot);
            // The client's thread does this in each pass, to keep the session alive once it is
            // open. An error needs no handling here, because all requests fail after it.
            let extra_work: ExtraWork = Box::new(move |now| {
                session.get().map_or(Work::NONE, |it| lock(it).poll(now).unwrap_or(Work::NONE))
            });
            (extra_work, session_slot)
        })?;
        let (now, message_timeout) = (os::clock::now(), config.message_timeout);
        let mut connecting = ArchiveClient::connect(config, credentials, &client, now)?;
        // This loop ends: after the message timeout, a poll returns an error.
        let archive = loop {
            match connecting.poll(os::clock::now())? {
                Some(archive) => break Arc::new(Mutex::new(archive)),
                None => os::thread::sleep(POLL_INTERVAL),
            }
        };
        let _ = session_slot.set(Arc::clone(&archive));
        Ok(Self { archive, message_timeout, client })
    }

    /// Makes any request of [`ArchiveClient`], and waits for the answer.
    ///
    /// ```no_run
    /// # use coracle_host::{ArchiveSession, ArchiveSessionError};
    /// # use wire::position::Position;
    /// # fn purge(archive: &ArchiveSession) -> Result<(), ArchiveSessionError> {
    /// let deleted = archive.request(|archive| archive.purge_segments(7, Position(1 << 27)))?;
    /// println!("{deleted} segments will be deleted");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn request<T: FromAnswer>(
        &self,
        make: impl FnOnce(&mut ArchiveClient) -> Request<T>,
    ) -> Result<T, ArchiveSessionError> {
        let request = make(&mut lock(&self.archive));
        loop {
            if let Some(answer) = self.step().take(request) {
                return Ok(answer?);
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends requests and receives answers. Errors are ignored, because all requests fail after an
    /// error.
    fn step(&self) -> MutexGuard<'_, ArchiveClient> {
        let mut archive = lock(&self.archive);
        let _ = archive.poll(os::clock::now());
        archive
    }

    /// Adds a publication and records it. The archive has to use the same driver as this session.
    ///
    /// # Errors
    /// The driver or the archive refuses. The publication is closed then.
    pub fn add_recorded_exclusive_publication(
        &self,
        channel: &str,
        stream_id: StreamId,
    ) -> Result<ExclusivePublication, ArchiveSessionError> {
        let uri = parse_channel(channel)?;
        let publication = self.client.add_exclusive_publication(channel, stream_id).wait()?;
        let recorded = with_session_id(uri, publication.session_id());
        self.start_recording(&recorded, stream_id, SourceLocation::Local, false)?;
        Ok(publication)
    }

    /// Like [`ArchiveSession::add_recorded_exclusive_publication`], for a publication that several
    /// threads can share.
    ///
    /// # Errors
    /// The driver or the archive refuses, for example because the archive records this publication
    /// already. The publication is closed then.
    pub fn add_recorded_publication(
        &self,
        channel: &str,
        stream_id: StreamId,
    ) -> Result<Publication, ArchiveSessionError> {
        let uri = parse_channel(channel)?;
        let publication = self.client.add_publication(channel, stream_id).wait()?;
        let recorded = with_session_id(uri, publication.session_id());
        self.start_recording(&recorded, stream_id, SourceLocation::Local, false)?;
        Ok(publication)
    }

    /// Stops the recording of a publication that this session has added. The arguments are the
    /// channel, stream id and session id of the publication. Returns whether the archive was
    /// recording it.
    ///
    /// # Errors
    /// The channel is not valid, or the request fails: see [`RequestError`].
    pub fn stop_recording_publication(
        &self,
        channel: &str,
        stream_id: StreamId,
        session_id: SessionId,
    ) -> Result<bool, ArchiveSessionError> {
        self.stop_recording(&with_session_id(parse_channel(channel)?, session_id), stream_id)
    }

    /// Starts to record a channel and stream. Returns the id of the archive's subscription: see
    /// [`ArchiveClient::start_recording`].
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn start_recording(
        &self,
        channel: &str,
        stream_id: StreamId,
        source_location: SourceLocation,
        auto_stop: bool,
    ) -> Result<i64, ArchiveSessionError> {
        self.request(|it| it.start_recording(channel, stream_id, source_location, auto_stop))
    }

    /// Stops what [`ArchiveSession::start_recording`] has started with the same channel and stream.
    /// Returns whether the archive was recording that stream.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn stop_recording(
        &self,
        channel: &str,
        stream_id: StreamId,
    ) -> Result<bool, ArchiveSessionError> {
        self.request(|it| it.stop_recording(channel, stream_id))
    }

    /// Stops an active recording. Returns whether it was active.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn stop_recording_by_identity(
        &self,
        recording_id: i64,
    ) -> Result<bool, ArchiveSessionError> {
        self.request(|it| it.stop_recording_by_identity(recording_id))
    }

    /// Describes one recording; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn list_recording(
        &self,
        recording_id: i64,
    ) -> Result<Option<Recording>, ArchiveSessionError> {
        self.request(|it| it.list_recording(recording_id))
    }

    /// Describes at most `count` recordings, beginning with the first id that is not below
    /// `recording_id_min`. A session can run only one listing at a time: the archive refuses this
    /// request while another thread's listing is running.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn list_recordings(
        &self,
        recording_id_min: i64,
        count: usize,
    ) -> Result<Vec<Recording>, ArchiveSessionError> {
        self.request(|it| it.list_recordings(recording_id_min, count))
    }

    /// Finds the newest recording that matches, and returns its id, if there is one.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn find_last_matching_recording(
        &self,
        criteria: &RecordingMatch<'_>,
    ) -> Result<Option<i64>, ArchiveSessionError> {
        self.request(|it| it.find_last_matching_recording(criteria))
    }

    /// The recorded position of an active recording, or the stop position of a stopped one.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn max_recorded_position(
        &self,
        recording_id: i64,
    ) -> Result<Position, ArchiveSessionError> {
        self.request(|it| it.max_recorded_position(recording_id))
    }

    /// Replays a recording, and subscribes to the replay. Dropping the subscription ends the
    /// replay. A UDP channel must either have an endpoint on this host or be a response channel
    /// (`control-mode=response`). Port 0 in the endpoint selects any free port.
    ///
    /// # Errors
    /// The archive or the driver refuses.
    pub fn replay(
        &self,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        parameters: &ReplayParameters,
    ) -> Result<Subscription, ArchiveSessionError> {
        let uri = parse_channel(channel)?;
        if ResponseReplay::is_needed_for(&uri) {
            let subscription = self.client.add_subscription(channel, stream_id).wait()?;
            return self.replay_to_response_channel(recording_id, subscription, parameters);
        }
        if uri.value(key::ENDPOINT).is_some_and(|endpoint| endpoint.ends_with(":0")) {
            let subscription = self.client.add_subscription(channel, stream_id).wait()?;
            let channel =
                self.wait_for("port of the replay", || subscription.resolved_channel())?;
            self.start_replay(recording_id, &channel, stream_id, parameters)?;
            return Ok(subscription);
        }
        let replay = self.start_replay(recording_id, channel, stream_id, parameters)?;
        let channel = with_session_id(uri, replay.session_id());
        let subscription = self.client.add_subscription(&channel, stream_id).wait();
        if subscription.is_err() {
            let _ = self.stop_replay(replay);
        }
        Ok(subscription?)
    }

    fn replay_to_response_channel(
        &self,
        recording_id: i64,
        mut subscription: Subscription,
        parameters: &ReplayParameters,
    ) -> Result<Subscription, ArchiveSessionError> {
        let mut request =
            ResponseReplay::new(&mut lock(&self.archive), recording_id, &subscription, parameters);
        // This loop ends: after the message timeout, a poll returns an error.
        while request.poll(&mut self.step())?.is_none() {
            os::thread::sleep(POLL_INTERVAL);
        }
        // `request` must not be dropped before the subscription has an image: the drivers need its
        // publication to connect the replay.
        self.wait_for("connection of the replay", || {
            subscription.update();
            (subscription.image_count() > 0).then_some(())
        })?;
        Ok(subscription)
    }

    /// Calls `poll` until it returns a value, at most for the message timeout. `request` names the
    /// awaited value in the error.
    fn wait_for<T>(
        &self,
        request: &'static str,
        mut poll: impl FnMut() -> Option<T>,
    ) -> Result<T, RequestError> {
        let waited = self.message_timeout;
        let deadline = os::clock::now().mono + waited;
        loop {
            if let Some(value) = poll() {
                return Ok(value);
            }
            if os::clock::now().mono >= deadline {
                return Err(RequestError::Timeout { request, waited, was_sent: true });
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Replays a recording to a channel and stream: see [`ArchiveClient::replay`].
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn start_replay(
        &self,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        parameters: &ReplayParameters,
    ) -> Result<ReplaySession, ArchiveSessionError> {
        self.request(|it| it.replay(recording_id, channel, stream_id, parameters))
    }

    /// Stops a replay. It is no error if the replay does not exist.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn stop_replay(&self, replay: ReplaySession) -> Result<(), ArchiveSessionError> {
        self.request(|it| it.stop_replay(replay))
    }

    /// Truncates a stopped recording at the position of a frame. Returns how many segments will be
    /// deleted.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn truncate_recording(
        &self,
        recording_id: i64,
        position: Position,
    ) -> Result<i64, ArchiveSessionError> {
        self.request(|it| it.truncate_recording(recording_id, position))
    }

    /// Deletes a stopped recording. Returns how many segments will be deleted.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn purge_recording(&self, recording_id: i64) -> Result<i64, ArchiveSessionError> {
        self.request(|it| it.purge_recording(recording_id))
    }

    /// Copies a recording from another archive to this one, and waits up to `timeout` until the
    /// replication has ended. Returns the id of the copy.
    ///
    /// The replication ends in one of three ways: where the source recording stops, at
    /// [`ReplicationParameters::stop_position`], or once the copy has joined
    /// [`ReplicationParameters::live_destination`]. If none of these can happen, the replication
    /// never ends. In that case call [`ArchiveClient::replicate`] through
    /// [`ArchiveSession::request`] instead of this method.
    ///
    /// # Errors
    /// The archive refuses, the replication fails, or `timeout` expires. After the timeout, the
    /// replication is stopped.
    pub fn replicate(
        &self,
        src_recording_id: i64,
        src_control_channel: &str,
        src_control_stream_id: StreamId,
        parameters: &ReplicationParameters<'_>,
        timeout: Nanos,
    ) -> Result<i64, ArchiveSessionError> {
        let started = os::clock::now().mono;
        let (channel, stream_id) = (src_control_channel, src_control_stream_id);
        let id =
            self.request(|it| it.replicate(src_recording_id, channel, stream_id, parameters))?;
        loop {
            if let Some(result) = replication_result(&mut self.step(), id) {
                return result;
            }
            let waited = os::clock::now().mono - started;
            if waited >= timeout {
                let _ = self.request(|it| it.stop_replication(id));
                return Err(ArchiveSessionError::ReplicationTimeout { id, waited });
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits up to `timeout` for the next signal about a recording; `None` if none arrived. See
    /// [`ArchiveClient::next_signal`].
    #[must_use]
    pub fn next_signal(&self, timeout: Nanos) -> Option<RecordingSignalEvent> {
        let deadline = os::clock::now().mono + timeout;
        loop {
            let signal = self.step().next_signal();
            if signal.is_some() || os::clock::now().mono >= deadline {
                return signal;
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The next failure of a recording or replay that had started: see
    /// [`ArchiveClient::next_failure`].
    #[must_use]
    pub fn next_failure(&self) -> Option<(CorrelationId, ArchiveError)> {
        self.step().next_failure()
    }

    /// The client of the media driver, to add publications and subscriptions.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// The archive's id; `None` if the archive is too old to report it.
    #[must_use]
    pub fn archive_id(&self) -> Option<i64> {
        lock(&self.archive).archive_id()
    }

    /// Closes the session. Also closes the client of the media driver, with its publications and
    /// subscriptions. Recordings continue, except those of the publications that are closed here.
    pub fn close(self) {
        lock(&self.archive).close();
        let _ = self.client.close();
    }
}

/// The result of a replication, if it has ended: the id of the copy, or why the replication failed.
fn replication_result(
    archive: &mut ArchiveClient,
    id: i64,
) -> Option<Result<i64, ArchiveSessionError>> {
    // The archive sends the cause of a failure before the signal for the end.
    if let Some(cause) = archive.next_failure_of(CorrelationId(id)) {
        return Some(Err(ArchiveSessionError::Replication { id, cause }));
    }
    if archive.disconnected().is_some() {
        let request = "replicate";
        return Some(Err(RequestError::Disconnected { request }.into()));
    }
    while let Some(event) = archive.next_signal_of(CorrelationId(id)) {
        if event.signal == RecordingSignal::ReplicateEnd {
            return Some(Ok(event.recording_id));
        }
    }
    None
}

fn with_session_id(channel: ChannelUri, session_id: SessionId) -> String {
    channel.with(key::SESSION_ID, session_id.0).to_string()
}

fn parse_channel(channel: &str) -> Result<ChannelUri, ArchiveSessionError> {
    ChannelUri::parse(channel)
        .map_err(|cause| ArchiveSessionError::Channel { channel: channel.to_string(), cause })
}

/// Locks the archive client, even if a thread has panicked while it held the lock: the client is
/// still consistent then.
fn lock(archive: &Mutex<ArchiveClient>) -> MutexGuard<'_, ArchiveClient> {
    archive.lock().unwrap_or_else(PoisonError::into_inner)
}
