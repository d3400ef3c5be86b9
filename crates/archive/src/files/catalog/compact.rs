//! Removes entries that are no longer needed from the catalog file.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use runtime::files::{File, write_all_at};
use runtime::wal::WalFile;
use wire::archive::catalog::{FILE_NAME, Frame, HEADER_LENGTH, RecordingState};

use super::{Catalog, CatalogError};

const SECTOR: usize = 512;

/// A copy of the catalog file without deleted entries, which takes the file's place once it is
/// synced. Changes meanwhile go to the old file. They move no entry, so they can be added to the
/// copy later, where a power cut tears them no worse than in the old file.
pub(crate) struct Successor {
    file: Arc<dyn File>,
    /// The ranges of the old file that it leaves out.
    gaps: Vec<Range<u64>>,
    /// What was written to it at its beginning.
    content: Vec<u8>,
    is_syncing: bool,
}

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
    /// one. Without a write-ahead log, this only begins a [`Successor`].
    pub(crate) fn drop_deleted_entries(&mut self) -> Result<(), CatalogError> {
        let kept = self.entries.values().chain(self.retired.values());
        let kept_length: u64 = kept.map(|entry| entry.frame_length as u64).sum();
        if self.end - kept_length < self.capacity / 2 || self.successor.is_some() {
            return Ok(());
        }
        let gaps = self.gaps();
        let mut content = self.content_without(&gaps)?;
        if self.file.is_logged() {
            // Overwrites the old entries with zeros. The rest of the file has only zeros already.
            content.truncate(self.end as usize);
            self.file.write(&content, 0)?;
            self.close_gaps(&gaps);
            return Ok(());
        }
        let path = self.successor_path();
        if self.files.entry(&path)?.is_some() {
            self.files.remove(&path)?;
        }
        let file = self.files.create(&path)?;
        write_all_at(&*file, &content, 0)?;
        self.successor = Some(Successor { file, gaps, content, is_syncing: false });
        Ok(())
    }

    /// The file of a successor that has just begun. The caller syncs it, and then calls
    /// [`Catalog::rename_successor`]. Until then it must start no sync of the catalog: a power cut
    /// after the rename could take back the changes that such a sync has confirmed.
    pub(crate) fn successor_to_sync(&mut self) -> Option<Arc<dyn File>> {
        let successor = self.successor.as_mut().filter(|it| !it.is_syncing)?;
        successor.is_syncing = true;
        Some(Arc::clone(&successor.file))
    }

    /// Adds the latest changes to the successor, and gives it the name of the catalog. `synced` is
    /// the result of its sync. Returns it, for [`Catalog::continue_with`], unless it was given up.
    /// After an error, the old file is still the catalog.
    pub(crate) fn rename_successor(
        &mut self,
        synced: io::Result<()>,
    ) -> Result<Option<Successor>, CatalogError> {
        let Some(successor) = self.successor.take_if(|it| it.is_syncing) else { return Ok(None) };
        synced?;
        let content = self.content_without(&successor.gaps)?;
        let mut old_sectors = successor.content.chunks(SECTOR);
        for (offset, sector) in (0..).step_by(SECTOR).zip(content.chunks(SECTOR)) {
            if old_sectors.next() != Some(sector) {
                write_all_at(&*successor.file, sector, offset)?;
            }
        }
        self.files.rename(&self.successor_path(), &self.directory.join(FILE_NAME))?;
        Ok(Some(successor))
    }

    /// Uses a renamed successor from now on. Returns the directory, which the next sync of the
    /// catalog must include. After an error, the archive has to stop.
    pub(crate) fn continue_with(&mut self, successor: &Successor) -> io::Result<PathBuf> {
        self.file = WalFile::open(&self.files, &self.directory.join(FILE_NAME))?;
        self.close_gaps(&successor.gaps);
        self.was_renamed = true;
        Ok(self.directory.clone())
    }

    /// The name that [`WalFile::replace`] uses too, so a crash leaves at most one such file.
    fn successor_path(&self) -> PathBuf {
        self.directory.join(format!("{FILE_NAME}.new"))
    }

    /// The ranges of the file that hold entries of deleted recordings, in ascending order.
    fn gaps(&self) -> Vec<Range<u64>> {
        let kept = self.entries.values().chain(self.retired.values());
        let mut kept: Vec<_> = kept.map(|it| (it.offset, it.frame_length as u64)).collect();
        kept.sort_unstable();
        let (mut gaps, mut end) = (Vec::new(), HEADER_LENGTH as u64);
        for (offset, length) in kept.into_iter().chain([(self.end, 0)]) {
            gaps.extend((end < offset).then_some(end..offset));
            end = offset + length;
        }
        gaps
    }

    /// The content of the file without `gaps`, and with zeros up to its capacity.
    fn content_without(&self, gaps: &[Range<u64>]) -> Result<Vec<u8>, CatalogError> {
        let (content, mut rest) = (self.verified_content()?, 0);
        let mut compacted = Vec::with_capacity(self.capacity as usize);
        for gap in gaps {
            compacted.extend_from_slice(&content[rest..gap.start as usize]);
            rest = gap.end as usize;
        }
        compacted.extend_from_slice(&content[rest..]);
        compacted.resize(self.capacity as usize, 0);
        Ok(compacted)
    }

    /// Called when the file no longer has `gaps`.
    fn close_gaps(&mut self, gaps: &[Range<u64>]) {
        let kept = self.entries.values_mut().chain(self.retired.values_mut());
        let mut offsets: Vec<_> = kept.map(|it| &mut it.offset).chain([&mut self.end]).collect();
        offsets.sort_unstable();
        let (mut gaps, mut removed) = (gaps.iter().peekable(), 0);
        for offset in offsets {
            while let Some(gap) = gaps.next_if(|it| it.end <= *offset) {
                removed += gap.end - gap.start;
            }
            *offset -= removed;
        }
        self.is_unsynced = true;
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
