//! The catalog: descriptors of all recordings, on disk and in memory.
//!
//! While the archive runs, only its conductor changes the catalog. All recordings are kept in
//! memory, and each change is also written to the file. If syncs are enabled, the archive confirms
//! a change only once it is synced. For the layout, see docs/internals/archive-files.md, "Catalog".
//!
//! A recording is valid if its entry has the state VALID. It is called "retired" if the state is
//! INVALID, usually because the recording is corrupt.
//!
//! These are the states that a crash can leave:
//!
//! 1. The next id is written, but not the new entry: the id is never used.
//! 2. The body of a new entry is written, but not its header: the length is zero, which marks the
//!    end of the catalog.
//! 3. After a power cut, the header of a new entry is there, but only a part of its body: the last
//!    entry is torn, and the next start removes it.
//! 4. An entry was being changed in place: its positions and times are all old or all new, because
//!    they lie in one 64-byte line, which a disk writes atomically. The session id lies outside
//!    this line. After a power cut, the session id may be old while the positions and times are
//!    new, or the reverse. The entry is valid in either case.
//! 5. The whole file was being replaced by a rename: it is the old file or the new one. The file is
//!    replaced when an entry becomes too long for its space, gets other properties such as another
//!    channel, or is marked VALID again.
//!
//! With a write-ahead log, each change is done completely or not at all, and the next start
//! restores corrupt bytes: see docs/internals/archive-files.md, "Write-ahead logs".

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::files::{File, Files};
use runtime::wal::{PendingSync, WalError, WalFile};

use wire::archive::STORAGE_VERSION;
use wire::archive::catalog::{
    ALIGNMENT, CatalogHeader, Frame, HEADER_LENGTH, LENGTH_OFFSET, NEXT_RECORDING_ID_OFFSET,
    RECORDING_ID_OFFSET, RecordingState, STATE_OFFSET, encode_frame, frame_length,
};
use wire::bytes::SemanticVersion;

use crate::frames::checksum::Checksum;

mod compact;
mod reader;
mod recording;
mod retired;
#[cfg(test)]
mod tests;
mod verify;

pub use reader::{CatalogEntry, CatalogReader};
pub use recording::Recording;
pub use wire::archive::catalog::FILE_NAME;

/// A position or time that is not known yet.
pub(crate) const NULL_VALUE: i64 = -1;

/// Why the catalog cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// The file was made by software of another major version.
    #[error("catalog has version {0}, expected 3.x")]
    Version(SemanticVersion),
    /// The header is not valid.
    #[error("catalog header is damaged: {0}")]
    Header(String),
    /// An entry is damaged. If only the last entry is damaged when the catalog is opened, that
    /// entry is removed, and this error is not returned.
    #[error("catalog entry at offset {offset} is damaged: {cause}")]
    Entry {
        /// Offset of the entry in the file. If two reads of the file returned different bytes: the
        /// offset of the first difference.
        offset: u64,
        /// What is wrong with the entry.
        cause: String,
    },
    /// The file would be longer than 2147483647 bytes.
    #[error("catalog is full")]
    Full,
    /// No valid entry has this id.
    #[error("recording {0} is unknown")]
    Unknown(i64),
    /// The write-ahead log cannot be used.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The file cannot be read or changed.
    #[error("catalog: {0}")]
    Io(#[from] io::Error),
}

struct Entry {
    /// Offset of the entry in the file.
    offset: u64,
    /// Length of header and body, padding included.
    frame_length: usize,
    recording: Recording,
}

/// The catalog of an archive.
pub struct Catalog {
    files: Arc<dyn Files>,
    directory: PathBuf,
    file: WalFile,
    successor: Option<compact::Successor>,
    /// Whether a successor has taken the place of the file since it was opened.
    was_renamed: bool,
    capacity: u64,
    next_recording_id: i64,
    /// Offset in the file at which the next new entry begins.
    end: u64,
    alignment: usize,
    checksum: Option<Checksum>,
    entries: BTreeMap<i64, Entry>,
    /// Entries in state INVALID.
    retired: BTreeMap<i64, Entry>,
    is_unsynced: bool,
}

impl Catalog {
    /// Opens the catalog in `directory`, or creates it, with a length of at least `capacity` bytes.
    ///
    /// # Errors
    /// See [`CatalogError`].
    pub fn open(
        files: &Arc<dyn Files>,
        directory: &Path,
        capacity: u64,
        checksum: Option<Checksum>,
    ) -> Result<Self, CatalogError> {
        Self::open_or_create(files, directory, capacity, checksum, false)
            .map(|(catalog, _)| catalog)
    }

    /// Like [`Catalog::open`], with a write-ahead log. Also returns messages about repairs.
    ///
    /// # Errors
    /// See [`CatalogError`].
    pub fn open_with_wal(
        files: &Arc<dyn Files>,
        directory: &Path,
        capacity: u64,
        checksum: Option<Checksum>,
    ) -> Result<(Self, Vec<String>), CatalogError> {
        WalFile::expect_not_lost(&**files, &directory.join(FILE_NAME))?;
        Self::open_or_create(files, directory, capacity, checksum, true)
    }

    fn open_or_create(
        files: &Arc<dyn Files>,
        directory: &Path,
        capacity: u64,
        checksum: Option<Checksum>,
        has_wal: bool,
    ) -> Result<(Self, Vec<String>), CatalogError> {
        let path = directory.join(FILE_NAME);
        let capacity = capacity.clamp(HEADER_LENGTH as u64, i32::MAX as u64);
        if files.entry(&path)?.is_none() {
            files.create(&path)?;
        }
        let mut file = WalFile::open(files, &path)?;
        let mut repair_messages = Vec::new();
        // If a write-ahead log exists, it repairs the file before the file is read. If there is no
        // log, the end of this function creates one. A new log begins with a copy of the file, so
        // the file must be initialized or checked first.
        if has_wal && WalFile::has_log(&**files, &path)? {
            repair_messages = file.open_log()?;
        }
        let bytes = file.content()?;
        let mut catalog = Self {
            files: Arc::clone(files),
            directory: directory.to_path_buf(),
            file,
            successor: None,
            was_renamed: false,
            capacity: capacity.max(bytes.len() as u64),
            next_recording_id: 0,
            end: HEADER_LENGTH as u64,
            alignment: ALIGNMENT.cast_unsigned() as usize,
            checksum,
            entries: BTreeMap::new(),
            retired: BTreeMap::new(),
            is_unsynced: false,
        };
        if bytes.len() < HEADER_LENGTH || bytes[..HEADER_LENGTH].iter().all(|&byte| byte == 0) {
            catalog.initialize(&**files, directory)?;
        } else {
            catalog.read(&bytes)?;
            if (bytes.len() as u64) < catalog.capacity {
                catalog.file.set_length(catalog.capacity)?;
            }
        }
        if has_wal && !catalog.file.is_logged() {
            catalog.file.settle()?;
            repair_messages = catalog.file.open_log()?;
        }
        Ok((catalog, repair_messages))
    }

    /// Writes the header of a new catalog. A crash before that leaves an empty or zeroed file,
    /// which the next start treats as new.
    fn initialize(&mut self, files: &dyn Files, directory: &Path) -> Result<(), CatalogError> {
        self.file.set_length(self.capacity)?;
        let mut header = [0; HEADER_LENGTH];
        CatalogHeader::new(STORAGE_VERSION, 0).encode(&mut header).map_err(invalid_data)?;
        self.file.write(&header, 0)?;
        self.file.settle()?;
        files.sync_directory(directory)?;
        Ok(())
    }

    fn read(&mut self, bytes: &[u8]) -> Result<(), CatalogError> {
        let header_error = |cause: &dyn ToString| CatalogError::Header(cause.to_string());
        let header = CatalogHeader::decode(bytes).map_err(|error| header_error(&error))?;
        if header.version.major() != STORAGE_VERSION.major() {
            return Err(CatalogError::Version(header.version));
        }
        if header.length != HEADER_LENGTH as i32 {
            return Err(header_error(&"wrong header length"));
        }
        if header.alignment.count_ones() != 1 || !(1..=4096).contains(&header.alignment) {
            return Err(header_error(&"alignment is not a power of two from 1 to 4096"));
        }
        self.alignment = header.alignment.cast_unsigned() as usize;
        self.next_recording_id = header.next_recording_id.max(0);
        let mut offset = HEADER_LENGTH;
        while let Some(rest) = bytes.get(offset..).filter(|rest| rest.len() >= HEADER_LENGTH) {
            match self.read_entry(rest, offset as u64) {
                Ok(0) => break,
                Ok(length) => offset += length,
                // Removes a torn last entry. If the entry was new and syncs of the catalog are
                // enabled, no data is lost: a recording begins only after its entry is synced.
                Err(_) if is_last_entry(rest) => {
                    // Zeroes the rest of the file, so that no old byte can be taken for a part of
                    // the next entry.
                    self.file.write(&vec![0; rest.len()], offset as u64)?;
                    self.is_unsynced = true;
                    break;
                }
                Err(cause) => return Err(CatalogError::Entry { offset: offset as u64, cause }),
            }
        }
        self.end = offset as u64;
        if self.next_recording_id != header.next_recording_id {
            self.write_next_recording_id()?;
        }
        Ok(())
    }

    /// Reads the entry at the front of `bytes` and returns its length, 0 at the end of the catalog.
    fn read_entry(&mut self, bytes: &[u8], offset: u64) -> Result<usize, String> {
        let frame = Frame::decode(bytes).map_err(|error| error.to_string())?;
        let Some(frame) = frame else { return Ok(0) };
        match frame.state {
            RecordingState::Valid => {}
            RecordingState::Unknown(code) => return Err(format!("unknown state {code}")),
            RecordingState::Deleted => {
                self.raise_next_id_above(&Recording::from(frame.descriptor));
                return Ok(frame.length);
            }
            RecordingState::Invalid => {
                self.read_retired(&frame, offset);
                return Ok(frame.length);
            }
        }
        let descriptor = frame.descriptor;
        // A lost sector leaves zeros where a channel was.
        if [descriptor.stripped_channel, descriptor.original_channel, descriptor.source_identity]
            .concat()
            .contains(&0)
        {
            return Err("zero bytes in a channel or in the source identity".to_string());
        }
        let recording = Recording::from(descriptor);
        if self.entries.last_key_value().is_some_and(|(last, _)| recording.id <= *last) {
            return Err("recording id is not above that of the previous entry".to_string());
        }
        if recording.id < 0 || !recording.has_valid_numbers() {
            return Err("recording id, lengths or positions are out of range".to_string());
        }
        self.raise_next_id_above(&recording);
        let entry = Entry { offset, frame_length: frame.length, recording };
        self.entries.insert(entry.recording.id, entry);
        Ok(frame.length)
    }

    /// Raises the next id above that of an entry in any state. Without syncs, a power cut can
    /// lose the next id in the header and keep newer entries.
    fn raise_next_id_above(&mut self, recording: &Recording) {
        // A deleted or retired entry may have any content.
        if recording.id >= 0 && recording.has_valid_numbers() {
            self.next_recording_id = self.next_recording_id.max(recording.id.saturating_add(1));
        }
    }

    /// The file, for the caller to sync.
    #[must_use]
    pub const fn file(&self) -> &Arc<dyn File> {
        self.file.file()
    }

    /// Appends to the write-ahead log what has changed since the last call. Returns what has to be
    /// synced before [`Catalog::apply`]; `None` if there are no changes or no log.
    ///
    /// # Errors
    /// An I/O error.
    pub fn log(&mut self) -> io::Result<Option<PendingSync>> {
        self.file.log()
    }

    /// Writes the logged changes to the catalog file, which the caller then has to sync.
    ///
    /// # Errors
    /// An I/O error.
    pub fn apply(&mut self) -> io::Result<()> {
        self.file.apply()
    }

    /// Called when the catalog file is synced. Writes its modification time to the write-ahead log,
    /// so that the next start detects changes by other software.
    ///
    /// # Errors
    /// An I/O error.
    pub fn on_durable(&mut self) -> io::Result<()> {
        self.file.on_durable()
    }

    /// Makes all changes durable. Blocks.
    ///
    /// # Errors
    /// An I/O error. The changes may not be durable.
    pub fn settle(&mut self) -> io::Result<()> {
        (self.is_unsynced, self.successor) = (false, None);
        self.file.settle()?;
        if self.was_renamed { self.files.sync_directory(&self.directory) } else { Ok(()) }
    }

    /// Whether the catalog has changed since the last call, or since [`Catalog::settle`]. If so,
    /// the caller has to sync the catalog.
    pub fn take_unsynced(&mut self) -> bool {
        std::mem::take(&mut self.is_unsynced)
    }

    /// Length of the file in bytes.
    #[must_use]
    pub const fn capacity(&self) -> u64 {
        self.capacity
    }

    /// The id that the next recording gets.
    #[must_use]
    pub const fn next_recording_id(&self) -> i64 {
        self.next_recording_id
    }

    /// A recording by its id.
    #[must_use]
    pub fn get(&self, recording_id: i64) -> Option<&Recording> {
        self.entries.get(&recording_id).map(|entry| &entry.recording)
    }

    /// Whether a valid or retired recording has this id.
    pub(crate) fn contains(&self, recording_id: i64) -> bool {
        self.entries.contains_key(&recording_id) || self.retired.contains_key(&recording_id)
    }

    /// The valid recordings with at least this id, in ascending order.
    pub fn iter_from(&self, recording_id: i64) -> impl Iterator<Item = &Recording> {
        self.entries.range(recording_id..).map(|(_, entry)| &entry.recording)
    }

    /// The id of the newest recording with at least the id `min_id` for which `is_match` returns
    /// true.
    #[must_use]
    pub(crate) fn find_last(
        &self,
        min_id: i64,
        is_match: impl Fn(&Recording) -> bool,
    ) -> Option<i64> {
        let mut recordings = self.entries.range(min_id..).rev();
        recordings.find(|(_, entry)| is_match(&entry.recording)).map(|(id, _)| *id)
    }

    /// The part of an entry that a listing sends: from the recording id to the end of the entry,
    /// padding included. `None` if no valid recording has this id.
    #[must_use]
    pub(crate) fn listing_bytes(&self, recording_id: i64) -> Option<Vec<u8>> {
        let entry = self.entries.get(&recording_id)?;
        let mut frame = vec![0; entry.frame_length];
        let descriptor = entry.recording.descriptor();
        encode_frame(&descriptor, RecordingState::Valid, 0, &mut frame).ok()?;
        Some(frame.split_off(RECORDING_ID_OFFSET))
    }

    /// Adds a recording and returns its new id, which replaces `recording.id`.
    ///
    /// # Errors
    /// [`CatalogError::Full`] and [`CatalogError::Io`].
    pub fn add(&mut self, mut recording: Recording) -> Result<i64, CatalogError> {
        recording.id = self.next_recording_id;
        let frame_length = frame_length(&recording.descriptor(), self.alignment);
        let offset = self.end;
        self.reserve(offset + frame_length as u64)?;
        self.next_recording_id += 1;
        self.write_next_recording_id()?;
        self.write_entry(&recording, offset, frame_length)?;
        self.end += frame_length as u64;
        let id = recording.id;
        self.entries.insert(id, Entry { offset, frame_length, recording });
        Ok(id)
    }

    /// Changes a recording. If its entry becomes too long for its space, the entries after it are
    /// moved.
    ///
    /// Without a write-ahead log, a change of the recording's properties replaces the whole file,
    /// and blocks until the new one is synced.
    ///
    /// # Errors
    /// See [`CatalogError`]. The recording in memory is then unchanged.
    pub fn update(
        &mut self,
        recording_id: i64,
        change: impl FnOnce(&mut Recording),
    ) -> Result<(), CatalogError> {
        let entry = self.entries.get(&recording_id).ok_or(CatalogError::Unknown(recording_id))?;
        let mut recording = entry.recording.clone();
        change(&mut recording);
        recording.id = recording_id;
        // If a power cut tears an entry while it is written in place, the entry stays valid only if
        // its properties do not change. An entry with a part of a new channel could not be read,
        // and the next start would remove it or fail.
        let survives_torn_write = recording.has_same_properties(&entry.recording);
        let (offset, old_length) = (entry.offset, entry.frame_length);
        let entry = self.change_entry(recording, offset, old_length, survives_torn_write)?;
        self.entries.insert(recording_id, entry);
        Ok(())
    }

    /// Writes a changed recording in place of its entry, and returns the new entry.
    /// `survives_torn_write`: whether the entry stays valid if a power cut leaves only some of its
    /// changed sectors.
    fn change_entry(
        &mut self,
        recording: Recording,
        offset: u64,
        old_length: usize,
        survives_torn_write: bool,
    ) -> Result<Entry, CatalogError> {
        let needed = frame_length(&recording.descriptor(), self.alignment);
        let frame_length = needed.max(old_length);
        // A write-ahead log completes torn writes.
        if frame_length == old_length && (survives_torn_write || self.file.is_logged()) {
            self.write_entry(&recording, offset, frame_length)?;
        } else {
            self.replace_file(&recording, offset, old_length, frame_length)?;
        }
        Ok(Entry { offset, frame_length, recording })
    }

    /// Marks the entry of a recording with `state`: `Deleted` removes the recording, `Invalid`
    /// keeps it as a retired recording.
    ///
    /// # Errors
    /// See [`CatalogError`].
    pub fn remove(&mut self, recording_id: i64, state: RecordingState) -> Result<(), CatalogError> {
        let is_deleted = state == RecordingState::Deleted;
        let retired = self.retired.get(&recording_id).filter(|_| is_deleted);
        let entry = self.entries.get(&recording_id).or(retired);
        let offset = entry.ok_or(CatalogError::Unknown(recording_id))?.offset + STATE_OFFSET as u64;
        self.file.write(&state.code().to_le_bytes(), offset)?;
        self.is_unsynced = true;
        let removed = self.entries.remove(&recording_id);
        if state == RecordingState::Invalid {
            self.retired.extend(removed.map(|entry| (recording_id, entry)));
        } else if is_deleted {
            self.retired.remove(&recording_id);
        }
        Ok(())
    }

    fn reserve(&mut self, needed: u64) -> Result<(), CatalogError> {
        let capacity = self.capacity_for(needed)?;
        if capacity > self.capacity {
            self.file.set_length(capacity)?;
            self.capacity = capacity;
        }
        Ok(())
    }

    /// A file length that is enough for `needed` bytes. The length grows by half at a time, so that
    /// most new entries fit into the existing file.
    fn capacity_for(&self, needed: u64) -> Result<u64, CatalogError> {
        if needed > i32::MAX as u64 {
            return Err(CatalogError::Full);
        }
        let mut capacity = self.capacity;
        while capacity < needed {
            // At least one byte is added, so that the loop ends.
            capacity = (capacity + (capacity / 2).max(1)).min(i32::MAX as u64);
        }
        Ok(capacity)
    }

    /// Encodes an entry: header, body and padding. The checksum covers the encoded body, so the
    /// entry is encoded a second time to add the checksum.
    fn encode_entry(
        &self,
        recording: &Recording,
        frame_length: usize,
    ) -> Result<Vec<u8>, CatalogError> {
        let mut frame = vec![0; frame_length];
        let descriptor = recording.descriptor();
        encode_frame(&descriptor, RecordingState::Valid, 0, &mut frame).map_err(invalid_data)?;
        if let Some(checksum) = self.checksum {
            let value = checksum.compute(&frame[HEADER_LENGTH..]);
            encode_frame(&descriptor, RecordingState::Valid, value, &mut frame)
                .map_err(invalid_data)?;
        }
        Ok(frame)
    }

    /// Writes the body first, then the header, whose length makes the entry valid.
    fn write_entry(
        &mut self,
        recording: &Recording,
        offset: u64,
        frame_length: usize,
    ) -> Result<(), CatalogError> {
        let frame = self.encode_entry(recording, frame_length)?;
        let (header, body) = frame.split_at(HEADER_LENGTH);
        self.file.write(body, offset + HEADER_LENGTH as u64)?;
        self.file.write(header, offset)?;
        self.is_unsynced = true;
        Ok(())
    }

    fn write_next_recording_id(&mut self) -> Result<(), CatalogError> {
        let bytes = self.next_recording_id.to_le_bytes();
        self.file.write(&bytes, NEXT_RECORDING_ID_OFFSET as u64)?;
        self.is_unsynced = true;
        Ok(())
    }

    /// Replaces the file by one with a changed entry. If the entry has become longer, the entries
    /// after it are moved. A crash leaves either the old file or the new one.
    fn replace_file(
        &mut self,
        recording: &Recording,
        offset: u64,
        old_length: usize,
        frame_length: usize,
    ) -> Result<(), CatalogError> {
        let growth = (frame_length - old_length) as u64;
        let capacity = self.capacity_for(self.end + growth)?;
        let mut content = self.verified_content()?;
        let at = offset as usize;
        content.splice(at..at + old_length, self.encode_entry(recording, frame_length)?);
        content.resize(capacity as usize, 0);
        self.successor = None;
        self.file.replace(&content)?;
        (self.capacity, self.is_unsynced) = (capacity, true);
        self.end += growth;
        let all = self.entries.values_mut().chain(self.retired.values_mut());
        all.filter(|entry| entry.offset > offset).for_each(|entry| entry.offset += growth);
        Ok(())
    }
}

/// Whether only zeros follow the entry at the front of `bytes`, assuming that its length is right.
fn is_last_entry(bytes: &[u8]) -> bool {
    let word = bytes.get(LENGTH_OFFSET..LENGTH_OFFSET + 4).and_then(|word| word.try_into().ok());
    let length = word.map(i32::from_le_bytes).and_then(|length| usize::try_from(length).ok());
    let end = HEADER_LENGTH.saturating_add(length.unwrap_or(0));
    bytes.get(end..).unwrap_or(&[]).iter().all(|&byte| byte == 0)
}

fn invalid_data(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
