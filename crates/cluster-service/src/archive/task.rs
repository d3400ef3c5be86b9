//! Takes a snapshot of the service after the log has requested one.
//!
//! ```text
//! [Finishing -->] Recording --> recorded
//!                     | failed
//!                     v
//!                 Finishing --> Deleting --> failed
//! ```
//!
//! A service writes its state in several calls of `take_snapshot`, and may keep a cursor between
//! them. If the calls stopped in the middle of a failed snapshot, the next snapshot would begin at
//! that cursor. So after a failure the container calls the service until it has written its whole
//! state, and drops the output. This is the stage `Finishing`. If this stage fails or takes too
//! long, the next snapshot begins with `Finishing`. All other snapshots begin with `Recording`.
//! `Finishing` has nothing to do for a service that can abandon its snapshot.
//!
//! After `Finishing`, the recording of the failed snapshot is deleted (`Deleting`), so that
//! failures do not fill the disk.

use client::Handle;
use runtime::{Nanos, Now, Work};
use wire::position::Position;

use crate::archive::{RecordingDeletion, SnapshotRecording};
use crate::config::Config;
use crate::host::Host;
use crate::snapshot::{PendingSnapshot, Step};

/// Time limit for a service to write the rest of a failed snapshot.
const FINISHING_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Cause of the failure after [`SnapshotTask::cancel`].
const CANCELLED: &str = "cancelled because of an election or a shutdown";

/// A snapshot in progress.
pub(crate) struct SnapshotTask {
    pub(crate) position: Position,
    /// False for a follower or a standby that takes it alone.
    pub(crate) is_by_all: bool,
    /// Whether the service may go on meanwhile, until it was asked to.
    pub(crate) may_freeze: bool,
    started: Nanos,
    stage: Stage,
    /// Limit of the recording in bytes per second; 0 means no limit.
    rate: i64,
    is_cancelled: bool,
}

enum Stage {
    /// Waits until the files that it names are durable. If the service can go on meanwhile, the
    /// stage `Recording` waits for those of its tables.
    AwaitingFiles,
    /// The service writes the rest of a failed snapshot.
    Finishing(Finishing, AfterFinishing),
    Recording(Box<SnapshotRecording>),
    Deleting(Box<RecordingDeletion>, String),
    Ended,
}

/// What follows the stage `Finishing`.
enum AfterFinishing {
    /// The service has written the rest of an earlier snapshot: record the new one.
    Record,
    /// Delete the recording, if there is one, and report this cause of the failure.
    Fail(String, Option<Box<RecordingDeletion>>),
}

/// Result of [`SnapshotTask::poll`].
pub(crate) enum Progress {
    Running(Work),
    /// The snapshot is complete, in the recording with this id.
    Recorded(i64),
    /// The snapshot has failed for this reason. If its recording could not be deleted, the text
    /// says why.
    Failed(String),
}

impl SnapshotTask {
    pub(crate) const fn new(position: Position, rate: i64, now: Now) -> Self {
        let (started, stage) = (now.mono, Stage::AwaitingFiles);
        Self {
            position,
            is_by_all: true,
            may_freeze: false,
            started,
            stage,
            rate,
            is_cancelled: false,
        }
    }

    /// Makes the snapshot fail, without recording any more of it.
    pub(crate) const fn cancel(&mut self) {
        self.is_cancelled = true;
    }

    pub(crate) const fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::AwaitingFiles)
    }

    pub(crate) fn awaits_files(&self) -> bool {
        !self.has_begun() || matches!(&self.stage, Stage::Recording(it) if it.awaits_files())
    }

    /// The id of the recording, until the service begins to write.
    pub(crate) fn unbegun_recording(&self) -> Option<i64> {
        let Stage::Recording(recording) = &self.stage else { return None };
        recording.unbegun_id()
    }

    pub(crate) const fn started(&self) -> Nanos {
        self.started
    }

    /// Continues the snapshot. After each call, the caller has to check whether the service has
    /// failed. If so, the container ends, and the caller must not call this method again.
    pub(crate) fn poll(
        &mut self,
        config: &Config,
        handle: &Handle,
        (host, are_files_durable): (&mut Host, Result<bool, String>),
        now: Now,
    ) -> Progress {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::AwaitingFiles => match are_files_durable {
                _ if self.is_cancelled => return Progress::Failed(CANCELLED.to_string()),
                Ok(true) if host.has_unfinished_snapshot() => {
                    let finishing = Finishing::new(PendingSnapshot::default(), now);
                    Stage::Finishing(finishing, AfterFinishing::Record)
                }
                Ok(true) => return self.record(config, handle, now),
                Ok(false) => {
                    self.stage = Stage::AwaitingFiles;
                    return Progress::Running(Work::NONE);
                }
                Err(cause) => return Progress::Failed(cause),
            },
            Stage::Finishing(mut finishing, next_step) => {
                match (finishing.step(host, now), next_step) {
                    (Ok(Step::More), next_step) => Stage::Finishing(finishing, next_step),
                    (Ok(Step::Done), AfterFinishing::Record) => {
                        return self.record(config, handle, now);
                    }
                    (Err(cause), AfterFinishing::Record) => return Progress::Failed(cause),
                    // The first failure is reported, even if this stage has failed as well.
                    (_, AfterFinishing::Fail(cause, None)) => return Progress::Failed(cause),
                    (_, AfterFinishing::Fail(cause, Some(deletion))) => {
                        Stage::Deleting(deletion, cause)
                    }
                }
            }
            Stage::Recording(recording) if self.is_cancelled => {
                stage_after_failure(*recording, host, CANCELLED.to_string(), now)
            }
            Stage::Recording(mut recording) => match are_files_durable
                .and_then(|has_files| recording.poll(handle, (host, has_files), now))
            {
                Ok(Ok(recording_id)) => return Progress::Recorded(recording_id),
                // The snapshot is not complete yet.
                Ok(Err(work)) => {
                    self.stage = Stage::Recording(recording);
                    return Progress::Running(work);
                }
                Err(cause) => stage_after_failure(*recording, host, cause, now),
            },
            Stage::Deleting(mut deletion, cause) => match deletion.poll(now) {
                Ok(Some(work)) => {
                    self.stage = Stage::Deleting(deletion, cause);
                    return Progress::Running(work);
                }
                Ok(None) => return Progress::Failed(cause),
                Err(deletion_error) => {
                    return Progress::Failed(format!("{cause}; {deletion_error}"));
                }
            },
            Stage::Ended => return Progress::Failed("the snapshot has already ended".to_string()),
        };
        Progress::Running(Work::done(1))
    }

    fn record(&mut self, config: &Config, handle: &Handle, now: Now) -> Progress {
        match SnapshotRecording::new(config, handle, self.rate, now) {
            Ok(recording) => self.stage = Stage::Recording(Box::new(recording)),
            Err(cause) => return Progress::Failed(cause),
        }
        Progress::Running(Work::done(1))
    }
}

/// The stage after a recording has failed for this `cause`.
fn stage_after_failure(
    recording: SnapshotRecording,
    host: &mut Host,
    cause: String,
    now: Now,
) -> Stage {
    host.abandon_snapshot();
    let (pending, deletion) = recording.abort(now);
    let next_step = AfterFinishing::Fail(cause, deletion.map(Box::new));
    Stage::Finishing(Finishing::new(pending, now), next_step)
}

/// Calls the service until it has written the rest of its snapshot, and drops the output.
struct Finishing {
    /// Keeps the last message that the service wrote. The service may read this message with
    /// [`SnapshotWriter::last`](crate::snapshot::SnapshotWriter::last), to continue after it.
    ///
    /// If a new snapshot begins with this stage, there is no message at first, because those of the
    /// failed snapshot are gone.
    pending: PendingSnapshot,
    deadline: Nanos,
}

impl Finishing {
    fn new(pending: PendingSnapshot, now: Now) -> Self {
        Self { pending, deadline: now.mono + FINISHING_TIMEOUT }
    }

    /// Calls the service once, if its snapshot is unfinished.
    fn step(&mut self, host: &mut Host, now: Now) -> Result<Step, String> {
        if !host.has_unfinished_snapshot() {
            return Ok(Step::Done);
        }
        if now.mono >= self.deadline {
            let seconds = FINISHING_TIMEOUT.as_millis() / 1_000;
            return Err(format!("an earlier snapshot was not finished within {seconds} s"));
        }
        let step = host.take_snapshot(&mut self.pending)?;
        // Marks the messages as sent, without sending them.
        self.pending.drain(|_| true);
        Ok(step)
    }
}
