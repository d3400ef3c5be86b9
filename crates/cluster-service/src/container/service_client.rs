//! [`ServiceClient`]: the Aeron client of a container. A second thread can step this client.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Client, ClientError};
use runtime::{Nanos, Now, Work};

/// A container that has not stepped its client for this long is busy.
const BUSY_TIME: Nanos = Nanos::from_millis(50);

/// A container's client of the driver. Clones refer to the same client.
///
/// The container steps the client in its own passes. The container cannot begin a pass while a
/// callback of the service is running. So during a long callback, another thread has to step the
/// client. Otherwise the client would end after `aeron.client.liveness.timeout` (10 s), and the
/// container would end too.
#[derive(Clone, Default)]
pub struct ServiceClient {
    state: Arc<Mutex<State>>,
    /// The time of the container's last pass.
    stepped_at: Arc<AtomicI64>,
}

#[derive(Default)]
struct State {
    /// `None` until the container has connected to the driver and prepared its streams.
    client: Option<Client>,
    last_pass: Option<Now>,
}

impl ServiceClient {
    pub(crate) fn set(&self, client: Client) {
        self.lock().client = Some(client);
    }

    pub(crate) fn do_work(&self, now: Now) -> Result<Work, ClientError> {
        self.stepped_at.store(now.mono.0, Ordering::Relaxed);
        self.step(now)
    }

    /// For another thread: runs one pass of the client while the container is busy. Does nothing
    /// until the container has prepared its streams.
    ///
    /// # Errors
    /// The client has ended. The container gets the same error in its next pass, and halts.
    pub fn relieve(&self, now: Now) -> Result<Work, ClientError> {
        let is_busy = now.mono - Nanos(self.stepped_at.load(Ordering::Relaxed)) >= BUSY_TIME;
        if is_busy { self.step(now) } else { Ok(Work::NONE) }
    }

    fn step(&self, now: Now) -> Result<Work, ClientError> {
        let mut state = self.lock();
        // A node steps several containers on one thread, and reads `now` once for all of them. If
        // the service of an earlier container took long, `now` is old, and the second thread has
        // already stepped this client with later times. If the client went back to the old time,
        // its next pass would seem to come too late, and the client would end.
        let now = state.last_pass.filter(|last| last.mono > now.mono).unwrap_or(now);
        state.last_pass = Some(now);
        state.client.as_mut().map_or(Ok(Work::NONE), |client| client.do_work(now))
    }

    pub(crate) fn close(&self) {
        if let Some(client) = &mut self.lock().client {
            client.close();
        }
    }

    /// Closes the client, and returns to the state before the container has connected.
    pub(crate) fn reset(&self) {
        if let Some(mut client) = self.lock().client.take() {
            client.close();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
