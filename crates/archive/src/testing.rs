//! A simulated disk with an archive's directory, for the unit tests of this crate.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::background::{Background, Outcome, Ticket};
use runtime::files::{
    Entry, File, FileLock, Files, Mapping, SyncKind, read_exact_at, write_all_at,
};
use runtime::ports::Ports;
use sim::{HostId, Image, Journal, ProcessId, World};
use wire::time::{EpochNanos, Nanos, Now};

/// The archive's directory in tests.
pub(crate) const DIRECTORY: &str = "/archive";

/// The disk of a simulated host, and a process that uses it.
pub(crate) struct Disk {
    world: std::cell::RefCell<World>,
    host: HostId,
    process: ProcessId,
    ports: Ports,
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self::with_seed(1)
    }

    pub(crate) fn with_seed(seed: u64) -> Self {
        let mut world = World::new(seed);
        let host = world.add_host("a", &[]);
        let disk = Self::start(world, host);
        disk.files().create_directory(Path::new(DIRECTORY)).unwrap();
        disk
    }

    /// A new disk, and a journal of all changes to the archive's directory.
    pub(crate) fn with_journal() -> (Self, Journal) {
        let mut world = World::new(1);
        let host = world.add_host("a", &[]);
        let journal = world.watch(host, Path::new(DIRECTORY));
        let disk = Self::start(world, host);
        disk.files().create_directory(Path::new(DIRECTORY)).unwrap();
        // Makes the archive's directory durable, so that a power cut never removes it.
        disk.files().sync_directory(Path::new("/")).unwrap();
        (disk, journal)
    }

    /// A disk with the files of an image.
    pub(crate) fn with_image(image: &Image) -> Self {
        let mut world = World::new(1);
        let host = world.add_host("a", &[]);
        world.load(host, image);
        Self::start(world, host)
    }

    /// Starts the process that uses the disk of `host`.
    fn start(mut world: World, host: HostId) -> Self {
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        Self { world: world.into(), host, process, ports }
    }

    pub(crate) fn ports(&self) -> &Ports {
        &self.ports
    }

    pub(crate) fn now(&self) -> Now {
        self.world.borrow().now(self.host)
    }

    /// Kills the process and starts another one on the same disk.
    pub(crate) fn kill(&mut self) {
        let mut world = self.world.borrow_mut();
        world.kill(self.process);
        self.process = world.spawn(self.host, |_| Vec::new());
        self.ports = world.ports(self.process);
    }

    /// Cuts the power, so that the disk may lose data that was not synced. Starts another process.
    pub(crate) fn cut_power(&mut self) {
        let mut world = self.world.borrow_mut();
        world.power_cut(self.host);
        self.process = world.spawn(self.host, |_| Vec::new());
        self.ports = world.ports(self.process);
    }

    pub(crate) fn files(&self) -> Arc<dyn Files> {
        self.ports.files.clone()
    }

    pub(crate) fn background(&self) -> Box<dyn Background> {
        self.ports.background()
    }

    /// Flips one bit in each of the next `count` reads.
    pub(crate) fn corrupt_reads(&self, count: u32) {
        self.world.borrow().disk_faults(self.host).corrupt_reads(count);
    }

    /// Runs the simulation for 10 s, so that all background jobs finish.
    pub(crate) fn run(&self) {
        self.world.borrow_mut().run_for(Nanos::from_secs(10));
    }

    /// Lets background jobs finish and returns their outcomes.
    pub(crate) fn outcomes(&self, background: &mut dyn Background) -> Vec<(Ticket, Outcome)> {
        self.run();
        let mut outcomes = Vec::new();
        background.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        outcomes
    }

    /// The content of a file in the archive's directory.
    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        let file = self.files().open(&Path::new(DIRECTORY).join(name)).unwrap();
        let mut bytes = vec![0; file.length().unwrap() as usize];
        read_exact_at(&*file, &mut bytes, 0).unwrap();
        bytes
    }

    /// Writes to a file in the archive's directory. Creates the file if necessary.
    pub(crate) fn write(&self, name: &str, offset: u64, bytes: &[u8]) {
        let path = Path::new(DIRECTORY).join(name);
        let files = self.files();
        let file = files.open(&path).or_else(|_| files.create(&path)).unwrap();
        write_all_at(&*file, bytes, offset).unwrap();
    }

    pub(crate) fn set_length(&self, name: &str, length: u64) {
        let file = self.files().open(&Path::new(DIRECTORY).join(name)).unwrap();
        file.set_length(length).unwrap();
    }

    /// Names of the files in the archive's directory.
    pub(crate) fn names(&self) -> Vec<String> {
        let entries = self.files().list(Path::new(DIRECTORY)).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// Lets a power cut keep or lose single sectors, not only whole pages.
    pub(crate) fn tear_blocks(&self) {
        self.world.borrow().disk_faults(self.host).tear_blocks(true);
    }

    /// Makes the next `count` syncs fail.
    pub(crate) fn fail_syncs(&self, count: u32) {
        self.world.borrow().disk_faults(self.host).fail_syncs(count);
    }

    /// Makes the next `count` writes fail.
    pub(crate) fn fail_writes(&self, count: u32) {
        self.world.borrow().disk_faults(self.host).fail_writes(count);
    }
}

/// Files of which one has a page that can be neither read nor partly written, until all of it is
/// written at once.
pub(crate) struct BadPage {
    files: Arc<dyn Files>,
    name: &'static str,
    offset: u64,
    is_bad: Arc<AtomicBool>,
}

struct BadFile {
    file: Arc<dyn File>,
    offset: u64,
    is_bad: Arc<AtomicBool>,
}

impl BadPage {
    pub(crate) fn new(files: Arc<dyn Files>, name: &'static str, offset: u64) -> Self {
        Self { files, name, offset, is_bad: Arc::new(true.into()) }
    }
}

/// Implements methods by calling those of a field.
macro_rules! delegate {
    ($field:ident: $($name:ident($($argument:ident: $Type:ty),*) -> $Result:ty;)*) => {
        $(fn $name(&self, $($argument: $Type),*) -> io::Result<$Result> {
            self.$field.$name($($argument),*)
        })*
    };
}

impl Files for BadPage {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let (file, is_bad) = (self.files.open(path)?, self.is_bad.clone());
        match path.ends_with(self.name) {
            true => Ok(Arc::new(BadFile { file, offset: self.offset, is_bad })),
            false => Ok(file),
        }
    }

    delegate! { files:
        create(path: &Path) -> Arc<dyn File>;
        map(path: &Path) -> Mapping;
        create_mapped(path: &Path, length: u64, allocate: bool) -> Mapping;
        create_directory(path: &Path) -> ();
        list(path: &Path) -> Vec<Entry>;
        entry(path: &Path) -> Option<Entry>;
        rename(from: &Path, to: &Path) -> ();
        remove(path: &Path) -> ();
        remove_tree(path: &Path) -> ();
        sync_directory(path: &Path) -> ();
        usable_space(path: &Path) -> u64;
        lock(path: &Path) -> Option<Box<dyn FileLock>>;
    }
}

impl BadFile {
    fn check(&self, offset: u64, length: usize) -> io::Result<()> {
        let is_touched = offset < self.offset + 4_096 && self.offset < offset + length as u64;
        match is_touched && self.is_bad.load(Ordering::Relaxed) {
            true => Err(io::Error::other("input/output error")),
            false => Ok(()),
        }
    }
}

impl File for BadFile {
    fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
        self.check(offset, target.len()).and_then(|()| self.file.read_at(target, offset))
    }

    fn write_at(&self, source: &[u8], offset: u64) -> io::Result<usize> {
        if offset <= self.offset && self.offset + 4_096 <= offset + source.len() as u64 {
            self.is_bad.store(false, Ordering::Relaxed);
        }
        self.check(offset, source.len()).and_then(|()| self.file.write_at(source, offset))
    }

    delegate! { file:
        set_length(length: u64) -> ();
        length() -> u64;
        modified() -> EpochNanos;
        sync(kind: SyncKind) -> ();
    }
}
