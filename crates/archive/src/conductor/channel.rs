//! Channel URIs: which parameters identify a stream, and which ones a recording keeps.
//!
//! This module writes the same parameters as Aeron, in the same order, because clients and tools
//! compare channel URIs byte by byte.

use std::fmt::Write;

use wire::uri::{ChannelUri, Media, UriError, key};

/// Parameters that a recording keeps, in the order in which they are written.
const KEPT_KEYS: &[&str] = &[
    "tags",
    "endpoint",
    "interface",
    "control",
    "control-mode",
    "session-id",
    "ttl",
    "alias",
    "cc",
    "fc",
    "gtag",
    "tether",
    "group",
    "rejoin",
    "so-sndbuf",
    "so-rcvbuf",
    "rcv-wnd",
    "media-rcv-ts-offset",
    "channel-rcv-ts-offset",
    "channel-snd-ts-offset",
    "response-endpoint",
    "response-correlation-id",
    "stream-id",
    "peer",
];

/// The parameters in `KEPT_KEYS`, and those that an archive sets for its own publications.
const ALL_KEYS: &[&str] = &[
    "tags",
    "endpoint",
    "interface",
    "control",
    "control-mode",
    "mtu",
    "term-length",
    "init-term-id",
    "term-id",
    "term-offset",
    "session-id",
    "ttl",
    "linger",
    "alias",
    "cc",
    "fc",
    "gtag",
    "sparse",
    "eos",
    "tether",
    "group",
    "rejoin",
    "so-sndbuf",
    "so-rcvbuf",
    "rcv-wnd",
    "media-rcv-ts-offset",
    "channel-rcv-ts-offset",
    "channel-snd-ts-offset",
    "response-endpoint",
    "response-correlation-id",
    "stream-id",
    "peer",
];

/// Parses the channel in a request. Bytes that are not UTF-8 are replaced.
pub(crate) fn parse(text: &[u8]) -> Result<ChannelUri, UriError> {
    ChannelUri::parse(&String::from_utf8_lossy(text))
}

/// The text of a channel with only the parameters that a recording keeps.
pub(crate) fn stripped_text(channel: &ChannelUri) -> String {
    format_with_keys(channel, KEPT_KEYS)
}

/// The channel with only the parameters that a recording keeps, for the caller to add others.
pub(crate) fn strip(channel: &ChannelUri) -> ChannelUri {
    let empty_channel = |media| {
        if channel.is_spy() { ChannelUri::new(media).spy() } else { ChannelUri::new(media) }
    };
    let kept = channel.parameters().filter(|(name, _)| KEPT_KEYS.contains(name));
    kept.fold(empty_channel(channel.media()), |stripped, (name, value)| stripped.with(name, value))
}

/// The text of a channel with its parameters in the order of `ALL_KEYS`. Parameters that are not in
/// `ALL_KEYS` are left out.
pub(crate) fn to_text(channel: &ChannelUri) -> String {
    format_with_keys(channel, ALL_KEYS)
}

/// Sets a parameter unless the channel has it.
pub(crate) fn set_default(channel: &mut ChannelUri, key: &str, value: impl std::fmt::Display) {
    if !channel.has(key) {
        channel.set(key, value);
    }
}

/// Whether the channel has `control-mode=response`.
pub(crate) fn is_response(channel: &ChannelUri) -> bool {
    channel.value(key::CONTROL_MODE) == Some("response")
}

/// The key of a recording subscription. A second subscription with the same key is refused.
pub(crate) fn subscription_key(channel: &ChannelUri, stream_id: i32) -> String {
    let mut text = format!("{stream_id}:{}", media(channel));
    append_parameters(
        &mut text,
        channel,
        &[key::ENDPOINT, key::INTERFACE, key::CONTROL, key::SESSION_ID, key::TAGS],
    );
    text
}

fn format_with_keys(channel: &ChannelUri, keys: &[&str]) -> String {
    let prefix = if channel.is_spy() { "aeron-spy:" } else { "" };
    let mut text = format!("{prefix}aeron:{}", media(channel));
    append_parameters(&mut text, channel, keys);
    text
}

fn append_parameters(text: &mut String, channel: &ChannelUri, keys: &[&str]) {
    let mut separator = '?';
    for name in keys {
        if let Some(value) = channel.value(name) {
            let _ = write!(text, "{separator}{name}={value}");
            separator = '|';
        }
    }
}

fn media(channel: &ChannelUri) -> &'static str {
    match channel.media() {
        Media::Udp => "udp",
        Media::Ipc => "ipc",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ChannelUri {
        super::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_stripped_channel_has_the_parameters_and_the_order_of_aeron() {
        let channel = parse("aeron:ipc?term-length=64k|alias=xyz|mtu=1408");
        assert_eq!(stripped_text(&channel), "aeron:ipc?alias=xyz");
        let channel = parse("aeron:udp?reliable=false|session-id=7|linger=0|endpoint=a:1|tags=3");
        assert_eq!(stripped_text(&channel), "aeron:udp?tags=3|endpoint=a:1|session-id=7");
    }

    #[test]
    fn added_parameters_are_written_in_the_order_of_aeron() {
        let mut channel = strip(&parse("aeron:udp?endpoint=a:1|alias=x|term-length=1m"));
        channel.set("term-length", "65536");
        set_default(&mut channel, "alias", "y");
        channel.set("sparse", "true");
        assert_eq!(
            to_text(&channel),
            "aeron:udp?endpoint=a:1|term-length=65536|alias=x|sparse=true"
        );
    }

    #[test]
    fn the_subscription_key_has_only_parameters_that_identify_the_stream() {
        assert_eq!(subscription_key(&parse("aeron:ipc?alias=x"), 33), "33:ipc");
        assert_eq!(
            subscription_key(&parse("aeron:udp?session-id=1|endpoint=a:1"), 3),
            "3:udp?endpoint=a:1|session-id=1"
        );
    }

    #[test]
    fn invalid_channels_are_refused() {
        for text in ["", "udp", "aeron:tcp", "aeron:udp?endpoint", "aeron:udp?=1", "aeron-spy:udp"]
        {
            assert!(super::parse(text.as_bytes()).is_err(), "{text}");
        }
        // The valid form of the last one: `aeron-spy:` comes before a complete channel.
        assert_eq!(
            to_text(&parse("aeron-spy:aeron:udp?endpoint=a:1")),
            "aeron-spy:aeron:udp?endpoint=a:1"
        );
    }
}
