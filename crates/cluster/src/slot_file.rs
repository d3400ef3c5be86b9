//! Small durable files with two slots: `membership.dat`, `machines.dat` and `log-identity.dat`.
//! Each write replaces the older slot, so that a torn write leaves the newer one intact.
//!
//! ```text
//! 0                     16384                 32768
//! +---------------------+---------------------+
//! | header, content     | header, content     |
//! +---------------------+---------------------+
//! ```
//! The header has a sequence number u64, the length u32 of the content, and a CRC-32C u32 of the
//! other two fields and the content. The valid slot with the higher sequence number counts.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Ports;
use runtime::background::{Background, Job, Outcome};
use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};

/// Length of a slot in bytes.
pub(crate) const SLOT_LENGTH: usize = 16 * 1024;
const HEADER_LENGTH: usize = 16;

/// The order of the fields in the header of a slot.
#[derive(Clone, Copy)]
pub(crate) enum Layout {
    /// Sequence number, length, checksum.
    SequenceFirst,
    /// Checksum, length, sequence number.
    ChecksumFirst,
}

/// A file, which may be missing.
pub(crate) struct SlotFile {
    files: Arc<dyn Files>,
    directory: PathBuf,
    path: PathBuf,
    layout: Layout,
    /// Sequence number of the newest slot that was read or written; 0 before.
    sequence: u64,
}

/// Writes a [`SlotFile`] without blocking on a sync.
pub(crate) struct SlotWriter {
    file: SlotFile,
    ports: Ports,
    /// Runs the sync of the last write; `None` once that has ended.
    syncing: Option<Box<dyn Background>>,
    /// The content to write once the running sync has ended.
    unwritten: Option<Vec<u8>>,
}

impl SlotFile {
    pub(crate) fn new(
        files: &Arc<dyn Files>,
        directory: &Path,
        name: &str,
        layout: Layout,
    ) -> Self {
        let (files, path) = (files.clone(), directory.join(name));
        Self { files, directory: directory.to_path_buf(), path, layout, sequence: 0 }
    }

    pub(crate) fn exists(&self) -> io::Result<bool> {
        Ok(self.files.entry(&self.path)?.is_some())
    }

    /// The newest valid slot that `parse` accepts. Call this before the first write to a file that
    /// exists, because a write needs the highest sequence number.
    pub(crate) fn read<T>(&mut self, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        if !self.exists()? {
            return Ok(None);
        }
        let file = self.files.open(&self.path)?;
        let count = (file.length()? / SLOT_LENGTH as u64).min(2) as usize;
        let mut bytes = vec![0; count * SLOT_LENGTH];
        read_exact_at(&*file, &mut bytes, 0)?;
        let slots = bytes.chunks(SLOT_LENGTH).filter_map(|slot| self.layout.decode(slot));
        let parsed = slots.filter_map(|(sequence, content)| Some((sequence, parse(content)?)));
        let newest = parsed.max_by_key(|(sequence, _)| *sequence);
        self.sequence = newest.as_ref().map_or(0, |(sequence, _)| *sequence);
        Ok(newest.map(|(_, content)| content))
    }

    /// Syncs what an earlier process may have written before it crashed. The next write replaces
    /// the older slot, so the newer one must be durable first. Blocks.
    pub(crate) fn sync(&self) -> io::Result<()> {
        if self.exists()? {
            runtime::files::sync_and_drop_cache(&*self.files.open(&self.path)?)?;
            self.files.sync_directory(&self.directory)?;
        }
        Ok(())
    }

    /// Writes the older slot, and returns the file. The caller must sync it before the next write.
    pub(crate) fn write(&mut self, content: &[u8]) -> io::Result<Arc<dyn File>> {
        let sequence = self.sequence + 1;
        let slot = self.layout.encode(sequence, content).ok_or_else(|| {
            let (path, length) = (self.path.display(), content.len());
            io::Error::other(format!("{path}: content too long: {length} bytes"))
        })?;
        let file = if self.exists()? {
            self.files.open(&self.path)
        } else {
            self.files.create(&self.path)
        }?;
        if file.length()? < 2 * SLOT_LENGTH as u64 {
            file.set_length(2 * SLOT_LENGTH as u64)?;
        }
        write_all_at(&*file, &slot, (sequence % 2) * SLOT_LENGTH as u64)?;
        self.sequence = sequence;
        Ok(file)
    }

    /// Writes the older slot, and makes it durable. Blocks.
    pub(crate) fn store(&mut self, content: &[u8]) -> io::Result<()> {
        self.write(content)?.sync(SyncKind::All)?;
        self.files.sync_directory(&self.directory)
    }

    /// Removes the file durably, if it exists. Blocks.
    pub(crate) fn remove(&mut self) -> io::Result<()> {
        if self.exists()? {
            self.files.remove(&self.path)?;
            self.files.sync_directory(&self.directory)?;
        }
        self.sequence = 0;
        Ok(())
    }
}

impl SlotWriter {
    /// `file` must have been synced and read.
    pub(crate) fn new(file: SlotFile, ports: &Ports) -> Self {
        Self { file, ports: ports.clone(), syncing: None, unwritten: None }
    }

    /// Later calls of [`Self::poll`] make `content` durable.
    pub(crate) fn store(&mut self, content: Vec<u8>) {
        self.unwritten = Some(content);
    }

    /// Returns whether all writes have ended.
    ///
    /// # Errors
    /// A write or a sync has failed. It is not repeated.
    pub(crate) fn poll(&mut self) -> io::Result<bool> {
        if let Some(background) = &mut self.syncing {
            let mut ended = None;
            background.poll(&mut |_, outcome| ended = Some(outcome));
            let Some(outcome) = ended else { return Ok(false) };
            self.syncing = None;
            if let Outcome::Failed(error) = outcome {
                // The next write must not replace the only slot that is known to be durable.
                self.file.sequence -= 1;
                return Err(error);
            }
        }
        let Some(content) = self.unwritten.take() else { return Ok(true) };
        let (files, directories) =
            (vec![self.file.write(&content)?], vec![self.file.directory.clone()]);
        let job = Job::Sync { files, sync: SyncKind::All, directories };
        self.syncing.insert(self.ports.background()).submit(job);
        Ok(false)
    }
}

impl Layout {
    /// Where sequence number, length and checksum are.
    const fn fields(self) -> [Range<usize>; 3] {
        match self {
            Self::SequenceFirst => [0..8, 8..12, 12..16],
            Self::ChecksumFirst => [8..16, 4..8, 0..4],
        }
    }

    fn checksum(self, slot: &[u8]) -> [u8; 4] {
        let [_, _, field] = self.fields();
        crc32c::crc32c_append(crc32c::crc32c(&slot[..field.start]), &slot[field.end..])
            .to_le_bytes()
    }

    fn encode(self, sequence: u64, content: &[u8]) -> Option<Vec<u8>> {
        let [sequence_field, length_field, checksum_field] = self.fields();
        let mut slot = [&[0; HEADER_LENGTH][..], content].concat();
        slot[sequence_field].copy_from_slice(&sequence.to_le_bytes());
        slot[length_field].copy_from_slice(&u32::try_from(content.len()).ok()?.to_le_bytes());
        let checksum = self.checksum(&slot);
        slot[checksum_field].copy_from_slice(&checksum);
        (slot.len() <= SLOT_LENGTH).then_some(slot)
    }

    fn decode(self, slot: &[u8]) -> Option<(u64, &[u8])> {
        let [sequence, length, checksum] = self.fields();
        let length = usize::try_from(u32::from_le_bytes(slot[length].try_into().ok()?)).ok()?;
        let slot = slot.get(..HEADER_LENGTH.checked_add(length)?)?;
        let sequence = u64::from_le_bytes(slot[sequence].try_into().ok()?);
        (slot[checksum] == self.checksum(slot)).then(|| (sequence, &slot[HEADER_LENGTH..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_layouts_keep_the_bytes_of_earlier_versions() {
        let (sequence, length) = (7_u64.to_le_bytes(), 2_u32.to_le_bytes());
        let sum = |parts: [&[u8]; 3]| crc32c::crc32c(&parts.concat()).to_le_bytes();
        let first = [&sequence[..], &length, &sum([&sequence, &length, b"ab"]), b"ab"].concat();
        let second = [&sum([&length, &sequence, b"ab"])[..], &length, &sequence, b"ab"].concat();
        for (layout, bytes) in [(Layout::SequenceFirst, first), (Layout::ChecksumFirst, second)] {
            assert_eq!(layout.encode(7, b"ab").as_ref(), Some(&bytes));
            assert_eq!(layout.decode(&bytes), Some((7, &b"ab"[..])));
            assert_eq!(layout.decode(&[0; 64]), None);
            for at in 0..bytes.len() {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1;
                assert_eq!(layout.decode(&damaged), None, "{at}");
            }
        }
    }
}
