//! Inserting received frames into the log of an image.

use wire::frame::{DATA_HEADER_LENGTH, DataHeader};
use wire::position::Position;

use super::LogBuffer;
use super::frame;

impl LogBuffer {
    /// Inserts a received datagram at `position`. The caller has checked the datagram and the
    /// position. The datagram contains whole frames; the last one may be a padding header without
    /// its body. Returns false if nothing was inserted, for example because the log already has a
    /// frame at this position.
    ///
    /// The first word of the datagram contains the length field of the first frame, and is written
    /// last. Until then readers stop before this frame, so they see either all frames of the
    /// datagram or none. Called by the receiver only.
    pub fn insert(&self, position: Position, datagram: &[u8]) -> bool {
        let (term, offset) = self.term_at(position);
        let Some((header, rest)) = datagram.split_first_chunk::<DATA_HEADER_LENGTH>() else {
            return false;
        };
        if datagram.len() > term.length() - offset || frame::length_at(term, offset) != 0 {
            return false;
        }
        term.copy_in(offset + DATA_HEADER_LENGTH, rest);
        term.store_header_last(offset, frame::header_words(&DataHeader::from_bytes(header)));
        true
    }
}
