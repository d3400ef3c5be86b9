//! Reads fragments in place. One read never goes beyond the end of a term.

use wire::frame::{DATA_HEADER_LENGTH, DataHeader};
use wire::position::Position;

use super::LogBuffer;
use super::frame;

/// What a handler returns to control the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAction {
    /// Continue with the next fragment.
    Continue,
    /// Pass the position after this fragment to `commit`, and continue.
    Commit,
    /// Stop after this fragment.
    Break,
    /// Stop before this fragment: the next read delivers it again.
    Abort,
}

/// Result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Where the next read begins: after delivered fragments and skipped padding.
    pub position: Position,
    /// Number of fragments delivered.
    pub fragments: usize,
}

impl LogBuffer {
    /// Calls `handler` for each fragment from `position` on, with its header, its payload (not
    /// copied) and the position after it. Stops at the end of the term, after `limit` fragments, or
    /// before a frame that is not published. Does not read frames that begin at or after `bound`.
    ///
    /// The caller stores its new position only after the read. The old position keeps the driver
    /// from cleaning the bytes while `handler` borrows them.
    #[inline]
    pub fn read(
        &self,
        position: Position,
        bound: Position,
        limit: usize,
        mut handler: impl FnMut(&DataHeader, &[u8], Position),
    ) -> Progress {
        self.read_controlled(
            position,
            bound,
            limit,
            |header, payload, after| {
                handler(header, payload, after);
                ReadAction::Continue
            },
            |_| (),
        )
    }

    /// Like [`LogBuffer::read`], with a handler that controls how the read continues.
    ///
    /// `commit` may store the position that it gets while the read is still in progress. This is
    /// safe because `handler` has returned, and no longer borrows the bytes before that position.
    #[inline]
    pub fn read_controlled(
        &self,
        position: Position,
        bound: Position,
        limit: usize,
        mut handler: impl FnMut(&DataHeader, &[u8], Position) -> ReadAction,
        mut commit: impl FnMut(Position),
    ) -> Progress {
        let (term, begin) = self.term_at(position);
        let end = usize::try_from(bound.0.saturating_sub(position.0))
            .map_or(begin, |room| begin.saturating_add(room).min(term.length()));
        let mut progress = Progress { position, fragments: 0 };
        let mut offset = begin;
        while progress.fragments < limit && offset < end {
            let Some(frame) = frame::published_with_prefetch(term, offset) else { break };
            let after = Position(progress.position.0 + frame.aligned_length as i64);
            offset += frame.aligned_length;
            if frame.is_padding {
                progress.position = after;
                continue;
            }
            let length = usize::try_from(frame.length).unwrap_or(DATA_HEADER_LENGTH);
            // SAFETY: the acquire load in `frame::published_with_prefetch` returned a positive
            // length. The driver reuses the bytes only after the caller's position has passed them
            // (condition 4 of `AtomicBuffer`).
            let bytes = unsafe { term.borrow_published(offset - frame.aligned_length, length) };
            let Some((header, payload)) = bytes.split_first_chunk::<DATA_HEADER_LENGTH>() else {
                break;
            };
            match handler(&DataHeader::from_bytes(header), payload, after) {
                ReadAction::Continue => {}
                ReadAction::Commit => commit(after),
                ReadAction::Break => {
                    progress = Progress { position: after, fragments: progress.fragments + 1 };
                    break;
                }
                ReadAction::Abort => break,
            }
            progress = Progress { position: after, fragments: progress.fragments + 1 };
        }
        progress
    }
}
