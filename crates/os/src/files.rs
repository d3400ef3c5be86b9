//! Files of the operating system.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, OpenOptions};
use std::io;
use std::mem::MaybeUninit;
#[cfg(target_os = "linux")]
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use runtime::EpochNanos;
use runtime::files::{Entry, File, FileLock, Files, Mapping, SyncKind};

#[cfg(target_os = "linux")]
use crate::file_system;
use crate::permissions::{PRIVATE_FILE_MODE, directory_mode, file_mode};
use crate::{check, mmap};

/// Maximum number of attempts to remove a directory while files are still being created in it.
const REMOVAL_ATTEMPTS: usize = 16;

/// Directories that were passed to [`Files::note_durable`], each with its identity at that time.
/// Their entries in the parent directories are durable.
static DURABLE_DIRECTORIES: Mutex<BTreeMap<PathBuf, DirectoryIdentity>> =
    Mutex::new(BTreeMap::new());

/// Distinguishes a directory from another one that was created at the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DirectoryIdentity {
    device: u64,
    inode: u64,
    created: SystemTime,
}

impl DirectoryIdentity {
    /// `None` if the directory is missing, or if its file system does not record creation times.
    fn of(directory: &Path) -> Option<Self> {
        let metadata = fs::metadata(directory).ok()?;
        let created = metadata.created().ok()?;
        Some(Self { device: metadata.dev(), inode: metadata.ino(), created })
    }
}

fn durable_directories() -> MutexGuard<'static, BTreeMap<PathBuf, DirectoryIdentity>> {
    DURABLE_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The files of this host. See [`permissions`](crate::permissions) for the modes of new files.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFiles;

fn open_existing(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().read(true).write(true).open(path)
}

fn create_new(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(file_mode(path)).open(path)
}

impl Files for OsFiles {
    #[cfg(feature = "tables")]
    fn table_engine(
        &self,
        folders: runtime::tables::Folders,
        cache_bytes: u64,
    ) -> Option<Arc<dyn runtime::tables::Engine>> {
        Some(Arc::new(crate::tables::LsmEngine::new(folders, cache_bytes)))
    }

    fn memory_use(&self) -> Option<[u64; 2]> {
        let nearest = crate::memory_use::MemoryUse::of_process(std::process::id().into())?;
        Some([nearest.used_bytes, nearest.limit_bytes])
    }

    fn open_for_reading(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile(fs::File::open(path)?)))
    }

    fn read_start(&self, path: &Path, length_max: u64) -> io::Result<Vec<u8>> {
        crate::read_only::read(path, length_max)
    }

    fn io_time(&self) -> runtime::Nanos {
        crate::clock::now_mono()
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile(open_existing(path)?)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile(create_new(path)?)))
    }

    fn map(&self, path: &Path) -> io::Result<Mapping> {
        mmap::map(&open_existing(path)?)
    }

    fn create_mapped(&self, path: &Path, length: u64, allocate: bool) -> io::Result<Mapping> {
        let file = create_new(path)?;
        let mapping = file
            .set_len(length)
            .and_then(|()| if allocate { reserve(&file, length) } else { Ok(()) })
            .and_then(|()| mmap::map(&file));
        if mapping.is_err() {
            // Ignores an error of the removal, which would hide why the file could not be created.
            let _ = fs::remove_file(path);
        }
        mapping
    }

    #[cfg(target_os = "linux")]
    fn reserve_range(&self, path: &Path, range: Range<u64>) -> io::Result<()> {
        let Some((offset, length)) = offset_and_length(range) else { return Ok(()) };
        let file = open_existing(path)?;
        // Not `posix_fallocate`: if the file system cannot reserve blocks, that function writes
        // zeros. They could overwrite what another process stores in the file at the same time.
        match retry_interrupted(|| {
            // SAFETY: the descriptor is open; the call accesses no memory of this process.
            check(unsafe { libc::fallocate64(file.as_raw_fd(), 0, offset, length) }).map(|_| 0)
        }) {
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
            result => result.map(drop),
        }
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(directory_mode(path)).create(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            match entry.path().metadata() {
                Ok(metadata) => entries.push(entry_of(name, &metadata)),
                // The entry was removed after the directory was read, or is a broken link.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(entry_of(name, &metadata))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        match repeat_removal(|| fs::remove_dir_all(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn is_noted_durable(&self, directory: &Path) -> bool {
        let noted = durable_directories().get(directory).copied();
        noted.is_some() && noted == DirectoryIdentity::of(directory)
    }

    fn note_durable(&self, directory: &Path) {
        if let Some(identity) = DirectoryIdentity::of(directory) {
            durable_directories().insert(directory.to_path_buf(), identity);
        }
    }

    fn usable_space(&self, path: &Path) -> io::Result<u64> {
        let [all, available, length] = block_counts(path)?;
        Ok(usable_space(all, available, length))
    }

    #[cfg(target_os = "linux")]
    fn memory_capacity(&self, path: &Path) -> Option<u64> {
        let is_in_memory = file_system::type_at(path).ok()? == file_system::TMPFS;
        let [all, _, length] = block_counts(path).ok().filter(|_| is_in_memory)?;
        Some(usable_space(all, all, length))
    }

    #[cfg(target_os = "linux")]
    fn has_large_folios(&self, directory: &Path) -> bool {
        crate::folios::has_large_folios(directory)
    }

    #[cfg(target_os = "linux")]
    fn boot_id(&self) -> Option<u64> {
        let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A random UUID: half of its digits are enough to identify the boot.
        let digits: String = text.chars().filter(char::is_ascii_hexdigit).take(16).collect();
        u64::from_str_radix(&digits, 16).ok()
    }

    fn pause(&self, span: runtime::Nanos) -> bool {
        crate::thread::sleep(span);
        true
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn FileLock>>> {
        let mut options = OpenOptions::new();
        // Always private: a user who can read the file could take the lock, and so prevent a start.
        options.read(true).write(true).create(true).truncate(false).mode(PRIVATE_FILE_MODE);
        let file = options.open(path)?;
        loop {
            // SAFETY: the descriptor is open; the call accesses no memory of this process.
            let result = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) };
            match check(result) {
                Ok(_) => return Ok(Some(Box::new(OsLock(OsFile(file))))),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Repeats the removal of a directory if a file was created in it meanwhile. For example, a driver
/// removes its directory at shutdown, while its background thread may still create log files.
fn repeat_removal(mut remove: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..REMOVAL_ATTEMPTS {
        match remove() {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            result => return result,
        }
    }
    remove()
}

/// The numbers of all and of available blocks in the file system of `path`, and their length.
fn block_counts(path: &Path) -> io::Result<[u64; 3]> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut statistics = MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the path ends with a zero byte, and the other pointer is valid for a write.
    check(unsafe { libc::statvfs(path.as_ptr(), statistics.as_mut_ptr()) })?;
    // SAFETY: all fields are integers, so they are valid whether zeroed or written by the call.
    let statistics = unsafe { statistics.assume_init() };
    #[allow(clippy::useless_conversion)] // The fields are narrower on some systems.
    Ok([statistics.f_blocks.into(), statistics.f_bavail.into(), statistics.f_frsize.into()])
}

/// Free space in bytes, from the numbers that `statvfs` returns. For a tmpfs without a limit, Linux
/// reports a total of 0 blocks.
fn usable_space(all_blocks: u64, available_blocks: u64, block_length: u64) -> u64 {
    match all_blocks {
        0 => u64::MAX,
        _ => available_blocks.saturating_mul(block_length),
    }
}

fn entry_of(name: String, metadata: &fs::Metadata) -> Entry {
    let is_directory = metadata.is_dir();
    Entry { name, is_directory, length: if is_directory { 0 } else { metadata.len() } }
}

/// Reserves the blocks of a new file. Otherwise a store to its mapped bytes would end the process
/// with SIGBUS if the disk is full.
#[cfg(target_os = "linux")]
fn reserve(file: &fs::File, length: u64) -> io::Result<()> {
    let length = libc::off_t::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?;
    loop {
        // SAFETY: the descriptor is open; the call accesses no memory of this process.
        match unsafe { libc::posix_fallocate(file.as_raw_fd(), 0, length) } {
            0 => return Ok(()),
            libc::EINTR => {}
            // The call returns the cause instead of setting errno.
            cause => return Err(io::Error::from_raw_os_error(cause)),
        }
    }
}

/// Reserves the blocks of a file without writing zeros. Fails if the file system cannot do that, or
/// has too little space.
#[cfg(target_os = "linux")]
fn fallocate(file: &fs::File, length: u64) -> io::Result<()> {
    let length = libc::off_t::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?;
    // SAFETY: the descriptor is open; the call accesses no memory of this process.
    check(unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, length) }).map(drop)
}

/// Reserves the blocks of a new file by writing zeros, because not every system has
/// `posix_fallocate`.
#[cfg(not(target_os = "linux"))]
fn reserve(file: &fs::File, length: u64) -> io::Result<()> {
    let zeros = [0; 65_536];
    let mut offset = 0;
    while offset < length {
        let count = (length - offset).min(zeros.len() as u64);
        file.write_all_at(&zeros[..usize::try_from(count).unwrap_or(zeros.len())], offset)?;
        offset += count;
    }
    Ok(())
}

/// A locked file. Closing the descriptor releases the lock. If the process dies, the kernel closes
/// the descriptor.
struct OsLock(OsFile);

impl FileLock for OsLock {
    fn file(&self) -> Option<&dyn File> {
        Some(&self.0)
    }
}

struct OsFile(fs::File);

impl File for OsFile {
    fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
        retry_interrupted(|| self.0.read_at(target, offset))
    }

    fn write_at(&self, source: &[u8], offset: u64) -> io::Result<usize> {
        retry_interrupted(|| self.0.write_at(source, offset))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, length: u64) -> io::Result<()> {
        let before = self.length()?;
        if fallocate(&self.0, length).is_err() {
            // Frees any blocks that `fallocate` reserved before it failed. The error of `fallocate`
            // is ignored: see `File::reserve`.
            self.0.set_len(before.min(length))?;
        }
        self.0.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn modified(&self) -> io::Result<EpochNanos> {
        let metadata = self.0.metadata()?;
        Ok(EpochNanos(metadata.mtime().saturating_mul(1_000_000_000) + metadata.mtime_nsec()))
    }

    // The system calls in the next two functions do not report errors of earlier writes, so they do
    // not clear these errors either. The next sync still reports them.
    #[cfg(target_os = "linux")]
    fn begin_writing(&self, range: Range<u64>) {
        let Some((offset, length)) = offset_and_length(range) else { return };
        let fd = self.0.as_raw_fd();
        // SAFETY: the descriptor is open; the call accesses no memory of this process.
        let _ = unsafe { libc::sync_file_range(fd, offset, length, libc::SYNC_FILE_RANGE_WRITE) };
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self, range: Range<u64>) {
        let Some((offset, length)) = offset_and_length(range) else { return };
        let fd = self.0.as_raw_fd();
        // SAFETY: the descriptor is open; the call accesses no memory of this process.
        let _ = unsafe { libc::posix_fadvise(fd, offset, length, libc::POSIX_FADV_DONTNEED) };
    }

    #[cfg(target_os = "linux")]
    fn is_hole(&self, range: Range<u64>) -> bool {
        let Some((offset, length)) = offset_and_length(range) else { return false };
        // The call sets the current position of the file, which no other function here uses.
        // SAFETY: the descriptor is open; the call accesses no memory of this process.
        let data = unsafe { libc::lseek64(self.0.as_raw_fd(), offset, libc::SEEK_DATA) };
        if data < 0 {
            // This error means that there is no data from `offset` to the end of the file.
            return io::Error::last_os_error().raw_os_error() == Some(libc::ENXIO);
        }
        data - offset >= length
    }

    fn sync(&self, sync: SyncKind) -> io::Result<()> {
        match sync {
            SyncKind::Data => self.0.sync_data(),
            SyncKind::All => self.0.sync_all(),
        }
    }
}

/// Offset and length of a range for a system call. `None` if the range is empty: some calls take a
/// length of 0 as "up to the end of the file".
#[cfg(target_os = "linux")]
fn offset_and_length(range: Range<u64>) -> Option<(libc::off64_t, libc::off64_t)> {
    let length = range.end.checked_sub(range.start).filter(|length| *length > 0)?;
    Some((range.start.try_into().ok()?, length.try_into().ok()?))
}

fn retry_interrupted(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tmpfs_without_a_limit_has_unlimited_space() {
        assert_eq!(usable_space(0, 0, 4_096), u64::MAX);
        assert_eq!(usable_space(10, 0, 4_096), 0);
        assert_eq!(usable_space(10, 2, 4_096), 8_192);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_reserved_file_has_no_holes_on_tmpfs() {
        let path = Path::new("/dev/shm").join(format!("coracle-reserved-{}", std::process::id()));
        let length = (4 << 20) + 8_192;
        OsFiles.create(&path).unwrap().reserve(length).unwrap();
        let allocated = path.metadata().unwrap().blocks() * 512;
        fs::remove_file(&path).unwrap();
        assert!(allocated >= length, "{allocated}");
    }

    #[test]
    fn a_directory_is_removed_even_if_a_file_is_created_in_it_meanwhile() {
        let directory = std::env::temp_dir().join(format!("coracle-files-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let mut has_created = false;
        // The first attempt fails as `fs::remove_dir_all` does when a file is created after the
        // directory was read.
        let remove = || {
            if std::mem::replace(&mut has_created, true) {
                return fs::remove_dir_all(&directory);
            }
            fs::write(directory.join("1.logbuffer"), "log")?;
            fs::remove_dir(&directory)
        };
        repeat_removal(remove).unwrap();
        assert!(!directory.exists());
        let mut attempts = 0;
        let result = repeat_removal(|| {
            attempts += 1;
            Err(io::ErrorKind::DirectoryNotEmpty.into())
        });
        assert_eq!((result.is_err(), attempts), (true, REMOVAL_ATTEMPTS));
    }
}
