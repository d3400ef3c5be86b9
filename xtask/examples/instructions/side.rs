//! [`Side`]: a driver and its client, which the program steps itself.

use std::path::PathBuf;

use client::{Client, Pending};
use driver::DriverAgents;
use runtime::{Agent as _, EpochNanos, Nanos, Now, Ports};

use crate::Failure;

/// Maximum number of passes to wait for an answer or a connection.
const PASSES_MAX: usize = 20_000;

/// A clock that advances only when the program says so.
pub(crate) struct Clock(Now);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(os::clock::now())
    }

    pub(crate) const fn now(&self) -> Now {
        self.0
    }

    pub(crate) fn advance(&mut self, span: Nanos) -> Now {
        self.0.mono = self.0.mono + span;
        self.0.epoch = EpochNanos(self.0.epoch.0 + span.0);
        self.0
    }

    /// Calls `poll` until it returns a value, and advances by a millisecond before each call.
    /// `awaited` names the value in the error message.
    pub(crate) fn wait<T>(
        &mut self,
        awaited: &str,
        mut poll: impl FnMut(Now) -> Result<Option<T>, Failure>,
    ) -> Result<T, Failure> {
        for _ in 0..PASSES_MAX {
            if let Some(value) = poll(self.advance(Nanos::from_millis(1)))? {
                return Ok(value);
            }
            // Background threads, which create files, need real time.
            os::thread::sleep(Nanos::from_micros(200));
        }
        Err(format!("{awaited}: nothing after {PASSES_MAX} passes").into())
    }
}

/// A driver and its client.
pub(crate) struct Side {
    pub(crate) agents: DriverAgents,
    pub(crate) client: Client,
    pub(crate) directory: PathBuf,
}

impl Side {
    /// Starts a driver and connects a client to it. `name` distinguishes the drivers of a path.
    pub(crate) fn launch(name: &str, ports: &Ports, clock: &mut Clock) -> Result<Self, Failure> {
        let directory = format!("/dev/shm/coracle-instructions-{name}-{}", std::process::id());
        let directory = PathBuf::from(directory);
        let mut config = driver::Config::at(&directory);
        config.directory.delete_on_shutdown = true;
        for (name, value) in [
            ("aeron.ipc.term.buffer.length", "1m"),
            ("aeron.term.buffer.length", "16m"),
            ("aeron.socket.so_sndbuf", "2m"),
            ("aeron.socket.so_rcvbuf", "2m"),
            ("aeron.rcv.initial.window.length", "2m"),
        ] {
            config.set(name, value)?;
        }
        let mut agents = driver::launch(config, ports, clock.now())?;
        let client_config = client::Config { directory: directory.clone(), ..Default::default() };
        let mut connecting = Client::connect(client_config, ports, clock.now());
        let client = clock.wait("the driver", |now| {
            let _work = agents.conductor.do_work(now)?;
            Ok(connecting.poll(now)?)
        })?;
        Ok(Self { agents, client, directory })
    }

    /// Runs one pass of the driver and of the client.
    pub(crate) fn step(&mut self, now: Now) -> Result<(), Failure> {
        let DriverAgents { conductor, sender, receiver } = &mut self.agents;
        for agent in [conductor, sender, receiver] {
            let _work = agent.do_work(now)?;
        }
        let _work = self.client.do_work(now)?;
        Ok(())
    }

    /// Waits until the driver has created a publication or subscription.
    pub(crate) fn wait<T>(
        &mut self,
        clock: &mut Clock,
        mut pending: Pending<T>,
    ) -> Result<T, Failure> {
        clock.wait("an answer of the driver", |now| {
            self.step(now)?;
            Ok(pending.poll()?)
        })
    }
}

/// Ends the driver, which removes its directory.
impl Drop for Side {
    fn drop(&mut self) {
        self.client.close();
        self.agents.conductor.on_close(os::clock::now());
    }
}
