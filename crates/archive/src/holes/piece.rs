//! Reads pieces, and turns the pieces of other copies into frames of this recording.

use std::io;
use std::ops::Range;

use archive_client::{PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome};
use wire::position::Position;

use super::{Damage, Patch};
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header, set_location, set_session_id};
use crate::frames::inspector::{Inspector, STEP};
use crate::frames::payload::PayloadStatus;
use crate::recorder::writer::Store;

/// Maximum number of frames of a recording that wait for their next piece.
const PARTIAL_COUNT_MAX: usize = 16;

/// Stored bytes of another copy, from `position + offset` on.
#[derive(Clone, Copy)]
pub(crate) struct Piece<'a> {
    pub(crate) position: i64,
    pub(crate) offset: usize,
    pub(crate) bytes: &'a [u8],
    pub(crate) origin: PieceOrigin,
}

/// How far a recording reaches.
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) end: i64,
    /// Whether the last frame is damaged, and may end beyond `end`.
    pub(crate) is_open: bool,
}

/// What a piece leads to.
pub(crate) enum Prepared {
    /// Nothing has to be written.
    Outcome(PieceOutcome),
    Patch(Patch),
}

/// The bytes of intact frames from `position + offset` on: see
/// [`archive_client::read_piece`].
pub(crate) fn read_piece(
    inspector: &mut Inspector<'_>,
    Range { start: mut position, end }: Range<i64>,
    mut offset: usize,
    length_max: usize,
) -> io::Result<Vec<u8>> {
    let (length_max, mut piece) = (length_max.min(PIECE_LENGTH_MAX), Vec::new());
    if position < inspector.recording.start_position || position % STEP != 0 {
        return Ok(piece);
    }
    while position < end
        && let Some(header) = inspector.intact(position, end)?
        && header.aligned_length() <= end - position
    {
        let frame = inspector.bytes(position, header.stored_length())?;
        let rest = frame.get(offset..).unwrap_or(&[]);
        let fits = piece.len() + rest.len() <= length_max;
        if fits || piece.is_empty() {
            piece.extend_from_slice(&rest[..rest.len().min(length_max)]);
        }
        if !fits || rest.is_empty() || header.is_padding() {
            break;
        }
        (position, offset) = (position + header.aligned_length(), 0);
    }
    Ok(piece)
}

impl Damage {
    /// Checks a piece, and makes the frames to write.
    pub(crate) fn prepare(
        &mut self,
        inspector: &mut Inspector<'_>,
        store: &Store,
        extent: Extent,
        piece: Piece<'_>,
    ) -> io::Result<Prepared> {
        let Piece { position: start, origin, .. } = piece;
        let is_usable = start % STEP == 0 && !piece.bytes.is_empty();
        let Some(hole) = self.holes.containing(start).filter(|_| is_usable) else {
            return Ok(Prepared::Outcome(PieceOutcome::Refused));
        };
        let mut bytes = match self.assemble(inspector, piece) {
            Ok(bytes) => bytes,
            Err(outcome) => return Ok(Prepared::Outcome(outcome)),
        };
        let (mut position, mut rest, mut frames) = (start, bytes.as_mut_slice(), Vec::new());
        while position < hole.end.min(inspector.segment_end(start))
            && let Some(header) = relocate(inspector, position, rest, origin)
            && let Some((frame, after)) = rest.split_at_mut_checked(header.stored_length())
            && (extent.is_open || header.aligned_length() <= extent.end - position)
            && restore(inspector, store, (position, extent.end), frame, origin)?
            && !covers_intact_frame(inspector, (position, extent.end), frame, hole.end)?
        {
            frames.push((position, frame.to_vec()));
            (position, rest) = (position + header.aligned_length(), after);
        }
        if frames.is_empty() {
            return Ok(Prepared::Outcome(PieceOutcome::Refused));
        }
        // The frames may reach beyond what the search has seen, or beyond an open end.
        self.holes.insert(start..position);
        Patch::new(inspector, store, extent, (hole, start..position), frames).map(Prepared::Patch)
    }

    /// Appends a piece to the earlier parts of its first frame. Returns the bytes from that frame
    /// on if the frame is complete, and otherwise the outcome of the piece.
    fn assemble(
        &mut self,
        inspector: &Inspector<'_>,
        Piece { position, offset, bytes, origin }: Piece<'_>,
    ) -> Result<Vec<u8>, PieceOutcome> {
        let next = |offset| PieceOutcome::Next { position: Position(position), offset };
        let known = self.partial_frames.get(&position).map_or(0, Vec::len);
        if offset != 0 && offset != known {
            return Err(next(known));
        }
        let mut all = self.partial_frames.remove(&position).unwrap_or_default();
        all.truncate(offset);
        all.extend_from_slice(bytes);
        if all.len() >= HEADER_LENGTH {
            let header = relocate(inspector, position, &mut all, origin);
            if header.ok_or(PieceOutcome::Refused)?.stored_length() <= all.len() {
                return Ok(all);
            }
        }
        if self.partial_frames.len() >= PARTIAL_COUNT_MAX {
            self.partial_frames.pop_last();
        }
        let outcome = next(all.len());
        self.partial_frames.insert(position, all);
        Err(outcome)
    }
}

/// Gives a frame of another stream the location of `position`. Returns the header if it is valid
/// there.
fn relocate(
    inspector: &Inspector<'_>,
    position: i64,
    frame: &mut [u8],
    origin: PieceOrigin,
) -> Option<Header> {
    if origin != PieceOrigin::SameStream {
        set_location(frame.get_mut(..HEADER_LENGTH)?, inspector.recording.frame_location(position));
    }
    Header::read(frame).filter(|header| inspector.is_valid(position, header))
}

/// Changes a valid frame of another copy into the frame that this recording had at `position`.
/// Returns false if the stored checksums refute the frame, or do not prove one of another stream.
fn restore(
    inspector: &mut Inspector<'_>,
    store: &Store,
    (position, end): (i64, i64),
    frame: &mut [u8],
    origin: PieceOrigin,
) -> io::Result<bool> {
    let Some(header) = Header::read(frame) else { return Ok(false) };
    let has_same_shape =
        |it: Header| (it.frame_length, it.frame_type) == (header.frame_length, header.frame_type);
    // An intact frame gets its own bytes again: after a failed sync, only the page cache has them.
    if let Some(intact) = inspector.intact(position, end)? {
        if has_same_shape(intact) {
            frame.copy_from_slice(inspector.bytes(position, frame.len())?);
        }
        return Ok(has_same_shape(intact));
    }
    let is_same_stream = origin == PieceOrigin::SameStream;
    let local_bytes = inspector.bytes(position, HEADER_LENGTH)?.to_vec();
    let Some(local) = Header::read(&local_bytes) else { return Ok(false) };
    let payload = &frame[HEADER_LENGTH..];
    let checksums = [Checksum::Crc32c, Checksum::Crc32].map(|it| it.compute(payload));
    let session_ids = inspector.payload_check()?.session_ids().to_vec();
    let mut is_confirmed = inspector.confirms(position, &local_bytes)?;
    if is_confirmed {
        frame[..HEADER_LENGTH].copy_from_slice(&local_bytes);
    }
    // The field at offset 12 has a checksum or a session id.
    for field in checksums.into_iter().chain(session_ids).chain([local.session_id]) {
        if !is_confirmed {
            set_session_id(frame, field);
            is_confirmed = inspector.confirms(position, frame)?;
        }
    }
    if is_confirmed {
        let Some(own) = Header::read(frame).filter(|it| has_same_shape(*it)) else {
            return Ok(false);
        };
        let has_checksum = own.is_padding() || checksums.contains(&own.session_id);
        let status = inspector.payload_check()?.check(frame, &own);
        return Ok(has_checksum || is_same_stream && status == PayloadStatus::NoChecksum);
    }
    let session_id = inspector.recording.session_id;
    if header.is_padding() {
        set_session_id(frame, session_id);
        return Ok(is_same_stream || is_lost_padding(inspector, position, &local, &header)?);
    }
    // The checksum of an empty payload is 0, as in a header that was never written.
    let is_proven =
        checksums.contains(&local.session_id) && (local.session_id != 0 || has_same_shape(local));
    let field = match store.checksum {
        _ if is_proven => local.session_id,
        Some(checksum) => checksum.compute(&frame[HEADER_LENGTH..]),
        None if checksums.contains(&header.session_id) => header.session_id,
        None => session_id,
    };
    set_session_id(frame, field);
    Ok(is_same_stream || is_proven)
}

/// Whether the damaged header `local` was that of this padding. Padding has no payload checksum, so
/// a part of the header has to agree, and nothing may have been written behind it.
fn is_lost_padding(
    inspector: &mut Inspector<'_>,
    position: i64,
    local: &Header,
    padding: &Header,
) -> io::Result<bool> {
    let is_at = local.is_at(inspector.recording.frame_location(position));
    if local.frame_length != padding.frame_length && !(is_at && local.is_padding()) {
        return Ok(false);
    }
    let frame = inspector.bytes(position, padding.aligned_length() as usize)?;
    Ok(frame[HEADER_LENGTH..].iter().all(|byte| *byte == 0))
}

/// Whether writing `frame` at `position` would change or hide an intact frame. A payload may
/// contain bytes that look like such a frame; those stay as they are.
fn covers_intact_frame(
    inspector: &mut Inspector<'_>,
    (position, end): (i64, i64),
    frame: &[u8],
    hole_end: i64,
) -> io::Result<bool> {
    let Some(header) = Header::read(frame) else { return Ok(true) };
    let from = if header.is_padding() { hole_end } else { position + STEP };
    let to = end.min(position + header.aligned_length());
    let Some(found) = inspector.next_intact(from..to, end)? else { return Ok(false) };
    let Some(new) = frame.get((found - position) as usize..) else { return Ok(true) };
    let count = inspector.header(found)?.stored_length().min(new.len());
    Ok(count == 0 || inspector.bytes(found, count)? != &new[..count])
}
