//! Blocks a thread until a future is ready.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use runtime::Nanos;

thread_local! {
    static WAKER: Waker = ParkedThread::waker();
}

/// Polls `future` on this thread until it is ready, or returns `None` after `timeout`. The caller
/// may then pass the same future again, for example after it has checked for signals.
pub fn block_on<F: Future>(future: Pin<&mut F>, timeout: Duration) -> Option<F::Output> {
    block_on_with(future, timeout, thread::park_timeout)
}

/// Calls `wait` with the remaining time before each further poll. The waker unparks this thread.
pub(crate) fn block_on_with<F: Future>(
    mut future: Pin<&mut F>,
    timeout: Duration,
    mut wait: impl FnMut(Duration),
) -> Option<F::Output> {
    let waker = with_waker(Waker::clone);
    // Most calls are ready at once, and need no clock.
    let mut deadline = None;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        let remaining = deadline.get_or_insert_with(|| Deadline::after(timeout)).remaining();
        if remaining.is_zero() {
            return None;
        }
        wait(remaining);
    }
}

/// Lends the waker that unparks this thread.
pub(crate) fn with_waker<T>(action: impl Fn(&Waker) -> T) -> T {
    // The thread's waker is gone while its other thread-local values are dropped.
    WAKER.try_with(&action).unwrap_or_else(|_| action(&ParkedThread::waker()))
}

/// A time of the monotonic clock.
struct Deadline(Nanos);

impl Deadline {
    fn after(timeout: Duration) -> Self {
        Self(os::clock::now_mono() + to_nanos(timeout))
    }

    /// Zero once the deadline has passed.
    fn remaining(&self) -> Duration {
        to_duration(self.0 - os::clock::now_mono())
    }
}

/// Spans of more than 292 years become [`Nanos::MAX`].
pub(crate) fn to_nanos(span: Duration) -> Nanos {
    i64::try_from(span.as_nanos()).map_or(Nanos::MAX, Nanos)
}

pub(crate) fn to_duration(span: Nanos) -> Duration {
    Duration::from_nanos(span.0.max(0).cast_unsigned())
}

struct ParkedThread(Thread);

impl ParkedThread {
    fn waker() -> Waker {
        Waker::from(Arc::new(Self(thread::current())))
    }
}

impl Wake for ParkedThread {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
