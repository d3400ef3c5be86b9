//! Tests of a running archive with damaged recordings. Site 0 has the damage, site 1 a twin.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use std::path::Path;

use archive_client::{
    PieceOrigin, PieceOutcome, RecordingSignal, ReplayParameters, SourceLocation,
};
use client::{CounterTypeId, ExclusivePublication};
use coracle_archive::checksum::Checksum;
use coracle_archive::config::SyncLevel;
use runtime::Nanos;
use runtime::files::{SyncKind, read_start, write_all_at};
use wire::archive::corruption::{CorruptionKey, TYPE_ID};
use wire::position::Position;

use crate::common::{DIRECTORY, Fixture, IPC, STREAM};

const SEGMENT: i64 = 128 << 10;
const COUNT: u32 = 250;

/// Recording 0 of both sites has the same messages in three segments.
struct Twins {
    fixture: Fixture,
    /// The position after each message.
    ends: Vec<i64>,
    /// Keeps the recording of site 0 active.
    publication: Option<ExclusivePublication>,
}

fn channel(position: i64) -> String {
    format!("{IPC}|init-term-id=0|term-id={}|term-offset={}", position >> 16, position & 0xffff)
}

impl Twins {
    fn new(seed: u64) -> Self {
        let mut fixture = Fixture::new(seed, 2, |config| {
            let storage = &mut config.storage;
            (storage.file_sync_level, storage.catalog_file_sync_level) =
                (SyncLevel::Data, SyncLevel::Data);
            (storage.record_checksum, storage.replay_checksum) =
                (Some(Checksum::Crc32c), Some(Checksum::Crc32c));
            storage.wal = Some(true);
        });
        let (mut ends, mut last) = (Vec::new(), None);
        for site in [1, 0] {
            let (mut publication, _) = fixture.record(site, &channel(0));
            ends.clear();
            for number in 0..COUNT {
                fixture.publish(&mut publication, number..number + 1);
                ends.push(publication.position().0);
            }
            fixture.await_recorded(site, 0, publication.position());
            last = Some(publication);
        }
        Self { fixture, ends, publication: last }
    }

    fn end(&self) -> i64 {
        *self.ends.last().unwrap()
    }

    fn stop(&mut self) {
        self.publication = None;
        self.fixture.until("the recording stops", |it| it.has_signal(0, RecordingSignal::Stop));
    }

    fn read(&self, name: &str) -> Vec<u8> {
        let file = self.fixture.sites[0].ports.files.open(&Path::new(DIRECTORY).join(name));
        read_start(&*file.unwrap(), u64::MAX).unwrap()
    }

    /// Overwrites bytes durably, without making the header checksums outdated.
    fn damage(&self, position: i64, bytes: &[u8]) {
        let (files, name) = (&self.fixture.sites[0].ports.files, position & -SEGMENT);
        for (suffix, offset, bytes) in [("", position % SEGMENT, bytes), (".sum", 12, &[0])] {
            let file = files.open(&Path::new(DIRECTORY).join(format!("0-{name}.rec{suffix}")));
            let file = file.unwrap();
            write_all_at(&*file, bytes, offset as u64).unwrap();
            file.sync(SyncKind::All).unwrap();
        }
    }

    fn reported(&self) -> Vec<i64> {
        let records = self.fixture.sites[0].client.counters().records();
        let counters = records.filter(|it| it.type_id == CounterTypeId(TYPE_ID));
        counters.map(|it| CorruptionKey::decode(&it.key).unwrap().position).collect()
    }

    /// The starts of the holes, a moment later.
    fn holes(&mut self) -> Vec<i64> {
        self.fixture.run(Nanos::from_millis(20));
        let holes = self.fixture.request(0, |it| archive_client::list_holes(it, 0)).unwrap();
        assert_eq!(holes.unsearched, None);
        holes.ranges.iter().map(|(start, _)| start.0).collect()
    }

    fn repair(&mut self) {
        for start in self.holes() {
            let mut outcome = PieceOutcome::Next { position: Position(start), offset: 0 };
            while let PieceOutcome::Next { position, offset } = outcome {
                // Many frames are longer than such a piece.
                let piece = self
                    .fixture
                    .request(1, |it| archive_client::read_piece(it, 0, position, offset, 1_000));
                let (piece, origin) = (piece.unwrap(), PieceOrigin::SameStream);
                let written = self.fixture.request(0, |it| {
                    archive_client::write_piece(it, 0, position, offset, &piece, origin)
                });
                outcome = written.unwrap();
            }
            assert_eq!(outcome, PieceOutcome::Closed);
        }
        assert_eq!((self.holes(), self.reported()), (vec![], vec![]));
    }

    /// Extends the recording from `position` with the messages from `first` on.
    fn extend(&mut self, position: i64, numbers: std::ops::Range<u32>) {
        let fixture = &mut self.fixture;
        fixture.sites[0].signals.clear();
        let mut publication = fixture.publication(0, &channel(position));
        let channel = format!("{IPC}|session-id={}", publication.session_id().0);
        let local = SourceLocation::Local;
        fixture.request(0, |it| it.extend_recording(0, &channel, STREAM, local, true)).unwrap();
        fixture.until("it is extended", |it| it.has_signal(0, RecordingSignal::Extend));
        fixture.publish(&mut publication, numbers);
        fixture.await_recorded(0, 0, publication.position());
        self.publication = Some(publication);
    }

    fn cut_power(&mut self) {
        self.publication = None;
        self.fixture.world.power_cut(self.fixture.sites[0].host);
        self.fixture.restart_host(0);
    }

    fn assert_whole(&mut self, count: u32) {
        assert_eq!(self.fixture.replay(0, 0, None), (0..count).collect::<Vec<_>>());
    }

    fn kept(&self) -> Vec<String> {
        self.fixture.file_names(0, "/archive/damaged")
    }
}

#[test]
fn a_replay_ends_at_a_hole_and_pieces_close_all_holes_of_an_active_recording() {
    let mut twins = Twins::new(1);
    let starts = [twins.ends[20], twins.ends[100], twins.ends[220]];
    twins.damage(starts[0], &[0; 600]);
    twins.damage(starts[1] + 33, &[0xee]);
    twins.damage(starts[2] + 5, &[0xee]);
    assert_eq!(twins.fixture.replay(0, 0, None), (0..=20).collect::<Vec<_>>());
    assert_eq!((twins.holes(), twins.reported()), (starts.to_vec(), vec![starts[0]]));
    assert_eq!(twins.fixture.sites[0].failures.len(), 1);
    twins.repair();
    twins.cut_power();
    twins.assert_whole(COUNT);
}

#[test]
fn a_replay_from_a_damaged_frame_is_refused_and_one_after_the_hole_works() {
    let mut twins = Twins::new(2);
    twins.stop();
    let (start, next) = (twins.ends[200], twins.ends[201]);
    twins.damage(start, &[0; 32]);
    let parameters = ReplayParameters { position: Some(Position(start)), ..Default::default() };
    assert!(twins.fixture.request(0, |it| it.replay(0, IPC, STREAM, &parameters)).is_err());
    assert_eq!(twins.holes(), [start]);
    let replayed = twins.fixture.replay(0, 0, Some(Position(next)));
    assert_eq!(replayed, (202..COUNT).collect::<Vec<_>>());
}

#[test]
fn a_wrong_position_of_a_piece_is_no_damage() {
    let mut twins = Twins::new(3);
    for (id, position) in [(0, twins.ends[9] + 32), (0, -32), (0, 7), (0, i64::MAX), (7, 0)] {
        let piece = twins
            .fixture
            .request(0, |it| archive_client::read_piece(it, id, Position(position), 0, 7_000));
        assert_eq!(piece.unwrap(), [], "{position}");
    }
    assert_eq!((twins.holes(), twins.reported()), (vec![], vec![]));
    let piece = twins
        .fixture
        .request(0, |it| archive_client::read_piece(it, 0, Position(0), 0, usize::MAX))
        .unwrap();
    assert!(piece.len() > 5_000 && twins.read("0-0.rec").starts_with(&piece));
    let origin = PieceOrigin::SameStream;
    let outcome = twins
        .fixture
        .request(0, |it| archive_client::write_piece(it, 0, Position(0), 0, &piece, origin));
    assert_eq!(outcome.unwrap(), PieceOutcome::Refused);
}

#[test]
fn a_recording_keeps_its_length_without_its_last_segment_and_is_extended_before_the_repair() {
    let mut twins = Twins::new(4);
    let (end, files) = (twins.end(), twins.fixture.sites[0].ports.files.clone());
    twins.fixture.world.kill(twins.fixture.sites[0].archive);
    files.remove(&Path::new(DIRECTORY).join(format!("0-{}.rec", end & -SEGMENT))).unwrap();
    twins.publication = None;
    twins.fixture.restart_archive(0);
    assert_eq!(twins.fixture.stop_position(0, 0), Some(Position(end)));
    assert_eq!((twins.holes(), twins.reported()), (vec![end & -SEGMENT], vec![end & -SEGMENT]));
    twins.extend(end, COUNT..COUNT + 5);
    twins.cut_power();
    twins.repair();
    twins.assert_whole(COUNT + 5);
}

/// Damages the last frame so that its length is unknown, and restarts. Returns its position.
fn open_the_end(twins: &mut Twins) -> i64 {
    let (end, last) = (twins.end(), twins.ends[COUNT as usize - 2]);
    twins.damage(last, &vec![0; (end - last) as usize]);
    twins.damage(last, &[9; 32]);
    let name = Path::new(DIRECTORY).join(format!("0-{}.rec.sum", end & -SEGMENT));
    let checksums = twins.fixture.sites[0].ports.files.open(&name).unwrap();
    checksums.set_length(0).and_then(|()| checksums.sync(SyncKind::All)).unwrap();
    twins.cut_power();
    last
}

#[test]
fn a_truncation_at_an_open_end_confirms_it() {
    let mut twins = Twins::new(8);
    let last = open_the_end(&mut twins);
    let stop = twins.fixture.stop_position(0, 0).unwrap();
    twins.fixture.request(0, |it| it.truncate_recording(0, stop)).unwrap();
    twins.extend(stop.0, 0..3);
    assert_eq!((twins.holes(), twins.fixture.recorded(0, 0) > Some(stop.0)), (vec![last], true));
}

#[test]
fn a_recording_with_an_open_end_is_extended_only_after_the_repair() {
    let mut twins = Twins::new(5);
    let (end, last) = (twins.end(), open_the_end(&mut twins));
    let stop = twins.fixture.stop_position(0, 0).unwrap().0;
    assert!(last < stop && stop < end, "{last} {stop} {end}");
    let local = SourceLocation::Local;
    let refused = twins.fixture.request(0, |it| it.extend_recording(0, IPC, STREAM, local, true));
    assert!(refused.unwrap_err().to_string().contains("its last frames are damaged"));
    twins.repair();
    twins.extend(end, COUNT..COUNT + 5);
    twins.stop();
    twins.assert_whole(COUNT + 5);
}

#[test]
fn a_truncation_at_a_hole_keeps_the_bytes_until_the_recording_has_grown_again() {
    for seed in 0..12 {
        let mut twins = Twins::new(seed);
        twins.stop();
        let (hole, end) = (twins.ends[20], twins.end());
        twins.damage(hole, &[0; 512]);
        let before = ["0-0.rec", "0-131072.rec"].map(|name| twins.read(name));
        twins.fixture.replay(0, 0, None);
        twins.fixture.request(0, |it| it.truncate_recording(0, Position(hole))).unwrap();
        twins.fixture.run(Nanos::from_micros(seed as i64 * seed as i64 * 100));
        twins.cut_power();
        twins.extend(hole, 21..COUNT - 1);
        twins.fixture.run(Nanos::from_secs(2));
        let kept = |name| twins.read(&format!("damaged/0-{hole}-{end}/{name}"));
        assert!(["0-0.rec", "0-131072.rec"].map(kept) == before, "seed {seed}");
        let mut publication = twins.publication.take().unwrap();
        twins.fixture.publish(&mut publication, COUNT - 1..COUNT);
        twins.fixture.run(Nanos::from_secs(2));
        assert_eq!((twins.kept(), twins.holes()), (vec![], vec![]), "seed {seed}");
    }
}

#[test]
fn the_scrub_goes_on_after_a_hole_and_a_purge_removes_holes() {
    let mut twins = Twins::new(6);
    twins.stop();
    let starts = [twins.ends[20], twins.ends[200]];
    for count in 1..=2 {
        twins.damage(starts[count - 1] + 33, &[0xee]);
        twins.fixture.run(Nanos::from_secs(3));
        assert_eq!(twins.holes(), starts[..count]);
    }
    twins.fixture.request(0, |it| it.purge_segments(0, Position(SEGMENT))).unwrap();
    assert_eq!((twins.holes(), twins.reported()), (vec![starts[1]], vec![starts[1]]));
    twins.fixture.request(0, |it| it.purge_recording(0)).unwrap();
    twins.fixture.run(Nanos::from_millis(20));
    assert_eq!(twins.reported(), []);
}

#[test]
fn a_hole_stays_if_its_sync_fails() {
    let mut twins = Twins::new(7);
    twins.stop();
    let start = Position(twins.ends[20]);
    twins.damage(start.0 + 33, &[0xee]);
    twins.fixture.replay(0, 0, None);
    let piece =
        twins.fixture.request(1, |it| archive_client::read_piece(it, 0, start, 0, 7_000)).unwrap();
    // The first sync of a repair covers only the header checksums and the directory.
    twins.fixture.world.disk_faults(twins.fixture.sites[0].host).fail_syncs_after(2, 1);
    let origin = PieceOrigin::SameStream;
    assert!(
        twins
            .fixture
            .request(0, |it| archive_client::write_piece(it, 0, start, 0, &piece, origin))
            .is_err()
    );
    assert_eq!(twins.holes(), [start.0]);
    twins.repair();
    twins.cut_power();
    twins.assert_whole(COUNT);
}
