//! Describes a [`Tree`] in bytes that are the same on each host. Numbers are little-endian.
//!
//! ```text
//! batches | next id | for each file: id, checksum of its ending | a manifest of `lsm-tree`
//! ```
//!
//! The last part has one section more than the library writes: the census of each file.

use std::io::{self, Cursor, Write as _};
use std::path::Path;
use std::sync::Arc;

use runtime::tables::{Manifest, damaged};

use super::compaction::LEVELS_MAX;
use super::file::{Census, Home, Place};
use super::tree::{Run, Tree};

/// After the id of a file, the library has the kind of its checksum, that, and a sequence number.
const UNUSED_OF_FILE: [u8; 25] = [0; 25];
const FIXED_SECTIONS: [(&str, &[u8]); 6] = [
    ("format_version", &[3]),
    ("tree_type", &[0]),
    ("level_count", &[LEVELS_MAX as u8 + 1]),
    ("filter_hash_type", &[0]),
    ("blob_files", &[0; 4]),
    ("blob_gc_stats", &[0; 4]),
];

impl Tree {
    pub(super) fn open(manifest: &Manifest, shelf: &Path, home: Arc<Home>) -> io::Result<Self> {
        let mut tree = Self { runs: Vec::new(), young: 0, batches: 0, next_id: 0, home };
        if *manifest == Manifest::default() {
            return Ok(tree);
        }
        let invalid = || damaged("the manifest is invalid");
        let parts = manifest.bytes.split_at_checked(16 * (1 + manifest.files.len()));
        let (pairs, library) = parts.ok_or_else(invalid)?;
        let sections =
            sfa::Reader::from_reader(&mut Cursor::new(library)).map_err(|_| invalid())?;
        let section = |name| {
            let entry = sections.toc().section(name)?;
            library.get(entry.pos() as usize..)?.get(..entry.len() as usize)
        };
        let (young, lengths) = section(b"tables").and_then(read_runs).ok_or_else(invalid)?;
        if lengths.iter().sum::<usize>() != manifest.files.len() {
            return Err(invalid());
        }
        let (mut pairs, mut censuses) = (words(pairs), words(section(b"census").unwrap_or(&[])));
        [tree.batches, tree.next_id] = pairs.next().ok_or_else(invalid)?;
        let mut files = manifest.files.iter().zip(pairs).map(|(name, [_id, ending])| {
            let mut file = Place::new(&tree.home)?.link(&shelf.join(name.name()), *name, ending)?;
            let census = |[bytes, dead_bytes, longest_key]: [u64; 3]| Census {
                bytes,
                dead_bytes,
                longest_key,
            };
            file.census = censuses.next().map(census).filter(|it| it.bytes > 0);
            Ok(file)
        });
        let runs = lengths.iter().map(|length| files.by_ref().take(*length).collect());
        tree.runs = runs.collect::<io::Result<_>>()?;
        tree.young = young.max(lengths.len().saturating_sub(LEVELS_MAX));
        Ok(tree)
    }

    pub(super) fn manifest(&self) -> io::Result<Manifest> {
        let files = || self.runs.iter().flatten();
        let mut library = sfa::Writer::from_writer(Cursor::new(Vec::new()));
        let censuses = files().map(|it| it.census.unwrap_or_default());
        let censuses = bytes(censuses.flat_map(|it| [it.bytes, it.dead_bytes, it.longest_key]));
        let own = [("tables", &self.write_runs()[..]), ("census", &censuses)];
        for (name, content) in FIXED_SECTIONS.into_iter().chain(own) {
            library.start(name)?;
            library.write_all(content)?;
        }
        let pairs = files().flat_map(|it| [it.table.id(), it.ending]);
        let mut bytes = bytes([self.batches, self.next_id].into_iter().chain(pairs));
        bytes.append(library.into_inner().map_err(io::Error::other)?.get_mut());
        Ok(Manifest { bytes, files: files().map(|it| it.name).collect() })
    }

    /// The library's first level has the young runs, and its last levels have ours.
    fn write_runs(&self) -> Vec<u8> {
        let (young, levels) = self.runs.split_at(self.young);
        let unused = std::iter::repeat_n::<&[Run]>(&[], LEVELS_MAX - levels.len());
        let mut bytes = vec![LEVELS_MAX as u8 + 1];
        for runs in [young].into_iter().chain(unused).chain(levels.chunks(1)) {
            bytes.push(runs.len() as u8);
            for run in runs {
                bytes.extend((run.len() as u32).to_le_bytes());
                for file in run {
                    bytes.extend(file.table.id().to_le_bytes().into_iter().chain(UNUSED_OF_FILE));
                }
            }
        }
        bytes
    }
}

/// How many runs are young, and how many files each run has.
fn read_runs(mut bytes: &[u8]) -> Option<(usize, Vec<usize>)> {
    let (mut young, mut lengths) = (None, Vec::new());
    for _level in 0..*bytes.split_off_first()? {
        for _run in 0..*bytes.split_off_first()? {
            let length = u32::from_le_bytes(*bytes.split_off(..4)?.first_chunk()?) as usize;
            bytes.split_off(..length * (8 + UNUSED_OF_FILE.len()))?;
            lengths.push(length);
        }
        young.get_or_insert(lengths.len());
    }
    Some((young?, lengths))
}

fn words<const N: usize>(bytes: &[u8]) -> impl Iterator<Item = [u64; N]> {
    bytes.as_chunks().0.as_chunks().0.iter().map(|it| it.map(u64::from_le_bytes))
}

fn bytes(words: impl Iterator<Item = u64>) -> Vec<u8> {
    words.flat_map(u64::to_le_bytes).collect()
}
