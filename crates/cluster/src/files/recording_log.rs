//! `recording.log`: the leadership terms of the log, and its snapshots.
//!
//! Entries are appended, and single fields are changed in place. Changes are durable only after the
//! file was synced. The table shows the effects of a crash before the sync. A gap is a sequence of
//! empty terms before a new term, such as those of failed ballots.
//!
//! | crash during | content of the file | effect at the next start |
//! |---|---|---|
//! | append of an entry | a torn or zeroed entry, maybe not the last | truncated at that entry |
//! | append of a term and the gap before it | entries of only some terms of the gap | a term without an entry begins where the next one does |
//! | writing the end of a term | the term has no end | the term ends where the next one begins |
//! | removal of terms | some of the terms remain | those that begin beyond the end of the log recording are removed |
//! | append of a snapshot | the entries of the consensus module or of some services are missing | the snapshot is ignored |
//!
//! With a write-ahead log (`recording.log.sum`) each change is written completely or not at all. A
//! `recording.log` that other software has changed is used only if its content is consistent with
//! that of the write-ahead log.

mod entries;
mod from_snapshot;
mod removal;
mod rewrite;

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{LeadershipTermId, RecordingId, SnapshotEntry, TermRecord};
use runtime::files::{File, Files, SyncKind};
use runtime::wal::{WalError, WalFile};
use wire::cluster::recording_log::{
    ENTRY_LENGTH_MAX, ENTRY_TYPE_OFFSET, ENTRY_TYPE_REMOVED, Entry, EntryKind, LOG_POSITION_OFFSET,
    RECORDING_ID_OFFSET,
};
use wire::position::Position;

use entries::Entries;

/// Maximum number of entries for the terms of one gap. With 64 bytes each they take 256 KiB.
/// Ballots have to fail for hours to leave a longer gap. But a corrupt or forged message may name a
/// term that is a million above the last one.
const GAP_MAX: i64 = 4_096;

/// Name of the file in the cluster directory.
pub const FILE_NAME: &str = "recording.log";

/// The file and its entries.
pub struct RecordingLog {
    file: WalFile,
    terms: Vec<Term>,
    snapshots: Vec<Snapshot>,
    /// Offset of the next entry in the file.
    end: u64,
    /// Offsets of removed entries. The entries of new snapshots reuse them.
    free_offsets: Vec<u64>,
    is_new: bool,
    /// Recordings with holes. The file does not say so, since a repair may close them.
    damaged: Vec<RecordingId>,
}

/// Recording id in a term entry that was written before the recording of the log existed. A leader
/// stores its term before it creates the publication (rule L1 in docs/internals/election.md).
const NO_RECORDING_ID: RecordingId = RecordingId(-1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    record: TermRecord,
    recording_id: RecordingId,
    /// Offset of the entry in the file.
    offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Snapshot {
    entry: SnapshotEntry,
    is_valid: bool,
    /// Offset of the entry in the file.
    offset: u64,
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordingLogError {
    /// An I/O error.
    #[error("recording.log: {0}")]
    Io(#[from] io::Error),
    /// The file does not match its write-ahead log: see [`WalError`].
    #[error(transparent)]
    Wal(#[from] WalError),
    /// Two entries name different recordings of the log.
    #[error("recording.log names recordings {0} and {1} for one log")]
    TwoRecordings(i64, i64),
    /// There are two valid entries for one term.
    #[error("recording.log has two entries for term {0}")]
    TwoTerms(i64),
    /// An invalid entry.
    #[error("recording.log has an invalid entry at offset {offset}: {cause}")]
    Damaged {
        /// Offset of the entry in the file.
        offset: u64,
        /// What is wrong with it.
        cause: String,
    },
}

impl RecordingLog {
    /// Reads the file of a cluster directory, or creates an empty one. Also returns a message for
    /// each problem of the file or its write-ahead log.
    ///
    /// With `has_wal`, later changes go through a write-ahead log.
    ///
    /// Without `has_wal`, an existing write-ahead log is removed. A newly created `recording.log`
    /// (see [`RecordingLog::is_new`]) is then not durable yet: when the caller syncs the first
    /// entry, it must also sync the directory.
    ///
    /// # Errors
    /// See [`RecordingLogError`]: the node must not start.
    pub fn open(
        files: &Arc<dyn Files>,
        directory: &Path,
        has_wal: bool,
    ) -> Result<(Self, Vec<String>), RecordingLogError> {
        let path = directory.join(FILE_NAME);
        let mut findings = Vec::new();
        if has_wal {
            WalFile::expect_not_lost(&**files, &path)?;
        } else {
            findings =
                WalFile::restore_and_remove_log_with(files, &path, entries::check_foreign_change)?;
        }
        let is_new = files.entry(&path)?.is_none();
        if is_new {
            files.create(&path)?;
        }
        let mut file = WalFile::open(files, &path)?;
        if has_wal {
            file.file().sync(SyncKind::All)?;
            files.sync_directory(directory)?;
            findings = file.open_log_with(entries::check_foreign_change)?;
        }
        let Entries { terms, snapshots, end, free_offsets } = Entries::read(&file.content()?)?;
        let damaged = Vec::new();
        Ok((Self { file, terms, snapshots, end, free_offsets, is_new, damaged }, findings))
    }

    /// Makes all changes durable. Blocks.
    ///
    /// # Errors
    /// An I/O error: the member must not act on the changes.
    pub fn settle(&mut self) -> io::Result<()> {
        self.file.settle()
    }

    /// Reads the file of a cluster directory for tools, without repairing or changing it.
    ///
    /// # Errors
    /// See [`RecordingLogError`].
    pub fn read(files: &Arc<dyn Files>, directory: &Path) -> Result<Self, RecordingLogError> {
        let file = WalFile::open(files, &directory.join(FILE_NAME))?;
        let Entries { terms, snapshots, end, free_offsets } = Entries::read(&file.content()?)?;
        Ok(Self { file, terms, snapshots, end, free_offsets, is_new: false, damaged: Vec::new() })
    }

    /// Truncates the file at the first incomplete entry, which a torn write has left. Otherwise a
    /// new entry could replace the incomplete one, and old entries after it would be read again.
    /// Returns a message for the error log if something was cut off. Blocks.
    ///
    /// # Errors
    /// An I/O error.
    pub fn cut(&mut self) -> io::Result<Option<String>> {
        let length = self.file.content()?.len() as u64;
        if length == self.end {
            return Ok(None);
        }
        self.file.set_length(self.end)?;
        self.file.settle()?;
        let (count, end) = (length - self.end, self.end);
        Ok(Some(format!("{FILE_NAME}: removed {count} bytes of a torn write at {end}")))
    }

    /// Whether [`RecordingLog::open`] created the file.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The file, for the caller to sync.
    #[must_use]
    pub fn file(&self) -> &Arc<dyn File> {
        self.file.file()
    }

    pub(crate) fn wal_file(&mut self) -> &mut WalFile {
        &mut self.file
    }

    /// The valid terms, in the order of the file.
    #[must_use]
    pub fn terms(&self) -> Vec<TermRecord> {
        self.terms.iter().map(|term| term.record).collect()
    }

    /// The valid snapshot entries, without those that a running member has found damaged. Their
    /// order does not show their age.
    #[must_use]
    pub fn snapshots(&self) -> Vec<SnapshotEntry> {
        self.valid_snapshots().filter(|entry| !self.damaged.contains(&entry.recording_id)).collect()
    }

    /// How many services have a part in any snapshot, also in a removed one.
    pub(crate) fn service_count(&self) -> usize {
        let ids = self.snapshots.iter().flat_map(|it| usize::try_from(it.entry.service_id));
        ids.max().map_or(0, |id| id + 1)
    }

    /// Like [`Self::snapshots`], with the damaged ones.
    pub(crate) fn valid_snapshots(&self) -> impl Iterator<Item = SnapshotEntry> {
        self.snapshots.iter().filter(|snapshot| snapshot.is_valid).map(|snapshot| snapshot.entry)
    }

    pub(crate) fn valid_snapshot(&self, recording_id: RecordingId) -> Option<SnapshotEntry> {
        self.valid_snapshots().find(|entry| entry.recording_id == recording_id)
    }

    /// Hides the snapshots in these recordings, and no others, from [`Self::snapshots`].
    pub(crate) fn set_damaged(&mut self, recording_ids: impl Iterator<Item = RecordingId>) {
        self.damaged.clear();
        self.damaged.extend(recording_ids);
    }

    pub(crate) fn has_damaged_snapshot(&self) -> bool {
        self.damaged.iter().any(|&id| self.has_snapshot(id))
    }

    /// Whether a recording holds a valid snapshot.
    #[must_use]
    pub fn has_snapshot(&self, recording_id: RecordingId) -> bool {
        self.valid_snapshot(recording_id).is_some()
    }

    /// The recording of the log, if a term names it.
    #[must_use]
    pub fn recording_id(&self) -> Option<RecordingId> {
        self.terms.iter().map(|term| term.recording_id).find(|&id| id != NO_RECORDING_ID)
    }

    /// Whether a term lacks the id of the log's recording: see [`RecordingLog::bind`].
    #[must_use]
    pub(crate) fn is_unbound(&self) -> bool {
        self.terms.iter().any(|term| term.recording_id == NO_RECORDING_ID)
    }

    /// Writes the id of the log's recording into every term that lacks it. The change is durable
    /// only after a sync. Before that, the member must not report any position of the recording as
    /// stored. If it crashed, it would not find the recording at the next start, and would lack the
    /// entries that other members count as stored here.
    ///
    /// # Errors
    /// An I/O error.
    pub fn bind(&mut self, recording_id: RecordingId) -> io::Result<()> {
        for term in self.terms.iter_mut().filter(|term| term.recording_id == NO_RECORDING_ID) {
            let at = term.offset + RECORDING_ID_OFFSET as u64;
            self.file.write(&recording_id.0.to_le_bytes(), at)?;
            term.recording_id = recording_id;
        }
        Ok(())
    }

    /// Writes the entry of `term`, which begins at `base`. Then writes entries for the gap before
    /// `term`, and stores the end of the last term before the gap. `gap_from` is the first term of
    /// the gap, or `term` if there is no gap. The entries are durable only after a sync.
    ///
    /// Only the first 4096 terms of a gap get an entry, while Aeron writes one for each. Returns
    /// how many terms got no entry. These terms are empty, so nothing is lost: a term without an
    /// entry begins where the next one does.
    ///
    /// `recording_id` is the recording of the log, or -1 if there is none yet.
    ///
    /// # Errors
    /// An I/O error: the member must not act in the term.
    pub fn append_term(
        &mut self,
        recording_id: RecordingId,
        term: LeadershipTermId,
        base: Position,
        gap_from: LeadershipTermId,
        timestamp: i64,
    ) -> io::Result<u64> {
        // A second entry for the term would make the file invalid.
        let has_entry = self.terms.iter().any(|known| known.record.term == term);
        if !has_entry {
            self.append_term_entry(recording_id, term, base, Position(-1), timestamp)?;
        }
        let gap_end = term.0.min(gap_from.0.saturating_add(GAP_MAX));
        for gap in gap_from.0..gap_end {
            self.append_term_entry(recording_id, LeadershipTermId(gap), base, base, timestamp)?;
        }
        let before = self.terms.iter().filter(|known| known.record.term < gap_from.min(term));
        if let Some(last) = before.max_by_key(|known| known.record.term) {
            let offset = last.offset;
            self.store_end(offset, base)?;
        }
        Ok(u64::try_from(term.0.saturating_sub(gap_end)).unwrap_or(0))
    }

    /// Removes the entries of `from` and of all later terms, and clears the end of the last term
    /// that remains.
    ///
    /// # Errors
    /// An I/O error.
    pub fn drop_terms(&mut self, from: LeadershipTermId) -> io::Result<()> {
        for term in self.terms.iter().filter(|term| term.record.term >= from) {
            let at = term.offset + ENTRY_TYPE_OFFSET as u64;
            self.file.write(&ENTRY_TYPE_REMOVED.to_le_bytes(), at)?;
        }
        self.terms.retain(|term| term.record.term < from);
        let last = self.terms.iter().max_by_key(|term| term.record.term).map(|last| last.offset);
        last.map_or(Ok(()), |offset| self.store_end(offset, Position(-1)))
    }

    /// Writes the end of a term, at an orderly shutdown of the node.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn end_term(&mut self, term: LeadershipTermId, end: Position) -> io::Result<()> {
        let known = self.terms.iter().find(|known| known.record.term == term);
        let offset = known.map(|known| known.offset);
        offset.map_or(Ok(()), |offset| self.store_end(offset, end))
    }

    /// Writes the entries of a snapshot: those of the services from the highest id to 0, then that
    /// of the module, which makes the snapshot valid.
    ///
    /// `entries` may have any order; each names its service, -1 for the module. Existing entries
    /// for the same snapshot are replaced. They exist, for example, if the snapshot was corrupt:
    /// then the member started from an older one, replayed the log, and took this one again.
    ///
    /// # Errors
    /// An I/O error: the snapshot must not be used.
    pub fn append_snapshot(
        &mut self,
        term_base: Position,
        entries: &[SnapshotEntry],
    ) -> io::Result<()> {
        let mut entries = entries.to_vec();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.service_id));
        for entry in entries {
            let existing = self.snapshots.iter().position(|known| {
                known.entry.term == entry.term
                    && known.entry.position == entry.position
                    && known.entry.service_id == entry.service_id
            });
            let offset = existing.map(|index| self.snapshots[index].offset);
            let offset = offset.or_else(|| self.free_offsets.pop()).unwrap_or(self.end);
            let length = self.write(offset, &snapshot_entry(term_base, &entry))?;
            let stored = Snapshot { entry, is_valid: true, offset };
            if let Some(index) = existing {
                self.snapshots[index] = stored;
            } else {
                self.snapshots.push(stored);
                self.end = self.end.max(offset + length);
            }
        }
        Ok(())
    }

    /// Marks the snapshot in a recording as invalid. Returns whether it was valid before.
    ///
    /// # Errors
    /// An I/O error.
    pub fn invalidate(&mut self, recording_id: RecordingId) -> io::Result<bool> {
        let is_match = |it: &&mut Snapshot| it.is_valid && it.entry.recording_id == recording_id;
        let Some(snapshot) = self.snapshots.iter_mut().find(is_match) else { return Ok(false) };
        // Only the type of this entry is written, so its term base does not matter.
        let entry = Entry { is_valid: false, ..snapshot_entry(Position(0), &snapshot.entry) };
        let type_offset = snapshot.offset + ENTRY_TYPE_OFFSET as u64;
        snapshot.is_valid = false;
        self.file.write(&entry.entry_type().to_le_bytes(), type_offset)?;
        Ok(true)
    }

    fn append_term_entry(
        &mut self,
        recording_id: RecordingId,
        term: LeadershipTermId,
        base: Position,
        end: Position,
        timestamp: i64,
    ) -> io::Result<()> {
        let entry = Entry {
            recording_id: recording_id.0,
            leadership_term_id: term.0,
            term_base_log_position: base.0,
            log_position: end.0,
            timestamp,
            service_id: -1,
            kind: EntryKind::Term,
            is_valid: true,
        };
        let offset = self.end;
        self.end += self.write(offset, &entry)?;
        self.terms.push(Term { record: TermRecord { term, base }, recording_id, offset });
        Ok(())
    }

    fn write(&mut self, offset: u64, entry: &Entry<'_>) -> io::Result<u64> {
        let mut bytes = [0; ENTRY_LENGTH_MAX];
        let length = entry.encode(&mut bytes).map_err(io::Error::other)?;
        self.file.write(&bytes[..length], offset)?;
        Ok(length as u64)
    }

    fn store_end(&mut self, offset: u64, end: Position) -> io::Result<()> {
        self.file.write(&end.0.to_le_bytes(), offset + LOG_POSITION_OFFSET as u64)
    }
}

fn snapshot_entry(term_base: Position, entry: &SnapshotEntry) -> Entry<'static> {
    Entry {
        recording_id: entry.recording_id.0,
        leadership_term_id: entry.term.0,
        term_base_log_position: term_base.0,
        log_position: entry.position.0,
        timestamp: entry.timestamp,
        service_id: entry.service_id,
        kind: EntryKind::Snapshot,
        is_valid: true,
    }
}

#[cfg(test)]
mod tests;
