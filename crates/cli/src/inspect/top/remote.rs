//! [`RemoteMonitor`]: fetches the status from the HTTP server of a monitor.

use std::io;
use std::time::Duration;

use host::gateway::http_client;
use host::monitor::Status;

const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_LENGTH_MAX: u64 = 1 << 20;

pub(super) struct RemoteMonitor {
    url: String,
    client: ureq::Agent,
}

impl RemoteMonitor {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let address = url.strip_prefix("http://").map(|rest| rest.trim_end_matches('/'));
        let has_port = |address: &&str| {
            address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let address =
            address.filter(has_port).ok_or_else(|| format!("{url}: expected http://HOST:PORT"))?;
        Ok(Self { url: format!("http://{address}/status"), client: http_client::new(&[], TIMEOUT) })
    }

    pub(super) fn status(&self) -> io::Result<Status> {
        let body = self.client.get(&self.url).call().and_then(|response| {
            response.into_body().into_with_config().limit(RESPONSE_LENGTH_MAX).read_to_vec()
        });
        let body = body.map_err(|error| match error {
            ureq::Error::Timeout(_) => io::ErrorKind::TimedOut.into(),
            other => other.into_io(),
        })?;
        serde_json::from_slice(&body).map_err(|_| io::Error::other("the server is not a monitor"))
    }
}
