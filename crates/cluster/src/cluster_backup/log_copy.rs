//! Copies the log: the archive of a member replays it, and the backup's archive records the replay.
//!
//! The replay pauses at the member's commit position, and continues when that position advances. So
//! the copy never has messages that a later leader could replace.

use archive_client::{
    ArchiveClient, Recording, RecordingSignalEvent, ReplayParameters, ReplaySession, Request,
    SourceLocation,
};
use client::Handle;
use consensus::RecordingId;
use runtime::{Nanos, Now};
use wire::position::{Position, StreamId};
use wire::uri::key;

use super::plan::Source;
use super::{BackupError, Config};
use crate::log_archive::environment::POLL_INTERVAL;
use crate::log_archive::recording::{PendingRecording, RecordedPosition, StartedRecording};

/// Maximum number of copies of the log that are listed.
const COPIES_MAX: usize = 256;

/// Copies the log. First looks for an earlier copy, to continue it.
pub(super) struct LogCopy {
    state: State,
    /// Whether to begin a new recording if the earlier copy cannot be continued. A copy cannot be
    /// continued once the member has deleted the part of the log that follows the copy.
    may_start_new_copy: bool,
}

enum State {
    /// Looks for a copy that an earlier run has left.
    Find(Request<Vec<Recording>>),
    /// Stops the earlier copy, which is still active.
    Stop(Request<bool>),
    /// Waits until this time, and then looks for the stopped copy.
    FindAgainAt(Nanos),
    /// Asks the member where its log begins, to check whether this earlier copy can be continued.
    CheckLogStart(Box<Recording>, Request<Position>),
    Starting(Box<Starting>),
    Active(Box<Active>),
}

struct Starting {
    recording: PendingRecording,
    /// The request for the replay, sent to the member's archive; `None` once it was answered.
    replay: Option<Request<ReplaySession>>,
    channel: String,
    /// Where the earlier copy begins; `None` if there is none.
    start: Option<Position>,
}

struct Active {
    recording_id: RecordingId,
    counter: RecordedPosition,
    channel: String,
    start: Position,
}

/// The recording of an active copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CopiedLog {
    pub(super) recording_id: RecordingId,
    /// Where the copy begins.
    pub(super) start: Position,
    /// Where it ends now.
    pub(super) end: Position,
}

impl LogCopy {
    pub(super) fn new(
        archive: &mut ArchiveClient,
        config: &Config,
        may_start_new_copy: bool,
    ) -> Self {
        Self { state: State::Find(find_copies(archive, config)), may_start_new_copy }
    }

    pub(super) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        if let State::Starting(starting) = &mut self.state {
            starting.recording.on_signal(signal);
        }
    }

    /// The copy while it is active; `None` before.
    ///
    /// # Errors
    /// The copy has ended, because the member stopped the replay or is gone.
    pub(super) fn copied(&self, handle: &Handle) -> Result<Option<CopiedLog>, BackupError> {
        let State::Active(active) = &self.state else { return Ok(None) };
        let end = active.counter.get(handle).ok_or(BackupError::LogEnded)?;
        let Active { recording_id, start, .. } = **active;
        Ok(Some(CopiedLog { recording_id, start, end }))
    }

    /// Asks the backup's archive to stop the recording, and does not wait for the answer. That is
    /// safe because the next [`LogCopy`] waits until the recording has stopped.
    pub(super) fn stop(&self, archive: &mut ArchiveClient, config: &Config) {
        let channel = match &self.state {
            State::Find(_) | State::Stop(_) | State::FindAgainAt(_) | State::CheckLogStart(..) => {
                return;
            }
            State::Starting(starting) => &starting.channel,
            State::Active(active) => &active.channel,
        };
        archive.stop_recording(channel, StreamId(config.log_stream_id));
    }

    /// Takes the next step in starting the copy. Does nothing once the copy is active. `local` is
    /// the client of the backup's archive, and `remote` is the client of the member's archive.
    pub(super) fn poll(
        &mut self,
        (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
        source: &Source,
        config: &Config,
        handle: &Handle,
        now: Now,
    ) -> Result<(), BackupError> {
        let next = match &mut self.state {
            State::Find(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(mut recordings) => match recordings.pop() {
                    Some(Recording { id, stop_position: None, .. }) => {
                        State::Stop(local.stop_recording_by_identity(id))
                    }
                    Some(earlier) => {
                        State::CheckLogStart(Box::new(earlier), remote.start_position(source.log.0))
                    }
                    None => start((local, remote), None, source, config, handle, now)?,
                },
            },
            State::CheckLogStart(earlier, request) => {
                let Some(remote_start) = remote.take(*request).transpose()? else { return Ok(()) };
                let end = earlier.stop_position.unwrap_or(earlier.start_position);
                if end < remote_start && !self.may_start_new_copy {
                    let member = source.member.id.0;
                    return Err(BackupError::Purged { member, start: remote_start.0, end: end.0 });
                }
                let earlier = (end >= remote_start).then(|| Recording::clone(earlier));
                start((local, remote), earlier, source, config, handle, now)?
            }
            State::Stop(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(_) => State::FindAgainAt(now.mono + POLL_INTERVAL),
            },
            State::FindAgainAt(at) if now.mono < *at => return Ok(()),
            State::FindAgainAt(_) => State::Find(find_copies(local, config)),
            State::Starting(starting) => {
                if let Some(request) = starting.replay
                    && remote.take(request).transpose()?.is_some()
                {
                    starting.replay = None;
                }
                let Some(started) = starting.recording.poll(local, handle, now)? else {
                    return Ok(());
                };
                let StartedRecording { recording_id, position, counter } = started;
                let start = starting.start.unwrap_or(position);
                let channel = std::mem::take(&mut starting.channel);
                State::Active(Box::new(Active { recording_id, counter, channel, start }))
            }
            State::Active(_) => return Ok(()),
        };
        self.state = next;
        Ok(())
    }
}

/// Requests the recordings of the log's stream. The last one is the newest copy. An older copy
/// exists only if the backup had to begin a new one, and only until the new one is complete.
fn find_copies(archive: &mut ArchiveClient, config: &Config) -> Request<Vec<Recording>> {
    archive.list_recordings_for_uri(0, COPIES_MAX, "", StreamId(config.log_stream_id))
}

/// Asks the backup's archive to record the replay, and then asks the member's archive to send the
/// replay. Continues an earlier copy at its end.
fn start(
    (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
    earlier: Option<Recording>,
    source: &Source,
    config: &Config,
    handle: &Handle,
    now: Now,
) -> Result<State, BackupError> {
    #[allow(clippy::cast_possible_truncation)] // Any number that no other stream uses will do.
    let session_id = handle.next_correlation_id().0 as i32;
    let replayed = config.catchup_uri()?.with(key::SESSION_ID, session_id);
    // With `rejoin=false`, the driver does not add the stream again after its image has ended.
    let channel = replayed.clone().with(key::REJOIN, false).to_string();
    let (stream_id, remote_location) = (StreamId(config.log_stream_id), SourceLocation::Remote);
    // The last argument is `auto_stop`: the archive's subscription ends with the replay.
    let request = match &earlier {
        Some(copy) => local.extend_recording(copy.id, &channel, stream_id, remote_location, true),
        None => local.start_recording(&channel, stream_id, remote_location, true),
    };
    let parameters = ReplayParameters {
        position: earlier.as_ref().and_then(|copy| copy.stop_position),
        bounding_counter: Some(source.commit_position),
        ..ReplayParameters::default()
    };
    let replay = remote.replay(source.log.0, &replayed.to_string(), stream_id, &parameters);
    Ok(State::Starting(Box::new(Starting {
        recording: PendingRecording::new(request, now),
        replay: Some(replay),
        channel,
        start: earlier.map(|copy| copy.start_position),
    })))
}
