//! Parameters of replays and replications.

use client::CounterId;
use wire::position::{Position, SessionId, StreamId};

/// How much to replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplayLength {
    /// Everything, including what an active recording adds during the replay.
    #[default]
    Follow,
    /// Everything that is already recorded when the replay begins. With a bounding counter,
    /// everything up to the counter's position at that time.
    UntilNow,
    /// At most this many bytes, rounded up to the end of a frame.
    Bytes(i64),
}

impl ReplayLength {
    pub(crate) const fn to_wire(self) -> i64 {
        match self {
            Self::Follow => -1,
            Self::UntilNow => -2,
            Self::Bytes(length) => length,
        }
    }
}

/// How to replay a recording.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayParameters {
    /// The position of the first frame to replay; none for the start of the recording.
    pub position: Option<Position>,
    /// How much to replay.
    pub length: ReplayLength,
    /// Id of a counter in the archive's driver. The counter's value is a position. The replay never
    /// goes beyond this position, but waits there until the value grows.
    pub bounding_counter: Option<CounterId>,
    /// Maximum number of bytes that the archive reads at a time, to limit the load of the replay.
    /// If unset, the archive's option `aeron.archive.file.io.max.length` applies.
    pub file_io_max_length: Option<i32>,
    /// A token from [`ArchiveClient::replay_token`](crate::ArchiveClient::replay_token). Set it
    /// only for [`ArchiveClient::encode_replay`](crate::ArchiveClient::encode_replay).
    pub token: Option<i64>,
}

/// Criteria for finding a recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordingMatch<'a> {
    /// The lowest recording id that may match.
    pub recording_id_min: i64,
    /// A part of the recording's original channel. An empty text matches all channels.
    pub channel_fragment: &'a str,
    /// Id of the recorded stream.
    pub stream_id: StreamId,
    /// Session id of the last recorded image.
    pub session_id: SessionId,
}

/// How to copy a recording from another archive. An empty string means "not set".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationParameters<'a> {
    /// The recording to extend. If unset, the archive creates a new one.
    pub dst_recording_id: Option<i64>,
    /// The position at which the copy stops. If unset, the copy stops where the source recording
    /// stops.
    pub stop_position: Option<Position>,
    /// Channel tag for the copying archive's subscription. With the tag, other clients of the same
    /// driver can add destinations to the subscription.
    pub channel_tag_id: Option<i64>,
    /// Subscription tag for the same subscription.
    pub subscription_tag_id: Option<i64>,
    /// Destination that receives the live stream. The copy joins that stream once it has caught up
    /// with the source recording. If empty, only the source recording is copied.
    pub live_destination: &'a str,
    /// Channel on which the copying archive receives the replay. If empty, that archive's option
    /// `aeron.archive.replication.channel` applies.
    pub replication_channel: &'a str,
    /// Maximum number of bytes that the source reads at a time, to limit the load of the replay.
    pub file_io_max_length: Option<i32>,
    /// Session id of the replay. If unset, the replay has the session id of the source recording.
    /// Ignored for a replay over a response channel. Also ignored with a live destination: the
    /// replay then must have the session id of the source recording.
    pub replication_session_id: Option<SessionId>,
    /// Credentials for the source archive. If that archive sends a challenge, Coracle's copying
    /// archive responds with the same bytes.
    pub encoded_credentials: &'a [u8],
    /// Channel on which the source responds. If empty, the default of the copying archive applies.
    pub src_response_channel: &'a str,
}
