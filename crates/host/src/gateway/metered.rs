//! [`Metered`]: keeps the buffers of a WebSocket within the budget. They never shrink, so the one
//! for reads counts as memory of the caller, and long frames do not pass the one for writes.

use std::io;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use hyper::body::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::budget::{Lease, PART_BYTES};
use super::lock;

/// A stream whose reads fail with `OutOfMemory` if a message finds no room.
pub(super) struct Metered<'a, S> {
    pub(super) stream: S,
    pub(super) memory: Lease,
    pub(super) meter: &'a Meter,
}

/// What a socket shares with its stream.
#[derive(Default)]
pub(super) struct Meter {
    /// The bytes that were read since the last whole message. Relaxed: one task uses it.
    unfinished: AtomicUsize,
    /// The rest of a frame, which goes before all other writes.
    long_frame: Mutex<Bytes>,
}

impl Meter {
    pub(super) fn on_message(&self) {
        self.unfinished.store(0, Ordering::Relaxed);
    }

    /// A ping or pong may come between the fragments of a message.
    pub(super) fn on_control(&self, length: usize) {
        const HEADER_LENGTH: usize = 6;
        let unfinished = self.unfinished.load(Ordering::Relaxed);
        self.unfinished.store(unfinished.saturating_sub(HEADER_LENGTH + length), Ordering::Relaxed);
    }

    /// The socket must be flushed just before, and afterwards.
    pub(super) fn insert(&self, frame: Bytes) {
        *lock(&self.long_frame) = frame;
    }
}

impl<S: AsyncWrite + Unpin> Metered<'_, S> {
    fn poll_long_frame(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut rest = lock(&self.meter.long_frame);
        while !rest.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => rest.advance(length),
            }
        }
        // Even an empty rest would keep the frame's memory.
        *rest = Bytes::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Each connection has one part for free.
        let length = self.meter.unfinished.load(Ordering::Relaxed).saturating_sub(PART_BYTES);
        self.memory.grow_to(length).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.meter.unfinished.fetch_add(buffer.filled().len() - before, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_long_frame(context))?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_long_frame(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
