//! Removes entries that are no longer needed from the catalog file.

use std::collections::BTreeSet;

use wire::archive::catalog::{Frame, HEADER_LENGTH, RecordingState};

use super::{Catalog, CatalogError};

impl Catalog {
    /// Removes the entries of all recordings that are deleted or marked INVALID. Also removes the
    /// unused space after the last entry. New recordings do not get the ids of removed ones.
    /// Returns the total length of the removed entries in bytes. The change is durable when this
    /// returns, and a crash leaves either the old file or the new one. Blocks.
    ///
    /// # Errors
    /// See [`CatalogError`].
    pub fn compact(mut self) -> Result<u64, CatalogError> {
        let content = self.verified_content()?;
        let mut compacted = content[..HEADER_LENGTH].to_vec();
        for entry in self.entries.values() {
            let at = entry.offset as usize;
            compacted.extend_from_slice(&content[at..at + entry.frame_length]);
        }
        self.file.replace(&compacted)?;
        self.settle()?;
        Ok((content.len() - compacted.len()) as u64)
    }

    /// Removes the entries of deleted recordings once they take half of the file, so that the file
    /// does not grow while recordings come and go. A crash leaves either the old file or the new
    /// one. Without a write-ahead log, this blocks until the new one is synced.
    pub(crate) fn drop_deleted_entries(&mut self) -> Result<(), CatalogError> {
        let kept = self.entries.values().chain(self.retired.values());
        let kept_length: u64 = kept.map(|entry| entry.frame_length as u64).sum();
        if self.end - kept_length < self.capacity / 2 {
            return Ok(());
        }
        let content = self.verified_content()?;
        let mut kept: Vec<_> = self.entries.values_mut().chain(self.retired.values_mut()).collect();
        kept.sort_by_key(|entry| entry.offset);
        let mut compacted = content[..HEADER_LENGTH].to_vec();
        for entry in &kept {
            compacted.extend_from_slice(&content[entry.offset as usize..][..entry.frame_length]);
        }
        if self.file.is_logged() {
            // Overwrites the old entries with zeros. The rest of the file has only zeros already.
            compacted.resize(content.len(), 0);
            self.file.write(&compacted, 0)?;
        } else {
            compacted.resize(self.capacity as usize, 0);
            self.file.replace(&compacted)?;
        }
        self.end = HEADER_LENGTH as u64;
        for entry in kept {
            entry.offset = self.end;
            self.end += entry.frame_length as u64;
        }
        self.is_unsynced = true;
        Ok(())
    }

    /// The ids of the deleted recordings that still have an entry in the file.
    pub(crate) fn deleted_ids(&self) -> Result<BTreeSet<i64>, CatalogError> {
        let content = self.file.content()?;
        let (mut ids, mut offset) = (BTreeSet::new(), HEADER_LENGTH);
        while let Some(Ok(Some(frame))) = content.get(offset..self.end as usize).map(Frame::decode)
        {
            let id = frame.descriptor.recording_id;
            if frame.state == RecordingState::Deleted && !self.contains(id) {
                ids.insert(id);
            }
            offset += frame.length;
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use wire::archive::catalog::RecordingState;

    use super::*;
    use crate::files::catalog::Recording;
    use crate::testing::{DIRECTORY, Disk};

    #[test]
    fn compaction_keeps_only_valid_recordings_and_does_not_reuse_ids() {
        for has_wal in [false, true] {
            let disk = Disk::new();
            let (files, directory) = (disk.files(), Path::new(DIRECTORY));
            let open = || match has_wal {
                true => Catalog::open_with_wal(&files, directory, 4096, None).unwrap().0,
                false => Catalog::open(&files, directory, 4096, None).unwrap(),
            };
            let recording = Recording {
                segment_file_length: 65_536,
                term_buffer_length: 65_536,
                mtu_length: 1_408,
                ..Recording::default()
            };
            let mut catalog = open();
            for _ in 0..4 {
                catalog.add(recording.clone()).unwrap();
            }
            catalog.remove(1, RecordingState::Invalid).unwrap();
            catalog.remove(3, RecordingState::Deleted).unwrap();
            let before = catalog.end;
            catalog.settle().unwrap();
            let reclaimed = catalog.compact().unwrap();
            let catalog = open();
            assert_eq!(catalog.end + reclaimed, before);
            let ids: Vec<i64> = catalog.iter_from(0).map(|recording| recording.id).collect();
            assert_eq!((ids, catalog.next_recording_id()), (vec![0, 2], 4));
            assert_eq!(catalog.retired().count(), 0);
        }
    }
}
