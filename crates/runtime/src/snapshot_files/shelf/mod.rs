//! [`Shelf`]: keeps the files of the tables on disk that snapshots name: adds, scrubs, repairs,
//! copies and deletes them (docs/internals/disk-tables.md).
//!
//! It changes its folder by one task at a time, so no deletion overtakes a copy.

mod fetch;
mod folder;

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use wire::cluster::files::{FilePiece, TableFile};

use super::disk::{Disk, POLL_INTERVAL, RETRY_INTERVAL};
use super::{Stored, Task, Wanted};
use crate::tables::{Version, lacks_descriptors};
use crate::{Nanos, Now, Ports, Work};
use fetch::Fetch;
use folder::NewFiles;
pub use folder::{check_table_file, copy_table_file};

/// The folder is listed this often, and a millisecond later for each file.
const SWEEP_INTERVAL: Nanos = Nanos::from_secs(2);
/// In bytes a second.
const SCRUB_RATE: i64 = 8 << 20;
const SCRUB_PAUSE_MIN: Nanos = Nanos::from_millis(50);

/// The folder with the files of one service.
pub struct Shelf {
    disk: Disk,
    /// Reads for others, which need not wait for a change.
    reader: Disk,
    /// The most urgent first.
    needed: Vec<TableFile>,
    /// All other files are deleted. `None` while it is not known what snapshots name.
    kept: Option<Arc<BTreeSet<TableFile>>>,
    /// The durable files; `None` until the folder is listed.
    present: Option<BTreeSet<TableFile>>,
    damaged: BTreeSet<TableFile>,
    /// Files that count as neither intact nor damaged until they are read.
    suspects: BTreeSet<TableFile>,
    /// The versions whose files are to be added.
    offered: Vec<Arc<dyn Version>>,
    fetch: Fetch,
    task: Option<Task<Done>>,
    next_task: Nanos,
    next_sweep: Nanos,
    next_scrub: (Nanos, TableFile),
    /// Why the last file could not be added.
    failure: Option<io::Error>,
    /// Whether the copy that a version had of a new file was damaged.
    has_damaged_version: bool,
    copied_count: u64,
}

/// The result of a task.
enum Done {
    Swept(BTreeSet<TableFile>),
    Checked(TableFile, io::Result<()>),
    Added(Vec<TableFile>, io::Result<()>),
    /// Without success, the copies of the sources are returned.
    Copied(TableFile, io::Result<Option<Vec<Vec<u8>>>>),
}

impl Shelf {
    /// It copies `lanes` files at a time. Touches no file yet.
    #[must_use]
    pub fn new(ports: &Ports, folder: PathBuf, lanes: usize, now: Now) -> Self {
        Self {
            disk: Disk::new(ports, folder.clone(), 0),
            reader: Disk::new(ports, folder, 0),
            needed: Vec::new(),
            kept: None,
            present: None,
            damaged: BTreeSet::new(),
            suspects: BTreeSet::new(),
            offered: Vec::new(),
            fetch: Fetch::new(lanes, now),
            task: None,
            next_task: now.mono,
            next_sweep: now.mono,
            next_scrub: (now.mono + SCRUB_PAUSE_MIN, TableFile::default()),
            failure: None,
            has_damaged_version: false,
            copied_count: 0,
        }
    }

    /// Adds the files of the `offered` versions, and copies those of the `needed` that still lack.
    /// With `also_kept`, deletes all files that none of the three names.
    pub fn want(
        &mut self,
        offered: Vec<Arc<dyn Version>>,
        needed: Vec<TableFile>,
        also_kept: Option<&[TableFile]>,
    ) {
        let named = offered.iter().flat_map(|it| &it.manifest().files).chain(&needed);
        let kept = also_kept.map(|it| Arc::new(named.chain(it).copied().collect()));
        if kept.is_some() && kept != self.kept {
            self.next_sweep = Nanos(i64::MIN);
        }
        // The last holder of a version deletes its files.
        let earlier = std::mem::replace(&mut self.offered, offered);
        if !earlier.is_empty() {
            self.reader.queue.run(Box::new(|| drop(earlier)));
        }
        (self.needed, self.kept) = (needed, kept);
        self.review();
    }

    /// Reads these files before they count again.
    pub fn suspect(&mut self, files: &[TableFile]) {
        self.suspects.extend(files);
    }

    /// The ids of the members to copy from.
    pub fn set_sources(&mut self, ids: &[i32]) {
        self.fetch.set_sources(ids);
    }

    /// Whether the file is durable, and not known to be damaged.
    #[must_use]
    pub fn has(&self, file: &TableFile) -> bool {
        self.present.is_some() && !self.lacks(file) && !self.suspects.contains(file)
    }

    /// Whether the file is known to be missing or damaged.
    #[must_use]
    pub fn lacks(&self, file: &TableFile) -> bool {
        self.present.as_ref().is_some_and(|it| !it.contains(file)) || self.damaged.contains(file)
    }

    /// Whether all sources have failed to give the file, more than once. They are asked again.
    #[must_use]
    pub fn is_lost(&self, file: &TableFile) -> bool {
        self.fetch.has_failed(file)
    }

    /// How many needed files it lacks.
    #[must_use]
    pub const fn lacking_count(&self) -> usize {
        self.fetch.lacking.len()
    }

    /// The length of these files.
    #[must_use]
    pub fn lacking_bytes(&self) -> u64 {
        self.fetch.lacking.iter().map(|it| it.length).sum()
    }

    /// How many files have come from other members.
    #[must_use]
    pub const fn copied_count(&self) -> u64 {
        self.copied_count
    }

    /// All its files.
    pub fn files(&self) -> impl Iterator<Item = &TableFile> {
        self.present.iter().flatten()
    }

    /// Whether no deletion is due or under way.
    #[must_use]
    pub fn is_swept(&self) -> bool {
        self.kept.is_some() && self.task.is_none() && self.next_sweep > Nanos(i64::MIN)
    }

    /// Whether a source is being asked.
    #[must_use]
    pub fn is_fetching(&self) -> bool {
        self.fetch.is_busy()
    }

    /// Why files cannot be written.
    #[must_use]
    pub const fn failure(&self) -> Option<&io::Error> {
        self.failure.as_ref()
    }

    /// Whether an offered version has turned out to be damaged since the last call.
    pub fn take_damaged_version(&mut self) -> bool {
        std::mem::take(&mut self.has_damaged_version)
    }

    /// The request that is to be sent now. Each lane needs a stream of its own for the answers.
    pub fn take_request(&mut self, lane: usize) -> Option<Wanted> {
        self.fetch.take_request(lane)
    }

    /// Takes a part of the answer.
    pub fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        self.fetch.on_piece(piece, now);
    }

    /// Reads a file for another member, unchecked.
    pub fn open(&mut self, file: TableFile) -> Task<Stored> {
        self.reader.run(move |files, folder| folder::read(files, &folder, file))
    }

    /// One pass. It has done work if the state of a file may have changed.
    pub fn poll(&mut self, now: Nanos, errors: &mut Vec<String>) -> Work {
        let result = self.task.as_ref().and_then(|it| it.poll().transpose());
        let done = usize::from(result.is_some()) + usize::from(self.fetch.poll(now));
        if let Some(result) = result {
            self.task = None;
            if let Err(error) = result.and_then(|it| self.on_done(it, errors)) {
                errors.push(format!("{}: {error}", self.disk.folder.display()));
                (self.next_task, self.failure) = (now + RETRY_INTERVAL, Some(error));
                // A deletion may make room.
                self.next_sweep = now;
            }
            self.review();
        }
        if self.task.is_none() && now >= self.next_task {
            self.task = self.begin_task(now);
        }
        let is_busy = self.task.is_some() || self.fetch.is_busy();
        Work::done(done).due(now + if is_busy { POLL_INTERVAL } else { SCRUB_PAUSE_MIN })
    }

    fn review(&mut self) {
        let offered = self.offered.iter().flat_map(|it| &it.manifest().files);
        let own: BTreeSet<_> =
            offered.clone().filter(|it| self.lacks(it) && !self.damaged.contains(it)).collect();
        let mut seen = BTreeSet::new();
        let is_wanted = |it: &TableFile| self.lacks(it) && !own.contains(it) && seen.insert(*it);
        let lacking: Vec<_> =
            self.needed.iter().chain(offered).copied().filter(is_wanted).collect();
        self.failure.take_if(|_| own.is_empty() && lacking.is_empty());
        self.fetch.want(lacking);
    }

    /// A version usually shares a damaged file with the shelf, so a copy is tried first.
    fn is_addable(&self, file: &TableFile) -> bool {
        self.lacks(file) && (!self.damaged.contains(file) || self.is_lost(file))
    }

    fn new_files(&self) -> NewFiles {
        let mut new = NewFiles::new();
        for version in &self.offered {
            let files = version.manifest().files.iter().enumerate();
            for (index, file) in files.filter(|it| self.is_addable(it.1)) {
                new.entry(*file).or_insert_with(|| (Arc::clone(version), index));
            }
        }
        new
    }

    fn on_done(&mut self, done: Done, errors: &mut Vec<String>) -> io::Result<()> {
        let present = self.present.get_or_insert_default();
        match done {
            Done::Swept(files) => {
                self.damaged.retain(|it| files.contains(it));
                *present = files;
            }
            Done::Checked(file, result) => {
                if result.as_ref().is_err_and(lacks_descriptors) {
                    return result;
                }
                self.suspects.remove(&file);
                match result {
                    Ok(()) => drop(self.damaged.remove(&file)),
                    Err(it) if it.kind() == io::ErrorKind::NotFound => drop(present.remove(&file)),
                    Err(error) if self.damaged.insert(file) => {
                        let path = self.disk.folder.join(file.name());
                        errors.push(format!("{} is damaged: {error}", path.display()));
                    }
                    Err(_) => {}
                }
            }
            Done::Added(files, result) => {
                let kind = result.as_ref().err().map(io::Error::kind);
                self.has_damaged_version = kind == Some(io::ErrorKind::InvalidData);
                result?;
                self.damaged.retain(|it| !files.contains(it));
                present.extend(files);
            }
            Done::Copied(_, Ok(Some(copies))) => self.fetch.on_unfit(copies),
            Done::Copied(file, result) => {
                self.fetch.end();
                result?;
                present.insert(file);
                self.damaged.remove(&file);
                (self.copied_count, self.failure) = (self.copied_count + 1, None);
            }
        }
        Ok(())
    }

    fn begin_task(&mut self, now: Nanos) -> Option<Task<Done>> {
        // A snapshot may be waiting for new files, and all clients with it. They are only links, so
        // they need not wait for a deletion unless the disk has refused them.
        let new = self.new_files();
        if now >= self.next_sweep && (new.is_empty() || self.failure.is_some()) {
            return Some(self.sweep(now));
        }
        let present = self.present.as_ref()?;
        self.suspects.retain(|it| present.contains(it));
        if let Some(&file) = self.suspects.first() {
            return Some(self.check(file, false));
        }
        if let Some((file, copies)) = self.fetch.take_copies() {
            return Some(self.disk.change(move |files, folder| {
                Ok(Done::Copied(file, folder::put_together(files, &folder, file, copies)))
            }));
        }
        if !new.is_empty() {
            return Some(self.disk.change(move |files, folder| {
                Ok(Done::Added(new.keys().copied().collect(), folder::add(files, &folder, &new)))
            }));
        }
        let (due, last) = self.next_scrub;
        let mut later = present.range((Bound::Excluded(last), Bound::Unbounded)).chain(present);
        let file = *later.next().filter(|_| now >= due)?;
        let pause = Nanos::from_millis(file.length.cast_signed() * 1_000 / SCRUB_RATE);
        self.next_scrub = (now + pause.max(SCRUB_PAUSE_MIN), file);
        Some(self.check(file, true))
    }

    fn sweep(&mut self, now: Nanos) -> Task<Done> {
        let kept = self.kept.clone();
        if let Some((present, kept)) = self.present.as_mut().zip(kept.as_ref()) {
            present.retain(|it| kept.contains(it));
        }
        let known = self.present.clone();
        let count = known.as_ref().map_or(0, BTreeSet::len);
        self.next_sweep = now + SWEEP_INTERVAL + Nanos::from_millis(count as i64);
        self.disk.change(move |files, folder| {
            folder::sweep(files, &folder, kept.as_deref(), known.as_ref()).map(Done::Swept)
        })
    }

    fn check(&mut self, file: TableFile, is_scrub: bool) -> Task<Done> {
        self.disk.run(move |files, folder| {
            Ok(Done::Checked(file, folder::check(files, &folder, file, is_scrub)))
        })
    }
}
