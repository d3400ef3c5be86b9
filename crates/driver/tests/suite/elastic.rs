//! Elastic logs have memory only for the data in flight (docs/clients/client-streams.md).

#![allow(clippy::unwrap_used)] // Helpers of tests may fail like tests.

use crate::common::{Config, STREAM, message};
use client::{FragmentAssembler, OfferError, Pending};
use fixtures::simulated::{client_config, connect_in_new_process, start_driver};
use runtime::Nanos;
use sim::{HostId, World};
use wire::counters::SystemCounter;

const DIRECTORY: &str = "/dev/shm/driver";
const CHANNEL: &str = "aeron:udp?endpoint=10.0.0.2:4000|term-length=4m|elastic=true";
/// Length of the three terms of a log.
const LOG_LENGTH: u64 = 12 << 20;

/// A publisher's host and a subscriber's host, each with a driver and a client.
struct Hosts {
    world: World,
    ids: Vec<HostId>,
    clients: Vec<client::Client>,
}

impl Hosts {
    fn new() -> Self {
        let (mut world, ids) = crate::common::world(3, 2);
        let mut start = |&host| {
            world.memory_faults(host).set_space(256 << 20);
            start_driver(&mut world, host, Config::small(DIRECTORY));
            connect_in_new_process(&mut world, host, client_config(DIRECTORY)).1
        };
        let clients = ids.iter().map(&mut start).collect();
        Self { world, ids, clients }
    }

    fn run(&mut self, span: Nanos) {
        let end = self.world.elapsed() + span;
        while self.world.elapsed() < end {
            for (client, &host) in self.clients.iter_mut().zip(&self.ids) {
                let _ = client.do_work(self.world.now(host)).unwrap();
                self.world.wake(host);
            }
            self.world.run_for(span.min(Nanos::from_millis(100)));
        }
    }

    fn wait<T>(&mut self, mut pending: Pending<T>) -> T {
        self.run(Nanos::from_millis(500));
        pending.poll().unwrap().unwrap()
    }

    fn used(&self) -> [u64; 2] {
        [0, 1].map(|index| self.world.memory_faults(self.ids[index]).used())
    }

    /// By how many bytes the use of each host has grown.
    fn growth(&self, before: [u64; 2]) -> [u64; 2] {
        let now = self.used();
        [0, 1].map(|index| now[index].saturating_sub(before[index]))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for &host in self.ids.iter().filter(|_| !std::thread::panicking()) {
            assert_eq!(self.world.memory_faults(host).unreserved_pages(), 0);
        }
    }
}

struct Stream {
    hosts: Hosts,
    publication: client::Publication,
    subscription: client::Subscription,
    assembler: FragmentAssembler,
    sent: u64,
    received: u64,
    /// What the hosts used before the stream.
    before: [u64; 2],
}

impl Stream {
    fn new(channel: &str) -> Self {
        let mut hosts = Hosts::new();
        let before = hosts.used();
        let subscription = hosts.wait(hosts.clients[1].handle().add_subscription(channel, STREAM));
        let publication = hosts.wait(hosts.clients[0].handle().add_publication(channel, STREAM));
        let assembler = FragmentAssembler::default();
        Self { hosts, publication, subscription, assembler, sent: 0, received: 0, before }
    }

    fn offer(&mut self, length: usize) -> Result<(), OfferError> {
        self.publication.offer(&message(self.sent, length))?;
        self.sent += 1;
        Ok(())
    }

    fn poll(&mut self, length: usize) {
        let received = &mut self.received;
        self.subscription.poll(usize::MAX, |fragment| {
            self.assembler.on_fragment(fragment, |whole| {
                assert!(whole.payload() == message(*received, length), "message {received}");
                *received += 1;
            });
        });
    }

    /// Carries `count` messages, at most one in each `pause`. Returns the greatest growth.
    fn carry(&mut self, count: u64, length: usize, pause: Nanos) -> u64 {
        let (end, mut peak) = (self.sent + count, 0);
        let deadline = self.hosts.world.elapsed() + Nanos::from_secs(60);
        while self.received < end {
            assert!(self.hosts.world.elapsed() < deadline, "stalled at {}", self.received);
            if self.sent < end {
                let _ = self.offer(length);
            }
            self.hosts.run(pause);
            self.poll(length);
            peak = self.hosts.growth(self.before).into_iter().fold(peak, u64::max);
        }
        peak
    }
}

#[test]
fn a_slow_stream_goes_round_its_log_in_a_few_pages() {
    let peak = Stream::new(CHANNEL).carry(2_000, 8_000, Nanos::from_millis(5));
    assert!(peak < 256 << 10, "{peak}");
}

#[test]
fn the_longest_messages_pass_and_their_pages_are_given_back() {
    let mut stream = Stream::new(CHANNEL);
    stream.carry(30, 512 << 10, Nanos::from_millis(20));
    stream.hosts.run(Nanos::from_secs(3));
    let growth = stream.hosts.growth(stream.before);
    assert!(growth.iter().all(|&bytes| bytes < 256 << 10), "{growth:?}");
}

#[test]
fn a_fast_stream_keeps_its_pages_until_it_is_slow() {
    let mut stream = Stream::new(CHANNEL);
    for _ in 0..2 {
        let peak = stream.carry(2_500, 8_000, Nanos::from_micros(200));
        assert!(peak >= LOG_LENGTH, "{peak}");
        stream.carry(30, 8_000, Nanos::from_millis(100));
        let growth = stream.hosts.growth(stream.before);
        assert!(growth.iter().all(|&bytes| bytes < 256 << 10), "{growth:?}");
    }
}

#[test]
fn a_stream_waits_while_either_host_has_no_pages_and_loses_nothing() {
    for full in 0..2 {
        let mut stream = Stream::new(CHANNEL);
        let memory = stream.hosts.world.memory_faults(stream.hosts.ids[full]);
        memory.set_space(memory.used());
        for _ in 0..1_500 {
            let _ = stream.offer(8_000);
            stream.hosts.run(Nanos::from_millis(1));
            stream.poll(8_000);
        }
        assert_eq!((stream.offer(8_000), stream.received), (Err(OfferError::BackPressured), 0));
        stream.hosts.world.memory_faults(stream.hosts.ids[full]).repair();
        stream.carry(100, 8_000, Nanos::from_millis(1));
    }
}

#[test]
fn the_driver_reserves_for_a_publisher_that_does_not() {
    let mut hosts = Hosts::new();
    let mut subscription = hosts.wait(hosts.clients[1].handle().add_subscription(CHANNEL, STREAM));
    let mut foreign = crate::common::Client::connect(&mut hosts.world, hosts.ids[0], DIRECTORY);
    let before = hosts.used();
    let publication = foreign.add_publication(&mut hosts.world, CHANNEL);
    let mut fragments = 0;
    for number in 0..2_000 {
        publication.must_offer(&mut foreign, &mut hosts.world, &message(number, 8_000));
        foreign.keep_alive(&hosts.world);
        hosts.run(Nanos::from_millis(1));
        fragments += subscription.poll(usize::MAX, |_| {});
        assert!(hosts.growth(before)[0] < LOG_LENGTH / 2);
    }
    hosts.run(Nanos::from_millis(10));
    while let count @ 1.. = subscription.poll(usize::MAX, |_| {}) {
        fragments += count;
    }
    assert_eq!(fragments, 2_000 * 8_000_usize.div_ceil(1_376));
}

#[test]
fn the_first_offer_of_such_a_publisher_does_not_wait_for_a_background_job() {
    for carried in [0, 100] {
        let mut stream = Stream::new(CHANNEL);
        stream.carry(carried, 8_000, Nanos::from_millis(1));
        let Hosts { world, ids, .. } = &mut stream.hosts;
        let mut foreign = crate::common::Client::connect(world, ids[0], DIRECTORY);
        world.set_background_delay(Nanos::from_secs(1), Nanos::from_secs(1));
        let publication = foreign.add_publication(world, CHANNEL);
        publication.offer(&message(carried, 512 << 10)).unwrap();
        for _ in 0..50 {
            stream.hosts.run(Nanos::from_millis(1));
            stream.poll(512 << 10);
        }
        assert_eq!(stream.received, carried + 1);
    }
}

#[test]
fn a_silent_stream_of_a_client_sends_little_and_wakes_at_once() {
    let mut stream = Stream::new(&format!("{CHANNEL}|greet=5"));
    stream.carry(1, 100, Nanos::from_millis(1));
    stream.hosts.run(Nanos::from_secs(5));
    let observer =
        crate::common::Client::connect(&mut stream.hosts.world, stream.hosts.ids[0], DIRECTORY);
    let before = observer.system(SystemCounter::HeartbeatsSent);
    stream.hosts.run(Nanos::from_secs(30));
    let heartbeats = observer.system(SystemCounter::HeartbeatsSent) - before;
    assert!((19..=27).contains(&heartbeats), "{heartbeats}");
    stream.offer(100).unwrap();
    (0..2).for_each(|_| stream.hosts.run(Nanos::from_micros(100)));
    stream.poll(100);
    assert_eq!(stream.received, 2);
}
