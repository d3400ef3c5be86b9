//! The write-ahead log of a small file.
//!
//! ```text
//! 0       4      8          16            24       28                 24 + length   28 + length
//! +-------+------+----------+-------------+--------+------------------+-------------+------------
//! | magic | kind | sequence | file length | length | sectors, or time | checksum    | next record
//! | u32   | u32  | u64      | u64         | u32    |                  | u32         |
//! +-------+------+----------+-------------+--------+------------------+-------------+------------
//! ```
//!
//! Offsets and lengths are in bytes, and numbers are little-endian. `sequence` grows by one with
//! each record, except that a record of kind 3 has the same `sequence` as the previous record.
//! `file length` is the length of the file after the change, and 0 in a record of kind 3. `length`
//! is the number of bytes that follow it in the record, including the checksum. `checksum` is the
//! CRC-32C of the file's name and all bytes of the record before the checksum.
//!
//! | kind | content of the record |
//! |---|---|
//! | 1 | all sectors of the file that are not zeros |
//! | 2 | the sectors of one change |
//! | 3 | the file's modification time, after all changes have been written to the file |
//!
//! A sector is written as its number (u32) and 512 bytes, or fewer at the end of the file. If a
//! change makes the file longer, new sectors that it does not list are zeros. The log file is
//! padded with zeros to a multiple of 64 KiB.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use wire::time::EpochNanos;

use super::{PendingSync, SECTOR, Sectors, name};
use crate::files::{File, Files, SyncKind, read_exact_at, write_all_at};

/// The bytes `CSUM`.
const MAGIC: u32 = 0x4d55_5343;
// The kinds of records in the table above.
const CONTENT: u32 = 1;
const CHANGED: u32 = 2;
const APPLIED: u32 = 3;
const HEADER_LENGTH: usize = 28;
/// The length of the log file is a multiple of this, in bytes. Any other length shows that the log
/// file was truncated.
const LENGTH_ALIGNMENT: u64 = 64 << 10;
/// A log may be this many bytes longer than the file that it protects. A longer log is replaced by
/// a new one, because each start reads the whole log.
const EXTRA_LENGTH_MAX: u64 = 1 << 20;

/// The path of the log that belongs to a file.
pub(super) fn path(file_path: &Path) -> PathBuf {
    file_path.with_file_name(format!("{}.sum", name(file_path)))
}

/// The path of a new log until it replaces the old one.
pub(super) fn new_path(file_path: &Path) -> PathBuf {
    file_path.with_file_name(format!("{}.sum.new", name(file_path)))
}

pub(super) fn directory(file_path: &Path) -> &Path {
    file_path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."))
}

/// Sectors that change together.
#[derive(Default)]
pub(super) struct Change {
    /// Length of the file afterwards.
    pub(super) length: u64,
    pub(super) sectors: Sectors,
}

impl Change {
    pub(super) fn is_empty(&self) -> bool {
        self.sectors.is_empty()
    }

    /// Copies the bytes of the listed sectors from the content of the file.
    pub(super) fn fill(&mut self, content: &[u8]) {
        for (sector, bytes) in &mut self.sectors {
            *bytes = super::sector_bytes(content, *sector).into();
        }
    }

    pub(super) fn extend(&mut self, later: Self) {
        self.length = later.length;
        self.sectors.extend(later.sectors);
    }
}

/// A log that is being written.
pub(super) struct Log {
    /// Path of the file to which the log belongs.
    file_path: PathBuf,
    /// The log file.
    file: Arc<dyn File>,
    /// Offset of the next record.
    end: u64,
    /// Length of the log file, with padding.
    length: u64,
    /// Sequence number of the last record.
    sequence: u64,
    /// Whether the last record states that all changes are in the file.
    is_applied: bool,
    /// Whether the log still has the path from [`new_path`].
    is_new: bool,
}

impl Log {
    /// Creates a log with the whole content and replaces the existing one. The new log is durable
    /// on return.
    pub(super) fn create(
        files: &dyn Files,
        file_path: &Path,
        content: &[u8],
        sequence: u64,
    ) -> io::Result<Self> {
        // After a crash the newest log may still be at `new_path`, where `begin` would remove it.
        // That log is renamed first, because it must survive until its replacement is durable.
        if files.entry(&new_path(file_path))?.is_some()
            && ReplayedLog::is_newest(files, &new_path(file_path), file_path)?
        {
            files.rename(&new_path(file_path), &path(file_path))?;
            files.sync_directory(directory(file_path))?;
        }
        let mut log = Self::begin(files, file_path, content, sequence)?;
        log.file.sync(SyncKind::All)?;
        log.rename(files)?;
        files.sync_directory(directory(file_path))?;
        Ok(log)
    }

    /// Creates a log with the whole content at [`new_path`]. Syncs nothing.
    fn begin(
        files: &dyn Files,
        file_path: &Path,
        content: &[u8],
        sequence: u64,
    ) -> io::Result<Self> {
        let new_path = new_path(file_path);
        if files.entry(&new_path)?.is_some() {
            files.remove(&new_path)?;
        }
        let (file, file_path) = (files.create(&new_path)?, file_path.to_path_buf());
        let (end, length, is_new) = (0, 0, true);
        let mut log = Self { file_path, file, end, length, sequence, is_applied: false, is_new };
        let sectors = content.chunks(SECTOR).enumerate();
        let sectors = sectors.filter(|(_, bytes)| bytes.iter().any(|&byte| byte != 0));
        let sectors = sectors.map(|(sector, bytes)| (sector, Box::from(bytes))).collect();
        let change = Change { length: content.len() as u64, sectors };
        log.append_record(CONTENT, change.length, &encode(&change))?;
        Ok(log)
    }

    /// Gives the log its final name. The caller must sync the directory. Until then a power cut may
    /// undo the renaming, but readers look for both names.
    fn rename(&mut self, files: &dyn Files) -> io::Result<()> {
        self.is_new = false;
        files.rename(&new_path(&self.file_path), &path(&self.file_path))
    }

    /// What must be synced for all records to be durable, whatever was synced before.
    pub(super) fn whole_sync(&self) -> PendingSync {
        let directories = vec![directory(&self.file_path).to_path_buf()];
        PendingSync { files: vec![self.file.clone()], directories }
    }

    /// Whether the log is long enough to be replaced by a new one.
    pub(super) fn is_too_long(&self, content_length: usize) -> bool {
        self.end > content_length as u64 + EXTRA_LENGTH_MAX
    }

    /// Appends a change. If the content of the file before the change is given, first creates a new
    /// log that begins with this content.
    pub(super) fn append(
        &mut self,
        files: &dyn Files,
        old_content: Option<&[u8]>,
        change: &Change,
    ) -> io::Result<PendingSync> {
        // If the last call created this log, the log is still at `new_path`. The caller has synced
        // the log since then, so the log gets its final name now.
        let is_renamed = self.is_new;
        if is_renamed {
            self.rename(files)?;
        }
        self.sequence += 1;
        if let Some(content) = old_content {
            *self = Self::begin(files, &self.file_path.clone(), content, self.sequence)?;
            self.sequence += 1;
        }
        // The directory must be synced after a log is created. Otherwise a power cut could remove
        // the log after the file was changed. The directory must also be synced after each rename.
        // Otherwise the last log may still be at `new_path` on the disk. The next new log is
        // created there, so a power cut could leave that incomplete log in place of the last one.
        let directories = if is_renamed || old_content.is_some() {
            vec![directory(&self.file_path).to_path_buf()]
        } else {
            Vec::new()
        };
        self.is_applied = false;
        self.append_record(CHANGED, change.length, &encode(change))?;
        Ok(PendingSync { files: vec![self.file.clone()], directories })
    }

    /// Appends a record which states that the file has all changes. The record contains the file's
    /// modification time.
    pub(super) fn on_applied(&mut self, modified: EpochNanos) -> io::Result<()> {
        if self.is_applied {
            return Ok(());
        }
        self.is_applied = true;
        self.append_record(APPLIED, 0, &modified.0.to_le_bytes())
    }

    fn append_record(&mut self, kind: u32, file_length: u64, body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
        let mut record = Vec::with_capacity(HEADER_LENGTH + body.len() + 4);
        record.extend_from_slice(&MAGIC.to_le_bytes());
        record.extend_from_slice(&kind.to_le_bytes());
        record.extend_from_slice(&self.sequence.to_le_bytes());
        record.extend_from_slice(&file_length.to_le_bytes());
        record.extend_from_slice(&length.to_le_bytes());
        record.extend_from_slice(body);
        let checksum = checksum(&self.file_path, &record);
        record.extend_from_slice(&checksum.to_le_bytes());
        let end = self.end + record.len() as u64;
        if end > self.length {
            self.length = end.next_multiple_of(LENGTH_ALIGNMENT);
            self.file.set_length(self.length)?;
        }
        write_all_at(&*self.file, &record, self.end)?;
        self.end = end;
        Ok(())
    }
}

fn encode(change: &Change) -> Vec<u8> {
    let mut body = Vec::with_capacity(change.sectors.len() * (SECTOR + 4));
    for (sector, bytes) in &change.sectors {
        body.extend_from_slice(&u32::try_from(*sector).unwrap_or(u32::MAX).to_le_bytes());
        body.extend_from_slice(bytes);
    }
    body
}

fn checksum(file_path: &Path, record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(name(file_path).as_bytes()), record)
}

/// A log that was read, and the content that the file has after all changes in it.
pub(super) struct ReplayedLog {
    /// What the file should hold.
    pub(super) content: Vec<u8>,
    /// The old bytes of the sectors that the last change wrote. Changes that were applied together
    /// count as one.
    old_sectors: Sectors,
    /// Modification time of the file, if the last record is an `APPLIED` record.
    pub(super) applied: Option<EpochNanos>,
    /// Modification time of the log.
    pub(super) modified: EpochNanos,
    pub(super) sequence: u64,
    /// Whether the log was truncated, or ends with bytes that are neither a record nor padding.
    pub(super) has_corrupt_end: bool,
    /// Whether a record before the last valid one is corrupt or missing, or was replaced by an
    /// older one.
    pub(super) has_corrupt_record: bool,
    /// After a corrupt change, only the sectors that later changes wrote have a known content. This
    /// is the set of these sectors. `None` if no change is corrupt, so that all sectors are known.
    known_sectors: Option<BTreeSet<usize>>,
}

impl ReplayedLog {
    /// Reads the logs at `<name>.sum` and `<name>.sum.new`, and returns the one with the higher
    /// sequence number. Ignores a log whose first record is corrupt. `None` if no valid log is
    /// left.
    pub(super) fn newest(files: &dyn Files, file_path: &Path) -> io::Result<Option<Self>> {
        let mut newest: Option<Self> = None;
        for path in [path(file_path), new_path(file_path)] {
            if files.entry(&path)?.is_none() {
                continue;
            }
            let log = Self::open(&*files.open(&path)?, file_path)?;
            if let Some(log) = log
                && newest.as_ref().is_none_or(|other| other.sequence < log.sequence)
            {
                newest = Some(log);
            }
        }
        Ok(newest)
    }

    /// Whether no other log of the file is newer than the one at `path`.
    fn is_newest(files: &dyn Files, path: &Path, file_path: &Path) -> io::Result<bool> {
        let own = Self::open(&*files.open(path)?, file_path)?.map(|read| read.sequence);
        let newest = Self::newest(files, file_path)?.map(|read| read.sequence);
        Ok(own.is_some() && own == newest)
    }

    fn open(file: &dyn File, file_path: &Path) -> io::Result<Option<Self>> {
        let length = file.length()?;
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        read_exact_at(file, &mut bytes, 0)?;
        let Some(first) = Record::decode(&bytes, file_path).filter(|first| first.kind == CONTENT)
        else {
            return Ok(None);
        };
        let mut replayed = Self {
            content: Vec::new(),
            old_sectors: Sectors::new(),
            applied: None,
            modified: file.modified()?,
            sequence: first.sequence,
            has_corrupt_end: false,
            has_corrupt_record: false,
            known_sectors: None,
        };
        replayed.apply_change(&first)?;
        replayed.old_sectors.clear();
        let mut at = first.length;
        while let Some((skipped, record)) = Record::next(&bytes[at..], file_path) {
            at += skipped + record.length;
            replayed.apply_next(&record, skipped > 0)?;
        }
        replayed.has_corrupt_end =
            length % LENGTH_ALIGNMENT != 0 || bytes[at..].iter().any(|&byte| byte != 0);
        Ok(Some(replayed))
    }

    /// Applies the next valid record. `follows_corruption` is true if there are corrupt bytes
    /// between the previous record and this one.
    fn apply_next(&mut self, record: &Record<'_>, follows_corruption: bool) -> io::Result<()> {
        self.has_corrupt_record |= follows_corruption;
        let is_change = record.kind == CHANGED;
        let expected = self.sequence + u64::from(is_change);
        if record.sequence < expected {
            // The record is from an old copy of this part of the log.
            self.has_corrupt_record = true;
            return Ok(());
        }
        if record.sequence > expected {
            // A change is missing. It may have written any sector, so none is known.
            (self.has_corrupt_record, self.known_sectors) = (true, Some(BTreeSet::new()));
            self.old_sectors.clear();
        }
        self.sequence = record.sequence;
        if !is_change {
            let time = record.body.first_chunk().copied().unwrap_or_default();
            self.applied = Some(EpochNanos(i64::from_le_bytes(time)));
            return Ok(());
        }
        // Changes without an `APPLIED` record between them are applied together, so all of their
        // sectors may be torn. Corrupt bytes before this change are taken for an `APPLIED` record.
        // If they were a change instead, its sequence number is missing, and the code above has
        // already cleared the old sectors.
        if self.applied.is_some() || follows_corruption {
            self.old_sectors.clear();
        }
        self.applied = None;
        self.apply_change(record)
    }

    /// Whether a torn write of the last change can have left the bytes `actual` in a sector. They
    /// must be the new or the old bytes of the sector. If an earlier change is corrupt, the old
    /// bytes are unknown, and the answer is yes for each sector of the last change.
    pub(super) fn may_be_torn(&self, sector: usize, actual: &[u8]) -> bool {
        let Some(old) = self.old_sectors.get(&sector) else { return false };
        // The file may have the new bytes of the sector, but still its old length.
        let new = super::sector_bytes(&self.content, sector);
        self.known_sectors.is_some()
            || super::equals_resized(new, actual)
            || super::equals_resized(old, actual)
    }

    /// If records are corrupt, the content of some sectors is unknown. Copies these sectors from
    /// `file`, the bytes of the file that the log protects.
    pub(super) fn fill_from(&mut self, file: &[u8]) {
        let Some(known) = &self.known_sectors else { return };
        // Each change contains the length of the file. So the length is unknown only if no change
        // follows the corrupt one.
        if known.is_empty() {
            self.content.resize(file.len(), 0);
        }
        for (sector, bytes) in self.content.chunks_mut(SECTOR).enumerate() {
            let actual = super::sector_bytes(file, sector);
            if !known.contains(&sector) {
                let count = bytes.len().min(actual.len());
                bytes[..count].copy_from_slice(&actual[..count]);
            }
        }
    }

    /// Saves the bytes that a sector had before the last change.
    fn save_old_sector(&mut self, sector: usize) {
        let old = super::sector_bytes(&self.content, sector);
        self.old_sectors.entry(sector).or_insert_with(|| old.into());
    }

    /// Applies a change to `content`.
    fn apply_change(&mut self, record: &Record<'_>) -> io::Result<()> {
        let old = self.content.len();
        let length = usize::try_from(record.file_length).map_err(io::Error::other)?;
        // A new length also changes the sectors between the old end and the new one.
        for sector in old.min(length) / SECTOR..old.max(length).div_ceil(SECTOR) {
            self.save_old_sector(sector);
        }
        self.content.resize(length, 0);
        let mut rest = record.body;
        while let Some((number, after)) = rest.split_first_chunk::<4>() {
            let sector = u32::from_le_bytes(*number) as usize;
            self.save_old_sector(sector);
            if let Some(known) = &mut self.known_sectors {
                known.insert(sector);
            }
            let begin = (sector * SECTOR).min(length);
            let target = &mut self.content[begin..(begin + SECTOR).min(length)];
            let Some((bytes, after)) = after.split_at_checked(target.len()) else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            target.copy_from_slice(bytes);
            rest = after;
        }
        Ok(())
    }
}

struct Record<'a> {
    kind: u32,
    sequence: u64,
    file_length: u64,
    body: &'a [u8],
    /// Length of the whole record in bytes.
    length: usize,
}

impl<'a> Record<'a> {
    /// Searches `bytes`, which follow a record, for the next valid record. Returns the number of
    /// bytes before that record, and the record. Skips records of the kind `CONTENT`, because only
    /// the first record of a log may have this kind.
    fn next(bytes: &'a [u8], file_path: &Path) -> Option<(usize, Self)> {
        let magic = MAGIC.to_le_bytes();
        let find = |(at, word): (usize, &[u8])| {
            let record = (word == magic).then(|| Self::decode(&bytes[at..], file_path))??;
            Some((at, record))
        };
        let mut records = bytes.windows(magic.len()).enumerate().filter_map(find);
        records.find(|(_, record)| matches!(record.kind, CHANGED | APPLIED))
    }

    fn decode(bytes: &'a [u8], file_path: &Path) -> Option<Self> {
        let u32_at = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let u64_at = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        if u32_at(0)? != MAGIC {
            return None;
        }
        let length = HEADER_LENGTH.checked_add(u32_at(24)? as usize)?;
        let (record, stored_checksum) = bytes.get(..length)?.split_last_chunk::<4>()?;
        let body = record.get(HEADER_LENGTH..)?;
        let is_valid = checksum(file_path, record) == u32::from_le_bytes(*stored_checksum);
        let (kind, sequence, file_length) = (u32_at(4)?, u64_at(8)?, u64_at(16)?);
        is_valid.then_some(Self { kind, sequence, file_length, body, length })
    }
}
