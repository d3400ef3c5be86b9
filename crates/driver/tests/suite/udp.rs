//! Streams between two drivers over a simulated network.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::common::*;
use fixtures::simulated::start_driver;
use memory::log::append::AppendError;
use runtime::Nanos;
use sim::{HostId, LinkFaults, ProcessId, Verdict, World};
use wire::control::{CorrelationId, Request};
use wire::counters::{CounterTypeId, SystemCounter};
use wire::frame::{Frame, decode};

const DIRECTORY: &str = "/dev/shm/driver";
const CHANNEL: &str = "aeron:udp?endpoint=10.0.0.2:20000|term-length=64k";

/// Two hosts, each with a driver and a client.
struct Pair {
    world: World,
    hosts: Vec<HostId>,
    publisher: Client,
    subscriber: Client,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let (mut world, hosts) = world(seed, 2);
        start_driver(&mut world, hosts[0], Config::small(DIRECTORY));
        start_driver(&mut world, hosts[1], Config::small(DIRECTORY));
        let publisher = Client::connect(&mut world, hosts[0], DIRECTORY);
        let subscriber = Client::connect(&mut world, hosts[1], DIRECTORY);
        Self { world, hosts, publisher, subscriber }
    }

    /// Runs the world for `span` with heartbeats of both clients.
    fn run(&mut self, span: Nanos) {
        let end = self.world.elapsed() + span;
        while self.world.elapsed() < end {
            let step = (end - self.world.elapsed()).min(Nanos::from_millis(500));
            self.subscriber.keep_alive(&self.world);
            self.publisher.run(&mut self.world, step);
        }
        self.subscriber.receive();
    }

    /// Waits up to 10 s for the only image of a subscription.
    fn run_until_image(&mut self, subscription: i64) -> Image {
        for _ in 0..100 {
            if !self.subscriber.images(subscription).is_empty() {
                break;
            }
            self.run(Nanos::from_millis(100));
        }
        self.subscriber.only_image(subscription)
    }

    /// Sends `count` messages and polls them until all have arrived. Their lengths are from 8 to
    /// `max` + 7 bytes.
    fn transfer(&mut self, publication: &Publication, image: &mut Image, count: u64, max: u64) {
        let mut sent = 0;
        for _ in 0..200_000 {
            while sent < count {
                let bytes = message(sent, 8 + usize::try_from(sent * 37 % max).unwrap());
                match publication.offer(&bytes) {
                    Ok(_) => sent += 1,
                    Err(AppendError::AdminAction) => {}
                    Err(AppendError::BackPressured | AppendError::NotConnected) => break,
                    Err(error) => panic!("{error}"),
                }
            }
            image.poll();
            if u64::try_from(image.messages.len()).unwrap() == count {
                break;
            }
            self.run(Nanos::from_millis(1));
        }
        let expected: Vec<_> = (0..count)
            .map(|number| message(number, 8 + usize::try_from(number * 37 % max).unwrap()))
            .collect();
        assert_eq!(image.messages.len(), expected.len());
        assert!(image.messages == expected, "all messages arrive in order and unchanged");
    }
}

fn faults() -> LinkFaults {
    LinkFaults { loss: 0.05, burst: 0.002, duplicate: 0.03, reorder: 0.05, ..LinkFaults::default() }
}

#[test]
fn a_stream_arrives_unchanged_over_many_terms() {
    let mut pair = Pair::new(1);
    // The default window is half a term. With it, the receiver would drop some of the padding at
    // the end of a term as an over-run, and the sender would send it again.
    let channel = format!("{CHANNEL}|rcv-wnd=16k");
    let subscription = pair.subscriber.add_subscription(&mut pair.world, &channel);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    assert!(image.seen.source.starts_with("10.0.0.1:"));
    pair.transfer(&publication, &mut image, 1_000, 3_000);
    assert!(publication.log.active_term_count() > 10);
    assert_eq!(pair.publisher.system(SystemCounter::RetransmitsSent), 0);
    assert_eq!(pair.subscriber.system(SystemCounter::FlowControlUnderRuns), 0);
}

#[test]
fn a_stream_arrives_unchanged_despite_loss_bursts_duplicates_and_reordering() {
    for seed in 0..8 {
        let mut pair = Pair::new(seed);
        pair.world.set_links(faults());
        let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
        let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
        let mut image = pair.run_until_image(subscription);
        pair.transfer(&publication, &mut image, 500, 5_000);
        assert!(pair.publisher.system(SystemCounter::RetransmitsSent) > 0);
        assert!(pair.subscriber.system(SystemCounter::NaksSent) > 0);
    }
}

#[test]
fn a_stream_arrives_unchanged_over_ipv6_and_with_a_wildcard_port() {
    let (mut world, hosts) = world(3, 1);
    start_driver(&mut world, hosts[0], Config::small(DIRECTORY));
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let subscription = client.add_subscription(&mut world, "aeron:udp?endpoint=[::1]:0");
    let label = client.labels(CounterTypeId::LOCAL_ADDRESS).remove(0);
    let address = label.rsplit(' ').next().unwrap().to_string();
    assert!(address.starts_with("[::1]:") && !address.ends_with(":0"), "{label}");
    let channel = format!("aeron:udp?endpoint={address}");
    let publication = client.add_publication(&mut world, &channel);
    client.run(&mut world, Nanos::from_millis(300));
    let mut image = client.only_image(subscription);
    publication.must_offer(&mut client, &mut world, b"over six");
    client.run(&mut world, Nanos::from_millis(50));
    image.poll();
    assert_eq!(image.messages, [b"over six"]);
}

#[test]
fn a_sender_stops_at_the_window_of_its_receiver() {
    let mut pair = Pair::new(4);
    let channel = "aeron:udp?endpoint=10.0.0.2:20000|rcv-wnd=8k";
    let subscription = pair.subscriber.add_subscription(&mut pair.world, channel);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    pair.run(Nanos::from_millis(300));
    while publication.offer(&[7; 1000]).is_ok() {}
    pair.run(Nanos::from_millis(500));
    let (begin, bound) = (wire::position::Position(0), wire::position::Position(64 * 1024));
    let (received_end, _) = image.log.scan_gap(begin, bound);
    // A frame takes 1,056 bytes with its header and alignment.
    assert_eq!(received_end.0 / 1056, 7, "whole frames within 8k");
    assert!(pair.publisher.system(SystemCounter::SenderFlowControlLimits) > 0);
    image.poll();
    assert_eq!(image.messages.len(), 7);
    pair.run(Nanos::from_millis(500));
    image.poll();
    assert_eq!(image.messages.len(), 14);
}

#[test]
fn the_image_of_a_closed_publication_is_drained_and_then_unavailable() {
    let mut pair = Pair::new(5);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    let end = publication.must_offer(&mut pair.publisher, &mut pair.world, b"the end");
    let id = publication.ready.id;
    let request = Request::RemovePublication { registration_id: CorrelationId(id), revoke: false };
    pair.publisher.call(&mut pair.world, request);
    pair.run(Nanos::from_secs(1));
    assert_eq!(image.log.end_of_stream_position().0, end);
    assert!(pair.subscriber.seen.iter().all(|event| event.kind() != "no image"));
    image.poll();
    assert_eq!(image.messages, [b"the end"]);
    pair.run(Nanos::from_secs(3));
    let gone = ClientEvent::NoImage { image: image.seen.image, subscription };
    assert!(pair.subscriber.seen.contains(&gone), "{:?}", pair.subscriber.seen);
    assert!(!pair.publisher.exists(&publication.ready.log), "no linger: the receiver has it all");
    // The log of an image is kept for 10 s, the image liveness timeout, while clients may read it.
    pair.run(Nanos::from_secs(12));
    assert!(!pair.subscriber.exists(&image.seen.log));
}

#[test]
fn a_sender_that_returns_just_after_the_liveness_timeout_gets_a_new_image_at_once() {
    for cut_ms in [10_050, 10_500, 11_000, 11_500] {
        let mut pair = Pair::new(7);
        let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
        let _publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
        pair.run_until_image(subscription);
        pair.world.partition(&pair.hosts[..1]);
        pair.run(Nanos::from_millis(cut_ms));
        pair.world.restore_links();
        pair.run(Nanos::from_millis(200));
        assert_eq!(pair.subscriber.images(subscription).len(), 2, "after {cut_ms} ms");
    }
}

/// The log of a new publication may become ready just when the last other publication on its
/// endpoint closes that endpoint. The new publication must still be able to send.
#[test]
fn an_endpoint_stays_open_for_a_publication_whose_log_is_being_created() {
    // The closed publication lingers from the timer pass after 1 s to the one after 6 s. Then the
    // driver closes its endpoint, which takes some 20 us.
    let end = Nanos::from_secs(6);
    for late_us in (0..60).step_by(4) {
        let mut pair = Pair::new(1326);
        let before = pair.publisher.add_publication(&mut pair.world, CHANNEL);
        let registration_id = CorrelationId(before.ready.id);
        let remove = Request::RemovePublication { registration_id, revoke: false };
        pair.publisher.call(&mut pair.world, remove);
        let delay = end - pair.world.elapsed() + Nanos::from_micros(late_us);
        pair.world.set_background_delay(delay, delay);
        pair.publisher.send(Request::AddPublication { stream_id: STREAM, channel: CHANNEL });
        pair.world.wake(pair.hosts[0]);
        let begin = end - pair.world.elapsed() - Nanos::from_millis(1);
        pair.world.run_for(begin);
        // Each run gives every agent a pass, as on threads that never sleep.
        for _ in 0..2_000 {
            pair.world.run_for(Nanos::from_micros(1));
        }
        pair.publisher.receive();
        pair.world.set_background_delay(Nanos(0), Nanos::from_millis(1));
        let ready = pair.publisher.seen.iter().rev().find_map(|event| match event {
            ClientEvent::Publication(ready) => Some(ready.clone()),
            _ => None,
        });
        let after = pair.publisher.open(&ready.unwrap());
        assert_ne!(after.ready.id, before.ready.id);
        let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
        let mut image = pair.run_until_image(subscription);
        pair.transfer(&after, &mut image, 10, 100);
    }
}

#[test]
fn an_image_of_a_silent_sender_times_out_and_is_replaced_when_data_arrives_again() {
    let mut pair = Pair::new(6);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    pair.transfer(&publication, &mut image, 20, 500);
    pair.world.partition(&pair.hosts[..1]);
    // A publisher without status messages is not connected after 5 s, and an image without data is
    // removed after 10 s.
    pair.run(Nanos::from_secs(6));
    assert_eq!(publication.offer(b"?"), Err(AppendError::NotConnected));
    pair.run(Nanos::from_secs(8));
    let gone = ClientEvent::NoImage { image: image.seen.image, subscription };
    assert!(pair.subscriber.seen.contains(&gone));
    pair.world.restore_links();
    pair.run(Nanos::from_secs(3));
    let images = pair.subscriber.images(subscription);
    assert_eq!(images.len(), 2, "a new image takes over");
    let mut image = pair.subscriber.open_image(&images[1]);
    publication.must_offer(&mut pair.publisher, &mut pair.world, b"back again");
    pair.run(Nanos::from_millis(100));
    image.poll();
    assert_eq!(image.messages, [b"back again"]);
}

/// An aborted claim leaves a padding frame whose body is not sent.
#[test]
fn messages_between_aborted_claims_arrive() {
    let mut pair = Pair::new(13);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    pair.run(Nanos::from_millis(500));
    let sent: Vec<_> = (0..10).map(|number| message(number, 100)).collect();
    for bytes in &sent {
        let limit = wire::position::Position(publication.limit.get());
        publication.log.claim(limit, 200).unwrap().abort();
        publication.offer(bytes).unwrap();
    }
    pair.run(Nanos::from_millis(200));
    image.poll();
    assert!(image.messages == sent, "{} of 10", image.messages.len());
}

#[test]
fn the_publisher_receives_the_reason_for_a_rejected_image() {
    let mut pair = Pair::new(7);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let image = pair.run_until_image(subscription);
    pair.run(Nanos::from_millis(500));
    let request = Request::RejectImage {
        image: CorrelationId(image.seen.image),
        position: wire::position::Position(0),
        reason: "no thanks",
    };
    pair.subscriber.call(&mut pair.world, request);
    pair.run(Nanos::from_secs(2));
    let errors: Vec<_> = pair
        .publisher
        .seen
        .iter()
        .filter(|event| matches!(event, ClientEvent::PublicationError { .. }))
        .collect();
    let ClientEvent::PublicationError { id, text, .. } = errors[0] else { panic!() };
    assert_eq!((errors.len(), *id, text.as_str()), (1, publication.ready.id, "no thanks"));
}

#[test]
fn a_publisher_learns_at_once_that_the_driver_of_its_subscriber_has_ended() {
    let mut pair = Pair::new(17);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let _image = pair.run_until_image(subscription);
    pair.run(Nanos::from_millis(500));
    // The driver of the subscriber was started as the second process.
    pair.world.kill(ProcessId(1));
    let mut reports = |span| {
        let events = pair.publisher.run(&mut pair.world, span);
        assert!(events.is_empty(), "other clients would get {events:?}");
        publication.log.refusal_count()
    };
    // The publication sends a heartbeat every 100 ms. Only the first refusal is reported.
    assert_eq!(reports(Nanos::from_millis(150)), 1);
    assert_eq!(reports(Nanos::from_secs(1)), 1);
}

#[test]
fn a_revoked_publication_ends_its_images_at_once() {
    let mut pair = Pair::new(8);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_exclusive(&mut pair.world, CHANNEL);
    let image = pair.run_until_image(subscription);
    pair.run(Nanos::from_millis(500));
    let id = publication.ready.id;
    let request = Request::RemovePublication { registration_id: CorrelationId(id), revoke: true };
    pair.publisher.call(&mut pair.world, request);
    pair.run(Nanos::from_secs(2));
    assert!(image.log.is_revoked());
    let gone = ClientEvent::NoImage { image: image.seen.image, subscription };
    assert!(pair.subscriber.seen.contains(&gone));
    assert_eq!(pair.subscriber.system(SystemCounter::PublicationImagesRevoked), 1);
}

#[test]
fn an_unreliable_subscription_fills_gaps_instead_of_sending_naks() {
    let mut pair = Pair::new(9);
    pair.world.set_links(LinkFaults { loss: 0.1, ..LinkFaults::default() });
    let channel = format!("{CHANNEL}|reliable=false");
    let subscription = pair.subscriber.add_subscription(&mut pair.world, &channel);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    for number in 0..300 {
        let bytes = message(number, 1000);
        publication.must_offer(&mut pair.publisher, &mut pair.world, &bytes);
        pair.run(Nanos::from_millis(2));
        image.poll();
    }
    pair.run(Nanos::from_millis(500));
    image.poll();
    assert_eq!(image.position.get(), publication.log.producer_position().0);
    assert!(image.messages.len() < 300 && image.messages.len() > 200);
    assert!(pair.subscriber.system(SystemCounter::LossGapFills) > 0);
    assert_eq!(pair.subscriber.system(SystemCounter::NaksSent), 0);
}

#[test]
fn spies_receive_what_is_sent_and_can_simulate_a_connection() {
    let (mut world, hosts) = world(10, 1);
    start_driver(&mut world, hosts[0], Config::small(DIRECTORY));
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let channel = "aeron:udp?endpoint=10.0.0.1:20000|term-length=64k|ssc=true";
    let publication = client.add_publication(&mut world, channel);
    let spy = client.add_subscription(&mut world, "aeron-spy:aeron:udp?endpoint=10.0.0.1:20000");
    let mut image = client.only_image(spy);
    for number in 0..500 {
        publication.must_offer(&mut client, &mut world, &message(number, 700));
        image.poll();
    }
    client.run(&mut world, Nanos::from_millis(50));
    image.poll();
    assert_eq!(image.messages.len(), 500);
    assert_eq!(client.values(CounterTypeId::SENDER_POSITION), [image.position.get()]);
}

#[test]
fn a_spy_can_join_a_closed_publication_until_the_other_spies_have_read_it() {
    let (mut world, hosts) = world(10, 1);
    start_driver(&mut world, hosts[0], Config::small(DIRECTORY));
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let channel = "aeron:udp?endpoint=10.0.0.1:20000|term-length=64k|ssc=true";
    let spy_channel = "aeron-spy:aeron:udp?endpoint=10.0.0.1:20000";
    let publication = client.add_publication(&mut world, channel);
    let first = client.add_subscription(&mut world, spy_channel);
    publication.must_offer(&mut client, &mut world, b"last");
    let registration_id = CorrelationId(publication.ready.id);
    client.call(&mut world, Request::RemovePublication { registration_id, revoke: false });
    let second = client.add_subscription(&mut world, spy_channel);
    for spy in [first, second] {
        let mut image = client.only_image(spy);
        image.poll();
        assert_eq!(image.messages, [b"last"]);
    }
    client.run(&mut world, Nanos::from_secs(1));
    let third = client.add_subscription(&mut world, spy_channel);
    assert_eq!(client.images(third), []);
}

/// The world steps an idle agent only at its deadlines, and at the latest after `idle_max`. So the
/// number of passes shows how many deadlines there are.
#[test]
fn an_idle_driver_wakes_only_for_its_deadlines() {
    let mut pair = Pair::new(11);
    let mut options = sim::WorldOptions::drawn(11);
    options.idle_max = Nanos::from_secs(60);
    let mut idle = World::with_options(11, options);
    let host = idle.add_host("alone", &[std::net::IpAddr::from([10, 0, 0, 1])]);
    start_driver(&mut idle, host, Config::small(DIRECTORY));
    idle.run_for(Nanos::from_secs(1));
    let before = idle.passes();
    idle.run_for(Nanos::from_secs(10));
    assert!(idle.passes() - before <= 100, "{} passes", idle.passes() - before);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let _publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let _image = pair.run_until_image(subscription);
    let before = pair.world.passes();
    pair.run(Nanos::from_secs(5));
    let awake = pair.world.passes() - before;
    assert!(awake < 5_000, "{awake} passes, of which `idle_max` causes 3000");
}

/// In one pass of the sender, at most 16 publications without a receiver send a setup. The others
/// must get their turn in later passes.
#[test]
fn all_publications_without_a_receiver_keep_sending_setups() {
    let mut pair = Pair::new(12);
    for _ in 0..50 {
        pair.publisher.add_exclusive(&mut pair.world, CHANNEL);
    }
    // A publication sends its first 250 setups every 20 ms, which takes 5 s, and later ones every
    // 100 ms.
    pair.run(Nanos::from_secs(6));
    let setups = Arc::new(Mutex::new(BTreeMap::new()));
    let counts = Arc::clone(&setups);
    pair.world.set_filter(move |passing| {
        if let Ok(Frame::Setup(setup)) = decode(passing.bytes) {
            *counts.lock().unwrap().entry(setup.session_id.0).or_insert(0) += 1;
        }
        Verdict::Pass
    });
    pair.run(Nanos::from_secs(2));
    let setups = setups.lock().unwrap();
    assert_eq!(setups.len(), 50);
    assert!(setups.values().all(|count| (18..=21).contains(count)), "{setups:?}");
}

/// The conductor updates all publications once a second, which must not be necessary here.
#[test]
fn a_stream_continues_at_full_speed_after_each_pause() {
    let mut pair = Pair::new(14);
    let subscription = pair.subscriber.add_subscription(&mut pair.world, CHANNEL);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    for pause_ms in [2, 30, 90, 400, 1_300] {
        (0..pause_ms).for_each(|_| pair.run(Nanos::from_millis(1)));
        image.messages.clear();
        let start = pair.world.elapsed();
        pair.transfer(&publication, &mut image, 200, 1_000);
        let took = pair.world.elapsed() - start;
        assert!(took < Nanos::from_millis(50), "{took:?} after a pause of {pause_ms} ms");
    }
}

#[test]
fn a_receiver_raises_the_limit_as_soon_as_a_paused_subscriber_continues() {
    let mut pair = Pair::new(15);
    let channel = format!("{CHANNEL}|rcv-wnd=8k");
    let subscription = pair.subscriber.add_subscription(&mut pair.world, &channel);
    let publication = pair.publisher.add_publication(&mut pair.world, CHANNEL);
    let mut image = pair.run_until_image(subscription);
    while publication.offer(&[7; 992]).is_ok() {}
    for window in 1..4 {
        pair.run(Nanos::from_millis(30));
        assert_eq!(pair.publisher.values(CounterTypeId::SENDER_POSITION), [window * 8_192]);
        image.poll();
    }
}

/// Simulated sockets do not grow by themselves.
const ROOM: &str = "|so-rcvbuf=2m";

/// The megabytes a second of a stream of 40 MB, and the driver's count of retransmitted bytes.
fn rate_over(round_trip_ms: i64, loss: f64, parameters: &str) -> (f64, i64) {
    const COUNT: u64 = 30_000;
    let (mut pair, min) = (Pair::new(1), Nanos::from_micros(500 * round_trip_ms));
    let channel = format!("aeron:udp?endpoint=10.0.0.2:20000|term-length=16m{parameters}");
    let subscription = pair.subscriber.add_subscription(&mut pair.world, &channel);
    let publication = pair.publisher.add_publication(&mut pair.world, &channel);
    let mut image = pair.run_until_image(subscription);
    let delay = sim::Delay::Uniform { min, max: min + Nanos::from_micros(200) };
    pair.world.set_links(LinkFaults { loss, delay, ..LinkFaults::default() });
    let began = pair.world.elapsed();
    pair.transfer(&publication, &mut image, COUNT, 2_600);
    let rate = image_bytes(COUNT) / (pair.world.elapsed() - began).0 as f64 * 1e3;
    (rate, pair.publisher.system(SystemCounter::RetransmittedBytes))
}

fn image_bytes(count: u64) -> f64 {
    (0..count).map(|number| 8 + number * 37 % 2_600).sum::<u64>() as f64
}

#[test]
fn the_window_follows_a_far_link_unless_the_channel_names_one() {
    let [(following, resent), (fixed, _)] =
        ["", "|rcv-wnd=128k"].map(|it| rate_over(30, 0.0, &format!("{ROOM}{it}")));
    assert!(following > 40.0 && fixed < 4.4 && resent < 10_000, "{following} {fixed} {resent}");
}

#[test]
fn a_far_receiver_asks_for_all_its_gaps_at_once_and_for_each_about_once() {
    let (rate, resent) = rate_over(30, 0.01, ROOM);
    assert!(rate > 20.0 && resent < 1_000_000, "{rate} {resent}");
}

#[test]
fn a_stream_over_a_far_link_survives_a_small_socket_and_heavy_loss() {
    assert!(rate_over(30, 0.0, "").0 > 10.0);
    assert!(rate_over(30, 0.2, "").0 > 0.2);
}
