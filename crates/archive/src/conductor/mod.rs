//! The conductor: handles requests, images and completed jobs, and runs recorder and replayer.
//!
//! [`FullPassTimer`](runtime::duty_cycle::FullPassTimer) divides the duty cycles into short and
//! full passes. A short pass runs only recorder and replayer. A full pass runs, in this order:
//! requests, sessions, listings, recordings, recorder, replayer, deletions, replications, recording
//! events, the sync of the catalog, the scrub, and retries of failed writes of stop positions. The
//! search for holes and their repair follow the replayer.
//!
//! The conductor owns the catalog and all control sessions. Only the recorder writes frames, and
//! only the replayer publishes them.

mod catalog_sync;
mod channel;
mod corruption;
mod cuts;
mod event_log;
pub(crate) mod events;
mod migration;
mod pieces;
mod recordings;
mod replays;
mod replication;
mod requests;
mod scrub;
mod segments;
mod source;
mod stop_positions;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use client::{CorrelationId, Handle};
use runtime::agent::{Halt, Work};
use runtime::background::Background;
use runtime::event_log::EventLog;
use runtime::event_log::codes::archive as codes;
use runtime::ports::Ports;
use runtime::random::Rng;
use wire::counters::Label;
use wire::time::Now;

use crate::conductor::catalog_sync::CatalogSync;
use crate::conductor::events::EventsStream;
use crate::config::Config;
use crate::control::authentication::Authenticator;
use crate::control::listing::{Listing, Step};
use crate::control::outbox::Signal;
use crate::control::refusal::Refusal;
use crate::control::session::{Session, SessionContext};
use crate::counters::{ArchiveCounters, CounterValues};
use crate::files::catalog::Catalog;
use crate::files::directory::Directory;
use crate::files::history::History;
use crate::files::mark_file::MarkFile;
use crate::files::unwritten::UnwrittenRecordings;
use crate::recorder::writer::Store;
use crate::recorder::{Recorder, RecorderEvent};
use crate::replayer::{ReplayEvent, Replayer};

use corruption::CorruptionTracker;
use recordings::{ActiveRecording, RecordingSubscription};
use replays::ReplayToken;
use replication::Replication;
use segments::Deletion;
pub(crate) use source::RequestSource;
use stop_positions::PendingStops;

/// What [`Conductor::new`] needs, once the driver has created the subscriptions and counters.
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) archive_id: i64,
    pub(crate) client: Handle,
    pub(crate) directory: Directory,
    pub(crate) authenticator: Box<dyn Authenticator>,
    pub(crate) sources: Vec<RequestSource>,
    pub(crate) events: EventsStream,
    pub(crate) counters: ArchiveCounters,
    pub(crate) ends_stalled_replays: bool,
}

pub(crate) struct Conductor {
    config: Config,
    archive_id: i64,
    client: Handle,
    store: Store,
    catalog: Catalog,
    unwritten: UnwrittenRecordings,
    catalog_sync: CatalogSync,
    mark_file: MarkFile,
    event_log: EventLog,
    history: History,
    history_sync: recordings::HistorySync,
    background: Box<dyn Background>,
    authenticator: Box<dyn Authenticator>,
    rng: Rng,
    sources: Vec<RequestSource>,
    next_session_id: i64,
    sessions: BTreeMap<i64, Session>,
    subscriptions: BTreeMap<i64, RecordingSubscription>,
    /// The recordings in progress, by recording id.
    active_recordings: BTreeMap<i64, ActiveRecording>,
    recorder: Recorder,
    replayer: Replayer,
    replay_tokens: Vec<ReplayToken>,
    deletions: Vec<Deletion>,
    replications: Vec<Replication>,
    corruption: CorruptionTracker,
    scrub: scrub::Scrub,
    pieces: pieces::Pieces,
    kept_cuts: cuts::KeptCuts,
    /// The recordings whose files may have old frames beyond their stop positions.
    unchecked_tails: BTreeSet<i64>,
    pending_stops: PendingStops,
    /// This queue and the next one are empty between passes. They are fields only so that their
    /// memory is reused.
    recorder_events: Vec<RecorderEvent>,
    replay_events: Vec<ReplayEvent>,
    events: EventsStream,
    counters: ArchiveCounters,
    /// Whether the last full pass did no work.
    was_idle: bool,
    /// See [`Conductor::request_work_done`].
    request_work_done: usize,
    /// Lock of the archive's directory, held until the conductor is dropped.
    _lock: Box<dyn runtime::files::FileLock>,
}

impl Conductor {
    pub(crate) fn new(setup: Setup, ports: &Ports, now: Now) -> Self {
        let Setup { config, directory, .. } = setup;
        let Directory { store, catalog, unwritten, mark_file, history, lock, survey, .. } =
            directory;
        let mut rng = ports.rng("archive");
        let sync_kind = config.storage.catalog_file_sync_level.kind();
        let mut conductor = Self {
            archive_id: setup.archive_id,
            client: setup.client,
            recorder: Recorder::new(&store, &config.storage, ports),
            replayer: Replayer::new(&store, setup.ends_stalled_replays),
            catalog_sync: CatalogSync::new(sync_kind, ports.background()),
            history_sync: recordings::HistorySync::new(ports.background()),
            background: ports.background(),
            event_log: ports.event_log(),
            authenticator: setup.authenticator,
            // The first id is random, so that new sessions are unlikely to have the ids of an
            // earlier run.
            next_session_id: i64::from(rng.next_i32() & i32::MAX),
            rng,
            sources: setup.sources,
            sessions: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            active_recordings: BTreeMap::new(),
            replay_tokens: Vec::new(),
            deletions: Vec::new(),
            replications: Vec::new(),
            corruption: CorruptionTracker::default(),
            scrub: scrub::Scrub::default(),
            pieces: pieces::Pieces::new(ports.background()),
            kept_cuts: cuts::KeptCuts::new(survey.cuts),
            unchecked_tails: survey.unchecked_tails,
            pending_stops: PendingStops::default(),
            recorder_events: Vec::new(),
            replay_events: Vec::new(),
            events: setup.events,
            counters: setup.counters,
            was_idle: true,
            request_work_done: 0,
            store,
            catalog,
            unwritten,
            mark_file,
            history,
            config,
            _lock: lock,
        };
        for finding in directory.findings {
            conductor.log_error(&finding, now);
        }
        conductor.on_start_surveyed(survey.damaged, &survey.incomplete, now);
        conductor
    }

    /// Runs a full pass.
    ///
    /// # Errors
    /// The catalog cannot be written or synced.
    pub(crate) fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        self.event_log.begin_pass(now);
        self.counters.on_pass(self.was_idle, now);
        let mut done = self.serve_requests(now);
        done += self.step_sessions(now);
        done += self.step_listings(now);
        done += self.step_history_sync(now) + self.step_recordings(now);
        self.request_work_done = done;
        let mut work = self.recorder.do_work(now.mono);
        done += self.handle_recorder_events(now);
        work = work.and(self.replayer.do_work(&self.client, now));
        done += self.handle_replay_events(now);
        done += self.step_corruption(now) + self.step_pieces(now);
        self.expire_cuts(now);
        done += self.step_deletions(now);
        let (replication_work, replications_due) = self.step_replications(now);
        done += replication_work;
        match self.events.do_work() {
            Ok(published) => done += published,
            Err(error) => {
                self.log_error(&format!("recording events are not published: {error}"), now)
            }
        }
        done += self.catalog_sync.do_work(&mut self.catalog).map_err(|error| {
            Halt::Failed(format!("catalog cannot be synced: {error}{}", self.describe_disk()))
        })?;
        if let Some(error) = self.catalog_sync.compaction_error.take() {
            self.log_error(&error.to_string(), now);
        }
        self.update_counters();
        let deadline =
            self.mark_file.beat(now).min(self.step_scrub(now)).min(self.retry_stops(now));
        let deadline = deadline.min(self.pieces.next_deadline());
        let session_deadline = self.sessions.values().map(Session::next_deadline).min();
        work = work.and(Work::done(done).due(deadline).due(replications_due));
        self.was_idle = work.done == 0;
        Ok(session_deadline.map_or(work, |deadline| work.due(deadline)))
    }

    /// Amount of work that the last full pass did for clients: requests, sessions, listings and
    /// changes of recordings.
    pub(crate) const fn request_work_done(&self) -> usize {
        self.request_work_done
    }

    /// Runs a short pass, which only records and replays.
    pub(crate) fn do_short_pass(&mut self, now: Now) -> Work {
        self.event_log.begin_pass(now);
        let mut work = self.recorder.do_work(now.mono);
        let mut done = self.handle_recorder_events(now);
        if self.replayer.count() > 0 {
            work = work.and(self.replayer.do_work(&self.client, now));
            done += self.handle_replay_events(now);
        }
        work.and(Work::done(done))
    }

    /// Closes the archive. Writes the recorded position of each active recording into the catalog
    /// as its stop position, and syncs the catalog. Blocks.
    pub(crate) fn close(&mut self, now: Now) {
        self.end_recordings(now);
        let synced = self.catalog.settle();
        if let Err(error) = synced {
            self.log_error(&format!("catalog cannot be synced: {error}"), now);
        }
        self.replayer.stop_all(None);
        for (_, session) in std::mem::take(&mut self.sessions) {
            session.revoke();
        }
        self.mark_file.terminate();
    }

    /// Logs an error and counts it.
    fn log_error(&mut self, text: &str, now: Now) {
        self.counters.on_error();
        self.mark_file.record_error(now, text);
    }

    fn update_counters(&mut self) {
        self.counters.update(&CounterValues {
            sessions: self.sessions.len(),
            recordings: self.active_recordings.len(),
            replays: self.replayer.count(),
            written: self.recorder.written(),
            read: self.replayer.read(),
        });
    }

    fn step_sessions(&mut self, now: Now) -> usize {
        let mut context = SessionContext {
            client: &self.client,
            authenticator: &mut *self.authenticator,
            completed_sync: self.catalog_sync.completed(),
            connect_timeout: self.config.limits.connect_timeout,
            ping_interval: self.config.limits.session_liveness_check_interval,
            now,
        };
        let mut done = 0;
        let mut ended = Vec::new();
        for session in self.sessions.values_mut() {
            done += session.do_work(&mut context);
            if session.has_ended() {
                ended.push(session.id());
            }
        }
        for id in ended {
            self.remove_session(id, now);
        }
        done
    }

    fn remove_session(&mut self, id: i64, now: Now) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.replay_tokens.retain(|token| token.control_session_id != id);
        self.event_log.log(codes::CONTROL_SESSION_STATE_CHANGE, || {
            let closed = if session.is_rejected() { "credentials rejected" } else { "closed" };
            format!("session {id} has ended: {}", session.abort_reason().unwrap_or(closed))
        });
        if let Some(reason) = session.abort_reason() {
            self.reject_request_image(session.image(), reason);
        }
        // These messages name neither the client nor the session. The error log stores equal
        // messages only once, so it does not fill up when a client tries again and again.
        if session.is_rejected() {
            self.log_error("refused a client: its credentials were rejected", now);
        } else if let Some(reason) = session.abort_reason() {
            self.log_error(&format!("control session ended: {reason}"), now);
        }
        session.revoke();
    }

    fn reject_request_image(&self, image: CorrelationId, reason: &str) {
        let mut sources = self.sources.iter();
        if let Some(position) = sources.find_map(|source| source.position_of(image)) {
            // The driver reports the rejection to the remote client. This archive does not need the
            // driver's response.
            drop(self.client.reject_image(image, position, reason));
        }
    }

    /// Sends the next messages of each listing, for sessions without other messages to send.
    fn step_listings(&mut self, now: Now) -> usize {
        let mut done = 0;
        let mut next = i64::MIN;
        while let Some((&id, session)) = self.sessions.range(next..).next() {
            next = id + 1;
            if session.listing.is_none() || !session.may_send_listing() {
                continue;
            }
            let context = SessionContext {
                client: &self.client,
                authenticator: &mut *self.authenticator,
                completed_sync: self.catalog_sync.completed(),
                connect_timeout: self.config.limits.connect_timeout,
                ping_interval: self.config.limits.session_liveness_check_interval,
                now,
            };
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            let Some(mut listing) = session.listing.take() else { continue };
            let mut is_back_pressured = false;
            let step = listing.step(&self.catalog, id, |bytes| {
                let is_sent = session.send_listing_message(bytes, &context);
                is_back_pressured |= !is_sent;
                is_sent
            });
            done += usize::from(!is_back_pressured);
            if step == Step::More {
                session.listing = Some(listing);
            }
        }
        done
    }

    fn handle_replay_events(&mut self, now: Now) -> usize {
        let mut events = std::mem::take(&mut self.replay_events);
        self.replayer.take_events(&mut events);
        let count = events.len();
        for event in events.drain(..) {
            match event {
                ReplayEvent::Started { control_session_id, correlation_id, replay_session_id } => {
                    self.event_log.log(codes::REPLAY_SESSION_STATE_CHANGE, || {
                        format!("replay {replay_session_id} has started, request {correlation_id}")
                    });
                    // The barrier is 0: a replay does not change the catalog, so the response waits
                    // for no sync.
                    self.confirm(control_session_id, correlation_id, replay_session_id, 0);
                }
                ReplayEvent::Failed {
                    recording_id,
                    control_session_id,
                    correlation_id,
                    refusal,
                } => {
                    self.event_log.log(codes::REPLAY_SESSION_ERROR, || {
                        format!("recording {recording_id}: {}", refusal.message)
                    });
                    if let Some(position) = refusal.corrupt_at {
                        self.suspect(recording_id, position);
                        // The counter is requested before the client learns of the failure.
                        self.step_corruption(now);
                    }
                    self.refuse(control_session_id, correlation_id, &refusal);
                }
                ReplayEvent::Ended { recording_id, replay_session_id, position } => {
                    self.event_log.log(codes::REPLAY_SESSION_STATE_CHANGE, || {
                        event_log::replay_end(replay_session_id, recording_id, position)
                    });
                }
            }
        }
        self.replay_events = events;
        count
    }

    /// Queues a success response, to be sent once the catalog sync with the number `barrier` has
    /// completed.
    fn confirm(&mut self, session_id: i64, correlation_id: i64, relevant_id: i64, barrier: u64) {
        self.event_log.log(codes::CMD_OUT_RESPONSE, || {
            event_log::response(session_id, correlation_id, Ok(relevant_id))
        });
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.confirm(correlation_id, relevant_id, barrier);
        }
    }

    /// Queues an error response.
    fn refuse(&mut self, control_session_id: i64, correlation_id: i64, refusal: &Refusal) {
        self.event_log.log(codes::CMD_OUT_RESPONSE, || {
            event_log::response(control_session_id, correlation_id, Err(refusal))
        });
        if let Some(session) = self.sessions.get_mut(&control_session_id) {
            session.refuse(correlation_id, refusal);
        }
    }

    /// Queues a signal for a session. If syncs are enabled, the signal waits until the reported
    /// change is synced.
    fn signal(&mut self, control_session_id: i64, signal: &Signal) {
        self.event_log
            .log(codes::RECORDING_SIGNAL, || event_log::signal(control_session_id, signal));
        let barrier = self.catalog_sync.barrier(&mut self.catalog);
        if let Some(session) = self.sessions.get_mut(&control_session_id) {
            session.outbox.push_signal(control_session_id, signal, barrier);
        }
    }

    fn begin_listing(&mut self, session_id: i64, listing: Listing) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.listing = Some(listing);
        }
    }

    /// The label of a counter: `text`, followed by the archive's id. `text` is cut if it is too
    /// long.
    fn counter_label(&self, text: &str) -> Label {
        Label::ending_with(text, &format!(" - archiveId={}", self.archive_id))
    }

    fn usable_space(&self) -> io::Result<u64> {
        self.store.files.usable_space(&self.store.directory)
    }
}
