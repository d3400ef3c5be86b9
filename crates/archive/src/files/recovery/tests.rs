//! Tests of the recovery of recordings after a crash. The documentation of the parent module
//! explains the terms "spare" and "gap".

use super::*;
use crate::frames::frame::{store_checksums, test_frame, test_padding};
use crate::testing::{DIRECTORY, Disk};

const TERM: i32 = 65_536;
const SEGMENT: i64 = 131_072;

/// A recording with two terms in each segment, which begins at `start_position` of a stream whose
/// initial term id is 5.
fn recording(start_position: i64) -> Recording {
    Recording {
        id: 3,
        start_position,
        stop_position: -1,
        initial_term_id: 5,
        segment_file_length: SEGMENT as i32,
        term_buffer_length: TERM,
        mtu_length: 8_192,
        session_id: 99,
        stream_id: 10,
        ..Recording::default()
    }
}

/// A recording on a simulated disk, whose frames the test writes directly, without the archive.
struct Fixture {
    disk: Disk,
    recording: Recording,
    /// Position of the next frame to write.
    position: i64,
    checksum: Option<Checksum>,
}

impl Fixture {
    fn new(start_position: i64) -> Self {
        let recording = recording(start_position);
        Self { disk: Disk::new(), position: start_position, recording, checksum: None }
    }

    fn name(&self) -> String {
        segment::file_name(3, self.recording.layout().base(self.position))
    }

    /// Writes a frame at the current position, and advances the position by `length`. A padding
    /// frame is longer than `bytes`, because only its header is stored.
    fn write_frame(&mut self, bytes: &[u8], length: i64) {
        let name = self.name();
        self.disk.write(&name, self.recording.layout().offset(self.position), bytes);
        self.disk.set_length(&name, SEGMENT as u64);
        self.position += length;
    }

    /// Writes a data frame. Its length is that of the header (32 bytes) and the payload, rounded up
    /// to a multiple of 32: a payload of 100 bytes makes a frame of 160 bytes.
    fn write_data(&mut self, payload: &[u8]) -> &mut Self {
        let mut frame = test_frame(self.recording.frame_location(self.position), 99, payload);
        if let Some(checksum) = self.checksum {
            store_checksums(&mut frame, checksum);
        }
        self.write_frame(&frame, frame.len() as i64);
        self
    }

    fn write_padding(&mut self, length: i32) -> &mut Self {
        let frame = test_padding(self.recording.frame_location(self.position), 99, length);
        self.write_frame(&frame, length.into());
        self
    }

    /// Fills the rest of the segment: each term gets a data frame, then padding.
    fn fill_segment(&mut self) -> &mut Self {
        let layout = self.recording.layout();
        let end = layout.base(self.position) + SEGMENT;
        while self.position < end {
            self.write_data(b"x");
            let rest = i64::from(TERM) - self.position % i64::from(TERM);
            self.write_padding(rest as i32);
        }
        self
    }

    /// Finds the end of the recording as after a kill of the archive, which loses no written data.
    fn recover_after_kill(&self) -> Recovered {
        self.find_end(EndedBy::Kill).0
    }

    fn find_end(&self, ended_by: EndedBy) -> (Recovered, Found) {
        let (files, directory) = (self.disk.files(), Path::new(DIRECTORY));
        let inspector = Inspector::new(&*files, directory, &self.recording, self.checksum, 65_536);
        let segments = segment::list(&*files, directory, self.recording.id).unwrap();
        find_end(&*files, directory, inspector, &segments, ended_by).unwrap()
    }

    /// The only hole, if the recording keeps all its frames.
    fn hole(&self, ended_by: EndedBy) -> Option<Range<i64>> {
        let (recovered, found) = self.find_end(ended_by);
        assert_eq!(recovered.stop_position, self.position);
        assert!(found.holes.iter().count() <= 1);
        found.holes.first()
    }

    /// Finds the end of the recording as after a power cut, which may lose data.
    fn recover(&self) -> Recovered {
        self.try_recover().unwrap()
    }

    fn try_recover(&self) -> Result<Recovered, RecoveryError> {
        let mut buffer = vec![0; 65_536];
        let files = self.disk.files();
        recover(&*files, Path::new(DIRECTORY), &self.recording, self.checksum, &mut buffer)
    }

    /// Recovers the recording, changes its files, and checks that a second recovery changes
    /// nothing. Returns the stop position.
    fn recover_and_apply(&self) -> i64 {
        let files = self.disk.files();
        let directory = Path::new(DIRECTORY);
        let first = self.recover();
        first.apply(&*files, directory, &self.recording).unwrap();
        let second = self.recover();
        assert_eq!(second.stop_position, first.stop_position, "recovery is not idempotent");
        assert!(!second.apply(&*files, directory, &self.recording).unwrap());
        first.stop_position
    }
}

#[test]
fn a_recording_without_files_ends_where_it_began() {
    assert_eq!(Fixture::new(69_632).recover_and_apply(), 69_632);
}

#[test]
fn a_recording_ends_after_its_last_frame() {
    let mut fixture = Fixture::new(69_632);
    fixture.write_data(&[1; 100]).write_data(&[2; 3_000]).write_data(b"");
    assert_eq!(fixture.recover_and_apply(), fixture.position);
}

#[test]
fn a_padding_frame_at_the_end_needs_only_its_header() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]).write_padding(TERM - 160);
    assert_eq!(fixture.recover_and_apply(), i64::from(TERM));
}

#[test]
fn the_segment_after_a_full_one_is_created_if_it_is_missing() {
    let mut fixture = Fixture::new(0);
    fixture.fill_segment();
    assert_eq!(fixture.recover_and_apply(), SEGMENT);
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec"]);
}

#[test]
fn a_recording_ends_at_the_beginning_of_an_empty_last_segment() {
    let mut fixture = Fixture::new(0);
    fixture.fill_segment();
    fixture.disk.write("3-131072.rec", 0, &[0; SEGMENT as usize]);
    assert_eq!(fixture.recover_and_apply(), SEGMENT);
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec"]);
}

#[test]
fn an_empty_segment_after_one_with_a_gap_is_removed() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]);
    fixture.disk.write("3-131072.rec", 0, &[0; SEGMENT as usize]);
    assert_eq!(fixture.recover_and_apply(), 160);
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);
}

#[test]
fn a_missing_segment_below_an_empty_one_is_reported() {
    let mut fixture = Fixture::new(0);
    fixture.fill_segment();
    fixture.disk.write("3-262144.rec", 0, &[0; SEGMENT as usize]);
    let error = fixture.try_recover().unwrap_err().to_string();
    assert_eq!(error, "recording 3: segment at 131072 is missing");
}

#[test]
fn a_last_frame_that_lacks_a_page_is_removed() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]);
    let expected_end = fixture.position;
    fixture.write_data(&[2; 8_000]);
    fixture.disk.write("3-0.rec", 4_096, &[0; 4_096]);
    assert_eq!(fixture.recover_and_apply(), expected_end);
    let bytes = fixture.disk.read("3-0.rec");
    assert!(
        bytes[expected_end as usize..].iter().all(|&byte| byte == 0),
        "the torn frame was not removed"
    );
    assert_eq!(bytes.len(), SEGMENT as usize);
}

#[test]
fn a_sector_that_was_never_written_ends_a_recording_only_after_a_power_cut() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]).write_data(&[2; 600]).write_data(&[3; 100]);
    // The first frame has reached the disk with an earlier write of the same sector.
    fixture.disk.write("3-0.rec", 160, &[0; 512 - 160]);
    assert_eq!(fixture.hole(EndedBy::Kill), Some(160..800));
    assert_eq!(fixture.recover_and_apply(), 160);
    assert!(fixture.disk.read("3-0.rec")[160..].iter().all(|&byte| byte == 0));
}

#[test]
fn zeros_before_a_frame_in_the_same_sector_are_a_hole() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]).write_data(&[2; 100]).write_data(&[3; 100]);
    fixture.disk.write("3-0.rec", 160, &[0; 160]);
    assert_eq!(fixture.hole(EndedBy::PowerCut), Some(160..320));
}

#[test]
fn a_changed_bit_after_the_last_frame_is_no_hole() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]);
    fixture.disk.write("3-0.rec", 160, &[64]);
    assert_eq!([fixture.hole(EndedBy::Kill), fixture.hole(EndedBy::PowerCut)], [None, None]);
}

/// The header of the last frame names another position, or another stream.
#[test]
fn a_frame_of_another_position_or_stream_is_a_hole() {
    for change in [0_usize, 1, 2] {
        let mut fixture = Fixture::new(0);
        fixture.write_data(&[1; 100]);
        let expected_end = fixture.position;
        let mut location = fixture.recording.frame_location(expected_end);
        match change {
            0 => location.term_id += 1,
            1 => location.term_offset += 32,
            _ => location.stream_id += 1,
        }
        let frame = test_frame(location, 99, &[7; 64]);
        fixture.write_frame(&frame, frame.len() as i64);
        assert_eq!(fixture.hole(EndedBy::PowerCut), Some(expected_end..fixture.position));
    }
}

#[test]
fn a_frame_with_an_invalid_length_is_a_hole_unless_a_failed_write_has_marked_it() {
    // These lengths are negative, shorter than a header (32), or longer than the MTU (8,192) or the
    // term.
    for length in [i32::MIN, -32, -1, 1, 31, 8_193, 65_537, i32::MAX] {
        let mut fixture = Fixture::new(0);
        fixture.write_data(&[1; 100]);
        let expected_end = fixture.position;
        let mut frame = test_frame(fixture.recording.frame_location(expected_end), 99, &[7; 64]);
        frame[..4].copy_from_slice(&length.to_le_bytes());
        fixture.write_frame(&frame, frame.len() as i64);
        match length {
            -1 => assert_eq!(fixture.recover_and_apply(), expected_end),
            _ => assert_eq!(fixture.hole(EndedBy::PowerCut), Some(expected_end..fixture.position)),
        }
    }
}

#[test]
fn a_frame_with_a_checksum_is_torn_only_if_it_lacks_a_whole_sector() {
    for offset in [512, 4_608, 7_680] {
        let mut fixture = Fixture::new(0);
        fixture.checksum = Some(Checksum::Crc32c);
        fixture.write_data(&[1; 100]).write_data(&[2; 8_000]);
        fixture.disk.write("3-0.rec", offset, &[0; 511]);
        assert_eq!(fixture.hole(EndedBy::PowerCut), Some(160..fixture.position), "{offset}");
        fixture.disk.write("3-0.rec", offset, &[0; 512]);
        assert_eq!(fixture.recover_and_apply(), 160, "{offset}");
    }
}

#[test]
fn a_payload_of_zeros_with_a_checksum_is_kept() {
    let mut fixture = Fixture::new(0);
    fixture.checksum = Some(Checksum::Crc32c);
    fixture.write_data(&[0; 8_000]);
    assert_eq!(fixture.recover_and_apply(), fixture.position);
}

#[test]
fn frames_without_checksums_are_kept_when_checksums_are_enabled_later() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]).write_data(&[2; 100]);
    fixture.checksum = Some(Checksum::Crc32c);
    assert_eq!(fixture.recover_and_apply(), fixture.position);
}

#[test]
fn remove_spares_removes_only_prepared_segments() {
    let fixture = Fixture::new(0);
    fixture.disk.write("3-0.rec", 0, b"");
    fixture.disk.write("3-131072.rec.next", 0, b"");
    let count = remove_spares(&*fixture.disk.files(), Path::new(DIRECTORY)).unwrap();
    assert_eq!((count, fixture.disk.names()), (1, vec!["3-0.rec".to_string()]));
}

/// The last frame has no checksum and lies in two pages, of which the second contains only zeros.
#[test]
fn a_page_of_zeros_is_kept_after_a_kill_and_removed_after_a_power_cut() {
    for filled in [0, 10, 3_000] {
        let mut fixture = Fixture::new(0);
        fixture.write_data(&[1; 100]);
        let before = fixture.position;
        let mut payload = [0; 8_000];
        payload[..filled].fill(7);
        fixture.write_data(&payload);
        assert_eq!(fixture.recover_after_kill().stop_position, fixture.position, "{filled}");
        assert_eq!(fixture.recover().stop_position, before, "{filled}");
        let (files, position) = (fixture.disk.files(), fixture.position);
        let checksum_file =
            header_checksums::store_synced_position(&*files, Path::new(DIRECTORY), 3, 0, position)
                .unwrap();
        checksum_file.sync(SyncKind::All).unwrap();
        assert_eq!(
            fixture.recover_and_apply(),
            fixture.position,
            "the stored synced position proves that the frame is complete"
        );
    }
}

/// As the last step of writing a block, the archive stores the length of the block's first frame.
/// In this test the archive was killed before that step. The recording ends before the block,
/// although the other frames of the block are complete.
#[test]
fn a_recording_ends_before_a_block_whose_first_frame_has_no_length() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]);
    let before = fixture.position;
    fixture.write_data(&[2; 5_000]).write_data(&[3; 100]);
    fixture.disk.write("3-0.rec", before as u64, &[0; 4]);
    let recovered = fixture.recover_after_kill();
    assert_eq!((recovered.stop_position, recovered.end), (before, End::Empty));
    recovered.apply(&*fixture.disk.files(), Path::new(DIRECTORY), &fixture.recording).unwrap();
    assert!(fixture.disk.read("3-0.rec")[before as usize..].iter().all(|&byte| byte == 0));
}

/// One changed bit turns each of these lengths into 0.
#[test]
fn a_padding_frame_without_a_length_is_a_hole() {
    for length in [32, 4_096] {
        let mut fixture = Fixture::new(0);
        fixture.write_data(&[1; 100]).write_padding(length).write_data(&[2; 100]);
        fixture.disk.write("3-0.rec", 160, &[0; 4]);
        for ended_by in [EndedBy::Kill, EndedBy::PowerCut] {
            assert_eq!(fixture.hole(ended_by), Some(160..160 + i64::from(length)));
        }
    }
}

#[test]
fn a_damaged_header_before_valid_frames_is_reported_as_corruption() {
    let mut fixture = Fixture::new(0);
    fixture.write_data(&[1; 100]);
    let damaged = fixture.position;
    fixture.write_data(&[2; 100]).write_data(&[3; 100]);
    // Byte 8 of the header belongs to the term offset.
    fixture.disk.write("3-0.rec", damaged as u64 + 8, &[0xff]);
    assert_eq!(fixture.hole(EndedBy::Kill), Some(damaged..damaged + 160));
    let corruption = fixture.try_recover().unwrap_err().corruption().unwrap();
    assert_eq!((corruption.position, corruption.end), (damaged, fixture.position));
}

/// The archive was started six times, with different checksum options, and recorded one frame each
/// time. Neither the catalog nor `archive.history` contains the session ids of these frames.
#[test]
fn frames_with_and_without_checksums_may_alternate() {
    let mut fixture = Fixture::new(0);
    // Marks the recording as extended. Only then may its frames have unknown session ids.
    fixture.recording.correlation_id = 1;
    for (number, checksum) in
        [None, Some(Checksum::Crc32), Some(Checksum::Crc32c), None, None, Some(Checksum::Crc32c)]
            .into_iter()
            .enumerate()
    {
        let location = fixture.recording.frame_location(fixture.position);
        let mut frame = test_frame(location, 1_000 + number as i32, &[number as u8 + 1; 700]);
        if let Some(checksum) = checksum {
            store_checksums(&mut frame, checksum);
        }
        fixture.write_frame(&frame, frame.len() as i64);
    }
    for checksum in [None, Some(Checksum::Crc32), Some(Checksum::Crc32c)] {
        fixture.checksum = checksum;
        assert_eq!(fixture.recover_and_apply(), fixture.position, "{checksum:?}");
    }
}
