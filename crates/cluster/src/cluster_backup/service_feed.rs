//! Feeds the copied log to the services of a standby. A standby is a backup that also runs
//! services. It sends their containers the same commands as the consensus module of a follower
//! would.
//!
//! ```text
//! Waiting -> Starting -> Idle -> Requesting -> Joining -> Reading
//!                         ^                                  |
//!                         +--- the copy of the log paused ---+
//! ```
//! The copy has only committed entries, so the services may execute all of it. The standby's
//! archive replays the copy. Copying pauses in each election, for example, and every pause ends the
//! replay. The next replay begins where the previous one ended.
//!
//! If the snapshot is damaged while the services load it, or a service asks to load it again,
//! `Restarting` leads back to `Waiting`.

use archive_client::{ArchiveClient, Recording, ReplayParameters, ReplaySession, Request};
use client::{Counter, Handle, Pending, Publication, Subscription};
use consensus::{RecordingId, ServiceInput, newest_snapshot};
use runtime::{Nanos, Now};
use wire::cluster::Role;
use wire::cluster::feed::FeedSources;
use wire::cluster::files::{FileRequest, TableReport};
use wire::cluster::fingerprint::ReloadWanted;
use wire::cluster::rules::RulesReport;
use wire::cluster::service::JoinLog;
use wire::cluster::snapshot_join::JoinPhase;
use wire::message::Message;
use wire::position::{Position, SessionId, StreamId};
use wire::uri::{ChannelUri, key};

use super::damage::Damage;
use crate::features::queries::feed_sources;
use crate::features::snapshot_join::Progress;
use crate::files::recording_log::RecordingLog;
use crate::member::counters::{self, COMMIT_POSITION_TYPE, RECOVERY_TYPE};
use crate::members::ClusterMember;
use crate::options::config::ChannelsConfig;
use crate::transport::services::codec::{self, FromService};
use crate::transport::services::containers::Containers;
use crate::transport::services::tables::ServiceTables;

/// How often to check whether the copy of the log has grown, while nothing is replayed.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(50);
/// Maximum number of messages of services that one pass reads.
const FRAGMENT_LIMIT: usize = 256;
/// Maximum number of bytes of the log that one pass releases to the services.
const BLOCK_LENGTH_MAX: usize = 1 << 20;
/// A replay whose image has not appeared after this time is requested again.
const IMAGE_TIMEOUT: Nanos = Nanos::from_secs(10);
/// How long the services may take to end before they start again.
const RESTART_TIMEOUT: Nanos = Nanos::from_secs(60);
/// The member id that the services of a standby see.
const NO_MEMBER: i32 = -1;

/// The options of a member that the services of a standby depend on.
#[derive(Clone, Debug)]
pub(super) struct FeedOptions {
    pub(super) cluster_id: i32,
    pub(super) service_count: usize,
    pub(super) channels: ChannelsConfig,
}

/// Why the standby must end.
#[derive(Debug, thiserror::Error)]
pub(super) enum FeedError {
    #[error("cannot add a stream or counter for the services: {0}")]
    Add(#[from] client::AddError),
    #[error("aeron.cluster.replay.channel: {0}")]
    Channel(#[from] wire::uri::UriError),
    #[error("a message to the services cannot be encoded: {0}")]
    Encode(#[from] wire::bytes::EncodeError),
    #[error(
        "a new copy of the log has replaced the one that the services have read up to {0}, \
         because no member could continue or repair that. Restart the standby: its services will \
         then load the newer snapshot that it has copied"
    )]
    LogPurged(i64),
    #[error(
        "the copied log begins at {start}, and no snapshot at or after it has {services} services: \
         give the standby the same services as the members"
    )]
    NoSnapshot { start: i64, services: usize },
    #[error("the snapshot is damaged, and a service does not end: restart the standby")]
    ServiceStillRunning,
}

/// A resource that the driver is creating, or has created.
struct Resource<T> {
    pending: Pending<T>,
    value: Option<T>,
}

impl<T> Resource<T> {
    const fn new(pending: Pending<T>) -> Self {
        Self { pending, value: None }
    }

    fn poll(&mut self) -> Result<Option<&mut T>, client::AddError> {
        if self.value.is_none() {
            self.value = self.pending.poll()?;
        }
        Ok(self.value.as_mut())
    }
}

pub(super) struct ServiceFeed {
    options: FeedOptions,
    to_services: Resource<Publication>,
    from_services: Resource<Subscription>,
    /// The services read the log up to the value of this counter, which is `position`. They end
    /// when it is gone.
    commit_position: Option<Resource<Counter>>,
    /// The recording that the services read; `None` until they start.
    log: Option<RecordingId>,
    position: Position,
    /// Number of services whose acknowledgement is still missing. Each service sends one when it
    /// has started, and one whenever it has joined a replay.
    missing_acks: usize,
    /// Whether a container has asked from where to copy events.
    wants_sources: bool,
    wants_reload: bool,
    /// Those of a typed service, and whether no query has told them to the members yet.
    pub(super) newest_rules: Option<i32>,
    pub(super) has_new_rules: bool,
    pub(super) tables: ServiceTables,
    /// The encoded requests of containers for files, until they are taken.
    file_requests: Vec<Vec<u8>>,
    state: State,
}

enum State {
    /// The services have not started. Once they are allowed to start, this variant holds the
    /// request for the descriptor of the log's recording.
    Waiting(Option<Request<Option<Recording>>>),
    /// The services load these recordings, which the key of the counter names.
    Starting(Resource<Counter>, Vec<RecordingId>),
    /// Shows the containers that they have to start again, and waits for them until the deadline.
    Restarting(Box<Progress>, Containers, Nanos),
    /// Waits until the given time. Then asks the archive whether the copy of the log has grown, and
    /// waits for the answer.
    Idle(Nanos, Option<Request<Position>>),
    Requesting(Request<ReplaySession>),
    /// Waits until the services have joined the replay. Holds the encoded `JoinLog` until it is
    /// sent.
    Joining(Box<Replay>, Option<Vec<u8>>),
    Reading(Box<Replay>),
}

/// The standby subscribes to the replay too. It does not read until all services have joined, so
/// that flow control keeps the start of the replay available to them. The subscription also shows
/// where the replay has ended.
struct Replay {
    session_id: SessionId,
    subscription: Resource<Subscription>,
    deadline: Nanos,
}

impl ServiceFeed {
    pub(super) fn new(options: FeedOptions, handle: &Handle) -> Self {
        let FeedOptions { cluster_id, channels, .. } = &options;
        let control = &channels.control_channel;
        let (to, from) = (channels.service_stream_id, channels.consensus_module_stream_id);
        Self {
            to_services: Resource::new(handle.add_publication(control, StreamId(to))),
            from_services: Resource::new(handle.add_subscription(control, StreamId(from))),
            commit_position: Some(add_commit_position(handle, *cluster_id)),
            log: None,
            position: Position(0),
            missing_acks: 0,
            wants_sources: false,
            wants_reload: false,
            newest_rules: None,
            has_new_rules: false,
            tables: ServiceTables::default(),
            file_requests: Vec::new(),
            state: State::Waiting(None),
            options,
        }
    }

    /// Whether the services are loading a snapshot. It must not be deleted meanwhile, even if a
    /// newer one has been copied.
    pub(super) const fn is_loading(&self) -> bool {
        matches!(self.state, State::Starting(..))
    }

    /// The position from which the services need the log; `None` before they start.
    pub(super) fn position(&self) -> Option<Position> {
        self.log.map(|_| self.position)
    }

    /// The container asks again if this answer is lost.
    pub(super) fn name_sources(&mut self, own: &str, members: &[ClusterMember]) {
        if std::mem::take(&mut self.wants_sources)
            && !members.is_empty()
            && let Some(publication) = &self.to_services.value
        {
            let _ = publication.offer(&feed_sources(own, members.iter(), &self.options.channels));
        }
    }

    /// Tells a typed service which files of its tables to keep.
    pub(super) fn announce_snapshots(
        &mut self,
        log: &RecordingLog,
        wanted: &[consensus::SnapshotEntry],
    ) {
        let Some(publication) = &self.to_services.value else { return };
        self.tables
            .announce((log.valid_snapshots(), wanted), false, |it| publication.offer(it).is_ok());
    }

    pub(super) const fn service_count(&self) -> usize {
        self.options.service_count
    }

    pub(super) fn drain_file_requests(&mut self) -> impl Iterator<Item = Vec<u8>> {
        self.file_requests.drain(..)
    }

    /// Runs one pass, and returns the amount of work. The services start only once `may_start` is
    /// true. Until then the standby may still copy a newer snapshot for them.
    pub(super) fn poll(
        &mut self,
        (archive, handle): (&mut ArchiveClient, &Handle),
        (recording_log, damage): (&RecordingLog, &Damage),
        may_start: bool,
        now: Now,
    ) -> Result<usize, FeedError> {
        if self.log.is_some() && self.log != recording_log.recording_id() {
            return Err(FeedError::LogPurged(self.position.0));
        }
        // `name_sources` needs this publication before the first replay.
        self.to_services.poll()?;
        let (received, before) = (self.receive()?, self.position);
        let next = match &mut self.state {
            _ if std::mem::take(&mut self.wants_reload) => self.begin_restart(handle, true, now),
            State::Waiting(_) if !may_start => None,
            State::Waiting(_) => self.start(archive, handle, (recording_log, damage))?,
            State::Starting(..) if self.missing_acks == 0 => Some(State::Idle(now.mono, None)),
            State::Starting(counter, recordings) => {
                counter.poll()?;
                // The members may have removed a snapshot before all its files were copied.
                let is_outdated = |id| {
                    self.tables.lost.contains(id)
                        && recording_log.valid_snapshots().any(|it| it.position > self.position)
                };
                let is_damaged =
                    recordings.iter().any(|id| damage.has_hole(*id) || is_outdated(id));
                is_damaged.then(|| self.begin_restart(handle, false, now)).flatten()
            }
            State::Restarting(..) => self.restart(handle, now)?,
            State::Idle(..) => self.request_replay(archive, now),
            State::Requesting(request) => match archive.take(*request) {
                None => None,
                Some(Ok(replay)) => Some(self.subscribe(replay.session_id(), handle, now)?),
                Some(Err(_)) => Some(State::Idle(now.mono + RETRY_INTERVAL, None)),
            },
            State::Joining(..) => self.join(now)?,
            State::Reading(_) => self.read(now)?,
        };
        let done = received + usize::from(next.is_some() || self.position > before);
        if let Some(next) = next {
            self.state = next;
        }
        if let Some(resource) = &mut self.commit_position
            && let Some(counter) = resource.poll()?
        {
            counter.set(self.position.0);
        }
        Ok(done)
    }

    /// Counts acknowledgements. Drops timers, messages and other requests of the services: the
    /// services of the leader make the same requests, and their results arrive in the log.
    fn receive(&mut self) -> Result<usize, FeedError> {
        let Some(subscription) = self.from_services.poll()? else { return Ok(0) };
        Ok(subscription.poll(FRAGMENT_LIMIT, |fragment| {
            let bytes = fragment.payload();
            self.wants_sources |= FeedSources::decode(bytes).is_ok();
            self.wants_reload |= ReloadWanted::decode(bytes).is_ok();
            if let Ok(RulesReport { newest_rules, .. }) = RulesReport::decode(bytes) {
                self.has_new_rules |= self.newest_rules.replace(newest_rules) != Some(newest_rules);
            }
            TableReport::decode(bytes).iter().for_each(|it| self.tables.on_report(it));
            if FileRequest::decode(bytes).is_ok() {
                self.file_requests.push(bytes.to_vec());
            }
            // An acknowledgement is short, so it is never fragmented.
            let message = fragment.is_whole().then(|| codec::decode(fragment.payload(), 0));
            if let Some(Ok(Some(FromService::Input(ServiceInput::Ack { .. })))) = message {
                self.missing_acks = self.missing_acks.saturating_sub(1);
            }
        }))
    }

    /// Tells the services to start from the newest snapshot, or from the beginning of the log.
    fn start(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        (recording_log, damage): (&RecordingLog, &Damage),
    ) -> Result<Option<State>, FeedError> {
        let (State::Waiting(request), Some(log)) = (&mut self.state, recording_log.recording_id())
        else {
            return Ok(None);
        };
        let pending = *request.get_or_insert_with(|| archive.list_recording(log.0));
        let Some(answer) = archive.take(pending) else { return Ok(None) };
        *request = None;
        let Some(recording) = answer.ok().flatten().filter(|it| it.id == log.0) else {
            return Ok(None);
        };
        let (services, start) = (self.options.service_count, recording.start_position);
        let all = recording_log.snapshots();
        let snapshots = damage.intact(all.clone());
        let set = newest_snapshot(&snapshots, services);
        let position = set.as_ref().map_or(Position(0), |set| set.position);
        if position < start {
            let has_snapshot = snapshots.iter().any(|it| it.position >= start);
            let error = FeedError::NoSnapshot { start: start.0, services };
            // A damaged snapshot is copied again.
            return if has_snapshot && snapshots == all { Err(error) } else { Ok(None) };
        }
        (self.log, self.position, self.missing_acks) = (Some(log), position, services);
        let (key, label) = counters::recovery(set.as_ref(), self.options.cluster_id);
        let counter = Resource::new(handle.add_counter(RECOVERY_TYPE, &key, &label));
        Ok(Some(State::Starting(counter, set.map(|set| set.services).unwrap_or_default())))
    }

    /// A damaged snapshot is copied into new recordings, so a service cannot continue its load.
    fn begin_restart(&self, handle: &Handle, is_wanted: bool, now: Now) -> Option<State> {
        let containers = Containers::find(handle, self.options.cluster_id);
        (is_wanted || containers.has_errors).then(|| {
            let mut progress = Box::new(Progress::new(self.options.cluster_id));
            progress.phase = JoinPhase::Restarting;
            State::Restarting(progress, containers, now.mono + RESTART_TIMEOUT)
        })
    }

    fn restart(&mut self, handle: &Handle, now: Now) -> Result<Option<State>, FeedError> {
        let State::Restarting(progress, containers, deadline) = &mut self.state else {
            return Ok(None);
        };
        progress.publish(handle);
        self.commit_position.take_if(|_| progress.are_counters_ready());
        self.log = None;
        if !containers.have_ended(handle) {
            return if now.mono < *deadline {
                Ok(None)
            } else {
                Err(FeedError::ServiceStillRunning)
            };
        }
        self.commit_position = Some(add_commit_position(handle, self.options.cluster_id));
        Ok(Some(State::Waiting(None)))
    }

    fn request_replay(&mut self, archive: &mut ArchiveClient, now: Now) -> Option<State> {
        let (State::Idle(at, request), Some(log)) = (&mut self.state, self.log) else {
            return None;
        };
        if now.mono < *at {
            return None;
        }
        let pending = *request.get_or_insert_with(|| archive.max_recorded_position(log.0));
        if !archive.take(pending)?.is_ok_and(|end| end > self.position) {
            (*at, *request) = (now.mono + RETRY_INTERVAL, None);
            return None;
        }
        let parameters =
            ReplayParameters { position: Some(self.position), ..ReplayParameters::default() };
        let ChannelsConfig { replay_channel, replay_stream_id, .. } = &self.options.channels;
        let stream_id = StreamId(*replay_stream_id);
        Some(State::Requesting(archive.replay(log.0, replay_channel, stream_id, &parameters)))
    }

    fn subscribe(
        &self,
        session_id: SessionId,
        handle: &Handle,
        now: Now,
    ) -> Result<State, FeedError> {
        let ChannelsConfig { replay_channel, replay_stream_id, .. } = &self.options.channels;
        let channel = ChannelUri::parse(replay_channel)?.with(key::SESSION_ID, session_id.0);
        let channel = channel.to_string();
        let join = JoinLog {
            log_position: self.position.0,
            max_log_position: i64::MAX,
            member_id: NO_MEMBER,
            log_session_id: session_id.0,
            log_stream_id: *replay_stream_id,
            is_startup: true,
            role: Role::Follower,
            is_standby: true,
            log_channel: channel.as_bytes(),
        };
        let mut command = vec![0; join.encoded_length()];
        join.encode(&mut command)?;
        let subscription =
            Resource::new(handle.add_subscription(&channel, StreamId(*replay_stream_id)));
        let replay = Replay { session_id, subscription, deadline: now.mono + IMAGE_TIMEOUT };
        Ok(State::Joining(Box::new(replay), Some(command)))
    }

    /// Sends `JoinLog` once the standby's own subscription has the replay's image, and then waits
    /// until all services have joined.
    fn join(&mut self, now: Now) -> Result<Option<State>, FeedError> {
        let State::Joining(replay, command) = &mut self.state else { return Ok(None) };
        if let Some(message) = command {
            let subscription = replay.subscription.poll()?;
            if subscription.and_then(|it| it.image_by_session(replay.session_id)).is_none() {
                return Ok((now.mono >= replay.deadline).then_some(State::Idle(now.mono, None)));
            }
            if self.to_services.poll()?.is_some_and(|it| it.offer(message).is_ok()) {
                (*command, self.missing_acks) = (None, self.options.service_count);
            }
        } else if self.missing_acks == 0
            && let State::Joining(replay, _) =
                std::mem::replace(&mut self.state, State::Waiting(None))
        {
            return Ok(Some(State::Reading(replay)));
        }
        Ok(None)
    }

    fn read(&mut self, now: Now) -> Result<Option<State>, FeedError> {
        let State::Reading(replay) = &mut self.state else { return Ok(None) };
        // A replay that a hole has ended would end again at once.
        let ended = State::Idle(now.mono + RETRY_INTERVAL, None);
        let subscription = replay.subscription.poll()?;
        let Some(image) = subscription.and_then(|it| it.image_by_session(replay.session_id)) else {
            return Ok(Some(ended));
        };
        image.block_poll(BLOCK_LENGTH_MAX, |_| {});
        self.position = image.position();
        Ok((image.is_end_of_stream() || image.is_closed()).then_some(ended))
    }
}

fn add_commit_position(handle: &Handle, cluster_id: i32) -> Resource<Counter> {
    let label = format!("Cluster commit-pos: - clusterId={cluster_id}");
    Resource::new(handle.add_counter(COMMIT_POSITION_TYPE, &cluster_id.to_le_bytes(), &label))
}
