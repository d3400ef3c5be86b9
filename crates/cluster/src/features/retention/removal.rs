//! Removes old snapshots and the old log from recording.log and from the archive, one request at a
//! time. The archive deletes the files in the background.
//!
//! The next step depends only on recording.log and the archive, so a removal continues after a
//! crash:
//!
//! | step | after a crash |
//! |---|---|
//! | mark the entries of old snapshots as invalid, and sync | the member starts from a newer
//! snapshot |
//! | purge each recording that an invalid entry names | an unknown recording counts as purged |
//! | remove that entry | the entry is removed later |
//! | purge the segments of the log | the next purge also deletes segments that were left |
//! | purge snapshots that have no entry because of a crash or a failure | they are found again |

use archive_client::{
    ArchiveClient, ArchiveErrorCode, Recording, RecordingSignal, Request, RequestError,
};
use client::CorrelationId;
use consensus::storage::PurgeLimits;
use consensus::{LeadershipTermId, Outcome, RecordingId, SnapshotEntry};
use runtime::Nanos;
use wire::cluster::retention::SNAPSHOT_OF_KEY;
use wire::position::Position;
use wire::uri::ChannelUri;

use crate::files::persist::{PersistError, Persister};
use crate::files::recording_log::RecordingLog;

/// One request purges at most this many bytes of the log, or one segment if that is longer.
const PURGE_LENGTH_MAX: i64 = 256 << 20;
/// Longest wait for the archive's signal that it has deleted the files of a request.
const DELETION_TIMEOUT: Nanos = Nanos::from_secs(10);
/// Pause after the archive has refused a request. The usual cause is a replay that still needs the
/// data.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// An error is reported each time the archive has refused this many requests in a row.
const REFUSALS_UNTIL_REPORT: u32 = 60;
/// How often the archive is searched for snapshots that recording.log does not name.
const SEARCH_INTERVAL: Nanos = Nanos::from_secs(5);
const LISTING_LENGTH: usize = 32;

/// What may be removed now.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) log_recording: RecordingId,
    /// Snapshots before this position are removed.
    pub(crate) snapshots: Position,
    /// Snapshots at these positions are kept nevertheless, as other members may be copying them.
    pub(crate) needed: Vec<Position>,
    /// If given, no other snapshots than these are removed.
    pub(crate) only: Option<Vec<(Position, LeadershipTermId)>>,
    /// Segments of the log that end at this position or before are purged.
    pub(crate) log: Position,
    /// The part of all that for which a snapshot has been read back. The rest waits.
    pub(crate) proven: PurgeLimits,
    /// True if no snapshot is being taken or copied. Only then may a snapshot that recording.log
    /// does not name be purged.
    pub(crate) may_purge_unlisted: bool,
}

impl Limits {
    fn covers(&self, entry: &SnapshotEntry) -> bool {
        entry.position < self.snapshots
            && self.only.as_ref().is_none_or(|only| only.contains(&(entry.position, entry.term)))
    }
}

/// The result of a step, for counters and for the error log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// This many snapshots were removed.
    Removed(usize),
    /// The log was purged, and now begins at this position.
    Purged(Position),
    Failed(String),
}

/// The state of removals. It belongs to one session with the archive.
pub(crate) struct Removal {
    cluster_id: i32,
    step: Step,
    /// The description of the log's recording; `None` if it has to be requested.
    log: Option<Recording>,
    snapshot_refusals: Refusals,
    log_refusals: Refusals,
    /// All recordings with lower ids were searched for snapshots that recording.log lacks.
    search_from: i64,
    next_search: Nanos,
    /// Whether something waits only for [`Limits::proven`].
    pub(super) lacks_proof: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Idle,
    PurgingSnapshot(RecordingId, Request<i64>),
    /// The recording is gone, and its entry has to be removed.
    RemovingEntry(RecordingId),
    DescribingLog(Request<Option<Recording>>),
    PurgingLog(Position, Request<i64>),
    /// Waits until the archive has deleted the purged segments of the log, or until this deadline.
    DeletingLog(CorrelationId, Nanos),
    Searching(Request<Vec<Recording>>),
}

/// Counts how many times in a row the archive has refused one kind of request.
#[derive(Default)]
struct Refusals {
    count: u32,
    retry_at: Nanos,
}

impl Refusals {
    fn add(&mut self, subject: &str, error: &RequestError, now: Nanos) -> Option<Event> {
        (self.count, self.retry_at) = (self.count.saturating_add(1), now + RETRY_INTERVAL);
        let is_reported = self.count.is_multiple_of(REFUSALS_UNTIL_REPORT);
        is_reported
            .then(|| Event::Failed(format!("cannot remove {subject}, still trying: {error}")))
    }
}

impl Removal {
    pub(crate) fn new(cluster_id: i32) -> Self {
        Self {
            cluster_id,
            step: Step::Idle,
            log: None,
            snapshot_refusals: Refusals::default(),
            log_refusals: Refusals::default(),
            search_from: 0,
            next_search: Nanos(0),
            lacks_proof: false,
        }
    }

    /// Discards the cached description of the log's recording. Call this whenever that recording
    /// may have been replaced.
    pub(crate) fn clear_cached_log(&mut self) {
        self.log = None;
    }

    /// Takes the answer to the last request, or begins the next step. Call this after polling
    /// `archive`, and before other code takes its signals.
    ///
    /// # Errors
    /// recording.log cannot be written.
    pub(crate) fn step(
        &mut self,
        archive: &mut ArchiveClient,
        persister: &mut Persister,
        limits: &Limits,
        now: Nanos,
    ) -> Result<Option<Event>, PersistError> {
        match self.step {
            // While a change of recording.log is not durable, no recording may be purged.
            Step::Idle if persister.is_idle() => {
                return self.begin(archive, persister, limits, now);
            }
            Step::Idle => {}
            Step::PurgingSnapshot(id, request) => {
                return Ok(archive
                    .take(request)
                    .and_then(|it| self.on_snapshot_purged(id, it, now)));
            }
            Step::RemovingEntry(id) => {
                if persister.edit_snapshots(|log| log.remove_invalid(id))? == Outcome::Done {
                    self.step = Step::Idle;
                }
            }
            Step::DescribingLog(request) => {
                if let Some(answer) = archive.take(request) {
                    (self.step, self.log) = (Step::Idle, answer.ok().flatten());
                    if self.log.is_none() {
                        self.log_refusals.retry_at = now + RETRY_INTERVAL;
                    }
                }
            }
            Step::PurgingLog(start, request) => {
                let Some(answer) = archive.take(request) else { return Ok(None) };
                (self.step, self.log) = (Step::Idle, None);
                if let Err(error) = answer {
                    return Ok(self.log_refusals.add("the old log", &error, now));
                }
                self.log_refusals = Refusals::default();
                self.step = Step::DeletingLog(request.id(), now + DELETION_TIMEOUT);
                self.await_deletion(archive, now);
                return Ok(Some(Event::Purged(start)));
            }
            Step::DeletingLog(..) => self.await_deletion(archive, now),
            Step::Searching(request) => {
                if let Some(answer) = archive.take(request) {
                    self.step = Step::Idle;
                    if limits.may_purge_unlisted && persister.is_idle() {
                        self.on_listed(
                            &answer.unwrap_or_default(),
                            archive,
                            persister.recording_log(),
                        );
                    }
                }
            }
        }
        Ok(None)
    }

    fn begin(
        &mut self,
        archive: &mut ArchiveClient,
        persister: &mut Persister,
        limits: &Limits,
        now: Nanos,
    ) -> Result<Option<Event>, PersistError> {
        let recording_log = persister.recording_log();
        let mut old: Vec<_> = recording_log.valid_snapshots().collect();
        old.retain(|entry| limits.covers(entry) && !limits.needed.contains(&entry.position));
        let is_proven = |entry: &SnapshotEntry| entry.position < limits.proven.snapshots;
        self.lacks_proof = !old.iter().all(is_proven)
            || recording_log.invalid_snapshot(|it| limits.covers(it) && !is_proven(it)).is_some()
            || self.next_start(limits.log, 0) > self.next_start(limits.proven.log, 0);
        old.retain(is_proven);
        if !old.is_empty() {
            let mut ids = old.iter().map(|entry| entry.recording_id);
            persister.edit_snapshots(|log| ids.try_for_each(|id| log.invalidate(id).map(drop)))?;
            let count = old.iter().filter(|entry| entry.service_id == -1).count();
            // Restarts the search for snapshots that recording.log does not name. A snapshot copied
            // from another member replaces the entries of a local one at the same position. No
            // entry names the local recordings then, and their ids may be below `search_from`.
            self.search_from = 0;
            return Ok(Some(Event::Removed(count)));
        }
        let invalid = recording_log.invalid_snapshot(|it| limits.covers(it) && is_proven(it));
        if let Some(id) = invalid.filter(|_| self.snapshot_refusals.retry_at <= now) {
            // If the catalog of the archive was lost, the id may belong to another recording now.
            let is_in_use = id == limits.log_recording || recording_log.has_snapshot(id);
            self.step = match is_in_use {
                true => Step::RemovingEntry(id),
                false => Step::PurgingSnapshot(id, archive.purge_recording(id.0)),
            };
        } else if let Some(step) = self.next_log_step(archive, limits, now) {
            self.step = step;
        } else if limits.may_purge_unlisted
            && self.next_search.max(self.snapshot_refusals.retry_at) <= now
        {
            self.next_search = now + SEARCH_INTERVAL;
            self.step = Step::Searching(archive.list_recordings(self.search_from, LISTING_LENGTH));
        }
        Ok(None)
    }

    fn next_log_step(
        &self,
        archive: &mut ArchiveClient,
        limits: &Limits,
        now: Nanos,
    ) -> Option<Step> {
        if limits.log.0 == 0 || now < self.log_refusals.retry_at {
            return None;
        }
        let id = limits.log_recording.0;
        if self.log.as_ref().is_none_or(|log| log.id != id) {
            return Some(Step::DescribingLog(archive.list_recording(id)));
        }
        // After a refusal, tries only the first segment: the replay that caused the refusal may no
        // longer need it.
        let length_max = if self.log_refusals.count > 0 { 0 } else { PURGE_LENGTH_MAX };
        let start = self.next_start(limits.log.min(limits.proven.log), length_max)?;
        Some(Step::PurgingLog(start, archive.purge_segments(id, start)))
    }

    /// See [`start_after_purge`]. `None` also while the log is not described.
    fn next_start(&self, limit: Position, length_max: i64) -> Option<Position> {
        let log = self.log.as_ref()?;
        let first_base = log.start_position.0 & -i64::from(log.term_length);
        start_after_purge(first_base, log.segment_length.into(), limit, length_max)
    }

    fn await_deletion(&mut self, archive: &mut ArchiveClient, now: Nanos) {
        let Step::DeletingLog(id, deadline) = self.step else { return };
        let signal = archive.next_signal_of(id);
        if signal.is_some_and(|it| it.signal == RecordingSignal::Delete) || now >= deadline {
            self.step = Step::Idle;
        }
    }

    fn on_snapshot_purged(
        &mut self,
        id: RecordingId,
        answer: Result<i64, RequestError>,
        now: Nanos,
    ) -> Option<Event> {
        if let Some(error) = answer.err().filter(|error| !is_unknown_recording(error)) {
            self.step = Step::Idle;
            return self.snapshot_refusals.add("an old snapshot", &error, now);
        }
        (self.step, self.snapshot_refusals) = (Step::RemovingEntry(id), Refusals::default());
        None
    }

    /// Begins to purge the first listed snapshot of this cluster that recording.log does not name.
    fn on_listed(
        &mut self,
        listed: &[Recording],
        archive: &mut ArchiveClient,
        recording_log: &RecordingLog,
    ) {
        let own_id = self.cluster_id.to_string();
        for recording in listed {
            let id = RecordingId(recording.id);
            let channel = ChannelUri::parse(&recording.original_channel);
            let is_own = channel.is_ok_and(|it| it.value(SNAPSHOT_OF_KEY) == Some(&own_id));
            if is_own && !recording_log.has_snapshot_entry(id) {
                // The next search begins here again, in case the archive refuses.
                self.step = Step::PurgingSnapshot(id, archive.purge_recording(id.0));
                self.next_search = Nanos(0);
                return;
            }
            self.search_from = recording.id + 1;
        }
        if listed.len() == LISTING_LENGTH {
            self.next_search = Nanos(0);
        }
    }
}

/// The position at which the log begins after the next purge: the base of the last segment that
/// begins at `limit` or before. One purge removes at most `length_max` bytes from `first_base` on,
/// or one segment if that is longer. `None` if no whole segment can be purged.
fn start_after_purge(
    first_base: i64,
    segment_length: i64,
    limit: Position,
    length_max: i64,
) -> Option<Position> {
    let length = (limit.0 - first_base).min(length_max.max(segment_length));
    let count = length.checked_div(segment_length).filter(|&count| count > 0)?;
    Some(Position(first_base + count * segment_length))
}

fn is_unknown_recording(error: &RequestError) -> bool {
    match error {
        RequestError::Refused { cause, .. } => cause.code == ArchiveErrorCode::UnknownRecording,
        error => matches!(error, RequestError::RecordingUnknown { .. }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_before_the_limit_are_purged() {
        let start = |limit, length_max| {
            start_after_purge(64, 128, Position(limit), length_max).map(|it| it.0)
        };
        assert_eq!([0, 191, 192, 500].map(|it| start(it, 999)), [None, None, Some(192), Some(448)]);
        assert_eq!([0, 256].map(|length_max| start(500, length_max)), [Some(192), Some(320)]);
    }
}
