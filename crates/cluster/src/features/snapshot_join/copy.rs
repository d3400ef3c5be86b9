//! Copies the recordings of a snapshot into this member's archive, and creates the recording in
//! which the log continues.

use archive_client::{ArchiveClient, Recording, Request};
use consensus::{MemberId, RecordingId, SnapshotEntry, SnapshotSet};
use runtime::{Nanos, Now};
use wire::position::Position;

use super::log_seed::NewLogRecording;
use super::remote::archive_of;
use super::{JoinContext, JoinError};
use crate::snapshots::remote::{Snapshot, SnapshotCopies, SourceArchive};

/// The copy is given up if it makes no progress for this time, as when its source has died.
const PROGRESS_TIMEOUT: Nanos = Nanos::from_secs(5);
/// How often the copied bytes are counted.
const COUNT_INTERVAL: Nanos = Nanos::from_millis(50);

/// The entries of recording.log for a snapshot: those of the services, then that of the module.
pub(super) fn entries(set: &SnapshotSet) -> Vec<SnapshotEntry> {
    let &SnapshotSet { term, position, timestamp, .. } = set;
    let parts = (0..).zip(set.services.iter().copied()).chain([(-1, set.module)]);
    let entry = |(service_id, recording_id)| SnapshotEntry {
        recording_id,
        term,
        position,
        timestamp,
        service_id,
    };
    parts.map(entry).collect()
}

/// A copy of another member's snapshot. This member's archive replicates the snapshot, and then
/// records the beginning of the new log.
pub(super) struct SnapshotCopy {
    source: SourceArchive,
    /// The source's descriptions of the snapshot's recordings, in the order of [`entries`].
    originals: Vec<Recording>,
    /// The leader's description of the log.
    log: Recording,
    copies: SnapshotCopies,
    step: Step,
    next_count: Nanos,
    /// `None` until the first poll, before which the journal may wait long for a slow disk.
    deadline: Option<Nanos>,
}

enum Step {
    Snapshot,
    Log(Box<NewLogRecording>),
    /// Waits until the archive has stopped each new recording, and so has written all of its data.
    Stopping {
        log: RecordingId,
        /// The recordings that may not have stopped yet, with the positions where they must end.
        unstopped: Vec<(RecordingId, Position)>,
        /// The request for the stop position of the last recording in `unstopped`.
        request: Option<Request<Option<Position>>>,
    },
}

fn length(recording: &Recording) -> i64 {
    recording.stop_position.map_or(0, |stop| stop.0 - recording.start_position.0)
}

impl SnapshotCopy {
    pub(super) fn begin(
        context: &mut JoinContext<'_>,
        (source, set): (MemberId, &SnapshotSet),
        originals: Vec<Recording>,
        log: Recording,
        now: Now,
    ) -> Result<Self, JoinError> {
        if let Some(active) = originals.iter().find(|it| it.stop_position.is_none()) {
            return Err(JoinError::NoRecording { member: source, recording_id: active.id });
        }
        context.progress.bytes_total = originals.iter().map(length).sum();
        // `term_base` is 0 here, because the replication does not use it.
        let snapshot = |entry| Snapshot { entry, term_base: Position(0) };
        Ok(Self {
            source: archive_of(context, source)?,
            originals,
            log,
            copies: SnapshotCopies::new(entries(set).into_iter().map(snapshot).collect()),
            step: Step::Snapshot,
            next_count: now.mono,
            deadline: None,
        })
    }

    /// Returns the new recording of the log, and the entries of the copied snapshot, once all these
    /// recordings have stopped. The caller polls `archive`.
    pub(super) fn poll(
        &mut self,
        context: &mut JoinContext<'_>,
        archive: &mut ArchiveClient,
        now: Now,
    ) -> Result<Option<(RecordingId, Vec<SnapshotEntry>)>, JoinError> {
        self.copies.poll_replication_id(archive)?;
        if let Some((_, error)) = archive.next_failure() {
            return Err(error.into());
        }
        self.count_bytes(context, archive, now);
        if now.mono >= *self.deadline.get_or_insert(now.mono + PROGRESS_TIMEOUT) {
            return Err(JoinError::Stalled);
        }
        let progress = &context.progress;
        match &mut self.step {
            Step::Snapshot => {
                while let Some(signal) = archive.next_signal() {
                    self.copies.on_signal(&signal);
                }
                if self.copies.poll(archive, &self.source, context.handle)? {
                    let (handle, id) = (context.handle, context.settings.cluster_id);
                    let new_log = NewLogRecording::begin(handle, id, &self.log, progress.position);
                    self.step = Step::Log(Box::new(new_log));
                    self.deadline = Some(now.mono + PROGRESS_TIMEOUT);
                }
            }
            Step::Log(new_log) => {
                if let Some((log, end)) = new_log.poll(archive)? {
                    let ends = self.originals.iter().filter_map(|it| it.stop_position);
                    let unstopped =
                        [(log, end)].into_iter().chain(self.copies.recordings().zip(ends));
                    self.step =
                        Step::Stopping { log, unstopped: unstopped.collect(), request: None };
                }
            }
            Step::Stopping { log, unstopped, request } => {
                let Some(&(id, end)) = unstopped.last() else {
                    let entries = self.copies.copied().iter().map(|it| it.entry).collect();
                    return Ok(Some((*log, entries)));
                };
                let pending = *request.get_or_insert_with(|| archive.stop_position(id.0));
                let Some(stop) = archive.take(pending).transpose()? else { return Ok(None) };
                *request = None;
                if stop.is_some_and(|stop| stop != end) {
                    return Err(JoinError::Incomplete(id.0));
                }
                unstopped.truncate(unstopped.len() - usize::from(stop.is_some()));
            }
        }
        Ok(None)
    }

    /// Whether the copy still waits for the other member.
    pub(super) const fn needs_source(&self) -> bool {
        matches!(self.step, Step::Snapshot)
    }

    /// Asks the archive to stop the replication that is under way.
    pub(super) fn stop(&self, archive: &mut ArchiveClient) {
        self.copies.stop(archive);
    }

    /// Stores the number of copied bytes in `context.progress`. If the number has grown, postpones
    /// the deadline.
    fn count_bytes(&mut self, context: &mut JoinContext<'_>, archive: &ArchiveClient, now: Now) {
        if now.mono < self.next_count {
            return;
        }
        self.next_count = now.mono + COUNT_INTERVAL;
        let complete = self.copies.copied().len();
        let current = self.copies.current_position(context.handle, archive);
        let partial = current.zip(self.originals.get(complete));
        let partial = partial.map(|(end, original)| (end.0 - original.start_position.0).max(0));
        let bytes = self.originals.iter().take(complete).map(length).sum::<i64>();
        let bytes = bytes + partial.unwrap_or(0);
        if bytes > context.progress.bytes_copied {
            context.progress.bytes_copied = bytes;
            self.deadline = Some(now.mono + PROGRESS_TIMEOUT);
        }
    }
}
