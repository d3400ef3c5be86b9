//! Reads the catalog file entry by entry, for tools. Changes no files, and needs memory for only
//! one entry.

use std::path::Path;
use std::sync::Arc;

use runtime::files::{File, Files, read_exact_at};
use wire::archive::STORAGE_VERSION;
use wire::archive::catalog::{CatalogHeader, Frame, HEADER_LENGTH, LENGTH_OFFSET, RecordingState};

use super::{CatalogError, FILE_NAME, Recording};
use crate::frames::checksum::Checksum;

/// An entry of the catalog file, in any state.
#[derive(Clone, Debug)]
pub struct CatalogEntry {
    /// Whether the recording is valid, marked invalid (usually because it is corrupt), or deleted.
    pub state: RecordingState,
    /// The description of the recording. Check it with [`CatalogEntry::is_sound`] before you
    /// calculate with its numbers.
    pub recording: Recording,
    /// Bytes of the entry, without its header.
    body: Vec<u8>,
    checksum: i32,
}

impl CatalogEntry {
    /// Whether ids, lengths and positions are in range, and the texts have no zero bytes. When an
    /// archive starts, it checks the entries in state VALID in the same way. If the last entry of
    /// the file fails the check, the archive removes that entry. If an earlier entry fails, the
    /// archive refuses to start.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let Recording { stripped_channel, original_channel, source_identity, .. } = &self.recording;
        let has_zeros = [stripped_channel, original_channel, source_identity]
            .iter()
            .any(|text| text.contains('\0'));
        self.recording.id >= 0 && self.recording.has_valid_numbers() && !has_zeros
    }

    /// The algorithm of the entry's checksum. `None` if the entry has no checksum, or a wrong one.
    #[must_use]
    pub fn checksum(&self) -> Option<Checksum> {
        let algorithms = [Checksum::Crc32c, Checksum::Crc32].into_iter();
        let mut matching = algorithms.filter(|it| it.compute(&self.body) == self.checksum);
        // 0 means that the entry was written without a checksum.
        matching.next().filter(|_| self.checksum != 0)
    }
}

/// The entries of a catalog file, in their order. Ends after the first damaged entry, because its
/// length is unknown.
pub struct CatalogReader {
    file: Arc<dyn File>,
    header: CatalogHeader,
    /// Length of the file in bytes.
    length: u64,
    /// Offset of the next entry.
    offset: u64,
}

impl CatalogReader {
    /// Opens the catalog in an archive's directory.
    ///
    /// # Errors
    /// See [`CatalogError`].
    pub fn open(files: &dyn Files, directory: &Path) -> Result<Self, CatalogError> {
        let file = files.open(&directory.join(FILE_NAME))?;
        let length = file.length()?;
        let mut bytes = [0; HEADER_LENGTH];
        if length < HEADER_LENGTH as u64 {
            return Err(CatalogError::Header("the file is too short".to_string()));
        }
        read_exact_at(&*file, &mut bytes, 0)?;
        let header = CatalogHeader::decode(&bytes)
            .map_err(|error| CatalogError::Header(error.to_string()))?;
        if header.version.major() != STORAGE_VERSION.major() {
            return Err(CatalogError::Version(header.version));
        }
        Ok(Self { file, header, length, offset: HEADER_LENGTH as u64 })
    }

    /// The header of the file.
    #[must_use]
    pub const fn header(&self) -> &CatalogHeader {
        &self.header
    }

    /// Length of the file in bytes, which includes the space for new entries.
    #[must_use]
    pub const fn capacity(&self) -> u64 {
        self.length
    }

    /// Reads the next entry; `None` at the end of the catalog.
    fn read_entry(&mut self) -> Result<Option<CatalogEntry>, CatalogError> {
        let offset = self.offset;
        let entry_error = |cause: String| CatalogError::Entry { offset, cause };
        let available = self.length.saturating_sub(offset);
        if available < HEADER_LENGTH as u64 {
            return Ok(None);
        }
        let mut bytes = vec![0; HEADER_LENGTH];
        read_exact_at(&*self.file, &mut bytes, offset)?;
        let mut word = [0; 4];
        word.copy_from_slice(&bytes[LENGTH_OFFSET..LENGTH_OFFSET + 4]);
        let length = i64::from(i32::from_le_bytes(word)) + HEADER_LENGTH as i64;
        let length = u64::try_from(length).ok().filter(|length| *length <= available);
        let length = length.ok_or_else(|| entry_error("its length is out of range".to_string()))?;
        bytes.resize(length as usize, 0);
        read_exact_at(&*self.file, &mut bytes, offset)?;
        let frame = Frame::decode(&bytes).map_err(|error| entry_error(error.to_string()))?;
        let Some(frame) = frame else { return Ok(None) };
        self.offset += length;
        let (state, checksum) = (frame.state, frame.checksum);
        let recording = Recording::from(frame.descriptor);
        let body = bytes.split_off(HEADER_LENGTH);
        Ok(Some(CatalogEntry { state, recording, body, checksum }))
    }
}

impl Iterator for CatalogReader {
    type Item = Result<CatalogEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.read_entry();
        if entry.is_err() {
            self.offset = self.length;
        }
        entry.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::catalog::Catalog;
    use crate::testing::{DIRECTORY, Disk};

    #[test]
    fn all_entries_are_read_up_to_a_damaged_one() {
        let disk = Disk::new();
        let (files, directory) = (disk.files(), Path::new(DIRECTORY));
        let mut catalog = Catalog::open(&files, directory, 4096, Some(Checksum::Crc32)).unwrap();
        let recording = Recording {
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            original_channel: "aeron:ipc?alias=x".to_string(),
            ..Recording::default()
        };
        for _ in 0..3 {
            catalog.add(recording.clone()).unwrap();
        }
        catalog.remove(1, RecordingState::Invalid).unwrap();
        let read = || CatalogReader::open(&*files, directory).unwrap();
        let entries: Vec<CatalogEntry> = read().map(Result::unwrap).collect();
        let states: Vec<_> = entries.iter().map(|it| (it.recording.id, it.state)).collect();
        let (valid, invalid) = (RecordingState::Valid, RecordingState::Invalid);
        assert_eq!(states, [(0, valid), (1, invalid), (2, valid)]);
        assert_eq!(entries[2].recording.original_channel, recording.original_channel);
        assert!(entries.iter().all(|it| it.is_sound()));
        assert!(entries.iter().all(|it| it.checksum() == Some(Checksum::Crc32)));
        assert_eq!((read().capacity(), read().header().next_recording_id), (4096, 3));
        // Overwrites the first field of the second entry, which is its length. The file header and
        // the first entry precede it. All headers have the same length.
        let second_entry = HEADER_LENGTH + HEADER_LENGTH + entries[0].body.len();
        disk.write(FILE_NAME, second_entry as u64, &(-1_i32).to_le_bytes());
        let results: Vec<bool> = read().map(|entry| entry.is_ok()).collect();
        assert_eq!(results, [true, false]);
    }
}
