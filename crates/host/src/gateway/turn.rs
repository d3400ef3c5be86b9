//! [`Turn`]: a call that counts against its name for as long as the cluster works on it.
//!
//! Under overload, a call gets its turn just before its timeout. If the turn ended with the call,
//! every waiting call would be sent, and the queue would move to the streams that all names share.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::timeout;

/// A service need not answer a request, so an abandoned turn ends after this time.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// A future that owns a permit. If it is dropped early, a task completes it.
pub(super) struct Turn<T: Send + 'static>(Option<Pin<Box<dyn Future<Output = T> + Send>>>);

impl<T: Send> Turn<T> {
    pub(super) fn new(call: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(call)))
    }
}

impl<T: Send> Future for Turn<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Some(call) = &mut self.0 else { return Poll::Pending };
        let answer = ready!(call.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(answer)
    }
}

impl<T: Send> Drop for Turn<T> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async { drop(timeout(LINGER_MAX, call).await) });
        }
    }
}
