//! The storage library of tables on disk, as a port (docs/internals/disk-tables.md).
//!
//! A tree is a series of immutable [`Version`]s. The same batches must lead to the same files on
//! each host, also across restarts. An error of the kind `InvalidData` means a damaged file.

mod batch;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use wire::cluster::files::TableFile;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::files::{File, read_exact_at};
pub use batch::{Batch, Entry, Sorted};

/// No key is longer, or empty. A bound of a range may have a few bytes more.
pub const KEY_LENGTH_MAX: usize = 32 << 10;
/// A file is read in pieces of this length.
const PIECE_LENGTH: u64 = 256 << 10;

/// A key or a value. Most need no allocation.
pub type Bytes = smallvec::SmallVec<u8, 32>;
/// Keys with their values, or with `None` where the marker of a removal is still stored.
pub type Entries = Box<dyn DoubleEndedIterator<Item = io::Result<(Bytes, Option<Bytes>)>> + Send>;

/// Where the files of a service's tables are.
#[derive(Clone, Debug)]
pub struct Folders {
    /// The files of snapshots. An engine only reads them.
    pub shelf: PathBuf,
    /// The engine's own files. No later process needs them.
    pub scratch: PathBuf,
}

/// What a snapshot stores of a version. Without bytes it stands for an empty tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Only the engine reads these.
    pub bytes: Vec<u8>,
    /// All files of the version.
    pub files: Vec<TableFile>,
}

/// The trees of one service, with their common cache.
pub trait Engine: Send + Sync {
    /// Opens the files on the shelf. Filters make the look-up of a missing key cheap. Blocks.
    fn open(&self, manifest: Manifest, has_filters: bool) -> io::Result<Arc<dyn Version>>;
}

/// The content of a tree after some batches. Each method may wait for the disk, but none waits for
/// a call on another thread.
pub trait Version: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// Makes it quicker to get these keys soon. It may wait for the disk, and hides all errors.
    fn prefetch(&self, keys: &[&[u8]]) {
        let _ = keys;
    }
    /// The entries of a range that is not empty.
    fn range(&self, range: Range<&[u8]>) -> Entries;
    /// Flushes a batch, and compacts. This version stays as it is, also after an error. An empty
    /// batch does a bounded share of what [is due](Self::is_due), and nothing else.
    fn apply(&self, batch: &Batch) -> io::Result<Arc<dyn Version>>;
    /// Whether a compaction would free space, although no more rows come. Takes no I/O.
    fn is_due(&self) -> bool;
    /// About the most that the compactions after one batch write. Takes no I/O.
    fn compaction_bytes(&self) -> u64;
    /// Closes the files that are only kept open for later reads.
    fn close_files(&self) {}
    /// With this and its files, [`Engine::open`] returns the same version.
    fn manifest(&self) -> &Manifest;
    /// Makes the file with this index in the manifest appear at a new path, without a sync.
    fn link(&self, index: usize, path: &Path) -> io::Result<()>;
}

/// The name of a file with these bytes.
#[must_use]
pub fn identify(bytes: &[u8]) -> TableFile {
    TableFile { checksum: xxh3_128(bytes), length: bytes.len() as u64 }
}

/// Reads a whole file, and calls `pause` after each piece.
///
/// # Errors
/// `InvalidData` if it is not the `expected` one, or any I/O error.
pub fn check(file: &dyn File, expected: TableFile, pause: impl Fn()) -> io::Result<()> {
    let (length, mut hasher, mut piece) = (file.length()?, Xxh3::new(), Vec::new());
    for offset in (0..length).step_by(PIECE_LENGTH as usize) {
        piece.resize(PIECE_LENGTH.min(length - offset) as usize, 0);
        read_exact_at(file, &mut piece, offset)?;
        hasher.update(&piece);
        pause();
    }
    let found = TableFile { checksum: hasher.digest128(), length };
    if found == expected { Ok(()) } else { Err(damaged("its checksum is wrong")) }
}

/// Whether the process or the host has too many open files. That says nothing about a file.
#[must_use]
pub fn lacks_descriptors(error: &io::Error) -> bool {
    // `ENFILE` and `EMFILE`, which have no `ErrorKind`.
    matches!(error.raw_os_error(), Some(23 | 24))
}

/// The error for a damaged file.
pub fn damaged(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.into())
}
