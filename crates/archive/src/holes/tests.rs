//! Tests of holes and pieces on the files of a stopped archive.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use archive_client::PieceOrigin::{OtherStream, SameStream};
use archive_client::{PieceOrigin, PieceOutcome};
use runtime::background::Outcome;
use runtime::files::SyncKind;
use runtime::random::Rng;

use super::Ranges;
use crate::config::{Config, SyncLevel};
use crate::files::catalog::{NULL_VALUE, Recording};
use crate::files::directory::Directory;
use crate::files::segment;
use crate::frames::checksum::Checksum;
use crate::frames::frame::{test_frame, test_padding};
use crate::read_all;
use crate::recorder::writer::{Store, Writer};
use crate::testing::{DIRECTORY, Disk};
use crate::tools::{self, Repair};

const TERM: i64 = 65_536;

/// One copy of a recording. Each segment has one term.
struct Replica {
    disk: Disk,
    recording: Recording,
    checksum: Option<Checksum>,
    /// The position of each frame, and the end.
    positions: Vec<i64>,
}

fn config() -> Config {
    let mut config = Config::default();
    config.storage.switch_off_protection();
    config.storage.directory = DIRECTORY.into();
    config.storage.catalog_capacity = 4_096;
    config.storage.file_io_max_length = 65_536;
    config.storage.file_sync_level = SyncLevel::Data;
    config.storage.catalog_file_sync_level = SyncLevel::Data;
    config
}

fn open(disk: &Disk) -> Directory {
    Directory::open(disk.ports(), &config(), Path::new("/shm"), disk.now()).unwrap()
}

/// Payloads without zeros, some of which are longer than a piece.
fn payloads(seed: u64, count: usize) -> Vec<Vec<u8>> {
    let mut rng = Rng::new(seed, "payloads");
    let mut payload = || {
        let length_max = if rng.chance(0.15) { 16_000 } else { 700 };
        (0..rng.below(length_max)).map(|_| 1 + rng.below(255) as u8).collect()
    };
    (0..count).map(|_| payload()).collect()
}

impl Replica {
    /// An empty recording that is active in the catalog. `stream` distinguishes streams.
    fn new(disk: Disk, checksum: Option<Checksum>, stream: i32) -> Self {
        let recording = Recording {
            // Logs are extended, so that their frames may have unknown session ids.
            correlation_id: 1,
            stop_timestamp: NULL_VALUE,
            stop_position: NULL_VALUE,
            initial_term_id: 5 + stream,
            segment_file_length: TERM as i32,
            term_buffer_length: TERM as i32,
            mtu_length: 16_384,
            session_id: 99 + stream,
            stream_id: 10 + stream,
            ..Recording::default()
        };
        let mut directory = open(&disk);
        directory.catalog.add(recording.clone()).unwrap();
        directory.catalog.settle().unwrap();
        Self { disk, recording, checksum, positions: vec![0] }
    }

    /// A copy whose frames are all synced.
    fn with(payloads: &[Vec<u8>], checksum: Option<Checksum>, stream: i32) -> Self {
        let mut copy = Self::new(Disk::new(), checksum, stream);
        copy.append(payloads, true);
        copy
    }

    fn store(&self) -> Store {
        let (files, directory) = (self.disk.files(), Arc::from(Path::new(DIRECTORY)));
        Store { files, directory, checksum: self.checksum, is_synced: true, has_sums: true }
    }

    fn end(&self) -> i64 {
        *self.positions.last().unwrap()
    }

    fn frame(&self, index: usize) -> Range<i64> {
        self.positions[index]..self.positions[index + 1]
    }

    fn append(&mut self, payloads: &[Vec<u8>], is_synced: bool) {
        let mut writer = Writer::open(&self.store(), &self.recording, self.end()).unwrap();
        self.sync();
        let (mut background, mut rest) = (self.disk.background(), payloads);
        while let Some(payload) = rest.first() {
            let (location, room) = (self.recording.frame_location(self.end()), writer.room());
            let frame = test_frame(location, self.recording.session_id, payload);
            if frame.len() as i64 <= room {
                writer.write(&frame, frame.len() as i64, &mut *background).unwrap();
                rest = &rest[1..];
            } else {
                let padding = test_padding(location, self.recording.session_id, room as i32);
                writer.write(&padding, room, &mut *background).unwrap();
            }
            self.positions.push(writer.position());
            if is_synced {
                writer.on_synced(writer.position()).unwrap();
            }
            if !writer.is_ready() {
                let Some((_, Outcome::Opened(file))) = self.disk.outcomes(&mut *background).pop()
                else {
                    panic!("no segment was prepared");
                };
                writer.on_prepared(Ok(file), &mut *background).unwrap();
            }
        }
        writer.close(&mut *background);
        self.disk.run();
        if is_synced {
            self.sync();
        }
    }

    fn sync(&self) {
        let (files, directory) = (self.disk.files(), Path::new(DIRECTORY));
        for name in self.disk.names().iter().filter(|name| name.contains(".rec")) {
            files.open(&directory.join(name)).unwrap().sync(SyncKind::All).unwrap();
        }
        files.sync_directory(directory).unwrap();
    }

    /// Changes bytes of a file as a disk does: its checksums do not become outdated.
    fn change(&self, name: &str, offset: i64, change: impl FnOnce(&mut [u8])) {
        let checksums = format!("{}.sum", name.trim_end_matches(".sum"));
        if self.disk.names().contains(&name.to_string()) {
            let mut bytes = self.disk.read(name);
            if let Some(rest) = bytes.get_mut(offset as usize..).filter(|it| !it.is_empty()) {
                change(rest);
            }
            self.disk.write(name, 0, &bytes);
            self.disk.write(&checksums, 12, &[0]);
        }
    }

    fn change_at(&self, position: i64, change: impl FnOnce(&mut [u8])) {
        self.change(&segment::file_name(0, position & -TERM), position % TERM, change);
    }

    /// Damages the frames at random.
    fn damage(&self, rng: &mut Rng) {
        let index = rng.below(self.positions.len() as u64 - 1) as usize;
        let frame = self.frame(index);
        let position = frame.start + rng.below((frame.end - frame.start) as u64) as i64;
        let (name, bit) = (segment::file_name(0, position & -TERM), 1 << rng.below(8));
        let path = Path::new(DIRECTORY).join(&name);
        match rng.below(12) {
            0..3 => self.change_at(position, |it| it[0] ^= bit),
            3..6 => self.change_at(frame.start + rng.below(32) as i64, |it| it[0] ^= bit),
            6 | 7 => {
                self.change_at(position & -512, |it| it.iter_mut().take(512).for_each(|it| *it = 0))
            }
            8 => self.change_at(position & -512, |it| {
                it.iter_mut().take(1_024).for_each(|it| *it = rng.below(256) as u8);
            }),
            9 => {
                self.change(&format!("{name}.sum"), 16 + frame.start % TERM / 8, |it| it[0] ^= bit)
            }
            10 if self.disk.names().contains(&name) => {
                self.disk.set_length(&name, (position % TERM) as u64);
            }
            _ => drop(self.disk.files().remove(&path)),
        }
    }

    /// Starts the archive, and takes the recording from its catalog.
    fn start(&mut self) -> Vec<i64> {
        let directory = open(&self.disk);
        self.recording = directory.catalog.get(0).unwrap().clone();
        directory.rotten.iter().map(|it| it.position).collect()
    }

    fn holes(&self) -> Vec<Range<i64>> {
        tools::holes(&self.store(), &self.recording).unwrap()
    }

    fn piece(&self, position: i64, offset: usize) -> Vec<u8> {
        tools::read_piece(&self.store(), &self.recording, self.end(), position, offset, 7_000)
    }

    /// Closes as many holes as possible with pieces of `source`. Returns the holes that are left.
    fn repair(&self, source: &Self, origin: PieceOrigin) -> Vec<Range<i64>> {
        let mut repair = Repair::open(&self.store(), &self.recording).unwrap();
        for hole in repair.holes() {
            let (mut at, mut from) = (hole.start, 0);
            while let PieceOutcome::Next { position, offset } =
                repair.write_piece(at, from, &source.piece(at, from), origin).unwrap()
            {
                (at, from) = (position.0, offset);
            }
        }
        repair.holes()
    }

    fn bytes(&self) -> Vec<u8> {
        let recording = Recording { stop_position: self.end(), ..self.recording.clone() };
        read_all(&self.store(), &recording, Some(Checksum::Crc32c)).unwrap()
    }
}

const CRC: Option<Checksum> = Some(Checksum::Crc32c);

#[test]
fn ranges_are_merged_and_split() {
    let mut ranges = Ranges::default();
    [64..96, 0..32, 128..160, 96..128].into_iter().for_each(|it| ranges.insert(it));
    assert_eq!(ranges.iter().collect::<Vec<_>>(), [0..32, 64..160]);
    ranges.remove(96..128);
    assert_eq!(ranges.iter().collect::<Vec<_>>(), [0..32, 64..96, 128..160]);
    ranges.remove(16..i64::MAX);
    assert_eq!((ranges.containing(0), ranges.containing(16)), (Some(0..16), None));
    (1..5_000).for_each(|number| ranges.insert(64 * number..64 * number + 32));
    assert_eq!((ranges.iter().count(), ranges.has_any_beyond(64 * 4_999)), (4_096, true));
}

#[test]
fn pieces_of_a_twin_restore_every_byte_after_random_damage() {
    for seed in 0..100 {
        let (mut rng, payloads) = (Rng::new(seed, "damage"), payloads(seed, 100));
        let mut copy = Replica::with(&payloads, CRC, 0);
        let twin =
            Replica::with(&payloads, [CRC, Some(Checksum::Crc32), None][seed as usize % 3], 0);
        let expected = copy.bytes();
        (0..=rng.below(8)).for_each(|_| copy.damage(&mut rng));
        copy.sync();
        if seed % 2 == 0 {
            copy.disk.cut_power();
        }
        copy.start();
        assert!(copy.recording.stop_position >= copy.end(), "seed {seed}");
        // Garbage after the last frame may look like more frames.
        let left = copy.repair(&twin, SameStream);
        assert!(left.iter().all(|hole| hole.start == copy.end()), "seed {seed}: {left:?}");
        copy.disk.cut_power();
        assert!(copy.bytes() == expected, "seed {seed}");
    }
}

#[test]
fn a_crash_at_any_write_of_a_repair_leaves_a_hole_or_the_frames() {
    for (seed, checksum) in [(1, CRC), (2, None)] {
        let (payloads, (disk, journal)) = (payloads(seed, 110), Disk::with_journal());
        let (mut copy, twin) = (Replica::new(disk, checksum, 0), Replica::with(&payloads, CRC, 0));
        copy.append(&payloads, true);
        let expected = copy.bytes();
        copy.disk.set_length("0-0.rec", 60_000);
        copy.disk.files().remove(&Path::new(DIRECTORY).join("0-65536.rec")).unwrap();
        copy.sync();
        copy.disk.run();
        copy.disk.run();
        let (holes, first) = (copy.holes(), journal.len());
        assert!(!holes.is_empty() && copy.repair(&twin, SameStream).is_empty());
        let (mut disk, mut rng) = (sim::crash::Disk::default(), Rng::new(seed, "cuts"));
        for (index, event) in journal.events().iter().enumerate() {
            disk.apply(event);
            let cuts = if index < first { Vec::new() } else { disk.cuts(4, &mut rng) };
            for cut in cuts.iter().rev().take(2) {
                copy.disk = Disk::with_image(&disk.image(cut));
                let is_old = |it: &Range<i64>| holes.iter().any(|old| old.contains(&it.start));
                assert!(copy.holes().iter().all(is_old), "seed {seed}, event {index}");
                assert_eq!(copy.repair(&twin, SameStream), [], "seed {seed}, event {index}");
                assert!(copy.bytes() == expected, "seed {seed}, event {index}");
            }
        }
    }
}

#[test]
fn a_torn_tail_never_becomes_a_hole() {
    for seed in 0..100 {
        let mut payloads = payloads(seed, 80);
        // Payloads may end with zeros, and with single bits.
        for payload in payloads.iter_mut().step_by(3) {
            let length = payload.len();
            payload[length / 2..].fill(0);
            payload.extend((seed % 2 == 0).then_some(1));
        }
        let mut copy = Replica::new(Disk::with_seed(seed), CRC, 0);
        copy.append(&payloads[..20], true);
        let acknowledged = copy.end();
        copy.append(&payloads[20..21 + seed as usize % 60], false);
        copy.disk.tear_blocks();
        copy.disk.cut_power();
        assert_eq!((copy.start(), copy.holes()), (vec![], vec![]), "seed {seed}");
        let stop = copy.recording.stop_position;
        assert!(stop >= acknowledged && copy.positions.contains(&stop), "seed {seed}");
    }
}

/// A copy after a power cut, whose header checksums lack the frames after the first.
fn with_old_checksums(payloads: &[Vec<u8>], damage: impl FnOnce(&Replica)) -> Replica {
    let mut copy = Replica::with(&payloads[..1], CRC, 0);
    let checksums = copy.disk.read("0-0.rec.sum");
    copy.append(&payloads[1..], true);
    damage(&copy);
    copy.disk.set_length("0-0.rec.sum", 0);
    copy.disk.write("0-0.rec.sum", 0, &checksums);
    copy.sync();
    copy.disk.cut_power();
    copy
}

#[test]
fn a_changed_bit_is_a_hole_after_a_power_cut_even_beside_a_sector_of_zeros() {
    let payloads = [vec![1; 100], [vec![2; 300], vec![0; 1_500]].concat(), vec![3; 100]];
    let twins = [2, 3].map(|count| Replica::with(&payloads[..count], CRC, 0));
    // The length, the fields up to the reserved value, and some bytes of the payload.
    for (count, bit) in (2..=3).flat_map(|count| {
        (3 + count as i64..192).step_by(2).chain(256..260).map(move |it| (count, it))
    }) {
        let twin = &twins[count - 2];
        let flip = |copy: &Replica| copy.change_at(160 + bit / 8, |it| it[0] ^= 1 << (bit % 8));
        let mut copy = with_old_checksums(&payloads[..count], flip);
        assert_eq!(copy.start(), [160], "bit {bit}");
        assert_eq!(copy.recording.stop_position, copy.end(), "bit {bit}");
        assert_eq!(copy.repair(twin, SameStream), [], "bit {bit}");
        assert!(copy.bytes() == twin.bytes(), "bit {bit}");
    }
}

#[test]
fn header_checksums_that_a_power_cut_has_taken_prove_pieces_after_the_next_start() {
    let payloads = [vec![1; 100], vec![2; 300], vec![3; 100]];
    let mut copy = with_old_checksums(&payloads, |_| {});
    assert_eq!(copy.start(), []);
    let written = copy.bytes();
    copy.change_at(160, |it| it[..64].fill(0xa5));
    assert_eq!(copy.holes(), [copy.frame(1)]);
    assert_eq!(copy.repair(&Replica::with(&payloads, CRC, 1), OtherStream), []);
    assert!(copy.bytes() == written);
}

#[test]
fn a_length_that_one_bit_has_turned_into_zero_is_a_hole_after_a_power_cut() {
    for length in [32, 64, 128, 1_024] {
        let payloads = [vec![1; 100], vec![2; length - 32]];
        let mut copy = with_old_checksums(&payloads, |it| it.change_at(160, |it| it[..4].fill(0)));
        assert_eq!((copy.start(), copy.recording.stop_position), (vec![160], copy.end()));
    }
}

#[test]
fn a_power_cut_between_the_writes_of_a_block_leaves_no_hole() {
    let (disk, journal) = Disk::with_journal();
    let mut copy = Replica::new(disk, CRC, 0);
    let first = journal.len();
    copy.append(&[vec![1; 100], vec![2; 4_064], vec![3; 8_160]], false);
    let (mut disk, mut rng) = (sim::crash::Disk::default(), Rng::new(1, "cuts"));
    for (index, event) in journal.events().iter().enumerate() {
        disk.apply(event);
        for cut in if index < first { Vec::new() } else { disk.cuts(16, &mut rng) } {
            copy.disk = Disk::with_image(&disk.image(&cut));
            assert_eq!(copy.holes(), [], "event {index}");
        }
    }
}

#[test]
fn changed_bits_in_neighbouring_frames_are_not_taken_for_missing_checksums() {
    let flip =
        |copy: &Replica| [200, 360].into_iter().for_each(|at| copy.change_at(at, |it| it[0] ^= 4));
    let mut copy = with_old_checksums(&vec![vec![7; 100]; 4], flip);
    assert_eq!((copy.start(), copy.holes().pop()), (vec![160], Some(160..480)));
}

#[test]
fn the_next_start_corrects_an_open_end_once_its_last_frame_is_repaired() {
    let payloads = [vec![1; 100], [vec![2; 100], vec![0; 900]].concat()];
    let mut copy = with_old_checksums(&payloads, |it| it.change_at(160, |it| it[..32].fill(9)));
    for _ in 0..2 {
        assert_eq!(copy.start(), [160]);
        assert_eq!((copy.recording.stop_position, copy.recording.has_open_end()), (320, true));
    }
    assert_eq!(copy.repair(&Replica::with(&payloads, None, 0), SameStream), []);
    assert!(copy.start().is_empty());
    assert_eq!((copy.recording.stop_position, copy.recording.has_open_end()), (copy.end(), false));
}

#[test]
fn a_recording_that_an_earlier_version_has_retired_comes_back_with_its_hole() {
    let mut copy = Replica::with(&vec![vec![1; 100]; 20], CRC, 0);
    copy.change_at(copy.positions[7] + 8, |it| it[0] ^= 1);
    let (mut catalog, _) =
        tools::open_catalog(&copy.disk.files(), DIRECTORY.as_ref(), 0, None).unwrap();
    catalog.remove(0, wire::archive::catalog::RecordingState::Invalid).unwrap();
    drop(catalog);
    assert_eq!(copy.start(), [copy.positions[7]]);
    assert_eq!((copy.recording.stop_position, copy.holes()), (copy.end(), vec![copy.frame(7)]));
}

#[test]
fn a_piece_of_another_stream_counts_only_if_the_stored_checksums_prove_it() {
    let payloads = payloads(3, 100);
    let mut other_payloads = payloads.clone();
    other_payloads.iter_mut().flatten().for_each(|byte| *byte ^= 1);
    let (twin, other) = (Replica::with(&payloads, None, 1), Replica::with(&other_payloads, CRC, 1));
    let mut copy = Replica::with(&payloads, CRC, 0);
    let expected = copy.bytes();
    copy.disk.files().remove(&Path::new(DIRECTORY).join("0-0.rec")).unwrap();
    copy.start();
    let holes = copy.holes();
    assert_eq!(copy.repair(&twin, SameStream), holes);
    assert_eq!(copy.repair(&other, OtherStream), holes);
    assert_eq!(copy.repair(&twin, OtherStream), []);
    // Without header checksums, the checksum in the frame's own header is the proof.
    copy.change_at(copy.positions[4] + 32, |it| it[0] ^= 1);
    copy.disk.set_length("0-0.rec.sum", 0);
    assert_eq!(copy.repair(&other, OtherStream), [copy.frame(4)]);
    assert_eq!(copy.repair(&twin, OtherStream), []);
    assert!(copy.bytes() == expected);
}

#[test]
fn a_piece_neither_overwrites_intact_frames_nor_contradicts_an_intact_header() {
    let mut copy = Replica::with(&vec![vec![1; 100]; 3], CRC, 0);
    let [longer, changed] = [(1, 200), (2, 100)]
        .map(|(byte, length)| Replica::with(&[vec![1; 100], vec![byte; length]], CRC, 0));
    copy.change_at(200, |it| it[0] ^= 1);
    copy.start();
    assert_eq!(copy.repair(&changed, SameStream), [copy.frame(1)]);
    copy.change_at(160, |it| it[..32].fill(0));
    let before = copy.disk.read("0-0.rec");
    assert_eq!(copy.repair(&longer, SameStream), [copy.frame(1)]);
    let mut repair = Repair::open(&copy.store(), &copy.recording).unwrap();
    for position in [i64::MIN, 0, 161, 192, 320, i64::MAX] {
        let outcome = repair.write_piece(position, 0, &changed.piece(0, 0), SameStream).unwrap();
        assert_eq!(outcome, PieceOutcome::Refused, "{position}");
    }
    assert!(copy.disk.read("0-0.rec") == before);
}

#[test]
fn a_piece_ends_with_a_frame_before_damage_and_after_the_header_of_padding() {
    let lengths = [968, 968, 968, 16_000, 16_000, 16_000, 16_000];
    let copy = Replica::with(&lengths.map(|length| vec![1; length]), CRC, 0);
    let length = |position, offset| copy.piece(position, offset).len();
    assert_eq!([length(0, 0), length(3_072, 0), length(3_072, 14_000)], [3_072, 7_000, 2_032]);
    assert_eq!(length(copy.positions[6], 0), 32);
    copy.change_at(2_100, |it| it[0] ^= 1);
    assert_eq!(length(0, 0), 2_048);
    for position in [-32, 1, 32, 2_048, copy.end(), i64::MAX] {
        assert_eq!(length(position, 0), 0, "{position}");
    }
}

#[test]
fn a_page_that_cannot_be_read_is_a_hole_that_a_piece_closes() {
    let mut copy = Replica::with(&vec![vec![1; 992]; 12], CRC, 0);
    copy.start();
    let store = copy.store();
    let files = Arc::new(crate::testing::BadPage::new(copy.disk.files(), "0-0.rec", 4_096));
    let store = Store { files, ..store };
    let mut repair = Repair::open(&store, &copy.recording).unwrap();
    assert_eq!(repair.holes().pop(), Some(4_096..8_192));
    let outcome = repair.write_piece(4_096, 0, &copy.piece(4_096, 0), SameStream).unwrap();
    assert_eq!(outcome, PieceOutcome::Closed);
    assert_eq!(tools::holes(&store, &copy.recording).unwrap(), []);
}
