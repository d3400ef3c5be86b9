//! Detects the next frame of a log with a single load.

use wire::frame::DATA_HEADER_LENGTH;
use wire::position::Position;

use super::{LogBuffer, frame};
use crate::buffer::AtomicBuffer;

/// Shows whether a publisher has begun to write a frame at one position.
///
/// A check reads only the length of that frame, and nothing of the [`LogBuffer`]. So a driver
/// can check thousands of idle logs in each pass with few cache misses.
#[derive(Debug)]
pub struct FrameWatch {
    header: AtomicBuffer,
}

impl FrameWatch {
    /// Whether a frame at the position is claimed or published. Padding counts as a frame.
    #[inline]
    #[must_use]
    pub fn has_frame(&self) -> bool {
        frame::length_at(&self.header, 0) != 0
    }
}

impl LogBuffer {
    /// Watches for a frame at `position`, which is rounded down to the alignment of frames. The log
    /// stays mapped as long as the watch exists.
    #[must_use]
    pub fn watch(&self, position: Position) -> FrameWatch {
        let (term, offset) = self.term_at(position);
        FrameWatch { header: term.slice(offset - offset % DATA_HEADER_LENGTH, DATA_HEADER_LENGTH) }
    }
}

#[cfg(test)]
mod tests {
    use wire::log::{LogDescription, file_length};
    use wire::position::TermId;

    use super::*;
    use crate::region::Region;

    const TERM_LENGTH: i32 = 65_536;

    #[test]
    fn claimed_and_published_frames_are_detected_only_at_the_watched_position() {
        let description = LogDescription {
            mtu_length: 1408,
            term_length: TERM_LENGTH,
            page_size: 4096,
            ..LogDescription::default()
        };
        let region = Region::heap(usize::try_from(file_length(TERM_LENGTH, 4096)).unwrap());
        let log = LogBuffer::create(region, &description, TermId(0), 0).unwrap();
        let last_of_second_term = Position(i64::from(2 * TERM_LENGTH - 32));
        let (first, last) = (log.watch(Position(0)), log.watch(last_of_second_term));
        assert!(!first.has_frame() && !last.has_frame());
        let (term, offset) = log.term_at(last_of_second_term);
        for length in [-32, 32] {
            term.store_i32_release(offset, length);
            assert!(!first.has_frame() && last.has_frame(), "frame length {length}");
        }
    }
}
