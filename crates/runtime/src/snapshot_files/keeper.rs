//! [`Keeper`]: does the I/O that the chain asks for.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use wire::cluster::feed::Mark;
use wire::cluster::files::{FileList, FilePiece, PieceStatus, Span};

use super::chain::{Chain, Hope, Lack, Retention};
use super::disk::{Disk, Name, POLL_INTERVAL, RETRY_INTERVAL, Stored, Task};
use super::download::{Download, Wanted};
use super::events::{Chunk, Content};
use super::search::{PACE, Search};
use super::writer::{Change, Failure, Listing, Writer};
use crate::point::is_bug_injected;
use crate::{Nanos, Ports, Work};

const CACHED_MAX: usize = 16;
/// A file counts as lacking after this many failed reads in a row.
const ATTEMPTS_MAX: u32 = 3;
/// No file is asked for while this many copies wait for the disk.
const UNWRITTEN_COPIES_MAX: usize = 8;
/// How often the sources are asked for events that all of them have lacked.
const LOST_RETRY_INTERVAL: Nanos = Nanos::from_secs(5);
/// The least pause after a search for a lost file, and after each file of a scrub.
const FILE_PAUSE: Nanos = Nanos::from_millis(20);
/// Bytes a second of the first scrub after a start, and of the later ones.
const SCRUB_RATES: [u64; 2] = [16 << 20, 1 << 20];
const SCRUB_PAUSE: Nanos = Nanos::from_secs(5);
/// The error log names at most this many runs of lost events at a time.
const REPORTED_MAX: usize = 8;

/// The state of the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Whether the folder was listed. Until then the other fields say nothing.
    pub is_listed: bool,
    /// Whether all changes are on the disk.
    pub is_durable: bool,
    /// Length of the files that are there.
    pub bytes: u64,
    /// The number of the first event that is there, or else of the first one after the files.
    pub oldest: i64,
    /// Runs of events that a source may have, and that are not on the disk.
    pub gaps: usize,
    /// The events of those runs that are not copied yet.
    pub missing_events: i64,
    /// Events that all sources lack too.
    pub lost_events: i64,
    /// Files that are not of this history, or cannot be proven to be.
    pub foreign_files: usize,
}

impl Summary {
    /// Whether the disk has all that can be had.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.is_listed && self.is_durable && self.gaps == 0
    }
}

/// Where an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Intact in this file, as far as is known.
    File(Span),
    /// It is lacking, and a source may have it. The events after this number are another matter.
    #[allow(missing_docs)]
    Lacking { until: i64, is_tried: bool },
    /// It has expired or is lost, as all events up to this number.
    Gone(i64),
}

/// Keeps one folder. It never blocks.
pub struct Keeper {
    chain: Chain,
    writer: Writer,
    /// A queue of its own, so that no read delays a write.
    reader: Disk,
    reading: Option<(Span, Task<Content>, bool)>,
    /// The most recently used last.
    cache: VecDeque<(Span, Arc<Content>)>,
    /// The file whose last reads have failed, how often, and when it is read again.
    failing: Option<(Span, u32, Nanos)>,
    scrub: Round,
    has_scrubbed: bool,
    download: Download,
    /// The sources that have not answered, and are left out until the next pass over the files.
    silent: Vec<i32>,
    search: Option<Box<Search>>,
    searches: Round,
    /// Whether this round includes the lost files, and when the next one does.
    retries: (bool, Nanos),
    is_behind: bool,
    is_of_backup: bool,
    /// The losses and the number of foreign files that the error log has.
    reported: (Vec<Lack>, usize),
    next_report: Nanos,
    due: Nanos,
}

/// A pass over the files, from the newest to the oldest.
struct Round {
    /// The files that end before this number are still to do.
    below: i64,
    next: Nanos,
}

impl Keeper {
    /// `bytes_per_second` sets the length of the pieces in which files are read.
    #[must_use]
    pub fn new(ports: &Ports, folder: PathBuf, bytes_per_second: i64, now: Nanos) -> Self {
        let disk = || Disk::new(ports, folder.clone(), bytes_per_second);
        Self {
            chain: Chain::default(),
            writer: Writer::new(disk(), now),
            reader: disk(),
            reading: None,
            cache: VecDeque::new(),
            failing: None,
            scrub: Round { below: i64::MAX, next: now },
            has_scrubbed: false,
            download: Download::new(PACE, now.0),
            silent: Vec::new(),
            search: None,
            searches: Round { below: i64::MAX, next: now },
            retries: (true, now),
            is_behind: false,
            is_of_backup: false,
            reported: (Vec::new(), 0),
            next_report: now,
            due: now,
        }
    }

    /// A backup has no retention of its own, so it believes an expiry also while a member is away.
    /// Files that do not lead to its newest snapshot may be those of an older one.
    #[must_use]
    pub const fn for_backup(mut self) -> Self {
        self.is_of_backup = true;
        self
    }

    /// Wants the files of this snapshot from now on. Older ones that lead to them stay.
    pub fn adopt(&mut self, list: &FileList) {
        self.chain.adopt(list);
        self.search = None;
        self.search_again();
    }

    /// What a snapshot has to name.
    #[must_use]
    pub fn list(&self) -> FileList {
        self.chain.list()
    }

    /// The end of the newest file.
    #[must_use]
    pub const fn end(&self) -> Mark {
        self.chain.end
    }

    /// Stores the next file.
    ///
    /// # Panics
    /// It does not follow [`Keeper::end`].
    pub fn add(&mut self, chunk: Chunk) {
        let span = chunk.span();
        self.chain.append(span, chunk.bytes.len() as u64);
        self.writer.change(Name::Events(span), Change::New(Arc::new(Content::whole(chunk))));
        self.wake();
    }

    /// How many of those files are not durable yet.
    #[must_use]
    #[inline]
    pub const fn unwritten_count(&self) -> usize {
        self.writer.new_count
    }

    /// Deletes the files beyond these limits. Does nothing until the folder is listed.
    pub fn expire(&mut self, retention: Retention) {
        if self.writer.is_listed() {
            self.chain.expire(retention);
            self.pass_on_changes();
        }
    }

    /// Names the members to ask, the best last.
    pub fn set_sources(&mut self, ids: &[i32]) {
        if self.download.set_ids(ids.iter().rev().copied()) {
            self.search = None;
            self.search_again();
        }
    }

    /// Whether a replay has yet to show which files have expired. The oldest ones do not count as
    /// lost meanwhile.
    pub const fn set_behind(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
    }

    /// The request to send.
    pub const fn take_request(&mut self) -> Option<Wanted> {
        self.download.request.take()
    }

    /// Takes a part of an answer.
    pub fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        let Self { search: Some(search), download, reader, chain, .. } = self else { return };
        search.on_piece((piece, now), (download, reader), |span| chain.accepts(span));
        self.wake();
    }

    /// Begins to read the file whose name ends so, for another keeper. That one checks it.
    ///
    /// # Errors
    /// What to answer instead.
    pub fn open(&mut self, name: &[u8]) -> Result<(Span, Task<Stored>), PieceStatus> {
        let last = Span::parse_ending(name).filter(|_| self.writer.is_listed());
        let last = last.ok_or(PieceStatus::Unavailable)?;
        let Some(span) = self.chain.file_ending(last) else {
            return Err(match last.number {
                number if number > self.chain.end.number => PieceStatus::Unavailable,
                number if number <= self.chain.start().number => PieceStatus::Expired,
                _ => PieceStatus::Missing,
            });
        };
        let Some(content) = self.writer.unwritten(Name::Events(span)).cloned() else {
            return Ok((span, self.reader.read(span)));
        };
        let copy = move || Stored { bytes: content.bytes().to_vec(), error: None };
        Ok((span, self.reader.run(move |_, _| Ok(copy()))))
    }

    /// Where the event after this number is. `None` until the folder is listed, and after the
    /// files.
    #[must_use]
    pub fn place(&self, after: i64) -> Option<Place> {
        let start = self.chain.start().number;
        if after < start {
            return self.writer.is_listed().then_some(Place::Gone(start));
        }
        let link = self.chain.after(after).filter(|_| self.writer.is_listed())?;
        let hole = self.chain.lacking.get(&link.span.last.number).and_then(|lacking| {
            Some((
                lacking.holes.iter().find(|it| it.0 - 1 <= after && after < it.1)?.1,
                lacking.hope,
            ))
        });
        Some(match hole {
            None => Place::File(link.span),
            Some((until, Hope::Lost)) => Place::Gone(until),
            Some((until, hope)) => Place::Lacking { until, is_tried: hope != Hope::Untried },
        })
    }

    /// `None` until the file is read.
    pub fn load(&mut self, span: Span) -> Option<&Content> {
        let name = Name::Events(span);
        if self.writer.unwritten(name).is_some() {
            return self.writer.unwritten(name).map(Arc::as_ref);
        }
        if let Some(index) = self.cache.iter().position(|it| it.0 == span) {
            let entry = self.cache.remove(index);
            self.cache.extend(entry);
            return self.cache.back().map(|it| &*it.1);
        }
        if self.reading.is_none() && self.failing.is_none_or(|it| it.0 != span) {
            self.reading = Some((span, self.reader.check(span, false), false));
            self.wake();
        }
        None
    }

    /// Oldest first.
    #[must_use]
    pub fn lacking(&self) -> Vec<Lack> {
        if self.writer.is_listed() { self.chain.lacks() } else { Vec::new() }
    }

    /// Why the last attempt to change the folder has failed.
    #[must_use]
    #[inline]
    pub const fn failure(&self) -> Option<&Failure> {
        self.writer.failure.as_ref()
    }

    /// Whether the folder was listed.
    #[must_use]
    pub const fn is_listed(&self) -> bool {
        self.writer.is_listed()
    }

    /// Takes time in proportion to the files that are lacking or foreign.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (chain, lacks) = (&self.chain, self.lacking());
        let runs = |is_lost| lacks.iter().filter(move |it| it.is_lost == is_lost);
        let events = |is_lost| runs(is_lost).map(|it| it.last - it.first + 1).sum();
        let next = |oldest, it: &Lack| if it.first == oldest { it.last + 1 } else { oldest };
        let absent = chain.lacking.iter().filter(|it| it.1.is_absent);
        let absent = absent.filter_map(|it| chain.links.get(it.0));
        Summary {
            is_listed: self.writer.is_listed(),
            is_durable: self.writer.is_idle(),
            bytes: absent.fold(chain.bytes, |bytes, it| bytes.saturating_sub(it.length)),
            oldest: lacks.iter().fold(chain.start().number + 1, next),
            gaps: runs(false).count().max(self.writer.copy_count().min(1)),
            missing_events: events(false),
            lost_events: events(true),
            foreign_files: chain.foreign().count(),
        }
    }

    /// Appends messages for the error log to `errors`. Reports work if the summary may have
    /// changed.
    #[inline]
    pub fn poll(&mut self, now: Nanos, errors: &mut Vec<String>) -> Work {
        if now < self.due { Work::NONE.due(self.due) } else { self.step(now, errors) }
    }

    fn step(&mut self, now: Nanos, errors: &mut Vec<String>) -> Work {
        let (mut listing, mut durable, known) = (None, Vec::new(), errors.len());
        let mut due = self.writer.poll(now, errors, (&mut listing, &mut durable));
        let mut done = durable.len() + errors.len() - known + usize::from(listing.is_some());
        for (name, content) in durable {
            if let Name::Events(span) = name {
                self.keep_in_cache(span, content);
            }
        }
        listing.into_iter().for_each(|it| self.on_listing(it, errors));
        if self.writer.is_listed() {
            done += usize::from(self.read(now, errors)) + usize::from(self.search(now));
            self.pass_on_changes();
            self.report(now, errors);
            let is_busy = done > 0 || self.reading.is_some() || self.search.is_some();
            let failing = self.failing.map_or(Nanos::MAX, |it| it.2);
            let next = self.scrub.next.min(self.searches.next).min(failing);
            due = due.min(if is_busy { now } else { next }.max(now + POLL_INTERVAL));
        }
        self.due = due;
        Work::done(done).due(due)
    }

    const fn wake(&mut self) {
        self.due = Nanos(i64::MIN);
    }

    fn search_again(&mut self) {
        self.searches = Round { below: i64::MAX, next: Nanos(i64::MIN) };
        self.wake();
    }

    fn pass_on_changes(&mut self) {
        for (name, is_created) in self.chain.changes.drain(..) {
            let change = if is_created { Change::Copy(Arc::default()) } else { Change::Remove };
            self.writer.change(name, change);
            self.due = Nanos(i64::MIN);
        }
    }

    fn keep_in_cache(&mut self, span: Span, content: Arc<Content>) {
        self.cache.retain(|it| it.0 != span);
        self.cache.push_back((span, content));
        self.cache.drain(..self.cache.len().saturating_sub(CACHED_MAX));
    }

    fn on_listing(&mut self, Listing { added, removed, .. }: Listing, errors: &mut Vec<String>) {
        let is_settled = |name: &Name| self.writer.pending(*name).is_none();
        let is_gone = |name: &&Name| matches!(name, Name::Events(it) if self.chain.has_file(*it));
        if let Some(name) = removed.iter().filter(|it| is_settled(it)).find(is_gone) {
            let path = self.reader.folder.join(name.text());
            errors.push(format!("{}: the file is gone; asking the other members", path.display()));
            self.searches = Round { below: i64::MAX, next: Nanos(i64::MIN) };
        }
        removed.into_iter().filter(is_settled).for_each(|name| self.chain.on_removed(name));
        for (name, length) in added.iter().filter(|it| is_settled(&it.0)) {
            self.chain.on_added(*name, *length);
        }
        if !added.is_empty() {
            self.chain.resolve();
        }
    }

    /// Returns whether a read has changed what is lacking.
    fn read(&mut self, now: Nanos, errors: &mut Vec<String>) -> bool {
        let Some(&(span, ref task, is_scrub)) = self.reading.as_ref() else {
            let next = self.next_to_check(now);
            self.reading = next.map(|span| (span, self.reader.check(span, true), true));
            return false;
        };
        let Some(result) = task.poll().transpose() else { return false };
        self.reading = None;
        let failures = self.failing.take_if(|it| it.0 == span).map_or(0, |it| it.1) + 1;
        if !self.chain.has_file(span) || self.writer.pending(Name::Events(span)).is_some() {
            return false;
        }
        let all = vec![(span.before.number + 1, span.last.number)];
        let (holes, cause) = match result {
            Ok(content) => {
                let holes = content.holes(span);
                let cause = holes.first().map(|it| format!("damaged after event {}", it.0 - 1));
                if !is_scrub {
                    self.keep_in_cache(span, Arc::new(content));
                }
                (Some(holes), cause)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (None, Some(error.to_string()))
            }
            Err(_) if failures < ATTEMPTS_MAX => {
                self.failing = Some((span, failures, now + RETRY_INTERVAL));
                return false;
            }
            Err(error) => (Some(all), Some(error.to_string())),
        };
        let was_lacking = self.chain.lacking.contains_key(&span.last.number);
        self.chain.set_lacking(span, holes);
        let Some(cause) = cause.filter(|_| !was_lacking) else { return was_lacking };
        let path = self.reader.folder.join(span.name());
        errors.push(format!("{}: {cause}; asking the other members", path.display()));
        if is_bug_injected("damaged-feed-file-deleted") {
            self.writer.change(Name::Events(span), Change::Remove);
        }
        self.search_again();
        true
    }

    fn next_to_check(&mut self, now: Nanos) -> Option<Span> {
        if let Some((span, _, retry_at)) = self.failing {
            return (now >= retry_at).then_some(span);
        }
        if let Some(span) = self.chain.suspects.pop() {
            return Some(span);
        }
        if now < self.scrub.next {
            return None;
        }
        let mut links = self.chain.links.range(..self.scrub.below).rev();
        let Some((&below, link)) = links.find(|it| !self.chain.lacking.contains_key(it.0)) else {
            (self.scrub, self.has_scrubbed) =
                (Round { below: i64::MAX, next: now + SCRUB_PAUSE }, true);
            return None;
        };
        let rate = SCRUB_RATES[usize::from(self.has_scrubbed)];
        let pause = Nanos((link.length.min(rate) * 1_000_000_000 / rate).cast_signed());
        self.scrub = Round { below, next: now + pause.max(FILE_PAUSE) };
        Some(link.span)
    }

    /// Returns whether a search has ended.
    fn search(&mut self, now: Nanos) -> bool {
        let mut has_ended = false;
        let (download, reader) = (&mut self.download, &mut self.reader);
        if let Some(search) = self.search.take_if(|it| it.poll(download, reader, now)) {
            self.silent.extend(&search.silent);
            self.conclude(*search, now);
            has_ended = true;
        }
        if self.search.is_some() || now < self.searches.next {
            return has_ended;
        }
        let is_wanted = |hope| self.retries.0 || hope != Hope::Lost;
        let mut lacking = self.chain.lacking.range(..self.searches.below).rev();
        let links = &self.chain.links;
        let Some(&link) = lacking.find(|it| is_wanted(it.1.hope)).and_then(|it| links.get(it.0))
        else {
            let has_retried = std::mem::replace(&mut self.retries.0, false);
            match has_retried {
                true => self.retries.1 = now + LOST_RETRY_INTERVAL,
                false => self.retries.0 = now >= self.retries.1,
            }
            self.silent.clear();
            self.searches = Round { below: i64::MAX, next: now + RETRY_INTERVAL };
            return has_ended;
        };
        if self.writer.copy_count() < UNWRITTEN_COPIES_MAX {
            self.searches.below = link.span.last.number;
            if self.writer.pending(Name::Events(link.span)).is_none() {
                let Self { download, silent, reader, .. } = self;
                let mut search = Search::new(link, download, silent, reader);
                search.poll(download, reader, now);
                self.search = Some(Box::new(search));
            }
        }
        has_ended
    }

    fn conclude(&mut self, mut search: Search, now: Nanos) {
        let number = search.link.last.number;
        let link = self.chain.links.get(&number).filter(|it| it.span == search.link);
        let Some(hope) =
            self.chain.lacking.get(&number).filter(|_| link.is_some()).map(|it| it.hope)
        else {
            return;
        };
        if let Some((span, content)) = search.found.take().filter(|it| self.chain.accepts(it.0)) {
            let is_better = search.is_better(&content);
            if is_better || !search.is_unreadable {
                if self.chain.is_absent(number) {
                    self.chain.on_copied(span, content.bytes().len() as u64);
                }
                self.chain.set_lacking(span, Some(content.holes(span)));
                self.cache.retain(|it| it.0 != span);
            }
            if is_better {
                self.writer.change(Name::Events(span), Change::Copy(Arc::new(content)));
            }
        }
        if !self.chain.lacking.contains_key(&number) {
            return;
        }
        let is_believed = self.is_of_backup && search.expired >= search.answered.max(1);
        let is_open = search.is_open && !is_believed || search.is_unreadable;
        let has_expired = !is_open && search.expired > 0 && search.expired == search.answered;
        if has_expired && self.chain.give_up_expired(number) {
            return;
        }
        let next = match hope {
            _ if is_open && search.answered == 0 => Hope::Untried,
            _ if is_open => Hope::Tried,
            Hope::Denied if self.is_behind && self.chain.is_before_all_files(number) => {
                Hope::Denied
            }
            Hope::Denied | Hope::Lost => Hope::Lost,
            Hope::Untried | Hope::Tried => Hope::Denied,
        };
        self.chain.raise_hope_to(number, next);
        if hope == Hope::Lost {
            self.searches.next = now + FILE_PAUSE;
        }
    }

    fn report(&mut self, now: Nanos, errors: &mut Vec<String>) {
        if now < self.next_report {
            return;
        }
        self.next_report = now + RETRY_INTERVAL;
        // Waits for the end of a search, so that adjacent files give one message.
        if self.chain.lacking.values().all(|it| it.hope != Hope::Denied) {
            let mut lost = self.chain.lacks();
            lost.retain(|it| it.is_lost);
            let known = &self.reported.0;
            let is_new = |it: &&Lack| {
                let before = known.partition_point(|old| old.first <= it.first);
                known[..before].last().is_none_or(|old| old.last < it.last)
            };
            errors.extend(lost.iter().filter(is_new).take(REPORTED_MAX).map(|it| {
                format!(
                    "no member has events {} to {} of the feed: put them back from a backup \
                     (docs/operating/damage.md, \"Events of the feed\")",
                    it.first, it.last
                )
            }));
            self.reported.0 = lost;
        }
        let count = self.chain.foreign().count();
        if count > 0 && self.reported.1 == 0 && !self.is_of_backup {
            errors.extend(self.chain.foreign().next().map(|span| {
                format!(
                    "{} has files that do not lead to the newest event of this feed, and are not \
                     served, such as {}: move them away if they are of another history",
                    self.reader.folder.display(),
                    span.name()
                )
            }));
        }
        self.reported.1 = count;
    }
}
