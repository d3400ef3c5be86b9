//! Copies snapshots from the archive of a member, one recording after the other.

use std::collections::VecDeque;

use archive_client::{
    ArchiveClient, RecordingSignal, RecordingSignalEvent, ReplicationParameters, Request,
};
use client::{CorrelationId, Handle};
use consensus::{RecordingId, SnapshotEntry};
use wire::position::{Position, SessionId};

use super::BackupError;
use super::source::Snapshot;
use super::source_archive::SourceArchive;
use crate::log::archive::recording::RecordedPosition;

/// The snapshots that a backup copies in one round.
pub(crate) struct SnapshotCopies {
    waiting: VecDeque<Snapshot>,
    current: Option<Copying>,
    /// Complete copies. Their recording ids are those in the backup's archive.
    copied: Vec<Snapshot>,
}

/// A recording that the backup's archive replicates.
struct Copying {
    snapshot: Snapshot,
    request: Request<i64>,
    /// Id of the replication in signals and errors. `None` until the archive answers.
    replication_id: Option<i64>,
    /// The copy. `None` until the archive has created it.
    recording_id: Option<RecordingId>,
    /// Whether everything was copied.
    is_complete: bool,
    /// Whether the replication has ended, successfully or not.
    has_ended: bool,
}

impl SnapshotCopies {
    pub(crate) fn new(snapshots: Vec<Snapshot>) -> Self {
        Self { waiting: snapshots.into(), current: None, copied: Vec::new() }
    }

    /// The complete copies.
    pub(crate) fn copied(&self) -> &[Snapshot] {
        &self.copied
    }

    /// Whether everything was copied.
    pub(crate) fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.current.is_none()
    }

    /// The copies in the backup's archive that recording.log does not name yet.
    pub(crate) fn recordings(&self) -> impl Iterator<Item = RecordingId> {
        let copied = self.copied.iter().map(|snapshot| snapshot.entry.recording_id);
        copied.chain(self.current.as_ref().and_then(|current| current.recording_id))
    }

    /// How far the recording that is being copied has grown; `None` while it is not recorded.
    pub(crate) fn current_position(
        &self,
        handle: &Handle,
        archive: &ArchiveClient,
    ) -> Option<Position> {
        let id = self.current.as_ref()?.recording_id?;
        RecordedPosition::find(handle, archive.archive_id(), id, CorrelationId(0))?.get(handle)
    }

    /// Receives the archive's answer to the current request, which contains the id of the
    /// replication. Call this before [`SnapshotCopies::on_signal`], which needs that id to
    /// recognise the signals of this replication.
    pub(crate) fn poll_replication_id(
        &mut self,
        archive: &mut ArchiveClient,
    ) -> Result<(), BackupError> {
        if let Some(current) = &mut self.current
            && current.replication_id.is_none()
        {
            current.replication_id = archive.take(current.request).transpose()?;
        }
        Ok(())
    }

    /// Asks the archive to stop the copy that is under way, and does not wait for the answer.
    pub(crate) fn stop(&self, archive: &mut ArchiveClient) {
        if let Some(id) = self.current.as_ref().and_then(|current| current.replication_id) {
            archive.stop_replication(id);
        }
    }

    pub(crate) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        let Some(current) = &mut self.current else { return };
        if current.replication_id != Some(signal.correlation_id) {
            return;
        }
        match signal.signal {
            RecordingSignal::Replicate => {
                current.recording_id = Some(RecordingId(signal.recording_id));
            }
            RecordingSignal::Sync => current.is_complete = true,
            RecordingSignal::ReplicateEnd => current.has_ended = true,
            _ => {}
        }
    }

    /// Begins the next copy if the last one is over. Returns true once all are complete.
    pub(crate) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        source: &SourceArchive,
        handle: &Handle,
    ) -> Result<bool, BackupError> {
        if let Some(current) = self.current.take_if(|current| current.has_ended) {
            let (true, Some(recording_id)) = (current.is_complete, current.recording_id) else {
                // Keeps the incomplete copy, so that `recordings` returns it for deletion.
                let id = current.snapshot.entry.recording_id;
                self.current = Some(current);
                return Err(BackupError::IncompleteSnapshot(id));
            };
            let entry = SnapshotEntry { recording_id, ..current.snapshot.entry };
            self.copied.push(Snapshot { entry, ..current.snapshot });
        }
        if self.current.is_some() {
            return Ok(false);
        }
        let Some(snapshot) = self.waiting.pop_front() else { return Ok(true) };
        #[allow(clippy::cast_possible_truncation)] // Any number that no other stream uses will do.
        let session_id = SessionId(handle.next_correlation_id().0 as i32);
        let parameters = ReplicationParameters {
            replication_channel: &source.replication_channel,
            replication_session_id: Some(session_id),
            encoded_credentials: &source.credentials,
            src_response_channel: &source.replication_response_channel,
            ..ReplicationParameters::default()
        };
        let (id, stream_id) = (snapshot.entry.recording_id.0, source.control_stream_id);
        let request = archive.replicate(id, &source.control_channel, stream_id, &parameters);
        self.current = Some(Copying {
            snapshot,
            request,
            replication_id: None,
            recording_id: None,
            is_complete: false,
            has_ended: false,
        });
        Ok(false)
    }
}
