//! Reading consecutive whole frames as one slice, as recorders of an archive do.

use wire::position::Position;

use super::LogBuffer;
use super::frame;

impl LogBuffer {
    /// Calls `handler` with a block: the consecutive whole frames that begin at `position`. The
    /// frames are not copied. Returns the length of the block in bytes. Returns zero, without
    /// calling `handler`, if there is no frame at `position`, or if a data frame longer than
    /// `limit` begins there.
    ///
    /// The block ends at the end of the term, or before the first frame that is padding, is not
    /// published yet, or would make the block longer than `limit`. A padding frame is a block by
    /// itself, even if it is longer than `limit`.
    pub fn read_block(
        &self,
        position: Position,
        limit: usize,
        handler: impl FnOnce(&[u8]),
    ) -> usize {
        let (term, begin) = self.term_at(position);
        let mut length = 0;
        while begin + length < term.length() {
            let Some(frame) = frame::published_with_far_prefetch(term, begin + length) else {
                break;
            };
            if frame.is_padding {
                if length == 0 {
                    length = frame.aligned_length;
                }
                break;
            }
            if length + frame.aligned_length > limit {
                break;
            }
            length += frame.aligned_length;
        }
        if length > 0 {
            #[allow(clippy::needless_borrow)]
            // In builds for loom, `borrow_published` returns a `Cow`.
            // SAFETY: every frame of the block was found published. The driver does not reuse the
            // bytes before the caller's position has passed them (condition 4 of `AtomicBuffer`).
            handler(&unsafe { term.borrow_published(begin, length) });
        }
        length
    }
}
