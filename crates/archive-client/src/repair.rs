//! Requests that find and close the holes of a recording (docs/internals/archive-files.md).
//!
//! An archive that does not know these requests ignores them. They then fail with
//! [`RequestError::Timeout`](crate::RequestError::Timeout), and the session goes on.

use client::CorrelationId;
pub use wire::archive::repair::PIECE_LENGTH_MAX;
use wire::archive::repair::{HolesRequest, ReadPieceRequest, RepairResponse, WritePieceRequest};
use wire::position::Position;

use crate::answer::{Answer, AnswerValue, FromAnswer, Request};
use crate::archive_client::ArchiveClient;
use crate::connect::encode;
use crate::inbox::Expected;
use crate::requests::ask;

/// The known holes of a recording: ranges whose frames are damaged or missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holes {
    /// Start and end of each hole, in ascending order. A frame begins at each start. Of more than
    /// 256 holes, the last range spans all the rest.
    pub ranges: Vec<(Position, Position)>,
    /// The range after the first damage that the archive has yet to search for more holes.
    pub unsearched: Option<(Position, Position)>,
}

/// From which kind of copy a piece comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PieceOrigin {
    /// A recording of the same stream. The caller vouches that it has the same frames there.
    SameStream,
    /// A recording that may have the same payloads at the same distance from its start. The archive
    /// accepts only frames that match the checksums which the damaged recording has stored.
    OtherStream,
}

/// What has become of a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PieceOutcome {
    /// The hole needs another piece.
    Next {
        /// The frame with which that piece begins.
        position: Position,
        /// Number of bytes of that frame that the archive already has.
        offset: usize,
    },
    /// The hole is gone, and its new frames are synced.
    Closed,
    /// The archive could use nothing of the piece.
    Refused,
}

/// Lists the known holes of a recording.
pub fn list_holes(archive: &mut ArchiveClient, recording_id: i64) -> Request<Holes> {
    ask!(archive, "list holes", Expected::Repair; HolesRequest { recording_id })
}

/// Reads at most `length_max` stored bytes of intact frames, from `position + offset` on.
///
/// A frame has to begin at `position`. `offset` is 0, except within a frame that is longer than
/// a piece. The piece ends with a frame if one ends within it, and after the header of a
/// padding frame. It is empty if the archive has no intact frame at `position`.
pub fn read_piece(
    archive: &mut ArchiveClient,
    recording_id: i64,
    position: Position,
    offset: usize,
    length_max: usize,
) -> Request<Vec<u8>> {
    ask!(archive, "read piece", Expected::Repair; ReadPieceRequest {
        recording_id,
        position: position.0,
        offset: i32::try_from(offset).unwrap_or(i32::MAX),
        length_max: i32::try_from(length_max).unwrap_or(i32::MAX),
    })
}

/// Writes a piece of another copy into the hole that begins at `position`, which is a position
/// of this recording. The archive never overwrites an intact frame.
pub fn write_piece(
    archive: &mut ArchiveClient,
    recording_id: i64,
    position: Position,
    offset: usize,
    bytes: &[u8],
    origin: PieceOrigin,
) -> Request<PieceOutcome> {
    ask!(archive, "write piece", Expected::Repair; WritePieceRequest {
        recording_id,
        position: position.0,
        offset: i32::try_from(offset).unwrap_or(i32::MAX),
        is_from_other_stream: origin == PieceOrigin::OtherStream,
        bytes,
    })
}

impl FromAnswer for Holes {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        if let Answer::Holes(holes) = answer.0 { Some(holes) } else { None }
    }
}

impl FromAnswer for Vec<u8> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        if let Answer::Piece(bytes) = answer.0 { Some(bytes) } else { None }
    }
}

impl FromAnswer for PieceOutcome {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        if let Answer::PieceOutcome(outcome) = answer.0 { Some(outcome) } else { None }
    }
}

/// The session id, correlation id and answer in a response.
pub(crate) fn convert(response: &RepairResponse<'_>) -> Option<(i64, CorrelationId, Answer)> {
    let (session_id, correlation_id, answer) = match response {
        RepairResponse::HolesResponse(it) => {
            let position = |bytes: &[u8; 8]| Position(i64::from_le_bytes(*bytes));
            let pairs = it.ranges.as_chunks::<8>().0.as_chunks::<2>().0.iter();
            let ranges = pairs.map(|[from, to]| (position(from), position(to))).collect();
            let unsearched = (it.unsearched_from >= 0)
                .then_some((Position(it.unsearched_from), Position(it.unsearched_to)));
            (it.control_session_id, it.correlation_id, Answer::Holes(Holes { ranges, unsearched }))
        }
        RepairResponse::ReadPieceResponse(it) => {
            (it.control_session_id, it.correlation_id, Answer::Piece(it.bytes.to_vec()))
        }
        RepairResponse::WritePieceResponse(it) => {
            let outcome = match usize::try_from(it.offset) {
                _ if it.is_closed => PieceOutcome::Closed,
                Ok(offset) if it.position >= 0 => {
                    PieceOutcome::Next { position: Position(it.position), offset }
                }
                _ => PieceOutcome::Refused,
            };
            (it.control_session_id, it.correlation_id, Answer::PieceOutcome(outcome))
        }
        _ => return None,
    };
    Some((session_id, CorrelationId(correlation_id), answer))
}
