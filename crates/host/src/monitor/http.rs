//! A small HTTP/1.1 server for `GET` and `HEAD`, with one request for each connection.
//!
//! One thread serves all connections without blocking, so a slow client delays no other. The number
//! of connections, the length of a request and the lifetime of a connection are limited, and so is
//! the memory of the server.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use runtime::{Nanos, Now};

/// At this limit, the server closes the oldest connection when another client connects.
const CONNECTION_COUNT_MAX: usize = 64;
/// Length limit in bytes for the request line and the headers together.
const REQUEST_LENGTH_MAX: usize = 16 << 10;
const HEADER_COUNT_MAX: usize = 100;
/// A connection is closed after this time, even if the response is not complete.
const CONNECTION_LIFETIME: Nanos = Nanos::from_secs(10);
/// Longest time between two calls of [`Handler::on_tick`].
const POLL_TIMEOUT: Duration = Duration::from_millis(250);

/// The token of the event that ends the server.
const STOP: Token = Token(0);
/// The token of all sockets. After each event, the server tries all of them.
const SOCKET: Token = Token(1);

/// Provides the content of a server.
pub(super) trait Handler: Send + 'static {
    /// Answers a request. `path` does not include the query.
    fn respond(&mut self, path: &str, now: Now) -> Response;

    /// Called several times a second, also without requests.
    fn on_tick(&mut self, _now: Now) {}
}

pub(super) struct Response {
    /// The status code and its reason phrase, such as `200 OK`.
    pub(super) status: &'static str,
    pub(super) content_type: &'static str,
    pub(super) body: String,
}

impl Response {
    /// A response with one line of plain text.
    pub(super) fn text(status: &'static str, line: &str) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: format!("{line}\n") }
    }

    fn encode(&self, has_body: bool, now: Now) -> Vec<u8> {
        let Self { status, content_type, body } = self;
        // The policy lets the status page run its own script, and load nothing from elsewhere.
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\
             Date: {}\r\n\
             Allow: GET, HEAD\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n\
             Content-Security-Policy: default-src 'none'; connect-src 'self'; img-src data:; \
             script-src 'unsafe-inline'; style-src 'unsafe-inline'\r\nConnection: close\r\n\r\n",
            body.len(),
            http_date(now.epoch_millis())
        );
        [head.as_str(), if has_body { body } else { "" }].concat().into_bytes()
    }
}

/// A running server. It ends when it is dropped.
pub(super) struct Server {
    address: SocketAddr,
    stop: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    pub(super) fn start(
        listener: std::net::TcpListener,
        handler: impl Handler,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let mut listener = TcpListener::from_std(listener);
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, SOCKET, Interest::READABLE)?;
        let stop = Waker::new(poll.registry(), STOP)?;
        let builder = thread::Builder::new().name("monitor-http".to_string());
        let thread = builder.spawn(move || serve(poll, &listener, handler))?;
        Ok(Self { address, stop, thread: Some(thread) })
    }

    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waits for the thread, so that the port is free afterwards.
        if let (Ok(()), Some(thread)) = (self.stop.wake(), self.thread.take()) {
            let _ = thread.join();
        }
    }
}

fn serve(mut poll: Poll, listener: &TcpListener, mut handler: impl Handler) {
    let mut events = Events::with_capacity(2 * CONNECTION_COUNT_MAX);
    let mut connections: VecDeque<Connection> = VecDeque::new();
    loop {
        let now = os::clock::now();
        handler.on_tick(now);
        // Accepts only one connection in each round. So even in a flood of new connections, each
        // connection is served for many rounds before the server closes it to make room.
        let accepted = listener.accept().ok();
        let timeout = if accepted.is_some() { Duration::ZERO } else { POLL_TIMEOUT };
        if let Some((mut socket, _)) = accepted {
            let interest = Interest::READABLE | Interest::WRITABLE;
            if poll.registry().register(&mut socket, SOCKET, interest).is_ok() {
                if connections.len() == CONNECTION_COUNT_MAX {
                    connections.pop_front();
                }
                let deadline = now.mono + CONNECTION_LIFETIME;
                connections.push_back(Connection {
                    socket,
                    deadline,
                    state: State::Reading(vec![]),
                });
            }
        }
        connections.retain_mut(|connection| {
            let result = connection.advance(&mut handler, now);
            let is_waiting = result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            is_waiting && now.mono < connection.deadline
        });
        // This call fails only if a signal interrupts it.
        if poll.poll(&mut events, Some(timeout)).is_ok()
            && events.iter().any(|it| it.token() == STOP)
        {
            return;
        }
    }
}

struct Connection {
    socket: TcpStream,
    deadline: Nanos,
    state: State,
}

enum State {
    /// Has the bytes of the request that have arrived so far.
    Reading(Vec<u8>),
    Writing {
        response: Vec<u8>,
        written: usize,
    },
    /// Discards what else the client sends, until the client closes the connection. Closing a
    /// socket with unread bytes would reset the connection, and the client could lose the response.
    Draining {
        discarded: usize,
    },
}

impl Connection {
    /// Reads the request and writes the response. Returns `Ok` once the exchange is over, and the
    /// error `WouldBlock` if the socket is not ready.
    fn advance(&mut self, handler: &mut impl Handler, now: Now) -> io::Result<()> {
        let mut chunk = [0; 4096];
        loop {
            match &mut self.state {
                State::Reading(request) => {
                    let length = self.socket.read(&mut chunk)?;
                    if length == 0 {
                        return Ok(());
                    }
                    request.extend_from_slice(&chunk[..length]);
                    if let Some(response) = response_to(request, handler, now) {
                        self.state = State::Writing { response, written: 0 };
                    }
                }
                State::Writing { response, written } if *written < response.len() => {
                    *written += self.socket.write(&response[*written..])?;
                }
                State::Writing { .. } => {
                    self.socket.shutdown(Shutdown::Write)?;
                    self.state = State::Draining { discarded: 0 };
                }
                State::Draining { discarded } => {
                    let length = self.socket.read(&mut chunk)?;
                    *discarded += length;
                    if length == 0 || *discarded > REQUEST_LENGTH_MAX {
                        return Ok(());
                    }
                }
            }
        }
    }
}

/// The encoded response; `None` if the request is not complete yet.
fn response_to(bytes: &[u8], handler: &mut impl Handler, now: Now) -> Option<Vec<u8>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADER_COUNT_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let response = match request.parse(bytes) {
        Ok(httparse::Status::Partial) if bytes.len() < REQUEST_LENGTH_MAX => return None,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            Response::text("431 Request Header Fields Too Large", "the request is too long")
        }
        Err(error) => Response::text("400 Bad Request", &format!("not an HTTP request: {error}")),
        Ok(_) if matches!(request.method, Some("GET" | "HEAD")) => {
            handler.respond(path_of(request.path.unwrap_or_default()), now)
        }
        Ok(_) => Response::text("405 Method Not Allowed", "expected GET or HEAD"),
    };
    Some(response.encode(request.method != Some("HEAD"), now))
}

/// The path in the target of a request, which may be a whole URL (RFC 9112, 3.2.2).
fn path_of(target: &str) -> &str {
    let target = target.split_once('?').map_or(target, |(rest, _)| rest);
    match target.split_once("://").filter(|_| !target.starts_with('/')) {
        Some((_, rest)) => rest.find('/').map_or("/", |at| &rest[at..]),
        None => target,
    }
}

/// A time such as `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110, 5.6.7).
fn http_date(epoch_ms: i64) -> String {
    let text = runtime::utc::utc(epoch_ms);
    let parts: Vec<_> = text.split(['-', 'T', '.']).collect();
    let [year, month, day, time, ..] = parts[..] else { return text };
    let name = |names: &'static str, index: i64| names.split(' ').nth(index as usize).unwrap_or("");
    let weekday = name("Thu Fri Sat Sun Mon Tue Wed", epoch_ms.div_euclid(86_400_000) % 7);
    let months = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";
    let month = name(months, month.parse::<i64>().unwrap_or(1) - 1);
    format!("{weekday}, {day} {month} {year} {time} GMT")
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    /// Answers with the path. The answer to `/long` does not fit into the buffers of a socket.
    struct Echo;

    impl Handler for Echo {
        fn respond(&mut self, path: &str, _: Now) -> Response {
            Response::text("200 OK", &path.repeat(if path == "/long" { 4 << 20 } else { 1 }))
        }
    }

    #[test]
    fn a_target_may_be_a_whole_url_and_a_response_has_a_date() {
        let targets = ["/a?b=http://c/d", "HTTP://h:1/a?b", "http://h", "http://h?/a", "/a://b"];
        assert_eq!(targets.map(path_of), ["/a", "/a", "/", "/", "/a://b"]);
        assert_eq!(http_date(784_111_777_000), "Sun, 06 Nov 1994 08:49:37 GMT");
    }

    fn server() -> Server {
        Server::start(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Echo).unwrap()
    }

    fn send(server: &Server, request: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(server.address()).unwrap();
        // Shorter than `CONNECTION_LIFETIME`, so that a test fails if the server closes a
        // connection only at the end of that lifetime.
        socket.set_read_timeout(Some(Duration::from_secs(8))).unwrap();
        socket.write_all(request).unwrap();
        socket
    }

    fn response(socket: TcpStream) -> String {
        io::read_to_string(socket).unwrap()
    }

    #[test]
    fn a_request_may_arrive_in_pieces_and_head_gets_no_body() {
        let server = server();
        let mut socket = send(&server, b"GET /a?b=c HT");
        let head = response(send(&server, b"HEAD /a HTTP/1.0\r\n\r\n"));
        assert!(head.contains("Content-Length: 3\r\n") && head.ends_with("\r\n\r\n"), "{head}");
        socket.write_all(b"TP/1.1\r\nHost: x\r\n\r\n").unwrap();
        assert_eq!(response(socket), head + "/a\n");
    }

    #[test]
    fn invalid_requests_get_an_error_response() {
        let server = server();
        let too_long = format!("GET /{}", "a".repeat(REQUEST_LENGTH_MAX));
        let many_headers = format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(200));
        let cases = [
            ("\x16\x03\x01\0", "400"),
            ("POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nab", "405"),
            (&too_long, "431"),
            (&many_headers, "431"),
        ];
        for (request, code) in cases {
            let response = response(send(&server, request.as_bytes()));
            assert!(response.starts_with(&format!("HTTP/1.1 {code} ")), "{response}");
        }
    }

    #[test]
    fn a_client_that_does_not_read_delays_no_other_and_loses_nothing() {
        let server = server();
        let slow = send(&server, b"GET /long HTTP/1.1\r\n\r\n");
        assert!(response(send(&server, b"GET /a HTTP/1.1\r\n\r\n")).ends_with("/a\n"));
        assert!(response(slow).ends_with(&("/long".repeat(4 << 20) + "\n")));
    }

    #[test]
    fn at_the_connection_limit_a_new_client_replaces_the_oldest_one() {
        let server = server();
        let mut silent: Vec<_> = (0..CONNECTION_COUNT_MAX).map(|_| send(&server, b"")).collect();
        assert!(response(send(&server, b"GET /a HTTP/1.1\r\n\r\n")).ends_with("/a\n"));
        assert_eq!(response(silent.remove(0)), "");
    }
}
