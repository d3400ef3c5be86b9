//! Records the snapshot of the consensus module, and loads it from its recording.

use std::collections::VecDeque;

use archive_client::local::{RecordingStart, ReplayStart};
use archive_client::{
    ArchiveClient, ArchiveError, ArchiveErrorCode, RecordingPosition, RecordingSignalEvent,
    ReplayLength, ReplayParameters, Request, RequestError,
};
use client::{
    Action, CorrelationId, ExclusivePublication, Handle, ImageAssembler, OfferError, Subscription,
};
use consensus::{RecordingId, SnapshotItem};
use runtime::{Nanos, Now};
use wire::cluster::retention::SNAPSHOT_OF_KEY;
use wire::position::{Position, StreamId};
use wire::uri::ChannelUri;

use crate::log::archive::LogFault;
use crate::log::archive::environment::{Deadline, Environment, take_response};
use crate::options::config::{Config, Settings};
use crate::snapshots::module_state::{LoadError, Loader, Provenance};

/// Maximum number of fragments that one pass (duty cycle) reads.
const FRAGMENT_LIMIT: usize = 50;

/// A snapshot that is being recorded.
pub(crate) struct SnapshotRecording {
    /// The messages that the publication has not accepted yet.
    messages: VecDeque<Vec<u8>>,
    start: RecordingStart,
    stream: Option<(ExclusivePublication, RecordingPosition)>,
    recorded: Position,
    /// Set again whenever the recording grows.
    deadline: Deadline,
}

impl SnapshotRecording {
    /// Begins to record `messages`, in this order.
    pub(crate) fn begin(environment: &Environment, messages: Vec<Vec<u8>>, now: Now) -> Self {
        let Environment { handle, settings, channels, .. } = environment;
        let (channel, stream_id) =
            (settings.snapshot.clone(), StreamId(channels.snapshot_stream_id));
        let pending = handle.add_exclusive_publication(&channel.to_string(), stream_id);
        let start =
            RecordingStart::new(pending, channel.with(SNAPSHOT_OF_KEY, settings.cluster_id));
        let deadline = Deadline::new(now, RECORDING_STALLED);
        Self { messages: messages.into(), start, stream: None, recorded: Position(0), deadline }
    }

    pub(crate) fn due(&self) -> Nanos {
        self.start.due().min(self.deadline.at())
    }

    pub(crate) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        self.start.on_signal(signal);
    }

    /// Whether a failure with this id belongs to the start of this recording. If the recording
    /// fails later, `poll` notices that the position counter of the recording is gone.
    pub(crate) fn has_correlation_id(&self, id: CorrelationId) -> bool {
        self.start.id() == Some(id)
    }

    /// The id of the recording, once it has begun.
    pub(crate) fn recording_id(&self) -> Option<RecordingId> {
        self.start.recording_id().map(RecordingId)
    }

    /// Returns the id of the recording once it has the complete snapshot.
    pub(crate) fn poll(
        &mut self,
        environment: &mut Environment,
        now: Now,
    ) -> Result<Option<RecordingId>, LogFault> {
        self.deadline.check(now)?;
        let Some((publication, counter)) = &mut self.stream else {
            self.stream = self.start.poll::<LogFault>(&mut environment.archive, now)?;
            return Ok(None);
        };
        while let Some(message) = self.messages.front() {
            match publication.offer(message) {
                Ok(_) => _ = self.messages.pop_front(),
                Err(OfferError::AdminAction | OfferError::BackPressured) => break,
                Err(error) => return Err(error.into()),
            }
        }
        let recorded = counter.get(&environment.handle).ok_or(LogFault::Cut)?;
        if recorded > self.recorded {
            (self.recorded, self.deadline) = (recorded, Deadline::new(now, RECORDING_STALLED));
        }
        let is_complete = self.messages.is_empty() && recorded >= publication.position();
        Ok(self.recording_id().filter(|_| is_complete))
    }
}

/// Why a snapshot cannot be loaded. The member must not start from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotLoadError {
    /// The archive or the driver failed.
    #[error("snapshot {}: {cause}", recording_id.0)]
    Fault {
        /// Recording of the snapshot.
        recording_id: RecordingId,
        /// The fault of the archive or the driver.
        cause: LogFault,
    },
    /// The replay of the snapshot failed.
    #[error("snapshot {}: {cause}", recording_id.0)]
    Replay {
        /// Recording of the snapshot.
        recording_id: RecordingId,
        /// The archive's error.
        cause: ArchiveError,
    },
    /// The recording has not stopped, so its end is not known.
    #[error("snapshot {} is still being recorded", .0.0)]
    Active(RecordingId),
    /// The recording ends before the end marker of the snapshot.
    #[error("snapshot {} is incomplete: it has no end marker", .0.0)]
    Truncated(RecordingId),
    /// The content cannot be used.
    #[error(transparent)]
    Content(#[from] LoadError),
}

impl SnapshotLoadError {
    /// Whether this error proves that the snapshot is missing or corrupt, so that an older one may
    /// be used. Other errors may be temporary, or may be caused by a wrong configuration.
    pub(crate) const fn allows_older_snapshot(&self) -> bool {
        match self {
            Self::Fault { cause: LogFault::Request(cause), .. } => match cause {
                RequestError::RecordingUnknown { .. } => true,
                RequestError::Refused { cause, .. } => {
                    matches!(cause.code, ArchiveErrorCode::UnknownRecording)
                }
                _ => false,
            },
            Self::Truncated(_) => true,
            Self::Content(cause) => {
                matches!(
                    cause,
                    LoadError::Undecodable(_) | LoadError::Begin | LoadError::Another { .. }
                )
            }
            Self::Fault { .. } | Self::Replay { .. } | Self::Active(_) => false,
        }
    }
}

/// Loads the module's own snapshot when a member starts. Also checks the snapshots of services,
/// before the services load them.
pub struct SnapshotLoad {
    recording_id: RecordingId,
    handle: Handle,
    channel: ChannelUri,
    stream_id: StreamId,
    /// `None` if the recording is only checked.
    loader: Option<Loader>,
    assembler: ImageAssembler,
    /// Id of the request for the replay. Failures of the replay contain this id.
    replay: Option<CorrelationId>,
    state: LoadState,
    /// Amount of work in the last pass.
    done: usize,
    /// Whether to check only that the recording exists and has stopped.
    skips_reading: bool,
    deadline: Deadline,
}

/// The `Position` in a variant is the end of the recording.
enum LoadState {
    FindEnd(Request<Option<Position>>),
    Opening(ReplayStart, Position),
    Reading(Subscription, Position),
    Done,
}

impl SnapshotLoad {
    /// Begins to load the module's snapshot from a recording. `expected` describes the snapshot as
    /// recording.log lists it.
    #[must_use]
    pub fn begin(
        archive: &mut ArchiveClient,
        handle: &Handle,
        settings: &Settings,
        config: &Config,
        recording_id: RecordingId,
        expected: Provenance,
        now: Now,
    ) -> Self {
        let loader = Some(Loader::new(expected));
        Self { loader, ..Self::check(archive, handle, settings, config, recording_id, now) }
    }

    /// Begins to replay the snapshot of a service, only to check that the archive can read it.
    #[must_use]
    pub fn check(
        archive: &mut ArchiveClient,
        handle: &Handle,
        settings: &Settings,
        config: &Config,
        recording_id: RecordingId,
        now: Now,
    ) -> Self {
        Self {
            recording_id,
            handle: handle.clone(),
            channel: settings.replay.clone(),
            stream_id: StreamId(config.channels.replay_stream_id),
            loader: None,
            assembler: ImageAssembler::new(),
            replay: None,
            state: LoadState::FindEnd(archive.stop_position(recording_id.0)),
            done: 0,
            skips_reading: false,
            deadline: Deadline::new(now, REPLAY_STALLED),
        }
    }

    /// Checks only that the archive has the recording and that it has stopped, without a replay.
    #[must_use]
    pub(crate) fn without_reading(self) -> Self {
        Self { skips_reading: true, ..self }
    }

    /// Amount of work in the last pass. The caller may sleep only if it is 0.
    #[must_use]
    pub const fn done(&self) -> usize {
        self.done
    }

    /// How many bytes have been read, if the recording is being read.
    pub(crate) fn length_read(&self) -> i64 {
        let LoadState::Reading(subscription, _) = &self.state else { return 0 };
        subscription.images().next().map_or(0, |it| it.position().0 - it.join_position().0)
    }

    /// The recording that is read.
    #[must_use]
    pub const fn recording_id(&self) -> RecordingId {
        self.recording_id
    }

    /// The time at which loading times out. Each pass that reads fragments moves this deadline.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.deadline.at()
    }

    /// Does the next step, and also polls `archive`. Passes the items of the module's snapshot in
    /// order to `restore`, which is [`consensus::Consensus::restore`]. Returns true once the
    /// snapshot is loaded, or checked.
    ///
    /// # Errors
    /// See [`SnapshotLoadError`]. After an error, do not poll again.
    pub fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        now: Now,
        restore: impl FnMut(SnapshotItem<'_>) -> bool,
    ) -> Result<bool, SnapshotLoadError> {
        let recording_id = self.recording_id;
        let fault = |cause| SnapshotLoadError::Fault { recording_id, cause };
        let _ = archive.poll(now).map_err(|gone| fault(gone.into()))?;
        while let Some((id, cause)) = archive.next_failure() {
            if self.replay == Some(id) {
                return Err(SnapshotLoadError::Replay { recording_id, cause });
            }
        }
        if let LoadState::Reading(_, end) = &self.state {
            let end = *end;
            let (count, position) = self.read(restore)?;
            // A recording that ends at 0 is empty, so there is nothing to read.
            let is_at_end = end == Position(0) || position.is_some_and(|it| it >= end);
            match &self.loader {
                Some(loader) if loader.is_done() => self.state = LoadState::Done,
                None if is_at_end => self.state = LoadState::Done,
                Some(_) if is_at_end => {
                    return Err(SnapshotLoadError::Truncated(recording_id));
                }
                _ => {}
            }
            self.done = count;
            if count > 0 {
                self.deadline = Deadline::new(now, REPLAY_STALLED);
            }
        } else {
            self.done = self.open(archive).map_err(|error| match error {
                OpenError::Fault(cause) => fault(cause),
                OpenError::Active => SnapshotLoadError::Active(recording_id),
            })?;
        }
        self.deadline.check(now).map_err(fault)?;
        Ok(matches!(self.state, LoadState::Done))
    }

    /// Looks up the end of the recording, requests its replay and subscribes to it, one step in
    /// each call. Returns 1 if a step was completed, otherwise 0.
    fn open(&mut self, archive: &mut ArchiveClient) -> Result<usize, OpenError> {
        let next = match &mut self.state {
            LoadState::FindEnd(request) => match take_response(archive, *request)? {
                None => None,
                Some(None) => return Err(OpenError::Active),
                Some(Some(_)) if self.skips_reading => Some(LoadState::Done),
                Some(Some(end)) => {
                    // The recording has stopped, so `Follow` replays it up to its end.
                    let parameters =
                        ReplayParameters { length: ReplayLength::Follow, ..Default::default() };
                    let stream = (self.channel.clone(), self.stream_id);
                    let start = ReplayStart::new(archive, self.recording_id.0, stream, &parameters);
                    self.replay = Some(start.id());
                    Some(LoadState::Opening(start, end))
                }
            },
            LoadState::Opening(start, end) => {
                let subscription = start.poll::<LogFault>(archive, &self.handle)?;
                subscription.map(|subscription| LoadState::Reading(subscription, *end))
            }
            LoadState::Reading(..) | LoadState::Done => None,
        };
        let done = usize::from(next.is_some());
        if let Some(next) = next {
            self.state = next;
        }
        Ok(done)
    }

    /// Reads the available fragments. Returns their number, and the position of the image; `None`
    /// if there is no image yet.
    fn read(
        &mut self,
        mut restore: impl FnMut(SnapshotItem<'_>) -> bool,
    ) -> Result<(usize, Option<Position>), SnapshotLoadError> {
        let Self { state: LoadState::Reading(subscription, _), assembler, loader, .. } = self
        else {
            return Ok((0, None));
        };
        subscription.update();
        let Some(image) = subscription.images_mut().next() else { return Ok((0, None)) };
        let mut result = Ok(());
        let count = image.controlled_poll(FRAGMENT_LIMIT, |fragment| {
            let Some(loader) = loader else { return Action::Continue };
            assembler.on_fragment_controlled(fragment, |message| {
                match loader.take(message.payload(), &mut restore) {
                    Ok(()) => Action::Continue,
                    Err(error) => {
                        result = Err(error.into());
                        Action::Break
                    }
                }
            })
        });
        result.map(|()| (count, Some(image.position())))
    }
}

/// Error text if recording a snapshot times out.
const RECORDING_STALLED: &str = "no progress in recording a snapshot";
/// Error text if the replay of a snapshot times out.
const REPLAY_STALLED: &str = "no progress in the replay of a snapshot";

enum OpenError {
    Fault(LogFault),
    Active,
}

impl From<LogFault> for OpenError {
    fn from(fault: LogFault) -> Self {
        Self::Fault(fault)
    }
}
