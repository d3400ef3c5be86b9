//! Reads and checks recorded frames, and stores their checksums.
//!
//! Files may be corrupt, so every value is checked before it is used.

use wire::frame::{
    DATA_HEADER_LENGTH, FRAME_LENGTH_OFFSET, FrameType, STREAM_ID_OFFSET, TERM_ID_OFFSET,
    TERM_OFFSET_OFFSET, TYPE_OFFSET,
};
use wire::position::FRAME_ALIGNMENT;

use crate::frames::checksum::Checksum;

pub(crate) use wire::frame::SESSION_ID_OFFSET;

/// Length in bytes of the header of a data or padding frame.
pub(crate) const HEADER_LENGTH: usize = DATA_HEADER_LENGTH;

const TYPE_PADDING: u16 = FrameType::PADDING.0;
const TYPE_DATA: u16 = FrameType::DATA.0;

/// Header fields of a recorded frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Length of header and payload in bytes; zero or less if no frame begins at this place.
    pub(crate) frame_length: i32,
    pub(crate) frame_type: u16,
    pub(crate) term_offset: i32,
    /// The session id; or the checksum of the payload, if the frame was recorded with one.
    pub(crate) session_id: i32,
    pub(crate) stream_id: i32,
    pub(crate) term_id: i32,
}

/// The header fields that a frame must have at a given position of a recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameLocation {
    pub(crate) term_id: i32,
    pub(crate) term_offset: i32,
    pub(crate) stream_id: i32,
}

fn i32_at(bytes: &[u8], offset: usize) -> i32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[offset..offset + 4]);
    i32::from_le_bytes(word)
}

impl Header {
    /// Reads the header at the start of `bytes`; `None` if there are fewer than 32 bytes.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER_LENGTH {
            return None;
        }
        Some(Self {
            frame_length: i32_at(bytes, FRAME_LENGTH_OFFSET),
            frame_type: u16::from_le_bytes([bytes[TYPE_OFFSET], bytes[TYPE_OFFSET + 1]]),
            term_offset: i32_at(bytes, TERM_OFFSET_OFFSET),
            session_id: i32_at(bytes, SESSION_ID_OFFSET),
            stream_id: i32_at(bytes, STREAM_ID_OFFSET),
            term_id: i32_at(bytes, TERM_ID_OFFSET),
        })
    }

    /// Whether this is a padding frame. It fills the rest of a term, or the space of a message that
    /// its publisher did not complete.
    pub(crate) const fn is_padding(&self) -> bool {
        self.frame_type == TYPE_PADDING
    }

    /// Whether the header belongs at `location`, and has a valid type and length.
    pub(crate) fn is_valid_at(
        &self,
        location: FrameLocation,
        term_length: i32,
        mtu_length: i32,
    ) -> bool {
        self.is_at(location)
            && HEADER_LENGTH as i32 <= self.frame_length
            && self.frame_length <= term_length
            && self.aligned_length() <= i64::from(term_length - location.term_offset)
            && match self.frame_type {
                TYPE_PADDING => true,
                TYPE_DATA => self.frame_length <= mtu_length,
                _ => false,
            }
    }

    /// Whether the header belongs at `location`.
    pub(crate) fn is_at(&self, location: FrameLocation) -> bool {
        self.term_id == location.term_id
            && self.term_offset == location.term_offset
            && self.stream_id == location.stream_id
    }

    /// The frame length, rounded up to the frame alignment of 32 bytes; zero or less if no frame
    /// begins at this place.
    pub(crate) fn aligned_length(&self) -> i64 {
        let alignment = i64::from(FRAME_ALIGNMENT);
        (i64::from(self.frame_length) + alignment - 1) & -alignment
    }

    /// Number of bytes of the frame that are stored. For a padding frame, only the header is
    /// stored.
    pub(crate) fn stored_length(&self) -> usize {
        if self.is_padding() {
            HEADER_LENGTH
        } else {
            usize::try_from(self.aligned_length()).unwrap_or(0)
        }
    }
}

/// Whether the payload of a complete frame matches the checksum that is stored in place of the
/// session id. Always true for padding, which has no checksum.
pub(crate) fn is_intact(frame: &[u8], header: &Header, checksum: Checksum) -> bool {
    let stored = header.stored_length();
    header.is_padding()
        || frame
            .get(HEADER_LENGTH..stored)
            .is_some_and(|body| checksum.compute(body) == header.session_id)
}

/// Stores the checksum of each data frame of a block in place of its session id.
///
/// `block` consists of complete frames, or of the header of a padding frame.
pub(crate) fn store_checksums(block: &mut [u8], checksum: Checksum) {
    let mut offset = 0;
    while let Some(header) = block.get(offset..).and_then(Header::read) {
        let length = header.stored_length();
        if length < HEADER_LENGTH || length > block.len() - offset {
            return;
        }
        if !header.is_padding() {
            let value = checksum.compute(&block[offset + HEADER_LENGTH..offset + length]);
            let at = offset + SESSION_ID_OFFSET;
            block[at..at + 4].copy_from_slice(&value.to_le_bytes());
        }
        offset += length;
    }
}

/// Writes the field of a header that has the session id, or the checksum of the payload.
pub(crate) fn set_session_id(header: &mut [u8], value: i32) {
    header[SESSION_ID_OFFSET..][..4].copy_from_slice(&value.to_le_bytes());
}

/// Writes the fields of a header that say where its frame belongs.
pub(crate) fn set_location(header: &mut [u8], location: FrameLocation) {
    header[TERM_OFFSET_OFFSET..][..4].copy_from_slice(&location.term_offset.to_le_bytes());
    header[STREAM_ID_OFFSET..][..4].copy_from_slice(&location.stream_id.to_le_bytes());
    header[TERM_ID_OFFSET..][..4].copy_from_slice(&location.term_id.to_le_bytes());
}

/// Writes a data frame for tests.
#[cfg(test)]
pub(crate) fn test_frame(location: FrameLocation, session_id: i32, payload: &[u8]) -> Vec<u8> {
    let length = HEADER_LENGTH + payload.len();
    let mut frame = vec![0; wire::position::align_frame(length as i32) as usize];
    let mut put = |at: usize, value: i32| frame[at..at + 4].copy_from_slice(&value.to_le_bytes());
    put(FRAME_LENGTH_OFFSET, length as i32);
    put(TERM_OFFSET_OFFSET, location.term_offset);
    put(SESSION_ID_OFFSET, session_id);
    put(STREAM_ID_OFFSET, location.stream_id);
    put(TERM_ID_OFFSET, location.term_id);
    frame[wire::frame::FLAGS_OFFSET] = wire::frame::flags::UNFRAGMENTED;
    frame[TYPE_OFFSET..TYPE_OFFSET + 2].copy_from_slice(&TYPE_DATA.to_le_bytes());
    frame[HEADER_LENGTH..length].copy_from_slice(payload);
    frame
}

/// Writes the header of a padding frame for tests.
#[cfg(test)]
pub(crate) fn test_padding(location: FrameLocation, session_id: i32, frame_length: i32) -> Vec<u8> {
    let mut frame = test_frame(location, session_id, &[]);
    frame[0..4].copy_from_slice(&frame_length.to_le_bytes());
    frame[TYPE_OFFSET] = 0;
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCATION: FrameLocation = FrameLocation { term_id: 7, term_offset: 96, stream_id: 10 };

    #[test]
    fn a_frame_is_valid_only_at_the_position_in_its_header() {
        let frame = test_frame(LOCATION, 5, b"payload");
        let header = Header::read(&frame).unwrap();
        assert!(header.is_valid_at(LOCATION, 65_536, 1408));
        for location in [
            FrameLocation { term_id: 8, ..LOCATION },
            FrameLocation { term_offset: 128, ..LOCATION },
            FrameLocation { stream_id: 11, ..LOCATION },
        ] {
            assert!(!header.is_valid_at(location, 65_536, 1408), "{location:?}");
        }
    }

    #[test]
    fn a_header_with_a_wrong_length_or_type_is_invalid() {
        let mut header = Header::read(&test_frame(LOCATION, 5, b"payload")).unwrap();
        for length in [i32::MIN, -1, 0, 31, 1409, 65_536, i32::MAX] {
            header.frame_length = length;
            assert!(!header.is_valid_at(LOCATION, 65_536, 1408), "{length}");
        }
        header.frame_type = TYPE_PADDING;
        // Padding may be longer than the MTU: it fills the rest of the term.
        header.frame_length = 65_536 - LOCATION.term_offset;
        assert!(header.is_valid_at(LOCATION, 65_536, 1408));
        header.frame_type = FrameType::NAK.0;
        header.frame_length = 64;
        assert!(!header.is_valid_at(LOCATION, 65_536, 1408));
    }

    #[test]
    fn a_flipped_bit_in_the_payload_does_not_match_the_checksum() {
        let mut frame = test_frame(LOCATION, 5, b"payload");
        store_checksums(&mut frame, Checksum::Crc32c);
        let header = Header::read(&frame).unwrap();
        assert_ne!(header.session_id, 5);
        assert!(is_intact(&frame, &header, Checksum::Crc32c));
        frame[HEADER_LENGTH + 1] ^= 4;
        assert!(!is_intact(&frame, &header, Checksum::Crc32c));
        // Padding gets no checksum, so it keeps its session id.
        let mut padding = test_padding(LOCATION, 5, 640);
        store_checksums(&mut padding, Checksum::Crc32c);
        assert_eq!(Header::read(&padding).unwrap().session_id, 5);
    }
}
