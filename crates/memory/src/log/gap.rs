//! Finding gaps in received data, and filling gaps that will not be repaired.

use wire::frame::{FrameType, flags};
use wire::position::{FRAME_ALIGNMENT, Position, TermId};

use super::LogBuffer;
use super::frame::{self, length_at};

/// The first gap after a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The term that contains the gap.
    pub term_id: TermId,
    /// Offset of the gap in its term.
    pub term_offset: i32,
    /// Length in bytes.
    pub length: i32,
}

/// Frames begin at multiples of this number of bytes.
const ALIGNMENT: usize = FRAME_ALIGNMENT as usize;

impl LogBuffer {
    /// Skips published frames from `position` on, up to `bound` or the end of the term. `bound` is
    /// the highest position received so far. Returns the position after the skipped frames, and the
    /// gap that begins there, if there is one.
    #[must_use]
    pub fn scan_gap(&self, position: Position, bound: Position) -> (Position, Option<Gap>) {
        let (term, begin) = self.term_at(position);
        let room = usize::try_from(bound.0.saturating_sub(position.0)).unwrap_or(0);
        let end = begin.saturating_add(room).min(term.length());
        let mut offset = begin;
        while offset < end {
            let Some(frame) = frame::published_at(term, offset) else { break };
            offset += frame.aligned_length;
        }
        let rebuilt = Position(position.0 + (offset - begin) as i64);
        if offset >= end {
            return (rebuilt, None);
        }
        let start = offset;
        while offset < end && length_at(term, offset) == 0 {
            offset += ALIGNMENT;
        }
        // In a corrupt log, the length at `start` can be invalid but not 0. That is not a gap.
        let gap = (offset > start).then(|| Gap {
            term_id: self.term_id_at(position),
            term_offset: i32::try_from(start).unwrap_or(i32::MAX),
            length: i32::try_from(offset.min(end) - start).unwrap_or(0),
        });
        (rebuilt, gap)
    }

    /// Fills a gap with padding, if it is still empty. Returns whether it was empty. Called by the
    /// receiver only, for images that do not request lost data again (`reliable=false`).
    #[must_use]
    pub fn fill_gap(&self, gap: Gap) -> bool {
        let position = self.position_of(gap.term_id, gap.term_offset);
        let (term, begin) = self.term_at(position);
        let length = usize::try_from(gap.length).unwrap_or(0);
        if length == 0 || length > term.length() - begin {
            return false;
        }
        // Frames may have arrived since the gap was found. As in Aeron, the check goes backwards.
        let is_empty =
            (begin..begin + length).step_by(ALIGNMENT).rev().all(|at| length_at(term, at) == 0);
        if is_empty {
            let (kind, flags) = (FrameType::PADDING, flags::UNFRAGMENTED);
            let mut header = self.stream().header(kind, flags, gap.term_id, gap.term_offset);
            header.frame_length = gap.length;
            term.store_header_last(begin, frame::header_words(&header));
        }
        is_empty
    }
}
