//! Makes all copies of a snapshot equal in the store.
//!
//! As in Aeron, a padding frame keeps the session id of the replay that has brought it, so a backup
//! with a new directory would send the snapshot again. Nothing reads that id. It is uploaded as 0,
//! and the checksum of the header is changed to match (docs/internals/archive-files.md).

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use archive::checksum::Checksum;
use s3::Patch;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, SESSION_ID_OFFSET};
use wire::position::FRAME_ALIGNMENT;

const SUMS_OFFSET: u64 = 16;
const SEGMENT_BYTES_PER_SUM_BYTE: u64 = 8;

/// The patches for a file of a snapshot. Only segments and their header checksums have any.
pub(super) fn patches(path: &Path) -> io::Result<Vec<Patch>> {
    match path.extension().and_then(|it| it.to_str()) {
        Some("rec") => {
            let zero = |(offset, _)| (offset + SESSION_ID_OFFSET as u64, [0; 4]);
            Ok(padding_headers(path)?.into_iter().map(zero).collect())
        }
        Some("sum") => sum_patches(path),
        _ => Ok(Vec::new()),
    }
}

fn sum_patches(path: &Path) -> io::Result<Vec<Patch>> {
    let (sums, mut patches) = (File::open(path)?, Vec::new());
    for (offset, old) in padding_headers(&path.with_extension(""))? {
        let (at, mut sum) = (SUMS_OFFSET + offset / SEGMENT_BYTES_PER_SUM_BYTE, [0; 4]);
        if is_read(sums.read_exact_at(&mut sum, at))? {
            let mut new = old;
            new[SESSION_ID_OFFSET..][..4].fill(0);
            // A CRC is linear, so a wrong checksum stays wrong. 0 is unknown, and 1 may be for 0.
            let change = Checksum::Crc32c.compute(&old) ^ Checksum::Crc32c.compute(&new);
            let sum = Some(i32::from_le_bytes(sum)).filter(|it| !matches!(it, 0 | 1));
            patches.push((at, sum.map_or(0, |it| it ^ change).to_le_bytes()));
        }
    }
    Ok(patches)
}

/// Each with its offset in the segment.
fn padding_headers(segment: &Path) -> io::Result<Vec<(u64, [u8; DATA_HEADER_LENGTH])>> {
    let mut reader = BufReader::with_capacity(1 << 16, File::open(segment)?);
    let (mut offset, mut bytes, mut found) = (0, [0; DATA_HEADER_LENGTH], Vec::new());
    while is_read(reader.read_exact(&mut bytes))? {
        let header = DataHeader::from_bytes(&bytes);
        let Ok(length @ 1..) = u64::try_from(header.frame_length) else { break };
        if header.frame_type == FrameType::PADDING {
            found.push((offset, bytes));
        }
        let length = length.next_multiple_of(FRAME_ALIGNMENT.unsigned_abs().into());
        reader.seek_relative((length - DATA_HEADER_LENGTH as u64).cast_signed())?;
        offset += length;
    }
    Ok(found)
}

/// False at the end of the file.
fn is_read(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| true),
    }
}
