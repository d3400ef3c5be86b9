//! Blocks a thread until a request is answered.

use client::{AddError, Pending};
use runtime::Nanos;

/// How long the caller sleeps between two polls, and so the longest delay of an answer. Meanwhile
/// the driver can use the caller's core.
const POLL_INTERVAL: Nanos = Nanos::from_micros(200);

/// Blocks until a request is answered.
///
/// A [`Client`](crate::Client) has its own thread, which receives the answer. If you run the agent
/// of a client on a thread of your own, do not wait on that thread. It would block forever, because
/// the answer arrives only in a pass of the agent.
pub trait Wait {
    /// Result of the request.
    type Answer;

    /// Blocks until the request is answered.
    ///
    /// # Errors
    /// The driver refused the request or did not answer in time, or the client ended.
    fn wait(self) -> Result<Self::Answer, AddError>;
}

impl<T> Wait for Pending<T> {
    type Answer = T;

    fn wait(mut self) -> Result<T, AddError> {
        loop {
            if let Some(answer) = self.poll()? {
                return Ok(answer);
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }
}
