//! Detects, reports and truncates corrupt recordings.
//!
//! The archive finds corruption when it starts, during replays, and with a scrub. The scrub slowly
//! reads all recordings again and again, and so finds corrupt data that no client reads. It runs
//! only with the two options that [`Conductor::step_scrub`] names.
//!
//! Each corrupt recording is reported in the error log, and by a counter of type 1140 (see
//! docs/reference/counters.md). The counter exists until the recording is purged, or truncated at
//! the corruption or before it. The lost data has to be restored from another copy.

use std::collections::BTreeMap;

use client::{CounterTypeId, OptionalCounter};
use wire::archive::corruption::{CorruptionKey, TYPE_ID};
use wire::time::{Nanos, Now};

use super::Conductor;
use super::requests::{Answer, Requester};
use crate::control::refusal::Refusal;
use crate::files::recovery::Corruption;
use crate::replayer::reader::{Part, Reader};

/// Interval between two reads of the scrub.
const SCRUB_INTERVAL: Nanos = Nanos::from_millis(100);
/// Pause of the scrub after it has read all recordings.
const SCRUB_PAUSE: Nanos = Nanos::from_secs(1);
/// Maximum length of a read of the scrub in bytes. If the MTU of a recording is longer, the MTU is
/// the maximum, so that each read contains a whole frame.
const SCRUB_LENGTH: i64 = 64 << 10;

/// The known corrupt recordings by id, and the state of the scrub.
#[derive(Default)]
pub(super) struct CorruptionTracker {
    recordings: BTreeMap<i64, CorruptRecording>,
    scrub: Scrub,
}

struct CorruptRecording {
    corruption: Corruption,
    counter: OptionalCounter,
}

/// The recording, position and time at which the scrub continues.
#[derive(Default)]
struct Scrub {
    recording_id: i64,
    position: i64,
    due: Nanos,
}

impl Conductor {
    /// Reports that a recording is corrupt, unless corruption at the same or a lower position is
    /// already reported.
    pub(super) fn on_corruption(&mut self, corruption: Corruption, now: Now) {
        let Corruption { recording_id, position, end } = corruption;
        if self.corrupt_at(recording_id).is_some_and(|known| known <= position) {
            return;
        }
        let key =
            CorruptionKey { archive_id: self.archive_id, recording_id, position, end }.encode();
        // Monitoring tools may search for this label, so its wording stays.
        let label = format!("Archive Rotten Recording: {recording_id} at {position}");
        let label = format!("{label} - archiveId={}", self.archive_id);
        let pending = self.client.add_counter(CounterTypeId(TYPE_ID), &key, &label);
        let recording =
            CorruptRecording { corruption, counter: OptionalCounter::new(pending, position) };
        self.corruption.recordings.insert(recording_id, recording);
        let text = format!("recording {recording_id} is corrupt at {position} (it ends at {end})");
        self.log_error(&text, now);
    }

    /// Called when a replay or the scrub could not read a recording. Reports the recording if it is
    /// corrupt.
    pub(super) fn on_failed_read(&mut self, recording_id: i64, refusal: &Refusal, now: Now) {
        let Some(position) = refusal.corrupt_at else { return };
        let Some(recording) = self.catalog.get(recording_id) else { return };
        let end = self.recorded_position(recording_id).unwrap_or(recording.stop_position);
        self.on_corruption(Corruption { recording_id, position, end: end.max(position) }, now);
    }

    /// Called when a recording was truncated at `position`. Also called after a purge, with
    /// `i64::MIN` as `position`. Removes the report if the corruption began at `position` or later.
    /// The scrub returns to `position`, since new frames may begin at other positions than the old
    /// ones.
    pub(super) fn on_truncated(&mut self, recording_id: i64, position: i64) {
        let scrub = &mut self.corruption.scrub;
        if scrub.recording_id == recording_id {
            scrub.position = scrub.position.min(position);
        }
        if self.corrupt_at(recording_id).is_some_and(|corrupt_at| corrupt_at >= position) {
            self.corruption.recordings.remove(&recording_id);
        }
    }

    /// Position at which the corruption of a recording begins, if it is corrupt.
    pub(super) fn corrupt_at(&self, recording_id: i64) -> Option<i64> {
        self.corruption.recordings.get(&recording_id).map(|recording| recording.corruption.position)
    }

    /// Truncates a corrupt recording at its corruption or before it, and marks it as valid again.
    /// When the archive starts, it marks corrupt recordings as invalid ("retired") in the catalog.
    /// Clients can then only truncate them.
    pub(super) fn truncate_corrupt(
        &mut self,
        requester: Requester,
        recording_id: i64,
        position: i64,
        now: Now,
    ) -> Answer {
        let unknown = || Refusal::unknown_recording(recording_id);
        let corrupt_at = self.corrupt_at(recording_id).ok_or_else(unknown)?;
        let recording = self.catalog.retired().find(|it| it.id == recording_id);
        let recording = recording.ok_or_else(unknown)?.clone();
        if position < recording.start_position || corrupt_at < position || position % 32 != 0 {
            let start = recording.start_position;
            let text = format!(
                "cannot truncate to {position}: expected a multiple of 32 from {start} to \
                 {corrupt_at}"
            );
            return Err(Refusal::invalid_position(text));
        }
        self.check_no_deletion(recording_id)?;
        let (segments, tail) = self.segments_beyond(&recording, position)?;
        self.catalog.revive(recording_id, |it| {
            it.stop_position = position;
            it.stop_timestamp = now.epoch_millis();
        })?;
        self.on_truncated(recording_id, position);
        Ok(Some(self.delete_segments(requester, recording_id, &segments, tail)))
    }

    /// Sets the counters of corrupt recordings once the driver has created them.
    pub(super) fn poll_corruption_counters(&mut self) -> usize {
        self.corruption.recordings.values_mut().filter_map(|it| it.counter.poll()).count()
    }

    /// Lets the scrub read the next part if it is due. Returns when to call again.
    ///
    /// The scrub runs only with header checksums (`coracle.archive.wal`) and a replay checksum
    /// (`aeron.archive.replay.checksum`): it needs both to detect corruption.
    pub(super) fn step_scrub(&mut self, now: Now) -> Nanos {
        let has_header_checksums = self.store.has_sums;
        if !has_header_checksums || self.config.storage.replay_checksum.is_none() {
            return Nanos::MAX;
        }
        if self.corruption.scrub.due <= now.mono {
            self.corruption.scrub.due = now.mono + SCRUB_INTERVAL;
            self.scrub(now);
        }
        self.corruption.scrub.due
    }

    /// Reads the next part of a recording. The part lies within one term, as [`Reader::next`]
    /// requires.
    fn scrub(&mut self, now: Now) {
        let Scrub { recording_id, position, .. } = self.corruption.scrub;
        let Some(recording) = self.catalog.iter_from(recording_id).next().cloned() else {
            self.corruption.scrub = Scrub { due: now.mono + SCRUB_PAUSE, ..Scrub::default() };
            return;
        };
        let id = recording.id;
        let from = if id == recording_id { position } else { 0 };
        let from = from.max(recording.start_position);
        let end = self.recorded_position(id).unwrap_or(recording.stop_position);
        let is_known_corrupt = self.corrupt_at(id).is_some_and(|corrupt_at| corrupt_at <= from);
        // By default the scrub continues with the next recording. After a successful read, the code
        // below returns to this one.
        (self.corruption.scrub.recording_id, self.corruption.scrub.position) = (id + 1, 0);
        if from >= end || is_known_corrupt {
            return;
        }
        let term_length = i64::from(recording.term_buffer_length);
        let term_remaining = term_length - (from & (term_length - 1));
        let max_length = SCRUB_LENGTH.max(i64::from(recording.mtu_length));
        let length = usize::try_from(max_length.min(term_remaining).min(end - from)).unwrap_or(0);
        // Creates a new reader for each part: a reader keeps its segment open, but the files may
        // have changed since the last part.
        let mut reader = Reader::new(recording, self.config.storage.replay_checksum);
        match reader.next(&self.store, from, length, end) {
            Ok(next) => {
                let length = match next {
                    Part::Block(length) => length as i64,
                    Part::Padding(length) => length,
                };
                (self.corruption.scrub.recording_id, self.corruption.scrub.position) =
                    (id, from + length);
            }
            Err(refusal) => self.on_failed_read(id, &refusal, now),
        }
    }
}
