//! Tests of publishing and receiving messages.
//!
//! A frame has a header of 32 bytes, and its length is rounded up to a multiple of 32. So a short
//! message takes 64 bytes of the log: the position is 64 after the first, and 128 after the second.

use client::{Action, FragmentAssembler, Image, ImageEvent, OfferError, Publication, Subscription};
use wire::position::Position;

use fixtures::client_fixture::{CHANNEL, Fixture, STREAM};
use fixtures::fake_driver::TERM_LENGTH;

/// Polls at most `limit` fragments. Returns their payloads as text.
fn poll_texts(subscription: &mut Subscription, limit: usize) -> Vec<String> {
    let mut texts = Vec::new();
    subscription.poll(limit, |fragment| {
        texts.push(String::from_utf8(fragment.payload().to_vec()).unwrap());
    });
    texts
}

/// A publication and a subscription to it, both of one client.
fn pair() -> (Fixture, Publication, Subscription) {
    let mut fixture = Fixture::new();
    let subscription = fixture.subscription();
    let publication = fixture.publication();
    (fixture, publication, subscription)
}

fn send(publication: &Publication, texts: &[&str]) {
    for text in texts {
        publication.offer(text.as_bytes()).unwrap();
    }
}

#[test]
fn a_poll_delivers_the_message_and_stores_the_position() {
    let (fixture, publication, mut subscription) = pair();
    assert_eq!(publication.offer(b"hello"), Ok(Position(64)));
    let mut seen = 0;
    subscription.poll(10, |fragment| {
        seen += 1;
        assert_eq!(fragment.payload(), b"hello");
        assert_eq!(fragment.position(), Position(64));
        assert_eq!(fragment.session_id(), publication.session_id());
        assert_eq!((fragment.stream_id(), fragment.header().frame_length), (STREAM, 37));
    });
    assert_eq!(seen, 1);
    let image = subscription.images().next().unwrap();
    assert_eq!(fixture.driver.value(image.subscriber_position_id()), 64);
    assert_eq!((image.join_position(), image.position()), (Position(0), Position(64)));
    assert_eq!(image.source_identity(), "aeron:ipc");
}

#[test]
fn a_batch_is_published_up_to_the_publisher_limit() {
    let (mut fixture, publication, mut subscription) = pair();
    let limit = &mut fixture.driver.publications.values_mut().next().unwrap().limit;
    limit.set_release(150);
    assert_eq!(publication.offer_batch(&["1", "2", "3", "4"]), Ok(2));
    // As with a single offer, one message may extend past the limit.
    assert_eq!(publication.offer_batch(&["3", "4"]), Ok(1));
    assert_eq!(publication.offer_batch(&["4"]), Err(OfferError::BackPressured));
    assert_eq!(poll_texts(&mut subscription, 10), ["1", "2", "3"]);
}

#[test]
fn a_batch_ends_before_a_long_message_which_is_published_alone() {
    let mut fixture = Fixture::new();
    let mut subscription = fixture.subscription();
    let mut publication = fixture.exclusive_publication();
    let messages = [10, 20, 1400, 30].map(|length| vec![0_u8; length]);
    let counts = [0, 2, 3, 4].map(|first| publication.offer_batch(&messages[first..]));
    assert_eq!(counts, [Ok(2), Ok(1), Ok(1), Ok(0)]);
    let mut lengths = Vec::new();
    subscription.poll(10, |fragment| lengths.push(fragment.payload().len()));
    // The longest payload of a frame has 1376 bytes.
    assert_eq!(lengths, [10, 20, 1376, 24, 30]);
    let too_long = publication.offer_batch(&[[0_u8; 8193]]);
    assert_eq!(too_long, Err(OfferError::MessageTooLong { length: 8193, max: 8192 }));
}

#[test]
fn long_messages_are_fragmented_and_reassembled() {
    let (_fixture, publication, mut subscription) = pair();
    let message: Vec<u8> = (0..5000_u32).map(|n| n.to_le_bytes()[0] ^ 0x5A).collect();
    publication.offer_vectored(&[&message[..7], &message[7..2000], &message[2000..]]).unwrap();
    let mut assembler = FragmentAssembler::new();
    let (mut fragments, mut whole) = (0, Vec::new());
    subscription.poll(10, |fragment| {
        fragments += 1;
        assembler.on_fragment(fragment, |message| whole.push(message.payload().to_vec()));
    });
    assert_eq!((fragments, whole), (4, vec![message]));
}

#[test]
fn each_frame_has_its_own_reserved_value() {
    let (_fixture, publication, mut subscription) = pair();
    let reserved = |offset: i32, length: i32| i64::from(offset) * 10_000 + i64::from(length);
    publication.offer_with_reserved(&[&[0; 1400]], reserved).unwrap();
    let mut values = Vec::new();
    subscription.poll(10, |fragment| values.push(fragment.reserved_value()));
    // The first frame has 1408 bytes at offset 0, the second one 56 bytes at offset 1408.
    assert_eq!(values, [1408, 14_080_056]);
}

#[test]
fn claims_are_seen_when_committed_and_skipped_when_aborted_or_dropped() {
    let (_fixture, publication, mut subscription) = pair();
    let mut claim = publication.try_claim(4).unwrap();
    claim.write(0, b"abcd");
    claim.set_reserved_value(77);
    assert_eq!(poll_texts(&mut subscription, 10), [""; 0]);
    claim.commit();
    publication.try_claim(100).unwrap().abort();
    drop(publication.try_claim(100).unwrap());
    send(&publication, &["after"]);
    assert_eq!(poll_texts(&mut subscription, 10), ["abcd", "after"]);
    let error = publication.try_claim(1377).err();
    assert_eq!(error, Some(OfferError::MessageTooLong { length: 1377, max: 1376 }));
}

#[test]
fn an_offer_fails_without_a_subscriber_and_at_the_publisher_limit() {
    let mut fixture = Fixture::new();
    let publication = fixture.publication();
    let limit = &mut fixture.driver.publications.values_mut().next().unwrap().limit;
    limit.set_release(0);
    assert_eq!(publication.offer(b"x"), Err(OfferError::NotConnected));
    fixture.driver.publications.values().next().unwrap().log.set_connected(true);
    assert_eq!(publication.offer(b"x"), Err(OfferError::BackPressured));
    assert_eq!((publication.position_limit(), publication.available_window()), (Position(0), 0));
    let too_long = publication.offer(&[0; 8193]);
    assert_eq!(too_long, Err(OfferError::MessageTooLong { length: 8193, max: 8192 }));
}

#[test]
fn the_log_rotates_and_polls_end_at_the_end_of_a_term() {
    let (mut fixture, publication, mut subscription) = pair();
    fixture.driver.publications.values_mut().next().unwrap().limit.set_release(1 << 40);
    let mut rotations = 0;
    for number in 0..180_u32 {
        // A frame has 1056 bytes: a term has space for 62, and the rest is padded.
        while let Err(error) = publication.offer(&[number.to_le_bytes()[0]; 1024]) {
            assert_eq!(error, OfferError::AdminAction);
            rotations += 1;
        }
        let mut seen = Vec::new();
        while seen.is_empty() {
            subscription.poll(10, |fragment| seen.push(fragment.payload()[0]));
        }
        assert_eq!(seen, [number.to_le_bytes()[0]]);
    }
    assert_eq!(rotations, 2);
    assert_eq!(publication.position(), subscription.images().next().unwrap().position());
}

#[test]
fn a_controlled_poll_follows_the_actions_of_its_handler() {
    let (fixture, publication, mut subscription) = pair();
    send(&publication, &["1", "2", "3", "4", "5"]);
    let position_id =
        subscription.image_by_session(publication.session_id()).unwrap().subscriber_position_id();
    let mut seen = Vec::new();
    let done = subscription.controlled_poll(10, |fragment| {
        seen.push((fragment.payload()[0], fixture.driver.value(position_id)));
        match fragment.payload() {
            b"2" => Action::Commit,
            b"4" => Action::Abort,
            _ => Action::Continue,
        }
    });
    // `Commit` stores the position after message 2. The aborted message 4 is not counted.
    assert_eq!((done, seen), (3, vec![(b'1', 0), (b'2', 0), (b'3', 128), (b'4', 128)]));
    assert_eq!(fixture.driver.value(position_id), 192);
    assert_eq!(subscription.controlled_poll(10, |_| Action::Break), 1);
    assert_eq!(poll_texts(&mut subscription, 10), ["5"]);
}

#[test]
fn a_bounded_poll_delivers_the_fragments_that_begin_below_its_bound() {
    let (_fixture, publication, mut subscription) = pair();
    send(&publication, &["1", "2", "3"]);
    let image = subscription.image_by_session(publication.session_id()).unwrap();
    assert_eq!(image.bounded_poll(Position(128), 10, |_| ()), 2);
    assert_eq!(image.bounded_poll(Position(128), 10, |_| ()), 0);
    assert_eq!(image.bounded_controlled_poll(Position(129), 10, |_| Action::Continue), 1);
    assert_eq!(image.position(), Position(192));
}

#[test]
fn a_block_has_data_frames_or_one_padding_frame() {
    let mut fixture = Fixture::new();
    let mut subscription = fixture.subscription();
    let mut publication = fixture.exclusive_publication();
    publication.offer(b"one").unwrap();
    publication.offer(b"two").unwrap();
    publication.append_padding(100).unwrap();
    // The limit of 100 bytes allows one short message in each block. The padding frame has 132
    // bytes with its header, rounded up to 160. The limit does not apply to padding.
    let mut blocks = Vec::new();
    for _ in 0..3 {
        subscription.block_poll(100, |block| blocks.push((block.position.0, block.bytes.len())));
    }
    subscription.block_poll(100, |_| unreachable!("nothing is left"));
    assert_eq!(blocks, [(0, 64), (64, 64), (128, 160)]);
    assert_eq!(subscription.images().next().unwrap().position(), Position(288));
}

#[test]
fn a_block_can_be_offered_only_at_its_own_position() {
    let mut fixture = Fixture::new();
    let mut subscription = fixture.subscription();
    let mut publication = fixture.exclusive_publication();
    publication.offer(b"one").unwrap();
    let mut block = Vec::new();
    subscription.block_poll(100, |found| block = found.bytes.to_vec());
    let wrong = Err(OfferError::WrongBlock { position: Position(64) });
    assert_eq!(publication.offer_block(&block), wrong);
    // The term offset in the header of the frame.
    block[8..12].copy_from_slice(&64_i32.to_le_bytes());
    assert_eq!(publication.offer_block(&block[..63]), wrong);
    assert_eq!(publication.offer_block(&block), Ok(Position(128)));
    assert_eq!(poll_texts(&mut subscription, 10), ["one"]);
    assert_eq!(publication.position(), Position(128));
}

/// A subscription with two images, which hold three messages "a" and three messages "b".
fn two_images() -> (Fixture, [client::ExclusivePublication; 2], Subscription) {
    let mut fixture = Fixture::new();
    let subscription = fixture.subscription();
    let mut publications = [fixture.exclusive_publication(), fixture.exclusive_publication()];
    for (publication, text) in publications.iter_mut().zip(["a", "b"]) {
        for _ in 0..3 {
            publication.offer(text.as_bytes()).unwrap();
        }
    }
    (fixture, publications, subscription)
}

#[test]
fn each_poll_begins_with_the_next_image() {
    let (_fixture, _publications, mut subscription) = two_images();
    let turns: Vec<_> = (0..4).map(|_| poll_texts(&mut subscription, 1).remove(0)).collect();
    assert!(turns == ["a", "b", "a", "b"] || turns == ["b", "a", "b", "a"], "{turns:?}");
    assert_eq!(poll_texts(&mut subscription, 10).len(), 2);
}

#[test]
fn a_poll_begins_with_the_image_that_the_caller_has_named() {
    let (_fixture, publications, mut subscription) = two_images();
    subscription.update();
    let is_second = |it: &&mut Image| it.session_id() == publications[1].session_id();
    let image = subscription.images_mut().find(is_second).unwrap().correlation_id();
    for _ in 0..3 {
        client::begin_next_poll_at(&mut subscription, image);
        assert_eq!(poll_texts(&mut subscription, 1), ["b"]);
    }
    assert_eq!(poll_texts(&mut subscription, 1), ["a"]);
}

#[test]
fn the_named_image_stays_first_when_another_one_closes() {
    let (mut fixture, publications, mut subscription) = two_images();
    let mut third = fixture.exclusive_publication();
    third.offer(b"c").unwrap();
    subscription.update();
    client::begin_next_poll_at(&mut subscription, publications[1].registration_id());
    fixture.driver.unlink(publications[0].registration_id(), subscription.registration_id());
    fixture.step();
    assert_eq!(poll_texts(&mut subscription, 1), ["b"]);
}

/// The image events since the last call. Each has the correlation id of its image, and true if the
/// image has become available, false if it has become unavailable.
fn events(subscription: &mut Subscription) -> Vec<(bool, i64)> {
    let mut events = Vec::new();
    subscription.poll_image_events(|event| match event {
        ImageEvent::Available(image) => events.push((true, image.correlation_id().0)),
        ImageEvent::Unavailable(image) => {
            assert!(image.is_closed());
            events.push((false, image.correlation_id().0));
        }
    });
    events
}

#[test]
fn image_events_are_reported_once() {
    let (mut fixture, publication, mut subscription) = pair();
    let id = publication.registration_id();
    poll_texts(&mut subscription, 1);
    assert_eq!(events(&mut subscription), [(true, id.0)]);
    assert_eq!(events(&mut subscription), []);
    send(&publication, &["never read"]);
    fixture.driver.unlink(id, subscription.registration_id());
    fixture.step();
    assert_eq!(poll_texts(&mut subscription, 10), [""; 0]);
    assert_eq!(subscription.image_count(), 0);
    assert_eq!(events(&mut subscription), [(false, id.0)]);
    assert_eq!(events(&mut subscription), []);
    fixture.driver.link(id, subscription.registration_id());
    fixture.step();
    assert_eq!(events(&mut subscription), [(true, id.0)]);
    send(&publication, &["again"]);
    assert_eq!(poll_texts(&mut subscription, 10), ["again"]);
}

#[test]
fn a_taken_image_can_be_polled_on_another_thread_and_still_closes() {
    let (mut fixture, publication, mut subscription) = pair();
    let id = publication.registration_id();
    let mut image = subscription.take_image(id).unwrap();
    assert_eq!((subscription.image_count(), subscription.is_connected()), (0, false));
    send(&publication, &["1"]);
    let mut image = std::thread::scope(|scope| {
        let other = scope.spawn(move || {
            assert_eq!(image.poll(10, |_| ()), 1);
            image
        });
        other.join().unwrap()
    });
    send(&publication, &["2"]);
    fixture.driver.unlink(id, subscription.registration_id());
    fixture.step();
    assert!(image.is_closed());
    assert_eq!(image.poll(10, |_| ()), 0);
}

#[test]
fn a_closed_image_reports_end_of_stream_and_revocation() {
    let (mut fixture, publication, mut subscription) = pair();
    let id = publication.registration_id();
    send(&publication, &["1", "2"]);
    let mut image = subscription.take_image(id).unwrap();
    image.poll(1, |_| ());
    let log = &fixture.driver.publications[&id].log;
    log.set_end_of_stream_position(Position(128));
    assert!(!image.is_end_of_stream());
    image.poll(1, |_| ());
    assert!(image.is_end_of_stream() && !image.is_revoked());
    log.set_revoked();
    fixture.driver.unlink(id, subscription.registration_id());
    fixture.step();
    assert!(image.is_closed() && image.is_end_of_stream() && image.is_revoked());
}

#[test]
fn a_closed_image_is_read_only_on_request_and_if_its_stream_was_revoked() {
    for (is_requested, is_revoked) in [(false, true), (true, false), (true, true)] {
        let (mut fixture, publication, mut subscription) = pair();
        let id = publication.registration_id();
        send(&publication, &["1", "2"]);
        let mut image = subscription.take_image(id).unwrap();
        if is_requested {
            client::outlast_revocation(&mut image);
        }
        if is_revoked {
            fixture.driver.publications[&id].log.set_revoked();
        }
        fixture.driver.unlink(id, subscription.registration_id());
        fixture.step();
        assert!(image.is_closed());
        let count = image.controlled_poll(10, |_| Action::Continue);
        assert_eq!(count, if is_requested && is_revoked { 2 } else { 0 });
    }
}

#[test]
fn an_untethered_image_closes_when_its_data_is_overwritten() {
    let mut fixture = Fixture::new();
    let pending = fixture.client.add_subscription("aeron:ipc?tether=false", STREAM);
    let mut subscription = fixture.wait(pending);
    let publication = fixture.publication();
    let id = publication.registration_id();
    fixture.driver.publications.get_mut(&id).unwrap().limit.set_release(1 << 40);
    send(&publication, &["1", "2", "3"]);
    assert_eq!(poll_texts(&mut subscription, 2), ["1", "2"]);
    subscription.controlled_poll(10, |fragment| {
        assert_eq!(fragment.payload(), b"3");
        Action::Abort
    });
    assert_eq!(poll_texts(&mut subscription, 10), ["3"]);
    let mut image = subscription.take_image(id).unwrap();
    // Publishes more than three terms without waiting for this reader.
    let length = usize::try_from(TERM_LENGTH / 8).unwrap();
    while publication.position() < Position(3 * i64::from(TERM_LENGTH) + 1024) {
        let _ = publication.offer(&vec![7; length]);
    }
    assert_eq!(image.poll(10, |_| unreachable!("overwritten")), 0);
    assert!(image.is_overtaken() && image.is_closed());
}

#[test]
fn the_image_of_an_untethered_destination_closes_when_its_data_is_overwritten() {
    let mut fixture = Fixture::new();
    let pending = fixture.client.add_subscription("aeron:ipc", STREAM);
    let mut subscription = fixture.wait(pending);
    fixture.wait(subscription.add_destination("aeron:ipc?tether=false"));
    let publication = fixture.publication();
    let id = publication.registration_id();
    fixture.driver.publications.get_mut(&id).unwrap().limit.set_release(1 << 40);
    send(&publication, &["1"]);
    assert_eq!(poll_texts(&mut subscription, 1), ["1"]);
    let mut image = subscription.take_image(id).unwrap();
    let length = usize::try_from(TERM_LENGTH / 8).unwrap();
    while publication.position() < Position(3 * i64::from(TERM_LENGTH) + 1024) {
        let _ = publication.offer(&vec![7; length]);
    }
    assert_eq!(image.poll(10, |_| unreachable!("overwritten")), 0);
    assert!(image.is_overtaken());
}

#[test]
fn many_threads_may_offer_on_one_publication() {
    let (_fixture, publication, mut subscription) = pair();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..50 {
                    publication.offer(b"x").unwrap();
                }
            });
        }
    });
    assert_eq!(poll_texts(&mut subscription, 1000).len(), 200);
    assert_eq!((subscription.channel(), subscription.stream_id()), (CHANNEL, STREAM));
}
