//! Tests of persistent subscriptions and of recording events. In each test the archive and its
//! driver are of one side, and the reader and its driver of the other.

use std::path::PathBuf;

use archive::AllowAll;
use archive_client::{
    self, NoCredentials, PersistentParameters, PersistentSubscription, RecordingEvent,
    RecordingEvents, RecordingSignal, ReplayParameters, SourceLocation, StartPosition,
};
use coracle::ArchiveSession;
use coracle::prelude::*;

use crate::archive::{CONTENT, IPC, RECORDED_IPC, path_text, start_aeron_archive_with};
use crate::archive_session::{Node, Session};
use crate::content::Checker;
use crate::coracle_side::{self, Deadline, Publisher, STREAM};
use crate::members::Side::{self, Aeron, Coracle};
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{Channel, port};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_persistent_subscription_reads_from_coracle_archive",
        &[(Interface::PersistentSubscriptions, AeronWithCoracle)],
        aeron_persistent_subscription,
    )
    .with_later_aeron(),
    test(
        "coracle_persistent_subscription_reads_from_aeron_archive",
        &[(Interface::PersistentSubscriptions, CoracleWithAeron)],
        coracle_persistent_subscription,
    ),
    test(
        "coracle_session_replays_from_aeron_archive_without_a_known_port",
        &[(Interface::ArchiveClient, CoracleWithAeron)],
        coracle_session_replays,
    ),
    test(
        "aeron_client_receives_recording_events_of_coracle_archive",
        &[(Interface::RecordingEvents, AeronWithCoracle)],
        aeron_client_receives_events,
    ),
    test(
        "coracle_client_receives_recording_events_of_aeron_archive",
        &[(Interface::RecordingEvents, CoracleWithAeron)],
        coracle_client_receives_events,
    ),
];

/// Number of messages that are published in each step.
const COUNT: u64 = 100;
const REPLAY_STREAM: StreamId = StreamId(STREAM.0 + 1);
/// The default stream of recording events.
const EVENTS_STREAM: StreamId = StreamId(30);

/// A multi-destination channel, which any number of subscribers can join.
struct DynamicChannel(u16);

impl DynamicChannel {
    fn for_publisher(&self) -> String {
        format!("aeron:udp?control-mode=dynamic|control=127.0.0.1:{}", self.0)
    }

    fn for_subscriber(&self) -> String {
        format!("{}|endpoint=127.0.0.1:0", self.for_publisher())
    }
}

/// An archive with its driver.
struct Source {
    directory: PathBuf,
    control: String,
    events: DynamicChannel,
    /// The running archive of Aeron or of Coracle.
    archive: (Option<Peer>, Option<Node>),
}

impl Source {
    fn start(context: &TestContext, side: Side) -> Result<Self, String> {
        let (files, control) = (context.work.join("archive"), Channel::udp().uri());
        let events = DynamicChannel(port());
        let (directory, archive) = if side == Aeron {
            let options = [("events", events.for_publisher())];
            let (peer, directory) = start_aeron_archive_with(context, &files, &control, &options)?;
            (directory, (Some(peer), None))
        } else {
            let mut config = archive::Config::default();
            (config.events.enabled, config.events.channel) = (true, events.for_publisher());
            let directory = context.work.join("source");
            let node = Node::start_with(&directory, &files, &control, config, Box::new(AllowAll))?;
            (directory, (None, Some(node)))
        };
        Ok(Self { directory, control, events, archive })
    }

    /// Records [`COUNT`] messages, and stops the recording. Returns the events that a subscriber
    /// must receive first and last, in the format of `java/RecordedStreams.java`.
    fn record(&self) -> Result<[String; 2], String> {
        let recording =
            Session::connect(&self.directory, IPC)?.record(RECORDED_IPC, (CONTENT, COUNT))?;
        let stop = recording.stop_position.ok_or("the recording has not stopped")?.0;
        Ok([format!("started 0 0 {} {RECORDED_IPC}", STREAM.0), format!("stopped 0 0 {stop}")])
    }

    fn close(self) -> Result<(), String> {
        self.archive.0.map(Peer::finish).transpose()?;
        self.archive.1.map_or(Ok(()), Node::close)
    }
}

/// A live stream that the source records as recording 0.
struct LiveStream {
    channel: DynamicChannel,
    publisher: Publisher,
    session: Session,
    published: u64,
}

impl LiveStream {
    /// Starts the recording, and publishes the first messages.
    fn start(source: &Source) -> Result<Self, String> {
        let channel = DynamicChannel(port());
        // With `ssc`, the publisher continues while only the archive receives the stream.
        let published = format!("{}|term-length=1m|ssc=true", channel.for_publisher());
        let mut session = Session::connect(&source.directory, IPC)?;
        let request =
            session.archive.start_recording(&published, STREAM, SourceLocation::Local, false);
        session.wait(request)?;
        let publisher = Publisher::add(&session.client, &published, true)?;
        session.wait_for_signal(RecordingSignal::Start, None)?;
        let mut stream = Self { channel, publisher, session, published: 0 };
        stream.publish()?;
        Ok(stream)
    }

    /// Publishes [`COUNT`] more messages.
    fn publish(&mut self) -> Result<(), String> {
        let numbers = self.published..self.published + COUNT;
        self.published = numbers.end;
        self.publisher.offer_range(CONTENT, numbers, || self.session.poll()).map(drop)
    }
}

/// The channels for responses and replays on which a reader needs no known port: an endpoint with
/// port 0, and a response channel.
fn reader_channels() -> [String; 2] {
    let response = format!("aeron:udp?control-mode=response|control=127.0.0.1:{}", port());
    ["aeron:udp?endpoint=127.0.0.1:0".to_string(), response]
}

fn client_config(source: &Source, response_channel: &str) -> archive_client::Config {
    archive_client::Config {
        control_channel: source.control.clone(),
        response_channel: response_channel.to_string(),
        ..archive_client::Config::default()
    }
}

fn summary(live: &LiveStream) -> String {
    format!(
        "{} messages, replayed and then live, with port 0 and a response channel",
        live.published
    )
}

fn aeron_persistent_subscription(context: &TestContext) -> Result<String, String> {
    let source = Source::start(context, Coracle)?;
    let mut live = LiveStream::start(&source)?;
    for channel in reader_channels() {
        let options = [
            ("dir", path_text(&context.work.join("reader"))),
            ("control", source.control.clone()),
            ("response", channel),
            ("live", live.channel.for_subscriber()),
            ("recording", "0".to_string()),
            ("stream", STREAM.0.to_string()),
            ("count", (live.published + COUNT).to_string()),
            ("seed", CONTENT.seed.to_string()),
            ("min", CONTENT.minimum.to_string()),
            ("max", CONTENT.maximum.to_string()),
        ];
        let mut reader = context.java.start("persistent", &options)?;
        reader.expect("LIVE")?;
        live.publish()?;
        reader.finish()?;
    }
    let summary = summary(&live);
    drop(live);
    source.close()?;
    Ok(summary)
}

fn coracle_persistent_subscription(context: &TestContext) -> Result<String, String> {
    let source = Source::start(context, Aeron)?;
    let mut live = LiveStream::start(&source)?;
    let driver = coracle_side::start_driver(&context.work.join("reader"), 0.0)?;
    for channel in reader_channels() {
        let client = coracle_side::connect(driver.directory())?;
        let archive = client_config(&source, &channel);
        let parameters = PersistentParameters {
            recording_id: 0,
            start: StartPosition::RecordingStart,
            live_channel: live.channel.for_subscriber(),
            live_stream_id: STREAM,
            replay_channel: channel,
            replay_stream_id: REPLAY_STREAM,
        };
        let now = os::clock::now();
        let reader = PersistentSubscription::new(parameters, archive, NoCredentials, &client, now);
        let mut reader = reader.map_err(|error| error.to_string())?;
        let mut checker = Checker::new(CONTENT);
        read_until_live(&mut reader, &mut checker, live.published)?;
        live.publish()?;
        read_until_live(&mut reader, &mut checker, live.published)?;
        reader.close();
    }
    let summary = summary(&live);
    drop(live);
    source.close()?;
    Ok(summary)
}

/// Polls until the subscription reads the live stream, and `checker` has seen `count` messages.
fn read_until_live(
    reader: &mut PersistentSubscription,
    checker: &mut Checker,
    count: u64,
) -> Result<(), String> {
    let deadline = Deadline::new();
    while !reader.is_live() || checker.next_number < count {
        let mut checked = Ok(());
        let polled = reader.poll(64, os::clock::now(), |message| {
            checked = checked.clone().and_then(|()| checker.check(message.payload()));
        });
        checked?;
        if polled.map_err(|error| error.to_string())? == 0 {
            deadline.pause(&format!("the live stream, after message {}", checker.next_number))?;
        }
    }
    Ok(())
}

fn coracle_session_replays(context: &TestContext) -> Result<String, String> {
    let source = Source::start(context, Aeron)?;
    source.record()?;
    let driver = coracle_side::start_driver(&context.work.join("reader"), 0.0)?;
    for channel in reader_channels() {
        let aeron = client::Config { directory: driver.directory().into(), ..Default::default() };
        let session = ArchiveSession::connect(client_config(&source, &channel), aeron);
        let session = session.map_err(|error| error.to_string())?;
        let replay = session.replay(0, &channel, REPLAY_STREAM, &ReplayParameters::default());
        let mut replay = replay.map_err(|error| error.to_string())?;
        let (mut checker, mut assembler) = (Checker::new(CONTENT), FragmentAssembler::new());
        let (deadline, mut checked) = (Deadline::new(), Ok(()));
        while checked.is_ok() && checker.next_number < COUNT {
            replay.poll(1, |fragment| {
                assembler
                    .on_fragment(fragment, |message| checked = checker.check(message.payload()));
            });
            deadline.pause(&format!("the replay on {channel}"))?;
        }
        checked?;
        session.close();
    }
    source.close()?;
    Ok(format!("{COUNT} messages, with port 0 and a response channel"))
}

/// Checks the first and the last event, and that there are reports of progress between them.
fn check_events(events: &[String], [first, last]: &[String; 2]) -> Result<String, String> {
    match events {
        [started, between @ .., stopped]
            if (started, stopped) == (first, last)
                && !between.is_empty()
                && between.iter().all(|event| event.starts_with("progress 0 0 ")) =>
        {
            Ok(format!("start, {} reports of progress, stop", between.len()))
        }
        _ => Err(format!("expected {first}, progress, {last}: {events:?}")),
    }
}

fn aeron_client_receives_events(context: &TestContext) -> Result<String, String> {
    let source = Source::start(context, Coracle)?;
    let directory = path_text(&context.work.join("reader"));
    let options = [("dir", directory), ("events", source.events.for_subscriber())];
    let mut reader = context.java.start("recording-events", &options)?;
    reader.expect("READY")?;
    let expected = source.record()?;
    let lines = reader.finish()?;
    source.close()?;
    let events = lines.iter().filter_map(|line| line.strip_prefix("EVENT "));
    check_events(&events.map(str::to_string).collect::<Vec<_>>(), &expected)
}

fn coracle_client_receives_events(context: &TestContext) -> Result<String, String> {
    let source = Source::start(context, Aeron)?;
    let driver = coracle_side::start_driver(&context.work.join("reader"), 0.0)?;
    let client = coracle_side::connect(driver.directory())?;
    let subscription = client.add_subscription(&source.events.for_subscriber(), EVENTS_STREAM);
    let mut reader = RecordingEvents::new(subscription.wait().map_err(|it| it.to_string())?);
    let (deadline, mut events) = (Deadline::new(), Vec::new());
    while !reader.subscription().is_connected() {
        reader.poll(1, drop);
        deadline.pause("the stream of recording events")?;
    }
    let expected = source.record()?;
    while events.last() != Some(&expected[1]) {
        reader.poll(100, |event| events.push(describe(event)));
        deadline.pause(&format!("the event of the stop, after {events:?}"))?;
    }
    source.close()?;
    check_events(&events, &expected)
}

fn describe(event: RecordingEvent) -> String {
    match event {
        RecordingEvent::Started { recording_id, start_position, stream_id, channel, .. } => {
            format!("started {recording_id} {} {} {channel}", start_position.0, stream_id.0)
        }
        RecordingEvent::Progress { recording_id, start_position, position } => {
            format!("progress {recording_id} {} {}", start_position.0, position.0)
        }
        RecordingEvent::Stopped { recording_id, start_position, stop_position } => {
            format!("stopped {recording_id} {} {}", start_position.0, stop_position.0)
        }
    }
}
