//! Operations on segment files: truncate, purge, detach, attach and delete.
//!
//! All operations change the catalog first (and sync it, if syncs are enabled),
//! and then the files. A crash in between leaves files that no recording needs, or bytes beyond a
//! stop position. Before a recording is extended, [`Writer::open`](crate::writer::Writer::open)
//! removes everything beyond its stop position.

use std::path::PathBuf;

use runtime::background::{Job, Outcome, Ticket};
use runtime::files::{SyncKind, read_exact_at};
use wire::archive::catalog::RecordingState;
use wire::archive::response::{ArchiveErrorCode, RecordingSignal};
use wire::time::Now;

use super::Conductor;
use super::cuts::Keeping;
use super::requests::{Answer, Requester};
use crate::control::outbox::Signal;
use crate::control::refusal::Refusal;
use crate::files::catalog::Recording;
use crate::files::kept::Cut;
use crate::files::segment::{self, Segment};
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::frames::header_checksums;
use crate::frames::payload::FileWindow;

/// Number of bytes to read at once when searching for a frame.
const READ_LENGTH: usize = 1 << 20;

/// Files to delete, and possibly one to truncate, for a client's request.
pub(super) struct Deletion {
    requester: Requester,
    recording_id: i64,
    /// Number of the catalog sync that has to complete first.
    barrier: u64,
    /// The end of the truncated segment, if one is truncated.
    tail: Option<SegmentTail>,
    /// Files to delete: segments and their header checksums.
    paths: Vec<PathBuf>,
    /// Whether all these files lie before the start of the recording.
    is_detached: bool,
    /// The bytes to keep first, if a truncation removes a hole.
    keeping: Option<Keeping>,
    stage: Stage,
}

/// The end of a segment, which is replaced by zeros.
pub(super) struct SegmentTail {
    base: i64,
    /// Offset of the first byte to replace.
    offset: u64,
    /// Length of the segment file in bytes.
    length: u64,
}

enum Stage {
    /// Waits for the sync of the catalog.
    Waiting,
    /// Files are being deleted in the background.
    Removing(Ticket),
    /// The lowered synced position of the segment to truncate is being made durable. A crash must
    /// not leave it above the end of the data.
    Lowering(Ticket),
    /// The truncated segment and the directory are being synced.
    Syncing(Ticket),
}

impl Deletion {
    /// Whether there are no files to delete or truncate. The signal `Delete` is then queued at
    /// once.
    fn is_empty(&self) -> bool {
        // In a later stage, `paths` and `tail` may already be taken, but the deletion goes on.
        matches!(self.stage, Stage::Waiting)
            && self.keeping.is_none()
            && self.paths.is_empty()
            && self.tail.is_none()
    }
}

impl Conductor {
    pub(super) fn check_no_deletion(&self, recording_id: i64) -> Result<(), Refusal> {
        if self.deletions.iter().any(|it| it.recording_id == recording_id) {
            let text = format!("files of recording {recording_id} are being deleted");
            return Err(Refusal::generic(text));
        }
        Ok(())
    }

    /// Like [`Conductor::check_no_deletion`], for a request that changes only the end of a
    /// recording. Such a request need not wait while segments before the start are deleted, unless
    /// the recording is empty: a replication may then move the start back.
    pub(super) fn check_no_truncation(&self, recording_id: i64) -> Result<(), Refusal> {
        let recording = self.catalog.get(recording_id);
        let has_frames = recording.is_some_and(|it| it.start_position != it.stop_position);
        let mut deletions = self.deletions.iter().filter(|it| it.recording_id == recording_id);
        if has_frames && deletions.all(|it| it.is_detached) {
            return Ok(());
        }
        self.check_no_deletion(recording_id)
    }

    /// Deletes `segments` in the background. If `tail` is given, then also fills that part of a
    /// remaining segment with zeros. Returns how many segments will be deleted.
    pub(super) fn delete_segments(
        &mut self,
        requester: Requester,
        recording_id: i64,
        segments: &[Segment],
        tail: Option<SegmentTail>,
    ) -> i64 {
        let directory = &self.store.directory;
        let name = |it: &Segment| match it.is_deleted {
            true => segment::deleted_name(recording_id, it.base),
            false => segment::file_name(recording_id, it.base),
        };
        // Highest first, so that a crash during a truncation leaves no gap between the remaining
        // segments.
        let paths: Vec<PathBuf> =
            segments.iter().rev().map(|it| directory.join(name(it))).collect();
        let count = i64::try_from(paths.len()).unwrap_or(i64::MAX);
        let checksum_paths =
            segments.iter().map(|it| header_checksums::path(directory, recording_id, it.base));
        let paths = paths.into_iter().chain(checksum_paths).collect();
        let barrier = self.catalog_sync.barrier(&mut self.catalog);
        let stage = Stage::Waiting;
        let first_base =
            self.catalog.get(recording_id).map(|it| it.layout().base(it.start_position));
        let is_detached = tail.is_none() && segments.iter().all(|it| Some(it.base) < first_base);
        let deletion = Deletion {
            requester,
            recording_id,
            barrier,
            tail,
            paths,
            is_detached,
            keeping: None,
            stage,
        };
        self.deletions.push(deletion);
        count
    }

    pub(super) fn step_deletions(&mut self, now: Now) -> usize {
        let mut outcomes: Vec<(Ticket, Outcome)> = Vec::new();
        self.background.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        let mut done = outcomes.len();
        for (ticket, outcome) in outcomes {
            let has_ticket = |it: &Deletion| match it.stage {
                Stage::Waiting => false,
                Stage::Removing(it) | Stage::Lowering(it) | Stage::Syncing(it) => it == ticket,
            };
            if let Some(index) = self.deletions.iter().position(has_ticket) {
                self.on_deletion_outcome(index, outcome, now);
            }
        }
        while let Some(index) = self.deletions.iter().position(Deletion::is_empty) {
            done += 1;
            self.on_deleted(index);
        }
        let completed = self.catalog_sync.completed();
        for index in 0..self.deletions.len() {
            let deletion = &mut self.deletions[index];
            if !matches!(deletion.stage, Stage::Waiting) || deletion.barrier > completed {
                continue;
            }
            if let Some(keeping) = deletion.keeping.take() {
                self.deletions[index].keeping = self.step_keeping(keeping, now);
            }
            let deletion = &mut self.deletions[index];
            if deletion.keeping.is_none() {
                done += 1;
                let paths = std::mem::take(&mut deletion.paths);
                deletion.stage = Stage::Removing(self.background.submit(Job::Remove(paths)));
            }
        }
        done
    }

    /// Called when a background job of a deletion has ended. Starts the next job of the deletion,
    /// or reports success or failure to the client.
    fn on_deletion_outcome(&mut self, index: usize, outcome: Outcome, now: Now) {
        if let Outcome::Failed(error) = outcome {
            let deletion = self.deletions.swap_remove(index);
            let refusal = Refusal::generic(format!("files cannot be deleted: {error}"));
            self.log_error(&refusal.message, now);
            let Requester { session_id, correlation_id, .. } = deletion.requester;
            return self.refuse(session_id, correlation_id, &refusal);
        }
        if !matches!(self.deletions[index].stage, Stage::Syncing(_)) {
            match self.begin_sync(index) {
                Ok(stage) => self.deletions[index].stage = stage,
                Err(error) => self.on_deletion_outcome(index, Outcome::Failed(error), now),
            }
            return;
        }
        self.on_deleted(index);
        // After a crash, the next start needs the catalog entry of a deleted recording to remove
        // its remaining files. So such entries are dropped only while no files are being deleted.
        if self.deletions.is_empty()
            && let Err(error) = self.catalog.drop_deleted_entries()
        {
            self.log_error(&error.to_string(), now);
        }
    }

    /// Starts the next sync of a deletion whose files are removed. Returns the next stage.
    fn begin_sync(&mut self, index: usize) -> std::io::Result<Stage> {
        let Deletion { recording_id: id, tail, .. } = &self.deletions[index];
        let (files, directory, sync) = (&*self.store.files, &self.store.directory, SyncKind::All);
        if let Some(&SegmentTail { base, offset, .. }) = tail.as_ref() {
            let end = base + offset.cast_signed();
            if header_checksums::synced_position(files, directory, *id, base)? > Some(end) {
                let file =
                    header_checksums::store_synced_position(files, directory, *id, base, end)?;
                let job = Job::Sync { files: vec![file], sync, directories: Vec::new() };
                return Ok(Stage::Lowering(self.background.submit(job)));
            }
        }
        let directories = vec![directory.to_path_buf()];
        let files = self.zero_segment_tail(index)?;
        Ok(Stage::Syncing(self.background.submit(Job::Sync { files, sync, directories })))
    }

    fn on_deleted(&mut self, index: usize) {
        let deletion = self.deletions.swap_remove(index);
        let signal = Signal {
            correlation_id: deletion.requester.correlation_id,
            recording_id: deletion.recording_id,
            subscription_id: -1,
            position: -1,
            signal: RecordingSignal::Delete,
        };
        self.signal(deletion.requester.session_id, &signal);
    }

    /// Fills the end of the truncated segment with zeros, if there is one. Returns the files to
    /// sync.
    fn zero_segment_tail(
        &mut self,
        index: usize,
    ) -> std::io::Result<Vec<std::sync::Arc<dyn runtime::files::File>>> {
        let Some(SegmentTail { base, offset, length }) = self.deletions[index].tail.take() else {
            return Ok(Vec::new());
        };
        let name = segment::file_name(self.deletions[index].recording_id, base);
        let path = self.store.directory.join(name);
        if self.store.files.entry(&path)?.is_none() {
            return Ok(Vec::new());
        }
        let (id, position) = (self.deletions[index].recording_id, base + offset.cast_signed());
        let (files, directory) = (&*self.store.files, &self.store.directory);
        let checksums =
            header_checksums::truncate(files, directory, id, base, position, Some(position))?;
        let file = self.store.files.open(&path)?;
        // A file that is shortened and then extended again has zeros at its end.
        file.set_length(offset)?;
        file.set_length(length)?;
        Ok(checksums.into_iter().chain([file]).collect())
    }

    pub(super) fn segments(&self, recording_id: i64) -> Result<Vec<Segment>, Refusal> {
        Ok(segment::list(&*self.store.files, &self.store.directory, recording_id)?)
    }

    pub(super) fn truncate(
        &mut self,
        requester: Requester,
        recording_id: i64,
        position: i64,
        now: Now,
    ) -> Answer {
        self.check_inactive(recording_id)?;
        let recording = self.recording(recording_id)?.clone();
        let (start, stop) = (recording.start_position, recording.stop_position);
        if position < start || stop < position || position % 32 != 0 {
            let text = format!(
                "cannot truncate to {position}: expected a multiple of 32 from {start} to {stop}"
            );
            return Err(Refusal::invalid_position(text));
        }
        self.check_no_truncation(recording_id)?;
        // In a hole the frames cannot show where they begin.
        let holes = self.holes(recording_id);
        let is_in_hole = |position| holes.is_some_and(|it| it.containing(position).is_some());
        let is_between = position != start && position != stop;
        if is_between && !is_in_hole(position) && recording.layout().offset(position) != 0 {
            self.check_frame_boundary(&recording, position)?;
        }
        let cut = Cut { recording_id, from: position, end: stop };
        let cut = holes.is_some_and(|it| it.has_any_beyond(position)).then_some(cut);
        let (segments, tail) = self.segments_beyond(&recording, position)?;
        if let Some(cut) = cut {
            self.announce_cut(cut)?;
        }
        self.replayer.stop_all(Some(recording_id));
        self.catalog.update(recording_id, |it| {
            // The client knows that a frame ends at `position`.
            if it.has_open_end() {
                it.stop_timestamp = now.epoch_millis();
            }
            it.stop_position = position;
        })?;
        self.on_removed(recording_id, position..i64::MAX, now);
        let count = self.delete_segments(requester, recording_id, &segments, tail);
        let lost = self.lost_checksums(recording_id, position);
        if let Some(deletion) = self.deletions.last_mut() {
            deletion.is_detached &= cut.is_none() && lost.is_empty();
            deletion.paths.extend(lost);
            deletion.keeping = cut.map(|cut| Keeping::new(cut, recording));
        }
        Ok(Some(count))
    }

    /// The header checksums from `position` on whose segments are missing. If they stayed, they
    /// would show frames that the recording no longer has.
    fn lost_checksums(&self, recording_id: i64, position: i64) -> Vec<PathBuf> {
        let directory = &self.store.directory;
        let orphans = header_checksums::orphans(&*self.store.files, directory).unwrap_or_default();
        let lost =
            orphans.into_iter().filter(|(id, base)| *id == recording_id && *base >= position);
        lost.map(|(id, base)| header_checksums::path(directory, id, base)).collect()
    }

    /// What to remove so that a recording ends at `position`: whole segments, and the tail of the
    /// segment that contains `position`. The tail is `None` if that segment is kept or deleted as a
    /// whole.
    fn segments_beyond(
        &self,
        recording: &Recording,
        position: i64,
    ) -> Result<(Vec<Segment>, Option<SegmentTail>), Refusal> {
        let layout = recording.layout();
        let (start, stop) = (recording.start_position, recording.stop_position);
        let (base, offset) = (layout.base(position), layout.offset(position));
        let mut segments = self.segments(recording.id)?;
        // A segment that begins at the new end is not needed. If the recording becomes empty, no
        // segment is needed.
        let first = if position == start || offset == 0 { base } else { base + 1 };
        segments.retain(|it| it.base >= first);
        let has_tail = position != start && position != stop && offset != 0;
        let length = layout.segment_length.cast_unsigned();
        Ok((segments, has_tail.then_some(SegmentTail { base, offset, length })))
    }

    /// Checks that a frame begins at `position`, or that the last frame ends there. The last frame
    /// may end below the stop position in the catalog, if a power cut has removed later frames.
    fn check_frame_boundary(&self, recording: &Recording, position: i64) -> Result<(), Refusal> {
        let layout = recording.layout();
        let name = segment::file_name(recording.id, layout.base(position));
        let file = self.store.files.open(&self.store.directory.join(name))?;
        let mut window = FileWindow::new(&*file, file.length()?, vec![0; READ_LENGTH]);
        let mut frame_at = |at: i64| -> Result<Option<Header>, Refusal> {
            let header = window.bytes(layout.offset(at), HEADER_LENGTH)?.and_then(Header::read);
            Ok(header.filter(|it| it.is_at(recording.frame_location(at)) && it.frame_length > 0))
        };
        if frame_at(position)?.is_some() {
            return Ok(());
        }
        // Each term begins with a frame.
        let term = position & -i64::from(recording.term_buffer_length);
        let mut end = term.max(recording.start_position);
        while end < position
            && let Some(frame) = frame_at(end)?
        {
            end += frame.aligned_length();
        }
        if end == position {
            return Ok(());
        }
        Err(Refusal::generic(format!("no frame begins at position {position}")))
    }

    pub(super) fn purge(&mut self, requester: Requester, recording_id: i64, now: Now) -> Answer {
        self.recording(recording_id)?;
        self.check_inactive(recording_id)?;
        if self.replayer.is_replaying(recording_id) {
            let text = format!("recording {recording_id} is being replayed");
            return Err(Refusal::new(ArchiveErrorCode::ActiveRecording, text));
        }
        self.check_no_deletion(recording_id)?;
        let segments = self.segments(recording_id)?;
        self.catalog.remove(recording_id, RecordingState::Deleted)?;
        self.on_removed(recording_id, 0..i64::MAX, now);
        Ok(Some(self.delete_segments(requester, recording_id, &segments, None)))
    }

    /// Moves the start position of a recording to the base of a later segment.
    pub(super) fn detach(
        &mut self,
        recording_id: i64,
        new_start: i64,
        now: Now,
    ) -> Result<(), Refusal> {
        let recording = self.recording(recording_id)?;
        let layout = recording.layout();
        let stop = self.recorded_position(recording_id).unwrap_or(recording.stop_position);
        let lowest = layout.base(recording.start_position) + layout.segment_length;
        let highest = layout.base(stop);
        if !layout.is_base(new_start) || new_start < lowest || highest < new_start {
            let text = format!(
                "new start position {new_start}: expected the first position of a segment, \
                 from {lowest} to {highest}"
            );
            return Err(Refusal::generic(text));
        }
        let replay_position = self.replayer.lowest_position(recording_id);
        if replay_position.is_some_and(|position| layout.base(position) < new_start) {
            let text = format!("a replay is still reading below position {new_start}");
            return Err(Refusal::generic(text));
        }
        self.catalog.update(recording_id, |it| it.start_position = new_start)?;
        self.on_removed(recording_id, 0..new_start, now);
        Ok(())
    }

    pub(super) fn delete_detached(&mut self, requester: Requester, recording_id: i64) -> Answer {
        let recording = self.recording(recording_id)?;
        let lowest = recording.layout().base(recording.start_position);
        self.check_no_deletion(recording_id)?;
        let mut segments = self.segments(recording_id)?;
        segments.retain(|it| it.base < lowest);
        Ok(Some(self.delete_segments(requester, recording_id, &segments, None)))
    }

    pub(super) fn purge_segments(
        &mut self,
        requester: Requester,
        recording_id: i64,
        new_start: i64,
        now: Now,
    ) -> Answer {
        self.recording(recording_id)?;
        self.check_no_deletion(recording_id)?;
        self.detach(recording_id, new_start, now)?;
        self.delete_detached(requester, recording_id)
    }

    /// Attaches the detached segments below the start position, down to the first missing one.
    /// Moves the start position to their first frame. Returns how many were attached.
    pub(super) fn attach(&mut self, recording_id: i64) -> Answer {
        let recording = self.recording(recording_id)?.clone();
        // The detached segments may be about to be deleted.
        self.check_no_deletion(recording_id)?;
        let layout = recording.layout();
        let mut start = recording.start_position;
        let segments = self.segments(recording_id)?;
        let mut count = 0;
        while layout.is_base(start) && start >= layout.segment_length {
            let base = start - layout.segment_length;
            let Some(detached) = segments.iter().find(|it| it.base == base && !it.is_deleted)
            else {
                break;
            };
            if detached.length != layout.segment_length.cast_unsigned() {
                let text = format!(
                    "segment at {base} has {} bytes, not the recording's segment length",
                    detached.length
                );
                return Err(Refusal::generic(text));
            }
            start = self.first_frame(&recording, base)?;
            count += 1;
        }
        if count > 0 {
            self.catalog.update(recording_id, |it| it.start_position = start)?;
        }
        Ok(Some(count))
    }

    /// The position of the first frame in the first term of a segment.
    pub(super) fn first_frame(&self, recording: &Recording, base: i64) -> Result<i64, Refusal> {
        let name = segment::file_name(recording.id, base);
        let file = self.store.files.open(&self.store.directory.join(name))?;
        // The shortest term has 64 KiB, so each term consists of whole chunks.
        let mut chunk = vec![0; 64 * 1024];
        let term_length = i64::from(recording.term_buffer_length);
        let mut position = base;
        while position < base + term_length {
            read_exact_at(&*file, &mut chunk, (position - base).cast_unsigned())?;
            for bytes in chunk.as_chunks::<HEADER_LENGTH>().0 {
                let Some(header) = Header::read(bytes) else { break };
                if header.frame_length != 0 {
                    if header.is_at(recording.frame_location(position)) {
                        return Ok(position);
                    }
                    let text = format!("segment at {base} belongs to another stream or term");
                    return Err(Refusal::generic(text));
                }
                position += HEADER_LENGTH as i64;
            }
        }
        Err(Refusal::generic(format!("segment at {base} has no frame in its first term")))
    }
}
