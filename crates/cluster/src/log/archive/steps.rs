//! Polls the parts of [`LogArchive`], and collects their events for the core (crate `consensus`)
//! and their faults for the error log. A member "leaves the log" when an election begins: it stops
//! sending, receiving and recording the log.

use archive_client::{ArchiveError, RecordingSignalEvent};
use client::CorrelationId;
use consensus::{ArchiveInput, Input};
use runtime::Now;
use wire::position::Position;

use super::leave::StoppedRecording;
use super::recording::RecordingEvent;
use super::replication::ReplicationEvent;
use super::{FAULTS_MAX, LogArchive, LogFault, Reader, Source, Task};

impl Source {
    pub(super) fn reader(&mut self) -> Option<&mut Reader> {
        match self {
            Self::Replay(replay) => replay.reader(),
            Self::Leader(leader_log) => leader_log.reader(),
        }
    }
}

impl LogArchive {
    pub(super) fn report(&mut self, input: ArchiveInput) {
        self.inputs.push(Input::Archive(input));
    }

    /// Keeps a fault for the error log. The oldest one is dropped if there are too many.
    pub(super) fn queue_fault(&mut self, fault: LogFault) {
        if self.faults.len() == FAULTS_MAX {
            self.faults.pop_front();
        }
        self.faults.push_back(fault);
    }

    /// Reports the failure of an operation for which the core waits, and keeps the fault for the
    /// error log.
    pub(super) fn on_fault(&mut self, fault: LogFault) {
        if fault.is_fatal() {
            self.on_archive_lost(fault);
        } else {
            self.report(ArchiveInput::Failed);
            self.queue_fault(fault);
        }
    }

    /// Reports that the archive, its storage or the driver is lost. Later passes report nothing.
    fn on_archive_lost(&mut self, fault: LogFault) {
        self.is_lost = true;
        self.report(ArchiveInput::Lost);
        self.queue_fault(fault);
    }

    /// Handles the archive's signals and failures.
    pub(super) fn handle_archive_events(&mut self, now: Now) {
        let environment = &mut self.environment;
        let answered = match &mut self.task {
            Task::Replication(replication) => replication.poll_replication_id(environment),
            Task::Leave(leave) => leave.poll_replication_id(environment),
            Task::None | Task::Recording(_) | Task::Truncation(_) => Ok(()),
        };
        match answered {
            Ok(()) => {}
            // To leave the log, this member must stop its replication. That needs the id of the
            // replication, which the archive has not sent. So the archive is treated as lost.
            Err(fault) if matches!(self.task, Task::Leave(_)) => self.on_archive_lost(fault),
            Err(fault) => self.on_task_fault(fault),
        }
        while let Some(signal) = self.environment.archive.next_signal() {
            self.on_signal(&signal, now);
        }
        while let Some((id, error)) = self.environment.archive.next_failure() {
            self.on_failure(id, error, now);
        }
    }

    fn on_signal(&mut self, signal: &RecordingSignalEvent, now: Now) {
        match &mut self.task {
            Task::None => {}
            Task::Recording(recording) => recording.on_signal(signal),
            Task::Replication(replication) => replication.on_signal(signal, now),
            Task::Truncation(truncation) => truncation.on_signal(signal),
            Task::Leave(leave) => leave.on_signal(signal, now),
        }
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.on_signal(signal);
        }
    }

    fn on_failure(&mut self, id: CorrelationId, error: ArchiveError, now: Now) {
        let fault = match &self.task {
            Task::Recording(recording) => recording.on_failure(id, &error),
            Task::Replication(replication) if replication.has_correlation_id(id) => {
                Some(LogFault::Archive(error.clone()))
            }
            Task::Truncation(truncation) if truncation.id() == id => {
                Some(LogFault::Archive(error.clone()))
            }
            _ => None,
        };
        if let Some(fault) = fault {
            self.on_task_fault(fault);
        } else if matches!(&self.source, Some(Source::Replay(replay)) if replay.id() == id) {
            self.source = None;
            self.on_fault(error.into());
        } else if self.own_replay.take_if(|replay| replay.id() == id).is_some() {
            self.on_fault(error.into());
        } else if self.snapshot.as_ref().is_some_and(|snapshot| snapshot.has_correlation_id(id)) {
            self.on_snapshot_fault(error.into(), now);
        } else {
            // Only the error log needs this failure. It concerns, for example, a catch-up, or a log
            // that the member has left.
            self.queue_fault(error.into());
        }
    }

    /// Reports the first fault of a task, and ignores later ones. Keeps the task, because parts of
    /// it may still run in the archive until the member leaves the log.
    fn on_task_fault(&mut self, fault: LogFault) {
        if !std::mem::replace(&mut self.is_task_failed, true) {
            self.on_fault(fault);
        }
    }

    /// Reports that a snapshot failed, and deletes its recording. The member continues unless the
    /// archive or the driver is gone: a disk that is too full for a snapshot may still have space
    /// for the log.
    fn on_snapshot_fault(&mut self, fault: LogFault, now: Now) {
        let recording_id = self.snapshot.take().and_then(|snapshot| snapshot.recording_id());
        if fault.is_disconnection() {
            self.on_archive_lost(fault);
            return;
        }
        if let Some(id) = recording_id {
            self.discard_snapshot(id, now);
        }
        self.report(ArchiveInput::SnapshotTaken { recording_id: None });
        self.queue_fault(LogFault::Snapshot(Box::new(fault)));
    }

    pub(super) fn step_publication(&mut self, now: Now) {
        let Some(publication) = &mut self.publication else { return };
        match publication.poll(&self.environment, now) {
            Ok(None) => {}
            Ok(Some(session_id)) => {
                self.report(ArchiveInput::PublicationReady { session_id: session_id.0 });
            }
            Err(fault) => {
                self.publication = None;
                self.on_fault(fault);
            }
        }
    }

    pub(super) fn step_source(&mut self, now: Now) {
        let result = match &mut self.source {
            None => return,
            Some(Source::Replay(replay)) => replay.poll(&mut self.environment, now),
            Some(Source::Leader(leader_log)) => leader_log.poll(&self.environment),
        };
        match result {
            Ok(None) => {}
            Ok(Some(input)) => self.report(input),
            Err(fault) => {
                if matches!(self.source, Some(Source::Leader(_))) && !fault.is_fatal() {
                    self.leftovers.search(&mut self.environment);
                }
                self.closing = self.close_source(now);
                self.on_fault(fault);
            }
        }
    }

    pub(super) fn step_snapshot(&mut self, now: Now) {
        let Some(snapshot) = &mut self.snapshot else { return };
        match snapshot.poll(&mut self.environment, now) {
            Ok(None) => {}
            Ok(Some(id)) => {
                self.snapshot = None;
                self.report(ArchiveInput::SnapshotTaken { recording_id: Some(id) });
            }
            Err(fault) => self.on_snapshot_fault(fault, now),
        }
    }

    pub(super) fn step_task(&mut self, now: Now) {
        if self.is_task_failed {
            return;
        }
        let result = match &mut self.task {
            Task::None => Ok(()),
            Task::Recording(_) => self.step_recording(now),
            Task::Replication(_) => self.step_replication(now),
            Task::Truncation(_) => self.step_truncation(now),
            Task::Leave(_) => return self.step_leave(now),
        };
        if let Err(fault) = result {
            self.on_task_fault(fault);
        }
    }

    fn step_recording(&mut self, now: Now) -> Result<(), LogFault> {
        while let Task::Recording(recording) = &mut self.task {
            let Some(event) = recording.poll(&mut self.environment, now)? else { break };
            match event {
                RecordingEvent::Began { recording_id, position } => {
                    self.recording_id = Some(recording_id);
                    self.report(ArchiveInput::RecordingStarted { recording_id, position });
                }
                RecordingEvent::Grew { position } => self.inputs.push(Input::Recorded(position)),
                RecordingEvent::Stopped { position } => {
                    self.task = Task::None;
                    self.on_recording_stopped(position);
                }
            }
        }
        Ok(())
    }

    /// Handles the stop of the recording. If the stream has ended at the same position,
    /// [`Self::step_source`] reports the end of the image later. Otherwise this method reports the
    /// stop.
    fn on_recording_stopped(&mut self, position: Position) {
        let reader = self.source.as_mut().and_then(Source::reader);
        let is_end = reader.is_some_and(|reader| reader.on_recording_stopped(position));
        if !is_end {
            self.report(ArchiveInput::RecordingStopped { position });
        }
    }

    fn step_replication(&mut self, now: Now) -> Result<(), LogFault> {
        let Task::Replication(replication) = &mut self.task else { return Ok(()) };
        let event = replication.poll(&mut self.environment, now)?;
        self.recording_id = replication.recording_id();
        match event {
            None => {}
            Some(ReplicationEvent::Grew(position)) => self.inputs.push(Input::Recorded(position)),
            Some(ReplicationEvent::Completed(recording, position)) => {
                self.task = Task::None;
                self.recording = Some(*recording);
                self.report(ArchiveInput::Replicated { position });
            }
        }
        Ok(())
    }

    fn step_truncation(&mut self, now: Now) -> Result<(), LogFault> {
        let Task::Truncation(truncation) = &mut self.task else { return Ok(()) };
        if let Some(position) = truncation.poll(&mut self.environment, now)? {
            self.task = Task::None;
            self.report(ArchiveInput::Truncated { position });
        }
        Ok(())
    }

    fn step_leave(&mut self, now: Now) {
        let Task::Leave(leave) = &mut self.task else { return };
        match leave.poll(&mut self.environment, self.recording_id, now) {
            Ok(None) => {}
            Ok(Some(stopped)) => self.on_log_left(stopped),
            // The member cannot continue without knowing where its recording ended.
            Err(fault) => self.on_archive_lost(fault),
        }
    }

    fn on_log_left(&mut self, stopped: StoppedRecording) {
        self.task = Task::None;
        let recorded = stopped.as_ref().map_or(Position(0), |(.., end)| *end);
        let (id, recording) = stopped.map(|(id, recording, _)| (id, *recording)).unzip();
        (self.recording_id, self.recording) = (id, recording);
        self.report(ArchiveInput::LogLeft { recorded });
    }
}
