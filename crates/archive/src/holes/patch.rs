//! Writes restored frames into holes, in an order in which a crash leaves a hole or the frames.
//!
//! A frame with a payload checksum is written at once: it is intact only if all of it has reached
//! the disk. Other frames get their headers only after their payloads are synced.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use archive_client::PieceOutcome;
use runtime::files::{File, read_exact_at, write_all_at};
use wire::frame::TYPE_OFFSET;
use wire::position::Position;

use super::{Extent, Ranges};
use crate::files::segment;
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header, is_intact};
use crate::frames::header_checksums::{ChecksumWriter, MODIFICATION_TOLERANCE_NS};
use crate::frames::inspector::Inspector;
use crate::frames::payload::PAGE;
use crate::recorder::writer::Store;

/// The known holes of a recording, and the state of their repair.
#[derive(Default)]
pub(crate) struct Damage {
    /// A range stays a hole until its new frames are synced.
    pub(crate) holes: Ranges,
    /// The first bytes of frames that are longer than a piece, by position.
    pub(super) partial_frames: BTreeMap<i64, Vec<u8>>,
    /// The parts of the holes that are written, but not synced.
    written: Vec<Range<i64>>,
    /// The files to sync, by base position of the segment and whether they have header checksums.
    unsynced: BTreeMap<(i64, bool), Arc<dyn File>>,
    /// The base position of a segment, and the synced time of modification of its header checksums.
    durable_time: Option<(i64, i64)>,
}

/// Frames that follow each other in one segment.
pub(crate) struct Patch {
    recording_id: i64,
    /// The positions of the segment.
    segment: Range<i64>,
    hole: Range<i64>,
    /// The positions of the frames.
    pub(crate) range: Range<i64>,
    frames: Vec<(i64, Vec<u8>)>,
    /// The synced position for the file of header checksums; `None` if that file is not written.
    synced: Option<i64>,
    stage: Stage,
    /// Whether the patch has waited for a sync of the header checksums.
    has_waited: bool,
}

/// What is written next. A sync follows each stage but the last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Makes old headers invalid, which would otherwise make a partly written payload look intact.
    Invalidation,
    Payloads,
    Frames,
}

impl Patch {
    pub(super) fn new(
        inspector: &mut Inspector<'_>,
        store: &Store,
        extent: Extent,
        (hole, range): (Range<i64>, Range<i64>),
        frames: Vec<(i64, Vec<u8>)>,
    ) -> io::Result<Self> {
        let recording = inspector.recording;
        let segment = recording.layout().base(range.start)..inspector.segment_end(range.start);
        let open = inspector.segment(range.start)?;
        // The zeros of a segment that is created again must not be taken for a torn write.
        let synced = match store.is_synced && !extent.is_open {
            _ if open.are_checksums_outdated => None,
            true => Some(extent.end.min(segment.end)).max(open.synced()),
            false => open.checksums().map(|it| it.synced.unwrap_or(segment.start)),
        };
        let has_checksum = |frame: &[u8]| {
            let matches = |it| Header::read(frame).is_some_and(|own| is_intact(frame, &own, it));
            matches(Checksum::Crc32c) || matches(Checksum::Crc32)
        };
        let is_checked = frames.iter().all(|(_, frame)| has_checksum(frame));
        let stage = if is_checked { Stage::Frames } else { Stage::Invalidation };
        let (recording_id, has_waited) = (recording.id, false);
        Ok(Self { recording_id, segment, hole, range, frames, synced, stage, has_waited })
    }

    /// Whether the frames reach the end of their hole.
    pub(crate) const fn is_last(&self) -> bool {
        self.range.end >= self.hole.end
    }

    fn open_segment(&self, store: &Store) -> io::Result<Arc<dyn File>> {
        let path = store.directory.join(segment::file_name(self.recording_id, self.segment.start));
        let file = match store.files.entry(&path)? {
            Some(_) => store.files.open(&path)?,
            None => store.files.create(&path)?,
        };
        let length = (self.segment.end - self.segment.start).cast_unsigned();
        if self.stage != Stage::Invalidation && file.length()? < length {
            file.set_length(length)?;
        }
        Ok(file)
    }

    /// Writes at `position`. A host has to read a page before it changes a part of it. So if the
    /// write fails, unreadable pages of the hole are first replaced as a whole.
    fn write_at(&self, file: &dyn File, bytes: &[u8], position: i64) -> io::Result<()> {
        let offset = |position: i64| (position - self.segment.start).max(0).cast_unsigned();
        let (at, hole) = (offset(position), offset(self.hole.start)..offset(self.hole.end));
        if write_all_at(file, bytes, at).is_ok() {
            return Ok(());
        }
        for page in (at - at % PAGE..at + bytes.len() as u64).step_by(PAGE as usize) {
            let is_in_hole = hole.start <= page && page + PAGE <= hole.end;
            if is_in_hole && read_exact_at(file, &mut [0; PAGE as usize], page).is_err() {
                write_all_at(file, &[0; PAGE as usize], page)?;
            }
        }
        write_all_at(file, bytes, at)
    }
}

impl Damage {
    /// Writes the next stage of a patch. Returns whether the patch is complete. If it is not, the
    /// caller syncs [`Damage::take_unsynced`] and the directory, and calls again.
    pub(crate) fn write(&mut self, store: &Store, patch: &mut Patch) -> io::Result<bool> {
        let (id, base) = (patch.recording_id, patch.segment.start);
        let mut checksums = None;
        if let Some(synced) = patch.synced {
            let writer = ChecksumWriter::reopen(&*store.files, &store.directory, id, base, synced)?;
            self.unsynced.entry((base, true)).or_insert_with(|| writer.file().clone());
            // A crash must not leave a segment that seems to be written after its checksums.
            let time = writer.file().modified()?.0;
            let is_recent = |(synced_base, synced_time): (i64, i64)| {
                synced_base == base
                    && time.saturating_sub(synced_time) < MODIFICATION_TOLERANCE_NS / 2
            };
            if !self.durable_time.is_some_and(is_recent) {
                self.durable_time = Some((base, time));
                // A slow sync must not repeat this step for ever.
                if !std::mem::replace(&mut patch.has_waited, true) {
                    return Ok(false);
                }
            }
            checksums = Some(writer);
        }
        let file = patch.open_segment(store)?;
        self.unsynced.entry((base, false)).or_insert_with(|| file.clone());
        for (position, frame) in &patch.frames {
            let offset = (position - base).cast_unsigned();
            match patch.stage {
                Stage::Invalidation if offset < file.length()? => {
                    patch.write_at(&*file, &[0xff; 2], position + TYPE_OFFSET as i64)?;
                }
                Stage::Invalidation => {}
                Stage::Payloads => {
                    let payload = &frame[HEADER_LENGTH..];
                    patch.write_at(&*file, payload, position + HEADER_LENGTH as i64)?;
                }
                Stage::Frames => {
                    if let Some(checksums) = &mut checksums {
                        checksums.append(frame, offset)?;
                    }
                    patch.write_at(&*file, frame, *position)?;
                }
            }
        }
        patch.stage = match patch.stage {
            Stage::Invalidation => Stage::Payloads,
            Stage::Payloads => Stage::Frames,
            Stage::Frames => {
                self.written.push(patch.range.clone());
                return Ok(true);
            }
        };
        Ok(false)
    }

    /// The files that were written since the last call.
    pub(crate) fn take_unsynced(&mut self) -> Vec<Arc<dyn File>> {
        std::mem::take(&mut self.unsynced).into_values().collect()
    }

    /// Whether frames wait for a sync.
    pub(crate) const fn is_unsynced(&self) -> bool {
        !self.written.is_empty()
    }

    /// The end of the highest frame that waits for a sync.
    pub(crate) fn written_end(&self) -> Option<i64> {
        self.written.iter().map(|range| range.end).max()
    }

    /// Called when all that was written is synced.
    pub(crate) fn on_synced(&mut self) {
        for range in self.written.drain(..) {
            self.partial_frames.retain(|position, _| !range.contains(position));
            self.holes.remove(range);
        }
    }

    /// Forgets the repairs that are not synced, after an error or a truncation.
    pub(crate) fn abandon_repairs(&mut self) {
        *self = Self { holes: std::mem::take(&mut self.holes), ..Self::default() };
    }

    /// What the hole of a complete patch needs next. The last patch of a hole must be synced.
    pub(crate) fn outcome(&self, patch: &Patch) -> PieceOutcome {
        let front = self.holes.containing(patch.hole.start).map(|_| patch.hole.start);
        match if patch.is_last() { front } else { Some(patch.range.end) } {
            Some(position) => PieceOutcome::Next { position: Position(position), offset: 0 },
            None => PieceOutcome::Closed,
        }
    }
}
