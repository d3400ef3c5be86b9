//! Checksums of frame headers. They are needed because the checksum in a frame covers only the
//! payload. With the option `coracle.archive.wal`, each segment has a file for them,
//! `<segment>.sum`.
//!
//! Without this option, most segments have no such file. The archive creates it only if the last
//! synced frame looks as if a power cut had torn it, for example because the frame has no checksum
//! and contains a page of zeros. The file then contains only the synced position (see below). At
//! its next start, the archive knows from this position that the frame is complete.
//!
//! ```text
//! 0                    8             12      16
//! +--------------------+-------------+-------+---------------------------------+
//! | synced position:   | its         | zeros | u32 for each 32 bytes of the    |
//! | i64                | checksum    |       | segment: checksum of the header |
//! +--------------------+-------------+-------+---------------------------------+
//! ```
//!
//! The recording is synced at least up to the synced position. A damaged frame below this position
//! is corrupt. A frame above it that lacks a sector may have been torn by a power cut.
//!
//! The checksum of a header is the CRC-32C of recording id, position and the 32 bytes of the header
//! as they are stored. So it does not match a frame of another recording or position. The checksum
//! of the synced position covers the recording id, the first position of the segment, and the
//! synced position.
//!
//! A value of 0 means that the checksum is unknown: no frame begins there, or the checksum of the
//! frame was never written, or was discarded. With the option, the archive syncs this file when its
//! segment is full or when the recording ends, not with each sync of the segment.
//!
//! If a segment was modified more than 10 s after this file, the segment was written without the
//! option or by other software. The checksums are then outdated, and are ignored.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};

use crate::files::segment;
use crate::frames::frame::{HEADER_LENGTH, Header};

/// Offset of the first header checksum in the file.
const CHECKSUMS_OFFSET: u64 = 16;
/// Number of bytes of a segment for each byte of header checksums: every 32 bytes have a checksum
/// of 4 bytes.
const LENGTH_RATIO: u64 = 8;
/// Maximum time in nanoseconds from the last change of a `.sum` file to the last change of its
/// segment. The archive writes the checksums of a block right after the block, so a longer time
/// means that the segment was written without checksums.
pub(crate) const MODIFICATION_TOLERANCE_NS: i64 = 10_000_000_000;

/// Path of the file with the header checksums of a segment. Here and below, `id` is the id of the
/// recording, and `base` is the first position of the segment.
pub(crate) fn path(directory: &Path, id: i64, base: i64) -> PathBuf {
    directory.join(format!("{}.sum", segment::file_name(id, base)))
}

/// The checksum of a frame header; never 0, which means unknown.
fn header_checksum(id: i64, position: i64, header: &[u8]) -> u32 {
    let mut prefix = [0; 16];
    prefix[..8].copy_from_slice(&id.to_le_bytes());
    prefix[8..].copy_from_slice(&position.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&prefix), header).max(1)
}

fn synced_position_checksum(id: i64, base: i64, synced: &[u8]) -> u32 {
    header_checksum(id, base, synced)
}

/// Writes the header checksums of one segment.
pub(crate) struct ChecksumWriter {
    file: Arc<dyn File>,
    id: i64,
    base: i64,
    scratch: Vec<u8>,
}

impl ChecksumWriter {
    /// Continues the file of a segment from `position`, or creates the file. Removes the checksums
    /// beyond `position`, which could be taken for those of later frames.
    ///
    /// `synced` is the position up to which the segment is synced. With `None`, the synced position
    /// in the file stays, or is lowered to `position` if it is higher.
    ///
    /// Call this before you change the segment. If the segment is changed first, its checksums may
    /// seem outdated, and are then discarded.
    pub(crate) fn open(
        files: &dyn Files,
        directory: &Path,
        id: i64,
        base: i64,
        position: i64,
        synced: Option<i64>,
    ) -> io::Result<Self> {
        let path = path(directory, id, base);
        let existing = ChecksumReader::open(files, directory, id, base)?;
        let file = match files.entry(&path)? {
            Some(_) => files.open(&path)?,
            None => files.create(&path)?,
        };
        // Discards outdated checksums.
        if existing.is_none() {
            file.set_length(0)?;
        }
        file.set_length(CHECKSUMS_OFFSET + (position - base).cast_unsigned() / LENGTH_RATIO)?;
        let writer = Self { file, id, base, scratch: Vec::new() };
        let old_synced = existing.and_then(|it| it.synced).unwrap_or(base);
        let synced = synced.unwrap_or_else(|| old_synced.min(position));
        writer.on_synced(synced)?;
        // A crash must not leave a synced position above the end of the data: the next start would
        // report corruption.
        if old_synced > synced {
            writer.file.sync(SyncKind::All)?;
        }
        Ok(writer)
    }

    /// Opens or creates the file of a segment to replace single checksums, and raises its synced
    /// position to `synced`. The file then counts as written now.
    pub(crate) fn reopen(
        files: &dyn Files,
        directory: &Path,
        id: i64,
        base: i64,
        synced: i64,
    ) -> io::Result<Self> {
        let synced = synced_position(files, directory, id, base)?.unwrap_or(base).max(synced);
        let file = store_synced_position(files, directory, id, base, synced)?;
        Ok(Self { file, id, base, scratch: Vec::new() })
    }

    /// Adds the header checksums of a block. `stored` are its bytes in the segment, from `offset`
    /// on.
    pub(crate) fn append(&mut self, stored: &[u8], offset: u64) -> io::Result<()> {
        self.scratch.clear();
        self.scratch.resize(stored.len() / LENGTH_RATIO as usize, 0);
        let mut at = 0;
        while let Some(header) = stored.get(at..).and_then(Header::read) {
            let length = header.stored_length();
            if length < HEADER_LENGTH {
                break;
            }
            let position = self.base + offset.cast_signed() + at as i64;
            let value = header_checksum(self.id, position, &stored[at..at + HEADER_LENGTH]);
            let slot = at / LENGTH_RATIO as usize;
            self.scratch[slot..slot + 4].copy_from_slice(&value.to_le_bytes());
            at += length;
        }
        write_all_at(&*self.file, &self.scratch, CHECKSUMS_OFFSET + offset / LENGTH_RATIO)
    }

    /// Writes the position up to which the recording is synced.
    pub(crate) fn on_synced(&self, position: i64) -> io::Result<()> {
        write_synced(&*self.file, self.id, self.base, position)
    }

    pub(crate) fn file(&self) -> &Arc<dyn File> {
        &self.file
    }
}

/// Reads the header checksums of one segment.
pub(crate) struct ChecksumReader {
    file: Arc<dyn File>,
    id: i64,
    base: i64,
    /// Position up to which the recording is synced at least, if that is known.
    pub(crate) synced: Option<i64>,
    /// The checksums that were loaded last.
    loaded: Vec<u8>,
    /// Position to which the first loaded checksum belongs.
    loaded_from: i64,
}

impl ChecksumReader {
    /// Opens the header checksums of a segment. `None` if the segment or its checksums do not
    /// exist, or if the checksums are outdated.
    pub(crate) fn open(
        files: &dyn Files,
        directory: &Path,
        id: i64,
        base: i64,
    ) -> io::Result<Option<Self>> {
        let segment = directory.join(segment::file_name(id, base));
        if files.entry(&segment)?.is_none() {
            return Ok(None);
        }
        match Self::open_even_outdated(files, directory, id, base)? {
            Some(reader) if !reader.is_outdated(&*files.open(&segment)?)? => Ok(Some(reader)),
            _ => Ok(None),
        }
    }

    /// Opens the header checksums of a segment, even if they are outdated or the segment is
    /// missing. `None` if they do not exist.
    pub(crate) fn open_even_outdated(
        files: &dyn Files,
        directory: &Path,
        id: i64,
        base: i64,
    ) -> io::Result<Option<Self>> {
        let path = path(directory, id, base);
        if files.entry(&path)?.is_none() {
            return Ok(None);
        }
        let file = files.open(&path)?;
        let synced = read_synced(&*file, id, base)?;
        Ok(Some(Self { file, id, base, synced, loaded: Vec::new(), loaded_from: base }))
    }

    /// Whether the segment was written later than its checksums.
    pub(crate) fn is_outdated(&self, segment: &dyn File) -> io::Result<bool> {
        let limit = self.file.modified()?.0.saturating_add(MODIFICATION_TOLERANCE_NS);
        Ok(segment.modified()?.0 > limit)
    }

    /// The position at which the stored checksums end.
    pub(crate) fn end(&self) -> io::Result<i64> {
        let length = self.file.length()?.saturating_sub(CHECKSUMS_OFFSET);
        Ok(self.base.saturating_add_unsigned(length.saturating_mul(LENGTH_RATIO)))
    }

    /// Loads the checksums for `length` bytes of the segment, from `position` on. Checksums that
    /// cannot be read in two attempts are unknown.
    pub(crate) fn load(&mut self, position: i64, length: usize) -> io::Result<()> {
        let at = CHECKSUMS_OFFSET + (position - self.base).cast_unsigned() / LENGTH_RATIO;
        let available = self.file.length()?.saturating_sub(at);
        let needed = (length as u64).div_ceil(LENGTH_RATIO).min(available);
        self.loaded.resize(usize::try_from(needed).unwrap_or(0), 0);
        self.loaded_from = position;
        if (0..2).all(|_| read_exact_at(&*self.file, &mut self.loaded, at).is_err()) {
            self.loaded.clear();
        }
        Ok(())
    }

    /// Whether the header of the frame at `position` matches its checksum. Also true if the header
    /// has no checksum. `position` must lie in the loaded range.
    pub(crate) fn matches(&self, position: i64, frame: &[u8]) -> bool {
        let Some(header) = frame.get(..HEADER_LENGTH) else { return false };
        self.checksum_at(position)
            .is_none_or(|stored| stored == header_checksum(self.id, position, header))
    }

    /// Whether the header of the frame at `position`, in the loaded range, has a checksum.
    pub(crate) fn has_checksum(&self, position: i64) -> bool {
        self.checksum_at(position).is_some()
    }

    fn checksum_at(&self, position: i64) -> Option<u32> {
        let slot =
            usize::try_from((position - self.loaded_from).cast_unsigned() / LENGTH_RATIO).ok()?;
        let stored = self.loaded.get(slot..)?.first_chunk()?;
        Some(u32::from_le_bytes(*stored)).filter(|stored| *stored != 0)
    }
}

fn write_synced(file: &dyn File, id: i64, base: i64, position: i64) -> io::Result<()> {
    let mut bytes = [0; CHECKSUMS_OFFSET as usize];
    bytes[..8].copy_from_slice(&position.to_le_bytes());
    let checksum = synced_position_checksum(id, base, &position.to_le_bytes());
    bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
    write_all_at(file, &bytes, 0)
}

fn read_synced(file: &dyn File, id: i64, base: i64) -> io::Result<Option<i64>> {
    if file.length()? < CHECKSUMS_OFFSET {
        return Ok(None);
    }
    let mut bytes = [0; CHECKSUMS_OFFSET as usize];
    read_exact_at(file, &mut bytes, 0)?;
    let (position, rest) = bytes.split_at(8);
    let is_valid = rest[..4] == synced_position_checksum(id, base, position).to_le_bytes();
    Ok(position.first_chunk().map(|it| i64::from_le_bytes(*it)).filter(|_| is_valid))
}

/// The synced position in the file of a segment, even if its header checksums are outdated.
/// `None` if unknown.
pub(crate) fn synced_position(
    files: &dyn Files,
    directory: &Path,
    id: i64,
    base: i64,
) -> io::Result<Option<i64>> {
    let path = path(directory, id, base);
    if files.entry(&path)?.is_none() {
        return Ok(None);
    }
    read_synced(&*files.open(&path)?, id, base)
}

/// Removes the file of a segment that was modified after it, however shortly.
pub(crate) fn remove_if_older(
    files: &dyn Files,
    directory: &Path,
    id: i64,
    base: i64,
) -> io::Result<()> {
    let (path, segment) = (path(directory, id, base), directory.join(segment::file_name(id, base)));
    let modified = |path| files.open(path)?.modified();
    if files.entry(&path)?.is_some() && modified(&path)? < modified(&segment)? {
        files.remove(&path)?;
    }
    Ok(())
}

/// Writes the synced position of a segment that has no [`ChecksumWriter`]. Creates the file if
/// necessary, and returns it, for the caller to sync.
pub(crate) fn store_synced_position(
    files: &dyn Files,
    directory: &Path,
    id: i64,
    base: i64,
    position: i64,
) -> io::Result<Arc<dyn File>> {
    let path = path(directory, id, base);
    let file = match files.entry(&path)? {
        Some(_) => files.open(&path)?,
        None => files.create(&path)?,
    };
    write_synced(&*file, id, base, position)?;
    Ok(file)
}

/// Truncates the header checksums of a segment that is about to be truncated at `position`. For
/// `synced` see [`ChecksumWriter::open`]. Returns the file, for the caller to sync; `None` if the
/// header checksums do not exist or are outdated.
pub(crate) fn truncate(
    files: &dyn Files,
    directory: &Path,
    id: i64,
    base: i64,
    position: i64,
    synced: Option<i64>,
) -> io::Result<Option<Arc<dyn File>>> {
    if ChecksumReader::open(files, directory, id, base)?.is_none() {
        return Ok(None);
    }
    Ok(Some(ChecksumWriter::open(files, directory, id, base, position, synced)?.file))
}

/// Removes the header checksums of a segment that was removed.
pub(crate) fn remove(files: &dyn Files, directory: &Path, id: i64, base: i64) -> io::Result<()> {
    let path = path(directory, id, base);
    if files.entry(&path)?.is_some() { files.remove(&path) } else { Ok(()) }
}

/// Recording id and base position of the header checksums whose segments do not exist.
pub(crate) fn orphans(files: &dyn Files, directory: &Path) -> io::Result<Vec<(i64, i64)>> {
    let entries = files.list(directory)?;
    let names: BTreeSet<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
    let segments = names.iter().filter_map(|name| name.strip_suffix(".sum"));
    let missing = segments.filter(|name| !names.contains(name)).filter_map(segment::parse_name);
    let ids = missing.filter_map(|name| match name {
        segment::Name::Segment(id, base) => Some((id, base)),
        _ => None,
    });
    Ok(ids.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::catalog::Recording;
    use crate::files::recovery::{RecoveryError, recover};
    use crate::frames::checksum::Checksum;
    use crate::frames::frame::test_frame;
    use crate::recorder::writer::{Store, Writer};
    use crate::testing::{DIRECTORY, Disk};
    use runtime::background::Background;

    fn recording(id: i64) -> Recording {
        Recording {
            id,
            stop_position: -1,
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            stream_id: 10,
            ..Recording::default()
        }
    }

    /// Writes eight frames of 1,024 bytes, of which the first six are synced.
    fn write(disk: &Disk, id: i64) {
        let directory = Arc::from(Path::new(DIRECTORY));
        let checksum = Some(Checksum::Crc32c);
        let (files, is_synced, has_sums) = (disk.files(), true, true);
        let store = Store { files, directory, checksum, is_synced, has_sums };
        let mut writer = Writer::open(&store, &recording(id), 0).unwrap();
        let mut background: Box<dyn Background> = disk.background();
        for number in 0..8 {
            let location = recording(id).frame_location(writer.position());
            let frame = test_frame(location, 9, &[number + 1; 992]);
            writer.write(&frame, 1_024, &mut *background).unwrap();
            if number == 5 {
                writer.on_synced(writer.position()).unwrap();
            }
        }
    }

    fn header_matches(disk: &Disk, id: i64, position: i64) -> Option<bool> {
        let (files, directory) = (disk.files(), Path::new(DIRECTORY));
        let mut checksums = ChecksumReader::open(&*files, directory, id, 0).unwrap()?;
        checksums.load(0, 65_536).unwrap();
        let segment = disk.read(&segment::file_name(id, 0));
        Some(checksums.matches(position, &segment[position as usize..]))
    }

    #[test]
    fn a_header_with_a_flipped_bit_or_at_another_position_does_not_match() {
        let disk = Disk::new();
        write(&disk, 0);
        assert_eq!(header_matches(&disk, 0, 1_024), Some(true));
        let header = disk.read("0-0.rec")[1_024..1_056].to_vec();
        for bit in 0..256 {
            let mut flipped = header.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            disk.write("0-0.rec", 1_024, &flipped);
            assert_eq!(header_matches(&disk, 0, 1_024), Some(false), "bit {bit}");
        }
        disk.write("0-0.rec", 2_048, &header);
        assert_eq!(header_matches(&disk, 0, 2_048), Some(false));
    }

    #[test]
    fn a_header_of_another_recording_does_not_match() {
        let disk = Disk::new();
        write(&disk, 0);
        write(&disk, 1);
        disk.write("1-0.rec.sum", 0, &disk.read("0-0.rec.sum"));
        assert_eq!(header_matches(&disk, 1, 1_024), Some(false));
    }

    #[test]
    fn checksums_are_ignored_if_other_software_wrote_the_segment_later() {
        let disk = Disk::new();
        write(&disk, 0);
        // Each call advances the clock by 10 s.
        disk.run();
        disk.run();
        disk.write("0-0.rec", 1_024, b"changed");
        assert_eq!(header_matches(&disk, 0, 1_024), None);
    }

    #[test]
    fn a_sector_of_zeros_is_a_hole_below_the_synced_position_and_torn_above() {
        // The frames below position 6,144 are synced. `expected` is the stop position after the
        // recovery, or `None` if the recovery reports corruption.
        for (frame, expected) in [(3 * 1_024, None), (7 * 1_024, Some(7 * 1_024))] {
            for offset in [0, 512] {
                let disk = Disk::new();
                write(&disk, 0);
                disk.write("0-0.rec", frame + offset, &[0; 512]);
                let (files, directory) = (disk.files(), Path::new(DIRECTORY));
                let mut buffer = vec![0; 4_096];
                let checksum = Some(Checksum::Crc32c);
                let result = recover(&*files, directory, &recording(0), checksum, &mut buffer);
                match result {
                    Ok(recovered) => assert_eq!(Some(recovered.stop_position), expected),
                    Err(RecoveryError::Rotten { position, synced, .. }) => {
                        assert_eq!((expected, position, synced), (None, 3 * 1_024, 8 * 1_024));
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}
