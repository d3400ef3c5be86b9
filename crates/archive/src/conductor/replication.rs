//! Replication: copies a recording from another archive, as a client of that archive.
//!
//! ```text
//! Connect -> Describe -> Subscribe -> Replay -> AwaitImage -> Copy -> Done
//! ```
//!
//! The source archive replays its recording to a subscription of this archive. The copy is recorded
//! from that subscription, as an extension: either of a new, empty recording, or of the recording
//! that the client has named.
//!
//! Some replications have other phases:
//!
//! - With a live destination: `Describe -> SourcePosition -> Subscribe` checks that the source
//!   recording is active. `AwaitImage -> Join -> Merged` changes to the live stream: near the end
//!   of the replay the subscription receives both the replay and the live stream, and finally only
//!   the live stream. If the source recording has stopped meanwhile, `Join -> SourceStop -> Copy`
//!   copies the replay to its end.
//! - Over response channels: `Subscribe -> Token -> Publish -> Replay`.
//! - If there is nothing to copy: `Describe -> Done`.
//!
//! The response to the replication request contains the id of the replication. All later signals
//! and errors have this id as correlation id.

mod empty_copy;
mod steps;

use archive_client::{
    ArchiveClient, Config as SourceConfig, Connecting, FixedCredentials,
    Recording as SourceRecording, ReplaySession, Request,
};
use client::{ExclusivePublication, Pending};
use runtime::event_log::codes::archive as codes;
use wire::archive::request::{ReplicateRequest, ReplicateRequest2, TaggedReplicateRequest};
use wire::archive::response::{ArchiveErrorCode, RecordingSignal};
use wire::position::Position;
use wire::time::{Nanos, Now};
use wire::uri::{ChannelUri, key};

use super::requests::{Answer, Requester};
use super::{Conductor, event_log};
use crate::conductor::channel;
use crate::control::outbox::Signal;
use crate::control::refusal::Refusal;

/// An id or position that is not set.
const NONE: i64 = -1;

/// The parameters of a replication request.
pub(super) struct ReplicationParameters {
    source_recording_id: i64,
    /// The recording to extend; -1 creates a new one.
    recording_id: i64,
    /// Position at which the copy ends; -1 is the end of the source recording.
    stop_position: i64,
    /// Channel and stream on which the source archive receives requests.
    control_channel: String,
    control_stream_id: i32,
    /// Channel on which the source archive responds.
    response_channel: String,
    /// Channel on which this archive receives the replay.
    channel: ChannelUri,
    /// Destination at which the live stream arrives; empty to replicate without joining it.
    live_destination: String,
    /// Tags of channel and subscription, with which other clients can add destinations.
    tags: (Option<i64>, Option<i64>),
    /// Session id of the replay; `None` uses that of the source recording.
    session_id: Option<i32>,
    file_io_max_length: Option<i32>,
    credentials: Vec<u8>,
}

/// How a replication ended.
pub(super) enum ReplicationEnd {
    /// The copy is complete, or a client has stopped the replication.
    Done,
    /// The recording continues from the live stream.
    Merged,
    Refused(Refusal),
}

enum Phase {
    Connect(Box<Connecting>),
    Describe(Request<Option<SourceRecording>>),
    SourcePosition(Request<Option<Position>>),
    Subscribe,
    /// Over response channels: requests a replay token from the source. With this token, the source
    /// accepts a replay request on another publication than that of the control session.
    Token(Request<i64>),
    /// Requests the replay on a separate publication. Over response channels, the source sends the
    /// replay to the sender of that publication.
    Publish(Box<Publishing>),
    Replay(Request<ReplaySession>),
    AwaitImage,
    Copy,
    Join(Join),
    /// The source recording, or only its replay, ended before the live stream was joined. Waits for
    /// the stop position of the source, which shows when the copy is complete.
    SourceStop(SourceStop),
}

/// The request for the stop position of the source recording.
struct SourceStop {
    request: Option<Request<Option<Position>>>,
    next_request: Nanos,
}

/// The publication on which a replay over response channels is requested.
struct Publishing {
    token: i64,
    state: PublishState,
}

enum PublishState {
    Adding(Pending<ExclusivePublication>),
    Connecting(ExclusivePublication),
    Offering(ExclusivePublication, Request<ReplaySession>, Vec<u8>),
}

/// State of the transition from the replay to the live stream.
struct Join {
    /// Recorded position of the source, from its last response.
    source_position: Option<i64>,
    position_request: Option<Request<Option<Position>>>,
    /// Number of requests in a row that have timed out.
    timeouts: u32,
    /// Whether both the replay and the live stream were arriving when the position was last
    /// requested.
    was_live_at_request: bool,
    /// Whether the live destination was added to the subscription.
    is_live_added: bool,
    next_request: Nanos,
}

/// A replication in progress.
pub(super) struct Replication {
    /// Correlation id of its signals and errors.
    pub(super) id: i64,
    control_session_id: i64,
    parameters: ReplicationParameters,
    /// Id of the copy in this archive; -1 until it exists.
    recording_id: i64,
    phase: Phase,
    source: Option<ArchiveClient>,
    /// The source recording, as the source archive describes it.
    source_recording: Option<SourceRecording>,
    /// Position at which the replay begins; -1 until it is known.
    position: i64,
    subscription_id: Option<i64>,
    /// Destination of the replay, if the subscription has `control-mode=manual`.
    replay_destination: Option<String>,
    is_destination_added: bool,
    /// Changes of destinations that the driver has not confirmed yet.
    destination_changes: Vec<Pending<()>>,
    /// The separate publication for the replay request, kept until the source has responded.
    publication: Option<ExclusivePublication>,
    replay: Option<ReplaySession>,
    /// Time at which the present phase fails; `Nanos::MAX` if it has no deadline of its own.
    deadline: Nanos,
    /// Whether a client has requested to stop the replication.
    is_stop_requested: bool,
}

impl Conductor {
    /// Handles the oldest form of the request, which has neither tags nor a stop position.
    pub(super) fn replicate_plain(
        &mut self,
        requester: Requester,
        request: &ReplicateRequest<'_>,
        now: Now,
    ) -> Answer {
        let tagged = TaggedReplicateRequest {
            control_session_id: request.control_session_id,
            correlation_id: request.correlation_id,
            src_recording_id: request.src_recording_id,
            dst_recording_id: request.dst_recording_id,
            channel_tag_id: NONE,
            subscription_tag_id: NONE,
            src_control_stream_id: request.src_control_stream_id,
            src_control_channel: request.src_control_channel,
            live_destination: request.live_destination,
        };
        self.replicate_tagged(requester, &tagged, now)
    }

    /// Handles the second form of the request, which has tags, but no stop position.
    pub(super) fn replicate_tagged(
        &mut self,
        requester: Requester,
        request: &TaggedReplicateRequest<'_>,
        now: Now,
    ) -> Answer {
        let full = ReplicateRequest2 {
            control_session_id: request.control_session_id,
            correlation_id: request.correlation_id,
            src_recording_id: request.src_recording_id,
            dst_recording_id: request.dst_recording_id,
            stop_position: NONE,
            channel_tag_id: request.channel_tag_id,
            subscription_tag_id: request.subscription_tag_id,
            src_control_stream_id: request.src_control_stream_id,
            file_io_max_length: -1,
            replication_session_id: -1,
            src_control_channel: request.src_control_channel,
            live_destination: request.live_destination,
            replication_channel: &[],
            encoded_credentials: &[],
            src_response_channel: &[],
        };
        self.replicate(requester, &full, now)
    }

    pub(super) fn replicate(
        &mut self,
        requester: Requester,
        request: &ReplicateRequest2<'_>,
        now: Now,
    ) -> Answer {
        let mut parameters = self.check_replication(request)?;
        if parameters.credentials.is_empty() {
            parameters.credentials = self.shared_secret(requester);
        }
        let config = SourceConfig {
            control_channel: parameters.control_channel.clone(),
            control_stream_id: parameters.control_stream_id,
            response_channel: parameters.response_channel.clone(),
            message_timeout: self.config.limits.replication_timeout,
            client_name: format!("replication {}", self.next_session_id),
            ..SourceConfig::default()
        };
        let credentials = Box::new(FixedCredentials(parameters.credentials.clone()));
        let connecting = ArchiveClient::connect(config, credentials, &self.client, now)?;
        // Replications and control sessions take their ids from the same sequence.
        let id = self.next_session_id;
        self.next_session_id += 1;
        self.replications.push(Replication {
            id,
            control_session_id: requester.session_id,
            recording_id: parameters.recording_id,
            parameters,
            phase: Phase::Connect(Box::new(connecting)),
            source: None,
            source_recording: None,
            position: NONE,
            subscription_id: None,
            replay_destination: None,
            is_destination_added: false,
            destination_changes: Vec::new(),
            publication: None,
            replay: None,
            deadline: Nanos::MAX,
            is_stop_requested: false,
        });
        Ok(Some(id))
    }

    fn check_replication(
        &self,
        request: &ReplicateRequest2<'_>,
    ) -> Result<ReplicationParameters, Refusal> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if request.dst_recording_id != NONE {
            self.recording(request.dst_recording_id)?;
            self.check_inactive(request.dst_recording_id)?;
            self.check_no_truncation(request.dst_recording_id)?;
        }
        let configured = self.config.control.replication_channel.as_bytes();
        let requested = request.replication_channel;
        let replication_channel = if requested.is_empty() { configured } else { requested };
        if replication_channel.is_empty() {
            return Err(Refusal::generic("aeron.archive.replication.channel is not set"));
        }
        let uri = channel::parse(replication_channel)?;
        if channel::is_response(&uri) {
            let is_plain = request.live_destination.is_empty()
                && request.channel_tag_id == NONE
                && request.subscription_tag_id == NONE;
            if !is_plain {
                let text = "a replication over a response channel supports neither live \
                            destination nor tags";
                return Err(Refusal::generic(text));
            }
        }
        if !request.live_destination.is_empty() {
            channel::parse(request.live_destination)?;
        }
        let control_channel = text(request.src_control_channel);
        let source = channel::parse(request.src_control_channel)?;
        let response_channel = match request.src_response_channel {
            [] => self.response_channel(&source),
            given => text(given),
        };
        let optional_tag = |tag: i64| Some(tag).filter(|tag| *tag != NONE);
        let positive = |value: i32| Some(value).filter(|value| *value > 0);
        Ok(ReplicationParameters {
            source_recording_id: request.src_recording_id,
            recording_id: request.dst_recording_id,
            stop_position: request.stop_position,
            control_channel,
            control_stream_id: request.src_control_stream_id,
            response_channel,
            channel: uri,
            live_destination: text(request.live_destination),
            tags: (optional_tag(request.channel_tag_id), optional_tag(request.subscription_tag_id)),
            session_id: Some(request.replication_session_id).filter(|id| *id != -1),
            file_io_max_length: positive(request.file_io_max_length),
            credentials: request.encoded_credentials.to_vec(),
        })
    }

    /// The secret of this archive, to be sent as credentials to the source archive. Empty unless
    /// the requester has opened its own session with this secret. Without this rule, a client could
    /// learn the secret by naming a source archive that the client controls.
    fn shared_secret(&self, requester: Requester) -> Vec<u8> {
        let secret = &self.config.access.secret;
        let session = self.sessions.get(&requester.session_id);
        match session.filter(|session| secret.matches(session.credentials())) {
            Some(_) => secret.bytes().to_vec(),
            None => Vec::new(),
        }
    }

    /// The channel on which a source archive responds, if the client has not named one. For a
    /// source with an IPC channel this is `aeron:ipc`. For a source with a UDP channel it is the
    /// configured response channel or, if none is configured, a free port of this host.
    fn response_channel(&self, source: &ChannelUri) -> String {
        let control = &self.config.control;
        if source.is_ipc() {
            return "aeron:ipc".to_string();
        }
        if !control.response_channel.is_empty() {
            return control.response_channel.clone();
        }
        let control_uri = channel::parse(control.channel.as_bytes()).ok();
        let endpoint = control_uri.as_ref().and_then(|uri| uri.value(key::ENDPOINT)).unwrap_or("");
        let host = endpoint.rsplit_once(':').map_or("localhost", |(host, _)| host);
        format!("aeron:udp?endpoint={host}:0")
    }

    pub(super) fn stop_replication(&mut self, id: i64) -> Answer {
        let mut replications = self.replications.iter_mut();
        let Some(replication) = replications.find(|replication| replication.id == id) else {
            let text = format!("unknown replication {id}");
            return Err(Refusal::new(ArchiveErrorCode::UnknownReplication, text));
        };
        replication.is_stop_requested = true;
        Ok(Some(0))
    }

    /// Runs one step of each replication. Returns the amount of work done, and when to call again.
    pub(super) fn step_replications(&mut self, now: Now) -> (usize, Nanos) {
        let (mut done, mut due) = (0, Nanos::MAX);
        for mut replication in std::mem::take(&mut self.replications) {
            let result = if replication.is_stop_requested {
                Err(ReplicationEnd::Done)
            } else {
                replication.step(self, now)
            };
            match result {
                Ok((count, deadline)) => {
                    done += count;
                    due = due.min(deadline);
                    self.replications.push(replication);
                }
                Err(end) => {
                    done += 1;
                    self.end_replication(replication, end, now);
                }
            }
        }
        (done, due)
    }

    fn end_replication(&mut self, mut replication: Replication, end: ReplicationEnd, now: Now) {
        let (id, recording_id) = (replication.id, replication.recording_id);
        self.event_log.log(codes::REPLICATION_SESSION_DONE, || {
            event_log::replication_end(id, recording_id, &end)
        });
        if let ReplicationEnd::Refused(refusal) = &end {
            self.log_error(&refusal.message, now);
            self.refuse(replication.control_session_id, replication.id, refusal);
        }
        if let Some(id) = replication.subscription_id
            && !matches!(end, ReplicationEnd::Merged)
        {
            self.end_subscription(id);
        }
        if let Some(mut source) = replication.source.take() {
            if let Some(replay) = replication.replay {
                source.stop_replay(replay);
                // If this fails, the source still stops the replay when its subscriber is gone.
                let _ = source.poll(now);
            }
            source.close();
        }
        self.signal_replication(&replication, NONE, RecordingSignal::ReplicateEnd);
    }

    fn signal_replication(
        &mut self,
        replication: &Replication,
        position: i64,
        signal: RecordingSignal,
    ) {
        let signal = Signal {
            correlation_id: replication.id,
            recording_id: replication.recording_id,
            subscription_id: NONE,
            position,
            signal,
        };
        self.signal(replication.control_session_id, &signal);
    }
}

impl From<Refusal> for ReplicationEnd {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
