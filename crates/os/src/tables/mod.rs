//! Tables on disk, with the library `lsm-tree` (docs/internals/disk-tables.md).
//!
//! Each tree has a scratch directory with links to the files of its snapshot. So the library never
//! deletes a file that a snapshot names, and never opens a state of its own choice.

mod manifest;
mod recent;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use lsm_tree::compaction::Leveled;
use lsm_tree::config::{CompressionPolicy, FilterPolicy, PinningPolicy};
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{
    AbstractTree as _, AnyTree, Cache, CompressionType, Config, DescriptorTable, InternalValue,
    SeqNo, Table, Tree, ValueType,
};
use runtime::files::Files as _;
use runtime::tables::{Batch, Bytes, Engine, Folders, Manifest, Rows, Version, damaged};
use tempfile::TempDir;

use crate::files::OsFiles;
use manifest::Layout;
use recent::{Coverage, RecentKeys};

/// Open files of all trees together. Processes may often have only 1024.
const DESCRIPTORS_MAX: usize = 200;
/// So many flushes are compacted together. More of them cost reads, and fewer cost writes.
const FIRST_LEVEL_RUNS: u8 = 12;
const LEVEL_RATIO: f32 = 6.0;
/// How often a row with a random key is written in each level, on average.
const WRITES_PER_LEVEL: u64 = 3;
/// Short files keep compactions short. Beyond this many they grow, because each change of a tree
/// costs time for each of its files.
const FILES_OF_A_TREE: u64 = 1024;
const FILE_LENGTHS: Range<u64> = 8 << 20..64 << 20;
/// One of so many keys of a batch shows whether they rise.
const SAMPLE_STEP: usize = 64;
/// The files of one tree may fill this share of the [`RecentKeys`] at once.
const FIRST_SHARE: usize = 3;

#[derive(Clone)]
pub(crate) struct LsmEngine {
    folders: Folders,
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    /// Only flushes take this lock.
    recent: Arc<Mutex<RecentKeys>>,
}

/// Reads a range of one state of a tree, whose type the library does not export.
type ReadRange = dyn Fn(Range<&[u8]>) -> Rows + Send + Sync;

/// Reads do not go through the tree, whose lock a flush holds during its syncs.
struct LsmVersion {
    /// The newest first. The files of a run are in order, and do not overlap.
    runs: Vec<Vec<Table>>,
    read_range: Box<ReadRange>,
    /// `None` until keys come out of order. Rising keys lie beyond all files, and need no filter.
    coverage: Option<Coverage>,
    /// Until a successor takes it. A second successor opens the files again.
    tree: Mutex<Option<Tree>>,
    layout: Layout,
    manifest: Manifest,
    has_filters: bool,
    engine: LsmEngine,
    directory: Arc<TempDir>,
}

impl LsmEngine {
    pub(crate) fn new(folders: Folders, cache_bytes: u64) -> Self {
        let cache = Arc::new(Cache::with_capacity_bytes(cache_bytes / 2));
        let recent = Arc::new(Mutex::new(RecentKeys::new(cache_bytes as usize / 2)));
        Self {
            folders,
            cache,
            descriptors: Arc::new(DescriptorTable::new(DESCRIPTORS_MAX)),
            recent,
        }
    }

    /// `link` makes the file with an index appear at a path.
    fn open_tree(
        &self,
        layout: &Layout,
        has_filters: bool,
        link: impl Fn(usize, &Path) -> io::Result<()>,
    ) -> io::Result<(Tree, Arc<TempDir>)> {
        OsFiles.create_directory(&self.folders.scratch)?;
        let directory = TempDir::with_prefix_in("coracle-tree-", &self.folders.scratch)?;
        layout.install(directory.path(), link)?;
        // Filters and indexes are read in parts and through the cache, so memory does not grow.
        let mut config = Config::new(&directory, Default::default(), Default::default())
            .use_cache(Arc::clone(&self.cache))
            .use_descriptor_table(Some(Arc::clone(&self.descriptors)))
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_partitioning_policy(PinningPolicy::all(has_filters));
        if !has_filters {
            config = config.filter_policy(FilterPolicy::disabled());
        }
        let AnyTree::Standard(tree) = config.open().map_err(to_io)? else {
            unreachable!("values are not separated from keys");
        };
        tree.table_id_counter.set(layout.next_id);
        Ok((tree, Arc::new(directory)))
    }

    fn version(
        &self,
        (tree, directory): (Tree, Arc<TempDir>),
        (layout, manifest): (Layout, Manifest),
        has_filters: bool,
        coverage: Option<Coverage>,
    ) -> Arc<dyn Version> {
        let current = tree.current_version();
        let runs = current.iter_levels().flat_map(|it| it.iter()).map(|it| it.to_vec()).collect();
        let state = tree.get_version_history_lock().latest_version();
        let read_range = Box::new(move |range: Range<&[u8]>| -> Rows {
            let range = range.start.to_vec()..range.end.to_vec();
            let items = Tree::create_internal_range(state.clone(), &range, SeqNo::MAX, None);
            let row = |it: InternalValue| (copy(&it.key.user_key), copy(&it.value));
            Box::new(items.map(move |item| item.map(row).map_err(to_io)))
        });
        Arc::new(LsmVersion {
            runs,
            read_range,
            coverage,
            tree: Mutex::new(Some(tree)),
            layout,
            manifest,
            has_filters,
            engine: self.clone(),
            directory,
        })
    }
}

impl Engine for LsmEngine {
    fn open(&self, manifest: Manifest, has_filters: bool) -> io::Result<Arc<dyn Version>> {
        let layout = Layout::decode(&manifest)?;
        let tree = self.open_tree(&layout, has_filters, |index, path| {
            let file = manifest.files[index];
            let original = self.folders.shelf.join(file.name());
            let named = |error| damaged(format!("{}: {error}", original.display()));
            manifest::check_ending(&original, file, layout.files[index]).map_err(named)?;
            // Tools have their scratch directory on another file system.
            fs::hard_link(&original, path)
                .or_else(|_| std::os::unix::fs::symlink(fs::canonicalize(&original)?, path))
        })?;
        Ok(self.version(tree, (layout, manifest), has_filters, None))
    }
}

impl LsmVersion {
    /// The files whose range has the key, the newest first.
    fn files_around(&self, key: &[u8]) -> impl Iterator<Item = &Table> {
        self.runs.iter().filter_map(move |run| {
            let index = run.partition_point(|it| &**it.metadata.key_range.max() < key);
            run.get(index).filter(|it| &**it.metadata.key_range.min() <= key)
        })
    }

    /// The coverage of the version that has this batch too.
    fn cover(&self, batch: &Batch) -> lsm_tree::Result<Option<Coverage>> {
        let keys = || batch.iter().map(|(key, _)| key);
        let is_out_of_order = || {
            let (inside, outside): (Vec<_>, Vec<_>) = keys()
                .step_by(SAMPLE_STEP)
                .partition(|key| self.files_around(key).next().is_some());
            inside.len() > outside.len()
        };
        let recent = &mut *self.engine.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut coverage = match &self.coverage {
            Some(coverage) => coverage.clone(),
            None if self.has_filters && is_out_of_order() => self.cover_files(recent)?,
            None => return Ok(None),
        };
        let hashes: Vec<_> = keys().map(Filter::get_hash).collect();
        recent.add(&mut coverage, &hashes, self.layout.batches + 1);
        Ok(Some(coverage))
    }

    /// Reads the keys of the newest runs, so that a restarted member is as fast as the others.
    fn cover_files(&self, recent: &mut RecentKeys) -> lsm_tree::Result<Coverage> {
        let counts = self.runs.iter().scan(0, |sum, run| {
            *sum += run.iter().map(|it| it.metadata.item_count as usize).sum::<usize>();
            Some(*sum)
        });
        let fitting = counts.take_while(|it| *it <= recent.capacity() / FIRST_SHARE).count();
        let (newer, older) = self.runs.split_at(fitting);
        let ends = older.iter().flatten().map(|it| it.get_highest_seqno() + 1);
        let mut coverage = Coverage::new(ends.max().unwrap_or(0));
        for file in newer.iter().flatten() {
            let hashes = file.scan()?.map(|item| Ok(Filter::get_hash(&item?.key.user_key)));
            let hashes: Vec<_> = hashes.collect::<lsm_tree::Result<_>>()?;
            recent.add(&mut coverage, &hashes, self.layout.batches);
        }
        Ok(coverage)
    }
}

impl Version for LsmVersion {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let hash = Filter::get_hash(key);
        let end = self.coverage.as_ref().map_or(SeqNo::MAX, |it| it.absent_from(hash));
        if end == 0 {
            return Ok(None);
        }
        for file in self.files_around(key) {
            // The library skips a file that has only later batches.
            if let Some(item) = file.get(key, end, hash).map_err(to_io)? {
                return Ok((!item.is_tombstone()).then(|| copy(&item.value)));
            }
        }
        Ok(None)
    }

    fn range(&self, range: Range<&[u8]>) -> Rows {
        (self.read_range)(range)
    }

    fn apply(&self, batch: &Batch) -> io::Result<Arc<dyn Version>> {
        let own = self.tree.lock().unwrap_or_else(PoisonError::into_inner).take();
        let link = |index, path: &Path| self.link(index, path);
        let (tree, directory) = match own {
            Some(tree) => (tree, Arc::clone(&self.directory)),
            None => self.engine.open_tree(&self.layout, self.has_filters, link)?,
        };
        flush(&tree, batch, self.layout.batches)
            .and_then(|it| compact(&tree, it, FILE_LENGTHS))
            .map_err(to_io)?;
        let next = self.layout.next(&self.manifest, &tree)?;
        let coverage = self.cover(batch).map_err(to_io)?;
        Ok(self.engine.version((tree, directory), next, self.has_filters, coverage))
    }

    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn link(&self, index: usize, path: &Path) -> io::Result<()> {
        let own = self.layout.files[index].path_in(self.directory.path());
        // Some file systems have no hard links.
        fs::hard_link(&own, path).or_else(|_| fs::copy(&own, path).map(drop))
    }
}

/// Returns the length of the new files.
fn flush(tree: &Tree, batch: &Batch, number: SeqNo) -> lsm_tree::Result<u64> {
    let items = batch.iter().map(|(key, value)| {
        let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
        Ok(InternalValue::from_components(key, value.unwrap_or_default(), number, kind))
    });
    let (files, _) = tree.flush_to_tables(items)?.unwrap_or_default();
    // The library may forget its earlier states at once, since each version holds its own files.
    tree.register_tables(&files, None, None, &[], SeqNo::MAX)?;
    Ok(bytes_of(files.iter()))
}

/// Compacts by an amount that follows from the flush, so that the result does not depend on timing.
///
/// A compaction of the first level makes many others due. Snapshots and sealed buffers would wait
/// for all of them, so they are spread over the flushes until that level is full again.
fn compact(tree: &Tree, flushed_bytes: u64, lengths: Range<u64>) -> lsm_tree::Result<()> {
    let length = (tree.disk_space() / FILES_OF_A_TREE).clamp(lengths.start, lengths.end);
    let strategy = Leveled::default()
        .with_l0_threshold(FIRST_LEVEL_RUNS)
        .with_level_ratio_policy(vec![LEVEL_RATIO])
        .with_table_target_size(length);
    let levels = tree.current_version().iter_levels().skip(1).filter(|it| !it.is_empty()).count();
    let mut budget = flushed_bytes * WRITES_PER_LEVEL * levels.max(1) as u64;
    while budget > 0 || tree.current_version().l0().table_count() >= FIRST_LEVEL_RUNS.into() {
        let (before, first_new) = (tree.current_version().id(), tree.next_table_id());
        tree.compact(Arc::new(strategy.clone()), SeqNo::MAX)?;
        let after = tree.current_version();
        if after.id() == before {
            break;
        }
        budget =
            budget.saturating_sub(bytes_of(after.iter_tables().filter(|it| it.id() >= first_new)));
    }
    Ok(())
}

fn bytes_of<'a>(files: impl Iterator<Item = &'a Table>) -> u64 {
    files.map(|it| it.metadata.file_size).sum()
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::from_slice(bytes)
}

fn to_io(error: lsm_tree::Error) -> io::Error {
    use io::ErrorKind::{NotFound, UnexpectedEof};
    match error {
        lsm_tree::Error::Io(error) if !matches!(error.kind(), NotFound | UnexpectedEof) => error,
        lsm_tree::Error::ChecksumMismatch { .. } => damaged("a block has a wrong checksum"),
        error => damaged(error.to_string()),
    }
}
