//! The recorder: writes images into segment files and publishes the position of each recording.
//!
//! In each cycle the recorder writes at most one block of each recording, and publishes positions.
//! Without syncs, it publishes a position as soon as the bytes are written. With syncs, it waits
//! for the sync that covers them. Syncs run in the background, one at a time, and each covers
//! everything written since the one before. Recordings with a rate limit ([`RateLimiter`]) are
//! synced separately, so that they do not delay the syncs of the other recordings.
//!
//! If a write fails, the recording ends after the last complete block. If a sync fails, all
//! recordings that it covers end at their last published positions.
//!
//! A frame that has no checksum and contains a page of zeros looks like a frame that a power cut
//! has torn. If the synced data ends with such a frame, the recorder stores the synced position in
//! the segment's `.rec.sum` file, to prove that the frame is complete. The recorder syncs that file
//! before it publishes the position.
//!
//! Input: [`Recorder::start`] and [`Recorder::abort`], called by the conductor. Output: position
//! counters, and [`RecorderEvent`]s.

pub(crate) mod pace;
mod page_cache;
pub mod writer;
mod zeros_ahead;

use std::io;
use std::sync::Arc;

use client::{Counter, Image};
use runtime::agent::Work;
use runtime::background::{Background, Job, Outcome, Ticket};
use runtime::files::{File, SyncKind};
use runtime::point::{Point, should_inject};
use runtime::ports::Ports;
use wire::archive::response::ArchiveErrorCode;
use wire::time::Nanos;

use crate::config::StorageConfig;
use crate::control::refusal::Refusal;
use crate::counters::IoTotals;
use crate::files::catalog::Recording;
use crate::recorder::pace::RateLimiter;
use crate::recorder::page_cache::{CacheLimit, PageAdvice};
use crate::recorder::writer::{KeptSegments, Store, Writer};
use crate::recorder::zeros_ahead::ZerosAhead;

/// Events for the conductor.
pub(crate) enum RecorderEvent {
    /// A position was published.
    Progress { recording_id: i64, position: i64 },
    /// A recording has ended at this position; `failure` is the reason, unless it ended in an
    /// orderly way. The conductor closes the counter after it has handled the event.
    Stopped { recording_id: i64, position: i64, failure: Option<Refusal>, counter: Counter },
}

/// One recording in progress.
struct Session {
    recording_id: i64,
    image: Image,
    writer: Writer,
    counter: Counter,
    /// The last published position.
    published: i64,
    is_ending: bool,
    failure: Option<Refusal>,
    /// Whether a sync has failed, or a synced position could not be stored. If so, no later
    /// position may be published.
    has_sync_failed: bool,
    rate_limiter: Option<RateLimiter>,
}

/// A background queue that runs one sync at a time.
struct SyncQueue {
    jobs: Box<dyn Background>,
    in_flight: Option<SyncInFlight>,
}

/// A sync in progress, which covers the files of several recordings.
struct SyncInFlight {
    ticket: Ticket,
    /// Pairs of recording id and position. The recorder publishes these positions when the sync has
    /// completed.
    positions: Vec<(i64, i64)>,
    /// Recordings whose last frame may look torn. For each, the recorder stores the synced position
    /// in the `.rec.sum` file, and syncs that file before it publishes any of `positions`.
    torn_looking_ids: Vec<i64>,
}

/// Writes images into files.
pub(crate) struct Recorder {
    store: Store,
    sync_level: crate::config::SyncLevel,
    block_length_max: usize,
    /// One queue for the syncs of recordings without a rate limit, and one for those with a limit.
    /// Both are separate from `segment_jobs`, so that syncs do not wait while segments are created.
    syncs: [SyncQueue; 2],
    /// Queue for creating and removing segments.
    segment_jobs: Box<dyn Background>,
    /// Prepared segments of recordings that have ended and may soon be extended.
    kept_segments: KeptSegments,
    cache_limit: CacheLimit,
    /// Queue for dropping cached pages. Separate from the other queues, because the host may need a
    /// long time for it.
    cache_jobs: Box<dyn Background>,
    cache_ticket: Option<Ticket>,
    zeros_ahead: ZerosAhead,
    sessions: Vec<Session>,
    events: Vec<RecorderEvent>,
    written: IoTotals,
}

impl Recorder {
    pub(crate) fn new(store: &Store, config: &StorageConfig, ports: &Ports) -> Self {
        let has_large_folios = || store.files.has_large_folios(&store.directory);
        let zeros_ahead = match config.file_sync_level.kind() {
            Some(_) => ZerosAhead::ShortBlocks,
            None if config.large_folios.unwrap_or_else(has_large_folios) => ZerosAhead::LongBlocks,
            None => ZerosAhead::Never,
        };
        Self {
            store: store.clone(),
            sync_level: config.file_sync_level,
            block_length_max: usize::try_from(config.file_io_max_length).unwrap_or(0),
            syncs: [(); 2].map(|()| SyncQueue { jobs: ports.background(), in_flight: None }),
            segment_jobs: ports.background(),
            kept_segments: KeptSegments::default(),
            cache_limit: CacheLimit::new(config.cached_length),
            cache_jobs: ports.background(),
            cache_ticket: None,
            zeros_ahead,
            sessions: Vec::new(),
            events: Vec::new(),
            written: IoTotals::default(),
        }
    }

    /// Number of bytes written so far, and the time that this took.
    pub(crate) const fn written(&self) -> IoTotals {
        self.written
    }

    /// Begins to record `image` from its current position. `is_unwritten` is whether the recording
    /// has never had a file, so that there are no old segments to remove.
    ///
    /// # Errors
    /// The segment cannot be opened or created. Image and counter are then closed.
    pub(crate) fn start(
        &mut self,
        recording: &Recording,
        is_unwritten: bool,
        image: Image,
        counter: Counter,
        rate_limiter: Option<RateLimiter>,
    ) -> io::Result<()> {
        let position = image.position().0;
        let open_writer = if is_unwritten { Writer::open_without_cleanup } else { Writer::open };
        let mut writer = open_writer(&self.store, recording, position)?;
        writer.set_zeros_ahead(self.zeros_ahead);
        if let Some(prepared_segment) = self.kept_segments.take(recording.id) {
            writer.reuse_prepared_segment(prepared_segment, &mut *self.segment_jobs);
        }
        self.sessions.push(Session {
            recording_id: recording.id,
            image,
            writer,
            counter,
            published: position,
            is_ending: false,
            failure: None,
            has_sync_failed: false,
            rate_limiter,
        });
        Ok(())
    }

    /// Ends a recording after the last block written.
    pub(crate) fn abort(&mut self, recording_id: i64) {
        for session in &mut self.sessions {
            session.is_ending |= session.recording_id == recording_id;
        }
    }

    /// Number of transports that receive the stream of a recording; 0 for IPC, or if the recording
    /// is not active.
    pub(crate) fn transport_count(&self, recording_id: i64) -> i32 {
        let session = self.sessions.iter().find(|it| it.recording_id == recording_id);
        session.map_or(0, |session| session.image.active_transport_count())
    }

    /// Runs one cycle.
    pub(crate) fn do_work(&mut self, now: Nanos) -> Work {
        let has_rate_limit = self.sessions.iter().any(|session| session.rate_limiter.is_some());
        let queues = 0..1 + usize::from(has_rate_limit);
        let mut done: usize = queues.clone().map(|queue| self.poll_syncs(queue)).sum();
        done += self.poll_segments();
        done += self.write(now);
        done += match self.sync_level.kind() {
            None => self.publish_written(),
            Some(_) => queues.map(|queue| self.submit_sync(queue)).sum(),
        };
        self.drop_pages();
        done += self.remove_ended(now);
        let work =
            Work::done(done).due(self.kept_segments.remove_old(&mut *self.segment_jobs, now));
        let rate_limiters = self.sessions.iter().filter_map(|session| session.rate_limiter);
        rate_limiters.fold(work, |work, rate_limiter| work.due(rate_limiter.due(now)))
    }

    /// Moves the events since the last call into `into`.
    pub(crate) fn take_events(&mut self, into: &mut Vec<RecorderEvent>) {
        into.append(&mut self.events);
    }

    fn write(&mut self, now: Nanos) -> usize {
        let mut done = 0;
        for session in &mut self.sessions {
            if session.is_ending {
                session.writer.finish_checksums();
            }
            // `should_inject` injects a fault in simulation tests, and otherwise returns false.
            if session.is_ending || !session.writer.is_ready() || should_inject(Point::WriteLeft) {
                continue;
            }
            let room = usize::try_from(session.writer.room()).unwrap_or(usize::MAX);
            let Some(allowed_length) = session.allowed_length(now) else { continue };
            let limit = self.block_length_max.min(room).min(allowed_length);
            let writer = &mut session.writer;
            let (segments, files) = (&mut *self.segment_jobs, &self.store.files);
            let (totals, cache_limit) = (&mut self.written, &mut self.cache_limit);
            // A leader reads the position of this image to know how far its log is written.
            let result = client::try_block_poll(&mut session.image, limit, |block| {
                let begin = files.io_time();
                let length = i64::try_from(block.bytes.len()).unwrap_or(i64::MAX);
                let result = writer.write(block.bytes, length, segments);
                let end = files.io_time();
                totals.add(block.bytes.len(), begin, end);
                cache_limit.on_write(block.bytes.len(), end - begin);
                result
            });
            let written = *result.as_ref().unwrap_or(&0);
            done += usize::from(written > 0 || result.is_err());
            if let Some(rate_limiter) = &mut session.rate_limiter {
                rate_limiter.on_written(written, now);
            }
            if let Err(error) = result {
                session.fail(&error);
            } else if written == 0
                && (session.image.is_closed() || session.image.is_end_of_stream())
            {
                session.is_ending = true;
                // Otherwise the session would be removed in this pass, with unsynced checksums.
                session.writer.finish_checksums();
                done += 1;
            }
        }
        done
    }

    /// Asks the host to write and drop cached pages of old data, unless it is still busy with the
    /// last request.
    fn drop_pages(&mut self) {
        let Some(cached_length) = self.cache_limit.length() else { return };
        if let Some(ticket) = self.cache_ticket {
            let mut is_done = false;
            self.cache_jobs.poll(&mut |finished, _| is_done |= finished == ticket);
            if !is_done {
                return;
            }
            self.cache_ticket = None;
        }
        let mut advice = PageAdvice::default();
        for session in &mut self.sessions {
            session.writer.add_page_advice(cached_length, &mut advice);
        }
        let PageAdvice { to_write, to_drop } = advice;
        // There are pages to drop only if there are pages to write.
        if !to_write.is_empty() {
            let job = Job::Uncache { begin: to_write, give_back: to_drop };
            self.cache_ticket = Some(self.cache_jobs.submit(job));
        }
    }

    fn publish_written(&mut self) -> usize {
        let mut done = 0;
        for session in &mut self.sessions {
            session.writer.forget_unsynced();
            let position = session.writer.position();
            done += session.publish(position, &mut self.events);
        }
        done
    }

    /// Starts a sync of everything written since the last sync, unless that sync is still in
    /// progress. Returns the amount of work done: 0 or 1.
    fn submit_sync(&mut self, queue: usize) -> usize {
        let Some(sync) = self.sync_level.kind() else { return 0 };
        if self.syncs[queue].in_flight.is_some() {
            return 0;
        }
        let mut files: Vec<Arc<dyn File>> = Vec::new();
        let (mut positions, mut torn_looking_ids) = (Vec::new(), Vec::new());
        let mut is_directory_unsynced = false;
        for session in self.sessions.iter_mut().filter(|session| !session.has_sync_failed) {
            if session.sync_queue() == queue && session.writer.is_unsynced() {
                is_directory_unsynced |= session.writer.take_unsynced(&mut files);
                positions.push((session.recording_id, session.writer.position()));
                if session.writer.looks_torn() {
                    torn_looking_ids.push(session.recording_id);
                }
            }
        }
        if files.is_empty() && !is_directory_unsynced {
            return 0;
        }
        let directory = self.store.directory.to_path_buf();
        let directories = if is_directory_unsynced { vec![directory] } else { Vec::new() };
        let ticket = self.syncs[queue].jobs.submit(Job::Sync { files, sync, directories });
        self.syncs[queue].in_flight = Some(SyncInFlight { ticket, positions, torn_looking_ids });
        1
    }

    /// Called after a sync if the last frames of some recordings may look torn
    /// (`completed.torn_looking_ids`). Stores the synced positions of these recordings in their
    /// `.rec.sum` files, and starts a second sync for these files. All positions of the first sync
    /// are published once the second sync has completed.
    fn store_synced_positions(&mut self, queue: usize, sync: SyncKind, completed: SyncInFlight) {
        let mut files = Vec::new();
        for (recording_id, position) in &completed.positions {
            let mut sessions = self.sessions.iter_mut();
            let session = sessions.find(|it| it.recording_id == *recording_id);
            let Some(session) =
                session.filter(|_| completed.torn_looking_ids.contains(recording_id))
            else {
                continue;
            };
            match session.writer.store_synced_position(*position) {
                Ok(file) => files.push(file),
                Err(error) => session.fail_sync(&error),
            }
        }
        let directories = vec![self.store.directory.to_path_buf()];
        let ticket = self.syncs[queue].jobs.submit(Job::Sync { files, sync, directories });
        self.syncs[queue].in_flight =
            Some(SyncInFlight { ticket, torn_looking_ids: Vec::new(), ..completed });
    }

    fn poll_syncs(&mut self, queue: usize) -> usize {
        let mut outcomes = Vec::new();
        self.syncs[queue].jobs.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        let count = outcomes.len();
        for (ticket, outcome) in outcomes {
            let in_flight = &mut self.syncs[queue].in_flight;
            let Some(completed) = in_flight.take_if(|it| it.ticket == ticket) else {
                continue;
            };
            if let (Outcome::Done, Some(sync)) = (&outcome, self.sync_level.kind())
                && !completed.torn_looking_ids.is_empty()
            {
                self.store_synced_positions(queue, sync, completed);
                continue;
            }
            for (recording_id, position) in completed.positions {
                let mut sessions = self.sessions.iter_mut();
                let Some(session) = sessions.find(|it| it.recording_id == recording_id) else {
                    continue;
                };
                match &outcome {
                    _ if session.has_sync_failed => {}
                    Outcome::Failed(error) => session.fail_sync(error),
                    _ => {
                        session.publish(position, &mut self.events);
                        // Writes the position into the `.rec.sum` file, if there is one. An error
                        // is ignored: if the last frame looks torn, `store_synced_positions` has
                        // already written the position. Otherwise the position only helps the next
                        // start to distinguish corrupt frames from torn ones.
                        let _ = session.writer.on_synced(position);
                    }
                }
            }
        }
        count
    }

    fn poll_segments(&mut self) -> usize {
        let mut outcomes = Vec::new();
        self.segment_jobs.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        let count = outcomes.len();
        for (ticket, outcome) in outcomes {
            let prepared = match outcome {
                Outcome::Opened(file) => Ok(file),
                Outcome::Failed(error) => Err(error),
                _ => continue,
            };
            let mut sessions = self.sessions.iter_mut();
            let Some(session) = sessions.find(|session| session.writer.awaits(ticket)) else {
                self.kept_segments.on_prepared(ticket, prepared);
                continue;
            };
            if let Err(error) = session.writer.on_prepared(prepared, &mut *self.segment_jobs) {
                session.fail(&error);
            }
        }
        count
    }

    /// Removes recordings that have ended, and reports them to the conductor.
    fn remove_ended(&mut self, now: Nanos) -> usize {
        let mut done = 0;
        let mut index = 0;
        while let Some(session) = self.sessions.get(index) {
            let id = session.recording_id;
            let in_flight = self.syncs[session.sync_queue()].in_flight.as_ref();
            let is_in_flight = in_flight
                .is_some_and(|it| it.positions.iter().any(|(covered_id, _)| *covered_id == id));
            if is_in_flight || !session.has_ended(self.sync_level.kind().is_some()) {
                index += 1;
                continue;
            }
            let session = self.sessions.swap_remove(index);
            if session.failure.is_some() {
                // The disk may be full, so the prepared segment is removed at once.
                session.writer.close(&mut *self.segment_jobs);
            } else if let Some(prepared_segment) = session.writer.into_prepared_segment() {
                self.kept_segments.keep(prepared_segment, now);
            }
            self.events.push(RecorderEvent::Stopped {
                recording_id: session.recording_id,
                position: session.published,
                failure: session.failure,
                counter: session.counter,
            });
            done += 1;
        }
        done
    }
}

impl Session {
    /// Index of this recording's queue in [`Recorder::syncs`].
    fn sync_queue(&self) -> usize {
        usize::from(self.rate_limiter.is_some())
    }

    /// The longest block that the rate limit allows now, in bytes; `None` if the recording has to
    /// wait.
    fn allowed_length(&self, now: Nanos) -> Option<usize> {
        let Some(rate_limiter) = &self.rate_limiter else { return Some(usize::MAX) };
        rate_limiter.block_length_max(self.writer.position() - self.published, now)
    }

    /// Publishes a position. Returns 1 if it is new, otherwise 0. Must not be called after a failed
    /// sync.
    fn publish(&mut self, position: i64, events: &mut Vec<RecorderEvent>) -> usize {
        if position <= self.published {
            return 0;
        }
        self.published = position;
        self.counter.set(position);
        events.push(RecorderEvent::Progress { recording_id: self.recording_id, position });
        1
    }

    /// Ends the recording because of a disk error. Unless a sync has failed, the positions of
    /// complete blocks are still published.
    fn fail(&mut self, error: &io::Error) {
        let code = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                ArchiveErrorCode::StorageSpace
            }
            _ => ArchiveErrorCode::Generic,
        };
        let id = self.recording_id;
        self.failure = Some(Refusal::new(code, format!("recording {id}: disk error: {error}")));
        self.is_ending = true;
    }

    /// Called when a sync has failed, or a synced position could not be stored. Data written since
    /// the last successful sync may be lost, even if a second attempt succeeds.
    fn fail_sync(&mut self, error: &io::Error) {
        self.fail(error);
        self.has_sync_failed = true;
    }

    /// Whether the recording has ended, and no position is left to publish.
    fn has_ended(&self, is_sync_enabled: bool) -> bool {
        if !self.is_ending {
            return false;
        }
        if self.has_sync_failed {
            return true;
        }
        let is_published = !is_sync_enabled || !self.writer.is_unsynced();
        // The segment after a full one is created before the recording ends, since Aeron's tools
        // expect it.
        is_published && (self.writer.is_ready() || self.failure.is_some())
    }
}
