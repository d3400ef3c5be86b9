//! [`Store`]: the complete chunks of a feed, in files and in a cache.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use runtime::files::File;
use runtime::point::is_bug_injected;
use runtime::{Nanos, Ports, Work};

use super::disk::{Disk, Span, Task};
use super::index::Index;
use super::tail::Chunk;

const CACHED_MAX: usize = 16;
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
const RETRY_INTERVAL: Nanos = Nanos::from_millis(500);
/// A file counts as missing after this many failed reads in a row.
const ATTEMPTS_MAX: u32 = 3;

enum Writing {
    /// Nothing begins before this time.
    Idle(Nanos),
    Listing(Task<Vec<Span>>),
    /// With how many obsolete files and unwritten chunks the task has begun.
    Files(Task<Vec<Arc<dyn File>>>, (usize, usize)),
    Sync((usize, usize)),
}

pub(super) struct Store {
    pub(super) index: Index,
    pub(super) is_listed: bool,
    /// Whether the gaps of the index may be out of date.
    pub(super) needs_review: bool,
    /// Chunks stay here until their files are durable.
    pub(super) unwritten: VecDeque<Arc<Chunk>>,
    /// Why the last attempt to write them has failed.
    pub(super) failure: Option<String>,
    /// That ends the member, as with all its files: a later sync would prove nothing.
    pub(super) has_failed_sync: bool,
    writer: Disk,
    writing: Writing,
    /// A queue of its own, so that no consumer delays a write.
    reader: Disk,
    /// The rate of the feed.
    bytes_per_second: i64,
    reading: Option<(Span, Task<Chunk>)>,
    /// The most recently used last.
    cache: VecDeque<Arc<Chunk>>,
    /// Files that an earlier process has written, or that could not be read, with the number of
    /// failed attempts. They are read in turn, so that damage is repaired before it matters.
    unchecked: BTreeMap<i64, u32>,
    next_check: Nanos,
    /// Files that count as missing because the disk fails to read them. They are tried again, and
    /// are not lost: each may be the only copy.
    pub(super) unreadable: VecDeque<Span>,
}

impl Store {
    pub(super) fn new(
        ports: &Ports,
        directory: PathBuf,
        bytes_per_second: i64,
        now: Nanos,
    ) -> Self {
        Self {
            index: Index::default(),
            is_listed: false,
            needs_review: true,
            unwritten: VecDeque::new(),
            failure: None,
            has_failed_sync: false,
            writer: Disk::new(ports, directory.clone()),
            writing: Writing::Idle(now),
            reader: Disk::new(ports, directory),
            bytes_per_second,
            reading: None,
            cache: VecDeque::new(),
            unchecked: BTreeMap::new(),
            next_check: now,
            unreadable: VecDeque::new(),
        }
    }

    pub(super) fn add(&mut self, chunk: Chunk) {
        self.index.insert(Span::of(&chunk));
        self.unchecked.remove(&chunk.last.number);
        self.unreadable.retain(|span| span.last != chunk.last);
        self.unwritten.push_back(Arc::new(chunk));
    }

    /// `None` until the file is read.
    pub(super) fn load(&mut self, span: Span) -> Option<&Chunk> {
        if let Some(index) = self.cache.iter().position(|it| it.last == span.last) {
            let chunk = self.cache.remove(index);
            self.cache.extend(chunk);
            return self.cache.back().map(Arc::as_ref);
        }
        let unwritten = self.unwritten.iter().find(|it| it.last == span.last);
        let has_failed = self.unchecked.get(&span.last.number).is_some_and(|count| *count > 0);
        if unwritten.is_none() && self.reading.is_none() && !has_failed {
            self.reading = Some((span, self.reader.read(span, self.bytes_per_second)));
        }
        unwritten.map(Arc::as_ref)
    }

    pub(super) fn poll(&mut self, now: Nanos, errors: &mut Vec<String>) -> Work {
        let due = self.write(now).unwrap_or_else(|error| {
            let directory = self.writer.directory.display();
            self.failure = Some(format!("cannot write the feed to {directory}: {error}"));
            errors.extend(self.failure.clone());
            self.writing = Writing::Idle(now + RETRY_INTERVAL);
            now + RETRY_INTERVAL
        });
        self.read(now, errors);
        Work::NONE.due(due)
    }

    /// Returns when the next call is due.
    fn write(&mut self, now: Nanos) -> io::Result<Nanos> {
        let counts = (self.index.obsolete.len(), self.unwritten.len());
        match &self.writing {
            Writing::Idle(until) if now < *until => return Ok(*until),
            Writing::Idle(_) if !self.is_listed => {
                self.writing = Writing::Listing(self.writer.list())
            }
            Writing::Idle(_) if counts == (0, 0) => return Ok(Nanos::MAX),
            Writing::Idle(_) => {
                let is_kept = |it: &&Arc<Chunk>| self.index.files.contains_key(&it.last.number);
                let new = self
                    .unwritten
                    .iter()
                    .filter(is_kept)
                    .filter(|_| !is_bug_injected("feed-gap"))
                    .cloned()
                    .collect();
                self.writing =
                    Writing::Files(self.writer.write(self.index.obsolete.clone(), new), counts);
            }
            Writing::Listing(task) => {
                if let Some(spans) = task.poll()? {
                    self.unchecked.extend(spans.iter().map(|span| (span.last.number, 0)));
                    spans.into_iter().for_each(|span| self.index.insert(span));
                    (self.is_listed, self.failure, self.writing) = (true, None, Writing::Idle(now));
                }
            }
            &Writing::Files(ref task, counts) => {
                if let Some(files) = task.poll()? {
                    self.writer.sync(files);
                    self.writing = Writing::Sync(counts);
                }
            }
            &Writing::Sync((removed, written)) => {
                if !self.writer.is_synced().inspect_err(|_| self.has_failed_sync = true)? {
                    return Ok(now + Nanos(10 * POLL_INTERVAL.0));
                }
                self.index.obsolete.drain(..removed);
                self.cache.extend(self.unwritten.drain(..written));
                (self.failure, self.writing) = (None, Writing::Idle(now));
            }
        }
        Ok(now + POLL_INTERVAL)
    }

    fn read(&mut self, now: Nanos, errors: &mut Vec<String>) {
        self.cache.drain(..self.cache.len().saturating_sub(CACHED_MAX));
        let Some((span, task)) = &self.reading else { return self.check(now) };
        let number = span.last.number;
        match task.poll() {
            Ok(None) => return,
            Ok(Some(chunk)) => {
                self.unchecked.remove(&number);
                if self.unreadable.contains(span) {
                    self.unreadable.retain(|it| it != span);
                    self.index.insert(*span);
                    self.needs_review = true;
                }
                self.cache.push_back(Arc::new(chunk));
            }
            Err(error) => {
                let count = self.unchecked.entry(number).or_default();
                *count += 1;
                if *count >= ATTEMPTS_MAX && self.index.files.remove(&number).is_some() {
                    let is_gone = matches!(
                        error.kind(),
                        io::ErrorKind::InvalidData | io::ErrorKind::NotFound
                    );
                    self.unreadable.extend((!is_gone).then_some(*span));
                    let path = self.reader.directory.join(span.name());
                    errors.push(format!("{}: {error}; asking the other members", path.display()));
                    self.needs_review = true;
                }
            }
        }
        self.reading = None;
    }

    fn check(&mut self, now: Nanos) {
        if now < self.next_check {
            return;
        }
        self.next_check = now + RETRY_INTERVAL;
        if self.index.gaps.is_empty() {
            self.unreadable.clear();
        }
        let next = self.unchecked.iter().max_by_key(|it| it.1);
        if next.is_none_or(|it| *it.1 == 0)
            && let Some(&span) = self.unreadable.front()
        {
            self.unreadable.rotate_left(1);
            self.reading = Some((span, self.reader.read(span, self.bytes_per_second)));
            return;
        }
        let Some((&number, _)) = next else { return };
        match self.index.files.get(&number) {
            Some(&span) => {
                self.reading = Some((span, self.reader.read(span, self.bytes_per_second)))
            }
            None => drop(self.unchecked.remove(&number)),
        }
    }
}
