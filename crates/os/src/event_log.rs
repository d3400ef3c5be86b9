//! Writes the event log of the process ([`runtime::event_log`]), and switches it on and off when
//! the process receives SIGUSR1.
//!
//! Agents only put lines into a queue. A thread writes them, so that a slow terminal or disk does
//! not delay the agents.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use runtime::event_log::{EventLog, EventOptions, WriteLine, printable};

use crate::signal;

/// Maximum number of lines that wait to be written. Further lines are dropped, and counted.
const CAPACITY: usize = 16_384;
/// How often the thread checks for a signal while no events arrive.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long an ending process waits until the last lines are written. The wait is limited because a
/// write can block forever, for example if the reader of a pipe has stopped.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The log that [`start`] has created last.
static PROCESS_EVENT_LOG: Mutex<Option<EventLog>> = Mutex::new(None);

/// The event log of this process. It is always off unless [`start`] was called before.
pub(crate) fn process_event_log() -> EventLog {
    PROCESS_EVENT_LOG.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default()
}

/// Keeps the event log of the process running. When it is dropped, the last lines are written.
#[must_use = "the event log ends when this value is dropped"]
pub struct EventLogWriter {
    must_end: Arc<AtomicBool>,
    /// Closed when the thread ends.
    end: Receiver<()>,
}

/// Starts the event log of this process. From then on, SIGUSR1 switches the log on and off.
///
/// An agent gets the log from its ports ([`crate::ports`]) when the agent starts. So call this
/// function before you launch a driver, an archive or a node. A program that launches one node
/// after another calls this function before each launch.
///
/// # Errors
/// The file in the options cannot be opened, the thread cannot be started, or the signal handler
/// cannot be installed.
pub fn start(options: &EventOptions) -> io::Result<EventLogWriter> {
    let target: Box<dyn Write + Send> = match &options.file {
        // Uses standard output, as Aeron does. Scripts may treat output on standard error as a
        // failure.
        None => Box::new(io::stdout()),
        Some(path) => {
            // Only the user of the process can read the file, like the other files of a node.
            let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
            let with_path = |error: io::Error| {
                let text = format!("aeron.event.log.filename={}: {error}", path.display());
                io::Error::new(error.kind(), text)
            };
            Box::new(file.map_err(with_path)?)
        }
    };
    let unavailable = options.unavailable();
    if !unavailable.is_empty() {
        let names = unavailable.join(", ");
        report(&format!("aeron.event.log: events of single frames are not logged: {names}"));
    }
    let unknown = options.unknown();
    if !unknown.is_empty() {
        let names = printable(&unknown.join(", "));
        report(&format!("aeron.event.*: unknown event names are ignored: {names}"));
    }
    let (lines, queue) = sync_channel(CAPACITY);
    let dropped = Arc::new(AtomicU64::new(0));
    let log = EventLog::new(options.on_demand(), queue_writer(lines, Arc::clone(&dropped)));
    log.switch(!options.chosen().is_empty());
    *PROCESS_EVENT_LOG.lock().unwrap_or_else(PoisonError::into_inner) = Some(log.clone());
    let must_end = Arc::new(AtomicBool::new(false));
    let (end_sender, end) = sync_channel(0);
    let writer = Writer {
        log,
        queue,
        dropped,
        target,
        is_signalled: signal::event_log_request()?,
        must_end: Arc::clone(&must_end),
        _end: end_sender,
    };
    thread::Builder::new().name("event-log".to_string()).spawn(move || writer.run())?;
    Ok(EventLogWriter { must_end, end })
}

impl Drop for EventLogWriter {
    fn drop(&mut self) {
        // Release: pairs with the load of the thread.
        self.must_end.store(true, Ordering::Release);
        // Nothing is sent: the thread closes the channel when it ends.
        let _ = self.end.recv_timeout(END_TIMEOUT);
    }
}

/// Puts lines into the queue. Counts those that do not fit.
fn queue_writer(lines: SyncSender<String>, dropped: Arc<AtomicU64>) -> WriteLine {
    Box::new(move |line| {
        if lines.try_send(line).is_err() {
            dropped.fetch_add(1, Ordering::Relaxed);
        }
    })
}

/// The thread that writes the lines.
struct Writer {
    log: EventLog,
    queue: Receiver<String>,
    /// Number of lines that did not fit into the queue, since the last report.
    dropped: Arc<AtomicU64>,
    target: Box<dyn Write + Send>,
    is_signalled: Arc<AtomicBool>,
    must_end: Arc<AtomicBool>,
    _end: SyncSender<()>,
}

impl Writer {
    fn run(mut self) {
        // Acquire: pairs with the store in `EventLogWriter::drop`.
        while !self.must_end.load(Ordering::Acquire) {
            self.run_once(SIGNAL_CHECK_INTERVAL);
        }
        while let Ok(line) = self.queue.try_recv() {
            self.write(line);
        }
    }

    /// Writes the next line, if one arrives in time, and handles a signal.
    fn run_once(&mut self, timeout: Duration) {
        match self.queue.recv_timeout(timeout) {
            Ok(line) => self.write(line),
            // The queue is never closed, because the log of the process keeps its sender.
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            self.write(format!("{dropped} events were dropped: they came too fast"));
        }
        if self.is_signalled.swap(false, Ordering::Relaxed) {
            let is_on = !self.log.is_on();
            self.log.switch(is_on);
            report(if is_on { "event log on" } else { "event log off" });
        }
    }

    /// Writes a line with one call, so that it does not mix with the output of other threads. If it
    /// cannot be written, for example to a full disk, it is lost.
    fn write(&mut self, mut line: String) {
        line.push('\n');
        let _ = self.target.write_all(line.as_bytes());
    }
}

/// Writes a message for the operator to standard output. If that fails, the message is lost.
fn report(text: &str) {
    let _ = io::stdout().write_all(format!("{text}\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use runtime::event_log::EventSet;
    use runtime::event_log::codes::cluster::ROLE_CHANGE;

    use super::*;

    /// Keeps what was written.
    #[derive(Clone, Default)]
    struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

    impl Write for SharedBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A writer whose queue has room for one line.
    fn writer(target: SharedBuffer) -> Writer {
        let (lines, queue) = sync_channel(1);
        let dropped = Arc::new(AtomicU64::new(0));
        let write = queue_writer(lines, Arc::clone(&dropped));
        Writer {
            log: EventLog::new(EventOptions::default().on_demand(), write),
            queue,
            dropped,
            target: Box::new(target),
            is_signalled: Arc::default(),
            must_end: Arc::default(),
            _end: sync_channel(0).0,
        }
    }

    #[test]
    fn each_signal_toggles_the_event_log() {
        let mut writer = writer(SharedBuffer::default());
        for is_on in [true, false, true] {
            writer.is_signalled.store(true, Ordering::Relaxed);
            writer.run_once(Duration::ZERO);
            assert_eq!(writer.log.is_on(), is_on);
            writer.run_once(Duration::ZERO);
            assert_eq!(writer.log.is_on(), is_on, "without another signal, nothing changes");
        }
    }

    #[test]
    fn the_event_log_can_be_started_several_times_in_one_process() {
        assert!(!process_event_log().is_on());
        for _ in 0..2 {
            let options =
                EventOptions { cluster: EventSet::of(&[ROLE_CHANGE]), ..silent_options() };
            let writer = start(&options).unwrap();
            assert!(process_event_log().is_on());
            drop(writer);
            drop(start(&silent_options()).unwrap());
            assert!(!process_event_log().is_on());
        }
    }

    /// Options with which no event is logged, and the lines would go nowhere.
    fn silent_options() -> EventOptions {
        EventOptions { file: Some("/dev/null".into()), ..EventOptions::default() }
    }

    #[test]
    fn events_that_do_not_fit_into_the_queue_are_counted() {
        let written = SharedBuffer::default();
        let mut writer = writer(written.clone());
        writer.log.switch(true);
        for role in ["FOLLOWER", "CANDIDATE", "LEADER"] {
            writer.log.log(ROLE_CHANGE, || role.to_string());
        }
        writer.run_once(Duration::ZERO);
        let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        let expected = "1970-01-01T00:00:00.000Z cluster ROLE_CHANGE: FOLLOWER\n\
                        2 events were dropped: they came too fast\n";
        assert_eq!(text, expected);
    }
}
