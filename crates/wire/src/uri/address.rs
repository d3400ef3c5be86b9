//! Addresses in parameters: `host:port` and interfaces. The driver resolves the names.

use super::values::parse_digits;
use super::{ChannelUri, UriError, key};
use core::fmt;

/// A host and a port: `host:port`, or `[host]:port` for an IPv6 address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort<'a> {
    /// Name or address, without brackets.
    pub host: &'a str,
    /// Port; 0 for any free port.
    pub port: u16,
    /// Whether the host was in brackets, as an IPv6 address must be.
    pub is_bracketed: bool,
}

impl<'a> HostPort<'a> {
    /// Parses `host:port`; `None` if host or port are missing or invalid.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let (host, port, is_bracketed) = split_host(text)?;
        Some(Self { host, port: port?, is_bracketed })
    }
}

impl fmt::Display for HostPort<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_bracketed {
            true => write!(formatter, "[{}]:{}", self.host, self.port),
            false => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

/// Splits `host[:port]`, where the host may be in brackets. Returns the host without brackets, the
/// port if there is one, and whether there were brackets. `None` if the text has another form.
fn split_host(text: &str) -> Option<(&str, Option<u16>, bool)> {
    let (host, rest, is_bracketed) = match text.strip_prefix('[') {
        Some(inner) => {
            let (host, rest) = inner.split_once(']')?;
            (host, rest, true)
        }
        None => {
            let end = text.find(':').unwrap_or(text.len());
            (&text[..end], &text[end..], false)
        }
    };
    if host.is_empty() {
        return None;
    }
    let port = match rest.strip_prefix(':') {
        Some(port) => Some(parse_digits(port)?.try_into().ok()?),
        None if rest.is_empty() => None,
        None => return None,
    };
    Some((host, port, is_bracketed))
}

/// Which local interface to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface<'a> {
    /// The interface with this name: `{name}`.
    Named(&'a str),
    /// An interface whose address begins with the same bits as `host`: `address[:port][/prefix]`.
    Matching {
        /// Address or name.
        host: &'a str,
        /// Port to bind; 0 for any free port.
        port: u16,
        /// Number of bits that must be equal; `None` for the whole address.
        prefix_length: Option<u8>,
    },
}

impl<'a> Interface<'a> {
    /// Parses an interface; `None` if the text has neither of the two forms.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        if let Some(inner) = text.strip_prefix('{') {
            let name = inner.strip_suffix('}').filter(|name| !name.is_empty())?;
            return Some(Self::Named(name));
        }
        let (address, prefix_length) = match text.split_once('/') {
            Some((address, prefix)) => {
                let bits = u8::try_from(parse_digits(prefix)?).ok().filter(|&bits| bits <= 128)?;
                (address, Some(bits))
            }
            None => (text, None),
        };
        let (host, port, _) = split_host(address)?;
        Some(Self::Matching { host, port: port.unwrap_or(0), prefix_length })
    }
}

impl ChannelUri {
    /// The endpoint, if given.
    ///
    /// # Errors
    /// The value does not have the form `host:port`.
    pub fn endpoint(&self) -> Result<Option<HostPort<'_>>, UriError> {
        self.host_port(key::ENDPOINT)
    }

    /// The control address, if given.
    ///
    /// # Errors
    /// The value does not have the form `host:port`.
    pub fn control(&self) -> Result<Option<HostPort<'_>>, UriError> {
        self.host_port(key::CONTROL)
    }

    /// The interface, if given.
    ///
    /// # Errors
    /// The value has neither the form `{name}` nor `address[:port][/prefix]`.
    pub fn interface(&self) -> Result<Option<Interface<'_>>, UriError> {
        // Parsed outside of the closure, so that the result can borrow from this URI.
        let interface = self.value(key::INTERFACE).and_then(Interface::parse);
        let expected = "{name} or address[:port][/prefix]";
        self.parse_parameter(key::INTERFACE, expected, |_| interface)
    }

    fn host_port(&self, key: &str) -> Result<Option<HostPort<'_>>, UriError> {
        let address = self.value(key).and_then(HostPort::parse);
        self.parse_parameter(key, "host:port", |_| address)
    }
}
