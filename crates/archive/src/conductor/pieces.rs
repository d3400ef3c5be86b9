//! Answers the requests about holes: lists them, reads pieces, and writes pieces into them.
//!
//! Pieces are written one after the other, and never during a sync. So each sync covers all that
//! was written into its recording.

use std::collections::VecDeque;
use std::io;

use archive_client::{PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome};
use runtime::background::{Background, Job, Outcome};
use runtime::files::SyncKind;
use wire::archive::repair::{
    HOLE_COUNT_MAX, HolesResponse, ReadPieceRequest, ReadPieceResponse, RepairRequest,
    WritePieceResponse,
};
use wire::time::{Nanos, Now};

use super::Conductor;
use super::requests::{Answer, Requester};
use crate::control::outbox::encode;
use crate::control::refusal::Refusal;
use crate::frames::inspector::Inspector;
use crate::holes::{self, Extent, Patch, Piece, Prepared};

/// Maximum number of pieces that wait.
const QUEUE_LENGTH_MAX: usize = 256;
/// Time after which the written part of a hole is synced, even if the rest is still missing.
const SYNC_DELAY: Nanos = Nanos::from_millis(100);
/// Number of bytes to read at once.
const READ_LENGTH: usize = 2 * PIECE_LENGTH_MAX;

/// The pieces that are being written.
pub(super) struct Pieces {
    jobs: Box<dyn Background>,
    waiting: VecDeque<WaitingPiece>,
    sync: Option<SyncInFlight>,
    /// When to sync the frames that were written without a sync.
    sync_due: Nanos,
}

struct WaitingPiece {
    requester: Requester,
    recording_id: i64,
    position: i64,
    offset: usize,
    bytes: Vec<u8>,
    origin: PieceOrigin,
}

struct SyncInFlight {
    recording_id: i64,
    /// The patch that waits for the sync, and whether all of it is written.
    patch: Option<(Requester, Patch, bool)>,
}

impl Pieces {
    pub(super) fn new(jobs: Box<dyn Background>) -> Self {
        Self { jobs, waiting: VecDeque::new(), sync: None, sync_due: Nanos::MAX }
    }

    pub(super) const fn next_deadline(&self) -> Nanos {
        if self.sync.is_some() { Nanos::MAX } else { self.sync_due }
    }
}

impl Conductor {
    pub(super) fn dispatch_repair(
        &mut self,
        requester: Requester,
        request: &RepairRequest<'_>,
    ) -> Answer {
        match request {
            RepairRequest::HolesRequest(it) => self.list_holes(requester, it.recording_id)?,
            RepairRequest::ReadPieceRequest(it) => self.read_piece(requester, it)?,
            RepairRequest::WritePieceRequest(it) => {
                if self.pieces.waiting.len() >= QUEUE_LENGTH_MAX {
                    let text = format!("{QUEUE_LENGTH_MAX} pieces already wait to be written");
                    return Err(Refusal::generic(text));
                }
                self.pieces.waiting.push_back(WaitingPiece {
                    requester,
                    recording_id: it.recording_id,
                    position: it.position,
                    offset: usize::try_from(it.offset).unwrap_or(usize::MAX),
                    bytes: it.bytes[..it.bytes.len().min(PIECE_LENGTH_MAX)].to_vec(),
                    origin: match it.is_from_other_stream {
                        true => PieceOrigin::OtherStream,
                        false => PieceOrigin::SameStream,
                    },
                });
            }
            _ => {}
        }
        Ok(None)
    }

    fn send(&mut self, requester: Requester, bytes: Vec<u8>, barrier: u64) {
        if let Some(session) = self.sessions.get_mut(&requester.session_id) {
            session.outbox.push(bytes, barrier);
        }
    }

    fn list_holes(&mut self, requester: Requester, recording_id: i64) -> Result<(), Refusal> {
        self.recording(recording_id)?;
        let damaged = self.corruption.recordings.get(&recording_id);
        let mut holes: Vec<_> = damaged.iter().flat_map(|it| it.damage.holes.iter()).collect();
        let end = holes.last().map_or(0, |last| last.end);
        holes.truncate(HOLE_COUNT_MAX);
        if let Some(last) = holes.last_mut() {
            last.end = end;
        }
        let positions = holes.iter().flat_map(|hole| [hole.start, hole.end]);
        let ranges: Vec<u8> = positions.flat_map(i64::to_le_bytes).collect();
        let unsearched = damaged.map(|it| &it.ahead).filter(|it| !it.is_empty());
        let response = HolesResponse {
            control_session_id: requester.session_id,
            correlation_id: requester.correlation_id,
            unsearched_from: unsearched.map_or(-1, |it| it.start),
            unsearched_to: unsearched.map_or(-1, |it| it.end),
            ranges: &ranges,
        };
        self.send(requester, encode(&response), 0);
        Ok(())
    }

    fn read_piece(&mut self, requester: Requester, request: &ReadPieceRequest) -> io::Result<()> {
        let ReadPieceRequest { control_session_id, correlation_id, recording_id, position, .. } =
            *request;
        let mut bytes = Vec::new();
        if let Some(recording) = self.catalog.get(recording_id)
            && let Ok(offset) = usize::try_from(request.offset)
            && let Ok(length_max) = usize::try_from(request.length_max)
        {
            let (files, directory) = (&*self.store.files, &*self.store.directory);
            let checksum = self.store.checksum;
            let mut inspector = Inspector::new(files, directory, recording, checksum, READ_LENGTH);
            let range = position..self.end_of(recording);
            bytes = holes::read_piece(&mut inspector, range, offset, length_max)?;
        }
        if bytes.is_empty() {
            self.suspect(recording_id, position);
        }
        let response = ReadPieceResponse { control_session_id, correlation_id, bytes: &bytes };
        self.send(requester, encode(&response), 0);
        Ok(())
    }

    fn send_outcome(&mut self, requester: Requester, outcome: PieceOutcome) {
        let (position, offset) = match outcome {
            PieceOutcome::Next { position, offset } => (position.0, offset as i32),
            _ => (-1, 0),
        };
        let response = WritePieceResponse {
            control_session_id: requester.session_id,
            correlation_id: requester.correlation_id,
            position,
            offset,
            is_closed: outcome == PieceOutcome::Closed,
        };
        // A piece may have corrected the stop position.
        let barrier = self.catalog_sync.barrier(&mut self.catalog);
        self.send(requester, encode(&response), barrier);
    }

    /// Refuses the pieces of a recording that are not written yet. Their frames may be gone.
    pub(super) fn cancel_pieces(&mut self, recording_id: i64) {
        let sync = self.pieces.sync.as_mut().filter(|it| it.recording_id == recording_id);
        let mut requesters: Vec<_> =
            sync.and_then(|it| it.patch.take()).map(|it| it.0).into_iter().collect();
        self.pieces.waiting.retain(|piece| {
            let is_cancelled = piece.recording_id == recording_id;
            requesters.extend(is_cancelled.then_some(piece.requester));
            !is_cancelled
        });
        for requester in requesters {
            self.send_outcome(requester, PieceOutcome::Refused);
        }
    }

    /// Handles the end of a sync, or writes the next piece. Returns the amount of work done.
    pub(super) fn step_pieces(&mut self, now: Now) -> usize {
        let (id, requester, result) = if self.pieces.sync.is_some() {
            let mut outcome = None;
            self.pieces.jobs.poll(&mut |_, it| outcome = Some(it));
            let Some(sync) = self.pieces.sync.take_if(|_| outcome.is_some()) else { return 0 };
            let (id, requester) = (sync.recording_id, sync.patch.as_ref().map(|it| it.0));
            match outcome {
                Some(Outcome::Failed(error)) => (id, requester, Err(error)),
                _ => (id, requester, self.on_pieces_synced(sync, now)),
            }
        } else if self.pieces.sync_due <= now.mono {
            let mut recordings = self.corruption.recordings.iter();
            match recordings.find(|(_, it)| it.damage.is_unsynced()) {
                Some((id, _)) => self.sync_pieces(*id, None),
                None => self.pieces.sync_due = Nanos::MAX,
            }
            return 1;
        } else if let Some(piece) = self.pieces.waiting.pop_front() {
            (piece.recording_id, Some(piece.requester), self.write_piece(&piece, now))
        } else {
            return 0;
        };
        if let Err(error) = result {
            if let Some(damaged) = self.corruption.recordings.get_mut(&id) {
                damaged.damage.abandon_repairs();
            }
            let text = format!("recording {id} cannot be repaired: {error}");
            self.log_error(&text, now);
            if let Some(requester) = requester {
                self.answer(requester, Err(Refusal::generic(text)));
            }
        }
        1
    }

    fn write_piece(&mut self, waiting: &WaitingPiece, now: Now) -> io::Result<()> {
        let WaitingPiece { requester, recording_id, position, offset, origin, .. } = *waiting;
        let mut prepared = Prepared::Outcome(PieceOutcome::Refused);
        if let Some(recording) = self.catalog.get(recording_id)
            && let end = self.end_of(recording)
            && let Some(damaged) = self.corruption.recordings.get_mut(&recording_id)
        {
            let (store, piece) =
                (&self.store, Piece { position, offset, bytes: &waiting.bytes, origin });
            let (files, directory) = (&*store.files, &*store.directory);
            let mut inspector =
                Inspector::new(files, directory, recording, store.checksum, READ_LENGTH);
            let extent = Extent { end, is_open: recording.has_open_end() };
            prepared = damaged.damage.prepare(&mut inspector, store, extent, piece)?;
        }
        match prepared {
            Prepared::Outcome(outcome) => self.send_outcome(requester, outcome),
            Prepared::Patch(patch) => self.write_patch(recording_id, requester, patch, now)?,
        }
        Ok(())
    }

    fn write_patch(
        &mut self,
        recording_id: i64,
        requester: Requester,
        mut patch: Patch,
        now: Now,
    ) -> io::Result<()> {
        self.corruption.on_written(recording_id, &patch.range);
        let Some(damaged) = self.corruption.recordings.get_mut(&recording_id) else {
            return Err(io::Error::other("it has changed"));
        };
        let is_written = damaged.damage.write(&self.store, &mut patch)?;
        if is_written && !patch.is_last() {
            let outcome = damaged.damage.outcome(&patch);
            self.pieces.sync_due = self.pieces.sync_due.min(now.mono + SYNC_DELAY);
            self.send_outcome(requester, outcome);
        } else {
            self.sync_pieces(recording_id, Some((requester, patch, is_written)));
        }
        Ok(())
    }

    fn sync_pieces(&mut self, recording_id: i64, patch: Option<(Requester, Patch, bool)>) {
        let damaged = self.corruption.recordings.get_mut(&recording_id);
        let files = damaged.map(|it| it.damage.take_unsynced()).unwrap_or_default();
        let directories = vec![self.store.directory.to_path_buf()];
        self.pieces.jobs.submit(Job::Sync { files, sync: SyncKind::All, directories });
        self.pieces.sync = Some(SyncInFlight { recording_id, patch });
    }

    fn on_pieces_synced(&mut self, sync: SyncInFlight, now: Now) -> io::Result<()> {
        let SyncInFlight { recording_id, patch } = sync;
        if let Some(damaged) = self.corruption.recordings.get_mut(&recording_id) {
            let open = self.catalog.get(recording_id).filter(|it| it.has_open_end());
            if let Some(stop) = open.map(|it| it.stop_position)
                && let Some(end) = damaged.damage.written_end().filter(|end| *end >= stop)
            {
                let stop = (end, now.epoch_millis());
                self.catalog
                    .update(recording_id, |it| (it.stop_position, it.stop_timestamp) = stop)
                    .map_err(io::Error::other)?;
            }
            damaged.damage.on_synced();
            if let Some((requester, patch, true)) = &patch {
                let outcome = damaged.damage.outcome(patch);
                self.send_outcome(*requester, outcome);
            }
            self.report_holes(recording_id, false, now);
        }
        match patch {
            Some((requester, patch, false)) => {
                self.write_patch(recording_id, requester, patch, now)
            }
            _ => Ok(()),
        }
    }
}
