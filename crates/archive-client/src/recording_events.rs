//! [`RecordingEvents`]: receives what an archive publishes about its recordings.

use client::{FragmentAssembler, Subscription};
use wire::archive::event::Event;
use wire::position::{Position, SessionId, StreamId};

/// The start, progress or stop of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordingEvent {
    /// A recording has started, or continues because a client extends it.
    Started {
        /// Id of the recording.
        recording_id: i64,
        /// Position at which the recording began. After an extension: where the extension began.
        start_position: Position,
        /// Session id of the recorded publication.
        session_id: SessionId,
        /// Id of the recorded stream.
        stream_id: StreamId,
        /// The channel as the client requested it.
        channel: String,
        /// Address of the publisher, or `aeron:ipc`.
        source_identity: String,
    },
    /// A recording has grown.
    Progress {
        /// Id of the recording.
        recording_id: i64,
        /// Position at which the recording began. After an extension: where the extension began.
        start_position: Position,
        /// Position up to which the stream is recorded.
        position: Position,
    },
    /// A recording has stopped.
    Stopped {
        /// Id of the recording.
        recording_id: i64,
        /// Position at which the recording began. After an extension: where the extension began.
        start_position: Position,
        /// Position after the last recorded byte.
        stop_position: Position,
    },
}

/// Receives the events of an archive whose option `aeron.archive.recording.events.enabled` is set.
///
/// ```
/// use client::Subscription;
/// use coracle_archive_client::{RecordingEvent, RecordingEvents};
///
/// /// `subscription` has the channel and stream id of the archive's recording events: by default
/// /// `aeron:udp?control-mode=dynamic|control=localhost:8030`, and 30.
/// fn print_new_recordings(subscription: Subscription) {
///     let mut events = RecordingEvents::new(subscription);
///     loop {
///         events.poll(10, |event| {
///             if let RecordingEvent::Started { recording_id, channel, .. } = event {
///                 println!("recording {recording_id} of {channel}");
///             }
///         });
///     }
/// }
/// ```
///
/// The archive does not wait for subscribers, so events can be lost. A session with the archive
/// gets reliable signals for its own requests: [`ArchiveClient::next_signal`].
///
/// [`ArchiveClient::next_signal`]: crate::ArchiveClient::next_signal
pub struct RecordingEvents {
    subscription: Subscription,
    assembler: FragmentAssembler,
}

impl RecordingEvents {
    /// Receives events from a subscription to the archive's stream of recording events.
    #[must_use]
    pub const fn new(subscription: Subscription) -> Self {
        Self { subscription, assembler: FragmentAssembler::new() }
    }

    /// Reads at most `limit` fragments, and passes their events to the handler. Returns the number
    /// of fragments.
    pub fn poll(&mut self, limit: usize, mut on_event: impl FnMut(RecordingEvent)) -> usize {
        let Self { subscription, assembler } = self;
        subscription.poll(limit, |fragment| {
            assembler.on_fragment(fragment, |message| {
                if let Some(event) = RecordingEvent::decode(message.payload()) {
                    on_event(event);
                }
            });
        })
    }

    /// The subscription, for example to see whether the archive is connected.
    #[must_use]
    pub const fn subscription(&self) -> &Subscription {
        &self.subscription
    }
}

impl RecordingEvent {
    /// Decodes a message; `None` if it is invalid or is not a recording event.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Some(match Event::decode(message).ok()?? {
            Event::RecordingStarted(event) => Self::Started {
                recording_id: event.recording_id,
                start_position: Position(event.start_position),
                session_id: SessionId(event.session_id),
                stream_id: StreamId(event.stream_id),
                channel: text(event.channel),
                source_identity: text(event.source_identity),
            },
            Event::RecordingProgress(event) => Self::Progress {
                recording_id: event.recording_id,
                start_position: Position(event.start_position),
                position: Position(event.position),
            },
            Event::RecordingStopped(event) => Self::Stopped {
                recording_id: event.recording_id,
                start_position: Position(event.start_position),
                stop_position: Position(event.stop_position),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::archive::event::{RecordingProgress, RecordingStarted, RecordingStopped};

    use crate::connect::encode;

    use super::*;

    #[test]
    fn events_are_decoded_and_other_messages_skipped() {
        let started = encode(&RecordingStarted {
            recording_id: 7,
            start_position: 64,
            session_id: 5,
            stream_id: 10,
            channel: b"aeron:ipc?alias=orders",
            source_identity: b"aeron:ipc",
        });
        let expected = RecordingEvent::Started {
            recording_id: 7,
            start_position: Position(64),
            session_id: SessionId(5),
            stream_id: StreamId(10),
            channel: "aeron:ipc?alias=orders".to_string(),
            source_identity: "aeron:ipc".to_string(),
        };
        assert_eq!(RecordingEvent::decode(&started), Some(expected));
        let (recording_id, start_position) = (7, 64);
        let progress = RecordingProgress { recording_id, start_position, position: 128 };
        let start_position = Position(64);
        let expected =
            RecordingEvent::Progress { recording_id, start_position, position: Position(128) };
        assert_eq!(RecordingEvent::decode(&encode(&progress)), Some(expected));
        let stopped = RecordingStopped { recording_id, start_position: 64, stop_position: 192 };
        let stop_position = Position(192);
        let expected = RecordingEvent::Stopped { recording_id, start_position, stop_position };
        assert_eq!(RecordingEvent::decode(&encode(&stopped)), Some(expected));
        // A truncated event, and a message of another schema.
        assert_eq!(RecordingEvent::decode(&started[..9]), None);
        assert_eq!(RecordingEvent::decode(&[0; 32]), None);
    }
}
