//! Publications with several destinations, subscriptions with several sources, tags, session ids
//! and response channels.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use std::net::IpAddr;

use crate::common::*;
use fixtures::simulated::start_driver;
use runtime::Nanos;
use sim::{HostId, ProcessId, World};
use wire::control::{CorrelationId, ErrorCode, Request};
use wire::counters::{CounterTypeId, SystemCounter};
use wire::position::StreamId;

const DIRECTORY: &str = "/dev/shm/driver";

/// Several hosts, each with a driver and a client. The hosts have the addresses 10.0.0.1, 10.0.0.2
/// and so on, and the indices 0, 1 and so on.
struct Group {
    world: World,
    hosts: Vec<HostId>,
    drivers: Vec<ProcessId>,
    clients: Vec<Client>,
}

impl Group {
    fn new(count: u8) -> Self {
        let (mut world, hosts) = world(21, count);
        let (mut drivers, mut clients) = (Vec::new(), Vec::new());
        for host in &hosts {
            drivers.push(start_driver(&mut world, *host, Config::small(DIRECTORY)));
            clients.push(Client::connect(&mut world, *host, DIRECTORY));
        }
        Self { world, hosts, drivers, clients }
    }

    /// Runs the world for `span` with heartbeats of all clients.
    fn run(&mut self, span: Nanos) {
        let end = self.world.elapsed() + span;
        while self.world.elapsed() < end {
            let step = (end - self.world.elapsed()).min(Nanos::from_millis(500));
            for client in &mut self.clients {
                client.keep_alive(&self.world);
            }
            self.clients[0].run(&mut self.world, step);
        }
        for client in &mut self.clients {
            client.receive();
        }
    }

    fn subscribe(&mut self, host_index: usize, channel: &str) -> i64 {
        self.clients[host_index].add_subscription(&mut self.world, channel)
    }

    fn publish(&mut self, host_index: usize, channel: &str) -> Publication {
        self.clients[host_index].add_publication(&mut self.world, channel)
    }

    /// Sends a command that must succeed, and returns its correlation id.
    fn succeed(&mut self, host_index: usize, request: Request<'_>) -> i64 {
        let (id, events) = self.clients[host_index].call(&mut self.world, request);
        assert_eq!(events.first(), Some(&ClientEvent::Success(id)), "{events:?}");
        id
    }

    fn image(&self, host_index: usize, subscription: i64) -> Image {
        self.clients[host_index].only_image(subscription)
    }

    /// Offers a message of the first client, and runs the world until it is accepted.
    fn offer(&mut self, publication: &Publication, message: &[u8]) -> i64 {
        publication.must_offer(&mut self.clients[0], &mut self.world, message)
    }
}

#[test]
fn dynamic_destinations_are_added_and_removed_with_their_receivers() {
    let mut group = Group::new(3);
    let channel = "aeron:udp?control=10.0.0.1:20000|control-mode=dynamic|term-length=64k";
    let publication = group.publish(0, channel);
    let channel_at =
        |host: u8| format!("aeron:udp?endpoint=10.0.0.{host}:20001|control=10.0.0.1:20000");
    let (one, two) = (group.subscribe(1, &channel_at(2)), group.subscribe(2, &channel_at(3)));
    group.run(Nanos::from_secs(2));
    assert_eq!(group.clients[0].values(CounterTypeId::MDC_DESTINATIONS), [2]);
    group.offer(&publication, b"to both");
    group.run(Nanos::from_millis(200));
    for (host, subscription) in [(1, one), (2, two)] {
        let mut image = group.image(host, subscription);
        image.poll();
        assert_eq!(image.messages, [b"to both"]);
    }
    let host = group.hosts[2];
    group.world.partition(&[host]);
    // A destination is removed when its receiver has been silent for 5 s.
    group.run(Nanos::from_secs(7));
    assert_eq!(group.clients[0].values(CounterTypeId::MDC_DESTINATIONS), [1]);
}

#[test]
fn manual_destinations_are_added_and_removed_by_command() {
    let mut group = Group::new(3);
    let publication = group.publish(0, "aeron:udp?control-mode=manual|term-length=64k");
    let registration_id = CorrelationId(publication.ready.id);
    let channels = ["aeron:udp?endpoint=10.0.0.2:20001", "aeron:udp?endpoint=10.0.0.3:20001"];
    let (one, two) = (group.subscribe(1, channels[0]), group.subscribe(2, channels[1]));
    let destinations = channels
        .map(|channel| group.succeed(0, Request::AddDestination { registration_id, channel }));
    group.run(Nanos::from_secs(1));
    group.offer(&publication, b"first");
    group.run(Nanos::from_millis(100));
    let request = Request::RemoveDestination { registration_id, channel: channels[0] };
    group.succeed(0, request);
    group.offer(&publication, b"second");
    group.run(Nanos::from_millis(100));
    let (mut first_image, mut second_image) = (group.image(1, one), group.image(2, two));
    first_image.poll();
    second_image.poll();
    assert_eq!(first_image.messages, [b"first".to_vec()]);
    assert_eq!(second_image.messages, [b"first".to_vec(), b"second".to_vec()]);
    let destination = CorrelationId(destinations[1]);
    group.succeed(0, Request::RemoveDestinationById { registration_id, destination });
    assert_eq!(group.clients[0].values(CounterTypeId::MDC_DESTINATIONS), [0]);
    let wrong = [
        "aeron:ipc",
        "aeron:udp?endpoint=10.0.0.2:0",
        "aeron:udp?endpoint=10.0.0.2:1|mtu=1408",
        "aeron-spy:aeron:udp?endpoint=10.0.0.2:1",
    ];
    for channel in wrong {
        let request = Request::AddDestination { registration_id, channel };
        let (_, events) = group.clients[0].call(&mut group.world, request);
        let is_refused = |events: &[ClientEvent]| {
            matches!(events, [ClientEvent::Error { code: ErrorCode::INVALID_CHANNEL, .. }])
        };
        assert!(is_refused(&events), "{channel}: {events:?}");
    }
    // Programs for Aeron look for these words.
    let has_text = |event: &ClientEvent| match event {
        ClientEvent::Error { text, .. } => text.contains("spies are invalid"),
        _ => false,
    };
    assert!(group.clients[0].seen.iter().any(has_text));
}

#[test]
fn a_destination_that_is_added_to_a_publication_without_receivers_gets_a_setup_at_once() {
    let mut group = Group::new(2);
    let channel = "aeron:udp?endpoint=10.0.0.2:20001";
    let subscription = group.subscribe(1, channel);
    let publication = group.publish(0, "aeron:udp?control-mode=manual|term-length=64k");
    // The first setups are sent every 20 ms. They reach no receiver, because there is no
    // destination yet.
    group.run(Nanos::from_millis(21));
    let registration_id = CorrelationId(publication.ready.id);
    group.succeed(0, Request::AddDestination { registration_id, channel });
    group.run(Nanos::from_millis(5));
    assert_eq!(group.clients[1].images(subscription).len(), 1);
}

#[test]
fn the_slowest_receiver_of_a_group_limits_the_publisher_until_it_times_out() {
    let mut group = Group::new(3);
    // The publication needs two receivers. A receiver that is silent for 2 s does not count.
    let channel =
        "aeron:udp?control=10.0.0.1:20000|control-mode=dynamic|fc=min,g:/2,t:2s|term-length=64k";
    let publication = group.publish(0, channel);
    let channel_at =
        |host: u8| format!("aeron:udp?endpoint=10.0.0.{host}:20001|control=10.0.0.1:20000");
    let fast = group.subscribe(1, &channel_at(2));
    group.run(Nanos::from_secs(2));
    assert!(!publication.log.is_connected(), "two receivers are required");
    let slow = group.subscribe(2, &channel_at(3));
    group.run(Nanos::from_secs(2));
    assert_eq!(group.clients[0].values(CounterTypeId::FLOW_CONTROL_RECEIVERS), [2]);
    let (mut fast_image, _slow_image) = (group.image(1, fast), group.image(2, slow));
    for number in 0..200 {
        let _refused_sometimes = publication.offer(&message(number, 1000));
        fast_image.poll();
        group.run(Nanos::from_millis(2));
    }
    // The receiver window is half a term.
    assert!(fast_image.position.get() <= 32 * 1024, "the slow receiver holds back the publisher");
    let host = group.hosts[2];
    group.world.partition(&[host]);
    group.run(Nanos::from_secs(4));
    assert!(!publication.log.is_connected(), "one receiver is not enough");
    assert_eq!(group.clients[0].values(CounterTypeId::FLOW_CONTROL_RECEIVERS), [1]);
}

#[test]
fn a_receiver_gets_what_it_lost_although_a_faster_one_has_drawn_the_sender_beyond_its_window() {
    let mut group = Group::new(3);
    let control = "control=10.0.0.1:20000";
    let channel = format!("aeron:udp?{control}|control-mode=dynamic|fc=max|term-length=64k");
    let publication = group.publish(0, &channel);
    let fast = group.subscribe(1, &format!("aeron:udp?endpoint=10.0.0.2:20001|{control}"));
    let late = group.subscribe(2, &format!("aeron:udp?endpoint=10.0.0.3:20001|{control}"));
    group.run(Nanos::from_secs(2));
    let (mut fast, mut late) = (group.image(1, fast), group.image(2, late));
    group.world.cut(group.hosts[0], group.hosts[2]);
    for number in 0..36 {
        publication.offer(&message(number, 992)).unwrap();
        group.run(Nanos::from_millis(5));
        fast.poll();
    }
    group.world.restore_links();
    for _ in 0..20 {
        group.run(Nanos::from_millis(50));
        late.poll();
    }
    assert_eq!(late.messages.len(), 36);
}

/// The conductor updates all publications once a second, which must not be necessary here.
#[test]
fn an_idle_publication_is_disconnected_at_once_when_it_has_too_few_receivers() {
    let mut group = Group::new(3);
    let control = "control=10.0.0.1:20000";
    let channel = format!("aeron:udp?{control}|control-mode=dynamic|fc=min,g:/2,t:1500ms");
    let publication = group.publish(0, &channel);
    group.subscribe(1, &format!("aeron:udp?endpoint=10.0.0.2:20001|{control}"));
    group.subscribe(2, &format!("aeron:udp?endpoint=10.0.0.3:20001|{control}"));
    group.run(Nanos::from_secs(2));
    assert!(publication.log.is_connected());
    let host = group.hosts[2];
    group.world.partition(&[host]);
    while group.clients[0].values(CounterTypeId::FLOW_CONTROL_RECEIVERS) == [2] {
        group.run(Nanos::from_millis(1));
    }
    group.run(Nanos::from_millis(5));
    assert!(!publication.log.is_connected());
}

#[test]
fn a_subscription_with_several_transports_sees_one_image() {
    let mut group = Group::new(2);
    let subscription = group.subscribe(1, "aeron:udp?control-mode=manual");
    let registration_id = CorrelationId(subscription);
    let channels = ["aeron:udp?endpoint=10.0.0.2:20001", "aeron:udp?endpoint=10.0.0.2:20002"];
    for channel in channels {
        group.succeed(1, Request::AddReceiveDestination { registration_id, channel });
    }
    assert_eq!(group.clients[1].values(CounterTypeId::LOCAL_ADDRESS).len(), 2);
    let publication = group.publish(0, "aeron:udp?control-mode=manual|term-length=64k");
    let publication_id = CorrelationId(publication.ready.id);
    for channel in channels {
        group.succeed(0, Request::AddDestination { registration_id: publication_id, channel });
    }
    group.run(Nanos::from_secs(1));
    let mut image = group.image(1, subscription);
    for number in 0..100 {
        group.offer(&publication, &message(number, 900));
        // Flow control stops the publisher unless the subscriber reads.
        group.run(Nanos::from_millis(1));
        image.poll();
    }
    group.run(Nanos::from_millis(500));
    image.poll();
    assert_eq!(image.messages.len(), 100);
    assert_eq!(image.log.active_transport_count(), 2);
    let channel = "aeron:udp?alias=first|endpoint=10.0.0.2:20001";
    group.succeed(1, Request::RemoveReceiveDestination { registration_id, channel });
    group.offer(&publication, b"over the other");
    group.run(Nanos::from_millis(500));
    image.poll();
    assert_eq!(image.messages.last().unwrap(), b"over the other");
    assert_eq!(image.log.active_transport_count(), 1);
}

#[test]
fn an_image_does_not_end_while_a_destination_may_still_bring_its_stream() {
    let mut group = Group::new(2);
    let subscription = group.subscribe(1, "aeron:udp?control-mode=manual");
    let registration_id = CorrelationId(subscription);
    let channels = ["aeron:udp?endpoint=10.0.0.2:20001", "aeron:udp?endpoint=10.0.0.2:20002"];
    for channel in channels {
        group.succeed(1, Request::AddReceiveDestination { registration_id, channel });
    }
    let publication = group.publish(0, &format!("{}|term-length=64k", channels[0]));
    group.run(Nanos::from_secs(1));
    assert_eq!(group.clients[1].images(subscription).len(), 1);
    let publication_id = CorrelationId(publication.ready.id);
    group.succeed(0, Request::RemovePublication { registration_id: publication_id, revoke: false });
    // The publication lingers for 5 s, in which it signals its end.
    group.run(Nanos::from_secs(4));
    let has_ended =
        |group: &Group| group.clients[1].seen.iter().any(|event| event.kind() == "no image");
    assert!(!has_ended(&group));
    let channel = channels[1];
    group.succeed(1, Request::RemoveReceiveDestination { registration_id, channel });
    group.run(Nanos::from_secs(4));
    assert!(has_ended(&group));
}

#[test]
fn the_socket_of_a_destination_has_the_buffer_length_of_its_subscription() {
    let mut group = Group::new(2);
    let subscription =
        group.subscribe(1, "aeron:udp?control-mode=manual|so-rcvbuf=512k|rcv-wnd=256k");
    let registration_id = CorrelationId(subscription);
    let channel = "aeron:udp?endpoint=10.0.0.2:20001";
    group.succeed(1, Request::AddReceiveDestination { registration_id, channel });
    let publication = group.publish(0, &format!("{channel}|term-length=512k"));
    group.run(Nanos::from_secs(1));
    // While the driver is paused, 206 KiB wait in its socket. A socket with the default buffer
    // length has room for only 128 KiB.
    group.world.pause(group.drivers[1], Nanos::from_millis(50));
    for number in 0..200 {
        publication.offer(&message(number, 1000)).unwrap();
    }
    group.run(Nanos::from_millis(500));
    let mut image = group.image(1, subscription);
    image.poll();
    assert_eq!(image.messages.len(), 200);
    assert_eq!(group.clients[1].system(SystemCounter::NaksSent), 0);
}

#[test]
fn a_subscription_may_have_local_destinations() {
    let mut group = Group::new(1);
    let subscription = group.subscribe(0, "aeron:udp?control-mode=manual");
    let registration_id = CorrelationId(subscription);
    let _publication = group.publish(0, IPC);
    let channel = "aeron:ipc";
    let add = Request::AddReceiveDestination { registration_id, channel };
    let (_, events) = group.clients[0].call(&mut group.world, add);
    assert_eq!(kinds(&events), ["success", "image"]);
    let remove = Request::RemoveReceiveDestination { registration_id, channel };
    let (_, events) = group.clients[0].call(&mut group.world, remove);
    assert_eq!(kinds(&events), ["success", "no image"]);
}

#[test]
fn a_local_destination_selects_publications_by_its_own_session_and_tag() {
    let mut group = Group::new(1);
    let subscription = group.subscribe(0, "aeron:udp?control-mode=manual");
    let registration_id = CorrelationId(subscription);
    for channel in ["aeron:ipc?session-id=1", "aeron:ipc?session-id=2"] {
        group.clients[0].add_exclusive(&mut group.world, channel);
    }
    group.publish(0, "aeron:udp?endpoint=10.0.0.1:20001|tags=5|session-id=3");
    for channel in ["aeron:ipc?session-id=2|mtu=4096", "aeron-spy:aeron:udp?tags=5"] {
        group.succeed(0, Request::AddReceiveDestination { registration_id, channel });
    }
    let images = group.clients[0].images(subscription);
    assert_eq!(images.iter().map(|image| image.session).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_local_destination_may_be_untethered_and_never_rejoin() {
    let mut group = Group::new(1);
    let fast = group.subscribe(0, "aeron:ipc");
    let slow = group.subscribe(0, "aeron:udp?control-mode=manual");
    let (registration_id, channel) = (CorrelationId(slow), "aeron:ipc?tether=false|rejoin=false");
    group.succeed(0, Request::AddReceiveDestination { registration_id, channel });
    let timeouts = "untethered-window-limit-timeout=1s|untethered-resting-timeout=1s";
    let publication = group.publish(0, &format!("{IPC}|{timeouts}"));
    let mut image = group.image(0, fast);
    for number in 0..100 {
        while publication.offer(&message(number, 1000)).is_ok() {}
        image.poll();
        group.run(Nanos::from_millis(100));
    }
    let gone = ClientEvent::NoImage { image: publication.ready.id, subscription: slow };
    assert!(group.clients[0].seen.contains(&gone));
    assert_eq!(group.clients[0].images(slow).len(), 1);
}

#[test]
fn removing_a_udp_destination_that_a_subscription_does_not_have_succeeds() {
    let mut group = Group::new(1);
    let registration_id = CorrelationId(group.subscribe(0, "aeron:udp?control-mode=manual"));
    let channel = "aeron:udp?endpoint=10.0.0.1:20001";
    group.succeed(0, Request::RemoveReceiveDestination { registration_id, channel });
}

#[test]
fn only_the_endpoint_counts_in_a_destination_of_a_publication() {
    let mut group = Group::new(2);
    let address = "aeron:udp?endpoint=10.0.0.2:20001";
    let subscription = group.subscribe(1, address);
    let publication = group.publish(0, "aeron:udp?control-mode=manual");
    let registration_id = CorrelationId(publication.ready.id);
    let channel = &format!("{address}|interface={{missing}}|control-mode=dynamic");
    group.succeed(0, Request::AddDestination { registration_id, channel });
    group.run(Nanos::from_secs(1));
    assert_eq!(group.clients[1].images(subscription).len(), 1);
    let channel = &format!("{address}|mtu=4096");
    group.succeed(0, Request::RemoveDestination { registration_id, channel });
    assert_eq!(group.clients[0].values(CounterTypeId::MDC_DESTINATIONS), [0]);
    for channel in [channel, "aeron:udp?endpoint=10.0.0.2:0", "aeron:udp?control=10.0.0.2:1"] {
        let request = Request::AddDestination { registration_id, channel };
        assert_eq!(kinds(&group.clients[0].call(&mut group.world, request).1), ["error"]);
    }
}

#[test]
fn tags_name_endpoints_and_sessions() {
    let mut group = Group::new(1);
    // 5 is the tag of the endpoint, 6 that of the session.
    let first = group.publish(0, "aeron:udp?endpoint=10.0.0.1:20001|tags=5,6|term-length=64k");
    let exclusive =
        group.clients[0].add_exclusive(&mut group.world, "aeron:udp?tags=5|term-length=64k");
    assert_eq!(exclusive.ready.status, first.ready.status, "one endpoint");
    let spy = group.subscribe(0, "aeron-spy:aeron:udp?tags=5");
    assert_eq!(group.clients[0].images(spy).len(), 2);
    let only = group.subscribe(0, "aeron-spy:aeron:udp?tags=5|session-id=tag:6");
    let images = group.clients[0].images(only);
    assert_eq!(images.len(), 1);
    assert_eq!(images[0].session, first.ready.session);
    let clash = Request::AddPublication {
        stream_id: StreamId(11),
        channel: "aeron:udp?endpoint=10.0.0.1:20009|tags=5",
    };
    let (_, events) = group.clients[0].call(&mut group.world, clash);
    assert!(matches!(&events[..], [ClientEvent::Error { code: ErrorCode::INVALID_CHANNEL, .. }]));
}

#[test]
fn a_publication_with_the_session_of_a_tag_has_the_same_lengths() {
    let mut group = Group::new(1);
    group.publish(0, "aeron:udp?endpoint=10.0.0.1:20001|tags=5,6|term-length=128k|mtu=4096");
    let second = group.publish(0, "aeron:udp?endpoint=10.0.0.1:20002|session-id=tag:6");
    let description = second.log.description();
    assert_eq!((description.term_length, description.mtu_length), (128 << 10, 4096));
}

#[test]
fn publications_are_shared_only_if_they_request_responses_to_the_same_subscription() {
    let mut group = Group::new(1);
    let responses = group.subscribe(0, "aeron:udp?control-mode=response|control=10.0.0.1:20002");
    let plain_channel = "aeron:udp?endpoint=10.0.0.1:20001|term-length=64k";
    let channel = format!("{plain_channel}|response-correlation-id={responses}");
    let plain = group.publish(0, plain_channel);
    let (first, second) = (group.publish(0, &channel), group.publish(0, &channel));
    assert_ne!(first.ready.original, plain.ready.original);
    assert_eq!(second.ready.original, first.ready.original);
}

#[test]
fn a_subscription_to_one_session_sees_that_one_only() {
    let mut group = Group::new(2);
    let channel = "aeron:udp?endpoint=10.0.0.2:20001|term-length=64k";
    let wanted = group.subscribe(1, "aeron:udp?endpoint=10.0.0.2:20001|session-id=77|rejoin=false");
    let _other = group.publish(0, &format!("{channel}|session-id=76"));
    let _wanted =
        group.clients[0].add_exclusive(&mut group.world, &format!("{channel}|session-id=77"));
    group.run(Nanos::from_secs(2));
    assert_eq!(group.image(1, wanted).seen.session, 77);
    let all = group.subscribe(1, "aeron:udp?endpoint=10.0.0.2:20001");
    group.run(Nanos::from_secs(2));
    let mut sessions: Vec<_> =
        group.clients[1].images(all).iter().map(|image| image.session).collect();
    sessions.sort_unstable();
    assert_eq!(sessions, [76, 77]);
}

#[test]
fn wildcard_ports_are_taken_from_the_range_and_returned_to_it() {
    let (mut world, hosts) = world(5, 1);
    let mut config = Config::small(DIRECTORY);
    config.set("aeron.receiver.wildcard.port.range", "20500 20501").unwrap();
    start_driver(&mut world, hosts[0], config);
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let wildcard = "aeron:udp?endpoint=10.0.0.1:0";
    let first = client.add_subscription(&mut world, wildcard);
    client.add_subscription(&mut world, wildcard);
    let request = Request::AddSubscription { stream_id: STREAM, channel: wildcard };
    let (_, events) = client.call(&mut world, request);
    assert_eq!(kinds(&events), ["error"]);
    let registration_id = CorrelationId(first);
    client.call(&mut world, Request::RemoveSubscription { registration_id });
    client.run(&mut world, Nanos::from_secs(2));
    client.add_subscription(&mut world, wildcard);
    let labels = client.labels(CounterTypeId::LOCAL_ADDRESS);
    assert!(labels.iter().any(|label| label.ends_with(" 10.0.0.1:20500")), "{labels:?}");
}

#[test]
fn a_requester_gets_its_answers_over_a_response_channel() {
    let mut group = Group::new(2);
    let (server, client) = (1, 0);
    let requests = group.subscribe(server, "aeron:udp?endpoint=10.0.0.2:20001");
    let answers = group.subscribe(client, "aeron:udp?control-mode=response|control=10.0.0.2:20002");
    let channel = format!(
        "aeron:udp?endpoint=10.0.0.2:20001|term-length=64k|response-correlation-id={answers}"
    );
    let request = group.publish(client, &channel);
    group.run(Nanos::from_secs(1));
    let image = group.image(server, requests);
    let channel = format!(
        "aeron:udp?control-mode=response|control=10.0.0.2:20002|term-length=64k\
         |response-correlation-id={}",
        image.seen.image
    );
    let response = group.publish(server, &channel);
    group.run(Nanos::from_secs(3));
    let mut answers = group.image(client, answers);
    assert_eq!(answers.seen.session, response.ready.session);
    response.offer(b"the answer").unwrap();
    group.run(Nanos::from_millis(200));
    answers.poll();
    assert_eq!(answers.messages, [b"the answer"]);
    let _open_publication = request;
}

#[test]
fn a_response_prototype_has_short_terms_whatever_its_channel_requests() {
    let mut group = Group::new(1);
    let channel = "aeron:udp?control-mode=response|control=10.0.0.1:20002|term-length=128k\
                   |response-correlation-id=prototype";
    let (first, second) = (group.publish(0, channel), group.publish(0, channel));
    assert_eq!(first.log.description().term_length, 64 << 10);
    assert_eq!(second.ready.original, first.ready.original);
}

/// Both response publications share an endpoint of the server.
#[test]
fn two_requesters_get_the_answers_of_their_own_publications() {
    let mut group = Group::new(3);
    let (server, clients) = (1, [0, 2]);
    let channel = "aeron:udp?control-mode=response|control=10.0.0.2:20002";
    let requests = group.subscribe(server, "aeron:udp?endpoint=10.0.0.2:20001");
    let answers = clients.map(|client| group.subscribe(client, channel));
    for (client, id) in clients.into_iter().zip(answers) {
        let target = "aeron:udp?endpoint=10.0.0.2:20001|term-length=64k";
        group.publish(client, &format!("{target}|response-correlation-id={id}"));
    }
    group.run(Nanos::from_secs(1));
    let images = group.clients[server].images(requests);
    let responses = clients.map(|client| {
        let host = format!("10.0.0.{}:", client + 1);
        let id = images.iter().find(|image| image.source.starts_with(&host)).unwrap().image;
        group.publish(server, &format!("{channel}|term-length=64k|response-correlation-id={id}"))
    });
    group.run(Nanos::from_secs(3));
    for (client, response) in clients.into_iter().zip(&responses) {
        response.offer(format!("to client {client}").as_bytes()).unwrap();
    }
    // This is too short for a lost message to be sent again.
    group.clients[server].run(&mut group.world, Nanos::from_millis(20));
    for (client, id) in clients.into_iter().zip(answers) {
        let mut image = group.image(client, id);
        image.poll();
        assert_eq!(image.messages, [format!("to client {client}").into_bytes()]);
    }
}

#[test]
fn subscriptions_find_a_publisher_whose_host_name_has_a_new_address() {
    for is_manual in [false, true] {
        let mut group = Group::new(2);
        group.world.set_name("publisher", &[IpAddr::from([10, 0, 0, 9])]);
        let source = "aeron:udp?endpoint=10.0.0.2:20001|control=publisher:20000";
        let manual = "aeron:udp?control-mode=manual";
        let subscription = group.subscribe(1, if is_manual { manual } else { source });
        if is_manual {
            let registration_id = CorrelationId(subscription);
            group.succeed(1, Request::AddReceiveDestination { registration_id, channel: source });
        }
        let channel = "aeron:udp?control=10.0.0.1:20000|control-mode=dynamic|term-length=64k";
        group.publish(0, channel);
        group.run(Nanos::from_secs(3));
        assert_eq!(group.clients[1].images(subscription), []);
        group.world.set_name("publisher", &[IpAddr::from([10, 0, 0, 1])]);
        group.run(Nanos::from_secs(10));
        assert_eq!(group.clients[1].images(subscription).len(), 1);
    }
}

/// All three response subscriptions share an endpoint. Only the first one has a publication for
/// requests.
#[test]
fn a_response_subscription_does_not_join_the_responses_to_another_one() {
    let mut group = Group::new(2);
    let responses = "aeron:udp?control-mode=response|control=10.0.0.2:20002";
    let requests = group.subscribe(1, "aeron:udp?endpoint=10.0.0.2:20001");
    let (first, early) = (group.subscribe(0, responses), group.subscribe(0, responses));
    let channel = "aeron:udp?endpoint=10.0.0.2:20001|term-length=64k";
    let _request = group.publish(0, &format!("{channel}|response-correlation-id={first}"));
    group.run(Nanos::from_secs(1));
    let image = group.image(1, requests).seen.image;
    let _response =
        group.publish(1, &format!("{responses}|term-length=64k|response-correlation-id={image}"));
    group.run(Nanos::from_secs(3));
    let late = group.subscribe(0, responses);
    assert_eq!(group.clients[0].images(first).len(), 1);
    assert!(group.clients[0].images(early).is_empty());
    assert!(group.clients[0].images(late).is_empty());
}

#[test]
fn multicast_reaches_every_member_of_its_group() {
    let mut group = Group::new(3);
    let channel_at = |host: u8| {
        format!("aeron:udp?endpoint=224.20.30.39:20001|interface=10.0.0.{host}|term-length=64k")
    };
    let (one, two) = (group.subscribe(1, &channel_at(2)), group.subscribe(2, &channel_at(3)));
    let publication = group.publish(0, &channel_at(1));
    group.run(Nanos::from_secs(1));
    group.offer(&publication, b"to the group");
    group.run(Nanos::from_millis(300));
    for (host, subscription) in [(1, one), (2, two)] {
        let mut image = group.image(host, subscription);
        image.poll();
        assert_eq!(image.messages, [b"to the group"]);
    }
    assert_eq!(group.clients[0].system(SystemCounter::InvalidPackets), 0);
}
