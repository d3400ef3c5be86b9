//! `snapshot-join.dat`: the state of a member that joins the cluster from a snapshot of another
//! member. The member first copies the snapshot, and then installs it by rewriting recording.log.
//! The file exists from the beginning of the copy until all recordings that are no longer needed
//! are deleted.
//!
//! The file has two slots (docs/internals/small-files.md), each with a sequence of `i64`. That has
//! five lists, each of which begins with the number of its items:
//!
//! | list | fields of an item |
//! |---|---|
//! | copies | stream id, initial term id, start time |
//! | replaced recordings | recording id |
//! | new log, with no item until the copy is complete | source member id, recording id |
//! | terms | term, base |
//! | parts of the snapshot | recording id, term, position, cluster time, service id |
//!
//! The number 1 follows if the service cannot execute the old log.

use std::io;
use std::path::Path;

use archive_client::Recording;
use consensus::{LeadershipTermId, MemberId, RecordingId, SnapshotEntry, TermRecord};
use runtime::Ports;
use runtime::files::Files;
use wire::position::Position;

use crate::files::slot_file::{Layout, SlotFile, SlotWriter};

const FILE_NAME: &str = "snapshot-join.dat";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The recordings of other members that this member has begun to copy.
    pub(crate) copies: Vec<Signature>,
    /// The ids of the recordings that recording.log named before the installation.
    pub(crate) replaced: Vec<i64>,
    /// The snapshot to install, once it is copied.
    pub(crate) fetched: Option<FetchedSnapshot>,
}

/// The properties that a copy shares with its original: stream id, initial term id and start time.
/// They are known before the copy exists, unlike its recording id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signature([i64; 3]);

/// A completely copied snapshot, with everything that the installation writes to recording.log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchedSnapshot {
    pub(crate) source: MemberId,
    pub(crate) log: RecordingId,
    pub(crate) terms: Vec<TermRecord>,
    pub(crate) snapshots: Vec<SnapshotEntry>,
    /// The old log cannot be executed up to the snapshot: it has a hole, or needs other rules.
    pub(crate) is_log_unusable: bool,
}

impl Signature {
    pub(crate) fn of(recording: &Recording) -> Self {
        let Recording { stream_id, initial_term_id, start_timestamp_ms, .. } = recording;
        Self([stream_id.0.into(), initial_term_id.0.into(), *start_timestamp_ms])
    }
}

impl Journal {
    /// A journal that lists only these recordings for deletion.
    pub(crate) fn of_replaced(replaced: Vec<i64>) -> Self {
        Self { replaced, ..Self::default() }
    }

    pub(crate) fn add_copies(&mut self, signatures: impl Iterator<Item = Signature>) {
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
        if fetched.is_some_and(|it| it.is_log_unusable) {
            bytes.extend(1_i64.to_le_bytes());
        }
        bytes
    }

    /// Accepts only the exact length, so that the content of another small file is no journal.
    fn decode_slot(content: &[u8]) -> Option<Self> {
        Self::decode(content).filter(|journal| journal.encode() == content)
    }

    /// Decodes a file of an earlier version: the content, and its CRC-32C. The first write of a
    /// slot appends zeros to it.
    fn decode_plain(bytes: &[u8]) -> Option<Self> {
        let journal = Self::decode(bytes)?;
        let content = journal.encode();
        let checksum = crc32c::crc32c(&content).to_le_bytes();
        bytes.strip_prefix(&content[..])?.starts_with(&checksum).then_some(journal)
    }

    fn decode(content: &[u8]) -> Option<Self> {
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
        let is_log_unusable = words.next() == Some(1);
        let fetched = log.first().map(|&(source, log)| FetchedSnapshot {
            source,
            log,
            terms,
            snapshots,
            is_log_unusable,
        });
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
    slots: SlotFile,
    ports: Ports,
}

impl JournalFile {
    pub(crate) fn new(ports: &Ports, directory: &Path) -> Self {
        let slots = SlotFile::new(&ports.files, directory, FILE_NAME, Layout::SequenceFirst);
        Self { slots, ports: ports.clone() }
    }

    pub(crate) fn files(&self) -> &dyn Files {
        &*self.ports.files
    }

    /// Reads the journal; `None` if there is no file. A corrupt file counts as an empty journal:
    /// the member then installs nothing, and fetches the snapshot again.
    pub(crate) fn read(&self) -> io::Result<Option<Journal>> {
        let journal = self.slots.read_or(Journal::decode_slot, Journal::decode_plain)?;
        Ok(self.slots.exists()?.then(|| journal.unwrap_or_default()))
    }

    /// Like [`Self::read`], for a member that is starting and acts on the journal. Blocks.
    pub(crate) fn settle(&self) -> io::Result<Option<Journal>> {
        self.slots.settle()?;
        self.read()
    }

    /// Replaces the journal, and blocks until the new content is durable. Only for a member that is
    /// starting.
    pub(crate) fn store(&self, journal: &Journal) -> io::Result<()> {
        self.slots.store(&journal.encode())
    }

    /// Removes the journal, and blocks until that is durable. Only for a member that is starting.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.slots.remove()
    }

    /// Like [`Self::store`], without blocking. Only one change may be under way at a time.
    pub(crate) fn begin_store(&self, journal: &Journal) -> SlotWriter {
        let mut writer = SlotWriter::new(self.slots.clone(), &self.ports);
        writer.store(journal.encode());
        writer
    }

    /// Like [`Self::remove`], without blocking.
    pub(crate) fn begin_removal(&self) -> io::Result<SlotWriter> {
        let mut writer = SlotWriter::new(self.slots.clone(), &self.ports);
        writer.remove().map(|()| writer)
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
        let fetched = FetchedSnapshot {
            source: MemberId(1),
            log: RecordingId(8),
            terms,
            snapshots,
            is_log_unusable: false,
        };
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
        let tried = complete().fetched.map(|it| FetchedSnapshot { is_log_unusable: true, ..it });
        for fetched in [None, complete().fetched, tried] {
            let journal = Journal { fetched, ..complete() };
            file.store(&journal).unwrap();
            assert_eq!(file.read().unwrap(), Some(journal));
        }
        file.remove().unwrap();
        assert_eq!(file.read().unwrap(), None);
    }

    #[test]
    fn a_file_without_slots_is_read_unless_it_is_changed_or_truncated() {
        let mut bytes = complete().encode();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        assert_eq!(Journal::decode_plain(&bytes), Some(complete()));
        assert_eq!(Journal::decode_plain(&[&bytes[..], &[0; 99]].concat()), Some(complete()));
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 1;
            assert_eq!(Journal::decode_plain(&changed), None, "byte {index}");
            assert_eq!(Journal::decode_plain(&bytes[..index]), None, "{index} bytes");
        }
    }
}
