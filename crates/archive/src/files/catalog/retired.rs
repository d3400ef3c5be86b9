//! Retired recordings: those whose catalog entry has the state INVALID, usually because the
//! recording is corrupt. They are not deleted, and can become valid again.

use wire::archive::catalog::Frame;

use super::{Catalog, CatalogError, Entry, Recording};

impl Catalog {
    /// The retired recordings, in the order of their ids.
    pub fn retired(&self) -> impl Iterator<Item = &Recording> {
        self.retired.values().map(|entry| &entry.recording)
    }

    /// Applies `change` to a retired recording, and sets its state to VALID again.
    ///
    /// Without a write-ahead log, this replaces the whole file, and blocks until the new one is
    /// synced.
    ///
    /// # Errors
    /// See [`CatalogError`]. The recording then stays retired.
    pub fn revive(
        &mut self,
        recording_id: i64,
        change: impl FnOnce(&mut Recording),
    ) -> Result<(), CatalogError> {
        let entry = self.retired.get(&recording_id).ok_or(CatalogError::Unknown(recording_id))?;
        let mut recording = entry.recording.clone();
        change(&mut recording);
        recording.id = recording_id;
        let (offset, old_length) = (entry.offset, entry.frame_length);
        // Without a write-ahead log, the entry must not be written in place. Its state and its stop
        // position may lie in two sectors, and a power cut may leave only the new stop position on
        // the disk. The recording would then stay retired. Later starts of the archive would not
        // report it as corrupt, because they report only retired recordings that have no stop
        // position.
        let survives_torn_write = false;
        let entry = self.change_entry(recording, offset, old_length, survives_torn_write)?;
        self.retired.remove(&recording_id);
        self.entries.insert(recording_id, entry);
        Ok(())
    }

    /// Reads an entry in state INVALID. An entry whose numbers are out of range is ignored: other
    /// software may have written it.
    pub(super) fn read_retired(&mut self, frame: &Frame<'_>, offset: u64) {
        let recording = Recording::from(frame.descriptor);
        if recording.id >= 0 && recording.has_valid_numbers() {
            self.raise_next_id_above(&recording);
            let entry = Entry { offset, frame_length: frame.length, recording };
            self.retired.insert(entry.recording.id, entry);
        }
    }
}
