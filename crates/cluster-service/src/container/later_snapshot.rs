//! The stage of a container whose service has failed because the program lacks the log's rules.
//!
//! The container asks its module for a later snapshot of another member, and loads each copy on
//! trial into a new instance of the service. It reads no log meanwhile. If a trial succeeds, module
//! and container start again, and the module installs that snapshot.

use runtime::{Nanos, Now, Work};
use wire::cluster::snapshot_join::{
    LaterSnapshotMessage, SnapshotTried, SnapshotWanted, TrySnapshot,
};
use wire::position::Position;

use super::active::StopReason;
use super::{Container, Running, Stage};
use crate::archive::SnapshotLoad;
use crate::fingerprints::Gate;
use crate::host::Host;
use crate::interface::managed::read_skips;
use crate::link::ModuleCommand;
use crate::link::counters::{CommitPosition, is_restart_requested};

/// A module of Aeron or of an earlier version does not answer, and neither does a standby.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(5);
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);
/// The messages to the module are short, and a cause may quote the user's data.
const CAUSE_CHARACTERS_MAX: usize = 2_000;

pub(super) struct LaterSnapshot {
    commit: CommitPosition,
    /// The failure of the service.
    cause: String,
    /// Whether the container has acknowledged its start. The member votes only after that.
    has_started: bool,
    /// `None` once the module has answered.
    deadline: Option<Nanos>,
    /// The recording of the present or last trial.
    recording_id: Option<i64>,
    /// Without the load, it waits for the files of the snapshot.
    trial: Option<(Host, Option<SnapshotLoad>)>,
}

impl Container {
    /// The stage that follows a failure of the service, if a later snapshot may help. There is only
    /// one such attempt.
    pub(super) fn seek_later_snapshot(
        &mut self,
        cause: &str,
        has_started: bool,
        now: Now,
    ) -> Option<Stage> {
        let commit = self.commit.take()?;
        let has_passed_pause = self.host.has_passed_pause;
        self.host.managed().filter(|service| has_passed_pause || service.lacks_earlier_rules())?;
        let _ = self.host.take_failure();
        self.host.new_service()?;
        self.host.sessions.disconnect_all();
        let (position, service_id) = (self.host.event.position, self.config.service_id);
        self.host.requests.push(&SnapshotWanted { log_position: position.0, service_id }, position);
        Some(Stage::LaterSnapshot(Box::new(LaterSnapshot {
            commit,
            cause: cause.to_string(),
            has_started,
            deadline: Some(now.mono + ANSWER_TIMEOUT),
            recording_id: None,
            trial: None,
        })))
    }

    pub(super) fn step_later_snapshot(
        &mut self,
        mut stage: Box<LaterSnapshot>,
        running: &mut Running,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        let (handle, service_id) = (running.handle.clone(), self.config.service_id);
        if !stage.commit.is_alive(&handle) {
            return Err(match is_restart_requested(&handle, self.config.cluster_id) {
                true => StopReason::ModuleEnded,
                false => StopReason::Failed(stage.cause),
            });
        }
        let (sent, _) = running.link.flush(&mut self.host.requests)?;
        let command = running.link.poll()?;
        let mut work = Work::done(sent + usize::from(command.is_some()));
        let bytes = if let Some(ModuleCommand::LaterSnapshot(bytes)) = command {
            bytes
        } else {
            Vec::new()
        };
        match LaterSnapshotMessage::decode(&bytes) {
            Ok(Some(LaterSnapshotMessage::SnapshotSought(it))) if it.service_id == service_id => {
                self.on_module_answer(&mut stage, running)?;
            }
            Ok(Some(LaterSnapshotMessage::TrySnapshot(it))) if it.service_id == service_id => {
                self.on_module_answer(&mut stage, running)?;
                if stage.recording_id.replace(it.recording_id) != Some(it.recording_id) {
                    stage.trial = Some(self.begin_trial(&it, running)?);
                }
            }
            Ok(Some(LaterSnapshotMessage::SnapshotNotFound(it))) if it.service_id == service_id => {
                stage.cause = format!(
                    "{}. This member cannot join from a later snapshot either: {}. It has deleted \
                     nothing, so the earlier program starts. If other members have later rules, \
                     run `coracle snapshot` there, and start this program again",
                    stage.cause,
                    String::from_utf8_lossy(it.cause)
                );
                stage.deadline = Some(now.mono);
            }
            _ => {}
        }
        if stage.deadline.is_some_and(|deadline| now.mono >= deadline) {
            return match stage.has_started {
                true => Err(StopReason::Failed(stage.cause)),
                false => self.fail_start(stage.cause, running, now),
            };
        }
        work = work.and(self.step_trial(&mut stage, running, now));
        Ok((Stage::LaterSnapshot(stage), work.due(now.mono + POLL_INTERVAL)))
    }

    /// Lets the module begin its election, because the others may need its vote for the leader from
    /// which it learns the leadership terms.
    fn on_module_answer(
        &self,
        stage: &mut LaterSnapshot,
        running: &mut Running,
    ) -> Result<(), String> {
        stage.deadline = None;
        if std::mem::replace(&mut stage.has_started, true) {
            return Ok(());
        }
        let event = self.host.event;
        running.link.acknowledge(event.position, event.time, running.handle.client_id().0)
    }

    fn begin_trial(
        &mut self,
        request: &TrySnapshot,
        running: &Running,
    ) -> Result<(Host, Option<SnapshotLoad>), String> {
        let service = self.host.new_service().ok_or("new_instance has returned no service")?;
        let mut host = Host::new(service, &self.config);
        host.set_aeron(running.handle.clone());
        if let Some(tables) = &running.files.tables {
            host.open_store(&self.ports.files, tables.folders.clone(), true);
        }
        host.gate = Gate::new(self.host.gate.build(), None);
        host.event.position = Position(request.log_position);
        host.event.time = request.timestamp;
        host.event.leadership_term_id = request.leadership_term_id;
        Ok((host, Some(SnapshotLoad::new(request.recording_id))))
    }

    fn step_trial(&mut self, stage: &mut LaterSnapshot, running: &mut Running, now: Now) -> Work {
        let (Some((host, load)), Some(recording_id)) = (&mut stage.trial, stage.recording_id)
        else {
            return Work::NONE;
        };
        let (context, errors) = ((&self.config, &running.handle), &mut self.pending_errors);
        let loaded = load.as_mut().map_or(Ok(None), |it| it.poll(context, host, errors, now));
        load.take_if(|_| matches!(loaded, Ok(None)));
        let result = match (loaded, running.files.tables.as_mut()) {
            (Ok(Some(work)), _) => return work,
            (Ok(None), Some(tables)) => match tables.prepare_start(recording_id, host) {
                true => self.start_on_trial(host),
                false if tables.is_start_hopeless() => Err("no member gives its files".into()),
                false => return Work::NONE,
            },
            (Ok(None), None) => self.start_on_trial(host),
            (Err(cause), _) => Err(cause),
        };
        stage.trial = None;
        let cause = result.err().map(|it| format!("snapshot: {it}")).unwrap_or_default();
        let cause: String = cause.chars().take(CAUSE_CHARACTERS_MAX).collect();
        let (service_id, cause) = (self.config.service_id, cause.as_bytes());
        let tried = SnapshotTried { recording_id, service_id, cause };
        self.host.requests.push(&tried, self.host.event.position);
        Work::done(1)
    }

    /// A service may refuse its snapshot only at the start, when it has all of it.
    fn start_on_trial(&self, host: &mut Host) -> Result<(), String> {
        let skips = read_skips(&*self.ports.files, &self.config.directory)?;
        if let Some(service) = host.managed() {
            skips.into_iter().for_each(|position| service.skip(position));
        }
        host.on_start();
        let failure = host.take_failure();
        host.on_terminate();
        failure.map_or(Ok(()), Err)
    }
}
