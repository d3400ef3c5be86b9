//! A client and a fake driver. They do nothing until the test calls [`Fixture::step`], or a method
//! that steps them, such as [`Fixture::wait`].

#![allow(missing_docs)] // The names of fields and methods are sufficient.
#![allow(clippy::new_without_default)] // `new` starts a simulated host or a driver.

use std::path::{Path, PathBuf};

use client::{
    Client, ClientError, Config, ExclusivePublication, Pending, Publication, Subscription,
};
use runtime::{Nanos, Now, Ports, Work};
use sim::world::World;
use wire::position::StreamId;
use wire::time::EpochNanos;

use crate::fake_driver::FakeDriver;

pub const CHANNEL: &str = "aeron:ipc";
pub const STREAM: StreamId = StreamId(10);

/// Simulated files, and clocks that the test sets.
pub struct SimulatedHost {
    pub world: World,
    pub ports: Ports,
    pub now: Now,
}

impl SimulatedHost {
    pub fn new() -> Self {
        let mut world = World::new(1);
        let host = world.add_host("here", &["10.0.0.1".parse().unwrap()]);
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let epoch = EpochNanos(1_700_000_000_000_000_000);
        let now = Now { mono: Nanos::from_secs(100), epoch };
        Self { world, ports, now }
    }

    /// The directory of the fake driver.
    pub fn directory() -> PathBuf {
        Path::new("/dev/shm/fake").to_path_buf()
    }

    pub fn config() -> Config {
        Config {
            directory: Self::directory(),
            driver_timeout: Nanos::from_secs(4),
            name: "tester".to_string(),
            ..Config::default()
        }
    }

    /// Advances both clocks by `span`, without a step of client or driver.
    pub fn pass_time(&mut self, span: Nanos) {
        self.now.mono = self.now.mono + span;
        self.now.epoch.0 += span.0;
    }
}

pub struct Fixture {
    pub host: SimulatedHost,
    pub driver: FakeDriver,
    pub client: Client,
}

impl Fixture {
    pub fn new() -> Self {
        let host = SimulatedHost::new();
        let driver = FakeDriver::launch(&host.ports, &SimulatedHost::directory(), host.now);
        let mut connecting = Client::connect(SimulatedHost::config(), &host.ports, host.now);
        let client = connecting.poll(host.now).unwrap().expect("the fake driver is running");
        Self { host, driver, client }
    }

    /// The client sends its commands, the driver responds, and the client receives the responses.
    pub fn step(&mut self) {
        let before = self.work().unwrap();
        self.driver.step(self.host.now);
        let after = self.work().unwrap();
        // The client's next deadline must lie in the future. Otherwise a thread that runs the
        // client would never sleep.
        assert!(before.and(after).next_deadline > self.host.now.mono);
    }

    /// Does one pass of the client, without the driver.
    pub fn work(&mut self) -> Result<Work, ClientError> {
        self.client.do_work(self.host.now)
    }

    /// Steps through a time span, 100 ms at a time.
    pub fn run_for(&mut self, span: Nanos) {
        let interval = Nanos::from_millis(100);
        let end = self.host.now.mono + span;
        while self.host.now.mono < end {
            self.host.pass_time(interval);
            self.step();
        }
    }

    /// Steps client and driver once, and returns the result of a request.
    ///
    /// # Panics
    /// If the driver has not answered the request, or has refused it.
    pub fn wait<T>(&mut self, mut pending: Pending<T>) -> T {
        self.step();
        pending.poll().unwrap().expect("the driver has answered")
    }

    pub fn publication(&mut self) -> Publication {
        let pending = self.client.add_publication(CHANNEL, STREAM);
        self.wait(pending)
    }

    pub fn exclusive_publication(&mut self) -> ExclusivePublication {
        let pending = self.client.add_exclusive_publication(CHANNEL, STREAM);
        self.wait(pending)
    }

    pub fn subscription(&mut self) -> Subscription {
        let pending = self.client.add_subscription(CHANNEL, STREAM);
        self.wait(pending)
    }

    /// Takes the commands that the driver has received since the last call.
    pub fn commands(&mut self) -> Vec<String> {
        std::mem::take(&mut self.driver.commands)
    }
}
