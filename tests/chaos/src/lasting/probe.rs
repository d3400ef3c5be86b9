//! Clients as users have them: each is a `ClusterConnection` with the default options. They send
//! one request at a time, and measure how long they wait for its answer.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use coracle::{ClusterConnection, ConnectOptions};
use runtime::Nanos;

/// The lengths of the requests in turn, in bytes. One of them needs more than one datagram.
const LENGTHS: [usize; 4] = [16, 100, 3_000, 40];
/// Pause of a connected client between an answer and the next request.
const REQUEST_PAUSE: Nanos = Nanos::from_millis(40);
/// Pause between the answer to a new client and the start of the next one.
const CONNECT_PAUSE: Nanos = Nanos::from_secs(1);
/// Pause after a failed attempt to connect.
const RETRY_PAUSE: Nanos = Nanos::from_millis(100);

type Pending<T> = Pin<Box<dyn Future<Output = Result<T, coracle::ConnectionError>>>>;

enum Phase {
    Pausing { until: Nanos },
    Connecting(Pending<ClusterConnection>),
    Requesting { message: Vec<u8>, answer: Pending<Vec<u8>> },
}

/// A client that stays connected, or a series of new clients that each send one request.
pub(super) struct Probe {
    endpoints: String,
    stays_connected: bool,
    connection: Option<ClusterConnection>,
    phase: Phase,
    /// Start of the current wait. For a new client the wait includes all attempts to connect.
    waiting_since: Option<Nanos>,
    /// Why the last attempt to connect in the current wait has failed.
    connect_error: Option<String>,
    /// The message of the next request, in place of an ordinary one.
    pub(super) next_message: Option<Vec<u8>>,
    /// Whether the probe begins new requests.
    pub(super) is_sending: bool,
    /// Number of requests that were answered.
    pub(super) answered: u64,
}

impl Probe {
    pub(super) fn new(endpoints: String, stays_connected: bool, now: Nanos) -> Self {
        Self {
            endpoints,
            stays_connected,
            connection: None,
            phase: Phase::Pausing { until: now },
            waiting_since: None,
            connect_error: None,
            next_message: None,
            is_sending: true,
            answered: 0,
        }
    }

    /// How long the client has been waiting for an answer; `None` between requests.
    pub(super) fn wait(&self, now: Nanos) -> Option<Nanos> {
        self.waiting_since.map(|since| now - since)
    }

    /// Begins a request at once. If one is in progress, its wait counts from now on.
    pub(super) fn restart_wait(&mut self, now: Nanos) {
        self.waiting_since = Some(now);
        if let Phase::Pausing { until } = &mut self.phase {
            *until = now;
        }
    }

    /// What the client would tell its user.
    pub(super) fn status(&self) -> String {
        match (&self.connection, &self.connect_error) {
            (Some(connection), _) => connection.status().to_string(),
            (None, Some(error)) => format!("connecting again after: {error}"),
            (None, None) if self.waiting_since.is_some() => "connecting".to_string(),
            (None, None) => "answered".to_string(),
        }
    }

    /// Does not block. The connection has a thread of its own, so its futures need no waker.
    ///
    /// # Errors
    /// A request has failed, or has got a wrong answer.
    pub(super) fn step(&mut self, now: Nanos) -> Result<(), String> {
        let context = &mut Context::from_waker(Waker::noop());
        if let Phase::Pausing { until } = self.phase
            && now >= until
            && (self.is_sending || self.waiting_since.is_some())
        {
            self.waiting_since.get_or_insert(now);
            self.phase = self.begin();
        }
        if let Phase::Connecting(connecting) = &mut self.phase
            && let Poll::Ready(result) = connecting.as_mut().poll(context)
        {
            self.connect_error = result.as_ref().err().map(ToString::to_string);
            self.connection = result.ok();
            self.phase = match self.connection {
                Some(_) => self.begin(),
                None => Phase::Pausing { until: now + RETRY_PAUSE },
            };
        }
        if let Phase::Requesting { message, answer } = &mut self.phase
            && let Poll::Ready(answer) = answer.as_mut().poll(context)
        {
            if answer.map_err(|error| format!("a request has failed: {error}"))? != *message {
                return Err(format!("wrong answer to a request of {} bytes", message.len()));
            }
            (self.answered, self.waiting_since) = (self.answered + 1, None);
            self.connection.take_if(|_| !self.stays_connected);
            let pause = if self.stays_connected { REQUEST_PAUSE } else { CONNECT_PAUSE };
            self.phase = Phase::Pausing { until: now + pause };
        }
        Ok(())
    }

    /// Begins to connect, or else the next request.
    fn begin(&mut self) -> Phase {
        let Some(connection) = self.connection.clone() else {
            let endpoints = self.endpoints.clone();
            return Phase::Connecting(Box::pin(async move {
                ClusterConnection::connect_async(&endpoints, ConnectOptions::new()).await
            }));
        };
        let length = LENGTHS[usize::try_from(self.answered).unwrap_or(0) % LENGTHS.len()];
        let ordinary = || self.answered.to_le_bytes().into_iter().cycle().take(length).collect();
        let message: Vec<u8> = self.next_message.take().unwrap_or_else(ordinary);
        let request = message.clone();
        let answer = Box::pin(async move { connection.request_async(&request).await });
        Phase::Requesting { message, answer }
    }
}
