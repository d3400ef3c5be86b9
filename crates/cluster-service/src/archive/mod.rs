//! Records snapshots in the archive of this node, and loads them.

pub(crate) mod container_part;
pub(crate) mod playback;
mod progress_limit;
pub(crate) mod task;

use archive_client::local::RecordingStart;
use archive_client::{ArchiveClient, Connecting, Deletion, NoCredentials, RecordingPosition};
use client::{Action, ExclusivePublication, Handle, ImageAssembler, OfferError};
use runtime::{Nanos, Now, Work};
use wire::cluster::retention::{RECORD_RATE_KEY, SNAPSHOT_OF_KEY};
use wire::position::StreamId;
use wire::uri::ChannelUri;

use self::container_part::{Ending, LoadProgress};
use self::playback::Playback;
use self::progress_limit::ProgressLimit;
use crate::config::Config;
use crate::host::Host;
use crate::snapshot::pieces::Splitter;
use crate::snapshot::{PendingSnapshot, Step};

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 50;
/// Maximum number of bytes sent in one pass, unless a single message is longer. In a node with only
/// one thread, heartbeats and all other work wait until the pass ends.
const SEND_LIMIT: usize = 256 * 1024;
/// How long a service may return [`Step::More`] without writing anything.
const EMPTY_WRITE_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Time limit for deleting the recording of a failed snapshot.
const DELETION_TIMEOUT: Nanos = Nanos::from_secs(2);

/// An error of the archive or the driver. The container needs only its text.
pub(crate) type Cause = Box<dyn std::error::Error>;

/// A session with the archive, while it connects or once it is open.
pub(crate) enum Archive {
    Connecting(Box<Connecting>),
    Open(Box<ArchiveClient>),
}

impl Archive {
    pub(crate) fn connect(config: &Config, handle: &Handle, now: Now) -> Result<Self, String> {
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
    pub(crate) fn poll(&mut self, now: Now) -> Result<(Option<&mut ArchiveClient>, Work), String> {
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

/// A snapshot that is being loaded.
pub(crate) struct SnapshotLoad {
    pub(crate) recording_id: i64,
    playback: Playback,
    progress: LoadProgress,
    assembler: ImageAssembler,
}

impl SnapshotLoad {
    pub(crate) fn new(recording_id: i64) -> Self {
        Self {
            recording_id,
            playback: Playback::of_snapshot(recording_id),
            progress: LoadProgress::default(),
            assembler: ImageAssembler::new(),
        }
    }

    /// One pass; `None` once the service has received the whole snapshot. `errors` gets the cause
    /// of each interruption.
    pub(crate) fn poll(
        &mut self,
        (config, handle): (&Config, &Handle),
        host: &mut Host,
        errors: &mut Vec<String>,
        now: Now,
    ) -> Result<Option<Work>, String> {
        let mut failure = None;
        let work = self.playback.poll((config, handle), errors, now, |image| {
            image.controlled_poll(FRAGMENT_LIMIT, |fragment| {
                self.assembler.on_fragment_controlled(fragment, |message| {
                    match container_part::read(host, self.progress, message.payload()) {
                        Ok(next) => self.progress = next,
                        Err(error) => failure = Some(error),
                    }
                    if failure.is_some() { Action::Break } else { Action::Continue }
                })
            });
        });
        let work = failure.map_or(work, Err)?;
        if self.playback.is_complete() { self.finish(host) } else { Ok(Some(work)) }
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

/// A snapshot that is being recorded.
pub(crate) struct SnapshotRecording {
    archive: Archive,
    start: RecordingStart,
    /// `None` until recording has begun.
    writing: Option<(Box<Writing>, RecordingPosition)>,
    limit: ProgressLimit,
}

struct Writing {
    publication: ExclusivePublication,
    pending: PendingSnapshot,
    /// Until the files of the tables are durable.
    ending: Option<Ending>,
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
    /// `rate` limits the recording, in bytes per second; 0 means no limit.
    pub(crate) fn new(
        config: &Config,
        handle: &Handle,
        rate: i64,
        now: Now,
    ) -> Result<Self, String> {
        let (channel, stream_id) = (&config.snapshot_channel, StreamId(config.snapshot_stream_id));
        let uri = ChannelUri::parse(channel).map_err(|error| format!("{channel}: {error}"))?;
        let uri = uri.with(SNAPSHOT_OF_KEY, config.cluster_id);
        let uri = if rate > 0 { uri.with(RECORD_RATE_KEY, rate) } else { uri };
        Ok(Self {
            archive: Archive::connect(config, handle, now)?,
            start: RecordingStart::new(handle.add_exclusive_publication(channel, stream_id), uri),
            writing: None,
            limit: ProgressLimit::new(config.archive_timeout),
        })
    }

    /// Whether it has yet to list the files.
    pub(crate) fn awaits_files(&self) -> bool {
        self.writing.as_ref().is_none_or(|(writing, _)| writing.ending.is_some())
    }

    /// The id of the recording, until the service begins to write.
    pub(crate) fn unbegun_id(&self) -> Option<i64> {
        let (_, recorded) = self.writing.as_ref().filter(|(writing, _)| !writing.has_begun)?;
        Some(recorded.recording_id())
    }

    /// One pass. The inner result is `Ok` with the id of the recording once the whole snapshot is
    /// recorded, and until then `Err` with the work of this pass.
    pub(crate) fn poll(
        &mut self,
        handle: &Handle,
        (host, has_files): (&mut Host, bool),
        now: Now,
    ) -> Result<Result<i64, Work>, String> {
        let (archive, work) = self.archive.poll(now)?;
        let Some(archive) = archive else { return Ok(Err(work)) };
        while let Some(signal) = archive.next_signal() {
            self.start.on_signal(&signal);
        }
        let done = if let Some((writing, recorded)) = &mut self.writing {
            if let Some(ending) = writing.ending.take_if(|_| has_files) {
                ending.write(host, &mut writing.pending);
            }
            let done = if has_files { writing.step(host, now)? } else { 0 };
            let position = recorded
                .get(handle)
                .ok_or("the recording ended early: the disk may be full or failing")?;
            if writing.is_complete
                && writing.is_sent()
                && position >= writing.publication.position()
            {
                archive.close();
                return Ok(Ok(recorded.recording_id()));
            }
            done
        } else {
            let request = self.start.id();
            let stream = self.start.poll::<Cause>(archive, now).map_err(|it| it.to_string())?;
            self.writing = stream.map(|(stream, recorded)| (Writing::new(stream, host), recorded));
            usize::from(self.start.id() != request)
        };
        let Some(deadline) = self.limit.on_pass(done > 0 || !has_files, now) else {
            return Err("timed out waiting for the archive to record the snapshot".to_string());
        };
        Ok(Err(work.and(Work::done(done)).due(deadline).due(self.start.due())))
    }
}

impl Writing {
    fn new(publication: ExclusivePublication, host: &Host) -> Box<Self> {
        let mut pending = PendingSnapshot::default();
        let ending = Some(container_part::begin(host, &mut pending));
        let empty_write_limit = ProgressLimit::new(EMPTY_WRITE_TIMEOUT);
        Box::new(Self {
            publication,
            pending,
            ending,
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
    /// state, and drops the output: [`task`](crate::archive::task) explains why.
    ///
    /// The returned `PendingSnapshot` contains the last message that the service wrote, if there is
    /// one. The service may need this message to know where to continue. The returned
    /// `RecordingDeletion` deletes the recording, if there is one.
    pub(crate) fn abort(self, now: Now) -> (PendingSnapshot, Option<RecordingDeletion>) {
        let pending = match self.writing {
            Some((writing, _)) if writing.has_begun => writing.pending,
            _ => PendingSnapshot::default(),
        };
        let (Archive::Open(mut archive), Some(id)) = (self.archive, self.start.recording_id())
        else {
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
