//! Reads a recording of the backup's own archive.

use archive_client::{ArchiveClient, ReplayParameters, ReplaySession, Request};
use client::{Fragment, Handle, Pending, Subscription};
use consensus::RecordingId;
use runtime::Now;
use wire::position::{Position, StreamId};

use crate::log::archive::environment::{Cleanup, Deadline};
use crate::snapshots::remote::BackupError;

/// Stream on which the backup's archive replays the copy.
const REPLAY_STREAM: StreamId = StreamId(103);
/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 256;
/// Error text if the replay stops.
const NO_PROGRESS: &str = "no progress in the replay of the copy";

pub(super) struct LocalReplay {
    state: State,
    /// The position that the replay has reached; `None` before it has begun.
    position: Option<Position>,
    has_ended: bool,
    /// Set again whenever something was read.
    deadline: Deadline,
}

enum State {
    Requested(Request<ReplaySession>),
    Subscribing(ReplaySession, Pending<Subscription>),
    Reading(ReplaySession, Subscription),
}

impl LocalReplay {
    pub(super) fn begin(
        archive: &mut ArchiveClient,
        recording_id: RecordingId,
        parameters: &ReplayParameters,
        now: Now,
    ) -> Self {
        let request = archive.replay(recording_id.0, "aeron:ipc", REPLAY_STREAM, parameters);
        let deadline = Deadline::new(now, NO_PROGRESS);
        Self { state: State::Requested(request), position: None, has_ended: false, deadline }
    }

    pub(super) const fn position(&self) -> Option<Position> {
        self.position
    }

    /// Whether all was read that the archive will send.
    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns the number of fragments that were read.
    pub(super) fn poll(
        &mut self,
        (archive, handle): (&mut ArchiveClient, &Handle),
        now: Now,
        on_fragment: impl FnMut(Fragment<'_>),
    ) -> Result<usize, BackupError> {
        self.deadline.check(now)?;
        match &mut self.state {
            State::Requested(request) => {
                if let Some(replay) = archive.take(*request).transpose()? {
                    let channel = format!("aeron:ipc?session-id={}", replay.session_id().0);
                    let pending = handle.add_subscription(&channel, REPLAY_STREAM);
                    self.state = State::Subscribing(replay, pending);
                }
            }
            State::Subscribing(replay, pending) => {
                if let Some(subscription) = pending.poll()? {
                    self.state = State::Reading(*replay, subscription);
                }
            }
            State::Reading(_, subscription) => {
                subscription.update();
                let Some(image) = subscription.images_mut().next() else {
                    self.has_ended = self.position.is_some();
                    return Ok(0);
                };
                let count = image.poll(FRAGMENT_LIMIT, on_fragment);
                self.has_ended = image.is_end_of_stream() || image.is_closed();
                if Some(image.position()) > self.position {
                    self.position = Some(image.position());
                    self.deadline = Deadline::new(now, NO_PROGRESS);
                }
                return Ok(count);
            }
        }
        Ok(0)
    }

    /// Ends the replay before its end.
    pub(super) fn stop(self, archive: &mut ArchiveClient, cleanup: &mut Cleanup) {
        match self.state {
            _ if self.has_ended => {}
            State::Requested(request) => cleanup.stop_once_started(request),
            State::Subscribing(replay, _) | State::Reading(replay, _) => {
                cleanup.stop(archive, replay);
            }
        }
    }
}
