//! The roles of `coracle bench archive`: a process with driver and archive, and clients that record
//! and replay a stream.

use archive::AllowAll;
use archive_client::{
    self, ArchiveClient, FromAnswer, NoCredentials, ReplayLength, ReplayParameters, Request,
    SourceLocation,
};
use coracle::prelude::*;
use memory::counters::CounterReader;
use os::thread::AgentThread;
use wire::counters::CounterTypeId;

use super::transport::start_driver;
use super::{ClientIdle, FRAGMENT_LIMIT, Options, offer, print_result, serve, wait_until, warm_up};
use crate::Failure;

/// Type of the archive's counters that show how far a stream is recorded. A key begins with the
/// recording id (8 bytes) and the session id of the publication (4 bytes).
const RECORDING_POSITION: CounterTypeId = CounterTypeId(100);

pub(super) fn archive(options: &Options) -> Result<(), Failure> {
    let driver = start_driver(options)?;
    let mut config = archive::Config::default();
    // Like the archive of Aeron, with which this one is compared.
    config.storage.switch_off_protection();
    options.set_properties(|name, value| config.set(name, value))?;
    let (ports, now) = (os::ports(None)?, os::clock::now());
    let client_config = options.client_config()?;
    let archive = archive::launch(config, client_config, Box::new(AllowAll), &ports, now)?;
    let archive = AgentThread::spawn(Box::new(archive), options.idle_strategy()?, ports.network)?;
    serve(&[driver, archive])
}

/// A publication that the archive records.
struct RecordedPublication {
    client: Client,
    archive: ArchiveClient,
    publication: ExclusivePublication,
    message: Vec<u8>,
    client_idle: ClientIdle,
    /// Counter with the position up to which the stream is recorded.
    position: CounterReader,
    /// The recording id.
    id: i64,
}

impl RecordedPublication {
    fn start(options: &Options) -> Result<Self, Failure> {
        let client = options.connect()?;
        let mut archive = connect(&client)?;
        let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
        let publication = client.add_exclusive_publication(channel, stream).wait()?;
        // `false`: the parameter `auto_stop` is off.
        let request = archive.start_recording(channel, stream, SourceLocation::Local, false);
        wait(&mut archive, request)?;
        let mut recording = None;
        wait_until("the recording", || {
            recording = client.counters().records().find_map(|record| {
                let id = record.key.first_chunk()?;
                let session = record.key.get(8..)?.first_chunk()?;
                let is_match = record.type_id == RECORDING_POSITION
                    && i32::from_le_bytes(*session) == publication.session_id().0;
                is_match.then_some((record.id, i64::from_le_bytes(*id)))
            });
            recording.is_some()
        })?;
        let (counter, id) = recording.ok_or("no recording")?;
        let position = client.counters().reader(counter)?;
        let (message, client_idle) = (options.message()?, options.client_idle()?);
        Ok(Self { client, archive, publication, message, client_idle, position, id })
    }

    /// Publishes `count` messages, and waits until the last of them is recorded.
    fn write(&mut self, count: u64) -> Result<(), Failure> {
        for _ in 0..count {
            offer(&mut self.publication, &self.message, self.client_idle)?;
        }
        let end = self.publication.position().0;
        while self.position.get() < end {
            self.client_idle.idle();
        }
        // Reads the archive's pings. Otherwise they would fill their stream after some time, and
        // the archive would close the session.
        let _ = self.archive.poll(os::clock::now())?;
        Ok(())
    }

    /// Replays the recording from its start, and waits until `count` messages have arrived.
    fn replay(&mut self, channel: &str, count: u64) -> Result<(), Failure> {
        const STREAM: StreamId = StreamId(7777);
        let length = ReplayLength::Bytes(self.publication.position().0);
        let parameters = ReplayParameters { length, ..ReplayParameters::default() };
        let request = self.archive.replay(self.id, channel, STREAM, &parameters);
        let session = wait(&mut self.archive, request)?.session_id().0;
        let channel = format!("{channel}?session-id={session}");
        let mut subscription = self.client.add_subscription(&channel, STREAM).wait()?;
        let mut received = 0;
        while received < count {
            if subscription.poll(FRAGMENT_LIMIT, |_| received += 1) == 0 {
                self.client_idle.idle();
            }
        }
        Ok(())
    }
}

/// Measures how long it takes until `count` messages are recorded.
pub(super) fn record(options: &Options) -> Result<(), Failure> {
    let count = options.number("count")?;
    let mut recorded = RecordedPublication::start(options)?;
    warm_up(options, |_| {
        recorded.write(count)?;
        delete_old_segments(options.text("segments")?)?;
        Ok(count)
    })?;
    let position = recorded.publication.position();
    println!("MEASURING");
    let start = os::clock::now_mono();
    recorded.write(count)?;
    let span = os::clock::now_mono() - start;
    let bytes = recorded.publication.position().0 - position.0;
    print_result(count, bytes.try_into()?, span);
    Ok(())
}

/// Deletes all segment files but the last two, so that a long warm-up does not fill the disk. A
/// purge by the archive would still be at work when the measurement begins.
fn delete_old_segments(directory: &str) -> Result<(), Failure> {
    let position = |name: &str| name.strip_suffix(".rec")?.split_once('-')?.1.parse::<u64>().ok();
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        segments.extend(entry.file_name().to_str().and_then(position).map(|at| (at, entry.path())));
    }
    segments.sort();
    Ok(segments.iter().rev().skip(2).try_for_each(|(_, path)| std::fs::remove_file(path))?)
}

/// Records `count` messages and replays them again and again. Measures the first replay after the
/// warm-up.
pub(super) fn replay(options: &Options) -> Result<(), Failure> {
    let (count, channel) = (options.number("count")?, options.text("replay-channel")?);
    let mut recorded = RecordedPublication::start(options)?;
    recorded.write(count)?;
    warm_up(options, |_| recorded.replay(channel, count).map(|()| count))?;
    println!("MEASURING");
    let start = os::clock::now_mono();
    recorded.replay(channel, count)?;
    let span = os::clock::now_mono() - start;
    print_result(count, recorded.publication.position().0.try_into()?, span);
    Ok(())
}

/// Waits until the archive has opened a session.
pub(super) fn connect(client: &Client) -> Result<ArchiveClient, Failure> {
    let config = archive_client::Config::default();
    let now = os::clock::now();
    let mut connecting = ArchiveClient::connect(config, Box::new(NoCredentials), client, now)?;
    loop {
        if let Some(archive) = connecting.poll(os::clock::now())? {
            return Ok(archive);
        }
        std::thread::yield_now();
    }
}

/// Waits for the answer to a request.
pub(super) fn wait<T: FromAnswer>(
    archive: &mut ArchiveClient,
    request: Request<T>,
) -> Result<T, Failure> {
    loop {
        let _ = archive.poll(os::clock::now())?;
        if let Some(answer) = archive.take(request) {
            return Ok(answer?);
        }
        std::thread::yield_now();
    }
}
