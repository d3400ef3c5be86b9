//! [`File`]: one sorted file of a tree, in the format of `lsm-tree`.

use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::{fs, os};

use lsm_tree::table::Block;
use lsm_tree::table::block::BlockType;
use lsm_tree::{
    Cache, Checksum, CompressionType, DescriptorTable, GlobalTableId, InternalValue, Table,
};
use runtime::tables::{TableFile, damaged, identify, lacks_descriptors};
use tempfile::{TempDir, TempPath};
use xxhash_rust::xxh3::Xxh3;

/// This much of the end of a file has its table of contents. The library allocates by the lengths
/// in there before it has checked them.
const ENDING_LENGTH: u64 = 1024;
/// In the metadata of a file: this key, the length 16, and a time of the writer's clock.
const TIME_KEY: &[u8] = b"created_at\x10";
const PIECE_LENGTH: usize = 256 << 10;
/// About what an entry takes in a file besides its key and value.
const ENTRY_BYTES: usize = 8;

/// What the files of all trees share.
pub(super) struct Caches {
    pub(super) blocks: Arc<Cache>,
    pub(super) descriptors: Arc<DescriptorTable>,
    /// The caches tell files apart by this number.
    pub(super) opened: AtomicU64,
}

/// The scratch directory of a tree, with its own link to each file.
pub(super) struct Home {
    pub(super) directory: TempDir,
    pub(super) caches: Arc<Caches>,
    pub(super) has_filters: bool,
}

/// A path in a [`Home`]. What is there is deleted, unless it becomes a [`File`].
pub(super) struct Place {
    pub(super) path: TempPath,
    number: u64,
    home: Arc<Home>,
}

/// The last clone closes the file, and deletes the tree's link to it.
#[derive(Clone)]
pub(super) struct File {
    pub(super) table: Table,
    pub(super) name: TableFile,
    /// The checksum of its last bytes.
    pub(super) ending: u64,
    /// `None` until a file of format 8 is surveyed.
    pub(super) census: Option<Census>,
    number: u64,
    _home: Arc<Home>,
}

/// What a file has in one version of its tree. Bytes count before compression.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    pub(super) bytes: u64,
    /// An estimate of the bytes that no read needs. It decides only when the file is rewritten.
    pub(super) dead_bytes: u64,
    pub(super) longest_key: u64,
}

impl Census {
    pub(super) fn count(&mut self, entry: &InternalValue) {
        self.bytes += size(entry);
        self.longest_key = self.longest_key.max(entry.key.user_key.len() as u64);
    }
}

pub(super) fn size(entry: &InternalValue) -> u64 {
    (ENTRY_BYTES + entry.key.user_key.len() + entry.value.len()) as u64
}

impl Place {
    pub(super) fn new(home: &Arc<Home>) -> io::Result<Self> {
        let number = home.caches.opened.fetch_add(1, Relaxed);
        let path = TempPath::try_from_path(home.directory.path().join(number.to_string()))?;
        Ok(Self { path, number, home: Arc::clone(home) })
    }

    /// Opens a file of the shelf.
    pub(super) fn link(self, original: &Path, name: TableFile, ending: u64) -> io::Result<File> {
        let named = |error| match lacks_descriptors(&error) {
            true => error,
            false => damaged(format!("{}: {error}", original.display())),
        };
        if ending_of(original).map_err(named)? != (name.length, ending) {
            return Err(named(damaged("its end is damaged")));
        }
        // Tools have their scratch directory on another file system.
        fs::hard_link(original, &self.path)
            .or_else(|_| os::unix::fs::symlink(fs::canonicalize(original)?, &self.path))?;
        let table = self.read_table()?;
        self.into_file(table, name, ending)
    }

    /// Opens a new file, and sets the time in it to 0. Nothing else in it differs between hosts.
    pub(super) fn complete(self, checksum: Checksum) -> io::Result<File> {
        let misread = |_| io::Error::other("a new file does not read back");
        let mut file = fs::File::options().read(true).write(true).open(&self.path)?;
        let (mut written, mut piece) = (Xxh3::new(), vec![0; PIECE_LENGTH]);
        let toc = sfa::Reader::from_reader(&mut file).ok();
        let offset = toc.and_then(|it| Some(it.toc().section(b"meta")?.pos()));
        let offset = offset.ok_or(()).map_err(misread)?;
        for start in (0..offset).step_by(PIECE_LENGTH) {
            let piece = &mut piece[..PIECE_LENGTH.min((offset - start) as usize)];
            file.read_exact_at(piece, start)?;
            written.update(piece);
        }
        let (length, mut completed) = (file.metadata()?.len(), written.clone());
        let mut rest = vec![0; length.saturating_sub(offset) as usize];
        file.read_exact_at(&mut rest, offset)?;
        written.update(&rest);
        if written.digest128() != checksum.into_u128() {
            return Err(misread(()));
        }
        clear_time(&mut rest)?;
        file.write_all_at(&rest, offset)?;
        completed.update(&rest);
        let (table, (_, ending)) = (self.read_table()?, ending_of(&self.path)?);
        self.into_file(table, TableFile { checksum: completed.digest128(), length }, ending)
    }

    /// Filters and indexes are read in parts and through the cache, so memory does not grow.
    fn read_table(&self) -> io::Result<Table> {
        let Caches { blocks, descriptors, .. } = &*self.home.caches;
        let (path, unused) = (PathBuf::from(&*self.path), Checksum::from_raw(0));
        let (blocks, descriptors) = (Arc::clone(blocks), Some(Arc::clone(descriptors)));
        Table::recover(path, unused, 0, self.number, blocks, descriptors, false, false)
            .map_err(to_io)
    }

    fn into_file(self, table: Table, name: TableFile, ending: u64) -> io::Result<File> {
        self.path.keep()?;
        table.is_deleted.store(true, Release);
        Ok(File { table, name, ending, census: None, number: self.number, _home: self.home })
    }
}

impl File {
    pub(super) fn first_key(&self) -> &[u8] {
        self.table.metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.table.metadata.key_range.max()
    }

    pub(super) fn cache_id(&self) -> GlobalTableId {
        (self.number, self.table.id()).into()
    }

    /// The length of its entries before compression.
    pub(super) fn bytes(&self) -> u64 {
        self.census.map_or(self.name.length, |it| it.bytes)
    }

    pub(super) fn add_dead_bytes(&mut self, bytes: u64) {
        if let Some(census) = &mut self.census {
            census.dead_bytes = census.bytes.min(census.dead_bytes + bytes);
        }
    }

    /// Brings its filters into the page cache with a few long reads. Returns their length.
    pub(super) fn warm_filters(&self) -> io::Result<u64> {
        let Some(region) = self.table.regions.filter else { return Ok(0) };
        let mut file = fs::File::open(&*self.table.path)?;
        io::Seek::seek(&mut file, io::SeekFrom::Start(*region.offset()))?;
        let mut region =
            io::BufReader::with_capacity(PIECE_LENGTH, file.take(region.size().into()));
        io::copy(&mut region, &mut io::sink())
    }
}

/// `rest` begins with the block of the metadata.
fn clear_time(mut rest: &mut [u8]) -> io::Result<()> {
    let block = Block::from_reader(&mut &*rest, CompressionType::None).map_err(to_io)?;
    let mut metadata = block.data.to_vec();
    let start = metadata.windows(TIME_KEY.len()).position(|it| it == TIME_KEY);
    let start = start.ok_or_else(|| io::Error::other("lsm-tree has another format"))?;
    metadata[start + TIME_KEY.len()..][..16].fill(0);
    Block::write_into(&mut rest, &metadata, BlockType::Meta, CompressionType::None)
        .map(drop)
        .map_err(to_io)
}

/// The length of a file, and the checksum of its last bytes.
fn ending_of(path: &Path) -> io::Result<(u64, u64)> {
    let file = fs::File::open(path)?;
    let length = file.metadata()?.len();
    let mut ending = vec![0; ENDING_LENGTH.min(length) as usize];
    file.read_exact_at(&mut ending, length.saturating_sub(ENDING_LENGTH))?;
    Ok((length, identify(&ending).checksum as u64))
}

pub(super) fn to_io(error: lsm_tree::Error) -> io::Error {
    use io::ErrorKind::{NotFound, UnexpectedEof};
    match error {
        lsm_tree::Error::Io(error) if !matches!(error.kind(), NotFound | UnexpectedEof) => error,
        lsm_tree::Error::ChecksumMismatch { .. } => damaged("a block has a wrong checksum"),
        error => damaged(error.to_string()),
    }
}
