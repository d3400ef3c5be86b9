//! The description of a recording in the catalog.

use wire::archive::response::RecordingDescriptor;

use super::NULL_VALUE;
use crate::files::segment::Layout;
use crate::frames::frame::FrameLocation;

/// The description of a recording in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// Control session that last extended the recording; 0 if none did.
    pub control_session_id: i64,
    /// Correlation id of the request, or id of the replication, that last extended the recording;
    /// 0 if none did.
    pub correlation_id: i64,
    /// Unique id, never reused.
    pub id: i64,
    /// Time at which the recording started, in milliseconds since 1970.
    pub start_timestamp: i64,
    /// Time at which it stopped, in milliseconds since 1970; -1 while it is active.
    pub stop_timestamp: i64,
    /// The position of its first byte.
    pub start_position: i64,
    /// The position after its last byte; -1 while it is active.
    pub stop_position: i64,
    /// Id of the stream's first term.
    pub initial_term_id: i32,
    /// Length in bytes of its segment files.
    pub segment_file_length: i32,
    /// Length in bytes of the stream's terms.
    pub term_buffer_length: i32,
    /// Longest datagram of the stream in bytes.
    pub mtu_length: i32,
    /// Session id of the last recorded image.
    pub session_id: i32,
    /// Id of the recorded stream.
    pub stream_id: i32,
    /// The requested channel with only the parameters that a recording keeps. For example, it has
    /// no `term-length`.
    pub stripped_channel: String,
    /// The channel as the client requested it.
    pub original_channel: String,
    /// Source identity of the first recorded image. An extension does not change it.
    pub source_identity: String,
}

impl Recording {
    /// How the recording is divided into segments.
    #[must_use]
    pub const fn layout(&self) -> Layout {
        Layout::new(self.start_position, self.term_buffer_length, self.segment_file_length)
    }

    /// Whether the recording has no stop position yet.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.stop_position == NULL_VALUE
    }

    /// Whether the last frame is damaged, and may end beyond the stop position. Such a recording
    /// has a stop position, but no stop time.
    pub(crate) const fn has_open_end(&self) -> bool {
        self.start_position < self.stop_position && self.stop_timestamp == NULL_VALUE
    }

    /// The header fields that a frame at `position` must have.
    pub(crate) fn frame_location(&self, position: i64) -> FrameLocation {
        let position_bits_to_shift = self.term_buffer_length.trailing_zeros();
        let position = wire::position::Position(position);
        let initial = wire::position::TermId(self.initial_term_id);
        FrameLocation {
            term_id: position.term_id(position_bits_to_shift, initial).0,
            term_offset: position.term_offset(self.term_buffer_length),
            stream_id: self.stream_id,
        }
    }

    /// Whether both recordings have the same stream id, the same initial term id, and the same
    /// lengths of segments, terms and datagrams, so that one can continue the other.
    pub(crate) fn is_compatible(&self, other: &Self) -> bool {
        let properties = |it: &Self| {
            (
                it.segment_file_length,
                it.term_buffer_length,
                it.initial_term_id,
                it.stream_id,
                it.mtu_length,
            )
        };
        properties(self) == properties(other)
    }

    /// Whether the two recordings differ only in fields that change when a recording is extended,
    /// stopped, truncated or detached.
    ///
    /// If so, the catalog entry may be changed in place. The entry stays valid even if a power cut
    /// tears the write. The start and stop positions lie in the same disk sector, so they change
    /// together. For the other fields, any mix of old and new values is valid.
    pub(super) fn has_same_properties(&self, other: &Self) -> bool {
        let other_with_same_state = Self {
            control_session_id: self.control_session_id,
            correlation_id: self.correlation_id,
            stop_timestamp: self.stop_timestamp,
            start_position: self.start_position,
            stop_position: self.stop_position,
            session_id: self.session_id,
            ..other.clone()
        };
        *self == other_with_same_state
    }

    /// The recording in the form in which messages and the catalog file contain it.
    #[must_use]
    pub fn descriptor(&self) -> RecordingDescriptor<'_> {
        RecordingDescriptor {
            control_session_id: self.control_session_id,
            correlation_id: self.correlation_id,
            recording_id: self.id,
            start_timestamp: self.start_timestamp,
            stop_timestamp: self.stop_timestamp,
            start_position: self.start_position,
            stop_position: self.stop_position,
            initial_term_id: self.initial_term_id,
            segment_file_length: self.segment_file_length,
            term_buffer_length: self.term_buffer_length,
            mtu_length: self.mtu_length,
            session_id: self.session_id,
            stream_id: self.stream_id,
            stripped_channel: self.stripped_channel.as_bytes(),
            original_channel: self.original_channel.as_bytes(),
            source_identity: self.source_identity.as_bytes(),
        }
    }

    /// Whether the numbers are in range, so that calculations with them cannot overflow.
    pub(crate) fn has_valid_numbers(&self) -> bool {
        let is_power_of_two = |length: i32| length.count_ones() == 1;
        let is_aligned = |position: i64| position >= 0 && position % 32 == 0;
        wire::position::is_term_length(self.term_buffer_length)
            && is_power_of_two(self.segment_file_length)
            && self.segment_file_length >= self.term_buffer_length
            && (32..=self.term_buffer_length).contains(&self.mtu_length)
            && is_aligned(self.start_position)
            && (self.is_active()
                || (is_aligned(self.stop_position) && self.start_position <= self.stop_position))
    }
}

impl From<RecordingDescriptor<'_>> for Recording {
    /// Channels and source identities should be ASCII. Bytes that are not UTF-8 are replaced.
    fn from(descriptor: RecordingDescriptor<'_>) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            control_session_id: descriptor.control_session_id,
            correlation_id: descriptor.correlation_id,
            id: descriptor.recording_id,
            start_timestamp: descriptor.start_timestamp,
            stop_timestamp: descriptor.stop_timestamp,
            start_position: descriptor.start_position,
            stop_position: descriptor.stop_position,
            initial_term_id: descriptor.initial_term_id,
            segment_file_length: descriptor.segment_file_length,
            term_buffer_length: descriptor.term_buffer_length,
            mtu_length: descriptor.mtu_length,
            session_id: descriptor.session_id,
            stream_id: descriptor.stream_id,
            stripped_channel: text(descriptor.stripped_channel),
            original_channel: text(descriptor.original_channel),
            source_identity: text(descriptor.source_identity),
        }
    }
}
