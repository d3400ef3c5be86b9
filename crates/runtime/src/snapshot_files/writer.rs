//! [`Writer`]: makes changes of a folder durable, and finds those that others have made.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use super::disk::{self, Disk, Name, POLL_INTERVAL, RETRY_INTERVAL, Task, unless_missing};
use super::events::Content;
use crate::Nanos;
use crate::background::{Job, Outcome};
use crate::files::{File, Files, SyncKind};
use crate::point::is_bug_injected;

/// At most this many files share their syncs.
const BATCH_MAX: usize = 16;
/// The folder is listed again after this time, and a millisecond for each of its files.
const LISTING_INTERVAL: Nanos = Nanos::from_secs(2);
const TEMPORARY: &str = ".new";

/// Why files cannot be written.
#[derive(Clone, Debug)]
pub struct Failure {
    text: String,
    /// Whether the volume has no space.
    pub is_full: bool,
    /// A sync has failed. The process has to end, because a later sync would prove nothing.
    pub is_fatal: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

#[derive(Clone)]
pub(super) enum Change {
    /// A file that exists nowhere else on this machine once the log is purged.
    New(Arc<Content>),
    /// A file that was copied or mended, or a note.
    Copy(Arc<Content>),
    Remove,
}

impl Change {
    const fn content(&self) -> Option<&Arc<Content>> {
        match self {
            Self::New(content) | Self::Copy(content) => Some(content),
            Self::Remove => None,
        }
    }
}

/// How the folder differs from the listing before.
pub(super) struct Listing {
    all: Arc<Vec<Name>>,
    pub(super) added: Vec<(Name, u64)>,
    pub(super) removed: Vec<Name>,
}

/// A file gets its name only when its bytes are durable. So no file is ever torn, and a damaged one
/// stays until its replacement is durable.
enum Step {
    /// Nothing begins before this time.
    Idle(Nanos),
    Listing(Task<Listing>),
    Writing(Task<Vec<Arc<dyn File>>>),
    SyncingFiles,
    Renaming(Task<()>),
    SyncingFolder,
}

pub(super) struct Writer {
    disk: Disk,
    step: Step,
    /// A later change of a name replaces an earlier one.
    waiting: BTreeMap<Name, Change>,
    batch: Vec<(Name, Change)>,
    /// The last listing, and the files that were written since.
    listed: Option<Arc<Vec<Name>>>,
    written: Vec<Name>,
    next_listing: Nanos,
    /// How many of the changes are [`Change::New`].
    pub(super) new_count: usize,
    pub(super) failure: Option<Failure>,
}

impl Writer {
    pub(super) const fn new(disk: Disk, now: Nanos) -> Self {
        Self {
            disk,
            step: Step::Idle(now),
            waiting: BTreeMap::new(),
            batch: Vec::new(),
            listed: None,
            written: Vec::new(),
            next_listing: now,
            new_count: 0,
            failure: None,
        }
    }

    pub(super) const fn is_listed(&self) -> bool {
        self.listed.is_some()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.batch.is_empty()
    }

    pub(super) fn change(&mut self, name: Name, change: Change) {
        self.new_count += usize::from(matches!(change, Change::New(_)));
        let earlier = self.waiting.insert(name, change);
        self.new_count -= usize::from(matches!(earlier, Some(Change::New(_))));
    }

    /// The last change of this name, unless it is durable.
    pub(super) fn pending(&self, name: Name) -> Option<&Change> {
        let running = || self.batch.binary_search_by_key(&name, |it| it.0).ok();
        self.waiting.get(&name).or_else(|| running().map(|index| &self.batch[index].1))
    }

    pub(super) fn unwritten(&self, name: Name) -> Option<&Arc<Content>> {
        self.pending(name)?.content()
    }

    /// How many copied or mended files are not durable.
    pub(super) fn copy_count(&self) -> usize {
        let all = self.waiting.iter().chain(self.batch.iter().map(|(name, it)| (name, it)));
        all.filter(|it| matches!(it, (Name::Events(_), Change::Copy(_)))).count()
    }

    /// Returns when the next call is due.
    pub(super) fn poll(
        &mut self,
        now: Nanos,
        errors: &mut Vec<String>,
        (on_listing, on_durable): (&mut Option<Listing>, &mut Vec<(Name, Arc<Content>)>),
    ) -> Nanos {
        let error = match self.step(now, (on_listing, on_durable)) {
            Ok(due) => return due,
            Err(error) => error,
        };
        let text = format!("cannot write the feed to {}: {error}", self.disk.folder.display());
        let is_full =
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let is_fatal = matches!(self.step, Step::SyncingFiles | Step::SyncingFolder);
        errors.push(text.clone());
        self.failure = Some(Failure { text, is_full, is_fatal });
        for (name, change) in std::mem::take(&mut self.batch) {
            self.new_count -= usize::from(matches!(change, Change::New(_)));
            if !self.waiting.contains_key(&name) {
                self.change(name, change);
            }
        }
        let retry_at = if is_fatal { Nanos::MAX } else { now + RETRY_INTERVAL };
        self.step = Step::Idle(retry_at);
        retry_at
    }

    fn step(
        &mut self,
        now: Nanos,
        (on_listing, on_durable): (&mut Option<Listing>, &mut Vec<(Name, Arc<Content>)>),
    ) -> io::Result<Nanos> {
        match &self.step {
            Step::Idle(until) if now < *until => return Ok(*until),
            Step::Idle(_) if now >= self.next_listing || !self.is_listed() => self.list(now),
            Step::Idle(_) if self.waiting.is_empty() => return Ok(self.next_listing),
            Step::Idle(_) => self.write(),
            Step::Listing(task) => {
                if let Some(listing) = task.poll()? {
                    let pause = Nanos::from_millis(listing.all.len() as i64);
                    self.next_listing = now + LISTING_INTERVAL + pause;
                    self.written.clear();
                    self.failure.take_if(|_| self.waiting.is_empty());
                    (self.listed, self.step) = (Some(Arc::clone(&listing.all)), Step::Idle(now));
                    *on_listing = Some(listing);
                }
            }
            Step::Writing(task) => {
                if let Some(files) = task.poll()? {
                    self.sync(files, Vec::new(), Step::SyncingFiles);
                }
            }
            Step::SyncingFiles | Step::SyncingFolder if !is_synced(&mut self.disk)? => {
                return Ok(now + Nanos(5 * POLL_INTERVAL.0));
            }
            Step::SyncingFiles => self.rename(),
            Step::Renaming(task) => {
                if task.poll()?.is_some() {
                    let folders = self.disk.folder.ancestors().take(2).map(PathBuf::from).collect();
                    self.sync(Vec::new(), folders, Step::SyncingFolder);
                }
            }
            Step::SyncingFolder => {
                for (name, change) in self.batch.drain(..) {
                    self.new_count -= usize::from(matches!(change, Change::New(_)));
                    self.written.extend(change.content().map(|_| name));
                    on_durable.extend(change.content().map(|it| (name, Arc::clone(it))));
                }
                (self.failure, self.step) = (None, Step::Idle(now));
            }
        }
        Ok(now + POLL_INTERVAL)
    }

    fn list(&mut self, now: Nanos) {
        // A folder that cannot be listed must not keep the files from being written.
        self.next_listing = now + LISTING_INTERVAL;
        let (earlier, written) = (self.listed.clone(), self.written.clone());
        self.step = Step::Listing(self.disk.run(move |files, folder| {
            if earlier.is_none() {
                remove_temporaries(files, &folder)?;
            }
            let (earlier, mut added) = (earlier.unwrap_or_default(), disk::list(files, &folder)?);
            let all: Vec<Name> = added.iter().map(|it| it.0).collect();
            added.retain(|it| earlier.binary_search(&it.0).is_err());
            let known = earlier.iter().copied().chain(written);
            let removed = known.filter(|it| all.binary_search(it).is_err()).collect();
            Ok(Listing { all: Arc::new(all), added, removed })
        }));
    }

    /// All removals come first, because they make room.
    fn write(&mut self) {
        let mut count = 0;
        self.waiting.retain(|name, change| {
            count += usize::from(change.content().is_some());
            let is_taken = count <= BATCH_MAX || change.content().is_none();
            self.batch.extend(is_taken.then(|| (*name, change.clone())));
            !is_taken
        });
        let batch = self.to_do();
        self.step = Step::Writing(self.disk.run(move |files, folder| {
            for (name, _) in batch.iter().filter(|it| it.1.is_none()) {
                unless_missing(files.remove(&folder.join(name)))?;
            }
            files.create_directory(&folder)?;
            let new = batch.iter().filter_map(|(name, it)| Some((name, it.as_ref()?.bytes())));
            let path = |name: &String| folder.join(format!("{name}{TEMPORARY}"));
            let written = new.clone().map(|(name, bytes)| disk::create(files, &path(name), bytes));
            let result: io::Result<Vec<_>> = written.collect();
            result.inspect_err(|_| new.for_each(|it| drop(files.remove(&path(it.0)))))
        }));
    }

    fn rename(&mut self) {
        let batch = self.to_do();
        self.step = Step::Renaming(self.disk.run(move |files, folder| {
            batch.iter().filter(|it| it.1.is_some()).try_for_each(|(name, _)| {
                files.rename(&folder.join(format!("{name}{TEMPORARY}")), &folder.join(name))
            })
        }));
    }

    fn to_do(&self) -> Vec<(String, Option<Arc<Content>>)> {
        let is_skipped = |it: &Change| matches!(it, Change::New(_)) && is_bug_injected("feed-gap");
        let changes = self.batch.iter().filter(|it| !is_skipped(&it.1));
        changes.map(|(name, change)| (name.text(), change.content().cloned())).collect()
    }

    fn sync(&mut self, files: Vec<Arc<dyn File>>, directories: Vec<PathBuf>, next: Step) {
        self.disk.queue.submit(Job::Sync { files, sync: SyncKind::Data, directories });
        self.step = next;
    }
}

fn is_synced(disk: &mut Disk) -> io::Result<bool> {
    let mut result = Ok(false);
    disk.queue.poll(&mut |_, outcome| {
        result = if let Outcome::Failed(error) = outcome { Err(error) } else { Ok(true) };
    });
    result
}

/// Nothing has relied on these files: a replay or a copy brings their events again.
fn remove_temporaries(files: &dyn Files, folder: &Path) -> io::Result<()> {
    for entry in unless_missing(files.list(folder))?.unwrap_or_default() {
        if entry.name.strip_suffix(TEMPORARY).and_then(Name::parse).is_some() {
            drop(files.remove(&folder.join(entry.name)));
        }
    }
    Ok(())
}
