//! `archive.catalog`, the file with the descriptors of all recordings.
//!
//! ```text
//! 0         32             64                    144
//! +---------+--------------+---------------------+-----------------------+-------+
//! | catalog | frame header | descriptor: fixed   | descriptor: 3 texts,  | zeros | next
//! | header  |              | fields, 80 bytes    | u32 length + bytes    |       | frame
//! +---------+--------------+---------------------+-----------------------+-------+
//!           |<- 32 bytes ->|<----------- `length` in the frame header ---------->|
//! ```
//!
//! A descriptor frame consists of a header of 32 bytes and a [`RecordingDescriptor`] without its
//! message header. Zeros extend the frame to a multiple of the alignment. A frame of length 0 marks
//! the end of the catalog. The archive changes frames in place, at the offsets below
//! (docs/internals/archive-files.md). All offsets are in bytes.

use crate::archive::response::RecordingDescriptor;
use crate::bytes::{DecodeError, EncodeError, Padding, Reader, SemanticVersion, Writer};
use crate::message::{Body, message, offset};
use crate::open_enum::open_enum;

/// Name of the file in the archive directory.
pub const FILE_NAME: &str = "archive.catalog";
/// Length in bytes of the header of the catalog, and of the header of each descriptor frame.
pub const HEADER_LENGTH: usize = 32;
/// Alignment of the descriptor frames of new files.
pub const ALIGNMENT: i32 = 64;
/// Offset of the next recording id in the file.
pub const NEXT_RECORDING_ID_OFFSET: usize = offset(CatalogHeader::FIELDS, "next_recording_id");
/// Offset of the length in a frame. Readers see the frame as soon as the length is not 0.
pub const LENGTH_OFFSET: usize = offset(DescriptorHeader::FIELDS, "length");
/// Offset of the state in a frame.
pub const STATE_OFFSET: usize = offset(DescriptorHeader::FIELDS, "state");
/// Offset of the recording id in a frame. An archive that lists recordings sends the bytes from
/// here on unchanged.
pub const RECORDING_ID_OFFSET: usize = offset_in_frame("recording_id");
/// Offset of the session id in a frame.
pub const SESSION_ID_OFFSET: usize = offset_in_frame("session_id");

/// Offset of a descriptor's field in its frame.
const fn offset_in_frame(field: &str) -> usize {
    HEADER_LENGTH + offset(RecordingDescriptor::FIELDS, field)
}

open_enum! {
    /// The state of a descriptor.
    pub enum RecordingState {
        /// The recording cannot be used, usually because the archive could not recover it at
        /// startup.
        Invalid = 0,
        /// The recording can be used.
        Valid = 1,
        /// The recording was purged.
        Deleted = 2,
    }
}

message! {
    /// The beginning of the file (template 20, written without a message header).
    CatalogHeader {
        /// Version of the format: see [`STORAGE_VERSION`](super::STORAGE_VERSION).
        version: SemanticVersion,
        /// Length of this header: 32.
        length: i32,
        next_recording_id: i64,
        /// Alignment of the descriptor frames in this file.
        alignment: i32,
        gap: Padding<11>,
        reserved: Padding<1>,
    }
}

message! {
    /// The beginning of a frame (template 21, written without a message header).
    DescriptorHeader {
        /// Number of bytes of the frame after this header, including the zeros at its end; 0 at the
        /// end of the catalog.
        length: i32,
        state: RecordingState,
        /// Checksum of the bytes after this header; 0 if the archive is configured without
        /// checksums.
        checksum: i32,
        gap: Padding<19>,
        reserved: Padding<1>,
    }
}

impl CatalogHeader {
    /// The header of a catalog whose next recording will have this id.
    #[must_use]
    pub const fn new(version: SemanticVersion, next_recording_id: i64) -> Self {
        Self {
            version,
            length: 32,
            next_recording_id,
            alignment: ALIGNMENT,
            gap: Padding,
            reserved: Padding,
        }
    }

    /// Reads the first 32 bytes of the file.
    pub fn decode(file: &[u8]) -> Result<Self, DecodeError> {
        Self::read_body(Self::BLOCK_LENGTH, 0, &mut Reader::new(file))
    }

    /// Writes the first 32 bytes of the file.
    pub fn encode(&self, file: &mut [u8]) -> Result<(), EncodeError> {
        self.write_body(&mut Writer::new(file))
    }
}

/// A descriptor frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The state of the recording.
    pub state: RecordingState,
    /// Checksum of the bytes after the frame header; 0 if the archive is configured without
    /// checksums.
    pub checksum: i32,
    /// Description of the recording.
    pub descriptor: RecordingDescriptor<'a>,
    /// Length of the whole frame in bytes. The next one begins after it.
    pub length: usize,
}

impl<'a> Frame<'a> {
    /// Decodes the frame at the front of `bytes`; `None` at the end of the catalog.
    ///
    /// Text fields that extend beyond the frame are an error.
    pub fn decode(bytes: &'a [u8]) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(bytes);
        let block_length = DescriptorHeader::BLOCK_LENGTH;
        let header = DescriptorHeader::read_body(block_length, 0, &mut reader)?;
        let length = usize::try_from(header.length).map_err(|_| DecodeError::BadValue {
            field: "descriptor length",
            value: header.length.into(),
        })?;
        if length == 0 {
            return Ok(None);
        }
        let mut body = Reader::new(reader.take(length)?);
        let block_length = RecordingDescriptor::BLOCK_LENGTH;
        let descriptor = RecordingDescriptor::read_body(block_length, 0, &mut body)?;
        let (state, checksum) = (header.state, header.checksum);
        Ok(Some(Self { state, checksum, descriptor, length: HEADER_LENGTH + length }))
    }
}

/// Length in bytes of the frame of a descriptor, in a catalog with this alignment (a power of two).
#[must_use]
pub fn frame_length(descriptor: &RecordingDescriptor<'_>, alignment: usize) -> usize {
    // `next_multiple_of` panics for 0, which a corrupt catalog header can contain.
    (HEADER_LENGTH + descriptor.body_length()).next_multiple_of(alignment.max(1))
}

/// Encodes a descriptor as a frame that fills the whole buffer `frame`. The bytes after the
/// descriptor are set to zero. [`frame_length`] returns the right length for the buffer.
///
/// To add a frame to a mapped catalog, encode it into another buffer. Then copy `frame[32..]` first
/// and the header last, because readers expect a complete frame as soon as its length is not 0.
///
/// # Errors
/// `frame` is too short for the descriptor.
pub fn encode_frame(
    descriptor: &RecordingDescriptor<'_>,
    state: RecordingState,
    checksum: i32,
    frame: &mut [u8],
) -> Result<(), EncodeError> {
    let (needed, available) = (HEADER_LENGTH + descriptor.body_length(), frame.len());
    let length = available.checked_sub(HEADER_LENGTH).and_then(|rest| i32::try_from(rest).ok());
    let (Some(length), true) = (length, needed <= available) else {
        return Err(EncodeError::BufferTooShort { needed, available });
    };
    frame.fill(0);
    let mut writer = Writer::new(frame);
    let (gap, reserved) = (Padding, Padding);
    DescriptorHeader { length, state, checksum, gap, reserved }.write_body(&mut writer)?;
    descriptor.write_body(&mut writer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A catalog with one active recording, written by Aeron's archive. `aeron_catalog` adds the
    /// texts.
    const AERON_CATALOG_HEX: &str = "\
        00010300 20000000 01000000 00000000 40000000 00000000 00000000 00000000 \
        e0000000 01000000 00000000 00000000 00000000 00000000 00000000 00000000 \
        00000000 00000000 00000000 00000000 00000000 00000000 900bc104 a2010000 \
        ffffffff ffffffff 00100100 00000000 ffffffff ffffffff 05000000 00000200 \
        00000100 80050000 7ea46761 21000000";

    const CHANNEL: &[u8] = b"aeron:ipc?term-length=64k|alias=xyz|mtu=1408";

    fn aeron_catalog() -> [u8; 288] {
        let mut file = [0; 288];
        let mut writer = Writer::new(&mut file);
        for word in AERON_CATALOG_HEX.split_whitespace() {
            let word = u32::from_str_radix(word, 16).unwrap();
            writer.put(&word.to_be_bytes()).unwrap();
        }
        for text in [b"aeron:ipc?alias=xyz", CHANNEL, b"aeron:ipc"] {
            writer.variable(text).unwrap();
        }
        file
    }

    #[test]
    fn a_catalog_of_aeron_survives_a_round_trip() {
        let file = aeron_catalog();
        let header = CatalogHeader::decode(&file).unwrap();
        assert_eq!(header, CatalogHeader::new(SemanticVersion::new(3, 1, 0), 1));
        let frame = Frame::decode(&file[32..]).unwrap().unwrap();
        assert_eq!((frame.state, frame.length), (RecordingState::Valid, 256));
        assert_eq!(frame.descriptor.start_position, 69_632);
        assert_eq!(frame.descriptor.stop_position, -1);
        assert_eq!(frame.descriptor.original_channel, CHANNEL);
        assert_eq!(frame_length(&frame.descriptor, 64), 256);

        let mut written = [0xff; 288];
        header.encode(&mut written).unwrap();
        encode_frame(&frame.descriptor, frame.state, 0, &mut written[32..]).unwrap();
        assert_eq!(written, file);
    }

    #[test]
    fn fields_changed_in_place_have_the_declared_offsets() {
        assert_eq!((RECORDING_ID_OFFSET, SESSION_ID_OFFSET), (48, 104));
        assert_eq!((LENGTH_OFFSET, STATE_OFFSET), (0, 4));
        assert_eq!(NEXT_RECORDING_ID_OFFSET, 8);
    }

    #[test]
    fn zeros_end_the_catalog_and_truncated_frames_are_errors() {
        let file = aeron_catalog();
        assert_eq!(Frame::decode(&[0; 32]), Ok(None));
        for length in 0..256 {
            assert!(Frame::decode(&file[32..32 + length]).is_err(), "{length} bytes");
        }
        let mut negative = file;
        negative[32..36].copy_from_slice(&(-32_i32).to_le_bytes());
        let error = DecodeError::BadValue { field: "descriptor length", value: -32 };
        assert_eq!(Frame::decode(&negative[32..]), Err(error));
    }

    #[test]
    fn a_text_field_that_extends_beyond_its_frame_is_an_error() {
        let mut file = aeron_catalog();
        // Reduces the length in the frame header from 224 to 160 bytes. The descriptor needs 164.
        file[32] = 0xa0;
        assert!(Frame::decode(&file[32..]).is_err());
    }

    #[test]
    fn a_frame_that_is_too_short_is_refused() {
        let file = aeron_catalog();
        let frame = Frame::decode(&file[32..]).unwrap().unwrap();
        // The frame needs 196 bytes: 32 for its header and 164 for the descriptor.
        let mut short = [0; 195];
        for length in [0, 31, 195] {
            let target = &mut short[..length];
            assert!(encode_frame(&frame.descriptor, frame.state, 0, target).is_err());
        }
        encode_frame(&frame.descriptor, frame.state, 0, &mut [0; 196]).unwrap();
    }
}
