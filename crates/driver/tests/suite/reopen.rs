//! Subscriptions, publications and destinations that are closed and opened again at once.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::common::*;
use coracle_driver::config::AddressList;
use fixtures::simulated::start_driver;
use runtime::Nanos;
use runtime::network::SocketOptions;
use sim::{HostId, World};
use wire::control::{CorrelationId, ErrorCode, Request};
use wire::counters::{CounterTypeId, SystemCounter};
use wire::position::StreamId;

const DIRECTORY: &str = "/dev/shm/driver";

/// Two hosts, each with a driver and a client. `client` opens and closes streams on the first host,
/// and `peer` has the other end of these streams on the second host.
struct Hosts {
    world: World,
    hosts: Vec<HostId>,
    client: Client,
    peer: Client,
}

impl Hosts {
    fn new(seed: u64) -> Self {
        let (mut world, hosts) = world(seed, 2);
        for host in &hosts {
            start_driver(&mut world, *host, Config::small(DIRECTORY));
        }
        let client = Client::connect(&mut world, hosts[0], DIRECTORY);
        let peer = Client::connect(&mut world, hosts[1], DIRECTORY);
        Self { world, hosts, client, peer }
    }

    /// Runs the world for `span` with heartbeats of both clients. Returns the events that `client`
    /// received.
    fn run(&mut self, span: Nanos) -> Vec<ClientEvent> {
        let end = self.world.elapsed() + span;
        let mut events = Vec::new();
        while self.world.elapsed() < end {
            let step = (end - self.world.elapsed()).min(Nanos::from_millis(500));
            self.peer.keep_alive(&self.world);
            events.extend(self.client.run(&mut self.world, step));
        }
        self.peer.receive();
        events
    }

    /// Opens a subscription on each channel in turn, and closes the previous subscription at the
    /// same moment. The pauses in between become longer, so that the driver is in another state
    /// each time. Returns the registration id of the last subscription.
    fn reopen_subscriptions(&mut self, channels: &[&str], rounds: i32) -> i64 {
        let mut last: Option<i64> = None;
        for round in 0..rounds {
            for channel in channels {
                if let Some(id) = last {
                    let registration_id = CorrelationId(id);
                    self.client.send(Request::RemoveSubscription { registration_id });
                }
                let stream_id = StreamId(STREAM.0 + round % 2);
                let id = self.client.send(Request::AddSubscription { stream_id, channel });
                let events = self.run(Nanos::from_micros(i64::from(round) * 37));
                assert_no_errors(channel, &events);
                last = Some(id);
            }
        }
        let events = self.run(Nanos::from_millis(100));
        assert_no_errors("the last", &events);
        last.unwrap()
    }

    /// Opens a publication on each channel in turn, right after closing the previous publication.
    fn reopen_publications(&mut self, channels: &[&str], rounds: i32) {
        let mut last: Option<i64> = None;
        for _ in 0..rounds {
            for channel in channels {
                if let Some(id) = last {
                    let registration_id = CorrelationId(id);
                    let revoke = false;
                    self.client.send(Request::RemovePublication { registration_id, revoke });
                }
                let request = Request::AddExclusivePublication { stream_id: STREAM, channel };
                let (id, events) = self.client.call(&mut self.world, request);
                assert_no_errors(channel, &events);
                assert!(kinds(&events).contains(&"exclusive"), "{channel}: {events:?}");
                last = Some(id);
            }
        }
    }
}

fn assert_no_errors(channel: &str, events: &[ClientEvent]) {
    assert!(!kinds(events).contains(&"error"), "{channel}: {events:?}");
}

#[test]
fn a_subscription_can_be_reopened_with_any_address_and_options() {
    let same = ["aeron:udp?endpoint=10.0.0.1:20000"; 2];
    let others = [
        "aeron:udp?endpoint=10.0.0.1:20000",
        "aeron:udp?endpoint=10.0.0.1:20000|so-rcvbuf=256k",
        "aeron:udp?endpoint=10.0.0.1:20000|gtag=7",
        "aeron:udp?endpoint=0.0.0.0:20000",
        "aeron:udp?endpoint=10.0.0.1:20000|tags=1",
        "aeron:udp?endpoint=10.0.0.1:20000|tags=2",
        "aeron:udp?endpoint=10.0.0.1:20000|control=10.0.0.2:20001",
    ];
    let names = ["aeron:udp?endpoint=127.0.0.1:20000", "aeron:udp?endpoint=localhost:20000"];
    let groups = ["aeron:udp?endpoint=224.0.1.1:20000", "aeron:udp?endpoint=224.0.1.3:20000"];
    for (seed, channels) in [&same[..], &others, &names, &groups].into_iter().enumerate() {
        let mut hosts = Hosts::new(seed as u64);
        let subscription = hosts.reopen_subscriptions(channels, 20);
        let ready = |event: &&ClientEvent| matches!(event, ClientEvent::Subscription { .. });
        assert_eq!(hosts.client.seen.iter().filter(ready).count(), 20 * channels.len());
        let registration_id = CorrelationId(subscription);
        hosts.client.call(&mut hosts.world, Request::RemoveSubscription { registration_id });
        assert_eq!(hosts.client.labels(CounterTypeId::LOCAL_ADDRESS), [""; 0]);
        assert_eq!(hosts.client.system(SystemCounter::Errors), 0);
    }
}

#[test]
fn a_subscription_is_opened_again_while_its_image_drains_and_receives_all_that_follows() {
    let channels = [
        "aeron:udp?endpoint=10.0.0.1:20000",
        "aeron:udp?endpoint=10.0.0.1:20000|alias=again",
        "aeron:udp?endpoint=10.0.0.1:20000|so-rcvbuf=256k",
    ];
    for (seed, next) in channels.into_iter().enumerate() {
        let mut hosts = Hosts::new(seed as u64);
        let first = hosts.client.add_subscription(&mut hosts.world, channels[0]);
        let channel = "aeron:udp?endpoint=10.0.0.1:20000|term-length=64k";
        let publication = hosts.peer.add_publication(&mut hosts.world, channel);
        hosts.run(Nanos::from_secs(1));
        hosts.client.only_image(first);
        let registration_id = CorrelationId(first);
        hosts.client.send(Request::RemoveSubscription { registration_id });
        let (second, events) = hosts
            .client
            .call(&mut hosts.world, Request::AddSubscription { stream_id: STREAM, channel: next });
        assert_no_errors(next, &events);
        hosts.run(Nanos::from_millis(400));
        let mut image = hosts.client.only_image(second);
        for number in 0..50 {
            publication.must_offer(&mut hosts.peer, &mut hosts.world, &message(number, 900));
            hosts.run(Nanos::from_millis(2));
            image.poll();
        }
        hosts.run(Nanos::from_millis(100));
        image.poll();
        let expected: Vec<_> = (0..50).map(|number| message(number, 900)).collect();
        assert!(image.messages == expected, "{next}: {} of 50", image.messages.len());
    }
}

#[test]
fn a_publication_is_opened_again_at_its_control_port() {
    let dynamic = ["aeron:udp?control=10.0.0.1:20000|control-mode=dynamic|term-length=64k"; 2];
    let others = [
        dynamic[0],
        "aeron:udp?control=10.0.0.1:20000|control-mode=manual|term-length=64k",
        "aeron:udp?control=10.0.0.1:20000|endpoint=10.0.0.2:20001|term-length=64k",
        "aeron:udp?control=10.0.0.1:20000|endpoint=10.0.0.2:20002|term-length=64k",
        "aeron:udp?control=10.0.0.1:20000|endpoint=10.0.0.2:20002|so-sndbuf=256k|term-length=64k",
    ];
    for (seed, channels) in [&dynamic[..], &others].into_iter().enumerate() {
        let mut hosts = Hosts::new(seed as u64);
        hosts.reopen_publications(channels, 10);
        assert_eq!(hosts.client.system(SystemCounter::Errors), 0);
    }
}

#[test]
fn a_port_goes_from_a_publication_to_a_subscription_and_back() {
    let mut hosts = Hosts::new(5);
    let sending = "aeron:udp?control=10.0.0.1:20000|control-mode=dynamic|term-length=64k";
    let receiving = "aeron:udp?endpoint=10.0.0.1:20000";
    for _ in 0..5 {
        let publication = hosts.client.add_publication(&mut hosts.world, sending);
        let registration_id = CorrelationId(publication.ready.id);
        hosts.client.send(Request::RemovePublication { registration_id, revoke: false });
        let id = hosts.client.add_subscription(&mut hosts.world, receiving);
        let registration_id = CorrelationId(id);
        hosts.client.send(Request::RemoveSubscription { registration_id });
    }
    assert_eq!(hosts.client.system(SystemCounter::Errors), 0);
}

#[test]
fn a_destination_is_added_again_to_the_same_subscription_and_to_the_next() {
    let mut hosts = Hosts::new(6);
    let (manual, channel) = ("aeron:udp?control-mode=manual", "aeron:udp?endpoint=10.0.0.1:20000");
    for _ in 0..5 {
        let id = hosts.client.add_subscription(&mut hosts.world, manual);
        let registration_id = CorrelationId(id);
        hosts.client.send(Request::AddReceiveDestination { registration_id, channel });
        hosts.client.send(Request::RemoveReceiveDestination { registration_id, channel });
        hosts.client.send(Request::AddReceiveDestination { registration_id, channel });
        let events = hosts.run(Nanos::from_millis(100));
        assert_eq!(kinds(&events), ["success"; 3], "{events:?}");
        assert_eq!(hosts.client.labels(CounterTypeId::LOCAL_ADDRESS).len(), 1);
        hosts.client.send(Request::RemoveSubscription { registration_id });
    }
}

#[test]
fn a_destination_takes_the_port_of_a_subscription_whose_image_drains() {
    let mut hosts = Hosts::new(7);
    let (manual, channel) = ("aeron:udp?control-mode=manual", "aeron:udp?endpoint=10.0.0.1:20000");
    let publication =
        hosts.peer.add_publication(&mut hosts.world, &format!("{channel}|term-length=64k"));
    let mut last = None;
    for round in 0..3 {
        if let Some(id) = last {
            hosts.client.send(Request::RemoveSubscription { registration_id: CorrelationId(id) });
        }
        let id = hosts.client.add_subscription(&mut hosts.world, manual);
        let registration_id = CorrelationId(id);
        let request = Request::AddReceiveDestination { registration_id, channel };
        let (_, events) = hosts.client.call(&mut hosts.world, request);
        assert_eq!(kinds(&events).first(), Some(&"success"), "{round}: {events:?}");
        hosts.run(Nanos::from_millis(500));
        let mut image = hosts.client.only_image(id);
        publication.must_offer(&mut hosts.peer, &mut hosts.world, b"heard");
        hosts.run(Nanos::from_millis(50));
        image.poll();
        assert_eq!(image.messages, [b"heard"]);
        last = Some(id);
    }
}

#[test]
fn many_clients_open_and_close_one_port_at_once() {
    let mut hosts = Hosts::new(8);
    let connect = |hosts: &mut Hosts| Client::connect(&mut hosts.world, hosts.hosts[0], DIRECTORY);
    let mut clients: Vec<Client> = (0..20).map(|_| connect(&mut hosts)).collect();
    for round in 0..20 {
        for (number, client) in clients.iter_mut().enumerate() {
            let channel = format!("aeron:udp?endpoint=10.0.0.1:20000|alias={number}");
            let stream_id = StreamId(round);
            let id = client.send(Request::AddSubscription { stream_id, channel: &channel });
            client.send(Request::RemoveSubscription { registration_id: CorrelationId(id) });
        }
        let events = hosts.run(Nanos::from_millis(3));
        assert_no_errors("shared", &events);
    }
    let events = hosts.run(Nanos::from_secs(1));
    assert_no_errors("shared", &events);
    // The driver sends its answers to all clients, so `hosts.client` has received them too.
    let successes =
        hosts.client.seen.iter().filter(|event| matches!(event, ClientEvent::Success(_)));
    assert_eq!(successes.count(), 400);
}

#[test]
fn a_port_in_use_is_refused_at_once_and_the_error_names_its_user() {
    let mut hosts = Hosts::new(9);
    let other = hosts.world.spawn(hosts.hosts[0], |_| Vec::new());
    let ports = hosts.world.ports(other);
    let options = SocketOptions::at("10.0.0.1:20005".parse().unwrap());
    let _socket = ports.network.bind(&options).unwrap();
    let own = "aeron:udp?endpoint=10.0.0.1:20000|alias=own";
    hosts.client.add_subscription(&mut hosts.world, own);
    for (channel, parts) in [
        ("aeron:udp?endpoint=10.0.0.1:20005", ["10.0.0.1:20005", "outside of this driver"]),
        ("aeron:udp?endpoint=0.0.0.0:20000", ["0.0.0.0:20000", own]),
        ("aeron:udp?control=10.0.0.1:20000|control-mode=manual", ["10.0.0.1:20000", own]),
    ] {
        let request = match channel.contains("control") {
            true => Request::AddPublication { stream_id: STREAM, channel },
            false => Request::AddSubscription { stream_id: STREAM, channel },
        };
        let (_, events) = hosts.client.call(&mut hosts.world, request);
        let Some(ClientEvent::Error { code, text, .. }) = events.first() else {
            panic!("{events:?}")
        };
        assert_eq!(*code, ErrorCode::GENERIC);
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn a_reserved_port_can_be_bound_only_by_channels_of_the_driver() {
    let (mut world, hosts) = world(10, 1);
    let address = "10.0.0.1:20000".parse().unwrap();
    let mut config = Config::small(DIRECTORY);
    config.sockets.reserved_ports = AddressList(vec![address]);
    start_driver(&mut world, hosts[0], config);
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let other = world.spawn(hosts[0], |_| Vec::new());
    let network = world.ports(other).network;
    let is_free = || network.bind(&SocketOptions::at(address)).is_ok();
    client.run(&mut world, Nanos::from_millis(10));
    for _ in 0..3 {
        assert!(!is_free());
        let id = client.add_subscription(&mut world, "aeron:udp?endpoint=10.0.0.1:20000");
        assert!(!is_free());
        let registration_id = CorrelationId(id);
        client.call(&mut world, Request::RemoveSubscription { registration_id });
    }
    assert_eq!(client.system(SystemCounter::Errors), 0);
}

#[test]
fn a_channel_waits_once_for_a_reserved_port_that_another_process_still_holds() {
    for is_released in [true, false] {
        let (mut world, hosts) = world(10, 1);
        let address = "10.0.0.1:20000".parse().unwrap();
        let child = world.spawn(hosts[0], |_| Vec::new());
        let mut copy = Some(world.ports(child).network.bind(&SocketOptions::at(address)).unwrap());
        let mut config = Config::small(DIRECTORY);
        config.sockets.reserved_ports = AddressList(vec![address]);
        start_driver(&mut world, hosts[0], config);
        let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
        let channel = "aeron:udp?endpoint=10.0.0.1:20000";
        let subscribe = || Request::AddSubscription { stream_id: STREAM, channel };
        assert_no_errors("taken", &client.call(&mut world, subscribe()).1);
        copy.take_if(|_| is_released);
        if is_released {
            let events = client.run(&mut world, Nanos::from_millis(20));
            assert!(events.iter().any(|it| matches!(it, ClientEvent::Subscription { .. })));
        } else {
            client.run(&mut world, Nanos::from_secs(2));
            assert_eq!(client.system(SystemCounter::Errors), 1);
            client.call(&mut world, subscribe());
            assert_eq!(client.system(SystemCounter::Errors), 2);
        }
    }
}
