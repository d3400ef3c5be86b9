//! The steps of a replication in each phase.

use archive_client::{
    Recording as SourceRecording, ReplayLength, ReplayParameters, Request, RequestError,
};
use client::{AddError, ErrorCode, ExclusivePublication, OfferError};
use wire::archive::SourceLocation;
use wire::archive::response::{ArchiveErrorCode, RecordingSignal};
use wire::position::{Position, StreamId};
use wire::time::{Nanos, Now};
use wire::uri::{ChannelUri, key};

use super::empty_copy::empty_copy_of;
use super::{Join, NONE, Phase, PublishState, Publishing, Replication, ReplicationEnd, SourceStop};
use crate::conductor::Conductor;
use crate::conductor::channel;
use crate::conductor::requests::Requester;
use crate::control::refusal::Refusal;

/// The live destination is added once the copy is close to the source's position. The distance may
/// be at most this many bytes, and at most a quarter of a term.
const JOIN_WINDOW_MAX: i64 = 32 << 20;
/// The replication fails if this many consecutive requests for the source's position time out.
const TIMEOUTS_MAX: u32 = 3;
/// Interval between requests for the source's position or stop position.
const POSITION_REQUEST_INTERVAL: Nanos = Nanos::from_millis(10);

/// The amount of work done and when the next step is due, or how the replication ended.
pub(super) type StepResult = Result<(usize, Nanos), ReplicationEnd>;

impl Replication {
    pub(super) fn step(&mut self, archive: &mut Conductor, now: Now) -> StepResult {
        if let Phase::Connect(connecting) = &mut self.phase {
            let connected = connecting.poll(now).map_err(|error| {
                Refusal::new(ArchiveErrorCode::ReplicationConnectionFailure, error.to_string())
            })?;
            let Some(mut source) = connected else { return Ok((0, connecting.deadline())) };
            let request = source.list_recording(self.parameters.source_recording_id);
            self.phase = Phase::Describe(request);
            self.source = Some(source);
            return Ok((1, now.mono));
        }
        let Some(source) = &mut self.source else { return Err(ReplicationEnd::Done) };
        let work = source.poll(now).map_err(Refusal::from)?;
        if let Some((_, error)) = source.next_failure() {
            return Err(Refusal::from(error).into());
        }
        let destination_changes = self.poll_destination_changes()?;
        let done = match &mut self.phase {
            Phase::Connect(_) => 0,
            &mut Phase::Describe(request) => match self.take_response(request)? {
                None => 0,
                Some(descriptor) => {
                    let unknown = Refusal::unknown_recording(self.parameters.source_recording_id);
                    self.on_source_descriptor(descriptor.ok_or(unknown)?, archive)?;
                    1
                }
            },
            &mut Phase::SourcePosition(request) => match self.take_response(request)? {
                None => 0,
                Some(None) => return Err(inactive_source_error()),
                Some(Some(_)) => {
                    self.subscribe(archive)?;
                    1
                }
            },
            Phase::Subscribe => self.await_subscription(archive)?,
            &mut Phase::Token(request) => match self.take_response(request)? {
                None => 0,
                Some(token) => {
                    self.add_request_publication(token, archive, now);
                    1
                }
            },
            Phase::Publish(_) => self.request_on_publication(archive, now)?,
            &mut Phase::Replay(request) => match self.take_response(request)? {
                None => 0,
                Some(replay) => {
                    self.replay = Some(replay);
                    self.publication = None;
                    self.deadline = now.mono + archive.config.limits.connect_timeout;
                    self.phase = Phase::AwaitImage;
                    1
                }
            },
            Phase::AwaitImage => self.await_image(archive, now)?,
            Phase::Copy => self.copy(archive)?,
            Phase::Join(_) => self.join(archive, now)?,
            Phase::SourceStop(_) => self.await_source_stop(now)?,
        };
        Ok((work.done + destination_changes + done, work.next_deadline.min(self.due())))
    }

    fn due(&self) -> Nanos {
        match &self.phase {
            Phase::Join(join) => self.deadline.min(join.next_request),
            Phase::SourceStop(stop) => self.deadline.min(stop.next_request),
            _ => self.deadline,
        }
    }

    /// The response of the source archive to a request, once it has arrived.
    fn take_response<T: archive_client::FromAnswer>(
        &mut self,
        request: Request<T>,
    ) -> Result<Option<T>, Refusal> {
        let answer = self.source.as_mut().and_then(|source| source.take(request));
        Ok(answer.transpose()?)
    }

    /// Removes each entry of `destination_changes` that the driver has confirmed. Returns how many.
    fn poll_destination_changes(&mut self) -> Result<usize, Refusal> {
        let before = self.destination_changes.len();
        let mut result = Ok(());
        self.destination_changes.retain_mut(|change| match change.poll() {
            Ok(answer) => answer.is_none(),
            Err(error) => {
                result = Err(Refusal::from(error));
                false
            }
        });
        result.map(|()| before - self.destination_changes.len())
    }

    /// Called with the description of the source recording. Creates the catalog entry of the copy,
    /// or checks the recording to extend. Ends the replication if there is nothing to copy.
    /// Otherwise subscribes to the replay. With a live destination, first checks that the source
    /// recording is active.
    fn on_source_descriptor(
        &mut self,
        descriptor: SourceRecording,
        archive: &mut Conductor,
    ) -> Result<(), ReplicationEnd> {
        let copy = empty_copy_of(&descriptor)?;
        let start = descriptor.start_position.0;
        if self.parameters.file_io_max_length.is_some_and(|length| length < descriptor.mtu_length) {
            let text = "file io max length is below the mtu of the source recording";
            return Err(Refusal::generic(text).into());
        }
        let (stop, joins_live) = (descriptor.stop_position, self.joins_live());
        if joins_live && stop.is_some() {
            return Err(inactive_source_error());
        }
        let is_new = self.recording_id == NONE;
        if is_new {
            self.recording_id = archive.add_recording(copy).map_err(Refusal::from)?;
            self.position = start;
        } else {
            archive.check_inactive(self.recording_id)?;
            let recording = archive.recording(self.recording_id)?;
            self.position = recording.stop_position;
            // An empty recording takes over the start position and properties of the source.
            if recording.start_position == recording.stop_position {
                let id = self.recording_id;
                archive.catalog.update(id, |it| *it = copy).map_err(Refusal::from)?;
                self.position = start;
            }
        }
        if is_new {
            archive.signal_replication(self, start, RecordingSignal::Replicate);
        }
        self.source_recording = Some(descriptor);
        // The source recording is empty, or the copy is already complete.
        if stop.is_some_and(|stop| stop.0 == start || stop.0 == self.position) {
            archive.signal_replication(self, self.position, RecordingSignal::Sync);
            return Err(ReplicationEnd::Done);
        }
        match &mut self.source {
            Some(source) if joins_live => {
                let request = source.recording_position(self.parameters.source_recording_id);
                self.phase = Phase::SourcePosition(request);
                Ok(())
            }
            _ => Ok(self.subscribe(archive)?),
        }
    }

    const fn joins_live(&self) -> bool {
        !self.parameters.live_destination.is_empty()
    }

    /// Subscribes to the replay of the source archive, so that the replayed data extends the copy.
    fn subscribe(&mut self, archive: &mut Conductor) -> Result<(), Refusal> {
        let Some(descriptor) = &self.source_recording else { return Ok(()) };
        let stream_id = descriptor.stream_id.0;
        if !channel::is_response(&self.parameters.channel) {
            // To merge with the live stream, the replay needs the session id that was recorded.
            let requested = self.parameters.session_id.filter(|_| !self.joins_live());
            let session_id = requested.unwrap_or(descriptor.session_id.0);
            self.parameters.channel.set(key::SESSION_ID, session_id);
        }
        // With `rejoin=false`, the driver does not add the stream again after its image has ended.
        let mut subscription_uri = self.parameters.channel.clone().with(key::REJOIN, "false");
        let (channel_tag, subscription_tag) = self.parameters.tags;
        if self.joins_live() || channel_tag.is_some() || subscription_tag.is_some() {
            // The subscription has no endpoint of its own. The replay, and the live stream if one
            // is requested, are added to it as destinations.
            let (channel_tag_id, subscription_tag_id) =
                (channel_tag.unwrap_or(self.id), subscription_tag.unwrap_or(self.id));
            self.replay_destination = Some(destination_of(&self.parameters.channel));
            subscription_uri = subscription_uri
                .without(key::ENDPOINT)
                .with(key::TAGS, format!("{channel_tag_id},{subscription_tag_id}"))
                .with(key::CONTROL_MODE, "manual");
        }
        let requester = Requester {
            session_id: self.control_session_id,
            correlation_id: self.id,
            image: client::CorrelationId(NONE),
        };
        let extension = (self.recording_id, stream_id, SourceLocation::Remote);
        let text = subscription_uri.to_string();
        self.subscription_id =
            Some(archive.subscribe_extension(requester, extension, text.as_bytes())?);
        self.phase = Phase::Subscribe;
        Ok(())
    }

    /// Requests the replay once the driver has added the subscription and the port of the
    /// subscription is known. For a replay over response channels, requests the replay token
    /// instead.
    fn await_subscription(&mut self, archive: &Conductor) -> Result<usize, Refusal> {
        let Some(id) = self.subscription_id else { return Ok(0) };
        // A pending subscription counts as subscribed, so false means that it failed or was closed.
        if !archive.is_subscribed(id) {
            return Err(Refusal::generic("cannot subscribe to the replay of the source archive"));
        }
        let Some(subscription) = archive.recording_subscription(id) else { return Ok(0) };
        if channel::is_response(&self.parameters.channel) {
            if let Some(source) = &mut self.source {
                let request = source.replay_token(self.parameters.source_recording_id);
                self.phase = Phase::Token(request);
            }
            return Ok(1);
        }
        if let Some(destination) = &self.replay_destination
            && !self.is_destination_added
        {
            self.destination_changes.push(subscription.add_destination(destination));
            self.is_destination_added = true;
            return Ok(1);
        }
        let endpoint = self.parameters.channel.value(key::ENDPOINT).map(str::to_string);
        let mut uri = self.parameters.channel.clone();
        if let Some(host) = endpoint.as_deref().and_then(|it| it.strip_suffix(":0")) {
            let Some(address) = subscription.resolved_endpoint() else { return Ok(0) };
            let port = address.rsplit_once(':').map_or("0", |(_, port)| port);
            uri.set(key::ENDPOINT, format!("{host}:{port}"));
        } else if !self.destination_changes.is_empty() {
            // The driver has not confirmed the destination of the replay yet.
            return Ok(0);
        }
        if self.joins_live() {
            // The end of the replay must not end the image, which the live stream continues.
            uri.set(key::LINGER, 0);
            uri.set(key::EOS, "false");
        }
        let parameters = self.replay_parameters(None);
        let (Some(source), Some(descriptor)) = (&mut self.source, &self.source_recording) else {
            return Ok(0);
        };
        let (id, stream_id) = (self.parameters.source_recording_id, descriptor.stream_id);
        let request = source.replay(id, &uri.to_string(), stream_id, &parameters);
        self.phase = Phase::Replay(request);
        Ok(1)
    }

    fn replay_parameters(&self, token: Option<i64>) -> ReplayParameters {
        let length = match self.parameters.stop_position {
            NONE => ReplayLength::Follow,
            stop => ReplayLength::Bytes(stop - self.position),
        };
        ReplayParameters {
            position: Some(Position(self.position)),
            length,
            file_io_max_length: self.parameters.file_io_max_length,
            token,
            ..ReplayParameters::default()
        }
    }

    /// Adds the publication on which a replay over response channels is requested.
    fn add_request_publication(&mut self, token: i64, archive: &Conductor, now: Now) {
        let channel = self.request_channel(archive);
        let stream_id = StreamId(self.parameters.control_stream_id);
        let pending = archive.client.add_exclusive_publication(&channel, stream_id);
        self.deadline = now.mono + archive.config.limits.connect_timeout;
        let state = PublishState::Adding(pending);
        self.phase = Phase::Publish(Box::new(Publishing { token, state }));
    }

    /// The source's control channel, with the correlation id by which the drivers connect the
    /// replay to the subscription.
    fn request_channel(&self, archive: &Conductor) -> String {
        let control = channel::parse(self.parameters.control_channel.as_bytes());
        let Ok(uri) = control else { return self.parameters.control_channel.clone() };
        uri.without(key::SESSION_ID)
            .with(key::RESPONSE_CORRELATION_ID, self.subscription_id.unwrap_or(NONE))
            .with(key::TERM_LENGTH, archive.config.control.term_buffer_length)
            .to_string()
    }

    /// Offers the replay request on its separate publication, once the publication is connected.
    fn request_on_publication(&mut self, archive: &Conductor, now: Now) -> Result<usize, Refusal> {
        if now.mono >= self.deadline {
            return Err(Refusal::generic("timed out requesting the replay from its source"));
        }
        // `Subscribe` is only a placeholder until the next phase is set below.
        let phase = std::mem::replace(&mut self.phase, Phase::Subscribe);
        let Phase::Publish(publishing) = phase else { return Ok(0) };
        let Publishing { token, state } = *publishing;
        let (done, state) = match state {
            PublishState::Adding(mut pending) => match pending.poll() {
                Ok(None) => (0, PublishState::Adding(pending)),
                Ok(Some(publication)) => (1, PublishState::Connecting(publication)),
                Err(AddError::Refused { code, .. })
                    if code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE =>
                {
                    // Aeron's driver refuses a channel for a moment while it closes an earlier
                    // endpoint on the same port.
                    self.add_request_publication(token, archive, now);
                    return Ok(1);
                }
                Err(error) => return Err(error.into()),
            },
            PublishState::Connecting(publication) => self.prepare_request(token, publication),
            PublishState::Offering(mut publication, request, bytes) => {
                match publication.offer(&bytes) {
                    Ok(_) => {
                        self.publication = Some(publication);
                        self.deadline = Nanos::MAX;
                        self.phase = Phase::Replay(request);
                        return Ok(1);
                    }
                    Err(
                        OfferError::BackPressured
                        | OfferError::AdminAction
                        | OfferError::NotConnected,
                    ) => (0, PublishState::Offering(publication, request, bytes)),
                    Err(error) => return Err(error.into()),
                }
            }
        };
        self.phase = Phase::Publish(Box::new(Publishing { token, state }));
        Ok(done)
    }

    /// Encodes the replay request once the publication is connected. Returns the amount of work
    /// done and the next state.
    fn prepare_request(
        &mut self,
        token: i64,
        publication: ExclusivePublication,
    ) -> (usize, PublishState) {
        let parameters = self.replay_parameters(Some(token));
        match (&mut self.source, &self.source_recording) {
            (Some(source), Some(descriptor)) if publication.is_connected() => {
                let (id, stream_id) = (self.parameters.source_recording_id, descriptor.stream_id);
                let channel = self.parameters.channel.to_string();
                let (request, bytes) = source.encode_replay(id, &channel, stream_id, &parameters);
                (1, PublishState::Offering(publication, request, bytes))
            }
            _ => (0, PublishState::Connecting(publication)),
        }
    }

    fn await_image(&mut self, archive: &mut Conductor, now: Now) -> Result<usize, ReplicationEnd> {
        let is_active = archive.recorded_position(self.recording_id).is_some();
        // A short replay may have arrived and ended since the last pass.
        if is_active || archive.recording(self.recording_id)?.stop_position > self.position {
            self.deadline = Nanos::MAX;
            self.phase = if self.joins_live() { Phase::Join(Join::new()) } else { Phase::Copy };
            return Ok(1);
        }
        let is_subscribed = self.subscription_id.is_some_and(|id| archive.is_subscribed(id));
        if !is_subscribed {
            let text = "nothing was recorded from the source archive: its replay ended too early, \
                        or does not match the recording";
            return Err(Refusal::generic(text).into());
        }
        if now.mono >= self.deadline {
            let text = "timed out waiting for the replay of the source archive";
            return Err(Refusal::generic(text).into());
        }
        Ok(0)
    }

    /// Ends the replication once the copy has reached the requested stop position or the stop
    /// position of the source, or once the replay has ended.
    fn copy(&mut self, archive: &mut Conductor) -> Result<usize, ReplicationEnd> {
        let active_position = archive.recorded_position(self.recording_id);
        let position = match active_position {
            Some(position) => position,
            None => archive.recording(self.recording_id)?.stop_position,
        };
        let stop = self.source_recording.as_ref().and_then(|descriptor| descriptor.stop_position);
        if stop.is_some_and(|stop| position >= stop.0) {
            archive.signal_replication(self, position, RecordingSignal::Sync);
            return Err(ReplicationEnd::Done);
        }
        if self.parameters.stop_position != NONE && position >= self.parameters.stop_position {
            return Err(ReplicationEnd::Done);
        }
        match (active_position, stop) {
            (Some(_), _) => Ok(0),
            // The source was active when the replication began, and its stream has ended.
            (None, None) => Err(ReplicationEnd::Done),
            (None, Some(stop)) => {
                let text = format!(
                    "replication ended at {position}, before the source's stop position {}",
                    stop.0
                );
                Err(Refusal::generic(text).into())
            }
        }
    }

    /// Changes from the replay to the live stream. Adds the live destination when the copy is near
    /// the end of the source. While both streams are arriving, keeps asking the source for its
    /// recorded position. Removes the destination of the replay if the copy is already at that
    /// position when the response arrives.
    ///
    /// If the copy reaches that position only later, the replay must continue: by then the live
    /// stream may be more than a receiver window ahead, and the driver would drop its data.
    fn join(&mut self, archive: &mut Conductor, now: Now) -> Result<usize, ReplicationEnd> {
        let Some(position) = archive.recorded_position(self.recording_id) else {
            self.begin_source_stop_phase(archive, now);
            return Ok(1);
        };
        let transport_count = archive.recorder.transport_count(self.recording_id);
        let term_length = self.source_recording.as_ref().map_or(0, |it| it.term_length);
        let window = (i64::from(term_length) / 4).min(JOIN_WINDOW_MAX);
        let (Phase::Join(join), Some(source)) = (&mut self.phase, &mut self.source) else {
            return Ok(0);
        };
        let mut can_end_replay = false;
        if let Some(request) = join.position_request {
            match source.take(request) {
                None => return Ok(0),
                Some(Ok(Some(source_position))) => {
                    can_end_replay = join.on_source_position(source_position.0, position);
                }
                Some(Ok(None)) => {
                    // The source recording has stopped, so the replay delivers all of it.
                    self.begin_source_stop_phase(archive, now);
                    return Ok(1);
                }
                Some(Err(error)) => {
                    join.on_failed_request();
                    let is_timeout = matches!(error, RequestError::Timeout { .. });
                    if !is_timeout || join.timeouts >= TIMEOUTS_MAX {
                        return Err(Refusal::from(error).into());
                    }
                }
            }
        }
        let lag = join.source_position.map(|source_position| source_position - position);
        if !join.is_live_added && lag.is_some_and(|lag| lag <= window) {
            join.is_live_added = true;
            let subscription =
                self.subscription_id.and_then(|id| archive.recording_subscription(id));
            let live = &self.parameters.live_destination;
            self.destination_changes.extend(subscription.map(|it| it.add_destination(live)));
            return Ok(1);
        }
        let has_caught_up = lag.is_some_and(|lag| lag <= 0);
        if can_end_replay {
            return self.complete_merge(archive, position);
        }
        // Requests the source's position when this phase begins, and again whenever the copy has
        // reached the last reported one.
        if (lag.is_none() || has_caught_up) && now.mono >= join.next_request {
            // Two transports: both the replay and the live stream arrive.
            join.was_live_at_request = join.is_live_added && transport_count >= 2;
            join.next_request = now.mono + POSITION_REQUEST_INTERVAL;
            join.position_request =
                Some(source.recording_position(self.parameters.source_recording_id));
            return Ok(1);
        }
        Ok(0)
    }

    /// Begins the phase that asks for the stop position of the source recording. Called when the
    /// recording of the copy has ended, or the source recording has stopped.
    fn begin_source_stop_phase(&mut self, archive: &Conductor, now: Now) {
        self.deadline = now.mono + archive.config.limits.connect_timeout;
        self.phase = Phase::SourceStop(SourceStop { request: None, next_request: now.mono });
    }

    /// Requests the stop position of the source recording until it is known, and then copies up to
    /// this position. The source may notice the end of its stream later than this archive.
    fn await_source_stop(&mut self, now: Now) -> Result<usize, ReplicationEnd> {
        let (Phase::SourceStop(stop), Some(source), Some(descriptor)) =
            (&mut self.phase, &mut self.source, &mut self.source_recording)
        else {
            return Ok(0);
        };
        if let Some(request) = stop.request {
            let Some(answer) = source.take(request) else { return Ok(0) };
            stop.request = None;
            descriptor.stop_position = answer.map_err(Refusal::from)?;
            if descriptor.stop_position.is_some() {
                self.deadline = Nanos::MAX;
                self.phase = Phase::Copy;
            }
            return Ok(1);
        }
        if now.mono >= self.deadline {
            let text = "the stream ended, although the source recording is still active";
            return Err(Refusal::generic(text).into());
        }
        if now.mono < stop.next_request {
            return Ok(0);
        }
        stop.next_request = now.mono + POSITION_REQUEST_INTERVAL;
        stop.request = Some(source.stop_position(self.parameters.source_recording_id));
        Ok(1)
    }

    /// Ends the replication after the change to the live stream. The recording continues.
    fn complete_merge(
        &self,
        archive: &mut Conductor,
        position: i64,
    ) -> Result<usize, ReplicationEnd> {
        let subscription = self.subscription_id.and_then(|id| archive.recording_subscription(id));
        if let (Some(subscription), Some(replay)) = (subscription, &self.replay_destination) {
            // The result is ignored, since the copy no longer depends on the replay.
            drop(subscription.remove_destination(replay));
        }
        archive.signal_replication(self, position, RecordingSignal::Merge);
        Err(ReplicationEnd::Merged)
    }
}

impl Join {
    const fn new() -> Self {
        Self {
            source_position: None,
            position_request: None,
            timeouts: 0,
            was_live_at_request: false,
            is_live_added: false,
            next_request: Nanos(0),
        }
    }

    /// Called when the source has reported its recorded position. `position` is that of the copy.
    /// Returns whether the replay is no longer needed: the copy has reached `source_position`, and
    /// the live stream was already arriving when the request was sent.
    const fn on_source_position(&mut self, source_position: i64, position: i64) -> bool {
        (self.position_request, self.timeouts) = (None, 0);
        self.source_position = Some(source_position);
        self.was_live_at_request && source_position <= position
    }

    /// Called when a request for the source's position has failed. `source_position` keeps its
    /// previous value.
    const fn on_failed_request(&mut self) {
        self.position_request = None;
        self.timeouts += 1;
    }
}

fn inactive_source_error() -> ReplicationEnd {
    Refusal::generic("a live stream cannot be joined: the source recording is not active").into()
}

/// The destination to add to the subscription for a replay over `channel`.
fn destination_of(channel: &ChannelUri) -> String {
    let mut destination = ChannelUri::new(channel.media());
    for name in [key::ENDPOINT, key::INTERFACE] {
        if let Some(value) = channel.value(name) {
            destination.set(name, value);
        }
    }
    destination.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_ends_only_when_the_source_reports_a_position_that_the_copy_has_reached() {
        let mut join = Join::new();
        assert!(!join.on_source_position(100, 100), "the live stream has not arrived yet");
        join.was_live_at_request = true;
        assert!(!join.on_source_position(200, 199));
        // The copy reaches 200 later, but the live stream may be far ahead by then. So the replay
        // may end only after the response to a new request.
        join.on_failed_request();
        assert!(!join.on_source_position(300, 200));
        assert!(join.on_source_position(400, 400));
    }
}
