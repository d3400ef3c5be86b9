//! Channel URIs: `[aeron-spy:]aeron:<media>[?<key>=<value>[|<key>=<value>]...]`. The media is `udp`
//! or `ipc`. docs/clients/channels.md explains which channel to use.
//!
//! [`ChannelUri`] keeps and prints all parameters in their order, also unknown ones. Methods such
//! as [`ChannelUri::mtu`] parse the values; their errors contain the key and the value. The driver
//! checks which parameters may be combined.

mod address;
mod flow;
mod values;

pub use address::{HostPort, Interface};
pub use flow::FlowControl;
pub use values::{
    ControlMode, Group, InitialPosition, SessionIdParameter, Tags, TimestampOffset,
    parse_duration_ns, parse_size,
};

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use thiserror::Error;

/// Longest URI that a driver accepts, in bytes.
pub const URI_LENGTH_MAX: usize = 4095;

/// Prefix of the URI of a spy: a subscription to a publication of the same driver.
const SPY_PREFIX: &str = "aeron-spy:";
const SCHEME: &str = "aeron:";

/// Keys of parameters. A length can have a unit such as `k`, and a time a unit such as `ms`: see
/// `parse_size` and `parse_duration_ns`.
pub mod key {
    /// Address to which a publication sends, or which a subscription binds.
    pub const ENDPOINT: &str = "endpoint";
    /// Local network interface: see [`Interface`](super::Interface).
    pub const INTERFACE: &str = "interface";
    /// Address that a publication binds. Receivers send status messages and NAKs there.
    pub const CONTROL: &str = "control";
    /// How the destinations of a channel are added: see [`ControlMode`](super::ControlMode).
    pub const CONTROL_MODE: &str = "control-mode";
    /// Longest datagram, in bytes.
    pub const MTU: &str = "mtu";
    /// Length of a term, in bytes.
    pub const TERM_LENGTH: &str = "term-length";
    /// First term of the stream.
    pub const INITIAL_TERM_ID: &str = "init-term-id";
    /// Term in which a publication begins.
    pub const TERM_ID: &str = "term-id";
    /// Offset in bytes at which a publication begins in the term [`TERM_ID`].
    pub const TERM_OFFSET: &str = "term-offset";
    /// A session id, or `tag:N`, which stands for the session id of the publication that has the
    /// tag N (the second number in its `tags`).
    pub const SESSION_ID: &str = "session-id";
    /// How long the driver keeps a closed publication after all its data was consumed.
    pub const LINGER: &str = "linger";
    /// Multicast time to live: the number of routers that a datagram may pass.
    pub const TTL: &str = "ttl";
    /// Whether a receiver requests lost data; otherwise it fills the gaps with padding.
    pub const RELIABLE: &str = "reliable";
    /// Whether the file of the log buffer is sparse.
    pub const SPARSE: &str = "sparse";
    /// Whether the driver tells the receivers when a publication is closed.
    pub const EOS: &str = "eos";
    /// Whether a subscription joins a stream again after its image has ended.
    pub const REJOIN: &str = "rejoin";
    /// Whether the stream has a group of receivers: see [`Group`](super::Group).
    pub const GROUP: &str = "group";
    /// Flow control of a publication: see [`FlowControl`](super::FlowControl).
    pub(crate) const FLOW_CONTROL: &str = "fc";
    /// Whether a publication counts as connected when only spies subscribe to it.
    pub const SPIES_SIMULATE_CONNECTION: &str = "ssc";
    /// Length of the socket's receive buffer, in bytes.
    pub const SOCKET_RCVBUF: &str = "so-rcvbuf";
    /// Receiver window: how far a sender may be ahead of a receiver, in bytes.
    pub const RECEIVER_WINDOW: &str = "rcv-wnd";
    /// How many ranges a publication retransmits at a time.
    pub(crate) const MAX_RESEND: &str = "max-resend";
    /// Name by which people recognise the channel.
    pub const ALIAS: &str = "alias";
    /// Tag of the channel, and tag of the publication or subscription: see [`Tags`](super::Tags).
    pub const TAGS: &str = "tags";
    /// Endpoint for responses. The driver ignores it.
    pub const RESPONSE_ENDPOINT: &str = "response-endpoint";
    /// Links a publication to its response channel: a correlation id, or `prototype`.
    pub const RESPONSE_CORRELATION_ID: &str = "response-correlation-id";
    /// Stream id. The driver refuses a publication that is requested with another stream id.
    pub(crate) const STREAM_ID: &str = "stream-id";
    /// Where the driver writes the time at which the kernel received a frame: see
    /// [`TimestampOffset`](super::TimestampOffset).
    pub const MEDIA_RECEIVE_TIMESTAMP_OFFSET: &str = "media-rcv-ts-offset";
    /// Where the driver writes the time at which it received a frame.
    pub const CHANNEL_RECEIVE_TIMESTAMP_OFFSET: &str = "channel-rcv-ts-offset";
    /// Where the driver writes the time at which it sent a frame.
    pub const CHANNEL_SEND_TIMESTAMP_OFFSET: &str = "channel-snd-ts-offset";
    /// Type of service (IPv4) or traffic class (IPv6) of the channel's datagrams.
    pub const SOCKET_TOS: &str = "so-tos";
    /// Whether the log has memory only for the data in flight. Only Coracle's driver reads this key
    /// and the next four: see docs/internals/client-transport.md.
    pub const ELASTIC: &str = "elastic";
    /// The id of the client whose library reserves the pages of an elastic log.
    pub const RESERVED_BY: &str = "reserved-by";
    /// A random number. A subscription with it greets the endpoint of each publication with it.
    pub const GREET: &str = "greet";
    /// The number of a greeting, at whose source a publication can reach its receiver.
    pub const REPLY_TO: &str = "reply-to";
    /// Whether a publication sends its setups ever more rarely until a receiver answers.
    pub const SETUP_BACKOFF: &str = "setup-backoff";
    /// Only in Coracle: the roles and identities that may be at the other end of the stream.
    pub const PEER: &str = "peer";
}

/// How a channel transports frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Media {
    /// Over the network.
    Udp,
    /// Through shared memory, to subscribers of the same driver.
    Ipc,
}

/// Why a channel URI or one of its parameters is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UriError {
    /// The text is longer than [`URI_LENGTH_MAX`].
    #[error("channel of {length} bytes exceeds the maximum of {URI_LENGTH_MAX}")]
    TooLong {
        /// Length of the text in bytes.
        length: usize,
    },
    /// The text does not begin with `aeron:` or `aeron-spy:aeron:`.
    #[error("channel does not begin with \"aeron:\": {uri}")]
    Scheme {
        /// The text.
        uri: String,
    },
    /// The media is neither `udp` nor `ipc`.
    #[error("channel has unknown media \"{media}\", expected udp or ipc")]
    Media {
        /// The text between `aeron:` and the parameters.
        media: String,
    },
    /// A parameter has no key or no `=`.
    #[error("channel parameter is not of the form key=value: \"{parameter}\"")]
    Parameter {
        /// Text of the parameter.
        parameter: String,
    },
    /// A parameter has an invalid value.
    #[error("channel parameter {key}={value} is not {expected}")]
    Value {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// The valid values.
        expected: &'static str,
    },
    /// Some, but not all, of the three parameters of a start position are given.
    #[error("channel parameters init-term-id, term-id and term-offset must be given together")]
    IncompletePosition,
}

/// A channel URI: media and parameters.
///
/// Two channels are equal if they print the same text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChannelUri {
    is_spy: bool,
    media: Media,
    parameters: Vec<(String, String)>,
}

impl ChannelUri {
    /// A channel without parameters.
    #[must_use]
    pub const fn new(media: Media) -> Self {
        Self { is_spy: false, media, parameters: Vec::new() }
    }

    /// Parses a channel. If a parameter occurs more than once, the last value replaces the others.
    ///
    /// # Errors
    /// The text does not have the form of a channel. Values of parameters are not checked.
    pub fn parse(text: &str) -> Result<Self, UriError> {
        if text.len() > URI_LENGTH_MAX {
            return Err(UriError::TooLong { length: text.len() });
        }
        let after_spy_prefix = text.strip_prefix(SPY_PREFIX);
        let Some(rest) = after_spy_prefix.unwrap_or(text).strip_prefix(SCHEME) else {
            return Err(UriError::Scheme { uri: text.to_string() });
        };
        let (media, parameters) = match rest.split_once('?') {
            Some((media, parameters)) => (media, Some(parameters)),
            None => (rest, None),
        };
        let media = match media {
            "udp" => Media::Udp,
            "ipc" => Media::Ipc,
            _ => return Err(UriError::Media { media: media.to_string() }),
        };
        let mut uri = Self { is_spy: after_spy_prefix.is_some(), media, parameters: Vec::new() };
        for parameter in parameters.into_iter().flat_map(|all| all.split('|')) {
            match parameter.split_once('=') {
                Some((key, value)) if !key.is_empty() => uri.set(key, value),
                _ => return Err(UriError::Parameter { parameter: parameter.to_string() }),
            }
        }
        Ok(uri)
    }

    /// Whether this is a spy: a subscription to a publication of the same driver.
    #[must_use]
    pub const fn is_spy(&self) -> bool {
        self.is_spy
    }

    /// How the channel transports frames.
    #[must_use]
    pub const fn media(&self) -> Media {
        self.media
    }

    /// Whether the media is UDP.
    #[must_use]
    pub const fn is_udp(&self) -> bool {
        matches!(self.media, Media::Udp)
    }

    /// Whether the media is IPC.
    #[must_use]
    pub const fn is_ipc(&self) -> bool {
        matches!(self.media, Media::Ipc)
    }

    /// Text of a parameter's value; `None` if the parameter is not given.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        self.parameters.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Whether a parameter is given.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.value(key).is_some()
    }

    /// All parameters in their order.
    pub fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parameters.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Sets a parameter. If the parameter exists, its new value is printed in the same place.
    ///
    /// Key and value must not contain `|`, and the key must not contain `=`: the printed text would
    /// be parsed differently.
    pub fn set(&mut self, key: &str, value: impl fmt::Display) {
        let value = value.to_string();
        match self.parameters.iter_mut().find(|(name, _)| name == key) {
            Some((_, old)) => *old = value,
            None => self.parameters.push((key.to_string(), value)),
        }
    }

    /// Removes a parameter. Returns the text of its value; `None` if it was not given.
    pub fn remove(&mut self, key: &str) -> Option<String> {
        let index = self.parameters.iter().position(|(name, _)| name == key)?;
        Some(self.parameters.remove(index).1)
    }

    /// The same channel with a parameter set.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.set(key, value);
        self
    }

    /// The same channel without a parameter.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.remove(key);
        self
    }

    /// The same channel with the prefix `aeron-spy:`.
    #[must_use]
    pub const fn spy(mut self) -> Self {
        self.is_spy = true;
        self
    }
}

impl FromStr for ChannelUri {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Self, UriError> {
        Self::parse(text)
    }
}

impl fmt::Display for ChannelUri {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let spy = if self.is_spy { SPY_PREFIX } else { "" };
        let media = match self.media {
            Media::Udp => "udp",
            Media::Ipc => "ipc",
        };
        write!(formatter, "{spy}{SCHEME}{media}")?;
        for (index, (key, value)) in self.parameters.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '|' };
            write!(formatter, "{separator}{key}={value}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
