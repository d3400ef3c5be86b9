//! How the drivers of both sides find each other: by the names of drivers, by host names, and by
//! multicast without an interface.

use std::net::ToSocketAddrs as _;

use coracle::prelude::*;
use wire::counters::CounterTypeId;

use crate::coracle_side::{self, Publisher, Verifier};
use crate::driver_pair::{DriverOptions, DriverPair, other_side, start_coracle_driver, text};
use crate::members::Side::{self, Aeron, Coracle};
use crate::namespace::{self, DUAL_STACK_HOST, IPV6_HOST};
use crate::table::Interface::{DriverNames, HostNames, Multicast};
use crate::table::{AeronWithCoracle, CoracleWithAeron};
use crate::transport::{FRAGMENTED, port};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_learns_driver_names_from_aeron", &[(DriverNames, CoracleWithAeron)], |context| {
        driver_names(context, Coracle)
    }),
    test("aeron_learns_driver_names_from_coracle", &[(DriverNames, AeronWithCoracle)], |context| {
        driver_names(context, Aeron)
    }),
];

/// Tests that run in a network namespace of their own.
pub(crate) const NAMESPACE_TESTS: &[Test] = &[
    test("coracle_sends_multicast_to_aeron", &[(Multicast, CoracleWithAeron)], |context| {
        namespace::enter(context, || multicast(context, Coracle))
    })
    .needs(namespace::is_possible),
    test("aeron_sends_multicast_to_coracle", &[(Multicast, AeronWithCoracle)], |context| {
        namespace::enter(context, || multicast(context, Aeron))
    })
    .needs(namespace::is_possible),
    test("coracle_sends_to_host_names_of_aeron", &[(HostNames, CoracleWithAeron)], |context| {
        namespace::enter(context, || host_names(context, Coracle))
    })
    .needs(namespace::is_possible),
    test("aeron_sends_to_host_names_of_coracle", &[(HostNames, AeronWithCoracle)], |context| {
        namespace::enter(context, || host_names(context, Aeron))
    })
    .needs(namespace::is_possible),
];

const COUNT: u64 = 100;

/// Sends `COUNT` messages from one client to another. Each has a channel of its own.
fn exchange(sender: (&Client, &str), receiver: (&Client, &str)) -> Result<(), String> {
    let mut verifier = Verifier::add(receiver.0, receiver.1, FRAGMENTED)?;
    let mut publisher = Publisher::add(sender.0, sender.1, true)?;
    let sent = publisher.offer_all(FRAGMENTED, COUNT, || verifier.poll().map(drop));
    sent.and_then(|_| verifier.expect(COUNT)).map_err(|cause| format!("{}: {cause}", sender.1))
}

/// The sender's driver and a third one know only the address of the other side's driver, the hub.
/// The sender must learn both names from the hub, and sends to both.
fn driver_names(context: &TestContext, sender: Side) -> Result<String, String> {
    let hub_address = format!("127.0.0.1:{}", port());
    let options = |name: &str| -> DriverOptions {
        let mut options = vec![("aeron.driver.resolver.name", name.to_string())];
        if name == "hub" {
            options.push(("aeron.driver.resolver.interface", hub_address.clone()));
        } else {
            options.push(("aeron.driver.resolver.interface", format!("127.0.0.1:{}", port())));
            options.push(("aeron.driver.resolver.bootstrap.neighbor", hub_address.clone()));
        }
        options
    };
    let name_of = |side| if side == sender { "sender" } else { "hub" };
    let drivers = DriverPair::with_options(context, |side| options(name_of(side)))?;
    let third = start_coracle_driver(&context.work.join("third"), &options("third"))?;
    // Until the driver knows a name, it would ask the name service of the host.
    drivers.wait_for_counters(sender, (1, "the names of two drivers"), |counter| {
        counter.type_id == CounterTypeId::RESOLVER_CACHE_ENTRIES && counter.value >= 2
    })?;
    let sending = drivers.connect(sender)?;
    let hub = drivers.directory(other_side(sender));
    for (name, directory) in [("hub", hub), ("third", third.directory())] {
        let port = port();
        let [named, bound] =
            [name, "127.0.0.1"].map(|it| format!("aeron:udp?endpoint={it}:{port}"));
        exchange((&sending, &named), (&coracle_side::connect(directory)?, &bound))?;
    }
    Ok(format!("{COUNT} messages to each of two names, {}", drivers.close()?))
}

/// Uses each channel from the driver of one side to that of the other.
fn send_on(context: &TestContext, sender: Side, channels: &[String]) -> Result<String, String> {
    let drivers = DriverPair::start(context, 0.0)?;
    let (sending, receiving) = (drivers.connect(sender)?, drivers.connect(other_side(sender))?);
    for channel in channels {
        exchange((&sending, channel), (&receiving, channel))?;
    }
    Ok(format!("{COUNT} messages on each of {}, {}", channels.join(" and "), drivers.close()?))
}

/// The streams connect only if both drivers choose the same interface.
fn multicast(context: &TestContext, sender: Side) -> Result<String, String> {
    let groups = ["224.0.1.1", "[ff15::1]"];
    send_on(context, sender, &groups.map(|group| format!("aeron:udp?endpoint={group}:{}", port())))
}

/// The streams connect only if both drivers choose the same address of each name.
fn host_names(context: &TestContext, sender: Side) -> Result<String, String> {
    let addresses: Vec<_> = (DUAL_STACK_HOST, 0).to_socket_addrs().map_err(text)?.collect();
    // With another order, a driver that takes the first address would pass too.
    if !matches!(addresses[..], [first, second] if first.is_ipv6() && second.is_ipv4()) {
        return Err(format!("expected an IPv6 and then an IPv4 address: {addresses:?}"));
    }
    let hosts = [DUAL_STACK_HOST, IPV6_HOST];
    send_on(context, sender, &hosts.map(|host| format!("aeron:udp?endpoint={host}:{}", port())))
}
