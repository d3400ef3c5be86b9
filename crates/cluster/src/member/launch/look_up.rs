//! Connects to the archive, and finds the recording of the log there: the stages `ConnectArchive`
//! and `LookUp`.

use archive_client::{ArchiveClient, Recording, Request};
use consensus::RecordingId;
use runtime::{Nanos, Now, Work};

use super::error::StartError;
use super::joining::Resources;
use super::{CORRUPTION_REPORT_TIMEOUT, ConsensusModule, POLL_INTERVAL, Stage};

/// The stage that finds the recording of the log, and waits until it has stopped.
pub(super) struct LookUp {
    pub(super) resources: Resources,
    archive: ArchiveClient,
    id: RecordingId,
    step: LookUpStep,
    /// The start goes on at this time, even if the archive has not listed its holes.
    deadline: Nanos,
}

enum LookUpStep {
    List(Request<Option<Recording>>),
    /// The archive is asked to stop the recording, which is still active.
    Stop(Request<bool>),
    /// The archive is asked for the holes that it has found at its start. The core has to know
    /// them before it decides anything.
    Survey(Box<Recording>),
    /// Lists the recording again at this time.
    Pause {
        until: Nanos,
    },
}

impl ConsensusModule {
    pub(super) fn connect_archive(
        &mut self,
        mut connecting: Box<(Resources, archive_client::Connecting)>,
        now: Now,
    ) -> Result<Work, StartError> {
        let work = connecting.0.step(now)?.due(connecting.1.deadline());
        let Some(archive) = connecting.1.poll(now)? else {
            self.stage = Stage::ConnectArchive(connecting);
            return Ok(work);
        };
        self.look_up_log(connecting.0, archive, now)
    }

    /// Begins to look up the recording that recording.log names as the log.
    pub(super) fn look_up_log(
        &mut self,
        resources: Resources,
        mut archive: ArchiveClient,
        now: Now,
    ) -> Result<Work, StartError> {
        match resources.startup.directory.recording_id() {
            None => self.begin_snapshot_join(resources, archive, None, now),
            Some(id) => {
                let step = LookUpStep::List(archive.list_recording(id.0));
                let deadline = now.mono + CORRUPTION_REPORT_TIMEOUT;
                let look_up = LookUp { resources, archive, id, step, deadline };
                self.stage = Stage::LookUp(Box::new(look_up));
                Ok(Work::done(1))
            }
        }
    }

    pub(super) fn look_up(
        &mut self,
        mut lookup: Box<LookUp>,
        now: Now,
    ) -> Result<Work, StartError> {
        let mut work = lookup.resources.step(now)?.and(lookup.archive.poll(now)?);
        let LookUp { resources, archive, id, step, deadline } = &mut *lookup;
        let (next, done) = match step {
            LookUpStep::List(request) => match archive.take(*request).transpose()? {
                None => (None, 0),
                Some(None) => return Err(StartError::NoRecording(id.0)),
                Some(Some(recording)) if recording.stop_position.is_some() => {
                    (Some(LookUpStep::Survey(Box::new(recording))), 1)
                }
                // The recording is active: an earlier process of this member has not stopped it.
                Some(Some(_)) => {
                    (Some(LookUpStep::Stop(archive.stop_recording_by_identity(id.0))), 1)
                }
            },
            LookUpStep::Stop(request) => match archive.take(*request).transpose()? {
                None => (None, 0),
                Some(_) => (Some(LookUpStep::Pause { until: now.mono + POLL_INTERVAL }), 1),
            },
            LookUpStep::Survey(recording) => {
                work = work.and(resources.step_repair(archive, now));
                if resources.repair.is_surveying() && now.mono < *deadline {
                    (None, 0)
                } else {
                    let recording = Some((**recording).clone());
                    let LookUp { resources, archive, .. } = *lookup;
                    return self.begin_snapshot_join(resources, archive, recording, now);
                }
            }
            LookUpStep::Pause { until } if now.mono >= *until => {
                (Some(LookUpStep::List(archive.list_recording(id.0))), 1)
            }
            LookUpStep::Pause { .. } => (None, 0),
        };
        if let Some(next) = next {
            *step = next;
        }
        self.stage = Stage::LookUp(lookup);
        Ok(work.and(Work::done(done)).due(now.mono + POLL_INTERVAL))
    }
}
