//! All requests to an archive.
//!
//! Each method except [`encode_replay`](ArchiveClient::encode_replay) queues one request, which the
//! next poll sends. The `T` of the returned [`Request`] is the type of the answer.

use client::CorrelationId;
use wire::archive::SourceLocation;
use wire::archive::request::{
    AttachSegmentsRequest, BoundedReplayRequest, DeleteDetachedSegmentsRequest,
    DetachSegmentsRequest, ExtendRecordingRequest2, FindLastMatchingRecordingRequest,
    KeepAliveRequest, ListRecordingRequest, ListRecordingSubscriptionsRequest,
    ListRecordingsForUriRequest, ListRecordingsRequest, MaxRecordedPositionRequest,
    MigrateSegmentsRequest, PurgeRecordingRequest, PurgeSegmentsRequest, RecordingPositionRequest,
    ReplayRequest, ReplayTokenRequest, ReplicateRequest2, StartPositionRequest,
    StartRecordingRequest2, StopAllReplaysRequest, StopPositionRequest,
    StopRecordingByIdentityRequest, StopRecordingRequest, StopRecordingSubscriptionRequest,
    StopReplayRequest, StopReplicationRequest, TruncateRecordingRequest, UpdateChannelRequest,
};
use wire::archive::response::ArchiveErrorCode;
use wire::position::{Position, StreamId};

use crate::answer::{Recording, RecordingSubscription, ReplaySession, Request};
use crate::archive_client::ArchiveClient;
use crate::connect::encode;
use crate::inbox::Expected;
use crate::parameters::{RecordingMatch, ReplayParameters, ReplicationParameters};

/// The value for "none" in the 32-bit fields of messages.
const NONE: i32 = -1;

/// The answer is true, or false if the archive does not know the subscription.
const SUBSCRIPTION_EXISTS: Expected = Expected::Existence(ArchiveErrorCode::UnknownSubscription);
/// The answer is true, or false if the archive does not know the replication.
const REPLICATION_EXISTS: Expected = Expected::Existence(ArchiveErrorCode::UnknownReplication);

/// Queues a request. Arguments: the name for errors, the expected kind of response (by default
/// [`Expected::Value`]), and the message without the session and correlation ids, which this macro
/// adds.
macro_rules! ask {
    ($client:expr, $name:literal; $Message:ident { $($fields:tt)* }) => {
        ask!($client, $name, Expected::Value; $Message { $($fields)* })
    };
    ($client:expr, $name:literal, $expected:expr; $Message:ident { $($fields:tt)* }) => {{
        let (id, control_session_id) = ($client.next_id(), $client.control_session_id());
        let message = $Message { control_session_id, correlation_id: id.0, $($fields)* };
        let bytes = encode(&message);
        $client.ask(id, $name, $expected, bytes)
    }};
}
pub(crate) use ask;

impl ArchiveClient {
    /// Starts to record a channel and stream; answers with the id of the archive's subscription.
    ///
    /// The archive makes a separate recording of each image, including images that appear later.
    /// To record only one, set `session-id` in the channel. With `auto_stop` the subscription ends
    /// as soon as one of its recordings ends. The signal [`Start`](crate::RecordingSignal::Start)
    /// carries the id of a new recording.
    pub fn start_recording(
        &mut self,
        channel: &str,
        stream_id: StreamId,
        source_location: SourceLocation,
        auto_stop: bool,
    ) -> Request<i64> {
        ask!(self, "start recording"; StartRecordingRequest2 {
            channel: channel.as_bytes(),
            stream_id: stream_id.0,
            source_location,
            auto_stop,
        })
    }

    /// Extends a stopped recording; answers with the id of the archive's subscription.
    ///
    /// The stream has to begin at the stop position of the recording: set this position in the
    /// channel of the publication, with `init-term-id`, `term-id` and `term-offset`. `auto_stop` is
    /// the same as in [`start_recording`](Self::start_recording).
    pub fn extend_recording(
        &mut self,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        source_location: SourceLocation,
        auto_stop: bool,
    ) -> Request<i64> {
        ask!(self, "extend recording"; ExtendRecordingRequest2 {
            recording_id,
            channel: channel.as_bytes(),
            stream_id: stream_id.0,
            source_location,
            auto_stop,
        })
    }

    /// Stops the recordings that [`start_recording`](Self::start_recording) or
    /// [`extend_recording`](Self::extend_recording) started with the same channel and stream;
    /// answers whether the archive had a subscription for them.
    pub fn stop_recording(&mut self, channel: &str, stream_id: StreamId) -> Request<bool> {
        ask!(self, "stop recording", SUBSCRIPTION_EXISTS; StopRecordingRequest {
            channel: channel.as_bytes(),
            stream_id: stream_id.0,
        })
    }

    /// Stops the recordings of a subscription, by the id in the answer to
    /// [`start_recording`](Self::start_recording); answers whether the subscription existed.
    pub fn stop_recording_subscription(&mut self, subscription_id: i64) -> Request<bool> {
        let expected = SUBSCRIPTION_EXISTS;
        ask!(self, "stop recording subscription", expected; StopRecordingSubscriptionRequest {
            subscription_id,
        })
    }

    /// Stops an active recording; answers whether it was active.
    pub fn stop_recording_by_identity(&mut self, recording_id: i64) -> Request<bool> {
        ask!(self, "stop recording by identity"; StopRecordingByIdentityRequest { recording_id })
    }

    /// Replays a recording to a channel and stream; answers with the replay's session.
    ///
    /// The archive answers without waiting for a subscriber. If the replay fails later,
    /// [`next_failure`](Self::next_failure) returns the failure and the id of this request.
    /// Subscribe to the channel with the session id in the answer, unless `channel` has a session
    /// id already.
    pub fn replay(
        &mut self,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        parameters: &ReplayParameters,
    ) -> Request<ReplaySession> {
        let id = self.next_id();
        let bytes = self.replay_message(id, recording_id, channel, stream_id, parameters);
        self.ask(id, "replay", Expected::Value, bytes)
    }

    /// Like [`replay`](Self::replay), but returns the encoded request, and the caller sends it.
    ///
    /// This is for a replay over a response channel: the archive replays to the sender of the
    /// publication on which the request arrives. So the caller needs a publication of its own to
    /// the archive. `parameters` must have a token. The answer arrives at this client.
    /// [`ResponseReplay`](crate::ResponseReplay) does all these steps.
    pub fn encode_replay(
        &mut self,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        parameters: &ReplayParameters,
    ) -> (Request<ReplaySession>, Vec<u8>) {
        let id = self.next_id();
        let bytes = self.replay_message(id, recording_id, channel, stream_id, parameters);
        (self.expect_answer(id, "replay with token"), bytes)
    }

    fn replay_message(
        &self,
        id: CorrelationId,
        recording_id: i64,
        channel: &str,
        stream_id: StreamId,
        parameters: &ReplayParameters,
    ) -> Vec<u8> {
        let (control_session_id, correlation_id) = (self.control_session_id(), id.0);
        let position = parameters.position.map_or(-1, |position| position.0);
        let length = parameters.length.to_wire();
        let file_io_max_length = parameters.file_io_max_length.unwrap_or(NONE);
        let replay_token = parameters.token.unwrap_or(-1);
        let (replay_stream_id, replay_channel) = (stream_id.0, channel.as_bytes());
        match parameters.bounding_counter {
            None => encode(&ReplayRequest {
                control_session_id,
                correlation_id,
                recording_id,
                position,
                length,
                replay_stream_id,
                file_io_max_length,
                replay_token,
                replay_channel,
            }),
            Some(counter) => encode(&BoundedReplayRequest {
                control_session_id,
                correlation_id,
                recording_id,
                position,
                length,
                limit_counter_id: counter.0,
                replay_stream_id,
                file_io_max_length,
                replay_token,
                replay_channel,
            }),
        }
    }

    /// Stops a replay. It is no error if the replay does not exist.
    pub fn stop_replay(&mut self, replay: ReplaySession) -> Request<()> {
        ask!(self, "stop replay"; StopReplayRequest { replay_session_id: replay.0 })
    }

    /// Stops all replays of a recording, or of all recordings.
    pub fn stop_all_replays(&mut self, recording_id: Option<i64>) -> Request<()> {
        ask!(self, "stop all replays"; StopAllReplaysRequest {
            recording_id: recording_id.unwrap_or(-1),
        })
    }

    /// Requests a token for [`encode_replay`](Self::encode_replay). The token is valid for the
    /// archive's `aeron.archive.connect.timeout`, by default 5 s.
    pub fn replay_token(&mut self, recording_id: i64) -> Request<i64> {
        ask!(self, "replay token"; ReplayTokenRequest { recording_id })
    }

    /// Describes one recording; answers `None` if it does not exist.
    pub fn list_recording(&mut self, recording_id: i64) -> Request<Option<Recording>> {
        ask!(self, "list recording", Expected::recordings(1); ListRecordingRequest { recording_id })
    }

    /// Describes at most `count` recordings, beginning with the first id that is not below
    /// `recording_id_min`. The archive refuses the request while another listing of the same
    /// control session is in progress.
    pub fn list_recordings(
        &mut self,
        recording_id_min: i64,
        count: usize,
    ) -> Request<Vec<Recording>> {
        ask!(self, "list recordings", Expected::recordings(count); ListRecordingsRequest {
            from_recording_id: recording_id_min,
            record_count: wire_count(count),
        })
    }

    /// Like [`list_recordings`](Self::list_recordings), for recordings of one stream whose original
    /// channel contains `channel_fragment`.
    pub fn list_recordings_for_uri(
        &mut self,
        recording_id_min: i64,
        count: usize,
        channel_fragment: &str,
        stream_id: StreamId,
    ) -> Request<Vec<Recording>> {
        let expected = Expected::recordings(count);
        ask!(self, "list recordings for uri", expected; ListRecordingsForUriRequest {
            from_recording_id: recording_id_min,
            record_count: wire_count(count),
            channel: channel_fragment.as_bytes(),
            stream_id: stream_id.0,
        })
    }

    /// Finds the newest recording that matches; answers with its id, if there is one.
    pub fn find_last_matching_recording(
        &mut self,
        criteria: &RecordingMatch<'_>,
    ) -> Request<Option<i64>> {
        ask!(self, "find last matching recording"; FindLastMatchingRecordingRequest {
            min_recording_id: criteria.recording_id_min,
            session_id: criteria.session_id.0,
            stream_id: criteria.stream_id.0,
            channel: criteria.channel_fragment.as_bytes(),
        })
    }

    /// Describes at most `count` recording subscriptions whose channel contains `channel_fragment`.
    /// Without `stream_id`, all streams match. `first` is the number of subscriptions to skip,
    /// whether they match or not.
    pub fn list_recording_subscriptions(
        &mut self,
        first: i32,
        count: usize,
        stream_id: Option<StreamId>,
        channel_fragment: &str,
    ) -> Request<Vec<RecordingSubscription>> {
        let expected = Expected::subscriptions(count);
        ask!(self, "list recording subscriptions", expected; ListRecordingSubscriptionsRequest {
            pseudo_index: first,
            subscription_count: wire_count(count),
            apply_stream_id: stream_id.is_some(),
            stream_id: stream_id.map_or(0, |stream_id| stream_id.0),
            channel: channel_fragment.as_bytes(),
        })
    }

    /// The start position of a recording.
    pub fn start_position(&mut self, recording_id: i64) -> Request<Position> {
        ask!(self, "start position"; StartPositionRequest { recording_id })
    }

    /// The recorded position of an active recording; none if it is not active.
    pub fn recording_position(&mut self, recording_id: i64) -> Request<Option<Position>> {
        ask!(self, "recording position"; RecordingPositionRequest { recording_id })
    }

    /// The stop position of a recording; none while it is active.
    pub fn stop_position(&mut self, recording_id: i64) -> Request<Option<Position>> {
        ask!(self, "stop position"; StopPositionRequest { recording_id })
    }

    /// The recorded position of an active recording, or the stop position of a stopped one.
    /// `Position(-1)` if the archive knows neither yet.
    pub fn max_recorded_position(&mut self, recording_id: i64) -> Request<Position> {
        ask!(self, "max recorded position"; MaxRecordedPositionRequest { recording_id })
    }

    /// Truncates a stopped recording at the position of a frame; answers how many segments will be
    /// deleted. The signal [`Delete`](crate::RecordingSignal::Delete) reports that they are
    /// deleted.
    pub fn truncate_recording(&mut self, recording_id: i64, position: Position) -> Request<i64> {
        ask!(self, "truncate recording"; TruncateRecordingRequest {
            recording_id,
            position: position.0,
        })
    }

    /// Deletes a stopped recording; answers how many segments will be deleted. The signal
    /// [`Delete`](crate::RecordingSignal::Delete) reports that they are deleted.
    pub fn purge_recording(&mut self, recording_id: i64) -> Request<i64> {
        ask!(self, "purge recording"; PurgeRecordingRequest { recording_id })
    }

    /// Removes the segments before `new_start_position` from the recording, but keeps their files.
    /// The position has to be the first one of a segment.
    pub fn detach_segments(
        &mut self,
        recording_id: i64,
        new_start_position: Position,
    ) -> Request<()> {
        ask!(self, "detach segments"; DetachSegmentsRequest {
            recording_id,
            new_start_position: new_start_position.0,
        })
    }

    /// Deletes detached segments; answers how many. The signal
    /// [`Delete`](crate::RecordingSignal::Delete) reports that they are deleted.
    pub fn delete_detached_segments(&mut self, recording_id: i64) -> Request<i64> {
        ask!(self, "delete detached segments"; DeleteDetachedSegmentsRequest { recording_id })
    }

    /// Detaches the segments before `new_start_position` and deletes them; answers how many.
    /// The signal [`Delete`](crate::RecordingSignal::Delete) reports that they are deleted.
    pub fn purge_segments(
        &mut self,
        recording_id: i64,
        new_start_position: Position,
    ) -> Request<i64> {
        ask!(self, "purge segments"; PurgeSegmentsRequest {
            recording_id,
            new_start_position: new_start_position.0,
        })
    }

    /// Reattaches detached segments; answers how many.
    pub fn attach_segments(&mut self, recording_id: i64) -> Request<i64> {
        ask!(self, "attach segments"; AttachSegmentsRequest { recording_id })
    }

    /// Moves the segments of one stopped recording to the front or end of another; answers how
    /// many. One of the recordings has to begin where the other one stops.
    pub fn migrate_segments(
        &mut self,
        src_recording_id: i64,
        dst_recording_id: i64,
    ) -> Request<i64> {
        ask!(self, "migrate segments"; MigrateSegmentsRequest {
            src_recording_id,
            dst_recording_id,
        })
    }

    /// Replaces the channel in the description of a recording.
    pub fn update_channel(&mut self, recording_id: i64, channel: &str) -> Request<()> {
        ask!(self, "update channel"; UpdateChannelRequest {
            recording_id,
            channel: channel.as_bytes(),
        })
    }

    /// Copies a recording from another archive to this one; answers with the replication's id,
    /// which is the correlation id of all its signals and failures.
    ///
    /// The replication ends with the signal [`ReplicateEnd`](crate::RecordingSignal::ReplicateEnd).
    /// The signal [`Stop`](crate::RecordingSignal::Stop) for the copy usually arrives later.
    pub fn replicate(
        &mut self,
        src_recording_id: i64,
        src_control_channel: &str,
        src_control_stream_id: StreamId,
        parameters: &ReplicationParameters<'_>,
    ) -> Request<i64> {
        let session_id = parameters.replication_session_id;
        ask!(self, "replicate"; ReplicateRequest2 {
            src_recording_id,
            dst_recording_id: parameters.dst_recording_id.unwrap_or(-1),
            stop_position: parameters.stop_position.map_or(-1, |position| position.0),
            channel_tag_id: parameters.channel_tag_id.unwrap_or(-1),
            subscription_tag_id: parameters.subscription_tag_id.unwrap_or(-1),
            src_control_stream_id: src_control_stream_id.0,
            file_io_max_length: parameters.file_io_max_length.unwrap_or(NONE),
            replication_session_id: session_id.map_or(NONE, |session_id| session_id.0),
            src_control_channel: src_control_channel.as_bytes(),
            live_destination: parameters.live_destination.as_bytes(),
            replication_channel: parameters.replication_channel.as_bytes(),
            encoded_credentials: parameters.encoded_credentials,
            src_response_channel: parameters.src_response_channel.as_bytes(),
        })
    }

    /// Stops a replication; answers whether it existed.
    pub fn stop_replication(&mut self, replication_id: i64) -> Request<bool> {
        ask!(self, "stop replication", REPLICATION_EXISTS;
            StopReplicationRequest { replication_id })
    }

    /// Queues a keep-alive, which has no response. A session that is polled does not need it.
    pub fn keep_alive(&mut self) {
        let control_session_id = self.control_session_id();
        self.queue_message(encode(&KeepAliveRequest { control_session_id, correlation_id: -1 }));
    }
}

/// Converts a count, limited to `i32::MAX`.
fn wire_count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
