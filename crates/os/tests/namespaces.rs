//! Sockets in several networks. Tests that need more than the loopback interface create a network
//! namespace, so that no packet leaves this host.
//!
//! `unshare` (util-linux) creates the namespace, and `ip` (iproute2) its interfaces. Then the test
//! program starts itself again inside the namespace, to run the same test there.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)] // For the helper functions of the tests.
#![allow(clippy::disallowed_methods)] // Tests of the operating system may read its clock.
//!
//! They are a program of their own, because a child process briefly inherits the file locks of the
//! tests that run beside it.

use std::env;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::process::Command;
use std::time::{Duration, Instant};

use coracle_os::udp::{Calls, OsNetwork};
use runtime::network::{Network as _, Outgoing, Socket, SocketOptions};

/// Environment variable that is set inside the namespace.
const INSIDE: &str = "CORACLE_TEST_IN_NAMESPACE";
/// Commands that give the namespace a network on its loopback interface and one between `one` and
/// `two`, the ends of a veth pair.
const INTERFACES: &str = "ip link set lo up && ip addr add 10.77.0.1/24 dev lo \
    && ip link add one type veth peer name two && ip addr add fd00::1/64 dev one nodad \
    && ip link set one addrgenmode none && ip addr add fe80::7/64 dev one nodad \
    && ip link set one up && ip link set two up";
const OTHER_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const VETH_ADDRESS: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1);

/// Returns true inside the namespace: the test must then continue. Outside, runs the test in a new
/// namespace and returns false. Panics if this machine cannot create a namespace.
fn is_in_namespace(test: &str) -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    let unshare = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", script, "sh"]);
        command
    };
    let can_run = unshare(INTERFACES).status().is_ok_and(|status| status.success());
    assert!(can_run, "not run: `unshare` and `ip` cannot create a network namespace here");
    let mut command = unshare(&format!("{INTERFACES} && exec \"$@\""));
    command.arg(env::current_exe().unwrap()).args([test, "--exact", "--nocapture"]);
    let output = command.env(INSIDE, "1").output().unwrap();
    // A name that matches no test would succeed too.
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    false
}

fn open(network: &OsNetwork, ip: impl Into<IpAddr>) -> Box<dyn Socket> {
    network.bind(&SocketOptions::at((ip.into(), 0).into())).unwrap()
}

/// Sends from a connected socket, and returns the source address that the receiver sees. `None` if
/// nothing arrives within 2 s.
fn source_seen(sender: &mut dyn Socket, receiver: &mut dyn Socket) -> Option<SocketAddr> {
    assert_eq!(sender.send(&[Outgoing { to: None, datagrams: &[b"hello"] }]).unwrap(), 1);
    let end = Instant::now() + Duration::from_secs(2);
    let mut source = None;
    while source.is_none() && Instant::now() < end {
        receiver.receive(1, &mut |datagram| source = Some(datagram.source)).unwrap();
    }
    source
}

#[test]
fn a_new_peer_in_another_network_sees_an_address_of_that_network() {
    if !is_in_namespace("a_new_peer_in_another_network_sees_an_address_of_that_network") {
        return;
    }
    for calls in [Calls::Segmented, Calls::Plain] {
        let network = OsNetwork::with_calls(calls).unwrap();
        let mut first = open(&network, Ipv4Addr::LOCALHOST);
        let mut second = open(&network, OTHER_NETWORK);
        let options = SocketOptions {
            connect: Some(first.local_address()),
            ..SocketOptions::at((Ipv4Addr::UNSPECIFIED, 0).into())
        };
        let mut sender = network.bind(&options).unwrap();
        let port = sender.local_address().port();
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert_eq!(source_seen(sender.as_mut(), first.as_mut()), Some(loopback));
        sender.connect(second.local_address()).unwrap();
        let other = SocketAddr::from((OTHER_NETWORK, port));
        assert_eq!(source_seen(sender.as_mut(), second.as_mut()), Some(other));
        assert_eq!(sender.local_address(), other);
        // There is no route to this address: the socket keeps its previous peer.
        sender.connect(SocketAddr::from(([192, 0, 2, 1], 9))).unwrap_err();
        assert_eq!(source_seen(sender.as_mut(), second.as_mut()), Some(other));
        sender.connect(first.local_address()).unwrap();
        assert_eq!(source_seen(sender.as_mut(), first.as_mut()), Some(loopback));
    }
}

#[test]
fn a_socket_keeps_the_address_that_it_was_bound_to() {
    let network = OsNetwork::new().unwrap();
    let mut peers = [1, 2].map(|host| open(&network, Ipv4Addr::new(127, 0, 0, host)));
    let options = SocketOptions {
        connect: Some(peers[0].local_address()),
        ..SocketOptions::at((Ipv4Addr::new(127, 0, 0, 3), 0).into())
    };
    let mut sender = network.bind(&options).unwrap();
    let own = sender.local_address();
    for peer in &mut peers {
        sender.connect(peer.local_address()).unwrap();
        assert_eq!(source_seen(sender.as_mut(), peer.as_mut()), Some(own));
    }
}

#[test]
fn a_socket_gets_only_the_ipv6_groups_that_it_joined() {
    if !is_in_namespace("a_socket_gets_only_the_ipv6_groups_that_it_joined") {
        return;
    }
    let network = OsNetwork::new().unwrap();
    let groups = [1, 2].map(|last| Ipv6Addr::new(0xff12, 0, 0, 0, 0, 0, 77, last));
    let options = SocketOptions {
        interface: Some(VETH_ADDRESS.into()),
        reuse_address: true,
        ..SocketOptions::at((Ipv6Addr::UNSPECIFIED, 4_000).into())
    };
    let mut members = groups.map(|group| {
        network.bind(&SocketOptions { group: Some(group.into()), ..options.clone() }).unwrap()
    });
    let options = SocketOptions { connect: Some((groups[0], 4_000).into()), ..options };
    let mut sender =
        network.bind(&SocketOptions { local: (VETH_ADDRESS, 0).into(), ..options }).unwrap();
    let own = sender.local_address();
    assert_eq!(source_seen(sender.as_mut(), members[0].as_mut()), Some(own));
    // The first call may miss a datagram that has just arrived.
    for _ in 0..2 {
        assert_eq!(members[1].receive(1, &mut |_| ()).unwrap(), 0);
    }
}

#[test]
fn a_link_local_address_is_bound_with_the_number_of_its_interface() {
    if !is_in_namespace("a_link_local_address_is_bound_with_the_number_of_its_interface") {
        return;
    }
    let network = OsNetwork::new().unwrap();
    let list = network.interfaces().unwrap();
    let is_link_local =
        |address: IpAddr| matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let link_local = list
        .iter()
        .find(|interface| interface.name == "one" && is_link_local(interface.address))
        .unwrap();
    let IpAddr::V6(ip) = link_local.address else { panic!("{link_local:?}") };
    assert_eq!(ip.to_string(), "fe80::7");
    let at = SocketAddrV6::new(ip, 0, 0, network.scope_id("one")).into();
    let mut receiver = network.bind(&SocketOptions::at(at)).unwrap();
    let options =
        SocketOptions { connect: Some(receiver.local_address()), ..SocketOptions::at(at) };
    let mut sender = network.bind(&options).unwrap();
    let own = sender.local_address();
    for _ in 0..2 {
        assert_eq!(source_seen(sender.as_mut(), receiver.as_mut()), Some(own));
        sender.connect(receiver.local_address()).unwrap();
    }
}
