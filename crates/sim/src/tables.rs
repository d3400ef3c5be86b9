//! Stands in for the storage library of tables on disk, which cannot use a simulated disk.
//!
//! As there, each batch becomes a file, files are merged, removed rows go in later steps, and
//! damage shows when a file is read. A file stays in memory until a snapshot names it, since no
//! restart could find it before.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use runtime::files::{Files, write_all_at};
use runtime::tables::{
    Batch, Bytes, Engine, Entries, Manifest, TableFile, Version, damaged, identify,
};

/// One of so many look-ups misses the cache.
const READS_PER_MISS: usize = 64;

/// Values, and `None` for each removed key.
type Rows = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Clone)]
pub(crate) struct SimEngine {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) shelf: PathBuf,
    pub(crate) reads: Arc<AtomicUsize>,
}

#[derive(Clone)]
struct SimVersion {
    engine: SimEngine,
    /// The content of each file, the oldest first.
    runs: Vec<Arc<Run>>,
    manifest: Manifest,
}

struct Run {
    rows: Rows,
    /// Whether it shares its bytes with the file on the shelf, as a hard link does.
    is_linked: AtomicBool,
}

impl SimEngine {
    fn read(&self, file: TableFile) -> io::Result<Vec<u8>> {
        let bytes = self.files.read_start(&self.shelf.join(file.name()), u64::MAX)?;
        if identify(&bytes) == file { Ok(bytes) } else { Err(damaged("a block is damaged")) }
    }

    /// A link outlives the removal of the file from the shelf.
    fn touch(&self, run: &Run, file: TableFile) -> io::Result<()> {
        match run.is_linked.load(Ordering::Relaxed).then(|| self.read(file)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

impl Engine for SimEngine {
    fn open(&self, manifest: Manifest, _: bool) -> io::Result<Arc<dyn Version>> {
        let runs = manifest
            .files
            .iter()
            .map(|it| Ok(Arc::new(Run { rows: decode(&self.read(*it)?), is_linked: true.into() })));
        let runs = runs.collect::<io::Result<_>>()?;
        Ok(Arc::new(SimVersion { engine: self.clone(), runs, manifest }))
    }
}

impl Version for SimVersion {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let (count, files) =
            (self.engine.reads.fetch_add(1, Ordering::Relaxed), &self.manifest.files);
        if count.is_multiple_of(READS_PER_MISS) && !files.is_empty() {
            let index = count / READS_PER_MISS % files.len();
            self.engine.touch(&self.runs[index], files[index])?;
        }
        Ok(self.runs.iter().rev().find_map(|run| run.rows.get(key)).cloned().flatten())
    }

    fn range(&self, range: Range<&[u8]>) -> Entries {
        let bounds = (Bound::Included(range.start), Bound::Excluded(range.end));
        let mut all = Rows::new();
        let rows = self.runs.iter().flat_map(|run| run.rows.range::<[u8], _>(bounds));
        all.extend(rows.map(|(key, value)| (key.clone(), value.clone())));
        Box::new(all.into_iter().map(Ok))
    }

    fn apply(&self, batch: &Batch) -> io::Result<Arc<dyn Version>> {
        let (mut next, copy) = (self.clone(), |it: &[u8]| Bytes::from(it));
        if batch.is_empty() && !self.is_due() {
            return Ok(Arc::new(next));
        }
        let mut run: Rows =
            batch.sorted().iter().map(|(key, value)| (copy(key), value.map(copy))).collect();
        // A step merges the two newest files.
        let count = next.runs.len().saturating_sub(if batch.is_empty() { 2 } else { 0 });
        while let Some(older) = {
            let is_forced = next.runs.len() > count;
            next.runs.pop_if(|it| is_forced || it.rows.len() <= 2 * run.len())
        } {
            next.manifest
                .files
                .pop()
                .into_iter()
                .try_for_each(|it| self.engine.touch(&older, it))?;
            let newer = std::mem::replace(&mut run, older.rows.clone());
            run.extend(newer);
        }
        run.retain(|_, value| value.is_some() || !next.runs.is_empty());
        if run.is_empty() {
            return Ok(Arc::new(next));
        }
        let file = identify(&encode(&run));
        if self.engine.files.usable_space(Path::new("/"))? < file.length {
            return Err(io::ErrorKind::StorageFull.into());
        }
        next.manifest.files.push(file);
        next.runs.push(Arc::new(Run { rows: run, is_linked: false.into() }));
        Ok(Arc::new(next))
    }

    fn is_due(&self) -> bool {
        let values = || self.runs.iter().flat_map(|it| it.rows.values());
        8 * values().filter(|it| it.is_none()).count() > values().count()
    }

    fn compaction_bytes(&self) -> u64 {
        self.manifest.files.iter().map(|it| it.length).sum()
    }

    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn link(&self, index: usize, path: &Path) -> io::Result<()> {
        let run = &self.runs[index];
        self.engine.touch(run, self.manifest.files[index])?;
        write_all_at(&*self.engine.files.create(path)?, &encode(&run.rows), 0)?;
        run.is_linked.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// Each key and each value follows its length, which is -1 for a removal.
fn encode(run: &Rows) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in run.iter().flat_map(|(key, value)| [Some(&key[..]), value.as_deref()]) {
        bytes.extend(part.map_or(-1, |it| it.len() as i32).to_le_bytes());
        bytes.extend_from_slice(part.unwrap_or_default());
    }
    bytes
}

fn decode(mut bytes: &[u8]) -> Rows {
    let mut part = || {
        let length = i32::from_le_bytes(*bytes.split_off(..4)?.first_chunk()?);
        bytes.split_off(..usize::try_from(length).ok()?).map(Bytes::from)
    };
    std::iter::from_fn(|| Some((part()?, part()))).collect()
}
