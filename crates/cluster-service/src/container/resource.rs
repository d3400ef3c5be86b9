//! [`Resource`]: a stream without which a container cannot start.

use client::Pending;
use runtime::{Halt, Nanos, Now};

use super::failed;

/// If the driver has no space for a stream, the stream is requested again after this time. The
/// driver logs an error for each attempt.
const NO_SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// A resource that the driver is creating, or has created.
pub(super) enum Resource<T> {
    Pending(Pending<T>),
    /// The driver has no space for the resource, which is requested again at this time.
    NoSpace(Nanos),
    Ready(T),
}

impl<T> Resource<T> {
    /// Returns whether the driver has created the resource. If the driver had no space for the
    /// resource, calls `request` after a delay to try again.
    pub(super) fn poll(
        &mut self,
        now: Now,
        request: impl FnOnce() -> Pending<T>,
    ) -> Result<bool, Halt> {
        match self {
            Self::Pending(pending) => match pending.poll() {
                Ok(None) => {}
                Ok(Some(value)) => *self = Self::Ready(value),
                Err(error) if error.is_no_space() => {
                    *self = Self::NoSpace(now.mono + NO_SPACE_RETRY_INTERVAL);
                }
                Err(error) => return Err(failed(error)),
            },
            Self::NoSpace(retry_at) if *retry_at <= now.mono => *self = Self::Pending(request()),
            Self::NoSpace(_) | Self::Ready(_) => {}
        }
        Ok(matches!(self, Self::Ready(_)))
    }
}
