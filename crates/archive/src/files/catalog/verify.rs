//! Compares the catalog file with the entries in memory before the file is rewritten.

use wire::archive::catalog::{CatalogHeader, Frame, HEADER_LENGTH, RecordingState};

use super::{Catalog, CatalogError, Recording};

impl Catalog {
    /// The content of the file up to the end of the last entry.
    ///
    /// A disk may return wrong bits, and the rewrite would make them permanent. So the header and
    /// the valid entries must match those in memory. Without a write-ahead log, the file is also
    /// read twice, and both reads must be equal. With such a log, the content comes from memory.
    pub(super) fn verified_content(&self) -> Result<Vec<u8>, CatalogError> {
        let mut content = self.file.content()?;
        if !self.file.is_logged() {
            let second_read = self.file.content()?;
            if let Some(at) = content.iter().zip(&second_read).position(|(one, other)| one != other)
            {
                let cause = "two reads returned different bytes".to_string();
                return Err(CatalogError::Entry { offset: at as u64, cause });
            }
        }
        content.truncate(usize::try_from(self.end).unwrap_or(usize::MAX));
        self.compare(&content)?;
        Ok(content)
    }

    /// Checks that the content of the file has the same header and the same valid entries as the
    /// catalog in memory.
    fn compare(&self, content: &[u8]) -> Result<(), CatalogError> {
        let header = CatalogHeader::decode(content)
            .map_err(|error| CatalogError::Header(error.to_string()))?;
        if header.next_recording_id != self.next_recording_id {
            let cause = "next recording id differs from the one that was written";
            return Err(CatalogError::Header(cause.to_string()));
        }
        let (mut offset, mut count) = (HEADER_LENGTH, 0);
        while (offset as u64) < self.end {
            let rest = content.get(offset..).unwrap_or(&[]);
            let length = self.compare_entry(rest, offset as u64, &mut count);
            offset +=
                length.map_err(|cause| CatalogError::Entry { offset: offset as u64, cause })?;
        }
        if count < self.entries.len() {
            return Err(CatalogError::Header("an entry is missing".to_string()));
        }
        Ok(())
    }

    /// Compares the entry at the front of `bytes` and returns its length. Adds 1 to `count` if the
    /// entry is valid.
    fn compare_entry(&self, bytes: &[u8], offset: u64, count: &mut usize) -> Result<usize, String> {
        let frame = Frame::decode(bytes).map_err(|error| error.to_string())?;
        let frame = frame.ok_or("zeros instead of an entry")?;
        if frame.state == RecordingState::Valid {
            let stored = Recording::from(frame.descriptor);
            let expected = self.entries.get(&stored.id);
            let is_same = expected.is_some_and(|it| {
                it.offset == offset && it.frame_length == frame.length && it.recording == stored
            });
            if !is_same {
                return Err("entry differs from what was written".to_string());
            }
            *count += 1;
        }
        Ok(frame.length)
    }
}
