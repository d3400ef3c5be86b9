//! `snapshot-join.dat`: the state of a member that joins the cluster from a snapshot of another
//! member. The member first copies the snapshot, and then installs it by rewriting recording.log.
//! The file exists from the beginning of the copy until all recordings that are no longer needed
//! are deleted.
//!
//! The file is a sequence of `i64`, then their CRC-32C as `u32`. It has five lists, each of which
//! begins with the number of its items:
//!
//! | list | fields of an item |
//! |---|---|
//! | copies | stream id, initial term id, start time |
//! | replaced recordings | recording id |
//! | new log, with no item until the copy is complete | source member id, recording id |
//! | terms | term, base |
//! | parts of the snapshot | recording id, term, position, cluster time, service id |
//!
//! A change replaces the whole file, so a crash leaves the old or the new content.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive_client::Recording;
use consensus::{LeadershipTermId, MemberId, RecordingId, SnapshotEntry, TermRecord};
use runtime::Ports;
use runtime::background::{Background, Job, Outcome, Workers};
use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};
use wire::position::Position;

const FILE_NAME: &str = "snapshot-join.dat";
/// Name of the temporary file to which new content is written. It is then renamed to `FILE_NAME`.
const NEW_FILE_NAME: &str = "snapshot-join.dat.new";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The recordings of other members that this member has begun to copy.
    pub(super) copies: Vec<Signature>,
    /// The ids of the recordings that recording.log named before the installation.
    pub(super) replaced: Vec<i64>,
    /// The snapshot to install, once it is copied.
    pub(super) fetched: Option<FetchedSnapshot>,
}

/// The properties that a copy shares with its original: stream id, initial term id and start time.
/// They are known before the copy exists, unlike its recording id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Signature([i64; 3]);

/// A completely copied snapshot, with everything that the installation writes to recording.log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchedSnapshot {
    pub(super) source: MemberId,
    pub(super) log: RecordingId,
    pub(super) terms: Vec<TermRecord>,
    pub(super) snapshots: Vec<SnapshotEntry>,
}

impl Signature {
    pub(super) fn of(recording: &Recording) -> Self {
        let Recording { stream_id, initial_term_id, start_timestamp_ms, .. } = recording;
        Self([stream_id.0.into(), initial_term_id.0.into(), *start_timestamp_ms])
    }
}

impl Journal {
    pub(super) fn add_copies(&mut self, signatures: impl Iterator<Item = Signature>) {
        for signature in signatures {
            if !self.copies.contains(&signature) {
                self.copies.push(signature);
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_list(&mut bytes, &self.copies, |signature| signature.0);
        write_list(&mut bytes, &self.replaced, |&id| [id]);
        let fetched = self.fetched.as_ref();
        write_list(&mut bytes, fetched.as_slice(), |it| [it.source.0.into(), it.log.0]);
        write_list(&mut bytes, fetched.map_or(&[], |it| &it.terms), |it| [it.term.0, it.base.0]);
        write_list(&mut bytes, fetched.map_or(&[], |it| &it.snapshots), |it| {
            [it.recording_id.0, it.term.0, it.position.0, it.timestamp, it.service_id.into()]
        });
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    /// `None` if the bytes are corrupt.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let words = &mut content.as_chunks().0.iter().map(|word| i64::from_le_bytes(*word));
        let copies = read_list(words, |fields| Some(Signature(fields)))?;
        let replaced = read_list(words, |[id]| Some(id))?;
        let log = read_list(words, |[source, log]| {
            Some((MemberId(source.try_into().ok()?), RecordingId(log)))
        })?;
        let terms = read_list(words, |[term, base]| {
            Some(TermRecord { term: LeadershipTermId(term), base: Position(base) })
        })?;
        let snapshots = read_list(words, |[id, term, position, timestamp, service_id]| {
            Some(SnapshotEntry {
                recording_id: RecordingId(id),
                term: LeadershipTermId(term),
                position: Position(position),
                timestamp,
                service_id: service_id.try_into().ok()?,
            })
        })?;
        let fetched =
            log.first().map(|&(source, log)| FetchedSnapshot { source, log, terms, snapshots });
        Some(Self { copies, replaced, fetched })
    }
}

fn write_list<T, const N: usize>(bytes: &mut Vec<u8>, items: &[T], fields: fn(&T) -> [i64; N]) {
    bytes.extend((items.len() as u64).to_le_bytes());
    bytes.extend(items.iter().flat_map(fields).flat_map(i64::to_le_bytes));
}

fn read_list<T, const N: usize>(
    words: &mut impl Iterator<Item = i64>,
    item: fn([i64; N]) -> Option<T>,
) -> Option<Vec<T>> {
    let count = words.next()?;
    let mut read_item = || item(words.by_ref().take(N).collect::<Vec<_>>().try_into().ok()?);
    (0..count).map(|_| read_item()).collect()
}

/// The journal's file in a cluster directory. The file may not exist.
pub(crate) struct JournalFile {
    files: Arc<dyn Files>,
    workers: Arc<dyn Workers>,
    directory: PathBuf,
}

/// A change of the journal whose syncs run in the background. Only one may be under way at a time.
pub(super) struct JournalChange {
    jobs: Box<dyn Background>,
    /// Whether the running job syncs the new file. Otherwise it syncs the directory.
    syncs_new_file: bool,
}

impl JournalChange {
    /// Returns true once the change is durable.
    pub(super) fn poll(&mut self, file: &JournalFile) -> io::Result<bool> {
        let mut ended = None;
        self.jobs.poll(&mut |_, outcome| ended = Some(outcome));
        match ended {
            None => Ok(false),
            Some(Outcome::Failed(error)) => Err(error),
            Some(_) if std::mem::take(&mut self.syncs_new_file) => {
                file.replace_by_new_file()?;
                self.jobs.submit(file.directory_sync());
                Ok(false)
            }
            Some(_) => Ok(true),
        }
    }
}

impl JournalFile {
    pub(crate) fn new(ports: &Ports, directory: &Path) -> Self {
        let (files, workers) = (Arc::clone(&ports.files), Arc::clone(&ports.workers));
        Self { files, workers, directory: directory.to_path_buf() }
    }

    pub(super) fn files(&self) -> &dyn Files {
        &*self.files
    }

    /// Reads the journal; `None` if there is no file. A corrupt file counts as an empty journal:
    /// the member then installs nothing, and fetches the snapshot again.
    pub(crate) fn read(&self) -> io::Result<Option<Journal>> {
        self.remove_file(NEW_FILE_NAME)?;
        let path = self.directory.join(FILE_NAME);
        if self.files.entry(&path)?.is_none() {
            return Ok(None);
        }
        let file = self.files.open(&path)?;
        let mut bytes = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
        read_exact_at(&*file, &mut bytes, 0)?;
        Ok(Some(Journal::decode(&bytes).unwrap_or_default()))
    }

    /// Replaces the journal, and blocks until the new content is durable. Only for a member that is
    /// starting.
    pub(super) fn store(&self, journal: &Journal) -> io::Result<()> {
        self.write_new_file(journal)?.sync(SyncKind::All)?;
        self.replace_by_new_file()?;
        self.files.sync_directory(&self.directory)
    }

    /// Removes the journal, and blocks until that is durable. Only for a member that is starting.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.remove_file(FILE_NAME)?;
        self.files.sync_directory(&self.directory)
    }

    /// Like [`Self::store`], without blocking.
    pub(super) fn begin_store(&self, journal: &Journal) -> io::Result<JournalChange> {
        let (files, mut jobs) = (vec![self.write_new_file(journal)?], self.workers.open());
        jobs.submit(Job::Sync { files, sync: SyncKind::All, directories: Vec::new() });
        Ok(JournalChange { jobs, syncs_new_file: true })
    }

    /// Like [`Self::remove`], without blocking.
    pub(super) fn begin_removal(&self) -> io::Result<JournalChange> {
        self.remove_file(FILE_NAME)?;
        let mut jobs = self.workers.open();
        jobs.submit(self.directory_sync());
        Ok(JournalChange { jobs, syncs_new_file: false })
    }

    fn write_new_file(&self, journal: &Journal) -> io::Result<Arc<dyn File>> {
        self.remove_file(NEW_FILE_NAME)?;
        let file = self.files.create(&self.directory.join(NEW_FILE_NAME))?;
        write_all_at(&*file, &journal.encode(), 0)?;
        Ok(file)
    }

    fn replace_by_new_file(&self) -> io::Result<()> {
        self.files.rename(&self.directory.join(NEW_FILE_NAME), &self.directory.join(FILE_NAME))
    }

    fn directory_sync(&self) -> Job {
        let directories = vec![self.directory.clone()];
        Job::Sync { files: Vec::new(), sync: SyncKind::All, directories }
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        let path = self.directory.join(name);
        self.files.entry(&path)?.map_or(Ok(()), |_| self.files.remove(&path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn complete() -> Journal {
        let term = LeadershipTermId(2);
        let entry = SnapshotEntry {
            recording_id: RecordingId(7),
            term,
            position: Position(640),
            timestamp: 9,
            service_id: -1,
        };
        let (terms, snapshots) = (vec![TermRecord { term, base: Position(64) }], vec![entry]);
        let fetched =
            FetchedSnapshot { source: MemberId(1), log: RecordingId(8), terms, snapshots };
        Journal {
            copies: vec![Signature([107, -5, 3])],
            replaced: vec![0, 1],
            fetched: Some(fetched),
        }
    }

    #[test]
    fn a_journal_is_read_back_until_it_is_removed() {
        let file = JournalFile::new(&testing::ports().1, Path::new("/"));
        assert_eq!(file.read().unwrap(), None);
        for journal in [Journal { fetched: None, ..complete() }, complete()] {
            file.store(&journal).unwrap();
            assert_eq!(file.read().unwrap(), Some(journal));
        }
        file.remove().unwrap();
        assert_eq!(file.read().unwrap(), None);
    }

    #[test]
    fn a_changed_or_truncated_journal_is_refused() {
        let bytes = complete().encode();
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 1;
            assert_eq!(Journal::decode(&changed), None, "byte {index}");
            assert_eq!(Journal::decode(&bytes[..index]), None, "{index} bytes");
        }
    }
}
