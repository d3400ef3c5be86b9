//! Accepts connections, within their limits, and drains them at the end.

use std::convert::Infallible;
use std::net::ToSocketAddrs as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::problem::Problem;
use super::{GatewayOptions, Shared, routes, tls};

const HEAD_BYTES_MAX: usize = 32 << 10;
const BACKLOG: i32 = 4096;
/// This many connections at a time are told that there are too many. Further ones are closed.
const REFUSALS_MAX: usize = 64;
/// For how long the rest of a refused request is read. A socket that is closed with unread bytes
/// resets its connection, and the peer may then lose the refusal.
pub(super) const LINGER: Duration = Duration::from_millis(500);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One connection, for as long as HTTP or a WebSocket uses it.
pub(super) struct Peer {
    pub(super) shared: Arc<Shared>,
    pub(super) certified: Option<Arc<str>>,
    _permit: OwnedSemaphorePermit,
}

pub(super) fn bind(options: &GatewayOptions) -> Result<std::net::TcpListener, String> {
    let text = options.listen.as_ref().map_or_else(|| "127.0.0.1:8080".into(), ToString::to_string);
    let fail = |error| format!("cannot listen on {text}: {error}");
    let addresses: Vec<_> = text.to_socket_addrs().map_err(fail)?.collect();
    let is_local = addresses.iter().all(|it| it.ip().is_loopback());
    if !is_local && !options.has_authentication() && !options.anonymous {
        return Err(format!(
            "anyone who reaches {text} could call the service: set token.file or tls.client.ca, \
             or allow that with the option anonymous (docs/operating/gateway.md)"
        ));
    }
    let listener = std::net::TcpListener::bind(&addresses[..]).map_err(fail)?;
    SockRef::from(&listener).listen(BACKLOG).map_err(fail)?;
    listener.set_nonblocking(true).map(|()| listener).map_err(fail)
}

pub(super) async fn run(shared: &Arc<Shared>, listener: TcpListener) {
    let (mut draining, refusals) =
        (pin!(shared.draining()), Arc::new(Semaphore::new(REFUSALS_MAX)));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut draining => break,
        };
        let Ok((socket, _)) = accepted else {
            shared.metrics.failed_connections.add(1);
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        if let Ok(permit) = Arc::clone(&shared.connections).try_acquire_owned() {
            tokio::spawn(serve(
                Peer { shared: Arc::clone(shared), certified: None, _permit: permit },
                socket,
            ));
            continue;
        }
        shared.metrics.refused_connections.add(1);
        if let Ok(permit) = Arc::clone(&refusals).try_acquire_owned() {
            let peer = Peer { shared: Arc::clone(shared), certified: None, _permit: permit };
            tokio::spawn(timeout(2 * LINGER, refuse(peer, socket)));
        }
    }
    drop(listener);
    let all = u32::try_from(shared.options.max_connections).unwrap_or(u32::MAX);
    let _ = timeout(shared.timeout, shared.connections.acquire_many(all)).await;
}

async fn open(peer: &mut Peer, socket: TcpStream) -> Option<Box<dyn Stream>> {
    socket.set_nodelay(true).ok()?;
    // The kernel ends a connection whose peer is gone, or reads nothing.
    #[cfg(target_os = "linux")]
    SockRef::from(&socket).set_tcp_user_timeout(Some(peer.shared.timeout)).ok()?;
    let Some(acceptor) = peer.shared.access().tls.clone() else { return Some(Box::new(socket)) };
    let stream =
        timeout(peer.shared.timeout, Box::pin(acceptor.accept(socket))).await.ok()?.ok()?;
    peer.certified =
        stream.get_ref().1.peer_certificates().and_then(|it| tls::name_in(it.first()?));
    Some(Box::new(stream))
}

async fn serve(mut peer: Peer, socket: TcpStream) {
    let shared = Arc::clone(&peer.shared);
    let Some(stream) = open(&mut peer, socket).await else {
        return shared.metrics.failed_connections.add(1);
    };
    let peer = Arc::new(peer);
    let service = hyper::service::service_fn(move |request| {
        let peer = Arc::clone(&peer);
        Box::pin(async move { Ok::<_, Infallible>(routes::respond(&peer, request).await) })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(shared.idle_timeout);
    builder.max_buf_size(HEAD_BYTES_MAX).writev(false);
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
    // Consumers of events end by closing their connection.
    if result.is_err_and(|error| !error.is_incomplete_message()) {
        shared.metrics.failed_connections.add(1);
    }
}

async fn refuse(mut peer: Peer, socket: TcpStream) -> Option<()> {
    let mut stream = open(&mut peer, socket).await?;
    let max = peer.shared.options.max_connections;
    let body =
        Problem::new(503, format!("the gateway has reached its limit of {max} connections")).json();
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\n\
         content-type: application/problem+json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.shutdown().await.ok()?;
    while stream.read(&mut [0; 1024]).await.ok()? > 0 {}
    Some(())
}
