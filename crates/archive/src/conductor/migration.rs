//! Moves the segments of one recording to another.
//!
//! A migration moves the files before it changes the catalog. If a crash interrupts a migration,
//! the next start completes or undoes it (see `inventory.rs`).

use wire::time::Now;

use super::Conductor;
use super::requests::{Answer, Requester};
use crate::control::refusal::Refusal;
use crate::files::catalog::Recording;
use crate::files::recovery::create_empty;
use crate::files::segment;
use crate::frames::header_checksums;

impl Conductor {
    /// Moves all segments of the source recording to the front or end of the target recording, and
    /// makes the source recording empty. Returns how many segments were moved.
    pub(super) fn migrate(
        &mut self,
        requester: Requester,
        source_id: i64,
        target_id: i64,
        now: Now,
    ) -> Answer {
        let source = self.recording(source_id)?.clone();
        let target = self.recording(target_id)?.clone();
        self.check_inactive(source_id)?;
        self.check_no_deletion(source_id)?;
        self.check_no_deletion(target_id)?;
        Self::check_end_is_known(&source)?;
        Self::check_end_is_known(&target)?;
        let boundary = meeting_position(&source, &target)?;
        let layout = source.layout();
        if !layout.is_base(boundary) || !target.layout().is_base(boundary) {
            let text = format!(
                "the recordings meet at {boundary}, which is not a segment boundary in both"
            );
            return Err(Refusal::generic(text));
        }
        // The session id field of a frame contains the checksum of the payload, or the session id
        // if the frame was recorded without a checksum. To recognise frames without a checksum,
        // readers of the target need the session ids of all moved frames.
        for session_id in
            self.history.session_ids_of(source_id).into_iter().chain([source.session_id])
        {
            self.history.store_session_id(target_id, session_id)?;
        }
        let (mut base, end) = (layout.base(source.start_position), source.stop_position);
        // From now on the target has files.
        self.unwritten.take(target_id);
        let mut moved = Vec::new();
        while base < end {
            if let Err(refusal) = self.move_segment(&source, &target, base) {
                self.move_back(source_id, &target, &moved)?;
                return Err(refusal);
            }
            moved.push(base);
            base += layout.segment_length;
        }
        self.store.files.sync_directory(&self.store.directory)?;
        self.catalog.update(target_id, |it| {
            if it.start_position == source.stop_position {
                it.start_position = source.start_position;
            } else {
                it.stop_position = source.stop_position;
            }
        })?;
        // Without a write-ahead log, the catalog entries of target and source may become durable in
        // any order. At least one entry must always cover the moved segments. So the target's entry
        // is synced before the source's entry is changed.
        if self.catalog_sync.is_sync_enabled() {
            self.catalog.settle()?;
        }
        self.catalog.update(source_id, |it| it.stop_position = it.start_position)?;
        self.on_removed(source_id, 0..i64::MAX, now);
        for base in &moved {
            header_checksums::remove(&*self.store.files, &self.store.directory, source_id, *base)?;
        }
        let leftover_segments = self.segments(source_id)?;
        self.delete_segments(requester, source_id, &leftover_segments, None);
        Ok(Some(i64::try_from(moved.len()).unwrap_or(i64::MAX)))
    }

    /// Moves the segments of a failed migration back.
    fn move_back(&self, source_id: i64, target: &Recording, moved: &[i64]) -> Result<(), Refusal> {
        let (files, directory) = (&self.store.files, &self.store.directory);
        let path = |id, base| directory.join(segment::file_name(id, base));
        for base in moved {
            files.rename(&path(target.id, *base), &path(source_id, *base))?;
        }
        files.sync_directory(directory)?;
        // If the target ended with a full segment, an empty segment followed it. The migration has
        // replaced that empty segment, so it is created again.
        let (next, length) = (target.stop_position, target.layout().segment_length);
        if moved.contains(&next) && next > target.start_position {
            create_empty(&**files, directory, &path(target.id, next), length.cast_unsigned())?;
        }
        Ok(())
    }

    fn move_segment(
        &self,
        source: &Recording,
        target: &Recording,
        base: i64,
    ) -> Result<(), Refusal> {
        let path = |id| self.store.directory.join(segment::file_name(id, base));
        let (from, to) = (path(source.id), path(target.id));
        let files = &self.store.files;
        match (files.entry(&from)?.is_some(), files.entry(&to)?.is_some()) {
            (true, false) => Ok(files.rename(&from, &to)?),
            // The target ends with a full segment, which is followed by an empty one.
            (true, true) if base == target.stop_position => Ok(files.rename(&from, &to)?),
            // An earlier migration failed after it had moved this segment, and has not moved it
            // back. Checks that the segment belongs to the stream of the target.
            (false, true) => self.first_frame(target, base).map(drop),
            (true, true) => Err(Refusal::generic(format!("{} already exists", to.display()))),
            (false, false) => Err(Refusal::generic(format!("{} is missing", from.display()))),
        }
    }
}

/// Checks that one recording continues the other. Returns the position at which they meet.
fn meeting_position(source: &Recording, target: &Recording) -> Result<i64, Refusal> {
    if !source.is_compatible(target) {
        return Err(Refusal::generic(
            "the recordings differ in segment length, term length, initial term id, stream id or \
             mtu",
        ));
    }
    if source.stop_position == target.start_position {
        return Ok(target.start_position);
    }
    if source.start_position == target.stop_position {
        return Ok(source.start_position);
    }
    Err(Refusal::generic("neither recording begins where the other one ends"))
}
