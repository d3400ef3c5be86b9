//! [`ReadOnlyFiles`]: access to files for commands that must not change any.

use std::fs::File as SystemFile;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;

use os::files::OsFiles;
use os::read_only;
use runtime::EpochNanos;
use runtime::files::{Entry, File, FileLock, Files, Mapping, SyncKind};

/// The files of this host, opened for reading only. This also works on a read-only mount. Every
/// change is an error, except a store to a mapping, which succeeds but never reaches the file.
pub(crate) struct ReadOnlyFiles;

struct ReadOnlyFile(SystemFile);

fn refuse<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "this command changes no files"))
}

impl Files for ReadOnlyFiles {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ReadOnlyFile(SystemFile::open(path)?)))
    }

    fn create(&self, _path: &Path) -> io::Result<Arc<dyn File>> {
        refuse()
    }

    fn map(&self, path: &Path) -> io::Result<Mapping> {
        read_only::map(path)
    }

    fn create_mapped(&self, _path: &Path, _length: u64, _allocate: bool) -> io::Result<Mapping> {
        refuse()
    }

    fn create_directory(&self, _path: &Path) -> io::Result<()> {
        refuse()
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>> {
        OsFiles.list(directory)
    }

    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        OsFiles.entry(path)
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        refuse()
    }

    fn remove(&self, _path: &Path) -> io::Result<()> {
        refuse()
    }

    fn remove_tree(&self, _path: &Path) -> io::Result<()> {
        refuse()
    }

    fn sync_directory(&self, _path: &Path) -> io::Result<()> {
        refuse()
    }

    fn usable_space(&self, path: &Path) -> io::Result<u64> {
        OsFiles.usable_space(path)
    }

    fn lock(&self, _path: &Path) -> io::Result<Option<Box<dyn FileLock>>> {
        refuse()
    }
}

impl File for ReadOnlyFile {
    fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.0.read_at(target, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    fn write_at(&self, _source: &[u8], _offset: u64) -> io::Result<usize> {
        refuse()
    }

    fn set_length(&self, _length: u64) -> io::Result<()> {
        refuse()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn modified(&self) -> io::Result<EpochNanos> {
        let metadata = self.0.metadata()?;
        Ok(EpochNanos(metadata.mtime().saturating_mul(1_000_000_000) + metadata.mtime_nsec()))
    }

    fn sync(&self, _sync: SyncKind) -> io::Result<()> {
        refuse()
    }
}
