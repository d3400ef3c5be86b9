use super::*;
use crate::testing::{DIRECTORY, Disk};
use runtime::random::Rng;
use sim::Journal;

/// The recording in [`AERON_CATALOG`].
fn recording() -> Recording {
    Recording {
        start_timestamp: 0x1a2_04c1_0b90,
        stop_timestamp: NULL_VALUE,
        start_position: 69_632,
        stop_position: NULL_VALUE,
        initial_term_id: 5,
        segment_file_length: 131_072,
        term_buffer_length: 65_536,
        mtu_length: 1_408,
        session_id: 0x6167_a47e,
        stream_id: 33,
        stripped_channel: "aeron:ipc?alias=xyz".into(),
        original_channel: "aeron:ipc?term-length=64k|alias=xyz|mtu=1408".into(),
        source_identity: "aeron:ipc".into(),
        ..Recording::default()
    }
}

fn open(disk: &Disk) -> Result<Catalog, CatalogError> {
    Catalog::open(&disk.files(), Path::new(DIRECTORY), 1 << 20, None)
}

/// The beginning of a catalog that Aeron's archive has written: the header and one entry up to its
/// first text, in hexadecimal digits.
const AERON_CATALOG: &str = "
    00010300 20000000 01000000 00000000 40000000 00000000 00000000 00000000
    e0000000 01000000 00000000 00000000 00000000 00000000 00000000 00000000
    00000000 00000000 00000000 00000000 00000000 00000000 900bc104 a2010000
    ffffffff ffffffff 00100100 00000000 ffffffff ffffffff 05000000 00000200
    00000100 80050000 7ea46761 21000000 13000000";

fn aeron_catalog() -> Vec<u8> {
    let digits: Vec<u8> =
        AERON_CATALOG.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let mut bytes: Vec<u8> = digits
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect();
    bytes.extend_from_slice(b"aeron:ipc?alias=xyz");
    bytes.extend_from_slice(&[0x2c, 0, 0, 0]);
    bytes.extend_from_slice(b"aeron:ipc?term-length=64k|alias=xyz|mtu=1408");
    bytes.extend_from_slice(&[9, 0, 0, 0]);
    bytes.extend_from_slice(b"aeron:ipc");
    // The header has 32 bytes, the entry 256 with its padding.
    bytes.resize(288, 0);
    bytes
}

#[test]
fn a_new_recording_has_the_bytes_that_aeron_writes() {
    let disk = Disk::new();
    let mut catalog = open(&disk).unwrap();
    assert_eq!(catalog.add(recording()).unwrap(), 0);
    let bytes = disk.read(FILE_NAME);
    assert_eq!(bytes.len(), 1 << 20);
    assert_eq!(bytes[..288], aeron_catalog());
    assert!(bytes[288..].iter().all(|&byte| byte == 0));
}

#[test]
fn a_catalog_of_aeron_can_be_read() {
    let disk = Disk::new();
    disk.write(FILE_NAME, 0, &aeron_catalog());
    let catalog = open(&disk).unwrap();
    assert_eq!(catalog.get(0), Some(&recording()));
    assert_eq!(catalog.next_recording_id(), 1);
    assert_eq!(catalog.capacity(), 1 << 20);
    // A listing begins with the recording id, which is at offset 80 of the file.
    let listed = catalog.listing_bytes(0).unwrap();
    assert_eq!(listed, aeron_catalog()[80..288]);
}

#[test]
fn recordings_survive_a_restart_and_ids_are_never_used_again() {
    let disk = Disk::new();
    let mut catalog = open(&disk).unwrap();
    for _ in 0..3 {
        catalog.add(recording()).unwrap();
    }
    catalog.update(1, |it| (it.stop_position, it.stop_timestamp) = (69_664, 7)).unwrap();
    catalog.remove(2, RecordingState::Deleted).unwrap();
    drop(catalog);
    let mut catalog = open(&disk).unwrap();
    assert_eq!(catalog.iter_from(0).map(|it| it.id).collect::<Vec<_>>(), [0, 1]);
    assert_eq!(catalog.get(1).unwrap().stop_position, 69_664);
    assert_eq!(catalog.add(recording()).unwrap(), 3);
    assert!(matches!(catalog.update(2, |_| ()), Err(CatalogError::Unknown(2))));
}

/// If syncs are disabled, a power cut can keep the last entry of the file and lose the update of
/// the next id in the header.
#[test]
fn ids_of_deleted_or_invalid_entries_are_not_reused_if_the_header_is_outdated() {
    for state in [RecordingState::Deleted, RecordingState::Invalid] {
        let disk = Disk::new();
        let mut catalog = open(&disk).unwrap();
        assert_eq!(catalog.add(recording()).unwrap(), 0);
        assert_eq!(catalog.add(recording()).unwrap(), 1);
        catalog.remove(1, state).unwrap();
        drop(catalog);
        disk.write(FILE_NAME, NEXT_RECORDING_ID_OFFSET as u64, &1_i64.to_le_bytes());
        assert_eq!(open(&disk).unwrap().add(recording()).unwrap(), 2, "{state:?}");
    }
}

#[test]
fn later_entries_are_moved_if_an_entry_becomes_longer() {
    let disk = Disk::new();
    let mut catalog = open(&disk).unwrap();
    for _ in 0..3 {
        catalog.add(recording()).unwrap();
    }
    let long = format!("aeron:ipc?alias={}", "x".repeat(500));
    catalog.update(1, |it| it.original_channel = long.clone()).unwrap();
    let catalog = open(&disk).unwrap();
    assert_eq!(catalog.get(1).unwrap().original_channel, long);
    assert_eq!(catalog.get(2).unwrap().original_channel, recording().original_channel);
    assert_eq!(catalog.iter_from(0).count(), 3);
}

/// If an entry outgrows its space, the whole file is rewritten. The rewrite must fail if the disk
/// returns wrong bits. Otherwise it would store the wrong bits permanently.
#[test]
fn a_rewrite_is_refused_if_the_disk_returns_wrong_bits() {
    let long = format!("aeron:ipc?alias={}", "x".repeat(500));
    let catalog_with_entries = |disk: &Disk| {
        let mut catalog = open(disk).unwrap();
        (0..3).for_each(|id| assert_eq!(catalog.add(recording()).unwrap(), id));
        catalog
    };
    let expected = {
        let disk = Disk::new();
        catalog_with_entries(&disk).update(1, |it| it.original_channel = long.clone()).unwrap();
        disk.read(FILE_NAME)
    };
    // First case: a bit is wrong in the file itself, outside entry 1, which the test updates. Each
    // entry has 256 bytes.
    let entry_2 = HEADER_LENGTH + 2 * 256;
    for offset in [
        // The header of the file.
        NEXT_RECORDING_ID_OFFSET,
        // State, start time and channel of entry 0.
        HEADER_LENGTH + STATE_OFFSET,
        0x58,
        0xb0,
        // The initial term id of entry 2.
        entry_2 + 90,
    ] {
        let disk = Disk::new();
        let mut catalog = catalog_with_entries(&disk);
        let before = disk.read(FILE_NAME);
        disk.write(FILE_NAME, offset as u64, &[before[offset] ^ 2]);
        let refused = catalog.update(1, |it| it.original_channel = long.clone());
        assert!(
            matches!(refused, Err(CatalogError::Entry { .. } | CatalogError::Header(_))),
            "{offset}"
        );
        disk.write(FILE_NAME, offset as u64, &[before[offset]]);
        assert_eq!(disk.read(FILE_NAME), before, "{offset}: a refused update changed the file");
        catalog.update(1, |it| it.original_channel = long.clone()).unwrap();
        assert_eq!(disk.read(FILE_NAME), expected);
    }
    // Second case: a bit is wrong in only one read. Each round flips it at another offset.
    for corrupted_before in 0..16 {
        let disk = Disk::new();
        let mut catalog = catalog_with_entries(&disk);
        // The offset of the flipped bit depends on how many reads were corrupted before.
        disk.corrupt_reads(corrupted_before);
        (0..corrupted_before).for_each(|_| drop(disk.read(FILE_NAME)));
        disk.corrupt_reads(1);
        let refused = catalog.update(1, |it| it.original_channel = long.clone());
        assert!(
            matches!(refused, Err(CatalogError::Entry { .. })),
            "{corrupted_before}: {refused:?}"
        );
        catalog.update(1, |it| it.original_channel = long.clone()).unwrap();
        assert_eq!(disk.read(FILE_NAME), expected, "{corrupted_before}");
    }
}

#[test]
fn a_full_catalog_grows_by_half_until_the_entry_fits() {
    let disk = Disk::new();
    let directory = Path::new(DIRECTORY);
    let mut catalog = Catalog::open(&disk.files(), directory, 32, None).unwrap();
    catalog.add(recording()).unwrap();
    // 32, 48, 72, 108, 162, 243, 364: the header and one entry need 288 bytes.
    assert_eq!(catalog.capacity(), 364);
    catalog.add(recording()).unwrap();
    drop(catalog);
    assert_eq!(Catalog::open(&disk.files(), directory, 32, None).unwrap().iter_from(0).count(), 2);
}

/// The states that a power cut can leave while an entry is added: any of its 64-byte lines may be
/// missing.
#[test]
fn a_torn_last_entry_is_removed_and_the_others_are_kept() {
    let intact = {
        let disk = Disk::new();
        let mut catalog = open(&disk).unwrap();
        catalog.add(recording()).unwrap();
        catalog.add(recording()).unwrap();
        // The header of 32 bytes, and two entries of 256 bytes.
        disk.read(FILE_NAME)[..544].to_vec()
    };
    // Each bit that is set in `missing` stands for a missing line of the last entry.
    for missing in 0_u32..16 {
        let mut torn = intact.clone();
        for line in (0..4).filter(|line| missing & (1 << line) != 0) {
            torn[288 + line * 64..][..64].fill(0);
        }
        let disk = Disk::new();
        disk.write(FILE_NAME, 0, &torn);
        let mut catalog = open(&disk).unwrap();
        assert_eq!(catalog.get(0), Some(&recording()), "lines missing: {missing:#b}");
        let added = catalog.add(recording()).unwrap();
        assert_eq!(added, 2, "an id was used twice");
        drop(catalog);
        assert!(open(&disk).unwrap().get(added).is_some());
    }
}

#[test]
fn a_damaged_entry_before_the_last_is_reported_with_its_offset() {
    let disk = Disk::new();
    let mut catalog = open(&disk).unwrap();
    catalog.add(recording()).unwrap();
    catalog.add(recording()).unwrap();
    // The first entry begins at offset 32.
    disk.write(FILE_NAME, 32 + 64, &[0x11; 64]);
    assert!(matches!(open(&disk), Err(CatalogError::Entry { offset: 32, .. })));
}

#[test]
fn another_major_version_is_refused() {
    let disk = Disk::new();
    let mut bytes = aeron_catalog();
    // The third byte is the major version.
    bytes[2] = 2;
    disk.write(FILE_NAME, 0, &bytes);
    assert!(matches!(open(&disk), Err(CatalogError::Version(version)) if version.major() == 2));
}

#[test]
fn an_incomplete_new_catalog_is_created_again() {
    for length in [0, 31, 32, 4_096] {
        let disk = Disk::new();
        disk.write(FILE_NAME, 0, &vec![0; length]);
        assert_eq!(open(&disk).unwrap().next_recording_id(), 0);
        assert_eq!(disk.read(FILE_NAME)[..8], aeron_catalog()[..8]);
    }
}

#[test]
fn the_checksum_of_an_entry_covers_its_body_and_padding() {
    let disk = Disk::new();
    let checksum = Some(Checksum::Crc32);
    let mut catalog =
        Catalog::open(&disk.files(), Path::new(DIRECTORY), 1 << 20, checksum).unwrap();
    catalog.add(recording()).unwrap();
    let bytes = disk.read(FILE_NAME);
    // The entry is at 32..288. Its first 32 bytes are a header, which contains the checksum.
    let stored = i32::from_le_bytes(bytes[40..44].try_into().unwrap());
    assert_eq!(stored, Checksum::Crc32.compute(&bytes[64..288]));
}

#[test]
fn find_last_returns_the_newest_matching_recording() {
    let disk = Disk::new();
    let mut catalog = open(&disk).unwrap();
    for session_id in [1, 2, 1] {
        catalog.add(Recording { session_id, ..recording() }).unwrap();
    }
    assert_eq!(catalog.find_last(0, |it| it.session_id == 2), Some(1));
    assert_eq!(catalog.find_last(0, |it| it.session_id == 1), Some(2));
    assert_eq!(catalog.find_last(2, |it| it.session_id == 2), None);
}

/// Checks the catalogs that a power cut could leave at any moment after the first `setup_events`
/// events of the journal.
fn check_power_cuts(journal: &Journal, setup_events: usize, check: impl Fn(&Catalog)) {
    let (mut state, mut rng) = (sim::crash::Disk::default(), Rng::new(1, "catalog"));
    for (number, event) in journal.events().iter().enumerate() {
        state.apply(event);
        if number + 1 < setup_events {
            continue;
        }
        for cut in state.cuts(32, &mut rng) {
            check(&open(&Disk::with_image(&state.image(&cut))).unwrap());
        }
    }
}

/// A recording whose channels have this text as alias.
fn with_alias(alias: &str) -> Recording {
    let channel = format!("aeron:ipc?alias={alias}");
    Recording { stripped_channel: channel.clone(), original_channel: channel, ..recording() }
}

#[test]
fn a_power_cut_during_a_channel_update_leaves_the_old_or_the_new_channel() {
    // With these channels, a sector ends within the channels of the last entry.
    let old = with_alias(&"x".repeat(60));
    for alias in ["y".repeat(10), "y".repeat(60), "y".repeat(500)] {
        let new = with_alias(&alias);
        let (disk, journal) = Disk::with_journal();
        let mut catalog = open(&disk).unwrap();
        for id in 0..2 {
            assert_eq!(catalog.add(old.clone()).unwrap(), id);
        }
        catalog.settle().unwrap();
        let setup_events = journal.len();
        catalog.update(1, |it| *it = new.clone()).unwrap();
        check_power_cuts(&journal, setup_events, |catalog| {
            assert_eq!(catalog.get(0), Some(&old));
            // Entry 1 has the id 1, but `old` and `new` have the id 0.
            let changed = Recording { id: 0, ..catalog.get(1).unwrap().clone() };
            assert!(changed == old || changed == new, "{changed:?}");
        });
        assert_eq!(open(&disk).unwrap().get(1).unwrap().original_channel, new.original_channel);
    }
}

#[test]
fn a_power_cut_while_a_recording_is_marked_valid_again_changes_all_or_nothing() {
    let (disk, journal) = Disk::with_journal();
    let mut catalog = open(&disk).unwrap();
    // The first entry is so long that the header of the second one is the last part of a sector.
    for id in 0..2 {
        assert_eq!(catalog.add(with_alias(&"x".repeat(120))).unwrap(), id);
    }
    catalog.remove(1, RecordingState::Invalid).unwrap();
    catalog.settle().unwrap();
    let setup_events = journal.len();
    catalog.revive(1, |it| it.stop_position = it.start_position).unwrap();
    check_power_cuts(&journal, setup_events, |catalog| match catalog.get(1) {
        Some(recording) => assert_eq!(recording.stop_position, recording.start_position),
        // The recording is still marked INVALID, and still has no stop position.
        None => assert!(catalog.retired().next().unwrap().is_active()),
    });
    assert!(open(&disk).unwrap().get(1).is_some());
}
