use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use memory::buffer::AtomicBuffer;
use memory::counters::CountersManager;
use memory::log::LogBuffer;
use memory::region::Region;
use runtime::network::{BufferLengths, Datagram, Outgoing, Socket};
use wire::counters::{CounterTypeId, METADATA_LENGTH, VALUE_LENGTH};
use wire::frame::{DataHeader, Frame, FrameType, decode, decode_data};
use wire::log::{LogDescription, file_length};
use wire::position::{StreamId, TermId};

use super::*;
use crate::config::{CongestionName, LossConfig};
use crate::messages::{ConductorEvent, EndpointId};
use crate::queue::queue;
use crate::receiver::endpoint::{EndpointSettings, ReceiveEndpoint, Transport};
use crate::receiver::feedback_delay::FeedbackDelay;
use crate::shared::StreamShape;

const TERM_LENGTH: i32 = 64 << 10;
const WINDOW: i32 = 32 << 10;
const PAGE_SIZE: i32 = 4096;
const COUNTERS: usize = 64;
const SHAPE: StreamShape = StreamShape {
    session: SessionId(1),
    stream: StreamId(10),
    initial_term_id: TermId(0),
    term_length: TERM_LENGTH,
    mtu: 1408,
};

/// The frames that an image has sent.
#[derive(Default)]
struct SentFrames(Vec<Vec<u8>>);

impl Feedback for SentFrames {
    fn send(&mut self, _transport: i64, _to: SocketAddr, frame: &[u8]) {
        self.0.push(frame.to_vec());
    }

    fn make_room(&mut self, length: usize) -> usize {
        length
    }
}

type SentDatagrams = Arc<Mutex<Vec<Vec<u8>>>>;

/// A socket that keeps what it sends, and receives nothing.
struct FakeSocket(SentDatagrams);

impl Socket for FakeSocket {
    fn local_address(&self) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 2], 20_000))
    }

    fn buffer_lengths(&self) -> BufferLengths {
        BufferLengths { send: 0, receive: 0 }
    }

    fn receive(&mut self, _limit: usize, _on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        Ok(0)
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let datagrams = batch.iter().flat_map(|outgoing| outgoing.datagrams);
        let mut sent = self.0.lock().unwrap();
        let before = sent.len();
        sent.extend(datagrams.map(|datagram| datagram.to_vec()));
        Ok(sent.len() - before)
    }

    fn connect(&mut self, _peer: SocketAddr) -> io::Result<()> {
        Ok(())
    }
}

/// An endpoint with this image. Also returns the datagrams that the endpoint sends.
fn endpoint(image: ReceiverImage) -> (ReceiveEndpoint, SentDatagrams) {
    let sent = Arc::new(Mutex::new(Vec::new()));
    let transport = Transport {
        registration_id: -1,
        socket: Box::new(FakeSocket(Arc::clone(&sent))),
        control: None,
        requests_setups: false,
        control_name: None,
        last_activity: Nanos(0),
        ttl: 0,
    };
    let settings = EndpointSettings {
        id: EndpointId(1),
        receiver_id: 7,
        group_tag: None,
        session_limit: i32::MAX,
        batch: 1,
    };
    let system = image.system.clone();
    let relay = Arc::new(crate::relay::Relay::new(runtime::random::Rng::new(1, "relay")));
    let mut endpoint = ReceiveEndpoint::new(settings, vec![transport], relay, system);
    endpoint.add_image(image);
    (endpoint, sent)
}

fn buffer(length: usize) -> AtomicBuffer {
    AtomicBuffer::new(Region::heap(length))
}

fn counters_manager() -> CountersManager {
    CountersManager::new(buffer(COUNTERS * METADATA_LENGTH), buffer(COUNTERS * VALUE_LENGTH), 0)
}

fn counter(counters: &mut CountersManager, value: i64) -> Counter {
    let mut counter = counters.allocate(CounterTypeId(0), &[], "", 0).unwrap();
    counter.set_release(value);
    counter
}

/// An image that begins at the position `start` at time 0, and uses CUBIC congestion control. It
/// ends if nothing arrives for more than 10 s.
fn image(counters: &mut CountersManager, start: i64) -> ReceiverImage {
    let description = LogDescription {
        session_id: SHAPE.session,
        stream_id: SHAPE.stream,
        mtu_length: SHAPE.mtu,
        term_length: TERM_LENGTH,
        page_size: PAGE_SIZE,
        ..LogDescription::default()
    };
    let length = usize::try_from(file_length(TERM_LENGTH, PAGE_SIZE)).unwrap();
    let log = LogBuffer::create_image(Region::heap(length), &description).unwrap();
    let now = Nanos(0);
    let name = CongestionName::Cubic;
    let congestion = Congestion::new(name, WINDOW, SHAPE.mtu, &LossConfig::default(), now);
    let image_counters = ImageCounters {
        hwm: counter(counters, start),
        rebuild: counter(counters, start),
        naks: counter(counters, 0),
        cubic: Some((counter(counters, 0), counter(counters, 0))),
    };
    let rebuilt = image_counters.rebuild.reader();
    let settings = ImageSettings {
        may_be_quiet: false,
        is_reliable: true,
        receiver_id: 7,
        group_tag: None,
        status_timeout: Nanos::from_millis(200),
        liveness_timeout: Nanos::from_secs(10),
    };
    let source = SocketAddr::from(([10, 0, 0, 1], 20_000));
    let delay = FeedbackDelay::Constant { delay: Nanos(0), retry: Nanos::from_secs(1) };
    ReceiverImage::new(
        Arc::new(ImageShared::new(5, SHAPE, log, rebuilt, congestion.window())),
        image_counters,
        settings,
        (Connections::new(-1, source, None, now), congestion),
        (
            LossDetector::new(delay),
            LossReporter::new((SHAPE.session, SHAPE.stream), "aeron:udp", "10.0.0.1:20000"),
        ),
        (start, now),
        SystemCounters::new(buffer(COUNTERS * VALUE_LENGTH)),
    )
}

/// Adds a subscriber whose client has stored this position.
fn subscribe(image: &mut ReceiverImage, counters: &mut CountersManager, position: i64) {
    let position = counter(counters, position).reader();
    let change = ImageChange::AddSubscriber { subscription: 3, position, is_tethered: true };
    image.on_change(change, Nanos(0));
}

/// Passes a frame of 64 bytes to the image.
fn receive(image: &mut ReceiverImage, term_offset: i32, now: Nanos) {
    let header = DataHeader {
        frame_length: 64,
        flags: flags::UNFRAGMENTED,
        frame_type: FrameType::DATA,
        term_offset,
        session_id: SHAPE.session,
        stream_id: SHAPE.stream,
        ..DataHeader::default()
    };
    let mut bytes = header.to_bytes().to_vec();
    bytes.resize(64, 1);
    let source = SocketAddr::from(([10, 0, 0, 1], 20_000));
    let origin = Origin { transport: -1, source: &source, control: None };
    image.on_data(&decode_data(&bytes).unwrap(), origin, now);
}

/// Runs a pass of the image and returns the frames that it sent.
fn work(image: &mut ReceiverImage, now: Nanos) -> Vec<Vec<u8>> {
    let mut sent = SentFrames::default();
    image.work(&mut sent, &mut LossReport::new(buffer(4096)), Now { mono: now, ..Now::default() });
    sent.0
}

/// The frame that arrives again is 20 KiB behind the image's position. That is more than the first
/// window of CUBIC, which has 10 packets (14 KiB), but less than the largest window (32 KiB).
#[test]
fn duplicate_data_within_the_largest_window_keeps_an_image_alive() {
    let start = 20_480;
    let mut silent = image(&mut counters_manager(), start);
    work(&mut silent, Nanos::from_secs(15));
    assert_eq!(silent.state(), ImageState::Gone);
    let mut image = image(&mut counters_manager(), start);
    receive(&mut image, 0, Nanos::from_secs(9));
    work(&mut image, Nanos::from_secs(15));
    assert_eq!(image.state(), ImageState::Active);
}

#[test]
fn the_session_id_of_the_responses_is_sent_at_once() {
    let mut image = image(&mut counters_manager(), 0);
    work(&mut image, Nanos(0));
    let change = ImageChange::SetResponseSession { session: Some(SessionId(5)) };
    image.on_change(change, Nanos(1));
    let frames = work(&mut image, Nanos(1));
    let Ok(Frame::ResponseSetup(setup)) = decode(&frames[0]) else { panic!("{frames:?}") };
    assert_eq!(setup.response_session_id, SessionId(5));
}

/// Clients write their positions, and may write a wrong one: no frame begins at 129. The receiver
/// rounds the position down to 128.
#[test]
fn a_subscriber_position_inside_a_frame_does_not_stop_the_receiver() {
    let mut counters = counters_manager();
    let mut image = image(&mut counters, 0);
    subscribe(&mut image, &mut counters, 129);
    receive(&mut image, 0, Nanos(0));
    // The frame at 64 is missing, but the subscriber's position is beyond it. So the receiver does
    // not wait for this frame.
    receive(&mut image, 128, Nanos(0));
    work(&mut image, Nanos(1));
    assert_eq!(image.shared.rebuild_position.get(), 192);
}

#[test]
fn a_gap_reduces_the_window_once_although_its_nak_is_repeated() {
    let mut counters = counters_manager();
    let mut image = image(&mut counters, 0);
    subscribe(&mut image, &mut counters, 0);
    let window_counter = |image: &ReceiverImage| image.counters.cubic.as_ref().unwrap().1.get();
    assert_eq!(window_counter(&image), i64::from(10 * SHAPE.mtu));
    receive(&mut image, 64, Nanos(0));
    work(&mut image, Nanos(0));
    // CUBIC reduces the window by 20 % after a loss.
    assert_eq!(window_counter(&image), i64::from(8 * SHAPE.mtu));
    let is_nak = |frame: &Vec<u8>| matches!(decode(frame), Ok(Frame::Nak(_)));
    receive(&mut image, 64, Nanos::from_secs(1));
    assert!(work(&mut image, Nanos::from_secs(1)).iter().any(is_nak));
    // CUBIC raises the window with time.
    assert_eq!(window_counter(&image), i64::from(10 * SHAPE.mtu));
}

#[test]
fn a_silent_sender_gets_no_naks_until_it_is_heard_again() {
    let mut counters = counters_manager();
    let mut image = image(&mut counters, 0);
    subscribe(&mut image, &mut counters, 0);
    let sends_nak = |image: &mut ReceiverImage, millis| {
        let frames = work(image, Nanos::from_millis(millis));
        frames.iter().any(|frame| matches!(decode(frame), Ok(Frame::Nak(_))))
    };
    receive(&mut image, 64, Nanos(0));
    assert_eq!([0, 1_000, 2_000].map(|at| sends_nak(&mut image, at)), [true, false, false]);
    receive(&mut image, 64, Nanos::from_secs(3));
    assert!(sends_nak(&mut image, 3_000));
}

#[test]
fn the_sender_is_notified_if_an_image_drains_and_is_released_in_one_pass() {
    let image = image(&mut counters_manager(), 0);
    let (correlation_id, system) = (image.shared.correlation_id, image.system.clone());
    let (mut endpoint, sent) = endpoint(image);
    let (mut events, _inbox) = queue::<ConductorEvent>(SystemCounter::ConductorProxyFails, &system);
    for change in [ImageChange::Drain, ImageChange::Release] {
        endpoint.on_image_change(correlation_id, change, &mut events, Nanos(0));
    }
    let sent = sent.lock().unwrap();
    let [frame] = &sent[..] else { panic!("{} datagrams", sent.len()) };
    let Ok(Frame::StatusMessage(message)) = decode(frame) else { panic!("{frame:?}") };
    assert_eq!(message.flags, flags::END_OF_STREAM);
}
