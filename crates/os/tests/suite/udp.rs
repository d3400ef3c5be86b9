//! Sockets on the loopback interface, at ports that the kernel chooses.
#![allow(clippy::unwrap_used)] // For the helper functions of the tests.
#![allow(clippy::disallowed_methods)] // Tests of the operating system may read its clock.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use coracle_os::udp::{Calls, OsNetwork};
use runtime::Nanos;
use runtime::network::{Network as _, Outgoing, Socket, SocketOptions};

const ALL_CALLS: [Calls; 3] = [Calls::Segmented, Calls::Batched, Calls::Plain];

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn open(network: &OsNetwork, at: SocketAddr) -> Box<dyn Socket> {
    network.bind(&SocketOptions::at(at)).unwrap()
}

/// Receives until `count` datagrams have arrived, for at most a second.
fn receive(network: &OsNetwork, socket: &mut dyn Socket, count: usize) -> Vec<Vec<u8>> {
    let mut received = Vec::new();
    let end = Instant::now() + Duration::from_secs(1);
    while received.len() < count && Instant::now() < end {
        let result = socket.receive(3, &mut |datagram| received.push(datagram.bytes.to_vec()));
        if result.unwrap() == 0 {
            network.wait(Nanos::from_millis(10));
        }
    }
    received
}

#[test]
fn batches_of_mixed_lengths_arrive_complete_and_in_order_with_all_system_calls() {
    for (sending, receiving) in
        ALL_CALLS.into_iter().flat_map(|sending| ALL_CALLS.map(|receiving| (sending, receiving)))
    {
        for at in [loopback(0), (Ipv6Addr::LOCALHOST, 0).into()] {
            let from = OsNetwork::with_calls(sending).unwrap();
            let to = OsNetwork::with_calls(receiving).unwrap();
            let (mut sender, mut receiver) = (open(&from, at), open(&to, at));
            let lengths = [32, 1_408, 1_408, 1_408, 700, 1_408, 1_408, 24, 24, 24, 9_000, 1];
            let sent: Vec<Vec<u8>> =
                (1_u8..).zip(lengths).map(|(number, length)| vec![number; length]).collect();
            let datagrams: Vec<&[u8]> = sent.iter().map(Vec::as_slice).collect();
            let destination = Some(receiver.local_address());
            let batch = [Outgoing { to: destination, datagrams: &datagrams }];
            assert_eq!(sender.send(&batch).unwrap(), sent.len());
            let received = receive(&to, receiver.as_mut(), sent.len());
            assert!(received == sent, "{sending:?} to {receiving:?} at {at}");
        }
    }
}

#[test]
fn one_batch_reaches_several_destinations() {
    let network = OsNetwork::new().unwrap();
    let mut sockets: Vec<_> = (0..3).map(|_| open(&network, loopback(0))).collect();
    let addresses: Vec<_> = sockets.iter().map(|socket| socket.local_address()).collect();
    let (one, two): (&[u8], &[u8]) = (b"one", b"two");
    let batch = [
        Outgoing { to: Some(addresses[1]), datagrams: &[one, one] },
        Outgoing { to: Some(addresses[2]), datagrams: &[] },
        Outgoing { to: Some(addresses[2]), datagrams: &[two] },
    ];
    assert_eq!(sockets[0].send(&batch).unwrap(), 3);
    assert_eq!(receive(&network, sockets[1].as_mut(), 2), [one, one]);
    // The datagram for the third socket names its sender.
    let mut source = None;
    while source.is_none() {
        let _ = sockets[2].receive(1, &mut |datagram| source = Some(datagram.source)).unwrap();
    }
    assert_eq!(source, Some(addresses[0]));
}

#[test]
fn many_datagrams_arrive_in_order() {
    for calls in ALL_CALLS {
        let network = OsNetwork::with_calls(calls).unwrap();
        let mut sender = open(&network, loopback(0));
        let mut receiver = open(&network, loopback(0));
        let sent: Vec<[u8; 4]> = (0..3_000_u32).map(u32::to_le_bytes).collect();
        let mut received = Vec::new();
        let mut accepted = 0;
        while accepted < sent.len() {
            let datagrams: Vec<&[u8]> =
                sent[accepted..].iter().take(200).map(<[u8; 4]>::as_slice).collect();
            let batch = [Outgoing { to: Some(receiver.local_address()), datagrams: &datagrams }];
            accepted += sender.send(&batch).unwrap();
            received.extend(receive(&network, receiver.as_mut(), accepted - received.len()));
        }
        assert!(received.iter().eq(sent.iter()), "{calls:?}: {} received", received.len());
    }
}

#[test]
fn icmp_errors_of_a_closed_peer_are_not_errors() {
    for calls in ALL_CALLS {
        let network = OsNetwork::with_calls(calls).unwrap();
        let closed_address = open(&network, loopback(0)).local_address();
        let options =
            SocketOptions { connect: Some(closed_address), ..SocketOptions::at(loopback(0)) };
        let mut sender = network.bind(&options).unwrap();
        for _ in 0..10 {
            let batch = [Outgoing { to: None, datagrams: &[b"hello"] }];
            // Instead of sending the datagram, the kernel may report the ICMP error of an earlier
            // one.
            assert!(sender.send(&batch).unwrap() <= 1);
            assert_eq!(sender.receive(10, &mut |_| panic!("no socket has sent")).unwrap(), 0);
        }
        let mut other = open(&network, loopback(0));
        sender.connect(other.local_address()).unwrap();
        let batch = [Outgoing { to: None, datagrams: &[b"hello"] }];
        assert_eq!(sender.send(&batch).unwrap(), 1);
        assert_eq!(receive(&network, other.as_mut(), 1), [b"hello"]);
    }
}

#[test]
fn an_unreachable_destination_does_not_stop_the_others() {
    for calls in ALL_CALLS {
        let network = OsNetwork::with_calls(calls).unwrap();
        let mut sender = open(&network, loopback(0));
        let mut receiver = open(&network, loopback(0));
        // There is no route from a socket on loopback to this address. The kernel returns an error
        // or drops the datagram.
        let unreachable_address = SocketAddr::from((Ipv4Addr::new(240, 0, 0, 1), 9));
        let batch = [
            Outgoing { to: Some(unreachable_address), datagrams: &[b"lost"] },
            Outgoing { to: Some(receiver.local_address()), datagrams: &[b"found"] },
        ];
        // Some errors end the call before it sends the other datagram.
        if sender.send(&batch).unwrap_or(0) < 2 {
            assert_eq!(sender.send(&batch[1..]).unwrap(), 1);
        }
        assert_eq!(receive(&network, receiver.as_mut(), 1), [b"found"]);
    }
}

#[test]
fn buffer_lengths_are_as_requested_in_usable_bytes() {
    let network = OsNetwork::new().unwrap();
    let options = SocketOptions {
        receive_buffer_length: 65_536,
        send_buffer_length: 32_768,
        ..SocketOptions::at(loopback(0))
    };
    let lengths = network.bind(&options).unwrap().buffer_lengths();
    assert_eq!((lengths.receive, lengths.send), (65_536, 32_768));
}

#[test]
fn a_receive_buffer_grows_for_a_burst_and_never_shrinks() {
    let network = OsNetwork::new().unwrap();
    let options = SocketOptions { receive_buffer_length: 4_096, ..SocketOptions::at(loopback(0)) };
    let mut receiver = network.bind(&options).unwrap();
    assert_eq!([128 << 10, 4_096].map(|it| receiver.grow_receive_buffer(it)), [128 << 10; 2]);
    let (mut sender, to) = (network.bind(&options).unwrap(), Some(receiver.local_address()));
    for _ in 0..50 {
        sender.send(&[Outgoing { to, datagrams: &[&[7; 1_000]] }]).unwrap();
    }
    assert_eq!(receive(&network, receiver.as_mut(), 50).len(), 50);
}

#[test]
fn default_buffer_lengths_are_those_of_the_kernel() {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None).unwrap();
    let lengths = OsNetwork::new().unwrap().default_buffer_lengths().unwrap();
    assert_eq!(lengths.receive, socket.recv_buffer_size().unwrap());
    assert_eq!(lengths.send, socket.send_buffer_size().unwrap());
}

#[test]
fn a_multicast_group_reaches_only_its_members() {
    let network = OsNetwork::new().unwrap();
    let group: IpAddr = Ipv4Addr::new(239, 255, 77, 1).into();
    let other: IpAddr = Ipv4Addr::new(239, 255, 77, 2).into();
    let port = open(&network, loopback(0)).local_address().port();
    let member_of = |group| SocketOptions {
        group: Some(group),
        interface: Some(Ipv4Addr::LOCALHOST.into()),
        reuse_address: true,
        ..SocketOptions::at((Ipv4Addr::UNSPECIFIED, port).into())
    };
    let mut members = [group, group, other].map(|ip| network.bind(&member_of(ip)).unwrap());
    let options = SocketOptions {
        interface: Some(Ipv4Addr::LOCALHOST.into()),
        ttl: Some(0),
        ..SocketOptions::at((Ipv4Addr::UNSPECIFIED, 0).into())
    };
    let mut sender = network.bind(&options).unwrap();
    let batch = [Outgoing { to: Some((group, port).into()), datagrams: &[b"all"] }];
    assert_eq!(sender.send(&batch).unwrap(), 1);
    assert_eq!(receive(&network, members[0].as_mut(), 1), [b"all"]);
    assert_eq!(receive(&network, members[1].as_mut(), 1), [b"all"]);
    assert_eq!(members[2].receive(1, &mut |_| ()).unwrap(), 0);
}

#[test]
fn a_wait_ends_with_a_datagram_or_after_its_span() {
    let network = OsNetwork::new().unwrap();
    let mut sender = open(&network, loopback(0));
    let receiver = open(&network, loopback(0));
    let begin = Instant::now();
    network.wait(Nanos::from_millis(20));
    assert!(begin.elapsed() >= Duration::from_millis(20));
    let batch = [Outgoing { to: Some(receiver.local_address()), datagrams: &[b"wake"] }];
    assert_eq!(sender.send(&batch).unwrap(), 1);
    network.wait(Nanos::from_secs(60));
    assert!(begin.elapsed() < Duration::from_secs(30));
}
