//! Opens replays and recordings in an archive that uses the caller's driver. The consensus module
//! and the service container load and record their snapshots with these. The caller polls the
//! archive, and limits the time.

use client::{AddError, CorrelationId, ExclusivePublication, Handle, Pending, Subscription};
use runtime::{Nanos, Now};
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::{
    ArchiveClient, RecordingPosition, RecordingSignal, RecordingSignalEvent, ReplayParameters,
    ReplaySession, Request, RequestError, SourceLocation,
};

/// A new counter causes no event, so it is searched for at this interval.
const SEARCH_INTERVAL: Nanos = Nanos::from_millis(10);

/// A replay, from its request until the caller has subscribed to it.
pub struct ReplayStart {
    request: Request<ReplaySession>,
    stream: (ChannelUri, StreamId),
    subscription: Option<Pending<Subscription>>,
}

impl ReplayStart {
    /// Requests the replay.
    pub fn new(
        archive: &mut ArchiveClient,
        recording_id: i64,
        stream: (ChannelUri, StreamId),
        parameters: &ReplayParameters,
    ) -> Self {
        let request = archive.replay(recording_id, &stream.0.to_string(), stream.1, parameters);
        Self { request, stream, subscription: None }
    }

    /// The id by which the archive's failures name the replay.
    #[must_use]
    pub const fn id(&self) -> CorrelationId {
        self.request.id()
    }

    /// Returns the subscription, whose only image will be that of the replay.
    ///
    /// # Errors
    /// The archive or the driver has refused.
    pub fn poll<E: From<RequestError> + From<AddError>>(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
    ) -> Result<Option<Subscription>, E> {
        if let Some(pending) = &mut self.subscription {
            return Ok(pending.poll()?);
        }
        self.subscription = archive.take(self.request).transpose()?.map(|replay| {
            let channel = self.stream.0.clone().with(key::SESSION_ID, replay.session_id().0);
            handle.add_subscription(&channel.to_string(), self.stream.1)
        });
        Ok(None)
    }
}

/// A new publication, until the archive records it. The recording stops when the publication ends.
pub struct RecordingStart {
    pending: Pending<ExclusivePublication>,
    channel: ChannelUri,
    requested: Option<(ExclusivePublication, Request<i64>)>,
    recording_id: Option<i64>,
    next_search: Option<Nanos>,
}

impl RecordingStart {
    /// The archive will record the session of the publication on `channel`.
    #[must_use]
    pub const fn new(pending: Pending<ExclusivePublication>, channel: ChannelUri) -> Self {
        Self { pending, channel, requested: None, recording_id: None, next_search: None }
    }

    /// The id by which the archive's failures name the recording, while it is requested.
    #[must_use]
    pub fn id(&self) -> Option<CorrelationId> {
        self.requested.as_ref().map(|(_, request)| request.id())
    }

    /// `None` until the archive has signalled the start.
    #[must_use]
    pub const fn recording_id(&self) -> Option<i64> {
        self.recording_id
    }

    /// When to poll again if the archive sends nothing.
    #[must_use]
    pub fn due(&self) -> Nanos {
        self.next_search.unwrap_or(Nanos::MAX)
    }

    /// The caller passes in all signals of the archive.
    pub fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        if signal.signal == RecordingSignal::Start
            && self.id() == Some(CorrelationId(signal.correlation_id))
        {
            self.recording_id = Some(signal.recording_id);
        }
    }

    /// Returns the publication and the counter of its recording.
    ///
    /// # Errors
    /// The archive or the driver has refused.
    pub fn poll<E: From<RequestError> + From<AddError>>(
        &mut self,
        archive: &mut ArchiveClient,
        now: Now,
    ) -> Result<Option<(ExclusivePublication, RecordingPosition)>, E> {
        let Some((publication, request)) = &self.requested else {
            self.requested = self.pending.poll()?.map(|publication| {
                self.channel.set(key::SESSION_ID, publication.session_id().0);
                let (channel, stream_id) = (self.channel.to_string(), publication.stream_id());
                let (location, auto_stop) = (SourceLocation::Local, true);
                (publication, archive.start_recording(&channel, stream_id, location, auto_stop))
            });
            return Ok(None);
        };
        archive.take(*request).transpose()?;
        // Before the signal, the counter may exist without its first value.
        if self.recording_id.is_none() || Some(now.mono) < self.next_search {
            return Ok(None);
        }
        let counter = RecordingPosition::find(archive.handle(), None, |key| {
            (key.session_id, Some(key.recording_id))
                == (publication.session_id(), self.recording_id)
        });
        self.next_search = counter.is_none().then(|| now.mono + SEARCH_INTERVAL);
        Ok(counter.and_then(|counter| Some((self.requested.take()?.0, counter))))
    }
}
