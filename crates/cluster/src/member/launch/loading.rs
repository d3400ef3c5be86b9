//! Creates the core (crate `consensus`), and loads the newest valid snapshot into it.
//!
//! A snapshot set consists of the snapshots of the module and of all services at one position.
//! Before services load their snapshots, the module checks that the archive has them. With the
//! option `coracle.cluster.wal`, the module also reads them to detect corruption.
//! A service that has begun to load cannot always turn to another snapshot.
//!
//! A corrupt snapshot is repaired from the other members. If that takes long, or if a snapshot is
//! missing, the member uses an older set, and replays more of the log.

use std::collections::VecDeque;

use archive_client::{ArchiveClient, Recording};
use consensus::{Consensus, RecordingId, SnapshotSet};
use runtime::{Nanos, Now, Work};

use super::error::StartError;
use super::joining::Resources;
use super::{CORRUPTION_REPORT_TIMEOUT, ConsensusModule, POLL_INTERVAL, Stage};
use crate::features::snapshot_join::services_to_load;
use crate::files::directory::LogRecording;
use crate::snapshots::module_state::Provenance;
use crate::snapshots::recording::{SnapshotLoad, SnapshotLoadError};

/// Checks the snapshots of a set, and loads the module's snapshot into the core.
pub(super) struct Loading {
    pub(super) resources: Resources,
    archive: ArchiveClient,
    recording: Option<Recording>,
    core: Consensus,
    set: SnapshotSet,
    /// Snapshots of services that have not been checked yet.
    unchecked: VecDeque<RecordingId>,
    /// The snapshot that is being checked or loaded.
    load: SnapshotLoad,
    /// Set if the snapshot of `load` could not be read.
    failed_load: Option<FailedLoad>,
}

enum FailedLoad {
    /// The error, and the deadline for the archive's report that the snapshot is corrupt.
    Unexplained(SnapshotLoadError, Nanos),
    /// The archive has reported it at this time.
    Corrupt(Nanos),
}

impl ConsensusModule {
    /// Creates the core, and begins to load the newest snapshot, if there is one.
    pub(super) fn start(
        &mut self,
        resources: Resources,
        mut archive: ArchiveClient,
        recording: Option<Recording>,
        now: Now,
    ) -> Result<Work, StartError> {
        let log_recording = recording
            .as_ref()
            .and_then(|it| Some(LogRecording { id: RecordingId(it.id), end: it.stop_position? }));
        let settings = &resources.startup.settings;
        let (directory, log_start) =
            (&resources.startup.directory, recording.as_ref().map_or(0, |it| it.start_position.0));
        let service_count = services_to_load(directory, recording.as_ref(), settings);
        let (recovery, set) = directory.recovery(service_count, log_recording);
        // The replay begins at the position of the snapshot, or at 0 if there is none. The log
        // recording must not begin later.
        if set.as_ref().map_or(0, |set| set.position.0) < log_start {
            if self.may_fetch(&resources, true) {
                return self.begin_snapshot_join(resources, archive, recording, now);
            }
            return Err(StartError::NoSnapshot(log_start));
        }
        let mut core = Consensus::new(settings.consensus.clone(), &recovery, self.ports.seed, now);
        crate::member::injected_bugs::apply(&mut core);
        let Some(set) = set else {
            self.run(resources, archive, recording, core, None, now);
            return Ok(Work::done(1));
        };
        let mut unchecked = set.services.iter().copied().collect();
        let load = self.load_next(&resources, &mut archive, &mut unchecked, &set, now);
        let failed_load = None;
        let loading =
            Loading { resources, archive, recording, core, set, unchecked, load, failed_load };
        self.stage = Stage::Loading(Box::new(loading));
        Ok(Work::done(1))
    }

    /// Begins to check the snapshot of the next service. If the snapshots of all services are
    /// checked, begins to load the snapshot of the module instead.
    fn load_next(
        &self,
        resources: &Resources,
        archive: &mut ArchiveClient,
        unchecked: &mut VecDeque<RecordingId>,
        set: &SnapshotSet,
        now: Now,
    ) -> SnapshotLoad {
        let (handle, settings) = (resources.client.handle(), &resources.startup.settings);
        if let Some(id) = unchecked.pop_front() {
            let load = SnapshotLoad::check(archive, &handle, settings, &self.config, id, now);
            return if self.config.member.wal { load } else { load.without_reading() };
        }
        let expected = Provenance {
            position: set.position,
            term: set.term,
            time_unit: settings.consensus.time_unit,
            app_version: self.config.app_version,
        };
        let (config, id) = (&self.config, set.module);
        SnapshotLoad::begin(archive, &handle, settings, config, id, expected, now)
    }

    /// Continues to check the snapshots of the set, one after the other. The module's own snapshot
    /// is the last one: once it is loaded, the module begins to run.
    pub(super) fn load(&mut self, mut loading: Box<Loading>, now: Now) -> Result<Work, StartError> {
        let mut work = loading.resources.step(now)?.and(loading.archive.poll(now)?);
        if loading.failed_load.is_some() {
            return self.await_repair(loading, work, now);
        }
        let Loading { archive, core, load, set, .. } = &mut *loading;
        match load.poll(archive, now, |item| core.restore(item)) {
            Ok(true) if load.recording_id() == set.module => {
                let Loading { resources, archive, recording, core, set, .. } = *loading;
                self.run(resources, archive, recording, core, Some(&set), now);
                return Ok(Work::done(1));
            }
            Ok(true) => {
                let Loading { resources, archive, unchecked, set, .. } = &mut *loading;
                loading.load = self.load_next(resources, archive, unchecked, set, now);
                work = work.and(Work::done(1));
            }
            Ok(false) => work = work.and(Work::done(load.done())),
            Err(error) if error.allows_older_snapshot() => {
                return self.fall_back(loading, &format!("{error}: not used"), now);
            }
            Err(error) => {
                let deadline = now.mono + CORRUPTION_REPORT_TIMEOUT;
                loading.failed_load = Some(FailedLoad::Unexplained(error, deadline));
            }
        }
        self.stage = Stage::Loading(loading);
        Ok(work.due(now.mono + POLL_INTERVAL))
    }

    /// Called while a snapshot cannot be read. If it is corrupt, begins again once it is repaired,
    /// or no more pieces come. Otherwise fails with the error of the read.
    fn await_repair(
        &mut self,
        mut loading: Box<Loading>,
        work: Work,
        now: Now,
    ) -> Result<Work, StartError> {
        let Loading { resources, archive, load, failed_load, .. } = &mut *loading;
        let received = Work::done(resources.receive(drop, now));
        let work = work.and(received).and(resources.step_repair(archive, now));
        let is_corrupt = resources.repair.damaged().any(|id| id == load.recording_id());
        let is_alone = resources.startup.settings.members.len() == 1;
        *failed_load = match failed_load.take() {
            Some(FailedLoad::Unexplained(..)) if is_corrupt => Some(FailedLoad::Corrupt(now.mono)),
            Some(FailedLoad::Unexplained(error, until)) if now.mono >= until => {
                return Err(error.into());
            }
            Some(FailedLoad::Corrupt(since)) => {
                (is_corrupt && !is_alone && now.mono < resources.repair.piece_deadline(since))
                    .then_some(FailedLoad::Corrupt(since))
            }
            unchanged => unchanged,
        };
        if failed_load.is_none() {
            let Loading { resources, archive, recording, .. } = *loading;
            return self.start(resources, archive, recording, now);
        }
        self.stage = Stage::Loading(loading);
        Ok(work.due(now.mono + POLL_INTERVAL))
    }

    /// Marks a missing or incomplete snapshot as invalid, and starts from an older set.
    fn fall_back(
        &mut self,
        mut loading: Box<Loading>,
        finding: &str,
        now: Now,
    ) -> Result<Work, StartError> {
        let directory = &mut loading.resources.startup.directory;
        let _ = directory.invalidate(loading.load.recording_id())?;
        directory.findings.push(finding.to_string());
        let Loading { resources, archive, recording, .. } = *loading;
        self.start(resources, archive, recording, now)
    }
}
