//! [`Client`]: a client of a media driver, with a thread of its own for the conductor.

use std::io;
use std::ops::Deref;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use client::{ClientEvent, Config, ConnectError, Handle};
use os::thread::AgentThread;
use runtime::idle::IdleStrategy;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

/// Maximum number of events that are kept for [`Client::poll_events`].
const EVENTS_MAX: usize = 256;
/// How long to sleep between two attempts to find the driver.
const CONNECT_INTERVAL: Nanos = Nanos::from_millis(1);

/// Why a client could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ClientStartError {
    /// The system provides no thread, or no way to wait on sockets.
    #[error("client cannot start: {0}")]
    System(#[from] io::Error),
    /// No usable driver was found in time.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// A connection to a driver, kept alive by its own thread.
///
/// The client dereferences to its [`Handle`], which creates publications, subscriptions and
/// counters. Clone the handle for other threads. Closing or dropping the client notifies the
/// driver, and closes everything that the client has created.
pub struct Client {
    handle: Handle,
    events: Receiver<ClientEvent>,
    thread: Option<AgentThread>,
}

impl Client {
    /// Connects to the driver in the configured directory. Blocks until the driver is found alive.
    ///
    /// # Errors
    /// No usable driver was found within the driver timeout, or the client's thread cannot start.
    pub fn connect(config: Config) -> Result<Self, ClientStartError> {
        Self::connect_on(config, &os::ports(None)?)
    }

    /// Like [`Client::connect`], with the caller's [`Ports`].
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_on(config: Config, ports: &Ports) -> Result<Self, ClientStartError> {
        Self::start(config, ports, |_| (None, ())).map(|(client, ())| client)
    }

    /// Like [`Client::connect`]. `make` returns two things: work that the client's thread does in
    /// every pass of its loop, and a value that this function returns together with the client.
    pub(crate) fn connect_with<T>(
        config: Config,
        make: impl FnOnce(&Handle) -> (ExtraWork, T),
    ) -> Result<(Self, T), ClientStartError> {
        Self::start(config, &os::ports(None)?, |handle| {
            let (extra_work, value) = make(handle);
            (Some(extra_work), value)
        })
    }

    fn start<T>(
        config: Config,
        ports: &Ports,
        make: impl FnOnce(&Handle) -> (Option<ExtraWork>, T),
    ) -> Result<(Self, T), ClientStartError> {
        let mut connecting = client::Client::connect(config, ports, os::clock::now());
        let client = loop {
            match connecting.poll(os::clock::now())? {
                Some(client) => break client,
                None => os::thread::sleep(CONNECT_INTERVAL),
            }
        };
        let handle = client.handle();
        let (event_sender, events) = sync_channel(EVENTS_MAX);
        let (extra_work, value) = make(&handle);
        let agent = Box::new(Conductor { client, event_sender, extra_work });
        let network = ports.network.clone();
        let thread = AgentThread::spawn(agent, IdleStrategy::BACKOFF, network)?;
        Ok((Self { handle, events, thread: Some(thread) }, value))
    }

    /// Passes new events to `on_event`, and returns their number. Events are notifications, not
    /// answers to requests. For example, an event reports that a client, perhaps this one, has
    /// added a counter.
    ///
    /// Between two calls, up to 256 events are kept; further ones are dropped.
    pub fn poll_events(&self, on_event: impl FnMut(ClientEvent)) -> usize {
        self.events.try_iter().map(on_event).count()
    }

    /// Notifies the driver, closes everything that the client has created, and waits until the
    /// client's thread ends. Returns [`Halt::Failed`] with the cause if the client had failed
    /// before, otherwise [`Halt::Terminated`].
    pub fn close(mut self) -> Halt {
        self.end().unwrap_or(Halt::Terminated)
    }

    fn end(&mut self) -> Option<Halt> {
        let thread = self.thread.take()?;
        thread.stop();
        Some(thread.join())
    }
}

impl Deref for Client {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

/// Work that the client's thread does in every pass.
pub(crate) type ExtraWork = Box<dyn FnMut(Now) -> Work + Send>;

struct Conductor {
    client: client::Client,
    event_sender: SyncSender<ClientEvent>,
    extra_work: Option<ExtraWork>,
}

impl Agent for Conductor {
    fn name(&self) -> &str {
        "client"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.client.do_work(now);
        // The event is dropped if the queue is full, or if the `Client` that reads it is gone.
        self.client.poll_events(|event| drop(self.event_sender.try_send(event)));
        let work = work.map_err(|error| Halt::Failed(error.to_string()))?;
        Ok(self.extra_work.as_mut().map_or(work, |extra_work| work.and(extra_work(now))))
    }

    fn on_close(&mut self, _now: Now) {
        self.client.close();
    }
}
