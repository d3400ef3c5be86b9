//! Zeroes old data in the log of an image, to make room for new frames.

use wire::position::{FRAME_ALIGNMENT, Position};

use super::ReceiverImage;

/// If an untethered subscriber may still be reading old data, the receiver cleans (zeroes) the log
/// this many bytes ahead of new data. The zeroed frame header shows the subscriber that the old
/// data is gone.
const CLEANED_AHEAD: i64 = 16 << 10;
/// While disk space is scarce, the receiver accepts a frame only if at least this many bytes of the
/// log after the frame have disk space too, because cleaning writes there. This is one page more
/// than [`CLEANED_AHEAD`], because disk space is used in whole pages.
pub(crate) const WRITTEN_AHEAD_MAX: i64 = CLEANED_AHEAD + 4_096;

impl ReceiverImage {
    /// Whether the log has disk space for frames up to `end`, and for the cleaning after them.
    #[inline]
    pub(super) fn has_room(&self, end: i64) -> bool {
        let Some(pages) = &self.pages else { return end <= self.shared.space_limit() };
        let cleaned = if self.has_had_untethered { CLEANED_AHEAD } else { FRAME_ALIGNMENT.into() };
        pages.make_room(self.status.sent_position..end + cleaned)
    }

    /// Makes room in the log for frames from `position` to `end`. Zeroes the old bytes before `end`
    /// that these frames will not overwrite. Also zeroes the length field of the frame at `end`, so
    /// that readers stop there.
    ///
    /// The old bytes are from three terms ago. All tethered subscribers have consumed them, because
    /// data that is more than half a term ahead of the slowest subscriber is dropped.
    pub(super) fn prepare_log(&mut self, position: i64, end: i64) {
        let alignment = i64::from(FRAME_ALIGNMENT);
        if end + alignment <= self.clean_position {
            return;
        }
        if self.has_had_untethered {
            self.clean(end + CLEANED_AHEAD);
            return;
        }
        // `clean_position` is normally `alignment` bytes after the end of the last frame. If the
        // new frame begins right after the last one, it overwrites all old bytes up to `end`, so
        // these need not be zeroed first.
        if position + alignment == self.clean_position {
            self.clean_position = end;
        }
        self.clean(end + alignment);
    }

    /// Zeroes the log up to `target`. [`LogBuffer::clean`](memory::log::LogBuffer::clean) stops at
    /// the end of a term, so more than one call may be needed.
    fn clean(&mut self, target: i64) {
        while self.clean_position < target {
            let cleaned =
                self.shared.log.clean(Position(self.clean_position), Position(target), usize::MAX);
            if cleaned.0 == self.clean_position {
                break;
            }
            self.clean_position = cleaned.0;
        }
    }
}
