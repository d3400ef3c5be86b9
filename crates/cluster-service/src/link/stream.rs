//! [`Stream`]: a stream to or from the module that is requested until the driver has opened it.

use client::Pending;
use runtime::{Nanos, Now};

/// Time until a stream that the driver has refused is requested again.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

pub(crate) enum Stream<T> {
    RequestAt(Nanos),
    Requested(Pending<T>),
    Open(Box<T>),
}

impl<T> Stream<T> {
    pub(crate) fn poll(
        &mut self,
        now: Now,
        errors: &mut Vec<String>,
        request: impl FnOnce() -> Pending<T>,
    ) {
        match self {
            Self::RequestAt(at) if *at <= now.mono => *self = Self::Requested(request()),
            Self::Requested(pending) => match pending.poll() {
                Ok(None) => {}
                Ok(Some(stream)) => *self = Self::Open(Box::new(stream)),
                Err(error) => {
                    errors.push(format!("cannot open a stream to the consensus module: {error}"));
                    *self = Self::RequestAt(now.mono + RETRY_INTERVAL);
                }
            },
            Self::RequestAt(_) | Self::Open(_) => {}
        }
    }
}
