//! [`Tree`]: the files of one version, and how they are read.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::{InternalValue, SeqNo, Slice};
use runtime::tables::{Bytes, Entries};

use super::file::{File, Home, to_io};
use super::writer::RunWriter;

/// Short files keep compactions short. Beyond this many they grow, because each change of a tree
/// costs time for each of its files.
const FILES_OF_A_TREE: u64 = 1024;
const FILE_BYTES: Range<u64> = if cfg!(test) { 32 << 10..256 << 10 } else { 8 << 20..64 << 20 };

/// Files in the order of their keys, which do not overlap.
pub(super) type Run = Vec<File>;

#[derive(Clone)]
pub(super) struct Tree {
    /// The first run with an entry for a key has the newest.
    pub(super) runs: Vec<Run>,
    /// So many of the first runs have come straight from batches. Each other run is a level.
    pub(super) young: usize,
    /// The sequence number of the next batch.
    pub(super) batches: SeqNo,
    pub(super) next_id: u64,
    pub(super) home: Arc<Home>,
}

/// Names a file until the runs change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct At {
    pub(super) run: usize,
    pub(super) index: usize,
}

/// The indexes of the files whose ranges reach into that from `first` up to and with `last`.
pub(super) fn overlap(run: &[File], first: &[u8], last: &[u8]) -> Range<usize> {
    let start = run.partition_point(|it| it.last_key() < first);
    start..start + run[start..].partition_point(|it| it.first_key() <= last)
}

pub(super) fn bytes_of<'a>(files: impl IntoIterator<Item = &'a File>) -> u64 {
    files.into_iter().map(File::bytes).sum()
}

impl Tree {
    pub(super) fn files(&self) -> impl Iterator<Item = (At, &File)> {
        self.runs.iter().enumerate().flat_map(|(run, files)| {
            files.iter().enumerate().map(move |(index, file)| (At { run, index }, file))
        })
    }

    pub(super) fn file_mut(&mut self, at: At) -> &mut File {
        &mut self.runs[at.run][at.index]
    }

    /// The files whose range has the key, from the run `first` on.
    pub(super) fn files_around(&self, key: &[u8], first: usize) -> impl Iterator<Item = At> {
        self.runs.iter().enumerate().skip(first).filter_map(move |(run, files)| {
            let index = files.partition_point(|it| it.last_key() < key);
            (files.get(index)?.first_key() <= key).then_some(At { run, index })
        })
    }

    /// Whether the key lies beyond all files, as rising ones do.
    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        self.runs.iter().filter_map(|it| it.last()).all(|it| it.last_key() < key)
    }

    /// The newest entry for a key from the run `first` on. `end` tells for a file from which
    /// batch on it does not have the key.
    pub(super) fn find(
        &self,
        (key, hash): (&[u8], u64),
        first: usize,
        end: impl Fn(&File) -> SeqNo,
    ) -> io::Result<Option<(At, InternalValue)>> {
        for at in self.files_around(key, first) {
            let file = &self.runs[at.run][at.index];
            // The library skips a file that has only later batches.
            if let Some(entry) = file.table.get(key, end(file), hash).map_err(to_io)? {
                return Ok(Some((at, entry)));
            }
        }
        Ok(None)
    }

    /// Opens a file only when the range gets there.
    pub(super) fn entries(self: &Arc<Self>, range: Range<&[u8]>) -> Entries {
        let bounds = Slice::from(range.start)..Slice::from(range.end);
        let runs = self.runs.iter().enumerate().filter_map(|(run, files)| {
            let indexes =
                Some(overlap(files, range.start, range.end)).filter(|it| !it.is_empty())?;
            let (tree, bounds) = (Arc::clone(self), bounds.clone());
            Some(indexes.flat_map(move |index| tree.runs[run][index].table.range(bounds.clone())))
        });
        let entries = MvccStream::new(Merger::new(runs.collect()));
        let copy = |it: InternalValue| {
            (Bytes::from(&*it.key.user_key), (!it.is_tombstone()).then(|| Bytes::from(&*it.value)))
        };
        Box::new(entries.map(move |entry| entry.map(copy).map_err(to_io)))
    }

    /// The length at which a new file ends.
    pub(super) fn file_bytes(&self) -> u64 {
        let bytes = bytes_of(self.runs.iter().flatten());
        (bytes / FILES_OF_A_TREE).clamp(FILE_BYTES.start, FILE_BYTES.end)
    }

    /// Returns the files of the entries that `fill` adds. They are in no run yet.
    pub(super) fn write(
        &mut self,
        longest_key: u64,
        fill: impl FnOnce(&mut Self, &mut RunWriter) -> io::Result<()>,
    ) -> io::Result<Run> {
        let mut writer = RunWriter::new(&self.home, self.next_id, self.file_bytes(), longest_key);
        fill(self, &mut writer)?;
        let files = writer.finish()?;
        self.next_id += files.len() as u64;
        Ok(files)
    }

    pub(super) fn remove_empty_runs(&mut self) {
        self.young -= self.runs[..self.young].iter().filter(|it| it.is_empty()).count();
        self.runs.retain(|it| !it.is_empty());
    }
}
