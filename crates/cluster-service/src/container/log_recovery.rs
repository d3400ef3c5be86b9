//! [`LogRecovery`]: replays the part of the log that a service has missed, because its stream has
//! ended early or was never joined. It needs only `recording.log` and the archive, so it also works
//! under the consensus module of Aeron.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use runtime::background::Background;
use runtime::files::read_start;
use runtime::{Nanos, Now, Work};
use wire::bytes::Reader;
use wire::cluster::recording_log::{Entry, EntryKind};
use wire::position::Position;

use super::active::CycleContext;
use super::log_reader::{IncompleteMessage, Progress, alias};
use crate::archive::playback::{FAILURE_TIMEOUT, Playback, RETRY_INTERVAL};
use crate::link::counters::next_search_time;

const FILE_NAME: &str = "recording.log";
/// Enough for a million entries.
const FILE_LENGTH_MAX: u64 = 64 << 20;

pub(super) struct LogRecovery {
    step: Step,
    /// Until when the id of the recording is looked for.
    deadline: Nanos,
}

enum Step {
    WaitUntil(Nanos),
    LookUp { result: Receiver<io::Result<i64>>, _queue: Box<dyn Background> },
    Read(Playback),
    Done,
}

impl LogRecovery {
    pub(super) fn new(now: Now) -> Self {
        Self { step: Step::WaitUntil(now.mono), deadline: now.mono + FAILURE_TIMEOUT }
    }

    /// Lets the service execute the log towards `end`, which must be committed and lie beyond the
    /// service's position. Also returns whether a snapshot is due after the last event.
    pub(super) fn poll(
        &mut self,
        end: Position,
        incomplete: &mut IncompleteMessage,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<(Work, bool), String> {
        let CycleContext { config, ports, handle, host, link, pending_errors, .. } = cycle;
        let failed = |cause| format!("cannot replay the log that the service has missed: {cause}");
        self.step = match &mut self.step {
            Step::WaitUntil(at) if now.mono < *at => return Ok((Work::NONE.due(*at), false)),
            Step::WaitUntil(_) => {
                let (files, path) = (Arc::clone(&ports.files), config.directory.join(FILE_NAME));
                let ((sender, result), mut queue) = (sync_channel(1), ports.background());
                queue.run(Box::new(move || {
                    let file = files.open_for_reading(&path);
                    let bytes = file.and_then(|file| read_start(&*file, FILE_LENGTH_MAX));
                    let _ = sender.send(bytes.and_then(|bytes| log_recording_id(&bytes)));
                }));
                Step::LookUp { result, _queue: queue }
            }
            Step::LookUp { result, .. } => match result.try_recv() {
                Ok(Ok(id)) => {
                    let range = (host.read_position(), end);
                    Step::Read(Playback::of_log(id, range, alias(config.service_id)))
                }
                Err(TryRecvError::Empty) if now.mono < self.deadline => {
                    return Ok((Work::NONE.due(next_search_time(now)), false));
                }
                other => {
                    let error = other.ok().and_then(Result::err);
                    let error = error.unwrap_or_else(|| io::ErrorKind::TimedOut.into());
                    let path = config.directory.join(FILE_NAME);
                    let cause = failed(format!("{}: {error}", path.display()));
                    if now.mono >= self.deadline {
                        return Err(cause);
                    }
                    pending_errors.push(cause);
                    Step::WaitUntil(now.mono + RETRY_INTERVAL)
                }
            },
            // More was committed meanwhile. The pause lets the driver free the last replay.
            Step::Done => {
                self.deadline = now.mono + FAILURE_TIMEOUT;
                Step::WaitUntil(now.mono + RETRY_INTERVAL)
            }
            Step::Read(playback) => {
                let mut progress = Ok(Progress::default());
                let work = playback.poll((config, handle), pending_errors, now, |image| {
                    progress =
                        incomplete.read_on((image, end), host, link, (handle, &*ports.files));
                });
                if playback.is_complete() {
                    self.step = Step::Done;
                }
                let is_snapshot_due = progress?.is_snapshot_due;
                return Ok((work.map_err(failed)?, is_snapshot_due));
            }
        };
        Ok((Work::done(1), false))
    }
}

/// The recording that all leadership terms in the content of `recording.log` name.
fn log_recording_id(bytes: &[u8]) -> io::Result<i64> {
    let mut reader = Reader::new(bytes);
    let entries = std::iter::from_fn(|| Entry::read(&mut reader).ok()).flatten();
    let terms = entries.filter(|entry| entry.is_valid && entry.kind == EntryKind::Term);
    let mut ids = terms.map(|entry| entry.recording_id).filter(|&id| id >= 0);
    let first = ids.next().filter(|&first| ids.all(|id| id == first));
    first.ok_or_else(|| io::Error::other("expected terms that name one recording"))
}
