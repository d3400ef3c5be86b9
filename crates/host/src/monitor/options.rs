//! The options of a [`Monitor`](super::Monitor).

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use runtime::config::{InvalidValue, Setting};

/// What a monitor does. By default it writes events as text to standard error, and opens no port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MonitorOptions {
    /// Address of the HTTP server; `None` for no server.
    pub listen: Option<ListenAddress>,
    /// How events are written.
    pub event_format: EventFormat,
    /// File to which events are appended; `None` for standard error.
    pub event_file: Option<PathBuf>,
    /// Whether to report readiness, health and role to systemd. Set this only if the monitored node
    /// runs in this process.
    pub notifies_systemd: bool,
}

/// A TCP address, parsed from `HOST:PORT` or from `PORT`. A port alone is on the loopback
/// interface, which other hosts cannot reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    host: String,
    port: u16,
}

impl FromStr for ListenAddress {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let (host, port) = text.rsplit_once(':').unwrap_or(("127.0.0.1", text));
        match port.parse() {
            Ok(port) if !host.is_empty() && !host.contains('/') => {
                Ok(Self { host: host.to_string(), port })
            }
            _ => Err(InvalidValue(
                "expected a port or HOST:PORT, such as 9880 or 0.0.0.0:9880".into(),
            )),
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// How events are written. Parsed from `text`, `json` or `none`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventFormat {
    /// One line of text for each event, as in the event log of the agents.
    #[default]
    Text,
    /// One line with a JSON object for each event.
    Json,
    /// Events are not written. The status page still shows them.
    None,
}

impl FromStr for EventFormat {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "none" => Ok(Self::None),
            _ => Err(InvalidValue("expected text, json or none".into())),
        }
    }
}

impl Setting for ListenAddress {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.parse()?)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Setting for EventFormat {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.parse()?)
    }

    fn show(&self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        Ok(text.parse::<ListenAddress>()?.to_string())
    }

    #[test]
    fn a_port_alone_is_on_the_loopback_interface() {
        assert_eq!(parse("9880").unwrap(), "127.0.0.1:9880");
        for text in ["0.0.0.0:80", "[::1]:9880", "alpha.example:1"] {
            assert_eq!(parse(text).unwrap(), text);
        }
    }

    #[test]
    fn an_invalid_address_is_refused() {
        for text in ["", "65536", "-1", ":9880", "alpha", "alpha:", "http://alpha:80"] {
            assert!(parse(text).unwrap_err().starts_with("expected a port"), "{text}");
        }
    }
}
