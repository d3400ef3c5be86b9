//! Asks the monitor of a member for `/ready` and `/health`, as a load balancer would.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use runtime::Nanos;

use crate::network::address;
use crate::nodes::MONITOR_PORT;

/// Pause between two readings.
const INTERVAL: Nanos = Nanos::from_millis(250);
/// Time limit of each step of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Answer {
    Ok,
    /// The check has failed, with this text.
    Failed(String),
    /// The monitor has not answered.
    #[default]
    None,
}

impl Answer {
    fn parse(response: &str) -> Self {
        match response.split_once("\r\n\r\n") {
            Some((head, _)) if head.split(' ').nth(1) == Some("200") => Self::Ok,
            Some((_, body)) => Self::Failed(body.trim().to_string()),
            None => Self::None,
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => formatter.write_str("ok"),
            Self::Failed(text) => write!(formatter, "{text:?}"),
            Self::None => formatter.write_str("no answer"),
        }
    }
}

/// The answers of a member to `/ready` and `/health`.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    pub(super) ready: Answer,
    pub(super) health: Answer,
}

/// Reads the health of one member again and again, on a thread that ends when this is dropped.
pub(super) struct HealthReader(Arc<Mutex<Reading>>);

impl HealthReader {
    /// # Errors
    /// The thread cannot be created.
    pub(super) fn start(id: usize) -> io::Result<Self> {
        let reader = Self(Arc::default());
        let latest = Arc::downgrade(&reader.0);
        std::thread::Builder::new().name(format!("health-{id}")).spawn(move || {
            while let Some(latest) = latest.upgrade() {
                let ask = |path| get(id, path).map_or(Answer::None, |it| Answer::parse(&it));
                let reading = Reading { ready: ask("/ready"), health: ask("/health") };
                *latest.lock().unwrap_or_else(PoisonError::into_inner) = reading;
                os::thread::sleep(INTERVAL);
            }
        })?;
        Ok(reader)
    }

    pub(super) fn latest(&self) -> Reading {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn get(id: usize, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&(address(id), MONITOR_PORT).into(), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_200_is_ok() {
        assert_eq!(Answer::parse("HTTP/1.1 200 OK\r\nA: b\r\n\r\nok\n"), Answer::Ok);
        let failed = Answer::parse("HTTP/1.1 503 Service Unavailable\r\n\r\nno leader\n");
        assert_eq!(failed, Answer::Failed("no leader".to_string()));
        assert_eq!(Answer::parse("HTTP/1.1 200"), Answer::None);
    }
}
