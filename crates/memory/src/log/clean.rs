//! Zeroing data that is not needed any more, so that the space can be written again.

use wire::frame::DATA_HEADER_LENGTH;
use wire::position::{FRAME_ALIGNMENT, Position};

use super::LogBuffer;
use crate::buffer::{AtomicBuffer, release_fence};

/// Length in bytes of the blocks that are zeroed one by one. A block is written twice, so it has to
/// fit into the first-level cache of the processor.
const BLOCK_LENGTH: usize = 4096;

impl LogBuffer {
    /// Zeroes the log from the position `cleaned` towards `target`, at most to the end of the term,
    /// and at most `length_max` bytes. Returns the position up to which the log is now clean.
    /// `cleaned` and `target` are multiples of 8. Called by the driver only.
    ///
    /// The word at `cleaned` contains the length field of the first frame, and is zeroed last. So
    /// once a reader sees no frame there, the other bytes are zero too.
    ///
    /// Changes the header of each frame first, and only then zeroes the payload. This matters to a
    /// reader that does not hold back the publisher, because a payload may be zeroed while such a
    /// reader copies it. The reader loads the header again after the copy, and sees the change.
    #[must_use]
    pub fn clean(&self, cleaned: Position, target: Position, length_max: usize) -> Position {
        self.clean_with(cleaned, target, length_max, zero_headers_first)
    }

    /// Like [`LogBuffer::clean`], but faster, because it zeroes headers and payloads in any order.
    /// Only for logs whose readers have all passed `target`. Tethered subscribers have passed it,
    /// but untethered ones may not have.
    #[must_use]
    pub fn clean_consumed(&self, cleaned: Position, target: Position) -> Position {
        let zero = |term: &AtomicBuffer, offset, end| term.zero(offset + 8, end - offset - 8);
        self.clean_with(cleaned, target, usize::MAX, zero)
    }

    /// `zero` gets the term and two offsets. It zeroes the bytes between them, except the first 8.
    fn clean_with(
        &self,
        cleaned: Position,
        target: Position,
        length_max: usize,
        zero: impl FnOnce(&AtomicBuffer, usize, usize),
    ) -> Position {
        let Ok(dirty) = usize::try_from(target.0.saturating_sub(cleaned.0)) else {
            return cleaned;
        };
        let (term, offset) = self.term_at(cleaned);
        let length = dirty.min(term.length() - offset).min(length_max) & !7;
        if length == 0 {
            return cleaned;
        }
        zero(term, offset, offset + length);
        // Release: a reader that sees a length of zero also sees the other zeros.
        term.store_i64_release(offset, 0);
        // Release: the driver's later writes become visible after the zeros. So if a reader that
        // fell behind copies bytes of a new frame here, its second load of the old header shows
        // that the header has changed.
        release_fence();
        Position(cleaned.0 + length as i64)
    }
}

/// Zeroes the bytes from `offset + 8` to `end`. Changes the header of each frame first, and only
/// then zeroes the payload.
fn zero_headers_first(term: &AtomicBuffer, offset: usize, end: usize) {
    // The header of the first frame, except the word that contains the length field.
    zero_words(term, offset + 8, end.min(offset + DATA_HEADER_LENGTH), 8);
    for start in (offset + 8..end).step_by(BLOCK_LENGTH) {
        let block_end = end.min(start + BLOCK_LENGTH);
        // Frames begin at multiples of the alignment. Where the old ones began is not known, so
        // the first word at each multiple is zeroed.
        let alignment = FRAME_ALIGNMENT as usize;
        zero_words(term, start.next_multiple_of(alignment), block_end, alignment);
        // Release: pairs with the acquire fence of a reader between its copy of the payload and
        // its second load of the header.
        release_fence();
        term.zero(start, block_end - start);
    }
}

/// Zeroes one word of 8 bytes every `step` bytes, from `start` to `end`.
fn zero_words(term: &AtomicBuffer, start: usize, end: usize, step: usize) {
    for word in (start..end).step_by(step) {
        term.store_i64(word, 0);
    }
}
