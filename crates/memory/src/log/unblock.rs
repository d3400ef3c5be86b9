//! Repairs a log whose publisher died before it published a claimed frame or completed a rotation.

use wire::frame::{FrameType, flags};
use wire::position::Position;

use super::LogBuffer;
use super::frame::{self, length_at};

/// Result of an attempt to unblock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblocked {
    /// The log was not changed: nothing is blocked, the publisher has just continued, or the
    /// unfinished frame would exceed the end of the term.
    No,
    /// An unfinished frame or an unwritten claim was turned into padding.
    Padded,
    /// The rest of the term was turned into padding and the log rotated to the next term, or an
    /// incomplete rotation was completed.
    Rotated,
}

impl LogBuffer {
    /// Unblocks the log at `blocked`, a position at which consumers have been stuck for too long.
    /// Called by the driver's conductor only.
    pub fn unblock(&self, blocked: Position) -> Unblocked {
        let term_id = self.term_id_at(blocked);
        let term_count = term_id.terms_since(self.initial_term_id());
        let active_count = self.active_term_count();
        let (term, begin) = self.term_at(blocked);
        // The consumers have reached a term that is not active yet: a publisher died during the
        // rotation.
        if begin == 0 && active_count == term_count.wrapping_sub(1) {
            return self.complete_rotation(active_count, term_id.wrapping_add(-1));
        }
        let tail = self.tail(term_count);
        // The term has not begun, or a later term uses its buffer.
        if tail.term_id() != term_id {
            return Unblocked::No;
        }
        let end = usize::try_from(tail.offset(self.term_length())).unwrap_or(0);
        let length = length_at(term, begin);
        // A publisher died while it wrote the frame. The negative length is that of the frame, or
        // of the batch that begins with the frame. A length below that of a header is invalid. It
        // is raised to the header's length, because readers would stop at a shorter frame.
        if length < 0 {
            let length = length.saturating_neg().max(frame::HEADER_LENGTH);
            let fits = usize::try_from(length).is_ok_and(|length| length <= term.length() - begin);
            return if fits { self.pad(blocked, length) } else { Unblocked::No };
        }
        if length > 0 || begin >= end {
            return Unblocked::No;
        }
        // A publisher died after it had claimed space, but before it wrote anything. The hole ends
        // at the next frame, or at the end of the claimed space. Frames begin at multiples of 32
        // bytes.
        let hole = (begin..end).step_by(32).take_while(|&at| length_at(term, at) == 0).count() * 32;
        let hole_end = (begin + hole).min(end);
        // Checks the hole again, backwards as Aeron does, because a slow publisher may have begun
        // its frame meanwhile.
        let is_empty = (begin..hole_end).step_by(32).rev().all(|at| length_at(term, at) == 0);
        let is_full = tail.claimed() >= i64::from(self.term_length());
        if !is_empty {
            return Unblocked::No;
        }
        self.pad(blocked, i32::try_from(hole_end - begin).unwrap_or(0));
        // All of the term is claimed, so the log has to continue in the next term.
        if hole_end == end && is_full {
            self.rotate(term_count, term_id);
            return Unblocked::Rotated;
        }
        Unblocked::Padded
    }

    /// Completes an interrupted rotation. `active` and `term_id` are the term count and the id of
    /// the old term.
    fn complete_rotation(&self, active: i32, term_id: wire::position::TermId) -> Unblocked {
        if self.rotate(active, term_id) { Unblocked::Rotated } else { Unblocked::No }
    }

    /// Writes a padding frame of `length` bytes at `position`.
    fn pad(&self, position: Position, length: i32) -> Unblocked {
        let (term, offset) = self.term_at(position);
        let at = position.term_offset(self.term_length());
        let term_id = self.term_id_at(position);
        let header = self.stream().header(FrameType::PADDING, flags::UNFRAGMENTED, term_id, at);
        let mut words = frame::header_words(&header);
        // Readers do not see the frame before `publish` replaces the negative length.
        words[0] |= i64::from((-length).cast_unsigned());
        term.store_header_last(offset, words);
        frame::publish(term, at, length);
        Unblocked::Padded
    }
}
