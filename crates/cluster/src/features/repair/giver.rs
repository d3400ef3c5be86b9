//! [`Giver`]: answers the requests of other members with pieces from this member's archive.

use archive_client::{PIECE_LENGTH_MAX, Request};
use consensus::repair::{PieceClaim, may_give};
use consensus::{LeadershipTermId, MemberId, RecordingId};
use runtime::Now;
use wire::cluster::repair::{Piece, PieceRequest};
use wire::message::Message as _;
use wire::position::Position;

use super::{OF_LOG, Parts, cut};

/// A piece that the archive is reading.
struct Reading {
    request: PieceRequest,
    /// For a piece of the log: what this member's log had there when the read began.
    claim: Option<PieceClaim>,
    read: Request<Vec<u8>>,
}

/// Reads at most one piece for each member at a time.
#[derive(Default)]
pub(super) struct Giver {
    readings: Vec<Reading>,
}

impl Giver {
    pub(super) const fn is_busy(&self) -> bool {
        !self.readings.is_empty()
    }

    pub(super) fn on_request(&mut self, parts: &mut Parts<'_>, request: &PieceRequest, now: Now) {
        let is_reading = self.readings.iter().any(|it| it.request.member_id == request.member_id);
        let (Ok(offset), false) = (usize::try_from(request.offset), is_reading) else { return };
        let Some((id, claim)) = locate(parts, request) else {
            return answer(parts, request, &[], now);
        };
        let position = Position(request.position);
        let read =
            archive_client::read_piece(parts.archive, id.0, position, offset, PIECE_LENGTH_MAX);
        self.readings.push(Reading { request: *request, claim, read });
    }

    /// Returns the number of reads that have ended.
    pub(super) fn step(&mut self, parts: &mut Parts<'_>, now: Now) -> usize {
        let count = self.readings.len();
        self.readings.retain(|Reading { request, claim, read }| {
            let Some(result) = parts.archive.take(*read) else { return true };
            let term = LeadershipTermId(request.leadership_term_id);
            let after =
                parts.core.and_then(|core| core.status().piece_claim(Position(request.position)));
            // Without an answer the other member asks again, or learns that this one cannot help.
            let end = claim.map_or(Some(Position(i64::MAX)), |_| may_give(term, *claim, after));
            if let (Ok(bytes), Some(end)) = (result, end) {
                answer(parts, request, cut(&bytes, request, end), now);
            }
            false
        });
        count - self.readings.len()
    }
}

/// The recording that should have the piece; `None` if this member has none.
fn locate(parts: &Parts<'_>, request: &PieceRequest) -> Option<(RecordingId, Option<PieceClaim>)> {
    let term = LeadershipTermId(request.leadership_term_id);
    if request.snapshot_position == OF_LOG {
        let claim = parts.core?.status().piece_claim(Position(request.position));
        return may_give(term, claim, claim)
            .and(Some((parts.recording_log.recording_id()?, claim)));
    }
    let wanted = (term, Position(request.snapshot_position), request.service_id);
    let mut snapshots = parts.recording_log.valid_snapshots();
    let entry = snapshots.find(|entry| (entry.term, entry.position, entry.service_id) == wanted)?;
    Some((entry.recording_id, None))
}

fn answer(parts: &mut Parts<'_>, request: &PieceRequest, bytes: &[u8], now: Now) {
    let piece = Piece {
        position: request.position,
        leadership_term_id: request.leadership_term_id,
        snapshot_position: request.snapshot_position,
        newest_snapshot_position: parts.newest_snapshot().0,
        service_id: request.service_id,
        offset: request.offset,
        member_id: parts.settings.own.id.0,
        cluster_id: parts.settings.cluster_id,
        is_starting: request.snapshot_position == OF_LOG && parts.core.is_none(),
        bytes,
    };
    // The receiver accepts the piece only if it knows to which history this member belongs.
    parts.peers.send_claim(now.mono);
    parts.peers.send_to(MemberId(request.member_id), |buffer| piece.encode(buffer));
}
