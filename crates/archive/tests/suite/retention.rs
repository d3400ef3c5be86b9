//! Tests of what a cluster needs to keep its disk use bounded: paced recordings, and deletions that
//! leave nothing behind and delay no extension.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use std::path::Path;

use crate::common::{DIRECTORY, Fixture, IPC, STREAM};
use archive_client::{RecordingSignal, SourceLocation};
use coracle_archive::Config;
use coracle_archive::config::SyncLevel;
use runtime::Nanos;
use wire::position::Position;

fn durable(config: &mut Config) {
    config.storage.file_sync_level = SyncLevel::Data;
    config.storage.catalog_file_sync_level = SyncLevel::Data;
}

/// Cuts the power of the host, and starts everything again.
fn cut_power(fixture: &mut Fixture) {
    fixture.world.power_cut(fixture.sites[0].host);
    fixture.restart_host(0);
}

/// Records `count` messages, and returns the id of the stopped recording.
fn record_and_stop(fixture: &mut Fixture, count: u32) -> i64 {
    fixture.sites[0].signals.clear();
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..count);
    fixture.await_recorded(0, id, publication.position());
    fixture.request(0, |it| it.stop_recording(IPC, STREAM)).unwrap();
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    id
}

#[test]
fn a_paced_recording_is_complete_and_takes_the_time_of_its_rate() {
    let mut fixture = Fixture::new(1, 1, durable);
    let (mut publication, id) = fixture.record(0, &format!("{IPC}|record-rate=1m"));
    let began = fixture.world.elapsed();
    fixture.publish(&mut publication, 0..800);
    fixture.await_recorded(0, id, publication.position());
    let expected_ms = publication.position().0 * 1_000 / (1 << 20);
    let taken_ms = (fixture.world.elapsed() - began).as_millis();
    assert!((taken_ms - expected_ms).abs() < 150, "{taken_ms} ms, expected {expected_ms}");
    cut_power(&mut fixture);
    assert_eq!(fixture.replay(0, id, None), (0..800).collect::<Vec<_>>());
}

#[test]
fn an_invalid_rate_is_refused() {
    let mut fixture = Fixture::new(1, 1, durable);
    let (channel, location) = ("aeron:ipc?record-rate=0", SourceLocation::Local);
    let answer = fixture.request(0, |it| it.start_recording(channel, STREAM, location, true));
    assert!(answer.unwrap_err().to_string().contains("record-rate=0: expected a positive"));
}

#[test]
fn a_recording_is_extended_while_its_first_segments_are_deleted() {
    let mut fixture = Fixture::new(1, 1, durable);
    let id = record_and_stop(&mut fixture, 300);
    fixture.requester(0).purge_segments(id, Position(128 << 10));
    let location = SourceLocation::Local;
    fixture.request(0, |it| it.extend_recording(id, IPC, STREAM, location, true)).unwrap();
}

#[test]
fn the_next_start_removes_the_files_of_a_recording_whose_purge_was_interrupted() {
    for delay_us in (0..20_000).step_by(500) {
        let mut fixture = Fixture::new(1, 1, durable);
        let id = record_and_stop(&mut fixture, 200);
        fixture.requester(0).purge_recording(id);
        fixture.run(Nanos(delay_us * 1_000));
        cut_power(&mut fixture);
        let is_listed = fixture.request(0, |it| it.list_recording(id)).unwrap().is_some();
        let has_files = fixture.file_names(0, DIRECTORY).iter().any(|it| it.starts_with("0-"));
        assert_eq!(has_files, is_listed, "power cut after {delay_us} us");
    }
}

#[test]
fn the_catalog_does_not_grow_while_recordings_come_and_go() {
    for has_wal in [false, true] {
        let tune = |config: &mut Config| {
            durable(config);
            (config.storage.catalog_capacity, config.storage.wal) = (4 << 10, Some(has_wal));
        };
        let mut fixture = Fixture::new(1, 1, tune);
        let mut kept = record_and_stop(&mut fixture, 3);
        for _ in 0..40 {
            let old = std::mem::replace(&mut kept, record_and_stop(&mut fixture, 3));
            fixture.request(0, |it| it.purge_recording(old)).unwrap();
        }
        cut_power(&mut fixture);
        let catalog = Path::new(DIRECTORY).join("archive.catalog");
        let files = fixture.world.ports(fixture.sites[0].archive).files;
        assert_eq!(files.entry(&catalog).unwrap().unwrap().length, 4 << 10);
        assert_eq!((kept, fixture.replay(0, kept, None)), (40, vec![0, 1, 2]));
    }
}
