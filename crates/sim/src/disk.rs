//! Simulated files. Each host has one [`Store`], which outlives the processes on the host.
//!
//! A path refers to an inode. Open files and mappings keep an inode alive after its path was
//! removed. All mappings of an inode share one region, through which clients and drivers
//! communicate. Space is limited, and tests can make reads, writes and syncs fail.
//!
//! Files below `/dev/shm` represent shared memory. Their space and faults are separate from those
//! of the disk, and a power cut removes them.

mod open_file;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{io, iter};

use runtime::files::{Entry, File, FileLock, Files, Mapping};
use runtime::random::Rng;
use runtime::tables::{Engine, Folders};

use crate::crash::Image;
use crate::disk_faults::DiskFaults;
use crate::inode::Inode;
use crate::journal::{Event, Journal};
use crate::lock;
use crate::world::ProcessId;
use open_file::{SimBacking, SimFile};

/// What a path refers to.
#[derive(Clone)]
enum Node {
    Directory,
    File(Arc<Inode>),
}

impl Node {
    fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    /// Whether both are directories, or the same file.
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Directory, Self::Directory) => true,
            (Self::File(one), Self::File(two)) => Arc::ptr_eq(one, two),
            _ => false,
        }
    }
}

/// What each path refers to.
type PathTable = BTreeMap<PathBuf, Node>;

/// The directory whose files represent shared memory.
pub(crate) const SHARED_MEMORY_DIRECTORY: &str = "/dev/shm";

/// The files of one host.
#[derive(Default)]
pub(crate) struct Store {
    faults: Arc<DiskFaults>,
    /// Space and faults of the files below `/dev/shm`.
    memory: Arc<DiskFaults>,
    /// The paths as processes see them.
    paths: Mutex<PathTable>,
    /// The durable paths: what each directory contained at its last sync.
    durable: Mutex<PathTable>,
    /// Records the changes of files, once a test has called [`World::watch`](crate::World::watch).
    journal: Mutex<Option<Journal>>,
    /// The locked inodes, each with the process that holds the lock.
    locks: Mutex<Vec<(ProcessId, Arc<Inode>)>>,
    /// Number of boots after the first. A new boot begins at each power cut, and whenever `load`
    /// replaces all files.
    reboot_count: AtomicU64,
}

impl Store {
    pub(crate) fn faults(&self) -> &DiskFaults {
        &self.faults
    }

    pub(crate) fn memory_faults(&self) -> &DiskFaults {
        &self.memory
    }

    fn faults_of(&self, path: &Path) -> &Arc<DiskFaults> {
        if path.starts_with(SHARED_MEMORY_DIRECTORY) { &self.memory } else { &self.faults }
    }

    /// Releases the locks of a process that has ended.
    pub(crate) fn unlock_all(&self, process: ProcessId) {
        lock(&self.locks).retain(|(holder, _)| *holder != process);
    }

    pub(crate) fn watch(&self, journal: Journal) {
        *lock(&self.journal) = Some(journal);
    }

    /// Adds an event at `path` to the journal, if the journal covers that path.
    fn log_event(&self, path: &Path, event: impl FnOnce() -> Event) {
        if let Some(journal) = lock(&self.journal).as_ref().filter(|it| it.covers(path)) {
            journal.push(event());
        }
    }

    /// Replaces all files by those of an image, and makes them durable.
    pub(crate) fn load(&self, image: &Image) {
        self.reboot_count.fetch_add(1, Ordering::Relaxed);
        let mut loaded = PathTable::new();
        for path in &image.directories {
            loaded.insert(path.clone(), Node::Directory);
        }
        for (path, bytes) in &image.files {
            let modified = image.modified.get(path).copied().unwrap_or_default();
            let inode = Inode::with_content(Arc::clone(self.faults_of(path)), bytes, modified);
            loaded.insert(path.clone(), Node::File(Arc::new(inode)));
        }
        *lock(&self.durable) = loaded.clone();
        *lock(&self.paths) = loaded;
    }

    /// All files with their current content, whether it was synced or not.
    pub(crate) fn image(&self) -> Image {
        let mut image = Image::default();
        for (path, node) in lock(&self.paths).iter() {
            match node {
                Node::Directory => drop(image.directories.insert(path.clone())),
                Node::File(inode) => {
                    image.files.insert(path.clone(), inode.bytes());
                    image.modified.insert(path.clone(), inode.modified());
                }
            }
        }
        image
    }

    /// Keeps all synced changes to the disk, and a random part of the changes that were not synced.
    /// Removes all files in shared memory. No process may be running on the host. `append_rng`
    /// decides about bytes that were appended to the last durable block of a file, and `rng` about
    /// everything else: see [`Inode::power_cut`].
    pub(crate) fn power_cut(&self, rng: &mut Rng, append_rng: &mut Rng) {
        self.reboot_count.fetch_add(1, Ordering::Relaxed);
        let mut paths = lock(&self.paths);
        let mut durable = lock(&self.durable);
        let mut remaining = durable.clone();
        // Decides first which new paths are kept. The old path of a renamed file may be removed
        // only if its new path is kept, so that the file stays at one of the two.
        for (path, node) in paths.iter() {
            let is_new = !durable.get(path).is_some_and(|old| old.is_same(node));
            if is_new && check_parent(&remaining, path).is_ok() && rng.chance(0.5) {
                remaining.insert(path.clone(), node.clone());
            }
        }
        for (path, node) in durable.iter().filter(|(path, _)| !paths.contains_key(*path)) {
            let renamed = paths.iter().find(|(_, new)| new.is_file() && new.is_same(node));
            let can_be_removed =
                renamed.is_none_or(|(new, _)| remaining.get(new).is_some_and(|n| n.is_same(node)));
            if can_be_removed && rng.chance(0.5) {
                remaining.retain(|other, _| !other.starts_with(path));
            }
        }
        for node in remaining.values() {
            if let Node::File(inode) = node {
                inode.power_cut(rng, append_rng);
            }
        }
        remaining.retain(|path, _| !path.starts_with(SHARED_MEMORY_DIRECTORY));
        *durable = remaining.clone();
        *paths = remaining;
    }

    /// Makes everything durable, even if the disk has ignored the syncs.
    pub(crate) fn make_all_durable(&self) {
        let paths = lock(&self.paths);
        for node in paths.values() {
            if let Node::File(inode) = node {
                inode.make_all_durable();
            }
        }
        *lock(&self.durable) = paths.clone();
    }

    /// Replaces the files below `root` by those that the image has there, and makes them durable.
    pub(crate) fn restore(&self, root: &Path, image: &Image) {
        let is_outside_root = |path: &PathBuf| !path.starts_with(root);
        let mut paths = lock(&self.paths);
        let mut durable = lock(&self.durable);
        paths.retain(|path, _| is_outside_root(path));
        durable.retain(|path, _| is_outside_root(path));
        for path in image.directories.iter().filter(|path| !is_outside_root(path)) {
            paths.insert(path.clone(), Node::Directory);
            durable.insert(path.clone(), Node::Directory);
        }
        for (path, bytes) in image.files.iter().filter(|(path, _)| !is_outside_root(path)) {
            let modified = image.modified.get(path).copied().unwrap_or_default();
            let inode = Inode::with_content(Arc::clone(self.faults_of(path)), bytes, modified);
            let inode = Arc::new(inode);
            paths.insert(path.clone(), Node::File(Arc::clone(&inode)));
            durable.insert(path.clone(), Node::File(inode));
        }
    }

    pub(crate) fn damage(&self, path: &Path, offset: usize, bytes: &[u8]) {
        if let Some(Node::File(inode)) = lock(&self.paths).get(path) {
            inode.damage(offset, bytes);
        }
    }

    pub(crate) fn durable_bytes(&self, path: &Path) -> Option<Vec<u8>> {
        match lock(&self.durable).get(path)? {
            Node::File(inode) => Some(inode.durable_bytes()),
            Node::Directory => None,
        }
    }

    /// Flips one bit in one of the files that `is_candidate` selects. Never changes a zero byte,
    /// because most zero bytes are unused space. Returns the path of the file and the offset of the
    /// byte, or `None` if these files contain only zeros.
    pub(crate) fn corrupt_file(
        &self,
        rng: &mut Rng,
        is_candidate: impl Fn(&Path) -> bool,
    ) -> Option<(PathBuf, u64)> {
        let paths = lock(&self.paths);
        let mut candidates: Vec<_> = paths
            .iter()
            .filter(|(path, _)| is_candidate(path))
            .filter_map(|(path, node)| match node {
                Node::File(inode) => Some((path, inode)),
                Node::Directory => None,
            })
            .collect();
        rng.shuffle(&mut candidates);
        candidates.iter().find_map(|(path, inode)| Some(((*path).clone(), inode.corrupt(rng)?)))
    }

    /// The disk refuses to let a file grow beyond 256 MiB. After such a refusal, this method
    /// returns the path of the longest file, and the refused length. The disk does not record which
    /// file it refused, but it was probably the longest one. Only a bug makes a file so long: see
    /// [`LENGTH_MAX`](crate::disk_faults::LENGTH_MAX).
    pub(crate) fn overgrown(&self) -> Option<(PathBuf, u64)> {
        let refused = Some(self.faults.overgrown()).filter(|&length| length > 0)?;
        let paths = lock(&self.paths);
        let files = paths.iter().filter_map(|(path, node)| match node {
            Node::File(inode) => Some((inode.length(), path)),
            Node::Directory => None,
        });
        Some((files.max()?.1.clone(), refused))
    }

    fn sync_directory(&self, directory: &Path) {
        let paths = lock(&self.paths);
        let mut durable = lock(&self.durable);
        let is_inside = |path: &Path| path.parent() == Some(directory);
        let is_removed = |path: &Path| is_inside(path) && !paths.contains_key(path);
        // Most entries are unchanged. One walk through both tables finds them without a search.
        let (mut removed, mut changed) = (Vec::new(), Vec::new());
        let mut old = below(&durable, directory).peekable();
        for (path, node) in below(&paths, directory) {
            removed.extend(iter::from_fn(|| old.next_if(|it| it.0 < path)).map(|it| it.0.clone()));
            let is_kept = old.next_if(|it| it.0 == path).is_some_and(|it| it.1.is_same(node));
            if !is_kept && is_inside(path) {
                changed.push((path.clone(), node.clone()));
            }
        }
        removed.extend(old.map(|it| it.0.clone()));
        // The content of a removed directory is lost with it.
        for path in removed.iter().filter(|path| path.ancestors().any(is_removed)) {
            durable.remove(path);
        }
        durable.extend(changed);
        // The journal also gets syncs of directories above its root, because one of these
        // directories contains the entry of the root.
        let path = directory.to_owned();
        if let Some(journal) =
            lock(&self.journal).as_ref().filter(|it| it.is_affected_by_sync_of(directory))
        {
            journal.push(Event::SyncedDirectory { path });
        }
    }

    fn file(&self, path: &Path) -> io::Result<Arc<Inode>> {
        match lock(&self.paths).get(path) {
            Some(Node::File(inode)) => Ok(Arc::clone(inode)),
            Some(Node::Directory) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn create(&self, path: &Path) -> io::Result<Arc<Inode>> {
        let mut paths = lock(&self.paths);
        if paths.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        check_parent(&paths, path)?;
        let inode = Arc::new(Inode::new(Arc::clone(self.faults_of(path))));
        paths.insert(path.to_owned(), Node::File(Arc::clone(&inode)));
        if let Some(journal) = lock(&self.journal).as_ref().filter(|it| it.covers(path)) {
            let file = journal.register(path, &inode);
            inode.watch(journal.clone(), file);
        }
        Ok(inode)
    }
}

/// A directory and all that lies below it.
fn below<'a>(
    paths: &'a PathTable,
    directory: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a Node)> {
    paths.range(directory.to_owned()..).take_while(move |(path, _)| path.starts_with(directory))
}

/// Returns an error if the parent of `path` is not an existing directory. The root directory always
/// exists.
fn check_parent(paths: &PathTable, path: &Path) -> io::Result<()> {
    check_directory(paths, path.parent().ok_or(io::ErrorKind::InvalidInput)?)
}

fn check_directory(paths: &PathTable, path: &Path) -> io::Result<()> {
    match paths.get(path) {
        Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
        None if path.parent().is_some() => Err(io::ErrorKind::NotFound.into()),
        _ => Ok(()),
    }
}

/// Files that all hosts have, outside their disks.
pub(crate) type Mounts = Arc<Mutex<BTreeMap<PathBuf, Vec<u8>>>>;

/// The files of a host, as one process uses them.
#[derive(Clone)]
pub(crate) struct SimFiles {
    store: Arc<Store>,
    process: ProcessId,
    alive: Arc<AtomicBool>,
    /// Whether the process only observes the host for a test. Faults do not affect its reads.
    is_observer: bool,
    mounts: Mounts,
}

impl SimFiles {
    pub(crate) fn new(
        store: Arc<Store>,
        process: ProcessId,
        alive: Arc<AtomicBool>,
        is_observer: bool,
        mounts: Mounts,
    ) -> Self {
        Self { store, process, alive, is_observer, mounts }
    }

    /// Returns an error once the process has ended. Its destructors can then no longer change
    /// files.
    fn check_alive(&self) -> io::Result<()> {
        check_alive(&self.alive)
    }

    fn opened(&self, inode: Arc<Inode>) -> Arc<dyn File> {
        let (alive, is_observer) = (Arc::clone(&self.alive), self.is_observer);
        Arc::new(SimFile { inode, alive, is_observer })
    }
}

fn check_alive(alive: &AtomicBool) -> io::Result<()> {
    if alive.load(Ordering::Relaxed) {
        Ok(())
    } else {
        Err(io::Error::other("the process has ended"))
    }
}

impl Files for SimFiles {
    fn table_engine(&self, folders: Folders, _: u64) -> Option<Arc<dyn Engine>> {
        let (files, reads) = (Arc::new(self.clone()), Arc::default());
        Some(Arc::new(crate::tables::SimEngine { files, shelf: folders.shelf, reads }))
    }

    fn read_start(&self, path: &Path, length_max: u64) -> io::Result<Vec<u8>> {
        let mounted = lock(&self.mounts).get(path).cloned();
        mounted.map_or_else(|| runtime::files::read_start(&*self.open(path)?, length_max), Ok)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.check_alive()?;
        Ok(self.opened(self.store.file(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.check_alive()?;
        Ok(self.opened(self.store.create(path)?))
    }

    fn map(&self, path: &Path) -> io::Result<Mapping> {
        self.check_alive()?;
        let inode = self.store.file(path)?;
        let region = inode.map()?;
        Ok(Mapping::new(region, Arc::new(SimBacking(inode))))
    }

    fn create_mapped(&self, path: &Path, length: u64, _allocate: bool) -> io::Result<Mapping> {
        self.check_alive()?;
        let inode = self.store.create(path)?;
        match inode.create_mapped(length) {
            Ok(region) => Ok(Mapping::new(region, Arc::new(SimBacking(inode)))),
            Err(error) => {
                lock(&self.store.paths).remove(path);
                self.store.log_event(path, || Event::Removed { path: path.to_owned() });
                Err(error)
            }
        }
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.check_alive()?;
        let mut missing = Vec::new();
        let mut paths = lock(&self.store.paths);
        for ancestor in path.ancestors().filter(|ancestor| ancestor.parent().is_some()) {
            match paths.get(ancestor) {
                Some(Node::Directory) => {}
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => missing.push(ancestor),
            }
        }
        for path in missing.into_iter().rev() {
            paths.insert(path.to_owned(), Node::Directory);
            self.store.log_event(path, || Event::CreatedDirectory { path: path.to_owned() });
        }
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<Entry>> {
        let paths = lock(&self.store.paths);
        check_directory(&paths, directory)?;
        Ok(below(&paths, directory)
            .filter(|(path, _)| path.parent() == Some(directory))
            .filter_map(|(path, node)| entry_of(path, node))
            .collect())
    }

    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        let paths = lock(&self.store.paths);
        Ok(paths.get(path).and_then(|node| entry_of(path, node)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_alive()?;
        let mut paths = lock(&self.store.paths);
        match paths.get(from) {
            Some(Node::File(_)) => {}
            Some(Node::Directory) => return Err(io::ErrorKind::IsADirectory.into()),
            None => return Err(io::ErrorKind::NotFound.into()),
        }
        check_parent(&paths, to)?;
        if matches!(paths.get(to), Some(Node::Directory)) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        if let Some(node) = paths.remove(from) {
            paths.insert(to.to_owned(), node);
            let (from, to) = (from.to_owned(), to.to_owned());
            self.store.log_event(&from.clone(), || Event::Renamed { from, to });
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.check_alive()?;
        let mut paths = lock(&self.store.paths);
        match paths.get(path) {
            Some(Node::File(_)) => {
                self.store.faults_of(path).on_remove()?;
                paths.remove(path);
                self.store.log_event(path, || Event::Removed { path: path.to_owned() });
                Ok(())
            }
            Some(Node::Directory) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        self.check_alive()?;
        lock(&self.store.paths).retain(|other, _| !other.starts_with(path));
        self.store.log_event(path, || Event::Removed { path: path.to_owned() });
        Ok(())
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.check_alive()?;
        check_directory(&lock(&self.store.paths), path)?;
        if self.store.faults_of(path).on_sync()? {
            self.store.sync_directory(path);
        }
        Ok(())
    }

    fn usable_space(&self, path: &Path) -> io::Result<u64> {
        Ok(self.store.faults_of(path).usable())
    }

    fn memory_capacity(&self, path: &Path) -> Option<u64> {
        path.starts_with(SHARED_MEMORY_DIRECTORY).then(|| self.store.memory.space())
    }

    fn boot_id(&self) -> Option<u64> {
        Some(self.store.reboot_count.load(Ordering::Relaxed) + 1)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn FileLock>>> {
        self.check_alive()?;
        let inode = match self.store.file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.store.create(path)?,
            result => result?,
        };
        let mut locks = lock(&self.store.locks);
        if locks.iter().any(|(_, locked)| Arc::ptr_eq(locked, &inode)) {
            return Ok(None);
        }
        locks.push((self.process, Arc::clone(&inode)));
        drop(locks);
        let store = Arc::clone(&self.store);
        Ok(Some(Box::new(SimLock { store, process: self.process, inode })))
    }
}

fn entry_of(path: &Path, node: &Node) -> Option<Entry> {
    let name = path.file_name()?.to_str()?.to_owned();
    Some(match node {
        Node::Directory => Entry { name, is_directory: true, length: 0 },
        Node::File(inode) => Entry { name, is_directory: false, length: inode.length() },
    })
}

struct SimLock {
    store: Arc<Store>,
    process: ProcessId,
    inode: Arc<Inode>,
}

impl FileLock for SimLock {}

impl Drop for SimLock {
    /// Releases the lock only if this process still holds it. If the process was killed, the kill
    /// has released the lock, and another process may hold it now.
    fn drop(&mut self) {
        lock(&self.store.locks)
            .retain(|(holder, inode)| *holder != self.process || !Arc::ptr_eq(inode, &self.inode));
    }
}
