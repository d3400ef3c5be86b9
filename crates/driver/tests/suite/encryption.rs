//! Plain publications between drivers with keys.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::common::*;
use fixtures::simulated::start_driver;
use runtime::Nanos;
use security::Authority;
use sim::World;
use wire::control::Request;

const DIRECTORY: &str = "/dev/shm/driver";

fn alice_and_bob() -> (World, [Client; 2]) {
    let ((mut world, hosts), mut authority) = (world(1, 2), Authority::generate());
    let clients = [(hosts[0], "client:alice"), (hosts[1], "client:bob")].map(|(host, name)| {
        world.mount(name, authority.issue(name.parse().unwrap(), 1 << 32).unwrap().to_text());
        let mut config = Config::small(DIRECTORY);
        config.encryption.key_file = Some(name.into());
        start_driver(&mut world, host, config);
        Client::connect(&mut world, host, DIRECTORY)
    });
    (world, clients)
}

#[test]
fn a_stream_flows_only_if_each_end_admits_the_key_of_the_other() {
    let unicast = "aeron:udp?endpoint=10.0.0.2:20000";
    let dynamic = "aeron:udp?control=10.0.0.1:20000|control-mode=dynamic";
    for (publisher, subscriber, flows) in [
        ("|peer=client:bob", "|peer=client", true),
        ("|peer=any", "|peer=operator,client:alice", true),
        ("|peer=client:carol", "|peer=any", false),
        ("|peer=any", "|peer=backup", false),
        ("", "|peer=any", false),
        ("|peer=any", "", false),
    ] {
        for channel in [unicast, dynamic] {
            let (mut world, [mut alice, mut bob]) = alice_and_bob();
            let publication = alice.add_publication(&mut world, &format!("{channel}{publisher}"));
            let subscription = bob.add_subscription(&mut world, &format!("{channel}{subscriber}"));
            bob.run(&mut world, Nanos::from_secs(2));
            let is_sent = publication.offer(&message(1, 5000)).is_ok();
            assert_eq!(is_sent, flows, "{channel} {publisher} {subscriber}");
            alice.run(&mut world, Nanos::from_millis(500));
            assert_eq!(bob.images(subscription).len(), usize::from(flows));
            if flows {
                let mut image = bob.only_image(subscription);
                image.poll();
                assert_eq!(image.messages, [message(1, 5000)]);
                assert!(image.seen.source.ends_with(" key=client:alice"));
            }
        }
    }
}

#[test]
fn multicast_and_invalid_peers_are_refused_with_the_reason() {
    let (mut world, [mut alice, _]) = alice_and_bob();
    for (channel, reason) in [
        ("aeron:udp?endpoint=239.0.0.1:20000", "multicast is not encrypted"),
        ("aeron:udp?endpoint=10.0.0.1:20000|peer=bob", "ROLE:NAME"),
    ] {
        for request in [
            Request::AddPublication { stream_id: STREAM, channel },
            Request::AddSubscription { stream_id: STREAM, channel },
        ] {
            let (_, events) = alice.call(&mut world, request);
            assert!(format!("{events:?}").contains(reason), "{events:?}");
        }
    }
}
