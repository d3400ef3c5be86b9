//! Gives back the pages of elastic logs once all readers have passed them
//! (docs/clients/client-streams.md).
//!
//! Getting a page from the kernel and giving it back costs several times as much as using it again.
//! So a few fast streams keep their pages, for as long as they are fast and there is room.

use std::ops::Range;

use memory::counters::CounterReader;
use memory::log::LogBuffer;
use memory::log::elastic::page_start;
use runtime::Nanos;
use runtime::elastic::ElasticPages;
use wire::control::ErrorCode;
use wire::counters::CounterTypeId;
use wire::log::LogKind;
use wire::position::{FRAME_ALIGNMENT, Position};

use super::Conductor;
use super::logs::LogFile;
use super::proxy::CounterOwnership;
use crate::refusal::Refusal;
use crate::shared::release_step;

/// A stream that carries this many bytes a second may keep its pages.
const FAST_RATE: i64 = 2 << 20;
/// A stream's rate is measured after each such number of bytes.
const RATE_SAMPLE: i64 = 1 << 20;
/// A stream that has not carried a sample in this time gives up the pages that it has kept.
const SLOW_SPAN: Nanos = Nanos::from_secs(1);
/// All logs that keep their pages have at most this many bytes, and two fifths of the file system.
const KEPT_MAX: u64 = 400 << 20;
/// Streams with much data in flight leave this many bytes free, or a quarter of the file system.
const KEEP_FREE_MAX: u64 = 256 << 20;
/// Kept pages are given back in pieces of this many bytes, one in each pass.
const TRIM_LENGTH: i64 = 256 << 10;

/// The pages of one elastic log.
pub(crate) struct ElasticLog {
    pub(crate) pages: ElasticPages,
    log: LogBuffer,
    released: i64,
    /// Whether consumed pages are zeroed and kept for the next round through the file.
    is_kept: bool,
    /// The kept pages are those of the positions from the reserved one up to here.
    kept_end: Option<i64>,
    /// Whether a publisher does not reserve pages itself, as Aeron's libraries do not.
    has_foreign_publisher: bool,
    /// Position and time at which the current sample of the rate began.
    sample: (i64, Nanos),
}

impl ElasticLog {
    /// Length of the three terms in bytes.
    fn length(&self) -> i64 {
        3 * i64::from(self.log.term_length())
    }

    /// From now on the driver reserves for the publishers, and the sender stays awake.
    pub(crate) fn on_foreign_publisher(&mut self) {
        if !std::mem::replace(&mut self.has_foreign_publisher, true) {
            // Such a publisher does not heed the ceiling, so kept pages could not be given back.
            (self.is_kept, self.kept_end) = (false, None);
            // This append never ends.
            let _ = self.pages.begin_append(FRAME_ALIGNMENT.into());
        }
    }

    pub(crate) const fn has_foreign_publisher(&self) -> bool {
        self.has_foreign_publisher
    }

    pub(crate) const fn released(&self) -> i64 {
        self.released
    }

    /// Makes the log below `consumed` ready for the next round. An untethered subscriber may still
    /// read there, which would allocate pages again, so its log keeps them.
    pub(crate) fn release(&mut self, consumed: i64, has_had_untethered: bool) {
        let end = consumed - consumed % release_step(self.log.term_length());
        if end <= self.released {
            return;
        }
        if self.is_kept {
            self.kept_end = Some(end + self.length());
        }
        if self.is_kept || has_had_untethered || !self.pages.release(self.released..end) {
            self.zero(self.released..end, has_had_untethered);
        }
        self.released = end;
        self.pages.state.set_released(end);
    }

    fn zero(&self, positions: Range<i64>, has_had_untethered: bool) {
        // The receiver zeroes what it needs of an image.
        if self.log.description().kind == LogKind::IMAGE {
            return;
        }
        let (mut cleaned, end) = (Position(positions.start), Position(positions.end));
        while cleaned < end {
            cleaned = if has_had_untethered {
                self.log.clean(cleaned, end, usize::MAX)
            } else {
                self.log.clean_consumed(cleaned, end)
            };
        }
    }

    /// Whether the stream has just completed a sample at a high rate, and could keep its pages.
    fn has_become_fast(&mut self, now: Nanos) -> bool {
        let (start, since) = self.sample;
        if self.released - start < RATE_SAMPLE {
            return false;
        }
        self.sample = (self.released, now);
        let is_fast = (now - since).0 <= Nanos::from_secs(1).0 / (FAST_RATE / RATE_SAMPLE);
        is_fast && !self.is_kept && !self.has_foreign_publisher
    }

    /// Gives back a piece of the kept pages. Returns whether more are left.
    fn trim(&mut self) -> bool {
        let Some(end) = self.kept_end.filter(|_| !self.is_kept) else { return false };
        // A host that cannot release pages leaves them as they are, ready for the next round.
        let release = |positions| _ = self.pages.release(positions);
        let has_more = self.pages.state.trim(end - TRIM_LENGTH..end, release);
        self.kept_end = has_more.then_some(end - TRIM_LENGTH);
        has_more
    }
}

/// What all elastic logs of a driver share.
#[derive(Default)]
pub(crate) struct ElasticLogs {
    /// Size of the file system; `None` if it is not in memory, so that no log is elastic.
    capacity: Option<u64>,
    /// The bells of the sender and of subscribers, from the first log that needs each.
    bells: [Option<CounterReader>; 2],
    /// The ids of the publications and images that keep their pages, with the lengths of the logs.
    kept: Vec<(i64, u64)>,
    /// The ids of those that are giving their kept pages back.
    trimming: Vec<i64>,
}

impl ElasticLogs {
    pub(crate) fn new(capacity: Option<u64>) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(crate) const fn are_possible(&self) -> bool {
        self.capacity.is_some()
    }

    fn keep_free(&self) -> u64 {
        (self.capacity.unwrap_or(0) / 4).min(KEEP_FREE_MAX)
    }

    fn may_keep(&self, length: u64) -> bool {
        let kept: u64 = self.kept.iter().map(|(_, length)| length).sum();
        kept + length <= (self.capacity.unwrap_or(0) / 5 * 2).min(KEPT_MAX)
    }
}

impl Conductor {
    /// Makes a new log elastic, and reserves the page where its stream begins.
    pub(super) fn make_elastic(
        &mut self,
        (log, file): (&LogBuffer, &LogFile),
        start: i64,
        now: Nanos,
    ) -> Result<Box<ElasticLog>, Refusal> {
        let bell = self.bell(log.description().kind)?;
        let state = log.make_elastic(start, self.elastic.keep_free().cast_signed(), bell.id());
        let (files, mapped) = (self.files.clone(), (file.path.clone(), file.mapping.clone()));
        let pages = ElasticPages::new((state, log.term_length()), bell, files, mapped);
        if !pages.make_room(start..start + i64::from(FRAME_ALIGNMENT)) {
            self.logs.shortage.on_refused_log();
            let text = format!("no space for a log in {}", self.config.directory.path.display());
            return Err(Refusal::new(ErrorCode::STORAGE_SPACE, text));
        }
        Ok(Box::new(ElasticLog {
            pages,
            log: log.clone(),
            released: page_start(start),
            is_kept: false,
            kept_end: None,
            has_foreign_publisher: false,
            sample: (start, now),
        }))
    }

    fn bell(&mut self, kind: LogKind) -> Result<CounterReader, Refusal> {
        let is_image = kind == LogKind::IMAGE;
        let slot = &mut self.elastic.bells[usize::from(is_image)];
        if let Some(bell) = slot {
            return Ok(bell.clone());
        }
        let label = if is_image { "Wake-ups of subscribers" } else { "Wake-ups of the sender" };
        let ownership = CounterOwnership { registration_id: 0, owner: 0, reference: 0 };
        let counter = self.proxy.allocate(CounterTypeId::BELL, &[], label, ownership, 0)?;
        Ok(slot.insert(counter.reader()).clone())
    }

    fn elastic_log(&mut self, id: i64) -> Option<&mut ElasticLog> {
        match self.publications.get_mut(&id) {
            Some(record) => record.elastic.as_deref_mut(),
            None => self.images.get_mut(&id)?.elastic.as_deref_mut(),
        }
    }

    /// The receiver of the elastic publication or image `id` has acknowledged another step.
    pub(super) fn on_acknowledged(&mut self, id: i64, now: Nanos) {
        if let Some(image) = self.images.get_mut(&id) {
            image.release_pages();
        } else if let Some(record) = self.publications.get_mut(&id) {
            record.update(self.logs.is_space_scarce);
            self.schedule.set_busy(id);
        }
        let Some(log) = self.elastic_log(id) else { return };
        let length = log.length().unsigned_abs();
        if !log.has_become_fast(now) || !self.elastic.may_keep(length) {
            return;
        }
        let wanted = self.elastic.keep_free() + length;
        if self.logs.measure_free_space().is_some_and(|usable| usable >= wanted) {
            self.elastic.kept.push((id, length));
            self.elastic_log(id).into_iter().for_each(|log| log.is_kept = true);
        }
    }

    /// Called in each timer pass: takes the kept pages from streams that have become slow, or from
    /// all if space is short. Reports streams that have found no pages.
    pub(super) fn check_elastic_logs(&mut self, usable: Option<u64>, now: Nanos) {
        let is_short = usable.is_some_and(|usable| usable < self.elastic.keep_free());
        let mut kept = std::mem::take(&mut self.elastic.kept);
        kept.retain(|&(id, _)| {
            let Some(log) = self.elastic_log(id) else { return false };
            log.is_kept &= !is_short && now - log.sample.1 < SLOW_SPAN;
            let is_kept = log.is_kept;
            self.elastic.trimming.extend((!is_kept).then_some(id));
            is_kept
        });
        self.elastic.kept = kept;
        self.images.values_mut().for_each(|image| image.release_pages());
        let of_publications = self.publications.values().map(|record| &record.elastic);
        let logs = of_publications.chain(self.images.values().map(|image| &image.elastic));
        if logs.flatten().filter(|log| log.pages.state.take_starvation()).count() > 0 {
            self.logs.shortage.on_failed_reservation();
            let directory = self.config.directory.path.display();
            self.proxy.error(&format!("a stream waits for space in {directory}"));
        }
    }

    /// Gives back a piece of the pages that a stream no longer keeps. Returns the amount of work.
    pub(super) fn trim_elastic_logs(&mut self) -> usize {
        let Some(&id) = self.elastic.trimming.last() else { return 0 };
        if !self.elastic_log(id).is_some_and(ElasticLog::trim) {
            self.elastic.trimming.pop();
        }
        1
    }
}
