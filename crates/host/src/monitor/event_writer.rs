//! [`EventWriter`]: the thread that watches a driver, an archive and a cluster member (the
//! "parts"), and writes a line for each event.

use std::collections::{BTreeMap, VecDeque};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use cluster::OperatorDesk;
use runtime::{Nanos, Now};
use serde_json::Value;

use super::events::{Event, EventDetector, Level};
use super::marks::with_path;
use super::notification;
use super::observer::Observer;
use super::options::{EventFormat, MonitorOptions};
use super::status::{Phase, Status};

/// How often the thread checks a few counters for a change.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Replaces [`CHECK_INTERVAL`] during an election, whose phases can be short.
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// How often the thread reads the whole status if these counters do not change.
const STATUS_INTERVAL: Nanos = Nanos::from_secs(1);
/// Replaces [`STATUS_INTERVAL`] while a part does not run, or the member knows no leader.
const SHORT_STATUS_INTERVAL: Nanos = Nanos::from_millis(100);
/// How long dropping the `EventWriter` waits for the thread to end. The thread may be blocked, for
/// example if the reader of a pipe has stopped.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// An error that occurs again and again is written only once in this time, in milliseconds.
const ERROR_REPEAT_INTERVAL_MS: i64 = 60_000;
/// At most this many errors are written in [`ERROR_REPEAT_INTERVAL_MS`]. The error logs have all of
/// them.
const ERROR_COUNT_MAX: usize = 20;
/// The text of an error is cut after this many characters.
pub(super) const ERROR_LENGTH_MAX: usize = 1000;
const RECENT_COUNT_MAX: usize = 100;

/// The last events, which the HTTP server shows. All clones share them.
#[derive(Clone, Default)]
pub(super) struct RecentEvents(Arc<Mutex<VecDeque<Event>>>);

impl RecentEvents {
    fn add(&self, event: Event) {
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if events.len() == RECENT_COUNT_MAX {
            events.pop_front();
        }
        events.push_back(event);
    }

    /// The events, the oldest first.
    pub(super) fn to_json(&self) -> Vec<Value> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().map(Event::to_json).collect()
    }
}

/// The handle of the thread. Dropping the handle stops the thread.
pub(super) struct EventWriter {
    stop: Sender<()>,
    /// Nothing is sent: the thread closes this channel when it ends. The mutex only makes this type
    /// `Sync`.
    end: Mutex<Receiver<()>>,
}

impl EventWriter {
    pub(super) fn start(
        observer: Observer,
        options: &MonitorOptions,
        recent: RecentEvents,
        desk: Option<OperatorDesk>,
    ) -> io::Result<Self> {
        let target: Box<dyn Write + Send> = match &options.event_file {
            None => Box::new(io::stderr()),
            Some(path) => {
                let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
                Box::new(file.map_err(with_path(path))?)
            }
        };
        let watcher = Watcher {
            observer,
            detector: EventDetector::default(),
            errors: ErrorLogWatcher::since(os::clock::now()),
            format: options.event_format,
            notifies_systemd: options.notifies_systemd,
            target,
            recent,
            desk,
        };
        let ((stop, stop_request), (end_sender, end)) = (mpsc::channel(), mpsc::channel());
        let subscriber = super::subscriber();
        thread::Builder::new().name("monitor-events".to_string()).spawn(move || {
            let _subscriber = subscriber.as_ref().map(tracing::dispatcher::set_default);
            watcher.run(&stop_request);
            drop(end_sender);
        })?;
        Ok(Self { stop, end: Mutex::new(end) })
    }
}

impl Drop for EventWriter {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.end.get_mut().map(|end| end.recv_timeout(END_TIMEOUT));
    }
}

/// The state of the thread.
struct Watcher {
    observer: Observer,
    detector: EventDetector,
    errors: ErrorLogWatcher,
    format: EventFormat,
    notifies_systemd: bool,
    target: Box<dyn Write + Send>,
    recent: RecentEvents,
    desk: Option<OperatorDesk>,
}

impl Watcher {
    fn run(mut self, stop_request: &Receiver<()>) {
        let (mut last_values, mut status_deadline) = (Vec::new(), Nanos(i64::MIN));
        let mut interval = Duration::ZERO;
        while stop_request.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            let (now, values) = (os::clock::now(), self.observer.member_state_values());
            let is_called = self.desk.as_ref().is_some_and(OperatorDesk::has_work);
            if !is_called && values == last_values && now.mono < status_deadline {
                continue;
            }
            let status = self.write_events(now);
            if self.notifies_systemd {
                os::systemd::notify(&notification::assignments(&status));
            }
            let consensus = status.consensus();
            let is_in_election = consensus.is_some_and(|it| it.phase != Phase::InService);
            let is_settled = status.is_healthy
                && consensus.is_none_or(|it| it.is_leader || it.leader_member_id.is_some());
            last_values = values;
            status_deadline =
                now.mono + if is_settled { STATUS_INTERVAL } else { SHORT_STATUS_INTERVAL };
            interval = if is_in_election { ELECTION_CHECK_INTERVAL } else { CHECK_INTERVAL };
        }
        self.write_events(os::clock::now());
    }

    /// Reads the status, and writes the events since the last call.
    fn write_events(&mut self, now: Now) -> Status {
        let status = self.observer.status(now);
        let to_json = || serde_json::to_string(&status).unwrap_or_default();
        let requests = self.desk.iter().flat_map(|desk| desk.serve(to_json));
        let mut events: Vec<_> =
            requests.map(|text| Event::new(&status, Level::Info, "OPERATOR", text)).collect();
        events.extend(self.detector.on_status(&status));
        events.extend(self.errors.find(&status, &self.observer));
        for event in events {
            let line = match self.format {
                EventFormat::Text => event.to_text() + "\n",
                EventFormat::Json => event.to_json().to_string() + "\n",
                EventFormat::None => String::new(),
            };
            event.trace();
            self.recent.add(event);
            // Writes the line in one call, so that it does not mix with the output of other
            // threads. If the write fails, for example because the disk is full, the line is lost.
            let _ = self.target.write_all(line.as_bytes());
        }
        status
    }
}

/// Turns new entries in the error logs of the parts into events.
struct ErrorLogWatcher {
    /// Errors that last occurred before this time, in milliseconds since 1970, are not new.
    start_ms: i64,
    /// The sum of all error counters when the logs were last read, and the time of that reading.
    last_reading: (i64, i64),
    /// How often each error had occurred at the last reading, by its part and its text. The error
    /// logs have a fixed length, which limits this map.
    counts: BTreeMap<(String, String), i32>,
    /// The texts that were written in the last [`ERROR_REPEAT_INTERVAL_MS`], with their times.
    written: BTreeMap<String, i64>,
}

impl ErrorLogWatcher {
    fn since(now: Now) -> Self {
        let (counts, written) = (BTreeMap::new(), BTreeMap::new());
        Self { start_ms: now.epoch_millis(), last_reading: (0, 0), counts, written }
    }

    fn find(&mut self, status: &Status, observer: &Observer) -> Vec<Event> {
        let (total, now_ms) = (status.error_count(), status.time_ms);
        // Reads the logs only after a change, and at most twice a second.
        if total == self.last_reading.0 || now_ms.abs_diff(self.last_reading.1) < 500 {
            return Vec::new();
        }
        self.last_reading = (total, now_ms);
        self.written
            .retain(|_, time_ms| (0..ERROR_REPEAT_INTERVAL_MS).contains(&(now_ms - *time_ms)));
        let (previous_counts, mut events) = (std::mem::take(&mut self.counts), Vec::new());
        for (part, error) in observer.place().errors().unwrap_or_default() {
            // Takes only the first line, because in Aeron's errors a stack trace follows.
            let line = error.text.lines().next().unwrap_or_default();
            let text: String = format!("{part}: {line}").chars().take(ERROR_LENGTH_MAX).collect();
            let key = (part, error.text);
            let is_new = error.last_seen_ms >= self.start_ms
                && previous_counts.get(&key) != Some(&error.count);
            self.counts.insert(key, error.count);
            if is_new && self.written.len() < ERROR_COUNT_MAX && !self.written.contains_key(&text) {
                self.written.insert(text.clone(), now_ms);
                events.push(Event::new(status, Level::Warning, "ERROR", text));
            }
        }
        events
    }
}
