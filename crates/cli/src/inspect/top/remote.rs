//! [`RemoteMonitor`]: fetches the status from the HTTP server of a monitor.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use host::monitor::Status;

/// Time limit for connecting, and again for receiving the response.
const TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_LENGTH_MAX: usize = 1 << 20;

pub(super) struct RemoteMonitor {
    /// `HOST:PORT`.
    address: String,
}

impl RemoteMonitor {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let address = url.strip_prefix("http://").map(|rest| rest.trim_end_matches('/'));
        let has_port = |address: &&str| {
            address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let address =
            address.filter(has_port).ok_or_else(|| format!("{url}: expected http://HOST:PORT"))?;
        Ok(Self { address: address.to_string() })
    }

    pub(super) fn status(&self) -> io::Result<Status> {
        let mut socket = self.connect()?;
        // With HTTP/1.0, the body ends when the connection is closed, even behind a proxy.
        let request = format!("GET /status HTTP/1.0\r\nHost: {}\r\n\r\n", self.address);
        socket.write_all(request.as_bytes())?;
        let response = read_response(&mut socket)?;
        let response = String::from_utf8_lossy(&response);
        let body = response.split_once("\r\n\r\n").map(|(_, body)| body).unwrap_or_default();
        serde_json::from_str(body).map_err(|_| io::Error::other("the server is not a monitor"))
    }

    /// Tries each address of the host.
    fn connect(&self) -> io::Result<TcpStream> {
        let mut result = Err(io::Error::other("the host has no address"));
        for address in self.address.to_socket_addrs()? {
            result = result.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
        }
        result
    }
}

fn read_response(socket: &mut TcpStream) -> io::Result<Vec<u8>> {
    socket.set_read_timeout(Some(TIMEOUT))?;
    let start = os::clock::now_mono();
    let (mut response, mut chunk) = (Vec::new(), [0; 4096]);
    while os::clock::now_mono().0 - start.0 < TIMEOUT.as_nanos() as i64 {
        match socket.read(&mut chunk) {
            Ok(0) => return Ok(response),
            Ok(_) if response.len() > RESPONSE_LENGTH_MAX => return Ok(response),
            Ok(length) => response.extend_from_slice(&chunk[..length]),
            // A read that has timed out fails with this kind.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}
