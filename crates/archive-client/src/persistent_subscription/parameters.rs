//! What a persistent subscription reads, and from which position on.

use wire::position::{Position, StreamId};
use wire::uri::ChannelUri;

use crate::answer::Recording;
use crate::persistent_subscription::error::PersistentSubscriptionError;

/// Where a [`PersistentSubscription`](crate::PersistentSubscription) begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartPosition {
    /// At the live stream, without earlier messages.
    #[default]
    Live,
    /// At the start of the recording.
    RecordingStart,
    /// At this position, which must be the beginning of a frame.
    At(Position),
}

/// Which streams a [`PersistentSubscription`](crate::PersistentSubscription) reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistentParameters {
    /// The recording of the live stream.
    pub recording_id: i64,
    /// Where to begin.
    pub start: StartPosition,
    /// Channel of the live stream. If several publishers use it, add the `session-id` of the
    /// recorded one.
    pub live_channel: String,
    /// Id of the live stream.
    pub live_stream_id: StreamId,
    /// Channel on which the archive sends replays. With port 0 the driver chooses the port. A
    /// response channel (`control-mode=response`) needs no address of the subscriber.
    pub replay_channel: String,
    /// Id of the stream of replays.
    pub replay_stream_id: StreamId,
}

pub(super) fn parse_replay_channel(
    channel: &str,
) -> Result<ChannelUri, PersistentSubscriptionError> {
    ChannelUri::parse(channel).map_err(|error| PersistentSubscriptionError::ReplayChannel {
        channel: channel.to_string(),
        cause: error.to_string(),
    })
}

/// The position from which to replay the recording; `None` to begin with the live stream.
pub(super) fn replay_position(
    start: StartPosition,
    live: StreamId,
    recording: &Recording,
) -> Result<Option<Position>, PersistentSubscriptionError> {
    let (recording_id, recorded) = (recording.id, recording.stream_id);
    if recorded != live {
        return Err(PersistentSubscriptionError::StreamId { recording_id, recorded, live });
    }
    let position = match start {
        StartPosition::Live => return Ok(None),
        StartPosition::RecordingStart => return Ok(Some(recording.start_position)),
        StartPosition::At(position) => position,
    };
    if position < recording.start_position {
        let start = recording.start_position;
        return Err(PersistentSubscriptionError::BeforeStart { recording_id, position, start });
    }
    match recording.stop_position {
        // A stopped recording has no data from its stop position on.
        Some(stop) if position >= stop => {
            Err(PersistentSubscriptionError::Stopped { recording_id, position, stop })
        }
        _ => Ok(Some(position)),
    }
}

#[cfg(test)]
mod tests {
    use wire::position::{SessionId, TermId};

    use super::*;

    const STREAM: StreamId = StreamId(10);

    fn recording(stop: Option<i64>) -> Recording {
        Recording {
            id: 7,
            start_timestamp_ms: 0,
            stop_timestamp_ms: None,
            start_position: Position(64),
            stop_position: stop.map(Position),
            initial_term_id: TermId(0),
            segment_length: 65_536,
            term_length: 65_536,
            mtu_length: 1_408,
            session_id: SessionId(1),
            stream_id: STREAM,
            stripped_channel: String::new(),
            original_channel: String::new(),
            source_identity: String::new(),
        }
    }

    #[test]
    fn a_replay_begins_only_at_a_position_that_is_recorded() {
        let position = |start, stop| replay_position(start, STREAM, &recording(stop));
        let at = |position| StartPosition::At(Position(position));
        assert_eq!(position(StartPosition::Live, None), Ok(None));
        assert_eq!(position(StartPosition::RecordingStart, None), Ok(Some(Position(64))));
        assert_eq!(position(at(96), None), Ok(Some(Position(96))));
        assert_eq!(position(at(96), Some(128)), Ok(Some(Position(96))));
        let error = position(at(32), None).unwrap_err();
        assert_eq!(error.to_string(), "recording 7 begins at 64, after position 32");
        let error = position(at(128), Some(128)).unwrap_err();
        assert_eq!(error.to_string(), "recording 7 has stopped at 128, position 128 is not in it");
    }

    #[test]
    fn the_recording_of_another_stream_is_refused() {
        let error = replay_position(StartPosition::Live, StreamId(11), &recording(None));
        let text = "recording 7 has stream id 10, the live stream has 11";
        assert_eq!(error.unwrap_err().to_string(), text);
    }
}
