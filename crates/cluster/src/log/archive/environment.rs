//! Archive, driver client and settings, which all parts of [`LogArchive`](super::LogArchive) share.

use archive_client::{ArchiveClient, Deletion, FromAnswer, ReplaySession, Request};
use client::Handle;
use consensus::RecordingId;
use runtime::{Nanos, Now};
use wire::position::StreamId;

use super::LogFault;
use crate::options::config::{ChannelsConfig, Settings};

/// Time limit for an event that follows a request, such as the start of a recording.
pub(crate) const EVENT_TIMEOUT: Nanos = Nanos::from_secs(10);
/// How often to check for changes that cause no event, such as a new counter.
pub(crate) const POLL_INTERVAL: Nanos = Nanos::from_millis(10);

pub(crate) struct Environment {
    pub(crate) archive: ArchiveClient,
    /// Stream on which the archives of the other members receive requests.
    pub(crate) archive_stream: StreamId,
    pub(crate) handle: Handle,
    pub(crate) settings: Settings,
    pub(crate) channels: ChannelsConfig,
}

impl Environment {
    pub(crate) const fn log_stream(&self) -> StreamId {
        StreamId(self.channels.log_stream_id)
    }

    /// Takes the response to a request; `None` until the response has arrived.
    pub(crate) fn take_response<T: FromAnswer>(
        &mut self,
        request: Request<T>,
    ) -> Result<Option<T>, LogFault> {
        take_response(&mut self.archive, request)
    }
}

/// Takes the response to a request; `None` until the response has arrived.
pub(crate) fn take_response<T: FromAnswer>(
    archive: &mut ArchiveClient,
    request: Request<T>,
) -> Result<Option<T>, LogFault> {
    archive.take(request).transpose().map_err(LogFault::from)
}

/// A time limit for an event, with the text of the error that follows if the event is missing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    at: Nanos,
    timeout: Nanos,
    missing_event: &'static str,
}

impl Deadline {
    /// The event must happen within [`EVENT_TIMEOUT`] from now. `missing_event` is a clause for the
    /// error, such as "recording did not begin".
    pub(crate) fn new(now: Now, missing_event: &'static str) -> Self {
        Self::within(EVENT_TIMEOUT, now, missing_event)
    }

    pub(crate) fn within(timeout: Nanos, now: Now, missing_event: &'static str) -> Self {
        Self { at: now.mono + timeout, timeout, missing_event }
    }

    pub(crate) const fn at(self) -> Nanos {
        self.at
    }

    pub(crate) fn check(self, now: Now) -> Result<(), LogFault> {
        if now.mono < self.at {
            Ok(())
        } else {
            Err(LogFault::Late { what: self.missing_event, waited: self.timeout })
        }
    }
}

/// Stops replays that are not needed any more, and deletes the recordings of failed snapshots. No
/// other part of the member waits for these operations of the archive.
#[derive(Default)]
pub(crate) struct Cleanup {
    replays: Vec<Request<ReplaySession>>,
    stops: Vec<Request<()>>,
    deletions: Vec<Deletion>,
}

impl Cleanup {
    /// Stops a requested replay once the archive has answered the request. The answer contains the
    /// session id that is needed to stop the replay.
    pub(crate) fn stop_once_started(&mut self, request: Request<ReplaySession>) {
        self.replays.push(request);
    }

    pub(crate) fn stop(&mut self, archive: &mut ArchiveClient, replay: ReplaySession) {
        self.stops.push(archive.stop_replay(replay));
    }

    pub(crate) fn delete(&mut self, archive: &mut ArchiveClient, id: RecordingId, now: Now) {
        self.deletions.push(Deletion::begin(archive, id.0, EVENT_TIMEOUT, now));
    }

    /// When to poll again if the archive sends nothing before.
    pub(crate) fn due(&self) -> Nanos {
        self.deletions.iter().map(Deletion::due).min().unwrap_or(Nanos::MAX)
    }

    /// Receives the answers of the archive, and ignores errors. Each request is answered or times
    /// out, so the lists of operations stay short.
    pub(crate) fn poll(&mut self, archive: &mut ArchiveClient, now: Now) {
        self.deletions.retain_mut(|deletion| matches!(deletion.poll(archive, now), Ok(false)));
        let stops = &mut self.stops;
        self.replays.retain(|request| match archive.take(*request) {
            None => true,
            Some(Ok(replay)) => {
                stops.push(archive.stop_replay(replay));
                false
            }
            Some(Err(_)) => false,
        });
        stops.retain(|request| archive.take(*request).is_none());
    }
}
