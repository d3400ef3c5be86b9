//! Requests and their answers.

use std::fmt;
use std::marker::PhantomData;

use client::CorrelationId;
use wire::archive::response::{RecordingDescriptor, RecordingSubscriptionDescriptor};
use wire::position::{Position, SessionId, StreamId, TermId};

use crate::repair::{Holes, PieceOutcome};

/// A request that was made. [`ArchiveClient::take`](crate::ArchiveClient::take) returns its answer,
/// of type `T`.
pub struct Request<T> {
    id: CorrelationId,
    answer: PhantomData<fn() -> T>,
}

impl<T> Request<T> {
    pub(crate) const fn new(id: CorrelationId) -> Self {
        Self { id, answer: PhantomData }
    }

    /// The request's correlation id. The documentation of
    /// [`ArchiveClient::next_signal`](crate::ArchiveClient::next_signal) says which signals carry
    /// it too.
    #[must_use]
    pub const fn id(&self) -> CorrelationId {
        self.id
    }
}

impl<T> Clone for Request<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Request<T> {}

impl<T> PartialEq for Request<T> {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl<T> Eq for Request<T> {}

impl<T> fmt::Debug for Request<T> {
    fn fmt(&self, target: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(target, "Request({})", self.id.0)
    }
}

/// A recording as its archive describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    /// Unique id within the archive.
    pub id: i64,
    /// Time at which the recording started, in milliseconds since 1970.
    pub start_timestamp_ms: i64,
    /// Time at which the recording stopped, in milliseconds since 1970; none while it is active.
    pub stop_timestamp_ms: Option<i64>,
    /// The position of the first recorded byte.
    pub start_position: Position,
    /// The position after the last recorded byte; none while the recording is active.
    pub stop_position: Option<Position>,
    /// Id of the stream's first term.
    pub initial_term_id: TermId,
    /// Length of a segment file in bytes.
    pub segment_length: i32,
    /// Length of a term in bytes.
    pub term_length: i32,
    /// MTU of the stream in bytes.
    pub mtu_length: i32,
    /// Session id of the last recorded image. Each extension records a new image.
    pub session_id: SessionId,
    /// Id of the recorded stream.
    pub stream_id: StreamId,
    /// The requested channel with only the parameters that a recording keeps. For example, it has
    /// no `term-length`.
    pub stripped_channel: String,
    /// The channel as the client requested it.
    pub original_channel: String,
    /// Source identity of the first recorded image.
    pub source_identity: String,
}

/// A subscription whose images an archive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordingSubscription {
    /// Id of the subscription. The method
    /// [`stop_recording_subscription`](crate::ArchiveClient::stop_recording_subscription) needs it.
    pub id: i64,
    /// Id of the recorded stream.
    pub stream_id: StreamId,
    /// The channel to which the archive is subscribed.
    pub channel: String,
}

/// Id of a replay that has begun. The high 32 bits are a sequence number, the low 32 bits are the
/// session id of the replay's publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplaySession(pub i64);

impl ReplaySession {
    /// The session id of the replay's publication. Set it in the replay channel to subscribe to
    /// this replay only.
    #[must_use]
    #[allow(clippy::cast_possible_truncation)] // Only the low half is needed.
    pub const fn session_id(self) -> SessionId {
        SessionId(self.0 as i32)
    }
}

/// The answer to a request, before [`FromAnswer`] converts it to the type that the caller expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Value(i64),
    Recordings(Vec<Recording>),
    Subscriptions(Vec<RecordingSubscription>),
    Holes(Holes),
    Piece(Vec<u8>),
    PieceOutcome(PieceOutcome),
}

/// The type of an answer. This crate implements it for the answers to all requests.
pub trait FromAnswer: Sized {
    /// Converts an answer; `None` if it has another type.
    fn from_answer(answer: AnswerValue) -> Option<Self>;
}

/// An answer of any type. Other crates cannot name it, so they cannot implement [`FromAnswer`].
#[expect(unnameable_types)]
pub struct AnswerValue(pub(crate) Answer);

impl AnswerValue {
    fn value(&self) -> Option<i64> {
        match self.0 {
            Answer::Value(value) => Some(value),
            _ => None,
        }
    }
}

impl FromAnswer for () {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(|_| ())
    }
}

impl FromAnswer for i64 {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value()
    }
}

impl FromAnswer for bool {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(|value| value != 0)
    }
}

impl FromAnswer for Position {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(Position)
    }
}

impl FromAnswer for Option<Position> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(|value| non_null(value).map(Position))
    }
}

impl FromAnswer for Option<i64> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(non_null)
    }
}

impl FromAnswer for ReplaySession {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        answer.value().map(ReplaySession)
    }
}

impl FromAnswer for Vec<Recording> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        match answer.0 {
            Answer::Recordings(recordings) => Some(recordings),
            _ => None,
        }
    }
}

/// The answer to a request for a single recording: a list with at most one entry.
impl FromAnswer for Option<Recording> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        Vec::<Recording>::from_answer(answer).map(|mut recordings| recordings.pop())
    }
}

impl FromAnswer for Vec<RecordingSubscription> {
    fn from_answer(answer: AnswerValue) -> Option<Self> {
        match answer.0 {
            Answer::Subscriptions(subscriptions) => Some(subscriptions),
            _ => None,
        }
    }
}

/// `None` for -1, which the archive sends if there is no value.
fn non_null(value: i64) -> Option<i64> {
    if value == -1 { None } else { Some(value) }
}

impl From<&RecordingDescriptor<'_>> for Recording {
    fn from(descriptor: &RecordingDescriptor<'_>) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            id: descriptor.recording_id,
            start_timestamp_ms: descriptor.start_timestamp,
            stop_timestamp_ms: non_null(descriptor.stop_timestamp),
            start_position: Position(descriptor.start_position),
            stop_position: non_null(descriptor.stop_position).map(Position),
            initial_term_id: TermId(descriptor.initial_term_id),
            segment_length: descriptor.segment_file_length,
            term_length: descriptor.term_buffer_length,
            mtu_length: descriptor.mtu_length,
            session_id: SessionId(descriptor.session_id),
            stream_id: StreamId(descriptor.stream_id),
            stripped_channel: text(descriptor.stripped_channel),
            original_channel: text(descriptor.original_channel),
            source_identity: text(descriptor.source_identity),
        }
    }
}

impl From<&RecordingSubscriptionDescriptor<'_>> for RecordingSubscription {
    fn from(descriptor: &RecordingSubscriptionDescriptor<'_>) -> Self {
        Self {
            id: descriptor.subscription_id,
            stream_id: StreamId(descriptor.stream_id),
            channel: String::from_utf8_lossy(descriptor.stripped_channel).into_owned(),
        }
    }
}
