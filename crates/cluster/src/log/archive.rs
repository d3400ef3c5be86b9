//! Does the I/O for the log: its publication, image, replays and recording. Also records the
//! consensus module's own snapshot.
//!
//! The core (crate `consensus`) requests operations with [`ArchiveAction`]s.
//! [`LogArchive::perform`] begins them, and [`LogArchive::poll`] reports their results as
//! [`ArchiveInput`]s.
//!
//! At most one operation on the recording of the log runs at a time (`Task`). Besides, there may be
//! a publication, an image that is read, and replays to followers.
//!
//! A member *leaves the log* when an election begins: [`ArchiveAction::LeaveLog`] ends the
//! publication, the image, the replays and the running `Task`. Then [`ArchiveInput::LogLeft`]
//! reports where the recording has ended. This report does not wait until the archive has ended the
//! replays. A snapshot that is being recorded continues.

mod catchups;
pub(crate) mod environment;
mod fault;
mod join;
mod leave;
mod leftovers;
mod own_replay;
mod publication;
mod reader;
pub(crate) mod recording;
mod replay;
mod replication;
mod steps;

use std::collections::VecDeque;

use archive_client::{ArchiveClient, Recording, SourceLocation};
use client::{Handle, Image};
use consensus::{
    ArchiveAction, ArchiveInput, Input, LeadershipTermId, MemberId, Outcome, RecordingId,
};
use runtime::{Nanos, Now, Work};
use wire::position::{Position, SessionId, StreamId};

use crate::log::follower::LogFollower;
use crate::log::publisher::LogPublisher;
use crate::options::channels;
use crate::options::config::{Config, Settings};
use crate::snapshots::recording::SnapshotRecording;
use catchups::Catchups;
use environment::{Cleanup, Environment};
pub use fault::{LogArchiveError, LogFault};
use join::{ClosingSubscription, LeaderLog};
use leave::Leave;
use leftovers::Leftovers;
use publication::LogPublication;
use reader::Reader;
use recording::LogRecording;
use replay::Replay;
use replication::{Replication, Truncation};

/// Stream on which an archive receives requests by default, as in Aeron.
const ARCHIVE_STREAM_DEFAULT: StreamId = StreamId(10);
/// Maximum number of faults that wait for [`LogArchive::next_fault`]. Older ones are dropped.
const FAULTS_MAX: usize = 64;

/// A value that [`LogArchive`] needs to perform an action. The caller must get the value from the
/// core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestToCore {
    /// The endpoint to which the log is replayed for this follower, from
    /// the status of the core. Pass it to
    /// [`LogArchive::give_catchup_endpoint`].
    CatchupEndpoint(MemberId),
    /// The messages of a snapshot, from [`crate::snapshots::module_state::messages`]. Pass them to
    /// [`LogArchive::begin_snapshot`].
    Snapshot {
        /// Position of the snapshot.
        position: Position,
        /// Leadership term of the snapshot.
        term: LeadershipTermId,
    },
}

/// The operation that runs on the recording of the log.
enum Task {
    None,
    Recording(LogRecording),
    Replication(Replication),
    Truncation(Truncation),
    Leave(Box<Leave>),
}

/// The stream from which the module reads the log.
enum Source {
    /// A replay of this member's own recording.
    Replay(Replay),
    /// The log of the leader.
    Leader(LeaderLog),
}

/// Performs the core's [`ArchiveAction`]s. Owned by the module's agent.
pub struct LogArchive {
    environment: Environment,
    /// The archive's description of this member's recording of the log, from the time when the
    /// recording last stopped.
    recording: Option<Recording>,
    /// Id of that recording. It is set when the recording begins. The description above is set only
    /// when the recording stops.
    recording_id: Option<RecordingId>,
    publication: Option<LogPublication>,
    source: Option<Source>,
    /// Whether the module skips the live log in `source`, and reads `own_replay` instead: a replay
    /// of this member's growing recording. A follower does so after it has begun a snapshot that no
    /// other member takes.
    skips_live_log: bool,
    own_replay: Option<Replay>,
    follower: LogFollower,
    /// Set if the driver failed to add or remove a destination of the subscription to the leader's
    /// log. This member has then given up the subscription, and the driver is closing its sockets.
    /// This member finishes leaving the log only once they are closed.
    closing: Option<ClosingSubscription>,
    task: Task,
    /// Whether the task has failed. Then it is not polled again until the core leaves the log.
    is_task_failed: bool,
    catchups: Catchups,
    cleanup: Cleanup,
    leftovers: Leftovers,
    snapshot: Option<Box<SnapshotRecording>>,
    requests_to_core: VecDeque<RequestToCore>,
    inputs: Vec<Input<'static>>,
    faults: VecDeque<LogFault>,
    /// Whether the archive, its storage or the driver is lost. Then all later actions are ignored.
    is_lost: bool,
}

impl LogArchive {
    /// Takes over the module's session with its archive. `recording` is this member's recording of
    /// the log, which has stopped; `None` if there is no log yet.
    #[must_use]
    pub fn new(
        archive: ArchiveClient,
        handle: &Handle,
        settings: &Settings,
        config: &Config,
        recording: Option<Recording>,
    ) -> Self {
        let environment = Environment {
            archive,
            archive_stream: ARCHIVE_STREAM_DEFAULT,
            handle: handle.clone(),
            settings: settings.clone(),
            channels: config.channels.clone(),
        };
        Self {
            environment,
            recording_id: recording.as_ref().map(|recording| RecordingId(recording.id)),
            recording,
            publication: None,
            source: None,
            skips_live_log: false,
            own_replay: None,
            follower: LogFollower::new(config.app_version),
            closing: None,
            task: Task::None,
            is_task_failed: false,
            catchups: Catchups::default(),
            cleanup: Cleanup::default(),
            leftovers: Leftovers::default(),
            snapshot: None,
            requests_to_core: VecDeque::new(),
            inputs: Vec::new(),
            faults: VecDeque::new(),
            is_lost: false,
        }
    }

    /// Sets the stream on which the archives of the other members receive requests. The default is
    /// 10, as in Aeron.
    #[must_use]
    pub(crate) const fn with_archive_stream(mut self, stream_id: StreamId) -> Self {
        self.environment.archive_stream = stream_id;
        self
    }

    /// Performs one action of [`consensus::Consensus::drain_archive`]. After the drain, call
    /// [`LogArchive::next_request_to_core`] until it returns `None`.
    ///
    /// While the member leaves the log, returns `BackPressured` for all actions except `LeaveLog`
    /// and `TakeSnapshot`.
    ///
    /// # Errors
    /// The action cannot be performed, which is a bug: see [`LogArchiveError`].
    pub fn perform(
        &mut self,
        action: &ArchiveAction,
        now: Now,
    ) -> Result<Outcome, LogArchiveError> {
        if self.is_lost {
            return Ok(Outcome::Done);
        }
        match *action {
            ArchiveAction::LeaveLog => self.leave(now),
            ArchiveAction::TakeSnapshot { position, term } => {
                self.requests_to_core.push_back(RequestToCore::Snapshot { position, term });
            }
            _ if matches!(self.task, Task::Leave(_)) => return Ok(Outcome::BackPressured),
            _ => self.perform_on_log(action, now)?,
        }
        Ok(Outcome::Done)
    }

    fn perform_on_log(&mut self, action: &ArchiveAction, now: Now) -> Result<(), LogArchiveError> {
        let environment = &mut self.environment;
        let recording_id = self.recording_id.ok_or(LogArchiveError::NoRecording);
        match *action {
            // `perform` handles these.
            ArchiveAction::LeaveLog | ArchiveAction::TakeSnapshot { .. } => {}
            ArchiveAction::CreatePublication { position } => {
                let recording = self.recording.as_ref();
                let publication = LogPublication::create(environment, recording, position);
                self.publication = Some(publication);
            }
            ArchiveAction::RecordPublication => self.record_publication(now)?,
            ArchiveAction::StartReplay { from, to } => {
                let replay = Replay::start(environment, recording_id?, (from, to), now);
                self.store_replay(replay);
            }
            ArchiveAction::StopReplay => self.stop_replay(),
            ArchiveAction::Replicate { from_member, leader_recording_id, stop } => {
                self.replicate(from_member, leader_recording_id, stop)?;
            }
            ArchiveAction::Truncate { position } => {
                let truncation = Truncation::start(environment, recording_id?, position, now);
                self.begin(Task::Truncation(truncation));
            }
            ArchiveAction::OpenLog { session_id, is_catchup, .. } => {
                let leader_log = LeaderLog::open(environment, SessionId(session_id), is_catchup);
                self.source = Some(Source::Leader(leader_log));
            }
            ArchiveAction::RecordImage => self.record_image(now)?,
            ArchiveAction::AddLiveDestination => match &mut self.source {
                Some(Source::Leader(leader_log)) => leader_log.add_live_destination(environment),
                _ => return Err(LogArchiveError::NoLog),
            },
            ArchiveAction::RemoveCatchupDestination => match &mut self.source {
                Some(Source::Leader(leader_log)) => leader_log.remove_catchup_destination(),
                _ => return Err(LogArchiveError::NoLog),
            },
            ArchiveAction::StartCatchup { member, from } => {
                self.catchups.register(member, from);
                self.requests_to_core.push_back(RequestToCore::CatchupEndpoint(member));
            }
            ArchiveAction::StopCatchup { member } => {
                self.catchups.stop(environment, &mut self.cleanup, member);
            }
        }
        Ok(())
    }

    fn begin(&mut self, task: Task) {
        self.task = task;
        self.is_task_failed = false;
    }

    fn record_publication(&mut self, now: Now) -> Result<(), LogArchiveError> {
        let publication = self.publication.as_ref().ok_or(LogArchiveError::NoPublication)?;
        let session_id = publication.session_id().ok_or(LogArchiveError::NoPublication)?;
        let log = &self.environment.settings.log;
        let channel = channels::log_recording(log, publication.tags(), session_id).to_string();
        self.record(channel, session_id, SourceLocation::Local, now);
        Ok(())
    }

    fn record_image(&mut self, now: Now) -> Result<(), LogArchiveError> {
        let Some(Source::Leader(leader_log)) = &self.source else {
            return Err(LogArchiveError::NoLog);
        };
        let (channel, session_id) = (leader_log.channel().to_string(), leader_log.session_id());
        self.record(channel, session_id, SourceLocation::Remote, now);
        Ok(())
    }

    /// Extends this member's recording of the log, or starts the first one.
    fn record(
        &mut self,
        channel: String,
        session_id: SessionId,
        location: SourceLocation,
        now: Now,
    ) {
        let stream_id = self.environment.log_stream();
        let archive = &mut self.environment.archive;
        let auto_stop = true;
        let request = match self.recording_id {
            Some(id) => archive.extend_recording(id.0, &channel, stream_id, location, auto_stop),
            None => archive.start_recording(&channel, stream_id, location, auto_stop),
        };
        self.begin(Task::Recording(LogRecording::new(request, channel, session_id, now)));
    }

    fn stop_replay(&mut self) {
        match self.source.take() {
            Some(Source::Replay(replay)) => {
                replay.stop(&mut self.environment, &mut self.cleanup);
            }
            other => self.source = other,
        }
    }

    fn replicate(
        &mut self,
        from: MemberId,
        source: RecordingId,
        stop: Position,
    ) -> Result<(), LogArchiveError> {
        let members = &self.environment.settings.members;
        let leader = members.iter().find(|member| member.id == from).cloned();
        let leader = leader.ok_or(LogArchiveError::Stranger(from.0))?;
        let own_recording_id = self.recording_id;
        let replication =
            Replication::start(&mut self.environment, &leader, source, own_recording_id, stop);
        self.begin(Task::Replication(replication));
        Ok(())
    }

    /// Closes all streams of the log, and begins to stop the operations that run in the archive.
    fn leave(&mut self, now: Now) {
        // Drops the reports about this log that the core has not received yet.
        self.inputs.retain(|input| {
            let Input::Archive(input) = input else { return false };
            matches!(input, ArchiveInput::SnapshotTaken { .. } | ArchiveInput::Lost)
        });
        self.requests_to_core.retain(|request| matches!(request, RequestToCore::Snapshot { .. }));
        self.publication = None;
        self.catchups.stop_all(&mut self.environment, &mut self.cleanup);
        let closing = self.close_source(now).or_else(|| self.closing.take());
        let mut task = std::mem::replace(&mut self.task, Task::None);
        // A truncation has failed if the archive refused it or its deadline has passed. In both
        // cases there is nothing left to wait for.
        if self.is_task_failed && matches!(task, Task::Truncation(_)) {
            task = Task::None;
        }
        let leave = Leave::begin(&mut self.environment, task, self.recording_id, closing, now);
        self.begin(Task::Leave(Box::new(leave)));
    }

    fn close_source(&mut self, now: Now) -> Option<ClosingSubscription> {
        self.skips_live_log = false;
        self.stop_own_replay();
        match self.source.take()? {
            Source::Leader(leader_log) => leader_log.leave(now),
            Source::Replay(replay) => {
                replay.stop(&mut self.environment, &mut self.cleanup);
                None
            }
        }
    }

    /// Removes and returns the next request to the core, if there is one.
    pub fn next_request_to_core(&mut self) -> Option<RequestToCore> {
        self.requests_to_core.pop_front()
    }

    /// Begins the catch-up of a follower: this member's archive replays the log to the follower's
    /// `endpoint`.
    pub fn give_catchup_endpoint(&mut self, member: MemberId, endpoint: &str) {
        let session_id = self.publication.as_ref().and_then(LogPublication::session_id);
        if let (Some(id), Some(session_id)) = (self.recording_id, session_id) {
            self.catchups.start(&mut self.environment, (id, session_id), member, endpoint);
        }
    }

    /// Begins to record the messages of the module's snapshot.
    pub fn begin_snapshot(&mut self, messages: Vec<Vec<u8>>, now: Now) {
        self.snapshot = Some(Box::new(SnapshotRecording::begin(&self.environment, messages, now)));
    }

    /// Deletes the recording of a snapshot that failed, so that failures do not fill the disk.
    pub(crate) fn discard_snapshot(&mut self, recording_id: RecordingId, now: Now) {
        self.cleanup.delete(&mut self.environment.archive, recording_id, now);
    }

    /// The log's publisher, while this member leads and its publication exists.
    pub fn publisher(&mut self) -> Option<&mut LogPublisher> {
        self.publication.as_mut()?.publisher()
    }

    /// The image from which the module reads the log now, with the [`LogFollower`] that reads it.
    /// The image is that of a replay, a catch-up or the live log; `None` if there is none.
    pub fn reader(&mut self) -> Option<(&mut Image, &mut LogFollower)> {
        let reader = match self.skips_live_log {
            true => self.own_replay.as_mut()?.reader(),
            false => self.source.as_mut()?.reader(),
        };
        let image = reader.map(Reader::image_mut)?;
        Some((image, &mut self.follower))
    }

    /// Returns the last entry with a list of members that was read, once.
    pub(crate) const fn take_member_list(&mut self) -> Option<Vec<u8>> {
        self.follower.member_list.take()
    }

    /// The image of the leader's log, also while the module reads a replay instead.
    pub(crate) fn leader_image(&mut self) -> Option<&Image> {
        let Some(Source::Leader(log)) = &mut self.source else { return None };
        log.reader().map(|reader| reader.image())
    }

    /// Channel and stream id of the log that services join now; `None` if no log is open.
    #[must_use]
    pub fn log_source(&self) -> Option<(String, i32)> {
        let stream_id = self.environment.log_stream().0;
        if let Some(replay) = &self.own_replay {
            return Some(replay.source());
        }
        match (&self.source, &self.publication) {
            (Some(Source::Replay(replay)), _) => Some(replay.source()),
            (Some(Source::Leader(leader_log)), _) => {
                Some((leader_log.channel().to_string(), stream_id))
            }
            (None, Some(publication)) => {
                let (log, tags) = (&self.environment.settings.log, publication.tags());
                let session_id = publication.session_id()?;
                let channel = channels::log_for_leading_services(log, tags, session_id);
                Some((channel.to_string(), stream_id))
            }
            (None, None) => None,
        }
    }

    /// The endpoint, with its port, to which the leader replays the log for this member. The caller
    /// adds the endpoint to each [`consensus::CatchupPosition`], because the core does not know it.
    /// It is known once [`ArchiveInput::CatchupReady`] was reported.
    #[must_use]
    pub fn catchup_endpoint(&self) -> Option<&str> {
        match &self.source {
            Some(Source::Leader(leader_log)) => leader_log.endpoint(),
            Some(Source::Replay(_)) | None => None,
        }
    }

    /// This member's recording of the log, if there is one.
    #[must_use]
    pub const fn recording_id(&self) -> Option<RecordingId> {
        self.recording_id
    }

    /// As the leader: how far the archive has written the log, with or without a sync.
    pub(crate) fn written(&self) -> Option<Position> {
        let (Task::Recording(recording), Some(_)) = (&self.task, &self.publication) else {
            return None;
        };
        recording.written(&self.environment.handle)
    }

    /// The start and stop positions of the log's recording, as the archive reported them when the
    /// recording last stopped; `None` if it has never stopped.
    pub(crate) fn stopped_range(&self) -> Option<(Position, Position)> {
        let recording = self.recording.as_ref()?;
        Some((recording.start_position, recording.stop_position?))
    }

    /// The session with the archive, and the description of the log's recording when it last
    /// stopped.
    pub(crate) const fn archive_and_recording(
        &mut self,
    ) -> (&mut ArchiveClient, Option<&Recording>) {
        (&mut self.environment.archive, self.recording.as_ref())
    }

    /// Called when the repair of the last frame has moved the end of the stopped recording.
    pub(crate) fn correct_stop_position(&mut self, stop: Position) {
        self.recording.iter_mut().for_each(|recording| recording.stop_position = Some(stop));
    }

    /// The start position of this member's recording of the log, as the archive reported it when
    /// the recording last stopped; 0 without a recording.
    pub(crate) fn start_position(&self) -> Position {
        self.recording.as_ref().map_or(Position(0), |recording| recording.start_position)
    }

    /// The stream on which the archives of the other members receive requests.
    pub(crate) const fn archive_stream(&self) -> StreamId {
        self.environment.archive_stream
    }

    /// The module's session with its archive, stepped by [`LogArchive::poll`].
    pub const fn archive(&mut self) -> &mut ArchiveClient {
        &mut self.environment.archive
    }

    /// Removes and returns the oldest fault, for the error log. If the core waits for the failed
    /// operation, [`LogArchive::poll`] reports the failure to the core too.
    pub fn next_fault(&mut self) -> Option<LogFault> {
        self.faults.pop_front()
    }

    /// Runs one pass of the duty cycle: steps the archive's client, and reports each completed
    /// operation and each growth of the recording. The caller steps the driver's client.
    pub fn poll(&mut self, now: Now, mut on_input: impl FnMut(Input<'static>)) -> Work {
        let mut work = Work::NONE;
        if !self.is_lost {
            match self.environment.archive.poll(now) {
                Ok(done) => {
                    work = done;
                    self.handle_archive_events(now);
                    self.step(now);
                    work = self.due(work, now);
                }
                Err(gone) => self.on_fault(gone.into()),
            }
        }
        let work = work.and(Work::done(self.inputs.len()));
        self.inputs.drain(..).for_each(&mut on_input);
        work
    }

    /// The part of [`LogArchive::poll`] for short passes, which handle only frequent events.
    /// Reports how far the log is recorded, because commits wait for that.
    pub(crate) fn poll_recording(
        &mut self,
        now: Now,
        mut on_input: impl FnMut(Input<'static>),
    ) -> Work {
        if !self.is_lost && matches!(self.task, Task::Recording(_)) {
            self.step_task(now);
        }
        let work = Work::done(self.inputs.len());
        self.inputs.drain(..).for_each(&mut on_input);
        work
    }

    fn step(&mut self, now: Now) {
        let environment = &mut self.environment;
        self.cleanup.poll(&mut environment.archive, now);
        self.leftovers.poll(environment);
        if let Some(fault) = self.catchups.poll(environment) {
            self.queue_fault(fault);
        }
        self.step_publication(now);
        self.step_task(now);
        self.step_source(now);
        self.step_own_replay(now);
        self.step_snapshot(now);
    }

    /// Adds the deadline of the next pass to `work`.
    fn due(&mut self, work: Work, now: Now) -> Work {
        let task = match &self.task {
            _ if self.is_task_failed => Nanos::MAX,
            Task::None => Nanos::MAX,
            Task::Recording(recording) => recording.due(),
            Task::Replication(replication) => replication.due(),
            Task::Truncation(truncation) => truncation.due(),
            Task::Leave(leave) => leave.due(now),
        };
        let mut work = work.due(task).due(self.cleanup.due());
        if let Some(publication) = &self.publication {
            work = work.due(publication.due());
        }
        if let Some(replay) = &self.own_replay {
            work = work.due(replay.due());
        }
        if let Some(snapshot) = &self.snapshot {
            work = work.due(snapshot.due());
        }
        // If the stream has ended, the next pass is due at once. The reader may need that pass to
        // see that the module has stopped reading, and to report the end of the stream.
        if self.source.as_mut().and_then(Source::reader).is_some_and(|reader| reader.is_ending()) {
            work = work.due(now.mono);
        }
        match &self.source {
            None => work,
            Some(Source::Replay(replay)) => work.due(replay.due()),
            Some(Source::Leader(leader_log)) => work.due(leader_log.due(now)),
        }
    }
}

#[cfg(test)]
mod tests;
