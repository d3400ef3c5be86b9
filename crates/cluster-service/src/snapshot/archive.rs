//! Records snapshots in the archive of this node, and loads them.

use archive_client::{
    ArchiveClient, Connecting, Deletion, NoCredentials, RecordingPosition, RecordingSignal,
    ReplayLength, ReplayParameters, ReplaySession, Request, RequestError, SourceLocation,
};
use client::{
    Action, ExclusivePublication, Handle, ImageAssembler, OfferError, Pending, Subscription,
};
use runtime::{Nanos, Now, Work};
use wire::cluster::retention::{RECORD_RATE_KEY, SNAPSHOT_OF_KEY};
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, key};

use crate::container::config::Config;
use crate::container::counters::next_search_time;
use crate::host::Host;
use crate::service::Step;
use crate::snapshot::PendingSnapshot;
use crate::snapshot::container_part::{self, LoadProgress};
use crate::snapshot::pieces::Splitter;
use crate::snapshot::progress_limit::ProgressLimit;

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 50;
/// Maximum number of bytes sent in one pass, unless a single message is longer. In a node with only
/// one thread, heartbeats and all other work wait until the pass ends.
const SEND_LIMIT: usize = 256 * 1024;
/// How long a service may return [`Step::More`] without writing anything.
const EMPTY_WRITE_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Time limit for deleting the recording of a failed snapshot.
const DELETION_TIMEOUT: Nanos = Nanos::from_secs(2);

/// A session with the archive, while it connects or once it is open.
enum Archive {
    Connecting(Box<Connecting>),
    Open(Box<ArchiveClient>),
}

impl Archive {
    fn connect(config: &Config, handle: &Handle, now: Now) -> Result<Self, String> {
        let (cluster, service) = (config.cluster_id, config.service_id);
        let alias = |direction| format!("sc-{service}-archive-ctrl-{direction}-cluster-{cluster}");
        let channel = |direction| {
            let uri = ChannelUri::parse(&config.archive_control_channel)
                .map_err(|error| format!("{}: {error}", config.archive_control_channel))?;
            let has_alias = uri.has("alias");
            let uri = if has_alias { uri } else { uri.with("alias", alias(direction)) };
            Ok::<_, String>(uri.to_string())
        };
        let archive = archive_client::Config {
            control_channel: channel("req")?,
            control_stream_id: config.archive_control_stream_id,
            response_channel: channel("resp")?,
            // As in Aeron: 100 stream ids for each cluster. The consensus module uses the id before
            // that of service 0.
            response_stream_id: (cluster * 100 + 101 + service)
                .saturating_add(config.archive_response_stream_id),
            message_timeout: config.archive_timeout,
            client_name: config.display_name(),
            secret: config.archive_secret.clone(),
            ..archive_client::Config::default()
        };
        let connecting = ArchiveClient::connect(archive, Box::new(NoCredentials), handle, now);
        Ok(Self::Connecting(Box::new(connecting.map_err(|error| error.to_string())?)))
    }

    /// One pass. Returns the archive client once its session is open, and the work that was done.
    fn poll(&mut self, now: Now) -> Result<(Option<&mut ArchiveClient>, Work), String> {
        if let Self::Connecting(connecting) = self {
            match connecting.poll(now).map_err(|error| error.to_string())? {
                None => return Ok((None, Work::NONE.due(connecting.deadline()))),
                Some(client) => *self = Self::Open(Box::new(client)),
            }
        }
        let Self::Open(client) = self else { return Ok((None, Work::NONE)) };
        let work = client.poll(now).map_err(|error| error.to_string())?;
        if let Some((_, error)) = client.next_failure() {
            return Err(error.to_string());
        }
        Ok((Some(client), work))
    }
}

/// Returns the archive's answer, or its error as text. Returns `Ok(None)` until the archive has
/// answered.
fn transpose_answer<T>(answer: Option<Result<T, RequestError>>) -> Result<Option<T>, String> {
    answer.transpose().map_err(|error| error.to_string())
}

/// A snapshot that is being loaded.
pub(crate) struct SnapshotLoad {
    archive: Archive,
    recording_id: i64,
    channel: ChannelUri,
    stream_id: StreamId,
    step: LoadStep,
    progress: LoadProgress,
    assembler: ImageAssembler,
    limit: ProgressLimit,
}

/// A step of the load. `end` is the position at which the recording ends.
enum LoadStep {
    Connect,
    FindEnd(Request<Option<Position>>),
    Replay { request: Request<ReplaySession>, end: Position },
    Subscribe { pending: Pending<Subscription>, end: Position },
    Read { subscription: Subscription, end: Position },
}

impl SnapshotLoad {
    pub(crate) fn new(
        config: &Config,
        recording_id: i64,
        handle: &Handle,
        now: Now,
    ) -> Result<Self, String> {
        let channel = ChannelUri::parse(&config.replay_channel)
            .map_err(|error| format!("{}: {error}", config.replay_channel))?;
        Ok(Self {
            archive: Archive::connect(config, handle, now)?,
            recording_id,
            channel,
            stream_id: StreamId(config.replay_stream_id),
            step: LoadStep::Connect,
            progress: LoadProgress::default(),
            assembler: ImageAssembler::new(),
            limit: ProgressLimit::new(config.archive_timeout),
        })
    }

    /// One pass; `None` once the service has received the whole snapshot.
    pub(crate) fn poll(
        &mut self,
        handle: &Handle,
        host: &mut Host,
        now: Now,
    ) -> Result<Option<Work>, String> {
        let (archive, work) = self.archive.poll(now)?;
        let Some(archive) = archive else { return Ok(Some(work)) };
        let mut done = 1;
        let next = match &mut self.step {
            LoadStep::Connect => Some(LoadStep::FindEnd(archive.stop_position(self.recording_id))),
            LoadStep::FindEnd(request) => match transpose_answer(archive.take(*request))? {
                None => None,
                Some(None) => {
                    return Err(format!("recording {} has not stopped yet", self.recording_id));
                }
                Some(Some(end)) => {
                    // The recording is stopped, so `Follow` replays it up to `end`.
                    let parameters =
                        ReplayParameters { length: ReplayLength::Follow, ..Default::default() };
                    let channel = self.channel.to_string();
                    let (id, stream_id) = (self.recording_id, self.stream_id);
                    let request = archive.replay(id, &channel, stream_id, &parameters);
                    Some(LoadStep::Replay { request, end })
                }
            },
            LoadStep::Replay { request, end } => {
                transpose_answer(archive.take(*request))?.map(|replay| {
                    let channel = self.channel.clone().with(key::SESSION_ID, replay.session_id().0);
                    let pending = handle.add_subscription(&channel.to_string(), self.stream_id);
                    LoadStep::Subscribe { pending, end: *end }
                })
            }
            LoadStep::Subscribe { pending, end } => {
                let subscription = pending.poll().map_err(|error| error.to_string())?;
                subscription.map(|subscription| LoadStep::Read { subscription, end: *end })
            }
            LoadStep::Read { subscription, end } => {
                let read_result =
                    read_replay(subscription, &mut self.assembler, &mut self.progress, host)?;
                if read_result.position.is_some_and(|position| position >= *end) {
                    archive.close();
                    return self.finish(host);
                }
                done = read_result.fragments;
                None
            }
        };
        if let Some(next) = next {
            self.step = next;
        } else if !matches!(self.step, LoadStep::Read { .. }) {
            // Still waits for an answer of the archive or the driver.
            done = 0;
        }
        let Some(deadline) = self.limit.on_pass(done > 0, now) else {
            return Err(format!("no progress in the replay of recording {}", self.recording_id));
        };
        Ok(Some(work.and(Work::done(done)).due(deadline)))
    }

    /// Called when the whole recording was read. Fails if the container's part of the snapshot has
    /// no end marker. That marker sets the progress to `ServiceState`.
    fn finish(&self, host: &Host) -> Result<Option<Work>, String> {
        match self.progress {
            _ if host.pieces.is_inside_message() => {
                Err("the last message is incomplete".to_string())
            }
            LoadProgress::ServiceState => Ok(None),
            LoadProgress::Start | LoadProgress::Sessions => {
                Err("the end marker is missing".to_string())
            }
        }
    }
}

/// Result of [`read_replay`].
struct ReadResult {
    fragments: usize,
    /// Position up to which the replay was read; `None` until its image exists.
    position: Option<Position>,
}

fn read_replay(
    subscription: &mut Subscription,
    assembler: &mut ImageAssembler,
    progress: &mut LoadProgress,
    host: &mut Host,
) -> Result<ReadResult, String> {
    subscription.update();
    let Some(image) = subscription.images_mut().next() else {
        return Ok(ReadResult { fragments: 0, position: None });
    };
    let mut failure = None;
    let fragments = image.controlled_poll(FRAGMENT_LIMIT, |fragment| {
        assembler.on_fragment_controlled(fragment, |message| {
            match container_part::read(host, *progress, message.payload()) {
                Ok(next) => {
                    *progress = next;
                    Action::Continue
                }
                Err(error) => {
                    failure = Some(error);
                    Action::Break
                }
            }
        })
    });
    let position = Some(image.position());
    failure.map_or(Ok(ReadResult { fragments, position }), Err)
}

/// A snapshot that is being recorded.
pub(crate) struct SnapshotRecording {
    /// If connecting fails at once, [`SnapshotRecording::poll`] returns the error.
    archive: Result<Archive, String>,
    publication: Pending<ExclusivePublication>,
    channel: String,
    stream_id: StreamId,
    step: RecordingStep,
    /// `None` until recording has begun.
    recording_id: Option<i64>,
    limit: ProgressLimit,
    cluster_id: i32,
    /// Limit of the recording in bytes per second; 0 means no limit.
    rate: i64,
}

enum RecordingStep {
    Open,
    Record { publication: ExclusivePublication },
    FindCounter { publication: ExclusivePublication, request: Request<i64>, search_at: Nanos },
    Write { writing: Box<Writing>, recorded: RecordingPosition },
}

struct Writing {
    publication: ExclusivePublication,
    pending: PendingSnapshot,
    splitter: Splitter,
    /// Whether the service has begun to write its part. Before that, the container's own records
    /// are sent.
    has_begun: bool,
    /// Whether the service has returned [`Step::Done`].
    is_complete: bool,
    /// Ends the snapshot if the service writes no message for too long.
    empty_write_limit: ProgressLimit,
}

impl SnapshotRecording {
    pub(crate) fn new(config: &Config, handle: &Handle, rate: i64, now: Now) -> Self {
        let stream_id = StreamId(config.snapshot_stream_id);
        Self {
            archive: Archive::connect(config, handle, now),
            publication: handle.add_exclusive_publication(&config.snapshot_channel, stream_id),
            channel: config.snapshot_channel.clone(),
            stream_id,
            step: RecordingStep::Open,
            recording_id: None,
            cluster_id: config.cluster_id,
            rate,
            limit: ProgressLimit::new(config.archive_timeout),
        }
    }

    /// One pass. The inner result is `Ok` with the id of the recording once the whole snapshot is
    /// recorded, and until then `Err` with the work of this pass.
    pub(crate) fn poll(
        &mut self,
        handle: &Handle,
        host: &mut Host,
        now: Now,
    ) -> Result<Result<i64, Work>, String> {
        let archive = self.archive.as_mut().map_err(|error| error.clone())?;
        let (archive, work) = archive.poll(now)?;
        let Some(archive) = archive else { return Ok(Err(work)) };
        while let Some(signal) = archive.next_signal() {
            if signal.signal == RecordingSignal::Start {
                self.recording_id = Some(signal.recording_id);
            }
        }
        let (step, done) = match std::mem::replace(&mut self.step, RecordingStep::Open) {
            RecordingStep::Open => {
                match self.publication.poll().map_err(|error| error.to_string())? {
                    None => (RecordingStep::Open, 0),
                    Some(publication) => (RecordingStep::Record { publication }, 1),
                }
            }
            RecordingStep::Record { publication } => {
                let session_id = publication.session_id().0;
                let channel =
                    recorded_channel(&self.channel, session_id, self.cluster_id, self.rate)?;
                let location = SourceLocation::Local;
                // With `true`, recording stops when the publication ends.
                let request = archive.start_recording(&channel, self.stream_id, location, true);
                (RecordingStep::FindCounter { publication, request, search_at: now.mono }, 1)
            }
            RecordingStep::FindCounter { publication, request, search_at: at } => {
                // The answer only matters if it is an error: the archive may answer before
                // recording has begun. The counter of the recorded position shows that recording
                // has begun.
                transpose_answer(archive.take(request))?;
                let session_id = publication.session_id();
                let recording_position = (now.mono >= at)
                    .then(|| RecordingPosition::of_session(handle, session_id, None));
                match recording_position.flatten() {
                    None => {
                        let at = if now.mono >= at { next_search_time(now) } else { at };
                        (RecordingStep::FindCounter { publication, request, search_at: at }, 0)
                    }
                    Some(recorded) => {
                        self.recording_id = Some(recorded.recording_id());
                        let writing = Writing::new(publication, host);
                        (RecordingStep::Write { writing, recorded }, 1)
                    }
                }
            }
            RecordingStep::Write { mut writing, recorded } => {
                let result = writing.step(host, now);
                let position = recorded
                    .get(handle)
                    .ok_or("the recording ended early: the disk may be full or failing");
                let is_recorded = position.is_ok_and(|it| it >= writing.publication.position());
                if writing.is_complete && writing.is_sent() && is_recorded {
                    archive.close();
                    return Ok(Ok(recorded.recording_id()));
                }
                // Stores the step before an error is returned, because `abort` then needs the step.
                self.step = RecordingStep::Write { writing, recorded };
                let (done, _) = (result?, position?);
                return self.check_progress(work, done, now);
            }
        };
        self.step = step;
        self.check_progress(work, done, now)
    }

    /// The result of a pass that has not completed the snapshot. An error if there was no progress
    /// for too long.
    fn check_progress(
        &mut self,
        work: Work,
        done: usize,
        now: Now,
    ) -> Result<Result<i64, Work>, String> {
        let Some(deadline) = self.limit.on_pass(done > 0, now) else {
            return Err("timed out waiting for the archive to record the snapshot".to_string());
        };
        let due = match &self.step {
            RecordingStep::FindCounter { search_at, .. } => deadline.min(*search_at),
            RecordingStep::Open | RecordingStep::Record { .. } | RecordingStep::Write { .. } => {
                deadline
            }
        };
        Ok(Err(work.and(Work::done(done)).due(due)))
    }
}

impl Writing {
    fn new(publication: ExclusivePublication, host: &Host) -> Box<Self> {
        let mut pending = PendingSnapshot::default();
        container_part::write(host, &mut pending);
        let empty_write_limit = ProgressLimit::new(EMPTY_WRITE_TIMEOUT);
        Box::new(Self {
            publication,
            pending,
            splitter: Splitter::default(),
            has_begun: false,
            is_complete: false,
            empty_write_limit,
        })
    }

    /// Whether all messages written so far were sent: `messages` returns only unsent ones.
    fn is_sent(&self) -> bool {
        self.pending.messages().next().is_none()
    }

    /// Lets the service write its next part once the previous part was sent, and sends messages to
    /// the archive. Returns the amount of work: calls of the service plus messages sent.
    fn step(&mut self, host: &mut Host, now: Now) -> Result<usize, String> {
        let mut done = 0;
        if self.is_sent() && !self.is_complete {
            if !std::mem::replace(&mut self.has_begun, true) {
                // `pending` also keeps sent messages, so that `SnapshotWriter::last` can return the
                // last one. The container's own records are dropped here, because `last` must
                // return only messages that the service wrote.
                self.pending = PendingSnapshot::default();
            }
            self.is_complete = host.take_snapshot(&mut self.pending)? == Step::Done;
            done += 1;
            let has_progressed = self.is_complete || !self.is_sent();
            if self.empty_write_limit.on_pass(has_progressed, now).is_none() {
                let seconds = EMPTY_WRITE_TIMEOUT.as_millis() / 1_000;
                return Err(format!("take_snapshot wrote nothing for {seconds} s and is not done"));
            }
        }
        let (publication, mut failure, mut sent) = (&mut self.publication, None, 0);
        let longest = publication.message_length_max();
        let mut offer = |header: &[u8], bytes: &[u8]| {
            if sent > 0 && sent + bytes.len() > SEND_LIMIT {
                return false;
            }
            match publication.offer_vectored(&[header, bytes]) {
                Ok(_) => {
                    done += 1;
                    sent += bytes.len();
                    true
                }
                Err(OfferError::AdminAction | OfferError::BackPressured) => false,
                Err(error) => {
                    failure = Some(error.to_string());
                    false
                }
            }
        };
        self.pending.drain(|message| self.splitter.send(message, longest, &mut offer));
        failure.map_or(Ok(done), Err)
    }
}

impl SnapshotRecording {
    /// Called when the snapshot has failed. The caller then lets the service write the rest of its
    /// state, and drops the output: [`task`](crate::snapshot::task) explains why.
    ///
    /// The returned `PendingSnapshot` contains the last message that the service wrote, if there is
    /// one. The service may need this message to know where to continue. The returned
    /// `RecordingDeletion` deletes the recording, if there is one.
    pub(crate) fn abort(self, now: Now) -> (PendingSnapshot, Option<RecordingDeletion>) {
        let pending = match self.step {
            RecordingStep::Write { writing, .. } if writing.has_begun => writing.pending,
            _ => PendingSnapshot::default(),
        };
        let (Ok(Archive::Open(mut archive)), Some(id)) = (self.archive, self.recording_id) else {
            return (pending, None);
        };
        let deletion = Deletion::begin(&mut archive, id, DELETION_TIMEOUT, now);
        (pending, Some(RecordingDeletion { archive, deletion }))
    }
}

/// Deletes the recording of a failed snapshot.
pub(crate) struct RecordingDeletion {
    archive: Box<ArchiveClient>,
    deletion: Deletion,
}

impl RecordingDeletion {
    /// One pass; `None` once the recording is deleted.
    ///
    /// # Errors
    /// The recording could not be deleted.
    pub(crate) fn poll(&mut self, now: Now) -> Result<Option<Work>, String> {
        let Self { archive, deletion } = self;
        let id = deletion.recording_id();
        let deletion_failed =
            |cause: String| format!("cannot delete the incomplete recording {id}: {cause}");
        let work = archive.poll(now).map_err(|error| deletion_failed(error.to_string()))?;
        if deletion.poll(archive, now).map_err(|error| deletion_failed(error.to_string()))? {
            archive.close();
            return Ok(None);
        }
        Ok(Some(work.due(deletion.due())))
    }
}

/// The snapshot's channel with the publication's session id, so that only this session is recorded.
/// Also adds a parameter with the cluster's id and, if `rate` is positive, one that limits the rate
/// of the recording.
fn recorded_channel(
    channel: &str,
    session_id: i32,
    cluster_id: i32,
    rate: i64,
) -> Result<String, String> {
    let uri = ChannelUri::parse(channel).map_err(|error| format!("{channel}: {error}"))?;
    let uri = uri.with(key::SESSION_ID, session_id).with(SNAPSHOT_OF_KEY, cluster_id);
    Ok(if rate > 0 { uri.with(RECORD_RATE_KEY, rate) } else { uri }.to_string())
}
