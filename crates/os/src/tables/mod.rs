//! Tables on disk, with the files of the library `lsm-tree` (docs/internals/disk-tables.md).
//!
//! Each tree has a scratch directory with links to the files of its snapshot. So it never deletes
//! a file that a snapshot names.

mod compaction;
mod file;
mod flush;
mod manifest;
mod readers;
mod recent;
mod rewrite;
#[cfg(test)]
mod tests;
mod tree;
mod writer;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{Cache, DescriptorTable, SeqNo};
use runtime::files::Files as _;
use runtime::tables::{Batch, Bytes, Engine, Entries, Folders, Manifest, Sorted, Version};
use tempfile::TempDir;

use crate::files::OsFiles;
use crate::process::OpenFiles;
use file::{Caches, File, Home, to_io};
use readers::Readers;
use recent::{Candidates, Coverage, RecentKeys};
use tree::Tree;

/// One of so many keys of a batch shows how many files their look-ups have asked.
const SAMPLE_STEP: usize = 64;
/// The files of one tree may fill this share of the [`RecentKeys`] at once.
const FIRST_SHARE: usize = 3;
/// To ask the filter of a file takes as long as to read this many of its keys.
const KEYS_PER_LOOK_UP: usize = 3;

pub(crate) struct LsmEngine {
    folders: Folders,
    cache_bytes: u64,
    caches: Arc<Caches>,
    /// Only flushes take this lock.
    recent: Arc<Mutex<RecentKeys>>,
}

#[derive(Clone)]
struct LsmVersion {
    tree: Arc<Tree>,
    manifest: Arc<Manifest>,
    coverage: Cover,
    recent: Arc<Mutex<RecentKeys>>,
    readers: Arc<Readers>,
}

#[derive(Clone)]
enum Cover {
    /// Instead of the look-ups so far, so many keys could have been read into the [`RecentKeys`].
    /// Rising keys lie beyond all files, and need no filter.
    Lacking(usize),
    By(Coverage),
}

impl LsmEngine {
    pub(crate) fn new(folders: Folders, cache_bytes: u64) -> Self {
        crate::heap::map_large_blocks();
        let caches = Arc::new(Caches {
            blocks: Arc::new(Cache::with_capacity_bytes(cache_bytes / 2)),
            descriptors: Arc::new(DescriptorTable::new(OpenFiles::shares().tables)),
            opened: 0.into(),
        });
        let recent = Arc::new(Mutex::new(RecentKeys::new(cache_bytes as usize / 2)));
        Self { folders, cache_bytes, caches, recent }
    }

    fn open_tree(&self, manifest: &Manifest, has_filters: bool) -> io::Result<Tree> {
        OsFiles.create_directory(&self.folders.scratch)?;
        let directory = TempDir::with_prefix_in("coracle-tree-", &self.folders.scratch)?;
        let home = Home { directory, caches: Arc::clone(&self.caches), has_filters };
        Tree::open(manifest, &self.folders.shelf, Arc::new(home))
    }
}

impl Engine for LsmEngine {
    fn open(&self, manifest: Manifest, has_filters: bool) -> io::Result<Arc<dyn Version>> {
        let (tree, mut warm_bytes) = (self.open_tree(&manifest, has_filters)?, 0);
        // The replay that follows would read the filters of overlapping files block by block.
        for file in tree.runs.iter().flatten().filter(|_| tree.runs.len() > 1) {
            warm_bytes += if warm_bytes < self.cache_bytes { file.warm_filters()? } else { 0 };
        }
        let (tree, manifest, recent) = (tree.into(), manifest.into(), Arc::clone(&self.recent));
        Ok(Arc::new(LsmVersion {
            tree,
            manifest,
            coverage: Cover::Lacking(0),
            recent,
            readers: Arc::default(),
        }))
    }
}

impl LsmVersion {
    /// The coverage of the version that has this batch too.
    fn cover(&self, batch: &Sorted<'_>) -> lsm_tree::Result<Cover> {
        let recent = &mut *self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut coverage = match &self.coverage {
            Cover::By(coverage) => coverage.clone(),
            Cover::Lacking(_) if !self.tree.home.has_filters => return Ok(Cover::Lacking(0)),
            Cover::Lacking(lost) => {
                let sample = || batch.sample(SAMPLE_STEP);
                let asked = sample().flat_map(|it| self.tree.files_around(it, 0)).count();
                let is_rising = 2 * asked < sample().count();
                let lost =
                    if is_rising { 0 } else { lost + asked * SAMPLE_STEP * KEYS_PER_LOOK_UP };
                let (runs, key_count) = self.newest_runs(recent.capacity() / FIRST_SHARE);
                // So a short replay ends before that reading takes processor time from it.
                if lost <= key_count {
                    return Ok(Cover::Lacking(lost));
                }
                self.cover_runs(recent, runs)?
            }
        };
        let hashes: Vec<_> = batch.iter().map(|it| Filter::get_hash(it.0)).collect();
        let batch = self.tree.batches;
        recent.add(&mut coverage, &hashes, batch..batch + 1);
        Ok(Cover::By(coverage))
    }

    /// How many of the newest runs have at most so many keys together, and how many they have.
    fn newest_runs(&self, keys_max: usize) -> (usize, usize) {
        let sums = self.tree.runs.iter().scan(0, |sum, run| {
            *sum += run.iter().map(|it| it.table.metadata.item_count as usize).sum::<usize>();
            Some(*sum)
        });
        (1..).zip(sums.take_while(|it| *it <= keys_max)).last().unwrap_or_default()
    }

    /// Reads the keys of the newest runs, so that a restarted member is as fast as the others.
    fn cover_runs(&self, recent: &mut RecentKeys, count: usize) -> lsm_tree::Result<Coverage> {
        let (newer, older) = self.tree.runs.split_at(count);
        let ends = older.iter().flatten().map(|it| it.table.get_highest_seqno() + 1);
        let mut coverage = Coverage::new(ends.max().unwrap_or(0));
        for file in newer.iter().flatten() {
            let hashes = file.table.scan()?.map(|item| Ok(Filter::get_hash(&item?.key.user_key)));
            let hashes: Vec<_> = hashes.collect::<lsm_tree::Result<_>>()?;
            recent.add(&mut coverage, &hashes, 0..self.tree.batches);
        }
        Ok(coverage)
    }

    fn find(&self, key: &[u8], hash: u64) -> io::Result<Option<Bytes>> {
        let candidates = match &self.coverage {
            Cover::By(coverage) => Some(coverage.candidates(hash)),
            Cover::Lacking(_) => None,
        };
        if candidates.as_ref().is_some_and(Candidates::is_empty) {
            return Ok(None);
        }
        let end = |file: &File| {
            candidates.as_ref().map_or(SeqNo::MAX, |it| it.end(file.table.get_highest_seqno()))
        };
        let entry = self.tree.find((key, hash), 0, end)?;
        Ok(entry.filter(|(_, it)| !it.is_tombstone()).map(|(_, it)| Bytes::from(&*it.value)))
    }
}

impl Version for LsmVersion {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if matches!(self.coverage, Cover::Lacking(_)) && self.tree.ends_before(key) {
            return Ok(None);
        }
        let hash = Filter::get_hash(key);
        self.readers.time(hash, || self.find(key, hash))
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        if let Cover::By(coverage) = &self.coverage {
            coverage.prefetch(keys.iter().map(|it| Filter::get_hash(it)));
        }
        if self.readers.are_needed(keys.len()) {
            let this = self.clone();
            readers::read_all(keys, move |key| drop(this.get(key)));
        }
    }

    fn range(&self, range: Range<&[u8]>) -> Entries {
        self.tree.entries(range)
    }

    fn apply(&self, batch: &Batch) -> io::Result<Arc<dyn Version>> {
        let mut tree = Tree::clone(&self.tree);
        let coverage = if batch.is_empty() {
            tree.compact_idly()?;
            self.coverage.clone()
        } else {
            let batch = batch.sorted();
            let flushed = tree.flush(&batch)?;
            tree.compact(&flushed)?;
            self.cover(&batch).map_err(to_io)?
        };
        let manifest = Arc::new(tree.manifest()?);
        let (tree, recent) = (Arc::new(tree), Arc::clone(&self.recent));
        Ok(Arc::new(Self { tree, manifest, coverage, recent, readers: Arc::clone(&self.readers) }))
    }

    fn is_due(&self) -> bool {
        self.tree.next_chore().is_some()
    }

    fn compaction_bytes(&self) -> u64 {
        self.tree.compaction_bytes()
    }

    fn close_files(&self) {
        let descriptors = &self.tree.home.caches.descriptors;
        self.tree.files().for_each(|(_, it)| descriptors.remove_for_table(&it.cache_id()));
    }

    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn link(&self, index: usize, path: &Path) -> io::Result<()> {
        let file = self.tree.runs.iter().flatten().nth(index).ok_or(io::ErrorKind::NotFound)?;
        // Some file systems have no hard links.
        fs::hard_link(&*file.table.path, path)
            .or_else(|_| fs::copy(&*file.table.path, path).map(drop))
    }
}
