//! The path of a recording: an archive writes a publication of its own host to a segment file.

use std::path::{Path, PathBuf};

use archive::AllowAll;
use archive::checksum::Checksum;
use archive::config::SyncLevel;
use archive_client::{ArchiveClient, NoCredentials, SourceLocation};
use client::Client;
use runtime::{Agent as _, Nanos};
use wire::counters::CounterTypeId;
use wire::position::StreamId;

use crate::side::{Clock, Side};
use crate::{Failure, run};

/// Number of rounds, and of messages in each round. Together they have 17 MB.
const ROUNDS: usize = 250;
const MESSAGES: usize = 64;
const STREAM: StreamId = StreamId(7);
/// Type of the counter that shows how far a stream is recorded.
const RECORDING_POSITION: CounterTypeId = CounterTypeId(100);

/// Real time for a sync. If one takes longer, its end is not counted, and the figure is too low.
const SYNC_TIME: Nanos = Nanos::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// Many messages of 1 KiB at a time.
    Unsynced,
    /// Syncs and checksums as in the profile `safe`, for one message of 100 B at a time.
    Safe,
}

/// Returns the number of messages.
pub(crate) fn record(durability: Durability) -> Result<usize, Failure> {
    let name = format!("coracle-instructions-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    let result = record_in(&directory, durability);
    // There is no directory if the archive has not started.
    let _ = std::fs::remove_dir_all(&directory);
    result
}

fn config(directory: &Path, durability: Durability) -> archive::Config {
    let mut config = archive::Config::default();
    config.storage.directory = PathBuf::from(directory);
    config.storage.segment_file_length = 32 << 20;
    // The default depends on the kernel and the file system.
    config.storage.large_folios = Some(false);
    config.storage.switch_off_protection();
    if durability == Durability::Safe {
        let storage = &mut config.storage;
        (storage.file_sync_level, storage.catalog_file_sync_level) =
            (SyncLevel::Data, SyncLevel::Data);
        (storage.record_checksum, storage.wal) = (Some(Checksum::Crc32c), Some(true));
    }
    config.control.channel_enabled = false;
    config.control.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
    config
}

/// The position up to which the only recording is written; `None` if there is no recording.
fn recorded(client: &Client) -> Option<i64> {
    let mut records = client.counters().records();
    records.find(|record| record.type_id == RECORDING_POSITION).map(|record| record.value)
}

fn record_in(directory: &Path, durability: Durability) -> Result<usize, Failure> {
    let (ports, mut clock) = (os::ports(Some(7))?, Clock::start());
    let mut side = Side::launch("archive", &ports, &mut clock)?;
    let aeron = client::Config { directory: side.directory.clone(), ..Default::default() };
    let authenticator = Box::new(AllowAll);
    let mut archive =
        archive::launch(config(directory, durability), aeron, authenticator, &ports, clock.now())?;
    clock.wait("the archive", |now| {
        side.step(now)?;
        let _work = archive.do_work(now)?;
        Ok(archive.is_running().then_some(()))
    })?;
    let config = archive_client::Config::default();
    let credentials = Box::new(NoCredentials);
    let mut connecting = ArchiveClient::connect(config, credentials, &side.client, clock.now())?;
    let mut requester = clock.wait("a session with the archive", |now| {
        side.step(now)?;
        let _work = archive.do_work(now)?;
        Ok(connecting.poll(now)?)
    })?;
    let pending = side.client.add_exclusive_publication("aeron:ipc", STREAM);
    let mut publication = side.wait(&mut clock, pending)?;
    let request = requester.start_recording("aeron:ipc", STREAM, SourceLocation::Local, false);
    clock.wait("the recording", |now| {
        side.step(now)?;
        let _work = archive.do_work(now)?;
        let _work = requester.poll(now)?;
        // Ends with the cause if the archive has refused the request.
        requester.take(request).transpose()?;
        Ok((publication.is_connected() && recorded(&side.client).is_some()).then_some(()))
    })?;
    let message = [7; 1024];
    let mut offered = 0;
    for _ in 0..ROUNDS {
        if durability == Durability::Safe {
            offered += usize::from(publication.offer(&message[..100]).is_ok());
            let now = clock.advance(Nanos::from_micros(20));
            let _work = run(true, || archive.do_work(now))?;
            os::thread::sleep(SYNC_TIME);
        } else {
            offered += (0..MESSAGES).filter(|_| publication.offer(&message).is_ok()).count();
        }
        let now = clock.advance(Nanos::from_micros(20));
        let _work = run(true, || archive.do_work(now))?;
        side.step(now)?;
    }
    // A pass of the recorder ends where a term ends, so the last messages may need another pass.
    let end = publication.position().0;
    clock.wait("the end of the recording", |now| {
        let _work = run(true, || archive.do_work(now))?;
        side.step(now)?;
        Ok((recorded(&side.client) == Some(end)).then_some(()))
    })?;
    archive.on_close(clock.now());
    Ok(offered)
}
