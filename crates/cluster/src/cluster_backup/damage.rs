//! Finds the holes in the copy, and closes those of its log with pieces of the source's log.
//!
//! A snapshot with a hole is copied again instead, or is left for an intact one: see `round.rs`.

use std::collections::BTreeMap;

use archive_client::{
    ArchiveClient, Holes, PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome, ReplayParameters, Request,
};
use client::Handle;
use consensus::{MemberId, RecordingId, SnapshotEntry};
use runtime::{Nanos, Now};
use wire::position::Position;

use super::replay::LocalReplay;
use crate::features::repair;
use crate::log::archive::environment::Cleanup;
use crate::snapshots::remote::BackupError;

/// How often the counters of the archive are read.
const POLL_INTERVAL: Nanos = Nanos::from_millis(200);
/// How long the source may take to send a piece. An archive of Aeron or of an earlier version never
/// answers.
const PIECE_TIMEOUT: Nanos = Nanos::from_secs(3);
/// Pause before the same source is asked again for pieces that it has lacked.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(10);

/// What the backup knows about holes in its archive.
#[derive(Default)]
pub(super) struct Damage {
    next_poll: Nanos,
    /// Where the first hole of each damaged recording begins.
    first_holes: BTreeMap<RecordingId, Position>,
    /// Recordings that the backup reads, each from a position or as a whole, so that its archive
    /// finds their damage.
    suspects: Vec<(RecordingId, Option<Position>)>,
    probe: Option<LocalReplay>,
    is_known: bool,
    /// Whether the counters were read after the last suspect.
    is_settled: bool,
    /// The position of the snapshot that was last read back, or is being read.
    read_back: Option<Position>,
    /// The error with which the last such read has ended, until it is taken.
    pub(super) read_error: Option<String>,
    /// The members that could not close a hole of the log.
    pub(super) lacking_members: Vec<MemberId>,
    /// The copy of the log that no member can repair.
    pub(super) beyond_repair: Option<RecordingId>,
}

impl Damage {
    pub(super) fn new(suspects: Vec<(RecordingId, Option<Position>)>) -> Self {
        Self { suspects, next_poll: Nanos(i64::MIN), ..Self::default() }
    }

    pub(super) fn has_hole(&self, id: RecordingId) -> bool {
        self.first_holes.contains_key(&id)
    }

    pub(super) fn recordings(&self) -> impl Iterator<Item = RecordingId> {
        self.first_holes.keys().copied()
    }

    /// The entries whose recordings have no hole.
    pub(super) fn intact(&self, mut snapshots: Vec<SnapshotEntry>) -> Vec<SnapshotEntry> {
        snapshots.retain(|entry| !self.has_hole(entry.recording_id));
        snapshots
    }

    /// Whether the snapshot at `position` was read to its end or to a hole. If not, begins to.
    pub(super) fn is_read_back(&mut self, entries: &[SnapshotEntry], position: Position) -> bool {
        if self.suspects.is_empty() && self.read_back.replace(position) != Some(position) {
            let parts = entries.iter().filter(|entry| entry.position == position);
            self.suspects.extend(parts.map(|entry| (entry.recording_id, None)));
            self.is_settled = false;
        }
        self.is_settled
    }

    /// Whether the recordings that were suspected at the start were read.
    pub(super) const fn is_known(&self) -> bool {
        self.is_known
    }

    /// Returns the recordings that were intact at the last call, with their first holes.
    pub(super) fn poll(
        &mut self,
        (archive, handle): (&ArchiveClient, &Handle),
        now: Now,
    ) -> Vec<(RecordingId, Position)> {
        if now.mono < self.next_poll {
            return Vec::new();
        }
        (self.next_poll, self.is_settled) = (now.mono + POLL_INTERVAL, self.suspects.is_empty());
        self.is_known |= self.is_settled;
        let keys = repair::reports(handle, archive.archive_id());
        let found = keys.map(|key| (RecordingId(key.recording_id), Position(key.position)));
        let earlier = std::mem::replace(&mut self.first_holes, found.collect());
        let new = self.first_holes.iter().filter(|(id, _)| !earlier.contains_key(id));
        new.map(|(id, position)| (*id, *position)).collect()
    }

    /// Reads on in the suspected recordings. Returns the number of fragments.
    pub(super) fn probe(
        &mut self,
        (archive, handle): (&mut ArchiveClient, &Handle),
        cleanup: &mut Cleanup,
        now: Now,
    ) -> usize {
        let Some(&(id, position)) = self.suspects.last() else { return 0 };
        let parameters = ReplayParameters { position, ..ReplayParameters::default() };
        let probe =
            self.probe.get_or_insert_with(|| LocalReplay::begin(archive, id, &parameters, now));
        let read = probe.poll((archive, handle), now, |_| {});
        if read.is_err() || probe.has_ended() || self.has_hole(id) {
            self.probe.take().into_iter().for_each(|probe| probe.stop(archive, cleanup));
            self.suspects.pop();
            if let Err(error) = &read
                && let Some(position) = self.read_back.take()
            {
                let position = position.0;
                self.read_error = Some(format!("cannot read the snapshot at {position}: {error}"));
            }
            // The archive's counter follows the end of the replay.
            self.next_poll = now.mono + POLL_INTERVAL;
        }
        read.unwrap_or(0)
    }
}

/// Closes the holes of the copied log, one after the other.
///
/// The copy has only committed entries, and the source has the same history and is in service in a
/// term that is not older than those of the copy. So the source has the same frames.
#[derive(Default)]
pub(super) struct LogRepair {
    step: Step,
    /// The holes at the beginning of this attempt, without those that were closed.
    holes: Vec<(Position, Position)>,
    /// The index of the hole that is being closed. The source lacks those before it.
    index: usize,
}

enum Step {
    /// No attempt begins before this time.
    Idle(Nanos),
    Listing(Request<Holes>),
    /// With the position and the offset of the piece, and a deadline.
    Reading(Request<Vec<u8>>, (Position, usize), Nanos),
    Writing(Request<PieceOutcome>),
}

impl Default for Step {
    fn default() -> Self {
        Self::Idle(Nanos(i64::MIN))
    }
}

/// How an attempt to repair the log has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepairResult {
    Closed,
    /// The source cannot give the frames from this position on.
    Lacking(Position),
}

impl LogRepair {
    /// The part of `range` that a scan can read next: up to a hole, or else from its end on.
    pub(super) fn readable_part(&self, range: (Position, Position)) -> (Position, Position) {
        let (mut start, end) = range;
        for &(from, to) in &self.holes {
            if start < from {
                return (start, end.min(from));
            }
            start = start.max(to);
        }
        (start, end)
    }

    pub(super) const fn knows_holes(&self) -> bool {
        !self.holes.is_empty()
    }

    /// `ours` is the copy in the archive `local`, and `theirs` the log in the archive `remote`.
    pub(super) fn poll(
        &mut self,
        (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
        (ours, theirs): (RecordingId, RecordingId),
        is_damaged: bool,
        now: Now,
    ) -> Result<Option<RepairResult>, BackupError> {
        let mut wanted = None;
        match self.step {
            Step::Idle(until) => {
                if is_damaged && now.mono >= until {
                    self.step = Step::Listing(archive_client::list_holes(local, ours.0));
                }
                return Ok(None);
            }
            Step::Listing(request) => {
                let Some(holes) = local.take(request).transpose()? else { return Ok(None) };
                (self.holes, self.index) = (holes.ranges, 0);
                if self.holes.is_empty() {
                    self.step = Step::Idle(now.mono + POLL_INTERVAL);
                    return Ok(None);
                }
            }
            Step::Reading(request, (position, offset), deadline) => match remote.take(request) {
                None if now.mono < deadline => return Ok(None),
                None => self.index = self.holes.len(),
                Some(Ok(bytes)) if !bytes.is_empty() => {
                    let origin = PieceOrigin::SameStream;
                    let request = archive_client::write_piece(
                        local, ours.0, position, offset, &bytes, origin,
                    );
                    self.step = Step::Writing(request);
                    return Ok(None);
                }
                Some(_) => self.index += 1,
            },
            Step::Writing(request) => match local.take(request).transpose()? {
                None => return Ok(None),
                Some(PieceOutcome::Next { position, offset }) => wanted = Some((position, offset)),
                Some(PieceOutcome::Closed) => _ = self.holes.remove(self.index),
                Some(_) => self.index += 1,
            },
        }
        if let Some(place) = wanted.or_else(|| self.holes.get(self.index).map(|hole| (hole.0, 0))) {
            let request =
                archive_client::read_piece(remote, theirs.0, place.0, place.1, PIECE_LENGTH_MAX);
            self.step = Step::Reading(request, place, now.mono + PIECE_TIMEOUT);
            return Ok(None);
        }
        let left = self.holes.first();
        self.step = Step::Idle(now.mono + left.map_or(POLL_INTERVAL, |_| RETRY_INTERVAL));
        Ok(Some(left.map_or(RepairResult::Closed, |hole| RepairResult::Lacking(hole.0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_reads_around_the_holes_that_are_left() {
        let range = |start, end| (Position(start), Position(end));
        let repair = LogRepair { holes: vec![range(64, 96), range(96, 128)], ..Default::default() };
        let parts = [0, 64, 128].map(|start| repair.readable_part(range(start, 640)));
        assert_eq!(parts, [range(0, 64), range(128, 640), range(128, 640)]);
    }
}
