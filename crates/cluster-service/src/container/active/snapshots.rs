//! Begins, continues and acknowledges the snapshots of a service.

use runtime::{Nanos, Now, Work};
use wire::cluster::Role;
use wire::cluster::files::SnapshotProgress;

use super::{Active, CommandedSnapshot, CycleContext, LogState, StopReason};
use crate::archive::task::{Progress, SnapshotTask};
use crate::container::log_reader::IncompleteMessage;
use crate::feed::Feed;

/// The files of tables may have to wait for several compactions.
const TABLES_TIMEOUT: Nanos = Nanos::from_secs(300);
/// The limit for a snapshot that all members take, since nobody answers clients meanwhile.
const TABLES_TIMEOUT_BY_ALL: Nanos = Nanos::from_secs(30);

impl Active {
    pub(super) fn begin_commanded_snapshot(
        &mut self,
        commanded_snapshot: &CommandedSnapshot,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<(), String> {
        self.log = LogState::None;
        self.incomplete = IncompleteMessage::default();
        if commanded_snapshot.is_cancelled {
            return cycle.link.acknowledge(cycle.host.event.position, cycle.host.event.time, -1);
        }
        self.begin_snapshot(commanded_snapshot.rate, cycle, now)?;
        self.snapshot.iter_mut().for_each(|it| it.is_by_all = false);
        Ok(())
    }

    /// `rate` limits the recording, in bytes per second; 0 means no limit.
    pub(super) fn begin_snapshot(
        &mut self,
        rate: i64,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<(), String> {
        let event = cycle.host.event;
        if !cycle.host.gate.allows_snapshot() {
            cycle.pending_errors.push(format!(
                "snapshot at {} failed: the services of no quorum have confirmed this state in \
                 time (docs/services/state-hash.md)",
                event.position.0
            ));
            return cycle.link.acknowledge(event.position, event.time, -1);
        }
        // A snapshot is skipped if an earlier container crashed or failed while the service wrote
        // it: another attempt would probably end in the same way. A new container reads the log
        // from the last complete snapshot, so it may reach several such snapshots again. The mark
        // file stores the position of only the last one, so all earlier snapshots are skipped too.
        if cycle.mark.begin_snapshot(event.position) {
            let mut task = SnapshotTask::new(event.position, rate, now);
            task.may_freeze = event.role == Role::Leader
                && cycle.files.tables.as_ref().is_some_and(|it| it.allows_background_snapshot());
            self.snapshot = Some(Box::new(task));
            return Ok(());
        }
        cycle.pending_errors.push(format!(
            "snapshot at {} is skipped: the service ended while writing this or a later snapshot",
            event.position.0
        ));
        cycle.link.acknowledge(event.position, event.time, -1)
    }

    /// Continues a snapshot, and acknowledges it once it has ended. The container reads no log
    /// until then, so that the whole snapshot belongs to one log position.
    pub(super) fn step_snapshot(
        &mut self,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        let (Some(task), None) = (&mut self.snapshot, &self.background) else {
            return Ok(Work::NONE);
        };
        let event = cycle.host.event;
        let recording_id = match poll(task, cycle, now)? {
            Ok(recording_id) => recording_id,
            Err(work) => {
                let id = task.unbegun_recording().filter(|_| std::mem::take(&mut task.may_freeze));
                let Some(id) = id.filter(|_| cycle.host.freeze()) else { return Ok(work) };
                task.is_by_all = false;
                report(task, None, cycle);
                self.background = self.snapshot.take();
                Some(id)
            }
        };
        self.snapshot = None;
        // For the module, -1 in place of a recording id means that the snapshot failed.
        cycle.link.acknowledge(event.position, event.time, recording_id.unwrap_or(-1))?;
        Ok(Work::done(1))
    }

    /// Continues a snapshot that is acknowledged, and that the service writes between its events.
    pub(super) fn step_background(
        &mut self,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        let Some(task) = &mut self.background else { return Ok(Work::NONE) };
        // The module has given it up at an election.
        if cycle.host.event.role != Role::Leader || self.snapshot.is_some() {
            task.cancel();
        }
        match poll(task, cycle, now)? {
            Ok(recording_id) => report(task, Some(recording_id.is_some()), cycle),
            Err(work) => return Ok(work),
        }
        self.background = None;
        Ok(Work::done(1))
    }
}

fn report(task: &SnapshotTask, is_recorded: Option<bool>, cycle: &mut CycleContext<'_>) {
    let (has_ended, is_recorded) = (is_recorded.is_some(), is_recorded == Some(true));
    let message = SnapshotProgress { log_position: task.position.0, has_ended, is_recorded };
    cycle.host.requests.push(&message, cycle.host.event.position);
}

/// The inner result is `Err` while the snapshot runs, and then has its recording unless it failed.
fn poll(
    task: &mut SnapshotTask,
    cycle: &mut CycleContext<'_>,
    now: Now,
) -> Result<Result<Option<i64>, Work>, StopReason> {
    let files = match task.awaits_files() {
        true => prepare_files(task, cycle, now),
        false => Ok(true),
    };
    let progress = task.poll(cycle.config, cycle.handle, (cycle.host, files), now);
    if let Some(cause) = cycle.host.take_failure() {
        return Err(StopReason::Failed(format!("service: {cause}")));
    }
    let recording_id = match progress {
        Progress::Running(work) => return Ok(Err(work)),
        Progress::Recorded(recording_id) => Some(recording_id),
        Progress::Failed(cause) => {
            cycle.pending_errors.push(format!("snapshot at {} failed: {cause}", task.position.0));
            None
        }
    };
    cycle.mark.end_snapshot();
    cycle.files.tables.iter_mut().for_each(|it| it.end_snapshot(recording_id));
    cycle.counters.on_snapshot(now.mono - task.started(), cycle.config.snapshot_threshold);
    Ok(Ok(recording_id))
}

/// Whether the files that the snapshot will name are durable.
fn prepare_files(
    task: &SnapshotTask,
    cycle: &mut CycleContext<'_>,
    now: Now,
) -> Result<bool, String> {
    let within = |timeout, cause: &str| match now.mono < task.started() + timeout {
        true => Ok(false),
        false => Err(cause.to_string()),
    };
    let (mut parts, files) = cycle.split();
    if !task.has_begun() && !Feed::prepare_snapshot(&mut parts, files, now.mono)? {
        return within(cycle.config.archive_timeout, "the disk does not sync the feed");
    }
    match cycle.files.tables.as_mut().map_or(Ok(true), |it| it.prepare_snapshot(cycle.host))? {
        true => Ok(true),
        false if task.may_freeze && !task.has_begun() => Ok(true),
        false => {
            let timeout = if task.is_by_all { TABLES_TIMEOUT_BY_ALL } else { TABLES_TIMEOUT };
            within(timeout, "the disk does not write the tables")
        }
    }
}
