//! Accepts connections, within their limits, and serves HTTP on each.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::access::Caller;
use super::budget::Lease;
use super::problem::Problem;
use super::tcp::Tcp;
use super::{GatewayOptions, Shared, lock, routes, tls};

const HEAD_BYTES_MAX: usize = 32 << 10;
const BACKLOG: i32 = 4096;
/// This many connections beyond the limit get one response: health, metrics or a refusal. Further
/// ones are closed.
const SURPLUS_MAX: usize = 64;
/// For how long the rest of a refused request is read. A socket that is closed with unread bytes
/// resets its connection, and the peer may then lose the refusal.
pub(super) const LINGER: Duration = Duration::from_millis(500);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One connection, for as long as HTTP or a WebSocket uses it.
pub(super) struct Peer {
    pub(super) shared: Arc<Shared>,
    pub(super) certified: Option<Caller>,
    pub(super) tcp: Tcp,
    seat: Mutex<Seat>,
    _load: Arc<()>,
    _permit: OwnedSemaphorePermit,
}

/// For whom a connection counts.
enum Seat {
    Unnamed,
    /// The caller of its last request.
    Taken(Lease),
    /// It is beyond a limit, and ends after one response.
    Surplus,
}

impl Peer {
    fn new(shared: &Arc<Shared>, tcp: Tcp, seat: Seat, permit: OwnedSemaphorePermit) -> Self {
        Self {
            shared: Arc::clone(shared),
            certified: None,
            tcp,
            seat: seat.into(),
            _load: Arc::clone(&shared.load),
            _permit: permit,
        }
    }

    pub(super) fn is_surplus(&self) -> bool {
        matches!(*lock(&self.seat), Seat::Surplus)
    }

    /// Counts this connection for `caller`. Health checks and metrics need no seat.
    pub(super) fn admit(&self, caller: &Caller) -> Result<(), Problem> {
        let (shared, mut seat) = (&self.shared, lock(&self.seat));
        match &*seat {
            Seat::Taken(lease) if lease.caller == caller.name => Ok(()),
            Seat::Surplus => Err(shared.seats.exhausted()),
            Seat::Taken(_) | Seat::Unnamed => {
                *seat = Seat::Surplus;
                let lease = shared.seats.lease(&caller.name, 1);
                *seat = Seat::Taken(
                    lease.inspect_err(|_| _ = shared.metrics.refused_connections.inc())?,
                );
                Ok(())
            }
        }
    }
}

pub(super) fn bind(options: &GatewayOptions) -> Result<std::net::TcpListener, String> {
    let text = options.listen.as_ref().map_or_else(|| "127.0.0.1:8080".into(), ToString::to_string);
    let fail = |error| format!("cannot listen on {text}: {error}");
    let addresses: Vec<_> = text.to_socket_addrs().map_err(fail)?.collect();
    let is_local = addresses.iter().all(|it| it.ip().is_loopback());
    if !is_local && !options.has_authentication() && !options.anonymous {
        return Err(format!(
            "anyone who reaches {text} could call the service: set token.file, jwt.issuer or \
             tls.client.ca, or allow that with the option anonymous (docs/operating/gateway.md)"
        ));
    }
    let listener = std::net::TcpListener::bind(&addresses[..]).map_err(fail)?;
    SockRef::from(&listener).listen(BACKLOG).map_err(fail)?;
    listener.set_nonblocking(true).map(|()| listener).map_err(fail)
}

/// Gives each connection to the thread that has the fewest, of those that reach the cluster.
pub(super) async fn accept(all: Vec<Arc<Shared>>, listener: TcpListener) {
    let (first, surplus) = (&all[0], Arc::new(Semaphore::new(SURPLUS_MAX)));
    let mut draining = pin!(first.draining());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut draining => break,
        };
        let rank = |it: &&Arc<Shared>| {
            (it.cluster.borrow().trouble.is_some(), Arc::strong_count(&it.load))
        };
        let shared = all.iter().min_by_key(rank).unwrap_or(first);
        let moved = accepted.and_then(|(socket, address)| {
            let (socket, _entered) = (socket.into_std()?, shared.runtime.enter());
            Ok((Tcp::new(TcpStream::from_std(socket)?), address))
        });
        let Ok((tcp, address)) = moved else {
            shared.metrics.failed_connections.inc();
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        if let Ok(permit) = Arc::clone(&shared.connections).try_acquire_owned() {
            shared.runtime.spawn(serve(Peer::new(shared, tcp, Seat::Unnamed, permit), address));
            continue;
        }
        shared.metrics.refused_connections.inc();
        if let Ok(permit) = Arc::clone(&surplus).try_acquire_owned() {
            let peer = Peer::new(shared, tcp, Seat::Surplus, permit);
            shared.runtime.spawn(async move { timeout(2 * LINGER, serve(peer, address)).await });
        }
    }
}

async fn open(peer: &mut Peer, address: SocketAddr) -> Option<Box<dyn Stream>> {
    let (shared, socket) = (&peer.shared, peer.tcp.clone());
    socket.set_send_timeout(shared.timeout).ok()?;
    let acceptor = shared.access().tls.as_ref().map(|it| it.acceptor.clone());
    let Some(acceptor) = acceptor else { return Some(Box::new(socket)) };
    let stream = timeout(shared.timeout, Box::pin(acceptor.accept(socket))).await.ok()?;
    let stream = stream.inspect_err(|error| on_failed_handshake(shared, address, error)).ok()?;
    peer.certified = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|it| tls::caller_in(it.first()?, &shared.options));
    Some(Box::new(stream))
}

fn on_failed_handshake(shared: &Shared, address: SocketAddr, error: &io::Error) {
    let Some(cause) = tls::refusal(error) else { return };
    shared.metrics.refused_handshakes.inc();
    shared.report_refusal(&format!("the TLS handshake with {address} has failed: {cause}"));
}

async fn serve(mut peer: Peer, address: SocketAddr) {
    let shared = Arc::clone(&peer.shared);
    let Some(stream) = open(&mut peer, address).await else {
        shared.metrics.failed_connections.inc();
        return;
    };
    let peer = Arc::new(peer);
    let service = hyper::service::service_fn(move |request| {
        let peer = Arc::clone(&peer);
        Box::pin(async move { Ok::<_, Infallible>(routes::respond(&peer, request).await) })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(shared.idle_timeout);
    // Programs such as `nc -N` close their side after the request, and then wait for the answer.
    builder.max_buf_size(HEAD_BYTES_MAX).writev(false).half_close(true);
    let mut connection =
        pin!(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let result = tokio::select! {
        biased;
        result = &mut connection => result,
        () = shared.draining() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if result.as_ref().is_err_and(hyper::Error::is_parse_too_large) {
        shared.metrics.on_response(431);
    }
    // Consumers of events end by closing their connection.
    if result.is_err_and(|error| !error.is_incomplete_message()) {
        shared.metrics.failed_connections.inc();
    }
}
