//! Keeps track of the holes of recordings, searches for more, and reports them.
//!
//! The archive finds damage when it starts, when a client reads it, and with the
//! [scrub](super::scrub). It then searches the rest of that recording, a part in each pass. Each
//! recording with a hole is reported in the error log, and by a counter of type 1140 (see
//! docs/reference/counters.md). Clients close holes with [pieces](super::pieces).

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use client::{CounterTypeId, OptionalCounter};
use wire::archive::corruption::{CorruptionKey, TYPE_ID};
use wire::archive::response::ArchiveErrorCode;
use wire::time::{Nanos, Now};

use super::Conductor;
use crate::control::refusal::Refusal;
use crate::files::catalog::Recording;
use crate::files::recovery::Found;
use crate::frames::inspector::{Inspector, STEP};
use crate::holes::{self, Damage, Ranges, Walked};

/// Number of bytes that are searched in one pass.
const SEARCH_LENGTH: i64 = 256 << 10;
/// Pause of all searches after a file could not be opened.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// Maximum number of entries in [`CorruptionTracker::probes`].
const PROBE_COUNT_MAX: usize = 64;

/// The known damage.
#[derive(Default)]
pub(super) struct CorruptionTracker {
    /// The recordings that have holes or are being searched, by id.
    pub(super) recordings: BTreeMap<i64, DamagedRecording>,
    /// Ranges that end at a position which could not be read, by recording id and the start of the
    /// term. The frames from there on show whether the position is damaged, or only wrong.
    probes: BTreeMap<(i64, i64), Range<i64>>,
    paused_until: Nanos,
}

#[derive(Default)]
pub(super) struct DamagedRecording {
    pub(super) damage: Damage,
    /// What is still to search from the damage to the end.
    pub(super) ahead: Range<i64>,
    /// What is still to search after that, from the start to the damage.
    behind: Range<i64>,
    /// The counter, and the position in its key.
    counter: Option<(i64, OptionalCounter)>,
}

impl DamagedRecording {
    pub(super) fn is_searched(&self) -> bool {
        self.ahead.is_empty() && self.behind.is_empty()
    }
}

impl CorruptionTracker {
    /// Called when frames are written in `range`. A search must not go on within one of them.
    pub(super) fn on_written(&mut self, recording_id: i64, range: &Range<i64>) {
        let damaged = self.recordings.get_mut(&recording_id).into_iter();
        let probes = self.probes.iter_mut().filter(|((id, _), _)| *id == recording_id);
        let searches = damaged.flat_map(|it| [&mut it.ahead, &mut it.behind]);
        for unsearched in searches.chain(probes.map(|(_, probe)| probe)) {
            if range.contains(&unsearched.start) {
                unsearched.start = range.end;
            }
        }
    }
}

impl Conductor {
    /// The position up to which a recording can be read.
    pub(super) fn end_of(&self, recording: &Recording) -> i64 {
        self.recorded_position(recording.id).unwrap_or(recording.stop_position)
    }

    /// The known holes of a recording; `None` if it has none.
    pub(super) fn holes(&self, recording_id: i64) -> Option<&Ranges> {
        let holes = self.corruption.recordings.get(&recording_id).map(|it| &it.damage.holes);
        holes.filter(|holes| holes.first().is_some())
    }

    /// Refuses to extend a recording whose last frame has an unknown length.
    pub(super) fn check_end_is_known(recording: &Recording) -> Result<(), Refusal> {
        if recording.has_open_end() {
            let text = format!(
                "cannot extend recording {}: its last frames are damaged, and have to be repaired \
                 or truncated first",
                recording.id
            );
            return Err(Refusal::new(ArchiveErrorCode::InvalidExtension, text));
        }
        Ok(())
    }

    /// Takes over the holes that the start has found and logged, and searches incomplete segments.
    pub(super) fn on_start_surveyed(
        &mut self,
        damaged: BTreeMap<i64, Found>,
        incomplete: &[(i64, i64)],
        now: Now,
    ) {
        for (id, Found { holes, searched_from, .. }) in damaged {
            let Some(recording) = self.catalog.get(id) else { continue };
            let damaged = self.corruption.recordings.entry(id).or_default();
            (damaged.behind, damaged.damage.holes) =
                (recording.start_position..searched_from, holes);
            self.update_counter(id, true);
        }
        for &(id, position) in incomplete {
            let Some(recording) = self.catalog.get(id) else { continue };
            let layout = recording.layout();
            let end = layout.base(position) + layout.segment_length;
            // The first part is checked at once, so that clients find the counter.
            if let Ok(Some(next)) = self.check_frames(id, position..end, SEARCH_LENGTH, now) {
                self.corruption.probes.insert((id, position), next..end);
            }
        }
    }

    /// Called when `position` could not be read. It may be damaged, or no frame may begin there.
    pub(super) fn suspect(&mut self, recording_id: i64, position: i64) {
        let Some(recording) = self.catalog.get(recording_id) else { return };
        let is_inside = (recording.start_position..self.end_of(recording)).contains(&position);
        let is_known = self.holes(recording_id).is_some_and(|it| it.containing(position).is_some());
        if !is_inside || is_known || position % STEP != 0 {
            return;
        }
        let (files, directory) = (&*self.store.files, &*self.store.directory);
        let header = Inspector::new(files, directory, recording, None, 0).header(position);
        let is_frame = header.is_ok_and(|it| it.is_at(recording.frame_location(position)));
        // Each term begins with a frame.
        let term = position & -i64::from(recording.term_buffer_length);
        let from = if is_frame { position } else { term.max(recording.start_position) };
        let probes = &mut self.corruption.probes;
        if probes.len() < PROBE_COUNT_MAX {
            let probe = probes.entry((recording_id, from)).or_insert(from..from);
            probe.end = probe.end.max(position + STEP);
        }
    }

    /// Checks at most `length` bytes from the start of `range` on, and reports new damage. Returns
    /// where to go on; `None` after damage, and at the end of the range or of the recording.
    pub(super) fn check_frames(
        &mut self,
        recording_id: i64,
        range: Range<i64>,
        length: i64,
        now: Now,
    ) -> io::Result<Option<i64>> {
        let Some(recording) = self.catalog.get(recording_id) else { return Ok(None) };
        let (start, end) = (recording.start_position, self.end_of(recording));
        let (from, to) = (range.start.max(start), range.end.min(end));
        let (files, directory, none) =
            (&*self.store.files, &*self.store.directory, Ranges::default());
        let read_length = usize::try_from(length.min(to - from)).unwrap_or(0);
        let checksum = self.store.checksum;
        let mut inspector = Inspector::new(files, directory, recording, checksum, read_length);
        // The last frame usually ends within the bytes that are read.
        let part = from..to.min(from + (length - i64::from(recording.mtu_length)).max(STEP));
        let holes = self.holes(recording_id).unwrap_or(&none);
        let position = match holes::walk(&mut inspector, holes, part, end)? {
            Walked::To(position) => return Ok(Some(position).filter(|it| *it < to)),
            Walked::Damaged(position) => position,
        };
        let damaged = self.corruption.recordings.entry(recording_id).or_insert_with(|| {
            DamagedRecording { behind: start..position, ..DamagedRecording::default() }
        });
        damaged.damage.holes.insert(position..position + STEP);
        let from = if damaged.ahead.is_empty() { position } else { damaged.ahead.start };
        damaged.ahead = from.min(position)..end;
        self.report_holes(recording_id, true, now);
        self.search(recording_id).map(|()| None)
    }

    /// Searches the next part of a damaged recording.
    fn search(&mut self, recording_id: i64) -> io::Result<()> {
        let Some(recording) = self.catalog.get(recording_id) else {
            self.corruption.recordings.remove(&recording_id);
            return Ok(());
        };
        let end = self.end_of(recording);
        let Some(damaged) = self.corruption.recordings.get_mut(&recording_id) else {
            return Ok(());
        };
        let range = if damaged.ahead.is_empty() { &mut damaged.behind } else { &mut damaged.ahead };
        range.end = range.end.min(end);
        let (files, directory) = (&*self.store.files, &*self.store.directory);
        let (checksum, length) = (self.store.checksum, SEARCH_LENGTH as usize);
        let mut inspector = Inspector::new(files, directory, recording, checksum, length);
        let part = range.start..range.end.min(range.start + SEARCH_LENGTH);
        range.start = holes::search(&mut inspector, &mut damaged.damage.holes, part, end)?;
        Ok(())
    }

    /// Updates the counter of a recording, and logs a first hole that lies before the known ones.
    pub(super) fn report_holes(&mut self, recording_id: i64, is_new: bool, now: Now) {
        if let Some(CorruptionKey { position, end, .. }) = self.update_counter(recording_id, is_new)
        {
            let text =
                format!("recording {recording_id} is corrupt at {position} (it ends at {end})");
            self.log_error(&text, now);
        }
    }

    /// Makes the counter of a recording agree with its first hole. With `is_new`, also replaces a
    /// counter that agrees, so that its readers ask for the holes again. Returns the new key if no
    /// counter has reported a position as low.
    fn update_counter(&mut self, recording_id: i64, is_new: bool) -> Option<CorruptionKey> {
        let end = self.catalog.get(recording_id).map_or(0, |it| self.end_of(it));
        let damaged = self.corruption.recordings.get_mut(&recording_id)?;
        let Some(position) = damaged.damage.holes.first().map(|hole| hole.start) else {
            damaged.counter = None;
            if damaged.is_searched() {
                self.corruption.recordings.remove(&recording_id);
            }
            return None;
        };
        let reported = damaged.counter.as_ref().map(|(position, _)| *position);
        if reported == Some(position) && !is_new {
            return None;
        }
        let key = CorruptionKey { archive_id: self.archive_id, recording_id, position, end };
        // Monitoring tools may search for this label, so its wording stays.
        let label = format!("Archive Rotten Recording: {recording_id} at {position}");
        let label = format!("{label} - archiveId={}", self.archive_id);
        let pending = self.client.add_counter(CounterTypeId(TYPE_ID), &key.encode(), &label);
        damaged.counter = Some((position, OptionalCounter::new(pending, position)));
        reported.is_none_or(|reported| position < reported).then_some(key)
    }

    /// Called when a recording has lost the positions in `removed`, at its start or its end. New
    /// frames may begin at other positions than the old ones.
    pub(super) fn on_removed(&mut self, recording_id: i64, removed: Range<i64>, now: Now) {
        let is_end = removed.end == i64::MAX;
        let clamp = |range: &mut Range<i64>| match is_end {
            true => range.end = range.end.min(removed.start),
            false => range.start = range.start.max(removed.end),
        };
        let probes = self.corruption.probes.iter_mut();
        probes.filter(|((id, _), _)| *id == recording_id).for_each(|(_, probe)| clamp(probe));
        if is_end {
            self.scrub.on_truncated(recording_id, removed.start);
        }
        let Some(damaged) = self.corruption.recordings.get_mut(&recording_id) else { return };
        clamp(&mut damaged.ahead);
        clamp(&mut damaged.behind);
        if is_end || damaged.damage.holes.first().is_some_and(|hole| hole.start < removed.end) {
            damaged.damage.abandon_repairs();
            damaged.damage.holes.remove(removed);
            self.cancel_pieces(recording_id);
        }
        self.report_holes(recording_id, false, now);
    }

    /// Sets new counters, and searches a part of one recording. Returns the amount of work done.
    pub(super) fn step_corruption(&mut self, now: Now) -> usize {
        let recordings = self.corruption.recordings.values_mut();
        let done = recordings.filter_map(|it| it.counter.as_mut()?.1.poll()).count();
        if now.mono < self.corruption.paused_until {
            return done;
        }
        // The stretches after the damage come first, because a repair waits for them.
        let recordings = self.corruption.recordings.iter().filter(|(_, it)| !it.is_searched());
        let unsearched = recordings.min_by_key(|(_, it)| it.ahead.is_empty()).map(|(id, _)| *id);
        let result = if let Some((key, probe)) = self.corruption.probes.pop_first() {
            let next = self.check_frames(key.0, probe.clone(), SEARCH_LENGTH, now);
            next.map(|next| self.corruption.probes.extend(next.map(|it| (key, it..probe.end))))
        } else if let Some(id) = unsearched {
            self.search(id).map(|()| self.report_holes(id, false, now))
        } else {
            return done;
        };
        if let Err(error) = result {
            self.corruption.paused_until = now.mono + RETRY_INTERVAL;
            self.log_error(&format!("cannot search a recording for holes: {error}"), now);
        }
        done + 1
    }
}
