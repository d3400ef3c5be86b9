//! [`Layout`]: what the library needs to open a tree, in bytes that are the same on each host.
//!
//! ```text
//! batches | next id | for each file: id, checksum of its ending | the library's manifest
//! ```

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use lsm_tree::table::Block;
use lsm_tree::table::block::BlockType;
use lsm_tree::{AbstractTree as _, CompressionType, Table, Tree};
use runtime::tables::{Manifest, TableFile, damaged, identify};

use super::to_io;

/// This much of the end of a file has its table of contents. The library allocates by the lengths
/// in there before it has checked them.
const ENDING_LENGTH: usize = 1024;
/// In the metadata of a file: this key, the length 16, and a time of the writer's clock.
const TIME_KEY: &[u8] = b"created_at\x10";

#[derive(Default)]
pub(super) struct Layout {
    /// The sequence number of the next batch.
    pub(super) batches: u64,
    /// After a restart the library would use the ids of deleted files again.
    pub(super) next_id: u64,
    /// In the order of [`Manifest::files`].
    pub(super) files: Vec<Entry>,
    /// Without the checksums of the files, which covered their times.
    library: Vec<u8>,
}

#[derive(Clone, Copy)]
pub(super) struct Entry {
    id: u64,
    ending: u64,
}

impl Entry {
    pub(super) fn path_in(self, tree: &Path) -> PathBuf {
        tree.join(format!("tables/{}", self.id))
    }
}

impl Layout {
    pub(super) fn decode(manifest: &Manifest) -> io::Result<Self> {
        if *manifest == Manifest::default() {
            return Ok(Self::default());
        }
        let parts = manifest.bytes.split_at_checked(16 * (1 + manifest.files.len()));
        let (words, library) = parts.ok_or_else(|| damaged("the manifest is too short"))?;
        let pairs = words.as_chunks().0.as_chunks().0.iter();
        let mut pairs = pairs.map(|it| it.map(u64::from_le_bytes));
        let [batches, next_id] = pairs.next().unwrap_or_default();
        let files = pairs.map(|[id, ending]| Entry { id, ending }).collect();
        Ok(Self { batches, next_id, files, library: library.to_vec() })
    }

    fn encode(&self) -> Vec<u8> {
        let files = self.files.iter().flat_map(|it| [it.id, it.ending]);
        let words = [self.batches, self.next_id].into_iter().chain(files);
        words.flat_map(u64::to_le_bytes).chain(self.library.iter().copied()).collect()
    }

    /// Fills an empty directory, so that the library opens this tree.
    pub(super) fn install(
        &self,
        tree: &Path,
        link: impl Fn(usize, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.library.is_empty() {
            return Ok(());
        }
        fs::create_dir(tree.join("tables"))?;
        self.files.iter().enumerate().try_for_each(|(index, it)| link(index, &it.path_in(tree)))?;
        fs::write(tree.join("v0"), &self.library)?;
        fs::write(tree.join("current"), [0; 25])
    }

    /// Describes the tree after one more batch, and completes its new files.
    pub(super) fn next(&self, own: &Manifest, tree: &Tree) -> io::Result<(Self, Manifest)> {
        let known = self.files.iter().zip(&own.files).map(|(it, file)| (it.id, (*it, *file)));
        let (known, current): (BTreeMap<_, _>, _) = (known.collect(), tree.current_version());
        let mut library = fs::read(tree.config.path.join(format!("v{}", current.id())))?;
        let checksum = identify(&library).checksum.to_le_bytes();
        if fs::read(tree.config.path.join("current"))?.get(8..24) != Some(&checksum) {
            return Err(io::Error::other("a new manifest does not read back"));
        }
        let (mut both, mut rest) = (Vec::new(), &mut library[..]);
        for file in current.iter_tables() {
            both.push(known.get(&file.id()).map_or_else(|| complete(file), |it| Ok(*it))?);
            if let checksum @ 1.. = file.checksum().into_u128() {
                rest = from(rest, &checksum.to_le_bytes())?;
                rest[..16].fill(0);
            }
        }
        let (entries, files) = both.into_iter().unzip();
        let (batches, next_id) = (self.batches + 1, tree.next_table_id());
        let layout = Self { batches, next_id, files: entries, library };
        let bytes = layout.encode();
        Ok((layout, Manifest { bytes, files }))
    }
}

/// Sets the time in a new file to 0. Nothing else in it differs between hosts.
fn complete(table: &Table) -> io::Result<(Entry, TableFile)> {
    let mut bytes = fs::read(&*table.path)?;
    if identify(&bytes).checksum != table.checksum().into_u128() {
        return Err(io::Error::other("a new file does not read back"));
    }
    let offset = *table.regions.metadata.offset();
    let stored = &mut bytes[offset as usize..];
    let block = Block::from_reader(&mut &*stored, CompressionType::None).map_err(to_io)?;
    let mut metadata = block.data.to_vec();
    from(&mut metadata, TIME_KEY)?[TIME_KEY.len()..][..16].fill(0);
    Block::write_into(&mut &mut *stored, &metadata, BlockType::Meta, CompressionType::None)
        .map_err(to_io)?;
    fs::File::options().write(true).open(&*table.path)?.write_all_at(stored, offset)?;
    let ending = identify(&bytes[bytes.len().saturating_sub(ENDING_LENGTH)..]).checksum as u64;
    Ok((Entry { id: table.id(), ending }, identify(&bytes)))
}

pub(super) fn check_ending(path: &Path, expected: TableFile, entry: Entry) -> io::Result<()> {
    let (file, length) = (fs::File::open(path)?, expected.length);
    let mut ending = vec![0; ENDING_LENGTH.min(length as usize)];
    file.read_exact_at(&mut ending, length.saturating_sub(ENDING_LENGTH as u64))?;
    let found = (file.metadata()?.len(), identify(&ending).checksum as u64);
    if found == (length, entry.ending) { Ok(()) } else { Err(damaged("its end is damaged")) }
}

/// The bytes from the first `pattern` on.
fn from<'a>(bytes: &'a mut [u8], pattern: &[u8]) -> io::Result<&'a mut [u8]> {
    let start = bytes.windows(pattern.len()).position(|it| it == pattern);
    Ok(&mut bytes[start.ok_or_else(|| io::Error::other("lsm-tree has another format"))?..])
}
