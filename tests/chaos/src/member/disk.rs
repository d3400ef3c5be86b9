//! Files whose syncs can be slow or hang, whichever thread calls them. All other calls are passed
//! on at once, as the page cache serves them while a disk stalls.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use runtime::Nanos;
use runtime::files::{Backing, Entry, File, FileLock, Files, Mapping, SyncKind};
use wire::time::EpochNanos;

use super::Delay;

/// A file system, a file or a mapping whose syncs are delayed.
pub(super) struct Delayed<T> {
    inner: T,
    delay: Delay,
}

pub(super) type DelayedFiles = Delayed<Arc<dyn Files>>;

impl DelayedFiles {
    pub(super) fn new(inner: Arc<dyn Files>, delay: Delay) -> Self {
        Self { inner, delay }
    }

    fn delay_file(&self, inner: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Delayed { inner, delay: self.delay.clone() })
    }

    fn delay_mapping(&self, inner: Mapping) -> Mapping {
        let region = Arc::clone(inner.region());
        Mapping::new(region, Arc::new(Delayed { inner, delay: self.delay.clone() }))
    }
}

/// Implements methods by calling those of the field `inner`.
macro_rules! pass_on {
    ($(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self, $($argument: $type),*) $(-> $result)? {
            self.inner.$name($($argument),*)
        })*
    };
}

impl Files for DelayedFiles {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.delay_file(self.inner.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.delay_file(self.inner.create(path)?))
    }

    fn map(&self, path: &Path) -> io::Result<Mapping> {
        Ok(self.delay_mapping(self.inner.map(path)?))
    }

    fn create_mapped(&self, path: &Path, length: u64, allocate: bool) -> io::Result<Mapping> {
        Ok(self.delay_mapping(self.inner.create_mapped(path, length, allocate)?))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.delay.wait();
        self.inner.sync_directory(path)
    }

    pass_on! {
        fn reserve_range(path: &Path, range: Range<u64>) -> io::Result<()>;
        fn create_directory(path: &Path) -> io::Result<()>;
        fn list(directory: &Path) -> io::Result<Vec<Entry>>;
        fn entry(path: &Path) -> io::Result<Option<Entry>>;
        fn rename(from: &Path, to: &Path) -> io::Result<()>;
        fn remove(path: &Path) -> io::Result<()>;
        fn remove_tree(path: &Path) -> io::Result<()>;
        fn is_noted_durable(directory: &Path) -> bool;
        fn note_durable(directory: &Path);
        fn usable_space(path: &Path) -> io::Result<u64>;
        fn memory_capacity(path: &Path) -> Option<u64>;
        fn has_large_folios(directory: &Path) -> bool;
        fn io_time() -> Nanos;
        fn boot_id() -> Option<u64>;
        fn pause(span: Nanos) -> bool;
        fn lock(path: &Path) -> io::Result<Option<Box<dyn FileLock>>>;
    }
}

impl File for Delayed<Arc<dyn File>> {
    fn sync(&self, sync: SyncKind) -> io::Result<()> {
        self.delay.wait();
        self.inner.sync(sync)
    }

    pass_on! {
        fn read_at(target: &mut [u8], offset: u64) -> io::Result<usize>;
        fn write_at(source: &[u8], offset: u64) -> io::Result<usize>;
        fn set_length(length: u64) -> io::Result<()>;
        fn reserve(length: u64) -> io::Result<()>;
        fn length() -> io::Result<u64>;
        fn modified() -> io::Result<EpochNanos>;
        fn begin_writing(range: Range<u64>);
        fn uncache(range: Range<u64>);
        fn is_hole(range: Range<u64>) -> bool;
    }
}

impl Backing for Delayed<Mapping> {
    fn sync(&self, range: Range<usize>) -> io::Result<()> {
        self.delay.wait();
        self.inner.sync(range)
    }

    pass_on! {
        fn reserve(range: Range<u64>) -> io::Result<()>;
        fn release(range: Range<u64>) -> io::Result<()>;
    }
}
