//! A session with an archive, with the archive and its driver on threads, as a program uses them.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use std::path::PathBuf;

use archive_client::{RecordingMatch, RecordingPosition, ReplayParameters, ReplicationParameters};
use coracle::prelude::*;
use coracle::{Archive, ArchiveSession, ArchiveSessionError};
use runtime::Nanos;

const CHANNEL: &str = "aeron:ipc?term-length=64k";

/// A driver and an archive, whose directories are removed at the end.
struct Fixture {
    directory: PathBuf,
    archive: Option<Archive>,
    driver: Option<Driver>,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let name = format!("coracle-archive-session-{}-{name}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        let mut config = driver::Config::at(directory.join("driver"));
        config.terms.ipc_term_length = 64 << 10;
        let driver = Driver::launch(config).unwrap();
        let mut config = archive::Config::default();
        config.storage.directory = directory.join("archive");
        config.storage.segment_file_length = 64 << 10;
        // The archive accepts requests only from its own host.
        config.control.channel_enabled = false;
        config.control.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
        let archive = Archive::launch(config, aeron(&directory)).unwrap();
        Self { directory, archive: Some(archive), driver: Some(driver) }
    }

    fn connect(&self) -> Result<ArchiveSession, ArchiveSessionError> {
        ArchiveSession::connect(archive_client::Config::default(), aeron(&self.directory))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        drop((self.archive.take(), self.driver.take()));
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn aeron(directory: &std::path::Path) -> client::Config {
    client::Config { directory: directory.join("driver"), ..client::Config::default() }
}

/// Repeats `attempt` until it returns a value. Fails the test after 50,000 attempts, which take at
/// least 10 s.
fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    for _ in 0..50_000 {
        if let Some(value) = attempt() {
            return value;
        }
        os::thread::sleep(Nanos::from_micros(200));
    }
    panic!("timed out");
}

#[test]
fn a_session_records_replays_and_purges_a_stream() {
    let fixture = Fixture::new("purge");
    let session = fixture.connect().unwrap();
    let mut publication =
        session.add_recorded_exclusive_publication(CHANNEL, StreamId(10)).unwrap();
    let position = until(|| publication.offer(b"order").ok());
    let criteria = RecordingMatch {
        recording_id_min: 0,
        channel_fragment: "aeron:ipc",
        stream_id: StreamId(10),
        session_id: publication.session_id(),
    };
    let id = until(|| session.find_last_matching_recording(&criteria).unwrap());
    until(|| (session.max_recorded_position(id).unwrap() == position).then_some(()));

    let parameters = ReplayParameters::default();
    let mut replay = session.replay(id, CHANNEL, StreamId(11), &parameters).unwrap();
    let mut received = Vec::new();
    until(|| {
        replay.poll(10, |fragment| received.push(fragment.payload().to_vec()));
        (!received.is_empty()).then_some(())
    });
    assert_eq!(received, [b"order"]);

    session.request(|archive| archive.stop_all_replays(Some(id))).unwrap();
    assert!(session.stop_recording_by_identity(id).unwrap());
    // The archive refuses until recording and replay have ended.
    until(|| session.purge_recording(id).ok());
    assert_eq!(session.list_recording(id).unwrap(), None);
    assert!(session.list_recordings(0, 10).unwrap().is_empty());
    session.close();
}

#[test]
fn the_counter_of_a_recorded_publication_exists_until_its_recording_is_stopped() {
    let fixture = Fixture::new("counter");
    let session = fixture.connect().unwrap();
    let (client, archive_id) = (session.client(), session.archive_id());
    let orders = session.add_recorded_publication(CHANNEL, StreamId(10)).unwrap();
    let position = until(|| orders.offer(b"order").ok());
    let counter = until(|| RecordingPosition::of_session(client, orders.session_id(), archive_id));
    until(|| (counter.get(client) == Some(position)).then_some(()));
    let find = |archive_id| RecordingPosition::of_recording(client, 0, archive_id);
    assert_eq!(find(None).unwrap().counter_id(), counter.counter_id());
    assert!(find(archive_id.map(|id| id + 1)).is_none());

    let stop = || session.stop_recording_publication(CHANNEL, StreamId(10), orders.session_id());
    assert!(stop().unwrap() && !stop().unwrap());
    until(|| counter.get(client).is_none().then_some(()));
}

/// The archive copies one of its own recordings.
#[test]
fn a_replication_returns_the_id_of_the_copy_or_its_failure() {
    let fixture = Fixture::new("copy");
    let session = fixture.connect().unwrap();
    let mut publication =
        session.add_recorded_exclusive_publication(CHANNEL, StreamId(10)).unwrap();
    let position = until(|| publication.offer(b"order").ok());
    until(|| (session.max_recorded_position(0).ok() == Some(position)).then_some(()));
    drop(publication);
    until(|| session.list_recording(0).unwrap()?.stop_position);

    let (parameters, timeout) = (ReplicationParameters::default(), Nanos::from_secs(10));
    let replicate = |id| session.replicate(id, "aeron:ipc", StreamId(10), &parameters, timeout);
    let copy = replicate(0).unwrap();
    assert_ne!(copy, 0);
    until(|| (session.max_recorded_position(copy).unwrap() == position).then_some(()));
    let failed = replicate(99);
    assert!(matches!(failed, Err(ArchiveSessionError::Replication { .. })), "{failed:?}");
}

#[test]
fn refusals_and_the_end_of_the_archive_are_errors() {
    let mut fixture = Fixture::new("errors");
    let session = fixture.connect().unwrap();
    let refused = session.truncate_recording(7, Position(0));
    assert!(matches!(refused, Err(ArchiveSessionError::Request(_))), "{refused:?}");
    let invalid = session.replay(7, "ipc", StreamId(1), &ReplayParameters::default());
    assert!(matches!(invalid.err(), Some(ArchiveSessionError::Channel { .. })));
    assert_eq!(session.next_signal(Nanos(0)), None);
    fixture.archive.take().unwrap().close().unwrap();
    let ended = session.list_recordings(0, 10);
    assert!(matches!(ended, Err(ArchiveSessionError::Request(_))), "{ended:?}");
}
