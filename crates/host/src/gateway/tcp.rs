//! [`Tcp`]: the socket of a connection, which a stream of events shares with the HTTP server.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::lock;

/// One task at a time uses all clones, so none waits for the lock.
#[derive(Clone)]
pub(super) struct Tcp(Arc<Mutex<TcpStream>>);

impl Tcp {
    pub(super) fn new(socket: TcpStream) -> Self {
        // This fails only if the peer has left, which the first read shows too.
        let _ = socket.set_nodelay(true);
        Self(Arc::new(socket.into()))
    }

    /// Lets the kernel end the connection if its peer is gone, or takes no data, for this long.
    pub(super) fn set_send_timeout(&self, timeout: Duration) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&*lock(&self.0)).set_tcp_user_timeout(Some(timeout))?;
        Ok(())
    }

    /// Waits until a peer that has sent its last request closes. With TLS, it sends a notice first.
    pub(super) async fn closed(&self) {
        let _ = poll_fn(|it| lock(&self.0).poll_peek(it, &mut ReadBuf::new(&mut [0]))).await;
    }
}

impl AsyncRead for Tcp {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_read(context, buffer)
    }
}

impl AsyncWrite for Tcp {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_shutdown(context)
    }
}
