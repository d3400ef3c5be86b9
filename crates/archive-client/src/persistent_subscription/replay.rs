//! [`ReplayStart`]: requests a replay, and subscribes to it.
//!
//! The order of these two steps depends on the channel:
//!
//! - If the channel has port 0, the subscription is added first, so that the driver chooses a port.
//!   The request must name that port.
//! - For a response channel, the subscription is also added first, because the request refers to
//!   the subscription.
//! - For any other channel, the replay is requested first, so that the subscription can name the
//!   session id of the replay.

use client::Handle;
use runtime::{Nanos, Now};
use wire::archive::response::ArchiveErrorCode;
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, key};

use crate::answer::{ReplaySession, Request};
use crate::archive_client::ArchiveClient;
use crate::error::RequestError;
use crate::parameters::ReplayParameters;
use crate::persistent_subscription::error::StepError;
use crate::persistent_subscription::stream::Stream;
use crate::response_replay::ResponseReplay;

/// A replay that has begun.
pub(super) struct Replay {
    pub(super) session: ReplaySession,
    pub(super) stream: Stream,
    /// Owns the publication on which the replay was requested, if that is a separate one.
    _request: ReplayRequest,
}

enum ReplayRequest {
    OnControlStream(Request<ReplaySession>),
    ForResponseChannel(Box<ResponseReplay>),
}

pub(super) struct ReplayStart {
    recording_id: i64,
    position: Position,
    channel: ChannelUri,
    stream_id: StreamId,
    /// The subscription to the replay. `None` if the replay is requested first.
    stream: Option<Stream>,
    request: Option<ReplayRequest>,
    /// Time by which the driver must have added the subscription and opened its port.
    deadline: Nanos,
}

impl ReplayStart {
    pub(super) fn new(
        (recording_id, position): (i64, Position),
        (channel, stream_id): (&ChannelUri, StreamId),
        handle: &Handle,
        deadline: Nanos,
    ) -> Self {
        let needs_port = channel.value(key::ENDPOINT).is_some_and(|it| it.ends_with(":0"));
        let subscribes_first = needs_port || ResponseReplay::is_needed_for(channel);
        let stream = subscribes_first.then(|| Stream::add(handle, &channel.to_string(), stream_id));
        let channel = channel.clone();
        Self { recording_id, position, channel, stream_id, stream, request: None, deadline }
    }

    /// One pass. Returns the replay once the archive has started it.
    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        now: Now,
    ) -> Result<Option<Replay>, StepError> {
        let Some(mut request) = self.request.take() else {
            self.request = self.request_replay(archive)?;
            if self.request.is_none() && now.mono >= self.deadline {
                return Err(StepError::Retry("the replay channel has no port".to_string()));
            }
            return Ok(None);
        };
        let Some(session) = request.poll(archive)? else {
            self.request = Some(request);
            return Ok(None);
        };
        let stream = self.stream.take().unwrap_or_else(|| {
            let channel = self.channel.clone().with(key::SESSION_ID, session.session_id().0);
            Stream::add(handle, &channel.to_string(), self.stream_id)
        });
        Ok(Some(Replay { session, stream, _request: request }))
    }

    /// Requests the replay; `None` while the request has to wait for the subscription.
    fn request_replay(
        &mut self,
        archive: &mut ArchiveClient,
    ) -> Result<Option<ReplayRequest>, StepError> {
        let (id, position) = (self.recording_id, Some(self.position));
        let parameters = ReplayParameters { position, ..ReplayParameters::default() };
        let channel = match self.stream.as_mut().map(Stream::subscription).transpose()? {
            None => Some(self.channel.to_string()),
            Some(None) => None,
            Some(Some(subscription)) if ResponseReplay::is_needed_for(&self.channel) => {
                let request = ResponseReplay::new(archive, id, subscription, &parameters);
                return Ok(Some(ReplayRequest::ForResponseChannel(Box::new(request))));
            }
            Some(Some(subscription)) => subscription.resolved_channel(),
        };
        let request = channel.map(|it| archive.replay(id, &it, self.stream_id, &parameters));
        Ok(request.map(ReplayRequest::OnControlStream))
    }
}

impl ReplayRequest {
    /// Returns the replay once the archive has started it.
    fn poll(&mut self, archive: &mut ArchiveClient) -> Result<Option<ReplaySession>, StepError> {
        match self {
            Self::OnControlStream(request) => Ok(archive.take_or_fail(*request, "replay")?),
            Self::ForResponseChannel(replay) => Ok(replay.poll(archive)?),
        }
    }
}

/// Whether the archive may accept the same replay later.
///
/// - `MaxReplays`: another replay may end.
/// - `InvalidPosition`: when the live stream is lost, the subscription can be ahead of an active
///   recording, which then still grows. Before the next attempt, `replay_position` refuses a
///   position that the recording will never have.
pub(super) fn may_succeed_later(error: &RequestError) -> bool {
    use ArchiveErrorCode::{InvalidPosition, MaxReplays};
    matches!(error, RequestError::Refused { cause, .. }
        if matches!(cause.code, InvalidPosition | MaxReplays))
}
