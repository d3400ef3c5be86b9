//! [`ReplayMerge`]: replays a recording from a position on, then continues with the live stream.
//!
//! ```text
//! Resolve -> Position -> Replay -> CatchUp <-> Join -> Merged
//! ```
//!
//! One subscription receives from two destinations. First it receives only the replay. Once the
//! replay has nearly caught up, it also receives the live stream, and finally only the live stream.
//! Replay and live stream must have the same session id, so that they form one image.
//!
//! The merge compares the position of the image with the recorded position. It requests the
//! recorded position from the archive at increasing intervals.

use client::{AddError, Fragment, Image, Pending, Subscription};
use runtime::{Nanos, Now, Work};
use wire::position::{Position, SessionId};
use wire::uri::{ChannelUri, UriError, key};

use crate::answer::{ReplaySession, Request};
use crate::archive_client::ArchiveClient;
use crate::error::RequestError;
use crate::parameters::{ReplayLength, ReplayParameters};

/// The live stream is added once the replay is close to the recorded position. The distance may be
/// at most this many bytes, and at most a quarter of a term.
const JOIN_WINDOW_MAX: i64 = 32 << 20;
/// The first interval between requests for the recorded position. The interval doubles with each
/// request until it reaches [`REQUEST_INTERVAL_MAX`].
const REQUEST_INTERVAL_MIN: Nanos = Nanos::from_millis(8);
const REQUEST_INTERVAL_MAX: Nanos = Nanos::from_millis(500);
/// Default for the time without progress after which a merge fails.
const PROGRESS_TIMEOUT: Nanos = Nanos::from_secs(5);

/// The parameters of a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeParameters {
    /// The recording.
    pub recording_id: i64,
    /// The position of the first frame to replay.
    pub start_position: Position,
    /// The channel of the replay, with the session id of the live stream. The merge sets the
    /// endpoint, which is that of the replay destination.
    pub replay_channel: String,
    /// Destination that receives the replay. With port 0 the driver chooses the port.
    pub replay_destination: String,
    /// Destination that receives the live stream.
    pub live_destination: String,
    /// The merge fails after this time without progress.
    pub progress_timeout: Nanos,
}

impl MergeParameters {
    /// Parameters with a progress timeout of 5 s. The caller still has to set the channel and both
    /// destinations.
    #[must_use]
    pub fn new(recording_id: i64, start_position: Position) -> Self {
        Self {
            recording_id,
            start_position,
            replay_channel: String::new(),
            replay_destination: String::new(),
            live_destination: String::new(),
            progress_timeout: PROGRESS_TIMEOUT,
        }
    }
}

/// Why a merge has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// The subscription does not support destinations.
    #[error("subscription to {channel}: expected a UDP channel with control-mode=manual")]
    Subscription {
        /// Channel of the subscription.
        channel: String,
    },
    /// A channel or destination is not valid.
    #[error("{channel}: {cause}")]
    Channel {
        /// The channel or destination as given.
        channel: String,
        /// Why it is not valid.
        cause: UriError,
    },
    /// The driver refused a destination.
    #[error("cannot change the subscription's destinations: {0}")]
    Destination(#[from] AddError),
    /// A request to the archive failed.
    #[error(transparent)]
    Archive(#[from] RequestError),
    /// There was no progress within the progress timeout.
    #[error("no progress for {} ms while {state}", waited.as_millis())]
    Timeout {
        /// Time without progress.
        waited: Nanos,
        /// What the merge was waiting for.
        state: &'static str,
    },
    /// The image closed before the merge was complete, for example because the replay ended.
    #[error("the image closed before the live stream was joined")]
    ImageClosed,
}

#[derive(Clone, Copy)]
enum State {
    /// Waits until the driver has added the destination of the replay, and its port is known.
    Resolve,
    /// Requests the recorded position; `None` until the request is due.
    Position(Option<Request<Position>>),
    Replay(Request<ReplaySession>),
    /// Waits until the image reaches the recorded position that the archive reported last.
    CatchUp,
    /// Requests the recorded position again, to decide whether to add the live destination, or to
    /// complete the merge.
    Join(Request<Position>),
    Merged,
    Failed,
}

impl State {
    const fn name(self) -> &'static str {
        match self {
            Self::Resolve => "resolving the port for the replay",
            Self::Position(_) => "requesting the recorded position",
            Self::Replay(_) => "requesting the replay",
            Self::CatchUp => "catching up",
            Self::Join(_) => "joining the live stream",
            Self::Merged => "merged",
            Self::Failed => "failed",
        }
    }
}

/// Replays a recording from a position on, then continues with the live stream.
///
/// The agent that owns the subscription and the archive client also owns the merge, and polls all
/// three. The agent can read with [`ReplayMerge::poll`] from the start. Every fragment is delivered
/// exactly once.
pub struct ReplayMerge {
    parameters: MergeParameters,
    replay_channel: ChannelUri,
    state: State,
    /// The recorded position in the archive's last response.
    recorded_position: Position,
    /// Destinations that the driver is still adding.
    pending_destinations: Vec<Pending<()>>,
    replay: Option<ReplaySession>,
    is_live_added: bool,
    is_replay_active: bool,
    /// Highest position of the image so far; -1 until the image exists.
    highest_position: Position,
    last_progress_at: Nanos,
    request_interval: Nanos,
    next_request: Nanos,
}

impl ReplayMerge {
    /// Begins the merge: adds the replay destination to `subscription`.
    ///
    /// # Errors
    /// A channel is not valid, or the subscription does not support destinations.
    pub fn new(
        parameters: MergeParameters,
        subscription: &Subscription,
        now: Now,
    ) -> Result<Self, MergeError> {
        let parse = |text: &str| {
            ChannelUri::parse(text)
                .map_err(|cause| MergeError::Channel { channel: text.to_string(), cause })
        };
        let channel = parse(subscription.channel())?;
        if !channel.is_udp() || channel.value(key::CONTROL_MODE) != Some("manual") {
            let channel = subscription.channel().to_string();
            return Err(MergeError::Subscription { channel });
        }
        let destination = parse(&parameters.replay_destination)?;
        parse(&parameters.live_destination)?;
        let mut replay_channel = parse(&parameters.replay_channel)?;
        replay_channel.set(key::LINGER, 0);
        replay_channel.set(key::EOS, "false");
        if let Some(endpoint) = destination.value(key::ENDPOINT) {
            replay_channel.set(key::ENDPOINT, endpoint);
        }
        let pending_destinations =
            vec![subscription.add_destination(&parameters.replay_destination)];
        Ok(Self {
            replay_channel,
            state: State::Resolve,
            recorded_position: parameters.start_position,
            pending_destinations,
            replay: None,
            is_live_added: false,
            is_replay_active: false,
            highest_position: Position(-1),
            last_progress_at: now.mono,
            request_interval: REQUEST_INTERVAL_MIN,
            next_request: now.mono,
            parameters,
        })
    }

    /// Whether the merge is complete. Then the subscription receives only the live stream, and this
    /// value can be dropped.
    #[must_use]
    pub const fn is_merged(&self) -> bool {
        matches!(self.state, State::Merged)
    }

    /// Whether the live destination was added.
    #[must_use]
    pub const fn is_live_added(&self) -> bool {
        self.is_live_added
    }

    /// Advances the merge. `archive` and `subscription` have to be the same in each call. The
    /// caller also has to poll the archive client, and to call [`ReplayMerge::poll`] to read the
    /// image.
    ///
    /// # Errors
    /// See [`MergeError`]. The merge has failed: close it with [`ReplayMerge::close`].
    pub fn do_work(
        &mut self,
        archive: &mut ArchiveClient,
        subscription: &mut Subscription,
        now: Now,
    ) -> Result<Work, MergeError> {
        let previous_state = std::mem::discriminant(&self.state);
        let result = self.step(archive, subscription, now);
        if let Err(error) =
            result.and_then(|()| self.check_progress(subscription, previous_state, now))
        {
            self.state = State::Failed;
            return Err(error);
        }
        let done = usize::from(previous_state != std::mem::discriminant(&self.state));
        let due = match self.state {
            State::Merged | State::Failed => Nanos::MAX,
            _ => self
                .next_request
                .max(now.mono)
                .min(self.last_progress_at + self.parameters.progress_timeout),
        };
        Ok(Work::done(done).due(due))
    }

    /// Polls the image, if it exists; returns the number of fragments.
    pub fn poll(
        &self,
        subscription: &mut Subscription,
        limit: usize,
        on_fragment: impl FnMut(Fragment<'_>),
    ) -> usize {
        self.image(subscription).map_or(0, |image| image.poll(limit, on_fragment))
    }

    /// The image that contains replay and live stream, once it exists.
    pub fn image<'a>(&self, subscription: &'a mut Subscription) -> Option<&'a mut Image> {
        subscription.update();
        subscription.image_by_session(self.session_id()?)
    }

    fn session_id(&self) -> Option<SessionId> {
        self.replay.map(ReplaySession::session_id)
    }

    /// Ends the merge. If the merge is not complete, stops the replay and removes the replay
    /// destination.
    pub fn close(mut self, archive: &mut ArchiveClient, subscription: &Subscription) {
        if !self.is_merged() {
            self.stop_replay(archive, subscription);
        }
    }

    fn step(
        &mut self,
        archive: &mut ArchiveClient,
        subscription: &mut Subscription,
        now: Now,
    ) -> Result<(), MergeError> {
        self.poll_destinations()?;
        match self.state {
            State::Resolve => self.resolve_replay_port(subscription),
            State::Position(None) if now.mono >= self.next_request => {
                let request = archive.max_recorded_position(self.parameters.recording_id);
                self.state = State::Position(Some(request));
            }
            State::Position(Some(request)) => match archive.take(request).transpose()? {
                None => {}
                // The archive reports no recorded position yet.
                Some(Position(-1)) => {
                    self.schedule_next_request(now);
                    self.state = State::Position(None);
                }
                Some(position) => {
                    self.recorded_position = position;
                    self.request_replay(archive, subscription);
                }
            },
            State::Replay(request) => {
                if let Some(replay) = archive.take(request).transpose()? {
                    (self.replay, self.is_replay_active) = (Some(replay), true);
                    self.state = State::CatchUp;
                }
            }
            State::CatchUp => {
                let position = self.position(subscription)?;
                if position.is_some_and(|it| it >= self.recorded_position)
                    && now.mono >= self.next_request
                {
                    let request = archive.max_recorded_position(self.parameters.recording_id);
                    self.state = State::Join(request);
                }
            }
            State::Join(request) => match archive.take(request).transpose()? {
                None => {}
                // The archive reports no recorded position that could be compared with the image,
                // so the merge asks again.
                Some(Position(-1)) => {
                    self.schedule_next_request(now);
                    self.state = State::CatchUp;
                }
                Some(recorded_position) => {
                    self.recorded_position = recorded_position;
                    self.join(archive, subscription, now)?;
                }
            },
            State::Position(None) | State::Merged | State::Failed => {}
        }
        Ok(())
    }

    fn poll_destinations(&mut self) -> Result<(), AddError> {
        let mut result = Ok(());
        self.pending_destinations.retain_mut(|change| match change.poll() {
            Ok(answer) => answer.is_none(),
            Err(error) => {
                result = Err(error);
                false
            }
        });
        result
    }

    /// Sets the port of the replay, which is known once its destination is open.
    fn resolve_replay_port(&mut self, subscription: &Subscription) {
        if !self.pending_destinations.is_empty() {
            return;
        }
        let endpoint = self.replay_channel.value(key::ENDPOINT).map(str::to_string);
        if let Some(host) = endpoint.as_deref().and_then(|it| it.strip_suffix(":0")) {
            let Some(address) = subscription.resolved_endpoint() else { return };
            let port = address.rsplit_once(':').map_or("0", |(_, port)| port);
            self.replay_channel.set(key::ENDPOINT, format!("{host}:{port}"));
        }
        self.state = State::Position(None);
    }

    fn request_replay(&mut self, archive: &mut ArchiveClient, subscription: &Subscription) {
        let parameters = ReplayParameters {
            position: Some(self.parameters.start_position),
            // Works like `ReplayLength::Follow`. Aeron's `ReplayMerge` sends the same length.
            length: ReplayLength::Bytes(i64::MAX),
            ..ReplayParameters::default()
        };
        let (id, channel) = (self.parameters.recording_id, self.replay_channel.to_string());
        let request = archive.replay(id, &channel, subscription.stream_id(), &parameters);
        self.request_interval = REQUEST_INTERVAL_MIN;
        self.state = State::Replay(request);
    }

    /// The position of the image; `None` until it exists.
    fn position(&self, subscription: &mut Subscription) -> Result<Option<Position>, MergeError> {
        match self.image(subscription) {
            Some(image) if image.is_closed() => Err(MergeError::ImageClosed),
            Some(image) => Ok(Some(image.position())),
            // The image existed earlier.
            None if self.highest_position >= Position(0) => Err(MergeError::ImageClosed),
            None => Ok(None),
        }
    }

    /// Compares the position of the image with the new recorded position. If the image is near the
    /// recorded position, adds the live destination. Completes the merge once the image has reached
    /// the recorded position while both the replay and the live stream arrive.
    fn join(
        &mut self,
        archive: &mut ArchiveClient,
        subscription: &mut Subscription,
        now: Now,
    ) -> Result<(), MergeError> {
        self.state = State::CatchUp;
        let Some(position) = self.position(subscription)? else { return Ok(()) };
        let Some(image) = self.image(subscription) else { return Ok(()) };
        let transport_count = image.active_transport_count();
        let window = (i64::from(image.term_length()) / 4).min(JOIN_WINDOW_MAX);
        let lag = self.recorded_position.0 - position.0;
        if !self.is_live_added && lag <= window {
            self.is_live_added = true;
            self.request_interval = REQUEST_INTERVAL_MIN;
            self.pending_destinations
                .push(subscription.add_destination(&self.parameters.live_destination));
        } else if self.is_live_added && lag <= 0 && transport_count >= 2 {
            self.stop_replay(archive, subscription);
            self.state = State::Merged;
            return Ok(());
        }
        self.schedule_next_request(now);
        Ok(())
    }

    fn stop_replay(&mut self, archive: &mut ArchiveClient, subscription: &Subscription) {
        // The driver removes the destination even if its answer is not awaited.
        drop(subscription.remove_destination(&self.parameters.replay_destination));
        if let Some(replay) = self.replay.filter(|_| self.is_replay_active) {
            archive.stop_replay(replay);
            self.is_replay_active = false;
        }
    }

    fn schedule_next_request(&mut self, now: Now) {
        self.next_request = now.mono + self.request_interval;
        self.request_interval = Nanos(self.request_interval.0 * 2).min(REQUEST_INTERVAL_MAX);
    }

    /// Fails the merge if there is no progress within the progress timeout. Before the replay has
    /// started, each new state is progress. After that, only a higher position of the image is
    /// progress.
    fn check_progress(
        &mut self,
        subscription: &mut Subscription,
        previous_state: std::mem::Discriminant<State>,
        now: Now,
    ) -> Result<(), MergeError> {
        if self.is_merged() {
            return Ok(());
        }
        let position = self.image(subscription).map_or(Position(-1), |image| image.position());
        let is_before_catch_up = !matches!(self.state, State::CatchUp | State::Join(_));
        let has_new_state =
            is_before_catch_up && previous_state != std::mem::discriminant(&self.state);
        if position > self.highest_position || has_new_state {
            self.highest_position = position.max(self.highest_position);
            self.last_progress_at = now.mono;
            return Ok(());
        }
        let waited = now.mono - self.last_progress_at;
        if waited < self.parameters.progress_timeout {
            return Ok(());
        }
        Err(MergeError::Timeout { waited, state: self.state.name() })
    }
}
