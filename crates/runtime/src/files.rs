//! Files, mapped files and directories, and how to make them durable.
//!
//! Two crates implement the traits: `os` with the files of the operating system, and `sim` in
//! memory. In `sim` a power cut can lose everything that was not synced. In `os` new directories
//! have mode 0700 and new files 0600, unless `os::permissions` lets them follow the umask.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use memory::region::Region;
use wire::time::{EpochNanos, Nanos};

use crate::tables::{Engine, Folders};

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// File name without the directory. Names that are not UTF-8 are not listed.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_directory: bool,
    /// Length of the file in bytes; 0 for a directory.
    pub length: u64,
}

/// How much of a file a sync must make durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncKind {
    /// The bytes, and the length if it changed: `fdatasync`.
    Data,
    /// The bytes and all metadata of the file: `fsync`.
    All,
}

/// Access to the file system.
pub trait Files: Send + Sync {
    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file, which may be read-only. Writes to the result may fail.
    fn open_for_reading(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path)
    }

    /// The first `length_max` bytes of a file, which may be read-only.
    fn read_start(&self, path: &Path, length_max: u64) -> io::Result<Vec<u8>> {
        read_start(&*self.open(path)?, length_max)
    }

    /// Creates an empty file at a path that must not exist yet.
    ///
    /// # Errors
    /// `AlreadyExists`, or any other I/O error.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Maps a whole existing file for reading and writing. All mappings of a file on one host share
    /// their bytes.
    ///
    /// # Errors
    /// `NotFound`, `InvalidData` for an empty file, or any other I/O error.
    fn map(&self, path: &Path) -> io::Result<Mapping>;

    /// Creates a file of `length` zero bytes at a path that must not exist yet, and maps it.
    ///
    /// If `allocate` is set, the disk blocks of the file are reserved. If not, the file is sparse,
    /// and a store to the mapping ends the process with SIGBUS if the disk is full.
    ///
    /// # Errors
    /// `AlreadyExists`, `StorageFull`, or any other I/O error. No file is left behind.
    fn create_mapped(&self, path: &Path, length: u64, allocate: bool) -> io::Result<Mapping>;

    /// Reserves the disk blocks of a part of a file without changing its bytes. Without reserved
    /// blocks, a store to a mapping of that part ends the process with SIGBUS if the disk is full.
    ///
    /// Does nothing where the file system cannot reserve blocks.
    ///
    /// # Errors
    /// `NotFound`, `StorageFull`, or any other I/O error.
    fn reserve_range(&self, path: &Path, range: Range<u64>) -> io::Result<()> {
        let _ = (path, range);
        Ok(())
    }

    /// Creates a directory and its missing parents. Succeeds if the directory exists already.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_directory(&self, path: &Path) -> io::Result<()>;

    /// The entries of a directory, ordered by name.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>>;

    /// The entry at `path`, or `None` if the path does not exist.
    ///
    /// # Errors
    /// Any I/O error except `NotFound`.
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>>;

    /// Renames a file and replaces the file at `to`, if there is one. The new name is durable only
    /// after `sync_directory`.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Mappings of the file stay valid. The removal is durable only after
    /// `sync_directory`.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory and everything in it. Succeeds if the directory does not exist.
    ///
    /// # Errors
    /// Any I/O error. Some entries may already have been removed.
    fn remove_tree(&self, path: &Path) -> io::Result<()>;

    /// Makes all creations, renames and removals in a directory durable.
    ///
    /// # Errors
    /// Any I/O error. The changes may then be lost in a power cut.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;

    /// Whether [`Files::note_durable`] was called for this directory, and the path still refers to
    /// the same directory. Implementations that do not keep these notes return false.
    fn is_noted_durable(&self, directory: &Path) -> bool {
        let _ = directory;
        false
    }

    /// Notes that the entry of this directory in its parent is durable. A process that creates many
    /// files in one directory then need not sync all parent directories each time: see
    /// [`create_durable_directory`].
    fn note_durable(&self, directory: &Path) {
        let _ = directory;
    }

    /// Free space in bytes on the file system that holds `path`; `u64::MAX` if there is no limit.
    ///
    /// # Errors
    /// Any I/O error.
    fn usable_space(&self, path: &Path) -> io::Result<u64>;

    /// The size in bytes of the file system that holds `path`, if it keeps its files in memory and
    /// its mappings support [`Backing::release`]; `u64::MAX` if there is no limit.
    fn memory_capacity(&self, path: &Path) -> Option<u64> {
        let _ = path;
        None
    }

    /// How many bytes of memory count against the nearest limit of this process, and that limit.
    /// Blocks.
    fn memory_use(&self) -> Option<[u64; 2]> {
        None
    }

    /// Whether the page cache uses large folios for the files in this directory. A large folio is a
    /// group of pages that are allocated as one. With large folios, one long write takes less CPU
    /// time than several short ones. Hosts that cannot tell return false.
    fn has_large_folios(&self, directory: &Path) -> bool {
        let _ = directory;
        false
    }

    /// A clock that is used only to measure how long reads and writes take. In a simulation it
    /// always shows 0, because no time passes while an agent works.
    fn io_time(&self) -> Nanos {
        Nanos(0)
    }

    /// Identifies the current boot of the host; `None` if the host has no such id.
    ///
    /// While the id stays the same, files hold everything that processes have written to them, even
    /// without a sync and even if these processes were killed.
    fn boot_id(&self) -> Option<u64> {
        None
    }

    /// Blocks for `span`. A starting process calls this to watch whether another process changes a
    /// file, and a long background task to give its core away. Returns false without blocking in a
    /// simulation, where nothing can change while an agent works.
    fn pause(&self, span: Nanos) -> bool {
        let _ = span;
        false
    }

    /// The storage library for tables on these files. Without one, their rows stay in memory.
    fn table_engine(&self, folders: Folders, cache_bytes: u64) -> Option<Arc<dyn Engine>> {
        let _ = (folders, cache_bytes);
        None
    }

    /// Locks a file and creates it if needed. Returns `None` if the file is already locked, by this
    /// process or another one.
    ///
    /// The lock is released when the returned value is dropped or the process ends.
    ///
    /// # Errors
    /// Any I/O error.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn FileLock>>>;
}

/// Holds the lock of a file until it is dropped.
pub trait FileLock: Send + Sync {
    /// The locked file, accessed through the descriptor that holds the lock: network file systems
    /// may refuse reads and writes through other descriptors. `None` if any descriptor works.
    fn file(&self) -> Option<&dyn File> {
        None
    }
}

/// An open file. It has no current position: each read and write gets an offset, so several threads
/// can use the file at the same time.
pub trait File: Send + Sync {
    /// Reads at `offset` and returns the number of bytes read, which may be fewer than requested.
    /// It is 0 at the end of the file.
    ///
    /// # Errors
    /// Any I/O error. The implementation repeats interrupted calls.
    fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes at `offset` and returns the number of bytes written, which may be fewer than
    /// requested.
    ///
    /// # Errors
    /// `StorageFull`, or any other I/O error. The implementation repeats interrupted calls.
    fn write_at(&self, source: &[u8], offset: u64) -> io::Result<usize>;

    /// Sets the length of the file: cuts off its end, or appends zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Sets the length of the file. Also reserves disk blocks if the file system can do so without
    /// writing zeros. If it cannot, the call still succeeds, and a later write may find the disk
    /// full.
    ///
    /// # Errors
    /// As [`File::set_length`].
    fn reserve(&self, length: u64) -> io::Result<()> {
        self.set_length(length)
    }

    /// The length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn length(&self) -> io::Result<u64>;

    /// Time of the last modification. If the disk corrupts the content, this time does not change.
    ///
    /// # Errors
    /// Any I/O error.
    fn modified(&self) -> io::Result<EpochNanos>;

    /// Asks the host to start writing the changed pages in `range` to the disk. The host may ignore
    /// this. If writing a page fails, the next [`File::sync`] still returns the error.
    fn begin_writing(&self, range: Range<u64>) {
        let _ = range;
    }

    /// Tells the host that `range` will not be read soon, so that it can drop the cached pages that
    /// are already on the disk. The host may ignore this. It may also start to write the changed
    /// pages: if writing a page fails, the next [`File::sync`] still returns the error.
    fn uncache(&self, range: Range<u64>) {
        let _ = range;
    }

    /// Whether `range` is a hole: the disk has no blocks for it, or only reserved blocks without
    /// content, so it is read as zeros. Hosts that cannot tell return false.
    fn is_hole(&self, range: Range<u64>) -> bool {
        let _ = range;
        false
    }

    /// Makes everything that was written to the file durable. This call blocks, so agents submit a
    /// background job instead.
    ///
    /// # Errors
    /// Any I/O error. After an error, do not rely on anything that was written since the last
    /// successful sync, even if the next sync succeeds: [`sync_or_write_again`] gives the reason.
    fn sync(&self, sync: SyncKind) -> io::Result<()>;
}

/// Maximum number of times that [`lock_with_retries`] tries again to lock a file.
const LOCK_RETRIES_MAX: usize = 10;

/// Like [`Files::lock`], but tries again for a few milliseconds if the file is locked. The holder
/// may be a tool: tools take the lock of a directory for a moment, to find out whether a process
/// uses the directory.
///
/// # Errors
/// Any I/O error.
pub fn lock_with_retries(files: &dyn Files, path: &Path) -> io::Result<Option<Box<dyn FileLock>>> {
    for _ in 0..LOCK_RETRIES_MAX {
        let lock = files.lock(path)?;
        if lock.is_some() || !files.pause(Nanos::from_millis(1)) {
            return Ok(lock);
        }
    }
    files.lock(path)
}

/// Reads until `target` is full.
///
/// # Errors
/// `UnexpectedEof` if the file has fewer bytes after `offset`, or any error of [`File::read_at`].
pub fn read_exact_at(file: &dyn File, mut target: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !target.is_empty() {
        match file.read_at(target, offset)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => {
                target = &mut target[count..];
                offset += count as u64;
            }
        }
    }
    Ok(())
}

/// Writes all of `source`.
///
/// # Errors
/// `WriteZero` if the file accepts no more bytes, or any error of [`File::write_at`].
pub fn write_all_at(file: &dyn File, mut source: &[u8], mut offset: u64) -> io::Result<()> {
    while !source.is_empty() {
        match file.write_at(source, offset)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => {
                source = &source[count..];
                offset += count as u64;
            }
        }
    }
    Ok(())
}

/// Number of bytes that [`write_again`] copies at a time.
const PART_LENGTH: usize = 1 << 16;

/// Syncs a file whose content may not be on the disk yet, because earlier processes ran without
/// syncs. If the sync fails, writes the content again and returns the error.
///
/// After a failed sync Linux marks the pages that it could not write as clean, so no later sync
/// would write them. Writing the content again marks them as changed, so the next sync includes
/// them.
///
/// # Errors
/// The file cannot be synced: a power cut may lose a part of its content.
pub fn sync_or_write_again(file: &dyn File) -> io::Result<()> {
    file.sync(SyncKind::All).inspect_err(|_| {
        // The caller gets the error of the sync, whether the content can be written again or not.
        let _ = write_again(file);
    })
}

fn write_again(file: &dyn File) -> io::Result<()> {
    let (mut part, mut offset) = (vec![0; PART_LENGTH], 0);
    loop {
        // Calls `is_hole` before the read. The read brings reserved blocks into the cache, and the
        // host then no longer reports them as a hole.
        let is_hole = file.is_hole(offset..offset + PART_LENGTH as u64);
        let count = file.read_at(&mut part, offset)?;
        if count == 0 {
            return Ok(());
        }
        // Skips a part only if it is a hole and was read as all zeros: writing it would take space
        // on the disk. Zeros outside holes are written, because the disk may still have older bytes
        // in their place.
        if !is_hole || part[..count].iter().any(|byte| *byte != 0) {
            write_all_at(file, &part[..count], offset)?;
        }
        offset += count as u64;
    }
}

/// Syncs a file and drops its cached pages, so that the next reads return what the disk holds. Call
/// this before you rely on bytes that an earlier process wrote.
///
/// After a failed sync Linux marks the pages that it could not write as clean. Processes still read
/// the new bytes from the cache, and the next sync succeeds, but a power cut loses these bytes.
///
/// # Errors
/// The file cannot be synced: do not rely on bytes that are read from it.
pub fn sync_and_drop_cache(file: &dyn File) -> io::Result<()> {
    sync_or_write_again(file)?;
    file.uncache(0..file.length()?);
    Ok(())
}

/// Creates a directory and its missing parents, and syncs the parent of each. Without this, a power
/// cut could remove a directory together with the synced files in it.
///
/// Parents of existing directories are synced too, because another process may have just created
/// these directories without a sync. There are two exceptions: directories for which
/// [`Files::is_noted_durable`] returns true, and parents that cannot be synced because this user
/// has no permission to open them or their file system is read-only.
///
/// # Errors
/// A directory cannot be created, or its parent cannot be synced.
pub fn create_durable_directory(files: &dyn Files, path: &Path) -> io::Result<()> {
    let mut ancestors = Vec::new();
    for ancestor in path.ancestors().filter(|ancestor| ancestor.parent().is_some()) {
        ancestors.push((ancestor, files.entry(ancestor)?.is_some()));
    }
    files.create_directory(path)?;
    for (directory, existed) in ancestors.into_iter().rev() {
        if existed && files.is_noted_durable(directory) {
            continue;
        }
        // The parent of a relative path with one component is the working directory.
        let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
        match files.sync_directory(parent.unwrap_or_else(|| Path::new("."))) {
            Err(error) if existed && is_ignorable_sync_error(&error) => {}
            synced => synced?,
        }
        files.note_durable(directory);
    }
    Ok(())
}

/// Whether a failed sync of the parent of an existing directory can be ignored, because the
/// directory is most likely not new.
///
/// `PermissionDenied` means that this user has no permission to open the parent. Such a user can
/// rarely create directories there, so most likely no other process of the user has just created
/// this one. The other errors come from read-only file systems, where nothing is created. Squashfs,
/// for example, returns `EINVAL` (`InvalidInput`), because it cannot sync directories.
fn is_ignorable_sync_error(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    matches!(error.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem)
}

/// A whole file that is mapped into memory. Clones share the mapping. The memory stays mapped until
/// the last clone and the last reference to its [`Region`] are dropped.
#[derive(Clone)]
pub struct Mapping {
    region: Arc<Region>,
    backing: Arc<dyn Backing>,
}

/// Makes mapped bytes durable.
pub trait Backing: Send + Sync {
    /// Makes the bytes in `range` durable. Blocks.
    ///
    /// # Errors
    /// Any I/O error; see [`File::sync`].
    fn sync(&self, range: Range<usize>) -> io::Result<()>;

    /// Allocates and maps the pages in `range` without changing their bytes.
    ///
    /// # Errors
    /// There is no space, or `Unsupported`: [`Files::reserve_range`] may work then.
    fn reserve(&self, range: Range<u64>) -> io::Result<()> {
        let _ = range;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Frees the pages in `range`. All mappings of the file then read zeros there.
    ///
    /// # Errors
    /// The host cannot do that, or `range` does not consist of whole pages.
    fn release(&self, range: Range<u64>) -> io::Result<()> {
        let _ = range;
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Mapping {
    /// Combines mapped memory with its [`Backing`]: for implementations of [`Files`].
    #[must_use]
    pub fn new(region: Arc<Region>, backing: Arc<dyn Backing>) -> Self {
        Self { region, backing }
    }

    /// The mapped memory.
    #[must_use]
    pub fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// Makes the bytes in `range` durable. Blocks.
    ///
    /// # Errors
    /// Any I/O error; see [`File::sync`].
    pub fn sync(&self, range: Range<usize>) -> io::Result<()> {
        self.backing.sync(range)
    }

    /// See [`Backing::reserve`].
    ///
    /// # Errors
    /// As there.
    pub fn reserve(&self, range: Range<u64>) -> io::Result<()> {
        self.backing.reserve(range)
    }

    /// See [`Backing::release`].
    ///
    /// # Errors
    /// As there.
    pub fn release(&self, range: Range<u64>) -> io::Result<()> {
        self.backing.release(range)
    }
}

/// The first `length_max` bytes of a file.
pub fn read_start(file: &dyn File, length_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.length()?.min(length_max)).unwrap_or(0)];
    read_exact_at(file, &mut bytes, 0).map(|()| bytes)
}
