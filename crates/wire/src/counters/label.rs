//! Labels of counters, which describe a counter to people.

use super::key::truncate_text;
use super::{CounterTypeId, StreamKey};
use crate::position::Position;
use core::fmt::{self, Write};

/// Longest label, in bytes. Longer ones are truncated.
pub const LABEL_LENGTH_MAX: usize = 380;

/// A label. Text that does not fit is cut off.
///
/// Write the labels of your own counters with [`Label::of`] or `write!`. The functions whose names
/// begin with `of_` write labels in the format of Aeron, which its tools parse.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Label {
    bytes: [u8; LABEL_LENGTH_MAX],
    length: usize,
}

impl Label {
    /// An empty label.
    #[must_use]
    pub const fn new() -> Self {
        Self { bytes: [0; LABEL_LENGTH_MAX], length: 0 }
    }

    /// A label with this text.
    #[must_use]
    pub fn of(text: impl fmt::Display) -> Self {
        Self::format(format_args!("{text}"))
    }

    /// A label of `text` and `ending`. If they are too long together, the end of `text` is cut off.
    #[must_use]
    pub fn ending_with(text: &str, ending: &str) -> Self {
        let text = truncate_text(text, LABEL_LENGTH_MAX.saturating_sub(ending.len()));
        Self::format(format_args!("{text}{ending}"))
    }

    /// Label of a counter of a stream: `name: registrationId sessionId streamId channel`.
    ///
    /// A long channel may be truncated in the encoded key, but complete in the label.
    #[must_use]
    pub fn of_stream(name: &str, key: &StreamKey<'_>) -> Self {
        let StreamKey { registration_id, session_id, stream_id, channel } = key;
        let (session, stream) = (session_id.0, stream_id.0);
        Self::format(format_args!("{name}: {registration_id} {session} {stream} {channel}"))
    }

    /// Label of a subscriber position: the label of a stream's counter, then `@` and the position
    /// where the subscriber joined.
    #[must_use]
    pub fn of_subscriber_position(key: &StreamKey<'_>, joined_at: Position) -> Self {
        let mut label = Self::of_stream("sub-pos", key);
        label.push(format_args!(" @{}", joined_at.0));
        label
    }

    /// Label of a channel's status: `name: channel address`; the address may be empty.
    #[must_use]
    pub fn of_channel(type_id: CounterTypeId, channel: &str, address: &str) -> Self {
        let name = type_id.name().unwrap_or_default();
        let mut label = Self::format(format_args!("{name}: {channel}"));
        if !address.is_empty() {
            label.push(format_args!(" {address}"));
        }
        label
    }

    /// Label of a bound socket: `name: channelStatusId address`.
    #[must_use]
    pub fn of_local_address(name: &str, channel_status_id: i32, address: &str) -> Self {
        Self::format(format_args!("{name}: {channel_status_id} {address}"))
    }

    /// Label of a client's heartbeat; the client appends its name and version.
    #[must_use]
    pub fn of_client_heartbeat(client_id: i64) -> Self {
        Self::format(format_args!("client-heartbeat: id={client_id}"))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        // `write_str` appends only whole characters, so the bytes are valid UTF-8.
        core::str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }

    fn format(arguments: fmt::Arguments<'_>) -> Self {
        let mut label = Self::new();
        label.push(arguments);
        label
    }

    fn push(&mut self, arguments: fmt::Arguments<'_>) {
        // An error means that the text did not fit. Labels are truncated then.
        let _ = self.write_fmt(arguments);
    }
}

impl Default for Label {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), formatter)
    }
}

impl Write for Label {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let truncated = truncate_text(text, LABEL_LENGTH_MAX - self.length);
        let end = self.length + truncated.len();
        self.bytes[self.length..end].copy_from_slice(truncated.as_bytes());
        self.length = end;
        if truncated.len() == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::{SessionId, StreamId};

    fn key(channel: &str) -> StreamKey<'_> {
        let (session_id, stream_id) = (SessionId(-5), StreamId(10));
        StreamKey { registration_id: 21, session_id, stream_id, channel }
    }

    #[test]
    fn labels_have_the_format_of_aeron() {
        let label = Label::of_stream("pub-lmt", &key("aeron:ipc"));
        assert_eq!(label.as_str(), "pub-lmt: 21 -5 10 aeron:ipc");
        let label = Label::of_subscriber_position(&key("aeron:ipc"), Position(64));
        assert_eq!(label.as_str(), "sub-pos: 21 -5 10 aeron:ipc @64");
        let status = CounterTypeId::SEND_CHANNEL_STATUS;
        let label = Label::of_channel(status, "aeron:udp?control=a:1", "127.0.0.1:1");
        assert_eq!(label.as_str(), "snd-channel: aeron:udp?control=a:1 127.0.0.1:1");
        assert_eq!(Label::of_client_heartbeat(7).as_str(), "client-heartbeat: id=7");
    }

    #[test]
    fn long_labels_are_truncated() {
        let bytes = [b'x'; 500];
        let long = core::str::from_utf8(&bytes).unwrap();
        let label = Label::of_subscriber_position(&key(long), Position(0));
        assert_eq!(label.as_str().len(), LABEL_LENGTH_MAX);
        assert!(label.as_str().ends_with('x'));
    }

    #[test]
    fn a_long_text_leaves_room_for_the_ending() {
        let bytes = [b'x'; 500];
        let long = core::str::from_utf8(&bytes).unwrap();
        let label = Label::ending_with(long, " - archiveId=7");
        assert_eq!(label.as_str().len(), LABEL_LENGTH_MAX);
        assert!(label.as_str().ends_with("x - archiveId=7"));
    }
}
